//! The travelling part of a session: its engine, and what decides which of the engine's states are
//! announced. One owned value that moves between a session and a worker. Owns what is stepped and when a
//! quantum ends; what is said of it is `announcing`'s.
//!
//! Because the value moves, numeric state needs no lock, and a quantum needs no copy of `x`.

mod announcing;
mod background;
mod correcting;
mod keeper;
pub mod live;
mod quantum;
mod questions;
mod report;

use std::time::Duration;

use weir_solver::CancelToken;
use weir_solver::advanced::{
    ChangeTracker, Engine, LiveStop, OtherMethods, Outcome, SetUpJob, Step, Work, XPartialMax,
};

use crate::ids::SystemVersion;
use crate::policy::announcing::{SinceAnnounced, UpdateEvery};
use crate::policy::cost_merge::CostAggregation;
use crate::policy::idempotence::AcceptedUpdates;
use crate::policy::reports::Reports;
use crate::policy::scheduling::{self, Lane, QuantumBudget};
use crate::protocol::record::UpdateRecord;
use crate::runtime::moment::Moment;
use crate::runtime::stopwatch::Stopwatch;
use crate::session::solve::live::{Accepted, LiveSolve, Next, Worked};

use background::copy_work;
use keeper::{Keeper, Solver};
pub use quantum::{
    CostVerdict, FinishedSetUp, Quantum, QuantumInput, Recording, SourcedDelta, WorkerFailure,
};
use report::Measured;
pub use report::{LiveReport, QuantumReport, Report, StateReport};

/// An engine and what its listeners were told of it.
pub struct Solve {
    solver: Solver,
    /// Whether it stays when it has converged.
    is_live: bool,
    /// Whether the state that it comes to is looked at in full before it is announced.
    is_checked: bool,
    changes: ChangeTracker,
    update_every: UpdateEvery,
    since: SinceAnnounced,
    time_since: Duration,
    flops: u64,
    measured: Option<Measured>,
    stage: Stage,
    /// What the engine of a live session does next.
    next: Option<Next>,
    /// Whether a live session has a state that it has not announced.
    is_owed: bool,
    /// A set-up that is to be made in the background, until the session sends it out.
    job: Option<Box<SetUpJob>>,
    /// What is left to try where the solve has failed.
    other_methods: OtherMethods,
    /// Does no more than answer what is asked of its state.
    is_retired: bool,
    /// The version of the system that it began with, and the updates that were in it.
    origin: (SystemVersion, AcceptedUpdates, Reports),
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
    pub fn new(mut engine: Engine, x_partial: XPartialMax, update_every: UpdateEvery) -> Self {
        let replaced = engine.take_replaced_guess();
        let known = replaced.as_deref().unwrap_or_else(|| engine.solution());
        let changes = ChangeTracker::new(known, x_partial);
        Self {
            solver: Solver(Some(Keeper::Solving(Box::new(engine)))),
            is_live: false,
            is_checked: false,
            changes,
            update_every,
            since: SinceAnnounced::default(),
            time_since: Duration::ZERO,
            flops: 0,
            measured: None,
            stage: Stage::Preparing,
            next: None,
            is_owed: false,
            job: None,
            other_methods: OtherMethods::None,
            is_retired: false,
            origin: Default::default(),
        }
    }

    /// The system that it begins with counts as this version and has these updates in it.
    pub fn begin_from_version(
        &mut self,
        version: SystemVersion,
        accepted: AcceptedUpdates,
        reports: Reports,
    ) {
        self.origin = (version, accepted, reports);
    }

    /// Frees all that only further work would need: from now on questions about rows are answered and
    /// nothing else is done.
    pub fn retire(&mut self) {
        match self.solver.get_mut() {
            Keeper::Solving(engine) => engine.retire(),
            Keeper::Live(live) => live.engine_mut().retire(),
        }
        self.changes = ChangeTracker::new(&[], XPartialMax::AtMost(0));
        (self.job, self.next, self.is_owed, self.is_retired) = (None, None, false, true);
    }

    /// What is left to try where the solve has failed.
    pub fn other_methods(&self) -> OtherMethods {
        self.other_methods
    }

