//! Problems as responses.

use std::fmt;

use actix_web::http::StatusCode;
use actix_web::http::header::{
    ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderValue, RETRY_AFTER, SEC_WEBSOCKET_VERSION, UPGRADE,
    WWW_AUTHENTICATE,
};
use actix_web::{HttpResponse, ResponseError};

use crate::node::NodeError;
use crate::policy::admission::Overload;
use crate::policy::epochs::VersionError;
use crate::protocol::problem::{Problem, ProblemKind};
use crate::runtime::feed_log::FeedFault;
use crate::session::messages::{
    CostsUnavailable, OpenRefused, QuestionUnavailable, SolutionUnavailable,
};

/// When a client that met a limit should try again.
const RETRY_AFTER_LIMIT: std::time::Duration = std::time::Duration::from_secs(2);

/// A problem on its way out.
#[derive(Debug)]
pub struct HttpProblem(pub Box<Problem>);

impl From<Problem> for HttpProblem {
    fn from(problem: Problem) -> Self {
        Self(Box::new(problem))
    }
}

impl fmt::Display for HttpProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.detail)
    }
}

impl ResponseError for HttpProblem {
    fn status_code(&self) -> StatusCode {
        StatusCode::from_u16(self.0.kind.status()).expect("the statuses of problems are valid")
    }

    fn error_response(&self) -> HttpResponse {
        let mut response = HttpResponse::build(self.status_code());
        response.insert_header((CONTENT_TYPE, "application/problem+json"));
        response.insert_header((CACHE_CONTROL, "no-store"));
        if self.0.kind == ProblemKind::UpgradeRequired {
            response.insert_header((UPGRADE, "websocket"));
            response.insert_header((SEC_WEBSOCKET_VERSION, "13"));
        }
        if let Some(challenge) = challenge(&self.0) {
            response.insert_header((WWW_AUTHENTICATE, challenge));
        }
        if let Some(retry_after) = self.0.retry_after {
            response.insert_header((RETRY_AFTER, retry_after.as_secs_f64().ceil().to_string()));
        }
        response.body(self.0.to_json())
    }
}

