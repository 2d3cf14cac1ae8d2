//! Tests of live sessions on a node with real threads: updates that arrive during a solve, and the
//! resulting frames and verdicts.

use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use weir_node::{NewSession, Node, OpenedSession, Placement};
use weir_policy::ids::{NodeId, SessionId, SystemVersion, UpdateKey, UpdateSource};
use weir_protocol::status::SessionState;
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::{EndReason, Frame, FrameBody};
use weir_runtime::clock::Clock;
use weir_runtime::config::NodeConfig;
use weir_session::error::NodeError;
use weir_session::query::Unknowns;
use weir_session::solve::{SourcedUpdate, UpdateVerdict};
use weir_solver::advanced::{EditError, LinearSystem};
use weir_solver::{BoundKind, Change, MethodName, Options, Update, gallery};
use weir_stream::frame_channel::{ClientSocket, FrameReceiver};

use crate::support::live_sessions::{accepted, add_cost, live_session, plain_environment};
use crate::support::system::TestSystem;
use crate::support::{dense_solution, to_dense};

/// A dense copy of the system, which the test updates and solves independently.
struct DenseOracle {
    dense: Vec<Vec<f64>>,
    b: Vec<f64>,
}

impl DenseOracle {
    fn new(system: &LinearSystem) -> Self {
        Self { dense: to_dense(system), b: system.b().to_vec() }
    }

    fn solution(&self) -> Vec<f64> {
        dense_solution(&self.dense, &self.b).expect("the system is nonsingular")
    }
}

fn set_entry(row: usize, col: usize, value: f64, old_value: Option<f64>) -> SourcedUpdate {
    let mut update = Update::default();
    update.edit_entry(row, col, Change::Set(value), old_value);
    SourcedUpdate::new(update, None)
}

/// A subscriber that maintains its own copy of `x` from the frames that it receives.
struct Subscriber {
    frames: FrameReceiver,
    received: Vec<Frame>,
    x: Vec<f64>,
}

impl Subscriber {
    fn new(opened: OpenedSession, order: usize) -> (SessionId, Self) {
        let frames = opened.frames.expect("the session was opened with a subscriber");
        (opened.session, Self { frames, received: vec![], x: vec![0.0; order] })
    }

    /// Reads frames until one satisfies `predicate`, including the rest of that frame's batch.
    async fn wait_for(&mut self, predicate: impl Fn(&Frame) -> bool) {
        loop {
            let batch = self.frames.next().await.expect("the stream is still open");
            let mut found = false;
            for frame in batch.frames() {
                if let FrameBody::IterationUpdate(update) = &frame.body {
                    let partial = &update.x_partial;
                    for (&index, &value) in partial.indices.iter().zip(&partial.values) {
                        self.x[index as usize] = value;
                    }
                }
                found |= predicate(frame);
                self.received.push(Frame::clone(frame));
            }
            if found {
                return;
            }
        }
    }

    async fn wait_for_convergence(&mut self, version: u64) {
        self.wait_for(|frame| {
            let FrameBody::ConvergenceSignal(signal) = frame.body else { return false };
            signal.converged && signal.settled_version == Some(SystemVersion(version))
        })
        .await;
    }

    /// Asserts that `x` matches the oracle's solution, and is within the last error bound if that
    /// bound is proven.
    fn assert_matches(&self, oracle: &DenseOracle) {
        let expected = oracle.solution();
        let error = self.x.iter().zip(&expected).map(|(x, y)| (x - y).abs()).fold(0.0f64, f64::max);
        let scale = expected.iter().fold(0.0f64, |scale, x| scale.max(x.abs()));
        assert!(error <= 1e-6 * scale, "error {error:e} at scale {scale:e}");
        let last = self.received.iter().rev().find_map(|frame| match &frame.body {
            FrameBody::IterationUpdate(update) => update.live,
            _ => None,
        });
        let bound = last.expect("a live state was published").error_bound;
        let oracle_error = 1e-13 * scale;
        assert!(
            bound.kind != BoundKind::Proven || error <= bound.absolute + oracle_error,
            "{bound:?}"
        );
    }
}

fn launch_node() -> Node {
    Node::launch(&NodeConfig::for_cores(2), NodeId::default())
}

