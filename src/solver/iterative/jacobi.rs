//! The damped Jacobi method: each unknown is corrected by its row's residual divided by the
//! diagonal entry.

use crate::sparse::iterate::{Iterate, Problem};
use crate::sparse::kernel;

/// Runs one iteration `x ← x + ω D⁻¹ (b − A x)`, where `inverse` is `D⁻¹` and `damping` is ω.
///
/// Converges for every `b` if and only if the spectral radius of `I − ω D⁻¹ A` is below 1, which
/// holds for strictly diagonally dominant `A` and ω ≤ 1. Each step costs one matrix-vector product
/// and yields a true residual.
///
/// Source: Saad, *Iterative Methods for Sparse Linear Systems*, 2nd ed., §4.1.
pub(super) fn step(damping: f64, inverse: &[f64], problem: &Problem, iterate: &mut Iterate) {
    let r = &iterate.r;
    kernel::fold_chunks(&mut iterate.x, r.len(), |start, x| {
        let range = start..start + x.len();
        for ((x, inverse), r) in x.iter_mut().zip(&inverse[range.clone()]).zip(&r[range]) {
            *x += damping * inverse * r;
        }
        []
    });
    iterate.measure(problem);
}
