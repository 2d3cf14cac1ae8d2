//! Flows by name, edges and injections as lists of objects, and numbers in text.

use serde_json::{Value, json};

use super::{Client, ROOT, values};
use crate::support::http::mcp::{SOLVE, small_system};
use crate::support::http::server::TestServer;

/// Returns the manual's network as the session `s`. `main` carries 5, and `spur` 1.
pub(super) fn network() -> Value {
    let manual = include_str!("../../../../docs/server/mcp.md");
    let section = manual.split("## Networks").nth(1).unwrap();
    let block = section.split("```").nth(1).unwrap().strip_prefix("json").unwrap();
    let mut arguments: Value = serde_json::from_str(block).unwrap();
    arguments["session_id"] = json!("s");
    arguments
}

#[track_caller]
pub(super) fn assert_flows(outputs: &Value, expected: &[(&str, f64)]) {
    assert_eq!(outputs.as_array().map(Vec::len), Some(expected.len()), "{outputs}");
    for (index, &(name, flow)) in expected.iter().enumerate() {
        let error = outputs[index]["value"].as_f64().unwrap() - flow;
        assert!(outputs[index]["name"] == name && error.abs() < 1e-6, "{outputs}");
    }
}

#[test]
fn flow_is_shown_on_opening_and_read_by_name() {
    let mut client = Client::stdio(ROOT);
    for (name, real_time) in [("live", true), ("once", false)] {
        let system = json!({
            "session_id": name, "labels": ["plant", "town"], "vector": [0, -5], "ground": ["plant"],
            "edges": { "name": ["main"], "from": ["plant"], "to": ["town"], "weight": [2], "limit": [8] },
            "stream_options": { "real_time": real_time },
        });
        let text = client.text(SOLVE, system);
        assert!(text.contains("main = 5 ± ") && text.contains("loading 62.5%"), "{text}");
        let read = client.ok("read_entries", json!({ "session_id": name, "entries": ["main"] }));
        assert_flows(&read["outputs"], &[("main", 5.0)]);
        assert_eq!(read["entries"], json!([]));
    }
}

#[test]
fn entries_mix_labels_with_names_and_a_label_takes_precedence() {
    let mut client = Client::stdio(ROOT);
    let mut system = network();
    system["edges"][1]["name"] = json!("farm");
    system["outputs"] = json!([{ "name": "drop", "indices": ["town"], "values": [-1] }]);
    system["entries"] = json!(["drop", "farm", "main", 0]);
    let opened = client.ok(SOLVE, system);
    assert_flows(&opened["outputs"], &[("drop", 2.5), ("main", 5.0)]);
    assert_eq!([0, 1].map(|place| &opened["entries"][place]["label"]), ["farm", "plant"]);
    let read = client.ok("read_entries", json!({ "session_id": "s", "outputs": ["farm"] }));
    assert_flows(&read["outputs"], &[("farm", 1.0)]);
    client.ok("read_entries", json!({ "session_id": "s", "entries": vec!["main"; 50] }));
    for (entries, parts) in [
        (json!(["drop", "town", "mian"]), ["/entries/2", "`main`"]),
        (json!(["twon"]), ["/entries/0", "`town`"]),
        (json!(vec!["main"; 51]), ["/entries/50", "at most 50"]),
    ] {
        client.fails("read_entries", json!({ "session_id": "s", "entries": entries }), &parts);
    }
}

#[test]
fn main_flows_are_the_violated_then_the_most_loaded_then_the_largest() {
    let edge = |weight: u32| json!({ "from": "a", "to": null, "weight": weight });
    let mut edges = Vec::from_iter((0..100).map(edge));
    edges[1]["min"] = json!(2);
    edges[2]["limit"] = json!(4);
    edges[3]["limit"] = json!(30);
    edges[4]["limit"] = json!(2);
    let inject = json!([{ "node": "a", "amount": 5_000 }, { "node": "a", "amount": -50 }]);
    let mut client = Client::stdio(ROOT);
    let opened = client.ok(SOLVE, json!({ "session_id": "s", "edges": edges, "inject": inject }));
    let names = ["4", "1", "2", "3", "99", "98", "97", "96", "95", "94"];
    for summary in [opened, client.ok("read_entries", json!({ "session_id": "s" }))] {
        assert_flows(&summary["outputs"], &names.map(|name| (name, name.parse::<f64>().unwrap())));
        assert_eq!([&summary["output_count"], &summary["violated"]], [100, 2]);
    }
}

#[test]
fn updates_and_cases_take_lists_over_http() {
    let server = TestServer::start();
    let mut client = Client::http(&server.url("/mcp"), "");
    let arguments = &client.tools[0]["inputSchema"]["properties"];
    assert!(arguments["ground"].is_object());
    assert_eq!(arguments["inject"]["items"]["required"], json!(["node", "amount"]));
    assert_eq!(
        arguments["edges"]["anyOf"][0]["items"]["required"],
        json!(["from", "to", "weight"])
    );
    client.ok(SOLVE, network());
    let mut edits = json!({
        "add_edges": [{ "from": "plant", "to": "town", "weight": 2, "shift": 1, "offset": 4 }],
        "delta_costs": [{ "node": "farm", "amount": -3 }],
    });
    let query = json!({ "session_id": "s", "cases": [edits], "report": { "outputs": ["main"] } });
    assert_flows(&client.ok("what_if", query)["worst"][0]["values"], &[("main", 3.0)]);
    edits["session_id"] = json!("s");
    edits["entries"] = json!(["main", "plant-town"]);
    let updated = client.ok("update_session", edits);
    assert_flows(&updated["solution"]["outputs"], &[("main", 3.0), ("plant-town", 5.0)]);
}

