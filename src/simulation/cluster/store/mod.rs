//! The simulated session store: a local disk for a single node, or a shared store like Redis for a
//! cluster.
//!
//! It provides only the guarantees of real storage. An acknowledged commit survives a crash. Of the
//! commits in flight during a crash, a random prefix survives. A shared store has replicas and can
//! fail over (`replication`). It can also lose all of its data, and can fill up.
//!
//! A commit takes time according to its size. It is ordered before any later takeover, but a session
//! that it creates is invisible to other nodes until it completes.

mod claims;
mod connections;
mod leases;
mod losses;
mod repetitions;
mod replication;
mod shutdowns;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use claims::Claims;
use connections::{Connection, Outage};
use leases::MountedLeases;
use losses::Loss;
pub(crate) use losses::Rollback;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use repetitions::LostChange;
pub(crate) use repetitions::{ChangeKind, Excuse};
use replication::{LogPosition, Replication, Undo};
use shutdowns::Shutdown;
use weir_policy::access::Tenant;
use weir_policy::history::{History, VersionRange};
use weir_policy::ids::{NodeId, PublicKey, SessionId, SessionName};
use weir_policy::names::{Binding, NameChange, NameKey, NameTable};
use weir_policy::ownership::{Ownership, StoreRun};
use weir_policy::roster::{Roster, RosterChange};
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_runtime::seeded_bug::SeededBug;
use weir_runtime::storage::{
    AcquireOutcome, LeaseStore, NodeAddress, Orphans, Storage, StorageError, StorageWrite,
    StoredSession, WriteFailures, fail_all,
};

use crate::checks::findings::LossCause;
use crate::cluster::cpu::{Cpu, Load, Period, Resource};
use crate::scenario::StorePlan;

/// A simulated store, which survives crashes of the processes that write to it. Clones share state.
#[derive(Debug, Clone)]
pub struct Store(Arc<Mutex<Contents>>);

