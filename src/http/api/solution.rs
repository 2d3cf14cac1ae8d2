//! `GET /api/v1/sessions/{id}/solution`: what a session has come to, now or when it has solved a version:
//! `x` whole, for chosen indices, or binary.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use actix_web::body::SizedStream;
use actix_web::web::{Bytes, Path};
use actix_web::{HttpRequest, HttpResponse, HttpResponseBuilder};
use futures_util::stream;
use weir_solver::Accuracy;

use crate::http::access::Access;
use crate::http::error::HttpProblem;
use crate::http::request::address::{
    WAIT_DEFAULT, query_pairs, read_at_least, read_wait, session_of,
};
use crate::http::request::negotiation::negotiate;
use crate::ids::{SessionId, SystemVersion};
use crate::node::NodeError;
use crate::policy::durability::life_of;
use crate::protocol::json::{Fault, Faults, JsonObject, write_f64, write_u64};
use crate::protocol::ndjson::write_accuracy;
use crate::protocol::problem::{Problem, ProblemKind};
use crate::session::messages::Reading;

/// Entries rendered at a time: 64 KiB in binary, about 150 KiB in JSON.
const ENTRIES_AT_A_TIME: usize = 8_192;
/// Most indices that one request may name.
pub const INDICES_MAX: usize = 10_000;

/// What is asked for.
#[derive(Debug, Default)]
struct Asked {
    indices: Option<Vec<u32>>,
    /// The answer may wait so long for a solved system.
    wait: Option<Duration>,
    /// The version that the session must contain, and the one to wait for unless `settled` is set.
    at_least: Option<SystemVersion>,
    /// Wait for the version that is current when the request arrives.
    settled: bool,
}

/// Answers with `x` and says whether it is solved.
pub async fn solution(
    request: HttpRequest,
    path: Path<String>,
    access: Access,
) -> Result<HttpResponse, HttpProblem> {
    let format = negotiate(&request, &["application/json", "application/octet-stream"])?;
    let session = session_of(&path)?;
    let Asked { indices, wait, at_least, settled } = asked_of(&request)?;
    let (node, chosen) = (access.node.at_least(at_least), indices.as_deref());
    let (reading, is_settled) = match (wait, at_least) {
        (None, _) => judged(node.read(session, None, chosen).await?, None),
        (Some(wait), Some(version)) if !settled => {
            judged(node.read_solved(session, version, wait, chosen).await?, at_least)
        }
        (Some(wait), _) => read_present(&access, session, at_least, wait, chosen).await?,
    };
    access.confirm().await?;
    let x = reading.state.as_ref().map(|state| Arc::clone(&state.x));
    check_indices(indices.as_deref().unwrap_or_default(), reading.status.unknowns)?;
    let response = headed(&reading, is_settled);
    if format == "application/octet-stream" {
        return Ok(binary(response, x));
    }
    Ok(json_with(response, described(&reading, is_settled, indices), x))
}

/// Waits for a solution with all updates that were acknowledged so far, those of feeds too. Tells whether it is one.
async fn read_present(
    access: &Access,
    session: SessionId,
    at_least: Option<SystemVersion>,
    wait: Duration,
    indices: Option<&[u32]>,
) -> Result<(Reading, bool), NodeError> {
    let (node, clock) = (&access.node, &access.clock);
    let (checked, began) = (node.at_least(at_least), clock.now());
    let left = || wait.saturating_sub(clock.now().since(began));
    loop {
        let mut status = node.status(session).await?;
        let follows_feeds = !status.feeds.is_empty() && status.end_reason.is_none();
        if follows_feeds {
            match clock.within(left(), Box::pin(node.catch_up(session))).await {
                Some(caught_up) => status = caught_up?,
                None => return Ok((checked.read(session, None, indices).await?, false)),
            }
        }
        let version = status.system_version.max(at_least.unwrap_or_default());
        match checked.read_solved(session, version, left(), indices).await {
            // The caller has not named the lost version, so the new epoch's current version takes its place.
            Err(error) if error.is_update_lost() && at_least.is_none() => {}
            // A later epoch has greater versions, but may have to read the feeds again.
            Ok(reading)
                if follows_feeds
                    && life_of(reading.status.system_version.0) != life_of(version.0) => {}
            reading => return Ok(judged(reading?, Some(version))),
        }
    }
}

