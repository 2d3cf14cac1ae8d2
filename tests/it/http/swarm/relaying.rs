//! What a node answers for a session that another one owns.

use serde_json::{Value, json};

use crate::http::access::{Key, UNLIMITED, code_of, text_of};
use crate::http::client::{get, request};
use crate::http::swarm::node::{IDENTITY, Node, PATIENT, QUICK, eventually, named};
use crate::http::swarm::proxy::Cut;
use crate::storage::Redis;

#[test]
fn every_node_lists_the_others_and_names_the_owner_of_a_session() {
    let redis = Redis::start();
    let [owner, other] = [PATIENT; 2].map(|flags| Node::start(&redis, flags));
    let session = owner.open(IDENTITY);
    for (node, peer) in [(&other, &owner), (&owner, &other)] {
        assert_eq!(node.get(&session).json()["owner"], owner.name());
        assert_eq!(node.get("/api/v1/status").json()["sessions"][0]["owner"], owner.name());
        let listed = node.await_nodes(2);
        let listed: Value = listed.iter().map(|it| json!([it["address"], it["is_self"]])).collect();
        assert_eq!(listed, json!([[node.name(), true], [peer.name(), false]]));
    }
}

#[test]
fn a_session_that_is_nowhere_is_unknown_also_to_who_relayed_it_before() {
    let redis = Redis::start();
    let [owner, other] = [QUICK; 2].map(|flags| Node::start(&redis, flags));
    let deleted = owner.open(IDENTITY);
    assert_eq!(other.get(&deleted).status, 200);
    let delete = |node: &Node, session: &str| {
        node.served(|| request(node.address, &format!("DELETE {session}"), &[], b""))
    };
    assert_eq!(delete(&owner, &deleted).status, 204);
    for session in [&deleted, "/api/v1/sessions/01234567-89ab-4def-8123-456789abcdef"] {
        let reads = ["", "/solution", "/stream"].map(|part| other.get(&format!("{session}{part}")));
        let writes = [other.served(|| other.add(session, named(1))), delete(&other, session)];
        for answer in reads.into_iter().chain(writes) {
            assert_eq!(answer.status, 404, "{session}");
            assert_eq!(code_of(&answer.json()), "unknown-session");
        }
    }
}

#[test]
fn an_owner_that_lives_and_cannot_be_reached_is_named_and_keeps_its_session() {
    for cut in [Cut::Silent, Cut::Broken] {
        let redis = Redis::start();
        let [owner, apart, third] = [PATIENT, QUICK, PATIENT].map(|it| Node::start(&redis, it));
        owner.cut_off(&apart, cut);
        let session = owner.open(IDENTITY);
        let reads = ["", "/stream"].map(|part| get(apart.address, &format!("{session}{part}")));
        for answer in reads.into_iter().chain([apart.add(&session, json!({}))]) {
            assert_eq!(answer.status, 503, "{cut:?}");
            assert!(answer.header("retry-after").unwrap().parse::<u32>().unwrap() > 0);
            let problem = answer.json();
            assert_eq!(code_of(&problem), "owner-unreachable", "{problem}");
            assert_eq!(problem["owner"], owner.name(), "{problem}");
        }
        // A browser would never come again after a 503.
        let last = format!("{}:1", session.rsplit('/').next().unwrap());
        let headers = [("accept", "text/event-stream"), ("last-event-id", &last)];
        let again = request(apart.address, &format!("GET {session}/stream"), &headers, b"");
        assert_eq!((again.status, again.text().contains("data:")), (200, false));
        assert_eq!(third.get(&session).json()["owner"], owner.name());
        owner.proxy().heal();
        assert_eq!(apart.additions(&session), 0);
    }
}

/// The answer to an update whose link breaks after it has counted. It must not count again.
fn answer_after_a_break(update: Value) -> Value {
    let redis = Redis::start();
    let [owner, other] = [PATIENT; 2].map(|flags| Node::start(&redis, flags));
    let session = owner.open(IDENTITY);
    assert_eq!(other.add(&session, json!({})).status, 200);
    owner.cut_off(&other, Cut::Answers);
    let answer = std::thread::scope(|scope| {
        let sending = scope.spawn(|| other.add(&session, update).json());
        eventually("the update counts", || (owner.additions(&session) == 2).then_some(()));
        owner.proxy().break_connections();
        owner.proxy().heal();
        sending.join().unwrap()
    });
    assert_eq!(other.add(&session, json!({})).status, 200);
    assert_eq!(other.additions(&session), 3);
    answer
}

