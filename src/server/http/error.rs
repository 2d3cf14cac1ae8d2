//! Conversion of internal errors to problem documents, and of problem documents to HTTP responses.

use std::fmt;

use actix_web::http::StatusCode;
use actix_web::http::header::{
    ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue, RETRY_AFTER, SEC_WEBSOCKET_VERSION, UPGRADE,
    WWW_AUTHENTICATE,
};
use actix_web::{HttpResponse, ResponseError};
use weir_solver::advanced::ByteSize;

use crate::node::NodeError;
use crate::policy::admission::Overload;
use crate::policy::epochs::VersionError;
use crate::policy::names::NameError;
use crate::policy::request_memory::MemoryError;
use crate::protocol::problem::{Problem, ProblemKind};
use crate::runtime::feed_log::FeedError;
use crate::runtime::storage::StorageError;
use crate::session::messages::{OpenError, QueryError, SessionError, SolutionError};
use crate::session::query::NetworkQueryError;
use crate::session::solve::ReplacementError;

/// `Retry-After` for requests that are rejected because the server is overloaded or temporarily
/// unavailable.
const OVERLOAD_RETRY_AFTER: std::time::Duration = std::time::Duration::from_secs(2);

/// A [`Problem`] that handlers can return as an HTTP error response.
#[derive(Debug)]
pub struct HttpProblem(pub Box<Problem>);

impl From<Problem> for HttpProblem {
    fn from(problem: Problem) -> Self {
        Self(Box::new(problem))
    }
}

impl From<MemoryError> for HttpProblem {
    fn from(error: MemoryError) -> Self {
        Problem::from(error).into()
    }
}

impl fmt::Display for HttpProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.detail)
    }
}

impl ResponseError for HttpProblem {
    fn status_code(&self) -> StatusCode {
        StatusCode::from_u16(self.0.kind.status())
            .expect("every problem kind has a valid status code")
    }

    fn error_response(&self) -> HttpResponse {
        let mut response = HttpResponse::build(self.status_code());
        response.insert_header((CONTENT_TYPE, "application/problem+json"));
        response.insert_header((CACHE_CONTROL, "no-store"));
        if self.0.kind == ProblemKind::UpgradeRequired {
            response.insert_header((UPGRADE, "websocket"));
            response.insert_header((SEC_WEBSOCKET_VERSION, "13"));
        }
        if let Some(challenge) = auth_challenge(&self.0) {
            response.insert_header((WWW_AUTHENTICATE, challenge));
        }
        if let Some(retry_after) = self.0.retry_after {
            response.insert_header((RETRY_AFTER, retry_after.as_secs_f64().ceil().to_string()));
        }
        // For the metrics and the log.
        response.extensions_mut().insert(self.0.kind);
        response.body(self.0.to_json())
    }
}

/// Returns the `WWW-Authenticate` challenge for an authentication or permission error (RFC 6750
/// §3).
fn auth_challenge(problem: &Problem) -> Option<String> {
    match problem.kind {
        ProblemKind::AuthenticationRequired => Some("Bearer realm=\"weir\"".to_owned()),
        ProblemKind::InvalidCredentials => {
            Some("Bearer realm=\"weir\", error=\"invalid_token\"".to_owned())
        }
        ProblemKind::InsufficientPermissions => {
            problem.extensions.as_ref()?.required_permission.map(|permission| {
                format!(
                    "Bearer realm=\"weir\", error=\"insufficient_scope\", scope=\"weir:{permission}\""
                )
            })
        }
        _ => None,
    }
}

