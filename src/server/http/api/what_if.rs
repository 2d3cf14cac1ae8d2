//! `POST /api/v1/sessions/{id}/what-if`: evaluates updates without applying them.
//!
//! The node that receives the request factorizes a snapshot of the system, so the session only
//! makes the copy. A compute slot is held for one chunk of cases at a time, and never while the
//! response waits for its client.

use actix_web::http::Method;
use actix_web::web::{Path, Payload};
use actix_web::{HttpRequest, HttpResponse};
use futures_util::FutureExt;
use weir_policy::access::Permission;
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::request_memory::{Purpose, Reservation};
use weir_protocol::network::outputs::BYTES_PER_OUTPUT;
use weir_protocol::problem::Problem;
use weir_protocol::queries::what_if::{Screening, WhatIfBody, WhatIfLine, WhatIfRequest};
use weir_runtime::tasks::race;

use crate::access::{Access, AccessRule};
use crate::api::cancel::CancelOnDrop;
use crate::api::download::Download;
use crate::api::snapshot_query::{FactorizedSnapshot, document_snapshot_query, query_snapshot};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::negotiation::negotiate;
use crate::request::params::{at_least_param, parse_session_name};
use crate::request::raw::estimate_what_if_bytes;

const NDJSON: &str = "application/x-ndjson";

pub(crate) const WHAT_IF: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/sessions/{id}/what-if",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(what_if),
    operation: |operation| {
        document_snapshot_query(operation)
            .named("whatIf", Tag::Sessions, "Evaluate changes without applying them")
            .description(
                "Evaluates each case as an update of the current version, and streams the results \
                 in order. The session is unchanged. An invalid case is reported in its place. \
                 Screening a DC power flow tells nothing about voltages.",
            )
            .typed_body::<WhatIfBody>("application/json")
            .response(200, "The start, one line per case, and the counts")
            .typed_content::<WhatIfLine>(200, NDJSON)
    },
};

async fn what_if(
    request: HttpRequest,
    path: Path<String>,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &[NDJSON])?;
    let name = parse_session_name(&path)?;
    let access = access.at_least(at_least_param(&request)?);
    let session = access.authorize_session(name).await?;

    let parse = WhatIfRequest::from_json;
    let query = access.decoder.read_query(&request, payload, estimate_what_if_bytes, parse).await?;
    let queue_permit = access.decoder.query_queue_permit()?;
    let run = WhatIfRun::start(&access, name, session, query).await?;
    access.revalidate().await?;

    let (download, body) = Download::new(&access, queue_permit);
    actix_rt::spawn(async move {
        // Sending stops as soon as the caller loses access or disconnects.
        let interrupted = race(access.clone().revoked().map(drop), download.closed());
        race(interrupted, send_lines(run, &access, &download).map(drop)).await;
    });

    Ok(HttpResponse::Ok()
        .content_type(NDJSON)
        .insert_header(("cache-control", "no-store"))
        .insert_header(("x-accel-buffering", "no"))
        .streaming(body))
}

/// Sends the response. Returns `None` if it is incomplete, which makes the body fail.
async fn send_lines(mut run: WhatIfRun, access: &Access, download: &Download) -> Option<()> {
    let started = WhatIfLine::WhatIfStarted(run.screening.started().clone());
    let mut text = WhatIfLine::encode(&[started]);
    while !run.screening.is_ended() {
        download.send_chunk(text).await?;
        (run, text) = run.next_chunk(access, |lines| WhatIfLine::encode(&lines)).await.ok()?;
    }

    // Only the last chunk needs memory while it waits for the client.
    let WhatIfRun { screening, mut memory } = run;
    drop(screening);
    memory.shrink_to(text.len() as u64);
    download.send_chunk(text).await?;
    download.finish().await
}

/// A what-if query with its memory reservation. Dropping one of its futures cancels it.
pub struct WhatIfRun {
    pub screening: Screening,
    pub memory: Reservation,
}

impl WhatIfRun {
    /// Factorizes a snapshot of `session`. The caller holds a position in the queue of queries.
    ///
    /// # Errors
    /// Fails if the request does not fit the system, the system has no solution, or the query
    /// does not fit into the budget.
    pub async fn start(
        access: &Access,
        name: SessionName,
        session: SessionId,
        request: WhatIfRequest,
    ) -> Result<Self, Problem> {
        // Covers the request while it waits for a compute slot.
        let request_memory = access.node.reserve(Purpose::Response, request.memory_bytes)?;
        query_snapshot(access, session, move |snapshot, _cancel| {
            let FactorizedSnapshot { what_if, version, doubtful_inputs, mut memory } = snapshot;
            drop(request_memory);

            // The setup reads all outputs once.
            let network = what_if.network();
            let base_bytes =
                network.memory_bytes() + BYTES_PER_OUTPUT * network.output_count() as u64;
            memory.resize(Screening::setup_bytes(&what_if, &request) + base_bytes)?;

            let screening = Screening::new(what_if, request, name, version, memory.limit_bytes())?
                .with_doubtful_inputs(doubtful_inputs);
            memory.resize(screening.memory_bytes())?;
            Ok(Self { screening, memory })
        })
        .await
    }

    /// Evaluates the next cases, and applies `convert` to their lines, on the blocking pool.
    ///
    /// # Errors
    /// 500 if the solver panics.
    pub async fn next_chunk<T: Send + 'static>(
        mut self,
        access: &Access,
        convert: impl FnOnce(Vec<WhatIfLine>) -> T + Send + 'static,
    ) -> Result<(Self, T), Problem> {
        let cancel_guard = CancelOnDrop::default();
        let cancel = cancel_guard.token();
        let evaluate = move || {
            let lines = self.screening.next_chunk(&cancel)?;
            Ok((self, convert(lines)))
        };
        access.decoder.run_query(async { Ok(evaluate) }).await
    }
}
