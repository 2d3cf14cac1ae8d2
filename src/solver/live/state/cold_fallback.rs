//! The fallback to a cold solve, for systems that the incremental strategies cannot handle:
//! singular systems, badly scaled rows, and anything that they fail to settle. A live session then
//! reports the same diagnosis as a new session would.
//!
//! The cold solve works on a copy and starts from zero, so a meaningless earlier `x` leaves no
//! trace. Updates that arrive meanwhile wait for the next cold solve, which reuses the
//! factorization if only `b` has changed.
//!
//! The same machinery resolves updates near the rounding floor when no factorization is in use. A
//! correction solve computes `r = b − A x` in twice the working precision, solves `A d = r`, and
//! rounds `x + d` once.

use super::LiveState;
use super::norm_estimate::InverseNormEstimate;
use crate::analysis::Analysis;
use crate::cold::ColdSolve;
use crate::live::report::Settlement;
use crate::sparse::kernel;
use crate::sparse::system::LinearSystem;
use crate::types::accuracy::{Accuracy, BoundKind, ErrorBound};
use crate::types::cancel::CancelToken;
use crate::types::options::Options;
use crate::types::outcome::{MethodError, Outcome, Preparation, Step, StopReason, Work};
use crate::types::undetermined::Undetermined;

/// The lowest and highest relative tolerance for solving `A d = r` for a correction of `x`. Below
/// the lowest, the correction has a rounding floor of its own.
const CORRECTION_TOLERANCES: (f64, f64) = (1e-12, 1e-2);

/// Maximum number of correction solves for one version. Each gains up to 12 digits, and the values
/// of a live system span up to 60 orders of magnitude.
const MAX_CORRECTIONS: u32 = 8;

/// The fallback that solves a live system from scratch when the incremental strategies cannot, for
/// example if `A` is singular. Holds the running solve and the latest result.
#[derive(Debug, Default)]
pub(super) struct ColdFallback {
    /// Whether only a cold solve may declare the system settled.
    is_required: bool,
    running: Option<RunningSolve>,
    /// A finished solve with a factorization or preconditioner of the current matrix.
    reusable: Option<Box<ColdSolve>>,
    /// The version of the system at which `A` last changed. A factorization from an earlier version
    /// cannot be reused.
    matrix_version: u64,
    result: Option<ColdResult>,
    /// The last version of the system for which `x` was refined by solving `A d = r`, and the
    /// number of such solves for it.
    corrections: (u64, u32),
}

/// A fallback solve from scratch that is in progress, with the version of the system that it solves
/// and whether it computes `x` or a correction.
#[derive(Debug)]
struct RunningSolve {
    solve: Box<ColdSolve>,
    version: u64,
    target: SolveTarget,
}

/// Whether a fallback solve from scratch computes `x` itself, or a correction `d` from `A d = r` to
/// add to `x`.
#[derive(Debug, Clone, Copy)]
enum SolveTarget {
    Solution,
    /// The solve computes `d` from `A d = r`, to be added to `x`. `residual_threshold` is the norm
    /// that the corrected residual must meet.
    Correction {
        residual_threshold: f64,
    },
}

/// What a solve from scratch found for one version of the system: whether it converged, its
/// residual threshold, and the accuracy of `x`.
#[derive(Debug)]
struct ColdResult {
    version: u64,
    is_solved: bool,
    residual_threshold: f64,
    accuracy: Accuracy,
}

/// What one step of the fallback solve from scratch did: made progress, finished a setup, solved
/// the system, stopped, or found the method unsuitable for `A`.
#[derive(Debug)]
pub enum FallbackStep {
    Advanced(Work),
    Prepared(Preparation),
    /// `x` solves the current version or an earlier one.
    Settled(Work),
    Stopped(StopReason),
    Rejected(MethodError),
}

impl LiveState {
    /// Returns whether a cold solve is running or due. It takes precedence over all strategies.
    pub fn needs_cold_solve(&self) -> bool {
        self.fallback.running.is_some() || self.next_cold_target().is_some()
    }

