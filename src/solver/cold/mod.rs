//! The cold solve: from a system and an initial guess to a solution, one step at a time.
//!
//! A method reports a tracked residual. Convergence is claimed only for a residual that was measured as `b − A x` and
//! checked row by row.

mod accuracy;
mod alternatives;
mod background_setup;
mod best_iterate;
mod correction;
mod error_estimate;
mod fallback;
mod false_convergence;
mod handover;
mod initial_guess;
mod row_convergence;
pub(crate) mod scaling;
mod singular;
mod solution;
mod termination;

use std::collections::VecDeque;

use crate::analysis::Analysis;
use crate::bounds::digest::RowDigest;
use crate::cold::background_setup::SetupMode;
use crate::cold::best_iterate::BestIterate;
use crate::cold::error_estimate::Checkpoint;
use crate::cold::false_convergence::{FalseConvergence, Stall};
use crate::cold::scaling::{ScaledArrays, Scaling};
use crate::cold::singular::{PinnedSystem, ReleasedPins, WorkingSystem};
use crate::cold::solution::SolutionView;
use crate::method::choice::MethodChoice;
use crate::method::monitor::ConvergenceMonitor;
use crate::method::stall::{IterationContext, StallDetector};
use crate::method::{Method, hybrid};
use crate::sparse::iterate::{Iterate, MethodStep, Problem};
use crate::sparse::system::{LinearSystem, Rows};
use crate::sparse::{convergence, huge_pages, kernel};
use crate::types::accuracy::Accuracy;
use crate::types::cancel::CancelToken;
use crate::types::options::Options;
use crate::types::outcome::{MethodError, Outcome, Progress, Step, StopReason, Work};
use crate::types::undetermined::Undetermined;

pub use crate::method::choice::Selection;
pub(crate) use accuracy::MAX_SUSPECT_VERIFIED_ORDER;
pub use alternatives::AlternativeMethod;
pub(crate) use handover::Handover;

/// A solve that can be stopped and taken up again between any two steps.
#[derive(Debug)]
pub struct ColdSolve {
    system: LinearSystem,
    analysis: Analysis,
    choice: MethodChoice,
    scaling: Scaling,
    scaled: Option<ScaledArrays>,
    rhs_norm: f64,
    method: Method,
    setup_mode: SetupMode,
    /// Counts beginnings, so that what was set up for another one is known.
    generation: u64,
    iterate: Iterate,
    /// Best state seen at a measurement, where it is not the present one.
    best: Option<BestIterate>,
    /// What the caller sees, where it is not the iterate itself.
    view: Option<SolutionView>,
    monitor: ConvergenceMonitor,
    iteration: u64,
    false_convergence: FalseConvergence,
    /// How far the tracked norm was off at most, since somebody asked.
    residual_gap: f64,
    /// What each row of the system should hold.
    digests: Vec<RowDigest>,
    /// Why `direct` failed, where `hybrid` went on without it.
    factorization_failure: Option<StopReason>,
    /// Whether `hybrid` has already tried a factorization in place of an iterative method.
    has_tried_fallback: bool,
    /// The system that was given, where another is worked on because it is singular.
    pinned: Option<Box<PinnedSystem>>,
    released_pins: Option<Box<ReleasedPins>>,
    undetermined: Vec<Undetermined>,
    /// Parts beyond those.
    undetermined_omitted: usize,
    /// The residual norm of a solution where rounding allows none that meets the tolerance; else 0.
    attained_norm: f64,
    /// Part of the threshold that is aimed at, where more than that is needed to solve every row, or to tell what
    /// balances.
    threshold_factor: f64,
    /// The fraction of the threshold that the iteration aims at as a best effort: see [`ColdSolve::tighten_for_updates`].
    target_factor: f64,
    /// The matrix is too near to singular ones in too many ways to tell which it is.
    assumes_nonsingular: bool,
    /// For each row, the residual that counts as 0 while only unsolved rows are worked on; empty while every residual
    /// counts.
    row_limits: Vec<f64>,
    /// The residual norm at which the unsolved rows are solved.
    active_rows_threshold: f64,
    /// The caller's guess, where zero took its place.
    replaced_guess: Option<Vec<f64>>,
    checkpoint: Option<Checkpoint>,
    /// An estimate of `‖A⁻¹‖` from the factorization that checked an iterative solve; 0 without one.
    inverse_norm: f64,
    /// How good `x` is in the end, once somebody asked.
    accuracy: Option<Accuracy>,
    outcome: Option<Outcome>,
    cancel: CancelToken,
}

