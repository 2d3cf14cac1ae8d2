//! The part of a session that moves between the session and a worker: its solver, its idempotency
//! keys and its publishing state. This file contains the step loop and decides when a quantum ends.
//!
//! Because the value moves, numeric state needs no lock, and a quantum needs no copy of `x`.

mod correction;
mod estimates;
mod growth;
mod publish;
mod quantum;
mod queries;
mod replacement;
mod report;
mod sourced_update;
mod stored_size;
mod updates;

use std::mem::take;
use std::sync::{Arc, Weak};
use std::time::Duration;

use estimates::Estimator;
use growth::InitialSize;
pub use quantum::{
    AgentRules, FinishedSetup, Quantum, QuantumInput, RecordOptions, UpdateVerdict, WorkerFailure,
};
use queries::QueryBatch;
pub use replacement::{Replacement, ReplacementError};
use report::LastPublished;
pub use report::{LiveReport, QuantumReport, Report, StateReport};
pub use sourced_update::{SourcedUpdate, UpdateContent};
use updates::UpdateBatch;
use weir_policy::idempotency::IdempotencyTable;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_policy::publish_interval::{MeasurementBudget, SincePublished, UpdateEvery};
use weir_policy::reports::Reports;
use weir_policy::reports::membership::Membership;
use weir_policy::scheduling::{self, Lane, QuantumBudget};
use weir_policy::stored_bytes::StoredBytes;
use weir_protocol::storage::record::Checkpoint;
use weir_protocol::stream::frame::SystemReplaced;
use weir_runtime::environment::FaultInjector;
use weir_runtime::stopwatch::Stopwatch;
use weir_solver::advanced::{
    ChangeTracker, Mode, Outcome, PartialXLimit, SetupJob, SolverExt, StepReport, StopReason, Work,
};
use weir_solver::{Accuracy, CancelToken, Error, Options, Solver};

/// A session's solver, together with a record of what has been published to subscribers.
pub struct Solve {
    solver: Solver,
    /// The solver options without this node's memory limit, for the solver of a replacement.
    requested_options: Options,
    /// The idempotency keys of the updates that have been applied.
    accepted: IdempotencyTable,
    reports: Reports,
    /// The system's part of its tenant's stored bytes, if it is persisted.
    stored: Weak<StoredBytes>,
    initial_size: InitialSize,
    /// Whether the final `x` is checked against every row of `A x = b` before it is published.
    verifies_result: bool,
    /// Whether the solve stays live after any failure, unless its memory is corrupted.
    outlives_failures: bool,
    unfinished: Option<Unfinished>,
    /// The iteration from which the solver takes no step, because it is to be verified.
    pause_iteration: Option<u64>,
    changes: ChangeTracker,
    estimator: Estimator,
    update_every: UpdateEvery,
    since_publish: SincePublished,
    time_since_publish: Duration,
    measurement_budget: MeasurementBudget,
    flops: u64,
    last_published: Option<LastPublished>,
    /// Whether a live session's state has changed since it was last published.
    has_unpublished_state: bool,
    /// A background setup that the session has yet to send to a worker.
    setup_job: Option<Box<SetupJob>>,
    /// The error with which the solve ended, if it found no solution.
    error: Option<Error>,
    /// Whether the session has ended and its solver is retained only to serve queries, taking no
    /// more steps.
    is_retired: bool,
    /// In a simulation, the recipient of each published `x`.
    observer: Option<(SessionId, Arc<dyn FaultInjector>)>,
}

/// The part of a quantum that its time slice interrupted. To the session, all slices are one quantum.
enum Unfinished {
    Updates(Box<UpdateBatch>),
    Queries(Box<QueryBatch>),
}

