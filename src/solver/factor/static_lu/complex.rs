//! The real form of a complex matrix, in which `p + qi` is the block `[[p, −q], [q, p]]`. Its vectors
//! are the complex vectors, and its transpose is the conjugate transpose. Only the kernels need to
//! know: refinement and error bounds work on the real form.

use crate::analysis;
use crate::factor::ordering::Graph;
use crate::sparse::system::Rows;

/// The complex matrix behind a real form.
pub(crate) struct ComplexMatrix {
    pub pattern: Graph,
    /// The real and the imaginary parts.
    pub parts: [Vec<f64>; 2],
}

impl ComplexMatrix {
    /// Returns `None` at the first block of `rows` that is not a complex number with four stored
    /// entries.
    pub fn from_real_form(rows: Rows) -> Option<Self> {
        let (mut pointers, mut neighbors, mut parts) = (vec![0], vec![], [vec![], vec![]]);
        for row in (1..rows.count()).step_by(2) {
            let [(cols, first), (same_cols, second)] = [rows.row(row - 1), rows.row(row)];
            let ((pairs, []), true) = (cols.as_chunks::<2>(), cols == same_cols) else {
                return None;
            };
            let blocks = first.as_chunks::<2>().0.iter().zip(second.as_chunks::<2>().0);
            for (&[col, next], (&first, &[q, p])) in pairs.iter().zip(blocks) {
                (next == col ^ 1 && first == [p, -q]).then(|| neighbors.push(col / 2))?;
                parts[0].push(p);
                parts[1].push(q);
            }
            pointers.push(neighbors.len() as u32);
        }
        rows.count()
            .is_multiple_of(2)
            .then_some(Self { pattern: Graph { pointers, neighbors }, parts })
    }

    /// Returns whether the matrix equals its transpose, without conjugation.
    pub fn is_symmetric(&self) -> bool {
        self.parts
            .iter()
            .all(|values| analysis::is_symmetric(Rows { values, ..self.pattern.rows() }))
    }

    /// Returns the larger part of each entry in absolute value.
    pub fn magnitudes(&self) -> Vec<f64> {
        self.parts[0].iter().zip(&self.parts[1]).map(|(p, q)| p.abs().max(q.abs())).collect()
    }
}
