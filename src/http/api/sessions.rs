//! Sessions as resources: open one without listening, listen to one, ask what it does, end it.

use std::time::Duration;

use actix_web::http::header::LOCATION;
use actix_web::web::{Data, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};

use crate::http::access::{Access, Door};
use crate::http::api::solve_stream::open;
use crate::http::api::stream_body::{Listening, stream_response};
use crate::http::error::HttpProblem;
use crate::http::request::address::{at_least_of, query_pairs, read_wait, server_of, session_of};
use crate::http::request::negotiation::{negotiate, stream_format};
use crate::ids::{FrameSequence, SessionId, SystemVersion};
use crate::node::{Listing, NodeError};
use crate::policy::access::Right;
use crate::protocol::frame::EndReason;
use crate::protocol::json::{Fault, Faults};
use crate::protocol::options::RequestOptions;
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::sse;
use crate::protocol::status::{Health, NodeOverview, ResidualCourse, SessionLink, SessionState};
use crate::protocol::stream_format::StreamFormat;
use crate::protocol::timestamp::Timestamp;
use crate::stream::frame_channel::ClientSocket;

/// How long a link is good for, in seconds, where nobody says, and at most.
pub const LINK_VALID_S: u64 = 3_600;
pub const LINK_VALID_S_MAX: u64 = 30 * 86_400;

/// Most sessions that one answer lists.
const LISTED_MAX: usize = 1_000;

/// `POST /api/v1/sessions`: opens a session that runs to its end, whoever listens. With `?wait_ms=` the
/// answer comes when the system is solved. As plain text it is the address of the session alone, for shells.
pub async fn create(
    request: HttpRequest,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let format = negotiate(&request, &["application/json", "text/plain"])?;
    let (mut pairs, mut faults, mut wait) = (query_pairs(&request), Faults::default(), None);
    for (_, value) in pairs.extract_if(.., |(name, _)| name == "wait_ms") {
        wait = read_wait(&value, &mut faults);
    }
    if !faults.is_empty() {
        return Err(Problem::of_faults(ProblemKind::InvalidQuery, &faults).into());
    }
    access.node.require(Right::Solve)?;
    let prepared = access.intake.receive(&request, payload, &pairs).await?;
    access.confirm().await?;
    let session = open(&access, prepared, None).await?.session;
    let mut status = access.node.status(session).await?;
    if let Some(wait) = wait {
        // It is open, whatever becomes of it meanwhile.
        let reading =
            access.node.read_solved(session, SystemVersion::default(), wait, Some(&[])).await;
        status = reading.map_or(status, |reading| reading.status);
    }
    let location = format!("/api/v1/sessions/{session}");
    let mut created = HttpResponse::Created();
    created
        .insert_header((LOCATION, location.clone()))
        .insert_header(("cache-control", "no-store"));
    if format == "text/plain" {
        let address = format!("{}{location}\n", server_of(&request));
        return Ok(created.content_type("text/plain").body(address));
    }
    Ok(created.json(status))
}

/// `GET /api/v1/sessions/{id}/stream`: listens from now on, after the facts so far. With a
/// `Last-Event-ID`, or `?from_sequence=`, after what was missed since; 204 when nothing was and nothing will
/// ever be, which makes a browser's `EventSource` stop.
pub async fn listen(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let (format, session) = (stream_format(&request)?, session_of(&path)?);
    let is_browser_back = format == StreamFormat::Sse && last_event(&request, session).is_some();
    match follow(request, session, format, access).await {
        Err(problem)
            if is_browser_back
                && problem.0.retry_after.is_some()
                && matches!(
                    problem.0.kind,
                    ProblemKind::Draining
                        | ProblemKind::OwnerUnreachable
                        | ProblemKind::LeaseExpired
                        | ProblemKind::ServerMemory
                        | ProblemKind::TooManySessions
                ) =>
        {
            Ok(empty_event_stream())
        }
        answered => answered,
    }
}

/// A browser comes again after an empty stream, and never after any other answer than 200.
fn empty_event_stream() -> HttpResponse {
    HttpResponse::Ok()
        .content_type("text/event-stream")
        .insert_header(("cache-control", "no-store"))
        .body(sse::STREAM_START)
}

async fn follow(
    request: HttpRequest,
    session: SessionId,
    format: StreamFormat,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let options = listening_options(&request)?;
    let access = access.at_least(at_least_of(&request)?);
    // A browser that comes again asks at the address that it was given first.
    let from = last_event(&request, session).map(FrameSequence::next).or(options.from);
    if let Some(from) = from {
        let status = access.node.status(session).await?;
        if status.state == SessionState::Ended && from > status.sequence {
            let is_draining = status.end_reason == Some(EndReason::Draining);
            return Ok(match is_draining && format == StreamFormat::Sse {
                true => empty_event_stream(),
                false => {
                    let mut nothing_more = HttpResponse::NoContent();
                    nothing_more.insert_header(("cache-control", "no-store")).finish()
                }
            });
        }
    }
    let (socket, place) = (ClientSocket::default(), access.enter()?);
    let frames = access.node.subscribe(session, options.include_solution, from, &socket).await?;
    let flush_interval = options.flush_interval;
    let listening = Listening { session, frames, format, flush_interval, place };
    Ok(stream_response(&request, listening, &access))
}

/// `GET /api/v1/status/{id}` and `GET /api/v1/sessions/{id}`.
pub async fn status(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let access = access.at_least(at_least_of(&request)?);
    let status = access.node.status(session_of(&path)?).await?;
    Ok(HttpResponse::Ok().insert_header(("cache-control", "no-store")).json(status))
}

