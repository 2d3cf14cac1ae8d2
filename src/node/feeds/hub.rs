//! A node's way to the feed log. It reads each followed feed once for all its followers, and holds the newest updates.
//! It does nothing while no session follows a feed.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::sync::{Notify, watch};

use crate::ids::{FeedPosition, UpdateKey, UpdateSource};
use crate::policy::durability::Persistence;
use crate::policy::idempotence;
use crate::protocol::costs::NAME_BYTES_MAX;
use crate::protocol::record::{feed_update_from_bytes, feed_update_to_bytes};
use crate::runtime::environment::Environment;
use crate::runtime::feed_log::{
    Appended, Entry, FeedFault, FeedId, FeedLog, FeedVerdict, NewEntry, Page,
};
use crate::runtime::storage::Storage;
use crate::runtime::storage::local_feeds::LocalFeeds;
use crate::session::messages::FeedStep;
use crate::session::solve::SourcedDelta;

/// Between two looks at a feed to which other nodes append.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The same where this node sees every append, and after a failure.
pub const SLOW_INTERVAL: Duration = Duration::from_millis(500);
/// How much longer than a session an unused feed lasts.
const GRACE: Duration = Duration::from_secs(600);
/// The size of a tail, in edits: about 3 MB.
const TAIL_WEIGHT_MAX: usize = 1 << 16;

/// The feeds of one node.
pub struct FeedHub {
    pub environment: Environment,
    log: Arc<tokio::sync::Mutex<Log>>,
    standing: Option<Persistence>,
    interval: Duration,
    followed: Mutex<BTreeMap<FeedId, Arc<Followed>>>,
}

struct Log {
    entries: Box<dyn FeedLog>,
    /// For updates without a name. A command that is sent to the store twice then appends them once.
    names: ChaCha8Rng,
}

struct Followed {
    tail: watch::Sender<Tail>,
    has_grown: Notify,
}

/// All steps of a feed after `start`, as far as they were read.
#[derive(Default)]
pub struct Tail {
    start: FeedPosition,
    steps: VecDeque<FeedStep>,
    weight: usize,
}

impl FeedHub {
    /// Feeds are kept in the storage if it has a place for them, else in memory.
    pub fn new(
        environment: Environment,
        storage: Option<&dyn Storage>,
        session_duration_max: Duration,
    ) -> Self {
        let (clock, time_to_live) = (&environment.clock, session_duration_max + GRACE);
        let kept = storage.and_then(|storage| storage.feeds(clock, time_to_live));
        let standing = storage
            .map(|_| if kept.is_some() { Persistence::Durable } else { Persistence::NotDurable });
        let entries =
            kept.unwrap_or_else(|| Box::new(LocalFeeds::new(clock.clone(), time_to_live, None)));
        let log = Log { entries, names: environment.entropy.stream("names in feeds") };
        let interval = storage.and_then(Storage::lease).map_or(SLOW_INTERVAL, |_| POLL_INTERVAL);
        Self {
            environment,
            log: Arc::new(log.into()),
            standing,
            interval,
            followed: Mutex::default(),
        }
    }

    /// Whether what was appended outlasts the process; none without a store.
    pub fn standing(&self) -> Option<Persistence> {
        self.standing
    }

    /// See [`FeedLog::append`].
    pub async fn append(
        &self,
        feed: &FeedId,
        updates: Vec<SourcedDelta>,
    ) -> Result<Appended, FeedFault> {
        let appended = self.with_log(feed, move |log, feed| log.append(feed, &updates)).await;
        self.wake(feed);
        appended
    }

    /// Where a feed ends now. `known` is a position that it has had.
    pub async fn head(
        &self,
        feed: &FeedId,
        known: FeedPosition,
    ) -> Result<FeedPosition, FeedFault> {
        let head = self.with_log(feed, move |log, feed| log.entries.read(feed, known)).await?.head;
        if head > known {
            self.wake(feed);
        }
        Ok(head)
    }

    /// The next steps after a position, from the log; none at its head.
    pub async fn read(
        &self,
        feed: &FeedId,
        after: FeedPosition,
    ) -> Result<Vec<FeedStep>, FeedFault> {
        self.with_log(feed, move |log, feed| log.read(feed, after)).await
    }

    /// The tail of a feed. It is kept up to date while somebody holds it.
    pub fn follow(self: &Arc<Self>, feed: &FeedId, start: FeedPosition) -> watch::Receiver<Tail> {
        let mut all = self.followed();
        let followed = all.entry(feed.clone()).or_insert_with(|| {
            let tail = watch::Sender::new(Tail { start, ..Tail::default() });
            let followed = Arc::new(Followed { tail, has_grown: Notify::new() });
            actix_rt::spawn(Arc::clone(self).poll(feed.clone(), Arc::clone(&followed)));
            followed
        });
        followed.tail.subscribe()
    }