#[actix_rt::test(system = "TestSystem")]
async fn session_tracks_cost_and_matrix_updates() {
    let node = launch_node();
    let system = gallery::diagonally_dominant(60, 300, 3).unwrap();
    let mut oracle = DenseOracle::new(&system);
    let opened = node.open(live_session(system, MethodName::Hybrid)).await.unwrap();
    let (session, mut subscriber) = Subscriber::new(opened, 60);
    subscriber.wait_for_convergence(0).await;

    oracle.b[7] += 2.5;
    let verdicts = node.apply_updates(session, vec![add_cost(7, 2.5)]).await.unwrap().verdicts;
    assert_eq!(verdicts, [accepted(1)]);
    subscriber.wait_for_convergence(1).await;
    subscriber.assert_matches(&oracle);

    oracle.dense[3][59] = 0.01;
    oracle.dense[3][3] *= 2.0;
    let updates = vec![set_entry(3, 59, 0.01, None), set_entry(3, 3, oracle.dense[3][3], None)];
    let verdicts = node.apply_updates(session, updates).await.unwrap().verdicts;
    assert_eq!(verdicts, [accepted(2), accepted(3)]);
    subscriber.wait_for_convergence(3).await;
    subscriber.assert_matches(&oracle);
    let reported: u64 = subscriber
        .received
        .iter()
        .map(|frame| match &frame.body {
            FrameBody::CostsAccepted(accepted) => accepted.updates,
            _ => 0,
        })
        .sum();
    assert_eq!(reported, 3);

    let status = node.status(session).await.unwrap();
    assert_eq!((status.state, status.system_version), (SessionState::Live, SystemVersion(3)));
    let solution = node.solution(session).await.unwrap();
    assert_eq!((solution.system_version, solution.converged), (SystemVersion(3), true));
    assert_eq!(*solution.x, subscriber.x);
}

#[actix_rt::test(system = "TestSystem")]
async fn updates_are_atomic_and_idempotent() {
    let node = launch_node();
    let system = gallery::diagonally_dominant(40, 200, 5).unwrap();
    let mut oracle = DenseOracle::new(&system);
    let opened = node.open(live_session(system, MethodName::Hybrid)).await.unwrap();
    let (session, mut subscriber) = Subscriber::new(opened, 40);
    subscriber.wait_for_convergence(0).await;

    let mut partly_invalid = Update::default();
    partly_invalid.edit_b(0, Change::Add(1.0), None);
    partly_invalid.edit_b(40, Change::Add(1.0), None);
    let partly_invalid = SourcedUpdate::new(partly_invalid, None);
    let stale = set_entry(2, 2, 9.0, Some(oracle.dense[2][2] + 1.0));
    let source = UpdateSource { node: "a".to_owned(), key: UpdateKey::Sequence(4), sent_at: None };
    let keyed = SourcedUpdate { source: Some(source), ..add_cost(1, 0.5) };
    let updates = vec![partly_invalid, keyed.clone(), stale, keyed];
    let verdicts = node.apply_updates(session, updates).await.unwrap().verdicts;
    let UpdateVerdict::Rejected(errors) = &verdicts[0] else { panic!("{verdicts:?}") };
    assert_eq!(errors[0].error, EditError::RowOutOfRange { row: 40, order: 40 });
    assert_eq!(verdicts[1], accepted(1));
    let UpdateVerdict::Rejected(errors) = &verdicts[2] else { panic!("{verdicts:?}") };
    let current = oracle.dense[2][2];
    let expected = current + 1.0;
    assert_eq!(errors[0].error, EditError::Stale { current, expected });
    assert_eq!(verdicts[3], UpdateVerdict::Duplicate { system_version: SystemVersion(1) });

    oracle.b[1] += 0.5;
    subscriber.wait_for_convergence(1).await;
    subscriber.assert_matches(&oracle);
}

#[actix_rt::test(system = "TestSystem")]
async fn requests_that_wait_together_are_solved_together_and_before_a_later_read() {
    // On one thread, the session runs only once this test has sent all requests.
    let environment = plain_environment(Clock::system());
    let node = Node::start(&NodeConfig::for_cores(1), environment, Placement::OneThread, None);
    let system = gallery::diagonally_dominant(40, 200, 5).unwrap();
    let mut oracle = DenseOracle::new(&system);
    let opened = node.open(live_session(system, MethodName::Hybrid)).await.unwrap();
    let (session, mut subscriber) = Subscriber::new(opened, 40);
    subscriber.wait_for_convergence(0).await;

    let requests = (0..5).map(|row| {
        oracle.b[row] += 1.0;
        node.apply_updates(session, vec![add_cost(row, 1.0)])
    });
    let (replies, solution) = join(join_all(requests), node.solution(session)).await;
    let verdicts = Vec::from_iter(replies.into_iter().flat_map(|reply| reply.unwrap().verdicts));
    assert_eq!(verdicts, [1, 2, 3, 4, 5].map(accepted));
    assert_eq!(solution.unwrap().system_version, SystemVersion(5));

    subscriber.wait_for_convergence(5).await;
    subscriber.assert_matches(&oracle);
    let batches = subscriber.received.iter().filter_map(|frame| match &frame.body {
        FrameBody::CostsAccepted(accepted) => Some(accepted.updates),
        _ => None,
    });
    assert_eq!(Vec::from_iter(batches), [5]);
}

