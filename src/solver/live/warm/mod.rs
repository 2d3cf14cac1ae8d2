//! The warm method of a live system: the one that the solve ended with, its preconditioner or factor
//! kept. Owns which method that is, what it is foreseen to take, and its runs (from one kept state to
//! the next); how a run ends is `run_end`'s, set-ups in the background are `renewal`'s.

mod choosing;
pub(crate) mod iteration_run;
mod renewal;
mod run_end;
pub(crate) mod standing;
pub(crate) mod start_snapshot;
pub(crate) mod wear;

use crate::analysis::Analysis;
use crate::cold::{Handover, Selection};
use crate::live::report::{LiveEnd, LiveStop, LiveWork, SetUpKind};
use crate::live::system::{EntryChange, LiveSystem};
use crate::live::warm::iteration_run::{IterationRun, RunEnd};
use crate::live::warm::standing::{Class, Standing};
use crate::live::warm::wear::Wear;
use crate::method::Method;
use crate::method::choice::Choice;
use crate::method::snapshot::Snapshot;
use crate::preconditioner::Diagonals;
use crate::sparse::iterate::{Advance, Problem};
use crate::types::cancel::CancelToken;
use crate::types::options::{MethodName, Options};
use crate::types::outcome::{StopReason, Work};

pub(crate) use choosing::{AnalysisParts, AnalysisTask};

/// How small the residual norm must become, and how small it should.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Aim {
    /// `tolerance · ‖b‖₂`.
    pub threshold: f64,
    /// Below the threshold, so that few rows stay above theirs and small changes need no work.
    pub target: f64,
    /// The version of the system that it is for.
    pub version: u64,
    /// What is being set up elsewhere meanwhile.
    pub pending: Option<SetUpKind>,
}

/// The method in force, and what stands ready behind it.
#[derive(Debug)]
pub(crate) struct Iteration {
    choice: Choice,
    /// What the candidates were chosen for.
    class: Class,
    /// Entries of `A` that have changed since then.
    changed_since_analysis: u64,
    /// The next analysis is not to be made apart: the last one did not come home, or too late.
    analyses_here: bool,
    method: Method,
    /// What is to take its place, set up in part. The rest is of the same snapshot: an ordering is of one pattern.
    begun: Option<(Box<Method>, Box<Snapshot>)>,
    /// Counts candidates taken, so that what was set up for another one is known.
    generation: u64,
    wear: Wear,
    /// What a set-up that is no more than a diagonal has to follow.
    diagonals: Diagonals,
    run: Option<IterationRun>,
    /// Over all methods, the solve included.
    iteration: u64,
    /// Since the last change or arrival.
    iterations_since: u64,
    /// Nothing is left to try before the next change.
    stop: Option<LiveStop>,
    unwanted: CancelToken,
}

/// The parts of a solve that are not the method's.
pub(crate) struct Rest {
    pub system: crate::sparse::system::LinearSystem,
    pub analysis: Analysis,
    pub x: Vec<f64>,
}

impl Iteration {
    pub fn of(handover: Handover) -> (Self, Rest) {
        let Handover {
            system,
            analysis,
            choice,
            method,
            is_set_up_out: _,
            generation,
            x,
            iteration,
            unwanted,
        } = handover;
        let iteration = Self {
            class: Standing::of(&analysis).class(),
            analyses_here: false,
            changed_since_analysis: 0,
            wear: Wear::after(&choice.candidate, iteration, choice.options.tolerance),
            diagonals: Diagonals::none(),
            begun: None,
            generation,
            run: None,
            iterations_since: 0,
            stop: None,
            choice,
            method,
            iteration,
            unwanted,
        };
        (iteration, Rest { system, analysis, x })
    }

    pub fn options(&self) -> &Options {
        &self.choice.options
    }

    pub fn is_direct(&self) -> bool {
        self.choice.is_direct()
    }

    /// Frees the factor of `direct`, where another engine has one.
    pub fn release_factor(&mut self) {
        if self.is_direct() {
            self.begun = None;
            self.method = self.choice.method();
        }
    }

    /// Frees the vectors of a method that is set up by one pass over the rows, until it works again.
    pub fn release_vectors(&mut self) {
        if !self.choice.candidate.has_long_set_up() {
            self.method = self.choice.method();
        }
    }

    /// Frees all that was set up, for good.
    pub fn retire(&mut self) {
        self.abandon();
        self.begun = None;
        self.method = self.choice.method();
    }

    pub fn selection(&self) -> &Selection {
        &self.choice.selection
    }

    pub fn iteration(&self) -> u64 {
        self.iteration
    }

