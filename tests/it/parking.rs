//! Sessions that rest give way to others and come back from the store when they are wanted; those that
//! nobody wants end.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::{join, join_all};
use tempfile::TempDir;
use weir::ids::{FrameSequence, NodeId, SessionId, SystemVersion, UpdateKey, UpdateSource};
use weir::node::{NewSession, Node, NodeError};
use weir::policy::admission::Overload;
use weir::policy::durability::Durability;
use weir::protocol::frame::{EndReason, Frame, FrameBody};
use weir::protocol::status::SessionState;
use weir::protocol::stream_options::StreamOptions;
use weir::runtime::clock::Clock;
use weir::runtime::config::NodeConfig;
use weir::runtime::moment::Moment;
use weir::runtime::storage::Storage;
use weir::session::messages::{CostsUnavailable, OpenRefused};
use weir::session::solve::{CostVerdict, SourcedDelta};
use weir::stream::frame_channel::{ClientSocket, FrameReceiver};
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{LinearSystem, Mode, SolverExt};
use weir_solver::{Change, Options, Solver, Update, gallery};

use crate::support::SharedStorage;

fn system(order: usize, seed: u64) -> LinearSystem {
    gallery::diagonally_dominant(order, 5 * order, seed).unwrap()
}

fn live(system: LinearSystem) -> NewSession {
    let analysis = Analysis::of(&system);
    let solver = Solver::open(system, analysis, None, Options::default(), Mode::Live).unwrap();
    NewSession {
        solver: Box::new(solver),
        stream: StreamOptions { live: true, ..StreamOptions::default() },
        warnings: vec![],
        listener: None,
    }
}

fn config() -> NodeConfig {
    NodeConfig {
        parkable_after: Duration::from_millis(1),
        durability: Durability::Sync,
        ..NodeConfig::for_cores(2)
    }
}

fn node(config: &NodeConfig, storage: &SharedStorage) -> Node {
    Node::launch_with(config, NodeId::default(), Some(Box::new(storage.clone())), None, None, None)
}

/// A node that holds two sessions, and where it keeps others.
fn room_for_two() -> (TempDir, SharedStorage, Node) {
    let folder = tempfile::tempdir().unwrap();
    let storage = SharedStorage::in_folder(folder.path());
    let node = node(&NodeConfig { max_running_sessions: 2, ..config() }, &storage);
    (folder, storage, node)
}

async fn until<T>(mut look: impl AsyncFnMut() -> Option<T>) -> T {
    loop {
        if let Some(seen) = look().await {
            return seen;
        }
        actix_web::rt::task::yield_now().await;
    }
}

async fn opened(node: &Node, new: NewSession) -> SessionId {
    let session = node.open(new).await.unwrap().session;
    until(async || (state_of(node, session).await == SessionState::Live).then_some(())).await;
    session
}

async fn state_of(node: &Node, session: SessionId) -> SessionState {
    node.status(session).await.unwrap().state
}

/// Opens small sessions until that one has given way. How soon it counts as resting depends on the machine.
async fn push_out(node: &Node, session: SessionId) -> Vec<SessionId> {
    let mut opened = vec![];
    until(async || {
        // A refusal means that nobody rests yet.
        if let Ok(new) = node.open(live(system(50, 9))).await {
            opened.push(new.session);
        }
        (state_of(node, session).await == SessionState::Evicted).then_some(())
    })
    .await;
    opened
}

fn add(row: usize, amount: f64, sequence: u64) -> SourcedDelta {
    let mut delta = Update::default();
    delta.edit_rhs(row, Change::Add(amount), None);
    let key = UpdateKey::Sequence(sequence);
    SourcedDelta::new(delta, Some(UpdateSource { node: "meter".to_owned(), key, sent_at: None }))
}

async fn read_to_end(mut frames: FrameReceiver) -> Vec<Frame> {
    let mut read = Vec::new();
    while let Some(batch) = frames.next().await {
        read.extend(batch.frames().map(|frame| Frame::clone(frame)));
    }
    read
}

/// What a listener is told until it has had a frame of this kind.
async fn kinds_until(frames: &mut FrameReceiver, last: &str) -> Vec<&'static str> {
    let mut kinds = vec![];
    while !kinds.contains(&last) {
        let batch = frames.next().await.unwrap();
        kinds.extend(batch.frames().map(|frame| frame.body.type_name()));
    }
    kinds
}

