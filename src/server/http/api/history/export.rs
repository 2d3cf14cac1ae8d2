//! `GET /api/v1/sessions/{id}/history`: a session's log as NDJSON.

use actix_web::http::Method;
use actix_web::web::Path;
use actix_web::{HttpRequest, HttpResponse};
use schemars::JsonSchema;
use serde::Deserialize;
use weir_policy::access::Permission;
use weir_protocol::history::{HistoryLine, PastPoint, PointParam};
use weir_protocol::problem::ProblemKind;
use weir_session::error::NodeError;
use weir_session::history::{Export, HistoryError};

use super::{compute, past_point, read_history};
use crate::access::{Access, AccessRule};
use crate::api::cancel::CancelOnDrop;
use crate::api::download::{Download, download_slot};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::negotiation::negotiate;
use crate::request::params::{parse_session_name, query};

#[derive(Deserialize, JsonSchema)]
struct RangeParams {
    /// Start with the state at this version or time. By default, start with the oldest one.
    from: Option<PointParam>,
    /// End with the state at this version or time. By default, end with the current one.
    to: Option<PointParam>,
}

pub(crate) const GET_HISTORY: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}/history",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(get_history),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("getHistory", Tag::Sessions, "Export the history")
            .description(
                "Returns one line per version, with its time, source and key name. The first line has \
                 the whole system, and the others have what was applied. If the export fails after its \
                 first lines, the connection is closed without the end of the body.",
            )
            .query::<RangeParams>()
            .response(200, "The versions")
            .typed_content::<HistoryLine>(200, "application/x-ndjson")
            .problems(&[UnknownSession, NotInHistory, NotAcceptable, SessionEnded, SolutionNotReady])
            .problems(&[Busy, TooManySessions, InsufficientMemory])
    },
};

async fn get_history(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let format = negotiate(&request, &["application/x-ndjson"])?;
    let name = parse_session_name(&path)?;
    let (from, to) = query(&request).read(|RangeParams { from, to }, findings| {
        Some((past_point(from, "from", findings), past_point(to, "to", findings)))
    })?;
    // An end that has yet to come, such as that of today, means the present.
    let now = access.clock.wall();
    let to = to.filter(|to| !matches!(to, PastPoint::Time(time) if *time > now));
    if let Some(future @ PastPoint::Time(time)) = from
        && time > now
    {
        return Err(NodeError::from(HistoryError::Future(future)).into());
    }

    let session = access.authorize_session(name).await?;
    let slot = download_slot(&access).await?;
    let guard = CancelOnDrop::default();
    let (export, chunk) = read_history(&access, session, to, guard.token(), move |reader, _| {
        with_next_chunk(Export::new(reader, from, to)?)
    })
    .await?;
    access.revalidate().await?;

    let (download, body) = Download::new(&access, (slot, guard));
    actix_rt::spawn(async move { send_all(&access, &download, export, chunk).await });
    Ok(HttpResponse::Ok()
        .content_type(format)
        .insert_header(("cache-control", "no-store"))
        .streaming(body))
}

fn with_next_chunk(mut export: Export) -> Result<(Export, Vec<u8>), NodeError> {
    let chunk = export.next_chunk()?;
    Ok((export, chunk))
}

/// Sends `chunk` and the rest. Returns `None` after any failure, which leaves the body incomplete.
async fn send_all(
    access: &Access,
    download: &Download,
    mut export: Export,
    mut chunk: Vec<u8>,
) -> Option<()> {
    while !chunk.is_empty() {
        download.send_chunk(chunk).await?;
        (export, chunk) = compute(access, move || with_next_chunk(export)).await.ok()?;
        access.revalidate().await.ok()?;
    }
    download.finish().await
}
