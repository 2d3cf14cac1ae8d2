//! The session's handlers for updates and store results. The bookkeeping is in `update_log`.

use tokio::sync::oneshot;
use weir_protocol::storage::record::{Checkpoint, LoggedUpdates, SessionRecord};
use weir_protocol::stream::frame::{CostsAccepted, DurabilityChanged, EndReason, FrameBody};
use weir_runtime::event::Event;
use weir_runtime::measurement::Measurement;
use weir_store::StorageError;

use crate::effect::{Effect, Timer, UpdateReply};
use crate::error::NodeError;
use crate::messages::{ApplyUpdates, UpdateVerdicts};
use crate::solve::{QuantumReport, UpdateVerdict};
use crate::state::State;
use crate::state::lifecycle::Lifecycle;
use crate::update_log::{FailureResponse, StoreEvent};

impl State {
    pub(super) fn on_updates(&mut self, requests: impl IntoIterator<Item = ApplyUpdates>) {
        let mut has_queued = false;
        for request in requests {
            if request.updates.is_empty() {
                self.on_empty_batch(request.reply_to);
            } else {
                has_queued |= self.enqueue_updates(request);
            }
        }
        if has_queued {
            // If the solve is on a worker, the updates go with the next quantum.
            self.request_quantum();
        }
    }

    /// Returns whether the updates were queued.
    pub(super) fn enqueue_updates(
        &mut self,
        ApplyUpdates { updates, span, reply_to }: ApplyUpdates,
    ) -> bool {
        if reply_to.is_closed() {
            // The sender has disconnected and would never learn that the updates were applied.
            return false;
        }
        if let Some(error) = self.update_rejection() {
            self.effects.push(Effect::ReplyToUpdates(reply_to, Err(error)));
            return false;
        }

        let is_queued = self.log.enqueue(updates, reply_to, self.now, &mut self.effects);
        if is_queued {
            self.record_activity();
            if let Some(span) = span {
                self.trace_batch(span);
            }
        }
        is_queued
    }

    /// Tells a client whether the session accepts updates, without waiting for the solver.
    fn on_empty_batch(&mut self, reply_to: oneshot::Sender<UpdateReply>) {
        let accepted = UpdateVerdicts { verdicts: vec![], persistence: None };
        let reply = self.update_rejection().map_or(Ok(accepted), Err);
        if reply.is_ok() {
            self.record_activity();
        }
        self.effects.push(Effect::ReplyToUpdates(reply_to, reply));
    }

    /// Returns the error with which the session currently rejects updates, if any.
    pub(crate) fn update_rejection(&self) -> Option<NodeError> {
        if !self.stream.live {
            return Some(NodeError::NotLive);
        }
        match &self.lifecycle {
            Lifecycle::Ended {
                reason: EndReason::Evicted | EndReason::Moved | EndReason::Lost,
                ..
            } => Some(NodeError::Evicted),
            Lifecycle::Ended { reason: EndReason::Draining, .. }
            | Lifecycle::Ending(EndReason::Draining)
                if self.log.survives_restart() =>
            {
                Some(NodeError::Draining)
            }
            Lifecycle::Ended { .. } | Lifecycle::Ending(_) => Some(NodeError::Ended),
            Lifecycle::Local(_) | Lifecycle::OnWorker(_) | Lifecycle::Lost => None,
        }
    }

    /// Passes a quantum's verdicts on to the senders. Returns a `costs_accepted` frame if any
    /// update was applied.
    pub(super) fn complete_updates(&mut self, report: &mut QuantumReport) -> Option<FrameBody> {
        for verdict in &report.verdicts {
            if let UpdateVerdict::OverQuota(error) = verdict {
                self.record(Event::Measured(Measurement::QuotaExceeded(error.kind)));
            }
        }
        let verdicts = std::mem::take(&mut report.verdicts);
        let postponed = std::mem::take(&mut report.postponed);
        self.log.on_verdicts(verdicts, postponed, self.now, &mut self.effects);
        let accepted = report.accepted;
        if accepted.updates == 0 {
            return None;
        }
        self.record(Event::CostsAccepted {
            session: self.id,
            system_version: self.published.system_version,
            updates: accepted.updates,
            waited: self.now.since(self.log.in_flight_since()),
        });
        Some(FrameBody::CostsAccepted(CostsAccepted {
            updates: accepted.updates,
            costs: accepted.costs,
            entries: accepted.entries,
            new_entries: accepted.new_entries,
            skipped: 0,
        }))
    }

