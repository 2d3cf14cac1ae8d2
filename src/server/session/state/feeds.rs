//! The session's side of feeds. Feed updates are queued and applied like any others.
//!
//! A cursor advances when the quantum with its batch completes, and is persisted in the same record
//! as that quantum's updates. The next owner therefore neither repeats nor skips an update.

use weir_policy::ids::{FeedName, FeedPosition};
use weir_protocol::feeds::FeedCursor;
use weir_protocol::problem::ProblemKind;
use weir_protocol::stream::frame::{FrameBody, StreamError};
use weir_runtime::event::Event;

use crate::effect::Effect;
use crate::messages::{ApplyFeed, FeedStep};
use crate::solve::UpdateVerdict;
use crate::state::State;

/// The batch of updates from a feed (a shared update log) that a session is applying, and the error
/// frames about it that are not yet published.
#[derive(Default)]
pub(crate) struct PendingFeed {
    batch: Option<Batch>,
    /// Error frames about missing or rejected feed updates, to publish with the other frames of the
    /// current time slice.
    pub errors: Vec<FrameBody>,
}

struct Batch {
    /// Position of this batch of feed updates among all batches that the session has received,
    /// counted from 1. Used to find its verdicts.
    number: u64,
    /// The index of its feed among those that the session follows.
    cursor: usize,
    end: FeedPosition,
    /// For each update in the batch, its position in the feed that it was read from, for reporting
    /// rejections.
    positions: Vec<FeedPosition>,
    /// Feed positions after which updates may be missing, because entries were skipped, lost or
    /// corrupt.
    gaps: Vec<FeedPosition>,
}

impl State {
    pub(super) fn on_feed(&mut self, ApplyFeed { cursor, steps, reply_to }: ApplyFeed) {
        let mut end = self.stream.feeds[cursor].position;
        let mut updates = vec![];
        let mut positions = vec![];
        let mut gaps = vec![];
        for FeedStep { previous, position, update } in steps {
            if previous != end || update.is_none() {
                gaps.push(end);
            }
            if let Some(update) = update {
                updates.push(update);
                positions.push(position);
            }
            end = position;
        }

        // The log counts the batch only if it accepts it.
        let number = self.log.batches_received() + 1;
        self.on_updates(updates, None, reply_to);
        if self.log.batches_received() == number {
            self.feed.batch = Some(Batch { number, cursor, end, positions, gaps });
        }
    }

    /// Advances a feed's cursor if `verdicts` covers the pending batch. Returns all cursors to
    /// persist, or none if nothing moved.
    pub(super) fn advance_cursor(&mut self, verdicts: &[UpdateVerdict]) -> Vec<FeedCursor> {
        let Some(batch) = &self.feed.batch else { return vec![] };
        let Some(verdicts) = self.log.batch_verdicts(batch.number, verdicts) else { return vec![] };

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

        let decided = batch.positions.iter().zip(verdicts);
        let mut rejected =
            decided.filter_map(|(position, verdict)| Some((position, rejection_reason(verdict)?)));
        // Send one frame per batch, because error frames are never conflated.
        if let Some((position, reason)) = rejected.next() {
            let count = 1 + rejected.count() as u64;
            cursor.rejected += count;
            self.feed.errors.push(rejection_frame(&cursor.feed, count, *position, &reason));
        }

        self.feed.batch = None;
        self.stream.feeds.clone()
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
        UpdateVerdict::TooOld(_) => "the update is too old to check for duplicates".to_owned(),
        // A feed carries no reports. The holders of links must not learn the names of the agents.
        UpdateVerdict::Report(_) => "it edits an entry of `b` that agents report".to_owned(),
        UpdateVerdict::Replacement(_) => {
            unreachable!("a feed carries no replacements, and may grow a system up to the limit")
        }
        UpdateVerdict::OverQuota(error) => format!("{error}; {}", error.hint()),
        UpdateVerdict::TooManyIds => "update IDs are arriving too fast to be tracked".to_owned(),
        UpdateVerdict::OutcomeUnknown | UpdateVerdict::OwnedElsewhere(..) => {
            "the update did not reach the session".to_owned()
        }
    })
}
