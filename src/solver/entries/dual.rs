//! How far one entry of a computed `x` is off: `Aᵀ z = e_i` says what every residual does to it, and takes
//! it away.

use crate::bounds::bound::Residual;
use crate::bounds::directed::{add_up, mul_up, sum_slack};
use crate::entries::EntrySource;

/// An entry brought closer.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Corrected {
    pub value: f64,
    pub bound: f64,
}

/// `x_i + zᵀ r`, where `rest_of` tells `s = e_i − Aᵀ z` and `error_of` bounds `|x* − x|`, each row by row.
/// One pass over `A` beside that of `rest_of`; none where it overflows.
pub(crate) fn corrected<S: EntrySource>(
    source: S,
    entry: usize,
    z: &[f64],
    rest_of: impl Fn(usize) -> Residual,
    error_of: impl Fn(usize) -> f64,
) -> Option<Corrected> {
    let (mut correction, mut magnitude, mut off) = (0.0, 0.0, 0.0);
    for (row, z_k) in z.iter().enumerate() {
        let residual = source.rhs(row);
        let term = z_k * residual.value;
        correction += term;
        magnitude += term.abs();
        off = add_up(off, mul_up(z_k.abs(), residual.slack));
        off = add_up(off, mul_up(rest_of(row).magnitude(), error_of(row)));
    }
    let value = source.base(entry) + correction;
    let rounding = sum_slack(z.len(), magnitude) + 2.0 * f64::EPSILON * value.abs();
    let bound = add_up(off, rounding.next_up());
    (value.is_finite() && bound.is_finite()).then_some(Corrected { value, bound })
}
