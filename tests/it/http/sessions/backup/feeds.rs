//! Tests of the updates and idempotency keys of a feed in a backup.

use std::fs;
use std::net::SocketAddr;

use serde_json::{Value, json};
use tempfile::NamedTempFile;
use weir_protocol::storage::backup::{
    BackupHeader, EXPORT_MEDIA_TYPE, ItemKind, from_export, to_export,
};
use weir_protocol::values::timestamp::Timestamp;

use super::completeness::proxy;
use super::{INCOMPLETE, SUCCESS, VERSION_2};
use crate::support::http::access::problem_code;
use crate::support::http::backup::{GRID, command, create, delete, list, read, run, update};
use crate::support::http::client::{Response, get, post_json, request};
use crate::support::http::feeds::{
    COSTS, assert_complete, delete_feed, feed_names, increment, system_with_feeds,
};
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;

const EXPORT: &str = "/api/v1/feeds/prices/export";

fn export(server: SocketAddr) -> Value {
    serde_json::from_slice(from_export(&get(server, EXPORT).bytes()).unwrap()).unwrap()
}

fn import(server: SocketAddr, feed: &Value) -> Response {
    let header = BackupHeader::new(Timestamp::default()).for_kind(ItemKind::Feed);
    let body = to_export(&header, feed.to_string().as_bytes());
    request(server, "POST /api/v1/import/feed", &[("content-type", EXPORT_MEDIA_TYPE)], &body)
}

fn create_follower(server: SocketAddr) {
    create(server, "?session_id=city", &system_with_feeds(json!(["prices"])));
}

fn feed_bytes(server: SocketAddr) -> Value {
    get(server, "/api/v1/feeds").json()["feeds"][0]["bytes"].take()
}

/// Returns updates of the feed `prices` that have every kind of edit and of key. [`GRID`] accepts the
/// first four.
fn updates_of_every_kind() -> Vec<Value> {
    let long = "x".repeat(weir_solver::Network::MAX_NAME_BYTES);
    let edits = [
        json!({"delta_costs": {"indices": ["south", 0], "values": [0.1, 1e-300]},
            "b_updates": [{"index": "north", "old_value": 1, "new_value": 2}]}),
        json!({"add_nodes": ["east", "west"], "ground": [{"node": "west", "potential": 3}],
            "add_edges": {"name": ["E", "W"], "from": ["east", "east"], "to": [null, "west"],
                "weight": [2, 3], "shift": [0.5, 0], "offset": [0, 0.25], "limit": [9, null]}}),
        json!({"edge_updates": [{"edge": "G", "offset": 1}, {"edge": ["north", "south"], "shift": 2},
            {"edge": "E", "weight": 7}], "limits": [{"output": "spread", "min": -4}]}),
        json!({"remove_edges": ["W"], "remove_nodes": ["west"],
            "set_costs": {"indices": [1], "values": [6]}}),
        json!({"delta_matrix": {"rows": ["a", 1], "cols": [0, "b"], "values": [1, -0.0]},
            "matrix_updates": [{"row": "c", "col": 2, "old_value": 4, "new_value": 5}],
            "set_costs": {"indices": ["d"], "values": [6]},
            "set_matrix": {"rows": [3], "cols": [4], "values": [7]}}),
        json!({"add_edges": {"from": [long], "to": [long], "weight": [1]}}),
        json!({"b_updates": []}),
        json!({"remove_inputs": ["old"], "inputs": {"b": 2, "a": -0.0},
            "add_inputs": [{"name": "a"}, {"name": "b", "value": 1, "min_reporters": 2,
                "b": {"south": 1, "10": 2, "9": 3}, "edges": ["L", 1, ["north", "south"]],
                "matrix": {"rows": ["a", 1], "cols": [0, "b"], "values": [1, 2]}}]}),
        json!({"add_inputs": [{"name": "a", "b": {"south": 2}}], "inputs": {"a": 1},
            "timestamp": 1_500.25}),
    ];
    let keys = [
        json!({"sequence": u64::MAX}),
        json!({"update_id": "é", "timestamp": "2027-01-02T03:04:05.678901Z"}),
    ];
    let mut updates = Vec::from(edits);
    for (index, update) in updates.iter_mut().enumerate() {
        let fields = update.as_object_mut().unwrap();
        fields.extend(keys[index % 2].as_object().unwrap().clone());
        fields.insert("source_node".to_owned(), index.to_string().into());
        fields.insert("feed".to_owned(), "prices".into());
    }
    updates
}

