//! WebSocket messages: the requests that a client can send, and their responses.
//!
//! `solve_request`, `cost_update` and `verify` have the same bodies and parsers as the HTTP
//! endpoints. Frames are the same as in other streams.

mod partial_json;
mod reply;

pub use partial_json::PartialJson;
pub use reply::{Reply, SocketResponse, append_envelope};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::ids::{FrameSequence, SessionName, SystemVersion};

use crate::costs::{ReportBody, UpdateBody};
use crate::parse::Json;
use crate::problem::warning::Warning;
use crate::problem::{Problem, ProblemKind};
use crate::solve::options::RequestOptions;
use crate::solve::{SolveBody, SolveRequest};
use crate::stream::follow::{Follow, FollowField};
use crate::stream::watch::{DeadBand, Watch, WatchedField};
use crate::verification::{VerifyBody, VerifyRequest};

/// The fields of [`EnvelopeFields`], which the parser of a message's body skips.
const ENVELOPE: [&str; 3] = ["type", "request_id", "at_least"];

/// Maximum length of `request_id`, in bytes.
pub(crate) const MAX_REQUEST_ID_BYTES: usize = 128;

/// What a WebSocket client asks for in a message's `type` field, such as a solve, a subscription,
/// an update or a verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum MessageKind {
    SolveRequest,
    Subscribe,
    Unsubscribe,
    CostUpdate,
    CostReport,
    Verify,
    Cancel,
    Authorize,
    Ping,
}

/// A JSON message from a WebSocket client, such as a request to solve, subscribe, update or verify,
/// with an optional ID to match its response.
// A message is parsed in two steps, because a large body is parsed on another thread: first its
// `MessageKind`, and then the type of that variant.
#[derive(JsonSchema)]
#[schemars(extend("x-variant-suffix" = "Message"))]
pub struct SocketRequest {
    #[schemars(flatten)]
    pub message: SocketMessage,
    #[schemars(flatten)]
    pub envelope: EnvelopeFields,
}

#[derive(JsonSchema)]
#[schemars(tag = "type", rename_all = "snake_case")]
pub enum SocketMessage {
    SolveRequest(Box<SolveBody>),
    Subscribe(SubscribeBody),
    Unsubscribe(SessionBody),
    CostUpdate(Box<UpdateBody>),
    CostReport(Box<ReportBody>),
    Verify(VerifyBody),
    Cancel(SessionBody),
    Authorize(AuthorizeBody),
    Ping,
}

#[derive(Deserialize, JsonSchema)]
pub struct EnvelopeFields {
    /// A client-chosen ID that is echoed in the response.
    request_id: Option<RequestId>,
    /// A system version, for `subscribe`, `verify`, `cost_update` and `cost_report`. The request
    /// fails with `update-lost` if the update that produced this version was lost in a crash or
    /// failover.
    at_least: Option<u64>,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(extend("additionalProperties" = true))]
struct TypedEnvelope {
    r#type: MessageKind,
    #[serde(flatten)]
    fields: EnvelopeFields,
}

#[derive(Deserialize, JsonSchema)]
pub struct SubscribeBody {
    session_id: SessionName,
    /// Sequence number of the first frame to send.
    from_sequence: Option<u64>,
    /// The part of `x` to send, as in the options of a solve.
    follow: Option<FollowField>,
    #[schemars(extend("default" = true))]
    include_solution: Option<bool>,
    /// Adds `outputs` frames: `limits` for each change of an output's state, or a list of outputs
    /// for their values after each solved state.
    outputs: Option<WatchedField>,
    dead_band: Option<DeadBand>,
    /// Adds `alarms` frames, starting after the alarm with this `id`. 0 starts with the first.
    alarms_after: Option<u64>,
}

#[derive(Deserialize, JsonSchema)]
pub struct SessionBody {
    session_id: SessionName,
}

#[derive(Deserialize, JsonSchema)]
pub struct AuthorizeBody {
    /// A new API key or token for the same caller. Send it before the current one expires.
    token: String,
}

