//! A live session's update log: orders updates, persists them and acknowledges them. An update goes
//! through four stages:
//!
//! 1. It is **pending** while a worker holds the solve.
//! 2. It is **dispatched** with the next quantum, unless that would restart a nearly finished run.
//!    The worker checks it against the system and earlier idempotency keys; if accepted, it
//!    produces the next version (`solve/updates.rs`). Replaying the accepted updates in order
//!    reproduces `A` and `b` bit for bit.
//! 3. It returns with a **verdict**. An accepted update is sent to the store under a ticket.
//! 4. It is **acknowledged**: immediately, or with `sync` durability once it is persisted.
//!
//! A replacement of the whole system goes through the same stages, in a quantum of its own, and is
//! sent to the store as a checkpoint.
//!
//! After a failure the store has missed records, so it is sent a full checkpoint. If another node
//! could take over the session in the meantime, acknowledgements wait for that checkpoint, for a few
//! seconds at most.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use tokio::sync::oneshot;
use weir_policy::durability::{self, Durability, Persistence, StoreActivity};
use weir_policy::ids::FrameSequence;
use weir_policy::scheduling::QueueLength;
use weir_policy::stored_bytes::{checkpoint_bytes, network_bytes, network_edit_bytes};
use weir_protocol::feeds::FeedCursor;
use weir_protocol::status::SessionDurability;
use weir_protocol::storage::record::{Checkpoint, SessionRecord, UpdateRecord};
use weir_protocol::stream::frame::EndReason;
use weir_runtime::moment::Moment;
use weir_runtime::storage::StorageError;
use weir_solver::Options;

use crate::effect::{Effect, UpdateReply};
use crate::error::NodeError;
use crate::messages::{StoreWrite, UpdateVerdicts};
use crate::solve::{RecordOptions, SourcedUpdate, UpdateVerdict};

/// Maximum number of edits to `A` or `b` that may wait in one session's queue (about 50 MB).
/// Further batches are rejected.
pub(crate) const MAX_PENDING_EDITS: usize = 1 << 20;

/// Maximum number of edits to `A` or `b` handed to a worker for one time slice, unless a single
/// batch is larger.
const MAX_QUANTUM_EDITS: usize = 1 << 17;

/// Maximum number of edits that may be acknowledged but not yet persisted under interval
/// durability.
const MAX_UNPERSISTED_EDITS: usize = 1 << 20;

/// When a write to a shared store fails, senders that have waited this long get an error instead of
/// waiting for another retry. Every sender thus gets a reply within ten seconds.
const STORE_WAIT_TIMEOUT: Duration = Duration::from_secs(4);

/// The pending, in-flight and unacknowledged updates of one session, and their persistence state.
pub(crate) struct UpdateLog {
    pending: VecDeque<Batch>,
    pending_edits: usize,
    /// The number of queued edits to `A` or `b` (`pending_edits`), shared so that the worker
    /// running the solver can read it.
    pending_edits_gauge: QueueLength,
    /// Number of batches of updates queued since the session was opened or last restored.
    received: u64,
    dispatched: u64,
    /// The update count and reply channel of each batch of updates that a worker is applying now,
    /// in order.
    in_flight: Vec<(usize, oneshot::Sender<UpdateReply>)>,
    /// Arrival time of the oldest batch of updates that a worker is applying now, for measuring
    /// update latency.
    in_flight_since: Moment,
    /// Replies to senders of applied updates, held back until the store confirms that the updates
    /// are persisted.
    awaiting_store: VecDeque<DeferredReply>,
    store: StoreState,
}

struct Batch {
    updates: Vec<SourcedUpdate>,
    edits: usize,
    has_replacement: bool,
    reply_to: oneshot::Sender<UpdateReply>,
    received_at: Moment,
}

struct DeferredReply {
    ticket: u64,
    since: Moment,
    verdicts: Vec<UpdateVerdict>,
    reply_to: oneshot::Sender<UpdateReply>,
}

