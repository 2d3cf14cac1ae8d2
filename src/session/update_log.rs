//! The changes of a live session, in the order in which they count. The life of a change:
//!
//! 1. It arrives and **waits** while a worker has the solve.
//! 2. It **goes out** with the next quantum, unless a run is nearly done that would have to begin anew. There it is
//!    decided whether it counts, by the system and the names of earlier changes; if so, it makes the next version
//!    (`solve/live.rs`). Whoever applies what counted, in the same order, holds the same `A` and `b`, to the bit.
//! 3. It comes back **decided**. What counts goes to the store under a ticket.
//! 4. Its sender is **answered**: at once, or with `sync` when the store has it.
//!
//! A store that has failed has missed something, so it is given the whole session again. Where other nodes could go on
//! with the session meanwhile, answers wait for that, for some seconds at most.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use tokio::sync::oneshot;
use weir_solver::Options;

use crate::ids::FrameSequence;
use crate::policy::durability::{self, Durability, Persistence, StoreActivity};
use crate::policy::scheduling::QueueLength;
use crate::protocol::feeds::FeedCursor;
use crate::protocol::frame::EndReason;
use crate::protocol::record::{Checkpoint, SessionRecord, UpdateRecord};
use crate::protocol::status::SessionDurability;
use crate::runtime::moment::Moment;
use crate::runtime::storage::StorageError;
use crate::session::effect::{Effect, UpdateReply};
use crate::session::messages::{SessionError, StoreWrite, UpdateVerdicts};
use crate::session::solve::{RecordOptions, SourcedUpdate, UpdateVerdict};

/// Edits that may wait for one session: a million costs at a time, about 50 MB.
pub const MAX_PENDING_EDITS: usize = 1 << 20;

/// Edits that go with one quantum, unless one batch holds more.
const MAX_QUANTUM_EDITS: usize = 1 << 17;

/// Edits that are answered for and not kept yet, where that may come later.
const MAX_UNPERSISTED_EDITS: usize = 1 << 20;

/// When a store that others share has failed, who has waited for longer than this does not wait for another try: so that
/// everybody is answered within ten seconds.
const STORE_WAIT_TIMEOUT: Duration = Duration::from_secs(4);

/// What is known here of the changes of one session.
pub struct UpdateLog {
    pending: VecDeque<Batch>,
    pending_edits: usize,
    /// The same number, for the worker that has the solve.
    pending_edits_gauge: QueueLength,
    /// Batches that ever arrived, and those that have gone out.
    received: u64,
    dispatched: u64,
    /// Senders whose changes are out, in order, and how many each sent.
    in_flight: Vec<(usize, oneshot::Sender<UpdateReply>)>,
    /// When the first of them came.
    in_flight_since: Moment,
    /// Answers that wait for the store.
    awaiting_store: VecDeque<DeferredReply>,
    store: StoreState,
}

struct Batch {
    updates: Vec<SourcedUpdate>,
    edits: usize,
    reply_to: oneshot::Sender<UpdateReply>,
    received_at: Moment,
}

struct DeferredReply {
    ticket: u64,
    since: Moment,
    verdicts: Vec<UpdateVerdict>,
    reply_to: oneshot::Sender<UpdateReply>,
}

/// What the store has of the session, and what is on its way there.
struct StoreState {
    /// None where nothing is kept.
    durability: Option<Durability>,
    store_activity: StoreActivity,
    /// As the client asked for them.
    options: Options,
    wants_checkpoint: bool,
    /// The ticket of the last whole session that it was given; none since it failed. It has had everything after that.
    checkpoint_ticket: Option<u64>,
    /// A checkpoint has been kept.
    has_checkpoint: bool,
    sent_ticket: u64,
    acked_ticket: u64,
    /// The last ticket with cursors of feeds. These have to be kept even if no update was accepted.
    cursor_ticket: u64,
    /// Bytes of the last checkpoint, of the updates after it, and of what is not done yet.
    checkpoint_bytes: u64,
    logged_bytes: u64,
    bytes_in_flight: u64,
    /// What was sent and is not done yet.
    in_flight: VecDeque<PendingWrite>,
    unpersisted_edits: usize,
    /// In a row.
    failures: u32,
    is_retrying: bool,
    /// It has nothing to go on from, and what counts meanwhile waits for the next whole session.
    defers_replies: bool,
}

struct PendingWrite {
    ticket: u64,
    edits: usize,
    since: Moment,
}

