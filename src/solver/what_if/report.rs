//! What is reported for a case.
//!
//! Most flows of a case stay far from their limits. The [`Screen`] gives each edge a *quiet range*, inside
//! which its flow can be neither a new or worse violation nor a relieved one. Only the flows that leave
//! their ranges, the *suspects*, are compared with the limits and with the base case.

use super::base::Base;
use super::cases::Solved;
use crate::network::Network;
use crate::network::islands::Island;
use crate::network::outputs::{
    Errors, Estimate, LimitState, OutputSelection, OutputValue, Reading, resolve_all,
};
use crate::types::network::{Id, Limits, NetworkError};

/// Maximum number of violations, and of islands, that are listed for one case.
const MAX_LISTED: usize = 20;
/// An existing violation is reported if it grows by this fraction of the limit.
const WORSENING: f64 = 0.01;
/// The [`Screen`] allows for errors of this multiple of those of the base case.
const ERROR_MARGIN: f64 = 256.0;

/// Which values [`WhatIf::evaluate`](crate::WhatIf::evaluate) returns for each case.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Report {
    /// The 20 worst violations that are new, or worse by at least 1 % of the limit. They include
    /// outputs that have become [uncertain](LimitState::Uncertain), or are so and have worsened.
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

/// A [`Report`] with indices in place of names.
pub(super) enum Selected {
    Limits,
    Outputs(Vec<usize>, OutputSelection),
    Entries(Vec<usize>),
    LargestMoves(usize),
}

impl Selected {
    pub(crate) fn new(report: &Report, network: &Network) -> Result<Self, NetworkError> {
        Ok(match report {
            Report::Limits => Self::Limits,
            Report::Outputs(selection) => {
                Self::Outputs(network.select(selection)?, selection.clone())
            }
            Report::Entries(ids) => Self::Entries(resolve_all(ids, |id| network.unknown(id))?),
            Report::LargestMoves(count) => Self::LargestMoves(*count),
        })
    }

    /// Returns the same selection in a `changed` network, whose indices differ from those of `base`.
    pub(crate) fn reindexed(
        &self,
        base: &Network,
        changed: &Network,
    ) -> Result<Self, NetworkError> {
        let report = match self {
            Self::Limits => Report::Limits,
            Self::Outputs(indices, OutputSelection::Listed(_)) => {
                Report::Outputs(OutputSelection::Listed(
                    indices.iter().map(|&index| base.output_name(index).into()).collect(),
                ))
            }
            Self::Outputs(_, selection) => Report::Outputs(selection.clone()),
            Self::Entries(indices) => {
                Report::Entries(indices.iter().map(|&index| base.label(index)).collect())
            }
            Self::LargestMoves(count) => Report::LargestMoves(*count),
        };
        Self::new(&report, changed)
    }

    /// Returns the largest number of values per case.
    pub(crate) fn len(&self, network: &Network) -> usize {
        match self {
            Self::Limits => MAX_LISTED.min(network.output_count()),
            Self::Outputs(indices, _) | Self::Entries(indices) => indices.len(),
            Self::LargestMoves(count) if network.output_count() == 0 => network.order().min(*count),
            Self::LargestMoves(count) => network.output_count().min(*count),
        }
    }
}

/// The outputs of the base case, and the ranges within which a flow need not be examined.
#[derive(Debug, Default)]
pub(super) struct Screen {
    /// The value of each output without any case, unless it is undetermined.
    before: Vec<Option<Estimate>>,
    limits: Vec<Limits>,
    /// The counts of a case that changes no value.
    counts: ViolationCounts,
    pub quiet_ranges: Vec<[f64; 2]>,
    /// The error of a flow that the ranges allow for.
    flow_margin: f64,
    /// The error of `x` that the ranges allow for.
    x_margin: f64,
}

impl Screen {
    pub(crate) fn new(base: &Base) -> Self {
        let network = &base.network;
        let outputs = 0..network.output_count();
        let before = base.read(|reading| outputs.map(|index| reading.output(index)).collect());
        let flow_margin = ERROR_MARGIN * base.residual.bound;
        let x_margin = ERROR_MARGIN * base.read(|reading| reading.errors.x);
        let mut screen =
            Self { flow_margin, x_margin, ..Self::unchecked(before, network.limits.clone()) };

        if let Some(edges) = &network.edges {
            let values = edges.values.iter().enumerate();
            let ranges = values.map(|(edge, values)| screen.quiet_range(edge, values.weight));
            screen.quiet_ranges = ranges.collect();
        }
        screen
    }

