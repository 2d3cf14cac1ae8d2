//! Estimates of the error of `x` where no proof is tight. Each returns `None` if it cannot be trusted.
//!
//! An estimate from iterations that is doubtful is checked by a factor, or by solving for the error.

use crate::accuracy::reduce;
use crate::analysis::dominance::LineSum;
use crate::direct::{
    Block, Factor, FactorError, Refinement, RefinementWorkspace, estimated_error, random_probe,
};
use crate::driver::selection::prediction;
use crate::driver::{Driver, Mode};
use crate::sparse::csr::{LinearSystem, Rows};
use crate::sparse::kernel::larger;
use crate::sparse::{convergence, floating, kernel};
use crate::types::options::Options;
use crate::types::orientation::Orientation;

/// The factor by which an estimate from iterations is inflated. The final residual may lie more in
/// the directions that `A⁻¹` amplifies than the earlier ones did.
const SAFETY_FACTOR: f64 = 30.0;

/// The tolerance of an iterative solve for the error of `x`, and the factor by which its result is
/// inflated.
const ERROR_TOLERANCE: f64 = 1e-5;
const SOLVED_ERROR_FACTOR: f64 = 3.0;

/// The tolerance of a solve for a random right-hand side, as a fraction of the share of one row.
const PROBE_TOLERANCE: f64 = 0.01;

/// The number of rows whose residuals are assumed to displace a rigid group together.
const GROUP_FACTOR: f64 = 10.0;

/// Largest order for which every iterative solution is checked by a factorization, which takes a
/// few milliseconds.
const MAX_CHECKED_ORDER: usize = 500;

/// What a factor shows about the error of `x`.
enum Check {
    Error(f64),
    /// No digit is certain.
    Unreliable,
    Unaffordable,
}

impl Driver {
    /// Estimates the error of `x` for a version that has ended. `has_loose_proof` says that there is a
    /// proven bound, which guarantees fewer than three digits.
    pub(super) fn estimate_error(&mut self, has_loose_proof: bool) -> Option<f64> {
        let measured = self.system.measure();
        if measured.b_norm == 0.0 && measured.x_max == 0.0 {
            return Some(0.0);
        }
        let error = if let Some(refinement) = self.direct.refinement() {
            refinement.error_estimate(measured.x_max)?
        } else if self.is_settled() {
            self.settled_error(has_loose_proof)?
        } else if self.system.order() <= MAX_CHECKED_ORDER && !self.is_live() {
            let Check::Error(error) = self.check_by_factor(prediction::NEGLIGIBLE_WORK) else {
                return None;
            };
            error
        } else {
            return None;
        };
        Some(error + if self.settings.is_assembled { self.assembly_error() } else { 0.0 })
    }

    /// Estimates how far the rounding of the sums in `A` and `b` has moved the exact solution.
    fn assembly_error(&mut self) -> f64 {
        let measured = self.system.measure();
        if let Some(condition) = self.direct.condition(&self.system) {
            return estimated_error(condition, 0.0, measured.x_max);
        }
        let links = Links::new(self.system.rows());
        let noise = Vec::from_iter((0..self.system.order()).map(|row| self.system.noise(row)));
        links.displacement(&noise).max(SAFETY_FACTOR * self.gain() * kernel::norm2(&noise))
    }

