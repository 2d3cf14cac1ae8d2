//! A store that fails and comes back: sessions go on, say so, and are kept again as a whole.

use std::sync::atomic::Ordering;

use weir::ids::{NodeId, SystemVersion};
use weir::node::{NewSession, Node, NodeError};
use weir::policy::durability::{Durability, Persistence};
use weir::protocol::frame::FrameBody;
use weir::protocol::record::{SessionRecord, UpdateRecord};
use weir::protocol::stream_options::StreamOptions;
use weir::runtime::config::NodeConfig;
use weir::runtime::storage::Storage;
use weir::session::messages::CostVerdicts;
use weir::session::solve::{CostVerdict, SourcedDelta};
use weir::stream::frame_channel::{ClientSocket, FrameReceiver};
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{Mode, SolverExt};
use weir_solver::{Change, Options, Solver, Update, gallery};

use crate::support::SharedStorage;

/// Reads frames until one says that what is accepted is, or is not, kept.
async fn until_durability(frames: &mut FrameReceiver, expected: bool) -> Option<String> {
    loop {
        for frame in frames.next().await.expect("the session goes on").frames() {
            if let FrameBody::Durability(changed) = &frame.body {
                assert_eq!(changed.durable, expected);
                return changed.detail.clone();
            }
        }
    }
}

#[actix_web::test]
async fn a_session_outlives_the_failure_of_its_store_and_is_kept_again_as_a_whole() {
    let folder = tempfile::tempdir().unwrap();
    let storage = SharedStorage::in_folder(folder.path());
    let config = NodeConfig { durability: Durability::Sync, ..NodeConfig::for_cores(2) };
    let node = Node::launch_with(
        &config,
        NodeId::default(),
        Some(Box::new(storage.clone())),
        None,
        None,
        None,
    );

    let system = gallery::diagonally_dominant(100, 500, 2).unwrap();
    let mut rhs = system.rhs().to_vec();
    let analysis = Analysis::of(&system);
    let solver = Solver::open(system, analysis, None, Options::default(), Mode::Live).unwrap();
    let opened = node.open(NewSession {
        solver: Box::new(solver),
        stream: StreamOptions { live: true, ..StreamOptions::default() },
        warnings: vec![],
        listener: Some(ClientSocket::default()),
    });
    let opened = opened.await.unwrap();
    let (session, mut frames) = (opened.session, opened.frames.unwrap());
    let mut version = 0;
    let mut add = async |row: usize| {
        let mut delta = Update::default();
        delta.edit_rhs(row, Change::Add(1.5), None);
        rhs[row] += 1.5;
        version += 1;
        let update = SourcedDelta::new(delta, None);
        let told: CostVerdicts = node.apply_costs(session, vec![update]).await.unwrap();
        let system_version = SystemVersion(version);
        assert_eq!(told.verdicts, [CostVerdict::Accepted { system_version }]);
        told.standing
    };
    let is_failing = async || node.health().await.unwrap().store.unwrap().failing;

    assert_eq!(add(0).await, Some(Persistence::Durable));
    assert!(!is_failing().await);
    storage.is_full.store(true, Ordering::Relaxed);
    for row in 1..4 {
        assert_eq!(add(row).await, Some(Persistence::NotDurable));
    }
    let said = until_durability(&mut frames, false).await.unwrap();
    assert!(said.contains("no space left on device"), "{said}");
    assert!(is_failing().await);
    storage.is_full.store(false, Ordering::Relaxed);
    assert_eq!(until_durability(&mut frames, true).await, None);
    assert_eq!(add(4).await, Some(Persistence::Durable));
    assert!(!is_failing().await);

    let kept = storage.clone().take_up(session, false).unwrap().kept().unwrap();
    let record = SessionRecord::from_bytes(session, &kept.session).unwrap();
    assert_eq!(record.checkpoint.version, SystemVersion(4), "nothing of it is missing");
    let [update] = &kept.updates[..] else { panic!("{} records", kept.updates.len()) };
    assert_eq!(UpdateRecord::from_bytes(session, update).unwrap()[0].version, SystemVersion(5));
    rhs[4] -= 1.5;
    assert_eq!(record.checkpoint.rhs, rhs);

    storage.is_full.store(true, Ordering::Relaxed);
    for _ in 0..2 {
        let unkept = node.delete(session).await.unwrap_err();
        assert!(matches!(unkept, NodeError::NotForgotten { .. }), "{unkept}");
    }
    assert_eq!(storage.clone().sessions().unwrap(), [session]);
    storage.is_full.store(false, Ordering::Relaxed);
    assert_eq!(node.delete(session).await, Err(NodeError::UnknownSession(session)));
    assert_eq!(storage.clone().sessions().unwrap(), []);
}
