//! `delete_session`: the equivalent of `DELETE /api/v1/sessions/{id}`.

use futures_util::FutureExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::access::Permission;

use crate::output::Output;
use crate::schema;
use crate::tool::{Call, Effect, Outcome, Tool};

pub(crate) const TOOL: Tool = Tool {
    name: "delete_session",
    title: "Delete a session",
    description: "Deletes a session and its system for all of its clients. This cannot be undone.",
    permission: Permission::Solve,
    is_rate_limited: true,
    effect: Effect::Destructive,
    input: schema::input::<Session>,
    output: schema::output::<Session>,
    run: |call| run(call).boxed_local(),
};

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Session {
    session_id: String,
}

async fn run(mut call: Call) -> Outcome {
    let session: Session = call.parse()?;
    call.access.node.delete(call.resolve(&session.session_id).await?).await?;
    Ok(Output::new(format!("Session `{}` was deleted.", session.session_id), &session))
}
