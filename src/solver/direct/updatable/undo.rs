//! The undo log of a rank-one update, which restores the factor bit for bit if the update fails.

use super::numeric::NumericFactor;
use super::plan::FactorUpdateForecast;
use super::symbolic::{Column, SymbolicFactor};

/// For an update of the entry `aᵢⱼ`, whether its row `i` or its column `j` is eliminated first.
/// Between the two, the update changes only one triangular factor of `L D Mᵀ`, and this determines
/// which.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    /// Row `i` is eliminated before column `j`. Until `j` is reached, only the upper factor `Mᵀ`
    /// changes.
    Row,
    /// Column `j` is eliminated before row `i`, or `i = j`. Until `i` is reached, only the lower
    /// factor `L` changes.
    Column,
}

/// The values of the factor `L D Mᵀ` overwritten by the current update, in the order of the columns
/// on its elimination tree path.
#[derive(Debug)]
pub(super) struct UndoLog {
    /// The values that an update of the factorization `L D Mᵀ` overwrote, saved for rollback: for
    /// each column, those of `L` followed by those of `M`.
    pub values: Vec<f64>,
    /// The pivot and the entry of the forward substitution result `y` that each updated factor
    /// column had before, saved for rollback.
    pub scalars: Vec<[f64; 2]>,
    /// Number of factor columns that the current update has overwritten, and that a rollback must
    /// restore.
    pub columns: usize,
    /// Individual entries overwritten while the update changed only one triangular factor (see
    /// [`Side`]), as (side, offset in the factor's values, old value).
    pub entries: Vec<(Side, u32, f64)>,
}

impl UndoLog {
    pub fn new(forecast: &FactorUpdateForecast) -> Self {
        Self {
            values: vec![0.0; 2 * forecast.max_path_entries as usize],
            scalars: vec![[0.0; 2]; forecast.max_path_columns],
            columns: 0,
            entries: Vec::with_capacity(forecast.max_path_columns),
        }
    }

    pub fn clear(&mut self) {
        self.columns = 0;
        self.entries.clear();
    }

    /// Restores the overwritten columns on the elimination tree path from `second`, then the
    /// individual entries. `second` is the later of the updated entry's row and column in the
    /// elimination order.
    pub fn restore(
        &self,
        structure: &SymbolicFactor,
        factor: &mut NumericFactor,
        y: &mut [f64],
        second: usize,
    ) {
        let columns = structure.path(second).flatten().take(self.columns);
        let mut offset = 0;
        for (column, [pivot, old_y]) in columns.zip(&self.scalars) {
            let Column { start, len, .. } = structure.columns[column];
            let (start, len) = (start as usize, len as usize);
            let old = &self.values[offset..offset + 2 * len];
            factor.lower[start..start + len].copy_from_slice(&old[..len]);
            factor.upper[start..start + len].copy_from_slice(&old[len..]);
            offset += 2 * len;
            factor.pivots[column] = *pivot;
            factor.inverse_pivots[column] = 1.0 / pivot;
            y[column] = *old_y;
        }
        for &(side, slot, old) in &self.entries {
            match side {
                Side::Row => factor.upper[slot as usize] = old,
                Side::Column => factor.lower[slot as usize] = old,
            }
        }
    }

    pub fn memory_bytes(&self) -> u64 {
        let entries = self.entries.capacity() * size_of::<(Side, u32, f64)>();
        (8 * self.values.len() + 16 * self.scalars.len() + entries) as u64
    }
}
