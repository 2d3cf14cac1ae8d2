//! `read_entries`: the equivalent of `GET /api/v1/sessions/{id}/solution`, `/outputs` and `/inputs`.

use futures_util::FutureExt;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_http::api::settlement::read_current;
use weir_http::request::params::DEFAULT_WAIT;
use weir_policy::access::Permission;
use weir_protocol::problem::Problem;
use weir_session::query::GetAgents;
use weir_solver::Id;

use crate::agents::notable_agents;
use crate::inputs::MAX_INPUTS;
use crate::output::{Output, shorten};
use crate::schema;
use crate::selection::{MAX_ENTRIES, MAX_OUTPUTS, Selection};
use crate::summary::Summary;
use crate::tool::{Call, Effect, Outcome, Tool, invalid_arguments, session_name};

pub(crate) const TOOL: Tool = Tool {
    name: "read_entries",
    title: "Read entries and flows",
    description: "Returns entries of a session's current solution x, and flows of edges or other \
        outputs, with their error bounds. By default, the largest entries, the main flows, \
        and any inputs and agents.",
    permission: Permission::Read,
    is_rate_limited: false,
    effect: Effect::ReadOnly,
    input: schema::input::<Arguments>,
    output: schema::output::<Summary>,
    run: |call| run(call).boxed_local(),
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Arguments {
    session_id: String,
    /// Labels or zero-based indices of `x`, or names of edges or outputs.
    #[schemars(length(max = MAX_ENTRIES))]
    entries: Option<Vec<Id>>,
    /// Names of edges or outputs, even if a label is the same.
    #[schemars(length(max = MAX_OUTPUTS))]
    outputs: Option<Vec<String>>,
    /// Names of inputs.
    #[schemars(length(max = MAX_INPUTS))]
    inputs: Option<Vec<String>>,
}

async fn run(mut call: Call) -> Outcome {
    let Arguments { session_id, entries, outputs, inputs } = call.parse()?;
    let mut selection = Selection::new(entries)?.with_outputs(outputs.unwrap_or_default())?;

    let inputs = inputs.unwrap_or_default();
    if inputs.len() > MAX_INPUTS {
        let detail = format!("inputs: expected at most {MAX_INPUTS} names, found {}", inputs.len());
        return Err(invalid_arguments(detail).into());
    }
    if !inputs.is_empty() {
        // The largest entries are only for a caller who asks for nothing.
        selection.unknowns.ids.get_or_insert_default();
    }

    let name = session_name(&session_id)?;
    call.access
        .charge_if_unknown(name, Box::pin(read(&call, &session_id, &selection, inputs)))
        .await
}

async fn read(call: &Call, name: &str, selection: &Selection, inputs: Vec<String>) -> Outcome {
    let node = &call.access.node;
    let session = call.resolve(name).await?;
    let selection = selection.resolve(node, session).await?;
    let read = read_current(&call.access, session, None, DEFAULT_WAIT, &selection.unknowns).await?;
    let mut summary = Summary::new(&read, &selection, &[])?;
    let has_agents = read.0.status.membership.is_some();
    let may_have_inputs = has_agents || read.0.status.network.is_some();
    drop(read);

    summary.add_selected_outputs(node, session, &selection).await?;
    if !inputs.is_empty() {
        summary.add_inputs(node, session, Some(inputs)).await?;
    }
    if selection.unknowns.ids.is_none() {
        summary.add_main_outputs(node, session).await;
        if may_have_inputs
            && let Err(Problem { detail, .. }) = summary.add_inputs(node, session, None).await
        {
            summary.warnings.push(shorten(&format!("the inputs are not listed: {detail}")));
        }
        if has_agents {
            match node.query(session, GetAgents).await {
                Ok(agents) => summary.agents = notable_agents(agents),
                Err(error) => summary.warnings.push(format!("the agents are not listed: {error}")),
            }
        }
    }
    Ok(Output::new(summary.to_string(), &summary))
}
