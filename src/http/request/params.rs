//! What the address of a request says: its server, its session, its parameters, and how long its answer may wait.

use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::web::Query;

use crate::http::error::HttpProblem;
use crate::http::transport::connection::Connection;
use crate::ids::{SessionId, SystemVersion};
use crate::protocol::json::{FieldError, FieldErrors};
use crate::protocol::problem::{Problem, ProblemKind};

/// Used where a request waits for a solution without `wait_ms`.
pub const DEFAULT_WAIT: Duration = Duration::from_secs(10);
/// Longest `wait_ms`.
pub const MAX_WAIT: Duration = Duration::from_secs(300);

/// Reads the value of `wait_ms`; none, and a fault, where it is something else.
pub fn parse_wait(value: &str, errors: &mut FieldErrors) -> Option<Duration> {
    let wait = value.parse().ok().map(Duration::from_millis).filter(|wait| *wait <= MAX_WAIT);
    if wait.is_none() {
        let expected = format!("a whole number of milliseconds up to {}", MAX_WAIT.as_millis());
        errors.push(FieldError::invalid_parameter("wait_ms", &expected, value));
    }
    wait
}

/// Reads the parameter `at_least`, the version that the session must contain.
///
/// # Errors
/// 400 if it is not a version.
pub fn at_least_param(request: &HttpRequest) -> Result<Option<SystemVersion>, Problem> {
    let (mut at_least, mut errors) = (None, FieldErrors::default());
    for (_, value) in query_pairs(request).iter().filter(|(name, _)| name == "at_least") {
        at_least = parse_at_least(value, &mut errors);
    }
    match errors.is_empty() {
        true => Ok(at_least),
        false => Err(Problem::from_field_errors(ProblemKind::InvalidQuery, &errors)),
    }
}

/// Parses the value of `at_least`, or records why it is invalid.
pub fn parse_at_least(value: &str, errors: &mut FieldErrors) -> Option<SystemVersion> {
    let version = value.parse().ok().map(SystemVersion);
    if version.is_none() {
        errors.push(FieldError::invalid_parameter("at_least", "a version of the system", value));
    }
    version
}

/// This server as the client of a request names it, such as `https://weir.example`.
pub fn base_url(request: &HttpRequest) -> String {
    let info = request.connection_info();
    let is_encrypted = request.conn_data::<Connection>().is_some_and(Connection::is_encrypted);
    let scheme = if is_encrypted { "https" } else { info.scheme() };
    format!("{scheme}://{}", info.host())
}

/// The session that a path names.
///
/// # Errors
/// 404: a text that is no session id names no session.
pub fn parse_session_id(path: &str) -> Result<SessionId, HttpProblem> {
    path.parse().map_err(|_| {
        let truncated: String = path.chars().take(60).collect();
        Problem::new(ProblemKind::UnknownSession, format!("there is no session `{truncated}`"))
            .into()
    })
}

/// The parameters of a request's address, decoded, but for the link that lets it in.
pub fn query_pairs(request: &HttpRequest) -> Vec<(String, String)> {
    let pairs = Query::<Vec<(String, String)>>::from_query(request.query_string());
    let mut pairs = pairs.map(Query::into_inner).unwrap_or_default();
    pairs.retain(|(name, _)| name != "link");
    pairs
}
