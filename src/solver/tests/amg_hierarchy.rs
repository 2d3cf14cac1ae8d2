//! Tests of the algebraic multigrid hierarchy: the cycle is a symmetric linear operator, the
//! iteration count is nearly independent of n, solutions match a dense solver, and unsuitable
//! matrices give typed errors.

use proptest::prelude::*;

use crate::advanced::{LinearSystem, MatrixArrays, Outcome};
use crate::iterative::preconditioner::amg::{AmgError, Hierarchy, Symmetry};
use crate::tests::support::{SolveResult, dense_solution, residual_norm, solve, system_from_dense};
use crate::{MethodName, Options, PreconditionerName, gallery};

const UNLIMITED: u64 = 1 << 34;

/// A matrix in coordinate format. Duplicate entries are summed.
#[derive(Debug, Clone, Default)]
struct Triplets {
    n: usize,
    rows: Vec<u32>,
    cols: Vec<u32>,
    values: Vec<f64>,
}

impl Triplets {
    fn new(n: usize) -> Self {
        Self { n, ..Self::default() }
    }

    fn push(&mut self, row: usize, col: usize, value: f64) {
        self.rows.push(row as u32);
        self.cols.push(col as u32);
        self.values.push(value);
    }

    /// Adds a weighted edge to a graph Laplacian.
    fn add_edge(&mut self, one: usize, other: usize, weight: f64) {
        for (near, far) in [(one, other), (other, one)] {
            self.push(near, near, weight);
            self.push(near, far, -weight);
        }
    }

    fn copy_row(&mut self, system: &LinearSystem, row: usize) {
        let (cols, values) = system.rows().row(row);
        for (&col, &value) in cols.iter().zip(values) {
            self.push(row, col as usize, value);
        }
    }

    /// Adds `leak(node)` to each diagonal entry.
    fn ground(&mut self, leak: impl Fn(usize) -> f64) {
        (0..self.n).for_each(|node| self.push(node, node, leak(node)));
    }

    fn into_system(self) -> LinearSystem {
        let b = (0..self.n).map(|i| noise(i as u64)).collect();
        self.with_b(b)
    }

    fn with_b(self, b: Vec<f64>) -> LinearSystem {
        let Self { n, rows, cols, values } = self;
        let arrays = MatrixArrays::Coordinates { row_indices: rows, col_indices: cols, values };
        LinearSystem::assemble(n, n, arrays, b).unwrap()
    }
}

/// Returns a pseudorandom number in [−1, 1) that depends only on `index`.
fn noise(index: u64) -> f64 {
    let mut bits = index.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    ((bits ^ (bits >> 31)) >> 11) as f64 / (1_u64 << 52) as f64 - 1.0
}

fn random_vector(n: usize, seed: u64) -> Vec<f64> {
    (0..n as u64).map(|i| noise(i + (seed << 32))).collect()
}

fn build(system: &LinearSystem, symmetry: Symmetry) -> Result<Hierarchy, AmgError> {
    Hierarchy::build(system.rows(), symmetry, UNLIMITED)
}

/// Solves with the multigrid preconditioner, using CG for a symmetric matrix and BiCGStab
/// otherwise.
fn solve_amg(system: &LinearSystem, symmetry: Symmetry, tolerance: f64) -> SolveResult {
    let method = match symmetry {
        Symmetry::Symmetric => MethodName::Cg,
        Symmetry::General => MethodName::Bicgstab,
    };
    let preconditioner = Some(PreconditionerName::Amg);
    let options = Options { method, preconditioner, tolerance, ..Options::default() };
    solve(system.clone(), None, options).unwrap()
}

/// Asserts that the solve reaches a relative residual of 1e-8 within `max_iterations`.
fn assert_converges(name: &str, system: &LinearSystem, symmetry: Symmetry, max_iterations: u64) {
    let SolveResult { outcome, x, iterations, .. } = solve_amg(system, symmetry, 1e-8);
    let name = format!("{name}, n = {}", system.order());
    assert!(matches!(outcome, Outcome::Converged { .. }), "{name}: {outcome:?}");
    let norm = dot(system.b(), system.b()).sqrt();
    assert!(residual_norm(system, &x) <= 1.000_001e-8 * norm, "{name}");
    assert!(
        iterations <= max_iterations,
        "{name}: expected at most {max_iterations} iterations, found {iterations}"
    );
}

