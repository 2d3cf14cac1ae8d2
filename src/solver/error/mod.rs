//! The solver's error type, with its kinds and typed details.

mod complex;
mod hint;

use std::fmt;

use crate::direct::{Asymmetry, CholeskyError, FactorError};
use crate::driver::{AlternativeMethod, Failure, LiveStartError};

use crate::sparse::csr::SystemError;
use crate::types::network::{NetworkError, NetworkField};
use crate::types::options::MethodName;
use crate::types::outcome::{MethodError, StopReason};
use crate::types::undetermined::Undetermined;
use crate::types::update::UpdateError;

/// A solver error: a diagnosis of what went wrong and, where possible, a hint on how to fix it.
///
/// `Display` prints the diagnosis. `{:#}` and `Debug` add the hint.
#[derive(Clone, PartialEq)]
pub struct Error(Box<Details>);

#[derive(Clone, PartialEq)]
struct Details {
    diagnosis: Diagnosis,
    hint: Option<String>,
    undetermined: Vec<Undetermined>,
    /// The diagnosis with labels in place of indices.
    labeled: Option<String>,
}

/// The category of a solver [`Error`], such as invalid input, an unsuitable method, a singular
/// matrix or a failure to converge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// `A` or `b` has invalid dimensions, indices or values.
    InvalidSystem,
    /// An option is out of range, the initial guess is malformed, or a query selects an output or
    /// unknown that does not exist.
    InvalidOptions,
    /// An edit of an entry of `A` or `b` is invalid, so the whole update that contains it was
    /// rejected.
    InvalidUpdate,
    /// The requested method cannot be used with this matrix.
    UnsuitableMethod,
    /// The requested preconditioner cannot be built for this matrix.
    UnsuitablePreconditioner,
    /// `A` is singular and the system has no solution. See [`Error::undetermined`].
    Inconsistent,
    /// `A` is numerically singular, and the solver could neither find a solution nor show that none
    /// exists.
    Singular,
    /// [`Options::max_iterations`](crate::Options::max_iterations) was reached.
    IterationLimit,
    /// The iterative method broke down because a divisor became zero.
    Breakdown,
    /// The method requires a positive definite matrix, and `A` is not positive definite.
    Indefinite,
    /// The iteration diverged: the residual grew.
    Diverged,
    /// The residual stopped decreasing.
    Stagnated,
    /// Rounding errors prevent the solver from reaching the tolerance, or from verifying a result.
    PrecisionLimit,
    /// The method needs more memory than
    /// [`Options::max_memory_bytes`](crate::Options::max_memory_bytes) allows.
    MemoryBudget,
    /// The stored system was corrupted in memory.
    Corrupted,
    /// The solve was interrupted because its [`CancelToken`](crate::CancelToken) was cancelled.
    Cancelled,
}

impl ErrorKind {
    /// Returns a stable error code, such as `max_iterations`. The server and the CLI report the
    /// same code for a solve that stops. [`Inconsistent`](Self::Inconsistent) and
    /// [`Singular`](Self::Singular) share the code `singular`.
    pub fn code(self) -> &'static str {
        match self {
            Self::InvalidSystem => "invalid_system",
            Self::InvalidOptions => "invalid_options",
            Self::InvalidUpdate => "invalid_update",
            Self::UnsuitableMethod => "unsuitable_method",
            Self::UnsuitablePreconditioner => "unsuitable_preconditioner",
            Self::Inconsistent | Self::Singular => "singular",
            Self::IterationLimit => "max_iterations",
            Self::Breakdown => "breakdown",
            Self::Indefinite => "indefinite",
            Self::Diverged => "diverged",
            Self::Stagnated => "stagnated",
            Self::PrecisionLimit => "precision_limit",
            Self::MemoryBudget => "memory_budget",
            Self::Corrupted => "corrupted",
            Self::Cancelled => "cancelled",
        }
    }

    fn from_stop_reason(reason: &StopReason) -> Self {
        match reason {
            StopReason::IterationLimit { .. } => Self::IterationLimit,
            StopReason::Breakdown { .. } => Self::Breakdown,
            StopReason::Indefinite { .. } => Self::Indefinite,
            StopReason::Diverged { .. } => Self::Diverged,
            StopReason::Stagnated { .. } => Self::Stagnated,
            StopReason::Singular { .. } => Self::Singular,
            StopReason::Inconsistent { .. } => Self::Inconsistent,
            StopReason::PrecisionLimit { .. } => Self::PrecisionLimit,
            StopReason::Unsuitable { .. } => Self::UnsuitablePreconditioner,
            StopReason::OutOfMemoryBudget { .. } => Self::MemoryBudget,
            StopReason::Corrupted { .. } => Self::Corrupted,
        }
    }
}

