//! `update_session`: applies one update, and returns the new solution.

use std::time::Duration;

use futures_util::FutureExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_http::api::costs::{apply_single, count_outcomes};
use weir_http::error::HttpProblem;
use weir_http::request::params::DEFAULT_WAIT;
use weir_policy::access::Permission;
use weir_policy::ids::{SessionName, SystemVersion};
use weir_protocol::costs::{CostOutcome, SparseMatrix, SparseVector, read_line};
use weir_protocol::problem::Problem;
use weir_protocol::problem::warning::Warning;
use weir_solver::{Id, LimitState, OutputSelection, OutputValue};

use crate::lists::{Injection, edits_to_columns};
use crate::output::{Output, describe_value};
use crate::ranking::main_outputs;
use crate::schema;
use crate::selection::{MAX_ENTRIES, Selection};
use crate::summary::Summary;
use crate::tool::{Call, Effect, Outcome, Tool, request_object, session_name};

/// How long an update is retried while its session's queue is full.
const BACKPRESSURE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_VIOLATIONS: usize = 5;

pub(crate) const TOOL: Tool = Tool {
    name: "update_session",
    title: "Change a system",
    description: "Atomically changes b, A, inputs, edges or nodes in a live session, and \
        returns the new solution and its violations. Other clients see the change. \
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
    /// Amounts to add to `b`, the injections of a network.
    #[schemars(with = "Option<schema::ListOr<Injection, SparseVector>>")]
    delta_costs: Option<Value>,
    /// Each is {"index", "new_value", "old_value"?}, and sets an entry of `b`.
    #[schemars(with = "Option<Vec<schema::AnyObject>>")]
    b_updates: Option<Value>,
    /// Values to add to `A`.
    #[schemars(with = "Option<SparseMatrix>")]
    delta_matrix: Option<Value>,
    /// Each is {"row", "col", "new_value", "old_value"?}, and sets an entry of `A`.
    #[schemars(with = "Option<Vec<schema::AnyObject>>")]
    matrix_updates: Option<Value>,
    /// Each is {"edge": name, "weight"?, "shift"?, "offset"?}. Weight 0 is an outage.
    #[schemars(with = "Option<Vec<schema::AnyObject>>")]
    edge_updates: Option<Value>,
    /// Each is {"output": name, "limit"?, "min"?, "max"?}. Omitted limits are removed.
    #[schemars(with = "Option<Vec<schema::AnyObject>>")]
    limits: Option<Value>,
    #[schemars(with = "Option<Vec<String>>")]
    remove_edges: Option<Value>,
    /// With their edges.
    #[schemars(with = "Option<Vec<String>>")]
    remove_nodes: Option<Value>,
    /// Labels for use in other fields.
    #[schemars(with = "Option<Vec<String>>")]
    add_nodes: Option<Value>,
    /// Labels from `add_nodes`, at potential 0, or {"node", "potential"}.
    #[schemars(with = "Option<Vec<schema::NameOrObject>>")]
    ground: Option<Value>,
    /// Each is {"from", "to", "weight", "name"?, "shift"?, "offset"?, "limit"?}. Or an array per field.
    #[schemars(with = "Option<schema::ListOr<schema::AnyObject>>")]
    add_edges: Option<Value>,
    #[schemars(with = "Option<Vec<String>>")]
    remove_inputs: Option<Value>,
    /// Like `inputs` of `sublinear_solver_stream`. Redefines an existing input.
    #[schemars(with = "Option<Vec<schema::AnyObject>>")]
    add_inputs: Option<Value>,
    /// Sets inputs: {name: value}.
    #[schemars(with = "Option<schema::AnyObject>")]
    inputs: Option<Value>,
    /// An idempotency key.
    update_id: Option<String>,
    /// What to return: labels or zero-based indices of `x`, or names of edges or outputs.
    #[schemars(length(max = MAX_ENTRIES))]
    entries: Option<Vec<Id>>,
}

