//! Shared test helpers: the bundled power grids, and drivers that run a [`Solver`] step by step.

use std::time::Duration;

pub(crate) use super::oracle::*;
use crate::advanced::{
    Diagnosis, LinearSystem, MethodError, Mode, Outcome, SolverExt, StepReport, Timer, Work,
    WorkStats,
};
use crate::{Error, Matrix, MethodName, Options, Solver, Status};

/// The number of touched matrix entries after which a solve is considered livelocked.
const MAX_WORK: u64 = 2_000_000_000;

/// The number of steps after which a solve is considered livelocked.
pub(crate) const MAX_STEPS: usize = 20_000;

/// Reads a power grid from `scenarios/systems`.
pub(crate) fn power_grid(name: &str) -> LinearSystem {
    let path = format!("{}/../../scenarios/systems/{name}", env!("CARGO_MANIFEST_DIR"));
    let a = sprs::io::read_matrix_market::<f64, u32, _>(format!("{path}.mtx")).unwrap();
    let b = std::fs::read_to_string(format!("{path}_b.mtx")).unwrap();
    let b = b.lines().filter(|line| !line.starts_with('%')).skip(1);
    Matrix::from(a).into_system(b.map(|line| line.parse().unwrap()).collect()).unwrap()
}

pub(crate) fn options_for(method: MethodName) -> Options {
    Options { method, ..Options::default() }
}

pub(crate) fn max_abs(x: &[f64]) -> f64 {
    x.iter().fold(0.0, |max, x| x.abs().max(max))
}

/// Returns `‖x − y‖∞`.
pub(crate) fn max_difference(x: &[f64], y: &[f64]) -> f64 {
    x.iter().zip(y).map(|(x, y)| (x - y).abs()).fold(0.0, f64::max)
}

/// Returns `converged`, or the error code of a solve that stopped.
pub(crate) fn outcome_code(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Converged { .. } => "converged",
        Outcome::Stopped(reason) => Error::from(Diagnosis::Stopped(reason.clone())).kind().code(),
    }
}

/// A timer that charges a fixed time for each matrix entry.
pub(crate) struct ModeledTimer(pub Duration);

impl Default for ModeledTimer {
    fn default() -> Self {
        Self(Duration::from_nanos(2))
    }
}

impl Timer for ModeledTimer {
    fn lap(&mut self, work: Work) -> Duration {
        self.0.mul_f64(work.nonzeros as f64)
    }
}

/// Returns whether the solver has work to do.
pub(crate) fn has_work(solver: &Solver) -> bool {
    solver.next().is_some()
}

/// Performs one unit of work. A detached setup is run and installed at once.
pub(crate) fn step(solver: &mut Solver) -> StepReport {
    step_with(solver, &mut ModeledTimer::default())
}

/// Works like [`step`], with the given timer.
pub(crate) fn step_with(solver: &mut Solver, timer: &mut dyn Timer) -> StepReport {
    match solver.advance(timer) {
        StepReport::Detached(job) => {
            let setup = job.run();
            let elapsed = timer.lap(setup.work());
            solver.install_setup(Ok(setup), elapsed)
        }
        report => report,
    }
}

/// Steps until `is_done` returns true or the solver is idle, and returns the reports.
pub(crate) fn run_until(
    solver: &mut Solver,
    mut is_done: impl FnMut(&mut Solver) -> bool,
) -> Vec<StepReport> {
    let max_steps = MAX_STEPS + solver.options().max_iterations as usize;
    let mut reports = vec![];
    while !is_done(solver) && has_work(solver) {
        reports.push(step(solver));
        assert!(reports.len() <= max_steps, "the solve did not terminate");
    }
    reports
}

/// Steps until the solver is idle, and returns the reports.
pub(crate) fn run(solver: &mut Solver) -> Vec<StepReport> {
    run_until(solver, |_| false)
}

