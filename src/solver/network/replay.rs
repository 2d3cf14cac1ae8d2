//! Replays a log of updates on a system, without solving it.

use std::borrow::Cow;

use super::{Network, RoundingErrors, Subject, SubjectState, apply_update};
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

    /// Returns what defines a `subject` of the `later` network now, or `None` if the system lacks it.
    /// O(log n), for each term of an input.
    pub fn state_of(&self, subject: &Subject, later: &Network) -> Option<SubjectState> {
        self.network().state_of(subject, &self.storage, later)
    }

    /// Returns the subjects of the `later` network that `update`, which has just been applied, may have changed.
    /// `None` stands for any, because the removal of a node, for example, also removes its edges.
    /// O(edits · log n).
    pub fn subjects_of(&self, update: &Update, later: &Network) -> Option<Vec<Subject>> {
        self.network().subjects_of(update, later)
    }

    fn network(&self) -> Cow<'_, Network> {
        let empty = || Cow::Owned(Network::empty(self.storage.order()));
        self.network.as_ref().map_or_else(empty, Cow::Borrowed)
    }

    /// Returns what the updates have made of the arguments of [`new`](Self::new). O(nnz).
    pub fn finish(self) -> (LinearSystem, Option<Network>, RoundingErrors) {
        (self.storage.into_system(), self.network, self.rounding)
    }
}
