//! The live loop: collects cost estimates, lets the planner choose a strategy, runs one piece of
//! work, and reports its duration back to the planner.

use std::mem::take;
use std::sync::OnceLock;
use std::time::Duration;

use crate::advanced::Activity;
use crate::analysis::Analysis;
use crate::cold::ColdSolve;
use crate::error::Error;
use crate::live::planner::{self, Plan, Planner};
use crate::live::report::{
    CostEstimate, LiveStartError, Strategy, StrategyError, WorkEnd, WorkReport,
};
use crate::live::state::{FallbackStep, LiveState, SetupJob, SetupResult};
use crate::network::Network;
use crate::types::correction::{Correction, CorrectionReport};
use crate::types::outcome::{MethodSwitch, Outcome, Preparation, Progress, StopReason, Work};
use crate::types::timer::Timer;
use crate::types::update::{Update, UpdateError};

/// The work limit for one step of a live solve, in matrix entries. The timer is read after each
/// step, about every 0.2 ms.
const SLICE_ENTRIES: u64 = 1 << 17;

/// The loop that keeps `A x = b` solved under updates: lets the planner choose a strategy, runs it
/// briefly, and reports its duration back.
pub(crate) struct LiveSolve {
    state: LiveState,
    planner: Planner,
    analysis: OnceLock<Box<Analysis>>,
    update_stats: UpdateStats,
    work_stats: WorkStats,
    /// The error with which the solver gave up on the current version of the system. Cleared by the
    /// next update or correction.
    stop: Option<StrategyError>,
    /// The latest failure of a strategy. A failure of the warm-started method takes precedence.
    failure: Option<(Strategy, StrategyError)>,
    /// Whether an iterative run has replaced `x` since the last `drain_activity`.
    has_run_ended: bool,
    /// The planner's choice of the next strategy, with the cost estimates behind it, cached until
    /// the system or the solver's state changes.
    decision: Option<Decision>,
    next: Option<NextStep>,
}

/// The cost estimates of the available solving strategies, and the planner's choice of which one
/// runs next.
#[derive(Debug)]
struct Decision {
    estimates: Vec<CostEstimate>,
    plan: Option<Plan>,
}

/// The work that a live solver did to settle updates during some period.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct WorkStats {
    /// The strategy (relaxation, factor update or iteration) that most recently worked on settling
    /// updates, if any did.
    pub strategy: Option<Strategy>,
    /// The longest time until settled that the planner predicted during the period.
    pub predicted: Duration,
    /// The time that the solver spent settling updates since these statistics were last taken.
    pub elapsed: Duration,
    /// The matrix entries that strategies processed to settle updates since these statistics were
    /// last taken.
    pub touched_entries: u64,
}

/// How many updates were applied since the statistics were last taken, and how many entries of `A`
/// and `b` they edited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UpdateStats {
    pub updates: u64,
    /// Edited entries of `b`.
    pub costs: u64,
    /// Edited entries of `A`.
    pub entries: u64,
    /// Edited entries of `A` that were not stored before.
    pub new_entries: u64,
}

/// The predicted cost of the solver's next step, and whether it is a potentially long setup such as
/// a factorization.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NextStep {
    pub work: Work,
    /// Whether the step is a setup, whose duration is bounded only by the size of the system.
    pub is_setup: bool,
    /// The additional memory that the step is predicted to need.
    pub bytes: u64,
}

/// What one step of the solver did: for example, built a preconditioner, iterated, settled the
/// system, got stuck, or had nothing to do.
#[derive(Debug)]
pub enum StepReport {
    /// A preconditioner, factorization or proof was set up.
    Prepared { preparation: Preparation, elapsed: Duration },
    /// A long setup was detached. Run the job on any thread, and pass its result to
    /// [`install_setup`](crate::advanced::SolverExt::install_setup).
    Detached(Box<SetupJob>),
    /// There is nothing to do until the next update arrives or a detached setup completes.
    Idle,
    /// A solve from scratch did one iteration. Holds its progress and the time taken.
    Iterated { progress: Progress, elapsed: Duration },
    /// A solve from scratch gave up on its current method and continues with another.
    Switched { switch: MethodSwitch, elapsed: Duration },
    /// A solve from scratch has ended, by converging or by stopping for the reason in `outcome`.
    Finished { outcome: Outcome, elapsed: Duration },
    /// A live solve did work without settling the system. `has_moved` is whether `x` may have
    /// changed: an iterative method changes it only at the end of its run.
    Advanced { work: Work, has_moved: bool },
    /// A live solve has settled the current version or an earlier one.
    Settled(Work),
    /// No strategy settles the current version, or an earlier one that was still being solved.
    Stuck(Error),
}

