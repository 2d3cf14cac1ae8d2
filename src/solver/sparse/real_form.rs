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
        for row in (1..rows.count()).step_by(2) {
            let (cols, first) = rows.row(row - 1);
            let (same_cols, second) = rows.row(row);
            let (pairs, unpaired) = cols.as_chunks::<2>();
            if !unpaired.is_empty() || cols != same_cols {
                return None;
            }
            let blocks = first.as_chunks::<2>().0.iter().zip(second.as_chunks::<2>().0);
            for (&[col, next], (&first, &[q, p])) in pairs.iter().zip(blocks) {
                if next != col ^ 1 || first != [p, -q] {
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
