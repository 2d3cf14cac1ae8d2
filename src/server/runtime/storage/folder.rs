//! A store in a local folder. Writes are synced to disk before a call returns.
//!
//! Each session has its own file, to which updates are appended, so corruption is detected and
//! affects only one session.
//!
//! An embedded single-file database (redb 4.6) was just as fast, but one flipped bit could crash
//! the process or silently drop acknowledged updates.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io::{ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use weir_policy::access::Tenant;
use weir_policy::ids::SessionId;
use weir_policy::roster::{Roster, RosterChange};
use weir_protocol::record::{FORMAT_VERSION, RecordError, roster_from_bytes, roster_to_bytes};

use crate::clock::Clock;
use crate::feed_log::FeedLog;
use crate::storage::local_feeds::LocalFeeds;
use crate::storage::{
    AcquireOutcome, SharedSecret, Storage, StorageError, StorageWrite, StoredSession,
    WriteFailures, check_format, fail_all,
};

/// Maximum number of files synced concurrently, which lets the file system batch its journal
/// commits.
const MAX_PARALLEL_SYNCS: usize = 8;

/// The byte that ends every record, to distinguish a truncated record from a corrupt one.
const END_MARKER: u8 = 0xff;

/// Extension of a temporary file that is still being written.
const TEMP_EXTENSION: &str = "new";

/// A store with one file per session. A lock file keeps other processes out.
pub struct FolderStorage {
    path: PathBuf,
    /// The file with the store's format version. The journal of feeds, inside a store, has none.
    marker: Option<PathBuf>,
    /// The held lock file, or `None` while the store is closed. The next call reopens it.
    lock: Option<LockedFile>,
    /// The length of each file as this process last wrote or read it, to detect external
    /// modification.
    lengths: BTreeMap<SessionId, u64>,
}

/// A file whose lock is released on drop. Closing it would not be enough: a child process has a
/// copy of every file descriptor between `fork` and `exec`, and that copy holds the lock too.
struct LockedFile(File);

impl Drop for LockedFile {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

/// The header that precedes each record.
///
/// The first header of a file has no record. Its `number` is the session's epoch, and its
/// `record_bytes` is the length of the file that is known to be synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Header {
    record_bytes: u64,
    number: u64,
}

/// A session's store file after parsing: its epoch, its checkpoint and update records, and whether
/// it is truncated or corrupt.
struct FileContents {
    /// The epoch stored in the session file's first header: how many times the session had been
    /// restored when the file was last written.
    epoch: u64,
    /// The encoded records of a session's file, each with its sequence number: first the
    /// checkpoint, then the appended updates.
    records: Vec<(u64, Vec<u8>)>,
    /// Offset just past the last complete record. After a crash, a partial record may follow.
    end: u64,
    /// Whether the session's file ends with a partly written record, as a crash during an append
    /// can leave it.
    is_truncated: bool,
    /// Whether the data after the last complete record is corrupt, or synced data is missing.
    is_corrupt: bool,
}

impl FileContents {
    fn is_intact(&self) -> bool {
        !self.is_corrupt && self.records.first().is_some_and(|(_, record)| !record.is_empty())
    }

    fn into_session(self) -> StoredSession {
        let Self { epoch, records, is_truncated, is_corrupt, .. } = self;
        let mut records = records.into_iter();
        let checkpoint = records.next().map_or(vec![], |(_, record)| record);
        // Sort and deduplicate by number. An empty record marks the session as corrupt.
        let updates: BTreeMap<u64, Vec<u8>> = records.collect();
        let updates = updates.into_values().chain(is_corrupt.then(Vec::new)).collect();
        StoredSession { epoch, checkpoint, updates, is_truncated, is_takeover: false }
    }
}

impl Header {
    const BYTES: usize = 24;

    fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[..8].copy_from_slice(&self.record_bytes.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.number.to_le_bytes());
        let digest = blake3::hash(&bytes[..16]);
        bytes[16..].copy_from_slice(&digest.as_bytes()[..8]);
        bytes
    }

    fn from_bytes(bytes: [u8; Self::BYTES]) -> Option<Self> {
        let number =
            |offset: usize| u64::from_le_bytes(std::array::from_fn(|byte| bytes[offset + byte]));
        let header = Self { record_bytes: number(0), number: number(8) };
        (header.to_bytes() == bytes).then_some(header)
    }
}

impl FolderStorage {
    /// Opens or creates the folder and locks it.
    ///
    /// # Errors
    /// Fails if the folder cannot be accessed, has another format, or is in use by another process.
    pub fn open(path: &Path) -> Result<Self, StorageError> {
        let marker = Some(path.join("format"));
        let mut storage =
            Self { path: path.to_owned(), marker, lock: None, lengths: BTreeMap::new() };
        storage.ensure_locked()?;
        Ok(storage)
    }

    /// Checks that the folder has the current format, or no sessions and no format yet.
    fn check_marker(&self) -> Result<(), StorageError> {
        let Some(marker) = &self.marker else { return Ok(()) };
        match std::fs::read_to_string(marker) {
            Ok(found) => check_format(&found),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(StorageError::new(error)),
            Err(_) if list_sessions(&self.path)?.is_empty() => Ok(()),
            Err(_) => Err(StorageError::new(
                "the store folder has sessions but no file `format`, so their format is unknown; \
                 put that file back, use the version of weir that wrote them, or change `--store`",
            )),
        }
    }

