//! `GET /api/v1/openapi.json`: what this server takes and answers, as OpenAPI 3.1. Bodies and frames are
//! described by the schemas of `protocol`; here stands by which address, method and status they come.
//!
//! `tests/it/http/contract.rs` checks two things against this description: all that the tests' clients read, and
//! every JSON body that the server accepts from them.

mod agents;
mod costs;
pub mod guide;
mod node;
mod operation;
mod sessions;
mod solving;
mod tools;

use std::sync::LazyLock;

use actix_web::HttpResponse;
use actix_web::web::Data;
use serde_json::{Map, Value, json};

use crate::http::access::Door;
use crate::http::openapi::operation::{Operation, problem_examples};
use crate::http::transport::text_body::in_pieces;
use crate::protocol::schema::Components;

/// The whole description; made once.
pub static DOCUMENT: LazyLock<Value> = LazyLock::new(|| {
    let mut components = Components::default();
    let operations = [
        solving::describe(&mut components),
        sessions::describe(&mut components),
        costs::describe(&mut components),
        agents::describe(&mut components),
        tools::describe(&mut components),
        node::describe(&mut components),
    ];
    let mut paths = Map::new();
    for (position, operation) in operations.into_iter().flatten().enumerate() {
        let Operation { path, method, .. } = operation;
        let methods = paths.entry(path).or_insert_with(|| json!({}));
        // Members of an object have no order, and readers want the usual operations first.
        methods[method] = operation.extended("x-position", position.into()).into_json();
    }
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "weir",
            "version": env!("CARGO_PKG_VERSION"),
            "summary": "Solves large sparse linear systems, and keeps them solved while they change.",
            "description": guide::in_markdown(),
            "license": { "name": "MIT OR Apache-2.0", "identifier": "MIT OR Apache-2.0" },
        },
        "servers": [{ "url": "/", "description": "The server that this description comes from." }],
        "tags": tags(),
        "paths": paths,
    });
    document["components"]["schemas"] = components.used_by(&document).into();
    document["components"]["examples"] = problem_examples().into();
    document["components"]["securitySchemes"] = json!({
        "key": { "type": "http", "scheme": "bearer", "description": "A key of this server, or a token." },
        "link": { "type": "apiKey", "in": "query", "name": "link" },
    });
    document
});

/// The same for a server that lets everybody do everything.
fn without_keys() -> Value {
    let mut document = DOCUMENT.clone();
    let paths = document["paths"].as_object_mut().into_iter().flat_map(|paths| paths.values_mut());
    let operations = paths.filter_map(Value::as_object_mut).flat_map(|path| path.values_mut());
    operations.filter_map(Value::as_object_mut).for_each(|operation| {
        operation.remove("security");
    });
    document
}

fn tags() -> Value {
    let tag = |name: &str, text: &str| json!({ "name": name, "description": text });
    json!([
        tag(SOLVING, "Send a system; listen to its solution, or fetch it."),
        tag(SESSIONS, "Each system at work is a session: what it does, and what it has come to."),
        tag(
            COSTS,
            "Change `b` and `A` of a live session, which [stays solved](/api/v1/docs#keep-a-system-solved).",
        ),
        tag(
            TOOLS,
            "[Single entries](/api/v1/docs#single-entries) of a solution, and \
             [checks](/api/v1/docs#checks-and-corrections) of a state.",
        ),
        tag(NODE, "The server itself."),
    ])
}

const SOLVING: &str = "Solving";
const SESSIONS: &str = "Sessions";
const COSTS: &str = "Changes of costs";
const TOOLS: &str = "Entries and checks";
const NODE: &str = "Server";

/// Serves the description.
pub async fn document(door: Data<Door>) -> HttpResponse {
    static GUARDED: LazyLock<String> = LazyLock::new(|| DOCUMENT.to_string());
    static OPEN: LazyLock<String> = LazyLock::new(|| without_keys().to_string());
    let text = if door.is_open() { &OPEN } else { &GUARDED };
    HttpResponse::Ok()
        .content_type("application/json")
        .insert_header(("cache-control", "no-cache"))
        .body(in_pieces(text))
}
