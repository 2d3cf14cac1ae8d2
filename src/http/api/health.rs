//! Liveness, readiness and health of the server.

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
            .named("isLive", Tag::Server, "Whether the server runs")
            .description("A liveness probe. It needs no authentication.")
            .text(200, "text/plain", "It runs")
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
            .named("isReady", Tag::Server, "Whether the server accepts sessions")
            .description("A readiness probe. It needs no authentication.")
            .text(200, "text/plain", "It does")
            .text(503, "text/plain", "It is shutting down, or its lease has expired")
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
            .named("getHealth", Tag::Server, "Whether the server is healthy")
            .description(
                "`degraded` if it cannot persist all sessions, 503 while it is shutting down.",
            )
            .json::<Health>(200, "It accepts sessions")
            .json::<Health>(503, "It is shutting down")
    },
};

pub const HEAD_HEALTH: Endpoint = Endpoint {
    method: Method::HEAD,
    path: "/api/v1/health",
    access: AccessRule::requires(Permission::Metrics),
    handler: |route| route.to(health),
    operation: |operation| {
        operation
            .named("headHealth", Tag::Server, "Whether the server is healthy")
            .description("Only the status code.")
            .response(200, "It accepts sessions")
            .response(503, "It is shutting down")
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
