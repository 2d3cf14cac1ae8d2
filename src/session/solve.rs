//! The part of a session that moves between the session and a worker: its solver, the record of accepted updates, and
//! the state of its announcements. This file decides what is stepped and when a quantum ends.
//!
//! Because the value moves, numeric state needs no lock, and a quantum needs no copy of `x`.

mod correction;
mod publish;
mod quantum;
mod queries;
mod report;
mod updates;

use std::time::Duration;

use weir_solver::advanced::{
    ChangeTracker, Mode, Outcome, PartialXLimit, SetupJob, SolverExt, StepReport, StrategyError,
    Work,
};
use weir_solver::{Accuracy, CancelToken, Error, Solver};

use crate::ids::SystemVersion;
use crate::policy::idempotency::IdempotencyTable;
use crate::policy::publish_interval::{SincePublished, UpdateEvery};
use crate::policy::reports::Reports;
use crate::policy::scheduling::{self, Lane, QuantumBudget};
use crate::protocol::record::Checkpoint;
use crate::runtime::stopwatch::Stopwatch;

pub use quantum::{
    FinishedSetup, Quantum, QuantumInput, RecordOptions, SourcedUpdate, UpdateVerdict,
    WorkerFailure,
};
use report::LastPublished;
pub use report::{LiveReport, QuantumReport, Report, StateReport};

/// A solver, and what has been announced to its subscribers.
pub struct Solve {
    solver: Solver,
    /// The idempotency keys of the updates in the system.
    accepted: IdempotencyTable,
    reports: Reports,
    /// Whether the state that it comes to is looked at in full before it is announced.
    verifies_result: bool,
    changes: ChangeTracker,
    update_every: UpdateEvery,
    since_publish: SincePublished,
    time_since_publish: Duration,
    flops: u64,
    last_published: Option<LastPublished>,
    stage: Stage,
    /// Whether a live session has a state that it has not announced.
    has_unpublished_state: bool,
    /// A set-up that is to be made in the background, until the session sends it out.
    setup_job: Option<Box<SetupJob>>,
    /// Why the solve ended without a solution.
    error: Option<Error>,
    /// Does no more than answer what is asked of its state.
    is_retired: bool,
}

/// What the next step will be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// A set-up, whose length only the system bounds.
    Setup,
    Iterating,
}

/// What one step came to.
#[derive(Debug, Clone, PartialEq)]
enum StepOutcome {
    Continue,
    /// A live session is settled and has not said so.
    Settled,
    Ended(Outcome),
}

/// A quantum ends when it has this much to announce, so that a listener's queue can hold it.
const MAX_REPORTS: usize = 128;

impl Solve {
    /// Starts from the opening `x` that every listener knows: zero, or the guess, even where the engine
    /// replaced it.
    pub fn new(mut solver: Solver, x_partial: PartialXLimit, update_every: UpdateEvery) -> Self {
        let initial_x = solver.take_replaced_guess().unwrap_or_else(|| solver.x());
        Self {
            solver,
            accepted: IdempotencyTable::default(),
            reports: Reports::default(),
            verifies_result: false,
            changes: ChangeTracker::new(initial_x, x_partial),
            update_every,
            since_publish: SincePublished::default(),
            time_since_publish: Duration::ZERO,
            flops: 0,
            last_published: None,
            stage: Stage::Setup,
            has_unpublished_state: false,
            setup_job: None,
            error: None,
            is_retired: false,
        }
    }

    /// Declares the initial system to be `version`, with these updates and reports already applied.
    pub fn start_at_version(
        &mut self,
        version: SystemVersion,
        accepted: IdempotencyTable,
        reports: Reports,
    ) {
        self.solver.set_initial_version(version.0);
        (self.accepted, self.reports) = (accepted, reports);
    }

    /// Frees everything that only further work needs. From now on the solve only answers questions.
    pub fn retire(&mut self) {
        self.solver.release_workspace();
        self.changes = ChangeTracker::new(vec![], PartialXLimit::AtMost(0));
        (self.setup_job, self.has_unpublished_state, self.is_retired) = (None, false, true);
    }

    pub fn is_retired(&self) -> bool {
        self.is_retired
    }

    /// Verifies every row of the final state before it is announced. O(nnz), once.
    pub fn with_verification(self) -> Self {
        Self { verifies_result: true, ..self }
    }

    pub fn solver(&self) -> &Solver {
        &self.solver
    }

    pub fn solver_mut(&mut self) -> &mut Solver {
        &mut self.solver
    }

    /// Returns why the solve ended without a solution.
    pub fn error(&self) -> Option<&Error> {
        self.error.as_ref()
    }