    pub fn is_retired(&self) -> bool {
        self.is_retired
    }

    /// The same, but it stays when it has converged and takes changes.
    pub fn live(self) -> Self {
        Self { is_live: true, ..self }
    }

    /// The same, but it looks at the state that it comes to in full. O(nnz), once.
    pub fn checked(self) -> Self {
        Self { is_checked: true, ..self }
    }

    /// Whether the next step sets something up or iterates.
    pub fn stage(&self) -> Stage {
        match (self.solver.get(), self.next) {
            (Keeper::Live(_), Some(next)) if next.is_set_up => Stage::Preparing,
            (Keeper::Live(_), _) => Stage::Iterating,
            // Taking the snapshot is all that is done here, or taking changes in.
            (Keeper::Solving(_), _) if self.sends_out() || self.waits_for_set_up() => {
                Stage::Iterating
            }
            (Keeper::Solving(_), _) => self.stage,
        }
    }

    /// Whether there is something to do before the next change.
    pub fn wants_work(&self) -> bool {
        match self.solver.get() {
            Keeper::Solving(engine) => engine.outcome().is_none() && !self.waits_for_set_up(),
            Keeper::Live(_) => self.is_owed || self.next.is_some(),
        }
    }

    /// Whether so many edits that wait are to wait on: a run is under way that will soon have settled the
    /// system as it is.
    pub fn keeps_waiting(&self, edits: usize) -> bool {
        let next_is_a_step = self.next.is_some_and(|next| !next.is_set_up);
        match self.solver.get() {
            Keeper::Live(live) => next_is_a_step && live.keeps_waiting(edits),
            Keeper::Solving(_) => false,
        }
    }

    /// Operations since the session opened.
    pub fn flops(&self) -> u64 {
        self.flops
    }

    /// The queue for the next quantum.
    pub fn lane(&self) -> Lane {
        match self.solver.get() {
            Keeper::Solving(engine) if self.sends_out() => scheduling::lane(copy_work(engine)),
            // Changes do not queue behind what they need not wait for.
            Keeper::Solving(_) if self.waits_for_set_up() => Lane::Short,
            Keeper::Solving(engine) => scheduling::lane(engine.next_step_work()),
            Keeper::Live(_) => self.next.map_or(Lane::Short, |next| scheduling::lane(next.work)),
        }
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
            let (order, nonzeros) = self.size();
            stopwatch.lap(Work { nonzeros: (nonzeros + order) as u64, flops: 0 });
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
        let (gap, took) = (self.take_gap(), stopwatch.elapsed());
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
            let keeps_waiting = |edits| self.keeps_waiting(edits);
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
        self.next.is_none_or(|next| budget.allows(next.work, next.is_set_up))
    }

    fn accept(
        &mut self,
        changes: Vec<SourcedDelta>,
        aggregation: CostAggregation,
        mut updates: Option<&mut Vec<UpdateRecord>>,
        now: Moment,
        stopwatch: &mut Stopwatch,
    ) -> (Vec<CostVerdict>, Accepted) {
        let mut accepted = Accepted::default();
        if changes.is_empty() {
            return (vec![], accepted);
        }
        let live = self.become_live();
        let edits: usize = changes.iter().map(SourcedDelta::edits).sum();
        let verdicts = changes
            .into_iter()
            .map(|change| {
                live.accept(change, aggregation, &mut accepted, updates.as_deref_mut(), now)
            })
            .collect();
        let next = live.plan_next();
        self.next = next;
        self.is_owed |= accepted.updates > 0;
        stopwatch.lap(Work { nonzeros: edits as u64, flops: 2 * edits as u64 });
        (verdicts, accepted)
    }

    /// Hands the solve over to an engine that keeps it solved. O(nnz), once.
    fn become_live(&mut self) -> &mut LiveSolve {
        if let Keeper::Solving(_) = self.solver.get()
            && let Some(Keeper::Solving(engine)) = self.solver.0.take()
        {
            let (version, accepted, reports) = std::mem::take(&mut self.origin);
            let live = LiveSolve::of(*engine).expect("a live session is admitted as such");
            let mut live = live.from_version(version, accepted, reports);
            self.next = live.plan_next();
            self.solver.0 = Some(Keeper::Live(Box::new(live)));
        }
        match self.solver.get_mut() {
            Keeper::Live(live) => live,
            Keeper::Solving(_) => unreachable!("it was handed over"),
        }
    }

