//! Hostile JSON bodies for every endpoint that reads one.

use std::collections::BTreeSet;
use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use weir_http::router::ALL_ROUTES_DOCUMENT;
use weir_policy::ids::SessionName;
use weir_protocol::agents::AgentRegistration;
use weir_protocol::costs::{MAX_LINE_BYTES, read_body, read_input_values};
use weir_protocol::live_options::OptionsPatch;
use weir_protocol::network::outputs::OutputsRequest;
use weir_protocol::queries::block::RightHandSides;
use weir_protocol::queries::entries::EntriesRequest;
use weir_protocol::queries::sensitivities::SensitivitiesRequest;
use weir_protocol::queries::system::ReplacementRequest;
use weir_protocol::queries::what_if::WhatIfRequest;
use weir_protocol::solve::SolveRequest;
use weir_protocol::stream::follow::Follow;
use weir_protocol::verification::VerifyRequest;
use weir_session::prepared::PreparedSession;

use crate::hostile::{large_values, outline};
use crate::server::{Head, Server};
use crate::{Decode, LENGTH, peak_bytes};

pub(crate) const JSON: &str = "application/json";
const NDJSON: &str = "application/x-ndjson";

/// Returns the decoder of an endpoint's JSON body.
pub(crate) fn decoder(path: &str) -> Decode {
    match path.rsplit('/').next().unwrap() {
        "sessions" | "solve-stream" => |body| {
            let system = SolveRequest::from_json(body).and_then(SolveRequest::assemble);
            drop(system.and_then(PreparedSession::try_from));
        },
        "system" => |body| drop(ReplacementRequest::from_json(body)),
        "costs" => |body| drop(read_body(body, SessionName::new("a"))),
        "inputs" => |body| drop(read_input_values(body, SessionName::new("a").unwrap(), None)),
        "outputs" => |body| drop(OutputsRequest::from_json(body)),
        "options" => |body| drop(OptionsPatch::from_json(body)),
        "stream" => |body| drop(Follow::from_json(body)),
        "solve" => |body| drop(RightHandSides::from_json(body)),
        "what-if" => |body| drop(WhatIfRequest::from_json(body)),
        "sensitivities" => |body| drop(SensitivitiesRequest::from_json(body)),
        "verify" => |body| drop(VerifyRequest::from_json(body)),
        "join" => |body| drop(AgentRegistration::from_json(body)),
        "entries" => |body| {
            if let Ok(EntriesRequest::System(request)) = EntriesRequest::from_json(body) {
                drop(request.prepare());
            }
        },
        _ => panic!("add the decoder of {path}"),
    }
}

/// Returns large, valid systems. A schema cannot express that the lengths of their arrays agree.
fn valid_systems() -> Vec<Value> {
    let positions = Vec::from_iter(0..LENGTH);
    let ones = vec![1; LENGTH];
    let data = json!({ "values": ones, "row_indices": positions, "col_indices": positions });
    let diagonal = json!({ "rows": LENGTH, "cols": LENGTH, "data": data });
    let edges = json!({ "from": positions, "to": vec![Value::Null; LENGTH], "weight": ones });
    let one_edge = json!({ "from": [0], "to": [null], "weight": [1] });
    vec![
        json!({ "matrix": diagonal, "vector": ones }),
        json!({ "edges": edges, "vector": ones }),
        json!({ "edges": one_edge, "vector": ones }),
    ]
}

/// Returns the hostile values of `schema`. If it has a system, that is also replaced by valid ones.
fn hostile_bodies(schema: &Value) -> Vec<Value> {
    let mut bodies = large_values(schema);
    let has_system = |body: &&Value| body.get("matrix").is_some() && body.get("vector").is_some();
    let with_system = Vec::from_iter(bodies.iter().filter(has_system).cloned());

    for system in valid_systems() {
        for mut body in with_system.iter().cloned() {
            let fields = body.as_object_mut().unwrap();
            fields.remove("matrix");
            fields.extend(system.as_object().unwrap().clone());
            bodies.push(body);
        }
    }

    let mut seen = BTreeSet::new();
    bodies.retain(|body| seen.insert(body.to_string()));
    bodies
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(vec![], Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

/// Checks the hostile bodies of one endpoint, and the largest in every other encoding too.
fn check_endpoint(server: &mut Server, operation: &str, content: &Value) {
    let decode = decoder(operation);
    let head = Head::new(operation, JSON);
    let mut most_allocated = 0;
    let mut largest = Value::Null;
    for body in hostile_bodies(&content[JSON]["schema"]) {
        let text = body.to_string();
        let allocated = peak_bytes(decode, text.as_bytes());
        server.check(head, text.as_bytes(), allocated, &outline(&body));
        if allocated > most_allocated && !body.is_array() {
            most_allocated = allocated;
            largest = body;
        }
    }

    let text = largest.to_string();
    server.check(
        Head { encoding: "gzip", ..head },
        &gzip(&text),
        most_allocated,
        &outline(&largest),
    );

    let escaped = text.replace(r#"s":"#, r#"\u0073" :"#);
    server.check(head, escaped.as_bytes(), most_allocated, "field names with escapes");
}

#[test]
fn every_json_body_reserves_what_it_allocates() {
    let mut server = Server::start();
    for (path, methods) in ALL_ROUTES_DOCUMENT["paths"].as_object().unwrap() {
        for (method, description) in methods.as_object().unwrap() {
            let content = &description["requestBody"]["content"];
            if content.get(JSON).is_some() {
                // The first call derives the parser's rules, which are then cached.
                decoder(path)(b"{}");
                check_endpoint(&mut server, &format!("{} {path}", method.to_uppercase()), content);
            }
        }
    }
    server.finish();
}

#[test]
fn every_long_ndjson_line_reserves_what_it_allocates() {
    check_long_lines("POST /api/v1/sessions/{id}/costs", "CostUpdate");
    check_long_lines("POST /api/v1/sessions/{id}/inputs", "InputValues");
}

fn check_long_lines(operation: &str, schema: &str) {
    let mut server = Server::start();
    let head = Head::new(operation, NDJSON);
    let decode = decoder(head.operation);
    decode(b"{}");

    // A short line is decoded at once, and is charged while it waits for its session.
    let padding = " ".repeat(64 << 10);
    for update in large_values(&json!({ "$ref": format!("#/components/schemas/{schema}") })) {
        let line = format!("{padding}{update}\n");
        if line.len() < MAX_LINE_BYTES {
            let allocated = peak_bytes(decode, line.as_bytes());
            server.check(head, line.as_bytes(), allocated, &outline(&update));
        }
    }
    server.finish();
}

#[test]
fn errors_in_an_array_of_updates_or_cases_are_reserved() {
    let mut server = Server::start();
    let invalid = json!({ "set_costs": { "indices": vec![-1; 32], "values": [] } });
    let items = json!(vec![invalid; 1_000]);
    for (operation, body) in [
        ("POST /api/v1/sessions/{id}/what-if", json!({ "cases": items })),
        ("POST /api/v1/sessions/{id}/costs", items),
    ] {
        let text = body.to_string();
        let allocated = peak_bytes(decoder(operation), text.as_bytes());
        server.check(Head::new(operation, JSON), text.as_bytes(), allocated, "invalid items");
    }
    server.finish();
}