/// Returns a `side` × `side` grid with Dirichlet boundaries. `weight(x, y, is_down)` is the weight
/// of the edge to the right of or below a node.
fn grid(side: usize, weight: impl Fn(usize, usize, bool) -> f64) -> LinearSystem {
    let mut triplets = Triplets::new(side * side);
    for node in 0..side * side {
        let x = node % side;
        let y = node / side;
        for is_down in [false, true] {
            let (index, step) = if is_down { (y, side) } else { (x, 1) };
            if index + 1 < side {
                triplets.add_edge(node, node + step, weight(x, y, is_down));
            } else {
                triplets.push(node, node, weight(x, y, is_down));
            }
            if index == 0 {
                triplets.push(node, node, weight(x, y, is_down));
            }
        }
    }
    triplets.into_system()
}

/// Returns a grid of 7 × 7 blocks whose conductivity alternates between 1 and `jump`. An edge has
/// the harmonic mean of its two nodes.
fn checkerboard(side: usize, jump: f64) -> LinearSystem {
    let conductivity =
        |x: usize, y: usize| if (x / 7 + y / 7).is_multiple_of(2) { 1.0 } else { jump };
    grid(side, |x, y, is_down| {
        let here = conductivity(x, y);
        let there = conductivity(x + usize::from(!is_down), y + usize::from(is_down));
        2.0 * here * there / (here + there)
    })
}

/// Returns the Laplacian of a connected random graph. Each node has `degree` edges to nodes with
/// nearby indices, with weights spanning four decades, and is grounded by `leak`.
fn graph(n: usize, degree: usize, leak: f64) -> LinearSystem {
    let mut triplets = Triplets::new(n);
    for node in 1..n {
        for edge in 0..degree {
            let sample = noise((node * degree + edge) as u64);
            let back = 1 + ((sample.abs() * 40.0) as usize).min(node - 1);
            triplets.add_edge(node, node - back, 10_f64.powf(2.0 * sample));
        }
    }
    triplets.ground(|_| leak);
    triplets.into_system()
}

#[test]
fn iteration_count_is_nearly_independent_of_n() {
    use Symmetry::{General, Symmetric};
    for side in [30, 90, 270] {
        assert_converges("poisson 2d", &gallery::poisson_2d(side, 1).unwrap(), Symmetric, 14);
        for jump in [1e2, 1e4] {
            assert_converges("checkerboard", &checkerboard(side, jump), Symmetric, 25);
        }
        assert_converges(
            "anisotropic",
            &grid(side, |_, _, is_down| if is_down { 1e-3 } else { 1.0 }),
            Symmetric,
            18,
        );
        for convection in [0.0, 50.0, 300.0, 2_000.0, 1e5] {
            let system = gallery::convection_diffusion(side, convection, 1).unwrap();
            assert_converges(&format!("convection {convection}"), &system, General, 11);
        }
    }

    for side in [10, 20, 40] {
        assert_converges("poisson 3d", &gallery::poisson_3d(side, 1).unwrap(), Symmetric, 14);
    }

    for n in [1_000, 10_000, 50_000] {
        assert_converges("graph", &graph(n, 3, 1e-3), Symmetric, 25);
    }
    assert_converges("resistors", &gallery::resistor_grid(200, 1).unwrap(), Symmetric, 22);
}

#[test]
fn operator_complexity_stays_low() {
    for (system, complexity) in
        [(gallery::poisson_2d(200, 1).unwrap(), 1.4), (gallery::poisson_3d(40, 1).unwrap(), 1.7)]
    {
        let hierarchy = build(&system, Symmetry::Symmetric).unwrap();
        let found = hierarchy.operator_complexity();
        assert!((1.1..complexity).contains(&found), "{found}");
        let sizes = hierarchy.level_sizes();
        assert_eq!((sizes[0].rows, sizes[0].entries), (system.order(), system.nonzeros()));
        assert!(sizes.windows(2).all(|pair| 4 * pair[1].rows < pair[0].rows), "{sizes:?}");
    }
}

