//! The server and the in-process packages read an update with different parsers. They must agree.

use serde_json::{Value, json};
use weir_policy::ids::SessionName;
use weir_protocol::costs::{Edits, read_line};
use weir_solver::Update;
use weir_solver::advanced::UpdateDocument;

/// Returns a value for each field of an update.
fn examples() -> Value {
    let vector = json!({ "indices": ["a", "b"], "values": [1.0, 2.0] });
    let matrix = json!({ "rows": ["a"], "cols": ["b"], "values": [3.0] });
    json!({
        "delta_costs": vector,
        "set_costs": vector,
        "b_updates": [{ "index": 4, "new_value": 5.0 }],
        "delta_matrix": matrix,
        "set_matrix": matrix,
        "matrix_updates": [{ "row": 1, "col": 2, "new_value": 6.0 }],
        "edge_updates": [{ "edge": "ab", "weight": 7.0, "shift": 0.5, "offset": -1.0 }],
        "limits": [{ "output": "ab", "min": -8.0, "max": 9.0 }],
        "remove_edges": ["ab", ["b", "c"]],
        "remove_nodes": ["c", 3],
        "add_nodes": ["d"],
        "ground": [{ "node": "d", "potential": 2.0 }],
        "remove_inputs": ["old"],
        "add_inputs": [{
            "name": "new", "value": 1.0, "b": { "a": -1.0 }, "matrix": matrix, "edges": ["ab"],
            "binary": true, "expected": 0.0, "min_reporters": 3,
        }],
        "inputs": { "load": 2.0, "breaker": 0.0 },
        "add_edges": {
            "name": ["ad"], "from": ["a"], "to": [null], "weight": [2.0],
            "shift": [0.1], "offset": [0.2], "min": [null], "max": [4.0],
        },
    })
}

#[test]
fn packages_read_every_edit_as_the_server_does() {
    let schema = schemars::schema_for!(Edits<()>);
    let fields = schema.as_value()["properties"].as_object().unwrap();
    let examples = examples();
    assert_eq!(fields.len(), examples.as_object().unwrap().len());

    for field in fields.keys() {
        let body = json!({ field: examples[field] });
        let on_server = read_line(body.to_string().as_bytes(), SessionName::new("grid")).unwrap();
        let in_process: UpdateDocument = serde_json::from_value(body).unwrap();

        assert_ne!(on_server.delta, Update::new(), "{field}");
        assert_eq!(Update::from(in_process), on_server.delta, "{field}");
    }
}
