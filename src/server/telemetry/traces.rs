//! Spans, exported with OTLP over HTTP.
//!
//! A span is built when the event that ends it is recorded, from that event's duration. Actors
//! therefore pass around only [`SpanIds`], and need no tracer.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, SystemTime};

use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{
    SpanContext, SpanId, SpanKind, Status, TraceContextExt, TraceFlags, TraceId, TraceState,
};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::resource::EnvResourceDetector;
use opentelemetry_sdk::trace::{SpanData, SpanExporter as _};
use prometheus::IntCounter;
use tokio::sync::Notify;
use weir_runtime::clock::Clock;
use weir_runtime::event::{Event, ServedRequest};
use weir_runtime::measurement::Measurement;
use weir_runtime::origin::{Scope, SpanIds};

use crate::destination::{Delivery, Destination, OutageLog, PostError};
use crate::lock::lock;

/// Maximum number of spans that are queued or being sent.
const MAX_PENDING_SPANS: usize = 4_096;
/// Number of spans that are sent in one request, and without waiting for [`EXPORT_INTERVAL`].
const BATCH_SIZE: usize = 512;
const EXPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Which requests start a trace if their caller has not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sampling {
    Always,
    OneIn(u32),
    Never,
}

/// A request's headers, as far as the propagator needs them.
struct Traceparent<'h>(&'h str);

impl Extractor for Traceparent<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        (name == "traceparent").then_some(self.0)
    }

    fn keys(&self) -> Vec<&str> {
        vec!["traceparent"]
    }
}

/// Returns the IDs of a request's span, unless it is not traced. A valid `traceparent` decides that,
/// and otherwise `sampling` does.
pub(crate) fn request_span(traceparent: Option<&str>, sampling: Sampling) -> Option<SpanIds> {
    let parent = traceparent.map(|header| {
        TraceContextPropagator::new().extract(&Traceparent(header)).span().span_context().clone()
    });

    if let Some(parent) = parent.filter(SpanContext::is_valid) {
        if !parent.is_sampled() {
            return None;
        }
        let trace_id = parent.trace_id().to_bytes();
        let span_id = u64::from_be_bytes(parent.span_id().to_bytes());
        return Some(child_span(SpanIds { trace_id, span_id, parent_id: 0 }));
    }

    let is_sampled = match sampling {
        Sampling::Always => true,
        Sampling::OneIn(count) => rand::random_ratio(1, count),
        Sampling::Never => false,
    };
    // The span ID 0 stands for no span, so its child is the root of a new trace.
    is_sampled.then(|| child_span(SpanIds { trace_id: rand::random(), span_id: 0, parent_id: 0 }))
}

pub(crate) fn child_span(parent: SpanIds) -> SpanIds {
    SpanIds { span_id: rand::random_range(1..=u64::MAX), parent_id: parent.span_id, ..parent }
}

/// The OTLP exporter, before it is started.
pub struct TraceExporter {
    exporter: SpanExporter,
    /// Shared with the exporter's [`Client`].
    failures: Arc<OnceLock<IntCounter>>,
    service_name: Option<String>,
}

impl TraceExporter {
    /// Creates an exporter that posts to `destination`, with the headers in the standard variable
    /// `OTEL_EXPORTER_OTLP_HEADERS`. Without a `service_name`, the service has the name in
    /// `OTEL_RESOURCE_ATTRIBUTES`, or else `weir`.
    ///
    /// # Errors
    /// Describes why the OpenTelemetry library rejects the configuration.
    pub fn new(destination: Destination, service_name: Option<String>) -> Result<Self, String> {
        let endpoint = destination.url().to_string();
        let failures = Arc::default();
        let client =
            Client { destination, outages: Arc::default(), failures: Arc::clone(&failures) };
        let exporter = SpanExporter::builder()
            .with_http()
            .with_endpoint(endpoint)
            .with_http_client(client)
            .build();
        Ok(Self { exporter: exporter.map_err(|error| error.to_string())?, failures, service_name })
    }

    /// Spawns the task that sends spans on the current thread.
    pub(crate) fn start(self, instance: String, clock: &Clock, delivery: Delivery) -> Arc<Traces> {
        let Self { mut exporter, failures, service_name } = self;
        failures.get_or_init(|| delivery.failures.clone());

        // Later attributes replace earlier ones.
        let resource = Resource::builder()
            .with_service_name("weir")
            .with_detector(Box::new(EnvResourceDetector::new()))
            .with_attributes(service_name.map(|name| KeyValue::new("service.name", name)))
            .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
            .with_attribute(KeyValue::new("service.instance.id", instance));
        exporter.set_resource(&resource.build());

        let traces = Arc::new(Traces {
            queue: Mutex::default(),
            pending: AtomicUsize::new(0),
            has_batch: Notify::new(),
            delivery,
        });
        actix_rt::spawn(Arc::clone(&traces).export(exporter, clock.clone()));
        traces
    }
}

pub(crate) struct Traces {
    queue: Mutex<Vec<SpanData>>,
    /// The number of spans that are queued or being sent.
    pending: AtomicUsize,
    has_batch: Notify,
    delivery: Delivery,
}

impl Traces {
    pub(crate) fn observe(&self, event: &Event, scope: &Scope) {
        let Some(span) = to_span(event, scope) else { return };
        let mut queue = lock(&self.queue);
        if self.pending.load(Ordering::Relaxed) >= MAX_PENDING_SPANS {
            self.delivery.dropped.inc();
            return;
        }
        self.pending.fetch_add(1, Ordering::Relaxed);
        queue.push(span);
        if queue.len() == BATCH_SIZE {
            self.wake_sender();
        }
    }

