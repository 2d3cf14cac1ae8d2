//! Zero-fill incomplete Cholesky factorization, IC(0), for `cg`. For a symmetric matrix, ILU(0) in
//! the form `(I + L) D (I + U)` has `U = Lᵀ`, so IC(0) is ILU(0) with positive pivots.
//!
//! IC(0) can meet a non-positive pivot even if `A` is positive definite. `A + α diag(A)` is then
//! factorized instead, with α increasing from 10⁻³ (Manteuffel 1980), and the shift is reported in
//! the setup description.

use crate::iterative::preconditioner::ilu::{self, IncompleteFactor, PivotRule};
use crate::sparse::iterate::Problem;
use crate::types::decimal::Decimal;
use crate::types::options::PreconditionerName;
use crate::types::outcome::{Preparation, StopReason};

/// Shifts α for factorizing `A + α diag(A)`, tried in order. The last one succeeds for every weakly
/// diagonally dominant matrix.
const SHIFTS: [f64; 6] = [0.0, 1e-3, 1e-2, 1e-1, 1.0, 10.0];

/// Computes IC(0), with a diagonal shift if necessary.
///
/// # Errors
/// Returns [`StopReason::Unsuitable`] if even the largest shift leaves a non-positive pivot.
pub(super) fn factorize(problem: &Problem) -> Result<(IncompleteFactor, Preparation), StopReason> {
    let mut work = crate::types::outcome::Work::default();
    let mut detail = String::new();
    for shift in SHIFTS {
        work += ilu::build_work(problem.rows);
        match IncompleteFactor::compute(problem.rows, shift, PivotRule::Positive) {
            Ok(factor) => {
                let description = describe(&factor, shift, &detail);
                return Ok((factor, Preparation { description, work }));
            }
            Err(pivot) => {
                detail =
                    format!("the IC(0) pivot of row {} is {:.4}", pivot.row, Decimal(pivot.value));
            }
        }
    }
    Err(StopReason::Unsuitable { preconditioner: PreconditionerName::Ilu, evidence: detail })
}

fn describe(factor: &IncompleteFactor, shift: f64, detail: &str) -> String {
    let entries = factor.entries();
    if shift == 0.0 {
        return format!("IC(0), {entries} entries");
    }
    format!("IC(0) of A + {shift} diag(A), {entries} entries; with a smaller shift, {detail}")
}