    /// Returns whether the solve from scratch that is due should compute `x` or a correction of it,
    /// or `None` if none is due.
    fn next_cold_target(&self) -> Option<SolveTarget> {
        let may_correct = match self.cold_result() {
            None if self.fallback.is_required => return Some(SolveTarget::Solution),
            None => !self.has_factorization() && self.tolerance.rhs_norm() > 0.0,
            Some(result) => result.is_solved,
        };
        let residual_threshold = self.residual_threshold();
        (may_correct && self.needs_refinement())
            .then_some(SolveTarget::Correction { residual_threshold })
    }

    /// Requests a cold solve of the current version. Returns `false` if this version has already
    /// had one.
    pub fn request_cold_solve(&mut self) -> bool {
        let is_new = self.cold_result().is_none();
        self.fallback.is_required |= is_new;
        is_new
    }

    /// Returns the predicted work of the next piece of the cold solve, and whether that piece is a
    /// setup.
    pub fn next_cold_work(&self) -> (Work, bool) {
        match &self.fallback.running {
            Some(RunningSolve { solve, .. }) => (solve.next_step_work(), !solve.is_ready()),
            None => (self.copy_work(), false),
        }
    }

    /// Returns the work of copying and analyzing the system.
    fn copy_work(&self) -> Work {
        let nonzeros = 8 * self.system.matrix().nonzeros() as u64 + self.system.order() as u64;
        Work { nonzeros, flops: nonzeros }
    }

    /// Predicts the additional bytes that the next piece of the cold solve needs.
    pub(super) fn next_cold_bytes(&self) -> u64 {
        match (&self.fallback.running, &self.fallback.reusable) {
            (Some(RunningSolve { solve, .. }), _) => solve.next_step_bytes(),
            (None, Some(_)) => 0,
            (None, None) => self.system.snapshot_bytes(),
        }
    }

    /// Does the next piece of the cold solve: the copy, a setup, or about `max_entries` entries'
    /// worth of iterations.
    pub fn advance_cold_solve(&mut self, max_entries: u64) -> FallbackStep {
        let Some(mut running) = self.fallback.running.take() else {
            return self.begin_cold_solve();
        };
        let mut work = Work::default();
        while work.nonzeros <= max_entries {
            match running.solve.step() {
                Step::Prepared(preparation) => {
                    self.fallback.running = Some(running);
                    return FallbackStep::Prepared(preparation);
                }
                Step::Iterated(progress) => work += progress.work,
                // A setup may follow, and it must be a separate piece of work.
                Step::Switched(_) => break,
                Step::Finished(outcome) => {
                    let RunningSolve { solve, version, target } = running;
                    return match target {
                        SolveTarget::Solution => self.apply_solution(solve, version, outcome, work),
                        SolveTarget::Correction { residual_threshold } => self.apply_correction(
                            solve,
                            (version, residual_threshold),
                            outcome,
                            work,
                        ),
                    };
                }
            }
        }
        self.fallback.running = Some(running);
        FallbackStep::Advanced(work)
    }

    fn begin_cold_solve(&mut self) -> FallbackStep {
        let work = self.copy_work();
        let target = self.next_cold_target().unwrap_or(SolveTarget::Solution);
        let (rhs, tolerance) = match target {
            SolveTarget::Solution => (self.system.rhs().to_vec(), self.options().tolerance),
            SolveTarget::Correction { .. } => {
                // The correction is relative to the current `x`, which a warm run must not replace.
                self.warm.abandon();
                let residual = self.system.accurate_residual(&self.copy_x());
                let target_norm =
                    self.update_tolerance.limit().min(0.5 * self.tolerance.target_norm());
                let (min, max) = CORRECTION_TOLERANCES;
                let tolerance = (target_norm / kernel::norm2(&residual)).max(min).min(max);
                (residual, tolerance)
            }
        };
        if rhs.iter().any(|it| !it.is_finite()) {
            self.request_cold_solve();
            self.update_tolerance.is_refined = true;
            return FallbackStep::Advanced(work);
        }
        match self.new_cold_solve(rhs, tolerance) {
            Ok(mut solve) => {
                solve.set_cancel_token(self.cancel.clone());
                let solve = Box::new(solve);
                self.fallback.running = Some(RunningSolve { solve, version: self.version, target });
                FallbackStep::Advanced(work)
            }
            // `b = 0` is solved by `x = 0`, whatever the method.
            Err(_) if self.solve_if_rhs_is_zero() => {
                let result = ColdResult { is_solved: true, ..ColdResult::unsolved(self.version) };
                self.fallback.result = Some(result);
                self.update_tolerance.is_refined = true;
                FallbackStep::Settled(work)
            }
            Err(error) => {
                self.fallback.result = Some(ColdResult::unsolved(self.version));
                FallbackStep::Rejected(error)
            }
        }
    }

