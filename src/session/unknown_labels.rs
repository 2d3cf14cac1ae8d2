//! The labels of a session's unknowns, for reads that must not wait for the solver. They change only
//! when the system is replaced.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use weir_solver::{Id, Network, NetworkDefinition, NetworkError, Solver};

use crate::ids::SystemVersion;

/// A copy of a system's labels. Cloning is O(1).
#[derive(Debug, Clone)]
pub struct UnknownLabels {
    /// A network with only the labels.
    network: Arc<Network>,
    since: SystemVersion,
}

/// The indices and labels of some or all unknowns.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ResolvedLabels {
    /// The labels have been the same at least since this version.
    pub since: SystemVersion,
    /// The index for each requested ID. An index that was requested as such may be out of range.
    pub indices: Vec<u32>,
    /// The labels at those `indices` that are in range, or all labels if no IDs were given. `None`
    /// if the system has no labels.
    pub labels: Option<Vec<String>>,
}

impl UnknownLabels {
    /// Copies the labels of `solver`. O(n) if it has any.
    pub fn new(solver: &Solver) -> Self {
        let labels = solver.network().and_then(Network::labels).map(<[String]>::to_vec);
        let definition = NetworkDefinition { order: solver.order(), labels, ..Default::default() };
        let network = Network::new(definition).expect("the labels are those of a valid network");
        Self { network: Arc::new(network), since: SystemVersion(solver.version()) }
    }

    pub fn memory_bytes(&self) -> u64 {
        self.network.memory_bytes()
    }

    /// Returns the labels at those `indices` that are in range, or `None` if there are no labels.
    pub fn select(&self, indices: &[u32]) -> Option<Vec<String>> {
        let labels = self.network.labels()?;
        Some(indices.iter().filter_map(|&index| labels.get(index as usize).cloned()).collect())
    }

    /// Looks up `ids`, or all unknowns.
    ///
    /// # Errors
    /// Fails at the first unknown label.
    pub fn resolve(&self, ids: Option<&[Id]>) -> Result<ResolvedLabels, NetworkError> {
        let lookup = |(index, id)| self.index(id).map_err(|error| NetworkError { index, ..error });
        let indices = ids.into_iter().flatten().enumerate().map(lookup);
        let indices = indices.collect::<Result<Vec<_>, _>>()?;
        let labels = match ids {
            Some(_) => self.select(&indices),
            None => self.network.labels().map(<[String]>::to_vec),
        };
        Ok(ResolvedLabels { since: self.since, indices, labels })
    }

    fn index(&self, id: &Id) -> Result<u32, NetworkError> {
        match id {
            Id::Index(index) => Ok(*index as u32),
            Id::Name(_) => self.network.unknown(id).map(|index| index as u32),
        }
    }
}