    pub(crate) fn wake_sender(&self) {
        self.has_batch.notify_one();
    }

    pub(crate) fn is_delivered(&self) -> bool {
        self.pending.load(Ordering::Relaxed) == 0
    }

    async fn export(self: Arc<Self>, exporter: SpanExporter, clock: Clock) {
        loop {
            clock.timeout(EXPORT_INTERVAL, self.has_batch.notified()).await;
            let mut spans = std::mem::take(&mut *lock(&self.queue));
            while !spans.is_empty() {
                let count = spans.len().min(BATCH_SIZE);
                if exporter.export(spans.drain(..count).collect()).await.is_err() {
                    self.delivery.dropped.inc_by(count as u64);
                }
                self.pending.fetch_sub(count, Ordering::Relaxed);
            }
        }
    }
}

/// Returns the span that `event` ends, if it is traced.
fn to_span(event: &Event, scope: &Scope) -> Option<SpanData> {
    let mut span = match event {
        Event::RequestServed(request) => request_to_span(request, scope.span()?),
        Event::Measured(Measurement::RelayedRequest { operation, elapsed }) => {
            let ids = scope.span()?;
            new_span(format!("relay {operation}"), SpanKind::Server, ids, *elapsed)
        }
        Event::Measured(Measurement::Solve { method, outcome, elapsed }) => {
            let ids = child_span(scope.span()?);
            let mut span = new_span("solve".to_owned(), SpanKind::Internal, ids, *elapsed);
            span.attributes.push(KeyValue::new("weir.method", method.as_str()));
            span.attributes.push(KeyValue::new("weir.outcome", *outcome));
            span
        }
        Event::Measured(Measurement::TracedUpdateSettled { parent, elapsed }) => {
            new_span("update".to_owned(), SpanKind::Internal, child_span(*parent), *elapsed)
        }
        _ => return None,
    };

    let is_request = span.span_kind == SpanKind::Server;
    let attributes = [
        ("weir.session", scope.session.map(|name| name.to_string())),
        ("weir.tenant", scope.tenant.as_ref().map(|tenant| tenant.as_str().to_owned())),
        ("weir.request_id", scope.request_id().filter(|_| is_request).map(str::to_owned)),
    ];
    let attributes = attributes.into_iter();
    span.attributes.extend(attributes.filter_map(|(key, value)| Some(KeyValue::new(key, value?))));
    Some(span)
}

/// Follows OpenTelemetry's semantic conventions for HTTP servers.
fn request_to_span(request: &ServedRequest, ids: SpanIds) -> SpanData {
    let ServedRequest { method, route, status, problem, elapsed, .. } = *request;
    let mut span = new_span(format!("{method} {route}"), SpanKind::Server, ids, elapsed);
    span.attributes.extend([
        KeyValue::new("http.request.method", method),
        KeyValue::new("http.route", route),
        KeyValue::new("http.response.status_code", i64::from(status)),
    ]);
    span.attributes.extend(problem.map(|problem| KeyValue::new("error.type", problem.code())));
    if status >= 500 {
        span.status = Status::error("");
    }
    span
}

#[allow(clippy::disallowed_methods, reason = "a simulation exports no spans")]
fn new_span(name: String, span_kind: SpanKind, ids: SpanIds, elapsed: Duration) -> SpanData {
    let trace_id = TraceId::from_bytes(ids.trace_id);
    let span_id = SpanId::from(ids.span_id);
    let flags = TraceFlags::SAMPLED;
    let end_time = SystemTime::now();
    SpanData {
        span_context: SpanContext::new(trace_id, span_id, flags, false, TraceState::NONE),
        parent_span_id: SpanId::from(ids.parent_id),
        parent_span_is_remote: span_kind == SpanKind::Server && ids.parent_id != 0,
        span_kind,
        name: name.into(),
        start_time: end_time - elapsed,
        end_time,
        attributes: vec![],
        dropped_attributes_count: 0,
        events: Default::default(),
        links: Default::default(),
        status: Status::Unset,
        instrumentation_scope: InstrumentationScope::builder("weir").build(),
    }
}

/// Lets the exporter use the HTTP client that the server already has. The exporter calls it once per
/// attempt, and decides from the status and `Retry-After` whether and when to retry.
#[derive(Debug, Clone)]
struct Client {
    destination: Destination,
    outages: Arc<Mutex<OutageLog>>,
    /// Counts the failed attempts. The metrics exist only once the exporter is started.
    failures: Arc<OnceLock<IntCounter>>,
}

#[async_trait::async_trait]
impl HttpClient for Client {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let Self { destination, outages, .. } = self.clone();
        // The trait requires a future that is `Send`, which a task's handle is.
        let posted = actix_rt::spawn(async move {
            let headers =
                request.headers().iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
            let result = destination.post(headers, request.body().clone()).await;
            lock(&outages).record("spans", &destination, &result);
            result
        });
        let Err(error) = posted.await? else { return Ok(Response::new(Bytes::new())) };

        if let Some(failures) = self.failures.get() {
            failures.inc();
        }
        match error {
            PostError::NoResponse(_) => Err(error.into()),
            PostError::Rejected { status, retry_after } => {
                let mut response = Response::builder().status(status.as_u16());
                if let Some(delay) = retry_after {
                    response = response.header("retry-after", delay.as_bytes());
                }
                Ok(response.body(Bytes::new())?)
            }
        }
    }
}
