//! Tests of `weir backup` and `weir restore`, and of exporting and importing a session.

mod compatibility;
mod completeness;
mod pipes;

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use weir_protocol::backup::{
    BACKUP_VERSION, BackupHeader, EXPORT_MEDIA_TYPE, MAX_BYTES_PER_VALUE, from_export,
    import_bytes, to_export,
};
use weir_protocol::timestamp::Timestamp;

use crate::http::access::{ApiKey, UNLIMITED, access_yaml, problem_code};
use crate::http::client::{Response, get, post_json, request};
use crate::http::process::{Process, peak_bytes};
use crate::http::server::TestServer;
use crate::http::swarm::node::{IDENTITY, LONG_LEASE, Node};
use crate::storage::Redis;

const GRID: &str = r#"{"session_id": "grid", "labels": ["north", "south"], "vector": [1, -0.5],
    "edges": {"name": ["L", "G"], "from": ["north", "south"], "to": ["south", null],
              "weight": [4, 16], "limit": [0.8, null]},
    "outputs": [{"name": "spread", "indices": [0, 1], "values": [1, -1], "max": 3}],
    "options": {"tolerance": 1e-7, "feeds": ["prices"], "cost_aggregation": "sum"}}"#;

fn command(name: &str, file: &Path, server: SocketAddr) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    command.arg(name).arg(file).arg(server.to_string());
    command
}

