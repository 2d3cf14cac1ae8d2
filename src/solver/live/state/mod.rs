//! The state of a live system: takes over a cold solve and keeps the system solved under updates.
//!
//! It holds the strategies, which share `(x, r)`, and determines what can be reported: whether the
//! system is settled, its residual and its error bound. The planner decides which strategy runs and
//! for how long.

mod background;
mod bulk;
mod cold_fallback;
mod cost_estimates;
pub(crate) mod entry_query;
mod norm_estimate;
mod recovery;
mod row_stats;
mod setup;
mod tracked_state;
mod update_tolerance;
mod watchdog;

use crate::analysis::Analysis;
use crate::bounds::SearchLimits;
use crate::cold::{ColdSolve, MAX_SUSPECT_VERIFIED_ORDER, Selection};
use crate::live::factor_update::{FactorUpdate, FactorUpdateGoal};
use crate::live::proof::ProofState;
use crate::live::relax;
use crate::live::report::{
    LiveStartError, Settlement, SetupKind, Strategy, StrategyError, WorkEnd, WorkReport,
};
use crate::live::state::cold_fallback::ColdFallback;
use crate::live::state::cost_estimates::ResidualSample;
use crate::live::state::norm_estimate::InverseNormEstimate;
use crate::live::state::row_stats::RowStats;
use crate::live::system::matrix::MAX_ENTRIES;
use crate::live::system::{AppliedUpdate, LiveSystem, LiveSystemError};
use crate::live::tolerance::Tolerance;
use crate::live::warm::matrix_class::ClassTracker;
use crate::live::warm::run::RunOutcome;
use crate::live::warm::{WarmGoal, WarmMethod};
use crate::types::accuracy::{BoundKind, ErrorBound};
use crate::types::cancel::CancelToken;
use crate::types::options::{MethodName, Options};
use crate::types::outcome::Work;
use crate::types::update::{EditError, Update, UpdateError};
pub use cold_fallback::FallbackStep;
pub use entry_query::LiveEntrySolver;

use crate::live::system::change_log::ChangeLog;
use setup::PendingSetup;
pub use setup::{SetupJob, SetupResult};
pub use tracked_state::TrackedBounds;

use update_tolerance::UpdateTolerance;
use watchdog::Watchdog;

/// A matrix may grow to `MAX_GROWTH_FACTOR` times its initial entries, plus `MAX_GROWTH_PER_ROW`
/// per row.
const MAX_GROWTH_FACTOR: usize = 4;
const MAX_GROWTH_PER_ROW: usize = 64;

/// Bytes per matrix entry, including its overlay slot. Used to keep growth within the memory limit.
const ENTRY_BYTES: u64 = 84;

/// The fraction of the residual norm threshold that iterative methods aim for when relaxation is
/// available. It is below `TARGET_FRACTION`, which applies otherwise, so that few rows stay active
/// for relaxation to process.
const TARGET_FRACTION_WITH_RELAXATION: f64 = 0.2;
const TARGET_FRACTION: f64 = 0.5;

/// The relative diagonal dominance at which factorization stops being competitive.
const STRONG_DOMINANCE_GAP: f64 = 0.02;

/// The work limit of a search for a scaling vector, in matrix-vector products.
const MAX_SEARCH_PRODUCTS: u64 = 4_000;

/// A live system with all the state that keeps it solved.
///
/// Memory: the [`LiveSystem`], the method's preconditioner or factor, 24 bytes per row during an
/// iterative run, and 18 bytes per row for a scaling vector.
#[derive(Debug)]
pub struct LiveState {
    system: LiveSystem,
    tolerance: Tolerance,
    update_tolerance: UpdateTolerance,
    watchdog: Watchdog,
    class_tracker: ClassTracker,
    proof: ProofState,
    /// The running estimate of `‖A⁻¹‖`, which turns the residual into an estimated error bound when
    /// no bound is proven.
    norm_estimate: InverseNormEstimate,
    warm: WarmMethod,
    /// The strategy that keeps a factorization of `A` current under updates. `None` if a
    /// factorization is not allowed or not worth trying.
    factor_update: Option<FactorUpdate>,
    /// The initial version plus the number of updates applied.
    version: u64,
    /// An upper bound on `‖b − A x‖₂`. Infinite if unknown.
    residual_norm_bound: f64,
    /// An upper bound on `‖b − A x‖∞`.
    residual_max_bound: f64,
    rows: RowStats,
    /// The number of residual measurements when the row threshold last changed.
    measurements_at_threshold: u64,
    /// An earlier version that `x` is known to solve. Cleared or replaced when `x` changes.
    last_settlement: Option<Settlement>,
    /// The number of iterative runs whose result replaced `x`.
    completed_runs: u64,
    /// Estimates of the residual norm and of the cost of relaxation, cached while an iterative run
    /// leaves the residual unchanged.
    cached_sample: Option<ResidualSample>,
    /// Whether relaxation has failed. It is then unavailable until the next update.
    relaxation_failed: bool,
    /// Whether the requested method was accepted because `A` was proven to be an H-matrix.
    relies_on_dominance: bool,
    pending: Option<PendingSetup>,
    fallback: ColdFallback,
    cancel: CancelToken,
}

