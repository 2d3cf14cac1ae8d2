//! Tests the membership of agents. The matrix is the identity, so `x` equals `b`.

use std::net::SocketAddr;

use serde_json::{Value, json};
use weir_protocol::costs::{read_line, signed_bytes};
use weir_protocol::values::keys::SigningKey;

use crate::support::http::access::{ApiKey, AuthServer, UNLIMITED, access_yaml};
use crate::support::http::backup::import;
use crate::support::http::client::{get, post_json, request};
use crate::support::http::monitoring::{Scrape, await_metric, start};
use crate::support::http::process::Process;
use crate::support::http::reports::{
    Session, agent, problem_summary, report, with_field, withdrawal, write_agent_list,
};
use crate::support::http::server::TestServer;
use crate::support::wait::eventually;

const JOIN: &str = "/api/v1/swarm/join";

fn open_with(server: SocketAddr, options: Value) -> Session {
    let options = with_field(options, "live", true);
    let body = json!({"matrix": [[1, 0], [0, 1]], "vector": [1, 1], "options": options});
    let id = post_json(server, "/api/v1/sessions", &body.to_string()).json()["session_id"].take();
    Session { server, id }
}

fn join(session: &Session, request: Value) -> Value {
    let request = with_field(request, "session_id", session.id.clone());
    post_json(session.server, JOIN, &request.to_string()).json()
}

fn remove(session: &Session, name: &str) -> u16 {
    request(session.server, &format!("DELETE {}/agents/{name}", session.path()), &[], b"").status
}

fn agents(session: &Session) -> Value {
    get(session.server, &session.path()).json()["agents"].take()
}

/// Returns the values of `fields` for each agent.
fn columns(session: &Session, fields: &[&str]) -> Value {
    let agents = agents(session);
    let row = |agent: &Value| Value::from_iter(fields.iter().map(|field| agent[field].clone()));
    agents.as_array().into_iter().flatten().map(row).collect()
}

/// Subscribes, and yields the name and the new state from each `agent_changed` frame.
fn changes(session: &Session) -> impl Iterator<Item = Value> + use<> {
    let frames = get(session.server, &format!("{}/stream", session.path())).frames();
    let changes = frames.filter(|frame| frame["type"] == "agent_changed");
    changes.map(|frame| json!([frame["node_id"], frame["state"]]))
}

/// Returns that field of the status, the solution and the outputs.
fn doubtful_inputs(session: &Session) -> [Value; 3] {
    ["", "/solution", "/outputs"].map(|path| {
        get(session.server, &format!("{}{path}", session.path())).json()["doubtful_inputs"].take()
    })
}

#[test]
fn join_returns_what_an_agent_needs_to_report() {
    let server = TestServer::start();
    let options = json!({"session_id": "grid", "cost_aggregation": "median"});
    let session = open_with(server.address, with_field(options, "agent_time_to_live_ms", 60_000));

    let joined = join(&session, json!({"node_id": "north"}));

    let internal_id = get(server.address, &session.path()).json()["internal_id"].take();
    let expected = json!({
        "node_id": "north", "session_id": "grid", "internal_id": internal_id, "system_version": 1,
        "unknowns": 2, "cost_aggregation": "median", "time_to_live_ms": 60_000,
        "signature_required": false, "warnings": [],
    });
    assert_eq!(joined, expected);
    assert_eq!(
        columns(&session, &["node_id", "state", "reports"]),
        json!([["north", "active", 0]])
    );
}

