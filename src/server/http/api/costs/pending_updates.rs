//! Batches updates per session and returns their outcomes in arrival order.
//!
//! Each session has at most one batch in flight, and gets all its queued updates as soon as that
//! batch completes. A slow session therefore delays only the acknowledgements of the others, until
//! its own backlog reaches the limit on pending edits, or the acknowledgements reach theirs.
//!
//! Serving the sessions in lockstep let one slow session delay all others: at twice the rate at
//! which two cores can apply updates one by one, the backlog grew without bound. With independent
//! batches, the lag stays at tens of milliseconds.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, LocalBoxFuture, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use weir_node::FeedReceipt;
use weir_policy::access::Permission;
use weir_policy::durability::Persistence;
use weir_policy::ids::SessionName;
use weir_policy::request_memory::{Reservation, UNCHARGED_BYTES};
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
use crate::api::costs::{feeds, max_outcome_bytes, outcome_bytes};

/// Maximum number of unacknowledged updates before backpressure applies.
const MAX_PENDING_UPDATES: usize = 4_096;
/// The same for a stream, while half of the memory for requests is free. It covers the updates of a
/// storm during a few steps of a large solve.
const MAX_STREAMED_UPDATES: usize = 32_768;
/// Approximate limit on the total weight of the updates that are not yet applied, and of unsent
/// errors. Each edit of an entry of `A` or `b` has weight 1.
const MAX_PENDING_WEIGHT: usize = 1 << 16;
/// Memory for one pending edit of an entry of `A` or `b`.
const BYTES_PER_EDIT: u64 = 64;
/// Weight that one validation error counts toward `MAX_PENDING_WEIGHT`, where an edit counts 1.
const ERROR_WEIGHT: usize = 8;
/// Memory for the queue of one session or feed, and for its batch in flight.
const BYTES_PER_TARGET: u64 = 8 << 10;
/// Delay before a batch is resent to a session whose queue is full: a few solver time slices.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// A session's reply to a batch of updates: whether each was accepted, a duplicate or rejected, or
/// an error for the whole batch.
type Verdicts = Result<UpdateVerdicts, NodeError>;

/// The reply to a batch of updates to `A` or `b`: a session's verdict on each update, or a feed's
/// receipt for publishing them.
pub(crate) enum BatchResult {
    Session(Verdicts, CurrentValues),
    Feed(Result<FeedReceipt, NodeError>),
}

/// Updates that have not been acknowledged yet. Sends them in batches per session or feed, and
/// returns their outcomes in arrival order.
#[derive(Default)]
pub(crate) struct PendingUpdates {
    slots: VecDeque<Slot>,
    /// Zero-based arrival index of the oldest unacknowledged update, which equals the number of
    /// updates removed from the queue so far.
    first_number: u64,
    weight: usize,
    /// Memory for the updates and their outcomes.
    bytes: u64,
    queues: BTreeMap<Target, TargetQueue>,
    /// The sessions and feeds whose queued updates can be sent now, because no earlier batch to
    /// them awaits a reply. Longest waiting first.
    ready: VecDeque<Target>,
    /// The batches that await a reply, each with its target and the arrival indices of its updates.
    in_flight: FuturesUnordered<LocalBoxFuture<'static, (Target, Vec<u64>, BatchResult)>>,
    fatal_error: Option<Problem>,
}

struct Slot {
    line: Option<u64>,
    receipt: Receipt,
    weight: usize,
    bytes: u64,
    outcome: Option<CostOutcome>,
}

/// The updates that wait to be sent together to one session or feed, and whether an earlier batch
/// to it still awaits its reply.
#[derive(Default)]
struct TargetQueue {
    updates: Vec<SourcedUpdate>,
    /// The position of each queued update in the client's overall sending order, used to match it
    /// with its outcome in `PendingUpdates`.
    numbers: Vec<u64>,
    is_in_flight: bool,
}

/// The line number (in an NDJSON stream), receipt and outcome of an update.
pub(crate) type CompletedUpdate = (Option<u64>, Receipt, CostOutcome);

impl PendingUpdates {
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(crate) fn has_capacity(&self) -> bool {
        self.slots.len() < MAX_PENDING_UPDATES && self.weight < MAX_PENDING_WEIGHT
    }