    /// Sends the checkpoint or the update records of a quantum to the store, with the new alarms.
    pub(super) fn persist(&mut self, report: &mut QuantumReport) {
        let logged = LoggedUpdates {
            updates: std::mem::take(&mut report.updates),
            cursors: self.advance_cursor(&report.verdicts),
            alarms: self.alarms.take_unsent(),
        };
        match report.checkpoint.take() {
            // The checkpoint already includes all of that.
            Some(checkpoint) => self.persist_checkpoint(*checkpoint),
            None => self.log.persist_updates(logged, self.now, &mut self.effects),
        }
        self.mark_history_sent();
        self.confirm_alarms();
    }

    pub(super) fn persist_checkpoint(&mut self, checkpoint: Checkpoint) {
        if self.log.durability().is_some() {
            let history = self.history_for_checkpoint();
            let record = SessionRecord { history, ..self.to_record(checkpoint) };
            self.log.persist_checkpoint(record, self.now, &mut self.effects);
            self.mark_history_sent();
            self.mark_options_sent();
        }
    }

    pub(super) fn to_record(&self, checkpoint: Checkpoint) -> SessionRecord {
        SessionRecord {
            session: self.id,
            tenant: self.tenant.clone(),
            opened_at: self.clock.opened_at(),
            last_activity: self.last_activity,
            is_attached: self.is_attached,
            options: self.log.options().clone(),
            stream: self.stream.clone(),
            epochs: self.epochs.clone(),
            checkpoint,
            alarms: self.alarms.copy_log(),
            history: None,
        }
    }

    /// Writes a checkpoint before a persisted session leaves memory, if it holds the solve. The store
    /// may have missed records, or damaged some without that being detected.
    pub(super) fn persist_final_checkpoint(&mut self) {
        if let Lifecycle::Local(solve) = &mut self.lifecycle
            && self.log.durability().is_some()
        {
            let checkpoint = solve.checkpoint();
            self.persist_checkpoint(checkpoint);
        }
    }

    pub(super) fn on_persist_done(&mut self, ticket: u64, result: Result<(), StorageError>) {
        let has_awaited_store = self.awaits_store();
        let is_stored = result.is_ok();
        let event = self.log.on_persist_done(ticket, result, self.now, &mut self.effects);
        if is_stored {
            self.confirm_alarms();
            self.confirm_history();
            self.confirm_options(ticket);
        }
        if let StoreEvent::Failed(_) = event {
            self.fail_option_waiters();
            self.cancel_eviction();
        }
        // No frame may follow `end`.
        if self.has_ended() {
            return self.log.fail_stranded(self.now, &mut self.effects);
        }
        match event {
            StoreEvent::None => {}
            StoreEvent::Recovered => {
                let changed = DurabilityChanged { durable: true, detail: None };
                self.publish(vec![FrameBody::Durability(changed)]);
            }
            StoreEvent::Failed(error) => self.report_store_failure(&error),
            StoreEvent::NeedsCheckpoint => self.request_quantum(),
            StoreEvent::Fenced => return self.on_fenced(),
            StoreEvent::Lost => return self.on_lost(),
        }
        self.refresh_memory();
        self.resume_certification();
        self.advance_eviction();
        if has_awaited_store {
            self.advance();
        }
    }

    /// Ends the session because another node has taken it over. Nothing more is written, and
    /// requests go to the new owner.
    fn on_fenced(&mut self) {
        self.effects.insert(0, Effect::MarkDeparted);
        self.end(EndReason::Moved);
    }

    /// Ends the session because the store has lost some of it. The store actor saves the last checkpoint
    /// outside the store. If the solve is on a worker, that checkpoint follows when it returns.
    fn on_lost(&mut self) {
        self.effects.insert(0, Effect::MarkDeparted);
        self.persist_final_checkpoint();
        self.end(EndReason::Lost);
    }

    fn report_store_failure(&mut self, error: &StorageError) {
        let FailureResponse { is_first, retry_after } = self.log.record_failure(error);
        if is_first {
            self.record(Event::DurabilityLost { session: self.id, error: error.to_string() });
            let detail = Some(format!(
                "writing to the store failed and will be retried: {error}; no update is \
                 acknowledged until `durable` is true again"
            ));
            let changed = DurabilityChanged { durable: false, detail };
            self.publish(vec![FrameBody::Durability(changed)]);
        }
        if let Some(delay) = retry_after {
            self.effects.push(Effect::SetTimer(Timer::StoreRetry, delay));
        }
    }

    pub(super) fn retry_store(&mut self) {
        self.log.retry_store();
        self.request_quantum();
    }
}
