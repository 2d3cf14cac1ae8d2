//! The options of a solve, with their names and valid ranges.

use std::fmt;
use std::str::FromStr;

/// Largest accepted value of [`Options::restart`].
const MAX_RESTART: usize = 1_000;

/// An iterative or direct method, or `hybrid`, which chooses one from an analysis of the matrix.
///
/// `jacobi` and `gauss_seidel` need a diagonally dominant matrix, and `cg` a symmetric positive
/// definite one. `bicgstab`, `gmres` and `direct` (sparse Cholesky, LDLᵀ or LU) accept any square
/// matrix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum MethodName {
    /// Jacobi iteration, which updates every unknown from the previous iterate.
    Jacobi,
    /// Gauss-Seidel iteration, which uses each updated unknown at once in the rows that follow.
    GaussSeidel,
    /// Conjugate gradients, for a symmetric positive definite matrix.
    Cg,
    /// The stabilized biconjugate gradient method (BiCGSTAB), for any square matrix.
    Bicgstab,
    /// The restarted generalized minimal residual method (GMRES), for any square matrix.
    Gmres,
    /// A sparse Cholesky, LDLᵀ or LU factorization.
    Direct,
    /// Chooses a method from an analysis of the matrix, and switches to another if it fails.
    Hybrid,
}

impl MethodName {
    /// Every method, including `Hybrid`, in order of declaration.
    pub const ALL: [Self; 7] = [
        Self::Jacobi,
        Self::GaussSeidel,
        Self::Cg,
        Self::Bicgstab,
        Self::Gmres,
        Self::Direct,
        Self::Hybrid,
    ];

    /// Returns the method's name in JSON and on the command line, such as `gauss_seidel`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Jacobi => "jacobi",
            Self::GaussSeidel => "gauss_seidel",
            Self::Cg => "cg",
            Self::Bicgstab => "bicgstab",
            Self::Gmres => "gmres",
            Self::Direct => "direct",
            Self::Hybrid => "hybrid",
        }
    }
}

/// A preconditioner `M` for an iterative method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum PreconditionerName {
    /// No preconditioning, `M = I`.
    None,
    /// Diagonal preconditioning, `M = diag(A)`: divides each entry of the residual by the diagonal
    /// entry of its row.
    Jacobi,
    /// Symmetric Gauss-Seidel: SSOR with the relaxation factor 1.
    Ssor,
    /// Incomplete LU factorization, ILU(0). With `cg`, incomplete Cholesky factorization, IC(0).
    Ilu,
    /// One cycle of algebraic multigrid, for M-matrices and similar matrices.
    Amg,
}

impl PreconditionerName {
    /// Every preconditioner, including `None`, in order of declaration.
    pub const ALL: [Self; 5] = [Self::None, Self::Jacobi, Self::Ssor, Self::Ilu, Self::Amg];

    /// Returns the preconditioner's name in JSON and on the command line, such as `ilu`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Jacobi => "jacobi",
            Self::Ssor => "ssor",
            Self::Ilu => "ilu",
            Self::Amg => "amg",
        }
    }
}

/// The order in which `gauss_seidel` visits the rows in one iteration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum Sweep {
    /// Each Gauss-Seidel iteration visits the rows once, first to last.
    Forward,
    /// Each Gauss-Seidel iteration visits the rows first to last, then last to first.
    Symmetric,
}

impl Sweep {
    /// Every sweep order, in order of declaration.
    pub const ALL: [Self; 2] = [Self::Forward, Self::Symmetric];

    /// Returns the name of this Gauss-Seidel row order in JSON and on the command line, such as
    /// `forward`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Forward => "forward",
            Self::Symmetric => "symmetric",
        }
    }
}

/// The error of parsing a [`MethodName`], [`PreconditionerName`] or [`Sweep`] from text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("expected one of {}, found `{found}`", expected.join(", "))]
pub struct ParseNameError {
    /// The text that matches no name.
    pub found: String,
    /// All valid names.
    pub expected: Vec<&'static str>,
}

macro_rules! named {
    ($kind:ty) => {
        impl fmt::Display for $kind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl FromStr for $kind {
            type Err = ParseNameError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                Self::ALL.into_iter().find(|name| name.as_str() == text).ok_or_else(|| {
                    ParseNameError {
                        found: text.to_owned(),
                        expected: Self::ALL.iter().map(|name| name.as_str()).collect(),
                    }
                })
            }
        }
    };
}
named!(MethodName);
named!(PreconditionerName);
named!(Sweep);

