//! The sessions of an open folder. The state of one is its file, followed by its entries in the journals.
//!
//! Commits append to the *active* journal. When that has grown, it is *sealed* and compacted into the
//! files, and a new one becomes active. A checkpoint or a deletion *supersedes* all earlier entries of
//! its session, including its file.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use weir_policy::ids::SessionId;

use super::compaction::Compaction;
use super::disk::{Disk, staged_for, storage_error};
use super::entry::{Change, Entry, Replay};
use super::journal::Journal;
use super::session_files::SessionFiles;
use crate::storage::{StorageError, StorageWrite, StoredSession, WriteFailures};

/// Size at which a journal is compacted. A compaction takes up to two syncs per session.
const COMPACTION_BYTES: u64 = 16 << 20;

/// Size of the active journal at which a commit waits for the compaction of the previous one.
const MAX_JOURNAL_BYTES: u64 = 4 * COMPACTION_BYTES;

pub(super) struct Sessions {
    disk: Disk,
    files: Arc<SessionFiles>,
    /// The journal to which commits append.
    active: Journal,
    compaction: Compaction,
    /// Sessions whose last write a crash has interrupted, until they are acquired.
    interrupted: BTreeSet<SessionId>,
    /// Sessions that had entries in a journal which is gone, until their next checkpoint or deletion.
    lost: BTreeSet<SessionId>,
}

/// The entries of a commit for which the active journal has space.
struct CommitBatch<'r> {
    entries: Vec<Entry<'r>>,
    bytes: u64,
    /// The free space of the disk that the compaction of earlier commits does not need, in bytes.
    spare_bytes: Result<u64, StorageError>,
}

impl Sessions {
    /// Recovers the journals of a locked folder, and starts to compact them.
    pub(super) fn open(disk: Disk, files: Arc<SessionFiles>) -> io::Result<Self> {
        remove_leftovers(&disk)?;

        let numbers: BTreeSet<_> =
            disk.names()?.iter().filter_map(|name| Journal::number_of(name)).collect();
        let journals = numbers.into_iter().map(|number| Journal::recover(&disk, number));
        let mut journals: Vec<_> = journals.collect::<io::Result<_>>()?;
        let interrupted = journals.iter().filter_map(Journal::interrupted).collect();

        // If the creation of the last journal was interrupted, only its predecessor has emergency space.
        let has_predecessor = journals.len() > 1;
        if let Some(empty) = journals.pop_if(|last| has_predecessor && last.bytes() == 0) {
            empty.remove_empty(&disk)?;
        }

        let active = match journals.pop() {
            Some(last) => last,
            None => Journal::create(&disk, 0)?,
        };
        let mut compaction = Compaction::new(disk.clone(), files.clone());
        for journal in journals {
            compaction.add(journal);
        }

        let lost = BTreeSet::new();
        let mut sessions = Self { disk, files, active, compaction, interrupted, lost };
        // The sessions must be readable on a full disk. A commit reports the failure if it matters.
        drop(sessions.start_compaction());
        Ok(sessions)
    }

    /// Allocates space to acquire every session, and then to delete one.
    pub(super) fn reserve_acquisitions(&mut self) -> io::Result<()> {
        let count = self.list()?.len();
        self.active.reserve_headers(&self.disk, count + 1)
    }

    /// Opens the folder again if another process has removed, replaced or shortened the active journal.
    pub(super) fn reopen_if_changed(&mut self) -> io::Result<()> {
        if !self.active.was_changed(&self.disk) {
            return Ok(());
        }

        drop(self.compaction.wait());
        let mut reopened = Self::open(self.disk.clone(), self.files.clone())?;
        reopened.lost.append(&mut self.lost);
        for (session, _) in self.journals().flat_map(Journal::sessions) {
            reopened.lost.insert(session);
        }
        *self = reopened;
        Ok(())
    }

    /// Returns the stored sessions in ascending order.
    pub(super) fn list(&self) -> io::Result<Vec<SessionId>> {
        let mut sessions = BTreeSet::from_iter(self.files.list()?);
        for (session, change) in self.journals().flat_map(Journal::sessions) {
            if change == Change::Deletion {
                sessions.remove(&session);
            } else {
                sessions.insert(session);
            }
        }
        Ok(sessions.into_iter().collect())
    }

