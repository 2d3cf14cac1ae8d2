//! The alarms of this node's sessions, as alerts for Alertmanager: one for each output that is not within its
//! limits, for each changed limit, and for each session without a solution.
//!
//! Their labels do not name the node, so the next owner of a session continues its alerts. An alert that no
//! node sends again resolves by itself, at the end time that it was last given.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use weir_policy::ids::SessionId;
use weir_protocol::alarms::{Alarm, AlarmKind};
use weir_protocol::stream::frame::EndReason;
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::event::Event;
use weir_runtime::origin::Scope;
use weir_solver::LimitState;

/// Number of send intervals after which an alert ends unless it recurs or is sent again.
pub(crate) const HOLD_INTERVALS: u32 = 5;

/// Maximum number of alerts of all sessions, and of one. Further ones are dropped and counted.
const MAX_ALERTS: usize = 50_000;
const MAX_ALERTS_PER_SESSION: usize = 5_000;
/// Maximum number of alerts in one post.
const MAX_POSTED: usize = 2_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AlertName {
    LimitViolated,
    /// The output is `uncertain` or `undetermined`.
    LimitUnknown,
    LimitChanged,
    NoSolution,
}

#[derive(Debug, Clone)]
pub(crate) struct AlarmAlert {
    pub name: AlertName,
    pub alarm: Arc<Alarm>,
    pub scope: Scope,
    /// When this node has raised it.
    raised_at: Timestamp,
    /// `None` while its state lasts.
    ends_at: Option<Timestamp>,
    /// When its current form was last delivered.
    delivered_at: Option<Timestamp>,
    /// Identifies its current form.
    revision: u64,
}

#[derive(Default)]
struct SessionAlerts {
    /// By their output, which is empty for `NoSolution`.
    alerts: BTreeMap<(String, AlertName), AlarmAlert>,
    is_evicted: bool,
    /// Whether another node may own the session. Its alerts are then not sent again.
    has_left: bool,
}

pub(crate) struct AlarmAlerts {
    sessions: BTreeMap<SessionId, SessionAlerts>,
    count: usize,
    revision: u64,
    interval: Duration,
}

/// An alert to post, with its end time.
pub(crate) struct DueAlert {
    pub alert: AlarmAlert,
    pub ends_at: Timestamp,
    session: SessionId,
}

/// What an event has done.
#[derive(Debug, Default)]
pub(crate) struct Observed {
    pub is_urgent: bool,
    pub dropped: u64,
}

impl AlarmAlerts {
    /// Creates a table whose alerts are sent again once per `interval`.
    pub(crate) fn new(interval: Duration) -> Self {
        Self { sessions: BTreeMap::new(), count: 0, revision: 0, interval }
    }

    /// Returns whether [`observe`](Self::observe) has a use for `event`.
    pub(crate) fn concerns(event: &Event) -> bool {
        matches!(
            event,
            Event::AlarmsRaised { .. }
                | Event::AlarmsActive { .. }
                | Event::SessionEnded { .. }
                | Event::SessionRemoved { .. }
                | Event::SessionLost { .. }
                | Event::LeaseExpired
        )
    }

    pub(crate) fn observe(&mut self, event: &Event, scope: &Scope, now: Timestamp) -> Observed {
        let before = self.revision;
        let mut dropped = 0;
        match event {
            Event::AlarmsRaised { session, alarms } | Event::AlarmsActive { session, alarms } => {
                let known = self.sessions.entry(*session).or_default();
                (known.is_evicted, known.has_left) = (false, false);
                for alarm in alarms {
                    dropped += u64::from(!self.apply(*session, alarm, scope, now));
                }
            }
            Event::SessionEnded { session, reason: EndReason::Evicted, .. } => {
                self.sessions.entry(*session).and_modify(|known| known.is_evicted = true);
            }
            Event::SessionEnded {
                session,
                reason: EndReason::Moved | EndReason::Draining | EndReason::Lost,
                ..
            }
            | Event::SessionLost { session } => {
                self.sessions.entry(*session).and_modify(|known| known.has_left = true);
            }
            Event::SessionEnded { session, .. } | Event::SessionRemoved { session, .. } => {
                self.resolve(*session, None, now);
            }
            // Unlike a resident session, an evicted one does not report that it was taken over.
            Event::LeaseExpired => {
                self.sessions.values_mut().for_each(|known| known.has_left |= known.is_evicted)
            }
            _ => {}
        }
        Observed { is_urgent: self.revision > before, dropped }
    }

