//! Setups: factorizations, preconditioners and proofs. Each is a function of the matrix alone, so
//! it gives the same bits in the loop as on a snapshot in the background.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::scaling_search::{self, SearchLimits};
use super::selection::graph_shape::{Diameter, MAX_BFS_DEPTH};
use super::selection::hybrid;
use super::{Driver, Engine, Mode, NextStep, Role, State, Step, Strategy, Validity};
use crate::direct::{Factor, FactorError, FactorOptions};
use crate::iterative::{Method, MethodSpec};
use crate::sparse::csr::LinearSystem;
use crate::sparse::iterate::{Halt, Problem};
use crate::types::cancel::CancelToken;
use crate::types::orientation::Orientation;
use crate::types::outcome::{Preparation, Work};

/// The most entries that a setup touches in the foreground: about 1 ms. Up to this length, making
/// updates wait costs less than detaching it.
const MAX_FOREGROUND_ENTRIES: u64 = 500_000;

/// A preconditioner of an earlier matrix is rebuilt once its iterations have cost this many times
/// its setup, which limits the cost of rebuilding to 3%.
const STALENESS_FACTOR: u64 = 32;

/// The typical and the largest cost of a search for a proof, in passes over `A`.
const SEARCH_PASSES: u64 = 40;
const MAX_SEARCH_PASSES: u64 = 4_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SetupKind {
    Method,
    Factor,
    Proof,
    /// A job for a method that has been replaced since.
    Obsolete,
}

/// One step of a setup, with what it builds on.
#[derive(Debug)]
enum Setup {
    Method(MethodSpec),
    /// `is_optional` if the selected method is iterative.
    Factor {
        factor: Arc<Factor>,
        is_optional: bool,
    },
    /// `start` is a scaling vector that updates have violated. `factor` inverts `A`, which is its own
    /// comparison matrix.
    Proof {
        start: Option<Vec<f64>>,
        factor: Option<Arc<Factor>>,
    },
}

/// A setup, such as a factorization or a preconditioner, that is detached from its solver and can
/// run on any thread.
#[derive(Debug)]
pub struct SetupJob {
    setup: Setup,
    snapshot: LinearSystem,
    max_memory_bytes: u64,
    peak_bytes: u64,
    cancel: CancelToken,
}

/// The result of a [`SetupJob`], to be installed in the solver that detached the job.
#[derive(Debug)]
pub struct SetupResult {
    output: Output,
    work: Work,
}

#[derive(Debug)]
enum Output {
    Method(Result<(Box<Method>, String), Option<Halt>>),
    Factor(Arc<Factor>, Result<String, FactorError>),
    Proof(Result<Vec<f64>, String>),
}

impl SetupJob {
    /// Returns the strategy that will use what this job builds.
    pub fn strategy(&self) -> Strategy {
        match self.setup {
            Setup::Method(_) => Strategy::Iteration,
            Setup::Factor { .. } => Strategy::FactorUpdate,
            Setup::Proof { .. } => Strategy::Relaxation,
        }
    }

    /// Returns the peak memory of the job in bytes, including its copy of the system.
    pub fn peak_bytes(&self) -> u64 {
        self.peak_bytes
    }

    /// Runs the setup. The result depends only on the snapshot, unless the solver is cancelled:
    /// factorizations, multigrid setups and searches then stop within milliseconds.
    pub fn run(self) -> SetupResult {
        let problem = Problem::new(self.snapshot.rows(), self.snapshot.b(), &self.cancel);
        self.setup.run(&Problem { max_memory_bytes: self.max_memory_bytes, ..problem })
    }
}

impl SetupResult {
    /// Returns the work that the setup took.
    pub fn work(&self) -> Work {
        self.work
    }
}

