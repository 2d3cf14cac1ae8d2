//! The preparation of a matrix that is not in the cache: what it inherits, the plan, and its execution.

use std::sync::Arc;

use super::Reuse;
use super::demand::Demand;
use super::entry::{Entry, State};
use super::inheritance::{Inheritance, known_null_vector};
use crate::direct::{
    EliminationOrder, Factor, FactorCost, FactorError, FactorOptions, FactorWorkspace, Recomputed,
};
use crate::factorization::factored::Inverse;
use crate::factorization::factors::Factors;
use crate::factorization::options::FactorizationOptions;
use crate::factorization::stored::StoredMatrix;
use crate::planner::Plan;
use crate::sparse::size::MatrixSize;
use crate::sparse::view::MatrixView;
use crate::types::cancel::CancelToken;

/// What [`prepare`] has made of a matrix.
pub(super) struct Prepared {
    pub inverse: Inverse,
    pub state: State,
    pub reuse: Reuse,
}

/// Prepares `stored` for the `demand`, and reuses `earlier` in the way that the planner chooses.
///
/// # Errors
/// Fails only if `cancel` is triggered.
pub(super) fn prepare(
    earlier: Option<Entry>,
    stored: &StoredMatrix,
    demand: Demand,
    options: FactorizationOptions,
    cancel: &CancelToken,
) -> Result<Prepared, FactorError> {
    let matrix = stored.view();
    if let Demand::Cholesky(order) = demand {
        return Ok(Prepared::cholesky(earlier, matrix, order, options, cancel));
    }
    if let Some(null_vector) = known_null_vector(earlier.as_ref(), matrix) {
        let analysis = earlier.and_then(|entry| entry.factored.analysis().cloned());
        return Ok(Prepared::singular(analysis.unwrap_or_default(), null_vector));
    }

    let inheritance = Inheritance::new(earlier, stored, options.max_memory_bytes);
    let costs = inheritance.costs(matrix, demand);
    let plan = costs.plan();
    // A caller that needs a factor tries again, because it may have raised the memory limit.
    if matrix.order() == 0 || plan == Plan::Iterate && costs.iteration.is_finite() {
        let solves = demand.solves() + inheritance.solves;
        return Ok(Prepared::iterated(inheritance.analysis, costs.factor, solves));
    }

    let options = FactorOptions {
        max_work: costs.iteration,
        retains_ordering: demand.work().is_some(),
        skips_null_space: true,
        ..options.for_factor()
    };
    factorize(inheritance, plan, matrix, demand, options, cancel)
}

/// Updates the inherited factor if that is the `plan`, and factorizes unless that suffices.
fn factorize(
    inheritance: Inheritance,
    plan: Plan,
    matrix: MatrixView,
    demand: Demand,
    options: FactorOptions,
    cancel: &CancelToken,
) -> Result<Prepared, FactorError> {
    let mut shared = inheritance.analysis.unwrap_or_default();
    let factor = Arc::make_mut(&mut shared);
    factor.options = options;
    match (plan, inheritance.changes, matrix.real_rows()) {
        (Plan::Update, Some(changes), Some(rows)) => factor.update(&changes, rows),
        _ => factor.invalidate(),
    }

    let completed = match demand.work() {
        None => factor.complete(matrix, &mut FactorWorkspace::default(), cancel),
        Some(work) => complete_within(factor, matrix, work, cancel),
    };

    let solves = demand.solves() + inheritance.solves;
    match completed {
        Ok(Recomputed::Nothing) => Ok(Prepared::factorized(shared, Reuse::Update)),
        Ok(Recomputed::Values) if inheritance.was_factorized => {
            Ok(Prepared::factorized(shared, Reuse::Analysis))
        }
        Ok(Recomputed::Values | Recomputed::Analysis) => {
            Ok(Prepared::factorized(shared, Reuse::Nothing))
        }
        Err(FactorError::Singular(_)) => {
            // An exact zero pivot leaves no factor. It typically comes from rows that sum to 0.
            let guess =
                factor.null_vector(matrix).unwrap_or_else(|| vec![1.0; matrix.real_order()]);
            Ok(Prepared::singular(shared, guess.into()))
        }
        Err(FactorError::TooExpensive(cost)) => {
            Ok(Prepared::iterated(options.retains_ordering.then_some(shared), cost, solves))
        }
        Err(FactorError::OutOfMemory { .. }) => {
            Ok(Prepared::iterated(None, FactorCost::UNAVAILABLE, solves))
        }
        Err(error @ FactorError::Cancelled) => Err(error),
    }
}

/// Makes `factor` ready within `max_work`. The first ordering is free.
///
/// # Errors
/// [`FactorError::TooExpensive`] has the cost of the next step, and of any factor that has failed its test.
fn complete_within(
    factor: &mut Factor,
    matrix: MatrixView,
    max_work: f64,
    cancel: &CancelToken,
) -> Result<Recomputed, FactorError> {
    let size = MatrixSize::from(matrix);
    let workspace = &mut FactorWorkspace::default();
    let mut recomputed = Recomputed::Nothing;
    let mut spent = 0.0;
    while !factor.is_ready() {
        let next = factor.cost(size).unwrap_or(FactorCost::least(size));
        if recomputed != Recomputed::Nothing || factor.cost(size).is_some() {
            spent += next.setup;
            if spent + next.solve > max_work {
                return Err(FactorError::TooExpensive(FactorCost { setup: spent, ..next }));
            }
        }
        recomputed = recomputed.max(factor.take_step(matrix, workspace, cancel)?);
    }
    Ok(recomputed)
}

impl Prepared {
    /// Computes a Cholesky factor with the analysis of `earlier`. It is never updated, because an
    /// update does not check the signs of the pivots.
    fn cholesky(
        earlier: Option<Entry>,
        matrix: MatrixView,
        order: &EliminationOrder,
        options: FactorizationOptions,
        cancel: &CancelToken,
    ) -> Self {
        let fits = |factor: &Arc<Factor>| {
            factor.peak_bytes().is_some_and(|bytes| bytes <= options.max_memory_bytes)
        };
        let analysis = earlier.and_then(|entry| entry.factored.analysis().cloned()).filter(fits);
        let reuse = if analysis.is_some() { Reuse::Analysis } else { Reuse::Nothing };
        let factor = analysis.unwrap_or_else(|| Arc::new(Factor::cholesky(order.clone())));

        let workspace = &mut FactorWorkspace::default();
        let inverse = Inverse::new(matrix, Some(factor), options, workspace, cancel);
        let has_failed = matches!(inverse, Inverse::Failed(..));
        Self { inverse, state: if has_failed { State::Rejected } else { State::Factorized }, reuse }
    }

    fn factorized(factor: Arc<Factor>, reuse: Reuse) -> Self {
        Self { inverse: Inverse::Direct(Factors::new(factor)), state: State::Factorized, reuse }
    }

    fn iterated(analysis: Option<Arc<Factor>>, factor: FactorCost, solves: f64) -> Self {
        Self {
            inverse: Inverse::Iterative(analysis),
            state: State::Iterated { factor, solves },
            reuse: Reuse::Nothing,
        }
    }

    fn singular(factor: Arc<Factor>, null_vector: Arc<[f64]>) -> Self {
        let inverse = Inverse::Failed(factor, FactorError::Singular(vec![]).into());
        Self { inverse, state: State::Singular(null_vector), reuse: Reuse::Nothing }
    }
}
