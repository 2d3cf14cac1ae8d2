//! Listeners that leave and come again: what they have put together is what the session has, and they know
//! when something is missing.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use weir::ids::{FrameSequence, NodeId, SessionId};
use weir::node::{NewSession, Node};
use weir::protocol::frame::{FrameBody, Gap};
use weir::protocol::status::SessionState;
use weir::protocol::stream_options::StreamOptions;
use weir::runtime::config::NodeConfig;
use weir::session::solve::SourcedDelta;
use weir::stream::frame_channel::{ClientSocket, FrameReceiver};
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{Mode, SolverExt, XPartialMax};
use weir_solver::{Change, Options, Solver, Update, gallery};

const SIDE: usize = 12;
const ORDER: usize = SIDE * SIDE;

fn node(history_bytes_max: usize) -> Node {
    let config = NodeConfig { history_bytes_max, ..NodeConfig::for_cores(2) };
    Node::launch(&config, NodeId::default())
}

/// Opens a session that nobody listens to.
async fn open(node: &Node, stream: StreamOptions) -> SessionId {
    let system = gallery::poisson_2d(SIDE, 3).unwrap();
    let analysis = Analysis::of(&system);
    let options = Options { tolerance: 1e-9, ..Options::default() };
    let solver = Box::new(Solver::open(system, analysis, None, options, Mode::Live).unwrap());
    let new = NewSession { solver, stream, warnings: vec![], listener: None };
    node.open(new).await.unwrap().session
}

fn lossless() -> StreamOptions {
    StreamOptions {
        live: true,
        max_x_partial_entries: XPartialMax::All,
        ..StreamOptions::default()
    }
}

/// Waits until `is_enough` of the session's state, version and last number.
async fn await_status(
    node: &Node,
    session: SessionId,
    is_enough: impl Fn(SessionState, u64) -> bool,
) -> FrameSequence {
    loop {
        let status = node.status(session).await.unwrap();
        if is_enough(status.state, status.system_version.0) {
            return status.sequence;
        }
        actix_web::rt::task::yield_now().await;
    }
}

/// What a client has put together, over all the times that it listened.
struct Follower {
    frames: Option<FrameReceiver>,
    /// The first frame that it has not had.
    next: FrameSequence,
    x: Vec<f64>,
    kinds: Vec<&'static str>,
    gaps: Vec<Gap>,
}

impl Follower {
    fn new() -> Self {
        let (frames, next, x) = (None, FrameSequence(1), vec![f64::NAN; ORDER]);
        Self { frames, next, x, kinds: vec![], gaps: vec![] }
    }

    async fn listen(&mut self, node: &Node, session: SessionId, include_solution: bool) {
        let socket = ClientSocket::default();
        let from = Some(self.next);
        let frames = node.subscribe(session, include_solution, from, &socket).await.unwrap();
        self.frames = Some(frames);
    }

    fn leave(&mut self) {
        self.frames = None;
    }

    /// Reads the next frames; `false` after the end.
    async fn read(&mut self) -> bool {
        let frames = self.frames.as_mut().expect("it listens");
        let Some(batch) = frames.next().await else { return false };
        for frame in batch.frames() {
            self.kinds.push(frame.body.type_name());
            match &frame.body {
                FrameBody::IterationUpdate(update) => {
                    let partial = &update.x_partial;
                    for (&index, &value) in partial.indices.iter().zip(&partial.values) {
                        self.x[index as usize] = value;
                    }
                }
                FrameBody::Solution(solution) | FrameBody::Snapshot(solution) => {
                    self.x.clone_from(&solution.x);
                }
                FrameBody::Gap(gap) => self.gaps.push(*gap),
                _ => {}
            }
            assert!(frame.sequence.next() >= self.next, "nothing comes twice");
            self.next = frame.sequence.next();
        }
        true
    }
}

async fn change(node: &Node, session: SessionId, draws: &mut ChaCha8Rng) {
    let mut delta = Update::default();
    for _ in 0..draws.random_range(1..20) {
        let row = draws.random_range(0..ORDER);
        delta.edit_rhs(row, Change::Set(draws.random_range(-1.0..1.0)), None);
    }
    let update = SourcedDelta::new(delta, None);
    node.apply_costs(session, vec![update]).await.unwrap();
}

