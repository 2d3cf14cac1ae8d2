use std::collections::{BTreeMap, VecDeque};

use rand::{RngExt, SeedableRng};
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{LinearSystem, Rows, SetUpJob};
use weir_solver::{Change, Options, Update, gallery};

use super::*;
use crate::ids::{UpdateKey, UpdateSource};
use crate::policy::access::Tenant;
use crate::policy::scheduling::{QuantumBudget, QueueLength};
use crate::protocol::record::UpdateRecord;
use crate::runtime::clock::Clock;
use crate::runtime::environment::tests::environment;
use crate::runtime::storage::KeptSession;
use crate::session::effect::CostsAnswer;
use crate::session::messages::{Kept, SessionEnded};
use crate::session::opening::PreparedSession;
use crate::session::restoring::{self, Ready};
use crate::session::solve::{CostVerdict, FinishedSetUp};

/// What the node of these sessions leaves to their solvers.
const SOLVER_BYTES_MAX: u64 = 1 << 30;

/// A live session with a store, without a runtime. Its quanta are run one after the other, its set-ups are held back.
struct Session {
    state: State,
    now: Moment,
    set_ups: VecDeque<Box<SetUpJob>>,
    ended: Option<SessionEnded>,
    grew: Vec<u64>,
    kept: Option<KeptSession>,
    loses_solves: bool,
}

fn id() -> SessionId {
    SessionId::from_random_bits(1)
}

impl Session {
    fn of(system: LinearSystem, loses_solves: bool) -> Self {
        let (analysis, options) = (Analysis::of(&system), Options::default());
        let stream = StreamOptions { live: true, ..StreamOptions::default() };
        let mut prepared = PreparedSession::of(system, analysis, None, options, stream).unwrap();
        let checkpoint = Box::new(Checkpoint::of(&mut prepared.solver));
        Self::open(prepared, checkpoint, None, loses_solves)
    }

    fn open(
        prepared: PreparedSession,
        checkpoint: Box<Checkpoint>,
        restored: Option<Box<Restored>>,
        loses_solves: bool,
    ) -> Self {
        let PreparedSession { solver, stream, warnings } = prepared;
        let (session, listener, checkpoint) = (id(), None, Some(checkpoint));
        let tenant = Tenant::default();
        let seed = SessionSeed {
            session,
            tenant,
            solver,
            stream,
            warnings,
            listener,
            restored,
            checkpoint,
            solver_bytes_max: SOLVER_BYTES_MAX,
        };
        let circumstances = Circumstances {
            validators: None,
            now: Moment::default(),
            wall: Timestamp::default(),
            config: &NodeConfig::for_cores(1),
            durability: Some(Durability::Sync),
            at_work: AtWork::default(),
            draws: ChaCha8Rng::seed_from_u64(1),
        };
        let mut session = Self {
            state: State::new(seed, circumstances),
            now: Moment::default(),
            set_ups: VecDeque::new(),
            ended: None,
            grew: vec![],
            kept: None,
            loses_solves,
        };
        session.tell([Input::Started]);
        session
    }

    /// The process has ended, and another one has taken up what the store has.
    fn restart(self) -> Self {
        let mut kept = self.kept.expect("it is kept");
        kept.life += 1;
        let ready = restoring::restore(id(), &kept, Timestamp::default()).unwrap();
        let Ready { prepared, restored, checkpoint } = ready;
        Self::open(prepared, checkpoint, Some(restored), self.loses_solves)
    }

    /// It rests, leaves for the store and comes back.
    fn park(mut self) -> Self {
        while !self.is_solved() {
            self.set_up(false);
        }
        while !self.set_ups.is_empty() {
            self.set_up(false);
        }
        self.now = self.now.after(Duration::from_secs(11));
        self.tell([Input::Elapsed(Alarm::Idleness), Input::Park]);
        assert!(self.ended.as_ref().is_some_and(|ended| ended.parked.is_some()), "it has not left");
        self.restart()
    }

    fn tell(&mut self, inputs: impl IntoIterator<Item = Input>) {
        let mut inputs = VecDeque::from_iter(inputs);
        while let Some(input) = inputs.pop_front() {
            for effect in self.state.on(input, self.now) {
                match effect {
                    Effect::Run(quantum) => inputs.push_back(self.run(*quantum)),
                    Effect::MakeSetUp(job, _) => self.set_ups.push_back(job),
                    Effect::Ended(ended) => self.ended = Some(ended),
                    Effect::Grew(bytes) => self.grew.push(bytes),
                    Effect::AnswerCosts(sender, answer) => drop(sender.send(answer)),
                    Effect::Keep { ticket, what } => {
                        self.keep(what);
                        inputs.push_back(Input::KeepDone { ticket, kept: Ok(()) });
                    }
                    Effect::Then(input) => inputs.push_front(*input),
                    _ => {}
                }
            }
        }
    }

