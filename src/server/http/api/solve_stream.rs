//! `POST /api/v1/solve-stream`: uploads a system and streams the frames of its solve in the
//! response, or returns a single JSON document.

use std::pin::pin;

use actix_web::http::Method;
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use futures_util::future::{Either, select};
use serde_json::json;
use weir_node::{Creation, NewSession, OpenedSession};
use weir_policy::access::Permission;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::solve::SolveBody;
use weir_protocol::solve::options::Options;
use weir_protocol::solve::solution::SolveResponse;
use weir_protocol::solve::upload::SystemUpload;
use weir_protocol::stream::format::StreamFormat;
use weir_session::prepared::PreparedSession;
use weir_stream::frame_channel::ClientSocket;

use crate::access::{Access, AccessRule};
use crate::api::settlement::NO_SOLUTION;
use crate::api::solve_document::{self, disable_live};
use crate::api::stream_body::{FrameSubscription, stream_response};
use crate::api::subscribe::describe_frames;
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::{Operation, Tag};
use crate::request::negotiation::{negotiate, stream_types};
use crate::request::params::query;

pub const SOLVE: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/solve-stream",
    access: AccessRule::requires(Permission::Solve),
    handler: |route| route.to(solve_stream),
    operation: |operation| {
        describe_frames(describe_system(operation))
            .named("solve", Tag::Solving, "Solve a system and stream the result")
            .description(
                "Streams the frames of the solve: the matrix analysis, the convergence history \
                 and `x`. The session ends with the stream, unless `linger_ms` is set or it is \
                 persistent. With \
                 `Accept: application/json`, the response is a single document, sent when the \
                 solve has converged. Otherwise the request fails with the reason.",
            )
            .typed_content::<SolveResponse>(200, "application/json")
            .problems(&[ProblemKind::TooManyStreams])
            .problems(NO_SOLUTION)
    },
};

/// Adds the body, options and problems of a request that creates a session to an OpenAPI operation.
pub(crate) fn describe_system(operation: Operation<'_>) -> Operation<'_> {
    use ProblemKind::*;
    let file = json!({ "type": "string", "description": "A square matrix; `b` is all ones." });
    let operation = operation
        .body("text/x-matrix-market", file)
        .body_example("text/x-matrix-market", SystemUpload::EXAMPLE_MATRIX);
    describe_files(operation)
        .query::<Options>()
        .typed_body::<SolveBody>("application/json")
        .body_example("application/json", SolveBody::example())
        .problems(&[InvalidQuery, InvalidSystem, UnknownName, UnsuitableMethod, TooManySessions])
        .problems(&[InsufficientMemory, TooManyFeeds, SessionExists, StoredLimitReached])
        .problems(&[OutcomeUnknown, UpgradeIncomplete])
}

/// Adds the bodies that can upload both `A` and `b` as files to an OpenAPI operation.
pub(crate) fn describe_files(operation: Operation<'_>) -> Operation<'_> {
    let parts = json!({ "matrix": SystemUpload::EXAMPLE_MATRIX, "vector": "1\n2\n3\n" });
    let archive = json!({
        "type": "string", "format": "binary",
        "description": "A matrix written by `scipy.sparse.save_npz`, optionally with an array `b`.",
    });
    operation
        .body("application/x-npz", archive)
        .typed_body::<SystemUpload>("multipart/form-data")
        .body_example("multipart/form-data", parts)
}

async fn solve_stream(
    request: HttpRequest,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let [first, second] = stream_types(access.defaults.stream_format);
    let supported = [first, second, "application/json"];
    let format = match negotiate(&request, &supported)? {
        "application/json" => None,
        "text/event-stream" => Some(StreamFormat::Sse),
        _ => Some(StreamFormat::Ndjson),
    };

    access.authorize()?;
    let permit = access.acquire_stream_permit()?;
    let prepared = access.decoder.read_session(&request, payload, &query(&request)).await?;
    access.revalidate().await?;

    let prepared = if format.is_some() { prepared } else { disable_live(prepared)? };
    let has_own_limit = prepared.solver.options().max_memory_bytes
        != access.defaults.options.solve.max_memory_bytes;
    let name = prepared.stream.name;
    let flush_interval = prepared.stream.flush_interval;
    let (OpenedSession { session, frames }, _) =
        open_session(&access, prepared, Some(ClientSocket::default())).await?;

    let name = name.unwrap_or_else(|| session.into());
    let frames = frames.ok_or_else(|| {
        Problem::new(
            ProblemKind::Internal,
            "the session was created without a subscriber; please report this bug",
        )
    })?;

    let Some(format) = format else {
        let pending_response = pin!(solve_document::respond(&access, name, frames, has_own_limit));
        return match select(pending_response, pin!(access.clone().revoked())).await {
            Either::Left((response, _)) => response,
            Either::Right((problem, _)) => Err(problem.into()),
        };
    };

    let subscription = FrameSubscription { session, name, frames, format, flush_interval, permit };
    Ok(stream_response(&request, subscription, &access))
}

/// Starts a session on the node for a parsed and validated solve request. If `subscriber` is given,
/// that client is subscribed to the session's frames from the start.
pub async fn open_session(
    access: &Access,
    prepared: PreparedSession,
    subscriber: Option<ClientSocket>,
) -> Result<(OpenedSession, Creation), HttpProblem> {
    let PreparedSession { solver, stream, warnings } = prepared;
    Ok(access.node.create(NewSession { solver, stream, warnings, subscriber }).await?)
}
