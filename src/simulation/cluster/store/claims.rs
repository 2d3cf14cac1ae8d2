//! The sessions that one process owns in the simulated store, and the writes that fencing permits.
//!
//! A write is fenced if the stored session is neither that of the writer's claim nor an ancestor of
//! it. An ancestor remains when the store loses recent writes, which the owner then repairs with a
//! checkpoint.
//!
//! A call changes the primary even if the replicas are unreachable. The process then gets an error
//! instead of the outcome, so its claims stay as they were.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_policy::history::{History, TermId, VersionRange};
use weir_policy::ids::SessionId;
use weir_policy::ownership::Ownership;
use weir_runtime::seeded_bug::SeededBug;
use weir_store::{Deletion, StorageError, StorageWrite, WriteFailures};

use super::{ChangeKind, Contents, Loss, SessionEntry, Writer};

/// A process's record of a session that it owns.
#[derive(Debug, Clone)]
struct Claim {
    epoch: u64,
    history: History,
    /// Number of writes that it has sent in this epoch.
    writes: u64,
}

#[derive(Debug)]
pub(super) struct Claims {
    writer: Writer,
    owned: BTreeMap<SessionId, Claim>,
    /// The number of the last write or term of any session.
    sequence: u64,
    /// The versions that this process had of fenced sessions, and that the store lacks.
    pub discarded: Vec<(SessionId, VersionRange)>,
}

impl Claims {
    pub(super) fn new(writer: Writer) -> Self {
        Self { writer, owned: BTreeMap::new(), sequence: 0, discarded: vec![] }
    }

    pub(super) fn epoch(&self, session: SessionId) -> Option<u64> {
        self.owned.get(&session).map(|claim| claim.epoch)
    }

    pub(super) fn history(&self, session: SessionId) -> Option<&History> {
        self.owned.get(&session).map(|claim| &claim.history)
    }

    /// Forgets a session, and returns whether it was owned.
    pub(super) fn remove(&mut self, session: SessionId) -> bool {
        self.owned.remove(&session).is_some()
    }

    /// Takes over a session in the state `entry`, and returns its new epoch.
    pub(super) fn acquire(
        &mut self,
        store: &mut Contents,
        session: SessionId,
        entry: SessionEntry,
    ) -> Result<u64, StorageError> {
        let epoch = entry.epoch + 1;
        let term = self.next_term();
        let stored = entry.history.as_ref().expect("a session with records has a history");
        let history = stored.acquired(self.history(session), term, self.sequence);

        let claim = Claim { epoch, history, writes: 0 };
        store.change_owner(session, self.claimed(entry, &claim));
        store.replicate_authority()?;

        self.owned.insert(session, claim);
        Ok(epoch)
    }

    /// Claims all sessions again, and returns those that are fenced or have lost data.
    pub(super) fn verify(
        &mut self,
        store: &mut Contents,
        ownership: Ownership,
    ) -> Result<WriteFailures, StorageError> {
        self.sequence += 1;
        let mut failures = WriteFailures::new();
        let mut verified = vec![];
        for (&session, claim) in &self.owned {
            let mut entry = store.sessions.get(&session).cloned().unwrap_or_default();
            if self.is_failed_acquisition(&entry, claim) {
                entry = self.claimed(entry, claim);
            }

            let is_overruled =
                store.bug == Some(SeededBug::LaterEpochWins) && claim.epoch > entry.epoch;
            if self.is_fenced(&entry, claim) && (entry.has_ended || !is_overruled) {
                failures.insert(session, StorageError::Fenced);
                continue;
            }

            let writes = entry.writes.filter(|_| self.is_intact(&entry, claim));
            if writes.is_none() {
                failures.insert(session, StorageError::DataLost);
            }

            let history = ownership.extend(claim.history.clone(), self.sequence);
            let stored_history = Some(history.clone().with_data_of(entry.history.as_ref()));
            let claimed = self.claimed(entry, claim);
            store
                .change_owner(session, SessionEntry { history: stored_history, writes, ..claimed });
            store.confirm_versions(session, ownership);
            verified.push((session, Claim { history, ..claim.clone() }));
        }
        store.replicate_authority()?;

        for (session, claim) in verified {
            store.record_accepted_history(session, self.writer);
            if ownership == Ownership::Confirmed {
                store.supersede(session, self.writer, Some(claim.epoch));
            }
            self.owned.insert(session, claim);
        }
        for (&session, _) in failures.iter().filter(|(_, error)| **error == StorageError::Fenced) {
            self.give_up(store, session);
        }
        Ok(failures)
    }