    fn ensure_locked(&mut self) -> Result<&Path, StorageError> {
        let lock = self.path.join("lock");
        // The folder may have been replaced since it was locked.
        let is_ours = |locked: &File| -> std::io::Result<bool> {
            let (locked, found) = (locked.metadata()?, std::fs::metadata(&lock)?);
            Ok((locked.dev(), locked.ino()) == (found.dev(), found.ino()))
        };
        match &self.lock {
            Some(locked) if is_ours(&locked.0).unwrap_or(false) => return Ok(&self.path),
            // Writes to a deleted folder would not be durable.
            Some(_) if !self.path.exists() => {
                return Err(StorageError::new(
                    "the store folder no longer exists; recreate it or restart the server",
                ));
            }
            _ if self.path.is_file() => {
                return Err(StorageError::new("the store path is a file; expected a folder"));
            }
            _ => {}
        }
        // The folder contains user data and secrets, so only its owner may read it.
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.path)
            .and_then(|()| File::open(self.path.join(".."))?.sync_all())
            .map_err(StorageError::new)?;
        self.check_marker()?;
        let file = File::create(lock).map_err(StorageError::new)?;
        file.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => StorageError::new(
                "the store folder is locked by another process; stop it, or change `--store`",
            ),
            TryLockError::Error(error) => StorageError::new(error),
        })?;
        let file = LockedFile(file);
        self.remove_temp_files().map_err(StorageError::new)?;
        if let Some(marker) = self.marker.as_ref().filter(|marker| !marker.exists()) {
            write_atomic(marker, format!("{FORMAT_VERSION}\n").as_bytes())
                .map_err(StorageError::new)?;
        }
        self.lock = Some(file);
        Ok(&self.path)
    }

    /// Parses a session's file. It counts as corrupt if another process has changed its length.
    fn read_file(&self, session: SessionId, file: &mut File) -> std::io::Result<FileContents> {
        let length = file.metadata()?.len();
        let mut contents = read_records(file)?;
        contents.is_corrupt |= self.lengths.get(&session).is_some_and(|known| *known != length);
        Ok(contents)
    }

    /// Removes temporary files left behind by a crashed process.
    fn remove_temp_files(&self) -> std::io::Result<()> {
        for entry in std::fs::read_dir(&self.path)? {
            let path = entry?.path();
            let is_ours = || SessionId::from_str(path.file_stem()?.to_str()?).ok();
            if path.extension().is_some_and(|it| it == TEMP_EXTENSION) && is_ours().is_some() {
                std::fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

fn list_sessions(folder: &Path) -> Result<Vec<SessionId>, StorageError> {
    let names = std::fs::read_dir(folder).map_err(StorageError::new)?;
    let session = |entry: std::fs::DirEntry| SessionId::from_str(entry.file_name().to_str()?).ok();
    let found = names.filter_map(|entry| entry.map(session).transpose());
    let mut found: Vec<_> = found.collect::<Result<_, _>>().map_err(StorageError::new)?;
    found.sort_unstable();
    Ok(found)
}

/// Appends the header, `record` and the end marker to `buffer`.
fn encode_record(buffer: &mut Vec<u8>, number: u64, record: &[u8]) {
    buffer.extend(Header { record_bytes: record.len() as u64, number }.to_bytes());
    buffer.extend(record);
    buffer.push(END_MARKER);
}

/// Applies one session's `writes` in order. `length` is the expected file length, if known. Returns
/// the new length, or 0 if the file was deleted.
fn write_session(
    folder: &Path,
    session: SessionId,
    writes: &[&StorageWrite],
    length: Option<u64>,
) -> std::io::Result<u64> {
    let path = folder.join(session.to_string());
    // Writes before the last checkpoint or delete are obsolete.
    let last = writes.iter().rposition(|it| !matches!(it, StorageWrite::Updates { .. }));
    let writes = &writes[last.unwrap_or(0)..];
    let mut buffer = Vec::new();
    for write in writes {
        match write {
            StorageWrite::Checkpoint { record, .. } => {
                buffer.extend([0; Header::BYTES]);
                encode_record(&mut buffer, 0, record);
            }
            StorageWrite::Updates { number, record, .. } => {
                encode_record(&mut buffer, *number, record)
            }
            StorageWrite::Delete(_) | StorageWrite::DeleteAgain { .. } => remove_if_exists(&path)?,
        }
    }
    match writes {
        [StorageWrite::Checkpoint { epoch, .. }, ..] => {
            let first = Header { record_bytes: buffer.len() as u64, number: *epoch };
            buffer[..Header::BYTES].copy_from_slice(&first.to_bytes());
            let temp_path = path.with_extension(TEMP_EXTENSION);
            let written = File::create(&temp_path).and_then(|mut file| {
                file.write_all(&buffer)?;
                file.sync_data()
            });
            // On failure, free the disk space used by the temporary file.
            written.and_then(|()| std::fs::rename(&temp_path, path)).inspect_err(|_| {
                let _ = remove_if_exists(&temp_path);
            })?;
            Ok(buffer.len() as u64)
        }
        _ if buffer.is_empty() => Ok(0),
        // Appending must fail if the file does not exist.
        _ => {
            let changed = || {
                std::io::Error::other(
                    "the session file was modified externally; make sure that nothing else writes to \
                 the store folder",
                )
            };
            let mut file = OpenOptions::new().read(true).write(true).open(path)?;
            let actual_length = file.seek(SeekFrom::End(0))?;
            if length.is_some_and(|length| length != actual_length) {
                return Err(changed());
            }
            file.write_all(&buffer)?;
            file.sync_data()?;
            let length = actual_length + buffer.len() as u64;
            // No sync is needed: a stale header only understates the synced length.
            let mut first = [0; Header::BYTES];
            file.read_exact_at(&mut first, 0)?;
            let first = Header::from_bytes(first).ok_or_else(changed)?;
            file.write_all_at(&Header { record_bytes: length, ..first }.to_bytes(), 0)?;
            Ok(length)
        }
    }
}

/// Replaces the contents of a small file atomically and durably.
fn write_atomic(path: &Path, contents: &[u8]) -> std::io::Result<()> {
    let temp_path = path.with_extension(TEMP_EXTENSION);
    let mut file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temp_path)?;
    file.write_all(contents)?;
    file.sync_data()?;
    std::fs::rename(temp_path, path)?;
    File::open(path.with_file_name("."))?.sync_all()
}

fn remove_if_exists(path: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Returns whether the rest of the file is all zeros, as a crash during an append can leave it.
fn is_zero_filled(file: &mut File) -> std::io::Result<bool> {
    let mut bytes = [0; 4_096];
    loop {
        match file.read(&mut bytes)? {
            0 => return Ok(true),
            read if bytes[..read].iter().any(|byte| *byte != 0) => return Ok(false),
            _ => {}
        }
    }
}

fn read_records(file: &mut File) -> std::io::Result<FileContents> {
    let (mut remaining, mut synced_length) = (file.metadata()?.len(), 0);
    let mut contents =
        FileContents { epoch: 0, records: vec![], end: 0, is_truncated: false, is_corrupt: false };
    while remaining > 0 {
        // Assume truncation until the record has been read completely.
        contents.is_truncated = true;
        let mut header = [0; Header::BYTES];
        if remaining < header.len() as u64 {
            break;
        }
        file.read_exact(&mut header)?;
        remaining -= header.len() as u64;
        let Some(Header { record_bytes, number }) = Header::from_bytes(header) else {
            contents.is_corrupt = !header.ends_with(&[0]) || !is_zero_filled(file)?;
            break;
        };
        if contents.end == 0 {
            (contents.epoch, contents.end, contents.is_truncated) =
                (number, Header::BYTES as u64, false);
            synced_length = record_bytes;
            continue;
        }
        if remaining <= record_bytes {
            break;
        }
        let mut record = vec![0; record_bytes as usize + 1];
        file.read_exact(&mut record)?;
        remaining -= record.len() as u64;
        match record.pop() {
            Some(END_MARKER) => contents.records.push((number, record)),
            marker => {
                contents.is_corrupt = marker != Some(0) || !is_zero_filled(file)?;
                break;
            }
        }
        contents.end = file.stream_position()?;
        contents.is_truncated = false;
    }
    contents.is_corrupt |= contents.end < synced_length;
    Ok(contents)
}

impl Storage for FolderStorage {
    fn commit(&mut self, writes: &[StorageWrite]) -> Result<(), WriteFailures> {
        let folder = self.ensure_locked().map_err(|error| fail_all(writes, &error))?.to_owned();
        let mut sessions = BTreeMap::<SessionId, Vec<&StorageWrite>>::new();
        for write in writes {
            sessions.entry(write.session()).or_default().push(write);
        }
        let sessions: Vec<_> = sessions.into_iter().collect();
        let write_all = |sessions: &[(SessionId, Vec<&StorageWrite>)]| {
            let written = sessions.iter().map(|(session, writes)| {
                let length = self.lengths.get(session).copied();
                (*session, write_session(&folder, *session, writes, length))
            });
            written.collect::<Vec<_>>()
        };
        let written = match &sessions[..] {
            [_] | [] => write_all(&sessions),
            many => std::thread::scope(|scope| {
                let parts = many.chunks(many.len().div_ceil(MAX_PARALLEL_SYNCS));
                let parts: Vec<_> =
                    parts.map(|part| scope.spawn(move || write_all(part))).collect();
                let parts = parts.into_iter();
                parts.flat_map(|part| part.join().expect("writer threads do not panic")).collect()
            }),
        };
        let mut failures = WriteFailures::new();
        for (session, length) in written {
            match length {
                Ok(0) => drop(self.lengths.remove(&session)),
                Ok(length) => drop(self.lengths.insert(session, length)),
                Err(error) => drop(failures.insert(session, StorageError::new(error))),
            }
        }
        if writes.iter().any(|write| !matches!(write, StorageWrite::Updates { .. }))
            && let Err(error) = File::open(folder).and_then(|folder| folder.sync_all())
        {
            failures = fail_all(writes, &StorageError::new(error));
        }
        if failures.is_empty() { Ok(()) } else { Err(failures) }
    }

    fn sessions(&mut self) -> Result<Vec<SessionId>, StorageError> {
        list_sessions(self.ensure_locked()?)
    }

    fn acquire(&mut self, session: SessionId, _: bool) -> Result<AcquireOutcome, StorageError> {
        let path = self.ensure_locked()?.join(session.to_string());
        let mut acquire = || -> std::io::Result<StoredSession> {
            let mut file = OpenOptions::new().read(true).write(true).open(&path)?;
            let mut contents = self.read_file(session, &mut file)?;
            contents.epoch += 1;
            if contents.is_intact() {
                let FileContents { epoch, end, .. } = contents;
                file.set_len(end)?;
                file.rewind()?;
                file.write_all(&Header { record_bytes: end, number: epoch }.to_bytes())?;
                file.sync_data()?;
                self.lengths.insert(session, end);
            }
            Ok(contents.into_session())
        };
        match acquire() {
            Ok(stored) => Ok(AcquireOutcome::Acquired(stored)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(AcquireOutcome::Missing),
            Err(error) => Err(StorageError::new(error)),
        }
    }

    fn read(&mut self, session: SessionId) -> Result<Option<StoredSession>, StorageError> {
        let path = self.ensure_locked()?.join(session.to_string());
        match File::open(path).and_then(|mut file| self.read_file(session, &mut file)) {
            Ok(contents) => Ok(Some(contents.into_session())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(StorageError::new(error)),
        }
    }

    fn roster(
        &mut self,
        tenant: &Tenant,
        change: Option<RosterChange>,
    ) -> Result<Roster, StorageError> {
        // Hash the tenant name, which may not be a valid file name.
        let name = format!("agents-{}", blake3::hash(tenant.as_str().as_bytes()));
        let path = self.ensure_locked()?.join(&name);
        let unreadable = |error| {
            if let RecordError::UnsupportedFormat { .. } = error {
                return StorageError::new(format!("agent list `{name}`: {error}"));
            }
            StorageError::new(format!(
                "the agent list `{name}` in the store folder is corrupt; delete it and register \
                 the agents again"
            ))
        };
        let mut roster = match std::fs::read(&path) {
            Ok(record) => roster_from_bytes(&record).map_err(unreadable)?,
            Err(error) if error.kind() == ErrorKind::NotFound => Roster::default(),
            Err(error) => return Err(StorageError::new(error)),
        };
        if let Some(change) = change {
            roster.apply(change);
            write_atomic(&path, &roster_to_bytes(&roster)).map_err(StorageError::new)?;
        }
        Ok(roster)
    }

    fn get_or_init_secret(&mut self, candidate: [u8; 32]) -> Result<SharedSecret, StorageError> {
        let path = self.ensure_locked()?.join("secret");
        // A truncated secret is treated as missing.
        if let Ok(Ok(stored)) = std::fs::read(&path).map(<[u8; 32]>::try_from) {
            return Ok(stored.into());
        }
        write_atomic(&path, &candidate).map_err(StorageError::new)?;
        Ok(candidate.into())
    }

    fn feeds(&self, clock: &Clock, time_to_live: Duration) -> Option<Box<dyn FeedLog>> {
        let path = self.path.join("feeds");
        let journal = Self { path, marker: None, lock: None, lengths: BTreeMap::new() };
        Some(Box::new(LocalFeeds::new(clock.clone(), time_to_live, Some(Box::new(journal)))))
    }

    fn close(&mut self) {
        self.lock = None;
        self.lengths.clear();
    }
}

#[cfg(test)]
mod tests {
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
        let _inherited = storage.lock.as_ref().unwrap().0.try_clone().unwrap();

        drop(storage);

        assert!(FolderStorage::open(folder.path()).is_ok());
    }
}
