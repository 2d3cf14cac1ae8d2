//! The background task that keeps the holds on feeds in step with the stored sessions.
//!
//! A session can disappear in many ways, also while no node runs, so its holds are not released
//! along with it. They never block a publisher, because `holds` releases those in its way. This task
//! releases the rest, so that their feeds can expire.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use weir_policy::ids::{FeedPosition, SessionId};
use weir_session::error::NodeError;
use weir_store::feed_log::{FeedId, FollowerId, Hold};

use crate::Node;
use crate::feeds::holds::before_append;
use crate::messages::{GetNodeStatus, ListAllStored};

/// Interval between sweeps, each of which lists all stored sessions if any feed has a follower.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);
/// Delay after a sweep that has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// A sweep starts early once a node has added this many holds, and as many as the last sweep left.
/// That bounds the holds of ended sessions, however fast clients create sessions.
const MIN_HOLDS_PER_SWEEP: usize = 256;

impl Node {
    /// Starts the task, which runs until the node drains.
    pub(crate) fn maintain_holds(&self) {
        let node = self.clone();
        self.inner.event_loops[0].spawn(move || async move {
            node.restored().await;
            let hub = &node.inner.feeds;
            let clock = &hub.environment.clock;
            loop {
                hub.new_holds.replace(0);
                match node.sweep_holds().await {
                    Ok(remaining) => {
                        let limit = remaining.max(MIN_HOLDS_PER_SWEEP);
                        let is_due = |count: &usize| (*count >= limit).then_some(());
                        clock.timeout(SWEEP_INTERVAL, hub.new_holds.wait_for(is_due)).await;
                    }
                    Err(error) if error.is_draining() => return,
                    Err(error) => {
                        tracing::warn!(
                            event = "feed_followers_unchecked",
                            "cannot check the followers of feeds, retrying: {error}"
                        );
                        clock.sleep(RETRY_INTERVAL).await;
                    }
                }
            }
        });
    }

    /// Releases the holds of the sessions that are gone, and returns the number of the others.
    async fn sweep_holds(&self) -> Result<usize, NodeError> {
        self.hold_unknown_followers().await?;
        let feeds = self.inner.feeds.call(|log| log.followers()).await?;
        if feeds.is_empty() {
            return Ok(0);
        }

        let stored = self.stored_sessions().await?;
        let mut remaining = 0;
        for (feed, followers) in feeds {
            let mut gone = vec![];
            for follower in followers {
                // A new session is not in the store yet, and neither is one that the store has lost.
                if !stored.contains(&follower.session) && self.is_gone(follower.session).await {
                    gone.push(follower);
                } else {
                    remaining += 1;
                }
            }
            self.release_holds(feed, gone).await?;
        }
        Ok(remaining)
    }

    /// Makes the holds on `feed` those of its current followers, without waiting for the next sweep.
    pub(super) async fn refresh_holds(&self, feed: &FeedId) -> Result<(), NodeError> {
        self.hold_unknown_followers().await?;
        let mut feeds = self.inner.feeds.call(|log| log.followers()).await?;
        let mut gone = vec![];
        for follower in feeds.remove(feed).unwrap_or_default() {
            if self.is_gone(follower.session).await {
                gone.push(follower);
            }
        }
        self.release_holds(feed.clone(), gone).await
    }

    /// Gives a hold to every stored follower, unless the store is known to have them all. Reads every
    /// stored session once in the life of a store.
    pub(super) async fn hold_unknown_followers(&self) -> Result<(), NodeError> {
        let hub = &self.inner.feeds;
        let hold_all = async || -> Result<(), NodeError> {
            if !hub.call(|log| log.has_unknown_followers()).await.map_err(before_append)? {
                return Ok(());
            }
            let mut holds = BTreeMap::<FeedId, Vec<Hold>>::new();
            for session in self.stored_sessions().await? {
                for (feed, hold) in self.holds_of(session).await? {
                    holds.entry(feed).or_default().push(hold);
                }
            }
            for (feed, holds) in holds {
                hub.hold(&feed, holds).await.map_err(before_append)?;
            }
            hub.call(|log| log.mark_followers_known()).await.map_err(before_append)
        };
        hub.followers_known.get_or_try_init(|| Box::pin(hold_all())).await.copied()
    }

    /// Returns the holds that a stored session needs. It has none if it is gone or unreadable.
    async fn holds_of(&self, session: SessionId) -> Result<Vec<(FeedId, Hold)>, NodeError> {
        let (tenant, name, cursors) = match self.stored_record(session).await? {
            Some(Err(_)) => return Ok(vec![]),
            Some(Ok(record)) => {
                let name = record.stream.name.unwrap_or_else(|| session.into());
                (record.tenant, name, record.stream.feeds)
            }
            None => match self.status(session).await {
                Ok(mut status) => {
                    // The owner may not have persisted these positions yet.
                    for cursor in &mut status.feeds {
                        cursor.position = FeedPosition(0);
                    }
                    (status.tenant, status.session_id, status.feeds)
                }
                Err(NodeError::UnknownSession(_) | NodeError::RestoreFailed { .. }) => {
                    return Ok(vec![]);
                }
                Err(error) => return Err(error),
            },
        };

        let follower = FollowerId { session, name };
        let holds = cursors.into_iter().map(|cursor| {
            let feed = FeedId { tenant: tenant.clone(), name: cursor.feed };
            (feed, Hold { follower, position: cursor.position })
        });
        Ok(holds.collect())
    }

    /// Returns the stored sessions of all nodes.
    async fn stored_sessions(&self) -> Result<BTreeSet<SessionId>, NodeError> {
        self.restored().await;
        // A call would reopen the store that a drain has closed.
        if self.inner.directory.send(GetNodeStatus).await?.draining {
            return Err(NodeError::Draining);
        }
        let Some(store) = &self.inner.store else { return Ok(BTreeSet::new()) };
        Ok(store.address.send(ListAllStored).await??.into_iter().collect())
    }
}