/// A reading, and whether it solves this version.
fn judged(reading: Reading, version: Option<SystemVersion>) -> (Reading, bool) {
    let is_settled = reading.solves(version);
    (reading, is_settled)
}

/// The head of an answer, which says what is known of its `x`.
fn headed(reading: &Reading, is_settled: bool) -> HttpResponseBuilder {
    let Reading { status, state } = reading;
    let mut response = HttpResponse::Ok();
    response
        .insert_header(("cache-control", "no-store, no-transform"))
        .insert_header(("vary", "Accept"))
        .insert_header(("weir-settled", is_settled.to_string()))
        .insert_header(("weir-system-version", status.system_version.0.to_string()))
        .insert_header(("weir-iteration", status.iteration.to_string()));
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
        if let Some(accuracy) = &state.accuracy {
            let Accuracy {
                error_bound,
                certainty,
                rounding_limited,
                undetermined,
                undetermined_more,
            } = accuracy;
            if let Some(certainty) = certainty {
                response.insert_header(("weir-certainty", certainty.as_str()));
            }
            if *rounding_limited {
                response.insert_header(("weir-rounding-limited", "true"));
            }
            let parts = undetermined.len() + undetermined_more;
            response
                .insert_header(("weir-error-bound", error_bound.absolute.to_string()))
                .insert_header(("weir-error-bound-kind", error_bound.kind.as_str()))
                .insert_header(("weir-undetermined", parts.to_string()));
        }
    }
    response
}

/// Little-endian f64, one after the other; nothing where there is no `x`.
fn binary(mut response: HttpResponseBuilder, x: Option<Arc<Vec<f64>>>) -> HttpResponse {
    let x = x.unwrap_or_default();
    let size = 8 * x.len() as u64;
    let chunks = in_pieces(x.len(), move |range| {
        let mut piece = Vec::with_capacity(8 * range.len());
        x[range].iter().for_each(|value| piece.extend_from_slice(&value.to_le_bytes()));
        piece
    });
    response.content_type("application/octet-stream").body(SizedStream::new(size, chunks))
}

/// The document up to its `x`, not closed.
fn described(reading: &Reading, is_settled: bool, indices: Option<Vec<u32>>) -> Vec<u8> {
    let Reading { status, state } = reading;
    let mut head = Vec::with_capacity(512);
    let mut object = JsonObject::open(&mut head);
    object
        .text("session_id", &status.session_id.to_string())
        .flag("settled", is_settled)
        .integer("system_version", status.system_version.0);
    if let Some(version) = status.settled_version {
        object.integer("settled_version", version.0);
    }
    if let Some(reason) = status.end_reason {
        object.text("end_reason", reason.as_str());
    }
    if let Some(obstacle) = &status.obstacle {
        object.text("obstacle", obstacle);
    }
    object.integer("iteration", status.iteration).integer("unknowns", status.unknowns as u64);
    if let Some(state) = state {
        object
            .number("residual_norm", state.residual_norm)
            .number("relative_residual", state.relative_residual)
            .flag("converged", state.converged);
        state.accuracy.iter().for_each(|accuracy| write_accuracy(&mut object, accuracy));
    }
    if let Some(indices) = indices {
        object.array("indices", indices, |out, index| write_u64(out, u64::from(index)));
    }
    head
}