    /// Estimates the error of a settled `x` that was not refined. The estimate from the residual norm is
    /// checked by a factor if that is affordable, or else by an iterative solve if it is doubtful.
    fn settled_error(&mut self, has_loose_proof: bool) -> Option<f64> {
        let order = self.system.order();
        let error = self.error_from_norm();
        let is_tight = self.estimated(error).is_tight();
        if is_tight && self.direct.current_factor().is_some() {
            return error;
        }

        // Without dominance, `A` may have tiny eigenvalues that no iteration detects.
        let was_dominant = self.selector.class().is_dominant;
        let is_suspect = !self.system.has_proof()
            && (!was_dominant || self.selector.changed_entries() >= order as u64);

        let hidden = self.hidden_error();
        let is_doubtful = !is_tight || has_loose_proof;
        let needs_solve = is_doubtful || !self.estimated(Some(hidden)).is_tight();
        // An iterative solve for the error shrinks the hidden part with the residual.
        let hidden_after_solve = SAFETY_FACTOR * ERROR_TOLERANCE * hidden;
        let needs_factor = is_doubtful || !self.estimated(Some(hidden_after_solve)).is_tight();

        let worth = if needs_factor {
            prediction::general_krylov(self.system.size())
        } else if is_suspect || order <= MAX_CHECKED_ORDER {
            prediction::NEGLIGIBLE_WORK
        } else {
            0.0
        };
        match self.check_by_factor(worth) {
            Check::Error(error) => return Some(error),
            Check::Unreliable => return None,
            Check::Unaffordable => {}
        }

        if hidden.is_infinite() {
            return None;
        }
        if is_suspect && !was_dominant && !self.probe_inverse() {
            return None;
        }
        if needs_solve { self.error_from_iteration() } else { Some(error?.max(hidden)) }
    }

    /// Estimates the error from the residual and what is known of `‖A⁻¹‖`.
    pub(super) fn error_from_norm(&mut self) -> Option<f64> {
        if self.direct.current_factor().is_some() {
            return self.error_from_condition();
        }
        let measured = self.system.measure();
        // Iterations do not reveal errors in directions that barely affect the residual.
        let unobserved = self.options().tolerance * measured.x_max;
        let gain = self.gain();
        (gain > 0.0)
            .then_some(SAFETY_FACTOR * gain * (measured.norm + measured.rounding) + unobserved)
    }

    /// Returns the largest `‖A⁻¹‖` that iterations or `x` itself have revealed.
    fn gain(&mut self) -> f64 {
        let measured = self.system.measure();
        self.iterative.gain().max(measured.x_max / (measured.b_norm + measured.norm))
    }

    /// Estimates the error from the residual and the condition of the factor.
    pub(super) fn error_from_condition(&mut self) -> Option<f64> {
        let measured = self.system.measure();
        let condition = self.direct.condition(&self.system)?;
        Some(estimated_error(condition, measured.scaled_max, measured.x_max))
    }

    /// Checks `x` by a factor, if that costs no more than the check is `worth`.
    fn check_by_factor(&mut self, worth: f64) -> Check {
        if worth == 0.0 {
            return Check::Unaffordable;
        }
        // The bound must be available even after cancellation. `worth` limits the time instead.
        let cancel = std::mem::take(&mut self.settings.cancel);
        let factor = self.factorize(worth);
        self.settings.cancel = cancel;
        match factor {
            Ok(factor) => self.distance_to_refined(&factor).map_or(Check::Unreliable, Check::Error),
            Err(FactorError::Singular(_)) => Check::Unreliable,
            Err(
                FactorError::TooExpensive(_)
                | FactorError::OutOfMemory { .. }
                | FactorError::Cancelled,
            ) => Check::Unaffordable,
        }
    }

    /// Refines a copy of `x`, and returns how far it moves, with the error that remains.
    fn distance_to_refined(&self, factor: &Factor) -> Option<f64> {
        let system = self.system.storage().compressed();
        let block = Block {
            matrix: system.rows().into(),
            orientation: Orientation::Normal,
            b: [system.b()],
        };
        let mut x = self.system.x().to_vec();
        let refinement = &mut [Refinement::INITIAL];
        factor.refine(
            block,
            x.as_chunks_mut().0,
            refinement,
            u32::MAX,
            &mut RefinementWorkspace::default(),
        );
        let remaining = refinement[0].error_estimate(kernel::max_abs(&x))?;
        kernel::add_scaled(&mut x, -1.0, self.system.x());
        Some(remaining + kernel::max_abs(&x))
    }

    /// Returns `‖A⁻¹ b‖∞`, or `None` if the solve fails.
    fn solution_size(&mut self, b: Vec<f64>, tolerance: f64) -> Option<f64> {
        let system = LinearSystem::new(self.system.merged().matrix().clone(), b).ok()?;
        let options = Options { tolerance, ..self.options().clone() };
        let analysis = self.known_analysis().cloned();
        let mut inner = Self::new(system, analysis, None, options, Mode::Once).ok()?;
        let mut unlimited = u64::MAX;
        inner.borrow_method(self, |inner| inner.run_within(&mut unlimited, || true));
        inner.is_settled().then(|| kernel::max_abs(inner.x()))
    }

