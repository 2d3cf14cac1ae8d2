//! `POST /api/v1/swarm/costs` and `POST /api/v1/sessions/{id}/costs`: changes of costs for live sessions,
//! one, an array, or a stream of lines that stays open.

mod addressed;
mod feeds;
mod pending_updates;
mod stream;

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use actix_web::http::Method;
use actix_web::web::{Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use futures_util::future::{Either, join_all, select};
use serde_json::json;

pub use crate::http::api::costs::pending_updates::PendingUpdates;

use weir_formats::numpy::inflated_bytes;

use crate::http::access::{Access, AccessRule};
use crate::http::api::costs::addressed::{Addressed, addressed};
use crate::http::api::costs::pending_updates::Answered;
use crate::http::api::costs::stream::answer_lines;
use crate::http::endpoint::Endpoint;
use crate::http::error::HttpProblem;
use crate::http::openapi::{Operation, Tag};
use crate::http::request::address::session_of;
use crate::http::request::body::{BodyEncoding, BodyKind, kind_of};
use crate::http::request::form::check_inflated;
use crate::http::request::negotiation::negotiate;
use crate::http::request::received::items_of;
use crate::ids::{SessionId, SystemVersion};
use crate::policy::access::Right;
use crate::policy::durability::life_of;
use crate::protocol::costs::{
    CostAnswer, CostBody, CostResponse, CostStreamLine, CostUpdate, EDITS_MAX, NAME_BYTES_MAX,
    ReadUpdate, Receipt, read_body, write_answer, write_answers,
};
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::request::{self, CostRequest};
use crate::protocol::warning::Warning;

/// An item of a body is an edit at most (40 to 48 bytes), beside the arrays that it was read into (12).
const BYTES_OF_ITEM: u64 = 64;

/// How long a part of an array waits for room in its session.
const ARRAY_PATIENCE: Duration = Duration::from_secs(2);

/// How long a session is asked whether it takes changes at all.
const PROBE_LIMIT: Duration = Duration::from_millis(20);

pub const CHANGE_COSTS: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/sessions/{id}/costs",
    access: AccessRule::needs(Right::Change).without_rate_limit(),
    handler: |route| route.to(of_session),
    operation: |operation| describe(operation.named("updateCosts", Tag::Costs, "Change costs")),
};

pub const CHANGE_COSTS_ANYWHERE: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/swarm/costs",
    access: AccessRule::needs(Right::Change).without_rate_limit(),
    handler: |route| route.to(of_any_session),
    operation: |operation| {
        describe(operation)
            .named("updateSwarmCosts", Tag::Costs, "Change costs of several sessions")
            .query(
                "session_id",
                "The session of all updates. Without it, each names its own session or a feed.",
                json!({ "type": "string", "format": "uuid" }),
            )
            .problems(&[ProblemKind::TooManyFeeds])
    },
};

