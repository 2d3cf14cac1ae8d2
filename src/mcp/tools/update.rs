//! `update_session`: applies one update, and returns the new solution.

use std::time::Duration;

use futures_util::FutureExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_http::api::costs::PendingUpdates;
use weir_http::error::HttpProblem;
use weir_http::request::params::DEFAULT_WAIT;
use weir_policy::access::Permission;
use weir_policy::ids::{SessionName, SystemVersion};
use weir_protocol::costs::{CostOutcome, SparseMatrix, SparseVector, read_line};
use weir_protocol::problem::Problem;
use weir_protocol::warning::Warning;
use weir_solver::{Id, LimitState, OutputSelection, OutputValue};

use crate::output::{Output, describe_value};
use crate::schema;
use crate::summary::{MAX_ENTRIES, Selection, Summary};
use crate::tool::{Call, Effect, Outcome, Tool, request_body, session_name};

/// How long an update is retried while its session's queue is full.
const BACKPRESSURE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_VIOLATIONS: usize = 5;

pub const TOOL: Tool = Tool {
    name: "update_session",
    title: "Change a system",
    description: "Changes entries of b or A, edges or nodes in a live session, atomically, and \
        returns the new solution and its violations of limits. Other clients see the change. \
        A symmetric change needs both triangles.",
    permission: Permission::Change,
    is_rate_limited: false,
    effect: Effect::Destructive,
    input: schema::input::<Arguments>,
    output: schema::output::<Updated>,
    run: |call| run(call).boxed_local(),
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Arguments {
    session_id: String,
    /// Values to add to entries of `b`.
    #[schemars(with = "Option<SparseVector>")]
    delta_costs: Option<Value>,
    /// Each is {"index", "new_value", "old_value"?}, and sets an entry of `b`.
    #[schemars(with = "Option<Vec<schema::AnyObject>>")]
    b_updates: Option<Value>,
    /// Values to add to entries of `A`.
    #[schemars(with = "Option<SparseMatrix>")]
    delta_matrix: Option<Value>,
    /// Each is {"row", "col", "new_value", "old_value"?}, and sets an entry of `A`.
    #[schemars(with = "Option<Vec<schema::AnyObject>>")]
    matrix_updates: Option<Value>,
    /// Each is {"edge": name, "weight"?, "offset"?}. Weight 0 is an outage.
    #[schemars(with = "Option<Vec<schema::AnyObject>>")]
    edge_updates: Option<Value>,
    #[schemars(with = "Option<Vec<String>>")]
    remove_edges: Option<Value>,
    /// Their edges are removed too.
    #[schemars(with = "Option<Vec<String>>")]
    remove_nodes: Option<Value>,
    /// New labels, which the other fields can use.
    #[schemars(with = "Option<Vec<String>>")]
    add_nodes: Option<Value>,
    /// The arrays `from`, `to`, `weight`, and optionally `name` and `limit`.
    #[schemars(with = "Option<schema::AnyObject>")]
    add_edges: Option<Value>,
    /// A unique ID that makes a retry safe: the update is applied only once.
    update_id: Option<String>,
    /// Labels or zero-based indices of the entries of `x` to return. By default, the largest ones.
    #[schemars(length(max = MAX_ENTRIES))]
    entries: Option<Vec<Id>>,
}

#[derive(Serialize, JsonSchema)]
struct Updated {
    /// The version that the update produced.
    system_version: SystemVersion,
    /// Whether an earlier call with the same `update_id` had already applied it.
    duplicate: bool,
    /// Absent if the caller may not read the session.
    #[serde(skip_serializing_if = "Option::is_none")]
    solution: Option<Summary>,
    /// The most loaded outputs that are not within their limits.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<schema::AnyObject>")]
    violations: Vec<OutputValue>,
}

async fn run(mut call: Call) -> Outcome {
    let mut arguments: Arguments = call.parse()?;
    let (name, selection) =
        (session_name(&arguments.session_id)?, Selection::new(arguments.entries.take())?);
    if let Some(ids) = selection.0.ids.as_ref().filter(|_| arguments.add_nodes.is_none()) {
        // An invalid entry must not fail the call after its update has been applied.
        let session = call.resolve(name.as_str()).await?;
        selection.check(call.access.node.status(session).await?.unknowns)?;
        call.access.node.indices(session, ids).await?;
    }
    let (system_version, duplicate, warnings) = apply(&call, name, arguments).await?;
    let applied = match duplicate {
        true => format!("The update had already been applied, as version {}.", system_version.0),
        false => format!("The update was applied as version {}.", system_version.0),
    };
    if call.access.node.require(Permission::Read).is_err() {
        return Ok(Output::new(
            applied,
            &Updated { system_version, duplicate, solution: None, violations: vec![] },
        ));
    }
    let (summary, mut violations) =
        summarize(&call, (name, system_version), &selection, &warnings).await.map_err(|it| {
            let detail = format!("{applied} Do not send it again. But {}", it.0.detail);
            Problem { detail, retry_after: None, ..*it.0 }
        })?;
    let (mut text, count) = (format!("{applied}\n{summary}"), violations.len());
    violations.truncate(MAX_VIOLATIONS);
    if count > 0 {
        let worst = Vec::from_iter(violations.iter().map(describe_value)).join("; ");
        text += &format!("\nOutputs not within their limits: {count}. {worst}");
    }
    Ok(Output::new(
        text,
        &Updated { system_version, duplicate, solution: Some(summary), violations },
    ))
}

async fn apply(
    call: &Call,
    name: SessionName,
    arguments: Arguments,
) -> Result<(SystemVersion, bool, Vec<Warning>), HttpProblem> {
    let body = request_body([
        ("delta_costs", arguments.delta_costs),
        ("b_updates", arguments.b_updates),
        ("delta_matrix", arguments.delta_matrix),
        ("matrix_updates", arguments.matrix_updates),
        ("edge_updates", arguments.edge_updates),
        ("remove_edges", arguments.remove_edges),
        ("remove_nodes", arguments.remove_nodes),
        ("add_nodes", arguments.add_nodes),
        ("add_edges", arguments.add_edges),
        ("source_node", arguments.update_id.as_ref().map(|_| "mcp".into())),
        ("update_id", arguments.update_id.map(Value::from)),
    ]);
    let mut pending = PendingUpdates::default();
    pending.push(None, read_line(&body, Some(name)));
    let completed = pending.apply_all(&call.access, BACKPRESSURE_TIMEOUT).await.pop();
    match completed.expect("every update has an outcome") {
        (_, receipt, CostOutcome::Accepted(version, _)) => Ok((version, false, receipt.warnings)),
        (_, receipt, CostOutcome::Duplicate(version, _)) => Ok((version, true, receipt.warnings)),
        (_, _, CostOutcome::Rejected(problem)) => Err(HttpProblem(problem)),
        (_, _, CostOutcome::Published(..) | CostOutcome::AlreadyPublished(..)) => {
            unreachable!("the update names a session, not a feed")
        }
    }
}

async fn summarize(
    call: &Call,
    (name, version): (SessionName, SystemVersion),
    selection: &Selection,
    warnings: &[Warning],
) -> Result<(Summary, Vec<OutputValue>), HttpProblem> {
    let session = call.resolve(name.as_str()).await?;
    let read = call.access.node.read_solved(session, version, DEFAULT_WAIT, &selection.0).await?;
    let is_settled = read.solves(Some(version));
    let has_outputs = is_settled && read.status.output_count() > 0;
    let (summary, mut values) = (Summary::new(&(read, is_settled), selection, warnings)?, vec![]);
    if has_outputs {
        values = call
            .access
            .node
            .reserved_outputs(session, OutputSelection::Limited, None)
            .await?
            .0
            .values;
        values.retain(|output| output.state != LimitState::Within);
        values.sort_by(|a, b| b.loading.unwrap_or(1.0).total_cmp(&a.loading.unwrap_or(1.0)));
    }
    Ok((summary, values))
}
