//! Tests that the backups of earlier versions of weir are restored.
//!
//! `version-1.weir` must never be changed or generated again. Its server had received the requests
//! in `version-1.json`, and one for an unnamed session. A watermark, an older ID, an agent's key and
//! the unnamed session's feed and `swarm_agreement` were then added by hand.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use tempfile::TempDir;
use weir_protocol::storage::backup::from_export;

use crate::support::http::access::{ApiKey, UNLIMITED, access_yaml, problem_code};
use crate::support::http::backup::{command, list};
use crate::support::http::client::{Response, request};
use crate::support::http::process::Process;

const BACKUP: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/http/sessions/backup/version-1.weir");
const REQUESTS: &str = include_str!("version-1.json");

/// A server into which the backup has been restored.
struct Restored {
    server: Process,
    /// The new internal IDs, in the order of the backup.
    sessions: Vec<String>,
    _dir: TempDir,
}

fn key(tenant: &str) -> ApiKey {
    ApiKey::new("user", tenant, if tenant == "operations" { "admin" } else { "solve, change" })
}

impl Restored {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let [store, access] = ["store", "access"].map(|name| dir.path().join(name));
        let keys = ["power", "heat", "operations"].map(key);
        fs::write(&access, access_yaml(&keys.each_ref(), UNLIMITED)).unwrap();
        let flags = ["--store", store.to_str().unwrap(), "--access", access.to_str().unwrap()];
        let server = Process::start(&flags);

        let mut restore = command("restore", Path::new(BACKUP), server.address);
        let output = restore.env("WEIR_KEY", key("operations").secret).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        let sessions = text.lines().map(|line| line.rsplit(' ').next().unwrap().to_owned());
        Self { server, sessions: sessions.collect(), _dir: dir }
    }

    fn send(&self, tenant: &str, line: &str, body: &str) -> Response {
        let key = key(tenant).header();
        let headers = [("content-type", "application/json"), ("authorization", &key)];
        request(self.server.address, line, &headers, body.as_bytes())
    }

    fn update(&self, tenant: &str, body: &Value) -> Value {
        self.send(tenant, "POST /api/v1/swarm/costs", &body.to_string()).json()
    }

    fn read(&self, tenant: &str, path: &str) -> Value {
        self.send(tenant, &format!("GET /api/v1/sessions/model{path}"), "").json()
    }

    #[track_caller]
    fn assert_solution(&self, tenant: &str, expected: &[f64]) {
        let solution = self.read(tenant, "/solution?settled=1");
        let x: Vec<f64> = serde_json::from_value(solution["x"].clone()).unwrap();
        let is_close = x.iter().zip(expected).all(|(found, exact)| (found - exact).abs() < 1e-6);
        assert!(is_close && x.len() == expected.len(), "{solution}");
    }
}

/// The solutions, derived by hand. In the network, `a` injects 3 and `b` 5, which leave through `G`.
const HEAT: [f64; 2] = [1.0, 2.0];
const POWER: [f64; 4] = [1.0, 5.0, 5.35, 0.0];

#[test]
fn version_1_is_listed() {
    let rows = Vec::from_iter(list(Path::new(BACKUP)).iter().map(|row| row[..5].join(" ")));
    assert!(rows[0].starts_with("heat/") && rows[0].ends_with(" 2 2 0 0"), "{rows:?}");
    assert_eq!(rows[1..], ["heat/model 2 4 0 3", "power/model 4 6 4 4"]);
}

#[test]
fn version_1_restores_systems_and_networks() {
    let restored = Restored::start();
    restored.assert_solution("heat", &HEAT);
    restored.assert_solution("power", &POWER);
    assert_eq!(restored.read("power", "/system")["labels"], json!(["earth", "a", "b", ""]));
    assert_eq!(restored.read("power", "")["persistent"], true);

    let outputs = restored.read("power", "/outputs?names=G,L,spread&settled=1");
    let expected = [(8.0, 20.0, "within"), (-4.3, 3.0, "violated"), (0.65, 2.0, "within")];
    for (index, (value, max, state)) in expected.into_iter().enumerate() {
        let output = &outputs["outputs"][index];
        assert!((output["value"].as_f64().unwrap() - value).abs() < 1e-6, "{output}");
        assert_eq!(json!([output["max"], output["state"]]), json!([max, state]));
    }
}

#[test]
fn version_1_recognizes_the_retry_of_every_request() {
    let restored = Restored::start();
    for sent in serde_json::from_str::<Vec<Value>>(REQUESTS).unwrap() {
        let [tenant, line] = ["tenant", "request"].map(|field| sent[field].as_str().unwrap());
        let response = restored.send(tenant, line, &sent["body"].to_string());
        assert!(response.status == 200, "{sent}: {}", response.text());
    }
    for (tenant, solution) in [("heat", &HEAT[..]), ("power", &POWER)] {
        restored.assert_solution(tenant, solution);
        assert_eq!(restored.read(tenant, "")["system_version"], 0);
    }

    let delta = json!({"indices": [0], "values": [1]});
    let expired =
        json!({"session_id": "model", "source_node": "old", "sequence": 40, "delta_costs": delta});
    assert_eq!(problem_code(&restored.update("heat", &expired)), "update-too-old");
}

#[test]
fn version_1_continues_with_its_reports_and_feeds() {
    let restored = Restored::start();
    let report = json!({"session_id": "model", "type": "cost_report", "node_id": "east",
        "computation_confidence": 0.25, "local_costs": {"indices": ["b"], "values": [10]}});
    let price = json!({"feed": "prices", "delta_costs": {"indices": ["a"], "values": [1]}});
    restored.update("power", &report);
    restored.update("power", &price);
    // `a` injects 3 + 1, and `b` 0.25 × 10 + 0.75 × 6.
    restored.assert_solution("power", &[1.0, 6.5, 7.05, 0.0]);
}

#[test]
fn version_1_loses_no_field_in_a_restore() {
    let restored = Restored::start();
    let backup = fs::read_to_string(BACKUP).unwrap();
    assert_eq!(restored.sessions.len(), 3);
    for (line, session) in backup.lines().skip(1).zip(&restored.sessions) {
        let request = format!("GET /api/v1/sessions/{session}/export");
        let export = restored.send("operations", &request, "").bytes();
        let found: Value = serde_json::from_slice(from_export(&export).unwrap()).unwrap();
        let mut original: Value = serde_json::from_str(line).unwrap();

        // Version 1 has no times of values, so they count as received at the session's last activity.
        let last_activity: jiff::Timestamp =
            original["last_activity"].as_str().unwrap().parse().unwrap();
        for value in original["reports"]["values"].as_array_mut().unwrap() {
            value["received_at"] = last_activity.as_microsecond().into();
        }

        let renewed = ["internal_id", "system_version", "opened_at", "last_activity", "x"];
        for (field, value) in original.as_object().unwrap() {
            assert!(
                renewed.contains(&field.as_str()) || found[field] == *value,
                "{field}: {found}"
            );
        }
    }
}
