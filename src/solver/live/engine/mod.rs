//! The engine of a live system: takes a solve over and keeps it solved while its costs change. Owns who
//! may work (`offers`), that all who work share `(x, r)`, and what may be said of the state: settled,
//! residual, error bound. Who works, and for how long, is decided by the planner.

mod anew;
mod background;
mod estimate;
mod healing;
pub(crate) mod inquiry;
mod offering;
mod rows;
mod set_up;
mod update_tolerance;
mod watchdog;

use crate::analysis::Analysis;
use crate::bounds::SearchLimits;
use crate::cold::{Engine, SUSPECT_JUDGED_MAX, Selection};
use crate::live::engine::anew::Anew;
use crate::live::engine::estimate::NormEstimate;
use crate::live::engine::offering::Look;
use crate::live::engine::rows::RowWatch;
use crate::live::proof::Proof;
use crate::live::relax;
use crate::live::report::{
    EngineName, LiveEnd, LiveRefusal, LiveStop, LiveWork, SetUpKind, Settlement,
};
use crate::live::system::matrix::ENTRIES_MAX;
use crate::live::system::{Applied, LiveFault, LiveSystem};
use crate::live::tolerance::Tolerance;
use crate::live::update::{Path, PathGoal};
use crate::live::warm::iteration_run::RunEnd;
use crate::live::warm::standing::Standing;
use crate::live::warm::{Aim, Iteration};
use crate::types::accuracy::{BoundKind, StatedBound};
use crate::types::cancel::CancelToken;
use crate::types::options::{MethodName, Options};
use crate::types::outcome::Work;
use crate::types::update::{DeltaFault, EditFault, Update};
pub use anew::SolvedAnew;
pub use inquiry::LiveInquiry;

use crate::live::system::since::Since;
use set_up::Pending;
pub use set_up::{SetUp, SetUpJob};

use update_tolerance::UpdateTolerance;
use watchdog::Watchdog;

/// A matrix may grow to this many times its entries, and by so many for each row.
const GROWTH_MAX: usize = 4;
const GROWTH_ROW_MAX: usize = 64;

/// Bytes of an entry with its place in the overlay, by which growth is held within the memory limit.
const ENTRY_BYTES: u64 = 84;

/// Where relaxation may work, iterations aim at this part of the threshold: few rows then stay above
/// theirs, which relaxation would have to serve.
const TARGET_BESIDE_RELAXATION: f64 = 0.2;
const TARGET: f64 = 0.5;

/// From this dominance on, no factorisation competes.
const COMFORTABLE_GAP: f64 = 0.02;

/// Entries that a search for a witness may touch, in products with `A`.
const SEARCH_PRODUCTS_MAX: u64 = 4_000;

/// A system under change with everything that keeps it solved.
///
/// Memory: that of [`LiveSystem`], the method's preconditioner or factor, 24 bytes a row while a
/// method is on its way, and 18 for a witness.
#[derive(Debug)]
pub struct LiveEngine {
    live: LiveSystem,
    tolerance: Tolerance,
    updates: UpdateTolerance,
    watchdog: Watchdog,
    standing: Standing,
    proof: Proof,
    /// What stands where nothing is proven.
    estimate: NormEstimate,
    iteration: Iteration,
    /// Where a factorisation is worth a try.
    path: Option<Path>,
    /// Deltas accepted, and the version that it began with.
    version: u64,
    /// At least `‖b − A x‖₂`; infinite where nothing is known.
    norm_at_most: f64,
    /// At least `‖b − A x‖∞`.
    max_at_most: f64,
    rows: RowWatch,
    /// A version before the present one that `x` is known to solve: `x` has not moved since that was
    /// found out.
    solved: Option<Settlement>,
    /// Runs whose `x` was taken over.
    runs_ended: u64,
    /// What was seen of the rows that are to be relaxed, while a run of the iteration leaves them as they are.
    look_of_run: Option<Look>,
    /// Relaxation ran into its limits, and is not offered before the next change.
    relaxation_failed: bool,
    /// The method asked for was taken because `A` was proven to be an H-matrix.
    relies_on_dominance: bool,
    pending: Option<Pending>,
    anew: Anew,
    unwanted: CancelToken,
}

