//! Tests of a real node beside the leases of other versions. The simulator runs whole nodes of two versions.

use std::process::{Command, Output};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;
use weir_policy::formats::{FORMATS, FormatRange};
use weir_policy::ids::PublicKey;
use weir_store::SessionLog;
use weir_store::redis::{NodeIdentity, RedisStorage};

use crate::http::swarm::node::{LONG_LEASE, Node, reserve_port};
use crate::support::http::client::get;
use crate::support::http::process::{Process, STATE_HOME};
use crate::support::redis::Redis;
use crate::support::wait::eventually;

const HOUR: Duration = Duration::from_secs(3_600);
const NEXT_VERSION: FormatRange = FormatRange { newest: FORMATS.newest + 1, ..FORMATS };

/// Takes a lease as the node `next` of the next version, at a `port` that accepts no connection.
fn join_as_next_version(redis: &Redis, port: &socket2::Socket) -> RedisStorage {
    let identity = NodeIdentity {
        name: "next".to_owned(),
        address: port.local_addr().unwrap().as_socket().unwrap(),
        is_encrypted: false,
        host: "test".to_owned(),
        run: 1,
        lease: HOUR,
        key: PublicKey([1; 32]),
        formats: NEXT_VERSION,
    };
    RedisStorage::open(&redis.address(), HOUR, identity, redis.recovery_dir()).unwrap()
}

fn weir(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_weir"));
    command.args(arguments).env("XDG_STATE_HOME", STATE_HOME).output().unwrap()
}

#[test]
fn status_shows_the_formats_of_each_node_and_which_one_holds_up_a_feature() {
    let redis = Redis::start();
    let port = reserve_port();
    let mut next = join_as_next_version(&redis, &port);
    let node = Node::start(&redis, &format!("{LONG_LEASE} --node-name current"));
    assert_eq!(next.require_format(NEXT_VERSION.newest), Ok(FORMATS.oldest));

    let cluster = get(node.address, "/api/v1/cluster").json();
    assert_eq!(cluster["store_format"], FORMATS.oldest);
    assert_eq!(cluster["nodes"][0]["formats"], json!(FORMATS));
    assert_eq!(cluster["nodes"][1]["formats"], json!(NEXT_VERSION));

    let status = weir(&["status", &format!("http://{}", node.address)]);
    let status = String::from_utf8(status.stdout).unwrap();
    let version = format!("{} (format {FORMATS})", env!("CARGO_PKG_VERSION"));
    assert!(status.contains(&version) && status.contains("upgrade of current"), "{status}");
}

#[test]
fn node_goes_back_until_a_feature_of_the_next_format_is_used() {
    let redis = Redis::start();
    let port = reserve_port();
    let mut next = join_as_next_version(&redis, &port);
    // PID 0 is not the server's parent, so the server exits as soon as it is listening.
    let serve = || weir(&["serve", "--port", "0", "--parent", "0", "--store", &redis.address()]);
    assert_eq!(serve().status.code(), Some(0));

    assert_eq!(next.require_format(NEXT_VERSION.newest), Ok(NEXT_VERSION.newest));
    let leases = redis.command(&["HGETALL", "weir:{nodes}"]);
    let refused = serve();
    assert_eq!(refused.status.code(), Some(2));
    let message = String::from_utf8(refused.stderr).unwrap();
    assert!(message.contains(&format!("format {}", NEXT_VERSION.newest)), "{message}");
    assert_eq!(redis.command(&["HGETALL", "weir:{nodes}"]), leases);
}

#[test]
fn node_that_was_paused_while_the_format_rose_gets_no_lease() {
    let redis = Redis::start();
    let port = reserve_port();
    let mut next = join_as_next_version(&redis, &port);
    let node = Process::start(&["--store", &redis.address()]);

    node.signal(Signal::STOP);
    let newest = NEXT_VERSION.newest;
    eventually("its lease expires", || (next.require_format(newest) == Ok(newest)).then_some(()));
    let lease = || redis.command(&["HGET", "weir:{nodes}", &node.address.to_string()]);
    let expired = lease();
    node.signal(Signal::CONT);

    eventually("the node reports why it has no lease", || {
        let cluster = get(node.address, "/api/v1/cluster").json();
        cluster["nodes"][0]["report"]["alerts"]
            .to_string()
            .contains(&format!("format {newest}"))
            .then_some(())
    });
    assert_eq!(lease(), expired);
}
