//! Requests that read and replace a session's system.

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::support::http::client::{Response, get, post_json, request};

pub(crate) const JSON: (&str, &str) = ("content-type", "application/json");

/// Returns the system `diag(1, 2, …) x = b` whose solution is `x`.
pub(crate) fn diagonal(x: &[f64]) -> Value {
    let n = x.len();
    let values = Vec::from_iter((1..=n).map(|value| value as f64));
    let vector = Vec::from_iter(values.iter().zip(x).map(|(a, x)| a * x));
    let data = json!({
        "row_pointers": Vec::from_iter(0..=n), "col_indices": Vec::from_iter(0..n),
        "values": values,
    });
    json!({"matrix": {"rows": n, "cols": n, "data": data}, "vector": vector})
}

/// Opens and solves a live session, and returns its path.
pub(crate) fn open(address: SocketAddr, query: &str, system: &Value) -> String {
    let path = format!("/api/v1/sessions?live=true&wait_ms=15000{query}");
    let opened = post_json(address, &path, &system.to_string()).json();
    let id = opened["session_id"].as_str().unwrap_or_else(|| panic!("{opened}"));
    format!("/api/v1/sessions/{id}")
}

pub(crate) fn put(address: SocketAddr, session: &str, query: &str, system: &Value) -> Response {
    let line = format!("PUT {session}/system?{query}");
    request(address, &line, &[JSON], system.to_string().as_bytes())
}

pub(crate) fn system(address: SocketAddr, session: &str) -> Value {
    get(address, &format!("{session}/system")).json()
}
