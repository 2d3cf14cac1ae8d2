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
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, LocalBoxFuture, select};
use futures_util::stream::{FuturesUnordered, StreamExt};
use weir_policy::request_memory::{Reservation, UNCHARGED_BYTES};
use weir_protocol::costs::{
    CostOutcome, CurrentValues, InvalidUpdate, ParsedUpdate, Receipt, Target,
};
use weir_protocol::problem::Problem;
use weir_session::error::NodeError;
use weir_session::messages::UpdateVerdicts;
use weir_session::solve::SourcedUpdate;

use crate::access::Access;
use crate::api::costs::delivery::{
    BatchResult, Verdicts, count_outcomes, deliver, session_outcome, split_update,
};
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

/// Updates that have not been acknowledged yet. Sends them in batches per session or feed, and
/// returns their outcomes in arrival order.
#[derive(Default)]
pub(crate) struct PendingUpdates {
    /// One slot for each update, oldest first.
    slots: VecDeque<Slot>,
    /// The number of the update in the first slot. Updates are numbered from 0 as they arrive.
    first_number: u64,
    /// The total weight of the slots, which `MAX_PENDING_WEIGHT` limits.
    weight: usize,
    /// Memory for the updates and their outcomes.
    bytes: u64,
    queues: BTreeMap<Target, TargetQueue>,
    /// The sessions and feeds whose queued updates can be sent now, because no earlier batch to
    /// them awaits a reply. Longest waiting first.
    ready: VecDeque<Target>,
    /// The batches that await a reply.
    in_flight: FuturesUnordered<LocalBoxFuture<'static, BatchReply>>,
    fatal_error: Option<Problem>,
}

/// The reply to one batch.
struct BatchReply {
    target: Target,
    /// The numbers of the batch's updates.
    numbers: Vec<u64>,
    result: BatchResult,
}

/// One unacknowledged update, with its share of the total weight and bytes.
struct Slot {
    line: Option<u64>,
    receipt: Receipt,
    weight: usize,
    bytes: u64,
    /// `None` until the session or feed has replied.
    outcome: Option<CostOutcome>,
}

/// The updates that wait to be sent together to one session or feed, and whether an earlier batch
/// to it still awaits its reply.
#[derive(Default)]
struct TargetQueue {
    updates: Vec<SourcedUpdate>,
    /// The number of each of `updates`.
    numbers: Vec<u64>,
    is_in_flight: bool,
}

/// An update that is ready to be acknowledged.
pub(crate) struct CompletedUpdate {
    /// The line number, in an NDJSON stream.
    pub line: Option<u64>,
    pub receipt: Receipt,
    pub outcome: CostOutcome,
}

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
        let bytes = self.bytes + BYTES_PER_TARGET * self.queues.len() as u64;
        // With rounding, few updates need the budget's lock.
        if memory.resize(bytes.next_multiple_of(UNCHARGED_BYTES)).is_err() {
            return false;
        }

        let is_within_stream_limit =
            self.slots.len() < MAX_STREAMED_UPDATES && self.weight < MAX_PENDING_WEIGHT;
        self.has_capacity() || (is_within_stream_limit && memory.is_half_free())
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
            let reply = verdicts.map(|result| BatchReply { target, numbers, result });
            self.in_flight.push(reply.boxed_local());
        }
    }

    /// Causes the seeded bug `ForgetsQueuedUpdates`.
    pub(super) fn forget_ready(&mut self) {
        self.ready.clear();
    }

    /// Waits until a session or feed has replied to at least one batch of updates. Never resolves
    /// if no batch is in flight. Cancel safe.
    pub(crate) async fn wait_for_batch(&mut self) {
        poll_fn(|context| {
            let mut progress = Poll::Pending;
            while let Poll::Ready(Some(reply)) = self.in_flight.poll_next_unpin(context) {
                self.complete_batch(reply);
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

    /// Returns the index in `slots` of the update that has `number`.
    fn slot_index(&self, number: u64) -> usize {
        (number - self.first_number) as usize
    }

    /// Records the outcomes of a batch, and lets its target receive the next one.
    fn complete_batch(&mut self, reply: BatchReply) {
        let BatchReply { target, numbers, result } = reply;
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
                self.record_verdicts(&numbers, verdicts, values)
            }
            BatchResult::Feed(published) => {
                for (index_in_batch, &number) in numbers.iter().enumerate() {
                    let index = self.slot_index(number);
                    let slot = &mut self.slots[index];
                    slot.outcome =
                        Some(feeds::feed_outcome(&slot.receipt, index_in_batch, &published));
                }
            }
        }

        for number in numbers {
            self.release_edits(number);
        }
    }

    /// Frees the share of the window that the edits of an update had, unless it was rejected. Its
    /// acknowledgement may still have to wait for that of an earlier update to a slow session.
    fn release_edits(&mut self, number: u64) {
        let index = self.slot_index(number);
        let slot = &mut self.slots[index];
        if matches!(slot.outcome, Some(CostOutcome::Rejected(_))) {
            return;
        }

        let bytes = outcome_bytes(slot.receipt.warnings.len());
        self.weight -= slot.weight;
        self.bytes -= slot.bytes - bytes;
        slot.weight = 0;
        slot.bytes = bytes;
    }

    fn record_verdicts(&mut self, numbers: &[u64], verdicts: Verdicts, values: CurrentValues) {
        let batch_problem = verdicts.as_ref().err().cloned().map(Problem::from);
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
        for &number in numbers {
            let index = self.slot_index(number);
            let slot = &mut self.slots[index];
            slot.outcome = Some(match &batch_problem {
                Some(problem) => CostOutcome::Rejected(Box::new(problem.clone())),
                None => session_outcome(&mut slot.receipt, verdicts.next(), persistence, values),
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
            completed.extend(outcome.map(|outcome| CompletedUpdate { line, receipt, outcome }));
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
                count_outcomes(access, completed.iter().map(|update| &update.outcome));
                return completed;
            }
            self.wait_for_batch().await;
        }
    }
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

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use weir_policy::access::Caller;
    use weir_policy::ids::{SessionName, SystemVersion};
    use weir_policy::request_memory::{Purpose, RequestMemory};
    use weir_protocol::costs::read_line;
    use weir_session::solve::UpdateVerdict;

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
            let accepted =
                UpdateVerdict::Accepted { system_version: SystemVersion(1), superseded: 0 };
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
        completed.iter().filter_map(|update| update.line).collect()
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
