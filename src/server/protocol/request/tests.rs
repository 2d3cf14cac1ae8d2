//! Checks that the derived schemas and the hand-written readers have the same fields.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde_json::{Value, json};

use super::costs::{BUpdate, MatrixUpdate, SparseMatrix, SparseVector};
use super::network::LimitUpdate;
use super::queries::EntriesOptions;
use super::solve::{MatrixArrays, MatrixObject};
use super::*;
use crate::protocol::fields::UNKNOWN_FIELD;
use crate::protocol::problem::Problem;
use crate::protocol::schema::Components;
use crate::protocol::socket::{MessageKind, RequestEnvelope, SessionRequest, read_token};
use crate::protocol::{
    agents, block, costs, entries, matrix, options, output_fields, solve, system, system_fields,
    verification,
};

type Reader<'a> = &'a dyn Fn(&[u8]) -> Result<(), Problem>;

/// Asserts that `T` has the fields that the reader lists as `known`, and that the reader parses
/// each of them when it is set in the object at `pointer` of a valid `request`.
fn check<T: JsonSchema>(known: &[&str], request: &Value, pointer: &str, read: Reader<'_>) {
    let fields = Components::default().parameters::<T>();
    let described: BTreeSet<&str> = fields.keys().map(String::as_str).collect();
    assert_eq!(described, known.iter().copied().collect(), "{}", T::schema_name());
    check_parsed(described, request, pointer, read);
}

/// Asserts that `read` parses each of `fields`. Reporting a type error proves that a field is
/// parsed.
fn check_parsed<'a>(
    fields: impl IntoIterator<Item = &'a str>,
    request: &Value,
    pointer: &str,
    read: Reader<'_>,
) {
    assert_eq!(read(request.to_string().as_bytes()), Ok(()), "{request}");
    for field in fields {
        let mut request = request.clone();
        request.pointer_mut(pointer).unwrap()[field] = json!([[[true]]]);
        let errors = read(request.to_string().as_bytes()).err().map(|problem| problem.errors);
        let pointer = format!("{pointer}/{field}");
        let is_reported = errors.iter().flatten().any(|error| {
            error.pointer.starts_with(&pointer) && error.found.as_deref() != Some(UNKNOWN_FIELD)
        });
        assert!(is_reported, "the reader ignores {pointer}: {errors:?}");
    }
}

fn except<'a>(fields: &[&'a str], excluded: &[&str]) -> Vec<&'a str> {
    fields.iter().copied().filter(|field| !excluded.contains(field)).collect()
}

#[test]
fn solve_schemas_match_their_readers() {
    let (request, read) =
        (SolveRequest::example(), |body: &[u8]| solve::SolveRequest::from_json(body).map(drop));
    // The reader accepts this one for compatibility.
    let known = except(&solve::FIELDS, &["flow_nexus"]);
    check::<SolveRequest>(&known, &request, "", &read);
    check::<Options>(&options::OPTIONS, &request, "/options", &read);
    check::<MatrixObject>(&matrix::MATRIX_FIELDS, &request, "/matrix", &read);
    check::<MatrixArrays>(&matrix::ARRAY_FIELDS, &request, "/matrix/data", &read);
    let read = |body: &[u8]| system::ReplacementRequest::from_json(body).map(drop);
    check::<System>(&system::FIELDS, &System::example(), "", &read);
}

#[test]
fn network_schemas_match_their_readers() {
    let read = |body: &[u8]| solve::SolveRequest::from_json(body).map(drop);
    let request = json!({ "edges": { "from": [0], "to": [null], "weight": [1] }, "vector": [1] });
    check::<Edges>(&system_fields::EDGE_FIELDS, &request, "/edges", &read);
    let read = |body: &[u8]| output_fields::OutputsRequest::from_json(body).map(drop);
    let request = OutputsRequest::example();
    check::<OutputsRequest>(&output_fields::FIELDS, &request, "", &read);
    check::<Output>(&output_fields::OUTPUT_FIELDS, &request, "/outputs/0", &read);
    check::<LimitUpdate>(&output_fields::LIMIT_FIELDS, &request, "/limits/0", &read);
}