    /// Creates a solve for the current matrix and a finite right-hand side.
    fn new_cold_solve(&mut self, rhs: Vec<f64>, tolerance: f64) -> Result<ColdSolve, MethodError> {
        if let Some(solve) = self.fallback.reusable.take() {
            return Ok(solve.with_rhs(rhs, tolerance));
        }
        let system = LinearSystem::new(self.system.matrix().to_matrix(), rhs)
            .expect("values are validated before they are stored");
        let analysis = Analysis::new(&system);
        ColdSolve::new(system, analysis, None, Options { tolerance, ..self.options().clone() })
    }

    /// Adds a correction to `x`. Unless a cold solve has already accepted this version, the result
    /// must meet the ordinary thresholds, or a cold solve follows.
    fn apply_correction(
        &mut self,
        mut solve: Box<ColdSolve>,
        (version, residual_threshold): (u64, f64),
        outcome: Outcome,
        work: Work,
    ) -> FallbackStep {
        let is_current = version == self.version;
        let has_cold_result = self.fallback.result.as_ref().is_some_and(|it| it.version == version);
        let is_usable = match &outcome {
            Outcome::Converged { .. } => has_cold_result || solve.undetermined().is_empty(),
            // The remaining residual is the imbalance of a singular system, which was found to be
            // within the tolerance.
            Outcome::Stopped(StopReason::Inconsistent { .. }) => has_cold_result,
            Outcome::Stopped(_) => false,
        };
        let mut x = self.copy_x();
        kernel::add_scaled(&mut x, 1.0, solve.solution());
        if !(is_usable && self.system.replace_x(&x).is_ok()) {
            return self.reject_correction(outcome, has_cold_result && is_current, work);
        }
        if let Some(result) = self.fallback.result.as_mut().filter(|_| has_cold_result) {
            result.tighten(solve.error_bound(), kernel::max_abs(&x));
        }
        // One correction gains at most 12 digits. Another follows if this one started above the
        // rounding floor and was effective.
        let (before, after) = (solve.rhs_norm(), solve.true_residual_norm());
        let (last, count) = self.fallback.corrections;
        self.fallback.corrections = (version, if last == version { count + 1 } else { 1 });
        let needs_more = self.fallback.corrections.1 < MAX_CORRECTIONS
            && before > self.worst_case_floor()
            && self.update_tolerance.limit() < after
            && after < 1e-3 * before;
        self.update_tolerance.is_refined = is_current && !needs_more;
        self.norm_estimate.observe(solve.inverse_norm_estimate());
        self.record_norm(self.system.residual_norm());
        let residual_norm = after + self.worst_case_floor();
        let is_solved = !needs_more && (residual_norm <= residual_threshold || has_cold_result);
        self.last_settlement = is_solved.then(|| Settlement {
            version,
            residual_norm,
            residual_threshold: residual_threshold.max(residual_norm),
        });
        if self.update_tolerance.is_refined && !self.is_settled() {
            self.last_settlement = None;
            self.request_cold_solve();
        }
        self.fallback.reusable = Some(solve).filter(|_| version >= self.fallback.matrix_version);
        FallbackStep::Settled(work)
    }

    /// Handles a failure to compute a correction of `x`: requests a solve from scratch, accepts `x`
    /// as limited by rounding, or stops. `is_last` is true if the current version has already been
    /// solved from scratch.
    fn reject_correction(&mut self, outcome: Outcome, is_last: bool, work: Work) -> FallbackStep {
        match outcome {
            _ if !is_last => {
                self.request_cold_solve();
                FallbackStep::Advanced(work)
            }
            // Rounding prevents any improvement on the cold solution.
            Outcome::Converged { .. }
            | Outcome::Stopped(StopReason::PrecisionLimit { .. } | StopReason::Singular { .. }) => {
                self.update_tolerance.is_refined = true;
                FallbackStep::Settled(work)
            }
            Outcome::Stopped(reason) => {
                self.fallback.is_required = true;
                self.fallback.result.iter_mut().for_each(|result| result.is_solved = false);
                FallbackStep::Stopped(reason)
            }
        }
    }

