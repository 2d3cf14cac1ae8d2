//! The store works with Redis as services and operators configure it.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use weir_policy::ids::SessionId;
use weir_runtime::clock::Clock;
use weir_store::redis::RedisStorage;
use weir_store::{Cluster, SessionLog, StorageError};

use crate::storage::{identity, try_open};
use crate::support::redis::Redis;
use crate::support::storage::feeds::{NO_LIMIT, entry, feed};
use crate::support::storage::{HOUR, checkpoint_write};
use crate::support::wait::eventually;

fn open(url: &str) -> Result<RedisStorage, StorageError> {
    try_open(url, identity(1, 1))
}

#[test]
fn password_may_contain_the_delimiters_of_a_url() {
    for password in ["kT4/w9Zq0bE=", "kT4#w9Zq0bE", "k@T:4+/#"] {
        let redis = Redis::with_settings(vec!["--requirepass".to_owned(), password.to_owned()]);
        open(&format!("redis://:{password}@{}/1", redis.socket())).unwrap();
    }
}

/// Redis Cloud, Redis Software and Azure Managed Redis forbid that.
#[test]
fn no_script_calls_info() {
    let redis = Redis::start();
    let mut socket = TcpStream::connect(redis.socket()).unwrap();
    socket.write_all(b"MONITOR\r\n").unwrap();
    let mut lines = BufReader::new(socket).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "+OK");

    open(&redis.address()).unwrap().take_leases().unwrap().renew().unwrap();
    redis.command(&["ECHO", "end of the test"]);

    let commands = lines.take_while(|line| !line.contains("end of the test"));
    let in_scripts = Vec::from_iter(commands.filter(|line| line.contains(" lua] ")));
    assert!(in_scripts.iter().any(|line| line.contains("\"HSET\"")), "{in_scripts:?}");
    assert!(in_scripts.iter().all(|line| !line.contains("\"INFO\"")), "{in_scripts:?}");
}

#[test]
fn failed_snapshot_is_a_transient_error() {
    let redis = Redis::start();
    let mut storage = open(&redis.address()).unwrap();
    // A snapshot cannot replace a directory.
    let snapshot = redis.recovery_dir().with_file_name("dump.rdb");
    std::fs::create_dir(&snapshot).unwrap();
    redis.command(&["CONFIG", "SET", "save", "3600 1"]);
    redis.command(&["BGSAVE"]);
    redis.await_output(&["INFO", "persistence"], "rdb_last_bgsave_status:err");

    let error = open(&redis.address()).err().unwrap();
    assert!(error.is_partitioned() && error.to_string().contains("MISCONF"), "{error}");
    let write = [checkpoint_write(SessionId::from_random_bits(1), 0)];
    assert!(storage.commit(&write).unwrap_err().values().all(StorageError::is_partitioned));

    std::fs::remove_dir(&snapshot).unwrap();
    assert_eq!(redis.command(&["SAVE"]), "OK\n");
    storage.commit(&write).unwrap();
}

#[test]
fn redis_cluster_need_not_name_its_hosts() {
    let servers = Redis::start_cluster(None);
    for server in &servers {
        let setting = ["CONFIG", "SET", "cluster-preferred-endpoint-type", "unknown-endpoint"];
        assert_eq!(server.command(&setting), "OK\n");
    }
    let mut storage = open(&format!("{}?replicas=0", servers[0].address())).unwrap();
    let sessions = Vec::from_iter((1..=20).map(SessionId::from_random_bits));
    let writes = sessions.iter().map(|session| checkpoint_write(*session, 0));
    storage.commit(&Vec::from_iter(writes)).unwrap();
    assert_eq!(storage.all_sessions().unwrap(), sessions);

    let mut leases = storage.take_leases().unwrap();
    for server in &servers {
        server.command(&["FLUSHALL"]);
        assert!(leases.renew().unwrap().was_erased);
    }
}

#[test]
fn deletion_of_a_feed_waits_for_the_replicas() {
    let primary = Redis::start();
    let replica = primary.start_replica();
    let storage = open(&format!("{}?replicas=1", primary.address())).unwrap();
    let mut log = storage.feeds(&Clock::system(), HOUR);
    let prices = feed("a", "prices");
    log.append(&prices, vec![entry(1, 5)], NO_LIMIT).unwrap();

    replica.command(&["REPLICAOF", "NO", "ONE"]);
    assert!(log.delete(&prices).is_err());

    // The retry finds the feed deleted, and must wait all the same.
    assert!(log.delete(&prices).is_err());
    replica.command(&["REPLICAOF", "127.0.0.1", &primary.socket().port().to_string()]);
    eventually("the deletion is replicated", || log.delete(&prices).ok());
    assert_eq!(replica.command(&["KEYS", "weir:feeds:*:log"]).trim(), "");
}

#[test]
fn user_of_the_manual_cannot_erase_or_configure_redis() {
    let redis = Redis::start();
    let manual = include_str!("../../../docs/operations/clustering.md");
    let command = manual.lines().find(|line| line.starts_with("ACL SETUSER")).unwrap();
    assert_eq!(redis.command(&Vec::from_iter(command.split(' '))), "OK\n");

    let user = ["--no-auth-warning", "--user", "weir", "--pass", "PASSWORD"];
    for command in [&["FLUSHALL"][..], &["FLUSHDB"], &["CONFIG", "SET", "appendonly", "no"]] {
        let reply = redis.command(&[&user, command].concat());
        assert!(reply.starts_with("NOPERM"), "{command:?}: {reply}");
    }
}
