//! All problem types, with their codes, HTTP statuses, categories, titles and explanations.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_solver::{Error, ErrorKind};

use super::ProblemCategory;

/// Defines [`ProblemKind`] from entries `Variant, "code", status, Category, "title": "explanation";`.
macro_rules! problem_kinds {
    ($($kind:ident, $code:literal, $status:literal, $category:ident, $title:literal: $explanation:literal;)*) => {
        /// The kind of an API error (an RFC 9457 problem type). It determines the `type`, `title`,
        /// `status` and `category` of the response.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(into = "ProblemType", try_from = "ProblemType")]
        pub enum ProblemKind {
            $($kind,)*
        }

        impl ProblemKind {
            pub const ALL: [Self; [$($code),*].len()] = [$(Self::$kind),*];

            /// Returns the last path segment of the problem's `type` URL.
            pub fn code(self) -> &'static str {
                match self {
                    $(Self::$kind => $code,)*
                }
            }

            pub fn status(self) -> u16 {
                match self {
                    $(Self::$kind => $status,)*
                }
            }

            pub fn category(self) -> ProblemCategory {
                match self {
                    $(Self::$kind => ProblemCategory::$category,)*
                }
            }

            pub fn title(self) -> &'static str {
                match self {
                    $(Self::$kind => $title,)*
                }
            }

            /// Returns a human-readable explanation of the problem and how to resolve it.
            pub fn explanation(self) -> &'static str {
                match self {
                    $(Self::$kind => $explanation,)*
                }
            }
        }
    };
}

