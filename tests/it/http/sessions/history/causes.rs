//! Tests of the causes of an alarm, and of any change of an output.

use serde_json::{Value, json};

use super::Server;
use crate::support::http::access::problem_code;
use crate::support::http::alarms::{demand, open_lines, switch, two_lines};
use crate::support::http::history::RecordedLines;
use crate::support::http::networks::Session;

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or_else(|| panic!("{value}"))
}

fn from(source: &str, mut update: Value) -> Value {
    update["source_node"] = json!(source);
    update
}

/// Summarizes each cause as its source, its name and the size of its contribution.
fn summaries(response: &Value) -> Vec<String> {
    let summary = |cause: &Value| {
        format!(
            "{}: {} {:.2}",
            cause["source"],
            cause["name"],
            number(&cause["contribution"]).abs()
        )
        .replace('"', "")
    };
    response["causes"]
        .as_array()
        .unwrap_or_else(|| panic!("{response}"))
        .iter()
        .map(summary)
        .collect()
}

#[test]
fn causes_of_an_alarm_are_ranked_and_name_their_senders() {
    let server = Server::start();
    let mut system = two_lines(json!({"history": "1h"}));
    system["inputs"] =
        json!([{"name": "mill", "b": {"town": -1}}, {"name": "solar", "b": {"town": 1}}]);
    let session = Session::open(server.process.address, &system);
    let mut trip = switch("L1", 0.0);
    trip["source_node"] = json!("breaker");
    session.apply_all(json!([
        {"inputs": {"solar": 4}, "source_node": "roof"},
        {"inputs": {"mill": 70}, "source_node": "meter"},
        {"inputs": {"mill": 0, "solar": 0}},
        trip,
    ]));
    assert_eq!(session.alarm_summaries()[0], "meter: L1 83.00 violated");

    assert_eq!(summaries(&session.get("/causes?alarm=1")), ["meter: mill 35.00"]);
    assert_eq!(
        summaries(&session.get("/causes?alarm=1&since=0")),
        ["meter: mill 35.00", "roof: solar 2.00"]
    );
    assert_eq!(summaries(&session.get("/causes?output=L2")), ["breaker: L1 50.00"]);

    let cut = session.get("/causes?alarm=1&since=0&limit=1");
    assert_eq!((summaries(&cut).len(), &cut["omitted"]), (1, &json!(1)));
    assert!((number(&cut["omitted_contribution"]).abs() - 2.0).abs() < 1e-5, "{cut}");
}

#[test]
fn contributions_add_up_to_the_change_between_any_versions() {
    let server = Server::start();
    let mut lines = RecordedLines::open(server.process.address, 7);
    lines.update(20);
    lines.replace();
    lines.update(20);

    for (since, at) in (0..40).step_by(3).flat_map(|since| [(since, since + 2), (since, 41)]) {
        let response = lines.session.get(&format!("/causes?output=L2&since={since}&at={at}"));
        let flow =
            |at| number(&lines.session.get(&format!("/outputs?at={at}"))["outputs"][1]["value"]);
        let causes = response["causes"].as_array().unwrap_or_else(|| panic!("{response}"));
        let sum: f64 = causes.iter().map(|cause| number(&cause["contribution"])).sum();
        let bound = number(&response["error_bound"]);
        assert!(bound < 1e-3 && (flow(at) - flow(since) - sum).abs() <= bound + 1e-9, "{response}");
    }
}

#[test]
fn question_without_an_answer_is_refused() {
    let server = Server::start();
    let mut lines = RecordedLines::open(server.process.address, 8);
    lines.update(2);
    for (query, expected) in [
        ("output=L3", "unknown-name"),
        ("output=L2&since=2&at=1", "invalid-query"),
        ("output=L2&alarm=1", "invalid-query"),
        ("", "invalid-query"),
    ] {
        assert_eq!(
            problem_code(&lines.session.get(&format!("/causes?{query}"))),
            expected,
            "{query}"
        );
    }
}

#[test]
fn update_that_repeats_a_value_is_not_its_cause() {
    let server = Server::start();
    let mut system = two_lines(json!({"history": "1h"}));
    system["inputs"] = json!([{"name": "mill", "b": {"town": -1}}]);
    let session = Session::open(server.process.address, &system);
    for source in ["first", "repeated"] {
        for update in [switch("L1", 0.0), demand(120.0), json!({"inputs": {"mill": 7}})] {
            session.apply("/costs", from(source, update));
        }
    }

    let expected = ["first: L1 50.00", "first: b[town] 20.00", "first: mill 7.00"];
    assert_eq!(summaries(&session.get("/causes?output=L2&since=0")), expected);
}

#[test]
fn replacement_is_the_cause_only_of_what_it_changes() {
    let server = Server::start();
    let session = open_lines(server.process.address, json!({"history": "1h"}));
    let rise = json!({"delta_costs": {"indices": ["town"], "values": [-20]}});
    session.apply("/costs", from("meter", rise));

    let mut system = two_lines(json!({}));
    system.as_object_mut().unwrap().remove("options");
    system["vector"][1] = json!(-120);
    system["edges"]["weight"][0] = json!(30);
    for version in [2, 3] {
        assert_eq!(session.put("/system", system.clone())["system_version"], version);
    }

    let causes = session.get("/causes?output=L2&since=0")["causes"].take();
    let origin = |cause: &Value| json!([cause["name"], cause["system_version"]]);
    let origins = Value::from_iter(causes.as_array().unwrap().iter().map(origin));
    assert_eq!(origins, json!([["L1", 2], ["b[town]", 1]]));
}

