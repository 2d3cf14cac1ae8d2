//! What is reported about `x`: its residual norm and its error bound.
//!
//! A bound is proven where `A` has a proof and that is tight. Otherwise it is estimated: by the
//! last correction of a refinement, by the condition of a factor, or by the `‖A⁻¹‖` that iterations
//! have revealed. An estimate from iterations that is doubtful is checked by solving for the error.

use super::selection::hybrid;
use super::{Driver, Engine, Mode, State, TrackedBounds, Validity};
use crate::accuracy::reduce;
use crate::analysis::dominance::LineSum;
use crate::direct::{FactorError, Refinement, RefinementWorkspace, estimated_error, random_probe};
use crate::sparse::csr::LinearSystem;
use crate::sparse::kernel::larger;
use crate::sparse::{convergence, kernel};
use crate::system::{Scope, Verdict};
use crate::types::error_bound::{Accuracy, BoundKind, ErrorBound};
use crate::types::options::Options;
use crate::types::orientation::Orientation;
use crate::types::outcome::Work;

/// The factor by which an estimate from iterations is inflated. The final residual may lie more in
/// the directions that `A⁻¹` amplifies than the earlier ones did.
const SAFETY_FACTOR: f64 = 30.0;

/// The tolerance of an iterative solve for the error of `x`.
const ERROR_TOLERANCE: f64 = 1e-5;

/// Largest order for which every iterative solution is checked by a factorization, which takes a
/// few milliseconds, and that for a matrix that may have tiny eigenvalues which no iteration
/// detects.
const MAX_CHECKED_ORDER: usize = 500;
pub(super) const MAX_SUSPECT_ORDER: usize = 20_000;

/// The condition of an outdated factor is used while it implies at most a tenfold growth of `‖A⁻¹‖`.
const MIN_MARGIN: f64 = 0.1;

impl Driver {
    /// Returns `‖b − A x‖₂` of the system as it is. For a scaled one it saturates at `f64::MAX`.
    pub(super) fn system_norm(&mut self) -> f64 {
        let measured = self.system.measure();
        let (mut norm, threshold) = (measured.norm, self.options.tolerance * measured.b_norm);
        if !self.is_live && norm <= threshold && threshold < measured.rounding {
            // The rounding errors of the measurement may have cancelled the residual.
            norm = norm.max(kernel::norm2(&self.system.accurate_residual()));
        }
        match &mut self.surrogate {
            Some(surrogate) if !norm.is_finite() => {
                let inner = surrogate.driver.residual_norm();
                surrogate.unscale_norm(inner)
            }
            Some(_) | None => norm.min(f64::MAX),
        }
    }

    /// Returns `‖b − A x‖₂`, computed from all rows. If local changes were measured since the last
    /// such pass, it also verifies them, and solves again if memory was corrupted.
    pub fn residual_norm(&mut self) -> f64 {
        let gap = self.current().remeasure();
        if gap > 0.0 {
            let relative = gap / self.residual_threshold().max(f64::MIN_POSITIVE);
            self.activity.residual_gap = self.activity.residual_gap.max(relative);
            if self.is_settled()
                && self.system.judge(&self.attempt.goal, Scope::Local) != Verdict::Solved
            {
                self.restart();
            }
        }
        self.b_norm = self.system.measure().b_norm;
        self.system_norm()
    }

    pub fn b_norm(&self) -> f64 {
        self.b_norm
    }

    /// Returns the largest residual norm at which the current version counts as solved.
    pub fn residual_threshold(&self) -> f64 {
        let attained =
            self.settlement.filter(|_| self.is_settled()).map_or(0.0, |it| it.residual_threshold);
        attained.max(self.options.tolerance * self.b_norm)
    }

    /// Returns the predicted work of [`residual_norm`](Self::residual_norm) and of a bound.
    pub fn publish_work(&self) -> Work {
        let preview = match (&self.run, &self.method) {
            (Some(_), Some(method)) => method.form_solution_work(&self.problem()),
            _ => Work::default(),
        };
        match () {
            () if self.has_hidden_progress() => preview + self.passes(1),
            () if self.system.is_measured_in_full() && self.backlog.is_empty() => Work::default(),
            () => self.passes(1) + Work::from_entries(64 * self.backlog.len() as u64),
        }
    }

    /// Returns the bounds of a settled `x` if they are proven and tight, and only local changes
    /// were measured since the last pass over all rows.
    pub fn tracked_bounds(&mut self) -> Option<TrackedBounds> {
        let settlement = self.settlement.filter(|_| self.is_live && self.is_settled())?;
        let (error_bound, measured) = (self.system.proven_bound(None), self.system.measure());
        let residual_norm = measured.norm * (1.0 + 1e-9) + measured.rounding;
        let is_useful = error_bound.is_tight() && residual_norm <= settlement.residual_threshold;
        (is_useful && !self.system.is_measured_in_full())
            .then_some(TrackedBounds { residual_norm, error_bound })
    }