/// The progress of a session's writes to the store.
struct StoreState {
    /// Whether updates are persisted before they are acknowledged or within an interval; `None` if
    /// the session is not persisted.
    durability: Option<Durability>,
    store_activity: StoreActivity,
    /// The solver options as the client requested them, without this node's memory limit.
    options: Options,
    wants_checkpoint: bool,
    /// Ticket (write sequence number) of the last checkpoint sent; every later record has been sent
    /// too. `None` before the first checkpoint and after a store failure.
    checkpoint_ticket: Option<u64>,
    /// Whether any checkpoint has been persisted.
    has_checkpoint: bool,
    sent_ticket: u64,
    acked_ticket: u64,
    /// Ticket (sequence number) of the last write that includes feed cursors, which must be
    /// persisted even if no update was accepted.
    cursor_ticket: u64,
    /// Estimated size of the last checkpoint. `logged_bytes` estimates the updates logged after it,
    /// and `bytes_in_flight` the checkpoints not yet acknowledged.
    checkpoint_bytes: u64,
    logged_bytes: u64,
    bytes_in_flight: u64,
    /// Writes that the store has not acknowledged yet.
    in_flight: VecDeque<PendingWrite>,
    unpersisted_edits: usize,
    /// Number of consecutive store failures.
    failures: u32,
    is_retrying: bool,
    /// Whether acknowledgements wait for the next checkpoint, because a shared store failed or lost
    /// the session.
    defers_replies: bool,
}

