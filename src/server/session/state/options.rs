//! Changes of a live session's options. The worker makes them (`solve/options.rs`). The session then adopts
//! them, and replies once a checkpoint with them is durable.

use std::mem::take;

use tokio::sync::oneshot;
use weir_protocol::history::Provenance;
use weir_protocol::live_options::LiveOptions;

use crate::effect::Effect;
use crate::error::NodeError;
use crate::query::{QueryReply, QueryResult};
use crate::state::State;
use crate::state::history::HistoryWriter;
use crate::update_log::StateDurability;

/// A caller whose change is not durable yet.
pub(crate) struct OptionsWaiter {
    /// That of the checkpoint with the change, once it has been sent.
    ticket: Option<u64>,
    reply_to: oneshot::Sender<QueryReply>,
}

impl State {
    /// Adopts the `options` that a quantum has left.
    pub(super) fn adopt_options(
        &mut self,
        options: LiveOptions,
        reply_to: oneshot::Sender<QueryReply>,
    ) {
        options.write_to(&mut self.stream);
        if !self.stream.has_history() {
            self.history = None;
        } else if self.history.is_none() {
            let provenance = Provenance::at(self.clock.node_time(self.now));
            self.history =
                Some(HistoryWriter::new(self.published.system_version, provenance, self.now));
        }
        if options.alarms.delay.is_zero() {
            self.flush_delayed_alarms();
        }
        self.schedule_expiry_check();

        self.option_waiters.retain(|waiter| !waiter.reply_to.is_closed());
        self.option_waiters.push(OptionsWaiter { ticket: None, reply_to });
        if self.log.durability().is_some() {
            self.log.request_checkpoint();
        } else {
            self.reply_to_option_waiters(|_| true, Ok(()));
        }
    }

    /// Notes that a checkpoint with the current options has just been sent.
    pub(super) fn mark_options_sent(&mut self) {
        if let StateDurability::AfterWrite { ticket } = self.log.state_durability() {
            for waiter in &mut self.option_waiters {
                waiter.ticket.get_or_insert(ticket);
            }
        }
    }

    /// Replies to the callers whose changes the write with this ticket has made durable.
    pub(super) fn confirm_options(&mut self, durable: u64) {
        self.reply_to_option_waiters(
            |ticket| ticket.is_some_and(|ticket| ticket <= durable),
            Ok(()),
        );
    }

    /// Tells the callers that their changes may or may not survive.
    pub(super) fn fail_option_waiters(&mut self) {
        self.reply_to_option_waiters(|_| true, Err(NodeError::InDoubt));
    }

    fn reply_to_option_waiters(
        &mut self,
        is_due: impl Fn(Option<u64>) -> bool,
        result: Result<(), NodeError>,
    ) {
        for waiter in take(&mut self.option_waiters) {
            if is_due(waiter.ticket) {
                let options =
                    || QueryResult::ChangeOptions(Box::new(LiveOptions::of(&self.stream)));
                self.effects.push(Effect::ReplyToQuery(
                    waiter.reply_to,
                    result.clone().map(|()| options()),
                ));
            } else {
                self.option_waiters.push(waiter);
            }
        }
    }
}