    /// Returns `x[row]` and a bound on its error.
    pub fn read(&mut self, row: usize) -> (f64, ErrorBound) {
        let (whole, value) = (self.error_bound(), self.x()[row]);
        let own = match whole.kind {
            BoundKind::Proven if self.surrogate.is_none() => self.current().proven_bound(Some(row)),
            BoundKind::Proven | BoundKind::Estimated | BoundKind::None => whole,
        };
        (value, ErrorBound::new(whole.kind, own.absolute.min(whole.absolute), value))
    }

    pub fn error_bound(&mut self) -> ErrorBound {
        match &self.accuracy {
            Some(accuracy) => accuracy.error_bound,
            None => self.accuracy().error_bound,
        }
    }

    /// Returns the accuracy of `x` for the current version. It is cached once that has ended.
    pub fn accuracy(&mut self) -> Accuracy {
        if let Some(accuracy) = &self.accuracy {
            return accuracy.clone();
        }
        if matches!(self.state, State::Solving(_)) {
            return Accuracy::from_bound(self.bound_while_solving());
        }
        let (error_bound, sensitivity) = self.final_bound();
        let is_balanced = self.singularity.undetermined.iter().all(|part| part.is_balanced());
        let warning = match self.singularity.may_be_regular {
            true => Some(
                "the matrix is singular to working precision: x solves the system, but may have no \
                 correct digits if the matrix is regular",
            ),
            false => Accuracy::accuracy_warning(
                error_bound.relative.unwrap_or(f64::INFINITY),
                sensitivity,
            ),
        };
        let threshold = self.options.tolerance * self.b_norm;
        let accuracy = Accuracy {
            error_bound,
            accuracy_warning: warning.filter(|_| is_balanced).map(str::to_owned),
            rounding_limited: self.settlement.is_some_and(|it| it.residual_norm > threshold),
            undetermined: self.singularity.undetermined.clone(),
            undetermined_omitted: self.singularity.omitted,
        };
        self.accuracy.insert(accuracy).clone()
    }

    /// An estimate needs an `‖A⁻¹‖` that is known for this matrix, or for one close to it.
    fn bound_while_solving(&mut self) -> ErrorBound {
        let is_known = self.is_live
            && !self.attempt.is_first
            && self.surrogate.is_none()
            && self.validity < Validity::Exhausted
            && !self.backlog.has_entries();
        let proven = self.current().proven_bound(None);
        let error = match self.attempt.edited_entries {
            _ if proven.kind != BoundKind::None || !is_known => return proven,
            0 => self.error_from_norm(),
            _ => self.error_from_condition(),
        };
        self.estimated(error)
    }

    /// Estimates the error from the condition of the factor. If that belongs to `A − E`, then
    /// `‖A⁻¹‖ ≤ ‖(A − E)⁻¹‖ / (1 − ‖(A − E)⁻¹ E‖)`.
    fn error_from_condition(&mut self) -> Option<f64> {
        let (measured, storage) = (self.system.measure(), self.system.storage());
        let change = |(&(row, col), old): (&(u32, u32), &f64)| {
            let norm: f64 = storage.row(row as usize).map(|(_, value)| value.abs()).sum();
            (storage.get(row as usize, col as usize).unwrap_or(0.0) - old).abs() / norm
        };
        let skeel = self.last_factor()?.condition().skeel?;
        let changes =
            Vec::from_iter(self.factor_log.as_ref()?.iter().map(|it| (it.0.0, change(it))));
        let rows = changes.chunk_by(|a, b| a.0 == b.0).map(|row| row.iter().map(|it| it.1).sum());
        let margin = 1.0 - skeel * rows.fold(0.0, f64::max);
        (margin > MIN_MARGIN)
            .then(|| estimated_error(skeel, measured.scaled_max, measured.x_max) / margin)
    }

    fn estimated(&mut self, error: Option<f64>) -> ErrorBound {
        match error.filter(|error| error.is_finite()) {
            Some(error) => {
                ErrorBound::new(BoundKind::Estimated, error, self.system.measure().x_max)
            }
            None => ErrorBound::NONE,
        }
    }