#[test]
fn peak_memory_is_predicted_within_4x() {
    for (system, symmetry) in [
        (gallery::poisson_2d(300, 1).unwrap(), Symmetry::Symmetric),
        (gallery::poisson_3d(50, 1).unwrap(), Symmetry::Symmetric),
        (gallery::convection_diffusion(300, 50.0, 1).unwrap(), Symmetry::General),
        (graph(50_000, 3, 1e-3), Symmetry::Symmetric),
    ] {
        let predicted = Hierarchy::predicted_peak_bytes(system.nonzeros() as u64);
        let build_within = |bytes| Hierarchy::build(system.rows(), symmetry, bytes);
        let retained = build_within(predicted).unwrap().memory_bytes();
        assert!(build_within(retained.max(predicted / 4)).is_err(), "{retained} {predicted}");
        assert!(retained <= 26 * system.nonzeros() as u64 + (1 << 20), "{retained}");
    }
}

#[test]
fn memory_limit_is_checked_before_allocation() {
    let system = gallery::poisson_3d(20, 1).unwrap();
    let build_within = |bytes| Hierarchy::build(system.rows(), Symmetry::Symmetric, bytes);
    let mut peak = 0;
    while let Err(AmgError::OutOfMemoryBudget { needed_bytes, .. }) = build_within(peak) {
        peak = needed_bytes;
    }
    assert!(build_within(peak).unwrap().memory_bytes() < peak);
    for limit_bytes in (0..peak).step_by(peak as usize / 37).chain([peak - 1]) {
        match build_within(limit_bytes) {
            Err(AmgError::OutOfMemoryBudget { needed_bytes, limit_bytes: limit }) => {
                assert_eq!(limit, limit_bytes);
                assert!(needed_bytes > limit && needed_bytes <= peak);
            }
            other => panic!("{limit_bytes} of {peak}: {:?}", other.map(|_| "a hierarchy")),
        }
    }
}

/// Returns `M r`, where `M` is one multigrid cycle.
fn apply(hierarchy: &mut Hierarchy, r: &[f64]) -> Vec<f64> {
    let mut z = vec![f64::NAN; r.len()];
    hierarchy.apply(r, &mut z);
    z
}

fn dot(x: &[f64], y: &[f64]) -> f64 {
    x.iter().zip(y).map(|(x, y)| x * y).sum()
}

#[test]
fn cycle_is_spd_for_spd_matrix() {
    let systems = [
        gallery::poisson_2d(40, 1).unwrap(),
        gallery::poisson_3d(12, 1).unwrap(),
        checkerboard(42, 1e4),
        graph(3_000, 4, 1e-4),
        gallery::poisson_2d(10, 1).unwrap(),
    ];
    for system in systems {
        let mut hierarchy = build(&system, Symmetry::Symmetric).unwrap();
        for seed in 0..4 {
            let r = random_vector(system.order(), seed);
            let s = random_vector(system.order(), seed + 10);
            let m_r = apply(&mut hierarchy, &r);
            let m_s = apply(&mut hierarchy, &s);
            let left = dot(&s, &m_r);
            let right = dot(&r, &m_s);
            let size = (dot(&r, &m_r) * dot(&s, &m_s)).sqrt();
            assert!(size > 0.0 && (left - right).abs() <= 1e-5 * size, "{left} {right} {size}");
        }
    }
}