impl LiveEngine {
    /// Whether [`of`](Self::of) takes this solve.
    ///
    /// # Errors
    /// See [`LiveRefusal`].
    pub fn admits(engine: &Engine) -> Result<(), LiveRefusal> {
        let entries_max = ENTRIES_MAX;
        match () {
            () if !engine.is_unscaled() => Err(LiveRefusal::Magnitude),
            () if engine.system().nonzeros() > entries_max => {
                Err(EditFault::TooManyEntries { entries_max }.into())
            }
            () => Ok(()),
        }
    }

    /// Takes a solve over in whatever state it is: system, `x`, options, and the method with what it
    /// has set up. O(nnz + n).
    ///
    /// # Errors
    /// See [`LiveRefusal`]; [`admits`](Self::admits) tells before.
    pub fn of(mut engine: Engine) -> Result<Self, LiveRefusal> {
        Self::admits(&engine)?;
        let anew = Anew::after(&mut engine);
        let estimate = NormEstimate::of(engine.stretch());
        let handover = engine.hand_over();
        let (unwanted, is_set_up_out) = (handover.unwanted.clone(), handover.is_set_up_out);
        let (iteration, rest) = Iteration::of(handover);
        let (system, options) = (rest.system, iteration.options());
        let tolerance = Tolerance::new(options.tolerance, system.rhs());
        let limits = SearchLimits {
            entries_max: SEARCH_PRODUCTS_MAX * system.nonzeros().max(system.order()) as u64,
            max_memory_bytes: options.max_memory_bytes,
        };
        let proof = Proof::of(&rest.analysis, system.rows(), limits);
        let updates = UpdateTolerance::new(options.update_tolerance, &rest.analysis, system.rows());
        let entries_max = entries_max(system.nonzeros(), system.order(), options);
        let threshold = tolerance.row_threshold();
        let live = LiveSystem::new(system, &rest.x, threshold, entries_max).map_err(refused)?;
        let iterates_by_diagonal =
            matches!(iteration.options().method, MethodName::Jacobi | MethodName::GaussSeidel);
        let relies_on_dominance = iterates_by_diagonal && rest.analysis.h_matrix.is_some();
        // The solve may have given one out that it did not live to see.
        let pending = is_set_up_out.then(|| Pending {
            engine: EngineName::Iteration,
            kind: SetUpKind::Method,
            version: 0,
            since: Since::default(),
        });
        let path = path_is_allowed(iteration.options().method)
            && (iteration.is_direct() || gap(&rest.analysis) < COMFORTABLE_GAP);
        let path =
            path.then(|| Path::new(iteration.options().max_memory_bytes, live.matrix().nonzeros()));
        let mut new = Self {
            norm_at_most: f64::INFINITY,
            max_at_most: f64::INFINITY,
            rows: RowWatch::of(live.matrix()),
            standing: Standing::of(&rest.analysis),
            updates,
            watchdog: Watchdog::new(f64::INFINITY),
            live,
            tolerance,
            proof,
            estimate,
            iteration,
            path,
            version: 0,
            solved: None,
            runs_ended: 0,
            look_of_run: None,
            relaxation_failed: false,
            relies_on_dominance,
            pending,
            anew,
            unwanted,
        };
        new.note_norm(new.live.residual_norm());
        new.rest_at_zero();
        Ok(new)
    }

