//! `what_if`: the counts and the worst cases of `POST /api/v1/sessions/{id}/what-if`.

use std::fmt::Write as _;

use futures_util::FutureExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use weir_http::api::what_if::WhatIfRun;
use weir_policy::access::Permission;
use weir_policy::ids::SystemVersion;
use weir_protocol::json::is_default;
use weir_protocol::problem::Problem;
use weir_protocol::queries::what_if::{CaseLine, Counts, Started, WhatIfRequest, WorstCases};
use weir_solver::advanced::Decimal;

use crate::inputs::describe_doubt;
use crate::lists::{CostsForm, edits_to_columns};
use crate::output::{Output, describe, describe_value};
use crate::schema;
use crate::tool::{Call, Effect, Outcome, Tool, request_body, session_name};

const MAX_CASES: usize = 10;
/// The number of values that the listed cases share.
const MAX_VALUES: usize = 30;
const MAX_ISLANDS: usize = 2;
const MAX_ISLAND_UNKNOWNS: usize = 5;

pub(crate) const TOOL: Tool = Tool {
    name: "what_if",
    title: "Evaluate changes",
    description: "Evaluates changes without applying them, and returns the 10 worst cases. DC \
        screening of a grid tells nothing about voltages.",
    permission: Permission::Read,
    is_rate_limited: true,
    effect: Effect::ReadOnly,
    input: schema::input::<Arguments>,
    output: schema::output::<Screened>,
    run: |call| run(call).boxed_local(),
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Arguments {
    session_id: String,
    /// Each has a `name` and changes as for `update_session`. By default, each edge's outage.
    #[schemars(with = "Option<Vec<schema::AnyObject>>")]
    cases: Option<Value>,
    /// `{"outputs": [names]}`, `{"entries": [labels]}` or `{"largest_moves": k}`. By default, new
    /// or worse violations of limits.
    #[schemars(with = "Option<schema::AnyObject>")]
    report: Option<Value>,
}

#[derive(Serialize, JsonSchema)]
struct Screened {
    system_version: SystemVersion,
    base_violations: usize,
    base_undetermined: usize,
    #[serde(skip_serializing_if = "is_default")]
    doubtful_inputs: usize,
    #[serde(flatten)]
    counts: Counts,
    #[serde(flatten)]
    cases: WorstCases,
}

async fn run(mut call: Call) -> Outcome {
    let Arguments { session_id, cases, report } = call.parse()?;
    let access = &call.access;
    let name = session_name(&session_id)?;
    let session = call.resolve(&session_id).await?;

    let (request, forms) = access.decoder.decode_in_background(|| parse(cases, report)).await??;
    let _queue_permit = access.decoder.query_queue_permit()?;
    let mut run = WhatIfRun::start(access, name, session, request).await?;
    let retained = MAX_CASES.min(run.screening.started().cases) as u64;
    run.memory.grow(retained * run.screening.line_bytes())?;

    let mut cases = WorstCases::new(MAX_CASES);
    while !run.screening.is_ended() {
        let collect = move |lines| {
            cases.extend(lines);
            cases
        };
        (run, cases) = run.next_chunk(access, collect).await?;
    }

    let &Started { system_version, base_violations, base_undetermined, doubtful_inputs, .. } =
        run.screening.started();
    let counts = run.screening.counts();
    let Counts { cases: total, with_violations, with_islands, failed } = counts;
    let with_violations =
        with_violations.map_or("not counted".to_owned(), |count| count.to_string());
    let mut text = format!(
        "Session `{name}`, version {}, unchanged. Cases: {total}; with new or worse violations: \
         {with_violations}; with islands: {with_islands}; failed: {failed}.\nViolations without \
         any case: {base_violations}.",
        system_version.0
    );
    if base_undetermined > 0 {
        let _ =
            write!(text, " Limits not checked because of an existing island: {base_undetermined}.");
    }
    text += &describe_doubt(doubtful_inputs);

    let values_per_case = MAX_VALUES / cases.worst.len().max(1);
    for case in &mut cases.worst {
        abridge(case, values_per_case, &mut text);
    }
    for error in &mut cases.errors {
        error.problem.errors.clear();
        if let Some(form) = forms.get(error.index) {
            form.relocate(&mut error.problem);
        }
        let _ = write!(text, "\nCase {} failed: {}", error.index, describe(&error.problem));
    }

    let screened = Screened {
        system_version,
        base_violations,
        base_undetermined,
        doubtful_inputs,
        counts,
        cases,
    };
    Ok(Output::new(text, &screened))
}

/// Returns the request, and the form of `delta_costs` in each listed case.
fn parse(
    cases: Option<Value>,
    report: Option<Value>,
) -> Result<(WhatIfRequest, Vec<CostsForm>), Problem> {
    let mut cases = cases.unwrap_or_else(|| "each_edge".into());
    let mut forms = vec![];
    for (index, case) in cases.as_array_mut().into_iter().flatten().enumerate() {
        forms.push(edits_to_columns(case, &format!("/cases/{index}"))?);
    }
    let body = request_body([("cases", Some(cases)), ("report", report)]);
    Ok((WhatIfRequest::from_json(&body)?, forms))
}

/// Truncates the lists of `case`, and appends a line about it to `text`.
fn abridge(case: &mut CaseLine, max_values: usize, text: &mut String) {
    let omitted = case.result.values.len().max(case.result.violations).saturating_sub(max_values);
    case.result.values.truncate(max_values);
    case.result.islands.truncate(MAX_ISLANDS);

    let mut parts: Vec<String> = case.result.values.iter().map(describe_value).collect();
    if omitted > 0 {
        parts.push(format!("further values: {omitted}"));
    }
    let counts = case.result.violation_counts;
    if counts != Default::default() {
        parts.push(format!("violations {counts}"));
    }
    for island in &mut case.result.islands {
        island.unknowns.truncate(MAX_ISLAND_UNKNOWNS);
        let unknowns = Vec::from_iter(island.unknowns.iter().map(ToString::to_string)).join(", ");
        let count = island.count;
        let imbalance = Decimal(island.imbalance);
        parts.push(format!("island of {count} ({unknowns}) with imbalance {imbalance}"));
    }
    let _ = write!(text, "\n{}: {}", case.title(), parts.join("; "));
}
