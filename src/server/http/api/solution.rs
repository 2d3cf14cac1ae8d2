//! `GET /api/v1/sessions/{id}/solution`: all or selected entries of `x`, as JSON or binary.

use std::pin::pin;
use std::sync::Arc;

use actix_web::body::SizedStream;
use actix_web::http::Method;
use actix_web::web::Path;
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use weir_policy::access::Permission;
use weir_policy::request_memory::{MemoryError, Purpose, UNCHARGED_BYTES};
use weir_protocol::history::PointParam;
use weir_protocol::json::{FieldError, FieldErrors, to_reserved_vec, write_f64};
use weir_protocol::parse::{Findings, Query, describe_string};
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::solve::solution::{Residual, SolutionResponse};
use weir_protocol::values::id::parse_id;
use weir_session::query::{ReadResult, Unknowns};
use weir_solver::{Accuracy, Id};

use crate::access::{Access, AccessRule};
use crate::api::download::{reserved_response, reserved_stream};
use crate::api::history::{past, past_point};
use crate::api::settlement::{
    NO_SOLUTION, WaitParams, check_not_expired, check_solved, wait_for_solution,
};
use crate::endpoint::Endpoint;
use crate::error::HttpProblem;
use crate::openapi::Tag;
use crate::request::negotiation::negotiate;
use crate::request::params::{decode_name, parse_session_name, query, split_names};

/// Number of entries of `x` per chunk of a streamed solution response: 64 KiB in binary, about 150
/// KiB in JSON.
const ENTRIES_PER_CHUNK: usize = 8_192;
/// Memory for the JSON text of one entry of `x`, with its comma.
const JSON_BYTES_PER_ENTRY: usize = 25;
/// Maximum number of entries of `x` that one solution request may select with `indices`.
const MAX_INDICES: usize = 10_000;

/// All parameters. The two lists are parsed separately, but an error can suggest only what is here.
#[derive(Debug, Deserialize, JsonSchema)]
struct SolutionParams {
    at: Option<PointParam>,
    #[serde(flatten)]
    wait: WaitParams,
    #[serde(rename = "indices")]
    _indices: Option<String>,
    #[serde(rename = "labels")]
    _labels: Option<String>,
}

#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct PastParams {
    /// Read this past version, or the state at this time, from the session's history.
    at: Option<PointParam>,
}

pub(crate) const GET_SOLUTION: Endpoint = Endpoint {
    method: Method::GET,
    path: "/api/v1/sessions/{id}/solution",
    access: AccessRule::requires(Permission::Read).without_rate_limit(),
    handler: |route| route.to(solution),
    operation: |operation| {
        use ProblemKind::*;
        let labels = json!({
            "in": "query", "name": "labels", "schema": { "type": "string" },
            "description": "Like `indices`, but every item is a label, even if it is a number.",
        });
        let indices = json!({
            "in": "query", "name": "indices", "style": "form", "explode": false,
            "description": format!("Return only these entries: up to {MAX_INDICES} comma-separated, zero-based \
                 indices or labels."),
            "schema": { "type": "array", "items": { "type": "string" }, "minItems": 1 },
        });
        let binary = json!({
            "type": "string", "format": "binary",
            "description": "Little-endian 64-bit floats, or empty if there is no `x`. The other fields of \
                 the JSON response are sent as headers: `weir-settled`, `weir-settled-version`, \
                 `weir-residual-norm` and so on.",
        });
        let version = json!({ "type": "integer", "format": "int64", "minimum": 0 });
        operation
            .named("getSolution", Tag::Sessions, "Get the solution")
            .description(
                "Waits until the updates that preceded the request are solved, and returns `x` \
                 with its residual. Fails if the system has no solution, or is not solved in time. \
                 With `settled=0`, returns the current iterate instead.",
            )
            .query::<WaitParams>()
            .query::<PastParams>()
            .parameter(indices)
            .parameter(labels)
            .json::<SolutionResponse>(200, "The solution")
            .content(200, "application/octet-stream", binary)
            .header(
                200,
                "weir-settled",
                "Whether the solution is settled.",
                json!({ "type": "boolean" }),
            )
            .header(200, "weir-system-version", "The version of the system.", version)
            .problems(&[InvalidQuery, UnknownSession, UnknownIndex, UnknownName])
            .problems(&[NotAcceptable, TooManySessions, InsufficientMemory, NotInHistory, Busy])
            .problems(NO_SOLUTION)
    },
};

