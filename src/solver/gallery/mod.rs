//! Test systems with known properties: Poisson problems, resistor networks, PageRank and others.
//!
//! A seed gives the same system on every platform. `into_parts` splits a system into `A` and `b`.

mod coordinates;
mod validation;

pub use validation::GalleryError;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use crate::sparse::assembly::assemble;
use crate::sparse::csr::{CsrMatrix, LinearSystem, MatrixArrays, Rows};
use crate::sparse::random::{
    conductance, rmat_edge, uniform, uniform_index, uniform_signed, uniform_vector,
};

use coordinates::CooBuilder;
use validation::{check_integer_range, check_range, grid_cells};

/// Maximum number of entries in a generated matrix (about 2.4 GB).
pub const MAX_ENTRIES: usize = 200_000_000;

/// Largest accepted time step or Péclet number.
const MAX_COEFFICIENT: f64 = 1e9;

/// Largest accepted base-2 logarithm of the number of pages in [`page_rank`].
const MAX_PAGE_RANK_SCALE: usize = 27;

/// Generates the 2D Poisson problem: `−Δu` on a `side` × `side` grid with zero boundary values,
/// using the unscaled 5-point stencil (4, −1).
///
/// n = side². `A` is a symmetric positive definite, irreducibly diagonally dominant M-matrix with a
/// condition number of about `0.4 side²`. `b` is uniform in [−1, 1).
///
/// # Errors
/// Fails if `side` is 0 or the matrix would have more than [`MAX_ENTRIES`] entries.
pub fn poisson_2d(side: usize, seed: u64) -> Result<LinearSystem, GalleryError> {
    let cells = grid_cells("poisson_2d", side, 2)?;
    let rows = (0..cells).map(|cell| {
        let x = cell % side;
        let y = cell / side;
        [
            (y > 0).then(|| (cell - side, -1.0)),
            (x > 0).then(|| (cell - 1, -1.0)),
            Some((cell, 4.0)),
            (x + 1 < side).then(|| (cell + 1, -1.0)),
            (y + 1 < side).then(|| (cell + side, -1.0)),
        ]
    });
    Ok(build_system(stencil_matrix(cells, rows), uniform_vector(cells, seed)))
}

/// Generates the 3D Poisson problem: `−Δu` on a `side`³ grid with zero boundary values, using the
/// unscaled 7-point stencil (6, −1).
///
/// n = side³. The other properties are as for [`poisson_2d`].
///
/// # Errors
/// See [`poisson_2d`].
pub fn poisson_3d(side: usize, seed: u64) -> Result<LinearSystem, GalleryError> {
    let cells = grid_cells("poisson_3d", side, 3)?;
    let layer = side * side;
    let rows = (0..cells).map(|cell| {
        let x = cell % side;
        let y = cell / side % side;
        let z = cell / layer;
        [
            (z > 0).then(|| (cell - layer, -1.0)),
            (y > 0).then(|| (cell - side, -1.0)),
            (x > 0).then(|| (cell - 1, -1.0)),
            Some((cell, 6.0)),
            (x + 1 < side).then(|| (cell + 1, -1.0)),
            (y + 1 < side).then(|| (cell + side, -1.0)),
            (z + 1 < side).then(|| (cell + layer, -1.0)),
        ]
    });
    Ok(build_system(stencil_matrix(cells, rows), uniform_vector(cells, seed)))
}

/// Generates one implicit Euler step of the heat equation on a `side` × `side` grid with zero
/// boundary values: `(I + t L) x = b`, where `L` is the matrix of [`poisson_2d`]. `b` and `x` are
/// the temperatures before and after the step. `t` is the step length; heat spreads about `√t`
/// cells.
///
/// n = side². `A` is a symmetric positive definite M-matrix, diagonally dominant with a relative
/// gap of `1 / (1 + 4t)`.
///
/// # Errors
/// Fails like [`poisson_2d`], or if `t` is negative, greater than 1e9 or NaN.
pub fn heat_step(side: usize, t: f64, seed: u64) -> Result<LinearSystem, GalleryError> {
    check_range("heat_step", "time", t, 0.0, MAX_COEFFICIENT)?;
    let (mut matrix, b) = poisson_2d(side, seed)?.into_parts();
    for (row, mut entries) in matrix.outer_iterator_mut().enumerate() {
        entries.iter_mut().for_each(|(col, value)| *value = f64::from(col == row) + t * *value);
    }
    Ok(build_system(matrix, b))
}

