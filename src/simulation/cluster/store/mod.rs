//! The simulated session store: a local disk for a single node, or a shared store like Redis for a
//! cluster.
//!
//! It provides only the guarantees of real storage. An acknowledged commit survives a crash. Of the
//! commits in flight during a crash, a random prefix survives. A shared store has replicas and can
//! fail over (`replication`). It can also lose all of its data, and can fill up.
//!
//! A commit takes time according to its size. It is ordered before any later takeover, but a session
//! that it creates is invisible to other nodes until it completes.
//!
//! A node process uses the store through a [`MountedStore`] (`mounted` and `cluster`). Besides the data,
//! the store collects `evidence` of what the injected faults have destroyed, for the checker.

mod claims;
mod cluster;
mod connections;
mod damage;
mod evidence;
mod feeds;
mod formats;
mod history;
mod leases;
mod mounted;
mod names;
mod promises;
mod replication;
mod sessions;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use connections::Outage;
pub use damage::Damage;
use evidence::Evidence;
use feeds::StoredFeeds;
pub use mounted::MountedStore;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use replication::{LogPosition, Replication};
use sessions::SessionEntry;
use weir_policy::access::Tenant;
use weir_policy::claim::ProcessId;
use weir_policy::formats::FormatRange;
use weir_policy::ids::{NodeId, PublicKey, SessionId};
use weir_policy::names::NameTable;
use weir_policy::roster::Roster;
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_runtime::seeded_bug::SeededBug;
use weir_store::{NodeAddress, StorageError, StorageWrite};

use crate::checks::findings::LossCause;
use crate::cluster::cpu::{Cpu, Load, Period, Resource};
use crate::scenario::StorePlan;

/// A simulated store, which survives crashes of the processes that write to it. Clones share state.
#[derive(Debug, Clone)]
pub struct Store(Arc<Mutex<Contents>>);

/// The state of one store server. During a partition, the former primary is a clone of it.
#[derive(Debug, Clone)]
struct Contents {
    clock: Clock,
    rng: ChaCha8Rng,
    /// Lease duration, present if the store is shared.
    lease: Option<Duration>,
    sessions: BTreeMap<SessionId, SessionEntry>,
    leases: BTreeMap<NodeId, Lease>,
    /// The format that a node must support to get a lease.
    required_format: u8,
    rosters: BTreeMap<Tenant, Roster>,
    names: NameTable,
    feeds: StoredFeeds,
    secret: Option<[u8; 32]>,
    replication: Replication,
    /// The current process number of each node. Earlier processes are dead and may not write.
    processes: BTreeMap<NodeId, u64>,
    /// Commits that are in flight or not replicated yet, oldest first.
    commits: Vec<Commit>,
    plan: StorePlan,
    /// The CPU core of a shared store.
    core: Option<Resource>,
    bug: Option<SeededBug>,
    /// Time until which other data takes all free space.
    full_until: Moment,
    outages: BTreeMap<NodeId, Outage>,
    runs: Runs,
    /// How often a node has stopped a lost session that another one may be serving.
    stops: u64,
    evidence: Evidence,
}

/// The numbers of the store's runs. Each failover or erasure starts a new run, and breaks all
/// connections to the store.
#[derive(Debug, Clone, Copy, Default)]
struct Runs {
    current: u64,
    /// The latest run that has begun with an erasure.
    last_erased: u64,
}

/// A node's lease, which one of its processes holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Lease {
    process: u64,
    until: Moment,
    /// Number of sessions that the process owned at the renewal.
    sessions: usize,
    formats: FormatRange,
}

/// Identifies a writer to the simulated store by its node and process number, so that writes from
/// before a crash or restart can be rejected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Writer {
    node: NodeId,
    process: u64,
}

impl Writer {
    /// Returns a fake public key, made of the node ID and the process number, that identifies this
    /// simulated process to other nodes.
    fn key(self) -> PublicKey {
        let mut key = [0; 32];
        key[..2].copy_from_slice(&self.node.0.to_be_bytes());
        key[2..10].copy_from_slice(&self.process.to_be_bytes());
        PublicKey(key)
    }
}

impl From<Writer> for ProcessId {
    fn from(Writer { node, process }: Writer) -> Self {
        Self(process << u16::BITS | u64::from(node.0))
    }
}

impl From<ProcessId> for Writer {
    fn from(ProcessId(id): ProcessId) -> Self {
        Self { node: NodeId(id as u16), process: id >> u16::BITS }
    }
}