/// Whether a solver's next step is a setup, such as a factorization, or an iteration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// A setup, such as a factorization, whose duration is bounded only by the size of the system.
    Setup,
    Iterating,
}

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
    /// Wraps a new solver. Changes are measured from zero or the client's initial
    /// guess, even if the solver has replaced that guess.
    pub fn new(mut solver: Solver, x_partial: PartialXLimit, update_every: UpdateEvery) -> Self {
        let initial_x = solver.take_replaced_guess().unwrap_or_else(|| solver.iterate());
        Self {
            initial_size: InitialSize::of(&solver),
            requested_options: solver.options().clone(),
            solver,
            accepted: IdempotencyTable::default(),
            reports: Reports::default(),
            stored: Weak::new(),
            verifies_result: false,
            outlives_failures: false,
            unfinished: None,
            pause_iteration: None,
            estimator: Estimator::default(),
            changes: ChangeTracker::new(initial_x, x_partial),
            update_every,
            since_publish: SincePublished::default(),
            time_since_publish: Duration::ZERO,
            measurement_budget: MeasurementBudget::default(),
            flops: 0,
            last_published: None,
            has_unpublished_state: false,
            setup_job: None,
            error: None,
            is_retired: false,
            observer: None,
        }
    }

    /// Sets the version of a restored system, and the idempotency keys and agent reports that it
    /// already includes.
    pub(crate) fn start_at_version(
        &mut self,
        version: SystemVersion,
        accepted: IdempotencyTable,
        reports: Reports,
    ) {
        self.solver.set_initial_version(version.0);
        self.accepted = accepted;
        self.reports = reports;
    }

    /// Frees everything that only further steps need. Afterward the solve only serves queries.
    pub fn retire(&mut self) {
        self.solver.release_workspace();
        self.estimator = Estimator::default();
        self.changes = ChangeTracker::new(vec![], PartialXLimit::AtMost(0));
        self.setup_job = None;
        self.has_unpublished_state = false;
        self.is_retired = true;
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.is_retired
    }

    /// Enables verification of every row of the final state before it is published. O(nnz), once.
    pub(crate) fn with_verification(self) -> Self {
        Self { verifies_result: true, ..self }
    }

    /// Makes a failed solve wait for an update instead of ending, unless its memory is corrupted.
    pub(crate) fn outliving_failures(self) -> Self {
        Self { outlives_failures: true, ..self }
    }

    /// Ends the next quantum once the solver has run this many iterations in total.
    pub(crate) fn pause_at(&mut self, iteration: Option<u64>) {
        self.pause_iteration = iteration;
    }

    pub fn solver(&self) -> &Solver {
        &self.solver
    }

    pub fn members(&self) -> &Membership {
        &self.reports.members
    }

    pub(crate) fn solver_mut(&mut self) -> &mut Solver {
        &mut self.solver
    }

    /// Returns why the solve ended without a solution.
    pub fn error(&self) -> Option<&Error> {
        self.error.as_ref()
    }

    /// Takes the setup that the solver wants to run in the background, to be sent to a worker.
    pub(crate) fn take_setup_job(&mut self) -> Option<Box<SetupJob>> {
        self.setup_job.take()
    }

    pub fn system_version(&self) -> SystemVersion {
        SystemVersion(self.solver.version())
    }

    /// Returns the latest version of the system that `x` is known to solve.
    pub fn settled_version(&self) -> Option<SystemVersion> {
        if self.solver.is_settled() {
            Some(self.system_version())
        } else {
            self.solver.state().settlement.map(|settlement| SystemVersion(settlement.version))
        }
    }

    /// Returns the measured `‖b − A x‖₂`, and the accuracy of `x` unless a cold solve is still
    /// running.
    pub(crate) fn residual_and_accuracy(&mut self) -> (f64, Option<Accuracy>) {
        (self.solver.residual_norm(), self.solver.accuracy())
    }

    pub fn memory_bytes(&self) -> u64 {
        let keys = if self.solver.state().is_live { self.accepted.memory_bytes() } else { 0 };
        self.solver.memory_bytes()
            + keys
            + self.reports.memory_bytes()
            + self.changes.memory_bytes()
            + self.estimator.workspace.memory_bytes()
    }

    /// Copies the current system, `x`, the idempotency keys and the agents' reports. O(nnz + keys +
    /// reported values).
    pub fn checkpoint(&mut self) -> Checkpoint {
        let accepted = self.accepted.clone();
        let reports = self.reports.clone();
        Checkpoint { accepted, reports, ..Checkpoint::from_solver(&mut self.solver) }
    }

    /// Returns whether the next step is a setup or an iteration.
    pub fn stage(&self) -> Stage {
        if self.solver.next().is_some_and(|next| next.is_setup) {
            Stage::Setup
        } else {
            Stage::Iterating
        }
    }

    /// Returns whether the solver has a step to take or a changed `x` to publish, even if no
    /// further update arrives.
    pub fn has_work(&self) -> bool {
        self.has_unpublished_state && self.solver.state().is_live || self.solver.next().is_some()
    }

    /// Returns the number of floating-point operations since the session was opened or last
    /// restored.
    pub fn flops(&self) -> u64 {
        self.flops
    }

    /// Returns which workers, short or heavy, should run the solver's next time slice, from the
    /// predicted work of its next step.
    pub fn lane(&self) -> Lane {
        self.solver.next().map_or(Lane::Short, |next| scheduling::lane_for_step(next.work))
    }

    /// Returns the lane on which the last quantum must continue, if it has updates or queries left.
    pub fn unfinished_lane(&self) -> Option<Lane> {
        let (_, lane) = match self.unfinished.as_ref()? {
            Unfinished::Updates(batch) => batch.lanes,
            Unfinished::Queries(batch) => batch.lanes,
        };
        Some(lane.max(Lane::Short))
    }

    /// Runs one quantum: applies the updates, installs a finished setup, applies a correction, runs
    /// the queries, and then steps the solver. A retired solve only runs the queries.
    ///
    /// Stepping stops when `budget` is exhausted, no work remains, the next step belongs in another
    /// lane, `MAX_REPORTS` is reached, a background setup is ready to dispatch, or `cancel` is
    /// triggered, or the solve [pauses](Self::pause_at). At least one step is taken, unless there is
    /// none, it is too long for this lane, the solve is paused, or the setup or correction has ended
    /// it. A quantum that replaces the system only publishes its first state.
    pub fn run(
        &mut self,
        input: QuantumInput,
        budget: &QuantumBudget,
        stopwatch: &mut Stopwatch,
        cancel: &CancelToken,
    ) -> QuantumReport {
        let mut batch = match self.unfinished.take() {
            Some(Unfinished::Updates(batch)) => *batch,
            Some(Unfinished::Queries(batch)) => {
                return self.query_and_step(*batch, budget, stopwatch, cancel);
            }
            None if self.is_retired => {
                let lanes = (budget.lane, budget.lane);
                let batch =
                    QueryBatch::new(input.queries, input.agents, lanes, QuantumReport::default());
                return self.query_and_step(batch, budget, stopwatch, cancel);
            }
            None => UpdateBatch::new(input, (self.lane(), budget.lane)),
        };

        if self.last_published.is_none() && batch.verdicts.is_empty() {
            self.publish(None, stopwatch, &mut batch.reports);
        }
        if !self.apply_updates(&mut batch, budget, stopwatch) {
            self.unfinished = Some(Unfinished::Updates(Box::new(batch)));
            return QuantumReport { elapsed: stopwatch.elapsed(), ..Default::default() };
        }

        let UpdateBatch {
            input,
            lanes,
            mut reports,
            verdicts,
            records,
            accepted,
            agent_reports,
            is_replaced,
            nodes,
            has_grown,
            ..
        } = batch;
        let QuantumInput { queries, agents, setup, correction, recording, .. } = input;

        let needs_checkpoint =
            recording.checkpoint || (is_replaced || has_grown) && recording.updates;
        let checkpoint = needs_checkpoint.then(|| Box::new(self.checkpoint()));
        if checkpoint.is_some() {
            stopwatch.lap(Work { nonzeros: self.copy_work(), flops: 0 });
        }

        if is_replaced {
            // The setup and the correction were for the old system, and are dropped.
            let unknowns = self.solver.order();
            let nonzeros = self.solver.nonzeros();
            reports.push(Report::Replaced(SystemReplaced { unknowns, nonzeros }));
            self.publish(None, stopwatch, &mut reports);
            let elapsed = stopwatch.elapsed();
            return QuantumReport {
                verdicts,
                accepted,
                agent_reports,
                checkpoint,
                reports,
                elapsed,
                ..Default::default()
            };
        }

        let ended = setup.and_then(|setup| self.install_setup(setup, stopwatch, &mut reports));
        let corrected =
            correction.and_then(|correction| self.correct(correction, stopwatch, &mut reports));
        let outcome = ended.or(corrected.map(Outcome::Stopped));
        let report = QuantumReport {
            verdicts,
            accepted,
            agent_reports,
            updates: if has_grown { vec![] } else { records },
            nodes,
            has_grown,
            checkpoint,
            reports,
            outcome,
            ..Default::default()
        };
        self.query_and_step(
            QueryBatch::new(queries, agents, lanes, report),
            budget,
            stopwatch,
            cancel,
        )
    }

    /// Runs the rest of a quantum, from its queries on.
    fn query_and_step(
        &mut self,
        mut batch: QueryBatch,
        budget: &QuantumBudget,
        stopwatch: &mut Stopwatch,
        cancel: &CancelToken,
    ) -> QuantumReport {
        if !self.run_queries(&mut batch, budget, stopwatch, cancel) {
            self.unfinished = Some(Unfinished::Queries(Box::new(batch)));
            return QuantumReport { elapsed: stopwatch.elapsed(), ..Default::default() };
        }
        let QueryBatch { lanes: (lane, _), mut report, .. } = batch;
        if !self.is_retired {
            // The updates may have made the next step too long for this worker's lane.
            if report.outcome.is_none()
                && (lane, self.lane()) != (Lane::Short, Lane::Heavy)
                && self.may_step(budget)
            {
                let has_output = !(report.verdicts.is_empty() && report.query_results.is_empty());
                let reports = &mut report.reports;
                report.outcome =
                    self.step_loop((lane, has_output), budget, stopwatch, cancel, reports);
            }
            report.residual_gap = take(&mut self.solver.activity().residual_gap);
        }
        QuantumReport { elapsed: stopwatch.elapsed(), ..report }
    }

    /// Steps the solver until the quantum ends. Returns the outcome if the solve has ended.
    fn step_loop(
        &mut self,
        (lane, has_output): (Lane, bool),
        budget: &QuantumBudget,
        stopwatch: &mut Stopwatch,
        cancel: &CancelToken,
        reports: &mut Vec<Report>,
    ) -> Option<Outcome> {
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
            let has_output = has_output || !reports.is_empty();
            let is_exhausted = budget.is_exhausted(stopwatch.elapsed(), has_output)
                || reports.len() >= MAX_REPORTS;
            let is_done =
                step == StepOutcome::Settled || !self.has_work() || self.setup_job.is_some();
            let is_over = is_done || self.lane() != lane || !self.may_step(budget);
            if is_exhausted || is_over || cancel.is_cancelled() {
                return None;
            }
        }
    }

    /// Returns whether the current worker may run the solver's next step.
    fn may_step(&self, budget: &QuantumBudget) -> bool {
        let is_paused = self.pause_iteration.is_some_and(|pause| self.solver.iterations() >= pause);
        !is_paused && self.solver.next().is_none_or(|next| budget.allows(next.work, next.is_setup))
    }

    fn go_live(&mut self) {
        self.solver.go_live().expect("live mode was validated when the session was opened");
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

        if !(has_moved || has_run_ended && self.has_unpublished_state) {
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

    /// Installs a setup that ran in the background. Returns the outcome if the solve has ended.
    fn install_setup(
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

    fn waits_for_update(&self, reason: &StopReason) -> bool {
        let is_corrupted = matches!(reason, StopReason::Corrupted { .. });
        reason.is_fixable_by_update() || self.outlives_failures && !is_corrupted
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
            Outcome::Converged { .. } if is_live_mode => self.go_live(),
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

#[cfg(test)]
mod tests {
    use weir_policy::idempotency::MIN_IDS;
    use weir_policy::ids::{UpdateKey, UpdateSource};
    use weir_policy::scheduling::QueueLength;
    use weir_protocol::values::timestamp::Timestamp;
    use weir_runtime::clock::Clock;
    use weir_runtime::moment::Moment;
    use weir_runtime::stopwatch::WorkCost;
    use weir_runtime::timeline::Timeline;
    use weir_solver::advanced::LinearSystem;
    use weir_solver::{Change, MethodName, Options, Update, gallery};

    use super::*;

    /// Runs an uncontended quantum of 1 ms, charging 1 ns per nonzero.
    fn run_quantum(
        clock: &Clock,
        solve: &mut Solve,
        input: QuantumInput,
        lane: Lane,
    ) -> QuantumReport {
        let charged = WorkCost::Charged { picoseconds_per_nonzero: 1_000 };
        let mut stopwatch = Stopwatch::start(clock, charged);
        let queue = QueueLength::default();
        let edits = QueueLength::default();
        let budget = QuantumBudget { fair_share: Duration::from_millis(1), queue, edits, lane };
        solve.run(input, &budget, &mut stopwatch, &CancelToken::new())
    }

    #[test]
    fn long_batch_is_applied_in_slices_and_reported_as_a_whole() {
        let system = gallery::poisson_2d(3, 1).unwrap();
        let solver = Solver::open(system, None, None, Options::default(), Mode::Live).unwrap();
        let mut solve = Solve::new(solver, PartialXLimit::AtMost(4), UpdateEvery::Auto);
        let updates = vec![SourcedUpdate::new(Update::new().set_b(0, 2.0).clone(), None); 3];
        let mut input = QuantumInput { updates, ..QuantumInput::default() };
        let (fair_share, queue, edits) = Default::default();
        let budget = QuantumBudget { fair_share, queue, edits, lane: Lane::Inline };
        for expected in [(1, 0, Some(Lane::Short)), (2, 0, Some(Lane::Short)), (3, 3, None)] {
            let stopwatch = &mut Stopwatch::start(&Clock::system(), WorkCost::Measured);
            let report = solve.run(take(&mut input), &budget, stopwatch, &CancelToken::new());
            assert_eq!(
                (solve.solver().version(), report.verdicts.len(), solve.unfinished_lane()),
                expected
            );
        }
    }

    /// Asserts that a worker in `lane` applies an update but leaves the resulting long step to the
    /// lane `next`.
    fn assert_deferred_to(next: Lane, lane: Lane, side: usize) {
        // A few sweeps suffice from a guess near the solution `x = 1`.
        let (matrix, _) = gallery::poisson_2d(side, 1).unwrap().into_parts();
        let n = matrix.rows();
        let mut b = vec![0.0; n];
        weir_solver::advanced::Rows::from_matrix(&matrix).product(&vec![1.0; n], &mut b);
        let system = LinearSystem::new(matrix, b).unwrap();
        let options =
            Options { method: MethodName::Jacobi, update_tolerance: 0.0, ..Options::default() };
        let mut guess = vec![1.0; n];
        guess[n / 2] += 1e-6;
        let solver = Solver::open(system, None, Some(guess), options, Mode::Live).unwrap();
        let every = UpdateEvery::Auto;
        let mut solve = Solve::new(solver, PartialXLimit::AtMost(4), every);

        let clock = Clock::system();
        let run = |solve: &mut Solve, updates, lane| {
            run_quantum(&clock, solve, QuantumInput { updates, ..QuantumInput::default() }, lane)
        };

        run(&mut solve, vec![], next);
        while solve.has_work() {
            run(&mut solve, vec![], next);
        }
        assert_eq!((solve.lane(), solve.solver().is_settled()), (Lane::Short, true));

        let mut update = Update::default();
        update.edit_b(0, Change::Add(5.0), None);
        let before = solve.solver().iterations();
        let report = run(&mut solve, vec![SourcedUpdate::new(update, None)], lane);
        assert_eq!((report.verdicts.len(), report.accepted.updates), (1, 1));
        assert_eq!(
            (solve.solver().iterations(), &report.reports),
            (before, &vec![]),
            "the first lane takes no step"
        );

        assert_eq!((solve.lane(), solve.solver().is_settled()), (next, false));
        run(&mut solve, vec![], next);
        assert!(solve.solver().iterations() > before, "the next lane takes the step");
    }

    /// Applies local changes to a heat step with `side`² unknowns, and checks each published state
    /// against a copy of `x` and `b`. Returns the mean charged time per change, and the number of
    /// states whose residual was measured.
    fn local_change_cost(side: usize, changes: u32) -> (Duration, u32) {
        let system = gallery::heat_step(side, 0.05, 1).unwrap();
        let (matrix, mut b) = system.clone().into_parts();
        let solver = Solver::open(system, None, None, Options::default(), Mode::Live);
        let mut solve = Solve::new(solver.unwrap(), PartialXLimit::AtMost(4), UpdateEvery::Auto);
        let clock = Clock::simulated(&Timeline::default(), Timestamp { unix_microseconds: 0 });

        let mut x = vec![0.0; b.len()];
        let mut product = vec![0.0; b.len()];
        let mut elapsed = Duration::ZERO;
        let mut measured = 0;
        // The first changes adapt the thresholds to their size, which takes O(n).
        const WARM_UP: u32 = 20;

        for change in 0..WARM_UP + changes {
            let row = change as usize * 7_919 % b.len();
            let mut update = Update::default();
            update.edit_b(row, Change::Add(0.5), None);
            b[row] += 0.5;
            let mut updates = vec![SourcedUpdate::new(update, None)];
            let mut last = None;

            while !updates.is_empty() || solve.has_work() {
                let input = QuantumInput { updates: take(&mut updates), ..Default::default() };
                let report = run_quantum(&clock, &mut solve, input, Lane::Short);
                elapsed += report.elapsed * u32::from(change >= WARM_UP);
                for report in report.reports {
                    let Report::State(state) = report else { continue };
                    let entries = state.changes.indices.iter().zip(&state.changes.values);
                    for (&index, &value) in entries {
                        x[index as usize] = value;
                    }
                    measured += u32::from(change >= WARM_UP && !state.residual_is_bound);
                    last = Some(state);
                }
            }

            assert!(x == solve.solver_mut().iterate(), "the published changes reproduce x");
            if change % 16 == 0 {
                weir_solver::advanced::Rows::from_matrix(&matrix).product(&x, &mut product);
                let squares = b.iter().zip(&product).map(|(b, product)| (b - product).powi(2));
                let found = squares.sum::<f64>().sqrt();
                let claimed = last.unwrap().residual_norm;
                assert!(found <= claimed * 1.001);
                assert!(claimed <= solve.solver().state().residual_threshold);
            }
        }
        (elapsed / changes, measured)
    }

    #[test]
    fn long_iteration_publishes_true_intermediate_states_during_a_storm() {
        let (matrix, _) = gallery::heat_step(200, 200.0, 1).unwrap().into_parts();
        let rows = weir_solver::advanced::Rows::from_matrix(&matrix);
        let n = matrix.rows();
        let mut exact = vec![1.0; n];
        let mut x = vec![1.0; n];
        let mut b = vec![0.0; n];
        rows.product(&exact, &mut b);
        let system = LinearSystem::new(matrix.clone(), b).unwrap();
        let options = Options { method: MethodName::Jacobi, ..Options::default() };
        let solver = Solver::open(system, None, Some(x.clone()), options, Mode::Live).unwrap();
        let mut solve = Solve::new(solver, PartialXLimit::All, UpdateEvery::Auto);
        let clock = Clock::simulated(&Timeline::default(), Timestamp { unix_microseconds: 0 });

        let mut states = 0;
        for round in 0..200 {
            // `A` is symmetric, so adding a row to `b` adds 1 to one entry of the solution.
            let row = round * 7_919 % n;
            let mut update = Update::default();
            for (col, coefficient) in rows.entries(row) {
                _ = update.edit_b(col as usize, Change::Add(coefficient), None);
            }
            exact[row] += 1.0;

            let input = QuantumInput {
                updates: vec![SourcedUpdate::new(update, None)],
                ..Default::default()
            };
            for report in run_quantum(&clock, &mut solve, input, Lane::Short).reports {
                let Report::State(StateReport { changes, live: Some(live), .. }) = report else {
                    continue;
                };
                for (&row, value) in changes.indices.iter().zip(changes.values) {
                    x[row as usize] = value;
                }
                let error =
                    x.iter().zip(&exact).map(|(x, exact)| (x - exact).abs()).fold(0.0, f64::max);
                assert!(error <= live.error_bound.absolute);
                assert!(live.error_bound.absolute.is_finite());
                // The first update is being solved, and the others wait for that.
                states += u32::from(live.settlement.is_none() && (x[0] - 2.0).abs() < 0.1);
            }
        }

        assert!(states >= 3, "{states} intermediate states");
    }

    #[test]
    fn local_change_costs_the_same_at_any_size() {
        let (small, measured) = local_change_cost(100, 300);
        let (large, _) = local_change_cost(500, 300);
        assert!(large <= 2 * small, "{large:?} with 25 times the unknowns, against {small:?}");
        assert!((1..=10).contains(&measured), "{measured} of 300 states were measured");
    }

    #[test]
    fn step_made_long_by_updates_moves_to_next_lane() {
        assert_deferred_to(Lane::Heavy, Lane::Short, 700);
        assert_deferred_to(Lane::Short, Lane::Inline, 200);
    }

    #[tokio::test]
    async fn updates_do_not_wait_for_cold_solve_setup() {
        let system = gallery::poisson_2d(200, 1).unwrap();
        let options = Options { method: MethodName::Direct, ..Options::default() };
        let solver = Solver::open(system, None, None, options, Mode::Live).unwrap();
        let mut solve = Solve::new(solver, PartialXLimit::AtMost(4), UpdateEvery::Auto);
        let clock = Clock::system();
        let run = |solve: &mut Solve, updates| {
            run_quantum(
                &clock,
                solve,
                QuantumInput { updates, ..QuantumInput::default() },
                Lane::Short,
            )
        };
        run(&mut solve, vec![]);
        assert!(solve.take_setup_job().is_some(), "the ordering is computed in the background");
        assert!(!solve.has_work());
        for row in 0..2 {
            assert_eq!((solve.lane(), solve.stage()), (Lane::Short, Stage::Iterating));
            let mut update = Update::default();
            update.edit_b(row, Change::Add(1.0), None);
            let report = run(&mut solve, vec![SourcedUpdate::new(update, None)]);
            assert_eq!((report.accepted.updates, solve.solver().is_settled()), (1, false));
        }
    }

    /// Checks the memory of a live session without a factor or multigrid hierarchy, during a cost
    /// storm that also inserts matrix entries.
    #[tokio::test]
    async fn live_session_uses_at_most_40_bytes_per_nonzero_and_68_per_row() {
        const ORDER: usize = 20_000;
        let clock = Clock::system();
        for entries in [ORDER, 25_000, 40_000, 60_000, 100_000, 140_000] {
            let system = gallery::diagonally_dominant(ORDER, entries, 3).unwrap();
            let method = MethodName::GaussSeidel;
            let options = Options { method, ..Options::default() };
            let mut nonzeros = system.nonzeros();
            let solver = Solver::open(system, None, None, options, Mode::Live).unwrap();
            let mut solve = Solve::new(solver, PartialXLimit::AtMost(4), UpdateEvery::Auto);
            // Runs until no work remains and no setup is in flight.
            let run_until_idle = |solve: &mut Solve| loop {
                let setup = solve.take_setup_job().map(|setup_job| {
                    let result = Ok(Box::new(setup_job.run()));
                    FinishedSetup { result, elapsed: Duration::from_millis(1) }
                });
                if setup.is_none() && !solve.has_work() {
                    break;
                }
                run_quantum(
                    &clock,
                    solve,
                    QuantumInput { setup, ..QuantumInput::default() },
                    Lane::Short,
                );
            };
            run_until_idle(&mut solve);
            for round in 0..60 {
                let mut update = Update::default();
                for k in 0..50 {
                    let row = (round * 7_919 + k * 104_729) % ORDER;
                    update.edit_entry(row, (row * 31 + round) % ORDER, Change::Add(1e-4), None);
                    update.edit_b(row, Change::Add(1.0), None);
                }
                let updates = vec![SourcedUpdate::new(update, None)];
                let report = run_quantum(
                    &clock,
                    &mut solve,
                    QuantumInput { updates, ..QuantumInput::default() },
                    Lane::Short,
                );
                nonzeros += report.accepted.new_entries as usize;
                run_until_idle(&mut solve);
                assert!(solve.solver().is_settled());
                // 4 of the bytes per row label the connected components, if there are several.
                let bytes = solve.memory_bytes();
                let max_bytes = (40 * nonzeros + 68 * ORDER) as u64;
                assert!(
                    bytes <= max_bytes,
                    "{bytes} bytes for {nonzeros} nonzeros, expected at most {max_bytes}"
                );
            }
        }
    }

    #[test]
    fn update_is_rejected_when_idempotency_table_is_full() {
        const BATCH: usize = 1 << 16;
        let system = gallery::diagonally_dominant(10, 50, 1).unwrap();
        let solver = Solver::open(system, None, None, Options::default(), Mode::Live).unwrap();
        let mut solve = Solve::new(solver, PartialXLimit::AtMost(4), UpdateEvery::Auto);
        let clock = Clock::system();

        let keyed = |id: usize| {
            let mut update = Update::default();
            update.edit_b(0, Change::Add(1.0), None);
            let key = UpdateKey::Id(id.to_string().into());
            let source = UpdateSource { node: "meter".to_owned(), key, sent_at: None };
            SourcedUpdate::new(update, Some(source))
        };
        let mut verdicts = |second, from: usize, count: usize| {
            let now = Moment::default().after(Duration::from_secs(second));
            let updates = (from..from + count).map(keyed).collect();
            let input = QuantumInput { now, updates, ..QuantumInput::default() };
            let mut report = run_quantum(&clock, &mut solve, input, Lane::Short);
            while let Some(lane) = solve.unfinished_lane() {
                report = run_quantum(&clock, &mut solve, QuantumInput::default(), lane);
            }
            report.verdicts
        };
        let is_accepted =
            |verdict: &UpdateVerdict| matches!(verdict, UpdateVerdict::Accepted { .. });

        for from in (0..MIN_IDS).step_by(BATCH) {
            assert!(verdicts(1, from, BATCH).iter().all(is_accepted));
        }
        assert_eq!(verdicts(2, MIN_IDS, 1), [UpdateVerdict::TooManyIds]);
        assert!(matches!(verdicts(2, 0, 1)[..], [UpdateVerdict::Duplicate { .. }]));
        assert!(verdicts(11, MIN_IDS, 1).iter().all(is_accepted));
    }
}