impl From<NodeError> for HttpProblem {
    fn from(error: NodeError) -> Self {
        let detail = error.to_string();
        let problem = match error {
            NodeError::Rejected(OpenError::Overloaded(Overload::Sessions { .. })) => {
                Problem::new(ProblemKind::TooManySessions, detail)
                    .with_retry_after(OVERLOAD_RETRY_AFTER)
            }
            NodeError::Rejected(OpenError::Overloaded(Overload::Streams { .. })) => {
                Problem::new(ProblemKind::TooManyStreams, detail)
                    .with_retry_after(OVERLOAD_RETRY_AFTER)
            }
            NodeError::Rejected(OpenError::Overloaded(
                overload @ Overload::Memory { needed_bytes, limit_bytes, .. },
            )) if overload.is_permanent() => {
                let detail = format!(
                    "the session needs {}, but the server's memory limit is \
                     {}",
                    ByteSize(needed_bytes),
                    ByteSize(limit_bytes)
                );
                Problem::new(ProblemKind::InsufficientMemory, detail)
                    .with_hint("start the server with a larger `--max-memory`")
            }
            NodeError::Rejected(OpenError::Overloaded(Overload::Memory { .. })) => {
                Problem::new(ProblemKind::InsufficientMemory, detail)
                    .with_retry_after(OVERLOAD_RETRY_AFTER)
            }
            NodeError::Rejected(OpenError::Overloaded(Overload::Quota(error))) => error.into(),
            NodeError::Rejected(OpenError::Draining) | NodeError::Stopped => {
                Problem::new(ProblemKind::Draining, detail).with_retry_after(OVERLOAD_RETRY_AFTER)
            }
            NodeError::Feed(FeedError::TooMany(_)) => {
                Problem::new(ProblemKind::TooManyFeeds, detail)
                    .with_hint("use an existing feed, or delete one")
            }
            NodeError::Feed(FeedError::OverQuota { .. }) => {
                Problem::new(ProblemKind::TooManyFeeds, detail)
                    .with_hint("delete a feed, or ask the operator about the `stored_bytes` quota")
            }
            NodeError::Feed(FeedError::Full) => SessionError::StoreFull.into(),
            NodeError::Store(StorageError::Full) | NodeError::ImportFailed(StorageError::Full) => {
                SessionError::StoreFull.into()
            }
            NodeError::Store(_) | NodeError::ImportFailed(_) => {
                Problem::new(ProblemKind::StoreUnavailable, detail)
                    .with_retry_after(OVERLOAD_RETRY_AFTER)
            }
            NodeError::Feed(FeedError::Store(_)) => {
                Problem::new(ProblemKind::StoreUnavailable, detail)
                    .with_retry_after(OVERLOAD_RETRY_AFTER)
                    .with_hint("retry later; meanwhile, you can read solutions without `settled`")
            }
            NodeError::DeleteFailed { .. } => Problem::new(ProblemKind::StoreUnavailable, detail)
                .with_retry_after(OVERLOAD_RETRY_AFTER)
                .with_hint(
                    "retry until the response is 204 or 404; until then, the session could \
                     reappear after a server crash",
                ),
            NodeError::OwnedElsewhere { owner, .. } => {
                Problem::not_owner(detail, &owner.to_string())
            }
            NodeError::Unreachable { owner } => {
                Problem::owner_unreachable(detail, &owner.to_string())
            }
            NodeError::Unavailable(unavailable) => unavailable.into(),
            NodeError::Network(NetworkQueryError::Selection(error)) => Problem::from(&*error),
            NodeError::Network(NetworkQueryError::Solver { kind, .. }) => {
                Problem::new(kind, detail)
            }
            NodeError::RelayFailed => Problem::new(ProblemKind::Internal, detail),
            NodeError::RestoreFailed { .. } | NodeError::ExportFailed { .. } => {
                Problem::new(ProblemKind::UnknownSession, detail)
            }
            NodeError::Forbidden(permission) => Problem::forbidden(permission),
            NodeError::UnknownSession(_) => Problem::new(ProblemKind::UnknownSession, detail),
            NodeError::SolutionUnavailable(
                SolutionError::NoState
                | SolutionError::TooManyReaders { .. }
                | SolutionError::Evicted,
            ) => Problem::new(ProblemKind::SolutionNotReady, detail)
                .with_retry_after(OVERLOAD_RETRY_AFTER),
        };
        problem.into()
    }
}

