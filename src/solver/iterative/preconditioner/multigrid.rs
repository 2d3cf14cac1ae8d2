//! Adapts `amg` for use as a preconditioner, and maps its errors to stop reasons.

use crate::iterative::preconditioner::amg::{AmgError, Hierarchy, Symmetry};
use crate::sparse::iterate::Problem;
use crate::types::options::{MethodName, PreconditionerName};
use crate::types::outcome::{Preparation, StopReason};

/// Builds the multigrid hierarchy within the memory limit minus `vectors_bytes`.
///
/// # Errors
/// Fails if the matrix is rejected or memory is insufficient, and without a reason on cancellation.
pub(super) fn build_hierarchy(
    method: MethodName,
    symmetry: Symmetry,
    vectors_bytes: u64,
    problem: &Problem,
) -> Result<(Hierarchy, Preparation), Option<StopReason>> {
    let limit_bytes = problem.max_memory_bytes.saturating_sub(vectors_bytes);
    let result = Hierarchy::build_cancellable(problem.rows, symmetry, limit_bytes, problem.cancel);
    let hierarchy = result.map_err(|error| stop_reason(error, method, vectors_bytes, problem))?;
    let description = describe(&hierarchy);
    let work = Hierarchy::build_work(problem.rows.values().len() as u64);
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

fn stop_reason(
    error: AmgError,
    method: MethodName,
    vectors_bytes: u64,
    problem: &Problem,
) -> Option<StopReason> {
    let unsuitable = |error: AmgError| StopReason::Unsuitable {
        preconditioner: PreconditionerName::Amg,
        evidence: error.to_string(),
    };
    Some(match error {
        AmgError::Cancelled => return None,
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
