//! What the address of a request with changes says.

use std::time::Duration;

use actix_web::HttpRequest;

use crate::http::request::params::{parse_at_least, parse_wait, query_pairs};
use crate::ids::{SessionId, SystemVersion, UpdateKey, UpdateSource};
use crate::protocol::costs::MAX_NAME_BYTES;
use crate::protocol::json::{FieldError, FieldErrors};
use crate::protocol::problem::{Problem, ProblemKind};

/// What the address says.
#[derive(Debug, Clone, Default)]
pub struct CostParams {
    /// The session of all updates; without it each names its own.
    pub session: Option<SessionId>,
    pub acknowledge: AckMode,
    /// Who sends the update, and its number: for updates that have no place for it themselves.
    pub source: Option<UpdateSource>,
    /// How long the answer may wait until what was accepted is solved.
    pub wait: Option<Duration>,
    /// The updates are applied only if this version has not been lost.
    pub at_least: Option<SystemVersion>,
}

/// Which lines of a stream are answered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AckMode {
    #[default]
    Each,
    /// Those that were refused; the last line counts the others. For a sender that does not read while it
    /// writes.
    Rejected,
}

/// Reads the parameters of the address; `session` is the one in its path.
pub fn parse_params(
    request: &HttpRequest,
    session: Option<SessionId>,
) -> Result<CostParams, Problem> {
    let mut parse_params = CostParams { session, ..CostParams::default() };
    let mut errors = FieldErrors::default();
    let (mut node, mut sequence) = (None, None);
    for (name, value) in query_pairs(request) {
        let mut add_error =
            |expected: &str| errors.push(FieldError::invalid_parameter(&name, expected, &value));
        match (name.as_str(), value.as_str()) {
            ("wait_ms", wait) => parse_params.wait = parse_wait(wait, &mut errors),
            ("at_least", version) => parse_params.at_least = parse_at_least(version, &mut errors),
            ("session_id", _) if session.is_some() => {
                add_error("nothing: the path names the session")
            }
            ("session_id", id) => match id.parse() {
                Ok(id) => parse_params.session = Some(id),
                Err(_) => add_error("the id of a session, a UUID"),
            },
            ("acknowledge", "each") => parse_params.acknowledge = AckMode::Each,
            ("acknowledge", "rejected") => parse_params.acknowledge = AckMode::Rejected,
            ("acknowledge", _) => add_error("`each` or `rejected`"),
            ("source_node", name) if (1..=MAX_NAME_BYTES).contains(&name.len()) => {
                node = Some(name.to_owned());
            }
            ("source_node", _) => add_error(&format!("a name of 1 to {MAX_NAME_BYTES} bytes")),
            ("sequence", number) => match number.parse() {
                Ok(number) => sequence = Some(UpdateKey::Sequence(number)),
                Err(_) => add_error("a whole number from 0"),
            },
            _ => {
                let expected = "`session_id`, `source_node`, `sequence`, `at_least`, `acknowledge` or `wait_ms`";
                errors.push(FieldError::unknown_parameter(&name, expected));
            }
        }
    }
    if sequence.is_some() && node.is_none() {
        errors.push(FieldError::invalid_parameter(
            "source_node",
            "who numbers its updates",
            "nothing",
        ));
    }
    if parse_params.at_least.is_some() && parse_params.session.is_none() {
        let expected = "the session whose version `at_least` names";
        errors.push(FieldError::invalid_parameter("session_id", expected, "nothing"));
    }
    parse_params.source =
        node.zip(sequence).map(|(node, key)| UpdateSource { node, key, sent_at: None });
    match errors.is_empty() {
        true => Ok(parse_params),
        false => Err(Problem::from_field_errors(ProblemKind::InvalidQuery, &errors)),
    }
}