/// What a caller has to show (RFC 6750 §3).
fn challenge(problem: &Problem) -> Option<String> {
    match problem.kind {
        ProblemKind::AuthenticationRequired => Some("Bearer realm=\"weir\"".to_owned()),
        ProblemKind::InvalidCredentials => {
            Some("Bearer realm=\"weir\", error=\"invalid_token\"".to_owned())
        }
        ProblemKind::InsufficientPermissions => {
            problem.more.as_ref()?.required_permission.map(|right| {
                format!(
                    "Bearer realm=\"weir\", error=\"insufficient_scope\", scope=\"weir:{right}\""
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
            NodeError::Refused(OpenRefused::Overloaded(Overload::Sessions { .. })) => {
                Problem::new(ProblemKind::TooManySessions, detail)
                    .with_retry_after(RETRY_AFTER_LIMIT)
            }
            NodeError::Refused(OpenRefused::Overloaded(Overload::Streams { .. })) => {
                Problem::new(ProblemKind::TooManyStreams, detail)
                    .with_retry_after(RETRY_AFTER_LIMIT)
            }
            NodeError::Refused(OpenRefused::Overloaded(overload)) if overload.is_lasting() => {
                Problem::new(ProblemKind::InsufficientMemory, detail)
                    .with_way_out("start the server with a larger `--max-memory`")
            }
            NodeError::Refused(OpenRefused::Overloaded(Overload::Memory { .. })) => {
                Problem::new(ProblemKind::InsufficientMemory, detail).with_retry_after(RETRY_AFTER_LIMIT)
            }
            NodeError::Refused(OpenRefused::Draining) | NodeError::Stopped => {
                Problem::new(ProblemKind::Draining, detail).with_retry_after(RETRY_AFTER_LIMIT)
            }
            NodeError::Feed(FeedFault::TooMany(_)) => {
                Problem::new(ProblemKind::TooManyFeeds, detail).with_way_out("use a feed that is there")
            }
            NodeError::Store(_) => Problem::new(ProblemKind::StoreUnavailable, detail)
                .with_retry_after(RETRY_AFTER_LIMIT),
            NodeError::Feed(FeedFault::Store(_)) => Problem::new(ProblemKind::StoreUnavailable, detail)
                .with_retry_after(RETRY_AFTER_LIMIT)
                .with_way_out("ask again; a solution can be read meanwhile without `settled`"),
            NodeError::NotForgotten { .. } => Problem::new(ProblemKind::StoreUnavailable, detail)
                .with_retry_after(RETRY_AFTER_LIMIT)
                .with_way_out(
                    "delete it again until the answer is 204 or 404; a server that is killed before would bring it back",
                ),
            NodeError::Elsewhere { owner, .. } => {
                Problem::elsewhere(detail, &owner.to_string())
            }
            NodeError::Unreachable { owner } => Problem::unreachable(detail, &owner.to_string()),
            NodeError::Unavailable(unavailable) => unavailable.into(),
            NodeError::NotRelayed => Problem::new(ProblemKind::Internal, detail),
            NodeError::NotRestored { .. } => Problem::new(ProblemKind::UnknownSession, detail),
            NodeError::Forbidden(right) => Problem::forbidden(right),
            NodeError::UnknownSession(_) => Problem::new(ProblemKind::UnknownSession, detail),
            NodeError::SolutionUnavailable(
                SolutionUnavailable::NoState
                | SolutionUnavailable::TooManyReaders { .. }
                | SolutionUnavailable::Parked,
            ) => Problem::new(ProblemKind::SolutionNotReady, detail)
                .with_retry_after(RETRY_AFTER_LIMIT),
        };
        problem.into()
    }
}

impl From<CostsUnavailable> for Problem {
    fn from(error: CostsUnavailable) -> Self {
        let detail = error.to_string();
        match error {
            CostsUnavailable::Forbidden(right) => Self::forbidden(right),
            CostsUnavailable::UnknownSession(_) => Self::new(ProblemKind::UnknownSession, detail),
            CostsUnavailable::NotLive => Self::new(ProblemKind::NotLive, detail)
                .with_way_out("open a session with `\"options\": {\"live\": true}`"),
            CostsUnavailable::Ended => Self::new(ProblemKind::SessionEnded, detail),
            CostsUnavailable::Parked | CostsUnavailable::StoreSilent => {
                Self::new(ProblemKind::StoreUnavailable, detail)
                    .with_retry_after(std::time::Duration::from_secs(1))
            }
            CostsUnavailable::Unsettled => Self::new(ProblemKind::OutcomeUnknown, detail)
                .with_retry_after(std::time::Duration::from_secs(1))
                .with_way_out(
                    "send it again if it has a `sequence` or `update_id`; else it may count twice",
                ),
            CostsUnavailable::Elsewhere(_, owner) => Self::elsewhere(detail, &owner.to_string()),
            CostsUnavailable::Unreachable(owner) => Self::unreachable(detail, &owner.to_string()),
            CostsUnavailable::Refused(refused) => *HttpProblem::from(NodeError::Refused(refused)).0,
            CostsUnavailable::Unreadable(_) => Self::new(ProblemKind::UnknownSession, detail),
            CostsUnavailable::Version(VersionError::Lost { .. } | VersionError::Forgotten { .. }) => {
                Self::new(ProblemKind::UpdateLost, detail).with_way_out(
                    "send the lost updates again, in order; those with a `sequence` or `update_id` are applied only once",
                )
            }
            CostsUnavailable::Version(VersionError::NotReached { .. }) => {
                Self::new(ProblemKind::VersionNotReached, detail)
                    .with_retry_after(std::time::Duration::from_secs(1))
                    .with_way_out("set `at_least` to the `system_version` of an acknowledged update of this session")
            }
            CostsUnavailable::LeaseExpired => Self::new(ProblemKind::LeaseExpired, detail)
                .with_retry_after(std::time::Duration::from_secs(1))
                .with_way_out("retry on another server, or when Redis is reachable again"),
            CostsUnavailable::TooManyPending { .. } => {
                Self::new(ProblemKind::TooManyUpdates, detail)
                    .with_retry_after(std::time::Duration::from_secs(1))
            }
            CostsUnavailable::Stopped | CostsUnavailable::Draining => {
                Self::new(ProblemKind::Draining, detail).with_retry_after(RETRY_AFTER_LIMIT)
            }
        }
    }
}

impl From<QuestionUnavailable> for Problem {
    fn from(error: QuestionUnavailable) -> Self {
        match error {
            QuestionUnavailable::Session(unavailable) => unavailable.into(),
            QuestionUnavailable::OutOfRange { .. } => {
                Self::new(ProblemKind::InvalidRequest, error.to_string())
            }
            QuestionUnavailable::NotCertified => {
                Self::new(ProblemKind::NotCertified, error.to_string()).with_way_out(
                    "open it with `swarm_enabled`, and start all servers with `--validators`: \
                     also the `owner` that its status names",
                )
            }
            QuestionUnavailable::NotCertifiedYet => {
                Self::new(ProblemKind::SolutionNotReady, error.to_string())
                    .with_retry_after(RETRY_AFTER_LIMIT)
                    .with_way_out("allow more with `wait_ms`")
            }
            QuestionUnavailable::InSetUp => {
                Self::new(ProblemKind::SolutionNotReady, error.to_string())
                    .with_retry_after(RETRY_AFTER_LIMIT)
            }
            QuestionUnavailable::TooManyWaiting { .. } => {
                Self::new(ProblemKind::Busy, error.to_string())
                    .with_retry_after(std::time::Duration::from_secs(1))
            }
        }
    }
}

/// 405 with the methods that the resource takes.
pub fn method_not_allowed(allowed: &str) -> HttpResponse {
    let detail = format!("this resource takes {allowed}");
    let problem = HttpProblem::from(Problem::new(ProblemKind::MethodNotAllowed, detail));
    let mut response = problem.error_response();
    let value = HeaderValue::from_str(allowed).expect("methods are plain words");
    response.headers_mut().insert(ALLOW, value);
    response
}
