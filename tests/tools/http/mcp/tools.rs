//! The schemas, results and errors of the tools.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use serde_json::{Value, json};

use super::{Client, MAX_RESULT_CHARS, ROOT, values};
use crate::support::http::alarms::{excursions, summary, two_lines};
use crate::support::http::client::post_json;
use crate::support::http::mcp::{SOLVE, small_system};
use crate::support::http::server::TestServer;

const IDENTITY: &str = "%%MatrixMarket matrix coordinate real general\n2 2 2\n1 1 1\n2 2 1\n";

#[track_caller]
fn assert_solution(summary: &Value, expected: &[f64]) {
    let found = values(summary);
    let bound = summary["error_bound"]["absolute"].as_f64().unwrap();
    let is_close =
        found.iter().zip(expected).all(|(found, expected)| (found - expected).abs() <= bound);
    assert!(is_close && found.len() == expected.len() && bound < 1e-6, "{summary}");
}

/// Asserts that `schema` and all its subschemas are nonempty objects without a keyword such as
/// `$ref`.
fn check_schema(schema: &Value) {
    let keywords =
        schema.as_object().unwrap_or_else(|| panic!("the schema `{schema}` is not an object"));
    assert!(
        !keywords.is_empty() && !keywords.keys().any(|keyword| keyword.starts_with('$')),
        "{schema}"
    );

    let fields =
        schema["properties"].as_object().into_iter().flat_map(|properties| properties.values());
    let choices = ["anyOf", "oneOf", "allOf"]
        .into_iter()
        .filter_map(|keyword| schema[keyword].as_array())
        .flatten();
    let others = schema.get("additionalProperties").filter(|additional| **additional != false);

    for subschema in fields.chain(choices).chain(schema.get("items")).chain(others) {
        check_schema(subschema);
    }
}

#[test]
fn tools_have_a_stable_order_and_self_contained_schemas() {
    let tools = Client::stdio(ROOT).tools;
    let listed = Value::from_iter(
        tools.iter().map(|tool| json!([tool["name"], tool["annotations"]["readOnlyHint"]])),
    );
    let expected = json!([
        [SOLVE, false],
        ["solver_verification", true],
        ["analyze_matrix", true],
        ["update_session", false],
        ["read_entries", true],
        ["what_if", true],
        ["sensitivities", true],
        ["list_alarms", true],
        ["list_sessions", true],
        ["delete_session", false],
    ]);
    assert_eq!(listed, expected);

    for schema in tools.iter().flat_map(|tool| [&tool["inputSchema"], &tool["outputSchema"]]) {
        check_schema(schema);
        assert!(schema["type"] == "object" && schema["anyOf"].is_null(), "{schema}");
    }

    let size = json!(tools).to_string().chars().count();
    let envelope_chars = 200;
    assert!(size + envelope_chars <= MAX_RESULT_CHARS, "{size}");
}

#[test]
fn network_is_screened_and_updated_by_name() {
    let mut client = Client::stdio(ROOT);
    let mut grid = crate::support::http::what_if::grid();
    grid["session_id"] = "s".into();
    client.ok(SOLVE, grid);

    let screened = client.ok("what_if", json!({ "session_id": "s" }));
    assert_eq!(
        ["cases", "with_violations", "with_islands"].map(|field| &screened[field]),
        [6, 1, 2]
    );
    assert_eq!([0, 1, 2].map(|rank| &screened["worst"][rank]["name"]), ["spur", "G", "L1"]);

    let update = json!({ "session_id": "s", "edge_updates": [{ "edge": "L1", "weight": 0 }] });
    client.ok("update_session", update);
    let found = client.ok("sensitivities", json!({ "session_id": "s", "output": "L2" }));
    let flows = [&found["output"], &screened["worst"][2]["values"][0]];
    let [flow, predicted] = flows.map(|flow| flow["value"].as_f64().unwrap());
    assert!((flow - predicted).abs() < 1e-12 && found["b"][0]["unknown"] == "north", "{found}");

    let load =
        |amount: usize| json!({ "delta_costs": { "indices": ["town"], "values": [amount] } });
    let cases = Vec::from_iter((0..300).map(load));
    let many = json!({ "session_id": "s", "cases": cases, "report": { "outputs": "all" } });
    let screened = client.ok("what_if", many);
    assert!(screened.get("with_violations").is_none());
    assert_eq!(screened["base_undetermined"], 0);
    let worst = &screened["worst"];
    assert_eq!((&worst[0]["index"], worst.as_array().unwrap().len()), (&json!(299), 10));

    client.fails("sensitivities", json!({ "session_id": "s", "output": "spru" }), &["`spur`"]);
}