impl ColdSolve {
    /// Checks options and guess against the system and chooses the method. O(nnz) at most; the heavy
    /// set-up is the first step.
    ///
    /// # Errors
    /// A [`MethodError`] when the method cannot work on this system, with the one that would.
    pub fn new(
        system: LinearSystem,
        analysis: Analysis,
        initial_guess: Option<Vec<f64>>,
        options: Options,
    ) -> Result<Self, MethodError> {
        Self::with_scaling(Scaling::for_system, system, analysis, initial_guess, options)
    }

    /// The same for a system that goes on live: in the caller's own scale, whatever its values have come to.
    ///
    /// # Errors
    /// As [`new`](Self::new).
    pub fn for_live(
        system: LinearSystem,
        analysis: Analysis,
        initial_guess: Option<Vec<f64>>,
        options: Options,
    ) -> Result<Self, MethodError> {
        Self::with_scaling(|_, _| Scaling::NONE, system, analysis, initial_guess, options)
    }

    fn with_scaling(
        scaling: fn(Rows, &[f64]) -> Scaling,
        system: LinearSystem,
        analysis: Analysis,
        initial_guess: Option<Vec<f64>>,
        options: Options,
    ) -> Result<Self, MethodError> {
        if let Some(error) = options.errors().into_iter().next() {
            return Err(error.into());
        }
        initial_guess::validate_guess(&system, initial_guess.as_deref())?;
        let working = singular::pin_if_singular(system, analysis);
        let mut candidates =
            VecDeque::from(hybrid::candidates(&working.analysis, working.system.rows(), &options)?);
        let candidate = candidates.pop_front().expect("there is always a candidate");
        let choice = MethodChoice::new(candidate, candidates, options);
        let x = initial_guess.unwrap_or_else(|| huge_pages::zeros(working.system.order()));
        let scaling = scaling(working.system.rows(), working.system.rhs());
        Ok(Self::from_parts(working, scaling, (choice.new_method(), choice), x))
    }

    /// Starts a solve from zero with the same matrix, another finite `b` of length n and another tolerance. Reuses the
    /// factorization or preconditioner, and the null space if one was found. O(nnz).
    pub fn with_rhs(self, rhs: Vec<f64>, tolerance: f64) -> Self {
        let (matrix, _) = self.system.into_parts();
        let original = LinearSystem::new(matrix, rhs).expect("it was checked, and so is b");
        let working = singular::reapply_pins(original, self.analysis, self.released_pins);
        let x = huge_pages::zeros(working.system.order());
        let mut method = self.method;
        method.restart();
        let scaling = match self.scaling {
            Scaling::NONE => Scaling::NONE,
            _ => Scaling::for_system(working.system.rows(), working.system.rhs()),
        };
        let MethodChoice { options, candidate, candidates, .. } = self.choice;
        let choice = MethodChoice::new(candidate, candidates, Options { tolerance, ..options });
        Self::from_parts(working, scaling, (method, choice), x)
    }

    /// Creates the current method, before its setup. A factorization is told if the matrix is known to be nonsingular.
    fn fresh_method(&self) -> Method {
        let mut method = self.choice.new_method();
        if self.assumes_nonsingular {
            method.assume_nonsingular();
        }
        method
    }