/// Answers with a document that has been begun, closed after the `x` that there may be.
pub fn json_with(
    mut response: HttpResponseBuilder,
    mut head: Vec<u8>,
    x: Option<Arc<Vec<f64>>>,
) -> HttpResponse {
    response.content_type("application/json");
    let Some(x) = x else {
        head.push(b'}');
        return response.body(head);
    };
    JsonObject::resume(&mut head).member("x").push(b'[');
    let mut head = Some(head);
    let entries = x.len();
    response.streaming(in_pieces(entries, move |range| {
        let mut piece = head.take().unwrap_or_default();
        for position in range.clone() {
            if position > 0 {
                piece.push(b',');
            }
            write_f64(&mut piece, x[position]);
        }
        if range.end == entries {
            piece.extend_from_slice(b"]}");
        }
        piece
    }))
}

/// Calls `render` for one range of entries after the other, as the socket takes them; once for none.
fn in_pieces(
    entries: usize,
    render: impl FnMut(std::ops::Range<usize>) -> Vec<u8> + 'static,
) -> impl futures_util::Stream<Item = Result<Bytes, Infallible>> + 'static {
    stream::unfold((Some(0), render), move |(next, mut render)| {
        let piece = next.map(|from| {
            let end = entries.min(from + ENTRIES_AT_A_TIME);
            let piece = Bytes::from(render(from..end));
            (Ok(piece), ((end < entries).then_some(end), render))
        });
        std::future::ready(piece)
    })
}

/// Each of them must be below `unknowns`.
fn check_indices(indices: &[u32], unknowns: usize) -> Result<(), Problem> {
    let mut faults = Faults::default();
    for (position, &index) in indices.iter().enumerate() {
        if index as usize >= unknowns {
            faults.push(Fault {
                pointer: format!("?indices/{position}"),
                expected: format!("an index below {unknowns}"),
                found: index.to_string(),
            });
        }
    }
    if !faults.is_empty() {
        return Err(Problem::of_faults(ProblemKind::UnknownIndex, &faults));
    }
    Ok(())
}

fn asked_of(request: &HttpRequest) -> Result<Asked, Problem> {
    let mut faults = Faults::default();
    let mut asked = Asked::default();
    for (name, value) in query_pairs(request) {
        let mut fault = |expected: &str| faults.push(Fault::of_parameter(&name, expected, &value));
        match (name.as_str(), value.as_str()) {
            ("indices", list) => {
                read_indices(list, asked.indices.get_or_insert_default(), &mut faults);
            }
            ("settled", "1" | "true") => asked.settled = true,
            ("settled", "0" | "false") => {}
            ("settled", _) => fault("`1` or `0`"),
            ("at_least", version) => asked.at_least = read_at_least(version, &mut faults),
            ("wait_ms", wait) => asked.wait = read_wait(wait, &mut faults),
            _ => {
                let expected = "`indices`, `settled`, `at_least` or `wait_ms`";
                faults.push(Fault::of_unknown_parameter(&name, expected));
            }
        }
    }
    if asked.indices.as_ref().is_some_and(|indices| indices.len() > INDICES_MAX) {
        faults.push(Fault {
            pointer: "?indices".into(),
            expected: format!(
                "at most {INDICES_MAX} indices; leave them out for the whole solution"
            ),
            found: "more".into(),
        });
    }
    if asked.settled || asked.at_least.is_some() {
        asked.wait.get_or_insert(WAIT_DEFAULT);
    }
    match faults.is_empty() {
        true => Ok(asked),
        false => Err(Problem::of_faults(ProblemKind::InvalidQuery, &faults)),
    }
}

fn read_indices(list: &str, indices: &mut Vec<u32>, faults: &mut Faults) {
    for word in list.split(',') {
        match word.trim().parse() {
            Ok(index) => indices.push(index),
            Err(_) => faults.push(Fault::of_parameter(
                &format!("indices/{}", indices.len()),
                "indices from 0 on, with commas between them",
                word,
            )),
        }
    }
}