#[test]
fn retry_of_every_kind_of_update_is_a_duplicate_after_a_restore() {
    let source = TestServer::start();
    let target = TestServer::start();
    let updates = updates_of_every_kind();
    for body in &updates {
        update(source.address, body);
    }
    let feed = export(source.address);
    assert_eq!(import(target.address, &feed).status, 200);

    assert_eq!(export(target.address), feed);
    assert_eq!(feed_bytes(target.address), feed_bytes(source.address));
    for body in &updates {
        assert_eq!(update(target.address, body)["status"], "duplicate", "{body}");
    }
    let mut different = updates[0].clone();
    different["b_updates"][0]["new_value"] = json!(3);
    let conflict = post_json(target.address, COSTS, &different.to_string()).json();
    assert_eq!(problem_code(&conflict), "idempotency-conflict");
}

/// Returns an update in which the digits of `sequence`, in base 3, select for each field of edits
/// whether it is empty, has only indices, or also has labels.
fn update_with_fields(sequence: u32) -> Value {
    let positions = |field: u32| match sequence / 3_u32.pow(field) % 3 {
        0 => vec![],
        1 => vec![json!(u32::MAX)],
        _ => vec![json!(1), json!("a"), json!(2), json!("b")],
    };
    let values = |field: u32| vec![field; positions(field).len()];
    let vector = |field| json!({"indices": positions(field), "values": values(field)});
    let matrix = |field| {
        let cols = Vec::from_iter(positions(field).into_iter().rev());
        json!({"rows": positions(field), "cols": cols, "values": values(field)})
    };
    let b_update = |row| json!({"index": row, "old_value": 0, "new_value": 4});
    let matrix_update = |row| json!({"row": row, "col": 0, "old_value": 0, "new_value": 5});
    json!({
        "feed": "prices", "source_node": "test", "sequence": sequence,
        "delta_costs": vector(0), "set_costs": vector(1),
        "delta_matrix": matrix(2), "set_matrix": matrix(3),
        "b_updates": Value::from_iter(positions(4).into_iter().map(b_update)),
        "matrix_updates": Value::from_iter(positions(5).into_iter().map(matrix_update)),
    })
}

#[test]
fn retry_is_a_duplicate_for_every_combination_of_fields_and_labels() {
    let [source, target] = [(); 2].map(|()| TestServer::start());
    let updates = Value::from_iter((0..729).map(update_with_fields));
    assert_eq!(update(source.address, &updates)["accepted"], 729);
    assert_eq!(import(target.address, &export(source.address)).status, 200);

    let retried = update(target.address, &updates);
    assert_eq!([&retried["accepted"], &retried["rejected"]], [0, 0], "{retried}");
}

#[test]
fn version_2_recognizes_the_retry_of_every_kind_of_update() {
    let target = TestServer::start();
    run("restore", VERSION_2.as_ref(), target.address, SUCCESS);
    // The backup predates inputs.
    for body in updates_of_every_kind().iter().filter(|body| body.get("inputs").is_none()) {
        assert_eq!(update(target.address, body)["status"], "duplicate", "{body}");
    }
}

#[test]
fn exported_requests_have_the_effect_of_the_published_ones() {
    let [source, target] = [(); 2].map(|()| TestServer::start());
    create(source.address, "", GRID);
    create(target.address, "", GRID);
    for body in &updates_of_every_kind() {
        update(source.address, body);
    }
    let mut feed = export(source.address);
    for exported in feed["updates"].as_array_mut().unwrap() {
        exported["feed"] = json!("prices");
        update(target.address, exported);
    }

    let [original, repeated] = [&source, &target].map(|server| {
        read(server.address, "/grid/solution?settled=1");
        read(server.address, "/grid/system").json()
    });
    assert_eq!(original, repeated);
    assert_eq!(read(source.address, "/grid").json()["feeds"][0]["rejected"], 3);
}

#[test]
fn updates_that_are_published_during_a_backup_are_applied_once_after_a_retry() {
    let source = TestServer::start();
    let server = source.address;
    create_follower(server);
    // One update precedes the export of the feed, and one that of the session.
    let mut sequences = 1..;
    let address =
        proxy(server, move || drop(update(server, &increment("prices", 1, sequences.next()))));
    let file = NamedTempFile::new().unwrap();
    run("backup", file.path(), address, SUCCESS);

    let target = TestServer::start();
    run("restore", file.path(), target.address, SUCCESS);
    let retry = |sequence| update(target.address, &increment("prices", 1, Some(sequence)));
    assert_eq!([1, 2].map(|sequence| retry(sequence)["status"].take()), ["duplicate", "accepted"]);
    assert_complete(target.address, "/api/v1/sessions/city", 2);
}