    /// Takes the setup that the solver has detached, to be sent to a worker.
    pub fn take_setup_job(&mut self) -> Option<Box<SetupJob>> {
        self.setup_job.take()
    }

    pub fn system_version(&self) -> SystemVersion {
        SystemVersion(self.solver.version())
    }

    /// Returns the latest version of the system that `x` is known to solve.
    pub fn settled_version(&self) -> Option<SystemVersion> {
        match self.solver.is_settled() {
            true => Some(self.system_version()),
            false => self.solver.settlement().map(|settlement| SystemVersion(settlement.version)),
        }
    }

    /// Returns the measured `‖b − A x‖₂`, and the accuracy of `x` unless a cold solve is still running.
    pub fn residual_and_accuracy(&mut self) -> (f64, Option<Accuracy>) {
        (self.solver.residual_norm(), self.solver.accuracy())
    }

    pub fn memory_bytes(&self) -> u64 {
        let keys = if self.solver.is_live() { self.accepted.memory_bytes() } else { 0 };
        self.solver.memory_bytes()
            + keys
            + self.reports.memory_bytes()
            + self.changes.memory_bytes()
    }

    /// Copies the current system and `x`. O(nnz).
    pub fn checkpoint(&mut self) -> Checkpoint {
        let (accepted, reports) = (self.accepted.clone(), self.reports.clone());
        Checkpoint { accepted, reports, ..Checkpoint::from_solver(&mut self.solver) }
    }

    /// Returns whether the next step is a setup or an iteration.
    pub fn stage(&self) -> Stage {
        match self.solver.is_live() {
            true if self.solver.next().is_some_and(|next| next.is_setup) => Stage::Setup,
            false if !self.solver.is_detaching() => self.stage,
            true | false => Stage::Iterating,
        }
    }

    /// Returns whether there is something to do before the next update.
    pub fn has_work(&self) -> bool {
        self.has_unpublished_state && self.solver.is_live() || self.solver.next().is_some()
    }

    /// Operations since the session opened.
    pub fn flops(&self) -> u64 {
        self.flops
    }

    /// The queue for the next quantum.
    pub fn lane(&self) -> Lane {
        self.solver.next().map_or(Lane::Short, |next| scheduling::lane_for_step(next.work))
    }

    /// Works changes into the system, takes over what was set up for it, corrects what has gone astray and
    /// answers questions, then steps until the `budget` is spent, the engine has nothing more to do, the next step belongs into
    /// another lane, there is enough to announce, a set-up is to be sent out, or nobody wants it any more.
    /// Does at least one step, if there is one and the changes have not made it longer than this lane is for.
    pub fn run(
        &mut self,
        input: QuantumInput,
        budget: &QuantumBudget,
        stopwatch: &mut Stopwatch,
        cancel: &CancelToken,
    ) -> QuantumReport {
        let QuantumInput { now, updates, aggregation, queries, setup, correction, recording } =
            input;
        if self.is_retired {
            let results = self.run_queries(queries, stopwatch, cancel);
            return QuantumReport {
                query_results: results,
                elapsed: stopwatch.elapsed(),
                ..Default::default()
            };
        }
        let mut reports = Vec::new();
        if self.last_published.is_none() {
            self.publish(None, stopwatch, &mut reports);
        }
        let lane = self.lane();
        let mut records = recording.updates.then(Vec::new);
        let (verdicts, accepted) =
            self.apply_updates(updates, aggregation, records.as_mut(), now, stopwatch);
        let records = records.unwrap_or_default();
        let checkpoint = recording.checkpoint.then(|| Box::new(self.checkpoint()));
        if checkpoint.is_some() {
            stopwatch.lap(Work { nonzeros: self.copy_work(), flops: 0 });
        }
        let ended = setup.and_then(|it| self.install_setup(it, stopwatch, &mut reports));
        let corrected = correction.and_then(|it| self.correct(it, stopwatch, &mut reports));
        let results = self.run_queries(queries, stopwatch, cancel);
        let outcome = match corrected {
            _ if ended.is_some() => ended,
            Some(reason) => Some(Outcome::Stopped(reason)),
            // The changes ask for a longer step, with which this worker must not be kept.
            None if (lane, self.lane()) == (Lane::Short, Lane::Heavy)
                || !self.fits_budget(budget) =>
            {
                None
            }
            None => {
                let has_output = !(verdicts.is_empty() && results.is_empty());
                self.step_loop((lane, has_output), budget, stopwatch, cancel, &mut reports)
            }
        };
        let (residual_gap, elapsed) = (self.solver.take_gap(), stopwatch.elapsed());
        QuantumReport {
            verdicts,
            accepted,
            updates: records,
            checkpoint,
            query_results: results,
            reports,
            outcome,
            residual_gap,
            elapsed,
        }
    }

