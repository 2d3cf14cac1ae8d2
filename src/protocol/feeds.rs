//! Feeds as clients name them, and how far a session has read one. The log of a feed is `runtime::feed_log`'s.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{FeedName, FeedPosition};
use crate::protocol::json::{JsonReader, SyntaxError};

/// Most feeds that one session follows.
pub const MAX_FEEDS_PER_SESSION: usize = 8;
/// Most edits of an update of a feed: about 1 MB in its log.
pub const MAX_FEED_EDITS: usize = 1 << 15;

/// How far a session has read a feed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FeedCursor {
    pub feed: FeedName,
    pub position: FeedPosition,
    /// Updates of the feed that the session has refused.
    pub rejected: u64,
    /// How often updates may have been lost before the session read them.
    pub gaps: u64,
}

/// Reads the name that is next; none, and a fault, if it is no name of a feed.
///
/// # Errors
/// The text is no JSON.
pub fn read_feed(reader: &mut JsonReader<'_>) -> Result<Option<FeedName>, SyntaxError> {
    let found = reader.describe()?;
    let Some(text) = reader.string("the name of a feed")? else { return Ok(None) };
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

/// Reads the option `feeds`, each name once. In an address each parameter adds one name; an array in a body replaces
/// them. The node sets the positions.
///
/// # Errors
/// The text is no JSON.
pub fn read_feeds(
    reader: &mut JsonReader<'_>,
    cursors: &mut Vec<FeedCursor>,
) -> Result<(), SyntaxError> {
    let is_in_query = reader.pointer().starts_with('?');
    if !is_in_query {
        cursors.clear();
    }
    let followed = cursors.len();
    // A name that comes twice is followed once. It counts twice towards the limit, as in the schema.
    let mut add = |reader: &mut JsonReader<'_>, count: usize| {
        match read_feed(reader)? {
            None => {}
            Some(_) if count >= MAX_FEEDS_PER_SESSION => {
                reader.push_error(format!("at most {MAX_FEEDS_PER_SESSION} feeds"), "one more")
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
        false => reader.array("an array of names of feeds", add).map(drop),
    }
}
