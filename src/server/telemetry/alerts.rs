//! The errors that need an operator's attention. A node has at most one alert of each kind, which
//! counts its occurrences, so the table is bounded however many errors occur.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::Notify;
use weir_policy::correction::DriftKind;
use weir_policy::ids::{SessionId, SessionName};
use weir_protocol::status::cluster::{AlertStatus, Severity};
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::clock::Clock;
use weir_runtime::event::Event;
use weir_runtime::measurement::Measurement;
use weir_runtime::origin::Scope;

use crate::alarm_alerts::{AlarmAlerts, DueAlert, HOLD_INTERVALS, Observed};
use crate::destination::Delivery;
use crate::lock::lock;
use crate::log_line;

/// Remaining validity below which a TLS certificate is reported.
const CERTIFICATE_NOTICE: Duration = Duration::from_secs(14 * 24 * 3_600);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    name: &'static str,
    summary: &'static str,
    is_critical: bool,
    /// Whether the alert lasts until an event resolves it, rather than for a fixed time.
    is_condition: bool,
}

impl Kind {
    const fn one_off(name: &'static str, summary: &'static str) -> Self {
        Self { name, summary, is_critical: true, is_condition: false }
    }

    const fn condition(name: &'static str, summary: &'static str) -> Self {
        Self { is_condition: true, ..Self::one_off(name, summary) }
    }

    const fn warning(self) -> Self {
        Self { is_critical: false, ..self }
    }
}

const WORKER_PANIC: Kind = Kind::one_off("worker_panic", "A solver worker panicked");
const CORRUPTION: Kind = Kind::one_off("memory_corruption", "A session's memory is corrupted");
const RESTORE_FAILED: Kind = Kind::one_off("restore_failed", "A stored session is unreadable");
const SESSION_LOST: Kind = Kind::one_off("session_lost", "The store has lost a session");
const STORE_ERASED: Kind = Kind::one_off("store_erased", "The store has lost all of its data");
const SLOW_ITERATION: Kind =
    Kind::one_off("slow_iteration", "An iteration was unusually slow").warning();
const STORE_FAILING: Kind = Kind::condition("store_failing", "The store is failing");
const STORE_UNSAFE: Kind = Kind::condition("store_unsafe", "Redis can lose acknowledged writes");
const QUORUM_LOST: Kind = Kind::condition("quorum_lost", "Solutions cannot be certified");
const ACCESS_SUSPENDED: Kind = Kind::condition("access_suspended", "The access file is invalid");
const CERTIFICATE_EXPIRING: Kind =
    Kind::condition("tls_certificate_expiring", "The TLS certificate expires soon").warning();

#[derive(Debug, Clone)]
pub(crate) struct Alert {
    pub status: AlertStatus,
    /// The session, tenant and request of the latest occurrence.
    pub scope: Scope,
    /// When the alert ends or has ended; `None` while its condition holds.
    ends_at: Option<Timestamp>,
    /// Identifies this state of the alert among all changes to the table.
    revision: u64,
    was_delivered: bool,
}

impl Alert {
    fn has_ended(&self, now: Timestamp) -> bool {
        self.ends_at.is_some_and(|ends_at| ends_at <= now)
    }
}

/// The alerts to send, each with its end time.
pub(crate) struct Batch {
    pub alerts: Vec<(Alert, Timestamp)>,
    pub alarms: Vec<DueAlert>,
    revision: u64,
}

#[derive(Default)]
struct Table {
    alerts: BTreeMap<Kind, Alert>,
    sessions_without_quorum: BTreeSet<SessionId>,
    /// Increases each time an alert is raised or resolved.
    revision: u64,
    /// The revision of the last batch that arrived.
    delivered_revision: u64,
}

pub(crate) struct Alerts {
    table: Mutex<Table>,
    /// It stays empty unless the alerts are sent anywhere.
    alarms: Mutex<AlarmAlerts>,
    /// Notified when there is something that must be sent at once.
    pub urgent: Notify,
    pub clock: Clock,
    pub interval: Duration,
    /// Present if the alerts are sent anywhere.
    pub delivery: Option<Delivery>,
}

