//! WebSocket messages: the requests that a client can send, and their responses.
//!
//! `solve_request`, `cost_update` and `verify` have the same bodies and parsers as the HTTP
//! endpoints. Frames are the same as in other streams.

mod partial_json;
mod reply;

pub use partial_json::PartialJson;
pub use reply::{Reply, SocketResponse, append_envelope};

use schemars::JsonSchema;
use serde::Serialize;

use crate::ids::{FrameSequence, SessionName, SystemVersion};
use crate::protocol::fields::unknown_field_warning;
use crate::protocol::follow::Follow;
use crate::protocol::json::{FieldError, FieldErrors, JsonReader, SyntaxError, ValueKind};
use crate::protocol::options::read_session;
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::solve::missing_field;
use crate::protocol::spelling::closest;
use crate::protocol::warning::Warning;
use crate::protocol::watch::{Watch, WatchFields};

/// Maximum length of `request_id`, in bytes.
pub(super) const MAX_REQUEST_ID_BYTES: usize = 128;

/// What a WebSocket client asks for in a message's `type` field, such as a solve, a subscription,
/// an update or a verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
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

impl MessageKind {
    pub(super) const NAMES: [&str; 9] = [
        "solve_request",
        "subscribe",
        "unsubscribe",
        "cost_update",
        "cost_report",
        "verify",
        "cancel",
        "authorize",
        "ping",
    ];
    const ALL: [Self; 9] = [
        Self::SolveRequest,
        Self::Subscribe,
        Self::Unsubscribe,
        Self::CostUpdate,
        Self::CostReport,
        Self::Verify,
        Self::Cancel,
        Self::Authorize,
        Self::Ping,
    ];

    /// Returns the message's `type` in JSON.
    pub fn as_str(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == name)
    }
}

/// A client-chosen ID for matching a response to its request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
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
        let mut reader = JsonReader::new(text, "");
        let mut envelope = Self::default();
        let mut type_seen = false;
        let read = reader.object("an object with `type`", |reader, name| match name {
            "type" => {
                type_seen = true;
                envelope.kind = read_kind(reader)?;
                Ok(())
            }
            "request_id" => {
                envelope.request_id = read_request_id(reader)?;
                Ok(())
            }
            "at_least" => {
                if !reader.null()? {
                    envelope.at_least = reader.integer(0..=u64::MAX)?.map(SystemVersion);
                }
                Ok(())
            }
            _ => reader.skip(),
        });
        let is_object = match read.and_then(|is_object| reader.finish().map(|()| is_object)) {
            Ok(is_object) => is_object,
            Err(error) => return Err((envelope, Box::new(error.into()))),
        };
        if is_object && !type_seen {
            reader.errors.push(missing_field("", "type", &expected_kinds()));
        }
        match envelope.kind {
            Some(kind) if reader.errors.is_empty() => Ok((kind, envelope)),
            _ => {
                let problem =
                    Problem::from_field_errors(ProblemKind::InvalidRequest, &reader.errors);
                Err((envelope, Box::new(problem)))
            }
        }
    }
}

fn expected_kinds() -> String {
    let names = MessageKind::NAMES.map(|name| format!("\"{name}\""));
    format!("one of the message types {}", names.join(", "))
}

fn read_kind(reader: &mut JsonReader<'_>) -> Result<Option<MessageKind>, SyntaxError> {
    let expected = expected_kinds();
    let found = reader.describe()?;
    let Some(name) = reader.string(&expected)? else { return Ok(None) };
    let kind = MessageKind::from_name(&name);
    if kind.is_none() {
        let expected = match closest(&name, &MessageKind::NAMES) {
            Some(suggestion) => format!("{expected} (did you mean \"{suggestion}\"?)"),
            None => expected,
        };
        reader.push_error(expected, found);
    }
    Ok(kind)
}

fn read_request_id(reader: &mut JsonReader<'_>) -> Result<Option<RequestId>, SyntaxError> {
    if reader.null()? {
        return Ok(None);
    }
    if reader.peek()? == ValueKind::Number {
        return Ok(reader.integer(0..=u64::MAX)?.map(RequestId::Number));
    }
    let expected =
        format!("a string of at most {MAX_REQUEST_ID_BYTES} bytes or a non-negative integer");
    let Some(text) = reader.string(&expected)? else { return Ok(None) };
    if text.len() > MAX_REQUEST_ID_BYTES {
        reader.push_error(expected, format!("{} bytes", text.len()));
        return Ok(None);
    }
    Ok(Some(RequestId::Text(text.into_owned())))
}

/// A parsed WebSocket request to `subscribe` to a session's frames, `unsubscribe` from them, or
/// `cancel` the session.
#[derive(Debug, Clone, PartialEq)]
pub struct SessionRequest {
    pub session: SessionName,
    /// For `subscribe`: the first frame to send.
    pub from_sequence: Option<FrameSequence>,
    /// For `subscribe`: the part of `x` to send.
    pub follow: Follow,
    /// For `subscribe`: the outputs to report.
    pub watch: Option<Watch>,
    pub warnings: Vec<Warning>,
}

