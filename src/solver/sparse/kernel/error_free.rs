//! Error-free transformations and compensated dot products.
//!
//! Source: Ogita, Rump and Oishi, *Accurate sum and dot product*, SIAM J. Sci. Comput. 2005.

/// Returns the rounded sum `a + b` and its exact rounding error.
#[inline(always)]
pub(crate) fn two_sum(a: f64, b: f64) -> (f64, f64) {
    let sum = a + b;
    let part = sum - a;
    (sum, (a - (sum - part)) + (b - part))
}

/// Returns `start − Σ aᵢ xᵢ` as if computed in twice the working precision and rounded once.
#[inline(always)]
pub(crate) fn subtract_products(start: f64, terms: impl Iterator<Item = (f64, f64)>) -> f64 {
    let mut sum = start;
    let mut error = 0.0;
    for (a, x) in terms {
        subtract_product(&mut sum, &mut error, a, x);
    }
    sum + error
}

/// Subtracts `a x` from the unevaluated sum `sum + error`, in twice the working precision.
#[inline(always)]
pub(crate) fn subtract_product(sum: &mut f64, error: &mut f64, a: f64, x: f64) {
    let product = a * x;
    let (next, sum_error) = two_sum(*sum, -product);
    *error += sum_error - a.mul_add(x, -product);
    *sum = next;
}

/// A sum that is accumulated in twice the working precision.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AccurateSum {
    sum: f64,
    error: f64,
}

impl AccurateSum {
    pub(crate) fn add(&mut self, term: f64) {
        let (sum, error) = two_sum(self.sum, term);
        self.sum = sum;
        self.error += error;
    }

    pub(crate) fn add_product(&mut self, a: f64, b: f64) {
        subtract_product(&mut self.sum, &mut self.error, -a, b);
    }

    pub(crate) fn value(self) -> f64 {
        self.sum + self.error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compensated_sum_survives_cancellation() {
        // First 1 + 2⁻⁶⁰ − 1 · 1, then a product of which only the rounding error remains.
        assert_eq!(
            subtract_products(1.0, [(1.0, 1.0), (-1.0, 2.0_f64.powi(-60))].into_iter()),
            2.0_f64.powi(-60)
        );
        let a = 1.0 + 2.0_f64.powi(-30);
        assert_eq!(subtract_products(a * a, [(a, a)].into_iter()), -2.0_f64.powi(-60));
        assert_eq!(two_sum(1e16, 1.0), (1e16, 1.0));
    }
}
