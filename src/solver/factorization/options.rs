//! The options and the report of a solve with a factorization.

use crate::types::orientation::Orientation;

/// How a solution is checked and refined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Refine {
    /// Computes the componentwise backward error in one pass over `A`, and refines in working
    /// precision while it exceeds 1e-14 and still halves. If that fails, takes new pivots.
    #[default]
    Auto,
    /// Works like `Auto`, but does not fail if no pivots give a small componentwise error. That can
    /// happen for a sparse `b`, if `x` has exact zeros. It then accepts a normwise backward error
    /// `maxᵢ |b − A x|ᵢ / (‖aᵢ‖₁ ‖x‖∞)` of 1e-12.
    Lenient,
    /// Also refines with residuals in twice the working precision, until `x` stops changing. That
    /// makes `x` accurate to about 1e-16 unless `A` is nearly singular, at two to three times the cost.
    Extra,
    /// Returns the result of the substitution without a check, as suits a preconditioner. Its
    /// backward error is usually near 1e-16, but can reach 1e-6. NaN and infinity propagate.
    None,
}

/// The options of [`Factorization::solve_with`](crate::Factorization::solve_with).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SolveOptions {
    /// Whether to solve with `A` or with `Aᵀ`. For the conjugate transpose, conjugate `b` and `x`.
    pub orientation: Orientation,
    /// How the solution is checked, and improved by iterative refinement.
    pub refine: Refine,
}

/// What a solve with a factorization has found, for the worst of its right-hand sides.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
#[non_exhaustive]
pub struct SolveReport {
    /// The componentwise backward error `maxᵢ |b − A x|ᵢ / (|A| |x| + |b|)ᵢ`, or `None` if it was not
    /// computed. If refinement stalls, the error of a row with k > 45 entries is divided by k / 45,
    /// because its residual has that much more rounding error.
    pub backward_error: Option<f64>,
    /// The number of refinement steps.
    pub refinements: u32,
    /// Whether an iterative method was used instead of a factor.
    pub is_iterative: bool,
}