/// Generates the convection-diffusion problem `−Δu + p (u_x + u_y / 2)` on the unit square, where
/// `p` is the Péclet number `peclet`. Uses first-order upwind differences on a `side` × `side`
/// grid, scaled by h².
///
/// n = side². `A` is a nonsymmetric, weakly diagonally dominant M-matrix. `b` is uniform in [−1,
/// 1).
///
/// # Errors
/// Fails like [`poisson_2d`], or if `peclet` is negative, greater than 1e9 or NaN.
pub fn convection_diffusion(
    side: usize,
    peclet: f64,
    seed: u64,
) -> Result<LinearSystem, GalleryError> {
    const KIND: &str = "convection_diffusion";
    let cells = grid_cells(KIND, side, 2)?;
    check_range(KIND, "peclet", peclet, 0.0, MAX_COEFFICIENT)?;
    // Multiples of 2⁻²⁰ keep the row sums exact, so rounding cannot destroy diagonal dominance.
    let exact = |value: f64| (value * 1_048_576.0).round() / 1_048_576.0;
    let spacing = 1.0 / (side + 1) as f64;
    let west = exact(peclet * spacing);
    let south = exact(0.5 * peclet * spacing);
    let rows = (0..cells).map(|cell| {
        let x = cell % side;
        let y = cell / side;
        [
            (y > 0).then(|| (cell - side, -1.0 - south)),
            (x > 0).then(|| (cell - 1, -1.0 - west)),
            Some((cell, 4.0 + west + south)),
            (x + 1 < side).then(|| (cell + 1, -1.0)),
            (y + 1 < side).then(|| (cell + side, -1.0)),
        ]
    });
    Ok(build_system(stencil_matrix(cells, rows), uniform_vector(cells, seed)))
}

/// Generates a random nonsymmetric matrix that is strictly diagonally dominant by rows, but
/// generally not by columns. Off-diagonal entries have uniform random positions and values in [−1,
/// 1), and `a_ii = (1 + g_i) Σ |a_ij|` with `g_i` uniform in [0.05, 1).
///
/// Duplicate positions are summed and draws on the diagonal are skipped, so slightly fewer than
/// `entries` entries are stored. The graph is an expander, so a direct factorization has heavy
/// fill-in. `b` is uniform in [−1, 1).
///
/// # Errors
/// Fails if `order` is 0, or `entries` is outside `order..=min(order², MAX_ENTRIES)`.
pub fn diagonally_dominant(
    order: usize,
    entries: usize,
    seed: u64,
) -> Result<LinearSystem, GalleryError> {
    const KIND: &str = "diagonally_dominant";
    check_integer_range(KIND, "order", order, 1, MAX_ENTRIES)?;
    let max_entries = order.saturating_mul(order).min(MAX_ENTRIES);
    check_integer_range(KIND, "entries", entries, order, max_entries)?;

    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut builder = CooBuilder::with_diagonal(order, entries, 0.0);
    for _ in order..entries {
        let row = uniform_index(&mut rng, order);
        let col = uniform_index(&mut rng, order);
        let value = uniform_signed(&mut rng);
        if row != col {
            builder.push(row, col, value);
        }
    }
    let mut matrix = builder.build(order);

    let diagonals: Vec<f64> = (0..order)
        .map(|row| {
            let (_, values) = Rows::from_matrix(&matrix).row(row);
            let off_diagonal_sum: f64 = values.iter().map(|value| value.abs()).sum();
            let gap = 0.05 + 0.95 * uniform(&mut rng);
            if off_diagonal_sum > 0.0 { off_diagonal_sum * (1.0 + gap) } else { 1.0 }
        })
        .collect();
    set_diagonal(&mut matrix, &diagonals);

    Ok(build_system(matrix, (0..order).map(|_| uniform_signed(&mut rng)).collect()))
}

