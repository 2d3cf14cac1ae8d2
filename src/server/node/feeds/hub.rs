//! A node's access to the feed log. One task polls the heads of all followed feeds together. When a
//! head has moved, that feed's own task reads the new updates once for all its followers, and
//! caches them. The hub is idle while no session follows a feed.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::sync::{Notify, OnceCell, watch};
use weir_policy::idempotency;
use weir_policy::ids::{FeedPosition, UpdateKey, UpdateSource};
use weir_protocol::costs::MAX_NAME_BYTES;
use weir_protocol::storage::backup::{ImportedFeed, RetainedUpdate};
use weir_protocol::storage::record::{feed_update_from_bytes, feed_update_to_bytes};
use weir_runtime::environment::Environment;
use weir_runtime::tasks::race;
use weir_runtime::watched::Watched;
use weir_session::messages::FeedStep;
use weir_session::solve::SourcedUpdate;
use weir_store::SessionLog;
use weir_store::feed_log::{
    AppendOutcome, AppendResult, Entry, FeedError, FeedId, FeedLog, Hold, MAX_FEED_BYTES, NewEntry,
    Page,
};
use weir_store::local_feeds::LocalFeeds;

/// Polling interval for feeds to which other nodes can append.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Polling interval when only this node can append to feeds, and the delay before retrying a failed
/// read or delivery.
pub(crate) const SLOW_INTERVAL: Duration = Duration::from_millis(500);
/// Time by which a feed without followers outlives the maximum session duration.
const TTL_GRACE_PERIOD: Duration = Duration::from_secs(600);
/// Maximum size of one append, unless a single update is larger. Followers can read one part of a
/// large batch before the next one displaces it.
const MAX_APPEND_BYTES: usize = MAX_FEED_BYTES / 4;
/// Maximum total size of the recent updates that a node caches in memory per feed, counted in edits
/// to entries of `A` or `b` (about 3 MB).
const MAX_TAIL_WEIGHT: usize = 1 << 16;

/// A node's access point for appending to and reading feeds (shared logs of updates). It polls each
/// followed feed once for all sessions and caches its latest updates.
pub(crate) struct FeedHub {
    pub environment: Environment,
    /// Set once every stored follower is known to have a hold.
    pub followers_known: OnceCell<()>,
    /// Number of holds of new sessions since those of ended sessions were last released.
    pub new_holds: Watched<usize>,
    /// Limits the node to reading one stored session at a time for its cursors.
    pub record_permit: tokio::sync::Mutex<()>,
    log: Arc<tokio::sync::Mutex<Log>>,
    /// A copy of [`FeedLog::damaged_feeds`], so that a health check does not wait for the log.
    damaged: Arc<Mutex<Vec<String>>>,
    interval: Duration,
    followed: Mutex<Followed>,
}

#[derive(Default)]
struct Followed {
    feeds: BTreeMap<FeedId, Arc<FollowedFeed>>,
    is_polling: bool,
}

struct Log {
    entries: Box<dyn FeedLog>,
    /// Generates idempotency keys for unkeyed updates, so that a retried store command appends them
    /// only once.
    key_rng: ChaCha8Rng,
}

struct FollowedFeed {
    /// The cache. Each follower holds a receiver.
    tail: watch::Sender<Tail>,
    /// Wakes the followers when the cache has new entries.
    grown: Arc<Notify>,
    /// Wakes the task that fills the cache when the log may have new entries.
    appended: Notify,
}

/// A follower's access to the cache of a feed.
pub(crate) struct TailReader {
    pub tail: watch::Receiver<Tail>,
    grown: Arc<Notify>,
}

impl TailReader {
    /// Waits for entries that the reader has not seen. Unlike the channel's own `changed`, this
    /// wakes several followers in a deterministic order.
    pub(crate) async fn changed(&self) {
        let grown = self.grown.notified();
        if !self.tail.borrow().has_changed() {
            grown.await;
        }
    }
}

/// An in-memory cache of a feed's most recent updates: all those after position `start` that have
/// been read from the store so far.
#[derive(Default)]
pub(crate) struct Tail {
    start: FeedPosition,
    steps: VecDeque<FeedStep>,
    weight: usize,
}