    /// Resizes `memory` to cover these updates, and returns whether a stream may read another one.
    /// A lack of memory thus slows a stream down, but does not end it.
    pub(crate) fn reserve(&self, memory: &mut Reservation) -> bool {
        let is_within_window =
            self.slots.len() < MAX_STREAMED_UPDATES && self.weight < MAX_PENDING_WEIGHT;
        let bytes = self.bytes + BYTES_PER_TARGET * self.queues.len() as u64;
        // With rounding, few updates need the budget's lock.
        memory.resize(bytes.next_multiple_of(UNCHARGED_BYTES)).is_ok()
            && (self.has_capacity() || is_within_window && memory.is_half_free())
    }

    /// Returns the memory for the batches of `updates`, if they are pushed while there
    /// [is capacity](Self::has_capacity).
    pub(crate) fn batch_bytes(updates: &[ParsedUpdate]) -> u64 {
        let mut targets = BTreeSet::new();
        for update in updates.iter().flatten() {
            if targets.len() < MAX_PENDING_UPDATES {
                targets.insert(&update.target);
            }
        }
        BYTES_PER_TARGET * targets.len() as u64
    }

    /// Queues a client's update for the next batch to its session or feed. An update that failed to
    /// parse is recorded as a rejection at the same position.
    pub(crate) fn push(&mut self, line: Option<u64>, parsed: ParsedUpdate) {
        let number = self.first_number + self.slots.len() as u64;
        let max_outcome_bytes = max_outcome_bytes(&parsed);
        let (receipt, weight, outcome) = match parsed {
            Ok(update) => {
                let (target, update, receipt) = split_update(update);
                let weight = update.edits();
                let queue = self.queues.entry(target.clone()).or_default();
                if queue.updates.is_empty() && !queue.is_in_flight {
                    self.ready.push_back(target);
                }
                queue.updates.push(update);
                queue.numbers.push(number);
                (receipt, weight, None)
            }
            Err(error) => {
                let InvalidUpdate { receipt, problem } = *error;
                let weight = ERROR_WEIGHT * (1 + problem.errors.len());
                (receipt, weight, Some(CostOutcome::Rejected(Box::new(problem))))
            }
        };

        let bytes = max_outcome_bytes + BYTES_PER_EDIT * weight as u64;
        self.weight += weight;
        self.bytes += bytes;
        self.slots.push_back(Slot { line, receipt, weight, bytes, outcome });
    }

    /// Calls `deliver` with the queued updates of each session or feed that is not still processing
    /// an earlier batch.
    pub(crate) fn send(
        &mut self,
        mut deliver: impl FnMut(Target, Vec<SourcedUpdate>) -> LocalBoxFuture<'static, BatchResult>,
    ) {
        while let Some(target) = self.ready.pop_front() {
            let queue = self.queues.entry(target.clone()).or_default();
            queue.is_in_flight = true;
            let updates = std::mem::take(&mut queue.updates);
            let numbers = std::mem::take(&mut queue.numbers);
            let verdicts = deliver(target.clone(), updates);
            debug_assert!(size_of_val(&*verdicts) as u64 <= BYTES_PER_TARGET * 3 / 4);
            self.in_flight.push(verdicts.map(|result| (target, numbers, result)).boxed_local());
        }
    }

    /// Causes [`SeededBug::ForgetsQueuedUpdates`].
    pub(super) fn forget_ready(&mut self) {
        self.ready.clear();
    }

    /// Waits until a session or feed has replied to at least one batch of updates. Never resolves
    /// if no batch is in flight. Cancel safe.
    pub(crate) async fn wait_for_batch(&mut self) {
        poll_fn(|context| {
            let mut progress = Poll::Pending;
            while let Poll::Ready(Some((target, numbers, result))) =
                self.in_flight.poll_next_unpin(context)
            {
                self.complete_batch(target, &numbers, result);
                progress = Poll::Ready(());
            }
            progress
        })
        .await;
    }

    /// Works like [`wait_for_batch`](Self::wait_for_batch), but resolves at once if the oldest update
    /// is complete.
    pub(crate) async fn wait_for_outcome(&mut self) {
        if self.slots.front().is_some_and(|oldest| oldest.outcome.is_none()) {
            self.wait_for_batch().await;
        }
    }

