//! Sends error reports to a real Alertmanager.

use std::net::TcpListener;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::start_service;
use crate::http::swarm::node::SHORT_LEASE;
use crate::http::swarm::validators::ValidatorDir;
use crate::support::http::alarms::{open_lines, switch};
use crate::support::http::client::post_json;
use crate::support::http::curl::curl;
use crate::support::http::monitoring::{ADD_ONE, Scrape, await_metric, open, start};
use crate::support::http::process::Process;
use crate::support::http::systems::IDENTITY;
use crate::support::http::tls::Certificate;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

const PANIC_ON_UPDATE: (&str, &str) = ("WEIR_TEST_PANIC_AT_VERSION", "1");
/// Makes a one-off alert resolve after 5 s instead of five minutes.
const SHORT_INTERVAL: (&str, &str) = ("WEIR_TEST_ALERT_INTERVAL_MS", "1000");

struct Alertmanager {
    process: Process,
    _dir: TempDir,
}

impl Alertmanager {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("alertmanager.yml");
        std::fs::write(&config, "route: {receiver: none}\nreceivers: [{name: none}]").unwrap();
        let arguments = [
            format!("--config.file={}", config.display()),
            format!("--storage.path={}", dir.path().display()),
            "--cluster.listen-address=".to_owned(),
        ];
        Self { process: start_service("prometheus-alertmanager", &arguments), _dir: dir }
    }

    fn flag(&self) -> String {
        format!("--alertmanager http://{}", self.process.address)
    }

    /// Waits until the unresolved alerts named `name` satisfy `is_expected`, and returns them.
    #[track_caller]
    fn await_alerts(&self, name: &str, is_expected: impl Fn(&[Value]) -> bool) -> Vec<Value> {
        let url = format!("http://{}/api/v2/alerts?filter=alertname={name}", self.process.address);
        eventually(&format!("the alerts `{name}` are as expected"), || {
            Some(serde_json::from_str::<Vec<Value>>(&curl(&[&url])).unwrap())
                .filter(|alerts| is_expected(alerts))
        })
    }

    #[track_caller]
    fn await_one(&self, name: &str) -> Value {
        let alerts = self.await_alerts(name, |alerts| !alerts.is_empty());
        assert_eq!(alerts.len(), 1, "{alerts:#?}");
        alerts[0].clone()
    }

    #[track_caller]
    fn await_resolution(&self, name: &str) {
        self.await_alerts(name, <[Value]>::is_empty);
    }
}

/// Makes a worker of a server with [`PANIC_ON_UPDATE`] panic.
fn cause_panic(server: &Process, name: &str) {
    let session = open(server.address, name);
    post_json(server.address, &format!("{session}/costs"), ADD_ONE);
}

#[test]
fn worker_panic_is_reported_at_once_for_five_minutes() {
    let alertmanager = Alertmanager::start();
    let server = start(&format!("{} --log-level off", alertmanager.flag()), &[PANIC_ON_UPDATE]);
    cause_panic(&server, "grid");
    let alert = alertmanager.await_one("worker_panic");
    assert_eq!(
        [&alert["labels"]["severity"], &alert["annotations"]["session"]],
        ["critical", "grid"]
    );
    let time = |field: &str| alert[field].as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
    assert_eq!(time("endsAt").duration_since(time("startsAt")).as_secs(), 300);
    assert!(time("updatedAt").duration_since(time("startsAt")).as_secs() < 30, "{alert}");
}

#[test]
fn violated_limit_is_an_alert_until_the_output_is_within_it() {
    let alertmanager = Alertmanager::start();
    let server = start(&alertmanager.flag(), &[SHORT_INTERVAL]);
    let session = open_lines(server.address, json!({}));
    let mut trip = switch("L1", 0.0);
    trip["source_node"] = json!("rtu-4");
    session.apply("/costs", trip);

    let alert = alertmanager.await_one("limit_violated");
    assert_eq!([&alert["labels"]["session"], &alert["labels"]["output"]], ["grid", "L2"]);
    assert_eq!([&alert["annotations"]["alarm"], &alert["annotations"]["source"]], ["1", "rtu-4"]);

    session.apply("/costs", switch("L1", 10.0));
    alertmanager.await_resolution("limit_violated");
}

