//! The liveness and health endpoints.

use actix_web::http::Method;
use actix_web::web::Data;
use actix_web::{HttpRequest, HttpResponse};
use weir_policy::access::Permission;
use weir_protocol::status::{Health, HealthStatus};

use crate::access::{Access, AccessControl, AccessRule};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::{Operation, Tag};

pub(crate) const GET_LIVENESS: Endpoint = Endpoint {
    method: Method::GET,
    path: "/livez",
    access: AccessRule::PUBLIC,
    handler: |route| route.to(livez),
    operation: |operation| {
        operation
            .named("isLive", Tag::Server, "Check liveness")
            .description("A liveness probe. No authentication is required.")
            .text(200, "text/plain", "The server is running")
    },
};

pub(crate) async fn livez() -> HttpResponse {
    HttpResponse::Ok()
        .content_type("text/plain")
        .insert_header(("cache-control", "no-store"))
        .body("yes\n")
}

const READY: &str = "The server accepts sessions";
const NOT_READY: &str = "The server is starting or shutting down, or its lease has expired";

pub(crate) const GET_HEALTH: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/health",
    access: AccessRule::requires(Permission::Metrics).or_anonymous(),
    handler: |route| route.to(health),
    operation: |operation| {
        describe_get(operation).named("getHealth", Tag::Server, "Get server health").description(
            "A readiness probe for load balancers. Without a credential, the response has only \
             `status`, and no rate limit applies. `GET /health` is an alias, and both paths also \
             accept `HEAD`.",
        )
    },
};

pub(crate) const HEAD_HEALTH: Endpoint = Endpoint {
    method: Method::HEAD,
    operation: |operation| operation.response(200, READY).response(503, NOT_READY),
    ..GET_HEALTH
};

/// The path at which load balancers conventionally look for a health check.
pub(crate) const GET_ROOT_HEALTH: Endpoint =
    Endpoint { path: "/health", operation: describe_get, ..GET_HEALTH };

pub(crate) const HEAD_ROOT_HEALTH: Endpoint = Endpoint { path: "/health", ..HEAD_HEALTH };

fn describe_get(operation: Operation<'_>) -> Operation<'_> {
    operation.json::<Health>(200, READY).json::<Health>(503, NOT_READY)
}

async fn health(
    request: HttpRequest,
    control: Data<AccessControl>,
) -> Result<HttpResponse, HttpProblem> {
    if control.is_restoring() {
        return Ok(respond(&Health { status: HealthStatus::Restoring, version: None, node: None }));
    }
    let health = match Access::optional(&request, &control).await? {
        Some(access) => {
            access.authorize()?;
            control.health(&access.node).await?
        }
        None => control.public_health().await?,
    };
    Ok(respond(&health))
}

pub(crate) fn respond(health: &Health) -> HttpResponse {
    let mut response = match health.status {
        HealthStatus::Ok | HealthStatus::Degraded => HttpResponse::Ok(),
        HealthStatus::LeaseExpired
        | HealthStatus::WaitingForStore
        | HealthStatus::Restoring
        | HealthStatus::Draining => HttpResponse::ServiceUnavailable(),
    };
    response.insert_header(("cache-control", "no-store")).json(health)
}
