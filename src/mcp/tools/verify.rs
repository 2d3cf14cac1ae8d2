//! `solver_verification`: the equivalent of `POST /api/v1/verify`.

use std::fmt::Write as _;

use futures_util::FutureExt;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use weir_http::api::verify::run_verification;
use weir_policy::access::Permission;
use weir_policy::verification::{DEFAULT_PROBES, MAX_PROBES};
use weir_protocol::verification::{VerifyRequest, VerifyResponse};
use weir_solver::advanced::Decimal;

use crate::output::Output;
use crate::schema;
use crate::tool::{Call, Effect, Outcome, Tool, request_body};

pub(crate) const TOOL: Tool = Tool {
    name: "solver_verification",
    title: "Verify a solution",
    description: "Verifies the solution of a session with random probes, each of which recomputes \
        up to 100 rows of b − A x from the stored system.",
    permission: Permission::Read,
    is_rate_limited: true,
    effect: Effect::ReadOnly,
    input: schema::input::<Arguments>,
    output: schema::output::<VerifyResponse>,
    run: |call| run(call).boxed_local(),
};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Arguments {
    session_id: String,
    #[schemars(with = "Option<u32>", range(min = 1, max = MAX_PROBES), extend("default" = DEFAULT_PROBES))]
    probe_count: Option<Value>,
    /// Check every row instead.
    exhaustive: Option<bool>,
    /// Also get a certificate, for a session that was solved with `swarm_coordination`.
    certificate: Option<bool>,
}

async fn run(mut call: Call) -> Outcome {
    let Arguments { session_id, probe_count, exhaustive, certificate } = call.parse()?;
    let body = request_body([
        ("session_id", Some(session_id.into())),
        ("probe_count", probe_count),
        ("exhaustive", exhaustive.map(Value::from)),
        ("certificate", certificate.map(Value::from)),
    ]);
    let response = run_verification(&call.access, VerifyRequest::from_json(&body)?).await?;
    Ok(Output::new(describe(&response), &response))
}

fn describe(
    VerifyResponse { session_id, system_version, result, certification, .. }: &VerifyResponse,
) -> String {
    let verdict = match (result.verified, result.faults.first_row) {
        (true, _) => "verified".to_owned(),
        (false, Some(row)) => format!("NOT verified: row {row} is faulty"),
        (false, None) => "NOT verified: x does not meet the tolerance".to_owned(),
    };

    let version = system_version.0;
    let rows = result.rows_probed;
    let unknowns = result.unknowns;
    let mut text = format!(
        "Session `{session_id}`, version {version}: {verdict}.\nRecomputed {rows} of {unknowns} \
         rows. Their residual norm is {:.2}, and the threshold {:.2}.",
        Decimal(result.residual_norm_sampled),
        Decimal(result.residual_threshold)
    );

    if let Some(rows) = result.detection.rows.filter(|_| rows < unknowns) {
        let percent = Decimal(100.0 * result.detection.confidence);
        let _ =
            write!(text, "\nThis finds {rows} or more faulty rows with {percent}% probability.");
    }

    if let Some(certification) = certification {
        let verdict = if certification.certified { "Certified" } else { "NOT certified" };
        let _ = write!(
            text,
            "\n{verdict}: {} validators signed, and {} are needed.",
            certification.signed, certification.quorum
        );
    }
    text
}
