//! New solves of a live system as a whole, for systems that the engines of changes are not made for: singular
//! ones, rows of very different scales, and whatever those engines have not settled. What a live session says of
//! such a system is then what a new session says of it.
//!
//! The solve works on a copy, from zero, so that nothing of an `x` that solved nothing stays. Changes on the way
//! are for the next one. While only `b` changes, the next one has the factor of the last.
//!
//! The same machinery resolves updates near the rounding floor when no factorization is in use. A correction solve
//! computes `r = b − A x` in twice the working precision, solves `A d = r`, and rounds `x + d` once.

use super::LiveEngine;
use super::estimate::NormEstimate;
use crate::analysis::Analysis;
use crate::cold::Engine;
use crate::live::report::Settlement;
use crate::sparse::kernel;
use crate::sparse::system::LinearSystem;
use crate::types::accuracy::{Accuracy, BoundKind, StatedBound};
use crate::types::cancel::CancelToken;
use crate::types::options::Options;
use crate::types::outcome::{Outcome, Preparation, Refusal, Step, StopReason, Work};
use crate::types::undetermined::Undetermined;

/// The range of tolerances for a correction solve. Below it, the correction has a rounding floor of its own.
const CORRECTION_TOLERANCES: (f64, f64) = (1e-12, 1e-2);

/// Correction solves for one version. Each gains up to 12 digits, and live values span 60.
const CORRECTIONS_MAX: u32 = 8;

/// Who solves the whole system, and what was found out so.
#[derive(Debug, Default)]
pub(super) struct Anew {
    /// Only a new solve may call the system settled.
    is_needed: bool,
    running: Option<Running>,
    /// A finished solve with a factorization or preconditioner of the current matrix.
    reusable: Option<Box<Engine>>,
    /// The version that changed the matrix last.
    matrix_version: u64,
    verdict: Option<Verdict>,
    /// The version that was corrected last, and how many times.
    corrections: (u64, u32),
}

/// A solve that is under way.
#[derive(Debug)]
struct Running {
    engine: Box<Engine>,
    version: u64,
    unknown: Unknown,
}

/// What a solve solves for.
#[derive(Debug, Clone, Copy)]
enum Unknown {
    Solution,
    /// A correction of `x`, for a version with this residual threshold.
    Correction {
        residual_threshold: f64,
    },
}

/// What a solve came to.
#[derive(Debug)]
struct Verdict {
    version: u64,
    is_solved: bool,
    residual_threshold: f64,
    accuracy: Accuracy,
}

/// What one piece of a new solve came to.
#[derive(Debug)]
pub enum SolvedAnew {
    Advanced(Work),
    Prepared(Preparation),
    /// `x` solves the system of the present version, or of an earlier one.
    Settled(Work),
    Stopped(StopReason),
    Refused(Refusal),
}

impl LiveEngine {
    /// Whether the whole system is to be solved before anybody else works.
    pub fn is_solved_anew(&self) -> bool {
        self.anew.running.is_some() || self.next_unknown().is_some()
    }

    /// What the next solve would solve for, if one is due.
    fn next_unknown(&self) -> Option<Unknown> {
        let wants_correction = match self.verdict() {
            None if self.anew.is_needed => return Some(Unknown::Solution),
            None => !self.has_factorization() && self.tolerance.norm() > 0.0,
            Some(verdict) => verdict.is_solved,
        };
        let residual_threshold = self.residual_threshold();
        (wants_correction && self.needs_refinement())
            .then_some(Unknown::Correction { residual_threshold })
    }

    /// Has the whole system solved, because nobody settles it. Once for each version; whether it will be.
    pub fn ask_for_new_solve(&mut self) -> bool {
        let is_new = self.verdict().is_none();
        self.anew.is_needed |= is_new;
        is_new
    }

    /// What the next piece of a new solve is expected to take, and whether that is a set-up.
    pub fn next_of_new_solve(&self) -> (Work, bool) {
        match &self.anew.running {
            Some(Running { engine, .. }) => (engine.next_step_work(), !engine.is_set_up()),
            None => (self.copy_work(), false),
        }
    }

    /// A copy of the system, and its analysis.
    fn copy_work(&self) -> Work {
        let nonzeros = 8 * self.live.matrix().nonzeros() as u64 + self.live.order() as u64;
        Work { nonzeros, flops: nonzeros }
    }

    /// Bytes that the next piece is predicted to take beyond those that are held.
    pub(super) fn next_bytes_of_new_solve(&self) -> u64 {
        match (&self.anew.running, &self.anew.reusable) {
            (Some(Running { engine, .. }), _) => engine.next_step_bytes(),
            (None, Some(_)) => 0,
            (None, None) => self.live.snapshot_bytes(),
        }
    }