/// A change of sessions, which can be rolled back until it is complete and replicated.
#[derive(Debug, Clone)]
struct Commit {
    /// `None` for a change that takes no time.
    node: Option<NodeId>,
    position: LogPosition,
    /// The stored state of each session before this commit wrote to it, so that a simulated crash
    /// or data loss can roll the commit back.
    undo: Vec<(SessionId, Option<SessionEntry>)>,
}

/// Returns the address of a simulated node.
pub(crate) fn socket_address(node: NodeId) -> SocketAddr {
    let [high, low] = node.0.to_be_bytes();
    (Ipv4Addr::new(10, 0, high, low + 1), 3000).into()
}

fn node_address(node: NodeId) -> NodeAddress {
    NodeAddress { socket: socket_address(node), is_encrypted: false }
}

/// Returns the simulated node whose made-up socket address is `address`, if any.
pub(crate) fn node_at(address: SocketAddr) -> Option<NodeId> {
    (0..=u16::from(u8::MAX)).map(NodeId).find(|node| socket_address(*node) == address)
}

impl Store {
    /// Creates an empty store. It is shared if there are several `nodes`.
    pub fn new(
        clock: Clock,
        rng: ChaCha8Rng,
        plan: StorePlan,
        nodes: u16,
        bug: Option<SeededBug>,
    ) -> Self {
        let is_shared = nodes > 1;
        Self(Arc::new(Mutex::new(Contents {
            clock,
            rng,
            lease: is_shared.then_some(plan.lease.0),
            sessions: BTreeMap::new(),
            leases: BTreeMap::new(),
            required_format: 0,
            rosters: BTreeMap::new(),
            names: NameTable::default(),
            feeds: StoredFeeds::default(),
            secret: None,
            replication: Replication::new(plan.replica_lag.0),
            processes: BTreeMap::new(),
            commits: vec![],
            plan,
            core: is_shared.then(|| Resource::new(1)),
            bug: bug.filter(|_| cfg!(debug_assertions)),
            full_until: Moment::default(),
            outages: BTreeMap::new(),
            runs: Runs::default(),
            stops: 0,
            evidence: Evidence::default(),
        })))
    }

    /// Returns how long a node's lease in the simulated store lasts without renewal, or `None` if
    /// the store is a single node's local disk.
    pub fn lease(&self) -> Option<Duration> {
        self.contents().lease
    }

    /// Records that `node`'s process has crashed, and rolls back a random suffix of its commits in
    /// flight.
    pub(crate) fn unmount(&self, node: NodeId) {
        self.contents().kill_process(node);
    }

    /// Returns the stored epoch of a session. A writer with an earlier epoch is no longer the
    /// owner.
    pub(crate) fn stored_epoch(&self, session: SessionId) -> Option<u64> {
        self.contents().acknowledged_entry(session).map(|entry| entry.state.epoch)
    }

    /// Leaves no room for new data for `duration`, or until the store loses all data.
    pub fn fill_for(&self, duration: Duration) {
        let mut contents = self.contents();
        contents.full_until = contents.full_until.max(contents.clock.now().after(duration));
    }

    /// Erases all sessions, leases, rosters, names and feeds from the simulated store, like a restart of Redis
    /// without persistence.
    pub fn lose_all(&self) {
        let mut contents = self.contents();
        let before = contents.clone();
        contents.sessions.clear();
        contents.names = NameTable::default();
        contents.leases.clear();
        contents.required_format = 0;
        contents.rosters.clear();
        contents.feeds = StoredFeeds::default();
        contents.full_until = Moment::default();
        contents.resynchronize();

        contents.runs.current += 1;
        contents.runs.last_erased = contents.runs.current;
        contents.record_loss(LossCause::Erased, &before);
    }

    /// Returns the number of stored sessions that no fault has damaged or rolled back.
    pub(crate) fn stored_session_count(&self) -> usize {
        let contents = self.contents();
        let notes = contents.evidence.notes();
        let is_intact = |(session, entry): &(&SessionId, &SessionEntry)| {
            !entry.state.is_deleted && !entry.is_damaged && !notes.sessions.contains_key(session)
        };
        contents.sessions.iter().filter(is_intact).count()
    }

