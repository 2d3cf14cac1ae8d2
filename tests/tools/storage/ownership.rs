//! The ownership rules on a real primary and its replica.

use std::time::Duration;

use weir_policy::formats::FormatRange;
use weir_store::SessionLog;
use weir_store::redis::NodeIdentity;

use super::{identity, try_open};
use crate::support::redis::{Redis, UNCHECKED};
use crate::support::storage::ownership::{ReplicatedStore, ownership_tests};

/// Longer than any test. A renewal waits a sixth of it for the replica.
const LEASE: Duration = Duration::from_secs(45);

struct Replicated {
    primary: Redis,
    replica: Redis,
    replicas: u8,
    url: String,
    processes: u64,
}

impl ReplicatedStore for Replicated {
    fn start(replicas: u8) -> Self {
        let primary = Redis::start();
        let replica = primary.start_replica();
        let query = if replicas == 0 { UNCHECKED.into() } else { format!("replicas={replicas}") };
        let url = format!("redis://{},{}?{query}", primary.socket(), replica.socket());
        Self { primary, replica, replicas, url, processes: 0 }
    }

    fn open(&mut self, node: u16, formats: FormatRange) -> Box<dyn SessionLog> {
        self.processes += 1;
        let identity = NodeIdentity { lease: LEASE, formats, ..identity(node, self.processes) };
        Box::new(try_open(&self.url, identity).unwrap())
    }

    fn stall_replica(&mut self) {
        self.primary.await_replication(&self.replica);
        self.replica.command(&["REPLICAOF", "127.0.0.1", "1"]);
    }

    fn resume_replica(&mut self) {
        let port = self.primary.socket().port().to_string();
        self.replica.command(&["REPLICAOF", "127.0.0.1", &port]);
        self.primary.await_replication(&self.replica);
    }

    fn fail_over(&mut self) {
        self.primary.kill();
        self.replica.command(&["REPLICAOF", "NO", "ONE"]);
        std::mem::swap(&mut self.primary, &mut self.replica);
        if self.replicas > 0 {
            self.replica = self.primary.start_replica();
        }
    }

    fn erase(&mut self) {
        self.primary.command(&["FLUSHALL"]);
    }

    fn fill(&mut self) {
        self.primary.command(&["CONFIG", "SET", "maxmemory", "1"]);
    }

    fn make_room(&mut self) {
        self.primary.command(&["CONFIG", "SET", "maxmemory", "0"]);
    }
}

ownership_tests!(Replicated);
