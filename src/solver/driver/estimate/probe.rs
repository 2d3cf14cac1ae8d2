//! [`Probe`]: how much `A⁻¹` can amplify a residual, in any direction.
//!
//! An iteration reveals only the directions that `b` excites. Behind a weak link, or in a block that is
//! nearly singular, a residual below the tolerance can hide an error of any size. No estimate from
//! iterations is therefore reported without a solve for a right-hand side that excites all directions.
//! Its result holds until `A` changes. After that, one pass can often show that a positive probe still holds.
//!
//! `D` is the diagonal matrix of the 1-norms of the rows, so nothing here depends on their scales.

use crate::direct::random_probe;
use crate::driver::selection::prediction;
use crate::driver::{Driver, Mode};
use crate::sparse::csr::{LinearSystem, Rows};
use crate::sparse::{convergence, floating, kernel};
use crate::types::options::{MethodName, Options};

/// The largest entry of the scaled residual that a positive probe may leave, as a fraction of 1.
const POSITIVE_RESIDUAL: f64 = 0.5;

/// The largest 2-norm of the scaled residual that a random probe may leave. The probe has a component of
/// about 1 in each direction. A direction whose component is below this value is missed.
const RANDOM_RESIDUAL: f64 = 1e-4;

/// The factor by which a random probe may excite a direction less than a residual of norm 1 does.
const RANDOM_SAFETY_FACTOR: f64 = 300.0;

/// A larger solution shows that `A` is too close to singular for a residual to measure.
const MAX_SIZE: f64 = 1e-5 / f64::EPSILON;

/// The solver limits the unscaled residual. If the scaled one is still too large, the probe continues with
/// a lower tolerance, at most this many times in all.
const MAX_ROUNDS: usize = 3;

/// A probe may cost this many times as much as a version. It never converges if `A` is singular.
const MAX_RELATIVE_COST: f64 = 8.0;

/// The size `‖y‖∞` of the solution of `A y = D p`, by the kind of `p`.
#[derive(Debug, Clone, Copy)]
pub(super) enum Probe {
    /// `p` is 1 everywhere, and `A` is an M-matrix. Then `A⁻¹ ≥ 0`, so `‖y‖∞ = ‖A⁻¹ D‖∞`.
    Positive(f64),
    /// `p` has random signs, and magnitudes of about 1.
    Random(f64),
    /// The solve has failed, or `A` is singular to working precision.
    Failed,
}

/// An approximate solution `y` of `A y = c`.
pub(super) struct SideSolution {
    pub y: Vec<f64>,
    /// `c − A y`.
    pub residual: Vec<f64>,
}

impl Probe {
    /// Returns how large the error of an `x` with the residual `r` can be. One pass over `A`.
    pub(super) fn max_error(self, rows: Rows, r: &[f64]) -> f64 {
        let scaled = || scaled(r, &convergence::row_norms(rows));
        match self {
            Self::Positive(size) => size / (1.0 - POSITIVE_RESIDUAL) * kernel::max_abs(&scaled()),
            Self::Random(size) => RANDOM_SAFETY_FACTOR * size * kernel::norm2(&scaled()),
            Self::Failed => f64::INFINITY,
        }
    }
}

impl Driver {
    /// Returns the probe of the current matrix. The first call costs about half a solve.
    pub(super) fn probe_inverse(&mut self) -> Probe {
        if let Some(probe) = self.knowledge.probe {
            return probe;
        }
        let probe = self.run_probe().unwrap_or(Probe::Failed);
        *self.knowledge.probe.insert(probe)
    }

    fn run_probe(&mut self) -> Option<Probe> {
        let may_be_m_matrix = self.selector.class().is_dominant;
        let rows = self.system.rows();
        let norms = convergence::row_norms(rows);

        if may_be_m_matrix && let Some(signs) = signs_of_balance_equations(rows) {
            let c = Vec::from_iter(norms.iter().zip(signs).map(|(norm, sign)| norm * sign));
            let y = match self.take_valid_solution(&c) {
                Some(y) => y,
                None => self.solve_probe(&c, &norms, kernel::max_abs, POSITIVE_RESIDUAL)?,
            };
            // A Z-matrix is an M-matrix if it maps a positive vector to a positive one.
            if y.iter().all(|y| *y > 0.0) {
                let probe = Probe::Positive(kernel::max_abs(&y));
                self.knowledge.positive_solution = self.is_live().then_some(y);
                return Some(probe);
            }
        }

        let y = self.solve_probe(&random_probe(&norms), &norms, kernel::norm2, RANDOM_RESIDUAL)?;
        Some(Probe::Random(kernel::max_abs(&y)))
    }

