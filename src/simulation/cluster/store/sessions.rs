//! The changes of one stored session. Each is the script of the same name in the Redis store.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_policy::claim::{Claim, StoredState, WriteId};
use weir_policy::durability::{epoch_of, epoch_start};
use weir_policy::history::{Archive, ArchivePlan, Segment};
use weir_policy::ids::{NodeId, SessionId, SystemVersion};
use weir_runtime::seeded_bug::SeededBug;
use weir_store::StoredSession;

use super::{Commit, Contents, Writer};

/// What the store has of one session.
#[derive(Debug, Clone, Default)]
pub(super) struct SessionEntry {
    pub state: StoredState,
    /// Empty if the session is deleted.
    pub checkpoint: Arc<Vec<u8>>,
    pub updates: Vec<Arc<Vec<u8>>>,
    pub is_behind: bool,
    /// The records of each retained log.
    pub segments: Arc<BTreeMap<Segment, Vec<Arc<Vec<u8>>>>>,

    // Only the checker reads these.
    /// The latest system version in the records.
    pub version: SystemVersion,
    /// The latest one that an update has produced, as opposed to a restore.
    pub last_update: SystemVersion,
    /// Whether an injected fault has corrupted one of the records.
    pub is_damaged: bool,
    /// Whether such a record has become part of a segment.
    pub has_damaged_segment: bool,
}

/// What one commit does to a session.
pub(super) enum Change<'w> {
    Write(Box<Write<'w>>),
    Delete(DeletionScope),
}

/// The records that one commit writes for a session.
pub(super) struct Write<'w> {
    pub writer: Writer,
    pub claim: Claim,
    pub id: WriteId,
    /// The latest system version in the records, if they have one.
    pub version: Option<SystemVersion>,
    pub checkpoint: Option<&'w [u8]>,
    pub archive: Option<Archive>,
    pub updates: Vec<&'w [u8]>,
}

/// Who may be the stored owner of a session that is deleted.
#[derive(Debug, Clone, Copy)]
pub(super) enum DeletionScope {
    Process(Writer),
    Node(NodeId),
    /// The store must lack the session.
    Missing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Applied,
    /// The store does not have what the caller expects.
    Rejected,
    Full,
}

impl SessionEntry {
    pub(super) fn owner(&self) -> Option<Writer> {
        self.state.owner.map(Writer::from)
    }

    /// Iterates over the checkpoint and the updates.
    pub(super) fn records(&self) -> impl Iterator<Item = &Arc<Vec<u8>>> {
        Some(&self.checkpoint).filter(|record| !record.is_empty()).into_iter().chain(&self.updates)
    }

    pub(super) fn log_bytes(&self) -> u64 {
        self.records().map(|record| record.len() as u64).sum()
    }

    fn archive(&mut self, archive: &Archive) {
        let listed = Vec::from_iter(self.segments.keys().copied());
        let ArchivePlan { added, dropped } = archive.plan(&listed, self.log_bytes());
        let log = Vec::from_iter(self.records().cloned());
        self.has_damaged_segment |= self.is_damaged;

        let segments = Arc::make_mut(&mut self.segments);
        segments.retain(|segment, _| !dropped.contains(segment));
        segments.extend(added.map(|segment| (segment, log)));
    }

    /// Returns the records, as a node reads them in `epoch`.
    pub(super) fn to_stored(&self, epoch: u64) -> StoredSession {
        StoredSession {
            epoch,
            checkpoint: self.checkpoint.to_vec(),
            updates: self.updates.iter().map(|record| record.to_vec()).collect(),
            is_truncated: false,
            is_behind: self.is_behind,
            is_takeover: false,
            previous_owner: None,
        }
    }
}

impl Write<'_> {
    fn follows(&self, stored: Option<&SessionEntry>) -> bool {
        let acknowledged = self.claim.acknowledged();
        let Some(SessionEntry { state, .. }) = stored else {
            return self.checkpoint.is_some() && acknowledged.is_none();
        };

        let is_own = state.owner == Some(self.writer.into()) && state.epoch == self.claim.epoch();
        match self.checkpoint {
            Some(_) => is_own && state.sequence >= acknowledged.unwrap_or_default(),
            None => is_own && state.sequence == self.id.sequence - 1,
        }
    }
}