    /// Awaits `work`, and polls the batches in flight meanwhile. Other requests may be waiting for a
    /// session that one of them is restoring.
    pub(crate) async fn poll_during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            if let Either::Left((output, _)) = select(&mut work, pin!(self.wait_for_batch())).await
            {
                return output;
            }
        }
    }

    fn complete_batch(&mut self, target: Target, numbers: &[u64], result: BatchResult) {
        if let Some(queue) = self.queues.get_mut(&target) {
            queue.is_in_flight = false;
            if queue.updates.is_empty() {
                drop(self.queues.remove(&target));
            } else {
                self.ready.push_back(target);
            }
        }
        match result {
            BatchResult::Session(verdicts, values) => {
                self.record_verdicts(numbers, verdicts, values)
            }
            BatchResult::Feed(published) => {
                for (index, number) in numbers.iter().enumerate() {
                    let slot = &mut self.slots[(number - self.first_number) as usize];
                    slot.outcome = Some(feeds::feed_outcome(&slot.receipt, index, &published));
                }
            }
        }
        for &number in numbers {
            self.release_edits(number);
        }
    }

    /// Frees the share of the window that the edits of an update had, unless it was rejected. Its
    /// acknowledgement may still have to wait for that of an earlier update to a slow session.
    fn release_edits(&mut self, number: u64) {
        let slot = &mut self.slots[(number - self.first_number) as usize];
        if matches!(slot.outcome, Some(CostOutcome::Rejected(_))) {
            return;
        }

        let bytes = outcome_bytes(slot.receipt.warnings.len());
        self.weight -= std::mem::take(&mut slot.weight);
        self.bytes -= std::mem::replace(&mut slot.bytes, bytes) - bytes;
    }

    fn record_verdicts(&mut self, numbers: &[u64], verdicts: Verdicts, values: CurrentValues) {
        let unavailable = verdicts.as_ref().err().cloned().map(Problem::from);
        if let Err(error) = &verdicts
            && ends_stream(error)
        {
            self.fatal_error.get_or_insert_with(|| error.clone().into());
        }
        let (verdicts, persistence) = match verdicts {
            Ok(UpdateVerdicts { verdicts, persistence }) => (verdicts, persistence),
            Err(_) => (vec![], None),
        };
        let mut verdicts = verdicts.into_iter();
        for number in numbers {
            let slot = &mut self.slots[(number - self.first_number) as usize];
            slot.outcome = Some(match &unavailable {
                Some(unavailable) => CostOutcome::Rejected(Box::new(unavailable.clone())),
                None => session_outcome(&slot.receipt, verdicts.next(), persistence, values),
            });
        }
    }

    /// Removes and returns the completed updates, up to the first one that is still pending.
    pub(crate) fn take_completed(&mut self) -> Vec<CompletedUpdate> {
        let mut completed = vec![];
        while let Some(Slot { line, receipt, weight, bytes, outcome }) =
            self.slots.pop_front_if(|slot| slot.outcome.is_some())
        {
            self.first_number += 1;
            self.weight -= weight;
            self.bytes -= bytes;
            completed.extend(outcome.map(|outcome| (line, receipt, outcome)));
        }
        completed
    }

    /// Takes the first error that shows that a session permanently rejects updates.
    pub(crate) fn take_fatal_error(&mut self) -> Option<Problem> {
        self.fatal_error.take()
    }

    /// Applies all updates and returns their outcomes. A batch whose session's queue is full is
    /// retried until `timeout`.
    pub(crate) async fn apply_all(
        mut self,
        access: &Access,
        timeout: Duration,
    ) -> Vec<CompletedUpdate> {
        loop {
            self.send(|target, updates| deliver(access.clone(), target, updates, timeout));
            if self.in_flight.is_empty() {
                let completed = self.take_completed();
                count_outcomes(access, completed.iter().map(|(_, _, outcome)| outcome));
                return completed;
            }
            self.wait_for_batch().await;
        }
    }
}

