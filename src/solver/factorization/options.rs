//! The options of a factorization, and the options and the report of a solve with it.

use crate::direct::FactorOptions;
use crate::types::options::Options;
use crate::types::orientation::Orientation;

/// The options of a factorization. Those of a solver convert to them, and give only the memory limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FactorizationOptions {
    /// The memory limit of a factor, or of the iteration that takes its place, in bytes. Default: 4 GiB.
    pub max_memory_bytes: u64,
    /// Whether to accept a matrix that is singular to working precision, as inverse iteration needs.
    /// Solutions then have a small backward error, but can have no correct digit. An exact zero pivot is
    /// still an error. Default: `false`.
    pub accepts_nearly_singular: bool,
    /// Whether to try the order of the columns first, and to keep it if it causes little fill. That suits a
    /// nearly triangular matrix. It does not apply to a Cholesky factor. Default: `false`.
    pub tries_natural_order: bool,
}

impl FactorizationOptions {
    pub(crate) fn with_limit(max_memory_bytes: u64) -> Self {
        Self { max_memory_bytes, accepts_nearly_singular: false, tries_natural_order: false }
    }

    /// Returns whether the two differ at most in their memory limits.
    pub(super) fn shares_factors_with(self, other: Self) -> bool {
        Self { max_memory_bytes: other.max_memory_bytes, ..self } == other
    }

    /// Returns the options of a factor whose solves are checked by the accuracy rule.
    pub(super) fn for_factor(self) -> FactorOptions {
        FactorOptions {
            max_memory_bytes: self.max_memory_bytes,
            max_work: f64::INFINITY,
            is_nonsingular: self.accepts_nearly_singular,
            tries_natural_order: self.tries_natural_order,
            defers_condition: true,
            ..FactorOptions::default()
        }
    }
}

impl Default for FactorizationOptions {
    fn default() -> Self {
        Self::from(&Options::default())
    }
}

impl From<&Options> for FactorizationOptions {
    fn from(options: &Options) -> Self {
        Self::with_limit(options.max_memory_bytes)
    }
}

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
    /// backward error is usually near 1e-16, but has no bound. A factor whose test has shown it to be
    /// inaccurate is refined, but never replaced. NaN and infinity in `b` propagate.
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
