//! A node starts only on a Redis that keeps what it acknowledges, and reports settings that change later.

use std::process::{Command, Output, Stdio};

use serde_json::Value;
use weir_store::{Cluster, LeaseStore, StorageError};

use crate::storage::{identity, try_open};
use crate::support::deploy::weir;
use crate::support::http::client::get;
use crate::support::http::monitoring::await_metric;
use crate::support::http::process::Process;
use crate::support::redis::Redis;
use crate::support::wait::eventually;

/// Each setting, with an unsafe value and the safe one.
const SETTINGS: [[&str; 3]; 4] = [
    ["appendonly", "no", "yes"],
    ["appendfsync", "everysec", "always"],
    ["no-appendfsync-on-rewrite", "yes", "no"],
    ["maxmemory-policy", "volatile-lru", "noeviction"],
];

fn set(redis: &Redis, name: &str, value: &str) {
    assert_eq!(redis.command(&["CONFIG", "SET", name, value]), "OK\n");
}

fn open(url: &str) -> Result<Box<dyn LeaseStore>, StorageError> {
    let mut storage = try_open(url, identity(1, 1))?;
    Ok(storage.take_leases().unwrap())
}

#[track_caller]
fn refusal(url: &str) -> String {
    match open(url).err() {
        Some(StorageError::Failed(message)) => message,
        other => panic!("expected a refusal, found {other:?}"),
    }
}

/// Runs a server that exits as soon as it is listening, because PID 0 is not its parent.
fn serve_once(store: &str, configure: impl FnOnce(&mut Command) -> &mut Command) -> Output {
    let mut command = weir();
    command.args(["serve", "--port", "0", "--parent", "0", "--store", store]);
    configure(&mut command).output().unwrap()
}

