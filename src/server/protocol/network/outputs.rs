//! Outputs on the wire: their definitions, their limits and their values.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_policy::ids::{SessionName, SystemVersion};
use weir_solver::{Limits, Network, OutputValue, Update};

use crate::json::is_default;
use crate::parse::limits::MAX_EDITS;
use crate::parse::{Findings, Json, Numbers};
use crate::problem::Problem;
use crate::values::id::{EdgeId, Ids, Name};

/// Memory for the value of one output, apart from the text of its name.
pub const BYTES_PER_OUTPUT: u64 = size_of::<OutputValue>() as u64;

/// The values of a session's outputs at one version.
#[derive(Serialize, JsonSchema)]
pub struct OutputsResponse {
    pub session_id: SessionName,
    pub system_version: SystemVersion,
    /// Whether `x` meets the tolerance at `system_version`. The error bounds hold in either case.
    pub converged: bool,
    /// Number of inputs whose state is not good. Present if there are any.
    #[serde(skip_serializing_if = "is_default")]
    pub doubtful_inputs: usize,
    /// In the order of `names`; without it, the edges and then the other outputs.
    pub outputs: Vec<OutputValue>,
}

/// The quantity `Σ values[k] · x[indices[k]] + offset`.
#[derive(Debug, Deserialize, JsonSchema)]
pub struct Output {
    pub name: Name,
    pub indices: Ids,
    pub values: Numbers<f64>,
    pub offset: Option<f64>,
    pub min: Option<f64>,
    pub max: Option<f64>,
    /// Short for `min` = −`limit` and `max` = `limit`.
    pub limit: Option<f64>,
}

/// Replaces both limits of an edge or output. A limit that is not given is removed.
#[derive(Debug, Deserialize, JsonSchema)]
pub struct LimitUpdate {
    pub output: EdgeId,
    pub min: Option<f64>,
    pub max: Option<f64>,
    /// Short for `min` = −`limit` and `max` = `limit`.
    pub limit: Option<f64>,
}

/// New outputs or limits for a live session. They are applied atomically.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(example = Self::example())]
#[schemars(extend("anyOf" = [{ "required": ["outputs"] }, { "required": ["limits"] }]))]
pub struct OutputsRequest {
    /// Replaces all outputs that are not edges.
    #[schemars(length(max = Network::MAX_OUTPUTS))]
    pub outputs: Option<Vec<Output>>,
    /// Applied after `outputs`.
    #[schemars(length(max = MAX_EDITS))]
    pub limits: Option<Vec<LimitUpdate>>,
}

impl OutputsRequest {
    /// Returns an example that defines a difference of two unknowns and limits it.
    pub fn example() -> Value {
        json!({
            "outputs": [{ "name": "spread", "indices": [0, 1], "values": [1, -1] }],
            "limits": [{ "output": "spread", "limit": 2 }],
        })
    }

    /// Parses a JSON body as an update.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid fields by JSON pointer.
    pub fn from_json(body: &[u8]) -> Result<Update, Problem> {
        Json::new(body).read(|Self { outputs, limits }, findings| {
            let mut update = Update::new();
            if let Some(outputs) = outputs {
                update.replace_outputs(validate_outputs(outputs, findings));
            }
            add_limits(limits.unwrap_or_default(), &mut update, findings);
            Some(update)
        })
    }
}

/// Converts the field `outputs`.
pub(crate) fn validate_outputs(
    outputs: Vec<Output>,
    findings: &mut Findings,
) -> Vec<weir_solver::Output> {
    let outputs = outputs.into_iter().enumerate().map(|(index, output)| {
        let Output { name, indices, values: Numbers(values), offset, min, max, limit } = output;
        let pointer = format_args!("/outputs/{index}/values");
        findings.check_length(pointer, values.len(), indices.count(), "index");
        weir_solver::Output {
            name: name.0,
            terms: indices.into_ids().zip(values).collect(),
            offset: offset.unwrap_or_default(),
            limits: to_limits([min, max, limit], format_args!("/outputs/{index}/limit"), findings),
        }
    });
    outputs.collect()
}

/// Adds the field `limits` to `update`.
pub(crate) fn add_limits(limits: Vec<LimitUpdate>, update: &mut Update, findings: &mut Findings) {
    for (index, LimitUpdate { output, min, max, limit }) in limits.into_iter().enumerate() {
        let limits = to_limits([min, max, limit], format_args!("/limits/{index}/limit"), findings);
        update.set_limits(output.0, limits);
    }
}

/// Combines the two forms of limits, of which at most one may be given. `pointer` locates `limit`.
pub fn to_limits(
    [min, max, limit]: [Option<f64>; 3],
    pointer: std::fmt::Arguments<'_>,
    findings: &mut Findings,
) -> Limits {
    if limit.is_some() && min.or(max).is_some() {
        findings.reject(&pointer.to_string(), "either `limit`, or `min` and `max`", "both");
    }
    limit.map_or(Limits { min, max }, Limits::symmetric)
}