    /// Does the next piece of it: the copy, a set-up, or as many iterations as fit into `entries_max`.
    pub fn solve_anew(&mut self, entries_max: u64) -> SolvedAnew {
        let Some(mut running) = self.anew.running.take() else {
            return self.begin_new_solve();
        };
        let mut done = Work::default();
        while done.nonzeros <= entries_max {
            match running.engine.step() {
                Step::Prepared(preparation) => {
                    self.anew.running = Some(running);
                    return SolvedAnew::Prepared(preparation);
                }
                Step::Iterated(progress) => done += progress.work,
                // A set-up may follow, which is a piece of its own.
                Step::Switched(_) => break,
                Step::Finished(outcome) => {
                    let Running { engine, version, unknown } = running;
                    return match unknown {
                        Unknown::Solution => self.take_solution(engine, version, outcome, done),
                        Unknown::Correction { residual_threshold } => self.take_correction(
                            engine,
                            (version, residual_threshold),
                            outcome,
                            done,
                        ),
                    };
                }
            }
        }
        self.anew.running = Some(running);
        SolvedAnew::Advanced(done)
    }

    fn begin_new_solve(&mut self) -> SolvedAnew {
        let work = self.copy_work();
        let unknown = self.next_unknown().unwrap_or(Unknown::Solution);
        let (rhs, tolerance) = match unknown {
            Unknown::Solution => (self.live.rhs().to_vec(), self.options().tolerance),
            Unknown::Correction { .. } => {
                // The correction is relative to x as it is now.
                self.iteration.abandon();
                let residual = self.live.accurate_residual(&self.copy_x());
                let target = self.updates.limit().min(0.5 * self.tolerance.norm_for_rows());
                let (least, most) = CORRECTION_TOLERANCES;
                let tolerance = (target / kernel::norm2(&residual)).max(least).min(most);
                (residual, tolerance)
            }
        };
        if rhs.iter().any(|it| !it.is_finite()) {
            self.ask_for_new_solve();
            self.updates.is_refined = true;
            return SolvedAnew::Advanced(work);
        }
        match self.engine_for(rhs, tolerance) {
            Ok(mut engine) => {
                engine.heed(self.unwanted.clone());
                let engine = Box::new(engine);
                self.anew.running = Some(Running { engine, version: self.version, unknown });
                SolvedAnew::Advanced(work)
            }
            // Nobody needs a method for that.
            Err(_) if self.rest_at_zero() => {
                let verdict = Verdict { is_solved: true, ..Verdict::unsolved(self.version) };
                self.anew.verdict = Some(verdict);
                self.updates.is_refined = true;
                SolvedAnew::Settled(work)
            }
            Err(refusal) => {
                self.anew.verdict = Some(Verdict::unsolved(self.version));
                SolvedAnew::Refused(refusal)
            }
        }
    }

    /// Creates a solve for the current matrix and a finite right-hand side.
    fn engine_for(&mut self, rhs: Vec<f64>, tolerance: f64) -> Result<Engine, Refusal> {
        if let Some(engine) = self.anew.reusable.take() {
            return Ok(engine.with_rhs(rhs, tolerance));
        }
        let system = LinearSystem::new(self.live.matrix().to_matrix(), rhs)
            .expect("values are checked before they are stored");
        let analysis = Analysis::of(&system);
        Engine::new(system, analysis, None, Options { tolerance, ..self.options().clone() })
    }

    /// Adds a correction to `x`. Without a solve from scratch to vouch for the version, the result has to meet the
    /// ordinary thresholds, or that solve follows.
    fn take_correction(
        &mut self,
        mut engine: Box<Engine>,
        (version, residual_threshold): (u64, f64),
        outcome: Outcome,
        work: Work,
    ) -> SolvedAnew {
        let is_current = version == self.version;
        let is_vouched_for = self.anew.verdict.as_ref().is_some_and(|it| it.version == version);
        let is_usable = match &outcome {
            Outcome::Converged { .. } => is_vouched_for || engine.undetermined().is_empty(),
            // What is left is the imbalance of a singular system, which was found to be within the tolerance.
            Outcome::Stopped(StopReason::Inconsistent { .. }) => is_vouched_for,
            Outcome::Stopped(_) => false,
        };
        let mut x = self.copy_x();
        kernel::add_scaled(&mut x, 1.0, engine.solution());
        if !(is_usable && self.live.replace_x(&x).is_ok()) {
            return self.reject_correction(outcome, is_vouched_for && is_current, work);
        }
        if let Some(verdict) = self.anew.verdict.as_mut().filter(|_| is_vouched_for) {
            verdict.tighten(engine.error_bound(), kernel::max_abs(&x));
        }
        // One correction gains at most 12 digits. Another one follows if this one started above the floor and paid off.
        let (before, after) = (engine.rhs_norm(), engine.true_residual_norm());
        let (last, count) = self.anew.corrections;
        self.anew.corrections = (version, if last == version { count + 1 } else { 1 });
        let needs_more = self.anew.corrections.1 < CORRECTIONS_MAX
            && before > self.reachable_limit()
            && self.updates.limit() < after
            && after < 1e-3 * before;
        self.updates.is_refined = is_current && !needs_more;
        self.estimate.follow(engine.stretch());
        self.note_norm(self.live.residual_norm());
        let residual_norm = after + self.reachable_limit();
        let is_solved = !needs_more && (residual_norm <= residual_threshold || is_vouched_for);
        self.solved = is_solved.then(|| Settlement {
            version,
            residual_norm,
            residual_threshold: residual_threshold.max(residual_norm),
        });
        if self.updates.is_refined && !self.is_settled() {
            self.solved = None;
            self.ask_for_new_solve();
        }
        self.anew.reusable = Some(engine).filter(|_| version >= self.anew.matrix_version);
        SolvedAnew::Settled(work)
    }

