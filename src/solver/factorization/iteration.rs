//! Iterative solves that take the place of a factor.
//!
//! [`solve`] serves a matrix whose factor does not fit, and stops at a relative residual.
//! [`solve_componentwise`] is tried before an expensive factor, and must be as accurate as that
//! would be.

use super::bounds::BlockSolution;
use crate::direct::{Convergence, FactorCost, refine};
use crate::driver::{AlternativeMethod, Driver, Mode};
use crate::error::{Diagnosis, Error, ErrorKind};
use crate::sparse::csr::{CsrMatrix, LinearSystem, Rows};
use crate::sparse::size::MatrixSize;
use crate::sparse::view::MatrixView;
use crate::sparse::{kernel, residual};
use crate::types::cancel::CancelToken;
use crate::types::options::{MethodName, Options};
use crate::types::orientation::Orientation;

const TOLERANCE: f64 = 1e-12;

/// The tolerance of each round of a componentwise solve, and the limit on their number.
const ROUND_TOLERANCE: f64 = 1e-9;
const MAX_ROUNDS: u32 = 6;

/// A matrix is not clearly nonsingular if the first round leaves a larger relative error.
const MAX_FIRST_ERROR: f64 = 1e-3;

/// The componentwise backward error at which a componentwise solve ends.
const TARGET_BACKWARD_ERROR: f64 = 4.0 * f64::EPSILON;

/// The predicted passes over `A` of a componentwise solve with a good preconditioner, such as multigrid.
const PRECONDITIONED_PASSES: f64 = 1_250.0;

/// Without one, it takes this multiple of √n passes, or more.
const PASSES_PER_ROOT: f64 = 14.0;

/// A row is far from diagonally dominant if its other entries exceed this multiple of its diagonal. They
/// have 1 to 1.5 times its size for diffusion, and 2 to 4 times for elasticity and edge elements.
const MAX_OFF_DIAGONAL_RATIO: f64 = 2.0;

/// Why a componentwise solve has no result.
#[derive(Debug, Clone, Copy)]
pub(super) enum Shortfall {
    /// It has cost as much as a factor is predicted to.
    TooSlow,
    /// It does not converge, the matrix is not clearly nonsingular, or it was cancelled.
    Inaccurate,
}

/// What an iterative solve can start from.
#[derive(Default)]
pub(super) struct Start<'a> {
    /// A solver of the same matrix, whose method and preconditioner are used.
    pub owner: Option<&'a mut Driver>,
    /// An initial guess for each column. The default is zero.
    pub x0: Option<&'a [f64]>,
}

/// Solves for one right-hand side after another, all with the same setup.
struct Iteration<'a> {
    matrix: &'a CsrMatrix,
    options: Options,
    cancel: &'a CancelToken,
    /// A solver of the same matrix, whose preconditioner is used.
    lender: Option<&'a mut Driver>,
    /// The solver of an earlier right-hand side, whose analysis and method are reused.
    previous: Option<Driver>,
    /// The cost of a factor, if it is known.
    factor_cost: Option<FactorCost>,
}

impl Iteration<'_> {
    /// Appends the solution for `b` to `result`. Running out of `budget` counts as a cancellation.
    fn solve(
        &mut self,
        b: &[f64],
        guess: Option<Vec<f64>>,
        budget: &mut u64,
        result: &mut BlockSolution,
    ) -> Result<(), Error> {
        let system =
            LinearSystem::new(self.matrix.clone(), b.to_vec()).map_err(Diagnosis::System)?;
        let analysis = self.previous.as_ref().and_then(Driver::known_analysis).cloned();
        let mut driver = Driver::new(system, analysis, guess, self.options.clone(), Mode::Once)
            .map_err(Diagnosis::Rejected)?;
        driver.set_cancel_token(self.cancel.clone());
        if let Some(cost) = self.factor_cost {
            driver.iterate_first(cost);
        }

        let mut solve = |driver: &mut Driver| driver.run_within(budget, || true);
        let lender = self.lender.as_deref_mut().filter(|lender| lender.has_method());
        let has_ended = match lender.or(self.previous.as_mut()) {
            Some(lender) => driver.borrow_method(lender, solve),
            None => solve(&mut driver),
        };

        if let Some(failure) = driver.failure() {
            return Err(Error::from_failure(failure, AlternativeMethod::None));
        }
        if !has_ended {
            return Err(Diagnosis::Cancelled.into());
        }

        result.x.extend_from_slice(driver.x());
        result.residual_norms.push(driver.residual_norm());
        result.error_bounds.push(driver.error_bound());
        if self.previous.is_none() || driver.has_method() {
            self.previous = Some(driver);
        }
        Ok(())
    }

    /// Solves until every row has the backward error of a direct solver, and returns an estimate of the
    /// error of `x`. Its work is taken from `budget`.
    ///
    /// Each round solves for the residual of the rows that fall short. The rounding errors of the others
    /// are left out, so that it reaches entries of `x` that are far smaller than those errors.
    fn solve_in_rounds(
        &mut self,
        b: &[f64],
        x: &mut [f64],
        budget: &mut u64,
    ) -> Result<f64, Shortfall> {
        let rows = Rows::from_matrix(self.matrix);
        let mut r = b.to_vec();
        let mut error_estimate: Option<f64> = None;
        let mut shortfall = Shortfall::Inaccurate;
        x.fill(0.0);

        let [state] = refine([Convergence::Improving], MAX_ROUNDS, |_| {
            let mut step = BlockSolution::default();
            if let Err(error) = self.solve(&r, None, budget, &mut step) {
                if error.kind() == ErrorKind::Cancelled && !self.cancel.is_cancelled() {
                    shortfall = Shortfall::TooSlow;
                }
                return [Convergence::Stalled];
            }

            // The estimate is the bound of the first round, plus the size of each later correction.
            error_estimate = Some(match error_estimate {
                None => step.error_bounds[0].absolute,
                Some(earlier) => earlier + kernel::max_abs(&step.x),
            });
            kernel::add_scaled(x, 1.0, &step.x);
            residual::accurate_residual(rows, [b], x.as_chunks().0, r.as_chunks_mut().0);

            let mut has_passed = true;
            for (r, size) in r.iter_mut().zip(residual::row_sizes(rows, b, x)) {
                has_passed &= r.abs() <= TARGET_BACKWARD_ERROR * size;
                if r.abs() <= f64::EPSILON * size {
                    *r = 0.0;
                }
            }
            [if has_passed { Convergence::Converged } else { Convergence::Improving }]
        });

        match error_estimate {
            Some(error) if state == Convergence::Converged => Ok(error),
            Some(_) | None => Err(shortfall),
        }
    }
}

