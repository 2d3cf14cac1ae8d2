//! Feed logs for a standalone server. Each `feed` is served from memory, and an optional `journal`
//! makes them durable.

mod feed;
mod journal;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use feed::{Feed, entry_bytes, next_position};
use journal::Journal;
use weir_policy::access::Tenant;
use weir_policy::ids::FeedPosition;
use weir_protocol::feeds::FeedSummary;
use weir_protocol::storage::record::{FeedBatch, FeedEntry};

use crate::feed_log::{
    AppendResult, FeedError, FeedId, FeedLog, FollowerId, Hold, MAX_FEED_BYTES, MAX_FEEDS,
    MAX_TOMBSTONES, NewEntry, Page,
};
use crate::{Inventory, SessionLog};
use weir_runtime::clock::Clock;

/// A standalone server's feeds (logs of updates that sessions follow), held in memory and
/// optionally journaled to disk.
pub struct LocalFeeds {
    clock: Clock,
    /// Time without a write after which a feed without holds expires.
    time_to_live: Duration,
    journal: Option<Journal>,
    is_loaded: bool,
    feeds: BTreeMap<FeedId, Feed>,
}

impl LocalFeeds {
    /// Creates a feed log without a journal.
    pub fn in_memory(clock: Clock, time_to_live: Duration) -> Self {
        Self { clock, time_to_live, journal: None, is_loaded: true, feeds: BTreeMap::new() }
    }

    /// Creates a feed log that loads `journal` on first use.
    pub(crate) fn journaled(
        clock: Clock,
        time_to_live: Duration,
        journal: Box<dyn SessionLog>,
    ) -> Self {
        let journal = Some(Journal::new(journal));
        Self { journal, is_loaded: false, ..Self::in_memory(clock, time_to_live) }
    }

    /// Skips the loading of a journal that does not exist, so that only a write creates it.
    pub(crate) fn assume_empty(&mut self) {
        self.is_loaded = true;
    }

    /// Returns a log with the same feeds, and without a journal.
    #[must_use]
    pub fn copy_in_memory(&self) -> Self {
        Self { feeds: self.feeds.clone(), ..Self::in_memory(self.clock.clone(), self.time_to_live) }
    }

    fn now(&self) -> u64 {
        self.clock.wall().unix_microseconds.unsigned_abs()
    }

    /// Reads the feeds from the journal, unless that has been done.
    fn ensure_loaded(&mut self) -> Result<(), FeedError> {
        if let Some(journal) = self.journal.as_mut().filter(|_| !self.is_loaded) {
            self.feeds = journal.load()?;
            self.is_loaded = true;
        }
        Ok(())
    }

    fn live_feeds(&self, tenant: &Tenant) -> impl Iterator<Item = (&FeedId, &Feed)> {
        self.feeds.iter().filter(move |(id, feed)| id.tenant == *tenant && !feed.is_deleted)
    }

    /// Returns the feeds and tombstones for which `is_selected` is true.
    fn select(&self, is_selected: impl Fn(&FeedId, &Feed) -> bool) -> Vec<FeedId> {
        let selected = self.feeds.iter().filter(|(id, feed)| is_selected(id, feed));
        selected.map(|(id, _)| id.clone()).collect()
    }

    fn remove(&mut self, id: &FeedId) -> Result<(), FeedError> {
        if let Some(journal) = &mut self.journal {
            journal.remove(id)?;
        }
        self.feeds.remove(id);
        Ok(())
    }

    fn remove_expired(&mut self) -> Result<(), FeedError> {
        let now = self.now();
        let age = |feed: &Feed| Duration::from_micros(now.saturating_sub(feed.written_at));
        let expired = self.select(|_, feed| age(feed) >= self.time_to_live && !feed.is_held());
        expired.iter().try_for_each(|id| self.remove(id))
    }

    /// Drops the tombstones of `tenant` that would expire first, if it has too many.
    fn limit_tombstones(&mut self, tenant: &Tenant) -> Result<(), FeedError> {
        let mut tombstones =
            self.select(|id, feed| id.tenant == *tenant && feed.is_deleted && !feed.is_held());
        tombstones.sort_by_key(|id| self.feeds[id].written_at);
        let excess = tombstones.len().saturating_sub(MAX_TOMBSTONES);
        tombstones[..excess].iter().try_for_each(|id| self.remove(id))
    }

    /// Returns a batch that leaves a feed as it is, or `None` if it is missing.
    fn empty_batch(&self, id: &FeedId) -> Option<FeedBatch> {
        self.feeds.get(id).map(|feed| feed.empty_batch(id, self.now()))
    }

