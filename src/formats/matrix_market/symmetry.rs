//! Expands symmetric and skew-symmetric matrices.
//!
//! A file should store only the lower triangle, but some store the upper triangle or both. Entries
//! above the diagonal are therefore set aside and compared with the lower triangle at the end.

use super::header::Symmetry;
use super::lines::Line;
use super::{MatrixMarketError, Triplets};

/// An entry of the file, reflected into the lower triangle if it was stored above the diagonal.
struct LowerEntry {
    row: u32,
    col: u32,
    was_above: bool,
    value: f64,
}

impl Symmetry {
    /// Returns the value of entry `(j, i)`, given the `value` of entry `(i, j)`.
    fn reflect(self, value: f64) -> f64 {
        match self {
            Self::General | Self::Symmetric => value,
            Self::Skew => -value,
        }
    }
}

impl Triplets {
    /// Adds the entry parsed from `line`. In a symmetric or skew-symmetric matrix, an entry below
    /// the diagonal is also mirrored, and one above it is set aside for `merge_triangles`.
    ///
    /// # Errors
    /// Fails on a nonzero diagonal entry in a skew-symmetric matrix.
    #[inline]
    pub(super) fn add_entry(
        &mut self,
        symmetry: Symmetry,
        (row, col, value): (u32, u32, f64),
        line: &Line<'_>,
    ) -> Result<(), MatrixMarketError> {
        if symmetry == Symmetry::General {
            self.push(row, col, value);
        } else if row < col {
            self.above.push((row, col, value));
        } else if symmetry == Symmetry::Skew && row == col && value != 0.0 {
            let expected = "0 on the diagonal of a skew-symmetric matrix";
            return Err(line.syntax_error(expected.to_owned()));
        } else {
            self.push_mirrored(symmetry, row, col, value);
        }
        Ok(())
    }

    #[inline]
    fn push_mirrored(&mut self, symmetry: Symmetry, row: u32, col: u32, value: f64) {
        self.push(row, col, value);
        if row != col {
            self.push(col, row, symmetry.reflect(value));
        }
    }

    /// Merges the upper-triangle entries with the rest, so that each transposed pair is included
    /// once, whichever half was stored. O(n log n), or free if there are no upper-triangle entries.
    ///
    /// # Errors
    /// Fails if both entries of a pair are stored and they disagree.
    pub(super) fn merge_triangles(self, symmetry: Symmetry) -> Result<Self, MatrixMarketError> {
        if self.above.is_empty() {
            return Ok(self);
        }

        let Self { rows, cols, values, above } = self;
        let below = rows.into_iter().zip(cols).zip(values).filter(|((row, col), _)| row >= col);
        let below =
            below.map(|((row, col), value)| LowerEntry { row, col, was_above: false, value });
        let above = above.into_iter().map(|(row, col, value)| LowerEntry {
            row: col,
            col: row,
            was_above: true,
            value: symmetry.reflect(value),
        });
        let mut stored: Vec<LowerEntry> = below.chain(above).collect();
        stored.sort_by_key(|entry| (entry.row, entry.col, entry.was_above));

        let sum = |side: &[LowerEntry]| side.iter().map(|entry| entry.value).sum::<f64>();
        let mut merged = Self::default();
        for entries in stored.chunk_by(|one, next| (one.row, one.col) == (next.row, next.col)) {
            let LowerEntry { row, col, .. } = entries[0];
            let (below, above) =
                entries.split_at(entries.partition_point(|entry| !entry.was_above));
            if !below.is_empty() && !above.is_empty() && sum(below) != sum(above) {
                return Err(MatrixMarketError::AsymmetricEntries {
                    row: row as usize + 1,
                    col: col as usize + 1,
                    below: sum(below),
                    above: symmetry.reflect(sum(above)),
                    declared: if symmetry == Symmetry::Skew {
                        "skew-symmetric"
                    } else {
                        "symmetric"
                    },
                });
            }
            let chosen = if below.is_empty() { above } else { below };
            merged.push_mirrored(symmetry, row, col, sum(chosen));
        }
        Ok(merged)
    }
}
