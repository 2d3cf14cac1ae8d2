//! How small a residual has to be while `b` changes: `‖b‖₂`, the residual norm that follows from it,
//! and the threshold of a single row.

use crate::sparse::kernel;

/// Thresholds are set for this part of `‖b‖₂`, so that they hold until it has fallen by a tenth.
const HELD_PART: f64 = 0.9;

/// `‖b‖₂` may grow by this factor before thresholds are loosened.
const GROWTH_MAX: f64 = 1.5;

/// The update limit may grow by this factor before thresholds are loosened, which costs O(n).
const UPDATE_GROWTH_MAX: f64 = 16.0;

/// `‖b‖₂²` is summed up afresh when rounding may have cost more than this part of it.
const LOSS_MAX: f64 = 1e-6;

/// Squares outside `1/RANGE..=RANGE` are not followed, but summed up afresh.
const RANGE: f64 = 1e280;

/// Done means `‖r‖₂ ≤ tolerance · ‖b‖₂`. Rows below `threshold()` are enough for it, because all of
/// them together have at most `√n` times that.
#[derive(Debug, Clone)]
pub(crate) struct Tolerance {
    tolerance: f64,
    root_of_order: f64,
    /// `Σ bᵢ²`, and how far rounding of its changes may have taken it.
    square: f64,
    loss: f64,
    /// `‖b‖₂` when the row threshold was set.
    norm_at_setting: f64,
    /// The largest residual that solves every row by its own scale.
    cap: f64,
    /// The largest residual that resolves the pending updates; infinite if they impose no threshold.
    update_cap: f64,
    /// Whether the last norm was small enough while one row was not solved. Norms must then stay below the cap, too.
    is_strict: bool,
    /// The largest entry of the last residual whose norm was small enough, in parts of that; 0 before one was looked at.
    peak: f64,
}

impl Tolerance {
    pub fn new(tolerance: f64, rhs: &[f64]) -> Self {
        let mut new = Self {
            tolerance,
            root_of_order: (rhs.len() as f64).sqrt(),
            square: 0.0,
            loss: 0.0,
            norm_at_setting: 0.0,
            cap: f64::INFINITY,
            update_cap: f64::INFINITY,
            is_strict: false,
            peak: 0.0,
        };
        new.sum_up(rhs);
        new.norm_at_setting = new.norm();
        new
    }

    /// `bᵢ` was `old` and is `new`. O(1).
    pub fn rhs_changed(&mut self, old: f64, new: f64) {
        let (before, after) = (old * old, new * new);
        self.square += after - before;
        self.loss += 2.0 * f64::EPSILON * (before + after + self.square.abs());
    }

    /// To be called after changes of `b`: whether thresholds are to be set anew. O(1), O(n) where the
    /// sum of squares has lost its digits.
    pub fn follow(&mut self, rhs: &[f64]) -> bool {
        let is_kept =
            self.loss <= LOSS_MAX * self.square && (1.0 / RANGE..=RANGE).contains(&self.square);
        if !is_kept {
            self.sum_up(rhs);
        }
        let norm = self.norm();
        let is_held = HELD_PART * self.norm_at_setting <= norm * (1.0 - LOSS_MAX)
            && norm <= GROWTH_MAX * self.norm_at_setting;
        if !is_held {
            self.norm_at_setting = norm;
        }
        !is_held
    }

    /// Takes in the largest residual that solves every row; whether thresholds are to be set anew.
    pub fn follow_cap(&mut self, cap: f64) -> bool {
        let before = self.row_threshold();
        let is_held = HELD_PART * self.cap <= cap && cap <= GROWTH_MAX * self.cap;
        if !is_held {
            self.cap = cap;
        }
        self.row_threshold() != before
    }

    /// Follows the update limit, unless it is too close to `reachable` to serve as a threshold. Returns whether the row
    /// threshold has changed.
    pub fn follow_update_limit(&mut self, limit: f64, reachable: f64) -> bool {
        let before = self.row_threshold();
        if limit < 2.0 * reachable {
            self.update_cap = f64::INFINITY;
        } else if !(reachable.max(limit / UPDATE_GROWTH_MAX)..=limit).contains(&self.update_cap) {
            self.update_cap = limit / 2.0;
        }
        self.row_threshold() != before
    }

    /// A residual that solves every row, until the next is taken in.
    pub fn cap(&self) -> f64 {
        (HELD_PART * self.cap).min(self.update_cap)
    }

    /// Takes in a residual by its norm and its largest entry. Norms have to be within the cap as well where one is small
    /// enough and a row is beyond the cap.
    pub fn hold_to_cap(&mut self, norm: f64, max: f64) {
        let is_small = norm <= self.norm_threshold();
        self.is_strict = is_small && max > self.cap();
        if is_small && norm > self.cap() {
            self.peak = max / norm;
        }
    }

    /// The residual norm at which every row is solved as well, if the next residual is as uneven as the last.
    pub fn norm_for_rows(&self) -> f64 {
        let threshold = self.certain_threshold();
        if self.peak > 0.0 { threshold.min(self.cap() / self.peak) } else { threshold }
    }

