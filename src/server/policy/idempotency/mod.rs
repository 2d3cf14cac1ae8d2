//! Deduplication of updates: each pair of sender and idempotency key is applied at most once.
//!
//! This module defines how long keys are remembered, and the watermarks that replace expired keys.

mod assignments;
mod content;
mod targets;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

pub use assignments::AssignmentOrder;
pub use content::Content;
use serde::{Deserialize, Serialize};

use crate::ids::{SystemVersion, UpdateKey, UpdateSource};

/// Number of most recent sequence numbers remembered, across all senders. Older ones are covered by
/// watermarks.
const MAX_SEQUENCES: usize = 65_536;
/// Number of sequence numbers that a session remembers however short of memory it is.
const MIN_SEQUENCES: usize = 128;
/// Minimum number of recent update IDs that a session remembers to detect duplicates, unless its
/// node is too small for that. The maximum is about twice this.
pub const MIN_IDS: usize = 1 << 19;
/// Minimum time for which a session remembers an update ID, so that a retry is recognized as a
/// duplicate.
pub const MIN_ID_RETENTION: Duration = Duration::from_secs(10);
/// Maximum number of senders whose watermarks are retained for the lifetime of the session. Once it
/// is reached, updates from unknown senders are rejected if they carry a sequence number or a
/// timestamp, because they may have been applied before.
const MAX_SENDERS: usize = 1 << 20;

/// The approximate memory of one remembered sequence number or sender, and of one update ID.
const SEQUENCE_BYTES: u64 = 200;
pub const ID_BYTES: u64 = 50;

/// Returns the most memory that remembering the key of `source` adds to a table.
pub fn key_bytes(source: &UpdateSource) -> u64 {
    match source.key {
        UpdateKey::Sequence(_) => SEQUENCE_BYTES,
        UpdateKey::Id(_) => ID_BYTES + source.sent_at.map_or(0, |_| SEQUENCE_BYTES),
    }
}

/// The idempotency keys of the updates that a session has applied.
///
/// The table stores the last 65,536 sequence numbers (up to about 200 bytes each) and at least the
/// last 524,288 update IDs (about 50 bytes each). For expired keys it retains each sender's highest
/// sequence number and latest timestamp, and rejects updates at or below these watermarks. An ID
/// without a timestamp has no such protection, so new IDs are rejected if they arrive faster than
/// the table can retain them.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct IdempotencyTable {
    ids: RecentIds,
    /// Time at which the newer generation of IDs was started or first used after a restore, by the
    /// node's clock.
    newer_since: Option<Duration>,
    senders: BTreeMap<Arc<str>, SenderState>,
    /// The sender and the number of each entry in the `sequences` of `senders`, oldest first.
    sequence_order: VecDeque<(Arc<str>, u64)>,
    /// Number of senders with at least one expired idempotency key, for which only an upper bound
    /// (the watermark) is retained.
    senders_with_watermark: usize,
    pub assignments: AssignmentOrder,
}

/// The recent update IDs of all senders, in two generations. The older generation expires all at
/// once.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct RecentIds {
    pub newer: IdGeneration,
    pub older: IdGeneration,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct IdGeneration {
    /// The version and content digest of each update applied with an ID, for detecting retries.
    /// Keyed by [`id_digest`].
    pub applied: BTreeMap<u128, AppliedUpdate>,
    /// Each sender's latest [`UpdateSource::sent_at`] among this generation of update IDs. Once the
    /// IDs expire, updates sent no later than that are rejected as too old.
    pub latest: BTreeMap<Box<str>, i64>,
}

/// What is remembered about one sender to detect duplicate updates: its recent sequence numbers,
/// and the watermark up to which its keys have expired.
#[derive(Debug, Clone, Default, PartialEq)]
struct SenderState {
    sequences: BTreeMap<u64, AppliedUpdate>,
    watermark: Watermark,
}

/// What is remembered about an applied update to recognize a retry: the system version that it
/// produced and a digest of its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppliedUpdate {
    pub version: SystemVersion,
    /// Digest of the update, to detect a key that is reused with different content.
    pub content_digest: u64,
}

/// The highest expired sequence number and timestamp of a sender. Whether an update at or below
/// them was applied is no longer known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watermark {
    pub sequence: Option<u64>,
    /// The latest send time among a sender's expired update IDs, in microseconds by the sender's
    /// clock, as in [`UpdateSource::sent_at`].
    pub sent_at: Option<i64>,
}

