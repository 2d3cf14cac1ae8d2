//! The files into which journals are compacted: one for each session, named by its ID.
//!
//! A file starts with its valid length, and continues with entries. The length changes only after the
//! entries are durable. So anything beyond it is ignored, and anything wrong before it is damage.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use weir_policy::ids::SessionId;

use super::disk::{Disk, read_available};
use super::entry::{CHECKSUM_BYTES, Header, checksum, verified};
use super::history::SegmentFolder;
use super::snapshot::Start;

/// Size of the valid length at the start of a file, with its checksum.
const PREFIX_BYTES: usize = 8 + CHECKSUM_BYTES;

/// What tells a session's file from an older copy of it.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct FileState {
    /// The checksum of the first header, which is that of the checkpoint.
    checkpoint: u64,
    /// The valid length.
    length: u64,
}

impl FileState {
    /// The state of a file whose entries are lost. No file continues it.
    const LOST: Self = Self { checkpoint: 0, length: u64::MAX };

    /// Returns the state of a file that begins with `head`, or `None` if its valid length is damaged.
    fn decode(head: &[u8]) -> Option<Self> {
        let (prefix, entries) = head.split_at_checked(PREFIX_BYTES)?;
        let length = u64::from_le_bytes(verified(prefix)?.try_into().ok()?);
        let checkpoint = u64::from_le_bytes(checksum(entries.get(..Header::BYTES)?));
        Some(Self { checkpoint, length })
    }

    /// Returns `None` if the valid length is damaged, or if the file is shorter.
    fn read(file: &File) -> io::Result<Option<Self>> {
        let mut head = [0; PREFIX_BYTES + Header::BYTES];
        read_available(file, 0, &mut head)?;

        let possible = PREFIX_BYTES as u64..=file.metadata()?.len();
        Ok(Self::decode(&head).filter(|state| possible.contains(&state.length)))
    }

    /// Returns whether the file has all entries that it had in the state `earlier`.
    fn continues(self, earlier: Self) -> bool {
        self.checkpoint == earlier.checkpoint && self.length >= earlier.length
    }
}

/// The sessions' files. One thread may write them while another reads them.
pub(super) struct SessionFiles {
    disk: Disk,
    /// The durable state of each file, to detect its removal or external modification. The lock is held
    /// while a valid length is read or changed, but never during a sync.
    expected: Mutex<BTreeMap<SessionId, FileState>>,
}

impl SessionFiles {
    pub(super) fn new(disk: Disk, expected: BTreeMap<SessionId, FileState>) -> Self {
        Self { disk, expected: Mutex::new(expected) }
    }

    /// Returns the files for the manifest. O(sessions).
    pub(super) fn states(&self) -> BTreeMap<SessionId, FileState> {
        self.expected().clone()
    }

    /// Returns the sessions that have a file, or should have one.
    pub(super) fn list(&self) -> io::Result<BTreeSet<SessionId>> {
        let mut sessions = BTreeSet::from_iter(self.expected().keys().copied());
        sessions
            .extend(self.disk.names()?.iter().filter_map(|name| name.parse::<SessionId>().ok()));
        Ok(sessions)
    }

    /// Returns whether the file of `session` exists, and is as long as this process has left it.
    pub(super) fn is_complete(&self, session: SessionId) -> bool {
        let expected = self.expected();
        let length = expected.get(&session).map_or(0, |state| state.length);
        let metadata = fs::metadata(self.disk.path(&session.to_string()));
        metadata.is_ok_and(|metadata| metadata.len() >= length)
    }

    /// Opens the file of `session`. Returns `None` if there should be none.
    pub(super) fn open(&self, session: SessionId) -> io::Result<Option<Start>> {
        let mut expected = self.expected();
        let Some(file) = self.disk.open(&session.to_string())? else {
            return Ok(expected.contains_key(&session).then_some(Start::Lost));
        };
        let found = FileState::read(&file)?;
        let is_current =
            found.is_some_and(|found| found.continues(*expected.entry(session).or_insert(found)));
        drop(expected);

        let length = found.map_or(file.metadata()?.len(), |found| found.length);
        Ok(Some(Start::File { file, entries: PREFIX_BYTES as u64..length, is_current }))
    }

    /// Replaces the file of `session` by the entries that `read_entries` appends to its argument.
    /// The new file is durable after the next sync of the folder.
    pub(super) fn replace(
        &self,
        session: SessionId,
        read_entries: impl FnOnce(&mut Vec<u8>) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut contents = vec![0; PREFIX_BYTES];
        read_entries(&mut contents)?;
        let length = contents.len() as u64;
        contents[..PREFIX_BYTES].copy_from_slice(&prefix(length));

        let name = session.to_string();
        self.disk.stage(&name, &contents)?;

        let state = FileState::decode(&contents).expect("the contents begin with a checkpoint");
        let mut expected = self.expected();
        self.disk.install(&name)?;
        expected.insert(session, state);
        Ok(())
    }

    /// Durably appends the entries that `read_entries` provides. If the file lacks earlier entries, these
    /// are dropped too, so the session stays damaged even if its file is put back.
    pub(super) fn append(
        &self,
        session: SessionId,
        read_entries: impl FnOnce(&mut Vec<u8>) -> io::Result<()>,
    ) -> io::Result<()> {
        let file = self.disk.open(&session.to_string())?;
        let found = file.as_ref().map(FileState::read).transpose()?.flatten();
        let found = found
            .filter(|found| found.continues(*self.expected().entry(session).or_insert(*found)));
        let Some((file, old)) = file.zip(found) else {
            self.expected().insert(session, FileState::LOST);
            return Ok(());
        };

        let mut entries = vec![];
        read_entries(&mut entries)?;
        self.disk.write(&file, old.length, &entries)?;
        self.disk.sync(&file)?;

        let length = old.length + entries.len() as u64;
        let lock = self.expected();
        self.disk.write(&file, 0, &prefix(length))?;
        drop(lock);
        self.disk.sync(&file)?;

        self.expected().insert(session, FileState { length, ..old });
        Ok(())
    }

    /// Removes the file and the history of `session`, which is durable after the next sync of the folder.
    pub(super) fn remove(&self, session: SessionId) -> io::Result<()> {
        SegmentFolder::new(&self.disk, session).remove()?;
        self.disk.remove(&session.to_string())?;
        self.expected().remove(&session);
        Ok(())
    }

    fn expected(&self) -> MutexGuard<'_, BTreeMap<SessionId, FileState>> {
        self.expected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn prefix(valid_length: u64) -> Vec<u8> {
    let length = valid_length.to_le_bytes();
    [length, checksum(&length)].concat()
}
