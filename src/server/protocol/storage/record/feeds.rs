//! The records of feeds: an update in a feed's log, and a batch in a standalone server's journal.
//! Also a session's position in a feed.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;
use weir_policy::access::Tenant;
use weir_policy::formats::Feature;
use weir_policy::ids::{FeedName, FeedPosition, SessionId, SessionName, UpdateSource};
use weir_solver::Update;

use super::envelope::{
    Header, KIND_FEED_BATCH, KIND_FEED_UPDATE, decode_record, encode_record, has_earlier_format,
};
use super::updates::StoredUpdate;
use super::{RecordError, earlier};
use crate::feeds::{FeedCursor, FollowerId, Hold};

/// A change of a feed's entries and holds, and the feed's state after it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedBatch {
    pub tenant: Tenant,
    pub feed: FeedName,
    pub head: FeedPosition,
    /// Whether the feed is a tombstone, which has a head but no entries.
    pub is_deleted: bool,
    /// Time of the write, in microseconds since the Unix epoch.
    pub written_at: u64,
    pub entries: Vec<FeedEntry>,
    /// The holds that were added or advanced.
    pub holds: Vec<Hold>,
    /// The followers whose holds were then removed.
    pub released: Vec<FollowerId>,
    /// Whether the feed is from format 16, and its followers may still lack holds.
    pub has_unknown_followers: bool,
    /// Whether earlier records of the feed were damaged, and it has not been deleted since.
    pub was_damaged: bool,
}

/// An update in a [`FeedBatch`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedEntry {
    pub previous: FeedPosition,
    pub position: FeedPosition,
    /// Digest of the update's idempotency key.
    pub key: u128,
    pub content_digest: u64,
    /// The result of [`feed_update_to_bytes`].
    pub record: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
struct StoredBatch<'a> {
    tenant: &'a str,
    feed: &'a str,
    head: u64,
    is_deleted: bool,
    written_at: u64,
    entries: Vec<StoredEntry<'a>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    holds: Vec<StoredHold<'a>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    released: Vec<StoredFollower<'a>>,
    #[serde(default)]
    has_unknown_followers: bool,
    #[serde(default, skip_serializing_if = "crate::json::is_default")]
    was_damaged: bool,
}

#[derive(Serialize, Deserialize)]
struct StoredHold<'a> {
    #[serde(borrow)]
    follower: StoredFollower<'a>,
    position: u64,
}

#[derive(Serialize, Deserialize)]
struct StoredFollower<'a> {
    session: u128,
    name: &'a str,
}

#[derive(Serialize, Deserialize)]
struct StoredEntry<'a> {
    previous: u64,
    position: u64,
    key: u128,
    digest: u64,
    #[serde(borrow)]
    record: &'a Bytes,
}

#[derive(Serialize, Deserialize)]
pub(super) struct StoredCursor<'a> {
    feed: &'a str,
    position: u64,
    rejected: u64,
    gaps: u64,
}

impl FeedBatch {
    /// Encodes the batch as one record. O(bytes).
    pub fn to_bytes(&self) -> Vec<u8> {
        let Self {
            tenant,
            feed,
            head,
            is_deleted,
            written_at,
            entries,
            holds,
            released,
            has_unknown_followers,
            was_damaged,
        } = self;
        let stored = StoredBatch {
            tenant: tenant.as_str(),
            feed: feed.as_str(),
            head: head.0,
            is_deleted: *is_deleted,
            written_at: *written_at,
            entries: entries.iter().map(StoredEntry::new).collect(),
            holds: holds.iter().map(StoredHold::new).collect(),
            released: released.iter().map(StoredFollower::new).collect(),
            has_unknown_followers: *has_unknown_followers,
            was_damaged: *was_damaged,
        };
        let entry_bytes: usize = entries.iter().map(|entry| entry.record.len() + 96).sum();
        encode_record(KIND_FEED_BATCH, &Header::default(), &stored, entry_bytes + 256)
    }