/// Runs a command, checks its exit code, and returns its standard error.
#[track_caller]
fn run(name: &str, file: &Path, server: SocketAddr, code: i32) -> String {
    let output = command(name, file, server).output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Creates a session and returns its internal ID.
fn create(server: SocketAddr, query: &str, body: &str) -> String {
    let status = post_json(server, &format!("/api/v1/sessions{query}"), body).json();
    status["internal_id"].as_str().unwrap_or_else(|| panic!("{status}")).to_owned()
}

fn read(server: SocketAddr, path: &str) -> Response {
    let response = get(server, &format!("/api/v1/sessions{path}"));
    assert!(response.status == 200, "{}", response.text());
    response
}

fn import(server: SocketAddr, query: &str, record: &[u8]) -> Response {
    let headers = [("content-type", EXPORT_MEDIA_TYPE)];
    request(server, &format!("POST /api/v1/import{query}"), &headers, record)
}

#[track_caller]
fn update(server: SocketAddr, body: &Value) -> Value {
    let response = post_json(server, "/api/v1/swarm/costs", &body.to_string());
    assert!(response.status < 300, "{}", response.text());
    response.json()
}

fn report(agent: &str, value: f64) -> Value {
    json!({"session_id": "grid", "type": "cost_report", "node_id": agent, "local_costs": {"indices": [1], "values": [value]}})
}

fn session_count(server: SocketAddr) -> usize {
    read(server, "").json()["sessions"].as_array().unwrap().len()
}

/// Returns the rows that `weir restore --list` prints for the sessions, split into words.
fn list(file: &Path) -> Vec<Vec<String>> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    let output = command.args(["restore", "--list"]).arg(file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let rows = text.lines().filter(|line| line.contains('/'));
    rows.map(|row| row.split_whitespace().map(str::to_owned).collect()).collect()
}

fn listed_names(file: &Path) -> Vec<String> {
    list(file).into_iter().map(|mut row| row.remove(0)).collect()
}

#[test]
fn sessions_move_to_a_cluster_and_back_with_their_state() {
    let (dir, redis) = (tempfile::tempdir().unwrap(), Redis::start());
    let file = dir.path().join("backup");
    let start = |store| Process::start(&["--store", dir.path().join(store).to_str().unwrap()]);
    let source = start("source");
    create(source.address, "?persistent=true", GRID);
    create(source.address, "", IDENTITY);
    create(source.address, "", &IDENTITY.replace("true", "false"));
    let price = json!({"feed": "prices", "delta_costs": {"indices": [0], "values": [2]}});
    let switch = |sequence: u64, weight: f64| json!({"session_id": "grid", "source_node": "a", "sequence": sequence, "edge_updates": [{"edge": "L", "weight": weight}]});
    // The system is unsolvable when it is backed up.
    for body in [&report("east", 5.0), &switch(1, 0.0), &price] {
        update(source.address, body);
    }
    run("backup", &file, source.address, 0);

    let _owner = Node::start(&redis, LONG_LEASE);
    let relay = Node::start(&redis, &format!("{LONG_LEASE} --max-sessions 0"));
    run("restore", &file, relay.address, 0);
    run("backup", &file, relay.address, 0);
    let mut target = start("target");
    run("restore", &file, target.address, 0);
    assert_eq!(session_count(target.address), 2);
    target.kill();
    let target = start("target");

    let definition = |server| {
        let mut system = read(server, "/grid/system").json();
        system["system_version"].take();
        let status = read(server, "/grid").json();
        json!([system, status["tolerance"], status["persistent"], status["missed_feed_updates"]])
    };
    for server in [relay.address, target.address] {
        assert_eq!(definition(server), definition(source.address));
        assert_eq!(post_json(server, "/api/v1/sessions?persistent=true", GRID).status, 200);
        let retry = update(server, &switch(1, 0.0));
        assert_eq!(json!([retry["status"], retry["system_version"]]), json!(["duplicate", 0]));
        for body in [&report("west", 6.0), &switch(2, 5.0), &price] {
            update(server, body);
        }
        // The injections are now 1 + 2 + 2 and 5 + 6.
        let solution = read(server, "/grid/solution?settled=1").json();
        assert!((solution["x"][0].as_f64().unwrap() - 2.0).abs() < 1e-5, "{solution}");
    }
}

#[test]
fn backup_has_another_tenants_session_that_no_node_has_loaded() {
    let (dir, redis, target) = (tempfile::tempdir().unwrap(), Redis::start(), TestServer::start());
    let file = dir.path().join("backup");
    let mut owner = Node::start(&redis, LONG_LEASE);
    // A node with one slot takes over no session in the background.
    let survivor = Node::start(&redis, &format!("{LONG_LEASE} --max-sessions 1"));
    create(target.address, "", GRID);
    let record = read(target.address, "/grid/export").bytes();
    assert_eq!(import(owner.address, "?tenant=heat", &record).status, 201);
    owner.drain();
    survivor.open(IDENTITY);
    run("backup", &file, survivor.address, 0);
    run("restore", &file, target.address, 0);
    let page = read(target.address, "").json();
    let mut sessions = page["sessions"].as_array().unwrap().iter();
    assert!(sessions.any(|it| it["tenant"] == "heat" && it["session_id"] == "grid"), "{page}");
}

#[test]
fn damaged_backup_is_rejected_before_anything_changes() {
    let (source, target, dir) =
        (TestServer::start(), TestServer::start(), tempfile::tempdir().unwrap());
    let file = dir.path().join("backup");
    create(source.address, "", GRID);
    create(source.address, "?session_id=other", IDENTITY);
    run("backup", &file, source.address, 0);
    let intact = fs::read(&file).unwrap();
    let restore = |bytes: &[u8], code| {
        fs::write(&file, bytes).unwrap();
        run("restore", &file, target.address, code)
    };
    let starts = Vec::from_iter(memchr::memchr_iter(b'\n', &intact).map(|end| end + 1));
    let [first, second, checksum, end] = starts[..] else { panic!("{starts:?}") };
    for position in [0, first - 5, first, first + 60, second - 1, second, checksum, end - 1] {
        restore(&intact[..position], 2);
        restore(
            &[&intact[..position], &[intact[position] ^ 1], &intact[position + 1..]].concat(),
            2,
        );
    }
    restore(&[&intact[..first], &intact[second..]].concat(), 2);
    restore(&intact.repeat(2), 2);
    let mut future = BackupHeader::new(Timestamp::default());
    future.version += 1;
    let versions = format!("expected {BACKUP_VERSION}, found {}", future.version);
    assert!(restore(&to_export(&future, b"unknown layout"), 2).contains(&versions));
    assert_eq!(import(target.address, "", &intact).status, 400);
    assert_eq!(session_count(target.address), 0);
    // An existing session is reported and left alone, and the other one is restored.
    let existing = create(target.address, "", GRID);
    assert!(restore(&intact, 1).contains("default/grid"));
    assert_eq!(read(target.address, "/grid").json()["internal_id"], existing);
    assert_eq!(session_count(target.address), 2);
}

#[test]
fn incomplete_backup_does_not_replace_the_previous_one() {
    let (dir, unreadable) = (tempfile::tempdir().unwrap(), "00000000-0000-8000-8000-000000000001");
    let file = dir.path().join("backup");
    fs::write(&file, "previous").unwrap();
    let server = Process::start(&["--store", dir.path().to_str().unwrap()]);
    fs::write(dir.path().join(unreadable), [1; 100]).unwrap();
    create(server.address, "", IDENTITY);
    assert!(run("backup", &file, server.address, 1).contains(unreadable));
    assert_eq!(fs::read(&file).unwrap(), b"previous");
    run("restore", &file.with_extension("partial"), server.address, 0);
    assert_eq!(session_count(server.address), 2);
}

#[test]
fn single_sessions_are_restored_and_an_empty_server_replaces_no_backup() {
    let (source, target, dir) =
        (TestServer::start(), TestServer::start(), tempfile::tempdir().unwrap());
    let file = dir.path().join("backup");
    create(source.address, "", GRID);
    create(source.address, "", IDENTITY);
    run("backup", &file, source.address, 0);
    run("backup", &file, target.address, 2);
    for (name, code, count) in [("default/grit", 1, 0), ("default/grid", 0, 1)] {
        let output = command("restore", &file, target.address).args(["--only", name]).output();
        assert_eq!(
            (output.unwrap().status.code(), session_count(target.address)),
            (Some(code), count)
        );
    }
}

#[test]
fn manifest_waits_for_the_sessions_that_redis_has_just_lost() {
    let redis = Redis::start();
    let owner = Node::start(&redis, "--durability sync --lease 3s");
    let session = create(owner.address, "", IDENTITY);
    redis.command(&["FLUSHALL"]);
    let other = Node::start(&redis, "--lease 3s");
    let manifest = get(other.address, "/api/v1/backup-manifest").json();
    assert_eq!(manifest["sessions"][0]["internal_id"], session);
}

#[test]
fn export_is_not_activity() {
    let server = TestServer::start();
    create(server.address, "?wait_ms=5000&verification_enabled=false", GRID);
    let last_activity = || read(server.address, "/grid").json()["last_activity"].take();
    let before = last_activity();
    (0..10).for_each(|_| drop(read(server.address, "/grid/export").bytes()));
    assert_eq!(last_activity(), before);
}

#[test]
fn import_respects_tenants_and_their_quotas() {
    let [grid, heat, admin] = [("grid", "solve"), ("heat", "solve"), ("operations", "admin")]
        .map(|(tenant, permission)| ApiKey::new("user", tenant, permission));
    let quotas = format!("{UNLIMITED}\nquotas: {{tenants: {{heat: {{sessions: 1}}}}}}");
    let access = tempfile::NamedTempFile::new().unwrap();
    fs::write(&access, access_yaml(&[&grid, &heat, &admin], &quotas)).unwrap();
    let server = Process::start(&["--access", access.path().to_str().unwrap()]);
    let headers = [("content-type", "application/json"), ("authorization", &grid.header())];
    let created = request(server.address, "POST /api/v1/sessions", &headers, IDENTITY.as_bytes());
    let export = format!("GET {}/export", created.header("location").unwrap());
    let record = request(server.address, &export, &headers, b"").bytes();
    let import = |key: &ApiKey, query: &str| {
        let headers = [("content-type", EXPORT_MEDIA_TYPE), ("authorization", &key.header())];
        request(server.address, &format!("POST /api/v1/import{query}"), &headers, &record).json()
    };
    assert_eq!(import(&grid, "")["tenant"], "grid");
    assert_eq!(import(&admin, "")["tenant"], "grid");
    assert_eq!(problem_code(&import(&heat, "")), "insufficient-permissions");
    assert_eq!(problem_code(&import(&grid, "?tenant=heat")), "insufficient-permissions");
    assert_eq!(import(&heat, "?tenant=heat")["tenant"], "heat");
    assert_eq!(problem_code(&import(&admin, "?tenant=heat")), "tenant-over-quota");
}

/// Returns the exported session `grid`, without its name.
fn unnamed_grid(server: SocketAddr) -> Value {
    create(server, "", GRID);
    update(server, &report("east", 5.0));
    let export = read(server, "/grid/export").bytes();
    let mut session: Value = serde_json::from_slice(from_export(&export).unwrap()).unwrap();
    session["name"].take();
    session
}

/// Imports a session with a valid checksum.
fn import_forged(server: SocketAddr, session: &str) -> Response {
    import(server, "", &to_export(&BackupHeader::new(Timestamp::default()), session.as_bytes()))
}

#[test]
fn forged_session_with_a_valid_checksum_is_rejected() {
    let server = TestServer::start();
    let session = unnamed_grid(server.address);
    let feed = &session["feeds"][0];
    let forgeries = [
        ("/options/restart", json!(u64::MAX)),
        ("/options/method", json!("guess")),
        ("/options/time_budget_ms", json!(u64::MAX)),
        ("/options/swarm_agreement", json!(2)),
        ("/name", session["internal_id"].clone()),
        ("/feeds", json!([feed, feed])),
        ("/feeds/0/name", json!("a}:b")),
        ("/feeds/0", json!({"name": "prices", "missed_updates": false, "unknown_field": 1})),
        ("/x", json!([0])),
        ("/x/0", json!(null)),
        ("/b/0", json!(9)),
        ("/matrix/values/0", json!(1e300)),
        ("/matrix/row_pointers", json!([7, 9, 11])),
        ("/network/edges/0/from", json!(2)),
        ("/reports/agents", json!([])),
        ("/reports/values/0/row", json!(2)),
    ];
    for (pointer, value) in forgeries {
        let mut forged = session.clone();
        *forged.pointer_mut(pointer).unwrap() = value;
        let response = import_forged(server.address, &forged.to_string());
        assert!([400, 422].contains(&response.status), "{pointer}: {}", response.text());
    }
    assert_eq!(session_count(server.address), 1);
    assert_eq!(import_forged(server.address, &session.to_string()).status, 201);
}

/// Returns the JSON pointers of `value` and of everything in it.
fn pointers(value: &Value) -> Vec<String> {
    let children: Vec<(String, &Value)> = match value {
        Value::Object(fields) => fields.iter().map(|(key, field)| (key.clone(), field)).collect(),
        Value::Array(items) => (0..).map(|index: u32| index.to_string()).zip(items).collect(),
        _ => vec![],
    };
    let nested = children.into_iter().flat_map(|(key, child)| {
        pointers(child).into_iter().map(move |pointer| format!("/{key}{pointer}"))
    });
    nested.chain([String::new()]).collect()
}

#[test]
fn no_edited_value_of_a_session_causes_a_panic() {
    let server = TestServer::start();
    let session = unnamed_grid(server.address);
    let values = json!([null, 0, 3, 255, u32::MAX, u64::MAX, -1e300, "", []]);
    for pointer in pointers(&session) {
        for value in values.as_array().unwrap() {
            let mut edited = session.clone();
            *edited.pointer_mut(&pointer).unwrap() = value.clone();
            let response = import_forged(server.address, &edited.to_string());
            assert!(response.status < 500, "{pointer} = {value}: {}", response.text());
            if let Some(path) = response.header("location") {
                get(server.address, &format!("{path}/solution"));
                request(server.address, &format!("DELETE {path}"), &[], b"");
            }
        }
    }
}

#[test]
fn forged_session_stays_within_the_memory_that_it_reserves() {
    let edge = r#"{"name":"a","from":0,"to":0,"weight":0}"#;
    for (list, item) in [("labels", r#""""#), ("edges", edge)] {
        let server = Process::start(&[]);
        let items = format!("{item},").repeat((4 << 20) / item.len());
        let start = format!(r#""{list}":["#);
        let forged =
            unnamed_grid(server.address).to_string().replace(&start, &(start.clone() + &items));
        let before = peak_bytes(server.id());
        assert_eq!(import_forged(server.address, &forged).status, 400);
        let growth = peak_bytes(server.id()) - before;
        let reserved = forged.len() as u64 + import_bytes(forged.as_bytes(), MAX_BYTES_PER_VALUE);
        assert!(growth < reserved, "{list}: {growth} of {reserved}");
    }
}

#[test]
fn session_that_exceeds_the_body_limit_is_restored_under_the_same_limits() {
    const NODES: usize = 76_000;
    let [source, target] =
        [(); 2].map(|()| Process::start(&["--store", "none", "--memory-limit", "200MiB"]));
    let to = Vec::from_iter((0..NODES).map(|node| node.checked_sub(1)));
    let edges = json!({"from": Vec::from_iter(0..NODES), "to": to, "weight": vec![1; NODES]});
    let chain = json!({"edges": edges, "vector": vec![0; NODES]});
    create(source.address, "?live=true", &chain.to_string());
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    run("backup", &file, source.address, 0);
    assert!(fs::metadata(&file).unwrap().len() > (200 << 20) / 32);
    run("restore", &file, target.address, 0);
    assert_eq!(session_count(target.address), 1);
}