async fn solution(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let format = negotiate(&request, &["application/json", "application/octet-stream"])?;
    let name = parse_session_name(&path)?;
    let mut query = query(&request);
    let lists = query.split_off(&["indices", "labels"]);
    let (wait, at, ids) = query.read(|SolutionParams { at, wait, .. }, findings| {
        Some((wait, past_point(at, "at", findings), parse_ids(lists, findings)))
    })?;

    let unknowns = Unknowns { ids, with_labels: format == "application/json" };
    let read = async {
        let session = access.authorize_session(name).await?;
        Ok(match at {
            Some(point) => {
                Box::pin(past::solution(&access, session, point, unknowns.clone())).await?
            }
            None => wait_for_solution(&access, session, &wait, &unknowns).await?,
        })
    };
    let (result, is_settled) = access.charge_if_unknown(name, pin!(read)).await?;
    access.revalidate().await?;

    check_not_expired(&result.status)?;
    let x = result.state.as_ref().map(|state| Arc::clone(&state.x));
    check_indices(result.indices.as_deref().unwrap_or_default(), result.status.unknowns)?;
    if wait.requires_solution() {
        check_solved(&result.status, is_settled)?;
    }

    let response = response_with_headers(&result, is_settled);
    if format == "application/octet-stream" {
        return Ok(binary_response(&access, response, x)?);
    }
    Ok(json_with_x(&access, response, &document(&result, is_settled), x)?)
}

/// Starts a response with the `weir-*` headers that describe the solution.
fn response_with_headers(result: &ReadResult, is_settled: bool) -> HttpResponseBuilder {
    let ReadResult { status, state, .. } = result;
    let mut response = HttpResponse::Ok();
    response
        .insert_header(("cache-control", "no-store, no-transform"))
        .insert_header(("vary", "Accept"))
        .insert_header(("weir-settled", is_settled.to_string()))
        .insert_header(("weir-system-version", status.system_version.0.to_string()))
        .insert_header(("weir-iteration", status.iteration.to_string()));

    if status.missed_feed_updates {
        response.insert_header(("weir-missed-feed-updates", "true"));
    }
    if status.doubtful_inputs > 0 {
        response.insert_header(("weir-doubtful-inputs", status.doubtful_inputs.to_string()));
    }
    if let Some(version) = status.settled_version {
        response.insert_header(("weir-settled-version", version.0.to_string()));
    }
    if let Some(reason) = status.end_reason {
        response.insert_header(("weir-end-reason", reason.as_str()));
    }

    if let Some(state) = state {
        response
            .insert_header(("weir-residual-norm", state.residual_norm.to_string()))
            .insert_header(("weir-relative-residual", state.relative_residual.to_string()))
            .insert_header(("weir-converged", state.converged.to_string()));
        if state.residual_is_bound {
            response.insert_header(("weir-residual-is-bound", "true"));
        }
        if let Some(accuracy) = &state.accuracy {
            let Accuracy {
                error_bound,
                accuracy_warning,
                rounding_limited,
                undetermined,
                undetermined_omitted,
            } = accuracy;
            if let Some(certainty) = accuracy_warning {
                response.insert_header(("weir-accuracy-warning", certainty.as_str()));
            }
            if *rounding_limited {
                response.insert_header(("weir-rounding-limited", "true"));
            }
            let undetermined_count = undetermined.len() + undetermined_omitted;
            response
                .insert_header(("weir-error-bound", error_bound.absolute.to_string()))
                .insert_header(("weir-error-bound-kind", error_bound.kind.as_str()))
                .insert_header(("weir-undetermined", undetermined_count.to_string()));
        }
    }
    response
}

/// Responds with `x` as little-endian `f64` values. The body is empty if there is no `x`.
fn binary_response(
    access: &Access,
    mut response: HttpResponseBuilder,
    x: Option<Arc<Vec<f64>>>,
) -> Result<HttpResponse, MemoryError> {
    let x = x.unwrap_or_default();
    let size = size_of_val(x.as_slice()) as u64;
    let memory = access.node.reserve(Purpose::Response, size)?;
    let chunks = chunk_ranges(x.len()).map(move |range| {
        let mut chunk = Vec::with_capacity(size_of::<f64>() * range.len());
        for value in &x[range] {
            chunk.extend_from_slice(&value.to_le_bytes());
        }
        chunk
    });
    response.content_type("application/octet-stream");
    if size <= UNCHARGED_BYTES {
        return Ok(response.body(Vec::from_iter(chunks).concat()));
    }
    Ok(response.body(SizedStream::new(size, reserved_stream(access, chunks, memory))))
}

