//! What is reported for a case.

use super::base::Base;
use crate::network::islands::Island;
use crate::network::outputs::{
    Errors, Estimate, LimitState, OutputSelection, OutputValue, Reading, resolve_all,
};
use crate::network::{Changes, Network};
use crate::types::network::{Id, NetworkError};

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
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum CaseMethod {
    /// A low-rank correction of the base solution.
    Compensation,
    /// That correction, followed by iterative refinement.
    Refinement,
    /// A new factorization or, if none fits in memory, an iterative solve.
    FromScratch,
}

impl CaseMethod {
    /// Returns the name used in JSON, such as `from_scratch`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Compensation => "compensation",
            Self::Refinement => "refinement",
            Self::FromScratch => "from_scratch",
        }
    }
}

/// The result of one what-if case.
#[derive(Debug, Clone, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct CaseResult {
    /// The values that the [`Report`] asks for. Violations and moves are sorted, largest first.
    pub values: Vec<OutputValue>,
    /// The number of new or worse violations with [`Report::Limits`], and otherwise 0.
    pub violations: usize,
    /// The first 20 islands that the case creates or changes.
    pub islands: Vec<Island>,
    /// The number of such islands.
    pub island_count: usize,
    /// `‖b − A x‖₁` of the changed system. Without edges, each row is divided by its 1-norm.
    pub residual_norm: f64,
    pub method: CaseMethod,
}

/// A [`Report`] with indices in place of names.
pub(super) enum Selected {
    Limits,
    Outputs(Vec<usize>),
    Entries(Vec<usize>),
    LargestMoves(usize),
}

impl Selected {
    pub fn new(report: &Report, network: &Network) -> Result<Self, NetworkError> {
        Ok(match report {
            Report::Limits => Self::Limits,
            Report::Outputs(selection) => Self::Outputs(network.select(selection)?),
            Report::Entries(ids) => Self::Entries(resolve_all(ids, |id| network.unknown(id))?),
            Report::LargestMoves(count) => Self::LargestMoves(*count),
        })
    }

    /// Returns the largest number of values per case.
    pub fn len(&self, network: &Network) -> usize {
        match self {
            Self::Limits => MAX_LISTED.min(network.output_count()),
            Self::Outputs(indices) | Self::Entries(indices) => indices.len(),
            Self::LargestMoves(count) if network.output_count() == 0 => network.order().min(*count),
            Self::LargestMoves(count) => network.output_count().min(*count),
        }
    }
}

/// The outputs of the base case, and the ranges within which a flow need not be examined.
#[derive(Debug)]
pub(super) struct Screen {
    before: Vec<Option<Estimate>>,
    pub quiet_ranges: Vec<[f64; 2]>,
    /// The errors of a flow and of `x` that the ranges allow for.
    margins: [f64; 2],
}

impl Screen {
    pub fn new(base: &Base) -> Self {
        let network = &base.network;
        let (before, x_error): (Vec<_>, _) = base.read(|it| {
            ((0..network.output_count()).map(|index| it.output(index)).collect(), it.errors.x)
        });
        let margins = [ERROR_MARGIN * base.residual.bound, ERROR_MARGIN * x_error];
        let values = network.edges.iter().flat_map(|edges| &edges.values);
        let mut screen = Self { before, quiet_ranges: vec![], margins };
        let ranges = values.enumerate().map(|(index, values)| {
            let [low, high] = screen.accepted_range(network, index);
            let margin = 2.0 * (margins[0] + 2.0 * values.weight.abs() * margins[1]);
            [low + margin, high - margin]
        });
        screen.quiet_ranges = ranges.collect();
        screen
    }

    /// Returns the limits of an output, widened to an existing violation and its tolerance.
    fn accepted_range(&self, network: &Network, index: usize) -> [f64; 2] {
        let (limits, before) = (network.limits[index], self.before[index]);
        let [min, max] = limits.range();
        match before.filter(|it| it.state(limits) == LimitState::Violated) {
            Some(it) if it.value > max => [min, it.value + (WORSENING * max.abs()).max(it.bound)],
            Some(it) => [it.value - (WORSENING * min.abs()).max(it.bound), max],
            None => [min, max],
        }
    }

    fn covers(&self, errors: Errors) -> bool {
        errors.flow.map_or(errors.x <= self.margins[1], |error| error <= self.margins[0])
    }

