//! The part of a session that moves between the session and a worker: its solver, the record of accepted updates, and
//! the state of its announcements. This file decides what is stepped and when a quantum ends.
//!
//! Because the value moves, numeric state needs no lock, and a quantum needs no copy of `x`.

mod announcing;
mod correcting;
mod quantum;
mod questions;
mod report;
mod updates;

use std::time::Duration;

use weir_solver::advanced::{
    ChangeTracker, LiveStop, Mode, Outcome, SetUpJob, SolverExt, StepReport, Work, XPartialMax,
};
use weir_solver::{Accuracy, CancelToken, Error, Solver};

use crate::ids::SystemVersion;
use crate::policy::announcing::{SinceAnnounced, UpdateEvery};
use crate::policy::idempotence::AcceptedUpdates;
use crate::policy::reports::Reports;
use crate::policy::scheduling::{self, Lane, QuantumBudget};
use crate::protocol::record::Checkpoint;
use crate::runtime::stopwatch::Stopwatch;

pub use quantum::{
    CostVerdict, FinishedSetUp, Quantum, QuantumInput, Recording, SourcedDelta, WorkerFailure,
};
use report::Measured;
pub use report::{LiveReport, QuantumReport, Report, StateReport};

/// A solver, and what has been announced to its subscribers.
pub struct Solve {
    solver: Solver,
    /// The idempotency keys of the updates in the system.
    accepted: AcceptedUpdates,
    reports: Reports,
    /// Whether the state that it comes to is looked at in full before it is announced.
    is_checked: bool,
    changes: ChangeTracker,
    update_every: UpdateEvery,
    since: SinceAnnounced,
    time_since: Duration,
    flops: u64,
    measured: Option<Measured>,
    stage: Stage,
    /// Whether a live session has a state that it has not announced.
    is_owed: bool,
    /// A set-up that is to be made in the background, until the session sends it out.
    job: Option<Box<SetUpJob>>,
    /// Why the solve ended without a solution.
    error: Option<Error>,
    /// Does no more than answer what is asked of its state.
    is_retired: bool,
}

/// What the next step will be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// A set-up, whose length only the system bounds.
    Preparing,
    Iterating,
}

/// What one step came to.
#[derive(Debug, Clone, PartialEq)]
enum Stepped {
    On,
    /// A live session is settled and has not said so.
    Settled,
    Ended(Outcome),
}

/// A quantum ends when it has this much to announce, so that a listener's queue can hold it.
const REPORTS_MAX: usize = 128;

impl Solve {
    /// Starts from the opening `x` that every listener knows: zero, or the guess, even where the engine
    /// replaced it.
    pub fn new(mut solver: Solver, x_partial: XPartialMax, update_every: UpdateEvery) -> Self {
        let known = solver.take_replaced_guess().unwrap_or_else(|| solver.x());
        Self {
            solver,
            accepted: AcceptedUpdates::default(),
            reports: Reports::default(),
            is_checked: false,
            changes: ChangeTracker::new(known, x_partial),
            update_every,
            since: SinceAnnounced::default(),
            time_since: Duration::ZERO,
            flops: 0,
            measured: None,
            stage: Stage::Preparing,
            is_owed: false,
            job: None,
            error: None,
            is_retired: false,
        }
    }

    /// Declares the initial system to be `version`, with these updates and reports already applied.
    pub fn begin_from_version(
        &mut self,
        version: SystemVersion,
        accepted: AcceptedUpdates,
        reports: Reports,
    ) {
        self.solver.begin_at(version.0);
        (self.accepted, self.reports) = (accepted, reports);
    }

    /// Frees everything that only further work needs. From now on the solve only answers questions.
    pub fn retire(&mut self) {
        self.solver.retire();
        self.changes = ChangeTracker::new(vec![], XPartialMax::AtMost(0));
        (self.job, self.is_owed, self.is_retired) = (None, false, true);
    }

    pub fn is_retired(&self) -> bool {
        self.is_retired
    }