#[test]
fn update_sets_limits_and_adds_a_grounded_node() {
    let mut client = Client::stdio(ROOT);
    client.ok(SOLVE, network());

    // The new edge has the weight of `main`, but starts 0.5 lower, so it carries 1 less of the 5.
    let edits = json!({
        "session_id": "s",
        "add_nodes": ["reserve"],
        "ground": [{ "node": "reserve", "potential": -0.5 }],
        "add_edges": [{ "name": "spare", "from": "reserve", "to": "town", "weight": 2 }],
        "limits": [{ "output": "main", "limit": 2 }],
    });
    let updated = client.ok("update_session", edits);

    assert_flows(&updated["violations"], &[("main", 3.0)]);
}

#[test]
fn retry_that_selects_a_removed_edge_reports_that_the_update_was_applied() {
    let mut client = Client::stdio(ROOT);
    client.ok(SOLVE, network());
    let edits = json!({
        "session_id": "s", "update_id": "once", "remove_nodes": ["farm"], "entries": ["spur"],
    });

    client.fails("update_session", edits.clone(), &["was applied as version 1", "spur"]);
    client.fails("update_session", edits, &["had already been applied", "spur"]);
}

#[test]
fn update_that_reconnects_an_island_returns_its_flow() {
    let mut client = Client::stdio(ROOT);
    client.ok(SOLVE, network());
    let update = |weight: u32| {
        let edits = json!([{ "edge": "spur", "weight": weight }]);
        json!({ "session_id": "s", "edge_updates": edits, "entries": ["spur"] })
    };
    client.call("update_session", update(0));
    assert_flows(&client.ok("update_session", update(1))["solution"]["outputs"], &[("spur", 1.0)]);
}

#[test]
fn errors_in_a_network_point_to_the_item() {
    let mut client = Client::stdio(ROOT);
    let both_limits = json!({ "from": "town", "to": "farm", "weight": 1, "limit": 1, "max": 1 });
    for (pointer, value, parts) in [
        ("/edges/1/weight", json!("x"), &["/edges/1/weight"][..]),
        ("/edges/1", json!({ "from": "farm", "weight": 1 }), &["/edges/1/to"]),
        ("/edges/1", json!({ "from": "a", "to": "b", "wieght": 1 }), &["/edges/1/wieght"]),
        ("/edges/1", both_limits, &["/edges/1/limit"]),
        ("/edges/1/name", json!("main"), &["edges[1]", "unique"]),
        ("/edges/1/from", json!(7), &["edges[1]", "`labels`"]),
        ("/inject/1", json!("farm=1"), &["/inject/1", "object"]),
        ("/inject/1/node", json!("fram"), &["/inject/1/node", "`farm`"]),
        ("/inject/1/amount", json!(1e308), &["/inject/1/amount"]),
    ] {
        let mut system = network();
        *system.pointer_mut(pointer).unwrap() = value;
        client.fails(SOLVE, system, parts);
    }
    client.fails(SOLVE, small_system(json!({ "inject": [] })), &["either `vector` or `inject`"]);
}

#[test]
fn errors_in_edits_point_to_the_item_and_apply_nothing() {
    let mut client = Client::stdio(ROOT);
    client.ok(SOLVE, network());
    let edge = |node: &str| json!({ "from": "plant", "to": node, "weight": 1 });
    let load = |node: &str| json!({ "node": node, "amount": 1 });
    for (mut edits, item) in [
        (json!({ "add_edges": [edge("town"), edge("fram")] }), "add_edges[1]"),
        (json!({ "delta_costs": [load("town"), load("fram")] }), "/delta_costs/1"),
    ] {
        let text = client.text("what_if", json!({ "session_id": "s", "cases": [edits] }));
        assert!(text.contains(item), "{text}");
        edits["session_id"] = json!("s");
        client.fails("update_session", edits, &[item, "`farm`"]);
    }
    let update = json!({ "session_id": "s", "delta_costs": [load("town")], "entries": ["mian"] });
    client.fails("update_session", update, &["/entries/0"]);
    assert_eq!(client.ok("read_entries", json!({ "session_id": "s" }))["system_version"], 0);
}

#[test]
fn text_is_rounded_and_structured_content_is_not() {
    let mut client = Client::stdio(ROOT);
    let system = json!({ "matrix": [[1]], "vector": [0.1 + 0.2] });
    assert_eq!(values(&client.ok(SOLVE, system.clone())), [0.1 + 0.2]);
    client.ok(SOLVE, network());
    let options = json!({ "max_iterations": 1, "auto_correction": false });
    let unsolved = small_system(json!({ "method": "jacobi", "options": options }));
    for (tool, arguments, part) in [
        (SOLVE, system, "x[0] = 0.3\n"),
        (SOLVE, unsolved, "residual norm"),
        ("sensitivities", json!({ "session_id": "s", "output": "main" }), "b[town]: -1"),
        ("what_if", json!({ "session_id": "s" }), "imbalance -5"),
        ("solver_verification", json!({ "session_id": "s" }), "residual norm"),
    ] {
        let result = client.call(tool, arguments);
        let text = result["content"][0]["text"].as_str().unwrap();
        let mut words =
            text.split([' ', '\n', ',', ';', ')']).map(|word| word.trim_end_matches('.'));
        let has_needless_exponent = words.any(|word| word.ends_with("e0") || word.ends_with("e-1"));
        assert!(text.contains(part) && !has_needless_exponent, "{text}");
    }
}
