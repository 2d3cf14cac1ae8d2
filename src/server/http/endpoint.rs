//! The definition of an HTTP endpoint.

use actix_web::Route;
use actix_web::http::Method;

use crate::access::AccessRule;
use crate::openapi::Operation;

/// One HTTP method on one path of the API, with its handler, access rule and OpenAPI description.
/// Define it as a constant beside its handler, and list it in `router.rs`.
pub struct Endpoint {
    pub method: Method,
    /// The path template, in the syntax that actix and OpenAPI share: `/api/v1/sessions/{id}`.
    pub path: &'static str,
    /// The endpoint's access requirements. Enforced by [`Access`](crate::access::Access), and
    /// published as the OpenAPI operation's `security`.
    pub access: AccessRule,
    /// Attaches the handler: `|route| route.to(handler)`.
    pub handler: fn(Route) -> Route,
    /// Builds the OpenAPI operation. Path parameters, security and the problems common to all
    /// requests are already set. An unlisted endpoint needs no name or description.
    pub operation: fn(Operation<'_>) -> Operation<'_>,
}
