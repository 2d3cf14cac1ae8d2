//! The session's side of feeds. Feed updates are queued and applied like any others.
//!
//! A cursor advances past the updates of each quantum, and is persisted in the same record as
//! they are. The next owner therefore neither repeats nor skips an update.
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
use crate::messages::{ApplyFeed, ApplyUpdates, FeedStep};
use crate::solve::{SourcedUpdate, UpdateVerdict};
use crate::state::State;
use crate::update_log::first_deferral;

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
    /// The part that has no verdicts yet.
    remaining: Span,
    deferred_to: oneshot::Sender<FeedPosition>,
}

/// Consecutive entries of a feed.
struct Span {
    end: FeedPosition,
    /// The place in the feed of each update.
    places: Vec<Place>,
    /// Feed positions after which updates may be missing, because entries were skipped, lost or
    /// corrupt.
    gaps: Vec<FeedPosition>,
}

impl Span {
    /// Removes and returns the part before the update with this `index`, or all if there is none.
    fn take_before(&mut self, index: usize) -> Self {
        let next = self.places.get(index);
        let end = next.map_or(self.end, |next| next.cursor_before);
        let gap_count = next.map_or(self.gaps.len(), |next| next.gaps_before);
        let places = self.places.drain(..index).collect();
        for place in &mut self.places {
            place.gaps_before -= gap_count;
        }
        Self { end, places, gaps: self.gaps.drain(..gap_count).collect() }
    }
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
        if self.enqueue_updates(ApplyUpdates { updates, span: None, reply_to }) {
            self.request_quantum();
        }
        if self.log.batches_received() == number {
            self.feed.batch =
                Some(Batch { number, cursor, remaining: Span { end, places, gaps }, deferred_to });
        }
    }

    /// Advances a feed's cursor past those updates of the pending batch that have `verdicts`. Returns
    /// all cursors to persist, or none if nothing moved.
    pub(super) fn advance_cursor(&mut self, verdicts: &[UpdateVerdict]) -> Vec<FeedCursor> {
        let Some(batch) = &self.feed.batch else { return vec![] };
        let Some(verdicts) = self.log.batch_verdicts(batch.number, verdicts) else { return vec![] };
        if verdicts.is_empty() && !batch.remaining.places.is_empty() {
            return vec![];
        }

        let mut batch = self.feed.batch.take().expect("it was just borrowed");
        let feed_index = batch.cursor;
        let deferral = first_deferral(verdicts);
        let done = batch.remaining.take_before(deferral.map_or(verdicts.len(), |(index, _)| index));
        if let Some((_, overload)) = deferral {
            self.effects.push(Effect::DeferFeed(batch.deferred_to, done.end));
            if self.feed.deferred.insert(feed_index) {
                let feed = &self.stream.feeds[feed_index].feed;
                let position = batch.remaining.places[0].position;
                self.feed.errors.push(deferral_frame(feed, position, overload));
            }
            if done.end == self.stream.feeds[feed_index].position {
                return vec![];
            }
        } else {
            self.feed.deferred.remove(&feed_index);
            self.feed.batch = Some(batch).filter(|batch| !batch.remaining.places.is_empty());
        }

        let cursor = &mut self.stream.feeds[feed_index];
        cursor.position = done.end;
        if let Some(&first_gap) = done.gaps.first() {
            let count = done.gaps.len() as u64;
            cursor.gaps += count;
            let session = self.id;
            let feed = cursor.feed.clone();
            self.effects.push(Effect::Record(Event::FeedGap { session, feed, count }));
            self.feed.errors.push(gap_frame(&cursor.feed, first_gap));
        }

        let decided = done.places.iter().map(|place| &place.position).zip(verdicts);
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
