//! The accuracy of a cold solve's `x`: a proven error bound where possible, otherwise an estimate.

use crate::analysis::DominanceKind;
use crate::bounds::{ComponentwiseBound, ScalingVector};
use crate::cold::ColdSolve;
use crate::cold::error_estimate::hidden_error;
use crate::direct::{DirectSolver, SymmetryClass};
use crate::method::{Method, hybrid};
use crate::sparse::iterate::{MethodStep, Problem};
use crate::sparse::system::LinearSystem;
use crate::sparse::{kernel, residual};
use crate::types::accuracy::{Accuracy, BoundKind, ErrorBound};
use crate::types::cancel::CancelToken;
use crate::types::outcome::{Outcome, StopReason};

/// Largest order for which every iterative solution is verified by a factorization, which takes a
/// few milliseconds.
const MAX_VERIFIED_ORDER: usize = 500;

/// Largest order for verification by factorization if the matrix may have near-zero eigenvalues
/// that the iteration never detects.
pub(crate) const MAX_SUSPECT_VERIFIED_ORDER: usize = 20_000;

impl ColdSolve {
    /// Returns a bound on `‖x* − x‖∞`, where `x*` is the exact solution (for singular `A`, the one
    /// closest to `x`).
    ///
    /// The bound is usually proven if `A` is strictly diagonally dominant by rows, although a tight
    /// estimate may replace a loose proof. Otherwise it is estimated, or none if no digit is
    /// certain.
    pub fn error_bound(&mut self) -> ErrorBound {
        match &self.accuracy {
            Some(cached) => cached.error_bound,
            None => self.compute_error_bound(),
        }
    }

    /// Returns the error bound like [`error_bound`](Self::error_bound), except that a solve that is
    /// still running reports only a proven bound, because its estimates are unreliable.
    pub(crate) fn current_error_bound(&mut self) -> ErrorBound {
        match self.outcome {
            Some(_) if self.accuracy.is_none() => self.accuracy().error_bound,
            Some(_) => self.error_bound(),
            None => Some(self.error_bound())
                .filter(|bound| bound.kind == BoundKind::Proven)
                .unwrap_or(ErrorBound::NONE),
        }
    }

    /// Returns the error bound, accuracy warning and undetermined components of `x`. Cached once
    /// the solve has ended.
    pub fn accuracy(&mut self) -> Accuracy {
        if let Some(cached) = &self.accuracy {
            return cached.clone();
        }
        let found = self.compute_accuracy();
        if self.outcome.is_some() {
            self.accuracy = Some(found.clone());
        }
        found
    }

    fn compute_accuracy(&mut self) -> Accuracy {
        let error_bound = self.error_bound();
        let sensitivity = match &self.method {
            // If a null space was pinned, the factorization belongs to the pinned matrix, not to
            // `A`.
            Method::Direct(_) if !self.undetermined().is_empty() => 0.0,
            Method::Direct(direct) => direct.sensitivity(&self.problem(), &self.iterate.x),
            Method::Jacobi(_)
            | Method::GaussSeidel(_)
            | Method::Cg(_)
            | Method::Bicgstab(_)
            | Method::Gmres(_) => 0.0,
        };
        let error = error_bound.relative.unwrap_or(f64::INFINITY);
        let warning = Accuracy::accuracy_warning(error, sensitivity);
        Accuracy {
            error_bound,
            accuracy_warning: warning.filter(|_| self.inconsistency().is_none()).map(str::to_owned),
            rounding_limited: self.attained_norm > self.choice.options.tolerance * self.rhs_norm,
            undetermined: self.undetermined().to_vec(),
            undetermined_omitted: self.undetermined_omitted,
        }
    }

    fn compute_error_bound(&mut self) -> ErrorBound {
        if self.inconsistency().is_some() || self.is_imbalance_unproven() {
            return ErrorBound::NONE;
        }
        let x = self.solution().to_vec();
        let x_norm = kernel::max_abs(&x);
        if self.rhs_norm == 0.0 {
            return ErrorBound::new(BoundKind::Estimated, 0.0, x_norm);
        }
        let is_strict = self.analysis().row_dominance.kind == DominanceKind::Strict;
        let proven = is_strict.then(|| proven_bound(self.system(), &x)).flatten();
        let proven = proven.map(|proven| ErrorBound::new(BoundKind::Proven, proven, x_norm));
        let estimated = |error: Option<f64>| match error.filter(|error| error.is_finite()) {
            Some(error) => ErrorBound::new(BoundKind::Estimated, error, x_norm),
            None => ErrorBound::NONE,
        };
        match proven {
            Some(proven) if proven.is_tight() => proven,
            // A loose proof would cause a false alarm. Only a factorization is reliable enough to
            // overrule it.
            Some(proven) => {
                let error = self.error_from_refinement(x.len() <= MAX_SUSPECT_VERIFIED_ORDER);
                Some(estimated(error)).filter(|bound| bound.is_tight()).unwrap_or(proven)
            }
            None => estimated(self.estimated_error()),
        }
    }
}

