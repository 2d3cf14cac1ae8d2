//! What the simulated store notes for the checker, and a real store does not know: which acknowledged data
//! its faults have destroyed, and whose data that was.
//!
//! It comes from comparing the store's contents before and after a fault. It never depends on what a node
//! concludes, so the checker is an independent oracle.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use weir_policy::ids::{NodeId, SessionId, SessionName, SystemVersion};
use weir_policy::names::NameTable;
use weir_protocol::storage::backup::{decode_session, from_export};
use weir_runtime::moment::Moment;

use super::promises::WriteOutage;
use super::{Contents, SessionEntry, Store, Writer};
use crate::checks::findings::LossCause;
use crate::checks::losses::{OwnerLoss, StoppedEpoch};

/// The notes of one store. Clones share them, as the two primaries of a partition must.
#[derive(Debug, Clone, Default)]
pub(super) struct Evidence(Arc<Mutex<Notes>>);

#[derive(Debug, Default)]
pub(super) struct Notes {
    // What the store has acknowledged.
    /// The sessions of which it has acknowledged a write.
    stored: BTreeSet<SessionId>,
    /// The sessions that a node has tried to delete.
    pub deleted: BTreeSet<SessionId>,
    owned: BTreeMap<(Writer, SessionId), Acknowledged>,
    /// The epochs that it has issued for each session, in order.
    epochs: BTreeMap<SessionId, Vec<u64>>,
    stopped: BTreeMap<StoppedEpoch, Moment>,
    processes: BTreeMap<Writer, ProcessNotes>,

    // What faults have destroyed.
    pub sessions: BTreeMap<SessionId, BTreeSet<LossCause>>,
    pub names: BTreeMap<SessionName, LossCause>,
    /// The time until which a process relies on a lease that the store has lost.
    leases: BTreeMap<Writer, (Moment, LossCause)>,
    versions: Vec<LostVersions>,
    pub write_outages: Vec<WriteOutage>,

    /// When, where and how a name was separated from its session.
    pub name_errors: Vec<(Moment, NodeId, String)>,
    /// When a node that lacks a feature has held a lease, with the error if the feature was in use.
    pub feature_checks: Vec<(Moment, NodeId, Option<String>)>,
}

/// The state of a session that the store has confirmed to its owner.
#[derive(Debug, Clone, Copy)]
struct Acknowledged {
    epoch: u64,
    last_update: SystemVersion,
}

#[derive(Debug, Default)]
struct ProcessNotes {
    started_at: Moment,
    exited_at: Option<Moment>,
    /// The times of the renewals at which both of its connections worked.
    renewals: Vec<Moment>,
    /// The version of each session that it has saved as a readable export.
    copies: BTreeMap<SessionId, SystemVersion>,
}

/// The store has gone back behind what it has acknowledged to `owner`.
#[derive(Debug)]
struct LostVersions {
    session: SessionId,
    owner: Writer,
    acknowledged: Acknowledged,
    at: Moment,
}

impl Evidence {
    pub(super) fn notes(&self) -> MutexGuard<'_, Notes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn record_start(&self, writer: Writer, now: Moment) {
        self.notes().processes.entry(writer).or_default().started_at = now;
    }

    pub(super) fn record_exit(&self, writer: Writer, now: Moment) {
        self.notes().processes.entry(writer).or_default().exited_at = Some(now);
    }

    pub(super) fn record_renewal(&self, writer: Writer, now: Moment) {
        self.notes().processes.entry(writer).or_default().renewals.push(now);
    }

    pub(super) fn record_copy(&self, writer: Writer, session: SessionId, export: &[u8]) {
        if let Ok(record) = from_export(export).and_then(decode_session) {
            let mut notes = self.notes();
            let copies = &mut notes.processes.entry(writer).or_default().copies;
            copies.insert(session, record.checkpoint.version);
        }
    }

    /// Records that `writer` has learned that the store has `entry`.
    pub(super) fn record_acknowledged(
        &self,
        writer: Writer,
        session: SessionId,
        entry: &SessionEntry,
    ) {
        let acknowledged =
            Acknowledged { epoch: entry.state.epoch, last_update: entry.last_update };
        let mut notes = self.notes();
        notes.stored.insert(session);
        notes.owned.insert((writer, session), acknowledged);
    }

    /// Records that `writer` has taken `session` from its `former` owner, and read its records.
    pub(super) fn record_acquisition(
        &self,
        writer: Writer,
        session: SessionId,
        store: &Contents,
        former: Option<Writer>,
    ) {
        let entry = &store.sessions[&session];
        self.record_acknowledged(writer, session, entry);
        self.record_read(session, entry);

        let mut notes = self.notes();
        let epoch = entry.state.epoch;
        notes.epochs.entry(session).or_default().push(epoch);
        let stopped = StoppedEpoch { session, node: writer.node, epoch };
        if entry.is_behind {
            notes.stopped.insert(stopped, store.clock.now());
        } else {
            notes.stopped.remove(&stopped);
        }

        // The former owner still serves the session if only the store has forgotten its lease.
        let lost_lease = former.and_then(|former| notes.leases.get(&former).copied());
        if let Some((until, cause)) = lost_lease
            && former != Some(writer)
            && store.clock.now() < until
        {
            notes.destroy(session, cause);
        }
    }

    /// Records that a node reads the records of `entry`. Until then, a checkpoint can replace corrupt ones.
    pub(super) fn record_read(&self, session: SessionId, entry: &SessionEntry) {
        if entry.is_damaged {
            self.notes().destroy(session, LossCause::Corrupted);
        }
    }

    pub(super) fn record_departure(&self, writer: Writer, session: SessionId) {
        self.notes().owned.remove(&(writer, session));
    }

    pub(super) fn record_deletion(&self, session: SessionId) {
        self.notes().deleted.insert(session);
    }

    /// Records that a fault has replaced the acknowledged contents `before` with those `after`. It hits
    /// the owners for which `is_connected` holds.
    pub(super) fn record_loss(
        &self,
        cause: LossCause,
        before: &Contents,
        after: &Contents,
        is_connected: impl Fn(NodeId) -> bool,
    ) {
        let mut notes = self.notes();
        notes.record_lost_names(cause, &before.names, &after.names);

        for (&node, lease) in &before.leases {
            if after.leases.get(&node) != Some(lease) {
                notes.leases.insert(Writer { node, process: lease.process }, (lease.until, cause));
            }
        }

        for (&session, entry) in &before.sessions {
            let survivor = after.sessions.get(&session);
            let is_same = |other: &SessionEntry| {
                (&other.state, other.is_behind) == (&entry.state, entry.is_behind)
            };
            if !survivor.is_some_and(is_same) {
                notes.destroy(session, cause);
            }

            if let Some(owner) = entry.owner().filter(|owner| is_connected(owner.node))
                && let Some(&acknowledged) = notes.owned.get(&(owner, session))
                && survivor.is_none_or(|survivor| survivor.last_update < acknowledged.last_update)
            {
                let at = before.clock.now();
                notes.versions.push(LostVersions { session, owner, acknowledged, at });
            }
        }
    }
}

