//! Updates of a feed count as use of its followers, also of the evicted ones. A feed that is not full
//! would not restore those, and an unnamed one would reach its idle timeout with updates waiting.

use std::time::Duration;

use weir_protocol::status::SessionStatus;
use weir_runtime::feed_log::FeedId;
use weir_session::error::NodeError;

use crate::Node;
use crate::messages::{GetNodeStatus, ListSessions};

/// Number of checks within one idle timeout, so that a restore can fail and be tried again.
const CHECKS_PER_TIMEOUT: u32 = 4;
const MIN_INTERVAL: Duration = Duration::from_millis(100);
const MAX_INTERVAL: Duration = Duration::from_secs(900);

impl Node {
    /// Starts the task that restores the evicted sessions that can expire and have unread updates.
    pub(crate) fn wake_evicted_followers(&self, idle_timeout: Duration) {
        if self.inner.store.is_none() {
            return;
        }
        let interval = (idle_timeout / CHECKS_PER_TIMEOUT).clamp(MIN_INTERVAL, MAX_INTERVAL);
        let node = self.clone();
        self.inner.event_loops[0].spawn(move || async move {
            let directory = &node.inner.directory;
            loop {
                node.inner.environment.clock.sleep(interval).await;
                let Ok((_, evicted)) = directory.send(ListSessions).await else { return };
                for status in evicted.iter().filter(|status| status.expires_at.is_some()) {
                    // The next check repeats a restore that fails.
                    let _ = node.restore_if_behind(status).await;
                }
            }
        });
    }

    async fn restore_if_behind(&self, status: &SessionStatus) -> Result<(), NodeError> {
        for cursor in &status.feeds {
            let feed = FeedId { tenant: status.tenant.clone(), name: cursor.feed.clone() };
            let is_behind = self.inner.feeds.head(&feed, cursor.position).await? > cursor.position;
            // A restore would reopen the store that a drain has closed.
            if is_behind && !self.inner.directory.send(GetNodeStatus).await?.draining {
                return self.find_or_restore(status.internal_id).await.map(drop);
            }
        }
        Ok(())
    }
}