impl From<SessionError> for Problem {
    fn from(error: SessionError) -> Self {
        let detail = error.to_string();
        match error {
            SessionError::Forbidden(permission) => Self::forbidden(permission),
            SessionError::UnknownSession(_) => Self::new(ProblemKind::UnknownSession, detail),
            SessionError::NotLive => Self::new(ProblemKind::NotLive, detail).with_hint(
                "create a session with `\"options\": {\"live\": true}`, or with `weir.live` in \
                 Python",
            ),
            SessionError::Ended => Self::new(ProblemKind::SessionEnded, detail),
            SessionError::Evicted | SessionError::StoreUnavailable => {
                Self::new(ProblemKind::StoreUnavailable, detail)
                    .with_retry_after(std::time::Duration::from_secs(1))
            }
            SessionError::InDoubt => Self::new(ProblemKind::OutcomeUnknown, detail)
                .with_retry_after(std::time::Duration::from_secs(1))
                .with_hint(
                    "retry if the update has a `sequence` or `update_id`; without one, a retry \
                     may apply it twice, so set the affected entries to their intended values \
                     instead",
                ),
            SessionError::OwnedElsewhere(_, owner) => Self::not_owner(detail, &owner.to_string()),
            SessionError::Unreachable(owner) => Self::owner_unreachable(detail, &owner.to_string()),
            SessionError::OwnerUnavailable => Self::new(ProblemKind::OwnerUnreachable, detail)
                .with_retry_after(std::time::Duration::from_secs(1)),
            SessionError::Rejected(error) => *HttpProblem::from(NodeError::Rejected(error)).0,
            SessionError::Unreadable(_) => Self::new(ProblemKind::UnknownSession, detail),
            SessionError::Version(VersionError::Lost { .. } | VersionError::Forgotten { .. }) => {
                Self::new(ProblemKind::UpdateLost, detail).with_hint(
                    "resend the lost updates in order; those with a `sequence` or `update_id` are \
                     applied only once",
                )
            }
            SessionError::Version(VersionError::NotReached { .. }) => Self::new(
                ProblemKind::VersionNotReached,
                detail,
            )
            .with_retry_after(std::time::Duration::from_secs(1))
            .with_hint(
                "retry shortly; if this persists, check that `at_least` is the `system_version` of \
                 an acknowledged update of this session",
            ),
            SessionError::Name(NameError::Unknown(_)) => Self::new(ProblemKind::UnknownSession, detail),
            SessionError::Name(NameError::Taken(name)) => Self::new(ProblemKind::SessionExists, detail)
                .with_hint(format!("use the existing session, replace its system (`PUT /api/v1/sessions/{name}/system`, or `Live.replace` in Python), or delete it first to change its options")),
            SessionError::Name(NameError::TooManyPersistent { .. }) => Self::new(ProblemKind::TooManyPersistentSessions, detail)
                .with_hint("delete one, or start the server with a larger `--max-persistent-sessions`"),
            SessionError::Name(NameError::NoStore) => Self::new(ProblemKind::InvalidRequest, detail)
                .with_hint("start the server with `--store`, or omit `persistent` (in Python, `name`)"),
            SessionError::StoreFull => Self::new(ProblemKind::StoreFull, detail)
                .with_hint("delete sessions or feeds, or raise `maxmemory` in Redis"),
            SessionError::LeaseExpired => Self::new(ProblemKind::LeaseExpired, detail)
                .with_retry_after(std::time::Duration::from_secs(1))
                .with_hint("retry on another node, or when Redis is reachable again"),
            SessionError::TooManyPending { .. } | SessionError::ReplacementPending => {
                Self::new(ProblemKind::TooManyUpdates, detail)
                    .with_retry_after(std::time::Duration::from_secs(1))
            }
            SessionError::Stopped | SessionError::Draining => {
                Self::new(ProblemKind::Draining, detail).with_retry_after(OVERLOAD_RETRY_AFTER)
            }
        }
    }
}

impl From<QueryError> for Problem {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Session(unavailable) => unavailable.into(),
            QueryError::OutOfRange { .. } => {
                Self::new(ProblemKind::InvalidRequest, error.to_string())
            }
            QueryError::NotCertified => Self::new(ProblemKind::NotCertified, error.to_string())
                .with_hint(
                    "create the session with `swarm_enabled`, and start every node with \
                     `--validators`, including the `owner` shown in the session's status",
                ),
            QueryError::NotCertifiedYet => {
                Self::new(ProblemKind::SolutionNotReady, error.to_string())
                    .with_retry_after(OVERLOAD_RETRY_AFTER)
                    .with_hint("retry, or increase `wait_ms`")
            }
            QueryError::Memory(error) => error.into(),
            QueryError::InSetup => Self::new(ProblemKind::SolutionNotReady, error.to_string())
                .with_retry_after(OVERLOAD_RETRY_AFTER),
            QueryError::TooManyWaiting { .. } => Self::new(ProblemKind::Busy, error.to_string())
                .with_retry_after(std::time::Duration::from_secs(1)),
        }
    }
}

impl From<ReplacementError> for Problem {
    fn from(error: ReplacementError) -> Self {
        match error {
ReplacementError::Unsuitable(detail) => Self::new(ProblemKind::UnsuitableMethod, detail)
.with_hint("a session keeps its method and preconditioner; create a new session for this system"),
ReplacementError::Unsupported(detail) => Self::new(ProblemKind::InvalidSystem, detail)
.with_hint("scale the system, or solve it once in a session that is not live"),
ReplacementError::Memory(overload) => SessionError::Rejected(overload.into()).into(),
}
    }
}

/// Returns a 405 response whose `Allow` header is `allowed`.
pub fn method_not_allowed(allowed: &str) -> HttpResponse {
    let detail = format!("unsupported HTTP method for this endpoint; use one of: {allowed}");
    let problem = HttpProblem::from(Problem::new(ProblemKind::MethodNotAllowed, detail));
    let mut response = problem.error_response();
    let value = HeaderValue::from_str(allowed).expect("method names are valid in a header");
    response.headers_mut().insert(ALLOW, value);
    response
}
