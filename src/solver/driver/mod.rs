//! The loop that solves a system and keeps it solved. A cold solve is the first update.
//!
//! ```text
//! apply(update)   edit A and b; recompute r in the edited rows; start an attempt     update.rs
//! step()          do the next task of the current rung:
//!                     select the methods, if A has changed too much                  reselection.rs
//!                     leave the rung, if another method costs less                   costs.rs
//!                     build the setup that the rung's engine lacks                   setup/
//!                     let the engine improve x                                       improve.rs
//!                     once the engine has ended, judge x                             judgment.rs
//!                 if the rung has ended: settle, fail, or climb to a higher one      escalation.rs
//! ```
//!
//! `ladder.rs` lists the rungs, and shows why every version ends settled or failed. Once its first step
//! is taken, later edits are accepted into the [`Backlog`], and become the next version. Only a call that
//! needs the current system at once, such as a replacement of all values, abandons it for that version.

mod alternatives;
mod attempt;
mod backlog;
mod bulk;
mod correction;
mod costs;
mod current;
mod engines;
mod escalation;
mod estimate;
mod improve;
mod judgment;
mod ladder;
mod report;
mod reselection;
pub(crate) mod scaling_search;
mod selection;
mod settings;
mod setup;
mod sharing;
mod surrogate;
mod update;

use std::sync::OnceLock;

use crate::analysis::Analysis;
use crate::diagnose::Scaling;
use crate::sparse::csr::LinearSystem;
use crate::sparse::iterate::Problem;
use crate::sparse::{huge_pages, kernel};
use crate::system::{ResidualVerdict, Scope, System};
use crate::types::cancel::CancelToken;
use crate::types::options::Options;
use crate::types::outcome::{MethodError, StopReason, Work};

pub(crate) use alternatives::AlternativeMethod;
use attempt::{Attempt, IterationCount, Requirements};
use backlog::Backlog;
pub(crate) use bulk::count_changes;
pub(crate) use current::CurrentSystem;
use engines::{DirectEngine, IterativeEngine, PushEngine};
use estimate::Knowledge;
use ladder::{Engine, RungOutcome};
pub use report::{
    Activity, ConsecutiveIterations, Mode, NextStep, Settlement, Strategy, TrackedBounds,
    UpdateStats, WorkStats,
};
pub(crate) use report::{Failure, Step};
pub use selection::Selection;
use selection::Selector;
use settings::{Role, Settings};
use setup::{Background, ProofSchedule, SetupKind};
pub use setup::{SetupJob, SetupResult};
use surrogate::Surrogate;
use update::Ledger;
pub use update::LiveStartError;

/// A guess is replaced by zero if its residual norm exceeds this multiple of `‖b‖₂`. The value is
/// far below `f64::MAX`, so that reported relative residuals stay finite.
const MAX_GUESS_RESIDUAL: f64 = 1e100;

/// A system with everything that solves it.
#[derive(Debug, Clone)]
pub(crate) struct Driver {
    settings: Settings,

    /// The version that is being solved, unless a reader has had the backlog shown in it.
    system: System,
    backlog: Backlog,
    /// The iterate, while the system holds a preview of the result of the engine.
    hidden_iterate: Option<Vec<f64>>,
    ledger: Ledger,
    /// The analysis of the current `A`, on demand.
    analysis: OnceLock<Analysis>,

    state: State,
    attempt: Attempt,
    knowledge: Knowledge,

    selector: Selector,
    push: PushEngine,
    direct: DirectEngine,
    iterative: IterativeEngine,
    surrogate: Option<Box<Surrogate>>,
    background: Background,
    proofs: ProofSchedule,

    pub activity: Activity,
    replaced_guess: Option<Vec<f64>>,
}

#[derive(Debug, Clone, PartialEq)]
enum State {
    Solving,
    Settled,
    Failed(Failure),
}

/// The next step of the loop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Task {
    Select,
    /// Ends the rung before its engine has ended.
    Leave(RungOutcome),
    Setup(SetupKind),
    Improve,
    Judge,
}

