//! [`SessionLog`]: the records of sessions, and what else every store holds.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use weir_policy::access::Tenant;
use weir_policy::history::Archive;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_policy::roster::{Roster, RosterChange};
use weir_runtime::clock::Clock;

use crate::cluster::{Cluster, NodeAddress};
use crate::error::{StorageError, WriteFailures};
use crate::feed_log::FeedLog;
use crate::history::History;
use crate::inventory::Inventory;

/// A durable store for the records of sessions. Calls block on disk or network I/O.
///
/// # Errors
/// Every call fails if the store is unavailable. A change that has failed may still have been applied.
pub trait SessionLog: Send {
    /// Applies `writes`, in order within each session, and returns once they are durable. A shared store
    /// accepts only writes that follow the stored epoch and sequence number.
    ///
    /// # Errors
    /// Returns the sessions that failed. Any subset of their writes may have been applied.
    fn commit(&mut self, writes: &[StorageWrite]) -> Result<(), WriteFailures>;

    /// Returns the simulated latency of the last commit, which the caller must wait out.
    ///
    /// It is zero for real stores, whose calls block. A simulated store cannot block, because
    /// virtual time does not advance while code runs.
    fn commit_latency(&self) -> Duration;

    /// Describes the `error` of a recent commit for the log. Unlike the error, which clients receive, the
    /// description may name the store's location.
    fn describe_failure(&self, error: &StorageError) -> String;

    /// Lists the stored sessions that this node should restore.
    fn sessions(&mut self) -> Result<Vec<SessionId>, StorageError>;

    /// Works like [`sessions`](Self::sessions), for a node that is about to [`acquire`](Self::acquire)
    /// each of them. A store that is not shared can start all their epochs in one commit.
    fn acquire_all(&mut self) -> Result<Vec<SessionId>, StorageError>;

    /// Takes ownership of `session`, durably increments its epoch and returns its records.
    /// `allow_takeover` permits taking it from another node that has no lease.
    ///
    /// # Errors
    /// [`StorageError::Lost`], once, if this process has owned the session and finds the store behind.
    fn acquire(
        &mut self,
        session: SessionId,
        allow_takeover: bool,
    ) -> Result<AcquireOutcome, StorageError>;

    /// Returns the records of `session` with its current epoch, and changes nothing. Returns `None`
    /// if it is missing, or belongs to another node that has a lease.
    fn read(&mut self, session: SessionId) -> Result<Option<StoredSession>, StorageError>;

    /// Opens the logs of `session` for reading, whichever node owns it. This reads no records yet.
    fn history(&mut self, session: SessionId) -> Result<Box<dyn History>, StorageError>;

    /// Applies `change`, if any, and returns the tenant's roster. If two nodes add the same name,
    /// the first wins. O(agents).
    fn roster(
        &mut self,
        tenant: &Tenant,
        change: Option<RosterChange>,
    ) -> Result<Roster, StorageError>;

    /// Returns the rosters of all tenants. `known` identifies those that lack their tenant's name.
    fn all_rosters(&mut self, known: &BTreeSet<Tenant>) -> Result<Inventory<Roster>, StorageError>;

    /// Returns the backend's feed log, which is opened on first use. A feed without followers expires
    /// after `time_to_live` without a write.
    fn feeds(&self, clock: &Clock, time_to_live: Duration) -> Box<dyn FeedLog>;

    /// Returns the persistent secret shared by all nodes that use this store. If there is none yet,
    /// stores and returns `candidate`.
    fn get_or_init_secret(&mut self, candidate: [u8; 32]) -> Result<SharedSecret, StorageError>;

    /// Durably raises the format that a node must support to use this store, unless a node with a lease
    /// lacks `format`. Returns the required format afterward. `weir_policy::formats` has the rules.
    fn require_format(&mut self, format: u8) -> Result<u8, StorageError>;

    /// Returns this store as a cluster's, or `None` if only one node can use it.
    fn cluster(&mut self) -> Option<&mut dyn Cluster>;

    /// Closes the store cleanly. A later call reopens it.
    fn close(&mut self);
}

