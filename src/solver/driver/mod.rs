//! The loop that solves a system and keeps it solved. A cold solve is the first update.
//!
//! ```text
//! apply(update):  edit A and b; recompute r in the edited rows; choose an engine
//! step():         select a method, or build a setup, if the engine needs that
//!                 engine.improve(x)
//!                 when the engine has ended: measure and judge
//!                     solved  => settled
//!                     else    => the next rung
//! rungs:          push, another round, rebuild, next method, pivoted factor, diagnosis, error
//! ```
//!
//! Within one version the rung only rises, and each rung has a work limit, so every version ends
//! settled or failed. Once its first step is taken, a version is solved to that end: later updates
//! are accepted into the [`Backlog`], and become the next version.

mod alternatives;
mod backlog;
mod correction;
mod costs;
mod engines;
mod escalation;
mod estimate;
mod report;
pub(crate) mod scaling_search;
mod selection;
mod setup;
mod surrogate;
mod update;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use crate::accuracy::Goal;
use crate::analysis::Analysis;
use crate::diagnose::{Scaling, Singularity};
use crate::direct::{Factor, Pin, Refinement};
use crate::iterative::{Method, Run};
use crate::sparse::csr::LinearSystem;
use crate::sparse::iterate::Halt;
use crate::sparse::{huge_pages, kernel};
use crate::system::{Push, Scope, System, Verdict};
use crate::types::cancel::CancelToken;
use crate::types::error_bound::Accuracy;
use crate::types::options::{MethodName, Options};
use crate::types::outcome::{MethodError, StopReason, Work};

pub use alternatives::AlternativeMethod;
use backlog::{Backlog, View};
use costs::Costs;
pub use report::{
    Activity, Mode, NextStep, Settlement, Strategy, TrackedBounds, UpdateStats, WorkStats,
};
pub(crate) use report::{Failure, Step};
use selection::MethodChoice;
pub use selection::Selection;
use setup::SetupKind;
pub use setup::{SetupJob, SetupResult};
use surrogate::Surrogate;
pub use update::LiveStartError;

/// A guess is replaced by zero if its residual norm exceeds this multiple of `‖b‖₂`. The value is
/// far below `f64::MAX`, so that reported relative residuals stay finite.
const MAX_GUESS_RESIDUAL: f64 = 1e100;

/// A system with everything that solves it.
#[derive(Debug)]
pub(crate) struct Driver {
    /// The version that is being solved, unless `view` says that it shows the current one.
    system: System,
    backlog: Backlog,
    view: View,
    options: Options,
    mode: Mode,
    /// Whether updates are accepted.
    is_live: bool,
    /// The current version, with its `‖b‖₂`, and the limit on its number of entries.
    version: u64,
    b_norm: f64,
    max_entries: usize,
    /// The number of stored entries when the explicit zeros among them were last counted.
    counted_entries: usize,

    state: State,
    attempt: Attempt,
    origin: Origin,
    /// The latest version that `x` is known to solve.
    settlement: Option<Settlement>,
    singularity: Singularity,
    /// The accuracy of a version that has ended, once it has been read.
    accuracy: Option<Accuracy>,
    /// The largest `‖A⁻¹‖` that iterations have revealed, from the 2-norm to the ∞-norm.
    gain: f64,
    /// Whether an iterative solve for a random right-hand side has shown `A` to be regular.
    is_probed: bool,

    choice: MethodChoice,
    validity: Validity,
    analysis: OnceLock<Analysis>,
    costs: Costs,
    /// The edited rows, and then those that their push reaches.
    push: Push,
    /// The iterative method of `choice`. Absent for `direct`, and before its setup.
    method: Option<Box<Method>>,
    run: Option<Run>,
    factor: Option<Arc<Factor>>,
    /// The old values of the entries that have changed since `factor` saw `A`. `None` if there are
    /// too many.
    factor_log: Option<BTreeMap<(u32, u32), f64>>,
    surrogate: Option<Box<Surrogate>>,
    role: Role,
    /// The setup that runs in the background, and whether one was lost, so that this version
    /// runs the rest inline.
    job: Option<SetupKind>,
    has_lost_job: bool,

    iterations: u64,
    pub activity: Activity,
    replaced_guess: Option<Vec<f64>>,
    cancel: CancelToken,
}

#[derive(Debug, Clone, PartialEq)]
enum State {
    Solving(Engine),
    Settled,
    Failed(Failure),
}

/// What improves `x`, from the most local to the most general.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Engine {
    Push,
    Factor,
    Iteration,
    /// Another driver solves a scaled or pinned copy of the system.
    Surrogate,
}

