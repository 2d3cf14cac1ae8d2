//! Tests of `weir backup` and `weir restore`, and of exporting and importing a session.

mod agent_keys;
mod compatibility;
mod completeness;
mod feeds;
mod pipes;
mod startup;
mod tenants;

use std::fs;
use std::net::SocketAddr;

use serde_json::{Value, json};
use weir_protocol::storage::backup::{
    BACKUP_VERSION, BackupHeader, EXPORT_MEDIA_TYPE, MAX_BYTES_PER_VALUE, from_export,
    import_bytes, to_export,
};
use weir_protocol::values::timestamp::Timestamp;

use crate::support::http::access::{ApiKey, UNLIMITED, access_yaml, problem_code};
use crate::support::http::backup::{
    GRID, command, create, import, read, report, run, session_count, update,
};
use crate::support::http::client::{Response, get, request};
use crate::support::http::feeds::feed_names;
use crate::support::http::process::{MemoryPeak, Process};
use crate::support::http::server::TestServer;
use crate::support::http::systems::IDENTITY;

// The exit codes of `weir backup` and `weir restore`.
const SUCCESS: i32 = 0;
const INCOMPLETE: i32 = 1;
const REJECTED: i32 = 2;

/// The backup of a server after `whole_backup::populate` and `feeds::updates_of_every_kind`. It must
/// never be changed or generated again.
const VERSION_2: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/http/sessions/backup/version-2.weir");

#[test]
fn restored_session_has_the_lifetime_that_it_had() {
    let source = TestServer::start();
    let target = TestServer::start();
    let sessions = [
        ("example", "&linger_ms=60000", false),
        ("budgeted", "&time_budget_ms=600000", true),
        ("meter", "", true),
    ];
    for (name, options, is_persistent) in sessions {
        create(source.address, &format!("?session_id={name}{options}"), IDENTITY);
        let export = read(source.address, &format!("/{name}/export")).bytes();
        assert_eq!(import(target.address, "", &export).status, 201);
        for server in [&source, &target] {
            let status = read(server.address, &format!("/{name}")).json();
            assert_eq!(status["persistent"], is_persistent, "{status}");
            assert_eq!(status["expires_at"].is_null(), options.is_empty(), "{status}");
        }
    }
}

#[test]
fn penalty_that_is_removed_after_a_restore_leaves_the_entry() {
    let source = TestServer::start();
    let target = TestServer::start();
    let penalty = |value: f64| {
        let delta = json!({"rows": [0], "cols": [0], "values": [value]});
        json!({"session_id": "tank", "delta_matrix": delta})
    };
    create(source.address, "?session_id=tank&live=true", r#"{"matrix": [[0.005]], "vector": [1]}"#);
    update(source.address, &penalty(1e13));

    let export = read(source.address, "/tank/export").bytes();
    assert_eq!(import(target.address, "", &export).status, 201);
    update(target.address, &penalty(-1e13));

    let x = read(target.address, "/tank/solution").json()["x"][0].as_f64().unwrap();
    assert!((x * (0.005 + 1e13 - 1e13) - 1.0).abs() < 1e-6, "{x}");
}

#[test]
fn url_in_place_of_the_file_is_rejected() {
    let server = TestServer::start();
    let url = server.url("/");
    for name in ["backup", "restore"] {
        let error = run(name, url.as_ref(), server.address, REJECTED);
        assert!(error.contains("found a URL"), "{error}");
    }
}

#[test]
fn damaged_backup_is_rejected_before_anything_changes() {
    let source = TestServer::start();
    let target = TestServer::start();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    create(source.address, "", GRID);
    create(source.address, "?session_id=other", IDENTITY);
    run("backup", &file, source.address, SUCCESS);
    let intact = fs::read(&file).unwrap();

    let restore = |bytes: &[u8], exit_code| {
        fs::write(&file, bytes).unwrap();
        run("restore", &file, target.address, exit_code)
    };

    // The file has a header line, one for the feed, one for each session, and one with the checksum.
    // These are the offsets at which the lines after the header start.
    let starts = Vec::from_iter(memchr::memchr_iter(b'\n', &intact).map(|end| end + 1));
    let [feed, first, second, checksum, end] = starts[..] else { panic!("{starts:?}") };
    for position in [0, feed - 5, feed, first, first + 60, second - 1, second, checksum, end - 1] {
        let truncated = &intact[..position];
        restore(truncated, REJECTED);

        let mut flipped = intact.clone();
        flipped[position] ^= 1;
        restore(&flipped, REJECTED);
    }
    let without_first_session = [&intact[..first], &intact[second..]].concat();
    restore(&without_first_session, REJECTED);
    restore(&intact.repeat(2), REJECTED);

    let mut future = BackupHeader::new(Timestamp::default());
    future.version = BACKUP_VERSION + 1;
    let versions = format!("to {BACKUP_VERSION}, found {}", future.version);
    assert!(restore(&to_export(&future, b"unknown layout"), REJECTED).contains(&versions));
    assert_eq!(import(target.address, "", &intact).status, 400);
    assert_eq!(session_count(target.address), 0);
    assert_eq!(feed_names(target.address), [""; 0]);

    // An existing session is reported and left alone, and the other one is restored.
    let existing = create(target.address, "", GRID);
    assert!(restore(&intact, INCOMPLETE).contains("default/grid"));
    assert_eq!(read(target.address, "/grid").json()["internal_id"], existing);
    assert_eq!(session_count(target.address), 2);
}

#[test]
fn incomplete_backup_does_not_replace_the_previous_one() {
    let dir = tempfile::tempdir().unwrap();
    let unreadable = "00000000-0000-8000-8000-000000000001";
    let file = dir.path().join("backup");
    fs::write(&file, "previous").unwrap();
    let server = Process::start(&["--store", dir.path().to_str().unwrap()]);
    fs::write(dir.path().join(unreadable), [1; 100]).unwrap();
    create(server.address, "", IDENTITY);
    assert!(run("backup", &file, server.address, INCOMPLETE).contains(unreadable));
    assert_eq!(fs::read(&file).unwrap(), b"previous");
    run("restore", &file.with_extension("partial"), server.address, SUCCESS);
    assert_eq!(session_count(server.address), 2);
}

#[test]
fn single_sessions_are_restored_and_an_empty_server_replaces_no_backup() {
    let source = TestServer::start();
    let target = TestServer::start();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    create(source.address, "", GRID);
    create(source.address, "", IDENTITY);
    run("backup", &file, source.address, SUCCESS);
    run("backup", &file, target.address, REJECTED);
    for (name, code, count) in [("default/grit", INCOMPLETE, 0), ("default/grid", SUCCESS, 1)] {
        let output = command("restore", &file, target.address).args(["--only", name]).output();
        assert_eq!(
            (output.unwrap().status.code(), session_count(target.address)),
            (Some(code), count)
        );
    }
}

#[test]
fn export_is_not_activity() {
    let server = TestServer::start();
    create(server.address, "?wait_ms=5000&verification_enabled=false", GRID);
    let last_activity = || read(server.address, "/grid").json()["last_activity"].take();
    let before = last_activity();
    for _ in 0..10 {
        drop(read(server.address, "/grid/export").bytes());
    }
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

        let peak = MemoryPeak::start(server.id());
        assert_eq!(import_forged(server.address, &forged).status, 400);
        let growth = peak.growth();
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
    run("backup", &file, source.address, SUCCESS);
    assert!(fs::metadata(&file).unwrap().len() > (200 << 20) / 32);
    run("restore", &file, target.address, SUCCESS);
    assert_eq!(session_count(target.address), 1);
}