/// The cause of a solver [`Error`] as structured data: an invalid system or update, or why a solve
/// was rejected, stopped or cancelled.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Diagnosis {
    /// The validation errors in `A` and `b`. Never empty.
    #[error("invalid system: {}", join_errors(.0))]
    System(Vec<SystemError>),
    /// The solve cannot start with the given method, options or initial guess.
    #[error(transparent)]
    Rejected(MethodError),
    /// The system can be solved once, but its magnitude or size rules out a live solver that
    /// accepts updates.
    #[error(transparent)]
    NotLive(LiveStartError),
    /// An update was rejected. Lists why each of its invalid edits of `A` or `b` cannot be applied.
    /// Never empty.
    #[error("invalid update: {}", join_errors(.0))]
    Update(Vec<UpdateError>),
    /// A definition, update or query is invalid for the labels, edges or outputs of the system.
    #[error(transparent)]
    Network(NetworkError),
    /// The solve stopped without converging.
    #[error(transparent)]
    Stopped(StopReason),
    /// A Cholesky factorization, or the inertia, needs a symmetric matrix.
    #[error("the matrix is not symmetric: entry ({row}, {col}) differs from entry ({col}, {row})")]
    NotSymmetric {
        /// The zero-based row of an entry that differs from its mirror image.
        row: usize,
        /// The zero-based column of that entry.
        col: usize,
    },
    /// A Cholesky factorization has failed at this row of `A`.
    #[error(
        "the matrix is not positive definite: the pivot of row {row} is negative, or zero to \
         working precision"
    )]
    NotPositiveDefinite {
        /// The zero-based row whose pivot is not positive, in the caller's numbering.
        row: usize,
    },
    /// A result that cannot be refined has failed its check with every factor.
    #[error(
        "{result} could not be verified, because the matrix needs partial pivoting or is nearly singular"
    )]
    Unverified {
        /// What was to be computed, such as "the inertia".
        result: &'static str,
    },
    /// The caller interrupted the solve through its cancel token. It can be resumed after the token
    /// is reset.
    #[error(
        "the solve was cancelled; to resume it, call `CancelToken::reset` and continue solving"
    )]
    Cancelled,
}