/// Whether an update's idempotency key is new, marks a duplicate, was used for a different update,
/// or is too old to tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyStatus {
    New,
    /// The update was already applied, as this version.
    Duplicate(SystemVersion),
    /// A different update with the same key was applied, as this version.
    Conflict(SystemVersion),
    /// The update's sequence number or timestamp is at or below this watermark, up to which
    /// idempotency keys have expired, so it may have been applied already.
    TooOld(Watermark),
}

impl AppliedUpdate {
    /// Creates the record by which a retry of `update` is recognized: a digest of its content and
    /// the `version` that it produced. O(edits).
    pub fn new(update: &impl Content, version: SystemVersion) -> Self {
        Self { version, content_digest: update.digest() }
    }
}

impl RecentIds {
    fn get(&self, id: u128) -> Option<AppliedUpdate> {
        let Self { newer, older } = self;
        newer.applied.get(&id).or_else(|| older.applied.get(&id)).copied()
    }

    fn len(&self) -> usize {
        self.newer.applied.len() + self.older.applied.len()
    }
}

/// Returns a platform-independent digest of a sender's name and an update ID.
pub fn id_digest(node: &str, id: &str) -> u128 {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&(node.len() as u64).to_le_bytes()).update(node.as_bytes()).update(id.as_bytes());
    let mut digest = [0; 16];
    hasher.finalize_xof().fill(&mut digest);
    u128::from_le_bytes(digest)
}

impl IdempotencyTable {
    /// Looks up the idempotency key of `update`. O(edits + log(table size)).
    pub fn lookup(&self, source: &UpdateSource, update: &impl Content) -> KeyStatus {
        let UpdateSource { node, key, sent_at } = source;
        let sender = self.senders.get(node.as_str());
        let watermark = match sender {
            Some(sender) => sender.watermark,
            // The sender's watermark may have been dropped.
            None if self.senders_with_watermark >= MAX_SENDERS => Watermark::MAX,
            None => Watermark::default(),
        };

        // A watermark of `None` is less than any key, so nothing is too old for it.
        let (applied, is_too_old) = match key {
            UpdateKey::Sequence(sequence) => (
                sender.and_then(|sender| sender.sequences.get(sequence)).copied(),
                Some(*sequence) <= watermark.sequence,
            ),
            UpdateKey::Id(id) => (
                self.ids.get(id_digest(node, id)),
                sent_at.is_some() && *sent_at <= watermark.sent_at,
            ),
        };

        match applied {
            Some(AppliedUpdate { version, content_digest })
                if content_digest == update.digest() =>
            {
                KeyStatus::Duplicate(version)
            }
            Some(AppliedUpdate { version, .. }) => KeyStatus::Conflict(version),
            None if is_too_old => KeyStatus::TooOld(watermark),
            None => KeyStatus::New,
        }
    }

    /// Returns whether the table has capacity for the key of a new update. A sequence number always
    /// fits.
    ///
    /// If the key is an ID and the newer generation has `generation_ids` already, this starts a new
    /// generation and expires the older one. It returns `false` instead if the newer generation was
    /// started less than [`MIN_ID_RETENTION`] ago.
    pub fn try_reserve(
        &mut self,
        source: &UpdateSource,
        generation_ids: usize,
        now: Duration,
    ) -> bool {
        let since = *self.newer_since.get_or_insert(now);
        if self.ids.newer.applied.len() < generation_ids
            || matches!(source.key, UpdateKey::Sequence(_))
        {
            return true;
        }
        if now.saturating_sub(since) < MIN_ID_RETENTION {
            return false;
        }
        self.rotate_ids();
        self.newer_since = Some(now);
        true
    }

    /// Remembers the idempotency key of an applied update, so that a retry is detected as a
    /// duplicate. O(log(table size)).
    pub fn insert(&mut self, source: UpdateSource, applied: AppliedUpdate) {
        let UpdateSource { node, key, sent_at } = source;
        match key {
            UpdateKey::Sequence(sequence) => self.insert_sequence(&node, sequence, applied),
            UpdateKey::Id(id) => {
                let IdGeneration { applied: ids, latest } = &mut self.ids.newer;
                ids.insert(id_digest(&node, &id), applied);
                if let Some(sent_at) = sent_at {
                    let latest = latest.entry(node.into()).or_insert(sent_at);
                    *latest = sent_at.max(*latest);
                }
            }
        }
    }

