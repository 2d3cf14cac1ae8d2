//! Background setup of a method: builds a factorization, ILU or multigrid hierarchy from a snapshot
//! of the system. The task owns its data and is `Send`; its result is handed back to the solve.

use crate::method::Method;
use crate::method::snapshot::Snapshot;
use crate::sparse::iterate::{Iterate, MethodStep, Problem};
use crate::types::cancel::CancelToken;
use crate::types::outcome::{Preparation, StopReason, Work};

/// One step of a method's setup, packaged to run on another thread.
#[derive(Debug)]
pub(crate) struct MethodSetupTask {
    pub method: Box<Method>,
    pub snapshot: Box<Snapshot>,
    pub max_memory_bytes: u64,
    /// The solve's generation when the task was created, used to detect stale results.
    pub generation: u64,
}

/// The result of one setup step.
#[derive(Debug)]
pub(crate) struct MethodSetupResult {
    pub method: Box<Method>,
    /// The snapshot, retained if another setup step is needed.
    pub snapshot: Option<Box<Snapshot>>,
    pub outcome: Result<Preparation, MethodSetupError>,
    pub generation: u64,
}

/// The reason why a setup did not complete.
#[derive(Debug)]
pub(crate) enum MethodSetupError {
    Failed(StopReason),
    /// The setup's predicted cost exceeds its flop budget. Contains the explanation.
    TooExpensive(String),
}

impl MethodSetupTask {
    pub fn run(self, cancel: &CancelToken) -> MethodSetupResult {
        let Self { mut method, snapshot, max_memory_bytes, generation } = self;
        let problem = snapshot_problem(&snapshot, max_memory_bytes, cancel);
        let mut iterate = Iterate { x: vec![], r: vec![], norm: 1.0, is_true_residual: false };
        let outcome = match method.step(&problem, &mut iterate) {
            MethodStep::Prepared(preparation) => Ok(preparation),
            MethodStep::Failed(reason) => Err(MethodSetupError::Failed(reason)),
            MethodStep::TooExpensive(reason) => Err(MethodSetupError::TooExpensive(reason)),
            MethodStep::Iterated(_) => {
                unreachable!("setup tasks are only created for methods that are not ready")
            }
        };
        let snapshot = (outcome.is_ok() && !method.is_ready()).then_some(snapshot);
        MethodSetupResult { method, snapshot, outcome, generation }
    }

    /// Returns the system version of the snapshot.
    pub fn version(&self) -> u64 {
        self.snapshot.version()
    }

    /// Returns the predicted work of the task.
    pub fn work(&self, cancel: &CancelToken) -> Work {
        self.method.next_work(&self.problem(cancel))
    }

    /// Returns the predicted peak memory of the task, including the snapshot.
    pub fn peak_bytes(&self, cancel: &CancelToken) -> u64 {
        let step_bytes = self.method.next_step_bytes(&self.problem(cancel));
        self.snapshot.memory_bytes() + self.method.memory_bytes() + step_bytes
    }

    fn problem<'a>(&'a self, cancel: &'a CancelToken) -> Problem<'a> {
        snapshot_problem(&self.snapshot, self.max_memory_bytes, cancel)
    }
}

/// Builds the `Problem` for a setup. A setup reads only the matrix, so the threshold is arbitrary.
fn snapshot_problem<'a>(
    snapshot: &'a Snapshot,
    max_memory_bytes: u64,
    cancel: &'a CancelToken,
) -> Problem<'a> {
    let problem = Problem::new(snapshot.rows(), snapshot.rhs(), cancel);
    Problem { threshold: 1.0, max_memory_bytes, ..problem }
}

impl MethodSetupResult {
    pub fn memory_bytes(&self) -> u64 {
        let snapshot = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.memory_bytes());
        self.method.memory_bytes() + snapshot
    }

    /// Returns the work done, or zero if the setup failed.
    pub fn work(&self) -> Work {
        self.outcome.as_ref().map_or(Work::default(), |preparation| preparation.work)
    }
}
