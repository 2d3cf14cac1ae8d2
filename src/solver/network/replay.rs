//! Replays a log of updates on a system, without solving it.

use super::{Network, RoundingErrors, apply_update};
use crate::error::Error;
use crate::sparse::csr::LinearSystem;
use crate::system::Storage;
use crate::types::update::Update;

/// Why a sequence of updates cannot be replayed on a system.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ReplayError {
    /// An update is invalid for the system that the earlier updates produced.
    #[error("logged update {index} (counting from 0) cannot be replayed: {error}")]
    Rejected {
        /// The zero-based position of the update in the sequence.
        index: usize,
        /// Why the update cannot be applied.
        error: Error,
    },
}

/// Returns the system after `updates`, applied in order, and applies them to `network` and `rounding`
/// too. O(nnz), plus logarithmic time per edit.
///
/// # Errors
/// An update is invalid for the system that the earlier updates produced. `network` is then in an
/// unspecified state.
pub fn replay<'a>(
    system: LinearSystem,
    network: &mut Option<Network>,
    rounding: &mut RoundingErrors,
    updates: impl IntoIterator<Item = &'a Update>,
) -> Result<LinearSystem, ReplayError> {
    let mut replay = Replay::new(system, network.take(), std::mem::take(rounding));
    for (index, update) in updates.into_iter().enumerate() {
        replay.apply(update).map_err(|error| ReplayError::Rejected { index, error })?;
    }
    let system;
    (system, *network, *rounding) = replay.finish();
    Ok(system)
}

/// A system to which updates are applied one at a time, as in [`replay`].
pub struct Replay {
    storage: Storage,
    network: Option<Network>,
    rounding: RoundingErrors,
}

impl Replay {
    /// O(nnz).
    pub fn new(system: LinearSystem, network: Option<Network>, rounding: RoundingErrors) -> Self {
        Self { storage: Storage::new(system), network, rounding }
    }

    /// Applies `update` atomically, in logarithmic time per edit.
    ///
    /// # Errors
    /// Fails if it is invalid for the current system.
    pub fn apply(&mut self, update: &Update) -> Result<(), Error> {
        apply_update(update, &mut self.storage, &mut self.network, &mut self.rounding).map(drop)
    }

    /// Returns the current labels, edges, inputs and outputs, if the system has any.
    pub fn network(&self) -> Option<&Network> {
        self.network.as_ref()
    }

    /// Returns what the updates have made of the arguments of [`new`](Self::new). O(nnz).
    pub fn finish(self) -> (LinearSystem, Option<Network>, RoundingErrors) {
        (self.storage.into_system(), self.network, self.rounding)
    }
}
