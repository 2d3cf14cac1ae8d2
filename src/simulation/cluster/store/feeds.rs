//! The feeds in the simulated store. They follow the rules of [`LocalFeeds`], and share the faults of
//! the sessions: outages, a full store, failovers and erasures. A write takes no time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use weir_policy::access::Tenant;
use weir_policy::ids::FeedPosition;
use weir_protocol::feeds::FeedSummary;
use weir_store::Inventory;
use weir_store::feed_log::{
    AppendOutcome, AppendResult, FeedError, FeedId, FeedLog, FollowerId, Hold, NewEntry, Page,
};
use weir_store::local_feeds::LocalFeeds;

use super::connections::Connection;
use super::replication::Undo;
use super::{Contents, Store, Writer};

/// The feeds of one store server. `None` until a node uses them.
#[derive(Default)]
pub(super) struct StoredFeeds(Option<LocalFeeds>);

impl Clone for StoredFeeds {
    fn clone(&self) -> Self {
        Self(self.0.as_ref().map(LocalFeeds::copy_in_memory))
    }
}

impl fmt::Debug for StoredFeeds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredFeeds").finish_non_exhaustive()
    }
}

/// One node process's access to the feeds.
pub(super) struct MountedFeeds {
    pub store: Store,
    pub writer: Writer,
    pub time_to_live: Duration,
}

impl MountedFeeds {
    fn log<'a>(&self, contents: &'a mut Contents) -> &'a mut LocalFeeds {
        let create = || LocalFeeds::in_memory(contents.clock.clone(), self.time_to_live);
        contents.feeds.0.get_or_insert_with(create)
    }

    fn query<T>(
        &self,
        call: impl FnOnce(&mut LocalFeeds) -> Result<T, FeedError>,
    ) -> Result<T, FeedError> {
        let mut store = self.store.contents();
        call(self.log(store.connect(self.writer, Connection::Data)?))
    }

    /// Makes a change that a failover can undo, and waits for the replicas.
    fn write<T>(
        &self,
        change: impl FnOnce(&mut Contents) -> Result<T, FeedError>,
    ) -> Result<T, FeedError> {
        let mut store = self.store.contents();
        let contents = store.connect(self.writer, Connection::Data)?;
        let before = contents.feeds.clone();
        match change(contents) {
            Ok(output) => {
                contents.log(Undo::Feeds(before));
                contents.await_replicas()?;
                Ok(output)
            }
            Err(error) => {
                contents.feeds = before;
                Err(error)
            }
        }
    }
}

impl FeedLog for MountedFeeds {
    fn append(
        &mut self,
        feed: &FeedId,
        entries: Vec<NewEntry>,
        max_bytes: u64,
    ) -> Result<AppendResult, FeedError> {
        self.write(|contents| {
            let appended = self.log(contents).append(feed, entries, max_bytes)?;
            let is_new = |outcome: &AppendOutcome| matches!(outcome, AppendOutcome::Accepted(_));
            if appended.outcomes.iter().any(is_new) && contents.is_full() {
                return Err(FeedError::Full);
            }
            Ok(appended)
        })
    }

    fn restore(
        &mut self,
        feed: &FeedId,
        entries: Vec<NewEntry>,
        max_bytes: u64,
    ) -> Result<(), FeedError> {
        self.write(|contents| {
            if !entries.is_empty() && contents.is_full() {
                return Err(FeedError::Full);
            }
            self.log(contents).restore(feed, entries, max_bytes)
        })
    }

    fn read(&mut self, feed: &FeedId, after: FeedPosition) -> Result<Page, FeedError> {
        self.query(|log| log.read(feed, after))
    }

    fn heads(&mut self, feeds: &[FeedId]) -> Result<Vec<Option<FeedPosition>>, FeedError> {
        self.query(|log| log.heads(feeds))
    }

    fn hold(&mut self, feed: &FeedId, holds: &[Hold]) -> Result<(), FeedError> {
        self.write(|contents| self.log(contents).hold(feed, holds))
    }

    fn release(&mut self, feed: &FeedId, followers: &[FollowerId]) -> Result<(), FeedError> {
        self.write(|contents| self.log(contents).release(feed, followers))
    }

    fn followers(&mut self) -> Result<BTreeMap<FeedId, Vec<FollowerId>>, FeedError> {
        // Every node asks at startup. Without feeds, an outage then need not delay it.
        if self.store.contents().feeds.0.is_none() {
            return Ok(BTreeMap::new());
        }
        self.query(LocalFeeds::followers)
    }

    /// Returns `false`, because a simulated store starts empty.
    fn has_unknown_followers(&mut self) -> Result<bool, FeedError> {
        Ok(false)
    }

    fn mark_followers_known(&mut self) -> Result<(), FeedError> {
        Ok(())
    }

    fn list(&mut self, tenant: &Tenant) -> Result<Vec<FeedSummary>, FeedError> {
        self.query(|log| log.list(tenant))
    }

    fn list_all(
        &mut self,
        known: &BTreeSet<Tenant>,
    ) -> Result<Inventory<Vec<FeedSummary>>, FeedError> {
        self.query(|log| log.list_all(known))
    }

    fn delete(&mut self, feed: &FeedId) -> Result<(), FeedError> {
        self.write(|contents| self.log(contents).delete(feed))
    }
}