    /// Makes all of a delta's changes or none; residual, thresholds and bounds follow at once, O(1) for
    /// each edit (see [`LiveSystem::apply`]).
    ///
    /// # Errors
    /// What is wrong with the edits; nothing has changed then.
    pub fn apply(&mut self, delta: &Update) -> Result<Applied, Vec<DeltaFault>> {
        let solved = self.settlement();
        let applied = self.live.apply(delta)?;
        if let Some(Pending { since, .. }) = &mut self.pending {
            applied.rhs.iter().for_each(|change| since.rhs_changed(change));
            applied.entries.iter().for_each(|change| since.entry_changed(change));
        }
        self.note_update(&applied, solved.is_some_and(|it| it.version == self.version));
        self.solved = solved;
        self.look_of_run = None;
        self.version += 1;
        let changes_nothing = applied.rhs.iter().all(|it| it.old == it.new)
            && applied.entries.iter().all(|it| it.old == it.new);
        if changes_nothing {
            self.anew.carry_verdict_to(self.version);
        }
        for change in &applied.rhs {
            self.tolerance.rhs_changed(change.old, change.new);
            self.path.iter_mut().for_each(|path| path.rhs_changed(change));
            self.widen((change.new - change.old).abs());
        }
        for change in &applied.entries {
            self.standing.entry_changed(self.live.matrix(), change);
            self.proof.entry_changed(change);
            self.estimate.entry_changed(change);
            self.iteration.entry_changed(change);
            self.path.iter_mut().for_each(|path| path.entry_changed(change));
            self.widen((change.new - change.old).abs() * self.live.x(change.col).abs());
        }
        if !applied.entries.is_empty() {
            self.follow_rows(&applied);
        }
        self.follow_cap();
        if !applied.rhs.is_empty() && self.tolerance.follow(self.live.rhs()) {
            let threshold = self.tolerance.row_threshold();
            self.live.set_threshold(threshold).expect("a row threshold is positive and normal");
        }
        if !(applied.rhs.is_empty() && applied.entries.is_empty()) {
            self.iteration.system_changed();
            self.relaxation_failed = false;
            self.watchdog = Watchdog::new(self.norm_at_most);
        }
        Ok(applied)
    }

    fn widen(&mut self, by: f64) {
        self.norm_at_most = (self.norm_at_most + by) * (1.0 + 8.0 * f64::EPSILON);
        self.max_at_most = (self.max_at_most + by) * (1.0 + 8.0 * f64::EPSILON);
    }

    /// Counts deltas from here on, before the first.
    pub fn begin_at(&mut self, version: u64) {
        self.anew.begin_at(version);
        self.version = version;
        self.pending.iter_mut().for_each(|pending| pending.version = version);
    }

    /// Deltas accepted so far.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Whether `x` is certain to solve the system, as a whole and in every row (see [`solved`](crate::sparse::solved)),
    /// and resolves every update to the update tolerance. O(1).
    pub fn is_settled(&self) -> bool {
        self.rests_at_zero() && !self.is_left_to_new_solve()
            || self.meets_thresholds() && !self.needs_refinement()
    }

    fn meets_thresholds(&self) -> bool {
        if let Some(is_solved) = self.settled_anew() {
            return is_solved;
        }
        (self.norm_at_most <= self.tolerance.norm_threshold()
            && self.max_at_most <= self.tolerance.cap())
            || (self.live.is_settled() && self.tolerance.is_met_by_rows(self.live.drift()))
    }

    /// The latest version of the system that `x` is known to solve, the present one where it is
    /// [settled](Self::is_settled). None where an engine has moved `x` since without settling. O(1).
    pub fn settlement(&self) -> Option<Settlement> {
        if !self.is_settled() {
            return self.solved;
        }
        let by_rows = match self.live.is_settled() {
            true => self.tolerance.rows_norm(self.live.drift()),
            false => f64::INFINITY,
        };
        Some(Settlement {
            version: self.version,
            residual_norm: self.norm_at_most.min(by_rows),
            residual_threshold: self.residual_threshold(),
        })
    }

    /// Counts runs whose `x` was taken over: see [`EngineName::Iteration`].
    pub fn runs_ended(&self) -> u64 {
        self.runs_ended
    }

