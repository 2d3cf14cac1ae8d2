//! The update tolerance: each update is resolved relative to its own size, however small it is
//! compared with `b`.
//!
//! The size of an update is the mean absolute change that it makes to the residuals of the rows it
//! touches. Afterwards no row may have a residual above `update_tolerance` times that size. Using
//! the mean keeps `‖r‖₁` small relative to the 1-norm of the update, which is what conserves mass
//! or energy in time stepping. If an update touches several connected components of the matrix,
//! which may be in different units, the smallest of its parts sets the limit.
//!
//! Well above the rounding floor, the limit simply lowers the thresholds of all strategies. Near
//! the floor a residual in working precision is noise, so the version needs one step of
//! extended-precision refinement instead: by a factorization if one is in use, otherwise by a
//! correction solve (see `cold_fallback`).

use std::collections::BTreeMap;

use super::LiveState;
use crate::analysis::Analysis;
use crate::live::factor_update::FactorUpdate;
use crate::live::system::AppliedUpdate;
use crate::sparse::system::Rows;
use crate::sparse::{convergence, floating, kernel};

/// The smallest attainable residual norm, as a multiple of its rounding error.
const NORM_MARGIN: f64 = 8.0;

/// The number of small updates for which a measurement of the rounding floor stays in use.
const FLOOR_LIFETIME: u32 = 32;

/// A limit on every row's residual, set to a fraction of the size of the unresolved updates, so
/// that even an update that is tiny compared with `b` shows in `x`.
#[derive(Debug)]
pub(super) struct UpdateTolerance {
    fraction: f64,
    /// The connected component of each row when the system was opened. Empty if there was only one.
    components: Vec<u32>,
    /// The largest acceptable `|rᵢ|` in any row. Infinite before the first update, and if the
    /// update tolerance is 0.
    limit: f64,
    /// The residual limit imposed by only those updates that arrived during the current run of the
    /// iterative method.
    limit_after_run: f64,
    /// The lowest attainable limit for a recent `x`, and for how many more updates it applies.
    measured_floor: Option<(f64, u32)>,
    /// Whether `x` is as accurate as working precision allows, so that every limit counts as met.
    pub is_refined: bool,
}

impl UpdateTolerance {
    /// Starts with no residual limit. Each later update will limit every row's residual to
    /// `fraction` times the update's size. O(1) for a connected matrix, otherwise O(nnz).
    pub fn new(fraction: f64, analysis: &Analysis, rows: Rows) -> Self {
        let has_components = fraction > 0.0 && analysis.components.count > 1;
        Self {
            fraction,
            components: if has_components { floating::component_roots(rows) } else { vec![] },
            limit: f64::INFINITY,
            limit_after_run: f64::INFINITY,
            measured_floor: None,
            is_refined: false,
        }
    }

    /// Returns the size of an update, given as pairs of a row and the change of its residual.
    /// `None` if no residual changes.
    pub fn size(&self, changes: impl Iterator<Item = (usize, f64)>) -> Option<f64> {
        let add = |(sum, count): (f64, u64), change: f64| {
            (sum + change.abs(), count + u64::from(change != 0.0))
        };
        let mean = |(sum, count): (f64, u64)| (count > 0).then(|| sum / count as f64);
        if self.components.is_empty() {
            return mean(changes.map(|(_, change)| change).fold((0.0, 0), add));
        }
        let mut sums: BTreeMap<u32, (f64, u64)> = BTreeMap::new();
        for (row, change) in changes {
            let sum = sums.entry(self.components[row]).or_default();
            *sum = add(*sum, change);
        }
        sums.into_values().filter_map(mean).reduce(f64::min)
    }

    pub fn memory_bytes(&self) -> u64 {
        size_of_val(self.components.as_slice()) as u64
    }

    pub fn limit(&self) -> f64 {
        self.limit
    }

