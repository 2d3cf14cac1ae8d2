//! The engine of a live system: takes a solve over and keeps it solved while its costs change. Owns who
//! may work (`offers`), that all who work share `(x, r)`, and what may be said of the state: settled,
//! residual, error bound. Who works, and for how long, is decided by the planner.

mod background;
mod cold_fallback;
mod cost_estimates;
pub(crate) mod entry_query;
mod norm_estimate;
mod recovery;
mod row_stats;
mod setup;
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

use update_tolerance::UpdateTolerance;
use watchdog::Watchdog;

/// A matrix may grow to this many times its entries, and by so many for each row.
const MAX_GROWTH_FACTOR: usize = 4;
const MAX_GROWTH_PER_ROW: usize = 64;

/// Bytes of an entry with its place in the overlay, by which growth is held within the memory limit.
const ENTRY_BYTES: u64 = 84;

/// Where relaxation may work, iterations aim at this part of the threshold: few rows then stay above
/// theirs, which relaxation would have to serve.
const TARGET_FRACTION_WITH_RELAXATION: f64 = 0.2;
const TARGET_FRACTION: f64 = 0.5;

/// From this dominance on, no factorisation competes.
const STRONG_DOMINANCE_GAP: f64 = 0.02;

/// Entries that a search for a witness may touch, in products with `A`.
const MAX_SEARCH_PRODUCTS: u64 = 4_000;

/// A system under change with everything that keeps it solved.
///
/// Memory: that of [`LiveSystem`], the method's preconditioner or factor, 24 bytes a row while a
/// method is on its way, and 18 for a witness.
#[derive(Debug)]
pub struct LiveState {
    system: LiveSystem,
    tolerance: Tolerance,
    update_tolerance: UpdateTolerance,
    watchdog: Watchdog,
    class_tracker: ClassTracker,
    proof: ProofState,
    /// What stands where nothing is proven.
    norm_estimate: InverseNormEstimate,
    warm: WarmMethod,
    /// Where a factorisation is worth a try.
    factor_update: Option<FactorUpdate>,
    /// Deltas accepted, and the version that it began with.
    version: u64,
    /// At least `‖b − A x‖₂`; infinite where nothing is known.
    residual_norm_bound: f64,
    /// At least `‖b − A x‖∞`.
    residual_max_bound: f64,
    rows: RowStats,
    /// A version before the present one that `x` is known to solve: `x` has not moved since that was
    /// found out.
    last_settlement: Option<Settlement>,
    /// Runs whose `x` was taken over.
    completed_runs: u64,
    /// What was seen of the rows that are to be relaxed, while a run of the iteration leaves them as they are.
    cached_sample: Option<ResidualSample>,
    /// Relaxation ran into its limits, and is not offered before the next change.
    relaxation_failed: bool,
    /// The method asked for was taken because `A` was proven to be an H-matrix.
    relies_on_dominance: bool,
    pending: Option<PendingSetup>,
    fallback: ColdFallback,
    cancel: CancelToken,
}

impl LiveState {
    /// Whether [`of`](Self::of) takes this solve.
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

    /// Takes a solve over in whatever state it is: system, `x`, options, and the method with what it
    /// has set up. O(nnz + n).
    ///
    /// # Errors
    /// See [`LiveStartError`]; [`check_supported`](Self::check_supported) tells before.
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
        // The solve may have given one out that it did not live to see.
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

