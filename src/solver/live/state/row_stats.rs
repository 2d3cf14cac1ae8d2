//! Row statistics of a live matrix: the range of the row norms, which sets the per-row convergence
//! test, and the rows that sum to zero, which may make `A` singular. An update costs O(entries of
//! the changed rows).

use super::LiveState;
use crate::live::system::matrix::LiveMatrix;
use crate::live::system::{AppliedUpdate, EntryChange};
use crate::sparse::{convergence, floating};

/// The largest order for which the cost of a cold solve is negligible.
const MAX_TRIVIAL_ORDER: usize = 200;

/// The largest order for which a pass over all rows costs about as much as a local update.
const MAX_CHEAP_PASS_ORDER: usize = 1 << 15;

/// The range of the row norms of `A`, and its zero-sum rows.
#[derive(Debug)]
pub(super) struct RowStats {
    /// A lower bound on the smallest nonzero `‖aᵢ‖₁`, and an upper bound on the largest.
    min_row_norm: f64,
    max_row_norm: f64,
    /// A bit set of the rows that sum to zero. Their unknowns are grounded only through their
    /// neighbors.
    zero_sum: Vec<u64>,
}

/// The 1-norm of a row, and whether its entries sum to zero.
struct RowSum {
    norm: f64,
    is_zero: bool,
}

impl RowStats {
    /// Scans `A` for its smallest and largest row norms and for the rows that sum to zero. O(nnz).
    pub fn new(matrix: &LiveMatrix) -> Self {
        let n = matrix.order();
        let mut stats = Self {
            min_row_norm: f64::INFINITY,
            max_row_norm: 0.0,
            zero_sum: vec![0; n.div_ceil(64)],
        };
        for row in 0..n {
            stats.update_row(matrix, row);
        }
        stats
    }

    /// Widens the tracked range of row norms to include `row`, and records whether its entries sum
    /// to zero. Returns whether they now do and did not before.
    fn update_row(&mut self, matrix: &LiveMatrix, row: usize) -> bool {
        let RowSum { norm, is_zero } = row_sum(matrix, row);
        if norm > 0.0 {
            self.min_row_norm = self.min_row_norm.min(norm);
        }
        self.max_row_norm = self.max_row_norm.max(norm);
        let (word, bit) = (&mut self.zero_sum[row / 64], 1 << (row % 64));
        let was_zero = *word & bit != 0;
        *word = if is_zero { *word | bit } else { *word & !bit };
        is_zero && !was_zero
    }

    fn is_zero_sum(&self, row: usize) -> bool {
        self.zero_sum[row / 64] & 1 << (row % 64) != 0
    }

    /// Returns whether the threshold that the smallest row needs is below the rounding error of the
    /// largest.
    fn is_badly_scaled(&self, tolerance: f64) -> bool {
        convergence::is_badly_scaled(self.min_row_norm, self.max_row_norm, tolerance)
    }
}

fn row_sum(matrix: &LiveMatrix, row: usize) -> RowSum {
    let (mut sum, mut norm, mut entries) = (0.0, 0.0, 0);
    matrix.row(row).for_each(|(_, value)| {
        sum += value;
        norm += value.abs();
        entries += 1;
    });
    RowSum { norm, is_zero: norm == 0.0 || floating::is_zero_sum(sum, norm, entries) }
}

impl LiveState {
    /// Updates the statistics after `A` has changed. Requests a cold solve if a component has
    /// become ungrounded, or if one threshold no longer suits all rows.
    ///
    /// O(entries of the changed rows), plus a pass over `A` if a connection or a ground was
    /// removed.
    pub(super) fn update_row_stats(&mut self, applied: &AppliedUpdate) {
        self.fallback.matrix_changed(self.version);
        let mut rows: Vec<usize> = applied.entries.iter().map(|change| change.row).collect();
        rows.sort_unstable();
        rows.dedup();
        let mut may_be_ungrounded = false;
        for row in rows {
            may_be_ungrounded |= self.rows.update_row(self.system.matrix(), row);
        }
        let is_cut = |change: &EntryChange| {
            let EntryChange { row, col, old, new, is_new: _ } = *change;
            row != col && old != 0.0 && new == 0.0 && self.rows.is_zero_sum(row)
        };
        self.check_rows(may_be_ungrounded || applied.entries.iter().any(is_cut));
    }

    /// Does the same after a bulk change of `A`. `previous` has its former values.
    pub(super) fn replace_row_stats(&mut self, previous: &[f64]) {
        self.fallback.matrix_changed(self.version);
        let before = std::mem::replace(&mut self.rows, RowStats::new(self.system.matrix()));
        let rows = self.system.matrix().stored_rows();
        let is_cut = |row: usize| {
            let mut values = rows.row(row).1.iter().zip(&previous[rows.pointers[row] as usize..]);
            values.any(|(new, old)| *old != 0.0 && *new == 0.0)
        };
        let mut zero_sum_rows = (0..rows.count()).filter(|row| self.rows.is_zero_sum(*row));
        let may_be_ungrounded = zero_sum_rows.any(|row| !before.is_zero_sum(row) || is_cut(row));
        self.check_rows(may_be_ungrounded);
    }

