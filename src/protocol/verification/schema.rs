//! Schemas of checks: what may be asked, and the result, which is written by hand.

use serde_json::{Value, json};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use super::{ROWS_MAX, VerificationResult};
use crate::ids::{SessionId, SystemVersion};
use crate::policy::verification::{PROBES, PROBES_MAX};
use crate::protocol::certificate::NONCE_MAX;
use crate::protocol::certification::{Certification, DEADLINE, DEADLINE_MAX};
use crate::protocol::schema::{Components, object, said, words, written};
use crate::protocol::timestamp::Timestamp;
use crate::protocol::warning::Warning;

/// Adds the request and its answer, as `VerifyRequest` and `VerifyAnswer`.
pub fn add_verification(components: &mut Components) {
    let request = json!({
        "type": "object",
        "description": "Which rows of a session's state are to be looked at afresh: those that the \
                        server draws, `rows`, or all of them.",
        "properties": members_of_request(),
        "required": ["session_id"],
        "examples": [{ "session_id": "6f9f1c9e-5b0a-4c7e-8f57-0c9d7a1b2c3d", "probe_count": 20 }],
    });
    components.insert("VerifyRequest", request);
    let warnings = json!({ "type": "array", "items": components.add::<Warning>() });
    let whose = json!({
        "type": "object",
        "properties": {
            "type": words(["verification_result"]),
            "session_id": components.add::<SessionId>(),
            "timestamp": components.add::<Timestamp>(),
            "system_version": components.add::<SystemVersion>(),
            "warnings": warnings,
        },
        "required": ["type", "session_id", "timestamp", "system_version", "warnings"],
    });
    let result = components.add::<VerificationResult>();
    let votes = json!({ "oneOf": [components.add::<Certification>(), { "type": "null" }] });
    components.insert("VerifyAnswer", json!({ "allOf": [result, whose, votes] }));
}

fn members_of_request() -> Value {
    json!({
        "session_id": { "type": "string", "format": "uuid" },
        "probe_count": {
            "type": ["integer", "null"],
            "minimum": 1,
            "maximum": PROBES_MAX,
            "default": PROBES,
            "description": "Probes of up to 100 rows that the server draws.",
        },
        "rows": {
            "type": ["array", "null"],
            "items": { "type": "integer", "minimum": 0, "maximum": u32::MAX },
            "minItems": 1,
            "maxItems": ROWS_MAX,
        },
        "exhaustive": { "type": ["boolean", "null"], "default": false },
        "certificate": {
            "type": ["boolean", "null"],
            "default": false,
            "description": "Also have the validators certify the next solved state.",
        },
        "nonce": {
            "type": ["string", "null"],
            "maxLength": NONCE_MAX,
            "description": "They sign it with the rest, which shows that the certificate is new.",
        },
        "wait_ms": {
            "type": ["integer", "null"],
            "minimum": 1,
            "maximum": DEADLINE_MAX.as_millis() as u64,
            "default": DEADLINE.as_millis() as u64,
            "description": "How long to wait for a solved state and for all witnesses.",
        },
        "include_solution": {
            "type": ["boolean", "null"],
            "default": false,
            "description": "Whether the certificate comes with its `x`.",
        },
    })
}

impl PartialSchema for VerificationResult {
    fn schema() -> RefOr<Schema> {
        let count = json!({ "type": "integer", "minimum": 0 });
        let part = json!({ "type": "number", "minimum": 0, "maximum": 1 });
        let properties = json!({
            "probe_id": { "type": "string", "description": "Names this check." },
            "checked_version": said(&count, "The version of the system that was looked at."),
            "iteration": said(&count, "The iteration of the state that was looked at."),
            "verified": {
                "type": "boolean",
                "description": "The state is said to meet its tolerance, and no row speaks against it.",
            },
            "verification_score": said(&part, "The part of the rows that are as they should be."),
            "converged": {
                "type": "boolean",
                "description": "Whether the state is said to meet its tolerance.",
            },
            "residual_components": {
                "type": "array",
                "items": { "type": "number" },
                "description": "The largest residual of a row, for each probe.",
            },
            "residual_threshold": {
                "type": "number",
                "description": "`tolerance · ‖b‖₂`: what all rows together may come to.",
            },
            "residual_norm_seen": {
                "type": "number",
                "description": "The residual norm of the rows looked at.",
            },
            "residual_norm_estimated": {
                "type": "number",
                "description": "The norm of all rows by those; exact when it was all.",
            },
            "rows_probed": said(&count, "Distinct rows looked at."),
            "unknowns": count,
            "exhaustive": { "type": "boolean", "description": "All rows were asked for." },
            "escalated": {
                "type": "boolean",
                "description": "Rows that were drawn or named looked wrong, so all were looked at.",
            },
            "faults": faults(&count),
            "detection": detection(&part),
            "drift_detected": {
                "type": "boolean",
                "description": "A residual that was kept is not the true one.",
            },
            "correction_applied": {
                "type": "boolean",
                "description": "The session is going to mend what is at fault.",
            },
            "verification_time_ms": { "type": "number" },
        });
        written(object("What a look at rows of a state came to.", properties))
    }
}

impl ToSchema for VerificationResult {}

fn faults(count: &Value) -> Value {
    let properties = json!({
        "over_tolerance": said(count, "Above what their own scale allows, or alone above what all rows together may come to."),
        "untracked": said(count, "With another residual than the one that is kept."),
        "altered": said(count, "That do not hold what was opened with and accepted."),
        "first_row": { "type": ["integer", "null"], "minimum": 0 },
    });
    object("Rows that are not as they should be, by what is wrong with them.", properties)
}

fn detection(part: &Value) -> Value {
    let properties = json!({
        "one_row": said(part, "The probability with which one faulty row would have been met."),
        "one_row_in_a_hundred": said(part, "The same where one row in a hundred is faulty."),
        "confidence": part,
        "rows": {
            "type": ["integer", "null"],
            "minimum": 0,
            "description": "So many faulty rows would not have been missed, with that confidence.",
        },
    });
    object("What a look at so many rows would have met.", properties)
}