impl Notes {
    fn destroy(&mut self, session: SessionId, cause: LossCause) {
        self.sessions.entry(session).or_default().insert(cause);
    }

    fn record_lost_names(&mut self, cause: LossCause, before: &NameTable, after: &NameTable) {
        for (key, binding) in before.0.iter().chain(&after.0) {
            if before.0.get(key) != after.0.get(key) {
                self.names.insert(key.name, cause);
                self.destroy(binding.session, cause);
            }
        }
    }

    /// Returns the first epoch of a session that the store has issued twice.
    fn first_reissued_epoch(&self, session: SessionId) -> Option<u64> {
        let repeated = self.epochs.get(&session)?.windows(2).filter(|pair| pair[1] <= pair[0]);
        repeated.map(|pair| pair[1]).min()
    }
}

impl Store {
    /// Returns a fault that has destroyed acknowledged data of `session`, if any has.
    pub(crate) fn loss_cause(&self, session: SessionId) -> Option<LossCause> {
        self.evidence().notes().sessions.get(&session)?.first().copied()
    }

    /// Returns whether the store has gone back to an earlier state of `session`, or to none. It can then
    /// issue an epoch, with its versions and frame numbers, a second time.
    pub(crate) fn is_rolled_back(&self, session: SessionId) -> bool {
        self.loss_cause(session).is_some_and(|cause| cause != LossCause::Corrupted)
    }

    /// Returns a fault that has undone an acknowledged change of `name`, if any has.
    pub(crate) fn name_loss_cause(&self, name: SessionName) -> Option<LossCause> {
        self.evidence().notes().names.get(&name).copied()
    }

    /// Returns whether the store has acknowledged a write of `session`.
    pub(crate) fn has_persisted(&self, session: SessionId) -> bool {
        self.evidence().notes().stored.contains(&session)
    }

    /// Returns the first epoch of a session that the store has issued twice, after a rollback.
    pub(crate) fn first_reissued_epoch(&self, session: SessionId) -> Option<u64> {
        self.evidence().notes().first_reissued_epoch(session)
    }

    /// Returns the epochs in which a node has acquired records that are marked as behind, and when.
    pub(crate) fn stopped_epochs(&self) -> BTreeMap<StoppedEpoch, Moment> {
        self.evidence().notes().stopped.clone()
    }

    /// Returns each time that the store has lost durable versions of an owner's session.
    pub(crate) fn owner_losses(&self) -> Vec<OwnerLoss> {
        let lease = self.lease().unwrap_or_default();
        let evidence = self.evidence();
        let notes = evidence.notes();

        let describe = |&LostVersions { session, owner, acknowledged, at }: &LostVersions| {
            let process = &notes.processes[&owner];
            let reissued = notes.first_reissued_epoch(session);
            OwnerLoss {
                session,
                node: owner.node,
                at,
                epoch: acknowledged.epoch,
                version: acknowledged.last_update,
                is_epoch_unique: reissued.is_none_or(|epoch| epoch > acknowledged.epoch),
                was_deleted: notes.deleted.contains(&session),
                started_at: process.started_at,
                exited_at: process.exited_at,
                lease,
                renewals: process.renewals.clone(),
                copy: process.copies.get(&session).copied(),
            }
        };
        notes.versions.iter().map(describe).collect()
    }

    fn evidence(&self) -> Evidence {
        self.contents().evidence.clone()
    }
}
