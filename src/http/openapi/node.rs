//! What the server says of itself, and its pages for people.

use serde_json::{Value, json};

use crate::http::api::examples;
use crate::http::openapi::NODE;
use crate::http::openapi::operation::Operation;
use crate::policy::access::Right;
use crate::protocol::problem::ProblemKind::NotFound;
use crate::protocol::schema::Components;
use crate::protocol::status::Health;

pub fn describe(components: &mut Components) -> Vec<Operation> {
    let health = components.add::<Health>();
    let text = || [("text/plain", json!({ "type": "string" }), None)];
    let html = || [("text/html", json!({ "type": "string" }), None)];
    let get = |path, name| Operation::new("get", path, name, NODE);
    let head = |path, name| Operation::new("head", path, name, NODE);
    let is_well = "Whether the server is well";
    let how_well = "`degraded` where it cannot keep all sessions, 503 when it is shutting down.";
    vec![
        get("/livez", "isLive")
            .says("Whether the server runs", "For whoever restarts it. Nobody needs a key for it.")
            .answers(200, "It runs", text()),
        get("/readyz", "isReady")
            .says(
                "Whether the server takes sessions",
                "For whoever sends it requests. Nobody needs a key for it.",
            )
            .answers(200, "It does", text())
            .answers(503, "It is shutting down, or its lease has expired", text()),
        get("/api/v1/health", "getHealth")
            .needs(Right::Metrics)
            .says(is_well, how_well)
            .answers(200, "It takes sessions", [("application/json", health.clone(), None)])
            .answers(503, "It is shutting down", [("application/json", health, None)]),
        head("/api/v1/health", "headHealth")
            .needs(Right::Metrics)
            .says(is_well, "The status alone.")
            .answers(200, "It takes sessions", [])
            .answers(503, "It is shutting down", []),
        get("/api/v1/openapi.json", "getDescription")
            .says("This description", "OpenAPI 3.1, for programs.")
            .answers(200, "The description", [("application/json", any_object(), None)]),
        get("/api/v1/docs", "getDocs")
            .says("This description for people", "With forms to try it out.")
            .answers(200, "A page", html()),
        get("/", "getStartPage")
            .says("The start page", "Draws live systems, and changes them by hand.")
            .answers(200, "A page", html()),
        head("/", "headStartPage").says("The start page", "Its head alone.").answers(
            200,
            "There is a page",
            [],
        ),
        get("/examples/{file}", "getExample")
            .says("A system to begin with", &format!("One of {}.", examples::names().join(", ")))
            .answers(
                200,
                "A Matrix Market file",
                [("text/plain", json!({ "type": "string" }), None)],
            )
            .problems(&[NotFound]),
        get("/problems/{code}", "getProblem")
            .says(
                "What a problem means",
                "And what to do about it; the `type` of each problem leads here.",
            )
            .answers(200, "An explanation", [("text/plain", json!({ "type": "string" }), None)])
            .problems(&[NotFound]),
    ]
}

fn any_object() -> Value {
    json!({ "type": "object" })
}