impl StepReport {
    pub(crate) fn with_labels(self, network: Option<&Network>) -> Self {
        let Self::Stuck(error) = self else { return self };
        Self::Stuck(error.with_labels(network))
    }
}

impl LiveSolve {
    /// Converts a cold solve, in any state, into a live solve that starts at `version`.
    pub fn from_cold(cold: ColdSolve, version: u64) -> Result<Self, LiveStartError> {
        let stop = match cold.outcome() {
            Some(Outcome::Stopped(reason)) => Some(StrategyError::Method(reason.clone())),
            Some(Outcome::Converged { .. }) | None => None,
        };
        let mut state = LiveState::from_cold(cold)?;
        state.set_initial_version(version);
        let mut solve = Self {
            state,
            planner: Planner::default(),
            analysis: OnceLock::new(),
            update_stats: UpdateStats::default(),
            work_stats: WorkStats::default(),
            stop,
            failure: None,
            has_run_ended: false,
            decision: None,
            next: None,
        };
        solve.replan();
        Ok(solve)
    }

    pub fn state(&self) -> &LiveState {
        &self.state
    }

    pub fn state_mut(&mut self) -> &mut LiveState {
        self.decision = None;
        &mut self.state
    }

    pub fn stop(&self) -> Option<&StrategyError> {
        self.stop.as_ref()
    }

    pub fn analysis(&self) -> &Analysis {
        self.analysis.get_or_init(|| Box::new(Analysis::new(&self.state.system().to_system())))
    }

    /// Moves the counters into `activity`, and returns the residual gap.
    pub fn drain_activity(&mut self, activity: &mut Activity) -> f64 {
        let (updates, work) = (take(&mut self.update_stats), take(&mut self.work_stats));
        activity.updates.updates += updates.updates;
        activity.updates.costs += updates.costs;
        activity.updates.entries += updates.entries;
        activity.updates.new_entries += updates.new_entries;
        activity.work.strategy = work.strategy.or(activity.work.strategy);
        activity.work.predicted = work.predicted.max(activity.work.predicted);
        activity.work.elapsed += work.elapsed;
        activity.work.touched_entries += work.touched_entries;
        activity.has_run_ended |= take(&mut self.has_run_ended);
        self.state.take_gap()
    }

    /// Applies an update. Strategies that failed on the previous version may be tried again.
    pub fn apply(&mut self, update: &Update) -> Result<(), Vec<UpdateError>> {
        let applied = self.state_mut().apply(update)?;
        if !applied.entries.is_empty() && self.state.may_hide_singularity() {
            self.state.request_cold_solve();
        }
        self.update_stats.updates += 1;
        self.update_stats.costs += applied.rhs.len() as u64;
        self.update_stats.entries += applied.entries.len() as u64;
        self.update_stats.new_entries +=
            applied.entries.iter().filter(|it| it.is_new).count() as u64;
        (self.stop, self.failure) = (None, None);
        self.analysis.take();
        self.replan();
        Ok(())
    }

    /// Applies a bulk change; see [`LiveState::overwrite`].
    pub fn overwrite(&mut self, values: Option<Vec<f64>>, rhs: Option<&[f64]>) {
        let entries = values.as_ref().map_or(0, Vec::len);
        self.state_mut().overwrite(values, rhs);
        if entries > 0 && self.state.may_hide_singularity() {
            self.state.request_cold_solve();
        }
        self.update_stats.updates += 1;
        self.update_stats.costs += rhs.map_or(0, <[f64]>::len) as u64;
        self.update_stats.entries += entries as u64;
        (self.stop, self.failure) = (None, None);
        self.analysis.take();
        self.replan();
    }

    /// Applies a correction for drift. Strategies that failed may be tried again.
    pub fn correct(&mut self, correction: Correction) -> Result<CorrectionReport, StopReason> {
        let corrected = self.state_mut().correct(correction)?;
        (self.stop, self.failure) = (None, None);
        self.replan();
        Ok(corrected)
    }

    pub fn release_workspace(&mut self) {
        self.state_mut().release_workspace();
        self.next = None;
    }

    /// Returns the predicted cost of the solver's next step as of the last
    /// [`replan`](Self::replan), or `None` if there is nothing to do.
    pub fn next(&self) -> Option<NextStep> {
        self.next.map(|next| NextStep { bytes: self.state.next_step_bytes(), ..next })
    }

    pub fn replan(&mut self) {
        self.next = self.plan_next();
    }

