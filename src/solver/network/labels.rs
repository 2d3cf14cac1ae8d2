//! [`Labels`]: the labels of a system, apart from its solver.

use std::sync::Arc;

use super::Network;
use super::names::{self, Names};
use crate::types::network::{Id, NetworkError};

/// A copy of the labels of a system, which may have none. It shares their memory until either side
/// changes them.
#[derive(Debug, Clone, Default)]
pub struct Labels(Option<Arc<Names>>);

impl Labels {
    /// Returns the current labels of `network`. O(1).
    pub fn of(network: Option<&Network>) -> Self {
        Self(network.and_then(|network| network.labels.clone()))
    }

    /// Catches up with `network`, which differs only in its order and at `positions`.
    pub fn refresh(&mut self, network: Option<&Network>, positions: &[u32]) {
        let current = network.and_then(Network::labels).filter(|_| !positions.is_empty());
        if let Some((names, current)) = self.0.as_mut().zip(current) {
            let names = Arc::make_mut(names);
            names.resize(current.len());
            // A label may have moved, and must not be in two places at once.
            for &position in positions {
                names.replace(position, String::new());
            }
            for &position in positions {
                names.replace(position, current[position as usize].clone());
            }
        }
    }

    /// Returns the label of each position. That of a vacant one is empty. O(1).
    pub fn all(&self) -> Option<Arc<Vec<String>>> {
        self.0.as_ref().map(|names| Arc::clone(&names.list))
    }

    /// Returns the labels at those `positions` that are in range.
    pub fn select(&self, positions: &[u32]) -> Option<Vec<String>> {
        let list = &self.0.as_ref()?.list;
        Some(
            positions.iter().filter_map(|&position| list.get(position as usize).cloned()).collect(),
        )
    }

    /// Returns the positions of `ids`. An index is returned as it is, even if it is out of range.
    ///
    /// # Errors
    /// Fails at the first unknown label.
    pub fn positions(&self, ids: &[Id]) -> Result<Vec<u32>, NetworkError> {
        let position = |(index, id)| {
            let found = names::resolve(id, usize::MAX, self.0.as_deref().as_slice(), "a label");
            let found = found.map_err(|error| NetworkError { index, ..error })?;
            Ok(u32::try_from(found).unwrap_or(u32::MAX))
        };
        ids.iter().enumerate().map(position).collect()
    }

    /// Returns the approximate size in bytes.
    pub fn memory_bytes(&self) -> u64 {
        self.0.as_ref().map_or(0, |names| names.memory_bytes())
    }
}