    /// Returns the solution of the last positive probe, if it bounds that of `A y = c` for the current `A`.
    ///
    /// It does if `A y` is nowhere much smaller than `c`. It may be far larger: grounding a weak part shrinks
    /// the true solution by orders of magnitude. So it must also still give a tight estimate.
    fn take_valid_solution(&mut self, c: &[f64]) -> Option<Vec<f64>> {
        let y = self.knowledge.positive_solution.take().filter(|y| y.len() == c.len())?;
        let rows = self.system.rows();
        let is_covered = |(row, c): (usize, &f64)| {
            let product: f64 = rows.entries(row).map(|(col, value)| value * y[col as usize]).sum();
            product / c >= 1.0 - POSITIVE_RESIDUAL
        };
        if !c.iter().enumerate().all(is_covered) {
            return None;
        }
        let possible = self.possible_error(Probe::Positive(kernel::max_abs(&y)));
        self.estimated(Some(possible)).is_tight().then_some(y)
    }

    /// Solves `A y = c`, until the `measure` of the residual, scaled by `row_norms`, is at most `limit`.
    fn solve_probe(
        &mut self,
        c: &[f64],
        row_norms: &[f64],
        measure: fn(&[f64]) -> f64,
        limit: f64,
    ) -> Option<Vec<f64>> {
        let version_cost = self.iterative.cost().unwrap_or(0) as f64;
        let general_cost = prediction::general_krylov(self.system.size());
        let mut budget = (MAX_RELATIVE_COST * version_cost).max(general_cost) as u64;

        let mut tolerance = limit / (c.len() as f64).sqrt();
        let mut guess = None;
        for _ in 0..MAX_ROUNDS {
            let SideSolution { y, residual } =
                self.solve_aside(c.to_vec(), guess, tolerance, &mut budget)?;
            if kernel::max_abs(&y) > MAX_SIZE {
                return None;
            }
            let reached = measure(&scaled(&residual, row_norms));
            if reached <= limit {
                return Some(y);
            }
            let relative_residual = kernel::norm2(&residual) / kernel::norm2(c);
            tolerance = 0.1 * relative_residual * limit / reached;
            guess = Some(y);
        }
        None
    }

    /// Solves `A y = c` with the setup of this driver, without changing `x`. Returns `None` if that fails,
    /// finds `A` to be singular, or exceeds `budget`, which counts down.
    pub(super) fn solve_aside(
        &mut self,
        c: Vec<f64>,
        guess: Option<Vec<f64>>,
        tolerance: f64,
        budget: &mut u64,
    ) -> Option<SideSolution> {
        let system = LinearSystem::new(self.system.merged().matrix().clone(), c).ok()?;
        let options = Options { tolerance, consecutive_iterations: 1, ..self.side_options() };
        let analysis = self.known_analysis().cloned();
        let mut inner = Self::new(system, analysis, guess, options, Mode::Once).ok()?;
        inner.borrow_method(self, |inner| inner.run_within(budget, || true));

        if !inner.is_settled() || !inner.singularity().undetermined.is_empty() {
            return None;
        }
        inner.system.measure();
        Some(SideSolution { y: inner.x().to_vec(), residual: inner.system.r().to_vec() })
    }

    /// Returns the options of a solve for another right-hand side. If CG has solved for `b` and then fails,
    /// the usual cause is a semidefinite matrix, on which every further method would fail too.
    fn side_options(&self) -> Options {
        let options = self.options().clone();
        match self.selector.iterative() {
            Some(used)
                if used.method == MethodName::Cg
                    && !self.selector.class().is_nonsingular
                    && self.has_method() =>
            {
                let preconditioner = Some(used.preconditioner);
                Options {
                    method: MethodName::Cg,
                    preconditioner,
                    auto_correction: false,
                    ..options
                }
            }
            Some(_) | None => options,
        }
    }
}

/// Returns the sign of each diagonal entry, if all other entries of its row have the opposite sign.
fn signs_of_balance_equations(rows: Rows) -> Option<Vec<f64>> {
    let sign = |row| {
        let sign = rows.diagonal(row)?.signum();
        floating::is_balance_equation(rows, row).then_some(sign)
    };
    (0..rows.count()).map(sign).collect()
}

fn scaled(r: &[f64], row_norms: &[f64]) -> Vec<f64> {
    r.iter().zip(row_norms).map(|(r, norm)| r / norm).collect()
}
