//! A live session's update log: orders updates, persists them and acknowledges them. An update goes
//! through four stages:
//!
//! 1. It is **pending** while a worker holds the solve.
//! 2. It is **dispatched** with the next quantum that has room for its batch. The worker checks it
//!    against the system and earlier idempotency keys; if accepted, it produces the next version
//!    (`solve/updates.rs`). Replaying the accepted updates in order reproduces `A` and `b` bit for
//!    bit.
//! 3. It returns with a **verdict**. An accepted update is sent to the store under a ticket.
//! 4. It is **acknowledged**: once it is persisted, or with `interval` durability immediately.
//!
//! A session that checks every version against its limits applies only a few updates per quantum. A batch
//! then returns to the head of the queue with its remaining updates, and is acknowledged after the last.
//!
//! A replacement of the whole system goes through the same stages, in a quantum of its own, and is
//! sent to the store as a checkpoint. It is not dispatched until the queries that arrived before it
//! have been, so that they see the old system.
//!
//! This file has the queue and the replies. `persistence` has the writes to the store.

mod persistence;

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

pub(crate) use persistence::{FailureResponse, StateDurability, StoreEvent};
use persistence::{ReplyTime, StoreState};
use tokio::sync::oneshot;
use weir_policy::admission::Overload;
use weir_policy::durability::{Durability, Persistence, StoreActivity};
use weir_policy::scheduling::QueueLength;
use weir_runtime::moment::Moment;
use weir_solver::Options;

use crate::effect::{Effect, UpdateReply};
use crate::error::NodeError;
use crate::messages::UpdateVerdicts;
use crate::solve::{SourcedUpdate, UpdateVerdict};

/// Maximum number of edits to `A` or `b` that may wait in one session's queue (about 50 MB).
/// Further batches are rejected.
pub(crate) const MAX_PENDING_EDITS: usize = 1 << 20;

/// Maximum number of edits to `A` or `b` handed to a worker for one time slice, unless a single
/// batch is larger.
const MAX_QUANTUM_EDITS: usize = 1 << 17;

/// The pending, in-flight and unacknowledged updates of one session, and their persistence state.
pub(crate) struct UpdateLog {
    pending: VecDeque<Batch>,
    pending_edits: usize,
    /// The number of queued edits to `A` or `b` (`pending_edits`), shared so that the worker
    /// running the solver can read it.
    pending_edits_gauge: QueueLength,
    /// Number of batches of updates queued since the session was opened or last restored.
    received: u64,
    /// Number of those that have left the queue. Batches are numbered from 1 in this order.
    dispatched: u64,
    /// The batches that a worker is applying now, in order.
    in_flight: Vec<DispatchedBatch>,
    /// Arrival time of the oldest batch of updates that a worker is applying now, for measuring
    /// update latency.
    in_flight_since: Moment,
    /// Replies to senders of applied updates, held back until the store confirms that the updates
    /// are persisted.
    awaiting_store: VecDeque<DeferredReply>,
    store: StoreState,
}

struct Batch {
    /// Those that are not on a worker, and have no verdict yet.
    updates: VecDeque<SourcedUpdate>,
    /// Those of earlier quanta.
    verdicts: Vec<UpdateVerdict>,
    edits: usize,
    has_replacement: bool,
    is_from_feed: bool,
    reply_to: oneshot::Sender<UpdateReply>,
    received_at: Moment,
}

impl Batch {
    /// Replies with `error`. If that invites a retry although a part is applied, the outcome is unknown
    /// instead. A feed is read again from its cursor, so it never repeats that part.
    fn fail(self, error: NodeError) -> Effect {
        let is_applied =
            |verdict: &UpdateVerdict| matches!(verdict, UpdateVerdict::Accepted { .. });
        let may_repeat = !self.is_from_feed && !matches!(error, NodeError::Ended);
        let is_in_doubt = may_repeat && self.verdicts.iter().any(is_applied);
        let error = if is_in_doubt { NodeError::InDoubt } else { error };
        Effect::ReplyToUpdates(self.reply_to, Err(error))
    }
}

struct DispatchedBatch {
    /// The number of its updates that are on the worker.
    update_count: usize,
    batch: Batch,
}

struct DeferredReply {
    /// The write that the store must acknowledge first.
    ticket: u64,
    since: Moment,
    verdicts: Vec<UpdateVerdict>,
    reply_to: oneshot::Sender<UpdateReply>,
}

impl UpdateLog {
    /// Creates an empty log for queuing, persisting and acknowledging a session's updates. If
    /// `durability` is `None`, nothing is persisted.
    pub(crate) fn new(
        durability: Option<Durability>,
        store_activity: StoreActivity,
        options: Options,
    ) -> Self {
        Self {
            pending: VecDeque::new(),
            pending_edits: 0,
            pending_edits_gauge: QueueLength::default(),
            received: 0,
            dispatched: 0,
            in_flight: vec![],
            in_flight_since: Moment::default(),
            awaiting_store: VecDeque::new(),
            store: StoreState::new(durability, store_activity, options),
        }
    }