/// A change to one session's data in the store: replacing it with a checkpoint, appending updates,
/// or deleting it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StorageWrite {
    /// Replaces all records of the session with a full snapshot, written in `epoch`. With `archive`, the
    /// records of earlier commits become a segment of the session's history.
    Checkpoint {
        session: SessionId,
        epoch: u64,
        version: SystemVersion,
        record: Vec<u8>,
        archive: Option<Archive>,
    },
    /// Appends an encoded group of updates to a session's stored data, after its checkpoint.
    /// `number` must increase from record to record. `version` is that of the last update, if any.
    Updates { session: SessionId, number: u64, version: Option<SystemVersion>, record: Vec<u8> },
    /// Deletes all records of the session, and its history.
    Delete(SessionId),
}

impl StorageWrite {
    pub fn session(&self) -> SessionId {
        match self {
            Self::Checkpoint { session, .. }
            | Self::Updates { session, .. }
            | Self::Delete(session) => *session,
        }
    }

    /// Returns the encoded record, which is empty for a deletion.
    pub fn record(&self) -> &[u8] {
        match self {
            Self::Checkpoint { record, .. } | Self::Updates { record, .. } => record,
            Self::Delete(_) => &[],
        }
    }

    /// Returns what the last checkpoint or deletion among the `writes` of one session asks to retain.
    pub fn last_archive<'w>(writes: impl DoubleEndedIterator<Item = &'w Self>) -> Option<Archive> {
        writes.rev().find_map(|write| match write {
            Self::Checkpoint { archive, .. } => Some(*archive),
            Self::Delete(_) => Some(None),
            Self::Updates { .. } => None,
        })?
    }

    pub fn is_deletion(&self) -> bool {
        matches!(self, Self::Delete(_))
    }

    /// Returns the system version that the session has after this write, if the write sets it.
    pub fn version(&self) -> Option<SystemVersion> {
        match self {
            Self::Checkpoint { version, .. } => Some(*version),
            Self::Updates { version, .. } => *version,
            Self::Delete(_) => None,
        }
    }
}

/// A session as read from the store for restoring: its encoded checkpoint, the updates written
/// after it, and its new epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredSession {
    /// The session's new epoch: the number of times that it has been acquired, including this time.
    pub epoch: u64,
    /// Empty if the store has lost any part of the log.
    pub checkpoint: Vec<u8>,
    /// The encoded updates that were stored after the session's checkpoint, in the order in which
    /// they must be replayed.
    pub updates: Vec<Vec<u8>>,
    /// Whether the last record was incomplete. If a crash interrupted the write, the record was
    /// never acknowledged as durable.
    pub is_truncated: bool,
    /// Whether an owner has found that these records lack durable versions. They must not be served.
    pub is_behind: bool,
    /// Whether the session was last owned by another node, or released to all nodes.
    pub is_takeover: bool,
    /// The name of that node, if the store still has its lease.
    pub previous_owner: Option<String>,
}

/// The result of trying to take ownership of a stored session: its records, or that it is missing,
/// is owned by another node, or cannot be taken over yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AcquireOutcome {
    /// This node now owns the session and can restore it from these records.
    Acquired(StoredSession),
    /// The session is not in the store.
    Missing,
    /// The node at this address owns the session and holds a valid lease.
    OwnedBy(NodeAddress),
    /// The owner is unresponsive, but may still renew its lease. Retry shortly.
    RetryLater,
}

impl AcquireOutcome {
    /// Returns the session's records if this node acquired it.
    pub fn acquired(self) -> Option<StoredSession> {
        match self {
            Self::Acquired(acquired) => Some(acquired),
            Self::Missing | Self::OwnedBy(_) | Self::RetryLater => None,
        }
    }
}

/// The secret with which the nodes of a store sign links. It changes only if a node started while
/// the store had lost it. Clones share the value.
#[derive(Clone)]
pub struct SharedSecret(Arc<Mutex<[u8; 32]>>);

impl SharedSecret {
    pub fn get(&self) -> [u8; 32] {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set(&self, secret: [u8; 32]) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = secret;
    }
}

impl From<[u8; 32]> for SharedSecret {
    fn from(secret: [u8; 32]) -> Self {
        Self(Arc::new(Mutex::new(secret)))
    }
}

/// Returns `error` as the failure of every session in `writes`.
pub fn fail_all(writes: &[StorageWrite], error: &StorageError) -> WriteFailures {
    writes.iter().map(|write| (write.session(), error.clone())).collect()
}
