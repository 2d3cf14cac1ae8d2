//! The path and query parameters that several endpoints share.

use std::sync::Arc;
use std::time::Duration;

use actix_web::HttpRequest;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_policy::ids::{SessionName, SystemVersion, UpdateKey, UpdateSource};
use weir_protocol::costs::{IDEMPOTENCY_KEY, MAX_NAME_BYTES, idempotency_key};
use weir_protocol::parse::{Findings, Query, Request};
use weir_protocol::problem::{Problem, ProblemKind};

use crate::error::HttpProblem;
use crate::transport::connection::Connection;

/// Timeout for a request that waits for a solution and does not set `wait_ms`.
pub const DEFAULT_WAIT: Duration = Duration::from_secs(10);
/// Longest time that a request may ask, with `wait_ms`, to wait for a solution.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(300);

/// Returns the decoded query parameters, except the `link` credential.
pub fn query(request: &HttpRequest) -> Query {
    let mut query = Query(serde_urlencoded::from_str(request.query_string()).unwrap_or_default());
    query.split_off(&["link"]);
    query
}

/// Parses the query parameters as a `T`.
///
/// # Errors
/// 400 if one is unknown or invalid.
pub fn params<T: Request>(request: &HttpRequest) -> Result<T, Problem> {
    query(request).read(|params, _| Some(params))
}

#[derive(Debug, Clone, Copy, Deserialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct WaitMs(#[schemars(range(max = MAX_WAIT.as_millis() as u64))] u64);

impl From<WaitMs> for Duration {
    fn from(WaitMs(milliseconds): WaitMs) -> Self {
        Self::from_millis(milliseconds)
    }
}

/// The parameter of a read that does not wait.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct VersionParams {
    /// Read the session only if it contains this version. If that was lost in a restart or
    /// failover, the request fails with `update-lost`.
    pub at_least: Option<SystemVersion>,
}

/// Reads [`VersionParams`].
///
/// # Errors
/// 400 if `at_least` is not a version, or there is another parameter.
pub(crate) fn at_least_param(request: &HttpRequest) -> Result<Option<SystemVersion>, Problem> {
    params(request).map(|VersionParams { at_least }| at_least)
}

#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct TenantParams {
    /// The tenant of the session. One other than the caller's requires the `admin` permission.
    pub tenant: Option<String>,
}

/// The parameters of a request that changes a system.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct WriteParams {
    /// The sender's name, for a body that has no field for it.
    #[schemars(length(min = 1, max = MAX_NAME_BYTES))]
    source_node: Option<String>,
    /// The sender's sequence number, which makes retries idempotent.
    sequence: Option<u64>,
    /// An ID that is unique for the sender, instead of `sequence`.
    #[schemars(length(min = 1, max = MAX_NAME_BYTES))]
    update_id: Option<String>,
    /// The version of the sender's previous update, which keeps updates in order across a failover.
    /// If it was lost, the request fails with `update-lost`.
    at_least: Option<SystemVersion>,
    /// Wait up to this many milliseconds until the change is solved. Not supported with NDJSON.
    wait_ms: Option<WaitMs>,
}

/// The validated `WriteParams` and `Idempotency-Key` of a request.
#[derive(Debug, Clone, Default)]
pub struct WriteOptions {
    pub source: Option<UpdateSource>,
    /// The parameter `source_node`, with or without a key.
    pub sender: Option<Arc<str>>,
    pub at_least: Option<SystemVersion>,
    pub wait: Option<Duration>,
}

impl WriteParams {
    pub(crate) fn validate(self, request: &HttpRequest, findings: &mut Findings) -> WriteOptions {
        let sender = self.source_node.as_deref().map(Arc::from);
        let mut source = idempotency_key(self.source_node, self.sequence, self.update_id, findings);
        // The header is the `update_id` of a sender of the same name.
        for header in request.headers().get_all(IDEMPOTENCY_KEY) {
            let id = header.to_str().unwrap_or_default();
            let pointer = format!("/{IDEMPOTENCY_KEY}");
            if source.is_some() {
                let expected = "only one `sequence`, `update_id` or `Idempotency-Key`";
                findings.reject(&pointer, expected, "more");
            } else if !(1..=MAX_NAME_BYTES).contains(&id.len()) {
                let expected = format!("1 to {MAX_NAME_BYTES} ASCII characters");
                findings.reject(&pointer, expected, format!("{} bytes", header.len()));
            }
            let key = UpdateKey::Id(id.into());
            source = Some(UpdateSource { node: IDEMPOTENCY_KEY.to_owned(), key, sent_at: None });
        }
        WriteOptions {
            source,
            sender,
            at_least: self.at_least,
            wait: self.wait_ms.map(Duration::from),
        }
    }
}

/// Splits a comma-separated list of names, and percent-decodes each of them again, so that a name
/// can contain a comma.
pub(crate) fn split_names(list: &str) -> impl Iterator<Item = String> {
    list.split_terminator(',').map(decode_name)
}

pub(crate) fn decode_name(name: &str) -> String {
    percent_encoding::percent_decode_str(name).decode_utf8_lossy().into_owned()
}

/// Returns the path under which a proxy serves this server, such as `/weir`, from the header
/// `X-Forwarded-Prefix`. It is empty unless that header is a plain path.
pub fn path_prefix(request: &HttpRequest) -> &str {
    let header = request.headers().get("x-forwarded-prefix");
    let prefix = header.and_then(|value| value.to_str().ok()).unwrap_or_default();
    let prefix = prefix.trim_end_matches('/');

    // In a `Location`, anything else could name another host, as `//host` does.
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~%".contains(&byte);
    let is_path = prefix.starts_with('/') && !prefix.starts_with("//");
    if is_path && prefix.bytes().all(is_plain) { prefix } else { "" }
}

/// Returns the server's base URL as the client sees it, such as `https://weir.example` or
/// `https://example.com/weir`. It has only the characters of a URL, so a header can quote it.
pub(crate) fn base_url(request: &HttpRequest) -> String {
    let info = request.connection_info();
    let is_encrypted = request.conn_data::<Connection>().is_some_and(Connection::is_encrypted);
    let is_https = is_encrypted || info.scheme().eq_ignore_ascii_case("https");
    let scheme = if is_https { "https" } else { "http" };

    let direct_host = request.headers().get("host").and_then(|value| value.to_str().ok());
    let host = [info.host()].into_iter().chain(direct_host).find(|host| is_plain_host(host));
    format!("{scheme}://{}{}", host.unwrap_or("localhost"), path_prefix(request))
}

/// Returns whether `host` has only the characters of a name or an IP address, and of a port.
fn is_plain_host(host: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    !host.is_empty() && host.bytes().all(is_plain)
}

/// Parses the name or internal ID of a session in a URL path.
///
/// # Errors
/// 404 if no session can have this name.
pub fn parse_session_name(path: &str) -> Result<SessionName, HttpProblem> {
    SessionName::new(path).ok_or_else(|| {
        let truncated: String = path.chars().take(80).collect();
        let expected = SessionName::EXPECTED;
        let detail = format!("`{truncated}` is not a session ID; expected {expected}");
        Problem::new(ProblemKind::UnknownSession, detail).into()
    })
}
