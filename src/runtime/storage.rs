//! Where records of sessions are kept beyond the life of a process. Owns what any such place must promise;
//! what a record says is `protocol::record`'s.

pub mod folder;
pub mod local_feeds;
pub mod redis;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::{PublicKey, SessionId};
use crate::policy::access::Tenant;
use crate::policy::roster::{Roster, RosterChange};
use crate::runtime::clock::Clock;
use crate::runtime::feed_log::{FeedError, FeedLog};

/// A change of what is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StorageWrite {
    /// This record takes the place of all that is kept of the session, which was taken up `life` times.
    Checkpoint { session: SessionId, epoch: u64, record: Vec<u8> },
    /// One more record of updates; numbers ascend.
    Updates { session: SessionId, number: u64, record: Vec<u8> },
    /// Nothing is kept of the session any more.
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
}

/// All that is kept of one session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredSession {
    /// How often it was taken up, this time included.
    pub epoch: u64,
    pub checkpoint: Vec<u8>,
    /// In the order of their numbers.
    pub updates: Vec<Vec<u8>>,
    /// Whether the last of it was not written to its end. Where the process had ended while it wrote, that was never
    /// promised.
    pub is_truncated: bool,
}

/// What comes of taking a session up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AcquireOutcome {
    /// This node owns it from now on, and goes on with what is kept of it.
    Acquired(StoredSession),
    /// Nothing is kept of it.
    Missing,
    /// The node of this address owns it, and holds its lease.
    OwnedBy(NodeAddress),
    /// Its owner no longer answers, but may still hold its lease, or have lost it with the storage: ask again soon.
    RetryLater,
}

impl AcquireOutcome {
    /// What is kept of it, where this node goes on with it.
    pub fn acquired(self) -> Option<StoredSession> {
        match self {
            Self::Acquired(acquired) => Some(acquired),
            Self::Missing | Self::OwnedBy(_) | Self::RetryLater => None,
        }
    }
}

/// Where the clients of a node reach it. Written as they need it: `https://10.0.0.7:3000`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeAddress {
    pub socket: SocketAddr,
    /// Whether it speaks HTTPS there. Who came by HTTPS is not to be sent to plain HTTP with a key.
    pub is_encrypted: bool,
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_encrypted { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.socket)
    }
}

/// A node that holds a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub address: NodeAddress,
    /// The machine, as it calls itself.
    pub host: String,
    pub sessions: usize,
    /// How long its lease lasts if it is not renewed.
    pub lease_remaining: Duration,
    /// None for a node of the version before links.
    pub key: Option<PublicKey>,
}

impl Peer {
    pub fn contact(&self) -> Option<Contact> {
        self.key.map(|key| Contact { address: self.address, key })
    }
}

/// How other nodes reach one run of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Contact {
    pub address: NodeAddress,
    pub key: PublicKey,
}

/// What a node learns when it renews its lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseRenewal {
    /// As the others see it.
    pub local: Peer,
    pub peers: Vec<Peer>,
    /// The storage did not know the lease any more, or was connected to anew: what it was given may be gone.
    pub store_was_reset: bool,
}

/// Sessions of which something could not be kept, and why.
pub type WriteFailures = BTreeMap<SessionId, StorageError>;

/// Of all sessions that these changes are of.
pub fn fail_all(writes: &[StorageWrite], error: &StorageError) -> WriteFailures {
    writes.iter().map(|write| (write.session(), error.clone())).collect()
}

/// Keeps records. Calls block, for a write to a disk or a round trip.
pub trait Storage: Send {
    /// Makes these changes, those of each session in their order, and returns when they would outlast the process.
    ///
    /// # Errors
    /// Sessions of which any change may be missing, and any may have been made.
    fn commit(&mut self, writes: &[StorageWrite]) -> Result<(), WriteFailures>;