    fn insert_sequence(&mut self, node: &str, sequence: u64, applied: AppliedUpdate) {
        let sender_name = match self.senders.get_key_value(node) {
            Some((sender_name, _)) => Arc::clone(sender_name),
            None => Arc::from(node),
        };
        let sender = self.senders.entry(Arc::clone(&sender_name)).or_default();
        sender.sequences.insert(sequence, applied);
        self.sequence_order.push_back((sender_name, sequence));
        self.retain_sequences(MAX_SEQUENCES);
    }

    /// Forgets the older half of the sequence numbers and the order of assignments to free memory, and
    /// returns whether it has forgotten any. Their retries are then rejected as too old.
    pub fn forget_older_sequences(&mut self) -> bool {
        let count = self.sequence_order.len();
        self.retain_sequences(MIN_SEQUENCES.max(count / 2));
        self.sequence_order.shrink_to_fit();
        let assignments = std::mem::take(&mut self.assignments);
        self.sequence_order.len() < count || assignments.memory_bytes() > 0
    }

    /// Replaces all but the latest `count` sequence numbers by watermarks.
    fn retain_sequences(&mut self, count: usize) {
        while self.sequence_order.len() > count
            && let Some((node, oldest)) = self.sequence_order.pop_front()
        {
            if let Some(sender) = self.senders.get_mut(&node) {
                sender.sequences.remove(&oldest);
            }
            self.advance_watermark(node, Watermark { sequence: Some(oldest), sent_at: None });
        }
    }

    /// Forgets the older of the two generations of update IDs used to detect duplicates, raises its
    /// senders' watermarks, and starts a new generation.
    fn rotate_ids(&mut self) {
        let newer = std::mem::take(&mut self.ids.newer);
        let older = std::mem::replace(&mut self.ids.older, newer);
        for (node, latest) in older.latest {
            self.advance_watermark(
                node.into(),
                Watermark { sequence: None, sent_at: Some(latest) },
            );
        }
    }

    fn advance_watermark(&mut self, node: Arc<str>, watermark: Watermark) {
        let sender = self.senders.entry(Arc::clone(&node)).or_default();
        if sender.watermark == Watermark::default() {
            self.senders_with_watermark += 1;
        }
        sender.watermark.sequence = sender.watermark.sequence.max(watermark.sequence);
        sender.watermark.sent_at = sender.watermark.sent_at.max(watermark.sent_at);

        // At the limit, `lookup` treats an unknown sender as if all of its keys had expired.
        if self.senders_with_watermark > MAX_SENDERS && sender.sequences.is_empty() {
            self.senders_with_watermark -= 1;
            self.senders.remove(&node);
        }
    }

    /// Returns the names of all remembered senders, possibly repeated.
    pub fn senders(&self) -> impl Iterator<Item = &str> {
        let with_ids = self.ids.newer.latest.keys().chain(self.ids.older.latest.keys());
        self.senders.keys().map(|name| &**name).chain(with_ids.map(|name| &**name))
    }

    pub fn ids(&self) -> &RecentIds {
        &self.ids
    }

    /// Returns the sender, sequence number and record of each remembered sequenced update, oldest
    /// first.
    pub fn sequences(&self) -> impl Iterator<Item = (&str, u64, AppliedUpdate)> {
        self.sequence_order.iter().filter_map(|(node, sequence)| {
            let applied = *self.senders.get(node)?.sequences.get(sequence)?;
            Some((&**node, *sequence, applied))
        })
    }

    /// Returns, for each sender with expired idempotency keys, the highest expired sequence number
    /// and timestamp.
    pub fn watermarks(&self) -> impl Iterator<Item = (&str, Watermark)> {
        let all = self.senders.iter().map(|(node, sender)| (&**node, sender.watermark));
        all.filter(|(_, watermark)| *watermark != Watermark::default())
    }

    /// Rebuilds a table of idempotency keys from its saved [`sequences`](Self::sequences),
    /// [`watermarks`](Self::watermarks) and [`ids`](Self::ids).
    pub fn from_parts<'a>(
        sequences: impl IntoIterator<Item = (&'a str, u64, AppliedUpdate)>,
        watermarks: impl IntoIterator<Item = (&'a str, Watermark)>,
        ids: RecentIds,
    ) -> Self {
        let mut table = Self { ids, ..Self::default() };
        for (node, watermark) in watermarks {
            // A sender without a watermark would not count toward the limits.
            if watermark != Watermark::default() {
                table.advance_watermark(node.into(), watermark);
            }
        }
        for (node, sequence, applied) in sequences {
            table.insert_sequence(node, sequence, applied);
        }
        table
    }

    /// Returns the approximate memory used by the remembered idempotency keys, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let senders =
            self.senders_with_watermark + self.ids.newer.latest.len() + self.ids.older.latest.len();
        (self.sequence_order.len() + senders) as u64 * SEQUENCE_BYTES
            + self.ids.len() as u64 * ID_BYTES
            + self.assignments.memory_bytes()
    }
}

