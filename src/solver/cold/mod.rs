//! The cold solve: computes a solution from a system and an initial guess, one step at a time.
//!
//! Methods report a tracked residual, which they update by recurrence. Convergence is declared only
//! for a true residual, computed as `b − A x` and checked row by row. A system of extreme magnitude
//! is solved in an internal scale; see `scaling`.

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

/// Solves `A x = b` from scratch, one setup step or iteration at a time, so that the caller can
/// pause and resume it between any two steps.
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
    /// Incremented whenever the method is recreated, to detect stale background setups.
    generation: u64,
    iterate: Iterate,
    /// The iterate with the smallest true residual so far.
    best: Option<BestIterate>,
    /// A cached copy of `x` and its residual norm for the caller, made when the working iterate
    /// cannot be returned as it is, for example because it is scaled.
    view: Option<SolutionView>,
    monitor: ConvergenceMonitor,
    iteration: u64,
    false_convergence: FalseConvergence,
    /// The largest relative gap between the tracked and true residual norms since it was last read.
    residual_gap: f64,
    /// A digest of each row of the original system, for detecting memory corruption.
    digests: Vec<RowDigest>,
    /// The reason why `direct` failed, if `hybrid` continued with other methods.
    factorization_failure: Option<StopReason>,
    /// Whether `hybrid` has already tried a factorization in place of an iterative method.
    has_tried_fallback: bool,
    /// The original singular system, while `system` holds a version with pins: added entries that
    /// make it nonsingular.
    pinned: Option<Box<PinnedSystem>>,
    released_pins: Option<Box<ReleasedPins>>,
    undetermined: Vec<Undetermined>,
    /// Number of undetermined parts of a singular system's solution that were left out of the
    /// `undetermined` list to limit its length.
    undetermined_omitted: usize,
    /// The final residual norm if the solve converged at the rounding floor, above the tolerance;
    /// otherwise 0.
    attained_norm: f64,
    /// Factor in (0, 1] that tightens the threshold when that is needed to solve every row, or to
    /// decide whether a singular system is consistent.
    threshold_factor: f64,
    /// Best-effort factor on the residual threshold that makes the first solution of a live system
    /// more accurate than its tolerance requires; see [`ColdSolve::tighten_for_updates`].
    target_factor: f64,
    /// Whether the search for a null space is disabled: the working matrix is known to be
    /// nonsingular, or its pins are final.
    assumes_nonsingular: bool,
    /// Per-row limits at or below which a residual is masked to 0, so that the method works only on
    /// unsolved rows. Empty if no rows are masked.
    row_limits: Vec<f64>,
    /// The residual norm at which the iteration on the remaining rows stops, while rows that are
    /// already solved are masked out of the residual.
    active_rows_threshold: f64,
    /// The caller's initial guess, if it was replaced by zero.
    replaced_guess: Option<Vec<f64>>,
    checkpoint: Option<Checkpoint>,
    /// An estimate of `‖A⁻¹‖` from the factorization that checked an iterative solve; 0 without
    /// one.
    inverse_norm: f64,
    /// The error bound, accuracy warning and undetermined components of the final `x`, cached on
    /// first use.
    accuracy: Option<Accuracy>,
    outcome: Option<Outcome>,
    cancel: CancelToken,
}

impl ColdSolve {
    /// Validates the options and the initial guess, and selects a method. At most O(nnz); the
    /// expensive setup runs in the first step.
    ///
    /// # Errors
    /// Returns a [`MethodError`] if an option or the guess is invalid, or if the requested method
    /// cannot work on this system.
    pub fn new(
        system: LinearSystem,
        analysis: Analysis,
        initial_guess: Option<Vec<f64>>,
        options: Options,
    ) -> Result<Self, MethodError> {
        Self::with_scaling(Scaling::for_system, system, analysis, initial_guess, options)
    }

