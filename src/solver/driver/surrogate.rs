//! The last rung: another driver solves a scaled or pinned copy of the system, and its
//! result is mapped back and judged here. A pinned copy serves later versions while only `b`
//! changes.
//!
//! A scaled copy has values of moderate magnitude. A pinned copy has added entries that fix the
//! undetermined unknowns of a singular `A` at 0; see `diagnose/pins.rs`.

use super::ladder::{Engine, RungOutcome};
use super::settings::{PinnedSolver, Role};
use super::{Driver, NextStep, Step};
use crate::accuracy::Goal;
use crate::analysis;
use crate::diagnose::{PinnedSystem, Pins, Scaling, Singularity};
use crate::direct::{Pin, run_cancellable};
use crate::sparse::{convergence, kernel};
use crate::system::{ResidualVerdict, Scope};
use crate::types::error_bound::{BoundKind, ErrorBound};
use crate::types::outcome::{MethodError, Preparation, Progress, StopReason, Work};

/// Removing the null space from `x` can increase its error by this factor.
const RELEASE_ERROR_FACTOR: f64 = 2.0;

/// The error of rounding an unscaled entry of `x` to a subnormal number.
const UNDERFLOW_ERROR: f64 = 1e-323;

#[derive(Debug, Clone)]
pub(super) struct Surrogate {
    pub driver: Driver,
    mapping: Mapping,
    /// Whether `b` may have changed since the copy was made.
    pub has_old_b: bool,
}

#[derive(Debug, Clone)]
enum Mapping {
    Scaled(Scaling),
    Pinned(Pins),
}

/// The result of a surrogate, in the terms of the original system.
struct Mapped {
    x: Vec<f64>,
    singularity: Singularity,
    failure: Option<StopReason>,
    /// Whether `x` is exactly the scaled solution, so that it need not be judged again.
    is_exact: bool,
}

/// Why the result of a pinned copy was not mapped back.
enum Retry {
    /// Only these pins are needed.
    FewerPins(Pins),
    Cancelled,
}

impl Surrogate {
    pub(crate) fn is_scaled(&self) -> bool {
        matches!(self.mapping, Mapping::Scaled(_))
    }

    /// Returns the inner `x` in the caller's scale, clamped to the range of f64.
    pub(crate) fn x(&mut self) -> Vec<f64> {
        let mut x = self.driver.x().to_vec();
        for x in &mut x {
            *x = self.unscale_x(*x).clamp(f64::MIN, f64::MAX);
        }
        x
    }

    pub(crate) fn unscale_x(&self, value: f64) -> f64 {
        if let Mapping::Scaled(scaling) = self.mapping { scaling.unscale_x(value) } else { value }
    }

    pub(crate) fn unscale_norm(&self, norm: f64) -> f64 {
        if let Mapping::Scaled(scaling) = self.mapping { scaling.unscale_norm(norm) } else { norm }
    }

    /// Converts the `bound` of the copy to one for the original system, whose `‖x‖∞` is `x_max`.
    pub(crate) fn map_bound(&self, bound: ErrorBound, x_max: f64) -> ErrorBound {
        let underflow = if bound.absolute > 0.0 { UNDERFLOW_ERROR } else { 0.0 };
        let error = self.unscale_x(bound.absolute) + underflow;
        if !(RELEASE_ERROR_FACTOR * error).is_finite() {
            return ErrorBound::NONE;
        }
        match self.mapping {
            Mapping::Scaled(_) => ErrorBound::new(bound.kind, error, x_max),
            Mapping::Pinned(_) => {
                ErrorBound::new(BoundKind::Estimated, RELEASE_ERROR_FACTOR * error, x_max)
            }
        }
    }

