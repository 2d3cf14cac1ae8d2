//! The liveness, readiness and health endpoints.

use actix_web::HttpResponse;
use actix_web::http::Method;
use actix_web::web::Data;

use crate::http::access::{Access, AccessControl, AccessRule};
use crate::http::endpoint::Endpoint;
use crate::http::error::HttpProblem;
use crate::http::openapi::Tag;
use crate::policy::access::Permission;
use crate::protocol::status::Health;

pub const GET_LIVENESS: Endpoint = Endpoint {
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

async fn livez() -> HttpResponse {
    probe_response(true)
}

pub const GET_READINESS: Endpoint = Endpoint {
    method: Method::GET,
    path: "/readyz",
    access: AccessRule::PUBLIC,
    handler: |route| route.to(readyz),
    operation: |operation| {
        operation
            .named("isReady", Tag::Server, "Check readiness")
            .description("A readiness probe. No authentication is required.")
            .text(200, "text/plain", "The server accepts sessions")
            .text(503, "text/plain", "The server is shutting down, or its lease has expired")
    },
};

async fn readyz(control: Data<AccessControl>) -> HttpResponse {
    probe_response(control.is_ready().await)
}

fn probe_response(is_ok: bool) -> HttpResponse {
    let (mut response, text) = match is_ok {
        true => (HttpResponse::Ok(), "yes\n"),
        false => (HttpResponse::ServiceUnavailable(), "no\n"),
    };
    response.content_type("text/plain").insert_header(("cache-control", "no-store")).body(text)
}

pub const GET_HEALTH: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/health",
    access: AccessRule::requires(Permission::Metrics),
    handler: |route| route.to(health),
    operation: |operation| {
        operation
            .named("getHealth", Tag::Server, "Get server health")
            .description(
                "Reports `degraded` if the server cannot persist all sessions. Returns 503 during \
                 shutdown.",
            )
            .json::<Health>(200, "The server accepts sessions")
            .json::<Health>(503, "The server is shutting down")
    },
};

pub const HEAD_HEALTH: Endpoint = Endpoint {
    method: Method::HEAD,
    path: "/api/v1/health",
    access: AccessRule::requires(Permission::Metrics),
    handler: |route| route.to(health),
    operation: |operation| {
        operation
            .named("headHealth", Tag::Server, "Check server health")
            .description("Like `GET /api/v1/health`, but without a response body.")
            .response(200, "The server accepts sessions")
            .response(503, "The server is shutting down")
    },
};

async fn health(access: Access) -> Result<HttpResponse, HttpProblem> {
    access.authorize()?;
    let status = access.node.health().await?;
    let mut response = match status.draining {
        false => HttpResponse::Ok(),
        true => HttpResponse::ServiceUnavailable(),
    };
    Ok(response.insert_header(("cache-control", "no-store")).json(Health::from(status)))
}
