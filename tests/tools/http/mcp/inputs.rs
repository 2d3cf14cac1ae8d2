//! Named inputs: declaring, setting and reading them, and the caveat about doubtful ones.

use serde_json::{Value, json};

use super::networks::{assert_flows, network};
use super::{Client, ROOT};
use crate::support::http::client::post_json;
use crate::support::http::mcp::{SOLVE, small_system};
use crate::support::http::server::TestServer;

/// Returns the manual's network with its inputs. `main` carries `5 + pump`, and `spur` `1 + pump`.
fn network_with_inputs() -> Value {
    let manual = include_str!("../../../../docs/server/mcp.md");
    let section = manual.split("## Inputs").nth(1).unwrap();
    let block = section.split("```").nth(1).unwrap().strip_prefix("json").unwrap();
    let mut arguments = network();
    arguments["inputs"] = serde_json::from_str::<Value>(block).unwrap()["inputs"].take();
    arguments
}

/// Returns the name, value and state of each input of a summary.
fn listed(summary: &Value) -> Value {
    let inputs = summary["inputs"].as_array().unwrap().iter();
    inputs.map(|input| json!([input["name"], input["value"], input["state"]])).collect()
}

#[test]
fn inputs_are_declared_set_added_removed_and_read() {
    let mut client = Client::stdio(ROOT);
    client.ok(SOLVE, network_with_inputs());
    let mut update = |mut edits: Value| {
        edits["session_id"] = json!("s");
        edits["entries"] = json!(["main"]);
        client.ok("update_session", edits)["solution"]["outputs"].take()
    };

    assert_flows(&update(json!({ "inputs": { "pump": 2 } })), &[("main", 7.0)]);
    assert_flows(&update(json!({ "inputs": { "pump": 2 } })), &[("main", 7.0)]);
    let solar = json!({ "name": "solar", "value": 3, "b": { "town": 0.5 } });
    assert_flows(&update(json!({ "add_inputs": [solar] })), &[("main", 5.5)]);
    assert_flows(&update(json!({ "remove_inputs": ["pump"] })), &[("main", 3.5)]);

    let all = client.ok("read_entries", json!({ "session_id": "s" }));
    assert_eq!(listed(&all), json!([["breaker", 1, "good"], ["solar", 3, "good"]]));
    let named = client.ok("read_entries", json!({ "session_id": "s", "inputs": ["solar"] }));
    assert_eq!(listed(&named), json!([["solar", 3, "good"]]));
    assert_eq!([&named["entries"], &named["doubtful_inputs"]], [&json!([]), &Value::Null]);
}

#[test]
fn cases_and_sensitivities_take_inputs() {
    let mut client = Client::stdio(ROOT);
    client.ok(SOLVE, network_with_inputs());

    let cases = json!([{ "inputs": { "pump": 4 } }]);
    let screened = client.ok("what_if", json!({ "session_id": "s", "cases": cases }));
    assert_flows(&screened["worst"][0]["values"], &[("main", 9.0)]);

    let text = client.text("sensitivities", json!({ "session_id": "s", "output": "main" }));
    assert!(text.contains("Per unit of an input: pump: 1"), "{text}");
}

#[test]
fn errors_in_inputs_suggest_a_name_and_apply_nothing() {
    let mut client = Client::stdio(ROOT);
    client.ok(SOLVE, network_with_inputs());

    let update = json!({ "session_id": "s", "inputs": { "breaker": 0, "pupm": 1 } });
    client.fails("update_session", update, &["`pupm`", "`pump`"]);
    client.fails("read_entries", json!({ "session_id": "s", "inputs": ["pupm"] }), &["`pump`"]);
    let too_many = json!({ "session_id": "s", "inputs": vec!["pump"; 51] });
    client.fails("read_entries", too_many, &["at most 50"]);
    assert_eq!(client.ok("read_entries", json!({ "session_id": "s" }))["system_version"], 0);
}

#[test]
fn results_say_that_they_rest_on_doubtful_inputs() {
    let server = TestServer::start();
    let mut client = Client::http(&server.url("/mcp"), "");
    let mut system = network_with_inputs();
    system["inputs"][0]["min_reporters"] = json!(2);
    assert_eq!(client.ok(SOLVE, system)["doubtful_inputs"], 1);

    let report = |agent: &str| {
        let body = json!({ "type": "cost_report", "node_id": agent, "inputs": { "pump": 2 } });
        let response = post_json(server.address, "/api/v1/sessions/s/costs", &body.to_string());
        assert_eq!(response.json()["status"], "accepted");
    };
    let calls = [
        ("read_entries", json!({ "session_id": "s", "entries": ["main"] })),
        ("update_session", json!({ "session_id": "s", "inputs": { "breaker": 1 } })),
        ("what_if", json!({ "session_id": "s" })),
        ("sensitivities", json!({ "session_id": "s", "output": "main" })),
    ];
    let assert_doubt = |client: &mut Client, is_doubtful: bool| {
        for (tool, arguments) in &calls {
            let result = client.call(tool, arguments.clone()).to_string();
            assert!(result.contains(r#""isError":false"#), "{result}");
            assert_eq!(result.contains("Doubtful inputs: 1."), is_doubtful, "{result}");
            assert_eq!(result.contains(r#""doubtful_inputs":1"#), is_doubtful, "{result}");
        }
    };

    report("north");
    assert_doubt(&mut client, true);
    let text = client.text("read_entries", json!({ "session_id": "s" }));
    assert!(text.contains("pump = 0, no quorum, active reporters: 1\nInput breaker"), "{text}");

    report("south");
    assert_doubt(&mut client, false);
}

#[test]
fn many_inputs_with_long_names_are_abridged() {
    let input = |number: usize| json!({ "name": format!("{number:0256}"), "b": { "0": 1 } });
    let inputs = Vec::from_iter((0..200).map(input));
    let mut client = Client::stdio(ROOT);
    client.ok(SOLVE, small_system(json!({ "session_id": "s", "inputs": inputs })));

    let summary = client.ok("read_entries", json!({ "session_id": "s" }));

    assert_eq!(summary["input_count"], 200);
    assert!((1..10).contains(&summary["inputs"].as_array().unwrap().len()), "{summary}");
}
