//! The session's side of feeds. Feed updates are queued and applied like any others.
//!
//! A cursor advances when the quantum with its batch completes, and is persisted in the same record
//! as that quantum's updates. The next owner therefore neither repeats nor skips an update.
//!
//! A feed's publisher does not retry. So if other sessions hold the memory that an update needs, the
//! cursor stops before that update, and the follower sends it again later. An update that can never
//! fit is skipped, and marks the session's solutions as a gap does.

use std::collections::BTreeSet;

use tokio::sync::oneshot;
use weir_policy::admission::Overload;
use weir_policy::ids::{FeedName, FeedPosition};
use weir_protocol::feeds::FeedCursor;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::stream::frame::{FrameBody, StreamError};
use weir_runtime::event::Event;

use crate::effect::Effect;
use crate::error::NodeError;
use crate::messages::{ApplyFeed, FeedStep};
use crate::solve::{SourcedUpdate, UpdateVerdict};
use crate::state::State;

/// The batch of updates from a feed (a shared update log) that a session is applying, and the error
/// frames about it that are not yet published.
#[derive(Default)]
pub(crate) struct PendingFeed {
    batch: Option<Batch>,
    /// Error frames about missing or rejected feed updates, to publish with the other frames of the
    /// current time slice.
    pub errors: Vec<FrameBody>,
    /// The index of each feed whose next update waits for memory. Subscribers learn of that once.
    deferred: BTreeSet<usize>,
}

struct Batch {
    /// Position of this batch of feed updates among all batches that the session has received,
    /// counted from 1. Used to find its verdicts.
    number: u64,
    /// The index of its feed among those that the session follows.
    cursor: usize,
    end: FeedPosition,
    /// The place in the feed of each update in the batch.
    places: Vec<Place>,
    /// Feed positions after which updates may be missing, because entries were skipped, lost or
    /// corrupt.
    gaps: Vec<FeedPosition>,
    deferred_to: oneshot::Sender<FeedPosition>,
}

#[derive(Clone, Copy)]
struct Place {
    position: FeedPosition,
    /// The cursor before the update, and the number of the batch's gaps up to there.
    cursor_before: FeedPosition,
    gaps_before: usize,
}

impl State {
    pub(super) fn on_feed(&mut self, request: ApplyFeed) {
        let ApplyFeed { cursor, steps, deferred_to, reply_to } = request;
        let mut end = self.stream.feeds[cursor].position;
        let mut updates = vec![];
        let mut places = vec![];
        let mut gaps = vec![];
        for FeedStep { previous, position, update } in steps {
            let place = Place { position, cursor_before: end, gaps_before: gaps.len() };
            if previous != end || update.is_none() {
                gaps.push(end);
            }
            if let Some(update) = update {
                updates.push(SourcedUpdate { is_from_feed: true, ..update });
                places.push(place);
            }
            end = position;
        }

        // The log counts the batch only if it accepts it.
        let number = self.log.batches_received() + 1;
        self.on_updates(updates, None, reply_to);
        if self.log.batches_received() == number {
            self.feed.batch = Some(Batch { number, cursor, end, places, gaps, deferred_to });
        }
    }

    /// Advances a feed's cursor if `verdicts` covers the pending batch. Returns all cursors to
    /// persist, or none if nothing moved.
    pub(super) fn advance_cursor(&mut self, verdicts: &[UpdateVerdict]) -> Vec<FeedCursor> {
        let Some(batch) = &self.feed.batch else { return vec![] };
        let Some(verdicts) = self.log.batch_verdicts(batch.number, verdicts) else { return vec![] };

        let mut batch = self.feed.batch.take().expect("it was just borrowed");
        if let Some((index, overload)) = first_deferral(verdicts) {
            let Place { position, cursor_before, gaps_before } = batch.places[index];
            self.effects.push(Effect::DeferFeed(batch.deferred_to, cursor_before));
            if self.feed.deferred.insert(batch.cursor) {
                let feed = &self.stream.feeds[batch.cursor].feed;
                self.feed.errors.push(deferral_frame(feed, position, overload));
            }
            if cursor_before == self.stream.feeds[batch.cursor].position {
                return vec![];
            }
            batch.end = cursor_before;
            batch.gaps.truncate(gaps_before);
            batch.places.truncate(index);
        } else {
            self.feed.deferred.remove(&batch.cursor);
        }

        let cursor = &mut self.stream.feeds[batch.cursor];
        cursor.position = batch.end;
        if let Some(&first_gap) = batch.gaps.first() {
            let count = batch.gaps.len() as u64;
            cursor.gaps += count;
            let session = self.id;
            let feed = cursor.feed.clone();
            self.effects.push(Effect::Record(Event::FeedGap { session, feed, count }));
            self.feed.errors.push(gap_frame(&cursor.feed, first_gap));
        }

        let decided = batch.places.iter().map(|place| &place.position).zip(verdicts);
        let is_too_large = |(_, verdict): &(_, &UpdateVerdict)| verdict.memory_overload().is_some();
        cursor.gaps += decided.clone().filter(is_too_large).count() as u64;
        let mut rejected =
            decided.filter_map(|(position, verdict)| Some((position, rejection_reason(verdict)?)));
        // Send one frame per batch, because error frames are never conflated.
        if let Some((position, reason)) = rejected.next() {
            let count = 1 + rejected.count() as u64;
            cursor.rejected += count;
            self.feed.errors.push(rejection_frame(&cursor.feed, count, *position, &reason));
        }

        self.stream.feeds.clone()
    }
}

