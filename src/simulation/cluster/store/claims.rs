//! The sessions that one process owns in the simulated store. This follows the Redis store step by step:
//! `sessions` has its scripts, and [`Claim`] decides what a mismatch means.
//!
//! A call changes the primary even if the replicas are unreachable. The process then gets an error
//! instead of the outcome, so its claims stay as they were.

use std::collections::BTreeMap;

use weir_policy::claim::{Claim, Verdict};
use weir_policy::ids::SessionId;
use weir_store::{StorageError, StorageWrite, WriteFailures};

use super::evidence::Evidence;
use super::sessions::{Change, DeletionScope, Outcome, Write};
use super::{Contents, SessionEntry, Writer};

#[derive(Debug)]
pub(super) struct Claims {
    writer: Writer,
    owned: BTreeMap<SessionId, Claim>,
    evidence: Evidence,
}

impl Claims {
    pub(super) fn new(writer: Writer, evidence: Evidence) -> Self {
        Self { writer, owned: BTreeMap::new(), evidence }
    }

    pub(super) fn contains(&self, session: SessionId) -> bool {
        self.owned.contains_key(&session)
    }

    /// Joins the writes of one session. A deletion supersedes all others, and a checkpoint those before it.
    pub(super) fn prepare<'w>(
        &mut self,
        session: SessionId,
        writes: &[&'w StorageWrite],
    ) -> Result<Change<'w>, StorageError> {
        let writer = self.writer;
        if writes.iter().any(|write| write.is_deletion()) {
            let scope = if self.contains(session) {
                DeletionScope::Process(writer)
            } else {
                DeletionScope::Node(writer.node)
            };
            return Ok(Change::Delete(scope));
        }

        let mut checkpoint = None;
        let mut updates = vec![];
        for &write in writes {
            let StorageWrite::Checkpoint { epoch, .. } = *write else {
                updates.push(write.record());
                continue;
            };
            // The first checkpoint of a new session claims it.
            if epoch == 0 {
                self.owned.entry(session).or_insert(Claim::of_new_session(writer.into()));
            }
            if self.owned.get(&session).is_none_or(|claim| claim.epoch() != epoch) {
                return Err(StorageError::Fenced);
            }
            checkpoint = Some(write.record());
            updates.clear();
        }

        let claim = self.owned.get_mut(&session).ok_or(StorageError::Fenced)?;
        let version = writes.iter().filter_map(|write| write.version()).max();
        let id = claim.begin_write(version);
        let archive = StorageWrite::last_archive(writes.iter().copied());
        Ok(Change::Write(Box::new(Write {
            writer,
            claim: claim.clone(),
            id,
            version,
            checkpoint,
            archive,
            updates,
        })))
    }

    /// Interprets the `outcome` of a change that the replicas have.
    pub(super) fn conclude(
        &mut self,
        store: &mut Contents,
        session: SessionId,
        change: &Change<'_>,
        outcome: Outcome,
    ) -> Result<(), StorageError> {
        match (outcome, change) {
            (Outcome::Applied, Change::Write(write)) => {
                self.owned.entry(session).and_modify(|claim| claim.acknowledge(write.id));
                self.evidence.record_acknowledged(self.writer, session, &store.sessions[&session]);
                Ok(())
            }
            (Outcome::Applied, Change::Delete(_)) => {
                self.disown(session);
                Ok(())
            }
            (Outcome::Rejected, Change::Write(_)) => {
                self.give_up_unless_owned(store, session)?;
                Err(StorageError::NeedsCheckpoint)
            }
            (Outcome::Rejected, Change::Delete(_)) => {
                self.give_up_unless_owned(store, session)?;
                self.disown(session);
                Err(StorageError::Fenced)
            }
            (Outcome::Full, _) => Err(StorageError::Full),
        }
    }

    /// Starts the next epoch of a session that the store has as `entry`, and returns it.
    pub(super) fn acquire(
        &mut self,
        store: &mut Contents,
        session: SessionId,
        entry: &SessionEntry,
    ) -> Result<u64, StorageError> {
        store.start_epoch(session, Some(self.writer));
        store.replicate_authority()?;

        let claim = Claim::after(&entry.state, self.writer.into(), self.owned.get(&session));
        let epoch = claim.epoch();
        self.owned.insert(session, claim);
        self.evidence.record_acquisition(self.writer, session, store, entry.owner());
        Ok(epoch)
    }

    /// Gives up the sessions that are fenced or lost, and returns them.
    pub(super) fn verify(&mut self, store: &mut Contents) -> Result<WriteFailures, StorageError> {
        store.replicate_authority()?;

        let mut failures = WriteFailures::new();
        for &session in self.owned.keys() {
            match self.check(store, session) {
                Ok(()) => {}
                Err(error) if error.ends_ownership() => _ = failures.insert(session, error),
                Err(error) => return Err(error),
            }
        }
        for &session in failures.keys() {
            self.disown(session);
        }
        Ok(failures)
    }

    /// Ends the claim to `session`, if there is one and the store contradicts it.
    ///
    /// # Errors
    /// [`StorageError::Lost`] if a durable version is missing.
    pub(super) fn review(
        &mut self,
        store: &mut Contents,
        session: SessionId,
    ) -> Result<(), StorageError> {
        match self.give_up_unless_owned(store, session) {
            Err(StorageError::Fenced) => Ok(()),
            checked => checked,
        }
    }

    pub(super) fn disown(&mut self, session: SessionId) {
        self.owned.remove(&session);
        self.evidence.record_departure(self.writer, session);
    }

    fn give_up_unless_owned(
        &mut self,
        store: &mut Contents,
        session: SessionId,
    ) -> Result<(), StorageError> {
        let checked = self.check(store, session);
        if checked.as_ref().is_err_and(StorageError::ends_ownership) {
            self.disown(session);
        }
        checked
    }

    /// Checks that this process still owns `session`, and stops it in the store if it is lost.
    fn check(&self, store: &mut Contents, session: SessionId) -> Result<(), StorageError> {
        let claim = self.owned.get(&session).ok_or(StorageError::Fenced)?;
        let stored = store.sessions.get(&session).map(|entry| &entry.state);
        match claim.judge(stored) {
            Verdict::Owned => Ok(()),
            Verdict::Superseded => Err(StorageError::Fenced),
            Verdict::Lost => {
                if let Some(stored) = stored {
                    let is_own = stored.owner == Some(self.writer.into());
                    store.stop(session, claim.epoch());
                    store.stops += u64::from(!is_own);
                    store.await_replicas()?;
                }
                Err(StorageError::Lost)
            }
        }
    }
}
