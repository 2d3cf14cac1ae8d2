//! Parsing of feed names, the list of feeds, and a session's cursor in a feed. The feed's log is in
//! `runtime::feed_log`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{FeedName, FeedPosition};
use crate::protocol::json::{JsonReader, SyntaxError};

/// Maximum number of feeds (named logs of updates that several sessions share) that one session can
/// follow.
pub const MAX_FEEDS_PER_SESSION: usize = 8;
/// Maximum number of edits in a feed update, which corresponds to about 1 MB in the feed's log.
pub const MAX_FEED_EDITS: usize = 1 << 15;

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

/// Reads a feed name. If it is invalid, records a field error and returns `None`.
///
/// # Errors
/// Fails on malformed JSON.
pub fn read_feed(reader: &mut JsonReader<'_>) -> Result<Option<FeedName>, SyntaxError> {
    let found = reader.describe()?;
    let Some(text) = reader.string("a feed name")? else { return Ok(None) };
    let name = FeedName::new(&text);
    if name.is_none() {
        let max_bytes = FeedName::MAX_LEN;
        reader.push_error(
            format!("a name of 1 to {max_bytes} ASCII letters, digits, `_`, `-` or `.`"),
            found,
        );
    }
    Ok(name)
}

/// Reads the `feeds` option into `cursors`, dropping duplicates. Each query parameter adds one
/// feed, whereas an array in the body replaces the list. The node sets the positions later.
///
/// # Errors
/// Fails on malformed JSON.
pub fn read_feeds(
    reader: &mut JsonReader<'_>,
    cursors: &mut Vec<FeedCursor>,
) -> Result<(), SyntaxError> {
    let is_in_query = reader.pointer().starts_with('?');
    if !is_in_query {
        cursors.clear();
    }
    let followed = cursors.len();
    // A duplicate is followed once but counts twice toward the limit, to match the schema.
    let mut add = |reader: &mut JsonReader<'_>, count: usize| {
        match read_feed(reader)? {
            None => {}
            Some(_) if count >= MAX_FEEDS_PER_SESSION => {
                reader.push_error(format!("at most {MAX_FEEDS_PER_SESSION} feeds"), "more")
            }
            Some(feed) if cursors.iter().any(|it| it.feed == feed) => {}
            Some(feed) => {
                cursors.push(FeedCursor { feed, position: FeedPosition(0), rejected: 0, gaps: 0 })
            }
        }
        Ok(())
    };
    match is_in_query {
        true => add(reader, followed),
        false => reader.array("an array of feed names", add).map(drop),
    }
}
