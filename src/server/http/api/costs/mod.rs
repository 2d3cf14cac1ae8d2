//! `POST /api/v1/swarm/costs` and `POST /api/v1/sessions/{id}/costs`: updates of live sessions,
//! sent singly, as an array or as an NDJSON stream.

mod delivery;
mod feeds;
mod params;
mod pending_updates;
mod proxy_stall;
mod stream;
mod syntax;

use std::collections::BTreeMap;
use std::time::Duration;

use actix_web::http::Method;
use actix_web::web::{Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use futures_util::future::join_all;
use serde_json::json;
use weir_policy::access::Permission;
use weir_policy::durability::epoch_of;
use weir_policy::ids::{SessionName, SystemVersion};
use weir_policy::request_memory::Reservation;
use weir_protocol::costs::{
    CostBody, CostOutcome, CostRequest, CostResponse, CostStreamLine, CostUpdate, IDEMPOTENCY_KEY,
    ParsedUpdate, Receipt, UpdateBody, write_acknowledgement, write_acknowledgements,
};
use weir_protocol::json::MAX_ERRORS;
use weir_protocol::problem::warning::Warning;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_runtime::measurement::Measurement;
use weir_session::query::Unknowns;

use crate::access::{Access, AccessRule};
pub use crate::api::costs::delivery::{apply_single, count_outcomes};
pub(crate) use crate::api::costs::delivery::{
    apply_with_retry, check_permission, deliver, session_outcome,
};
pub(crate) use crate::api::costs::params::{CostParams, InputParams};
use crate::api::costs::params::{SessionParams, SwarmParams};
pub(crate) use crate::api::costs::pending_updates::{CompletedUpdate, PendingUpdates};
use crate::api::costs::stream::handle_ndjson;
pub(crate) use crate::api::costs::stream::serve_in_memory;
use crate::api::costs::syntax::Syntax;
use crate::api::download::{json_head, reserved_response};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::{Operation, Tag};
use crate::request::body::{BodyKind, content_format};
use crate::request::negotiation::negotiate;
use crate::request::params::parse_session_name;
use crate::request::raw::{BYTES_PER_ERROR, estimate_npz_update_bytes};

/// Memory for the outcome of one update and its text, apart from its errors and warnings.
const BYTES_PER_OUTCOME: u64 = 1_024;

/// Initial capacity for the text of each acknowledgement of an array.
const ACKNOWLEDGEMENT_CAPACITY: usize = 128;

/// How long each batch of an update array waits for capacity in its session's queue.
const ARRAY_BACKPRESSURE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) const UPDATE_COSTS: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/sessions/{id}/costs",
    access: AccessRule::requires(Permission::Change).or(Permission::Report).without_rate_limit(),
    handler: |route| route.to(update_costs),
    operation: |operation| {
        describe(operation.named("updateCosts", Tag::Updates, "Update a session"))
            .query::<SessionParams>()
    },
};

pub(crate) const UPDATE_SWARM_COSTS: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/swarm/costs",
    access: AccessRule::requires(Permission::Change).or(Permission::Report).without_rate_limit(),
    handler: |route| route.to(update_swarm_costs),
    operation: |operation| {
        describe(operation)
            .named("updateSwarmCosts", Tag::Updates, "Update several sessions")
            .query::<SwarmParams>()
            .problems(&[ProblemKind::TooManyFeeds, ProblemKind::FollowerBehind])
    },
};