    /// Returns the range within which the flow of an `edge` with this `weight` need not be examined.
    fn quiet_range(&self, edge: usize, weight: f64) -> [f64; 2] {
        let [min, max] = self.limits[edge].range();
        let [low, high] = self.accepted_range(edge, self.limits[edge]);
        // A violation must also be examined if it may be relieved.
        let [low, high] = match self.violation(edge) {
            Some(violation) if violation.value > max => [max, high],
            Some(_) => [low, min],
            None => [low, high],
        };
        let margin = 2.0 * (self.flow_margin + 2.0 * weight.abs() * self.x_margin);
        [low + margin, high - margin]
    }

    /// Returns a screen without ranges.
    fn unchecked(before: Vec<Option<Estimate>>, limits: Vec<Limits>) -> Self {
        let mut screen = Self { before, limits, ..Self::default() };
        screen.counts.remaining =
            (0..screen.before.len()).filter_map(|index| screen.violation(index)).count();
        screen
    }

    /// Returns the screen for the outputs of `changed`, which are matched by name with those of `base`.
    pub(crate) fn reindexed(&self, base: &Network, changed: &Network) -> Self {
        let old_output = |index| {
            let old = base.find_output(changed.output_name(index));
            old.map(|old| (self.before[old], self.limits[old])).unwrap_or_default()
        };
        let outputs = 0..changed.output_count();
        let (before, limits) = outputs.map(old_output).unzip();
        let mut screen = Self::unchecked(before, limits);
        screen.counts.relieved = self.counts.remaining - screen.counts.remaining;
        screen
    }

    /// Returns the value of an output that violates its limits without any case.
    fn violation(&self, index: usize) -> Option<Estimate> {
        self.before[index].filter(|before| before.state(self.limits[index]) == LimitState::Violated)
    }

    /// Returns the `limits` of an output, widened to the loading of an existing violation and its
    /// tolerance.
    fn accepted_range(&self, index: usize, limits: Limits) -> [f64; 2] {
        let [min, max] = limits.range();
        let [old_min, old_max] = self.limits[index].range();
        let Some(Estimate { value, bound, .. }) = self.violation(index) else { return [min, max] };

        // Moves a `value` above the upper limit `old` along with that limit to `new`.
        let widen = |value: f64, old: f64, new: f64| {
            let scaled = if old * new > 0.0 { value * (new / old) } else { value + (new - old) };
            scaled + (WORSENING * new.abs()).max(bound)
        };
        if value > old_max {
            [min, widen(value, old_max, max)]
        } else {
            [-widen(-value, -old_min, -min), max]
        }
    }

    /// Returns whether the margins of the quiet ranges allow for the `errors` of a case.
    fn covers(&self, errors: Errors) -> bool {
        match errors.flow {
            Some(error) => error <= self.flow_margin,
            None => errors.x <= self.x_margin || errors.estimated_flow <= self.flow_margin,
        }
    }

    /// Returns how far beyond its limit an output is, relative to that limit, if it is reported.
    fn severity(&self, case: &Reading, index: usize) -> Option<f64> {
        let limits = case.limits(index);
        if !limits.is_set() {
            return None;
        }

        let after = case.output(index)?;
        let [min, max] = limits.range();
        let [low, high] = self.accepted_range(index, limits);

        let severity = |value: f64| {
            let above = value - max;
            let below = min - value;
            let (excess, limit) = if above > below { (above, max) } else { (below, min) };
            let scale = if limit == 0.0 {
                (after.bound / WORSENING).max(f64::MIN_POSITIVE)
            } else {
                limit.abs()
            };
            excess / scale
        };

        let is_new = match after.state(limits) {
            LimitState::Violated => after.value <= low || after.value >= high,
            LimitState::Uncertain => {
                let is_as_before = |before: Estimate| {
                    before.state(limits) == LimitState::Uncertain
                        && severity(after.value) < severity(before.value) + WORSENING
                };
                (after.value - after.bound <= low || after.value + after.bound >= high)
                    && !self.before[index].is_some_and(is_as_before)
            }
            LimitState::Within | LimitState::Undetermined => false,
        };
        is_new.then(|| severity(after.value))
    }