/// Solves for each column of `b`.
pub(super) fn solve(
    matrix: MatrixView,
    max_memory_bytes: u64,
    Start { owner, x0 }: Start,
    b: &[f64],
    orientation: Orientation,
    cancel: &CancelToken,
) -> Result<BlockSolution, Error> {
    let (method, preconditioner) = owner.as_ref().map_or((MethodName::Hybrid, None), |owner| {
        (owner.options().method, owner.options().preconditioner)
    });
    // `direct` is what does not fit.
    let method = if method == MethodName::Direct { MethodName::Hybrid } else { method };

    let matrix = &matrix.to_real_form();
    let transposed =
        (orientation == Orientation::Transposed).then(|| Rows::from_matrix(matrix).transposed());
    let mut iteration = Iteration {
        matrix: transposed.as_ref().unwrap_or(matrix),
        options: Options {
            method,
            preconditioner,
            tolerance: TOLERANCE,
            max_memory_bytes,
            ..Options::default()
        },
        cancel,
        factor_cost: owner.as_deref().map(Driver::factor_cost),
        lender: owner.filter(|_| transposed.is_none()),
        previous: None,
    };

    let mut result = BlockSolution { is_iterative: true, ..BlockSolution::default() };
    let mut guesses = x0.unwrap_or_default().chunks(matrix.rows()).map(<[f64]>::to_vec);
    for column in b.chunks(matrix.rows()) {
        let mut unlimited_budget = u64::MAX;
        iteration.solve(column, guesses.next(), &mut unlimited_budget, &mut result)?;
    }
    Ok(result)
}

/// Returns the predicted work of [`solve_componentwise`] for one right-hand side.
pub(super) fn predicted_work(matrix: MatrixView) -> f64 {
    let size = MatrixSize::from(matrix);
    let slow_passes = PASSES_PER_ROOT * (size.order as f64).sqrt();
    let is_slow =
        slow_passes > PRECONDITIONED_PASSES && matrix.real_rows().is_some_and(lacks_preconditioner);
    size.pass() * if is_slow { slow_passes } else { PRECONDITIONED_PASSES }
}

/// Returns whether the diagonal has a zero, or most rows are far from diagonally dominant.
fn lacks_preconditioner(rows: Rows) -> bool {
    let mut weak_rows = 0;
    for row in 0..rows.count() {
        let diagonal = rows.diagonal(row).map_or(0.0, f64::abs);
        if diagonal == 0.0 {
            return true;
        }
        let norm: f64 = rows.entries(row).map(|(_, value)| value.abs()).sum();
        weak_rows += usize::from(norm - diagonal > MAX_OFF_DIAGONAL_RATIO * diagonal);
    }
    2 * weak_rows > rows.count()
}

/// Solves for each column of `b` until every row has the backward error of a direct solver. It gives up
/// once that has cost as much as the `factor`.
pub(super) fn solve_componentwise(
    matrix: MatrixView,
    factor: FactorCost,
    max_memory_bytes: u64,
    b: &[f64],
    solutions: &mut [f64],
    cancel: &CancelToken,
) -> Result<(), Shortfall> {
    let matrix = &matrix.to_real_form();
    let options = Options { tolerance: ROUND_TOLERANCE, max_memory_bytes, ..Options::default() };
    let mut iteration = Iteration {
        matrix,
        options,
        cancel,
        lender: None,
        previous: None,
        factor_cost: Some(factor),
    };
    let mut budget = factor.setup as u64;
    for (b, x) in b.chunks(matrix.rows()).zip(solutions.chunks_mut(matrix.rows())) {
        let error = iteration.solve_in_rounds(b, x, &mut budget)?;
        let is_unique = |driver: &mut Driver| driver.accuracy().undetermined.is_empty();
        let is_regular = error < MAX_FIRST_ERROR * kernel::max_abs(x)
            && iteration.previous.as_mut().is_some_and(is_unique);
        if !is_regular {
            return Err(Shortfall::Inaccurate);
        }
    }
    Ok(())
}
