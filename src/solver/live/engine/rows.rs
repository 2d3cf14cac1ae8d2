//! The rows of a live matrix: how large they are, by which each is judged, and whether something still holds their
//! unknowns. Followed with every change, in the entries of the rows that changed.

use super::LiveEngine;
use crate::live::system::matrix::LiveMatrix;
use crate::live::system::{Applied, EntryChange};
use crate::sparse::{floating, solved};

/// Unknowns up to which a new solve takes next to nothing.
const SOLVED_AT_ONCE: usize = 200;

/// What is known of all rows.
#[derive(Debug)]
pub(super) struct RowWatch {
    /// At most the smallest `‖aᵢ‖₁` of a row that holds something, and at least the largest.
    norm_min: f64,
    norm_max: f64,
    /// Rows that add up to 0, one bit each: nothing holds their unknown but its neighbours.
    zero_sum: Vec<u64>,
}

/// What the entries of a row come to.
struct RowSum {
    norm: f64,
    is_zero: bool,
}

impl RowWatch {
    /// O(nnz).
    pub fn of(matrix: &LiveMatrix) -> Self {
        let n = matrix.order();
        let mut watch =
            Self { norm_min: f64::INFINITY, norm_max: 0.0, zero_sum: vec![0; n.div_ceil(64)] };
        for row in 0..n {
            watch.look_at(matrix, row);
        }
        watch
    }

    /// Takes in a row as it is now; whether it adds up to 0, and did not before.
    fn look_at(&mut self, matrix: &LiveMatrix, row: usize) -> bool {
        let RowSum { norm, is_zero } = row_sum(matrix, row);
        if norm > 0.0 {
            self.norm_min = self.norm_min.min(norm);
        }
        self.norm_max = self.norm_max.max(norm);
        let (word, bit) = (&mut self.zero_sum[row / 64], 1 << (row % 64));
        let was_zero = *word & bit != 0;
        *word = if is_zero { *word | bit } else { *word & !bit };
        is_zero && !was_zero
    }

    fn adds_up_to_zero(&self, row: usize) -> bool {
        self.zero_sum[row / 64] & 1 << (row % 64) != 0
    }

    /// Whether the threshold that the smallest row needs is within the rounding of the largest.
    fn is_uneven(&self, tolerance: f64) -> bool {
        solved::is_uneven(self.norm_min, self.norm_max, tolerance)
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

impl LiveEngine {
    /// Follows changes of `A`: where a part may have lost what held it, or one threshold no longer fits all rows, the
    /// system is solved anew. O(entries of the rows), and a pass over `A` where a line was opened or a ground taken
    /// away.
    pub(super) fn follow_rows(&mut self, applied: &Applied) {
        self.anew.matrix_changed(self.version);
        let mut rows: Vec<usize> = applied.entries.iter().map(|change| change.row).collect();
        rows.sort_unstable();
        rows.dedup();
        let mut has_lost_hold = false;
        for row in rows {
            has_lost_hold |= self.rows.look_at(self.live.matrix(), row);
        }
        let is_cut = |change: &EntryChange| {
            let EntryChange { row, col, old, new, is_new: _ } = *change;
            row != col && old != 0.0 && new == 0.0 && self.rows.adds_up_to_zero(row)
        };
        has_lost_hold |= applied.entries.iter().any(is_cut);
        if self.has_uneven_rows() || (has_lost_hold && self.something_floats()) {
            self.ask_for_new_solve();
        }
    }

    /// Whether changes of the matrix may make it singular without the residual telling, while a new solve would find
    /// that out for next to nothing.
    pub fn may_hide_singularity(&self) -> bool {
        self.live.order() <= SOLVED_AT_ONCE && !self.proof.holds()
    }

    fn has_uneven_rows(&self) -> bool {
        self.rows.is_uneven(self.options().tolerance)
    }

    /// Whether it takes a new solve to settle the system, as far as its rows tell. One pass over `A`.
    pub(super) fn is_delicate(&self) -> bool {
        self.has_uneven_rows() || self.something_floats()
    }

    fn something_floats(&self) -> bool {
        let matrix = self.live.matrix().to_matrix();
        let rows = crate::sparse::system::Rows::of(&matrix);
        let is_empty = |row: usize| rows.row(row).1.iter().all(|value| *value == 0.0);
        (0..rows.count()).any(is_empty) || !floating::parts(rows, false).is_empty()
    }

    /// Looks at all rows afresh. O(nnz).
    pub(super) fn look_at_all_rows(&mut self) {
        self.rows = RowWatch::of(self.live.matrix());
    }

    /// At most `‖x‖∞`, by which rows are judged. O(1).
    pub fn x_max(&self) -> f64 {
        self.live.x_max_at_least()
    }

    /// The largest residual that solves every row, by the smallest of them and the last `x` that was measured.
    pub(super) fn row_cap(&self) -> f64 {
        let RowWatch { norm_min, norm_max, .. } = self.rows;
        if norm_max == 0.0 {
            return 0.0;
        }
        // No x with smaller entries comes up to b, of which one entry is at least ‖b‖₂ / √n.
        let rhs_most = self.tolerance.norm() / (self.live.order() as f64).sqrt();
        let x_max = self.live.x_max_at_least().max(rhs_most / norm_max);
        solved::row_limit(norm_min, 0.0, x_max, self.options().tolerance)
    }

    /// Takes in a norm of `b − A x` that was found out, and sees to it that no row hides behind it: where one does,
    /// thresholds are set for the smallest row from now on. O(n) where the norm does not tell.
    pub(super) fn note_norm(&mut self, norm: f64) {
        self.norm_at_most = norm;
        self.follow_cap();
        let cap = self.tolerance.cap();
        self.max_at_most = match norm <= cap {
            true => norm,
            false => norm.min(self.live.residual_max() + self.live.drift()),
        };
        self.tolerance.hold_to_cap(norm, self.max_at_most);
        // Beside entries of such a size a residual is rounding, whatever it is.
        let (rounding, threshold) = (solved::ROOM * self.rounding(), self.tolerance.threshold());
        if rounding > threshold && norm <= threshold {
            self.ask_for_new_solve();
        }
    }

    /// What rounding comes to in a row of a measured residual, at about. O(1).
    pub(super) fn rounding(&self) -> f64 {
        f64::EPSILON * self.rows.norm_max * self.live.x_max_at_least()
    }

    /// Sets thresholds by the smallest row and the update limit as they are now. O(1), O(n) where they move.
    pub(super) fn follow_cap(&mut self) {
        let (limit, reachable) = (self.updates.limit(), self.reachable_limit());
        if self.tolerance.follow_cap(self.row_cap())
            | self.tolerance.follow_update_limit(limit, reachable)
        {
            let threshold = self.tolerance.row_threshold();
            self.live.set_threshold(threshold).expect("a row threshold is positive and normal");
        }
    }
}