#[actix_rt::test(system = "TestSystem")]
async fn concurrent_updates_during_first_solve_are_all_applied() {
    let node = launch_node();
    let system = gallery::poisson_2d(12, 3).unwrap();
    let mut oracle = DenseOracle::new(&system);
    let opened = node.open(live_session(system, MethodName::Cg)).await.unwrap();
    let (session, mut subscriber) = Subscriber::new(opened, 144);
    let requests = (0..200).map(|k| {
        let row = k * 37 % 144;
        let amount = 0.01 * k as f64;
        oracle.b[row] += amount;
        node.apply_updates(session, vec![add_cost(row, amount)])
    });
    let replies = join_all(requests).await;
    let mut versions: Vec<u64> = replies
        .iter()
        .map(|reply| match reply.as_ref().unwrap().verdicts.as_slice() {
            [UpdateVerdict::Accepted { system_version, .. }] => system_version.0,
            other => panic!("{other:?}"),
        })
        .collect();
    versions.sort_unstable();
    assert!(versions.into_iter().eq(1..=200));
    subscriber.wait_for_convergence(200).await;
    subscriber.assert_matches(&oracle);
}

#[actix_rt::test(system = "TestSystem")]
async fn singular_system_is_reported_and_recovers_after_a_fix() {
    let node = launch_node();
    let system = gallery::diagonally_dominant(30, 120, 8).unwrap();
    let mut oracle = DenseOracle::new(&system);
    let opened = node.open(live_session(system, MethodName::Hybrid)).await.unwrap();
    let (session, mut subscriber) = Subscriber::new(opened, 30);
    subscriber.wait_for_convergence(0).await;

    let zero_row: Vec<SourcedUpdate> = (0..30).map(|col| set_entry(4, col, 0.0, None)).collect();
    node.apply_updates(session, zero_row).await.unwrap();
    subscriber.wait_for(|frame| matches!(frame.body, FrameBody::Error { .. })).await;
    oracle.dense[4] = vec![0.0; 30];
    oracle.dense[4][4] = 3.0;
    let verdicts =
        node.apply_updates(session, vec![set_entry(4, 4, 3.0, Some(0.0))]).await.unwrap().verdicts;
    assert_eq!(verdicts, [accepted(31)]);
    subscriber.wait_for_convergence(31).await;
    subscriber.assert_matches(&oracle);
}

#[actix_rt::test(system = "TestSystem")]
async fn only_running_live_sessions_accept_updates() {
    let node = launch_node();
    let system = gallery::poisson_2d(5, 3).unwrap();
    let mut one_shot = live_session(system.clone(), MethodName::Cg);
    one_shot.stream.live = false;
    let session = node.open(one_shot).await.unwrap().session;
    let result = node.apply_updates(session, vec![add_cost(0, 1.0)]).await;
    assert_eq!(result, Err(NodeError::NotLive));

    let opened = node.open(live_session(system, MethodName::Cg)).await.unwrap();
    let (session, mut subscriber) = Subscriber::new(opened, 25);
    subscriber.wait_for_convergence(0).await;
    let read_all = async move {
        while let Some(batch) = subscriber.frames.next().await {
            subscriber.received.extend(batch.frames().map(|frame| Frame::clone(frame)));
        }
        subscriber.received
    };
    let (_, received) = futures_util::future::join(node.drain(), read_all).await;
    let Some(FrameBody::End(end)) = received.last().map(|frame| &frame.body) else {
        panic!("the last frame must be an end frame")
    };
    assert_eq!(end.reason, EndReason::Draining);
    let result = node.apply_updates(session, vec![add_cost(0, 1.0)]).await;
    assert_eq!(result, Err(NodeError::Ended));

    let unknown = SessionId::from_random_bits(9);
    let result = node.apply_updates(unknown, vec![]).await;
    assert_eq!(result, Err(NodeError::UnknownSession(unknown)));
}

#[actix_rt::test(system = "TestSystem")]
async fn lagging_subscriber_is_disconnected_if_its_conflated_frames_exceed_the_budget() {
    const SIDE: usize = 100;
    for (max_request_memory_bytes, is_disconnected) in [(1 << 20, false), (0, true)] {
        let config = NodeConfig { max_request_memory_bytes, ..NodeConfig::for_cores(2) };
        let node = Node::launch(&config, NodeId::default());
        let request =
            live_session(gallery::poisson_2d(SIDE, 1).unwrap(), Options::default().method);
        let opened = node.open(NewSession { subscriber: None, ..request }).await.unwrap();
        let socket = ClientSocket::default();
        let _unread = node.subscribe(opened.session, Follow::All, None, &socket).await.unwrap();
        for version in (1..40).map(SystemVersion) {
            node.apply_updates(opened.session, vec![add_cost(SIDE * SIDE / 2, 1e3)]).await.unwrap();
            node.read(opened.session, Some(version), Unknowns::ALL).await.unwrap();
        }
        assert_eq!(socket.aborted().now_or_never().is_some(), is_disconnected);
    }
}