/// The solve of one version.
#[derive(Debug, Default)]
struct Attempt {
    version: u64,
    goal: Goal,
    /// Whether no version was solved before. This one is refined to full precision.
    is_first: bool,
    is_started: bool,
    /// The number of iterations before this version.
    first_iteration: u64,
    /// The number of entries of `A` that were edited for this version, and whether most of `b` was.
    edited_entries: usize,
    is_bulk: bool,
    /// What the current engine has done: its work, its rounds, and how it has ended.
    work: u64,
    rounds: u32,
    end: Option<Result<(), Halt>>,
    /// Whether the current run or direct solve has started from `x = 0`.
    is_from_zero: bool,
    /// The verdict on the last round, the norm with which that started, and the number of rounds
    /// that have not halved it.
    verdict: Verdict,
    start_norm: f64,
    strikes: u32,
    /// The refinement of a direct solve, if there was one.
    refinement: Option<Refinement>,
    /// Whether the method has failed on a matrix that it was not selected for.
    needs_selection: bool,
    has_tried_factor: bool,
    /// Why `direct` failed, if `hybrid` continued with other methods.
    factor_failure: Option<StopReason>,
}

/// What `x` was before the edits that are queued in `push`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Origin {
    Unsolved,
    Solved,
    /// The backward stable result of a direct solve.
    Stable,
}

/// How `A` relates to the matrix for which the method was selected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Validity {
    Current,
    Changed,
    /// It may have gained a floating component or an empty row.
    MayBeSingular,
    /// It may have lost a property that the method needs.
    Unsuitable,
    /// The selection has failed, or belongs to a surrogate. The next one starts from the top.
    Exhausted,
}

#[derive(Debug, Clone, PartialEq)]
enum Role {
    Main,
    /// Solves a pinned copy for another driver, which takes the further pins that it finds.
    Pinned {
        found: Vec<Pin>,
        is_final: bool,
    },
}

/// The next step of the loop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Task {
    Select,
    Setup(SetupKind),
    Improve(Engine),
    Judge(Engine),
}

impl Attempt {
    fn new(version: u64, goal: Goal, first_iteration: u64) -> Self {
        Self { version, goal, first_iteration, start_norm: f64::INFINITY, ..Self::default() }
    }
}

impl Driver {
    /// Validates the options and the guess, and selects a method. O(nnz).
    ///
    /// # Errors
    /// Fails if an option or the guess is invalid, or the requested method cannot work on `A`.
    pub fn new(
        system: LinearSystem,
        analysis: Option<Analysis>,
        guess: Option<Vec<f64>>,
        options: Options,
        mode: Mode,
    ) -> Result<Self, MethodError> {
        Self::with_role(system, analysis, guess, (options, mode), Role::Main)
    }

    fn with_role(
        system: LinearSystem,
        analysis: Option<Analysis>,
        guess: Option<Vec<f64>>,
        (options, mode): (Options, Mode),
        role: Role,
    ) -> Result<Self, MethodError> {
        if let Some(error) = options.errors().into_iter().next() {
            return Err(error.into());
        }
        let guess = validate_guess(guess, system.order())?;
        let scaling =
            Scaling::for_system(&system).filter(|_| mode != Mode::Restored && role == Role::Main);
        let (has_guess, b_norm) = (guess.is_some(), kernel::norm2(system.b()));
        let x = guess.unwrap_or_else(|| huge_pages::zeros(system.order()));
        let max_entries = update::growth_limit(system.nonzeros(), &options);
        // In time stepping, the error of the first solution carries into every later state.
        let aim = Some(options.update_tolerance).filter(|it| *it > 0.0 && mode == Mode::Live);
        // The residual of a stationary method has one sign, so it does not cancel in a conserved sum.
        let is_stationary = matches!(options.method, MethodName::Jacobi | MethodName::GaussSeidel);
        let aim = aim.map(|aim| if is_stationary { aim / (x.len() as f64).sqrt() } else { aim });
        let goal = Goal::new(options.tolerance, role.aim().or(aim).unwrap_or(1.0));
        let mut driver = Self {
            counted_entries: system.nonzeros(),
            system: System::new(system, x),
            backlog: Backlog::default(),
            view: View::default(),
            options,
            mode,
            is_live: false,
            version: 0,
            b_norm,
            max_entries,
            state: State::Solving(Engine::Iteration),
            attempt: Attempt { is_first: true, ..Attempt::new(0, goal, 0) },
            origin: Origin::Unsolved,
            settlement: None,
            singularity: Singularity::default(),
            accuracy: None,
            gain: 0.0,
            is_probed: false,
            choice: MethodChoice::placeholder(),
            validity: Validity::Exhausted,
            analysis: analysis.map(OnceLock::from).unwrap_or_default(),
            costs: Costs::default(),
            push: Push::default(),
            method: None,
            run: None,
            factor: None,
            factor_log: None,
            surrogate: None,
            role,
            job: None,
            has_lost_job: false,
            iterations: 0,
            activity: Activity::default(),
            replaced_guess: None,
            cancel: CancelToken::new(),
        };
        let remark = has_guess.then(|| driver.discard_useless_guess()).flatten();
        match scaling {
            Some(scaling) => driver.solve_scaled(scaling)?,
            None => driver.select()?,
        }
        driver.choice.selection.reasons.extend(remark);
        driver.system.measure();
        driver.accept_exact_guess(has_guess);
        Ok(driver)
    }