fn describe(operation: Operation<'_>) -> Operation<'_> {
    use ProblemKind::*;
    const ARRAYS: &str = "The output of `numpy.savez`: `delta_indices` and `delta_values` are added to `b`, \
        `rhs_indices` and `rhs_values` set it, and `matrix_rows`, `matrix_cols` and `matrix_values` set entries of \
        `A`. Each may be absent.";
    const LINES: &str = "One `CostUpdate` or `CostReport` per line.";
    let name = json!({ "type": "string", "minLength": 1, "maxLength": NAME_BYTES_MAX });
    let sequence = json!({ "type": "integer", "minimum": 0 });
    let acknowledge = json!({ "type": "string", "enum": ["each", "rejected"], "default": "each" });
    let arrays = json!({ "type": "string", "format": "binary", "description": ARRAYS });
    operation
        .description(
            "One update or report, or an array of them, each with its own acknowledgement. With a stream of lines \
             the request stays open, and each line is acknowledged as soon as it is applied.",
        )
        .query("source_node", "The sender of an update that is a NumPy archive.", name)
        .query("sequence", "Its sequence number, which makes a retry idempotent.", sequence)
        .at_least(
            "Keeps updates in order across a failover: set it to the version of your previous update.",
        )
        .query("acknowledge", "Which lines of a stream are acknowledged.", acknowledge)
        .wait_ms(
            "Wait up to this many milliseconds until the accepted changes are solved. Not for streams of lines.",
        )
        .body_of::<CostRequest>("application/json")
        .body_example("application/json", request::CostUpdate::example())
        .body("application/x-ndjson", json!({ "type": "string", "description": LINES }))
        .body_example("application/x-ndjson", format!("{}\n", request::CostUpdate::example()))
        .body("application/x-npz", arrays)
        .json::<CostResponse>(200, "The update was accepted, or the outcomes of an array or a stream")
        .content_of::<CostStreamLine>(200, "application/x-ndjson")
        .problems(&[InvalidQuery, UnknownSession, InvalidCosts, StaleCosts, IdempotencyConflict])
        .problems(&[UpdateTooOld, NotLive, SessionEnded, TooManyUpdates, TooManySessions])
        .problems(&[InsufficientMemory, OutcomeUnknown, ReportedCosts, UnknownAgent, InvalidSignature])
        .problems(&[AgentConflict, TooManyAgents])
}

async fn of_any_session(
    request: HttpRequest,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let addressed = addressed(&request, None)?;
    answer(request, payload, access, addressed).await
}

async fn of_session(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let addressed = addressed(&request, Some(session_of(&path)?))?;
    answer(request, payload, access, addressed).await
}

async fn answer(
    request: HttpRequest,
    payload: Payload,
    access: Access,
    addressed: Addressed,
) -> Result<HttpResponse, HttpProblem> {
    access.authorize()?;
    if addressed.wait.is_some() {
        access.node.require(Right::Read)?;
    }
    let access = access.at_least(addressed.at_least);
    let (kind, encoding) = kind_of(&request, &BodyKind::OF_UPDATES)?;
    let session = addressed.session;
    if kind == BodyKind::Numpy {
        return answer_arrays(&request, payload, &access, addressed).await;
    }
    if addressed.source.is_some() {
        let detail = "`source_node` and `sequence` stand in the update itself, if it is JSON";
        return Err(Problem::new(ProblemKind::InvalidQuery, detail).into());
    }
    if kind == BodyKind::Lines {
        if addressed.wait.is_some() {
            let detail =
                "`wait_ms` is for one update or an array: lines are answered as they count";
            return Err(Problem::new(ProblemKind::InvalidRequest, detail).into());
        }
        negotiate(&request, &["application/x-ndjson"])?;
        if let Some(session) = session {
            refuse_closed(&access, session).await?;
        }
        let place = access.enter()?;
        return Ok(answer_lines(&request, payload, access, addressed, place));
    }
    negotiate(&request, &["application/json"])?;
    let read = move |body: &[u8]| read_body(body, session);
    let intake = &access.intake;
    let bytes_of = |text: &[u8]| BYTES_OF_ITEM * items_of(text);
    let received = intake.receive_whole(&request, payload, encoding, bytes_of, read).await?;
    access.confirm().await?;
    match received {
        CostBody::One(update) => answer_one(&access, Ok(update), addressed).await,
        CostBody::Array(updates) => answer_array(&access, updates, addressed).await,
    }
}

/// One update as an archive of arrays.
async fn answer_arrays(
    request: &HttpRequest,
    payload: Payload,
    access: &Access,
    addressed: Addressed,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(request, &["application/json"])?;
    let session = addressed.session.ok_or_else(|| {
        Problem::new(ProblemKind::InvalidQuery, "arrays change one session")
            .with_way_out("name it in the address, as `?session_id=`")
    })?;
    let source = addressed.source.clone();
    let intake = &access.intake;
    let bytes_max = intake.bytes_max();
    let read = move |body: &[u8]| {
        check_inflated(body, bytes_max)?;
        CostUpdate::from_arrays(body, session, source)
    };
    // At most so many edits are made of it, and none takes less than two of its bytes.
    let bytes_of = |body: &[u8]| {
        let inflated = inflated_bytes(body).unwrap_or(0);
        BYTES_OF_ITEM * (inflated / 2).min(EDITS_MAX as u64)
    };
    let encoding = BodyEncoding::Plain;
    let update = intake.receive_whole(request, payload, encoding, bytes_of, read).await?;
    access.confirm().await?;
    answer_one(access, Ok(update), addressed).await
}

/// Tells before a stream begins that its session takes no changes, by sending it none. A session that is in
/// a long step is not waited for: its refusals come at once.
async fn refuse_closed(access: &Access, session: SessionId) -> Result<(), Problem> {
    let asked = pin!(access.node.apply_costs(session, vec![]));
    let wait = pin!(access.clock.sleep(PROBE_LIMIT));
    match select(asked, wait).await {
        Either::Left((answer, _)) => Ok(answer.map(drop)?),
        Either::Right(_) => Ok(()),
    }
}

async fn answer_one(
    access: &Access,
    update: ReadUpdate,
    addressed: Addressed,
) -> Result<HttpResponse, HttpProblem> {
    let mut deliveries = PendingUpdates::default();
    deliveries.push(None, update);
    let answered = deliveries.work_in(access, Duration::ZERO).await;
    let mut answers = without_lines(answered).collect::<Vec<_>>();
    await_solved(access, &addressed, &mut answers).await;
    let mut body = vec![];
    for (receipt, answer) in answers {
        if let CostAnswer::Rejected(problem) = answer {
            return Err(HttpProblem(problem));
        }
        write_answer(&mut body, None, &receipt, &answer);
    }
    Ok(json(body))
}

fn without_lines(answered: Vec<Answered>) -> impl Iterator<Item = (Receipt, CostAnswer)> {
    answered.into_iter().map(|(_, receipt, answer)| (receipt, answer))
}

/// Waits until all that was accepted is solved, if that is asked for, and notes of each update whether it is.
async fn await_solved(
    access: &Access,
    addressed: &Addressed,
    answers: &mut [(Receipt, CostAnswer)],
) {
    let Some(wait) = addressed.wait else { return };
    let accepted = |(receipt, answer): &(Receipt, CostAnswer)| {
        Some((receipt.session.or(addressed.session)?, answer.version()?))
    };
    // By epoch: a solved version of a later epoch does not show that an earlier update has survived.
    let key = |session, version: SystemVersion| (session, life_of(version.0));
    let mut latest = BTreeMap::<(SessionId, u64), SystemVersion>::new();
    for (session, version) in answers.iter().filter_map(accepted) {
        let known = latest.entry(key(session, version)).or_insert(version);
        *known = version.max(*known);
    }
    let settled = latest.into_iter().map(|(key @ (session, _), version)| async move {
        // A session that cannot be read any more has solved nothing that anybody could see.
        let node = access.node.at_least(Some(version));
        let reading = node.read_solved(session, version, wait, Some(&[])).await.ok();
        let reading = reading.filter(|reading| reading.state.is_some());
        (key, reading.and_then(|reading| reading.status.settled_version))
    });
    let settled: BTreeMap<_, _> = join_all(settled).await.into_iter().collect();
    for answer in answers {
        if answer.0.feed.is_some() {
            let detail =
                "ignored for a feed: read a session's solution with `settled=1`".to_owned();
            answer.0.warnings.push(Warning { pointer: "?wait_ms".to_owned(), detail });
        }
        let Some((session, version)) = accepted(answer) else { continue };
        answer.0.settled = Some(settled[&key(session, version)] >= Some(version));
    }
}

/// Each update is answered for itself, so the answer as a whole is always 200. The updates come in
/// batches, in order; one that finds the session full is refused.
async fn answer_array(
    access: &Access,
    updates: Vec<ReadUpdate>,
    addressed: Addressed,
) -> Result<HttpResponse, HttpProblem> {
    let mut answers = Vec::with_capacity(updates.len());
    let mut updates = updates.into_iter().peekable();
    while updates.peek().is_some() {
        let mut deliveries = PendingUpdates::default();
        while deliveries.has_room()
            && let Some(update) = updates.next()
        {
            deliveries.push(None, update);
        }
        answers.extend(without_lines(deliveries.work_in(access, ARRAY_PATIENCE).await));
    }
    await_solved(access, &addressed, &mut answers).await;
    let mut body = Vec::with_capacity(128 * answers.len());
    write_answers(&mut body, &answers);
    Ok(json(body))
}

fn json(body: Vec<u8>) -> HttpResponse {
    HttpResponse::Ok()
        .content_type("application/json")
        .insert_header(("cache-control", "no-store"))
        .body(body)
}
