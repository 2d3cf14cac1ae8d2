//! The public types that select and hold what is reported for a case.

use crate::network::islands::Island;
use crate::network::outputs::{OutputSelection, OutputValue};
use crate::types::network::Id;

/// Maximum number of violations, and of islands, that are listed for one case.
pub(super) const MAX_LISTED: usize = 20;

/// Which values [`WhatIf::evaluate`](crate::WhatIf::evaluate) returns for each case.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Report {
    /// The 20 worst violations that are new, or worse by at least 1 % of the limit. An
    /// [uncertain](crate::LimitState::Uncertain) output counts as a violation, unless it was already
    /// uncertain without the case and has not worsened.
    Limits,
    /// These outputs.
    Outputs(OutputSelection),
    /// These entries of `x`.
    Entries(Vec<Id>),
    /// This many outputs with the largest change, or entries of `x` if there are no outputs.
    LargestMoves(usize),
}

/// How a case was solved.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum CaseMethod {
    /// A low-rank correction of the base solution.
    #[default]
    Compensation,
    /// That correction, followed by iterative refinement.
    Refinement,
    /// A new factorization or, if none fits in memory, an iterative solve.
    FromScratch,
}

/// The result of one what-if case. In JSON, fields that would be empty or 0 are omitted.
#[derive(Debug, Clone, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct CaseResult {
    /// The values that the report selects. Violations and moves are sorted, largest first.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "is_default"))]
    pub values: Vec<OutputValue>,
    /// For a report of limits, the number of violations that are new or worse.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "is_default"))]
    pub violations: usize,
    /// For a report of limits, how the violations compare with those without the case.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "is_default"))]
    pub violation_counts: ViolationCounts,
    /// The first 20 islands that the case creates or changes.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "is_default"))]
    pub islands: Vec<Island>,
    /// The number of such islands.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "is_default"))]
    pub island_count: usize,
    /// Omitted in JSON for `compensation`, the usual method.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "is_default"))]
    pub method: CaseMethod,
}

/// The violations of limits in a case, compared with those without it.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub struct ViolationCounts {
    /// Violations by outputs that were not in violation without the case.
    pub new: usize,
    /// Existing ones that have grown by at least 1 % of the limit.
    pub worse: usize,
    /// Existing ones that are neither worse nor relieved.
    pub remaining: usize,
    /// Existing ones whose output is now within its limits, or was removed.
    pub relieved: usize,
}

impl std::fmt::Display for ViolationCounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { new, worse, remaining, relieved } = self;
        write!(f, "new: {new}, worse: {worse}, remaining: {remaining}, relieved: {relieved}")
    }
}

#[cfg(feature = "serde")]
fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