    /// Raises or resolves the alerts for one alarm. Returns `false` if there is no room for it.
    fn apply(
        &mut self,
        session: SessionId,
        alarm: &Arc<Alarm>,
        scope: &Scope,
        now: Timestamp,
    ) -> bool {
        let output = alarm.output.clone().unwrap_or_default();
        let name = match (alarm.kind, alarm.state) {
            (AlarmKind::Limit, _) => Some(AlertName::LimitChanged),
            (AlarmKind::NoSolution, _) => Some(AlertName::NoSolution),
            (AlarmKind::Solved, _) | (AlarmKind::State, None | Some(LimitState::Within)) => None,
            (AlarmKind::State, Some(LimitState::Violated)) => Some(AlertName::LimitViolated),
            (AlarmKind::State, Some(LimitState::Uncertain | LimitState::Undetermined)) => {
                Some(AlertName::LimitUnknown)
            }
        };
        if alarm.kind != AlarmKind::Limit {
            self.resolve(session, Some(&output), now);
        }
        let Some(name) = name else { return true };

        let alerts = &mut self.sessions.entry(session).or_default().alerts;
        let key = (output, name);
        let is_full = self.count >= MAX_ALERTS || alerts.len() >= MAX_ALERTS_PER_SESSION;
        if is_full && !alerts.contains_key(&key) {
            return false;
        }

        self.revision += 1;
        let alert = AlarmAlert {
            name,
            alarm: Arc::clone(alarm),
            scope: Scope { session: scope.session.or(Some(session.into())), ..scope.clone() },
            raised_at: now,
            ends_at: (name == AlertName::LimitChanged)
                .then(|| after(now, self.interval * HOLD_INTERVALS)),
            delivered_at: None,
            revision: self.revision,
        };
        self.count += usize::from(alerts.insert(key, alert).is_none());
        true
    }

    /// Ends the lasting alerts of one output of a session, or of all.
    fn resolve(&mut self, session: SessionId, output: Option<&str>, now: Timestamp) {
        let Some(known) = self.sessions.get_mut(&session) else { return };
        let bound = |name| {
            output.map_or(Bound::Unbounded, |output| Bound::Included((output.to_owned(), name)))
        };
        let range = (bound(AlertName::LimitViolated), bound(AlertName::NoSolution));

        for (_, alert) in known.alerts.range_mut(range).filter(|(_, alert)| alert.ends_at.is_none())
        {
            self.revision += 1;
            // Alertmanager waits before it notifies, by default for 30 s, and ignores what has ended by then.
            alert.ends_at = Some(now.max(after(alert.raised_at, self.interval)));
            alert.delivered_at = None;
            alert.revision = self.revision;
        }
    }

    /// Returns the alerts that have changed, and then those that must be sent again. O(alerts).
    pub(crate) fn due(&self, now: Timestamp) -> Vec<DueAlert> {
        let mut due = vec![];
        for (&session, known) in &self.sessions {
            let is_due = |alert: &&AlarmAlert| match alert.delivered_at {
                None => true,
                Some(time) => {
                    alert.ends_at.is_none()
                        && !known.has_left
                        && now.duration_since(time) >= self.interval / 2
                }
            };
            due.extend(known.alerts.values().filter(is_due).map(|alert| (session, alert)));
        }
        due.sort_by_key(|(_, alert)| alert.delivered_at);

        let with_end = |(session, alert): (SessionId, &AlarmAlert)| {
            let ends_at = alert.ends_at.unwrap_or(after(now, self.interval * HOLD_INTERVALS));
            DueAlert { alert: alert.clone(), ends_at, session }
        };
        due.into_iter().take(MAX_POSTED).map(with_end).collect()
    }

    /// Notes that `posted` have arrived. Returns whether more may be due.
    pub(crate) fn mark_delivered(&mut self, posted: &[DueAlert], now: Timestamp) -> bool {
        for DueAlert { alert: sent, session, .. } in posted {
            let key = (sent.alarm.output.clone().unwrap_or_default(), sent.name);
            let alert = self.sessions.get_mut(session).and_then(|known| known.alerts.get_mut(&key));
            if let Some(alert) = alert.filter(|alert| alert.revision == sent.revision) {
                alert.delivered_at = Some(now);
            }
        }
        posted.len() == MAX_POSTED
    }

