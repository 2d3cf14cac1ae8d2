//! Tests of the inputs that agents report: their votes, their quorums and their states.

use serde_json::{Value, json};
use weir_protocol::values::keys::SigningKey;

use crate::support::http::access::{ApiKey, AuthServer, UNLIMITED};
use crate::support::http::client::{get, post_json};
use crate::support::http::inputs::{input_report, plant};
use crate::support::http::networks::{Session, grid};
use crate::support::http::reports::{join, problem_summary, with_field, withdrawal};
use crate::support::http::server::TestServer;
use crate::support::wait::eventually;

#[track_caller]
fn report_load(session: &Session, agent: &str, load: f64) {
    session.apply("/costs", input_report(agent, json!({"load": load})));
}

#[test]
fn median_masks_a_faulty_agent_and_the_list_shows_it() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({})));
    for (agent, load) in [("south", 4.5), ("north", 4.0), ("faulty", 1e6)] {
        let report = input_report(agent, json!({"load": load}));
        session.apply("/costs", with_field(report, "timestamp", 1_000));
    }
    let costs = json!({"indices": [0], "values": [7]});
    let entry = json!({"type": "cost_report", "node_id": "west", "local_costs": costs});
    session.apply("/costs", with_field(entry, "timestamp", 2_000));

    session.assert_solution(&[11.5, 0.0]);
    let reporter = |agent, value: f64| json!({"node_id": agent, "value": value, "silent": false});
    let expected = [
        json!({
            "name": "load", "value": 4.5, "time": "1970-01-01T00:00:01.000Z", "state": "good",
            "reporters": [reporter("faulty", 1e6), reporter("north", 4.0), reporter("south", 4.5)],
        }),
        json!({"name": "solar", "value": 0.0, "state": "good", "reporters": []}),
        json!({
            "name": "b[0]", "value": 7.0, "time": "1970-01-01T00:00:02.000Z", "state": "good",
            "reporters": [reporter("west", 7.0)],
        }),
    ];
    assert_eq!(session.inputs(""), expected);
}

#[test]
fn agents_vote_on_the_state_of_a_switch() {
    let server = TestServer::start();
    let inputs = json!([{"name": "switch", "edges": ["L1"], "min_reporters": 3}]);
    let session = Session::open(server.address, &with_field(grid(), "inputs", inputs));

    for (agent, state) in [("a", 0), ("faulty", 1)] {
        session.apply("/costs", input_report(agent, json!({"switch": state})));
    }
    session.assert_outputs(&[0.75, 0.25, 0.5, 0.0625]);
    session.apply("/costs", input_report("b", json!({"switch": 0})));
    session.assert_outputs(&[0.0, 1.0, 0.5, 0.25]);
}

#[test]
fn explicit_quorum_protects_a_cold_start() {
    let server = TestServer::start();
    let mut system = plant(json!({"min_reporters": 3}));
    system["inputs"][1]["min_reporters"] = json!(1);
    let session = Session::open(server.address, &system);
    assert_eq!(session.reading("solar"), json!([0.0, "no_quorum"]));

    session.apply("/costs", input_report("faulty", json!({"load": 1e6, "solar": 2})));
    report_load(&session, "north", 4.0);
    session.assert_solution(&[1.0, 4.0]);
    let doubtful = session.inputs("?state=doubtful");
    let fields = ["name", "value", "state", "time", "min_reporters"];
    let fields = fields.map(|field| doubtful[0][field].clone());
    assert_eq!((doubtful.len(), json!(fields)), (1, json!(["load", 0.0, "no_quorum", null, 3])));

    report_load(&session, "south", 5.0);
    session.assert_solution(&[6.0, 4.0]);
    assert_eq!(session.inputs("?state=doubtful"), Vec::<Value>::new());
}

