//! Tests of which alarms a session raises, and of their list.

mod durability;
mod streams;

use serde_json::{Value, json};

use crate::support::http::access::{ApiKey, AuthServer, UNLIMITED, problem_code};
use crate::support::http::alarms::{
    demand, excursions, open_lines, random_updates, summary, switch, two_lines,
};
use crate::support::http::client::post_json;
use crate::support::http::inputs::input_report;
use crate::support::http::networks::Session;
use crate::support::http::server::TestServer;

#[test]
fn every_version_of_a_batch_is_checked() {
    for seed in 0..4 {
        let server = TestServer::start();
        let session = open_lines(server.address, json!({}));
        let (updates, expected) = random_updates(700, seed);
        session.apply_all(updates);
        assert!(expected.len() > 100);
        assert_eq!(session.alarm_summaries(), expected, "seed {seed}");
    }
}

#[test]
fn alarm_has_its_value_bound_limits_version_time_and_source() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({}));
    let before = jiff::Timestamp::now().as_millisecond();
    let mut trip = switch("L1", 0.0);
    trip["source_node"] = json!("rtu-4");
    trip["sequence"] = json!(7);
    session.apply("/costs", trip);

    let list = session.get("/alarms");
    let mut alarm = list["alarms"][0].as_object().unwrap().clone();
    let [value, bound] =
        ["value", "error_bound"].map(|field| alarm.remove(field).unwrap().as_f64().unwrap());
    assert!((value - 100.0).abs() <= bound && bound < 1e-5, "{list}");
    let time: jiff::Timestamp = alarm.remove("time").unwrap().as_str().unwrap().parse().unwrap();
    assert!((before - 1_000..before + 600_000).contains(&time.as_millisecond()), "{list}");
    let expected = json!({
        "id": 1, "kind": "state", "system_version": 1, "source": "rtu-4", "output": "L2",
        "state": "violated", "error_bound_kind": "proven", "min": -80.0, "max": 80.0,
    });
    assert_eq!(Value::from(alarm), expected);
    assert_eq!([&list["last_id"], &list["checked_version"]], [1, 1]);
}

#[test]
fn first_version_is_checked_and_an_agent_is_the_source_of_its_report() {
    let server = TestServer::start();
    let mut system = two_lines(json!({}));
    system["vector"] = json!([0, 0]);
    system["inputs"] = json!([{"name": "load", "b": {"town": -1}, "value": 170}]);
    let session = Session::open(server.address, &system);
    session.apply("/costs", input_report("meter", json!({"load": 100})));

    let expected = [
        "0: L1 85.00 violated",
        "0: L2 85.00 violated",
        "meter: L1 50.00 within",
        "meter: L2 50.00 within",
    ];
    assert_eq!(session.alarm_summaries(), expected);
}

#[test]
fn changed_and_removed_limits_are_alarms() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({}));
    session.apply_all(json!([
        {"limits": [{"output": "L1", "limit": 40}, {"output": "L2", "limit": 80}]},
        {"limits": [{"output": "L1"}]},
        {"remove_edges": ["L2"]},
        demand(300.0),
        {"limits": [{"output": "L1", "limit": 200}]},
        demand(100.0),
    ]));
    let mut replacement = two_lines(json!({}));
    replacement.as_object_mut().unwrap().remove("options");
    assert_eq!(session.put("/system", replacement)["status"], "accepted");

    let expected = [
        "1: L1 limit 80.0 to 40.0",
        "1: L1 50.00 violated",
        "2: L1 limit 40.0 to null",
        "2: L1 null within",
        "3: L2 limit 80.0 to null",
        "5: L1 limit null to 200.0",
        "5: L1 300.00 violated",
        "6: L1 100.00 within",
        "7: L1 limit 200.0 to 80.0",
    ];
    assert_eq!(session.alarm_summaries(), expected);
}

#[test]
fn versions_without_a_solution_begin_and_end_with_an_alarm() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({}));
    session.apply_all(json!([
        demand(60.0),
        switch("L1", 0.0),
        switch("L2", 0.0),
        demand(90.0),
        switch("L2", 10.0)
    ]));

    assert_eq!(session.alarm_summaries(), ["3: no_solution", "5: solved", "5: L2 90.00 violated"]);
    assert!(session.alarms()[0]["detail"].as_str().unwrap().contains("town"));
}

