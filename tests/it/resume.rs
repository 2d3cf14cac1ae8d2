//! Tests of resumed subscriptions: a subscriber that reconnects ends up with the session's `x`, and
//! is notified of any gap.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use weir_node::{NewSession, Node};
use weir_policy::ids::{FrameSequence, NodeId, SessionId};
use weir_protocol::status::SessionState;
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::{FrameBody, Gap};
use weir_protocol::stream::options::StreamOptions;
use weir_runtime::config::NodeConfig;
use weir_session::solve::SourcedUpdate;
use weir_solver::advanced::{Mode, PartialXLimit, SolverExt};
use weir_solver::{Change, Options, Solver, Update, gallery};
use weir_stream::frame_channel::{ClientSocket, FrameReceiver};

use crate::support::system::{TestSystem, eventually_async};

const SIDE: usize = 12;
const ORDER: usize = SIDE * SIDE;
/// Enough bytes of history for all frames of a test.
const LARGE_HISTORY: usize = 64 << 20;

fn launch_node(max_history_bytes: usize) -> Node {
    let config = NodeConfig { max_history_bytes, ..NodeConfig::for_cores(2) };
    Node::launch(&config, NodeId::default())
}

/// Opens a session without a subscriber.
async fn open(node: &Node, stream: StreamOptions) -> SessionId {
    let system = gallery::poisson_2d(SIDE, 3).unwrap();
    let options = Options { tolerance: 1e-9, ..Options::default() };
    let solver = Box::new(Solver::open(system, None, None, options, Mode::Live).unwrap());
    let request = NewSession { solver, stream, warnings: vec![], subscriber: None };
    node.open(request).await.unwrap().session
}

fn lossless() -> StreamOptions {
    StreamOptions {
        live: true,
        max_x_partial_entries: PartialXLimit::All,
        ..StreamOptions::default()
    }
}

/// Waits until `predicate` holds for the session's state and system version. Returns the sequence
/// number of the last frame.
async fn wait_for_status(
    node: &Node,
    session: SessionId,
    predicate: impl Fn(SessionState, u64) -> bool,
) -> FrameSequence {
    eventually_async("the session reaches the state", async || {
        let status = node.status(session).await.unwrap();
        predicate(status.state, status.system_version.0).then_some(status.sequence)
    })
    .await
}

/// The state that a client has accumulated over all of its subscriptions.
struct ResumingClient {
    frames: Option<FrameReceiver>,
    /// Sequence number from which to resume.
    next: FrameSequence,
    x: Vec<f64>,
    kinds: Vec<&'static str>,
    gaps: Vec<Gap>,
}

impl ResumingClient {
    fn new() -> Self {
        Self {
            frames: None,
            next: FrameSequence(1),
            x: vec![f64::NAN; ORDER],
            kinds: vec![],
            gaps: vec![],
        }
    }

    async fn subscribe(&mut self, node: &Node, session: SessionId, follow: Follow) {
        let socket = ClientSocket::default();
        let from = Some(self.next);
        let frames = node.subscribe(session, follow, from, &socket).await.unwrap();
        self.frames = Some(frames);
    }

    fn disconnect(&mut self) {
        self.frames = None;
    }

    /// Reads the next batch of frames. Returns `false` if the stream has ended.
    async fn read(&mut self) -> bool {
        let frames = self.frames.as_mut().expect("the client is subscribed");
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
            assert!(frame.sequence.next() >= self.next, "a frame was delivered out of order");
            self.next = frame.sequence.next();
        }
        true
    }
}

async fn send_random_update(node: &Node, session: SessionId, rng: &mut ChaCha8Rng) {
    let mut changes = Update::default();
    for _ in 0..rng.random_range(1..20) {
        let row = rng.random_range(0..ORDER);
        changes.edit_b(row, Change::Set(rng.random_range(-1.0..1.0)), None);
    }
    let update = SourcedUpdate::new(changes, None);
    node.apply_updates(session, vec![update]).await.unwrap();
}

