//! The session's side of alarms: it numbers those that its solve raises, persists them, and shows them to
//! readers once they are durable. `solve/monitor.rs` has the checks.
//!
//! An alarm is stored in the same record as the update after its version, or in an earlier one. A restored
//! session therefore has the alarms of all its versions but the last, which it checks again against the
//! stored states. An ID that a reader has seen is durable, so no owner gives it to another alarm.

mod delay;
mod reads;

use std::collections::VecDeque;
use std::mem::take;
use std::sync::Arc;

use delay::DelayedAlarms;
use reads::AlarmReader;
pub use reads::MAX_ALARM_READERS;
use weir_policy::ids::SystemVersion;
use weir_protocol::alarms::{
    Alarm, AlarmLog, Cause, LoggedAlarms, MAX_ALARM_DELAY, MIN_RETAINED_ALARMS,
};
use weir_protocol::storage::record::LoggedUpdates;
use weir_runtime::event::Event;

use crate::effect::{Effect, Timer};
use crate::solve::Solve;
use crate::state::State;
use crate::update_log::StateDurability;

/// Updates wait while more alarms than this wait for the store. One update can raise an alarm for each
/// output, so the limit on edits does not bound the store's queue.
const MAX_UNCONFIRMED_ALARMS: u64 = MIN_RETAINED_ALARMS as u64 / 4;

pub(crate) struct SessionAlarms {
    /// It includes the alarms that are not durable yet.
    log: AlarmLog,
    /// Those of `log` that have yet to be sent to the store.
    unsent: Vec<Arc<Alarm>>,
    delayed: DelayedAlarms,
    /// The highest version that has raised an alarm, apart from those of a backup.
    highest_version: Option<SystemVersion>,
    checked_version: Option<SystemVersion>,
    /// What readers see.
    confirmed: Progress,
    /// What they will see once the write with each ticket has succeeded.
    unconfirmed: VecDeque<(u64, Progress)>,
    readers: Vec<AlarmReader>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Progress {
    last_id: u64,
    checked_version: Option<SystemVersion>,
}

impl SessionAlarms {
    /// Continues `log`, which is empty, stored or from a backup.
    pub(crate) fn new(log: AlarmLog) -> Self {
        let own = log.recent().iter().filter(|alarm| alarm.sequence.is_some());
        Self {
            highest_version: own.map(|alarm| alarm.system_version).max(),
            confirmed: Progress { last_id: log.last_id(), checked_version: None },
            log,
            unsent: vec![],
            delayed: DelayedAlarms::default(),
            checked_version: None,
            unconfirmed: VecDeque::new(),
            readers: vec![],
        }
    }

    pub(crate) fn highest_version(&self) -> Option<SystemVersion> {
        self.highest_version
    }

    /// Returns a copy of the log for a checkpoint or an export. O(alarms + states).
    pub(crate) fn copy_log(&self) -> AlarmLog {
        self.log.clone()
    }

    /// Takes what the next write must add to the stored log.
    pub(crate) fn take_unsent(&mut self) -> LoggedAlarms {
        LoggedAlarms { alarms: take(&mut self.unsent), unchecked: self.log.unchecked.clone() }
    }

    pub(crate) fn has_delayed(&self) -> bool {
        self.delayed.next_due().is_some()
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.log.memory_bytes() + self.delayed.memory_bytes()
    }
}

impl State {
    /// Logs the alarms that `solve` has raised, or delays them. The next write must include them.
    pub(super) fn collect_alarms(&mut self, solve: &mut Solve) {
        let delay = self.stream.alarms.delay;
        let first_due = self.alarms.delayed.next_due();
        for alarm in solve.take_alarms() {
            if alarm.new_state().is_some() && !delay.is_zero() {
                self.alarms.delayed.observe(alarm, self.now.after(delay), &self.alarms.log);
            } else {
                self.log_alarm(alarm);
            }
        }
        if self.alarms.delayed.next_due() != first_due {
            self.schedule_alarm_delay();
        }

        self.alarms.log.unchecked = solve.unchecked_cause(self.alarms.delayed.first_version());
        self.alarms.checked_version = solve.checked_version();
    }