/// A client-chosen ID for matching a response to its request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum RequestId {
    Text(#[schemars(length(max = MAX_REQUEST_ID_BYTES))] String),
    Number(u64),
}

/// The type and ID of a request, which are echoed in its response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct RequestEnvelope {
    /// The `type` of the WebSocket request, such as `subscribe`, if it could be parsed.
    #[serde(rename = "in_reply_to", skip_serializing_if = "Option::is_none")]
    pub kind: Option<MessageKind>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<RequestId>,
    /// A system version that an earlier update produced. The request fails if the target session
    /// has lost that update.
    #[serde(skip)]
    pub at_least: Option<SystemVersion>,
}

impl RequestEnvelope {
    /// Parses the envelope (`type`, `request_id` and `at_least`) and skips all other fields. Linear
    /// in the length of `text`.
    ///
    /// # Errors
    /// Returns the part of the envelope that could be parsed, and a problem that lists the errors.
    pub fn read(text: &str) -> Result<(MessageKind, Self), (Self, Box<Problem>)> {
        let json = Json::new(text.as_bytes());
        let envelope = json.read(|TypedEnvelope { r#type: kind, fields }, _| {
            let at_least = fields.at_least.map(SystemVersion);
            Some((kind, Self { kind: Some(kind), request_id: fields.request_id, at_least }))
        });
        envelope.map_err(|problem| {
            let request_id = json.field("request_id");
            (Self { kind: json.field("type"), request_id, at_least: None }, Box::new(problem))
        })
    }
}

/// A parsed WebSocket request to `subscribe` to a session's frames.
#[derive(Debug, Clone, PartialEq)]
pub struct SubscribeRequest {
    pub session: SessionName,
    /// The first frame to send.
    pub from_sequence: Option<FrameSequence>,
    pub follow: Follow,
    pub watch: Option<Watch>,
    pub alarms_after: Option<u64>,
    pub warnings: Vec<Warning>,
}

impl SubscribeRequest {
    /// Parses a `subscribe` message. Linear in the length of `text`.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid fields by JSON pointer.
    pub fn read(text: &str) -> Result<Self, Problem> {
        body(text).read(|body: SubscribeBody, findings| {
            let follow = body.follow.and_then(|follow| follow.validate("/follow", findings));
            Some(Self {
                session: body.session_id,
                from_sequence: body.from_sequence.map(FrameSequence),
                follow: Follow::from_options(follow, body.include_solution.unwrap_or(true)),
                watch: Watch::new(body.outputs, body.dead_band, findings),
                alarms_after: body.alarms_after,
                warnings: findings.take_warnings(),
            })
        })
    }
}

/// Parses the session of an `unsubscribe` or `cancel` message.
///
/// # Errors
/// Returns a problem that lists the invalid fields by JSON pointer.
pub fn read_session(text: &str) -> Result<SessionName, Problem> {
    body(text).read(|SessionBody { session_id }, _| Some(session_id))
}

/// Parses a `solve_request` message, whose options override `defaults`.
///
/// # Errors
/// Returns a problem that lists the invalid fields by JSON pointer.
pub fn read_solve(text: &str, defaults: RequestOptions) -> Result<SolveRequest, Problem> {
    SolveRequest::read(body(text), defaults)
}

/// Parses a `verify` message.
///
/// # Errors
/// Returns a problem that lists the invalid fields by JSON pointer.
pub fn read_verify(text: &str) -> Result<VerifyRequest, Problem> {
    body(text).read(VerifyBody::validate)
}

/// Parses the token of an `authorize` message. Errors never echo the token.
///
/// # Errors
/// Returns a problem that lists the invalid fields by JSON pointer.
pub fn read_token(text: &str) -> Result<String, Problem> {
    body(text).read(|AuthorizeBody { token }, _| Some(token))
}

fn body(text: &str) -> Json<'_> {
    Json::new(text.as_bytes()).skipping(&ENVELOPE)
}