    /// Returns whether no updates are waiting to be dispatched.
    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Returns a gauge of the pending edits that other threads can read.
    pub(crate) fn pending_edits_gauge(&self) -> QueueLength {
        self.pending_edits_gauge.clone()
    }

    pub(crate) fn batches_received(&self) -> u64 {
        self.received
    }

    pub(crate) fn batches_dispatched(&self) -> u64 {
        self.dispatched
    }

    /// Returns the number of batches whose updates all have their verdicts.
    pub(crate) fn batches_decided(&self) -> u64 {
        self.dispatched - self.in_flight.len() as u64
    }

    /// Queues a batch of updates. If too many edits are pending, or it has a replacement and
    /// another one is pending, rejects the batch and returns `false`.
    pub(crate) fn enqueue(
        &mut self,
        updates: Vec<SourcedUpdate>,
        reply_to: oneshot::Sender<UpdateReply>,
        received_at: Moment,
        effects: &mut Vec<Effect>,
    ) -> bool {
        // An empty update still takes a slot, so it counts as one edit.
        let edits: usize = updates.iter().map(|update| update.edits().max(1)).sum();
        let pending = self.pending_edits;
        let max_pending = MAX_PENDING_EDITS;
        if pending > 0 && pending + edits > max_pending {
            let full = NodeError::TooManyPending { pending, max_pending };
            effects.push(Effect::ReplyToUpdates(reply_to, Err(full)));
            return false;
        }

        let has_replacement = updates.iter().any(SourcedUpdate::is_replacement);
        if has_replacement && self.pending.iter().any(|batch| batch.has_replacement) {
            effects.push(Effect::ReplyToUpdates(reply_to, Err(NodeError::ReplacementPending)));
            return false;
        }

        self.pending_edits += edits;
        self.pending_edits_gauge.set(self.pending_edits);
        self.received += 1;
        self.pending.push_back(Batch {
            is_from_feed: updates.iter().any(|update| update.is_from_feed),
            updates: updates.into(),
            verdicts: vec![],
            edits,
            has_replacement,
            reply_to,
            received_at,
        });
        true
    }

    /// Returns whether the next batch to be dispatched has a replacement.
    pub(crate) fn is_replacement_next(&self) -> bool {
        self.pending.front().is_some_and(|batch| batch.has_replacement)
    }

    /// Takes the updates for the next quantum: whole batches up to `MAX_QUANTUM_EDITS`, but at most
    /// `max_updates`. A batch with a replacement is taken alone.
    pub(crate) fn dispatch(&mut self, max_updates: usize) -> Vec<SourcedUpdate> {
        let mut taken = vec![];
        let mut edits = 0;
        let is_replacement = self.is_replacement_next();
        while let Some(batch) = self.pending.front() {
            let is_full = edits > 0 && (is_replacement || edits + batch.edits > MAX_QUANTUM_EDITS);
            if is_full || taken.len() == max_updates || (batch.has_replacement && !is_replacement) {
                break;
            }

            let Some(mut batch) = self.pending.pop_front() else { break };
            if self.in_flight.is_empty() {
                self.in_flight_since = batch.received_at;
            }
            edits += batch.edits;
            self.pending_edits -= batch.edits;
            self.dispatched += 1;

            let update_count = batch.updates.len().min(max_updates - taken.len());
            taken.extend(batch.updates.drain(..update_count));
            if batch.updates.is_empty() {
                batch.updates.shrink_to_fit();
            }
            self.in_flight.push(DispatchedBatch { update_count, batch });
        }
        self.pending_edits_gauge.set(self.pending_edits);
        taken
    }

