//! Schemas of requests for single entries and of their answers.

use serde_json::{Map, Value, json};
use weir_solver::advanced::entries::{BoundKind, EntryEnd, EntryMethod};

use super::{ENTRIES_MAX, EntriesOptions, TIME_BUDGET_MAX};
use crate::ids::{SessionId, SystemVersion};
use crate::protocol::schema::{Components, object, or_null, reference, said};
use crate::protocol::warning::Warning;

/// Adds `EntriesRequest`, `EntriesOptions` (the same without a system) and `EntriesAnswer`.
pub fn add_entries(components: &mut Components) {
    let mut members = options();
    components.insert(
        "EntriesOptions",
        json!({
            "type": "object",
            "description": "Which entries, how close, and how dear they may be.",
            "properties": members,
        }),
    );
    members.insert("session_id".into(), json!({ "type": ["string", "null"], "format": "uuid" }));
    members.insert("matrix".into(), reference("Matrix"));
    members.insert("vector".into(), reference("Vector"));
    members.insert("options".into(), or_null(reference("EntriesOptions")));
    components.insert(
        "EntriesRequest",
        json!({
            "type": "object",
            "description": "A system, or the id of a live session, and which entries of its solution are \
                            wanted.",
            "properties": members,
            "anyOf": [{ "required": ["entries"] }, { "required": ["options"] }],
            "examples": [example()],
        }),
    );
    add_answer(components);
}

/// A request for the entry in the middle of a small system.
pub fn example() -> Value {
    json!({
        "matrix": [[4, -1, 0], [-1, 4, -1], [0, -1, 4]],
        "vector": [1, 2, 3],
        "entries": [1],
        "accuracy": 1e-6,
    })
}

fn options() -> Map<String, Value> {
    let part = json!({ "type": "number", "exclusiveMinimum": 0, "exclusiveMaximum": 1 });
    let whole = |from: u64, longest: u64, default: Value, description: &str| {
        json!({
            "type": ["integer", "null"], "minimum": from, "maximum": longest, "default": default,
            "description": description,
        })
    };
    let one_of = |name: &str, schema: Value| {
        json!({
            "type": "object",
            "properties": { name: schema },
            "required": [name],
            "additionalProperties": false,
        })
    };
    let size = json!({ "type": "number", "exclusiveMinimum": 0 });
    let longest = TIME_BUDGET_MAX.as_millis() as u64;
    let EntriesOptions { inquiry, time_budget } = EntriesOptions::default();
    let options = json!({
        "entries": {
            "type": "array",
            "items": { "type": "integer", "minimum": 0, "maximum": u32::MAX },
            "minItems": 1,
            "maxItems": ENTRIES_MAX,
            "description": "Indices of unknowns, from 0.",
        },
        "accuracy": {
            "anyOf": [part, one_of("relative", part.clone()), one_of("absolute", size), { "type": "null" }],
            "default": 1e-3,
            "description": "The bound is to be at most this part of the entry itself, or so much in all.",
        },
        "confidence": {
            "type": ["number", "null"], "minimum": 0.5, "exclusiveMaximum": 1,
            "description": "Bounds may fail with the rest of the probability; without it they are \
                            proofs, where there can be one.",
        },
        "seed": whole(0, u64::MAX, json!(inquiry.seed), "Of the draws behind a confidence."),
        "touched_entries_max": whole(1, u64::MAX, json!(inquiry.entries_max), "Matrix entries that may be read."),
        "time_budget_ms": whole(1, longest, json!(time_budget.as_millis() as u64), "What is known by then is the answer."),
        "memory_bytes_max": whole(1, u64::MAX, json!(inquiry.memory_bytes_max), "For factors and vectors."),
    });
    options.as_object().cloned().unwrap_or_default()
}

fn add_answer(components: &mut Components) {
    let count = json!({ "type": "integer", "minimum": 0 });
    let number = json!({ "type": "number" });
    let maybe = json!({ "type": ["number", "null"] });
    let touched = said(&count, "Matrix entries read or written.");
    let bound = json!({
        "type": "object",
        "description": "What is known of the error.",
        "properties": {
            "kind": components.add::<BoundKind>(),
            "absolute": maybe,
            "relative": said(&maybe, "Against the entry itself; `null` where that may be 0."),
            "confidence": said(&number, "With which a probabilistic bound holds."),
        },
        "required": ["kind"],
        "additionalProperties": false,
    });
    let entry = object(
        "One entry, as far as it is known.",
        json!({
            "entry": count,
            "value": said(&maybe, "`null` where the search ended before anything was known."),
            "error_bound": bound,
            "end": components.add::<EntryEnd>(),
            "method": components.add::<EntryMethod>(),
            "reasons": { "type": "array", "items": { "type": "string" } },
            "touched_entries": touched,
            "pushes": count,
            "walks": count,
            "took_ms": number,
        }),
    );
    let set_up = object(
        "What was done before the first entry.",
        json!({ "finding": { "type": "string" }, "touched_entries": touched, "took_ms": number }),
    );
    let accuracy = json!({
        "type": "object",
        "properties": { "absolute": number, "relative": number },
        "additionalProperties": false,
    });
    let mut answer = object(
        "The entries in the order in which they were asked for.",
        json!({
            "unknowns": count,
            "nonzeros": count,
            "accuracy": accuracy,
            "entries": { "type": "array", "items": entry },
            "touched_entries": touched,
            "took_ms": number,
            "warnings": { "type": "array", "items": components.add::<Warning>() },
        }),
    );
    // Of a session and of a system of its own; never both.
    answer["properties"]["session_id"] = components.add::<SessionId>();
    answer["properties"]["system_version"] = components.add::<SystemVersion>();
    answer["properties"]["converged"] = json!({ "type": "boolean" });
    answer["properties"]["set_up"] = set_up;
    components.insert("EntriesAnswer", answer);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_member_that_is_read_is_described() {
        let mut components = Components::default();
        components.insert("Matrix", json!({}));
        components.insert("Vector", json!({}));
        add_entries(&mut components);
        let request = &components.used_by(&reference("EntriesRequest"))["EntriesRequest"];
        let described = request["properties"].as_object().unwrap().keys();
        let mut read = super::super::request::MEMBERS;
        read.sort_unstable();
        assert!(described.clone().eq(read), "{described:?}");
    }
}
