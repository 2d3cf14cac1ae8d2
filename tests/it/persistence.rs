//! Tests of a store outage: sessions keep running, acknowledge no update, and are persisted
//! in full when the store recovers.

use std::sync::atomic::Ordering;

use weir_node::{NewSession, Node, NodeParts};
use weir_policy::durability::Persistence;
use weir_policy::ids::{SessionName, SystemVersion};
use weir_protocol::storage::record::{SessionRecord, updates_from_bytes};
use weir_protocol::stream::frame::FrameBody;
use weir_protocol::stream::options::StreamOptions;
use weir_runtime::config::NodeConfig;
use weir_session::error::NodeError;
use weir_session::solve::SourcedUpdate;
use weir_solver::advanced::{Mode, SolverExt};
use weir_solver::{Change, Options, Solver, Update, gallery};
use weir_store::SessionLog;
use weir_stream::frame_channel::{ClientSocket, FrameReceiver};

use crate::shared_storage::{CommitFault, SharedStorage};
use crate::support::system::TestSystem;

/// Waits for the next `durability` frame, asserts that `durable` equals `expected`, and returns the
/// frame's detail.
async fn wait_for_durability(frames: &mut FrameReceiver, expected: bool) -> Option<String> {
    loop {
        for frame in frames.next().await.expect("the session is still running").frames() {
            if let FrameBody::Durability(changed) = &frame.body {
                assert_eq!(changed.durable, expected);
                return changed.detail.clone();
            }
        }
    }
}

#[actix_rt::test(system = "TestSystem")]
async fn session_survives_store_outage_and_is_fully_persisted_again() {
    let directory = tempfile::tempdir().unwrap();
    let storage = SharedStorage::in_folder(directory.path());
    let config = NodeConfig::for_cores(2);
    let node = Node::launch_with(
        &config,
        NodeParts { storage: Some(Box::new(storage.clone())), ..NodeParts::default() },
    );

    let system = gallery::diagonally_dominant(100, 500, 2).unwrap();
    let mut b = system.b().to_vec();
    let solver = Solver::open(system, None, None, Options::default(), Mode::Live).unwrap();
    let opened = node.open(NewSession {
        solver: Box::new(solver),
        stream: StreamOptions { live: true, ..StreamOptions::default() },
        warnings: vec![],
        subscriber: Some(ClientSocket::default()),
    });
    let opened = opened.await.unwrap();
    let session = opened.session;
    let mut frames = opened.frames.unwrap();
    let add = async |row: usize| {
        let mut changes = Update::default();
        changes.edit_b(row, Change::Add(1.5), None);
        let update = SourcedUpdate::new(changes, None);
        node.apply_updates(session, vec![update]).await.map(|reply| reply.persistence)
    };
    let is_failing = async || node.health().await.unwrap().store.unwrap().failing;

    assert_eq!(add(0).await, Ok(Some(Persistence::Durable)));
    assert!(!is_failing().await);
    storage.is_full.store(true, Ordering::Relaxed);
    assert_eq!(add(1).await, Err(NodeError::InDoubt));
    for row in 2..4 {
        assert!(matches!(add(row).await, Err(NodeError::Store(_))));
    }
    let detail = wait_for_durability(&mut frames, false).await.unwrap();
    assert!(detail.contains("no space left on device"), "{detail}");
    assert!(is_failing().await);
    storage.is_full.store(false, Ordering::Relaxed);
    assert_eq!(wait_for_durability(&mut frames, true).await, None);
    assert_eq!(add(4).await, Ok(Some(Persistence::Durable)));
    assert!(!is_failing().await);

    let stored = storage.clone().acquire(session, false).unwrap().acquired().unwrap();
    let record = SessionRecord::from_bytes(session, &stored.checkpoint).unwrap();
    assert_eq!(
        record.checkpoint.version,
        SystemVersion(2),
        "the checkpoint includes the update in doubt, and no rejected one"
    );
    let [update] = &stored.updates[..] else { panic!("{} records", stored.updates.len()) };
    assert_eq!(updates_from_bytes(session, update).unwrap().updates[0].version, SystemVersion(3));
    b[0] += 1.5;
    b[1] += 1.5;
    assert_eq!(record.checkpoint.b, b);

    storage.is_full.store(true, Ordering::Relaxed);
    for _ in 0..2 {
        let error = node.delete(session).await.unwrap_err();
        assert!(matches!(error, NodeError::DeleteFailed { .. }), "{error}");
    }
    assert_eq!(storage.clone().sessions().unwrap(), [session]);
    storage.is_full.store(false, Ordering::Relaxed);
    assert_eq!(node.delete(session).await, Err(NodeError::UnknownSession(session)));
    assert_eq!(storage.clone().sessions().unwrap(), []);
}

#[actix_rt::test(system = "TestSystem")]
async fn failed_creation_leaves_nothing_in_the_store_unless_it_is_in_doubt() {
    use CommitFault::{RequestLost, ResponseLost};

    for name in [None, SessionName::new("grid")] {
        for first in [RequestLost, ResponseLost] {
            for later in [CommitFault::None, RequestLost, ResponseLost] {
                let directory = tempfile::tempdir().unwrap();
                let mut storage = SharedStorage::in_folder(directory.path());
                let parts =
                    NodeParts { storage: Some(Box::new(storage.clone())), ..NodeParts::default() };
                let node = Node::launch_with(&NodeConfig::for_cores(2), parts);
                storage.faults.lock().unwrap().extend([first].into_iter().chain([later; 100]));

                let system = gallery::diagonally_dominant(10, 30, 2).unwrap();
                let solver = Solver::open(system, None, None, Options::default(), Mode::Live);
                let opened = node.open(NewSession {
                    solver: Box::new(solver.unwrap()),
                    stream: StreamOptions { live: true, name, ..StreamOptions::default() },
                    warnings: vec![],
                    subscriber: None,
                });
                let error = opened.await.unwrap_err();

                let case = format!("{name:?}, {first:?}, then {later:?}: {error}");
                let is_in_doubt = error == NodeError::CreationInDoubt;
                assert_eq!(is_in_doubt, !matches!(later, CommitFault::None), "{case}");
                assert!(is_in_doubt || storage.sessions().unwrap().is_empty(), "{case}");
            }
        }
    }
}