    fn step(&mut self, stopwatch: &mut Stopwatch, reports: &mut Vec<Report>) -> Stepped {
        match self.solver.get() {
            Keeper::Solving(_) if self.waits_for_set_up() => Stepped::On,
            Keeper::Solving(_) if self.sends_out() => {
                self.send_out(stopwatch);
                Stepped::On
            }
            Keeper::Solving(_) => match self.step_solve(stopwatch, reports) {
                Some(outcome) => Stepped::Ended(outcome),
                None => Stepped::On,
            },
            Keeper::Live(_) => self.step_live(stopwatch, reports),
        }
    }

    fn step_solve(
        &mut self,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> Option<Outcome> {
        let Keeper::Solving(engine) = self.solver.get_mut() else { return None };
        let foreseen = engine.next_step_work();
        let step = engine.step();
        self.note_step(step, foreseen, None, stopwatch, reports)
    }

    /// What a step of a solve came to. One that was made elsewhere took so long there.
    fn note_step(
        &mut self,
        step: Step,
        foreseen: Work,
        elsewhere: Option<Duration>,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> Option<Outcome> {
        match step {
            Step::Prepared(preparation) => {
                self.stage = Stage::Preparing;
                let took = elsewhere.unwrap_or_else(|| stopwatch.lap(preparation.work));
                self.note_preparation(preparation, took, reports);
                None
            }
            Step::Iterated(progress) => {
                self.stage = Stage::Iterating;
                self.note_iteration(progress, stopwatch);
                let announce_work = self.announce_work(Some(progress));
                if self.update_every.is_due(self.since, announce_work) {
                    self.announce(Some(progress), stopwatch, reports);
                }
                None
            }
            Step::Switched(switch) => {
                stopwatch.lap(foreseen);
                self.stage = Stage::Preparing;
                let preconditioner = self.selection().preconditioner;
                let iteration = self.iteration();
                reports.push(Report::Switched { switch, preconditioner, iteration });
                None
            }
            Step::Finished(outcome) => {
                stopwatch.lap(foreseen);
                let outcome = self.checked_outcome(outcome, stopwatch, reports);
                self.announce_final(stopwatch, reports);
                match &outcome {
                    Outcome::Converged { .. } if self.is_live => drop(self.become_live()),
                    Outcome::Stopped(reason) if self.is_live && reason.may_pass_with_a_change() => {
                        reports.push(Report::Stuck(LiveStop::Method(reason.clone())));
                        self.become_live();
                        return None;
                    }
                    Outcome::Converged { .. } | Outcome::Stopped(_) => {}
                }
                if let Keeper::Solving(engine) = self.solver.get() {
                    self.other_methods = engine.try_other_methods();
                }
                Some(outcome)
            }
        }
    }

    /// One piece of work of a live session. A settled state that is not worth its announcement yet is
    /// left for the next quantum where changes wait that join it, and told otherwise.
    fn step_live(&mut self, stopwatch: &mut Stopwatch, reports: &mut Vec<Report>) -> Stepped {
        let Keeper::Live(live) = self.solver.get_mut() else { return Stepped::On };
        if self.is_owed && live.engine().is_settled() {
            self.announce(None, stopwatch, reports);
            return Stepped::On;
        }
        let worked = live.work(stopwatch);
        let has_run_ended = live.take_run_ended();
        let is_solved = live.engine().settlement().is_some();
        self.next = live.plan_next();
        self.is_owed |= has_run_ended;
        let has_moved = self.note(worked, stopwatch, reports) || has_run_ended && self.is_owed;
        if !has_moved {
            return Stepped::On;
        }
        let announce_work = self.announce_work(None);
        let is_solution =
            has_run_ended && is_solved && self.since.is_worth_a_run_end(announce_work);
        if is_solution || self.update_every.is_due(self.since, announce_work) {
            self.announce(None, stopwatch, reports);
            return Stepped::On;
        }
        match self.solver.get() {
            Keeper::Live(live) if live.engine().is_settled() => Stepped::Settled,
            _ => Stepped::On,
        }
    }

    /// Whether `x` moved, which may be worth announcing.
    fn note(
        &mut self,
        worked: Worked,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> bool {
        match worked {
            Worked::Advanced { work, has_moved: false } => self.note_work(work),
            Worked::Advanced { work, has_moved: true } | Worked::Settled(work) => {
                self.note_work(work);
                self.is_owed = true;
                return true;
            }
            Worked::Prepared { preparation, took } => {
                self.note_preparation(preparation, took, reports);
            }
            Worked::Detached(job) => self.job = Some(job),
            Worked::Stuck(stop) => {
                self.announce(None, stopwatch, reports);
                reports.push(Report::Stuck(stop));
            }
            Worked::Idle if self.is_owed => self.announce(None, stopwatch, reports),
            Worked::Idle => {}
        }
        false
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
        let options = Options { method: MethodName::Jacobi, ..Options::default() };
        let mut guess = vec![1.0; n];
        guess[n / 2] += 1e-6;
        let engine = Engine::new(system, analysis, Some(guess), options).unwrap();
        let every = UpdateEvery::Auto;
        let mut solve = Solve::new(engine, XPartialMax::AtMost(4), every).live();
        let clock = Clock::system();
        let run = |solve: &mut Solve, changes, lane| {
            quantum(&clock, solve, QuantumInput { changes, ..QuantumInput::default() }, lane)
        };
        run(&mut solve, vec![], next);
        while solve.wants_work() {
            run(&mut solve, vec![], next);
        }
        assert_eq!((solve.lane(), solve.is_converged()), (Lane::Short, true));
        let mut delta = Update::default();
        delta.edit_rhs(0, Change::Add(5.0), None);
        let before = solve.iteration();
        let report = run(&mut solve, vec![SourcedDelta::new(delta, None)], lane);
        assert_eq!((report.verdicts.len(), report.accepted.updates), (1, 1));
        assert_eq!((solve.iteration(), &report.reports), (before, &vec![]), "nothing was stepped");
        assert_eq!((solve.lane(), solve.is_converged()), (next, false));
        run(&mut solve, vec![], next);
        assert!(solve.iteration() > before, "that lane steps");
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
        let engine = Engine::new(system, analysis, None, options).unwrap();
        let mut solve = Solve::new(engine, XPartialMax::AtMost(4), UpdateEvery::Auto).live();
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
        assert!(!solve.keeps_waiting(1_000), "nothing is under way");
        let mut delta = Update::default();
        (0..n).for_each(|row| delta.edit_rhs(row, Change::Add(1e-3), None));
        run(&mut solve, vec![SourcedDelta::new(delta, None)]);
        assert!(!solve.is_converged(), "one piece of work does not settle it");
        assert!(solve.keeps_waiting(8) && !solve.keeps_waiting(7));
        while !solve.is_converged() {
            run(&mut solve, vec![]);
        }
        assert!(!solve.keeps_waiting(1_000), "it is settled");
    }

    #[tokio::test]
    async fn changes_do_not_queue_behind_the_set_up_of_a_first_solve() {
        let system = gallery::poisson_2d(200, 1).unwrap();
        let analysis = Analysis::of(&system);
        let options = Options { method: MethodName::Direct, ..Options::default() };
        let engine = Engine::new(system, analysis, None, options).unwrap();
        let mut solve = Solve::new(engine, XPartialMax::AtMost(4), UpdateEvery::Auto).live();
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
            assert_eq!((report.accepted.updates, solve.is_converged()), (1, false));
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
            let engine = Engine::new(system, analysis, None, options).unwrap();
            let mut solve = Solve::new(engine, XPartialMax::AtMost(4), UpdateEvery::Auto).live();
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
                assert!(solve.is_converged());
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
        let engine = Engine::new(system, analysis, None, Options::default()).unwrap();
        let mut solve = Solve::new(engine, XPartialMax::AtMost(4), UpdateEvery::Auto).live();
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
