//! The node's feed API. An update published to a feed reaches every session that follows the feed.
//!
//! Any node can append to the feed's log (`hub`). A session's owner reads the log from the
//! session's cursor (`follower`). The session persists the cursor together with the updates that it
//! applied (`session/state/feeds.rs`).
//!
//! Each follower has a hold on its feed, so that nothing is dropped before it is read. `holds` creates
//! the holds, and advances them when a feed is full. `upkeep` releases those of ended sessions.
//! `evicted` keeps the idle timeout from deleting a follower with unread updates.

mod evicted;
pub(crate) mod follower;
mod holds;
pub(crate) mod hub;
mod upkeep;

use std::sync::Arc;

use weir_policy::access::{Caller, Permission, ScopeError};
use weir_policy::durability::Persistence;
use weir_policy::ids::{FeedName, SessionId};
use weir_protocol::feeds::{FeedCursor, FeedSummary};
use weir_protocol::status::SessionStatus;
use weir_protocol::storage::backup::{ImportedFeed, RetainedUpdate};
use weir_session::error::NodeError;
use weir_session::handle::SessionHandle;
use weir_session::messages::{FeedProgress, FeedProgressEntry};
use weir_session::query::GetStatus;
use weir_session::solve::SourcedUpdate;
use weir_store::feed_log::{AppendOutcome, FeedError, FeedId, MAX_FEED_BYTES, MAX_FEEDS};

use crate::Node;
use crate::feeds::holds::CATCH_UP_TIMEOUT;

/// The reply to publishing updates to a feed (a log of updates that sessions follow).
#[derive(Debug, Clone, PartialEq)]
pub struct FeedReceipt {
    /// The verdict on each update, in order. After [`FeedError::Store`] the update may be in the
    /// feed, and after any other error it is not.
    pub verdicts: Vec<Result<AppendOutcome, NodeError>>,
    /// [`Persistence::Durable`], or `None` if the server has no store.
    pub persistence: Option<Persistence>,
}

impl Node {
    /// Appends updates to a feed of the caller's tenant. Costs O(edits), and one write to the store
    /// for every 4 MiB. If the feed is full, waits until its followers have read its oldest updates.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`], or an error of the store, in which case nothing was appended.
    pub async fn publish(
        &self,
        feed: FeedName,
        updates: Vec<SourcedUpdate>,
    ) -> Result<FeedReceipt, NodeError> {
        self.require(Permission::Change)?;
        self.require_whole_tenant(ScopeError::Feeds)?;
        self.use_features_of_updates(&updates).await?;
        self.as_server().hold_unknown_followers().await?;

        let feed = self.feed_id(feed);
        let updates = Arc::<[SourcedUpdate]>::from(updates);
        let mut verdicts = vec![];
        while verdicts.len() < updates.len() {
            match self.append_part(&feed, &updates, verdicts.len()).await {
                Ok(outcomes) => verdicts.extend(outcomes.into_iter().map(Ok)),
                // Such an update is a part by itself.
                Err(error @ NodeError::Feed(FeedError::TooLarge)) => verdicts.push(Err(error)),
                Err(error) => verdicts.resize(updates.len(), Err(error)),
            }
        }
        let persistence = self.inner.store.as_ref().map(|_| Persistence::Durable);
        Ok(FeedReceipt { verdicts, persistence })
    }

