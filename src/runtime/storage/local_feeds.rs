//! Feed logs for a standalone server. Feeds are served from memory, and an optional journal makes
//! them durable.
//!
//! The journal is a separate `Storage` that stores each feed like a session: a checkpoint followed
//! by appended records.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::{FeedPosition, SessionId};
use crate::runtime::clock::Clock;
use crate::runtime::feed_log::{
    AppendOutcome, AppendResult, ENTRY_OVERHEAD_BYTES, Entry, FeedError, FeedId, FeedLog,
    MAX_FEED_BYTES, MAX_FEEDS, NewEntry, PAGE_BYTES, Page,
};
use crate::runtime::storage::{Storage, StorageWrite, StoredSession};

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
    /// Time of the last write to the feed, in microseconds since the Unix epoch, from which its
    /// expiry is computed.
    written_at: u64,
    entries: VecDeque<StoredEntry>,
    /// The position and content digest of each update in the feed, by idempotency key, to detect
    /// duplicates and reused keys.
    by_key: BTreeMap<u128, (FeedPosition, u64)>,
    bytes: usize,
    /// Bytes appended to a feed's on-disk journal since its last full snapshot, or `None` if the
    /// next write must be a full snapshot.
    journaled: Option<usize>,
}

#[derive(Clone, Serialize, Deserialize)]
struct StoredEntry {
    previous: FeedPosition,
    position: FeedPosition,
    entry: NewEntry,
}

/// A batch of entries appended to a feed, stored as one journal record.
#[derive(Clone, Serialize, Deserialize)]
struct JournalRecord {
    feed: FeedId,
    head: FeedPosition,
    written_at: u64,
    entries: Vec<StoredEntry>,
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

    fn load(&mut self) -> Result<(), FeedError> {
        let Some(journal) = self.journal.as_mut().filter(|_| !self.is_loaded) else {
            return Ok(());
        };
        for key in journal.sessions()? {
            match journal.acquire(key, false)?.acquired().as_ref().and_then(Feed::restore) {
                Some((id, feed)) => drop(self.feeds.insert(id, feed)),
                // Delete a corrupt feed. Its readers will detect the gap.
                None => commit(&mut **journal, StorageWrite::Delete(key))?,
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

    /// Appends `entries` to the journal and then to memory, so that readers see only durable
    /// entries.
    fn append_batch(
        &mut self,
        id: &FeedId,
        head: FeedPosition,
        entries: Vec<StoredEntry>,
    ) -> Result<(), FeedError> {
        let batch = JournalRecord { feed: id.clone(), head, written_at: self.now(), entries };
        let feed = self.feeds.entry(id.clone()).or_default();
        if let Some(journal) = &mut self.journal {
            let session = journal_key(id);
            let (journaled, write) = match feed.journaled.take().filter(|it| *it < MAX_FEED_BYTES) {
                Some(before) => {
                    let record = batch.to_bytes();
                    (
                        before + record.len(),
                        StorageWrite::Updates { session, number: before as u64, record },
                    )
                }
                None => {
                    let entries = feed.entries.iter().chain(&batch.entries).cloned().collect();
                    let record = JournalRecord { entries, feed: id.clone(), ..batch }.to_bytes();
                    (
                        0,
                        StorageWrite::Checkpoint {
                            session,
                            epoch: 0,
                            is_persistent: false,
                            record,
                        },
                    )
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
    fn append(&mut self, id: &FeedId, entries: Vec<NewEntry>) -> Result<AppendResult, FeedError> {
        self.load()?;
        self.remove_expired()?;
        let (feed, now) = (self.feeds.get(id), self.now());
        if feed.is_none()
            && self.feeds.keys().filter(|it| it.tenant == id.tenant).count() >= MAX_FEEDS
        {
            return Err(FeedError::TooMany(id.name.clone()));
        }
        let mut head = feed.map_or(FeedPosition(now), |feed| feed.head);
        let (mut by_key, mut added, mut outcomes) = (BTreeMap::new(), vec![], vec![]);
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
                    added.push(StoredEntry { previous: head, position, entry });
                    head = position;
                    AppendOutcome::Accepted(position)
                }
            });
        }
        self.append_batch(id, head, added)?;
        Ok(AppendResult { head, outcomes })
    }

    fn read(&mut self, id: &FeedId, after: FeedPosition) -> Result<Page, FeedError> {
        self.load()?;
        let Some(feed) = self.feeds.get(id).filter(|feed| feed.head >= after) else {
            let head = next_position(after, self.now());
            return self.append_batch(id, head, vec![]).map(|()| Page { head, entries: vec![] });
        };
        let (mut entries, mut bytes) = (vec![], 0);
        for stored in feed.entries.range(feed.entries.partition_point(|it| it.position <= after)..)
        {
            let record = stored.entry.record.clone();
            entries.push(Entry { previous: stored.previous, position: stored.position, record });
            bytes += stored.bytes();
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Ok(Page { head: feed.head, entries })
    }
}

impl Feed {
    /// Rebuilds a feed from its journal records. Returns `None` if any record is corrupt.
    fn restore(stored: &StoredSession) -> Option<(FeedId, Self)> {
        let checkpoint = JournalRecord::from_bytes(&stored.checkpoint)?;
        let (id, mut feed) = (checkpoint.feed.clone(), Self::default());
        feed.apply(checkpoint);
        for record in &stored.updates {
            feed.apply(JournalRecord::from_bytes(record)?);
        }
        Some((id, feed))
    }

    fn apply(&mut self, batch: JournalRecord) {
        (self.head, self.written_at) = (batch.head, batch.written_at);
        for stored in batch.entries {
            self.bytes += stored.bytes();
            self.by_key.insert(stored.entry.key, (stored.position, stored.entry.content_digest));
            self.entries.push_back(stored);
        }
        while let Some(oldest) = self.entries.pop_front_if(|_| self.bytes > MAX_FEED_BYTES) {
            self.bytes -= oldest.bytes();
            self.by_key.remove(&oldest.entry.key);
        }
    }
}

impl StoredEntry {
    fn bytes(&self) -> usize {
        self.entry.record.len() + ENTRY_OVERHEAD_BYTES
    }
}

impl JournalRecord {
    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = postcard::to_allocvec(self).expect("serializing to a Vec cannot fail");
        bytes.extend(*blake3::hash(&bytes).as_bytes());
        bytes
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (payload, digest) = bytes.split_last_chunk::<32>()?;
        (blake3::hash(payload) == *digest).then(|| postcard::from_bytes(payload).ok())?
    }
}

fn next_position(position: FeedPosition, now: u64) -> FeedPosition {
    FeedPosition(now.max(position.0.saturating_add(1)))
}

fn journal_key(id: &FeedId) -> SessionId {
    let digest = blake3::hash(format!("{} {}", id.name, id.tenant.as_str()).as_bytes());
    SessionId::from_bits(u128::from_le_bytes(std::array::from_fn(|index| digest.as_bytes()[index])))
}

fn commit(journal: &mut dyn Storage, write: StorageWrite) -> Result<(), FeedError> {
    let mut failures = journal.commit(&[write]).err().unwrap_or_default();
    failures.pop_first().map_or(Ok(()), |(_, error)| Err(error.into()))
}
