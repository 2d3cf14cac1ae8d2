//! A short look at a graph before anything is built for it. How far apart its unknowns are tells how long an
//! iteration takes, which carries what it knows along one entry at a time. How a small part of it fills in tells
//! whether a factorisation is quick.

use faer::Side;
use faer::sparse::SymbolicSparseColMatRef;
use faer::sparse::linalg::cholesky::{
    CholeskySymbolicParams, SymmetricOrdering, factorize_symbolic_cholesky,
};

use crate::direct::fill::Fill;
use crate::sparse::system::Rows;

/// A graph with more steps from its middle to its end is long: no iteration gets through it quickly.
const STEPS_MAX: usize = 64;

/// Steps to all unknowns that count as short, in those that it takes if every step doubles what was met.
const DOUBLINGS_MAX: f64 = 1.5;

/// Unknowns that are factorised as a sample.
const SAMPLE: usize = 512;

/// Operations a row for a [`SAMPLE`] of a graph that a factorisation passes through quickly. Chains and trees take 4,
/// power grids 10 to 50, meshes in the plane 100 to 150, in space 350 and more.
const NARROW_SAMPLE_FLOPS: f64 = 64.0;

/// The widest front of a factorisation where all unknowns are close to each other, in parts of n. Random graphs of
/// 5,000 to 50,000 unknowns take within a tenth of what follows from it.
const SHORT_FRONT: f64 = 0.25;

/// How far apart the unknowns of a graph are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    /// What is met doubles with nearly every step, until all is: no part can be cut off from the rest, so ordering and
    /// coarsening fill in. Random graphs, and those with hubs.
    Short,
    /// All is met within [`STEPS_MAX`] steps: small grids, and cubes of up to some 30,000 unknowns.
    Middle,
    Long,
}

impl Extent {
    /// Searches from the middle unknown. O(nnz) at most, about four products with `A`.
    pub fn of(rows: Rows) -> Self {
        let mut search = Search::new(rows.count());
        let (mut largest, mut extent) = (0, Self::Short);
        while let Some(start) = search.next_start() {
            let (met, steps) = search.from(start, rows, usize::MAX, STEPS_MAX + 1);
            if steps > STEPS_MAX {
                return Self::Long;
            }
            if met > largest {
                let is_short = steps as f64 <= DOUBLINGS_MAX * (met as f64).log2();
                (largest, extent) = (met, if is_short { Self::Short } else { Self::Middle });
            }
        }
        extent
    }

    /// Operations that the factorisation of a short graph of so many unknowns takes.
    pub fn flops_if_short(order: usize) -> f64 {
        (SHORT_FRONT * order as f64).powi(3) / 3.0
    }
}

/// Whether a factorisation fills in as little as those of chains, trees and power grids do, as far as the
/// neighbourhood of the middle unknown tells. Takes a third of a millisecond.
pub(super) fn is_narrow(rows: Rows) -> bool {
    let (pointers, indices) = neighbourhood(rows);
    let n = pointers.len() - 1;
    let pattern = SymbolicSparseColMatRef::new_checked(n, n, &pointers, None, &indices);
    let (order, params) = (SymmetricOrdering::Amd, CholeskySymbolicParams::default());
    let symbolic = factorize_symbolic_cholesky(pattern, Side::Upper, order, params);
    symbolic.is_ok_and(|symbolic| {
        Fill::of_cholesky(&symbolic, 0).flops <= NARROW_SAMPLE_FLOPS * n as f64
    })
}

/// The pattern of `A` between [`SAMPLE`] unknowns that are near each other, or between all.
fn neighbourhood(rows: Rows) -> (Vec<u32>, Vec<u32>) {
    let mut search = Search::new(rows.count());
    while search.order.len() < SAMPLE
        && let Some(start) = search.next_start()
    {
        search.from(start, rows, SAMPLE, usize::MAX);
    }
    let mut members = search.order;
    members.truncate(SAMPLE);
    members.sort_unstable();
    let (mut pointers, mut indices) = (vec![0], vec![]);
    for &member in &members {
        let places = rows.cols(member as usize).iter().map(|col| members.binary_search(col));
        indices.extend(places.filter_map(Result::ok).map(|place| place as u32));
        pointers.push(indices.len() as u32);
    }
    (pointers, indices)
}

/// Unknowns as they are met, step by step.
struct Search {
    is_met: Vec<bool>,
    order: Vec<u32>,
    /// Where the next unknown that was not met is looked for.
    next: usize,
}

impl Search {
    fn new(count: usize) -> Self {
        Self { is_met: vec![false; count], order: vec![], next: 0 }
    }

    /// An unknown that was not met: the middle one, and then on from there.
    fn next_start(&mut self) -> Option<u32> {
        let count = self.is_met.len();
        let place = |next: usize| (next + count / 2) % count;
        while self.next < count && self.is_met[place(self.next)] {
            self.next += 1;
        }
        (self.next < count).then(|| place(self.next) as u32)
    }

    /// Goes on until nothing more is met, `enough` were in all, or so many steps are done. Returns what was met from
    /// here, and the steps.
    fn from(&mut self, start: u32, rows: Rows, enough: usize, steps_max: usize) -> (usize, usize) {
        let first = self.order.len();
        self.is_met[start as usize] = true;
        self.order.push(start);
        let (mut from, mut steps) = (first, 0);
        while from < self.order.len() && self.order.len() < enough && steps < steps_max {
            let to = self.order.len();
            for at in from..to {
                for &col in rows.cols(self.order[at] as usize) {
                    if !std::mem::replace(&mut self.is_met[col as usize], true) {
                        self.order.push(col);
                    }
                }
            }
            (from, steps) = (to, steps + 1);
        }
        (self.order.len() - first, steps)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;
    use crate::sparse::system::{LinearSystem, MatrixArrays};

    #[test]
    fn grids_are_long_small_cubes_are_not_and_random_graphs_are_short() {
        let extent = |system: LinearSystem| Extent::of(system.rows());
        assert_eq!(extent(gallery::poisson_2d(100, 1).unwrap()), Extent::Long);
        assert_eq!(extent(gallery::poisson_3d(15, 1).unwrap()), Extent::Middle);
        assert_eq!(extent(gallery::resistor_graph(20_000, 40_000, 1).unwrap()), Extent::Short);
    }

    #[test]
    fn a_ring_is_narrow_and_grids_are_not() {
        let narrow = |system: LinearSystem| is_narrow(system.rows());
        assert!(narrow(gallery::resistor_graph(5_000, 5_000, 1).unwrap()));
        assert!(!narrow(gallery::poisson_2d(100, 1).unwrap()));
        assert!(!narrow(gallery::poisson_3d(15, 1).unwrap()));
    }

    #[test]
    fn many_short_parts_are_no_short_graph() {
        let pairs =
            (0..3_000_u32).flat_map(|i| [(i, i), (i, i ^ 1), (i, (i / 10) * 10 + (i + 1) % 10)]);
        let (row_indices, col_indices): (Vec<u32>, Vec<u32>) = pairs.unzip();
        let values = vec![1.0; row_indices.len()];
        let arrays = MatrixArrays::Coordinates { row_indices, col_indices, values };
        let system = LinearSystem::assemble(3_000, 3_000, arrays, vec![1.0; 3_000]).unwrap();
        assert_eq!(Extent::of(system.rows()), Extent::Middle);
    }
}
