//! The part of a session that moves between the session and a worker: its solver, its idempotency
//! keys and its publishing state. This file runs the phases of a quantum, and `stepping` the last one.
//!
//! Because the value moves, numeric state needs no lock, and a quantum needs no copy of `x`.

mod correction;
mod estimates;
mod growth;
mod input_list;
mod inputs;
mod memory;
mod monitor;
mod options;
mod publish;
mod quantum;
mod queries;
mod replacement;
mod report;
mod sourced_update;
mod stepping;
mod stored_size;
mod updates;

use std::mem::take;
use std::sync::{Arc, Weak};
use std::time::Duration;

use estimates::Estimator;
use memory::MemoryBudget;
use monitor::Monitor;
pub use quantum::{
    AgentRules, FinishedSetup, Quantum, QuantumInput, RecordOptions, UpdateVerdict, WorkerFailure,
};
use queries::QueryBatch;
pub use replacement::{Replacement, ReplacementError};
use report::LastPublished;
pub use report::{LiveReport, QuantumReport, Report, StateReport};
pub use sourced_update::{SourcedUpdate, UpdateContent};
pub(crate) use updates::Arrival;
use updates::UpdateBatch;
use weir_policy::idempotency::IdempotencyTable;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_policy::publish_interval::{MeasurementBudget, SincePublished, UpdateEvery};
use weir_policy::reports::Reports;
use weir_policy::reports::membership::Membership;
use weir_policy::scheduling::{self, Lane, QuantumBudget};
use weir_policy::stored_bytes::StoredBytes;
use weir_protocol::live_options::LiveOptions;
use weir_protocol::storage::record::Checkpoint;
use weir_protocol::stream::frame::SystemReplaced;
use weir_runtime::environment::FaultInjector;
use weir_runtime::stopwatch::Stopwatch;
use weir_solver::advanced::{ChangeTracker, Outcome, PartialXLimit, SetupJob, SolverExt, Work};
use weir_solver::{Accuracy, CancelToken, Error, Options, Solver};

/// A session's solver, together with a record of what has been published to subscribers.
pub struct Solve {
    solver: Solver,
    /// The solver options without this node's memory limit, for the solver of a replacement.
    requested_options: Options,
    /// The idempotency keys of the updates that have been applied.
    accepted: IdempotencyTable,
    reports: Reports,
    monitor: Monitor,
    /// The session has a copy, which follows this one.
    options: LiveOptions,
    /// The system's part of its tenant's stored bytes, if it is persisted.
    stored: Weak<StoredBytes>,
    memory: MemoryBudget,
    /// Whether idempotency keys or votes have been forgotten that a replay of the log would bring back.
    outdates_log: bool,
    /// Whether the final `x` is checked against every row of `A x = b` before it is published.
    verifies_result: bool,
    /// Whether the solve stays live after any failure, unless its memory is corrupted.
    outlives_failures: bool,
    unfinished: Option<Unfinished>,
    /// The iteration from which the solver takes no step, because it is to be verified.
    pause_iteration: Option<u64>,

    // What subscribers have been sent, and when they are next sent a state.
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

/// The lanes with which a quantum began.
#[derive(Clone, Copy)]
struct Lanes {
    /// The lane of the solve before the updates.
    solve: Lane,
    /// The lane of the worker that runs the quantum.
    worker: Lane,
}

/// Whether a solver's next step is a setup, such as a factorization, or an iteration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// A setup, such as a factorization, whose duration is bounded only by the size of the system.
    Setup,
    Iterating,
}