#[derive(Debug, Clone)]
struct Contents {
    clock: Clock,
    rng: ChaCha8Rng,
    /// Lease duration, present if the store is shared.
    lease: Option<Duration>,
    sessions: BTreeMap<SessionId, SessionEntry>,
    leases: BTreeMap<NodeId, Lease>,
    rosters: BTreeMap<Tenant, Roster>,
    names: NameTable,
    replication: Replication,
    /// The current process number of each node. Earlier processes are dead and may not write.
    processes: BTreeMap<NodeId, u64>,
    /// Commits that are in flight or not replicated yet, oldest first.
    commits: Vec<Commit>,
    plan: StorePlan,
    /// The core of a shared store.
    core: Option<Resource>,
    bug: Option<SeededBug>,
    /// Time until which other data takes all free space.
    full_until: Moment,
    outages: BTreeMap<NodeId, Outage>,
    /// Number of failovers and erasures. Each breaks all connections to the store.
    run: u64,
    /// The latest run that can have begun with a loss of acknowledged writes.
    lossy_run: u64,
    /// The latest run that has begun with an erasure.
    erased_run: u64,
    /// The pending losses, oldest first.
    losses: Vec<Loss>,
    rollbacks: BTreeMap<SessionId, Vec<Rollback>>,
    /// The epochs that the store has issued for each session, in order.
    issued_epochs: BTreeMap<SessionId, Vec<u64>>,
    /// The process that last bound each session's name, or deleted the session.
    authors: BTreeMap<(SessionId, ChangeKind), Writer>,
    lost_changes: Vec<LostChange>,
    shutdowns: BTreeMap<Writer, Shutdown>,
    /// Sessions of which a node has read a damaged record.
    corrupted: BTreeSet<SessionId>,
    /// For each session, when and why a process last failed to find it although no node was at
    /// fault.
    overlooked: BTreeMap<SessionId, (Moment, LossCause)>,
    /// The sessions that a node has dropped in a worker panic, and not restored since.
    dropped: BTreeSet<(NodeId, SessionId)>,
    /// The sessions that a process has given up after a takeover, and has not acquired since.
    given_up: BTreeSet<(Writer, SessionId)>,
    /// The sessions that a process has owned on a former primary, and has not written or given up since.
    diverged: BTreeSet<(Writer, SessionId)>,
    /// Time of the store's last reply to each process.
    last_reply_at: BTreeMap<Writer, Moment>,
    /// Time of each process's last lease renewal. Unlike `leases`, this survives data loss.
    renewed_at: BTreeMap<Writer, Moment>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Lease {
    process: u64,
    until: Moment,
    sessions: usize,
    repaired_run: Option<StoreRun>,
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

/// Placeholder owner that the simulated store records for a session that its node has released, so
/// that any node may take it over.
const NO_OWNER: Writer = Writer { node: NodeId(u16::MAX), process: 0 };

#[derive(Debug, Clone, Default)]
struct SessionEntry {
    epoch: u64,
    owner: Writer,
    history: Option<History>,
    /// Number of writes in the current epoch; `None` if the records are those of an earlier one.
    writes: Option<u64>,
    /// The latest system version in the records.
    version: u64,
    snapshot: Arc<Vec<u8>>,
    updates: BTreeMap<u64, Arc<Vec<u8>>>,
    has_ended: bool,
    /// Whether it has ended with a final deletion.
    is_final: bool,
    /// Whether an injected fault has corrupted the session's stored checkpoint or one of its update
    /// records.
    is_damaged: bool,
    /// Whether the owner began a clean shutdown with the session in memory, after the damage.
    is_checkpoint_due: bool,
}

#[derive(Debug, Clone)]
struct Commit {
    node: NodeId,
    position: LogPosition,
    /// The stored state of each session before this commit wrote to it, so that a simulated crash
    /// or data loss can roll the commit back.
    undo: Vec<(SessionId, Option<SessionEntry>)>,
    /// The sessions whose lost data this commit rewrote. They count as lost again if a crash rolls
    /// the commit back.
    repaired: Vec<Loss>,
}

/// How an injected fault corrupts a record in the simulated store: by flipping a bit or by
/// truncating it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// One randomly chosen bit of a stored record is flipped.
    BitFlip,
    /// The end of the record is cut off.
    Truncation,
}

/// One node process's connection to the simulated store. Implements `Storage`, and tracks the
/// sessions that the process owns.
#[derive(Debug)]
pub struct MountedStore {
    store: Store,
    writer: Writer,
    claims: Claims,
    run_seen: u64,
    commit_latency: Duration,
    /// Without one, a commit costs no CPU time.
    cpu: Option<Cpu>,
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
        Self(Arc::new(Mutex::new(Contents {
            clock,
            rng,
            lease: (nodes > 1).then_some(plan.lease.0),
            sessions: BTreeMap::new(),
            leases: BTreeMap::new(),
            rosters: BTreeMap::new(),
            names: NameTable::default(),
            replication: Replication::new(plan.replica_lag.0),
            processes: BTreeMap::new(),
            commits: vec![],
            plan,
            core: (nodes > 1).then(|| Resource::new(1)),
            bug: bug.filter(|_| cfg!(debug_assertions)),
            full_until: Moment::default(),
            outages: BTreeMap::new(),
            run: 0,
            lossy_run: 0,
            erased_run: 0,
            losses: vec![],
            rollbacks: BTreeMap::new(),
            issued_epochs: BTreeMap::new(),
            authors: BTreeMap::new(),
            lost_changes: vec![],
            shutdowns: BTreeMap::new(),
            corrupted: BTreeSet::new(),
            overlooked: BTreeMap::new(),
            dropped: BTreeSet::new(),
            given_up: BTreeSet::new(),
            diverged: BTreeSet::new(),
            last_reply_at: BTreeMap::new(),
            renewed_at: BTreeMap::new(),
        })))
    }

    /// Returns how long a node's lease in the simulated store lasts without renewal, or `None` if
    /// the store is a single node's local disk.
    pub fn lease(&self) -> Option<Duration> {
        self.contents().lease
    }

    /// Connects a new process of `node`. Further writes by its earlier processes are rejected.
    pub fn mount(&self, node: NodeId) -> MountedStore {
        let mut contents = self.contents();
        let process = contents.processes.entry(node).or_default();
        *process += 1;
        let writer = Writer { node, process: *process };
        MountedStore {
            store: self.clone(),
            writer,
            claims: Claims::new(writer),
            run_seen: contents.primary_of(node).run,
            commit_latency: Duration::ZERO,
            cpu: None,
        }
    }