impl UpdateLog {
    /// Nothing is kept without a durability.
    pub fn new(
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

    /// The same for a session that has come from the store.
    pub fn restored(mut self) -> Self {
        self.store.has_checkpoint = true;
        self
    }

    /// Whether no change waits.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub fn pending_edits(&self) -> usize {
        self.pending_edits
    }

    /// The same, to be read by others at any time.
    pub fn pending_edits_gauge(&self) -> QueueLength {
        self.pending_edits_gauge.clone()
    }

    pub fn batches_received(&self) -> u64 {
        self.received
    }

    pub fn batches_dispatched(&self) -> u64 {
        self.dispatched
    }

    /// Changes arrive, and wait, unless too many do already.
    pub fn enqueue(
        &mut self,
        updates: Vec<SourcedUpdate>,
        reply_to: oneshot::Sender<UpdateReply>,
        received_at: Moment,
        effects: &mut Vec<Effect>,
    ) -> bool {
        // An update without edits waits as long as any other.
        let edits: usize = updates.iter().map(|update| update.edits().max(1)).sum();
        let (pending, max_pending) = (self.pending_edits, MAX_PENDING_EDITS);
        if pending > 0 && pending + edits > max_pending {
            let full = SessionError::TooManyPending { pending, max_pending };
            effects.push(Effect::ReplyToUpdates(reply_to, Err(full)));
            return false;
        }
        self.pending_edits += edits;
        self.pending_edits_gauge.set(self.pending_edits);
        self.received += 1;
        self.pending.push_back(Batch { updates, edits, reply_to, received_at });
        true
    }

    /// What goes with the next quantum.
    pub fn dispatch(&mut self) -> Vec<SourcedUpdate> {
        let mut taken = vec![];
        let mut edits = 0;
        while let Some(batch) = self.pending.front() {
            if edits > 0 && edits + batch.edits > MAX_QUANTUM_EDITS {
                break;
            }
            let Some(batch) = self.pending.pop_front() else { break };
            let Batch { updates, edits: batch_edits, reply_to, received_at } = batch;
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

    /// Those of a quantum's verdicts that belong to the batch with this number; none unless it was decided there.
    pub fn batch_verdicts<'v>(
        &self,
        batch: u64,
        verdicts: &'v [UpdateVerdict],
    ) -> Option<&'v [UpdateVerdict]> {
        let behind = self.dispatched.checked_sub(batch)? as usize;
        let index = self.in_flight.len().checked_sub(behind + 1)?;
        let before: usize = self.in_flight[..index].iter().map(|(count, _)| count).sum();
        // As in `on_verdicts`, an empty batch is decided even by a quantum that was not begun.
        verdicts.get(before..).unwrap_or_default().get(..self.in_flight[index].0)
    }