impl Contents {
    /// Applies `change`. The caller logs it as part of a commit.
    pub(super) fn apply(&mut self, session: SessionId, change: &Change<'_>) -> Outcome {
        match change {
            Change::Write(write) => self.commit(session, write),
            Change::Delete(scope) => {
                self.evidence.record_deletion(session);
                self.delete(session, *scope)
            }
        }
    }

    fn commit(&mut self, session: SessionId, write: &Write<'_>) -> Outcome {
        if !write.follows(self.sessions.get(&session)) {
            return Outcome::Rejected;
        }
        if self.is_full() {
            return Outcome::Full;
        }
        if let Some(checkpoint) = write.checkpoint.filter(|_| !self.sessions.contains_key(&session))
        {
            self.check_first_checkpoint(write.writer.node, session, checkpoint);
        }

        let entry = self.sessions.entry(session).or_default();
        if let Some(archive) = &write.archive {
            entry.archive(archive);
        }
        if let Some(checkpoint) = write.checkpoint {
            entry.checkpoint = Arc::new(checkpoint.to_vec());
            entry.updates.clear();
            entry.is_damaged = false;
        }
        entry.updates.extend(write.updates.iter().map(|record| Arc::new(record.to_vec())));

        entry.state.epoch = write.claim.epoch();
        entry.state.owner = Some(write.writer.into());
        entry.state.sequence = write.id.sequence;
        entry.state.version = write.id.version;
        entry.state.author = write.id.author;
        entry.state.is_complete = true;

        entry.version = write.version.unwrap_or(entry.version);
        if entry.version.0 != epoch_start(epoch_of(entry.version.0)) {
            entry.last_update = entry.version;
        }
        Outcome::Applied
    }

    fn delete(&mut self, session: SessionId, scope: DeletionScope) -> Outcome {
        if self.reject_if_full_with(SeededBug::FullStoreRejectsDeletions).is_err() {
            return Outcome::Full;
        }
        let existing = self.sessions.get(&session).filter(|entry| !entry.state.is_deleted);
        let is_permitted = existing.is_none_or(|entry| match scope {
            DeletionScope::Process(writer) => entry.owner() == Some(writer),
            DeletionScope::Node(node) => entry.owner().is_some_and(|owner| owner.node == node),
            DeletionScope::Missing => false,
        });
        if !is_permitted {
            return Outcome::Rejected;
        }

        let was_missing = self.sessions.get(&session).is_none_or(|entry| entry.state.was_missing);
        let state = StoredState { is_deleted: true, was_missing, ..StoredState::default() };
        self.sessions.insert(session, SessionEntry { state, ..SessionEntry::default() });
        Outcome::Applied
    }

    /// Marks a missing session as deleted, and returns whether it is marked.
    pub(super) fn delete_if_missing(&mut self, session: SessionId) -> bool {
        self.change_at_once(session, |contents| {
            contents.delete(session, DeletionScope::Missing) == Outcome::Applied
        })
    }

    /// Starts the next epoch of a stored session with another owner, or with none to release it.
    pub(super) fn start_epoch(&mut self, session: SessionId, owner: Option<Writer>) {
        self.change_at_once(session, |contents| {
            let entry = contents.sessions.get_mut(&session);
            let state = &mut entry.expect("the caller has read the session").state;
            state.handovers = state.next_handovers();
            state.owner = owner.map(Into::into);
            state.epoch += 1;
            state.sequence = 0;
        });
    }

    /// Marks the records of a session as behind, unless they are of a later epoch than `epoch`.
    pub(super) fn stop(&mut self, session: SessionId, epoch: u64) {
        self.change_at_once(session, |contents| {
            if let Some(entry) = contents.sessions.get_mut(&session)
                && !entry.state.is_deleted
                && entry.state.epoch <= epoch
            {
                entry.state.owner = None;
                entry.is_behind = true;
            }
        });
    }

    /// Makes a change that takes no time. It follows the commits that the session's owner has in flight.
    fn change_at_once<T>(&mut self, session: SessionId, change: impl FnOnce(&mut Self) -> T) -> T {
        let before = self.sessions.get(&session).cloned();
        if let Some(owner) = before.as_ref().and_then(SessionEntry::owner) {
            self.complete_commits(owner.node);
        }
        let output = change(self);

        let position = self.replication.append(self.clock.now());
        self.commits.push(Commit { node: None, position, undo: vec![(session, before)] });
        output
    }
}
