//! Schemas of updates of costs and of their acknowledgements.

use serde_json::{Value, json};

use super::{EDITS_MAX, NAME_BYTES_MAX, UPDATES_MAX};
use crate::ids::{FeedPosition, SessionId, SystemVersion};
use crate::protocol::costs::report::MILLISECONDS_MAX;
use crate::protocol::feeds::name_schema;
use crate::protocol::problem::Problem;
use crate::protocol::schema::{Components, object, or_null, reference, said, words};
use crate::protocol::warning::Warning;

/// Adds `CostUpdate`, `CostReport`, `CostUpdates`, and the answers `CostAcknowledgement`, `CostAcknowledgements` and
/// `CostStreamLine`.
pub fn add_costs(components: &mut Components) {
    let update = components.insert("CostUpdate", update());
    let report = components.insert("CostReport", report());
    components.insert(
        "CostUpdates",
        json!({
            "type": "array",
            "items": { "anyOf": [update, report] },
            "maxItems": UPDATES_MAX,
            "description": "Updates that are independent of each other: each is answered for itself.",
        }),
    );
    let acknowledgement = acknowledgement(components);
    let acknowledgement = components.insert("CostAcknowledgement", acknowledgement);
    let results = json!({ "type": "array", "items": acknowledgement });
    let mut all =
        tally("cost_acknowledgements", "What became of the updates of an array, in its order.");
    all["properties"]["results"] = results;
    all["required"].as_array_mut().expect("objects name what they need").push("results".into());
    components.insert("CostAcknowledgements", all);
    let mut end = tally("end", "The last line of a stream: what became of the others.");
    end["properties"]["problem"] = json!({ "allOf": [reference("Problem")], "description": "What ended it, if not its sender." });
    let end = components.insert("CostStreamEnd", end);
    let mapping = json!({ "cost_acknowledgement": acknowledgement["$ref"], "end": end["$ref"] });
    let discriminator = json!({ "propertyName": "type", "mapping": mapping });
    components.insert(
        "CostStreamLine",
        json!({ "oneOf": [acknowledgement, end], "discriminator": discriminator }),
    );
}

/// An update of the two kinds of costs.
pub fn example() -> Value {
    json!({
        "delta_costs": { "indices": [0, 2], "values": [0.01, -0.003] },
        "matrix_updates": [{ "row": 0, "col": 1, "old_value": -1, "new_value": -1.01 }],
        "source_node": "meter-7",
        "sequence": 1,
    })
}

fn update() -> Value {
    let place = json!({ "type": "integer", "minimum": 0, "maximum": u32::MAX });
    let number = json!({ "type": "number" });
    let held = json!({
        "type": ["number", "null"],
        "description": "What the sender believes to be there; the update is refused where it is not.",
    });
    let name = json!({ "type": ["string", "null"], "minLength": 1, "maxLength": NAME_BYTES_MAX });
    let edits = |description: &str, properties: Value, required: &[&str]| {
        let edit = json!({ "type": "object", "properties": properties, "required": required });
        json!({
            "type": ["array", "null"], "items": edit, "maxItems": EDITS_MAX,
            "description": description,
        })
    };
    let additions = json!({
        "type": ["object", "null"],
        "description": "What is added to which entries of `b`; these come first.",
        "properties": {
            "indices": { "type": "array", "items": place },
            "values": { "type": "array", "items": number },
        },
        "required": ["indices", "values"],
    });
    json!({
        "type": "object",
        "description": "A change of the costs of a live session. It counts as a whole or not at all.",
        "properties": {
            "type": or_null(words(["cost_update"])),
            "session_id": {
                "type": ["string", "null"], "format": "uuid",
                "description": "Where the address does not name the session.",
            },
            "feed": said(&or_null(name_schema()), "In place of a session: all sessions that follow this feed."),
            "timestamp": {
                "type": ["string", "number", "null"],
                "description": "When the sender sent it: RFC 3339, or milliseconds. Beside an `update_id`, a repetition \
                    is known by it however late it comes.",
            },
            "delta_costs": additions,
            "rhs_updates": edits(
                "What entries of `b` are set to.",
                json!({ "index": place, "old_value": held, "new_value": number }),
                &["index", "new_value"],
            ),
            "matrix_updates": edits(
                "What entries of `A` are set to, stored or not; 0 deletes.",
                json!({ "row": place, "col": place, "old_value": held, "new_value": number }),
                &["row", "col", "new_value"],
            ),
            "source_node": said(&name, "Who numbers its updates: the same number counts once."),
            "sequence": { "type": ["integer", "null"], "minimum": 0, "maximum": u64::MAX },
            "update_id": said(&name, "A name instead of a `sequence`."),
            "propagation_depth": or_null(place.clone()),
            "computation_confidence": { "type": ["number", "null"], "minimum": 0, "maximum": 1 },
        },
        "anyOf": [
            { "required": ["delta_costs"] },
            { "required": ["rhs_updates"] },
            { "required": ["matrix_updates"] },
        ],
        "examples": [example()],
    })
}