    /// Whether it has ended with a factorisation, which solves any other `b` as well.
    pub fn has_factorization(&self) -> bool {
        let is_factored = self.choice.is_direct() && self.method.is_ready();
        is_factored && self.outcome.is_some()
    }

    fn from_parts(
        WorkingSystem { system, analysis, pinned }: WorkingSystem,
        scaling: Scaling,
        (mut method, choice): (Method, MethodChoice),
        x: Vec<f64>,
    ) -> Self {
        let scaled = scaling.apply(system.rows(), system.rhs());
        let digests = row_digests(pinned.as_ref().map_or(&system, |pinned| &pinned.original));
        let assumes_nonsingular =
            analysis.is_nonsingular() || pinned.as_ref().is_some_and(|pinned| pinned.is_complete());
        if assumes_nonsingular {
            method.assume_nonsingular();
        }
        let mut solve = Self {
            rhs_norm: kernel::norm2(system.rhs()),
            choice,
            method,
            setup_mode: SetupMode::default(),
            generation: 0,
            iterate: Iterate { x, r: vec![], norm: f64::INFINITY, is_true_residual: false },
            best: None,
            view: None,
            monitor: ConvergenceMonitor::new(None, f64::INFINITY),
            iteration: 0,
            false_convergence: FalseConvergence::default(),
            residual_gap: 0.0,
            digests,
            factorization_failure: None,
            has_tried_fallback: false,
            pinned,
            released_pins: None,
            undetermined: vec![],
            undetermined_omitted: 0,
            attained_norm: 0.0,
            threshold_factor: 1.0,
            target_factor: 1.0,
            assumes_nonsingular,
            row_limits: vec![],
            active_rows_threshold: 0.0,
            replaced_guess: None,
            checkpoint: None,
            inverse_norm: 0.0,
            accuracy: None,
            outcome: None,
            cancel: CancelToken::new(),
            system,
            analysis,
            scaling,
            scaled,
        };
        solve.initialize();
        solve
    }

    /// Does the next piece of work: one set-up or one iteration.
    pub fn step(&mut self) -> Step {
        if let Some(outcome) = &self.outcome {
            return Step::Finished(outcome.clone());
        }
        self.view = None;
        if self.monitor.stall_detector.is_none() {
            self.begin();
        }
        if let Some(step) = self.verify_convergence() {
            return step;
        }
        let max_iterations = self.choice.options.max_iterations;
        if self.iteration >= max_iterations {
            let residual_norm = self.scaling.unscale_norm(self.iterate.norm);
            return self.stop(StopReason::IterationLimit { max_iterations, residual_norm });
        }
        let predicted_work = self.next_step_work();
        let (problem, method, iterate) = self.split_mut();
        let method_step = method.step(&problem, iterate);
        let work =
            if let MethodStep::Iterated(work) = &method_step { *work } else { Work::default() };
        self.after_method_step(method_step, work, predicted_work)
    }

    fn after_method_step(
        &mut self,
        method_step: MethodStep,
        work: Work,
        predicted_work: Work,
    ) -> Step {
        match method_step {
            MethodStep::Prepared(preparation) => Step::Prepared(preparation),
            MethodStep::Iterated(_) => self.after_iteration(work),
            MethodStep::Failed(reason) => {
                let pins = self.method.take_pins();
                if let Some(step) = pins.and_then(|pins| self.pin_and_restart(pins, predicted_work))
                {
                    return step;
                }
                let reason = self.unscale_reason(reason);
                self.fail_method(reason)
            }
            MethodStep::TooExpensive(reason) => {
                self.sync_iterate();
                match self.choice.candidates.pop_front() {
                    Some(next) => self.switch_method(next, reason, None),
                    None => unreachable!("the last candidate has no limit of operations"),
                }
            }
        }
    }

    /// What the first step does before it works.
    fn begin(&mut self) {
        if !self.choice.is_direct() {
            self.move_to_huge_pages();
        }
        self.reset_stall_detector();
    }

