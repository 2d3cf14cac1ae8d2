//! Matrix stretching: splits dense rows into short ones before an LU factorization.
//!
//! Partial pivoting can create fill between any two columns that share a row, and faer allocates
//! blocks for all such fill. A single dense row therefore costs n² entries, however sparse the
//! other rows are. Split into pieces that are linked by auxiliary unknowns, the row couples only
//! columns that are close in the elimination order. Dense columns need no such treatment because
//! they are eliminated last.
//!
//! The factors of a stretched arrow matrix have three times as many entries as the matrix. For a
//! grid, one stretched dense row increases the size of the factors by about half.
//!
//! Source: Grcar, *Matrix Stretching for Linear Equations* (1990), arXiv:1203.2377.

use faer::dyn_stack::{MemBuffer, MemStack, StackReq};
use faer::perm::PermRef;
use faer::sparse::linalg::{colamd, qr};

use crate::factor::pattern;
use crate::sparse::assembly::{self, CompressedArrays};
use crate::sparse::system::{CsrMatrix, Rows};

/// Rows with at most this many entries are never split. The resulting fill is at most a block of
/// half a megabyte.
const MIN_DENSE_ROW_LEN: usize = 256;

/// Number of entries in each piece of a split row, as a multiple of the number of dense rows. Short
/// pieces need many auxiliary unknowns, and long ones cause fill.
const PIECE_ENTRIES: usize = 2;

/// Returns `A` with its dense rows split into pieces, or `None` if it has no dense rows or too many
/// to benefit.
///
/// `aᵀ x = β` becomes `a₁ᵀ x − σ s₁ = 0`, `a₂ᵀ x + σ s₁ − σ s₂ = 0`, …, `aₘᵀ x + σ sₘ₋₁ = β`, where
/// σ is the largest |aⱼ|. The last piece replaces the row; the other pieces and the auxiliary
/// unknowns `s` are appended to `A`. The solution for `(b, 0)` is then `(x, s)` with `A x = b`, and
/// it exists whenever `x` does.
///
/// Costs O(nnz log n) plus one ordering.
pub(crate) fn stretch_dense_rows(rows: Rows) -> Option<CsrMatrix> {
    let dense = dense_rows(rows);
    if dense.is_empty() {
        return None;
    }
    let positions = postorder_positions(rows, &dense)?;
    let piece_entries = PIECE_ENTRIES * dense.len();
    let (mut stretched, mut extra_rows) = (CsrBuilder::default(), CsrBuilder::default());
    for row in 0..rows.count() {
        match dense.binary_search(&row) {
            Ok(_) => {
                let entries = rows.entries(row).collect();
                stretched.push(split_row(entries, &positions, piece_entries, &mut extra_rows));
            }
            Err(_) => stretched.push(rows.entries(row)),
        }
    }
    stretched.append(extra_rows);
    stretched.into_matrix()
}

/// Splits a row into linked pieces and returns the last piece. The others are appended to
/// `extra_rows`, each with a new auxiliary unknown numbered after the original unknowns.
fn split_row(
    mut entries: Vec<(u32, f64)>,
    positions: &[u32],
    piece_entries: usize,
    extra_rows: &mut CsrBuilder,
) -> Vec<(u32, f64)> {
    let scale = entries.iter().fold(0.0_f64, |largest, (_, value)| largest.max(value.abs()));
    entries.sort_unstable_by_key(|&(col, _)| positions[col as usize]);
    let mut link = None;
    let mut pieces = entries.chunks(piece_entries);
    loop {
        let mut piece = pieces.next().expect("a dense row is not empty").to_vec();
        piece.sort_unstable_by_key(|&(col, _)| col);
        piece.extend(link.map(|link| (link, scale)));
        if pieces.len() == 0 {
            return piece;
        }
        let next = (positions.len() + extra_rows.count()) as u32;
        piece.push((next, -scale));
        extra_rows.push(piece);
        link = Some(next);
    }
}

/// Returns the rows that are long enough to dominate the fill, by a criterion like UMFPACK's.
/// Returns no rows if there are so many that their columns would fill in anyway.
fn dense_rows(rows: Rows) -> Vec<usize> {
    let max_len = MIN_DENSE_ROW_LEN.max((10 * rows.count()).isqrt());
    let is_dense = |&row: &usize| rows.cols(row).len() > max_len;
    let dense: Vec<usize> = (0..rows.count()).filter(is_dense).collect();
    if 8 * dense.len() > max_len { vec![] } else { dense }
}