    /// Replaces the guess by zero if it would only do harm, and returns the reason.
    fn discard_useless_guess(&mut self) -> Option<String> {
        let reason = match self.system.measure().norm / self.b_norm {
            _ if self.b_norm == 0.0 => "b = 0, so x = 0 is a solution".to_owned(),
            ..=MAX_GUESS_RESIDUAL => return None,
            _ => format!("its relative residual exceeds {MAX_GUESS_RESIDUAL:e}"),
        };
        let zeros = vec![0.0; self.system.order()];
        self.replaced_guess = Some(std::mem::replace(self.system.x_mut(), zeros));
        Some(format!("the initial guess is replaced by zero: {reason}"))
    }

    /// Skips the setup if `x` solves the system already. A direct solve still has to find out
    /// whether that solution is the only one.
    fn accept_exact_guess(&mut self, has_guess: bool) {
        let may_skip = match self.state {
            State::Solving(Engine::Factor) => self.choice.class.is_nonsingular,
            _ => self.surrogate.is_none(),
        };
        if may_skip && (has_guess || self.b_norm == 0.0) {
            let (goal, measurement) = (self.attempt.goal, self.system.measure());
            let is_solved = measurement.norm <= goal.aim * goal.threshold(&measurement)
                && self.system.judge(&goal, Scope::Global) == Verdict::Solved;
            self.attempt.end = is_solved.then_some(Ok(()));
        }
    }

    fn task(&self) -> Option<Task> {
        let engine = match self.state {
            State::Solving(engine) => engine,
            State::Settled => return self.wants_proof().then_some(Task::Setup(SetupKind::Proof)),
            State::Failed(_) => return None,
        };
        match self.missing_setup(engine) {
            _ if self.attempt.end.is_some() => Some(Task::Judge(engine)),
            _ if self.needs_selection(engine) => Some(Task::Select),
            // A setup waits for the one that is in the background, which may be the same.
            Some(kind) => self.job.is_none().then_some(Task::Setup(kind)),
            None => Some(Task::Improve(engine)),
        }
    }

    /// Takes one step. If `may_detach`, a long setup is returned as a job instead of being run.
    pub fn step(&mut self, may_detach: bool) -> Step {
        let Some(task) = self.task() else { return Step::Idle };
        self.hide_current();
        self.attempt.is_started = true;
        let work = self.predict(task, may_detach).work;
        match task {
            Task::Select => self.reselect(work),
            Task::Setup(kind) if may_detach && self.can_detach(kind) => self.detach(kind, work),
            Task::Setup(kind) => self.set_up(kind),
            Task::Improve(engine) => self.improve(engine),
            Task::Judge(engine) => self.judge(engine, work),
        }
    }

    /// Returns the predicted cost of the next step, or `None` if it would be idle. O(1), or O(nnz)
    /// before an incomplete factorization.
    pub fn next(&self, may_detach: bool) -> Option<NextStep> {
        self.task().map(|task| self.predict(task, may_detach))
    }

    fn predict(&self, task: Task, may_detach: bool) -> NextStep {
        let short = |work| NextStep { work, is_setup: false, bytes: 0 };
        match (task, &self.surrogate) {
            (Task::Select, _) => {
                NextStep { is_setup: true, ..short(self.passes(Analysis::PASSES)) }
            }
            (Task::Setup(kind), _) => self.predict_setup(kind, may_detach),
            (Task::Improve(Engine::Surrogate), Some(surrogate)) => {
                surrogate.driver.next(false).unwrap_or(short(self.passes(1)))
            }
            (Task::Judge(Engine::Surrogate), Some(surrogate)) => surrogate.predict_release(),
            (Task::Improve(engine), _) => short(self.step_work(engine)),
            (Task::Judge(Engine::Iteration), _) => short(self.passes(1)),
            (Task::Judge(_), _) => short(Work::from_entries(self.system.measure_cost())),
        }
    }

    /// Returns the work of `count` passes over `A` and a vector.
    fn passes(&self, count: u64) -> Work {
        Work::from_entries(count * (self.system.nonzeros() + self.system.order()) as u64)
    }