    /// Records that `node`'s process has crashed, and rolls back a random suffix of its commits in
    /// flight.
    pub(crate) fn unmount(&self, node: NodeId) {
        self.contents().kill_process(node);
    }

    /// Returns the stored epoch of a session. A writer with an earlier epoch is no longer the
    /// owner.
    pub(crate) fn stored_epoch(&self, session: SessionId) -> Option<u64> {
        self.contents().acknowledged_entry(session).map(|entry| entry.epoch)
    }

    /// Leaves no room for new data for `duration`, or until the store loses all data.
    pub fn fill_for(&self, duration: Duration) {
        let mut contents = self.contents();
        contents.full_until = contents.full_until.max(contents.clock.now().after(duration));
    }

    /// Erases all sessions, leases, rosters and names from the simulated store, like a restart of Redis
    /// without persistence.
    pub fn lose_all(&self) {
        let mut contents = self.contents();
        let sessions = std::mem::take(&mut contents.sessions);
        let names = std::mem::take(&mut contents.names);
        contents.leases.clear();
        contents.rosters.clear();
        contents.full_until = Moment::default();
        contents.resynchronize();

        contents.start_run();
        contents.record_losses(sessions, names);
        contents.lossy_run = contents.run;
        contents.erased_run = contents.run;
    }

    /// Corrupts a random record of a random session that has not ended. Returns whether it
    /// corrupted one.
    pub fn damage(&self, damage: Damage) -> bool {
        let mut contents = self.contents();
        let Contents { rng, sessions, .. } = &mut *contents;
        let mut candidates: Vec<&mut SessionEntry> =
            sessions.values_mut().filter(|entry| !entry.has_ended).collect();
        if candidates.is_empty() {
            return false;
        }

        let index = rng.random_range(0..candidates.len());
        let entry = &mut candidates[index];
        let records = 1 + entry.updates.len();
        let record = match rng.random_range(0..records) {
            0 => &mut entry.snapshot,
            number => entry
                .updates
                .values_mut()
                .nth(number - 1)
                .expect("the index is less than the number of records"),
        };
        if record.is_empty() {
            return false;
        }

        match damage {
            Damage::BitFlip => {
                let bit = rng.random_range(0..8 * record.len());
                Arc::make_mut(record)[bit / 8] ^= 1 << (bit % 8);
            }
            Damage::Truncation => {
                let length = rng.random_range(1..record.len().max(2));
                Arc::make_mut(record).truncate(length);
            }
        }
        entry.is_damaged = true;
        true
    }

