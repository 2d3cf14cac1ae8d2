//! Responses to individual WebSocket requests.

use schemars::JsonSchema;
use serde::Serialize;
use weir_policy::ids::SessionName;

use crate::costs::CostAcknowledgement;
use crate::json::{JsonObject, to_vec};
use crate::problem::Problem;
use crate::problem::warning::Warning;
use crate::socket::RequestEnvelope;
use crate::verification::VerifyResponse;

/// A response that exists only on a WebSocket: the confirmation of a `subscribe`, `unsubscribe`,
/// `cancel`, `authorize` or `ping` request, or an error.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Reply {
    /// The subscription is active, and the session's frames follow.
    Subscribed { session_id: SessionName },
    /// The subscription has ended, and no more of the session's frames follow.
    Unsubscribed { session_id: SessionName },
    /// The session was ended and deleted.
    Cancelled { session_id: SessionName },
    /// The connection now uses the new API key or token.
    Authorized,
    /// The response to `ping`.
    Pong,
    /// The client's WebSocket request failed, for the reason given in `problem`.
    Error { problem: Box<Problem> },
}

/// The server's JSON response to one WebSocket request: the result, any warnings, and the request's
/// type and ID.
#[derive(Serialize, JsonSchema)]
#[schemars(extend("x-variant-suffix" = "Response"))]
pub struct SocketResponse<'a> {
    #[serde(flatten)]
    #[schemars(with = "AnyReply<'a>")]
    reply: &'a Reply,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    warnings: &'a [Warning],
    #[serde(flatten)]
    envelope: &'a RequestEnvelope,
}

/// The schema of any WebSocket response. Updates and verifications get the same responses as over
/// HTTP, extended by [`append_envelope`].
#[derive(JsonSchema)]
#[serde(untagged)]
#[expect(dead_code, reason = "only its schema is used")]
enum AnyReply<'a> {
    Socket(Reply),
    Update(Box<CostAcknowledgement<'a>>),
    Check(Box<VerifyResponse>),
}

impl Reply {
    /// Encodes the reply as a JSON message.
    pub fn to_json(&self, envelope: &RequestEnvelope, warnings: &[Warning]) -> Vec<u8> {
        to_vec(&SocketResponse { reply: self, warnings, envelope })
    }
}

/// Adds `in_reply_to` and `request_id` to the JSON object at the end of `out`.
pub fn append_envelope(out: &mut Vec<u8>, envelope: &RequestEnvelope) {
    let closing = out.pop();
    debug_assert_eq!(closing, Some(b'}'), "`out` must end with a JSON object");
    let mut object = JsonObject::resume(out);
    object.fields(envelope);
    object.close();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problem::ProblemKind;
    use crate::socket::{MessageKind, RequestId};

    #[test]
    fn response_echoes_request_type_and_id() {
        let session = weir_policy::ids::SessionId::from_random_bits(5).into();
        let envelope = RequestEnvelope {
            kind: Some(MessageKind::Subscribe),
            request_id: Some(RequestId::Text("a\"b".into())),
            at_least: None,
        };
        let text = |reply: Reply, envelope: &RequestEnvelope| {
            String::from_utf8(reply.to_json(envelope, &[])).unwrap()
        };
        insta::assert_snapshot!(text(Reply::Subscribed { session_id: session }, &envelope), @r#"{"type":"subscribed","session_id":"00000000-0000-8000-8000-000000000005","in_reply_to":"subscribe","request_id":"a\"b"}"#);
        let problem = Problem::new(ProblemKind::UnknownSession, "no such session");
        insta::assert_snapshot!(text(Reply::Error { problem: Box::new(problem) }, &RequestEnvelope::default()), @r#"{"type":"error","problem":{"type":"/problems/unknown-session","title":"Session not found","status":404,"category":"session_not_found","detail":"no such session"}}"#);
    }
}