/// `b − A x` of what a node says it is, against the system as it was sent and changed.
async fn assert_solved(node: &Node, session: SessionId, system: &LinearSystem, rhs: &[f64]) {
    let state = until(async || {
        let state = node.solution(session).await.unwrap();
        state.converged.then_some(state)
    })
    .await;
    let norm = |values: &[f64]| values.iter().map(|value| value * value).sum::<f64>().sqrt();
    let residual: Vec<f64> = (0..system.order())
        .map(|row| {
            let (cols, values) = system.rows().row(row);
            let products = cols.iter().zip(values).map(|(&col, v)| v * state.x[col as usize]);
            rhs[row] - products.sum::<f64>()
        })
        .collect();
    assert!(norm(&residual) <= 1e-8 * norm(rhs) * (1.0 + 1e-6), "{}", norm(&residual));
}

#[actix_web::test]
async fn the_largest_session_that_rests_gives_way_and_comes_back_for_whoever_wants_it() {
    let folder = tempfile::tempdir().unwrap();
    let storage = SharedStorage::in_folder(folder.path());
    let config = NodeConfig { max_running_sessions: 3, ..config() };
    let node = node(&config, &storage);
    let large = system(1_000, 1);
    let (small, session) =
        (opened(&node, live(system(100, 2))).await, opened(&node, live(large.clone())).await);
    let mut rhs = large.rhs().to_vec();
    rhs[7] += 2.5;
    let told = node.apply_costs(session, vec![add(7, 2.5, 1)]).await.unwrap();
    assert!(matches!(told.verdicts[..], [CostVerdict::Accepted { .. }]), "{told:?}");
    assert_solved(&node, session, &large, &rhs).await;
    let third = opened(&node, live(system(50, 9))).await;
    until(async || (node.health().await.unwrap().idle_sessions == 3).then_some(())).await;
    let newcomer = opened(&node, live(system(60, 9))).await;
    for here in [small, third, newcomer] {
        assert_ne!(state_of(&node, here).await, SessionState::Evicted);
    }
    // Its status can be read where it is, and it counts apart.
    assert_eq!(state_of(&node, session).await, SessionState::Evicted);
    let status = node.health().await.unwrap();
    assert_eq!((status.evicted_sessions, status.running_sessions), (1, 3), "{status:?}");
    let parked = node.status(session).await.unwrap();
    assert_eq!((parked.unknowns, parked.end_reason), (1_000, None));
    let listed = node.list(10).await.unwrap().sessions;
    assert!(listed.iter().any(|status| status.session_id == session));

    // Many want it at once; it comes back once, as it was, and knows what it has accepted.
    let again = join_all((0..8).map(|_| node.apply_costs(session, vec![add(7, 2.5, 1)]))).await;
    for told in again {
        // There may be no room before somebody else rests.
        let told = match told {
            Err(CostsUnavailable::Refused(_)) => {
                until(async || node.apply_costs(session, vec![add(7, 2.5, 1)]).await.ok()).await
            }
            told => told.unwrap(),
        };
        assert!(matches!(told.verdicts[..], [CostVerdict::Duplicate { .. }]), "{told:?}");
    }
    assert_solved(&node, session, &large, &rhs).await;
}

#[actix_web::test]
async fn a_listener_that_comes_back_to_a_parked_session_has_missed_nothing() {
    let (_folder, _, node) = room_for_two();
    let session = opened(&node, live(system(300, 3))).await;
    push_out(&node, session).await;
    let last = node.status(session).await.unwrap().sequence;
    let socket = ClientSocket::default();
    let mut frames =
        until(async || node.subscribe(session, true, Some(last.next()), &socket).await.ok()).await;
    // What a newcomer is told of its own comes before anything new.
    node.apply_costs(session, vec![add(7, 2.5, 1)]).await.unwrap();
    let told = kinds_until(&mut frames, "costs_accepted").await;
    assert_eq!(told[..2], ["session_opened", "restored"], "{told:?}");
    assert!(!told.contains(&"gap"), "{told:?}");
    // Nor does it leave while somebody listens.
    for _ in 0..20 {
        let _ = node.open(live(system(50, 4))).await;
    }
    assert_ne!(state_of(&node, session).await, SessionState::Evicted);
    drop(frames);
    push_out(&node, session).await;
    // Who was told more than it has now, is told what it missed.
    let socket = ClientSocket::default();
    let mut frames =
        until(async || node.subscribe(session, true, Some(FrameSequence(1)), &socket).await.ok())
            .await;
    kinds_until(&mut frames, "gap").await;
}

