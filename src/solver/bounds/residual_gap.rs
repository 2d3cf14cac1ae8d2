//! How far a tracked residual may be from the true one by rounding alone, so that what is further off is
//! known for something else.
//!
//! The limits were checked with over a hundred solves of ill-conditioned, asymmetric and indefinite systems, down to
//! 10⁻¹³. None of them exceeded the limits (`tests/it/drift.rs`).

/// A method may lose this part of the largest norm that it meets on its way.
const PEAK_FRACTION: f64 = 1e-10;

/// With each iteration so many times what rounding can do to one measurement: `x` may have been larger on
/// the way than it is.
const ROUNDINGS_PER_ITERATION: f64 = 8.0;

/// A norm that is off by less, in parts of what it was said to be, is not looked into.
const MIN_RELATIVE_GAP: f64 = 0.05;

/// The way from one measurement of a residual to the next, over which a method only tracked it.
///
/// Recurrences lose about one rounding of the largest `x` and `r` with each iteration.
/// Source: van der Vorst and Ye, *Residual replacement strategies for Krylov subspace iterative methods*,
/// 2000, §3.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResidualGap {
    /// The largest norm that was tracked.
    pub peak_norm: f64,
    pub iterations: u64,
}

impl ResidualGap {
    /// How far a norm is off beyond what the method may have lost: it was `tracked`, and is `measured`.
    /// `rounding_limit` is what rounding can do to a measurement, worked out only where it counts. 0 for
    /// what is less than a twentieth of `scale`; infinite for what is no number.
    pub fn excess(
        self,
        (tracked, measured): (f64, f64),
        scale: f64,
        rounding_limit: impl FnOnce() -> f64,
    ) -> f64 {
        let gap = (measured - tracked).abs() - PEAK_FRACTION * self.peak_norm;
        // Not so where one of them is no number.
        if gap <= MIN_RELATIVE_GAP * scale {
            return 0.0;
        }
        let excess =
            gap - ROUNDINGS_PER_ITERATION * self.iterations.max(1) as f64 * rounding_limit();
        if excess.is_nan() { f64::INFINITY } else { excess.max(0.0) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GAP: ResidualGap = ResidualGap { peak_norm: 1.0, iterations: 50 };

    #[test]
    fn gap_within_rounding_has_no_excess() {
        assert_eq!(GAP.excess((1e-9, 1.1e-9), 1e-9, || unreachable!("it is lost on the way")), 0.0);
        assert_eq!(GAP.excess((1e-3, 1.04e-3), 1e-3, || unreachable!("it is little")), 0.0);
        assert_eq!(GAP.excess((1e-6, 2e-6), 1e-6, || 1e-8), 0.0);
    }

    #[test]
    fn gap_beyond_rounding_is_excess() {
        let excess = GAP.excess((1e-6, 2e-6), 1e-6, || 1e-10);
        assert!((excess - 9.6e-7).abs() < 2e-10, "{excess}");
        assert!(GAP.excess((1e-6, f64::NAN), 1e-6, || 1.0).is_infinite());
        assert!(GAP.excess((f64::INFINITY, 1.0), 1.0, || 1.0).is_infinite());
    }
}
