//! The interface to the durable store for sessions, and the guarantees that every backend must
//! provide. The record format is defined in `protocol::record`.

#![warn(clippy::print_stderr, clippy::print_stdout)]

pub mod feed_log;
pub mod folder;
pub mod layout;
pub mod local_feeds;
pub mod redis;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_policy::access::Tenant;
use weir_policy::history::{History, VersionRange};
use weir_policy::ids::{PublicKey, SessionId, SessionName, SystemVersion};
use weir_policy::names::{Binding, NameChange, NameKey};
use weir_policy::ownership::{Ownership, RepairStatus, StoreRun};
use weir_policy::roster::{Roster, RosterChange};

use crate::feed_log::{FeedError, FeedLog};
use weir_runtime::clock::Clock;

/// A change to one session's data in the store: replacing it with a checkpoint, appending updates,
/// or deleting it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StorageWrite {
    /// Replaces all records of the session with a full snapshot, written in `epoch`.
    Checkpoint { session: SessionId, epoch: u64, version: SystemVersion, record: Vec<u8> },
    /// Appends an encoded group of updates to a session's stored data, after its checkpoint.
    /// `number` must increase from record to record. `version` is that of the last update, if any.
    Updates { session: SessionId, number: u64, version: Option<SystemVersion>, record: Vec<u8> },
    /// Deletes all records of the session.
    Delete(SessionId),
    /// Deletes a session again that this process has deleted.
    DeleteAgain { session: SessionId, deletion: Deletion },
}

/// A deletion as its author remembers it, in case the store loses it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deletion {
    /// The deleted state, or `None` if the author had not acquired the session.
    pub history: Option<History>,
    /// Whether a confirmed owner has deleted the session at a client's request. Such a deletion ends
    /// every history of the session.
    /// Any other deletion applies only to `history` and its ancestors.
    pub is_final: bool,
}

impl StorageWrite {
    pub fn session(&self) -> SessionId {
        match self {
            Self::Checkpoint { session, .. }
            | Self::Updates { session, .. }
            | Self::DeleteAgain { session, .. }
            | Self::Delete(session) => *session,
        }
    }

    /// Returns the encoded record, which is empty for a deletion.
    pub fn record(&self) -> &[u8] {
        match self {
            Self::Checkpoint { record, .. } | Self::Updates { record, .. } => record,
            Self::Delete(_) | Self::DeleteAgain { .. } => &[],
        }
    }

    pub fn is_deletion(&self) -> bool {
        matches!(self, Self::Delete(_) | Self::DeleteAgain { .. })
    }

    /// Returns the system version that the session has after this write, if the write sets it.
    pub fn version(&self) -> Option<SystemVersion> {
        match self {
            Self::Checkpoint { version, .. } => Some(*version),
            Self::Updates { version, .. } => *version,
            Self::Delete(_) | Self::DeleteAgain { .. } => None,
        }
    }
}

/// A session as read from the store for restoring: its encoded checkpoint, the updates written
/// after it, and its new epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredSession {
    /// The session's new epoch: the number of times that it has been acquired, including this time.
    pub epoch: u64,
    pub checkpoint: Vec<u8>,
    /// The encoded updates that were stored after the session's checkpoint, in the order in which
    /// they must be replayed.
    pub updates: Vec<Vec<u8>>,
    /// Whether the last record was incomplete. If a crash interrupted the write, the record was
    /// never acknowledged as durable.
    pub is_truncated: bool,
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
    /// The owner is unresponsive, but its lease may still be valid or may have been lost by the
    /// store. Retry shortly.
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

/// The address at which clients reach a node. Displayed as a URL, such as `https://10.0.0.7:3000`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAddress {
    pub socket: SocketAddr,
    /// Whether the node serves HTTPS. A client that used HTTPS must not be redirected to plain HTTP
    /// with its credentials.
    pub is_encrypted: bool,
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_encrypted { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.socket)
    }
}

