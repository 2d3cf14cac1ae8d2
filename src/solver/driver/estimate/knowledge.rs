//! [`Knowledge`]: what has been established about `x`.

use super::probe::Probe;
use crate::diagnose::Singularity;
use crate::driver::Settlement;
use crate::types::error_bound::Accuracy;

/// What `x` was before the edits that are queued for a push.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::driver) enum Origin {
    #[default]
    Unsolved,
    Solved,
    /// The backward stable result of a direct solve.
    Stable,
}

#[derive(Debug, Clone, Default)]
pub(in crate::driver) struct Knowledge {
    /// The latest version that `x` is known to solve.
    settlement: Option<Settlement>,
    origin: Origin,
    singularity: Singularity,
    /// The accuracy of a version that has ended, once it has been read.
    pub(super) accuracy: Option<Accuracy>,
    /// The probe of the current `A`, once an estimate has needed it.
    pub(super) probe: Option<Probe>,
    /// The solution of a live system's last positive probe. It usually serves the next `A` too.
    pub(super) positive_solution: Option<Vec<f64>>,
    /// Whether a factorization has found the current `A` to be singular.
    pub(super) is_singular: bool,
}

impl Knowledge {
    pub(crate) fn settlement(&self) -> Option<Settlement> {
        self.settlement
    }

    pub(crate) fn origin(&self) -> Origin {
        self.origin
    }

    pub(crate) fn singularity(&self) -> &Singularity {
        &self.singularity
    }

    pub(crate) fn settle(&mut self, settlement: Settlement, origin: Origin) {
        self.settlement = Some(settlement);
        self.origin = origin;
    }

    /// Extends the settlement to `version`, which has the same system.
    pub(crate) fn carry_settlement(&mut self, version: u64) {
        if let Some(settlement) = &mut self.settlement {
            settlement.version = version;
        }
    }

    /// Records that `x` changes, so that it solves no version.
    pub(crate) fn x_moves(&mut self) {
        self.settlement = None;
        self.origin = Origin::Unsolved;
    }

    /// Records that the residual has changed in all rows, and not only in those queued for a push.
    pub(crate) fn residual_moves(&mut self) {
        self.origin = Origin::Unsolved;
    }

    /// Forgets what only held for the last version.
    pub(crate) fn begin_version(&mut self) {
        self.accuracy = None;
        self.singularity = Singularity::default();
    }

    pub(crate) fn forget_accuracy(&mut self) {
        self.accuracy = None;
    }

    pub(crate) fn set_singularity(&mut self, singularity: Singularity) {
        self.singularity = singularity;
    }

    pub(crate) fn matrix_changed(&mut self) {
        self.probe = None;
        self.is_singular = false;
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.positive_solution.as_deref().map_or(0, size_of_val) as u64
    }

    pub(crate) fn record_singular_factor(&mut self) {
        self.is_singular = true;
    }

    /// Takes over the probe of `other`, which has the same matrix, if there is none yet.
    pub(crate) fn share_probe(&mut self, other: &Self) {
        self.probe = self.probe.or(other.probe);
    }
}
