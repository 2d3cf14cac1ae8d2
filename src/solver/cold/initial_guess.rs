//! Validates the initial guess and computes the first residual. An unusable guess is replaced by
//! zero.

use crate::cold::ColdSolve;
use crate::sparse::iterate::Iterate;
use crate::sparse::system::LinearSystem;
use crate::sparse::{huge_pages, kernel};
use crate::types::outcome::MethodError;

/// A guess is replaced by zero if its residual norm exceeds this multiple of `‖b‖₂`. The value is
/// far below `f64::MAX`, so that reported relative residuals stay finite.
const MAX_GUESS_RESIDUAL: f64 = 1e100;

/// Rejects a guess that has the wrong length or a non-finite entry.
pub(super) fn validate_guess(
    system: &LinearSystem,
    guess: Option<&[f64]>,
) -> Result<(), MethodError> {
    let Some(guess) = guess else { return Ok(()) };
    let (expected, found) = (system.order(), guess.len());
    if expected != found {
        return Err(MethodError::GuessLength { expected, found });
    }
    match guess.iter().position(|value| !value.is_finite()) {
        Some(index) => Err(MethodError::GuessNotFinite { index, value: guess[index] }),
        None => Ok(()),
    }
}

impl ColdSolve {
    /// Converts the guess to the internal scale and computes its residual. For `b = 0`, sets
    /// `x = 0`. Costs one matrix-vector product, or none for a zero guess.
    pub(super) fn initialize(&mut self) {
        let n = self.system.order();
        let zero_guess = self.iterate.x.iter().all(|x| *x == 0.0);
        if self.rhs_norm == 0.0 {
            let guess = std::mem::take(&mut self.iterate.x);
            self.iterate =
                Iterate { x: vec![0.0; n], r: vec![0.0; n], norm: 0.0, is_true_residual: true };
            if !zero_guess {
                self.replace_guess(guess, "b = 0, so x = 0 is a solution".to_owned());
            }
            return;
        }
        self.iterate.r = huge_pages::zeros(n);
        if zero_guess {
            self.reset_to_zero();
        } else {
            self.measure_guess();
        }
        self.monitor.measured_norm = self.iterate.norm;
        self.save_best();
    }

    fn measure_guess(&mut self) {
        let guess = self.scaled.is_some().then(|| self.iterate.x.clone());
        if self.scaled.is_some() {
            let scaling = self.scaling;
            self.iterate.x.iter_mut().for_each(|x| *x = scaling.scale_x(*x));
        }
        let (problem, _, iterate) = self.split_mut();
        iterate.measure(&problem);
        let relative = iterate.norm / kernel::norm2(problem.rhs);
        if relative <= MAX_GUESS_RESIDUAL {
            return;
        }
        let guess = guess.unwrap_or_else(|| self.iterate.x.clone());
        self.reset_to_zero();
        let reason = format!("its relative residual exceeds {MAX_GUESS_RESIDUAL:e}");
        self.replace_guess(guess, reason);
    }

    fn replace_guess(&mut self, guess: Vec<f64>, reason: String) {
        self.replaced_guess = Some(guess);
        self.choice
            .selection
            .reasons
            .push(format!("the initial guess is replaced by zero: {reason}"));
    }

    pub(super) fn reset_to_zero(&mut self) {
        let (problem, _, iterate) = self.split_mut();
        iterate.x.fill(0.0);
        iterate.r.copy_from_slice(problem.rhs);
        iterate.norm = kernel::norm2(problem.rhs);
        iterate.is_true_residual = true;
    }

    /// Takes the caller's initial guess if it was replaced by zero. Changes to `x` must be reported
    /// relative to this guess, which is the state that the caller knows.
    pub fn take_replaced_guess(&mut self) -> Option<Vec<f64>> {
        self.replaced_guess.take()
    }
}
