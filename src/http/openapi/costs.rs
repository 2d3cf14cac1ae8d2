//! Ways to change the costs of live sessions.

use serde_json::json;

use crate::http::openapi::COSTS;
use crate::http::openapi::operation::Operation;
use crate::http::openapi::solving::{OF_BODIES, wait};
use crate::policy::access::Right;
use crate::protocol::costs::NAME_BYTES_MAX;
use crate::protocol::costs::schema::{add_costs, example};
use crate::protocol::problem::ProblemKind::{
    self, InvalidCosts, InvalidQuery, NotLive, OutcomeUnknown, ServerMemory, SessionEnded,
    StaleCosts, TooManyChanges, TooManySessions, UnknownSession, UpdateNameTaken, UpdateTooOld,
};
use crate::protocol::schema::{Components, reference};

const OF_COSTS: [ProblemKind; 12] = [
    InvalidQuery,
    UnknownSession,
    InvalidCosts,
    StaleCosts,
    UpdateNameTaken,
    UpdateTooOld,
    NotLive,
    SessionEnded,
    TooManyChanges,
    TooManySessions,
    ServerMemory,
    OutcomeUnknown,
];

const OF_REPORTS: [ProblemKind; 5] = [
    ProblemKind::ReportedCosts,
    ProblemKind::UnknownAgent,
    ProblemKind::InvalidSignature,
    ProblemKind::AgentConflict,
    ProblemKind::TooManyAgents,
];

/// What an update of many edits may be.
const ARRAYS: &str = "What `numpy.savez` writes: `delta_indices` and `delta_values` are added to `b`, `rhs_indices` and \
     `rhs_values` set it, `matrix_rows`, `matrix_cols` and `matrix_values` set entries of `A`. Each may be absent.";

pub fn describe(components: &mut Components) -> Vec<Operation> {
    add_costs(components);
    let session = json!({ "type": "string", "format": "uuid" });
    vec![
        change("/api/v1/sessions/{id}/costs", "changeCosts", "Change costs"),
        change("/api/v1/swarm/costs", "changeCostsAnywhere", "Change costs of several sessions")
            .parameter(
                "query",
                "session_id",
                "The session of all updates; without it each names its own, or a feed.",
                session,
            )
            .problems(&[ProblemKind::TooManyFeeds]),
    ]
}

fn change(path: &'static str, name: &str, summary: &str) -> Operation {
    let update = json!({ "anyOf": (["CostUpdate", "CostReport", "CostUpdates"].map(reference)) });
    let answer =
        json!({ "anyOf": (["CostAcknowledgement", "CostAcknowledgements"].map(reference)) });
    let acknowledge = json!({ "type": "string", "enum": ["each", "refused"], "default": "each" });
    let name_schema = json!({ "type": "string", "minLength": 1, "maxLength": NAME_BYTES_MAX });
    let number = json!({ "type": "integer", "minimum": 0 });
    let line = format!("{}\n", example());
    Operation::new("post", path, name, COSTS)
        .needs(Right::Change)
        .says(
            summary,
            "One update or report, or an array of them, each answered for itself. As a stream of lines the request \
             stays open, and each line is acknowledged as soon as it counts.",
        )
        .parameter("query", "source_node", "Who sends an update that is an archive of arrays.", name_schema)
        .parameter("query", "sequence", "Its number there: sent again, it counts once.", number)
        .at_least("Keeps updates in order across a failover: set it to the version of your previous update.")
        .parameter("query", "acknowledge", "Which lines of a stream are answered.", acknowledge)
        .parameter(
            "query",
            "wait_ms",
            "Wait up to this many milliseconds until the accepted changes are solved. Not for streams of lines.",
            wait(),
        )
        .takes([
            ("application/json", update, Some(example())),
            (
                "application/x-ndjson",
                json!({ "type": "string", "description": "One `CostUpdate` or `CostReport` a line." }),
                Some(line.into()),
            ),
            ("application/x-npz", json!({ "type": "string", "format": "binary", "description": ARRAYS }), None),
        ])
        .answers(
            200,
            "The update was accepted, or those of an array are answered",
            [
                ("application/json", answer, None),
                ("application/x-ndjson", reference("CostStreamLine"), None),
            ],
        )
        .problems(&OF_BODIES)
        .problems(&OF_COSTS)
        .problems(&OF_REPORTS)
}