fn describe(operation: Operation<'_>) -> Operation<'_> {
    use ProblemKind::*;
    const NPZ_DESCRIPTION: &str = "An archive written by `numpy.savez`: `delta_indices` and `delta_values` add to entries \
         of `b`, `b_indices` and `b_values` set entries of `b`, `delta_matrix_rows`, \
         `delta_matrix_cols` and `delta_matrix_values` add to entries of `A`, and `matrix_rows`, \
         `matrix_cols` and `matrix_values` set entries of `A`. Each group is optional.";
    const NDJSON_DESCRIPTION: &str = "One `CostUpdate` or `CostReport` per line.";

    let arrays = json!({ "type": "string", "format": "binary", "description": NPZ_DESCRIPTION });
    operation
        .description(
            "Applies an update or report, or an array of them, and acknowledges each one \
             separately. With NDJSON, the request stays open and each line is acknowledged as \
             soon as it is applied. The `report` permission suffices for reports.",
        )
        .typed_body::<CostRequest>("application/json")
        .body_example("application/json", UpdateBody::example())
        .body(
            "application/x-ndjson",
            json!({ "type": "string", "description": NDJSON_DESCRIPTION }),
        )
        .body_example("application/x-ndjson", format!("{}\n", UpdateBody::example()))
        .body("application/x-npz", arrays)
        .json::<CostResponse>(
            200,
            "The acknowledgement of a single update, or one per update for an array or a stream",
        )
        .typed_content::<CostStreamLine>(200, "application/x-ndjson")
        .problems(&[TooManyEntries])
        .problems(&[InvalidQuery, UnknownSession, InvalidCosts, StaleCosts, IdempotencyConflict])
        .problems(&[UnknownName])
        .problems(&[UpdateTooOld, NotLive, SessionEnded, TooManyUpdates, TooManySessions])
        .problems(&[UpgradeIncomplete])
        .problems(&[
            InsufficientMemory,
            OutcomeUnknown,
            ReportedCosts,
            UnknownAgent,
            InvalidSignature,
        ])
        .problems(&[AgentConflict, TooManyAgents, AgentRemoved])
}

async fn update_swarm_costs(
    request: HttpRequest,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let params = CostParams::parse(&request, None)?;
    handle_updates(request, payload, access, params).await
}

async fn update_costs(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let params = CostParams::parse(&request, Some(parse_session_name(&path)?))?;
    handle_updates(request, payload, access, params).await
}

/// Applies the updates in a body or a stream, and acknowledges them.
pub(crate) async fn handle_updates(
    request: HttpRequest,
    payload: Payload,
    access: Access,
    params: CostParams,
) -> Result<HttpResponse, HttpProblem> {
    access.authorize()?;
    if params.write.wait.is_some() {
        access.node.require(Permission::Read)?;
    }
    let access = access.at_least(params.write.at_least).with_sender(params.write.sender.clone());

    let (kind, encoding) = content_format(&request, params.syntax.body_kinds())?;
    if kind == BodyKind::Numpy {
        return handle_npz(&request, payload, &access, params).await;
    }

    let has_key_in_url =
        params.write.source.is_some() && !request.headers().contains_key(IDEMPOTENCY_KEY);
    if has_key_in_url && matches!(params.syntax, Syntax::Updates { .. }) {
        let detail = "the query parameters `source_node`, `sequence` and `update_id` apply only \
                      to NumPy archives; with JSON, set them in the update itself";
        return Err(Problem::new(ProblemKind::InvalidQuery, detail).into());
    }

    if kind == BodyKind::Ndjson {
        check_stream_params(&params)?;
        negotiate(&request, &["application/x-ndjson"])?;
        if let Some(session) = params.session() {
            check_accepts_updates(&access, session).await?;
        }
        let permit = access.acquire_stream_permit()?;
        return Ok(handle_ndjson(&request, payload, access, params, permit));
    }

    negotiate(&request, &["application/json"])?;
    let syntax = params.syntax;
    let decode = move |body: &[u8]| syntax.read_body(body);
    let decoder = &access.decoder;
    let received =
        decoder.read_and_decode(&request, payload, encoding, syntax.estimator(), decode).await;
    let (received, memory) = received.inspect_err(|problem| count_unreadable(&access, problem))?;
    access.revalidate().await?;

    match received {
        CostBody::One(mut update @ CostUpdate { source: None, report: None, .. }) => {
            update.source.clone_from(&params.write.source);
            handle_single(&access, update, params).await
        }
        CostBody::One(_) | CostBody::Array(_) if params.write.source.is_some() => {
            Err(misplaced_header().into())
        }
        CostBody::One(update) => handle_single(&access, update, params).await,
        CostBody::Array(updates) => handle_array(&access, updates, params, memory).await,
    }
}

/// Rejects the parameters that do not apply to a stream of updates.
fn check_stream_params(params: &CostParams) -> Result<(), Problem> {
    match (&params.write.source, params.syntax) {
        (None, _) => {}
        (Some(_), Syntax::Updates { .. }) => return Err(misplaced_header()),
        (Some(_), Syntax::InputValues { .. }) => {
            let detail = "a stream of values takes no idempotency key";
            return Err(Problem::new(ProblemKind::InvalidRequest, detail)
                .with_hint("remove it, or stream updates with keys of their own to `/costs`"));
        }
    }
    if params.write.wait.is_some() {
        let detail = "`wait_ms` is not supported with NDJSON; remove it, or send a single update \
                      or an array as `application/json`";
        return Err(Problem::new(ProblemKind::InvalidRequest, detail));
    }
    Ok(())
}

fn misplaced_header() -> Problem {
    let detail =
        "the header `Idempotency-Key` applies only to a single update without a key of its own";
    Problem::new(ProblemKind::InvalidRequest, detail)
        .with_hint("remove it, and give each update a `source_node` and an `update_id`")
}

/// Handles one update sent as a NumPy `.npz` archive.
async fn handle_npz(
    request: &HttpRequest,
    payload: Payload,
    access: &Access,
    params: CostParams,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(request, &["application/json"])?;
    let session = params.session().ok_or_else(|| {
        Problem::new(
            ProblemKind::InvalidQuery,
            "an update in a NumPy archive needs a target session",
        )
        .with_hint("add the query parameter `session_id`")
    })?;
    let source = params.write.source.clone();
    let decode = move |body: &[u8]| CostUpdate::from_npz(body, session, source);
    let decoder = &access.decoder;
    let update = decoder.read_archive(request, payload, estimate_npz_update_bytes, decode).await;
    let (update, _memory) = update.inspect_err(|problem| count_unreadable(access, problem))?;
    access.revalidate().await?;
    handle_single(access, update, params).await
}

/// Counts a body that cannot be decoded as one rejected update.
fn count_unreadable(access: &Access, problem: &Problem) {
    access.measure(Measurement::UpdateRejected(problem.kind));
}

/// Checks that `session` accepts updates by sending it an empty batch, so that a stream can fail
/// before it starts.
async fn check_accepts_updates(access: &Access, session: SessionName) -> Result<(), Problem> {
    let session = access.node.resolve(Permission::Report, session).await?;
    access.node.apply_updates(session, vec![]).await?;
    Ok(())
}

async fn handle_single(
    access: &Access,
    update: CostUpdate,
    params: CostParams,
) -> Result<HttpResponse, HttpProblem> {
    let mut outcomes = [apply_single(access, update, Duration::ZERO).await];
    wait_until_settled(access, &params, &mut outcomes).await;

    let [(receipt, outcome)] = outcomes;
    if let CostOutcome::Rejected(problem) = outcome {
        return Err(HttpProblem(problem));
    }
    let mut body = vec![];
    write_acknowledgement(&mut body, None, &receipt, &outcome);
    Ok(json_response(body))
}

/// If `wait_ms` is set, waits at most that long for the accepted updates to be solved, and records
/// in each receipt's `settled` whether its update was. Feed updates get a warning instead.
async fn wait_until_settled(
    access: &Access,
    params: &CostParams,
    outcomes: &mut [(Receipt, CostOutcome)],
) {
    let Some(wait) = params.write.wait else { return };

    let accepted_version = |receipt: &Receipt, outcome: &CostOutcome| {
        Some((receipt.session.or(params.session())?, outcome.version()?))
    };

    // Wait for the latest version of each session and epoch: a solved version in a later epoch does
    // not prove that an earlier update survived.
    let group_of = |session: SessionName, version: SystemVersion| (session, epoch_of(version.0));
    let mut latest_versions = BTreeMap::<(SessionName, u64), SystemVersion>::new();
    for (receipt, outcome) in outcomes.iter() {
        if let Some((session, version)) = accepted_version(receipt, outcome) {
            let latest = latest_versions.entry(group_of(session, version)).or_insert(version);
            *latest = version.max(*latest);
        }
    }

    let waits = latest_versions.into_iter().map(|((session, epoch), version)| async move {
        ((session, epoch), await_settled_version(access, session, version, wait).await)
    });
    let settled_versions: BTreeMap<_, _> = join_all(waits).await.into_iter().collect();

    for (receipt, outcome) in outcomes {
        if receipt.feed.is_some() {
            let detail =
                "ignored for feed updates; to wait, read the session's solution".to_owned();
            receipt.warnings.push(Warning { pointer: "?wait_ms".to_owned(), detail });
        }
        if let Some((session, version)) = accepted_version(receipt, outcome) {
            let settled_version = settled_versions[&group_of(session, version)];
            receipt.settled = Some(settled_version >= Some(version));
        }
    }
}

/// Waits at most `wait` for `version` to be solved, and returns the latest solved version. Returns
/// `None` if there is none or the session can no longer be read.
pub(crate) async fn await_settled_version(
    access: &Access,
    session: SessionName,
    version: SystemVersion,
    wait: Duration,
) -> Option<SystemVersion> {
    let node = access.node.at_least(Some(version));
    let session = node.resolve(Permission::Read, session).await.ok()?;
    let result = node.read_solved(session, version, wait, Unknowns::NONE).await.ok()?;
    result.state.and(result.status.settled_version)
}

/// Returns the memory for the outcome of an update and its text, if every edit is rejected.
fn max_outcome_bytes(update: &ParsedUpdate) -> u64 {
    let messages = match update {
        Ok(update) => update.delta.len().clamp(1, MAX_ERRORS) + update.receipt.warnings.len(),
        Err(invalid) => invalid.problem.errors.len() + invalid.receipt.warnings.len(),
    };
    outcome_bytes(messages)
}

/// Returns the memory for an outcome and its text, with this number of errors and warnings.
fn outcome_bytes(messages: usize) -> u64 {
    BYTES_PER_OUTCOME + BYTES_PER_ERROR * messages as u64
}

/// Applies an array of updates in order, in batches. Each update has its own acknowledgement, so
/// the status is always 200. An update is rejected if its session's queue stays full.
async fn handle_array(
    access: &Access,
    updates: Vec<ParsedUpdate>,
    params: CostParams,
    mut memory: Reservation,
) -> Result<HttpResponse, HttpProblem> {
    // The request must not fail once an update is applied, so assume that every edit is rejected.
    let outcome_bytes: u64 = updates.iter().map(max_outcome_bytes).sum();
    memory.grow(outcome_bytes + PendingUpdates::batch_bytes(&updates))?;

    let mut outcomes = Vec::with_capacity(updates.len());
    let mut updates = updates.into_iter().peekable();
    while updates.peek().is_some() {
        let mut pending = PendingUpdates::default();
        while pending.has_capacity()
            && let Some(update) = updates.next()
        {
            pending.push(None, check_permission(access, update));
        }
        let completed = pending.apply_all(access, ARRAY_BACKPRESSURE_TIMEOUT).await;
        outcomes.extend(completed.into_iter().map(|update| (update.receipt, update.outcome)));
    }

    wait_until_settled(access, &params, &mut outcomes).await;
    let mut body = Vec::with_capacity(ACKNOWLEDGEMENT_CAPACITY * outcomes.len());
    write_acknowledgements(&mut body, &outcomes);
    Ok(reserved_response(access, json_head(), body, memory, ()))
}

pub(crate) fn json_response(body: Vec<u8>) -> HttpResponse {
    json_head().body(body)
}
