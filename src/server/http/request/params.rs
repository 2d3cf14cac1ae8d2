//! Parsing of the path and query parameters that several endpoints share.

use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::web::Query;

use crate::http::error::HttpProblem;
use crate::http::transport::connection::Connection;
use crate::ids::{SessionName, SystemVersion, UpdateKey, UpdateSource};
use crate::protocol::costs::MAX_NAME_BYTES;
use crate::protocol::json::{FieldError, FieldErrors};
use crate::protocol::problem::{Problem, ProblemKind};

pub const IDEMPOTENCY_KEY: &str = "Idempotency-Key";

/// Timeout for a request that waits for a solution and does not set `wait_ms`.
pub const DEFAULT_WAIT: Duration = Duration::from_secs(10);
/// Longest time that a request may ask, with `wait_ms`, to wait for a solution.
pub const MAX_WAIT: Duration = Duration::from_secs(300);

/// Parses the query parameter `wait_ms`, the number of milliseconds to wait for a solution, or adds
/// to `errors` why it is invalid.
pub fn parse_wait(value: &str, errors: &mut FieldErrors) -> Option<Duration> {
    let wait = value.parse().ok().map(Duration::from_millis).filter(|wait| *wait <= MAX_WAIT);
    if wait.is_none() {
        let expected = format!("an integer from 0 to {} (milliseconds)", MAX_WAIT.as_millis());
        errors.push(FieldError::invalid_parameter("wait_ms", &expected, value));
    }
    wait
}

/// Reads the query parameter `at_least`, a system version that the session must have reached and
/// not lost.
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

/// Parses the query parameter `at_least`, a system version that the session must have reached, or
/// adds to `errors` why it is invalid.
pub fn parse_at_least(value: &str, errors: &mut FieldErrors) -> Option<SystemVersion> {
    let version = value.parse().ok().map(SystemVersion);
    if version.is_none() {
        errors.push(FieldError::invalid_parameter(
            "at_least",
            "a system version (a non-negative integer)",
            value,
        ));
    }
    version
}

/// Parses a query parameter that is `1` or `0`, or adds to `errors` why it is invalid.
pub fn parse_flag(name: &str, value: &str, errors: &mut FieldErrors) -> bool {
    if !matches!(value, "1" | "true" | "0" | "false") {
        errors.push(FieldError::invalid_parameter(name, "`1` or `0`", value));
    }
    matches!(value, "1" | "true")
}

/// Splits a comma-separated list of names, and percent-decodes each of them again, so that a name
/// can contain a comma.
pub fn split_names(list: &str) -> impl Iterator<Item = String> {
    list.split_terminator(',').map(decode_name)
}

pub fn decode_name(name: &str) -> String {
    percent_encoding::percent_decode_str(name).decode_utf8_lossy().into_owned()
}

/// The query parameters with which a read waits for a solution.
#[derive(Debug, Default)]
pub struct WaitParams {
    wait: Option<Duration>,
    /// A system version that the session must have reached and not lost. Unless `settled` is set,
    /// the request waits until this version is solved.
    pub at_least: Option<SystemVersion>,
    /// Whether to wait until the system version that is current when the request arrives is solved.
    pub settled: bool,
}

impl WaitParams {
    /// Reads the parameter `settled`, `at_least` or `wait_ms`, or adds to `errors` why it is invalid.
    pub fn read(&mut self, name: &str, value: &str, errors: &mut FieldErrors) {
        match name {
            "settled" => self.settled |= parse_flag(name, value, errors),
            "at_least" => self.at_least = parse_at_least(value, errors),
            _ => self.wait = parse_wait(value, errors),
        }
    }

    /// Returns the maximum time to wait, or `None` if the request does not wait.
    pub fn timeout(&self) -> Option<Duration> {
        self.wait.or((self.settled || self.at_least.is_some()).then_some(DEFAULT_WAIT))
    }
}

/// The query parameters that form the idempotency key of a body that has no field for one.
#[derive(Debug, Default)]
pub struct KeyParams {
    node: Option<String>,
    key: Option<UpdateKey>,
}

impl KeyParams {
    /// Reads the header `Idempotency-Key`. It is the `update_id` of a sender of the same name.
    pub fn from_header(request: &HttpRequest, errors: &mut FieldErrors) -> Self {
        let mut params = Self::default();
        for value in request.headers().get_all(IDEMPOTENCY_KEY) {
            params.read(IDEMPOTENCY_KEY, value.to_str().unwrap_or_default(), errors);
            params.node = Some(IDEMPOTENCY_KEY.to_owned());
        }
        params
    }

    /// Reads the parameter `source_node`, `sequence` or `update_id`, or adds to `errors` why it is
    /// invalid.
    pub fn read(&mut self, name: &str, value: &str, errors: &mut FieldErrors) {
        let mut add_error =
            |expected: &str| errors.push(FieldError::invalid_parameter(name, expected, value));
        match name {
            "sequence" | "update_id" | IDEMPOTENCY_KEY if self.key.is_some() => {
                add_error("only one `sequence`, `update_id` or `Idempotency-Key`")
            }
            "sequence" => match value.parse() {
                Ok(number) => self.key = Some(UpdateKey::Sequence(number)),
                Err(_) => add_error("a non-negative integer"),
            },
            _ if !(1..=MAX_NAME_BYTES).contains(&value.len()) => {
                add_error(&format!("a name of 1 to {MAX_NAME_BYTES} bytes"))
            }
            "update_id" | IDEMPOTENCY_KEY => self.key = Some(UpdateKey::Id(value.into())),
            _ => self.node = Some(value.to_owned()),
        }
    }

    /// Returns the idempotency key, if any. Adds an error if it has no sender.
    pub fn finish(self, errors: &mut FieldErrors) -> Option<UpdateSource> {
        if self.key.is_some() && self.node.is_none() {
            let expected = "the sender's name, which `sequence` and `update_id` require";
            errors.push(FieldError::missing_parameter("source_node", expected));
        }
        self.node.zip(self.key).map(|(node, key)| UpdateSource { node, key, sent_at: None })
    }
}

/// Returns the server's base URL as the client sees it, such as `https://weir.example`.
pub fn base_url(request: &HttpRequest) -> String {
    let info = request.connection_info();
    let is_encrypted = request.conn_data::<Connection>().is_some_and(Connection::is_encrypted);
    let scheme = if is_encrypted { "https" } else { info.scheme() };
    format!("{scheme}://{}", info.host())
}

/// Parses the name or internal ID of a session in a URL path.
///
/// # Errors
/// 404 if no session can have this name.
pub fn parse_session_name(path: &str) -> Result<SessionName, HttpProblem> {
    SessionName::new(path).ok_or_else(|| {
        let (truncated, expected) =
            (path.chars().take(80).collect::<String>(), SessionName::EXPECTED);
        let detail = format!("`{truncated}` is not a session ID; expected {expected}");
        Problem::new(ProblemKind::UnknownSession, detail).into()
    })
}

/// Returns the decoded query parameters, except the `link` credential.
pub fn query_pairs(request: &HttpRequest) -> Vec<(String, String)> {
    let pairs = Query::<Vec<(String, String)>>::from_query(request.query_string());
    let mut pairs = pairs.map(Query::into_inner).unwrap_or_default();
    pairs.retain(|(name, _)| name != "link");
    pairs
}
