//! Sessions that are let in, and then need more memory than their node has left. None that is kept is given up for that.

use std::io::Write;
use std::process::{Command, Stdio};

use serde_json::json;

use crate::http::client::{get, request};
use crate::http::swarm::node::{IDENTITY, Node, PATIENT, QUICK, eventually, named};
use crate::http::systems::poisson;
use crate::storage::Redis;

/// A grid takes 0.2 MB when it is let in, and up to 2.1 MB while it is factorised.
fn grid(method: &str) -> String {
    poisson(40, method, json!({ "live": true }))
}

fn with_memory(redis: &Redis, flags: &str, memory: &str) -> Node {
    Node::start(redis, &format!("{flags} --max-memory {memory} --evictable-after 1h"))
}

/// Opens a grid and changes it. Gives its path and its solution.
fn changed_grid(node: &Node, method: &str) -> (String, Vec<f64>) {
    let session = node.open(&grid(method));
    let answer = node.served(|| node.add(&session, named(1))).json();
    assert_eq!(answer["durability"], "durable", "{answer}");
    let x = node.solution(&session);
    (session, x)
}

#[track_caller]
fn check_solution(node: &Node, (session, x): &(String, Vec<f64>)) {
    let found = node.solution(session);
    assert!(found.len() == x.len() && found.iter().zip(x).all(|(a, b)| (a - b).abs() < 1e-4));
}

#[test]
fn new_sessions_that_outgrow_their_node_go_on_at_one_with_room() {
    let redis = Redis::start();
    let (small, large) = (with_memory(&redis, PATIENT, "2500KiB"), Node::start(&redis, PATIENT));
    let (_, x) = changed_grid(&large, "direct");
    let sessions = [(); 4].map(|()| (changed_grid(&small, "direct").0, x.clone()));
    eventually("one has moved", || {
        sessions.iter().for_each(|session| check_solution(&small, session));
        let mut statuses = sessions.iter().map(|(session, _)| small.get(session).json());
        statuses.find(|it| it["owner"] == large.name() && it["system_version"] != 1)
    });
}

#[test]
fn a_drain_loses_no_session_though_the_first_to_take_them_up_has_room_for_few() {
    let redis = Redis::start();
    // With its long lease the roomy node takes nothing over by itself.
    let [mut owner, _roomy] = [PATIENT; 2].map(|flags| Node::start(&redis, flags));
    let small = with_memory(&redis, QUICK, "3MiB");
    let sessions: Vec<_> =
        ["hybrid", "direct"].repeat(4).into_iter().map(|it| changed_grid(&owner, it)).collect();
    owner.drain();
    for (session, _) in &sessions {
        assert_eq!(small.served(|| small.add(session, named(1))).json()["status"], "duplicate");
    }
    sessions.iter().for_each(|session| check_solution(&small, session));
}

#[test]
fn a_session_that_fits_nowhere_says_so_and_waits_for_a_larger_node() {
    let redis = Redis::start();
    let (mut owner, tiny) = (Node::start(&redis, PATIENT), with_memory(&redis, QUICK, "400KiB"));
    let session = changed_grid(&owner, "hybrid");
    let frames = tiny.get(&format!("{}/stream", session.0)).frames();
    owner.drain();
    assert_eq!(frames.last().unwrap()["reason"], "memory_budget");
    let problem = get(tiny.address, &format!("{}/solution", session.0)).json();
    assert_eq!(problem["type"], "/problems/insufficient-memory");
    assert!(problem["detail"].as_str().unwrap().contains("409600"), "{problem}");
    assert!(problem["retry_after_s"].is_null() && problem["hint"].is_string(), "{problem}");

    // The refusal of one line ends no stream of lines.
    let line = |path: &str| {
        let costs = json!({ "indices": [0], "values": [1] });
        format!("{}\n", json!({ "session_id": path.rsplit('/').next(), "delta_costs": costs }))
    };
    let other = tiny.open(IDENTITY);
    let mut curl = Command::new("curl")
        .args(["-sN", "-T", "-", "-X", "POST", "-H", "content-type: application/x-ndjson"])
        .arg(format!("http://{}/api/v1/swarm/costs", tiny.address))
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = curl.stdin.take().unwrap();
    for count in 1..=3 {
        lines.write_all((line(&session.0) + &line(&other)).as_bytes()).unwrap();
        eventually("the next line counts", || (tiny.additions(&other) == count).then_some(()));
    }
    drop(lines);
    assert!(curl.wait().unwrap().success());

    owner.start_again();
    check_solution(&tiny, &session);
}

#[test]
fn on_a_single_server_it_comes_back_when_another_session_has_gone() {
    let redis = Redis::start();
    let node = with_memory(&redis, PATIENT, "2500KiB");
    let (first, x) = changed_grid(&node, "direct");
    let second = node.open(&grid("direct"));
    let (waiting, staying) = eventually("one has no room", || {
        [(&first, &second), (&second, &first)].into_iter().find(|(it, _)| {
            node.add(it, named(1)).json()["type"] == "/problems/insufficient-memory"
        })
    });
    // A browser would not come again after a refusal.
    let last_event = format!("{}:1", waiting.rsplit('/').next().unwrap());
    let headers = [("accept", "text/event-stream"), ("last-event-id", &last_event)];
    assert_eq!(request(node.address, &format!("GET {waiting}/stream"), &headers, b"").status, 200);
    assert_eq!(request(node.address, &format!("DELETE {staying}"), &[], b"").status, 204);
    assert_eq!(node.served(|| node.add(waiting, named(1))).status, 200);
    check_solution(&node, &(waiting.clone(), x));
}
