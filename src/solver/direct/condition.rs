//! Condition number and stability estimates computed from a factorization.

use super::factor::Factor;
use super::{refinement, singularity, to_columns};
use crate::sparse::iterate::Problem;
use crate::sparse::system::Rows;
use crate::sparse::{convergence, kernel};

/// Maximum number of iterations of Hager's condition number estimator, which nearly always
/// converges in two.
const MAX_STEPS: usize = 4;

/// Estimates `‖|A⁻¹| (|A| |x| + |b|)‖∞ / ‖x‖∞`, Skeel's condition number, from below as LAPACK's
/// `xGERFS` does.
///
/// Scaling the rows of the system does not change it. The solves are refined, so the pivot order of
/// `factor` does not change it either. Each step costs two refined solves.
///
/// Source: Skeel 1979; Hager 1984; Higham, *Accuracy and Stability of Numerical Algorithms*, 2nd
/// ed., Algorithm 15.1.
pub(super) fn skeel_condition(problem: &Problem, factor: &Factor, x: &[f64]) -> f64 {
    let n = x.len();
    let weight = |row: usize| {
        let products = problem.rows.entries(row).map(|(col, a)| (a * x[col as usize]).abs());
        products.sum::<f64>() + problem.rhs[row].abs()
    };
    let weights: Vec<f64> = (0..n).map(weight).collect();
    let transposed = to_columns(problem.rows);
    let transposed = Problem { rows: Rows::from_matrix(&transposed), ..*problem };
    let (mut selector, mut estimate) = (vec![1.0; n], 0.0);
    for _ in 0..MAX_STEPS {
        let inverse_row =
            refinement::solve_refined(|r| factor.solve_transposed(r), &transposed, &selector);
        let signed: Vec<f64> =
            weights.iter().zip(&inverse_row).map(|(weight, it)| weight.copysign(*it)).collect();
        let perturbation = refinement::solve_refined(|r| factor.solve(r), problem, &signed);
        if perturbation.iter().any(|it| !it.is_finite()) {
            return f64::INFINITY;
        }
        let largest = kernel::max_abs(&perturbation);
        if largest <= estimate {
            break;
        }
        estimate = largest;
        selector = perturbation.iter().map(|_| 0.0).collect();
        let row = perturbation.iter().position(|it| it.abs() == largest);
        selector[row.expect("a finite vector attains its maximum")] = 1.0;
    }
    estimate / kernel::max_abs(x).max(f64::MIN_POSITIVE)
}

/// Returns `‖A⁻¹ p‖∞ / ‖p‖₂` for a fixed pseudorandom `p`, where `solve` applies `A⁻¹`.
///
/// The ratio measures how much `A⁻¹` amplifies an unstructured residual, such as rounding errors.
/// The amplification of a particular `b` can be arbitrarily smaller.
pub(crate) fn estimate_inverse_norm(order: usize, solve: impl FnOnce(&mut [f64])) -> f64 {
    let mut probe = singularity::random_probe(order);
    let norm = kernel::norm2(&probe);
    solve(&mut probe);
    if probe.iter().all(|it| it.is_finite()) { kernel::max_abs(&probe) / norm } else { f64::MAX }
}

/// Returns whether a test solve with `factor`, for one pseudorandom solution, has a backward error
/// of at most √ε in every row. Costs one solve and two matrix-vector products.
///
/// Without pivoting, a tiny pivot can wipe out entries of `A`. Iterative refinement does not always
/// detect this: its corrections can be tiny although `x` is wrong.
pub(super) fn is_backward_stable(problem: &Problem, factor: &Factor) -> bool {
    let rows = problem.rows;
    let mut rhs = vec![0.0; rows.count()];
    rows.product(&singularity::random_probe(rows.count()), &mut rhs);
    let mut z = rhs.clone();
    factor.solve(&mut z);
    let limit = f64::EPSILON.sqrt() * kernel::max_abs(&z);
    let mut product = vec![0.0; rows.count()];
    rows.product(&z, &mut product);
    // The norm of a row is at least its entry of `rhs`, so the first test usually avoids computing
    // it.
    (rhs.iter().zip(product).enumerate()).all(|(row, (rhs, product))| {
        let residual = (rhs - product).abs();
        residual <= limit * rhs.abs() || residual <= limit * convergence::row_norm(rows, row)
    })
}