    /// Decodes a record written by [`to_bytes`](Self::to_bytes). O(bytes).
    ///
    /// # Errors
    /// See [`RecordError`].
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, RecordError> {
        if has_earlier_format(bytes) {
            return earlier::decode_feed_batch(bytes);
        }
        let (_, stored): (_, StoredBatch<'_>) = decode_record(KIND_FEED_BATCH, None, bytes)?;
        Ok(Self {
            tenant: Tenant::new(stored.tenant),
            feed: parse_feed_name(stored.feed)?,
            head: FeedPosition(stored.head),
            is_deleted: stored.is_deleted,
            written_at: stored.written_at,
            entries: stored.entries.into_iter().map(StoredEntry::decode).collect(),
            holds: stored.holds.iter().map(StoredHold::decode).collect::<Result<_, _>>()?,
            released: stored
                .released
                .iter()
                .map(StoredFollower::decode)
                .collect::<Result<_, _>>()?,
            has_unknown_followers: stored.has_unknown_followers,
            was_damaged: stored.was_damaged,
        })
    }
}

impl<'a> StoredEntry<'a> {
    fn new(entry: &'a FeedEntry) -> Self {
        let &FeedEntry { previous, position, key, content_digest, ref record } = entry;
        let record = Bytes::new(record);
        Self { previous: previous.0, position: position.0, key, digest: content_digest, record }
    }

    fn decode(self) -> FeedEntry {
        FeedEntry {
            previous: FeedPosition(self.previous),
            position: FeedPosition(self.position),
            key: self.key,
            content_digest: self.digest,
            record: self.record.to_vec(),
        }
    }
}

impl<'a> StoredHold<'a> {
    fn new(hold: &'a Hold) -> Self {
        Self { follower: StoredFollower::new(&hold.follower), position: hold.position.0 }
    }

    fn decode(&self) -> Result<Hold, RecordError> {
        Ok(Hold { follower: self.follower.decode()?, position: FeedPosition(self.position) })
    }
}

impl<'a> StoredFollower<'a> {
    fn new(follower: &'a FollowerId) -> Self {
        Self { session: follower.session.bits(), name: follower.name.as_str() }
    }

    fn decode(&self) -> Result<FollowerId, RecordError> {
        let name = SessionName::try_from(self.name.to_owned()).map_err(RecordError::malformed)?;
        Ok(FollowerId { session: SessionId::from_bits(self.session), name })
    }
}

impl<'a> StoredCursor<'a> {
    pub(super) fn new(cursor: &'a FeedCursor) -> Self {
        let &FeedCursor { ref feed, position, rejected, gaps } = cursor;
        Self { feed: feed.as_str(), position: position.0, rejected, gaps }
    }

    pub(super) fn decode(self) -> Result<FeedCursor, RecordError> {
        let Self { feed, position, rejected, gaps } = self;
        let feed = parse_feed_name(feed)?;
        Ok(FeedCursor { feed, position: FeedPosition(position), rejected, gaps })
    }
}

/// Encodes an update as an entry of a feed's log. O(edits).
pub fn feed_update_to_bytes(delta: &Update, source: Option<&UpdateSource>) -> Vec<u8> {
    let stored = StoredUpdate::new(delta, source);
    let header = Header::default().requiring(delta.input_edits().map(|_| Feature::Inputs));
    encode_record(KIND_FEED_UPDATE, &header, &stored, 17 * delta.len() + 128)
}

/// Decodes a record written by [`feed_update_to_bytes`]. O(edits).
///
/// # Errors
/// See [`RecordError`].
pub fn feed_update_from_bytes(bytes: &[u8]) -> Result<(Update, Option<UpdateSource>), RecordError> {
    let update = if has_earlier_format(bytes) {
        earlier::decode_feed_update(bytes)?
    } else {
        let (_, stored): (_, StoredUpdate<'_>) = decode_record(KIND_FEED_UPDATE, None, bytes)?;
        stored.decode()?
    };
    Ok((Arc::unwrap_or_clone(update.delta), update.source))
}

pub(super) fn parse_feed_name(name: &str) -> Result<FeedName, RecordError> {
    FeedName::try_from(name.to_owned()).map_err(RecordError::malformed)
}
