//! The node's feed API. An update published to a feed reaches every session that follows the feed.
//!
//! Any node can append to the feed's log (`hub`). A session's owner reads the log from the
//! session's cursor (`follower`). The session persists the cursor together with the updates that it
//! applied (`session/state/feeds.rs`).

pub(super) mod follower;
pub(super) mod hub;

use crate::ids::{FeedName, SessionId};
use crate::node::{Node, NodeError};
use crate::policy::access::Permission;
use crate::policy::durability::Persistence;
use crate::protocol::feeds::FeedCursor;
use crate::protocol::status::SessionStatus;
use crate::runtime::feed_log::{AppendOutcome, FeedId};
use crate::session::messages::{FeedProgress, GetSessionStatus, SessionError, SessionHandle};
use crate::session::solve::SourcedUpdate;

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
        let feed = FeedId { tenant: self.caller.tenant.clone(), name: feed };
        let verdicts = self.inner.feeds.append(&feed, updates).await?.outcomes;
        Ok(FeedReceipt { verdicts, persistence: self.inner.feeds.persistence() })
    }

    /// Sets a new session's read position in each feed (a shared log of updates) to the feed's
    /// current end, so that it receives only later updates.
    pub(super) async fn init_cursors(&self, cursors: &mut [FeedCursor]) -> Result<(), NodeError> {
        for cursor in cursors {
            let feed = FeedId { tenant: self.caller.tenant.clone(), name: cursor.feed.clone() };
            // An empty append extends the feed's time to live, so that the feed outlives the
            // session.
            cursor.position = self.inner.feeds.append(&feed, vec![]).await?.head;
        }
        Ok(())
    }

    /// Waits until a local session has processed everything currently in its feeds, or has ended,
    /// and returns its status.
    pub(super) async fn catch_up_local(
        &self,
        session: SessionId,
    ) -> Result<SessionStatus, NodeError> {
        loop {
            let handle = self.find(Permission::Read, session).await?;
            match self.await_follower(&handle).await? {
                Some(SessionError::Evicted) => {}
                None | Some(SessionError::Ended) => {
                    return Ok(handle.status.send(GetSessionStatus).await?);
                }
                Some(error) => return Err(error.into()),
            }
        }
    }

    /// Waits until a session has processed every update currently in the feeds that it follows.
    /// Returns the reason if the task that delivers those updates has stopped.
    async fn await_follower(
        &self,
        handle: &SessionHandle,
    ) -> Result<Option<SessionError>, NodeError> {
        let Some(mut progress) = handle.feeds.clone() else { return Ok(None) };
        let positions = progress.borrow().positions.clone();
        for (index, (feed, position)) in positions.into_iter().enumerate() {
            let head = self.inner.feeds.head(&feed, position).await?;
            let is_done = |it: &FeedProgress| it.stopped.is_some() || it.positions[index].1 >= head;
            progress.wait_for(is_done).await.map_err(|_| NodeError::Stopped)?;
        }
        Ok(progress.borrow().stopped)
    }
}