#[test]
fn replacement_that_adds_or_drops_labels_is_no_cause() {
    let unlabeled = json!({
        "vector": [0, -100], "ground": [0],
        "edges": {"name": ["L1", "L2"], "from": [0, 0], "to": [1, 1], "weight": [10, 10]},
    });
    let mut labeled = unlabeled.clone();
    labeled["labels"] = json!(["plant", "town"]);

    for (mut first, mut second, entry) in
        [(unlabeled.clone(), labeled.clone(), "b[town]"), (labeled, unlabeled, "b[1]")]
    {
        let server = Server::start();
        first["options"] = json!({"live": true, "history": "1h"});
        let session = Session::open(server.process.address, &first);
        let rise = json!({"set_costs": {"indices": [1], "values": [-120]}});
        session.apply("/costs", from("meter", rise));
        session.apply("/costs", from("breaker", switch("L1", 30.0)));

        second["vector"][1] = json!(-120);
        second["edges"]["weight"][0] = json!(30);
        assert_eq!(session.put("/system", second)["system_version"], 3);

        let causes = session.get("/causes?output=L2&since=0");
        assert_eq!(summaries(&causes), ["breaker: L1 25.00", &format!("meter: {entry} 5.00")]);
    }
}

#[test]
fn side_effect_of_a_removal_has_its_source() {
    let server = Server::start();
    let session = open_lines(server.process.address, json!({"history": "1h"}));
    let growth = json!({
        "add_nodes": ["farm"],
        "add_edges": {"name": ["L3"], "from": ["town"], "to": ["farm"], "weight": [1], "limit": [5]},
        "set_costs": {"indices": ["farm"], "values": [-8]},
    });
    session.apply("/costs", from("builder", growth));
    session.apply("/costs", from("wrecker", json!({"remove_nodes": ["farm"]})));

    assert_eq!(summaries(&session.get("/causes?output=L2")), ["wrecker: L3 4.00"]);
    // The alarms of an edge begin and end with it.
    assert_eq!(summaries(&session.get("/causes?alarm=1"))[0], "builder: b[farm] 8.00");
    let last = session.alarms().len();
    assert_eq!(summaries(&session.get(&format!("/causes?alarm={last}"))), ["wrecker: L3 8.00"]);
}

#[test]
fn cause_of_an_alarm_can_be_a_version_that_was_not_checked() {
    let server = Server::start();
    let options = json!({"history": "1h", "alarm_versions": "latest"});
    let session = open_lines(server.process.address, options);
    assert!(session.alarms().is_empty());
    session.apply_all([from("breaker", switch("L1", 0.0)), from("meter", demand(101.0))]);

    let expected = ["breaker: L1 50.00", "meter: b[town] 1.00"];
    assert_eq!(session.alarms()[0]["earliest_version"], 1);
    assert_eq!(summaries(&session.get("/causes?alarm=1")), expected);
}

#[test]
fn cause_of_a_delayed_alarm_survives_a_crash() {
    for later_updates in 0..2 {
        let mut server = Server::start();
        let options = json!({"history": "1h", "alarm_delay_ms": 3_600_000});
        let mut session = open_lines(server.process.address, options);
        session.apply("/costs", from("breaker", switch("L1", 0.0)));
        for _ in 0..later_updates {
            session.apply("/costs", from("meter", demand(101.0)));
        }
        server.crash_and_restart();
        session.0 = server.process.address;
        assert!(session.alarms().is_empty());
        session.change_options(json!({"alarm_delay_ms": 0}));

        let expected = ["breaker: L2 100.00 violated", "2: L2 101.00 violated"][later_updates];
        assert_eq!(session.alarm_summaries(), [expected]);
        assert_eq!(summaries(&session.get("/causes?alarm=1"))[0], "breaker: L1 50.00");
    }
}

#[test]
fn change_of_a_definition_is_named_instead_of_an_earlier_change_of_the_value() {
    let mill = |node: &str| json!({"name": "mill", "b": {node: -1}, "value": 7});
    let third_line = |from: &str, to: &str, weight: f64| json!({"name": ["L3"], "from": [from], "to": [to], "weight": [weight], "offset": [8]});
    let small_changes = json!({
        "inputs": {"heat": 1.001, "mill": 7},
        "edge_updates": [{"edge": "L3", "weight": 1.001}],
    });
    for (update, expected) in [
        (json!({"edge_updates": [{"edge": "L1", "shift": 8}]}), "planner: L1"),
        (json!({"add_inputs": [mill("plant")]}), "planner: mill"),
        (
            json!({"remove_edges": ["L3"], "add_edges": third_line("town", "plant", 1.001)}),
            "planner: L3",
        ),
    ] {
        let server = Server::start();
        let mut system = two_lines(json!({"history": "1h"}));
        system["inputs"] = json!([
            {"name": "heat", "edges": ["L1"], "value": 1},
            {"name": "mill", "b": {"town": -1}, "value": 6.999},
        ]);
        let session = Session::open(server.process.address, &system);
        session.apply("/costs", json!({"add_edges": third_line("plant", "town", 1.0)}));
        session.apply("/costs", from("meter", small_changes.clone()));
        session.apply("/costs", from("planner", update));

        let causes = summaries(&session.get("/causes?output=L2&since=1"));
        assert!(causes[0].starts_with(expected), "{causes:?}");
    }
}
