//! Query parameters of the update endpoints.

use std::time::Duration;

use actix_web::HttpRequest;

use crate::http::request::params::{KeyParams, parse_at_least, parse_wait, query_pairs};
use crate::ids::{SessionName, SystemVersion, UpdateSource};
use crate::protocol::json::{FieldError, FieldErrors};
use crate::protocol::problem::{Problem, ProblemKind};

/// The URL parameters of a request that updates `A` or `b`: the target session, which updates to
/// acknowledge, an idempotency key, how long to wait for the solve, and a required system version.
#[derive(Debug, Clone, Default)]
pub struct CostParams {
    /// The target session of all updates. If `None`, each update specifies its own target.
    pub session: Option<SessionName>,
    pub acknowledge: AckMode,
    /// The idempotency key of the header, or that of the query for a NumPy archive.
    pub source: Option<UpdateSource>,
    /// Maximum time to wait until the accepted updates are solved.
    pub wait: Option<Duration>,
    /// A system version of the target session. The updates are rejected if it has been lost (in a
    /// restart or failover) or has not been reached.
    pub at_least: Option<SystemVersion>,
}

/// Whether the server acknowledges every update in an NDJSON request stream, or only the rejected
/// ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AckMode {
    #[default]
    Each,
    /// Only rejected updates; the final line counts the others. For clients that do not read while
    /// they write.
    Rejected,
}

/// Parses the query parameters of a request that updates `A` or `b`, such as `wait_ms` and
/// `at_least`. `session` is the session in the URL path, if any.
pub fn parse_params(
    request: &HttpRequest,
    session: Option<SessionName>,
) -> Result<CostParams, Problem> {
    let mut parse_params = CostParams { session, ..CostParams::default() };
    let mut errors = FieldErrors::default();
    let mut key = KeyParams::from_header(request, &mut errors);
    for (name, value) in query_pairs(request) {
        let mut add_error =
            |expected: &str| errors.push(FieldError::invalid_parameter(&name, expected, &value));
        match (name.as_str(), value.as_str()) {
            ("wait_ms", wait) => parse_params.wait = parse_wait(wait, &mut errors),
            ("at_least", version) => parse_params.at_least = parse_at_least(version, &mut errors),
            ("session_id", _) if session.is_some() => {
                add_error("no value, because the path already specifies the session")
            }
            ("session_id", id) => match SessionName::new(id) {
                Some(name) => parse_params.session = Some(name),
                None => add_error(SessionName::EXPECTED),
            },
            ("acknowledge", "each") => parse_params.acknowledge = AckMode::Each,
            ("acknowledge", "rejected") => parse_params.acknowledge = AckMode::Rejected,
            ("acknowledge", _) => add_error("`each` or `rejected`"),
            ("source_node" | "sequence" | "update_id", _) => key.read(&name, &value, &mut errors),
            _ => {
                let expected = "`session_id`, `source_node`, `sequence`, `update_id`, `at_least`, \
                                `acknowledge` or `wait_ms`";
                errors.push(FieldError::unknown_parameter(&name, expected));
            }
        }
    }
    parse_params.source = key.finish(&mut errors);
    if parse_params.at_least.is_some() && parse_params.session.is_none() {
        let expected = "a session ID, which `at_least` requires";
        errors.push(FieldError::missing_parameter("session_id", expected));
    }

    match errors.is_empty() {
        true => Ok(parse_params),
        false => Err(Problem::from_field_errors(ProblemKind::InvalidQuery, &errors)),
    }
}
