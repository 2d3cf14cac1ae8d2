//! [`MatrixView`]: a real or complex matrix in CSR form, and the passes over it that check a solve.
//!
//! A complex vector is a real one of twice the length, with the two parts of each entry side by
//! side. A complex matrix acts on it as its *real form*, in which `p + qi` is the block
//! `[[p, −q], [q, p]]`. The transpose of the real form is the conjugate transpose.

use crate::sparse::csr::{CsrMatrix, Rows};
use crate::sparse::kernel::lanes::{self, Row, aligned_block};
use crate::sparse::kernel::simd::array;
use crate::sparse::kernel::{self, error_free};
use crate::sparse::pattern::{Adjacency, SquarePattern};
use crate::sparse::residual;
use crate::types::orientation::Orientation;

/// The size of a row below which its terms underflow, and have no relative accuracy.
pub(crate) const UNDERFLOW: f64 = f64::MIN_POSITIVE / f64::EPSILON;

/// The numbers of which a matrix consists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Field {
    Real,
    Complex,
}

impl Field {
    /// Returns the number of `f64` values in one number.
    pub(crate) fn parts(self) -> usize {
        match self {
            Self::Real => 1,
            Self::Complex => 2,
        }
    }
}

/// A borrowed n × n matrix.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MatrixView<'a> {
    pattern: SquarePattern<'a>,
    /// The parts of each entry of `pattern`.
    values: &'a [f64],
    field: Field,
}

/// One row of `b − A x` for `K` right-hand sides.
#[derive(Clone, Copy)]
pub(crate) struct RowResidual<const K: usize> {
    /// The row of the real form.
    pub row: usize,
    pub residual: [f64; K],
    /// `|A| |x| + |b|`. Both parts of a complex row have the same size.
    pub size: [f64; K],
}

impl<'a> From<Rows<'a>> for MatrixView<'a> {
    fn from(rows: Rows<'a>) -> Self {
        Self::new(rows.pattern(), rows.values(), Field::Real)
    }
}

impl<'a> MatrixView<'a> {
    /// Panics unless `values` has the parts of one number per entry.
    pub(crate) fn new(pattern: SquarePattern<'a>, values: &'a [f64], field: Field) -> Self {
        assert!(values.len() == field.parts() * pattern.lists().indices.len());
        Self { pattern, values, field }
    }

