//! Tests of quotas, rate limits and signed links in a cluster.

use serde_json::json;

use crate::http::swarm::node::{LONG_LEASE, Node};
use crate::http::swarm::proxy::PartitionMode;
use crate::support::http::access::UNLIMITED;
use crate::support::http::systems::IDENTITY;
use crate::support::http::tenants::{Client, IDENTITY_BYTES, Settings, clients, expect_quota};
use crate::support::redis::Redis;
use crate::support::wait::eventually;

/// Starts a cluster node with the access file of `settings`.
fn join(settings: &Settings, redis: &Redis, flags: &str) -> Node {
    let dir = settings.0.path().display();
    Node::start(redis, &format!("{LONG_LEASE} --access {dir}/access.yaml {flags}"))
}

#[test]
fn owner_applies_quotas_to_relayed_requests_and_a_takeover_loses_no_session() {
    let redis = Redis::start();
    let limit = 2 * IDENTITY_BYTES + 12;
    let settings = Settings::with_quotas(&format!("sessions: 1, stored_bytes: {limit}B"));
    // Only the owner's file has quotas.
    let unlimited = Settings::with_quotas("");
    let relay = join(&unlimited, &redis, "--max-sessions 0");
    let mut owner = join(&settings, &redis, "--evictable-after 1h");
    let [greedy, polite] = clients(relay.address);
    let first = greedy.open(IDENTITY);
    expect_quota(greedy.try_open(IDENTITY), "sessions", 1);
    expect_quota(greedy.replace(&first, 3), "stored_bytes", limit);
    assert_eq!(polite.x(&polite.open(IDENTITY)), json!([0.0, 1.0]));

    // The owner serves no request of its own that would make it reload the file.
    settings.set_quotas("sessions: 2");
    let second = eventually("the owner has reloaded its quotas", || {
        let opened = greedy.try_open(IDENTITY).json();
        opened["session_id"].as_str().map(|id| format!("/api/v1/sessions/{id}"))
    });
    assert_eq!([&first, &second].map(|session| greedy.add_entry(session, 0, 1).status), [200; 2]);

    let strict = Settings::with_quotas("sessions: 1, stored_bytes: 1B");
    let successor = join(&strict, &redis, "--evictable-after 1h");
    drop(relay);
    owner.drain();
    let [greedy, _] = clients(successor.address);
    let mut responses =
        [&first, &second].map(|session| successor.retry_on_503(|| greedy.read(session)));
    responses.sort_by_key(|response| response.status);
    let [restored, rejected] = responses;
    assert_eq!(restored.status, 200);
    expect_quota(rejected, "sessions", 1);
    strict.set_quotas("stored_bytes: 1B");
    assert_eq!([greedy.x(&first), greedy.x(&second)], [json!([-1.0, 1.0]), json!([-1.0, 1.0])]);
}

#[test]
fn reads_of_unknown_sessions_are_rate_limited_and_other_reads_are_not() {
    let redis = Redis::start();
    let settings = Settings::new("limits: {user: {requests: 6/1h}}");
    let nodes = ["", ""].map(|flags| join(&settings, &redis, flags));
    let [at_owner, _] = clients(nodes[0].address);
    let [greedy, polite] = clients(nodes[1].address);
    let session = at_owner.open(IDENTITY);
    assert_eq!(greedy.read(&session).status, 200);
    let unknown = ["00000000-0000-4000-8000-000000000000", "missing"];
    let unknown = unknown.map(|name| format!("/api/v1/sessions/{name}"));
    let statuses = unknown.iter().cycle().take(8).map(|session| greedy.read(session).status);
    assert_eq!(Vec::from_iter(statuses), [404, 404, 404, 404, 404, 404, 429, 429]);
    assert_eq!([greedy.read(&session).status, polite.read(&unknown[0]).status], [200, 404]);
}

#[test]
fn link_holder_does_not_learn_the_address_of_an_unreachable_owner() {
    let redis = Redis::start();
    let settings = Settings::new(UNLIMITED);
    let owner = join(&settings, &redis, "");
    let flags = format!("--lease 500ms --access {}/access.yaml", settings.0.path().display());
    let isolated = Node::start(&redis, &flags);
    owner.partition_from(&isolated, PartitionMode::Disconnect);
    let [at_owner, _] = clients(owner.address);
    let [with_key, _] = clients(isolated.address);
    let session = at_owner.open(IDENTITY);
    let link = at_owner.send(&format!("POST {session}/link"), "").json()["link"].take();
    let link = link.as_str().unwrap();
    let address = owner.advertised.to_string();
    let without_key = Client { address: isolated.address, authorization: None };
    let [solution, stream] = ["solution", "stream"].map(|endpoint| format!("{session}/{endpoint}"));
    for (path, status) in [(&*solution, 503), (&*stream, 503), ("/api/v1/sessions", 200)] {
        let is_named = || with_key.send(&format!("GET {path}"), "").text().contains(&address);
        eventually("the holder of a key sees the address", || is_named().then_some(()));
        let response = without_key.send(&format!("GET {path}?link={link}"), "");
        let found = response.status;
        let text = response.text();
        assert!(found == status && !text.contains(&address), "{path}: {text}");
    }
}
