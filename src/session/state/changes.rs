//! Changes and the store, as a session sees them; what is known of them is in `log`.

use tokio::sync::oneshot;

use crate::protocol::frame::{CostsAccepted, DurabilityChanged, EndReason, FrameBody};
use crate::protocol::record::{Checkpoint, SessionRecord};
use crate::runtime::event::Event;
use crate::runtime::storage::StorageFault;
use crate::session::effect::{Alarm, CostsAnswer, Effect};
use crate::session::log::StoreNews;
use crate::session::messages::CostsUnavailable;
use crate::session::solve::{QuantumReport, SourcedDelta};
use crate::session::state::State;
use crate::session::state::life::Life;

impl State {
    pub(super) fn take_changes(
        &mut self,
        changes: Vec<SourcedDelta>,
        sender: oneshot::Sender<CostsAnswer>,
    ) {
        if sender.is_closed() {
            // Who sent them has gone before their turn, and would not learn that they count.
            return;
        }
        if let Some(refusal) = self.refusal_of_changes() {
            return self.effects.push(Effect::AnswerCosts(sender, Err(refusal)));
        }
        if self.log.arrive(changes, sender, self.now, &mut self.effects) {
            self.note_wanted();
            // While the solve is out they go with its next quantum.
            self.request_quantum();
        }
    }

    /// Why it takes no changes.
    pub fn refusal_of_changes(&self) -> Option<CostsUnavailable> {
        match &self.life {
            _ if !self.stream.live => Some(CostsUnavailable::NotLive),
            Life::Ended { reason: EndReason::Evicted | EndReason::Moved, .. } => {
                Some(CostsUnavailable::Parked)
            }
            Life::Ended { reason: EndReason::Draining, .. } | Life::Ending(EndReason::Draining)
                if self.log.outlasts_a_stop() =>
            {
                Some(CostsUnavailable::Draining)
            }
            Life::Ended { .. } | Life::Ending(_) => Some(CostsUnavailable::Ended),
            Life::Home(_) | Life::Away(_) | Life::Lost => None,
        }
    }

    /// Changes are back, decided: their senders are answered, and listeners told what was accepted.
    pub(super) fn settle_changes(&mut self, report: &mut QuantumReport) -> Option<FrameBody> {
        self.log.take_verdicts(std::mem::take(&mut report.verdicts), self.now, &mut self.effects);
        let accepted = report.accepted;
        if accepted.updates == 0 {
            return None;
        }
        self.record(Event::CostsAccepted {
            session: self.id,
            system_version: self.told.system_version,
            updates: accepted.updates,
            waited: self.now.since(self.log.out_since()),
        });
        Some(FrameBody::CostsAccepted(CostsAccepted {
            updates: accepted.updates,
            costs: accepted.costs,
            entries: accepted.entries,
            new_entries: accepted.new_entries,
            skipped: 0,
        }))
    }

    /// Gives the store what a quantum has written down.
    pub(super) fn keep(&mut self, report: &mut QuantumReport) {
        let updates = std::mem::take(&mut report.updates);
        let cursors = self.move_cursor(&report.verdicts);
        match report.checkpoint.take() {
            // The updates are in it.
            Some(checkpoint) => self.keep_session(*checkpoint),
            None => self.log.keep_updates(updates, cursors, self.now, &mut self.effects),
        }
    }

    pub(super) fn keep_session(&mut self, checkpoint: Checkpoint) {
        let Some(options) = self.log.kept_options() else { return };
        let record = SessionRecord {
            session: self.id,
            tenant: self.tenant.clone(),
            opened_at: self.opened_at,
            is_attached: self.is_attached,
            options: options.clone(),
            stream: self.stream.clone(),
            epochs: self.epochs.clone(),
            checkpoint,
        };
        self.log.keep_session(record, self.now, &mut self.effects);
    }

    /// Gives the whole session to a store that had failed: it may be back, and nobody asks later.
    pub(super) fn keep_what_was_missed(&mut self) {
        if let Life::Home(solve) = &mut self.life
            && self.log.has_gap()
        {
            let checkpoint = solve.checkpoint();
            self.keep_session(checkpoint);
        }
    }

    pub(super) fn take_kept(&mut self, ticket: u64, kept: Result<(), StorageFault>) {
        let news = self.log.take_kept(ticket, kept, self.now, &mut self.effects);
        if let StoreNews::Failed(_) = news {
            self.stay();
        }
        // No frame follows an end.
        if self.has_ended() {
            return self.log.release_stranded(self.now, &mut self.effects);
        }
        match news {
            StoreNews::None => {}
            StoreNews::IsBack => {
                let changed = DurabilityChanged { durable: true, detail: None };
                self.announce(vec![FrameBody::Durability(changed)]);
            }
            StoreNews::Failed(fault) => self.tell_failure(&fault),
            StoreNews::Forgotten => self.request_quantum(),
            StoreNews::Replaced => return self.leave_to_others(),
        }
        self.hold_what_is_home();
        self.go_on_parking();
    }

    /// Another node goes on with it: nothing more is written, and whoever wants it is sent there.
    fn leave_to_others(&mut self) {
        self.effects.insert(0, Effect::HasLeft);
        self.end(EndReason::Moved);
    }

    fn tell_failure(&mut self, fault: &StorageFault) {
        let (is_new, retry) = self.log.note_failure();
        if is_new {
            self.record(Event::DurabilityLost { session: self.id, fault: fault.to_string() });
            let detail = Some(format!("the store has failed: {fault}"));
            let changed = DurabilityChanged { durable: false, detail };
            self.announce(vec![FrameBody::Durability(changed)]);
        }
        self.effects.extend(retry.map(|after| Effect::Wake(Alarm::StoreRetry, after)));
    }

    pub(super) fn retry_store(&mut self) {
        self.log.retry_store();
        self.request_quantum();
    }
}
