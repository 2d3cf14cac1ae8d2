//! `GET` and `POST /api/v1/sessions/{id}/inputs`: reading and setting the values of inputs.

use std::pin::pin;

use actix_web::http::Method;
use actix_web::web::{self, Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use weir_policy::access::Permission;
use weir_policy::ids::SessionName;
use weir_protocol::costs::{CostAcknowledgement, CostStreamLine, InputValues};
use weir_protocol::history::{PastPoint, PointParam};
use weir_protocol::json::to_reserved_vec;
use weir_protocol::problem::ProblemKind;
use weir_protocol::queries::inputs::InputsResponse;
use weir_session::error::NodeError;
use weir_session::query::InputSelection;

use crate::access::{Access, AccessRule};
use crate::api::costs::{CostParams, InputParams, handle_updates};
use crate::api::download::{download_slot, json_head, reserved_response};
use crate::api::history::{past, past_point};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::negotiation::negotiate;
use crate::request::params::{VersionParams, parse_session_name, query, split_names};

#[derive(Deserialize, JsonSchema)]
struct ListParams {
    /// Return only these inputs. Several names can be separated by commas, and each is
    /// percent-decoded again after the list is split.
    names: Option<Vec<String>>,
    /// Return only the inputs whose state is not good.
    state: Option<StateFilter>,
    /// Read this past version, or the state at this time, from the session's history.
    at: Option<PointParam>,
    #[serde(flatten)]
    version: VersionParams,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
enum StateFilter {
    Doubtful,
}

pub(crate) const GET_INPUTS: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}/inputs",
    access: AccessRule::requires(Permission::Read).without_rate_limit(),
    handler: |route| route.to(get_inputs),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("getInputs", Tag::Sessions, "Get the inputs")
            .description(
                "Returns the value, time, reporters and state of each declared input, and of each \
                 entry of `b` that agents report. The request does not wait for a solution.",
            )
            .query::<ListParams>()
            .json::<InputsResponse>(200, "The inputs")
            .problems(&[UnknownSession, UnknownName, NotAcceptable, SessionEnded])
            .problems(&[SolutionNotReady, Busy, TooManySessions, InsufficientMemory])
            .problems(&[UpgradeIncomplete, NotInHistory])
    },
};

pub(crate) const SET_INPUTS: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/sessions/{id}/inputs",
    access: AccessRule::requires(Permission::Change).without_rate_limit(),
    handler: |route| route.to(set_inputs),
    operation: |operation| {
        use ProblemKind::*;
        let lines = json!({ "type": "string", "description": "One `InputValues` per line." });
        operation
            .named("setInputs", Tag::Updates, "Set inputs")
            .description(
                "Sets inputs by name, like an update with only the field `inputs`. With NDJSON, \
                 the request stays open and each line is acknowledged as soon as it is applied.",
            )
            .query::<InputParams>()
            .typed_body::<InputValues>("application/json")
            .body_example("application/json", InputValues::example())
            .body("application/x-ndjson", lines)
            .body_example("application/x-ndjson", format!("{}\n", InputValues::example()))
            .json::<CostAcknowledgement>(200, "The acknowledgement, or one per line of a stream")
            .typed_content::<CostStreamLine>(200, "application/x-ndjson")
            .problems(&[UnknownSession, UnknownName, InvalidCosts, ReportedCosts, TooManyEntries])
            .problems(&[IdempotencyConflict, UpdateTooOld, NotLive, SessionEnded])
            .problems(&[TooManyUpdates, TooManySessions, InsufficientMemory])
            .problems(&[UpgradeIncomplete, OutcomeUnknown])
    },
};

async fn set_inputs(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let params = CostParams::for_inputs(&request, parse_session_name(&path)?)?;
    handle_updates(request, payload, access, params).await
}

async fn get_inputs(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let name = parse_session_name(&path)?;
    let (at, ListParams { names, state, version, .. }) =
        query(&request).read(|mut params: ListParams, findings| {
            Some((past_point(params.at.take(), "at", findings), params))
        })?;
    let selection = InputSelection {
        names: names.map(|lists| lists.iter().flat_map(|list| split_names(list)).collect()),
        only_doubtful: state == Some(StateFilter::Doubtful),
    };

    let access = access.at_least(version.at_least);
    access.charge_if_unknown(name, pin!(read_inputs(&access, name, selection, at))).await
}

async fn read_inputs(
    access: &Access,
    name: SessionName,
    selection: InputSelection,
    at: Option<PastPoint>,
) -> Result<HttpResponse, HttpProblem> {
    let session = access.authorize_session(name).await?;
    // The length of the URL limits a list of names. Other responses grow with the system.
    let slot = match selection.names {
        Some(_) => None,
        None => Some(download_slot(access).await?),
    };
    let (system_version, inputs, mut memory) = match at {
        Some(point) => past::inputs(access, session, point, selection).await?,
        None => access.node.reserved_inputs(session, selection).await?,
    };
    access.revalidate().await?;

    let document = InputsResponse { session_id: name, system_version, inputs };
    let encode = move || to_reserved_vec(&document, &mut memory).map(|text| (text, memory));
    let (text, memory) = web::block(encode).await.map_err(|_| NodeError::Stopped)??;
    Ok(reserved_response(access, json_head(), text, memory, slot))
}
