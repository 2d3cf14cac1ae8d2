//! The resource that holds a session's `x`, in pages.

use serde::{Deserialize, Serialize};
use weir_http::access::Access;
use weir_http::api::settlement::read_current;
use weir_http::error::HttpProblem;
use weir_http::request::params::DEFAULT_WAIT;
use weir_policy::access::Permission;
use weir_policy::ids::{SessionName, SystemVersion};
use weir_protocol::json::is_default;
use weir_protocol::problem::{Problem, ProblemKind};
use weir_protocol::values::accuracy::ErrorBoundDef;
use weir_session::query::{ReadResult, Unknowns};
use weir_solver::ErrorBound;

use crate::summary::{self, resource_uri};
use crate::tool::{invalid_arguments, session_name};

pub(crate) const TEMPLATE: &str = "weir://sessions/{session_id}/x{?start,version}";
pub(crate) const DESCRIPTION: &str = "The solution x of a session, 500 entries at a time from index \
    `start`. Each page has the URI of the `next` one.";
/// A number has at most 25 characters with its comma.
const PAGE_ENTRIES: u32 = 500;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Query {
    #[serde(default)]
    start: u32,
    /// Keeps a reader from combining the pages of different systems.
    version: Option<SystemVersion>,
}

#[derive(Serialize)]
struct Page<'a> {
    session_id: SessionName,
    system_version: SystemVersion,
    unknowns: usize,
    #[serde(with = "ErrorBoundDef")]
    error_bound: ErrorBound,
    #[serde(skip_serializing_if = "is_default")]
    doubtful_inputs: usize,
    start: u32,
    x: &'a [f64],
    #[serde(skip_serializing_if = "Option::is_none")]
    labels: Option<&'a Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// Waits for the current solution of the session `name`. Returns it, and whether it is settled.
///
/// # Errors
/// Fails if the session cannot be read.
async fn read_named(
    access: &Access,
    name: SessionName,
    unknowns: &Unknowns,
) -> Result<(ReadResult, bool), HttpProblem> {
    let read = async {
        let session = access.node.resolve(Permission::Read, name).await?;
        Ok(read_current(access, session, None, DEFAULT_WAIT, unknowns).await?)
    };
    access.charge_if_unknown(name, Box::pin(read)).await
}

/// Returns the page that `uri` names, as JSON.
///
/// # Errors
/// Fails if the URI is invalid, the session has no solution, or its version has changed.
pub(crate) async fn read(access: &Access, uri: &str) -> Result<String, HttpProblem> {
    let (name, Query { start, version }) = parse(uri)?;
    let ids = (start..start.saturating_add(PAGE_ENTRIES)).map(|index| (index as usize).into());
    let page = Unknowns { ids: Some(ids.collect()), with_labels: true };
    let read = read_named(access, name, &page).await?;
    let state = summary::solution(&read)?;
    let (result, _) = &read;
    let status = &result.status;
    let SystemVersion(current) = status.system_version;
    let unknowns = status.unknowns;

    if version.is_some_and(|version| version != status.system_version) {
        let detail = format!("the session has changed, and is now at version {current}");
        return Err(invalid_arguments(detail).with_hint("start again from the first page").into());
    }
    if start as usize >= unknowns {
        return Err(invalid_arguments(format!(
            "start: expected less than {unknowns}, found {start}"
        ))
        .into());
    }

    let end = start as usize + state.x.len();
    let page = Page {
        session_id: status.session_id,
        system_version: status.system_version,
        unknowns,
        error_bound: state
            .accuracy
            .as_ref()
            .map_or(ErrorBound::NONE, |accuracy| accuracy.error_bound),
        doubtful_inputs: status.doubtful_inputs,
        start,
        x: &state.x,
        labels: result.labels.as_deref(),
        // The internal ID cannot refer to a later session of the same name.
        next: (end < unknowns).then(|| {
            format!("{}?start={end}&version={current}", resource_uri(status.internal_id.into()))
        }),
    };
    Ok(serde_json::to_string(&page).expect("a page has only string keys"))
}

fn parse(uri: &str) -> Result<(SessionName, Query), HttpProblem> {
    let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
    let name = path.strip_prefix("weir://sessions/").and_then(|rest| rest.strip_suffix("/x"));
    let name = name.ok_or_else(|| {
        Problem::new(ProblemKind::NotFound, format!("expected a URI of the form {TEMPLATE}"))
    })?;
    let query = serde_urlencoded::from_str(query)
        .map_err(|error| invalid_arguments(format!("invalid query in the URI: {error}")))?;
    Ok((session_name(name)?, query))
}
