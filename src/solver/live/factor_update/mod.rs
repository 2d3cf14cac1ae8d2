//! The factor update strategy: factorizes `A` on demand, then keeps the factor current by applying
//! each update along its elimination tree path, just before `x` is needed.
//!
//! This module tracks the setup stage and the backoff after a failed setup. The factor itself is in
//! `direct::updatable`.

mod build;
mod dual;
mod live_factor;

use crate::direct;
use crate::direct::updatable::{
    FactorUpdateError, FactorUpdateLimits, FactorUpdatePlan, FactorizationError,
};
use crate::live::report::{StrategyError, WorkEnd, WorkReport};
use crate::live::system::change_log::ChangeLog;
use crate::live::system::{EntryChange, LiveSystem, RhsChange};
use crate::types::cancel::CancelToken;
use crate::types::outcome::{Preparation, Work};

pub(crate) use build::{FactorUpdateOutput, FactorUpdateTask};
use live_factor::{CatchUp, LiveFactor, new_change_log};

/// Maximum floating-point operations for one factorization of a live system: about ten seconds.
const MAX_FLOPS: f64 = 3e10;

/// The base number of entries that must change before a rejected or useless setup is retried. The
/// wait doubles with each failure, up to the number of entries of `A`, and is reset when a factor
/// settles the system.
const MIN_RETRY_CHANGES: u64 = 64;

/// The wait before a failed factorization is retried may always grow to this many changed entries,
/// even if `A` has fewer nonzeros.
const MIN_RETRY_CAP: u64 = 1_024;

/// `‖A⁻¹‖` is estimated again once updates have changed `ln |det A|` by this much. An update that
/// makes `A` nearly singular shrinks the determinant by as much as the norm grows.
const MAX_CHANGE_PER_PROBE: f64 = 0.5;

/// How far the updatable factorization of `A` has been built: not at all, symbolically, completely,
/// or postponed after a failure. It is `Unplanned` while a setup runs in the background.
#[derive(Debug)]
enum Stage {
    Unplanned,
    Planned(Box<FactorUpdatePlan>),
    Ready(Box<LiveFactor>),
    /// Building the factorization failed or was useless. `changed` counts the entries of `A`
    /// changed since then; at `retry_after` it may be tried again.
    BackedOff {
        changed: u64,
    },
}

/// The accuracy that a solve with the factorization has to reach.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FactorUpdateGoal {
    /// The residual norm that settles the system.
    pub threshold: f64,
    /// Whether the update tolerance asks for a residual near the rounding floor, so that `x` needs
    /// extended-precision refinement.
    pub is_near_floor: bool,
}

/// The strategy that keeps a changing system solved by updating a factorization of `A`. Holds the
/// factor, its memory and work limits, and the backoff after a failed factorization.
#[derive(Debug)]
pub(crate) struct FactorUpdate {
    stage: Stage,
    limits: FactorUpdateLimits,
    retry_after: u64,
    max_retry_after: u64,
    /// Whether most values of `A` have ever changed at once, as in Newton's method.
    has_seen_bulk_change: bool,
}

impl FactorUpdate {
    /// Creates the factor update strategy for a matrix with `nonzeros` entries. Nothing is
    /// factorized yet.
    pub fn new(max_memory_bytes: u64, nonzeros: usize) -> Self {
        let limits = FactorUpdateLimits { max_memory_bytes, max_flops: MAX_FLOPS };
        let max_retry_after = MIN_RETRY_CAP.max(nonzeros as u64);
        Self {
            stage: Stage::Unplanned,
            limits,
            retry_after: MIN_RETRY_CHANGES,
            max_retry_after,
            has_seen_bulk_change: false,
        }
    }

    pub fn limit_memory(&mut self, max_bytes: u64) {
        self.limits.max_memory_bytes = self.limits.max_memory_bytes.min(max_bytes.max(1));
    }

    pub fn is_ready(&self) -> bool {
        matches!(self.stage, Stage::Ready(_))
    }

    pub fn expect_bulk_changes(&mut self) {
        self.has_seen_bulk_change = true;
    }