#[actix_web::test]
async fn who_waits_for_a_parked_session_to_be_solved_is_answered_by_the_one_that_comes_back() {
    let (_folder, _, node) = room_for_two();
    let session = opened(&node, live(system(300, 3))).await;
    node.apply_costs(session, vec![add(7, 2.5, 1)]).await.unwrap();
    push_out(&node, session).await;
    let (version, patience) = (SystemVersion(1), Duration::from_secs(60));
    // There may be no room before somebody else rests.
    let reading =
        until(async || node.read_solved(session, version, patience, None).await.ok()).await;
    assert!(reading.solves(Some(version)) && reading.solves(None), "{:?}", reading.status);
    // Nor does it leave while somebody waits for what is still to come.
    let to_come = SystemVersion(reading.status.system_version.0 + 1);
    let others = async {
        for _ in 0..20 {
            let _ = node.open(live(system(50, 4))).await;
        }
        assert_ne!(state_of(&node, session).await, SessionState::Evicted);
        node.apply_costs(session, vec![add(7, 2.5, 2)]).await.unwrap();
    };
    let (reading, ()) = join(node.read_solved(session, to_come, patience, None), others).await;
    assert!(reading.unwrap().solves(Some(to_come)));
}

#[actix_web::test]
async fn a_parked_session_can_be_deleted() {
    let (_folder, storage, node) = room_for_two();
    let session = opened(&node, live(system(300, 3))).await;
    push_out(&node, session).await;
    node.delete(session).await.unwrap();
    assert_eq!(node.status(session).await, Err(NodeError::UnknownSession(session)));
    assert_eq!(node.delete(session).await, Err(NodeError::UnknownSession(session)));
    node.drain().await;
    assert!(!storage.clone().sessions().unwrap().contains(&session));
}

#[actix_web::test]
async fn a_session_whose_time_runs_out_while_it_is_parked_does_not_come_back() {
    let folder = tempfile::tempdir().unwrap();
    let storage = SharedStorage::in_folder(folder.path());
    let longest = Duration::from_secs(2);
    let config = NodeConfig { max_running_sessions: 2, session_duration_max: longest, ..config() };
    let node = node(&config, &storage);
    let session = opened(&node, live(system(300, 3))).await;
    let clock = Clock::system();
    let others = push_out(&node, session).await;
    until(async || (clock.now().since(Moment::default()) > longest).then_some(())).await;
    // They leave room for it.
    for other in others {
        let _ = node.delete(other).await;
    }
    assert_eq!(node.solution(session).await.unwrap_err(), NodeError::UnknownSession(session));
    node.drain().await;
    assert!(!storage.clone().sessions().unwrap().contains(&session));
}

#[actix_web::test]
async fn a_node_leaves_sessions_parked_for_which_it_has_no_room_when_it_starts() {
    let folder = tempfile::tempdir().unwrap();
    let storage = SharedStorage::in_folder(folder.path());
    let before = node(&config(), &storage);
    let mut sessions = vec![];
    for seed in 0..4 {
        sessions.push(opened(&before, live(system(60, seed))).await);
    }
    before.drain().await;
    // Nobody gives way to anybody.
    let parkable_after = Duration::from_secs(3_600);
    let config = NodeConfig { max_running_sessions: 2, parkable_after, ..config() };
    let after = node(&config, &storage);
    let restored = after.restore().await.unwrap();
    assert_eq!((restored.restored, restored.parked), (2, 2), "{restored:?}");
    let is_here = async |session| after.solution(session).await.is_ok();
    let mut here = vec![];
    for &session in &sessions {
        here.extend(is_here(session).await.then_some(session));
    }
    assert_eq!(here.len(), 2);
    for &session in &here {
        after.delete(session).await.unwrap();
    }
    for session in sessions.into_iter().filter(|session| !here.contains(session)) {
        until(async || is_here(session).await.then_some(())).await;
    }
}

