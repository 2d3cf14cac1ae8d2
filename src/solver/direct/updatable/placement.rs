//! Where each entry of `A` is stored in the factor. Finding that out takes a third of the time of a
//! sparse factorization, so refactorizations on the same pattern reuse it.

use super::error::FactorizationError;
use super::symbolic::SymbolicFactor;
use crate::direct::pattern_hash;
use crate::sparse::system::Rows;

/// The array (0 for `L`, 1 for `M`, 2 for `D`) and the index in it.
pub(super) type Place = [u32; 2];

/// The places of the entries of the matrix that was last factorized.
#[derive(Debug, Default)]
pub(super) struct Placement {
    pattern_hash: u64,
    places: Vec<Place>,
}

impl Placement {
    /// Returns the place of each entry of `rows`.
    ///
    /// # Errors
    /// Fails if the matrix does not fit the pattern of `structure`.
    pub fn places(
        &mut self,
        structure: &SymbolicFactor,
        rows: Rows,
    ) -> Result<&[Place], FactorizationError> {
        let (expected, found) = (structure.count(), rows.count());
        if found != expected {
            return Err(FactorizationError::DimensionMismatch { expected, found });
        }
        let pattern_hash = pattern_hash(rows);
        if pattern_hash != self.pattern_hash || self.places.len() != rows.indices.len() {
            *self = Self { pattern_hash, places: locate(structure, rows)? };
        }
        Ok(&self.places)
    }

    pub fn memory_bytes(&self) -> u64 {
        size_of_val(self.places.as_slice()) as u64
    }
}

fn locate(structure: &SymbolicFactor, rows: Rows) -> Result<Vec<Place>, FactorizationError> {
    let mut places = Vec::with_capacity(rows.indices.len());
    for (row, &row_pos) in structure.position.iter().enumerate() {
        for &col in rows.cols(row) {
            let col_pos = structure.position[col as usize];
            if row_pos == col_pos {
                places.push([2, row_pos]);
                continue;
            }
            let slot = structure
                .slot(row_pos.min(col_pos), row_pos.max(col_pos))
                .ok_or(FactorizationError::OutsideFill { row, col: col as usize })?;
            places.push([u32::from(row_pos < col_pos), slot as u32]);
        }
    }
    Ok(places)
}
