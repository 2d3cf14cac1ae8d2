//! A session's writes to the store, and what their results mean for the replies to updates.
//!
//! The session numbers its writes with *tickets*, from 1. The store's result for a ticket covers
//! all earlier ones.
//!
//! After a failure the store has missed records, so it is sent a full checkpoint. Nothing is
//! acknowledged before that is stored. The updates in the failed write are already applied, and may
//! or may not survive, so their senders get `InDoubt`. The node rejects later ones meanwhile.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use weir_policy::durability::{self, Durability, Persistence, StoreActivity};
use weir_policy::stored_bytes::{checkpoint_bytes, network_bytes, network_edit_bytes};
use weir_protocol::alarms::LoggedAlarms;
use weir_protocol::feeds::FeedCursor;
use weir_protocol::status::SessionDurability;
use weir_protocol::storage::record::{
    Checkpoint, CloseMarker, LoggedUpdates, SessionRecord, UpdateRecord,
};
use weir_protocol::stream::frame::EndReason;
use weir_runtime::moment::Moment;
use weir_solver::Options;
use weir_store::StorageError;

use super::UpdateLog;
use crate::effect::Effect;
use crate::messages::StoreWrite;
use crate::solve::{RecordOptions, UpdateVerdict};

/// Maximum number of edits that may be acknowledged but not yet persisted under interval
/// durability.
const MAX_UNPERSISTED_EDITS: usize = 1 << 20;

/// When a shared store is unreachable, senders that have waited this long get an error instead of
/// waiting for another retry. Every sender thus gets a reply within ten seconds.
const STORE_WAIT_TIMEOUT: Duration = Duration::from_secs(4);

/// The progress of a session's writes to the store.
pub(super) struct StoreState {
    /// Whether updates are persisted before they are acknowledged or within an interval; `None` if
    /// the session is not persisted.
    durability: Option<Durability>,
    store_activity: StoreActivity,
    /// The solver options as the client requested them, without this node's memory limit.
    options: Options,

    // Tickets. None of them exceeds `sent_ticket`.
    sent_ticket: u64,
    acked_ticket: u64,
    /// That of the last write that has succeeded.
    durable_ticket: u64,
    /// That of the last checkpoint sent; every later record has been sent too. `None` before the
    /// first checkpoint and after a store failure.
    checkpoint_ticket: Option<u64>,
    /// That of the last write that includes feed cursors, which must be persisted even if no update
    /// was accepted.
    cursor_ticket: u64,

    // Checkpoints.
    wants_checkpoint: bool,
    /// Whether any checkpoint has been persisted.
    has_checkpoint: bool,
    /// Estimated size of the last checkpoint.
    checkpoint_bytes: u64,
    /// Estimated size of the updates logged after it.
    logged_bytes: u64,

    // The writes after `acked_ticket`, and the sums of their `edits` and `checkpoint_bytes`.
    in_flight: VecDeque<PendingWrite>,
    unpersisted_edits: usize,
    bytes_in_flight: u64,

    // Failures.
    /// Number of consecutive store failures.
    failures: u32,
    is_retry_scheduled: bool,
}

struct PendingWrite {
    ticket: u64,
    edits: usize,
    /// Estimated size of the checkpoint in this write; 0 for other writes.
    checkpoint_bytes: u64,
    since: Moment,
}

/// What the result of a store write means for the session: nothing new, the store failed or
/// recovered, it lost the session, or another node took over.
pub(crate) enum StoreEvent {
    None,
    /// The store has recovered from a failure and has the entire session again.
    Recovered,
    Failed(StorageError),
    /// The store has missed a write, and can take a checkpoint immediately.
    NeedsCheckpoint,
    /// Another node has taken over the session.
    Fenced,
    /// The store has lost durable updates.
    Lost,
}

/// When the sender of a batch can be answered.
pub(super) enum ReplyTime {
    /// At once, with this persistence. It is `None` if there is nothing to persist.
    Now(Option<Persistence>),
    AfterWrite {
        ticket: u64,
    },
}

