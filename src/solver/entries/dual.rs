//! Correction of one entry of `x` by the dual (adjoint) solution. If `Aᵀ z = e_i`, the error of
//! `x_i` is `zᵀ r`.

use crate::accuracy::Residual;
use crate::accuracy::rounding::{add_up, mul_up, sum_slack};
use crate::entries::EntrySource;

/// An entry `x_i` of an approximate solution, improved by adding `zᵀ r` (where `Aᵀ z ≈ e_i` and
/// `r = b − A x`), with a bound on its absolute error.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct CorrectedEntry {
    pub value: f64,
    pub bound: f64,
}

/// Returns the corrected entry `x_i + zᵀ r` with its error bound, or `None` on overflow.
///
/// For each row, `dual_residual` returns `s = e_i − Aᵀ z` and `error_bound` returns a bound on
/// `|x* − x|`. Costs one pass over `A`, in addition to the cost of `dual_residual`.
pub(crate) fn correct_entry<S: EntrySource>(
    source: S,
    entry: usize,
    z: &[f64],
    dual_residual: impl Fn(usize) -> Residual,
    error_bound: impl Fn(usize) -> f64,
) -> Option<CorrectedEntry> {
    let mut correction = 0.0;
    let mut magnitude = 0.0;
    let mut error = 0.0;
    for (row, z_k) in z.iter().enumerate() {
        let residual = source.b(row);
        let term = z_k * residual.value;
        correction += term;
        magnitude += term.abs();
        error = add_up(error, mul_up(z_k.abs(), residual.slack));
        error = add_up(error, mul_up(dual_residual(row).magnitude(), error_bound(row)));
    }
    let value = source.base(entry) + correction;
    let rounding = sum_slack(z.len(), magnitude) + 2.0 * f64::EPSILON * value.abs();
    let bound = add_up(error, rounding.next_up());
    (value.is_finite() && bound.is_finite()).then_some(CorrectedEntry { value, bound })
}
