//! The cold solve: from a system and an initial guess to a solution, one step at a time.
//!
//! A method reports a tracked residual. Convergence is claimed only for a residual that was measured as `b − A x` and
//! checked row by row.

mod accuracy;
mod announced;
mod apart;
mod best;
mod claims;
mod correcting;
mod ending;
mod fallback;
mod handover;
mod held;
mod midway;
mod opening;
mod other_methods;
mod rows;
pub(crate) mod scaling;

use std::collections::VecDeque;

use crate::analysis::Analysis;
use crate::bounds::digest::RowDigest;
use crate::cold::announced::Announced;
use crate::cold::apart::Apart;
use crate::cold::best::Best;
use crate::cold::claims::{FalseClaims, Stall};
use crate::cold::held::{Held, Released, Worked};
use crate::cold::midway::Midway;
use crate::cold::scaling::{ScaledArrays, Scaling};
use crate::method::choice::Choice;
use crate::method::monitor::Monitor;
use crate::method::watch::{Outlook, Watch};
use crate::method::{Method, hybrid};
use crate::sparse::iterate::{Advance, Iterate, Problem};
use crate::sparse::system::{LinearSystem, Rows};
use crate::sparse::{huge_pages, kernel, solved};
use crate::types::accuracy::Accuracy;
use crate::types::cancel::CancelToken;
use crate::types::options::Options;
use crate::types::outcome::{Outcome, Progress, Refusal, Step, StopReason, Work};
use crate::types::undetermined::Undetermined;

pub use crate::method::choice::Selection;
pub(crate) use accuracy::SUSPECT_JUDGED_MAX;
pub(crate) use handover::Handover;
pub use other_methods::OtherMethods;

/// A solve that can be stopped and taken up again between any two steps.
#[derive(Debug)]
pub struct Engine {
    system: LinearSystem,
    analysis: Analysis,
    choice: Choice,
    scaling: Scaling,
    scaled: Option<ScaledArrays>,
    rhs_norm: f64,
    method: Method,
    apart: Apart,
    /// Counts beginnings, so that what was set up for another one is known.
    generation: u64,
    iterate: Iterate,
    /// Best state seen at a measurement, where it is not the present one.
    best: Option<Best>,
    /// What the caller sees, where it is not the iterate itself.
    announced: Option<Announced>,
    monitor: Monitor,
    iteration: u64,
    claims: FalseClaims,
    /// How far the tracked norm was off at most, since somebody asked.
    gap: f64,
    /// What each row of the system should hold.
    digests: Vec<RowDigest>,
    /// Why `direct` failed, where `hybrid` went on without it.
    factorisation_failed: Option<StopReason>,
    /// Whether `hybrid` has already tried a factorization in place of an iterative method.
    has_tried_fallback: bool,
    /// The system that was given, where another is worked on because it is singular.
    held: Option<Box<Held>>,
    released: Option<Box<Released>>,
    undetermined: Vec<Undetermined>,
    /// Parts beyond those.
    undetermined_omitted: usize,
    /// The residual norm of a solution where rounding allows none that meets the tolerance; else 0.
    attained_norm: f64,
    /// Part of the threshold that is aimed at, where more than that is needed to solve every row, or to tell what
    /// balances.
    closeness: f64,
    /// The fraction of the threshold that the iteration aims at as a best effort: see [`Engine::aim_for_updates`].
    aim: f64,
    /// The matrix is too near to singular ones in too many ways to tell which it is.
    is_taken_as_regular: bool,
    /// For each row, the residual that counts as 0 while only unsolved rows are worked on; empty while every residual
    /// counts.
    row_limits: Vec<f64>,
    /// The residual norm at which the unsolved rows are solved.
    rows_threshold: f64,
    /// The caller's guess, where zero took its place.
    replaced_guess: Option<Vec<f64>>,
    midway: Option<Midway>,
    /// An estimate of `‖A⁻¹‖` from the factorization that checked an iterative solve; 0 without one.
    inverse_norm: f64,
    /// How good `x` is in the end, once somebody asked.
    accuracy: Option<Accuracy>,
    outcome: Option<Outcome>,
    unwanted: CancelToken,
}

