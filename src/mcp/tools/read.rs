//! `read_entries`: the equivalent of `GET /api/v1/sessions/{id}/solution?settled=1`.

use futures_util::FutureExt;
use schemars::JsonSchema;
use serde::Deserialize;
use weir_policy::access::Permission;
use weir_solver::Id;

use crate::output::Output;
use crate::pages::read_named;
use crate::schema;
use crate::summary::{MAX_ENTRIES, Selection, Summary};
use crate::tool::{Call, Effect, Outcome, Tool, session_name};

pub const TOOL: Tool = Tool {
    name: "read_entries",
    title: "Read entries of a solution",
    description: "Returns entries of a session's current solution x, with their error bound.",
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
    /// Labels or zero-based indices. By default, those of the largest entries.
    #[schemars(length(max = MAX_ENTRIES))]
    entries: Option<Vec<Id>>,
}

async fn run(mut call: Call) -> Outcome {
    let Arguments { session_id, entries } = call.parse()?;
    let (selection, name) = (Selection::new(entries)?, session_name(&session_id)?);
    let read = read_named(&call.access, name, &selection.0).await?;
    let summary = Summary::new(&read, &selection, &[])?;
    Ok(Output::new(summary.to_string(), &summary))
}