struct PendingWrite {
    ticket: u64,
    edits: usize,
    /// Estimated size of the checkpoint in this write; 0 for other writes.
    checkpoint_bytes: u64,
    since: Moment,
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
            store: StoreState {
                durability,
                store_activity,
                options,
                wants_checkpoint: false,
                checkpoint_ticket: None,
                has_checkpoint: false,
                sent_ticket: 0,
                acked_ticket: 0,
                cursor_ticket: 0,
                checkpoint_bytes: 0,
                logged_bytes: 0,
                bytes_in_flight: 0,
                in_flight: VecDeque::new(),
                unpersisted_edits: 0,
                failures: 0,
                is_retrying: false,
                defers_replies: false,
            },
        }
    }

    /// Marks the log as belonging to a restored session, which already has a stored checkpoint.
    pub(crate) fn restored(mut self) -> Self {
        self.store.has_checkpoint = true;
        self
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
        self.pending.push_back(Batch { updates, edits, has_replacement, reply_to, received_at });
        true
    }

    /// Returns whether the next batch to be dispatched has a replacement.
    pub(crate) fn is_replacement_next(&self) -> bool {
        self.pending.front().is_some_and(|batch| batch.has_replacement)
    }

    /// Takes the updates for the next quantum: whole batches, up to `MAX_QUANTUM_EDITS`. A batch
    /// with a replacement is taken alone.
    pub(crate) fn dispatch(&mut self) -> Vec<SourcedUpdate> {
        let mut taken = vec![];
        let mut edits = 0;
        let is_replacement = self.is_replacement_next();
        while let Some(batch) = self.pending.front() {
            let is_full = edits > 0 && (is_replacement || edits + batch.edits > MAX_QUANTUM_EDITS);
            if is_full || batch.has_replacement && !is_replacement {
                break;
            }
            let Some(batch) = self.pending.pop_front() else { break };
            let Batch { updates, edits: batch_edits, reply_to, received_at, .. } = batch;
            if self.in_flight.is_empty() {
                self.in_flight_since = received_at;
            }
            edits += batch_edits;
            self.pending_edits -= batch_edits;
            self.dispatched += 1;
            self.in_flight.push((updates.len(), reply_to));
            taken.extend(updates);
        }
        self.pending_edits_gauge.set(self.pending_edits);
        taken
    }

    /// Returns the part of a quantum's `verdicts` that belongs to batch number `batch`, or `None`
    /// if that quantum did not process it.
    pub(crate) fn batch_verdicts<'v>(
        &self,
        batch: u64,
        verdicts: &'v [UpdateVerdict],
    ) -> Option<&'v [UpdateVerdict]> {
        let behind = self.dispatched.checked_sub(batch)? as usize;
        let index = self.in_flight.len().checked_sub(behind + 1)?;
        let before: usize = self.in_flight[..index].iter().map(|(count, _)| count).sum();
        // As in `on_verdicts`, an empty batch completes even if the quantum never started.
        verdicts.get(before..).unwrap_or_default().get(..self.in_flight[index].0)
    }

    /// Replies to the in-flight batches with their verdicts, or defers each reply until its batch
    /// is persisted if the durability setting requires that.
    pub(crate) fn on_verdicts(
        &mut self,
        verdicts: Vec<UpdateVerdict>,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        let mut verdicts = verdicts.into_iter();
        for (count, reply_to) in mem::take(&mut self.in_flight) {
            let batch_verdicts: Vec<UpdateVerdict> = verdicts.by_ref().take(count).collect();
            // The quantum was cancelled before it started and applied nothing.
            if batch_verdicts.len() < count {
                effects.push(Effect::ReplyToUpdates(reply_to, Err(NodeError::Ended)));
                continue;
            }
            match self.store.persistence_or_ticket(&batch_verdicts, now) {
                Ok(persistence) => effects.push(reply(reply_to, batch_verdicts, persistence)),
                Err(ticket) => {
                    let deferred =
                        DeferredReply { ticket, since: now, verdicts: batch_verdicts, reply_to };
                    self.awaiting_store.push_back(deferred);
                }
            }
        }
    }

    /// Sends the update replies that were waiting for store writes with sequence numbers up to and
    /// including `ticket`.
    fn reply_through(&mut self, ticket: u64, persistence: Persistence, effects: &mut Vec<Effect>) {
        while let Some(deferred) =
            self.awaiting_store.pop_front_if(|deferred| deferred.ticket <= ticket)
        {
            effects.push(reply(deferred.reply_to, deferred.verdicts, Some(persistence)));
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
        let pending = self.pending.drain(..).map(|batch| batch.reply_to);
        let undecided = self.in_flight.drain(..).map(|(_, reply_to)| reply_to).chain(pending);
        effects
            .extend(undecided.map(|reply_to| Effect::ReplyToUpdates(reply_to, Err(error.clone()))));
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

    /// Returns which records the next quantum must produce for the store: accepted updates, a
    /// checkpoint, or both.
    pub(crate) fn recording(&self) -> RecordOptions {
        let StoreState { checkpoint_ticket, wants_checkpoint, .. } = &self.store;
        RecordOptions { updates: checkpoint_ticket.is_some(), checkpoint: *wants_checkpoint }
    }

    /// Returns whether a checkpoint of the session has been requested, so that the solver must go
    /// to a worker to take it.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.store.wants_checkpoint
    }

    /// Makes the worker copy the system and `x` for the store (a checkpoint) in the solver's next
    /// time slice.
    pub(crate) fn request_checkpoint(&mut self) {
        self.store.wants_checkpoint = true;
    }

    /// Returns whether the store has acknowledged the session's entire state.
    pub(crate) fn is_fully_persisted(&self) -> bool {
        let StoreState { checkpoint_ticket, acked_ticket, sent_ticket, failures, .. } = &self.store;
        checkpoint_ticket.is_some() && acked_ticket == sent_ticket && *failures == 0
    }

    /// Returns whether the session's state is durable, still being written, or not durable because
    /// the store is failing. `None` if the session is not persisted.
    pub(crate) fn durability(&self) -> Option<SessionDurability> {
        self.store.durability?;
        Some(match self.store.failures {
            0 if self.is_fully_persisted() => SessionDurability::Durable,
            0 => SessionDurability::Pending,
            _ => SessionDurability::NotDurable,
        })
    }

    /// Returns whether the store has, or is about to have, a checkpoint to restore from. Updates
    /// applied since a store failure may be missing from it. A retry in flight counts too, because
    /// its success acknowledges the waiting updates as durable.
    pub(crate) fn is_stored(&self) -> bool {
        self.store.has_checkpoint || self.store.checkpoint_ticket.is_some()
    }

    /// Returns whether the store has, or is about to have, a checkpoint and is not failing, so that
    /// a restart would restore the session. Writes may still be in flight.
    pub(crate) fn survives_restart(&self) -> bool {
        self.is_stored() && self.store.failures == 0
    }

    /// Returns how long an update has been waiting for a worker, or a write has been overdue. It is
    /// unlimited while the store fails.
    pub(crate) fn acknowledgement_delay(&self, now: Moment) -> Duration {
        if self.store.failures > 0 {
            return Duration::MAX;
        }

        let planned = match self.store.durability {
            Some(Durability::Interval(interval)) => interval,
            Some(Durability::Sync) | None => Duration::ZERO,
        };
        let oldest_write = self.store.in_flight.front();
        let in_store = oldest_write.map(|write| now.since(write.since).saturating_sub(planned));
        let in_queue = self.oldest_arrival().map(|arrival| now.since(arrival));
        in_store.max(in_queue).unwrap_or_default()
    }

    /// Returns the estimated size of the checkpoints in flight, in bytes.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.store.bytes_in_flight
    }

    /// Returns the solver options as the client requested them.
    pub(crate) fn options(&self) -> &Options {
        &self.store.options
    }

    /// Sends a checkpoint to the store, which replaces all earlier records.
    pub(crate) fn persist_checkpoint(
        &mut self,
        record: SessionRecord,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        let store = &mut self.store;
        let Checkpoint { matrix, b, network, reports, .. } = &record.checkpoint;
        store.checkpoint_bytes = checkpoint_bytes(b.len(), matrix.nnz())
            + network_bytes(network.as_ref())
            + reports.memory_bytes();
        store.logged_bytes = 0;
        store.wants_checkpoint = false;
        // A checkpoint that is queued behind another, as replacements can be, counts as edits. This
        // defers the replies if the store falls behind.
        let edits = if store.bytes_in_flight > 0 { matrix.nnz() + b.len() } else { 0 };
        let ticket = store.next_ticket(edits, store.checkpoint_bytes, now);
        store.checkpoint_ticket = Some(ticket);
        if !record.stream.feeds.is_empty() {
            store.cursor_ticket = ticket;
        }
        // In-flight writes are bounded: one periodic checkpoint at a time, and deferred replies
        // apply backpressure to updates and replacements.
        effects.push(Effect::Persist { ticket, record: StoreWrite::Checkpoint(Box::new(record)) });
    }

    /// Appends accepted updates and moved feed cursors to the stored log. Does nothing after a
    /// failure, until the next checkpoint.
    pub(crate) fn persist_updates(
        &mut self,
        updates: Vec<UpdateRecord>,
        cursors: Vec<FeedCursor>,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        const EDIT_BYTES: usize = 24;
        const REPORT_BYTES: usize = 256;
        let store = &mut self.store;
        if updates.is_empty() && cursors.is_empty() || store.checkpoint_ticket.is_none() {
            return;
        }
        let edits: usize = updates.iter().map(|update| update.delta.len().max(1)).sum();
        store.logged_bytes += (EDIT_BYTES * (edits + updates.len() + cursors.len())) as u64;
        store.logged_bytes +=
            updates.iter().map(|update| network_edit_bytes(&update.delta) as u64).sum::<u64>();
        let reports = updates.iter().filter_map(|update| update.report.as_ref());
        store.logged_bytes += reports
            .map(|report| (REPORT_BYTES + EDIT_BYTES * report.costs.len()) as u64)
            .sum::<u64>();
        let is_checkpoint_due =
            durability::needs_checkpoint(store.logged_bytes, store.checkpoint_bytes);
        // Wait until the previous checkpoint has been written.
        store.wants_checkpoint |= is_checkpoint_due && store.bytes_in_flight == 0;
        let ticket = store.next_ticket(edits, 0, now);
        if !cursors.is_empty() {
            store.cursor_ticket = ticket;
        }
        effects.push(Effect::Persist { ticket, record: StoreWrite::Updates(updates, cursors) });
    }

    /// Writes the close marker with the last frame's sequence number, so that subscribers can
    /// resume without a gap after a restore. Does nothing after a store failure, until the next
    /// checkpoint.
    pub(crate) fn persist_close(
        &mut self,
        last: FrameSequence,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        if self.store.checkpoint_ticket.is_some() {
            let ticket = self.store.next_ticket(0, 0, now);
            effects.push(Effect::Persist { ticket, record: StoreWrite::Close(last) });
        }
    }

    /// Finalizes the log of an ended session. Its stored records are deleted unless it will resume
    /// here or on another node.
    pub(crate) fn close(
        &mut self,
        reason: EndReason,
        last: FrameSequence,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        self.store.wants_checkpoint = false;
        self.fail_stranded(now, effects);
        match reason {
            _ if self.store.durability.is_none() => {}
            EndReason::Draining => self.persist_close(last, now, effects),
            // Eviction has already written the close marker, and a moved session belongs to another
            // node.
            EndReason::Evicted | EndReason::Moved => {}
            _ => effects.push(Effect::DeleteStored),
        }
    }

    /// Fails the replies that are waiting for another checkpoint, which an ended session will never
    /// write.
    pub(crate) fn fail_stranded(&mut self, now: Moment, effects: &mut Vec<Effect>) {
        if self.store.defers_replies && self.store.checkpoint_ticket.is_none() {
            self.fail_in_doubt(Duration::ZERO, now, effects);
        }
    }

    /// Handles the store's result for all writes up to and including `ticket`.
    pub(crate) fn on_persist_done(
        &mut self,
        ticket: u64,
        result: Result<(), StorageError>,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) -> StoreEvent {
        let store = &mut self.store;
        store.acked_ticket = store.acked_ticket.max(ticket);
        while let Some(write) = store.in_flight.pop_front_if(|write| write.ticket <= ticket) {
            store.unpersisted_edits -= write.edits;
            store.bytes_in_flight -= write.checkpoint_bytes;
        }
        // A result for a ticket before the latest checkpoint concerns records that the checkpoint
        // supersedes.
        let is_current =
            store.checkpoint_ticket.is_some_and(|checkpoint_ticket| checkpoint_ticket <= ticket);

        let error = match result {
            Ok(()) => {
                store.has_checkpoint |= is_current;
                let had_failed = is_current && mem::take(&mut store.failures) > 0;
                store.defers_replies &= !is_current;
                self.reply_through(ticket, Persistence::Durable, effects);
                return if had_failed { StoreEvent::Recovered } else { StoreEvent::None };
            }
            Err(StorageError::Fenced) => {
                self.fail_in_doubt(Duration::ZERO, now, effects);
                return StoreEvent::Fenced;
            }
            Err(error) => error,
        };
        let is_shared = matches!(
            error,
            StorageError::Partitioned(_) | StorageError::DataLost | StorageError::Full
        );
        if store.checkpoint_ticket.is_none()
            && store.defers_replies
            && error == StorageError::DataLost
        {
            // The store is reachable again.
            store.wants_checkpoint = true;
            return StoreEvent::DataLost;
        }
        if !is_current {
            // With a shared store, deferred replies wait for the next checkpoint instead.
            if !is_shared {
                self.reply_through(ticket, Persistence::NotDurable, effects);
            }
            return StoreEvent::None;
        }
        store.checkpoint_ticket = None;
        store.defers_replies = is_shared;
        if error == StorageError::DataLost {
            store.wants_checkpoint = true;
            return StoreEvent::DataLost;
        }
        if !is_shared {
            let sent_ticket = store.sent_ticket;
            self.reply_through(sent_ticket, Persistence::NotDurable, effects);
        } else if error == StorageError::Full {
            self.fail_in_doubt(Duration::ZERO, now, effects);
        } else {
            self.fail_in_doubt(STORE_WAIT_TIMEOUT, now, effects);
        }
        StoreEvent::Failed(error)
    }

    /// Counts a store failure. Returns whether it is the first in a row, and the retry delay unless
    /// a retry is already scheduled.
    pub(crate) fn record_failure(&mut self, error: &StorageError) -> (bool, Option<Duration>) {
        let store = &mut self.store;
        let is_first_failure = store.failures == 0;
        store.failures = store.failures.saturating_add(1);
        let was_retrying = mem::replace(&mut store.is_retrying, true);
        let backoff = if !store.defers_replies {
            durability::retry_backoff(store.failures)
        } else if *error == StorageError::Full {
            // Updates are rejected meanwhile, and each attempt fills the store for a moment.
            durability::retry_backoff(store.failures.min(3))
        } else {
            durability::RETRY_DELAY_WITH_WAITERS
        };
        (is_first_failure, (!was_retrying).then_some(backoff))
    }

    /// Retries the store after a failure by requesting a checkpoint.
    pub(crate) fn retry_store(&mut self) {
        self.store.is_retrying = false;
        self.store.wants_checkpoint |= self.store.checkpoint_ticket.is_none();
    }
}

