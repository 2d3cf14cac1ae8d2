//! `GET` and `PUT /api/v1/sessions/{id}/outputs`: the values of a session's edges and other outputs,
//! and changes to the outputs and limits.

use actix_web::http::Method;
use actix_web::web::{self, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use serde_json::json;
use weir_solver::{Id, OutputSelection};

use crate::http::access::{Access, AccessRule};
use crate::http::api::download::{json_head, reserved_response};
use crate::http::api::solution::{check_not_expired, wait_for_solution};
use crate::http::api::system::{PutRequest, download_slot};
use crate::http::endpoint::Endpoint;
use crate::http::error::HttpProblem;
use crate::http::openapi::Tag;
use crate::http::request::body::{BodyKind, content_format};
use crate::http::request::negotiation::negotiate;
use crate::http::request::params::{
    WaitParams, parse_flag, parse_session_name, query_pairs, split_names,
};
use crate::http::request::raw::estimate_json_bytes;
use crate::node::NodeError;
use crate::policy::access::Permission;
use crate::protocol::costs::CostAcknowledgement;
use crate::protocol::json::{FieldError, FieldErrors, to_reserved_vec};
use crate::protocol::output_fields::OutputsRequest;
use crate::protocol::outputs::{BYTES_PER_OUTPUT, OutputsResponse};
use crate::protocol::problem::{Problem, ProblemKind};
use crate::protocol::request;
use crate::session::messages::Unknowns;
use crate::session::query::OutputsResult;
use crate::session::solve::SourcedUpdate;

pub const GET_OUTPUTS: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}/outputs",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(get_outputs),
    operation: |operation| {
        use ProblemKind::*;
        let names = "Return only these edges and outputs, separated by commas. Each name is \
                     percent-decoded again after the list is split.";
        operation
            .named("getOutputs", Tag::Sessions, "Get flows and other outputs")
            .description(
                "Returns the flow on each edge and the value of each other output, with its error \
                 bound and whether it is within its limits. The request waits like one for the \
                 solution. If the system is not solved by then, `converged` is false.",
            )
            .query("names", names, json!({ "type": "string" }))
            .flag("limited", "Return only the outputs that have a limit.")
            .flag("settled", "Wait until the current version is solved.")
            .at_least("Wait until this version or a later one is solved.")
            .wait_ms("Maximum time to wait, in milliseconds.")
            .json::<OutputsResponse>(200, "The outputs")
            .problems(&[InvalidQuery, UnknownSession, UnknownName, NotAcceptable, SessionEnded])
            .problems(&[SolutionNotReady, Busy, TooManySessions, InsufficientMemory, MemoryBudget])
    },
};

pub const REPLACE_OUTPUTS: Endpoint = Endpoint {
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
            .idempotency_key("")
            .at_least(
                "Set this to the version of your previous update to keep updates in order across \
                 a failover.",
            )
            .wait_ms("Wait up to this many milliseconds until the new version is solved.")
            .typed_body::<request::OutputsRequest>("application/json")
            .json::<CostAcknowledgement>(200, "The acknowledgement")
            .problems(&[UnknownSession, UnknownName, InvalidCosts, IdempotencyConflict])
            .problems(&[UpdateTooOld, NotLive, SessionEnded, TooManyUpdates, TooManySessions])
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
    let (selection, wait) = parse_query(&request)?;
    let session = access.authorize_session(name).await?;
    if wait.timeout().is_some() {
        check_not_expired(
            &wait_for_solution(&access, session, &wait, Unknowns::NONE).await?.0.status,
        )?;
    }
    // The length of the URL limits a list. Other responses grow with the network.
    let slot = match selection {
        OutputSelection::Listed(_) => None,
        OutputSelection::All | OutputSelection::Limited => Some(download_slot(&access).await?),
    };
    let (OutputsResult { system_version, converged, values }, mut memory) =
        access.node.at_least(wait.at_least).reserved_outputs(session, selection, None).await?;
    access.revalidate().await?;
    let encode = move || {
        memory.grow(BYTES_PER_OUTPUT * values.len() as u64)?;
        let outputs = values.into_iter().collect();
        let document = OutputsResponse { session_id: name, system_version, converged, outputs };
        to_reserved_vec(&document, &mut memory).map(|text| (text, memory))
    };
    let (text, memory) = match slot {
        Some(_) => web::block(encode).await.map_err(|_| NodeError::Stopped)??,
        None => encode()?,
    };
    Ok(reserved_response(&access, json_head(), text, memory, slot))
}

fn parse_query(request: &HttpRequest) -> Result<(OutputSelection, WaitParams), Problem> {
    let (mut names, mut is_limited) = (None::<Vec<Id>>, false);
    let (mut wait, mut errors) = (WaitParams::default(), FieldErrors::default());
    for (name, value) in query_pairs(request) {
        match name.as_str() {
            "names" => names.get_or_insert_default().extend(split_names(&value).map(Id::Name)),
            "limited" => is_limited = parse_flag(&name, &value, &mut errors),
            "settled" | "at_least" | "wait_ms" => wait.read(&name, &value, &mut errors),
            _ => {
                let expected = "`names`, `limited`, `settled`, `at_least` or `wait_ms`";
                errors.push(FieldError::unknown_parameter(&name, expected));
            }
        }
    }
    if is_limited && names.is_some() {
        errors.push(FieldError::invalid_parameter("limited", "0 together with `names`", "1"));
    }
    if !errors.is_empty() {
        return Err(Problem::from_field_errors(ProblemKind::InvalidQuery, &errors));
    }
    let unlisted = if is_limited { OutputSelection::Limited } else { OutputSelection::All };
    Ok((names.map_or(unlisted, OutputSelection::Listed), wait))
}

async fn replace_outputs(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let put = PutRequest::authorize(&request, &path, access)?;
    let (_, encoding) = content_format(&request, &[BodyKind::Json])?;
    let (decoder, decode) = (&put.access.decoder, OutputsRequest::from_json);
    let (OutputsRequest { update }, memory) =
        decoder.read_and_decode(&request, payload, encoding, estimate_json_bytes, decode).await?;
    put.apply(SourcedUpdate::new(update, None), vec![], memory).await
}