/// Returns the exit code and the output of `weir status`.
fn status(node: &Process) -> (Option<i32>, String) {
    let output = weir().args(["status", &node.origin]).output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

fn await_health(node: &Process, expected: &str) -> Value {
    eventually(expected, || {
        let health = get(node.address, "/api/v1/health").json();
        (health["status"] == expected).then(|| health["node"]["store"].clone())
    })
}

#[test]
fn refusal_names_exactly_the_unsafe_settings() {
    let redis = Redis::start();
    set(&redis, "maxmemory", "100mb");
    for combination in 1..1 << SETTINGS.len() {
        let is_unsafe = |index: usize| combination >> index & 1 == 1;
        for (index, [name, unsafe_value, safe_value]) in SETTINGS.into_iter().enumerate() {
            set(&redis, name, if is_unsafe(index) { unsafe_value } else { safe_value });
        }
        let message = refusal(&redis.address());
        for (index, [name, _, safe_value]) in SETTINGS.into_iter().enumerate() {
            let is_named = message.contains(&format!("`{name} {safe_value}`"));
            assert_eq!(is_named, is_unsafe(index), "{message}");
        }
    }
    assert_eq!(redis.command(&["EXISTS", "weir:format", "weir:{nodes}"]), "0\n");

    for [name, _, safe_value] in SETTINGS {
        set(&redis, name, safe_value);
    }
    assert!(open(&redis.address()).unwrap().renew().unwrap().warnings.is_empty());
}

#[test]
fn stock_redis_is_refused_unless_the_url_accepts_the_risk() {
    let settings = ["--appendonly", "no", "--appendfsync", "everysec"];
    let redis = Redis::with_settings(settings.map(str::to_owned).to_vec());
    let output = serve_once(&redis.address(), |command| command.env("HOME", redis.recovery_dir()));
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{stderr}");
    for advice in ["`appendonly yes`", "`appendfsync always`", "`accept_data_loss=true`"] {
        assert!(stderr.contains(advice), "{stderr}");
    }

    let node = Process::start(&["--store", &format!("{}?accept_data_loss=true", redis.address())]);
    let store = await_health(&node, "ok");
    assert!(store["warnings"][0].as_str().unwrap().contains("accept_data_loss"), "{store}");
    let (code, stdout) = status(&node);
    assert!(code == Some(0) && stdout.contains("accept_data_loss"), "{stdout}");
}

#[test]
fn settings_that_cannot_be_read_are_refused() {
    let renamed =
        Redis::with_settings(["--rename-command", "CONFIG", "X"].map(str::to_owned).to_vec());
    let forbidden = Redis::start();
    forbidden.command(&["ACL", "SETUSER", "default", "-config"]);
    for redis in [renamed, forbidden] {
        assert!(refusal(&redis.address()).contains("`+config|get`"));
        assert!(!open(&redis.unchecked_address()).unwrap().renew().unwrap().is_unsafe);
    }
}

#[test]
fn user_without_info_is_told_of_the_acl() {
    let redis = Redis::start();
    redis.command(&["ACL", "SETUSER", "default", "-info"]);
    assert!(refusal(&redis.unchecked_address()).contains("A Redis user for weir"));
}

#[test]
fn setting_that_changes_later_is_reported_until_it_is_corrected() {
    let redis = Redis::start();
    let node = Process::start(&["--store", &redis.address()]);

    set(&redis, "appendfsync", "everysec");
    let store = await_health(&node, "degraded");
    assert_eq!(store["unsafe_settings"], true);
    await_metric(node.address, "weir_store_unsafe", 1.0);
    let (code, stdout) = status(&node);
    assert_eq!(code, Some(1), "{stdout}");
    assert!(stdout.contains("store_unsafe") && stdout.contains("`appendfsync always`"), "{stdout}");

    set(&redis, "appendfsync", "always");
    await_health(&node, "ok");
    await_metric(node.address, "weir_store_unsafe", 0.0);
    eventually("the alert is resolved", || (status(&node).0 == Some(0)).then_some(()));
}

#[test]
fn replicas_must_be_waited_for_and_a_promoted_one_is_checked() {
    let primary = Redis::start();
    let mut earlier = open(&primary.address()).unwrap();
    let replica = primary.start_replica();
    assert!(earlier.renew().unwrap().is_unsafe);
    assert!(refusal(&primary.address()).contains("`replicas=1`"));

    set(&replica, "appendfsync", "no");
    let mut leases = open(&format!("{}?replicas=1", primary.address())).unwrap();
    assert!(!leases.renew().unwrap().is_unsafe);
    eventually("FAILOVER starts", || (primary.command(&["FAILOVER"]) == "OK\n").then_some(()));
    let renewal =
        eventually("the node notices", || leases.renew().ok().filter(|renewal| renewal.is_unsafe));
    assert!(renewal.warnings.concat().contains("`appendfsync always`"), "{renewal:?}");
}

#[test]
fn backup_of_redis_is_no_replica() {
    let redis = Redis::start();
    let mut leases = open(&redis.address()).unwrap();
    // The backup stays connected while it waits for its transfer.
    set(&redis, "repl-diskless-sync", "yes");
    set(&redis, "repl-diskless-sync-delay", "600");
    let mut command = Command::new("redis-cli");
    command.args(["-p", &redis.socket().port().to_string(), "--rdb", "-"]);
    let backup = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let _backup = Process::from_child(backup);
    redis.await_output(&["INFO", "replication"], "connected_slaves:1");

    assert!(leases.renew().unwrap().warnings.is_empty());
    assert!(open(&redis.address()).is_ok());
}

#[test]
fn every_primary_of_a_redis_cluster_is_checked() {
    let servers = Redis::start_cluster(None);
    let url = format!("{}?replicas=0", servers[0].address());
    let mut leases = open(&url).unwrap();
    for server in &servers {
        set(server, "appendfsync", "everysec");
        assert!(refusal(&url).contains("`appendfsync always`"));
        assert!(leases.renew().unwrap().is_unsafe);
        set(server, "appendfsync", "always");
        assert!(!leases.renew().unwrap().is_unsafe);
    }

    servers[2].command(&["ACL", "SETUSER", "default", "-config"]);
    assert!(refusal(&url).contains("`+config|get`"));
}

#[test]
fn node_needs_a_writable_recovery_folder() {
    let redis = Redis::start();
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("file");
    std::fs::write(&file, "").unwrap();

    let without_home = serve_once(&redis.address(), |command| command);
    let unwritable =
        serve_once(&redis.address(), |command| command.env("WEIR_RECOVERY_DIR", &file));
    for output in [without_home, unwritable] {
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(2) && stderr.contains("--recovery-dir"), "{stderr}");
    }

    let output = serve_once(&redis.address(), |command| command.env("XDG_STATE_HOME", home.path()));
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    assert_eq!(home.path().join("weir/recovery").read_dir().unwrap().count(), 0);
}
