//! Acknowledgements of updates that are published to a feed.

use weir_node::FeedReceipt;
use weir_protocol::costs::{CostOutcome, Receipt};
use weir_protocol::problem::{Problem, ProblemKind};
use weir_runtime::feed_log::{AppendOutcome, FeedError};
use weir_session::error::NodeError;

/// Returns the outcome to report to the client for the update at `index` in a batch that was
/// published to a feed (a named stream of updates that sessions follow).
pub(crate) fn feed_outcome(
    receipt: &Receipt,
    index: usize,
    result: &Result<FeedReceipt, NodeError>,
) -> CostOutcome {
    let problem = match result {
        Ok(FeedReceipt { verdicts, persistence }) => match verdicts.get(index).copied() {
            Some(AppendOutcome::Accepted(position)) => {
                return CostOutcome::Published(position, *persistence);
            }
            Some(AppendOutcome::Duplicate(position)) => {
                return CostOutcome::AlreadyPublished(position, *persistence);
            }
            Some(AppendOutcome::Conflict(position)) => receipt.feed_key_conflict(position),
            None => Problem::new(
                ProblemKind::Internal,
                "the feed returned no result for this update; please report this bug",
            ),
        },
        Err(NodeError::Feed(error @ FeedError::Store(_))) => {
            Problem { detail: error.to_string(), ..NodeError::InDoubt.into() }
        }
        Err(error) => error.clone().into(),
    };
    CostOutcome::Rejected(Box::new(problem))
}
