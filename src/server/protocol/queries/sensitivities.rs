//! Sensitivities on the wire: the derivatives of one output with respect to the system.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use weir_policy::ids::{SessionName, SystemVersion};
use weir_solver::{CancelToken, Network, Sensitivities, WhatIf};

use crate::json::is_default;
use crate::parse::Json;
use crate::problem::Problem;
use crate::queries::what_if::query_problem;
use crate::values::id::EdgeId;

pub(crate) const DEFAULT_LARGEST: usize = 10;
/// Maximum length of each list of derivatives.
pub const MAX_LARGEST: usize = 1 << 16;

/// A request for the derivatives of an edge's flow or of an output.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(example = Self::example())]
pub struct SensitivitiesRequest {
    output: EdgeId,
    /// The length of each list of derivatives.
    #[schemars(range(min = 1, max = MAX_LARGEST), extend("default" = DEFAULT_LARGEST))]
    largest: Option<u32>,
}

impl SensitivitiesRequest {
    pub fn example() -> Value {
        json!({ "output": "spread", "largest": 5 })
    }

    /// Parses a JSON body.
    ///
    /// # Errors
    /// Returns a problem that lists the invalid fields by JSON pointer.
    pub fn from_json(body: &[u8]) -> Result<Self, Problem> {
        Json::new(body).read(|request, _| Some(request))
    }

    fn largest(&self) -> usize {
        self.largest.map_or(DEFAULT_LARGEST, |count| count as usize)
    }

    /// Returns an upper bound on the memory for the response, without its text.
    pub fn memory_bytes(&self, network: &Network) -> u64 {
        let order = network.order();
        let others =
            if network.has_edges() { network.edge_count() } else { order.saturating_mul(order) };
        let names = self.largest().min(order) + 2 * self.largest().min(others);
        (names * (64 + Network::MAX_NAME_BYTES)) as u64
    }

    /// Computes the response for a system that is version `system_version` of `session_id`.
    ///
    /// # Errors
    /// Fails if the output is unknown or the solver fails.
    pub fn evaluate(
        &self,
        what_if: &WhatIf,
        session_id: SessionName,
        system_version: SystemVersion,
        doubtful_inputs: usize,
        cancel: &CancelToken,
    ) -> Result<SensitivitiesResponse, Problem> {
        let sensitivities = what_if
            .sensitivities(&self.output.0, self.largest(), cancel)
            .map_err(|error| query_problem(&error, "/output"))?;
        Ok(SensitivitiesResponse { session_id, system_version, doubtful_inputs, sensitivities })
    }
}

/// The derivatives of one output. Each list has those of the largest magnitude, largest first.
#[derive(Serialize, JsonSchema)]
pub struct SensitivitiesResponse {
    pub session_id: SessionName,
    pub system_version: SystemVersion,
    /// Number of inputs whose state is not good. Present if there are any.
    #[serde(skip_serializing_if = "is_default")]
    pub doubtful_inputs: usize,
    #[serde(flatten)]
    pub sensitivities: Sensitivities,
}
