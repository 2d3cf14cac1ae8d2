//! The predicted work of each method for a solve from scratch, before it has run.
//!
//! These predictions only decide what is tried first. A method that exceeds them gives way to the next,
//! so an error costs time within the bound of the planner. `benches/solver/costs.rs` measures the work.

use crate::direct::{FactorCost, minimum_degree};
use crate::sparse::csr::Rows;
use crate::sparse::pattern::Adjacency;
use crate::sparse::size::MatrixSize;

/// The work of a factorization that is negligible for one solve: about 40 ms.
pub(crate) const NEGLIGIBLE_WORK: f64 = 2e7;

/// The passes over `A` that a simple iteration takes on a strongly dominant matrix.
const RELAXATION_PASSES: f64 = 30.0;

/// The passes of a Krylov method on a weakly dominant mesh: for its setup, and for each level of a
/// breadth-first search. Every iteration carries information across a few levels.
const KRYLOV_SETUP_PASSES: f64 = 16.0;
const SSOR_PASSES_PER_LEVEL: f64 = 0.625;
const ILU_PASSES_PER_LEVEL: f64 = 3.0;

/// The passes of a solve with multigrid, including its setup. They hardly depend on n.
const MULTIGRID_PASSES: f64 = 116.0;

/// Without dominance, a solve needs more iterations, and a second one for its error bound.
const UNVERIFIED_MULTIGRID_PASSES: f64 = 350.0;

/// The passes of an iteration with ILU. A matrix about which nothing is known is assumed to need √n of
/// them, as a 2D mesh does.
const PASSES_PER_ILU_ITERATION: f64 = 4.0;

/// The depth from which multigrid is cheaper than the other methods, so that the search can stop.
const MAX_DEPTH: usize =
    1 + ((MULTIGRID_PASSES - KRYLOV_SETUP_PASSES) / SSOR_PASSES_PER_LEVEL) as usize;

/// Number of unknowns in the subgraph that is ordered as a sample, which takes about 0.3 ms. That is cheap
/// only beside a matrix with at least [`MIN_SAMPLED_ORDER`] unknowns.
const SAMPLE_SIZE: usize = 512;
const MIN_SAMPLED_ORDER: usize = 2_000;

/// The operations per row of the sample of a 2D mesh are at least this. Chains and trees take 4, power
/// grids 10 to 50, and 3D meshes 350 or more.
const MESH_SAMPLE_FLOPS: f64 = 90.0;

/// The work of a factorization for each row, as a multiple of the operations per row of the sample. It grows
/// with the square root of the number of samples that the matrix contains, as on a 2D mesh.
const WORK_PER_SAMPLE_FLOP: f64 = 0.4;

/// The prediction from a sample is limited to this many passes. Beyond it, an ordering is cheap in
/// comparison, and knows better.
const MAX_SAMPLE_PASSES: f64 = 400.0;

/// The most by which narrow separators are predicted to slow an iteration down.
const MAX_SLOWDOWN: f64 = 5.0;

/// What a breadth-first search and the ordering of a sample show about the graph of a weakly dominant
/// matrix.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    size: MatrixSize,
    /// The number of levels of the deepest search, but at most [`MAX_DEPTH`].
    depth: usize,
    /// The operations per row that factorize the sample.
    sample_flops: Option<f64>,
}

impl Shape {
    /// Takes at most about four passes. The sample is left out if no result could make a factor cheapest.
    pub(crate) fn new(rows: Rows) -> Self {
        let size = MatrixSize::from(rows);
        let unsampled = Self { size, depth: depth(rows), sample_flops: None };
        let may_matter = MAX_SLOWDOWN * unsampled.ssor() >= FactorCost::least(size).setup;
        if may_matter && size.order >= MIN_SAMPLED_ORDER {
            Self { sample_flops: sample_flops(rows), ..unsampled }
        } else {
            unsampled
        }
    }

    pub(crate) fn ssor(self) -> f64 {
        self.iteration(KRYLOV_SETUP_PASSES + SSOR_PASSES_PER_LEVEL * self.depth as f64)
    }

    pub(crate) fn incomplete_factor(self) -> f64 {
        self.iteration(KRYLOV_SETUP_PASSES + ILU_PASSES_PER_LEVEL * self.depth as f64)
    }

    pub(crate) fn multigrid(self) -> f64 {
        self.iteration(MULTIGRID_PASSES)
    }

    /// Returns the work of an iteration that takes so many `passes` on a mesh. Little fill means narrow
    /// separators, and those also limit how fast an error spreads (Cheeger's inequality).
    fn iteration(self, passes: f64) -> f64 {
        let sparsity = self.sample_flops.map_or(1.0, |flops| MESH_SAMPLE_FLOPS / flops);
        sparsity.powi(2).clamp(1.0, MAX_SLOWDOWN) * passes * self.size.pass()
    }

    pub(crate) fn factor_cost(self) -> Option<FactorCost> {
        let least = FactorCost::least(self.size);
        let order = self.size.order as f64;
        let growth = (order / SAMPLE_SIZE as f64).sqrt();
        let fill = WORK_PER_SAMPLE_FLOP * self.sample_flops? * growth * order;
        Some(FactorCost {
            setup: (least.setup + fill).min(MAX_SAMPLE_PASSES * self.size.pass()),
            ..least
        })
    }
}

