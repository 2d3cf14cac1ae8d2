//! The stores that earlier versions have saved, and the check that a server has all of one.
//!
//! `tests/it/cases/stores` has one set for each format, which `.ci/run save-stores` has saved and which is
//! never regenerated. `expected.json` has what the version that saved it reported.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use super::client::{Response, get, post_json};
use crate::support::wait::eventually;

/// The named sessions of every set.
pub(crate) const NAMES: [&str; 4] = ["named", "network", "agents", "follower"];
/// The further sessions of the sets from [`FIRST_FORMAT_WITH_INPUTS`] on.
const NAMES_WITH_INPUTS: [&str; 2] = ["switched", "scaled"];
pub(crate) const FIRST_FORMAT_WITH_INPUTS: u8 = 18;

const SETS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/cases/stores");
/// The backups of earlier formats have neither the registered keys nor the feeds.
const FIRST_FORMAT_WITH_COMPLETE_BACKUP: u8 = 17;

/// The forms in which a store is saved. Each has the same sessions.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Saved {
    Folder,
    Redis,
    Backup,
}

/// Returns the formats of which a set is saved, in ascending order.
pub(crate) fn saved_formats() -> Vec<u8> {
    let mut formats = Vec::from_iter(fs::read_dir(SETS).unwrap().filter_map(|entry| {
        let name = entry.unwrap().file_name();
        Some(name.to_str()?.strip_prefix("format-")?.parse::<u8>().unwrap())
    }));
    formats.sort_unstable();
    formats
}

pub(crate) fn saved_file(format: u8, file: &str) -> PathBuf {
    Path::new(SETS).join(format!("format-{format}")).join(file)
}