impl LiveState {
    /// Checks whether [`from_cold`](Self::from_cold) would accept this solve.
    ///
    /// # Errors
    /// See [`LiveStartError`].
    pub fn check_supported(cold: &ColdSolve) -> Result<(), LiveStartError> {
        let max_entries = MAX_ENTRIES;
        match () {
            () if !cold.is_unscaled() => Err(LiveStartError::Magnitude),
            () if cold.system().nonzeros() > max_entries => {
                Err(EditError::TooManyEntries { max_entries }.into())
            }
            () => Ok(()),
        }
    }

    /// Takes over a cold solve in any state: its system, `x`, options, and method with its setup.
    /// O(nnz + n).
    ///
    /// # Errors
    /// See [`LiveStartError`]. Call [`check_supported`](Self::check_supported) first to avoid
    /// losing the solve.
    pub fn from_cold(mut cold: ColdSolve) -> Result<Self, LiveStartError> {
        Self::check_supported(&cold)?;
        let fallback = ColdFallback::after_solve(&mut cold);
        let norm_estimate = InverseNormEstimate::new(cold.inverse_norm_estimate());
        let handover = cold.into_handover();
        let (cancel, is_setup_pending) = (handover.cancel.clone(), handover.is_awaiting_setup);
        let (warm, parts) = WarmMethod::from_handover(handover);
        let (linear_system, options) = (parts.system, warm.options());
        let tolerance = Tolerance::new(options.tolerance, linear_system.rhs());
        let limits = SearchLimits {
            max_entries: MAX_SEARCH_PRODUCTS
                * linear_system.nonzeros().max(linear_system.order()) as u64,
            max_memory_bytes: options.max_memory_bytes,
        };
        let proof = ProofState::new(&parts.analysis, linear_system.rows(), limits);
        let update_tolerance =
            UpdateTolerance::new(options.update_tolerance, &parts.analysis, linear_system.rows());
        let max_entries = growth_limit(linear_system.nonzeros(), linear_system.order(), options);
        let threshold = tolerance.row_threshold();
        let system = LiveSystem::new(linear_system, &parts.x, threshold, max_entries)
            .map_err(to_start_error)?;
        let is_stationary =
            matches!(warm.options().method, MethodName::Jacobi | MethodName::GaussSeidel);
        let relies_on_dominance = is_stationary && parts.analysis.h_matrix.is_some();
        // The cold solve may have detached a setup that is still running.
        let pending = is_setup_pending.then(|| PendingSetup {
            strategy: Strategy::Iteration,
            kind: SetupKind::Method,
            version: 0,
            change_log: ChangeLog::default(),
        });
        let factor_update = allows_factor_update(warm.options().method)
            && (warm.is_direct() || dominance_gap(&parts.analysis) < STRONG_DOMINANCE_GAP);
        let factor_update = factor_update.then(|| {
            FactorUpdate::new(warm.options().max_memory_bytes, system.matrix().nonzeros())
        });
        let mut state = Self {
            residual_norm_bound: f64::INFINITY,
            residual_max_bound: f64::INFINITY,
            rows: RowStats::new(system.matrix()),
            measurements_at_threshold: 0,
            class_tracker: ClassTracker::new(&parts.analysis),
            update_tolerance,
            watchdog: Watchdog::new(f64::INFINITY),
            system,
            tolerance,
            proof,
            norm_estimate,
            warm,
            factor_update,
            version: 0,
            last_settlement: None,
            completed_runs: 0,
            cached_sample: None,
            relaxation_failed: false,
            relies_on_dominance,
            pending,
            fallback,
            cancel,
        };
        state.record_norm(state.system.residual_norm());
        state.solve_if_rhs_is_zero();
        Ok(state)
    }

