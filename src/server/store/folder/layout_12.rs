//! Upgrades a folder of layout 12, which has one file per session, and no journal.
//!
//! The upgrade copies all sessions into a journal, and changes no other file. The version that wrote the
//! folder ignores that journal, so it still opens the folder after a kill or on a full disk, and the next
//! attempt starts again. Once the caller has replaced the folder's mark, the checkpoints in the journal
//! supersede the old files, and an ordinary compaction replaces them.
//!
//! An old file starts with a header that has its synced length and its epoch. Each record follows with a
//! header that has its length and its number, and ends with [`END_MARKER`]. The first is the checkpoint.

use std::{fs, io};

use weir_policy::ids::SessionId;

use super::FEEDS;
use super::disk::{Disk, is_full};
use super::entry::{CHECKSUM_BYTES, Change, Entry, verified};
use super::journal::Journal;
use crate::StorageError;

pub(super) const LAYOUT: u8 = 12;

/// The number of the journal that the upgrade writes. No folder starts with it, so the upgrade never takes
/// other data for its own earlier attempt, not even if the mark of a later folder has been edited.
const JOURNAL: u64 = 1 << 32;

const HEADER_BYTES: usize = 2 * 8 + CHECKSUM_BYTES;
const END_MARKER: u8 = 0xff;

/// Why a file has no further record.
#[derive(PartialEq, Eq)]
enum End {
    /// The file ends, or a crash has interrupted an append, which can leave zeros.
    Unwritten,
    Damaged,
}

/// Durably copies the sessions and the feeds of a locked folder. O(stored bytes).
///
/// # Errors
/// Fails if the disk has no room for a second copy of them. The folder is then as it was.
pub(super) fn copy_into_journals(store: &Disk) -> Result<(), StorageError> {
    let feeds = Disk::new(store.path(FEEDS));
    let disks = Vec::from_iter([store, &feeds].into_iter().filter(|disk| disk.folder().exists()));
    disks.iter().copied().try_for_each(check_has_no_journal)?;

    disks.iter().copied().try_for_each(copy_sessions).map_err(|error| {
        for disk in &disks {
            // A journal that stays only takes space.
            drop(Journal::remove(disk, JOURNAL));
        }
        let hint = if is_full(&error) { "; free as much space as the folder takes" } else { "" };
        StorageError::new(format!(
            "cannot upgrade the store folder from format {LAYOUT}, so it is unchanged: {error}{hint}"
        ))
    })
}

fn check_has_no_journal(disk: &Disk) -> Result<(), StorageError> {
    let names = disk.names().map_err(StorageError::new)?;
    let mut journals = names.iter().filter_map(|name| Journal::number_of(name));
    if disk.path("manifest").exists() || journals.any(|number| number != JOURNAL) {
        return Err(StorageError::new(format!(
            "the file `format` in the store folder says {LAYOUT}, but the folder has the files of a \
             later format; put the original file back"
        )));
    }
    Ok(())
}

fn copy_sessions(disk: &Disk) -> io::Result<()> {
    Journal::remove(disk, JOURNAL)?;
    let mut journal = Journal::create(disk, JOURNAL)?;

    for name in disk.names()? {
        let Ok(session) = name.parse() else { continue };
        let file = fs::read(disk.path(&name))?;
        let entries = read_entries(session, &file);
        let bytes = entries.iter().map(|entry| entry.header.entry_bytes()).sum();
        journal.reserve(disk, entries.len(), bytes)?;
        journal.append(disk, &entries)?;
    }
    journal.sync(disk)
}

/// Converts the intact records of an old file. A damaged session stays damaged.
fn read_entries(session: SessionId, file: &[u8]) -> Vec<Entry<'_>> {
    let Ok((synced_length, epoch, mut rest)) = split_header(file) else {
        return vec![Entry::new(session, Change::Checkpoint { epoch: 0 }, &[])];
    };

    let mut entries = vec![];
    let end = loop {
        let (number, record, after) = match split_record(rest) {
            Ok(parts) => parts,
            Err(end) => break end,
        };
        let change = if entries.is_empty() {
            Change::Checkpoint { epoch }
        } else {
            Change::Updates { number }
        };
        entries.push(Entry::new(session, change, record));
        rest = after;
    };

    let intact_length = (file.len() - rest.len()) as u64;
    if entries.is_empty() {
        // No reader accepts an empty checkpoint.
        entries.push(Entry::new(session, Change::Checkpoint { epoch }, &[]));
    } else if end == End::Damaged || intact_length < synced_length {
        entries.push(Entry::damage(session));
    }
    entries
}

/// Returns the number and the contents of the first record in `bytes`, and the bytes that follow it.
fn split_record(bytes: &[u8]) -> Result<(u64, &[u8], &[u8]), End> {
    let (length, number, rest) = split_header(bytes)?;
    if length >= rest.len() as u64 {
        return Err(End::Unwritten);
    }
    let (record, rest) = rest.split_at(length as usize);
    if rest[0] == END_MARKER { Ok((number, record, &rest[1..])) } else { Err(end_at(rest)) }
}

/// Returns the two fields of the header at the start of `bytes`, and the bytes that follow it.
fn split_header(bytes: &[u8]) -> Result<(u64, u64, &[u8]), End> {
    let (header, rest) = bytes.split_at_checked(HEADER_BYTES).ok_or(End::Unwritten)?;
    let fields = verified(header).ok_or_else(|| end_at(&bytes[HEADER_BYTES - 1..]))?;
    let field =
        |offset: usize| u64::from_le_bytes(std::array::from_fn(|byte| fields[offset + byte]));
    Ok((field(0), field(8), rest))
}

/// Classifies the `tail` of a file, from the last byte of an invalid header or record on.
fn end_at(tail: &[u8]) -> End {
    if tail.iter().all(|byte| *byte == 0) { End::Unwritten } else { End::Damaged }
}
