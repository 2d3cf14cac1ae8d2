//! Feeds as clients use them: an update that names a feed reaches every session that follows it.
//!
//! Any node appends to the feed's log (`hub`). A session's owner reads on from the session's position (`follower`).
//! The session keeps that position with the updates that it made (`session/state/feeds.rs`).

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

/// What became of updates of a feed, in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedReceipt {
    pub verdicts: Vec<AppendOutcome>,
    /// Whether they outlast the process; none where nothing is kept.
    pub persistence: Option<Persistence>,
}

impl Node {
    /// Appends updates to a feed of the caller's tenant. O(edits), and one write to the store.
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

    /// Sets the cursors of a new session behind all that its feeds hold.
    pub(super) async fn init_cursors(&self, cursors: &mut [FeedCursor]) -> Result<(), NodeError> {
        for cursor in cursors {
            let feed = FeedId { tenant: self.caller.tenant.clone(), name: cursor.feed.clone() };
            // A write, so that the feed lasts as long as the session may.
            cursor.position = self.inner.feeds.append(&feed, vec![]).await?.head;
        }
        Ok(())
    }

    /// The status of a session when it has decided on all that its feeds hold now, or has ended.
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

    /// Tells why the follower has stopped, if it has.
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
