//! Acknowledgements of updates that are published to a feed.

use weir_node::FeedReceipt;
use weir_protocol::costs::{CostOutcome, Receipt};
use weir_protocol::problem::{Problem, ProblemKind};
use weir_session::error::NodeError;
use weir_store::feed_log::{AppendOutcome, FeedError};

/// Returns the outcome to report to the client for the update at `index` in a batch that was
/// published to a feed (a named stream of updates that sessions follow).
pub(crate) fn feed_outcome(
    receipt: &Receipt,
    index: usize,
    result: &Result<FeedReceipt, NodeError>,
) -> CostOutcome {
    let (verdict, persistence) = match result {
        Ok(FeedReceipt { verdicts, persistence }) => (verdicts.get(index), *persistence),
        Err(error) => return CostOutcome::Rejected(Box::new(error.clone().into())),
    };
    let problem = match verdict {
        Some(&Ok(AppendOutcome::Accepted(position))) => {
            return CostOutcome::Published(position, persistence);
        }
        Some(&Ok(AppendOutcome::Duplicate(position))) => {
            return CostOutcome::AlreadyPublished(position, persistence);
        }
        Some(&Ok(AppendOutcome::Conflict(position))) => receipt.feed_key_conflict(position),
        Some(Err(NodeError::Feed(error @ FeedError::Store(_)))) => {
            Problem { detail: error.to_string(), ..NodeError::InDoubt.into() }
        }
        Some(Err(error)) => error.clone().into(),
        None => Problem::new(
            ProblemKind::Internal,
            "the feed returned no result for this update; please report this bug",
        ),
    };
    CostOutcome::Rejected(Box::new(problem))
}