#[test]
fn feed_that_is_deleted_during_a_backup_does_not_fail_it() {
    let source = TestServer::start();
    let server = source.address;
    update(server, &increment("prices", 1, None));
    let address = proxy(server, move || assert_eq!(delete_feed(server, "prices"), 204));
    let file = NamedTempFile::new().unwrap();
    run("backup", file.path(), address, SUCCESS);
    assert_eq!((list(file.path()).len(), feed_names(server).len()), (0, 0));
}

#[test]
fn restore_changes_no_feed_that_exists_or_has_followers() {
    let source = TestServer::start();
    update(source.address, &increment("prices", 5, Some(1)));
    let file = NamedTempFile::new().unwrap();
    run("backup", file.path(), source.address, SUCCESS);

    let target = TestServer::start();
    create_follower(target.address);
    assert!(
        run("restore", file.path(), target.address, INCOMPLETE).contains("feed:default/prices")
    );
    assert_eq!(delete_feed(target.address, "prices"), 204);
    let refusal = import(target.address, &export(source.address)).json();
    assert_eq!(problem_code(&refusal), "feed-exists");

    assert_eq!(update(target.address, &increment("prices", 5, Some(1)))["status"], "accepted");
    assert_complete(target.address, "/api/v1/sessions/city", 5);

    assert_eq!([delete(target.address, "city"), delete_feed(target.address, "prices")], [204; 2]);
    run("restore", file.path(), target.address, SUCCESS);
}

#[test]
fn invalid_feed_is_rejected_whole() {
    let source = TestServer::start();
    let target = TestServer::start();
    for sequence in [1, 2] {
        update(source.address, &increment("prices", 1, Some(sequence)));
    }
    let report = json!({"type": "cost_report", "session_id": "city", "node_id": "north",
        "local_costs": {"indices": [0], "values": [1]}});
    for (pointer, value) in [
        ("/type", json!("agent_keys")),
        ("/name", json!("a}:b")),
        ("/updates/1/source_node", json!("")),
        ("/updates/1/delta_costs/values", json!([1, 2])),
        ("/updates/1", report),
    ] {
        let mut forged = export(source.address);
        *forged.pointer_mut(pointer).unwrap() = value;
        assert_eq!(import(target.address, &forged).status, 400, "{pointer}");
    }
    assert_eq!(feed_names(target.address), [""; 0]);
}

#[test]
fn full_feed_keeps_its_latest_updates_and_its_export_reserves_memory() {
    let store = tempfile::tempdir().unwrap();
    let start =
        |flag, size| Process::start(&["--store", store.path().to_str().unwrap(), flag, size]);
    // The labels of 64 updates take the 16 MiB of a feed by themselves.
    let edits = json!({"indices": vec!["x".repeat(256); 1_024], "values": vec![1; 1_024]});
    let body = |sequence| json!({"source_node": "a", "sequence": sequence, "delta_costs": edits});
    let updates = Vec::from_iter((0..64).map(body));
    let feed = json!({"type": "feed", "tenant": "default", "name": "prices", "updates": updates});

    let mut server = start("--memory-limit", "256MiB");
    let dropped = import(server.address, &feed).json()["dropped_updates"].as_u64().unwrap();
    for (sequence, status) in [(dropped, "duplicate"), (dropped - 1, "accepted")] {
        let mut retry = body(sequence);
        retry["feed"] = json!("prices");
        assert_eq!(update(server.address, &retry)["status"], status);
    }
    assert_eq!(export(server.address)["updates"].as_array().unwrap().len() as u64, 64 - dropped);

    server.kill();
    let server = start("--max-request-memory", "4MiB");
    assert_eq!(problem_code(&get(server.address, EXPORT).json()), "insufficient-memory");
}

#[test]
fn damaged_feed_fails_the_backup_unless_it_is_salvaged() {
    let store = tempfile::tempdir().unwrap();
    let start = || Process::start(&["--store", store.path().to_str().unwrap()]);
    let mut server = start();
    update(server.address, &increment("prices", 1, Some(1)));
    server.kill();
    let journal = store.path().join("feeds/journal-0");
    let mut bytes = fs::read(&journal).unwrap();
    let name = memchr::memmem::find(&bytes, b"prices").unwrap();
    bytes[name] ^= 1;
    fs::write(journal, bytes).unwrap();

    let server = start();
    update(server.address, &increment("prices", 1, Some(2)));
    let file = store.path().join("backup");
    assert!(run("backup", &file, server.address, INCOMPLETE).contains("default/prices"));
    assert!(!file.exists());

    let output = command("backup", &file, server.address).arg("--salvage").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("default/prices"), "{output:?}");
    assert_eq!(list(&file)[0][..2], ["feed:default/prices", "1"]);
}
