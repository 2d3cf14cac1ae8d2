//! The files into which journals are compacted: one for each session, named by its ID.
//!
//! A file starts with its valid length, and continues with entries. The length changes only after the
//! entries are durable. So anything beyond it is ignored, and anything wrong before it is damage.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use weir_policy::ids::SessionId;

use super::disk::{Disk, read_available};
use super::entry::{CHECKSUM_BYTES, Replay, checksum, verified};

/// Size of the valid length at the start of a file, with its checksum.
const PREFIX_BYTES: usize = 8 + CHECKSUM_BYTES;

/// The expected length of a file that was modified externally. No file has it.
const MODIFIED: u64 = u64::MAX;

/// The sessions' files. One thread may write them while another reads them.
pub(super) struct SessionFiles {
    disk: Disk,
    /// The valid length of each file as this process last saw it, to detect external modification.
    /// The lock is held while a valid length is read or changed, but never during a sync.
    lengths: Mutex<BTreeMap<SessionId, u64>>,
}

impl SessionFiles {
    pub(super) fn new(disk: Disk) -> Self {
        Self { disk, lengths: Mutex::default() }
    }

    /// Returns the sessions that have a file, in no particular order.
    pub(super) fn list(&self) -> io::Result<Vec<SessionId>> {
        Ok(self.disk.names()?.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Returns whether the file of `session` exists, and is as long as this process has left it.
    pub(super) fn is_complete(&self, session: SessionId) -> bool {
        let lengths = self.lengths();
        let expected = lengths.get(&session).copied().unwrap_or(0);
        let metadata = fs::metadata(self.disk.path(&session.to_string()));
        metadata.is_ok_and(|metadata| metadata.len() >= expected)
    }

    /// Replays the file of `session`. Returns `None` if there is none.
    pub(super) fn read(&self, session: SessionId) -> io::Result<Option<Replay>> {
        let mut lengths = self.lengths();
        let Some(file) = self.disk.open(&session.to_string())? else { return Ok(None) };
        let length = read_valid_length(&file)?;
        let expected = length.map(|length| *lengths.entry(session).or_insert(length));
        drop(lengths);

        let mut replay = Replay::default();
        match length {
            Some(length) if Some(length) == expected => {
                let mut entries = vec![0; length as usize - PREFIX_BYTES];
                read_available(&file, PREFIX_BYTES as u64, &mut entries)?;
                replay.apply(&entries);
            }
            _ => replay.mark_damaged(),
        }
        Ok(Some(replay))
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

        let mut lengths = self.lengths();
        self.disk.install(&name)?;
        lengths.insert(session, length);
        Ok(())
    }

    /// Durably appends the entries that `read_entries` provides. A file without a valid length stays
    /// as it is, because no entry could make its session readable. A missing one is created empty, so
    /// that its session is still reported as damaged.
    pub(super) fn append(
        &self,
        session: SessionId,
        read_entries: impl FnOnce(&mut Vec<u8>) -> io::Result<()>,
    ) -> io::Result<()> {
        let file = self.disk.open_or_create(&session.to_string())?;
        let Some(old_length) = read_valid_length(&file)? else { return Ok(()) };

        let mut entries = vec![];
        read_entries(&mut entries)?;
        self.disk.write(&file, old_length, &entries)?;
        self.disk.sync(&file)?;

        let new_length = old_length + entries.len() as u64;
        let mut lengths = self.lengths();
        self.disk.write(&file, 0, &prefix(new_length))?;
        let expected = lengths.entry(session).or_insert(old_length);
        *expected = if *expected == old_length { new_length } else { MODIFIED };
        drop(lengths);

        self.disk.sync(&file)
    }

    /// Removes the file of `session`, which is durable after the next sync of the folder.
    pub(super) fn remove(&self, session: SessionId) -> io::Result<()> {
        self.disk.remove(&session.to_string())?;
        self.lengths().remove(&session);
        Ok(())
    }

    fn lengths(&self) -> MutexGuard<'_, BTreeMap<SessionId, u64>> {
        self.lengths.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn prefix(valid_length: u64) -> Vec<u8> {
    let length = valid_length.to_le_bytes();
    [length, checksum(&length)].concat()
}

/// Returns `None` if the valid length is damaged, or if the file is shorter.
fn read_valid_length(file: &File) -> io::Result<Option<u64>> {
    let mut prefix = [0; PREFIX_BYTES];
    read_available(file, 0, &mut prefix)?;

    let possible = PREFIX_BYTES as u64..=file.metadata()?.len();
    let length = verified(&prefix).and_then(|bytes| bytes.try_into().ok()).map(u64::from_le_bytes);
    Ok(length.filter(|length| possible.contains(length)))
}