/// Generates the PageRank system `(I − α Pᵀ) x = (1 − α)/n` with α = 0.85, for an R-MAT graph with
/// 2^`scale` pages and `links` random links (Chakrabarti, Zhan and Faloutsos 2004; quadrant
/// probabilities 0.57, 0.19, 0.19, 0.05).
///
/// Self-links and duplicate links are dropped, and the rank of a dangling page is not
/// redistributed. `A` is strictly diagonally dominant by columns with a gap of 0.15. Hubs make a
/// few rows very long.
///
/// # Errors
/// Fails if `scale` is outside 1..=27, or `links` is outside `0..=MAX_ENTRIES − 2^scale`.
pub fn page_rank(scale: u32, links: usize, seed: u64) -> Result<LinearSystem, GalleryError> {
    const KIND: &str = "page_rank";
    const ALPHA: f64 = 0.85;
    check_integer_range(KIND, "scale", scale as usize, 1, MAX_PAGE_RANK_SCALE)?;
    let pages = 1usize << scale;
    check_integer_range(KIND, "links", links, 0, MAX_ENTRIES - pages)?;

    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut builder = CooBuilder::with_diagonal(pages, pages + links, 1.0);
    for _ in 0..links {
        let (from, to) = rmat_edge(&mut rng, scale);
        if from != to {
            builder.push(from, to, 1.0);
        }
    }
    let graph = builder.build(pages);

    let rows = Rows::from_matrix(&graph);
    let mut values = Vec::with_capacity(rows.values().len());
    for page in 0..pages {
        let targets = rows.cols(page);
        let share = ALPHA / (targets.len() - 1).max(1) as f64;
        values.extend(targets.iter().map(|&to| if to as usize == page { 1.0 } else { -share }));
    }

    let arrays = MatrixArrays::CompressedColumns {
        col_pointers: rows.pointers().to_vec(),
        row_indices: rows.indices().to_vec(),
        values,
    };
    let matrix = assemble(pages, pages, arrays).expect("the arrays come from an assembled matrix");
    Ok(build_system(matrix, vec![(1.0 - ALPHA) / pages as f64; pages]))
}

/// Generates a `side` × `side` resistor grid with one corner grounded and 1 A injected at the
/// opposite corner. `x` contains the node voltages, and its last entry is the effective resistance
/// between the two corners.
///
/// n = side² − 1. Conductances are k/1024 S with k uniform in 64..=16384, so row sums are exact.
/// `A` is a symmetric positive definite, irreducibly diagonally dominant M-matrix.
///
/// # Errors
/// Fails if `side` is less than 2 or the matrix would have more than [`MAX_ENTRIES`] entries.
pub fn resistor_grid(side: usize, seed: u64) -> Result<LinearSystem, GalleryError> {
    const KIND: &str = "resistor_grid";
    check_integer_range(KIND, "side", side, 2, usize::MAX)?;
    let nodes = grid_cells(KIND, side, 2)?;
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut network = CooBuilder::with_diagonal(nodes - 1, 5 * nodes, 0.0);
    for node in 0..nodes {
        if (node + 1) % side != 0 {
            network.add_resistor(node, node + 1, conductance(&mut rng));
        }
        if node + side < nodes {
            network.add_resistor(node, node + side, conductance(&mut rng));
        }
    }
    Ok(with_unit_current(network, nodes - 1))
}

/// Generates a random resistor network: a ring of `nodes` nodes, plus `resistors − nodes` chords
/// between uniform random pairs. Node 0 is grounded, and 1 A is injected at the last node.
///
/// n = nodes − 1. Conductances and matrix properties are as for [`resistor_grid`], but the graph is
/// an expander.
///
/// # Errors
/// Fails if `nodes` is less than 3, or `resistors` is outside `nodes..=MAX_ENTRIES / 4`.
pub fn resistor_graph(
    nodes: usize,
    resistors: usize,
    seed: u64,
) -> Result<LinearSystem, GalleryError> {
    const KIND: &str = "resistor_graph";
    check_integer_range(KIND, "nodes", nodes, 3, MAX_ENTRIES / 4)?;
    check_integer_range(KIND, "resistors", resistors, nodes, MAX_ENTRIES / 4)?;
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut network = CooBuilder::with_diagonal(nodes - 1, nodes + 4 * resistors, 0.0);
    for node in 0..nodes {
        network.add_resistor(node, (node + 1) % nodes, conductance(&mut rng));
    }
    for _ in nodes..resistors {
        let from = uniform_index(&mut rng, nodes);
        let offset = 1 + uniform_index(&mut rng, nodes - 1);
        network.add_resistor(from, (from + offset) % nodes, conductance(&mut rng));
    }
    Ok(with_unit_current(network, nodes - 1))
}

