//! A journal holds the entries of all sessions in the order of their commits. A commit takes one sync.
//!
//! `journal-N` has the entries. After each sync, their headers are copied to `journal-N.index`, which
//! is not synced. The copy serves two purposes:
//!
//! - An entry up to the last one in the index was durable, so a wrong checksum means damage. The index
//!   can lag or be lost, so the manifest and the start of a later commit prove the same. Any other
//!   entry with a wrong checksum is a write that a crash interrupted, and ends the journal.
//! - If one of the files is damaged, the other still says where each entry is and whose it is. The
//!   damage therefore affects only the sessions whose records it hits.
//!
//! The records of a deleted session are overwritten with zeros. Their headers stay, so to a recovery
//! they are damaged entries that the deletion supersedes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;

use weir_policy::ids::SessionId;

use super::disk::{Disk, read_available};
use super::entry::{Change, Entry, Header};
use super::manifest::Manifest;
use super::reserved_file::ReservedFile;

/// Space in both files for about 1,300 deletions, so that sessions can be deleted on a full disk.
/// Acquisitions use it only if the folder has no epoch floor.
const EMERGENCY_BYTES: u64 = 64 << 10;

pub(super) struct Journal {
    number: u64,
    entries: ReservedFile,
    index: ReservedFile,
    /// The entries of each session that are not obsolete, in order. No list is empty.
    sessions: BTreeMap<SessionId, Vec<Location>>,
    /// The entries of each session that a later checkpoint or deletion has made obsolete.
    obsolete: BTreeMap<SessionId, Vec<Location>>,
    /// Whether an interrupted write may have left something after the last entry.
    has_tail: bool,
    /// The session whose entry a crash has left incomplete, if its header is readable.
    interrupted: Option<SessionId>,
}

#[derive(Clone)]
struct Location {
    header: Header,
    offset: u64,
}

impl Location {
    /// Appends the entry to `bytes`. A damaged record keeps its wrong checksum.
    fn read(&self, file: &File, bytes: &mut Vec<u8>) -> io::Result<()> {
        self.header.encode(bytes);

        let start = bytes.len();
        bytes.resize(start + self.header.record_bytes as usize, 0);
        read_available(file, self.offset + Header::BYTES as u64, &mut bytes[start..])
    }
}

/// The entries that one session has in a journal. They stay readable after the journal is removed.
pub(super) struct JournalEntries {
    file: File,
    locations: Vec<Location>,
}

impl JournalEntries {
    pub(super) fn bytes(&self) -> u64 {
        self.locations.iter().map(|location| location.header.entry_bytes()).sum()
    }

    pub(super) fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![];
        for location in &self.locations {
            location.read(&self.file, &mut bytes)?;
        }
        Ok(bytes)
    }
}

impl Journal {
    /// Returns the number of the journal to which the file `name` belongs, if any.
    pub(super) fn number_of(name: &str) -> Option<u64> {
        let number = name.strip_prefix("journal-")?;
        number.strip_suffix(".index").unwrap_or(number).parse().ok()
    }

    /// Returns the number of the journal that the file `name` marks as compacted, if any. Only layout 16
    /// has such files, which the manifest replaces.
    pub(super) fn retired_by(name: &str) -> Option<u64> {
        name.strip_prefix("journal-")?.strip_suffix(".retired")?.parse().ok()
    }

    /// Durably creates an empty journal, with its emergency space.
    pub(super) fn create(disk: &Disk, number: u64) -> io::Result<Self> {
        let mut journal = Self::open(disk, number)?;
        // The manifest may list the files of an earlier attempt.
        let is_new = journal.entries.length() == 0;

        let created = journal
            .reserve(disk, 0, 0)
            .and_then(|()| journal.sync(disk))
            .and_then(|()| disk.sync_folder());
        if created.is_err() && is_new {
            Self::remove(disk, number)?;
        }
        created.map(|()| journal)
    }

    /// Opens the journal of an earlier process, and locates its entries. O(entries).
    ///
    /// # Errors
    /// Fails if a durable entry may be lost in both files, because its session is then unknown.
    pub(super) fn recover(disk: &Disk, number: u64, manifest: &Manifest) -> io::Result<Self> {
        let mut missing = vec![entries_name(number), index_name(number)];
        missing.retain(|name| !disk.path(name).exists());

        let mut journal = Self::open(disk, number)?;
        journal.has_tail = true;
        let listed_bytes = manifest.journals.get(&number).copied();
        let needs_clean_end = match listed_bytes {
            Some(_) => manifest.is_active(number) && journal.index.length() == 0,
            None => missing.contains(&index_name(number)) && journal.entries.length() > 0,
        };

        // Without the index, nothing tells an interrupted last write from a damaged one.
        let is_whole = journal.accept_indexed()?
            && journal.accept_unindexed(listed_bytes.unwrap_or(0))?
            && (!needs_clean_end || journal.ends_with_zeros()?);
        if !is_whole {
            // The next attempt must find the folder as this one did.
            missing.iter().try_for_each(|name| disk.remove(name))?;
            return Err(lost_journal(&format!("`journal-{number}` and its index are")));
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
            location.read(self.entries.file(), bytes)?;
        }
        Ok(())
    }