fn report() -> Value {
    let of_update = &update()["properties"];
    json!({
        "type": "object",
        "description": "An agent's present values for entries of `b`. The session merges those of all agents.",
        "properties": {
            "type": words(["cost_report"]),
            "session_id": of_update["session_id"],
            "node_id": { "type": "string", "minLength": 1, "maxLength": NAME_BYTES_MAX },
            "timestamp": {
                "type": ["string", "number", "null"], "minimum": 0, "maximum": MILLISECONDS_MAX,
                "description": "Milliseconds since 1970, or RFC 3339. A report older than the agent's latest is refused.",
            },
            "local_costs": said(&of_update["delta_costs"], "Entries of `b`, each once, and the agent's values."),
            "withdraw": { "type": ["boolean", "null"], "description": "Takes back all earlier values of the agent." },
            "computation_confidence": said(&of_update["computation_confidence"], "Its weight; 1 by default."),
            "network_latency": { "type": ["number", "null"], "description": "Nothing acts on it." },
            "signature": {
                "type": ["string", "null"], "pattern": "^[0-9a-fA-F]{128}$",
                "description": "Ed25519. A server with a list of agents requires it.",
            },
        },
        "required": ["type", "node_id"],
        "anyOf": [{ "required": ["local_costs"] }, { "required": ["withdraw"] }],
    })
}

fn acknowledgement(components: &mut Components) -> Value {
    let whole = json!({ "type": "integer", "minimum": 0 });
    json!({
        "type": "object",
        "description": "What became of an update.",
        "properties": {
            "type": words(["cost_acknowledgement"]),
            "line": said(&whole, "Where the update stood in a stream, from 1."),
            "session_id": components.add::<SessionId>(),
            "feed": name_schema(),
            "position": components.add::<FeedPosition>(),
            "sequence": whole,
            "update_id": { "type": "string" },
            "status": words(["accepted", "duplicate", "refused"]),
            "system_version": components.add::<SystemVersion>(),
            "settled": {
                "type": "boolean",
                "description": "Whether the system is solved with it; only where `wait_ms` was given.",
            },
            "durability": words(["kept", "pending", "not_kept"]),
            "kept_within_ms": whole,
            "problem": components.add::<Problem>(),
            "warnings": { "type": "array", "items": components.add::<Warning>() },
        },
        "required": ["type", "status"],
        "additionalProperties": false,
    })
}

fn tally(name: &'static str, description: &str) -> Value {
    let count = json!({ "type": "integer", "minimum": 0 });
    let members =
        json!({ "type": words([name]), "accepted": count, "duplicates": count, "refused": count });
    object(description, members)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_member_that_is_read_is_described() {
        use crate::protocol::costs::{report, update};
        for (schema, mut read) in
            [(update(), update::MEMBERS.to_vec()), (report(), report::MEMBERS.to_vec())]
        {
            let described = schema["properties"].as_object().unwrap().keys();
            read.sort_unstable();
            assert!(described.clone().eq(read), "{described:?}");
        }
    }
}