problem_kinds! {
    MalformedBody, "malformed-body", 400, InvalidData, "Malformed request body":
        "The body cannot be parsed as its declared content type, such as UTF-8 JSON (RFC 8259), a \
         Matrix Market file or a multipart form. Check `Content-Type`, and fix the body at the \
         position given in `detail`.";
    InvalidRequest, "invalid-request", 422, InvalidOption, "Invalid request":
        "Some fields are missing, have the wrong type or are out of range. Correct the fields in \
         `errors`, which lists each by JSON pointer with the expected and the actual value.";
    InvalidSystem, "invalid-system", 422, InvalidData, "Invalid linear system":
        "The matrix arrays and the vector have inconsistent lengths, or invalid pointers, indices \
         or values. Correct the fields that `errors` lists by JSON pointer.";
    UnsuitableMethod, "unsuitable-method", 422, Unsolvable, "Unsuitable method":
        "The requested method cannot work on this matrix, for example `cg` on a nonsymmetric \
         matrix. Use the method that `hint` suggests.";
    InvalidQuery, "invalid-query", 400, InvalidOption, "Invalid query parameter":
        "A query parameter is unknown or has an invalid value. Correct or remove the parameter \
         named in `detail`.";
    UnknownSession, "unknown-session", 404, SessionNotFound, "Session not found":
        "The session never existed, was deleted, or ended and has since been purged. A name is \
         looked up only in the caller's tenant. Check the session ID, or open a new session.";
    UnknownIndex, "unknown-index", 404, InvalidData, "Index out of range":
        "The requested entry of the solution does not exist. Use zero-based indices that are less \
         than the number of unknowns.";
    UnknownName, "unknown-name", 422, UnknownName, "Unknown name":
        "The session has no unknown with this label, or no edge or output with this name. The \
         hint gives the closest match. `GET /api/v1/sessions/{id}/system` lists all names.";
    NotFound, "not-found", 404, Rejected, "Not found":
        "No resource exists at this URL. See `/api/v1/docs` for the available endpoints.";
    MethodNotAllowed, "method-not-allowed", 405, Rejected, "Method not allowed":
        "The endpoint does not support this HTTP method. Use one of the methods in the `Allow` \
         header.";
    NotAcceptable, "not-acceptable", 406, Rejected, "Not acceptable":
        "The `Accept` header excludes every media type that this endpoint can return. Accept one \
         of the types listed in `hint`.";
    UnsupportedMediaType, "unsupported-media-type", 415, Rejected, "Unsupported media type":
        "The endpoint does not support the body's content type or encoding. Use one of those \
         listed in `hint`.";
    BodyTooLarge, "body-too-large", 413, InvalidData, "Request body too large":
        "The body exceeds the server's size limit, before or after decompression. Send the matrix \
         in a more compact format, or ask the operator to increase `--max-body`.";
    BodyTimeout, "body-timeout", 408, Unavailable, "Request body timeout":
        "The body did not arrive in time. Retry over a faster or more reliable connection.";
    TooManySessions, "too-many-sessions", 429, Unavailable, "Session limit reached":
        "The server is running its maximum number of sessions. Retry after the `Retry-After` \
         interval, or delete a session that is no longer needed.";
    Busy, "busy", 503, Unavailable, "Server busy":
        "The server is reading too many large request bodies at once. Retry after the \
         `Retry-After` interval.";
    Draining, "draining", 503, Unavailable, "Server shutting down":
        "The server is finishing its current work and accepts nothing new. Retry on another node, \
         or after the server restarts.";
    InsufficientMemory, "insufficient-memory", 503, Capacity, "Insufficient memory":
        "The server's memory for sessions or for requests is exhausted. Retry if there is a \
         `Retry-After`, send or request less, or ask the operator to increase `--max-memory` or \
         `--max-request-memory`.";
    SolutionNotReady, "solution-not-ready", 503, Unavailable, "Solution not ready":
        "The session was still solving when the wait ended. Less often, it is in a long setup, or \
         too many requests are waiting for it. Retry after the `Retry-After` interval, or increase \
         `wait_ms`.";
    InvalidCosts, "invalid-costs", 422, InvalidData, "Invalid update":
        "Some edits are out of range for this system, or would produce a value that is too large. \
         The update was not applied. Correct the edits that `errors` lists by JSON pointer.";
    TooManyEntries, "too-many-entries", 422, InvalidData, "Too many matrix entries":
        "The update adds more entries to `A` than the session has memory for, and was not applied. \
         Replace the whole system instead, which also drops the entries that have become zero.";
    StaleCosts, "stale-costs", 409, Rejected, "Stale update":
        "An `old_value` differs from the current value, so the sender has missed an update. This \
         update was not applied. Retry with the `current` values given in `errors`, which require \
         the `read` permission.";
    IdempotencyConflict, "idempotency-conflict", 409, Rejected, "Idempotency key conflict":
        "A different update from this `source_node` was already applied with the same `sequence` \
         or `update_id`. This update was not applied. Resend it with a new `sequence` or \
         `update_id`.";
    UpdateTooOld, "update-too-old", 409, Rejected, "Update too old":
        "The update was not applied, because its sender has sent newer values, or because its \
         `sequence` or `timestamp` is older than the window in which a session detects duplicates. \
         If it has never been accepted and its values are current, resend it with a later one.";
    UpdateLost, "update-lost", 409, UpdateLost, "Update lost":
        "The version in `at_least` was acknowledged but not yet durable when the session was \
         restored after a crash or failover. The request had no effect. Resend the lost updates in \
         order. Without `--durability interval`, updates are durable before they are acknowledged.";
    VersionNotReached, "version-not-reached", 409, Unavailable, "Version not reached":
        "The version in `at_least` is later than the session's version on this server. The \
         request had no effect. Check that the version belongs to this session, and retry after \
         the `Retry-After` interval.";
    NotInHistory, "not-in-history", 409, Rejected, "Not in the history":
        "The session does not retain the requested time or version, or has no history at all. \
         `detail` says where its history starts. Set the option `history`, or raise it and \
         `history_bytes`, with `PATCH /api/v1/sessions/{id}/options`.";
    ReportedCosts, "reported-costs", 409, Rejected, "Entry controlled by agents":
        "An entry of `b` that agents report can be changed only by their reports. The update was \
         not applied. Send a `cost_report` instead, or have the agents listed in `errors` withdraw \
         their values.";
    UnknownAgent, "unknown-agent", 403, Forbidden, "Unknown agent":
        "The report is signed by an agent whose key is not registered, or its agent is not in the \
         server's fixed agent list. The report was not applied. Register the key with `POST \
         /api/v1/swarm/join`, or ask the operator to add the agent to `--agents`.";
    InvalidSignature, "invalid-signature", 403, Forbidden, "Invalid signature":
        "The signature is missing, was made with a different key, or covers a different report or \
         session. The report was not applied. Sign this report with the agent's registered key.";
    AgentConflict, "agent-conflict", 409, Rejected, "Agent name or key conflict":
        "Each agent must have a unique name and a unique key. Choose a name and key that are not \
         listed by `GET /api/v1/swarm/agents`.";
    TooManyAgents, "too-many-agents", 409, Capacity, "Agent limit reached":
        "The session has as many active agents as `--max-agents` allows, or the tenant has \
         registered 1,024 keys. Withdraw or remove an agent, as described in `hint`.";
    AgentRemoved, "agent-removed", 403, Forbidden, "Agent removed":
        "An administrator has removed the agent from this session, so nothing was applied. An \
         administrator can readmit it with `POST /api/v1/swarm/join`.";
    AgentListReadOnly, "agent-list-read-only", 403, Forbidden, "Read-only agent list":
        "The server was started with `--agents`, so agents cannot be added or removed through the \
         API. Ask the operator to edit that file.";
    NotLive, "not-live", 409, Rejected, "Session not live":
        "Only live sessions accept updates and requests for individual entries. Open a session \
         with the option `live` (or `swarm_enabled`), and send the request to that session.";
    SessionEnded, "session-ended", 409, SessionEnded, "Session ended":
        "The session was stopped, failed or timed out. See its `end` frame or `GET \
         /api/v1/status/{id}` for the reason, and open a new session.";
    SessionExists, "session-exists", 409, SessionExists, "Session exists":
        "A session of this name was created with a different system or different options. Choose \
         another name, delete that session, or replace its system.";
    StoredLimitReached, "stored-limit-reached", 507, Capacity, "Limit on stored sessions reached":
        "The server's live sessions have reached `--max-stored`, so no session was created. \
         Existing sessions are not affected. Delete some, or increase the limit.";
    TooManyUpdates, "too-many-updates", 429, Unavailable, "Too many updates":
        "Updates are arriving faster than the session can apply them. Nothing was applied. Retry \
         after the `Retry-After` interval, or send an NDJSON stream, which is throttled by \
         backpressure instead.";
    AuthenticationRequired, "authentication-required", 401, Unauthenticated, "Authentication required":
        "Send an API key or a token with each request, as `Authorization: Bearer KEY`. The \
         operator creates API keys with `weir key`.";
    InvalidCredentials, "invalid-credentials", 401, Unauthenticated, "Invalid credentials":
        "The API key or token is unknown, expired, revoked or intended for another audience. \
         `detail` gives the reason if it is safe to disclose. Obtain a new key or token.";
    InsufficientPermissions, "insufficient-permissions", 403, Forbidden, "Permission denied":
        "The API key or token is valid but lacks the permission in `required_permission`, has \
         none at all, or is limited to given sessions and the request reaches beyond them. Ask the \
         operator to grant more in `access.yaml` or at the identity provider.";
    LocalUserOnly, "local-user-only", 403, Forbidden, "Local user only":
        "A server without authentication serves only the user who has started it, and no request \
         that a proxy has forwarded. To share it, the operator starts it with `--access` or \
         `WEIR_KEY`.";
    QuotaExceeded, "quota-exceeded", 429, RateLimited, "Rate limit exceeded":
        "`violated-policies` lists the exceeded limits on requests or concurrent `streams`: per \
         `user`, for `all` callers together, or per IP `address` for requests without a valid \
         credential. Retry after the `Retry-After` interval, or close a stream. The \
         `RateLimit-Policy` and `RateLimit` headers report the remaining quota. The operator sets \
         the limits in `access.yaml`.";
    TenantOverQuota, "tenant-over-quota", 429, Capacity, "Tenant quota exceeded":
        "The tenant would exceed the `quota` on this node, whose value is `limit`. Retry after \
         the `Retry-After` interval if there is one, delete a session, or ask the operator to \
         raise the quota in `access.yaml`.";
    IssuerUnavailable, "issuer-unavailable", 503, Unavailable, "Token issuer unavailable":
        "The server cannot validate the token because its issuer is not responding. Retry after \
         the `Retry-After` interval.";
    AccessFileInvalid, "access-file-invalid", 503, Unavailable, "Access file invalid":
        "The server's access file has become invalid or unreadable, so its keys and tokens are \
         rejected until the operator fixes it. Retry after the `Retry-After` interval.";
    OriginNotAllowed, "origin-not-allowed", 403, Forbidden, "Origin not allowed":
        "The request came from a web page whose origin is not allowed to use this server. Ask the \
         operator to allow it with `--cors-origin`.";
    HostNotAllowed, "host-not-allowed", 421, Rejected, "Host not allowed":
        "To prevent DNS rebinding attacks, a server on a loopback address accepts only the hosts \
         `localhost`, 127.0.0.1 and [::1]. Use one of these, or ask the operator to add the host \
         name, such as that of a reverse proxy, with `--allow-host`.";
    UpgradeRequired, "upgrade-required", 426, Rejected, "Upgrade to WebSocket required":
        "The request is not a valid WebSocket handshake (RFC 6455); `detail` explains what is \
         missing. Connect with a WebSocket client.";
    HttpsRequired, "https-required", 400, Rejected, "Plain HTTP not allowed":
        "The server does not accept unencrypted HTTP. Use https:// instead of http:// in the \
         URL.";
    TooManySubscriptions, "too-many-subscriptions", 429, Capacity, "Subscription limit reached":
        "The WebSocket has its maximum number of subscriptions. Unsubscribe from a session that \
         is no longer needed, or open another connection.";
    TooManyStreams, "too-many-streams", 503, Unavailable, "Stream limit reached":
        "The server is serving its maximum number of streams. Retry after the `Retry-After` \
         interval. Meanwhile, sessions keep running, and their status and solution can still be \
         read.";
    StoreUnavailable, "store-unavailable", 503, Unavailable, "Store unavailable":
        "The request needs the persistent store, for example to persist an update or to \
         restore an evicted session, but the store is not responding or rejects the write. \
         Retry after the `Retry-After` interval.";
    StoreFull, "store-full", 507, Capacity, "Store full":
        "The disk is full, or Redis has reached its `maxmemory`, so nothing was created or applied. \
         Reads and deletions still work. Delete sessions or feeds, or give the store more room.";
    SessionDamaged, "session-damaged", 503, Internal, "Session damaged":
        "The session's stored records are damaged or missing, or the name may belong to such a \
         session. Nothing was created or applied, and a retry does not help. The operator can delete \
         it, and restore the copy that `copy_saved` names in the log. Without a copy, `weir backup \
         --salvage` first saves its intact prefix.";
    OutcomeUnknown, "outcome-unknown", 503, Unavailable, "Outcome unknown":
        "The store has failed, or the session's owner did not respond in time, so the update or the \
         creation may or may not have taken effect. Retry with the same `sequence`, `update_id` or \
         `session_id`, which guarantees that it does so exactly once. Without one, a retry could apply \
         the update twice, or create a second session.";
    NotSessionOwner, "not-session-owner", 421, Rejected, "Session owned by another node":
        "Nodes normally forward requests to the session's owner. This request cannot be \
         forwarded, because it is an update with `propagation_depth` 0, or its response exceeds \
         1 GiB. Send it directly to the URL in `owner`.";
    OwnerUnreachable, "owner-unreachable", 503, Unavailable, "Session owner unreachable":
        "The node in `owner` holds a valid lease but is not responding to this node. No update \
         was applied. Retry, possibly on another node. If the error persists, check that the nodes \
         can reach each other at the addresses in `GET /api/v1/swarm`.";
    LeaseExpired, "lease-expired", 503, Unavailable, "Lease expired":
        "The node could not renew its lease in Redis, so its copy of the session may be stale. No \
         update was applied. Retry, preferably on another node. If all nodes return this error, \
         Redis is down.";
    UpgradeIncomplete, "upgrade-incomplete", 409, Rejected, "Upgrade incomplete":
        "The request needs a feature that some nodes of the cluster lack, because they run an earlier \
         version of weir. Nothing was created or applied. Send it again when all nodes are upgraded.";
    NotCertified, "not-certified", 409, Rejected, "Session not certified":
        "Certification is not enabled for this session. Open the session with `swarm_enabled`, on \
         a server that was started with `--validators`.";
    NoQuorum, "no-quorum", 503, Unavailable, "Quorum not reached":
        "A certificate requires signatures from more than two thirds of the validators. The \
         session keeps running and will request them again. Retry later, and check the validators \
         in `GET /api/v1/swarm`.";
    TooManyFeeds, "too-many-feeds", 409, Capacity, "Feed limit reached":
        "The tenant's feeds have reached their maximum number or total size. Delete a feed, or \
         wait for one to expire. A feed without followers expires after the maximum session \
         duration plus ten minutes without new updates.";
    FeedExists, "feed-exists", 409, Rejected, "Feed exists":
        "An import never replaces a feed, or adds updates to one that sessions follow. Delete the \
         feed and its followers first.";
    FeedDamaged, "feed-damaged", 409, Rejected, "Feed damaged":
        "Some stored updates of the feed are damaged, so it was not exported. Delete the feed, or \
         save its other updates with `weir backup --salvage`.";
    FollowerBehind, "follower-behind", 429, Unavailable, "Follower behind":
        "The feed is full of updates that a session has not read, and the server could not make \
         that session catch up. The update was not published. Retry after the `Retry-After` \
         interval. If the error persists, make room for the session that it names, or delete it.";
    FeedUpdateRejected, "feed-update-rejected", 422, Feed, "Feed update rejected":
        "An update from a feed is invalid for this session's system. The session skipped it and \
         continues with the next one; other sessions are not affected. If this session needs the \
         update, send it a corrected one.";
    FeedGap, "feed-gap", 409, Feed, "Gap in feed":
        "The session may have missed updates, because the feed was deleted before they were \
         read or its store lost them. The session continues with the remaining updates. Until its \
         system is replaced, it reports `missed_feed_updates`, and reads of its solution fail.";
    Internal, "internal-error", 500, Internal, "Internal server error":
        "The server encountered an unexpected error. This is a bug in weir; please report it \
         along with your request.";

    // Reasons why a solve stopped. These are reported in streams.
    IterationLimit, "max-iterations", 422, Unsolvable, "Iteration limit reached":
        "The residual was still above the tolerance after `max_iterations` iterations. If it was \
         decreasing, increase the limit; otherwise choose another method or preconditioner.";
    Breakdown, "breakdown", 422, Unsolvable, "Method breakdown":
        "A denominator in the iteration vanished, which can happen with `bicgstab` on any matrix. \
         Use `gmres` or `direct`, which are not subject to this breakdown.";
    Indefinite, "indefinite", 422, Unsolvable, "Matrix not positive definite":
        "`cg` and its preconditioners require xᵀ A x > 0 for every nonzero x, and the iteration \
         found a counterexample. Use `gmres`, `bicgstab` or `direct`.";
    Diverged, "diverged", 422, Unsolvable, "Iteration diverged":
        "The residual increased instead of decreasing. `jacobi` and `gauss_seidel` are guaranteed \
         to converge for strictly diagonally dominant matrices; for other matrices, use another \
         method.";
    Stagnated, "stagnated", 422, Unsolvable, "Iteration stagnated":
        "The residual barely decreased over many iterations. Try another preconditioner, a larger \
         `restart` for `gmres`, or `direct`.";
    Singular, "singular", 422, Unsolvable, "Singular matrix":
        "The rows of the matrix are linearly dependent, or too nearly so for the tolerance, so \
         the system has no solution or no unique solution. Check the model that produced the \
         matrix.";
    PrecisionLimit, "precision-limit", 422, Unsolvable, "Precision limit reached":
        "`x` is as accurate as 64-bit floating point allows, but its residual is still above the \
         tolerance. Accept this solution, increase `tolerance`, or rescale the system.";
    UnsuitablePreconditioner, "unsuitable-preconditioner", 422, Unsolvable, "Unsuitable preconditioner":
        "Algebraic multigrid (`amg`) requires a positive diagonal and mostly negative \
         off-diagonal entries, as in heat conduction and network problems. `ilu` requires nonzero \
         pivots. Omit `preconditioner` to have a suitable one chosen automatically.";
    MemoryBudget, "memory-budget", 422, Unsolvable, "Memory budget exceeded":
        "The method's factors or Krylov basis would exceed `max_memory_bytes` or the server's \
         free memory. Increase the limit, or use an iterative method with a cheaper \
         preconditioner.";
    Corrupted, "corrupted", 500, Internal, "Session data corrupted":
        "The system's data changed in the server's memory, because of faulty hardware or a bug, \
         and no intact copy was available. Everything that the session published earlier was \
         verified, and nothing has been published since. Open a new session, and have the \
         machine's memory tested.";
}