/// Returns the work of a simple iteration on a strongly dominant matrix.
pub(super) fn relaxation(size: MatrixSize) -> f64 {
    RELAXATION_PASSES * size.pass()
}

/// Returns the work of multigrid on a matrix without a [`Shape`]. A factor of negligible cost
/// would be built anyway, to check the solution.
pub(super) fn unverified_multigrid(size: MatrixSize) -> f64 {
    (UNVERIFIED_MULTIGRID_PASSES * size.pass()).max(NEGLIGIBLE_WORK)
}

/// Returns the work of a Krylov method on a matrix about which nothing is known. It is also the price
/// at which a factor is affordable for extra accuracy.
pub(crate) fn general_krylov(size: MatrixSize) -> f64 {
    (PASSES_PER_ILU_ITERATION * (size.order as f64).sqrt() * size.pass()).max(NEGLIGIBLE_WORK)
}

/// Orders the neighborhood of one unknown, and returns the operations per row of its factorization.
fn sample_flops(rows: Rows) -> Option<f64> {
    let (pointers, indices) = sample_pattern(rows);
    let sample = Adjacency { pointers: &pointers, indices: &indices };
    let (_, flops) = minimum_degree(sample).ok()?;
    Some(flops / sample.count() as f64)
}

fn depth(rows: Rows) -> usize {
    let mut search = BreadthFirstSearch::new(rows.count());
    let mut deepest = 0;
    while deepest < MAX_DEPTH
        && let Some(start) = search.next_start()
    {
        deepest = deepest.max(search.visit_from(start, rows, usize::MAX, MAX_DEPTH));
    }
    deepest
}

/// Returns the CSR pattern of `A` restricted to a neighborhood of at most [`SAMPLE_SIZE`] unknowns.
fn sample_pattern(rows: Rows) -> (Vec<u32>, Vec<u32>) {
    let mut search = BreadthFirstSearch::new(rows.count());
    while search.order.len() < SAMPLE_SIZE
        && let Some(start) = search.next_start()
    {
        search.visit_from(start, rows, SAMPLE_SIZE, usize::MAX);
    }
    let mut vertices = search.order;
    vertices.truncate(SAMPLE_SIZE);
    vertices.sort_unstable();
    let mut pointers = vec![0];
    let mut indices = vec![];
    for &vertex in &vertices {
        let positions = rows.cols(vertex as usize).iter().map(|col| vertices.binary_search(col));
        indices.extend(positions.filter_map(Result::ok).map(|position| position as u32));
        pointers.push(indices.len() as u32);
    }
    (pointers, indices)
}

/// A breadth-first search that records the order in which unknowns are visited.
struct BreadthFirstSearch {
    is_visited: Vec<bool>,
    order: Vec<u32>,
    /// Offset from the middle unknown (n/2) at which the scan resumes for an unvisited unknown to
    /// start the next breadth-first search from.
    next: usize,
}

impl BreadthFirstSearch {
    fn new(count: usize) -> Self {
        Self { is_visited: vec![false; count], order: vec![], next: 0 }
    }

    /// Returns the next unvisited unknown, scanning cyclically from n/2.
    fn next_start(&mut self) -> Option<u32> {
        let count = self.is_visited.len();
        let position = |next: usize| (next + count / 2) % count;
        while self.next < count && self.is_visited[position(self.next)] {
            self.next += 1;
        }
        (self.next < count).then(|| position(self.next) as u32)
    }

    /// Searches from `start` until no new unknown is reachable, `max_visited` unknowns have been
    /// visited in total, or `max_depth` levels are done. Returns the depth.
    fn visit_from(
        &mut self,
        start: u32,
        rows: Rows,
        max_visited: usize,
        max_depth: usize,
    ) -> usize {
        let mut level_start = self.order.len();
        self.is_visited[start as usize] = true;
        self.order.push(start);
        let mut depth = 0;
        while level_start < self.order.len() && self.order.len() < max_visited && depth < max_depth
        {
            let level_end = self.order.len();
            for k in level_start..level_end {
                for &col in rows.cols(self.order[k] as usize) {
                    if !std::mem::replace(&mut self.is_visited[col as usize], true) {
                        self.order.push(col);
                    }
                }
            }
            level_start = level_end;
            depth += 1;
        }
        depth
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;
    use crate::sparse::csr::LinearSystem;

    #[test]
    fn depth_is_the_distance_to_the_farthest_corner_of_a_grid() {
        // Unknown n/2 is the center of a grid whose side is odd.
        assert_eq!(depth(gallery::poisson_2d(41, 1).unwrap().rows()), 1 + 2 * 20);
        assert_eq!(depth(gallery::poisson_3d(15, 1).unwrap().rows()), 1 + 3 * 7);
        assert_eq!(depth(gallery::poisson_2d(201, 1).unwrap().rows()), MAX_DEPTH);
    }

    #[test]
    fn sample_ranks_the_fill_of_rings_grids_and_cubes() {
        let flops = |system: LinearSystem| sample_flops(system.rows()).unwrap();
        let ring = flops(gallery::resistor_graph(5_000, 5_000, 1).unwrap());
        let grid = flops(gallery::poisson_2d(100, 1).unwrap());
        let cube = flops(gallery::poisson_3d(15, 1).unwrap());
        assert!(
            ring < 10.0 && MESH_SAMPLE_FLOPS <= grid && 2.0 * grid < cube,
            "{ring}, {grid}, {cube}"
        );
    }
}