    /// Replays the entries of `session`. Returns `None` if it is missing.
    pub(super) fn read(&self, session: SessionId) -> io::Result<Option<Replay>> {
        // The replay starts at the last checkpoint in the journals, or else at the file.
        let (mut replay, first_journal) = match self.last_superseding(session) {
            Some((Change::Deletion, _)) => return Ok(None),
            Some((_, journal_number)) => (Replay::default(), journal_number),
            None => {
                let Some(replay) = self.read_file(session)? else { return Ok(None) };
                (replay, 0)
            }
        };
        if self.lost.contains(&session) {
            replay.mark_damaged();
        }

        for journal in self.journals().filter(|journal| journal.number() >= first_journal) {
            let mut entries = vec![];
            journal.read(session, &mut entries)?;
            replay.apply(&entries);
        }
        Ok(Some(replay))
    }

    /// Reads `session`, and durably starts its next epoch. A damaged session is left as it is.
    pub(super) fn acquire(&mut self, session: SessionId) -> io::Result<Option<StoredSession>> {
        let Some(replay) = self.read(session)? else { return Ok(None) };
        let is_damaged = replay.is_damaged();
        let mut stored = replay.into_session();
        stored.epoch += 1;

        if !is_damaged {
            let change = Change::Acquisition { epoch: stored.epoch };
            self.active.append(&self.disk, &[Entry::new(session, change, &[])])?;
        }

        stored.is_truncated = self.interrupted.remove(&session);
        Ok(Some(stored))
    }

    /// Appends `writes` to the journal with one sync, and returns the sessions that failed.
    pub(super) fn commit(&mut self, writes: &[StorageWrite]) -> WriteFailures {
        let mut failures = WriteFailures::new();
        let spare_bytes = self.make_room().map_err(storage_error);
        let mut batch = CommitBatch { entries: vec![], bytes: 0, spare_bytes };
        for (session, entries) in entries_by_session(writes) {
            if let Err(error) = self.admit(entries, &mut batch) {
                failures.insert(session, error);
            }
        }

        if let Err(error) = self.write(&batch.entries) {
            let error = storage_error(error);
            for entry in &batch.entries {
                failures.insert(entry.header.session, error.clone());
            }
        }

        // A small disk needs small journals. A compaction may also remove the cause of a failure.
        let limit = COMPACTION_BYTES.min(batch.spare_bytes.unwrap_or(0) / 4);
        let is_due = self.active.bytes() > limit || !failures.is_empty();
        if is_due && !self.compaction.is_pending() {
            // `make_room` reports the failure once the journal is too large.
            drop(self.start_compaction());
        }
        failures
    }

    /// Returns all journals, oldest first.
    fn journals(&self) -> impl DoubleEndedIterator<Item = &Journal> {
        self.compaction.journals().chain([&self.active])
    }

    /// Replays the file of `session`. If that is missing although a journal continues it, it is damaged.
    fn read_file(&self, session: SessionId) -> io::Result<Option<Replay>> {
        let is_continued = self.journals().any(|journal| journal.first_change(session).is_some());
        Ok(self.files.read(session)?.or_else(|| is_continued.then(Replay::damaged)))
    }

    /// Returns the last checkpoint or deletion of `session` in the journals, and its journal's number.
    fn last_superseding(&self, session: SessionId) -> Option<(Change, u64)> {
        self.journals().rev().find_map(|journal| {
            let change = journal.first_change(session)?;
            change.supersedes().then_some((change, journal.number()))
        })
    }