    /// Returns how far beyond its limit an output is, relative to that limit, if it is reported.
    fn severity(&self, case: &Reading, index: usize) -> Option<f64> {
        let limits = Some(case.network.limits[index]).filter(|limits| limits.is_set())?;
        let after = case.output(index)?;
        let ([min, max], [low, high]) = (limits.range(), self.accepted_range(case.network, index));
        let severity = |value: f64| {
            let (above, below) = (value - max, min - value);
            let (excess, limit) = if above > below { (above, max) } else { (below, min) };
            excess
                / if limit == 0.0 {
                    (after.bound / WORSENING).max(f64::MIN_POSITIVE)
                } else {
                    limit.abs()
                }
        };
        let is_new = match after.state(limits) {
            LimitState::Violated => after.value <= low || after.value >= high,
            LimitState::Uncertain => {
                let is_as_before = |it: Estimate| {
                    it.state(limits) == LimitState::Uncertain
                        && severity(after.value) < severity(it.value) + WORSENING
                };
                (after.value - after.bound <= low || after.value + after.bound >= high)
                    && !self.before[index].is_some_and(is_as_before)
            }
            LimitState::Within | LimitState::Undetermined => false,
        };
        is_new.then(|| severity(after.value))
    }

    /// Builds the result of a case. `suspects` are the edges whose flows left their quiet ranges,
    /// if they were checked.
    pub fn report(
        &self,
        base: &Base,
        case: &Reading,
        selected: &Selected,
        suspects: Option<&[usize]>,
        (residual_norm, method): (f64, CaseMethod),
    ) -> CaseResult {
        let output = |&index: &usize| OutputValue {
            base: self.before[index].map(|it| it.value),
            ..case.value(index)
        };
        let entry_before =
            |index: usize| base.islands.of(index as u32).is_none().then(|| base.x[index]);
        let entry = |&index: &usize| OutputValue { base: entry_before(index), ..case.entry(index) };
        let (network, mut violations) = (case.network, 0);
        let values = match selected {
            Selected::Outputs(indices) => indices.iter().map(output).collect(),
            Selected::Entries(indices) => indices.iter().map(entry).collect(),
            Selected::Limits => {
                let candidates = match suspects.filter(|_| self.covers(case.errors)) {
                    Some(suspects) => with_other_outputs(suspects, case.changes, network),
                    None => Vec::from_iter(0..network.output_count()),
                };
                let found =
                    candidates.into_iter().filter_map(|it| Some((it, self.severity(case, it)?)));
                let found = Vec::from_iter(found);
                violations = found.len();
                largest(found, MAX_LISTED).iter().map(output).collect()
            }
            Selected::LargestMoves(count) if network.output_count() == 0 => {
                let moves =
                    (0..network.order()).map(|it| (it, ((case.x)(it as u32) - base.x[it]).abs()));
                largest(moves.collect(), *count).iter().map(entry).collect()
            }
            Selected::LargestMoves(count) => {
                let moved =
                    |it| Some((it, (case.output(it)?.value - self.before[it]?.value).abs()));
                let moves = (0..network.output_count()).filter_map(moved);
                largest(moves.collect(), *count).iter().map(output).collect()
            }
        };
        let new_islands = || case.islands.new_since(&base.islands);
        let (islands, island_count) =
            (new_islands().take(MAX_LISTED).cloned().collect(), new_islands().count());
        CaseResult { values, violations, islands, island_count, residual_norm, method }
    }
}

/// Adds the outputs that have no valid quiet range to `suspects`.
fn with_other_outputs(suspects: &[usize], changes: &Changes, network: &Network) -> Vec<usize> {
    let changed = changes.edges.iter().map(|it| it.0 as usize);
    let changed = changed.filter(|edge| suspects.binary_search(edge).is_err());
    let plain = network.edge_count()..network.output_count();
    suspects.iter().copied().chain(changed).chain(plain).collect()
}

/// Returns the keys of the `count` largest scores, in descending order of score.
pub(super) fn largest<Key: Ord>(mut scores: Vec<(Key, f64)>, count: usize) -> Vec<Key> {
    let order = |a: &(Key, f64), b: &(Key, f64)| b.1.total_cmp(&a.1).then_with(|| a.0.cmp(&b.0));
    if count < scores.len() {
        scores.select_nth_unstable_by(count, order);
        scores.truncate(count);
    }
    scores.sort_unstable_by(order);
    scores.into_iter().map(|(key, _)| key).collect()
}
