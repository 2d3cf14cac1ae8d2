//! `GET` and `PUT /api/v1/sessions/{id}/system`: reading and replacing a session's `A` and `b`.

use std::time::Duration;

use actix_web::http::Method;
use actix_web::web::{self, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use weir_policy::access::Permission;
use weir_policy::ids::{SessionName, UpdateSource};
use weir_protocol::costs::{CostAcknowledgement, CostOutcome, Receipt, write_acknowledgement};
use weir_protocol::history::PointParam;
use weir_protocol::problem::warning::Warning;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::queries::system::{ReplacementBody, ReplacementRequest, SystemResponse};
use weir_session::error::NodeError;
use weir_session::messages::UpdateVerdicts;
use weir_session::solve::SourcedUpdate;

use crate::access::{Access, AccessRule};
use crate::api::costs::{
    apply_with_retry, await_settled_version, count_outcomes, json_response, session_outcome,
};
use crate::api::download::{Download, NPZ, download_slot, reserved_response};
use crate::api::history::{past, past_point};
use crate::api::solve_stream::describe_files;
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::negotiation::negotiate;
use crate::request::params::{VersionParams, WriteOptions, WriteParams, parse_session_name, query};

/// Maximum number of systems that a node sends to clients at a time. Each is a full copy.
pub(crate) const MAX_DOWNLOADS: usize = 8;

/// How long a replacement waits for capacity in its session's queue.
const BACKPRESSURE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Deserialize, JsonSchema)]
struct SystemParams {
    /// Read this past version, or the state at this time, from the session's history.
    at: Option<PointParam>,
    #[serde(flatten)]
    version: VersionParams,
}

pub(crate) const GET_SYSTEM: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}/system",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(get_system),
    operation: |operation| {
        use ProblemKind::*;
        let archive = json!({
            "type": "string", "format": "binary",
            "description": "A CSR matrix for `scipy.sparse.load_npz`, with the further arrays `b` \
                            and `system_version`.",
        });
        let version = json!({ "type": "integer", "format": "int64", "minimum": 0 });
        operation
            .named("getSystem", Tag::Sessions, "Get the system")
            .description(
                "Returns `A` and `b` of the current version. The JSON body also has the labels, \
                 edges and outputs. It can be sent unchanged to \
                 create a session or to replace a system.",
            )
            .query::<SystemParams>()
            .json::<SystemResponse>(200, "The system")
            .content(200, NPZ, archive)
            .header(200, "weir-system-version", "The version of the system.", version)
            .problems(&[UnknownSession, NotAcceptable, SessionEnded, SolutionNotReady, Busy])
            .problems(&[TooManySessions, InsufficientMemory, NotInHistory])
    },
};

pub(crate) const REPLACE_SYSTEM: Endpoint = Endpoint {
    method: Method::PUT,
    path: "/api/v1/sessions/{id}/system",
    access: AccessRule::requires(Permission::Change),
    handler: |route| route.to(replace_system),
    operation: |operation| {
        use ProblemKind::*;
        describe_files(operation)
            .named("replaceSystem", Tag::Updates, "Replace the system")
            .description(
                "Replaces `A` and `b` of a live session with a system of any size and pattern. \
                 The session keeps its options and subscribers, and starts from its current `x`, \
                 truncated or padded with zeros. A replacement is ordered and acknowledged like \
                 an update, and must include `b`. If it is rejected, the session is unchanged.",
            )
            .query::<WriteParams>()
            .typed_body::<ReplacementBody>("application/json")
            .body_example("application/json", ReplacementBody::example())
            .json::<CostAcknowledgement>(200, "The acknowledgement")
            .problems(&[
                UnknownSession,
                InvalidSystem,
                UnknownName,
                UnsuitableMethod,
                IdempotencyConflict,
            ])
            .problems(&[UpdateTooOld, NotLive, SessionEnded, TooManyUpdates, TooManySessions])
            .problems(&[UpgradeIncomplete])
            .problems(&[InsufficientMemory, OutcomeUnknown])
    },
};