    /// Runs the strategy that the planner chose for one short step toward settling the system, or
    /// returns its long setup as a background job.
    pub fn advance(&mut self, timer: &mut dyn Timer) -> StepReport {
        let report = self.work(timer);
        self.replan();
        report
    }

    /// Installs a setup that ran in the background, or records that it was lost.
    pub fn install_setup(
        &mut self,
        setup: Result<SetupResult, &str>,
        elapsed: Duration,
    ) -> StepReport {
        self.decision = None;
        let report = match setup {
            Ok(setup) => self.install(setup, elapsed),
            Err(failure) => {
                self.state.fail_setup(failure);
                let description = format!("a background setup failed: {failure}");
                let preparation = Preparation { description, work: Work::default() };
                StepReport::Prepared { preparation, elapsed }
            }
        };
        self.replan();
        report
    }

    fn plan_next(&mut self) -> Option<NextStep> {
        if self.stop.is_some() {
            return None;
        }
        if self.state.needs_cold_solve() {
            let (work, is_setup) = self.state.next_cold_work();
            return Some(NextStep { work, is_setup, bytes: 0 });
        }
        let decision = self.decide();
        let next = self.first_step(&decision);
        self.decision = Some(decision);
        next
    }

    fn first_step(&self, decision: &Decision) -> Option<NextStep> {
        let Some(plan) = &decision.plan else {
            let work = self.snapshot_work();
            let has_work = self.wants_proof() || self.is_stuck();
            return has_work.then_some(NextStep { work, is_setup: false, bytes: 0 });
        };
        let chosen =
            decision.estimates.iter().find(|estimate| estimate.strategy == plan.strategy)?;
        Some(match chosen.setup.nonzeros {
            0 => NextStep { work: chosen.step, is_setup: false, bytes: 0 },
            // Only the snapshot is taken in the foreground.
            _ if self.is_background(plan, chosen) => {
                NextStep { work: self.snapshot_work(), is_setup: false, bytes: 0 }
            }
            _ => NextStep { work: chosen.setup, is_setup: true, bytes: 0 },
        })
    }

    /// Returns the planner's choice of the next strategy: takes the cached one, or chooses from
    /// fresh cost estimates.
    fn decide(&mut self) -> Decision {
        self.decision.take().unwrap_or_else(|| {
            let estimates = self.cost_estimates();
            Decision { plan: self.planner.choose(&estimates), estimates }
        })
    }

    /// Returns the cost estimates of the available strategies. Only one long setup runs at a time.
    fn cost_estimates(&self) -> Vec<CostEstimate> {
        let mut cost_estimates = self.state.cost_estimates();
        if self.state.pending_strategy().is_some() {
            let is_short = |estimate: &CostEstimate| {
                let worst_case = self.state.max_setup_work(estimate.strategy, estimate.setup);
                let predicted = self.planner.setup_time(estimate);
                estimate.setup.nonzeros == 0 || !planner::is_background(predicted, worst_case)
            };
            cost_estimates.retain(is_short);
        }
        cost_estimates
    }

    /// Returns whether the solver is idle and should search for the proof of an error bound.
    fn wants_proof(&self) -> bool {
        self.state.pending_strategy().is_none() && self.state.wants_proof()
    }

    fn is_background(&self, plan: &Plan, chosen: &CostEstimate) -> bool {
        let worst_case = self.state.max_setup_work(chosen.strategy, chosen.setup);
        self.state.pending_strategy().is_none()
            && chosen.setup.nonzeros > 0
            && planner::is_background(plan.setup, worst_case)
            && self.state.can_detach(chosen.strategy)
    }

    /// Returns the work of copying `A` and `b`.
    fn snapshot_work(&self) -> Work {
        let nonzeros = (self.state.nonzeros() + self.state.order()) as u64;
        Work { nonzeros, flops: 0 }
    }