    /// Makes all of a delta's changes or none; residual, thresholds and bounds follow at once, O(1) for
    /// each edit (see [`LiveSystem::apply`]).
    ///
    /// # Errors
    /// What is wrong with the edits; nothing has changed then.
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
            self.norm_estimate.entry_changed(change);
            self.warm.entry_changed(change);
            self.factor_update
                .iter_mut()
                .for_each(|factor_update| factor_update.entry_changed(change));
            self.widen_bounds((change.new - change.old).abs() * self.system.x(change.col).abs());
        }
        if !applied.entries.is_empty() {
            self.update_row_stats(&applied);
        }
        self.update_thresholds();
        if !applied.rhs.is_empty() && self.tolerance.refresh(self.system.rhs()) {
            let threshold = self.tolerance.row_threshold();
            self.system.set_threshold(threshold).expect("a row threshold is positive and normal");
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

    /// Counts deltas from here on, before the first.
    pub fn set_initial_version(&mut self, version: u64) {
        self.fallback.set_initial_version(version);
        self.version = version;
        self.pending.iter_mut().for_each(|pending| pending.version = version);
    }

    /// Deltas accepted so far.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Whether `x` is certain to solve the system, as a whole and in every row (see [`last_settlement`](crate::sparse::last_settlement)),
    /// and resolves every update to the update tolerance. O(1).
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

    /// The latest version of the system that `x` is known to solve, the present one where it is
    /// [settled](Self::is_settled). None where an engine has moved `x` since without settling. O(1).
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

    /// Counts runs whose `x` was taken over: see [`Strategy::Iteration`].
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

    /// Frees what only further work would need, for good; rows can still be looked at.
    pub fn release_workspace(&mut self) {
        self.factor_update = None;
        self.warm.release_workspace();
        self.fallback.release_workspace();
    }

    /// Lets an engine work on about `entries_max` matrix entries, at least one step and never more than
    /// about one iteration beyond. `(x, r)` is valid after every end.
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
                // On the way the largest entry may have become smaller.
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
        // A small norm may hide a row that is not solved.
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
                true => "it is being set up",
                false => "another method was asked for, or iterations are fast",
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
            // Every `x` that a path tries is measured.
            self.last_settlement = None;
            self.update_tolerance.is_refined = result.0.end == WorkEnd::Settled;
            let (order, matrix_version) = (self.system.order(), self.system.matrix().version());
            self.norm_estimate.probe(matrix_version, || factor_update.inverse_norm(order));
        }
        if factor_update.is_ready() && !was_ready {
            // Two factors of one matrix would be one too many.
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

    /// Whether a search may find the proof that is missing, and none is under way.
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

    /// Whether the method that was asked for may have lost what it relies on.
    fn is_dominance_uncertain(&self) -> bool {
        self.relies_on_dominance && self.system.matrix().version() > 0 && !self.proof.holds()
    }

    /// It has, as far as a search could tell.
    fn stop_on_lost_dominance(&mut self) -> StrategyError {
        self.warm.abandon();
        let (method, reason) = (self.warm.options().method, self.proof.failure_reason());
        let stop = StrategyError::DominanceLost { method, reason, alternative: MethodName::Hybrid };
        self.warm.stop_with(stop.clone());
        stop
    }

    /// `b = 0` has the solution 0, which is taken at once; whether that is so.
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

    /// Whether `b` and `x` are 0.
    fn is_zero_solution(&self) -> bool {
        self.tolerance.rhs_norm() == 0.0 && self.residual_norm_bound == 0.0
    }

    /// Makes sure that what is kept of `b − A x` is measured; returns its norm. One pass at most.
    pub fn measure(&mut self) -> f64 {
        if !self.system.is_fresh() {
            self.system.measure();
        }
        self.record_norm(self.system.residual_norm());
        self.residual_norm_bound
    }

    /// What [`measure`](Self::measure) and [`error_bound`](Self::error_bound) will take, at about.
    pub fn publish_work(&self) -> Work {
        let product = self.system.matrix().nonzeros() as u64;
        let measurement = if self.system.is_fresh() { 0 } else { product };
        let nonzeros = self.system.order() as u64 + measurement;
        Work { nonzeros, flops: 2 * nonzeros }
    }

    /// `‖r‖₂` of the residual kept. O(n).
    #[cfg(test)]
    pub fn residual_norm(&self) -> f64 {
        self.system.residual_norm()
    }

    /// The residual norm at which the system is settled: `tolerance · ‖b‖₂` of the present `b`.
    pub fn residual_threshold(&self) -> f64 {
        self.tolerance.threshold().max(self.cold_threshold().unwrap_or(0.0))
    }

    /// `‖b‖₂`.
    pub fn rhs_norm(&self) -> f64 {
        self.tolerance.rhs_norm()
    }

    /// What is known about `‖x* − x‖∞`, also while changes wait to be worked in. O(n).
    pub fn error_bound(&mut self) -> ErrorBound {
        if let Some(bound) = self.required_cold_bound() {
            return bound;
        }
        let max_row_residual = self.max_row_residual();
        let proven = self.proof.error_bound(&mut self.system, max_row_residual);
        match proven.kind {
            BoundKind::None => self.estimated_bound(self.system.x_max()),
            // A solve from scratch knows whether a loose proof is a false alarm.
            _ if !proven.is_tight() => {
                self.converged_cold_bound().filter(|it| it.is_tight()).unwrap_or(proven)
            }
            BoundKind::Proven | BoundKind::Estimated => proven,
        }
    }

    /// Whether rounding errors alone may change the third digit of `x`. Such a system gets the diagnosis of a solve from
    /// scratch. O(1).
    fn is_ill_conditioned(&self) -> bool {
        let error =
            self.norm_estimate.error(self.rounding_error() * (self.system.order() as f64).sqrt());
        let bound = |error| ErrorBound::new(BoundKind::Estimated, error, self.x_max());
        error.is_some_and(|error| !bound(error).is_tight())
    }

    /// Whether `A` has changed so much that it may have become nearly singular, in a direction that no residual has
    /// shown. A solve from scratch checks that with a factorization. It happens at most once for n changed entries.
    fn may_hide_weak_mode(&self) -> bool {
        self.order() <= MAX_SUSPECT_VERIFIED_ORDER
            && self.norm_estimate.changes() >= self.order()
            && !self.proof.holds()
            && !self.has_factorization()
    }

    /// The estimate for something that is `size`: that of a solve of this very version, or by how `x` has gone. O(n),
    /// O(1) while the residual is fresh.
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

    /// `x[row]` with what is known about its error, O(1) for large systems that are settled; none
    /// beyond the last row.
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

    /// At least every `|rᵢ|` as kept. O(active rows).
    fn max_row_residual(&self) -> f64 {
        let active = self.system.active().map(|row| self.system.residual(row).abs());
        let largest = active.fold(self.tolerance.row_threshold(), f64::max);
        // What is kept differs from what is true by the drift.
        largest.min(self.residual_norm_bound + self.system.drift())
    }

    /// Every entry of `x`, in order.
    pub fn solution(&self) -> impl Iterator<Item = f64> + '_ {
        self.system.solution()
    }

    /// A copy of `x`.
    pub fn copy_x(&self) -> Vec<f64> {
        self.system.copy_x()
    }

    /// The system as it stands.
    pub fn system(&self) -> &LiveSystem {
        &self.system
    }

    /// n.
    pub fn order(&self) -> usize {
        self.system.order()
    }

    /// Stored entries of `A`.
    pub fn nonzeros(&self) -> usize {
        self.system.matrix().nonzeros()
    }

    pub fn options(&self) -> &Options {
        self.warm.options()
    }

    /// The method that [`Strategy::Iteration`] stands for, with the reasons.
    pub fn selection(&self) -> &Selection {
        self.warm.selection()
    }

    /// Iterations of all methods, the solve included.
    pub fn iteration(&self) -> u64 {
        self.warm.iteration()
    }

    /// Lowers the memory that factors may take to what there is.
    pub fn limit_memory(&mut self, max_bytes: u64) {
        self.warm.limit_memory(max_bytes);
        self.factor_update
            .iter_mut()
            .for_each(|factor_update| factor_update.limit_memory(max_bytes));
    }

    /// Leaves a factorisation off as soon as `unwanted` is set.
    pub fn set_cancel_token(&mut self, cancel: CancelToken) {
        self.warm.set_cancel_token(cancel.clone());
        self.fallback.set_cancel_token(&cancel);
        self.cancel = cancel;
    }

    /// Bytes held.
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

/// Methods that were asked for by name do all the work themselves; a path is a factorisation.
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

/// The entries that a matrix may come to hold under changes.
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
            unreachable!("a solve hands over a finite x of its system's order: {error}")
        }
    }
}