/// Builds the JSON response document without `x`, which `json_with_x` appends.
fn document(result: &ReadResult, settled: bool) -> SolutionResponse<'_> {
    let ReadResult { status, state, .. } = result;
    SolutionResponse {
        session_id: status.session_id,
        settled,
        missed_feed_updates: status.missed_feed_updates,
        doubtful_inputs: status.doubtful_inputs,
        system_version: status.system_version,
        settled_version: status.settled_version,
        end_reason: status.end_reason,
        unsolvable_reason: status.unsolvable_reason.as_deref(),
        unsolvable_problem: status.unsolvable_problem.as_ref(),
        iteration: status.iteration,
        unknowns: status.unknowns,
        residual: state.as_ref().map(|state| Residual {
            residual_norm: state.residual_norm,
            relative_residual: state.relative_residual,
            residual_is_bound: state.residual_is_bound,
            converged: state.converged,
        }),
        accuracy: state.as_ref().and_then(|state| state.accuracy_fields()),
        indices: result.indices.as_deref(),
        labels: result.labels.as_ref().map(|labels| &labels[..]),
        x: None,
    }
}

/// Responds with `document` and, as its last field, `x`, which is written in chunks.
pub(crate) fn json_with_x(
    access: &Access,
    mut response: HttpResponseBuilder,
    document: &impl Serialize,
    x: Option<Arc<Vec<f64>>>,
) -> Result<HttpResponse, MemoryError> {
    let entries = x.as_ref().map_or(0, |x| x.len());
    // `x`, and the text of one chunk.
    let bytes = size_of::<f64>() * entries + JSON_BYTES_PER_ENTRY * entries.min(ENTRIES_PER_CHUNK);
    let mut memory = access.node.reserve(Purpose::Response, bytes as u64)?;
    let mut head = to_reserved_vec(document, &mut memory)?;
    response.content_type("application/json");
    let Some(x) = x else { return Ok(reserved_response(access, response, head, memory, ())) };

    // Remove the closing brace, so that `x` becomes a field of the document.
    head.pop();
    let values = chunk_ranges(entries).map(move |range| {
        let mut chunk = vec![];
        for position in range {
            if position > 0 {
                chunk.push(b',');
            }
            write_f64(&mut chunk, x[position]);
        }
        chunk
    });
    let chunks = [head, br#","x":["#.to_vec()].into_iter().chain(values).chain([b"]}".to_vec()]);

    if memory.bytes() <= UNCHARGED_BYTES {
        return Ok(response.body(Vec::from_iter(chunks).concat()));
    }
    Ok(response.streaming(reserved_stream(access, chunks, memory)))
}

/// Splits `0..entries` into the ranges of consecutive chunks.
fn chunk_ranges(entries: usize) -> impl Iterator<Item = std::ops::Range<usize>> {
    (0..entries)
        .step_by(ENTRIES_PER_CHUNK)
        .map(move |from| from..entries.min(from + ENTRIES_PER_CHUNK))
}

/// Checks that every index is less than `unknowns`.
fn check_indices(indices: &[u32], unknowns: usize) -> Result<(), Problem> {
    let mut errors = FieldErrors::default();
    for (position, &index) in indices.iter().enumerate() {
        if index as usize >= unknowns {
            errors.push(FieldError {
                pointer: format!("?indices/{position}"),
                expected: format!("an index less than {unknowns}"),
                found: index.to_string(),
            });
        }
    }
    if !errors.is_empty() {
        return Err(Problem::from_field_errors(ProblemKind::UnknownIndex, &errors));
    }
    Ok(())
}

/// Parses the parameters `indices` and `labels`, whose order is that of the response.
fn parse_ids(lists: Query, findings: &mut Findings) -> Option<Vec<Id>> {
    let mut selected = None;
    for (name, list) in lists.0 {
        let ids: &mut Vec<Id> = selected.get_or_insert_default();
        if name == "labels" {
            ids.extend(split_names(&list).map(Id::Name));
            continue;
        }
        for item in list.split(',') {
            match parse_id(&decode_name(item)) {
                Some(id) => ids.push(id),
                None => {
                    let expected = "comma-separated, zero-based indices or labels";
                    findings.reject(
                        &format!("/indices/{}", ids.len()),
                        expected,
                        describe_string(item),
                    );
                }
            }
        }
    }

    if selected.as_ref().is_some_and(|ids| ids.len() > MAX_INDICES) {
        let expected =
            format!("at most {MAX_INDICES} indices (omit `indices` to get the whole solution)");
        findings.reject("/indices", expected, "more");
    }
    selected
}
