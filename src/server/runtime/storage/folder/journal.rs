//! A journal holds the entries of all sessions in the order of their commits. A commit takes one sync.
//!
//! `journal-N` has the entries. After each sync, their headers are copied to `journal-N.index`, which
//! is not synced. The copy serves two purposes:
//!
//! - An entry up to the last one in the index was durable, so a wrong checksum means damage. A later
//!   entry with a wrong checksum is a write that a crash interrupted, and ends the journal.
//! - If one of the files is damaged, the other still says where each entry is and whose it is. The
//!   damage therefore affects only the sessions whose records it hits.
//!
//! After a compaction, the index is renamed to `journal-N.retired`, and only then are the files removed.
//! A crash therefore never leaves one of them to be replayed without the other.

use std::collections::BTreeMap;
use std::io;

use weir_policy::ids::SessionId;

use super::disk::{Disk, read_available};
use super::entry::{Change, Entry, Header};
use super::reserved_file::ReservedFile;

/// Space in both files that only acquisitions and deletions may use: about 1,300 of them. On a full
/// disk, sessions can then still be restored and deleted.
const EMERGENCY_BYTES: u64 = 64 << 10;

pub(super) struct Journal {
    number: u64,
    entries: ReservedFile,
    index: ReservedFile,
    /// The entries of each session that are not obsolete, in order. No list is empty.
    sessions: BTreeMap<SessionId, Vec<Location>>,
    /// Whether an interrupted write may have left something after the last entry.
    has_tail: bool,
    /// The session whose entry a crash has left incomplete, if its header is readable.
    interrupted: Option<SessionId>,
}

struct Location {
    header: Header,
    offset: u64,
}

impl Journal {
    /// Returns the number of the journal to which the file `name` belongs, if any.
    pub(super) fn number_of(name: &str) -> Option<u64> {
        let number = name.strip_prefix("journal-")?;
        number.strip_suffix(".index").unwrap_or(number).parse().ok()
    }

    /// Returns the number of the journal that the file `name` marks as retired, if any.
    pub(super) fn retired_by(name: &str) -> Option<u64> {
        name.strip_prefix("journal-")?.strip_suffix(".retired")?.parse().ok()
    }

    /// Durably creates an empty journal, with its emergency space.
    pub(super) fn create(disk: &Disk, number: u64) -> io::Result<Self> {
        let mut journal = Self::open(disk, number)?;
        if let Err(error) = journal.reserve(disk, 0, 0).and_then(|()| disk.sync_folder()) {
            journal.remove_empty(disk)?;
            return Err(error);
        }
        Ok(journal)
    }

    /// Opens the journal of an earlier process, and locates its entries. O(entries).
    ///
    /// # Errors
    /// Fails if an entry is damaged in both files, because its session is then unknown.
    pub(super) fn recover(disk: &Disk, number: u64) -> io::Result<Self> {
        let mut journal = Self::open(disk, number)?;
        journal.has_tail = true;

        // These entries were durable. A header that is damaged in the index is read from the entries.
        for copy in journal.read_index()? {
            let header = match copy {
                Some(header) => header,
                None => {
                    journal.read_next_header()?.ok_or_else(|| journal.unattributable_damage())?
                }
            };
            journal.accept(header);
        }

        // Any further entries count only up to the first incomplete one.
        while let Some(header) = journal.read_next_header()? {
            if !journal.is_next_entry_complete(header)? {
                journal.interrupted = Some(header.session);
                break;
            }
            journal.accept(header);
        }

        // The earlier process may have died before it synced these entries, or the names of the files.
        disk.sync(journal.entries.file())?;
        disk.sync_folder()?;
        Ok(journal)
    }

    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Returns the size of all entries in bytes, including the obsolete ones.
    pub(super) fn bytes(&self) -> u64 {
        self.entries.end()
    }

    pub(super) fn interrupted(&self) -> Option<SessionId> {
        self.interrupted
    }

    /// Returns whether another process has removed, replaced or shortened the file of entries.
    pub(super) fn was_changed(&self, disk: &Disk) -> bool {
        self.entries.was_changed(disk)
    }

    /// Returns each session that has entries, in ascending order, with its first change that is not obsolete.
    pub(super) fn sessions(&self) -> impl Iterator<Item = (SessionId, Change)> {
        self.sessions.iter().map(|(session, locations)| (*session, locations[0].header.change))
    }

    /// Returns the first change of `session` that is not obsolete.
    pub(super) fn first_change(&self, session: SessionId) -> Option<Change> {
        self.sessions.get(&session).map(|locations| locations[0].header.change)
    }

    /// Appends the entries of `session` to `bytes`. A damaged record keeps its wrong checksum.
    pub(super) fn read(&self, session: SessionId, bytes: &mut Vec<u8>) -> io::Result<()> {
        for location in self.sessions.get(&session).into_iter().flatten() {
            self.read_entry(location, bytes)?;
        }
        Ok(())
    }

    /// Allocates space for `count` further entries of `bytes` in total, beside the emergency space.
    pub(super) fn reserve(&mut self, disk: &Disk, count: usize, bytes: u64) -> io::Result<()> {
        self.entries.reserve(disk, bytes + EMERGENCY_BYTES)?;
        self.index.reserve(disk, (count * Header::BYTES) as u64 + EMERGENCY_BYTES)
    }

