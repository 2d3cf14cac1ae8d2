//! Shared setup: the shipped power grids, and drivers for cold and live solves.

use std::ops::{Deref, DerefMut};

pub use super::oracle::*;
use crate::advanced::analysis::Analysis;
use crate::advanced::{DeltaFault, Diagnosis, LinearSystem, LiveStop, Outcome, Refusal};
use crate::cold::Engine;
use crate::live::engine::LiveEngine;
use crate::live::system::Applied;
use crate::phase::Phase;
use crate::types::outcome::Step;
use crate::{Matrix, Options, Solver, Status, Update};

/// Matrix entries after which a solve counts as a livelock.
const WORK_MAX: u64 = 2_000_000_000;

/// Reads a power grid from `scenarios/systems`.
pub fn grid(name: &str) -> LinearSystem {
    let path = format!("{}/../../scenarios/systems/{name}", env!("CARGO_MANIFEST_DIR"));
    let a = sprs::io::read_matrix_market::<f64, u32, _>(format!("{path}.mtx")).unwrap();
    let b = std::fs::read_to_string(format!("{path}_b.mtx")).unwrap();
    let b = b.lines().filter(|line| !line.starts_with('%')).skip(1);
    Matrix::from(a).into_system(b.map(|line| line.parse().unwrap()).collect()).unwrap()
}

/// How a solve went.
#[derive(Debug)]
pub struct Solved {
    pub outcome: Outcome,
    pub x: Vec<f64>,
    pub iterations: u64,
    pub steps: Vec<Step>,
}

/// Runs a solve to its end.
pub fn solve(
    system: LinearSystem,
    guess: Option<Vec<f64>>,
    options: Options,
) -> Result<Solved, Refusal> {
    let analysis = Analysis::of(&system);
    let steps_max = options.max_iterations + 100;
    let mut engine = Engine::new(system, analysis, guess, options)?;
    let mut steps = vec![];
    loop {
        let step = engine.step();
        steps.push(step.clone());
        assert!(steps.len() as u64 <= steps_max, "the solve does not end");
        if let Step::Finished(outcome) = step {
            let x = engine.solution().to_vec();
            let iterations = engine.iteration();
            return Ok(Solved { outcome, x, iterations, steps });
        }
    }
}

/// A live [`Solver`] that dereferences to its engine, so that a test can also run one strategy directly.
pub struct Live(pub Solver);

impl Live {
    /// Takes over a cold solve in any state.
    pub fn of(cold: Engine) -> Self {
        let mut solver = Solver::of_cold(cold);
        solver.phases.go_live().unwrap();
        Self(solver)
    }

    /// Solves the system and goes live, without any setup for later updates.
    pub fn solved(system: LinearSystem, guess: Option<Vec<f64>>, options: Options) -> Self {
        let analysis = Analysis::of(&system);
        let mut cold = Engine::new(system, analysis, guess, options).unwrap();
        while !matches!(cold.step(), Step::Finished(_)) {}
        Self::of(cold)
    }

    pub fn apply(&mut self, update: &Update) -> Result<u64, Vec<DeltaFault>> {
        self.0.apply(update).map_err(|error| match error.diagnosis() {
            Diagnosis::Update(faults) => faults.clone(),
            _ => panic!("{error:?}"),
        })
    }

    /// Applies an update to the engine alone, for a test that runs strategies directly. [`Solver::apply`] would leave a
    /// small system without a proven bound to a solve from scratch.
    pub fn edit(&mut self, update: &Update) -> Result<Applied, Vec<DeltaFault>> {
        LiveEngine::apply(self, update)
    }

    /// Works until the solver is idle. Returns the reason if the system is not settled.
    pub fn settle(&mut self) -> Option<LiveStop> {
        match self.0.step(WORK_MAX) {
            Ok(Status::Idle) => None,
            Ok(status) => panic!("still {status:?} after {WORK_MAX} entries"),
            Err(error) => match error.diagnosis() {
                Diagnosis::Stuck(stop) => Some(stop.clone()),
                _ => panic!("{error:?}"),
            },
        }
    }
}

impl Deref for Live {
    type Target = LiveEngine;

    fn deref(&self) -> &LiveEngine {
        let Phase::Live(live) = self.0.phases.get() else { unreachable!("it went live") };
        live.engine()
    }
}

impl DerefMut for Live {
    fn deref_mut(&mut self) -> &mut LiveEngine {
        self.0.phases.go_live().unwrap().engine_mut()
    }
}
