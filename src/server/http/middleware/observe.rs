//! Records an event for every request, and sends its ID in the response header `X-Request-Id`.

use std::rc::Rc;

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::http::header::{
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, CONTENT_TYPE, HeaderValue,
};
use actix_web::http::{Method, StatusCode};
use actix_web::middleware::Next;
use actix_web::web::Data;
use actix_web::{Error, HttpMessage};
use weir_protocol::problem::ProblemKind;
use weir_runtime::event::{Event, ServedRequest};
use weir_runtime::measurement::Measurement;
use weir_runtime::moment::Moment;

use crate::access::{AccessControl, REQUEST_ID, RequestContext};
use crate::state::AppState;

/// The status that nginx introduced for a request whose client disconnects before the response.
const CLIENT_CLOSED_REQUEST: u16 = 499;

pub(crate) async fn observe_request<B: MessageBody>(
    (state, control): (Data<AppState>, Data<AccessControl>),
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<B>, Error> {
    let mut observed = Observed {
        context: Rc::default(),
        method: method_name(request.method()),
        started: state.clock.now(),
        status: CLIENT_CLOSED_REQUEST,
        problem: None,
        opens_stream: false,
        state,
        control,
    };
    request.extensions_mut().insert(Rc::clone(&observed.context));
    let mut response = next.call(request).await?;
    observed.status = response.status().as_u16();
    observed.opens_stream = opens_stream(&response);
    observed.problem = response.response().extensions().get().copied();
    let origin = &observed.control.route(response.request(), &observed.context).origin;
    let id = HeaderValue::from_str(&origin.request_id).expect("a request ID is ASCII");
    response.headers_mut().insert(REQUEST_ID, id);
    // The CORS middleware has exposed only the headers that it saw.
    if response.headers().contains_key(ACCESS_CONTROL_ALLOW_ORIGIN) {
        response.headers_mut().append(ACCESS_CONTROL_EXPOSE_HEADERS, REQUEST_ID.into());
    }
    Ok(response)
}

/// Records a request when it is dropped, which also happens if the client disconnects.
struct Observed {
    state: Data<AppState>,
    control: Data<AccessControl>,
    context: Rc<RequestContext>,
    method: &'static str,
    started: Moment,
    status: u16,
    problem: Option<ProblemKind>,
    /// Whether the response is a stream of frames or acknowledgements, or a WebSocket.
    opens_stream: bool,
}

impl Drop for Observed {
    fn drop(&mut self) {
        let Self { method, status, problem, opens_stream, .. } = *self;
        let Some(route) = self.context.routed().map(|routed| routed.route) else { return };
        let elapsed = self.state.clock.now().since(self.started);
        let requester = self.context.requester();
        let scope = self.context.scope();
        if opens_stream {
            self.control.record(&scope, Event::Measured(Measurement::StreamOpened { elapsed }));
        }
        let served = ServedRequest { method, route, status, problem, elapsed, requester };
        self.control.record(&scope, Event::RequestServed(Box::new(served)));
    }
}

/// Maps a method to one of a fixed set of names, because it becomes a metric's label.
fn method_name(method: &Method) -> &'static str {
    let known = ["POST", "GET", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS"];
    known.into_iter().find(|name| *name == method.as_str()).unwrap_or("_OTHER")
}

fn opens_stream<B>(response: &ServiceResponse<B>) -> bool {
    let media_type = response.headers().get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    response.status() == StatusCode::SWITCHING_PROTOCOLS
        || media_type.starts_with(b"application/x-ndjson")
        || media_type.starts_with(b"text/event-stream")
}