/// A node that holds a lease in the shared store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The name by which statuses, logs and alerts refer to the node.
    pub name: String,
    pub address: NodeAddress,
    /// The node's host name.
    pub host: String,
    pub sessions: usize,
    /// Time until the lease expires unless it is renewed.
    pub lease_remaining: Duration,
    /// The public key that authenticates connections to this node from other nodes, or `None` if it
    /// runs a version of weir that predates such connections.
    pub key: Option<PublicKey>,
    /// The state of the node's repair of the store, or `None` if it has just started.
    pub repair: Option<RepairStatus>,
}

impl Peer {
    pub fn contact(&self) -> Option<Contact> {
        self.key.map(|key| Contact { address: self.address, key })
    }
}

/// The address and public key needed to connect to a node. The key changes each time the node
/// restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Contact {
    pub address: NodeAddress,
    pub key: PublicKey,
}

/// The cluster membership returned by a lease renewal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseRenewal {
    /// This node's own entry in the cluster's node list (address, host name, session count, lease
    /// and key), as other nodes see it.
    pub local: Peer,
    pub peers: Vec<Peer>,
    pub run: StoreRun,
    /// Whether the connection was replaced since the previous renewal.
    pub has_reconnected: bool,
    /// Whether the store had this process's lease as valid.
    pub was_held: bool,
    /// Whether the store may have lost writes since the previous renewal, although it had reported them
    /// as durable. A failover or a restart that its settings cover does not count.
    pub may_have_lost_writes: bool,
    /// Whether the store has lost all of its data since the previous renewal.
    pub was_erased: bool,
    /// Whether the store rejects new data for lack of memory.
    pub is_full: bool,
    /// Warnings for the operator about the store's configuration.
    pub warnings: Vec<String>,
}

/// The leases in a shared store, reached independently of its data. Calls block on network I/O.
pub trait LeaseStore: Send {
    /// Renews this node's lease, which then states `repair`, and returns the current cluster membership.
    ///
    /// # Errors
    /// Fails if the store, or the replicas that it waits for, are unreachable.
    fn renew(&mut self, repair: Option<RepairStatus>) -> Result<LeaseRenewal, StorageError>;

    /// Ends the lease of the node at `address` early, provided that the lease still contains `key`.
    ///
    /// # Errors
    /// Fails if the store is unreachable.
    fn end(&mut self, address: SocketAddr, key: PublicKey) -> Result<(), StorageError>;
}

/// Sessions whose owner no longer has a lease.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Orphans {
    pub stored: Vec<SessionId>,
    /// Those whose records are gone. Each is reported once.
    pub lost: Vec<SessionId>,
}

/// The secret with which the nodes of a store sign links. It changes only if a node started while
/// the store had lost it. Clones share the value.
#[derive(Clone)]
pub struct SharedSecret(Arc<Mutex<[u8; 32]>>);

impl SharedSecret {
    pub fn get(&self) -> [u8; 32] {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, secret: [u8; 32]) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = secret;
    }
}

impl From<[u8; 32]> for SharedSecret {
    fn from(secret: [u8; 32]) -> Self {
        Self(Arc::new(Mutex::new(secret)))
    }
}

/// The error for each session whose writes could not be persisted.
pub type WriteFailures = BTreeMap<SessionId, StorageError>;

/// Returns `error` as the failure of every session in `writes`.
pub fn fail_all(writes: &[StorageWrite], error: &StorageError) -> WriteFailures {
    writes.iter().map(|write| (write.session(), error.clone())).collect()
}

/// A durable store for session records. Calls block on disk or network I/O.
///
/// A shared store follows the rules of `policy::ownership`: a write, a takeover, a verification and a
/// change of a name succeed only once they are replicated, and none replaces a diverged history.
pub trait Storage: Send {
    /// Returns the address at which other nodes reach this one, if the storage is shared.
    fn advertised_address(&self) -> Option<SocketAddr> {
        None
    }

