//! The frame stream of an existing session.

use std::time::Duration;

use actix_web::http::Method;
use actix_web::web::Path;
use actix_web::{HttpRequest, HttpResponse};
use serde_json::json;

use crate::http::access::{Access, AccessRule};
use crate::http::api::stream_body::{Listening, stream_response};
use crate::http::endpoint::Endpoint;
use crate::http::error::HttpProblem;
use crate::http::openapi::{Operation, Tag};
use crate::http::request::address::{at_least_of, query_pairs, session_of};
use crate::http::request::negotiation::stream_format;
use crate::ids::{FrameSequence, SessionId};
use crate::policy::access::Right;
use crate::protocol::frame::{EndReason, Frame};
use crate::protocol::json::{Fault, Faults};
use crate::protocol::options::RequestOptions;
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::request::Options;
use crate::protocol::sse::{self, FrameEvent};
use crate::protocol::status::SessionState;
use crate::protocol::stream_format::StreamFormat;
use crate::stream::frame_channel::ClientSocket;

/// The options that each subscriber chooses for itself.
const OWN_OPTIONS: [&str; 2] = ["include_solution", "flush_interval_ms"];

pub const LISTEN: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}/stream",
    access: AccessRule::needs(Right::Read),
    handler: |route| route.to(listen),
    operation: |operation| {
        use ProblemKind::*;
        let sequence = json!({ "type": "integer", "minimum": 0, "maximum": u64::MAX });
        let last_event = json!({
            "in": "header", "name": "Last-Event-ID", "schema": { "type": "string" },
            "description": "The ID of the last event received. Browsers send it automatically.",
        });
        describe_frames(operation)
            .named("listen", Tag::Sessions, "Subscribe to a session")
            .description(
                "The events so far, then all new frames. With `Last-Event-ID` or `from_sequence`, only \
                 the missed frames, or a `snapshot` and a `gap` if they are no longer available.",
            )
            .reads_your_writes()
            .query("from_sequence", "The first frame to send.", sequence)
            .query_fields::<Options>(|name| OWN_OPTIONS.contains(&name))
            .parameter(last_event)
            .response(204, "The session has ended, and no frame was missed")
            .problems(&[InvalidQuery, UnknownSession, NotAcceptable, TooManyStreams])
            .problems(&[TooManySessions, InsufficientMemory, SolutionNotReady])
    },
};

/// Adds the response that is a stream of frames.
pub fn describe_frames(operation: Operation<'_>) -> Operation<'_> {
    operation
        .response(200, "Frames, each as soon as it is available")
        .content_of::<Frame>(200, "application/x-ndjson")
        .content_of::<FrameEvent>(200, "text/event-stream")
        .header(200, "weir-session-id", "The session of the stream.", json!({ "type": "string" }))
}

/// Responds with 204 if no frame was missed and none will follow, which stops a browser's `EventSource`.
async fn listen(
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
                        | ProblemKind::InsufficientMemory
                        | ProblemKind::TooManySessions
                ) =>
        {
            Ok(empty_event_stream())
        }
        answered => answered,
    }
}

/// A browser reconnects after an empty stream, but never after a status other than 200.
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
    // A browser reconnects with its original URL, so the header takes precedence.
    let from = last_event(&request, session).map(FrameSequence::next).or(options.from);
    if let Some(from) = from {
        access.authorize()?;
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
    access.authorize()?;
    let frames = access.node.subscribe(session, options.include_solution, from, &socket).await?;
    let flush_interval = options.flush_interval;
    let listening = Listening { session, frames, format, flush_interval, place };
    Ok(stream_response(&request, listening, &access))
}

struct ListeningOptions {
    from: Option<FrameSequence>,
    include_solution: bool,
    flush_interval: Option<Duration>,
}

/// Parses the subscriber's own options. All others were set when the session was opened.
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
        if !OWN_OPTIONS.contains(&name.as_str()) {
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

/// Returns the last frame of this session that the client has received.
fn last_event(request: &HttpRequest, session: SessionId) -> Option<FrameSequence> {
    sse::sequence_of(request.headers().get("last-event-id")?.to_str().ok()?, session)
}
