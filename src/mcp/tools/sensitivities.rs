//! `sensitivities`: the equivalent of `POST /api/v1/sessions/{id}/sensitivities`.

use std::fmt::Write as _;

use futures_util::FutureExt;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use weir_http::api::sensitivities::compute_sensitivities;
use weir_policy::access::Permission;
use weir_protocol::queries::sensitivities::{SensitivitiesRequest, SensitivitiesResponse};
use weir_solver::advanced::Decimal;

use crate::inputs::describe_doubt;
use crate::output::{Output, describe_value};
use crate::schema;
use crate::tool::{Call, Effect, Outcome, Tool, invalid_arguments, request_body, session_name};

const MAX_LARGEST: u32 = 50;

pub(crate) const TOOL: Tool = Tool {
    name: "sensitivities",
    title: "Find what an output depends on",
    description: "Returns the largest derivatives of an edge's flow or an output with respect to \
        b, the inputs, and the edges or A.",
    permission: Permission::Read,
    is_rate_limited: true,
    effect: Effect::ReadOnly,
    input: schema::input::<Arguments>,
    output: schema::output::<SensitivitiesResponse>,
    run: |call| run(call).boxed_local(),
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Arguments {
    session_id: String,
    #[schemars(with = "String")]
    output: Value,
    #[schemars(range(min = 1, max = MAX_LARGEST))]
    largest: Option<u32>,
}

async fn run(mut call: Call) -> Outcome {
    let Arguments { session_id, output, largest } = call.parse()?;
    if largest.is_some_and(|largest| largest > MAX_LARGEST) {
        return Err(invalid_arguments(format!("`largest` must be at most {MAX_LARGEST}")).into());
    }
    let body = request_body([("output", Some(output)), ("largest", largest.map(Value::from))]);
    let request = SensitivitiesRequest::from_json(&body)?;
    let name = session_name(&session_id)?;
    let session = call.resolve(&session_id).await?;
    let _queue_permit = call.access.decoder.query_queue_permit()?;
    let response =
        compute_sensitivities(&call.access, name, session, request, |response, _| Ok(response))
            .await?;
    Ok(Output::new(describe(&response), &response))
}

fn describe(response: &SensitivitiesResponse) -> String {
    let SensitivitiesResponse { session_id, system_version, doubtful_inputs, sensitivities } =
        response;
    let weir_solver::Sensitivities { output, b, edges, entries, inputs } = sensitivities;
    let version = system_version.0;
    let output = describe_value(output);
    let mut text = format!("Session `{session_id}`, version {version}: {output}.");
    let b = b.iter().map(|row| format!("b[{}]: {}", row.unknown, Decimal(row.derivative)));
    let edges = edges.iter().map(|edge| format!("{}: {}", edge.edge, Decimal(edge.derivative)));
    let entries = entries
        .iter()
        .map(|entry| format!("A[{}, {}]: {}", entry.row, entry.col, Decimal(entry.derivative)));
    let inputs =
        inputs.iter().map(|input| format!("{}: {}", input.input, Decimal(input.derivative)));
    for (title, items) in [
        ("Per unit of b", Vec::from_iter(b)),
        ("Per unit of an input", inputs.collect()),
        ("Per relative increase of an edge's weight", edges.collect()),
        ("Per unit of A", entries.collect()),
    ] {
        if !items.is_empty() {
            let _ = write!(text, "\n{title}: {}", items.join("; "));
        }
    }
    text + &describe_doubt(*doubtful_inputs)
}