impl Watermark {
    /// A watermark that treats every sequence number and timestamp as expired, so that an update
    /// carrying either is rejected as too old.
    pub const MAX: Self = Self { sequence: Some(u64::MAX), sent_at: Some(i64::MAX) };
}

#[cfg(test)]
mod tests {
    use weir_solver::{Change, Update};

    use super::*;

    fn with_sequence(sequence: u64) -> UpdateSource {
        UpdateSource { node: "a".to_owned(), key: UpdateKey::Sequence(sequence), sent_at: None }
    }

    fn with_id(id: &str, sent_at: Option<i64>) -> UpdateSource {
        UpdateSource { key: UpdateKey::Id(id.into()), sent_at, ..with_sequence(0) }
    }

    fn add_update(value: f64) -> Update {
        let mut update = Update::default();
        update.edit_b(3, Change::Add(value), None);
        update
    }

    #[test]
    fn assignments_have_the_digest_of_the_same_edits() {
        let entries = Vec::from_iter((0..5_000).map(|row| (row, row / 2, f64::from(row))));
        let flat = |entries| {
            Update::new().with_assignments(weir_solver::Assignments::new(vec![(2, 0.5)], entries))
        };
        let mut edits = Update::new();
        edits.set_b(2, 0.5);
        for &(row, col, value) in &entries {
            edits.set_entry(row as usize, col as usize, value);
        }
        assert_ne!(flat(entries[1..].to_vec()).digest(), edits.digest());
        assert_eq!(flat(entries).digest(), edits.digest());
    }

    fn applied_at(version: u64) -> AppliedUpdate {
        AppliedUpdate::new(&add_update(1.0), SystemVersion(version))
    }

    fn lookup(table: &IdempotencyTable, source: &UpdateSource) -> KeyStatus {
        table.lookup(source, &add_update(1.0))
    }

    #[test]
    fn keys_are_scoped_to_their_sender() {
        let mut table = IdempotencyTable::default();
        table.insert(with_sequence(7), applied_at(3));
        assert_eq!(lookup(&table, &with_sequence(7)), KeyStatus::Duplicate(SystemVersion(3)));
        assert_eq!(lookup(&table, &with_sequence(6)), KeyStatus::New);
        let other = UpdateSource { node: "b".to_owned(), ..with_sequence(7) };
        assert_eq!(lookup(&table, &other), KeyStatus::New);
        assert_eq!(lookup(&table, &with_id("7", None)), KeyStatus::New);
    }

    #[test]
    fn reused_key_with_different_content_conflicts() {
        let mut table = IdempotencyTable::default();
        table.insert(with_sequence(7), applied_at(3));
        let conflict = KeyStatus::Conflict(SystemVersion(3));
        assert_eq!(table.lookup(&with_sequence(7), &add_update(2.0)), conflict);
        let mut set = Update::default();
        set.edit_b(3, Change::Set(1.0), None);
        assert_eq!(table.lookup(&with_sequence(7), &set), conflict);
        assert_eq!(table.lookup(&with_sequence(7), &Update::default()), conflict);
    }

    fn restored(table: &IdempotencyTable) -> IdempotencyTable {
        IdempotencyTable::from_parts(table.sequences(), table.watermarks(), table.ids().clone())
    }

    #[test]
    fn expired_sequences_are_too_old() {
        let mut table = IdempotencyTable::default();
        let sent = MAX_SEQUENCES as u64 + 3;
        for number in 0..sent {
            table.insert(with_sequence(number), applied_at(number));
        }
        let watermark = Watermark { sequence: Some(2), sent_at: None };
        for table in [&table, &restored(&table)] {
            assert_eq!(table.watermarks().collect::<Vec<_>>(), [("a", watermark)]);
            for number in 0..3 {
                let too_old = KeyStatus::TooOld(watermark);
                assert_eq!(lookup(table, &with_sequence(number)), too_old, "{number}");
            }
            for number in [3, 4, sent - 1] {
                let applied = KeyStatus::Duplicate(SystemVersion(number));
                assert_eq!(lookup(table, &with_sequence(number)), applied);
            }
            assert_eq!(lookup(table, &with_sequence(sent)), KeyStatus::New);
        }
    }

