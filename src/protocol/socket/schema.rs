//! Schemas of what goes over a WebSocket beside frames: the requests of a client, and their answers.

use serde_json::{Value, json};

use super::{MessageKind, REQUEST_ID_BYTES_MAX};
use crate::ids::SessionId;
use crate::protocol::problem::Problem;
use crate::protocol::schema::{Components, object, or_null, reference, said, words};
use crate::protocol::warning::Warning;

/// Adds `SocketRequest`, what a client may send, and `SocketAnswer`, what it is sent beside frames.
pub fn add_socket(components: &mut Components) {
    let requests = MessageKind::ALL.map(|kind| {
        let form = json!({ "allOf": [body_of(kind), envelope(kind)] });
        components.insert(&format!("{kind:?}Message"), form)
    });
    components.insert("SocketRequest", json!({ "oneOf": requests }));
    let session = json!({ "session_id": components.add::<SessionId>() });
    let problem = json!({ "problem": components.add::<Problem>() });
    let answered = answered(components);
    let own = [
        ("SubscribedAnswer", "subscribed", "The session's frames follow.", &session),
        ("UnsubscribedAnswer", "unsubscribed", "None of its frames follow.", &session),
        ("CancelledAnswer", "cancelled", "The session was ended and is forgotten.", &session),
        ("AuthorizedAnswer", "authorized", "The socket goes on with that token.", &json!({})),
        ("PongAnswer", "pong", "The answer to `ping`.", &json!({})),
        ("RefusedAnswer", "error", "What was asked cannot be done.", &problem),
    ]
    .map(|(name, kind, description, members)| {
        let mut members = members.clone();
        members["type"] = words([kind]);
        (name, object(description, members))
    });
    let shared = [("CostAcknowledgement", "CostAnswer"), ("VerifyAnswer", "VerificationAnswer")]
        .map(|(document, name)| (name, reference(document)));
    let answers: Vec<Value> = own
        .into_iter()
        .chain(shared)
        .map(|(name, answer)| components.insert(name, json!({ "allOf": [answer, answered] })))
        .collect();
    components.insert("SocketAnswer", json!({ "oneOf": answers }));
}

/// What each message of a client may have beside its body.
fn envelope(kind: MessageKind) -> Value {
    let text = json!({ "type": "string", "maxLength": REQUEST_ID_BYTES_MAX });
    let number = json!({ "type": "integer", "minimum": 0, "maximum": u64::MAX });
    let id = json!({ "anyOf": [text, number, { "type": "null" }] });
    json!({
        "type": "object",
        "properties": {
            "type": words([kind.as_str()]),
            "request_id": said(&id, "Is repeated by the answer."),
            "at_least": said(
                &or_null(number),
                "For `subscribe`, `verify`, `cost_update` and `cost_report`: fail with `update-lost` if the update of \
                 this version was lost.",
            ),
        },
        "required": ["type"],
    })
}

fn body_of(kind: MessageKind) -> Value {
    let session = json!({ "session_id": { "type": "string", "format": "uuid" } });
    match kind {
        MessageKind::SolveRequest => reference("SolveRequest"),
        MessageKind::CostUpdate => reference("CostUpdate"),
        MessageKind::CostReport => reference("CostReport"),
        MessageKind::Verify => reference("VerifyRequest"),
        MessageKind::Subscribe => {
            let mut members = session;
            members["from_sequence"] = json!({
                "type": ["integer", "null"], "minimum": 0, "description": "The first frame that is wanted.",
            });
            members["include_solution"] = or_null(json!({ "type": "boolean", "default": true }));
            json!({ "type": "object", "properties": members, "required": ["session_id"] })
        }
        MessageKind::Unsubscribe | MessageKind::Cancel => {
            json!({ "type": "object", "properties": session, "required": ["session_id"] })
        }
        MessageKind::Authorize => json!({
            "type": "object",
            "properties": { "token": {
                "type": "string",
                "description": "The next key or token of the same caller, before the present one ends.",
            } },
            "required": ["token"],
        }),
        MessageKind::Ping => json!({ "type": "object" }),
    }
}

/// What tells which request an answer is for.
fn answered(components: &mut Components) -> Value {
    json!({
        "type": "object",
        "properties": {
            "in_reply_to": words(MessageKind::NAMES),
            "request_id": { "type": ["string", "integer"] },
            "warnings": { "type": "array", "items": components.add::<Warning>() },
        },
    })
}
