//! The limits on the time and the memory of a factorization.

use super::fill::FillEstimate;
use super::{FactorError, separator};
use crate::sparse::system::Rows;
use crate::types::decimal::Decimal;

/// What a factorization may cost, and what is known about its matrix.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FactorOptions {
    pub max_memory_bytes: u64,
    /// Infinite if there is no other method to try.
    pub max_flops: f64,
    /// Whether single entries of `A` may change, so that it cannot be treated as a complex matrix.
    pub expects_updates: bool,
    /// Whether `A` is to be treated as nonsingular, however ill-conditioned it is.
    pub is_nonsingular: bool,
    /// Whether `A` is known to be symmetric up to rounding. Otherwise that is tested.
    pub is_symmetric: bool,
    /// Whether to fail as soon as `A` appears singular, without a search for its null space.
    pub skips_null_space: bool,
}

impl FactorOptions {
    /// Rejects a large matrix before it is ordered if its largest dense block (front) is estimated
    /// to exceed a limit. On a graph without small separators, minimum degree would take minutes
    /// only to predict a factor that does not fit. The nodes of `rows` stand for `order` unknowns.
    pub(super) fn check_front(
        &self,
        rows: Rows,
        order: usize,
        is_symmetric: bool,
    ) -> Result<(), FactorError> {
        let FactorOptions { max_flops, max_memory_bytes, .. } = *self;
        if order < separator::MIN_ORDER {
            return Ok(());
        }
        let size = (order / rows.count()) as u64;
        let max_width = (3.0 * max_flops / separator::FRONT_COST_FACTOR).cbrt() / size as f64;
        if max_flops.is_finite()
            && separator::estimate_front_fast(rows, max_width as usize) as f64 > max_width
        {
            let reason = "a factorization would exceed the operation limit".to_owned();
            return Err(FactorError::TooExpensive(reason));
        }
        let entry_bytes = size * size * if is_symmetric { 4 } else { 8 };
        let cutoff = (max_memory_bytes / entry_bytes).isqrt() as usize;
        if max_width <= cutoff as f64 {
            return Ok(());
        }
        self.check_memory((separator::estimate_front(rows, cutoff) as u64).pow(2) * entry_bytes)
    }

    pub(super) fn check_limits(&self, fill: FillEstimate) -> Result<(), FactorError> {
        self.check_memory(fill.peak_bytes)?;
        if fill.flops <= self.max_flops {
            return Ok(());
        }
        Err(FactorError::TooExpensive(format!(
            "a factorization would need {:.2} operations and {:.2} factor entries",
            Decimal(fill.flops),
            Decimal(fill.entries)
        )))
    }

    pub(super) fn check_memory(&self, needed_bytes: u64) -> Result<(), FactorError> {
        match needed_bytes <= self.max_memory_bytes {
            true => Ok(()),
            false => Err(self.out_of_memory(needed_bytes)),
        }
    }

    pub(super) fn out_of_memory(&self, needed_bytes: u64) -> FactorError {
        FactorError::OutOfMemory { needed_bytes, limit_bytes: self.max_memory_bytes }
    }
}