    /// Returns whether this strategy is known to beat the direct solver on a matrix with `nonzeros`
    /// entries, so that their measured times need not be compared. On sparse factors it solves and
    /// refactorizes faster, and bulk changes make its setup worthwhile at once.
    pub fn beats_direct_solver(&self, nonzeros: usize) -> bool {
        let max_flops = FactorUpdateLimits::SPARSE_FLOPS_PER_ENTRY * nonzeros as f64;
        match &self.stage {
            Stage::Ready(ready) => ready.forecast.flops <= max_flops,
            Stage::Planned(plan) => self.has_seen_bulk_change && plan.forecast().flops <= max_flops,
            Stage::Unplanned => self.has_seen_bulk_change,
            Stage::BackedOff { .. } => false,
        }
    }

    /// Estimates `‖A⁻¹‖` with one solve. Returns `None` without a factorization, or if the previous
    /// estimate still applies.
    pub fn new_inverse_norm(&mut self, order: usize) -> Option<f64> {
        let Stage::Ready(ready) = &mut self.stage else { return None };
        if ready.change_since_probe < MAX_CHANGE_PER_PROBE {
            return None;
        }
        ready.change_since_probe = 0.0;
        Some(direct::estimate_inverse_norm(order, |r| {
            if ready.factor.solve_correction(r).is_err() {
                r.fill(f64::INFINITY);
            }
        }))
    }

    pub fn rhs_changed(&mut self, change: &RhsChange) {
        if let Stage::Ready(ready) = &mut self.stage {
            ready.pending.rhs_changed(change);
        }
    }

    pub fn entry_changed(&mut self, change: &EntryChange) {
        let is_futile = match &mut self.stage {
            Stage::Ready(ready) => {
                ready.pending.entry_changed(change);
                ready.pending.is_invalid && !ready.has_solved
            }
            Stage::Planned(plan) => change.is_new && !plan.is_in_pattern(change.row, change.col),
            Stage::BackedOff { .. } | Stage::Unplanned => false,
        };
        self.count_changes(1);
        if is_futile {
            self.back_off();
        }
    }

    pub fn rhs_replaced(&mut self) {
        if let Stage::Ready(ready) = &mut self.stage {
            ready.pending.invalidate_rhs();
        }
    }

    /// Records that `count` stored entries of `A` were overwritten, which takes a refactorization.
    pub fn values_replaced(&mut self, count: u64) {
        if let Stage::Ready(ready) = &mut self.stage {
            ready.pending.invalidate();
        }
        self.count_changes(count);
    }

    /// Ends the backoff once enough entries of `A` have changed.
    fn count_changes(&mut self, count: u64) {
        if let Stage::BackedOff { changed } = &mut self.stage {
            *changed += count;
            if *changed >= self.retry_after {
                self.stage = Stage::Unplanned;
            }
        }
    }

    /// Records a failed or useless setup, and doubles the number of entries that must change before
    /// the next attempt, up to `max_retry_after`. An update storm that outpaces every setup thus
    /// eventually pays for only one per nnz changed entries.
    pub fn back_off(&mut self) {
        self.stage = Stage::BackedOff { changed: 0 };
        self.retry_after = self.retry_after.saturating_mul(2).min(self.max_retry_after);
    }

    /// Returns the predicted work of solving with the updatable factor, and of any ordering or
    /// factorization needed first. `None` during the backoff after a failure.
    pub fn predicted_work(&self, system: &LiveSystem) -> Option<(Work, Work)> {
        let (n, nonzeros) = (system.order() as u64, system.matrix().nonzeros() as u64);
        let measure_entries = nonzeros + 4 * n;
        match &self.stage {
            Stage::BackedOff { .. } => None,
            Stage::Unplanned => {
                // Roughly the size of the factor of a planar graph under nested dissection.
                let entries = n * (2 + 2 * u64::from(n.max(2).ilog2()));
                let setup = entry_work(build::PLAN_PASSES * nonzeros);
                Some((entry_work(entries + measure_entries), setup))
            }
            Stage::Planned(plan) => {
                let forecast = plan.forecast();
                Some((
                    entry_work(forecast.entries + measure_entries),
                    build::factorization_work(&forecast),
                ))
            }
            Stage::Ready(ready) => {
                let setup = match ready.needs_refactor() {
                    true => build::factorization_work(&ready.forecast),
                    false => Work::default(),
                };
                Some((entry_work(ready.work() + measure_entries), setup))
            }
        }
    }

