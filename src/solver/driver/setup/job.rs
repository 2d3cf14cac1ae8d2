//! [`Setup`]: one step of a setup, which needs nothing of the driver but the matrix.

use std::sync::Arc;

use crate::direct::{Factor, FactorError};
use crate::driver::Strategy;
use crate::driver::scaling_search::{self, SearchLimits};
use crate::driver::settings::Settings;
use crate::iterative::{Method, MethodSpec};
use crate::sparse::csr::LinearSystem;
use crate::sparse::iterate::{Halt, Problem};
use crate::types::cancel::CancelToken;
use crate::types::orientation::Orientation;
use crate::types::outcome::{Preparation, Work};

/// The largest cost of a search for a proof, in passes over `A`.
pub(super) const MAX_SEARCH_PASSES: u64 = 4_000;

/// One step of a setup, with what it builds on.
#[derive(Debug)]
pub(super) enum Setup {
    Method(MethodSpec),
    Factor(Arc<Factor>),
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
    pub(super) output: Output,
    pub(super) work: Work,
}

#[derive(Debug)]
pub(super) enum Output {
    Method(Result<(Box<Method>, String), Option<Halt>>),
    Factor(Arc<Factor>, Result<String, FactorError>),
    Proof(Result<Vec<f64>, String>),
}

impl SetupJob {
    pub(super) fn new(
        setup: Setup,
        snapshot: LinearSystem,
        settings: &Settings,
        peak_bytes: u64,
    ) -> Self {
        let max_memory_bytes = settings.options.max_memory_bytes;
        Self { setup, snapshot, max_memory_bytes, peak_bytes, cancel: settings.cancel.clone() }
    }

    /// Returns the strategy that will use what this job builds.
    pub fn strategy(&self) -> Strategy {
        match self.setup {
            Setup::Method(_) => Strategy::Iteration,
            Setup::Factor(_) => Strategy::FactorUpdate,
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
    pub(crate) fn run(self, problem: &Problem) -> SetupResult {
        let rows = problem.rows;
        let mut work = problem.product_work();
        let mut describe = |preparation: Preparation| {
            work = preparation.work;
            preparation.description
        };

        let output = match self {
            Self::Method(spec) => {
                let result = Method::build(spec, problem);
                Output::Method(result.map(|(method, setup)| (Box::new(method), describe(setup))))
            }
            Self::Factor(mut factor) => {
                let result = Arc::make_mut(&mut factor).prepare(rows, problem.cancel);
                Output::Factor(factor, result.map(describe))
            }
            Self::Proof { factor: Some(factor), .. } => {
                work += factor.solve_work().unwrap_or_default() * 2;
                let ones = vec![1.0; rows.count()];
                Output::Proof(Ok(factor.solve_refined(rows.into(), Orientation::Normal, &ones)))
            }
            Self::Proof { start, factor: None } => {
                let max_entries = MAX_SEARCH_PASSES * rows.values().len().max(rows.count()) as u64;
                let limits =
                    SearchLimits { max_entries, max_memory_bytes: problem.max_memory_bytes };
                let found =
                    scaling_search::search(rows, start, limits, problem.cancel, &mut work.nonzeros);
                Output::Proof(
                    found.map(|scaling| scaling.to_vec()).map_err(|error| error.to_string()),
                )
            }
        };

        SetupResult { output, work }
    }
}
