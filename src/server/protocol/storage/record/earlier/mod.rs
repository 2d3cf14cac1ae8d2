//! Reads the records of formats 12 and 16. A session leaves them with its next checkpoint.
//!
//! Format 12 differs only in that it lacks the membership of agents, and three options.
//!
//! Their payloads are encoded with postcard, which stores no names. The order of all fields and
//! variants in this folder is therefore part of the format, and must never change.

mod agents;
mod network;
mod session;
mod updates;

use std::collections::BTreeMap;

use serde::Deserialize;
pub(super) use session::decode_session;
pub(super) use updates::{decode_feed_update, decode_updates};
use weir_policy::access::Tenant;
use weir_policy::ids::{FeedPosition, FrameSequence, PublicKey, SessionId};
use weir_policy::roster::Roster;

use super::envelope::{KIND_CLOSE, KIND_FEED_BATCH, KIND_ROSTER, VERSION_OFFSET, checked_payload};
use super::feeds::parse_feed_name;
use super::{FeedBatch, FeedEntry, RecordError};
use crate::feeds::FeedCursor;

const FORMAT_12: u8 = 12;
const FORMAT_16: u8 = 16;
pub(super) const FORMATS: [u8; 2] = [FORMAT_12, FORMAT_16];

#[derive(Deserialize)]
struct OldBatch<'a> {
    tenant: &'a str,
    feed: &'a str,
    head: u64,
    is_deleted: bool,
    written_at: u64,
    entries: Vec<OldEntry<'a>>,
}

#[derive(Deserialize)]
struct OldEntry<'a> {
    previous: u64,
    position: u64,
    key: u128,
    content_digest: u64,
    record: &'a [u8],
}

#[derive(Deserialize)]
struct OldCursor {
    feed: String,
    position: u64,
    rejected: u64,
    gaps: u64,
}

pub(super) fn decode_close_marker(
    session: SessionId,
    bytes: &[u8],
) -> Result<FrameSequence, RecordError> {
    let (found, last_frame) = decode(KIND_CLOSE, bytes)?;
    check_session(session, found)?;
    Ok(FrameSequence(last_frame))
}

pub(super) fn decode_roster(bytes: &[u8]) -> Result<Roster, RecordError> {
    let agents: BTreeMap<String, [u8; 32]> = decode(KIND_ROSTER, bytes)?;
    Ok(Roster(agents.into_iter().map(|(name, key)| (name, PublicKey(key))).collect()))
}

pub(super) fn decode_feed_batch(bytes: &[u8]) -> Result<FeedBatch, RecordError> {
    let batch: OldBatch<'_> = decode(KIND_FEED_BATCH, bytes)?;
    let entries = batch.entries.into_iter().map(|entry| FeedEntry {
        previous: FeedPosition(entry.previous),
        position: FeedPosition(entry.position),
        key: entry.key,
        content_digest: entry.content_digest,
        record: entry.record.to_vec(),
    });
    Ok(FeedBatch {
        tenant: Tenant::new(batch.tenant),
        feed: parse_feed_name(batch.feed)?,
        head: FeedPosition(batch.head),
        is_deleted: batch.is_deleted,
        written_at: batch.written_at,
        entries: entries.collect(),
        holds: vec![],
        released: vec![],
        has_unknown_followers: true,
        was_damaged: false,
    })
}

fn decode_cursors(cursors: Vec<OldCursor>) -> Result<Vec<FeedCursor>, RecordError> {
    let decode = |OldCursor { feed, position, rejected, gaps }| {
        let feed = parse_feed_name(&feed)?;
        Ok(FeedCursor { feed, position: FeedPosition(position), rejected, gaps })
    };
    cursors.into_iter().map(decode).collect()
}

fn is_format_12(record: &[u8]) -> bool {
    record.get(VERSION_OFFSET) == Some(&FORMAT_12)
}

fn decode<'a, Payload: Deserialize<'a>>(
    kind: u8,
    record: &'a [u8],
) -> Result<Payload, RecordError> {
    let format = if is_format_12(record) { FORMAT_12 } else { FORMAT_16 };
    let decoded = postcard::take_from_bytes(checked_payload(format, kind, record)?);
    match decoded.map_err(RecordError::malformed)? {
        (payload, []) => Ok(payload),
        (_, rest) => Err(RecordError::Malformed(format!("trailing bytes: {}", rest.len()))),
    }
}

fn check_session(expected: SessionId, found: u128) -> Result<(), RecordError> {
    if found == expected.bits() { Ok(()) } else { Err(RecordError::WrongKindOrSession) }
}

fn convert_all<Old, New: From<Old>>(items: Vec<Old>) -> Vec<New> {
    items.into_iter().map(New::from).collect()
}