impl Engine {
    /// Checks options and guess against the system and chooses the method. O(nnz) at most; the heavy
    /// set-up is the first step.
    ///
    /// # Errors
    /// A [`Refusal`] when the method cannot work on this system, with the one that would.
    pub fn new(
        system: LinearSystem,
        analysis: Analysis,
        initial_guess: Option<Vec<f64>>,
        options: Options,
    ) -> Result<Self, Refusal> {
        Self::scaled_by(Scaling::of, system, analysis, initial_guess, options)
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
    ) -> Result<Self, Refusal> {
        Self::scaled_by(|_, _| Scaling::NONE, system, analysis, initial_guess, options)
    }

    fn scaled_by(
        scaling: fn(Rows, &[f64]) -> Scaling,
        system: LinearSystem,
        analysis: Analysis,
        initial_guess: Option<Vec<f64>>,
        options: Options,
    ) -> Result<Self, Refusal> {
        if let Some(fault) = options.faults().into_iter().next() {
            return Err(fault.into());
        }
        opening::check_guess(&system, initial_guess.as_deref())?;
        let worked = held::of(system, analysis);
        let mut candidates =
            VecDeque::from(hybrid::candidates(&worked.analysis, worked.system.rows(), &options)?);
        let candidate = candidates.pop_front().expect("there is always a candidate");
        let choice = Choice::of(candidate, candidates, options);
        let x = initial_guess.unwrap_or_else(|| huge_pages::zeros(worked.system.order()));
        let scaling = scaling(worked.system.rows(), worked.system.rhs());
        Ok(Self::begin_with(worked, scaling, (choice.method(), choice), x))
    }

    /// Starts a solve from zero with the same matrix, another finite `b` of length n and another tolerance. Reuses the
    /// factorization or preconditioner, and the null space if one was found. O(nnz).
    pub fn with_rhs(self, rhs: Vec<f64>, tolerance: f64) -> Self {
        let (matrix, _) = self.system.into_parts();
        let given = LinearSystem::new(matrix, rhs).expect("it was checked, and so is b");
        let worked = held::again(given, self.analysis, self.released);
        let x = huge_pages::zeros(worked.system.order());
        let mut method = self.method;
        method.restart();
        let scaling = match self.scaling {
            Scaling::NONE => Scaling::NONE,
            _ => Scaling::of(worked.system.rows(), worked.system.rhs()),
        };
        let Choice { options, candidate, candidates, .. } = self.choice;
        let choice = Choice::of(candidate, candidates, Options { tolerance, ..options });
        Self::begin_with(worked, scaling, (method, choice), x)
    }

    /// Creates the current method, before its setup. A factorization is told if the matrix is known to be nonsingular.
    fn fresh_method(&self) -> Method {
        let mut method = self.choice.method();
        if self.is_taken_as_regular {
            method.take_as_regular();
        }
        method
    }

    /// Whether it has ended with a factorisation, which solves any other `b` as well.
    pub fn holds_factor(&self) -> bool {
        let is_factored = self.choice.is_direct() && self.method.is_set_up();
        is_factored && self.outcome.is_some()
    }

    fn begin_with(
        Worked { system, analysis, held }: Worked,
        scaling: Scaling,
        (mut method, choice): (Method, Choice),
        x: Vec<f64>,
    ) -> Self {
        let scaled = scaling.apply(system.rows(), system.rhs());
        let digests = digests_of(held.as_ref().map_or(&system, |held| &held.given));
        let is_taken_as_regular =
            analysis.nonsingular() || held.as_ref().is_some_and(|held| held.is_complete());
        if is_taken_as_regular {
            method.take_as_regular();
        }
        let mut engine = Self {
            rhs_norm: kernel::norm2(system.rhs()),
            choice,
            method,
            apart: Apart::default(),
            generation: 0,
            iterate: Iterate { x, r: vec![], norm: f64::INFINITY, is_true: false },
            best: None,
            announced: None,
            monitor: Monitor::new(None, f64::INFINITY),
            iteration: 0,
            claims: FalseClaims::default(),
            gap: 0.0,
            digests,
            factorisation_failed: None,
            has_tried_fallback: false,
            held,
            released: None,
            undetermined: vec![],
            undetermined_omitted: 0,
            attained_norm: 0.0,
            closeness: 1.0,
            aim: 1.0,
            is_taken_as_regular,
            row_limits: vec![],
            rows_threshold: 0.0,
            replaced_guess: None,
            midway: None,
            inverse_norm: 0.0,
            accuracy: None,
            outcome: None,
            unwanted: CancelToken::new(),
            system,
            analysis,
            scaling,
            scaled,
        };
        engine.open();
        engine
    }