#[test]
fn latest_alarms_are_listed_and_earlier_ones_on_request() {
    let mut client = Client::stdio(ROOT);
    let mut grid = two_lines(json!({}));
    grid["options"] = json!({});
    grid["session_id"] = "s".into();
    client.ok(SOLVE, grid);
    for mut update in excursions(11).as_array().unwrap().clone() {
        update["session_id"] = "s".into();
        client.ok("update_session", update);
    }

    let first_of =
        |list: Value| (summary(&list["alarms"][0]), list["alarms"].as_array().unwrap().len());
    let latest = client.ok("list_alarms", json!({ "session_id": "s" }));
    assert_eq!(first_of(latest), ("3: L2 100.00 violated".to_owned(), 20));
    let earlier = client.ok("list_alarms", json!({ "session_id": "s", "after": 1 }));
    assert_eq!(first_of(earlier), ("2: L2 50.00 within".to_owned(), 20));
}

#[test]
fn session_is_solved_updated_analyzed_listed_and_deleted() {
    let mut client = Client::stdio(ROOT);
    let name = json!({ "session_id": "s" });
    assert_solution(
        &client.ok(SOLVE, small_system(json!({ "session_id": "s", "method": "cg" }))),
        &[1.0, 2.0],
    );
    assert_eq!(client.ok(SOLVE, name.clone())["method"], "cg");

    let delta = json!({ "indices": [0, 1], "values": [5, 4] });
    let update = json!({ "session_id": "s", "update_id": "once", "delta_costs": delta });
    for duplicate in [false, true] {
        let updated = client.ok("update_session", update.clone());
        assert_eq!(updated["duplicate"], duplicate);
        assert_solution(&updated["solution"], &[2.0, 3.0]);
    }

    let stiffer =
        json!({ "session_id": "s", "matrix_updates": [{ "row": 0, "col": 0, "new_value": 8 }] });
    assert_eq!(client.ok("update_session", stiffer)["system_version"], 2);
    assert_eq!(client.ok("analyze_matrix", name.clone())["norm_infinity"], 9.0);
    assert_eq!(
        client.ok("analyze_matrix", json!({ "matrix": [[1, 2], [0, 1]] }))["symmetry"]["values"],
        false
    );

    let stale = client.read_resource(&json!("weir://sessions/s/x?version=1"));
    assert!(stale["error"]["message"].as_str().unwrap().contains("now at version 2"), "{stale}");

    let once = json!({ "real_time": false, "verification_enabled": false });
    for number in 0..45 {
        client.ok(
            SOLVE,
            small_system(json!({ "session_id": format!("{number:064}"), "stream_options": once })),
        );
    }

    let first = client.ok("list_sessions", json!({}));
    let second = client.ok("list_sessions", json!({ "after": first["next"] }));
    assert_eq!([&first, &second].map(|page| page["sessions"].as_array().unwrap().len()), [40, 6]);

    client.ok("delete_session", name.clone());
    client.fails("read_entries", name, &["list_sessions"]);
}

#[test]
fn repeated_solve_fails_once_its_session_has_been_updated() {
    let mut client = Client::stdio(ROOT);
    let system = small_system(json!({ "session_id": "s" }));
    client.ok(SOLVE, system.clone());
    assert_eq!(client.ok(SOLVE, system.clone())["warnings"], json!([]));
    let change = json!({ "indices": [0], "values": [1] });
    client.ok("update_session", json!({ "session_id": "s", "delta_costs": change }));
    client.fails(SOLVE, system, &["has been updated", "`session_id`"]);
    assert_eq!(client.ok(SOLVE, json!({ "session_id": "s" }))["system_version"], 1);
}

#[test]
fn numbers_round_trip_to_the_last_bit() {
    let numbers =
        [0.1 + 0.2, 1.0 / 3.0, -2.225073858507201e-20, 1.7976931348623157e20, 9007199254740993.0];
    let server = TestServer::start();
    for mut client in [Client::stdio(ROOT), Client::http(&server.url("/mcp"), "")] {
        for number in numbers {
            let result = client.call(SOLVE, json!({ "matrix": [[1]], "vector": [number] }));
            assert_eq!(values(&result["structuredContent"]), [number]);
        }
    }
}

