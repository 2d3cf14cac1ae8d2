//! Tests of eviction: idle sessions are moved to the store to make room and restored on demand, and
//! unused sessions time out.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join, join_all};
use tempfile::TempDir;
use weir_node::{NewSession, Node, NodeParts};
use weir_policy::admission::Overload;
use weir_policy::durability::Durability;
use weir_policy::ids::{FrameSequence, NodeId, SessionId, SystemVersion, UpdateKey, UpdateSource};
use weir_protocol::status::SessionState;
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::{EndReason, Frame, FrameBody};
use weir_protocol::stream::options::StreamOptions;
use weir_runtime::config::NodeConfig;
use weir_session::error::NodeError;
use weir_session::query::Unknowns;
use weir_session::solve::{SourcedUpdate, UpdateVerdict};
use weir_solver::advanced::{LinearSystem, Mode, SolverExt};
use weir_solver::{Change, Options, Solver, Update, gallery};
use weir_store::SessionLog;
use weir_stream::frame_channel::{ClientSocket, FrameReceiver};

use crate::shared_storage::SharedStorage;
use crate::support::system::{TestSystem, eventually_async};

fn system(order: usize, seed: u64) -> LinearSystem {
    gallery::diagonally_dominant(order, 5 * order, seed).unwrap()
}

fn live_session(system: LinearSystem) -> NewSession {
    let solver = Solver::open(system, None, None, Options::default(), Mode::Live).unwrap();
    NewSession {
        solver: Box::new(solver),
        stream: StreamOptions { live: true, ..StreamOptions::default() },
        warnings: vec![],
        subscriber: None,
    }
}

fn config() -> NodeConfig {
    NodeConfig {
        evictable_after: Duration::from_millis(1),
        durability: Durability::Sync,
        ..NodeConfig::for_cores(2)
    }
}

fn launch_node(config: &NodeConfig, storage: &SharedStorage) -> Node {
    Node::launch_with(
        config,
        NodeParts { storage: Some(Box::new(storage.clone())), ..NodeParts::default() },
    )
}

/// Launches a node with capacity for two running sessions, and returns it with its store.
fn node_with_two_slots() -> (TempDir, SharedStorage, Node) {
    let directory = tempfile::tempdir().unwrap();
    let storage = SharedStorage::in_folder(directory.path());
    let node = launch_node(&NodeConfig { max_running_sessions: 2, ..config() }, &storage);
    (directory, storage, node)
}

async fn open_and_wait(node: &Node, request: NewSession) -> SessionId {
    let session = node.open(request).await.unwrap().session;
    eventually_async("the session is live", async || {
        (session_state(node, session).await == SessionState::Live).then_some(())
    })
    .await;
    session
}

async fn session_state(node: &Node, session: SessionId) -> SessionState {
    node.status(session).await.unwrap().state
}

/// Opens small sessions until `session` is evicted, and returns their IDs. How soon a session
/// becomes idle depends on the machine.
async fn force_eviction(node: &Node, session: SessionId) -> Vec<SessionId> {
    let mut opened = vec![];
    eventually_async("a session makes room", async || {
        // A rejection means that no session is idle yet.
        if let Ok(result) = node.open(live_session(system(50, 9))).await {
            opened.push(result.session);
        }
        (session_state(node, session).await == SessionState::Evicted).then_some(())
    })
    .await;
    opened
}

fn add_cost(row: usize, amount: f64, sequence: u64) -> SourcedUpdate {
    let mut update = Update::default();
    update.edit_b(row, Change::Add(amount), None);
    let key = UpdateKey::Sequence(sequence);
    SourcedUpdate::new(update, Some(UpdateSource { node: "meter".to_owned(), key, sent_at: None }))
}

async fn read_to_end(mut frames: FrameReceiver) -> Vec<Frame> {
    let mut received = Vec::new();
    while let Some(batch) = frames.next().await {
        received.extend(batch.frames().map(|frame| Frame::clone(frame)));
    }
    received
}

/// Reads frames until one of type `last` arrives, and returns their type names.
async fn kinds_until(frames: &mut FrameReceiver, last: &str) -> Vec<&'static str> {
    let mut kinds = vec![];
    while !kinds.contains(&last) {
        let batch = frames.next().await.unwrap();
        kinds.extend(batch.frames().map(|frame| frame.body.type_name()));
    }
    kinds
}

