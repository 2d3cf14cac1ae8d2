//! Cheap estimates of the structure of the matrix graph, for method selection. The diameter
//! predicts the iteration count, because each iteration propagates information along one edge. The
//! fill-in of a small subgraph predicts whether a factorization is cheap.

use crate::direct::minimum_degree;
use crate::sparse::csr::Rows;
use crate::sparse::pattern::Adjacency;

/// Breadth-first search depth above which the diameter is classified as large, and simple
/// iterations converge slowly.
pub(crate) const MAX_BFS_DEPTH: usize = 64;

/// The diameter of a matrix graph is classified as small if a breadth-first search is at most this
/// many times log₂ of the component size deep.
const MAX_LOG_DEPTH_RATIO: f64 = 1.5;

/// Number of unknowns in the subgraph that is symbolically factorized as a sample, to predict
/// whether the whole matrix has little fill-in.
const SAMPLE_SIZE: usize = 512;

/// Largest factorization cost, in flops per row of a sample of [`SAMPLE_SIZE`] unknowns, that is
/// classified as low fill. Chains and trees take 4, power grids 10 to 50, 2D meshes 100 to 150, and
/// 3D meshes 350 or more.
const LOW_FILL_SAMPLE_FLOPS: f64 = 64.0;

/// Size of the largest frontal matrix when factorizing a small-diameter graph, as a fraction of n.
/// The resulting cost estimate is within 10% for random graphs with 5,000 to 50,000 unknowns.
const SMALL_DIAMETER_FRONT_FRACTION: f64 = 0.25;

/// A coarse classification of the diameter of the matrix graph.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Diameter {
    /// Logarithmic in the number of unknowns, as in random graphs and graphs with hubs. Such graphs
    /// have no small separators, so both factorization and coarsening cause heavy fill-in.
    Small,
    /// Deeper than logarithmic, but within the limit of the search: small grids, and 3D grids.
    Medium,
    Large,
}

impl Diameter {
    /// Classifies the diameter by breadth-first search from unknown n/2. O(nnz); at most about four
    /// matrix-vector products.
    pub fn estimate(rows: Rows, max_depth: usize) -> Self {
        let mut search = BreadthFirstSearch::new(rows.count());
        let (mut largest, mut diameter) = (0, Self::Small);
        while let Some(start) = search.next_start() {
            let (visited, depth) = search.visit_from(start, rows, usize::MAX, max_depth + 1);
            if depth > max_depth {
                return Self::Large;
            }
            if visited > largest {
                let is_small = depth as f64 <= MAX_LOG_DEPTH_RATIO * (visited as f64).log2();
                (largest, diameter) = (visited, if is_small { Self::Small } else { Self::Medium });
            }
        }
        diameter
    }

    /// Returns the estimated flops to factorize a small-diameter graph with `order` unknowns.
    pub fn small_diameter_factor_flops(order: usize) -> f64 {
        (SMALL_DIAMETER_FRONT_FRACTION * order as f64).powi(3) / 3.0
    }
}

/// Returns whether a factorization is likely to have as little fill-in as for chains, trees and
/// power grids, based on the neighborhood of unknown n/2. Takes about 0.3 ms.
pub(super) fn has_low_fill(rows: Rows) -> bool {
    let (pointers, indices) = sample_pattern(rows);
    let sample = Adjacency { pointers: &pointers, indices: &indices };
    minimum_degree(sample)
        .is_ok_and(|(_, flops)| flops <= LOW_FILL_SAMPLE_FLOPS * sample.count() as f64)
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
    let (mut pointers, mut indices) = (vec![0], vec![]);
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
    /// visited in total, or `max_depth` levels are done. Returns the number of newly visited
    /// unknowns and the depth.
    fn visit_from(
        &mut self,
        start: u32,
        rows: Rows,
        max_visited: usize,
        max_depth: usize,
    ) -> (usize, usize) {
        let first = self.order.len();
        self.is_visited[start as usize] = true;
        self.order.push(start);
        let (mut level_start, mut depth) = (first, 0);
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
            (level_start, depth) = (level_end, depth + 1);
        }
        (self.order.len() - first, depth)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;
    use crate::sparse::csr::{LinearSystem, MatrixArrays};

    #[test]
    fn classifies_diameter_of_grids_cubes_and_random_graphs() {
        let diameter = |system: LinearSystem| Diameter::estimate(system.rows(), MAX_BFS_DEPTH);
        assert_eq!(diameter(gallery::poisson_2d(100, 1).unwrap()), Diameter::Large);
        assert_eq!(diameter(gallery::poisson_3d(15, 1).unwrap()), Diameter::Medium);
        assert_eq!(diameter(gallery::resistor_graph(20_000, 40_000, 1).unwrap()), Diameter::Small);
    }

    #[test]
    fn ring_has_low_fill_and_grids_do_not() {
        let low_fill = |system: LinearSystem| has_low_fill(system.rows());
        assert!(low_fill(gallery::resistor_graph(5_000, 5_000, 1).unwrap()));
        assert!(!low_fill(gallery::poisson_2d(100, 1).unwrap()));
        assert!(!low_fill(gallery::poisson_3d(15, 1).unwrap()));
    }

    #[test]
    fn many_small_components_have_medium_diameter() {
        let pairs =
            (0..3_000_u32).flat_map(|i| [(i, i), (i, i ^ 1), (i, (i / 10) * 10 + (i + 1) % 10)]);
        let (row_indices, col_indices): (Vec<u32>, Vec<u32>) = pairs.unzip();
        let values = vec![1.0; row_indices.len()];
        let arrays = MatrixArrays::Coordinates { row_indices, col_indices, values };
        let system = LinearSystem::assemble(3_000, 3_000, arrays, vec![1.0; 3_000]).unwrap();
        assert_eq!(Diameter::estimate(system.rows(), MAX_BFS_DEPTH), Diameter::Medium);
    }
}