    /// Is not to be offered before the next change.
    pub fn stop_with(&mut self, stop: LiveStop) {
        self.stop = Some(stop);
    }

    /// Why it is not offered, where nothing is left to try.
    pub fn stop(&self) -> Option<&LiveStop> {
        self.stop.as_ref()
    }

    pub fn limit_memory(&mut self, bytes_max: u64) {
        self.choice.limit_memory(bytes_max);
    }

    pub fn heed(&mut self, unwanted: CancelToken) {
        self.unwanted = unwanted;
    }

    /// `A` or `b` changed: what failed may work now.
    pub fn system_changed(&mut self) {
        self.stop = None;
        self.iterations_since = 0;
        if let Some(run) = &mut self.run {
            run.note_change();
        }
    }

    pub fn entry_changed(&mut self, change: &EntryChange) {
        self.changed_since_analysis += 1;
        self.wear.entry_changed();
        if change.row == change.col && !self.choice.candidate.has_long_set_up() {
            self.diagonals.note(change.row);
        }
        self.run.iter_mut().for_each(|run| run.entry_changed(change));
        self.method.entry_changed();
        if change.is_new && !self.method.is_set_up() {
            // What was ordered so far is of another pattern.
            self.method = self.choice.method();
        }
    }

    /// Whether a run is under way.
    pub fn is_running(&self) -> bool {
        self.run.is_some()
    }

    /// Whether no update has arrived since the current run began, or no run is under way.
    pub fn has_run_without_changes(&self) -> bool {
        !self.run.as_ref().is_some_and(IterationRun::has_changed)
    }

    /// The residual norm that the current run has reached; infinite without a run.
    pub fn run_norm(&self) -> f64 {
        self.run.as_ref().map_or(f64::INFINITY, IterationRun::norm)
    }

    /// Gives a run up; what it has reached is lost.
    pub fn abandon(&mut self) {
        if self.run.take().is_some() {
            self.method.restart();
        }
    }

    /// Until settled from a residual of norm `norm`, the set-up of what has worn out beside. None while
    /// what it cannot do without is being set up.
    pub fn predicted(
        &self,
        live: &LiveSystem,
        class: Class,
        norm: f64,
        aim: Aim,
    ) -> Option<(Work, Work)> {
        if self.waits_for_analysis(class, aim) {
            return None;
        }
        let analysis = match self.wants_analysis(class, aim) {
            true => Self::analysis_work(live),
            false => Work::default(),
        };
        let problem =
            problem(live, live.rhs(), aim.target, (&self.choice.options, &self.unwanted), 0);
        let norm = self.run.as_ref().map_or(norm, |run| run.norm().min(norm));
        let step = self.method.next_work(&problem);
        let product = problem.product_work();
        let vectors = problem.vector_work(4);
        if !self.is_due(&problem, aim) {
            let iterations = self.wear.iterations(norm / aim.target);
            let work = times(step, iterations) + product + vectors;
            return self.method.is_set_up().then_some((work, analysis));
        }
        let iterations = self.wear.fresh_iterations(norm / aim.target);
        let work = match self.method.is_set_up() {
            true => times(step, iterations),
            // What an iteration will take is not known before the first set-up.
            false => match self.wear.step() {
                Work { nonzeros: 0, .. } => times(product, 4 * iterations),
                step => times(step, iterations),
            },
        };
        let work = work + product + vectors;
        let set_up = self.set_up_work(&problem);
        Some(match self.choice.candidate.has_long_set_up() {
            true => (work, set_up + analysis),
            // It is a part of the run.
            false => (work + set_up, analysis),
        })
    }

    /// Whether a set-up is to be made before the method goes on. What is worn goes on as it is while something is being
    /// set up elsewhere.
    fn is_due(&self, problem: &Problem, aim: Aim) -> bool {
        let is_long = self.choice.candidate.has_long_set_up();
        match aim.pending {
            Some(SetUpKind::Method) => false,
            _ if !self.method.is_set_up() => true,
            Some(_) if is_long => false,
            Some(_) | None => self.begun.is_some() || is_long && self.has_worn_out(problem, aim),
        }
    }

    /// A set-up that is no more than a diagonal is made true again, O(changes).
    fn follow_diagonal(&mut self, live: &LiveSystem, work: &mut Work) {
        let changed = std::mem::replace(&mut self.diagonals, Diagonals::none());
        if changed.is_empty() || self.choice.candidate.has_long_set_up() {
            return;
        }
        self.method.follow_diagonal(live.matrix().stored_rows(), &changed);
        self.wear.rebuilt();
        work.nonzeros += changed.count(live.order()) as u64;
    }