    pub(crate) fn predict_release(&self) -> NextStep {
        let solves = if let Mapping::Pinned(pins) = &self.mapping { pins.solve_count() } else { 0 };
        let size = self.driver.system.size();
        let solve = match self.driver.direct.ready_factor() {
            Some(_) => self.driver.direct.factor_cost(size).solve,
            None => size.pass(),
        };
        let work = self.driver.passes(2) + Work::from_entries(solves * solve as u64);
        NextStep { work, is_setup: solves > 0, bytes: 4 * solves * size.order as u64 }
    }

    /// Converts the norms in `reason` to the caller's scale.
    fn unscale_reason(&self, mut reason: StopReason) -> StopReason {
        let norms = match &mut reason {
            StopReason::Diverged { from, to, .. } => vec![from, to],
            StopReason::Stagnated { residual_norm, .. } => vec![residual_norm],
            StopReason::PrecisionLimit { residual_norm, rounding_limit } => {
                vec![residual_norm, rounding_limit]
            }
            _ => vec![],
        };
        for norm in norms {
            *norm = self.unscale_norm(*norm);
        }
        reason
    }
}

impl Driver {
    pub(super) fn surrogate(&self) -> &Surrogate {
        self.surrogate.as_ref().expect("the rung has its surrogate")
    }

    pub(super) fn surrogate_mut(&mut self) -> &mut Surrogate {
        self.surrogate.as_mut().expect("the rung has its surrogate")
    }

    pub(super) fn is_surrogate_running(&self) -> bool {
        self.is_solving() && self.engine() == Engine::Surrogate && self.surrogate.is_some()
    }

    /// Creates the surrogate for a system of extreme magnitude.
    pub(super) fn prepare_scaled(&mut self, scaling: Scaling) -> Result<(), MethodError> {
        let guess =
            self.system.x().iter().map(|x| scaling.scale_x(*x).clamp(f64::MIN, f64::MAX)).collect();
        let system = scaling.apply(self.system.merged());
        let driver =
            Self::with_settings(system, None, Some(guess), self.settings.for_copy(Role::Main))?;
        self.adopt(driver, Mapping::Scaled(scaling));
        Ok(())
    }

    /// Creates the surrogate that has `pins`.
    pub(super) fn prepare_pinned(
        &mut self,
        pins: Pins,
        solver: PinnedSolver,
    ) -> Result<(), MethodError> {
        let keeps_guess = solver == PinnedSolver::Any && self.attempt.requirements.is_first;
        let guess = keeps_guess.then(|| self.system.x().to_vec());
        let system = pins.apply(self.system.merged());
        self.surrogate = None;
        self.direct.discard_factor();
        self.discard_method();
        let role = Role::Pinned { found: vec![], is_final: pins.is_final, solver };
        let driver = Self::with_settings(system, None, guess, self.settings.for_copy(role))?;
        self.adopt(driver, Mapping::Pinned(pins));
        Ok(())
    }

    fn adopt(&mut self, mut driver: Driver, mapping: Mapping) {
        driver.start_at(0, self.iterations());
        self.selector.report_surrogate(driver.selection());
        self.surrogate = Some(Box::new(Surrogate { driver, mapping, has_old_b: false }));
    }

    /// Reports the method and the iterations of the surrogate as those of this driver.
    pub(super) fn mirror_surrogate(&mut self) {
        let Some(Surrogate { driver, .. }) = self.surrogate.as_deref() else { return };
        self.attempt.iterations.add(driver.iterations() - self.iterations());
        if driver.selection().reasons.first() != self.selection().reasons.first() {
            self.selector.report_surrogate(driver.selection());
        }
    }

    /// Creates a surrogate that also has the pins that a factorization has `found`, and returns their
    /// description. Returns `None` if that is not possible, or is left to the driver that this one works
    /// for.
    pub(super) fn pin(&mut self, found: Vec<Pin>) -> Option<String> {
        if let Role::Pinned { found: reported, .. } = &mut self.settings.role {
            *reported = found;
            return None;
        }
        let mut pins = match self.surrogate.as_ref().map(|surrogate| &surrogate.mapping) {
            Some(Mapping::Pinned(pins)) => pins.clone(),
            Some(Mapping::Scaled(_)) | None => {
                Pins::none(analysis::is_symmetric(self.system.rows()))
            }
        };
        pins.add_numerical(found).then(|| self.repin(pins))
    }

