//! [`Selected`]: a [`Report`] whose names have been resolved in a network.

use super::report::{MAX_LISTED, Report};
use crate::network::Network;
use crate::network::outputs::{OutputSelection, resolve_all};
use crate::types::network::NetworkError;

/// A [`Report`] with indices in place of names.
pub(super) enum Selected {
    Limits,
    Outputs {
        indices: Vec<usize>,
        /// What the caller has asked for, which may mean other outputs in another network.
        requested: OutputSelection,
    },
    Entries(Vec<usize>),
    LargestMoves(usize),
}

impl Selected {
    /// Resolves the names in `report`.
    ///
    /// # Errors
    /// Fails if `network` lacks one of its outputs or unknowns.
    pub(super) fn new(report: &Report, network: &Network) -> Result<Self, NetworkError> {
        Ok(match report {
            Report::Limits => Self::Limits,
            Report::Outputs(requested) => {
                Self::Outputs { indices: network.select(requested)?, requested: requested.clone() }
            }
            Report::Entries(ids) => Self::Entries(resolve_all(ids, |id| network.unknown(id))?),
            Report::LargestMoves(count) => Self::LargestMoves(*count),
        })
    }

    /// Translates this selection from the `base` network to a `changed` one, whose indices differ.
    /// Listed outputs are matched by name, and unknowns by label.
    ///
    /// # Errors
    /// Fails if `changed` lacks one of them.
    pub(super) fn reindexed(
        &self,
        base: &Network,
        changed: &Network,
    ) -> Result<Self, NetworkError> {
        let report = match self {
            Self::Limits => Report::Limits,
            Self::Outputs { indices, requested: OutputSelection::Listed(_) } => {
                let names = indices.iter().map(|&index| base.output_name(index).into()).collect();
                Report::Outputs(OutputSelection::Listed(names))
            }
            Self::Outputs { requested, .. } => Report::Outputs(requested.clone()),
            Self::Entries(indices) => {
                Report::Entries(indices.iter().map(|&index| base.label(index)).collect())
            }
            Self::LargestMoves(count) => Report::LargestMoves(*count),
        };
        Self::new(&report, changed)
    }

    /// Returns the largest number of values per case.
    pub(super) fn len(&self, network: &Network) -> usize {
        match self {
            Self::Limits => MAX_LISTED.min(network.output_count()),
            Self::Outputs { indices, .. } | Self::Entries(indices) => indices.len(),
            Self::LargestMoves(count) if network.output_count() == 0 => network.order().min(*count),
            Self::LargestMoves(count) => network.output_count().min(*count),
        }
    }
}