    pub(crate) fn pattern(self) -> SquarePattern<'a> {
        self.pattern
    }

    pub(crate) fn lists(self) -> Adjacency<'a> {
        self.pattern.lists()
    }

    pub(crate) fn values(self) -> &'a [f64] {
        self.values
    }

    pub(crate) fn field(self) -> Field {
        self.field
    }

    /// Returns n.
    pub(crate) fn order(self) -> usize {
        self.lists().count()
    }

    /// Returns the order of the real form, which is the number of `f64` values in a vector.
    pub(crate) fn real_order(self) -> usize {
        self.field.parts() * self.order()
    }

    pub(crate) fn nonzeros(self) -> usize {
        self.lists().indices.len()
    }

    /// Returns the rows of a real matrix.
    pub(crate) fn real_rows(self) -> Option<Rows<'a>> {
        (self.field == Field::Real).then(|| Rows::new(self.pattern, self.values))
    }

    /// Returns the [magnitude](lanes::magnitude) of an entry.
    #[inline]
    pub(crate) fn magnitude(self, entry: usize) -> f64 {
        match self.field {
            Field::Real => self.values[entry].abs(),
            Field::Complex => lanes::magnitude(self.values.as_chunks::<2>().0[entry]),
        }
    }

    /// Calls `visit` with the row, the column and the value of each entry of the real form or of
    /// its transpose. The columns of each row ascend.
    #[inline(always)]
    pub(crate) fn for_each_entry(
        self,
        orientation: Orientation,
        mut visit: impl FnMut(usize, usize, f64),
    ) {
        let mut visit = |row: usize, col: usize, value: f64| match orientation {
            Orientation::Normal => visit(row, col, value),
            Orientation::Transposed => visit(col, row, value),
        };
        let lists = self.lists();
        for row in 0..self.order() {
            for entry in lists.range(row) {
                let col = lists.indices[entry] as usize;
                match self.field {
                    Field::Real => visit(row, col, self.values[entry]),
                    Field::Complex => {
                        let [p, q] = self.values.as_chunks::<2>().0[entry];
                        visit(2 * row, 2 * col, p);
                        visit(2 * row, 2 * col + 1, -q);
                        visit(2 * row + 1, 2 * col, q);
                        visit(2 * row + 1, 2 * col + 1, p);
                    }
                }
            }
        }
    }

    /// Returns a copy of the real form.
    pub(crate) fn to_real_form(self) -> CsrMatrix {
        let parts = self.field.parts();
        let mut pointers = vec![0];
        for row in 0..self.real_order() {
            pointers.push(pointers[row] + (parts * self.lists().range(row / parts).len()) as u32);
        }
        let mut next = pointers.clone();
        let mut indices = vec![0; parts * self.values.len()];
        let mut values = vec![0.0; indices.len()];
        self.for_each_entry(Orientation::Normal, |row, col, value| {
            indices[next[row] as usize] = col as u32;
            values[next[row] as usize] = value;
            next[row] += 1;
        });
        CsrMatrix::new((self.real_order(), self.real_order()), pointers, indices, values)
    }

    /// Writes the 1-norm of each row of the real form, or of its transpose, to `norms`.
    pub(crate) fn row_norms(self, orientation: Orientation, norms: &mut [f64]) {
        let norm = |values: &[f64]| values.iter().map(|value| value.abs()).sum();
        let all = 0..self.order();
        match (orientation, self.field) {
            (Orientation::Normal, Field::Real) => {
                self.pattern
                    .for_each_row(all, self.values, |row, _, values| norms[row] = norm(values));
            }
            (Orientation::Normal, Field::Complex) => {
                self.pattern.for_each_row(all, self.values.as_chunks::<2>().0, |row, _, values| {
                    norms[2 * row..][..2].fill(norm(values.as_flattened()));
                });
            }
            (Orientation::Transposed, _) => {
                norms.fill(0.0);
                self.for_each_entry(orientation, |row, _, value| norms[row] += value.abs());
            }
        }
    }

    /// Calls `visit` for each row of `b − A x` or `b − Aᴴ x`, in any order. One pass over `A`.
    #[inline(always)]
    pub(crate) fn for_each_residual<const K: usize>(
        self,
        orientation: Orientation,
        b: [&[f64]; K],
        x: &[[f64; K]],
        scratch: &mut Vec<f64>,
        visit: impl FnMut(RowResidual<K>),
    ) {
        assert!(x.len() == self.real_order());
        let b = b.map(|column| &column[..x.len()]);
        match (orientation, self.field) {
            (Orientation::Normal, Field::Real) => self.by_rows::<1, K>(b, x, visit),
            (Orientation::Normal, Field::Complex) => self.by_rows::<2, K>(b, x, visit),
            (Orientation::Transposed, Field::Real) => self.by_cols::<1, K>(b, x, scratch, visit),
            (Orientation::Transposed, Field::Complex) => self.by_cols::<2, K>(b, x, scratch, visit),
        }
    }

    #[inline(always)]
    fn by_rows<const P: usize, const K: usize>(
        self,
        b: [&[f64]; K],
        x: &[[f64; K]],
        mut visit: impl FnMut(RowResidual<K>),
    ) {
        let x = &x.as_chunks::<P>().0[..self.order()];
        self.pattern.for_each_row(
            0..x.len(),
            self.values.as_chunks::<P>().0,
            #[inline(always)]
            |row, cols, values| {
                let b = gather::<P, K>(&b, row);
                let mut residual = b;
                let mut size = lanes::magnitudes(b);
                for (&col, &value) in cols.iter().zip(values) {
                    // SAFETY: every column is less than n, the length of `x`.
                    let term = lanes::scaled(value, unsafe { *x.get_unchecked(col as usize) });
                    subtract_term(&mut residual, &mut size, term);
                }
                for (part, &residual) in residual.iter().enumerate() {
                    visit(RowResidual { row: P * row + part, residual, size });
                }
            },
        );
    }

    #[inline(always)]
    fn by_cols<const P: usize, const K: usize>(
        self,
        b: [&[f64]; K],
        x: &[[f64; K]],
        scratch: &mut Vec<f64>,
        mut visit: impl FnMut(RowResidual<K>),
    ) {
        let n = self.order();
        let x = x.as_chunks::<P>().0;
        let sums = aligned_block::<K>(scratch, (P + 1) * n);
        sums.fill([0.0; K]);
        let (residuals, sizes) = sums.split_at_mut(P * n);
        let residuals = &mut residuals.as_chunks_mut::<P>().0[..sizes.len()];

        self.pattern.for_each_row(
            0..n,
            self.values.as_chunks::<P>().0,
            #[inline(always)]
            |row, cols, values| {
                let known = x[row];
                for (&col, &value) in cols.iter().zip(values) {
                    let term = lanes::scaled(lanes::conjugate(value), known);
                    subtract_term(&mut residuals[col as usize], &mut sizes[col as usize], term);
                }
            },
        );

        for row in 0..n {
            let b = gather::<P, K>(&b, row);
            let b_size = lanes::magnitudes(b);
            let size = array!(k < K => sizes[row][k] + b_size[k]);
            for part in 0..P {
                let residual = array!(k < K => b[part][k] + residuals[row][part][k]);
                visit(RowResidual { row: P * row + part, residual, size });
            }
        }
    }

    /// Returns the componentwise backward error `maxᵢ |b − A x|ᵢ / (|A| |x| + |b|)ᵢ`, which is infinite
    /// if an entry of `b` or `x` is not finite.
    ///
    /// Source: Oettli and Prager 1964.
    pub(crate) fn backward_error(self, b: &[f64], x: &[f64]) -> f64 {
        let mut error = 0.0_f64;
        self.for_each_residual(Orientation::Normal, [b], x.as_chunks().0, &mut vec![], |row| {
            let ratio = row.residual[0].abs() / (row.size[0] + UNDERFLOW);
            error = if ratio.is_nan() { f64::INFINITY } else { error.max(ratio) };
        });
        error
    }

    /// Writes `b − A x` or `b − Aᴴ x` to `residual`, computed in twice the working precision.
    pub(crate) fn accurate_residual<const K: usize>(
        self,
        orientation: Orientation,
        b: [&[f64]; K],
        x: &[[f64; K]],
        residual: &mut [[f64; K]],
        scratch: &mut Vec<f64>,
    ) {
        if let (Some(rows), Orientation::Normal) = (self.real_rows(), orientation) {
            return residual::accurate_residual(rows, b, x, residual);
        }

        let errors = aligned_block::<K>(scratch, x.len());
        errors.fill([0.0; K]);
        for (row, sum) in residual.iter_mut().enumerate() {
            *sum = gather::<1, K>(&b, row)[0];
        }

        kernel::vectorized(
            #[inline(always)]
            || {
                self.for_each_entry(
                    orientation,
                    #[inline(always)]
                    |row, col, a| {
                        for k in 0..K {
                            let sum = &mut residual[row][k];
                            error_free::subtract_product(sum, &mut errors[row][k], a, x[col][k]);
                        }
                    },
                );
            },
        );

        for (sum, error) in residual.as_flattened_mut().iter_mut().zip(errors.as_flattened()) {
            *sum += error;
        }
    }
}

/// Returns one entry of each of the `columns`.
#[inline(always)]
pub(crate) fn gather<const P: usize, const K: usize>(
    columns: &[&[f64]; K],
    row: usize,
) -> Row<P, K> {
    array!(part < P => array!(k < K => columns[k][P * row + part]))
}

#[inline(always)]
fn subtract_term<const P: usize, const K: usize>(
    residual: &mut Row<P, K>,
    size: &mut [f64; K],
    term: Row<P, K>,
) {
    let magnitudes = lanes::magnitudes(term);
    *residual = lanes::difference(*residual, term);
    *size = array!(k < K => size[k] + magnitudes[k]);
}
