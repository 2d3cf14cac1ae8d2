//! The step loop of a quantum: it advances the solver, publishes states when they are due, and
//! decides when the quantum ends.

use std::mem::take;

use weir_policy::scheduling::{Lane, QuantumBudget};
use weir_runtime::stopwatch::Stopwatch;
use weir_solver::CancelToken;
use weir_solver::advanced::{Mode, Outcome, SolverExt, StepReport, StopReason};

use crate::solve::{FinishedSetup, QuantumReport, Report, Solve};

/// What follows one solver step: keep stepping, publish an `x` that now solves the system, or stop
/// because the solve has ended.
#[derive(Debug, Clone, PartialEq)]
enum StepOutcome {
    Continue,
    /// A live session's `x` now solves the current system, and that state is not published yet.
    Settled,
    Ended(Outcome),
}

/// Number of events for subscribers, such as published iterates, at which a solver's time slice
/// ends, so that its frames fit in a subscriber's queue.
const MAX_REPORTS: usize = 128;

impl Solve {
    /// Steps the solver until the quantum ends. Returns the outcome if the solve has ended.
    pub(super) fn step_loop(
        &mut self,
        lane: Lane,
        budget: &QuantumBudget,
        stopwatch: &mut Stopwatch,
        cancel: &CancelToken,
        report: &mut QuantumReport,
    ) -> Option<Outcome> {
        let has_replies = !(report.verdicts.is_empty() && report.query_results.is_empty());
        let reports = &mut report.reports;

        loop {
            let mut step = self.step(stopwatch, reports);
            if step == StepOutcome::Settled && budget.edits.count() == 0 {
                // No pending update would supersede this state, so publish it now.
                self.publish(None, stopwatch, reports);
                step = StepOutcome::Continue;
            }
            if let StepOutcome::Ended(outcome) = step {
                return Some(outcome);
            }

            let has_output = has_replies || !reports.is_empty();
            let is_exhausted = budget.is_exhausted(stopwatch.elapsed(), has_output)
                || reports.len() >= MAX_REPORTS;
            let is_done =
                step == StepOutcome::Settled || !self.has_steps() || self.setup_job.is_some();
            let is_over = is_exhausted || is_done || self.lane() != lane || cancel.is_cancelled();
            if is_over || !self.may_step(budget) {
                return None;
            }
        }
    }

    /// Returns whether the current worker may run the solver's next step, and if so reserves
    /// the memory for it.
    pub(super) fn may_step(&mut self, budget: &QuantumBudget) -> bool {
        let is_paused = self.pause_iteration.is_some_and(|pause| self.solver.iterations() >= pause);
        let next = self.solver.next();
        let is_allowed = next.is_none_or(|next| budget.allows(next.work, next.is_setup));
        !is_paused && is_allowed && self.reserve_step(next.map_or(0, |next| next.bytes))
    }

    fn step(&mut self, stopwatch: &mut Stopwatch, reports: &mut Vec<Report>) -> StepOutcome {
        if self.solver.state().is_live {
            let outcome = self.step_live(stopwatch, reports);
            self.estimate_if_due(stopwatch, reports);
            return outcome;
        }
        let step = self.solver.advance(stopwatch);
        self.record_step(step, stopwatch, reports).map_or(StepOutcome::Continue, StepOutcome::Ended)
    }

    /// Takes one step of a live solve. A settled state that is not yet due is published by the
    /// caller, or left to the next quantum if updates are pending.
    fn step_live(&mut self, stopwatch: &mut Stopwatch, reports: &mut Vec<Report>) -> StepOutcome {
        if self.has_unpublished_state && self.solver.is_settled() {
            self.publish(None, stopwatch, reports);
            return StepOutcome::Continue;
        }

        let step = self.solver.advance(stopwatch);
        let has_run_ended = take(&mut self.solver.activity().has_run_ended);
        let is_solved = self.solver.state().settlement.is_some();
        let has_moved =
            matches!(step, StepReport::Settled(_) | StepReport::Advanced { has_moved: true, .. });
        self.has_unpublished_state |= has_run_ended;
        self.record_step(step, stopwatch, reports);

        let has_new_state = has_moved || (has_run_ended && self.has_unpublished_state);
        if !has_new_state {
            if self.update_every.is_preview_due(self.since_publish, self.copy_work())
                && self.solver.show_progress()
            {
                self.publish(None, stopwatch, reports);
            }
            return StepOutcome::Continue;
        }

        let publish_work = self.publish_work(None);
        let is_solution =
            has_run_ended && is_solved && self.since_publish.should_publish_run_end(publish_work);
        if is_solution || self.update_every.is_due(self.since_publish, publish_work) {
            self.publish(None, stopwatch, reports);
            return StepOutcome::Continue;
        }
        if self.solver.is_settled() { StepOutcome::Settled } else { StepOutcome::Continue }
    }

