//! [`Candidate`]: an iterative method with its preconditioner and its predicted cost.

use crate::types::options::{MethodName, PreconditionerName};

/// One way to solve a system by iteration.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Candidate {
    pub method: MethodName,
    pub preconditioner: PreconditionerName,
    /// Whether the iterations run in single precision. Only `hybrid` selects that.
    pub is_single: bool,
    pub reason: String,
    /// The predicted work of a solve from scratch. A factor that costs less is preferred, so 0 means that
    /// the method is tried in any case.
    pub work: f64,
}

impl Candidate {
    pub(crate) fn new(
        method: MethodName,
        preconditioner: PreconditionerName,
        reason: &str,
        work: f64,
    ) -> Self {
        let reason = format!("{}: {reason}", method_label(method, preconditioner));
        Self { method, preconditioner, is_single: false, reason, work }
    }

    /// Returns `gauss_seidel`, or `cg` with `ssor`, in single precision.
    pub(crate) fn single(method: MethodName, reason: &str, work: f64) -> Self {
        let is_cg = method == MethodName::Cg;
        let name = if is_cg { PreconditionerName::Ssor } else { PreconditionerName::None };
        Self { is_single: true, ..Self::new(method, name, reason, work) }
    }

    /// Returns the same method with another `preconditioner`.
    pub(crate) fn with_preconditioner(
        &self,
        preconditioner: PreconditionerName,
        reason: &str,
    ) -> Self {
        Self::new(self.method, preconditioner, reason, self.work)
    }

    pub(crate) fn is_like(&self, other: &Self) -> bool {
        self.method == other.method
            && self.preconditioner == other.preconditioner
            && self.is_single == other.is_single
    }

    /// Returns whether the method is a plain stationary iteration.
    pub(crate) fn is_relaxation(&self) -> bool {
        !self.is_single && matches!(self.method, MethodName::Jacobi | MethodName::GaussSeidel)
    }

    /// Returns whether the setup builds an incomplete factorization or a multigrid hierarchy.
    pub(crate) fn has_long_setup(&self) -> bool {
        !self.is_single
            && !matches!(self.preconditioner, PreconditionerName::None | PreconditionerName::Jacobi)
    }
}

/// Returns the name used for a method and preconditioner in messages, such as `direct` or
/// `cg with ilu`.
pub(super) fn method_label(method: MethodName, preconditioner: PreconditionerName) -> String {
    match preconditioner {
        PreconditionerName::None => method.to_string(),
        PreconditionerName::Jacobi
        | PreconditionerName::Ssor
        | PreconditionerName::Ilu
        | PreconditionerName::Amg => {
            format!("{method} with {preconditioner}")
        }
    }
}