    /// Like [`new`](Self::new), but never scales the system, so that it can be handed over to a
    /// live solve.
    ///
    /// # Errors
    /// See [`new`](Self::new).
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
        let candidate = candidates.pop_front().expect("the candidate list is never empty");
        let choice = MethodChoice::new(candidate, candidates, options);
        let x = initial_guess.unwrap_or_else(|| huge_pages::zeros(working.system.order()));
        let scaling = scaling(working.system.rows(), working.system.rhs());
        Ok(Self::from_parts(working, scaling, (choice.new_method(), choice), x))
    }

    /// Starts a new solve from zero with the same matrix, a new finite `b` of length n and a new
    /// tolerance. Reuses the factorization or preconditioner, and the null space if one was found.
    /// O(nnz).
    pub fn with_rhs(self, rhs: Vec<f64>, tolerance: f64) -> Self {
        let (matrix, _) = self.system.into_parts();
        let original = LinearSystem::new(matrix, rhs)
            .expect("the matrix and the new right-hand side were already validated");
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

    /// Creates a new instance of the selected solution method, without its preconditioner or
    /// factors. A direct solver is notified if the matrix is known to be nonsingular.
    fn fresh_method(&self) -> Method {
        let mut method = self.choice.new_method();
        if self.assumes_nonsingular {
            method.assume_nonsingular();
        }
        method
    }

    /// Returns whether the solve has ended with a factorization that can be reused for another `b`.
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

    /// Advances the solve by one iteration, or by one step of building the preconditioner or
    /// factorization.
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
                    None => unreachable!("the last candidate has no flop budget"),
                }
            }
        }
    }

    /// Prepares for a solve's first step: starts stall detection and, for an iterative method,
    /// moves `A` and `b` to huge pages.
    fn begin(&mut self) {
        if !self.choice.is_direct() {
            self.move_to_huge_pages();
        }
        self.reset_stall_detector();
    }

    /// Moves `A` and `b`, which every iteration reads in full, to huge pages.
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

    /// Verifies apparent convergence against the true residual. Returns `None` if the method should
    /// continue.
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

    /// Returns whether the next step checks convergence instead of iterating. Even if the initial
    /// guess solves the system, a direct solver must first factorize to find out whether the
    /// solution is unique.
    fn appears_converged(&self) -> bool {
        let needs_rank_check = matches!(&self.method, Method::Direct(direct) if !direct.has_refined())
            && !self.assumes_nonsingular;
        self.iterate.norm <= self.threshold() && !self.method.is_refining() && !needs_rank_check
    }

    /// Brings `x` up to date if the method (GMRES) has deferred forming it, and replaces a residual
    /// tracked by recurrence with the true `b − A x`.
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
        // A direct solver applies its own stopping criteria.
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

    /// Returns whether a method that is guaranteed to converge should continue: it is above the
    /// rounding floor, and its best residual still improves, however slowly.
    fn is_slow_but_converging(&self, reason: &StopReason) -> bool {
        hybrid::is_convergence_guaranteed(
            &self.analysis,
            &self.choice.candidate,
            &self.choice.options,
        ) && !self.monitor.stall_detector.as_ref().is_some_and(StallDetector::is_stuck)
            && self.iterate.norm.is_finite()
            && self.precision_limit(reason).is_none()
    }

    /// Returns whether a row of the original `A` and its entry of `b` still match the checksum
    /// taken when the solve started. A mismatch means memory corruption.
    fn is_row_intact(&self, row: usize, rows: Rows<'_>, rhs: f64) -> bool {
        self.digests[row] == RowDigest::new(rows.entries(row), rhs)
    }

    /// Borrows the problem, in the internal scale, together with the mutable method and iterate.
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

    /// Returns the effective residual norm threshold in the internal scale. While rows are masked,
    /// it is the threshold for the unsolved rows. Otherwise it includes any tightening, unless the
    /// system is scaled.
    fn threshold(&self) -> f64 {
        match &self.scaled {
            _ if !self.row_limits.is_empty() => self.active_rows_threshold,
            None => self.target_factor * self.threshold_factor * self.residual_threshold(),
            Some(scaled) => self.choice.options.tolerance * kernel::norm2(&scaled.rhs),
        }
    }

    /// Returns the predicted matrix entries touched and flops of the solve's next
    /// [`step`](Self::step). This also serves as the work done by a step that ends a method.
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

    /// Returns `‖b‖₂`.
    pub fn rhs_norm(&self) -> f64 {
        self.rhs_norm
    }

    /// Returns the largest residual norm accepted for a solution: `tolerance · ‖b‖₂`, or the
    /// attained norm if the solve converged at the rounding floor.
    pub fn residual_threshold(&self) -> f64 {
        (self.choice.options.tolerance * self.rhs_norm).max(self.attained_norm)
    }

    /// Returns the number of iterations so far, summed over all methods.
    pub fn iteration(&self) -> u64 {
        self.iteration
    }

    /// Returns the current method and preconditioner, with the reasons for choosing them.
    pub fn selection(&self) -> &Selection {
        &self.choice.selection
    }

    pub fn options(&self) -> &Options {
        &self.choice.options
    }

    /// Multiplies the convergence threshold by `update_tolerance`, as far as rounding allows, for
    /// the first solution of a live system. In time stepping, the error of that solution carries
    /// into every later state and would dominate small increments.
    ///
    /// This is best effort: `tolerance` alone decides the outcome. Call it before the first step.
    pub fn tighten_for_updates(&mut self) {
        let Options { tolerance, update_tolerance, .. } = self.choice.options;
        if update_tolerance > 0.0 {
            self.target_factor =
                update_tolerance.max(convergence::ROW_ROUNDING / tolerance).min(1.0);
        }
    }

    /// Lowers the memory limit to at most `max_bytes`. Call it before the first step.
    pub fn limit_memory(&mut self, max_bytes: u64) {
        self.choice.limit_memory(max_bytes);
        self.method = self.fresh_method();
    }

    /// Returns the token that cancels this solve's factorization, as passed to
    /// [`set_cancel_token`](Self::set_cancel_token).
    pub(crate) fn cancel_token(&self) -> CancelToken {
        self.cancel.clone()
    }

    /// Sets the token that cancels a running factorization. A cancelled step is reported as a setup
    /// step, and the next step starts that setup again.
    pub fn set_cancel_token(&mut self, cancel: CancelToken) {
        self.cancel = cancel;
    }

    /// Returns whether the method has finished its setup, such as building a preconditioner or
    /// factorization.
    pub fn is_ready(&self) -> bool {
        self.method.is_ready()
    }

    /// Returns whether the system needs more than a plain solve: it is singular, its rows are too
    /// badly scaled for a single threshold, or the tolerance is unattainable in double precision.
    pub fn needs_special_handling(&self) -> bool {
        let is_singular = self.pinned.is_some() || !self.undetermined.is_empty();
        is_singular || self.has_uneven_rows() || self.attained_norm > 0.0
    }

    /// Returns whether the solve converged or why it stopped, or `None` while it is running.
    pub fn outcome(&self) -> Option<&Outcome> {
        self.outcome.as_ref()
    }

    /// Returns the predicted memory that the next [`step`](Self::step) needs in addition to
    /// [`memory_bytes`](Self::memory_bytes), for example to build a factorization or a multigrid
    /// hierarchy.
    pub fn next_step_bytes(&self) -> u64 {
        if self.outcome.is_some() || self.is_awaiting_setup() {
            return 0;
        }
        let is_checking_pins = self.pinned.is_some() && self.appears_converged();
        let pins = if is_checking_pins { self.tentative_pins() } else { vec![] };
        self.method.next_step_bytes(&self.problem()) + self.pin_check_bytes(&pins)
    }

    /// Returns the bytes used by the system, the iterates, and the method's vectors and factors.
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
