//! Rounding limits of the residual, extra-precise residuals, and the distance of a matrix to
//! singularity.

use crate::sparse::csr::Rows;
use crate::sparse::iterate::{Iterate, Problem};
use crate::sparse::kernel::{self, error_free};

/// Returns the largest `‖b − A x‖₂` that rounding alone can cause: `γ ‖|A| |x| + |b|‖₂`, where
/// `γ = (k + 2) u`, `k` is the length of the longest row and `u = 2⁻⁵³`. A computed residual below
/// this limit carries no information.
///
/// One pass over `A`. Source: Higham, *Accuracy and Stability of Numerical Algorithms*, §3.5.
pub(crate) fn rounding_limit(problem: &Problem, x: &[f64]) -> f64 {
    kernel::norm2(&rounding_limits(problem, x))
}

fn rounding_limits(problem: &Problem, x: &[f64]) -> Vec<f64> {
    let rows = problem.rows;
    let max_row_len = (0..rows.count()).map(|row| rows.cols(row).len()).max().unwrap_or(0);
    let gamma = (max_row_len as f64 + 2.0) * (f64::EPSILON / 2.0);
    let limit = |(row, b): (usize, &f64)| {
        let products = rows.entries(row).map(|(col, value)| (value * x[col as usize]).abs());
        gamma * (products.sum::<f64>() + b.abs())
    };
    problem.b.iter().enumerate().map(limit).collect()
}

/// Returns whether only rounding errors keep the residual of `iterate` above the threshold. The
/// test is made per row, so that a large row cannot mask the others.
pub(crate) fn is_at_rounding_floor(problem: &Problem, iterate: &Iterate) -> bool {
    let limits = rounding_limits(problem, &iterate.x);
    let row_threshold = problem.threshold / (limits.len() as f64).sqrt();
    iterate.r.iter().zip(&limits).all(|(r, limit)| r.abs() <= limit.max(row_threshold))
}

/// Writes `b − A x` for `K` columns to `residual`, computed in twice the working precision. One
/// pass over `A`.
pub(crate) fn accurate_residual<const K: usize>(
    rows: Rows,
    b: [&[f64]; K],
    x: &[[f64; K]],
    residual: &mut [[f64; K]],
) {
    kernel::vectorized(
        #[inline(always)]
        || {
            for (row, residual) in residual.iter_mut().enumerate() {
                let mut sum: [f64; K] = std::array::from_fn(|lane| b[lane][row]);
                let mut error = [0.0; K];
                for (col, a) in rows.entries(row) {
                    let x = x[col as usize];
                    for lane in 0..K {
                        error_free::subtract_product(&mut sum[lane], &mut error[lane], a, x[lane]);
                    }
                }
                *residual = std::array::from_fn(|lane| sum[lane] + error[lane]);
            }
        },
    );
}

/// Returns `|A| |x| + |b|`.
pub(crate) fn row_sizes(rows: Rows, b: &[f64], x: &[f64]) -> impl Iterator<Item = f64> {
    let add = |sum: f64, (col, a): (u32, f64)| sum + (a * x[col as usize]).abs();
    b.iter().enumerate().map(move |(row, b)| rows.entries(row).fold(b.abs(), add))
}

/// Entries of a null vector below this fraction of its largest entry are treated as rounding noise.
const NOISE_THRESHOLD: f64 = 1e-9;

/// Returns the smallest `ω` for which some `E` with `|E| ≤ ω |A|` satisfies `(A + E) z = 0`, namely
/// `maxᵢ |A z|ᵢ / (|A| |z|)ᵢ`. It is evaluated for `z` with and without its rounding noise, and the
/// smaller value is returned. At most 1. Two passes over `A`.
///
/// Source: Oettli and Prager 1964 with `b = 0`.
pub(crate) fn distance_to_singular(rows: Rows, z: &[f64]) -> f64 {
    let largest = kernel::max_abs(z);
    let denoised: Vec<f64> =
        z.iter().map(|z| if z.abs() > NOISE_THRESHOLD * largest { *z } else { 0.0 }).collect();
    relative_product(rows, z).min(relative_product(rows, &denoised))
}

/// Returns the smallest `ω` for which some `E` with `|E| ≤ ω |A|` satisfies `wᵀ (A + E) z = 0`,
/// namely `|wᵀ A z| / (|w|ᵀ |A| |z|)`, or 0 if the denominator is 0. `A z` is computed in twice the
/// working precision.
pub(crate) fn bilinear_backward_error(rows: Rows, w: &[f64], z: &[f64]) -> f64 {
    let mut sum = 0.0;
    let mut magnitude = 0.0;
    for (row, w) in w.iter().enumerate() {
        let terms = || rows.entries(row).map(|(col, value)| (value, z[col as usize]));
        sum += w * error_free::subtract_products(0.0, terms());
        magnitude += terms().map(|(value, z)| (w * value * z).abs()).sum::<f64>();
    }
    if magnitude > 0.0 { sum.abs() / magnitude } else { 0.0 }
}

/// Returns `maxᵢ |A z|ᵢ / (|A| |z|)ᵢ`.
fn relative_product(rows: Rows, z: &[f64]) -> f64 {
    let ratio = |i| {
        let (cols, values) = rows.row(i);
        let terms = || cols.iter().zip(values).map(|(&col, value)| value * z[col as usize]);
        let magnitude: f64 = terms().map(f64::abs).sum();
        if magnitude == 0.0 {
            0.0
        } else if !magnitude.is_finite() {
            // An overflowing row is no evidence of singularity, and a NaN would be dropped by
            // `max`.
            1.0
        } else {
            terms().sum::<f64>().abs() / magnitude
        }
    };
    (0..rows.count()).map(ratio).fold(0.0, f64::max)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sparse::csr::{LinearSystem, MatrixArrays};

    fn check(n: usize, entry: impl Fn(usize, usize) -> f64, z: &[f64], expected: f64) {
        let values = (0..n * n).map(|k| entry(k / n, k % n)).collect();
        let system = LinearSystem::assemble(n, n, MatrixArrays::Dense { values }, vec![1.0; n]);
        let found = distance_to_singular(system.unwrap().rows(), z);
        assert!((found - expected).abs() <= 1e-15, "expected {expected:e}, found {found:e}");
    }

    #[test]
    fn singular_matrix_has_zero_distance() {
        check(2, |i, j| [[1.0, 2.0], [2.0, 4.0]][i][j], &[-2.0, 1.0], 0.0);
        // The third unknown is outside the singular block, so its entry is only noise.
        let block = |i: usize, j: usize| [[1.0, 2.0, 0.0], [2.0, 4.0, 0.0], [0.0, 0.0, 1.0]][i][j];
        check(3, block, &[-2e17, 1e17, 1.0], 0.0);
    }

    #[test]
    fn overflow_does_not_imply_singularity() {
        check(2, |i, j| [[1e200, 1e200], [1e200, -1e200]][i][j], &[1e200, 1e200], 1.0);
    }

    #[test]
    fn ill_conditioned_triangular_matrix_is_far_from_singular() {
        let entry = |i: usize, j: usize| match i.wrapping_sub(j) {
            0 => 1.0,
            1 => 10.0,
            _ => 0.0,
        };
        let powers: Vec<f64> = (0..60).map(|k| (-10.0_f64).powi(k)).collect();
        check(60, entry, &powers, 1.0);
    }
}
