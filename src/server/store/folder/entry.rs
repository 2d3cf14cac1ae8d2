//! An entry is one change of a stored session: a header of fixed size, followed by a record. The
//! journal and the sessions' files both consist of entries.

use std::collections::BTreeMap;

use weir_policy::ids::SessionId;

use crate::{StorageWrite, StoredSession};

pub(super) const CHECKSUM_BYTES: usize = 8;

/// What an entry does to its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Checkpoint { epoch: u64 },
    Updates { number: u64 },
    Acquisition { epoch: u64 },
    Deletion,
}

impl Change {
    /// Returns whether this change makes all earlier entries of its session obsolete.
    pub(super) fn supersedes(self) -> bool {
        matches!(self, Self::Checkpoint { .. } | Self::Deletion)
    }
}

/// The description of an entry. It has its own checksum, so it stays usable if the record is damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) session: SessionId,
    pub(super) change: Change,
    /// Whether this is the first entry of a commit, which proves that all earlier entries were durable.
    /// It is encoded as a kind in lowercase. Layout 16 marks no commits.
    pub(super) starts_commit: bool,
    pub(super) record_bytes: u64,
    pub(super) record_checksum: [u8; CHECKSUM_BYTES],
}

impl Header {
    /// The size of the session ID, the kind of change, its epoch or number, the length of the record,
    /// and the checksums of the record and of the header.
    pub(super) const BYTES: usize = 16 + 1 + 8 + 8 + 2 * CHECKSUM_BYTES;

    /// Returns the size of the whole entry in bytes.
    pub(super) fn entry_bytes(&self) -> u64 {
        self.record_bytes.saturating_add(Self::BYTES as u64)
    }

    /// Returns whether `record` is the one with which this header was written.
    pub(super) fn matches(&self, record: &[u8]) -> bool {
        checksum(record) == self.record_checksum
    }

    pub(super) fn encode(&self, bytes: &mut Vec<u8>) {
        let (kind, number) = match self.change {
            Change::Checkpoint { epoch } => (b'C', epoch),
            Change::Updates { number } => (b'U', number),
            Change::Acquisition { epoch } => (b'A', epoch),
            Change::Deletion => (b'D', 0),
        };

        let start = bytes.len();
        bytes.extend(self.session.bits().to_le_bytes());
        bytes.push(if self.starts_commit { kind.to_ascii_lowercase() } else { kind });
        bytes.extend(number.to_le_bytes());
        bytes.extend(self.record_bytes.to_le_bytes());
        bytes.extend(self.record_checksum);
        bytes.extend(checksum(&bytes[start..]));
    }

    /// Returns `None` if the header is damaged, or has not been written.
    pub(super) fn decode(bytes: &[u8; Self::BYTES]) -> Option<Self> {
        let (session, fields) = bytes.split_first_chunk()?;
        let (kind, fields) = fields.split_first()?;
        let (number, fields) = fields.split_first_chunk()?;
        let (record_bytes, fields) = fields.split_first_chunk()?;
        let (record_checksum, _) = fields.split_first_chunk()?;

        let number = u64::from_le_bytes(*number);
        let change = match kind.to_ascii_uppercase() {
            b'C' => Change::Checkpoint { epoch: number },
            b'U' => Change::Updates { number },
            b'A' => Change::Acquisition { epoch: number },
            b'D' => Change::Deletion,
            _ => return None,
        };
        // This comes last, because a search for headers tries every offset.
        verified(bytes)?;

        Some(Self {
            session: SessionId::from_bits(u128::from_le_bytes(*session)),
            change,
            starts_commit: kind.is_ascii_lowercase(),
            record_bytes: u64::from_le_bytes(*record_bytes),
            record_checksum: *record_checksum,
        })
    }
}

/// An entry that is about to be written.
pub(super) struct Entry<'r> {
    pub(super) header: Header,
    pub(super) record: &'r [u8],
}

impl<'r> Entry<'r> {
    pub(super) fn new(session: SessionId, change: Change, record: &'r [u8]) -> Self {
        let record_bytes = record.len() as u64;
        let record_checksum = checksum(record);
        let header =
            Header { session, change, starts_commit: false, record_bytes, record_checksum };
        Self { header, record }
    }