#[test]
fn bad_arguments_and_unsolvable_systems_are_results_that_explain() {
    let mut client = Client::stdio(ROOT);
    let few_iterations =
        json!({ "method": "jacobi", "options": { "max_iterations": 2, "auto_correction": false } });
    for (arguments, parts) in [
        (json!({}), &["no system", "`matrix` and `vector`"][..]),
        (json!({ "matrix": [[1]] }), &["/vector"]),
        (json!({ "matrix": [[1, 2]], "vector": [1] }), &["square"]),
        (json!({ "matrix": [["a"]], "vector": [1] }), &["/matrix/0/0"]),
        (
            json!({ "matrix": [[1, -1], [-1, 1]], "vector": [1, 0] }),
            &["singular", "x[", "solve again"],
        ),
        (small_system(json!({ "metod": "cg" })), &["`metod`", "`method`"]),
        (small_system(json!({ "method": "sor" })), &["sor", "gauss_seidel"]),
        (small_system(json!({ "entries": [2] })), &["less than 2"]),
        (small_system(json!({ "entries": [-1] })), &["entries[0]"]),
        (small_system(json!({ "entries": vec![0; 101] })), &["at most 100", "resource"]),
        (small_system(json!({ "session_id": "a b" })), &["session_id"]),
        (
            small_system(json!({ "stream_options": { "swarm_coordination": true } })),
            &["Hint: omit", "--validators"],
        ),
        (small_system(json!({ "options": { "tolerance": 2 } })), &["tolerance"]),
        (small_system(json!({ "x".repeat(100_000): 1 })), &["Invalid request"]),
        (small_system(few_iterations), &["max_iterations"]),
    ] {
        client.fails(SOLVE, arguments, parts);
    }

    client.ok(SOLVE, json!({ "session_id": "s", "matrix": [[1, 0], [0, 1]], "vector": [1, 1] }));
    let remove = json!([{ "row": 1, "col": 1, "new_value": 0 }]);
    client.fails("update_session", json!({ "session_id": "s" }), &["delta_costs"]);
    client.fails(
        "update_session",
        json!({ "session_id": "s", "matrix_updates": remove, "entries": [2] }),
        &["less than 2"],
    );
    client.fails(
        "update_session",
        json!({ "session_id": "s", "matrix_updates": remove }),
        &["applied as version 1", "singular"],
    );
    client.fails("read_entries", json!({ "session_id": "s" }), &["singular", "update_session"]);
    client.fails("solver_verification", json!({ "session_id": "s", "probe_count": 101 }), &["100"]);

    // An unknown tool is an error of JSON-RPC, with the code for invalid parameters.
    assert_eq!(client.call("solve", json!({}))["error"]["code"], -32602);
    assert_eq!(client.ok("list_sessions", json!({}))["sessions"].as_array().unwrap().len(), 1);
}