impl Alerts {
    pub(crate) fn new(clock: Clock, interval: Duration, delivery: Option<Delivery>) -> Self {
        let alarms = Mutex::new(AlarmAlerts::new(interval));
        Self { table: Mutex::default(), alarms, urgent: Notify::new(), clock, interval, delivery }
    }

    pub(crate) fn observe(&self, event: &Event, scope: &Scope) {
        if let Some(delivery) = self.delivery.as_ref().filter(|_| AlarmAlerts::concerns(event)) {
            let Observed { is_urgent, dropped } =
                lock(&self.alarms).observe(event, scope, self.clock.wall());
            delivery.dropped.inc_by(dropped);
            if is_urgent {
                self.wake_sender();
            }
        }

        let raise = |kind| self.raise(&mut lock(&self.table), kind, event, scope);
        let resolve = |kind| self.resolve(&mut lock(&self.table), kind);
        match event {
            Event::QuantumFailed { .. } | Event::SetupFailed { .. } => raise(WORKER_PANIC),
            Event::DriftDetected { kind: DriftKind::Corrupted | DriftKind::Untracked, .. }
            | Event::ReplicaMismatch { .. } => raise(CORRUPTION),
            Event::RestoreFailed { .. } => raise(RESTORE_FAILED),
            Event::StoreErased => raise(STORE_ERASED),
            Event::SessionLost { .. } => raise(SESSION_LOST),
            Event::SlowIteration { .. } => raise(SLOW_ITERATION),
            Event::StoreFailing { .. } => raise(STORE_FAILING),
            Event::StoreRecovered => resolve(STORE_FAILING),
            Event::StoreUnsafe { .. } => raise(STORE_UNSAFE),
            Event::StoreSafe => resolve(STORE_UNSAFE),
            Event::Measured(Measurement::StoreCall { has_failed: true, .. }) => {
                self.count_repeat(STORE_FAILING);
            }
            Event::AccessSuspended => raise(ACCESS_SUSPENDED),
            Event::AccessResumed => resolve(ACCESS_SUSPENDED),
            Event::TlsCertificateChecked { expires_at } => {
                if expires_at.duration_since(self.clock.wall()) < CERTIFICATE_NOTICE {
                    raise(CERTIFICATE_EXPIRING);
                } else {
                    resolve(CERTIFICATE_EXPIRING);
                }
            }
            Event::QuorumMissed { session, .. } => {
                let mut table = lock(&self.table);
                table.sessions_without_quorum.insert(*session);
                self.raise(&mut table, QUORUM_LOST, event, scope);
            }
            Event::QuorumRecovered { session } => {
                let mut table = lock(&self.table);
                table.sessions_without_quorum.remove(session);
                if table.sessions_without_quorum.is_empty() {
                    self.resolve(&mut table, QUORUM_LOST);
                }
            }
            _ => {}
        }
    }

    fn raise(&self, table: &mut Table, kind: Kind, event: &Event, scope: &Scope) {
        let now = self.clock.wall();
        let ongoing = table.alerts.get(&kind).filter(|alert| !alert.has_ended(now));
        let is_urgent = kind.is_critical && ongoing.is_none();

        let status = AlertStatus {
            name: kind.name.to_owned(),
            severity: if kind.is_critical { Severity::Critical } else { Severity::Warning },
            summary: kind.summary.to_owned(),
            description: log_line::message(event),
            hint: log_line::hint(event).unwrap_or_default().to_owned(),
            occurrences: ongoing.map_or(1, |alert| alert.status.occurrences + 1),
            since: ongoing.map_or(now, |alert| alert.status.since),
        };
        let was_delivered = ongoing.is_some_and(|alert| alert.was_delivered);
        let session = scope.session.or(event.session().map(SessionName::from));
        let scope = Scope { session, ..scope.clone() };
        let ends_at = (!kind.is_condition).then(|| self.hold_from(now));

        table.revision += 1;
        let alert = Alert { status, scope, ends_at, revision: table.revision, was_delivered };
        let replaced = table.alerts.insert(kind, alert);
        if let Some(replaced) = replaced
            && replaced.has_ended(now)
        {
            self.count_if_dropped(&replaced);
        }
        if is_urgent {
            self.wake_sender();
        }
    }

