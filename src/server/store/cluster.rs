//! [`Cluster`]: the leases, owners and names of the nodes that share a store.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_policy::access::Tenant;
use weir_policy::formats::FormatRange;
use weir_policy::ids::{PublicKey, SessionId, SessionName};
use weir_policy::names::{Binding, NameChange, NameKey};

use crate::error::{StorageError, WriteFailures};

/// What a store adds if several nodes share it. Calls block on network I/O.
///
/// `claim`, `ownership` and `names` in `weir_policy` have the rules. A change succeeds only once it is
/// replicated. So does a read, unless its method says otherwise, because a former primary still responds.
///
/// # Errors
/// Every call fails if the store, or the replicas that it waits for, are unavailable. A change that has
/// failed may still have been applied.
pub trait Cluster {
    /// Returns the address at which other nodes reach this one.
    fn advertised_address(&self) -> SocketAddr;

    fn lease_duration(&self) -> Duration;

    /// Hands over the access to the leases. Later calls return `None`.
    fn take_leases(&mut self) -> Option<Box<dyn LeaseStore>>;

    /// Returns whether the connection was replaced since the last call, as it is in a failover.
    fn has_reconnected(&mut self) -> bool;

    /// Compares the sessions of this process with the store, and gives up those that are
    /// [fenced](StorageError::Fenced) or [lost](StorageError::Lost). Returns these. A takeover of any other
    /// one that is under way fails.
    fn verify_owned(&mut self) -> Result<WriteFailures, StorageError>;

    /// Releases an acquired session that cannot run on this node, so that another node can acquire it.
    fn release(&mut self, session: SessionId) -> Result<(), StorageError>;

    /// Returns up to `limit` sessions whose owner no longer has a lease. Does not wait for replicas.
    fn orphans(&mut self, limit: usize) -> Result<Vec<SessionId>, StorageError>;

    /// Lists the stored sessions of all nodes, including nodes that are down.
    fn all_sessions(&mut self) -> Result<Vec<SessionId>, StorageError>;

    /// Marks `session` as deleted if the store lacks it, so that its first checkpoint is fenced. Returns
    /// whether the session is marked as deleted now.
    fn delete_if_missing(&mut self, session: SessionId) -> Result<bool, StorageError>;

    /// Applies each change, if any, atomically, and returns each name's binding afterward.
    fn names(
        &mut self,
        changes: &[(NameKey, Option<NameChange>)],
    ) -> Result<Vec<Option<Binding>>, StorageError>;

    /// Returns the names and bindings of a tenant's persistent sessions that are stored, and frees the
    /// names of deleted ones. Does not wait for replicas.
    fn persistent_names(
        &mut self,
        tenant: &Tenant,
    ) -> Result<Vec<(SessionName, Binding)>, StorageError>;

    /// Saves the `export` of a session that the store has lost, outside the store, and returns where. It
    /// replaces an earlier copy that this process has saved.
    fn save_copy(&mut self, session: SessionId, export: &[u8]) -> io::Result<String>;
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
    /// The public key that authenticates connections to this node from other nodes.
    pub key: PublicKey,
    pub formats: FormatRange,
}

impl Peer {
    pub fn contact(&self) -> Contact {
        Contact { address: self.address, key: self.key }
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
    /// The format that a node must support to get a lease.
    pub required_format: u8,
    /// Whether the connection was replaced since the previous renewal, any primary has restarted, failed
    /// over or been erased, or a node has stopped a lost session that another one may be serving.
    pub has_store_changed: bool,
    /// Whether the store had this process's lease as valid.
    pub was_held: bool,
    /// Whether the store has lost all of its data since the previous renewal.
    pub was_erased: bool,
    /// Whether the store rejects new data for lack of memory.
    pub is_full: bool,
    /// Whether the store's settings can lose acknowledged writes, although the operator has not accepted
    /// that. The warnings then say what to change.
    pub is_unsafe: bool,
    /// Warnings for the operator about the store's configuration.
    pub warnings: Vec<String>,
}

/// The leases in a shared store, reached independently of its data. Calls block on network I/O.
pub trait LeaseStore: Send {
    /// Renews this node's lease, and returns the current cluster membership. The store then requires at
    /// least this node's oldest format.
    ///
    /// # Errors
    /// Fails if the store, or the replicas that it waits for, are unreachable, or if the store requires a
    /// later format than this node supports.
    fn renew(&mut self) -> Result<LeaseRenewal, StorageError>;

    /// Ends the lease of the node at `address` early, provided that the lease still contains `key`.
    ///
    /// # Errors
    /// Fails if the store is unreachable.
    fn end(&mut self, address: SocketAddr, key: PublicKey) -> Result<(), StorageError>;
}