#[test]
fn cycle_is_linear_at_every_scale() {
    for (system, symmetry) in [
        (gallery::poisson_2d(40, 1).unwrap(), Symmetry::Symmetric),
        (gallery::convection_diffusion(40, 80.0, 1).unwrap(), Symmetry::General),
    ] {
        let mut hierarchy = build(&system, symmetry).unwrap();
        let r = random_vector(system.order(), 1);
        let s = random_vector(system.order(), 2);
        let m_r = apply(&mut hierarchy, &r);
        let m_s = apply(&mut hierarchy, &s);
        let sum: Vec<f64> = r.iter().zip(&s).map(|(r, s)| 3.0 * r - 0.5 * s).collect();
        let m_sum = apply(&mut hierarchy, &sum);
        let largest = m_sum.iter().fold(0.0_f64, |largest, z| largest.max(z.abs()));
        for i in 0..r.len() {
            assert!((m_sum[i] - (3.0 * m_r[i] - 0.5 * m_s[i])).abs() <= 1e-5 * largest);
        }

        // Scaling by a power of two is exact.
        for exponent in [-900, -300, -1, 5, 300, 900] {
            let power = 2_f64.powi(exponent);
            let scaled: Vec<f64> = r.iter().map(|r| r * power).collect();
            let found = apply(&mut hierarchy, &scaled);
            assert!(found.iter().zip(&m_r).all(|(z, m_r)| *z == m_r * power), "2^{exponent}");
        }
        assert!(apply(&mut hierarchy, &vec![0.0; r.len()]).iter().all(|z| *z == 0.0));
        let mut broken = r.clone();
        broken[7] = f64::NAN;
        assert!(apply(&mut hierarchy, &broken).iter().all(|z| z.is_nan()));
    }
}

/// Returns the system `S A S`, `S b` with `S = diag(scaling)`.
fn scaled(plain: &LinearSystem, scaling: impl Fn(usize) -> f64) -> LinearSystem {
    let mut triplets = Triplets::new(plain.order());
    for row in 0..plain.order() {
        let (cols, values) = plain.rows().row(row);
        for (&col, value) in cols.iter().zip(values) {
            triplets.push(row, col as usize, value * scaling(row) * scaling(col as usize));
        }
    }
    let b = plain.b().iter().enumerate().map(|(i, b)| b * scaling(i)).collect();
    triplets.with_b(b)
}

#[test]
fn cycle_is_invariant_under_power_of_two_scaling() {
    for (plain, symmetry) in [
        (gallery::poisson_2d(60, 1).unwrap(), Symmetry::Symmetric),
        (gallery::convection_diffusion(60, 20.0, 1).unwrap(), Symmetry::General),
    ] {
        let expected = apply(&mut build(&plain, symmetry).unwrap(), plain.b());
        for exponent in [-450, -100, 100, 450] {
            let power = 2_f64.powi(exponent);
            let scaled = scaled(&plain, |_| power);
            let found = apply(&mut build(&scaled, symmetry).unwrap(), scaled.b());
            assert!(found.iter().zip(&expected).all(|(z, expected)| *z == expected / power));
        }
    }
}

#[test]
fn cycle_stays_finite_under_extreme_diagonal_scaling() {
    let plain = gallery::poisson_2d(40, 1).unwrap();
    for decades in [1, 40, 400] {
        let scaling = |i: usize| 2_f64.powi((i * 7 % 41) as i32 * decades / 40 - decades / 2);
        let system = scaled(&plain, scaling);
        let mut hierarchy = build(&system, Symmetry::Symmetric).unwrap();
        for seed in 0..3 {
            let r: Vec<f64> = random_vector(1_600, seed)
                .iter()
                .enumerate()
                .map(|(i, r)| r * scaling(i))
                .collect();
            let z = apply(&mut hierarchy, &r);
            assert!(z.iter().all(|z| z.is_finite()) && dot(&r, &z) > 0.0, "{decades}");
        }
        if decades == 1 {
            assert_converges("scaled", &system, Symmetry::Symmetric, 20);
        }
    }
}

