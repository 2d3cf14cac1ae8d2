//! The [`SessionLog`] of one node process in the simulated store.

use std::time::Duration;

use weir_policy::access::Tenant;
use weir_policy::history::{History, VersionRange};
use weir_policy::ids::{NodeId, PublicKey, SessionId, SessionName};
use weir_policy::names::{Binding, NameChange, NameKey};
use weir_policy::ownership::Ownership;
use weir_policy::roster::{Roster, RosterChange};
use weir_runtime::clock::Clock;
use weir_runtime::moment::Moment;
use weir_store::feed_log::FeedLog;
use weir_store::{
    AcquireOutcome, LeaseStore, Orphans, SessionLog, StorageError, StorageWrite, StoredSession,
    WriteFailures, fail_all,
};

use super::claims::Claims;
use super::connections::Connection;
use super::feeds::MountedFeeds;
use super::leases::MountedLeases;
use super::replication::Undo;
use super::{ChangeKind, Commit, NO_OWNER, SessionEntry, Store, Writer, node_address};
use crate::cluster::cpu::Cpu;

/// One node process's connection to the simulated store. Implements `SessionLog`, and tracks the
/// sessions that the process owns.
#[derive(Debug)]
pub struct MountedStore {
    store: Store,
    writer: Writer,
    claims: Claims,
    /// The run of the store at the last call of `has_reconnected`.
    run_seen: u64,
    /// Time that the latest commit takes to complete.
    commit_latency: Duration,
    /// Without one, a commit costs no CPU time.
    cpu: Option<Cpu>,
}

impl Store {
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

    /// Returns the public key that identifies this simulated process to other nodes, which read it
    /// from its lease in the store.
    pub fn key(&self) -> PublicKey {
        self.writer.key()
    }
}

