//! Ways to have a system solved.

use serde_json::{Value, json};
use weir_solver::{MethodName, PreconditionerName, StatedBound, Undetermined};

use crate::http::openapi::SOLVING;
use crate::http::openapi::operation::{Content, Operation};
use crate::http::request::address::WAIT_MAX;
use crate::ids::SessionId;
use crate::policy::access::Right;
use crate::protocol::frame::EndReason;
use crate::protocol::frame::schema::add_frames;
use crate::protocol::options::schema::options;
use crate::protocol::problem::ProblemKind::{
    self, BodyTimeout, BodyTooLarge, Busy, ForeignOrigin, InvalidQuery, InvalidRequest,
    InvalidSystem, MalformedBody, NotAcceptable, ServerMemory, TooManySessions, TooManyStreams,
    UnsuitableMethod, UnsupportedMediaType, UpgradeRequired,
};
use crate::protocol::schema::{Components, object, reference, said};
use crate::protocol::socket::schema::add_socket;
use crate::protocol::solve::schema::{add_solve, example};
use crate::protocol::status::SessionStatus;
use crate::protocol::warning::Warning;

/// Problems of every body.
pub const OF_BODIES: [ProblemKind; 8] = [
    MalformedBody,
    InvalidRequest,
    UnsupportedMediaType,
    NotAcceptable,
    BodyTooLarge,
    BodyTimeout,
    Busy,
    ForeignOrigin,
];

/// Problems of opening a session, beside those of its body.
const OF_SYSTEMS: [ProblemKind; 5] =
    [InvalidQuery, InvalidSystem, UnsuitableMethod, TooManySessions, ServerMemory];

pub fn describe(components: &mut Components) -> Vec<Operation> {
    add_frames(components);
    add_solve(components);
    let status = components.add::<SessionStatus>();
    let solve = Operation::new("post", "/api/v1/solve-stream", "solve", SOLVING)
        .needs(Right::Solve)
        .says(
            "Solve a system and listen",
            "Answers with the frames of the solve as they come: what was found out, how it converges, and \
             `x`. The session ends with its stream, unless `linger_ms` says otherwise. With `Accept: \
             application/json` the answer is one document when the solve has ended, however it did.",
        )
        .takes(systems())
        .problems(&OF_BODIES)
        .problems(&OF_SYSTEMS)
        .problems(&[TooManyStreams]);
    let create = Operation::new("post", "/api/v1/sessions", "createSession", SOLVING)
        .needs(Right::Solve)
        .says(
            "Solve a system without listening",
            "The session runs to its end whoever listens; `Location` says where it is. With the option \
             `live` it stays and takes changes of its costs.",
        )
        .parameter("query", "wait_ms", "Wait up to this many milliseconds for the solution before answering.", wait())
        .takes(systems())
        .answers(
            201,
            "The session, as it begins; as text its address alone, for shells",
            [("application/json", status, None), ("text/plain", json!({ "type": "string" }), None)],
        )
        .header(201, "Location", "Where the session is.", json!({ "type": "string" }))
        .problems(&OF_BODIES)
        .problems(&OF_SYSTEMS);
    let options = options(components);
    let with_options = |operation: Operation| {
        let operation =
            operation.problems(&[ProblemKind::TooManyFeeds, ProblemKind::StoreUnavailable]);
        options.iter().fold(operation, |operation, (name, schema)| {
            operation.parameter("query", name, "", schema.clone())
        })
    };
    let document = solve_document(components);
    let document = components.insert("SolveDocument", document);
    let solve = streams(with_options(solve), components)
        .or_answers(200, ("application/json", document, None));
    let mut operations = vec![solve, with_options(create)];
    operations.extend(sockets(components));
    operations
}

/// The parameter `wait_ms`.
pub fn wait() -> Value {
    json!({ "type": "integer", "minimum": 0, "maximum": WAIT_MAX.as_millis() as u64 })
}

/// As it is written by `http::solve_document`.
fn solve_document(components: &mut Components) -> Value {
    let number = json!({ "type": ["number", "null"] });
    let mut document = object(
        "What a solve has come to.",
        json!({
            "session_id": components.add::<SessionId>(),
            "converged": { "type": "boolean" },
            "end_reason": components.add::<EndReason>(),
            "detail": { "type": "string", "description": "The reason in a sentence." },
            "method": components.add::<MethodName>(),
            "preconditioner": components.add::<PreconditionerName>(),
            "iterations": { "type": "integer", "minimum": 0 },
            "residual_norm": said(&number, "`‖b − A x‖₂`, true."),
            "relative_residual": number,
            "elapsed_ms": { "type": "number" },
            "error_bound": components.add::<StatedBound>(),
            "warnings": { "type": "array", "items": components.add::<Warning>() },
        }),
    );
    add_certainty(components, &mut document["properties"]);
    document["properties"]["way_out"] =
        json!({ "type": "string", "description": "What to do where it has not converged." });
    document["properties"]["x"] = json!({
        "type": "array", "items": { "type": "number" },
        "description": "What was reached; absent where nothing was, or without `include_solution`.",
    });
    document
}

