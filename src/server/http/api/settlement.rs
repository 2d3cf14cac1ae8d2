//! How a read of `x` or of outputs waits for a solution, and how it fails without one.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use weir_policy::durability::epoch_of;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::status::SessionStatus;
use weir_session::error::NodeError;
use weir_session::query::{ReadResult, Unknowns};

use crate::access::Access;
use crate::error::HttpProblem;
use crate::request::params::{DEFAULT_WAIT, WaitMs};

const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The problems of a request whose system has no solution.
pub(crate) const NO_SOLUTION: &[ProblemKind] = &[
    ProblemKind::SolutionNotReady,
    ProblemKind::SessionEnded,
    ProblemKind::FeedGap,
    ProblemKind::UnsuitableMethod,
    ProblemKind::UnsuitablePreconditioner,
    ProblemKind::IterationLimit,
    ProblemKind::Breakdown,
    ProblemKind::Indefinite,
    ProblemKind::Diverged,
    ProblemKind::Stagnated,
    ProblemKind::Singular,
    ProblemKind::PrecisionLimit,
    ProblemKind::MemoryBudget,
    ProblemKind::Corrupted,
];

/// The parameters with which a read waits for a solution.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct WaitParams {
    /// Whether to wait until all earlier updates are solved, and to fail without a solution. With
    /// `0`, the request returns the current state, and waits only if it has `wait_ms`.
    #[schemars(extend("default" = true))]
    settled: Option<bool>,
    /// Wait until this version or a later one is solved. If it was lost in a restart or failover,
    /// the request fails with `update-lost`.
    pub at_least: Option<SystemVersion>,
    /// Maximum time to wait, in milliseconds.
    #[schemars(extend("default" = DEFAULT_WAIT.as_millis() as u64))]
    wait_ms: Option<WaitMs>,
}

impl WaitParams {
    /// Returns whether the request fails unless the system is solved.
    pub(crate) fn requires_solution(&self) -> bool {
        self.settled.unwrap_or(true)
    }

    /// Returns the maximum time to wait, or `None` if the request does not wait.
    pub(crate) fn timeout(&self) -> Option<Duration> {
        self.wait_ms.map(Duration::from).or(self.requires_solution().then_some(DEFAULT_WAIT))
    }
}

/// Reads entries of `x` after waiting as `params` say. Returns the result and whether it is settled.
pub(crate) async fn wait_for_solution(
    access: &Access,
    session: SessionId,
    params: &WaitParams,
    unknowns: &Unknowns,
) -> Result<(ReadResult, bool), NodeError> {
    if let Some(wait) = params.timeout() {
        return read_current(access, session, params.at_least, wait, unknowns).await;
    }
    let result = access.node.at_least(params.at_least).read(session, None, unknowns).await?;
    let is_settled = result.solves(None);
    Ok((result, is_settled))
}

/// Waits at most `wait` for a solution that includes every update acknowledged so far, including
/// feed updates. Returns the result and whether it is such a solution.
pub async fn read_current(
    access: &Access,
    session: SessionId,
    at_least: Option<SystemVersion>,
    wait: Duration,
    unknowns: &Unknowns,
) -> Result<(ReadResult, bool), NodeError> {
    let node = &access.node;
    let clock = &access.clock;
    let checked_node = node.at_least(at_least);
    let started = clock.now();
    let remaining = || wait.saturating_sub(clock.now().since(started));

    loop {
        let mut status = node.status(session).await?;
        let follows_feeds = follows_feeds(&status);
        if follows_feeds {
            match clock.timeout(remaining(), Box::pin(node.catch_up(session))).await {
                Some(caught_up) => status = caught_up?,
                None => return Ok((checked_node.read(session, None, unknowns).await?, false)),
            }
        }

        let version = status.system_version.max(at_least.unwrap_or_default());
        match checked_node.read_solved(session, version, remaining(), unknowns).await {
            // The caller did not ask for the lost version, so retry with the new epoch's current
            // version.
            Err(error) if error.is_update_lost() && at_least.is_none() => {}
            // A later epoch has higher versions, but may still have to replay the feeds.
            Ok(result)
                if follows_feeds
                    && epoch_of(result.status.system_version.0) != epoch_of(version.0) => {}
            result => {
                let result = result?;
                let is_settled = result.solves(Some(version));
                return Ok((result, is_settled));
            }
        }
    }
}

fn follows_feeds(status: &SessionStatus) -> bool {
    !status.feeds.is_empty() && status.end_reason.is_none()
}

