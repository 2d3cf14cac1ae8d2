//! The [`SessionLog`] of one node process in the simulated store.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use weir_policy::access::Tenant;
use weir_policy::formats::{FORMATS, FormatRange};
use weir_policy::ids::{NodeId, PublicKey, SessionId};
use weir_policy::roster::{Roster, RosterChange};
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_store::feed_log::FeedLog;
use weir_store::history::History;
use weir_store::{
    AcquireOutcome, Cluster, Inventory, SessionLog, SharedSecret, StorageError, StorageWrite,
    StoredSession, WriteFailures, fail_all,
};

use super::claims::Claims;
use super::connections::Connection;
use super::feeds::MountedFeeds;
use super::history::MountedHistory;
use super::replication::Undo;
use super::sessions::Outcome;
use super::{Commit, Contents, SessionEntry, Store, Writer, node_address};
use crate::cluster::cpu::Cpu;

/// One node process's connection to the simulated store. Implements `SessionLog`, and tracks the
/// sessions that the process owns.
#[derive(Debug)]
pub struct MountedStore {
    pub(super) store: Store,
    pub(super) writer: Writer,
    pub(super) formats: FormatRange,
    pub(super) claims: Claims,
    /// The run of the store at the last call of `has_reconnected`.
    pub(super) run_seen: u64,
    /// Time that the latest commit takes to complete.
    commit_latency: Duration,
    /// Without one, a commit costs no CPU time.
    cpu: Option<Cpu>,
}

impl Store {
    /// Connects a new process of `node`. Further writes by its earlier processes are rejected.
    pub fn mount(&self, node: NodeId) -> MountedStore {
        let mut contents = self.contents();
        let writer = contents.replace_process(node);
        MountedStore {
            store: self.clone(),
            writer,
            formats: FORMATS,
            claims: Claims::new(writer, contents.evidence.clone()),
            run_seen: contents.primary_of(node).runs.current,
            commit_latency: Duration::ZERO,
            cpu: None,
        }
    }
}

impl MountedStore {
    /// Makes commits take the CPU time of the process.
    pub(crate) fn on_cpu(self, cpu: Cpu) -> Self {
        Self { cpu: Some(cpu), ..self }
    }

    /// Makes the process one of the version with `formats`.
    #[must_use]
    pub fn with_formats(self, formats: FormatRange) -> Self {
        Self { formats, ..self }
    }

    /// Returns the public key that identifies this simulated process to other nodes, which read it
    /// from its lease in the store.
    pub fn key(&self) -> PublicKey {
        self.writer.key()
    }

    fn commit_writes(&mut self, writes: &[StorageWrite]) -> Result<(), WriteFailures> {
        let mut by_session: BTreeMap<SessionId, Vec<&StorageWrite>> = BTreeMap::new();
        for write in writes {
            by_session.entry(write.session()).or_default().push(write);
        }
        let mut failures = WriteFailures::new();
        let mut changes = vec![];
        for (session, session_writes) in by_session {
            match self.claims.prepare(session, &session_writes) {
                Ok(change) => changes.push((session, change)),
                Err(error) => _ = failures.insert(session, error),
            }
        }

        let fail = |error| fail_all(writes, &error);
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data).map_err(fail)?;
        contents.trim_commits();

        let mut undo = vec![];
        let mut outcomes = vec![];
        for (session, change) in &changes {
            let before = contents.sessions.get(session).cloned();
            let outcome = contents.apply(*session, change);
            undo.extend((outcome == Outcome::Applied).then_some((*session, before)));
            outcomes.push(outcome);
        }

        let completes_at = self.completion_time(contents, writes);
        let position = contents.replication.append(completes_at);
        contents.commits.push(Commit { node: Some(self.writer.node), position, undo });
        self.commit_latency = completes_at.since(contents.clock.now());
        // A real commit blocks, and a node acknowledges a deletion as soon as that has returned.
        if writes.iter().any(StorageWrite::is_deletion) {
            contents.complete_commits(self.writer.node);
        }
        contents.await_replicas().map_err(fail)?;
        contents.audit_features();

        for ((session, change), outcome) in changes.iter().zip(outcomes) {
            if let Err(error) = self.claims.conclude(contents, *session, change, outcome) {
                failures.insert(*session, error);
            }
        }
        if failures.is_empty() { Ok(()) } else { Err(failures) }
    }

    /// Returns when a commit of `writes` that starts now completes. A node's commits complete in order.
    fn completion_time(&self, contents: &mut Contents, writes: &[StorageWrite]) -> Moment {
        let now = contents.clock.now();
        let node = self.writer.node;
        let latency = contents.plan.latency.0 + contents.outage(node).extra_latency(now);
        let processed_at =
            self.cpu.as_ref().map_or(now, |cpu| contents.process_records(cpu, writes.len()));

        let previous = contents.commits.iter().rfind(|commit| commit.node == Some(node));
        let start = previous.map_or(now, |commit| commit.position.completes_at).max(processed_at);
        start.after(latency + contents.transfer_time(writes))
    }

    /// Returns the owner of `entry` if that is another node, with the time that is left of its lease.
    fn other_owner(&self, contents: &Contents, entry: &SessionEntry) -> Option<(NodeId, Duration)> {
        let owner = entry.owner().filter(|owner| owner.node != self.writer.node)?;
        let remaining =
            contents.lease_of(owner).map(|lease| lease.until.since(contents.clock.now()));
        Some((owner.node, remaining.unwrap_or_default()))
    }
}

