//! Tests of when updates share a commit. The node runs in virtual time, in which a commit takes none, so any
//! delay of an acknowledgement is a wait for further updates.

use std::time::Duration;

use futures_util::future::join_all;
use weir_node::{NewSession, Node, Placement};
use weir_policy::ids::SessionId;
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::clock::Clock;
use weir_runtime::config::NodeConfig;
use weir_runtime::timeline::Timeline;
use weir_solver::{MethodName, gallery};

use crate::shared_storage::SharedStorage;
use crate::support::TestRng;
use crate::support::live_sessions::{add_cost, live_session, plain_environment};

const SESSIONS: usize = 4;
const MAX_WAIT_MICROSECONDS: u64 = 1_000;

struct Clients {
    timeline: Timeline,
    node: Node,
    sessions: Vec<SessionId>,
}

impl Clients {
    /// Sends one update to each of the first sessions, so many microseconds from now. Returns after how many each
    /// is acknowledged.
    async fn update_at(&self, arrivals: &[u64]) -> Vec<u64> {
        let start = self.timeline.now();
        let update = async |(arrival, session): (&u64, &SessionId)| {
            self.timeline.sleep(Duration::from_micros(*arrival)).await;
            self.node.apply_updates(*session, vec![add_cost(0, 1.0)]).await.unwrap();
            self.timeline.now().since(start).as_micros() as u64
        };
        join_all(arrivals.iter().zip(&self.sessions).map(update)).await
    }
}

fn with_clients(test: impl AsyncFnOnce(&Clients)) {
    let folder = tempfile::tempdir().unwrap();
    let timeline = Timeline::default();
    let system = actix::System::with_tokio_rt(|| timeline.runtime().unwrap());

    system.block_on(async {
        let clock = Clock::simulated(&timeline, Timestamp { unix_microseconds: 1 << 50 });
        let environment = plain_environment(clock);
        let storage = Box::new(SharedStorage::in_folder(folder.path()));
        let config = NodeConfig::for_cores(1);
        let node = Node::start(&config, environment, Placement::OneThread, Some(storage));
        node.restore().await.unwrap();

        let mut sessions = vec![];
        for _ in 0..SESSIONS {
            let system = gallery::diagonally_dominant(4, 8, 1).unwrap();
            let request =
                NewSession { subscriber: None, ..live_session(system, MethodName::Hybrid) };
            sessions.push(node.open(request).await.unwrap().session);
        }

        // A session's first update runs on a worker, and takes time.
        let clients = Clients { timeline: timeline.clone(), node, sessions };
        clients.update_at(&[10_000; SESSIONS]).await;
        timeline.sleep(Duration::from_millis(10)).await;
        test(&clients).await;
    });
}

#[test]
fn client_that_awaits_each_acknowledgement_never_waits() {
    with_clients(async |clients| {
        for _ in 0..10 {
            assert_eq!(clients.update_at(&[0]).await, [0]);
        }
    });
}

#[test]
fn concurrent_clients_wait_only_for_each_other() {
    with_clients(async |clients| {
        assert_eq!(clients.update_at(&[0, 0, 0]).await, [0, 0, 0]);
        assert_eq!(clients.update_at(&[100, 200, 300]).await, [300, 300, 300]);
        assert_eq!(clients.update_at(&[50, 10, 20]).await, [50, 50, 50]);
    });
}

#[test]
fn client_that_is_left_alone_waits_once() {
    with_clients(async |clients| {
        clients.update_at(&[0, 0]).await;
        assert_eq!(clients.update_at(&[100]).await, [MAX_WAIT_MICROSECONDS]);
        assert_eq!(clients.update_at(&[100]).await, [100]);
    });
}

#[test]
fn no_update_waits_longer_than_the_interval() {
    with_clients(async |clients| {
        let rng = &mut TestRng::seeded(1);
        let mut longest_wait = 0;
        for _ in 0..60 {
            // On a coarse grid, arrivals coincide with each other and with the deadlines.
            let count = 1 + rng.below(SESSIONS);
            let arrivals = Vec::from_iter((0..count).map(|_| 500 * rng.below(3) as u64));

            let acknowledgements = clients.update_at(&arrivals).await;
            for (arrival, acknowledgement) in arrivals.iter().zip(acknowledgements) {
                longest_wait = longest_wait.max(acknowledgement - arrival);
            }
        }
        assert_eq!(longest_wait, MAX_WAIT_MICROSECONDS);
    });
}
