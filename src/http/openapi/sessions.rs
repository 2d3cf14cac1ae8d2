//! Ways to follow, ask and end a session.

use serde_json::{Value, json};
use weir_solver::StatedBound;

use crate::http::api::sessions::{LINK_VALID_S, LINK_VALID_S_MAX};
use crate::http::api::solution::INDICES_MAX;
use crate::http::openapi::SESSIONS;
use crate::http::openapi::operation::Operation;
use crate::http::openapi::solving::{add_certainty, streams, wait};
use crate::http::request::address::WAIT_DEFAULT;
use crate::ids::{SessionId, SystemVersion};
use crate::policy::access::Right;
use crate::protocol::certificate::Certificate;
use crate::protocol::frame::EndReason;
use crate::protocol::picture::PictureDocument;
use crate::protocol::problem::ProblemKind::{
    Busy, ForeignOrigin, InvalidQuery, NoQuorum, NotAcceptable, NotCertified, ServerMemory,
    SessionEnded, SolutionNotReady, StoreUnavailable, TooManySessions, TooManyStreams,
    UnknownIndex, UnknownSession,
};
use crate::protocol::schema::{Components, object, said};
use crate::protocol::status::{
    NodeOverview, ResidualCourse, SessionLink, SessionStatus, SwarmStatus,
};

pub fn describe(components: &mut Components) -> Vec<Operation> {
    let status = components.add::<SessionStatus>();
    let residuals = components.add::<ResidualCourse>();
    let picture = components.add::<PictureDocument>();
    let link = components.add::<SessionLink>();
    let overview = components.add::<NodeOverview>();
    let swarm = components.add::<SwarmStatus>();
    let read = |path, name| {
        Operation::new("get", path, name, SESSIONS)
            .needs(Right::Read)
            .reads_your_writes()
            .problems(&[UnknownSession, NotAcceptable])
    };
    vec![
        listen(components),
        solution(components), certificate(components),
        read("/api/v1/sessions/{id}", "getSession")
            .says("What a session does", "Its state, method and last residual.")
            .answers(200, "The session", [("application/json", status.clone(), None)]),
        read("/api/v1/status/{id}", "getStatus")
            .says("Status of a session", "The same as `GET /api/v1/sessions/{id}`.")
            .answers(200, "The session", [("application/json", status, None)]),
        read("/api/v1/sessions/{id}/residuals", "getResiduals")
            .says("How the residual went", "Over the last 1,000 states, and its trend.")
            .answers(200, "The course of the residual", [("application/json", residuals, None)])
            .problems(&[TooManySessions, ServerMemory]),
        read("/api/v1/sessions/{id}/picture", "getPicture")
            .says(
                "How to draw `x`",
                "Places for the unknowns, and what joins them: as a grid, as a graph, or none where `x` is \
                 best drawn against its index.",
            )
            .answers(200, "Places and edges", [("application/json", picture, None)])
            .problems(&[SessionEnded, SolutionNotReady, Busy, TooManySessions, ServerMemory]),
        Operation::new("post", "/api/v1/sessions/{id}/link", "createLink", SESSIONS)
            .needs(Right::Read)
            .says(
                "Share a session",
                "A link with which anybody may read this session for a while: as a page, or as `?link=` in its \
                 addresses, where a browser sends no key. It ends with the key or token that it was made with.",
            )
            .parameter(
                "query",
                "valid_s",
                &format!("For how many seconds; {LINK_VALID_S} by default."),
                json!({ "type": "integer", "minimum": 1, "maximum": LINK_VALID_S_MAX }),
            )
            .answers(201, "The link", [("application/json", link, None)])
            .problems(&[UnknownSession, NotAcceptable, InvalidQuery, ForeignOrigin]),
        Operation::new("delete", "/api/v1/sessions/{id}", "deleteSession", SESSIONS)
            .needs(Right::Solve)
            .says("End a session", "It is forgotten; those who listen get their `end`.")
            .answers(204, "The session is no more", [])
            .problems(&[UnknownSession, StoreUnavailable, ForeignOrigin]),
        Operation::new("get", "/api/v1/status", "getOverview", SESSIONS)
            .needs(Right::Read)
            .says("All sessions", "The server and its sessions, oldest first, 1,000 at most.")
            .answers(200, "The server and its sessions", [("application/json", overview, None)])
            .problems(&[NotAcceptable]),
        Operation::new("get", "/api/v1/swarm", "getSwarm", SESSIONS)
            .needs_one_of(&[])
            .says(
                "All servers",
                "Those that keep their sessions in the same store, with their leases and how many sessions each has.",
            )
            .answers(200, "The servers", [("application/json", swarm, None)])
            .problems(&[NotAcceptable]),
    ]
}