/// Waits for a converged state, then checks its residual `b − A x` independently of the node.
async fn assert_solved(node: &Node, session: SessionId, system: &LinearSystem, b: &[f64]) {
    let state = eventually_async("the solve converges", async || {
        let state = node.solution(session).await.unwrap();
        state.converged.then_some(state)
    })
    .await;
    let norm = |values: &[f64]| values.iter().map(|value| value * value).sum::<f64>().sqrt();
    let residual: Vec<f64> = (0..system.order())
        .map(|row| {
            let (cols, values) = system.rows().row(row);
            let products = cols.iter().zip(values).map(|(&col, v)| v * state.x[col as usize]);
            b[row] - products.sum::<f64>()
        })
        .collect();
    assert!(norm(&residual) <= 1e-8 * norm(b) * (1.0 + 1e-6), "{}", norm(&residual));
}

#[actix_rt::test(system = "TestSystem")]
async fn largest_idle_session_is_evicted_and_restored_on_demand() {
    let directory = tempfile::tempdir().unwrap();
    let storage = SharedStorage::in_folder(directory.path());
    let config = NodeConfig { max_running_sessions: 3, ..config() };
    let node = launch_node(&config, &storage);
    let large = system(1_000, 1);
    let small = open_and_wait(&node, live_session(system(100, 2))).await;
    let session = open_and_wait(&node, live_session(large.clone())).await;

    let mut b = large.b().to_vec();
    b[7] += 2.5;
    let reply = node.apply_updates(session, vec![add_cost(7, 2.5, 1)]).await.unwrap();
    assert!(matches!(reply.verdicts[..], [UpdateVerdict::Accepted { .. }]), "{reply:?}");
    assert_solved(&node, session, &large, &b).await;

    let third = open_and_wait(&node, live_session(system(50, 9))).await;
    eventually_async("three sessions are idle", async || {
        (node.health().await.unwrap().idle_sessions == 3).then_some(())
    })
    .await;
    let fourth = open_and_wait(&node, live_session(system(60, 9))).await;
    for resident in [small, third, fourth] {
        assert_ne!(session_state(&node, resident).await, SessionState::Evicted);
    }

    // The status of an evicted session is available without restoring it, and evicted sessions are
    // counted separately.
    assert_eq!(session_state(&node, session).await, SessionState::Evicted);
    let status = node.health().await.unwrap();
    assert_eq!((status.evicted_sessions, status.running_sessions), (1, 3), "{status:?}");
    let evicted = node.status(session).await.unwrap();
    assert_eq!((evicted.unknowns, evicted.end_reason), (1_000, None));
    let listed = node.list(10).await.unwrap().sessions;
    assert!(listed.iter().any(|status| status.internal_id == session));

    // Concurrent requests restore the session once, with its state and its idempotency keys.
    let retries =
        join_all((0..8).map(|_| node.apply_updates(session, vec![add_cost(7, 2.5, 1)]))).await;
    for reply in retries {
        // There may be no capacity until another session becomes idle.
        let reply = match reply {
            Err(NodeError::Overloaded(_)) => {
                eventually_async("the update is accepted", async || {
                    node.apply_updates(session, vec![add_cost(7, 2.5, 1)]).await.ok()
                })
                .await
            }
            reply => reply.unwrap(),
        };
        assert!(matches!(reply.verdicts[..], [UpdateVerdict::Duplicate { .. }]), "{reply:?}");
    }
    assert_solved(&node, session, &large, &b).await;
}

