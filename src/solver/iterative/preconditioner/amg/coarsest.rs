//! Direct solver for the coarsest level: a dense LU factorization in f64.

use super::error::AmgError;
use super::level_matrix::{LevelMatrix, Symmetry};

/// Pivots below this value are treated as zero. The matrix has a unit diagonal.
const MIN_PIVOT: f64 = 1e-12;

/// The dense factorization `P A = L U` in one row-major n × n array: `L` below the diagonal, `U`
/// above it, and the reciprocals of the pivots on it.
#[derive(Debug, Clone)]
pub(super) struct DenseFactor {
    n: usize,
    factors: Vec<f64>,
    /// Row `i` of the factors corresponds to row `permutation[i]` of the matrix.
    permutation: Vec<u32>,
    y: Vec<f64>,
}

impl DenseFactor {
    /// Factorizes `matrix` in O(n³). A symmetric matrix is factorized without pivoting, so that its
    /// pivots show whether it is positive definite.
    ///
    /// # Errors
    /// Returns [`AmgError::Indefinite`] (symmetric) or [`AmgError::Singular`] (general) if a pivot
    /// is too small.
    pub(crate) fn compute(
        matrix: &LevelMatrix,
        symmetry: Symmetry,
        level: usize,
    ) -> Result<Self, AmgError> {
        let n = matrix.rows();
        let mut factors = vec![0.0; n * n];
        for row in 0..n {
            factors[row * n + row] = 1.0;
            for (col, value) in matrix.off_diagonal(row) {
                factors[row * n + col as usize] = f64::from(value);
            }
        }
        let permutation = (0..n as u32).collect();
        let mut factor = Self { n, factors, permutation, y: vec![0.0; n] };
        for step in 0..n {
            match symmetry {
                Symmetry::Symmetric => {
                    let pivot = factor.factors[step * n + step];
                    if pivot.is_nan() || pivot < MIN_PIVOT {
                        return Err(AmgError::Indefinite { level, row: step, pivot });
                    }
                }
                Symmetry::General => factor.partial_pivot(step, level)?,
            }
            factor.eliminate(step);
        }
        Ok(factor)
    }

    /// Swaps rows to move the largest entry on or below the diagonal of column `step` to the
    /// diagonal.
    fn partial_pivot(&mut self, step: usize, level: usize) -> Result<(), AmgError> {
        let n = self.n;
        let magnitude = |row: usize| self.factors[row * n + step].abs();
        let best = (step..n)
            .fold(step, |best, row| if magnitude(row) > magnitude(best) { row } else { best });
        if magnitude(best).is_nan() || magnitude(best) < MIN_PIVOT {
            return Err(AmgError::Singular { level, row: step });
        }
        if best != step {
            let (above, below) = self.factors.split_at_mut(best * n);
            above[step * n..(step + 1) * n].swap_with_slice(&mut below[..n]);
            self.permutation.swap(step, best);
        }
        Ok(())
    }

    fn eliminate(&mut self, step: usize) {
        let n = self.n;
        let (above, below) = self.factors.split_at_mut((step + 1) * n);
        let pivot_row = &mut above[step * n..];
        let inverse = 1.0 / pivot_row[step];
        pivot_row[step] = inverse;
        for row in below.chunks_exact_mut(n) {
            if row[step] == 0.0 {
                continue;
            }
            let multiplier = row[step] * inverse;
            row[step] = multiplier;
            for (value, above) in row[step + 1..].iter_mut().zip(&pivot_row[step + 1..]) {
                *value -= multiplier * above;
            }
        }
    }

    /// Computes `x = A⁻¹ b` in O(n²).
    pub(crate) fn solve(&mut self, b: &[f32], x: &mut [f32]) {
        let Self { n, factors, permutation, y } = self;
        for (row, factor) in factors.chunks_exact(*n).enumerate() {
            y[row] = f64::from(b[permutation[row] as usize]) - dot(&factor[..row], &y[..row]);
        }
        for (row, factor) in factors.chunks_exact(*n).enumerate().rev() {
            y[row] = (y[row] - dot(&factor[row + 1..], &y[row + 1..])) * factor[row];
            x[row] = y[row] as f32;
        }
    }

    pub(crate) fn rows(&self) -> usize {
        self.n
    }

    /// Returns the size in bytes of a factorization with `n` rows.
    pub(crate) fn predicted_bytes(n: usize) -> u64 {
        (8 * n * n + 12 * n) as u64
    }
}

/// Returns the dot product, summed in four lanes in a fixed order.
fn dot(x: &[f64], y: &[f64]) -> f64 {
    let mut lanes = [0.0; 4];
    let (x, x_rest) = x.as_chunks::<4>();
    let (y, y_rest) = y.as_chunks::<4>();
    for (x, y) in x.iter().zip(y) {
        for lane in 0..4 {
            lanes[lane] += x[lane] * y[lane];
        }
    }
    let rest: f64 = x_rest.iter().zip(y_rest).map(|(x, y)| x * y).sum();
    (lanes[0] + lanes[1]) + (lanes[2] + lanes[3]) + rest
}