    /// Returns the additional memory that the next factorization or refactorization needs at its
    /// peak, in bytes, or 0 if neither is next.
    pub fn next_step_bytes(&self) -> u64 {
        match &self.stage {
            Stage::Planned(plan) => plan.forecast().peak_bytes,
            Stage::Ready(ready) if ready.needs_refactor() => {
                ready.forecast.peak_bytes - ready.forecast.memory_bytes
            }
            Stage::Ready(_) | Stage::Unplanned | Stage::BackedOff { .. } => 0,
        }
    }

    pub fn memory_bytes(&self) -> u64 {
        match &self.stage {
            Stage::Ready(ready) => ready.memory_bytes(),
            Stage::Planned(plan) => build::plan_bytes(&plan.forecast()),
            Stage::Unplanned | Stage::BackedOff { .. } => 0,
        }
    }

    /// Orders or factorizes `A` if that is needed. Otherwise applies pending updates to the factor
    /// and solves with it. Also returns the residual norm if `x` was recomputed.
    pub fn work(
        &mut self,
        system: &mut LiveSystem,
        goal: FactorUpdateGoal,
        max_entries: u64,
        cancel: &CancelToken,
    ) -> (WorkReport, Option<f64>) {
        if let Some(task) = self.take_task() {
            system.merge();
            let built = task.run(system.matrix().stored_rows(), system.rhs(), cancel);
            return (self.install(built, None), None);
        }
        let outcome = match &mut self.stage {
            Stage::Ready(ready) => Self::solve(ready, system, goal, max_entries),
            Stage::BackedOff { .. } | Stage::Planned(_) | Stage::Unplanned => {
                let reason = "a recent factorization attempt failed".to_owned();
                let end = WorkEnd::Failed(StrategyError::NoFactorUpdate { reason });
                return (WorkReport { work: Work::default(), end }, None);
            }
        };
        let (result, norm) = match outcome {
            Ok(SolveOutcome::Valid(result, norm)) => {
                self.update_backoff(&result);
                return (result, norm);
            }
            Ok(SolveOutcome::OutsideFill(work)) => {
                let has_solved = matches!(&self.stage, Stage::Ready(ready) if ready.has_solved);
                let description = "a new entry lies outside the factor's sparsity pattern; a new ordering is needed";
                match has_solved {
                    true => self.stage = Stage::Unplanned,
                    false => self.back_off(),
                }
                (prepared(description.to_owned(), work), None)
            }
            Err(error) => {
                self.back_off();
                (WorkReport { work: Work::default(), end: WorkEnd::Failed(error) }, None)
            }
        };
        (result, norm)
    }

    fn update_backoff(&mut self, result: &WorkReport) {
        if result.end == WorkEnd::Settled {
            self.retry_after = MIN_RETRY_CHANGES;
        }
        if matches!(&self.stage, Stage::Ready(ready) if ready.needs_refactor() && !ready.has_solved)
        {
            self.back_off();
        }
    }

    fn solve(
        ready: &mut LiveFactor,
        system: &mut LiveSystem,
        goal: FactorUpdateGoal,
        max_entries: u64,
    ) -> Result<SolveOutcome, StrategyError> {
        match ready.apply_pending(system, max_entries) {
            CatchUp::Complete(work) => {
                let (result, norm) = ready.settle(system, goal, work)?;
                Ok(SolveOutcome::Valid(result, norm))
            }
            CatchUp::Partial(work) => {
                Ok(SolveOutcome::Valid(WorkReport { work, end: WorkEnd::Paused }, None))
            }
            CatchUp::Rejected(FactorUpdateError::OutsideFill { .. }, work) => {
                Ok(SolveOutcome::OutsideFill(work))
            }
            CatchUp::Rejected(_, work) => {
                ready.pending.invalidate();
                let description =
                    "the factor could not absorb an update; refactorization is needed";
                Ok(SolveOutcome::Valid(prepared(description.to_owned(), work), None))
            }
        }
    }

    /// Returns whether an ordering or factorization is needed and can run in the background: it
    /// must fit in the memory limit together with a copy of the system.
    pub fn can_detach(&self, system: &LiveSystem, snapshot_bytes: u64) -> bool {
        let needed_bytes = match &self.stage {
            Stage::Unplanned => build::ordering_bytes(system.order(), system.matrix().nonzeros()),
            Stage::Planned(plan) => plan.forecast().peak_bytes,
            Stage::Ready(ready) if ready.needs_refactor() => ready.forecast.peak_bytes,
            Stage::Ready(_) | Stage::BackedOff { .. } => return false,
        };
        needed_bytes.saturating_add(snapshot_bytes) <= self.limits.max_memory_bytes
    }