    /// Returns the outputs with new or worse violations, each with its severity, and the counts.
    fn violations(
        &self,
        case: &Reading,
        suspects: Option<&[usize]>,
    ) -> (Vec<(usize, f64)>, ViolationCounts) {
        let mut found = vec![];
        let mut counts = self.counts;
        for index in candidates(suspects.filter(|_| self.covers(case.errors)), case) {
            let severity = self.severity(case, index);
            let is_within = |after: Estimate| after.state(case.limits(index)) == LimitState::Within;
            match (severity, self.violation(index)) {
                (Some(_), None) => counts.new += 1,
                (Some(_), Some(_)) => counts.worse += 1,
                (None, Some(_)) => {
                    counts.relieved += usize::from(case.output(index).is_some_and(is_within))
                }
                (None, None) => {}
            }
            found.extend(severity.map(|severity| (index, severity)));
        }

        // Violations by outputs that the case removes were relieved before this loop.
        counts.remaining -= counts.worse + counts.relieved - self.counts.relieved;
        (found, counts)
    }

    /// Builds the result of a case.
    pub(crate) fn report(&self, base: &Base, solved: &Solved, selected: &Selected) -> CaseResult {
        let Solved { reading: case, suspects, method, is_restructured } = *solved;
        let output = |&index: &usize| OutputValue {
            base: self.before[index].map(|before| before.value),
            ..case.value(index)
        };
        let entry_before = |index: usize| {
            let label =
                |network: &'_ Network| network.labels().map(|labels| labels.get(index).cloned());
            let is_same_node = !is_restructured || label(&base.network) == label(case.network);
            (is_same_node && base.islands.of(index as u32).is_none()).then(|| base.x[index])
        };
        let entry = |&index: &usize| OutputValue { base: entry_before(index), ..case.entry(index) };

        let network = case.network;
        let mut violation_counts = ViolationCounts::default();
        let values = match selected {
            Selected::Outputs(indices, _) => indices.iter().map(output).collect(),
            Selected::Entries(indices) => indices.iter().map(entry).collect(),
            Selected::Limits => {
                let (found, counts) = self.violations(case, suspects);
                violation_counts = counts;
                largest(found, MAX_LISTED).iter().map(output).collect()
            }
            Selected::LargestMoves(count) if network.output_count() == 0 => {
                let moved = |index| {
                    let change = (case.x)(index as u32) - entry_before(index)?;
                    Some((index, change.abs()))
                };
                let moves = (0..network.order()).filter_map(moved);
                largest(moves.collect(), *count).iter().map(entry).collect()
            }
            Selected::LargestMoves(count) => {
                let moved = |index| {
                    let change = case.output(index)?.value - self.before[index]?.value;
                    Some((index, change.abs()))
                };
                let moves = (0..network.output_count()).filter_map(moved);
                largest(moves.collect(), *count).iter().map(output).collect()
            }
        };

        let new_islands = || case.islands.new_since(&base.islands);
        let labeled = |island: &Island<u32>| {
            let Island { count, imbalance, is_balanced, .. } = *island;
            let unknowns =
                island.unknowns.iter().map(|&node| network.label(node as usize)).collect();
            Island { unknowns, count, imbalance, is_balanced }
        };
        let islands = new_islands().take(MAX_LISTED).map(labeled).collect();

        let island_count = new_islands().count();
        let violations = violation_counts.new + violation_counts.worse;
        CaseResult { values, violations, violation_counts, islands, island_count, method }
    }
}

/// Returns `suspects` and the outputs that have no valid range or, without `suspects`, all outputs.
pub(super) fn candidates(
    suspects: Option<&[usize]>,
    Reading { network, changes, .. }: &Reading,
) -> Vec<usize> {
    let Some(suspects) = suspects else { return Vec::from_iter(0..network.output_count()) };
    let changed_edges = changes.edges.iter().map(|&(edge, _)| edge as usize);
    let changed_limits = changes.limits.iter().map(|&(output, _)| output as usize);
    let others =
        changed_edges.chain(changed_limits).chain(network.edge_count()..network.output_count());
    let mut all = Vec::from_iter(suspects.iter().copied().chain(others));
    all.sort();
    all.dedup();
    all
}

/// Returns the keys of the `count` largest scores, in descending order of score.
pub(super) fn largest<Key: Ord>(mut scores: Vec<(Key, f64)>, count: usize) -> Vec<Key> {
    let order = |(key, score): &(Key, f64), (other_key, other_score): &(Key, f64)| {
        other_score.total_cmp(score).then_with(|| key.cmp(other_key))
    };
    if count < scores.len() {
        scores.select_nth_unstable_by(count, order);
        scores.truncate(count);
    }
    scores.sort_unstable_by(order);
    scores.into_iter().map(|(key, _)| key).collect()
}