/// A listener that comes and goes while a session changes; how many gaps it was told of.
async fn check(seed: u64, history_bytes_max: usize) -> usize {
    let mut draws = ChaCha8Rng::seed_from_u64(seed);
    let node = node(history_bytes_max);
    let session = open(&node, lossless()).await;
    let mut follower = Follower::new();
    let changes = 60;
    for _ in 0..changes {
        change(&node, session, &mut draws).await;
        if follower.frames.is_none() && draws.random_bool(0.3) {
            follower.listen(&node, session, true).await;
        }
        if follower.frames.is_some() {
            follower.read().await;
            if draws.random_bool(0.3) {
                follower.leave();
            }
        }
    }
    let is_settled = |state, version| state == SessionState::Live && version == changes;
    let last = await_status(&node, session, is_settled).await;
    if follower.frames.is_none() {
        follower.listen(&node, session, true).await;
    }
    // The latest state may come before the word that something was missed.
    while follower.next <= last {
        follower.read().await;
    }
    let solution = node.solution(session).await.unwrap();
    assert_eq!(follower.x, *solution.x, "seed {seed}, {:?}", follower.kinds);
    follower.gaps.len()
}

#[actix_web::test]
async fn who_comes_again_has_what_the_session_has() {
    for seed in 0..20 {
        assert_eq!(check(seed, 64 << 20).await, 0, "everything was kept");
    }
}

#[actix_web::test]
async fn who_comes_again_too_late_is_told_and_has_it_all_the_same() {
    let mut gaps = 0;
    for seed in 0..20 {
        gaps += check(seed, 5_000).await;
    }
    assert!(gaps > 20, "{gaps} gaps");
}

#[actix_web::test]
async fn after_the_end_the_rest_comes_and_the_end_is_last() {
    for (history, expected) in [
        (64 << 20, vec!["convergence_signal", "solution", "end"]),
        (0, vec!["convergence_signal", "solution", "gap", "end"]),
    ] {
        let node = node(history);
        let session = open(&node, StreamOptions::default()).await;
        let last = await_status(&node, session, |state, _| state == SessionState::Ended).await;
        let mut follower = Follower { next: FrameSequence(last.0 - 2), ..Follower::new() };
        follower.listen(&node, session, true).await;
        while follower.read().await {}
        assert_eq!(follower.kinds, expected);
        assert_eq!(follower.next, last.next());
    }
}

#[actix_web::test]
async fn who_has_had_what_was_never_said_begins_anew() {
    let node = node(64 << 20);
    let session = open(&node, lossless()).await;
    let last = await_status(&node, session, |state, _| state == SessionState::Live).await;
    let mut follower = Follower { next: FrameSequence(last.0 + 1_000), ..Follower::new() };
    let from_sequence = follower.next;
    follower.listen(&node, session, true).await;
    follower.next = FrameSequence(0);
    while follower.gaps.is_empty() {
        follower.read().await;
    }
    assert_eq!(follower.kinds[0], "session_opened");
    let [Gap { from_sequence: told, continues_after }] = follower.gaps[..] else {
        panic!("{:?}", follower.gaps)
    };
    assert_eq!(told, from_sequence);
    // A check of the state may still have come after the status.
    let now = node.status(session).await.unwrap().sequence;
    assert!((last..=now).contains(&continues_after), "{continues_after:?}");
    assert_eq!(follower.x, *node.solution(session).await.unwrap().x);
}

#[actix_web::test]
async fn who_wants_no_solution_gets_none_for_what_it_missed() {
    let node = node(0);
    let stream = StreamOptions { live: true, ..StreamOptions::default() };
    let session = open(&node, stream).await;
    let last = await_status(&node, session, |state, _| state == SessionState::Live).await;
    for (include_solution, expected) in [(false, vec!["gap"]), (true, vec!["snapshot", "gap"])] {
        let mut follower = Follower { next: last, ..Follower::new() };
        follower.listen(&node, session, include_solution).await;
        while follower.gaps.is_empty() {
            follower.read().await;
        }
        let told = follower.kinds.len().saturating_sub(expected.len());
        assert_eq!(follower.kinds[told..], expected);
        assert!(!follower.kinds[..told].contains(&"snapshot"), "{:?}", follower.kinds);
    }
}