    /// Keeps the journals bounded, and returns the free space that their compaction will not need.
    ///
    /// # Errors
    /// Fails while the journals cannot be compacted.
    fn make_room(&mut self) -> io::Result<u64> {
        let is_full = self.active.bytes() > MAX_JOURNAL_BYTES;
        if is_full || !self.compaction.is_running() {
            // A compaction that has failed is still pending, and runs again.
            drop(self.compaction.wait());
            self.compaction.start(&self.active)?;
            self.compaction.wait()?;
        }
        if is_full {
            self.start_compaction()?;
        }

        let journaled: u64 = self.journals().map(Journal::bytes).sum();
        Ok(self.disk.available_bytes()?.saturating_sub(journaled))
    }

    /// Adds the `entries` of one session to `batch`, if they can be stored.
    fn admit<'r>(
        &mut self,
        entries: Vec<Entry<'r>>,
        batch: &mut CommitBatch<'r>,
    ) -> Result<(), StorageError> {
        let first = entries[0].header;
        if !first.change.supersedes() && !self.can_extend(first.session) {
            return Err(StorageError::new(
                "the session's data was removed or modified externally; make sure that nothing else \
                 writes to the store folder",
            ));
        }

        let added_bytes: u64 = entries.iter().map(|entry| entry.header.entry_bytes()).sum();
        let bytes = batch.bytes + added_bytes;

        // A deletion may use the journal's emergency space.
        if first.change != Change::Deletion {
            let spare_bytes = batch.spare_bytes.clone()?;
            // The entries are stored twice while they are compacted.
            if 2 * bytes > spare_bytes {
                return Err(StorageError::Full);
            }
            let count = batch.entries.len() + entries.len();
            self.active.reserve(&self.disk, count, bytes).map_err(storage_error)?;
        }

        batch.entries.extend(entries);
        batch.bytes = bytes;
        Ok(())
    }

    /// Returns whether the store has the earlier entries of `session`, so that updates can follow.
    fn can_extend(&self, session: SessionId) -> bool {
        if self.lost.contains(&session) {
            return false;
        }
        match self.last_superseding(session) {
            Some((change, _)) => change != Change::Deletion,
            None => self.files.is_complete(session),
        }
    }

    /// Appends `entries` to the active journal, and removes the files of deleted sessions.
    fn write(&mut self, entries: &[Entry]) -> io::Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        self.active.append(&self.disk, entries)?;

        for Entry { header, .. } in entries {
            if header.change.supersedes() {
                self.lost.remove(&header.session);
            }
            // The next compaction may need the file's space. It repeats the removal, and reports a failure.
            if header.change == Change::Deletion {
                drop(self.files.remove(header.session));
            }
        }
        Ok(())
    }

    /// Seals the active journal unless it is empty, and starts to compact the sealed ones.
    fn start_compaction(&mut self) -> io::Result<()> {
        if self.active.bytes() > 0 {
            let next = Journal::create(&self.disk, self.active.number() + 1)?;
            self.compaction.add(std::mem::replace(&mut self.active, next));
        }
        self.compaction.start(&self.active)
    }
}

/// Removes the files that an interrupted compaction no longer needed, or had not completed.
fn remove_leftovers(disk: &Disk) -> io::Result<()> {
    for name in disk.names()? {
        if let Some(number) = Journal::retired_by(&name) {
            Journal::remove_retired(disk, number)?;
        } else if staged_for(&name).is_some_and(|stem| stem.parse::<SessionId>().is_ok()) {
            disk.remove(&name)?;
        }
    }
    Ok(())
}

/// Groups `writes` by session, without those that a later checkpoint or deletion makes obsolete.
fn entries_by_session(writes: &[StorageWrite]) -> BTreeMap<SessionId, Vec<Entry<'_>>> {
    let mut sessions = BTreeMap::<SessionId, Vec<Entry>>::new();
    for entry in writes.iter().map(Entry::from_write) {
        let entries = sessions.entry(entry.header.session).or_default();
        if entry.header.change.supersedes() {
            entries.clear();
        }
        entries.push(entry);
    }
    sessions
}

#[cfg(test)]
impl Sessions {
    pub(super) fn compact_in_background(&mut self) -> io::Result<()> {
        drop(self.compaction.wait());
        self.start_compaction()
    }

    pub(super) fn wait_for_compaction(&mut self) -> io::Result<()> {
        self.compaction.wait()
    }
}
