//! Forward and symmetric Gauss-Seidel. The damping factor is the SOR or SSOR weight.

use crate::iterative::preconditioner::refresh_diagonal;
use crate::sparse::csr::Rows;
use crate::sparse::huge_pages;
use crate::sparse::iterate::{Iterate, Problem};
use crate::sparse::kernel::{self, AccessPattern, CHUNK, Pair};
use crate::types::options::Sweep;
use crate::types::outcome::Work;

/// The Gauss-Seidel method: `xᵢ ← xᵢ + ω/aᵢᵢ (bᵢ − aᵢ · x)` for each row in turn, using the entries
/// of `x` already updated.
///
/// The method runs one sweep ahead of the iterate: the pass over `A` that computes the next sweep
/// also computes `b − A x` for the current iterate. Each step thus costs one pass and yields a true
/// residual, and a solve does one more sweep than it reports.
///
/// Convergence is guaranteed for strictly diagonally dominant `A` with ω ≤ 1, and for symmetric
/// positive definite `A` with 0 < ω < 2. A sweep is sequential, because each row depends on the
/// preceding ones.
///
/// Source: Saad, *Iterative Methods for Sparse Linear Systems*, 2nd ed., §4.1.
#[derive(Debug, Clone)]
pub(crate) struct GaussSeidel {
    weight: f64,
    sweep: Sweep,
    /// `ω / aᵢᵢ`. Precomputed to keep the division out of the
    /// dependency chain between rows.
    scaled_inverse_diagonal: Vec<f64>,
    /// `[ahead, iterate]` for each unknown: its values after and before the Gauss-Seidel sweep that
    /// is computed one step in advance, interleaved so that one load fetches both.
    states: Vec<Pair>,
    is_ahead: bool,
}

impl GaussSeidel {
    pub(crate) fn new(weight: f64, sweep: Sweep, rows: Rows) -> Self {
        let mut scaled_inverse_diagonal = huge_pages::zeros(rows.count());
        refresh_diagonal(&mut scaled_inverse_diagonal, weight, rows);
        let states = huge_pages::filled(Pair([0.0; 2]), rows.count());
        Self { weight, sweep, scaled_inverse_diagonal, states, is_ahead: false }
    }

    /// Advances `x` by one sweep.
    pub(crate) fn step(&mut self, problem: &Problem, iterate: &mut Iterate) {
        if !self.is_ahead {
            self.states.iter_mut().zip(&iterate.x).for_each(|(state, x)| state.write([*x; 2]));
            self.sweep_ahead(problem, &mut iterate.r);
            self.is_ahead = true;
        }
        for (state, x) in self.states.iter_mut().zip(&mut iterate.x) {
            let Pair([ahead, _]) = *state;
            *x = ahead;
            state.write([*x; 2]);
        }
        let square = self.sweep_ahead(problem, &mut iterate.r);
        iterate.norm = kernel::norm_from_square(square, &iterate.r);
        iterate.is_true_residual = true;
    }

    /// Computes the next Gauss-Seidel sweep in advance. The same pass computes `r = b − A x` for
    /// the `x` before that sweep, and returns `r · r`.
    fn sweep_ahead(&mut self, problem: &Problem, r: &mut [f64]) -> f64 {
        match problem.rows.access_pattern() {
            AccessPattern::Cached => self.sweep::<{ AccessPattern::CACHED }>(problem, r),
            AccessPattern::Streamed => self.sweep::<{ AccessPattern::STREAMED }>(problem, r),
            AccessPattern::Scattered => self.sweep::<{ AccessPattern::SCATTERED }>(problem, r),
        }
    }

    fn sweep<const ACCESS: u8>(&mut self, problem: &Problem, r: &mut [f64]) -> f64 {
        let n = problem.order();
        let Self { sweep, scaled_inverse_diagonal, states, .. } = self;
        assert!(
            problem.rows.count() == n
                && [scaled_inverse_diagonal.len(), states.len(), r.len()] == [n; 3]
        );

        let mut squares = 0.0;
        for (chunk_index, chunk) in r.chunks_mut(CHUNK).enumerate() {
            let mut square = 0.0;
            for (offset, r) in chunk.iter_mut().enumerate() {
                let i = chunk_index * CHUNK + offset;
                // SAFETY: `i` is an index into `r`, and all vectors have length n.
                *r = unsafe { relax_row::<ACCESS>(problem, scaled_inverse_diagonal, states, i) };
                square += *r * *r;
            }
            squares += square;
        }

        if *sweep == Sweep::Symmetric {
            for i in (0..n).rev() {
                // SAFETY: `i < n`, and all vectors have length n.
                unsafe { relax_row::<ACCESS>(problem, scaled_inverse_diagonal, states, i) };
            }
        }
        squares
    }

