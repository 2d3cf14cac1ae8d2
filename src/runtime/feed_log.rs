//! What the log of a feed promises, wherever it is kept. What an entry says is `protocol::record`'s.
//!
//! Positions are microseconds of the log's own clock, made to ascend. So a log that has lost entries does not give
//! their positions to others. Each entry names the position before it, by which a reader finds every gap.

use serde::{Deserialize, Serialize};

use crate::ids::{FeedName, FeedPosition};
use crate::policy::access::Tenant;

/// Feeds of one tenant. A feed is forgotten when nobody has appended to it for longer than a session lasts.
pub const MAX_FEEDS: usize = 32;
/// A feed holds its newest entries, up to this size.
pub const MAX_FEED_BYTES: usize = 16 << 20;
/// What an entry counts for beside its record.
pub const ENTRY_OVERHEAD_BYTES: usize = 192;
/// A page ends when it has this size.
pub const PAGE_BYTES: usize = 256 << 10;

/// Keeps the feeds of all tenants. Calls block, for a write to a disk or a round trip.
pub trait FeedLog: Send {
    /// Appends these in order, but none whose name the feed still holds. Makes the feed if there is none.
    ///
    /// # Errors
    /// See [`FeedError`].
    fn append(&mut self, feed: &FeedId, entries: Vec<NewEntry>) -> Result<AppendResult, FeedError>;

    /// The first entries after a position. A feed that is missing, or ends before that position, has lost entries.
    /// Its head is then moved beyond the position, so that all its readers find a gap.
    ///
    /// # Errors
    /// [`FeedError::Store`].
    fn read(&mut self, feed: &FeedId, after: FeedPosition) -> Result<Page, FeedError>;
}

/// Names a feed among those of all tenants.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FeedId {
    pub tenant: Tenant,
    pub name: FeedName,
}

/// What is to be appended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewEntry {
    pub key: u128,
    /// Tells it from another entry of the same name.
    pub content_digest: u64,
    #[serde(with = "serde_bytes")]
    pub record: Vec<u8>,
}

/// What came of an append.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppendResult {
    /// The position that the next entry will follow.
    pub head: FeedPosition,
    /// One for each entry.
    pub outcomes: Vec<AppendOutcome>,
}

/// What became of one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AppendOutcome {
    Accepted(FeedPosition),
    /// It was appended before.
    Duplicate(FeedPosition),
    /// The entry at this position has its name, and another content.
    Conflict(FeedPosition),
}

/// Entries of a feed, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// The position that the next new entry will follow.
    pub head: FeedPosition,
    pub entries: Vec<Entry>,
}

/// One update of a feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub previous: FeedPosition,
    pub position: FeedPosition,
    pub record: Vec<u8>,
}

/// Why a feed was not written or read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum FeedError {
    /// Nothing was appended.
    #[error("a tenant may have {MAX_FEEDS} feeds, and `{0}` would be one more")]
    TooMany(FeedName),
    /// All entries were appended, or none.
    #[error("the store of the feed has failed: {0}")]
    Store(String),
}
