//! The node's feed API. An update published to a feed reaches every session that follows the feed.
//!
//! Any node can append to the feed's log (`hub`). A session's owner reads the log from the
//! session's cursor (`follower`). The session persists the cursor together with the updates that it
//! applied (`session/state/feeds.rs`).

pub(crate) mod follower;
pub(crate) mod hub;

use weir_policy::access::Permission;
use weir_policy::durability::Persistence;
use weir_policy::ids::{FeedName, SessionId};
use weir_protocol::feeds::{FeedCursor, FeedSummary};
use weir_protocol::status::SessionStatus;
use weir_runtime::feed_log::{AppendOutcome, AppendResult, FeedId, MAX_FEED_BYTES, MAX_FEEDS};
use weir_session::error::NodeError;
use weir_session::handle::SessionHandle;
use weir_session::messages::{FeedProgress, FeedProgressEntry};
use weir_session::query::GetStatus;
use weir_session::solve::SourcedUpdate;

use crate::Node;

/// The reply to publishing updates to a feed (a log of updates that sessions follow): whether each
/// one, in order, was accepted, a duplicate or a key conflict, and whether they are durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedReceipt {
    pub verdicts: Vec<AppendOutcome>,
    /// Whether the updates just published to a feed will survive a restart; `None` if the server
    /// has no store.
    pub persistence: Option<Persistence>,
}

impl Node {
    /// Appends updates to a feed of the caller's tenant. Costs O(edits) and one write to the store.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`], [`NodeError::Feed`].
    pub async fn publish(
        &self,
        feed: FeedName,
        updates: Vec<SourcedUpdate>,
    ) -> Result<FeedReceipt, NodeError> {
        self.require(Permission::Change)?;
        let verdicts = self.append_to_feed(feed, updates).await?.outcomes;
        Ok(FeedReceipt { verdicts, persistence: self.inner.feeds.persistence() })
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
        Ok(self.inner.feeds.list(self.caller.tenant.clone()).await?)
    }

    /// Deletes a feed of the caller's tenant, if it exists. Its followers continue with the updates
    /// that are published later.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`], [`NodeError::Feed`].
    pub async fn delete_feed(&self, name: FeedName) -> Result<(), NodeError> {
        self.require(Permission::Solve)?;
        Ok(self.inner.feeds.delete(FeedId { tenant: self.caller.tenant.clone(), name }).await?)
    }

    async fn append_to_feed(
        &self,
        name: FeedName,
        updates: Vec<SourcedUpdate>,
    ) -> Result<AppendResult, NodeError> {
        let feed = FeedId { tenant: self.caller.tenant.clone(), name };
        let quota = self.quotas().stored_bytes.unwrap_or(u64::MAX);
        let is_shared = self.inner.store.as_ref().is_some_and(|store| store.is_shared);
        let limit = if is_shared { u64::MAX } else { self.inner.max_local_feed_bytes };
        let max_bytes = quota.min(limit).min((MAX_FEEDS * MAX_FEED_BYTES) as u64);
        Ok(self.inner.feeds.append(&feed, updates, max_bytes).await?)
    }

    /// Sets a new session's read position in each feed (a shared log of updates) to the feed's
    /// current end, so that it receives only later updates.
    pub(crate) async fn init_cursors(&self, cursors: &mut [FeedCursor]) -> Result<(), NodeError> {
        for cursor in cursors {
            // An empty append extends the feed's time to live, so that the feed outlives the
            // session.
            cursor.position = self.append_to_feed(cursor.feed.clone(), vec![]).await?.head;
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