    /// Applies an update atomically, and adjusts the residual, thresholds and bounds. O(1) per edit
    /// (see [`LiveSystem::apply`]).
    ///
    /// # Errors
    /// Returns the errors of the invalid edits. Nothing is changed in that case.
    pub fn apply(&mut self, update: &Update) -> Result<AppliedUpdate, Vec<UpdateError>> {
        let last_settlement = self.settlement();
        let applied = self.system.apply(update)?;
        if let Some(PendingSetup { change_log, .. }) = &mut self.pending {
            applied.rhs.iter().for_each(|change| change_log.rhs_changed(change));
            applied.entries.iter().for_each(|change| change_log.entry_changed(change));
        }
        self.record_update(&applied, last_settlement.is_some_and(|it| it.version == self.version));
        self.last_settlement = last_settlement;
        self.cached_sample = None;
        self.version += 1;
        let is_noop = applied.rhs.iter().all(|it| it.old == it.new)
            && applied.entries.iter().all(|it| it.old == it.new);
        if is_noop {
            self.fallback.carry_result_to(self.version);
        }
        for change in &applied.rhs {
            self.tolerance.rhs_changed(change.old, change.new);
            self.factor_update
                .iter_mut()
                .for_each(|factor_update| factor_update.rhs_changed(change));
            self.widen_bounds((change.new - change.old).abs());
        }
        for change in &applied.entries {
            self.class_tracker.entry_changed(self.system.matrix(), change);
            self.proof.entry_changed(change);
            self.norm_estimate.entries_changed(1, (change.new - change.old).abs());
            self.warm.entry_changed(change);
            self.factor_update
                .iter_mut()
                .for_each(|factor_update| factor_update.entry_changed(change));
            self.widen_bounds((change.new - change.old).abs() * self.system.x(change.col).abs());
        }
        if !applied.entries.is_empty() {
            self.update_row_stats(&applied);
        }
        self.plan_for_bulk_changes(applied.entries.len(), applied.rhs.len());
        self.update_thresholds();
        if !applied.rhs.is_empty() && self.tolerance.refresh(self.system.rhs()) {
            self.apply_row_threshold();
        }
        if !(applied.rhs.is_empty() && applied.entries.is_empty()) {
            self.warm.system_changed();
            self.relaxation_failed = false;
            self.watchdog = Watchdog::new(self.residual_norm_bound);
        }
        Ok(applied)
    }

    fn widen_bounds(&mut self, amount: f64) {
        self.residual_norm_bound = (self.residual_norm_bound + amount) * (1.0 + 8.0 * f64::EPSILON);
        self.residual_max_bound = (self.residual_max_bound + amount) * (1.0 + 8.0 * f64::EPSILON);
    }

    /// Sets the version of the initial system. Call this before the first update.
    pub fn set_initial_version(&mut self, version: u64) {
        self.fallback.set_initial_version(version);
        self.version = version;
        self.pending.iter_mut().for_each(|pending| pending.version = version);
    }

    /// Returns the initial version plus the number of updates applied.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns whether `x` is known to solve the system, in norm and in every row (see
    /// [`convergence`](crate::sparse::convergence)), and to resolve every update to the update
    /// tolerance. O(1).
    pub fn is_settled(&self) -> bool {
        self.is_zero_solution() && !self.requires_cold_result()
            || self.meets_thresholds() && !self.needs_refinement()
    }

    fn meets_thresholds(&self) -> bool {
        if let Some(is_solved) = self.is_settled_by_cold_solve() {
            return is_solved;
        }
        (self.residual_norm_bound <= self.tolerance.norm_threshold()
            && self.residual_max_bound <= self.tolerance.cap())
            || (self.system.is_settled() && self.tolerance.is_met_by_rows(self.system.drift()))
    }

    /// Returns the latest version that `x` is known to solve: the current one if the system is
    /// [settled](Self::is_settled). `None` if a strategy has changed `x` since then without
    /// settling. O(1).
    pub fn settlement(&self) -> Option<Settlement> {
        if !self.is_settled() {
            return self.last_settlement;
        }
        let by_rows = match self.system.is_settled() {
            true => self.tolerance.norm_bound_from_rows(self.system.drift()),
            false => f64::INFINITY,
        };
        Some(Settlement {
            version: self.version,
            residual_norm: self.residual_norm_bound.min(by_rows),
            residual_threshold: self.residual_threshold(),
        })
    }

