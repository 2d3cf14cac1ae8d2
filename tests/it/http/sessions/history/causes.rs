//! Tests of the causes of an alarm, and of any change of an output.

use serde_json::{Value, json};

use super::Server;
use crate::support::http::access::problem_code;
use crate::support::http::alarms::{demand, switch, two_lines};
use crate::support::http::history::RecordedLines;
use crate::support::http::networks::Session;

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or_else(|| panic!("{value}"))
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
        for mut update in [switch("L1", 0.0), demand(120.0), json!({"inputs": {"mill": 7}})] {
            update["source_node"] = json!(source);
            session.apply("/costs", update);
        }
    }

    let expected = ["first: L1 50.00", "first: b[town] 20.00", "first: mill 7.00"];
    assert_eq!(summaries(&session.get("/causes?output=L2&since=0")), expected);
}