/// Replaces `b` with `A x` for a seeded random `x`, uniform in [−1, 1). Returns the new system and
/// `x`.
///
/// `b` is rounded, so `x` matches the exact solution only to about 1e-16 times the condition
/// number.
pub fn with_known_solution(system: LinearSystem, seed: u64) -> (LinearSystem, Vec<f64>) {
    let solution = uniform_vector(system.order(), seed);
    let rows = system.rows();
    let b = (0..system.order())
        .map(|row| {
            let (cols, values) = rows.row(row);
            cols.iter().zip(values).map(|(&col, value)| value * solution[col as usize]).sum()
        })
        .collect();
    let (matrix, _) = system.into_parts();
    (build_system(matrix, b), solution)
}

/// Generates a cyclic shift: `x[(i + 1) mod n] = b[i]`, with `b = e₀`.
///
/// The solution is trivial, but restarted Krylov methods stagnate completely: no combination of
/// fewer than n products with `A` is closer to `b` than zero is.
///
/// # Errors
/// Fails if `unknowns` is 0 or greater than [`MAX_ENTRIES`].
///
/// Source: Nachtigal, Reddy and Trefethen, *How fast are nonsymmetric matrix iterations?*, 1992,
/// §4.
pub fn cycle(unknowns: usize) -> Result<LinearSystem, GalleryError> {
    check_integer_range("cycle", "unknowns", unknowns, 1, MAX_ENTRIES)?;
    let order = unknowns;
    let rows = (0..order).map(|row| [Some(((row + 1) % order, 1.0))]);
    let mut b = vec![0.0; order];
    b[0] = 1.0;
    Ok(build_system(stencil_matrix(order, rows), b))
}

/// Builds a matrix from rows of `(column, value)` pairs in ascending column order. `None` marks a
/// neighbor outside the grid.
fn stencil_matrix<const N: usize>(
    order: usize,
    rows: impl Iterator<Item = [Option<(usize, f64)>; N]>,
) -> CsrMatrix {
    let mut row_pointers = Vec::with_capacity(order + 1);
    let mut col_indices = Vec::with_capacity(order * N);
    let mut values = Vec::with_capacity(order * N);
    row_pointers.push(0);
    for row in rows {
        for (col, value) in row.into_iter().flatten() {
            col_indices.push(col as u32);
            values.push(value);
        }
        row_pointers.push(values.len() as u32);
    }
    let arrays = MatrixArrays::CompressedRows { row_pointers, col_indices, values };
    assemble(order, order, arrays).expect("a stencil is well formed")
}

fn build_system(matrix: CsrMatrix, b: Vec<f64>) -> LinearSystem {
    LinearSystem::new(matrix, b).expect("a generated system is square and finite")
}

/// Builds the system of a network with 1 A injected at its last node.
fn with_unit_current(network: CooBuilder, order: usize) -> LinearSystem {
    let mut currents = vec![0.0; order];
    currents[order - 1] = 1.0;
    build_system(network.build(order), currents)
}

