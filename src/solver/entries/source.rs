//! What pushes and walks read: `A` by rows, and what an entry is put together from, the right-hand side or
//! the residual of a known `x`.

use crate::bounds::componentwise::Residual;
use crate::sparse::system::Rows;

/// A system of which an entry is asked, n by n.
pub trait EntrySource: Copy {
    /// n.
    fn order(self) -> usize;

    /// Stored entries of a row.
    fn row_len(self, row: usize) -> usize;

    /// `A[row, row]`; none where it is not stored.
    fn diagonal(self, row: usize) -> Option<f64>;

    /// Columns and values of a row, each column once.
    fn row(self, row: usize) -> impl Iterator<Item = (u32, f64)>;

    /// The right-hand side of the system that is solved, `b` or `b − A x`, in one row.
    fn rhs(self, row: usize) -> Residual;

    /// What the solution of that system is added to.
    fn base(self, entry: usize) -> f64;

    /// The vectors that must have length n, by name.
    fn lengths(self) -> Vec<(&'static str, usize)>;
}

/// A system in compressed rows and what is known of its solution.
#[derive(Debug, Clone, Copy)]
pub struct CsrSource<'a> {
    pub rows: Rows<'a>,
    pub basis: Basis<'a>,
}

/// What is known of the solution.
#[derive(Debug, Clone, Copy)]
pub enum Basis<'a> {
    /// Nothing: entries are put together from `b`.
    Rhs { rhs: &'a [f64] },
    /// An `x`, whose error is put together from `b − A x`, computed row by row where it is needed.
    #[cfg_attr(not(test), expect(dead_code, reason = "only tests construct it"))]
    Solution { rhs: &'a [f64], x: &'a [f64] },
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
    fn rhs(self, row: usize) -> Residual {
        match self.basis {
            Basis::Rhs { rhs } => Residual { value: rhs[row], slack: 0.0 },
            Basis::Solution { rhs, x } => Residual::from_row(self.rows, row, rhs, x),
        }
    }

    fn base(self, entry: usize) -> f64 {
        match self.basis {
            Basis::Rhs { .. } => 0.0,
            Basis::Solution { x, .. } => x[entry],
        }
    }

    fn lengths(self) -> Vec<(&'static str, usize)> {
        match self.basis {
            Basis::Rhs { rhs } => vec![("rhs", rhs.len())],
            Basis::Solution { rhs, x } => vec![("rhs", rhs.len()), ("x", x.len())],
        }
    }
}