impl ColdSolve {
    /// Estimates the error by a factorization where that is cheap or the iteration cannot be
    /// trusted, and otherwise from the history of the iteration.
    fn estimated_error(&mut self) -> Option<f64> {
        if let Method::Direct(direct) = &self.method {
            // No factorization exists if the initial guess already solved the system.
            return if direct.is_ready() {
                self.error_from_refinement(false)
            } else {
                self.error_from_history()
            };
        }
        let hidden = hidden_error(&self.problem(), &self.iterate);
        let may_hide_error =
            Accuracy::accuracy_warning(hidden / kernel::max_abs(&self.iterate.x), 0.0).is_some();
        let is_solved = matches!(self.outcome, Some(Outcome::Converged { .. }));
        let is_suspect = self.analysis.stable_h_matrix_proof().is_none();
        let max_order =
            if is_suspect && is_solved { MAX_SUSPECT_VERIFIED_ORDER } else { MAX_VERIFIED_ORDER };
        let verified = self.error_from_refinement(
            self.system().order() <= max_order || (is_solved && may_hide_error),
        );
        if matches!(self.outcome, Some(Outcome::Stopped(_))) {
            // A failed iteration may not have detected the slow modes at all.
            return verified;
        }
        verified.or_else(|| Some(self.error_from_history()?.max(self.scaling.unscale_x(hidden))))
    }

    /// Estimates the error by iterative refinement. After an iterative solve this needs a new
    /// factorization, so it returns `None` unless `may_factorize` is set.
    fn error_from_refinement(&mut self, may_factorize: bool) -> Option<f64> {
        match &self.method {
            Method::Direct(direct) => {
                let error = direct.error_estimate(kernel::max_abs(&self.iterate.x));
                error.map(|error| self.scaling.unscale_x(error))
            }
            _ if may_factorize => {
                let (error, inverse_norm) = self.error_from_factorization()?;
                self.inverse_norm = inverse_norm;
                Some(error)
            }
            _ => None,
        }
    }

    /// Refines the iterate with a new factorization. Returns the error that this reveals and an
    /// estimate of `‖A⁻¹‖`, or `None` if the solve has not ended, the system is singular, or the
    /// factorization fails or is too expensive.
    fn error_from_factorization(&self) -> Option<(f64, f64)> {
        if self.outcome.is_none() || !self.undetermined().is_empty() {
            return None;
        }
        // The error bound must be available even after cancellation. `max_flops` limits the time
        // instead.
        let never_cancelled = CancelToken::new();
        let problem = Problem { cancel: &never_cancelled, ..self.problem() };
        let max_flops = hybrid::max_direct_flops(&self.analysis);
        let mut direct = DirectSolver::new(
            SymmetryClass::General,
            self.choice.options.max_memory_bytes,
            max_flops,
        );
        direct.assume_nonsingular();
        let mut refined = self.iterate.clone();
        residual::measure_accurately(&problem, &mut refined);
        while !direct.has_refined() {
            match direct.step(&problem, &mut refined) {
                MethodStep::Prepared(_) | MethodStep::Iterated(_) => {}
                MethodStep::Failed(StopReason::PrecisionLimit { .. }) => break,
                MethodStep::Failed(_) | MethodStep::TooExpensive(_) => return None,
            }
        }
        let corrections =
            self.iterate.x.iter().zip(&refined.x).map(|(x, refined)| (x - refined).abs());
        // If refinement gives no error estimate, the error is unbounded.
        let remaining_error =
            direct.error_estimate(kernel::max_abs(&refined.x)).unwrap_or(f64::INFINITY);
        let error = self.scaling.unscale_x(corrections.fold(0.0, f64::max) + remaining_error);
        Some((error, direct.inverse_norm(problem.order())))
    }
}

/// Returns a proven bound on `‖x* − x‖∞`: the largest `|r_i| / (|a_ii| − Σ_{j≠i} |a_ij|)`, where
/// `r = b − A x`. Returns `None` if `A` is not strictly diagonally dominant by rows, or on
/// overflow.
fn proven_bound(system: &LinearSystem, x: &[f64]) -> Option<f64> {
    let scaling_vector = ScalingVector::verify(system.rows(), vec![1.0; x.len()]).ok()?;
    let bound =
        ComponentwiseBound::new(&scaling_vector, system.rows(), system.rhs(), x).quotient_max();
    bound.is_finite().then_some(bound)
}