    fn apply_solution(
        &mut self,
        mut solve: Box<ColdSolve>,
        version: u64,
        outcome: Outcome,
        work: Work,
    ) -> FallbackStep {
        let is_solved = matches!(outcome, Outcome::Converged { .. });
        self.warm.abandon();
        self.system.replace_x(solve.solution()).expect("a cold solve ends with a finite x");
        let result = ColdResult::from_solve(&mut solve, version, is_solved);
        // Estimates from earlier matrices must not make this one look ill-conditioned.
        self.norm_estimate = InverseNormEstimate::new(solve.inverse_norm_estimate());
        self.rebuild_row_stats();
        self.record_norm(self.system.residual_norm());
        self.relaxation_failed = false;
        let is_resolved = solve.has_factorization()
            || !self.is_near_floor() && self.residual_max_bound <= self.update_tolerance.limit();
        self.update_tolerance.is_refined = version == self.version && is_resolved;
        self.last_settlement =
            (is_solved && (is_resolved || version < self.version)).then(|| Settlement {
                version,
                residual_norm: solve.true_residual_norm(),
                residual_threshold: solve.residual_threshold(),
            });
        // The matrix may have changed during the solve.
        let is_same_matrix = version >= self.fallback.matrix_version;
        let needs_special_handling = if is_same_matrix {
            solve.needs_special_handling()
        } else {
            self.needs_special_handling()
        };
        self.fallback.is_required =
            !is_solved || needs_special_handling || self.is_ill_conditioned();
        self.fallback.result = Some(result);
        let is_useful = self.fallback.is_required && is_same_matrix;
        let is_reusable = is_solved || solve.has_factorization();
        self.fallback.reusable = Some(solve).filter(|_| is_useful && is_reusable);
        match outcome {
            Outcome::Converged { .. } => FallbackStep::Settled(work),
            Outcome::Stopped(reason) => FallbackStep::Stopped(reason),
        }
    }

    /// Returns the result of the cold solve of the current version, if there was one.
    fn cold_result(&self) -> Option<&ColdResult> {
        self.fallback.result.as_ref().filter(|cold_result| cold_result.version == self.version)
    }

    pub(super) fn has_cold_result(&self) -> bool {
        self.cold_result().is_some()
    }

    /// Returns whether only a cold solve may declare the system settled.
    pub(super) fn requires_cold_result(&self) -> bool {
        self.fallback.is_required
    }

    /// Returns whether the system is solved, or `None` if no cold solve decides that. A cold
    /// solve's verdict is final for its version.
    pub(super) fn is_settled_by_cold_solve(&self) -> Option<bool> {
        let result = self.cold_result().map(|result| result.is_solved);
        result.or(self.fallback.is_required.then_some(false))
    }

    /// Returns the residual norm threshold of the cold solve of the current version, if there was
    /// one. It is raised to the measured norm if that solve converged.
    pub(super) fn cold_threshold(&self) -> Option<f64> {
        // The live system measures in working precision, which adds its own rounding errors.
        let measured = |it: &ColdResult| {
            if it.is_solved && self.system.is_fresh() { self.residual_norm_bound } else { 0.0 }
        };
        self.cold_result().map(|result| result.residual_threshold.max(measured(result)))
    }

    pub(super) fn required_cold_bound(&self) -> Option<ErrorBound> {
        self.cold_result()
            .filter(|_| self.fallback.is_required)
            .map(|result| result.accuracy.error_bound)
    }

    /// Returns the error bound from a converged cold solve of the current version. It is valid
    /// while `x` is that solve's solution.
    pub(super) fn converged_cold_bound(&self) -> Option<ErrorBound> {
        let result = self.cold_result().filter(|result| result.is_solved)?;
        Some(result.accuracy.error_bound).filter(|bound| bound.kind != BoundKind::None)
    }

