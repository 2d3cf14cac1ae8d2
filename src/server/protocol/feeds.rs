//! The list of feeds, and a session's cursor in a feed and hold on it. The feed's log is in
//! `runtime::feed_log`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::ids::{FeedName, FeedPosition, SessionId, SessionName};

/// Maximum number of feeds (named logs of updates that several sessions share) that one session can
/// follow.
pub(crate) const MAX_FEEDS_PER_SESSION: usize = 8;
/// Maximum number of edits in a feed update, which corresponds to about 1 MB in the feed's log.
pub(crate) const MAX_FEED_EDITS: usize = 1 << 15;

/// How far a session has read in a feed (a named log of updates that several sessions share), with
/// counts of rejected updates and possible losses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FeedCursor {
    pub feed: FeedName,
    pub position: FeedPosition,
    /// Number of updates from the feed that the session rejected.
    pub rejected: u64,
    /// Number of times that updates may have been lost before the session read them. Replacing the
    /// system resets it.
    pub gaps: u64,
}

/// A session that follows a feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FollowerId {
    pub session: SessionId,
    /// The `session_id` that clients see, so that an error can name even an unreadable session.
    pub name: SessionName,
}

/// A follower's claim on the updates of a feed after `position`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hold {
    pub follower: FollowerId,
    pub position: FeedPosition,
}

/// The feeds of a tenant, ordered by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct FeedList {
    pub feeds: Vec<FeedSummary>,
}

/// The name, latest position and size of a feed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub struct FeedSummary {
    pub feed: FeedName,
    /// The feed's latest position. A session at this position has read all of its updates.
    pub position: FeedPosition,
    /// Size of the retained updates, as counted toward the limits.
    pub bytes: u64,
}
