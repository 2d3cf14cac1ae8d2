//! The rows of a live matrix: how large they are, by which each is judged, and whether something still holds their
//! unknowns. Followed with every change, in the entries of the rows that changed.

use super::LiveState;
use crate::live::system::matrix::LiveMatrix;
use crate::live::system::{AppliedUpdate, EntryChange};
use crate::sparse::{convergence, floating};

/// Unknowns up to which a new solve takes next to nothing.
const MAX_TRIVIAL_ORDER: usize = 200;

/// What is known of all rows.
#[derive(Debug)]
pub(super) struct RowStats {
    /// At most the smallest `‖aᵢ‖₁` of a row that holds something, and at least the largest.
    min_row_norm: f64,
    max_row_norm: f64,
    /// Rows that add up to 0, one bit each: nothing holds their unknown but its neighbours.
    zero_sum: Vec<u64>,
}

/// What the entries of a row come to.
struct RowSum {
    norm: f64,
    is_zero: bool,
}

impl RowStats {
    /// O(nnz).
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

    /// Takes in a row as it is now; whether it adds up to 0, and did not before.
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

    /// Whether the threshold that the smallest row needs is within the rounding of the largest.
    fn is_badly_scaled(&self, tolerance: f64) -> bool {
        convergence::is_badly_scaled(self.min_row_norm, self.max_row_norm, tolerance)
    }
}

fn row_sum(matrix: &LiveMatrix, row: usize) -> RowSum {
    let (mut sum, mut norm, mut entries) = (0.0, 0.0, 0);
    for (_, value) in matrix.row(row) {
        sum += value;
        norm += value.abs();
        entries += 1;
    }
    RowSum { norm, is_zero: norm == 0.0 || floating::is_zero_sum(sum, norm, entries) }
}

impl LiveState {
    /// Follows changes of `A`: where a part may have lost what held it, or one threshold no longer fits all rows, the
    /// system is solved anew. O(entries of the rows), and a pass over `A` where a line was opened or a ground taken
    /// away.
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
        may_be_ungrounded |= applied.entries.iter().any(is_cut);
        if self.has_badly_scaled_rows() || (may_be_ungrounded && self.has_floating_component()) {
            self.request_cold_solve();
        }
    }

    /// Whether changes of the matrix may make it singular without the residual telling, while a new solve would find
    /// that out for next to nothing.
    pub fn may_hide_singularity(&self) -> bool {
        self.system.order() <= MAX_TRIVIAL_ORDER && !self.proof.holds()
    }

    fn has_badly_scaled_rows(&self) -> bool {
        self.rows.is_badly_scaled(self.options().tolerance)
    }

    /// Whether it takes a new solve to settle the system, as far as its rows tell. One pass over `A`.
    pub(super) fn needs_special_handling(&self) -> bool {
        self.has_badly_scaled_rows() || self.has_floating_component()
    }

    fn has_floating_component(&self) -> bool {
        let matrix = self.system.matrix().to_matrix();
        let rows = crate::sparse::system::Rows::from_matrix(&matrix);
        let is_empty = |row: usize| rows.row(row).1.iter().all(|value| *value == 0.0);
        (0..rows.count()).any(is_empty) || !floating::components(rows, false).is_empty()
    }

    /// Looks at all rows afresh. O(nnz).
    pub(super) fn rebuild_row_stats(&mut self) {
        self.rows = RowStats::new(self.system.matrix());
    }

    /// At most `‖x‖∞`, by which rows are judged. O(1).
    pub fn x_max(&self) -> f64 {
        self.system.x_max_lower_bound()
    }

    /// The largest residual that solves every row, by the smallest of them and the last `x` that was measured.
    pub(super) fn row_cap(&self) -> f64 {
        let RowStats { min_row_norm, max_row_norm, .. } = self.rows;
        if max_row_norm == 0.0 {
            return 0.0;
        }
        // No x with smaller entries comes up to b, of which one entry is at least ‖b‖₂ / √n.
        let rhs_rms = self.tolerance.rhs_norm() / (self.system.order() as f64).sqrt();
        let x_max = self.system.x_max_lower_bound().max(rhs_rms / max_row_norm);
        convergence::row_limit(min_row_norm, 0.0, x_max, self.options().tolerance)
    }

    /// Takes in a norm of `b − A x` that was found out, and sees to it that no row hides behind it: where one does,
    /// thresholds are set for the smallest row from now on. O(n) where the norm does not tell.
    pub(super) fn record_norm(&mut self, norm: f64) {
        self.residual_norm_bound = norm;
        self.update_thresholds();
        let cap = self.tolerance.cap();
        self.residual_max_bound = match norm <= cap {
            true => norm,
            false => norm.min(self.system.residual_max() + self.system.drift()),
        };
        self.tolerance.observe_residual(norm, self.residual_max_bound);
        // Beside entries of such a size a residual is rounding, whatever it is.
        let (rounding_error, threshold) =
            (convergence::ROUNDING_MARGIN * self.rounding_error(), self.tolerance.threshold());
        if rounding_error > threshold && norm <= threshold {
            self.request_cold_solve();
        }
    }

    /// What rounding comes to in a row of a measured residual, at about. O(1).
    pub(super) fn rounding_error(&self) -> f64 {
        f64::EPSILON * self.rows.max_row_norm * self.system.x_max_lower_bound()
    }

    /// Sets thresholds by the smallest row and the update limit as they are now. O(1), O(n) where they move.
    pub(super) fn update_thresholds(&mut self) {
        let (limit, attainable) = (self.update_tolerance.limit(), self.attainable_limit());
        if self.tolerance.set_cap(self.row_cap())
            | self.tolerance.set_update_limit(limit, attainable)
        {
            let threshold = self.tolerance.row_threshold();
            self.system.set_threshold(threshold).expect("a row threshold is positive and normal");
        }
    }
}
