//! A short look at a graph before anything is built for it. How far apart its unknowns are tells how long an
//! iteration takes, which carries what it knows along one entry at a time. How a small part of it fills in tells
//! whether a factorisation is quick.

use faer::Side;
use faer::sparse::SymbolicSparseColMatRef;
use faer::sparse::linalg::cholesky::{
    CholeskySymbolicParams, SymmetricOrdering, factorize_symbolic_cholesky,
};

use crate::direct::fill::FillEstimate;
use crate::sparse::system::Rows;

/// A graph with more steps from its middle to its end is long: no iteration gets through it quickly.
const MAX_BFS_DEPTH: usize = 64;

/// Steps to all unknowns that count as short, in those that it takes if every step doubles what was met.
const MAX_LOG_DEPTH_RATIO: f64 = 1.5;

/// Unknowns that are factorised as a sample.
const SAMPLE_SIZE: usize = 512;

/// Operations a row for a [`SAMPLE_SIZE`] of a graph that a factorisation passes through quickly. Chains and trees take 4,
/// power grids 10 to 50, meshes in the plane 100 to 150, in space 350 and more.
const LOW_FILL_SAMPLE_FLOPS: f64 = 64.0;

/// The widest front of a factorisation where all unknowns are close to each other, in parts of n. Random graphs of
/// 5,000 to 50,000 unknowns take within a tenth of what follows from it.
const SMALL_DIAMETER_FRONT_FRACTION: f64 = 0.25;

/// How far apart the unknowns of a graph are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Diameter {
    /// What is met doubles with nearly every step, until all is: no part can be cut off from the rest, so ordering and
    /// coarsening fill in. Random graphs, and those with hubs.
    Small,
    /// All is met within [`MAX_BFS_DEPTH`] steps: small grids, and cubes of up to some 30,000 unknowns.
    Medium,
    Large,
}

impl Diameter {
    /// Searches from the middle unknown. O(nnz) at most, about four products with `A`.
    pub fn estimate(rows: Rows) -> Self {
        let mut search = BreadthFirstSearch::new(rows.count());
        let (mut largest, mut diameter) = (0, Self::Small);
        while let Some(start) = search.next_start() {
            let (visited, depth) = search.visit_from(start, rows, usize::MAX, MAX_BFS_DEPTH + 1);
            if depth > MAX_BFS_DEPTH {
                return Self::Large;
            }
            if visited > largest {
                let is_small = depth as f64 <= MAX_LOG_DEPTH_RATIO * (visited as f64).log2();
                (largest, diameter) = (visited, if is_small { Self::Small } else { Self::Medium });
            }
        }
        diameter
    }

    /// Operations that the factorisation of a short graph of so many unknowns takes.
    pub fn small_diameter_factor_flops(order: usize) -> f64 {
        (SMALL_DIAMETER_FRONT_FRACTION * order as f64).powi(3) / 3.0
    }
}

/// Whether a factorisation fills in as little as those of chains, trees and power grids do, as far as the
/// neighbourhood of the middle unknown tells. Takes a third of a millisecond.
pub(super) fn has_low_fill(rows: Rows) -> bool {
    let (pointers, indices) = sample_pattern(rows);
    let n = pointers.len() - 1;
    let pattern = SymbolicSparseColMatRef::new_checked(n, n, &pointers, None, &indices);
    let (ordering, params) = (SymmetricOrdering::Amd, CholeskySymbolicParams::default());
    let symbolic = factorize_symbolic_cholesky(pattern, Side::Upper, ordering, params);
    symbolic.is_ok_and(|symbolic| {
        FillEstimate::for_cholesky(&symbolic, 0).flops <= LOW_FILL_SAMPLE_FLOPS * n as f64
    })
}

/// The pattern of `A` between [`SAMPLE_SIZE`] unknowns that are near each other, or between all.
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

/// Unknowns as they are met, step by step.
struct BreadthFirstSearch {
    is_visited: Vec<bool>,
    order: Vec<u32>,
    /// Where the next unknown that was not met is looked for.
    next: usize,
}

impl BreadthFirstSearch {
    fn new(count: usize) -> Self {
        Self { is_visited: vec![false; count], order: vec![], next: 0 }
    }

    /// An unknown that was not met: the middle one, and then on from there.
    fn next_start(&mut self) -> Option<u32> {
        let count = self.is_visited.len();
        let position = |next: usize| (next + count / 2) % count;
        while self.next < count && self.is_visited[position(self.next)] {
            self.next += 1;
        }
        (self.next < count).then(|| position(self.next) as u32)
    }

    /// Goes on until nothing more is met, `enough` were in all, or so many steps are done. Returns what was met from
    /// here, and the steps.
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
    use crate::sparse::system::{LinearSystem, MatrixArrays};

    #[test]
    fn classifies_diameter_of_grids_cubes_and_random_graphs() {
        let diameter = |system: LinearSystem| Diameter::estimate(system.rows());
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
        assert_eq!(Diameter::estimate(system.rows()), Diameter::Medium);
    }
}
