//! Which versions of a session have survived its restarts and failovers.
//!
//! Versions of different epochs cannot be compared as numbers. A restored session starts at a
//! larger version than any before it, but lacks the updates that had not been persisted when its
//! previous epoch ended.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::durability::{epoch_of, epoch_start};
use crate::ids::SystemVersion;

/// Number of past epochs with updates that a session remembers, at 8 bytes each.
const MAX_EPOCHS: usize = 1_024;

/// The last version of each past epoch that survived the restore. An epoch is the period between
/// two restores of a session. The history is persisted with the session and does not change within
/// an epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EpochHistory {
    /// For each past epoch (period between restores), the last system version that survived the
    /// restore, in ascending order. Epochs without a surviving update are omitted.
    pub survivors: Vec<SystemVersion>,
    /// The oldest epoch (period between restores) for which it is still known which updates
    /// survived. Earlier ones have been dropped from `survivors`.
    pub oldest: u64,
    pub current: u64,
}

/// Why a session cannot serve a request for a given system version: that update was lost in a
/// restart or failover, is too old to tell, or has not been reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum VersionError {
    #[error(
        "the update with version {} was lost in a restart or failover, which rolled the session \
         back to version {}",
        .required.0, .last_surviving.0
    )]
    Lost { required: SystemVersion, last_surviving: SystemVersion },
    #[error(
        "the update with version {} may have been lost; the session remembers only its last \
         {MAX_EPOCHS} restarts or failovers",
        .required.0
    )]
    Forgotten { required: SystemVersion },
    #[error("the session has not reached version {} on this server", .required.0)]
    NotReached { required: SystemVersion },
}

impl EpochHistory {
    /// Starts `epoch` after a session is restored, and records `restored`, the persisted system
    /// version, as the last one that survived.
    pub fn begin(&mut self, epoch: u64, restored: SystemVersion) {
        self.current = epoch;
        if !is_initial(restored) {
            self.survivors.push(restored);
        }
        if self.survivors.len() > MAX_EPOCHS {
            self.oldest = epoch_of(self.survivors.remove(0).0) + 1;
        }
    }

    /// Checks that `required` is a surviving version of a past epoch, or any version of the current
    /// one.
    ///
    /// # Errors
    /// See [`VersionError`]. A version of a later epoch is [`VersionError::NotReached`].
    pub fn check(&self, required: SystemVersion) -> Result<(), VersionError> {
        let epoch = epoch_of(required.0);
        match epoch.cmp(&self.current) {
            Ordering::Greater => Err(VersionError::NotReached { required }),
            Ordering::Equal => Ok(()),
            Ordering::Less if is_initial(required) => Ok(()),
            Ordering::Less if epoch < self.oldest => Err(VersionError::Forgotten { required }),
            Ordering::Less => match self.last_surviving(epoch) {
                last_surviving if required <= last_surviving => Ok(()),
                last_surviving => Err(VersionError::Lost { required, last_surviving }),
            },
        }
    }

    fn last_surviving(&self, epoch: u64) -> SystemVersion {
        let found = self.survivors.binary_search_by_key(&epoch, |version| epoch_of(version.0));
        found.map_or(SystemVersion(epoch_start(epoch)), |index| self.survivors[index])
    }
}

/// Returns whether `version` is the first of its epoch, which no update has produced.
fn is_initial(version: SystemVersion) -> bool {
    version.0 == epoch_start(epoch_of(version.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(epoch: u64, updates: u64) -> SystemVersion {
        SystemVersion(epoch_start(epoch) + updates)
    }

    #[test]
    fn lost_versions_stay_lost_in_all_later_epochs() {
        let mut history = EpochHistory::default();
        history.begin(1, version(0, 5));
        // Epoch 2 ended before it had persisted anything.
        history.begin(3, version(1, 2));
        history.begin(4, version(3, 0));
        for (epoch, updates) in [(0, 5), (1, 2), (2, 0), (3, 0)] {
            let last_surviving = version(epoch, updates);
            let required = version(epoch, updates + 1);
            assert_eq!(history.check(last_surviving), Ok(()));
            assert_eq!(
                history.check(required),
                Err(VersionError::Lost { required, last_surviving })
            );
        }
        assert_eq!(history.check(version(4, 9)), Ok(()));
        let required = version(5, 0);
        assert_eq!(history.check(required), Err(VersionError::NotReached { required }));
    }

    #[test]
    fn forgotten_epochs_are_not_reported_as_surviving() {
        let mut history = EpochHistory::default();
        for epoch in 0..=MAX_EPOCHS as u64 {
            history.begin(epoch + 1, version(epoch, 1));
        }
        let required = version(0, 1);
        assert_eq!(history.check(required), Err(VersionError::Forgotten { required }));
        assert_eq!(history.check(version(1, 1)), Ok(()));
    }
}