    /// Applies `writes`, in order within each session, and returns once they are durable.
    ///
    /// # Errors
    /// Returns the sessions that failed. Any subset of their writes may have been applied.
    fn commit(&mut self, writes: &[StorageWrite]) -> Result<(), WriteFailures>;

    /// Works like [`commit`](Self::commit), which assumes [`Ownership::Confirmed`].
    ///
    /// # Errors
    /// Returns the sessions that failed.
    fn commit_as(&mut self, writes: &[StorageWrite], _: Ownership) -> Result<(), WriteFailures> {
        self.commit(writes)
    }

    /// Returns the simulated latency of the last commit, which the caller must wait out.
    ///
    /// It is zero for real stores, whose calls block. A simulated store cannot block, because
    /// virtual time does not advance while code runs.
    fn commit_latency(&self) -> Duration {
        Duration::ZERO
    }

    /// Describes the `error` of a recent commit for the log. Unlike the error, which clients receive, the
    /// description may name the store's location.
    fn describe_failure(&self, error: &StorageError) -> String {
        error.to_string()
    }

    /// Lists the stored sessions that this node should restore.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn sessions(&mut self) -> Result<Vec<SessionId>, StorageError>;

    /// Works like [`sessions`](Self::sessions), for a node that is about to [`acquire`](Self::acquire)
    /// each of them. A store that is not shared can start all their epochs in one commit.
    ///
    /// # Errors
    /// Fails if the store cannot be read or the new epochs cannot be persisted.
    fn acquire_all(&mut self) -> Result<Vec<SessionId>, StorageError> {
        self.sessions()
    }