/// Whether the session's current state would survive a crash.
pub(crate) enum StateDurability {
    /// It would, or the session is not persisted at all.
    Final,
    /// It will once the write with this ticket has succeeded.
    AfterWrite { ticket: u64 },
    /// The store has missed a write, and the checkpoint that makes up for it has yet to be sent.
    Unknown,
}

/// What a session must do about a failed write.
pub(crate) struct FailureResponse {
    /// Whether it is the first failure in a row.
    pub is_first: bool,
    /// The delay of the retry, unless one is already scheduled.
    pub retry_after: Option<Duration>,
}

impl UpdateLog {
    /// Marks the log as belonging to a restored session, which already has a stored checkpoint.
    pub(crate) fn restored(mut self) -> Self {
        self.store.has_checkpoint = true;
        self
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

    /// Returns whether the last write has failed.
    pub(crate) fn is_failing(&self) -> bool {
        self.store.failures > 0
    }

    /// Returns whether the store has acknowledged the session's entire state.
    pub(crate) fn is_fully_persisted(&self) -> bool {
        let StoreState { checkpoint_ticket, acked_ticket, sent_ticket, failures, .. } = &self.store;
        checkpoint_ticket.is_some() && acked_ticket == sent_ticket && *failures == 0
    }

    /// Returns whether the session's state is durable or has yet to be written. `None` if the session
    /// is not persisted.
    pub(crate) fn durability(&self) -> Option<SessionDurability> {
        self.store.durability?;
        let is_durable = self.is_fully_persisted();
        Some(if is_durable { SessionDurability::Durable } else { SessionDurability::Pending })
    }

    pub(crate) fn state_durability(&self) -> StateDurability {
        if self.store.durability.is_none() || self.is_fully_persisted() {
            StateDurability::Final
        } else if self.store.checkpoint_ticket.is_some() {
            StateDurability::AfterWrite { ticket: self.store.sent_ticket }
        } else {
            StateDurability::Unknown
        }
    }

    /// Returns whether the store has the state as of the write with this ticket.
    pub(crate) fn is_durable_through(&self, ticket: u64) -> bool {
        ticket <= self.store.durable_ticket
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

    /// Returns how long an update has been waiting for a worker or the store, or a write has been
    /// overdue. It is unlimited while the store fails.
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
        // A report that waits for the agents' keys from the store has not reached the session yet.
        let behind_store = self.store.store_activity.busy_for(now.since(Moment::default()));
        in_store.max(in_queue).unwrap_or_default().max(behind_store)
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
        let Checkpoint { matrix, b, network, rounding, reports, .. } = &record.checkpoint;
        store.checkpoint_bytes = checkpoint_bytes(b.len(), matrix.nnz())
            + network_bytes(network.as_ref())
            + rounding.memory_bytes()
            + reports.memory_bytes()
            + record.alarms.memory_bytes();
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

    /// Appends accepted updates, moved feed cursors and new alarms to the stored log. Does nothing after
    /// a failure, until the next checkpoint.
    pub(crate) fn persist_updates(
        &mut self,
        logged: LoggedUpdates,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        let store = &mut self.store;
        let LoggedUpdates { updates, cursors, alarms: LoggedAlarms { alarms, .. } } = &logged;
        let is_empty = updates.is_empty() && cursors.is_empty() && alarms.is_empty();
        if is_empty || store.checkpoint_ticket.is_none() {
            return;
        }

        let edits: usize = updates.iter().map(|update| update.delta.len().max(1)).sum();
        store.logged_bytes += record_bytes(updates, edits, cursors);
        store.logged_bytes += alarms.iter().map(|alarm| alarm.memory_bytes()).sum::<u64>();
        let is_checkpoint_due =
            durability::needs_checkpoint(store.logged_bytes, store.checkpoint_bytes);
        // Wait until the previous checkpoint has been written.
        store.wants_checkpoint |= is_checkpoint_due && store.bytes_in_flight == 0;

        let ticket = store.next_ticket(edits, 0, now);
        if !cursors.is_empty() {
            store.cursor_ticket = ticket;
        }
        effects.push(Effect::Persist { ticket, record: StoreWrite::Updates(logged) });
    }

    /// Writes the close marker with the last frame's sequence number, so that subscribers can
    /// resume without a gap after a restore. Does nothing after a store failure, until the next
    /// checkpoint.
    pub(crate) fn persist_close(
        &mut self,
        marker: CloseMarker,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        if self.store.checkpoint_ticket.is_some() {
            let ticket = self.store.next_ticket(0, 0, now);
            effects.push(Effect::Persist { ticket, record: StoreWrite::Close(marker) });
        }
    }

    /// Finalizes the log of an ended session. Its stored records are deleted unless it will resume
    /// here or on another node.
    pub(crate) fn close(
        &mut self,
        reason: EndReason,
        marker: CloseMarker,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) {
        self.store.wants_checkpoint = false;
        self.fail_stranded(now, effects);
        if self.store.durability.is_none() {
            return;
        }
        match reason {
            EndReason::Draining => self.persist_close(marker, now, effects),
            // Eviction has already written the close marker, and the others are no longer this node's.
            EndReason::Evicted | EndReason::Moved | EndReason::Lost => {}
            _ => effects.push(Effect::DeleteStored),
        }
    }

    /// Fails the replies that are waiting for another checkpoint, which an ended session will never
    /// write.
    pub(crate) fn fail_stranded(&mut self, now: Moment, effects: &mut Vec<Effect>) {
        if self.store.checkpoint_ticket.is_none() {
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

        match result {
            Ok(()) => {
                store.durable_ticket = store.durable_ticket.max(ticket);
                let had_failed = is_current && store.failures > 0;
                if is_current {
                    store.has_checkpoint = true;
                    store.failures = 0;
                }
                self.reply_through(ticket, effects);
                if had_failed { StoreEvent::Recovered } else { StoreEvent::None }
            }
            Err(error) if error.ends_ownership() => {
                self.fail_in_doubt(Duration::ZERO, now, effects);
                if error == StorageError::Lost { StoreEvent::Lost } else { StoreEvent::Fenced }
            }
            Err(error) => self.on_persist_failed(error, is_current, now, effects),
        }
    }

    /// Handles a failed write. Unless `is_current`, an earlier failure has already been handled, or a
    /// later checkpoint supersedes the write.
    fn on_persist_failed(
        &mut self,
        error: StorageError,
        is_current: bool,
        now: Moment,
        effects: &mut Vec<Effect>,
    ) -> StoreEvent {
        let store = &mut self.store;
        if is_current {
            store.checkpoint_ticket = None;
        }
        if error == StorageError::NeedsCheckpoint && store.checkpoint_ticket.is_none() {
            // The store is reachable, so the checkpoint needs no delay.
            store.wants_checkpoint = true;
            return StoreEvent::NeedsCheckpoint;
        }
        if !is_current {
            return StoreEvent::None;
        }

        // A failover of a shared store takes seconds, which its senders can wait out.
        let patience = if error.is_partitioned() { STORE_WAIT_TIMEOUT } else { Duration::ZERO };
        self.fail_in_doubt(patience, now, effects);
        StoreEvent::Failed(error)
    }

    /// Counts a store failure, and marks a retry as scheduled.
    pub(crate) fn record_failure(&mut self, error: &StorageError) -> FailureResponse {
        let store = &mut self.store;
        let is_first = store.failures == 0;
        store.failures = store.failures.saturating_add(1);
        let was_scheduled = mem::replace(&mut store.is_retry_scheduled, true);

        let backoff = match error {
            StorageError::Partitioned(_) => durability::RETRY_DELAY_WITH_WAITERS,
            StorageError::Failed(_) => durability::local_retry_backoff(store.failures),
            // Each attempt on a full store fills it for a moment.
            StorageError::Full
            | StorageError::NeedsCheckpoint
            | StorageError::Fenced
            | StorageError::Lost => durability::retry_backoff(store.failures),
        };
        FailureResponse { is_first, retry_after: (!was_scheduled).then_some(backoff) }
    }

    /// Retries the store after a failure by requesting a checkpoint.
    pub(crate) fn retry_store(&mut self) {
        self.store.is_retry_scheduled = false;
        self.store.wants_checkpoint |= self.store.checkpoint_ticket.is_none();
    }
}

impl StoreState {
    pub(super) fn new(
        durability: Option<Durability>,
        store_activity: StoreActivity,
        options: Options,
    ) -> Self {
        Self {
            durability,
            store_activity,
            options,
            wants_checkpoint: false,
            checkpoint_ticket: None,
            has_checkpoint: false,
            sent_ticket: 0,
            acked_ticket: 0,
            durable_ticket: 0,
            cursor_ticket: 0,
            checkpoint_bytes: 0,
            logged_bytes: 0,
            bytes_in_flight: 0,
            in_flight: VecDeque::new(),
            unpersisted_edits: 0,
            failures: 0,
            is_retry_scheduled: false,
        }
    }

    /// Decides when to reply to a batch with these `verdicts`, whose records were the last to be sent.
    pub(super) fn reply_time(&self, verdicts: &[UpdateVerdict], now: Moment) -> ReplyTime {
        let Some(durability) = self.durability else { return ReplyTime::Now(None) };
        let is_accepted = |verdict: &UpdateVerdict| {
            matches!(verdict, UpdateVerdict::Accepted { .. } | UpdateVerdict::Duplicate { .. })
        };
        if !verdicts.iter().any(is_accepted) && self.cursor_ticket <= self.acked_ticket {
            return ReplyTime::Now(None);
        }

        if self.checkpoint_ticket.is_none() {
            // The next ticket will be the checkpoint's.
            return ReplyTime::AfterWrite { ticket: self.sent_ticket + 1 };
        }
        if self.acked_ticket == self.sent_ticket {
            return ReplyTime::Now(Some(Persistence::Durable));
        }

        if let Durability::Interval(within) = durability
            && self.unpersisted_edits <= MAX_UNPERSISTED_EDITS
            && self.is_keeping_up(within, now)
        {
            return ReplyTime::Now(Some(Persistence::DurableWithin(within)));
        }
        ReplyTime::AfterWrite { ticket: self.sent_ticket }
    }

    /// Returns whether the store is healthy and no write has taken longer than `within`.
    fn is_keeping_up(&self, within: Duration, now: Moment) -> bool {
        let is_slow = self.store_activity.exceeds(within, now.since(Moment::default()));
        let is_overdue = |write: &PendingWrite| now.since(write.since) > within;
        let is_failing = self.failures > 0 || self.store_activity.is_failing();
        !is_failing && !is_slow && !self.in_flight.front().is_some_and(is_overdue)
    }

    /// Records a write as in flight, and returns its ticket.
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

/// Estimates the size of a record with `updates`, which have so many `edits`, and `cursors`.
fn record_bytes(updates: &[UpdateRecord], edits: usize, cursors: &[FeedCursor]) -> u64 {
    const EDIT_BYTES: usize = 24;
    const REPORT_BYTES: usize = 256;
    /// This includes the framing of a small update, so that a segment is not much larger than planned.
    const PROVENANCE_BYTES: usize = 192;
    let mut bytes = (EDIT_BYTES * (edits + updates.len() + cursors.len())) as u64;
    for update in updates {
        bytes += network_edit_bytes(&update.delta) as u64;
        if let Some(provenance) = &update.provenance {
            let names = [&provenance.source, &provenance.key_name].into_iter().flatten();
            bytes += (PROVENANCE_BYTES + names.map(|name| name.len()).sum::<usize>()) as u64;
        }
        if let Some(report) = &update.report {
            bytes += (REPORT_BYTES + EDIT_BYTES * report.costs.len()) as u64;
        }
    }
    bytes
}
