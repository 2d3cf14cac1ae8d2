//! Scales a system of extreme magnitude so that squares neither overflow nor underflow. The factors
//! are powers of two, so the scaling is exact.

use crate::sparse::csr::LinearSystem;
use crate::sparse::kernel;

/// No scaling is applied if the binary exponent of the largest entry is within ± this value, which
/// covers 1e-100 to 1e100. The squares of such numbers are well within the range of f64.
const MAX_UNSCALED_EXPONENT: i32 = 332;

/// The scaling `Â = A 2⁻ᵃ`, `b̂ = b 2⁻ᵇ`. The solution of `Â x̂ = b̂` gives `x = x̂ 2ᵇ⁻ᵃ` and
/// `r = r̂ 2ᵇ`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Scaling {
    matrix_exponent: i32,
    b_exponent: i32,
}

impl Scaling {
    /// Chooses the powers of two that bring the largest entries of `A` and of `b` close to 1, or
    /// returns `None` unless one of them is extreme. O(nnz).
    pub(crate) fn for_system(system: &LinearSystem) -> Option<Self> {
        let matrix_exponent = exponent(system.rows().values());
        let b_exponent = exponent(system.b());
        (matrix_exponent != 0 || b_exponent != 0).then_some(Self { matrix_exponent, b_exponent })
    }

    /// Returns the scaled copy of `system`.
    pub(crate) fn apply(self, system: &LinearSystem) -> LinearSystem {
        let mut scaled = system.clone();
        let (values, b) = scaled.values_mut();
        for value in values.iter_mut() {
            *value = ldexp(*value, -self.matrix_exponent);
        }
        for value in b.iter_mut() {
            *value = ldexp(*value, -self.b_exponent);
        }
        scaled
    }

    /// Converts an entry of the caller's `x` to the solution `x̂` of the internally scaled system.
    /// The result may overflow to infinity or underflow to zero.
    pub(crate) fn scale_x(self, x: f64) -> f64 {
        ldexp(x, self.matrix_exponent - self.b_exponent)
    }

    /// Converts an entry of the internally scaled solution `x̂` back to the caller's `x`. The
    /// result may overflow to infinity.
    pub(crate) fn unscale_x(self, x: f64) -> f64 {
        ldexp(x, self.b_exponent - self.matrix_exponent)
    }

    /// Converts a residual norm of the internally scaled system back to the caller's scale,
    /// saturating at `f64::MAX`.
    pub(crate) fn unscale_norm(self, norm: f64) -> f64 {
        ldexp(norm, self.b_exponent).min(f64::MAX)
    }
}

/// Returns the binary exponent of the largest entry if it is extreme, otherwise 0.
fn exponent(values: &[f64]) -> i32 {
    let largest = kernel::max_abs(values);
    if largest == 0.0 {
        return 0;
    }
    let exponent = largest.log2() as i32;
    if exponent.abs() > MAX_UNSCALED_EXPONENT { exponent } else { 0 }
}

/// Returns `value · 2^exponent` without intermediate overflow.
pub(crate) fn ldexp(value: f64, exponent: i32) -> f64 {
    let half = exponent / 2;
    let rest = exponent - half;
    value
        * 2.0_f64.powi(half / 2)
        * 2.0_f64.powi(half - half / 2)
        * 2.0_f64.powi(rest / 2)
        * 2.0_f64.powi(rest - rest / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ldexp_is_exact_across_the_f64_range() {
        for exponent in [-2_000, -1_000, -333, 0, 1, 333, 1_000] {
            let round_trip = ldexp(ldexp(1.5, exponent / 2), -(exponent / 2));
            assert_eq!(round_trip, 1.5, "{exponent}");
        }
        assert_eq!(ldexp(1.0, 1_023), 2.0_f64.powi(1_023));
        assert_eq!(ldexp(1.0, 2_000), f64::INFINITY);
        assert_eq!(ldexp(1.0, -3_000), 0.0);
    }
}