impl Solve {
    /// Wraps a new solver. Changes are measured from zero or the client's initial
    /// guess, even if the solver has replaced that guess.
    pub fn new(mut solver: Solver, x_partial: PartialXLimit, update_every: UpdateEvery) -> Self {
        let initial_x = solver.take_replaced_guess().unwrap_or_else(|| solver.iterate());
        Self {
            memory: MemoryBudget::default(),
            outdates_log: false,
            requested_options: solver.options().clone(),
            reports: Reports::for_network(solver.network()),
            monitor: Monitor::default(),
            options: LiveOptions::default(),
            solver,
            accepted: IdempotencyTable::default(),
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
        self.monitor = Monitor::default();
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

    pub fn reports(&self) -> &Reports {
        &self.reports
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

    /// Returns whether there is a step to take, a changed `x` to publish or a version to check, even if
    /// no further update arrives.
    pub fn has_work(&self) -> bool {
        self.has_steps() || self.check_work().is_some()
    }

    fn has_steps(&self) -> bool {
        let must_publish = self.has_unpublished_state && self.solver.state().is_live;
        must_publish || self.solver.next().is_some()
    }

    /// Returns the number of floating-point operations since the session was opened or last
    /// restored.
    pub fn flops(&self) -> u64 {
        self.flops
    }

    /// Returns which workers, short or heavy, should run the solver's next time slice, from the
    /// predicted work of its next step and of a due check.
    pub fn lane(&self) -> Lane {
        let work = self.solver.next().map(|next| next.work).into_iter().chain(self.check_work());
        work.map(scheduling::lane_for_step).max().unwrap_or(Lane::Short)
    }

    /// Returns the lane on which the last quantum must continue, if it has updates or queries left.
    pub fn unfinished_lane(&self) -> Option<Lane> {
        let lanes = match self.unfinished.as_ref()? {
            Unfinished::Updates(batch) => batch.lanes,
            Unfinished::Queries(batch) => batch.lanes,
        };
        Some(lanes.worker.max(Lane::Short))
    }

    /// Runs one quantum: applies the updates, installs a finished setup, applies a correction, runs
    /// the queries, steps the solver, and then checks the limits. A retired solve only runs the queries.
    ///
    /// Stepping stops when `budget` is exhausted, no work remains, the next step belongs in another
    /// lane, `MAX_REPORTS` is reached, a background setup is ready to dispatch, or `cancel` is
    /// triggered, or the solve pauses. At least one step is taken, unless there is
    /// none, it is too long for this lane, its memory is not free, the solve is paused, or the setup
    /// or correction has ended it. A quantum that replaces the system only publishes its first state.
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
                let lanes = Lanes { solve: budget.lane, worker: budget.lane };
                let batch =
                    QueryBatch::new(input.queries, input.agents, lanes, QuantumReport::default());
                return self.query_and_step(batch, budget, stopwatch, cancel);
            }
            None => {
                self.relax_solver();
                UpdateBatch::new(input, Lanes { solve: self.lane(), worker: budget.lane })
            }
        };

        if self.last_published.is_none() && batch.verdicts.is_empty() {
            self.publish(None, stopwatch, &mut batch.reports);
        }
        if !self.apply_updates(&mut batch, budget, stopwatch) {
            self.unfinished = Some(Unfinished::Updates(Box::new(batch)));
            return QuantumReport { elapsed: stopwatch.elapsed(), ..Default::default() };
        }
        self.run_after_updates(batch, budget, stopwatch, cancel)
    }

    /// Runs the rest of a quantum whose updates have all been applied.
    fn run_after_updates(
        &mut self,
        batch: UpdateBatch,
        budget: &QuantumBudget,
        stopwatch: &mut Stopwatch,
        cancel: &CancelToken,
    ) -> QuantumReport {
        let QuantumInput { queries, agents, setup, correction, recording, .. } = batch.input;
        let mut report = QuantumReport {
            verdicts: batch.verdicts,
            postponed: batch.postponed,
            accepted: batch.accepted,
            agent_reports: batch.agent_reports,
            reports: batch.reports,
            updates: batch.records,
            replaced_by: batch.replaced_by,
            ..Default::default()
        };

        // A replacement or a growth is recorded as a checkpoint instead of as updates.
        let is_rebuilt = batch.is_replaced || batch.has_grown;
        let outdates_log = take(&mut self.outdates_log) || is_rebuilt;
        if recording.checkpoint || (outdates_log && recording.updates) {
            report.checkpoint = Some(Box::new(self.checkpoint()));
            stopwatch.lap(Work { nonzeros: self.copy_work(), flops: 0 });
        }

        let reports = &mut report.reports;
        if batch.is_replaced {
            // The setup and the correction were for the old system, and are dropped.
            let unknowns = self.solver.order();
            let nonzeros = self.solver.nonzeros();
            reports.push(Report::Replaced(SystemReplaced { unknowns, nonzeros }));
            self.publish(None, stopwatch, reports);
            return QuantumReport { elapsed: stopwatch.elapsed(), ..report };
        }

        let ended = setup.and_then(|setup| self.install_setup(setup, stopwatch, reports));
        if correction.is_some() {
            self.monitor.invalidate();
        }
        let corrected =
            correction.and_then(|correction| self.correct(correction, stopwatch, reports));
        report.outcome = ended.or(corrected.map(Outcome::Stopped));
        report.nodes = batch.nodes;
        report.has_grown = batch.has_grown;

        let queries = QueryBatch::new(queries, agents, batch.lanes, report);
        self.query_and_step(queries, budget, stopwatch, cancel)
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

        let QueryBatch { lanes, mut report, .. } = batch;
        if !self.is_retired {
            // The updates may have made the next step too long for this worker's lane.
            if report.outcome.is_none() && !self.has_become_heavy(lanes) && self.may_step(budget) {
                report.outcome =
                    self.step_loop(lanes.solve, budget, stopwatch, cancel, &mut report);
            }
            if !matches!(report.outcome, Some(Outcome::Stopped(_))) {
                self.check_if_due(budget, stopwatch);
            }
            report.residual_gap = take(&mut self.solver.activity().residual_gap);
        }
        QuantumReport { elapsed: stopwatch.elapsed(), ..report }
    }

    /// Returns whether the next step is heavy, although it was short when the quantum began.
    fn has_become_heavy(&self, lanes: Lanes) -> bool {
        lanes.solve == Lane::Short && self.lane() == Lane::Heavy
    }

    fn go_live(&mut self) {
        self.solver.go_live().expect("live mode was validated when the session was opened");
    }
}

#[cfg(test)]
mod tests;
