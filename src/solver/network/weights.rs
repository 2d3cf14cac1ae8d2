//! [`WeightSummary`]: what the bounds of outputs need to know about the weights of a network.

use super::Changes;
use super::edges::Edges;
use super::islands::Islands;

/// Facts that take a graph search to find, and that hold until a weight or the structure changes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WeightSummary {
    pub has_negative: bool,
    has_islands: bool,
    /// Computed on first use, because the bounds of flows need it only with negative weights.
    max_resistance: Option<f64>,
}

impl WeightSummary {
    /// O(n + edges).
    pub(crate) fn new(edges: &Edges) -> Self {
        Self {
            has_negative: edges.negative_count() > 0,
            has_islands: !Islands::find(edges, &Changes::default()).groups.is_empty(),
            max_resistance: None,
        }
    }

    /// Returns the islands of `edges`. Their imbalances depend on `b`, so they are found again.
    pub(crate) fn islands(&self, edges: &Edges) -> Islands {
        if self.has_islands {
            Islands::find(edges, &Changes::default())
        } else {
            Islands::default()
        }
    }

    /// See [`Edges::max_resistance`].
    pub(crate) fn max_resistance(&mut self, edges: &Edges) -> f64 {
        *self.max_resistance.get_or_insert_with(|| edges.max_resistance())
    }
}
