//! `POST /mcp`: the Streamable HTTP transport. It is stateless, so any node can serve any request.

use std::pin::Pin;
use std::sync::Arc;

use actix_web::body::{BodyStream, BoxBody, MessageBody};
use actix_web::dev::{Payload, ServiceRequest, ServiceResponse};
use actix_web::http::Method;
use actix_web::http::header::{ACCEPT, HeaderValue};
use actix_web::middleware::{Next, from_fn};
use actix_web::web::{self, ServiceConfig};
use actix_web::{Error, FromRequest, HttpMessage, ResponseError};
use bytes::Bytes;
use futures_util::stream::poll_fn;
use rmcp::transport::streamable_http_server::session::never::NeverSessionManager;
use rmcp_actix_web::transport::StreamableHttpService;
use weir_http::access::{Access, AccessRule, AccessRules};
use weir_http::api::resource_metadata::{MCP_PATH, add_to_challenge};
use weir_http::error::{HttpProblem, method_not_allowed};
use weir_http::request::body::{self, BodyKind};
use weir_http::request::negotiation::negotiate;
use weir_http::request::raw::estimate_tree_bytes;
use weir_policy::request_memory::Reservation;

use crate::executor::{Executor, ExecutorGuard};
use crate::handler::Handler;

/// The SDK parses a message into a tree of values on the HTTP thread, so it must be much smaller
/// than other bodies.
const MAX_MESSAGE_BYTES: usize = 4 << 20;

/// Each tool has its own permission and rate limiting.
const RULE: AccessRule = AccessRule::AUTHENTICATED.without_rate_limit();

/// The SDK looks for both of these media types in `Accept`, and does not understand wildcards.
const SDK_ACCEPT: HeaderValue = HeaderValue::from_static("application/json, text/event-stream");

pub fn register(config: &mut ServiceConfig) {
    let service = StreamableHttpService::builder()
        .service_factory(Arc::new(|| Ok(Handler::default())))
        .session_manager(Arc::new(NeverSessionManager::default()))
        .stateful_mode(false)
        .max_request_body_bytes(MAX_MESSAGE_BYTES)
        // The server's own middleware has checked the host, with `--allow-host`, and the origin.
        .allowed_hosts(vec![])
        .on_request_fn(|request, extensions| {
            let executor = request.extensions_mut().remove::<Executor>();
            extensions.insert(executor.expect("`admit` has started an executor"));
        })
        .build();
    let rules = AccessRules { path: MCP_PATH, by_method: vec![(Method::POST, RULE)] };
    config.service(service.scope_with_path(MCP_PATH).app_data(rules).wrap(from_fn(admit)));
}

/// Applies the server's access control and body limits, and cancels the request's work when its
/// response is dropped.
async fn admit(
    mut request: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse<BoxBody>, Error> {
    if request.method() != Method::POST {
        return Ok(request.into_response(method_not_allowed("POST")));
    }
    let guard = match prepare(&mut request).await {
        Ok(guard) => guard,
        Err(problem) => {
            let mut response = problem.error_response();
            add_to_challenge(request.request(), &mut response);
            return Ok(request.into_response(response));
        }
    };
    Ok(next.call(request).await?.map_body(|_, body| {
        let mut body = body.boxed();
        let chunks = poll_fn(move |context| {
            let _guard = &guard;
            Pin::new(&mut body).poll_next(context)
        });
        BodyStream::new(chunks).boxed()
    }))
}

async fn prepare(
    request: &mut ServiceRequest,
) -> Result<(ExecutorGuard, Reservation), HttpProblem> {
    let (http, payload) = request.parts_mut();
    let access = Access::extract(http).await?;
    negotiate(http, &["text/event-stream"])?;
    let (_, encoding) = body::content_format(http, &[BodyKind::Json])?;
    let chunks =
        web::Payload::from_request(http, payload).await.expect("this extractor cannot fail");
    let copy = |message: &[u8]| match message.len() {
        ..=MAX_MESSAGE_BYTES => Ok(Bytes::copy_from_slice(message)),
        _ => Err(body::too_large(MAX_MESSAGE_BYTES).with_hint(
            "upload the system with `POST /api/v1/sessions`, and pass its `session_id`",
        )),
    };
    let (message, mut memory) =
        access.decoder.read_and_decode(http, chunks, encoding, |_| 0, copy).await?;
    memory.grow(estimate_tree_bytes(&message))?;
    access.revalidate().await?;
    *payload = Payload::from(message);
    request.headers_mut().insert(ACCEPT, SDK_ACCEPT);
    let (executor, guard) = Executor::start(access);
    request.extensions_mut().insert(executor);
    Ok((guard, memory))
}
