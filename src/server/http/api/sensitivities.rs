//! `POST /api/v1/sessions/{id}/sensitivities`: the derivatives of one output, from a transposed
//! solve on a snapshot of the system.

use actix_web::http::Method;
use actix_web::web::{Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use weir_policy::access::Permission;
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::request_memory::Reservation;
use weir_protocol::json::to_reserved_vec;
use weir_protocol::parse::decoded_bytes;
use weir_protocol::problem::Problem;
use weir_protocol::queries::sensitivities::{SensitivitiesRequest, SensitivitiesResponse};

use crate::access::{Access, AccessRule};
use crate::api::download::{json_head, reserved_response};
use crate::api::snapshot_query::{FactorizedSnapshot, document_snapshot_query, query_snapshot};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::negotiation::negotiate;
use crate::request::params::{at_least_param, parse_session_name};

pub(crate) const GET_SENSITIVITIES: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/sessions/{id}/sensitivities",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(sensitivities),
    operation: |operation| {
        document_snapshot_query(operation)
            .named("getSensitivities", Tag::Sessions, "Find what an output depends on")
            .description(
                "Returns the largest derivatives of an edge's flow or of an output with respect to \
                 `b`, and to the edges or the entries of `A`. The session is unchanged.",
            )
            .typed_body::<SensitivitiesRequest>("application/json")
            .json::<SensitivitiesResponse>(200, "The derivatives")
    },
};

async fn sensitivities(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    let name = parse_session_name(&path)?;
    let access = access.at_least(at_least_param(&request)?);
    let session = access.authorize_session(name).await?;

    let estimate_bytes = decoded_bytes::<SensitivitiesRequest>;
    let parse = SensitivitiesRequest::from_json;
    let query = access.decoder.read_query(&request, payload, estimate_bytes, parse).await?;
    let queue_permit = access.decoder.query_queue_permit()?;

    let encode = |response, mut memory| Ok((to_reserved_vec(&response, &mut memory)?, memory));
    let (body, memory) = compute_sensitivities(&access, name, session, query, encode).await?;
    access.revalidate().await?;
    Ok(reserved_response(&access, json_head(), body, memory, queue_permit))
}

/// Computes the sensitivities, and applies `convert` to them, on the blocking pool. The caller
/// holds a position in the queue of queries.
///
/// # Errors
/// Fails if the output is unknown or the system has no solution.
pub async fn compute_sensitivities<T: Send + 'static>(
    access: &Access,
    name: SessionName,
    session: SessionId,
    request: SensitivitiesRequest,
    convert: fn(SensitivitiesResponse, Reservation) -> Result<T, Problem>,
) -> Result<T, Problem> {
    query_snapshot(access, session, move |snapshot, cancel| {
        let FactorizedSnapshot { what_if, version, doubtful_inputs, mut memory } = snapshot;
        memory.grow(request.memory_bytes(what_if.network()))?;
        convert(request.evaluate(&what_if, name, version, doubtful_inputs, cancel)?, memory)
    })
    .await
}