    /// Returns the number of stored sessions that could be restored.
    pub(crate) fn stored_session_count(&self) -> usize {
        let contents = self.contents();
        contents
            .sessions
            .values()
            .filter(|entry| !entry.is_damaged && !entry.snapshot.is_empty())
            .count()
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
    fn kill_process(&mut self, node: NodeId) {
        *self.processes.entry(node).or_default() += 1;
        let now = self.clock.now();
        let is_in_flight =
            |commit: &Commit| commit.node == node && commit.position.completes_at > now;
        let in_flight = self.commits.iter().filter(|commit| is_in_flight(commit)).count();
        let surviving = if in_flight == 0 { 0 } else { self.rng.random_range(0..=in_flight) };
        let rolled_back: Vec<Commit> =
            self.commits.extract_if(.., |commit| is_in_flight(commit)).skip(surviving).collect();
        for commit in rolled_back.into_iter().rev() {
            self.losses.extend(commit.repaired);
            for (session, before) in commit.undo {
                let undone = self.sessions.get(&session).cloned();
                self.put(session, before);
                if undone.is_some_and(|entry| entry.has_ended) {
                    self.record_lost_deletion(session);
                }
            }
        }
    }

    /// Completes the commits that `node` has in flight.
    fn complete_commits(&mut self, node: NodeId) {
        let now = self.clock.now();
        for commit in self.commits.iter_mut().filter(|commit| commit.node == node) {
            commit.position.completes_at = commit.position.completes_at.min(now);
        }
    }

    fn put(&mut self, session: SessionId, entry: Option<SessionEntry>) {
        match entry {
            Some(entry) => self.sessions.insert(session, entry),
            None => self.sessions.remove(&session),
        };
    }

    /// Replaces a session's entry at once, after the commits that its old and new owner have in flight.
    fn change_owner(&mut self, session: SessionId, entry: SessionEntry) {
        let node = entry.owner.node;
        let before = self.sessions.insert(session, entry);
        let nodes = before.iter().map(|previous| previous.owner.node).chain([node]);
        for node in nodes {
            self.complete_commits(node);
        }

        let position = self.replication.append(self.clock.now());
        let undo = vec![(session, before)];
        self.commits.push(Commit { node, position, undo, repaired: vec![] });
    }

    /// Returns whether new data is rejected. As in Redis, the write that crosses the limit is not.
    fn is_full(&self) -> bool {
        let entries = self.sessions.values();
        let records = entries.flat_map(|entry| entry.updates.values().chain([&entry.snapshot]));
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

    fn restorable(&self, session: SessionId, node: NodeId) -> Option<&SessionEntry> {
        self.visible(session, node).filter(|entry| !entry.snapshot.is_empty())
    }

    /// Returns a session that has not ended, unless another node is still sending its first record.
    fn visible(&self, session: SessionId, node: NodeId) -> Option<&SessionEntry> {
        let now = self.clock.now();
        let others = self
            .commits
            .iter()
            .filter(|commit| commit.node != node && commit.position.completes_at > now);
        let is_incomplete = others
            .flat_map(|commit| &commit.undo)
            .any(|(id, before)| *id == session && before.is_none());
        self.sessions.get(&session).filter(|entry| !entry.has_ended && !is_incomplete)
    }

    /// Waits for the replicas after a renewal, a takeover, a verification or a change of a name.
    fn replicate_authority(&mut self) -> Result<(), StorageError> {
        if self.bug == Some(SeededBug::AuthorityIgnoresReplicas) {
            return Ok(());
        }
        self.await_replicas()
    }
}

impl MountedStore {
    /// Makes commits take the CPU time of the process.
    pub(crate) fn on_cpu(self, cpu: Cpu) -> Self {
        Self { cpu: Some(cpu), ..self }
    }

    /// Returns the public key that identifies this simulated process to other nodes, which read it
    /// from its lease in the store.
    pub fn key(&self) -> PublicKey {
        self.writer.key()
    }
}

impl Storage for MountedStore {
    fn commit(&mut self, writes: &[StorageWrite]) -> Result<(), WriteFailures> {
        self.commit_as(writes, Ownership::Confirmed)
    }

    fn commit_as(
        &mut self,
        writes: &[StorageWrite],
        ownership: Ownership,
    ) -> Result<(), WriteFailures> {
        let mut store = self.store.contents();
        self.commit_latency = Duration::ZERO;
        let fail = |error| fail_all(writes, &error);
        let contents = store.connect(self.writer, Connection::Data).map_err(fail)?;
        let now = contents.clock.now();
        contents.trim_commits();

        let mut undo = vec![];
        let mut failures = WriteFailures::new();
        let mut repaired = vec![];
        for write in writes {
            let session = write.session();
            let before = contents.sessions.get(&session).cloned();
            match self.claims.write(contents, write, ownership, &mut repaired) {
                Ok(()) if undo.iter().any(|(existing, _)| *existing == session) => {}
                Ok(()) => undo.push((session, before)),
                Err(error) => _ = failures.entry(session).or_insert(error),
            }
        }

        let node = self.writer.node;
        let latency = contents.plan.latency.0 + contents.outage(node).extra_latency(now);
        let processed_at =
            self.cpu.as_ref().map_or(now, |cpu| contents.process_records(cpu, writes.len()));
        // A node's commits complete in order.
        let own = contents.commits.iter().rfind(|commit| commit.node == node);
        let start = own.map_or(now, |commit| commit.position.completes_at).max(processed_at);
        let completes_at = start.after(latency + contents.transfer_time(writes));
        let position = contents.replication.append(completes_at);
        contents.commits.push(Commit { node, position, undo, repaired });
        self.commit_latency = completes_at.since(now);

        contents.await_replicas().map_err(fail)?;
        if failures.is_empty() { Ok(()) } else { Err(failures) }
    }

    fn commit_latency(&self) -> Duration {
        self.commit_latency
    }

    fn sessions(&mut self) -> Result<Vec<SessionId>, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        let own = contents.sessions.iter().filter(|(_, entry)| {
            entry.owner.node == self.writer.node && !entry.snapshot.is_empty()
        });
        Ok(own.map(|(&session, _)| session).collect())
    }

    fn acquire(
        &mut self,
        session: SessionId,
        from_others: bool,
    ) -> Result<AcquireOutcome, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        let now = contents.clock.now();
        let node = self.writer.node;
        let half = contents.lease.unwrap_or_default() / 2;
        let owner = contents.visible(session, node).map_or(NO_OWNER, |entry| entry.owner);
        let lease = contents.leases.get(&owner.node).filter(|lease| lease.process == owner.process);
        match lease
            .filter(|_| owner.node != node)
            .map_or(Duration::ZERO, |lease| lease.until.since(now))
        {
            Duration::ZERO => {}
            remaining if remaining < half => return Ok(AcquireOutcome::RetryLater),
            _ => return Ok(AcquireOutcome::OwnedBy(node_address(owner.node))),
        }

        let Some(entry) = contents.restorable(session, node).cloned() else {
            contents.record_miss(session);
            self.claims.remove(session);
            return Ok(AcquireOutcome::Missing);
        };
        let is_held = self.claims.epoch(session) == Some(entry.epoch);
        let is_alone = contents.leases.keys().all(|other| *other == node);
        if !(from_others || owner.node == node && (is_held || is_alone)) {
            return Ok(AcquireOutcome::RetryLater);
        }

        let epoch = self.claims.acquire(contents, session, entry.clone())?;
        contents.supersede(session, self.writer, None);
        contents.dropped.remove(&(node, session));
        contents.given_up.remove(&(self.writer, session));
        if entry.is_damaged && !contents.has_omitted_checkpoint(session, &entry) {
            contents.corrupted.insert(session);
        }
        contents.issued_epochs.entry(session).or_default().push(epoch);

        Ok(AcquireOutcome::Acquired(StoredSession {
            epoch,
            checkpoint: entry.snapshot.to_vec(),
            updates: entry.updates.values().map(|record| record.to_vec()).collect(),
            is_truncated: false,
            is_takeover: owner.node != node,
            previous_owner: (owner.node != node).then(|| owner.node.to_string()),
        }))
    }

