//! The storage interface for feed logs. The format of an entry's record is defined in
//! `protocol::record`.
//!
//! Positions are strictly increasing timestamps in microseconds on the log's own clock, so a log
//! that has lost entries never reuses their positions. Each entry stores the previous position,
//! which lets readers detect every gap.

use serde::{Deserialize, Serialize};

use crate::ids::{FeedName, FeedPosition};
use crate::policy::access::Tenant;

/// Maximum number of feeds per tenant. A feed expires if nothing is appended for longer than the
/// maximum session duration.
pub const MAX_FEEDS: usize = 32;
/// Maximum size of a feed. The oldest entries are dropped beyond it.
pub const MAX_FEED_BYTES: usize = 16 << 20;
/// Bytes that each entry counts toward the feed and page size limits, in addition to its record.
pub const ENTRY_OVERHEAD_BYTES: usize = 192;
/// Size at which a page of entries is complete. The last entry may exceed it.
pub const PAGE_BYTES: usize = 256 << 10;

/// Storage for the feeds of all tenants. Calls block on disk or network I/O.
pub trait FeedLog: Send {
    /// Appends `entries` in order, skipping those whose idempotency key is still in the feed.
    /// Creates the feed if necessary.
    ///
    /// # Errors
    /// See [`FeedError`].
    fn append(&mut self, feed: &FeedId, entries: Vec<NewEntry>) -> Result<AppendResult, FeedError>;

    /// Returns a page of the entries that follow `after`.
    ///
    /// If the feed is missing or ends before `after`, it has lost entries. Its head is then moved
    /// past `after`, so that all readers detect the gap.
    ///
    /// # Errors
    /// Returns [`FeedError::Store`] if the store fails.
    fn read(&mut self, feed: &FeedId, after: FeedPosition) -> Result<Page, FeedError>;
}

/// The tenant and name that uniquely identify a feed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FeedId {
    pub tenant: Tenant,
    pub name: FeedName,
}

/// An entry to append, with its idempotency key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewEntry {
    pub key: u128,
    /// Digest of the update, to detect a key that is reused with different content.
    pub content_digest: u64,
    #[serde(with = "serde_bytes")]
    pub record: Vec<u8>,
}

/// The result of appending a batch of entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppendResult {
    /// The feed's latest position, which the next entry will follow.
    pub head: FeedPosition,
    /// The outcome of each entry, in input order.
    pub outcomes: Vec<AppendOutcome>,
}

/// The result of appending one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AppendOutcome {
    Accepted(FeedPosition),
    /// An entry with the same key and content was already appended at this position.
    Duplicate(FeedPosition),
    /// The entry at this position has the same key but different content.
    Conflict(FeedPosition),
}

/// A batch of entries read from a feed, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// The feed's latest position, which the next appended entry will follow.
    pub head: FeedPosition,
    pub entries: Vec<Entry>,
}

/// One stored update of a feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub previous: FeedPosition,
    pub position: FeedPosition,
    pub record: Vec<u8>,
}

/// Why a feed could not be read or written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum FeedError {
    /// The tenant has reached [`MAX_FEEDS`]. Nothing was appended.
    #[error("cannot create feed `{0}`: the tenant has reached its limit of {MAX_FEEDS} feeds")]
    TooMany(FeedName),
    /// The store failed. Either all entries were appended or none.
    #[error("cannot access the feed in the store: {0}")]
    Store(String),
}
