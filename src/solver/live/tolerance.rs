//! The convergence thresholds of a live system: tracks `‖b‖₂` under updates, and derives the
//! thresholds for the residual norm and for a single row.

use crate::sparse::kernel;

/// Thresholds are computed for this fraction of `‖b‖₂`, so that they stay valid until it has fallen
/// by 10%.
const HYSTERESIS: f64 = 0.9;

/// `‖b‖₂` may grow by this factor before the per-row residual threshold derived from it is raised.
const MAX_GROWTH: f64 = 1.5;

/// The residual limit of the update tolerance may exceed the limit in use by this factor before
/// thresholds are loosened, which costs O(n).
const MAX_UPDATE_GROWTH: f64 = 16.0;

/// `‖b‖₂²` is recomputed when its relative rounding error may exceed this.
const MAX_RELATIVE_ERROR: f64 = 1e-6;

/// A sum of squares outside `1/RANGE..=RANGE` is recomputed instead of being tracked.
const RANGE: f64 = 1e280;

/// The thresholds for the convergence test `‖r‖₂ ≤ tolerance · ‖b‖₂`. It suffices that every row is
/// below `row_threshold()`, because the norm is then at most `√n` times that.
#[derive(Debug, Clone)]
pub(crate) struct Tolerance {
    tolerance: f64,
    sqrt_order: f64,
    /// `Σ bᵢ²`, and a bound on its accumulated rounding error. If the sum is out of range, it is
    /// NaN and `rounding_error` holds `‖b‖₂`.
    sum_of_squares: f64,
    rounding_error: f64,
    /// `‖b‖₂` at the time when the row threshold was set.
    reference_norm: f64,
    /// The largest residual that is acceptable in every row, relative to that row's own scale.
    cap: f64,
    /// The largest residual that resolves the pending updates; infinite if they impose no
    /// threshold.
    update_cap: f64,
    /// Whether the last residual met the norm threshold although a row exceeded [`cap`](Self::cap).
    /// The norm must then be below that cap too.
    is_strict: bool,
    /// `‖r‖∞ / ‖r‖₂` of the last residual whose norm met the threshold but exceeded the per-row
    /// limit [`cap`](Self::cap). 0 until there is one.
    peak_ratio: f64,
}

impl Tolerance {
    pub fn new(tolerance: f64, rhs: &[f64]) -> Self {
        let mut new = Self {
            tolerance,
            sqrt_order: (rhs.len() as f64).sqrt(),
            sum_of_squares: 0.0,
            rounding_error: 0.0,
            reference_norm: 0.0,
            cap: f64::INFINITY,
            update_cap: f64::INFINITY,
            is_strict: false,
            peak_ratio: 0.0,
        };
        new.recompute_norm(rhs);
        new.reference_norm = new.rhs_norm();
        new
    }

    /// Records that an entry of `b` changed from `old` to `new`. O(1).
    pub fn rhs_changed(&mut self, old: f64, new: f64) {
        let (before, after) = (old * old, new * new);
        self.sum_of_squares += after - before;
        self.rounding_error += 2.0 * f64::EPSILON * (before + after + self.sum_of_squares.abs());
    }

    /// Does a [`refresh`](Self::refresh) for an entirely new `b`. O(n).
    pub fn rhs_replaced(&mut self, rhs: &[f64]) -> bool {
        self.recompute_norm(rhs);
        self.refresh(rhs)
    }

    /// Returns whether the row threshold must be updated. Call this after changing `b`. O(1), or
    /// O(n) if the sum of squares has lost accuracy.
    pub fn refresh(&mut self, rhs: &[f64]) -> bool {
        let is_accurate = self.rounding_error <= MAX_RELATIVE_ERROR * self.sum_of_squares
            && (1.0 / RANGE..=RANGE).contains(&self.sum_of_squares);
        if !is_accurate {
            self.recompute_norm(rhs);
        }
        let norm = self.rhs_norm();
        let is_in_band = HYSTERESIS * self.reference_norm <= norm * (1.0 - MAX_RELATIVE_ERROR)
            && norm <= MAX_GROWTH * self.reference_norm;
        if !is_in_band {
            self.reference_norm = norm;
        }
        !is_in_band
    }

