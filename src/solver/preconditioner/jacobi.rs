//! The inverse diagonal of `A`, used by the Jacobi preconditioner and by the methods `jacobi` and
//! `gauss_seidel`.

use crate::sparse::system::Rows;
use crate::sparse::{huge_pages, kernel};

/// Returns `1 / aᵢᵢ` for every row. The diagonal must have no zeros.
pub(crate) fn inverse_diagonal(rows: Rows) -> Vec<f64> {
    let mut inverse = huge_pages::zeros(rows.count());
    refresh_diagonal(&mut inverse, 1.0, rows, &DirtyDiagonal::All);
    inverse
}

/// The rows of `A` whose diagonal entry has changed, so that its cached reciprocal must be
/// recomputed: a list of rows, or all of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DirtyDiagonal {
    Rows(Vec<u32>),
    All,
}

impl DirtyDiagonal {
    /// Maximum number of changed diagonal entries that are listed by row. Beyond it, the whole
    /// inverse diagonal is recomputed.
    const MAX_ROWS: usize = 1 << 15;

    pub const fn empty() -> Self {
        Self::Rows(vec![])
    }

    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Rows(rows) if rows.is_empty())
    }

    pub fn mark(&mut self, row: usize) {
        match self {
            Self::Rows(rows) if rows.len() < Self::MAX_ROWS => rows.push(row as u32),
            Self::Rows(_) => *self = Self::All,
            Self::All => {}
        }
    }

    /// Returns how many cached reciprocals of diagonal entries must be recomputed after updates, in
    /// a matrix with `order` rows.
    pub fn count(&self, order: usize) -> usize {
        match self {
            Self::Rows(rows) => rows.len(),
            Self::All => order,
        }
    }
}

/// Recomputes `inverse[i] = scale / aᵢᵢ` for the dirty rows. The diagonal must have no zeros.
pub(crate) fn refresh_diagonal(inverse: &mut [f64], scale: f64, rows: Rows, dirty: &DirtyDiagonal) {
    let scaled_inverse = |i: usize| {
        scale / rows.diagonal(i).expect("method validation rejects a missing diagonal entry")
    };
    match dirty {
        DirtyDiagonal::Rows(dirty) => {
            dirty.iter().for_each(|&i| inverse[i as usize] = scaled_inverse(i as usize));
        }
        DirtyDiagonal::All => {
            inverse.iter_mut().enumerate().for_each(|(i, inverse)| *inverse = scaled_inverse(i));
        }
    }
}

/// Applies the Jacobi preconditioner: `z = D⁻¹ r`, where `inverse` holds the reciprocals of the
/// diagonal `D`.
pub(super) fn apply(inverse: &[f64], r: &[f64], z: &mut [f64]) {
    assert!(r.len() == inverse.len());
    let entries = z.len();
    kernel::fold_chunks(z, entries, |start, part| {
        let range = start..start + part.len();
        for ((out, inverse), r) in part.iter_mut().zip(&inverse[range.clone()]).zip(&r[range]) {
            *out = inverse * r;
        }
        []
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gallery;

    #[test]
    fn refresh_diagonal_is_exact_below_and_above_the_row_limit() {
        let system = gallery::diagonally_dominant(40_000, 80_000, 3).unwrap();
        let expected = inverse_diagonal(system.rows());
        for count in [0, 1, 100, DirtyDiagonal::MAX_ROWS, DirtyDiagonal::MAX_ROWS + 1, 40_000] {
            let mut inverse = expected.clone();
            let mut dirty = DirtyDiagonal::empty();
            for (row, inverse) in inverse.iter_mut().enumerate().take(count) {
                *inverse = f64::NAN;
                dirty.mark(row);
            }
            assert_eq!(dirty.is_empty(), count == 0);
            assert!(dirty.count(40_000) >= count);
            refresh_diagonal(&mut inverse, 1.0, system.rows(), &dirty);
            assert_eq!(inverse, expected, "dirty rows: {count}");
        }
    }
}