    /// Decides what follows a correction solve that failed. `is_last` tells whether the current version has already been
    /// solved from scratch.
    fn reject_correction(&mut self, outcome: Outcome, is_last: bool, work: Work) -> SolvedAnew {
        match outcome {
            _ if !is_last => {
                self.ask_for_new_solve();
                SolvedAnew::Advanced(work)
            }
            // Rounding allows nothing better than the solution from scratch.
            Outcome::Converged { .. }
            | Outcome::Stopped(StopReason::PrecisionLimit { .. } | StopReason::Singular { .. }) => {
                self.updates.is_refined = true;
                SolvedAnew::Settled(work)
            }
            Outcome::Stopped(reason) => {
                self.anew.is_needed = true;
                self.anew.verdict.iter_mut().for_each(|verdict| verdict.is_solved = false);
                SolvedAnew::Stopped(reason)
            }
        }
    }

    fn take_solution(
        &mut self,
        mut engine: Box<Engine>,
        version: u64,
        outcome: Outcome,
        work: Work,
    ) -> SolvedAnew {
        let is_solved = matches!(outcome, Outcome::Converged { .. });
        self.iteration.abandon();
        self.live.replace_x(engine.solution()).expect("a solve ends with a finite x");
        let verdict = Verdict::of(&mut engine, version, is_solved);
        // What was learned about earlier matrices must not make this one look ill conditioned.
        self.estimate = NormEstimate::of(engine.stretch());
        self.look_at_all_rows();
        self.note_norm(self.live.residual_norm());
        self.relaxation_failed = false;
        let is_resolved = engine.holds_factor()
            || !self.is_near_floor() && self.max_at_most <= self.updates.limit();
        self.updates.is_refined = version == self.version && is_resolved;
        self.solved = (is_solved && (is_resolved || version < self.version)).then(|| Settlement {
            version,
            residual_norm: engine.true_residual_norm(),
            residual_threshold: engine.residual_threshold(),
        });
        // The matrix may be another by now.
        let is_present = version >= self.anew.matrix_version;
        let is_delicate = if is_present { engine.is_delicate() } else { self.is_delicate() };
        self.anew.is_needed = !is_solved || is_delicate || self.is_ill_conditioned();
        self.anew.verdict = Some(verdict);
        let is_of_use = self.anew.is_needed && is_present;
        let is_reusable = is_solved || engine.holds_factor();
        self.anew.reusable = Some(engine).filter(|_| is_of_use && is_reusable);
        match outcome {
            Outcome::Converged { .. } => SolvedAnew::Settled(work),
            Outcome::Stopped(reason) => SolvedAnew::Stopped(reason),
        }
    }

    /// What a solve has found out about the present version.
    fn verdict(&self) -> Option<&Verdict> {
        self.anew.verdict.as_ref().filter(|verdict| verdict.version == self.version)
    }

    pub(super) fn has_verdict(&self) -> bool {
        self.verdict().is_some()
    }

    /// Whether only a solve from scratch may settle the system.
    pub(super) fn is_left_to_new_solve(&self) -> bool {
        self.anew.is_needed
    }

    /// Whether the system is solved, if a solve from scratch decides that. Its verdict is final for its version.
    pub(super) fn settled_anew(&self) -> Option<bool> {
        let verdict = self.verdict().map(|verdict| verdict.is_solved);
        verdict.or(self.anew.is_needed.then_some(false))
    }

    /// The threshold of the residual norm, if a solve from scratch has decided the current version.
    pub(super) fn threshold_anew(&self) -> Option<f64> {
        // The live system measures in working precision, which adds its own rounding errors.
        let measured = |it: &Verdict| {
            if it.is_solved && self.live.is_fresh() { self.norm_at_most } else { 0.0 }
        };
        self.verdict().map(|verdict| verdict.residual_threshold.max(measured(verdict)))
    }

