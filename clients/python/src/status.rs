//! The state of a solver, for reports.

use pyo3::prelude::*;
use weir_solver::Solver;
use weir_solver::advanced::SolverExt;

/// The measured residual, the error bound and the method of the current `x`.
#[pyclass(frozen, get_all, module = "weir._native")]
pub(crate) struct Status {
    is_settled: bool,
    nonzeros: usize,
    residual_norm: f64,
    relative_residual: f64,
    error_bound: f64,
    error_bound_kind: &'static str,
    method: &'static str,
    preconditioner: &'static str,
    reasons: Vec<String>,
    iterations: u64,
}

impl Status {
    /// Measures the residual, in O(nnz) at most.
    pub(crate) fn of(solver: &mut Solver) -> Self {
        let residual_norm = solver.residual_norm();
        let bound = solver.error_bound();
        let b_norm = solver.state().b_norm;
        let selection = solver.selection();
        Self {
            is_settled: solver.is_settled(),
            nonzeros: solver.nonzeros(),
            residual_norm,
            relative_residual: if b_norm > 0.0 { residual_norm / b_norm } else { residual_norm },
            error_bound: bound.absolute,
            error_bound_kind: bound.kind.as_str(),
            method: selection.method.as_str(),
            preconditioner: selection.preconditioner.as_str(),
            reasons: selection.reasons.clone(),
            iterations: solver.iterations(),
        }
    }
}