    /// Sets the largest residual that is acceptable in every row, unless it is close to the current
    /// value. Returns whether the row threshold has changed.
    pub fn set_cap(&mut self, cap: f64) -> bool {
        let before = self.row_threshold();
        let is_in_band = HYSTERESIS * self.cap <= cap && cap <= MAX_GROWTH * self.cap;
        if !is_in_band {
            self.cap = cap;
        }
        self.row_threshold() != before
    }

    /// Sets the per-row residual limit that the update tolerance imposes. It is disabled if it is
    /// below twice `attainable`, the lowest limit reachable in working precision. Unless
    /// `may_rise`, a lower limit stays in force. Returns whether the row threshold has changed.
    pub fn set_update_limit(&mut self, limit: f64, attainable: f64, may_rise: bool) -> bool {
        let before = self.row_threshold();
        let lowest = if may_rise { limit / MAX_UPDATE_GROWTH } else { 0.0 };
        if limit < 2.0 * attainable {
            self.update_cap = f64::INFINITY;
        } else if !(attainable.max(lowest)..=limit).contains(&self.update_cap) {
            self.update_cap = limit / 2.0;
        }
        self.row_threshold() != before
    }

    /// Returns the largest `|rᵢ|` that satisfies both the per-row convergence test and the update
    /// tolerance.
    pub fn cap(&self) -> f64 {
        (HYSTERESIS * self.cap).min(self.update_cap)
    }

    /// Records the 2-norm and the ∞-norm of a residual. If the 2-norm meets the threshold but a row
    /// exceeds the cap, the 2-norm must meet the cap too.
    pub fn observe_residual(&mut self, norm: f64, max: f64) {
        let is_small = norm <= self.norm_threshold();
        self.is_strict = is_small && max > self.cap();
        if is_small && norm > self.cap() {
            self.peak_ratio = max / norm;
        }
    }

    /// Returns the residual norm at which every row is also solved, assuming that the next residual
    /// is as peaked as the last.
    pub fn target_norm(&self) -> f64 {
        let threshold = self.safe_threshold();
        if self.peak_ratio > 0.0 { threshold.min(self.cap() / self.peak_ratio) } else { threshold }
    }

    fn recompute_norm(&mut self, rhs: &[f64]) {
        let norm = kernel::norm2(rhs);
        self.sum_of_squares = norm * norm;
        self.rounding_error = 0.0;
        if !(1.0 / RANGE..=RANGE).contains(&self.sum_of_squares) {
            // Store the norm itself. The next update recomputes it anyway.
            self.sum_of_squares = if norm == 0.0 { 0.0 } else { f64::NAN };
            self.rounding_error = norm;
        }
    }

    /// Returns `‖b‖₂`.
    pub fn rhs_norm(&self) -> f64 {
        if self.sum_of_squares.is_nan() {
            self.rounding_error
        } else {
            self.sum_of_squares.max(0.0).sqrt()
        }
    }

    /// Returns `tolerance · ‖b‖₂`.
    pub fn threshold(&self) -> f64 {
        self.tolerance * self.rhs_norm()
    }

    /// Returns the residual norm that strategies must reach:
    /// [`norm_threshold`](Self::norm_threshold), lowered to the limit of the update tolerance, or
    /// to [`cap`](Self::cap) if a small norm has hidden an unsolved row.
    pub fn safe_threshold(&self) -> f64 {
        let threshold = self.norm_threshold();
        if self.is_strict { threshold.min(self.cap()) } else { threshold.min(self.update_cap) }
    }

    /// Returns the residual norm that is certain to meet the tolerance, despite rounding errors in
    /// `‖b‖₂`.
    pub fn norm_threshold(&self) -> f64 {
        self.threshold() * (1.0 - MAX_RELATIVE_ERROR)
    }

