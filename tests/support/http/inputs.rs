//! A small system with inputs, and requests that set, report and read them.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::support::http::client::post_json;
use crate::support::http::networks::Session;

/// Returns a live system whose solution is `[1 + load, 2 · solar]`, with further `options`.
pub(crate) fn plant(mut options: Value) -> Value {
    options["live"] = json!(true);
    json!({
        "matrix": [[1, 0], [0, 1]],
        "vector": [1, 0],
        "inputs": [{"name": "load", "b": {"0": 1}}, {"name": "solar", "b": {"1": 2}}],
        "options": options,
    })
}

pub(crate) fn input_report(agent: &str, values: Value) -> Value {
    json!({"type": "cost_report", "node_id": agent, "inputs": values})
}

impl Session {
    pub(crate) fn post(&self, path: &str, body: &Value) -> Value {
        post_json(self.0, &format!("{}{path}", self.1), &body.to_string()).json()
    }

    /// Sends a request that must be accepted, and returns its acknowledgement.
    #[track_caller]
    pub(crate) fn apply(&self, path: &str, body: Value) -> Value {
        let acknowledgement = self.post(path, &body);
        assert_eq!(acknowledgement["status"], "accepted", "{body}: {acknowledgement}");
        acknowledgement
    }

    #[track_caller]
    pub(crate) fn inputs(&self, query: &str) -> Vec<Value> {
        let response = self.get(&format!("/inputs{query}"));
        response["inputs"].as_array().unwrap_or_else(|| panic!("{response}")).clone()
    }

    /// Returns the value and the state of one input.
    #[track_caller]
    pub(crate) fn reading(&self, name: &str) -> Value {
        let input = self.inputs(&format!("?names={name}")).remove(0);
        json!([input["value"], input["state"]])
    }

    #[track_caller]
    pub(crate) fn assert_solution(&self, expected: &[f64]) {
        let solution = self.get("/solution");
        let x = solution["x"].as_array().unwrap_or_else(|| panic!("{solution}"));
        assert_eq!(x.len(), expected.len(), "{solution}");
        for (found, expected) in x.iter().zip(expected) {
            let error = (found.as_f64().unwrap() - expected).abs();
            assert!(error <= 1e-5 * expected.abs().max(1.0), "expected {expected}: {solution}");
        }
    }
}

/// Opens the session `plant`, and gives it every kind of state that inputs have. Returns it with the
/// list of its inputs.
pub(crate) fn open_with_history(server: SocketAddr) -> (Session, Vec<Value>) {
    let mut system = plant(json!({"session_id": "plant", "min_reporters": 2}));
    system["inputs"][1]["min_reporters"] = json!(3);
    let session = Session::open(server, &system);

    let diagonal = json!({"rows": [0], "cols": [0], "values": [1]});
    let added = json!([{"name": "gain", "matrix": diagonal, "expected": 1}, {"name": "unused"}, {"name": "wind"},
 {"name": "breaker", "binary": true}]);
    session.apply("/costs", json!({"add_inputs": added}));
    session.apply("/costs", json!({"remove_inputs": ["unused"]}));
    session.apply("/inputs?timestamp=2000", json!({"load": 5}));
    session.apply("/inputs", json!({"gain": 2}));
    for (agent, solar, wind) in [("north", 4, 4), ("faulty", 900, 5)] {
        session.apply("/costs", input_report(agent, json!({"solar": solar, "wind": wind})));
    }

    let inputs = session.inputs("");
    let readings =
        inputs.iter().map(|input| json!([input["name"], input["value"], input["state"]]));
    let expected = json!([
        ["breaker", 0.0, "good"],
        ["gain", 2.0, "unexpected"],
        ["load", 5.0, "good"],
        ["solar", 0.0, "no_quorum"],
        ["wind", 4.5, "good"],
    ]);
    assert_eq!(Value::from_iter(readings), expected);
    (session, inputs)
}

/// Asserts that a session from [`open_with_history`] has its `inputs`, and continues from there.
#[track_caller]
pub(crate) fn assert_history(session: &Session, inputs: &[Value]) {
    assert_eq!(session.inputs(""), inputs);
    session.assert_solution(&[2.0, 0.0]);

    assert_eq!(session.post("/inputs", &json!({"breaker": 2}))["status"], 422);

    let late = session.apply("/inputs?timestamp=1000", json!({"load": 9, "gain": 5}));
    assert_eq!(late["superseded"], 1);
    session.apply("/costs", input_report("south", json!({"solar": 6})));
    session.assert_solution(&[1.0, 12.0]);
}