    /// Puts what every iteration streams through onto huge pages.
    fn move_to_huge_pages(&mut self) {
        let Rows { pointers, indices, values, .. } = self.system.rows();
        huge_pages::collapse(pointers);
        huge_pages::collapse(indices);
        huge_pages::collapse(values);
        huge_pages::collapse(self.system.rhs());
    }

    fn reset_stall_detector(&mut self) {
        let window_len = self.method.stall_window(self.system.order());
        let norm = self.iterate.norm;
        self.monitor.stall_detector = Some(StallDetector::new(
            self.choice.candidate.method,
            window_len,
            self.iteration,
            norm,
        ));
    }

    /// Checks a tracked norm below the threshold against a measured one.
    fn verify_convergence(&mut self) -> Option<Step> {
        if !self.appears_converged() {
            return None;
        }
        self.sync_iterate();
        self.target_factor = 1.0;
        let threshold_factor = self.threshold_factor;
        if self.is_solved() {
            if !self.is_consistency_decided() {
                self.method.restart();
                return None;
            }
            return Some(self.finish_converged());
        }
        if self.threshold_factor < threshold_factor {
            self.method.on_residual_replaced();
            return None;
        }
        self.method.restart();
        let stall = self.false_convergence.record(self.iteration, self.iterate.norm);
        if let Some(Stall { window, expected_fall_percent }) = stall {
            let method = self.choice.candidate.method;
            let residual_norm = self.scaling.unscale_norm(self.iterate.norm);
            let reason =
                StopReason::Stagnated { method, residual_norm, window, expected_fall_percent };
            return Some(self.fail_method(reason));
        }
        None
    }

    /// Whether the next step looks at `x` and does not work on it. Where a guess solves the system, a factorisation has
    /// still to tell whether others do.
    fn appears_converged(&self) -> bool {
        let needs_rank_check = matches!(&self.method, Method::Direct(direct) if !direct.has_refined())
            && !self.assumes_nonsingular;
        self.iterate.norm <= self.threshold() && !self.method.is_refining() && !needs_rank_check
    }

    /// Brings `x` up to date and measures its residual, if either lags behind.
    fn sync_iterate(&mut self) {
        let (problem, method, iterate) = self.split_mut();
        method.sync_iterate(&problem, iterate);
        if !iterate.is_true_residual {
            let tracked = iterate.norm;
            iterate.measure(&problem);
            self.record_residual_gap(tracked, self.iteration - self.monitor.measured_at);
        }
        self.monitor.measured_at = self.iteration;
        self.monitor.measured_norm = self.iterate.norm;
    }

    fn after_iteration(&mut self, mut work: Work) -> Step {
        self.iteration += 1;
        self.update_checkpoint();
        let context = IterationContext {
            iteration: self.iteration,
            iterations_left: self.choice.options.max_iterations.saturating_sub(self.iteration),
            threshold: self.threshold(),
        };
        let limits = (self.choice.options.max_memory_bytes, &self.cancel);
        let IterationContext { iteration, threshold, .. } = context;
        let problem =
            make_problem(&self.system, self.scaled.as_ref(), threshold, iteration, limits);
        let problem = Problem { row_limits: &self.row_limits, ..problem };
        let report =
            self.monitor.after_iteration(&problem, &mut self.method, &mut self.iterate, context);
        if let Some((tracked, iterations)) = report.replaced {
            self.record_residual_gap(tracked, iterations);
        }
        if let Some(measurement) = report.measurement_work {
            work += measurement;
            self.save_best();
        }
        let norm = self.iterate.norm;
        // A factorization decides by itself when it is done.
        if let Some(reason) = report.stop_reason.filter(|_| !self.choice.is_direct())
            && (self.target_factor < 1.0
                || self.may_fall_back()
                || !self.is_slow_but_converging(&reason))
        {
            let reason = self.unscale_reason(reason);
            return self.fail_method(reason);
        }
        if let Some(step) = self.fall_back_if_slow() {
            return step;
        }
        Step::Iterated(Progress {
            iteration: self.iteration,
            residual_norm: self.scaling.unscale_norm(norm),
            is_true_residual: self.has_true_norm() && !self.method.has_deferred_solution(),
            work,
        })
    }

