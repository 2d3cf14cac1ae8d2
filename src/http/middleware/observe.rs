//! Records an event for every request, and sends its ID in the response header `X-Request-Id`.

use actix_web::Error;
use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{CONTENT_TYPE, HeaderValue};
use actix_web::http::{Method, StatusCode};
use actix_web::middleware::Next;
use actix_web::web::Data;

use crate::http::access::{AccessControl, AccessRules, REQUEST_ID};
use crate::http::state::AppState;
use crate::ids::SessionName;
use crate::protocol::problem::ProblemKind;
use crate::runtime::event::{Event, ServedRequest};
use crate::runtime::origin::Scope;

pub async fn observe_request<B: MessageBody>(
    (state, control): (Data<AppState>, Data<AccessControl>),
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<B>, Error> {
    let started = state.clock.now();
    let mut response = next.call(request).await?;
    let (request, status) = (response.request(), response.status());
    let context = control.request_context(request);
    let (caller, problem) = (context.caller(), response.response().extensions().get().copied());
    let problem: Option<ProblemKind> = problem;
    let served = ServedRequest {
        method: method_name(request.method()),
        route: request.app_data::<AccessRules>().map_or("unmatched", |rules| rules.path),
        status: status.as_u16(),
        problem,
        elapsed: state.clock.now().since(started),
        opens_stream: opens_stream(&response),
        user: caller.map(|caller| caller.name.clone()),
        client: control.client_address(request),
    };
    let scope = Scope {
        tenant: caller.map(|caller| caller.tenant.clone()),
        // Without a caller, the name is a stranger's text.
        session: caller.and_then(|_| SessionName::new(request.match_info().get("id")?)),
        origin: Some(context.origin.clone()),
    };
    control.record(&scope, Event::RequestServed(Box::new(served)));
    let id = HeaderValue::from_str(&context.origin.request_id).expect("a request ID is ASCII");
    response.headers_mut().insert(REQUEST_ID, id);
    Ok(response)
}

/// Maps a method to one of a fixed set of names, because it becomes a metric's label.
fn method_name(method: &Method) -> &'static str {
    let known = ["POST", "GET", "PUT", "DELETE", "HEAD", "OPTIONS"];
    known.into_iter().find(|name| *name == method.as_str()).unwrap_or("_OTHER")
}

fn opens_stream<B>(response: &ServiceResponse<B>) -> bool {
    let media_type = response.headers().get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    response.status() == StatusCode::SWITCHING_PROTOCOLS
        || media_type.starts_with(b"application/x-ndjson")
        || media_type.starts_with(b"text/event-stream")
}
