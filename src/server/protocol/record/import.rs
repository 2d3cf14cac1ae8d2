//! Decoding of a session record from a client. Anyone can compute its checksum, so it must meet the
//! limits that the parsers of requests enforce.

use std::collections::BTreeSet;

use postcard::de_flavors::{Flavor, Slice};

use super::{
    Checkpoint, KIND_SESSION, RecordError, SessionRecord, checked_payload, decode_payload,
};
use crate::ids::FeedName;
use crate::protocol::costs::MAX_NAME_BYTES;
use crate::protocol::feeds::MAX_FEEDS_PER_SESSION;
use crate::protocol::stream_options::MAX_TIME_BUDGET;

/// The media type of an exported session.
pub const EXPORT_MEDIA_TYPE: &str = "application/x-weir-session";
/// Maximum memory for importing one byte of a record, apart from the record itself.
pub const MAX_IMPORT_EXPANSION: u64 = 16;
/// The same for usual systems. Sparse matrices and grids, with or without names, took 2.8 to 4.0.
pub const USUAL_IMPORT_EXPANSION: u64 = 4;
/// Minimum size of a record for each of its strings and floats. Without it, a list of empty strings
/// would expand 24 times before it is validated.
const MIN_BYTES_PER_VALUE: usize = 6;

impl SessionRecord {
    /// Decodes and validates an exported session, and resets what applied only to its former server.
    /// Building its solver validates the values of the system. O(bytes).
    ///
    /// # Errors
    /// See [`RecordError`].
    pub fn from_export(bytes: &[u8]) -> Result<Self, RecordError> {
        let payload = Slice::new(checked_payload(KIND_SESSION, bytes)?);
        let values_left = 1_024 + bytes.len() / MIN_BYTES_PER_VALUE;
        let mut record = Self::decode(decode_payload(LimitedReader { payload, values_left })?)?;
        let Self { stream, checkpoint, .. } = &mut record;
        // These concern only the stream of the session's creator.
        (stream.follow, stream.flush_interval, stream.linger) = (None, None, None);
        for cursor in &mut stream.feeds {
            (cursor.rejected, cursor.gaps) = (0, cursor.gaps.min(1));
        }
        checkpoint.accepted.reset_versions();
        checkpoint.reports.reset_versions();
        match record.invalid_part() {
            Some(part) => Err(RecordError::Malformed(format!("invalid {part}"))),
            None => Ok(record),
        }
    }

    fn invalid_part(&self) -> Option<&'static str> {
        let Self { options, stream, checkpoint: Checkpoint { x, accepted, reports, .. }, .. } =
            self;
        let feeds = stream.feeds.iter().take(MAX_FEEDS_PER_SESSION);
        let feeds = BTreeSet::from_iter(feeds.filter_map(|it| FeedName::new(it.feed.as_str())));
        // The sender of a feed update is prefixed with the padded name of the feed.
        let max_sender_bytes = 2 * MAX_NAME_BYTES + 1;
        let checks = [
            ("solver options", options.errors().is_empty()),
            ("session options", stream.live && stream.check(x.len()).is_ok()),
            ("name", stream.name.is_none_or(|name| name.as_internal_id().is_none())),
            ("time budget", stream.time_budget <= Some(MAX_TIME_BUDGET)),
            ("swarm agreement", stream.swarm_agreement.is_none_or(|it| it > 0.0 && it <= 1.0)),
            ("feeds", feeds.len() == stream.feeds.len()),
            ("`x`", x.iter().all(|value| value.is_finite())),
            ("idempotency keys", accepted.senders().all(|name| name.len() <= max_sender_bytes)),
            ("agent reports", reports.is_valid(x.len(), MAX_NAME_BYTES)),
        ];
        checks.into_iter().find(|(_, is_valid)| !is_valid).map(|(part, _)| part)
    }
}

/// A reader that fails after a number of strings and floats.
struct LimitedReader<'a> {
    payload: Slice<'a>,
    values_left: usize,
}

impl<'a> Flavor<'a> for LimitedReader<'a> {
    type Remainder = &'a [u8];
    type Source = &'a [u8];

    fn pop(&mut self) -> postcard::Result<u8> {
        self.payload.pop()
    }

    fn try_take_n(&mut self, bytes: usize) -> postcard::Result<&'a [u8]> {
        self.values_left =
            self.values_left.checked_sub(1).ok_or(postcard::Error::DeserializeBadEncoding)?;
        self.payload.try_take_n(bytes)
    }

    fn finalize(self) -> postcard::Result<&'a [u8]> {
        self.payload.finalize()
    }
}
