//! Feed logs for a standalone server. Feeds are served from memory, and an optional journal makes
//! them durable.
//!
//! The journal is a separate `Storage` that stores each feed like a session: a checkpoint followed
//! by appended records.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use weir_policy::access::Tenant;
use weir_policy::ids::{FeedPosition, SessionId, SystemVersion};
use weir_protocol::feeds::FeedSummary;
use weir_protocol::storage::record::{FeedBatch, FeedEntry, RecordError};

use crate::clock::Clock;
use crate::feed_log::{
    AppendOutcome, AppendResult, ENTRY_OVERHEAD_BYTES, Entry, FeedError, FeedId, FeedLog,
    MAX_FEED_BYTES, MAX_FEEDS, MAX_TOMBSTONES, NewEntry, PAGE_BYTES, Page,
};
use crate::storage::{Storage, StorageError, StorageWrite, StoredSession};

/// A standalone server's feeds (logs of updates that sessions follow), held in memory and
/// optionally journaled to disk.
pub struct LocalFeeds {
    clock: Clock,
    time_to_live: Duration,
    journal: Option<Box<dyn Storage>>,
    is_loaded: bool,
    feeds: BTreeMap<FeedId, Feed>,
}

#[derive(Default)]
struct Feed {
    head: FeedPosition,
    status: Status,
    /// Time of the last write to the feed, in microseconds since the Unix epoch, from which its
    /// expiry is computed.
    written_at: u64,
    entries: VecDeque<FeedEntry>,
    /// The position and content digest of each update in the feed, by idempotency key, to detect
    /// duplicates and reused keys.
    by_key: BTreeMap<u128, (FeedPosition, u64)>,
    bytes: usize,
    /// Bytes appended to a feed's on-disk journal since its last full snapshot, or `None` if the
    /// next write must be a full snapshot.
    journaled: Option<usize>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Status {
    #[default]
    Live,
    /// A tombstone, which has a head but no entries.
    Deleted,
}

impl LocalFeeds {
    /// Creates a feed log that loads `journal` on first use. Feeds expire after `time_to_live`
    /// without a write.
    pub fn new(clock: Clock, time_to_live: Duration, journal: Option<Box<dyn Storage>>) -> Self {
        Self { clock, time_to_live, journal, is_loaded: false, feeds: BTreeMap::new() }
    }

    fn now(&self) -> u64 {
        self.clock.wall().unix_microseconds.unsigned_abs()
    }

    /// Reads the feeds from the journal, unless that has been done.
    fn ensure_loaded(&mut self) -> Result<(), FeedError> {
        if self.is_loaded {
            return Ok(());
        }
        let Some(journal) = &mut self.journal else { return Ok(()) };

        for key in journal.sessions()? {
            let Some(stored) = journal.acquire(key, false)?.acquired() else { continue };
            match Feed::restore(&stored) {
                Ok((id, feed)) => {
                    self.feeds.insert(id, feed);
                }
                Err(error) if error.is_unsupported() => {
                    return Err(StorageError::new(format!("feed file {key}: {error}")).into());
                }
                // Delete a corrupt feed. Its readers will detect the gap.
                Err(_) => commit(&mut **journal, StorageWrite::Delete(key))?,
            }
        }
        self.is_loaded = true;
        Ok(())
    }

    fn remove_expired(&mut self) -> Result<(), FeedError> {
        let oldest = self.now().saturating_sub(self.time_to_live.as_micros() as u64);
        for (id, _) in self.feeds.extract_if(.., |_, feed| feed.written_at <= oldest) {
            if let Some(journal) = &mut self.journal {
                commit(&mut **journal, StorageWrite::Delete(journal_key(&id)))?;
            }
        }
        Ok(())
    }

    fn feeds_of(&self, tenant: &Tenant, status: Status) -> impl Iterator<Item = (&FeedId, &Feed)> {
        self.feeds.iter().filter(move |(id, feed)| id.tenant == *tenant && feed.status == status)
    }