#[test]
fn invalid_join_registers_nothing() {
    let server = TestServer::start();
    let session = Session::open(server.address, None);
    let missing = Session { server: server.address, id: "missing".into() };

    let without_session = post_json(server.address, JOIN, r#"{"node_id": "a"}"#).json();
    let too_short = join(&session, with_field(agent("a", 1), "time_to_live_ms", 5));

    assert_eq!(problem_summary(&without_session), "422 invalid-request /session_id");
    assert_eq!(problem_summary(&too_short), "422 invalid-request /time_to_live_ms");
    assert_eq!(problem_summary(&join(&missing, agent("a", 1))), "404 unknown-session ");
    assert_eq!(get(server.address, "/api/v1/swarm/agents").json()["agents"], json!([]));
    assert_eq!(agents(&session), Value::Null);
}

#[test]
fn status_shows_how_far_each_agent_is_from_the_current_aggregate() {
    let server = TestServer::start();
    let session = Session::open(server.address, Some("median"));

    // The faulty agent reports first, when it agrees with the aggregate.
    session.assert_accepted(&report("faulty", 1, 100.0));
    session.assert_accepted(&report("north", 1, 3.0));
    session.assert_accepted(&with_field(report("north", 2, 3.0), "network_latency", 12.5));
    session.assert_accepted(&with_field(report("south", 1, 4.0), "computation_confidence", 0.5));

    let fields = ["node_id", "reports", "confidence", "network_latency"];
    let expected =
        json!([["faulty", 1, 1.0, null], ["north", 2, 1.0, 12.5], ["south", 1, 0.5, null]]);
    assert_eq!(columns(&session, &fields), expected);
    let deviations = columns(&session, &["deviation", "relative_deviation"]);
    assert_eq!(deviations, json!([[96.0, 24.0], [1.0, 0.25], [0.0, 0.0]]));

    let short = get(server.address, &format!("{}?include_agents=false", session.path())).json();
    assert_eq!((&short["membership"]["active"], short.get("agents")), (&json!(3), None));
}

#[test]
fn silent_agent_expires_and_returns_with_its_next_report() {
    let server = TestServer::start();
    let session = Session::open(server.address, Some("sum"));
    let mut changes = changes(&session);

    session.assert_accepted(&report("steady", 1, 3.0));
    session.assert_accepted(&with_field(report("mortal", 1, 4.0), "time_to_live_ms", 500));

    assert_eq!(changes.next(), Some(json!(["steady", "active"])));
    assert_eq!(changes.next(), Some(json!(["mortal", "active"])));
    assert_eq!(changes.next(), Some(json!(["mortal", "expired"])));
    session.assert_first_cost(3.0);

    session.assert_accepted(&with_field(report("mortal", 2, 5.0), "time_to_live_ms", 600_000));
    session.assert_accepted(&withdrawal("steady"));

    assert_eq!(changes.next(), Some(json!(["mortal", "active"])));
    assert_eq!(changes.next(), Some(json!(["steady", "left"])));
    session.assert_first_cost(5.0);
}

#[test]
fn agent_expires_while_writes_wait_for_their_interval() {
    let dir = tempfile::tempdir().unwrap();
    let store = dir.path().to_str().unwrap();
    let server = Process::start(&[
        "--store",
        store,
        "--durability",
        "interval",
        "--durability-interval",
        "1s",
    ]);
    let session = open_with(server.address, json!({"agent_time_to_live_ms": 2_000}));
    session.assert_accepted(&report("dead", 1, 3.0));

    let mut timestamps = 1..;
    eventually("the silent agent expires", || {
        let busy = report("live", timestamps.next().unwrap(), 4.0);
        session.assert_accepted(&with_field(busy, "time_to_live_ms", 100));
        (agents(&session)[0]["state"] == "expired").then_some(())
    });
}

#[test]
fn expired_agent_no_longer_blocks_updates() {
    let server = TestServer::start();
    let session = open_with(server.address, json!({"agent_time_to_live_ms": 500}));
    let mut changes = changes(&session);

    session.assert_accepted(&report("meter", 1, 3.0));
    assert_eq!(changes.nth(1), Some(json!(["meter", "expired"])));
    assert_eq!(doubtful_inputs(&session), [json!(1), json!(1), json!(1)]);

    session.assert_accepted(&json!({"delta_costs": {"indices": [0], "values": [1]}}));
    session.assert_first_cost(4.0);
    assert_eq!(doubtful_inputs(&session), [Value::Null, Value::Null, Value::Null]);
}

#[test]
fn agent_without_a_time_to_live_falls_silent_by_its_rhythm() {
    let server = TestServer::start();
    let session = open_with(server.address, json!({}));
    let mut changes = changes(&session);
    for timestamp in 1..=4 {
        session.assert_accepted(&report("meter", timestamp, 3.0));
        // The expiry of another agent makes a pause.
        join(&session, json!({"node_id": "timer", "time_to_live_ms": 100}));
        changes.find(|change| change[1] == "expired").unwrap();
    }

    eventually("the meter is silent", || (agents(&session)[0]["state"] == "silent").then_some(()));
    assert_eq!(doubtful_inputs(&session)[0], 1);

    join(&session, json!({"node_id": "meter"}));
    assert_eq!(agents(&session)[0]["state"], "active");
    assert_eq!(doubtful_inputs(&session)[0], Value::Null);
}

#[test]
fn quorum_survives_an_expiry_a_crash_and_a_backup() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--store", dir.path().to_str().unwrap()];
    let mut server = Process::start(&flags);
    let mut session = open_with(server.address, json!({"agent_time_to_live_ms": 500}));
    let mut changes = changes(&session);
    let reports = ["a", "b", "c", "d", "faulty"].map(|name| report(name, 1, 3.0));
    session.send(&json!(reports));
    assert_eq!(changes.nth(9).unwrap()[1], "expired");
    // A frame does not wait for the disk. An acknowledgement does, and covers the earlier versions.
    session.assert_accepted(&json!({"set_costs": {"indices": [1], "values": [2]}}));

    server.kill();
    let server = Process::start(&flags);
    session.server = server.address;
    let export = get(server.address, &format!("{}/export", session.path())).bytes();
    let server = TestServer::start();
    let id = import(server.address, "", &export).json()["session_id"].take();
    let session = Session { server: server.address, id };
    session.assert_accepted(&report("faulty", 2, 1e6));

    session.assert_first_cost(3.0);
    assert_eq!(doubtful_inputs(&session)[0], 1);
}

