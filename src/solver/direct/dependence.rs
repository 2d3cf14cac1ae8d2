//! Is a matrix singular, and where? Asked of its factor, by what a solve makes of small things: how the last
//! pivot rounds decides nothing.

use super::condition;
use super::factor::Factor;
use crate::direct::null_space;
use crate::sparse::iterate::{Iterate, Problem};
use crate::sparse::{kernel, residual, solved};

/// Rounding of `A` that changes `x` by less than this part of itself leaves no doubt.
pub(super) const SUSPICIOUS: f64 = 1e-5;

/// The factor of a regular matrix leaves less than this part of what it solves for, and rounding changes less of it.
const SOLVED: f64 = 1e-2;

/// A matrix is also nonsingular if refinement contracts by this factor, and its condition number times ε is below it:
/// its entries would have to change by more than four units in their last place to make it singular.
const RESOLVED: f64 = 0.25;

/// What a shaken factor is asked, in most cases.
pub(super) const SOLVES: u64 = 64;

/// Entries are moved by at most this part of themselves.
const SHAKE: f64 = 1e-8;

/// `A` is no longer singular, or less so, when an entry is added here: `x[col]` is then held at 0 where the row
/// follows from the others.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Pin {
    pub row: usize,
    pub col: usize,
}

/// What a factor says of its matrix.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Dependence {
    /// None: rounding of the entries of `A` changes `x` by about this part of itself.
    None { sensitivity: f64 },
    /// It may be singular: the factor of [`shaken`] entries tells.
    Suspected,
    /// It is singular or nearly so, in these ways.
    Found(Vec<Pin>),
}

/// What there is to know beside a factor.
#[derive(Debug, Clone, Copy)]
pub(super) struct Question {
    pub is_symmetric: bool,
    /// Whether the factor is that of [`shaken`] entries.
    pub is_shaken: bool,
    /// All that the matrix leaves open is pinned, or nothing is.
    pub is_decided: bool,
}

/// Asks the factor. One solve where there is no doubt, two where `A` is regular.
pub(super) fn find(problem: &Problem, factor: &Factor, question: Question) -> Dependence {
    if question.is_shaken {
        return found(problem, factor, question.is_symmetric);
    }
    let norms = solved::row_norms(problem.rows);
    let rhs: Vec<f64> = probe(norms.len()).iter().zip(&norms).map(|(p, norm)| p * norm).collect();
    let mut z = rhs.clone();
    factor.solve(&mut z);
    let size = kernel::max_abs(&z);
    let sensitivity =
        if z.iter().all(|z| z.is_finite()) { f64::EPSILON * size } else { f64::INFINITY };
    if question.is_decided || sensitivity < SUSPICIOUS {
        return Dependence::None { sensitivity };
    }
    // `A` is regular where its factor `F` solves for it: where `‖I − F⁻¹ A‖ < 1`.
    let mut iterate = Iterate { r: vec![0.0; z.len()], x: z, norm: 0.0, is_true: false };
    residual::measure_accurately(&Problem { rhs: &rhs, ..*problem }, &mut iterate);
    let Iterate { x: z, r: mut left, .. } = iterate;
    factor.solve(&mut left);
    let contraction = kernel::max_abs(&left) / size;
    // `z` is close to a null vector if there is one, so its condition number is the worst.
    let is_resolved = || {
        let condition = condition::skeel(&Problem { rhs: &rhs, ..*problem }, factor, &z);
        f64::EPSILON * condition <= RESOLVED
    };
    match sensitivity.max(contraction) <= SOLVED || contraction <= RESOLVED && is_resolved() {
        true => Dependence::None { sensitivity },
        false => Dependence::Suspected,
    }
}

fn found(problem: &Problem, factor: &Factor, is_symmetric: bool) -> Dependence {
    let found = null_space::dependences_by_factor(
        problem.rows,
        is_symmetric,
        problem.max_memory_bytes,
        |r| factor.solve(r),
        |r| factor.solve_transposed(r),
    );
    match found.is_empty() {
        true => Dependence::None { sensitivity: 0.0 },
        false => Dependence::Found(
            found.into_iter().map(|found| Pin { row: found.row, col: found.col }).collect(),
        ),
    }
}

/// The values, each moved by a part of itself of its own.
pub(super) fn shaken(values: &[f64]) -> Vec<f64> {
    values.iter().zip(draws()).map(|(value, draw)| value * (1.0 + SHAKE * draw)).collect()
}

/// Magnitudes from 0.5 to 1 of either sign. All of one size could cancel each other in a whole-numbered null vector.
pub(super) fn probe(n: usize) -> Vec<f64> {
    draws().take(n).map(|draw| (0.5 + 0.5 * draw.abs()).copysign(draw)).collect()
}

/// Numbers from -1 to 1 without a pattern that a matrix could have. Source: Xorshift, Marsaglia 2003.
fn draws() -> impl Iterator<Item = f64> {
    let mut state = 0x9E37_79B9_7F4A_7C15_u64;
    std::iter::repeat_with(move || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        (state >> 11) as f64 / (1_u64 << 52) as f64 - 1.0
    })
}