/// Applies one update without queuing it, and returns its outcome. While its session's queue is
/// full, it is retried until `timeout`.
pub async fn apply_single(
    access: &Access,
    update: CostUpdate,
    timeout: Duration,
) -> (Receipt, CostOutcome) {
    let (target, update, receipt) = split_update(update);
    let outcome = match deliver(access.clone(), target, vec![update], timeout).await {
        BatchResult::Session(Ok(UpdateVerdicts { verdicts, persistence }), values) => {
            session_outcome(&receipt, verdicts.into_iter().next(), persistence, values)
        }
        BatchResult::Session(Err(error), _) => CostOutcome::Rejected(Box::new(error.into())),
        BatchResult::Feed(published) => feeds::feed_outcome(&receipt, 0, &published),
    };
    count_outcomes(access, [&outcome]);
    (receipt, outcome)
}

/// Splits a client's update into its target, what is sent there, and what its acknowledgement needs.
fn split_update(update: CostUpdate) -> (Target, SourcedUpdate, Receipt) {
    let CostUpdate { target, delta, report, source, propagation, receipt } = update;
    let content = match report {
        Some(report) => UpdateContent::Report(report),
        None => UpdateContent::Edits(Arc::new(delta)),
    };
    let update = SourcedUpdate { propagation, ..SourcedUpdate::from_content(content, source) };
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
    let session = node.resolve(Permission::Change, session).await?;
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

/// Returns whether the later updates of a stream would fail with `error` as well.
fn ends_stream(error: &NodeError) -> bool {
    !matches!(
        error,
        NodeError::TooManyPending { .. }
            | NodeError::Unreachable { .. }
            | NodeError::InDoubt
            | NodeError::Evicted
            | NodeError::Store(_)
            | NodeError::StoreUnavailable
            | NodeError::LeaseExpired
            | NodeError::StoreFull
            | NodeError::Overloaded(_)
    )
}

/// Converts a session's verdict on an update to the outcome that its sender receives.
pub(crate) fn session_outcome(
    receipt: &Receipt,
    verdict: Option<UpdateVerdict>,
    persistence: Option<Persistence>,
    values: CurrentValues,
) -> CostOutcome {
    let reject = |problem| CostOutcome::Rejected(Box::new(problem));
    match verdict {
        Some(UpdateVerdict::Accepted { system_version }) => {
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

#[cfg(test)]
mod tests {

    use tokio::sync::oneshot;
    use weir_policy::access::Caller;
    use weir_policy::ids::SystemVersion;
    use weir_policy::request_memory::{Purpose, RequestMemory};
    use weir_protocol::costs::read_line;

    use super::*;

    /// Fake sessions that reply only when the test calls `respond`.
    #[derive(Default)]
    struct FakeSessions {
        /// The session, batch size and reply channel of each open request, oldest first.
        requests: Vec<(u128, usize, oneshot::Sender<Verdicts>)>,
    }

    impl FakeSessions {
        fn deliver(
            &mut self,
            target: Target,
            updates: &[SourcedUpdate],
        ) -> LocalBoxFuture<'static, BatchResult> {
            let Target::Session(session) = target else { panic!("these tests use no feeds") };
            let (sender, receiver) = oneshot::channel();
            self.requests.push((session.as_str().parse().unwrap(), updates.len(), sender));
            receiver
                .map(|receiver| {
                    BatchResult::Session(
                        receiver.expect("the test sends a reply"),
                        CurrentValues::Shown,
                    )
                })
                .boxed_local()
        }

        /// Accepts the oldest pending batch of `session`.
        fn respond(&mut self, session: u128) {
            let index = self
                .requests
                .iter()
                .position(|request| request.0 == session)
                .expect("the session has a pending batch");
            let (_, count, sender) = self.requests.remove(index);
            let accepted = UpdateVerdict::Accepted { system_version: SystemVersion(1) };
            let verdicts = UpdateVerdicts { verdicts: vec![accepted; count], persistence: None };
            sender.send(Ok(verdicts)).expect("the receiver is alive");
        }

        fn requests(&self) -> Vec<(u128, usize)> {
            self.requests.iter().map(|(session, count, _)| (*session, *count)).collect()
        }
    }

    fn push(pending: &mut PendingUpdates, line: u64, session: u128) {
        let session = SessionName::new(&session.to_string());
        let text = br#"{"delta_costs":{"indices":[0],"values":[1]}}"#;
        pending.push(Some(line), read_line(text, session));
    }

    fn lines(completed: &[CompletedUpdate]) -> Vec<u64> {
        completed.iter().filter_map(|(line, ..)| *line).collect()
    }

    #[test]
    fn streams_widen_their_window_only_into_the_first_half_of_the_budget() {
        let budget = RequestMemory::new(64 << 20, Default::default());
        let fill = |_| {
            let mut memory = budget.reservation(Caller::anonymous(), Purpose::Input);
            let mut pending = PendingUpdates::default();
            while pending.reserve(&mut memory) {
                push(&mut pending, 1, 7);
            }
            (pending.slots.len(), memory)
        };
        let [first, second] = std::array::from_fn(fill);
        assert!(first.0 > 16_000);
        assert!(first.1.bytes() < 33 << 20);
        assert_eq!(second.0, MAX_PENDING_UPDATES);
    }

    #[tokio::test]
    async fn wait_for_batch_is_cancel_safe() {
        let mut pending = PendingUpdates::default();
        let mut sessions = FakeSessions::default();
        push(&mut pending, 1, 7);
        push(&mut pending, 2, 8);
        pending.send(|session, updates| sessions.deliver(session, &updates));
        pending.wait_for_batch().now_or_never();
        sessions.respond(7);
        pending.wait_for_batch().await;
        let completed = pending.take_completed();
        assert_eq!(lines(&completed), [1]);
    }

    #[tokio::test]
    async fn slow_session_does_not_block_others() {
        let mut pending = PendingUpdates::default();
        let mut sessions = FakeSessions::default();
        for (line, session) in [(1, 7), (2, 8), (3, 7), (4, 7)] {
            push(&mut pending, line, session);
            pending.send(|session, updates| sessions.deliver(session, &updates));
        }
        assert_eq!(sessions.requests(), [(7, 1), (8, 1)]);
        sessions.respond(8);
        pending.wait_for_batch().await;
        assert!(pending.take_completed().is_empty(), "outcomes must stay in order");
        push(&mut pending, 5, 8);
        pending.send(|session, updates| sessions.deliver(session, &updates));
        assert_eq!(sessions.requests(), [(7, 1), (8, 1)]);
        sessions.respond(7);
        pending.wait_for_batch().await;
        assert_eq!(lines(&pending.take_completed()), [1, 2]);
        pending.send(|session, updates| sessions.deliver(session, &updates));
        assert_eq!(sessions.requests(), [(8, 1), (7, 2)], "queued updates must form one batch");
        sessions.respond(7);
        sessions.respond(8);
        pending.wait_for_batch().await;
        assert_eq!(lines(&pending.take_completed()), [3, 4, 5]);
        assert!(pending.is_empty());
    }

    #[tokio::test]
    async fn backlogs_of_other_sessions_do_not_hold_back_an_update() {
        const FAST_SESSION: u128 = 0;
        let mut pending = PendingUpdates::default();
        let mut sessions = FakeSessions::default();
        let budget = RequestMemory::new(1 << 30, Default::default());
        let mut memory = budget.reservation(Caller::anonymous(), Purpose::Input);
        for slow_session in 1..=500 {
            push(&mut pending, 1, slow_session);
        }

        // Together, these have many times the edits that may be pending.
        let indices = Vec::from_iter(0..1_000);
        let text = format!(r#"{{"delta_costs":{{"indices":{indices:?},"values":{indices:?}}}}}"#);
        let name = SessionName::new(&FAST_SESSION.to_string());
        for _ in 0..200 {
            assert!(pending.reserve(&mut memory));
            pending.push(None, read_line(text.as_bytes(), name));
            pending.send(|session, updates| sessions.deliver(session, &updates));
            sessions.respond(FAST_SESSION);
            pending.wait_for_batch().await;
        }
        assert!(memory.bytes() >= 500 * BYTES_PER_TARGET);
    }

    #[tokio::test]
    async fn early_reply_is_seen_while_last_batch_is_pending() {
        let mut pending = PendingUpdates::default();
        let mut sessions = FakeSessions::default();
        for line in 1..=2 {
            push(&mut pending, line, line.into());
        }
        pending.send(|session, updates| sessions.deliver(session, &updates));
        let responder = async {
            tokio::task::yield_now().await;
            sessions.respond(1);
        };
        futures_util::future::join(pending.wait_for_batch(), responder).await;
        assert_eq!(lines(&pending.take_completed()), [1]);
    }
}