impl Setup {
    fn run(self, problem: &Problem) -> SetupResult {
        let (rows, n) = (problem.rows, problem.order());
        let mut work = problem.product_work();
        let mut describe = |preparation: Preparation| {
            work = preparation.work;
            preparation.description
        };
        let output = match self {
            Self::Method(spec) => Output::Method(
                Method::build(spec, problem).map(|(it, setup)| (Box::new(it), describe(setup))),
            ),
            Self::Factor { mut factor, is_optional } => {
                let has_heavy_fill = is_optional
                    && factor.solve_work().is_none()
                    && Diameter::small_diameter_factor_flops(n) > factor.options.max_flops
                    && Diameter::estimate(rows, MAX_BFS_DEPTH) == Diameter::Small;
                let result = match has_heavy_fill {
                    true => Err(FactorError::TooExpensive(
                        "the graph has no small separators".to_owned(),
                    )),
                    false => Arc::make_mut(&mut factor).prepare(rows, problem.cancel).map(describe),
                };
                Output::Factor(factor, result)
            }
            Self::Proof { factor: Some(factor), .. } => {
                work += factor.solve_work().unwrap_or_default() * 2;
                Output::Proof(Ok(factor.solve_refined(
                    rows.into(),
                    Orientation::Normal,
                    &vec![1.0; n],
                )))
            }
            Self::Proof { start, factor: None } => {
                let max_entries = MAX_SEARCH_PASSES * rows.values().len().max(n) as u64;
                let limits =
                    SearchLimits { max_entries, max_memory_bytes: problem.max_memory_bytes };
                let found =
                    scaling_search::search(rows, start, limits, problem.cancel, &mut work.nonzeros);
                Output::Proof(found.map(|it| it.to_vec()).map_err(|error| error.to_string()))
            }
        };
        SetupResult { output, work }
    }
}

impl Driver {
    /// Returns the setup that `engine` needs before its next step.
    pub(super) fn missing_setup(&self, engine: Engine) -> Option<SetupKind> {
        match engine {
            Engine::Push | Engine::Surrogate => None,
            Engine::Factor => {
                let cost = self.factor_log.as_ref().and_then(|log| self.update_cost(log.len()));
                cost.is_none().then_some(SetupKind::Factor)
            }
            Engine::Iteration => {
                (self.method.is_none() || self.is_method_stale()).then_some(SetupKind::Method)
            }
        }
    }

    fn is_method_stale(&self) -> bool {
        let is_worn =
            self.costs.staleness.is_some_and(|work| work / STALENESS_FACTOR > self.costs.setup);
        is_worn && self.run.is_none() && self.choice.candidate.has_long_setup()
    }

    /// Returns whether a settled system should search for the proof of an error bound.
    pub(super) fn wants_proof(&self) -> bool {
        self.is_live
            && self.job.is_none()
            && self.surrogate.is_none()
            && self.system.scaling().is_none()
            && self.costs.changed_since_search >= self.costs.proof_wait
    }

    /// Returns the factor if it belongs to the matrix of the version that is being solved.
    pub(super) fn current_factor(&self) -> Option<&Arc<Factor>> {
        let is_current = self.factor_log.as_ref().is_some_and(BTreeMap::is_empty);
        self.factor.as_ref().filter(|factor| is_current && factor.is_ready())
    }

    /// Returns the factor if one solve with it yields a scaling vector.
    fn proof_factor(&self) -> Option<&Arc<Factor>> {
        self.current_factor().filter(|_| self.system.profile().is_z_matrix)
    }

    pub(super) fn refactorization_work(&self) -> Work {
        let nonzeros = self.system.nonzeros();
        self.factor
            .as_ref()
            .map_or_else(|| Factor::ordering_work(nonzeros), |it| it.next_work(nonzeros))
    }