    fn log_alarm(&mut self, alarm: Alarm) {
        let alarms = &mut self.alarms;
        alarms.highest_version = alarms.highest_version.max(Some(alarm.system_version));
        let alarm = alarms.log.append(Alarm { sequence: Some(self.published.sequence), ..alarm });
        alarms.unsent.push(alarm);
    }

    fn schedule_alarm_delay(&mut self) {
        self.effects.push(match self.alarms.delayed.next_due() {
            Some(due) => Effect::SetTimer(Timer::AlarmDelay, due.since(self.now)),
            None => Effect::CancelTimer(Timer::AlarmDelay),
        });
    }

    /// Logs and persists the changes of state that have lasted for the session's delay.
    pub(super) fn on_alarm_delay(&mut self) {
        if !self.is_running() {
            return;
        }
        // The update that ends a state may be on a worker, or wait for one. Then the state has lasted.
        while let Some(alarm) = self.alarms.delayed.pop_due(self.now) {
            self.log_alarm(alarm);
        }
        self.schedule_alarm_delay();

        let logged =
            LoggedUpdates { alarms: self.alarms.take_unsent(), ..LoggedUpdates::default() };
        self.log.persist_updates(logged, self.now, &mut self.effects);
        self.confirm_alarms();
    }

    /// Logs and persists all changes of state that are being delayed.
    pub(super) fn flush_delayed_alarms(&mut self) {
        while let Some(alarm) = self.alarms.delayed.pop_due(self.now.after(MAX_ALARM_DELAY)) {
            self.log_alarm(alarm);
        }
        self.on_alarm_delay();
    }

    /// Tells the node which outputs have an alarm when the session starts there.
    pub(super) fn announce_active_alarms(&mut self) {
        let cause = Cause::new(self.published.system_version, self.wall_time(), None);
        let alarms = self.alarms.log.active(&cause);
        if !alarms.is_empty() {
            self.record(Event::AlarmsActive { session: self.id, alarms });
        }
    }

    /// Shows readers what has become durable. Call it after each write is sent, and when one succeeds.
    pub(super) fn confirm_alarms(&mut self) {
        let alarms = &mut self.alarms;
        let before = alarms.confirmed;
        let is_durable = |(ticket, _): &mut (u64, Progress)| self.log.is_durable_through(*ticket);
        while let Some((_, progress)) = alarms.unconfirmed.pop_front_if(is_durable) {
            alarms.confirmed = progress;
        }

        let last_id = alarms.log.last_id();
        let current = Progress { last_id, checked_version: alarms.checked_version };
        match self.log.state_durability() {
            // A check that has raised no alarm has nothing to store.
            _ if last_id == alarms.confirmed.last_id => alarms.confirmed = current,
            StateDurability::Final => alarms.confirmed = current,
            StateDurability::AfterWrite { ticket } => match alarms.unconfirmed.back_mut() {
                Some((_, latest)) if latest.last_id == last_id => *latest = current,
                _ => alarms.unconfirmed.push_back((ticket, current)),
            },
            StateDurability::Unknown => {}
        }

        if alarms.confirmed == current {
            alarms.unconfirmed.clear();
        }
        if alarms.confirmed.last_id > before.last_id {
            let new = alarms
                .log
                .after(before.last_id)
                .take_while(|alarm| alarm.id <= alarms.confirmed.last_id);
            self.effects.push(Effect::Record(Event::AlarmsRaised {
                session: self.id,
                alarms: new.cloned().collect(),
            }));
        }
        if alarms.confirmed != before {
            self.serve_alarm_readers();
        }
    }

    /// Returns whether updates must wait until the store has caught up with the alarms. A failing store
    /// is sent no records, so nothing piles up then.
    pub(super) fn has_alarm_backlog(&self) -> bool {
        self.alarms.log.last_id() - self.alarms.confirmed.last_id > MAX_UNCONFIRMED_ALARMS
            && matches!(self.log.state_durability(), StateDurability::AfterWrite { .. })
    }
}