#[actix_web::test]
async fn a_session_whose_store_does_not_answer_for_now_goes_on_when_it_does() {
    let folder = tempfile::tempdir().unwrap();
    let storage = SharedStorage::in_folder(folder.path());
    let before = node(&config(), &storage);
    let session = opened(&before, live(system(60, 1))).await;
    before.drain().await;
    storage.is_full.store(true, Ordering::Relaxed);
    let after = node(&config(), &storage);
    let restored = after.restore().await.unwrap();
    assert_eq!((restored.restored, restored.parked), (0, 1), "{restored:?}");
    let refused = after.solution(session).await.unwrap_err();
    assert!(matches!(refused, NodeError::Store(_)), "{refused}");
    let refused = after.apply_costs(session, vec![add(0, 1.0, 1)]).await.unwrap_err();
    assert_eq!(refused, CostsUnavailable::StoreSilent);
    storage.is_full.store(false, Ordering::Relaxed);
    assert_eq!(after.solution(session).await.unwrap().x.len(), 60);
}

#[actix_web::test]
async fn what_cannot_be_kept_does_not_leave() {
    // Without a store there is nowhere to go.
    let config = NodeConfig { max_running_sessions: 1, ..config() };
    let node = Node::launch(&config, NodeId::default());
    let session = opened(&node, live(system(100, 1))).await;
    for _ in 0..50 {
        let refused = node.open(live(system(50, 2))).await.unwrap_err();
        let expected = OpenRefused::Overloaded(Overload::Sessions { limit: 1 });
        assert_eq!(refused, NodeError::Refused(expected));
    }
    // It is here, whether or not it has a look at itself just now.
    until(async || (state_of(&node, session).await == SessionState::Live).then_some(())).await;
}

#[actix_web::test]
async fn a_session_that_nobody_wants_ends_and_nothing_of_it_is_kept() {
    let folder = tempfile::tempdir().unwrap();
    let storage = SharedStorage::in_folder(folder.path());
    let config = NodeConfig { session_idle_max: Duration::from_millis(20), ..config() };
    let node = node(&config, &storage);
    let listened = NewSession { listener: Some(ClientSocket::default()), ..live(system(50, 1)) };
    let followed = node.open(listened).await.unwrap();
    let session = node.open(live(system(50, 2))).await.unwrap().session;
    until(async || (state_of(&node, session).await == SessionState::Ended).then_some(())).await;
    let ended = node.status(session).await.unwrap();
    assert_eq!(ended.end_reason, Some(EndReason::Idle));
    // What it came to can be read, as of every session that has ended.
    assert!(node.solution(session).await.unwrap().converged);
    // One that somebody listens to is wanted.
    assert_eq!(node.status(followed.session).await.unwrap().end_reason, None);
    node.delete(followed.session).await.unwrap();
    let frames = read_to_end(followed.frames.unwrap()).await;
    assert!(matches!(&frames.last().unwrap().body,
        FrameBody::End(end) if end.reason == EndReason::Deleted));
    node.drain().await;
    assert_eq!(storage.clone().sessions().unwrap(), []);
}

#[actix_web::test]
async fn streams_are_counted_whatever_they_go_over() {
    let config = NodeConfig { streams_max: 2, ..NodeConfig::for_cores(2) };
    let node = Node::launch(&config, NodeId::default());
    let session = opened(&node, live(system(50, 1))).await;
    let socket = ClientSocket::default();
    let listen = async || node.subscribe(session, false, None, &socket).await;
    let first = listen().await.unwrap();
    let _second = listen().await.unwrap();
    let full = NodeError::Refused(OpenRefused::Overloaded(Overload::Streams { limit: 2 }));
    assert_eq!(listen().await.unwrap_err(), full);
    let listened = NewSession { listener: Some(socket.clone()), ..live(system(50, 2)) };
    assert_eq!(node.open(listened).await.unwrap_err(), full);
    // Nothing was opened for it, and a session that nobody follows needs no place.
    assert_eq!(node.health().await.unwrap().running_sessions, 1);
    assert!(node.open(live(system(50, 2))).await.is_ok());
    drop(first);
    assert!(listen().await.is_ok());
}
