//! Updates from feeds, as a session sees them. They wait and count like all changes.
//!
//! A cursor moves when its batch is back from a quantum, and is kept in one record with the updates of that quantum.
//! So the next owner neither repeats nor skips an update.

use crate::ids::{FeedName, FeedPosition};
use crate::protocol::costs::Receipt;
use crate::protocol::feeds::FeedCursor;
use crate::protocol::frame::{FrameBody, StreamError};
use crate::protocol::problem::ProblemKind;
use crate::session::messages::{ApplyFeed, FeedStep};
use crate::session::solve::UpdateVerdict;
use crate::session::state::State;

/// What a session has read of its feeds and not finished with.
#[derive(Default)]
pub struct PendingFeed {
    batch: Option<Batch>,
    /// What listeners are told with the frames of the present quantum.
    pub errors: Vec<FrameBody>,
}

struct Batch {
    /// Its number in the log of changes.
    number: u64,
    cursor: usize,
    end: FeedPosition,
    /// Those of its updates.
    positions: Vec<FeedPosition>,
    /// After each of these positions something may be missing.
    gaps: Vec<FeedPosition>,
}

impl State {
    pub(super) fn on_feed(&mut self, ApplyFeed { cursor, steps, reply_to }: ApplyFeed) {
        let mut end = self.stream.feeds[cursor].position;
        let (mut updates, mut positions, mut gaps) = (vec![], vec![], vec![]);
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
        let number = self.log.batches_received() + 1;
        self.on_updates(updates, reply_to);
        if self.log.batches_received() == number {
            self.feed.batch = Some(Batch { number, cursor, end, positions, gaps });
        }
    }

    /// Moves a cursor if its batch has its verdicts among these. Gives the cursors to be kept: all, or none.
    pub(super) fn advance_cursor(&mut self, verdicts: &[UpdateVerdict]) -> Vec<FeedCursor> {
        let Some(batch) = &self.feed.batch else { return vec![] };
        let Some(verdicts) = self.log.batch_verdicts(batch.number, verdicts) else { return vec![] };
        let cursor = &mut self.stream.feeds[batch.cursor];
        cursor.position = batch.end;
        cursor.gaps += batch.gaps.len() as u64;
        self.feed.errors.extend(batch.gaps.first().map(|after| gap_frame(&cursor.feed, *after)));
        let decided = batch.positions.iter().zip(verdicts);
        let mut rejected =
            decided.filter_map(|(position, verdict)| Some((position, rejection_reason(verdict)?)));
        // One frame for a batch, because listeners are spared none.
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
            detail: format!("updates of the feed `{feed}` after position {after} may be missing"),
            hint: Some(
                "set the entries that the feed changes, or open the session anew".to_owned(),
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
                "{count} of the updates of the feed `{feed}` did not count; the first at position {first}: {reason}"
            ),
            hint: Some("send this session a change that fits it, by its `session_id`".to_owned()),
        },
    }
}

/// Why an update does not count; none if it does.
fn rejection_reason(verdict: &UpdateVerdict) -> Option<String> {
    Some(match verdict {
        UpdateVerdict::Accepted { .. } | UpdateVerdict::Duplicate { .. } => return None,
        UpdateVerdict::Rejected(errors) => {
            errors.first().map_or_else(String::new, ToString::to_string)
        }
        UpdateVerdict::KeyConflict { .. } => "another update has counted under its name".to_owned(),
        UpdateVerdict::TooOld(_) => "it is too old to tell whether it has counted".to_owned(),
        UpdateVerdict::Report(error) => {
            let problem = Receipt::default().report_problem(error.clone());
            problem.errors.into_iter().next().map_or(problem.detail, |first| first.detail)
        }
        UpdateVerdict::TooManyIds => "ids come faster than they can be remembered".to_owned(),
        UpdateVerdict::OutcomeUnknown | UpdateVerdict::OwnedElsewhere(..) => {
            "it did not reach the session".to_owned()
        }
    })
}
