//! The feeds of a node that is alone. They are read from memory. With a journal they outlast the process.
//!
//! The journal is a storage of its own that keeps each feed as it would keep a session: once as a whole, and then
//! what was appended.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::{FeedPosition, SessionId};
use crate::runtime::clock::Clock;
use crate::runtime::feed_log::{
    Appended, ENTRY_BYTES, Entry, FEED_BYTES_MAX, FEEDS_MAX, FeedFault, FeedId, FeedLog,
    FeedVerdict, NewEntry, PAGE_BYTES, Page,
};
use crate::runtime::storage::{KeptSession, Storage, StorageWrite};

/// Feeds that one process alone reads and writes.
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
    /// Microseconds since 1970.
    written_at: u64,
    entries: VecDeque<Held>,
    /// Position and content of the entries, by name.
    names: BTreeMap<u128, (FeedPosition, u64)>,
    bytes: usize,
    /// Bytes in the journal behind the feed as a whole; none if it has to be written as a whole.
    journaled: Option<usize>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Held {
    previous: FeedPosition,
    position: FeedPosition,
    entry: NewEntry,
}

/// What is added to a feed at once: one record of the journal.
#[derive(Clone, Serialize, Deserialize)]
struct Growth {
    feed: FeedId,
    head: FeedPosition,
    written_at: u64,
    entries: Vec<Held>,
}

impl LocalFeeds {
    /// The journal is not touched before a feed is used. A feed that is not written for `time_to_live` is forgotten.
    pub fn new(clock: Clock, time_to_live: Duration, journal: Option<Box<dyn Storage>>) -> Self {
        Self { clock, time_to_live, journal, is_loaded: false, feeds: BTreeMap::new() }
    }

    fn now(&self) -> u64 {
        self.clock.wall().unix_microseconds.unsigned_abs()
    }

    fn load(&mut self) -> Result<(), FeedFault> {
        let Some(journal) = self.journal.as_mut().filter(|_| !self.is_loaded) else {
            return Ok(());
        };
        for key in journal.sessions()? {
            match journal.take_up(key, false)?.kept().as_ref().and_then(Feed::restored) {
                Some((id, feed)) => drop(self.feeds.insert(id, feed)),
                // It is damaged. Its readers find a gap.
                None => commit(&mut **journal, StorageWrite::Forget(key))?,
            }
        }
        self.is_loaded = true;
        Ok(())
    }

    fn forget_unused(&mut self) -> Result<(), FeedFault> {
        let oldest = self.now().saturating_sub(self.time_to_live.as_micros() as u64);
        for (id, _) in self.feeds.extract_if(.., |_, feed| feed.written_at <= oldest) {
            if let Some(journal) = &mut self.journal {
                commit(&mut **journal, StorageWrite::Forget(key_of(&id)))?;
            }
        }
        Ok(())
    }

    /// Writes to the journal first, so that nobody reads what is not kept.
    fn grow(
        &mut self,
        id: &FeedId,
        head: FeedPosition,
        entries: Vec<Held>,
    ) -> Result<(), FeedFault> {
        let growth = Growth { feed: id.clone(), head, written_at: self.now(), entries };
        let feed = self.feeds.entry(id.clone()).or_default();
        if let Some(journal) = &mut self.journal {
            let session = key_of(id);
            let (journaled, write) = match feed.journaled.take().filter(|it| *it < FEED_BYTES_MAX) {
                Some(before) => {
                    let record = growth.to_bytes();
                    (
                        before + record.len(),
                        StorageWrite::Updates { session, number: before as u64, record },
                    )
                }
                None => {
                    let entries = feed.entries.iter().chain(&growth.entries).cloned().collect();
                    let record = Growth { entries, feed: id.clone(), ..growth }.to_bytes();
                    (0, StorageWrite::Session { session, life: 0, record })
                }
            };
            commit(&mut **journal, write)?;
            feed.journaled = Some(journaled);
        }
        feed.take(growth);
        Ok(())
    }
}

