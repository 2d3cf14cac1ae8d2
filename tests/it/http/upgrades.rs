//! Tests that stored data in an unknown format is refused and left as it is. `links.rs` covers the
//! messages between nodes.

use std::fs;
use std::process::Command;
use std::time::Duration;

use weir_policy::access::Tenant;
use weir_policy::ids::SessionId;
use weir_protocol::record::{FORMAT_VERSION, journal_to_bytes};
use weir_runtime::clock::Clock;
use weir_runtime::ledger::Ledger;
use weir_runtime::storage::folder::FolderStorage;
use weir_runtime::storage::{Storage, StorageWrite};

use crate::folder::{await_unlocked, reopen};
use crate::http::client::{get, post_json, request};
use crate::http::swarm::node::{LONG_LEASE, Node};
use crate::storage::Redis;

/// Recomputes the checksum of an edited record.
fn seal(record: &mut [u8]) {
    let digest = blake3::hash(&[&record[..2], &record[18..]].concat());
    record[2..18].copy_from_slice(&digest.as_bytes()[..16]);
}

/// Returns a record as the next version of the format would write it.
fn future_record() -> Vec<u8> {
    let mut record = journal_to_bytes(&"unknown layout");
    record[0] += 1;
    seal(&mut record);
    record
}

#[track_caller]
fn assert_names_both_formats(error: &str) {
    let versions = format!("expected {FORMAT_VERSION}, found {}", FORMAT_VERSION + 1);
    assert!(error.contains(&versions), "{error}");
}

#[test]
fn server_marks_its_store_and_refuses_one_of_another_format() {
    let (redis, folder) = (Redis::start(), tempfile::tempdir().unwrap());
    let (marker, partial) = (
        folder.path().join("format"),
        folder.path().join(format!("{}.new", SessionId::from_bits(1))),
    );
    let serve = || {
        [redis.address(), folder.path().display().to_string()].map(|store| {
            // PID 0 is not the server's parent, so the server exits as soon as it is listening.
            let arguments = ["serve", "--port", "0", "--parent", "0", "--store", &store];
            Command::new(env!("CARGO_BIN_EXE_weir")).args(arguments).output().unwrap()
        })
    };
    let formats = || {
        [redis.command(&["GET", "weir:format"]), fs::read_to_string(&marker).unwrap()]
            .map(|text| text.trim().parse::<u8>().unwrap())
    };
    serve();
    assert_eq!(formats(), [FORMAT_VERSION; 2]);
    let next = (FORMAT_VERSION + 1).to_string();
    redis.command(&["FLUSHALL"]);
    redis.command(&["SET", "weir:format", &next]);
    fs::write(&marker, &next).unwrap();
    fs::write(&partial, "").unwrap();
    for output in serve() {
        assert_eq!(output.status.code(), Some(2));
        assert_names_both_formats(&String::from_utf8_lossy(&output.stderr));
    }
    assert_eq!(formats(), [FORMAT_VERSION + 1; 2]);
    assert_eq!(redis.command(&["KEYS", "*"]).trim(), "weir:format");
    assert!(partial.exists());
}

#[test]
fn folder_with_sessions_but_no_format_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join(SessionId::from_bits(1).to_string()), "unknown layout").unwrap();
    assert!(FolderStorage::open(folder.path()).is_err());
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
}

#[test]
fn folder_that_is_recreated_while_in_use_is_marked_again() {
    let folder = tempfile::tempdir().unwrap();
    let mut storage = FolderStorage::open(folder.path()).unwrap();
    fs::remove_dir_all(&folder).unwrap();
    fs::create_dir(&folder).unwrap();
    let session = SessionId::from_bits(1);
    let record = vec![1];
    let write = StorageWrite::Checkpoint { session, epoch: 0, is_persistent: false, record };
    storage.commit(&[write]).unwrap();
    assert!(folder.path().join("format").exists());
}

#[test]
fn session_of_another_format_keeps_its_name_and_records() {
    let redis = Redis::start();
    let mut node = Node::start(&redis, LONG_LEASE);
    let body = r#"{"session_id": "grid", "persistent": true, "matrix": [[1]], "vector": [1]}"#;
    let path = node.open(body);
    let status = node.get(&path).json();
    node.kill();
    let key = Redis::session_key(status["internal_id"].as_str().unwrap()) + ":log";
    let mut connection = redis::Client::open(redis.address()).unwrap();
    let log = [(future_record().len() as u64).to_le_bytes().to_vec(), future_record()].concat();
    redis::cmd("LSET").arg(&key).arg(0).arg(&log).exec(&mut connection).unwrap();
    node.restart();
    let deletion = request(node.address, &format!("DELETE {path}"), &[], b"");
    for response in
        [deletion, get(node.address, &path), post_json(node.address, "/api/v1/sessions", body)]
    {
        assert_eq!(response.status, 503);
        assert_names_both_formats(&response.text());
    }
    assert_eq!(redis::cmd("LINDEX").arg(&key).arg(0).query(&mut connection), Ok(log));
}

#[test]
fn feed_journal_of_another_format_is_not_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let journal = || reopen(&folder.path().join("feeds"));
    let (session, record) = (SessionId::from_bits(1), future_record());
    let write = StorageWrite::Checkpoint { session, epoch: 0, is_persistent: false, record };
    journal().commit(&[write]).unwrap();
    await_unlocked(&folder.path().join("feeds"));
    let feeds = FolderStorage::open(folder.path())
        .unwrap()
        .feeds(&Clock::system(), Duration::from_secs(60));
    assert_names_both_formats(&feeds.unwrap().list(&Tenant::default()).unwrap_err().to_string());
    let stored = journal().acquire(session, false).unwrap().acquired().unwrap();
    assert_eq!(stored.checkpoint, future_record());
}

#[test]
fn ledger_of_another_format_is_refused() {
    let error = Ledger::from_bytes(Box::new(tempfile::tempfile().unwrap()), &[2; 128]).unwrap_err();
    assert!(error.to_string().contains("expected 1, found 2"), "{error}");
}