    /// Whether going on with what is worn takes longer than setting it up anew, by what was wasted so far
    /// and by what the present run will waste at its pace.
    fn has_worn_out(&self, problem: &Problem, aim: Aim) -> bool {
        let foreseen = self.run.as_ref().map_or(0, |run| {
            let (iterations, fall) = run.progress();
            self.wear.foreseen_waste(
                &self.choice.candidate,
                iterations,
                fall,
                run.norm() / aim.target,
            )
        });
        self.wear.is_out(self.renewal_work(problem), foreseen)
    }

    /// What is left of the set-up.
    fn set_up_work(&self, problem: &Problem) -> Work {
        match &self.begun {
            Some((method, _)) => method.next_work(problem),
            None if self.method.is_set_up() => self.renewal_work(problem),
            None => self.method.next_work(problem) + self.wear.set_up(),
        }
    }

    /// A whole set-up like the one in force.
    fn renewal_work(&self, problem: &Problem) -> Work {
        match &self.method {
            Method::Direct(direct) => direct.renewal_work(problem),
            Method::Jacobi(_)
            | Method::GaussSeidel(_)
            | Method::Cg(_)
            | Method::Bicgstab(_)
            | Method::Gmres(_) => self.choice.method().next_work(problem),
        }
    }

    /// One iteration.
    pub fn step_work(&self, live: &LiveSystem) -> Work {
        let limits = (&self.choice.options, &self.unwanted);
        let problem = problem(live, live.rhs(), 1.0, limits, 0);
        let next = self.method.next_work(&problem);
        match self.method.is_set_up() || self.choice.candidate.has_long_set_up() {
            true => next,
            // The set-up is a part of the run.
            false => next + problem.product_work(),
        }
    }

    /// Beyond what is held, of the set-up that is next.
    pub fn next_step_bytes(&self, live: &LiveSystem) -> u64 {
        let limits = (&self.choice.options, &self.unwanted);
        let problem = problem(live, live.rhs(), 1.0, limits, 0);
        let begun = self.begun.as_ref().map(|(method, _)| method);
        begun.map_or(&self.method, |method| method).next_step_bytes(&problem)
    }

    pub fn memory_bytes(&self) -> u64 {
        let run = self.run.as_ref().map_or(0, IterationRun::memory_bytes);
        let begun = self
            .begun
            .as_ref()
            .map_or(0, |(method, snapshot)| method.memory_bytes() + snapshot.memory_bytes());
        self.method.memory_bytes() + begun + run
    }

    /// Iterates until settled, until a run ends that changes have left behind, or until `entries_max`
    /// is used up. `live` keeps its state until a run ends on a better one.
    pub fn work(
        &mut self,
        live: &mut LiveSystem,
        standing: &mut Standing,
        aim: Aim,
        entries_max: u64,
    ) -> (LiveWork, Option<RunEnd>) {
        let mut work = Work::default();
        let mut ended = None;
        if self.choice.candidate.method == MethodName::GaussSeidel {
            // Its sweeps go by the rows as they are now, and not by those of the start.
            self.follow_diagonal(live, &mut work);
        }
        if self.is_worn_on_the_way(live, aim) {
            let run_end = self.end_run(live, aim, &mut work);
            ended = Some(run_end);
            if self.begun.is_some() {
                let (done, _) = self.go_on_renewing(live, aim);
                return (LiveWork { work: done.work + work, ..done }, ended);
            }
            self.rebuild();
        }
        let end = loop {
            if let Some(stop) = &self.stop {
                break LiveEnd::Failed(stop.clone());
            }
            let has_begun = work.nonzeros > 0;
            // A set-up is decided upon anew: it may be long.
            if has_begun && (work.nonzeros >= entries_max || !self.method.is_set_up()) {
                break LiveEnd::Paused;
            }
            if self.run.is_none()
                && let Some(end) = self.begin(live, standing, aim, &mut work)
            {
                break end;
            }
            if let Some(end) = self.step(live, aim, &mut work, &mut ended) {
                break end;
            }
        };
        (LiveWork { work, end }, ended)
    }

    /// Whether a run is under way that is to end for a set-up.
    fn is_worn_on_the_way(&self, live: &LiveSystem, aim: Aim) -> bool {
        let limits = (&self.choice.options, &self.unwanted);
        let problem = problem(live, live.rhs(), aim.target, limits, self.iteration);
        self.run.is_some() && self.method.is_set_up() && self.is_due(&problem, aim)
    }

