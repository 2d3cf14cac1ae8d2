//! [`AlarmLog`]: the latest alarms of a session, and the states that all of its alarms have led to.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use weir_solver::LimitState;

use super::{Alarm, AlarmKind, Cause};

/// Number of alarms that any session retains.
pub const MIN_RETAINED_ALARMS: usize = 10_000;

/// Number of further alarms for each output of the largest event so far: two such events with their ends.
/// One outage in a large network must not push all earlier alarms out.
const ALARMS_PER_STATE: usize = 4;

/// Memory for the state of one output, apart from its name. A session has it in its log and its solve.
const STATE_BYTES: usize = 2 * 64;

#[derive(Debug, Clone, Default)]
pub struct AlarmLog {
    /// Their IDs are consecutive.
    recent: VecDeque<Arc<Alarm>>,
    /// The outputs whose latest alarm has another state than `within`.
    states: BTreeMap<String, LimitState>,
    is_unsolved: bool,
    /// The update of the latest version, until that has been checked and no alarm is being delayed. The next
    /// owner checks it instead.
    pub unchecked: Option<Cause>,
    /// The number of alarms at which the oldest is dropped. It is stored only as the length of a full log.
    capacity: usize,
    bytes: u64,
}

impl PartialEq for AlarmLog {
    fn eq(&self, other: &Self) -> bool {
        let Self { recent, states, is_unsolved, unchecked, capacity: _, bytes } = self;
        (recent, states, is_unsolved, unchecked, bytes)
            == (&other.recent, &other.states, &other.is_unsolved, &other.unchecked, &other.bytes)
    }
}

/// What one record of updates adds to an [`AlarmLog`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct LoggedAlarms {
    pub alarms: Vec<Arc<Alarm>>,
    /// [`AlarmLog::unchecked`] after the record.
    pub unchecked: Option<Cause>,
}

impl AlarmLog {
    pub fn from_parts(
        recent: VecDeque<Arc<Alarm>>,
        states: BTreeMap<String, LimitState>,
        is_unsolved: bool,
    ) -> Self {
        let alarm_bytes: u64 = recent.iter().map(|alarm| alarm.memory_bytes()).sum();
        let bytes = alarm_bytes + states.keys().map(|name| state_bytes(name)).sum::<u64>();
        let capacity = recent.len().max(capacity_for(states.len()));
        Self { recent, states, is_unsolved, unchecked: None, capacity, bytes }
    }

    /// Returns the retained alarms, oldest first.
    pub fn recent(&self) -> &VecDeque<Arc<Alarm>> {
        &self.recent
    }

    /// Returns the outputs whose latest alarm has another state than `within`.
    pub fn states(&self) -> &BTreeMap<String, LimitState> {
        &self.states
    }

    /// Returns the state that the alarms have last given to `output`.
    pub fn state(&self, output: &str) -> LimitState {
        self.states.get(output).copied().unwrap_or(LimitState::Within)
    }

    /// Returns whether the alarms have last reported that the system has no solution.
    pub fn is_unsolved(&self) -> bool {
        self.is_unsolved
    }

    /// Returns the alarm behind each current state, and behind a missing solution. One that is no longer
    /// retained is replaced by an alarm with the `fallback` cause. O(alarms · log states).
    pub fn active(&self, fallback: &Cause) -> Vec<Arc<Alarm>> {
        let mut missing = self.states.clone();
        let mut active = vec![];
        for alarm in self.recent.iter().rev() {
            if alarm.new_state().is_some_and(|(output, _)| missing.remove(output).is_some()) {
                active.push(Arc::clone(alarm));
            }
        }
        for (output, state) in missing {
            let alarm = Alarm::new(AlarmKind::State, fallback.clone());
            active.push(Arc::new(Alarm { output: Some(output), state: Some(state), ..alarm }));
        }

        if self.is_unsolved {
            let latest =
                self.recent.iter().rfind(|alarm| alarm.kind == AlarmKind::NoSolution).cloned();
            active.push(
                latest
                    .unwrap_or_else(|| Alarm::new(AlarmKind::NoSolution, fallback.clone()).into()),
            );
        }
        active
    }

    /// Returns the ID of the latest alarm, or 0.
    pub fn last_id(&self) -> u64 {
        self.recent.back().map_or(0, |alarm| alarm.id)
    }

    /// Returns the number of alarms that are no longer retained.
    pub fn dropped(&self) -> u64 {
        self.last_id() - self.recent.len() as u64
    }

