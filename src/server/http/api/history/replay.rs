//! `POST /api/v1/sessions/{id}/history`: applies an exported history to a session.
//!
//! The body can be far larger than any other request, so it is read and applied in batches of lines.

use std::time::Duration;

use actix_web::http::Method;
use actix_web::web::{Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde_json::json;
use weir_policy::access::Permission;
use weir_policy::ids::{SessionName, SystemVersion};
use weir_protocol::costs::{CostOutcome, Receipt, UpdateBody};
use weir_protocol::history::{LineParts, ReplaySummary};
use weir_protocol::network::outputs::OutputsRequest;
use weir_protocol::parse::decoded_bytes;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_session::messages::UpdateVerdicts;
use weir_session::solve::SourcedUpdate;

use crate::access::{Access, AccessRule};
use crate::api::costs::{apply_with_retry, count_outcomes, session_outcome};
use crate::api::download::json_head;
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::body::{BodyEncoding, BodyKind, BodyMeter, content_format};
use crate::request::negotiation::negotiate;
use crate::request::params::parse_session_name;
use crate::request::raw::estimate_system_bytes;

/// Size from which the complete lines that have arrived are applied.
const BATCH_BYTES: usize = 128 << 10;
/// Memory for one line apart from its edits, and for each byte of its rounding errors.
const BYTES_PER_LINE: u64 = 1_024;
const ROUNDING_EXPANSION: u64 = 24;
/// How long a batch waits for capacity in its session's queue.
const BACKPRESSURE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) const REPLAY_HISTORY: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/sessions/{id}/history",
    access: AccessRule::requires(Permission::Change),
    handler: |route| route.to(replay_history),
    operation: |operation| {
        use ProblemKind::*;
        let lines = json!({ "type": "string", "description": "One `HistoryLine` per line." });
        let example = json!({ "system": { "matrix": [[2]], "vector": [1] } });
        operation
            .named("replayHistory", Tag::Updates, "Replay a history")
            .description(
                "Applies an exported history to a live session, as fast as that takes it. The first \
                 line replaces the session's system, so after an error the request can be repeated.",
            )
            .body("application/x-ndjson", lines)
            .body_example("application/x-ndjson", format!("{example}\n"))
            .json::<ReplaySummary>(200, "All lines are applied")
            .problems(&[UnknownSession, InvalidSystem, InvalidCosts, StaleCosts, UnknownName, TooManyEntries])
            .problems(&[UnsuitableMethod, NotLive, SessionEnded, TooManyUpdates, TooManySessions])
            .problems(&[UpgradeIncomplete, InsufficientMemory, OutcomeUnknown, ReportedCosts])
    },
};

/// A change, with the number of its line.
type NumberedUpdate = (u64, SourcedUpdate);

async fn replay_history(
    request: HttpRequest,
    path: Path<String>,
    mut payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let name = parse_session_name(&path)?;
    access.authorize_session(name).await?;
    if content_format(&request, &[BodyKind::Ndjson])? != (BodyKind::Ndjson, BodyEncoding::Plain) {
        let detail = "a history is applied while it arrives, so it cannot be compressed";
        return Err(Problem::new(ProblemKind::UnsupportedMediaType, detail).into());
    }

    let mut summary =
        ReplaySummary { session_id: name, applied: 0, system_version: SystemVersion(0) };
    let mut lines_read = 0;
    let mut rest = vec![];
    while let Some((text, meter)) = read_batch(&access, &mut payload, &mut rest).await? {
        let first_line = lines_read + 1;
        lines_read += memchr::memchr_iter(b'\n', &text).count() as u64;
        let decode = move |text: &[u8]| decode_batch(text, first_line);
        let (updates, _memory) =
            access.decoder.decode_lines(meter, text, estimate_batch_bytes, decode).await?;

        if summary.applied == 0 && updates.first().is_some_and(|(_, first)| !first.is_replacement())
        {
            return Err(lacks_system().into());
        }
        access.revalidate().await?;
        // A replacement must be the only update of its request.
        for run in
            updates.chunk_by(|(_, one), (_, next)| !one.is_replacement() && !next.is_replacement())
        {
            summary.system_version = apply(&access, name, run).await?;
            summary.applied += run.len() as u64;
        }
    }

    if summary.applied == 0 {
        return Err(lacks_system().into());
    }
    Ok(json_head().json(summary))
}

