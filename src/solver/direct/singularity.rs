//! Singularity detection from a factorization.
//!
//! The test measures how much a solve amplifies a random probe, so it does not depend on how the
//! last pivot happens to round.

use super::condition;
use super::factor::Factor;
use crate::direct::null_space;
use crate::sparse::iterate::{Iterate, Problem};
use crate::sparse::{convergence, kernel, residual};

/// A matrix is clearly nonsingular if rounding its entries changes `x` by less than this relative
/// amount.
pub(super) const SENSITIVITY_THRESHOLD: f64 = 1e-5;

/// A matrix is nonsingular if both its sensitivity to rounding and the contraction factor of
/// refinement are at most this value.
const NONSINGULAR_TOLERANCE: f64 = 1e-2;

/// A matrix is also nonsingular if both the contraction factor of refinement and ε times its
/// condition number are at most this value. Its entries would then have to change by more than four
/// ulps to make it singular.
const RESOLUTION_LIMIT: f64 = 0.25;

/// Typical number of solves in a null space search with a perturbed factor.
pub(super) const NULL_SPACE_SOLVES: u64 = 64;

/// Maximum relative change that [`perturb`] makes to a matrix entry.
const PERTURBATION: f64 = 1e-8;

/// A position at which adding an entry reduces the nullity of `A`. If `row` is linearly dependent
/// on the other rows, the entry fixes `x[col]` at 0.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Pin {
    pub row: usize,
    pub col: usize,
}

/// Whether a factorized matrix is nonsingular, suspected to be singular, or singular with known
/// null vectors.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Singularity {
    /// `A` is nonsingular. `sensitivity` estimates the relative change in `x` caused by rounding
    /// its entries.
    Nonsingular { sensitivity: f64 },
    /// `A` may be singular. To decide, factorize the values returned by [`perturb`] and check
    /// again.
    Suspected,
    /// `A` is singular or nearly so. Contains one [`Pin`] per null vector found.
    Singular(Vec<Pin>),
}

/// What the singularity test [`check`] may assume: whether the matrix is symmetric, was perturbed
/// before factorization, or is already known to be nonsingular.
#[derive(Debug, Clone, Copy)]
pub(super) struct CheckOptions {
    pub is_symmetric: bool,
    /// Whether the factor belongs to a copy of `A` whose entries were slightly randomized by
    /// [`perturb`] to reveal its null space.
    pub is_perturbed: bool,
    /// Whether to skip the singularity test because `A` is known to have no null vectors, or they
    /// have all been removed by adding entries (pins).
    pub assume_nonsingular: bool,
}

/// Checks whether the factorized matrix is singular. Costs one solve if it is well conditioned, and
/// two for most other nonsingular matrices.
pub(super) fn check(problem: &Problem, factor: &Factor, options: CheckOptions) -> Singularity {
    if options.is_perturbed {
        return find_pins(problem, factor, options.is_symmetric);
    }
    let norms = convergence::row_norms(problem.rows);
    let rhs: Vec<f64> =
        random_probe(norms.len()).iter().zip(&norms).map(|(p, norm)| p * norm).collect();
    let mut z = rhs.clone();
    factor.solve(&mut z);
    let z_norm = kernel::max_abs(&z);
    let sensitivity =
        if z.iter().all(|z| z.is_finite()) { f64::EPSILON * z_norm } else { f64::INFINITY };
    if options.assume_nonsingular || sensitivity < SENSITIVITY_THRESHOLD {
        return Singularity::Nonsingular { sensitivity };
    }
    // `A` is nonsingular if refinement with its factor `F` contracts: `‖I − F⁻¹ A‖ < 1`.
    let mut iterate = Iterate { r: vec![0.0; z.len()], x: z, norm: 0.0, is_true_residual: false };
    residual::measure_accurately(&Problem { rhs: &rhs, ..*problem }, &mut iterate);
    let Iterate { x: z, r: mut correction, .. } = iterate;
    factor.solve(&mut correction);
    let contraction = kernel::max_abs(&correction) / z_norm;
    // `z` is close to a null vector if one exists, so it gives the worst-case condition number.
    let is_resolved = || {
        let condition = condition::skeel_condition(&Problem { rhs: &rhs, ..*problem }, factor, &z);
        f64::EPSILON * condition <= RESOLUTION_LIMIT
    };
    match sensitivity.max(contraction) <= NONSINGULAR_TOLERANCE
        || contraction <= RESOLUTION_LIMIT && is_resolved()
    {
        true => Singularity::Nonsingular { sensitivity },
        false => Singularity::Suspected,
    }
}

fn find_pins(problem: &Problem, factor: &Factor, is_symmetric: bool) -> Singularity {
    let pairs = null_space::find_null_vectors(
        problem.rows,
        is_symmetric,
        problem.max_memory_bytes,
        |r| factor.solve(r),
        |r| factor.solve_transposed(r),
    );
    match pairs.is_empty() {
        true => Singularity::Nonsingular { sensitivity: 0.0 },
        false => Singularity::Singular(
            pairs.into_iter().map(|pair| Pin { row: pair.row, col: pair.col }).collect(),
        ),
    }
}

/// Returns `values`, each with an independent pseudorandom relative perturbation of at most
/// [`PERTURBATION`].
pub(super) fn perturb(values: &[f64]) -> Vec<f64> {
    values
        .iter()
        .zip(random_values())
        .map(|(value, random)| value * (1.0 + PERTURBATION * random))
        .collect()
}

/// Returns a fixed pseudorandom vector with magnitudes from 0.5 to 1 and random signs. With equal
/// magnitudes, it could be orthogonal to an integer null vector.
pub(crate) fn random_probe(n: usize) -> Vec<f64> {
    random_values().take(n).map(|random| (0.5 + 0.5 * random.abs()).copysign(random)).collect()
}

/// Returns a fixed pseudorandom sequence in `[-1, 1)`. Source: Xorshift, Marsaglia 2003.
fn random_values() -> impl Iterator<Item = f64> {
    let mut state = 0x9E37_79B9_7F4A_7C15_u64;
    std::iter::repeat_with(move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 11) as f64 / (1_u64 << 52) as f64 - 1.0
    })
}