    fn read(&mut self, session: SessionId) -> Result<Option<StoredSession>, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        let node = self.writer.node;
        let Some(entry) = contents.restorable(session, node).cloned() else { return Ok(None) };
        let lease = contents.leases.get(&entry.owner.node).filter(|_| entry.owner.node != node);
        let now = contents.clock.now();
        if lease.is_some_and(|lease| lease.process == entry.owner.process && lease.until > now) {
            return Ok(None);
        }
        contents.corrupted.extend(entry.is_damaged.then_some(session));
        Ok(Some(StoredSession {
            epoch: entry.epoch,
            checkpoint: entry.snapshot.to_vec(),
            updates: entry.updates.values().map(|record| record.to_vec()).collect(),
            is_truncated: false,
            is_takeover: false,
            previous_owner: None,
        }))
    }

    fn roster(
        &mut self,
        tenant: &Tenant,
        change: Option<RosterChange>,
    ) -> Result<Roster, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        let mut roster = contents.rosters.get(tenant).cloned().unwrap_or_default();
        if let Some(change) = change {
            contents.log(Undo::Roster(tenant.clone(), roster.clone()));
            roster.apply(change);
            contents.rosters.insert(tenant.clone(), roster.clone());
            contents.await_replicas()?;
        }
        Ok(roster)
    }

    fn names(
        &mut self,
        changes: &[(NameKey, Option<NameChange>)],
    ) -> Result<Vec<Option<Binding>>, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        if changes.iter().any(|(_, change)| change.is_some()) {
            // A real commit blocks, so it precedes this change.
            contents.complete_commits(self.writer.node);
            contents.log(Undo::Names(contents.names.clone()));
        }

        let lost = Vec::from_iter(contents.losses.iter().map(|loss| loss.session));
        for session in lost {
            contents.record_miss(session);
        }

        let token = contents.clock.now().since(Moment::default()).as_micros() as u64;
        let apply = |(key, change): &(NameKey, Option<NameChange>)| {
            let bound = contents.names.apply(key, *change, token);
            if let Some(NameChange::Bind { binding, .. } | NameChange::Rebind(binding)) = change {
                contents.record_attempt(binding.session, ChangeKind::Binding, self.writer);
                if bound.is_some_and(|bound| bound.session == binding.session) {
                    contents.record_change(binding.session, ChangeKind::Binding, self.writer);
                }
            }
            bound
        };
        let bindings = changes.iter().map(apply).collect();

        if changes.iter().any(|(_, change)| change.is_some()) {
            contents.replicate_authority()?;
        }
        Ok(bindings)
    }

    fn persistent_names(
        &mut self,
        tenant: &Tenant,
    ) -> Result<Vec<(SessionName, Binding)>, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        let has_ended = |(_, binding): &(SessionName, Binding)| {
            contents.sessions.get(&binding.session).is_some_and(|entry| entry.has_ended)
        };
        let (deleted, existing): (Vec<_>, Vec<_>) =
            contents.names.persistent(tenant).into_iter().partition(has_ended);
        drop(store);

        for (name, binding) in deleted {
            let key = NameKey { tenant: tenant.clone(), name };
            self.names(&[(key, Some(NameChange::Release(binding.session)))])?;
        }
        Ok(existing)
    }

    fn release(&mut self, session: SessionId) -> Result<(), StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        if self.claims.remove(session)
            && let Some(entry) = contents.sessions.get(&session).cloned()
            && entry.owner == self.writer
        {
            contents.change_owner(session, SessionEntry { owner: NO_OWNER, ..entry });
        }
        Ok(())
    }

    fn lease(&self) -> Option<Duration> {
        self.store.contents().lease
    }

    fn take_leases(&mut self) -> Option<Box<dyn LeaseStore>> {
        let store = self.store.clone();
        Some(Box::new(MountedLeases { store, writer: self.writer, run_seen: self.run_seen }))
    }

    fn has_reconnected(&mut self) -> bool {
        let run = self.store.contents().primary_of(self.writer.node).run;
        std::mem::replace(&mut self.run_seen, run) != run
    }

    fn history(&self, session: SessionId) -> Option<&History> {
        self.claims.history(session)
    }

    fn take_discarded(&mut self) -> Vec<(SessionId, VersionRange)> {
        std::mem::take(&mut self.claims.discarded)
    }

    fn verify_owned(&mut self, ownership: Ownership) -> Result<WriteFailures, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        self.claims.verify(contents, ownership)
    }

    fn orphans(&mut self, limit: usize) -> Result<Orphans, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        let now = contents.clock.now();
        let is_orphaned = |entry: &SessionEntry| {
            let lease = contents.leases.get(&entry.owner.node);
            !lease.is_some_and(|lease| lease.process == entry.owner.process && lease.until > now)
        };
        let orphans = contents.sessions.iter().filter(|(session, entry)| {
            let is_own = entry.owner.node == self.writer.node || entry.owner == NO_OWNER;
            !is_own
                && is_orphaned(entry)
                && contents.restorable(**session, self.writer.node).is_some()
        });
        Ok(Orphans {
            stored: orphans.map(|(session, _)| *session).take(limit).collect(),
            lost: vec![],
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use weir_protocol::values::timestamp::Timestamp;
    use weir_runtime::timeline::Timeline;

    use super::*;

    fn storage_write(number: u64) -> StorageWrite {
        let session = SessionId::from_random_bits(1);
        match number {
            0 => StorageWrite::Checkpoint {
                session,
                epoch: 0,
                version: Default::default(),
                is_persistent: false,
                record: vec![0],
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
            let entry = second.acquire(SessionId::from_random_bits(1), false).unwrap().acquired();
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
            first.commit(&[storage_write(0)]).unwrap();
            assert_eq!(first.commit_latency(), Duration::from_millis(501));
            assert_eq!(second.acquire(session, true), Ok(AcquireOutcome::Missing));
            clock.sleep(first.commit_latency()).await;

            let rejected = first.commit(&[storage_write(1)]);
            assert_eq!(rejected, Err([(session, StorageError::Full)].into()));
            assert!(leases.renew(None).unwrap().is_full);
            assert!(second.acquire(session, true).unwrap().acquired().unwrap().updates.is_empty());
            second.commit(&[StorageWrite::Delete(session)]).unwrap();
            assert!(!leases.renew(None).unwrap().is_full);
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