/// Returns the problem for subscribing to a session twice, or for unsubscribing without a
/// subscription.
pub fn subscription_problem(expected: &str, session: SessionName) -> Problem {
    Problem::at(ProblemKind::InvalidRequest, "/session_id", expected, session.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_field_may_appear_anywhere() {
        let text = r#"{"matrix": [[{"type": "x"}]], "request_id": 7, "type": "solve_request"}"#;
        let (kind, envelope) = RequestEnvelope::read(text).unwrap();
        assert_eq!(kind, MessageKind::SolveRequest);
        assert_eq!(envelope.request_id, Some(RequestId::Number(7)));
    }

    #[test]
    fn every_kind_of_message_has_a_schema() {
        let mut components = crate::json::schema::Components::default();
        let references =
            [components.request::<SocketRequest>(), components.request::<MessageKind>()];
        let schemas = components.used_by(&serde_json::json!(references));
        let described = schemas["SocketRequest"]["discriminator"]["mapping"].as_object().unwrap();
        assert_eq!(
            schemas["MessageKind"]["enum"],
            serde_json::json!(Vec::from_iter(described.keys()))
        );
    }

    #[test]
    fn invalid_message_keeps_its_request_id() {
        let rejected = |text: &str| {
            let (envelope, problem) = RequestEnvelope::read(text).unwrap_err();
            let pointer = problem.errors.first().map(|entry| entry.pointer.clone());
            (envelope.request_id.is_some(), problem.kind, pointer.unwrap_or_default())
        };
        let invalid = ProblemKind::InvalidRequest;
        assert_eq!(rejected("{}"), (false, invalid, "/type".into()));
        assert_eq!(rejected("[]"), (false, invalid, String::new()));
        let id = r#""request_id": "a""#;
        assert_eq!(
            rejected(&format!("{{{id}, \"type\": \"sub\"}}")),
            (true, invalid, "/type".into())
        );
        assert_eq!(rejected(&format!("{{{id}, \"type\": 1}}")), (true, invalid, "/type".into()));
        let malformed = ProblemKind::MalformedBody;
        assert_eq!(rejected(&format!("{{{id}, \"type\": }}")), (true, malformed, "/type".into()));
        let long = format!(r#"{{"type": "ping", "request_id": "{}"}}"#, "a".repeat(129));
        assert_eq!(rejected(&long), (false, invalid, "/request_id".into()));
        let (_, problem) = RequestEnvelope::read(r#"{"type": "subscibe"}"#).unwrap_err();
        assert!(problem.detail.contains("did you mean \"subscribe\""), "{}", problem.detail);
    }

    #[test]
    fn session_requests_are_parsed_and_validated() {
        const ID: &str = "6f9f1c9e-5b0a-4c7e-8f57-0c9d7a1b2c3d";
        let message = |fields: &str| format!(r#"{{"session_id": "{ID}"{fields}}}"#);
        let read = |fields: &str| SubscribeRequest::read(&message(fields));
        let plain = read("").unwrap();
        assert_eq!((plain.from_sequence, plain.follow), (None, Follow::All));
        let full = read(r#", "from_sequence": 5, "include_solution": false"#).unwrap();
        assert_eq!(
            (full.from_sequence, full.follow),
            (Some(FrameSequence(5)), Follow::Largest { include_solution: false })
        );
        assert!(full.warnings.is_empty());
        let error = read_session(&message(r#", "from_sequence": 5"#)).unwrap_err();
        assert_eq!(error.errors[0].pointer, "/from_sequence");
        let error = read(r#", "from_sequence": -1"#).unwrap_err();
        assert_eq!(error.errors[0].pointer, "/from_sequence");
        for text in ["{}", r#"{"session_id": "x y"}"#, r#"{"session_id": 3}"#] {
            let error = SubscribeRequest::read(text).unwrap_err();
            assert_eq!(error.errors[0].pointer, "/session_id", "{text}");
        }
    }
}