impl SessionLog for MountedStore {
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
                // A rollback returns to the state before the first write to the session.
                Ok(()) if undo.iter().any(|(existing, _)| *existing == session) => {}
                Ok(()) => undo.push((session, before)),
                Err(error) => {
                    failures.entry(session).or_insert(error);
                }
            }
        }

        let node = self.writer.node;
        let latency = contents.plan.latency.0 + contents.outage(node).extra_latency(now);
        let processed_at =
            self.cpu.as_ref().map_or(now, |cpu| contents.process_records(cpu, writes.len()));
        // A node's commits complete in order.
        let previous = contents.commits.iter().rfind(|commit| commit.node == node);
        let start = previous.map_or(now, |commit| commit.position.completes_at).max(processed_at);
        let completes_at = start.after(latency + contents.transfer_time(writes));
        let position = contents.replication.append(completes_at);
        contents.commits.push(Commit { node, position, undo, repaired });
        self.commit_latency = completes_at.since(now);
        if !failures.is_empty() || contents.is_too_slow(self.commit_latency) {
            contents.record_write_outage(Some(node), completes_at);
        }

        contents.await_replicas().map_err(fail)?;
        if failures.is_empty() { Ok(()) } else { Err(failures) }
    }

    fn commit_latency(&self) -> Duration {
        self.commit_latency
    }

    fn sessions(&mut self) -> Result<Vec<SessionId>, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        let owned = contents.sessions.iter().filter(|(_, entry)| {
            entry.owner.node == self.writer.node && !entry.snapshot.is_empty()
        });
        Ok(owned.map(|(&session, _)| session).collect())
    }

    fn acquire(
        &mut self,
        session: SessionId,
        allow_takeover: bool,
    ) -> Result<AcquireOutcome, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        let now = contents.clock.now();
        let node = self.writer.node;
        let owner = contents.visible(session, node).map_or(NO_OWNER, |entry| entry.owner);
        let is_takeover = owner.node != node;

        let owner_lease = contents.lease_of(owner);
        let remaining = owner_lease.map_or(Duration::ZERO, |lease| lease.until.since(now));
        if is_takeover && !remaining.is_zero() {
            let is_unresponsive = remaining < contents.lease.unwrap_or_default() / 2;
            if is_unresponsive {
                return Ok(AcquireOutcome::RetryLater);
            }
            return Ok(AcquireOutcome::OwnedBy(node_address(owner.node)));
        }

        let Some(entry) = contents.restorable(session, node).cloned() else {
            contents.record_miss(session);
            self.claims.remove(session);
            return Ok(AcquireOutcome::Missing);
        };
        let is_claimed = self.claims.epoch(session) == Some(entry.epoch);
        let is_alone = contents.leases.keys().all(|other| *other == node);
        // Among other nodes, a session of this node's earlier process needs a takeover too.
        let is_own = !is_takeover && (is_claimed || is_alone);
        if !allow_takeover && !is_own {
            return Ok(AcquireOutcome::RetryLater);
        }

        let epoch = self.claims.acquire(contents, session, entry.clone())?;
        contents.supersede(session, self.writer, None);
        if entry.is_damaged && !contents.has_omitted_checkpoint(session, &entry) {
            contents.evidence.corrupted.insert(session);
        }
        contents.evidence.dropped.remove(&(node, session));
        contents.evidence.evicted.remove(&(self.writer, session));
        contents.evidence.given_up.remove(&(self.writer, session));
        contents.evidence.issued_epochs.entry(session).or_default().push(epoch);

        Ok(AcquireOutcome::Acquired(StoredSession {
            epoch,
            checkpoint: entry.snapshot.to_vec(),
            updates: entry.updates.values().map(|record| record.to_vec()).collect(),
            is_truncated: false,
            is_takeover,
            previous_owner: is_takeover.then(|| owner.node.to_string()),
        }))
    }

    fn read(&mut self, session: SessionId) -> Result<Option<StoredSession>, StorageError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        let node = self.writer.node;
        let Some(entry) = contents.restorable(session, node).cloned() else { return Ok(None) };
        if entry.owner.node != node && contents.holds_lease(entry.owner) {
            return Ok(None);
        }

        if entry.is_damaged {
            contents.evidence.corrupted.insert(session);
        }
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
        let is_write = changes.iter().any(|(_, change)| change.is_some());
        if is_write {
            // A real commit blocks, so it precedes this change.
            contents.complete_commits(self.writer.node);
            contents.log(Undo::Names(contents.names.clone()));
        }

        let lost = Vec::from_iter(contents.evidence.losses.iter().map(|loss| loss.session));
        for session in lost {
            contents.record_miss(session);
        }

        let token = contents.clock.now().since(Moment::default()).as_micros() as u64;
        let apply = |(key, change): &(NameKey, Option<NameChange>)| {
            let earlier = contents.names.0.get(key).copied();
            let bound = contents.names.apply(key, *change, token);
            if let Some((earlier, later)) = earlier.zip(bound) {
                contents.record_rebinding(earlier.session, later.session);
            }
            if let Some(NameChange::Bind { binding, .. } | NameChange::Rebind(binding)) = change {
                contents.record_attempt(binding.session, ChangeKind::Binding, self.writer);
                if bound.is_some_and(|bound| bound.session == binding.session) {
                    contents.record_change(binding.session, ChangeKind::Binding, self.writer);
                }
            }
            bound
        };
        let bindings = changes.iter().map(apply).collect();

        if is_write {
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

    fn feeds(&self, _: &Clock, time_to_live: Duration) -> Box<dyn FeedLog> {
        Box::new(MountedFeeds { store: self.store.clone(), writer: self.writer, time_to_live })
    }

    fn lease(&self) -> Option<Duration> {
        self.store.contents().lease
    }

    fn take_leases(&mut self) -> Option<Box<dyn LeaseStore>> {
        let store = self.store.clone();
        Some(Box::new(MountedLeases { store, writer: self.writer, run_seen: self.run_seen }))
    }

    fn has_reconnected(&mut self) -> bool {
        let run = self.store.contents().primary_of(self.writer.node).runs.current;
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
        let node = self.writer.node;
        let orphans = contents.sessions.iter().filter(|(session, entry)| {
            let is_of_other_node = entry.owner.node != node && entry.owner != NO_OWNER;
            is_of_other_node
                && !contents.holds_lease(entry.owner)
                && contents.restorable(**session, node).is_some()
        });
        Ok(Orphans {
            stored: orphans.map(|(session, _)| *session).take(limit).collect(),
            lost: vec![],
        })
    }
}