    /// Whether a method that is guaranteed to converge should continue: it is above the rounding floor, and its best
    /// residual still improves, however slowly.
    fn is_slow_but_converging(&self, reason: &StopReason) -> bool {
        hybrid::is_convergence_guaranteed(
            &self.analysis,
            &self.choice.candidate,
            &self.choice.options,
        ) && !self.monitor.stall_detector.as_ref().is_some_and(StallDetector::is_stuck)
            && self.iterate.norm.is_finite()
            && self.precision_limit(reason).is_none()
    }

    /// Whether a row of the caller's system holds what the solve was opened with.
    fn is_row_intact(&self, row: usize, rows: Rows<'_>, rhs: f64) -> bool {
        self.digests[row] == RowDigest::new(rows.entries(row), rhs)
    }

    /// The problem in the engine's scale, beside the method and the iterate that work on it.
    fn split_mut(&mut self) -> (Problem<'_>, &mut Method, &mut Iterate) {
        let threshold = self.threshold();
        let scaled = self.scaled.as_ref();
        let limits = (self.choice.options.max_memory_bytes, &self.cancel);
        let problem = make_problem(&self.system, scaled, threshold, self.iteration, limits);
        let problem = Problem { row_limits: &self.row_limits, ..problem };
        (problem, &mut self.method, &mut self.iterate)
    }