    /// Returns the number of [`Strategy::Iteration`] runs whose result replaced `x`.
    pub fn completed_runs(&self) -> u64 {
        self.completed_runs
    }

    fn finish_run(&mut self, outcome: &RunOutcome) {
        self.cached_sample = None;
        self.record_norm(outcome.norm);
        if outcome.is_better {
            self.last_settlement = outcome.settlement;
            self.update_tolerance.is_refined = outcome.is_refined;
            if outcome.settlement.is_some() {
                self.update_tolerance.on_run_settled();
            }
            self.completed_runs += 1;
        }
    }

    fn warm_goal(&self) -> WarmGoal {
        let threshold = self.tolerance.safe_threshold();
        let fraction =
            if self.proof.holds() { TARGET_FRACTION_WITH_RELAXATION } else { TARGET_FRACTION };
        let pending = self.pending.as_ref().map(|pending| pending.kind);
        let target = fraction * self.tolerance.target_norm();
        WarmGoal { threshold, target, version: self.version, pending }
    }

    /// Permanently frees the memory that is needed only for further solving. The system and `x` can
    /// still be read.
    pub fn release_workspace(&mut self) {
        self.factor_update = None;
        self.warm.release_workspace();
        self.fallback.release_workspace();
    }

    /// Runs `strategy` for about `max_entries` matrix entries. It does at least one step, and
    /// exceeds the limit by at most about one iteration. `(x, r)` is valid however the call ends.
    pub fn work(&mut self, strategy: Strategy, max_entries: u64) -> WorkReport {
        if self.solve_if_rhs_is_zero() || self.has_no_work(strategy) {
            return WorkReport { work: Work::default(), end: WorkEnd::Settled };
        }
        let (result, norm) = match strategy {
            Strategy::Relaxation => self.relax(max_entries),
            Strategy::FactorUpdate => self.update_factor(max_entries),
            Strategy::Iteration => self.iterate(max_entries),
        };
        match (norm, &result.end) {
            (Some(norm), _) => self.record_norm(norm),
            (None, WorkEnd::Settled) => {
                self.residual_norm_bound = self.tolerance.norm_bound_from_rows(self.system.drift());
                self.residual_max_bound = self.tolerance.row_threshold() + self.system.drift();
                // `‖x‖∞` may have decreased during the work.
                self.update_thresholds();
            }
            (None, WorkEnd::Paused | WorkEnd::Prepared(_) | WorkEnd::Failed(_)) => {}
        }
        self.check_progress(&result);
        let is_below_floor = self.update_tolerance.is_refined && !self.is_settled();
        let is_suspect = || self.is_ill_conditioned() || self.may_hide_weak_mode();
        if is_below_floor || result.end == WorkEnd::Settled && is_suspect() {
            // Only a solve from scratch can tell whether x is acceptable.
            self.request_cold_solve();
        }
        // A small norm may hide an unsolved row.
        match result.end {
            WorkEnd::Settled if !self.is_settled() => WorkReport { end: WorkEnd::Paused, ..result },
            _ => result,
        }
    }

    fn update_factor(&mut self, max_entries: u64) -> (WorkReport, Option<f64>) {
        let is_pending = self.is_pending(SetupKind::FactorUpdate);
        let goal = FactorUpdateGoal {
            threshold: self.tolerance.safe_threshold(),
            is_near_floor: self.is_near_floor(),
        };
        let Some(factor_update) = self.factor_update.as_mut().filter(|_| !is_pending) else {
            let reason = match is_pending {
                true => "the factorization is still being set up",
                false => "an iterative method was requested or is expected to be faster",
            };
            let reason = reason.to_owned();
            let end = WorkEnd::Failed(StrategyError::NoFactorUpdate { reason });
            return (WorkReport { work: Work::default(), end }, None);
        };
        self.warm.abandon();
        let was_ready = factor_update.is_ready();
        let measurements = self.system.measurements();
        let result = factor_update.work(&mut self.system, goal, max_entries, &self.cancel);
        if self.system.measurements() != measurements {
            // The strategy measures every `x` that it tries, so a new measurement means that `x`
            // may have changed.
            self.last_settlement = None;
            self.update_tolerance.is_refined = result.0.end == WorkEnd::Settled;
            if let Some(norm) = factor_update.new_inverse_norm(self.system.order()) {
                self.norm_estimate.record_probe(norm);
            }
        }
        if factor_update.is_ready() && !was_ready {
            // Avoid holding two factorizations of the same matrix.
            self.warm.release_factor();
        }
        result
    }

