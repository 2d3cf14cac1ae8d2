//! A validator's durable record of the latest version and system digests that it has signed for
//! each session.
//!
//! The ledger ensures that a validator signs only one system per version and never an earlier
//! version, even after a restart. It is on the validator's own disk, because Byzantine nodes can
//! write to the shared store. Each session has one slot, which is overwritten in place and never
//! crosses a sector boundary.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::values::keys::Hex;
use weir_protocol::values::timestamp::Timestamp;
use weir_protocol::verification::certificate::{Digest, Statement};

const SLOT_BYTES: usize = 128;
/// The first byte of each slot. It is independent of the store's format, because a ledger must
/// outlive any store.
const FORMAT_VERSION: u8 = 1;
/// Maximum number of sessions in a validator's ledger of signed versions. Each takes one fixed-size
/// slot, so this limits the file to 32 MiB.
const MAX_SLOTS: usize = 1 << 18;

/// The file or simulated disk that holds a validator's ledger, the durable record of what it has
/// signed.
pub trait Disk: fmt::Debug + Send {
    /// Writes `bytes` at `offset`.
    ///
    /// # Errors
    /// On failure, any part of `bytes` may have been written.
    fn write(&mut self, offset: usize, bytes: &[u8]) -> io::Result<()>;

    /// Blocks until all previous writes are durable.
    ///
    /// # Errors
    /// On failure, any of those writes may be lost.
    fn sync(&mut self) -> io::Result<()>;
}

/// A validator's on-disk record of the latest system version and digests that it has signed for
/// each session. It prevents signing an earlier version or a conflicting system, even after a
/// restart.
#[derive(Debug)]
pub struct Ledger {
    disk: Box<dyn Disk>,
    /// For each session, its slot index in the ledger file and the latest version and digests that
    /// the validator has signed.
    entries: BTreeMap<SessionId, (usize, Entry)>,
    /// The sessions by the time of their last signature, in Unix microseconds.
    by_age: BTreeSet<(i64, SessionId)>,
    /// The number of slots that have been allocated.
    slots: usize,
    max_slots: usize,
    /// Sessions whose latest signed version has been recorded in memory but may not be synced to
    /// the ledger file yet.
    dirty: BTreeSet<SessionId>,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    session: SessionId,
    version: SystemVersion,
    system: [Digest; 2],
    signed_at: Timestamp,
}

/// The error returned when a validator's ledger of signed versions has no free slot for a new
/// session, and every session in it may still be running.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the ledger is full, so this validator signs for no new session until an entry expires; wait, \
     or open fewer sessions with `swarm_enabled`, but do not delete the ledger"
)]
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
    /// Opens or creates the ledger file and locks it exclusively.
    ///
    /// # Errors
    /// Fails if the file cannot be read or written, or is corrupt. The kind is `WouldBlock` if another
    /// process has locked it.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file =
            File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        file.try_lock().map_err(|_| {
            let reason = "cannot lock the ledger; another server may be using it";
            io::Error::new(io::ErrorKind::WouldBlock, reason)
        })?;

        // The previous process may have crashed between its last write and the sync.
        file.sync_all()?;
        File::open(std::path::absolute(path)?.with_file_name("."))?.sync_all()?;

        let mut contents = vec![];
        (&file).take((MAX_SLOTS * SLOT_BYTES) as u64).read_to_end(&mut contents)?;
        Self::from_bytes(Box::new(file), &contents)
    }

    /// Loads a ledger from `contents`, the current bytes of `disk`.
    ///
    /// # Errors
    /// Fails if a slot's format version or checksum does not match.
    pub fn from_bytes(disk: Box<dyn Disk>, contents: &[u8]) -> io::Result<Self> {
        let mut ledger = Self {
            disk,
            entries: BTreeMap::new(),
            by_age: BTreeSet::new(),
            slots: contents.len().div_ceil(SLOT_BYTES),
            max_slots: MAX_SLOTS,
            dirty: BTreeSet::new(),
        };

        for (slot, bytes) in contents.chunks(SLOT_BYTES).enumerate() {
            // A crash can leave the file extended with zero-filled slots. Nothing was signed for those.
            if bytes == [0; SLOT_BYTES] {
                continue;
            }
            if bytes[0] != FORMAT_VERSION {
                return Err(io::Error::other(format!(
                    "the ledger is corrupt or has an unsupported format: expected \
                     {FORMAT_VERSION}, found {}; use the version of weir that wrote it",
                    bytes[0]
                )));
            }
            let corrupt =
                || io::Error::other(format!("the ledger is corrupt at byte {}", slot * SLOT_BYTES));
            ledger.insert(slot, Entry::from_bytes(bytes).ok_or_else(corrupt)?);
        }
        Ok(ledger)
    }

    /// Returns whether `statement` may be signed: nothing is recorded for its session, or it is for
    /// a later version than the recorded one, or for the same version and system.
    pub fn allows(&self, statement: &Statement) -> bool {
        self.entries.get(&statement.session_id).is_none_or(|(_, entry)| {
            entry.version < statement.system_version || entry.matches(statement)
        })
    }

    /// Records `statement`, which may be signed after the next [`commit`](Self::commit).
    ///
    /// A full ledger reuses the slot of its oldest session, provided that nothing was signed for
    /// that session within `retention`.
    ///
    /// # Errors
    /// Returns [`LedgerFull`] if no slot is available.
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
        let version = statement.system_version;
        let system = statement.system_digests();
        self.insert(slot, Entry { session, version, system, signed_at: now });
        self.dirty.insert(session);
        Ok(())
    }

    /// Persists all recorded statements with a single sync.
    ///
    /// # Errors
    /// Fails on a disk error. The next commit retries all pending entries.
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

        let (_, oldest_session) = self.by_age.first().ok_or(LedgerFull)?;
        let (slot, oldest) = self.entries[oldest_session];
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

    /// Encodes one slot of the validator's ledger file: the format version, session ID, version,
    /// system digests and signing time, followed by their truncated BLAKE3 hash.
    fn to_bytes(self) -> Vec<u8> {
        let Self { session, version, system: [matrix, vector], signed_at } = self;
        let version = version.0.to_le_bytes();
        let signed_at = signed_at.unix_microseconds.to_le_bytes();
        let mut bytes = [
            &[FORMAT_VERSION][..],
            &session.bits().to_le_bytes(),
            &version,
            &matrix.0,
            &vector.0,
            &signed_at,
        ]
        .concat();
        bytes.extend(*blake3::hash(&bytes).as_bytes());
        bytes.truncate(SLOT_BYTES);
        bytes
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (session, rest) = bytes.get(1..)?.split_first_chunk()?;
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
        // Simulate a temporary write failure with a read-only file.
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
