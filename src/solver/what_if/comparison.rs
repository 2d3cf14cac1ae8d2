//! [`Comparison`]: builds the [`CaseResult`] of a solved case.

use super::base::Base;
use super::baseline::{Baseline, Violations};
use super::cases::Solved;
use super::ranking::largest;
use super::report::{CaseResult, MAX_LISTED, ViolationCounts};
use super::screen::{Screen, candidates};
use super::selected::Selected;
use crate::network::Network;
use crate::network::islands::Island;
use crate::network::outputs::OutputValue;

/// A solved case beside the base case. All indices are those of the network of the case.
pub(super) struct Comparison<'a> {
    pub base: &'a Base,
    pub baseline: &'a Baseline,
    pub screen: &'a Screen,
    pub case: &'a Solved<'a>,
}

impl Comparison<'_> {
    /// Returns the result of the case, with the `selected` values.
    pub(super) fn result(&self, selected: &Selected) -> CaseResult {
        let case = self.case.reading;

        let mut violation_counts = ViolationCounts::default();
        let values = match selected {
            Selected::Outputs { indices, .. } => self.outputs(indices),
            Selected::Entries(indices) => self.entries(indices),
            Selected::Limits => {
                let Violations { severities, counts } = self.violations();
                violation_counts = counts;
                self.outputs(&largest(severities, MAX_LISTED))
            }
            Selected::LargestMoves(count) if case.network.output_count() == 0 => {
                self.entries(&largest(self.entry_moves(), *count))
            }
            Selected::LargestMoves(count) => self.outputs(&largest(self.output_moves(), *count)),
        };

        let new_islands = || case.islands.new_since(&self.base.islands);
        let listed_islands = new_islands().take(MAX_LISTED);

        CaseResult {
            values,
            violations: violation_counts.new + violation_counts.worse,
            violation_counts,
            islands: listed_islands.map(|island| with_labels(island, case.network)).collect(),
            island_count: new_islands().count(),
            method: self.case.method,
        }
    }

    fn violations(&self) -> Violations {
        let case = self.case.reading;
        let suspects = if self.screen.covers(case.errors) { self.case.suspects } else { None };
        self.baseline.compare(case, &candidates(suspects, case))
    }

    /// Returns these outputs, each with its value in the base case.
    fn outputs(&self, indices: &[usize]) -> Vec<OutputValue> {
        let output = |&index: &usize| OutputValue {
            base: self.baseline.value(index),
            ..self.case.reading.value(index)
        };
        indices.iter().map(output).collect()
    }

    /// Returns these entries of `x`, each with its value in the base case.
    fn entries(&self, indices: &[usize]) -> Vec<OutputValue> {
        let entry = |&index: &usize| OutputValue {
            base: self.base_entry(index),
            ..self.case.reading.entry(index)
        };
        indices.iter().map(entry).collect()
    }

    /// Returns the index and the absolute change of each output that has a value in both cases.
    fn output_moves(&self) -> Vec<(usize, f64)> {
        let case = self.case.reading;
        let output_move = |index: usize| {
            let change = case.output(index)?.value - self.baseline.value(index)?;
            Some((index, change.abs()))
        };
        (0..case.network.output_count()).filter_map(output_move).collect()
    }

    /// Returns the index and the absolute change of each entry of `x` that has a value in the base case.
    fn entry_moves(&self) -> Vec<(usize, f64)> {
        let case = self.case.reading;
        let entry_move = |index: usize| {
            let change = (case.x)(index as u32) - self.base_entry(index)?;
            Some((index, change.abs()))
        };
        (0..case.network.order()).filter_map(entry_move).collect()
    }

    /// Returns `x[index]` in the base case, or `None` if that had another node there, or had this one
    /// in an island.
    fn base_entry(&self, index: usize) -> Option<f64> {
        let is_same_node = !self.case.is_restructured || self.has_same_label(index);
        if !is_same_node || self.base.islands.of(index as u32).is_some() {
            return None;
        }
        Some(self.base.x[index])
    }

    /// Returns whether both networks have the same label at `index`, or neither has any labels.
    fn has_same_label(&self, index: usize) -> bool {
        let in_base = self.base.network.labels().map(|labels| labels.get(index));
        let in_case = self.case.reading.network.labels().map(|labels| labels.get(index));
        in_base == in_case
    }
}

/// Returns `island` with the labels of its unknowns in place of their indices.
fn with_labels(island: &Island<u32>, network: &Network) -> Island {
    let Island { count, imbalance, is_balanced, .. } = *island;
    let unknowns = island.unknowns.iter().map(|&node| network.label(node as usize)).collect();
    Island { unknowns, count, imbalance, is_balanced }
}
