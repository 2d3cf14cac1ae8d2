//! Dense rows, cut into short ones before LU.
//!
//! Partial pivoting may fill whatever two columns share through a row, and faer stores blocks with room
//! for all of it: one dense row takes n² entries, however sparse the others are. Cut into pieces that are
//! joined by unknowns of their own, the row couples only columns that are eliminated beside each other.
//! Dense columns need nothing of this: they are eliminated last.
//!
//! The factors of an arrow then have three times the entries of the arrow. Those of a grid with one dense row have
//! about one and a half times the entries of the factors without that row.
//!
//! Source: Grcar, *Matrix Stretching for Linear Equations* (1990), arXiv:1203.2377.

use faer::dyn_stack::{MemBuffer, MemStack, StackReq};
use faer::perm::PermRef;
use faer::sparse::linalg::{colamd, qr};

use crate::direct::pattern;
use crate::sparse::assembly::{self, CompressedArrays};
use crate::sparse::system::{CsrMatrix, Rows};

/// A row of fewer entries is never cut: its columns may fill a block of half a megabyte.
const MIN_DENSE_ROW_LEN: usize = 256;

/// Entries of a piece for each row that is cut. Short pieces need many unknowns, long ones fill up.
const PIECE_ENTRIES: usize = 2;

/// `A` with its dense rows cut into pieces, or nothing where there are none, or too many to gain by it.
///
/// `aᵀ x = β` becomes `a₁ᵀ x − σ s₁ = 0`, `a₂ᵀ x + σ s₁ − σ s₂ = 0`, …, `aₘᵀ x + σ sₘ₋₁ = β`, where σ is the
/// largest |aⱼ|. The last piece takes the place of the row, the other pieces and the unknowns `s` follow
/// those of `A`. So the solution for `(b, 0)` is `(x, s)` with `A x = b`, and it exists where `x` does.
///
/// O(nnz log n) and one ordering.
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

/// Cuts a row into pieces and joins each to the one before. All but the last go to `cut`, whose lines have
/// an unknown each, behind those that have `positions`.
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
        let mut piece = pieces.next().expect("a dense row has entries").to_vec();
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

/// Rows so long that their columns alone may fill more than a sparse factor has, as UMFPACK has it. Where
/// they are many for their length, their columns fill up in any case.
fn dense_rows(rows: Rows) -> Vec<usize> {
    let max_len = MIN_DENSE_ROW_LEN.max((10 * rows.count()).isqrt());
    let is_dense = |&row: &usize| rows.cols(row).len() > max_len;
    let dense: Vec<usize> = (0..rows.count()).filter(is_dense).collect();
    if 8 * dense.len() > max_len { vec![] } else { dense }
}

/// The place of each column in a postorder of the column elimination tree of the other rows. Each branch
/// of the tree lies in one piece there, so a row that is cut in this order passes through it once.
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

/// Columns and values of a row.
/// Compressed rows that grow.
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

    /// None where there are more entries than 32 bits count.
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
    use crate::direct::fill::FillEstimate;
    use crate::gallery;

    /// Entries foreseen in the factors.
    fn predicted_fill(matrix: &CsrMatrix) -> f64 {
        let rows = Rows::from_matrix(matrix);
        let n = rows.count();
        let columns =
            assembly::transpose(n, rows.pointers, rows.indices, rows.values).into_matrix(n, n);
        let columns = pattern(Rows::from_matrix(&columns));
        let symbolic = factorize_symbolic_lu(columns, Default::default()).unwrap();
        FillEstimate::for_lu(pattern(rows), columns, symbolic.col_perm(), n).entries
    }

    /// `matrix` behind `borders` rows and columns without a zero, its unknowns in no order.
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
            // Eliminated last, they fill nothing.
            let limit = 4.0 * arrow.nnz() as f64;
            let found = predicted_fill(&stretch_dense_rows(Rows::from_matrix(&arrow)).unwrap());
            assert!(found <= limit, "{borders}: {found}, at most {limit}");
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
        assert!(found <= 2.5 * baseline, "{found}, alone {baseline}");
    }

    #[test]
    fn no_stretching_if_no_row_or_every_row_is_dense() {
        let grid = gallery::poisson_2d(60, 1).unwrap();
        assert!(stretch_dense_rows(grid.rows()).is_none());
        let full = bordered(&CsrMatrix::eye(1), 399);
        assert!(stretch_dense_rows(Rows::from_matrix(&full)).is_none());
    }
}