    fn ended(&mut self, run_end: &RunEnd) {
        self.look_of_run = None;
        self.note_norm(run_end.norm);
        if run_end.is_better {
            self.solved = run_end.settles;
            self.updates.is_refined = run_end.is_refined;
            if run_end.settles.is_some() {
                self.updates.run_settled();
            }
            self.runs_ended += 1;
        }
    }

    fn aim(&self) -> Aim {
        let threshold = self.tolerance.certain_threshold();
        let part = if self.proof.holds() { TARGET_BESIDE_RELAXATION } else { TARGET };
        let pending = self.pending.as_ref().map(|pending| pending.kind);
        let target = part * self.tolerance.norm_for_rows();
        Aim { threshold, target, version: self.version, pending }
    }

    /// Frees what only further work would need, for good; rows can still be looked at.
    pub fn retire(&mut self) {
        self.path = None;
        self.iteration.retire();
        self.anew.retire();
    }

    /// Lets an engine work on about `entries_max` matrix entries, at least one step and never more than
    /// about one iteration beyond. `(x, r)` is valid after every end.
    pub fn work(&mut self, engine: EngineName, entries_max: u64) -> LiveWork {
        if self.rest_at_zero() || self.is_settled_but_for_set_ups(engine) {
            return LiveWork { work: Work::default(), end: LiveEnd::Settled };
        }
        let (done, norm) = match engine {
            EngineName::Relaxation => self.relax(entries_max),
            EngineName::FactorUpdate => self.follow_path(entries_max),
            EngineName::Iteration => self.iterate(entries_max),
        };
        match (norm, &done.end) {
            (Some(norm), _) => self.note_norm(norm),
            (None, LiveEnd::Settled) => {
                self.norm_at_most = self.tolerance.rows_norm(self.live.drift());
                self.max_at_most = self.tolerance.row_threshold() + self.live.drift();
                // On the way the largest entry may have become smaller.
                self.follow_cap();
            }
            (None, LiveEnd::Paused | LiveEnd::Prepared(_) | LiveEnd::Failed(_)) => {}
        }
        self.watch_progress(&done);
        let is_below_floor = self.updates.is_refined && !self.is_settled();
        let is_doubtful = || self.is_ill_conditioned() || self.may_hide_weak_mode();
        if is_below_floor || done.end == LiveEnd::Settled && is_doubtful() {
            // Only a solve from scratch can tell whether x is acceptable.
            self.ask_for_new_solve();
        }
        // A small norm may hide a row that is not solved.
        match done.end {
            LiveEnd::Settled if !self.is_settled() => LiveWork { end: LiveEnd::Paused, ..done },
            _ => done,
        }
    }

    fn follow_path(&mut self, entries_max: u64) -> (LiveWork, Option<f64>) {
        let is_pending = self.is_pending(SetUpKind::FactorUpdate);
        let goal = PathGoal {
            threshold: self.tolerance.certain_threshold(),
            is_near_floor: self.is_near_floor(),
        };
        let Some(path) = self.path.as_mut().filter(|_| !is_pending) else {
            let evidence = match is_pending {
                true => "it is being set up",
                false => "another method was asked for, or iterations are fast",
            };
            let evidence = evidence.to_owned();
            let end = LiveEnd::Failed(LiveStop::NoPath { evidence });
            return (LiveWork { work: Work::default(), end }, None);
        };
        self.iteration.abandon();
        let was_ready = path.is_ready();
        let measurements = self.live.measurements();
        let done = path.work(&mut self.live, goal, entries_max, &self.unwanted);
        if self.live.measurements() != measurements {
            // Every `x` that a path tries is measured.
            self.solved = None;
            self.updates.is_refined = done.0.end == LiveEnd::Settled;
            let (order, matrix_version) = (self.live.order(), self.live.matrix().version());
            self.estimate.probe(matrix_version, || path.inverse_norm(order));
        }
        if path.is_ready() && !was_ready {
            // Two factors of one matrix would be one too many.
            self.iteration.release_factor();
        }
        done
    }