#[test]
fn input_becomes_stale_and_needs_its_quorum_again() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({})));
    let mortal =
        |agent| with_field(input_report(agent, json!({"load": 3})), "time_to_live_ms", 500);
    session.update(["a", "b", "faulty"].map(mortal).into());

    eventually("all agents expire", || {
        (session.inputs("")[0]["reporters"] == json!([])).then_some(())
    });
    assert_eq!(session.reading("load"), json!([3.0, "stale"]));

    let report = |agent, load: f64| {
        let report = input_report(agent, json!({"load": load}));
        session.apply("/costs", with_field(report, "time_to_live_ms", 600_000));
    };
    report("faulty", 1e6);
    assert_eq!(session.reading("load"), json!([3.0, "no_quorum"]));
    report("a", 4.0);
    report("b", 4.0);
    assert_eq!(session.reading("load"), json!([4.0, "good"]));
    session.assert_solution(&[5.0, 0.0]);
}

#[test]
fn every_result_counts_the_doubtful_inputs() {
    let server = TestServer::start();
    let inputs = json!([{"name": "load", "b": {"south": -1}, "min_reporters": 1}]);
    let session = Session::open(server.address, &with_field(grid(), "inputs", inputs));
    let counts = || {
        let what_if = json!({"cases": [{}]}).to_string();
        let what_if = post_json(server.address, &format!("{}/what-if", session.1), &what_if);
        let mut watch = get(server.address, &format!("{}/stream?outputs=G", session.1)).frames();
        let entries = json!({"session_id": session.id(), "entries": [0]}).to_string();
        let results = [
            session.get(""),
            session.get("/solution"),
            session.get("/outputs"),
            session.post("/sensitivities", &json!({"output": "G"})),
            post_json(server.address, "/api/v1/entries", &entries).json(),
            what_if.frames().next().unwrap(),
            watch.find(|frame| frame["type"] == "outputs").unwrap(),
        ];
        results.map(|result| result.get("doubtful_inputs").and_then(Value::as_u64))
    };

    assert_eq!(counts(), [Some(1); 7]);
    report_load(&session, "meter", 0.25);
    assert_eq!(counts(), [None; 7]);
}

#[test]
fn clients_cannot_set_or_remove_an_input_until_its_agents_withdraw() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({})));
    report_load(&session, "meter", 3.0);

    let refused = session.post("/inputs", &json!({"load": 9, "solar": 9}));
    assert_eq!(problem_summary(&refused), "409 reported-costs ");
    let refused = session.update(json!({"remove_inputs": ["load"]}));
    assert_eq!(refused["type"], "/problems/reported-costs");
    session.apply("/costs", json!({"add_inputs": [{"name": "load", "b": {"0": 2}}]}));
    session.assert_solution(&[7.0, 0.0]);

    session.apply("/costs", withdrawal("meter"));
    session.apply("/inputs", json!({"load": 9}));
    session.assert_solution(&[19.0, 0.0]);
}

#[test]
fn late_report_sets_only_the_inputs_without_a_newer_value() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({})));
    let at = |time: u32, values| with_field(input_report("rtu", values), "timestamp", time);
    session.apply("/costs", at(2_000, json!({"load": 5})));

    assert_eq!(session.apply("/costs", at(1_000, json!({"load": 9, "solar": 3})))["superseded"], 1);
    let unknown = session.update(at(3_000, json!({"load": 1, "wind": 1})));
    assert_eq!(problem_summary(&unknown), "422 unknown-name /inputs");
    session.assert_solution(&[6.0, 6.0]);
}

#[test]
fn signature_covers_the_names_and_values_of_inputs() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({})));
    join(server.address, "meter", 1);

    // The layout of the manual.
    let id = u128::from_str_radix(&session.id().replace('-', ""), 16).unwrap();
    let message = [
        &b"weir cost report 1"[..],
        &id.to_be_bytes(),
        &1_000_i64.to_le_bytes(),
        &1_f64.to_le_bytes(),
        &[4],
        &0_u32.to_le_bytes(),
        &1_u32.to_le_bytes(),
        &4_u32.to_le_bytes(),
        b"load",
        &3_f64.to_le_bytes(),
        b"meter",
    ];
    let signature = SigningKey::from_secret([1; 32]).sign(&message.concat());
    let signed = |values| {
        let report = with_field(input_report("meter", values), "timestamp", 1);
        with_field(with_field(report, "session_id", session.id()), "signature", json!(signature))
    };

    for forged in [json!({"load": 4}), json!({"solar": 3}), json!({"load": 3, "solar": 0})] {
        let problem = session.update(signed(forged));
        assert_eq!(problem_summary(&problem), "403 invalid-signature /signature");
    }
    session.apply("/costs", signed(json!({"load": 3})));
    session.assert_solution(&[4.0, 0.0]);
}

