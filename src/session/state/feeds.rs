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
use crate::session::solve::CostVerdict;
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
    pub(super) fn take_feed(&mut self, ApplyFeed { cursor, steps, answer }: ApplyFeed) {
        let mut end = self.stream.feeds[cursor].position;
        let (mut changes, mut positions, mut gaps) = (vec![], vec![], vec![]);
        for FeedStep { previous, position, update } in steps {
            if previous != end || update.is_none() {
                gaps.push(end);
            }
            if let Some(update) = update {
                changes.push(update);
                positions.push(position);
            }
            end = position;
        }
        let number = self.log.batches_arrived() + 1;
        self.take_changes(changes, answer);
        if self.log.batches_arrived() == number {
            self.feed.batch = Some(Batch { number, cursor, end, positions, gaps });
        }
    }

    /// Moves a cursor if its batch has its verdicts among these. Gives the cursors to be kept: all, or none.
    pub(super) fn move_cursor(&mut self, verdicts: &[CostVerdict]) -> Vec<FeedCursor> {
        let Some(batch) = &self.feed.batch else { return vec![] };
        let Some(verdicts) = self.log.verdicts_of(batch.number, verdicts) else { return vec![] };
        let cursor = &mut self.stream.feeds[batch.cursor];
        cursor.position = batch.end;
        cursor.gaps += batch.gaps.len() as u64;
        self.feed.errors.extend(batch.gaps.first().map(|after| gap(&cursor.feed, *after)));
        let decided = batch.positions.iter().zip(verdicts);
        let mut refused = decided.filter_map(|(at, verdict)| Some((at, reason_of(verdict)?)));
        // One frame for a batch, because listeners are spared none.
        if let Some((at, reason)) = refused.next() {
            let count = 1 + refused.count() as u64;
            cursor.rejected += count;
            self.feed.errors.push(refusal(&cursor.feed, count, *at, &reason));
        }
        self.feed.batch = None;
        self.stream.feeds.clone()
    }
}

fn gap(feed: &FeedName, FeedPosition(after): FeedPosition) -> FrameBody {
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

fn refusal(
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
fn reason_of(verdict: &CostVerdict) -> Option<String> {
    Some(match verdict {
        CostVerdict::Accepted { .. } | CostVerdict::Duplicate { .. } => return None,
        CostVerdict::Refused(faults) => {
            faults.first().map_or_else(String::new, ToString::to_string)
        }
        CostVerdict::NameTaken { .. } => "another update has counted under its name".to_owned(),
        CostVerdict::TooOld(_) => "it is too old to tell whether it has counted".to_owned(),
        CostVerdict::Report(refusal) => {
            let problem = Receipt::default().report_refusal(refusal.clone());
            problem.errors.into_iter().next().map_or(problem.detail, |first| first.detail)
        }
        CostVerdict::TooManyIds => "ids come faster than they can be remembered".to_owned(),
        CostVerdict::OutcomeUnknown | CostVerdict::Elsewhere(..) => {
            "it did not reach the session".to_owned()
        }
    })
}
