//! `sublinear_solver_stream`: solves a system, with progress, verification and a certificate.

mod arguments;
mod progress;

use std::fmt::Write as _;
use std::time::Duration;

use arguments::{Arguments, Target};
use futures_util::FutureExt;
use progress::History;
use schemars::JsonSchema;
use serde::Serialize;
use weir_http::access::Access;
use weir_http::api::certificate::{certify, no_quorum_problem};
use weir_http::api::settlement::read_current;
use weir_http::api::solve_stream::open_session;
use weir_http::error::HttpProblem;
use weir_node::{Creation, Node};
use weir_policy::access::Permission;
use weir_policy::ids::SessionId;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::stream::follow::Follow;
use weir_protocol::verification::certificate::Certificate;
use weir_protocol::verification::certification::{CertificateRequest, Freshness};
use weir_session::messages::Challenge;
use weir_session::prepared::PreparedSession;
use weir_stream::frame_channel::ClientSocket;

use crate::output::{Output, shorten};
use crate::schema;
use crate::selection::Selection;
use crate::summary::Summary;
use crate::tool::{Call, Effect, Outcome, Tool};

/// A solve has no time limit of its own here: the client cancels it.
const NO_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3_600);
const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) const TOOL: Tool = Tool {
    name: "sublinear_solver_stream",
    title: "Solve a linear system",
    description: "Solves the sparse linear system A x = b, and returns entries of x with their \
        error bound and a network's main flows, or a diagnosis if there is no solution. The system \
        stays in a session for the other tools. With only `session_id`, reports on a system that \
        is already on the server.",
    permission: Permission::Solve,
    is_rate_limited: true,
    effect: Effect::Additive,
    input: schema::input::<Arguments>,
    output: schema::output::<Solved>,
    run: |call| run(call).boxed_local(),
};

#[derive(Serialize, JsonSchema)]
struct Solved {
    #[serde(flatten)]
    summary: Summary,
    /// Why the method was chosen.
    reason: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    verification: Option<Verified>,
    #[serde(skip_serializing_if = "Option::is_none")]
    certificate: Option<Certificate>,
}

#[derive(Serialize, JsonSchema)]
struct Verified {
    verified: bool,
    rows_probed: usize,
}

async fn run(mut call: Call) -> Outcome {
    let mut arguments: Arguments = call.parse()?;
    let selection = Selection::new(arguments.entries.take())?;
    let options = arguments.stream_options;
    if options.swarm_coordination && call.access.node.validators().is_empty() {
        let detail = "`swarm_coordination` needs validators, and this server has none";
        let problem = Problem::new(ProblemKind::InvalidRequest, detail);
        let hint = "omit `stream_options.swarm_coordination`, or connect to a cluster with \
                    `--validators`";
        return Err(problem.with_hint(hint).into());
    }

    let _permit = call.access.acquire_stream_permit()?;
    let target = arguments.target(&call, &selection).await?;
    let has_system = matches!(target, Target::New(_));
    let (session, unfinished) = match target {
        Target::Existing(name) => (call.resolve(&name).await?, UnfinishedSession(None)),
        Target::New(prepared) => open(call.access.clone(), *prepared).await?,
    };

    let access = &call.access;
    let mut history = History::default();
    let frames =
        access.node.subscribe(session, Follow::Progress, None, &ClientSocket::default()).await?;
    let selection = selection.resolve(&access.node, session).await?;
    let read = read_current(access, session, None, NO_TIMEOUT, &selection.unknowns);
    let read = history.follow(&call, frames, read).await?;
    let mut summary = Summary::new(&read, &selection, &history.warnings).map_err(|problem| {
        let hint = "no session was created; correct the system or the options, and solve again";
        if unfinished.will_be_deleted() { problem.with_hint(hint) } else { problem }
    })?;
    summary.add_selected_outputs(&access.node, session, &selection).await?;
    summary.add_main_outputs(&access.node, session).await;
    if has_system && summary.system_version.0 > 0 {
        // Even a new session stays, because it has the updates of another client.
        unfinished.keep();
        return Err(already_updated().into());
    }

    let verifies_by_default = access.defaults.options.stream.verification_enabled;
    let verification = if options.verification_enabled.unwrap_or(verifies_by_default) {
        Some(verify(access, session).await?)
    } else {
        None
    };
    let certificate = if options.swarm_coordination {
        Some(certificate(access, session, &summary).await?)
    } else {
        None
    };

    unfinished.keep();
    let solved = Solved { summary, reason: shorten(&history.reason), verification, certificate };
    Ok(Output::new(describe(&solved), &solved))
}