    /// Returns the current entries of `session` without reading them, if it has any.
    pub(super) fn entries_of(&self, session: SessionId) -> io::Result<Option<JournalEntries>> {
        let Some(locations) = self.sessions.get(&session) else { return Ok(None) };
        let file = self.entries.file().try_clone()?;
        Ok(Some(JournalEntries { file, locations: locations.clone() }))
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

    /// Appends `entries` durably.
    ///
    /// # Errors
    /// If a recovery may still find some of them, the error has the kind `Other`, whatever its cause.
    pub(super) fn append(&mut self, disk: &Disk, entries: &[Entry]) -> io::Result<()> {
        if self.has_tail {
            self.erase_tail(disk)?;
        }

        let mut encoded = vec![];
        let mut headers = vec![];
        for (position, entry) in entries.iter().enumerate() {
            let start = headers.len();
            Header { starts_commit: position == 0, ..entry.header }.encode(&mut headers);
            encoded.extend(&headers[start..]);
            encoded.extend(entry.record);
        }

        self.has_tail = true;
        if let Err(error) = self.write_tail(disk, &encoded, &headers) {
            let is_unwritten = matches!(self.read_next_header(), Ok(None));
            let is_undone = is_unwritten || self.erase_tail(disk).is_ok();
            return Err(if is_undone { error } else { io::Error::other(error) });
        }
        self.has_tail = false;

        for entry in entries {
            self.accept(entry.header);
        }
        Ok(())
    }

    /// Overwrites all records of `session`, whose deletion must be durable. O(its records).
    ///
    /// It takes no sync: if a loss of power brings them back, the next start compacts the journal.
    pub(super) fn erase(&self, disk: &Disk, session: SessionId) -> io::Result<()> {
        let locations = self.obsolete.get(&session).into_iter().chain(self.sessions.get(&session));
        for Location { header, offset } in locations.flatten() {
            let record = offset + Header::BYTES as u64..offset + header.entry_bytes();
            self.entries.write_zeros(disk, record)?;
        }
        Ok(())
    }

    /// Makes both files durable, so that the manifest can list the journal as active. No crash can
    /// leave either empty afterward.
    pub(super) fn sync(&mut self, disk: &Disk) -> io::Result<()> {
        self.reserve_headers(disk, 1)?;
        disk.sync(self.entries.file())?;
        disk.sync(self.index.file())
    }

    /// Removes the files of a journal that is empty or compacted.
    pub(super) fn remove(disk: &Disk, number: u64) -> io::Result<()> {
        disk.remove(&index_name(number))?;
        disk.remove(&entries_name(number))
    }

    fn open(disk: &Disk, number: u64) -> io::Result<Self> {
        Ok(Self {
            number,
            entries: ReservedFile::open(disk, entries_name(number))?,
            index: ReservedFile::open(disk, index_name(number))?,
            sessions: BTreeMap::new(),
            obsolete: BTreeMap::new(),
            has_tail: false,
            interrupted: None,
        })
    }

    fn write_tail(&mut self, disk: &Disk, entries: &[u8], headers: &[u8]) -> io::Result<()> {
        self.entries.write(disk, entries)?;
        disk.sync(self.entries.file())?;
        self.index.write(disk, headers)
    }

    fn erase_tail(&mut self, disk: &Disk) -> io::Result<()> {
        // The index goes first, or a crash could leave it with entries that look damaged.
        self.index.erase_tail(disk)?;
        self.entries.erase_tail(disk)
    }

    /// Adds the entry that follows the last one.
    fn accept(&mut self, header: Header) {
        let locations = self.sessions.entry(header.session).or_default();
        if header.change.supersedes() && !locations.is_empty() {
            self.obsolete.entry(header.session).or_default().append(locations);
        }
        locations.push(Location { header, offset: self.entries.end() });

        self.entries.accept(header.entry_bytes());
        self.index.accept(Header::BYTES as u64);
    }

    /// Adds the entries in the index. A header that is damaged there is read from the entries. Returns
    /// `false` if it is damaged in both.
    fn accept_indexed(&mut self) -> io::Result<bool> {
        for copy in self.read_index()? {
            let header = if copy.is_some() { copy } else { self.read_next_header()? };
            let Some(header) = header else { return Ok(false) };
            self.accept(header);
        }
        Ok(true)
    }

    /// Adds the further entries, up to an interrupted write. Returns `false` if they end before the last
    /// commit, or before the `listed_bytes` of the manifest.
    fn accept_unindexed(&mut self, listed_bytes: u64) -> io::Result<bool> {
        let last_commit = self.bytes() + last_commit_in(&self.entries.read_tail()?);
        let durable_bytes = listed_bytes.max(last_commit);

        while let Some(header) = self.read_next_header()? {
            if self.bytes() >= durable_bytes && !self.is_next_entry_complete(header)? {
                self.interrupted = Some(header.session);
                break;
            }
            self.accept(header);
        }
        Ok(self.bytes() >= durable_bytes)
    }

    /// Returns whether the entries are followed by their reserved space, and by nothing else.
    fn ends_with_zeros(&self) -> io::Result<bool> {
        let tail = self.entries.read_tail()?;
        Ok(!tail.is_empty() && tail.iter().all(|byte| *byte == 0))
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
        Location { header, offset }.read(self.entries.file(), &mut bytes)?;
        Ok(header.matches(&bytes[Header::BYTES..]))
    }
}

/// Returns the error for damage that cannot be attributed to sessions. `subject` ends with its verb.
pub(super) fn lost_journal(subject: &str) -> io::Error {
    io::Error::other(format!(
        "{subject} missing or damaged in the store folder, so any session may have lost updates; \
         put the files back, or move the folder away and restore a backup"
    ))
}

/// Returns the offset of the last header in `bytes` that starts a commit, or 0. It tries every offset,
/// because a damaged header hides where the next entry is.
fn last_commit_in(bytes: &[u8]) -> u64 {
    let starts_commit = |window: &[u8]| {
        window.first_chunk().and_then(Header::decode).is_some_and(|header| header.starts_commit)
    };
    bytes.windows(Header::BYTES).rposition(starts_commit).unwrap_or(0) as u64
}

fn entries_name(number: u64) -> String {
    format!("journal-{number}")
}

fn index_name(number: u64) -> String {
    format!("journal-{number}.index")
}