    /// Returns the work of a setup step, the memory that it needs, and that which it builds on.
    fn setup_cost(&self, kind: SetupKind) -> (Work, u64, u64) {
        let (order, problem) = (self.system.order(), self.problem());
        match kind {
            SetupKind::Method => {
                let (work, bytes) = self.choice.method_spec(&self.options).build_cost(&problem);
                (work, bytes, 0)
            }
            SetupKind::Factor => {
                let bytes =
                    self.factor.as_ref().map(|it| (it.next_step_bytes(order), it.memory_bytes()));
                let (needed, held) = bytes.unwrap_or_default();
                (self.refactorization_work(), needed, held)
            }
            SetupKind::Proof | SetupKind::Obsolete => match self.proof_factor() {
                Some(_) => (Work::from_entries(3 * self.factor_solve_cost()), 0, 0),
                // The vectors, and the inner solve with its copy of `A`.
                None => (
                    self.passes(SEARCH_PASSES),
                    88 * order as u64 + 24 * self.system.nonzeros() as u64,
                    0,
                ),
            },
        }
    }

    pub(super) fn predict_setup(&self, kind: SetupKind, may_detach: bool) -> NextStep {
        let ((work, bytes, _), snapshot) = (self.setup_cost(kind), self.snapshot_bytes());
        match may_detach && self.can_detach(kind) {
            // Only the snapshot is taken in the foreground.
            true => NextStep { work: self.passes(1), is_setup: false, bytes: bytes + snapshot },
            false => NextStep { work, is_setup: true, bytes },
        }
    }

    fn snapshot_bytes(&self) -> u64 {
        self.system.storage().compressed().memory_bytes()
    }

    /// Returns whether a setup is long, and fits in memory together with a copy of the system.
    pub(super) fn can_detach(&self, kind: SetupKind) -> bool {
        let (work, needed, held) = self.setup_cost(kind);
        let is_long = match kind {
            SetupKind::Method if !self.choice.candidate.has_long_setup() => false,
            SetupKind::Proof if self.proof_factor().is_some() => false,
            // A search can take far longer than predicted.
            SetupKind::Proof => {
                self.passes(MAX_SEARCH_PASSES).nonzeros > 4 * MAX_FOREGROUND_ENTRIES
            }
            SetupKind::Method | SetupKind::Factor | SetupKind::Obsolete => {
                work.nonzeros > MAX_FOREGROUND_ENTRIES
            }
        };
        let bytes = self.snapshot_bytes().saturating_add(needed).saturating_add(held);
        is_long
            && self.mode != Mode::Once
            && !self.has_lost_job
            && bytes <= self.options.max_memory_bytes
    }

    /// Takes what the setup builds on out of the driver. Changes of `A` are tracked from now on.
    fn take_setup(&mut self, kind: SetupKind) -> Setup {
        self.system.merged();
        match kind {
            SetupKind::Method => {
                (self.method, self.costs.staleness) = (None, None);
                if !self.choice.candidate.is_single {
                    self.system.move_to_huge_pages();
                }
                Setup::Method(self.choice.method_spec(&self.options))
            }
            SetupKind::Factor => {
                let is_optional = !self.choice.is_direct();
                let max_flops = if is_optional {
                    self.investment_flops()
                } else {
                    self.choice.candidate.max_flops
                };
                self.spend_credit(self.refactorization_work());
                Setup::Factor { factor: self.take_factor(max_flops), is_optional }
            }
            SetupKind::Proof | SetupKind::Obsolete => {
                self.costs.changed_since_search = 0;
                let start = self.system.last_scaling().map(|scaling| scaling.to_vec());
                Setup::Proof { start, factor: self.proof_factor().cloned() }
            }
        }
    }

    pub(super) fn spend_credit(&mut self, work: Work) {
        self.costs.credit = self.costs.credit.saturating_sub(work.nonzeros);
    }