    fn relax(&mut self, max_entries: u64) -> (WorkReport, Option<f64>) {
        let Some(relaxation_proof) = self.proof.relaxation_proof(self.system.matrix().version())
        else {
            if self.may_search() {
                return (self.search_proof(), None);
            }
            let reason = self.proof.failure_reason();
            let end = WorkEnd::Failed(StrategyError::NoRelaxationProof { reason });
            return (WorkReport { work: Work::default(), end }, None);
        };
        self.warm.abandon();
        (self.residual_norm_bound, self.residual_max_bound) = (f64::INFINITY, f64::INFINITY);
        self.update_tolerance.is_refined = false;
        self.last_settlement = None;
        let (result, norm) =
            relax::work(&mut self.system, &relaxation_proof, &self.tolerance, max_entries);
        self.relaxation_failed = matches!(result.end, WorkEnd::Failed(_));
        if result.end == WorkEnd::Settled {
            self.warm.release_vectors();
        }
        (result, norm)
    }

    /// Returns whether a search for a scaling vector is due and none is running.
    fn may_search(&self) -> bool {
        self.proof.should_search() && !self.is_pending(SetupKind::Scaling)
    }

    fn search_proof(&mut self) -> WorkReport {
        let preparation = self.proof.search(&mut self.system, &self.cancel);
        WorkReport { work: preparation.work, end: WorkEnd::Prepared(preparation) }
    }

    fn iterate(&mut self, max_entries: u64) -> (WorkReport, Option<f64>) {
        if self.is_dominance_uncertain() {
            if self.proof.has_changed_since_search() {
                return (self.search_proof(), None);
            }
            let end = WorkEnd::Failed(self.stop_on_lost_dominance());
            return (WorkReport { work: Work::default(), end }, None);
        }
        let warm_goal = self.warm_goal();
        let (result, outcome) =
            self.warm.work(&mut self.system, &mut self.class_tracker, warm_goal, max_entries);
        outcome.iter().for_each(|outcome| self.finish_run(outcome));
        self.cache_sample();
        if result.end == WorkEnd::Settled {
            self.warm.release_vectors();
        }
        (result, outcome.map(|outcome| outcome.norm))
    }

    /// Returns whether the requested method relies on an H-matrix proof that updates have
    /// invalidated.
    fn is_dominance_uncertain(&self) -> bool {
        self.relies_on_dominance && self.system.matrix().version() > 0 && !self.proof.holds()
    }

    /// Stops the requested method because a search could not restore the H-matrix proof.
    fn stop_on_lost_dominance(&mut self) -> StrategyError {
        self.warm.abandon();
        let (method, reason) = (self.warm.options().method, self.proof.failure_reason());
        let stop = StrategyError::DominanceLost { method, reason, alternative: MethodName::Hybrid };
        self.warm.stop_with(stop.clone());
        stop
    }

    /// Sets `x = 0` if `b = 0`. Returns whether `b` is zero.
    fn solve_if_rhs_is_zero(&mut self) -> bool {
        if self.tolerance.rhs_norm() > 0.0 {
            return false;
        }
        if self.residual_norm_bound > 0.0 {
            self.warm.abandon();
            self.system.write_x(&vec![0.0; self.system.order()]);
            (self.residual_norm_bound, self.residual_max_bound) = (0.0, 0.0);
            self.last_settlement = None;
        }
        true
    }

    /// Returns whether both `b` and the residual are zero.
    fn is_zero_solution(&self) -> bool {
        self.tolerance.rhs_norm() == 0.0 && self.residual_norm_bound == 0.0
    }

    /// Recomputes `b − A x` unless nothing has changed since the last measurement, and returns its
    /// norm. At most one pass over `A`.
    pub fn measure(&mut self) -> f64 {
        if !self.system.is_fresh() {
            self.system.measure();
        }
        self.record_norm(self.system.residual_norm());
        self.residual_norm_bound
    }

