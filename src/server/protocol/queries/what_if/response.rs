//! The lines of a what-if response.

use schemars::JsonSchema;
use serde::Serialize;
use weir_policy::ids::{SessionName, SystemVersion};
use weir_solver::CaseResult;

use crate::json::is_default;
use crate::problem::Problem;

/// One line of a what-if response: the start, one line per case in order, and the end. A response
/// without its end is incomplete.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
#[schemars(extend("x-variant-suffix" = "Line"))]
pub enum WhatIfLine {
    WhatIfStarted(Started),
    Case(CaseLine),
    CaseError(CaseError),
    WhatIfEnded(Counts),
}

impl WhatIfLine {
    /// Encodes lines as NDJSON.
    pub fn encode(lines: &[Self]) -> Vec<u8> {
        let mut out = Vec::with_capacity(256 * lines.len());
        for line in lines {
            serde_json::to_writer(&mut out, line).expect("a line has only string keys");
            out.push(b'\n');
        }
        out
    }
}

/// The state from which all cases start.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct Started {
    pub session_id: SessionName,
    pub system_version: SystemVersion,
    /// The number of cases that follow.
    pub cases: usize,
    /// Whether each case is solved iteratively, because no factorization fit in memory.
    pub iterative: bool,
    /// The number of outputs that violate a limit without any case.
    pub base_violations: usize,
    /// The number of outputs with limits that have no value without any case, because of an island.
    pub base_undetermined: usize,
    /// Number of inputs whose state is not good. Present if there are any.
    #[serde(skip_serializing_if = "is_default")]
    pub doubtful_inputs: usize,
}

/// The result of one case. Fields that would be empty or 0 are omitted.
#[derive(Debug, Serialize, JsonSchema)]
pub struct CaseLine {
    /// The position of the case in the request.
    pub index: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(flatten)]
    pub result: CaseResult,
}

/// A case that is invalid or has no solution.
#[derive(Debug, Serialize, JsonSchema)]
pub struct CaseError {
    /// The position of the case in the request.
    pub index: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub problem: Problem,
}

/// The numbers of cases by outcome.
#[derive(Debug, Clone, Copy, Default, Serialize, JsonSchema)]
pub struct Counts {
    pub cases: usize,
    /// Omitted unless the report is `limits`, because no other counts violations.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub with_violations: Option<usize>,
    pub with_islands: usize,
    pub failed: usize,
}
