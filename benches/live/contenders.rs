//! The ways to keep a changing system solved with weir: incremental updates, warm restarts and cold
//! solves.

use std::hint::black_box;

use weir_solver::advanced::{LinearSystem, Mode, SolverExt, Strategy};
use weir_solver::{Options, Solver, Update, solve};

use crate::generator::UpdateGenerator;

/// A contender that solves the system again after each update.
pub trait UpdateSolver {
    /// Solves `current`, the system after `update`. Returns the last strategy, if any.
    fn solve_update(&mut self, update: &Update, current: &UpdateGenerator) -> Option<&'static str>;

    fn x(&mut self) -> Vec<f64>;
}

/// Applies all updates to one [`Solver`].
pub struct Incremental {
    solver: Solver,
    reads_bound: bool,
}

impl Incremental {
    /// Runs the initial solve and the switch to live mode up front, so that neither is timed.
    pub fn new(system: &LinearSystem, options: &Options) -> Self {
        let solver = Solver::new(system.matrix(), system.b(), options.clone());
        let mut solver = solver.expect("a valid system");
        let settled =
            solver.settle().and_then(|()| solver.go_live()).and_then(|()| solver.settle());
        settled.expect("solvable");
        Self { solver, reads_bound: false }
    }

    /// Creates a solver that also computes the error bound after each update.
    pub fn with_error_bound(system: &LinearSystem, options: &Options) -> Self {
        Self { reads_bound: true, ..Self::new(system, options) }
    }
}

impl UpdateSolver for Incremental {
    fn solve_update(&mut self, update: &Update, _: &UpdateGenerator) -> Option<&'static str> {
        self.solver.apply(update).expect("a valid update");
        self.solver.settle().expect("solvable");
        if self.reads_bound {
            black_box(self.solver.error_bound());
        }
        let stats = std::mem::take(&mut self.solver.activity().work);
        // Work without a strategy is a full solve, either for `x` or for a correction to it.
        stats.strategy.map(Strategy::as_str).or((!stats.elapsed.is_zero()).then_some("full solve"))
    }

    fn x(&mut self) -> Vec<f64> {
        self.solver.iterate()
    }
}

/// Runs a new solve for each update, including analysis and setup.
pub struct Restart {
    x: Vec<f64>,
    is_warm: bool,
}

impl Restart {
    /// Starts each solve from zero.
    pub fn cold() -> Self {
        Self { x: vec![], is_warm: false }
    }

    /// Starts each solve from the previous solution.
    pub fn warm(system: &LinearSystem) -> Self {
        let solution = solve(system.matrix(), system.b(), Options::default());
        Self { x: solution.expect("solvable").x, is_warm: true }
    }
}

impl UpdateSolver for Restart {
    fn solve_update(&mut self, _: &Update, current: &UpdateGenerator) -> Option<&'static str> {
        let system = LinearSystem::new(current.a.clone(), current.b.clone()).expect("valid");
        let guess = self.is_warm.then(|| std::mem::take(&mut self.x));
        let solver = Solver::open(system, None, guess, Options::default(), Mode::Once);
        let mut solver = solver.expect("a valid system");
        solver.settle().expect("solvable");
        self.x = solver.iterate();
        None
    }

    fn x(&mut self) -> Vec<f64> {
        self.x.clone()
    }
}