    /// Verifies every row of the final state before it is announced. O(nnz), once.
    pub fn checked(self) -> Self {
        Self { is_checked: true, ..self }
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
    pub fn take_job(&mut self) -> Option<Box<SetUpJob>> {
        self.job.take()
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
    pub fn standing(&mut self) -> (f64, Option<Accuracy>) {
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
        Checkpoint { accepted, reports, ..Checkpoint::of(&mut self.solver) }
    }

    /// Returns whether the next step is a setup or an iteration.
    pub fn stage(&self) -> Stage {
        match self.solver.is_live() {
            true if self.solver.next().is_some_and(|next| next.is_set_up) => Stage::Preparing,
            false if !self.solver.is_detaching() => self.stage,
            true | false => Stage::Iterating,
        }
    }

    /// Returns whether there is something to do before the next update.
    pub fn wants_work(&self) -> bool {
        self.is_owed && self.solver.is_live() || self.solver.next().is_some()
    }

    /// Operations since the session opened.
    pub fn flops(&self) -> u64 {
        self.flops
    }

    /// The queue for the next quantum.
    pub fn lane(&self) -> Lane {
        self.solver.next().map_or(Lane::Short, |next| scheduling::lane(next.work))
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
        unwanted: &CancelToken,
    ) -> QuantumReport {
        let QuantumInput { now, changes, aggregation, questions, set_up, correction, recording } =
            input;
        if self.is_retired {
            let answers = self.answer_all(questions, stopwatch, unwanted);
            return QuantumReport { answers, took: stopwatch.elapsed(), ..Default::default() };
        }
        let mut reports = Vec::new();
        if self.measured.is_none() {
            self.announce(None, stopwatch, &mut reports);
        }
        let lane = self.lane();
        let mut updates = recording.updates.then(Vec::new);
        let (verdicts, accepted) =
            self.accept(changes, aggregation, updates.as_mut(), now, stopwatch);
        let updates = updates.unwrap_or_default();
        let checkpoint = recording.checkpoint.then(|| Box::new(self.checkpoint()));
        if checkpoint.is_some() {
            stopwatch.lap(Work { nonzeros: self.copy_work(), flops: 0 });
        }
        let ended = set_up.and_then(|it| self.take_over(it, stopwatch, &mut reports));
        let corrected = correction.and_then(|it| self.correct(it, stopwatch, &mut reports));
        let answers = self.answer_all(questions, stopwatch, unwanted);
        let outcome = match corrected {
            _ if ended.is_some() => ended,
            Some(reason) => Some(Outcome::Stopped(reason)),
            // The changes ask for a longer step, with which this worker must not be kept.
            None if (lane, self.lane()) == (Lane::Short, Lane::Heavy)
                || !self.may_go_on(budget) =>
            {
                None
            }
            None => {
                let has_to_tell = !(verdicts.is_empty() && answers.is_empty());
                self.step_on((lane, has_to_tell), budget, stopwatch, unwanted, &mut reports)
            }
        };
        let (gap, took) = (self.solver.take_gap(), stopwatch.elapsed());
        QuantumReport {
            verdicts,
            accepted,
            updates,
            checkpoint,
            answers,
            reports,
            outcome,
            gap,
            took,
        }
    }

    /// Steps until the quantum is over; how the solve ended, if it did.
    fn step_on(
        &mut self,
        (lane, has_to_tell): (Lane, bool),
        budget: &QuantumBudget,
        stopwatch: &mut Stopwatch,
        unwanted: &CancelToken,
        reports: &mut Vec<Report>,
    ) -> Option<Outcome> {
        loop {
            let mut stepped = self.step(stopwatch, reports);
            if stepped == Stepped::Settled && budget.edits.count() == 0 {
                // Nobody waits who would join it.
                self.announce(None, stopwatch, reports);
                stepped = Stepped::On;
            }
            if let Stepped::Ended(outcome) = stepped {
                return Some(outcome);
            }
            let keeps_waiting = |edits| self.solver.should_defer(edits);
            let has_to_tell = has_to_tell || !reports.is_empty();
            let spent = budget.is_spent(stopwatch.elapsed(), has_to_tell, keeps_waiting)
                || reports.len() >= REPORTS_MAX;
            let is_done = stepped == Stepped::Settled || !self.wants_work() || self.job.is_some();
            let is_over = is_done || self.lane() != lane || !self.may_go_on(budget);
            if spent || is_over || unwanted.is_cancelled() {
                return None;
            }
        }
    }

    /// Whether the next step is one for the worker that is at it.
    fn may_go_on(&self, budget: &QuantumBudget) -> bool {
        self.solver.next().is_none_or(|next| budget.allows(next.work, next.is_set_up))
    }

    fn become_live(&mut self) {
        self.solver.go_live().expect("a live session was admitted as such");
    }

    fn step(&mut self, stopwatch: &mut Stopwatch, reports: &mut Vec<Report>) -> Stepped {
        if self.solver.is_live() {
            return self.step_live(stopwatch, reports);
        }
        let step = self.solver.advance(stopwatch);
        self.note(step, stopwatch, reports).map_or(Stepped::On, Stepped::Ended)
    }

    /// Does one piece of work of a live session. A settled state that is not yet due is announced by the caller, or
    /// left to the next quantum if updates are waiting.
    fn step_live(&mut self, stopwatch: &mut Stopwatch, reports: &mut Vec<Report>) -> Stepped {
        if self.is_owed && self.solver.is_settled() {
            self.announce(None, stopwatch, reports);
            return Stepped::On;
        }
        let step = self.solver.advance(stopwatch);
        let has_run_ended = self.solver.take_run_ended();
        let is_solved = self.solver.settlement().is_some();
        let has_moved =
            matches!(step, StepReport::Settled(_) | StepReport::Advanced { has_moved: true, .. });
        self.is_owed |= has_run_ended;
        self.note(step, stopwatch, reports);
        if !(has_moved || has_run_ended && self.is_owed) {
            return Stepped::On;
        }
        let announce_work = self.announce_work(None);
        let is_solution =
            has_run_ended && is_solved && self.since.is_worth_a_run_end(announce_work);
        if is_solution || self.update_every.is_due(self.since, announce_work) {
            self.announce(None, stopwatch, reports);
            return Stepped::On;
        }
        if self.solver.is_settled() { Stepped::Settled } else { Stepped::On }
    }

    /// Installs a setup that ran in the background. Returns the outcome if the solve has ended.
    fn take_over(
        &mut self,
        FinishedSetUp { made, took }: FinishedSetUp,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> Option<Outcome> {
        let step = match made {
            Ok(set_up) => self.solver.take_over(Ok(*set_up), took, stopwatch),
            Err(failure) => self.solver.take_over(Err(&failure.message), took, stopwatch),
        };
        self.note(step, stopwatch, reports)
    }

    /// Accounts for one piece of work and reports it. Returns the outcome if the solve has ended.
    fn note(
        &mut self,
        step: StepReport,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> Option<Outcome> {
        match step {
            StepReport::Prepared { preparation, took } => {
                self.stage = Stage::Preparing;
                self.note_preparation(preparation, took, reports);
            }
            StepReport::Detached(job) => self.job = Some(job),
            StepReport::Idle if self.is_owed && self.solver.is_live() => {
                self.announce(None, stopwatch, reports);
            }
            StepReport::Idle => {}
            StepReport::Iterated { progress, took } => {
                self.stage = Stage::Iterating;
                self.time_since += took;
                self.note_work(progress.work);
                if self.update_every.is_due(self.since, self.announce_work(Some(progress))) {
                    self.announce(Some(progress), stopwatch, reports);
                }
            }
            StepReport::Switched { switch, .. } => {
                self.stage = Stage::Preparing;
                let preconditioner = self.solver.selection().preconditioner;
                let iteration = self.solver.iteration();
                reports.push(Report::Switched { switch, preconditioner, iteration });
            }
            StepReport::Finished { outcome, .. } => {
                return self.finish(outcome, stopwatch, reports);
            }
            StepReport::Advanced { work, has_moved: false } => self.note_work(work),
            StepReport::Advanced { work, has_moved: true } | StepReport::Settled(work) => {
                self.note_work(work);
                self.is_owed = true;
            }
            StepReport::Stuck(stop) => {
                self.announce(None, stopwatch, reports);
                reports.push(Report::Stuck(self.solver.error_of(&stop)));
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
        let outcome = self.checked_outcome(outcome, stopwatch, reports);
        self.announce_final(stopwatch, reports);
        let stays = self.solver.mode() != Mode::Once;
        match &outcome {
            Outcome::Converged { .. } if stays => self.become_live(),
            Outcome::Stopped(reason) if stays && reason.may_pass_with_a_change() => {
                let stop = LiveStop::Method(reason.clone());
                reports.push(Report::Stuck(self.solver.error_of(&stop)));
                self.become_live();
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
    use crate::policy::idempotence::IDS_MIN;
    use crate::policy::scheduling::QueueLength;
    use crate::protocol::timestamp::Timestamp;
    use crate::runtime::clock::Clock;
    use crate::runtime::moment::Moment;
    use crate::runtime::stopwatch::WorkCost;
    use crate::runtime::timeline::Timeline;

    /// A quantum of a millisecond, at a nanosecond an entry, while nobody else waits.
    fn quantum(clock: &Clock, solve: &mut Solve, input: QuantumInput, lane: Lane) -> QuantumReport {
        let charged = WorkCost::Charged { picoseconds_per_nonzero: 1_000 };
        let mut stopwatch = Stopwatch::start(clock, charged);
        let (queue, edits) = (QueueLength::default(), QueueLength::default());
        let budget = QuantumBudget { fair: Duration::from_millis(1), queue, edits, lane };
        solve.run(input, &budget, &mut stopwatch, &CancelToken::new())
    }

    /// Has a worker of `lane` take up a change that makes the next step too long for it, which `next` does.
    fn check_left_to(next: Lane, lane: Lane, side: usize) {
        // Few sweeps solve it from a guess near `x = 1`.
        let (matrix, _) = gallery::poisson_2d(side, 1).unwrap().into_parts();
        let n = matrix.rows();
        let mut rhs = vec![0.0; n];
        weir_solver::advanced::Rows::of(&matrix).product(&vec![1.0; n], &mut rhs);
        let system = LinearSystem::new(matrix, rhs).unwrap();
        let analysis = Analysis::of(&system);
        let options =
            Options { method: MethodName::Jacobi, update_tolerance: 0.0, ..Options::default() };
        let mut guess = vec![1.0; n];
        guess[n / 2] += 1e-6;
        let solver = Solver::open(system, analysis, Some(guess), options, Mode::Live).unwrap();
        let every = UpdateEvery::Auto;
        let mut solve = Solve::new(solver, XPartialMax::AtMost(4), every);
        let clock = Clock::system();
        let run = |solve: &mut Solve, changes, lane| {
            quantum(&clock, solve, QuantumInput { changes, ..QuantumInput::default() }, lane)
        };
        run(&mut solve, vec![], next);
        while solve.wants_work() {
            run(&mut solve, vec![], next);
        }
        assert_eq!((solve.lane(), solve.solver().is_settled()), (Lane::Short, true));
        let mut delta = Update::default();
        delta.edit_rhs(0, Change::Add(5.0), None);
        let before = solve.solver().iteration();
        let report = run(&mut solve, vec![SourcedDelta::new(delta, None)], lane);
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
    fn a_step_that_changes_have_made_long_is_left_to_the_next_lane() {
        check_left_to(Lane::Heavy, Lane::Short, 700);
        check_left_to(Lane::Short, Lane::Inline, 200);
    }

    #[test]
    fn many_edits_wait_for_a_run_that_is_under_way_and_go_when_it_has_settled() {
        let n = 50_000;
        let system = gallery::diagonally_dominant(n, 250_000, 1).unwrap();
        let analysis = Analysis::of(&system);
        let options = Options { update_tolerance: 0.0, ..Options::default() };
        let solver = Solver::open(system, analysis, None, options, Mode::Live).unwrap();
        let mut solve = Solve::new(solver, XPartialMax::AtMost(4), UpdateEvery::Auto);
        let clock = Clock::scenario(&Timeline::default(), Timestamp { unix_microseconds: 0 });
        let charged = WorkCost::Charged { picoseconds_per_nonzero: 1_000 };
        let unwanted = CancelToken::new();
        // A quantum is one piece of work: less than a whole run.
        let (queue, edits) = (QueueLength::default(), QueueLength::default());
        queue.tell(1);
        let budget =
            QuantumBudget { fair: Duration::from_nanos(1), queue, edits, lane: Lane::Short };
        let run = |solve: &mut Solve, changes| {
            let mut stopwatch = Stopwatch::start(&clock, charged);
            let input = QuantumInput { changes, ..QuantumInput::default() };
            solve.run(input, &budget, &mut stopwatch, &unwanted)
        };
        while solve.wants_work() {
            run(&mut solve, vec![]);
        }
        assert!(!solve.solver().should_defer(1_000), "nothing is under way");
        let mut delta = Update::default();
        (0..n).for_each(|row| delta.edit_rhs(row, Change::Add(1e-3), None));
        run(&mut solve, vec![SourcedDelta::new(delta, None)]);
        assert!(!solve.solver().is_settled(), "one piece of work does not settle it");
        assert!(solve.solver().should_defer(8) && !solve.solver().should_defer(7));
        while !solve.solver().is_settled() {
            run(&mut solve, vec![]);
        }
        assert!(!solve.solver().should_defer(1_000), "it is settled");
    }

    #[tokio::test]
    async fn changes_do_not_queue_behind_the_set_up_of_a_first_solve() {
        let system = gallery::poisson_2d(200, 1).unwrap();
        let analysis = Analysis::of(&system);
        let options = Options { method: MethodName::Direct, ..Options::default() };
        let solver = Solver::open(system, analysis, None, options, Mode::Live).unwrap();
        let mut solve = Solve::new(solver, XPartialMax::AtMost(4), UpdateEvery::Auto);
        let clock = Clock::system();
        let run = |solve: &mut Solve, changes| {
            quantum(&clock, solve, QuantumInput { changes, ..QuantumInput::default() }, Lane::Short)
        };
        run(&mut solve, vec![]);
        assert!(solve.take_job().is_some(), "the ordering is made in the background");
        assert!(!solve.wants_work());
        for row in 0..2 {
            assert_eq!((solve.lane(), solve.stage()), (Lane::Short, Stage::Iterating));
            let mut delta = Update::default();
            delta.edit_rhs(row, Change::Add(1.0), None);
            let report = run(&mut solve, vec![SourcedDelta::new(delta, None)]);
            assert_eq!((report.accepted.updates, solve.solver().is_settled()), (1, false));
        }
    }

    /// Entry by entry: what a live session holds that has no factor and no hierarchy, in a storm of changes
    /// with new entries among them and at rest.
    #[tokio::test]
    async fn a_live_session_holds_at_most_40_bytes_an_entry_and_68_a_row() {
        const ORDER: usize = 20_000;
        let clock = Clock::system();
        for entries in [ORDER, 25_000, 40_000, 60_000, 100_000, 140_000] {
            let system = gallery::diagonally_dominant(ORDER, entries, 3).unwrap();
            let analysis = Analysis::of(&system);
            let method = MethodName::GaussSeidel;
            let options = Options { method, ..Options::default() };
            let mut nonzeros = system.nonzeros();
            let solver = Solver::open(system, analysis, None, options, Mode::Live).unwrap();
            let mut solve = Solve::new(solver, XPartialMax::AtMost(4), UpdateEvery::Auto);
            // Until nothing is left to do and no set-up is out.
            let rest = |solve: &mut Solve| loop {
                let set_up = solve.take_job().map(|job| {
                    let made = Ok(Box::new(job.run()));
                    FinishedSetUp { made, took: Duration::from_millis(1) }
                });
                if set_up.is_none() && !solve.wants_work() {
                    break;
                }
                quantum(
                    &clock,
                    solve,
                    QuantumInput { set_up, ..QuantumInput::default() },
                    Lane::Short,
                );
            };
            rest(&mut solve);
            for turn in 0..60 {
                let mut delta = Update::default();
                for at in 0..50 {
                    let row = (turn * 7_919 + at * 104_729) % ORDER;
                    delta.edit_entry(row, (row * 31 + turn) % ORDER, Change::Add(1e-4), None);
                    delta.edit_rhs(row, Change::Add(1.0), None);
                }
                let changes = vec![SourcedDelta::new(delta, None)];
                let report = quantum(
                    &clock,
                    &mut solve,
                    QuantumInput { changes, ..QuantumInput::default() },
                    Lane::Short,
                );
                nonzeros += report.accepted.new_entries as usize;
                rest(&mut solve);
                assert!(solve.solver().is_settled());
                // 4 of the bytes per row label the connected components, if there are several.
                let (held, most) = (solve.memory_bytes(), (40 * nonzeros + 68 * ORDER) as u64);
                assert!(held <= most, "{held} bytes for {nonzeros} entries, at most {most}");
            }
        }
    }

    #[test]
    fn an_update_whose_id_cannot_be_remembered_does_not_count() {
        const BATCH: usize = 1 << 16;
        let system = gallery::diagonally_dominant(10, 50, 1).unwrap();
        let analysis = Analysis::of(&system);
        let solver = Solver::open(system, analysis, None, Options::default(), Mode::Live).unwrap();
        let mut solve = Solve::new(solver, XPartialMax::AtMost(4), UpdateEvery::Auto);
        let clock = Clock::system();
        let named = |id: usize| {
            let mut delta = Update::default();
            delta.edit_rhs(0, Change::Add(1.0), None);
            let key = UpdateKey::Id(id.to_string().into());
            let source = UpdateSource { node: "meter".to_owned(), key, sent_at: None };
            SourcedDelta::new(delta, Some(source))
        };
        let mut verdicts = |second, from: usize, count: usize| {
            let now = Moment::default().after(Duration::from_secs(second));
            let changes = (from..from + count).map(named).collect();
            let input = QuantumInput { now, changes, ..QuantumInput::default() };
            quantum(&clock, &mut solve, input, Lane::Short).verdicts
        };
        let is_accepted = |verdict: &CostVerdict| matches!(verdict, CostVerdict::Accepted { .. });
        for from in (0..IDS_MIN).step_by(BATCH) {
            assert!(verdicts(1, from, BATCH).iter().all(is_accepted));
        }
        assert_eq!(verdicts(2, IDS_MIN, 1), [CostVerdict::TooManyIds]);
        assert!(matches!(verdicts(2, 0, 1)[..], [CostVerdict::Duplicate { .. }]));
        assert!(verdicts(11, IDS_MIN, 1).iter().all(is_accepted));
    }
}