    /// Returns the load of the store's core during `period`, if it is shared.
    pub(crate) fn load(&self, period: &Period) -> Option<Load> {
        self.contents().core.as_ref().map(|core| core.load(period))
    }

    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Contents {
    /// Rejects further writes of the current process of `node`, and rolls back a random suffix of
    /// its commits in flight.
    fn kill_process(&mut self, node: NodeId) {
        self.replace_process(node);

        let now = self.clock.now();
        let is_in_flight =
            |commit: &Commit| commit.node == Some(node) && commit.position.completes_at > now;
        let in_flight = self.commits.iter().filter(|commit| is_in_flight(commit)).count();
        let surviving = if in_flight == 0 { 0 } else { self.rng.random_range(0..=in_flight) };
        let rolled_back: Vec<Commit> =
            self.commits.extract_if(.., |commit| is_in_flight(commit)).skip(surviving).collect();

        for commit in rolled_back.into_iter().rev() {
            for (session, before) in commit.undo {
                self.put(session, before);
            }
        }
    }

    /// Ends the current process of `node`, and returns the next one.
    fn replace_process(&mut self, node: NodeId) -> Writer {
        let now = self.clock.now();
        let process = self.processes.entry(node).or_default();
        self.evidence.record_exit(Writer { node, process: *process }, now);
        *process += 1;

        let writer = Writer { node, process: *process };
        self.evidence.record_start(writer, now);
        writer
    }

    /// Completes the commits that `node` has in flight.
    fn complete_commits(&mut self, node: NodeId) {
        let now = self.clock.now();
        for commit in self.commits.iter_mut().filter(|commit| commit.node == Some(node)) {
            commit.position.completes_at = commit.position.completes_at.min(now);
        }
    }

    /// Sets a session's entry, or removes it if `entry` is `None`.
    fn put(&mut self, session: SessionId, entry: Option<SessionEntry>) {
        match entry {
            Some(entry) => self.sessions.insert(session, entry),
            None => self.sessions.remove(&session),
        };
    }

    /// Returns whether new data is rejected. As in Redis, the write that crosses the limit is not.
    fn is_full(&self) -> bool {
        let entries = self.sessions.values();
        let records = entries.flat_map(|entry| entry.updates.iter().chain([&entry.checkpoint]));
        let used = || records.map(|record| record.len() as u64).sum::<u64>();
        self.clock.now() < self.full_until
            || self.plan.capacity.is_some_and(|limit| used() >= limit)
    }

    /// Fails if `bug` is enabled and the store is full.
    fn reject_if_full_with(&self, bug: SeededBug) -> Result<(), StorageError> {
        if self.bug == Some(bug) && self.is_full() { Err(StorageError::Full) } else { Ok(()) }
    }

    /// Returns when the node with `cpu`, and then a shared store, have processed `count` records.
    fn process_records(&mut self, cpu: &Cpu, count: usize) -> Moment {
        let sent_at = cpu.send_commit(count);
        let time = cpu.shared_store_time(count);
        match &mut self.core {
            Some(core) if !time.is_zero() => core.reserve(sent_at, time),
            Some(_) | None => sent_at,
        }
    }

    /// Returns the time that `writes` take to reach the store.
    fn transfer_time(&self, writes: &[StorageWrite]) -> Duration {
        let bytes: u64 = writes.iter().map(|write| write.record().len() as u64).sum();
        Duration::from_micros(self.plan.bandwidth.map_or(0, |rate| 1_000_000 * bytes / rate))
    }

    /// Returns the lease of `writer`'s node, if that process took it. It may have expired.
    fn lease_of(&self, writer: Writer) -> Option<&Lease> {
        self.leases.get(&writer.node).filter(|lease| lease.process == writer.process)
    }

    /// Returns the sessions that are [`visible`](Self::visible) to `node`.
    fn visible_sessions(&self, node: NodeId) -> impl Iterator<Item = (SessionId, &SessionEntry)> {
        let sessions = self.sessions.keys();
        sessions.filter_map(move |&session| Some((session, self.visible(session, node)?)))
    }

    /// Returns a session that is not deleted, unless another node is still sending its first record.
    fn visible(&self, session: SessionId, node: NodeId) -> Option<&SessionEntry> {
        let now = self.clock.now();
        let others_in_flight = self
            .commits
            .iter()
            .filter(|commit| commit.node != Some(node) && commit.position.completes_at > now);
        let is_incomplete = others_in_flight
            .flat_map(|commit| &commit.undo)
            .any(|(id, before)| *id == session && before.is_none());
        self.sessions.get(&session).filter(|entry| !entry.state.is_deleted && !is_incomplete)
    }

    /// Waits for the replicas after a renewal, a takeover, a verification or a change of a name.
    fn replicate_authority(&mut self) -> Result<(), StorageError> {
        if self.bug == Some(SeededBug::AuthorityIgnoresReplicas) {
            return Ok(());
        }
        self.await_replicas()
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use weir_protocol::values::timestamp::Timestamp;
    use weir_runtime::timeline::Timeline;
    use weir_store::{AcquireOutcome, Cluster, SessionLog};

    use super::*;

    /// Returns the checkpoint of one session for `number` 0, and otherwise an update record.
    fn storage_write(number: u64) -> StorageWrite {
        let session = SessionId::from_random_bits(1);
        match number {
            0 => StorageWrite::Checkpoint {
                session,
                epoch: 0,
                version: Default::default(),
                record: vec![0],
                archive: None,
            },
            _ => {
                StorageWrite::Updates { session, number, version: None, record: vec![number as u8] }
            }
        }
    }

    /// Issues four commits without waiting, crashes after `acks` of them are acknowledged, and
    /// returns how many the next process finds.
    fn recovered_after(acks: u32, seed: u64) -> usize {
        let timeline = Timeline::default();
        let clock = Clock::simulated(&timeline, Timestamp { unix_microseconds: 0 });
        timeline.runtime().unwrap().block_on(async move {
            let plan = StorePlan::default();
            let rng = ChaCha8Rng::seed_from_u64(seed);
            let store = Store::new(clock.clone(), rng, plan, 1, None);
            let latency = plan.latency.0;
            let mut first = store.mount(NodeId(0));
            for number in 0..4 {
                first.commit(&[storage_write(number)]).unwrap();
                assert_eq!(first.commit_latency(), latency * (number as u32 + 1));
            }
            clock.sleep(latency * acks).await;
            store.unmount(NodeId(0));
            let mut second = store.mount(NodeId(0));
            assert!(
                first.commit(&[storage_write(9)]).is_err(),
                "a crashed process must not be able to write"
            );
            let session = storage_write(0).session();
            let allow_takeover = false;
            let entry = second.acquire(session, allow_takeover).unwrap().acquired();
            entry.map_or(0, |entry| 1 + entry.updates.len())
        })
    }

    #[test]
    fn slow_commit_is_invisible_until_complete_and_full_store_permits_all_but_writes() {
        let timeline = Timeline::default();
        let clock = Clock::simulated(&timeline, Timestamp { unix_microseconds: 0 });
        timeline.runtime().unwrap().block_on(async move {
            let bandwidth = 2.try_into().ok();
            let capacity = Some(1);
            let plan = StorePlan { bandwidth, capacity, ..StorePlan::default() };
            let store = Store::new(clock.clone(), ChaCha8Rng::seed_from_u64(1), plan, 2, None);
            let [mut first, mut second] = [0, 1].map(|node| store.mount(NodeId(node)));
            let session = storage_write(0).session();
            let mut leases = second.take_leases().unwrap();
            let allow_takeover = true;

            // One byte at two bytes per second, plus the latency.
            first.commit(&[storage_write(0)]).unwrap();
            assert_eq!(first.commit_latency(), Duration::from_millis(501));
            assert_eq!(second.acquire(session, allow_takeover), Ok(AcquireOutcome::Missing));
            clock.sleep(first.commit_latency()).await;

            let rejected = first.commit(&[storage_write(1)]);
            assert_eq!(rejected, Err([(session, StorageError::Full)].into()));
            assert!(leases.renew().unwrap().is_full);
            assert!(
                second
                    .acquire(session, allow_takeover)
                    .unwrap()
                    .acquired()
                    .unwrap()
                    .updates
                    .is_empty()
            );
            second.commit(&[StorageWrite::Delete(session)]).unwrap();
            assert!(!leases.renew().unwrap().is_full);
        });
    }

    #[test]
    fn crash_preserves_acknowledged_commits_and_a_prefix_of_the_rest() {
        for acks in 0..=4 {
            let found: std::collections::BTreeSet<usize> =
                (0..64).map(|seed| recovered_after(acks, seed)).collect();
            assert_eq!(found, (acks as usize..=4).collect(), "after {acks} acknowledgements");
        }
    }
}
