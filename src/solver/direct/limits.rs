//! The limits on the time and the memory of a factorization.

use super::fill::FillEstimate;
use super::{FactorError, separator};
use crate::sparse::pattern::Adjacency;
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
    /// Whether the owner checks every solution, and estimates the condition number when it needs it.
    /// A refactorization is then tested only if it looks suspicious beside the last test.
    pub defers_condition: bool,
}

impl FactorOptions {
    /// Rejects a large matrix before it is ordered if its largest dense block (front) is estimated
    /// to exceed a limit. On a graph without small separators, minimum degree would take minutes
    /// only to predict a factor that does not fit. The nodes of `rows` stand for `order` unknowns.
    pub(super) fn check_front(
        &self,
        rows: Adjacency,
        order: usize,
        is_symmetric: bool,
    ) -> Result<(), FactorError> {
        if order < separator::MIN_ORDER {
            return Ok(());
        }
        let size = (order / rows.count()) as u64;
        let entry_bytes = size * size * if is_symmetric { 4 } else { 8 };
        let width_for_flops =
            (3.0 * self.max_flops / separator::FRONT_COST_FACTOR).cbrt() / size as f64;
        let width_for_memory = (self.max_memory_bytes / entry_bytes).isqrt() as f64;
        let front = separator::estimate_front(rows, width_for_flops.min(width_for_memory) as usize);
        if front as f64 > width_for_flops {
            let reason = "a factorization would exceed the operation limit".to_owned();
            return Err(FactorError::TooExpensive(reason));
        }
        self.check_memory((front as u64).pow(2) * entry_bytes)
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
