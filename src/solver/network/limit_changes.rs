//! [`LimitChange`]: the limits that an update or a replacement has set, changed or removed.

use std::collections::BTreeMap;

use super::Network;
use crate::types::network::Limits;

/// The limits of one edge or output, before and after a change.
#[derive(Debug, Clone, PartialEq)]
pub struct LimitChange {
    /// The name of the edge or output.
    pub output: String,
    /// Its earlier limits.
    pub before: Limits,
    /// Its new limits. A removed output has none.
    pub after: Limits,
}

/// The limits that outputs had before an update, by name, because an update can move an output.
pub(super) type EarlierLimits = BTreeMap<String, Limits>;

impl Network {
    /// Returns whether any edge or output has a limit. O(outputs).
    pub fn has_limits(&self) -> bool {
        self.limits.iter().any(|limits| limits.is_set())
    }

    /// Returns the limits that `successor` sets, changes or lacks. O(m log m) for m outputs.
    pub fn limit_changes_in(&self, successor: Option<&Self>) -> Vec<LimitChange> {
        let earlier = self.named_limits(0..self.output_count()).collect();
        successor.unwrap_or(&Self::empty(0)).changes_since(earlier)
    }

    /// Iterates over the names and limits of `outputs`.
    pub(super) fn named_limits(
        &self,
        outputs: impl Iterator<Item = usize>,
    ) -> impl Iterator<Item = (String, Limits)> {
        outputs.map(|index| (self.output_name(index).to_owned(), self.limits[index]))
    }

    /// Returns the `earlier` limits that differ from the current ones.
    pub(super) fn changes_since(&self, earlier: EarlierLimits) -> Vec<LimitChange> {
        let change = |(output, before): (String, Limits)| {
            let index = self.find_output(&output);
            let after = index.map_or_else(Limits::default, |index| self.limits[index]);
            (after != before).then_some(LimitChange { output, before, after })
        };
        earlier.into_iter().filter_map(change).collect()
    }
}