    /// It is decided which of the changes that were out count: answers their senders, when what they sent is kept where
    /// it is to be.
    pub fn on_verdicts(
        &mut self,
        verdicts: Vec<UpdateVerdict>,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        let mut verdicts = verdicts.into_iter();
        for (count, reply_to) in mem::take(&mut self.in_flight) {
            let batch_verdicts: Vec<UpdateVerdict> = verdicts.by_ref().take(count).collect();
            // A quantum that was not begun any more applied nothing.
            if batch_verdicts.len() < count {
                effects.push(Effect::ReplyToUpdates(reply_to, Err(SessionError::Ended)));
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

    /// Answers those who waited for the store up to this ticket.
    fn reply_through(&mut self, ticket: u64, persistence: Persistence, effects: &mut Vec<Effect>) {
        while let Some(deferred) =
            self.awaiting_store.pop_front_if(|deferred| deferred.ticket <= ticket)
        {
            effects.push(reply(deferred.reply_to, deferred.verdicts, Some(persistence)));
        }
    }

    /// Answers those who have waited so long for the store that nobody knows whether their changes will last.
    fn fail_in_doubt(&mut self, timeout: Duration, now: Moment, effects: &mut Vec<Effect>) {
        let has_timed_out = |deferred: &mut DeferredReply| now.since(deferred.since) >= timeout;
        while let Some(deferred) = self.awaiting_store.pop_front_if(has_timed_out) {
            let in_doubt = Err(SessionError::InDoubt);
            effects.push(Effect::ReplyToUpdates(deferred.reply_to, in_doubt));
        }
    }

    /// Answers everybody whose changes are undecided that nothing of theirs was applied, and why.
    pub fn reject_all(&mut self, error: SessionError, effects: &mut Vec<Effect>) {
        let pending = self.pending.drain(..).map(|batch| batch.reply_to);
        let undecided = self.in_flight.drain(..).map(|(_, reply_to)| reply_to).chain(pending);
        effects.extend(undecided.map(|reply_to| Effect::ReplyToUpdates(reply_to, Err(error))));
        self.pending_edits = 0;
        self.pending_edits_gauge.set(0);
    }

    /// When the first of the changes came that were out last.
    pub fn in_flight_since(&self) -> Moment {
        self.in_flight_since
    }

    /// What the next quantum is to write down.
    pub fn recording(&self) -> RecordOptions {
        let StoreState { checkpoint_ticket, wants_checkpoint, .. } = &self.store;
        RecordOptions { updates: checkpoint_ticket.is_some(), checkpoint: *wants_checkpoint }
    }

    /// Whether a quantum is to be asked for to that end.
    pub fn needs_checkpoint(&self) -> bool {
        self.store.wants_checkpoint
    }

    /// Has the next quantum take a checkpoint.
    pub fn request_checkpoint(&mut self) {
        self.store.wants_checkpoint = true;
    }

    /// Whether the store has all of the session.
    pub fn is_fully_persisted(&self) -> bool {
        let StoreState { checkpoint_ticket, acked_ticket, sent_ticket, failures, .. } = &self.store;
        checkpoint_ticket.is_some() && acked_ticket == sent_ticket && *failures == 0
    }

    /// Whether all of the session would outlast the process; none where nothing is kept.
    pub fn durability(&self) -> Option<SessionDurability> {
        self.store.durability?;
        Some(match self.store.failures {
            0 if self.is_fully_persisted() => SessionDurability::Durable,
            0 => SessionDurability::Pending,
            _ => SessionDurability::NotDurable,
        })
    }

    /// Whether the store has anything to go on from, or is about to; what it has missed since it failed is not
    /// in that.
    pub fn is_stored(&self) -> bool {
        self.store.has_checkpoint
            || self.store.checkpoint_ticket.is_some() && self.store.failures == 0
    }

    /// Whether the session goes on after a stop with all that counted. A store that fails may have lost it.
    pub fn survives_restart(&self) -> bool {
        self.is_stored() && self.store.failures == 0
    }

    /// Bytes of checkpoints on their way to the store.
    pub fn memory_bytes(&self) -> u64 {
        self.store.bytes_in_flight
    }

    /// As the client asked for them, where the session is kept.
    pub fn stored_options(&self) -> Option<&Options> {
        self.store.durability.map(|_| &self.store.options)
    }

    /// Whether the store has failed, and has not been given the session since.
    pub fn has_gap(&self) -> bool {
        self.store.durability.is_some() && self.store.checkpoint_ticket.is_none()
    }

    /// Gives the store the whole session, in the place of all before it.
    pub fn persist_checkpoint(
        &mut self,
        record: SessionRecord,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        let store = &mut self.store;
        let Checkpoint { matrix, rhs, reports, .. } = &record.checkpoint;
        store.checkpoint_bytes =
            12 * matrix.nnz() as u64 + 20 * rhs.len() as u64 + reports.memory_bytes();
        (store.logged_bytes, store.wants_checkpoint) = (0, false);
        store.bytes_in_flight += store.checkpoint_bytes;
        let ticket = store.next_ticket(0, now);
        store.checkpoint_ticket = Some(ticket);
        if !record.stream.feeds.is_empty() {
            store.cursor_ticket = ticket;
        }
        // What is out is bounded: one checkpoint at a time, and answers wait for the rest.
        effects.push(Effect::Persist { ticket, record: StoreWrite::Checkpoint(Box::new(record)) });
    }

    /// Gives the store the updates that count since it had the whole, and the cursors if one has moved.
    pub fn persist_updates(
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
        let reports = updates.iter().filter_map(|update| update.report.as_ref());
        store.logged_bytes +=
            reports.map(|it| (REPORT_BYTES + EDIT_BYTES * it.costs.len()) as u64).sum::<u64>();
        let is_checkpoint_due =
            durability::needs_checkpoint(store.logged_bytes, store.checkpoint_bytes);
        // Not before the last one has been written.
        store.wants_checkpoint |= is_checkpoint_due && store.bytes_in_flight == 0;
        let ticket = store.next_ticket(edits, now);
        if !cursors.is_empty() {
            store.cursor_ticket = ticket;
        }
        effects.push(Effect::Persist { ticket, record: StoreWrite::Updates(updates, cursors) });
    }

    /// Says with which frame the session is closed, where it is to go on from the store.
    pub fn persist_close(&mut self, last: FrameSequence, now: Moment, effects: &mut Vec<Effect>) {
        if self.store.checkpoint_ticket.is_some() {
            let ticket = self.store.next_ticket(0, now);
            effects.push(Effect::Persist { ticket, record: StoreWrite::Close(last) });
        }
    }

    /// The session has ended: nothing of it is kept, unless it ended with its node.
    pub fn close(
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
            // That was done before, or is another node's now.
            EndReason::Evicted | EndReason::Moved => {}
            _ => effects.push(Effect::DeleteStored),
        }
    }

    /// Answers those who wait for the next checkpoint of a session that has ended: it does not come any more.
    pub fn fail_stranded(&mut self, now: Moment, effects: &mut Vec<Effect>) {
        if self.store.defers_replies && self.store.checkpoint_ticket.is_none() {
            self.fail_in_doubt(Duration::ZERO, now, effects);
        }
    }

    /// The store has done, or not, everything up to this ticket.
    pub fn on_persist_done(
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
        }
        // Before its base is done, an answer is about what came before that.
        let is_current =
            store.checkpoint_ticket.is_some_and(|checkpoint_ticket| checkpoint_ticket <= ticket);
        if is_current {
            store.bytes_in_flight = 0;
        }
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
        let is_shared = matches!(error, StorageError::Partitioned(_) | StorageError::DataLost);
        if store.checkpoint_ticket.is_none()
            && store.defers_replies
            && error == StorageError::DataLost
        {
            // It is back.
            store.wants_checkpoint = true;
            return StoreEvent::DataLost;
        }
        if !is_current {
            // Whoever waits waits for the base.
            if !is_shared {
                self.reply_through(ticket, Persistence::NotDurable, effects);
            }
            return StoreEvent::None;
        }
        (store.checkpoint_ticket, store.defers_replies) = (None, is_shared);
        if error == StorageError::DataLost {
            store.wants_checkpoint = true;
            return StoreEvent::DataLost;
        }
        match is_shared {
            true => self.fail_in_doubt(STORE_WAIT_TIMEOUT, now, effects),
            false => {
                let sent_ticket = store.sent_ticket;
                self.reply_through(sent_ticket, Persistence::NotDurable, effects);
            }
        }
        StoreEvent::Failed(error)
    }

    /// The store has failed once more: whether that is new, and when it is to be tried again, unless that is known.
    pub fn record_failure(&mut self) -> (bool, Option<Duration>) {
        let store = &mut self.store;
        let is_first_failure = store.failures == 0;
        store.failures = store.failures.saturating_add(1);
        let was_retrying = mem::replace(&mut store.is_retrying, true);
        let backoff = match store.defers_replies {
            true => durability::RETRY_DELAY_WITH_WAITERS,
            false => durability::retry_backoff(store.failures),
        };
        (is_first_failure, (!was_retrying).then_some(backoff))
    }

    /// The store may be back.
    pub fn retry_store(&mut self) {
        self.store.is_retrying = false;
        self.store.wants_checkpoint |= self.store.checkpoint_ticket.is_none();
    }
}

/// What is to be said of the store.
pub enum StoreEvent {
    None,
    /// It had failed, and has all of the session again.
    Recovered,
    Failed(StorageError),
    /// It has to be given the whole session, at once.
    DataLost,
    /// Another node goes on with the session.
    Fenced,
}

impl StoreState {
    /// What senders are told of the durability of these changes now, or the ticket that they have to wait for.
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
            // The next ticket will be that of the whole session.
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

    /// Whether it has done all that it should have by now.
    fn is_keeping_up(&self, within: Duration, now: Moment) -> bool {
        let is_slow = self.store_activity.exceeds(within, now.since(Moment::default()));
        let is_overdue = |write: &PendingWrite| now.since(write.since) > within;
        self.failures == 0 && !is_slow && !self.in_flight.front().is_some_and(is_overdue)
    }

    fn next_ticket(&mut self, edits: usize, now: Moment) -> u64 {
        self.sent_ticket += 1;
        self.unpersisted_edits += edits;
        self.in_flight.push_back(PendingWrite { ticket: self.sent_ticket, edits, since: now });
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
