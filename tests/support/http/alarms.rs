//! Two parallel lines that supply a town, random updates of them, and their alarms as worked out by hand.

use std::net::SocketAddr;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use crate::support::http::networks::Session;

const LIMIT: f64 = 80.0;
const WEIGHT_OF_L2: f64 = 10.0;

/// Opens the session `grid`, in which `L1` and `L2` each carry 50, with the limit 80.
pub(crate) fn open_lines(server: SocketAddr, options: Value) -> Session {
    Session::open(server, &two_lines(options))
}

pub(crate) fn two_lines(mut options: Value) -> Value {
    options["live"] = json!(true);
    options["session_id"] = json!("grid");
    json!({
        "labels": ["plant", "town"], "vector": [0, -100], "ground": ["plant"], "options": options,
        "edges": {
            "name": ["L1", "L2"], "from": ["plant", "plant"], "to": ["town", "town"],
            "weight": [10, WEIGHT_OF_L2], "limit": [LIMIT, LIMIT],
        },
    })
}

pub(crate) fn switch(edge: &str, weight: f64) -> Value {
    json!({"edge_updates": [{"edge": edge, "weight": weight}]})
}

pub(crate) fn demand(load: f64) -> Value {
    json!({"set_costs": {"indices": ["town"], "values": [-load]}})
}

/// Returns the updates that trip and reclose `L1` so many times. Each overloads `L2` for one version.
pub(crate) fn excursions(count: usize) -> Value {
    Value::from_iter((0..count).flat_map(|_| [switch("L1", 0.0), switch("L1", 10.0)]))
}

/// Returns `count` random updates, each from a sender of its own, and the summaries of the alarms that
/// they must raise. The loads change by differences, so an update that is applied twice shows.
pub(crate) fn random_updates(count: u64, seed: u64) -> (Vec<Value>, Vec<String>) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut load = 100.0;
    let mut weight = 10.0;
    let mut were_violated = [false; 2];
    let mut updates = vec![];
    let mut alarms = vec![];

    for number in 1..=count {
        let mut update = if rng.random_bool(0.2) {
            weight = [0.0, 10.0, 30.0][rng.random_range(0..3)];
            switch("L1", weight)
        } else {
            // With an odd load, no flow equals the limit.
            let new_load = f64::from(2 * rng.random_range(20..100) + 1);
            let change = std::mem::replace(&mut load, new_load) - new_load;
            json!({"delta_costs": {"indices": ["town"], "values": [change]}})
        };
        update["source_node"] = json!(format!("rtu-{number}"));
        update["sequence"] = json!(1);
        updates.push(update);

        let flows = [weight, WEIGHT_OF_L2].map(|own| load * own / (weight + WEIGHT_OF_L2));
        for (line, flow) in flows.into_iter().enumerate() {
            if std::mem::replace(&mut were_violated[line], flow > LIMIT) != (flow > LIMIT) {
                let state = if flow > LIMIT { "violated" } else { "within" };
                alarms.push(format!("rtu-{number}: L{} {flow:.2} {state}", line + 1));
            }
        }
    }
    (updates, alarms)
}

/// Summarizes an alarm as its version, or else its `source`, and what has changed.
pub(crate) fn summary(alarm: &Value) -> String {
    let origin = alarm.get("source").unwrap_or(&alarm["system_version"]);
    let change = match alarm["kind"].as_str().unwrap() {
        "state" => {
            let value = alarm["value"]
                .as_f64()
                .map_or("null".to_owned(), |value| format!("{:.2}", value.abs()));
            format!("{} {value} {}", alarm["output"], alarm["state"])
        }
        "limit" => {
            format!("{} limit {} to {}", alarm["output"], alarm["previous_max"], alarm["max"])
        }
        kind => kind.to_owned(),
    };
    format!("{origin}: {change}").replace('"', "")
}

impl Session {
    /// Returns all alarms, and asserts that they are numbered from 1.
    #[track_caller]
    pub(crate) fn alarms(&self) -> Vec<Value> {
        let mut alarms: Vec<Value> = vec![];
        loop {
            let page = self.get(&format!("/alarms?after={}", alarms.len()));
            assert_eq!(page["missed"], 0, "{page}");
            alarms.extend_from_slice(page["alarms"].as_array().unwrap());
            if page["last_id"] == alarms.len() && page["alarms"] == json!([]) {
                assert!(alarms.iter().zip(1..).all(|(alarm, id)| alarm["id"] == id));
                return alarms;
            }
        }
    }

    #[track_caller]
    pub(crate) fn alarm_summaries(&self) -> Vec<String> {
        self.alarms().iter().map(summary).collect()
    }

    /// Sends several updates in one request, and asserts that none is rejected.
    #[track_caller]
    pub(crate) fn apply_all(&self, updates: impl Into<Value>) {
        let response = self.update(updates.into());
        assert_eq!(response["rejected"], 0, "{response}");
    }
}