    /// Returns an entry that marks its session as damaged, until the next checkpoint or deletion.
    pub(super) fn damage(session: SessionId) -> Self {
        Self::new(session, Change::Updates { number: u64::MAX }, &[])
    }

    pub(super) fn from_write(write: &'r StorageWrite) -> Self {
        let change = match *write {
            StorageWrite::Checkpoint { epoch, .. } => Change::Checkpoint { epoch },
            StorageWrite::Updates { number, .. } => Change::Updates { number },
            StorageWrite::Delete(_) => Change::Deletion,
        };
        Self::new(write.session(), change, write.record())
    }
}

/// The state of a session that results from its entries, up to the first damaged one.
///
/// Repeating a run of entries does not change it, so an interrupted compaction can start again.
#[derive(Default)]
pub(super) struct Replay {
    epoch: u64,
    checkpoint: Vec<u8>,
    updates: BTreeMap<u64, Vec<u8>>,
    is_damaged: bool,
}

impl Replay {
    /// Applies the encoded entries in `bytes`, in order.
    pub(super) fn apply(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() && !self.is_damaged {
            let Some((header, record, rest)) = split_entry(bytes) else {
                self.mark_damaged();
                return;
            };
            self.is_damaged = !header.matches(record);
            bytes = rest;

            match header.change {
                Change::Checkpoint { epoch } => {
                    self.epoch = epoch;
                    self.checkpoint = record.to_vec();
                }
                Change::Updates { number } => {
                    self.updates.insert(number, record.to_vec());
                }
                Change::Acquisition { epoch } => self.epoch = epoch,
                Change::Deletion => {}
            }
        }
    }

    pub(super) fn mark_damaged(&mut self) {
        self.is_damaged = true;
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.is_damaged
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns the session's records. If it is damaged, an empty one follows, which no reader accepts.
    pub(super) fn into_session(self) -> StoredSession {
        let mut updates = Vec::from_iter(self.updates.into_values());
        if self.is_damaged {
            updates.push(vec![]);
        }

        StoredSession {
            epoch: self.epoch,
            checkpoint: self.checkpoint,
            updates,
            is_truncated: false,
            is_behind: false,
            is_takeover: false,
            previous_owner: None,
        }
    }
}

/// Returns the header and the record of the first entry in `bytes`, and the bytes that follow it. The
/// record may be cut off.
fn split_entry(bytes: &[u8]) -> Option<(Header, &[u8], &[u8])> {
    let (header, rest) = bytes.split_first_chunk()?;
    let header = Header::decode(header)?;
    let (record, rest) = rest.split_at(header.record_bytes.min(rest.len() as u64) as usize);
    Some((header, record, rest))
}

pub(super) fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let digest = blake3::hash(bytes);
    std::array::from_fn(|index| digest.as_bytes()[index])
}

/// Returns `bytes` without the checksum at their end, if that is correct.
pub(super) fn verified(bytes: &[u8]) -> Option<&[u8]> {
    let (contents, expected) = bytes.split_last_chunk()?;
    (checksum(contents) == *expected).then_some(contents)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Journals, their indexes and the sessions' files have these bytes, so they never change.
    #[test]
    fn headers_keep_their_layout() {
        let cases = [
            (Change::Checkpoint { epoch: 3 }, b"Cc", 3_u64),
            (Change::Updates { number: 4 }, b"Uu", 4),
            (Change::Acquisition { epoch: 5 }, b"Aa", 5),
            (Change::Deletion, b"Dd", 0),
        ];
        for (change, kinds, number) in cases {
            for (kind, starts_commit) in kinds.iter().zip([false, true]) {
                let mut expected = Vec::from(7_u128.to_le_bytes());
                expected.push(*kind);
                expected.extend(number.to_le_bytes());
                expected.extend(6_u64.to_le_bytes());
                expected.extend(&blake3::hash(b"record").as_bytes()[..8]);
                let digest = blake3::hash(&expected);
                expected.extend(&digest.as_bytes()[..8]);

                let entry = Entry::new(SessionId::from_bits(7), change, b"record");
                let header = Header { starts_commit, ..entry.header };
                let mut written = vec![];
                header.encode(&mut written);
                assert_eq!(written, expected);
                assert_eq!(Header::decode(&expected.try_into().unwrap()), Some(header));
            }
        }
    }
}
