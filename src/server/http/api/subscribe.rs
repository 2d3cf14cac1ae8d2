//! `/api/v1/sessions/{id}/stream`: the frame stream of an existing session.

use std::time::Duration;

use actix_web::http::Method;
use actix_web::web::{Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use weir_policy::access::Permission;
use weir_policy::ids::{FrameSequence, SessionName, SystemVersion};
use weir_protocol::parse::Findings;
use weir_protocol::parse::decoded_bytes;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::solve::options::FlushInterval;
use weir_protocol::status::SessionState;
use weir_protocol::stream::follow::{Follow, FollowField};
use weir_protocol::stream::format::StreamFormat;
use weir_protocol::stream::frame::{EndReason, Frame};
use weir_protocol::stream::sse::{self, FrameEvent};
use weir_protocol::stream::watch::{DeadBand, MAX_WATCHED_OUTPUTS, Watch, WatchedField};
use weir_protocol::values::id::Id;
use weir_session::error::NodeError;
use weir_stream::frame_channel::ClientSocket;

use crate::access::{Access, AccessRule};
use crate::api::stream_body::{FrameSubscription, stream_response};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::{Operation, Tag};
use crate::request::body::{BodyKind, content_format};
use crate::request::negotiation::stream_format;
use crate::request::params::{VersionParams, parse_session_name, query, split_names};

/// What each subscriber chooses. All other options are fixed when the session is opened.
#[derive(Deserialize, JsonSchema)]
struct SubscribeParams {
    #[serde(flatten)]
    version: VersionParams,
    /// The sequence number of the first frame to send.
    from_sequence: Option<u64>,
    /// Like the header `Last-Event-ID`, which takes precedence. Polyfills of `EventSource` send it.
    #[serde(rename = "lastEventId")]
    last_event_id: Option<String>,
    /// The part of `x` to send: `all` (the default), comma-separated indices or labels, the
    /// `largest` changes of each frame, or only `progress`.
    #[schemars(length(min = 1))]
    follow: Option<String>,
    /// Whether a subscriber that follows the `largest` changes also receives the `solution` and
    /// `snapshot` frames, which hold all of `x`.
    #[schemars(extend("default" = true))]
    include_solution: Option<bool>,
    flush_interval_ms: Option<FlushInterval>,
    /// Adds `outputs` frames: `limits` for each change of an output's state, or comma-separated
    /// names for their values after each solved state.
    #[schemars(length(min = 1))]
    outputs: Option<String>,
    dead_band: Option<DeadBand>,
    /// Adds `alarms` frames, starting after the alarm with this `id`. 0 starts with the first.
    alarms_after: Option<u64>,
}

pub(crate) const SUBSCRIBE: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}/stream",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(subscribe),
    operation: |operation| {
        let last_event_id = json!({
            "in": "header", "name": "Last-Event-ID", "schema": { "type": "string" },
            "description": "The ID of the last event received. Browsers send it automatically.",
        });
        describe_subscription(operation)
            .named("subscribe", Tag::Sessions, "Subscribe to a session")
            .description(
                "Streams the events so far and the current `x`, then all new frames. With `Last-Event-ID` or \
                 `from_sequence`, the stream resumes with the missed frames, or with a `snapshot` \
                 and a `gap` if they are no longer available.",
            )
            .parameter(last_event_id)
    },
};

pub(crate) const SUBSCRIBE_TO_ENTRIES: Endpoint = Endpoint {
    method: Method::POST,
    handler: |route| route.to(subscribe_to_entries),
    operation: |operation| {
        describe_subscription(operation)
            .named("subscribeToEntries", Tag::Sessions, "Subscribe to many entries")
            .description(
                "Like `GET`, for a list of indices that is too long for a URL. The body replaces \
                 the parameter `follow`.",
            )
            .typed_body::<FollowField>("application/json")
            .body_example("application/json", json!([0, 1]))
    },
    ..SUBSCRIBE
};