    fn work(&mut self, timer: &mut dyn Timer) -> StepReport {
        if self.stop.is_some() {
            return StepReport::Idle;
        }
        if self.state.needs_cold_solve() {
            return self.advance_cold_solve(timer);
        }
        let was_settled = self.state.is_settled();
        let Decision { estimates, plan } = self.decide();
        let Some(plan) = plan else {
            if self.wants_proof()
                && let Some(job) = self.state.detach_proof_search()
            {
                timer.lap(self.snapshot_work());
                return StepReport::Detached(Box::new(job));
            }
            return if self.is_stuck() { self.give_up() } else { StepReport::Idle };
        };
        let chosen = estimates.iter().find(|estimate| estimate.strategy == plan.strategy);
        if chosen.is_some_and(|chosen| self.is_background(&plan, chosen))
            && let Some(job) = self.state.detach(plan.strategy)
        {
            timer.lap(self.snapshot_work());
            return StepReport::Detached(Box::new(job));
        }
        let completed_runs = self.state.completed_runs();
        let result = self.state.work(plan.strategy, plan.max_entries.min(SLICE_ENTRIES));
        self.has_run_ended |= self.state.completed_runs() > completed_runs;
        let elapsed = timer.lap(result.work);
        self.planner.record(&plan, &result, elapsed);
        if !was_settled {
            self.work_stats.strategy = Some(plan.strategy);
            self.work_stats.predicted = self.work_stats.predicted.max(plan.predicted);
            self.work_stats.elapsed += elapsed;
            self.work_stats.touched_entries += result.work.nonzeros;
        }
        let WorkReport { work, end } = result;
        match end {
            WorkEnd::Settled => StepReport::Settled(work),
            WorkEnd::Paused => {
                let has_moved = plan.strategy != Strategy::Iteration;
                StepReport::Advanced { work, has_moved }
            }
            WorkEnd::Prepared(preparation) => StepReport::Prepared { preparation, elapsed },
            WorkEnd::Failed(stop) => self.record_failure(plan.strategy, stop, work),
        }
    }

    /// Runs one short step of the fallback solve from scratch, times it, and converts its result
    /// into a `StepReport`.
    fn advance_cold_solve(&mut self, timer: &mut dyn Timer) -> StepReport {
        match self.state_mut().advance_cold_solve(SLICE_ENTRIES) {
            FallbackStep::Advanced(work) => {
                self.work_stats.elapsed += timer.lap(work);
                StepReport::Advanced { work, has_moved: false }
            }
            FallbackStep::Prepared(preparation) => {
                let elapsed = timer.lap(preparation.work);
                StepReport::Prepared { preparation, elapsed }
            }
            FallbackStep::Settled(work) => {
                self.work_stats.elapsed += timer.lap(work);
                self.has_run_ended = true;
                StepReport::Settled(work)
            }
            // The solve was for an earlier version. The current version gets its own.
            FallbackStep::Stopped(reason) if self.state.needs_cold_solve() => {
                self.stuck(&StrategyError::Method(reason))
            }
            FallbackStep::Stopped(reason) => self.stop_with(StrategyError::Method(reason)),
            FallbackStep::Rejected(error) => self.stop_with(StrategyError::Rejected(error)),
        }
    }

    fn stop_with(&mut self, stop: StrategyError) -> StepReport {
        self.stop = Some(stop.clone());
        self.stuck(&stop)
    }

    fn stuck(&self, stop: &StrategyError) -> StepReport {
        let error = Error::from_strategy_error(stop, self.state.options().method);
        StepReport::Stuck(error.with_undetermined(self.state.undetermined()))
    }

    fn install(&mut self, setup: SetupResult, elapsed: Duration) -> StepReport {
        let completed_runs = self.state.completed_runs();
        let strategy = setup.strategy();
        let result = self.state.install_setup(setup);
        self.has_run_ended |= self.state.completed_runs() > completed_runs;
        match result.end {
            WorkEnd::Failed(stop) => self.record_failure(strategy, stop, result.work),
            WorkEnd::Prepared(preparation) => {
                self.planner.record_setup(strategy, result.work, elapsed);
                StepReport::Prepared { preparation, elapsed }
            }
            WorkEnd::Settled | WorkEnd::Paused => {
                StepReport::Advanced { work: result.work, has_moved: true }
            }
        }
    }

    /// Records the failure of a strategy, and gives up if no other is available.
    fn record_failure(
        &mut self,
        strategy: Strategy,
        stop: StrategyError,
        work: Work,
    ) -> StepReport {
        if !matches!(self.failure, Some((Strategy::Iteration, _))) {
            self.failure = Some((strategy, stop));
        }
        match self.planner.choose(&self.cost_estimates()) {
            Some(_) => StepReport::Advanced { work, has_moved: true },
            None if self.is_stuck() => self.give_up(),
            None => StepReport::Idle,
        }
    }

    /// Returns whether the system is unsettled and no background setup could help. Called when no
    /// strategy is available.
    fn is_stuck(&self) -> bool {
        self.state.pending_strategy().is_none() && !self.state.is_settled()
    }

    /// Falls back to a solve from scratch, or stops if this version has already had one.
    fn give_up(&mut self) -> StepReport {
        if self.state_mut().request_cold_solve() {
            return StepReport::Advanced { work: Work::default(), has_moved: false };
        }
        let stop = self.failure.take().map_or(StrategyError::NoStrategy, |(_, stop)| stop);
        self.stop_with(stop)
    }
}
