//! What a factorisation gives: `x ← x + A⁻¹ r` with residuals in twice the digits, until `x` is as good as
//! 64 bits hold it or the corrections no longer shrink. How they shrink tells how good `x` is.
//!
//! Source: Demmel, Hida, Kahan, Li, Mukherjee and Riedy, *Error bounds from extra-precise iterative
//! refinement*, ACM TOMS 2006.

use crate::sparse::iterate::{Iterate, Problem};
use crate::sparse::{kernel, residual};

/// Corrections that shrink by less than this are made of rounding.
const SHRINKING: f64 = 0.5;

/// `x` cannot be told more closely than this part of its largest entry.
const DIGITS: f64 = f64::EPSILON;

/// An error that is stated has room for so many of these parts: corrections are rounded, too.
const ROOM: f64 = 32.0;

/// The course of a refinement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Refinement {
    /// `‖d‖∞` of the last correction; none before the first.
    correction: Option<f64>,
    /// What is left of an error after another solve, as seen so far.
    contraction: f64,
    /// Corrections so far.
    count: u32,
    /// Another solve would not help.
    pub is_over: bool,
}

impl Refinement {
    pub const BEGIN: Self = Self { correction: None, contraction: 0.0, count: 0, is_over: false };

    /// Whether no correction has been made yet.
    pub fn is_at_start(&self) -> bool {
        self.correction.is_none()
    }

    /// Takes in a correction of an `x` that is now `size` at most.
    pub fn follow(&mut self, correction: f64, size: f64) {
        self.count += 1;
        // If the unknowns are in very different units, the second correction may replace most of the first. Only the
        // third tells whether they shrink.
        let is_second_start = self.count == 2
            && correction.is_finite()
            && correction > DIGITS * size
            && self.correction.is_some_and(|first| correction >= SHRINKING * first);
        if let Some(last) = self.correction.filter(|_| !is_second_start) {
            let contraction = match correction / last {
                // A correction below the last digit only measures how `x` was rounded.
                _ if correction <= DIGITS * size => 0.0,
                shrunk if shrunk.is_nan() => f64::INFINITY,
                shrunk => shrunk,
            };
            self.contraction = self.contraction.max(contraction);
            let left = correction * self.contraction;
            // Not so where one of them is no number.
            self.is_over = !(self.contraction < SHRINKING && left > DIGITS * size);
        }
        self.correction = Some(correction);
    }

    /// Goes on where the first corrections may have shrunk faster than later ones will: a small `b` beside large entries
    /// is solved for more closely than what rounding leaves. `contraction` is what the condition of `A` allows.
    pub fn doubt(&mut self, contraction: f64, size: f64) {
        let is_of_use = self.has_converged() && contraction < SHRINKING;
        if let Some(correction) = self.correction.filter(|_| is_of_use) {
            self.contraction = self.contraction.max(contraction);
            self.is_over = correction * self.contraction <= DIGITS * size;
        }
    }

    /// Whether the corrections shrank: else the factor is none of this matrix.
    pub fn has_converged(&self) -> bool {
        self.is_over && self.contraction < SHRINKING
    }

    /// Whether corrections grow, or hardly shrink.
    pub fn is_astray(&self) -> bool {
        self.is_over && !self.has_converged()
    }

    /// What `‖x* − x‖∞` is estimated to be at most, where `x` is `size`.
    pub fn error(&self, size: f64) -> Option<f64> {
        let correction = self.correction.filter(|_| self.has_converged())?;
        Some(correction * self.contraction / (1.0 - self.contraction) + ROOM * DIGITS * size)
    }
}

/// `x + A⁻¹ r` and its residual, which is measured in twice the digits. Returns `‖A⁻¹ r‖∞`.
pub(super) fn correct(solve: impl Fn(&mut [f64]), problem: &Problem, iterate: &mut Iterate) -> f64 {
    let norm = iterate.norm;
    if norm == 0.0 {
        return 0.0;
    }
    // Unit length keeps the solve clear of over- and underflow.
    let mut correction: Vec<f64> = iterate.r.iter().map(|r| r / norm).collect();
    solve(&mut correction);
    kernel::add_scaled(&mut iterate.x, norm, &correction);
    residual::measure_accurately(problem, iterate);
    norm * kernel::max_abs(&correction)
}

/// `A⁻¹ b` for another `b` than that of the problem, where `solve` applies `A⁻¹` nearly.
pub(super) fn solution(solve: impl Fn(&mut [f64]), problem: &Problem, rhs: &[f64]) -> Vec<f64> {
    let problem = Problem { rhs, ..*problem };
    let (x, r) = (vec![0.0; rhs.len()], rhs.to_vec());
    let mut iterate = Iterate { x, norm: kernel::norm2(&r), r, is_true: true };
    let mut refinement = Refinement::BEGIN;
    while !refinement.is_over {
        let correction = correct(&solve, &problem, &mut iterate);
        refinement.follow(correction, kernel::max_abs(&iterate.x));
    }
    iterate.x
}

#[cfg(test)]
mod tests {
    use super::*;

    fn course(corrections: &[f64]) -> Refinement {
        let mut refinement = Refinement::BEGIN;
        for &correction in corrections {
            assert!(!refinement.is_over);
            refinement.follow(correction, 1.0);
        }
        refinement
    }

    #[test]
    fn a_good_factor_needs_two_solves_and_a_poor_one_more() {
        assert!(course(&[1.0, 1e-12]).has_converged());
        assert!(!course(&[1.0, 1e-4]).is_over);
        assert!(course(&[1.0, 1e-4, 1e-8, 1e-12]).has_converged());
        assert!(course(&[1.0, 1e-12]).error(1.0).unwrap() < 1e-14);
    }

    #[test]
    fn a_solution_that_is_already_correctly_rounded_has_converged() {
        assert!(course(&[1e-16, 1e-16]).error(1.0).unwrap() < 1e-14);
    }

    #[test]
    fn a_second_correction_as_large_as_the_first_gets_one_more_step() {
        assert!(course(&[1e5, 1e5, 1e-12]).has_converged());
    }

    #[test]
    fn doubt_asks_for_more_but_not_of_a_factor_that_gives_no_more() {
        let mut hasty = course(&[1.0, 1e-9]);
        hasty.doubt(1e-4, 1.0);
        assert!(!hasty.is_over);
        hasty.follow(1e-13, 1.0);
        assert!(hasty.has_converged());
        let mut astray = course(&[1.0, 0.7, 0.6]);
        astray.doubt(0.1, 1.0);
        assert!(astray.is_over && !astray.has_converged());
    }

    #[test]
    fn corrections_that_stay_or_are_no_numbers_tell_nothing() {
        for last in [0.7, f64::NAN, f64::INFINITY] {
            let refinement = course(&[1.0, 0.1, last]);
            assert!(refinement.is_over && !refinement.has_converged(), "{last}");
            assert_eq!(refinement.error(1.0), None);
        }
    }
}