impl Driver {
    /// Takes one step. If `may_detach`, a long setup is returned as a job instead of being run, and the
    /// caller must [complete](Self::complete) it. After cancellation a step may achieve nothing, so the
    /// caller checks the token.
    pub(crate) fn step(&mut self, may_detach: bool) -> Step {
        let Some(task) = self.task() else { return Step::Idle };
        self.hide_current();
        self.attempt.is_started = true;
        let work = self.predict(task, may_detach).work;
        match task {
            Task::Select => self.reselect(work),
            Task::Leave(outcome) => self.follow_ladder(Some(outcome), Step::Continued(work)),
            Task::Setup(kind) if may_detach && self.can_detach(kind) => self.detach(kind, work),
            Task::Setup(kind) => self.set_up(kind),
            Task::Improve => self.improve(),
            Task::Judge => self.judge(work),
        }
    }

    /// Returns what the next step does, or `None` if there is nothing to do now.
    fn task(&self) -> Option<Task> {
        match self.state {
            State::Solving => {}
            State::Settled => return self.wants_proof().then_some(Task::Setup(SetupKind::Proof)),
            State::Failed(_) => return None,
        }
        if self.attempt.end.is_some() {
            Some(Task::Judge)
        } else if self.needs_selection() {
            Some(Task::Select)
        } else if let Some(outcome) = self.reason_to_leave() {
            Some(Task::Leave(outcome))
        } else if let Some(kind) = self.missing_setup() {
            // A setup waits for the one that is in the background, which may be the same.
            self.background.is_idle().then_some(Task::Setup(kind))
        } else {
            Some(Task::Improve)
        }
    }

    /// Steps until the current version has ended, and returns `true`. Returns `false` if the next
    /// step would exceed `budget`, which counts down, or after cancellation or `may_continue`.
    pub(crate) fn run_within(&mut self, budget: &mut u64, may_continue: impl Fn() -> bool) -> bool {
        while self.is_solving()
            && let Some(next) = self.next(false)
        {
            let cost = next.work.nonzeros.max(1);
            if cost > *budget || !may_continue() || self.settings.cancel.is_cancelled() {
                return false;
            }
            *budget -= cost;
            self.step(false);
        }
        !self.is_solving()
    }

    /// Returns the predicted cost of the next step, or `None` if it would be idle. O(1), or O(nnz)
    /// before an incomplete factorization.
    pub(crate) fn next(&self, may_detach: bool) -> Option<NextStep> {
        self.task().map(|task| self.predict(task, may_detach))
    }

    fn predict(&self, task: Task, may_detach: bool) -> NextStep {
        let short = |work| NextStep { work, is_setup: false, bytes: 0 };
        match (task, self.engine()) {
            (Task::Select, _) => {
                NextStep { is_setup: true, ..short(self.passes(Analysis::PASSES)) }
            }
            (Task::Setup(kind), _) => self.predict_setup(kind, may_detach),
            (Task::Improve | Task::Judge, Engine::Surrogate) => {
                let next = self.surrogate.as_ref().and_then(|surrogate| {
                    if task == Task::Judge {
                        Some(surrogate.predict_release())
                    } else {
                        surrogate.driver.next(false)
                    }
                });
                next.unwrap_or(short(self.passes(1)))
            }
            (Task::Improve, Engine::Push) => short(self.push.step_work(&self.system)),
            (Task::Improve, Engine::Direct) => {
                short(Work::from_entries(self.costs().with_factor() as u64))
            }
            (Task::Improve, Engine::Iterative) => {
                short(self.iterative.step_work(&self.problem(), &self.settings))
            }
            (Task::Judge | Task::Leave(_), Engine::Iterative) => short(self.passes(1)),
            (Task::Judge, _) => short(Work::from_entries(self.system.measure_cost())),
            (Task::Leave(_), _) => short(Work::default()),
        }
    }