    /// Estimates the work of [`measure`](Self::measure) and [`error_bound`](Self::error_bound).
    pub fn publish_work(&self) -> Work {
        let product = self.system.matrix().nonzeros() as u64;
        let measurement = if self.system.is_fresh() { 0 } else { product };
        let nonzeros = self.system.order() as u64 + measurement;
        Work { nonzeros, flops: 2 * nonzeros }
    }

    #[cfg(test)]
    pub fn row_threshold(&self) -> f64 {
        self.tolerance.row_threshold()
    }

    /// Returns `‖r‖₂` of the tracked residual. O(n).
    #[cfg(test)]
    pub fn residual_norm(&self) -> f64 {
        self.system.residual_norm()
    }

    /// Returns the residual norm at which the system is settled: `tolerance · ‖b‖₂` for the current
    /// `b`, or the threshold of a cold solve of this version if that is larger.
    pub fn residual_threshold(&self) -> f64 {
        self.tolerance.threshold().max(self.cold_threshold().unwrap_or(0.0))
    }

    /// Returns `‖b‖₂`.
    pub fn rhs_norm(&self) -> f64 {
        self.tolerance.rhs_norm()
    }

    /// Returns the best known bound on `‖x* − x‖∞`, even while the system is unsettled. O(n).
    pub fn error_bound(&mut self) -> ErrorBound {
        if let Some(bound) = self.required_cold_bound() {
            return bound;
        }
        let max_row_residual = self.max_row_residual();
        let proven = self.proof.error_bound(&mut self.system, max_row_residual);
        match proven.kind {
            BoundKind::None => self.estimated_bound(self.system.x_max()),
            // A cold solve can tell whether a loose proven bound is merely pessimistic.
            _ if !proven.is_tight() => {
                self.converged_cold_bound().filter(|it| it.is_tight()).unwrap_or(proven)
            }
            BoundKind::Proven | BoundKind::Estimated => proven,
        }
    }

    /// Returns whether rounding errors alone may change the third digit of `x`. Such a system is
    /// diagnosed by a cold solve. O(1).
    fn is_ill_conditioned(&self) -> bool {
        let error =
            self.norm_estimate.error(self.rounding_error() * (self.system.order() as f64).sqrt());
        let bound = |error| ErrorBound::new(BoundKind::Estimated, error, self.x_max());
        error.is_some_and(|error| !bound(error).is_tight())
    }

    /// Returns whether `A` has changed so much that it may be nearly singular in a direction that
    /// no residual has revealed. A cold solve then checks it with a factorization, at most once per
    /// n changed entries.
    fn may_hide_weak_mode(&self) -> bool {
        self.order() <= MAX_SUSPECT_VERIFIED_ORDER
            && self.norm_estimate.changes() >= self.order()
            && !self.proof.holds()
            && !self.has_factorization()
    }

    /// Returns an error bound for a value of magnitude `size`, from a cold solve of this version or
    /// else from the estimate of `‖A⁻¹‖`. O(n), or O(1) if the residual is fresh.
    fn estimated_bound(&mut self, size: f64) -> ErrorBound {
        if let Some(bound) = self.converged_cold_bound() {
            return ErrorBound::new(bound.kind, bound.absolute, size);
        }
        if self.is_zero_solution() {
            return ErrorBound::new(BoundKind::Estimated, 0.0, size);
        }
        let inverse_norm_estimate = self.system.take_inverse_norm_estimate();
        self.norm_estimate.observe(inverse_norm_estimate);
        if !self.is_settled() && self.norm_estimate.is_outdated() {
            return ErrorBound::NONE;
        }
        let rounding_error =
            (self.system.drift() + self.rounding_error()) * (self.system.order() as f64).sqrt();
        match self.norm_estimate.error(self.system.residual_norm() + rounding_error) {
            Some(error) => ErrorBound::new(BoundKind::Estimated, error, size),
            None => ErrorBound::NONE,
        }
    }

    /// Returns `x[row]` with its error bound, or `None` if `row` is out of range. O(1) for large
    /// settled systems.
    pub fn read(&mut self, row: usize) -> Option<(f64, ErrorBound)> {
        if row >= self.system.order() {
            return None;
        }
        let max_row_residual = self.max_row_residual();
        let proven = self.proof.row_error_bound(&mut self.system, row, max_row_residual);
        let x = self.system.x(row);
        let bound = match (proven.kind, self.required_cold_bound()) {
            (BoundKind::None, Some(ErrorBound::NONE)) => ErrorBound::NONE,
            (BoundKind::None, Some(cold_bound)) => {
                ErrorBound::new(cold_bound.kind, cold_bound.absolute, x)
            }
            (BoundKind::None, None) => self.estimated_bound(x),
            (BoundKind::Proven | BoundKind::Estimated, _) => proven,
        };
        Some((x, bound))
    }

