//! The simulated store passes the same tests as Redis.

use std::time::Duration;

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use tokio::runtime::Runtime;
use weir_policy::formats::{FORMATS, FormatRange};
use weir_policy::ids::{NodeId, SessionId};
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::clock::Clock;
use weir_runtime::timeline::Timeline;
use weir_simulation::cluster::store::Store;
use weir_simulation::scenario::StorePlan;
use weir_simulation::scenario::duration::ScenarioDuration;
use weir_store::SessionLog;
use weir_store::feed_log::FeedError;

use crate::support::storage::feeds::{NO_LIMIT, check_feed_contract, entry, feed};
use crate::support::storage::holds::check_holds;
use crate::support::storage::ownership::{ReplicatedStore, ownership_tests};
use crate::support::storage::{HOUR, check_contract, checkpoint_write};

/// The duration of a fault. Time passes only when the test ends one.
const FAULT: Duration = Duration::from_secs(1);

struct Simulated {
    store: Store,
    clock: Clock,
    runtime: Runtime,
}

impl Simulated {
    fn wait(&self, duration: Duration) {
        self.runtime.block_on(async { self.clock.sleep(duration).await });
    }
}

impl ReplicatedStore for Simulated {
    fn start(replicas: u8) -> Self {
        let timeline = Timeline::default();
        let clock = Clock::simulated(&timeline, Timestamp { unix_microseconds: 0 });
        let plan = StorePlan {
            replicas,
            latency: ScenarioDuration(Duration::ZERO),
            lease: ScenarioDuration(HOUR),
            ..StorePlan::default()
        };
        let store = Store::new(clock.clone(), ChaCha8Rng::seed_from_u64(1), plan, 4, None);
        Self { store, clock, runtime: timeline.runtime().unwrap() }
    }

    fn open(&mut self, node: u16, formats: FormatRange) -> Box<dyn SessionLog> {
        Box::new(self.store.mount(NodeId(node)).with_formats(formats))
    }

    fn stall_replica(&mut self) {
        self.wait(StorePlan::default().replica_lag.0);
        self.store.stall_replicas(FAULT);
    }

    fn resume_replica(&mut self) {
        self.wait(FAULT);
    }

    fn fail_over(&mut self) {
        self.wait(FAULT / 2);
        assert!(self.store.fail_over());
        self.wait(FAULT);
    }

    fn erase(&mut self) {
        self.store.lose_all();
    }

    fn fill(&mut self) {
        self.store.fill_for(FAULT);
    }

    fn make_room(&mut self) {
        self.wait(FAULT);
    }
}

ownership_tests!(Simulated);

#[test]
fn simulated_store_satisfies_storage_contract() {
    let mut store = Simulated::start(1);
    check_contract(1 << 10, || store.open(0, FORMATS));
}

#[test]
fn simulated_store_satisfies_feed_log_contract() {
    let Simulated { store, clock, .. } = Simulated::start(1);
    let open = || store.mount(NodeId(0)).feeds(&clock, HOUR);
    check_feed_contract(open);
    store.lose_all();
    check_holds(open);
}

#[test]
fn unreplicated_feed_update_is_in_doubt_if_writes_wait_for_replicas() {
    for replicas in [0, 1] {
        let mut simulated = Simulated::start(replicas);
        let mut log = simulated.open(0, FORMATS).feeds(&simulated.clock, HOUR);
        let prices = feed("a", "prices");
        let head = log.append(&prices, vec![entry(1, 5)], NO_LIMIT).unwrap().head;

        simulated.stall_replica();
        let appended = log.append(&prices, vec![entry(2, 5)], NO_LIMIT);
        assert_eq!(matches!(appended, Err(FeedError::Store(_))), replicas > 0);
        simulated.fail_over();
        assert_eq!(log.heads(&[prices]).unwrap(), [Some(head)]);
    }
}

#[test]
fn former_primary_stays_writable_until_the_partition_heals() {
    let mut simulated = Simulated::start(0);
    let [mut isolated, mut other] = [0, 1].map(|node| simulated.open(node, FORMATS));
    let session = SessionId::from_random_bits(1);

    simulated.store.isolate_primary(NodeId(0)).unwrap();
    assert!(other.sessions().is_err());
    simulated.store.replace_isolated_primary();
    isolated.commit(&[checkpoint_write(session, 0)]).unwrap();
    assert_eq!(isolated.sessions().unwrap(), [session]);
    assert_eq!(other.read(session), Ok(None));

    simulated.store.heal();
    assert_eq!(isolated.sessions().unwrap(), []);
}
