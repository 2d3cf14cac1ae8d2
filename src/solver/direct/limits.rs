//! The limits on the time and the memory of a factorization.

use super::fill::{FactorCost, FillEstimate, Weights, ordering_work};
use super::{FactorError, separator};
use crate::sparse::pattern::Adjacency;
use crate::sparse::size::MatrixSize;

/// The work of minimum degree beyond [`ordering_work`], for each entry of the largest front.
const ORDERING_WORK_PER_FRONT_ENTRY: f64 = 2.0;

/// The largest front of a random graph, as a fraction of its nodes. Sparse graphs rarely have a wider one.
const MAX_FRONT_FRACTION: f64 = 0.25;

/// The estimate of the front can be far too large. A matrix is therefore ordered in any case if the limit
/// on the work covers this many orderings.
const CHEAP_ORDERINGS: f64 = 4.0;

/// The work of [`separator::estimate_front_of_core`], in orderings.
const ELIMINATION_ORDERINGS: f64 = 2.5;

/// The ordering of a large matrix is charged this many times, because it takes seconds.
const LARGE_ORDERING_CHARGE: f64 = 4.0;

/// The work of COLAMD as a multiple of that of minimum degree. It orders `AᵀA`, which is denser.
const COLAMD_ORDERINGS: f64 = 3.0;

/// What a factorization may cost, and what is known about its matrix.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FactorOptions {
    pub max_memory_bytes: u64,
    /// The limit on the work of a numeric factorization. Infinite if there is no other method to try.
    pub max_work: f64,
    /// Whether `max_work` limits only the ordering. The owner then decides on the numeric factorization.
    pub retains_ordering: bool,
    /// Whether single entries of `A` may change, so that it cannot be treated as a complex matrix.
    pub expects_updates: bool,
    /// Whether `A` is to be treated as nonsingular, however ill-conditioned it is.
    pub is_nonsingular: bool,
    /// Whether partial pivoting in the order of the columns is tried before an ordering.
    pub tries_natural_order: bool,
    /// Whether `A` is known to be symmetric up to rounding. Otherwise that is tested.
    pub is_symmetric: bool,
    /// Whether to fail as soon as `A` appears singular, without a search for its null space.
    pub skips_null_space: bool,
    /// Whether the owner checks every solution, and estimates the condition number when it needs it.
    /// A refactorization is then tested only if it looks suspicious beside the last test.
    pub defers_condition: bool,
}

/// The costs that follow from the *width* of the largest front, in nodes of the graph.
struct FrontCosts {
    /// The number of unknowns per node.
    group_size: f64,
    /// The memory of a front, divided by the square of its width.
    bytes_per_square: f64,
    /// The work of a factorization, divided by the cube of the width.
    work_per_cube: f64,
    /// The work that an ordering is charged with, whatever the width.
    base_ordering_work: f64,
}

impl FrontCosts {
    fn new(graph: Adjacency, size: MatrixSize, is_symmetric: bool) -> Self {
        let is_large = size.order >= separator::MIN_ORDER;
        let group_size = (size.order / graph.count().max(1)) as f64;
        // A symmetric front stores half of its entries.
        let bytes_per_entry = if is_symmetric { 4.0 } else { 8.0 };
        let flops_per_cube = separator::FRONT_COST_FACTOR * group_size.powi(3) / 3.0;
        Self {
            group_size,
            bytes_per_square: group_size.powi(2) * bytes_per_entry,
            work_per_cube: Weights::MULTIFRONTAL.of_flops(flops_per_cube),
            base_ordering_work: if is_large {
                LARGE_ORDERING_CHARGE * ordering_work(size)
            } else {
                0.0
            },
        }
    }

    /// Returns the largest width for which `max_work` covers the factorization, or makes the
    /// ordering cheap. It is infinite if a graph of `node_count` nodes is unlikely to exceed it.
    fn max_width(&self, max_work: f64, node_count: usize) -> f64 {
        let by_factorization = (max_work / self.work_per_cube).cbrt();
        let spare_work = (max_work / CHEAP_ORDERINGS - self.base_ordering_work).max(0.0);
        let by_ordering = (spare_work / ORDERING_WORK_PER_FRONT_ENTRY).sqrt();
        let width = by_factorization.max(by_ordering);
        if width >= MAX_FRONT_FRACTION * node_count as f64 { f64::INFINITY } else { width }
    }

    /// Returns the limit on the work from which a front of this `width` is admitted.
    fn required_work(&self, width: f64) -> f64 {
        let ordering = self.base_ordering_work + ORDERING_WORK_PER_FRONT_ENTRY * width.powi(2);
        (CHEAP_ORDERINGS * ordering).min(self.work_per_cube * width.powi(3))
    }
}