pub(crate) fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_folder(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Asserts that the server has every session as it was saved. This changes none of them.
pub(crate) fn assert_has_contents(server: SocketAddr, format: u8, saved: Saved) {
    let expected = expected(format, saved);
    let contents = &expected["contents"];

    for (kind, id) in expected["ids"].as_object().unwrap() {
        let id = match saved {
            Saved::Backup if kind == "plain" => restored_id_of_unnamed(server),
            _ => id.as_str().unwrap().to_owned(),
        };
        let x = read(server, &format!("sessions/{id}/solution?settled=1")).json()["x"].take();
        assert_close(&x, &contents[format!("{kind}: x")]);

        let export = export(server, &id);
        for field in ["name", "persistent", "matrix", "b", "network", "feeds", "reports", "options"]
        {
            assert_contains(&export[field], &contents[format!("{kind}: {field}")]);
        }
    }
    assert_eq!(read(server, "sessions/deleted").status, 404);

    if saved != Saved::Backup || format >= FIRST_FORMAT_WITH_COMPLETE_BACKUP {
        let agents = read(server, "swarm/agents").json();
        assert_eq!(agents["agents"][0]["public_key"], contents["registered keys"]["signer"]);
        assert!(read(server, "feeds").json()["feeds"][0]["bytes"].as_u64() > Some(0));
    }

    // The versions of a restored session start over.
    if saved != Saved::Backup {
        let version = &expected["version_of_named"];
        assert_eq!(
            read(server, &format!("sessions/named/solution?at_least={version}")).status,
            200
        );
    }
}

/// Asserts that retries are recognized, and that reports and feeds continue from the saved state.
pub(crate) fn assert_continues(server: SocketAddr, format: u8) {
    let post = |path: &str, body: &Value| post_accepted(server, path, body);
    for creation in creations() {
        post("sessions", &creation);
    }

    let mut keyed = json!({
        "source_node": "meter", "sequence": 1, "delta_costs": {"indices": [0], "values": [0.25]}
    });
    assert_eq!(post("sessions/named/costs", &keyed)["status"], "duplicate");

    // The saved reports are 4, 5 and 1e6.
    let costs = json!({"indices": [0], "values": [3]});
    let report = json!({"type": "cost_report", "node_id": "west", "local_costs": costs});
    post("sessions/agents/costs", &report);
    assert_eq!(export(server, "agents")["b"][0], 4.5);

    keyed["feed"] = json!("prices");
    post("swarm/costs", &keyed);
    post("swarm/costs", &json!({"feed": "prices", "delta_costs": {"indices": [1], "values": [1]}}));
    read(server, "sessions/follower/solution?settled=1").json();
    assert_eq!(export(server, "follower")["b"], json!([3.25, 3.0]));

    if format >= FIRST_FORMAT_WITH_INPUTS {
        assert_inputs_continue(server);
    }
}

/// Asserts that the inputs still have their definitions, times, votes and quorums.
fn assert_inputs_continue(server: SocketAddr) {
    const READING_TIME: u64 = 1_767_225_600_000;
    let post = |path: &str, body: Value| post_accepted(server, path, &body);
    let report = |session: &str, agent: &str, inputs: Value| {
        let report = json!({"type": "cost_report", "node_id": agent, "inputs": inputs});
        post(&format!("sessions/{session}/costs"), report);
    };
    let solution =
        |session: &str| read(server, &format!("sessions/{session}/solution?settled=1")).json();
    for creation in creations_with_inputs() {
        post("sessions", creation);
    }

    // Both values are older than the saved ones. With L3 open, each load has one edge of weight 10.
    let late = READING_TIME - 1;
    post("sessions/switched/costs", json!({"inputs": {"breaker": 1}, "timestamp": late}));
    post("swarm/costs", json!({"feed": "readings", "inputs": {"city load": 0}, "timestamp": late}));
    assert_close(&solution("switched")["x"], &json!([0, -8, -2.5]));

    // The saved reports are 24, 25 and 1e6.
    report("switched", "west", json!({"mill load": 23}));
    let later = READING_TIME + 1;
    post(
        "swarm/costs",
        json!({"feed": "readings", "inputs": {"city load": 60}, "timestamp": later}),
    );
    assert_close(&solution("switched")["x"], &json!([0, -7, -2.45]));

    // The saved report is 2, and needs a second one. Their median makes `b` [9, 2].
    assert_eq!(solution("scaled")["doubtful_inputs"], 1);
    report("scaled", "south", json!({"source": 4}));
    assert_close(&solution("scaled")["x"], &json!([2, 1]));

    // Without damping, `A` has its own values again.
    post("sessions/scaled/costs", json!({"inputs": {"damping": 0}}));
    assert_close(&solution("scaled")["x"], &json!([29.0 / 11.0, 17.0 / 11.0]));
}

#[track_caller]
fn post_accepted(server: SocketAddr, path: &str, body: &Value) -> Value {
    let response = post_json(server, &format!("/api/v1/{path}"), &body.to_string());
    assert_eq!(response.status, 200, "{path}: {body}");
    response.json()
}

/// Asserts that the four saved validators have signed `certificate`, for the saved system.
pub(crate) fn assert_verifies_under_saved_list(format: u8, certificate: &Path, nonce: &str) {
    let output = Command::new(env!("CARGO_BIN_EXE_weir"))
        .current_dir(saved_file(format, "files"))
        .arg("verify-certificate")
        .arg(certificate)
        .args(["--validators", "validators.json", "--nonce", nonce])
        .args(["--matrix", "system.json", "--vector", "system.json"])
        .output()
        .unwrap();
    assert!(output.status.success(), "format {format}: {output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("4 of 4"), "{output:?}");
}

/// Returns the requests that created the sessions in [`NAMES`].
fn creations() -> [Value; 4] {
    let pair = |name: &str, options: Value| {
        let matrix = json!([[4, -1], [-1, 3]]);
        json!({"session_id": name, "matrix": matrix, "vector": [3, 2], "options": options})
    };
    let named = json!({
        "session_id": "named",
        "matrix": [[5, -1, 0], [-1, 5, -1], [0, -1, 5]],
        "vector": [1, 2, 3],
        "options": {
            "persistent": true, "method": "cg", "tolerance": 1e-11, "verification_interval": 40
        },
    });
    let network = json!({
        "session_id": "network",
        "labels": ["plant", "city", "mill"],
        "vector": [0, -90, -20],
        "ground": ["plant"],
        "edges": {
            "name": ["L1", "L2", "L3"],
            "from": ["plant", "plant", "mill"],
            "to": ["city", "mill", "city"],
            "weight": [10, 10, 5],
            "limit": [60, 60, 30],
        },
        "options": {"persistent": true},
    });
    let agents = pair("agents", json!({"persistent": true, "cost_aggregation": "median"}));
    let follower = pair("follower", json!({"persistent": true, "feeds": ["prices"]}));
    [named, network, agents, follower]
}

/// Returns the requests that created the sessions in [`NAMES_WITH_INPUTS`].
fn creations_with_inputs() -> [Value; 2] {
    let [_, mut switched, ..] = creations();
    switched["session_id"] = json!("switched");
    switched["vector"] = json!([0, -10, 0]);
    switched["options"]["feeds"] = json!(["readings"]);
    switched["inputs"] = json!([
        {"name": "city load", "value": 50, "b": {"city": -1}},
        {"name": "mill load", "value": 20, "b": {"mill": -1}, "min_reporters": 3},
        {"name": "breaker", "edges": ["L3"]},
    ]);

    let diagonal = json!({"rows": [0, 1], "cols": [0, 1], "values": [1, 1]});
    let scaled = json!({
        "session_id": "scaled",
        "matrix": [[4, -1], [-1, 3]],
        "vector": [3, 2],
        "inputs": [
            {"name": "damping", "value": 2, "matrix": diagonal},
            {"name": "obsolete", "value": 7, "b": {"1": 1}},
        ],
        "options": {"persistent": true, "min_reporters": 2},
    });
    [switched, scaled]
}

fn expected(format: u8, saved: Saved) -> Value {
    let mut all: Value =
        serde_json::from_slice(&fs::read(saved_file(format, "expected.json")).unwrap()).unwrap();
    let key = match saved {
        Saved::Folder => "folder",
        Saved::Redis => "redis",
        Saved::Backup => "backup",
    };
    all[key].take()
}

fn restored_id_of_unnamed(server: SocketAddr) -> String {
    let listed = read(server, "sessions").json();
    let sessions = listed["sessions"].as_array().unwrap();
    let mut ids = sessions.iter().map(|session| session["session_id"].as_str().unwrap());
    ids.find(|id| !NAMES.contains(id) && !NAMES_WITH_INPUTS.contains(id)).unwrap().to_owned()
}

/// Retries while the session is being taken over.
fn read(server: SocketAddr, path: &str) -> Response {
    eventually(path, || {
        Some(get(server, &format!("/api/v1/{path}"))).filter(|response| response.status != 503)
    })
}

fn export(server: SocketAddr, session: &str) -> Value {
    let text = read(server, &format!("sessions/{session}/export")).text();
    serde_json::from_str(text.lines().nth(1).unwrap()).unwrap()
}

#[track_caller]
fn assert_close(found: &Value, expected: &Value) {
    let [found, expected] =
        [found, expected].map(|x| serde_json::from_value::<Vec<f64>>(x.clone()).unwrap());
    let is_close = found.iter().zip(&expected).all(|(left, right)| (left - right).abs() < 1e-7);
    assert!(is_close && found.len() == expected.len(), "{found:?} is not {expected:?}");
}

/// Compares exactly, except that `found` may have more fields.
#[track_caller]
fn assert_contains(found: &Value, expected: &Value) {
    match (found, expected) {
        (Value::Object(_), Value::Object(fields)) => {
            for (name, value) in fields {
                assert_contains(&found[name], value);
            }
        }
        (Value::Array(found), Value::Array(expected)) if found.len() == expected.len() => {
            for (found, expected) in found.iter().zip(expected) {
                assert_contains(found, expected);
            }
        }
        _ => assert_eq!(found, expected),
    }
}