/// What the result of a store write means for the session: nothing new, the store failed or
/// recovered, it lost the session, or another node took over.
pub(crate) enum StoreEvent {
    None,
    /// The store has recovered from a failure and has the entire session again.
    Recovered,
    Failed(StorageError),
    /// The store has lost the session and needs a checkpoint immediately.
    DataLost,
    /// Another node has taken over the session.
    Fenced,
}

impl StoreState {
    /// Returns the persistence status to report for these verdicts now, or `Err` with the ticket
    /// that the reply must wait for.
    fn persistence_or_ticket(
        &self,
        verdicts: &[UpdateVerdict],
        now: Moment,
    ) -> Result<Option<Persistence>, u64> {
        let Some(durability) = self.durability else { return Ok(None) };
        let is_accepted = |verdict: &UpdateVerdict| {
            matches!(verdict, UpdateVerdict::Accepted { .. } | UpdateVerdict::Duplicate { .. })
        };
        match durability {
            _ if !verdicts.iter().any(is_accepted) && self.cursor_ticket <= self.acked_ticket => {
                Ok(None)
            }
            // The next ticket will be the checkpoint's.
            _ if self.checkpoint_ticket.is_none() && self.defers_replies => {
                Err(self.sent_ticket + 1)
            }
            _ if self.checkpoint_ticket.is_none() => Ok(Some(Persistence::NotDurable)),
            _ if self.acked_ticket == self.sent_ticket => Ok(Some(Persistence::Durable)),
            Durability::Interval(within)
                if self.unpersisted_edits <= MAX_UNPERSISTED_EDITS
                    && self.is_keeping_up(within, now) =>
            {
                Ok(Some(Persistence::DurableWithin(within)))
            }
            Durability::Interval(_) | Durability::Sync => Err(self.sent_ticket),
        }
    }

    /// Returns whether the store is healthy and no write has taken longer than `within`.
    fn is_keeping_up(&self, within: Duration, now: Moment) -> bool {
        let is_slow = self.store_activity.exceeds(within, now.since(Moment::default()));
        let is_overdue = |write: &PendingWrite| now.since(write.since) > within;
        self.failures == 0 && !is_slow && !self.in_flight.front().is_some_and(is_overdue)
    }

    fn next_ticket(&mut self, edits: usize, checkpoint_bytes: u64, now: Moment) -> u64 {
        self.sent_ticket += 1;
        self.unpersisted_edits += edits;
        self.bytes_in_flight += checkpoint_bytes;
        self.in_flight.push_back(PendingWrite {
            ticket: self.sent_ticket,
            edits,
            checkpoint_bytes,
            since: now,
        });
        self.sent_ticket
    }
}

fn reply(
    reply_to: oneshot::Sender<UpdateReply>,
    verdicts: Vec<UpdateVerdict>,
    persistence: Option<Persistence>,
) -> Effect {
    Effect::ReplyToUpdates(reply_to, Ok(UpdateVerdicts { verdicts, persistence }))
}
