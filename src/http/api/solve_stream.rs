//! `POST /api/v1/solve-stream`: a system in, its frames out, over one connection; or one document when it is
//! solved.

use std::pin::pin;

use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use futures_util::future::{Either, select};

use crate::http::access::Access;
use crate::http::api::solve_document::{self, solve_once};
use crate::http::api::stream_body::{Listening, stream_response};
use crate::http::error::HttpProblem;
use crate::http::request::address::query_pairs;
use crate::http::request::negotiation::negotiate;
use crate::node::{NewSession, Opened};
use crate::policy::access::Right;
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::stream_format::StreamFormat;
use crate::session::opening::PreparedSession;
use crate::stream::frame_channel::ClientSocket;

/// Opens a session that lives as long as somebody listens, and streams it.
pub async fn solve_stream(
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
    access.node.require(Right::Solve)?;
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
    let PreparedSession { engine, stream, warnings } = prepared;
    Ok(access.node.open(NewSession { engine, stream, warnings, listener }).await?)
}