    fn problem(&self) -> Problem<'_> {
        let (scaled, threshold) = (self.scaled.as_ref(), self.threshold());
        let limits = (self.choice.options.max_memory_bytes, &self.cancel);
        let problem = make_problem(&self.system, scaled, threshold, self.iteration, limits);
        Problem { row_limits: &self.row_limits, ..problem }
    }

    /// The threshold in the engine's scale, for what is worked on.
    fn threshold(&self) -> f64 {
        match &self.scaled {
            _ if !self.row_limits.is_empty() => self.active_rows_threshold,
            None => self.target_factor * self.threshold_factor * self.residual_threshold(),
            Some(scaled) => self.choice.options.tolerance * kernel::norm2(&scaled.rhs),
        }
    }

    /// What the next [`step`](Self::step) is expected to cost, and did where it ends a method.
    pub fn next_step_work(&self) -> Work {
        if self.outcome.is_some() {
            return Work::default();
        }
        let problem = self.problem();
        if self.appears_converged() {
            return self.publish_work() + self.release_pins_work();
        }
        self.method.next_work(&problem)
    }

    /// `‖b‖₂`.
    pub fn rhs_norm(&self) -> f64 {
        self.rhs_norm
    }

    /// What the residual norm of a solution is at most: `tolerance · ‖b‖₂`, or what 64 bits allow of an `x` that is
    /// right to the tolerance.
    pub fn residual_threshold(&self) -> f64 {
        (self.choice.options.tolerance * self.rhs_norm).max(self.attained_norm)
    }

    /// Iterations done so far, over all methods.
    pub fn iteration(&self) -> u64 {
        self.iteration
    }

    /// The method and preconditioner in force, with the reasons.
    pub fn selection(&self) -> &Selection {
        &self.choice.selection
    }

    pub fn options(&self) -> &Options {
        &self.choice.options
    }

    /// Aims beyond the tolerance by the update tolerance, for the first solution of a live system. In time stepping, the
    /// error of that solution becomes part of every later state, and would outweigh small increments.
    ///
    /// This is a best effort: the tolerance alone decides the outcome. To be called before the first step.
    pub fn tighten_for_updates(&mut self) {
        let Options { tolerance, update_tolerance, .. } = self.choice.options;
        if update_tolerance > 0.0 {
            self.target_factor =
                update_tolerance.max(convergence::ROW_ROUNDING / tolerance).min(1.0);
        }
    }

    /// Lowers the memory that factors may take to what there is. To be called before the first step.
    pub fn limit_memory(&mut self, max_bytes: u64) {
        self.choice.limit_memory(max_bytes);
        self.method = self.fresh_method();
    }

    /// What [`set_cancel_token`](Self::set_cancel_token) was given.
    pub(crate) fn cancel_token(&self) -> CancelToken {
        self.cancel.clone()
    }

    /// Leaves a factorisation off as soon as `unwanted` is set. The step that did it reports a set-up;
    /// the next one would begin it anew.
    pub fn set_cancel_token(&mut self, cancel: CancelToken) {
        self.cancel = cancel;
    }

    /// Whether the next step is no set-up.
    pub fn is_ready(&self) -> bool {
        self.method.is_ready()
    }

    /// Whether the system asked for more than its method: it is singular, its rows are of scales so different that one
    /// threshold does not fit all, or no `x` in 64 bits meets the tolerance.
    pub fn needs_special_handling(&self) -> bool {
        let is_singular = self.pinned.is_some() || !self.undetermined.is_empty();
        is_singular || self.has_uneven_rows() || self.attained_norm > 0.0
    }

    /// How the solve ended, if it has.
    pub fn outcome(&self) -> Option<&Outcome> {
        self.outcome.as_ref()
    }

    /// Bytes that the next [`step`](Self::step) is predicted to take beyond
    /// [`memory_bytes`](Self::memory_bytes) while it runs: those of a factorisation or a hierarchy.
    pub fn next_step_bytes(&self) -> u64 {
        if self.outcome.is_some() || self.is_awaiting_setup() {
            return 0;
        }
        let is_checking_pins = self.pinned.is_some() && self.appears_converged();
        let pins = if is_checking_pins { self.tentative_pins() } else { vec![] };
        self.method.next_step_bytes(&self.problem()) + self.pin_check_bytes(&pins)
    }

    /// Bytes held by system, `x` and the method's own vectors and factors.
    pub fn memory_bytes(&self) -> u64 {
        let scaled =
            self.scaled.as_ref().map_or(0, |scaled| scaled.values.len() + scaled.rhs.len());
        let best_len = self.best.as_ref().map_or(0, |best| best.x.len());
        let view = self.view.as_ref().map_or(0, SolutionView::len);
        let replaced = self.replaced_guess.as_ref().map_or(0, Vec::len);
        let checkpoint =
            self.checkpoint.as_ref().map_or(0, Checkpoint::len) + self.row_limits.len();
        let vectors = self.iterate.x.len()
            + self.iterate.r.len()
            + best_len
            + view
            + scaled
            + replaced
            + checkpoint;
        let digests = (size_of::<RowDigest>() * self.digests.len()) as u64;
        let method = self.method.memory_bytes();
        let original = self.pinned.as_ref().map_or(0, |pinned| pinned.original.memory_bytes());
        self.system.memory_bytes() + original + digests + 8 * vectors as u64 + method
    }
}

fn row_digests(system: &LinearSystem) -> Vec<RowDigest> {
    let (rows, rhs) = (system.rows(), system.rhs());
    (0..rhs.len()).map(|row| RowDigest::new(rows.entries(row), rhs[row])).collect()
}

fn make_problem<'a>(
    system: &'a LinearSystem,
    scaled: Option<&'a ScaledArrays>,
    threshold: f64,
    iteration: u64,
    (max_memory_bytes, cancel): (u64, &'a CancelToken),
) -> Problem<'a> {
    let (rows, rhs) = match scaled {
        None => (system.rows(), system.rhs()),
        Some(scaled) => (Rows { values: &scaled.values, ..system.rows() }, scaled.rhs.as_slice()),
    };
    Problem { threshold, iteration, max_memory_bytes, ..Problem::new(rows, rhs, cancel) }
}