    /// Steps until the quantum is over; how the solve ended, if it did.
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
                // Nobody waits who would join it.
                self.publish(None, stopwatch, reports);
                step = StepOutcome::Continue;
            }
            if let StepOutcome::Ended(outcome) = step {
                return Some(outcome);
            }
            let should_defer = |edits| self.solver.should_defer(edits);
            let has_output = has_output || !reports.is_empty();
            let is_exhausted = budget.is_exhausted(stopwatch.elapsed(), has_output, should_defer)
                || reports.len() >= MAX_REPORTS;
            let is_done =
                step == StepOutcome::Settled || !self.has_work() || self.setup_job.is_some();
            let is_over = is_done || self.lane() != lane || !self.fits_budget(budget);
            if is_exhausted || is_over || cancel.is_cancelled() {
                return None;
            }
        }
    }

    /// Whether the next step is one for the worker that is at it.
    fn fits_budget(&self, budget: &QuantumBudget) -> bool {
        self.solver.next().is_none_or(|next| budget.allows(next.work, next.is_setup))
    }

    fn go_live(&mut self) {
        self.solver.go_live().expect("a live session was admitted as such");
    }

    fn step(&mut self, stopwatch: &mut Stopwatch, reports: &mut Vec<Report>) -> StepOutcome {
        if self.solver.is_live() {
            return self.step_live(stopwatch, reports);
        }
        let step = self.solver.advance(stopwatch);
        self.record_step(step, stopwatch, reports).map_or(StepOutcome::Continue, StepOutcome::Ended)
    }

    /// Does one piece of work of a live session. A settled state that is not yet due is announced by the caller, or
    /// left to the next quantum if updates are waiting.
    fn step_live(&mut self, stopwatch: &mut Stopwatch, reports: &mut Vec<Report>) -> StepOutcome {
        if self.has_unpublished_state && self.solver.is_settled() {
            self.publish(None, stopwatch, reports);
            return StepOutcome::Continue;
        }
        let step = self.solver.advance(stopwatch);
        let has_run_ended = self.solver.take_run_ended();
        let is_solved = self.solver.settlement().is_some();
        let has_moved =
            matches!(step, StepReport::Settled(_) | StepReport::Advanced { has_moved: true, .. });
        self.has_unpublished_state |= has_run_ended;
        self.record_step(step, stopwatch, reports);
        if !(has_moved || has_run_ended && self.has_unpublished_state) {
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
            Ok(setup) => self.solver.install_setup(Ok(*setup), elapsed, stopwatch),
            Err(failure) => self.solver.install_setup(Err(&failure.message), elapsed, stopwatch),
        };
        self.record_step(step, stopwatch, reports)
    }

    /// Accounts for one piece of work and reports it. Returns the outcome if the solve has ended.
    fn record_step(
        &mut self,
        step: StepReport,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> Option<Outcome> {
        match step {
            StepReport::Prepared { preparation, elapsed } => {
                self.stage = Stage::Setup;
                self.record_setup(preparation, elapsed, reports);
            }
            StepReport::Detached(setup_job) => self.setup_job = Some(setup_job),
            StepReport::Idle if self.has_unpublished_state && self.solver.is_live() => {
                self.publish(None, stopwatch, reports);
            }
            StepReport::Idle => {}
            StepReport::Iterated { progress, elapsed } => {
                self.stage = Stage::Iterating;
                self.time_since_publish += elapsed;
                self.record_work(progress.work);
                if self.update_every.is_due(self.since_publish, self.publish_work(Some(progress))) {
                    self.publish(Some(progress), stopwatch, reports);
                }
            }
            StepReport::Switched { switch, .. } => {
                self.stage = Stage::Setup;
                let preconditioner = self.solver.selection().preconditioner;
                let iteration = self.solver.iteration();
                reports.push(Report::Switched { switch, preconditioner, iteration });
            }
            StepReport::Finished { outcome, .. } => {
                return self.finish(outcome, stopwatch, reports);
            }
            StepReport::Advanced { work, has_moved: false } => self.record_work(work),
            StepReport::Advanced { work, has_moved: true } | StepReport::Settled(work) => {
                self.record_work(work);
                self.has_unpublished_state = true;
            }
            StepReport::Stuck(stop) => {
                self.publish(None, stopwatch, reports);
                reports.push(Report::Stuck(self.solver.error_for(&stop)));
            }
        }
        None
    }

    /// Verifies and announces the end of the cold solve. A live session continues if an update could fix a failure.
    fn finish(
        &mut self,
        outcome: Outcome,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> Option<Outcome> {
        let outcome = self.verify_outcome(outcome, stopwatch, reports);
        self.publish_final(stopwatch, reports);
        let is_live_mode = self.solver.mode() != Mode::Once;
        match &outcome {
            Outcome::Converged { .. } if is_live_mode => self.go_live(),
            Outcome::Stopped(reason) if is_live_mode && reason.is_fixable_by_update() => {
                let stop = StrategyError::Method(reason.clone());
                reports.push(Report::Stuck(self.solver.error_for(&stop)));
                self.go_live();
                return None;
            }
            Outcome::Converged { .. } | Outcome::Stopped(_) => self.error = self.solver.error(),
        }
        Some(outcome)
    }
}

#[cfg(test)]
mod tests {
    use weir_solver::advanced::LinearSystem;
    use weir_solver::advanced::analysis::Analysis;
    use weir_solver::{Change, MethodName, Options, Update, gallery};

    use super::*;
    use crate::ids::{UpdateKey, UpdateSource};
    use crate::policy::idempotency::MIN_IDS;
    use crate::policy::scheduling::QueueLength;
    use crate::protocol::timestamp::Timestamp;
    use crate::runtime::clock::Clock;
    use crate::runtime::moment::Moment;
    use crate::runtime::stopwatch::WorkCost;
    use crate::runtime::timeline::Timeline;

    /// A quantum of a millisecond, at a nanosecond an entry, while nobody else waits.
    fn run_quantum(
        clock: &Clock,
        solve: &mut Solve,
        input: QuantumInput,
        lane: Lane,
    ) -> QuantumReport {
        let charged = WorkCost::Charged { picoseconds_per_nonzero: 1_000 };
        let mut stopwatch = Stopwatch::start(clock, charged);
        let (queue, edits) = (QueueLength::default(), QueueLength::default());
        let budget = QuantumBudget { fair_share: Duration::from_millis(1), queue, edits, lane };
        solve.run(input, &budget, &mut stopwatch, &CancelToken::new())
    }

    /// Has a worker of `lane` take up a change that makes the next step too long for it, which `next` does.
    fn assert_deferred_to(next: Lane, lane: Lane, side: usize) {
        // Few sweeps solve it from a guess near `x = 1`.
        let (matrix, _) = gallery::poisson_2d(side, 1).unwrap().into_parts();
        let n = matrix.rows();
        let mut rhs = vec![0.0; n];
        weir_solver::advanced::Rows::from_matrix(&matrix).product(&vec![1.0; n], &mut rhs);
        let system = LinearSystem::new(matrix, rhs).unwrap();
        let analysis = Analysis::new(&system);
        let options =
            Options { method: MethodName::Jacobi, update_tolerance: 0.0, ..Options::default() };
        let mut guess = vec![1.0; n];
        guess[n / 2] += 1e-6;
        let solver =
            Solver::with_analysis(system, analysis, Some(guess), options, Mode::Live).unwrap();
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
        update.edit_rhs(0, Change::Add(5.0), None);
        let before = solve.solver().iteration();
        let report = run(&mut solve, vec![SourcedUpdate::new(update, None)], lane);
        assert_eq!((report.verdicts.len(), report.accepted.updates), (1, 1));
        assert_eq!(
            (solve.solver().iteration(), &report.reports),
            (before, &vec![]),
            "nothing was stepped"
        );
        assert_eq!((solve.lane(), solve.solver().is_settled()), (next, false));
        run(&mut solve, vec![], next);
        assert!(solve.solver().iteration() > before, "that lane steps");
    }

    #[test]
    fn step_made_long_by_updates_moves_to_next_lane() {
        assert_deferred_to(Lane::Heavy, Lane::Short, 700);
        assert_deferred_to(Lane::Short, Lane::Inline, 200);
    }

    #[test]
    fn large_update_is_deferred_until_current_run_settles() {
        let n = 50_000;
        let system = gallery::diagonally_dominant(n, 250_000, 1).unwrap();
        let analysis = Analysis::new(&system);
        let options = Options { update_tolerance: 0.0, ..Options::default() };
        let solver = Solver::with_analysis(system, analysis, None, options, Mode::Live).unwrap();
        let mut solve = Solve::new(solver, PartialXLimit::AtMost(4), UpdateEvery::Auto);
        let clock = Clock::simulated(&Timeline::default(), Timestamp { unix_microseconds: 0 });
        let charged = WorkCost::Charged { picoseconds_per_nonzero: 1_000 };
        let cancel = CancelToken::new();
        // A quantum is one piece of work: less than a whole run.
        let (queue, edits) = (QueueLength::default(), QueueLength::default());
        queue.set(1);
        let budget =
            QuantumBudget { fair_share: Duration::from_nanos(1), queue, edits, lane: Lane::Short };
        let run = |solve: &mut Solve, updates| {
            let mut stopwatch = Stopwatch::start(&clock, charged);
            let input = QuantumInput { updates, ..QuantumInput::default() };
            solve.run(input, &budget, &mut stopwatch, &cancel)
        };
        while solve.has_work() {
            run(&mut solve, vec![]);
        }
        assert!(!solve.solver().should_defer(1_000), "nothing is under way");
        let mut update = Update::default();
        (0..n).for_each(|row| update.edit_rhs(row, Change::Add(1e-3), None));
        run(&mut solve, vec![SourcedUpdate::new(update, None)]);
        assert!(!solve.solver().is_settled(), "one piece of work does not settle it");
        assert!(solve.solver().should_defer(8) && !solve.solver().should_defer(7));
        while !solve.solver().is_settled() {
            run(&mut solve, vec![]);
        }
        assert!(!solve.solver().should_defer(1_000), "it is settled");
    }

    #[tokio::test]
    async fn updates_do_not_wait_for_cold_solve_setup() {
        let system = gallery::poisson_2d(200, 1).unwrap();
        let analysis = Analysis::new(&system);
        let options = Options { method: MethodName::Direct, ..Options::default() };
        let solver = Solver::with_analysis(system, analysis, None, options, Mode::Live).unwrap();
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
        assert!(solve.take_setup_job().is_some(), "the ordering is made in the background");
        assert!(!solve.has_work());
        for row in 0..2 {
            assert_eq!((solve.lane(), solve.stage()), (Lane::Short, Stage::Iterating));
            let mut update = Update::default();
            update.edit_rhs(row, Change::Add(1.0), None);
            let report = run(&mut solve, vec![SourcedUpdate::new(update, None)]);
            assert_eq!((report.accepted.updates, solve.solver().is_settled()), (1, false));
        }
    }

    /// Entry by entry: what a live session holds that has no factor and no hierarchy, in a storm of changes
    /// with new entries among them and at rest.
    #[tokio::test]
    async fn live_session_uses_at_most_40_bytes_per_nonzero_and_68_per_row() {
        const ORDER: usize = 20_000;
        let clock = Clock::system();
        for entries in [ORDER, 25_000, 40_000, 60_000, 100_000, 140_000] {
            let system = gallery::diagonally_dominant(ORDER, entries, 3).unwrap();
            let analysis = Analysis::new(&system);
            let method = MethodName::GaussSeidel;
            let options = Options { method, ..Options::default() };
            let mut nonzeros = system.nonzeros();
            let solver =
                Solver::with_analysis(system, analysis, None, options, Mode::Live).unwrap();
            let mut solve = Solve::new(solver, PartialXLimit::AtMost(4), UpdateEvery::Auto);
            // Until nothing is left to do and no set-up is out.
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
                    update.edit_rhs(row, Change::Add(1.0), None);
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
                let (bytes, max_bytes) =
                    (solve.memory_bytes(), (40 * nonzeros + 68 * ORDER) as u64);
                assert!(
                    bytes <= max_bytes,
                    "{bytes} bytes for {nonzeros} entries, at most {max_bytes}"
                );
            }
        }
    }

    #[test]
    fn update_is_rejected_when_idempotency_table_is_full() {
        const BATCH: usize = 1 << 16;
        let system = gallery::diagonally_dominant(10, 50, 1).unwrap();
        let analysis = Analysis::new(&system);
        let solver =
            Solver::with_analysis(system, analysis, None, Options::default(), Mode::Live).unwrap();
        let mut solve = Solve::new(solver, PartialXLimit::AtMost(4), UpdateEvery::Auto);
        let clock = Clock::system();
        let keyed = |id: usize| {
            let mut update = Update::default();
            update.edit_rhs(0, Change::Add(1.0), None);
            let key = UpdateKey::Id(id.to_string().into());
            let source = UpdateSource { node: "meter".to_owned(), key, sent_at: None };
            SourcedUpdate::new(update, Some(source))
        };
        let mut verdicts = |second, from: usize, count: usize| {
            let now = Moment::default().after(Duration::from_secs(second));
            let updates = (from..from + count).map(keyed).collect();
            let input = QuantumInput { now, updates, ..QuantumInput::default() };
            run_quantum(&clock, &mut solve, input, Lane::Short).verdicts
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