    #[test]
    fn ids_survive_a_storm_and_expire_by_timestamp() {
        let mut table = IdempotencyTable::default();
        let with_timestamp = |index: usize, sent_at: Option<i64>| UpdateSource {
            node: format!("sender {}", index % 2),
            ..with_id(&index.to_string(), sent_at)
        };
        let sent = |index: usize| {
            with_timestamp(index, (!index.is_multiple_of(3)).then_some(index as i64))
        };
        let try_insert = |table: &mut IdempotencyTable, index: usize, now| {
            let reserved = table.try_reserve(&sent(index), MIN_IDS, now);
            if reserved {
                table.insert(sent(index), applied_at(index as u64));
            }
            reserved
        };

        assert!((0..MIN_IDS).all(|index| try_insert(&mut table, index, Duration::from_secs(1))));
        // The minimum retention time has not elapsed yet.
        assert!(!try_insert(&mut table, MIN_IDS, Duration::from_secs(10)));
        assert!(table.try_reserve(&with_sequence(1), MIN_IDS, Duration::from_secs(10)));
        assert!((MIN_IDS..MIN_IDS + 10).all(|index| try_insert(
            &mut table,
            index,
            Duration::from_secs(11)
        )));

        for table in [&table, &restored(&table)] {
            for index in (0..MIN_IDS + 10).step_by(1_001) {
                let applied = KeyStatus::Duplicate(SystemVersion(index as u64));
                assert_eq!(lookup(table, &sent(index)), applied);
                // A retry may carry a different timestamp.
                assert_eq!(lookup(table, &with_timestamp(index, Some(i64::MAX))), applied);
            }
            assert_eq!(lookup(table, &with_timestamp(MIN_IDS + 10, Some(0))), KeyStatus::New);
        }

        assert!((MIN_IDS + 10..2 * MIN_IDS).all(|index| try_insert(
            &mut table,
            index,
            Duration::from_secs(12)
        )));
        assert!(!try_insert(&mut table, 2 * MIN_IDS, Duration::from_secs(20)));
        assert!(try_insert(&mut table, 2 * MIN_IDS, Duration::from_secs(21)));

        let last = |parity: usize| {
            (0..MIN_IDS).rev().find(|index| index % 2 == parity && !index.is_multiple_of(3))
        };
        for table in [&table, &restored(&table)] {
            for index in [1, 2, 4, 5] {
                let sent_at = last(index % 2).map(|index| index as i64);
                let too_old = KeyStatus::TooOld(Watermark { sequence: None, sent_at });
                assert_eq!(lookup(table, &sent(index)), too_old, "{index}");
            }
            assert_eq!(lookup(table, &sent(3)), KeyStatus::New);
        }
    }

    #[test]
    fn sender_limit_never_readmits_a_sequence() {
        let mut table = IdempotencyTable::default();
        let from = |node: String, sequence| UpdateSource { node, ..with_sequence(sequence) };
        for index in 0..MAX_SENDERS + MAX_SEQUENCES + 1 {
            table.insert(from(format!("sender {index}"), 1), applied_at(1));
        }
        assert_eq!(table.senders_with_watermark, MAX_SENDERS);
        // Watermarks never expire, for any sender.
        for index in (0..MAX_SENDERS).step_by(1_000) {
            let too_old = KeyStatus::TooOld(Watermark { sequence: Some(1), sent_at: None });
            assert_eq!(lookup(&table, &from(format!("sender {index}"), 1)), too_old, "{index}");
        }
        assert_ne!(lookup(&table, &from("another".to_owned(), 1)), KeyStatus::New);
        // A sender that stays active is protected too.
        let steady = |sequence| from("steady".to_owned(), sequence);
        table.insert(steady(1), applied_at(1));
        for index in 1..MAX_SEQUENCES {
            table.insert(from(format!("other {index}"), 1), applied_at(1));
        }
        table.insert(steady(2), applied_at(1));
        assert_ne!(lookup(&table, &steady(1)), KeyStatus::New);
        assert_eq!(lookup(&table, &steady(3)), KeyStatus::New);
    }
}
