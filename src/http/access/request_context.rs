//! The ID, trace and caller of one request.

use std::cell::{Cell, OnceCell};
use std::sync::Arc;

use actix_web::HttpRequest;
use actix_web::http::header::HeaderName;

use crate::http::access::rule::AccessRule;
use crate::policy::access::{Caller, Permission};
use crate::runtime::origin::Origin;
use crate::telemetry::{Sampling, Telemetry};

pub const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const MAX_REQUEST_ID_BYTES: usize = 64;

/// Of the requests that can be sent at a high rate, and of the batches of updates within one
/// request, one in this many is traced.
const SAMPLING_INTERVAL: u32 = 100;

pub struct RequestContext {
    pub origin: Arc<Origin>,
    caller: OnceCell<Arc<Caller>>,
    update_batches: Cell<u32>,
}

impl RequestContext {
    /// Reads the request's ID and trace from its headers, or creates them. Call this after routing.
    pub(super) fn new(request: &HttpRequest, telemetry: Option<&Telemetry>) -> Self {
        let header = |name| request.headers().get(name)?.to_str().ok();
        let request_id = match header(REQUEST_ID).filter(|id| is_valid_id(id)) {
            Some(id) => id.to_owned(),
            None => format!("{:016x}", rand::random::<u64>()),
        };
        let sampling = || AccessRule::find(request).map_or(Sampling::Never, sampling);
        let span = telemetry.and_then(|it| it.request_span(|| (header(TRACEPARENT), sampling())));
        let origin = Arc::new(Origin { request_id, span });
        Self { origin, caller: OnceCell::new(), update_batches: Cell::new(0) }
    }

    /// Returns the caller, if the request has been authenticated.
    pub fn caller(&self) -> Option<&Arc<Caller>> {
        self.caller.get()
    }

    pub(super) fn set_caller(&self, caller: &Arc<Caller>) {
        self.caller.get_or_init(|| Arc::clone(caller));
    }

    /// Returns the origin for the request's next batch of updates. In a traced request, the first
    /// batch and a sample of the others are traced.
    pub(super) fn next_batch_origin(&self) -> Arc<Origin> {
        let number =
            self.update_batches.replace((self.update_batches.get() + 1) % SAMPLING_INTERVAL);
        match self.origin.span.is_some() && number > 0 {
            true => Arc::new(Origin { span: None, request_id: self.origin.request_id.clone() }),
            false => Arc::clone(&self.origin),
        }
    }
}

fn is_valid_id(id: &str) -> bool {
    (1..=MAX_REQUEST_ID_BYTES).contains(&id.len())
        && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

fn sampling(rule: AccessRule) -> Sampling {
    match rule {
        AccessRule { is_authenticated: false, .. }
        | AccessRule { permission: Some(Permission::Metrics), .. } => Sampling::Never,
        AccessRule { is_rate_limited: false, .. } => Sampling::OneIn(SAMPLING_INTERVAL),
        AccessRule { .. } => Sampling::Always,
    }
}
