//! The setup steps of the factor update strategy: symbolic planning, factorization and
//! refactorization.
//!
//! They are pure functions of a matrix, so they can run on the live matrix or, in the background,
//! on a snapshot.

use super::{MAX_FLOPS, entry_work};
use crate::direct::separator;
use crate::direct::updatable::{
    FactorUpdateForecast, FactorUpdateLimits, FactorUpdatePlan, FactorizationError, UpdatableFactor,
};
use crate::method::graph_shape::Diameter;
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;
use crate::types::outcome::{Preparation, Work};

/// Floating-point operations that take as long as touching one matrix entry.
const FLOPS_PER_ENTRY: f64 = 4.0;

/// The cost of the ordering and the symbolic analysis, in passes over `A`.
pub(super) const PLAN_PASSES: u64 = 60;

/// Approximate memory for the ordering and the symbolic analysis, in bytes per entry of `A` and per
/// row.
const ORDERING_ENTRY_BYTES: u64 = 36;
const ORDERING_ROW_BYTES: u64 = 64;

/// The next step in building an updatable factorization of `A`: ordering and symbolic analysis,
/// numeric factorization, or refactorization.
#[derive(Debug)]
pub(crate) enum FactorUpdateTask {
    Plan(FactorUpdateLimits),
    Factor(Box<FactorUpdatePlan>),
    /// Refactorizes an outdated factor: same sparsity pattern, new values.
    Refactor(Box<UpdatableFactor>, FactorUpdateForecast),
}

/// What a [`FactorUpdateTask`] produced: a symbolic plan for factorizing `A`, or the numeric factor
/// with its predicted size and cost.
#[derive(Debug)]
pub(crate) enum FactorUpdateOutput {
    Plan(Box<FactorUpdatePlan>),
    Factor(Box<UpdatableFactor>, FactorUpdateForecast),
}

impl FactorUpdateTask {
    /// Runs the setup step for the matrix `rows` and the right-hand side `rhs`.
    ///
    /// # Errors
    /// See [`FactorizationError`]. A factorization stops as soon as `cancel` is set. An ordering
    /// cannot be cancelled.
    pub fn run(
        self,
        rows: Rows,
        rhs: &[f64],
        cancel: &CancelToken,
    ) -> Result<(FactorUpdateOutput, Preparation), FactorizationError> {
        match self {
            Self::Plan(limits) => plan(rows, limits),
            Self::Factor(plan) => {
                let forecast = plan.forecast();
                let factor = UpdatableFactor::factorize_cancellable(*plan, rows, rhs, cancel)?;
                let negative = factor.negative_pivots();
                let entries = forecast.entries;
                let description = format!(
                    "updatable factorization (entries: {entries}, negative pivots: {negative})"
                );
                let work = factorization_work(&forecast);
                let output = FactorUpdateOutput::Factor(Box::new(factor), forecast);
                Ok((output, Preparation { description, work }))
            }
            Self::Refactor(mut factor, forecast) => {
                factor.refactorize_cancellable(rows, rhs, cancel)?;
                let description = "updatable factorization recomputed".to_owned();
                let work = factorization_work(&forecast);
                Ok((
                    FactorUpdateOutput::Factor(factor, forecast),
                    Preparation { description, work },
                ))
            }
        }
    }

    /// Returns the predicted work of this ordering or factorization, for a matrix with `nonzeros`
    /// entries.
    pub fn work(&self, nonzeros: u64) -> Work {
        match self {
            Self::Plan(_) => entry_work(PLAN_PASSES * nonzeros),
            Self::Factor(plan) => factorization_work(&plan.forecast()),
            Self::Refactor(_, forecast) => factorization_work(forecast),
        }
    }

    /// Returns the peak memory of this ordering or factorization in bytes, including its inputs.
    pub fn peak_bytes(&self, order: usize, nonzeros: usize) -> u64 {
        match self {
            Self::Plan(_) => ordering_bytes(order, nonzeros),
            Self::Factor(plan) => plan.forecast().peak_bytes,
            Self::Refactor(_, forecast) => forecast.peak_bytes,
        }
    }
}

impl FactorUpdateOutput {
    pub fn memory_bytes(&self) -> u64 {
        match self {
            Self::Plan(plan) => plan_bytes(&plan.forecast()),
            Self::Factor(factor, _) => factor.memory_bytes(),
        }
    }
}

fn plan(
    rows: Rows,
    limits: FactorUpdateLimits,
) -> Result<(FactorUpdateOutput, Preparation), FactorizationError> {
    reject_wide(rows)?;
    let plan = FactorUpdatePlan::new(rows, limits)?;
    let FactorUpdateForecast { entries, mean_path_entries, .. } = plan.forecast();
    let description = format!(
        "plan for an updatable factorization (entries: {entries}, mean per update: \
             {mean_path_entries:.0})"
    );
    let work = entry_work(PLAN_PASSES * rows.values.len() as u64);
    Ok((FactorUpdateOutput::Plan(Box::new(plan)), Preparation { description, work }))
}

/// Returns the approximate peak memory of the ordering and symbolic analysis of `A`, in bytes.
pub(super) fn ordering_bytes(order: usize, nonzeros: usize) -> u64 {
    ORDERING_ENTRY_BYTES * nonzeros as u64 + ORDERING_ROW_BYTES * order as u64
}

/// Returns the approximate size in bytes of a symbolic factorization plan: half that of the
/// finished factor.
pub(super) fn plan_bytes(forecast: &FactorUpdateForecast) -> u64 {
    forecast.memory_bytes / 2
}

pub(super) fn factorization_work(forecast: &FactorUpdateForecast) -> Work {
    let nonzeros = (forecast.flops / FLOPS_PER_ENTRY) as u64 + 6 * forecast.entries;
    Work { nonzeros, flops: forecast.flops as u64 }
}

/// Rejects a matrix whose graph has separators so large that even the ordering would be slow.
fn reject_wide(rows: Rows) -> Result<(), FactorizationError> {
    let order = rows.count();
    let flops = match Diameter::estimate(rows) {
        Diameter::Small => Diameter::small_diameter_factor_flops(order),
        Diameter::Medium | Diameter::Large if order < separator::MIN_ORDER => return Ok(()),
        Diameter::Medium | Diameter::Large => {
            let max_width = (3.0 * MAX_FLOPS / separator::FRONT_COST_FACTOR).cbrt();
            separator::FRONT_COST_FACTOR / 3.0
                * (separator::estimate_front_fast(rows, max_width as usize) as f64).powi(3)
        }
    };
    match flops > MAX_FLOPS {
        true => Err(FactorizationError::OutOfWorkBudget { flops, limit: MAX_FLOPS }),
        false => Ok(()),
    }
}
