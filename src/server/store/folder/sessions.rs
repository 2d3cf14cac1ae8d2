//! The sessions of an open folder. The state of one is its file, followed by its entries in the journals.
//!
//! Commits append to the *active* journal. When that has grown, it is *sealed* and compacted into the
//! files, and a new one becomes active. A checkpoint or a deletion *supersedes* all earlier entries of
//! its session, including its file.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use weir_policy::history::Archive;
use weir_policy::ids::SessionId;

use super::compaction::Compaction;
use super::disk::{Disk, is_full, storage_error};
use super::entry::{Change, Entry, Replay};
use super::epoch_floor::EpochFloor;
use super::history::SegmentFolder;
use super::journal::{Journal, lost_journal};
use super::manifest::Manifest;
use super::recovery::recover_journals;
use super::session_files::SessionFiles;
use super::snapshot::{Snapshot, Start};
use crate::{StorageError, StorageWrite, StoredSession, WriteFailures};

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
    epoch_floor: EpochFloor,
    /// The epochs that [`Self::acquire_all`] has started, until their sessions are acquired or written.
    unclaimed: BTreeMap<SessionId, u64>,
    /// The cause of the latest [`StorageError::Full`] of a commit.
    shortage: Option<String>,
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
    ///
    /// # Errors
    /// Fails if entries are lost whose sessions are unknown.
    pub(super) fn open(disk: Disk) -> io::Result<Self> {
        let manifest = Manifest::load(&disk)?;
        let epoch_floor = EpochFloor::load(&disk)?;
        let files = Arc::new(SessionFiles::new(disk.clone(), manifest.files.clone()));

        let journals = recover_journals(&disk, &manifest)?;
        // The first journal is created before any session, and a later one before that is removed.
        if journals.is_empty() && !files.list()?.is_empty() {
            return Err(lost_journal("the journal is"));
        }
        Self::with_journals(disk, files, epoch_floor, journals)
    }

    fn with_journals(
        disk: Disk,
        files: Arc<SessionFiles>,
        epoch_floor: EpochFloor,
        mut journals: Vec<Journal>,
    ) -> io::Result<Self> {
        let interrupted = journals.iter().filter_map(Journal::interrupted).collect();
        let active = match journals.pop() {
            Some(last) => last,
            None => Journal::create(&disk, 0)?,
        };
        let mut compaction = Compaction::new(disk.clone(), files.clone());
        for journal in journals {
            compaction.add(journal);
        }

        let mut sessions = Self {
            disk,
            files,
            active,
            compaction,
            interrupted,
            lost: BTreeSet::new(),
            epoch_floor,
            unclaimed: BTreeMap::new(),
            shortage: None,
        };
        // The sessions must be readable on a full disk. A commit reports a failure if it matters.
        if sessions.active.bytes() == 0 {
            drop(sessions.save_manifest());
        }
        drop(sessions.start_compaction());
        Ok(sessions)
    }

    /// Completes the compaction, and records where the journal ends, so that its truncation is detected.
    pub(super) fn close(mut self) -> io::Result<()> {
        self.compaction.wait()?;
        if self.active.was_changed(&self.disk) { Ok(()) } else { self.save_manifest() }
    }

    /// Allocates the space to acquire every session.
    pub(super) fn reserve_acquisitions(&mut self) -> io::Result<()> {
        if self.epoch_floor.allocate(&self.disk).is_ok() {
            return Ok(());
        }
        // A folder of an earlier version is opened on a full disk. One deletion must fit too.
        let count = self.list()?.len();
        self.active.reserve_headers(&self.disk, count + 1)
    }

    /// Opens the folder again if another process has removed, replaced or shortened the active journal.
    /// The sessions that had entries in it are damaged until they are written again in full.
    pub(super) fn reopen_if_changed(&mut self) -> io::Result<()> {
        if !self.active.was_changed(&self.disk) {
            return Ok(());
        }
        drop(self.compaction.wait());

        // This process knows what was lost, so it needs no manifest.
        let journals = recover_journals(&self.disk, &Manifest::default())?;
        let mut reopened =
            Self::with_journals(self.disk.clone(), self.files.clone(), self.epoch_floor, journals)?;
        reopened.lost.clone_from(&self.lost);

        let mut entries = vec![];
        for (session, change) in BTreeMap::from_iter(self.journals().flat_map(Journal::sessions)) {
            if change == Change::Deletion {
                entries.push(Entry::new(session, change, &[]));
            } else {
                entries.push(Entry::damage(session));
                reopened.lost.insert(session);
            }
        }
        reopened.write(&entries)?;
        *self = reopened;
        Ok(())
    }

    /// Returns the stored sessions in ascending order.
    pub(super) fn list(&self) -> io::Result<Vec<SessionId>> {
        let mut sessions = self.files.list()?;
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
        self.snapshot(session)?.as_ref().map(Snapshot::replay).transpose()
    }

    /// Locates the entries of `session`, without reading them. Returns `None` if it is missing.
    pub(super) fn snapshot(&self, session: SessionId) -> io::Result<Option<Snapshot>> {
        // The entries start at the last checkpoint in the journals, or else at the file.
        let (start, first_journal) = match self.last_superseding(session) {
            Some((Change::Deletion, _)) => return Ok(None),
            Some((_, journal_number)) => (Start::Empty, journal_number),
            None => {
                let Some(start) = self.open_file(session)? else { return Ok(None) };
                (start, 0)
            }
        };

        let mut journals = vec![];
        for journal in self.journals().filter(|journal| journal.number() >= first_journal) {
            journals.extend(journal.entries_of(session)?);
        }
        Ok(Some(Snapshot { start, journals }))
    }

    /// Starts the next epoch of all sessions with one sync, and returns them in ascending order. The next
    /// [`acquire`](Self::acquire) of each then writes nothing. O(stored bytes).
    pub(super) fn acquire_all(&mut self) -> io::Result<Vec<SessionId>> {
        let sessions = self.list()?;
        // A session that cannot be read is reported when it is acquired.
        let next_epoch = |&session: &SessionId| {
            let replay = self.read(session).ok()?.filter(|replay| !replay.is_damaged())?;
            Some((session, self.epoch_floor.next_epoch(replay.epoch())))
        };
        let epochs = BTreeMap::from_iter(sessions.iter().filter_map(next_epoch));

        self.start_epochs(&epochs)?;
        self.unclaimed = epochs;
        Ok(sessions)
    }

    /// Reads `session`, and durably starts its next epoch. A damaged session is left as it is.
    pub(super) fn acquire(&mut self, session: SessionId) -> io::Result<Option<StoredSession>> {
        let Some(replay) = self.read(session)? else { return Ok(None) };
        let is_damaged = replay.is_damaged();
        let mut stored = replay.into_session();

        if let Some(epoch) = self.unclaimed.remove(&session) {
            stored.epoch = epoch;
        } else if !is_damaged {
            stored.epoch = self.epoch_floor.next_epoch(stored.epoch);
            self.start_epochs(&[(session, stored.epoch)].into())?;
        }

        stored.is_truncated = self.interrupted.remove(&session);
        Ok(Some(stored))
    }

    /// Records with one sync that sessions have had these `epochs`. On a full disk, this takes no space.
    fn start_epochs(&mut self, epochs: &BTreeMap<SessionId, u64>) -> io::Result<()> {
        let Some(&highest) = epochs.values().max() else { return Ok(()) };
        let acquisition =
            |(&session, &epoch)| Entry::new(session, Change::Acquisition { epoch }, &[]);
        let entries = Vec::from_iter(epochs.iter().map(acquisition));

        let bytes = entries.iter().map(|entry| entry.header.entry_bytes()).sum();
        let has_room = self.active.reserve(&self.disk, entries.len(), bytes).is_ok();
        if !has_room && self.epoch_floor.raise(&self.disk, highest).is_ok() {
            return Ok(());
        }
        self.write(&entries)
    }

    /// Appends `writes` to the journal with one sync, and returns the sessions that failed.
    pub(super) fn commit(&mut self, writes: &[StorageWrite]) -> WriteFailures {
        let mut failures = WriteFailures::new();
        let spare_bytes = self.make_room().map_err(|error| self.commit_error(error));
        let mut batch = CommitBatch { entries: vec![], bytes: 0, spare_bytes };
        for (session, writes) in writes_by_session(writes) {
            let archive = StorageWrite::last_archive(writes.iter().copied());
            let archived =
                archive.map_or(Ok(()), |archive| self.archive(session, &archive, &mut batch));
            let entries = writes.into_iter().map(Entry::from_write).collect();
            if let Err(error) = archived.and_then(|()| self.admit(entries, &mut batch)) {
                failures.insert(session, error);
            }
        }

        if let Err(error) = self.write(&batch.entries) {
            let error = self.commit_error(error);
            for entry in &batch.entries {
                failures.insert(entry.header.session, error.clone());
            }
        }

        // A small disk needs small journals. A compaction may also remove the cause of a failure.
        let limit = COMPACTION_BYTES.min(batch.spare_bytes.unwrap_or(0) / 4);
        let is_due = self.active.bytes() > limit || !failures.is_empty();
        if is_due && self.compaction.is_pending() {
            self.compaction.hurry();
        } else if is_due {
            // `make_room` reports the failure once the journal is too large.
            drop(self.start_compaction());
        }
        failures
    }

    pub(super) fn shortage(&self) -> Option<&str> {
        self.shortage.as_deref()
    }

    /// Converts the error of a commit, and remembers the system's message if the result lacks it.
    fn commit_error(&mut self, error: io::Error) -> StorageError {
        if is_full(&error) {
            self.shortage = Some(error.to_string());
        }
        storage_error(error)
    }

    /// Returns all journals, oldest first.
    fn journals(&self) -> impl DoubleEndedIterator<Item = &Journal> {
        self.compaction.journals().chain([&self.active])
    }

    /// Opens the file of `session`. If that is missing although a journal continues it, it is lost.
    fn open_file(&self, session: SessionId) -> io::Result<Option<Start>> {
        let is_continued = self.journals().any(|journal| journal.first_change(session).is_some());
        Ok(self.files.open(session)?.or(is_continued.then_some(Start::Lost)))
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

    /// Adds the stored log of `session` to its history, before a checkpoint replaces it.
    fn archive(
        &mut self,
        session: SessionId,
        archive: &Archive,
        batch: &mut CommitBatch<'_>,
    ) -> Result<(), StorageError> {
        let current = self.snapshot(session).map_err(storage_error)?;
        let bytes =
            current.as_ref().filter(|_| archive.retention.is_on()).map_or(0, Snapshot::bytes);
        let spare_bytes = batch.spare_bytes.clone()?;
        if bytes > spare_bytes {
            self.shortage = Some(format!(
                "a history needs {bytes} bytes, and the disk has {spare_bytes} to spare"
            ));
            return Err(StorageError::Full);
        }

        let archived = SegmentFolder::new(&self.disk, session).archive(current.as_ref(), archive);
        batch.spare_bytes = Ok(spare_bytes - bytes);
        archived.map_err(|error| self.commit_error(error))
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
                self.shortage = Some(format!(
                    "a write needs {} bytes, and the disk has {spare_bytes} to spare",
                    2 * bytes
                ));
                return Err(StorageError::Full);
            }
            let count = batch.entries.len() + entries.len();
            self.active
                .reserve(&self.disk, count, bytes)
                .map_err(|error| self.commit_error(error))?;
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

    /// Appends `entries` to the active journal, and erases the sessions that they delete.
    fn write(&mut self, entries: &[Entry]) -> io::Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        self.active.append(&self.disk, entries)?;

        for Entry { header, .. } in entries {
            self.unclaimed.remove(&header.session);
            if header.change.supersedes() {
                self.lost.remove(&header.session);
            }
            // The next compaction removes whatever a failure leaves, and reports its own.
            if header.change == Change::Deletion {
                drop(self.erase(header.session));
            }
        }
        Ok(())
    }

    /// Removes the file of a deleted session, and overwrites its records in the journals.
    fn erase(&self, session: SessionId) -> io::Result<()> {
        self.compaction.skip(session);
        self.files.remove(session)?;
        self.journals().try_for_each(|journal| journal.erase(&self.disk, session))
    }

    /// Seals the active journal unless it is empty, and starts to compact the sealed ones.
    fn start_compaction(&mut self) -> io::Result<()> {
        if self.active.bytes() > 0 {
            let next = Journal::create(&self.disk, self.active.number() + 1)?;
            let mut manifest = self.manifest();
            manifest.journals.insert(next.number(), next.bytes());
            manifest.save(&self.disk)?;
            self.compaction.add(std::mem::replace(&mut self.active, next));
        }
        self.compaction.start(&self.active)
    }

    /// Describes the folder. No compaction may have been started since the last successful one.
    fn manifest(&self) -> Manifest {
        let journals = self.journals().map(|journal| (journal.number(), journal.bytes()));
        Manifest { journals: journals.collect(), files: self.files.states() }
    }

    fn save_manifest(&mut self) -> io::Result<()> {
        self.active.sync(&self.disk)?;
        self.manifest().save(&self.disk)
    }
}

/// Groups `writes` by session, without those that a later checkpoint or deletion makes obsolete.
fn writes_by_session(writes: &[StorageWrite]) -> BTreeMap<SessionId, Vec<&StorageWrite>> {
    let mut sessions = BTreeMap::<SessionId, Vec<&StorageWrite>>::new();
    for write in writes {
        let earlier = sessions.entry(write.session()).or_default();
        if !matches!(write, StorageWrite::Updates { .. }) {
            earlier.clear();
        }
        earlier.push(write);
    }
    sessions
}

#[cfg(test)]
impl Sessions {
    pub(super) fn compact_in_background(&mut self) -> io::Result<()> {
        if self.compaction.wait().is_err() {
            self.compaction.start(&self.active)?;
            self.compaction.wait()?;
        }
        self.start_compaction()
    }

    pub(super) fn wait_for_compaction(&mut self) -> io::Result<()> {
        self.compaction.wait()
    }
}