    /// Iterates over the retained alarms with an ID above `id`.
    pub fn after(&self, id: u64) -> impl Iterator<Item = &Arc<Alarm>> {
        let skipped = id.saturating_sub(self.dropped()).min(self.recent.len() as u64);
        self.recent.range(skipped as usize..)
    }

    pub fn memory_bytes(&self) -> u64 {
        self.bytes
    }

    /// Gives `alarm` the next ID, and appends it.
    pub fn append(&mut self, alarm: Alarm) -> Arc<Alarm> {
        let alarm = Arc::new(Alarm { id: self.last_id() + 1, ..alarm });
        self.push(Arc::clone(&alarm));
        alarm
    }

    /// Adds the contents of the next record.
    pub fn replay(&mut self, LoggedAlarms { alarms, unchecked }: LoggedAlarms) {
        for alarm in alarms {
            self.push(alarm);
        }
        self.unchecked = unchecked;
    }

    fn push(&mut self, alarm: Arc<Alarm>) {
        match alarm.kind {
            AlarmKind::NoSolution => self.is_unsolved = true,
            AlarmKind::Solved => self.is_unsolved = false,
            AlarmKind::State | AlarmKind::Limit => {}
        }
        if let Some((output, state)) = alarm.new_state() {
            self.set_state(output, state);
        }

        self.capacity = self.capacity.max(capacity_for(self.states.len()));
        if self.recent.len() >= self.capacity
            && let Some(oldest) = self.recent.pop_front()
        {
            self.bytes -= oldest.memory_bytes();
        }
        self.bytes += alarm.memory_bytes();
        self.recent.push_back(alarm);
    }

    fn set_state(&mut self, output: &str, state: LimitState) {
        if self.states.remove(output).is_some() {
            self.bytes -= state_bytes(output);
        }
        if state != LimitState::Within {
            self.states.insert(output.to_owned(), state);
            self.bytes += state_bytes(output);
        }
    }

    /// Returns whether the IDs are consecutive, and exact in JSON.
    pub fn is_valid(&self) -> bool {
        const MAX_ID: u64 = 1 << 52;
        let Some(first) = self.recent.front().map(|alarm| alarm.id) else { return true };
        (1..MAX_ID).contains(&first)
            && self.recent.iter().zip(first..).all(|(alarm, id)| alarm.id == id)
    }
}

fn capacity_for(states: usize) -> usize {
    MIN_RETAINED_ALARMS + ALARMS_PER_STATE * states
}

fn state_bytes(output: &str) -> u64 {
    (STATE_BYTES + 2 * output.len()) as u64
}

#[cfg(test)]
mod tests {
    use weir_policy::ids::SystemVersion;

    use super::*;
    use crate::values::timestamp::Timestamp;

    fn alarm(output: &str, state: LimitState) -> Alarm {
        let cause = Cause::new(SystemVersion(1), Timestamp::default(), None);
        Alarm {
            output: Some(output.to_owned()),
            state: Some(state),
            ..Alarm::new(AlarmKind::State, cause)
        }
    }

    #[test]
    fn full_log_drops_its_oldest_alarms_but_not_their_states() {
        let mut log = AlarmLog::default();
        log.append(alarm("first", LimitState::Violated));
        for _ in 0..capacity_for(2) / 2 + 1 {
            log.append(alarm("flapping", LimitState::Violated));
            log.append(alarm("flapping", LimitState::Within));
        }

        assert_eq!((log.dropped(), log.last_id()), (3, capacity_for(2) as u64 + 3));
        assert_eq!(*log.states(), [("first".to_owned(), LimitState::Violated)].into());
        let next_id = |after| log.after(after).next().map(|alarm| alarm.id);
        assert_eq!(
            [0, 3, 4, log.last_id(), u64::MAX].map(next_id),
            [Some(4), Some(4), Some(5), None, None]
        );

        // This includes the size, which the one has maintained and the other has computed.
        assert_eq!(log, AlarmLog::from_parts(log.recent().clone(), log.states().clone(), false));
    }

    #[test]
    fn event_with_more_outputs_than_the_minimum_leaves_the_earlier_alarms() {
        let mut log = AlarmLog::default();
        log.append(alarm("first", LimitState::Violated));
        for state in [LimitState::Violated, LimitState::Within] {
            for output in 0..2 * MIN_RETAINED_ALARMS {
                log.append(alarm(&output.to_string(), state));
            }
        }

        assert_eq!(log.dropped(), 0);
        let cause = Cause::new(SystemVersion(9), Timestamp::default(), None);
        assert_eq!(log.active(&cause), [Arc::clone(&log.recent()[0])]);
    }
}
