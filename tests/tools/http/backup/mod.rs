//! Tests of backups and restores of a cluster.

mod completeness;
mod tenants;

use serde_json::json;

use crate::http::swarm::node::{LONG_LEASE, Node};
use crate::support::http::backup::{
    GRID, create, import, read, report, run, session_count, update,
};
use crate::support::http::client::post_json;
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;
use crate::support::http::systems::IDENTITY;
use crate::support::redis::Redis;

#[test]
fn sessions_move_to_a_cluster_and_back_with_their_state() {
    let dir = tempfile::tempdir().unwrap();
    let redis = Redis::start();
    let file = dir.path().join("backup");
    let start = |store| Process::start(&["--store", dir.path().join(store).to_str().unwrap()]);
    let source = start("source");
    create(source.address, "?persistent=true", GRID);
    create(source.address, "", IDENTITY);
    create(source.address, "", &IDENTITY.replace("true", "false"));
    let price = json!({"feed": "prices", "delta_costs": {"indices": [0], "values": [2]}});
    let switch = |sequence: u64, weight: f64| json!({"session_id": "grid", "source_node": "a", "sequence": sequence, "edge_updates": [{"edge": "L", "weight": weight}]});
    // The system is unsolvable when it is backed up.
    for body in [&report("east", 5.0), &switch(1, 0.0), &price] {
        update(source.address, body);
    }
    run("backup", &file, source.address, 0);

    let _owner = Node::start(&redis, LONG_LEASE);
    let relay = Node::start(&redis, &format!("{LONG_LEASE} --max-sessions 0"));
    run("restore", &file, relay.address, 0);
    run("backup", &file, relay.address, 0);
    let mut target = start("target");
    run("restore", &file, target.address, 0);
    assert_eq!(session_count(target.address), 2);
    target.kill();
    let target = start("target");

    let definition = |server| {
        let mut system = read(server, "/grid/system").json();
        system["system_version"].take();
        let status = read(server, "/grid").json();
        json!([system, status["tolerance"], status["persistent"], status["missed_feed_updates"]])
    };
    for server in [relay.address, target.address] {
        assert_eq!(definition(server), definition(source.address));
        assert_eq!(post_json(server, "/api/v1/sessions?persistent=true", GRID).status, 200);
        let retry = update(server, &switch(1, 0.0));
        assert_eq!(json!([retry["status"], retry["system_version"]]), json!(["duplicate", 0]));
        for body in [&report("west", 6.0), &switch(2, 5.0), &price] {
            update(server, body);
        }
        // The injections are now 1 + 2 + 2 and 5 + 6.
        let solution = read(server, "/grid/solution?settled=1").json();
        assert!((solution["x"][0].as_f64().unwrap() - 2.0).abs() < 1e-5, "{solution}");
    }
}

#[test]
fn backup_has_another_tenants_session_that_no_node_has_loaded() {
    let dir = tempfile::tempdir().unwrap();
    let redis = Redis::start();
    let target = TestServer::start();
    let file = dir.path().join("backup");
    let mut owner = Node::start(&redis, LONG_LEASE);
    // A node with one slot takes over no session in the background.
    let survivor = Node::start(&redis, &format!("{LONG_LEASE} --max-sessions 1"));
    create(target.address, "", GRID);
    let record = read(target.address, "/grid/export").bytes();
    assert_eq!(import(owner.address, "?tenant=heat", &record).status, 201);
    owner.drain();
    survivor.open(IDENTITY);
    run("backup", &file, survivor.address, 0);
    run("restore", &file, target.address, 0);
    let page = read(target.address, "").json();
    let mut sessions = page["sessions"].as_array().unwrap().iter();
    assert!(
        sessions.any(|session| session["tenant"] == "heat" && session["session_id"] == "grid"),
        "{page}"
    );
}
