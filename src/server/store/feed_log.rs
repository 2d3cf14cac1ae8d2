//! The storage interface for feed logs. The format of an entry's record is defined in
//! `protocol::record`.
//!
//! Positions are strictly increasing timestamps in microseconds on the log's own clock, so a log
//! that has lost entries never reuses their positions. Each entry stores the previous position,
//! which lets readers detect every gap.
//!
//! A deleted feed leaves a tombstone with its head. A reader at that position has missed nothing,
//! and a later entry follows it without a gap.
//!
//! Each follower has a *hold* on its feed, like a replication slot in PostgreSQL: a position that
//! its durable cursor has reached. An append never drops an entry after a hold, and a feed or a
//! tombstone with a hold does not expire.
//!
//! The entries of a feed that is restored from a backup have the positions 1, 2 and so on. Every cursor
//! is past those, so they detect duplicates, but no follower reads them. That includes a follower whose
//! hold was lost along with the feed, and which has applied them already.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use weir_policy::access::Tenant;
use weir_policy::ids::{FeedName, FeedPosition};
use weir_protocol::feeds::FeedSummary;
pub use weir_protocol::feeds::{FollowerId, Hold};

use crate::Inventory;

/// Maximum number of feeds per tenant.
pub const MAX_FEEDS: usize = 32;
/// Maximum number of deleted feeds without followers per tenant whose heads are remembered. The
/// tombstone that would expire first is dropped beyond this number.
pub const MAX_TOMBSTONES: usize = 128;
/// Maximum size of one feed (a stored log of updates that sessions follow). Its oldest updates are
/// dropped beyond this size, once every follower has read them.
pub const MAX_FEED_BYTES: usize = 16 << 20;
/// Fixed number of bytes that each update in a feed counts toward the feed's size limit and the
/// read page size, in addition to its encoded size.
pub const ENTRY_OVERHEAD_BYTES: usize = 192;
/// Size at which one read from a feed stops collecting updates. The last update may take the total
/// past it.
pub(crate) const PAGE_BYTES: usize = 256 << 10;

/// Storage for all tenants' feeds: named, append-only logs of updates that sessions follow. Calls
/// block on disk or network I/O. Only `append` and `restore` fail because Redis is full.
pub trait FeedLog: Send {
    /// Appends `entries` in order, skipping those whose idempotency key is still in the feed.
    /// Creates the feed if necessary. New entries are accepted only if the tenant's feeds then
    /// take at most `max_bytes` in total, and if no hold covers the entries that they displace.
    ///
    /// # Errors
    /// See [`FeedError`].
    fn append(
        &mut self,
        feed: &FeedId,
        entries: Vec<NewEntry>,
        max_bytes: u64,
    ) -> Result<AppendResult, FeedError>;

    /// Creates a feed with all of `entries`, or not at all. They must fit into [`MAX_FEED_BYTES`]. The
    /// other limits are those of [`append`](Self::append).
    ///
    /// # Errors
    /// [`FeedError::Exists`] if the feed exists, or its tombstone has a hold. See also [`FeedError`].
    fn restore(
        &mut self,
        feed: &FeedId,
        entries: Vec<NewEntry>,
        max_bytes: u64,
    ) -> Result<(), FeedError>;

    /// Returns a page of the entries that follow `after`.
    ///
    /// If the feed is missing or ends before `after`, it has lost entries. Its head is then moved
    /// past `after`, so that all readers detect the gap.
    ///
    /// # Errors
    /// Returns [`FeedError::Store`] if the store fails.
    fn read(&mut self, feed: &FeedId, after: FeedPosition) -> Result<Page, FeedError>;

    /// Returns the head of each feed or its tombstone, or `None` if it has neither. Costs one round
    /// trip, and one command per run of `feeds` with the same tenant.
    ///
    /// # Errors
    /// Returns [`FeedError::Store`] if the store fails.
    fn heads(&mut self, feeds: &[FeedId]) -> Result<Vec<Option<FeedPosition>>, FeedError>;

    /// Durably adds the `holds` that are new, and advances the others. A hold never moves back,
    /// except that a restart may undo an advance. A missing feed gets a tombstone whose head is
    /// past the holds.
    ///
    /// # Errors
    /// Fails if the store does.
    fn hold(&mut self, feed: &FeedId, holds: &[Hold]) -> Result<(), FeedError>;

    /// Removes the holds of `followers`. The feed's time to live starts when it has none left.
    ///
    /// # Errors
    /// Fails if the store does.
    fn release(&mut self, feed: &FeedId, followers: &[FollowerId]) -> Result<(), FeedError>;

    /// Returns the followers that have a hold, for each feed of any tenant that has some.
    ///
    /// # Errors
    /// Returns [`FeedError::Store`] if the store fails.
    fn followers(&mut self) -> Result<BTreeMap<FeedId, Vec<FollowerId>>, FeedError>;

    /// Returns whether the store may have followers without a hold, as one of format 16 does. The
    /// caller must add their holds and [report that](Self::mark_followers_known) before it appends
    /// any entry.
    ///
    /// # Errors
    /// Returns [`FeedError::Store`] if the store fails.
    fn has_unknown_followers(&mut self) -> Result<bool, FeedError>;

