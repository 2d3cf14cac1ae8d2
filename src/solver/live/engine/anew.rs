//! New solves of a live system as a whole, for systems that the engines of changes are not made for: singular
//! ones, rows of very different scales, and whatever those engines have not settled. What a live session says of
//! such a system is then what a new session says of it.
//!
//! The solve works on a copy, from zero, so that nothing of an `x` that solved nothing stays. Changes on the way
//! are for the next one. While only `b` changes, the next one has the factor of the last.

use super::LiveEngine;
use super::report::Settlement;
use crate::solver::accuracy::{Accuracy, BoundKind, StatedBound};
use crate::solver::analysis::Analysis;
use crate::solver::engine::Engine;
use crate::solver::live::state::LiveSystem;
use crate::solver::options::SolveOptions;
use crate::solver::outcome::{Outcome, Preparation, Refusal, Step, StopReason, Work};
use crate::solver::undetermined::Undetermined;

/// Who solves the whole system, and what was found out so.
#[derive(Debug, Default)]
pub(super) struct Anew {
    /// Only a new solve may call the system settled.
    is_needed: bool,
    /// A solve that is under way, of this version.
    running: Option<(Box<Engine>, u64)>,
    /// One that has ended, with a factor of the present matrix.
    factored: Option<Box<Engine>>,
    /// The version that changed the matrix last.
    matrix_version: u64,
    verdict: Option<Verdict>,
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
        self.anew.running.is_some() || (self.anew.is_needed && self.verdict().is_none())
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
            Some((engine, _)) => (engine.next_step_work(), !engine.is_set_up()),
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
        match (&self.anew.running, &self.anew.factored) {
            (Some((engine, _)), _) => engine.next_step_bytes(),
            (None, Some(_)) => 0,
            (None, None) => self.live.snapshot_bytes(),
        }
    }

    /// Does the next piece of it: the copy, a set-up, or as many iterations as fit into `entries_max`.
    pub fn solve_anew(&mut self, entries_max: u64) -> SolvedAnew {
        let Some((mut engine, version)) = self.anew.running.take() else {
            return self.begin_new_solve();
        };
        let mut done = Work::default();
        while done.nonzeros <= entries_max {
            match engine.step() {
                Step::Prepared(preparation) => {
                    self.anew.running = Some((engine, version));
                    return SolvedAnew::Prepared(preparation);
                }
                Step::Iterated(progress) => done += progress.work,
                // A set-up may follow, which is a piece of its own.
                Step::Switched(_) => break,
                Step::Finished(outcome) => {
                    return self.take_solution(engine, version, outcome, done);
                }
            }
        }
        self.anew.running = Some((engine, version));
        SolvedAnew::Advanced(done)
    }

    fn begin_new_solve(&mut self) -> SolvedAnew {
        let work = self.copy_work();
        let begun = match self.anew.factored.take() {
            Some(engine) => Ok(engine.with_rhs(self.live.rhs().to_vec())),
            None => begin(&self.live, self.options()),
        };
        match begun {
            Ok(mut engine) => {
                engine.heed(self.unwanted.clone());
                self.anew.running = Some((Box::new(engine), self.version));
                SolvedAnew::Advanced(work)
            }
            // Nobody needs a method for that.
            Err(_) if self.rest_at_zero() => {
                let verdict = Verdict { is_solved: true, ..Verdict::unsolved(self.version) };
                self.anew.verdict = Some(verdict);
                SolvedAnew::Settled(work)
            }
            Err(refusal) => {
                self.anew.verdict = Some(Verdict::unsolved(self.version));
                SolvedAnew::Refused(refusal)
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
        self.estimate.follow(engine.stretch());
        self.look_at_all_rows();
        self.note_norm(self.live.residual_norm());
        self.relaxation_failed = false;
        self.solved = is_solved.then(|| Settlement {
            version,
            residual_norm: engine.true_residual_norm(),
            residual_threshold: engine.residual_threshold(),
        });
        // The matrix may be another by now.
        let is_present = version >= self.anew.matrix_version;
        let is_delicate = if is_present { engine.is_delicate() } else { self.is_delicate() };
        self.anew.is_needed = !is_solved || is_delicate;
        self.anew.verdict = Some(Verdict::of(&mut engine, version, is_solved));
        let is_of_use = self.anew.is_needed && is_present;
        self.anew.factored = Some(engine).filter(|engine| is_of_use && engine.holds_factor());
        match outcome {
            Outcome::Converged { .. } => SolvedAnew::Settled(work),
            Outcome::Stopped(reason) => SolvedAnew::Stopped(reason),
        }
    }

    /// What a solve has found out about the present version.
    fn verdict(&self) -> Option<&Verdict> {
        self.anew.verdict.as_ref().filter(|verdict| verdict.version == self.version)
    }

    /// Whether the system is settled, where only a new solve can say so.
    pub(super) fn settled_anew(&self) -> Option<bool> {
        let verdict = self.verdict().map(|verdict| verdict.is_solved);
        if self.anew.is_needed { Some(verdict.unwrap_or(false)) } else { None }
    }

    /// What the residual norm is held to, where only a new solve settles the system.
    pub(super) fn threshold_anew(&self) -> Option<f64> {
        self.verdict().filter(|_| self.anew.is_needed).map(|verdict| verdict.residual_threshold)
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
                let certainty = Accuracy::certainty(error, 0.0).map(str::to_owned);
                Accuracy { certainty, ..Accuracy::of_bound(error_bound) }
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
        (self.factored, self.matrix_version) = (None, version);
    }

    /// Nothing that was found out counts any more.
    pub fn forget(&mut self) {
        (self.running, self.factored, self.verdict) = (None, None, None);
    }

    pub fn retire(&mut self) {
        (self.running, self.factored) = (None, None);
    }

    pub fn memory_bytes(&self) -> u64 {
        let running = self.running.iter().map(|(engine, _)| engine);
        running.chain(&self.factored).map(|engine| engine.memory_bytes()).sum()
    }
}

fn begin(live: &LiveSystem, options: &SolveOptions) -> Result<Engine, Refusal> {
    let system = live.to_system();
    let analysis = Analysis::of(&system);
    Engine::new(system, analysis, None, options.clone())
}