    /// Resets the residual limit to that of the updates that arrived during the iterative run just
    /// completed, which resolved all earlier ones. Otherwise a continuous stream of updates could
    /// only ever lower the limit.
    pub fn on_run_settled(&mut self) {
        if self.limit_after_run.is_finite() {
            self.limit = self.limit_after_run;
        }
    }
}

impl LiveState {
    /// Sets the limit on every row's residual to a fraction of the size of this update. The limit
    /// can rise only if `was_settled`, meaning that all earlier updates are resolved. O(edits).
    pub(super) fn record_update(&mut self, applied: &AppliedUpdate, was_settled: bool) {
        let rhs_changes = applied.rhs.iter().map(|it| (it.row, it.new - it.old));
        let matrix_changes =
            applied.entries.iter().map(|it| (it.row, (it.new - it.old) * self.system.x(it.col)));
        let size = self.update_tolerance.size(rhs_changes.chain(matrix_changes));
        self.limit_residual(size, was_settled);
    }

    pub(super) fn limit_residual(&mut self, update_size: Option<f64>, was_settled: bool) {
        let Some(size) = update_size else { return };
        let tolerance = &mut self.update_tolerance;
        tolerance.is_refined = false;
        if tolerance.fraction == 0.0 {
            return;
        }
        let limit = tolerance.fraction * size;
        tolerance.limit = if was_settled { limit } else { tolerance.limit.min(limit) };
        tolerance.limit_after_run = match self.warm.has_run_without_changes() {
            true => limit,
            false => tolerance.limit_after_run.min(limit),
        };
        self.refresh_floor(limit, was_settled);
    }

    /// Measures the rounding floor if its worst-case value would force refinement on an update with
    /// this `limit`. The worst case is far too high if few rows, or few entries of `x`, are large.
    /// O(1), or one pass over `A`.
    fn refresh_floor(&mut self, limit: f64, was_settled: bool) {
        let is_small = limit < 2.0 * self.worst_case_floor();
        self.update_tolerance.measured_floor = match self.update_tolerance.measured_floor {
            // A large update may change the magnitude of `x` anywhere.
            _ if !is_small => None,
            Some((floor, uses @ 1..)) => Some((floor, uses - 1)),
            Some(_) | None => was_settled.then(|| {
                let sizes = self.system.term_sizes();
                let floor = convergence::ROUNDING_MARGIN * kernel::max_abs(&sizes)
                    + NORM_MARGIN * kernel::norm2(&sizes);
                (f64::EPSILON * floor, FLOOR_LIFETIME)
            }),
        };
    }

    /// Returns the lowest residual limit that the strategies can reach in working precision. O(1).
    pub(super) fn attainable_limit(&self) -> f64 {
        let measured = self.update_tolerance.measured_floor;
        self.worst_case_floor().min(measured.map_or(f64::INFINITY, |(floor, _)| floor))
    }

    /// Returns the lowest attainable limit if every row had the largest rounding error. O(1).
    pub(super) fn worst_case_floor(&self) -> f64 {
        (convergence::ROUNDING_MARGIN + NORM_MARGIN * (self.system.order() as f64).sqrt())
            * self.rounding_error()
    }

    /// Returns whether the residual limit of the update tolerance is too close to the rounding
    /// floor to serve as a threshold.
    pub(super) fn is_near_floor(&self) -> bool {
        self.update_tolerance.limit < 2.0 * self.attainable_limit()
    }

    /// Returns whether only a refined `x` can settle the current version. This applies near the
    /// rounding floor, with the method `direct`, whose results must be backward stable, and after a
    /// cold solve, which ignores the update limit.
    pub(super) fn needs_refinement(&self) -> bool {
        self.update_tolerance.limit.is_finite()
            && !self.update_tolerance.is_refined
            && (self.is_near_floor() || self.warm.is_direct() || self.has_cold_result())
    }

    /// Returns whether any strategy has a factorization to refine with.
    pub(super) fn has_factorization(&self) -> bool {
        self.warm.is_direct() || self.factor_update.as_ref().is_some_and(FactorUpdate::is_ready)
    }
}