/// Adds the answer that is a stream of frames.
pub fn streams(operation: Operation, components: &mut Components) -> Operation {
    let data = json!({
        "type": "string",
        "contentMediaType": "application/json",
        "contentSchema": reference("Frame"),
    });
    let event = json!({
        "type": "object",
        "description": "A server-sent event. Its `id` is what `Last-Event-ID` takes.",
        "properties": {
            "event": { "type": "string", "description": "The `type` of the frame." },
            "id": { "type": "string" },
            "data": data,
            "retry": { "type": "integer" },
        },
        "additionalProperties": false,
    });
    components.insert("FrameEvent", event);
    let text = json!({ "type": "string" });
    operation
        .answers(
            200,
            "Frames, each as soon as it is there",
            [
                ("application/x-ndjson", reference("Frame"), None),
                ("text/event-stream", reference("FrameEvent"), None),
            ],
        )
        .header(200, "weir-session-id", "The session that is listened to.", text)
}

/// The forms in which a system may come.
fn systems() -> Vec<Content> {
    let file = json!({ "type": "string", "description": "A square matrix; `b` is all ones." });
    let part = |description: &str| {
        json!({
            "type": "string",
            "contentMediaType": "text/x-matrix-market",
            "description": description,
        })
    };
    let form = json!({
        "type": "object",
        "properties": {
            "matrix": part("A file in Matrix Market or Harwell-Boeing form, may be gzip."),
            "vector": part("The right-hand side: Matrix Market, or one number a line."),
            "options": reference("Options"),
        },
        "required": ["matrix"],
    });
    vec![
        ("application/json", reference("SolveRequest"), Some(example())),
        ("text/x-matrix-market", file, Some(matrix_file())),
        (
            "multipart/form-data",
            form,
            Some(json!({ "matrix": matrix_file(), "vector": "1\n2\n3\n" })),
        ),
    ]
}

/// The matrix of the example as a file.
pub fn matrix_file() -> Value {
    "%%MatrixMarket matrix coordinate real symmetric\n3 3 5\n1 1 2\n2 1 -1\n2 2 2\n3 2 -1\n3 3 2\n"
        .into()
}

fn sockets(components: &mut Components) -> [Operation; 2] {
    add_socket(components);
    let socket = |path, name, summary| {
        let flush = json!({ "type": "integer", "minimum": 1, "maximum": 1_000 });
        let gathers = "Gathers what is sent for so many milliseconds.";
        let messages = json!({
            "received": reference("SocketRequest"),
            "sent": [reference("Frame"), reference("SocketAnswer")],
        });
        Operation::new("get", path, name, SOLVING)
            .needs_one_of(&[])
            .says(
                summary,
                "One socket follows any number of sessions and takes requests beside that, each a JSON \
                 text in one message (`SocketRequest`). It is sent frames (`Frame`) and answers \
                 (`SocketAnswer`).",
            )
            .parameter("query", "flush_interval_ms", gathers, flush)
            .answers(101, "The socket is open", [])
            .problems(&[InvalidQuery, ForeignOrigin, UpgradeRequired])
            .extended("x-websocket-messages", messages)
    };
    [
        socket("/ws/solver", "openSocket", "Open a WebSocket"),
        socket("/api/v1/solve-stream", "upgradeToSocket", "Upgrade to a WebSocket"),
    ]
}

/// What is said of an `x` beside its error bound, where there is something to say.
pub fn add_certainty(components: &mut Components, properties: &mut Value) {
    properties["certainty"] = json!({
        "type": "string",
        "description": "Present where fewer than three digits of `x` are certain: for people.",
    });
    properties["rounding_limited"] = json!({
        "type": "boolean",
        "description": "Present if rounding errors keep the residual above the tolerance. `x` then has the best \
                        attainable accuracy.",
    });
    properties["undetermined"] = json!({
        "type": "array",
        "items": components.add::<Undetermined>(),
        "description": "Present where the matrix is singular: what may be added to `x`, or why nothing solves \
                        the system. At most 100 parts, those without a solution first.",
    });
    properties["undetermined_more"] = json!({
        "type": "integer",
        "minimum": 1,
        "description": "Present where there are more such parts than are listed: how many.",
    });
}
