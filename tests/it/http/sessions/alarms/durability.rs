//! Tests that each alarm appears exactly once through crashes and backups.

use std::thread;

use serde_json::{Value, json};
use weir_policy::ids::FeedPosition;
use weir_protocol::storage::backup::{decode_session, from_export};
use weir_session::feed_backlog::apply_backlog;
use weir_session::messages::FeedStep;
use weir_session::solve::SourcedUpdate;
use weir_solver::Update;

use crate::support::http::alarms::{open_lines, random_updates, summary, switch};
use crate::support::http::backup::{import, read};
use crate::support::http::client::{post_json, try_post_json};
use crate::support::http::networks::Session;
use crate::support::http::process::Process;
use crate::support::http::server::TestServer;

#[test]
fn crashes_within_a_batch_lose_and_repeat_no_alarm() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--store", dir.path().to_str().unwrap()];
    let mut server = Process::start(&flags);
    let mut session = open_lines(server.address, json!({}));
    let (updates, expected) = random_updates(3_000, 1);
    let batch = json!(updates).to_string();

    let mut seen: Vec<Value> = vec![];
    for _ in 0..3 {
        thread::scope(|scope| {
            scope.spawn(|| try_post_json(session.0, "/api/v1/sessions/grid/costs", &batch));
            if seen.len() < expected.len() {
                let page = session.get(&format!("/alarms?after={}&wait_ms=120000", seen.len()));
                seen.extend_from_slice(page["alarms"].as_array().unwrap());
            }
            server.kill();
        });
        server = Process::start(&flags);
        session.0 = server.address;
    }

    session.apply_all(updates);
    assert_eq!(session.alarm_summaries(), expected);
    assert!(!seen.is_empty() && session.alarms().starts_with(&seen));
}

#[test]
fn follower_of_a_feed_checks_each_of_its_updates_once_through_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--store", dir.path().to_str().unwrap()];
    let mut server = Process::start(&flags);
    let mut session = open_lines(server.address, json!({"feeds": ["loads"]}));

    // Without keys, only the feed's cursor keeps an update from being applied twice.
    let (mut updates, expected) = random_updates(2_000, 2);
    for update in &mut updates {
        update
            .as_object_mut()
            .unwrap()
            .retain(|field, _| field != "source_node" && field != "sequence");
        update["feed"] = json!("loads");
    }
    assert_eq!(
        post_json(server.address, "/api/v1/swarm/costs", &json!(updates).to_string()).status,
        200
    );
    session.get("/alarms?wait_ms=120000");
    server.kill();
    let server = Process::start(&flags);
    session.0 = server.address;

    let changes = |summaries: Vec<String>| {
        Vec::from_iter(
            summaries.iter().map(|summary| summary.split_once(": ").unwrap().1.to_owned()),
        )
    };
    assert_eq!(session.get("/solution?wait_ms=120000")["converged"], true);
    assert_eq!(changes(session.alarm_summaries()), changes(expected));
}

#[test]
fn source_of_an_update_from_a_feed_is_its_sender() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({"feeds": ["switches"]}));
    let mut trip = switch("L1", 0.0);
    trip["feed"] = json!("switches");
    trip["source_node"] = json!("rtu 4");
    trip["sequence"] = json!(1);
    assert_eq!(post_json(server.address, "/api/v1/swarm/costs", &trip.to_string()).status, 200);
    assert_eq!(session.alarm_summaries(), ["rtu 4: L2 100.00 violated"]);
}

#[test]
fn backup_has_the_alarms_their_states_and_the_rules() {
    let [source, target] = [(); 2].map(|()| TestServer::start());
    let original = open_lines(source.address, json!({"alarm_dead_band": 5}));
    let set_limit = |limit| json!({"limits": [{"output": "L2", "limit": limit}]});
    original.apply_all(json!([
        switch("L1", 0.0),
        switch("L2", 0.0),
        switch("L2", 10.0),
        set_limit(90)
    ]));
    let alarms = original.alarms();
    assert_eq!(alarms.len(), 6);

    let export = read(source.address, "/grid/export").bytes();
    assert_eq!(import(target.address, "", &export).status, 201);
    let restored = Session(target.address, original.1);
    assert_eq!(restored.alarms(), alarms);

    restored.apply_all([102, 110].map(set_limit));
    let expected =
        ["1: L2 limit 90.0 to 102.0", "2: L2 limit 102.0 to 110.0", "2: L2 100.00 within"];
    assert_eq!(restored.alarm_summaries()[6..], expected);
}

#[test]
fn export_of_a_follower_that_is_behind_checks_the_rest_of_its_feed() {
    let server = TestServer::start();
    open_lines(server.address, json!({"feeds": ["switches"]}));
    let export = read(server.address, "/grid/export").bytes();
    let record = decode_session(from_export(&export).unwrap()).unwrap();

    let step = |(weight, number): (f64, u64)| {
        let mut update = Update::new();
        update.set_edge("L1", weight);
        let update = Some(SourcedUpdate::new(update, None));
        FeedStep { previous: FeedPosition(number), position: FeedPosition(number + 1), update }
    };
    let backlog = vec![[0.0, 10.0, 0.0].into_iter().zip(0..).map(step).collect()];
    let record = apply_backlog(record, backlog, Default::default(), Default::default()).unwrap();

    let alarms = Vec::from_iter(record.alarms.recent().iter().map(|alarm| summary(&json!(alarm))));
    assert_eq!(alarms, ["1: L2 100.00 violated", "2: L2 50.00 within", "3: L2 100.00 violated"]);
}
