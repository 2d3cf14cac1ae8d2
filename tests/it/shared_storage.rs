//! A store that can fill up, stall or lose messages.

use std::collections::{BTreeSet, VecDeque};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use weir_policy::access::Tenant;
use weir_policy::ids::SessionId;
use weir_policy::roster::{Roster, RosterChange};
use weir_runtime::clock::Clock;
use weir_store::feed_log::FeedLog;
use weir_store::folder::FolderStorage;
use weir_store::history::History;
use weir_store::{
    AcquireOutcome, Cluster, Inventory, SessionLog, SharedSecret, StorageError, StorageWrite,
    StoredSession, WriteFailures, fail_all,
};

/// A folder store that successive nodes can share, and whose writes fail as on a full disk while
/// `is_full` is set.
#[derive(Clone)]
pub(crate) struct SharedStorage {
    inner: Arc<Mutex<FolderStorage>>,
    pub is_full: Arc<AtomicBool>,
    /// What goes wrong with the next commits, in order.
    pub faults: Arc<Mutex<VecDeque<CommitFault>>>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum CommitFault {
    None,
    RequestLost,
    /// The writes are stored, but the node gets an error.
    ResponseLost,
}

impl SharedStorage {
    pub(crate) fn in_folder(folder: &Path) -> Self {
        let inner = FolderStorage::open(&folder.join("sessions")).unwrap();
        Self { inner: Arc::new(Mutex::new(inner)), is_full: Arc::default(), faults: Arc::default() }
    }

    /// Blocks every operation until the result is dropped.
    pub(crate) fn stall(&self) -> impl Drop {
        self.inner.lock().unwrap()
    }
}

impl SessionLog for SharedStorage {
    fn commit(&mut self, writes: &[StorageWrite]) -> Result<(), WriteFailures> {
        if self.is_full.load(Ordering::Relaxed) {
            return Err(fail_all(writes, &StorageError::new("no space left on device")));
        }

        let commit = || self.inner.lock().unwrap().commit(writes);
        let timeout = Err(fail_all(writes, &StorageError::new("timed out")));
        let fault = self.faults.lock().unwrap().pop_front();
        match fault.unwrap_or(CommitFault::None) {
            CommitFault::None => commit(),
            CommitFault::RequestLost => timeout,
            CommitFault::ResponseLost => commit().and(timeout),
        }
    }

    fn commit_latency(&self) -> Duration {
        Duration::ZERO
    }

    fn describe_failure(&self, error: &StorageError) -> String {
        error.to_string()
    }

    fn roster(
        &mut self,
        tenant: &Tenant,
        change: Option<RosterChange>,
    ) -> Result<Roster, StorageError> {
        self.inner.lock().unwrap().roster(tenant, change)
    }

    fn all_rosters(&mut self, known: &BTreeSet<Tenant>) -> Result<Inventory<Roster>, StorageError> {
        self.inner.lock().unwrap().all_rosters(known)
    }

    fn feeds(&self, clock: &Clock, time_to_live: Duration) -> Box<dyn FeedLog> {
        self.inner.lock().unwrap().feeds(clock, time_to_live)
    }

    fn sessions(&mut self) -> Result<Vec<SessionId>, StorageError> {
        self.inner.lock().unwrap().sessions()
    }

    fn acquire_all(&mut self) -> Result<Vec<SessionId>, StorageError> {
        self.sessions()
    }

    fn read(&mut self, session: SessionId) -> Result<Option<StoredSession>, StorageError> {
        self.inner.lock().unwrap().read(session)
    }

    fn history(&mut self, session: SessionId) -> Result<Box<dyn History>, StorageError> {
        self.inner.lock().unwrap().history(session)
    }

    fn acquire(
        &mut self,
        session: SessionId,
        from_others: bool,
    ) -> Result<AcquireOutcome, StorageError> {
        // Acquiring a session increments its epoch, which is a write.
        if self.is_full.load(Ordering::Relaxed) {
            Err(StorageError::new("no space left on device"))
        } else {
            self.inner.lock().unwrap().acquire(session, from_others)
        }
    }

    fn get_or_init_secret(&mut self, candidate: [u8; 32]) -> Result<SharedSecret, StorageError> {
        self.inner.lock().unwrap().get_or_init_secret(candidate)
    }

    fn require_format(&mut self, format: u8) -> Result<u8, StorageError> {
        self.inner.lock().unwrap().require_format(format)
    }

    fn cluster(&mut self) -> Option<&mut dyn Cluster> {
        None
    }

    /// Leaves the folder open for the next node.
    fn close(&mut self) {}
}