    fn check_rows(&mut self, may_be_ungrounded: bool) {
        if self.has_badly_scaled_rows() || (may_be_ungrounded && self.has_floating_component()) {
            self.request_cold_solve();
        }
    }

    /// Returns whether an update could make `A` singular without showing in the residual, and the
    /// system is small enough to check with a cold solve.
    pub fn may_hide_singularity(&self) -> bool {
        self.system.order() <= MAX_TRIVIAL_ORDER && !self.proof.holds()
    }

    fn has_badly_scaled_rows(&self) -> bool {
        self.rows.is_badly_scaled(self.options().tolerance)
    }

    /// Returns whether `A` has badly scaled rows, an empty row or an ungrounded component, so that
    /// only a solve from scratch can settle the system. One pass over `A`.
    pub(super) fn needs_special_handling(&self) -> bool {
        self.has_badly_scaled_rows() || self.has_floating_component()
    }

    /// Returns whether `A` has an empty row, or a connected component whose rows all sum to zero.
    /// Visits only the rows that sum to zero.
    fn has_floating_component(&self) -> bool {
        let matrix = self.system.matrix();
        let mut is_visited = vec![false; self.order()];
        for start in (0..self.order()).filter(|row| self.rows.is_zero_sum(*row)) {
            if matrix.row(start).all(|(_, value)| value == 0.0) {
                return true;
            }
            if std::mem::replace(&mut is_visited[start], true) {
                continue;
            }
            let (mut stack, mut is_grounded) = (vec![start], false);
            while let Some(row) = stack.pop() {
                let neighbors = matrix.row(row).chain(matrix.column(row));
                for next in neighbors.filter(|(_, a)| *a != 0.0).map(|(next, _)| next as usize) {
                    if !self.rows.is_zero_sum(next) {
                        is_grounded = true;
                    } else if !std::mem::replace(&mut is_visited[next], true) {
                        stack.push(next);
                    }
                }
            }
            if !is_grounded {
                return true;
            }
        }
        false
    }

    /// Recomputes the range of the row norms of `A` and the set of rows that sum to zero. O(nnz).
    pub(super) fn rebuild_row_stats(&mut self) {
        self.rows = RowStats::new(self.system.matrix());
    }

    /// Returns the lower bound on `‖x‖∞` that the per-row convergence test uses. O(1).
    pub fn x_max(&self) -> f64 {
        self.system.x_max_lower_bound()
    }

    /// Returns the largest residual that is acceptable in every row, based on the smallest row norm
    /// and the last measured `x`.
    pub(super) fn row_cap(&self) -> f64 {
        let RowStats { min_row_norm, max_row_norm, .. } = self.rows;
        if max_row_norm == 0.0 {
            return 0.0;
        }
        // Some entry of `b` is at least ‖b‖₂ / √n in magnitude, which gives a lower bound on ‖x‖∞.
        let rhs_rms = self.tolerance.rhs_norm() / (self.system.order() as f64).sqrt();
        let x_max = self.system.x_max_lower_bound().max(rhs_rms / max_row_norm);
        convergence::row_limit(min_row_norm, 0.0, x_max, self.options().tolerance)
    }

    /// Records a new value of `‖b − A x‖₂`. If it meets the threshold although a row is unsolved,
    /// the norm threshold is lowered to the per-row limit. Requests a cold solve if rounding errors
    /// exceed a threshold that the norm meets. O(n) if the norm exceeds the per-row limit.
    pub(super) fn record_norm(&mut self, norm: f64) {
        self.residual_norm_bound = norm;
        self.update_thresholds();
        let cap = self.tolerance.cap();
        self.residual_max_bound = match norm <= cap {
            true => norm,
            false => norm.min(self.system.residual_max() + self.system.drift()),
        };
        self.tolerance.observe_residual(norm, self.residual_max_bound);
        // Rounding errors exceed the threshold, so a small residual proves nothing.
        let (rounding_error, threshold) =
            (convergence::ROUNDING_MARGIN * self.rounding_error(), self.tolerance.threshold());
        if rounding_error > threshold && norm <= threshold {
            self.request_cold_solve();
        }
    }

    /// Estimates the rounding error in one row of a measured residual. O(1).
    pub(super) fn rounding_error(&self) -> f64 {
        f64::EPSILON * self.rows.max_row_norm * self.system.x_max_lower_bound()
    }

    /// Recomputes the thresholds from the smallest row norm and the residual limit of the update
    /// tolerance. O(1), or O(n) if they change.
    pub(super) fn update_thresholds(&mut self) {
        let (limit, attainable) = (self.update_tolerance.limit(), self.attainable_limit());
        // A new threshold costs a pass over all rows. While updates stay local in a large system,
        // that is far more than solving them too accurately.
        let may_rise = self.order() <= MAX_CHEAP_PASS_ORDER
            || self.system.measurements() != self.measurements_at_threshold;
        if self.tolerance.set_cap(self.row_cap())
            | self.tolerance.set_update_limit(limit, attainable, may_rise)
        {
            self.apply_row_threshold();
        }
    }

    /// Passes a changed row threshold on to the system. O(n).
    pub(super) fn apply_row_threshold(&mut self) {
        self.measurements_at_threshold = self.system.measurements();
        self.system
            .set_threshold(self.tolerance.row_threshold())
            .expect("a row threshold must be a positive normal number; please report this bug");
    }
}
