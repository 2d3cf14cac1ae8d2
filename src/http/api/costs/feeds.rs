//! What the sender of an update of a feed is told.

use crate::http::error::HttpProblem;
use crate::node::{NodeError, Published};
use crate::protocol::costs::{CostAnswer, Receipt};
use crate::protocol::problem::{Problem, ProblemKind};
use crate::runtime::feed_log::{FeedFault, FeedVerdict};
use crate::session::messages::CostsUnavailable;

/// The answer to the update that stood `at` this place of its batch.
pub fn answer(
    receipt: &Receipt,
    at: usize,
    published: &Result<Published, NodeError>,
) -> CostAnswer {
    let problem = match published {
        Ok(Published { verdicts, standing }) => match verdicts.get(at).copied() {
            Some(FeedVerdict::Accepted(position)) => {
                return CostAnswer::Published(position, *standing);
            }
            Some(FeedVerdict::Duplicate(position)) => {
                return CostAnswer::PublishedBefore(position, *standing);
            }
            Some(FeedVerdict::NameTaken(position)) => receipt.name_taken_in_feed(position),
            None => Problem::new(ProblemKind::Internal, "the feed gave no verdict on this update"),
        },
        Err(NodeError::Feed(fault @ FeedFault::Store(_))) => {
            Problem { detail: fault.to_string(), ..CostsUnavailable::Unsettled.into() }
        }
        Err(error) => *HttpProblem::from(error.clone()).0,
    };
    CostAnswer::Rejected(Box::new(problem))
}
