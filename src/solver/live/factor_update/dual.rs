//! Solves with the factor beside the session's own: for what one entry is worth to another. `x` and what
//! is settled are not touched.

use crate::direct::updatable::FactorUpdateError;
use crate::live::factor_update::{CatchUp, FactorUpdate, LiveFactor, Stage};
use crate::live::system::LiveSystem;

impl FactorUpdate {
    /// Entries that [`solve_in_place`](Self::solve_in_place) would touch; none where no factor is ready for it.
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

    /// `z ← A⁻¹ z` up to rounding, by the factor, into which the changes that wait are worked first.
    /// `z` has length n. Returns the entries touched; none where the factor does not serve.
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
    /// Works in all that waits.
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
