//! A factorization that follows the live system: applies pending updates along elimination tree
//! paths, solves, and checks the residual.

use super::build::factorization_work;
use super::{FactorUpdateGoal, entry_work, prepared};
use crate::direct::updatable::{FactorUpdateError, FactorUpdateForecast, UpdatableFactor};
use crate::live::report::{StrategyError, WorkEnd, WorkReport};
use crate::live::system::LiveSystem;
use crate::live::system::change_log::ChangeLog;
use crate::sparse::kernel;
use crate::types::outcome::Work;

/// The cost of one changed entry of `A`, in passes over its elimination tree path: both triangles
/// are read and written.
const CHANGE_PASSES: f64 = 4.0;

/// The estimated relative error of the factor above which it is refactorized.
const MAX_ERROR_GROWTH: f64 = 1e-7;

/// Maximum number of iterative refinement steps after one solve with the updatable factorization.
const MAX_CORRECTIONS: u32 = 6;

/// An updatable factorization of `A`, with the changes of `A` and `b` that have not been applied to
/// it yet.
#[derive(Debug)]
pub(super) struct LiveFactor {
    pub factor: Box<UpdatableFactor>,
    pub forecast: FactorUpdateForecast,
    pub pending: ChangeLog,
    /// Whether this factor has settled the system at least once.
    pub has_solved: bool,
    /// The sum of the absolute changes of `ln |det A|` since `‖A⁻¹‖` was estimated with this factor.
    /// Infinite before the first estimate.
    pub change_since_probe: f64,
}

/// Creates the log of pending updates for a factor. The log stops tracking entries of `A` once
/// refactorizing is cheaper than applying them, and entries of `b` once a full pass over `L` is
/// cheaper.
pub(super) fn new_change_log(forecast: &FactorUpdateForecast) -> ChangeLog {
    let path_entries = forecast.mean_path_entries;
    let refactorization = factorization_work(forecast).nonzeros as f64 + 25e3;
    let max_entries = refactorization / (CHANGE_PASSES * path_entries);
    let max_rhs = 1.0 + forecast.entries as f64 / path_entries;
    ChangeLog::with_limits(max_entries as usize, max_rhs as usize)
}

/// How far a factorization got in absorbing the pending changes of `A` and `b`: it applied all,
/// reached the work limit, or rejected one.
pub(super) enum CatchUp {
    Complete(Work),
    /// The work limit was reached while applying updates to the factorization. Some may still be
    /// pending.
    Partial(Work),
    Rejected(FactorUpdateError, Work),
}

impl LiveFactor {
    pub fn needs_refactor(&self) -> bool {
        self.pending.is_invalid || self.factor.estimated_error() > MAX_ERROR_GROWTH
    }

    /// Returns the predicted number of entries touched until the system is settled: the pending
    /// updates plus one pass over the factor.
    pub fn work(&self) -> u64 {
        let ChangeLog { entries, rhs, is_rhs_invalid, .. } = &self.pending;
        let changes = CHANGE_PASSES * entries.len() as f64 + rhs.len() as f64;
        let passes = 1 + u64::from(*is_rhs_invalid);
        (changes * self.forecast.mean_path_entries) as u64 + passes * self.forecast.entries
    }

    pub fn memory_bytes(&self) -> u64 {
        self.factor.memory_bytes() + self.pending.memory_bytes()
    }