#[actix_rt::test(system = "TestSystem")]
async fn subscriber_resumes_evicted_session_without_gap() {
    let (_directory, _, node) = node_with_two_slots();
    let session = open_and_wait(&node, live_session(system(300, 3))).await;
    force_eviction(&node, session).await;
    let last = node.status(session).await.unwrap().sequence;

    let socket = ClientSocket::default();
    let mut frames = eventually_async("the subscription succeeds", async || {
        node.subscribe(session, Follow::All, Some(last.next()), &socket).await.ok()
    })
    .await;

    // The catch-up frames for a new subscriber precede any new frame.
    node.apply_updates(session, vec![add_cost(7, 2.5, 1)]).await.unwrap();
    let kinds = kinds_until(&mut frames, "costs_accepted").await;
    assert_eq!(kinds[..2], ["session_opened", "restored"], "{kinds:?}");
    assert!(!kinds.contains(&"gap"), "{kinds:?}");

    // A session with a subscriber is not evicted.
    for _ in 0..20 {
        let _ = node.open(live_session(system(50, 4))).await;
    }
    assert_ne!(session_state(&node, session).await, SessionState::Evicted);
    drop(frames);
    force_eviction(&node, session).await;

    // Resuming from a frame that is no longer in the history yields a `gap` frame.
    let socket = ClientSocket::default();
    let mut frames = eventually_async("the subscription succeeds", async || {
        node.subscribe(session, Follow::All, Some(FrameSequence(1)), &socket).await.ok()
    })
    .await;
    kinds_until(&mut frames, "gap").await;
}

#[actix_rt::test(system = "TestSystem")]
async fn waiting_read_restores_session_and_prevents_eviction() {
    let (_directory, _, node) = node_with_two_slots();
    let session = open_and_wait(&node, live_session(system(300, 3))).await;
    node.apply_updates(session, vec![add_cost(7, 2.5, 1)]).await.unwrap();
    force_eviction(&node, session).await;

    let version = SystemVersion(1);
    let timeout = Duration::from_secs(60);
    // There may be no capacity until another session becomes idle.
    let result = eventually_async("the read succeeds", async || {
        node.read_solved(session, version, timeout, Unknowns::ALL).await.ok()
    })
    .await;
    assert!(result.solves(Some(version)) && result.solves(None), "{:?}", result.status);

    // A session is not evicted while a read waits for a future version.
    let next_version = SystemVersion(result.status.system_version.0 + 1);
    let others = async {
        for _ in 0..20 {
            let _ = node.open(live_session(system(50, 4))).await;
        }
        assert_ne!(session_state(&node, session).await, SessionState::Evicted);
        node.apply_updates(session, vec![add_cost(7, 2.5, 2)]).await.unwrap();
    };
    let (result, ()) =
        join(node.read_solved(session, next_version, timeout, Unknowns::ALL), others).await;
    assert!(result.unwrap().solves(Some(next_version)));
}

#[actix_rt::test(system = "TestSystem")]
async fn evicted_session_can_be_deleted() {
    let (_directory, storage, node) = node_with_two_slots();
    let session = open_and_wait(&node, live_session(system(300, 3))).await;
    force_eviction(&node, session).await;
    node.delete(session).await.unwrap();
    assert_eq!(node.status(session).await, Err(NodeError::UnknownSession(session)));
    assert_eq!(node.delete(session).await, Err(NodeError::UnknownSession(session)));
    node.drain().await;
    assert!(!storage.clone().sessions().unwrap().contains(&session));
}

#[actix_rt::test(system = "TestSystem")]
async fn startup_leaves_sessions_evicted_beyond_capacity() {
    let directory = tempfile::tempdir().unwrap();
    let storage = SharedStorage::in_folder(directory.path());
    let before = launch_node(&config(), &storage);
    let mut sessions = vec![];
    for seed in 0..4 {
        sessions.push(open_and_wait(&before, live_session(system(60, seed))).await);
    }
    before.drain().await;

    // No session becomes evictable during the test.
    let evictable_after = Duration::from_secs(3_600);
    let config = NodeConfig { max_running_sessions: 2, evictable_after, ..config() };
    let after = launch_node(&config, &storage);
    let restored = after.restore().await.unwrap();
    assert_eq!((restored.restored, restored.evicted), (2, 2), "{restored:?}");

    let can_read = async |session| after.solution(session).await.is_ok();
    let mut resident = vec![];
    for &session in &sessions {
        if can_read(session).await {
            resident.push(session);
        }
    }
    assert_eq!(resident.len(), 2);

    for &session in &resident {
        after.delete(session).await.unwrap();
    }
    for session in sessions.into_iter().filter(|session| !resident.contains(session)) {
        eventually_async("the session is resident", async || can_read(session).await.then_some(()))
            .await;
    }
}