    fn count_repeat(&self, kind: Kind) {
        let mut table = lock(&self.table);
        if let Some(alert) = table.alerts.get_mut(&kind).filter(|alert| alert.ends_at.is_none()) {
            alert.status.occurrences += 1;
        }
    }

    fn resolve(&self, table: &mut Table, kind: Kind) {
        let Some(alert) = table.alerts.get_mut(&kind).filter(|alert| alert.ends_at.is_none())
        else {
            return;
        };
        table.revision += 1;
        alert.ends_at = Some(self.clock.wall());
        alert.revision = table.revision;
        self.wake_sender();
    }

    /// Returns the time that is `HOLD_INTERVALS` send intervals after `time`.
    fn hold_from(&self, time: Timestamp) -> Timestamp {
        let hold = (self.interval * HOLD_INTERVALS).as_micros() as i64;
        Timestamp { unix_microseconds: time.unix_microseconds + hold }
    }

    fn count_if_dropped(&self, alert: &Alert) {
        if let Some(delivery) = &self.delivery
            && !alert.was_delivered
        {
            delivery.dropped.inc();
        }
    }

    /// Removes the alerts that ended so long ago that the receiver has timed them out too.
    pub(crate) fn remove_ended(&self) {
        let now = self.clock.wall();
        let is_obsolete = |_: &Kind, alert: &mut Alert| {
            alert.ends_at.is_some_and(|ends_at| self.hold_from(ends_at) <= now)
        };
        let mut table = lock(&self.table);
        for (_, alert) in table.alerts.extract_if(.., is_obsolete) {
            self.count_if_dropped(&alert);
        }
        if let Some(delivery) = &self.delivery {
            delivery.dropped.inc_by(lock(&self.alarms).remove_ended(now));
        }
    }

    pub(crate) fn unresolved(&self) -> Vec<AlertStatus> {
        let table = lock(&self.table);
        let now = self.clock.wall();
        table
            .alerts
            .values()
            .filter(|alert| !alert.has_ended(now))
            .map(|alert| alert.status.clone())
            .collect()
    }

    pub(crate) fn sessions_without_quorum(&self) -> usize {
        lock(&self.table).sessions_without_quorum.len()
    }

    pub(crate) fn wake_sender(&self) {
        self.urgent.notify_one();
    }

    /// Returns the unresolved alerts, and the others whose latest state has not been delivered. A
    /// condition is given an end time too, so that it resolves if this node dies.
    pub(crate) fn batch(&self) -> Batch {
        let table = lock(&self.table);
        let now = self.clock.wall();
        let is_due =
            |alert: &&Alert| !alert.has_ended(now) || alert.revision > table.delivered_revision;
        let with_end =
            |alert: &Alert| (alert.clone(), alert.ends_at.unwrap_or(self.hold_from(now)));
        let alerts = table.alerts.values().filter(is_due).map(with_end).collect();
        Batch { alerts, alarms: lock(&self.alarms).due(now), revision: table.revision }
    }

    pub(crate) fn mark_delivered(&self, batch: &Batch) {
        if lock(&self.alarms).mark_delivered(&batch.alarms, self.clock.wall()) {
            self.wake_sender();
        }
        let mut table = lock(&self.table);
        table.delivered_revision = batch.revision;
        for alert in table.alerts.values_mut() {
            let key = |alert: &Alert| (alert.status.name.clone(), alert.status.since);
            alert.was_delivered |= batch.alerts.iter().any(|(sent, _)| key(sent) == key(alert));
        }
    }