/// Returns the next whole lines, with the meter that covers them. `rest` has what has arrived after them.
async fn read_batch(
    access: &Access,
    payload: &mut Payload,
    rest: &mut Vec<u8>,
) -> Result<Option<(Vec<u8>, BodyMeter)>, Problem> {
    let mut meter = access.decoder.new_meter();
    let mut text = std::mem::take(rest);
    while let Some(chunk) = meter.next_chunk(payload).await? {
        let is_large = text.len() + chunk.len() >= BATCH_BYTES;
        if let Some(last_newline) = memchr::memrchr(b'\n', &chunk).filter(|_| is_large) {
            text.extend(&chunk[..=last_newline]);
            rest.extend(&chunk[last_newline + 1..]);
            break;
        }
        text.extend(&chunk);
    }
    Ok((!text.is_empty()).then_some((text, meter)))
}

/// Iterates over the lines that are not blank, each with its position among all.
fn lines(text: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    (0..).zip(text.split(|byte| *byte == b'\n')).filter(|(_, line)| !line.trim_ascii().is_empty())
}

fn estimate_batch_bytes(text: &[u8]) -> u64 {
    let estimate = |parts: LineParts<'_>| {
        BYTES_PER_LINE
            + parts.system.map_or(0, estimate_system_bytes)
            + parts.update.map_or(0, decoded_bytes::<UpdateBody>)
            + parts.outputs.map_or(0, decoded_bytes::<OutputsRequest>)
            + parts.rounding_errors.map_or(0, |text| ROUNDING_EXPANSION * text.len() as u64)
    };
    // Decoding stops at the first line that is not an object.
    lines(text).map_while(|(_, line)| LineParts::split(line).ok()).map(estimate).sum()
}

fn decode_batch(text: &[u8], first_line: u64) -> Result<Vec<NumberedUpdate>, Problem> {
    let mut updates = vec![];
    for (offset, line) in lines(text) {
        let number = first_line + offset;
        let update = LineParts::split(line).and_then(|parts| SourcedUpdate::from_line(&parts));
        updates.extend(
            update.map_err(|problem| at_line(number, problem))?.map(|update| (number, update)),
        );
    }
    Ok(updates)
}

/// Applies `run`, and returns the version of its last update.
async fn apply(
    access: &Access,
    session: SessionName,
    run: &[NumberedUpdate],
) -> Result<SystemVersion, Problem> {
    let updates = run.iter().map(|(_, update)| update.clone()).collect();
    let reply = apply_with_retry(access.clone(), session, updates, BACKPRESSURE_TIMEOUT).await;
    let UpdateVerdicts { verdicts, persistence } = reply?;

    let mut version = SystemVersion(0);
    for ((number, _), verdict) in run.iter().zip(verdicts) {
        let outcome = session_outcome(
            &mut Receipt::default(),
            Some(verdict),
            persistence,
            access.current_values(),
        );
        count_outcomes(access, [&outcome]);
        if let CostOutcome::Rejected(problem) = outcome {
            return Err(at_line(*number, *problem));
        }
        version = outcome.version().unwrap_or(version);
    }
    Ok(version)
}

fn at_line(number: u64, problem: Problem) -> Problem {
    let detail = format!("line {number}: {}", problem.detail);
    let hint =
        "other lines may have been applied; correct this one, and send the whole history again";
    Problem { detail, ..problem }.with_hint(hint)
}

fn lacks_system() -> Problem {
    Problem::new(ProblemKind::InvalidRequest, "a history must start with a line that has the `system`")
        .with_hint("send the whole response of `GET /api/v1/sessions/{id}/history`; its parameter `from` selects a later start")
}
