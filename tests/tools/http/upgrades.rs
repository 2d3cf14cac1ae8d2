//! Tests that the Redis keys of earlier versions open whole, and that data of an unknown format is
//! refused and left as it is. `links/` covers the messages between nodes.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;
use weir_policy::formats::FORMATS;
use weir_policy::ids::SessionId;

use crate::http::swarm::node::{LONG_LEASE, Node, reserve_port};
use crate::support::http::client::{get, post_json, request};
use crate::support::http::monitoring::{log_lines, next};
use crate::support::http::names::{create, delete, list_names, persistent};
use crate::support::http::process::{Process, STATE_HOME};
use crate::support::http::saved_stores::{
    NAMES, Saved, assert_continues, assert_has_contents, saved_file, saved_formats,
};
use crate::support::http::upgrades::{assert_names_both_formats, future_record};
use crate::support::redis::Redis;

#[test]
fn saved_redis_of_each_format_opens_whole() {
    for format in saved_formats() {
        check_saved_redis(format);
    }
}

fn check_saved_redis(format: u8) {
    let folder = tempfile::tempdir().unwrap();
    fs::copy(saved_file(format, "dump.rdb"), folder.path().join("dump.rdb")).unwrap();
    // A Redis that starts with a log ignores the dump.
    let settings = ["--dir", folder.path().to_str().unwrap(), "--appendonly", "no"];
    let redis = Redis::with_settings(settings.map(String::from).to_vec());
    redis.command(&["CONFIG", "SET", "appendonly", "yes"]);

    let node = Node::start(&redis, "");
    let listed = list_names(node.address, 10);
    assert!(NAMES.iter().all(|name| listed.contains(&name.to_string())), "{listed:?}");
    assert_has_contents(node.address, format, Saved::Redis);
    assert_continues(node.address, format);
    assert_eq!(redis.command(&["GET", "weir:format"]).trim(), FORMATS.oldest.to_string());

    // A paused node of format 12 or 16 compares these fields when it resumes. `.ci/run upgrade` has a real one.
    if format < FORMATS.oldest {
        let status = get(node.address, "/api/v1/sessions/named").json();
        let key = Redis::session_key(status["internal_id"].as_str().unwrap());
        let token: u64 = redis.command(&["HGET", &key, "token"]).trim().parse().unwrap();
        assert!(token >= 1 << 53 && redis.command(&["HGET", &key, "history"]).contains("upgraded"));
    }

    // A saved name is taken until its session is deleted.
    let create_another = || create(node.address, "named", 1, persistent()).status;
    assert_eq!(
        [create_another(), delete(node.address, "named"), create_another()],
        [409, 204, 201]
    );
}

/// Stores a lease of format 12 for `address`, which does not expire. Each of its `renewals` extends it.
fn add_earlier_lease(redis: &Redis, address: SocketAddr, renewals: u64) {
    let key = [0; 32];
    let details = json!({
        "run": 1, "host": "old", "sessions": 0, "lease_ms": 3000, "is_encrypted": false, "key": key
    });
    let lease = format!("{} 00 {details}", (1 << 50) + renewals);
    redis.command(&["HSET", "weir:{nodes}", &address.to_string(), &lease]);
}

#[test]
fn upgrade_waits_for_the_lease_of_an_earlier_node_that_was_killed() {
    let redis = Redis::start();
    // A new node already listens at its address.
    let successor = Process::start(&["--store", "none"]);
    redis.command(&["SET", "weir:format", "12"]);
    add_earlier_lease(&redis, successor.address, 0);

    let flags = ["--store", &redis.address(), "--log-format", "json"];
    let own_port = reserve_port();
    let address = own_port.local_addr().unwrap().as_socket().unwrap();
    let mut node = Process::start_without_waiting(address, &flags);
    let mut log = log_lines(&mut node);
    next(&mut log, "waiting_for_store", &[]);
    assert_eq!(redis.command(&["GET", "weir:format"]).trim(), "12");

    redis.command(&["HDEL", "weir:{nodes}", &successor.address.to_string()]);
    next(&mut log, "store", &[]);
    assert_eq!(redis.command(&["GET", "weir:format"]).trim(), FORMATS.oldest.to_string());
}

#[test]
fn store_is_not_upgraded_while_a_node_of_the_earlier_version_runs() {
    let redis = Redis::start();
    let earlier = SocketAddr::from(([127, 0, 0, 1], 1));
    redis.command(&["SET", "weir:format", "16"]);
    add_earlier_lease(&redis, earlier, 0);

    let arguments = ["serve", "--port", "0", "--parent", "0", "--store", &redis.address()];
    let mut node = Command::new(env!("CARGO_BIN_EXE_weir"))
        .args(arguments)
        .env("XDG_STATE_HOME", STATE_HOME)
        .spawn()
        .map(Process::from_child)
        .unwrap();
    let has_exited = AtomicBool::new(false);
    let status = std::thread::scope(|scope| {
        scope.spawn(|| {
            for renewals in (1..).take_while(|_| !has_exited.load(Ordering::Relaxed)) {
                add_earlier_lease(&redis, earlier, renewals);
            }
        });
        let status = node.wait();
        has_exited.store(true, Ordering::Relaxed);
        status
    });
    assert_eq!(status.unwrap().code(), Some(2));
    assert_eq!(redis.command(&["GET", "weir:format"]).trim(), "16");
}

#[test]
fn server_marks_its_store_and_refuses_one_of_another_format() {
    let redis = Redis::start();
    let folder = tempfile::tempdir().unwrap();
    let marker = folder.path().join("format");
    let partial = folder.path().join(format!("{}.new", SessionId::from_bits(1)));
    let serve = || {
        [redis.address(), folder.path().display().to_string()].map(|store| {
            // PID 0 is not the server's parent, so the server exits as soon as it is listening.
            let arguments = ["serve", "--port", "0", "--parent", "0", "--store", &store];
            Command::new(env!("CARGO_BIN_EXE_weir"))
                .args(arguments)
                .env("XDG_STATE_HOME", STATE_HOME)
                .output()
                .unwrap()
        })
    };
    let formats = || {
        [redis.command(&["GET", "weir:format"]), fs::read_to_string(&marker).unwrap()]
            .map(|text| text.trim().parse::<u8>().unwrap())
    };

    serve();
    assert_eq!(formats(), [FORMATS.oldest; 2]);

    let next = "200";
    redis.command(&["FLUSHALL"]);
    redis.command(&["SET", "weir:format", next]);
    fs::write(&marker, next).unwrap();
    fs::write(&partial, "").unwrap();

    for output in serve() {
        assert_eq!(output.status.code(), Some(2));
        assert!(String::from_utf8_lossy(&output.stderr).contains("found 200"));
    }
    assert_eq!(formats(), [200; 2]);
    assert_eq!(redis.command(&["KEYS", "*"]).trim(), "weir:format");
    assert!(partial.exists());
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