    fn relax(&mut self, entries_max: u64) -> (LiveWork, Option<f64>) {
        let Some(relaxation_proof) = self.proof.relaxation_proof(self.live.matrix().version())
        else {
            if self.may_search() {
                return (self.search(), None);
            }
            let evidence = self.proof.evidence();
            let end = LiveEnd::Failed(LiveStop::NoRelaxationProof { evidence });
            return (LiveWork { work: Work::default(), end }, None);
        };
        self.iteration.abandon();
        (self.norm_at_most, self.max_at_most) = (f64::INFINITY, f64::INFINITY);
        self.updates.is_refined = false;
        self.solved = None;
        let (done, norm) =
            relax::work(&mut self.live, &relaxation_proof, &self.tolerance, entries_max);
        self.relaxation_failed = matches!(done.end, LiveEnd::Failed(_));
        if done.end == LiveEnd::Settled {
            self.iteration.release_vectors();
        }
        (done, norm)
    }

    /// Whether a search may find the proof that is missing, and none is under way.
    fn may_search(&self) -> bool {
        self.proof.is_worth_a_search() && !self.is_pending(SetUpKind::Witness)
    }

    fn search(&mut self) -> LiveWork {
        let preparation = self.proof.search(&mut self.live, &self.unwanted);
        LiveWork { work: preparation.work, end: LiveEnd::Prepared(preparation) }
    }

    fn iterate(&mut self, entries_max: u64) -> (LiveWork, Option<f64>) {
        if self.dominance_is_in_doubt() {
            if self.proof.has_changed_since_search() {
                return (self.search(), None);
            }
            let end = LiveEnd::Failed(self.dominance_lost());
            return (LiveWork { work: Work::default(), end }, None);
        }
        let aim = self.aim();
        let (done, run_end) =
            self.iteration.work(&mut self.live, &mut self.standing, aim, entries_max);
        run_end.iter().for_each(|run_end| self.ended(run_end));
        self.keep_look();
        if done.end == LiveEnd::Settled {
            self.iteration.release_vectors();
        }
        (done, run_end.map(|run_end| run_end.norm))
    }

    /// Whether the method that was asked for may have lost what it relies on.
    fn dominance_is_in_doubt(&self) -> bool {
        self.relies_on_dominance && self.live.matrix().version() > 0 && !self.proof.holds()
    }

    /// It has, as far as a search could tell.
    fn dominance_lost(&mut self) -> LiveStop {
        self.iteration.abandon();
        let (method, evidence) = (self.iteration.options().method, self.proof.evidence());
        let stop = LiveStop::DominanceLost { method, evidence, instead: MethodName::Hybrid };
        self.iteration.stop_with(stop.clone());
        stop
    }

    /// `b = 0` has the solution 0, which is taken at once; whether that is so.
    fn rest_at_zero(&mut self) -> bool {
        if self.tolerance.norm() > 0.0 {
            return false;
        }
        if self.norm_at_most > 0.0 {
            self.iteration.abandon();
            self.live.write_x(&vec![0.0; self.live.order()]);
            (self.norm_at_most, self.max_at_most) = (0.0, 0.0);
            self.solved = None;
        }
        true
    }

    /// Whether `b` and `x` are 0.
    fn rests_at_zero(&self) -> bool {
        self.tolerance.norm() == 0.0 && self.norm_at_most == 0.0
    }

    /// Makes sure that what is kept of `b − A x` is measured; returns its norm. One pass at most.
    pub fn measure(&mut self) -> f64 {
        if !self.live.is_fresh() {
            self.live.measure();
        }
        self.note_norm(self.live.residual_norm());
        self.norm_at_most
    }