    /// Takes the factor, or a new one, for its next setup step.
    fn take_factor(&mut self, max_flops: f64) -> Arc<Factor> {
        let is_classified = self.validity == Validity::Current;
        let options = FactorOptions {
            max_memory_bytes: self.options.max_memory_bytes,
            max_flops,
            expects_updates: self.mode != Mode::Once || self.is_live,
            is_nonsingular: self.system.has_proof()
                || is_classified && self.choice.class.is_nonsingular
                || matches!(self.role, Role::Pinned { is_final: true, .. }),
            is_symmetric: is_classified && self.choice.is_symmetric(),
            skips_null_space: false,
            defers_condition: false,
        };
        let mut factor = self.factor.take().unwrap_or_else(|| Arc::new(Factor::new(options)));
        let is_current = self.factor_log.replace(BTreeMap::new()).is_some_and(|log| log.is_empty());
        let own = Arc::make_mut(&mut factor);
        own.options = options;
        if !is_current {
            own.invalidate();
        }
        factor
    }

    /// Returns the factor of the version that is being solved. Builds it now, unless that takes
    /// more than `max_flops`. The state of the solve does not change.
    pub(super) fn factorize(&mut self, max_flops: f64) -> Result<Arc<Factor>, FactorError> {
        while !self.update_factor() {
            if self.job == Some(SetupKind::Factor)
                || self.factor.is_none() && max_flops <= self.costs.rejected_flops
            {
                return Err(FactorError::TooExpensive("it was too expensive before".to_owned()));
            }
            self.system.merged();
            let setup = Setup::Factor { factor: self.take_factor(max_flops), is_optional: true };
            if let Output::Factor(factor, result) = setup.run(&self.problem()).output {
                self.keep_factor(factor, result)?;
            }
        }
        Ok(self.factor.clone().expect("the factor is ready"))
    }

    /// Keeps the factor after a setup step, unless that has failed.
    fn keep_factor(
        &mut self,
        factor: Arc<Factor>,
        result: Result<String, FactorError>,
    ) -> Result<String, FactorError> {
        let rejected = match result {
            Ok(_) | Err(FactorError::Cancelled) => {
                self.factor = Some(factor);
                return result;
            }
            Err(FactorError::TooExpensive(_)) => factor.options.max_flops,
            Err(FactorError::OutOfMemory { .. }) => f64::MAX,
            Err(FactorError::Singular(_)) => 0.0,
        };
        (self.costs.rejected_flops, self.factor_log) =
            (self.costs.rejected_flops.max(rejected), None);
        result
    }

    pub(super) fn set_up(&mut self, kind: SetupKind) -> Step {
        let result = self.take_setup(kind).run(&self.problem());
        self.install(result)
    }

    pub(super) fn detach(&mut self, kind: SetupKind, work: Work) -> Step {
        let (_, needed, held) = self.setup_cost(kind);
        let job = SetupJob {
            setup: self.take_setup(kind),
            snapshot: self.system.storage().to_system(),
            max_memory_bytes: self.options.max_memory_bytes,
            peak_bytes: self.snapshot_bytes() + needed + held,
            cancel: self.cancel.clone(),
        };
        self.job = Some(kind);
        self.reconsider_factor();
        Step::Detached(Box::new(job), work)
    }

    /// Chooses the engine again after a step of a factor that the method does not need.
    pub(super) fn reconsider_factor(&mut self) {
        if self.state == State::Solving(Engine::Factor) && !self.choice.is_direct() {
            self.enter(self.cheapest_engine().0);
        }
    }

    /// Installs the result of the detached job, or records why it was lost.
    pub fn complete(&mut self, result: Result<SetupResult, &str>) -> Step {
        self.hide_current();
        match (self.job.take(), result) {
            (None | Some(SetupKind::Obsolete), _) => Step::Idle,
            (Some(_), Ok(result)) => self.install(result),
            (Some(_), Err(failure)) => {
                self.has_lost_job = true;
                let description = format!("retrying a failed background setup: {failure}");
                Step::Prepared(Preparation { description, work: Work::default() })
            }
        }
    }