    /// Returns the bound for a version that has ended, and the relative change of `x` that rounding
    /// the entries of an ill-conditioned `A` can cause.
    fn final_bound(&mut self) -> (ErrorBound, f64) {
        let (is_settled, measured) = (self.is_settled(), self.system.measure());
        if let Some(surrogate) = &mut self.surrogate {
            let (bound, sensitivity) = surrogate.driver.final_bound();
            let is_regular = self.singularity.undetermined.is_empty();
            // Removing the null space can double the error, and unscaling can round `x`.
            let (kind, factor) =
                if surrogate.is_scaled() { (bound.kind, 1.0) } else { (BoundKind::Estimated, 2.0) };
            let error = factor * surrogate.unscale_x(bound.absolute)
                + if bound.absolute > 0.0 { 1e-323 } else { 0.0 };
            let sensitivity = if is_regular { sensitivity } else { 0.0 };
            return match is_settled && !self.singularity.may_be_regular && error.is_finite() {
                true => (ErrorBound::new(kind, error, measured.x_max), sensitivity),
                false => (ErrorBound::NONE, 0.0),
            };
        }
        let proven = self.system.proven_bound(None);
        let sensitivity = match self.current_factor() {
            Some(factor) if is_settled && factor.condition().is_ill_conditioned() => {
                let system = self.system.storage().compressed();
                f64::EPSILON / 2.0
                    * factor.condition_for(system.rows().into(), system.b(), self.system.x())
            }
            Some(_) | None => 0.0,
        };
        if proven.is_tight() {
            return (proven, sensitivity);
        }
        let error = match self.attempt.refinement {
            _ if measured.b_norm == 0.0 && measured.x_max == 0.0 => Some(0.0),
            Some(refinement) => refinement.error_estimate(measured.x_max),
            None if is_settled => self.settled_error(proven.kind == BoundKind::Proven),
            None if self.system.order() <= MAX_CHECKED_ORDER && !self.is_live => {
                self.error_from_factor().flatten()
            }
            None => None,
        };
        let estimated = self.estimated(error);
        // Only an estimate that avoids a false alarm overrules a proof.
        let keeps_proof = proven.kind == BoundKind::Proven && !estimated.is_tight();
        (if keeps_proof { proven } else { estimated }, sensitivity)
    }

    /// Estimates the error of a settled `x` that was not refined.
    fn settled_error(&mut self, has_loose_proof: bool) -> Option<f64> {
        let (order, error) = (self.system.order(), self.error_from_norm());
        let is_tight = self.estimated(error).is_tight();
        if is_tight && self.current_factor().is_some() {
            return error;
        }
        let is_suspect = !self.system.has_proof()
            && (!self.choice.class.is_dominant
                || self.costs.changed_since_selection >= order as u64);
        let is_small = order <= if is_suspect { MAX_SUSPECT_ORDER } else { MAX_CHECKED_ORDER };
        let hidden = if is_small { 0.0 } else { self.hidden_error() };
        // An iterative solve for the error shrinks the hidden part with the residual.
        let [is_doubtful, needs_factor] = [hidden, SAFETY_FACTOR * ERROR_TOLERANCE * hidden]
            .map(|it| !is_tight || has_loose_proof || !self.estimated(Some(it)).is_tight());
        let by_factor = (is_small || needs_factor).then(|| self.error_from_factor()).flatten();
        match by_factor {
            Some(error) => error,
            None if is_suspect && !self.choice.class.is_dominant && !self.passes_probe() => None,
            None if is_doubtful => self.error_from_iteration(),
            None => error.map(|error| error.max(hidden)),
        }
    }

    /// Estimates the error from the residual and what is known of `‖A⁻¹‖`.
    fn error_from_norm(&mut self) -> Option<f64> {
        if self.current_factor().is_some() {
            return self.error_from_condition();
        }
        let measured = self.system.measure();
        // Iterations do not reveal errors in directions that barely affect the residual.
        let unobserved = self.options.tolerance * measured.x_max;
        let gain = self.gain.max(measured.x_max / (measured.b_norm + measured.norm));
        Some(SAFETY_FACTOR * gain * (measured.norm + measured.rounding) + unobserved)
            .filter(|_| gain > 0.0)
    }

    /// Refines a copy of `x`, and returns how far it moves. Returns `None` if no factor is
    /// affordable, and `Some(None)` if it shows that no digit is certain.
    fn error_from_factor(&mut self) -> Option<Option<f64>> {
        let max_flops = hybrid::max_direct_flops(self.system.order(), self.system.nonzeros());
        // The bound must be available even after cancellation. `max_flops` limits the time instead.
        let cancel = std::mem::take(&mut self.cancel);
        let factor = self.factorize(max_flops);
        self.cancel = cancel;
        let factor = match factor {
            Ok(factor) => factor,
            Err(FactorError::Singular(_)) => return Some(None),
            Err(_) => return None,
        };
        let (system, mut x) = (self.system.storage().compressed(), self.system.x().to_vec());
        let (operator, refinement) =
            ((system.rows().into(), Orientation::Normal), &mut [Refinement::INITIAL]);
        let workspace = &mut RefinementWorkspace::default();
        factor.refine(operator, [system.b()], x.as_chunks_mut().0, refinement, u32::MAX, workspace);
        let remaining = refinement[0].error_estimate(kernel::max_abs(&x));
        kernel::add_scaled(&mut x, -1.0, self.system.x());
        Some(remaining.map(|remaining| remaining + kernel::max_abs(&x)))
    }

