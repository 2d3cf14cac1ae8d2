//! A store in a local folder. Writes are synced to disk before a call returns.
//!
//! A commit appends the writes of all its sessions to one `journal`, and syncs that once. In the
//! background, `compaction` moves them to the `session_files`. Every `entry` has checksums, so damage
//! is detected, and affects only the sessions whose records it hits. The `manifest` lists the files, so
//! that a missing one is detected too. The `epoch_floor` lets sessions be restored on a full disk.
//! The `history` of a session is a folder beside its file.
//!
//! An embedded single-file database (redb 4.6) could crash the process or silently drop acknowledged
//! updates after one flipped bit.

mod compaction;
mod disk;
mod entry;
mod epoch_floor;
#[cfg(test)]
mod fault_tests;
mod history;
mod journal;
mod layout_12;
mod manifest;
mod recovery;
mod removal;
mod reserved_file;
mod rosters;
mod session_files;
mod sessions;
mod snapshot;
#[cfg(test)]
mod upgrade_tests;

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use disk::{Disk, FileIdentity, storage_error};
use entry::Replay;
use history::{FolderHistory, SegmentFolder};
use journal::Journal;
use sessions::Sessions;
use weir_policy::access::Tenant;
use weir_policy::formats::FORMATS;
use weir_policy::ids::SessionId;
use weir_policy::roster::{Roster, RosterChange};

use crate::feed_log::FeedLog;
use crate::history::History;
use crate::layout::check_mark;
use crate::local_feeds::LocalFeeds;
use crate::{
    AcquireOutcome, Cluster, Inventory, SessionLog, SharedSecret, StorageError, StorageWrite,
    StoredSession, WriteFailures, fail_all,
};
use weir_runtime::clock::Clock;

// The names of the files in the folder that hold no sessions.
const FEEDS: &str = "feeds";
const FORMAT: &str = "format";
const LOCK: &str = "lock";
const SECRET: &str = "secret";

/// A store in a folder. A lock file keeps other processes out.
pub struct FolderStorage {
    disk: Disk,
    /// Whether the folder states its format version. That of the feeds, inside a store, does not.
    has_format_file: bool,
    /// The format with which a new or an earlier folder is marked.
    required_format: u8,
    /// `None` while the store is closed. The next call reopens it. It is dropped before `lock`.
    sessions: Option<Sessions>,
    lock: Option<LockedFile>,
}

/// A file whose lock is released on drop. Closing it would not be enough: a child process has a
/// copy of every file descriptor between `fork` and `exec`, and that copy holds the lock too.
struct LockedFile {
    file: File,
    identity: FileIdentity,
}

impl Drop for LockedFile {
    fn drop(&mut self) {
        let _ = self.file.unlock();
    }
}

impl FolderStorage {
    /// Opens or creates the folder and locks it. Starts to compact the journal of an earlier process.
    ///
    /// # Errors
    /// Fails if the folder cannot be accessed, has another format, or is in use by another process. Also
    /// fails if the disk has no space to acquire the sessions, whose names would otherwise seem free.
    pub fn open(path: &Path) -> Result<Self, StorageError> {
        let mut storage = Self::closed(Disk::new(path.to_owned()));
        storage.ensure_open()?.reserve_acquisitions().map_err(|error| {
            StorageError::new(format!(
                "cannot write to the store folder, which is needed to restore its sessions: {error}; \
                 free some space"
            ))
        })?;
        Ok(storage)
    }

    fn closed(disk: Disk) -> Self {
        Self {
            disk,
            has_format_file: true,
            required_format: FORMATS.oldest,
            sessions: None,
            lock: None,
        }
    }

    /// Opens the store if it is closed, or if its folder or its journal has been replaced.
    fn ensure_open(&mut self) -> Result<&mut Sessions, StorageError> {
        let is_in_place =
            |lock: &LockedFile| self.disk.length_if_same(LOCK, lock.identity).is_some();
        let is_locked = self.lock.as_ref().is_some_and(is_in_place);
        if !is_locked {
            self.lock = Some(self.lock_folder()?);
        }

        let sessions = match self.sessions.take() {
            Some(sessions) => sessions,
            None => Sessions::open(self.disk.clone()).map_err(StorageError::new)?,
        };
        let sessions = self.sessions.insert(sessions);
        sessions.reopen_if_changed().map_err(storage_error)?;
        Ok(sessions)
    }