    /// Applies pending updates to the factor. Stops early if the factor rejects one, or if the
    /// updates of `A` have touched `max_entries` entries. Updates of `b` are not limited.
    pub fn apply_pending(&mut self, system: &LiveSystem, max_entries: u64) -> CatchUp {
        let mut touched = 0;
        while let Some(((row, col), old)) = self.pending.entries.pop_first() {
            let (row, col) = (row as usize, col as usize);
            match self.factor.update_entry(row, col, system.matrix().value(row, col) - old) {
                Ok(result) => {
                    touched += (CHANGE_PASSES * result.touched_entries as f64) as u64;
                    self.change_since_probe += result.determinant_ratio.abs().ln().abs();
                }
                Err(error) => return CatchUp::Rejected(error, entry_work(touched)),
            }
            if touched >= max_entries {
                return CatchUp::Partial(entry_work(touched));
            }
        }
        if self.pending.is_rhs_invalid {
            if self.factor.replace_rhs(system.rhs()).is_err() {
                unreachable!("the order of a live system never changes");
            }
            touched += self.forecast.entries;
            self.pending.is_rhs_invalid = false;
        }
        while let Some((row, old)) = self.pending.rhs.pop_first() {
            match self.factor.update_rhs(row as usize, system.rhs()[row as usize] - old) {
                Ok(entries) => touched += entries,
                Err(error) => return CatchUp::Rejected(error, entry_work(touched)),
            }
        }
        CatchUp::Complete(entry_work(touched))
    }

    /// Solves, then refines `x` until it is backward stable and meets the goal, or is accurate to
    /// working precision. Returns the report and the final residual norm. If refinement fails with
    /// an updated factor, schedules a refactorization.
    ///
    /// # Errors
    /// Refinement did not converge, although the factor has no accumulated update error.
    pub fn settle(
        &mut self,
        system: &mut LiveSystem,
        goal: FactorUpdateGoal,
        mut work: Work,
    ) -> Result<(WorkReport, Option<f64>), StrategyError> {
        let measure_entries = 2 * system.matrix().nonzeros() as u64 + 4 * system.order() as u64;
        let (before, norm_before) = (system.copy_x(), system.residual_norm());
        let mut x = vec![0.0; system.order()];
        work += entry_work(self.forecast.entries + measure_entries);
        let is_finite = self.factor.solution(&mut x).is_ok() && system.replace_x(&x).is_ok();
        let is_accurate = |system: &LiveSystem| {
            system.residual_norm() <= goal.threshold && system.is_backward_stable()
        };
        let mut is_done = is_finite && !goal.is_near_floor && is_accurate(system);
        if is_finite && !is_done {
            // Incremental updates of b leave rounding errors in the forward solve. Start the next
            // solve without them.
            self.factor
                .replace_rhs(system.rhs())
                .expect("the order of a live system never changes");
            for _ in 0..MAX_CORRECTIONS {
                work += entry_work(2 * self.forecast.entries + 2 * measure_entries);
                let Some(correction) = self.refine(system, &mut x) else { break };
                is_done = is_accurate(system) || correction <= f64::EPSILON * kernel::max_abs(&x);
                if is_done {
                    break;
                }
            }
        }
        let reached = system.residual_norm();
        if is_done {
            self.has_solved = true;
            return Ok((WorkReport { work, end: WorkEnd::Settled }, Some(reached)));
        }
        if reached > norm_before || reached.is_nan() {
            system.write_x(&before);
        }
        let final_norm = Some(system.residual_norm());
        if self.factor.estimated_error() > 0.0 {
            // Rounding errors from updating the factor may be the cause, so refactorize before
            // giving up.
            self.pending.invalidate();
            let description = "the updated factor has lost accuracy; refactorization is needed";
            return Ok((prepared(description.to_owned(), work), final_norm));
        }
        let reason = format!("iterative refinement did not converge (residual norm {reached:.3e})");
        Err(StrategyError::NoFactorUpdate { reason })
    }

    /// Performs one step of iterative refinement with an extended-precision residual. Returns the
    /// ∞-norm of the correction, or `None` if it is not finite.
    fn refine(&mut self, system: &mut LiveSystem, x: &mut [f64]) -> Option<f64> {
        let mut correction = system.accurate_residual(x);
        self.factor.solve_correction(&mut correction).ok()?;
        kernel::add_scaled(x, 1.0, &correction);
        system.replace_x(x).ok()?;
        Some(kernel::max_abs(&correction))
    }
}