fn listen(components: &mut Components) -> Operation {
    let number = json!({ "type": "integer", "minimum": 0, "maximum": u64::MAX });
    let listen = Operation::new("get", "/api/v1/sessions/{id}/stream", "listen", SESSIONS)
        .needs(Right::Read)
        .says(
            "Listen to a session",
            "The facts so far, then what follows. With `Last-Event-ID` or `from_sequence` only what was \
             missed since, or a `snapshot` and a `gap` where that is no longer kept.",
        )
        .reads_your_writes()
        .parameter("query", "from_sequence", "The first frame that is wanted.", number)
        .parameter(
            "query",
            "include_solution",
            "Whether the whole of `x` is sent before the end.",
            json!({ "type": "boolean", "default": true }),
        )
        .parameter(
            "query",
            "flush_interval_ms",
            "Gathers frames for so many milliseconds before they are written.",
            json!({ "type": "integer", "minimum": 1, "maximum": 1_000 }),
        )
        .parameter(
            "header",
            "Last-Event-ID",
            "The id of the last event that was had; browsers send it by themselves.",
            json!({ "type": "string" }),
        )
        .answers(204, "There is nothing that was not had, and there never will be", [])
        .problems(&[InvalidQuery, UnknownSession, NotAcceptable])
        .problems(&[TooManyStreams, TooManySessions, ServerMemory, SolutionNotReady]);
    streams(listen, components)
}

fn certificate(components: &mut Components) -> Operation {
    let flag = || json!({ "type": "string", "enum": ["1", "true", "0", "false"] });
    let patience = format!("How long to wait at most; {} by default.", WAIT_DEFAULT.as_millis());
    Operation::new("get", "/api/v1/sessions/{id}/certificate", "getCertificate", SESSIONS).needs(Right::Read)
.says("The latest certificate", "A statement about a solved state that a quorum of validators has signed. The first one is waited for.")
.parameter("query", "settled", "Wait for one of the version that is current now.", flag())
.at_least("Wait for one of this version or a later one.")
.parameter("query", "wait_ms", &patience, wait())
.parameter("query", "include_solution", "Whether it comes with its `x`.", flag())
.answers(200, "The certificate", [("application/json", components.add::<Certificate>(), None)])
.problems(&[InvalidQuery, UnknownSession, NotAcceptable, NotCertified, SessionEnded])
.problems(&[NoQuorum, SolutionNotReady, Busy, TooManySessions, ServerMemory])
}

fn solution(components: &mut Components) -> Operation {
    let document = solution_document(components);
    let document = components.insert("SolutionDocument", document);
    let binary = json!({
        "type": "string",
        "format": "binary",
        "description": "Little-endian 64-bit floats, one after the other; none where there is no `x`. \
                        Headers say the same as the members of the document: `weir-settled`, \
                        `weir-settled-version`, `weir-residual-norm` and so on.",
    });
    let indices = json!({
        "type": "array",
        "items": { "type": "integer", "minimum": 0, "maximum": u32::MAX },
        "minItems": 1,
    });
    let version = json!({ "type": "integer", "minimum": 0 });
    let asked =
        format!("Only these entries, from 0, with commas between them; at most {INDICES_MAX}.");
    Operation::new("get", "/api/v1/sessions/{id}/solution", "getSolution", SESSIONS)
        .needs(Right::Read)
        .says(
            "The present solution",
            "`x` with the residual that was measured for it, and whether it is `settled`. With `settled`, \
             `at_least` or `wait_ms` the answer comes when the system is solved, when nothing can solve it \
             before its next change, or when the time is over.",
        )
        .parameter(
            "query",
            "settled",
            "Wait until the version that is current now is solved.",
            json!({ "type": "string", "enum": ["1", "true", "0", "false"] }),
        )
        .at_least("Wait until this version or a later one is solved.")
        .parameter(
            "query",
            "wait_ms",
            &format!("How long to wait at most; {} by default.", WAIT_DEFAULT.as_millis()),
            wait(),
        )
        .parameter("query", "indices", &asked, indices)
        .listed()
        .answers(
            200,
            "The solution",
            [("application/json", document, None), ("application/octet-stream", binary, None)],
        )
        .header(200, "weir-settled", "Whether `x` is solved.", json!({ "type": "boolean" }))
        .header(200, "weir-system-version", "The version of the system.", version)
        .problems(&[InvalidQuery, UnknownSession, UnknownIndex])
        .problems(&[SolutionNotReady, NotAcceptable, TooManySessions, ServerMemory])
}

/// As it is written piece by piece by `http::solution`.
fn solution_document(components: &mut Components) -> Value {
    let whole = json!({ "type": "integer", "minimum": 0 });
    let mut document = object(
        "What a session has come to.",
        json!({
            "session_id": components.add::<SessionId>(),
            "settled": {
                "type": "boolean",
                "description": "Whether `x` solves the version that was asked for, or else the present one.",
            },
            "system_version": components.add::<SystemVersion>(),
            "iteration": whole,
            "unknowns": whole,
        }),
    );
    let optional = json!({
        "settled_version": said(&whole, "The latest version that `x` is known to solve."),
        "end_reason": components.add::<EndReason>(),
        "obstacle": {
            "type": "string",
            "description": "What keeps the system from being solved before it is changed again.",
        },
        "residual_norm": {
            "type": "number", "description": "`‖b − A x‖₂` of the present system, true.",
        },
        "relative_residual": { "type": "number" },
        "converged": {
            "type": "boolean", "description": "Whether `x` solves the present system.",
        },
        "x": {
            "type": "array", "items": { "type": "number" },
            "description": "Absent while the session is in a long set-up, or ended without a state.",
        },
    });
    let optional = optional.as_object().into_iter().flatten();
    optional.for_each(|(name, schema)| document["properties"][name] = schema.clone());
    document["properties"]["error_bound"] = components.add::<StatedBound>();
    add_certainty(components, &mut document["properties"]);
    document["properties"]["indices"] =
        json!({ "type": "array", "items": whole, "description": "Those that were asked for." });
    document
}