#[test]
fn late_update_sets_only_its_newest_values_also_after_a_crash_and_a_backup() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--store", dir.path().to_str().unwrap()];
    let mut server = Process::start(&flags);
    let matrix = [[1, 0, 0], [0, 1, 0], [0, 0, 1]];
    let body =
        json!({"matrix": matrix, "vector": [1, 1, 1], "options": {"live": true}}).to_string();
    let id = post_json(server.address, "/api/v1/sessions", &body).json()["session_id"].take();
    let mut session = Session { server: server.address, id };
    let set = |sequence: u64, indices: &[usize]| {
        let costs = json!({"indices": indices, "values": vec![sequence; indices.len()]});
        json!({"source_node": "rtu", "sequence": sequence, "set_costs": costs})
    };

    session.assert_accepted(&set(8, &[0]));
    session.assert_accepted(&set(7, &[0, 1]));
    assert_eq!(problem_summary(&session.send(&set(6, &[1]))), "409 update-too-old /sequence");

    server.kill();
    let server = Process::start(&flags);
    session.server = server.address;
    assert_eq!(session.send(&set(7, &[0, 1]))["status"], "duplicate");

    let export = get(server.address, &format!("{}/export", session.path())).bytes();
    let server = TestServer::start();
    let id = import(server.address, "", &export).json()["session_id"].take();
    let session = Session { server: server.address, id };
    session.assert_accepted(&set(5, &[0, 1, 2]));
    let system = get(server.address, &format!("{}/system", session.path())).json();
    assert_eq!([0, 1, 2].map(|row| system["vector"][row].as_f64()), [8.0, 7.0, 5.0].map(Some));
}

#[test]
fn removed_agent_is_rejected_until_it_is_readmitted() {
    let server = TestServer::start();
    let session = Session::open(server.address, Some("sum"));
    session.send(&json!([report("faulty", 1, 100.0), report("north", 1, 3.0)]));

    assert_eq!((remove(&session, "faulty"), remove(&session, "stranger")), (204, 404));

    let rejected = session.send(&report("faulty", 2, 100.0));
    assert_eq!(problem_summary(&rejected), "403 agent-removed /node_id");
    assert_eq!(columns(&session, &["state", "entries"]), json!([["removed", 0], ["active", 1]]));
    session.assert_first_cost(3.0);

    join(&session, json!({"node_id": "faulty"}));
    session.assert_accepted(&report("faulty", 2, 4.0));
    session.assert_first_cost(7.0);
}