    /// Applies one write, and adds the losses that it makes good to `repaired`.
    pub(super) fn write(
        &mut self,
        store: &mut Contents,
        write: &StorageWrite,
        ownership: Ownership,
        repaired: &mut Vec<Loss>,
    ) -> Result<(), StorageError> {
        let session = write.session();
        if let StorageWrite::Checkpoint { epoch, .. } = *write {
            let history = History::new(self.next_term());
            self.owned.entry(session).or_insert(Claim { epoch, history, writes: 0 });
        }

        self.sequence += 1;
        let history = self.history(session).map(|claimed| {
            let extended = ownership.extend(claimed.clone(), self.sequence);
            match write.version() {
                Some(version) => History::with_update(extended, version),
                None => extended,
            }
        });

        let outcome = match write {
            StorageWrite::Checkpoint { .. } | StorageWrite::Updates { .. } => {
                self.write_record(store, write, history.clone(), repaired)
            }
            StorageWrite::Delete(_) => {
                self.delete(store, session, &Deletion { history: history.clone(), is_final: false })
            }
            StorageWrite::DeleteAgain { deletion, .. } => self.delete(store, session, deletion),
        };

        if outcome.is_ok() {
            store.confirm_versions(session, ownership);
            store.record_accepted_history(session, self.writer);
        }
        if store.has_enough_replicas() {
            match (&outcome, self.owned.get_mut(&session).zip(history)) {
                (Err(StorageError::Fenced), _) => self.give_up(store, session),
                (Ok(()), _) if write.is_deletion() => _ = self.remove(session),
                (Ok(()), Some((claim, history))) => claim.history = history,
                (Ok(()), None) | (Err(_), _) => {}
            }
        }
        outcome
    }

    /// Stores a checkpoint or an update record, after which the session has `history`.
    fn write_record(
        &mut self,
        store: &mut Contents,
        write: &StorageWrite,
        history: Option<History>,
        repaired: &mut Vec<Loss>,
    ) -> Result<(), StorageError> {
        let session = write.session();
        let mut claim = self.owned.get(&session).cloned().ok_or(StorageError::DataLost)?;
        let mut entry = store.sessions.get(&session).cloned().unwrap_or_default();
        if self.is_fenced(&entry, &claim) {
            return Err(StorageError::Fenced);
        }

        let record = Arc::new(write.record().to_vec());
        let is_checkpoint = matches!(write, StorageWrite::Checkpoint { .. });
        match write {
            StorageWrite::Updates { number, .. } if self.is_intact(&entry, &claim) => {
                entry.updates.insert(*number, record);
            }
            _ if is_checkpoint => {
                let confirmed_version = entry.confirmed_version;
                entry = SessionEntry { snapshot: record, confirmed_version, ..Default::default() };
            }
            _ => return Err(StorageError::DataLost),
        }
        claim.writes += 1;
        self.owned.insert(session, claim.clone());

        let is_repaired = |loss: &Loss| {
            is_checkpoint
                && (loss.session, loss.owner, loss.epoch) == (session, self.writer, claim.epoch)
        };
        if store.is_full() {
            for loss in &mut store.evidence.losses {
                loss.was_rejected |= is_repaired(loss);
            }
            if is_checkpoint {
                store.hinder_shutdown(self.writer);
            }
            return Err(StorageError::Full);
        }
        repaired.extend(store.evidence.losses.extract_if(.., |loss| is_repaired(loss)));
        store.evidence.recorded.insert(session);

        let version = write.version().map_or(entry.version, |version| version.0);
        let entry = SessionEntry { history, version, ..self.claimed(entry, &claim) };
        store.sessions.insert(session, entry);
        Ok(())
    }

