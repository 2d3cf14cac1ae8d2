//! Sends updates to their session or feed, and converts the reply to the outcome of each update.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use weir_node::FeedReceipt;
use weir_policy::access::Permission;
use weir_policy::durability::Persistence;
use weir_policy::ids::SessionName;
use weir_protocol::costs::{
    CostOutcome, CostUpdate, CurrentValues, InvalidUpdate, ParsedUpdate, Receipt, Target,
};
use weir_protocol::problem::{Problem, ProblemKind};
use weir_runtime::measurement::Measurement;
use weir_runtime::seeded_bug::SeededBug;
use weir_session::error::NodeError;
use weir_session::messages::UpdateVerdicts;
use weir_session::solve::{SourcedUpdate, UpdateContent, UpdateVerdict};

use crate::access::Access;
use crate::api::costs::feeds;

/// Delay before a batch is resent to a session whose queue is full: a few solver time slices.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// A session's reply to a batch of updates: whether each was accepted, a duplicate or rejected, or
/// an error for the whole batch.
pub(super) type Verdicts = Result<UpdateVerdicts, NodeError>;

/// The reply to a batch of updates to `A` or `b`: a session's verdict on each update, or a feed's
/// receipt for publishing them.
pub(crate) enum BatchResult {
    Session(Verdicts, CurrentValues),
    Feed(Result<FeedReceipt, NodeError>),
}

/// Applies one update without queuing it, and returns its outcome. While its session's queue is
/// full, it is retried until `timeout`.
pub async fn apply_single(
    access: &Access,
    update: CostUpdate,
    timeout: Duration,
) -> (Receipt, CostOutcome) {
    let (target, update, mut receipt) = split_update(update);
    let outcome = match deliver(access.clone(), target, vec![update], timeout).await {
        BatchResult::Session(Ok(UpdateVerdicts { verdicts, persistence }), values) => {
            session_outcome(&mut receipt, verdicts.into_iter().next(), persistence, values)
        }
        BatchResult::Session(Err(error), _) => CostOutcome::Rejected(Box::new(error.into())),
        BatchResult::Feed(published) => feeds::feed_outcome(&receipt, 0, &published),
    };
    count_outcomes(access, [&outcome]);
    (receipt, outcome)
}

/// Rejects an update of a caller that may only report, before it joins a batch. The node would reject
/// the whole batch, and with it the reports that happen to be sent at the same time.
pub(crate) fn check_permission(access: &Access, parsed: ParsedUpdate) -> ParsedUpdate {
    let update = parsed?;
    let permission = if update.report.is_some() { Permission::Report } else { Permission::Change };
    match access.node.require(permission) {
        Ok(()) => Ok(update),
        Err(error) => Err(InvalidUpdate::boxed(update.receipt, error.into())),
    }
}

/// Splits a client's update into its target, what is sent there, and what its acknowledgement needs.
pub(super) fn split_update(update: CostUpdate) -> (Target, SourcedUpdate, Receipt) {
    let CostUpdate { target, delta, report, source, sender, propagation, receipt } = update;
    let content = match report {
        Some(report) => UpdateContent::Report(report),
        None => UpdateContent::Edits(Arc::new(delta)),
    };
    let update =
        SourcedUpdate { sender, propagation, ..SourcedUpdate::from_content(content, source) };
    (target, update, receipt)
}

/// Adds the outcomes that a client is about to receive to the metrics.
pub fn count_outcomes<'o>(access: &Access, outcomes: impl IntoIterator<Item = &'o CostOutcome>) {
    let mut accepted = 0;
    let mut duplicate = 0;
    for outcome in outcomes {
        match outcome {
            CostOutcome::Accepted(..) | CostOutcome::Published(..) => accepted += 1,
            CostOutcome::Duplicate(..) | CostOutcome::AlreadyPublished(..) => duplicate += 1,
            CostOutcome::Rejected(problem) => {
                access.measure(Measurement::UpdateRejected(problem.kind))
            }
        }
    }
    access.measure(Measurement::UpdatesAcknowledged { accepted, duplicate });
}