    /// Creates the folder if necessary, locks it, and checks or writes its format version.
    fn lock_folder(&self) -> Result<LockedFile, StorageError> {
        let folder = self.disk.folder();
        // Writes to a deleted folder would not be durable.
        if self.lock.is_some() && !folder.exists() {
            return Err(StorageError::new(
                "the store folder no longer exists; recreate it or restart the server",
            ));
        }
        if folder.is_file() {
            return Err(StorageError::new("the store path is a file; expected a folder"));
        }

        self.disk.create_folder().map_err(StorageError::new)?;
        // A folder that is refused must stay as it is, without a lock file.
        if self.has_format_file {
            self.layout()?;
        }

        let file = self.disk.open_or_create(LOCK).map_err(StorageError::new)?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => StorageError::new(
                "the store folder is locked by another process; stop it, or change `--store`",
            ),
            TryLockError::Error(error) => StorageError::new(error),
        })?;
        let identity = FileIdentity::of(&file.metadata().map_err(StorageError::new)?);
        let lock = LockedFile { file, identity };

        if self.has_format_file {
            self.upgrade()?;
        }
        Ok(lock)
    }

    /// Brings the locked folder to the required format. Replacing its mark is the step that commits that.
    fn upgrade(&self) -> Result<(), StorageError> {
        match self.layout()? {
            Some(layout) if layout >= self.required_format => return Ok(()),
            Some(layout_12::LAYOUT) => layout_12::copy_into_journals(&self.disk)?,
            Some(_) | None => {}
        }
        let mark = format!("{}\n", self.required_format);
        self.disk.replace(FORMAT, mark.as_bytes()).map_err(StorageError::new)
    }

    /// Returns the layout of the folder, or `None` if it is new. Fails for one that cannot be opened.
    fn layout(&self) -> Result<Option<u8>, StorageError> {
        match std::fs::read_to_string(self.disk.path(FORMAT)) {
            Ok(found) => return check_mark(&found).map(Some),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(StorageError::new(error)),
        }

        let has_sessions =
            |name: &String| name.parse::<SessionId>().is_ok() || Journal::number_of(name).is_some();
        if self.disk.names().map_err(StorageError::new)?.iter().any(has_sessions) {
            return Err(StorageError::new(
                "the store folder has sessions but no file `format`, so their format is unknown; \
                 put that file back, use the version of weir that wrote them, or change `--store`",
            ));
        }
        Ok(None)
    }
}

impl SessionLog for FolderStorage {
    fn commit(&mut self, writes: &[StorageWrite]) -> Result<(), WriteFailures> {
        let sessions = self.ensure_open().map_err(|error| fail_all(writes, &error))?;
        let failures = sessions.commit(writes);
        if failures.is_empty() { Ok(()) } else { Err(failures) }
    }

    fn commit_latency(&self) -> Duration {
        Duration::ZERO
    }

    fn describe_failure(&self, error: &StorageError) -> String {
        let folder = self.disk.folder().display();
        match (error, self.sessions.as_ref().and_then(Sessions::shortage)) {
            (StorageError::Full, Some(shortage)) => format!("{folder}: {error}: {shortage}"),
            _ => format!("{folder}: {error}"),
        }
    }

    fn sessions(&mut self) -> Result<Vec<SessionId>, StorageError> {
        self.ensure_open()?.list().map_err(StorageError::new)
    }

    fn acquire_all(&mut self) -> Result<Vec<SessionId>, StorageError> {
        self.ensure_open()?.acquire_all().map_err(storage_error)
    }

    fn acquire(&mut self, session: SessionId, _: bool) -> Result<AcquireOutcome, StorageError> {
        let stored = self.ensure_open()?.acquire(session).map_err(storage_error)?;
        Ok(stored.map_or(AcquireOutcome::Missing, AcquireOutcome::Acquired))
    }

    fn read(&mut self, session: SessionId) -> Result<Option<StoredSession>, StorageError> {
        let replay = self.ensure_open()?.read(session).map_err(StorageError::new)?;
        Ok(replay.map(Replay::into_session))
    }

    fn history(&mut self, session: SessionId) -> Result<Box<dyn History>, StorageError> {
        let current = self.ensure_open()?.snapshot(session).map_err(StorageError::new)?;
        Ok(Box::new(FolderHistory { segments: SegmentFolder::new(&self.disk, session), current }))
    }