#[test]
fn session_holds_a_thousand_agents_up_to_the_servers_limit() {
    let server = Process::start(&["--store", "none", "--max-agents", "1000"]);
    let session = Session::open(server.address, Some("sum"));
    let reports = (1..=1_000).map(|number| report(&format!("meter-{number}"), 1, number.into()));

    assert_eq!(session.send(&reports.collect())["accepted"], 1_000);

    session.assert_first_cost(500_500.0);
    assert_eq!(agents(&session).as_array().map(Vec::len), Some(1_000));
    let refusal = "409 too-many-agents /node_id";
    assert_eq!(problem_summary(&session.send(&report("late", 1, 1.0))), refusal);
    assert_eq!(problem_summary(&join(&session, json!({"node_id": "late"}))), refusal);

    session.assert_accepted(&withdrawal("meter-1000"));
    session.assert_accepted(&report("late", 1, 1.0));
    session.assert_first_cost(499_501.0);
}

#[test]
fn membership_survives_a_crash_an_eviction_and_a_backup() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--store", dir.path().to_str().unwrap(), "--durability", "sync"];
    let mut server = Process::start(&flags);
    let mut session = open_with(server.address, json!({"agent_time_to_live_ms": 3_600_000}));
    let north = with_field(report("north", 1, 3.0), "network_latency", 2.5);
    session.send(&json!([
        north,
        report("faulty", 1, 9.0),
        report("gone", 1, 5.0),
        withdrawal("gone")
    ]));
    join(&session, json!({"node_id": "idle", "time_to_live_ms": 600_000}));
    remove(&session, "faulty");
    let expected = agents(&session);
    assert_eq!(expected.as_array().map(Vec::len), Some(4));

    server.kill();
    let limits = ["--max-sessions", "1", "--evictable-after", "100ms"];
    let server = Process::start(&[&flags[..], &limits].concat());
    session.server = server.address;
    assert_eq!(agents(&session), expected);

    let export = get(server.address, &format!("{}/export", session.path())).bytes();
    let other = TestServer::start();
    let id = import(other.address, "", &export).json()["session_id"].take();
    assert_eq!(agents(&Session { server: other.address, id }), expected);

    // A session is evicted only once none of its agents can expire.
    session.send(&json!([withdrawal("north"), withdrawal("idle")]));
    let expected = agents(&session);
    // There is room for one session, so another can be opened only after the eviction.
    eventually("the session is evicted", || {
        Session::open(server.address, None).id.is_string().then_some(())
    });
    let listed =
        eventually("the session is restored", || Some(agents(&session)).filter(Value::is_array));
    assert_eq!(listed, expected);
}

#[test]
fn only_administrators_remove_and_readmit_agents() {
    let user = ApiKey::new("user", "grid", "solve, change");
    let meter = ApiKey::new("meter", "grid", "change");
    let stranger = ApiKey::new("stranger", "heat", "solve, change");
    let administrator = ApiKey::new("operator", "grid", "admin");
    let server = AuthServer::start(&[&user, &meter, &stranger, &administrator], UNLIMITED);
    let id = server.open(&user);
    let body = json!({"session_id": id, "node_id": "north"}).to_string();
    let join_as =
        |key: &ApiKey| server.request(&format!("POST {JOIN}"), Some(&key.header()), &body).status;
    let removal = format!("DELETE /api/v1/sessions/{id}/agents/north");
    let remove_as = |key: &ApiKey| server.request(&removal, Some(&key.header()), "").status;

    assert_eq!([&stranger, &meter].map(join_as), [404, 200]);
    assert_eq!([&meter, &user, &administrator].map(remove_as), [403, 403, 204]);
    assert_eq!([&meter, &user, &administrator, &meter].map(join_as), [403, 403, 200, 200]);
}