/// Sends a batch of updates to its session or feed. While a session's queue is full, the batch is
/// retried until `timeout`.
pub(crate) fn deliver(
    access: Access,
    target: Target,
    updates: Vec<SourcedUpdate>,
    timeout: Duration,
) -> LocalBoxFuture<'static, BatchResult> {
    match target {
        Target::Session(session) => {
            let values = access.current_values();
            apply_with_retry(access.for_update_batch(), session, updates, timeout)
                .map(move |verdicts| BatchResult::Session(verdicts, values))
                .boxed_local()
        }
        Target::Feed(feed) => async move {
            let _permit = access.lookup_permit().await;
            BatchResult::Feed(access.node.publish(feed, updates).await)
        }
        .boxed_local(),
    }
}

/// Applies `updates` to `session`, retrying until `timeout` while the session's queue is full.
pub(crate) async fn apply_with_retry(
    access: Access,
    session: SessionName,
    updates: Vec<SourcedUpdate>,
    timeout: Duration,
) -> Verdicts {
    let node = &access.node;
    let clock = &access.clock;
    let _permit =
        if node.has_route_to(session) { None } else { Some(access.lookup_permit().await) };
    let session = node.resolve(SourcedUpdate::required_permission(&updates), session).await?;
    let started = clock.now();
    while clock.now().since(started) < timeout {
        match node.apply_updates(session, updates.clone()).await {
            Err(NodeError::TooManyPending { .. } | NodeError::ReplacementPending) => {
                clock.sleep(RETRY_INTERVAL).await;
            }
            // The session was evicted while the batch was in flight. The retry restores it.
            Err(NodeError::Evicted) => {}
            Err(NodeError::InDoubt) if node.has_seeded_bug(SeededBug::RejectsUpdateInDoubt) => {
                return Err(NodeError::StoreUnavailable);
            }
            verdicts => return verdicts,
        }
    }
    node.apply_updates(session, updates).await
}

/// Converts a session's verdict on an update to the outcome that its sender receives, and records
/// the number of superseded values in `receipt`.
pub(crate) fn session_outcome(
    receipt: &mut Receipt,
    verdict: Option<UpdateVerdict>,
    persistence: Option<Persistence>,
    values: CurrentValues,
) -> CostOutcome {
    let reject = |problem| CostOutcome::Rejected(Box::new(problem));
    match verdict {
        Some(UpdateVerdict::Accepted { system_version, superseded }) => {
            receipt.superseded = superseded;
            CostOutcome::Accepted(system_version, persistence)
        }
        Some(UpdateVerdict::Duplicate { system_version }) => {
            CostOutcome::Duplicate(system_version, persistence)
        }
        Some(UpdateVerdict::Rejected(errors)) => reject(receipt.edit_problem(&errors, values)),
        Some(UpdateVerdict::Network(error)) => reject(receipt.network_problem(&error, values)),
        Some(UpdateVerdict::KeyConflict { system_version }) => {
            reject(receipt.key_conflict(system_version))
        }
        Some(UpdateVerdict::TooOld(forgotten)) => reject(receipt.too_old(forgotten)),
        Some(UpdateVerdict::TooManyIds) => reject(receipt.too_many_ids()),
        Some(UpdateVerdict::OutOfMemory(overload)) => reject(NodeError::from(overload).into()),
        Some(UpdateVerdict::OverQuota(error)) => reject(error.into()),
        Some(UpdateVerdict::Report(error)) => reject(receipt.report_problem(error)),
        Some(UpdateVerdict::Replacement(error)) => reject(error.into()),
        Some(UpdateVerdict::OutcomeUnknown) => reject(Problem {
            detail:
                "the reply from the session's node was lost, so the update may or may not have \
                 been applied"
                    .to_owned(),
            ..NodeError::InDoubt.into()
        }),
        Some(UpdateVerdict::OwnedElsewhere(session, owner)) => {
            reject(NodeError::OwnedElsewhere { session, owner }.into())
        }
        None => reject(Problem::new(
            ProblemKind::Internal,
            "the session returned no result for this update; please report this bug",
        )),
    }
}