fn already_updated() -> Problem {
    let detail = "the session has been updated or restored since it was created, so its x may not \
                  solve the given system";
    Problem::new(ProblemKind::SessionExists, detail).with_hint(
        "use another `session_id` to solve this system, or give only `session_id` for the \
         session's current one",
    )
}

/// Deletes a session when it is dropped, so that a call that fails or is cancelled leaves nothing.
/// It is empty if the session existed before the call.
struct UnfinishedSession(Option<(Node, SessionId)>);

impl UnfinishedSession {
    fn will_be_deleted(&self) -> bool {
        self.0.is_some()
    }

    fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for UnfinishedSession {
    fn drop(&mut self) {
        if let Some((node, session)) = self.0.take() {
            // If the store is unavailable, its actor retries the deletion.
            actix_rt::spawn(async move { drop(node.delete(session).await) });
        }
    }
}

async fn open(
    access: Access,
    prepared: PreparedSession,
) -> Result<(SessionId, UnfinishedSession), HttpProblem> {
    // In a task of its own, so that a cancellation cannot come between opening and guarding.
    let opening = actix_rt::spawn(async move {
        let (opened, creation) = open_session(&access, prepared, None).await?;
        let is_new = creation == Creation::New;
        Ok((opened.session, UnfinishedSession(is_new.then_some((access.node, opened.session)))))
    });
    let failed =
        |_| Problem::new(ProblemKind::Internal, "opening the session failed; report this bug");
    opening.await.map_err(failed)?
}

async fn verify(access: &Access, session: SessionId) -> Result<Verified, Problem> {
    let challenge = Challenge::Random { probes: access.defaults.probe_count };
    let verdict = access.node.verify(session, challenge).await?.probe.verdict;
    Ok(Verified { verified: verdict.verified, rows_probed: verdict.rows })
}

async fn certificate(
    access: &Access,
    session: SessionId,
    summary: &Summary,
) -> Result<Certificate, HttpProblem> {
    let freshness = Freshness::AtLeast(Some(summary.system_version));
    let request =
        CertificateRequest { freshness, include_solution: false, timeout: CERTIFICATE_TIMEOUT };
    let mut outcome = certify(access, session, request).await?;
    Ok(outcome.certificate.take().ok_or_else(|| no_quorum_problem(&outcome))?)
}

fn describe(Solved { summary, reason, verification, certificate }: &Solved) -> String {
    let Summary { method, iteration, resource, .. } = summary;
    let reason = reason.strip_prefix(&format!("{method}: ")).unwrap_or(reason);
    let mut text =
        format!("{summary}\nMethod: {method}; iterations: {iteration}; reason: {reason}");
    if let Some(Verified { verified, rows_probed }) = verification {
        let verdict = if *verified { "passed" } else { "FAILED" };
        let _ = write!(text, "\nVerification of {rows_probed} rows {verdict}.");
    }
    if let Some(Certificate { statement, signatures, .. }) = certificate {
        let version = statement.system_version.0;
        let count = signatures.len();
        let _ = write!(text, "\nA quorum of {count} validators has certified version {version}.");
    }
    text + "\nAll of x: resource " + resource
}