impl SessionLog for MountedStore {
    fn commit(&mut self, writes: &[StorageWrite]) -> Result<(), WriteFailures> {
        self.commit_latency = Duration::ZERO;
        let result = self.commit_writes(writes);

        let contents = self.store.contents();
        if contents.is_running(self.writer)
            && (result.is_err() || contents.is_too_slow(self.commit_latency))
        {
            contents.record_write_outage(Some(self.writer.node), self.commit_latency);
        }
        result
    }

    fn commit_latency(&self) -> Duration {
        self.commit_latency
    }

    fn describe_failure(&self, error: &StorageError) -> String {
        error.to_string()
    }

    fn sessions(&mut self) -> Result<Vec<SessionId>, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        let node = self.writer.node;
        let is_own = |entry: &SessionEntry| entry.owner().is_some_and(|owner| owner.node == node);
        let owned = contents.sessions.iter().filter(|(_, entry)| is_own(entry));
        Ok(owned.map(|(&session, _)| session).collect())
    }

    fn acquire_all(&mut self) -> Result<Vec<SessionId>, StorageError> {
        self.sessions()
    }

    fn acquire(
        &mut self,
        session: SessionId,
        allow_takeover: bool,
    ) -> Result<AcquireOutcome, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        let node = self.writer.node;
        // A former primary lacks the later sessions, and a deletion may not be replicated yet.
        if contents.visible(session, node).is_none() {
            contents.replicate_authority()?;
        }
        self.claims.review(contents, session)?;
        let Some(entry) = contents.visible(session, node).cloned() else {
            return Ok(AcquireOutcome::Missing);
        };

        let other_owner = self.other_owner(contents, &entry);
        if let Some((owner, remaining)) = other_owner {
            if 2 * remaining >= contents.plan.lease.0 {
                return Ok(AcquireOutcome::OwnedBy(node_address(owner)));
            }
            if !remaining.is_zero() || !allow_takeover {
                return Ok(AcquireOutcome::RetryLater);
            }
        }

        let epoch = self.claims.acquire(contents, session, &entry)?;
        Ok(AcquireOutcome::Acquired(StoredSession {
            is_takeover: entry.owner().is_none_or(|owner| owner.node != node),
            previous_owner: other_owner.map(|(owner, _)| owner.to_string()),
            ..entry.to_stored(epoch)
        }))
    }

    fn read(&mut self, session: SessionId) -> Result<Option<StoredSession>, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        contents.await_replicas()?;
        let Some(entry) = contents.visible(session, self.writer.node) else { return Ok(None) };
        if self.other_owner(contents, entry).is_some_and(|(_, remaining)| !remaining.is_zero()) {
            return Ok(None);
        }

        contents.evidence.record_read(session, entry);
        Ok(Some(entry.to_stored(entry.state.epoch)))
    }

    fn history(&mut self, session: SessionId) -> Result<Box<dyn History>, StorageError> {
        Ok(Box::new(MountedHistory { store: self.store.clone(), writer: self.writer, session }))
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

    fn all_rosters(&mut self, _: &BTreeSet<Tenant>) -> Result<Inventory<Roster>, StorageError> {
        let mut store = self.store.contents();
        let mut by_tenant = store.connect(self.writer, Connection::Data)?.rosters.clone();
        by_tenant.retain(|_, roster| !roster.0.is_empty());
        Ok(Inventory { by_tenant, unreadable: vec![] })
    }

    fn feeds(&self, _: &Clock, time_to_live: Duration) -> Box<dyn FeedLog> {
        Box::new(MountedFeeds { store: self.store.clone(), writer: self.writer, time_to_live })
    }

    fn get_or_init_secret(&mut self, candidate: [u8; 32]) -> Result<SharedSecret, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        Ok(SharedSecret::from(*contents.secret.get_or_insert(candidate)))
    }

    fn require_format(&mut self, format: u8) -> Result<u8, StorageError> {
        self.store.contents().connect(self.writer, Connection::Data)?.require_format(format)
    }

    fn cluster(&mut self) -> Option<&mut dyn Cluster> {
        self.store.lease().is_some().then_some(self)
    }

    fn close(&mut self) {}
}
