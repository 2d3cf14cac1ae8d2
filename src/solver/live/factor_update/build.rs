//! The set-ups of a path: its plan, its factor, and the factor made anew. Pure functions of a matrix, run
//! on the live one or, in the background, on a snapshot of it.

use super::{MAX_FLOPS, entry_work};
use crate::direct::separator;
use crate::direct::updatable::{
    FactorUpdateForecast, FactorUpdateLimits, FactorUpdatePlan, FactorizationError, UpdatableFactor,
};
use crate::method::graph_shape::Diameter;
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;
use crate::types::outcome::{Preparation, Work};

/// Operations that take as long as touching one entry.
pub(super) const FLOPS_PER_ENTRY: f64 = 4.0;

/// Entries touched, in passes over `A`, by ordering and counting.
pub(super) const PLAN_PASSES: u64 = 60;

/// Bytes that ordering and counting take for each entry of `A` and for each row, about.
const ORDERING_ENTRY_BYTES: u64 = 36;
const ORDERING_ROW_BYTES: u64 = 64;

/// What is to be set up next.
#[derive(Debug)]
pub(crate) enum FactorUpdateTask {
    Plan(FactorUpdateLimits),
    Factor(Box<FactorUpdatePlan>),
    /// The same structure, other values. The factor that it had is outdated.
    Refactor(Box<UpdatableFactor>, FactorUpdateForecast),
}

/// What was set up.
#[derive(Debug)]
pub(crate) enum FactorUpdateOutput {
    Plan(Box<FactorUpdatePlan>),
    Factor(Box<UpdatableFactor>, FactorUpdateForecast),
}

impl FactorUpdateTask {
    /// Sets up for the matrix `rows` and the right-hand side `rhs`.
    ///
    /// # Errors
    /// See [`FactorizationError`]; `Unwanted` as soon as the flag is set during a factorisation. An ordering
    /// cannot be left off.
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
                let description =
                    format!("path engine: {entries} entries, {negative} negative pivots");
                let work = factorization_work(&forecast);
                let output = FactorUpdateOutput::Factor(Box::new(factor), forecast);
                Ok((output, Preparation { description, work }))
            }
            Self::Refactor(mut factor, forecast) => {
                factor.refactorize_cancellable(rows, rhs, cancel)?;
                let description = "path engine: factorised anew".to_owned();
                let work = factorization_work(&forecast);
                Ok((
                    FactorUpdateOutput::Factor(factor, forecast),
                    Preparation { description, work },
                ))
            }
        }
    }

    /// What it is foreseen to take.
    pub fn work(&self, nonzeros: u64) -> Work {
        match self {
            Self::Plan(_) => entry_work(PLAN_PASSES * nonzeros),
            Self::Factor(plan) => factorization_work(&plan.forecast()),
            Self::Refactor(_, forecast) => factorization_work(forecast),
        }
    }

    /// Bytes that it holds at its peak, what it has been given included.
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
    let description =
        format!("plan of a path engine: {entries} entries, {mean_path_entries:.0} on a path");
    let work = entry_work(PLAN_PASSES * rows.values.len() as u64);
    Ok((FactorUpdateOutput::Plan(Box::new(plan)), Preparation { description, work }))
}

/// Bytes that a plan takes while it is made.
pub(super) fn ordering_bytes(order: usize, nonzeros: usize) -> u64 {
    ORDERING_ENTRY_BYTES * nonzeros as u64 + ORDERING_ROW_BYTES * order as u64
}

/// Bytes of a plan that has no factor yet.
pub(super) fn plan_bytes(forecast: &FactorUpdateForecast) -> u64 {
    forecast.memory_bytes / 2
}

pub(super) fn factorization_work(forecast: &FactorUpdateForecast) -> Work {
    let nonzeros = (forecast.flops / FLOPS_PER_ENTRY) as u64 + 6 * forecast.entries;
    Work { nonzeros, flops: forecast.flops as u64 }
}

/// Refuses a graph that is so wide that the ordering alone would take long.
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