    /// Validates the options and the guess, and selects a method. O(nnz).
    ///
    /// # Errors
    /// Fails if an option or the guess is invalid, or the requested method cannot work on `A`.
    pub(crate) fn new(
        system: LinearSystem,
        analysis: Option<Analysis>,
        guess: Option<Vec<f64>>,
        options: Options,
        mode: Mode,
    ) -> Result<Self, MethodError> {
        Self::with_settings(system, analysis, guess, Settings::new(options, mode, Role::Main))
    }

    fn with_settings(
        system: LinearSystem,
        analysis: Option<Analysis>,
        guess: Option<Vec<f64>>,
        settings: Settings,
    ) -> Result<Self, MethodError> {
        if let Some(error) = settings.options.errors().into_iter().next() {
            return Err(error.into());
        }
        let guess = validate_guess(guess, system.order())?;
        let has_guess = guess.is_some();

        let may_scale = settings.mode != Mode::Restored && settings.role == Role::Main;
        let scaling = Scaling::for_system(&system).filter(|_| may_scale);
        let x = guess.unwrap_or_else(|| huge_pages::zeros(system.order()));
        let requirements = Requirements {
            is_first: true,
            ..Requirements::new(settings.first_goal(system.order()))
        };

        let mut driver = Self {
            ledger: Ledger::new(&system, &settings.options),
            settings,
            system: System::new(system, x),
            backlog: Backlog::default(),
            hidden_iterate: None,
            analysis: analysis.map(OnceLock::from).unwrap_or_default(),
            state: State::Solving,
            attempt: Attempt::new(
                0,
                requirements,
                IterationCount::default(),
                ladder::Rung::FIRST_GLOBAL,
            ),
            knowledge: Knowledge::default(),
            selector: Selector::new(),
            push: PushEngine::default(),
            direct: DirectEngine::default(),
            iterative: IterativeEngine::default(),
            surrogate: None,
            background: Background::default(),
            proofs: ProofSchedule::default(),
            activity: Activity::default(),
            replaced_guess: None,
        };

        let remark = if has_guess { driver.discard_useless_guess() } else { None };
        match scaling {
            Some(scaling) => driver.prepare_scaled(scaling)?,
            None => driver.select()?,
        }
        driver.start_attempt(requirements);
        if let Some(remark) = remark {
            driver.selector.add_remark(remark);
        }

        driver.system.measure();
        if has_guess || driver.b_norm() == 0.0 {
            driver.accept_exact_guess();
        }
        Ok(driver)
    }

    /// Replaces the guess by zero if it would only do harm, and returns the reason.
    fn discard_useless_guess(&mut self) -> Option<String> {
        let reason = if self.b_norm() == 0.0 {
            "b = 0, so x = 0 is a solution".to_owned()
        } else if self.system.measure().norm / self.b_norm() <= MAX_GUESS_RESIDUAL {
            return None;
        } else {
            format!("its relative residual exceeds {MAX_GUESS_RESIDUAL:e}")
        };
        let zeros = vec![0.0; self.system.order()];
        self.replaced_guess = Some(std::mem::replace(self.system.x_mut(), zeros));
        Some(format!("the initial guess is replaced by zero: {reason}"))
    }

    /// Skips the setup if `x` solves the system already. A direct solve still has to find out
    /// whether that solution is the only one.
    fn accept_exact_guess(&mut self) {
        let may_skip = match self.engine() {
            Engine::Direct => self.selector.class().is_nonsingular && !self.settings.needs_factor(),
            Engine::Push | Engine::Iterative => true,
            Engine::Surrogate => false,
        };
        let goal = self.attempt.requirements.goal;
        let measurement = self.system.measure();
        if may_skip
            && measurement.norm <= goal.aim * goal.threshold(&measurement)
            && self.system.judge(&goal, Scope::Global) == ResidualVerdict::Solved
        {
            self.attempt.end = Some(Ok(()));
        }
    }

    /// Returns the engine of the current rung, or of the last one if the version has ended.
    fn engine(&self) -> Engine {
        self.attempt.rung().engine()
    }

    /// Returns the work of `count` passes over `A` and a vector.
    fn passes(&self, count: u64) -> Work {
        Work::from_entries(count * self.system.size().pass() as u64)
    }

