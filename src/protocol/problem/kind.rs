//! The closed set of problem types, with their titles, statuses and explanations. How one is written is
//! decided in `problem`.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_solver::{Error, ErrorKind};

/// The kind of a problem: last segment of its `type`, title, status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "ProblemType", try_from = "ProblemType")]
pub enum ProblemKind {
    MalformedBody,
    InvalidRequest,
    InvalidSystem,
    UnsuitableMethod,
    InvalidQuery,
    UnknownSession,
    UnknownIndex,
    NotFound,
    MethodNotAllowed,
    NotAcceptable,
    UnsupportedMediaType,
    BodyTooLarge,
    BodyTimeout,
    TooManySessions,
    Busy,
    Draining,
    InsufficientMemory,
    SolutionNotReady,
    InvalidCosts,
    StaleCosts,
    IdempotencyConflict,
    UpdateTooOld,
    UpdateLost,
    VersionNotReached,
    ReportedCosts,
    UnknownAgent,
    InvalidSignature,
    AgentConflict,
    TooManyAgents,
    AgentListReadOnly,
    NotLive,
    SessionEnded,
    TooManyUpdates,
    AuthenticationRequired,
    InvalidCredentials,
    InsufficientPermissions,
    QuotaExceeded,
    IssuerUnavailable,
    OriginNotAllowed,
    HostNotAllowed,
    UpgradeRequired,
    HttpsRequired,
    TooManySubscriptions,
    TooManyStreams,
    StoreUnavailable,
    OutcomeUnknown,
    NotSessionOwner,
    OwnerUnreachable,
    LeaseExpired,
    NotCertified,
    NoQuorum,
    TooManyFeeds,
    FeedUpdateRejected,
    FeedGap,
    Internal,
    // Why a solve stopped; these stand in streams.
    IterationLimit,
    Breakdown,
    Indefinite,
    Diverged,
    Stagnated,
    Singular,
    PrecisionLimit,
    UnsuitablePreconditioner,
    MemoryBudget,
    Corrupted,
}

/// The fields that all problems of one kind share.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ProblemType {
    /// A URL that explains this kind of problem.
    #[schemars(extend("enum" = ProblemKind::ALL.map(ProblemKind::url).to_vec()))]
    r#type: String,
    title: Cow<'static, str>,
    #[schemars(range(min = 400, max = 599))]
    status: u16,
}

impl From<ProblemKind> for ProblemType {
    fn from(kind: ProblemKind) -> Self {
        Self { r#type: kind.url(), title: kind.title().into(), status: kind.status() }
    }
}

impl TryFrom<ProblemType> for ProblemKind {
    type Error = &'static str;

    fn try_from(problem: ProblemType) -> Result<Self, Self::Error> {
        Self::ALL
            .into_iter()
            .find(|kind| kind.url() == problem.r#type)
            .ok_or("unknown problem type")
    }
}

impl ProblemKind {
    pub const ALL: [Self; 65] = [
        Self::MalformedBody,
        Self::InvalidRequest,
        Self::InvalidSystem,
        Self::UnsuitableMethod,
        Self::InvalidQuery,
        Self::UnknownSession,
        Self::UnknownIndex,
        Self::NotFound,
        Self::MethodNotAllowed,
        Self::NotAcceptable,
        Self::UnsupportedMediaType,
        Self::BodyTooLarge,
        Self::BodyTimeout,
        Self::TooManySessions,
        Self::Busy,
        Self::Draining,
        Self::InsufficientMemory,
        Self::SolutionNotReady,
        Self::InvalidCosts,
        Self::StaleCosts,
        Self::IdempotencyConflict,
        Self::UpdateTooOld,
        Self::UpdateLost,
        Self::VersionNotReached,
        Self::ReportedCosts,
        Self::UnknownAgent,
        Self::InvalidSignature,
        Self::AgentConflict,
        Self::TooManyAgents,
        Self::AgentListReadOnly,
        Self::NotLive,
        Self::SessionEnded,
        Self::TooManyUpdates,
        Self::AuthenticationRequired,
        Self::InvalidCredentials,
        Self::InsufficientPermissions,
        Self::QuotaExceeded,
        Self::IssuerUnavailable,
        Self::OriginNotAllowed,
        Self::HostNotAllowed,
        Self::UpgradeRequired,
        Self::HttpsRequired,
        Self::TooManySubscriptions,
        Self::TooManyStreams,
        Self::StoreUnavailable,
        Self::OutcomeUnknown,
        Self::NotSessionOwner,
        Self::OwnerUnreachable,
        Self::LeaseExpired,
        Self::NotCertified,
        Self::NoQuorum,
        Self::TooManyFeeds,
        Self::FeedUpdateRejected,
        Self::FeedGap,
        Self::Internal,
        Self::IterationLimit,
        Self::Breakdown,
        Self::Indefinite,
        Self::Diverged,
        Self::Stagnated,
        Self::Singular,
        Self::PrecisionLimit,
        Self::UnsuitablePreconditioner,
        Self::MemoryBudget,
        Self::Corrupted,
    ];

