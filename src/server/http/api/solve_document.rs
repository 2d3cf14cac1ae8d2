//! `POST /api/v1/solve-stream` with `Accept: application/json`: the result of a solve as a single
//! JSON document, assembled from the session's frames.

use std::sync::Arc;

use actix_web::HttpResponse;
use weir_policy::ids::SessionName;
use weir_protocol::problem::warning::Warning;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::solve::solution::SolveResponse;
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::{End, EndReason, FrameBody, Solution};
use weir_session::prepared::PreparedSession;
use weir_solver::{Accuracy, ErrorBound, MethodName, PreconditionerName};
use weir_stream::frame_channel::FrameReceiver;

use crate::access::Access;
use crate::api::solution::json_with_x;
use crate::error::HttpProblem;

/// The method, warnings, solution, hint and end reason collected from a solve's frames, in order to
/// respond with one JSON document instead of a stream.
#[derive(Default)]
struct SolveSummary {
    method: Option<(MethodName, PreconditionerName)>,
    warnings: Vec<Warning>,
    solution: Option<Solution>,
    hint: Option<String>,
    end: Option<End>,
}

/// Turns off the options that keep a session live, with a warning, because the response describes a
/// single solve.
///
/// # Errors
/// Rejects `persistent`, because the client would rely on a session that is not stored.
pub(crate) fn disable_live(mut prepared: PreparedSession) -> Result<PreparedSession, Problem> {
    if prepared.stream.persistent {
        let detail = "`persistent` needs a live session, but `Accept: application/json` solves the \
                      system only once";
        return Err(Problem::new(ProblemKind::InvalidRequest, detail)
            .with_hint("create the session with `POST /api/v1/sessions`, or omit `persistent`"));
    }

    // The document has all of `x` or none of it.
    let follow = prepared.stream.follow.take();
    if matches!(follow, Some(Follow::Entries(_) | Follow::Labeled { .. } | Follow::Progress)) {
        prepared.warnings.push(Warning {
            pointer: "/options/follow".to_owned(),
            detail: "ignored with `Accept: application/json`, which sends no frames".to_owned(),
        });
    }

    if std::mem::take(&mut prepared.stream.live) {
        let follows_feeds = !std::mem::take(&mut prepared.stream.feeds).is_empty();
        let is_swarm = std::mem::take(&mut prepared.stream.swarm_enabled);

        let option = if is_swarm {
            "swarm_enabled"
        } else if follows_feeds {
            "feeds"
        } else {
            "live"
        };
        prepared.warnings.push(Warning {
            pointer: format!("/options/{option}"),
            detail: "ignored with `Accept: application/json`; create a live session with `POST \
                 /api/v1/sessions`"
                .to_owned(),
        });
    }
    Ok(prepared)
}

/// Waits for the solve to end and responds with its result. The solve is cancelled if the client
/// disconnects.
///
/// # Errors
/// Gives the reason if the solve does not converge. That is 503 if it runs out of memory, unless the
/// request `has_own_limit`. 500 if the stream closes without an `end` frame.
pub(crate) async fn respond(
    access: &Access,
    session: SessionName,
    mut frames: FrameReceiver,
    has_own_limit: bool,
) -> Result<HttpResponse, HttpProblem> {
    let mut summary = SolveSummary::default();
    while let Some(batch) = frames.next().await {
        for frame in batch.frames() {
            summary.record(&frame.body);
        }
    }

    let Some(end) = summary.end.take() else {
        return Err(Problem::new(
            ProblemKind::Internal,
            "the session closed without a result; retry the request",
        )
        .into());
    };
    if end.reason == EndReason::MemoryBudget && !has_own_limit {
        let hint = summary.hint.unwrap_or_else(|| "retry when the server is less busy".to_owned());
        return Err(Problem::new(ProblemKind::InsufficientMemory, end.detail)
            .with_hint(hint)
            .into());
    }
    if end.reason != EndReason::Converged {
        return Err(failure(end, summary.hint).into());
    }

    let mut response = HttpResponse::Ok();
    response
        .insert_header(("cache-control", "no-store, no-transform"))
        .insert_header(("vary", "Accept"))
        .insert_header(("weir-session-id", session.to_string()));
    let x = summary.solution.as_ref().map(|solution| Arc::clone(&solution.x));
    Ok(json_with_x(access, response, &summary.to_document(session, &end), x)?)
}

impl SolveSummary {
    fn record(&mut self, body: &FrameBody) {
        match body {
            FrameBody::SessionOpened(opened) => {
                self.method = Some((opened.method, opened.preconditioner));
                self.warnings.clone_from(&opened.warnings);
            }
            FrameBody::Prepared(prepared) => {
                self.method = Some((prepared.method, prepared.preconditioner));
            }
            FrameBody::MethodChanged(change) => {
                self.method = Some((change.to, change.preconditioner));
            }
            FrameBody::Correction(correction) => {
                self.method = Some((correction.effect.method, correction.effect.preconditioner))
            }
            FrameBody::Solution(solution) => self.solution = Some(solution.clone()),
            FrameBody::Error { problem: error } => self.hint.clone_from(&error.hint),
            FrameBody::End(end) => self.end = Some(end.clone()),
            _ => {}
        }
    }

    /// Builds the JSON response document without `x`, which `json_with_x` appends.
    fn to_document<'a>(&'a self, session_id: SessionName, end: &'a End) -> SolveResponse<'a> {
        let (method, preconditioner) = self.method.unzip();
        let accuracy = self.solution.as_ref().and_then(|solution| solution.accuracy.clone());
        SolveResponse {
            session_id,
            converged: end.reason == EndReason::Converged,
            end_reason: end.reason,
            detail: &end.detail,
            method,
            preconditioner,
            iterations: end.iterations,
            residual_norm: end.residual_norm,
            relative_residual: end.relative_residual,
            elapsed_ms: end.elapsed_ms,
            accuracy: accuracy.unwrap_or_else(|| Accuracy::from_bound(ErrorBound::NONE).into()),
            warnings: &self.warnings,
            x: None,
        }
    }
}

/// Returns the problem for a solve that has ended without a solution.
fn failure(End { reason, detail, .. }: End, hint: Option<String>) -> Problem {
    let problem = |detail: &str| Problem::new(reason.problem_kind(), detail);
    // An `end` frame has no `hint`, so its `detail` can end with advice.
    match (hint, detail.split_once("; ")) {
        (Some(hint), _) => problem(&detail).with_hint(hint),
        (None, Some((cause, advice))) => problem(cause).with_hint(advice),
        (None, None) => problem(&detail),
    }
}
