//! Delivery of feed updates to a session, one batch at a time.

use std::sync::Arc;

use actix::Recipient;
use futures_util::future::select_all;
use tokio::sync::{oneshot, watch};
use weir_policy::ids::FeedPosition;
use weir_runtime::tasks::race;
use weir_session::error::NodeError;
use weir_session::messages::{ApplyFeed, FeedProgress, FeedProgressEntry, FeedStep, SessionSeed};
use weir_store::feed_log::{FeedId, FollowerId, Hold};

use crate::feeds::hub::{FeedHub, SLOW_INTERVAL, TailReader};

/// The task that reads new updates from the feeds (shared logs of updates) that one session
/// follows, and delivers them to that session in order.
pub(crate) struct Follower {
    id: FollowerId,
    hub: Arc<FeedHub>,
    progress: watch::Sender<FeedProgress>,
}

/// The state of a follower in one of its feeds.
struct Source {
    reader: TailReader,
    /// The cursor with which the session was created or restored, and which is therefore durable.
    start: FeedPosition,
    /// Whether the follower has made sure that it has a hold. A crash during the session's creation
    /// leaves it without one.
    has_hold: bool,
}

impl Follower {
    /// Creates the task that delivers feed updates to a session, and a receiver for its position in
    /// each feed. Returns `None` if the session follows no feed.
    pub(crate) fn new(
        seed: &SessionSeed,
        hub: &Arc<FeedHub>,
    ) -> Option<(Self, watch::Receiver<FeedProgress>)> {
        if seed.stream.feeds.is_empty() {
            return None;
        }
        let feeds = seed.stream.feeds.iter().map(|cursor| FeedProgressEntry {
            feed: FeedId { tenant: seed.tenant.clone(), name: cursor.feed.clone() },
            position: cursor.position,
        });
        let (progress, receiver) =
            watch::channel(FeedProgress { feeds: feeds.collect(), stopped: None });
        let name = seed.stream.name.unwrap_or_else(|| seed.session.into());
        let id = FollowerId { session: seed.session, name };
        Some((Self { id, hub: Arc::clone(hub), progress }, receiver))
    }

    /// Delivers new updates from a session's feeds to the session, until it stops accepting updates
    /// or all progress receivers are dropped.
    pub(crate) async fn run(self, session: Recipient<ApplyFeed>) {
        let following = async {
            let stopped = self.follow(&session).await;
            self.progress.send_modify(|progress| progress.stopped = Some(stopped));
        };
        race(self.progress.closed(), following).await;
    }

    async fn follow(&self, session: &Recipient<ApplyFeed>) -> NodeError {
        let feeds = self.progress.borrow().feeds.clone();
        let start = |entry: &FeedProgressEntry| Source {
            reader: self.hub.follow(&entry.feed, entry.position),
            start: entry.position,
            has_hold: false,
        };
        let mut sources = Vec::from_iter(feeds.iter().map(start));
        loop {
            let mut is_idle = true;
            for (cursor, source) in sources.iter_mut().enumerate() {
                match self.advance(cursor, source, session).await {
                    Ok(was_at_head) => is_idle &= was_at_head,
                    Err(
                        NodeError::TooManyPending { .. }
                        | NodeError::StoreUnavailable
                        | NodeError::StoreFull
                        | NodeError::Store(_),
                    ) => {
                        is_idle = false;
                        self.hub.environment.clock.sleep(SLOW_INTERVAL).await;
                    }
                    Err(stopped) => return stopped,
                }
            }
            if is_idle {
                select_all(sources.iter().map(|source| Box::pin(source.reader.changed()))).await;
            }
        }
    }

    /// Sends the next entries of the feed with index `cursor` to the session and waits until it has
    /// processed them. Returns `true` if there were no new entries.
    async fn advance(
        &self,
        cursor: usize,
        source: &mut Source,
        session: &Recipient<ApplyFeed>,
    ) -> Result<bool, NodeError> {
        let FeedProgressEntry { feed, position } = self.progress.borrow().feeds[cursor].clone();
        if !source.has_hold {
            let holds = vec![Hold { follower: self.id, position: source.start }];
            self.hub.hold(&feed, holds).await.map_err(|_| NodeError::StoreUnavailable)?;
            source.has_hold = true;
        }

        let cached = source.reader.tail.borrow_and_update().after(position);
        let steps = match cached {
            Some(steps) => steps,
            None => {
                self.hub.read(&feed, position).await.map_err(|_| NodeError::StoreUnavailable)?
            }
        };
        let Some(end) = steps.last().map(|step| step.position) else { return Ok(true) };
        // A store that has lost updates may have lost the hold too.
        source.has_hold = !has_gap(position, &steps);

        let (deferred_to, mut deferral) = oneshot::channel();
        let (reply, response) = oneshot::channel();
        session.do_send(ApplyFeed { cursor, steps, deferred_to, reply_to: reply });
        match response.await.unwrap_or(Err(NodeError::Stopped)) {
            // Updates that were not persisted are still applied here. The next owner would read
            // them from the feed again.
            Ok(_) | Err(NodeError::InDoubt) => {}
            Err(error) => return Err(error),
        }
        let deferred_at = deferral.try_recv().ok();
        let end = deferred_at.unwrap_or(end);
        self.progress.send_modify(|progress| progress.feeds[cursor].position = end);
        if deferred_at.is_some() {
            self.hub.environment.clock.sleep(SLOW_INTERVAL).await;
        }
        Ok(false)
    }
}

/// Returns whether updates are missing among the `steps` that were read after `position`.
fn has_gap(position: FeedPosition, steps: &[FeedStep]) -> bool {
    let predecessors = std::iter::once(position).chain(steps.iter().map(|step| step.position));
    let is_gap =
        |(step, predecessor): (&FeedStep, _)| step.previous != predecessor || step.update.is_none();
    steps.iter().zip(predecessors).any(is_gap)
}
