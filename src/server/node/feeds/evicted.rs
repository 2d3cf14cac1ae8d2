//! The idle timeout of evicted followers. Updates of a feed count as use of its followers, so one that
//! reaches its timeout is deleted only if it has read them all. Otherwise it is restored. If there is
//! no room for that, its timeout starts again.

use std::time::Duration;

use weir_policy::ids::SessionId;
use weir_session::error::NodeError;
use weir_session::restore::replay_records;
use weir_store::feed_log::FeedId;

use crate::Node;
use crate::messages::{GetNodeStatus, ListExpiredFollowers, ReadStored, RemoveExpiredFollower};
use crate::store_handle::StoreHandle;

const MIN_INTERVAL: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_secs(60);

impl Node {
    /// Starts the task that restores or deletes the evicted followers that have reached their timeout.
    pub(crate) fn expire_evicted_followers(&self, idle_timeout: Duration) {
        let Some(store) = self.inner.store.clone() else { return };
        let interval = (idle_timeout / 4).clamp(MIN_INTERVAL, MAX_INTERVAL);
        let node = self.clone();
        self.inner.event_loops[0].spawn(move || async move {
            let directory = &node.inner.directory;
            loop {
                node.inner.environment.clock.sleep(interval).await;
                let Ok(expired) = directory.send(ListExpiredFollowers).await else { return };
                for session in expired {
                    // After a failure the session stays in the store, and is checked again.
                    let _ = node.restore_or_remove(&store, session).await;
                }
            }
        });
    }

    async fn restore_or_remove(
        &self,
        store: &StoreHandle,
        session: SessionId,
    ) -> Result<(), NodeError> {
        let directory = &self.inner.directory;
        // Any access would reopen the store that a drain has closed.
        if directory.send(GetNodeStatus).await?.draining {
            return Ok(());
        }
        if self.may_have_unread_updates(store, session).await? {
            self.find_or_restore(session).await.map(drop)
        } else {
            Ok(directory.send(RemoveExpiredFollower(session)).await?)
        }
    }

    /// Compares a session's positions with the heads of its feeds. Only its records have the positions
    /// if it has not been in memory since the node started.
    async fn may_have_unread_updates(
        &self,
        store: &StoreHandle,
        session: SessionId,
    ) -> Result<bool, NodeError> {
        let Some(stored) = store.address.send(ReadStored(session)).await?? else {
            return Ok(false);
        };
        let replay = self.inner.environment.spawn_blocking(move || {
            let record = replay_records(session, &stored).ok()?.record;
            Some((record.tenant, record.stream.feeds))
        });
        // The restore of a damaged session reports the damage.
        let Ok(Some((tenant, cursors))) = replay.await else { return Ok(true) };

        for cursor in cursors {
            let feed = FeedId { tenant: tenant.clone(), name: cursor.feed };
            if self.inner.feeds.head(&feed, cursor.position).await? > cursor.position {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
