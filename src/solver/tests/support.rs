//! Shared test helpers: the bundled power grids, and drivers for cold and live solves.

use std::ops::{Deref, DerefMut};

pub use super::oracle::*;
use crate::advanced::analysis::Analysis;
use crate::advanced::{Diagnosis, LinearSystem, MethodError, Outcome, UpdateError};
use crate::cold::ColdSolve;
use crate::live::report::StrategyError;
use crate::live::state::LiveState;
use crate::live::system::AppliedUpdate;
use crate::phase::Phase;
use crate::types::outcome::Step;
use crate::{Matrix, Options, Solver, Status, Update};

/// The number of touched matrix entries after which a solve is considered livelocked.
const MAX_WORK: u64 = 2_000_000_000;

/// Reads a power grid from `scenarios/systems`.
pub fn power_grid(name: &str) -> LinearSystem {
    let path = format!("{}/../../scenarios/systems/{name}", env!("CARGO_MANIFEST_DIR"));
    let a = sprs::io::read_matrix_market::<f64, u32, _>(format!("{path}.mtx")).unwrap();
    let b = std::fs::read_to_string(format!("{path}_b.mtx")).unwrap();
    let b = b.lines().filter(|line| !line.starts_with('%')).skip(1);
    Matrix::from(a).into_system(b.map(|line| line.parse().unwrap()).collect()).unwrap()
}

/// The result of a cold solve, with all of its steps.
#[derive(Debug)]
pub struct SolveResult {
    pub outcome: Outcome,
    pub x: Vec<f64>,
    pub iterations: u64,
    pub steps: Vec<Step>,
}

/// Runs a cold solve to completion.
pub fn solve(
    system: LinearSystem,
    guess: Option<Vec<f64>>,
    options: Options,
) -> Result<SolveResult, MethodError> {
    let analysis = Analysis::new(&system);
    let max_steps = options.max_iterations + 100;
    let mut cold = ColdSolve::new(system, analysis, guess, options)?;
    let mut steps = vec![];
    loop {
        let step = cold.step();
        steps.push(step.clone());
        assert!(steps.len() as u64 <= max_steps, "the solve did not terminate");
        if let Step::Finished(outcome) = step {
            let x = cold.solution().to_vec();
            let iterations = cold.iteration();
            return Ok(SolveResult { outcome, x, iterations, steps });
        }
    }
}

/// A live [`Solver`] that dereferences to its `LiveState`, so that a test can also run one strategy
/// directly.
pub struct LiveSolver(pub Solver);

impl LiveSolver {
    /// Creates a live solver from a cold solve, finished or not.
    pub fn from_cold(cold: ColdSolve) -> Self {
        let mut solver = Solver::from_cold(cold);
        solver.phases.go_live().unwrap();
        Self(solver)
    }

    /// Solves the system and makes the solver live, without running any setup for later updates.
    pub fn solved(system: LinearSystem, guess: Option<Vec<f64>>, options: Options) -> Self {
        let analysis = Analysis::new(&system);
        let mut cold = ColdSolve::new(system, analysis, guess, options).unwrap();
        while !matches!(cold.step(), Step::Finished(_)) {}
        Self::from_cold(cold)
    }

    pub fn apply(&mut self, update: &Update) -> Result<u64, Vec<UpdateError>> {
        self.0.apply(update).map_err(|error| match error.diagnosis() {
            Diagnosis::Update(errors) => errors.clone(),
            _ => panic!("{error:?}"),
        })
    }

    /// Applies an update directly to the `LiveState`, for tests that run a specific strategy. With
    /// [`Solver::apply`], a small system without a proven bound would be solved from scratch
    /// instead.
    pub fn apply_to_state(&mut self, update: &Update) -> Result<AppliedUpdate, Vec<UpdateError>> {
        LiveState::apply(self, update)
    }

    /// Runs the solver until it is idle. Returns the error if the system could not be settled.
    pub fn settle(&mut self) -> Option<StrategyError> {
        match self.0.step(MAX_WORK) {
            Ok(Status::Idle) => None,
            Ok(status) => panic!("still {status:?} after touching {MAX_WORK} entries"),
            Err(error) => match error.diagnosis() {
                Diagnosis::Stuck(stop) => Some(stop.clone()),
                _ => panic!("{error:?}"),
            },
        }
    }
}

impl Deref for LiveSolver {
    type Target = LiveState;

    fn deref(&self) -> &LiveState {
        let Phase::Live(live) = self.0.phases.get() else {
            unreachable!("a `LiveSolver` is always live")
        };
        live.state()
    }
}

impl DerefMut for LiveSolver {
    fn deref_mut(&mut self) -> &mut LiveState {
        self.0.phases.go_live().unwrap().state_mut()
    }
}