    fn roster(
        &mut self,
        tenant: &Tenant,
        change: Option<RosterChange>,
    ) -> Result<Roster, StorageError> {
        self.ensure_open()?;
        let mut roster = rosters::read(&self.disk, tenant)?;
        if let Some(change) = change {
            roster.apply(change);
            rosters::write(&self.disk, tenant, &roster)?;
        }
        Ok(roster)
    }

    fn all_rosters(&mut self, known: &BTreeSet<Tenant>) -> Result<Inventory<Roster>, StorageError> {
        self.ensure_open()?;
        rosters::read_all(&self.disk, known)
    }

    fn get_or_init_secret(&mut self, candidate: [u8; 32]) -> Result<SharedSecret, StorageError> {
        self.ensure_open()?;
        // A truncated secret is treated as missing.
        if let Ok(bytes) = std::fs::read(self.disk.path(SECRET))
            && let Ok(stored) = <[u8; 32]>::try_from(bytes)
        {
            return Ok(stored.into());
        }
        self.disk.replace(SECRET, &candidate).map_err(StorageError::new)?;
        Ok(candidate.into())
    }

    fn feeds(&self, clock: &Clock, time_to_live: Duration) -> Box<dyn FeedLog> {
        let disk = Disk::new(self.disk.path(FEEDS));
        let is_missing = disk.folder().try_exists().is_ok_and(|exists| !exists);
        let journal = Self { has_format_file: false, ..Self::closed(disk) };
        let mut feeds = LocalFeeds::journaled(clock.clone(), time_to_live, Box::new(journal));
        if is_missing {
            feeds.assume_empty();
        }
        Box::new(feeds)
    }

    fn require_format(&mut self, format: u8) -> Result<u8, StorageError> {
        self.ensure_open()?;
        self.required_format = self.required_format.max(format);
        self.upgrade()?;
        Ok(self.required_format)
    }

    fn cluster(&mut self) -> Option<&mut dyn Cluster> {
        None
    }

    fn close(&mut self) {
        // After a failure, the folder is as a crash would have left it.
        drop(self.sessions.take().map(Sessions::close));
        self.lock = None;
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn locked_folder_is_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("deep/store");
        let storage = FolderStorage::open(&path).unwrap();
        assert_eq!(
            FolderStorage::open(&path).err().unwrap().to_string(),
            "the store folder is locked by another process; stop it, or change `--store`"
        );
        drop(storage);
        assert!(FolderStorage::open(&path).is_ok());
    }

    #[test]
    fn first_secret_wins_and_is_persisted() {
        let folder = tempfile::tempdir().unwrap();
        let mut storage = FolderStorage::open(folder.path()).unwrap();
        assert_eq!(storage.get_or_init_secret([1; 32]).unwrap().get(), [1; 32]);
        drop(storage);
        let mut storage = FolderStorage::open(folder.path()).unwrap();
        assert_eq!(storage.get_or_init_secret([2; 32]).unwrap().get(), [1; 32]);
        let secret = std::fs::metadata(folder.path().join("secret")).unwrap();
        assert_eq!(secret.mode() & 0o777, 0o600);
        assert_eq!(storage.sessions(), Ok(vec![]));
    }

    #[test]
    fn folder_that_requires_a_later_format_keeps_this_version_out() {
        let folder = tempfile::tempdir().unwrap();
        let mark = || std::fs::read_to_string(folder.path().join(FORMAT)).unwrap();
        let next = FORMATS.newest + 1;
        let mut storage = FolderStorage::open(folder.path()).unwrap();
        assert_eq!(mark(), format!("{}\n", FORMATS.oldest));

        assert_eq!(storage.require_format(next), Ok(next));
        drop(storage);

        assert!(FolderStorage::open(folder.path()).is_err());
        assert_eq!(mark(), format!("{next}\n"));
    }

    #[test]
    fn unrelated_files_are_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        let notes = folder.path().join("notes.txt");
        std::fs::write(&notes, "mine").unwrap();
        assert!(FolderStorage::open(&notes).is_err());
        let mut storage = FolderStorage::open(folder.path()).unwrap();
        assert_eq!(storage.sessions(), Ok(vec![]));
        assert_eq!(std::fs::read(&notes).unwrap(), b"mine");
    }

    #[test]
    fn closed_store_is_unlocked_while_a_child_process_has_its_descriptor() {
        let folder = tempfile::tempdir().unwrap();
        let storage = FolderStorage::open(folder.path()).unwrap();
        let _inherited = storage.lock.as_ref().unwrap().file.try_clone().unwrap();

        drop(storage);

        assert!(FolderStorage::open(folder.path()).is_ok());
    }
}