    /// Records that every stored follower has a hold.
    ///
    /// # Errors
    /// Fails if the store does.
    fn mark_followers_known(&mut self) -> Result<(), FeedError>;

    /// Returns the feeds of `tenant`, ordered by name.
    ///
    /// # Errors
    /// Returns [`FeedError::Store`] if the store fails.
    fn list(&mut self, tenant: &Tenant) -> Result<Vec<FeedSummary>, FeedError>;

    /// Returns the feeds of all tenants. `known` identifies those that lack their tenant's name.
    ///
    /// # Errors
    /// Returns [`FeedError::Store`] if the store fails.
    fn list_all(
        &mut self,
        known: &BTreeSet<Tenant>,
    ) -> Result<Inventory<Vec<FeedSummary>>, FeedError>;

    /// Replaces a feed with a tombstone, which frees its entries and idempotency keys, but keeps
    /// its holds. Does nothing if there is no such feed.
    ///
    /// # Errors
    /// Returns [`FeedError::Store`] if the store fails.
    fn delete(&mut self, feed: &FeedId) -> Result<(), FeedError>;

    /// Returns the feeds that were found corrupt, and have not been deleted since. Does no I/O.
    fn damaged_feeds(&self) -> Vec<String> {
        vec![]
    }

    /// Returns the error of each feed that was found corrupt, and discarded, since the last call.
    fn take_damage(&mut self) -> Vec<String> {
        vec![]
    }
}

/// The tenant and name that uniquely identify a feed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeedId {
    pub tenant: Tenant,
    pub name: FeedName,
}

/// An encoded update to append to a feed, with the idempotency key and content digest that detect
/// duplicates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewEntry {
    pub key: u128,
    /// Digest of the update, to detect a key that is reused with different content.
    pub content_digest: u64,
    pub record: Vec<u8>,
}

impl NewEntry {
    /// Returns the size that counts toward the limits.
    pub fn bytes(&self) -> usize {
        self.record.len() + ENTRY_OVERHEAD_BYTES
    }
}

/// The result of appending updates to a feed: the feed's new latest position, and whether each
/// update was accepted, a duplicate or a key conflict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppendResult {
    /// The feed's latest position, which the next entry will follow.
    pub head: FeedPosition,
    /// For each update submitted to the feed, in input order, whether it was accepted, a duplicate
    /// or a key conflict.
    pub outcomes: Vec<AppendOutcome>,
}

/// Whether an update submitted to a feed was appended, was a duplicate, or reused an idempotency
/// key with different content, with the relevant position in the feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AppendOutcome {
    Accepted(FeedPosition),
    /// The update was not appended again, because the feed already has one with the same
    /// idempotency key and content at this position.
    Duplicate(FeedPosition),
    /// The update was not appended, because the feed has one with the same idempotency key but
    /// different content at this position.
    Conflict(FeedPosition),
}

/// The consecutive updates returned by one size-limited read from a feed, with the feed's latest
/// position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// The feed's latest position, which the next appended entry will follow.
    pub head: FeedPosition,
    pub entries: Vec<Entry>,
}

/// One encoded update read from a feed, with its position and that of its predecessor, which lets
/// readers detect gaps.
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
    /// The tenant's feeds would take more than `max_bytes`. Nothing was appended.
    #[error("the tenant's feeds would exceed their limit of {max_bytes} bytes")]
    OverQuota { max_bytes: u64 },
    /// The entries exceed [`MAX_FEED_BYTES`] by themselves. Nothing was appended.
    #[error("the update takes more than the {} MiB that a feed retains", MAX_FEED_BYTES >> 20)]
    TooLarge,
    /// The entries would displace those up to `through`, which the holds of `followers` have not
    /// reached. Nothing was appended.
    #[error("the feed is full of updates that its followers have not read")]
    Held { through: FeedPosition, followers: Vec<FollowerId> },
    /// The feed is full, and the attempt to let `follower` catch up has failed with `cause`. Nothing
    /// was appended.
    #[error(
        "feed `{feed}` is full of updates that session `{follower}` has not read, and that session \
         cannot catch up: {cause}"
    )]
    FollowerBehind { feed: FeedName, follower: String, cause: String },
    /// Updates that a new session should have received were dropped before it had a hold.
    #[error("feed `{0}` dropped updates while the session was being created")]
    Overrun(FeedName),
    /// The store has no room for the entries. Nothing was appended.
    #[error("the store is full, so nothing was appended to the feed")]
    Full,
    /// The store that holds the feed could not be read or written. If updates were being appended,
    /// either all were appended or none.
    #[error("cannot access the feed in the store: {0}")]
    Store(String),
    /// The feed cannot be restored. Nothing has changed.
    #[error("feed `{0}` exists or has followers, so it was not replaced")]
    Exists(FeedName),
    /// The feed cannot be exported, because the records of `count` updates are corrupt.
    #[error("feed `{feed}` has damaged updates in the store: {count}")]
    Damaged { feed: FeedName, count: usize },
}