    /// The kind of a solve that stopped without an answer. Its code is the reason of the stream's end,
    /// spelt as an address.
    pub fn from_solver_error(error: &Error) -> Self {
        match error.kind() {
            ErrorKind::InvalidSystem => Self::InvalidSystem,
            ErrorKind::InvalidOptions | ErrorKind::InvalidUpdate => Self::InvalidRequest,
            ErrorKind::UnsuitableMethod => Self::UnsuitableMethod,
            ErrorKind::UnsuitablePreconditioner => Self::UnsuitablePreconditioner,
            ErrorKind::Inconsistent | ErrorKind::Singular => Self::Singular,
            ErrorKind::IterationLimit => Self::IterationLimit,
            ErrorKind::Breakdown => Self::Breakdown,
            ErrorKind::Indefinite => Self::Indefinite,
            ErrorKind::Diverged => Self::Diverged,
            ErrorKind::Stagnated => Self::Stagnated,
            ErrorKind::PrecisionLimit => Self::PrecisionLimit,
            ErrorKind::MemoryBudget => Self::MemoryBudget,
            ErrorKind::Corrupted => Self::Corrupted,
            ErrorKind::Cancelled | ErrorKind::Internal => Self::Internal,
        }
    }

    /// The last segment of the problem's `type`.
    pub fn code(self) -> &'static str {
        self.metadata().0
    }

    fn url(self) -> String {
        format!("/problems/{}", self.code())
    }

    pub fn status(self) -> u16 {
        self.metadata().1
    }

    pub fn title(self) -> &'static str {
        self.metadata().2
    }

