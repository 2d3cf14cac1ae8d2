//! The credential that a request presents, and the identity that it proves.

use std::sync::Arc;

use actix_web::http::header::HeaderValue;
use actix_web::web::Query;
use weir_policy::access::Caller;
use weir_policy::quota::Limit;
use weir_protocol::access_file::KeyHash;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_runtime::clock::Clock;

/// What an HTTP request presents to identify its caller: a bearer API key or token, or a signed
/// link in the query string.
#[derive(Clone, PartialEq, Eq)]
pub enum Credential {
    /// An API key or an access token, sent in the `Authorization: Bearer` header.
    Bearer(String),
    /// A signed link, sent in the query parameter `link`.
    Link(String),
}

impl Credential {
    /// Extracts the credential of a request, if it has one. The `Authorization` header takes
    /// precedence over the `link` query parameter.
    ///
    /// # Errors
    /// 401 if the header is not `Bearer` followed by a token (RFC 6750 §2.1).
    pub fn from_request_parts(
        authorization: Option<&HeaderValue>,
        query: &str,
    ) -> Result<Option<Self>, Problem> {
        let Some(header) = authorization else {
            let link = Query::<LinkParameter>::from_query(query).ok();
            return Ok(link.map(|link| Self::Link(link.into_inner().link)));
        };

        let Some(token) = bearer_token(header) else {
            let detail = "malformed `Authorization` header; send `Authorization: Bearer KEY`";
            return Err(Problem::new(ProblemKind::InvalidCredentials, detail));
        };
        Ok(Some(Self::Bearer(token.to_owned())))
    }
}

/// Returns the token in an `Authorization` header of the form `Bearer TOKEN`.
fn bearer_token(header: &HeaderValue) -> Option<&str> {
    let (scheme, token) = header.to_str().ok()?.split_once(' ')?;
    let token = token.trim();
    let is_one_token = !token.is_empty() && !token.contains([' ', ',']);
    (scheme.eq_ignore_ascii_case("bearer") && is_one_token).then_some(token)
}

#[derive(serde::Deserialize)]
struct LinkParameter {
    link: String,
}

/// An authenticated caller with its rate limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub caller: Arc<Caller>,
    pub limit: Limit,
    /// Expiry of the credential, in Unix seconds.
    pub expires_s: Option<u64>,
    /// Hash of the API key that was presented, or that created the presented link.
    pub(super) key: Option<KeyHash>,
}

/// Returns the current time in the unit of [`Identity::expires_s`].
pub(super) fn unix_seconds(clock: &Clock) -> u64 {
    u64::try_from(clock.wall().unix_microseconds / 1_000_000).unwrap_or(0)
}