    /// Returns the error bound of `x`, with any accuracy warning and the diagnosis from a cold
    /// solve of the current version.
    pub fn accuracy(&mut self) -> Accuracy {
        let error_bound = self.error_bound();
        let cold_accuracy = self.cold_result().map(|result| result.accuracy.clone());
        match (error_bound.kind, cold_accuracy) {
            (BoundKind::None, Some(accuracy)) => accuracy,
            (_, Some(accuracy)) => Accuracy { error_bound, ..accuracy },
            (BoundKind::None, None) => Accuracy::from_bound(error_bound),
            (_, None) => {
                let error = error_bound.relative.unwrap_or(f64::INFINITY);
                let accuracy_warning = Accuracy::accuracy_warning(error, 0.0).map(str::to_owned);
                Accuracy { accuracy_warning, ..Accuracy::from_bound(error_bound) }
            }
        }
    }

    /// Returns the parts of `x` that a singular `A` does not determine, if a cold solve of the
    /// current version found any.
    pub fn undetermined(&self) -> &[Undetermined] {
        self.cold_result().map_or(&[], |result| &result.accuracy.undetermined)
    }
}

impl ColdResult {
    fn from_solve(solve: &mut ColdSolve, version: u64, is_solved: bool) -> Self {
        let (accuracy, residual_threshold) = (solve.accuracy(), solve.residual_threshold());
        Self { version, is_solved, residual_threshold, accuracy }
    }

    /// Tightens the error bound after a correction of `x`. `size` is the new `‖x‖∞`. The error of
    /// `x` is that of the correction plus one rounding.
    fn tighten(&mut self, correction_bound: ErrorBound, size: f64) {
        let absolute = correction_bound.absolute + f64::EPSILON * size;
        let Accuracy { error_bound, accuracy_warning, .. } = &mut self.accuracy;
        if absolute < error_bound.absolute {
            let was_tight = error_bound.is_tight();
            *error_bound = ErrorBound::new(correction_bound.kind, absolute, size);
            // If the bound was already tight, the warning is about the conditioning of the matrix
            // and still applies.
            accuracy_warning.take_if(|_| !was_tight && error_bound.is_tight());
        }
    }

    fn unsolved(version: u64) -> Self {
        let accuracy = Accuracy::from_bound(ErrorBound::NONE);
        Self { version, is_solved: false, residual_threshold: 0.0, accuracy }
    }
}

impl ColdFallback {
    /// Creates the state from the initial cold solve, whose system is numbered 0 until
    /// [`set_initial_version`](Self::set_initial_version) is called.
    pub fn after_solve(solve: &mut ColdSolve) -> Self {
        let Some(outcome) = solve.outcome().cloned() else {
            // Only a cold solve tests each component against its own part of `x`.
            let has_components = solve.analysis().components.count > 1;
            let is_required = has_components || solve.needs_special_handling();
            return Self { is_required, ..Self::default() };
        };
        let is_solved = matches!(outcome, Outcome::Converged { .. });
        let result = ColdResult::from_solve(solve, 0, is_solved);
        let is_required = !is_solved || solve.needs_special_handling();
        Self { is_required, result: Some(result), ..Self::default() }
    }

    /// Labels the initial matrix and the result of the initial solve with the system version
    /// `version` instead of 0.
    pub fn set_initial_version(&mut self, version: u64) {
        self.matrix_version = version;
        self.result.iter_mut().for_each(|result| result.version = version);
    }

    /// Records that `version` changed the matrix, which invalidates the reusable solve.
    pub fn matrix_changed(&mut self, version: u64) {
        (self.reusable, self.matrix_version) = (None, version);
    }

    /// Discards the fallback solve from scratch that is in progress, the finished one saved for its
    /// factorization, and the latest result.
    pub fn clear(&mut self) {
        (self.running, self.reusable, self.result) = (None, None, None);
    }

    /// Carries the result of the previous version over to `version`, which must be an identical
    /// system.
    pub fn carry_result_to(&mut self, version: u64) {
        if let Some(result) = self.result.as_mut().filter(|it| it.version + 1 == version) {
            result.version = version;
        }
    }

    pub fn set_cancel_token(&mut self, token: &CancelToken) {
        self.running.iter_mut().for_each(|running| running.solve.set_cancel_token(token.clone()));
    }

    pub fn release_workspace(&mut self) {
        (self.running, self.reusable) = (None, None);
    }

    pub fn memory_bytes(&self) -> u64 {
        let running = self.running.iter().map(|running| &running.solve);
        running.chain(&self.reusable).map(|solve| solve.memory_bytes()).sum()
    }
}
