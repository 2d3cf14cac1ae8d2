//! Recovers a complex matrix from its [real form](super::view), in which a `Solver` receives it.

use sprs::CsMatI;

use crate::sparse::csr::Rows;
use crate::sparse::pattern::SquarePattern;
use crate::sparse::view::{Field, MatrixView};

/// The complex matrix behind a real form.
pub(crate) struct ComplexMatrix(CsMatI<[f64; 2], u32>);

impl ComplexMatrix {
    /// Returns `None` at the first block of `rows` that is not a complex number with four stored
    /// entries.
    pub(crate) fn from_real_form(rows: Rows) -> Option<Self> {
        let mut pointers = vec![0];
        let mut indices = vec![];
        let mut values = vec![];

        for lower_row in (1..rows.count()).step_by(2) {
            let (cols, upper_values) = rows.row(lower_row - 1);
            let (lower_cols, lower_values) = rows.row(lower_row);
            let (col_pairs, unpaired) = cols.as_chunks::<2>();
            if !unpaired.is_empty() || cols != lower_cols {
                return None;
            }

            // `p + qi` is the block `[[p, −q], [q, p]]`, in an even column and the next one.
            let (upper_pairs, _) = upper_values.as_chunks::<2>();
            let (lower_pairs, _) = lower_values.as_chunks::<2>();
            let blocks = upper_pairs.iter().zip(lower_pairs);
            for (&[col, next_col], (&upper_pair, &[q, p])) in col_pairs.iter().zip(blocks) {
                if next_col != col ^ 1 || upper_pair != [p, -q] {
                    return None;
                }
                indices.push(col / 2);
                values.push([p, q]);
            }
            pointers.push(indices.len() as u32);
        }

        let n = rows.count() / 2;
        rows.count().is_multiple_of(2).then(|| Self(CsMatI::new((n, n), pointers, indices, values)))
    }

    pub(crate) fn view(&self) -> MatrixView<'_> {
        MatrixView::new(SquarePattern::of(&self.0), self.0.data().as_flattened(), Field::Complex)
    }
}