    /// What [`measure`](Self::measure) and [`error_bound`](Self::error_bound) will take, at about.
    pub fn announce_work(&self) -> Work {
        let product = self.live.matrix().nonzeros() as u64;
        let measurement = if self.live.is_fresh() { 0 } else { product };
        let nonzeros = self.live.order() as u64 + measurement;
        Work { nonzeros, flops: 2 * nonzeros }
    }

    /// `‖r‖₂` of the residual kept. O(n).
    #[cfg(test)]
    pub fn residual_norm(&self) -> f64 {
        self.live.residual_norm()
    }

    /// The residual norm at which the system is settled: `tolerance · ‖b‖₂` of the present `b`.
    pub fn residual_threshold(&self) -> f64 {
        self.tolerance.threshold().max(self.threshold_anew().unwrap_or(0.0))
    }

    /// `‖b‖₂`.
    pub fn rhs_norm(&self) -> f64 {
        self.tolerance.norm()
    }

    /// What is known about `‖x* − x‖∞`, also while changes wait to be worked in. O(n).
    pub fn error_bound(&mut self) -> StatedBound {
        if let Some(bound) = self.bound_anew() {
            return bound;
        }
        let row_max = self.row_max();
        let proven = self.proof.overall(&mut self.live, row_max);
        match proven.kind {
            BoundKind::None => self.estimated(self.live.x_max()),
            // A solve from scratch knows whether a loose proof is a false alarm.
            _ if !proven.is_tight() => {
                self.bound_of_solve().filter(|it| it.is_tight()).unwrap_or(proven)
            }
            BoundKind::Proven | BoundKind::Estimated => proven,
        }
    }

    /// Whether rounding errors alone may change the third digit of `x`. Such a system gets the diagnosis of a solve from
    /// scratch. O(1).
    fn is_ill_conditioned(&self) -> bool {
        let error = self.estimate.error(self.rounding() * (self.live.order() as f64).sqrt());
        let bound = |error| StatedBound::stated(BoundKind::Estimated, error, self.x_max());
        error.is_some_and(|error| !bound(error).is_tight())
    }

    /// Whether `A` has changed so much that it may have become nearly singular, in a direction that no residual has
    /// shown. A solve from scratch checks that with a factorization. It happens at most once for n changed entries.
    fn may_hide_weak_mode(&self) -> bool {
        self.order() <= SUSPECT_JUDGED_MAX
            && self.estimate.changes() >= self.order()
            && !self.proof.holds()
            && !self.has_factorization()
    }

    /// The estimate for something that is `size`: that of a solve of this very version, or by how `x` has gone. O(n),
    /// O(1) while the residual is fresh.
    fn estimated(&mut self, size: f64) -> StatedBound {
        if let Some(bound) = self.bound_of_solve() {
            return StatedBound::stated(bound.kind, bound.absolute, size);
        }
        if self.rests_at_zero() {
            return StatedBound::stated(BoundKind::Estimated, 0.0, size);
        }
        let stretch = self.live.take_stretch();
        self.estimate.follow(stretch);
        if !self.is_settled() && self.estimate.is_outdated() {
            return StatedBound::NONE;
        }
        let unseen = (self.live.drift() + self.rounding()) * (self.live.order() as f64).sqrt();
        match self.estimate.error(self.live.residual_norm() + unseen) {
            Some(error) => StatedBound::stated(BoundKind::Estimated, error, size),
            None => StatedBound::NONE,
        }
    }

    /// `x[row]` with what is known about its error, O(1) for large systems that are settled; none
    /// beyond the last row.
    pub fn read(&mut self, row: usize) -> Option<(f64, StatedBound)> {
        if row >= self.live.order() {
            return None;
        }
        let row_max = self.row_max();
        let proven = self.proof.of_row(&mut self.live, row, row_max);
        let x = self.live.x(row);
        let bound = match (proven.kind, self.bound_anew()) {
            (BoundKind::None, Some(StatedBound::NONE)) => StatedBound::NONE,
            (BoundKind::None, Some(known)) => StatedBound::stated(known.kind, known.absolute, x),
            (BoundKind::None, None) => self.estimated(x),
            (BoundKind::Proven | BoundKind::Estimated, _) => proven,
        };
        Some((x, bound))
    }

