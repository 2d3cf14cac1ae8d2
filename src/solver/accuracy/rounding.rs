//! Directed rounding. Rounding to nearest is off by at most half an ulp, so stepping one ulp
//! further bounds the exact result, even on underflow or overflow. NaN propagates, and a sum or
//! product that is exactly 0 stays 0.

/// Returns an upper bound on `a + b`.
#[inline(always)]
pub(crate) fn add_up(a: f64, b: f64) -> f64 {
    let sum = a + b;
    // Addition cannot underflow, so a computed sum of 0 is exact.
    if sum == 0.0 || a == 0.0 || b == 0.0 { sum } else { sum.next_up() }
}

/// Returns a lower bound on `a − b`.
#[inline(always)]
pub(crate) fn sub_down(a: f64, b: f64) -> f64 {
    let difference = a - b;
    if difference == 0.0 || b == 0.0 { difference } else { difference.next_down() }
}

/// Returns an upper bound on `a b`.
#[inline(always)]
pub(crate) fn mul_up(a: f64, b: f64) -> f64 {
    if a == 0.0 || b == 0.0 { 0.0 } else { (a * b).next_up() }
}

/// Returns an upper bound on `a / b`, for `b > 0`.
#[inline(always)]
pub(crate) fn div_up(a: f64, b: f64) -> f64 {
    if a == 0.0 { 0.0 } else { (a / b).next_up() }
}

/// Returns an upper bound on the rounding error of a sum of `terms` products, followed by up to
/// three more operations. `magnitude` is the computed sum of the absolute values of the products.
///
/// The bound is `(terms + 4) ε magnitude`, where `ε` is twice the unit roundoff, plus the smallest
/// normal number for each operation that may underflow. It is 0 if there are no terms.
///
/// Source: Higham, *Accuracy and Stability of Numerical Algorithms*, §3.1.
#[inline(always)]
pub(crate) fn sum_slack(terms: usize, magnitude: f64) -> f64 {
    if terms == 0 { 0.0 } else { slack_of(terms as f64, magnitude) }
}

/// Works like [`sum_slack`], without a branch for an exact sum.
#[inline(always)]
pub(crate) fn slack_of(terms: f64, magnitude: f64) -> f64 {
    (terms + 4.0) * (f64::EPSILON * magnitude + f64::MIN_POSITIVE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_bound_the_exact_value() {
        // Rounding to nearest would round 1/3 down and absorb 1e-30.
        assert!(div_up(1.0, 3.0) * 3.0 > 1.0 - f64::EPSILON && div_up(1.0, 3.0) > 1.0 / 3.0);
        assert!(add_up(1.0, 1e-30) > 1.0 && sub_down(1.0, 1e-30) < 1.0);
        assert!(sub_down(1.0, -1e-30) <= 1.0);
    }

    #[test]
    fn direction_holds_on_underflow_and_overflow() {
        assert!(mul_up(1e-200, 1e-200) > 0.0);
        assert_eq!(mul_up(0.0, 1e300), 0.0);
        assert_eq!(add_up(f64::MAX, f64::MAX), f64::INFINITY);
        assert!(sub_down(-f64::MAX, f64::MAX) == f64::NEG_INFINITY);
        assert!(sub_down(f64::MAX, -f64::MAX) <= f64::MAX);
        assert!(mul_up(f64::NAN, 1.0).is_nan() && add_up(f64::NAN, 1.0).is_nan());
    }

    #[test]
    fn zero_results_are_exact() {
        assert_eq!([add_up(0.0, 0.0), sub_down(1.5, 1.5), div_up(0.0, 2.0)], [0.0; 3]);
        assert_eq!(sum_slack(0, 0.0), 0.0);
        assert!(sum_slack(1, 0.0) > 0.0);
    }
}