    /// How long the answer to the last commit is still on its way. Nothing where a call blocks until it is
    /// there; a simulated place cannot, since time stands still while code runs.
    fn commit_latency(&self) -> Duration {
        Duration::ZERO
    }

    /// The sessions of which something is kept.
    ///
    /// # Errors
    /// It cannot be read.
    fn sessions(&mut self) -> Result<Vec<SessionId>, StorageError>;

    /// What is kept of a session, to go on with; counts that before it returns. `allow_takeover` says whether one may be
    /// taken whose owner has no lease any more.
    ///
    /// # Errors
    /// It cannot be read, or the counting would not outlast the process.
    fn acquire(
        &mut self,
        session: SessionId,
        allow_takeover: bool,
    ) -> Result<AcquireOutcome, StorageError>;

    /// The agents of a tenant, after a change if one is given. Of two nodes that add one name, the first wins. O(agents).
    ///
    /// # Errors
    /// It cannot be read, or the change would not outlast the process.
    fn roster(
        &mut self,
        tenant: &Tenant,
        change: Option<RosterChange>,
    ) -> Result<Roster, StorageError>;

    /// Lets go of a session that was taken up and cannot go on here, so that another node may try.
    ///
    /// # Errors
    /// It cannot be reached.
    fn release(&mut self, _session: SessionId) -> Result<(), StorageError> {
        Ok(())
    }

    /// Its place for feeds, if it has one. That is not opened before it is used. Feeds that are not written for
    /// `time_to_live` vanish.
    fn feeds(&self, _clock: &Clock, _time_to_live: Duration) -> Option<Box<dyn FeedLog>> {
        None
    }

    /// Leaves it in order, and lets go of all sessions. It is opened again where something follows.
    fn close(&mut self) {}

    /// Where several nodes share it: how long a lease lasts that is not renewed.
    fn lease(&self) -> Option<Duration> {
        None
    }

    /// Renews this node's lease.
    ///
    /// # Errors
    /// It cannot be reached.
    fn renew_lease(&mut self) -> Result<LeaseRenewal, StorageError> {
        Err(StorageError::new("nobody shares it"))
    }

    /// Ends the lease of the node at `address` before its time, if it still shows this key.
    ///
    /// # Errors
    /// It cannot be reached.
    fn revoke_lease(&mut self, _address: SocketAddr, _key: PublicKey) -> Result<(), StorageError> {
        Ok(())
    }

    /// Sessions of this node that the storage no longer has as this node left them: [`StorageError::DataLost`] or
    /// [`StorageError::Fenced`].
    ///
    /// # Errors
    /// It cannot be reached.
    fn verify_owned(&mut self) -> Result<WriteFailures, StorageError> {
        Ok(WriteFailures::new())
    }

    /// Some sessions whose owner has no lease any more, at most so many.
    ///
    /// # Errors
    /// It cannot be reached.
    fn orphans(&mut self, _limit: usize) -> Result<Vec<SessionId>, StorageError> {
        Ok(vec![])
    }

    /// A secret of all who share it, which outlasts them: the one that is kept, or this one if there is none yet.
    ///
    /// # Errors
    /// It cannot be reached.
    fn get_or_init_secret(&mut self, candidate: [u8; 32]) -> Result<[u8; 32], StorageError> {
        Ok(candidate)
    }

    /// What whoever runs it should know of how it is set up.
    fn warnings(&self) -> Vec<String> {
        vec![]
    }
}

/// Why something is not kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum StorageError {
    /// The storage cannot be read or written.
    #[error("{0}")]
    Failed(String),
    /// The same, and other nodes may go on with the session before that is over.
    #[error("{0}")]
    Partitioned(String),
    /// It has nothing of the session, or only what an earlier owner left: the session has to be written as a whole.
    #[error("the store has forgotten the session")]
    DataLost,
    /// Another node goes on with the session, or has ended it.
    #[error("another node has taken the session up")]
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
        Self::Store(error.to_string())
    }
}
