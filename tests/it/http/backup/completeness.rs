//! Tests that a backup is complete or fails, and that a restore is durable or fails.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::{fs, thread};

use serde_json::{Value, json};

use super::{GRID, command, create, import, listed_names, read, run, session_count, update};
use crate::http::access::{ApiKey, UNLIMITED, access_yaml, problem_code};
use crate::http::client::{get, post_json, request};
use crate::http::process::Process;
use crate::http::server::TestServer;
use crate::http::swarm::node::{IDENTITY, Node, eventually};
use crate::http::swarm::proxy::PartitionMode;
use crate::storage::Redis;

/// A new node delays backups for one lease, so this one is as short as a busy machine allows.
const LEASE: &str = "--lease 2s";

/// Returns the request for a live session whose `x` equals `b`, and takes over 100 kB to store.
fn large_identity(name: &str) -> String {
    let indices = Vec::from_iter(0..5_000);
    let ones = vec![1; indices.len()];
    let data = json!({"row_indices": indices, "col_indices": indices, "values": ones});
    let matrix = json!({"rows": ones.len(), "cols": ones.len(), "data": data});
    json!({"session_id": name, "matrix": matrix, "vector": ones, "options": {"live": true}})
        .to_string()
}

fn delete(server: SocketAddr, session: &str) -> u16 {
    request(server, &format!("DELETE /api/v1/sessions/{session}"), &[], b"").status
}