    /// Returns the part of a quantum's `verdicts` that belongs to batch number `batch`, or `None`
    /// if that quantum did not have it. Postponed updates have no verdict.
    pub(crate) fn batch_verdicts<'v>(
        &self,
        batch: u64,
        verdicts: &'v [UpdateVerdict],
    ) -> Option<&'v [UpdateVerdict]> {
        let index = self.in_flight_index(batch)?;
        let start: usize = self.in_flight[..index].iter().map(|earlier| earlier.update_count).sum();
        let verdicts = verdicts.get(start..).unwrap_or_default();
        Some(&verdicts[..verdicts.len().min(self.in_flight[index].update_count)])
    }

    fn in_flight_index(&self, batch: u64) -> Option<usize> {
        let later_batches = self.dispatched.checked_sub(batch)? as usize;
        self.in_flight.len().checked_sub(later_batches + 1)
    }

    /// Replies to the in-flight batches with their verdicts, or defers each reply until its batch
    /// is persisted if the durability setting requires that. A batch with updates left, such as the
    /// `postponed` ones, returns to the queue.
    pub(crate) fn on_verdicts(
        &mut self,
        verdicts: Vec<UpdateVerdict>,
        postponed: Vec<SourcedUpdate>,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        let mut verdicts = verdicts.into_iter();
        let mut postponed = postponed.into_iter();
        let mut unfinished = vec![];
        for DispatchedBatch { update_count, mut batch } in mem::take(&mut self.in_flight) {
            let decided = verdicts.len().min(update_count);
            let returned = Vec::from_iter(postponed.by_ref().take(update_count - decided));
            // The quantum was cancelled before it started and applied nothing.
            if decided + returned.len() < update_count {
                effects.push(batch.fail(NodeError::Ended));
                continue;
            }

            let earlier = batch.verdicts.len();
            batch.verdicts.extend(verdicts.by_ref().take(decided));
            for update in returned.into_iter().rev() {
                batch.updates.push_front(update);
            }

            // A feed's follower sends the rest again, after the update that had no memory.
            if batch.is_from_feed && first_deferral(&batch.verdicts[earlier..]).is_some() {
                batch.updates.clear();
            }

            if batch.updates.is_empty() && unfinished.is_empty() {
                self.acknowledge(batch, now, effects);
            } else {
                unfinished.push(batch);
            }
        }

        for batch in unfinished.into_iter().rev() {
            self.dispatched -= 1;
            self.pending_edits += batch.edits;
            self.pending.push_front(batch);
        }
        self.pending_edits_gauge.set(self.pending_edits);
    }

    /// Replies to a batch that has all its verdicts, now or once it is persisted.
    fn acknowledge(&mut self, batch: Batch, now: Moment, effects: &mut Vec<Effect>) {
        let Batch { verdicts, reply_to, .. } = batch;
        match self.store.reply_time(&verdicts, now) {
            ReplyTime::Now(persistence) => effects.push(reply(reply_to, verdicts, persistence)),
            ReplyTime::AfterWrite { ticket } => {
                self.awaiting_store.push_back(DeferredReply {
                    ticket,
                    since: now,
                    verdicts,
                    reply_to,
                });
            }
        }
    }

    /// Sends the replies that were waiting for the writes up to and including `ticket`.
    fn reply_through(&mut self, ticket: u64, effects: &mut Vec<Effect>) {
        while let Some(deferred) =
            self.awaiting_store.pop_front_if(|deferred| deferred.ticket <= ticket)
        {
            effects.push(reply(deferred.reply_to, deferred.verdicts, Some(Persistence::Durable)));
        }
    }

    /// Fails the update requests that have waited at least `timeout` for the store with `InDoubt`,
    /// which means that their updates may or may not survive.
    fn fail_in_doubt(&mut self, timeout: Duration, now: Moment, effects: &mut Vec<Effect>) {
        let has_timed_out = |deferred: &mut DeferredReply| now.since(deferred.since) >= timeout;
        while let Some(deferred) = self.awaiting_store.pop_front_if(has_timed_out) {
            let in_doubt = Err(NodeError::InDoubt);
            effects.push(Effect::ReplyToUpdates(deferred.reply_to, in_doubt));
        }
    }

    /// Replies with `error` to the sender of every batch of updates that is queued or on a worker.
    pub(crate) fn reject_all(&mut self, error: &NodeError, effects: &mut Vec<Effect>) {
        let in_flight = self.in_flight.drain(..).map(|dispatched| dispatched.batch);
        let undecided = in_flight.chain(self.pending.drain(..));
        effects.extend(undecided.map(|batch| batch.fail(error.clone())));
        self.pending_edits = 0;
        self.pending_edits_gauge.set(0);
    }

    /// Returns the arrival time of the oldest batch that has no verdicts yet.
    pub(crate) fn oldest_arrival(&self) -> Option<Moment> {
        let in_flight = self.in_flight.first().map(|_| self.in_flight_since);
        in_flight.or(self.pending.front().map(|batch| batch.received_at))
    }

    /// Returns the arrival time of the oldest batch of updates among those last handed to a worker.
    pub(crate) fn in_flight_since(&self) -> Moment {
        self.in_flight_since
    }
}

/// Returns the index of the first update that may fit later, and the limit that keeps it out now.
pub(crate) fn first_deferral(verdicts: &[UpdateVerdict]) -> Option<(usize, Overload)> {
    verdicts.iter().enumerate().find_map(|(index, verdict)| {
        let overload = verdict.memory_overload().filter(|overload| !overload.is_permanent())?;
        Some((index, overload))
    })
}

fn reply(
    reply_to: oneshot::Sender<UpdateReply>,
    verdicts: Vec<UpdateVerdict>,
    persistence: Option<Persistence>,
) -> Effect {
    Effect::ReplyToUpdates(reply_to, Ok(UpdateVerdicts { verdicts, persistence }))
}
