//! One entry of a residual, with a bound on its rounding error.

use crate::accuracy::rounding::{add_up, sum_slack};

/// A computed residual entry `(b − A x)_i`, with a bound `slack` on its rounding error.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Residual {
    pub value: f64,
    pub slack: f64,
}

impl Residual {
    /// Computes `b − Σ a x` from the `(a, x)` pairs of a row.
    pub(crate) fn from_terms(b: f64, products: impl Iterator<Item = (f64, f64)>) -> Self {
        let mut value = b;
        let mut magnitude = b.abs();
        let mut terms = 0;
        for (entry, x) in products {
            let term = entry * x;
            value -= term;
            magnitude += term.abs();
            // A product with a zero factor is exact. Not counting it gives `x = 0` a bound of 0
            // when `b = 0`.
            terms += usize::from(entry != 0.0 && x != 0.0);
        }
        Self { value, slack: sum_slack(terms, magnitude) }
    }

    /// Returns an upper bound on `|b − A x|_i`, or infinity on overflow.
    pub(crate) fn magnitude(self) -> f64 {
        let magnitude = add_up(self.value.abs(), self.slack);
        if magnitude.is_nan() { f64::INFINITY } else { magnitude }
    }
}