    /// Steps until the current version has ended, and returns `true`. Returns `false` if the next
    /// step would exceed `budget`, which counts down, or after cancellation or `may_continue`.
    pub fn run_within(&mut self, budget: &mut u64, may_continue: impl Fn() -> bool) -> bool {
        while let (State::Solving(_), Some(next)) = (&self.state, self.next(false)) {
            let remaining = budget.checked_sub(next.work.nonzeros.max(1));
            match remaining.filter(|_| may_continue() && !self.cancel.is_cancelled()) {
                Some(remaining) => *budget = remaining,
                None => return false,
            }
            self.step(false);
        }
        !matches!(self.state, State::Solving(_))
    }

    pub fn has_work(&self) -> bool {
        self.task().is_some()
    }

    /// Returns whether `x` has changed since it last solved a version, and no run holds back more.
    pub fn is_x_moving(&self) -> bool {
        self.settlement.is_none()
            && self.run.is_none()
            && self.state != State::Solving(Engine::Surrogate)
    }

    pub fn is_solving(&self) -> bool {
        matches!(self.state, State::Solving(_))
    }

    /// Returns whether the next step only judges the result of the last.
    pub fn is_judging(&self) -> bool {
        matches!(self.task(), Some(Task::Judge(engine)) if engine != Engine::Surrogate)
    }

    pub fn is_settled(&self) -> bool {
        self.state == State::Settled
    }

    pub fn failure(&self) -> Option<&Failure> {
        if let State::Failed(failure) = &self.state { Some(failure) } else { None }
    }

    pub fn stop_reason(&self) -> Option<&StopReason> {
        if let Some(Failure::Stopped(reason, _)) = self.failure() { Some(reason) } else { None }
    }

    pub fn settlement(&self) -> Option<Settlement> {
        self.settlement
    }

    pub fn singularity(&self) -> &Singularity {
        &self.singularity
    }

    pub fn is_live(&self) -> bool {
        self.is_live
    }

    pub fn mode(&self) -> Mode {
        self.mode
    }

    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn iterations(&self) -> u64 {
        self.iterations
    }

    /// Numbers the versions and iterations from these values. Call it before the first step.
    pub fn start_at(&mut self, version: u64, iterations: u64) {
        (self.version, self.attempt.version) = (version, version);
        (self.iterations, self.attempt.first_iteration) = (iterations, iterations);
    }

    pub fn options(&self) -> &Options {
        &self.options
    }

    pub fn selection(&self) -> &Selection {
        &self.choice.selection
    }

    pub fn take_replaced_guess(&mut self) -> Option<Vec<f64>> {
        self.replaced_guess.take()
    }

    pub fn cancel_token(&self) -> &CancelToken {
        &self.cancel
    }

    pub fn set_cancel_token(&mut self, cancel: CancelToken) {
        self.surrogate.iter_mut().for_each(|it| it.driver.set_cancel_token(cancel.clone()));
        self.cancel = cancel;
    }

    /// Lowers the memory limit. Call it before the first step.
    pub fn limit_memory(&mut self, max_bytes: u64) {
        self.options.max_memory_bytes = self.options.max_memory_bytes.min(max_bytes.max(1));
        match &mut self.surrogate {
            Some(surrogate) => surrogate.driver.limit_memory(max_bytes),
            None => self.reset_method(),
        }
    }

    /// Frees what only further steps need. `x` and its accuracy can still be read.
    pub fn release_workspace(&mut self) {
        self.accuracy = Some(self.accuracy());
        self.keep_view();
        (self.method, self.run, self.factor, self.surrogate) = (None, None, None, None);
        (self.push, self.costs) = Default::default();
        self.costs.proof_wait = u64::MAX;
    }

    pub fn memory_bytes(&self) -> u64 {
        let guess = self.replaced_guess.as_ref().map_or(0, Vec::len);
        let log = self.factor_log.as_ref().map_or(0, BTreeMap::len);
        self.system.memory_bytes()
            + self.backlog.memory_bytes()
            + self.view.memory_bytes()
            + self.push.memory_bytes()
            + self.method.as_ref().map_or(0, |it| it.memory_bytes())
            + self.run.as_ref().map_or(0, Run::memory_bytes)
            + self.factor.as_ref().map_or(0, |it| it.memory_bytes())
            + self.surrogate.as_ref().map_or(0, |it| it.driver.memory_bytes())
            + (8 * guess + 32 * log) as u64
    }
}

/// Rejects a guess that has the wrong length or is not finite, and drops one that is zero.
fn validate_guess(
    guess: Option<Vec<f64>>,
    expected: usize,
) -> Result<Option<Vec<f64>>, MethodError> {
    let Some(guess) = guess else { return Ok(None) };
    if guess.len() != expected {
        return Err(MethodError::GuessLength { expected, found: guess.len() });
    }
    match guess.iter().position(|value| !value.is_finite()) {
        Some(index) => Err(MethodError::GuessNotFinite { index, value: guess[index] }),
        None => Ok((kernel::max_abs(&guess) > 0.0).then_some(guess)),
    }
}