    /// Returns the batch that starts a feed whose entries up to `position` are lost. Its head is past
    /// that position, which shows all readers the gap.
    fn batch_after_loss(&self, id: &FeedId, position: FeedPosition) -> FeedBatch {
        let now = self.now();
        let batch = self.empty_batch(id).unwrap_or_else(|| Feed::default().empty_batch(id, now));
        FeedBatch { head: next_position(position, now), ..batch }
    }

    /// Writes `batch` to the journal and then to memory, so that readers see only durable entries.
    fn write(&mut self, id: &FeedId, mut batch: FeedBatch) -> Result<(), FeedError> {
        if let Some(journal) = &mut self.journal {
            journal.write(id, self.feeds.get(id).unwrap_or(&Feed::default()), &mut batch)?;
        }
        self.feeds.entry(id.clone()).or_default().apply(batch);
        Ok(())
    }
}

impl FeedLog for LocalFeeds {
    fn append(
        &mut self,
        id: &FeedId,
        entries: Vec<NewEntry>,
        max_bytes: u64,
    ) -> Result<AppendResult, FeedError> {
        self.ensure_loaded()?;
        self.remove_expired()?;

        let others = || self.live_feeds(&id.tenant).filter(|(other, _)| *other != id);
        let is_new = self.feeds.get(id).is_none_or(|feed| feed.is_deleted);
        if is_new && others().count() >= MAX_FEEDS {
            return Err(FeedError::TooMany(id.name.clone()));
        }

        let now = self.now();
        let empty = Feed::starting_at(FeedPosition(now));
        let feed = self.feeds.get(id).unwrap_or(&empty);
        let mut batch = FeedBatch { is_deleted: false, ..feed.empty_batch(id, now) };
        let outcomes = feed.assign_positions(entries, &mut batch);

        let added_bytes: usize = batch.entries.iter().map(entry_bytes).sum();
        if added_bytes > MAX_FEED_BYTES {
            return Err(FeedError::TooLarge);
        }
        let bytes = MAX_FEED_BYTES.min(feed.bytes + added_bytes);
        let total = bytes + others().map(|(_, other)| other.bytes).sum::<usize>();
        if added_bytes > 0 && total as u64 > max_bytes {
            return Err(FeedError::OverQuota { max_bytes });
        }
        feed.check_holds(added_bytes)?;

        let head = batch.head;
        self.write(id, batch)?;
        Ok(AppendResult { head, outcomes })
    }

    fn restore(
        &mut self,
        id: &FeedId,
        entries: Vec<NewEntry>,
        max_bytes: u64,
    ) -> Result<(), FeedError> {
        let others = self.list(&id.tenant)?;
        if self.feeds.get(id).is_some_and(|feed| !feed.is_deleted || feed.is_held()) {
            return Err(FeedError::Exists(id.name.clone()));
        }
        if others.len() >= MAX_FEEDS {
            return Err(FeedError::TooMany(id.name.clone()));
        }
        let added_bytes = entries.iter().map(NewEntry::bytes).sum::<usize>() as u64;
        let total = added_bytes + others.iter().map(|other| other.bytes).sum::<u64>();
        if added_bytes > 0 && total > max_bytes {
            return Err(FeedError::OverQuota { max_bytes });
        }

        let numbered = entries.into_iter().zip(1..).map(|(entry, number)| FeedEntry {
            previous: FeedPosition(number - 1),
            position: FeedPosition(number),
            key: entry.key,
            content_digest: entry.content_digest,
            record: entry.record,
        });
        let now = self.now();
        let empty = Feed::starting_at(FeedPosition(now));
        let batch = self.feeds.get(id).unwrap_or(&empty).empty_batch(id, now);
        self.write(id, FeedBatch { is_deleted: false, entries: numbered.collect(), ..batch })
    }

    fn read(&mut self, id: &FeedId, after: FeedPosition) -> Result<Page, FeedError> {
        self.ensure_loaded()?;
        if self.feeds.get(id).is_none_or(|feed| feed.head < after) {
            self.write(id, self.batch_after_loss(id, after))?;
        }
        Ok(self.feeds[id].page(after))
    }

    fn heads(&mut self, feeds: &[FeedId]) -> Result<Vec<Option<FeedPosition>>, FeedError> {
        self.ensure_loaded()?;
        Ok(feeds.iter().map(|id| self.feeds.get(id).map(|feed| feed.head)).collect())
    }