/// The fields that all RFC 9457 error responses of one kind share.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct ProblemType {
    /// A URL that explains this kind of problem.
    #[schemars(extend("enum" = ProblemKind::ALL.map(ProblemKind::url).to_vec()))]
    r#type: String,
    title: Cow<'static, str>,
    #[schemars(range(min = 400, max = 599))]
    status: u16,
    category: ProblemCategory,
}

impl From<ProblemKind> for ProblemType {
    fn from(kind: ProblemKind) -> Self {
        Self {
            r#type: kind.url(),
            title: kind.title().into(),
            status: kind.status(),
            category: kind.category(),
        }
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
    /// Returns the problem type for a solver error. For a solve that stopped early, its code is the
    /// stream's end reason in kebab case.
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
            ErrorKind::Cancelled => Self::Internal,
        }
    }

    fn url(self) -> String {
        format!("/problems/{}", self.code())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use weir_solver::advanced::{Diagnosis, StopReason};
    use weir_solver::{MethodName, PreconditionerName};

    use super::*;
    use crate::stream::frame::EndReason;

    #[test]
    fn codes_are_unique_and_statuses_are_errors() {
        let codes: BTreeSet<_> = ProblemKind::ALL.into_iter().map(ProblemKind::code).collect();
        assert_eq!(codes.len(), ProblemKind::ALL.len());
        assert!(ProblemKind::ALL.into_iter().all(|kind| (400..600).contains(&kind.status())));
    }

    #[test]
    fn every_stop_reason_has_a_matching_problem_kind() {
        let method = MethodName::Cg;
        let iteration = 1;
        let evidence = String::new();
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
        }

        let internal = EndReason::InternalError.as_str().replace('_', "-");
        assert_eq!(ProblemKind::Internal.code(), internal);
    }

    #[test]
    fn categories_agree_with_the_statuses_that_proxies_act_on() {
        use ProblemCategory::*;
        for kind in ProblemKind::ALL {
            let expected: &[ProblemCategory] = match kind.status() {
                401 => &[Unauthenticated],
                403 => &[Forbidden],
                // Only the operator can end this outage, so a client library must not wait for that.
                503 if kind == ProblemKind::SessionDamaged => &[Internal],
                408 | 429 | 503 => &[Unavailable, RateLimited, Capacity],
                500 => &[Internal],
                _ => continue,
            };
            assert!(expected.contains(&kind.category()), "{kind:?}");
        }
    }

    #[test]
    fn codes_are_kebab_case() {
        for kind in ProblemKind::ALL {
            assert!(kind.code().bytes().all(|byte| byte == b'-' || byte.is_ascii_lowercase()));
        }
    }
}