    /// Returns `‖A⁻¹ b‖∞`, or `None` if the solve fails.
    fn solution_size(&mut self, b: Vec<f64>, tolerance: f64) -> Option<f64> {
        let system = LinearSystem::new(self.system.merged().matrix().clone(), b).ok()?;
        let options = Options { tolerance, ..self.options.clone() };
        let mut inner = Self::new(system, None, None, options, Mode::Once).ok()?;
        inner.borrow_method(self, |inner| inner.run_within(&mut { u64::MAX }, || true));
        inner.is_settled().then(|| kernel::max_abs(inner.x()))
    }

    /// Returns whether a random right-hand side has a solution of moderate size. Unlike `b`, it
    /// excites every singular vector, with about `1 / √n` of its norm. A success is not repeated.
    fn passes_probe(&mut self) -> bool {
        if !self.is_probed {
            let probe = random_probe(&convergence::row_norms(self.system.rows()));
            let size = self.solution_size(probe, 0.01 / (self.system.order() as f64).sqrt());
            self.is_probed = size.is_some_and(|size| f64::EPSILON * size < ERROR_TOLERANCE);
        }
        self.is_probed
    }

    /// Solves for the error of `x` to a few digits, which costs about half a solve.
    fn error_from_iteration(&mut self) -> Option<f64> {
        let r = self.system.accurate_residual();
        let (error, measured) = (self.solution_size(r, ERROR_TOLERANCE)?, self.system.measure());
        if error > 0.0 {
            // A gain from a nearly singular matrix must not outlive it.
            self.gain = self.gain.min(SAFETY_FACTOR * error / measured.norm);
        }
        Some(3.0 * error + convergence::ROW_ROUNDING * measured.x_max)
    }

    /// Returns whether the iterative method is set up and idle.
    pub fn has_method(&self) -> bool {
        self.run.is_none() && self.method.is_some()
    }

    pub fn known_analysis(&self) -> Option<&crate::analysis::Analysis> {
        self.analysis.get()
    }

    /// Runs `solve` with the setup of `owner`'s method, if both have selected it for the same
    /// matrix.
    pub fn borrow_method<T>(&mut self, owner: &mut Self, solve: impl FnOnce(&mut Self) -> T) -> T {
        let is_same = |this: &Self, owner: &Self| {
            this.surrogate.is_none() && this.choice.candidate.is_like(&owner.choice.candidate)
        };
        let fits = owner.has_method()
            && owner.validity <= Validity::Changed
            && !owner.backlog.has_entries();
        if !(fits
            && self.state == State::Solving(Engine::Iteration)
            && self.choice.resume(&owner.choice)
            && is_same(self, owner))
        {
            return solve(self);
        }
        (self.method, self.costs.staleness, self.costs.setup) =
            (owner.method.take(), owner.costs.staleness, owner.costs.setup);
        (self.costs.iteration, self.is_probed) = (owner.costs.iteration, owner.is_probed);
        let result = solve(self);
        self.finish_run();
        match is_same(self, owner) {
            true => owner.method = self.method.take(),
            false => owner.reset_method(),
        }
        result
    }

    /// Estimates the part of the error that the history of an iteration cannot reveal. One pass.
    ///
    /// Unknowns coupled by large entries move as a rigid group that only small entries hold in
    /// place. A residual that is tiny relative to the large entries can therefore displace the
    /// group far.
    fn hidden_error(&mut self) -> f64 {
        self.system.merged();
        let (rows, r) = (self.system.storage().compressed().rows(), self.system.r());
        let (mut margins, mut weakest) = (vec![0.0; r.len()], f64::INFINITY);
        rows.for_each_row(0..r.len(), |row, cols, values| {
            let sum = LineSum::new(row as u32, cols, values);
            let noise = convergence::ROW_ROUNDING * (sum.diagonal.abs() + sum.off_diagonal);
            margins[row] = sum.gap();
            for size in values.iter().map(|it| it.abs()) {
                if size < weakest && size > noise {
                    std::hint::cold_path();
                    weakest = size;
                }
            }
        });
        10.0 * reduce([r, &margins], larger, |[r, margin]| r.abs() / larger(weakest, margin))
    }
}
