//! The entries of `x` in an iteration update, and how they are selected, merged and applied.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_solver::advanced::DenseChange;

/// Memory for one entry: a `u32` index and an `f64` value.
const ENTRY_BYTES: usize = 12;

/// Memory for a label apart from its text, as a number of entries.
const LABEL_OVERHEAD_ENTRIES: usize = 4;

/// Selected entries of `x`, in ascending index order.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct XPartial {
    pub indices: Vec<u32>,
    pub values: Vec<f64>,
    /// The length of `x`, if labels have changed. Pad the copy to it before applying the entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unknowns: Option<u32>,
    /// The index and label of each followed entry whose label is new to the subscriber. An empty
    /// label means that the position is vacant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<(u32, String)>,
    /// Whether only the largest changes are included, so that a copy of `x` may be out of date.
    pub truncated: bool,
    /// The indices of the largest changes, for subscribers that follow only those. `None` if all
    /// entries qualify, or if the change is `dense`.
    #[serde(skip)]
    pub largest: Option<Vec<u32>>,
    /// Takes the place of `indices` and `values` after a change of most entries. Each subscriber gets a
    /// [selection](Self::select) or the [list](Self::listed) instead.
    #[serde(skip)]
    pub dense: Option<DenseChange>,
}

impl XPartial {
    /// Returns the number of entries, with labels counted as entries of the same memory.
    pub fn size(&self) -> usize {
        let entries = self.dense.as_ref().map_or(self.indices.len(), |dense| dense.x().len());
        let label_size = |label: &str| LABEL_OVERHEAD_ENTRIES + label.len() / ENTRY_BYTES;
        entries + self.labels.iter().map(|(_, label)| label_size(label)).sum::<usize>()
    }

    /// Returns the entries at `indices`, which must be ascending. O(k log n) for k indices.
    pub fn select(&self, indices: &[u32]) -> Self {
        let labels = indices.iter().filter_map(|&index| self.label_entry(index).cloned()).collect();
        let entries = indices.iter().filter_map(|&index| Some((index, self.value(index)?)));
        // Nearly every entry of a dense change has a value.
        let expected = if self.dense.is_some() { indices.len() } else { 0 };
        let mut columns = (Vec::with_capacity(expected), Vec::with_capacity(expected));
        columns.extend(entries);
        let (indices, values) = columns;
        Self { indices, values, labels, largest: None, dense: None, ..*self }
    }

    /// Returns whether a subscriber that follows the largest changes receives only some of these.
    pub fn has_limited_preview(&self) -> bool {
        self.largest.is_some() || self.dense.as_ref().is_some_and(DenseChange::has_limited_preview)
    }

    /// Returns the largest changes, or `None` if all qualify. O(n) for a dense change.
    pub fn preview(&self) -> Option<Self> {
        let selected = match &self.dense {
            Some(dense) => self.select(&dense.largest()?),
            None => self.select(self.largest.as_ref()?),
        };
        Some(Self { truncated: true, labels: self.labels.clone(), ..selected })
    }

    /// Returns the same changes as a list, or `None` if they are one already. O(n).
    pub fn listed(&self) -> Option<Self> {
        let dense = self.dense.as_ref()?;
        let order = dense.x().len();
        let mut listed = Self {
            indices: Vec::with_capacity(order),
            values: Vec::with_capacity(order),
            dense: None,
            ..self.clone()
        };
        for index in 0..order as u32 {
            if let Some(value) = dense.get(index) {
                listed.push(index, value);
            }
        }
        Some(listed)
    }

    /// Combines these changes with the ones that follow them, in linear time. Truncated changes
    /// replace the earlier ones instead, unless they are empty, so that their size stays limited.
    pub fn followed_by(&self, newer: &Self) -> Self {
        let mut union = Self { truncated: newer.truncated, ..Self::default() };
        let keeps_older = !newer.truncated || newer.indices.is_empty();
        let mut older = self.entries().filter(|_| keeps_older).peekable();

        // Both lists are ascending. If both have an index, the newer value wins.
        for (index, value) in newer.entries() {
            while let Some((older_index, older_value)) = older.next_if(|&(next, _)| next <= index) {
                if older_index < index {
                    union.push(older_index, older_value);
                }
            }
            union.push(index, value);
        }
        for (index, value) in older {
            union.push(index, value);
        }

        union.unknowns = newer.unknowns.or(self.unknowns);
        union.labels.extend(BTreeMap::from_iter(self.labels.iter().chain(&newer.labels).cloned()));
        union
    }

    /// Writes the entries into `x`, which grows if the system has.
    ///
    /// # Panics
    /// Panics if an index is out of range.
    pub fn apply_to(&self, x: &mut Vec<f64>) {
        if let Some(unknowns) = self.unknowns {
            x.resize(unknowns as usize, 0.0);
        }
        for (index, value) in self.entries() {
            x[index as usize] = value;
        }
    }

    /// Returns the value at `index`, if that entry is included.
    #[inline]
    fn value(&self, index: u32) -> Option<f64> {
        if let Some(dense) = &self.dense {
            return dense.get(index);
        }
        let position = self.indices.binary_search(&index).ok()?;
        Some(self.values[position])
    }

    /// Returns the item of `labels` for `index`, if there is one.
    #[inline]
    fn label_entry(&self, index: u32) -> Option<&(u32, String)> {
        let position = self.labels.binary_search_by_key(&index, |(labeled, _)| *labeled).ok()?;
        Some(&self.labels[position])
    }

    fn entries(&self) -> impl Iterator<Item = (u32, f64)> {
        self.indices.iter().copied().zip(self.values.iter().copied())
    }

    #[inline]
    fn push(&mut self, index: u32, value: f64) {
        self.indices.push(index);
        self.values.push(value);
    }
}