/// Estimates the work of a substitution in the largest front alone, for the matrix with this `graph`. This is
/// much faster than an ordering, and needs no copy of the matrix.
///
/// Returns 0 for a matrix with short rows, because the estimate of the front is far too large for chains.
pub(crate) fn front_solve_work(graph: Adjacency, size: MatrixSize) -> f64 {
    if size.nonzeros <= separator::SHORT_ROW * size.order {
        return 0.0;
    }
    let width = separator::estimate_front(graph, 0) as f64;
    Weights::MULTIFRONTAL.per_solved_entry * width.powi(2)
}

impl FactorOptions {
    /// Rejects a matrix before it is ordered, if its largest dense block (front) is estimated to exceed
    /// a limit and the ordering is not cheap. On a graph without small separators, minimum degree would
    /// take minutes only to predict a factor that does not fit. The nodes of `graph` stand for groups of
    /// the unknowns of a matrix of this `size`.
    pub(super) fn check_front(
        &self,
        graph: Adjacency,
        size: MatrixSize,
        is_symmetric: bool,
    ) -> Result<(), FactorError> {
        let costs = FrontCosts::new(graph, size, is_symmetric);
        let max_width_by_work = costs.max_width(self.max_work, graph.count());
        let max_width_by_memory = if size.order >= separator::MIN_ORDER {
            (self.max_memory_bytes as f64 / costs.bytes_per_square).sqrt()
        } else {
            f64::INFINITY
        };

        // If the quick estimate is too wide, a better one first eliminates the nodes of low degree.
        let cutoff = max_width_by_work.min(max_width_by_memory) as usize;
        let mut width = separator::estimate_front(graph, cutoff);
        let elimination_work = CHEAP_ORDERINGS * ELIMINATION_ORDERINGS * ordering_work(size);
        let may_eliminate = elimination_work <= self.max_work;
        if width > cutoff && may_eliminate {
            width = width.min(separator::estimate_front_of_core(graph, cutoff).unwrap_or(width));
        }
        let width = width as f64;

        if width > max_width_by_work {
            let setup = costs.required_work(width);
            // The estimate is improved once that is affordable.
            let setup = if may_eliminate { setup } else { setup.min(elimination_work) };
            let front_entries = (costs.group_size * width).powi(2);
            let solve = FactorCost::least(size).solve + front_entries.min(setup);
            return Err(FactorError::TooExpensive(FactorCost { setup, solve }));
        }
        if width > max_width_by_memory && may_eliminate {
            return Err(self.out_of_memory((width.powi(2) * costs.bytes_per_square) as u64));
        }
        Ok(())
    }

    /// Rejects a matrix whose static factor, of this `fill`, exceeds a limit, unless a second ordering
    /// for partial pivoting is cheap.
    pub(super) fn check_second_ordering(
        &self,
        fill: FillEstimate,
        size: MatrixSize,
    ) -> Result<(), FactorError> {
        // The largest front is counted with both of its triangles.
        let first_ordering =
            ordering_work(size) + ORDERING_WORK_PER_FRONT_ENTRY * 2.0 * fill.entries;
        let setup = CHEAP_ORDERINGS * COLAMD_ORDERINGS * first_ordering;
        if setup <= self.max_work {
            return Ok(());
        }
        let cost = match self.check_limits(fill, size) {
            Ok(()) => return Ok(()),
            Err(FactorError::TooExpensive(cost)) if cost.setup < setup => cost,
            Err(_) => FactorCost { setup, ..fill.cost(size) },
        };
        Err(FactorError::TooExpensive(cost))
    }

    pub(super) fn check_limits(
        &self,
        fill: FillEstimate,
        size: MatrixSize,
    ) -> Result<(), FactorError> {
        self.check_memory(fill.peak_bytes)?;
        let cost = fill.cost(size);
        if self.retains_ordering || cost.setup <= self.max_work {
            return Ok(());
        }
        Err(FactorError::TooExpensive(FactorCost {
            setup: cost.setup + ordering_work(size),
            ..cost
        }))
    }

    pub(super) fn check_memory(&self, needed_bytes: u64) -> Result<(), FactorError> {
        if needed_bytes <= self.max_memory_bytes {
            Ok(())
        } else {
            Err(self.out_of_memory(needed_bytes))
        }
    }

    pub(super) fn out_of_memory(&self, needed_bytes: u64) -> FactorError {
        FactorError::OutOfMemory { needed_bytes, limit_bytes: self.max_memory_bytes }
    }
}
