//! The durable stores of sessions: a folder for one node, and Redis for a cluster.
//!
//! Every store is a [`SessionLog`]. One that several nodes share is also a [`Cluster`], which has their
//! leases and the names of their sessions. The format of the records is defined in
//! `weir_protocol::storage`.

#![warn(clippy::print_stderr, clippy::print_stdout)]

mod cluster;
mod error;
pub mod feed_log;
pub mod folder;
pub mod history;
mod inventory;
pub mod layout;
pub mod local_feeds;
pub mod redis;
mod session_log;

pub use cluster::{Cluster, Contact, LeaseRenewal, LeaseStore, NodeAddress, Peer};
pub use error::{StorageError, WriteFailures};
pub use inventory::Inventory;
pub use session_log::{
    AcquireOutcome, SessionLog, SharedSecret, StorageWrite, StoredSession, fail_all,
};