    fn run(&self, quantum: Quantum) -> Input {
        if self.loses_solves {
            return Input::QuantumDone(Err(WorkerFailure { message: "lost".to_owned() }));
        }
        let Quantum { mut solve, input, lane, budget, unwanted, .. } = quantum;
        let (queue, edits) = (QueueLength::default(), QueueLength::default());
        let budget = QuantumBudget { fair: budget, queue, edits, lane };
        let mut stopwatch = environment(Clock::system()).stopwatch();
        let report = solve.run(input, &budget, &mut stopwatch, &unwanted);
        Input::QuantumDone(Ok((solve, report)))
    }

    fn keep(&mut self, what: Kept) {
        match (what, &mut self.kept) {
            (Kept::Session(record), kept) => {
                let life = durability::life_of(record.checkpoint.version.0);
                let (session, updates) = (record.to_bytes(), vec![]);
                *kept = Some(KeptSession { life, session, updates, is_cut_short: false });
            }
            (Kept::Updates(updates, _), Some(kept)) => {
                kept.updates.push(UpdateRecord::to_bytes(id(), &updates));
            }
            (Kept::Updates(..) | Kept::Closing(_), _) => {}
        }
    }

    /// Makes the set-up that is out, or loses it.
    fn set_up(&mut self, is_lost: bool) {
        let job = self.set_ups.pop_front().expect("a set-up is out");
        let made = match is_lost {
            true => Err(WorkerFailure { message: "lost".to_owned() }),
            false => Ok(Box::new(job.run())),
        };
        let took = Duration::from_millis(3);
        self.tell([Input::SetUpDone(Some(FinishedSetUp { made, took }))]);
    }

    /// Sends these batches before the first of them is back.
    fn change(&mut self, batches: &[Vec<SourcedDelta>]) -> Vec<CostsAnswer> {
        let (inputs, answers): (Vec<_>, Vec<_>) = batches
            .iter()
            .map(|changes| {
                let (sender, answer) = oneshot::channel();
                (Input::Changes { changes: changes.clone(), sender }, answer)
            })
            .unzip();
        self.tell(inputs);
        answers.into_iter().map(|mut answer| answer.try_recv().expect("an answer")).collect()
    }

    fn add_to(&mut self, row: usize) {
        let answers = self.change(&[vec![cost(row)]]);
        let verdicts = &answers[0].as_ref().unwrap().verdicts;
        assert!(matches!(verdicts[..], [CostVerdict::Accepted { .. }]), "{verdicts:?}");
    }

    fn version(&self) -> u64 {
        self.state.status().system_version.0
    }

    fn is_solved(&self) -> bool {
        self.state.status().relative_residual.is_some_and(|residual| residual <= 1e-8)
    }

    /// All entries of `A` that are not 0, and `b`, to the bit.
    fn system(&mut self) -> (BTreeMap<(usize, u32), u64>, Vec<u64>) {
        let solve = self.state.life.solve_mut().expect("it rests");
        let Checkpoint { matrix, rhs, .. } = solve.checkpoint();
        let rows = Rows::of(&matrix);
        let entries = (0..rhs.len())
            .flat_map(|row| rows.entries(row).map(move |(col, value)| ((row, col), value)));
        let entries = entries.filter(|(_, value)| *value != 0.0);
        let entries = entries.map(|(place, value)| (place, value.to_bits())).collect();
        (entries, rhs.into_iter().map(f64::to_bits).collect())
    }
}

fn cost(row: usize) -> SourcedDelta {
    let mut delta = Update::default();
    delta.edit_rhs(row, Change::Add(1.0), None);
    SourcedDelta::new(delta, None)
}

fn grid(side: usize) -> LinearSystem {
    gallery::poisson_2d(side, 1).unwrap()
}

#[test]
fn a_session_whose_solve_was_lost_holds_no_memory() {
    let session = Session::of(grid(4), true);
    let ended = session.ended.as_ref().expect("it has ended");
    assert_eq!((ended.memory_bytes, ended.is_released), (0, true));
    assert_eq!(session.state.status().end_reason, Some(EndReason::InternalError));
}

#[test]
fn changes_whose_sender_has_left_before_their_turn_are_passed_over() {
    let mut session = Session::of(grid(30), false);
    let (sender, _) = oneshot::channel();
    session.tell([Input::Changes { changes: vec![cost(0)], sender }]);
    session.add_to(1);
    assert_eq!(session.version(), 1);
}

#[test]
fn changes_are_worked_in_while_a_set_up_is_out_and_after_it_was_lost() {
    let mut session = Session::of(grid(30), false);
    assert_eq!(session.set_ups.len(), 1, "a witness is searched in the background");
    for row in 0..6 {
        session.add_to(row);
        if row == 2 {
            session.set_up(true);
        }
    }
    assert_eq!((session.version(), session.state.status().end_reason), (6, None));
    assert!(session.is_solved());
}

