//! Is a matrix singular, and where? Asked of its factor, by what a solve makes of small things: how the last
//! pivot rounds decides nothing.

use super::condition;
use super::factor::Factor;
use crate::direct::null_space;
use crate::sparse::iterate::{Iterate, Problem};
use crate::sparse::{convergence, kernel, residual};

/// Rounding of `A` that changes `x` by less than this part of itself leaves no doubt.
pub(super) const SENSITIVITY_THRESHOLD: f64 = 1e-5;

/// The factor of a regular matrix leaves less than this part of what it solves for, and rounding changes less of it.
const NONSINGULAR_TOLERANCE: f64 = 1e-2;

/// A matrix is also nonsingular if refinement contracts by this factor, and its condition number times ε is below it:
/// its entries would have to change by more than four units in their last place to make it singular.
const RESOLUTION_LIMIT: f64 = 0.25;

/// What a shaken factor is asked, in most cases.
pub(super) const NULL_SPACE_SOLVES: u64 = 64;

/// Entries are moved by at most this part of themselves.
const PERTURBATION: f64 = 1e-8;

/// `A` is no longer singular, or less so, when an entry is added here: `x[col]` is then held at 0 where the row
/// follows from the others.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Pin {
    pub row: usize,
    pub col: usize,
}

/// What a factor says of its matrix.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Singularity {
    /// None: rounding of the entries of `A` changes `x` by about this part of itself.
    Nonsingular { sensitivity: f64 },
    /// It may be singular: the factor of [`perturb`] entries tells.
    Suspected,
    /// It is singular or nearly so, in these ways.
    Singular(Vec<Pin>),
}

/// What there is to know beside a factor.
#[derive(Debug, Clone, Copy)]
pub(super) struct CheckOptions {
    pub is_symmetric: bool,
    /// Whether the factor is that of [`perturb`] entries.
    pub is_perturbed: bool,
    /// All that the matrix leaves open is pinned, or nothing is.
    pub assume_nonsingular: bool,
}

/// Asks the factor. One solve where there is no doubt, two where `A` is regular.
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
    // `A` is regular where its factor `F` solves for it: where `‖I − F⁻¹ A‖ < 1`.
    let mut iterate = Iterate { r: vec![0.0; z.len()], x: z, norm: 0.0, is_true_residual: false };
    residual::measure_accurately(&Problem { rhs: &rhs, ..*problem }, &mut iterate);
    let Iterate { x: z, r: mut correction, .. } = iterate;
    factor.solve(&mut correction);
    let contraction = kernel::max_abs(&correction) / z_norm;
    // `z` is close to a null vector if there is one, so its condition number is the worst.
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

/// The values, each moved by a part of itself of its own.
pub(super) fn perturb(values: &[f64]) -> Vec<f64> {
    values
        .iter()
        .zip(random_values())
        .map(|(value, random)| value * (1.0 + PERTURBATION * random))
        .collect()
}

/// Magnitudes from 0.5 to 1 of either sign. All of one size could cancel each other in a whole-numbered null vector.
pub(super) fn random_probe(n: usize) -> Vec<f64> {
    random_values().take(n).map(|random| (0.5 + 0.5 * random.abs()).copysign(random)).collect()
}

/// Numbers from -1 to 1 without a pattern that a matrix could have. Source: Xorshift, Marsaglia 2003.
fn random_values() -> impl Iterator<Item = f64> {
    let mut state = 0x9E37_79B9_7F4A_7C15_u64;
    std::iter::repeat_with(move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 11) as f64 / (1_u64 << 52) as f64 - 1.0
    })
}
