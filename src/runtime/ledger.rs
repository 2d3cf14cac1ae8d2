//! What a validator has signed: for each session the latest version, and the system that it had. So a validator signs one
//! system for each version, and never an earlier version, also after a restart.
//!
//! The ledger is on the validator's own disk, because liars may write to the store. Each session has one slot, which is
//! overwritten in place. A slot lies within one sector.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use crate::ids::{SessionId, SystemVersion};
use crate::protocol::certificate::{Digest, Statement};
use crate::protocol::keys::Hex;
use crate::protocol::timestamp::Timestamp;

const SLOT_BYTES: usize = 128;
/// The file has 32 MiB at most.
const MAX_SLOTS: usize = 1 << 18;

/// Where a ledger is written: a file, or its like in a simulated world.
pub trait Disk: fmt::Debug + Send {
    /// # Errors
    /// Any part of the bytes may have been written.
    fn write(&mut self, offset: usize, bytes: &[u8]) -> io::Result<()>;

    /// Returns when all that was written would outlast the machine.
    ///
    /// # Errors
    /// Any part of it may be lost.
    fn sync(&mut self) -> io::Result<()>;
}

#[derive(Debug)]
pub struct Ledger {
    disk: Box<dyn Disk>,
    /// Each with its slot.
    entries: BTreeMap<SessionId, (usize, Entry)>,
    by_age: BTreeSet<(i64, SessionId)>,
    slots: usize,
    max_slots: usize,
    /// Sessions whose entries the disk may not have yet.
    dirty: BTreeSet<SessionId>,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    session: SessionId,
    version: SystemVersion,
    system: [Digest; 2],
    signed_at: Timestamp,
}

/// No slot is free, and every session in the ledger may still run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the ledger is full of recent sessions")]
pub struct LedgerFull;

impl Disk for File {
    fn write(&mut self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        self.write_all_at(bytes, offset as u64)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()
    }
}

impl Ledger {
    /// Opens the file, or makes it, and locks it for this process.
    ///
    /// # Errors
    /// It cannot be read or written, is damaged, or another process has it.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file =
            File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        file.try_lock()
            .map_err(|_| io::Error::other("another server has it, or it cannot be locked"))?;
        // The process before may have died between its last write and the sync.
        file.sync_all()?;
        File::open(std::path::absolute(path)?.with_file_name("."))?.sync_all()?;
        let mut contents = vec![];
        (&file).take((MAX_SLOTS * SLOT_BYTES) as u64).read_to_end(&mut contents)?;
        Self::from_bytes(Box::new(file), &contents)
    }

    /// The ledger on a disk that holds these bytes.
    ///
    /// # Errors
    /// A slot is not as it was written.
    pub fn from_bytes(disk: Box<dyn Disk>, contents: &[u8]) -> io::Result<Self> {
        let (entries, by_age, dirty) = Default::default();
        let slots = contents.len().div_ceil(SLOT_BYTES);
        let mut ledger = Self { disk, entries, by_age, slots, max_slots: MAX_SLOTS, dirty };
        // A crash may leave a file longer, and its new slots empty. Nothing was signed for those.
        for (slot, bytes) in
            contents.chunks(SLOT_BYTES).enumerate().filter(|it| it.1 != [0; SLOT_BYTES])
        {
            let corrupt =
                || io::Error::other(format!("it is damaged from byte {} on", slot * SLOT_BYTES));
            ledger.insert(slot, Entry::from_bytes(bytes).ok_or_else(corrupt)?);
        }
        Ok(ledger)
    }

    /// Whether the statement contradicts nothing that was signed, and is of no earlier version.
    pub fn allows(&self, statement: &Statement) -> bool {
        self.entries.get(&statement.session_id).is_none_or(|(_, entry)| {
            entry.version < statement.system_version || entry.matches(statement)
        })
    }

    /// Notes a statement, which may be signed after the next [`commit`](Self::commit). A full ledger gives it the slot of
    /// its oldest session, if nothing was signed of that for the `retention`.
    ///
    /// # Errors
    /// [`LedgerFull`].
    pub fn record(
        &mut self,
        statement: &Statement,
        now: Timestamp,
        retention: Duration,
    ) -> Result<(), LedgerFull> {
        let session = statement.session_id;
        let slot = match self.entries.get(&session) {
            Some((_, entry)) if entry.matches(statement) => return Ok(()),
            Some((slot, _)) => *slot,
            None => self.allocate_slot(now, retention)?,
        };
        let (version, system) = (statement.system_version, statement.system_digests());
        self.insert(slot, Entry { session, version, system, signed_at: now });
        self.dirty.insert(session);
        Ok(())
    }

    /// Writes all that was noted, with one sync.
    ///
    /// # Errors
    /// The disk has failed. The next commit writes all of it again.
    pub fn commit(&mut self) -> io::Result<()> {
        if self.dirty.is_empty() {
            return Ok(());
        }
        for (slot, entry) in self.dirty.iter().map(|session| &self.entries[session]) {
            self.disk.write(slot * SLOT_BYTES, &entry.to_bytes())?;
        }
        self.disk.sync()?;
        self.dirty.clear();
        Ok(())
    }

    fn insert(&mut self, slot: usize, entry: Entry) {
        self.remove(entry.session);
        self.entries.insert(entry.session, (slot, entry));
        self.by_age.insert((entry.signed_at.unix_microseconds, entry.session));
    }

    fn remove(&mut self, session: SessionId) {
        if let Some((_, entry)) = self.entries.remove(&session) {
            self.by_age.remove(&(entry.signed_at.unix_microseconds, session));
            self.dirty.remove(&session);
        }
    }

    fn allocate_slot(&mut self, now: Timestamp, retention: Duration) -> Result<usize, LedgerFull> {
        if self.slots < self.max_slots {
            self.slots += 1;
            return Ok(self.slots - 1);
        }
        let (slot, oldest) = self.entries[&self.by_age.first().ok_or(LedgerFull)?.1];
        if now.duration_since(oldest.signed_at) <= retention {
            return Err(LedgerFull);
        }
        self.remove(oldest.session);
        Ok(slot)
    }
}

