//! `A` or `Aᵀ` with what its refined solves and their error bounds need.
//!
//! With `s = maxᵢ |rᵢ| / ‖aᵢ‖₁`, the error of `x` is at most `s` times Skeel's condition number
//! `‖ |A⁻¹| |A| ‖∞`, and `s / ‖x‖∞` is a backward error. Neither depends on the scaling of the rows.
//!
//! Source: Higham, *Accuracy and Stability of Numerical Algorithms*, 2nd ed., sections 7.2 and 12.2.

use super::factor::Factor;
use crate::direct::random_probe;
use crate::direct::updatable::subtract_scaled;
use crate::sparse::system::{CsrMatrix, Rows};
use crate::sparse::{convergence, kernel};
use crate::types::accuracy::{BoundKind, ErrorBound};
use crate::types::orientation::Orientation;

/// The backward error at which a solution is not refined further.
const TARGET_BACKWARD_ERROR: f64 = 4.0 * f64::EPSILON;
const MAX_REFINEMENTS: usize = 5;
/// A factor without pivoting is used only below this backward error and condition number. A matrix
/// beyond them may be singular, which only the pivoting solver can decide.
const MAX_BACKWARD_ERROR: f64 = 1e-12;
const MAX_CONDITION: f64 = 1e11;

#[derive(Debug)]
pub(super) struct Operator {
    pub matrix: CsrMatrix,
    orientation: Orientation,
    inverse_row_norms: Vec<f64>,
    condition: f64,
}

/// The solutions for `K` right-hand sides, as n rows of `K` values, with their residuals.
pub(super) struct Solved<const K: usize> {
    pub x: Vec<[f64; K]>,
    residual: Vec<[f64; K]>,
    /// `maxᵢ |rᵢ| / ‖aᵢ‖₁` and `‖x‖∞`. The latter is not finite if an entry of `x` is not.
    scaled_residual: [f64; K],
    x_max: [f64; K],
}

impl Operator {
    /// Wraps `matrix`, which `factor` inverts in the given `orientation`. Its condition number is
    /// not estimated yet.
    pub fn new(matrix: CsrMatrix, orientation: Orientation) -> Self {
        let norms = convergence::row_norms(Rows::from_matrix(&matrix));
        let inverse_row_norms = norms.into_iter().map(|norm| norm.recip().min(f64::MAX)).collect();
        Self { matrix, orientation, inverse_row_norms, condition: f64::INFINITY }
    }

    /// Estimates Skeel's condition number by one step of Hager's method (Higham, Algorithm 15.1).
    /// It starts from the row that a random right-hand side excites most. Returns whether a factor
    /// without pivoting is safe to use. Costs two solves.
    pub fn assess(&mut self, factor: &Factor) -> bool {
        let n = self.matrix.rows();
        let probe = random_probe(n).into_iter().zip(&self.inverse_row_norms);
        let probe = Vec::from_iter(probe.map(|(value, inverse)| [value / inverse]));
        let solved = self.solve_once(factor, &probe);
        let [largest] = solved.x_max;
        let mut inverse_row = vec![[0.0]; n];
        inverse_row[solved.x.iter().position(|[x]| x.abs() == largest).unwrap_or(0)] = [1.0];
        factor.solve(&mut inverse_row, self.orientation.flipped());
        let terms = inverse_row.iter().zip(&self.inverse_row_norms);
        self.condition = terms.map(|([value], inverse)| value.abs() / inverse).sum();
        self.condition <= MAX_CONDITION && solved.scaled_residual[0] <= MAX_BACKWARD_ERROR * largest
    }

    /// Solves for the n × `K` block `b`, with iterative refinement while that helps. Each column's
    /// result is independent of the other columns.
    pub fn solve<const K: usize>(&self, factor: &Factor, b: &[[f64; K]]) -> Solved<K> {
        let mut solved = self.solve_once(factor, b);
        let mut previous = [f64::INFINITY; K];
        for _ in 0..MAX_REFINEMENTS {
            let is_refined: [bool; K] = std::array::from_fn(|lane| {
                let residual = solved.scaled_residual[lane];
                residual > TARGET_BACKWARD_ERROR * solved.x_max[lane]
                    && residual < previous[lane] / 2.0
            });
            if !is_refined.contains(&true) {
                break;
            }
            previous = std::array::from_fn(|lane| match is_refined[lane] {
                true => solved.scaled_residual[lane],
                false => 0.0,
            });
            factor.solve(&mut solved.residual, self.orientation);
            for (x, correction) in solved.x.iter_mut().zip(&solved.residual) {
                (0..K)
                    .filter(|lane| is_refined[*lane])
                    .for_each(|lane| x[lane] += correction[lane]);
            }
            solved = self.measure(solved.x, b);
        }
        solved
    }

    fn solve_once<const K: usize>(&self, factor: &Factor, b: &[[f64; K]]) -> Solved<K> {
        let mut x = b.to_vec();
        factor.solve(&mut x, self.orientation);
        self.measure(x, b)
    }

    fn measure<const K: usize>(&self, x: Vec<[f64; K]>, b: &[[f64; K]]) -> Solved<K> {
        let rows = Rows::from_matrix(&self.matrix);
        let (mut scaled_residual, mut x_max, mut not_finite) = ([0.0; K], [0.0; K], [0.0; K]);
        let larger = |max: f64, value: f64| if value.abs() > max { value.abs() } else { max };
        let mut residual = b.to_vec();
        for (row, stored) in residual.iter_mut().enumerate() {
            let mut r = *stored;
            rows.entries(row).for_each(|(col, a)| subtract_scaled(&mut r, a, &x[col as usize]));
            *stored = r;
            for lane in 0..K {
                let scaled = r[lane] * self.inverse_row_norms[row];
                scaled_residual[lane] = larger(scaled_residual[lane], scaled);
                x_max[lane] = larger(x_max[lane], x[row][lane]);
                // Zero, or NaN if the residual is not finite.
                not_finite[lane] += 0.0 * r[lane];
            }
        }
        let x_max = std::array::from_fn(|lane| x_max[lane] + not_finite[lane]);
        Solved { x, residual, scaled_residual, x_max }
    }

    /// Returns the estimated error bound of one column, or `None` if it is not finite. It allows
    /// for the rounding of the residual, and for an estimate that is 3 times too small.
    pub fn error_bound<const K: usize>(
        &self,
        solved: &Solved<K>,
        lane: usize,
    ) -> Option<ErrorBound> {
        let x_max = Some(solved.x_max[lane]).filter(|it| it.is_finite())?;
        let error = 3.0 * self.condition * (solved.scaled_residual[lane] + f64::EPSILON * x_max);
        Some(match error.is_finite() {
            true => ErrorBound::new(BoundKind::Estimated, error, x_max),
            false => ErrorBound::NONE,
        })
    }

    pub fn memory_bytes(&self) -> u64 {
        (12 * self.matrix.nnz() + 12 * self.matrix.rows()) as u64
    }
}

impl<const K: usize> Solved<K> {
    /// Returns `‖b − A x‖₂` of each column.
    pub fn residual_norms(&self) -> [f64; K] {
        let mut squares = [0.0; K];
        for r in &self.residual {
            (0..K).for_each(|lane| squares[lane] += r[lane] * r[lane]);
        }
        std::array::from_fn(|lane| match squares[lane].is_normal() {
            true => squares[lane].sqrt(),
            // `norm2` rescales to avoid overflow and underflow.
            false => kernel::norm2(&Vec::from_iter(self.residual.iter().map(|r| r[lane]))),
        })
    }
}
