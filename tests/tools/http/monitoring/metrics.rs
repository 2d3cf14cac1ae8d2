//! Compares the metrics of one server with its clients' own counts.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{check_with_promtool, send_lines};
use crate::support::http::access::problem_code;
use crate::support::http::alarms::two_lines;
use crate::support::http::client::{get, post_json};
use crate::support::http::monitoring::{Scrape, await_metric, open, start};
use crate::support::http::networks::Session;
use crate::support::http::websocket::client::Socket;

/// Returns update `number` of a series in which some are retries and some are invalid.
fn mixed_update(number: u64) -> Value {
    let (sequence, index) = match number % 20 {
        7 => (number - 1, 0),
        13 => (number, 99),
        17 => return json!({ "delta_costs": "none" }),
        _ => (number, 0),
    };
    let costs = json!({ "indices": [index], "values": [1] });
    json!({ "source_node": "meter", "sequence": sequence, "delta_costs": costs })
}

#[test]
fn counters_equal_the_acknowledgements_of_100_000_updates_over_every_transport() {
    let server = start("", &[]);
    let address = server.address;
    let session = open(server.address, "grid");
    let mut updates = (1..=100_000).map(mixed_update);
    let mut replies = vec![];
    let post = |body: Value| post_json(address, &format!("{session}/costs"), &body.to_string());
    replies.extend(updates.by_ref().take(200).map(|update| post(update).json()));
    let mut socket = Socket::open(address);
    for mut update in updates.by_ref().take(200) {
        update["type"] = json!("cost_update");
        update["session_id"] = json!("grid");
        socket.send_json(&update);
        replies.push(socket.json());
    }
    let array = post(updates.by_ref().take(9_600).collect()).json();
    replies.extend(array["results"].as_array().unwrap().clone());
    for lines in Vec::from_iter(updates.map(|update| update.to_string())).chunks(1_000) {
        replies.extend(send_lines(address, &session, lines));
    }

    let mut expected = BTreeMap::<String, f64>::new();
    for reply in &replies {
        let problem = if reply["status"].is_number() { reply } else { &reply["problem"] };
        let series = match reply["status"].as_str() {
            Some(status @ ("accepted" | "duplicate")) => format!("weir_updates_{status}_total"),
            _ if problem.is_null() => panic!("{reply}"),
            _ => format!("weir_updates_rejected_total{{reason=\"{}\"}}", problem_code(problem)),
        };
        *expected.entry(series).or_default() += 1.0;
    }
    assert_eq!((replies.len(), expected["weir_updates_accepted_total"]), (100_000, 85_000.0));
    await_metric(address, "weir_cost_propagation_duration_seconds_count", 85_000.0);
    let scrape = Scrape::of(address);
    for (series, count) in expected.iter() {
        assert_eq!(scrape.sum(series), *count, "{series}");
    }
    assert_eq!(scrape.sum("weir_updates_rejected_total"), 10_000.0);
    assert_eq!(scrape.sum("weir_updates_applied_total"), 85_000.0);
    let requests = r#"weir_http_requests_total{method="POST",route="/api/v1/sessions/{id}/costs""#;
    assert_eq!(scrape.sum(requests), 200.0 + 1.0 + 90.0);
    assert_eq!(scrape.sum("weir_oldest_unsettled_update_age_seconds"), 0.0);
    check_with_promtool(&get(address, "/metrics").text());
}

#[test]
fn promtool_accepts_the_outputs_of_a_session_with_any_name() {
    let server = start("", &[]);
    let mut system = two_lines(json!({}));
    system["edges"]["name"][0] = json!("a \"b\" \\ {c}");
    Session::open(server.address, &system);

    let text = get(server.address, "/api/v1/sessions/grid/metrics").text();
    assert_eq!(text.lines().filter(|line| line.starts_with("weir_output_value{")).count(), 2);
    check_with_promtool(&text);
}
