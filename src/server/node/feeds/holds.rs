//! The holds that followers have on their feeds (see `runtime::feed_log`).
//!
//! A hold does not move while its follower reads, so delivery costs no writes to the feed. When an
//! append would displace an update after a hold, the publisher's node asks the follower's owner for
//! a durable cursor past that update. The owner restores the follower if it is evicted. That is one
//! request per follower for every 16 MiB of a feed, if the follower keeps up.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use weir_policy::access::Permission;
use weir_policy::ids::{FeedName, FeedPosition, SessionId};
use weir_protocol::feeds::FeedCursor;
use weir_protocol::storage::record::SessionRecord;
use weir_protocol::stream::frame::EndReason;
use weir_runtime::moment::Moment;
use weir_session::error::NodeError;
use weir_session::handle::SessionHandle;
use weir_session::messages::FeedProgress;
use weir_session::query::GetStatus;
use weir_session::restore::{RecoveryError, replay_records};
use weir_store::StorageError;
use weir_store::feed_log::{FeedError, FeedId, FollowerId, Hold};
use weir_swarm::message::{Response, SessionRequest};

use crate::Node;
use crate::messages::{ConfirmStored, ReadStored};

/// Maximum time for which an append waits for followers. Their restores continue after it.
pub(super) const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of followers that one append waits for at a time. More restores than this would overflow
/// the directory's admission queue.
const CONCURRENT_CATCH_UPS: usize = 8;

/// What has become of a follower that was asked to catch up.
enum CatchUp {
    /// Its durable cursor is at this position.
    Reached(FeedPosition),
    /// It was deleted or has ended.
    Gone,
    Failed(NodeError),
}

impl Node {
    /// Gives a session that was just opened its holds, at the `cursors` with which it started.
    ///
    /// # Errors
    /// Fails if the store does, or if a feed has dropped a later update in the meantime.
    pub(crate) async fn hold_feeds(
        &self,
        follower: FollowerId,
        cursors: &[FeedCursor],
    ) -> Result<(), NodeError> {
        let hub = &self.inner.feeds;
        for &FeedCursor { ref feed, position, .. } in cursors {
            let feed = self.feed_id(feed.clone());
            let count = *hub.new_holds.borrow();
            hub.new_holds.replace(count + 1);

            hub.hold(&feed, vec![Hold { follower, position }]).await?;
            let id = feed.clone();
            let page = hub.call(move |log| log.read(&id, position)).await?;
            if page.entries.first().is_some_and(|first| first.previous != position) {
                return Err(FeedError::Overrun(feed.name).into());
            }
        }
        Ok(())
    }

    /// Lets `followers` read `feed` up to `through`, and advances or releases their holds.
    ///
    /// # Errors
    /// [`FeedError::FollowerBehind`] if one fails or misses the `deadline`. The others' progress is
    /// recorded all the same.
    pub(super) async fn advance_holds(
        &self,
        feed: &FeedId,
        through: FeedPosition,
        followers: Vec<FollowerId>,
        deadline: Moment,
    ) -> Result<(), NodeError> {
        let clock = &self.inner.environment.clock;
        let mut waiting = BTreeSet::from_iter(followers.iter().copied());
        let catch_up = async |follower: FollowerId| {
            (follower, self.catch_up_to(follower.session, &feed.name, through).await)
        };
        let results = stream::iter(followers).map(catch_up).buffer_unordered(CONCURRENT_CATCH_UPS);
        let results: Vec<_> =
            results.take_until(clock.sleep(deadline.since(clock.now()))).collect().await;

        let mut holds = vec![];
        let mut gone = vec![];
        let mut failure = None;
        for (follower, result) in results {
            waiting.remove(&follower);
            match result {
                CatchUp::Reached(position) => holds.push(Hold { follower, position }),
                CatchUp::Gone => gone.push(follower),
                CatchUp::Failed(error) => failure = failure.or(Some((follower, error.to_string()))),
            }
        }
        if !holds.is_empty() {
            self.inner.feeds.hold(feed, holds).await.map_err(before_append)?;
        }
        self.release_holds(feed.clone(), gone).await?;

        let timeout = || format!("it has not done so within {} s", CATCH_UP_TIMEOUT.as_secs());
        let failure = failure.or_else(|| waiting.first().map(|&follower| (follower, timeout())));
        let Some((follower, cause)) = failure else { return Ok(()) };
        let feed = feed.name.clone();
        Err(FeedError::FollowerBehind { feed, follower: follower.name.to_string(), cause }.into())
    }