    fn repin(&mut self, pins: Pins) -> String {
        let description = pins.describe();
        // A surrogate of an iterative method has found pins only after `auto_correction` changed its method.
        if !self.settings.allows_factor() {
            self.enable_hybrid();
        }
        self.prepare_pinned(pins, PinnedSolver::Factor)
            .expect("`hybrid` and `direct` accept any matrix");
        description
    }

    /// Moves on to the surrogate that has just been created, and reports its `description`.
    pub(super) fn climb_to_surrogate(&mut self, description: String, work: Work) -> Step {
        self.follow_ladder(
            Some(RungOutcome::NeedsSurrogate),
            Step::Prepared(Preparation { description, work }),
        )
    }

    pub(super) fn step_surrogate(&mut self) -> Step {
        let surrogate = self.surrogate.as_mut().expect("the rung has its surrogate");
        if std::mem::take(&mut surrogate.has_old_b) && !surrogate.is_scaled() {
            surrogate.driver.overwrite(None, Some(self.system.storage().b()));
        }

        let step = match surrogate.driver.step(false) {
            Step::Iterated(progress) => {
                let residual_norm = surrogate.unscale_norm(progress.residual_norm);
                Step::Iterated(Progress { residual_norm, is_true_residual: false, ..progress })
            }
            step @ (Step::Idle | Step::Settled(..) | Step::Failed(..)) => {
                self.attempt.end = Some(Ok(()));
                Step::Continued(step.work())
            }
            step => step,
        };

        let found = match &mut surrogate.driver.settings.role {
            Role::Pinned { found, .. } => std::mem::take(found),
            Role::Main => vec![],
        };
        self.mirror_surrogate();
        if !found.is_empty()
            && let Some(description) = self.pin(found)
        {
            return self.climb_to_surrogate(description, step.work());
        }
        step
    }

    /// Maps the result of the surrogate back, and ends the version unless it had too many pins.
    pub(super) fn judge_surrogate(&mut self, work: Work) -> Step {
        let Mapped { x, mut singularity, failure, is_exact } = match self.map_result() {
            Ok(mapped) => mapped,
            Err(Retry::FewerPins(pins)) => {
                let description = self.repin(pins);
                return self.climb_to_surrogate(description, work);
            }
            Err(Retry::Cancelled) => {
                self.attempt.end = Some(Ok(()));
                return Step::Continued(Work::default());
            }
        };

        let inner = &self.surrogate().driver.direct;
        let is_accurate = inner.refinement().is_some_and(|refinement| refinement.has_converged());
        // An `x` that is as accurate as possible shows the imbalance.
        let shows_imbalance = match failure {
            None | Some(StopReason::PrecisionLimit { .. } | StopReason::Inconsistent { .. }) => {
                true
            }
            Some(StopReason::Singular { .. }) => is_accurate || inner.current_factor().is_some(),
            Some(_) => false,
        };
        if !shows_imbalance {
            singularity.discard_imbalances();
        }

        // An imbalance explains more than the failure of the copy, unless `x` has overflowed.
        let imbalance = singularity.conclude().filter(|_| !has_overflowed(&x));
        let failure = imbalance.or(failure);
        if kernel::max_abs(&x).is_finite() {
            *self.system.x_mut() = x;
        }
        self.knowledge.set_singularity(singularity);
        self.knowledge.x_moves();
        self.activity.has_run_ended |= self.is_live();

        let is_solved = self.accepts_mapped_x(is_exact, is_accurate) && failure.is_none();
        self.attempt.failures.last_failure = failure;
        let outcome = if is_solved { RungOutcome::Solved } else { RungOutcome::Hopeless };
        self.follow_ladder(Some(outcome), Step::Continued(work))
    }