    /// Appends at least one of the updates from index `first` on, and returns the outcomes of those.
    async fn append_part(
        &self,
        feed: &FeedId,
        updates: &Arc<[SourcedUpdate]>,
        first: usize,
    ) -> Result<Vec<AppendOutcome>, NodeError> {
        let deadline = self.inner.environment.clock.now().after(CATCH_UP_TIMEOUT);
        let max_bytes = self.max_feed_bytes();
        loop {
            match self.inner.feeds.append(feed, Arc::clone(updates), first, max_bytes).await {
                Ok(appended) => return Ok(appended.outcomes),
                Err(FeedError::Held { through, followers }) => {
                    let server = self.as_server();
                    Box::pin(server.advance_holds(feed, through, followers, deadline)).await?;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns the feeds of the caller's tenant, ordered by name.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`], [`NodeError::Feed`].
    pub async fn feeds(&self) -> Result<Vec<FeedSummary>, NodeError> {
        self.require(Permission::Read)?;
        // A signed link grants access to one session only.
        if self.caller.session_scope.is_some() {
            return Err(NodeError::Forbidden(Permission::Read));
        }
        self.require_whole_tenant(ScopeError::Feeds)?;
        let tenant = self.caller.tenant.clone();
        Ok(self.inner.feeds.call(move |log| log.list(&tenant)).await?)
    }

    /// Deletes a feed of the caller's tenant, if it exists. Its followers continue with the updates
    /// that are published later.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`], [`NodeError::Feed`].
    pub async fn delete_feed(&self, name: FeedName) -> Result<(), NodeError> {
        self.require(Permission::Solve)?;
        self.require_whole_tenant(ScopeError::Feeds)?;
        let feed = self.feed_id(name);
        Ok(self.inner.feeds.call(move |log| log.delete(&feed)).await?)
    }

    /// Creates a feed of the caller's tenant with the `updates` from a backup.
    pub(crate) async fn restore_feed(
        &self,
        name: FeedName,
        updates: Vec<RetainedUpdate>,
    ) -> Result<ImportedFeed, NodeError> {
        let feed = self.feed_id(name);
        // This would wait for the end of a restore at startup, which begins without sessions.
        if !self.is_restoring() {
            self.as_server().refresh_holds(&feed).await?;
        }
        Ok(self.inner.feeds.restore(feed, updates, self.max_feed_bytes()).await?)
    }

    fn feed_id(&self, name: FeedName) -> FeedId {
        FeedId { tenant: self.caller.tenant.clone(), name }
    }

    /// Returns the limit on the total size of the feeds of the caller's tenant.
    fn max_feed_bytes(&self) -> u64 {
        let quota = self.quotas().stored_bytes.unwrap_or(u64::MAX);
        let is_shared = self.inner.store.as_ref().is_some_and(|store| store.is_shared);
        let limit = if is_shared { u64::MAX } else { self.inner.max_local_feed_bytes };
        quota.min(limit).min((MAX_FEEDS * MAX_FEED_BYTES) as u64)
    }

    /// Returns a handle with every permission, because a publisher may be unable to read the followers.
    fn as_server(&self) -> Self {
        self.for_caller(Caller::anonymous()).at_least(None)
    }

    /// Sets a new session's read position in each feed (a shared log of updates) to the feed's
    /// current end, so that it receives only later updates.
    pub(crate) async fn init_cursors(&self, cursors: &mut [FeedCursor]) -> Result<(), NodeError> {
        for cursor in cursors {
            // An empty append creates the feed, within the tenant's limit.
            let feed = self.feed_id(cursor.feed.clone());
            let appended = self.inner.feeds.append(&feed, Arc::default(), 0, self.max_feed_bytes());
            cursor.position = appended.await?.head;
        }
        Ok(())
    }

    /// Waits until a local session has processed everything currently in its feeds, or has ended,
    /// and returns its status.
    pub(crate) async fn catch_up_local(
        &self,
        session: SessionId,
    ) -> Result<SessionStatus, NodeError> {
        loop {
            let handle = self.find(Permission::Read, session).await?;
            match self.await_follower(&handle).await? {
                Some(NodeError::Evicted) => {}
                None | Some(NodeError::Ended) => {
                    return handle.query(GetStatus).await;
                }
                Some(error) => return Err(error),
            }
        }
    }

    /// Waits until a session has processed every update currently in the feeds that it follows.
    /// Returns the reason if the task that delivers those updates has stopped.
    async fn await_follower(&self, handle: &SessionHandle) -> Result<Option<NodeError>, NodeError> {
        let Some(mut progress) = handle.feeds.clone() else { return Ok(None) };
        let feeds = progress.borrow().feeds.clone();
        for (index, FeedProgressEntry { feed, position }) in feeds.into_iter().enumerate() {
            let head = self.inner.feeds.head(&feed, position).await?;
            let is_done = |progress: &FeedProgress| {
                progress.stopped.is_some() || progress.feeds[index].position >= head
            };
            progress.wait_for(is_done).await.map_err(|_| NodeError::Stopped)?;
        }
        Ok(progress.borrow().stopped.clone())
    }
}