/// Options of a solve. The defaults suit most systems.
///
/// ```
/// use weir_solver::{MethodName, Options};
///
/// let options = Options { method: MethodName::Cg, tolerance: 1e-12, ..Options::default() };
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct Options {
    /// The algorithm that solves `A x = b`. Default: [`MethodName::Hybrid`], which chooses one from
    /// an analysis of `A`.
    pub method: MethodName,
    /// The preconditioner that speeds up an iterative method, such as incomplete LU. Default:
    /// `None`, which lets the method choose.
    pub preconditioner: Option<PreconditionerName>,
    /// Relative residual tolerance, in `(0, 1)`. A solution has `‖b − A x‖₂ ≤ tolerance · ‖b‖₂`,
    /// and the residual of each row is small relative to the scale of that row. Default: 1e-8.
    pub tolerance: f64,
    /// A second tolerance for a [`Solver`](crate::Solver), so that small updates are not lost below
    /// `tolerance`. In `[0, 1)`; 0 disables it. Default: 1e-4.
    ///
    /// `x` always meets `tolerance`. In addition, every update is resolved to four digits of its
    /// own size, by default, in every row that it reaches. An edited row is always relaxed, and a
    /// reached row until its residual is at most this fraction of the update's mean size, or at the
    /// rounding floor. Replacing `b` or `A` reaches every row.
    ///
    /// Use 0 if `tolerance` alone is accurate enough; time stepping usually needs the default.
    pub update_tolerance: f64,
    /// Maximum number of iterations, at least 1. Default: 10,000.
    pub max_iterations: u64,
    /// Number of consecutive iterations for which an iterative method must meet `tolerance`, from 1
    /// to `max_iterations`. Default: 1.
    ///
    /// It does not apply to a direct solve or a local relaxation, and a solve ends earlier if its
    /// residual is exactly zero.
    pub consecutive_iterations: u64,
    /// Relaxation weight that scales each `jacobi` or `gauss_seidel` step, in `(0, 2)`. Default: 1.
    pub damping: f64,
    /// Row order of `gauss_seidel`. Default: forward.
    pub sweep: Sweep,
    /// Iterations of `gmres` between restarts, 1 to 1,000. Default: 50.
    pub restart: usize,
    /// Whether a requested method that stagnates or diverges may be damped, preconditioned,
    /// restarted or replaced. Default: `false`.
    pub auto_correction: bool,
    /// Memory limit for factors, preconditioners and work vectors, in bytes. Default: 4 GiB.
    pub max_memory_bytes: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            method: MethodName::Hybrid,
            preconditioner: None,
            tolerance: 1e-8,
            update_tolerance: 1e-4,
            max_iterations: 10_000,
            consecutive_iterations: 1,
            damping: 1.0,
            sweep: Sweep::Forward,
            restart: 50,
            auto_correction: false,
            max_memory_bytes: 4 << 30,
        }
    }
}

/// An option whose value is out of range.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("`{field}` must be {expected}, found {found}")]
pub struct OptionError {
    /// The name of the field in [`Options`].
    pub field: &'static str,
    /// A description of the valid values.
    pub expected: &'static str,
    /// The value that was given, as text.
    pub found: String,
}

impl Options {
    /// Returns an error for each option that is out of range, in the order of the fields.
    pub fn errors(&self) -> Vec<OptionError> {
        let mut errors = vec![];
        let mut check = |field, expected, found: &dyn fmt::Display, is_valid: bool| {
            if !is_valid {
                errors.push(OptionError { field, expected, found: found.to_string() });
            }
        };

        let Self {
            tolerance,
            update_tolerance,
            max_iterations,
            consecutive_iterations,
            damping,
            restart,
            max_memory_bytes,
            ..
        } = *self;

        check(
            "tolerance",
            "greater than 0 and less than 1",
            &tolerance,
            tolerance > 0.0 && tolerance < 1.0,
        );
        check(
            "update_tolerance",
            "at least 0 and less than 1",
            &update_tolerance,
            (0.0..1.0).contains(&update_tolerance),
        );
        check("max_iterations", "at least 1", &max_iterations, max_iterations >= 1);
        check(
            "consecutive_iterations",
            "from 1 to `max_iterations`",
            &consecutive_iterations,
            (1..=max_iterations.max(1)).contains(&consecutive_iterations),
        );
        check(
            "damping",
            "greater than 0 and less than 2",
            &damping,
            damping > 0.0 && damping < 2.0,
        );
        check("restart", "from 1 to 1000", &restart, (1..=MAX_RESTART).contains(&restart));
        check("max_memory_bytes", "at least 1", &max_memory_bytes, max_memory_bytes > 0);
        errors
    }
}