#[test]
fn holder_of_a_link_learns_nothing_about_agents() {
    let user = ApiKey::new("user", "grid", "solve, change");
    let server = AuthServer::start(&[&user], UNLIMITED);
    let system =
        json!({"matrix": [[1]], "vector": [1], "options": {"session_id": "s", "feeds": ["f"]}});
    server.request("POST /api/v1/sessions", Some(&user.header()), &system.to_string());
    let path = "/api/v1/sessions/s";
    let post = |resource: &str, body: &str| {
        server.request(&format!("POST {path}/{resource}"), Some(&user.header()), body).json()
    };
    let link = post("link", "")["link"].take();
    let read = |resource: &str| {
        server.request(&format!("GET {path}{resource}?link={}", link.as_str().unwrap()), None, "")
    };
    let stream = read("/stream");

    post("costs", &report("secret-meter", 1, 3.0).to_string());

    let status = read("").json();
    assert_eq!((status.get("membership"), status.get("agents")), (None, None));

    // The rejection of this update is an `error` frame.
    let conflict = json!({"feed": "f", "delta_costs": {"indices": [0], "values": [1]}});
    server.request("POST /api/v1/swarm/costs", Some(&user.header()), &conflict.to_string());
    let is_private =
        |line: &String| line.contains("secret-meter") || line.contains("agent_changed");
    let line =
        stream.lines().find(|line| is_private(line) || line.contains("feed-update-rejected"));
    assert!(!is_private(line.as_ref().unwrap()), "{line:?}");
}

#[test]
fn with_an_agent_list_a_time_to_live_must_be_signed() {
    let dir = tempfile::tempdir().unwrap();
    let list = write_agent_list(dir.path(), json!([agent("a", 1)]));
    let meter = ApiKey::new("meter", "grid", "solve, change");
    let access = dir.path().join("access.yaml");
    std::fs::write(&access, access_yaml(&[&meter], UNLIMITED)).unwrap();
    let flags = ["--store", "none", "--agents", &list, "--access", access.to_str().unwrap()];
    let server = Process::start(&flags);
    let post = |path: &str, body: &Value| {
        let headers = [("content-type", "application/json"), ("authorization", &meter.header())];
        request(server.address, &format!("POST {path}"), &headers, body.to_string().as_bytes())
            .json()
    };
    let system = json!({"matrix": [[1]], "vector": [1], "options": {"live": true}});
    let id = post("/api/v1/sessions", &system)["session_id"].take();
    let joining = with_field(agent("a", 1), "session_id", id.clone());

    let without_key = post(JOIN, &with_field(joining.clone(), "public_key", Value::Null));
    assert_eq!(problem_summary(&without_key), "422 invalid-request /public_key");
    assert_eq!(post(JOIN, &with_field(joining.clone(), "time_to_live_ms", 100))["status"], 403);
    assert_eq!(post(JOIN, &joining)["signature_required"], true);

    let unsigned = with_field(report("a", 1, 3.0), "session_id", id.clone());
    let unsigned = with_field(unsigned, "time_to_live_ms", 60_000);
    let parsed = read_line(unsigned.to_string().as_bytes(), None).unwrap().report.unwrap();
    let message = signed_bytes(id.as_str().unwrap().parse().unwrap(), &parsed);
    let signed =
        with_field(unsigned, "signature", json!(SigningKey::from_secret([1; 32]).sign(&message)));
    let altered = post("/api/v1/swarm/costs", &with_field(signed.clone(), "time_to_live_ms", 100));
    assert_eq!(problem_summary(&altered), "403 invalid-signature /signature");
    assert_eq!(post("/api/v1/swarm/costs", &signed)["status"], "accepted");
}

#[test]
fn metrics_count_agents_without_a_series_for_each() {
    let server = start("", &[]);
    let session = open_with(server.address, json!({}));
    let series = || {
        Vec::from_iter(
            Scrape::of(server.address).0.into_keys().filter(|name| name.starts_with("weir_agent")),
        )
    };
    let initial_series = series();

    join(&session, json!({ "node_id": "observer" }));
    for name in ["north", "south"] {
        let costs = json!({ "indices": [0], "values": [2] });
        let report =
            json!({ "type": "cost_report", "node_id": name, "local_costs": costs, "timestamp": 1 });
        assert_eq!(
            post_json(server.address, &format!("{}/costs", session.path()), &report.to_string())
                .status,
            200
        );
    }
    assert_eq!(remove(&session, "south"), 204);

    await_metric(server.address, "weir_agents", 2.0);
    await_metric(server.address, "weir_agent_reports_total", 2.0);
    await_metric(server.address, r#"weir_agent_changes_total{state="active"}"#, 3.0);
    await_metric(server.address, r#"weir_agent_changes_total{state="removed"}"#, 1.0);
    assert_eq!(series(), initial_series);

    request(server.address, &format!("DELETE {}", session.path()), &[], b"");
    await_metric(server.address, "weir_agents", 0.0);
}
