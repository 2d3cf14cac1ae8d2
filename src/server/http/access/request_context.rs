//! The ID, trace and caller of one request.

use std::cell::{Cell, OnceCell};
use std::net::IpAddr;
use std::sync::Arc;

use actix_web::HttpRequest;
use actix_web::http::header::HeaderName;
use tokio::sync::Semaphore;
use weir_policy::access::{Caller, Permission};
use weir_policy::ids::SessionName;
use weir_runtime::event::Requester;
use weir_runtime::origin::{Origin, Scope};
use weir_telemetry::{Sampling, Telemetry};

use crate::access::rule::{AccessRule, AccessRules};

pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const MAX_REQUEST_ID_BYTES: usize = 64;

/// Of the requests that can be sent at a high rate, and of the batches of updates within one
/// request, one in this many is traced.
const SAMPLING_INTERVAL: u32 = 100;

/// What is known about a request so far. It is created when the request arrives.
#[derive(Default)]
pub struct RequestContext {
    routed: OnceCell<RoutedRequest>,
    caller: OnceCell<Arc<Caller>>,
    /// The number of batches of updates so far, modulo `SAMPLING_INTERVAL`.
    update_batches: Cell<u32>,
    pub(super) lookups: LookupPermits,
}

/// Maximum number of batches of updates for which one request asks the store at a time.
const MAX_CONCURRENT_LOOKUPS: usize = 64;

/// Limits the sessions and feeds that one request makes the node find, restore or write to at once.
pub(super) struct LookupPermits(pub Semaphore);

impl Default for LookupPermits {
    fn default() -> Self {
        Self(Semaphore::new(MAX_CONCURRENT_LOOKUPS))
    }
}

/// What is known about a request once it has been routed.
pub struct RoutedRequest {
    pub origin: Arc<Origin>,
    pub route: &'static str,
    pub session: Option<SessionName>,
    pub client: Option<IpAddr>,
}

impl RoutedRequest {
    /// Reads the request's ID and trace from its headers, or creates them.
    pub(super) fn new(
        request: &HttpRequest,
        client: Option<IpAddr>,
        telemetry: Option<&Telemetry>,
    ) -> Self {
        let header = |name| request.headers().get(name)?.to_str().ok();
        let request_id = match header(REQUEST_ID).filter(|id| is_valid_id(id)) {
            Some(id) => id.to_owned(),
            None => format!("{:016x}", rand::random::<u64>()),
        };
        let sampling = || AccessRule::find(request).map_or(Sampling::Never, sampling);
        let span = telemetry
            .and_then(|telemetry| telemetry.request_span(|| (header(TRACEPARENT), sampling())));
        Self {
            origin: Arc::new(Origin {
                request_id,
                span,
                thread: Some(std::thread::current().id()),
            }),
            route: request.app_data::<AccessRules>().map_or("unmatched", |rules| rules.path),
            session: request.match_info().get("id").and_then(SessionName::new),
            client,
        }
    }
}

impl RequestContext {
    pub(crate) fn routed(&self) -> Option<&RoutedRequest> {
        self.routed.get()
    }

    pub(super) fn route(&self, create: impl FnOnce() -> RoutedRequest) -> &RoutedRequest {
        self.routed.get_or_init(create)
    }

    pub fn scope(&self) -> Scope {
        Scope {
            tenant: self.caller().map(|caller| caller.tenant.clone()),
            // Without a caller, the name is a stranger's text.
            session: self.caller().and(self.routed()).and_then(|routed| routed.session),
            origin: self.routed().map(|routed| Arc::clone(&routed.origin)),
        }
    }

    pub fn requester(&self) -> Requester {
        let user = self.caller().map(|caller| Arc::clone(&caller.name));
        Requester { user, client: self.routed().and_then(|routed| routed.client) }
    }

    /// Returns the caller, if the request has been authenticated.
    fn caller(&self) -> Option<&Arc<Caller>> {
        self.caller.get()
    }

    pub(super) fn set_caller(&self, caller: &Arc<Caller>) {
        self.caller.get_or_init(|| Arc::clone(caller));
    }

    /// Returns the origin for the request's next batch of updates, unless it is the request's own.
    /// In a traced request, only the first batch and a sample of the others are traced.
    pub(super) fn next_batch_origin(&self) -> Option<Arc<Origin>> {
        let position = self.update_batches.get();
        self.update_batches.set((position + 1) % SAMPLING_INTERVAL);

        let origin = &self.routed()?.origin;
        if origin.span.is_none() || position == 0 {
            return None;
        }
        Some(Arc::new(Origin { span: None, ..Origin::clone(origin) }))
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
