//! Real and complex test matrices as triplets, and their backward errors in twice the working
//! precision.

use crate::sparse::kernel::error_free::subtract_products;
use crate::tests::oracle::TestRng;
use crate::{Complex64, MatrixRef, Orientation, Scalar};

pub(super) trait Number:
    Scalar + Into<Complex64> + std::ops::Mul<f64, Output = Self>
{
    fn random(rng: &mut TestRng) -> Self;
}

impl Number for f64 {
    fn random(rng: &mut TestRng) -> Self {
        rng.number()
    }
}

impl Number for Complex64 {
    fn random(rng: &mut TestRng) -> Self {
        Self::new(rng.number(), rng.number())
    }
}

#[derive(Clone)]
pub(super) struct Problem<T> {
    pub n: usize,
    pub rows: Vec<usize>,
    pub cols: Vec<usize>,
    pub values: Vec<T>,
}

impl<T: Number> Problem<T> {
    /// Returns random values at `positions`. Those on the diagonal are multiplied by `diagonal`.
    pub(crate) fn random(
        rng: &mut TestRng,
        n: usize,
        positions: impl Iterator<Item = (usize, usize)>,
        diagonal: f64,
    ) -> Self {
        let (rows, cols): (Vec<_>, Vec<_>) = positions.unzip();
        let value = |(row, col): (&usize, &usize)| {
            let number = T::random(rng);
            // No value is close to 0.
            number * (if row == col { diagonal } else { 1.0 } / number.into().norm().sqrt())
        };
        let values = rows.iter().zip(&cols).map(value).collect();
        Self { n, rows, cols, values }
    }

    /// Returns a grid of `side` unknowns in each of its `dimensions`, with a nonsymmetric stencil.
    pub(crate) fn grid(rng: &mut TestRng, side: usize, dimensions: u32, diagonal: f64) -> Self {
        let n = side.pow(dimensions);
        let links = (0..n).flat_map(|node| {
            let strides = (0..dimensions).map(move |axis| side.pow(axis));
            let inner = strides.filter(move |stride| node / stride % side + 1 < side);
            inner.flat_map(move |stride| [(node, node + stride), (node + stride, node)])
        });
        Self::random(rng, n, links.chain((0..n).map(|node| (node, node))), diagonal)
    }

    /// Returns the sum of this matrix and its transpose, whose entries have duplicates.
    pub(crate) fn symmetrized(&self) -> Self {
        Self {
            n: self.n,
            rows: [&self.rows[..], &self.cols].concat(),
            cols: [&self.cols[..], &self.rows].concat(),
            values: self.values.repeat(2),
        }
    }

    pub(crate) fn matrix(&self) -> MatrixRef<'_, T> {
        MatrixRef::from_coo(self.n, &self.rows, &self.cols, &self.values)
    }

    pub(crate) fn to_dense(&self) -> Vec<Vec<Complex64>> {
        let mut dense = vec![vec![Complex64::ZERO; self.n]; self.n];
        for ((&row, &col), &value) in self.rows.iter().zip(&self.cols).zip(&self.values) {
            dense[row][col] += value.into();
        }
        dense
    }

    /// Multiplies each row and its column by a random factor between `1 / spread` and `spread`.
    pub(crate) fn rescale(&mut self, rng: &mut TestRng, spread: f64) {
        let scales = Vec::from_iter((0..self.n).map(|_| spread.powf(rng.number())));
        for (index, value) in self.values.iter_mut().enumerate() {
            *value = *value * (scales[self.rows[index]] * scales[self.cols[index]]);
        }
    }

    pub(crate) fn right_hand_sides(&self, rng: &mut TestRng, count: usize) -> Vec<T> {
        (0..count * self.n).map(|_| T::random(rng)).collect()
    }

    /// Returns the largest componentwise backward error of the columns of `x`.
    pub(crate) fn backward_error(&self, orientation: Orientation, b: &[T], x: &[T]) -> f64 {
        let mut by_rows: Vec<Vec<(usize, Complex64)>> = vec![vec![]; self.n];
        for ((&row, &col), &value) in self.rows.iter().zip(&self.cols).zip(&self.values) {
            let (row, col) =
                if orientation == Orientation::Normal { (row, col) } else { (col, row) };
            by_rows[row].push((col, value.into()));
        }

        let errors = b.chunks(self.n).zip(x.chunks(self.n)).flat_map(|(b, x)| {
            by_rows.iter().zip(b).map(move |(entries, &b)| row_backward_error(entries, b.into(), x))
        });
        errors.max_by(f64::total_cmp).unwrap_or(0.0).abs()
    }
}

/// Returns `|b − aᵀ x| / (|a|ᵀ |x| + |b|)` for the row `a` with these columns and values.
fn row_backward_error<T: Number>(entries: &[(usize, Complex64)], b: Complex64, x: &[T]) -> f64 {
    let to_factors =
        |&(col, a): &(usize, Complex64)| -> (Complex64, Complex64) { (a, x[col].into()) };
    let factors = Vec::from_iter(entries.iter().map(to_factors));

    let real_terms = factors.iter().flat_map(|(a, x)| [(a.re, x.re), (-a.im, x.im)]);
    let imaginary_terms = factors.iter().flat_map(|(a, x)| [(a.re, x.im), (a.im, x.re)]);
    let real_residual = subtract_products(b.re, real_terms);
    let imaginary_residual = subtract_products(b.im, imaginary_terms);
    let residual = real_residual.hypot(imaginary_residual);

    let size = b.norm() + factors.iter().map(|&(a, x)| (a * x).norm()).sum::<f64>();
    if residual == 0.0 { 0.0 } else { residual / size }
}
