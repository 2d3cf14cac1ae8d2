//! [`StorageError`].

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use weir_policy::ids::SessionId;

use crate::feed_log::FeedError;

/// The error for each session whose writes could not be persisted.
pub type WriteFailures = BTreeMap<SessionId, StorageError>;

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
    /// The store is reachable, but has missed an earlier write that was not acknowledged.
    #[error("the store needs a new checkpoint of the session")]
    NeedsCheckpoint,
    /// The store has no room for the write. Reads and deletions still work.
    #[error("the store is full")]
    Full,
    /// The caller no longer owns the session, usually because another node has taken it over.
    #[error("another node has taken over the session")]
    Fenced,
    /// The store lacks a version that it has acknowledged. The caller no longer owns the session.
    #[error("the store has lost durable updates of the session")]
    Lost,
}

impl StorageError {
    pub fn new(error: impl fmt::Display) -> Self {
        Self::Failed(error.to_string())
    }

    pub fn is_partitioned(&self) -> bool {
        matches!(self, Self::Partitioned(_))
    }

    /// Returns whether the caller must stop writing the session.
    pub fn ends_ownership(&self) -> bool {
        matches!(self, Self::Fenced | Self::Lost)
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