impl FeedHub {
    /// Creates a hub that persists feeds in `storage`, or holds them in memory if there is none. A
    /// shared storage has a `lease`.
    pub(crate) fn new(
        environment: Environment,
        storage: Option<&dyn SessionLog>,
        lease: Option<Duration>,
        max_session_duration: Duration,
    ) -> Self {
        let clock = &environment.clock;
        let time_to_live = max_session_duration + TTL_GRACE_PERIOD;
        let entries = match storage {
            Some(storage) => storage.feeds(clock, time_to_live),
            None => Box::new(LocalFeeds::in_memory(clock.clone(), time_to_live)),
        };
        let log = Log { entries, key_rng: environment.entropy.stream("names in feeds") };
        let is_shared = lease.is_some();
        let interval = if is_shared { POLL_INTERVAL } else { SLOW_INTERVAL };
        Self {
            environment,
            followers_known: OnceCell::new(),
            new_holds: Watched::default(),
            record_permit: tokio::sync::Mutex::default(),
            log: Arc::new(log.into()),
            damaged: Arc::default(),
            interval,
            followed: Mutex::default(),
        }
    }

    /// Appends the updates from index `first` on to a feed, as far as one append takes them, and
    /// wakes its followers. See [`FeedLog::append`].
    pub(crate) async fn append(
        &self,
        feed: &FeedId,
        updates: Arc<[SourcedUpdate]>,
        first: usize,
        max_bytes: u64,
    ) -> Result<AppendResult, FeedError> {
        let id = feed.clone();
        let appended =
            self.with_log(move |log| log.append(&id, &updates[first..], max_bytes)).await;
        self.wake(feed);
        appended
    }

    /// Creates a feed with the latest of `updates` that fit into it. See [`FeedLog::restore`].
    pub(crate) async fn restore(
        &self,
        feed: FeedId,
        updates: Vec<RetainedUpdate>,
        max_bytes: u64,
    ) -> Result<ImportedFeed, FeedError> {
        self.with_log(move |log| log.restore(&feed, updates, max_bytes)).await
    }

    /// See [`FeedLog::hold`].
    pub(crate) async fn hold(&self, feed: &FeedId, holds: Vec<Hold>) -> Result<(), FeedError> {
        let feed = feed.clone();
        self.call(move |log| log.hold(&feed, &holds)).await
    }

    /// Returns the latest position in a feed's log of updates, and wakes the feed's reader if it is
    /// past `known`, any position that the feed has already reached.
    pub(crate) async fn head(
        &self,
        feed: &FeedId,
        known: FeedPosition,
    ) -> Result<FeedPosition, FeedError> {
        let id = feed.clone();
        let head = self.call(move |log| log.read(&id, known)).await?.head;
        if head > known {
            self.wake(feed);
        }
        Ok(head)
    }

    /// Reads up to one page of a feed's updates after position `after` from storage, bypassing the
    /// cache. The result is empty if there are no newer updates.
    pub(crate) async fn read(
        &self,
        feed: &FeedId,
        after: FeedPosition,
    ) -> Result<Vec<FeedStep>, FeedError> {
        let feed = feed.clone();
        self.with_log(move |log| log.read(&feed, after)).await
    }

    /// Returns a receiver for the cache of a feed's most recent updates. The feed is polled for new
    /// updates for as long as a receiver exists.
    pub(crate) fn follow(self: &Arc<Self>, feed: &FeedId, start: FeedPosition) -> TailReader {
        let mut state = self.followed();
        if !state.is_polling {
            state.is_polling = true;
            actix_rt::spawn(Arc::clone(self).poll_heads());
        }
        let followed = state.feeds.entry(feed.clone()).or_insert_with(|| {
            let tail = watch::Sender::new(Tail { start, ..Tail::default() });
            let followed =
                Arc::new(FollowedFeed { tail, grown: Arc::default(), appended: Notify::new() });
            actix_rt::spawn(Arc::clone(self).fill_tail(feed.clone(), Arc::clone(&followed)));
            followed
        });
        TailReader { tail: followed.tail.subscribe(), grown: Arc::clone(&followed.grown) }
    }

