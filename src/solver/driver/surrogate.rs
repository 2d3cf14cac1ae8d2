//! The rung of diagnosis: another driver solves a scaled or pinned copy of the system, and its
//! result is mapped back and judged here. A pinned copy serves later versions while only `b`
//! changes.

use super::selection::Candidate;
use super::{Driver, Engine, NextStep, Origin, Role, Step, Validity};
use crate::accuracy::Goal;
use crate::diagnose::{PinnedSystem, Pins, Scaling};
use crate::direct::{Pin, run_cancellable};
use crate::sparse::{convergence, kernel};
use crate::system::{Scope, Verdict};
use crate::types::outcome::{MethodError, Preparation, Progress, StopReason, Work};

/// The fraction of the tolerance to which a pinned copy is solved. The errors of all rows add up in
/// those of the pins, where they must not pass for an imbalance.
const PINNED_AIM: f64 = 1e-5;

#[derive(Debug)]
pub(super) struct Surrogate {
    pub driver: Driver,
    mapping: Mapping,
    /// Whether `b` may have changed since the copy was made.
    pub has_old_b: bool,
}

#[derive(Debug)]
enum Mapping {
    Scaled(Scaling),
    Pinned(Pins),
}

impl Role {
    pub(super) fn aim(&self) -> Option<f64> {
        (*self != Self::Main).then_some(PINNED_AIM)
    }
}

impl Surrogate {
    pub fn is_scaled(&self) -> bool {
        matches!(self.mapping, Mapping::Scaled(_))
    }

    /// Returns the inner `x` in the caller's scale, clamped to the range of f64.
    pub fn x(&mut self) -> Vec<f64> {
        let mut x = self.driver.x().to_vec();
        x.iter_mut().for_each(|x| *x = self.unscale_x(*x).clamp(f64::MIN, f64::MAX));
        x
    }

    pub fn unscale_x(&self, value: f64) -> f64 {
        if let Mapping::Scaled(scaling) = self.mapping { scaling.unscale_x(value) } else { value }
    }

    pub fn unscale_norm(&self, norm: f64) -> f64 {
        if let Mapping::Scaled(scaling) = self.mapping { scaling.unscale_norm(norm) } else { norm }
    }

    pub fn predict_release(&self) -> NextStep {
        let solves = if let Mapping::Pinned(pins) = &self.mapping { pins.solve_count() } else { 0 };
        let work =
            self.driver.passes(2) + Work::from_entries(solves * self.driver.factor_solve_cost());
        NextStep { work, is_setup: solves > 0, bytes: 4 * solves * self.driver.order() as u64 }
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
        norms.into_iter().for_each(|norm| *norm = self.unscale_norm(*norm));
        reason
    }
}

impl Driver {
    pub(super) fn solve_scaled(&mut self, scaling: Scaling) -> Result<(), MethodError> {
        let guess =
            self.system.x().iter().map(|x| scaling.scale_x(*x).clamp(f64::MIN, f64::MAX)).collect();
        let system = scaling.apply(self.system.merged());
        let settings = (self.options.clone(), self.mode);
        let driver = Self::with_role(system, None, Some(guess), settings, Role::Main)?;
        self.adopt(driver, Mapping::Scaled(scaling));
        Ok(())
    }

    /// Continues with the copy that has `pins`. `first` replaces the first candidate for it.
    pub(super) fn solve_pinned(
        &mut self,
        pins: Pins,
        first: Option<Candidate>,
    ) -> Result<(), MethodError> {
        let guess =
            first.is_none().then(|| self.system.x().to_vec()).filter(|_| self.attempt.is_first);
        let system = pins.apply(self.system.merged());
        let role = Role::Pinned { found: vec![], is_final: pins.is_final };
        (self.surrogate, self.factor, self.factor_log, self.method) = (None, None, None, None);
        let mut driver =
            Self::with_role(system, None, guess, (self.options.clone(), self.mode), role)?;
        if let Some(first) = first {
            driver.switch_to(first, String::new(), None, Work::default());
        }
        self.adopt(driver, Mapping::Pinned(pins));
        Ok(())
    }

    fn adopt(&mut self, mut driver: Driver, mapping: Mapping) {
        driver.set_cancel_token(self.cancel.clone());
        driver.start_at(0, self.iterations);
        (self.choice, self.validity) = (driver.choice.clone(), Validity::Current);
        self.surrogate = Some(Box::new(Surrogate { driver, mapping, has_old_b: false }));
        self.enter(Engine::Surrogate);
    }

    /// Adds the pins that a factorization has found, and returns their description. Returns `None`
    /// if that is not possible, or is left to the driver that this one works for.
    pub(super) fn pin(&mut self, found: Vec<Pin>) -> Option<String> {
        if let Role::Pinned { found: reported, .. } = &mut self.role {
            *reported = found;
            return None;
        }
        let mut pins = match self.surrogate.as_ref().map(|it| &it.mapping) {
            Some(Mapping::Pinned(pins)) => pins.clone(),
            Some(Mapping::Scaled(_)) | None => {
                Pins::none(crate::analysis::is_symmetric(self.system.rows()))
            }
        };
        pins.add_numerical(found).then(|| self.repin(pins))
    }

    fn repin(&mut self, pins: Pins) -> String {
        let description = pins.describe();
        let direct = Candidate::direct(
            "the matrix is singular, so it is solved by factorization",
            f64::INFINITY,
        );
        self.solve_pinned(pins, Some(direct)).expect("`hybrid` and `direct` accept any matrix");
        description
    }