/// Returns the position of each column in a postorder of the column elimination tree of the
/// non-dense rows.
///
/// Every subtree is contiguous in a postorder, so a row that is split in this order passes through
/// each subtree once.
fn postorder_positions(rows: Rows, dense: &[usize]) -> Option<Vec<u32>> {
    let n = rows.count();
    let mut sparse = CsrBuilder::default();
    for row in 0..n {
        match dense.binary_search(&row) {
            Ok(_) => sparse.push([]),
            Err(_) => sparse.push(rows.entries(row)),
        }
    }
    let CsrBuilder { pointers, cols, values } = sparse;
    let columns = assembly::transpose(n, &pointers, &cols, &values).into_matrix(n, n);
    let columns = pattern(Rows::from_matrix(&columns));
    let request = StackReq::any_of(&[
        colamd::order_scratch::<u32>(n, n, cols.len()),
        qr::col_etree_scratch::<u32>(n, n),
        qr::postorder_scratch::<u32>(n),
    ]);
    let mut memory = MemBuffer::new(request);
    let stack = MemStack::new(&mut memory);
    let (mut order, mut inverse) = (vec![0_u32; n], vec![0_u32; n]);
    colamd::order(&mut order, &mut inverse, columns, colamd::Control::default(), stack).ok()?;
    let (mut tree, mut postorder) = (vec![0_u32; n], vec![0_u32; n]);
    let permutation = PermRef::new_checked(&order, &inverse, n);
    let tree = qr::col_etree(columns, Some(permutation), &mut tree, stack);
    qr::postorder(&mut postorder, tree, stack);
    let mut postorder_positions = vec![0; n];
    for (position, &step) in (0..).zip(&postorder) {
        postorder_positions[order[step as usize] as usize] = position;
    }
    Some(postorder_positions)
}

/// Builds a square CSR matrix row by row.
struct CsrBuilder {
    pointers: Vec<u32>,
    cols: Vec<u32>,
    values: Vec<f64>,
}

impl Default for CsrBuilder {
    fn default() -> Self {
        Self { pointers: vec![0], cols: vec![], values: vec![] }
    }
}

impl CsrBuilder {
    fn count(&self) -> usize {
        self.pointers.len() - 1
    }

    fn push(&mut self, entries: impl IntoIterator<Item = (u32, f64)>) {
        for (col, value) in entries {
            self.cols.push(col);
            self.values.push(value);
        }
        self.pointers.push(self.cols.len() as u32);
    }

    fn append(&mut self, other: Self) {
        let first = self.cols.len() as u32;
        self.pointers.extend(other.pointers[1..].iter().map(|end| first + end));
        self.cols.extend(other.cols);
        self.values.extend(other.values);
    }

    /// Returns the matrix, or `None` if its number of entries overflows `u32`.
    fn into_matrix(self) -> Option<CsrMatrix> {
        u32::try_from(self.cols.len()).ok()?;
        let n = self.count();
        let Self { pointers, cols: indices, values } = self;
        Some(CompressedArrays { pointers, indices, values }.into_matrix(n, n))
    }
}

#[cfg(test)]
mod tests {
    use faer::sparse::linalg::lu::factorize_symbolic_lu;

    use super::*;
    use crate::factor::fill::FillEstimate;
    use crate::gallery;

    /// Returns the predicted number of entries in the LU factors.
    fn predicted_fill(matrix: &CsrMatrix) -> f64 {
        let rows = Rows::from_matrix(matrix);
        let n = rows.count();
        let columns = rows.transposed();
        let columns = pattern(Rows::from_matrix(&columns));
        let symbolic = factorize_symbolic_lu(columns, Default::default()).unwrap();
        FillEstimate::for_lu(pattern(rows), columns, symbolic.col_perm(), n).entries
    }

    /// Adds `borders` dense rows and columns to `matrix` and scrambles the order of the unknowns.
    fn bordered(matrix: &CsrMatrix, borders: usize) -> CsrMatrix {
        let n = matrix.rows() + borders;
        let permute = |i: usize| i * 7_919 % n;
        let mut bordered = sprs::TriMatI::<f64, u32>::new((n, n));
        for (&value, (row, col)) in matrix {
            let (row, col) = (row as usize + borders, col as usize + borders);
            bordered.add_triplet(permute(row), permute(col), value);
        }
        for border in 0..borders {
            bordered.add_triplet(permute(border), permute(border), 1.0);
            for i in border + 1..n {
                bordered.add_triplet(permute(border), permute(i), 1.0);
                bordered.add_triplet(permute(i), permute(border), 1.0);
            }
        }
        bordered.to_csr()
    }

    #[test]
    fn stretched_arrow_matrix_has_little_fill() {
        for borders in 1..=5 {
            let arrow = bordered(&CsrMatrix::eye(1_500 - borders), borders);
            // The borders cause no fill if they are eliminated last.
            let limit = 4.0 * arrow.nnz() as f64;
            let found = predicted_fill(&stretch_dense_rows(Rows::from_matrix(&arrow)).unwrap());
            assert!(found <= limit, "borders: {borders}, fill: {found}, limit: {limit}");
        }
    }

    #[test]
    fn grid_with_dense_row_stays_sparse_under_permutation() {
        let grid = gallery::poisson_2d(60, 1).unwrap();
        let crossed = bordered(grid.matrix(), 1);
        let (baseline, found) = (
            predicted_fill(grid.matrix()),
            predicted_fill(&stretch_dense_rows(Rows::from_matrix(&crossed)).unwrap()),
        );
        assert!(found <= 2.5 * baseline, "fill: {found}, without the dense row: {baseline}");
    }

    #[test]
    fn no_stretching_if_no_row_or_every_row_is_dense() {
        let grid = gallery::poisson_2d(60, 1).unwrap();
        assert!(stretch_dense_rows(grid.rows()).is_none());
        let full = bordered(&CsrMatrix::eye(1), 399);
        assert!(stretch_dense_rows(Rows::from_matrix(&full)).is_none());
    }
}