#[test]
fn solves_small_and_irregular_graphs() {
    let single = system_from_dense(&vec![vec![4.0]], vec![8.0]);
    assert_eq!(solve_amg(&single, Symmetry::Symmetric, 1e-8).x, [2.0]);
    assert_eq!(solve_amg(&single, Symmetry::General, 1e-8).x, [2.0]);

    let identity = {
        let mut triplets = Triplets::new(1_000);
        triplets.ground(|i| 1.0 + i as f64);
        triplets.into_system()
    };
    assert_converges("diagonal", &identity, Symmetry::Symmetric, 2);

    let disconnected = {
        let mut triplets = Triplets::new(3_000);
        // 30 chains of 50 nodes, one chain of 1,000 nodes, and 500 isolated nodes.
        for node in 1..2_500 {
            if node > 1_500 || node % 50 != 0 {
                triplets.add_edge(node - 1, node, 1.0);
            }
        }
        triplets.ground(|node| if node < 2_500 { 1e-4 } else { 3.0 });
        triplets.into_system()
    };
    assert_converges("disconnected", &disconnected, Symmetry::Symmetric, 15);

    let star = {
        let mut triplets = Triplets::new(5_000);
        (1..5_000).for_each(|leaf| triplets.add_edge(0, leaf, 1.0));
        triplets.ground(|_| 1e-5);
        triplets.into_system()
    };
    assert_converges("star", &star, Symmetry::Symmetric, 8);

    let hubs = {
        let mut triplets = Triplets::new(10_000);
        for node in 100..10_000 {
            triplets.add_edge(node, node - 1 - (noise(node as u64).abs() * 80.0) as usize, 1.0);
            triplets.add_edge(node, node % 7, 0.1);
        }
        triplets.ground(|_| 1e-3);
        triplets.into_system()
    };
    assert_converges("hubs", &hubs, Symmetry::Symmetric, 25);
    assert_converges("hubs", &hubs, Symmetry::General, 16);
}

#[test]
fn explicit_zeros_do_not_affect_cycle() {
    let plain = gallery::poisson_2d(40, 1).unwrap();
    let mut triplets = Triplets::new(plain.order());
    for row in 0..plain.order() {
        triplets.copy_row(&plain, row);
        triplets.push(row, (row + 700) % plain.order(), 0.0);
    }
    let with_zeros = triplets.with_b(plain.b().to_vec());
    let one = apply(&mut build(&plain, Symmetry::Symmetric).unwrap(), plain.b());
    let other = apply(&mut build(&with_zeros, Symmetry::Symmetric).unwrap(), plain.b());
    assert_eq!(one, other);
}

fn build_error(system: &LinearSystem, symmetry: Symmetry) -> AmgError {
    build(system, symmetry).map(|_| "a hierarchy").unwrap_err()
}

#[test]
fn unsuitable_matrices_give_typed_errors() {
    let chain = |diagonal: fn(usize) -> f64, off_diagonal: f64| {
        let mut triplets = Triplets::new(600);
        for i in 0..600 {
            triplets.push(i, i, diagonal(i));
            if i > 0 {
                triplets.push(i, i - 1, off_diagonal);
                triplets.push(i - 1, i, off_diagonal);
            }
        }
        triplets.into_system()
    };

    for symmetry in [Symmetry::Symmetric, Symmetry::General] {
        let zero_diagonal = chain(|i| if i == 77 { 0.0 } else { 2.5 }, -1.0);
        assert_eq!(
            build_error(&zero_diagonal, symmetry),
            AmgError::NonPositiveDiagonal { row: 77, value: 0.0 }
        );
        let negative = chain(|i| if i == 30 { -2.5 } else { 2.5 }, -1.0);
        assert_eq!(
            build_error(&negative, symmetry),
            AmgError::NonPositiveDiagonal { row: 30, value: -2.5 }
        );
        let positive = chain(|_| 2.5, 1.0);
        let found = build_error(&positive, symmetry);
        assert!(matches!(found, AmgError::PositiveOffDiagonals { fraction: 1.0, .. }), "{found}");
    }

    let found = build_error(&chain(|_| 0.5, -1.0), Symmetry::Symmetric);
    assert!(matches!(found, AmgError::LargeOffDiagonal { row: 0, col: 1, .. }), "{found}");

    // The Poisson matrix, shifted by a value between its two smallest eigenvalues.
    let mut triplets = Triplets::new(900);
    let plain = gallery::poisson_2d(30, 1).unwrap();
    for row in 0..900 {
        triplets.copy_row(&plain, row);
        triplets.push(row, row, -0.04);
    }
    let shifted = triplets.into_system();
    let found = build_error(&shifted, Symmetry::Symmetric);
    assert!(matches!(found, AmgError::Indefinite { level: 1.., .. }), "{found}");
}

