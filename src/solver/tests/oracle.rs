//! Seeded random numbers and dense reference computations. The server's tests include this file
//! too.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;
use weir_solver::advanced::{LinearSystem, MatrixArrays, random};

/// A seeded random number generator for tests.
pub(crate) struct TestRng(ChaCha8Rng);

impl TestRng {
    pub(crate) fn seeded(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    pub(crate) fn below(&mut self, count: usize) -> usize {
        random::uniform_index(&mut self.0, count)
    }

    /// Returns a uniform random number in [−1, 1).
    pub(crate) fn number(&mut self) -> f64 {
        random::uniform_signed(&mut self.0)
    }

    /// Returns a random multiple of 1/8 from 1/8 to 8. Such values and their sums are exact in
    /// floating point.
    pub(crate) fn eighths(&mut self) -> f64 {
        (1 + self.below(64)) as f64 / 8.0
    }

    /// Returns a random integer from `-max` to `max`, inclusive.
    pub(crate) fn integer(&mut self, max: usize) -> f64 {
        self.below(2 * max + 1) as f64 - max as f64
    }
}

/// A dense matrix, stored as a vector of rows.
pub(crate) type Dense = Vec<Vec<f64>>;

/// Builds a sparse system from the nonzero entries of a dense matrix.
pub(crate) fn system_from_dense(dense: &Dense, b: Vec<f64>) -> LinearSystem {
    let n = dense.len();
    let mut row_indices = vec![];
    let mut col_indices = vec![];
    let mut values = vec![];
    for (row, entries) in dense.iter().enumerate() {
        for (col, &value) in entries.iter().enumerate() {
            if value != 0.0 {
                row_indices.push(row as u32);
                col_indices.push(col as u32);
                values.push(value);
            }
        }
    }
    let arrays = MatrixArrays::Coordinates { row_indices, col_indices, values };
    LinearSystem::assemble(n, n, arrays, b).expect("the test system is valid")
}

/// Returns a dense copy of the matrix of `system`.
pub(crate) fn to_dense(system: &LinearSystem) -> Dense {
    let order = system.order();
    let mut dense = vec![vec![0.0; order]; order];
    for (row, entries) in dense.iter_mut().enumerate() {
        let (cols, values) = system.rows().row(row);
        cols.iter().zip(values).for_each(|(&col, &value)| entries[col as usize] = value);
    }
    dense
}

/// Solves `A x = b` by Gaussian elimination with partial pivoting, or returns `None` if a pivot is
/// zero. Shares no code with the solver.
pub(crate) fn dense_solution(dense: &Dense, b: &[f64]) -> Option<Vec<f64>> {
    let n = b.len();
    let mut rows: Vec<Vec<f64>> =
        dense.iter().zip(b).map(|(row, b)| row.iter().copied().chain([*b]).collect()).collect();
    for k in 0..n {
        let pivot = (k..n).max_by(|&i, &j| rows[i][k].abs().total_cmp(&rows[j][k].abs()))?;
        rows.swap(k, pivot);
        if rows[k][k] == 0.0 {
            return None;
        }
        for i in k + 1..n {
            let factor = rows[i][k] / rows[k][k];
            let pivot_row = rows[k].clone();
            for (entry, pivot) in rows[i][k..].iter_mut().zip(&pivot_row[k..]) {
                *entry -= factor * pivot;
            }
        }
    }
    let mut x = vec![0.0; n];
    for k in (0..n).rev() {
        let sum: f64 = (k + 1..n).map(|j| rows[k][j] * x[j]).sum();
        x[k] = (rows[k][n] - sum) / rows[k][k];
    }
    Some(x)
}

/// Returns `‖b − A x‖₂`, computed without the solver's kernels.
pub(crate) fn residual_norm(system: &LinearSystem, x: &[f64]) -> f64 {
    let squares = system.matrix().outer_iterator().zip(system.b()).map(|(row, b)| {
        let product: f64 = row.iter().map(|(col, value)| value * x[col]).sum();
        (b - product).powi(2)
    });
    squares.sum::<f64>().sqrt()
}
