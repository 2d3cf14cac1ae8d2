//! Where each entry of `A` is stored in the factor. Finding that out takes a third of the time of a
//! sparse factorization, so refactorizations on the same pattern reuse it.

use super::symbolic::SymbolicFactor;
use crate::factor::pattern_hash;
use crate::sparse::system::Rows;

/// The array (0 for `L`, 1 for `M`, 2 for `D`) and the index in it.
pub(super) type Place = [u32; 2];

/// The places of the entries of the matrix that was last factorized.
#[derive(Debug, Clone, Default)]
pub(super) struct Placement {
    pattern_hash: u64,
    places: Vec<Place>,
}

impl Placement {
    /// Returns the place of each entry of `rows`, or `None` if the matrix does not fit the pattern
    /// of `structure`.
    pub fn places(&mut self, structure: &SymbolicFactor, rows: Rows) -> Option<&[Place]> {
        let pattern_hash = pattern_hash(rows);
        if pattern_hash != self.pattern_hash || self.places.len() != rows.indices.len() {
            *self = Self { pattern_hash, places: locate(structure, rows)? };
        }
        Some(&self.places)
    }

    pub fn memory_bytes(&self) -> u64 {
        size_of_val(self.places.as_slice()) as u64
    }
}

fn locate(structure: &SymbolicFactor, rows: Rows) -> Option<Vec<Place>> {
    if rows.count() != structure.count() {
        return None;
    }
    let mut places = Vec::with_capacity(rows.indices.len());
    for (row, &row_pos) in structure.position.iter().enumerate() {
        for &col in rows.cols(row) {
            let col_pos = structure.position[col as usize];
            if row_pos == col_pos {
                places.push([2, row_pos]);
                continue;
            }
            let slot = structure.slot(row_pos.min(col_pos), row_pos.max(col_pos))?;
            places.push([u32::from(row_pos < col_pos), slot as u32]);
        }
    }
    Some(places)
}