    /// Wakes the reader of each feed whose head differs from the end of its cache, until no feed is
    /// followed.
    async fn poll_heads(self: Arc<Self>) {
        let mut delay = self.interval;
        loop {
            self.environment.clock.sleep(delay).await;
            let (ids, feeds): (Vec<_>, Vec<_>) = {
                let mut state = self.followed();
                state.is_polling = !state.feeds.is_empty();
                state.feeds.iter().map(|(id, feed)| (id.clone(), Arc::clone(feed))).unzip()
            };
            if ids.is_empty() {
                return;
            }
            let heads = self.call(move |log| log.heads(&ids)).await;
            delay = if heads.is_ok() { self.interval } else { SLOW_INTERVAL };
            // After a failure, each reader tries for itself and logs its error.
            let heads = heads.unwrap_or_else(|_| vec![None; feeds.len()]);
            for (feed, head) in feeds.iter().zip(heads) {
                if head != Some(feed.tail.borrow().end()) {
                    feed.appended.notify_one();
                }
            }
        }
    }

    /// Reads a feed's new updates into its cache whenever it is woken, until it has no follower.
    async fn fill_tail(self: Arc<Self>, feed: FeedId, followed: Arc<FollowedFeed>) {
        let clock = &self.environment.clock;
        let mut was_failing = false;
        while !self.remove_if_unfollowed(&feed, &followed) {
            let end = followed.tail.borrow().end();
            let read = self.read(&feed, end).await;
            let is_first_failure = !was_failing;
            was_failing = read.is_err();
            match read {
                Ok(steps) if steps.is_empty() => {
                    race(followed.appended.notified(), followed.tail.closed()).await;
                }
                Ok(steps) => {
                    followed.tail.send_modify(|tail| tail.extend(steps));
                    followed.grown.notify_waiters();
                }
                Err(error) => {
                    if is_first_failure {
                        tracing::warn!(
                            event = "feed_unreadable",
                            tenant = feed.tenant.as_str(),
                            "cannot read feed `{}`, retrying: {error}; if this persists, check the \
                             store",
                            feed.name
                        );
                    }
                    clock.sleep(SLOW_INTERVAL).await;
                }
            }
        }
    }

    fn remove_if_unfollowed(&self, feed: &FeedId, followed: &FollowedFeed) -> bool {
        // Lock before checking, so that no follower can subscribe between the check and the
        // removal.
        let mut state = self.followed();
        followed.tail.is_closed() && state.feeds.remove(feed).is_some()
    }

    fn wake(&self, feed: &FeedId) {
        if let Some(followed) = self.followed().feeds.get(feed) {
            followed.appended.notify_one();
        }
    }

    fn followed(&self) -> MutexGuard<'_, Followed> {
        self.followed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn damaged_feeds(&self) -> Vec<String> {
        self.damaged.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Runs `call` with exclusive access to the storage that holds the feeds.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut dyn FeedLog) -> Result<T, FeedError> + Send + 'static,
    ) -> Result<T, FeedError> {
        self.with_log(move |log| call(&mut *log.entries)).await
    }

    /// Locks the log, and runs `call` on the blocking pool, because the log's I/O blocks.
    async fn with_log<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut Log) -> Result<T, FeedError> + Send + 'static,
    ) -> Result<T, FeedError> {
        let mut log = Arc::clone(&self.log).lock_owned().await;
        let damaged = Arc::clone(&self.damaged);
        let run = self.environment.spawn_blocking(move || {
            let result = call(&mut log);
            *damaged.lock().unwrap_or_else(PoisonError::into_inner) = log.entries.damaged_feeds();
            (result, log.entries.take_damage())
        });
        let (result, damage) = run.await.map_err(|error| FeedError::Store(error.to_string()))?;
        for error in damage {
            tracing::error!(
                event = "feed_damaged",
                "a feed is damaged and its updates are lost ({error}); its followers will report a gap"
            );
        }
        result
    }
}

impl fmt::Debug for FeedHub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FeedHub").finish_non_exhaustive()
    }
}

