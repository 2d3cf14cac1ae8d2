//! Limits on the residual gap: how far rounding alone can move a tracked residual from the true
//! residual. A larger gap must have another cause.
//!
//! The limits were checked against more than a hundred solves of ill-conditioned, nonsymmetric and
//! indefinite systems, with tolerances down to 10⁻¹³. None exceeded them (`tests/drift.rs`).

/// How far rounding may move the residual norm tracked by a recurrence from the true `‖b − A x‖₂`,
/// as a fraction of the largest residual norm seen during the iteration.
const PEAK_FRACTION: f64 = 1e-10;

/// How far the tracked residual norm may drift from the true one per iteration, as a multiple of
/// the rounding error of one residual computation. The margin covers intermediate iterates that
/// were larger than the current `x`.
const ROUNDINGS_PER_ITERATION: f64 = 8.0;

/// Gaps between the tracked and true residual norms are ignored up to this fraction of the `scale`
/// passed to [`ResidualGap::excess`].
const MIN_RELATIVE_GAP: f64 = 0.05;

/// The history of a tracked residual since its last measurement, which limits the gap that rounding
/// can explain.
///
/// In each iteration, a recurrence loses about one rounding error of the largest `x` and `r`.
/// Source: van der Vorst and Ye, *Residual replacement strategies for Krylov subspace iterative
/// methods*, 2000, §3.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResidualGap {
    /// The largest residual norm that the method's recurrence has reported since `b − A x` was last
    /// computed.
    pub peak_norm: f64,
    pub iterations: u64,
}

impl ResidualGap {
    /// Returns the part of the gap between the `tracked` and `measured` norms that rounding cannot
    /// explain. The result is 0 if the gap is at most 5% of `scale`, and infinite if a norm is not
    /// finite.
    ///
    /// `rounding_limit` returns the rounding error of one residual computation, and is called only
    /// if needed.
    pub(crate) fn excess(
        self,
        (tracked, measured): (f64, f64),
        scale: f64,
        rounding_limit: impl FnOnce() -> f64,
    ) -> f64 {
        let gap = (measured - tracked).abs() - PEAK_FRACTION * self.peak_norm;
        // False if either side is NaN.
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
        assert_eq!(
            GAP.excess((1e-9, 1.1e-9), 1e-9, || unreachable!("the peak norm explains the gap")),
            0.0
        );
        assert_eq!(
            GAP.excess((1e-3, 1.04e-3), 1e-3, || unreachable!(
                "the gap is below the relative threshold"
            )),
            0.0
        );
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