    /// Lists the stored sessions of all nodes, including nodes that are down. A session is listed
    /// even if the store has lost its log.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn all_sessions(&mut self) -> Result<Vec<SessionId>, StorageError> {
        self.sessions()
    }

    /// Takes ownership of `session`, durably increments its epoch and returns its records.
    /// `allow_takeover` permits taking it from an owner that has released it or has no lease. If the
    /// store knows other nodes, that includes a session of this node's earlier run.
    ///
    /// # Errors
    /// Fails if the store cannot be read or the new epoch cannot be persisted.
    fn acquire(
        &mut self,
        session: SessionId,
        allow_takeover: bool,
    ) -> Result<AcquireOutcome, StorageError>;

    /// Returns the records of `session` with its current epoch, and changes nothing. Returns `None`
    /// if it is missing, or belongs to another node that has a lease. The checkpoint is empty if the
    /// store has lost any part of the log.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn read(&mut self, session: SessionId) -> Result<Option<StoredSession>, StorageError>;

    /// Deletes `session` if the store has lost any part of its log, and returns whether it did.
    /// [`acquire`](Self::acquire) reports such a session as missing.
    ///
    /// # Errors
    /// Fails if the store is unreachable.
    fn delete_lost(&mut self, _session: SessionId) -> Result<bool, StorageError> {
        Ok(false)
    }

    /// Applies `change`, if any, and returns the tenant's roster. If two nodes add the same name,
    /// the first wins. O(agents).
    ///
    /// # Errors
    /// Fails if the store cannot be read or the change cannot be persisted.
    fn roster(
        &mut self,
        tenant: &Tenant,
        change: Option<RosterChange>,
    ) -> Result<Roster, StorageError>;

    /// Applies each change, if any, atomically, and returns each name's binding afterward.
    ///
    /// Only a shared store holds names. A standalone node rebuilds them from its sessions' records.
    ///
    /// # Errors
    /// Fails if the store is unreachable or not shared.
    fn names(
        &mut self,
        _changes: &[(NameKey, Option<NameChange>)],
    ) -> Result<Vec<Option<Binding>>, StorageError> {
        Err(StorageError::new("only a shared store holds session names"))
    }

    /// Returns the names and bindings of a tenant's persistent sessions in a shared store. Frees the
    /// names of deleted sessions instead of returning them.
    ///
    /// # Errors
    /// Fails if the store is unreachable.
    fn persistent_names(
        &mut self,
        _tenant: &Tenant,
    ) -> Result<Vec<(SessionName, Binding)>, StorageError> {
        Ok(vec![])
    }

    /// Releases an acquired session that cannot run on this node, so that another node can acquire
    /// it.
    ///
    /// # Errors
    /// Fails if the store is unreachable.
    fn release(&mut self, _session: SessionId) -> Result<(), StorageError> {
        Ok(())
    }

    /// Returns the backend's feed log, which is opened on first use. A feed without followers expires
    /// after `time_to_live` without a write.
    fn feeds(&self, clock: &Clock, time_to_live: Duration) -> Box<dyn FeedLog>;

    /// Closes the store cleanly. A later call reopens it.
    fn close(&mut self) {}

    /// Returns the lease duration, or `None` if the store cannot be shared between nodes.
    fn lease(&self) -> Option<Duration> {
        None
    }

    /// Hands over the access to the leases of a shared store. Later calls return `None`.
    fn take_leases(&mut self) -> Option<Box<dyn LeaseStore>> {
        None
    }

    /// Returns whether the connection was replaced since the last call, as it is in a failover.
    fn has_reconnected(&mut self) -> bool {
        false
    }

    /// Returns the history with which this process owns `session` in a shared store.
    fn history(&self, _session: SessionId) -> Option<&History> {
        None
    }

    /// Returns the durable versions that this process has given up since the last call, because the
    /// history in the store had diverged from its own.
    fn take_discarded(&mut self) -> Vec<(SessionId, VersionRange)> {
        vec![]
    }

    /// Checks this node's sessions against the store, and returns those that have changed, each
    /// with [`StorageError::DataLost`] or [`StorageError::Fenced`]. Records this process as the owner
    /// of all that are not fenced, even if the store has no room for their data.
    ///
    /// # Errors
    /// Fails if the store is unreachable.
    fn verify_owned(&mut self, _: Ownership) -> Result<WriteFailures, StorageError> {
        Ok(WriteFailures::new())
    }

    /// Returns up to `limit` sessions whose owner no longer has a lease.
    ///
    /// # Errors
    /// Fails if the store is unreachable.
    fn orphans(&mut self, _limit: usize) -> Result<Orphans, StorageError> {
        Ok(Orphans::default())
    }

    /// Returns the persistent secret shared by all nodes that use this store. If there is none yet,
    /// stores and returns `candidate`.
    ///
    /// # Errors
    /// Fails if the store is unreachable.
    fn get_or_init_secret(&mut self, candidate: [u8; 32]) -> Result<SharedSecret, StorageError> {
        Ok(candidate.into())
    }
}

/// Why a session's records could not be read or written: the store failed, lost the records, or
/// another node now owns the session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StorageError {
    /// The store could not be read or written.
    #[error("{0}")]
    Failed(String),
    /// The store could not be read or written, and other nodes may take over the session before it
    /// recovers.
    #[error("{0}")]
    Partitioned(String),
    /// The store has no records of the session, or only those of an earlier owner. A new checkpoint
    /// must be written.
    #[error(
        "the store has lost the session's records; check its persistence and eviction settings"
    )]
    DataLost,
    /// The store has no room for the write. Reads and deletions still work.
    #[error("the store is full")]
    Full,
    /// The stored state is no ancestor of the caller's: another node has taken over or ended the session.
    #[error("another node has taken over the session")]
    Fenced,
}

impl StorageError {
    pub fn new(error: impl fmt::Display) -> Self {
        Self::Failed(error.to_string())
    }

    pub fn is_partitioned(&self) -> bool {
        matches!(self, Self::Partitioned(_))
    }
}

impl From<StorageError> for FeedError {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Full => Self::Full,
            error => Self::Store(error.to_string()),
        }
    }
}