#[test]
fn cost_schemas_match_their_readers() {
    let session = crate::ids::SessionId::from_random_bits(1).into();
    let read = |body: &[u8]| costs::read_body(body, Some(session)).map(drop);
    let mut update = CostUpdate::example();
    update["b_updates"] = json!([{ "index": 0, "new_value": 1 }]);
    update["delta_matrix"] = json!({ "rows": [0], "cols": [1], "values": [1] });
    update["edge_updates"] = json!([{ "edge": "L1", "weight": 0 }]);
    check::<EdgeUpdate>(&costs::edits::EDGE_FIELDS, &update, "/edge_updates/0", &read);
    check::<CostUpdate>(&costs::update::FIELDS, &update, "", &read);
    check::<SparseVector>(&costs::edits::DELTA_FIELDS, &update, "/delta_costs", &read);
    check::<SparseMatrix>(&costs::edits::DELTA_MATRIX_FIELDS, &update, "/delta_matrix", &read);
    check::<BUpdate>(&costs::edits::B_FIELDS, &update, "/b_updates/0", &read);
    check::<MatrixUpdate>(&costs::edits::ENTRY_FIELDS, &update, "/matrix_updates/0", &read);
    let report =
        json!({ "type": "cost_report", "node_id": "a", "local_costs": update["delta_costs"] });
    check::<CostReport>(&costs::report::FIELDS, &report, "", &read);
    let read = |body: &[u8]| agents::AgentRegistration::from_json(body).map(drop);
    check::<JoinRequest>(&agents::FIELDS, &JoinRequest::example(), "", &read);
}

#[test]
fn query_schemas_match_their_readers() {
    let read = |body: &[u8]| entries::EntriesRequest::from_json(body).map(drop);
    let mut request = EntriesRequest::example();
    request["options"] = json!({});
    check::<EntriesRequest>(&entries::request::FIELDS, &request, "", &read);
    let known = except(&entries::request::FIELDS, &["session_id", "matrix", "vector", "options"]);
    check::<EntriesOptions>(&known, &request, "/options", &read);
    let read = |body: &[u8]| verification::VerifyRequest::from_json(body).map(drop);
    check::<VerifyRequest>(&verification::FIELDS, &VerifyRequest::example(), "", &read);
    let read = |body: &[u8]| block::RightHandSides::from_json(body).map(drop);
    check::<BlockSolveRequest>(&block::FIELDS, &BlockSolveRequest::example(), "", &read);
}

#[test]
fn what_if_schemas_match_their_readers() {
    use crate::protocol::{sensitivities, what_if};
    let read = |body: &[u8]| what_if::WhatIfRequest::from_json(body).map(drop);
    check::<WhatIfRequest>(&what_if::request::FIELDS, &WhatIfRequest::example(), "", &|body| {
        // An array is a valid list of cases, whatever its items.
        read(String::from_utf8_lossy(body).replace("[[[true]]]", "true").as_bytes())
    });
    let fields = Components::default().parameters::<super::what_if::WhatIfCase>();
    let described = BTreeSet::from_iter(fields.keys().map(String::as_str));
    assert_eq!(
        described,
        crate::protocol::costs::EDIT_FIELDS.into_iter().chain(["name"]).collect()
    );
    let read = |body: &[u8]| sensitivities::SensitivitiesRequest::from_json(body).map(drop);
    let example = SensitivitiesRequest::example();
    check::<SensitivitiesRequest>(&sensitivities::FIELDS, &example, "", &read);
}

#[test]
fn socket_schemas_match_their_readers() {
    let mut components = Components::default();
    let reference = components.request::<SocketRequest>();
    let schemas = components.used_by(&reference);
    let types = schemas["SocketRequest"]["discriminator"]["mapping"].as_object().unwrap().keys();
    assert_eq!(BTreeSet::from_iter(types.map(String::as_str)), MessageKind::NAMES.into());
    let read = |body: &[u8]| {
        let text = std::str::from_utf8(body).unwrap();
        match RequestEnvelope::read(text).map_err(|(_, problem)| *problem)?.0 {
            MessageKind::Authorize => read_token(text).map(drop),
            kind => SessionRequest::read(kind, text).map(drop),
        }
    };
    for name in ["Subscribe", "Unsubscribe", "Cancel", "Authorize"] {
        let session = &VerifyRequest::example()["session_id"];
        let request = json!({ "type": name.to_lowercase(), "session_id": session, "token": "a" });
        let fields = schemas[&format!("{name}Message")]["properties"].as_object().unwrap().keys();
        check_parsed(fields.map(String::as_str), &request, "", &read);
    }
}