impl Entry {
    fn matches(&self, statement: &Statement) -> bool {
        (self.version, self.system) == (statement.system_version, statement.system_digests())
    }

    /// The members, then their hash.
    fn to_bytes(self) -> Vec<u8> {
        let Self { session, version, system: [matrix, vector], signed_at } = self;
        let (version, signed_at) =
            (version.0.to_le_bytes(), signed_at.unix_microseconds.to_le_bytes());
        let mut bytes =
            [&session.bits().to_le_bytes()[..], &version, &matrix.0, &vector.0, &signed_at]
                .concat();
        bytes.extend(*blake3::hash(&bytes).as_bytes());
        bytes
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (session, rest) = bytes.split_first_chunk()?;
        let (version, rest) = rest.split_first_chunk()?;
        let (matrix, rest) = rest.split_first_chunk()?;
        let (vector, rest) = rest.split_first_chunk()?;
        let entry = Self {
            session: SessionId::from_bits(u128::from_le_bytes(*session)),
            version: SystemVersion(u64::from_le_bytes(*version)),
            system: [Hex(*matrix), Hex(*vector)],
            signed_at: Timestamp { unix_microseconds: i64::from_le_bytes(*rest.first_chunk()?) },
        };
        (entry.to_bytes() == bytes).then_some(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statement(session: u128, version: u64, system: u8) -> Statement {
        Statement {
            validators_digest: Hex([0; 32]),
            session_id: SessionId::from_bits(session),
            system_version: SystemVersion(version),
            matrix_digest: Hex([0; 32]),
            vector_digest: Hex([system; 32]),
            solution_digest: Hex([0; 32]),
            unknowns: 1,
            residual_norm_bound: 0.0,
            relative_residual_bound: 0.0,
            nonce: String::new(),
        }
    }

    fn record(
        ledger: &mut Ledger,
        session: u128,
        version: u64,
        second: i64,
    ) -> Result<(), LedgerFull> {
        let now = Timestamp { unix_microseconds: second * 1_000_000 };
        ledger.record(&statement(session, version, 1), now, Duration::from_secs(10))
    }

    #[test]
    fn conflicting_and_older_statements_are_rejected_after_restart() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut ledger = Ledger::open(file.path()).unwrap();
        record(&mut ledger, 7, 5, 0).unwrap();
        // A disk that takes nothing for a while.
        let disk = std::mem::replace(&mut ledger.disk, Box::new(File::open(file.path()).unwrap()));
        assert!(ledger.commit().is_err());
        ledger.disk = disk;
        ledger.commit().unwrap();
        drop(ledger);
        let ledger = Ledger::open(file.path()).unwrap();
        let allowed = [(5, 1), (6, 2), (5, 2), (4, 1)]
            .map(|(version, system)| ledger.allows(&statement(7, version, system)));
        assert_eq!(allowed, [true, true, false, false]);
        for offset in 0..SLOT_BYTES {
            let mut contents = std::fs::read(file.path()).unwrap();
            contents[offset] ^= 1;
            assert!(Ledger::from_bytes(Box::new(file.reopen().unwrap()), &contents).is_err());
        }
    }

    #[test]
    fn full_ledger_reuses_only_expired_slots() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut ledger = Ledger { max_slots: 2, ..Ledger::open(file.path()).unwrap() };
        for (session, version, second) in [(1, 1, 0), (2, 1, 1), (1, 2, 5)] {
            record(&mut ledger, session, version, second).unwrap();
        }
        assert_eq!(record(&mut ledger, 3, 1, 11), Err(LedgerFull));
        record(&mut ledger, 3, 1, 12).unwrap();
        ledger.commit().unwrap();
        drop(ledger);
        let ledger = Ledger::open(file.path()).unwrap();
        assert_eq!(
            [1, 2, 3].map(|session| ledger.allows(&statement(session, 0, 1))),
            [false, true, false]
        );
        assert_eq!(ledger.slots, 2);
    }
}
