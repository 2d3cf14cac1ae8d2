//! [`DelayedAlarms`]: the changes of state that have yet to last for `alarm_delay_ms`.
//!
//! Only their first version is persisted. A restored session finds them again, and their delay starts over.

use std::collections::BTreeMap;

use weir_policy::ids::SystemVersion;
use weir_protocol::alarms::{Alarm, AlarmLog};
use weir_runtime::moment::Moment;

/// It has at most one alarm per output.
#[derive(Default)]
pub(super) struct DelayedAlarms {
    /// The alarms with their due times, by serial number, which is also the order of those times.
    queue: BTreeMap<u64, (Moment, Alarm)>,
    /// The serial number for each output.
    serials: BTreeMap<String, u64>,
    next_serial: u64,
    bytes: u64,
}

impl DelayedAlarms {
    /// Delays a change of state until `due`, or cancels the delayed one if the output is back in the state
    /// that `log` has. An output that moves on to a third state keeps its earlier due time, and its
    /// alarm then covers both changes.
    pub(super) fn observe(&mut self, mut alarm: Alarm, due: Moment, log: &AlarmLog) {
        let Some((output, state)) = alarm.new_state() else { return };
        let earlier_serial = self.serials.get(output).copied();
        let earlier = earlier_serial.and_then(|serial| self.remove(serial));
        if state == log.state(output) {
            return;
        }

        let serial = earlier_serial.unwrap_or(self.next_serial);
        let due = earlier.as_ref().map_or(due, |(earlier_due, _)| *earlier_due);
        let first = earlier.as_ref().map_or(&alarm, |(_, replaced)| replaced).first_version();
        self.next_serial += 1;
        self.serials.insert(output.to_owned(), serial);
        alarm.earliest_version = (first < alarm.system_version).then_some(first);
        self.bytes += entry_bytes(&alarm);
        self.queue.insert(serial, (due, alarm));
    }

    pub(super) fn next_due(&self) -> Option<Moment> {
        self.queue.values().next().map(|(due, _)| *due)
    }

    /// Returns the first version that may have caused any of the alarms.
    pub(super) fn first_version(&self) -> Option<SystemVersion> {
        self.queue.values().next().map(|(_, alarm)| alarm.first_version())
    }

    /// Takes the oldest alarm, if it is due at `now`.
    pub(super) fn pop_due(&mut self, now: Moment) -> Option<Alarm> {
        let (&serial, _) = self.queue.first_key_value().filter(|(_, (due, _))| *due <= now)?;
        self.remove(serial).map(|(_, alarm)| alarm)
    }

    fn remove(&mut self, serial: u64) -> Option<(Moment, Alarm)> {
        let (due, alarm) = self.queue.remove(&serial)?;
        self.serials.remove(alarm.output.as_deref().unwrap_or_default());
        self.bytes -= entry_bytes(&alarm);
        Some((due, alarm))
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.bytes
    }
}

/// The nodes of a B-tree may be half empty, and the name is stored twice.
fn entry_bytes(alarm: &Alarm) -> u64 {
    2 * alarm.memory_bytes()
}
