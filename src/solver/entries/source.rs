//! The data that pushes and walks read: the rows of `A`, and either the right-hand side or the
//! residual of a known `x`.

use crate::accuracy::Residual;
use crate::sparse::csr::Rows;

/// Row-by-row read access to an n × n matrix `A` and its right-hand side (or the residual of a
/// known `x`), for estimating single entries of the solution.
pub(crate) trait EntrySource: Copy {
    /// Returns the number of unknowns, n.
    fn order(self) -> usize;

    /// Returns the number of stored entries in a row.
    fn row_len(self, row: usize) -> usize;

    /// Returns `A[row, row]`, or `None` if it is not stored.
    fn diagonal(self, row: usize) -> Option<f64>;

    /// Returns the `(column, value)` pairs of a row. Each column occurs at most once.
    fn row(self, row: usize) -> impl Iterator<Item = (u32, f64)>;

    /// Returns one entry of the effective right-hand side: `b`, or `b − A x` if an `x` is known.
    fn b(self, row: usize) -> Residual;

    /// Returns entry `entry` of the known approximate solution `x`, or 0 if there is none. The
    /// estimated correction is added to it.
    fn base(self, entry: usize) -> f64;
}

/// Supplies the rows of a CSR matrix and its right-hand side for estimating single entries of `x`;
/// an [`EntrySource`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct CsrSource<'a> {
    pub rows: Rows<'a>,
    pub b: &'a [f64],
}

impl EntrySource for CsrSource<'_> {
    fn order(self) -> usize {
        self.rows.count()
    }

    #[inline(always)]
    fn row_len(self, row: usize) -> usize {
        self.rows.cols(row).len()
    }

    #[inline(always)]
    fn diagonal(self, row: usize) -> Option<f64> {
        self.rows.diagonal(row)
    }

    #[inline(always)]
    fn row(self, row: usize) -> impl Iterator<Item = (u32, f64)> {
        let (cols, values) = self.rows.row(row);
        cols.iter().copied().zip(values.iter().copied())
    }

    #[inline(always)]
    fn b(self, row: usize) -> Residual {
        Residual { value: self.b[row], slack: 0.0 }
    }

    fn base(self, _entry: usize) -> f64 {
        0.0
    }
}
