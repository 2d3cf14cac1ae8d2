//! How the text of frames differs from their types: some members are gathered in objects of their own.

use serde_json::{Value, json};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use super::{Frame, StreamError};
use crate::policy::correcting::Cause;
use crate::protocol::problem::Problem;
use crate::protocol::schema::{Components, words, written};

/// Adds the closed set of frames as `Frame`, and each of them by its name. Answers with their types.
pub fn add_frames(components: &mut Components) -> Vec<String> {
    components.add::<Frame>();
    let criteria = ["residual_threshold", "consecutive_iterations", "swarm_agreement"];
    components.gather("ConvergenceSignal", "criteria", &criteria);
    let state = ["residual_norm", "iterations_below_threshold", "swarm_consensus"];
    components.gather("ConvergenceSignal", "current_state", &state);
    components.gather("CorrectionMade", "cause", &["kind", "severity"]);
    let effect = [
        "method",
        "preconditioner",
        "damping",
        "believed_residual_norm",
        "residual_norm",
        "repaired_rows",
    ];
    components.gather("CorrectionMade", "effect", &effect);
    let unknowns = json!({ "type": "integer", "minimum": 0, "description": "Entries of `x`." });
    components.add_member("Solution", "unknowns", unknowns);
    components.split("Frame", "type", "Frame")
}

/// The kinds of causes.
pub fn cause_schema() -> RefOr<Schema> {
    written(words(Cause::ALL.map(Cause::as_str)))
}

impl PartialSchema for StreamError {
    fn schema() -> RefOr<Schema> {
        written(json!({
            "type": "object",
            "description": "Something went wrong; the stream may go on.",
            "properties": { "problem": problem() },
            "required": ["problem"],
        }))
    }
}

impl ToSchema for StreamError {
    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        schemas.push((Problem::name().into_owned(), Problem::schema()));
    }
}

fn problem() -> Value {
    crate::protocol::schema::reference(&Problem::name())
}
