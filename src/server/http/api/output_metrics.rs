//! `GET /api/v1/sessions/{id}/metrics`: a session's outputs in the Prometheus text format.

use std::time::Duration;

use actix_web::http::Method;
use actix_web::web::{self, Path};
use actix_web::{HttpRequest, HttpResponse};
use schemars::JsonSchema;
use serde::Deserialize;
use weir_policy::access::Permission;
use weir_protocol::network::outputs::OutputsResponse;
use weir_protocol::problem::ProblemKind;
use weir_session::error::NodeError;
use weir_session::query::{OutputsResult, Unknowns};
use weir_telemetry::output_metrics;

use crate::access::{Access, AccessRule};
use crate::api::download::{download_slot, reserved_response};
use crate::api::monitoring::PROMETHEUS_TEXT;
use crate::api::outputs::output_selection;
use crate::api::settlement::{check_no_feed_gap, check_not_expired, read_current};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::params::{parse_session_name, query};

/// How long a scrape waits for a solution. Prometheus gives up after 10 s by default.
const SOLUTION_WAIT: Duration = Duration::from_secs(2);

#[derive(Deserialize, JsonSchema)]
struct MetricsParams {
    /// Return only these edges and outputs, as in a request for the outputs.
    names: Option<Vec<String>>,
    /// Return only the outputs that have a limit.
    #[serde(default)]
    limited: bool,
}

pub(crate) const GET_OUTPUT_METRICS: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}/metrics",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(get_output_metrics),
    operation: |operation| {
        use ProblemKind::*;
        operation
            .named("getOutputMetrics", Tag::Sessions, "Get the outputs for Prometheus")
            .description(
                "Returns the value, error bound, limits and state of each edge and output. It waits up \
                 to 2 s for a solution. Without one, `weir_session_converged` is 0, and the error \
                 bounds still hold.",
            )
            .query::<MetricsParams>()
            .text(200, "text/plain", "The outputs, in the Prometheus text format")
            .problems(&[UnknownSession, UnknownName, SessionEnded, SolutionNotReady, FeedGap])
            .problems(&[Busy, TooManySessions, InsufficientMemory])
    },
};

async fn get_output_metrics(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let name = parse_session_name(&path)?;
    let selection = query(&request).read(|MetricsParams { names, limited }, findings| {
        output_selection(names, limited, findings)
    })?;
    let session = access.authorize_session(name).await?;

    let (state, _) = read_current(&access, session, None, SOLUTION_WAIT, Unknowns::NONE).await?;
    check_not_expired(&state.status)?;
    check_no_feed_gap(&state.status)?;
    let slot = download_slot(&access).await?;
    let (result, mut memory) = access.node.reserved_outputs(session, selection, None).await?;
    access.revalidate().await?;

    let OutputsResult { system_version, converged, doubtful_inputs, values: outputs, .. } = result;
    let outputs =
        OutputsResponse { session_id: name, system_version, converged, doubtful_inputs, outputs };
    memory.grow(output_metrics::memory_bytes(&outputs))?;
    let render = move || (output_metrics::render(&outputs), memory);
    let (text, memory) = web::block(render).await.map_err(|_| NodeError::Stopped)?;

    let mut head = HttpResponse::Ok();
    head.content_type(PROMETHEUS_TEXT).insert_header(("cache-control", "no-store"));
    Ok(reserved_response(&access, head, text.into_bytes(), memory, slot))
}