    pub(super) async fn release_holds(
        &self,
        feed: FeedId,
        followers: Vec<FollowerId>,
    ) -> Result<(), NodeError> {
        if followers.is_empty() {
            return Ok(());
        }
        self.inner
            .feeds
            .call(move |log| log.release(&feed, &followers))
            .await
            .map_err(before_append)
    }

    async fn catch_up_to(
        &self,
        session: SessionId,
        feed: &FeedName,
        through: FeedPosition,
    ) -> CatchUp {
        let request = SessionRequest::PersistCursor { feed: feed.clone(), through };
        match self.request(session, request).await {
            Ok(Response::Cursor(position)) => CatchUp::Reached(position),
            Ok(_) => CatchUp::Failed(NodeError::RelayFailed),
            Err(_) if self.is_gone(session).await => CatchUp::Gone,
            Err(error) => CatchUp::Failed(error),
        }
    }

    /// Returns whether a session is known to be deleted, or to have ended for good.
    pub(super) async fn is_gone(&self, session: SessionId) -> bool {
        // Until the node has restored its sessions, it does not know them.
        self.restored().await;
        match self.status(session).await {
            Ok(status) => status.end_reason.is_some_and(|reason| reason != EndReason::Draining),
            Err(error) => error.is_gone(),
        }
    }

    /// Waits until a local session's durable cursor in `feed` has reached `through`, and returns it.
    /// Restores the session if necessary.
    pub(crate) async fn persist_cursor_local(
        &self,
        session: SessionId,
        feed: &FeedName,
        through: FeedPosition,
    ) -> Result<FeedPosition, NodeError> {
        loop {
            let handle = match self.find_consistent(Permission::Read, session).await {
                Ok(handle) => handle,
                // The session may have read far enough before it was evicted.
                Err(error @ NodeError::Overloaded(_)) => {
                    let record = self.stored_record(session).await?.and_then(Result::ok);
                    let position =
                        record.and_then(|record| position_in(&record.stream.feeds, feed));
                    return position.filter(|position| *position >= through).ok_or(error);
                }
                Err(error) => return Err(error),
            };
            match self.await_durable_cursor(&handle, feed, through).await {
                Err(NodeError::Evicted) => {}
                result => return result,
            }
        }
    }

    async fn await_durable_cursor(
        &self,
        handle: &SessionHandle,
        feed: &FeedName,
        through: FeedPosition,
    ) -> Result<FeedPosition, NodeError> {
        let mut progress = handle.feeds.clone().ok_or(NodeError::RelayFailed)?;
        let is_done = |progress: &FeedProgress| {
            let mut entries = progress.feeds.iter();
            progress.stopped.is_some()
                || !entries.any(|entry| entry.feed.name == *feed && entry.position < through)
        };
        let stopped = progress.wait_for(is_done).await.map(|progress| progress.stopped.clone());
        if let Some(error) = stopped.map_err(|_| NodeError::Stopped)? {
            return Err(error);
        }

        // The session has sent every cursor that it reports to the store.
        let status = handle.query(GetStatus).await?;
        if let Some(store) = &self.inner.store {
            store.address.send(ConfirmStored(handle.session)).await??;
        }
        // After a takeover and a return, the confirmation would be that of a later epoch.
        if handle.has_departed.load(Ordering::Relaxed) {
            return Err(NodeError::Evicted);
        }
        position_in(&status.feeds, feed).ok_or(NodeError::RelayFailed)
    }

    /// Reads a session from the store without restoring it. Returns `None` if it is missing, or if
    /// another node owns it. O(its records).
    pub(super) async fn stored_record(
        &self,
        session: SessionId,
    ) -> Result<Option<Result<SessionRecord, RecoveryError>>, NodeError> {
        let Some(store) = &self.inner.store else { return Ok(None) };
        let _permit = self.inner.feeds.record_permit.lock().await;
        let Some(stored) = store.address.send(ReadStored(session)).await?? else { return Ok(None) };
        let replay = move || Some(replay_records(session, &stored).map(|replayed| replayed.record));
        self.inner.environment.spawn_blocking(replay).await.map_err(|_| NodeError::Stopped)
    }
}

fn position_in(cursors: &[FeedCursor], feed: &FeedName) -> Option<FeedPosition> {
    cursors.iter().find(|cursor| cursor.feed == *feed).map(|cursor| cursor.position)
}

/// Converts the error of a call that precedes an append. It leaves no doubt about the updates, which
/// [`FeedError::Store`] would.
pub(super) fn before_append(error: FeedError) -> NodeError {
    match error {
        FeedError::Store(reason) => StorageError::Failed(reason).into(),
        error => error.into(),
    }
}
