//! `POST /api/v1/entries`: selected entries of the solution of an uploaded system or a live
//! session, each with its error bound and the method used. No session is created.

use actix_web::http::Method;
use actix_web::web::Payload;
use actix_web::{HttpRequest, HttpResponse};
use serde_json::json;
use weir_policy::access::Permission;
use weir_policy::durability::epoch_of;
use weir_policy::ids::SessionId;
use weir_policy::request_memory::Purpose;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::queries::entries::{
    ComputedEntries, EntriesBody, EntriesOptions, EntriesResponse, EntriesSource, EntriesUpload,
    EntrySelection, PreparedEntries, SessionEntriesRequest, compute, to_json,
};
use weir_protocol::solve::upload::SystemUpload;
use weir_runtime::clock::Clock;
use weir_session::error::NodeError;
use weir_session::query::{EntriesQuery, EntriesResult};
use weir_solver::advanced::Diagnosis;
use weir_solver::advanced::entries::{BoundKind, EntryOutcome, EntrySolveError};
use weir_solver::{CancelToken, Id};

use crate::access::{Access, AccessRule};
use crate::api::cancel::CancelOnDrop;
use crate::api::download::{json_head, reserved_response};
use crate::api::settlement::{NO_SOLUTION, WaitParams, query_solved, wait_for_feeds};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::decoder::EntriesJob;
use crate::request::negotiation::negotiate;
use crate::request::params::params;

pub(crate) const GET_ENTRIES: Endpoint = Endpoint {
    method: Method::POST,
    path: "/api/v1/entries",
    access: AccessRule::requires(Permission::Read),
    handler: |route| route.to(entries),
    operation: |operation| {
        use ProblemKind::*;
        let matrix = SystemUpload::EXAMPLE_MATRIX;
        let parts =
            json!({ "matrix": matrix, "vector": "1\n2\n3\n", "options": { "entries": [1] } });
        operation
            .named("getEntries", Tag::Entries, "Compute selected entries")
            .description(
                "Returns selected entries of the solution of an uploaded system or a live \
                 session, each with its error bound and the work needed to compute it. If a \
                 session is not solved, and the entries cannot be proven to have the requested \
                 accuracy, the request waits and fails like one for the solution.",
            )
            .query::<WaitParams>()
            .typed_body::<EntriesBody>("application/json")
            .body_example("application/json", EntriesBody::example())
            .typed_body::<EntriesUpload>("multipart/form-data")
            .body_example("multipart/form-data", parts)
            .json::<EntriesResponse>(200, "The requested entries")
            .problems(&[UnknownSession, UnknownName, NotLive, TooManyUpdates, TooManySessions])
            .problems(&[InsufficientMemory, InvalidSystem])
            .problems(NO_SOLUTION)
    },
};

/// Handles a request for selected entries of the solution `x`, of either a live session or an
/// uploaded system. The computation is cancelled if the client disconnects.
async fn entries(
    request: HttpRequest,
    payload: Payload,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    negotiate(&request, &["application/json"])?;
    access.authorize()?;
    let wait: WaitParams = params(&request)?;
    let access = access.at_least(wait.at_least);
    let query = access.decoder.read_entries(&request, payload).await?;
    access.revalidate().await?;

    let document = match query {
        EntriesJob::Session(query) => query_session(&access, query, &wait).await?,
        EntriesJob::System(query) => {
            access.node.require(Permission::Solve)?;
            let cancel_guard = CancelOnDrop::default();
            let clock = access.clock.clone();
            let cancel = cancel_guard.token();
            let compute = move |prepared, method_budget_bytes| {
                compute_entries(prepared, method_budget_bytes, &clock, &cancel)
                    .map_err(entries_problem)
            };
            access.decoder.run_entries_job(query, compute).await?
        }
    };

    let memory = access.node.reserve(Purpose::Response, document.len() as u64)?;
    Ok(reserved_response(&access, json_head(), document, memory, ()))
}

