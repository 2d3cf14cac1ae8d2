//! Tests that a backup of Redis has the keys and feeds of every tenant, even of one without a session.

use tempfile::NamedTempFile;

use crate::http::swarm::node::{LONG_LEASE, Node};
use crate::support::http::backup::{command, list, run, update};
use crate::support::http::feeds::increment;
use crate::support::http::whole_backup::{Tenants, assert_restored, populate};
use crate::support::redis::Redis;

fn start(redis: &Redis, tenants: &Tenants, flags: &str) -> Node {
    let flags = format!("{LONG_LEASE} --access {} {flags}", tenants.path("access"));
    Node::with_store(&redis.unchecked_address(), flags.trim_end())
}

#[test]
fn keys_and_feeds_move_to_a_redis_cluster_and_back() {
    let tenants = Tenants::new();
    let [first, last] = [(); 2].map(|()| Redis::start());
    let source = start(&first, &tenants, "");
    populate(source.address);
    tenants.back_up_unlisted(source.address, 0);

    let servers = Redis::start_cluster(None);
    let cluster = start(&servers[0], &tenants, "");
    tenants.run("restore", cluster.address, 0);
    tenants.back_up_unlisted(cluster.address, 0);
    assert_restored(cluster.address);

    let target = start(&last, &tenants, &format!("--restore {}", tenants.path("backup")));
    assert_restored(target.address);
}

#[test]
fn earlier_feed_fails_the_backup_unless_its_tenant_is_known() {
    let tenants = Tenants::new();
    let redis = Redis::start();
    let node = start(&redis, &tenants, "");
    populate(node.address);
    // Earlier versions have named only the tenants that have followers.
    for key in redis.command(&["KEYS", "weir:feed-tenant:*"]).lines() {
        redis.command(&["DEL", key]);
    }

    assert_eq!(tenants.back_up_unlisted(node.address, 1).matches("weir:feeds:").count(), 1);
    tenants.run("backup", node.address, 0);
    let rows = list(tenants.path("backup").as_ref());
    assert!(rows.iter().any(|row| row[0] == "feed:r&d+west/prices"), "{rows:?}");
}

#[test]
fn damaged_update_fails_the_backup_unless_its_feed_is_salvaged() {
    let redis = Redis::start();
    let node = Node::start(&redis, LONG_LEASE);
    update(node.address, &increment("prices", 1, Some(1)));
    let log = redis.command(&["KEYS", "weir:feeds:*:log"]);
    let entry = redis.command(&[
        "EVAL",
        "return redis.call('XRANGE', KEYS[1], '-', '+')[1][1]",
        "1",
        log.trim(),
    ]);
    let position: u64 = entry.trim().trim_end_matches("-0").parse().unwrap();
    let id = format!("{}-0", position + 1);
    redis.command(&["XADD", log.trim(), &id, "previous", "0", "key", "k", "record", "damaged"]);
    update(node.address, &increment("prices", 1, Some(2)));

    let file = NamedTempFile::new().unwrap();
    assert!(run("backup", file.path(), node.address, 1).contains("feed:default/prices"));
    let output = command("backup", file.path(), node.address).arg("--salvage").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("feed:default/prices"), "{output:?}");
    assert_eq!(list(file.path())[0][..2], ["feed:default/prices", "2"]);
}