/// Returns the outcome of the first solve, if it ended in one of `reports`.
pub(crate) fn find_outcome(reports: &[StepReport]) -> Option<Outcome> {
    reports.iter().find_map(|report| match report {
        StepReport::Finished { outcome, .. } => Some(outcome.clone()),
        _ => None,
    })
}

/// Runs the first solve to its end.
pub(crate) fn finish(solver: &mut Solver) -> Outcome {
    find_outcome(&run(solver)).expect("the first solve reports its outcome")
}

/// Returns the descriptions of the setups in `reports`.
pub(crate) fn setups(reports: &[StepReport]) -> impl Iterator<Item = &str> {
    reports.iter().filter_map(|report| match report {
        StepReport::Prepared { preparation, .. } => Some(preparation.description.as_str()),
        _ => None,
    })
}

/// Counts the numeric factorizations in `reports`.
pub(crate) fn count_factorizations(reports: &[StepReport]) -> usize {
    setups(reports)
        .filter(|setup| setup.contains("factorization") && !setup.starts_with("ordering"))
        .count()
}

/// Returns a solver for a single solve, before its first step.
pub(crate) fn cold_solver(system: &LinearSystem, options: Options) -> Solver {
    Solver::open(system.clone(), None, None, options, Mode::Once).expect("the method is suitable")
}

/// The result of a cold solve, with all of its steps.
#[derive(Debug)]
pub(crate) struct SolveResult {
    pub outcome: Outcome,
    pub x: Vec<f64>,
    pub iterations: u64,
    pub steps: Vec<StepReport>,
}

impl SolveResult {
    pub(crate) fn has_switched(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, StepReport::Switched { .. }))
    }
}

/// Runs a cold solve to completion.
pub(crate) fn solve(
    system: LinearSystem,
    guess: Option<Vec<f64>>,
    options: Options,
) -> Result<SolveResult, MethodError> {
    let max_steps = options.max_iterations + 100;
    let solver = Solver::open(system, None, guess, options, Mode::Once);
    let mut solver = solver.map_err(|error| match error.diagnosis() {
        Diagnosis::Rejected(error) => error.clone(),
        _ => panic!("{error:?}"),
    })?;
    let steps = run(&mut solver);
    assert!(steps.len() as u64 <= max_steps, "the solve took {} steps", steps.len());
    let outcome = find_outcome(&steps).expect("the solve reports its outcome");
    Ok(SolveResult { outcome, x: solver.iterate(), iterations: solver.iterations(), steps })
}

/// Returns a solver for a system that will be updated, before its first step.
pub(crate) fn unsolved(system: &LinearSystem, options: Options) -> Solver {
    Solver::open(system.clone(), None, None, options, Mode::Live).expect("the method is suitable")
}

/// Returns a live solver whose first solve has ended, successfully or not. No setup for later
/// updates has run yet.
pub(crate) fn live_solver(system: &LinearSystem, options: Options) -> Solver {
    let mut solver = unsolved(system, options);
    run_until(&mut solver, |solver| solver.is_settled());
    solver.go_live().unwrap();
    solver
}

/// Works like [`Solver::settle`], but panics on a livelock.
pub(crate) fn settle(solver: &mut Solver) -> Result<(), Error> {
    let status = solver.step(MAX_WORK)?;
    assert_eq!(status, Status::Idle, "after touching {MAX_WORK} entries");
    Ok(())
}

/// Returns a copy of the solver's current system.
pub(crate) fn current_system(solver: &Solver) -> LinearSystem {
    LinearSystem::new(solver.matrix(), solver.b().to_vec()).unwrap()
}

/// Returns the work spent on updates since the last call.
pub(crate) fn take_work(solver: &mut Solver) -> WorkStats {
    std::mem::take(&mut solver.activity().work)
}

/// Returns the update that `edit` builds from `items`.
pub(crate) fn update_for<T>(
    items: impl IntoIterator<Item = T>,
    mut edit: impl FnMut(&mut crate::Update, T),
) -> crate::Update {
    let mut update = crate::Update::new();
    items.into_iter().for_each(|item| edit(&mut update, item));
    update
}