fn check_panics_are_one_alert(count: usize) {
    let alertmanager = Alertmanager::start();
    let flags = format!("{} --log-level off", alertmanager.flag());
    let server = start(&flags, &[PANIC_ON_UPDATE, SHORT_INTERVAL]);
    for number in 0..count {
        cause_panic(&server, &format!("grid-{number}"));
    }
    let occurrences = count.to_string();
    let has_all = |alert: &Value| alert["annotations"]["occurrences"] == occurrences;
    assert_eq!(
        alertmanager.await_alerts("worker_panic", |alerts| alerts.iter().any(has_all)).len(),
        1
    );
    alertmanager.await_resolution("worker_panic");
}

#[test]
fn repeated_panics_are_one_alert_that_resolves() {
    check_panics_are_one_alert(100);
}

#[test]
fn store_outage_is_one_alert_that_resolves_with_it() {
    let alertmanager = Alertmanager::start();
    let mut redis = Redis::start();
    let flags = format!("{} --store {} {SHORT_LEASE}", alertmanager.flag(), redis.address());
    let server = start(&flags, &[]);
    redis.kill();
    let alert = alertmanager.await_one("store_failing");
    assert!(
        alert["labels"]["instance"]
            .as_str()
            .unwrap()
            .ends_with(&format!(":{}", server.address.port()))
    );
    await_metric(server.address, "weir_store_failing", 1.0);
    redis.restart();
    alertmanager.await_resolution("store_failing");
    await_metric(server.address, "weir_store_failing", 0.0);
}

#[test]
fn lost_quorum_is_reported_until_a_validator_returns() {
    let alertmanager = Alertmanager::start();
    let redis = Redis::start();
    let dir = ValidatorDir::new(2);
    let owner = dir.start(&redis, 0, &alertmanager.flag());
    owner.open(&IDENTITY.replace("live", "swarm_enabled"));
    alertmanager.await_one("quorum_lost");
    assert_eq!(Scrape::of(owner.address).sum("weir_sessions_without_quorum"), 1.0);
    let _second = dir.start(&redis, 1, "");
    alertmanager.await_resolution("quorum_lost");
    assert_eq!(Scrape::of(owner.address).sum("weir_certificates_total"), 1.0);
}

#[test]
fn expiring_tls_certificate_is_reported_until_it_is_replaced() {
    let alertmanager = Alertmanager::start();
    let certificate = Certificate::generate();
    let flags = format!("{} {}", alertmanager.flag(), certificate.args().join(" "));
    let server = start(&flags, &[SHORT_INTERVAL]);
    let alert = alertmanager.await_one("tls_certificate_expiring");
    assert_eq!(alert["labels"]["severity"], "warning");
    let text = certificate.curl(&[&format!("https://{}/metrics", server.address)]);
    let scrape = Scrape::parse(&text);
    let validity =
        scrape.sum("weir_tls_certificate_expiry") - scrape.sum("weir_process_start_time");
    assert_eq!((validity / 3_600.0).round(), 48.0);
    certificate.renew_for_days(15);
    alertmanager.await_resolution("tls_certificate_expiring");
}

mod heavy {
    use super::*;

    #[test]
    fn ten_thousand_panics_are_one_alert() {
        check_panics_are_one_alert(10_000);
    }

    #[test]
    fn lost_quorum_names_its_reason_and_ends_when_there_is_nothing_to_certify() {
        let alertmanager = Alertmanager::start();
        let redis = Redis::start();
        let dir = ValidatorDir::new(2);
        let owner = dir.start(&redis, 0, &alertmanager.flag());
        let session = owner.open(&IDENTITY.replace("live", "swarm_enabled"));
        let description =
            alertmanager.await_one("quorum_lost")["annotations"]["description"].take();
        assert!(description.as_str().unwrap().contains("; v1 "), "{description}");
        let singular = r#"{"matrix_updates": [{"row": 1, "col": 1, "new_value": 0}]}"#;
        assert_eq!(post_json(owner.address, &format!("{session}/costs"), singular).status, 200);
        alertmanager.await_resolution("quorum_lost");
    }

    #[test]
    fn unresponsive_alertmanager_delays_no_client_and_the_loss_is_counted() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let flags =
            format!("--log-level off --alertmanager http://{}", silent.local_addr().unwrap());
        let server = start(&flags, &[PANIC_ON_UPDATE, ("WEIR_TEST_ALERT_INTERVAL_MS", "100")]);
        cause_panic(&server, "first");
        let _pending_post = silent.accept().unwrap();
        open(server.address, "second");
        await_metric(
            server.address,
            r#"weir_telemetry_dropped_total{destination="alertmanager"}"#,
            1.0,
        );
        assert!(Scrape::of(server.address).sum("weir_telemetry_export_failures_total") >= 1.0);
    }
}