/// Waits until the session has applied the feed updates that were acknowledged so far, but not for their
/// solution. Returns its version, unless `params` do not wait or it follows no feed.
///
/// # Errors
/// `solution-not-ready` if that takes too long, and `params` require a solution.
pub(crate) async fn wait_for_feeds(
    access: &Access,
    session: SessionId,
    params: &WaitParams,
) -> Result<Option<SystemVersion>, HttpProblem> {
    let Some(wait) = params.timeout() else { return Ok(None) };
    let status = access.node.status(session).await?;
    if !follows_feeds(&status) {
        return Ok(None);
    }
    match access.clock.timeout(wait, Box::pin(access.node.catch_up(session))).await {
        Some(caught_up) => Ok(Some(caught_up?.system_version)),
        None if params.requires_solution() => Err(not_solved_yet(&status).into()),
        None => Ok(None),
    }
}

/// Waits for a solution as `params` say, and then runs `query`.
///
/// A query runs after all updates that have arrived, so one that arrives just after the wait can
/// leave it an unsolved `x`. Unless its result `is_solved`, both steps are then repeated.
///
/// # Errors
/// Fails like [`check_solved`], unless `params` accept an unsolved `x`.
pub(crate) async fn query_solved<T>(
    access: &Access,
    session: SessionId,
    params: &WaitParams,
    query: impl AsyncFn() -> Result<T, HttpProblem>,
    is_solved: impl Fn(&T) -> bool,
) -> Result<T, HttpProblem> {
    let Some(wait) = params.timeout() else { return query().await };
    let started = access.clock.now();
    loop {
        let remaining = wait.saturating_sub(access.clock.now().since(started));
        let (state, is_settled) =
            read_current(access, session, params.at_least, remaining, Unknowns::NONE).await?;
        access.revalidate().await?;
        if !params.requires_solution() {
            check_not_expired(&state.status)?;
            return query().await;
        }

        check_solved(&state.status, is_settled)?;
        let result = query().await?;
        if is_solved(&result) {
            return Ok(result);
        }
        if remaining.is_zero() {
            return Err(not_solved_yet(&state.status).into());
        }
    }
}

/// Checks that a read, which has returned `status` and `is_settled`, has found a solution.
///
/// # Errors
/// Gives the solver's diagnosis if the system cannot be solved, `feed-gap` if it lacks updates, and
/// `solution-not-ready` if it is still being solved.
pub fn check_solved(status: &SessionStatus, is_settled: bool) -> Result<(), Problem> {
    check_not_expired(status)?;
    check_no_feed_gap(status)?;
    if is_settled {
        return Ok(());
    }

    let name = status.session_id;
    if let Some(cause) = &status.unsolvable_problem {
        let version = status.system_version.0;
        let detail =
            format!("version {version} of session `{name}` cannot be solved: {}", cause.detail);
        let fix = cause.hint.as_deref().unwrap_or("update the system");
        let hint = format!("{fix}; `settled=0` reads the current state");
        return Err(Problem::new(cause.kind, detail).with_hint(hint));
    }

    let Some(reason) = status.end_reason else { return Err(not_solved_yet(status)) };
    let detail = format!("session `{name}` ended without a solution ({})", reason.as_str());
    Err(Problem::new(reason.problem_kind(), detail)
        .with_hint("the session's stream has the details, and `settled=0` reads the last iterate"))
}

/// Fails for a session whose system lacks updates of a feed.
pub(crate) fn check_no_feed_gap(status: &SessionStatus) -> Result<(), Problem> {
    if !status.missed_feed_updates {
        return Ok(());
    }
    let with_gaps = status.feeds.iter().filter(|cursor| cursor.gaps > 0);
    let feeds = Vec::from_iter(with_gaps.map(|cursor| format!("feed `{}`", cursor.feed)));
    let name = status.session_id;
    let detail = format!("session `{name}` may have missed updates of {}", feeds.join(" and "));
    Err(Problem::new(ProblemKind::FeedGap, detail)
        .with_hint("replace its system with the current one; `settled=0` reads the current state"))
}

/// Fails for a live session that has reached the end of its lifetime.
pub(crate) fn check_not_expired(status: &SessionStatus) -> Result<(), Problem> {
    match status.end_reason {
        Some(reason) if status.live && reason.is_expiry() => {
            let detail =
                format!("session `{}` has ended: {}", status.session_id, reason.description());
            Err(Problem::new(ProblemKind::SessionEnded, detail))
        }
        _ => Ok(()),
    }
}

fn not_solved_yet(status: &SessionStatus) -> Problem {
    let detail = format!("session `{}` is not solved yet", status.session_id);
    Problem::new(ProblemKind::SolutionNotReady, detail)
        .with_retry_after(RETRY_AFTER)
        .with_hint("retry, increase `wait_ms`, or read the current iterate with `settled=0`")
}