    async fn poll(self: Arc<Self>, feed: FeedId, followed: Arc<Followed>) {
        let mut was_failing = false;
        while !self.forget_if_unfollowed(&feed, &followed) {
            let end = followed.tail.borrow().end();
            let read = self.read(&feed, end).await;
            let is_news = !std::mem::replace(&mut was_failing, read.is_err());
            let pause = match read {
                Ok(steps) if steps.is_empty() => self.interval,
                Ok(steps) => {
                    followed.tail.send_modify(|tail| tail.extend(steps));
                    continue;
                }
                Err(fault) if is_news => {
                    tracing::warn!("the feed `{}` cannot be read: {fault}", feed.name);
                    SLOW_INTERVAL
                }
                Err(_) => SLOW_INTERVAL,
            };
            self.environment.clock.within(pause, followed.has_grown.notified()).await;
        }
    }

    fn forget_if_unfollowed(&self, feed: &FeedId, followed: &Followed) -> bool {
        // Locked first, so that no follower comes in between.
        let mut all = self.followed();
        followed.tail.is_closed() && all.remove(feed).is_some()
    }

    fn wake(&self, feed: &FeedId) {
        if let Some(followed) = self.followed().get(feed) {
            followed.has_grown.notify_one();
        }
    }

    fn followed(&self) -> MutexGuard<'_, BTreeMap<FeedId, Arc<Followed>>> {
        self.followed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The log blocks. So callers take turns, on a thread that serves nobody.
    async fn with_log<T: Send + 'static>(
        &self,
        feed: &FeedId,
        call: impl FnOnce(&mut Log, &FeedId) -> Result<T, FeedFault> + Send + 'static,
    ) -> Result<T, FeedFault> {
        let (mut log, feed) = (Arc::clone(&self.log).lock_owned().await, feed.clone());
        let called = self.environment.aside(move || call(&mut log, &feed)).await;
        called.map_err(|fault| FeedFault::Store(fault.to_string()))?
    }
}

impl fmt::Debug for FeedHub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FeedHub").finish_non_exhaustive()
    }
}

impl Log {
    fn append(&mut self, feed: &FeedId, updates: &[SourcedDelta]) -> Result<Appended, FeedFault> {
        let entries = updates.iter().map(|update| NewEntry {
            name: update.source.as_ref().map_or_else(|| self.names.random(), name_of),
            content: idempotence::digest(&update.delta),
            record: feed_update_to_bytes(&update.delta, update.source.as_ref()),
        });
        let mut appended = self.entries.append(feed, entries.collect())?;
        for (verdict, update) in appended.verdicts.iter_mut().zip(updates) {
            if let (FeedVerdict::Duplicate(position), None) = (*verdict, &update.source) {
                *verdict = FeedVerdict::Accepted(position);
            }
        }
        Ok(appended)
    }

    fn read(&mut self, feed: &FeedId, after: FeedPosition) -> Result<Vec<FeedStep>, FeedFault> {
        let Page { head, entries } = self.entries.read(feed, after)?;
        if entries.is_empty() && head > after {
            return Ok(vec![FeedStep { previous: after, position: head, update: None }]);
        }
        let steps = entries.into_iter().map(|Entry { previous, position, record }| {
            // Sessions remember names, too, and for longer than a feed that is trimmed or lost. There the names of
            // one feed must not meet those of another, or those of direct updates, which are shorter.
            let scoped = |it: UpdateSource| UpdateSource {
                node: format!("{:NAME_BYTES_MAX$} {}", feed.name.to_string(), it.node),
                ..it
            };
            let update = feed_update_from_bytes(&record).ok();
            let update = update.map(|(delta, source)| SourcedDelta::new(delta, source.map(scoped)));
            FeedStep { previous, position, update }
        });
        Ok(steps.collect())
    }
}

impl Tail {
    /// Copies of the steps after a position; none if the tail does not reach back to it.
    pub fn after(&self, position: FeedPosition) -> Option<Vec<FeedStep>> {
        let first = self.steps.partition_point(|step| step.position <= position);
        (self.start <= position).then(|| self.steps.range(first..).cloned().collect())
    }

    fn end(&self) -> FeedPosition {
        self.steps.back().map_or(self.start, |step| step.position)
    }

    fn extend(&mut self, steps: Vec<FeedStep>) {
        const STEP_WEIGHT: usize = 8;
        let weight =
            |step: &FeedStep| STEP_WEIGHT + step.update.as_ref().map_or(0, |it| it.delta.len());
        self.weight += steps.iter().map(weight).sum::<usize>();
        self.steps.extend(steps);
        while let Some(oldest) = self.steps.pop_front_if(|_| self.weight > TAIL_WEIGHT_MAX) {
            self.weight -= weight(&oldest);
            self.start = oldest.position;
        }
    }
}

fn name_of(source: &UpdateSource) -> u128 {
    let key = match &source.key {
        UpdateKey::Sequence(sequence) => format!("sequence {sequence}"),
        UpdateKey::Id(id) => format!("id {id}"),
    };
    idempotence::id_digest(&source.node, &key)
}
