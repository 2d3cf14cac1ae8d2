//! Adapts `amg` for use as a preconditioner, and maps its errors to stop reasons.

use crate::preconditioner::amg::{AmgError, Hierarchy, Symmetry};
use crate::sparse::iterate::{MethodStep, Problem};
use crate::types::options::{MethodName, PreconditionerName};
use crate::types::outcome::{Preparation, StopReason};

/// Builds the multigrid hierarchy within the memory limit minus `vectors_bytes`.
///
/// # Errors
/// Returns the step that the method should report if the matrix is rejected, memory is insufficient
/// or the setup is cancelled.
pub(super) fn build_hierarchy(
    method: MethodName,
    symmetry: Symmetry,
    vectors_bytes: u64,
    problem: &Problem,
) -> Result<(Hierarchy, Preparation), MethodStep> {
    let limit_bytes = problem.max_memory_bytes.saturating_sub(vectors_bytes);
    let result = Hierarchy::build_cancellable(problem.rows, symmetry, limit_bytes, problem.cancel);
    let hierarchy = result.map_err(|error| error_to_step(error, method, vectors_bytes, problem))?;
    let description = describe(&hierarchy);
    let work = Hierarchy::build_work(problem.rows.values.len() as u64);
    Ok((hierarchy, Preparation { description, work }))
}

fn describe(hierarchy: &Hierarchy) -> String {
    let levels = hierarchy.level_sizes();
    let coarsest = levels.last().map_or(0, |level| level.rows);
    format!(
        "multigrid hierarchy (levels: {}, coarsest rows: {coarsest}, operator complexity: {:.2})",
        levels.len(),
        hierarchy.operator_complexity()
    )
}

fn error_to_step(
    error: AmgError,
    method: MethodName,
    vectors_bytes: u64,
    problem: &Problem,
) -> MethodStep {
    let unsuitable = |error: AmgError| StopReason::Unsuitable {
        preconditioner: PreconditionerName::Amg,
        evidence: error.to_string(),
    };
    MethodStep::Failed(match error {
        AmgError::Cancelled => {
            let description = error.to_string();
            return MethodStep::Prepared(Preparation { description, work: problem.vector_work(1) });
        }
        AmgError::OutOfMemoryBudget { needed_bytes, .. } => StopReason::OutOfMemoryBudget {
            needed_bytes: needed_bytes.saturating_add(vectors_bytes),
            limit_bytes: problem.max_memory_bytes,
        },
        // Both errors prove, up to f32 rounding, that `A` is not positive definite.
        AmgError::Indefinite { .. } | AmgError::LargeOffDiagonal { .. }
            if method == MethodName::Cg =>
        {
            let evidence = error.to_string();
            StopReason::Indefinite { method, iteration: problem.iteration, evidence }
        }
        AmgError::Indefinite { .. }
        | AmgError::LargeOffDiagonal { .. }
        | AmgError::NonPositiveDiagonal { .. }
        | AmgError::PositiveOffDiagonals { .. }
        | AmgError::Singular { .. }
        | AmgError::ExcessiveFill { .. } => unsuitable(error),
    })
}