    /// Does the next piece of work: one set-up or one iteration.
    pub fn step(&mut self) -> Step {
        if let Some(outcome) = &self.outcome {
            return Step::Finished(outcome.clone());
        }
        self.announced = None;
        if self.monitor.watch.is_none() {
            self.begin();
        }
        if let Some(step) = self.settle_claim() {
            return step;
        }
        let max_iterations = self.choice.options.max_iterations;
        if self.iteration >= max_iterations {
            let residual_norm = self.scaling.unscale_norm(self.iterate.norm);
            return self.stop(StopReason::IterationLimit { max_iterations, residual_norm });
        }
        let foreseen = self.next_step_work();
        let (problem, method, iterate) = self.parts();
        let advance = method.step(&problem, iterate);
        let work = if let Advance::Iterated(work) = &advance { *work } else { Work::default() };
        self.after_advance(advance, work, foreseen)
    }

    fn after_advance(&mut self, advance: Advance, work: Work, foreseen: Work) -> Step {
        match advance {
            Advance::Prepared(preparation) => Step::Prepared(preparation),
            Advance::Iterated(_) => self.after_iteration(work),
            Advance::Failed(reason) => {
                let pins = self.method.take_pins();
                if let Some(step) = pins.and_then(|pins| self.pin(pins, foreseen)) {
                    return step;
                }
                let reason = self.in_callers_scale(reason);
                self.give_up(reason)
            }
            Advance::Unaffordable(why) => {
                self.settle();
                match self.choice.candidates.pop_front() {
                    Some(next) => self.switch(next, why, None),
                    None => unreachable!("the last candidate has no limit of operations"),
                }
            }
        }
    }

    /// What the first step does before it works.
    fn begin(&mut self) {
        if !self.choice.is_direct() {
            self.settle_in_memory();
        }
        self.begin_watch();
    }

    /// Puts what every iteration streams through onto huge pages.
    fn settle_in_memory(&mut self) {
        let Rows { pointers, indices, values, .. } = self.system.rows();
        huge_pages::gather(pointers);
        huge_pages::gather(indices);
        huge_pages::gather(values);
        huge_pages::gather(self.system.rhs());
    }

    fn begin_watch(&mut self) {
        let patience = self.method.patience(self.system.order());
        let norm = self.iterate.norm;
        self.monitor.watch =
            Some(Watch::new(self.choice.candidate.method, patience, self.iteration, norm));
    }

    /// Checks a tracked norm below the threshold against a measured one.
    fn settle_claim(&mut self) -> Option<Step> {
        if !self.makes_claim() {
            return None;
        }
        self.settle();
        self.aim = 1.0;
        let closeness = self.closeness;
        if self.is_solved() {
            if !self.has_decided_balance() {
                self.method.restart();
                return None;
            }
            return Some(self.finish_converged());
        }
        if self.closeness < closeness {
            self.method.residual_replaced();
            return None;
        }
        self.method.restart();
        let found = self.claims.note_false(self.iteration, self.iterate.norm);
        if let Some(Stall { window, expected_fall_percent }) = found {
            let method = self.choice.candidate.method;
            let residual_norm = self.scaling.unscale_norm(self.iterate.norm);
            let reason =
                StopReason::Stagnated { method, residual_norm, window, expected_fall_percent };
            return Some(self.give_up(reason));
        }
        None
    }

    /// Whether the next step looks at `x` and does not work on it. Where a guess solves the system, a factorisation has
    /// still to tell whether others do.
    fn makes_claim(&self) -> bool {
        let is_unasked = matches!(&self.method, Method::Direct(direct) if !direct.has_refined())
            && !self.is_taken_as_regular;
        self.iterate.norm <= self.threshold() && !self.method.is_refining() && !is_unasked
    }