    /// Returns whether the `x` from the surrogate solves the original system. `is_accurate` if it was
    /// refined to full precision.
    fn accepts_mapped_x(&mut self, is_exact: bool, is_accurate: bool) -> bool {
        let goal = Goal::new(self.options().tolerance, 1.0);
        let verdict = if is_exact {
            ResidualVerdict::Solved
        } else {
            self.system.judge(&goal, Scope::Global)
        };
        let is_pinned = !self.surrogate().is_scaled();
        let measured = self.system.measure();
        // A pinned row collects the rounding errors of all others, so only the norm shows its floor.
        let is_at_floor = (measured.norm..=measured.b_norm).contains(&measured.rounding);
        // A matrix that appeared singular may have been left without pins. Whether refinement then
        // converges to a huge `x` depends on how the pivots happen to round.
        let hides_b = is_pinned
            && self.singularity().undetermined.is_empty()
            && measured.rounding > measured.b_norm;
        if hides_b {
            return false;
        }

        match verdict {
            ResidualVerdict::Solved | ResidualVerdict::AtFloor => true,
            ResidualVerdict::RowsSolved => is_pinned && (is_accurate || is_at_floor),
            ResidualVerdict::Unsolved => false,
        }
    }

    fn map_result(&mut self) -> Result<Mapped, Retry> {
        let surrogate = self.surrogate.as_mut().expect("the rung has its surrogate");
        let mut x = surrogate.x();
        let inner = &surrogate.driver;
        let failure = inner.stop_reason().map(|reason| surrogate.unscale_reason(reason.clone()));

        let pins = match &surrogate.mapping {
            Mapping::Scaled(scaling) => return Ok(unscale(*scaling, inner, x, failure)),
            Mapping::Pinned(pins) => pins,
        };

        let options = &self.settings.options;
        let original = self.system.merged();
        let factor = inner.direct.current_factor().map(|factor| &**factor);
        let pinned = PinnedSystem::new(original, inner.compressed_rows(), factor);
        let threshold = options.tolerance * inner.b_norm();
        let is_negligible = |row, residual: f64, x_max| {
            let norm = convergence::row_norm(original.rows(), row);
            let row_limit =
                convergence::row_limit(norm, original.b()[row], x_max, options.tolerance);
            residual.abs() <= threshold.min(row_limit)
        };

        let diagnose = || match pinned.essential_pins(pins, options.max_memory_bytes) {
            Some(fewer) => Err(Retry::FewerPins(fewer)),
            None => Ok(pinned.release(pins, &mut x, is_negligible)),
        };
        let singularity =
            run_cancellable(&self.settings.cancel, diagnose).map_err(|_| Retry::Cancelled)??;
        Ok(Mapped { x, singularity, failure, is_exact: false })
    }
}

/// Maps back the result of the `inner` driver of a scaled copy, of which `x` and `failure` are unscaled.
fn unscale(scaling: Scaling, inner: &Driver, x: Vec<f64>, failure: Option<StopReason>) -> Mapped {
    // Entries that underflow are negligible beside a normal one.
    let is_exact = kernel::max_abs(&x).is_normal()
        || x.iter().zip(inner.system.x()).all(|(x, scaled)| scaling.scale_x(*x) == *scaled);
    let overflow = has_overflowed(&x).then(|| StopReason::Inconsistent {
        evidence: "the solution would overflow double precision".to_owned(),
        hint: "rescale b to smaller values, for example by using larger units".to_owned(),
    });
    let singularity = inner.singularity().clone().unscaled(scaling);
    Mapped { x, singularity, failure: failure.or(overflow), is_exact }
}

fn has_overflowed(x: &[f64]) -> bool {
    x.iter().any(|x| x.abs() == f64::MAX)
}
