//! The test whether a real or complex matrix is symmetric, so that one triangular factor suffices.

use crate::analysis::SYMMETRY_ROUNDING;
use crate::sparse::view::{Field, MatrixView};

/// The position of an entry that differs from its mirror image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Asymmetry {
    pub row: usize,
    pub col: usize,
}

/// Returns whether `matrix` equals its transpose up to rounding, without conjugation. One pass over
/// `A`, which ends at the first difference. `cursors` is a scratch buffer.
pub(crate) fn is_symmetric(matrix: MatrixView, cursors: &mut Vec<u32>) -> bool {
    find_asymmetry(matrix, cursors).is_none()
}

/// Works like [`is_symmetric`], and returns the first difference.
pub(crate) fn find_asymmetry(matrix: MatrixView, cursors: &mut Vec<u32>) -> Option<Asymmetry> {
    // The first entry of each row that no earlier row has looked up.
    cursors.clear();
    cursors.extend_from_slice(matrix.lists().pointers);
    match matrix.field() {
        Field::Real => scan::<1>(matrix, cursors),
        Field::Complex => scan::<2>(matrix, cursors),
    }
}

/// Compares each entry above the diagonal with its mirror image, and each entry without one with 0. A
/// value has `P` parts.
///
/// The rows are visited in order, so the mirror images in any one row are looked up in order too.
/// `cursors` therefore takes the place of a search.
fn scan<const P: usize>(matrix: MatrixView, cursors: &mut [u32]) -> Option<Asymmetry> {
    let lists = matrix.lists();
    let values = matrix.values().as_chunks::<P>().0;
    let is_close = |entry: usize, mirror: [f64; P]| {
        values[entry].into_iter().zip(mirror).all(|(part, mirrored)| {
            let difference = (part - mirrored).abs();
            difference <= SYMMETRY_ROUNDING * part.abs()
                || difference <= SYMMETRY_ROUNDING * diagonal_scale(matrix, entry)
        })
    };

    for row in 0..lists.count() {
        // An entry below the diagonal that is still ahead of the cursor has no mirror image.
        for entry in cursors[row] as usize..lists.pointers[row + 1] as usize {
            let col = lists.indices[entry] as usize;
            let mut mirror = if col == row { values[entry] } else { [0.0; P] };

            // Advance in row `col` up to column `row`. The entries on the way have no mirror image.
            while col > row
                && cursors[col] < lists.pointers[col + 1]
                && lists.indices[cursors[col] as usize] as usize <= row
            {
                let candidate = cursors[col] as usize;
                let candidate_col = lists.indices[candidate] as usize;
                cursors[col] += 1;
                if candidate_col == row {
                    mirror = values[candidate];
                    break;
                }
                if !is_close(candidate, [0.0; P]) {
                    return Some(Asymmetry { row: col, col: candidate_col });
                }
            }

            if !is_close(entry, mirror) {
                return Some(Asymmetry { row, col });
            }
        }
    }
    None
}

/// Returns `√|aᵢᵢ aⱼⱼ|` for the entry `aᵢⱼ`. If that has cancelled, it has the absolute error of terms
/// of this size.
#[cold]
fn diagonal_scale(matrix: MatrixView, entry: usize) -> f64 {
    let lists = matrix.lists();
    let root = |index: usize| {
        lists.find(index, index as u32).map_or(0.0, |diagonal| matrix.magnitude(diagonal).sqrt())
    };
    root(lists.row_of(entry)) * root(lists.indices[entry] as usize)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sparse::csr::Rows;
    use crate::tests::oracle::TestRng;

    #[test]
    fn symmetry_matches_a_dense_comparison() {
        let rng = &mut TestRng::seeded(1);
        let mut counts = [0; 2];

        for round in 0..2_000 {
            let n = 1 + round % 7;
            let mut dense = vec![vec![0.0; n]; n];
            let mut triplets = sprs::TriMatI::<f64, u32>::new((n, n));
            for _ in 0..rng.below(2 * n) {
                let row = rng.below(n);
                let col = rng.below(n);
                // An explicit zero needs no mirror image.
                let value = rng.below(3) as f64;
                let positions = [(row, col), (col, row)];
                let count = if value == 0.0 || rng.below(6) == 0 { 1 } else { 2 };
                for &(row, col) in &positions[..count] {
                    dense[row][col] += value;
                    triplets.add_triplet(row, col, value);
                }
            }

            let expected = (0..n).all(|row| (0..n).all(|col| dense[row][col] == dense[col][row]));
            let matrix = triplets.to_csr();
            let found = is_symmetric(Rows::from_matrix(&matrix).into(), &mut vec![]);
            assert_eq!(found, expected, "{dense:?}");
            counts[usize::from(expected)] += 1;
        }

        assert!(counts.iter().all(|&count| count > 200));
    }
}
