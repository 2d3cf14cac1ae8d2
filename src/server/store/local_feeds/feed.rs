//! One feed in memory. Its state is the result of the batches that were applied to it.

use std::collections::{BTreeMap, VecDeque};

use weir_policy::ids::FeedPosition;
use weir_protocol::storage::record::{FeedBatch, FeedEntry};

use crate::feed_log::{
    AppendOutcome, ENTRY_OVERHEAD_BYTES, Entry, FeedError, FeedId, FollowerId, Hold,
    MAX_FEED_BYTES, NewEntry, PAGE_BYTES, Page,
};

#[derive(Clone, Default)]
pub(super) struct Feed {
    pub head: FeedPosition,
    /// Whether the feed is a tombstone, which has a head but no entries.
    pub is_deleted: bool,
    /// Time of the last write to the feed, in microseconds since the Unix epoch, from which its
    /// expiry is computed.
    pub written_at: u64,
    entries: VecDeque<FeedEntry>,
    /// The position and content digest of each update in the feed, by idempotency key, to detect
    /// duplicates and reused keys.
    by_key: BTreeMap<u128, (FeedPosition, u64)>,
    pub bytes: usize,
    pub holds: BTreeMap<FollowerId, FeedPosition>,
    /// Whether the feed is from format 16, and its followers may still lack holds.
    pub has_unknown_followers: bool,
    /// Whether earlier records of the feed were damaged, and it has not been deleted since.
    pub was_damaged: bool,
}

impl Feed {
    /// Creates an empty feed, whose first entry will follow `head`.
    pub(super) fn starting_at(head: FeedPosition) -> Self {
        Self { head, ..Self::default() }
    }

    pub(super) fn is_held(&self) -> bool {
        self.has_unknown_followers || !self.holds.is_empty()
    }

    /// Returns a batch that changes nothing but the time of the last write.
    pub(super) fn empty_batch(&self, id: &FeedId, now: u64) -> FeedBatch {
        FeedBatch {
            tenant: id.tenant.clone(),
            feed: id.name.clone(),
            head: self.head,
            is_deleted: self.is_deleted,
            written_at: now,
            entries: vec![],
            holds: vec![],
            released: vec![],
            has_unknown_followers: self.has_unknown_followers,
            was_damaged: self.was_damaged,
        }
    }

    /// Returns a batch that has the same result on an empty feed as `batch` has on this one.
    pub(super) fn checkpoint(&self, batch: &FeedBatch) -> FeedBatch {
        let retained = self.entries.iter().filter(|_| !batch.is_deleted);
        let holds = self.holds.iter().map(|(&follower, &position)| Hold { follower, position });
        FeedBatch {
            tenant: batch.tenant.clone(),
            feed: batch.feed.clone(),
            entries: retained.chain(&batch.entries).cloned().collect(),
            holds: holds.chain(batch.holds.iter().copied()).collect(),
            released: batch.released.clone(),
            ..*batch
        }
    }

    /// Adds those of `entries` to `batch` whose keys are new, and returns the outcome of each.
    pub(super) fn assign_positions(
        &self,
        entries: Vec<NewEntry>,
        batch: &mut FeedBatch,
    ) -> Vec<AppendOutcome> {
        let mut added = BTreeMap::new();
        let mut outcomes = vec![];
        for NewEntry { key, content_digest, record } in entries {
            outcomes.push(match self.by_key.get(&key).or(added.get(&key)).copied() {
                Some((position, known)) if known == content_digest => {
                    AppendOutcome::Duplicate(position)
                }
                Some((position, _)) => AppendOutcome::Conflict(position),
                None => {
                    let previous = batch.head;
                    let position = next_position(previous, batch.written_at);
                    added.insert(key, (position, content_digest));
                    let entry = FeedEntry { previous, position, key, content_digest, record };
                    batch.entries.push(entry);
                    batch.head = position;
                    AppendOutcome::Accepted(position)
                }
            });
        }
        outcomes
    }

    /// Checks that every follower has read the entries that `added_bytes` would displace.
    pub(super) fn check_holds(&self, added_bytes: usize) -> Result<(), FeedError> {
        let mut bytes = self.bytes + added_bytes;
        let displaced = self.entries.iter().take_while(|entry| {
            let is_displaced = bytes > MAX_FEED_BYTES;
            bytes -= entry_bytes(entry);
            is_displaced
        });
        let Some(through) = displaced.last().map(|entry| entry.position) else { return Ok(()) };

        let behind = self.holds.iter().filter(|(_, position)| **position < through);
        let followers = Vec::from_iter(behind.map(|(follower, _)| *follower));
        if followers.is_empty() { Ok(()) } else { Err(FeedError::Held { through, followers }) }
    }

    pub(super) fn page(&self, after: FeedPosition) -> Page {
        let start = self.entries.partition_point(|entry| entry.position <= after);
        let mut entries = vec![];
        let mut bytes = 0;
        for entry in self.entries.range(start..) {
            let record = entry.record.clone();
            entries.push(Entry { previous: entry.previous, position: entry.position, record });
            bytes += entry_bytes(entry);
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Page { head: self.head, entries }
    }

    pub(super) fn apply(&mut self, batch: FeedBatch) {
        if batch.is_deleted {
            *self = Self { holds: std::mem::take(&mut self.holds), ..Self::default() };
        }
        self.head = batch.head;
        self.is_deleted = batch.is_deleted;
        self.written_at = batch.written_at;
        self.has_unknown_followers = batch.has_unknown_followers;
        self.was_damaged = batch.was_damaged;

        self.advance_holds(&batch.holds);
        for follower in &batch.released {
            self.holds.remove(follower);
        }

        for entry in batch.entries {
            self.bytes += entry_bytes(&entry);
            self.by_key.insert(entry.key, (entry.position, entry.content_digest));
            self.entries.push_back(entry);
        }
        while let Some(oldest) = self.entries.pop_front_if(|_| self.bytes > MAX_FEED_BYTES) {
            self.bytes -= entry_bytes(&oldest);
            self.by_key.remove(&oldest.key);
        }
    }

    /// Adds the `holds` that are new, and advances the others.
    pub(super) fn advance_holds(&mut self, holds: &[Hold]) {
        for &Hold { follower, position } in holds {
            let current = self.holds.entry(follower).or_insert(position);
            *current = position.max(*current);
        }
    }
}

pub(super) fn entry_bytes(entry: &FeedEntry) -> usize {
    entry.record.len() + ENTRY_OVERHEAD_BYTES
}

pub(super) fn next_position(position: FeedPosition, now: u64) -> FeedPosition {
    FeedPosition(now.max(position.0.saturating_add(1)))
}