    /// Removes the alerts that need not or can no longer be sent. Returns how many of them never arrived.
    pub(crate) fn remove_ended(&mut self, now: Timestamp) -> u64 {
        let hold = self.interval * HOLD_INTERVALS;
        let mut dropped = 0;
        self.sessions.retain(|_, SessionAlerts { alerts, has_left, .. }| {
            let is_obsolete = |_: &_, alert: &mut AlarmAlert| match alert.delivered_at {
                Some(_) => *has_left || alert.ends_at.is_some(),
                None => alert
                    .ends_at
                    .or(has_left.then_some(alert.raised_at))
                    .is_some_and(|end| after(end, hold) <= now),
            };
            for (_, alert) in alerts.extract_if(.., is_obsolete) {
                dropped += u64::from(alert.delivered_at.is_none());
                self.count -= 1;
            }
            !alerts.is_empty()
        });
        dropped
    }

    pub(crate) fn is_delivered(&self) -> bool {
        self.sessions
            .values()
            .flat_map(|known| known.alerts.values())
            .all(|alert| alert.delivered_at.is_some())
    }
}

fn after(time: Timestamp, delay: Duration) -> Timestamp {
    Timestamp { unix_microseconds: time.unix_microseconds + delay.as_micros() as i64 }
}

#[cfg(test)]
mod tests {
    use weir_policy::ids::SystemVersion;
    use weir_protocol::alarms::Cause;

    use super::*;

    fn session() -> SessionId {
        SessionId::from_bits(1)
    }

    fn second(seconds: i64) -> Timestamp {
        Timestamp { unix_microseconds: 1_000_000 * seconds }
    }

    fn raised(states: &[(&str, LimitState)]) -> Event {
        let alarm = |&(output, state): &(&str, LimitState)| {
            let cause = Cause::new(SystemVersion(1), second(0), None);
            Arc::new(Alarm {
                output: Some(output.to_owned()),
                state: Some(state),
                ..Alarm::new(AlarmKind::State, cause)
            })
        };
        Event::AlarmsRaised { session: session(), alarms: states.iter().map(alarm).collect() }
    }

    fn ended(reason: EndReason) -> Event {
        Event::SessionEnded { session: session(), reason, iteration: 0, residual_norm: None }
    }

    /// Observes `events` and posts what is due. Returns the outputs with their end times in seconds.
    fn post(table: &mut AlarmAlerts, events: &[Event], seconds: i64) -> Vec<(String, i64)> {
        let now = second(seconds);
        for event in events {
            table.observe(event, &Scope::default(), now);
        }
        let due = table.due(now);
        table.mark_delivered(&due, now);
        table.remove_ended(now);
        let describe = |due: &DueAlert| {
            (due.alert.alarm.output.clone().unwrap(), due.ends_at.unix_microseconds / 1_000_000)
        };
        due.iter().map(describe).collect()
    }

    #[test]
    fn brief_violation_fires_for_one_interval_and_a_lasting_one_until_it_ends() {
        use LimitState::{Violated, Within};
        let table = &mut AlarmAlerts::new(Duration::from_secs(60));
        let event = raised(&[("brief", Violated), ("brief", Within), ("long", Violated)]);

        assert_eq!(post(table, &[event], 0), [("brief".to_owned(), 60), ("long".to_owned(), 300)]);
        assert_eq!(post(table, &[], 10), []);
        assert_eq!(post(table, &[ended(EndReason::Evicted)], 60), [("long".to_owned(), 360)]);
        assert_eq!(post(table, &[raised(&[("long", Within)])], 70), [("long".to_owned(), 70)]);
        assert_eq!((post(table, &[], 130), table.count), (vec![], 0));
    }

    #[test]
    fn alerts_of_a_session_resolve_with_its_deletion_but_not_with_its_move() {
        for (reason, expected) in
            [(EndReason::Deleted, vec![("L1".to_owned(), 100)]), (EndReason::Moved, vec![])]
        {
            let table = &mut AlarmAlerts::new(Duration::from_secs(60));
            post(table, &[raised(&[("L1", LimitState::Violated)])], 0);
            assert_eq!(post(table, &[ended(reason)], 100), expected);
            assert!(table.sessions.is_empty());
        }
    }
}
