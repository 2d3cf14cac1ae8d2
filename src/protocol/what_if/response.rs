//! The lines of a what-if response.

use schemars::JsonSchema;
use serde::Serialize;
use weir_solver::{CaseMethod, CaseResult, Island};

use crate::ids::{SessionName, SystemVersion};
use crate::protocol::json::{finite, is_default};
use crate::protocol::outputs::OutputJson;
use crate::protocol::problem::Problem;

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
}

/// The result of one case. Fields that would be empty or 0 are omitted.
#[derive(Debug, Serialize, JsonSchema)]
pub struct CaseLine {
    /// The position of the case in the request.
    pub index: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The values that `report` selects. For `limits`, the 20 worst new or worse violations.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<OutputJson>,
    /// For `limits`, the number of violations that are new or worse.
    #[serde(skip_serializing_if = "is_default")]
    pub violations: usize,
    /// At most 20 of the parts that have no path to ground.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub islands: Vec<IslandJson>,
    #[serde(skip_serializing_if = "is_default")]
    pub island_count: usize,
    /// Omitted for `compensation`, the usual method.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<CaseMethod>,
}

impl CaseLine {
    pub(super) fn new(
        index: usize,
        name: Option<String>,
        result: CaseResult,
        labels: Option<&[String]>,
    ) -> Self {
        let CaseResult { values, violations, islands, island_count, method, .. } = result;
        let islands = islands.into_iter().map(|island| {
            let Island { unknowns, count, imbalance, is_balanced } = island;
            let unknowns = unknowns.into_iter().map(|it| Unknown::new(it as usize, labels));
            IslandJson { unknowns: unknowns.collect(), count, imbalance, balanced: is_balanced }
        });
        Self {
            index,
            name,
            values: values.into_iter().map(OutputJson::from).collect(),
            violations,
            islands: islands.collect(),
            island_count,
            method: Some(method).filter(|method| *method != CaseMethod::Compensation),
        }
    }
}

/// A part of the network that has no path to ground.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Island")]
pub struct IslandJson {
    /// At most 100 of its unknowns.
    pub unknowns: Vec<Unknown>,
    /// The number of its unknowns.
    pub count: usize,
    /// The sum of its injections.
    #[serde(serialize_with = "finite")]
    pub imbalance: f64,
    /// Whether that sum is 0. Otherwise the values that depend on the island are `null`.
    pub balanced: bool,
}

/// The label of an unknown, or its index if the system has no labels.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Unknown {
    Index(usize),
    Label(String),
}

impl Unknown {
    pub fn new(index: usize, labels: Option<&[String]>) -> Self {
        labels.map_or(Self::Index(index), |labels| Self::Label(labels[index].clone()))
    }
}

impl std::fmt::Display for Unknown {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Index(index) => index.fmt(f),
            Self::Label(label) => label.fmt(f),
        }
    }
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