    /// Returns the cost of the next iteration.
    pub(crate) fn work(&self, problem: &Problem) -> Work {
        let one_sweep = problem.product_work() + problem.vector_work(2);
        let sweep = match self.sweep {
            Sweep::Forward => one_sweep,
            Sweep::Symmetric => one_sweep + one_sweep,
        };
        if self.is_ahead { sweep } else { sweep + sweep }
    }

    /// Discards the Gauss-Seidel sweep that was computed in advance, so that the next step starts
    /// from the current `x`.
    pub(crate) fn restart(&mut self) {
        self.is_ahead = false;
    }

    /// Recomputes the stored `ω / aᵢᵢ` of every row, after the diagonal of `A` has changed.
    pub(crate) fn refresh_diagonal(&mut self, rows: Rows) {
        refresh_diagonal(&mut self.scaled_inverse_diagonal, self.weight, rows);
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        (8 * self.scaled_inverse_diagonal.capacity() + 16 * self.states.capacity()) as u64
    }
}

/// Applies the Gauss-Seidel update to unknown `i` in the sweep that is computed in advance. Returns
/// the row's residual `bᵢ − aᵢ · x` for the `x` before that sweep.
///
/// # Safety
/// `i` must be less than n, and all vectors must have length n.
#[inline(always)]
unsafe fn relax_row<const ACCESS: u8>(
    problem: &Problem,
    scaled_inverse_diagonal: &[f64],
    states: &mut [Pair],
    i: usize,
) -> f64 {
    // SAFETY: guaranteed by the caller.
    unsafe {
        let [ahead, before] = problem.rows.row_dot_pair::<ACCESS>(i, states);
        let b = *problem.b.get_unchecked(i);
        let state = states.get_unchecked_mut(i);
        let [old, current] = state.0;
        state.write([old + scaled_inverse_diagonal.get_unchecked(i) * (b - ahead), current]);
        b - before
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::gallery;
    use crate::sparse::csr::LinearSystem;
    use crate::types::cancel::CancelToken;

    /// Runs one textbook Gauss-Seidel sweep.
    fn reference_sweep(system: &LinearSystem, weight: f64, sweep: Sweep, x: &mut [f64]) {
        let n = system.order();
        let backward = (0..n).rev().filter(|_| sweep == Sweep::Symmetric);
        for i in (0..n).chain(backward) {
            let (cols, values) = system.rows().row(i);
            let terms = cols.iter().zip(values);
            let product: f64 = terms.map(|(&col, value)| value * x[col as usize]).sum();
            let diagonal = system.matrix().get(i, i).unwrap();
            x[i] += weight * (system.b()[i] - product) / diagonal;
        }
    }

    fn check(weight: f64, sweep: Sweep) {
        let system = gallery::diagonally_dominant(300, 1_500, 5).unwrap();
        let cancel = CancelToken::new();
        let problem = Problem::new(system.rows(), system.b(), &cancel);
        let start = vec![0.5; 300];
        let r = vec![0.0; 300];
        let mut iterate =
            Iterate { x: start.clone(), r, norm: f64::INFINITY, is_true_residual: false };
        let mut expected = start;
        let mut method = GaussSeidel::new(weight, sweep, system.rows());

        for step in 1..=6 {
            if step == 4 {
                method.restart();
            }
            reference_sweep(&system, weight, sweep, &mut expected);
            method.step(&problem, &mut iterate);
            let differs = |(found, expected): (&f64, &f64)| (found - expected).abs() > 1e-13;
            assert!(
                !iterate.x.iter().zip(&expected).any(differs),
                "{sweep:?} {weight}, step {step}"
            );
            let reported = iterate.norm;
            let r = iterate.r.clone();
            iterate.measure(&problem);
            assert_eq!((reported, &r), (iterate.norm, &iterate.r), "{sweep:?}, step {step}");
        }
    }

    #[test]
    fn each_step_is_one_sweep_with_a_true_residual() {
        for sweep in [Sweep::Forward, Sweep::Symmetric] {
            check(1.0, sweep);
            check(0.7, sweep);
            check(1.2, sweep);
        }
    }
}