impl Log {
    fn append(
        &mut self,
        feed: &FeedId,
        updates: &[SourcedUpdate],
        max_bytes: u64,
    ) -> Result<AppendResult, FeedError> {
        let mut entries = vec![];
        let mut bytes = 0;
        for update in updates {
            let edits = update.content.edits_or_empty();
            let entry = NewEntry {
                key: self.key_for(update.source.as_ref()),
                content_digest: idempotency::Content::digest(&*edits),
                record: feed_update_to_bytes(&edits, update.source.as_ref()),
            };
            bytes += entry.bytes();
            if bytes > MAX_APPEND_BYTES && !entries.is_empty() {
                break;
            }
            entries.push(entry);
        }
        let mut appended = self.entries.append(feed, entries, max_bytes)?;

        // An unkeyed update got a random key, so its duplicate comes from a retried store command.
        for (verdict, update) in appended.outcomes.iter_mut().zip(updates) {
            if let (AppendOutcome::Duplicate(position), None) = (*verdict, &update.source) {
                *verdict = AppendOutcome::Accepted(position);
            }
        }
        Ok(appended)
    }

    fn restore(
        &mut self,
        feed: &FeedId,
        updates: Vec<RetainedUpdate>,
        max_bytes: u64,
    ) -> Result<ImportedFeed, FeedError> {
        let mut entries = VecDeque::new();
        for RetainedUpdate { source, content_digest, record } in updates {
            let key = self.key_for(source.as_ref());
            entries.push_back(NewEntry { key, content_digest, record });
        }

        // The records of earlier formats are smaller, so a feed that was full of them has grown.
        let mut bytes: usize = entries.iter().map(NewEntry::bytes).sum();
        let mut dropped_updates = 0;
        while let Some(oldest) = entries.pop_front_if(|_| bytes > MAX_FEED_BYTES) {
            bytes -= oldest.bytes();
            dropped_updates += 1;
        }

        self.entries.restore(feed, entries.into(), max_bytes)?;
        Ok(ImportedFeed { dropped_updates })
    }

    fn key_for(&mut self, source: Option<&UpdateSource>) -> u128 {
        source.map_or_else(|| self.key_rng.random(), idempotency_key)
    }

    fn read(&mut self, feed: &FeedId, after: FeedPosition) -> Result<Vec<FeedStep>, FeedError> {
        let Page { head, entries } = self.entries.read(feed, after)?;
        if entries.is_empty() && head > after {
            return Ok(vec![FeedStep { previous: after, position: head, update: None }]);
        }
        let steps = entries.into_iter().map(|Entry { previous, position, record }| {
            // Sessions also remember idempotency keys, even after a feed is trimmed or lost. The
            // padded feed name prevents collisions with the keys of other feeds and with those of
            // direct updates, whose source names are shorter.
            let scoped = |source: UpdateSource| UpdateSource {
                node: format!("{:MAX_NAME_BYTES$} {}", feed.name.to_string(), source.node),
                ..source
            };
            let update = feed_update_from_bytes(&record).ok();
            let update =
                update.map(|(decoded, source)| SourcedUpdate::new(decoded, source.map(scoped)));
            FeedStep { previous, position, update }
        });
        Ok(steps.collect())
    }
}

impl Tail {
    /// Returns copies of the cached feed updates after `position`, or `None` if the cache does not
    /// reach back that far.
    pub(crate) fn after(&self, position: FeedPosition) -> Option<Vec<FeedStep>> {
        let first = self.steps.partition_point(|step| step.position <= position);
        (self.start <= position).then(|| self.steps.range(first..).cloned().collect())
    }

    fn end(&self) -> FeedPosition {
        self.steps.back().map_or(self.start, |step| step.position)
    }

    fn extend(&mut self, steps: Vec<FeedStep>) {
        const STEP_WEIGHT: usize = 8;
        let weight = |step: &FeedStep| {
            let edits = step.update.as_ref().and_then(|sourced| sourced.content.as_edits());
            STEP_WEIGHT + edits.map_or(0, |edits| edits.len())
        };
        self.weight += steps.iter().map(weight).sum::<usize>();
        self.steps.extend(steps);
        while let Some(oldest) = self.steps.pop_front_if(|_| self.weight > MAX_TAIL_WEIGHT) {
            self.weight -= weight(&oldest);
            self.start = oldest.position;
        }
    }
}

fn idempotency_key(source: &UpdateSource) -> u128 {
    let key = match &source.key {
        UpdateKey::Sequence(sequence) => format!("sequence {sequence}"),
        UpdateKey::Id(id) => format!("id {id}"),
    };
    idempotency::id_digest(&source.node, &key)
}
