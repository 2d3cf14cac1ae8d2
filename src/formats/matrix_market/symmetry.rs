//! Expands symmetric and skew-symmetric matrices.
//!
//! A file should store only the lower triangle, but some store the upper triangle or both. Entries
//! above the diagonal are therefore set aside and compared with the lower triangle at the end.

use super::lines::Line;
use super::{MatrixMarketError, Symmetry, Triplets};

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
        let below = below.map(|((row, col), value)| (row, col, false, value));
        let above =
            above.into_iter().map(|(row, col, value)| (col, row, true, symmetry.reflect(value)));
        let mut stored: Vec<(u32, u32, bool, f64)> = below.chain(above).collect();
        stored.sort_by_key(|&(row, col, is_above, _)| (row, col, is_above));

        let mut merged = Self::default();
        for pair in stored.chunk_by(|one, next| (one.0, one.1) == (next.0, next.1)) {
            let (row, col, ..) = pair[0];
            let (below, above) =
                pair.split_at(pair.partition_point(|&(_, _, is_above, _)| !is_above));
            let sum =
                |side: &[(u32, u32, bool, f64)]| side.iter().map(|entry| entry.3).sum::<f64>();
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