#[test]
fn a_named_update_whose_answer_is_lost_is_sent_again_and_counts_once() {
    for name in [named(1), json!({"source_node": "test", "update_id": "first"})] {
        let answer = answer_after_a_break(name);
        assert_eq!(answer["status"], "duplicate", "{answer}");
        assert_eq!(answer["durability"], "durable", "{answer}");
    }
}

#[test]
fn an_unnamed_update_whose_answer_is_lost_has_an_unknown_outcome() {
    let problem = answer_after_a_break(json!({}));
    assert_eq!(code_of(&problem), "outcome-unknown", "{problem}");
}

#[test]
fn an_update_with_a_propagation_depth_of_0_is_not_relayed() {
    let redis = Redis::start();
    let [owner, other] = [PATIENT; 2].map(|flags| Node::start(&redis, flags));
    let session = owner.open(IDENTITY);
    let refused = other.add(&session, json!({"propagation_depth": 0}));
    assert_eq!(refused.status, 421);
    assert_eq!(refused.json()["owner"], owner.name());
    assert_eq!(owner.add(&session, json!({"propagation_depth": 0})).status, 200);
    assert_eq!(other.add(&session, json!({"propagation_depth": 1})).status, 200);
    assert_eq!(owner.additions(&session), 2);
}

#[test]
fn tenants_rights_and_signed_links_hold_at_another_node() {
    let maker = Key::new("maker", "ours", "solve, read, change");
    let reader = Key::new("reader", "ours", "read");
    let stranger = Key::new("stranger", "theirs", "solve, read, change");
    let (redis, folder) = (Redis::start(), tempfile::tempdir().unwrap());
    let file = folder.path().join("access.yaml");
    std::fs::write(&file, text_of(&[&maker, &reader, &stranger], UNLIMITED)).unwrap();
    let [owner, other] = [PATIENT, &format!("{QUICK} --max-sessions 0")]
        .map(|flags| Node::start(&redis, &format!("{flags} --access {}", file.display())));
    let ask = |node: &Node, key: &Key, line: &str, body: &str| {
        let headers = [("authorization", &*key.header()), ("content-type", "application/json")];
        let headers = &headers[..if body.is_empty() { 1 } else { 2 }];
        node.served(|| request(node.address, line, headers, body.as_bytes()))
    };
    // The second is opened by the owner, too: the other node has no room.
    let [session, second] = [&owner, &other].map(|node| {
        let opened = ask(node, &maker, "POST /api/v1/sessions", IDENTITY).json();
        format!("/api/v1/sessions/{}", opened["session_id"].as_str().unwrap())
    });
    assert_eq!(ask(&owner, &reader, &format!("GET {second}"), "").json()["tenant"], "ours");
    for (key, count) in [(&reader, 2), (&stranger, 0)] {
        let listed = ask(&other, key, "GET /api/v1/status", "").json();
        assert_eq!(listed["sessions"].as_array().unwrap().len(), count, "{listed}");
    }

    for (signer, asked) in [(&owner, &other), (&other, &owner)] {
        let signed = ask(signer, &maker, &format!("POST {session}/link"), "").json();
        let link = signed["link"].as_str().unwrap();
        for (method, path, status) in
            [("GET", &session, 200), ("GET", &second, 404), ("DELETE", &session, 403)]
        {
            let line = format!("{method} {path}?link={link}");
            assert_eq!(asked.served(|| request(asked.address, &line, &[], b"")).status, status);
        }
    }

    assert_eq!(other.get(&session).status, 401);
    let update = r#"{"rhs_updates": [{"index": 0, "new_value": 3}]}"#;
    for (method, part, body, statuses) in [
        ("GET", "", "", [404, 200, 200]),
        ("GET", "/solution", "", [404, 200, 200]),
        ("GET", "/stream", "", [404, 200, 200]),
        ("POST", "/costs", update, [404, 403, 200]),
        ("DELETE", "", "", [404, 403, 204]),
    ] {
        let line = format!("{method} {session}{part}");
        let found = [&stranger, &reader, &maker].map(|key| ask(&other, key, &line, body).status);
        assert_eq!(found, statuses, "{line}");
    }
}

#[test]
fn a_link_between_nodes_with_different_leases_lasts_while_nothing_is_said() {
    let redis = Redis::start();
    let [owner, other] = [PATIENT, QUICK].map(|flags| Node::start(&redis, flags));
    let session = owner.open(IDENTITY);
    other.solution(&session);
    let waited = get(other.address, &format!("{session}/solution?at_least=1&wait_ms=1500")).json();
    assert_eq!(waited["settled"], false, "{waited}");
}
