//! Schemas of what-if queries and of requests for sensitivities.

use schemars::JsonSchema;
use serde_json::{Value, json};

use crate::protocol::request::costs::Edits;
use crate::protocol::request::network::{EdgeId, Id, Name};
use crate::protocol::sensitivities::{DEFAULT_LARGEST, MAX_LARGEST};
use crate::protocol::what_if::{MAX_CASES, MAX_LISTED, MAX_REPORTED_VALUES};

/// Changes to evaluate without applying them, and what to report for each.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields, example = Self::example())]
pub struct WhatIfRequest {
    pub cases: Cases,
    #[schemars(extend("default" = "limits"))]
    pub report: Option<Report>,
}

impl WhatIfRequest {
    /// Returns an example that fits any system with two unknowns or more.
    pub fn example() -> Value {
        json!({
            "cases": [{ "name": "more load", "delta_costs": { "indices": [1], "values": [-0.2] } }],
            "report": { "entries": [0, 1] },
        })
    }
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
pub enum Cases {
    /// The outage of each edge that is in service.
    EachEdge(#[schemars(extend("const" = "each_edge"))] String),
    Listed(#[schemars(length(max = MAX_CASES))] Vec<WhatIfCase>),
}

/// An update that is evaluated but not applied.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct WhatIfCase {
    /// Repeated in the result.
    pub name: Option<Name>,
    #[schemars(flatten)]
    pub edits: Edits,
}

#[derive(JsonSchema)]
#[schemars(untagged, inline, deny_unknown_fields)]
pub enum Report {
    /// The violations of limits that are new or worse.
    Limits(#[schemars(extend("const" = "limits"))] String),
    Outputs {
        outputs: ReportedOutputs,
    },
    /// Entries of `x`.
    Entries {
        #[schemars(length(max = MAX_LISTED))]
        entries: Vec<Id>,
    },
    /// The outputs that change most, or the entries of `x` if there are no outputs.
    LargestMoves {
        #[schemars(range(min = 1, max = MAX_REPORTED_VALUES))]
        largest_moves: u32,
    },
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
pub enum ReportedOutputs {
    All(#[schemars(extend("const" = "all"))] String),
    Listed(#[schemars(length(max = MAX_LISTED))] Vec<EdgeId>),
}

/// A request for the derivatives of an edge's flow or of an output.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields, example = Self::example())]
pub struct SensitivitiesRequest {
    pub output: EdgeId,
    /// The length of each list of derivatives.
    #[schemars(range(min = 1, max = MAX_LARGEST), extend("default" = DEFAULT_LARGEST))]
    pub largest: Option<u32>,
}

impl SensitivitiesRequest {
    pub fn example() -> Value {
        json!({ "output": "spread", "largest": 5 })
    }
}