impl SessionRequest {
    /// Parses a `subscribe`, `unsubscribe` or `cancel` message. Linear in the length of `text`.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid fields by JSON pointer.
    pub fn read(kind: MessageKind, text: &str) -> Result<Self, Problem> {
        let mut fields = Fields::default();
        let known: &[&'static str] = match kind {
            MessageKind::Subscribe => &[
                "type",
                "request_id",
                "session_id",
                "at_least",
                "from_sequence",
                "follow",
                "include_solution",
                "outputs",
                "dead_band",
            ],
            _ => &["type", "request_id", "session_id"],
        };
        let mut reader = JsonReader::new(text, "");
        reader.object("an object with `session_id`", |reader, name| {
            match known.contains(&name) {
                true => fields.read(reader, name),
                false => {
                    fields.warnings.push(unknown_field_warning(reader, name, known));
                    reader.skip()
                }
            }
        })?;
        reader.finish()?;
        if !fields.session_seen {
            reader.errors.push(missing_field("", "session_id", SessionName::EXPECTED));
        }
        let watch = fields.watch.finish(&mut reader.errors);
        let Fields { session, from_sequence, follow, include_solution, warnings, .. } = fields;
        match session {
            Some(session) if reader.errors.is_empty() => Ok(Self {
                session,
                from_sequence,
                follow: Follow::from_options(follow, include_solution.unwrap_or(true)),
                watch,
                warnings,
            }),
            _ => Err(Problem::from_field_errors(ProblemKind::InvalidRequest, &reader.errors)),
        }
    }
}

#[derive(Default)]
struct Fields {
    session: Option<SessionName>,
    session_seen: bool,
    from_sequence: Option<FrameSequence>,
    follow: Option<Follow>,
    include_solution: Option<bool>,
    watch: WatchFields,
    warnings: Vec<Warning>,
}

impl Fields {
    fn read(&mut self, reader: &mut JsonReader<'_>, name: &str) -> Result<(), SyntaxError> {
        match name {
            "session_id" => {
                self.session_seen = true;
                self.session = read_session(reader)?;
            }
            "from_sequence" if !reader.null()? => {
                self.from_sequence = reader.integer(0..=u64::MAX)?.map(FrameSequence);
            }
            "include_solution" if !reader.null()? => self.include_solution = reader.boolean()?,
            "follow" if !reader.null()? => self.follow = Follow::read(reader)?,
            "outputs" if !reader.null()? => self.watch.read_outputs(reader)?,
            "dead_band" if !reader.null()? => self.watch.read_dead_band(reader)?,
            "from_sequence" | "follow" | "include_solution" | "outputs" | "dead_band" => {}
            _ => reader.skip()?,
        }
        Ok(())
    }
}

/// Parses the token of an `authorize` message. Errors never echo the token.
///
/// # Errors
/// Returns a problem that lists the invalid fields by JSON pointer.
pub fn read_token(text: &str) -> Result<String, Problem> {
    const EXPECTED: &str = "an API key or token";
    let mut reader = JsonReader::new(text, "");
    let mut token = None;
    reader.object("an object with `token`", |reader, name| match name {
        "token" => {
            token = reader.string(EXPECTED)?.map(|token| token.into_owned());
            Ok(())
        }
        _ => reader.skip(),
    })?;
    reader.finish()?;
    if token.is_none() && reader.errors.is_empty() {
        reader.errors.push(missing_field("", "token", EXPECTED));
    }
    token.ok_or_else(|| Problem::from_field_errors(ProblemKind::InvalidRequest, &reader.errors))
}

/// Removes the warnings about envelope fields, which the body parsers report as unknown.
pub fn drop_envelope_warnings(mut warnings: Vec<Warning>) -> Vec<Warning> {
    warnings.retain(|warning| {
        !["/type", "/request_id", "/at_least"].contains(&warning.pointer.as_str())
    });
    warnings
}

/// Returns the problem for subscribing to a session twice, or for unsubscribing without a
/// subscription.
pub fn subscription_problem(expected: &str, session: SessionName) -> Problem {
    let mut errors = FieldErrors::default();
    errors.push(FieldError {
        pointer: "/session_id".to_owned(),
        expected: expected.to_owned(),
        found: session.to_string(),
    });
    Problem::from_field_errors(ProblemKind::InvalidRequest, &errors)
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
        for name in MessageKind::NAMES {
            let text = format!(r#"{{"type": "{name}"}}"#);
            assert_eq!(RequestEnvelope::read(&text).unwrap().0.as_str(), name);
        }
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
        let read = |kind, fields: &str| {
            SessionRequest::read(kind, &format!(r#"{{"session_id": "{ID}"{fields}}}"#))
        };
        let subscribe = MessageKind::Subscribe;
        let plain = read(subscribe, "").unwrap();
        assert_eq!((plain.from_sequence, plain.follow), (None, Follow::All));
        let full = read(subscribe, r#", "from_sequence": 5, "include_solution": false"#).unwrap();
        assert_eq!(
            (full.from_sequence, full.follow),
            (Some(FrameSequence(5)), Follow::Largest { include_solution: false })
        );
        assert!(full.warnings.is_empty());
        let cancel = read(MessageKind::Cancel, r#", "from_sequence": 5"#).unwrap();
        assert_eq!(cancel.warnings[0].pointer, "/from_sequence");
        let error = read(subscribe, r#", "from_sequence": -1"#).unwrap_err();
        assert_eq!(error.errors[0].pointer, "/from_sequence");
        for text in ["{}", r#"{"session_id": "x y"}"#, r#"{"session_id": 3}"#] {
            let error = SessionRequest::read(subscribe, text).unwrap_err();
            assert_eq!(error.errors[0].pointer, "/session_id", "{text}");
        }
    }
}