#[test]
fn restore_fails_and_leaves_no_session_if_the_disk_rejects_it() {
    let source = TestServer::start();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    create(source.address, "", &large_identity("large"));
    create(source.address, "?session_id=small", IDENTITY);
    run("backup", &file, source.address, 0);
    for durability in ["sync", "interval"] {
        let store = dir.path().join(durability);
        let flags = ["--store", store.to_str().unwrap(), "--durability", durability];
        let target = Process::start_with_shell_prelude("ulimit -f 32", &flags);
        assert!(run("restore", &file, target.address, 1).contains("default/large"));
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
    let flags = ["--store", dir.path().to_str().unwrap(), "--durability-interval", "1m"];
    let mut target = Process::start(&flags);
    assert_eq!(import(target.address, "", &export).status, 201);
    target.kill();
    assert_eq!(session_count(Process::start(&flags).address), 1);
}

#[test]
fn import_that_spills_over_fails_if_redis_rejects_it() {
    let source = TestServer::start();
    let session = create(source.address, "", IDENTITY);
    let export = read(source.address, &format!("/{session}/export")).bytes();
    let redis = Redis::start();
    let owner = Node::start(&redis, "--lease 10s");
    let relay = Node::start(&redis, "--lease 10s --max-sessions 0");
    relay.await_nodes(2);
    // Only the records of sessions are lists.
    assert_eq!(redis.command(&["ACL", "SETUSER", "default", "-rpush"]), "OK\n");
    for server in [relay.address, owner.address] {
        assert_eq!(problem_code(&import(server, "", &export).json()), "store-unavailable");
        assert_eq!(session_count(server), 0);
    }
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
fn stored_session_is_exported_with_its_updates_and_feeds_by_a_full_cluster() {
    let redis = Redis::start();
    let mut owner = Node::start(&redis, &format!("{LEASE} --durability sync"));
    let full = Node::start(&redis, &format!("{LEASE} --max-sessions 0"));
    let session = create(owner.address, "?session_id=pump&feeds=prices", IDENTITY);
    owner.add("/api/v1/sessions/pump", json!({}));
    owner.drain();
    // The session must skip the second update, whose index is out of range.
    for (index, value) in [(0, 10), (7, 100), (1, 1_000)] {
        let delta = json!({"indices": [index], "values": [value]});
        update(full.address, &json!({"feed": "prices", "delta_costs": delta}));
    }
    let epoch = || redis.command(&["HGET", &Redis::session_key(&session), "epoch"]);
    let before = epoch();
    let export = read(full.address, "/pump/export").bytes();
    assert_eq!(epoch(), before);
    let target = TestServer::start();
    assert_eq!(import(target.address, "", &export).status, 201);
    let solution = read(target.address, "/pump/solution?settled=1").json();
    assert_eq!(solution["x"], json!([11.0, 1_001.0]));
}

#[test]
fn stored_network_is_exported_with_the_nodes_that_its_feed_has_added() {
    let redis = Redis::start();
    let mut owner = Node::start(&redis, &format!("{LEASE} --durability sync"));
    let full = Node::start(&redis, &format!("{LEASE} --max-sessions 0"));
    let network = crate::http::networks::grid().to_string();
    create(owner.address, "?session_id=grid&feeds=topology", &network);
    owner.drain();
    let edges = json!({"from": ["new"], "to": ["north"], "weight": [1]});
    update(full.address, &json!({"feed": "topology", "add_nodes": ["new"], "add_edges": edges}));
    let export = read(full.address, "/grid/export").text();
    let session: Value = serde_json::from_str(export.lines().nth(1).unwrap()).unwrap();
    assert!(session["network"]["labels"].as_array().unwrap().contains(&json!("new")));
}

#[test]
fn stored_session_whose_name_has_been_taken_is_exported_under_another() {
    let redis = Redis::start();
    let mut owner = Node::start(&redis, &format!("{LEASE} --durability sync"));
    let earlier = create(owner.address, "?session_id=pump", IDENTITY);
    owner.drain();
    // Without the leases, no node takes the session over.
    redis.command(&["DEL", "weir:{nodes}", redis.command(&["KEYS", "weir:names:*"]).trim()]);
    let other = Node::start(&redis, LEASE);
    let later = create(other.address, "?session_id=pump", IDENTITY);
    let exported_name = |session: &str| {
        let export = read(other.address, &format!("/{session}/export")).text();
        serde_json::from_str::<Value>(export.lines().nth(1).unwrap()).unwrap()["name"].clone()
    };
    assert_eq!(exported_name(&later), "pump");
    assert_eq!(exported_name(&earlier), format!("displaced-{earlier}"));
}

/// Flips a bit in the last record of a session.
fn damage(redis: &Redis, session: &str) {
    let key = Redis::session_key(session) + ":log";
    let mut connection = redis::Client::open(redis.address()).unwrap();
    let mut part: Vec<u8> = redis::cmd("LINDEX").arg(&key).arg(-1).query(&mut connection).unwrap();
    *part.last_mut().unwrap() ^= 1;
    redis::cmd("LSET").arg(&key).arg(-1).arg(part).exec(&mut connection).unwrap();
}

#[test]
fn backup_names_the_unreadable_sessions_in_redis_and_succeeds_once_they_are_deleted() {
    let redis = Redis::start();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    let mut owner = Node::start(&redis, &format!("{LEASE} --durability sync"));
    create(owner.address, "?session_id=intact", IDENTITY);
    let export = read(owner.address, "/intact/export").bytes();
    let foreign = import(owner.address, "?tenant=heat", &export).json();
    let foreign = foreign["internal_id"].as_str().unwrap();
    let named = create(owner.address, "", GRID);
    let unnamed = create(owner.address, "", IDENTITY);
    owner.kill();
    for session in [foreign, &named, &unnamed] {
        damage(&redis, session);
    }
    let node = Node::start(&redis, LEASE);
    let errors = run("backup", &file, node.address, 1);
    // The first deletion finds its session unreadable, or this read does.
    assert_eq!(node.get("/api/v1/sessions/grid").status, 404);
    for session in [&unnamed, "grid", "intact?tenant=heat"] {
        assert_eq!(delete(node.address, session), 204, "{session}");
    }
    for name in ["heat/intact", "default/grid", &unnamed] {
        assert!(errors.contains(name), "{errors}");
    }
    run("backup", &file, node.address, 0);
    assert_eq!(listed_names(&file), ["default/intact"]);
    assert_eq!(node.get("/health").json()["status"], "ok");
}

/// Runs a backup that must fail and name the `lost` sessions, deletes them, and runs another.
fn assert_backup_needs_deletion_of(lost: &[String], server: SocketAddr) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    // A read finds that the session is gone, which must not remove it from the next backup.
    assert_eq!(get(server, &format!("/api/v1/sessions/{}/solution", lost[0])).status, 404);
    let errors = run("backup", &file, server, 1);
    for session in lost {
        assert!(errors.contains(session), "{errors}");
        assert_eq!(delete(server, session), 204);
        assert_eq!(delete(server, session), 404);
    }
    run("backup", &file, server, 0);
    assert_eq!(listed_names(&file), ["default/intact"]);
}

#[test]
fn backup_fails_if_redis_has_lost_the_logs_of_a_failed_node() {
    let redis = Redis::start();
    let mut owner = Node::start(&redis, &format!("{LEASE} --durability sync"));
    create(owner.address, "?session_id=intact", IDENTITY);
    let lost = [GRID, IDENTITY].map(|request| create(owner.address, "", request));
    owner.add(&format!("/api/v1/sessions/{}", lost[1]), json!({}));
    owner.kill();
    let [missing, truncated] = lost.each_ref().map(|session| Redis::session_key(session) + ":log");
    redis.command(&["DEL", &missing]);
    redis.command(&["LTRIM", &truncated, "0", "-2"]);
    let node = Node::start(&redis, LEASE);
    assert_backup_needs_deletion_of(&lost, node.address);
}

#[test]
fn backup_fails_if_redis_is_erased_while_sessions_are_evicted() {
    let redis = Redis::start();
    let flags = format!("{LEASE} --durability sync --max-sessions 1 --evictable-after 100ms");
    let owner = Node::start(&redis, &flags);
    let other = Node::start(&redis, &format!("{LEASE} --max-sessions 0"));
    let [first, second, intact] = ["first", "second", "intact"].map(|name| {
        eventually("the previous session can be evicted", || {
            let path = format!("/api/v1/sessions?session_id={name}");
            let created = post_json(owner.address, &path, IDENTITY).json();
            Some(created["internal_id"].as_str()?.to_owned())
        })
    });
    redis.command(&["FLUSHALL"]);
    let log = Redis::session_key(&intact) + ":log";
    eventually("Redis is repaired", || (redis.command(&["EXISTS", &log]) == "1\n").then_some(()));
    assert_backup_needs_deletion_of(&[first, second], other.address);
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
    fs::write(store.join(&session), [1; 100]).unwrap();
    let flags = ["--store", store.to_str().unwrap(), "--access", access.to_str().unwrap()];
    let server = Process::start(&flags);
    let outcomes = keys.map(|key| {
        let line = format!("DELETE /api/v1/sessions/{session}");
        let response = request(server.address, &line, &[("authorization", &key.header())], b"");
        (response.status, store.join(&session).exists())
    });
    assert_eq!(outcomes, [(404, true), (204, false)]);
}

/// Forwards requests without a body to `server`, and calls `interfere` before each export.
#[allow(clippy::disallowed_methods, reason = "the idle thread ends with the process")]
fn proxy(server: SocketAddr, mut interfere: impl FnMut() + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for mut client in listener.incoming().map(Result::unwrap) {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                (&client).take(1).read_to_string(&mut head).unwrap();
            }
            if head.contains("/export ") {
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
    command("backup", &file, address).output().unwrap().status.success().then(|| {
        let target = TestServer::start();
        run("restore", &file, target.address, 0);
        read(target.address, "/pump/solution?settled=1").json()["x"].take()
    })
}

#[test]
fn name_that_is_created_again_during_a_backup_is_in_it() {
    assert_eq!(back_up_while_replacing(2), Some(json!([2.0])));
}

#[test]
fn backup_fails_if_a_name_is_replaced_before_every_export() {
    assert_eq!(back_up_while_replacing(usize::MAX), None);
}

#[test]
fn manifest_fails_while_a_node_cannot_list_its_sessions() {
    let redis = Redis::start();
    let node = Node::start(&redis, LEASE);
    let other = Node::start(&redis, LEASE);
    node.await_nodes(2);
    other.partition_from(&node, PartitionMode::Disconnect);
    let manifest = eventually("the store is known to be complete", || {
        let manifest = get(node.address, "/api/v1/backup-manifest").json();
        Some(manifest).filter(|manifest| problem_code(manifest) != "store-unavailable")
    });
    assert_eq!(problem_code(&manifest), "owner-unreachable");
}