#[test]
fn files_are_read_in_every_format_but_only_below_the_directory() {
    let outer = tempfile::tempdir().unwrap();
    let root = outer.path().join("root");
    fs::create_dir_all(root.join("sub")).unwrap();
    for (name, text) in [
        ("../secret.mtx", IDENTITY),
        ("../secret.txt", "8\n9"),
        ("sub/a.mtx", IDENTITY),
        ("sub/a_b.mtx", "3\n4"),
        ("own_b.mtx", "7\n8"),
        ("leak.mtx", IDENTITY),
        ("-", IDENTITY),
        ("net.csv", "from,to,ohm\na,b,2\nb,c,3\n"),
        ("loads.csv", "node;load\na;-1\n"),
    ] {
        fs::write(root.join(name), text).unwrap();
    }

    for (target, link) in [
        ("../secret.mtx", "link.mtx"),
        ("..", "up"),
        ("../secret.txt", "leak_b.mtx"),
        ("sub/a.mtx", "inside.mtx"),
        ("sub/a.mtx", "own.mtx"),
    ] {
        symlink(target, root.join(link)).unwrap();
    }
    assert!(Command::new("mkfifo").arg(root.join("pipe.mtx")).status().unwrap().success());

    let mut client = Client::stdio(&root);
    for path in ["sub/a.mtx", "sub/../inside.mtx", root.join("sub/a.mtx").to_str().unwrap()] {
        assert_solution(&client.ok(SOLVE, json!({ "matrix_file": path })), &[3.0, 4.0]);
    }
    assert!(
        client.ok(SOLVE, json!({ "matrix_file": "-" }))["warnings"][0]
            .as_str()
            .unwrap()
            .contains("all ones")
    );
    assert_solution(&client.ok(SOLVE, json!({ "matrix_file": "own.mtx" })), &[7.0, 8.0]);
    client.ok("analyze_matrix", json!({ "matrix_file": "leak.mtx" }));

    client.fails("analyze_matrix", json!({ "matrix_file": "net.csv" }), &["solve it first"]);
    client.fails(SOLVE, json!({ "matrix_file": "net.csv" }), &["`inject`", "amount"]);
    let inject = json!([{ "node": "a", "amount": 1 }]);
    let network = json!({ "matrix_file": "net.csv", "ground": ["c"], "inject": inject });
    assert_solution(&client.ok(SOLVE, network), &[5.0, 3.0]);
    let network = json!({ "matrix_file": "net.csv", "ground": ["c"], "b_file": "loads.csv" });
    assert_solution(&client.ok(SOLVE, network), &[5.0, 3.0]);

    for file in ["it/cases/numpy/coo.npz", "fuzz/corpus/matrix_market/harwell_boeing.rsa"] {
        fs::copy(format!("{ROOT}/tests/{file}"), root.join("copy")).unwrap();
        client.ok("analyze_matrix", json!({ "matrix_file": "copy" }));
    }

    let secret = outer.path().join("secret.mtx");
    for path in [
        "../secret.mtx",
        "../missing.mtx",
        "link.mtx",
        "up/secret.mtx",
        "leak.mtx",
        "pipe.mtx",
        "sub",
        secret.to_str().unwrap(),
    ] {
        client.fails(SOLVE, json!({ "matrix_file": path }), &["is not a file below"]);
    }
    client.fails(
        SOLVE,
        json!({ "matrix_file": "sub/a.mtx", "b_file": "../secret.txt" }),
        &["is not a file below"],
    );
}

#[test]
fn results_stay_small_with_a_million_unknowns() {
    let dir = tempfile::tempdir().unwrap();
    let entries = String::from_iter(
        (1..=1_000_000).map(|row| format!("{row} {row} -{}e-101\n", 3_000_001 - row)),
    );
    let header = "%%MatrixMarket matrix coordinate real general\n1000000 1000000 1000000\n";
    fs::write(dir.path().join("a.mtx"), header.to_owned() + &entries).unwrap();

    let mut client = Client::stdio(dir.path());
    let once = json!({ "real_time": false });
    let system = json!({ "session_id": "s", "matrix_file": "a.mtx", "stream_options": once });
    let solved = client.ok(SOLVE, system);
    let indices =
        solved["entries"].as_array().unwrap().iter().map(|entry| entry["index"].as_u64().unwrap());
    assert!(indices.eq((999_990..1_000_000).rev()), "{solved}");

    // The client asserts that each result is within `MAX_RESULT_CHARS`.
    client.ok(
        "read_entries",
        json!({ "session_id": "s", "entries": Vec::from_iter(999_900..1_000_000) }),
    );
    client.ok("solver_verification", json!({ "session_id": "s", "probe_count": 100 }));
    client.ok("solver_verification", json!({ "session_id": "s", "exhaustive": true }));
    client.ok("analyze_matrix", json!({ "session_id": "s" }));
    assert_eq!(client.read_x(&json!("weir://sessions/s/x?start=999000")).len(), 1_000);
}

#[test]
fn graph_is_grounded_changed_and_read_by_label() {
    let mut client = Client::stdio(ROOT);
    let edges = json!({ "from": ["b"], "to": ["a"], "weight": [1], "limit": [2] });
    let graph = json!({
        "session_id": "s", "labels": ["a", "b"], "vector": [0, 1], "edges": edges, "ground": ["a"],
    });
    client.ok(SOLVE, graph);

    let updated = client.ok(
        "update_session",
        json!({
            "session_id": "s", "entries": ["z", "b"], "add_nodes": ["z"],
            "add_edges": { "from": ["z"], "to": ["b"], "weight": [1] },
            "delta_costs": { "indices": ["z"], "values": [2] },
        }),
    );
    assert_solution(&updated["solution"], &[5.0, 3.0]);
    assert_eq!(updated["violations"][0]["state"], "violated");

    let updated = client.ok("update_session", json!({ "session_id": "s", "remove_nodes": ["z"] }));
    assert_solution(&updated["solution"], &[0.0, 1.0]);
    assert!(updated["violations"].is_null());
    assert_eq!(updated["solution"]["entries"][1]["label"], "b");
    client.fails("read_entries", json!({ "session_id": "s", "entries": ["z"] }), &["`z`"]);

    let file = json!({ "matrix_file": "scenarios/systems/ieee118.json", "entries": ["bus59"] });
    assert_eq!(client.ok(SOLVE, file)["entries"][0]["label"], "bus59");
}