fn set_diagonal(matrix: &mut CsrMatrix, diagonals: &[f64]) {
    for (row, &diagonal) in diagonals.iter().enumerate() {
        *matrix.get_mut(row, row).expect("the diagonal is stored") = diagonal;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::analysis::{Analysis, Definiteness, DominanceKind, HMatrixProof};

    fn analyze(system: Result<LinearSystem, GalleryError>) -> Analysis {
        Analysis::new(&system.unwrap())
    }

    #[test]
    fn poisson_is_a_positive_definite_irreducible_m_matrix() {
        for (system, order, nonzeros) in
            [(poisson_2d(7, 1), 49, 5 * 49 - 4 * 7), (poisson_3d(4, 1), 64, 7 * 64 - 6 * 16)]
        {
            let analysis = analyze(system);
            assert_eq!((analysis.order, analysis.nonzeros), (order, nonzeros));
            assert_eq!(analysis.row_dominance.kind, DominanceKind::Irreducible);
            assert_eq!(analysis.definiteness, Definiteness::Positive);
            assert!(analysis.m_matrix);
        }
    }

    #[test]
    fn heat_step_dominance_depends_on_time_step() {
        let analysis = analyze(heat_step(20, 2.5, 1));
        assert_eq!(analysis.row_dominance.kind, DominanceKind::Strict);
        assert!((analysis.row_dominance.min_relative_gap - 1.0 / 11.0).abs() < 1e-12);
        assert!(analysis.m_matrix && analysis.definiteness == Definiteness::Positive);
    }

    #[test]
    fn upwind_convection_is_an_asymmetric_m_matrix() {
        let analysis = analyze(convection_diffusion(20, 50.0, 1));
        assert!(analysis.m_matrix && analysis.symmetry.pattern && !analysis.symmetry.values);
        assert_eq!(analysis.row_dominance.kind, DominanceKind::Irreducible);
    }

    #[test]
    fn random_system_is_row_dominant_only() {
        let analysis = analyze(diagonally_dominant(1_000, 5_000, 1));
        assert_eq!(analysis.row_dominance.kind, DominanceKind::Strict);
        assert!(analysis.row_dominance.min_relative_gap > 0.047);
        assert_eq!(analysis.column_dominance.kind, DominanceKind::None);
        assert!((4_950..=5_000).contains(&analysis.nonzeros));
    }

    #[test]
    fn page_rank_is_dominant_by_columns_with_gap_one_minus_alpha() {
        let analysis = analyze(page_rank(10, 10_000, 1));
        assert_eq!(analysis.order, 1_024);
        assert_eq!(analysis.column_dominance.kind, DominanceKind::Strict);
        assert!((analysis.column_dominance.min_gap - 0.15).abs() < 1e-12);
        assert!(analysis.m_matrix && analysis.max_row_entries > 50);
    }

    #[test]
    fn resistor_networks_are_connected_positive_definite_m_matrices() {
        for system in [resistor_grid(9, 1), resistor_graph(80, 200, 1)] {
            let analysis = analyze(system);
            assert_eq!(analysis.components.count, 1);
            assert!(analysis.m_matrix);
            assert_eq!(analysis.definiteness, Definiteness::Positive);
            assert_eq!(analysis.h_matrix, Some(HMatrixProof::IrreducibleRows));
        }
    }

    #[test]
    fn series_resistances_add() {
        // A 2 × 2 grid has two parallel paths between opposite corners, each with two resistors in
        // series.
        let system = resistor_grid(2, 3).unwrap();
        let conductance_at = |row, col| -system.matrix().get(row, col).copied().unwrap_or(0.0);
        let right = conductance_at(0, 2);
        let down = conductance_at(1, 2);
        let from_ground = [-conductance_at(0, 0) - right, -conductance_at(1, 1) - down];
        let path = |near: f64, far: f64| 1.0 / (1.0 / near + 1.0 / far);
        let conductance = path(from_ground[0], right) + path(from_ground[1], down);
        let voltage = 1.0 / conductance;
        let first = voltage * right / (right + from_ground[0]);
        let second = voltage * down / (down + from_ground[1]);
        for (row, x) in [(0, first), (1, second), (2, voltage)] {
            let (cols, values) = system.rows().row(row);
            let solution = [first, second, voltage];
            let product: f64 =
                cols.iter().zip(values).map(|(&col, a)| a * solution[col as usize]).sum();
            assert!((product - system.b()[row]).abs() < 1e-12, "row {row}, x {x}");
        }
    }

    #[test]
    fn seed_determines_system() {
        assert_eq!(resistor_graph(50, 90, 4), resistor_graph(50, 90, 4));
        assert_ne!(resistor_graph(50, 90, 4), resistor_graph(50, 90, 5));
        assert_ne!(poisson_2d(3, 1), poisson_2d(3, 2));
    }

    #[test]
    fn known_solution_has_negligible_residual() {
        let (system, x) = with_known_solution(diagonally_dominant(200, 900, 2).unwrap(), 9);
        let worst = (0..200).map(|row| {
            let (cols, values) = system.rows().row(row);
            let product: f64 = cols.iter().zip(values).map(|(&col, a)| a * x[col as usize]).sum();
            (product - system.b()[row]).abs()
        });
        assert!(worst.fold(0.0, f64::max) < 1e-13);
    }

    #[test]
    fn rejects_out_of_range_parameters() {
        for (result, parameter) in [
            (poisson_2d(0, 1), "side"),
            (poisson_3d(usize::MAX, 1), "side"),
            (convection_diffusion(3, f64::NAN, 1), "peclet"),
            (diagonally_dominant(10, 9, 1), "entries"),
            (page_rank(40, 1, 1), "scale"),
            (resistor_grid(1, 1), "side"),
            (resistor_graph(3, usize::MAX, 1), "resistors"),
        ] {
            assert_eq!(result.unwrap_err().parameter, parameter);
        }
    }
}