    /// Takes one step of a live solve, and publishes only a failure. Returns whether there was none.
    pub(super) fn step_unpublished(
        &mut self,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> bool {
        let step = self.solver.advance(stopwatch);
        let is_published = matches!(step, StepReport::Stuck(_) | StepReport::Idle);
        self.record_step(step, stopwatch, reports);
        !is_published
    }

    /// Installs a setup that ran in the background. Returns the outcome if the solve has ended.
    pub(super) fn install_setup(
        &mut self,
        FinishedSetup { result, elapsed }: FinishedSetup,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> Option<Outcome> {
        let step = match result {
            Ok(setup) => self.solver.install_setup(Ok(*setup), elapsed),
            Err(failure) => self.solver.install_setup(Err(&failure.message), elapsed),
        };
        self.record_step(step, stopwatch, reports)
    }

    /// Adds one solver step's work to the counters, and appends the resulting events for
    /// subscribers to `reports`. Returns the outcome if the solve has ended.
    fn record_step(
        &mut self,
        step: StepReport,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> Option<Outcome> {
        match step {
            StepReport::Prepared { preparation, elapsed } => {
                self.record_setup(preparation, elapsed, reports);
            }
            StepReport::Detached(setup_job) => self.setup_job = Some(setup_job),
            StepReport::Idle if self.has_unpublished_state && self.solver.state().is_live => {
                self.publish(None, stopwatch, reports);
            }
            StepReport::Idle => {}
            StepReport::Iterated { progress, elapsed } => {
                self.time_since_publish += elapsed;
                self.record_work(progress.work);
                if self.update_every.is_due(self.since_publish, self.publish_work(Some(progress))) {
                    self.publish(Some(progress), stopwatch, reports);
                }
            }
            StepReport::Switched { switch, .. } => {
                let preconditioner = self.solver.selection().preconditioner;
                let iteration = self.solver.iterations();
                reports.push(Report::Switched { switch, preconditioner, iteration });
            }
            StepReport::Finished { outcome, .. } => {
                return self.finish(outcome, stopwatch, reports);
            }
            StepReport::Advanced { work, has_moved: false, .. } => self.record_work(work),
            StepReport::Advanced { work, has_moved: true, .. } | StepReport::Settled(work) => {
                self.record_work(work);
                self.has_unpublished_state = true;
            }
            StepReport::Stuck(error) => {
                self.publish(None, stopwatch, reports);
                reports.push(Report::Stuck(error));
            }
        }
        None
    }

    /// Returns whether a live session continues after its first solve has stopped for `reason`.
    fn waits_for_update(&self, reason: &StopReason) -> bool {
        let is_corrupted = matches!(reason, StopReason::Corrupted { .. });
        reason.is_fixable_by_update() || (self.outlives_failures && !is_corrupted)
    }

    /// Verifies (if enabled) and publishes the result of the initial solve, and returns its
    /// outcome. After a failure that an update could fix, a live session continues and this returns
    /// `None`.
    fn finish(
        &mut self,
        outcome: Outcome,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> Option<Outcome> {
        let outcome = self.verify_outcome(outcome, stopwatch, reports);
        self.publish_final(stopwatch, reports);
        let is_live_mode = self.solver.state().mode != Mode::Once;
        match &outcome {
            Outcome::Converged { .. } if is_live_mode => {
                self.go_live();
                self.prepare_for_updates();
            }
            Outcome::Stopped(reason) if is_live_mode && self.waits_for_update(reason) => {
                self.go_live();
                reports.extend(self.solver.error().map(Report::Stuck));
                return None;
            }
            Outcome::Converged { .. } | Outcome::Stopped(_) => self.error = self.solver.error(),
        }
        Some(outcome)
    }
}