    /// Returns an upper bound on every tracked `|rᵢ|`. O(active rows).
    fn max_row_residual(&self) -> f64 {
        let active = self.system.active().map(|row| self.system.residual(row).abs());
        let largest = active.fold(self.tolerance.row_threshold(), f64::max);
        // The tracked residual differs from the true one by at most the drift.
        largest.min(self.residual_norm_bound + self.system.drift())
    }

    /// Returns the entries of `x` in order.
    pub fn solution(&self) -> impl Iterator<Item = f64> + '_ {
        self.system.solution()
    }

    pub fn copy_x(&self) -> Vec<f64> {
        self.system.copy_x()
    }

    pub fn system(&self) -> &LiveSystem {
        &self.system
    }

    /// Returns the number of unknowns.
    pub fn order(&self) -> usize {
        self.system.order()
    }

    /// Returns the number of stored entries of `A`.
    pub fn nonzeros(&self) -> usize {
        self.system.matrix().nonzeros()
    }

    pub fn options(&self) -> &Options {
        self.warm.options()
    }

    /// Returns the method that [`Strategy::Iteration`] runs, and why it was chosen.
    pub fn selection(&self) -> &Selection {
        self.warm.selection()
    }

    /// Returns the total iterations of all methods, including the initial solve.
    pub fn iteration(&self) -> u64 {
        self.warm.iteration()
    }

    /// Lowers the memory limit for factorizations to `max_bytes`.
    pub fn limit_memory(&mut self, max_bytes: u64) {
        self.warm.limit_memory(max_bytes);
        self.factor_update
            .iter_mut()
            .for_each(|factor_update| factor_update.limit_memory(max_bytes));
    }

    /// Sets the token that cancels factorizations and other setups.
    pub fn set_cancel_token(&mut self, cancel: CancelToken) {
        self.warm.set_cancel_token(cancel.clone());
        self.fallback.set_cancel_token(&cancel);
        self.cancel = cancel;
    }

    pub fn memory_bytes(&self) -> u64 {
        let factor_update = self.factor_update.as_ref().map_or(0, FactorUpdate::memory_bytes);
        let strategies = self.warm.memory_bytes() + factor_update + self.fallback.memory_bytes();
        let change_log =
            self.pending.as_ref().map_or(0, |pending| pending.change_log.memory_bytes());
        self.system.memory_bytes()
            + self.proof.memory_bytes()
            + self.update_tolerance.memory_bytes()
            + strategies
            + change_log
    }
}

/// Returns whether `method` permits factor updates. An explicitly requested method does all the
/// work itself, but a factor update counts as a direct method.
fn allows_factor_update(method: MethodName) -> bool {
    match method {
        MethodName::Hybrid | MethodName::Direct => true,
        MethodName::Jacobi
        | MethodName::GaussSeidel
        | MethodName::Cg
        | MethodName::Bicgstab
        | MethodName::Gmres => false,
    }
}

fn dominance_gap(analysis: &Analysis) -> f64 {
    analysis.row_dominance.min_relative_gap.max(analysis.column_dominance.min_relative_gap)
}

/// Returns the maximum number of entries that updates may grow the matrix to.
fn growth_limit(nonzeros: usize, order: usize, options: &Options) -> usize {
    let by_memory = usize::try_from(options.max_memory_bytes / ENTRY_BYTES).unwrap_or(MAX_ENTRIES);
    let by_growth = (MAX_GROWTH_FACTOR * nonzeros).saturating_add(MAX_GROWTH_PER_ROW * order);
    by_growth.min(by_memory).max(nonzeros).min(MAX_ENTRIES)
}

fn to_start_error(error: LiveSystemError) -> LiveStartError {
    match error {
        LiveSystemError::TooManyEntries { max_entries, .. } => {
            EditError::TooManyEntries { max_entries }.into()
        }
        LiveSystemError::Length { .. }
        | LiveSystemError::NotFinite { .. }
        | LiveSystemError::Threshold { .. } => {
            unreachable!("cannot start the live system: {error}; please report this bug")
        }
    }
}
