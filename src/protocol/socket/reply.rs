//! Answers to single requests over a WebSocket.

use crate::ids::SessionId;
use crate::protocol::json::JsonObject;
use crate::protocol::problem::Problem;
use crate::protocol::socket::{Asked, RequestId};
use crate::protocol::warning::Warning;
use crate::protocol::warning::write_warning;

/// What came of a request.
#[derive(Debug, Clone, PartialEq)]
pub enum Reply {
    /// The session's frames follow.
    Subscribed(SessionId),
    /// None of its frames follow.
    Unsubscribed(SessionId),
    /// The session was ended and is forgotten.
    Cancelled(SessionId),
    /// The socket goes on with the new token.
    Authorized,
    Pong,
    Error(Box<Problem>),
}

impl Reply {
    /// The answer as a message.
    pub fn to_json(&self, asked: &Asked, warnings: &[Warning]) -> Vec<u8> {
        let mut out = Vec::with_capacity(256);
        let mut object = JsonObject::open(&mut out);
        let mut about = |name: &[u8], session: &SessionId| {
            object.plain_text("type", name);
            object.plain_text("session_id", session.hyphenated(&mut [0; 36]));
        };
        match self {
            Self::Subscribed(session) => about(b"subscribed", session),
            Self::Unsubscribed(session) => about(b"unsubscribed", session),
            Self::Cancelled(session) => about(b"cancelled", session),
            Self::Authorized => drop(object.plain_text("type", b"authorized")),
            Self::Pong => drop(object.plain_text("type", b"pong")),
            Self::Error(problem) => {
                object.plain_text("type", b"error");
                object.member("problem").extend_from_slice(&problem.to_json());
            }
        }
        if !warnings.is_empty() {
            object.array("warnings", warnings, write_warning);
        }
        object.close();
        join_request(&mut out, asked);
        out
    }
}

/// Adds to a JSON object, the last thing in `out`, which request it answers.
pub fn join_request(out: &mut Vec<u8>, asked: &Asked) {
    let closing = out.pop();
    debug_assert_eq!(closing, Some(b'}'), "an object ends with a brace");
    let mut object = JsonObject::resume(out);
    if let Some(kind) = asked.kind {
        object.text("in_reply_to", kind.as_str());
    }
    match &asked.request_id {
        Some(RequestId::Text(text)) => drop(object.text("request_id", text)),
        Some(RequestId::Number(number)) => drop(object.integer("request_id", *number)),
        None => {}
    }
    object.close();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::problem::ProblemKind;
    use crate::protocol::socket::MessageKind;

    #[test]
    fn an_answer_names_what_it_answers() {
        let session = SessionId::from_random_bits(5);
        let asked = Asked {
            kind: Some(MessageKind::Subscribe),
            request_id: Some(RequestId::Text("a\"b".into())),
            at_least: None,
        };
        let text =
            |reply: Reply, asked: &Asked| String::from_utf8(reply.to_json(asked, &[])).unwrap();
        insta::assert_snapshot!(text(Reply::Subscribed(session), &asked), @r#"{"type":"subscribed","session_id":"00000000-0000-4000-8000-000000000005","in_reply_to":"subscribe","request_id":"a\"b"}"#);
        let problem = Problem::new(ProblemKind::UnknownSession, "there is none");
        insta::assert_snapshot!(text(Reply::Error(Box::new(problem)), &Asked::default()), @r#"{"type":"error","problem":{"type":"/problems/unknown-session","title":"There is no such session","status":404,"detail":"there is none"}}"#);
    }
}