    /// Brings `x` up to date and measures its residual, if either lags behind.
    fn settle(&mut self) {
        let (problem, method, iterate) = self.parts();
        method.settle(&problem, iterate);
        if !iterate.is_true {
            let tracked = iterate.norm;
            iterate.measure(&problem);
            self.note_gap(tracked, self.iteration - self.monitor.measured_at);
        }
        self.monitor.measured_at = self.iteration;
        self.monitor.measured_norm = self.iterate.norm;
    }

    fn after_iteration(&mut self, mut work: Work) -> Step {
        self.iteration += 1;
        self.note_midway();
        let outlook = Outlook {
            iteration: self.iteration,
            iterations_left: self.choice.options.max_iterations.saturating_sub(self.iteration),
            threshold: self.threshold(),
        };
        let limits = (self.choice.options.max_memory_bytes, &self.unwanted);
        let Outlook { iteration, threshold, .. } = outlook;
        let problem = problem(&self.system, self.scaled.as_ref(), threshold, iteration, limits);
        let problem = Problem { row_limits: &self.row_limits, ..problem };
        let check =
            self.monitor.after_iteration(&problem, &mut self.method, &mut self.iterate, outlook);
        if let Some((tracked, iterations)) = check.replaced {
            self.note_gap(tracked, iterations);
        }
        if let Some(measurement) = check.measurement {
            work += measurement;
            self.keep_best();
        }
        let norm = self.iterate.norm;
        // A factorization decides by itself when it is done.
        if let Some(reason) = check.alarm.filter(|_| !self.choice.is_direct())
            && (self.aim < 1.0 || self.may_fall_back() || !self.is_only_slow(&reason))
        {
            let reason = self.in_callers_scale(reason);
            return self.give_up(reason);
        }
        if let Some(step) = self.fall_back_if_slow() {
            return step;
        }
        Step::Iterated(Progress {
            iteration: self.iteration,
            residual_norm: self.scaling.unscale_norm(norm),
            residual_is_true: self.norm_is_true() && !self.method.holds_back(),
            work,
        })
    }

    /// Whether a method that is guaranteed to converge should continue: it is above the rounding floor, and its best
    /// residual still improves, however slowly.
    fn is_only_slow(&self, reason: &StopReason) -> bool {
        hybrid::certain(&self.analysis, &self.choice.candidate, &self.choice.options)
            && !self.monitor.watch.as_ref().is_some_and(Watch::is_stuck)
            && self.iterate.norm.is_finite()
            && self.precision_limit(reason).is_none()
    }

    /// Whether a row of the caller's system holds what the solve was opened with.
    fn is_intact(&self, row: usize, rows: Rows<'_>, rhs: f64) -> bool {
        self.digests[row] == RowDigest::of(rows.entries(row), rhs)
    }

    /// The problem in the engine's scale, beside the method and the iterate that work on it.
    fn parts(&mut self) -> (Problem<'_>, &mut Method, &mut Iterate) {
        let threshold = self.threshold();
        let scaled = self.scaled.as_ref();
        let limits = (self.choice.options.max_memory_bytes, &self.unwanted);
        let problem = problem(&self.system, scaled, threshold, self.iteration, limits);
        let problem = Problem { row_limits: &self.row_limits, ..problem };
        (problem, &mut self.method, &mut self.iterate)
    }