impl FeedLog for LocalFeeds {
    fn append(&mut self, id: &FeedId, entries: Vec<NewEntry>) -> Result<Appended, FeedFault> {
        self.load()?;
        self.forget_unused()?;
        let (feed, now) = (self.feeds.get(id), self.now());
        if feed.is_none()
            && self.feeds.keys().filter(|it| it.tenant == id.tenant).count() >= FEEDS_MAX
        {
            return Err(FeedFault::TooMany(id.name.clone()));
        }
        let mut head = feed.map_or(FeedPosition(now), |feed| feed.head);
        let (mut names, mut added, mut verdicts) = (BTreeMap::new(), vec![], vec![]);
        for entry in entries {
            let known =
                feed.and_then(|feed| feed.names.get(&entry.name)).or(names.get(&entry.name));
            verdicts.push(match known.copied() {
                Some((at, content)) if content == entry.content => FeedVerdict::Duplicate(at),
                Some((at, _)) => FeedVerdict::NameTaken(at),
                None => {
                    let position = beyond(head, now);
                    names.insert(entry.name, (position, entry.content));
                    added.push(Held { previous: head, position, entry });
                    head = position;
                    FeedVerdict::Accepted(position)
                }
            });
        }
        self.grow(id, head, added)?;
        Ok(Appended { head, verdicts })
    }

    fn read(&mut self, id: &FeedId, after: FeedPosition) -> Result<Page, FeedFault> {
        self.load()?;
        let Some(feed) = self.feeds.get(id).filter(|feed| feed.head >= after) else {
            let head = beyond(after, self.now());
            return self.grow(id, head, vec![]).map(|()| Page { head, entries: vec![] });
        };
        let (mut entries, mut bytes) = (vec![], 0);
        for held in feed.entries.range(feed.entries.partition_point(|it| it.position <= after)..) {
            let record = held.entry.record.clone();
            entries.push(Entry { previous: held.previous, position: held.position, record });
            bytes += held.bytes();
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Ok(Page { head: feed.head, entries })
    }
}

impl Feed {
    /// None if a record is damaged.
    fn restored(kept: &KeptSession) -> Option<(FeedId, Self)> {
        let whole = Growth::from_bytes(&kept.session)?;
        let (id, mut feed) = (whole.feed.clone(), Self::default());
        feed.take(whole);
        for record in &kept.updates {
            feed.take(Growth::from_bytes(record)?);
        }
        Some((id, feed))
    }

    fn take(&mut self, growth: Growth) {
        (self.head, self.written_at) = (growth.head, growth.written_at);
        for held in growth.entries {
            self.bytes += held.bytes();
            self.names.insert(held.entry.name, (held.position, held.entry.content));
            self.entries.push_back(held);
        }
        while let Some(oldest) = self.entries.pop_front_if(|_| self.bytes > FEED_BYTES_MAX) {
            self.bytes -= oldest.bytes();
            self.names.remove(&oldest.entry.name);
        }
    }
}

impl Held {
    fn bytes(&self) -> usize {
        self.entry.record.len() + ENTRY_BYTES
    }
}

impl Growth {
    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = postcard::to_allocvec(self).expect("a Vec takes everything");
        bytes.extend(*blake3::hash(&bytes).as_bytes());
        bytes
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (text, digest) = bytes.split_last_chunk::<32>()?;
        (blake3::hash(text) == *digest).then(|| postcard::from_bytes(text).ok())?
    }
}

fn beyond(position: FeedPosition, now: u64) -> FeedPosition {
    FeedPosition(now.max(position.0.saturating_add(1)))
}

fn key_of(id: &FeedId) -> SessionId {
    let digest = blake3::hash(format!("{} {}", id.name, id.tenant.as_str()).as_bytes());
    SessionId::from_bits(u128::from_le_bytes(std::array::from_fn(|at| digest.as_bytes()[at])))
}

fn commit(journal: &mut dyn Storage, write: StorageWrite) -> Result<(), FeedFault> {
    let mut unkept = journal.commit(&[write]).err().unwrap_or_default();
    unkept.pop_first().map_or(Ok(()), |(_, fault)| Err(fault.into()))
}