    /// Allocates space for `count` acquisitions or deletions, which may be the emergency space.
    pub(super) fn reserve_headers(&mut self, disk: &Disk, count: usize) -> io::Result<()> {
        let bytes = (count * Header::BYTES) as u64;
        self.entries.reserve(disk, bytes)?;
        self.index.reserve(disk, bytes)
    }

    /// Appends `entries` durably. After a failure, a recovery may still find them, unless a later call
    /// has erased them.
    pub(super) fn append(&mut self, disk: &Disk, entries: &[Entry]) -> io::Result<()> {
        if self.has_tail {
            // The index goes first, or a crash could leave it with entries that look damaged.
            self.index.erase_tail(disk)?;
            self.entries.erase_tail(disk)?;
        }

        let mut encoded = vec![];
        let mut headers = vec![];
        for entry in entries {
            let start = headers.len();
            entry.header.encode(&mut headers);
            encoded.extend(&headers[start..]);
            encoded.extend(entry.record);
        }

        self.has_tail = true;
        self.entries.write(disk, &encoded)?;
        disk.sync(self.entries.file())?;
        self.index.write(disk, &headers)?;
        self.has_tail = false;

        for entry in entries {
            self.accept(entry.header);
        }
        Ok(())
    }

    /// Removes a journal without entries. Its number may be used again.
    pub(super) fn remove_empty(self, disk: &Disk) -> io::Result<()> {
        disk.remove(self.index.name())?;
        disk.remove(self.entries.name())
    }

    /// Removes a compacted journal, after the earlier changes of the folder have become durable.
    pub(super) fn retire(&self, disk: &Disk) -> io::Result<()> {
        disk.sync_folder()?;
        disk.rename(self.index.name(), &retired_name(self.number))?;
        Self::remove_retired(disk, self.number)
    }

    /// Removes the files of a retired journal. The one that marks it as retired goes last.
    pub(super) fn remove_retired(disk: &Disk, number: u64) -> io::Result<()> {
        disk.sync_folder()?;
        disk.remove(&index_name(number))?;
        disk.remove(&entries_name(number))?;

        disk.sync_folder()?;
        disk.remove(&retired_name(number))
    }

    fn open(disk: &Disk, number: u64) -> io::Result<Self> {
        Ok(Self {
            number,
            entries: ReservedFile::open(disk, entries_name(number))?,
            index: ReservedFile::open(disk, index_name(number))?,
            sessions: BTreeMap::new(),
            has_tail: false,
            interrupted: None,
        })
    }

    /// Adds the entry that follows the last one.
    fn accept(&mut self, header: Header) {
        let locations = self.sessions.entry(header.session).or_default();
        if header.change.supersedes() {
            locations.clear();
        }
        locations.push(Location { header, offset: self.entries.end() });

        self.entries.accept(header.entry_bytes());
        self.index.accept(Header::BYTES as u64);
    }

    /// Returns the headers of the index, up to the last one that is intact.
    fn read_index(&self) -> io::Result<Vec<Option<Header>>> {
        let mut bytes = vec![0; self.index.length() as usize];
        read_available(self.index.file(), 0, &mut bytes)?;

        let (slots, _) = bytes.as_chunks();
        let mut headers = Vec::from_iter(slots.iter().map(Header::decode));
        let count = headers.iter().rposition(Option::is_some).map_or(0, |last| last + 1);
        headers.truncate(count);
        Ok(headers)
    }

    fn read_next_header(&self) -> io::Result<Option<Header>> {
        let mut bytes = [0; Header::BYTES];
        read_available(self.entries.file(), self.entries.end(), &mut bytes)?;
        Ok(Header::decode(&bytes))
    }

    fn is_next_entry_complete(&self, header: Header) -> io::Result<bool> {
        let offset = self.entries.end();
        if header.entry_bytes() > self.entries.length().saturating_sub(offset) {
            return Ok(false);
        }

        let mut bytes = vec![];
        self.read_entry(&Location { header, offset }, &mut bytes)?;
        Ok(header.matches(&bytes[Header::BYTES..]))
    }

    fn read_entry(&self, location: &Location, bytes: &mut Vec<u8>) -> io::Result<()> {
        location.header.encode(bytes);

        let start = bytes.len();
        bytes.resize(start + location.header.record_bytes as usize, 0);
        let offset = location.offset + Header::BYTES as u64;
        read_available(self.entries.file(), offset, &mut bytes[start..])
    }

    fn unattributable_damage(&self) -> io::Error {
        io::Error::other(format!(
            "`{}` and `{}` in the store folder are damaged at the same entry, so any session may \
             have lost updates; move the folder away, and restore a backup",
            self.entries.name(),
            self.index.name(),
        ))
    }
}

fn entries_name(number: u64) -> String {
    format!("journal-{number}")
}

fn index_name(number: u64) -> String {
    format!("journal-{number}.index")
}

fn retired_name(number: u64) -> String {
    format!("journal-{number}.retired")
}