#[test]
fn update_with_a_misspelled_field_is_rejected_with_a_suggestion() {
    let mut client = Client::stdio(ROOT);
    client.ok(SOLVE, small_system(json!({ "session_id": "s" })));
    let nested = json!([{ "index": 0, "new_value": 1, "old_vaule": 9 }]);
    let arguments = json!({ "session_id": "s", "b_updates": nested });
    client.fails("update_session", arguments, &["did you mean `old_value`?"]);
    let arguments = json!({ "session_id": "s", "b_update": [] });
    client.fails("update_session", arguments, &["did you mean `b_updates`?"]);
    let system = |name: &str, value| json!({ "matrix": [[1]], "vector": [1], name: value });
    let arguments = system("options", json!({ "tolerence": 0.1 }));
    client.fails(SOLVE, arguments, &["did you mean `tolerance`?"]);
    let arguments = system("stream_options", json!({ "realtime": false }));
    client.fails(SOLVE, arguments, &["did you mean `real_time`?"]);
}

#[test]
fn every_session_is_listed_as_a_resource() {
    // The list has two pages, which the client joins.
    const SESSIONS: usize = 45;
    let mut client = Client::stdio(ROOT);
    for number in 0..SESSIONS {
        client.ok(SOLVE, small_system(json!({ "session_id": format!("s{number}") })));
    }

    let listing = client.checked_request(json!({ "list": "resources" }));
    let resources = listing["resources"].as_array().unwrap();
    assert_eq!(resources.len(), SESSIONS, "{listing}");
    for number in 0..SESSIONS {
        let name = format!("x of s{number}");
        assert!(resources.iter().any(|resource| resource["name"] == name), "{name} is missing");
    }

    let x = client.read_x(&resources[0]["uri"]);
    assert!((x[0] - 1.0).abs() < 1e-6 && (x[1] - 2.0).abs() < 1e-6, "{x:?}");

    let templates = client.checked_request(json!({ "list": "templates" }));
    let template = &templates["resourceTemplates"][0]["uriTemplate"];
    assert_eq!(template, "weir://sessions/{session_id}/x{?start,version}");
}

#[test]
fn update_that_asks_for_a_missing_entry_is_not_applied() {
    let mut client = Client::stdio(ROOT);
    client.ok(SOLVE, small_system(json!({ "session_id": "s" })));
    let change = json!({ "indices": [0, 1], "values": [5, 4] });
    let update =
        |entry: u32| json!({ "session_id": "s", "delta_costs": change, "entries": [entry] });

    client.fails("update_session", update(2), &["entries"]);

    let updated = client.ok("update_session", update(1));
    assert_eq!(updated["system_version"], 1);
    assert_solution(&updated["solution"], &[3.0]);
}

#[test]
fn most_deviating_agents_are_shown_first() {
    let server = TestServer::start();
    let options = json!({ "session_id": "s", "live": true, "cost_aggregation": "median" });
    let system = json!({ "matrix": [[1]], "vector": [0], "options": options });
    post_json(server.address, "/api/v1/sessions", &system.to_string());

    // The median is 6.
    for (number, value) in [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 30, 100].into_iter().enumerate() {
        let costs = json!({ "indices": [0], "values": [value] });
        let name = format!("meter-{number}");
        let report = json!({ "type": "cost_report", "node_id": name, "local_costs": costs });
        let response = post_json(server.address, "/api/v1/sessions/s/costs", &report.to_string());
        assert_eq!(response.status, 200);
    }

    let mut client = Client::http(&server.url("/mcp"), "");
    let result = client.call("read_entries", json!({ "session_id": "s" }));
    let agents = result["structuredContent"]["agents"].as_array().unwrap();
    assert_eq!(agents.len(), 10);
    for (agent, (name, deviation)) in agents.iter().zip([("meter-12", 94.0), ("meter-11", 24.0)]) {
        assert_eq!(agent["node_id"], name);
        assert_eq!(agent["deviation"], deviation);
    }

    let text = result["content"][0]["text"].as_str().unwrap();
    assert!(text.contains("`meter-12`: active, deviation 94"), "{text}");
}