    /// Returns the threshold for one row, a positive normal number. It is meaningless for `b = 0`.
    pub fn row_threshold(&self) -> f64 {
        let by_norm = self.tolerance * self.reference_norm / self.sqrt_order;
        let exact = HYSTERESIS * by_norm.min(self.cap());
        exact.clamp(f64::MIN_POSITIVE, f64::MAX)
    }

    /// Returns whether the tolerance is certain to be met if every tracked `|rᵢ|` is below the row
    /// threshold and accurate to `slack`.
    pub fn is_met_by_rows(&self, slack: f64) -> bool {
        self.norm_bound_from_rows(slack) <= self.norm_threshold()
            && self.row_threshold() + slack <= self.cap()
    }

    /// Returns an upper bound on `‖r‖₂` if every tracked `|rᵢ|` is below the row threshold and
    /// accurate to `slack`.
    pub fn norm_bound_from_rows(&self, slack: f64) -> f64 {
        (self.row_threshold() + slack) * self.sqrt_order * (1.0 + 4.0 * f64::EPSILON)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn norm_tracks_updates_and_thresholds_stay_safe() {
        let mut b = vec![1.0; 100];
        let mut tolerance = Tolerance::new(1e-8, &b);
        for step in 0..10_000_usize {
            let row = step * 37 % 100;
            let new = b[row] * if step % 3 == 0 { 0.5 } else { 1.3 };
            tolerance.rhs_changed(b[row], new);
            b[row] = new;
            tolerance.refresh(&b);
            let norm = kernel::norm2(&b);
            assert!((tolerance.rhs_norm() - norm).abs() <= 1e-6 * norm, "step {step}");
            assert!(tolerance.is_met_by_rows(0.0), "step {step}");
            assert!(tolerance.norm_bound_from_rows(0.0) <= 1e-8 * norm);
            assert!(
                tolerance.norm_bound_from_rows(0.0) >= 0.5e-8 * norm,
                "the row threshold is needlessly strict"
            );
        }
    }

    #[test]
    fn peaked_residual_lowers_target_norm() {
        let mut tolerance = Tolerance::new(1e-8, &[1.0; 100]);
        tolerance.set_cap(1e-8);
        assert_eq!(tolerance.target_norm(), tolerance.safe_threshold());
        tolerance.observe_residual(8e-8, 4e-8);
        assert!(
            (tolerance.target_norm() / tolerance.cap() - 1.0).abs() < 1e-12,
            "the target equals the cap while a row is unsolved"
        );
        tolerance.observe_residual(8e-9, 4e-9);
        assert!((tolerance.target_norm() / tolerance.cap() - 2.0).abs() < 1e-12);
    }

    #[test]
    fn norm_recovers_after_zero_rhs() {
        let mut tolerance = Tolerance::new(1e-8, &[3.0, 4.0]);
        assert_eq!(tolerance.rhs_norm(), 5.0);
        tolerance.rhs_changed(3.0, 0.0);
        tolerance.rhs_changed(4.0, 0.0);
        assert!(tolerance.refresh(&[0.0, 0.0]));
        assert_eq!((tolerance.rhs_norm(), tolerance.threshold()), (0.0, 0.0));
        assert!(!tolerance.is_met_by_rows(0.0) && tolerance.row_threshold() > 0.0);
        tolerance.rhs_changed(0.0, 2.0);
        assert!(tolerance.refresh(&[0.0, 2.0]));
        assert_eq!(tolerance.rhs_norm(), 2.0);
        assert!(tolerance.is_met_by_rows(0.0));
    }

    #[test]
    fn norm_survives_overflow_and_underflow_of_squares() {
        for scale in [1e-200, 1e200] {
            let mut tolerance = Tolerance::new(1e-8, &[3.0 * scale, 4.0 * scale]);
            assert!((tolerance.rhs_norm() / (5.0 * scale) - 1.0).abs() < 1e-12);
            tolerance.rhs_changed(4.0 * scale, 0.0);
            assert!(tolerance.refresh(&[3.0 * scale, 0.0]));
            assert!((tolerance.rhs_norm() / (3.0 * scale) - 1.0).abs() < 1e-12);
        }
    }
}
