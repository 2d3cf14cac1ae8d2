//! Auxiliary solves with the updatable factor, which give the sensitivity of one entry of `x` to
//! the residual. They change neither `x` nor whether the system is settled.

use crate::direct::updatable::FactorUpdateError;
use crate::live::factor_update::{CatchUp, FactorUpdate, LiveFactor, Stage};
use crate::live::system::LiveSystem;

impl FactorUpdate {
    /// Returns the number of entries that [`solve_in_place`](Self::solve_in_place) would touch, or
    /// `None` if no factor is ready.
    pub fn solve_entries(&self) -> Option<u64> {
        match &self.stage {
            Stage::Ready(ready) if !ready.needs_refactor() => {
                Some(ready.work() + ready.forecast.entries)
            }
            Stage::Ready(_) | Stage::Unplanned | Stage::Planned(_) | Stage::BackedOff { .. } => {
                None
            }
        }
    }

    /// Applies pending updates to the factor, then computes `z ← A⁻¹ z` up to rounding. `z` has
    /// length n.
    ///
    /// Returns the predicted number of entries touched, or `None` if the factor is unusable.
    pub fn solve_in_place(&mut self, system: &LiveSystem, z: &mut [f64]) -> Option<u64> {
        let predicted = self.solve_entries()?;
        let Stage::Ready(ready) = &mut self.stage else { return None };
        match ready.apply_all_pending(system) {
            Ok(()) => {}
            Err(FactorUpdateError::OutsideFill { .. }) => {
                self.stage = Stage::Unplanned;
                return None;
            }
            Err(_) => {
                ready.pending.invalidate();
                return None;
            }
        }
        ready.factor.solve_correction(z).ok()?;
        Some(predicted)
    }
}

impl LiveFactor {
    fn apply_all_pending(&mut self, system: &LiveSystem) -> Result<(), FactorUpdateError> {
        loop {
            match self.apply_pending(system, u64::MAX) {
                CatchUp::Complete(_) => return Ok(()),
                CatchUp::Partial(_) => {}
                CatchUp::Rejected(error, _) => return Err(error),
            }
        }
    }
}
