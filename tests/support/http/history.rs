//! The two lines of `alarms`, with the test's own record of every version, to compare with their history.

use std::net::SocketAddr;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use crate::support::http::alarms::{open_lines, switch, two_lines};
use crate::support::http::client::{Response, get, request};
use crate::support::http::networks::Session;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Version {
    pub number: u64,
    load: f64,
    weight_of_l1: f64,
}

/// The session `grid`, and what its versions were.
pub(crate) struct RecordedLines {
    pub session: Session,
    pub versions: Vec<Version>,
    rng: ChaCha8Rng,
}

impl RecordedLines {
    pub(crate) fn open(server: SocketAddr, seed: u64) -> Self {
        Self {
            session: open_lines(server, json!({"history": "1h"})),
            versions: vec![Version { number: 0, load: 100.0, weight_of_l1: 10.0 }],
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    /// Returns the latest version, under the number that it has after any restore.
    fn latest(&self) -> Version {
        let number = self.session.get("/solution?indices=0")["system_version"].as_u64().unwrap();
        Version { number, ..*self.versions.last().unwrap() }
    }

    /// Sends `count` random updates in one request.
    pub(crate) fn update(&mut self, count: usize) {
        let mut version = self.latest();
        let mut updates = vec![];
        for _ in 0..count {
            version.number += 1;
            updates.push(if self.rng.random_bool(0.3) {
                version.weight_of_l1 = [0.0, 10.0, 30.0][self.rng.random_range(0..3)];
                switch("L1", version.weight_of_l1)
            } else {
                let change = self.rng.random_range(-1.0..1.0);
                version.load -= change;
                json!({"delta_costs": {"indices": ["town"], "values": [change]}})
            });
            self.versions.push(version);
        }
        self.session.apply_all(updates);
    }

    /// Replaces the system, which ends a segment of the history.
    pub(crate) fn replace(&mut self) {
        let load = self.rng.random_range(50.0..150.0);
        let mut system = two_lines(json!({}));
        system.as_object_mut().unwrap().remove("options");
        system["vector"] = json!([0.0, -load]);
        let response = self.session.put("/system", system);
        let number = response["system_version"].as_u64().unwrap_or_else(|| panic!("{response}"));
        self.versions.push(Version { number, load, weight_of_l1: 10.0 });
    }

    /// Asserts that every `step`th version has its own `b`, bit for bit, and its own flows.
    #[track_caller]
    pub(crate) fn assert_past(&self, step: usize) {
        for version in self.versions.iter().step_by(step) {
            let at = version.number;
            let system = self.session.get(&format!("/system?at={at}"));
            assert_eq!(system["vector"][1], -version.load, "{version:?}: {system}");

            let outputs = self.session.get(&format!("/outputs?at={at}"));
            assert_eq!(outputs["system_version"], at, "{outputs}");
            let flow = outputs["outputs"][1]["value"].as_f64().unwrap().abs();
            let expected = version.load * 10.0 / (10.0 + version.weight_of_l1);
            assert!((flow - expected).abs() < 1e-4, "{version:?}: {outputs}");
        }
    }
}

impl Session {
    /// Returns the text of the history.
    #[track_caller]
    pub(crate) fn history(&self, query: &str) -> String {
        let response = get(self.0, &format!("{}/history{query}", self.1));
        assert!(response.status == 200, "{}", response.text());
        response.text()
    }

    #[track_caller]
    pub(crate) fn history_lines(&self, query: &str) -> Vec<Value> {
        self.history(query).lines().map(|line| line.parse().unwrap()).collect()
    }

    pub(crate) fn replay(&self, history: &str) -> Response {
        let headers = [("content-type", "application/x-ndjson")];
        request(self.0, &format!("POST {}/history", self.1), &headers, history.as_bytes())
    }

    /// Returns the system, without the fields that differ between two sessions.
    pub(crate) fn bare_system(&self, query: &str) -> Value {
        let mut system = self.get(&format!("/system{query}"));
        assert!(system["vector"].is_array(), "{system}");
        system
            .as_object_mut()
            .unwrap()
            .retain(|field, _| field != "system_version" && field != "session_id");
        system
    }
}

/// Opens a live session of one unknown, whose system a replay replaces.
pub(crate) fn open_blank(server: SocketAddr) -> Session {
    Session::open(server, &json!({"matrix": [[1]], "vector": [0], "options": {"live": true}}))
}