/// Returns the index of the first update that may fit later, and the limit that keeps it out now.
fn first_deferral(verdicts: &[UpdateVerdict]) -> Option<(usize, Overload)> {
    verdicts.iter().enumerate().find_map(|(index, verdict)| {
        let overload = verdict.memory_overload().filter(|overload| !overload.is_permanent())?;
        Some((index, overload))
    })
}

fn deferral_frame(
    feed: &FeedName,
    FeedPosition(next): FeedPosition,
    overload: Overload,
) -> FrameBody {
    FrameBody::Error {
        problem: StreamError {
            kind: ProblemKind::InsufficientMemory,
            detail: format!("the update at position {next} of feed `{feed}` must wait: {overload}"),
            hint: Some("the session continues with that update once memory is free".to_owned()),
        },
    }
}

fn gap_frame(feed: &FeedName, FeedPosition(after): FeedPosition) -> FrameBody {
    FrameBody::Error {
        problem: StreamError {
            kind: ProblemKind::FeedGap,
            detail: format!("updates after position {after} of feed `{feed}` may be missing"),
            hint: Some(
                "replace the system with its current values, or open a new session".to_owned(),
            ),
        },
    }
}

fn rejection_frame(
    feed: &FeedName,
    count: u64,
    FeedPosition(first): FeedPosition,
    reason: &str,
) -> FrameBody {
    FrameBody::Error {
        problem: StreamError {
            kind: ProblemKind::FeedUpdateRejected,
            detail: format!(
                "updates rejected from feed `{feed}`: {count}; the first is at position {first}: \
                 {reason}"
            ),
            hint: Some(
                "send a corrected update directly to this session, using its `session_id`"
                    .to_owned(),
            ),
        },
    }
}

/// Returns the reason why an update was rejected, or `None` if it was applied.
fn rejection_reason(verdict: &UpdateVerdict) -> Option<String> {
    Some(match verdict {
        UpdateVerdict::Accepted { .. } | UpdateVerdict::Duplicate { .. } => return None,
        UpdateVerdict::Rejected(errors) => {
            errors.first().map_or_else(String::new, ToString::to_string)
        }
        UpdateVerdict::Network(error) => error.to_string(),
        UpdateVerdict::KeyConflict { .. } => {
            "a different update already used this idempotency key".to_owned()
        }
        UpdateVerdict::TooOld(_) => {
            "its sender has published newer values, or it is too old to check".to_owned()
        }
        // A feed carries no reports. The holders of links must not learn the names of the agents.
        UpdateVerdict::Report(_) => {
            "it edits what agents report, or its timestamp is in the future".to_owned()
        }
        UpdateVerdict::Replacement(_) => unreachable!("a feed carries no replacements"),
        UpdateVerdict::OutOfMemory(overload) => Problem::from(NodeError::from(*overload)).detail,
        UpdateVerdict::OverQuota(error) => format!("{error}; {}", error.hint()),
        UpdateVerdict::TooManyIds => "update IDs are arriving too fast to be tracked".to_owned(),
        UpdateVerdict::OutcomeUnknown | UpdateVerdict::OwnedElsewhere(..) => {
            "the update did not reach the session".to_owned()
        }
    })
}