    /// What the problem means and what to do about it, for people.
    pub fn explanation(self) -> &'static str {
        self.metadata().3
    }

    fn metadata(self) -> (&'static str, u16, &'static str, &'static str) {
        match self {
            Self::MalformedBody => (
                "malformed-body",
                400,
                "The body could not be read",
                "The body is not JSON (RFC 8259), not UTF-8, not a Matrix Market file or not a form, \
                 as its content type says. The detail tells the line and column where reading stopped.",
            ),
            Self::InvalidRequest => (
                "invalid-request",
                422,
                "The request has members that cannot be used",
                "The body is JSON, but some members are missing, of the wrong type or out of range. \
                 `errors` names each by JSON pointer with what was expected and what was found.",
            ),
            Self::InvalidSystem => (
                "invalid-system",
                422,
                "The arrays are not a linear system",
                "The matrix arrays and the vector contradict each other or themselves: lengths, \
                 pointers, indices or values. `errors` names each fault by JSON pointer.",
            ),
            Self::UnsuitableMethod => (
                "unsuitable-method",
                422,
                "The method cannot work on this system",
                "The analysis of the matrix proves that the chosen method must fail, for example `cg` \
                 on a matrix that is not symmetric. `hint` names one that works.",
            ),
            Self::InvalidQuery => (
                "invalid-query",
                400,
                "The query string cannot be used",
                "A parameter of the address is unknown or has a value that it cannot have.",
            ),
            Self::UnknownSession => (
                "unknown-session",
                404,
                "There is no such session",
                "No session has this id: it was never opened here, was deleted, or ended long enough \
                 ago to be forgotten.",
            ),
            Self::UnknownIndex => (
                "unknown-index",
                404,
                "The solution has no such entry",
                "An index was asked for that is not below the number of unknowns. Indices count from 0.",
            ),
            Self::NotFound => (
                "not-found",
                404,
                "There is nothing here",
                "The address names no resource of this server. The start page lists what there is.",
            ),
            Self::MethodNotAllowed => (
                "method-not-allowed",
                405,
                "The resource does not take this HTTP method",
                "The header `Allow` lists the methods that it takes.",
            ),
            Self::NotAcceptable => (
                "not-acceptable",
                406,
                "No acceptable representation",
                "The header `Accept` excludes every representation that this resource has. `hint` \
                 lists them.",
            ),
            Self::UnsupportedMediaType => (
                "unsupported-media-type",
                415,
                "The body's type or encoding is not understood",
                "`hint` lists the content types and encodings that this resource takes.",
            ),
            Self::BodyTooLarge => (
                "body-too-large",
                413,
                "The body is too large",
                "The body, or what it inflates to, is larger than this server takes. Send the matrix \
                 in a denser form, or ask the operator to raise the limit.",
            ),
            Self::BodyTimeout => (
                "body-timeout",
                408,
                "The body did not arrive in time",
                "The body stopped arriving. Send it again over a connection that keeps up.",
            ),
            Self::TooManySessions => (
                "too-many-sessions",
                429,
                "The limit of sessions is reached",
                "Wait for the time that `Retry-After` says, or end a session that is no longer needed.",
            ),
            Self::Busy => (
                "busy",
                503,
                "The server is reading as many systems as it can",
                "Too many large bodies are being read at once. Try again after `Retry-After`.",
            ),
            Self::Draining => (
                "draining",
                503,
                "The server is shutting down",
                "It finishes what it has and takes nothing new. Try another node.",
            ),
            Self::InsufficientMemory => (
                "insufficient-memory",
                503,
                "The server's memory for sessions is used up",
                "Wait for other sessions to end, or send a smaller system.",
            ),
            Self::SolutionNotReady => (
                "solution-not-ready",
                503,
                "The solution cannot be read just now",
                "Too many requests already wait for this session's solution. Ask again after `Retry-After`.",
            ),
            Self::InvalidCosts => (
                "invalid-costs",
                422,
                "The update cannot be made to this system",
                "Edits of the update lie outside the system, or would make a value that no 64-bit float \
                 can hold. Nothing of the update was applied. `errors` names each edit by JSON pointer.",
            ),
            Self::StaleCosts => (
                "stale-costs",
                409,
                "Values have changed since the sender last knew them",
                "An `old_value` differs from the value held, so the sender has missed a change. Nothing of \
                 the update was applied. `errors` names each edit, with the value that is `current`.",
            ),
            Self::IdempotencyConflict => (
                "idempotency-conflict",
                409,
                "Another update has counted under this name",
                "The same `source_node` has sent other changes under this `sequence` or `update_id`, and those \
                 count. Nothing of this update was applied. Send it under a new name.",
            ),
            Self::UpdateTooOld => (
                "update-too-old",
                409,
                "The update is too old to tell whether it was accepted",
                "A session remembers the latest updates of each sender, so that one sent twice counts once. \
                 This one is older than those by its `sequence` or its `timestamp`. Nothing of it was applied. If \
                 it never was accepted, send it under a later one.",
            ),
            Self::UpdateLost => (
                "update-lost",
                409,
                "The update was lost",
                "The version in `at_least` was acknowledged but not yet durable when the session was restored after \
                 a crash or failover. The request had no effect. Send the lost updates again, in order. With \
                 `--durability sync`, updates are durable before they are acknowledged.",
            ),
            Self::VersionNotReached => (
                "version-not-reached",
                409,
                "The session has not reached this version",
                "The version in `at_least` is later than the session's version on this server. The request had no \
                 effect. Retry after `Retry-After`, and check that the version belongs to this session.",
            ),
            Self::ReportedCosts => (
                "reported-costs",
                409,
                "Agents report this entry",
                "An entry of `b` that agents report is set by their reports alone. Nothing of the update was \
                 applied. `errors` names the agents.",
            ),
            Self::UnknownAgent => (
                "unknown-agent",
                403,
                "No agent has this name",
                "The agent has not joined, was removed, or is not on the list of the server. Nothing of the \
                 report was applied.",
            ),
            Self::InvalidSignature => (
                "invalid-signature",
                403,
                "The report is not signed by its agent",
                "The signature is missing, is by another key, or is of another report or session. Nothing of \
                 the report was applied.",
            ),
            Self::AgentConflict => (
                "agent-conflict",
                409,
                "Another agent has this name or key",
                "A name has one key, and a key has one name. `GET /api/v1/swarm/agents` lists them.",
            ),
            Self::TooManyAgents => (
                "too-many-agents",
                409,
                "The limit of agents is reached",
                "A session holds the values of 64 agents, and a tenant has 1,024 agents. `hint` says how \
                 to make room.",
            ),
            Self::AgentListReadOnly => (
                "agent-list-read-only",
                403,
                "The server has a list of agents",
                "The server was started with `--agents`. No other agent can join, and none can be removed.",
            ),
            Self::NotLive => (
                "not-live",
                409,
                "The session is not live",
                "Only a session that was opened with the option `live` (or `swarm_enabled`) stays to have \
                 its costs changed and to be asked for single entries. Open one, and send the changes \
                 there.",
            ),
            Self::SessionEnded => (
                "session-ended",
                409,
                "The session has ended",
                "The session was live and is no more: it was stopped, failed or ran out of time. Its end \
                 frame and `GET /api/v1/status/{id}` say why.",
            ),
            Self::TooManyUpdates => (
                "too-many-updates",
                429,
                "Too many changes wait for this session",
                "The senders of changes are faster than the session works them in. Nothing was applied. \
                 Try again after `Retry-After`, or send a stream of lines, which waits for its turn.",
            ),
            Self::AuthenticationRequired => (
                "authentication-required",
                401,
                "The server has to know who asks",
                "Send a key or a token with each request, as `Authorization: Bearer KEY`. Whoever runs the \
                 server makes keys with `weir key`.",
            ),
            Self::InvalidCredentials => (
                "invalid-credentials",
                401,
                "The key or token is not valid",
                "The server does not know it, or it has expired, was revoked, or is for somebody else. The \
                 detail says which, as far as that helps nobody to guess one.",
            ),
            Self::InsufficientPermissions => (
                "insufficient-permissions",
                403,
                "The caller may not do this",
                "The key or token is valid, and lacks the right that `required_permission` names. Whoever runs the server \
                 gives rights in `access.yaml`.",
            ),
            Self::QuotaExceeded => (
                "quota-exceeded",
                429,
                "Too many requests or streams",
                "`violated-policies` names the limits: of a `user`, of an `address`, or of `all` together, of \
                 requests or of `streams` at a time. Try again after `Retry-After`, or end a stream. The \
                 headers `RateLimit-Policy` and `RateLimit` tell before. Whoever runs the server sets the \
                 limits in `access.yaml`.",
            ),
            Self::IssuerUnavailable => (
                "issuer-unavailable",
                503,
                "The token cannot be checked at the moment",
                "Whoever gave out the token does not answer the server. Try again after `Retry-After`.",
            ),
            Self::OriginNotAllowed => (
                "origin-not-allowed",
                403,
                "Pages of this origin may not change anything here",
                "The request was sent by a web page of another site. The operator can allow origins.",
            ),
            Self::HostNotAllowed => (
                "host-not-allowed",
                421,
                "The server does not answer to this name",
                "A server on loopback answers to `localhost`, 127.0.0.1 and [::1] only, so that a web \
                 page whose name was pointed at this machine cannot use it. The operator can add names \
                 with `--allow-host`, for example those under which a proxy reaches the server.",
            ),
            Self::UpgradeRequired => (
                "upgrade-required",
                426,
                "This address speaks the WebSocket protocol",
                "The request did not open a WebSocket (RFC 6455). The detail says what it lacks.",
            ),
            Self::HttpsRequired => (
                "https-required",
                400,
                "This server speaks HTTPS alone",
                "The request came as plain HTTP, which anybody on its way can read. Begin the address with \
                 https:// instead of http://.",
            ),
            Self::TooManySubscriptions => (
                "too-many-subscriptions",
                429,
                "The socket follows as many sessions as it may",
                "Unsubscribe from a session that is no longer needed, or open another socket.",
            ),
            Self::TooManyStreams => (
                "too-many-streams",
                503,
                "The server serves as many streams as it may",
                "No further stream can be followed before one of them ends or is closed. Sessions go on \
                 without being listened to; `Retry-After` tells when to ask again, and the status and \
                 solution of a session can be read meanwhile.",
            ),
            Self::StoreUnavailable => (
                "store-unavailable",
                503,
                "The store does not answer",
                "The session is in the store alone, which cannot be read at the moment, and goes on when it \
                 can. Or it was deleted, and the store cannot forget it yet. `Retry-After` tells when to ask again.",
            ),
            Self::NotCertified => (
                "not-certified",
                409,
                "No validators certify this session",
                "Open it with `swarm_enabled`, at servers that were started with `--validators`.",
            ),
            Self::NoQuorum => (
                "no-quorum",
                503,
                "Too few validators have signed",
                "A certificate takes more than two thirds of them. The session goes on, and asks them again.",
            ),
            Self::OutcomeUnknown => (
                "outcome-unknown",
                503,
                "Nobody knows yet whether the update counts",
                "The store or the server of the session did not answer in time. Send the update again under the \
                 same `sequence` or `update_id`: it then counts once, wherever the session is. Without either it \
                 could count twice.",
            ),
            Self::NotSessionOwner => (
                "not-session-owner",
                421,
                "Another server has the session",
                "Servers pass requests on to each other, but not this one: it is an update with `propagation_depth` \
                 0, its answer is longer than 1 GiB, or the other server is too old for that. `owner` is the address \
                 of that server: send the request there.",
            ),
            Self::OwnerUnreachable => (
                "owner-unreachable",
                503,
                "The server of the session cannot be reached",
                "The server that `owner` names holds its lease, but does not answer this one. No update was applied. \
                 Try again, or at another server. If it lasts, see that the servers reach each other at the \
                 addresses in `GET /api/v1/swarm`.",
            ),
            Self::LeaseExpired => (
                "lease-expired",
                503,
                "The server may no longer own the session",
                "The server could not renew its lease in Redis, so its copy of the session may be stale. No update \
                 was applied. Retry, preferably on another server. If all servers return this error, Redis is down.",
            ),
            Self::TooManyFeeds => (
                "too-many-feeds",
                409,
                "The tenant has as many feeds as it may",
                "Use a feed that is there. One without new updates or new sessions is forgotten after the \
                 longest duration of a session and ten minutes.",
            ),
            Self::FeedUpdateRejected => (
                "feed-update-rejected",
                422,
                "An update of a feed does not fit this session",
                "Nothing of the update was applied to this session, which goes on with the next one. Other \
                 sessions decide for themselves.",
            ),
            Self::FeedGap => (
                "feed-gap",
                409,
                "The session may have missed updates of a feed",
                "The feed has dropped old updates before the session read them, or its store has lost some. The \
                 session goes on with those that are there.",
            ),
            Self::Internal => (
                "internal-error",
                500,
                "A defect of the server",
                "Something failed that should not. Please report what you sent.",
            ),
            Self::IterationLimit => (
                "max-iterations",
                422,
                "The solve reached its limit of iterations",
                "The residual was still above the tolerance after `max_iterations`. If it was falling, \
                 raise the limit; if not, choose another method or preconditioner.",
            ),
            Self::Breakdown => (
                "breakdown",
                422,
                "The method broke down",
                "A quantity by which the method divides vanished, which can happen to `bicgstab` on \
                 any matrix. `gmres` and `direct` do not divide by it.",
            ),
            Self::Indefinite => (
                "indefinite",
                422,
                "The matrix is not positive definite",
                "`cg` and its preconditioners need xᵀ A x > 0 for every x, and the iteration found an \
                 x for which it is not. `gmres`, `bicgstab` and `direct` do without.",
            ),
            Self::Diverged => (
                "diverged",
                422,
                "The iteration diverges",
                "The residual grew instead of falling. `jacobi` and `gauss_seidel` converge for \
                 certain where the diagonal dominates; elsewhere use another method.",
            ),
            Self::Stagnated => (
                "stagnated",
                422,
                "The iteration makes no progress",
                "The residual hardly fell over many iterations. Another preconditioner, a longer \
                 `restart` of `gmres`, or `direct` may bring it down.",
            ),
            Self::Singular => (
                "singular",
                422,
                "The matrix is numerically singular",
                "Some combination of its rows is zero, or too close to zero for the tolerance: there \
                 is no solution, or no single one. Check the model that the matrix comes from.",
            ),
            Self::PrecisionLimit => (
                "precision-limit",
                422,
                "The tolerance is below what rounding allows",
                "`x` is as good as 64-bit floats make it, yet its residual is above the tolerance. \
                 Take it as it is, raise the tolerance, or scale the system.",
            ),
            Self::UnsuitablePreconditioner => (
                "unsuitable-preconditioner",
                422,
                "The preconditioner does not suit the matrix",
                "Multigrid (`amg`) needs a positive diagonal and entries beside it that are mostly \
                 negative, as heat, resistors and networks have them. `ilu` needs pivots that do not \
                 vanish. Without `preconditioner` the method takes one that suits the matrix.",
            ),
            Self::MemoryBudget => (
                "memory-budget",
                422,
                "The solve would need more memory than it may have",
                "The factors or the basis of the method would exceed `max_memory_bytes`, or what the \
                 server has left. An iterative method with a weaker preconditioner needs less.",
            ),
            Self::Corrupted => (
                "corrupted",
                500,
                "The session's system is no longer what was accepted",
                "Numbers in the server's memory became others, as a failing module or a defect makes them, \
                 and no second copy of them was at hand. What the session had announced before was \
                 checked; nothing was announced since. Open the session again, and have the memory of \
                 that machine looked at.",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use weir_solver::advanced::{Diagnosis, StopReason};

    use weir_solver::{MethodName, PreconditionerName};

    use super::*;
    use crate::protocol::frame::EndReason;

    #[test]
    fn codes_are_unique_and_statuses_are_errors() {
        let codes: BTreeSet<_> = ProblemKind::ALL.into_iter().map(ProblemKind::code).collect();
        assert_eq!(codes.len(), ProblemKind::ALL.len());
        assert!(ProblemKind::ALL.into_iter().all(|kind| (400..600).contains(&kind.status())));
    }

    #[test]
    fn every_stop_reason_has_a_matching_problem_kind() {
        let (method, iteration, evidence) = (MethodName::Cg, 1, String::new());
        let stops = [
            StopReason::IterationLimit { max_iterations: 1, residual_norm: 1.0 },
            StopReason::Breakdown { method, iteration, quantity: "" },
            StopReason::Indefinite { method, iteration, evidence: evidence.clone() },
            StopReason::Diverged { method, iteration, from: 1.0, to: 2.0 },
            StopReason::Stagnated {
                method,
                residual_norm: 1.0,
                window: 1,
                expected_fall_percent: 1,
            },
            StopReason::Inconsistent { evidence: evidence.clone(), hint: String::new() },
            StopReason::Singular { evidence },
            StopReason::PrecisionLimit { residual_norm: 1.0, rounding_limit: 1.0 },
            StopReason::Unsuitable {
                preconditioner: PreconditionerName::Amg,
                evidence: String::new(),
            },
            StopReason::OutOfMemoryBudget { needed_bytes: 2, limit_bytes: 1 },
            StopReason::Corrupted { rows: 1, first_row: 0 },
        ];
        for stop in stops {
            let error = Error::from(Diagnosis::Stopped(stop));
            let kind = ProblemKind::from_solver_error(&error);
            assert_eq!(kind.code(), error.kind().code().replace('_', "-"));
            assert!(ProblemKind::ALL.contains(&kind), "{kind:?} is explained");
        }
        let internal = EndReason::InternalError.as_str().replace('_', "-");
        assert_eq!(ProblemKind::Internal.code(), internal);
    }

    #[test]
    fn codes_are_kebab_case() {
        for kind in ProblemKind::ALL {
            assert!(kind.code().bytes().all(|byte| byte == b'-' || byte.is_ascii_lowercase()));
        }
    }
}