#[actix_rt::test(system = "TestSystem")]
async fn session_is_restored_once_store_recovers() {
    let directory = tempfile::tempdir().unwrap();
    let storage = SharedStorage::in_folder(directory.path());
    let before = launch_node(&config(), &storage);
    let session = open_and_wait(&before, live_session(system(60, 1))).await;
    before.drain().await;

    storage.is_full.store(true, Ordering::Relaxed);
    let after = launch_node(&config(), &storage);
    let restored = after.restore().await.unwrap();
    assert_eq!((restored.restored, restored.evicted), (0, 1), "{restored:?}");
    let error = after.solution(session).await.unwrap_err();
    assert!(matches!(error, NodeError::Store(_)), "{error}");
    let error = after.apply_updates(session, vec![add_cost(0, 1.0, 1)]).await.unwrap_err();
    assert!(matches!(error, NodeError::Store(_)), "{error}");

    storage.is_full.store(false, Ordering::Relaxed);
    assert_eq!(after.solution(session).await.unwrap().x.len(), 60);
}

#[actix_rt::test(system = "TestSystem")]
async fn sessions_are_not_evicted_without_a_store() {
    let config = NodeConfig { max_running_sessions: 1, ..config() };
    let node = Node::launch(&config, NodeId::default());
    let session = open_and_wait(&node, live_session(system(100, 1))).await;
    for _ in 0..50 {
        let error = node.open(live_session(system(50, 2))).await.unwrap_err();
        let expected = NodeError::Overloaded(Overload::Sessions { limit: 1 });
        assert_eq!(error, expected);
    }
    // Poll, because the session may be in the middle of a periodic verification.
    eventually_async("the session is live", async || {
        (session_state(&node, session).await == SessionState::Live).then_some(())
    })
    .await;
}

#[actix_rt::test(system = "TestSystem")]
async fn idle_timeout_ends_session_and_deletes_it_from_store() {
    let directory = tempfile::tempdir().unwrap();
    let storage = SharedStorage::in_folder(directory.path());
    let config = NodeConfig { session_idle_timeout: Duration::from_millis(20), ..config() };
    let node = launch_node(&config, &storage);
    let request =
        NewSession { subscriber: Some(ClientSocket::default()), ..live_session(system(50, 1)) };
    let subscribed = node.open(request).await.unwrap();
    let session = node.open(live_session(system(50, 2))).await.unwrap().session;
    eventually_async("the session ends", async || {
        (session_state(&node, session).await == SessionState::Ended).then_some(())
    })
    .await;
    let ended = node.status(session).await.unwrap();
    assert_eq!(ended.end_reason, Some(EndReason::Idle));
    // As for any ended session, the last solution remains readable.
    assert!(node.solution(session).await.unwrap().converged);

    // A session with a subscriber does not time out.
    assert_eq!(node.status(subscribed.session).await.unwrap().end_reason, None);
    node.delete(subscribed.session).await.unwrap();
    let frames = read_to_end(subscribed.frames.unwrap()).await;
    assert!(matches!(&frames.last().unwrap().body,
        FrameBody::End(end) if end.reason == EndReason::Deleted));

    node.drain().await;
    assert_eq!(storage.clone().sessions().unwrap(), []);
}

#[actix_rt::test(system = "TestSystem")]
async fn stream_limit_covers_opens_and_subscriptions() {
    let config = NodeConfig { max_streams: 2, ..NodeConfig::for_cores(2) };
    let node = Node::launch(&config, NodeId::default());
    let session = open_and_wait(&node, live_session(system(50, 1))).await;
    let socket = ClientSocket::default();
    let subscribe = async || node.subscribe(session, Follow::Progress, None, &socket).await;
    let first = subscribe().await.unwrap();
    let _second = subscribe().await.unwrap();

    let full = NodeError::Overloaded(Overload::Streams { limit: 2 });
    assert_eq!(subscribe().await.unwrap_err(), full);
    let request = NewSession { subscriber: Some(socket.clone()), ..live_session(system(50, 2)) };
    assert_eq!(node.open(request).await.unwrap_err(), full);
    // The rejected request opened no session, and a session without a subscriber needs no stream
    // slot.
    assert_eq!(node.health().await.unwrap().running_sessions, 1);
    assert!(node.open(live_session(system(50, 2))).await.is_ok());
    drop(first);
    assert!(subscribe().await.is_ok());
}