    /// At least every `|rᵢ|` as kept. O(active rows).
    fn row_max(&self) -> f64 {
        let active = self.live.active().map(|row| self.live.residual(row).abs());
        let over = active.fold(self.tolerance.row_threshold(), f64::max);
        // What is kept differs from what is true by the drift.
        over.min(self.norm_at_most + self.live.drift())
    }

    /// Every entry of `x`, in order.
    pub fn solution(&self) -> impl Iterator<Item = f64> + '_ {
        self.live.solution()
    }

    /// A copy of `x`.
    pub fn copy_x(&self) -> Vec<f64> {
        self.live.copy_x()
    }

    /// The system as it stands.
    pub fn live(&self) -> &LiveSystem {
        &self.live
    }

    /// n.
    pub fn order(&self) -> usize {
        self.live.order()
    }

    /// Stored entries of `A`.
    pub fn nonzeros(&self) -> usize {
        self.live.matrix().nonzeros()
    }

    pub fn options(&self) -> &Options {
        self.iteration.options()
    }

    /// The method that [`EngineName::Iteration`] stands for, with the reasons.
    pub fn selection(&self) -> &Selection {
        self.iteration.selection()
    }

    /// Iterations of all methods, the solve included.
    pub fn iteration(&self) -> u64 {
        self.iteration.iteration()
    }

    /// Lowers the memory that factors may take to what there is.
    pub fn limit_memory(&mut self, bytes_max: u64) {
        self.iteration.limit_memory(bytes_max);
        self.path.iter_mut().for_each(|path| path.limit_memory(bytes_max));
    }

    /// Leaves a factorisation off as soon as `unwanted` is set.
    pub fn heed(&mut self, unwanted: CancelToken) {
        self.iteration.heed(unwanted.clone());
        self.anew.heed(&unwanted);
        self.unwanted = unwanted;
    }

    /// Bytes held.
    pub fn memory_bytes(&self) -> u64 {
        let path = self.path.as_ref().map_or(0, Path::memory_bytes);
        let engines = self.iteration.memory_bytes() + path + self.anew.memory_bytes();
        let since = self.pending.as_ref().map_or(0, |pending| pending.since.memory_bytes());
        self.live.memory_bytes()
            + self.proof.memory_bytes()
            + self.updates.memory_bytes()
            + engines
            + since
    }
}

/// Methods that were asked for by name do all the work themselves; a path is a factorisation.
fn path_is_allowed(method: MethodName) -> bool {
    match method {
        MethodName::Hybrid | MethodName::Direct => true,
        MethodName::Jacobi
        | MethodName::GaussSeidel
        | MethodName::Cg
        | MethodName::Bicgstab
        | MethodName::Gmres => false,
    }
}

fn gap(analysis: &Analysis) -> f64 {
    analysis.row_dominance.min_relative_gap.max(analysis.column_dominance.min_relative_gap)
}

/// The entries that a matrix may come to hold under changes.
fn entries_max(nonzeros: usize, order: usize, options: &Options) -> usize {
    let by_memory = usize::try_from(options.max_memory_bytes / ENTRY_BYTES).unwrap_or(ENTRIES_MAX);
    let by_growth = (GROWTH_MAX * nonzeros).saturating_add(GROWTH_ROW_MAX * order);
    by_growth.min(by_memory).max(nonzeros).min(ENTRIES_MAX)
}

fn refused(fault: LiveFault) -> LiveRefusal {
    match fault {
        LiveFault::TooManyEntries { entries_max, .. } => {
            EditFault::TooManyEntries { entries_max }.into()
        }
        LiveFault::Length { .. } | LiveFault::NotFinite { .. } | LiveFault::Threshold { .. } => {
            unreachable!("a solve hands over a finite x of its system's order: {fault}")
        }
    }
}
