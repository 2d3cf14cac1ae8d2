//! Tests of a node's feeds on the simulated store, which a test can fill and inspect.

use std::time::Duration;

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use weir_node::{FeedReceipt, NewSession, Node, NodeParts};
use weir_policy::durability::Durability;
use weir_policy::ids::{FeedName, FeedPosition, NodeId, SessionId};
use weir_protocol::feeds::FeedCursor;
use weir_protocol::stream::options::StreamOptions;
use weir_runtime::clock::Clock;
use weir_runtime::config::NodeConfig;
use weir_session::error::NodeError;
use weir_session::solve::SourcedUpdate;
use weir_simulation::cluster::store::Store;
use weir_simulation::scenario::StorePlan;
use weir_simulation::scenario::duration::ScenarioDuration;
use weir_solver::advanced::{Mode, SolverExt};
use weir_solver::{Change, Options, Solver, Update, gallery};
use weir_store::SessionLog;
use weir_store::feed_log::FeedError;

use crate::support::storage::HOUR;
use crate::support::system::{TestSystem, eventually_async};

fn new_store() -> Store {
    let plan = StorePlan { latency: ScenarioDuration(Duration::ZERO), ..StorePlan::default() };
    Store::new(Clock::system(), ChaCha8Rng::seed_from_u64(1), plan, 1, None)
}

async fn launch(store: &Store) -> Node {
    let storage = Some(Box::new(store.mount(NodeId(0))) as _);
    let parts = NodeParts { storage, ..NodeParts::default() };
    let config = NodeConfig { durability: Durability::Sync, ..NodeConfig::for_cores(2) };
    let node = Node::launch_with(&config, parts);
    node.restore().await.unwrap();
    node
}

fn prices() -> FeedName {
    FeedName::new("prices").unwrap()
}

pub(crate) fn follower() -> NewSession {
    let system = gallery::diagonally_dominant(4, 8, 1).unwrap();
    let solver = Solver::open(system, None, None, Options::default(), Mode::Live).unwrap();
    let cursor = FeedCursor { feed: prices(), position: FeedPosition(0), rejected: 0, gaps: 0 };
    let stream = StreamOptions { live: true, feeds: vec![cursor], ..StreamOptions::default() };
    NewSession { solver: Box::new(solver), stream, warnings: vec![], subscriber: None }
}

async fn open_follower(node: &Node) -> SessionId {
    node.open(follower()).await.unwrap().session
}

pub(crate) async fn publish(node: &Node) -> FeedReceipt {
    let mut update = Update::default();
    update.edit_b(0, Change::Add(1.0), None);
    node.publish(prices(), vec![SourcedUpdate::new(update, None)]).await.unwrap()
}

/// Returns the sessions that have a hold in the store.
fn followers(store: &Store) -> Vec<SessionId> {
    let mut log = store.mount(NodeId(1)).feeds(&Clock::system(), HOUR);
    log.followers().unwrap().into_values().flatten().map(|follower| follower.session).collect()
}

#[test]
fn holds_of_deleted_sessions_are_released_at_startup() {
    let store = new_store();
    let remaining = TestSystem::new().block_on(async {
        let node = launch(&store).await;
        let remaining = open_follower(&node).await;
        node.delete(open_follower(&node).await).await.unwrap();
        node.drain().await;
        remaining
    });

    TestSystem::new().block_on(async {
        let _node = launch(&store).await;
        let is_released = async || (followers(&store) == [remaining]).then_some(());
        eventually_async("only the stored session has a hold", is_released).await;
    });
}

#[test]
fn holds_of_deleted_sessions_do_not_pile_up() {
    let store = new_store();
    TestSystem::new().block_on(async {
        let node = launch(&store).await;
        let remaining = open_follower(&node).await;
        for _ in 0..300 {
            node.delete(open_follower(&node).await).await.unwrap();
        }
        let is_released = async || (followers(&store).len() < 100).then_some(());
        eventually_async("most holds are released", is_released).await;
        assert!(followers(&store).contains(&remaining));
    });
}

#[test]
fn update_that_a_full_store_rejects_is_not_in_the_feed() {
    let store = new_store();
    TestSystem::new().block_on(async {
        let node = launch(&store).await;
        open_follower(&node).await;
        let before = node.feeds().await.unwrap();

        store.fill_for(HOUR);
        assert_eq!(publish(&node).await.verdicts, [Err(NodeError::Feed(FeedError::Full))]);
        assert_eq!(node.feeds().await.unwrap(), before);
    });
}