async fn get_system(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let format = negotiate(&request, &["application/json", NPZ])?;
    let session = parse_session_name(&path)?;
    let hint = format!("for an archive, send `Accept: {NPZ}`");
    let (at, version) = query(&request)
        .read(|SystemParams { at, version }, findings| {
            Some((past_point(at, "at", findings), version))
        })
        .map_err(|problem| problem.with_hint(hint))?;

    let access = access.at_least(version.at_least);
    let session = access.authorize_session(session).await?;
    let slot = download_slot(&access).await?;
    let (snapshot, mut memory) = match at {
        Some(point) => past::system(&access, session, point).await?,
        None => access.node.reserved_system(session).await?,
    };
    access.revalidate().await?;

    let mut response = HttpResponse::Ok();
    response
        .content_type(format)
        .insert_header(("cache-control", "no-store"))
        .insert_header(("vary", "Accept"))
        .insert_header(("weir-system-version", snapshot.system_version.0.to_string()));

    if format == NPZ {
        // The archive is as large as the copy.
        memory.grow(memory.bytes())?;
        let encoded = web::block(move || (snapshot.to_npz(), memory)).await;
        let (archive, memory) = encoded.map_err(|_| NodeError::Stopped)?;
        return Ok(reserved_response(&access, response, archive, memory, slot));
    }

    let encode = move || {
        snapshot.network_fields(&mut memory).map(|fields| (fields, snapshot.into_given(), memory))
    };
    let (fields, snapshot, memory) = web::block(encode).await.map_err(|_| NodeError::Stopped)??;
    let (download, body) = Download::new(&access, (slot, memory));
    actix_rt::spawn(async move { download.send(snapshot.json_chunks(fields)).await });
    Ok(response.streaming(body))
}

async fn replace_system(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let put = PutRequest::authorize(&request, &path, access)?;
    let (ReplacementRequest { system, network, warnings }, memory) =
        put.access.decoder.read_replacement(&request, payload).await?;
    let replacement = SourcedUpdate::from_system(system, None).with_network(network);
    put.apply(replacement, warnings, memory).await
}

/// An authorized `PUT` of a session's system or outputs, which is acknowledged like an update.
pub(crate) struct PutRequest {
    pub access: Access,
    session: SessionName,
    source: Option<UpdateSource>,
    wait: Option<Duration>,
}

impl PutRequest {
    /// Parses the URL and checks the caller's permissions.
    pub(crate) fn authorize(
        request: &HttpRequest,
        path: &str,
        access: Access,
    ) -> Result<Self, HttpProblem> {
        negotiate(request, &["application/json"])?;
        let session = parse_session_name(path)?;
        let WriteOptions { source, sender, at_least, wait } = query(request)
            .read(|params: WriteParams, findings| Some(params.validate(request, findings)))?;
        access.authorize()?;
        if wait.is_some() {
            access.node.require(Permission::Read)?;
        }
        Ok(Self { access: access.at_least(at_least).with_sender(sender), session, source, wait })
    }

    /// Applies `update` under the request's idempotency key. `memory`, its reservation, is held
    /// until the session has applied or rejected it.
    pub(crate) async fn apply(
        self,
        update: SourcedUpdate,
        warnings: Vec<Warning>,
        memory: impl Sized,
    ) -> Result<HttpResponse, HttpProblem> {
        let Self { access, session, source, wait } = self;
        access.revalidate().await?;
        let key = source.as_ref().map(|source| source.key.clone());
        let mut receipt = Receipt { key, warnings, ..Receipt::default() };
        let updates = vec![SourcedUpdate { source, ..update }];
        let reply = apply_with_retry(access.clone(), session, updates, BACKPRESSURE_TIMEOUT).await;
        drop(memory);

        let UpdateVerdicts { mut verdicts, persistence } = reply.map_err(Problem::from)?;
        let outcome =
            session_outcome(&mut receipt, verdicts.pop(), persistence, access.current_values());
        count_outcomes(&access, [&outcome]);
        if let CostOutcome::Rejected(problem) = outcome {
            return Err(HttpProblem(problem));
        }

        if let Some((wait, version)) = wait.zip(outcome.version()) {
            let settled = await_settled_version(&access, session, version, wait).await;
            receipt.settled = Some(settled >= Some(version));
        }
        let mut body = vec![];
        write_acknowledgement(&mut body, None, &receipt, &outcome);
        Ok(json_response(body))
    }
}