/// Asks a live session for selected entries of its solution `x`, and returns the JSON response
/// body.
async fn query_session(
    access: &Access,
    query: SessionEntriesRequest,
    wait: &WaitParams,
) -> Result<Vec<u8>, HttpProblem> {
    let SessionEntriesRequest { session, selection } = query;
    let internal_id = access.node.resolve(Permission::Read, session).await?;
    let read = async || read_entries(access, internal_id, selection.clone()).await;
    let caught_up = wait_for_feeds(access, internal_id, wait).await?;
    let mut computed = read().await?;
    // A later epoch may still have to replay the feeds.
    let has_restarted =
        caught_up.is_some_and(|version| epoch_of(version.0) != epoch_of(computed.system_version.0));
    let needs_checks = has_restarted || computed.missed_feed_updates || !is_accurate(&computed);
    if needs_checks && wait.timeout().is_some() {
        computed = query_solved(access, internal_id, wait, read, is_accurate).await?;
    }

    let EntriesResult {
        system_version,
        unknowns,
        nonzeros,
        converged,
        missed_feed_updates,
        doubtful_inputs,
        entries,
        touched_entries,
        elapsed,
        labels: _,
    } = computed;
    Ok(to_json(&ComputedEntries {
        unknowns,
        nonzeros,
        options: selection.options.solver,
        source: EntriesSource::Session {
            session,
            system_version,
            converged,
            missed_feed_updates,
            doubtful_inputs,
        },
        entries,
        touched_entries,
        elapsed,
        warnings: selection.warnings,
    }))
}

/// Reads the selected entries from the session's current state.
async fn read_entries(
    access: &Access,
    session: SessionId,
    mut selection: EntrySelection,
) -> Result<EntriesResult, HttpProblem> {
    let options = selection.options;
    let ids = std::mem::take(&mut selection.entries);

    // An update can move a label between its lookup and the query.
    let result = loop {
        let indices = access.node.indices(session, &ids).await?;
        let entries = Vec::from_iter(indices.into_iter().map(|index| index as usize));
        selection.entries = entries.iter().copied().map(Id::Index).collect();
        let result = access.node.query(session, EntriesQuery { entries, options }).await;
        if !result.as_ref().is_ok_and(|computed| has_label_moved(&ids, computed)) {
            break result;
        }
    };

    if let Err(NodeError::OutOfRange { unknowns }) = result {
        selection.check(unknowns)?;
        let detail = "the session rejected a valid index as out of range; please report this bug";
        return Err(Problem::new(ProblemKind::Internal, detail).into());
    }
    Ok(result?)
}

/// Returns whether the entries are those of a solution, or are proven to have the requested accuracy.
fn is_accurate(computed: &EntriesResult) -> bool {
    computed.converged
        || computed.entries.iter().all(|(entry, _)| {
            entry.outcome == EntryOutcome::Reached
                && matches!(entry.kind, BoundKind::Proven | BoundKind::Probabilistic)
        })
}

/// Returns whether a label among `ids` no longer names the entry that was computed for it.
fn has_label_moved(ids: &[Id], computed: &EntriesResult) -> bool {
    let label = |place: usize| computed.labels.as_ref().map(|labels| &labels[place]);
    ids.iter()
        .enumerate()
        .any(|(place, id)| matches!(id, Id::Name(name) if Some(name) != label(place)))
}

fn compute_entries(
    prepared: PreparedEntries,
    method_budget_bytes: u64,
    clock: &Clock,
    cancel: &CancelToken,
) -> Result<Vec<u8>, EntrySolveError> {
    let PreparedEntries { system, entries, mut options, warnings } = prepared;
    let EntriesOptions { solver, .. } = &mut options;
    solver.max_memory_bytes = solver.max_memory_bytes.min(method_budget_bytes);
    let started = clock.now();
    let elapsed = || clock.now().since(started);
    let should_continue = || !cancel.is_cancelled();
    let mut result = compute(system, &entries, &options, &elapsed, &should_continue)?;
    result.warnings = warnings;
    Ok(to_json(&result))
}

fn entries_problem(cause: EntrySolveError) -> Problem {
    match cause {
        EntrySolveError::Rejected(rejection) => rejection.into(),
        EntrySolveError::Stopped(ref reason) => {
            let error = weir_solver::Error::from(Diagnosis::Stopped(reason.clone()));
            let endpoint = "`POST /api/v1/solve-stream` lets you set `method`, `preconditioner` \
                            and `max_iterations`";
            let hint = match error.hint() {
                Some(hint) => format!("{hint}; {endpoint}"),
                None => endpoint.to_owned(),
            };
            Problem::new(ProblemKind::from_solver_error(&error), cause.to_string()).with_hint(hint)
        }
        // Unreachable: indices and options were validated during parsing.
        EntrySolveError::Entry(cause) => Problem::new(ProblemKind::Internal, cause.to_string())
            .with_hint("please report this bug"),
    }
}
