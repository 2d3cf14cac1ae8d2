//! Cross-origin resource sharing (CORS) and protection against cross-site request forgery.

use actix_cors::Cors;
use actix_web::body::{EitherBody, MessageBody};
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::Method;
use actix_web::http::header::UPGRADE;
use actix_web::middleware::Next;
use actix_web::web::Data;
use actix_web::{Error, ResponseError};

use crate::access::origins::{AllowedOrigins, request_authority};
use crate::error::HttpProblem;

/// Returns the middleware that handles preflight requests and adds the CORS headers.
pub(crate) fn cors(origins: &AllowedOrigins) -> Cors {
    let origins = origins.clone();
    Cors::default()
        .allowed_origin_fn(move |origin, head| origins.allows(origin, request_authority(head)))
        .allowed_methods(["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"])
        .allow_any_header()
        .expose_any_header()
        .supports_credentials()
        .max_age(3_600)
}

/// Middleware that rejects writes and WebSocket upgrades from disallowed origins. Browsers submit
/// forms and open WebSockets without a preflight request, so the headers of [`cors`] alone do not
/// stop them. Without authentication, `Access` rejects their reads too.
pub(crate) async fn reject_cross_origin_writes<B: MessageBody + 'static>(
    origins: Data<AllowedOrigins>,
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<EitherBody<B>>, Error> {
    let is_read_only = [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method())
        && !request.headers().contains_key(UPGRADE);
    if !is_read_only && let Err(problem) = origins.check(request.head()) {
        let response = HttpProblem::from(problem).error_response();
        return Ok(request.into_response(response).map_into_right_body());
    }
    Ok(next.call(request).await?.map_into_left_body())
}
