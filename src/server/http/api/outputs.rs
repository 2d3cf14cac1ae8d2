//! `GET` and `PUT /api/v1/sessions/{id}/outputs`: the values of a session's edges and other outputs,
//! and changes to the outputs and limits.

use std::pin::pin;

use actix_web::http::Method;
use actix_web::web::{self, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use schemars::JsonSchema;
use serde::Deserialize;
use weir_policy::access::Permission;
use weir_policy::ids::SessionName;
use weir_protocol::costs::CostAcknowledgement;
use weir_protocol::history::{PastPoint, PointParam};
use weir_protocol::json::to_reserved_vec;
use weir_protocol::network::outputs::{BYTES_PER_OUTPUT, OutputsRequest, OutputsResponse};
use weir_protocol::parse::Findings;
use weir_protocol::parse::decoded_bytes;
use weir_protocol::problem::ProblemKind;
use weir_session::error::NodeError;
use weir_session::query::OutputsResult;
use weir_session::solve::SourcedUpdate;
use weir_solver::{Id, OutputSelection};

use crate::access::{Access, AccessRule};
use crate::api::download::{download_slot, json_head, reserved_response};
use crate::api::history::{past, past_point};
use crate::api::settlement::{NO_SOLUTION, WaitParams, query_solved};
use crate::api::system::PutRequest;
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::body::{BodyKind, content_format};
use crate::request::negotiation::negotiate;
use crate::request::params::{WriteParams, parse_session_name, query, split_names};

#[derive(Deserialize, JsonSchema)]
struct OutputParams {
    /// Return only these edges and outputs. Several names can be separated by commas, and each is
    /// percent-decoded again after the list is split.
    names: Option<Vec<String>>,
    /// Return only the outputs that have a limit.
    #[serde(default)]
    limited: bool,
    /// Read this past version, or the state at this time, from the session's history.
    at: Option<PointParam>,
    #[serde(flatten)]
    wait: WaitParams,
}

/// Combines the query parameters `names` and `limited`.
pub(super) fn output_selection(
    names: Option<Vec<String>>,
    limited: bool,
    findings: &mut Findings,
) -> Option<OutputSelection> {
    match (names, limited) {
        (None, false) => Some(OutputSelection::All),
        (None, true) => Some(OutputSelection::Limited),
        (Some(lists), false) => {
            let names = lists.iter().flat_map(|list| split_names(list));
            Some(OutputSelection::Listed(names.map(Id::Name).collect()))
        }
        (Some(_), true) => {
            findings.reject("/limited", "0 together with `names`", "1");
            None
        }
    }
}

pub(crate) const GET_OUTPUTS: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}/outputs",
    access: AccessRule::requires(Permission::Read).without_rate_limit(),
    handler: |route| route.to(get_outputs),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("getOutputs", Tag::Sessions, "Get flows and other outputs")
            .description(
                "Returns the flow on each edge and the value of each other output, with its error \
                 bound and whether it is within its limits. The request waits and fails like \
                 one for the solution. With `settled=0`, it returns the outputs of the current \
                 iterate, or of the grounded part of a network whose islands have no solution.",
            )
            .query::<OutputParams>()
            .json::<OutputsResponse>(200, "The outputs")
            .problems(&[InvalidQuery, UnknownSession, UnknownName, NotAcceptable])
            .problems(&[Busy, TooManySessions, InsufficientMemory, NotInHistory])
            .problems(NO_SOLUTION)
    },
};

pub(crate) const REPLACE_OUTPUTS: Endpoint = Endpoint {
    method: Method::PUT,
    path: "/api/v1/sessions/{id}/outputs",
    access: AccessRule::requires(Permission::Change),
    handler: |route| route.to(replace_outputs),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("replaceOutputs", Tag::Updates, "Replace outputs and limits")
            .description(
                "Replaces the outputs of a live session that are not edges, changes limits, or \
                 both. The request is ordered, persisted and acknowledged like an update, and \
                 creates a version.",
            )
            .query::<WriteParams>()
            .typed_body::<OutputsRequest>("application/json")
            .json::<CostAcknowledgement>(200, "The acknowledgement")
            .problems(&[UnknownSession, UnknownName, InvalidCosts, IdempotencyConflict])
            .problems(&[UpdateTooOld, NotLive, SessionEnded, TooManyUpdates, TooManySessions])
            .problems(&[UpgradeIncomplete])
            .problems(&[InsufficientMemory, OutcomeUnknown])
    },
};

async fn get_outputs(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let name = parse_session_name(&path)?;
    let (selection, at, wait) =
        query(&request).read(|OutputParams { names, limited, at, wait }, findings| {
            Some((
                output_selection(names, limited, findings)?,
                past_point(at, "at", findings),
                wait,
            ))
        })?;
    access.charge_if_unknown(name, pin!(read_outputs(&access, name, selection, at, wait))).await
}

async fn read_outputs(
    access: &Access,
    name: SessionName,
    selection: OutputSelection,
    at: Option<PastPoint>,
    wait: WaitParams,
) -> Result<HttpResponse, HttpProblem> {
    let session = access.authorize_session(name).await?;

    let read = async || {
        // The length of the URL limits a list. Other responses grow with the network.
        let slot = match selection {
            OutputSelection::Listed(_) => None,
            OutputSelection::All | OutputSelection::Limited => Some(download_slot(access).await?),
        };
        let node = access.node.at_least(wait.at_least);
        let (outputs, memory) = match at {
            Some(point) => past::outputs(access, session, point, selection.clone(), &wait).await?,
            None => node.reserved_outputs(session, selection.clone(), None).await?,
        };
        Ok((outputs, memory, slot))
    };
    let (
        OutputsResult { system_version, converged, doubtful_inputs, values, .. },
        mut memory,
        slot,
    ) = match at {
        Some(_) => read().await?,
        None => {
            query_solved(access, session, &wait, read, |(outputs, ..)| outputs.converged).await?
        }
    };
    access.revalidate().await?;

    let encode = move || {
        memory.grow(BYTES_PER_OUTPUT * values.len() as u64)?;
        let outputs = values.into_iter().collect();
        let document = OutputsResponse {
            session_id: name,
            system_version,
            converged,
            doubtful_inputs,
            outputs,
        };
        to_reserved_vec(&document, &mut memory).map(|text| (text, memory))
    };
    let (text, memory) = match slot {
        Some(_) => web::block(encode).await.map_err(|_| NodeError::Stopped)??,
        None => encode()?,
    };
    Ok(reserved_response(access, json_head(), text, memory, slot))
}

async fn replace_outputs(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let put = PutRequest::authorize(&request, &path, access)?;
    let (_, encoding) = content_format(&request, &[BodyKind::Json])?;
    let decoder = &put.access.decoder;
    let decode = OutputsRequest::from_json;
    let estimate_bytes = decoded_bytes::<OutputsRequest>;
    let (update, memory) =
        decoder.read_and_decode(&request, payload, encoding, estimate_bytes, decode).await?;
    put.apply(SourcedUpdate::new(update, None), vec![], memory).await
}
