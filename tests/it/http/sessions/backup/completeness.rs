//! Tests that a backup is complete or fails, and that a restore is durable or fails.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::{fs, thread};

use serde_json::{Value, json};

use super::{INCOMPLETE, SUCCESS};
use crate::support::http::access::{ApiKey, UNLIMITED, access_yaml};
use crate::support::http::backup::{
    command, create, delete, import, listed_names, read, run, session_count,
};
use crate::support::http::client::{get, post_json, request};
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;
use crate::support::http::systems::IDENTITY;
use crate::support::storage::compact_folder;

/// Returns the request for a live session whose `x` equals `b`, and takes over 100 kB to store.
fn large_identity(name: &str) -> String {
    let indices = Vec::from_iter(0..5_000);
    let ones = vec![1; indices.len()];
    let data = json!({"row_indices": indices, "col_indices": indices, "values": ones});
    let matrix = json!({"rows": ones.len(), "cols": ones.len(), "data": data});
    json!({"session_id": name, "matrix": matrix, "vector": ones, "options": {"live": true}})
        .to_string()
}

#[test]
fn restore_fails_and_leaves_no_session_if_the_disk_rejects_it() {
    let source = TestServer::start();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    create(source.address, "", &large_identity("large"));
    create(source.address, "?session_id=small", IDENTITY);
    run("backup", &file, source.address, SUCCESS);
    for durability in ["sync", "interval"] {
        let store = dir.path().join(durability);
        let flags = ["--store", store.to_str().unwrap(), "--durability", durability];
        let target = Process::start_with_shell_prelude("ulimit -f 200", &flags);
        assert!(run("restore", &file, target.address, INCOMPLETE).contains("default/large"));
        assert_eq!(get(target.address, "/api/v1/sessions/large").status, 404);
        assert_eq!(session_count(target.address), 1);
    }
}

#[test]
fn imported_session_survives_an_immediate_crash() {
    let source = TestServer::start();
    create(source.address, "?session_id=pump", IDENTITY);
    let export = read(source.address, "/pump/export").bytes();
    let dir = tempfile::tempdir().unwrap();
    let flags = [
        "--store",
        dir.path().to_str().unwrap(),
        "--durability",
        "interval",
        "--durability-interval",
        "1m",
    ];
    let mut target = Process::start(&flags);
    assert_eq!(import(target.address, "", &export).status, 201);
    target.kill();
    assert_eq!(session_count(Process::start(&flags).address), 1);
}

#[test]
fn backup_has_the_sessions_that_exceed_their_tenants_quota() {
    let admin = ApiKey::new("user", "default", "admin");
    let dir = tempfile::tempdir().unwrap();
    let [store, access, file] = ["store", "access", "backup"].map(|name| dir.path().join(name));
    let mut server = Process::start(&["--store", store.to_str().unwrap(), "--durability", "sync"]);
    for name in ["first", "second"] {
        create(server.address, &format!("?session_id={name}"), IDENTITY);
    }
    server.kill();

    let quotas = format!("{UNLIMITED}\nquotas: {{tenants: {{default: {{sessions: 1}}}}}}");
    fs::write(&access, access_yaml(&[&admin], &quotas)).unwrap();
    let flags = format!("--store {} --access {}", store.display(), access.display());
    let flags = flags + " --evictable-after 10m";
    let server = Process::start(&Vec::from_iter(flags.split(' ')));

    let mut backup = command("backup", &file, server.address);
    let output = backup.env("WEIR_KEY", &admin.secret).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(listed_names(&file), ["default/first", "default/second"]);
}

#[test]
fn only_an_administrator_deletes_an_unreadable_session_file() {
    let keys = ["solve", "admin"].map(|permission| ApiKey::new(permission, "grid", permission));
    let dir = tempfile::tempdir().unwrap();
    let [store, access] = ["store", "access"].map(|name| dir.path().join(name));
    fs::write(&access, access_yaml(&keys.each_ref(), UNLIMITED)).unwrap();
    let mut server = Process::start(&["--store", store.to_str().unwrap(), "--durability", "sync"]);
    let session = create(server.address, "", IDENTITY);
    server.kill();

    compact_folder(&store);
    fs::write(store.join(&session), [1; 100]).unwrap();
    let flags = ["--store", store.to_str().unwrap(), "--access", access.to_str().unwrap()];
    let server = Process::start(&flags);

    let outcomes = keys.map(|key| {
        let line = format!("DELETE /api/v1/sessions/{session}");
        let response = request(server.address, &line, &[("authorization", &key.header())], b"");
        (response.status, store.join(&session).exists())
    });
    assert_eq!(outcomes, [(503, true), (204, false)]);
}

/// Forwards requests without a body to `server`, and calls `interfere` before each export.
#[allow(clippy::disallowed_methods, reason = "the idle thread ends with the process")]
pub(super) fn proxy(
    server: SocketAddr,
    mut interfere: impl FnMut() + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for mut client in listener.incoming().map(Result::unwrap) {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                (&client).take(1).read_to_string(&mut head).unwrap();
            }
            if head.contains("/export") {
                interfere();
            }
            let mut upstream = TcpStream::connect(server).unwrap();
            upstream.write_all(head.as_bytes()).unwrap();
            std::io::copy(&mut upstream, &mut client).unwrap();
        }
    });
    address
}

/// Backs up a server whose only session is deleted and created again before each of the first
/// `replacements` exports. Returns its `x` after a restore, or `None` if the backup fails.
fn back_up_while_replacing(replacements: usize) -> Option<Value> {
    let source = TestServer::start();
    let server = source.address;
    let open = move |value: usize| {
        let body = json!({"session_id": "pump", "matrix": [[1]], "vector": [value]});
        assert_eq!(post_json(server, "/api/v1/sessions?live=true", &body.to_string()).status, 201);
    };
    open(0);

    let mut values = 1..=replacements;
    let address = proxy(server, move || {
        if let Some(value) = values.next() {
            assert_eq!(delete(server, "pump"), 204);
            open(value);
        }
    });
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    let backup = command("backup", &file, address).output().unwrap();
    if !backup.status.success() {
        return None;
    }

    let target = TestServer::start();
    run("restore", &file, target.address, SUCCESS);
    Some(read(target.address, "/pump/solution?settled=1").json()["x"].take())
}

#[test]
fn name_that_is_created_again_during_a_backup_is_in_it() {
    assert_eq!(back_up_while_replacing(2), Some(json!([2.0])));
}

#[test]
fn backup_fails_if_a_name_is_replaced_before_every_export() {
    assert_eq!(back_up_while_replacing(usize::MAX), None);
}