    /// Drops the tombstone of `tenant` that would expire first, if it has too many.
    fn limit_tombstones(&mut self, tenant: &Tenant) -> Result<(), FeedError> {
        let tombstones = || self.feeds_of(tenant, Status::Deleted);
        if tombstones().count() <= MAX_TOMBSTONES {
            return Ok(());
        }
        let oldest = tombstones().min_by_key(|(_, feed)| feed.written_at).map(|(id, _)| id.clone());
        let Some(id) = oldest else { return Ok(()) };

        if let Some(journal) = &mut self.journal {
            commit(&mut **journal, StorageWrite::Delete(journal_key(&id)))?;
        }
        self.feeds.remove(&id);
        Ok(())
    }

    /// Appends `entries` to the journal and then to memory, so that readers see only durable
    /// entries. [`Status::Deleted`] discards all entries instead.
    fn append_batch(
        &mut self,
        id: &FeedId,
        head: FeedPosition,
        status: Status,
        entries: Vec<FeedEntry>,
    ) -> Result<(), FeedError> {
        let batch = FeedBatch {
            tenant: id.tenant.clone(),
            feed: id.name.clone(),
            head,
            is_deleted: status == Status::Deleted,
            written_at: self.now(),
            entries,
        };
        let feed = self.feeds.entry(id.clone()).or_default();

        if let Some(journal) = &mut self.journal {
            let session = journal_key(id);
            let is_live = status == Status::Live;
            let journaled =
                feed.journaled.take().filter(|bytes| is_live && *bytes < MAX_FEED_BYTES);

            let (journaled, write) = match journaled {
                Some(before) => {
                    let record = batch.to_bytes();
                    let journaled = before + record.len();
                    let number = before as u64;
                    (journaled, StorageWrite::Updates { session, number, version: None, record })
                }
                None => {
                    let retained = feed.entries.iter().filter(|_| is_live);
                    let entries = retained.chain(&batch.entries).cloned().collect();
                    let record = FeedBatch { entries, ..batch.clone() }.to_bytes();
                    let checkpoint = StorageWrite::Checkpoint {
                        session,
                        epoch: 0,
                        version: SystemVersion(0),
                        is_persistent: false,
                        record,
                    };
                    (0, checkpoint)
                }
            };

            commit(&mut **journal, write)?;
            feed.journaled = Some(journaled);
        }

        feed.apply(batch);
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

        let feed = self.feeds.get(id);
        let now = self.now();
        let others = || self.feeds_of(&id.tenant, Status::Live).filter(|(other, _)| *other != id);
        if feed.is_none_or(|feed| feed.status == Status::Deleted) && others().count() >= MAX_FEEDS {
            return Err(FeedError::TooMany(id.name.clone()));
        }

        let mut head = feed.map_or(FeedPosition(now), |feed| feed.head);
        let mut by_key = BTreeMap::new();
        let mut added = vec![];
        let mut outcomes = vec![];
        for entry in entries {
            let known =
                feed.and_then(|feed| feed.by_key.get(&entry.key)).or(by_key.get(&entry.key));
            outcomes.push(match known.copied() {
                Some((position, content_digest)) if content_digest == entry.content_digest => {
                    AppendOutcome::Duplicate(position)
                }
                Some((position, _)) => AppendOutcome::Conflict(position),
                None => {
                    let position = next_position(head, now);
                    by_key.insert(entry.key, (position, entry.content_digest));
                    let NewEntry { key, content_digest, record } = entry;
                    added.push(FeedEntry { previous: head, position, key, content_digest, record });
                    head = position;
                    AppendOutcome::Accepted(position)
                }
            });
        }

        let added_bytes: usize = added.iter().map(entry_bytes).sum();
        let bytes = MAX_FEED_BYTES.min(feed.map_or(0, |feed| feed.bytes) + added_bytes);
        let total = bytes + others().map(|(_, other)| other.bytes).sum::<usize>();
        if !added.is_empty() && total as u64 > max_bytes {
            return Err(FeedError::OverQuota { max_bytes });
        }

        self.append_batch(id, head, Status::Live, added)?;
        Ok(AppendResult { head, outcomes })
    }