fn join_errors(errors: &[impl ToString]) -> String {
    errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

impl Error {
    /// Returns the category of the error, such as invalid input or a singular matrix, for callers
    /// to match on.
    pub fn kind(&self) -> ErrorKind {
        match self.diagnosis() {
            Diagnosis::System(_) | Diagnosis::NotLive(_) | Diagnosis::NotSymmetric { .. } => {
                ErrorKind::InvalidSystem
            }
            Diagnosis::NotPositiveDefinite { .. } => ErrorKind::Indefinite,
            Diagnosis::Unverified { .. } => ErrorKind::PrecisionLimit,
            Diagnosis::Rejected(
                MethodError::Option(_)
                | MethodError::GuessLength { .. }
                | MethodError::GuessNotFinite { .. },
            ) => ErrorKind::InvalidOptions,
            Diagnosis::Update(_) => ErrorKind::InvalidUpdate,
            Diagnosis::Network(error) => match error.field {
                NetworkField::Labels
                | NetworkField::Ground
                | NetworkField::Edges
                | NetworkField::B
                | NetworkField::Inputs
                | NetworkField::Outputs => ErrorKind::InvalidSystem,
                NetworkField::BEdits
                | NetworkField::Entries
                | NetworkField::EdgeEdits
                | NetworkField::NewOutputs
                | NetworkField::RemoveEdges
                | NetworkField::RemoveNodes
                | NetworkField::AddNodes
                | NetworkField::NewGround
                | NetworkField::AddEdges
                | NetworkField::RemoveInputs
                | NetworkField::AddInputs
                | NetworkField::InputValues
                | NetworkField::LimitEdits => ErrorKind::InvalidUpdate,
                NetworkField::Selection => ErrorKind::InvalidOptions,
            },
            Diagnosis::Stopped(reason) => ErrorKind::from_stop_reason(reason),

            Diagnosis::Rejected(_) => ErrorKind::UnsuitableMethod,
            Diagnosis::Cancelled => ErrorKind::Cancelled,
        }
    }

    /// Returns a suggestion for fixing the error, if there is one. The server reports the same
    /// hint.
    pub fn hint(&self) -> Option<&str> {
        self.0.hint.as_deref()
    }

    /// Returns the parts of a singular system that `A` does not determine, with the imbalance of
    /// `b` in each. Empty for other errors.
    pub fn undetermined(&self) -> &[Undetermined] {
        &self.0.undetermined
    }

    /// Returns the row of `A` at which a [`Cholesky`](crate::Cholesky) factorization has found that
    /// `A` is not positive definite. `None` for other errors.
    pub fn failed_row(&self) -> Option<usize> {
        let Diagnosis::NotPositiveDefinite { row } = self.diagnosis() else { return None };
        Some(*row)
    }

    /// Returns the cause of the error as structured data, for callers such as language bindings
    /// that need more than the kind and the message.
    pub fn diagnosis(&self) -> &Diagnosis {
        &self.0.diagnosis
    }

    fn new(diagnosis: Diagnosis, hint: Option<String>) -> Self {
        Self(Box::new(Details { diagnosis, hint, undetermined: vec![], labeled: None }))
    }

    /// Returns the error of a cold solve. `alternative` is a method that is known to succeed.
    pub(crate) fn from_failure(failure: &Failure, alternative: AlternativeMethod) -> Self {
        let (reason, parts) = match failure {
            Failure::Stopped(reason, parts) => (reason, parts),
            Failure::Rejected(error) => return Diagnosis::Rejected(error.clone()).into(),
        };
        let hint = hint::for_stop_reason(reason, alternative);
        let mut error = Self::new(Diagnosis::Stopped(reason.clone()), hint);
        error.0.undetermined.clone_from(parts);
        error
    }

    /// Returns the error of a live system, whose method was `requested`.
    pub(crate) fn from_live_failure(failure: &Failure, requested: MethodName) -> Self {
        let mut error = Self::from_failure(failure, AlternativeMethod::None);
        error.0.hint = Some(hint::for_live_failure(failure, error.0.hint.take(), requested));
        error
    }

    pub(crate) fn reworded(mut self, message: String, hint: Option<String>) -> Self {
        self.0.labeled = Some(message);
        self.0.hint = hint;
        self
    }
}

impl From<FactorError> for Error {
    fn from(error: FactorError) -> Self {
        error.stop_reason().map_or(Diagnosis::Cancelled, Diagnosis::Stopped).into()
    }
}

impl From<CholeskyError> for Error {
    fn from(error: CholeskyError) -> Self {
        match error {
            CholeskyError::NotSymmetric(Asymmetry { row, col }) => {
                let hint = "if the difference is rounding, pass (A + Aᵀ) / 2; if only one triangle \
                            holds the matrix, name it (`triangle` in Python, WEIR_LOWER or \
                            WEIR_UPPER in C)";
                Self::new(Diagnosis::NotSymmetric { row, col }, Some(hint.to_owned()))
            }
            CholeskyError::NotPositiveDefinite { row } => {
                Diagnosis::NotPositiveDefinite { row }.into()
            }
            CholeskyError::Factor(error) => error.into(),
        }
    }
}

impl From<NetworkError> for Error {
    fn from(error: NetworkError) -> Self {
        Diagnosis::Network(error).into()
    }
}

/// Attaches the hint that can be derived from the diagnosis alone, without trying other methods.
impl From<Diagnosis> for Error {
    fn from(diagnosis: Diagnosis) -> Self {
        let hint = match &diagnosis {
            Diagnosis::Rejected(error) => hint::for_method_error(error),
            Diagnosis::NotLive(_) => {
                Some("solve the system once instead, without live updates".to_owned())
            }
            Diagnosis::Stopped(reason) => hint::for_stop_reason(reason, AlternativeMethod::None),
            Diagnosis::NotPositiveDefinite { .. } => Some(
                "add a small multiple of the identity to a semidefinite matrix; factorize an \
                 indefinite one by LU (`splu` in Python, `weir_factorize` in C)"
                    .to_owned(),
            ),
            Diagnosis::System(_)
            | Diagnosis::NotSymmetric { .. }
            | Diagnosis::Unverified { .. }
            | Diagnosis::Update(_)
            | Diagnosis::Network(_)
            | Diagnosis::Cancelled => None,
        };
        Self::new(diagnosis, hint)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.labeled {
            Some(message) => f.write_str(message)?,
            None => write!(f, "{}", self.diagnosis())?,
        }
        if let (Diagnosis::Stopped(reason), None) = (self.diagnosis(), self.hint())
            && let Some(advice) = hint::general_advice(reason)
        {
            write!(f, "; {advice}")?;
        }
        match self.hint() {
            Some(hint) if f.alternate() => write!(f, "\nhint: {hint}"),
            Some(_) | None => Ok(()),
        }
    }
}

/// Formats the error for humans, because `unwrap` and `fn main() -> Result` print the `Debug` form.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {self:#}", self.kind())
    }
}

impl std::error::Error for Error {}