    pub(super) fn step_surrogate(&mut self) -> Step {
        let surrogate = self.surrogate.as_mut().expect("the engine has its surrogate");
        if std::mem::take(&mut surrogate.has_old_b) && !surrogate.is_scaled() {
            surrogate.driver.overwrite(None, Some(self.system.storage().b()));
        }
        let step = surrogate.driver.step(false);
        self.iterations = surrogate.driver.iterations;
        if self.choice.candidate != surrogate.driver.choice.candidate {
            self.choice = surrogate.driver.choice.clone();
        }
        let step = match step {
            Step::Iterated(progress) => {
                let residual_norm = surrogate.unscale_norm(progress.residual_norm);
                Step::Iterated(Progress { residual_norm, is_true_residual: false, ..progress })
            }
            Step::Idle | Step::Settled(..) | Step::Failed(..) => {
                self.attempt.end = Some(Ok(()));
                Step::Continued(step.work())
            }
            step => step,
        };
        if let Role::Pinned { found, .. } = &mut surrogate.driver.role
            && let found = std::mem::take(found)
            && let Some(description) = self.pin(found)
        {
            return Step::Prepared(Preparation { description, work: step.work() });
        }
        step
    }

    /// Maps the result of the surrogate back, and ends the version unless it had too many pins.
    pub(super) fn judge_surrogate(&mut self, work: Work) -> Step {
        let Self { system, options, cancel, .. } = self;
        let surrogate = self.surrogate.as_mut().expect("the engine has its surrogate");
        let (mut x, inner) = (surrogate.x(), &surrogate.driver);
        let mut singularity = inner.singularity.clone();
        let mut failure =
            inner.stop_reason().map(|reason| surrogate.unscale_reason(reason.clone()));
        let mut is_exact = false;
        match &surrogate.mapping {
            Mapping::Scaled(scaling) => {
                singularity = singularity.unscaled(*scaling);
                // Entries that underflow are negligible beside a normal one.
                is_exact = kernel::max_abs(&x).is_normal()
                    || x.iter().zip(inner.system.x()).all(|(x, it)| scaling.scale_x(*x) == *it);
                if failure.is_none() && x.iter().any(|x| x.abs() == f64::MAX) {
                    let evidence = "the solution would overflow double precision".to_owned();
                    let hint =
                        "rescale b to smaller values, for example by using larger units".to_owned();
                    failure = Some(StopReason::Inconsistent { evidence, hint });
                }
            }
            Mapping::Pinned(pins) => {
                let (original, factor) = (system.merged(), inner.current_factor().map(|it| &**it));
                let pinned =
                    PinnedSystem::new(original, inner.system.storage().compressed().rows(), factor);
                let threshold = options.tolerance * inner.b_norm;
                let is_negligible = |row, residual: f64, x_max| {
                    let (norm, b) =
                        (convergence::row_norm(original.rows(), row), original.b()[row]);
                    residual.abs()
                        <= threshold.min(convergence::row_limit(norm, b, x_max, options.tolerance))
                };
                let diagnose = || match pinned.essential_pins(pins, options.max_memory_bytes) {
                    Some(fewer) => Err(fewer),
                    None => Ok(pinned.release(pins, &mut x, is_negligible)),
                };
                match run_cancellable(cancel, diagnose) {
                    Ok(Ok(found)) => singularity = found,
                    Ok(Err(fewer)) => {
                        let description = self.repin(fewer);
                        return Step::Prepared(Preparation { description, work });
                    }
                    Err(_) => return Step::Continued(Work::default()),
                }
            }
        }
        let is_accurate = inner.attempt.refinement.is_some_and(|it| it.has_converged());
        let is_scaled = surrogate.is_scaled();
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
        let overflows = x.iter().any(|x| x.abs() == f64::MAX);
        let failure = singularity.stop_reason().filter(|_| !overflows).or(failure);
        if kernel::max_abs(&x).is_finite() {
            *self.system.x_mut() = x;
        }
        (self.singularity, self.attempt.end) = (singularity, None);
        self.x_moves(Origin::Unsolved);
        self.activity.has_run_ended |= self.is_live;
        let goal = Goal::new(self.options.tolerance, 1.0);
        let verdict =
            if is_exact { Verdict::Solved } else { self.system.judge(&goal, Scope::Global) };
        // A pinned row collects the rounding errors of all others, so only the norm shows its floor.
        let measured = self.system.measure();
        let is_at_floor = (measured.norm..=measured.b_norm).contains(&measured.rounding);
        // A matrix that appeared singular may have been left without pins. Whether refinement then
        // converges to a huge `x` depends on how the pivots happen to round.
        let hides_b = !is_scaled
            && self.singularity.undetermined.is_empty()
            && measured.rounding > measured.b_norm;
        match (failure, verdict) {
            (None, _) if hides_b => {
                let reason = self.precision_limit();
                self.fail(reason, work)
            }
            (None, Verdict::Solved | Verdict::AtFloor) => self.settle(Engine::Surrogate, work),
            (None, Verdict::RowsSolved) if (is_accurate || is_at_floor) && !is_scaled => {
                self.settle(Engine::Surrogate, work)
            }
            (None, Verdict::RowsSolved | Verdict::Unsolved) => {
                let reason = self.precision_limit();
                self.fail(reason, work)
            }
            (Some(reason), _) => self.fail(reason, work),
        }
    }
}
