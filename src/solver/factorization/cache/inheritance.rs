//! [`Inheritance`]: what an earlier entry offers a new matrix, and what that makes each plan cost.

use std::sync::Arc;

use super::demand::Demand;
use super::entry::{Entry, State};
use crate::direct::{EntryChange, Factor, FactorCost, test_work};
use crate::factorization::factored::Factored;
use crate::factorization::iteration;
use crate::factorization::stored::StoredMatrix;
use crate::planner::Costs;
use crate::sparse::csr::Rows;
use crate::sparse::size::MatrixSize;
use crate::sparse::view::MatrixView;

/// A matrix that maps a vector to 0 after a relative change of its entries by this much is nearly
/// singular.
const MAX_SINGULAR_DISTANCE: f64 = 1e3 * f64::EPSILON;

/// The rounding error of a sum that is 0, relative to the sum of the magnitudes of its terms.
const MAX_ZERO_ROW_SUM: f64 = 4.0 * f64::EPSILON;

/// The work of an update counts this many times, because the solutions of an updated factor need more
/// refinement.
const UPDATE_WEIGHT: f64 = 2.0;

pub(super) struct Inheritance {
    /// The factor whose ordering and pivots can be reused.
    pub analysis: Option<Arc<Factor>>,
    /// The differences from the matrix of that factor, if an update may be cheapest.
    pub changes: Option<Vec<EntryChange>>,
    /// The right-hand sides for which earlier calls have iterated on this very matrix.
    pub solves: f64,
    /// Whether a numeric factorization was run for the earlier matrix.
    pub was_factorized: bool,
    /// The cost of a factor, for want of an analysis.
    predicted: FactorCost,
}

impl Inheritance {
    /// Takes what is useful for `stored` from the `earlier` entry. It drops the entry, so that the factor can be
    /// changed in place unless a caller still holds it.
    pub(super) fn new(
        earlier: Option<Entry>,
        stored: &StoredMatrix,
        max_memory_bytes: u64,
    ) -> Self {
        let size = MatrixSize::from(stored.view());
        let predicted = FactorCost::least(size);
        let mut this =
            Self { analysis: None, changes: None, solves: 0.0, was_factorized: false, predicted };
        let Some(entry) = earlier else { return this };

        match entry.state {
            State::Factorized => {
                this.was_factorized = true;
                this.changes = changed_entries(&entry.factored, stored.view());
            }
            State::Singular(_) | State::Rejected => this.was_factorized = true,
            State::Iterated { factor, solves } => {
                this.predicted = factor;
                if entry.has_values_of(stored) {
                    this.solves = solves;
                }
            }
        }

        // A factor that was only ordered has not allocated its memory, of which there may be less now.
        if let Some(factor) = entry.factored.analysis()
            && (this.was_factorized || factor.peak_bytes() <= Some(max_memory_bytes))
        {
            this.analysis =
                Some(factor.restarted(size).map_or_else(|| Arc::clone(factor), Arc::new));
        }
        this
    }

    /// Returns the costs of iterating, of an update and of a factorization.
    pub(super) fn costs(&self, matrix: MatrixView, demand: Demand) -> Costs {
        let size = MatrixSize::from(matrix);
        let update = match (&self.analysis, &self.changes) {
            (Some(factor), Some(changes)) => update_cost(factor, changes, size),
            _ => None,
        };
        let factor = self.analysis.as_ref().and_then(|factor| factor.cost(size));

        Costs {
            iteration: self.iteration_cost(matrix, demand),
            credit: 0.0,
            update: update.unwrap_or(f64::INFINITY),
            factor: factor.unwrap_or(self.predicted),
        }
    }

    /// Returns the work of doing without a factor, which is infinite if that is not an option.
    fn iteration_cost(&self, matrix: MatrixView, demand: Demand) -> f64 {
        match demand {
            Demand::Factor | Demand::Cholesky(_) => f64::INFINITY,
            Demand::Work(work) => work,
            // A similar matrix was factorized, perhaps because iterating had failed.
            Demand::Solves(_) if self.was_factorized && self.analysis.is_some() => f64::INFINITY,
            Demand::Solves(count) => (count + self.solves) * iteration::predicted_work(matrix),
        }
    }
}

/// Returns a null vector of `matrix`, if one pass shows it: that of the `earlier` entry, or else the constant
/// vector.
pub(super) fn known_null_vector(earlier: Option<&Entry>, matrix: MatrixView) -> Option<Arc<[f64]>> {
    match earlier.map(|entry| &entry.state) {
        Some(State::Singular(guess)) => is_null_vector(matrix, guess).then(|| Arc::clone(guess)),
        Some(State::Factorized | State::Rejected | State::Iterated { .. }) => None,
        None => has_zero_row_sums(matrix).then(|| vec![1.0; matrix.real_order()].into()),
    }
}

/// Returns whether the constant vector is a null vector up to rounding, as for a floating network. That is
/// the most common singularity, and one pass finds it.
fn has_zero_row_sums(matrix: MatrixView) -> bool {
    let n = matrix.real_order();
    n > 0 && matrix.backward_error(&vec![0.0; n], &vec![1.0; n]) <= MAX_ZERO_ROW_SUM
}

fn is_null_vector(matrix: MatrixView, z: &[f64]) -> bool {
    matrix.backward_error(&vec![0.0; z.len()], z) <= MAX_SINGULAR_DISTANCE
}

/// Returns the changes from `earlier` to `matrix`, which covers its pattern, if its factor can be updated.
/// The search ends without a result once they would cost more than a refactorization.
fn changed_entries(earlier: &Factored, matrix: MatrixView) -> Option<Vec<EntryChange>> {
    let size = MatrixSize::from(matrix);
    let rows: Rows = matrix.real_rows()?;
    let factor = earlier.factor()?;
    let old = earlier.view().values();
    let has_needed_better_pivots = !Arc::ptr_eq(factor, earlier.analysis()?);
    if old.len() != rows.values().len() || has_needed_better_pivots {
        return None;
    }

    let saved = factor.cost(size)?.setup - test_work(size);
    let max_count = (saved / (UPDATE_WEIGHT * factor.update_work(1)?.nonzeros as f64)) as usize;

    let change = |entry: usize| EntryChange {
        row: rows.lists().row_of(entry) as u32,
        col: rows.indices()[entry],
        difference: rows.values()[entry] - old[entry],
    };
    let changed = (0..old.len()).filter(|&entry| old[entry] != rows.values()[entry]);
    (changed.clone().take(max_count).count() < max_count).then(|| changed.map(change).collect())
}

/// Returns the work of applying `changes` to `factor`, and of testing the result.
fn update_cost(factor: &Factor, changes: &[EntryChange], size: MatrixSize) -> Option<f64> {
    Some(UPDATE_WEIGHT * factor.update_work(changes.len())?.nonzeros as f64 + test_work(size))
}
