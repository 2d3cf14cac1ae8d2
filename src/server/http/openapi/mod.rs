//! The parts of the OpenAPI 3.1 document that belong to no single endpoint, and the builder for
//! operations. The schemas are derived from the types in `protocol`.
//!
//! `tests/support/http/contract.rs` validates two things against the document: every response that the
//! tests' clients read, and every JSON body that the server accepts from them.

mod operation;

pub(crate) use operation::{Operation, Tag};
use serde_json::{Map, Value, json};
use weir_protocol::json::schema::Components;
use weir_protocol::problem::{Problem, ProblemKind};

/// Builds the OpenAPI document from its `paths` and the schemas that they refer to.
pub(crate) fn document(paths: Value, components: Components) -> Value {
    let tag = |tag: Tag| json!({ "name": tag.name(), "description": tag.description() });
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "weir",
            "version": env!("CARGO_PKG_VERSION"),
            "summary": "Keeps a sparse linear system A x = b solved by reusing its work.",
            "description": include_str!("overview.md"),
            "license": { "name": "MIT OR Apache-2.0", "identifier": "MIT OR Apache-2.0" },
        },
        "servers": [{ "url": "/", "description": "The server that serves this document." }],
        "tags": Tag::ALL.map(tag),
        "components": {
            "schemas": components.used_by(&paths),
            "examples": problem_examples(),
            "securitySchemes": {
                "key": { "type": "http", "scheme": "bearer", "description": "An API key or a token." },
                "link": { "type": "apiKey", "in": "query", "name": "link" },
            },
        },
        "paths": paths,
    })
}

/// Removes `security` from every operation of the OpenAPI document, for a server without
/// authentication.
pub(crate) fn without_security(mut document: Value) -> Value {
    let paths = document["paths"].as_object_mut().into_iter().flat_map(Map::values_mut);
    let operations = paths.filter_map(Value::as_object_mut).flat_map(Map::values_mut);
    for operation in operations.filter_map(Value::as_object_mut) {
        operation.remove("security");
    }
    document
}

/// Returns an example of each problem type, keyed by its code, for operations to refer to.
fn problem_examples() -> Map<String, Value> {
    let example = |kind: ProblemKind| {
        let value = Problem::new(kind, kind.explanation());
        (kind.code().to_owned(), json!({ "summary": kind.title(), "value": value }))
    };
    ProblemKind::ALL.into_iter().map(example).collect()
}