    /// Takes the next setup step, to run on a snapshot, and returns it with an empty log for the
    /// updates that arrive meanwhile. Returns `None` if no setup is needed.
    pub fn detach(&mut self, nonzeros: usize) -> Option<(FactorUpdateTask, ChangeLog)> {
        let task = self.take_task()?;
        let change_log = match &task {
            FactorUpdateTask::Plan(_) => ChangeLog::for_snapshot(nonzeros),
            FactorUpdateTask::Factor(plan) => new_change_log(&plan.forecast()),
            FactorUpdateTask::Refactor(_, forecast) => new_change_log(forecast),
        };
        Some((task, change_log))
    }

    /// Installs the result of a background setup. A factor catches up with `change_log` on its next
    /// use, or is dropped if refactorizing would be cheaper.
    pub fn install_setup(
        &mut self,
        built: Result<(FactorUpdateOutput, Preparation), FactorizationError>,
        change_log: ChangeLog,
        system: &LiveSystem,
    ) -> WorkReport {
        let is_outdated = match &built {
            Ok((FactorUpdateOutput::Plan(plan), _)) if change_log.is_invalid => {
                let row_positions =
                    |row| system.matrix().row(row).map(move |(col, _)| (row, col as usize));
                !(0..system.order())
                    .flat_map(row_positions)
                    .all(|(row, col)| plan.is_in_pattern(row, col))
            }
            Ok((FactorUpdateOutput::Plan(plan), _)) => {
                let is_in_pattern =
                    |&(row, col): &(u32, u32)| plan.is_in_pattern(row as usize, col as usize);
                !change_log.entries.keys().all(is_in_pattern)
            }
            Ok((FactorUpdateOutput::Factor(..), _)) => change_log.is_invalid,
            Err(_) => false,
        };
        match built {
            Ok((_, preparation)) if is_outdated => {
                self.back_off();
                let description = "updatable factorization discarded: the system changed too much during its setup";
                prepared(description.to_owned(), preparation.work)
            }
            built => self.install(built, Some(change_log)),
        }
    }

    fn take_task(&mut self) -> Option<FactorUpdateTask> {
        match std::mem::replace(&mut self.stage, Stage::Unplanned) {
            Stage::Unplanned => Some(FactorUpdateTask::Plan(self.limits)),
            Stage::Planned(plan) => Some(FactorUpdateTask::Factor(plan)),
            Stage::Ready(ready) if ready.needs_refactor() => {
                Some(FactorUpdateTask::Refactor(ready.factor, ready.forecast))
            }
            other @ (Stage::Ready(_) | Stage::BackedOff { .. }) => {
                self.stage = other;
                None
            }
        }
    }

    fn install(
        &mut self,
        built: Result<(FactorUpdateOutput, Preparation), FactorizationError>,
        change_log: Option<ChangeLog>,
    ) -> WorkReport {
        let (output, preparation) = match built {
            Ok(built) => built,
            Err(error) => {
                self.back_off();
                if error.is_structural() {
                    self.retry_after = u64::MAX;
                }
                let end = WorkEnd::Failed(error.into());
                return WorkReport { work: Work::default(), end };
            }
        };
        self.stage = match output {
            FactorUpdateOutput::Plan(plan) => Stage::Planned(plan),
            FactorUpdateOutput::Factor(factor, forecast) => {
                let pending = change_log.unwrap_or_else(|| new_change_log(&forecast));
                Stage::Ready(Box::new(LiveFactor {
                    factor,
                    forecast,
                    pending,
                    has_solved: false,
                    change_since_probe: f64::INFINITY,
                }))
            }
        };
        WorkReport { work: preparation.work, end: WorkEnd::Prepared(preparation) }
    }
}

/// How a solve with the updatable factor ended: with a work report and possibly a residual norm, or
/// at a new entry of `A` outside the factor's sparsity pattern.
enum SolveOutcome {
    Valid(WorkReport, Option<f64>),
    /// A new entry of `A` lies outside the sparsity pattern of the factor.
    OutsideFill(Work),
}

fn prepared(description: String, work: Work) -> WorkReport {
    WorkReport { work, end: WorkEnd::Prepared(Preparation { description, work }) }
}

fn entry_work(nonzeros: u64) -> Work {
    Work { nonzeros, flops: 2 * nonzeros }
}