    /// Returns the compressed part of the system as the input of a method.
    fn problem(&self) -> Problem<'_> {
        self.settings.problem(self.system.storage().compressed(), self.iterations())
    }

    pub(crate) fn has_work(&self) -> bool {
        self.task().is_some()
    }

    /// Returns whether `x` has changed since it last solved a version, and no run holds back more.
    pub(crate) fn is_x_moving(&self) -> bool {
        self.settlement().is_none() && !self.iterative.is_running() && !self.is_surrogate_running()
    }

    pub(crate) fn is_solving(&self) -> bool {
        self.state == State::Solving
    }

    /// Returns whether the next step only judges the result of the last.
    pub(crate) fn is_judging(&self) -> bool {
        self.is_solving() && self.attempt.end.is_some() && self.engine() != Engine::Surrogate
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.state == State::Settled
    }

    pub(crate) fn failure(&self) -> Option<&Failure> {
        if let State::Failed(failure) = &self.state { Some(failure) } else { None }
    }

    pub(crate) fn stop_reason(&self) -> Option<&StopReason> {
        if let Some(Failure::Stopped(reason, _)) = self.failure() { Some(reason) } else { None }
    }

    pub(crate) fn is_live(&self) -> bool {
        self.settings.is_live
    }

    pub(crate) fn mode(&self) -> Mode {
        self.settings.mode
    }

    pub(crate) fn iterations(&self) -> u64 {
        self.attempt.iterations.total()
    }

    pub(crate) fn consecutive_iterations(&self) -> ConsecutiveIterations {
        let required = self.options().consecutive_iterations;
        let observed = match self.engine() {
            Engine::Iterative => self.iterative.iterations_below_threshold(),
            Engine::Push | Engine::Direct | Engine::Surrogate => 0,
        };

        let unsolved = ConsecutiveIterations { required, observed };
        self.settlement().map_or(unsolved, |settlement| settlement.consecutive_iterations)
    }

    pub(crate) fn options(&self) -> &Options {
        &self.settings.options
    }

    pub(crate) fn selection(&self) -> &Selection {
        self.selector.reported()
    }

    pub(crate) fn take_replaced_guess(&mut self) -> Option<Vec<f64>> {
        self.replaced_guess.take()
    }

    pub(crate) fn cancel_token(&self) -> &CancelToken {
        &self.settings.cancel
    }

    pub(crate) fn set_cancel_token(&mut self, cancel: CancelToken) {
        if let Some(surrogate) = &mut self.surrogate {
            surrogate.driver.set_cancel_token(cancel.clone());
        }
        self.settings.cancel = cancel;
    }

    /// Lowers the memory limit. Call it before the first step.
    pub(crate) fn limit_memory(&mut self, max_bytes: u64) {
        let limit = &mut self.settings.options.max_memory_bytes;
        *limit = max_bytes.clamp(1, *limit);
        if let Some(surrogate) = &mut self.surrogate {
            surrogate.driver.limit_memory(max_bytes);
        }
    }

    /// Frees what only further steps need. `x` and its accuracy can still be read.
    pub(crate) fn release_workspace(&mut self) {
        self.freeze_accuracy();
        self.keep_current();
        self.discard_engines();
        self.proofs.stop();
    }

    /// Discards all setups and measured costs.
    fn discard_engines(&mut self) {
        self.push = PushEngine::default();
        self.direct = DirectEngine::default();
        self.iterative = IterativeEngine::default();
        self.surrogate = None;
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.system.memory_bytes()
            + self.backlog.memory_bytes()
            + self.hidden_iterate.as_deref().map_or(0, size_of_val) as u64
            + self.knowledge.memory_bytes()
            + self.push.memory_bytes()
            + self.direct.memory_bytes()
            + self.iterative.memory_bytes()
            + self.surrogate.as_ref().map_or(0, |surrogate| surrogate.driver.memory_bytes())
            + self.replaced_guess.as_deref().map_or(0, size_of_val) as u64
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