    /// Returns whether nothing is waiting to be sent.
    pub(crate) fn is_delivered(&self) -> bool {
        let table = lock(&self.table);
        self.delivery.is_none()
            || (table.delivered_revision == table.revision && lock(&self.alarms).is_delivered())
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use weir_runtime::timeline::Timeline;

    use super::*;
    use crate::metrics::Metrics;

    const MINUTE: Duration = Duration::from_secs(60);

    fn run(test: impl AsyncFnOnce(Alerts)) {
        let timeline = Timeline::default();
        let clock = Clock::simulated(&timeline, Timestamp::default());
        let alerts = Alerts::new(clock, MINUTE, Some(Metrics::new().delivery("alertmanager")));
        timeline.runtime().unwrap().block_on(test(alerts));
    }

    impl Alerts {
        /// Observes `event`, and returns whether that woke the sender.
        fn is_urgent(&self, event: Event) -> bool {
            self.observe(&event, &Scope::default());
            self.urgent.notified().now_or_never().is_some()
        }

        fn counts(&self) -> Vec<(String, u64)> {
            self.unresolved().into_iter().map(|status| (status.name, status.occurrences)).collect()
        }
    }

    fn session(number: u128) -> SessionId {
        SessionId::from_random_bits(number)
    }

    fn corruption(number: u128) -> Event {
        Event::DriftDetected { session: session(number), kind: DriftKind::Corrupted, severity: 1.0 }
    }

    #[test]
    fn repeats_are_one_alert_that_resolves_five_minutes_after_the_last() {
        run(async |alerts| {
            assert!(alerts.is_urgent(corruption(0)));
            alerts.clock.sleep(4 * MINUTE).await;
            assert!((1..10_000).all(|number| !alerts.is_urgent(corruption(number))));
            alerts.clock.sleep(5 * MINUTE - Duration::from_secs(1)).await;
            assert_eq!(alerts.counts(), [("memory_corruption".to_owned(), 10_000)]);
            alerts.clock.sleep(Duration::from_secs(1)).await;
            assert_eq!(alerts.counts(), []);
            assert!(alerts.is_urgent(corruption(0)));
            assert_eq!(alerts.counts(), [("memory_corruption".to_owned(), 1)]);
        });
    }

    #[test]
    fn warnings_wait_for_the_next_interval() {
        run(async |alerts| {
            let slow = Event::SlowIteration { session: session(1), elapsed: MINUTE, usual: MINUTE };
            assert!(!alerts.is_urgent(slow));
            assert_eq!(alerts.batch().alerts[0].0.status.name, "slow_iteration");
        });
    }

    #[test]
    fn lost_quorum_lasts_until_every_session_has_recovered() {
        run(async |alerts| {
            let missed = |number| Event::QuorumMissed {
                session: session(number),
                signed: 2,
                quorum: 3,
                reasons: String::new(),
            };
            assert!(alerts.is_urgent(missed(1)));
            assert!(!alerts.is_urgent(missed(2)));
            alerts.clock.sleep(60 * MINUTE).await;
            assert!(!alerts.is_urgent(Event::QuorumRecovered { session: session(1) }));
            assert_eq!(alerts.counts(), [("quorum_lost".to_owned(), 2)]);
            assert!(alerts.is_urgent(Event::QuorumRecovered { session: session(2) }));
            assert_eq!(alerts.counts(), []);

            let resolution = alerts.batch();
            assert_eq!(resolution.alerts[0].1, alerts.clock.wall());
            alerts.mark_delivered(&resolution);
            assert!(alerts.batch().alerts.is_empty());
        });
    }

    #[test]
    fn only_an_alert_that_never_arrived_counts_as_dropped() {
        run(async |alerts| {
            for (is_delivered, dropped) in [(true, 0), (false, 1)] {
                alerts.is_urgent(corruption(1));
                if is_delivered {
                    alerts.mark_delivered(&alerts.batch());
                }
                alerts.clock.sleep(10 * MINUTE).await;
                alerts.remove_ended();
                assert_eq!(alerts.delivery.as_ref().unwrap().dropped.get(), dropped);
            }
        });
    }
}