/// `GET /api/v1/sessions/{id}/residuals`: how the residual norm has gone, over the last 1,000 states that
/// were announced.
pub async fn residuals(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let access = access.at_least(at_least_of(&request)?);
    let history = access.node.residuals(session_of(&path)?).await?;
    let body = ResidualCourse::from(&history);
    Ok(HttpResponse::Ok().insert_header(("cache-control", "no-store")).json(body))
}

/// `DELETE /api/v1/sessions/{id}`: ends it and forgets it; those who listen get their end frame.
pub async fn delete(path: Path<String>, access: Access) -> Result<HttpResponse, HttpProblem> {
    access.node.delete(session_of(&path)?).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// `POST /api/v1/sessions/{id}/link`: a link with which anybody may read the session.
pub async fn link(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let (mut faults, mut valid_s) = (Faults::default(), LINK_VALID_S);
    for (name, value) in query_pairs(&request) {
        let range = 1..=LINK_VALID_S_MAX;
        match value.parse().ok().filter(|value| range.contains(value)) {
            _ if name != "valid_s" => {
                faults.push(Fault::of_unknown_parameter(&name, "`valid_s`"));
            }
            Some(value) => valid_s = value,
            None => {
                let expected = format!("seconds from 1 to {LINK_VALID_S_MAX}");
                faults.push(Fault::of_parameter(&name, &expected, &value));
            }
        }
    }
    if !faults.is_empty() {
        return Err(Problem::of_faults(ProblemKind::InvalidQuery, &faults).into());
    }
    let status = access.node.status(session_of(&path)?).await?;
    let session = status.session_id;
    let link = access.link(session, &status.tenant, Duration::from_secs(valid_s));
    let expires_at = link.as_ref().map(|(_, expires_s)| Timestamp {
        unix_microseconds: i64::try_from(*expires_s).unwrap_or(0) * 1_000_000,
    });
    let link = link.map(|(link, _)| link);
    // Browsers keep what follows a `#` to themselves, so that the link stands in nobody's log.
    let mut url = format!("{}/#session={session}", server_of(&request));
    link.iter().for_each(|link| url = format!("{url}&link={link}"));
    let created = SessionLink { url, link, expires_at };
    Ok(HttpResponse::Created().insert_header(("cache-control", "no-store")).json(created))
}

/// `GET /livez`: anybody may know that the server runs, and nothing else.
pub async fn livez() -> HttpResponse {
    yes_or_no(true)
}

/// `GET /readyz`: 503 while the server is shutting down or its lease is expired.
pub async fn readyz(door: Data<Door>) -> HttpResponse {
    yes_or_no(door.is_ready().await)
}

fn yes_or_no(is_so: bool) -> HttpResponse {
    let (mut response, text) = match is_so {
        true => (HttpResponse::Ok(), "yes\n"),
        false => (HttpResponse::ServiceUnavailable(), "no\n"),
    };
    response.content_type("text/plain").insert_header(("cache-control", "no-store")).body(text)
}

/// `GET /api/v1/health`: 200 while the node takes sessions, also where it cannot keep them (`degraded`), 503
/// when it is shutting down.
pub async fn health(access: Access) -> Result<HttpResponse, HttpProblem> {
    let status = access.node.health().await?;
    let mut response = match status.draining {
        false => HttpResponse::Ok(),
        true => HttpResponse::ServiceUnavailable(),
    };
    Ok(response.insert_header(("cache-control", "no-store")).json(Health::from(status)))
}

/// `GET /api/v1/status`: the node, and the sessions of all nodes.
pub async fn node_status(
    request: HttpRequest,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let node = match access.node.health().await {
        Err(NodeError::Forbidden(_)) => None,
        status => Some(status?),
    };
    let Listing { sessions, silent_nodes } = access.node.list(LISTED_MAX).await?;
    let silent_nodes = silent_nodes.iter().map(ToString::to_string).collect();
    Ok(HttpResponse::Ok().insert_header(("cache-control", "no-store")).json(NodeOverview {
        node,
        sessions,
        silent_nodes,
    }))
}

struct ListeningOptions {
    from: Option<FrameSequence>,
    include_solution: bool,
    flush_interval: Option<Duration>,
}

/// What a listener may choose for itself; the rest was chosen when the session was opened.
fn listening_options(request: &HttpRequest) -> Result<ListeningOptions, HttpProblem> {
    let mut pairs = query_pairs(request);
    let mut faults = Faults::default();
    let mut from = None;
    pairs.retain(|(name, _)| name != "at_least");
    for (name, value) in pairs.extract_if(.., |(name, _)| name == "from_sequence") {
        from = value.parse().ok().map(FrameSequence);
        if from.is_none() {
            faults.push(Fault::of_parameter(&name, "the number of a frame", &value));
        }
    }
    for (name, _) in &pairs {
        if !["include_solution", "flush_interval_ms"].contains(&name.as_str()) {
            faults.push(Fault::of_unknown_parameter(
                name,
                "`from_sequence`, `at_least`, `include_solution` or `flush_interval_ms`",
            ));
        }
    }
    if !faults.is_empty() {
        return Err(Problem::of_faults(ProblemKind::InvalidQuery, &faults).into());
    }
    let stream =
        RequestOptions::of_query(pairs.iter().map(|(n, v)| (n.as_str(), v.as_str())))?.stream;
    Ok(ListeningOptions {
        from,
        include_solution: stream.include_solution,
        flush_interval: stream.flush_interval,
    })
}

/// The last frame of this session that a client says it has had.
fn last_event(request: &HttpRequest, session: SessionId) -> Option<FrameSequence> {
    sse::sequence_of(request.headers().get("last-event-id")?.to_str().ok()?, session)
}