    fn sum_up(&mut self, rhs: &[f64]) {
        let norm = kernel::norm2(rhs);
        self.square = norm * norm;
        self.loss = 0.0;
        if !(1.0 / RANGE..=RANGE).contains(&self.square) {
            // Kept as it is: the next change asks for a fresh sum anyway.
            self.square = if norm == 0.0 { 0.0 } else { f64::NAN };
            self.loss = norm;
        }
    }

    /// `‖b‖₂`.
    pub fn norm(&self) -> f64 {
        if self.square.is_nan() { self.loss } else { self.square.max(0.0).sqrt() }
    }

    /// The residual norm at which the system is settled.
    pub fn threshold(&self) -> f64 {
        self.tolerance * self.norm()
    }

    /// The residual norm that is certain to be small enough whatever rounding did to `‖b‖₂`.
    pub fn certain_threshold(&self) -> f64 {
        let threshold = self.norm_threshold();
        if self.is_strict { threshold.min(self.cap()) } else { threshold.min(self.update_cap) }
    }

    /// The residual norm that is certain to meet the tolerance relative to `‖b‖₂`.
    pub fn norm_threshold(&self) -> f64 {
        self.threshold() * (1.0 - LOSS_MAX)
    }

    /// The threshold of a row, positive and normal; for `b = 0` one that means nothing.
    pub fn row_threshold(&self) -> f64 {
        let by_norm = self.tolerance * self.norm_at_setting / self.root_of_order;
        let exact = HELD_PART * by_norm.min(self.cap());
        exact.clamp(f64::MIN_POSITIVE, f64::MAX)
    }

    /// Whether `|rᵢ|` below the row threshold, each kept up to `slack`, is certain to be enough.
    pub fn is_met_by_rows(&self, slack: f64) -> bool {
        self.rows_norm(slack) <= self.norm_threshold() && self.row_threshold() + slack <= self.cap()
    }

    /// At least `‖r‖₂` when every row is below its threshold and kept up to `slack`.
    pub fn rows_norm(&self, slack: f64) -> f64 {
        (self.row_threshold() + slack) * self.root_of_order * (1.0 + 4.0 * f64::EPSILON)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_norm_follows_every_change_and_thresholds_are_never_too_loose() {
        let mut b = vec![1.0; 100];
        let mut tolerance = Tolerance::new(1e-8, &b);
        for step in 0..10_000_usize {
            let row = step * 37 % 100;
            let new = b[row] * if step % 3 == 0 { 0.5 } else { 1.3 };
            tolerance.rhs_changed(b[row], new);
            b[row] = new;
            tolerance.follow(&b);
            let norm = kernel::norm2(&b);
            assert!((tolerance.norm() - norm).abs() <= 1e-6 * norm, "step {step}");
            assert!(tolerance.is_met_by_rows(0.0), "step {step}");
            assert!(tolerance.rows_norm(0.0) <= 1e-8 * norm);
            assert!(tolerance.rows_norm(0.0) >= 0.5e-8 * norm, "needlessly strict");
        }
    }

    #[test]
    fn a_residual_with_a_peak_lowers_the_norm_that_is_aimed_at() {
        let mut tolerance = Tolerance::new(1e-8, &[1.0; 100]);
        tolerance.follow_cap(1e-8);
        assert_eq!(tolerance.norm_for_rows(), tolerance.certain_threshold());
        tolerance.hold_to_cap(8e-8, 4e-8);
        assert!(
            (tolerance.norm_for_rows() / tolerance.cap() - 1.0).abs() < 1e-12,
            "as long as one row is open"
        );
        tolerance.hold_to_cap(8e-9, 4e-9);
        assert!((tolerance.norm_for_rows() / tolerance.cap() - 2.0).abs() < 1e-12);
    }

    #[test]
    fn a_right_hand_side_that_vanishes_and_returns_has_its_norm() {
        let mut tolerance = Tolerance::new(1e-8, &[3.0, 4.0]);
        assert_eq!(tolerance.norm(), 5.0);
        tolerance.rhs_changed(3.0, 0.0);
        tolerance.rhs_changed(4.0, 0.0);
        assert!(tolerance.follow(&[0.0, 0.0]));
        assert_eq!((tolerance.norm(), tolerance.threshold()), (0.0, 0.0));
        assert!(!tolerance.is_met_by_rows(0.0) && tolerance.row_threshold() > 0.0);
        tolerance.rhs_changed(0.0, 2.0);
        assert!(tolerance.follow(&[0.0, 2.0]));
        assert_eq!(tolerance.norm(), 2.0);
        assert!(tolerance.is_met_by_rows(0.0));
    }

    #[test]
    fn norms_whose_squares_leave_the_range_are_norms_all_the_same() {
        for scale in [1e-200, 1e200] {
            let mut tolerance = Tolerance::new(1e-8, &[3.0 * scale, 4.0 * scale]);
            assert!((tolerance.norm() / (5.0 * scale) - 1.0).abs() < 1e-12);
            tolerance.rhs_changed(4.0 * scale, 0.0);
            assert!(tolerance.follow(&[3.0 * scale, 0.0]));
            assert!((tolerance.norm() / (3.0 * scale) - 1.0).abs() < 1e-12);
        }
    }
}