#[test]
fn outputs_of_a_matrix_raise_alarms() {
    let server = TestServer::start();
    let system = json!({
        "matrix": [[2, 1], [0, 4]], "vector": [3, 4], "options": {"live": true},
        "outputs": [{"name": "sum", "indices": [0, 1], "values": [1, 1], "max": 5}],
    });
    let session = Session::open(server.address, &system);
    let set = |value| json!({"set_costs": {"indices": [0], "values": [value]}});
    session.apply_all(json!([set(11), set(3)]));
    assert_eq!(session.alarm_summaries(), ["1: sum 6.00 violated", "2: sum 2.00 within"]);
}

#[test]
fn session_that_checks_only_its_latest_state_skips_the_versions_of_a_batch() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({"alarm_versions": "latest"}));
    session.apply_all(json!([switch("L1", 0.0), switch("L1", 10.0), switch("L2", 0.0)]));
    assert_eq!(session.alarm_summaries(), ["3: L1 100.00 violated"]);
}

#[test]
fn dead_band_suppresses_flapping() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({"alarm_dead_band": 5}));
    session.apply_all(json!([demand(70.0), switch("L1", 0.0)]));
    session.apply_all([70.0, 81.0, 79.0, 82.0, 76.0, 74.0, 79.0].map(demand));
    assert_eq!(session.alarm_summaries(), ["4: L2 81.00 violated", "8: L2 74.00 within"]);
}

#[test]
fn delay_suppresses_a_brief_violation_and_names_the_version_at_which_a_lasting_one_began() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({"alarm_delay_ms": 2_000}));
    session.apply_all(json!([
        switch("L1", 0.0),
        switch("L1", 10.0),
        switch("L2", 0.0),
        demand(110.0)
    ]));

    let list = session.get("/alarms?wait_ms=120000");
    assert_eq!(
        Vec::from_iter(list["alarms"].as_array().unwrap().iter().map(summary)),
        ["3: L1 100.00 violated"]
    );
}

#[test]
fn reader_that_has_fallen_behind_the_log_learns_how_many_alarms_it_has_missed() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({}));
    for _ in 0..3 {
        session.apply_all(excursions(1_700));
    }
    assert_eq!(session.get("/alarms?after=10200")["last_id"], 10_200);

    // The log has 10,000 places, and four more for the one output that has been violated.
    let page = session.get("/alarms?after=150&limit=2");
    assert_eq!(
        [&page["missed"], &page["alarms"][0]["id"], &page["alarms"][1]["id"]],
        [46, 197, 198]
    );
    assert_eq!(page["alarms"].as_array().unwrap().len(), 2);
    assert_eq!(session.get("/alarms?after=196")["missed"], 0);
}

#[test]
fn invalid_requests_are_rejected() {
    let server = TestServer::start();
    let session = open_lines(server.address, json!({}));
    assert_eq!(problem_code(&session.get("/alarms?after=1&wait_ms=120000")), "invalid-request");
    assert_eq!(problem_code(&session.get("/stream?alarms_after=1")), "invalid-request");
    assert_eq!(problem_code(&session.get("/alarms?limit=1001")), "invalid-query");

    for options in [json!({"alarm_dead_band": -1}), json!({"alarm_versions": "some"})] {
        assert_eq!(
            post_json(server.address, "/api/v1/sessions", &two_lines(options).to_string()).status,
            422
        );
    }
    let other_rules = two_lines(json!({"alarm_delay_ms": 5})).to_string();
    assert_eq!(post_json(server.address, "/api/v1/sessions", &other_rules).status, 409);

    let once = Session::open(server.address, &json!({"matrix": [[1]], "vector": [1]}));
    assert_eq!(problem_code(&once.get("/alarms")), "not-live");
}

#[test]
fn holder_of_a_link_sees_the_alarms_but_not_their_sources() {
    let user = ApiKey::new("user", "power", "solve, change");
    let server = AuthServer::start(&[&user], UNLIMITED);
    let send = |line: &str, body: &str| server.request(line, Some(&user.header()), body).json();
    send("POST /api/v1/sessions", &two_lines(json!({})).to_string());
    let mut trip = switch("L1", 0.0);
    trip["source_node"] = json!("secret");
    trip["sequence"] = json!(1);
    send("POST /api/v1/sessions/grid/costs", &trip.to_string());
    let link = send("POST /api/v1/sessions/grid/link", "")["link"].take();

    let own = send("GET /api/v1/sessions/grid/alarms", "");
    let line = format!("GET /api/v1/sessions/grid/alarms?link={}", link.as_str().unwrap());
    let shared = server.request(&line, None, "").json();
    let summaries = [own, shared].map(|list| summary(&list["alarms"][0]));
    assert_eq!(summaries, ["secret: L2 100.00 violated", "1: L2 100.00 violated"]);
}