    fn install(&mut self, SetupResult { output, work }: SetupResult) -> Step {
        let description = match output {
            Output::Method(Ok((method, description))) => {
                (self.method, self.costs.setup) = (Some(method), work.nonzeros);
                description
            }
            Output::Method(Err(None)) => "the multigrid setup was cancelled".to_owned(),
            Output::Method(Err(Some(halt))) => {
                return self.halt_setup(Engine::Iteration, halt, work);
            }
            Output::Factor(factor, result) => match self.keep_factor(factor, result) {
                Ok(description) => {
                    self.reconsider_factor();
                    description
                }
                Err(FactorError::Cancelled) => "the factorization was cancelled".to_owned(),
                Err(error) => return self.fail_factor(error, work),
            },
            Output::Proof(result) => self.install_proof(result),
        };
        Step::Prepared(Preparation { description, work })
    }

    /// Ends `engine`, whose setup has failed, unless the solve has moved on in the meantime.
    fn halt_setup(&mut self, engine: Engine, halt: Halt, work: Work) -> Step {
        if self.state != State::Solving(engine) {
            return Step::Continued(work);
        }
        (self.attempt.end, self.attempt.is_started) = (Some(Err(halt)), true);
        self.judge(engine, work)
    }

    fn fail_factor(&mut self, error: FactorError, work: Work) -> Step {
        if let (FactorError::Singular(pins), State::Solving(Engine::Factor)) = (&error, &self.state)
            && let Some(description) = self.pin(pins.clone())
        {
            return Step::Prepared(Preparation { description, work });
        }
        let halt = match error {
            FactorError::TooExpensive(reason) => Halt::TooExpensive(reason),
            error => Halt::Failed(error.stop_reason().expect("the error is final")),
        };
        self.halt_setup(Engine::Factor, halt, work)
    }

    fn install_proof(&mut self, result: Result<Vec<f64>, String>) -> String {
        let is_valid = |v| match self.system.set_scaling(v) {
            true => Ok(()),
            false => Err("the scaling vector does not hold for the current matrix".to_owned()),
        };
        match result.and_then(is_valid) {
            Ok(()) => {
                (self.costs.proof_wait, self.accuracy) = (0, None);
                "H-matrix proof".to_owned()
            }
            Err(reason) => {
                self.costs.proof_wait = self.costs.proof_wait.saturating_mul(2).max(16);
                format!("continuing automatically, without an H-matrix proof: {reason}")
            }
        }
    }

    /// Returns the factor of the current `A`, for `solves` solves by another caller. It is the one
    /// that keeps `x` solved, so building it is never wasted. Returns `None` if iterating is
    /// cheaper.
    ///
    /// # Errors
    /// Fails if `A` is singular, or on cancellation.
    pub fn share_factor(&mut self, solves: f64) -> Result<Option<Arc<Factor>>, FactorError> {
        if self.backlog.has_entries() {
            self.catch_up();
        }
        self.hide_current();
        // The bits of an updated factor depend on its history, which those of a snapshot must not.
        if solves == f64::INFINITY && self.current_factor().is_none_or(|it| it.is_updated()) {
            self.factor_log = None;
        }
        let max_flops = match self.choice.is_direct() {
            true => f64::INFINITY,
            false => {
                let passes =
                    (self.costs.iteration as f64 / self.passes(4).nonzeros as f64).max(10.0);
                hybrid::flops_of_iterations(solves * passes, self.system.nonzeros())
            }
        };
        match self.factorize(max_flops) {
            Ok(factor) => Ok(Some(factor)),
            Err(FactorError::TooExpensive(_) | FactorError::OutOfMemory { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the factor if there is one, with the changes of `A` that are cheap to apply.
    pub fn updated_factor(&mut self) -> Option<&Arc<Factor>> {
        self.hide_current();
        self.update_factor();
        self.last_factor()
    }

    /// Returns the factor if there is one, whether or not `A` has changed since.
    pub fn last_factor(&self) -> Option<&Arc<Factor>> {
        self.factor.as_ref().filter(|factor| factor.is_ready())
    }
}
