//! Delivery of alerts through the Alertmanager API, version 2.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use weir_protocol::status::cluster::AlertStatus;
use weir_protocol::values::timestamp::Timestamp;

use crate::alarm_alerts::{AlertName, DueAlert};
use crate::alerts::{Alert, Alerts};
use crate::destination::{Destination, OutageLog};

/// Minimum pause between two posts, which limits the traffic from a flapping condition.
const MIN_PAUSE: Duration = Duration::from_millis(200);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Posts all current alerts once per interval, and whenever one is urgent. Never returns.
pub(crate) async fn send_alerts(alerts: Arc<Alerts>, destination: Destination, instance: String) {
    let mut delay = alerts.interval;
    let mut outages = OutageLog::default();
    loop {
        alerts.clock.timeout(delay, alerts.urgent.notified()).await;
        let batch = alerts.batch();
        let mut result = Ok(());
        if !batch.alerts.is_empty() || !batch.alarms.is_empty() {
            let body = batch.alerts.iter().map(|(alert, end)| to_json(alert, *end, &instance));
            let body = body.chain(batch.alarms.iter().map(alarm_to_json));
            let headers = [("content-type", b"application/json".as_slice())];
            result = destination.post(headers, Value::from_iter(body).to_string().into()).await;
            outages.record("alerts", &destination, &result);
        }
        match result {
            Ok(()) => alerts.mark_delivered(&batch),
            Err(_) => {
                if let Some(delivery) = &alerts.delivery {
                    delivery.failures.inc();
                }
            }
        }
        delay = if result.is_ok() { alerts.interval } else { RETRY_DELAY.min(alerts.interval) };
        alerts.clock.sleep(MIN_PAUSE).await;
    }
}

/// The labels identify an alert, so everything that differs between occurrences is an annotation.
fn to_json(Alert { status, scope, .. }: &Alert, ends_at: Timestamp, instance: &str) -> Value {
    let AlertStatus { name, severity, summary, description, hint, occurrences, since } = status;
    let annotations = [
        ("summary", Some(summary.clone())),
        ("description", Some(description.clone())),
        ("hint", Some(hint.clone())),
        ("runbook", Some("docs/operations/runbook.md".to_owned())),
        ("occurrences", Some(occurrences.to_string())),
        ("session", scope.session.map(|name| name.to_string())),
        ("tenant", scope.tenant.as_ref().map(|tenant| tenant.as_str().to_owned())),
        ("request_id", scope.request_id().map(str::to_owned)),
    ];
    let annotations = annotations.into_iter().filter_map(|(name, value)| Some((name, value?)));
    json!({
        "labels": { "alertname": name, "severity": severity, "service": "weir", "instance": instance },
        "annotations": Value::from_iter(annotations),
        "startsAt": since,
        // Alertmanager rejects an alert that ends before it starts, as after a step of the clock.
        "endsAt": ends_at.max(*since),
    })
}

fn alarm_to_json(DueAlert { alert, ends_at, .. }: &DueAlert) -> Value {
    let alarm = &alert.alarm;
    let (name, severity, summary) = match alert.name {
        AlertName::LimitViolated => ("limit_violated", "critical", "An output violates its limits"),
        AlertName::LimitUnknown => ("limit_unknown", "warning", "An output may violate its limits"),
        AlertName::LimitChanged => {
            ("limit_changed", "warning", "The limits of an output have changed")
        }
        AlertName::NoSolution => ("no_solution", "critical", "A system has no solution"),
    };
    let labels = [
        ("alertname", Some(name)),
        ("severity", Some(severity)),
        ("service", Some("weir")),
        ("tenant", alert.scope.tenant.as_ref().map(|tenant| tenant.as_str())),
        ("session", alert.scope.session.as_ref().map(|session| session.as_str())),
        ("output", alarm.output.as_deref()),
    ];
    let annotations = [
        ("summary", Some(summary.to_owned())),
        ("description", Some(alarm.describe())),
        ("alarm", (alarm.id > 0).then(|| alarm.id.to_string())),
        ("version", Some(alarm.system_version.0.to_string())),
        ("source", alarm.source.clone()),
    ];
    json!({
        "labels": Value::from_iter(labels.into_iter().filter_map(|(name, value)| Some((name, value?)))),
        "annotations": Value::from_iter(annotations.into_iter().filter_map(|(name, value)| Some((name, value?)))),
        "startsAt": alarm.time.min(*ends_at),
        "endsAt": ends_at,
    })
}