impl Arguments {
    /// Returns whether the names in the session differ before and after the update. `entries` cannot be
    /// checked in advance then, and a retry would fail that check.
    fn changes_names(&self) -> bool {
        let lists = [&self.add_nodes, &self.add_edges, &self.remove_nodes, &self.remove_edges];
        lists.into_iter().any(Option::is_some)
    }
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

/// An update that the session has applied, in this call or an earlier one.
struct Applied {
    system_version: SystemVersion,
    duplicate: bool,
    warnings: Vec<Warning>,
}

async fn run(mut call: Call) -> Outcome {
    let mut arguments: Arguments = call.parse()?;
    let name = session_name(&arguments.session_id)?;
    let selection = Selection::new(arguments.entries.take())?;
    if selection.unknowns.ids.is_some() && !arguments.changes_names() {
        check_selection(&call, name, &selection).await?;
    }

    let Applied { system_version, duplicate, warnings } = apply(&call, name, arguments).await?;
    let applied = if duplicate {
        format!("The update had already been applied, as version {}.", system_version.0)
    } else {
        format!("The update was applied as version {}.", system_version.0)
    };

    if call.access.node.require(Permission::Read).is_err() {
        return Ok(Output::new(
            applied,
            &Updated { system_version, duplicate, solution: None, violations: vec![] },
        ));
    }

    let summarized = summarize(&call, name, system_version, &selection, &warnings).await;
    let (summary, violations) = summarized.map_err(|HttpProblem(problem)| {
        let detail = format!("{applied} Do not send it again. But {}", problem.detail);
        Problem { detail, retry_after: None, ..*problem }
    })?;

    let mut text = format!("{applied}\n{summary}");
    let count = violations.len();
    let violations = main_outputs(&violations, MAX_VIOLATIONS);
    if count > 0 {
        let worst = Vec::from_iter(violations.iter().map(describe_value)).join("; ");
        text += &format!("\nOutputs not within their limits: {count}. {worst}");
    }
    Ok(Output::new(
        text,
        &Updated { system_version, duplicate, solution: Some(summary), violations },
    ))
}

/// Checks `selection` first, so that it does not fail the call after its update has been applied.
async fn check_selection(
    call: &Call,
    name: SessionName,
    selection: &Selection,
) -> Result<(), HttpProblem> {
    let node = &call.access.node;
    let session = call.resolve(name.as_str()).await?;
    let selection = selection.resolve(node, session).await?;
    selection.check(node.status(session).await?.unknowns)?;
    node.indices(session, selection.unknowns.ids.as_deref().unwrap_or_default()).await?;
    selection.read_outputs(node, session).await?;
    Ok(())
}

async fn apply(
    call: &Call,
    name: SessionName,
    arguments: Arguments,
) -> Result<Applied, HttpProblem> {
    let mut edits = request_object([
        ("delta_costs", arguments.delta_costs),
        ("b_updates", arguments.b_updates),
        ("delta_matrix", arguments.delta_matrix),
        ("matrix_updates", arguments.matrix_updates),
        ("edge_updates", arguments.edge_updates),
        ("limits", arguments.limits),
        ("remove_edges", arguments.remove_edges),
        ("remove_nodes", arguments.remove_nodes),
        ("add_nodes", arguments.add_nodes),
        ("ground", arguments.ground),
        ("add_edges", arguments.add_edges),
        ("remove_inputs", arguments.remove_inputs),
        ("add_inputs", arguments.add_inputs),
        ("inputs", arguments.inputs),
        ("source_node", arguments.update_id.as_ref().map(|_| "mcp".into())),
        ("update_id", arguments.update_id.map(Value::from)),
    ]);
    let form = edits_to_columns(&mut edits, "")?;
    let body = edits.take().to_string().into_bytes();

    let (receipt, outcome) = match read_line(&body, Some(name)) {
        Ok(update) => apply_single(&call.access, update, BACKPRESSURE_TIMEOUT).await,
        Err(invalid) => {
            let outcome = CostOutcome::Rejected(Box::new(invalid.problem));
            count_outcomes(&call.access, [&outcome]);
            (invalid.receipt, outcome)
        }
    };
    let warnings = receipt.warnings;
    match outcome {
        CostOutcome::Accepted(system_version, _) => {
            Ok(Applied { system_version, duplicate: false, warnings })
        }
        CostOutcome::Duplicate(system_version, _) => {
            Ok(Applied { system_version, duplicate: true, warnings })
        }
        CostOutcome::Rejected(mut problem) => {
            form.relocate(&mut problem);
            Err(HttpProblem(problem))
        }
        CostOutcome::Published(..) | CostOutcome::AlreadyPublished(..) => {
            unreachable!("the update names a session, not a feed")
        }
    }
}

/// Waits for the solution of `version`. Returns its summary, and the outputs that are not within
/// their limits.
async fn summarize(
    call: &Call,
    name: SessionName,
    version: SystemVersion,
    selection: &Selection,
    warnings: &[Warning],
) -> Result<(Summary, Vec<OutputValue>), HttpProblem> {
    let session = call.resolve(name.as_str()).await?;
    let node = &call.access.node;
    let selection = selection.resolve(node, session).await?;
    let read = node.read_solved(session, version, DEFAULT_WAIT, &selection.unknowns).await?;
    let is_settled = read.solves(Some(version));
    let mut summary = Summary::new(&(read, is_settled), &selection, warnings)?;
    summary.add_selected_outputs(node, session, &selection).await?;

    let mut violations = vec![];
    if summary.output_count > 0 {
        let (limited, _) = node.reserved_outputs(session, OutputSelection::Limited, None).await?;
        summary.check_version(&limited)?;
        violations = limited.values;
        violations.retain(|output| output.state != LimitState::Within);
    }
    Ok((summary, violations))
}

#[cfg(test)]
mod tests {
    use weir_protocol::costs::Edits;

    use super::*;

    fn fields<T: JsonSchema>() -> Vec<String> {
        let schema = schemars::schema_for!(T);
        schema.as_value()["properties"].as_object().unwrap().keys().cloned().collect()
    }

    #[test]
    fn tool_accepts_every_kind_of_edit_that_the_server_does() {
        let accepted = fields::<Arguments>();
        let mut omitted = fields::<Edits<()>>();
        omitted.retain(|field| !accepted.contains(field));

        // These are the column forms of `b_updates` and `matrix_updates`.
        assert_eq!(omitted, ["set_costs", "set_matrix"]);
    }
}
