//! `POST /api/v1/solve-stream`: a system in, its frames out, over one connection; or one document when it is
//! solved.

use std::pin::pin;

use actix_web::http::Method;
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use futures_util::future::{Either, select};
use serde_json::json;

use crate::http::access::{Access, AccessRule};
use crate::http::api::listen::describe_frames;
use crate::http::api::solve_document::{self, solve_once};
use crate::http::api::stream_body::{Listening, stream_response};
use crate::http::endpoint::Endpoint;
use crate::http::error::HttpProblem;
use crate::http::openapi::{Operation, Tag};
use crate::http::request::address::query_pairs;
use crate::http::request::negotiation::negotiate;
use crate::node::{NewSession, Opened};
use crate::policy::access::Right;
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::request::{Options, SolveRequest, SystemUpload};
use crate::protocol::solution::SolveDocument;
use crate::protocol::stream_format::StreamFormat;
use crate::session::opening::PreparedSession;
use crate::stream::frame_channel::ClientSocket;

pub const SOLVE: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/solve-stream",
    access: AccessRule::needs(Right::Solve),
    handler: |route| route.to(solve_stream),
    operation: |operation| {
        describe_frames(describe_system(operation))
            .named("solve", Tag::Solving, "Solve a system and stream the result")
            .description(
                "Streams the frames of the solve: the analysis, the convergence history, and `x`. The \
                 session ends with its stream, unless `linger_ms` is set. With \
                 `Accept: application/json`, the response is one document when the solve has ended, \
                 whatever its outcome.",
            )
            .content_of::<SolveDocument>(200, "application/json")
            .problems(&[ProblemKind::TooManyStreams])
    },
};

/// Adds the body, the options and the problems of a request that opens a session.
pub fn describe_system(operation: Operation<'_>) -> Operation<'_> {
    use ProblemKind::*;
    let file = json!({ "type": "string", "description": "A square matrix; `b` is all ones." });
    let parts = json!({ "matrix": SystemUpload::EXAMPLE_MATRIX, "vector": "1\n2\n3\n" });
    operation
        .query_fields::<Options>(|_| true)
        .body_of::<SolveRequest>("application/json")
        .body_example("application/json", SolveRequest::example())
        .body("text/x-matrix-market", file)
        .body_example("text/x-matrix-market", SystemUpload::EXAMPLE_MATRIX)
        .body_of::<SystemUpload>("multipart/form-data")
        .body_example("multipart/form-data", parts)
        .problems(&[InvalidQuery, InvalidSystem, UnsuitableMethod, TooManySessions])
        .problems(&[InsufficientMemory, TooManyFeeds])
}

async fn solve_stream(
    request: HttpRequest,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let offers = ["application/x-ndjson", "text/event-stream", "application/json"];
    let format = match negotiate(&request, &offers)? {
        "application/json" => None,
        "text/event-stream" => Some(StreamFormat::Sse),
        _ => Some(StreamFormat::Ndjson),
    };
    access.authorize()?;
    let place = access.enter()?;
    let prepared = access.intake.receive(&request, payload, &query_pairs(&request)).await?;
    access.confirm().await?;
    let prepared = if format.is_some() { prepared } else { solve_once(prepared) };
    let flush_interval = prepared.stream.flush_interval;
    let Opened { session, frames } = open(&access, prepared, Some(ClientSocket::default())).await?;
    let frames = frames.ok_or_else(|| {
        Problem::new(ProblemKind::Internal, "the session was opened without its listener")
    })?;
    let Some(format) = format else {
        let answered = pin!(solve_document::answer(session, frames));
        return match select(answered, pin!(access.clone().ended())).await {
            Either::Left((answer, _)) => answer,
            Either::Right((problem, _)) => Err(problem.into()),
        };
    };
    let listening = Listening { session, frames, format, flush_interval, place };
    Ok(stream_response(&request, listening, &access))
}

/// Opens a prepared session.
pub async fn open(
    access: &Access,
    prepared: PreparedSession,
    listener: Option<ClientSocket>,
) -> Result<Opened, HttpProblem> {
    let PreparedSession { solver, stream, warnings } = prepared;
    Ok(access.node.open(NewSession { solver, stream, warnings, listener }).await?)
}