#[test]
fn holder_of_a_link_sees_the_inputs_but_not_their_reporters() {
    let user = ApiKey::new("user", "grid", "solve, change");
    let server = AuthServer::start(&[&user], UNLIMITED);
    let post = |path: &str, body: &str| {
        server.request(&format!("POST /api/v1/sessions{path}"), Some(&user.header()), body).json()
    };
    post("", &plant(json!({"session_id": "s"})).to_string());
    post("/s/costs", &input_report("secret-meter", json!({"load": 3})).to_string());
    let link = post("/s/link", "")["link"].take();
    let path = format!("/api/v1/sessions/s/inputs?link={}", link.as_str().unwrap());

    let load = server.request(&format!("GET {path}"), None, "").json()["inputs"][0].take();
    assert_eq!([&load["value"], &load["reporters"]], [&json!(3.0), &json!([])]);
    let refused = server.request(&format!("POST {path}"), None, r#"{"solar": 1}"#);
    assert!([401, 403].contains(&refused.status), "{}", refused.status);
}

#[test]
fn agent_cannot_report_what_would_block_the_others() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({})));
    let definitions =
        json!([{"name": "load", "b": {"0": 1e20}}, {"name": "state", "binary": true}]);
    session.apply("/costs", json!({"add_inputs": definitions}));
    let report =
        |inputs| session.update(json!({"type": "cost_report", "node_id": "a", "inputs": inputs}));

    assert_eq!(report(json!({"load": 1e20}))["status"], 422);
    assert_eq!(report(json!({"state": 2}))["status"], 422);
    assert_eq!(report(json!({"load": 1, "state": 1}))["status"], "accepted");
}

#[test]
fn higher_quorum_in_a_new_definition_holds_at_once() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({})));
    session.apply("/costs", json!({"type": "cost_report", "node_id": "a", "inputs": {"load": 5}}));

    session.apply("/costs", json!({"add_inputs": [{"name": "load", "min_reporters": 3}]}));

    assert_eq!(session.inputs("?names=load")[0]["state"], "no_quorum");
}

#[test]
fn input_is_doubtful_while_it_differs_from_its_expected_value() {
    let server = TestServer::start();
    let mut system = plant(json!({}));
    system["inputs"][0]["expected"] = json!(0);
    let session = Session::open(server.address, &system);
    let doubtful_inputs = || session.get("/solution")["doubtful_inputs"].clone();
    assert_eq!(doubtful_inputs(), Value::Null);

    session.apply("/inputs", json!({"load": 5, "solar": 1}));
    assert_eq!(
        (session.reading("load"), doubtful_inputs()),
        (json!([5.0, "unexpected"]), json!(1))
    );
    session.assert_solution(&[6.0, 2.0]);

    // Two agents that contradict each other are a second reason to doubt the same input.
    for (agent, value) in [("north", 4), ("south", 900)] {
        session.apply("/costs", input_report(agent, json!({"load": value})));
    }
    assert_eq!(doubtful_inputs(), 1);

    session.apply("/costs", input_report("south", json!({"load": 4})));
    session
        .apply("/costs", json!({"add_inputs": [{"name": "load", "b": {"0": 1}, "expected": 4}]}));
    assert_eq!((session.reading("load"), doubtful_inputs()), (json!([4.0, "good"]), Value::Null));
}

#[test]
fn report_of_an_input_with_a_timestamp_in_seconds_is_rejected() {
    let server = TestServer::start();
    let session = Session::open(server.address, &plant(json!({})));
    let report = with_field(input_report("north", json!({"load": 1})), "timestamp", 1_750_000_000);
    assert_eq!(session.post("/costs", &report)["errors"][0]["pointer"], "/timestamp");
}