    /// Replaces the records of a session with a marker that it has ended.
    fn delete(
        &self,
        store: &mut Contents,
        session: SessionId,
        deletion: &Deletion,
    ) -> Result<(), StorageError> {
        store.reject_if_full_with(SeededBug::FullStoreRejectsDeletions)?;
        store.record_attempt(session, ChangeKind::Deletion, self.writer);
        let entry = match (store.sessions.get_mut(&session), &deletion.history) {
            (Some(entry), _) => entry,
            // As in Redis, the marker is written even if the session is lost.
            (None, Some(_)) => {
                let marker = SessionEntry { owner: self.writer, ..SessionEntry::default() };
                store.sessions.entry(session).or_insert(marker)
            }
            (None, None) => return Ok(()),
        };

        let is_ancestor =
            deletion.history.as_ref().is_some_and(|history| entry.is_ancestor_of(history));
        let is_owner = match deletion.history {
            Some(_) => entry.owner == self.writer,
            None => entry.owner.node == self.writer.node,
        };
        let may_delete = deletion.is_final || is_ancestor || (is_owner && !entry.has_ended);
        if may_delete && !entry.is_final {
            entry.history = deletion.history.clone().or(entry.history.take());
            entry.is_final = deletion.is_final;
        } else if !entry.has_ended {
            return Err(StorageError::Fenced);
        }

        entry.has_ended = true;
        entry.snapshot = Arc::default();
        entry.updates.clear();
        store.record_change(session, ChangeKind::Deletion, self.writer);
        Ok(())
    }

    /// Forgets a fenced session, and notes the versions that the store lacks.
    fn give_up(&mut self, store: &mut Contents, session: SessionId) {
        store.evidence.given_up.insert((self.writer, session));
        store.evidence.diverged.remove(&(self.writer, session));
        let stored = store.sessions.get(&session).and_then(|entry| entry.history.as_ref());
        if let Some((claim, stored)) = self.owned.remove(&session).zip(stored) {
            let lost = claim.history.versions_missing_from(stored);
            self.discarded.extend(lost.map(|versions| (session, versions)));
        }
    }

    /// Starts a term. Its ID is unique, because it combines the node, the process and the sequence
    /// number.
    fn next_term(&mut self) -> TermId {
        self.sequence += 1;
        let Writer { node, process } = self.writer;
        TermId(u64::from(node.0) << 56 | process << 40 | self.sequence)
    }

    /// Returns `entry` as owned through `claim`.
    fn claimed(&self, entry: SessionEntry, claim: &Claim) -> SessionEntry {
        SessionEntry {
            epoch: claim.epoch,
            owner: self.writer,
            history: Some(claim.history.clone()),
            writes: Some(claim.writes),
            has_ended: false,
            ..entry
        }
    }

    fn is_own(&self, entry: &SessionEntry, claim: &Claim) -> bool {
        (entry.owner, entry.epoch) == (self.writer, claim.epoch) && !entry.has_ended
    }

    /// Returns whether this process has acquired its own session again, but received an error.
    fn is_failed_acquisition(&self, entry: &SessionEntry, claim: &Claim) -> bool {
        (entry.owner, entry.epoch) == (self.writer, claim.epoch + 1)
            && !entry.has_ended
            && entry.history.as_ref().is_some_and(|stored| stored.is_in_term_of(&claim.history))
    }

    /// Returns whether `claim` is over, because the session was taken over or has ended.
    fn is_fenced(&self, entry: &SessionEntry, claim: &Claim) -> bool {
        entry.is_final || (!self.is_own(entry, claim) && !entry.is_ancestor_of(&claim.history))
    }

    /// Returns whether `entry` has all writes of `claim`.
    fn is_intact(&self, entry: &SessionEntry, claim: &Claim) -> bool {
        self.is_own(entry, claim) && entry.writes == Some(claim.writes)
    }
}

impl Contents {
    /// Records that all stored versions of `session` are confirmed, unless `ownership` is in doubt.
    fn confirm_versions(&mut self, session: SessionId, ownership: Ownership) {
        if let Some(entry) = self.sessions.get_mut(&session)
            && ownership == Ownership::Confirmed
        {
            entry.confirmed_version = entry.version;
        }
    }
}

impl SessionEntry {
    fn is_ancestor_of(&self, history: &History) -> bool {
        self.history.as_ref().is_none_or(|stored| history.extends(stored))
    }
}