    fn hold(&mut self, id: &FeedId, holds: &[Hold]) -> Result<(), FeedError> {
        self.ensure_loaded()?;
        let Some(feed) = self.feeds.get_mut(id) else {
            let latest = holds.iter().map(|hold| hold.position).max().unwrap_or_default();
            let batch = self.batch_after_loss(id, latest);
            return self.write(id, FeedBatch { is_deleted: true, holds: holds.to_vec(), ..batch });
        };

        // Every follower repeats its hold when it is restored, which must not cost a sync each. A lost
        // advance does no harm, and unknown followers are searched for again after a restart.
        let is_known = |hold: &Hold| feed.holds.contains_key(&hold.follower);
        if feed.has_unknown_followers || holds.iter().all(is_known) {
            feed.advance_holds(holds);
            return Ok(());
        }
        let batch = self.feeds[id].empty_batch(id, self.now());
        self.write(id, FeedBatch { holds: holds.to_vec(), ..batch })
    }

    fn release(&mut self, id: &FeedId, followers: &[FollowerId]) -> Result<(), FeedError> {
        self.ensure_loaded()?;
        let Some(batch) = self.empty_batch(id) else { return Ok(()) };
        self.write(id, FeedBatch { released: followers.to_vec(), ..batch })
    }

    fn followers(&mut self) -> Result<BTreeMap<FeedId, Vec<FollowerId>>, FeedError> {
        self.ensure_loaded()?;
        let held = self.feeds.iter().filter(|(_, feed)| !feed.holds.is_empty());
        Ok(held.map(|(id, feed)| (id.clone(), feed.holds.keys().copied().collect())).collect())
    }

    fn has_unknown_followers(&mut self) -> Result<bool, FeedError> {
        self.ensure_loaded()?;
        Ok(self.feeds.values().any(|feed| feed.has_unknown_followers))
    }

    fn mark_followers_known(&mut self) -> Result<(), FeedError> {
        self.ensure_loaded()?;
        for id in self.select(|_, feed| feed.has_unknown_followers) {
            // The holds are only in memory so far.
            if let Some(journal) = &mut self.journal {
                journal.require_checkpoint(&id);
            }
            let batch = self.feeds[&id].empty_batch(&id, self.now());
            self.write(&id, FeedBatch { has_unknown_followers: false, ..batch })?;
        }
        Ok(())
    }

    fn list(&mut self, tenant: &Tenant) -> Result<Vec<FeedSummary>, FeedError> {
        self.ensure_loaded()?;
        self.remove_expired()?;
        let summaries = self.live_feeds(tenant).map(|(id, feed)| FeedSummary {
            feed: id.name.clone(),
            position: feed.head,
            bytes: feed.bytes as u64,
        });
        Ok(summaries.collect())
    }

    fn list_all(&mut self, _: &BTreeSet<Tenant>) -> Result<Inventory<Vec<FeedSummary>>, FeedError> {
        self.ensure_loaded()?;
        let mut inventory = Inventory::default();
        for tenant in BTreeSet::from_iter(self.feeds.keys().map(|id| id.tenant.clone())) {
            let feeds = self.list(&tenant)?;
            if !feeds.is_empty() {
                inventory.by_tenant.insert(tenant, feeds);
            }
        }

        let describe = |feed| format!("{feed} has lost updates to damage; delete that feed");
        inventory.unreadable.extend(self.damaged_feeds().into_iter().map(describe));
        Ok(inventory)
    }

    fn delete(&mut self, id: &FeedId) -> Result<(), FeedError> {
        self.ensure_loaded()?;
        if let Some(journal) = &mut self.journal {
            journal.forget_discarded(id);
        }
        let needs_write = |batch: &FeedBatch| !batch.is_deleted || batch.was_damaged;
        if let Some(batch) = self.empty_batch(id).filter(needs_write) {
            self.write(id, FeedBatch { is_deleted: true, was_damaged: false, ..batch })?;
        }
        self.limit_tombstones(&id.tenant)
    }

    fn damaged_feeds(&self) -> Vec<String> {
        let named = self.select(|_, feed| feed.was_damaged).into_iter();
        let named = named.map(|id| format!("{}/{}", id.tenant.as_str(), id.name));
        let discarded = self.journal.iter().flat_map(|journal| &journal.discarded);
        named.chain(discarded.map(|key| format!("feed file {key}"))).collect()
    }

    fn take_damage(&mut self) -> Vec<String> {
        self.journal.as_mut().map_or_else(Vec::new, |journal| std::mem::take(&mut journal.damage))
    }
}