    /// Makes ready for a run: the matrix in one piece, the method suited to it.
    fn begin(
        &mut self,
        live: &mut LiveSystem,
        standing: &mut Standing,
        aim: Aim,
        work: &mut Work,
    ) -> Option<LiveEnd> {
        if live.matrix().overlaid() > 0 {
            live.merge();
            work.nonzeros += 4 * live.matrix().nonzeros() as u64;
        }
        let class = standing.class();
        if self.wants_analysis(class, aim) || self.waits_for_analysis(class, aim) {
            return Some(self.choose_anew(live, standing, work));
        }
        let limits = (&self.choice.options, &self.unwanted);
        let problem = problem(live, live.rhs(), aim.target, limits, self.iteration);
        let is_due = self.method.is_set_up() && self.is_due(&problem, aim);
        if self.begun.is_some() {
            let (done, _) = self.go_on_renewing(live, aim);
            *work += done.work;
            return Some(done.end);
        }
        if is_due {
            self.rebuild();
        }
        self.follow_diagonal(live, work);
        self.method.restart();
        let patience = self.method.patience(live.order());
        self.run = Some(IterationRun::begin(live, aim, self.choice.candidate.method, patience));
        work.nonzeros += 2 * live.order() as u64;
        None
    }

    /// The next step sets up anew, on the spot.
    fn rebuild(&mut self) {
        self.begun = None;
        self.method = self.fresh_method();
        self.wear.rebuilt();
    }

    /// The method to be set up again, with what another set-up of it can use.
    fn fresh_method(&self) -> Method {
        self.method.renewed().unwrap_or_else(|| self.choice.method())
    }

    /// Gives up what is under way and sets up anew before it goes on.
    pub fn renew(&mut self) {
        self.abandon();
        self.rebuild();
        self.stop = None;
        self.iterations_since = 0;
    }

    /// One set-up, one iteration, or the end of a run.
    fn step(
        &mut self,
        live: &mut LiveSystem,
        aim: Aim,
        work: &mut Work,
        ended: &mut Option<RunEnd>,
    ) -> Option<LiveEnd> {
        let run = self.run.as_mut().expect("begun before");
        let target = run.target(aim);
        // A factorization refines to the last digit, so that its result is backward stable.
        let is_refining = matches!(&self.method, Method::Direct(direct) if !direct.has_refined());
        if run.norm() <= target && !is_refining {
            return self.arrive(live, aim, work, ended);
        }
        if self.iterations_since >= self.choice.options.max_iterations {
            let max_iterations = self.choice.options.max_iterations;
            let residual_norm = run.norm();
            let reason = StopReason::IterationLimit { max_iterations, residual_norm };
            return self.fail(live, aim, work, ended, reason);
        }
        let limits = (&self.choice.options, &self.unwanted);
        let (start, course) = run.parts(live);
        let problem = problem(live, start.rhs(), target, limits, self.iteration);
        let problem = Problem { corrections: start.corrections(), ..problem };
        let was_set_up = self.method.is_set_up();
        // Diagnosing a singular matrix is left to a solve from scratch.
        self.method.take_as_regular();
        match self.method.step(&problem, &mut course.iterate) {
            Advance::Prepared(preparation) => {
                *work += preparation.work;
                if !self.choice.candidate.has_long_set_up() {
                    return None;
                }
                if was_set_up && self.wear.is_worn() {
                    // A factor of another matrix gave up: that says nothing of its kind.
                    self.rebuild();
                } else {
                    self.wear.set_up_took(preparation.work);
                }
                Some(LiveEnd::Prepared(preparation))
            }
            Advance::Iterated(step) => {
                *work += step;
                self.iteration += 1;
                self.iterations_since += 1;
                self.wear.iterated(step);
                let left = self.choice.options.max_iterations.saturating_sub(self.iterations_since);
                let measured = course.after_iteration(&problem, &mut self.method, left);
                match measured {
                    Ok(product) => {
                        *work += product;
                        None
                    }
                    Err(reason) => self.fail(live, aim, work, ended, reason),
                }
            }
            Advance::Failed(reason) => self.fail(live, aim, work, ended, reason),
            Advance::Unaffordable(why) => {
                self.run = None;
                self.take_cheaper(why);
                None
            }
        }
    }
}

/// The system as a method sees it: entries that wait in the overlay are left out.
fn problem<'a>(
    live: &'a LiveSystem,
    rhs: &'a [f64],
    threshold: f64,
    (options, unwanted): (&Options, &'a CancelToken),
    iteration: u64,
) -> Problem<'a> {
    let max_memory_bytes = options.max_memory_bytes;
    let rows = live.matrix().stored_rows();
    Problem { threshold, iteration, max_memory_bytes, ..Problem::new(rows, rhs, unwanted) }
}

fn times(work: Work, count: u64) -> Work {
    Work { nonzeros: work.nonzeros.saturating_mul(count), flops: work.flops.saturating_mul(count) }
}