    /// Solves for a random right-hand side, and returns whether the solution has a moderate size. Unlike
    /// `b`, it excites every singular vector, with about `1 / √n` of its norm. A success is not repeated.
    fn probe_inverse(&mut self) -> bool {
        if !self.knowledge.is_probed {
            let probe = random_probe(&convergence::row_norms(self.system.rows()));
            let size =
                self.solution_size(probe, PROBE_TOLERANCE / (self.system.order() as f64).sqrt());
            self.knowledge.is_probed =
                size.is_some_and(|size| f64::EPSILON * size < ERROR_TOLERANCE);
        }
        self.knowledge.is_probed
    }

    /// Solves for the error of `x` to a few digits, which costs about half a solve.
    fn error_from_iteration(&mut self) -> Option<f64> {
        let r = self.system.accurate_residual();
        let error = self.solution_size(r, ERROR_TOLERANCE)?;
        let measured = self.system.measure();
        if error > 0.0 {
            self.iterative.limit_gain(SAFETY_FACTOR * error / measured.norm);
        }
        Some(SOLVED_ERROR_FACTOR * error + convergence::ROW_ROUNDING * measured.x_max)
    }

    /// Estimates the part of the error that the history of an iteration cannot reveal. It is infinite if
    /// a region is held so weakly that no residual shows its error.
    fn hidden_error(&mut self) -> f64 {
        let links = Links::new(self.system.rows());
        let r = self.system.r();
        links.displacement(r).max(links.joint_displacement(r))
    }
}

/// What holds the unknowns in place.
///
/// Unknowns coupled by large entries move as a rigid group that only small entries hold. A residual that
/// is tiny relative to the large entries can therefore displace the group far.
struct Links {
    /// The margin of diagonal dominance of each row.
    margins: Vec<f64>,
    /// The smallest entry that a residual can measure, or 0 if some region is held by none.
    weakest: f64,
}

impl Links {
    /// Takes one pass, and another if some links are too weak to measure.
    fn new(rows: Rows) -> Self {
        let mut margins = vec![0.0; rows.count()];
        let mut weakest = f64::INFINITY;
        let mut has_unmeasurable = false;
        rows.for_each_row(0..rows.count(), |row, cols, values| {
            let sum = LineSum::new(row as u32, cols, values);
            let noise = floating::noise_of_row(sum.diagonal.abs() + sum.off_diagonal);
            margins[row] = sum.gap();
            has_unmeasurable |= sum.rounding < sum.gap() && sum.gap() <= noise;
            for size in values.iter().map(|value| value.abs()) {
                if size < larger(weakest, noise) && size > 0.0 {
                    std::hint::cold_path();
                    has_unmeasurable |= size <= noise;
                    weakest = if size > noise { size } else { weakest };
                }
            }
        });
        if has_unmeasurable && floating::has_weakly_held_region(rows) {
            weakest = 0.0;
        }
        Self { margins, weakest }
    }

    /// Returns how far the residuals `r` can displace a group.
    fn displacement(&self, r: &[f64]) -> f64 {
        if self.weakest == 0.0 {
            return f64::INFINITY;
        }
        let displacement = |[r, margin]: [f64; 2]| r.abs() / larger(self.weakest, margin);
        GROUP_FACTOR * reduce([r, &self.margins], larger, displacement)
    }

    /// Returns how far the residuals `r` displace all unknowns together. Their sum can leave only
    /// through the margins, as the injections of a network leave through its ground. In a grounded
    /// Laplacian, the error is therefore at least the ratio of the two sums.
    fn joint_displacement(&self, r: &[f64]) -> f64 {
        let net_residual: f64 = r.iter().sum();
        let total_margin: f64 = self.margins.iter().map(|margin| margin.abs()).sum();
        GROUP_FACTOR * net_residual.abs() / larger(self.weakest, total_margin)
    }
}