#[test]
fn excessive_fill_is_rejected() {
    // In an expander graph, every coarse matrix is nearly dense.
    let mut triplets = Triplets::new(20_000);
    for node in 0..20_000_usize {
        for edge in 0..4 {
            let other = ((noise((node * 4 + edge) as u64) + 1.0) * 10_000.0) as usize;
            if other != node {
                triplets.add_edge(node, other, 1.0);
            }
        }
    }
    triplets.ground(|_| 1e-3);
    let found = build_error(&triplets.into_system(), Symmetry::Symmetric);
    assert!(matches!(found, AmgError::ExcessiveFill { .. }), "{found}");
}

/// Generates an M-matrix from a random graph with edge weights spanning three decades. In the
/// nonsymmetric case, the two directions of an edge have different weights. Every node is grounded,
/// some more strongly than others.
fn m_matrix() -> impl Strategy<Value = (Vec<Vec<f64>>, Symmetry)> {
    let edge = (0..1_000_usize, 0..1_000_usize, -1.5..1.5f64, -1.5..1.5f64);
    (1..420_usize, proptest::collection::vec(edge, 0..1_500), any::<bool>(), 0..7usize).prop_map(
        |(n, edges, is_symmetric, ground_gap)| {
            let mut dense = vec![vec![0.0; n]; n];
            for (one, other, forward, backward) in edges {
                let one = one % n;
                let other = other % n;
                if one == other {
                    continue;
                }
                let backward = if is_symmetric { forward } else { backward };
                for (row, col, decade) in [(one, other, forward), (other, one, backward)] {
                    let weight = 10_f64.powf(decade);
                    dense[row][col] -= weight;
                    dense[row][row] += weight;
                }
            }
            for (row, values) in dense.iter_mut().enumerate() {
                values[row] += if row % (ground_gap + 1) == 0 { 1.0 } else { 0.1 };
            }
            let symmetry = if is_symmetric { Symmetry::Symmetric } else { Symmetry::General };
            (dense, symmetry)
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn random_m_matrices_are_solved_or_rejected((dense, symmetry) in m_matrix()) {
        let n = dense.len();
        let b = random_vector(n, 9);
        let system = system_from_dense(&dense, b.clone());
        if let Err(error) = build(&system, symmetry) {
            // Setup may fail only for irregular graphs that are too large for a single dense
            // factorization.
            let is_expected = match error {
                AmgError::ExcessiveFill { .. } => true,
                AmgError::Indefinite { level: 1.., .. } => symmetry == Symmetry::General,
                _ => false,
            };
            prop_assert!(is_expected && n > 256, "{error}");
            return Ok(());
        }
        let result = solve_amg(&system, symmetry, 1e-10);
        let has_converged = matches!(result.outcome, Outcome::Converged { .. });
        prop_assert!(has_converged && result.iterations <= 200, "{:?}", result.outcome);
        let expected = dense_solution(&dense, &b).unwrap();
        let scale = expected.iter().fold(0.0_f64, |scale, x| scale.max(x.abs()));
        for (found, expected) in result.x.iter().zip(&expected) {
            prop_assert!((found - expected).abs() <= 1e-5 * scale, "{} {}", found, expected);
        }
    }
}

impl Hierarchy {
    /// Builds the hierarchy without cancellation.
    pub(crate) fn build(
        rows: crate::sparse::csr::Rows,
        symmetry: Symmetry,
        max_memory_bytes: u64,
    ) -> Result<Self, AmgError> {
        Self::build_cancellable(rows, symmetry, max_memory_bytes, &crate::CancelToken::new())
    }
}