    fn read(&mut self, id: &FeedId, after: FeedPosition) -> Result<Page, FeedError> {
        self.ensure_loaded()?;
        let Some(feed) = self.feeds.get(id).filter(|feed| feed.head >= after) else {
            // The feed has lost entries. Moving its head past `after` shows all readers the gap.
            let head = next_position(after, self.now());
            let status = self.feeds.get(id).map_or(Status::Live, |feed| feed.status);
            self.append_batch(id, head, status, vec![])?;
            return Ok(Page { head, entries: vec![] });
        };

        let start = feed.entries.partition_point(|stored| stored.position <= after);
        let mut entries = vec![];
        let mut bytes = 0;
        for stored in feed.entries.range(start..) {
            let record = stored.record.clone();
            entries.push(Entry { previous: stored.previous, position: stored.position, record });
            bytes += entry_bytes(stored);
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Ok(Page { head: feed.head, entries })
    }

    fn heads(&mut self, feeds: &[FeedId]) -> Result<Vec<Option<FeedPosition>>, FeedError> {
        self.ensure_loaded()?;
        Ok(feeds.iter().map(|id| self.feeds.get(id).map(|feed| feed.head)).collect())
    }

    fn keep_alive(&mut self, id: &FeedId) -> Result<(), FeedError> {
        self.ensure_loaded()?;
        let Some(&Feed { head, status, .. }) = self.feeds.get(id) else { return Ok(()) };
        self.append_batch(id, head, status, vec![])
    }

    fn list(&mut self, tenant: &Tenant) -> Result<Vec<FeedSummary>, FeedError> {
        self.ensure_loaded()?;
        self.remove_expired()?;
        let summaries = self.feeds_of(tenant, Status::Live).map(|(id, feed)| FeedSummary {
            feed: id.name.clone(),
            position: feed.head,
            bytes: feed.bytes as u64,
        });
        Ok(summaries.collect())
    }

    fn delete(&mut self, id: &FeedId) -> Result<(), FeedError> {
        self.ensure_loaded()?;
        if let Some(&Feed { head, status: Status::Live, .. }) = self.feeds.get(id) {
            self.append_batch(id, head, Status::Deleted, vec![])?;
        }
        self.limit_tombstones(&id.tenant)
    }
}

impl Feed {
    /// Rebuilds a feed from its journal records.
    fn restore(stored: &StoredSession) -> Result<(FeedId, Self), RecordError> {
        let checkpoint = FeedBatch::from_bytes(&stored.checkpoint)?;
        let id = FeedId { tenant: checkpoint.tenant.clone(), name: checkpoint.feed.clone() };
        let mut feed = Self::default();
        feed.apply(checkpoint);
        for record in &stored.updates {
            feed.apply(FeedBatch::from_bytes(record)?);
        }
        Ok((id, feed))
    }

    fn apply(&mut self, batch: FeedBatch) {
        if batch.is_deleted {
            *self = Self { journaled: self.journaled, ..Self::default() };
        }
        self.head = batch.head;
        self.status = if batch.is_deleted { Status::Deleted } else { Status::Live };
        self.written_at = batch.written_at;
        for stored in batch.entries {
            self.bytes += entry_bytes(&stored);
            self.by_key.insert(stored.key, (stored.position, stored.content_digest));
            self.entries.push_back(stored);
        }
        while let Some(oldest) = self.entries.pop_front_if(|_| self.bytes > MAX_FEED_BYTES) {
            self.bytes -= entry_bytes(&oldest);
            self.by_key.remove(&oldest.key);
        }
    }
}

fn entry_bytes(entry: &FeedEntry) -> usize {
    entry.record.len() + ENTRY_OVERHEAD_BYTES
}

fn next_position(position: FeedPosition, now: u64) -> FeedPosition {
    FeedPosition(now.max(position.0.saturating_add(1)))
}

/// Returns the session ID under which the journal stores a feed.
fn journal_key(id: &FeedId) -> SessionId {
    let digest = blake3::hash(format!("{} {}", id.name, id.tenant.as_str()).as_bytes());
    SessionId::from_bits(u128::from_le_bytes(std::array::from_fn(|index| digest.as_bytes()[index])))
}

fn commit(journal: &mut dyn Storage, write: StorageWrite) -> Result<(), FeedError> {
    if let Err(mut failures) = journal.commit(&[write])
        && let Some((_, error)) = failures.pop_first()
    {
        return Err(error.into());
    }
    Ok(())
}