    pub(super) fn bound_anew(&self) -> Option<StatedBound> {
        self.verdict().filter(|_| self.anew.is_needed).map(|verdict| verdict.accuracy.error_bound)
    }

    /// What a solve of the present version has found, which stands while `x` is that of the solve.
    pub(super) fn bound_of_solve(&self) -> Option<StatedBound> {
        let verdict = self.verdict().filter(|verdict| verdict.is_solved)?;
        Some(verdict.accuracy.error_bound).filter(|bound| bound.kind != BoundKind::None)
    }

    /// All that is known of how good `x` is.
    pub fn accuracy(&mut self) -> Accuracy {
        let error_bound = self.error_bound();
        let of_verdict = self.verdict().map(|verdict| verdict.accuracy.clone());
        match (error_bound.kind, of_verdict) {
            (BoundKind::None, Some(accuracy)) => accuracy,
            (_, Some(accuracy)) => Accuracy { error_bound, ..accuracy },
            (BoundKind::None, None) => Accuracy::of_bound(error_bound),
            (_, None) => {
                let error = error_bound.relative.unwrap_or(f64::INFINITY);
                let accuracy_warning = Accuracy::accuracy_warning(error, 0.0).map(str::to_owned);
                Accuracy { accuracy_warning, ..Accuracy::of_bound(error_bound) }
            }
        }
    }

    /// What `A` leaves open, as far as that is known of the present version.
    pub fn undetermined(&self) -> &[Undetermined] {
        self.verdict().map_or(&[], |verdict| &verdict.accuracy.undetermined)
    }
}

impl Verdict {
    fn of(engine: &mut Engine, version: u64, is_solved: bool) -> Self {
        let (accuracy, residual_threshold) = (engine.accuracy(), engine.residual_threshold());
        Self { version, is_solved, residual_threshold, accuracy }
    }

    /// Replaces the error bound after a correction of `x`, whose largest entry is now `size`. The error of `x` is that
    /// of the correction plus one rounding.
    fn tighten(&mut self, of_correction: StatedBound, size: f64) {
        let absolute = of_correction.absolute + f64::EPSILON * size;
        let Accuracy { error_bound, accuracy_warning, .. } = &mut self.accuracy;
        if absolute < error_bound.absolute {
            let was_tight = error_bound.is_tight();
            *error_bound = StatedBound::stated(of_correction.kind, absolute, size);
            // A warning beside a tight bound is about the conditioning of the matrix, and stays.
            accuracy_warning.take_if(|_| !was_tight && error_bound.is_tight());
        }
    }

    fn unsolved(version: u64) -> Self {
        let accuracy = Accuracy::of_bound(StatedBound::NONE);
        Self { version, is_solved: false, residual_threshold: 0.0, accuracy }
    }
}

impl Anew {
    /// For a system that was solved as a whole just now, which counts as version 0.
    pub fn after(engine: &mut Engine) -> Self {
        let Some(outcome) = engine.outcome().cloned() else {
            return Self { is_needed: engine.is_delicate(), ..Self::default() };
        };
        let is_solved = matches!(outcome, Outcome::Converged { .. });
        let verdict = Verdict::of(engine, 0, is_solved);
        let is_needed = !is_solved || engine.is_delicate();
        Self { is_needed, verdict: Some(verdict), ..Self::default() }
    }

    /// Versions are counted from here on.
    pub fn begin_at(&mut self, version: u64) {
        self.matrix_version = version;
        self.verdict.iter_mut().for_each(|verdict| verdict.version = version);
    }

    /// The matrix is another from this version on.
    pub fn matrix_changed(&mut self, version: u64) {
        (self.reusable, self.matrix_version) = (None, version);
    }

    /// Nothing that was found out counts any more.
    pub fn forget(&mut self) {
        (self.running, self.reusable, self.verdict) = (None, None, None);
    }

    /// Lets the verdict on the previous version stand for `version`, which is the same system.
    pub fn carry_verdict_to(&mut self, version: u64) {
        if let Some(verdict) = self.verdict.as_mut().filter(|it| it.version + 1 == version) {
            verdict.version = version;
        }
    }

    pub fn heed(&mut self, token: &CancelToken) {
        self.running.iter_mut().for_each(|running| running.engine.heed(token.clone()));
    }

    pub fn retire(&mut self) {
        (self.running, self.reusable) = (None, None);
    }

    pub fn memory_bytes(&self) -> u64 {
        let running = self.running.iter().map(|running| &running.engine);
        running.chain(&self.reusable).map(|engine| engine.memory_bytes()).sum()
    }
}