fn describe_subscription(operation: Operation<'_>) -> Operation<'_> {
    use ProblemKind::*;
    describe_frames(operation)
        .query::<SubscribeParams>()
        .response(204, "The session has ended, and no frame was missed")
        .problems(&[InvalidQuery, InvalidRequest, UnknownSession, NotAcceptable, TooManyStreams])
        .problems(&[TooManySessions, InsufficientMemory, SolutionNotReady])
        .problems(&[UnknownName, NotLive, SessionEnded, UpgradeIncomplete])
}

/// Documents an OpenAPI operation's 200 response as a stream of session frames, in NDJSON or
/// server-sent events.
pub(crate) fn describe_frames(operation: Operation<'_>) -> Operation<'_> {
    operation
        .response(200, "A stream of frames, each sent as soon as it is available")
        .typed_content::<Frame>(200, "application/x-ndjson")
        .typed_content::<FrameEvent>(200, "text/event-stream")
        .header(200, "weir-session-id", "The session ID.", json!({ "type": "string" }))
}

/// Streams a session's frames. If a resuming client has missed no frame and none will follow,
/// responds with 204, which stops a browser's `EventSource`.
async fn subscribe(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let format = stream_format(&request, access.defaults.stream_format)?;
    let name = parse_session_name(&path)?;
    let options = parse_options(&request)?;
    let is_sse_reconnect = format == StreamFormat::Sse && options.last_event_id.is_some();
    match open_stream(request, name, format, options, access).await {
        Err(HttpProblem(ref problem)) if is_sse_reconnect && is_temporary_outage(problem) => {
            Ok(empty_event_stream())
        }
        result => result,
    }
}

/// Returns whether a browser that gets `problem` should keep trying to reconnect.
fn is_temporary_outage(problem: &Problem) -> bool {
    problem.retry_after.is_some()
        && matches!(
            problem.kind,
            ProblemKind::Draining
                | ProblemKind::OwnerUnreachable
                | ProblemKind::LeaseExpired
                | ProblemKind::StoreUnavailable
                | ProblemKind::InsufficientMemory
                | ProblemKind::TooManySessions
        )
}

async fn subscribe_to_entries(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let format = stream_format(&request, access.defaults.stream_format)?;
    let name = parse_session_name(&path)?;
    let options = parse_options(&request)?;
    access.authorize()?;
    let (_, encoding) = content_format(&request, &[BodyKind::Json])?;
    let decoder = &access.decoder;
    let (follow, _memory) = decoder
        .read_and_decode(
            &request,
            payload,
            encoding,
            decoded_bytes::<FollowField>,
            Follow::from_json,
        )
        .await?;
    access.revalidate().await?;
    open_stream(request, name, format, SubscribeOptions { follow, ..options }, access).await
}

/// Returns an empty event stream, which makes a browser's `EventSource` reconnect. Any status other
/// than 200 would make it give up.
fn empty_event_stream() -> HttpResponse {
    HttpResponse::Ok()
        .content_type("text/event-stream")
        .insert_header(("cache-control", "no-store"))
        .body(sse::STREAM_START)
}

async fn open_stream(
    request: HttpRequest,
    name: SessionName,
    format: StreamFormat,
    options: SubscribeOptions,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let access = access.at_least(options.at_least);
    let session = access.authorize_session(name).await?;

    // A browser reconnects with its original URL, so the event ID takes precedence.
    let last_event_id = options.last_event_id.as_deref();
    let last_received = last_event_id.and_then(|id| sse::parse_last_event_id(id, session));
    let from = last_received.map(FrameSequence::next).or(options.from);
    if let Some(from) = from {
        let status = access.node.status(session).await?;
        if status.state == SessionState::Ended && from > status.sequence {
            let is_draining = status.end_reason == Some(EndReason::Draining);
            return match (is_draining, format) {
                (true, StreamFormat::Sse) => Ok(empty_event_stream()),
                (true, _) => Err(NodeError::Draining.into()),
                (false, _) => Ok(HttpResponse::NoContent()
                    .insert_header(("cache-control", "no-store"))
                    .finish()),
            };
        }
    }

    let socket = ClientSocket::default();
    let permit = access.acquire_stream_permit()?;
    let SubscribeOptions { follow, watch, alarms_after, flush_interval, .. } = options;
    let frames = access.node.subscribe_with_watch(session, follow, watch, from, &socket).await?;
    let frames = access.node.add_alarms(frames, session, alarms_after, from, &socket).await?;
    let subscription = FrameSubscription { session, name, frames, format, flush_interval, permit };
    Ok(stream_response(&request, subscription, &access))
}

struct SubscribeOptions {
    at_least: Option<SystemVersion>,
    from: Option<FrameSequence>,
    last_event_id: Option<String>,
    follow: Follow,
    watch: Option<Watch>,
    alarms_after: Option<u64>,
    flush_interval: Option<Duration>,
}

fn parse_options(request: &HttpRequest) -> Result<SubscribeOptions, Problem> {
    let header = request.headers().get("last-event-id").and_then(|value| value.to_str().ok());
    let mut query = query(request);
    // Some clients add this parameter to bypass caches.
    query.split_off(&["_"]);

    query.read(|params: SubscribeParams, findings| {
        let follow = params.follow.map(FollowField::Text);
        let follow = follow.and_then(|follow| follow.validate("/follow", findings));
        let outputs = params.outputs.map(|text| watched_outputs(text, findings));
        let last_event_id = header.map(str::to_owned).or(params.last_event_id);
        Some(SubscribeOptions {
            at_least: params.version.at_least,
            from: params.from_sequence.map(FrameSequence),
            last_event_id: last_event_id.filter(|id| !id.is_empty()),
            follow: Follow::from_options(follow, params.include_solution.unwrap_or(true)),
            watch: Watch::new(outputs, params.dead_band, findings),
            alarms_after: params.alarms_after,
            flush_interval: params.flush_interval_ms.map(Duration::from),
        })
    })
}

fn watched_outputs(text: String, findings: &mut Findings) -> WatchedField {
    if text == "limits" {
        return WatchedField::Limits(text);
    }
    let names = Vec::from_iter(split_names(&text).map(|name| Id(name.into())));
    if names.len() > MAX_WATCHED_OUTPUTS {
        findings.reject("/outputs", format!("at most {MAX_WATCHED_OUTPUTS} outputs"), "more");
    }
    WatchedField::Listed(names)
}
