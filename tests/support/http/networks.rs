//! A small network, and requests for its session.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::support::http::client::{Response, get, post_json, request};

/// Returns a live network in which two parallel lines carry 1 from `north` to `south`, and `G`
/// carries the 0.5 that is not consumed there to ground.
pub(crate) fn grid() -> Value {
    json!({
        "labels": ["north", "south"],
        "vector": [1.0, -0.5],
        "edges": {
            "name": ["L1", "L2", "G"],
            "from": ["north", 0, "south"],
            "to": ["south", 1, null],
            "weight": [12, 4, 16],
            "limit": [0.8, 0.8, null],
        },
        "outputs": [{ "name": "a,b", "indices": ["north", 1], "values": [1, -1] }],
        "options": { "live": true },
    })
}

/// A session on a server.
pub(crate) struct Session(pub SocketAddr, pub String);

impl Session {
    pub(crate) fn open(address: SocketAddr, body: &Value) -> Self {
        let opened = post_json(address, "/api/v1/sessions", &body.to_string()).json();
        let id = opened["session_id"].as_str().unwrap_or_else(|| panic!("{opened}"));
        Self(address, format!("/api/v1/sessions/{id}"))
    }

    pub(crate) fn id(&self) -> &str {
        self.1.rsplit('/').next().unwrap()
    }

    pub(crate) fn get(&self, path: &str) -> Value {
        get(self.0, &format!("{}{path}", self.1)).json()
    }

    fn send(&self, method: &str, path: &str, body: &Value) -> Response {
        let line = format!("{method} {}{path}", self.1);
        let body = body.to_string();
        request(self.0, &line, &[("content-type", "application/json")], body.as_bytes())
    }

    pub(crate) fn update(&self, body: Value) -> Value {
        self.send("POST", "/costs", &body).json()
    }

    pub(crate) fn put(&self, path: &str, body: Value) -> Value {
        self.send("PUT", path, &body).json()
    }

    pub(crate) fn change_options(&self, body: Value) -> Value {
        self.send("PATCH", "/options", &body).json()
    }

    /// Asserts the values of all outputs, and returns their states.
    #[track_caller]
    pub(crate) fn assert_outputs(&self, expected: &[f64]) -> Vec<Value> {
        let response = self.get("/outputs?settled=1");
        assert_eq!(response["converged"], true, "{response}");
        let outputs = response["outputs"].as_array().unwrap();
        assert_eq!(outputs.len(), expected.len(), "{response}");
        for (output, expected) in outputs.iter().zip(expected) {
            let error = (output["value"].as_f64().unwrap() - expected).abs();
            let bound = output["error_bound"].as_f64().unwrap_or(f64::INFINITY);
            assert!(error <= bound.min(1e-5) + 1e-15, "expected {expected}: {response}");
        }
        outputs.iter().map(|output| output["state"].clone()).collect()
    }
}

pub(crate) fn set_edge(edge: &str, weight: f64) -> Value {
    json!({ "edge_updates": [{ "edge": edge, "weight": weight }] })
}