    fn problem(&self) -> Problem<'_> {
        let (scaled, threshold) = (self.scaled.as_ref(), self.threshold());
        let limits = (self.choice.options.max_memory_bytes, &self.unwanted);
        let problem = problem(&self.system, scaled, threshold, self.iteration, limits);
        Problem { row_limits: &self.row_limits, ..problem }
    }

    /// The threshold in the engine's scale, for what is worked on.
    fn threshold(&self) -> f64 {
        match &self.scaled {
            _ if !self.row_limits.is_empty() => self.rows_threshold,
            None => self.aim * self.closeness * self.residual_threshold(),
            Some(scaled) => self.choice.options.tolerance * kernel::norm2(&scaled.rhs),
        }
    }

    /// What the next [`step`](Self::step) is expected to cost, and did where it ends a method.
    pub fn next_step_work(&self) -> Work {
        if self.outcome.is_some() {
            return Work::default();
        }
        let problem = self.problem();
        if self.makes_claim() {
            return self.announce_work() + self.work_to_let_go();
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
    pub fn aim_for_updates(&mut self) {
        let Options { tolerance, update_tolerance, .. } = self.choice.options;
        if update_tolerance > 0.0 {
            self.aim = update_tolerance.max(solved::NOISE / tolerance).min(1.0);
        }
    }

    /// Lowers the memory that factors may take to what there is. To be called before the first step.
    pub fn limit_memory(&mut self, bytes_max: u64) {
        self.choice.limit_memory(bytes_max);
        self.method = self.fresh_method();
    }

    /// What [`heed`](Self::heed) was given.
    pub(crate) fn unwanted(&self) -> CancelToken {
        self.unwanted.clone()
    }

    /// Leaves a factorisation off as soon as `unwanted` is set. The step that did it reports a set-up;
    /// the next one would begin it anew.
    pub fn heed(&mut self, unwanted: CancelToken) {
        self.unwanted = unwanted;
    }

    /// Whether the next step is no set-up.
    pub fn is_set_up(&self) -> bool {
        self.method.is_set_up()
    }

    /// Whether the system asked for more than its method: it is singular, its rows are of scales so different that one
    /// threshold does not fit all, or no `x` in 64 bits meets the tolerance.
    pub fn is_delicate(&self) -> bool {
        let is_singular = self.held.is_some() || !self.undetermined.is_empty();
        is_singular || self.has_uneven_rows() || self.attained_norm > 0.0
    }

    /// How the solve ended, if it has.
    pub fn outcome(&self) -> Option<&Outcome> {
        self.outcome.as_ref()
    }

    /// Bytes that the next [`step`](Self::step) is predicted to take beyond
    /// [`memory_bytes`](Self::memory_bytes) while it runs: those of a factorisation or a hierarchy.
    pub fn next_step_bytes(&self) -> u64 {
        if self.outcome.is_some() || self.waits_for_set_up() {
            return 0;
        }
        let is_judging = self.held.is_some() && self.makes_claim();
        let pins = if is_judging { self.pins_in_doubt() } else { vec![] };
        self.method.next_step_bytes(&self.problem()) + self.bytes_to_judge(&pins)
    }

    /// Bytes held by system, `x` and the method's own vectors and factors.
    pub fn memory_bytes(&self) -> u64 {
        let scaled =
            self.scaled.as_ref().map_or(0, |scaled| scaled.values.len() + scaled.rhs.len());
        let kept = self.best.as_ref().map_or(0, |best| best.x.len());
        let announced = self.announced.as_ref().map_or(0, Announced::len);
        let replaced = self.replaced_guess.as_ref().map_or(0, Vec::len);
        let midway = self.midway.as_ref().map_or(0, Midway::len) + self.row_limits.len();
        let vectors = self.iterate.x.len()
            + self.iterate.r.len()
            + kept
            + announced
            + scaled
            + replaced
            + midway;
        let digests = (size_of::<RowDigest>() * self.digests.len()) as u64;
        let method = self.method.memory_bytes();
        let given = self.held.as_ref().map_or(0, |held| held.given.memory_bytes());
        self.system.memory_bytes() + given + digests + 8 * vectors as u64 + method
    }
}

fn digests_of(system: &LinearSystem) -> Vec<RowDigest> {
    let (rows, rhs) = (system.rows(), system.rhs());
    (0..rhs.len()).map(|row| RowDigest::of(rows.entries(row), rhs[row])).collect()
}

fn problem<'a>(
    system: &'a LinearSystem,
    scaled: Option<&'a ScaledArrays>,
    threshold: f64,
    iteration: u64,
    (max_memory_bytes, unwanted): (u64, &'a CancelToken),
) -> Problem<'a> {
    let (rows, rhs) = match scaled {
        None => (system.rows(), system.rhs()),
        Some(scaled) => (Rows { values: &scaled.values, ..system.rows() }, scaled.rhs.as_slice()),
    };
    Problem { threshold, iteration, max_memory_bytes, ..Problem::new(rows, rhs, unwanted) }
}