/// Updates a session while a client randomly disconnects and resumes, then checks the client's `x`.
/// Returns the number of `gap` frames received.
async fn count_resume_gaps(seed: u64, max_history_bytes: usize) -> usize {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let node = launch_node(max_history_bytes);
    let session = open(&node, lossless()).await;
    let mut client = ResumingClient::new();

    let updates = 60;
    for _ in 0..updates {
        send_random_update(&node, session, &mut rng).await;
        if client.frames.is_none() && rng.random_bool(0.3) {
            client.subscribe(&node, session, Follow::All).await;
        }
        if client.frames.is_some() {
            client.read().await;
            if rng.random_bool(0.3) {
                client.disconnect();
            }
        }
    }

    let is_settled = |state, version| state == SessionState::Live && version == updates;
    let last = wait_for_status(&node, session, is_settled).await;
    if client.frames.is_none() {
        client.subscribe(&node, session, Follow::All).await;
    }
    // The latest state may arrive before the `gap` frame.
    while client.next <= last {
        client.read().await;
    }

    let solution = node.solution(session).await.unwrap();
    assert_eq!(client.x, *solution.x, "seed {seed}, {:?}", client.kinds);
    client.gaps.len()
}

#[actix_rt::test(system = "TestSystem")]
async fn resumed_subscriber_matches_session_state() {
    for seed in 0..20 {
        assert_eq!(
            count_resume_gaps(seed, LARGE_HISTORY).await,
            0,
            "the history is large enough for all frames"
        );
    }
}

#[actix_rt::test(system = "TestSystem")]
async fn resume_beyond_history_reports_gap_and_catches_up() {
    let mut gaps = 0;
    for seed in 0..20 {
        gaps += count_resume_gaps(seed, 5_000).await;
    }
    assert!(gaps > 20, "{gaps} gaps");
}

#[actix_rt::test(system = "TestSystem")]
async fn resume_after_end_replays_remaining_frames() {
    for (history, expected) in [
        (LARGE_HISTORY, vec!["convergence_signal", "solution", "end"]),
        (0, vec!["convergence_signal", "solution", "gap", "end"]),
    ] {
        let node = launch_node(history);
        let session = open(&node, StreamOptions::default()).await;
        let last = wait_for_status(&node, session, |state, _| state == SessionState::Ended).await;
        let mut client =
            ResumingClient { next: FrameSequence(last.0 - 2), ..ResumingClient::new() };
        client.subscribe(&node, session, Follow::All).await;
        while client.read().await {}
        assert_eq!(client.kinds, expected);
        assert_eq!(client.next, last.next());
    }
}

#[actix_rt::test(system = "TestSystem")]
async fn resume_from_future_sequence_restarts_stream() {
    let node = launch_node(LARGE_HISTORY);
    let session = open(&node, lossless()).await;
    let last = wait_for_status(&node, session, |state, _| state == SessionState::Live).await;
    let mut client =
        ResumingClient { next: FrameSequence(last.0 + 1_000), ..ResumingClient::new() };
    let from_sequence = client.next;
    client.subscribe(&node, session, Follow::All).await;
    client.next = FrameSequence(0);
    while client.gaps.is_empty() {
        client.read().await;
    }

    assert_eq!(client.kinds[0], "session_opened");
    let [Gap { from_sequence: gap_start, continues_after }] = client.gaps[..] else {
        panic!("{:?}", client.gaps)
    };
    assert_eq!(gap_start, from_sequence);
    // A verification frame may have been published after the status was read.
    let now = node.status(session).await.unwrap().sequence;
    assert!((last..=now).contains(&continues_after), "{continues_after:?}");
    assert_eq!(client.x, *node.solution(session).await.unwrap().x);
}

#[actix_rt::test(system = "TestSystem")]
async fn resumed_stream_has_x_only_with_include_solution() {
    let node = launch_node(0);
    let stream = StreamOptions { live: true, ..StreamOptions::default() };
    let session = open(&node, stream).await;
    for include_solution in [false, true] {
        let mut client = ResumingClient::new();
        client.subscribe(&node, session, Follow::from_options(None, include_solution)).await;
        while !client.kinds.contains(&"convergence_signal") {
            client.read().await;
        }
        let has_x = client.kinds.iter().any(|kind| ["solution", "snapshot"].contains(kind));
        assert_eq!(has_x, include_solution, "{:?}", client.kinds);
    }
}