#[test]
fn changes_are_accepted_while_the_first_solve_is_being_set_up() {
    let mut session = Session::of(grid(70), false);
    assert_eq!(session.set_ups.len(), 1, "the first set-up is made in the background");
    (0..3).for_each(|row| session.add_to(row));
    assert_eq!(session.version(), 3);
    assert!(!session.is_solved());
    while !session.is_solved() {
        session.set_up(false);
    }
}

#[test]
fn a_first_solve_goes_on_when_its_set_up_is_home_or_lost() {
    for is_lost in [false, true] {
        let mut session = Session::of(grid(70), false);
        session.set_up(is_lost);
        while !session.is_solved() {
            session.set_up(false);
        }
    }
}

#[test]
fn a_session_that_ends_holds_the_memory_of_its_set_up_until_that_is_home() {
    let mut session = Session::of(grid(30), false);
    let (stopper, _stopped) = oneshot::channel();
    session.tell([Input::Stop { reason: EndReason::Deleted, stopper }]);
    let ended = session.ended.take().expect("it has ended");
    assert!(ended.memory_bytes > 12 * 900 && !ended.is_released, "{ended:?}");
    session.grew.clear();
    session.set_up(false);
    assert_eq!(session.grew, [0]);
}

const UNKNOWNS: usize = 12;

/// Sets and adds to costs, sets, adds and deletes entries; some of it expects what may not be there, or comes again.
fn drawn_changes(draws: &mut ChaCha8Rng) -> Vec<SourcedDelta> {
    let change = |draws: &mut ChaCha8Rng| {
        let mut delta = Update::default();
        for _ in 0..draws.random_range(0..4) {
            let (row, value) = (draws.random_range(0..UNKNOWNS), draws.random_range(-0.1..0.1));
            let expected = draws.random_bool(0.1).then(|| f64::from(draws.random_range(0..2)));
            match draws.random_range(0..4) {
                0 => delta.edit_rhs(row, Change::Add(value), expected),
                1 => delta.edit_rhs(row, Change::Set(value), expected),
                kind => {
                    let col = draws.random_range(0..UNKNOWNS);
                    let value = if row == col { 6.0 + value } else { value };
                    let value = if kind == 2 && row != col { 0.0 } else { value };
                    delta.edit_entry(row, col, Change::Set(value), expected);
                }
            }
        }
        let key = UpdateKey::Sequence(draws.random_range(0..60));
        let source = UpdateSource { node: "a".to_owned(), key, sent_at: None };
        SourcedDelta::new(delta, draws.random_bool(0.7).then_some(source))
    };
    (0..draws.random_range(1..4)).map(|_| change(draws)).collect()
}

#[test]
fn sessions_that_are_given_the_same_log_hold_the_same_system_to_the_bit() {
    for seed in 0..40 {
        let mut draws = ChaCha8Rng::seed_from_u64(seed);
        let log: Vec<_> = (0..60).map(|_| drawn_changes(&mut draws)).collect();
        let system = || gallery::diagonally_dominant(UNKNOWNS, 50, seed).unwrap();
        let (mut one, mut other) = (Session::of(system(), false), Session::of(system(), false));
        let mut rest = &log[..];
        while !rest.is_empty() {
            let (next, later) = rest.split_at(draws.random_range(1..=rest.len().min(9)));
            rest = later;
            // One after the other, and all that are there at once.
            let each: Vec<_> =
                next.iter().flat_map(|changes| one.change(std::slice::from_ref(changes))).collect();
            let all = other.change(next);
            let kinds = |answers: Vec<CostsAnswer>| {
                let verdicts = answers.into_iter().flat_map(|answer| answer.unwrap().verdicts);
                let kinds = verdicts.map(|verdict| std::mem::discriminant(&verdict));
                kinds.collect::<Vec<_>>()
            };
            assert_eq!(kinds(each), kinds(all), "seed {seed}");
            assert_eq!(one.system(), other.system(), "seed {seed}");
            other = match draws.random_range(0..4) {
                0 => other.restart(),
                1 => other.park(),
                _ => other,
            };
            assert_eq!(one.system(), other.system(), "seed {seed}, after it was kept");
        }
        assert!(one.version() > 40, "seed {seed}: {} of the changes count", one.version());
    }
}

#[test]
fn the_memory_that_one_node_had_left_does_not_bind_the_next() {
    let kept = Session::of(gallery::poisson_2d(3, 0).unwrap(), false).kept.unwrap();
    let Ready { prepared, .. } = restoring::restore(id(), &kept, Timestamp::default()).unwrap();
    let asked = Options::default().max_memory_bytes;
    assert!(asked > SOLVER_BYTES_MAX);
    assert_eq!(prepared.solver.options().max_memory_bytes, asked);
}
