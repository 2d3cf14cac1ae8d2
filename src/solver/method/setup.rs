//! Background setup of a method: builds a factorization, ILU or multigrid hierarchy from a snapshot
//! of the system. The task owns its data and is `Send`; its result is handed back to the solve.

use crate::method::Method;
use crate::method::snapshot::Snapshot;
use crate::sparse::iterate::{Iterate, MethodStep, Problem};
use crate::types::cancel::CancelToken;
use crate::types::outcome::{Preparation, StopReason, Work};

/// One step of building a factorization or preconditioner, packaged with a snapshot of the system
/// to run on another thread.
#[derive(Debug)]
pub(crate) struct MethodSetupTask {
    pub method: Box<Method>,
    pub snapshot: Box<Snapshot>,
    pub max_memory_bytes: u64,
    /// The solve's generation when the task was created, used to detect stale results.
    pub generation: u64,
}

/// What a background step of building a factorization or preconditioner hands back: the method with
/// whatever was built, and whether the step succeeded.
#[derive(Debug)]
pub(crate) struct MethodSetupResult {
    pub method: Box<Method>,
    /// The copy of `A` and `b` that the background setup worked on, retained only if the
    /// factorization or preconditioner needs another step.
    pub snapshot: Option<Box<Snapshot>>,
    pub outcome: Result<Preparation, MethodSetupError>,
    pub generation: u64,
}

/// Why a factorization or preconditioner was not built: the attempt failed, or was predicted to
/// exceed its flop budget.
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

    /// Returns the version (number of applied updates) of the copy of `A` and `b` that this
    /// background task works on.
    pub fn version(&self) -> u64 {
        self.snapshot.version()
    }

    /// Returns the predicted cost, in entries accessed and flops, of this background step of
    /// building a factorization or preconditioner.
    pub fn work(&self, cancel: &CancelToken) -> Work {
        self.method.next_work(&self.problem(cancel))
    }

    /// Returns the predicted peak bytes of this background step of building a factorization or
    /// preconditioner, including its copy of `A` and `b`.
    pub fn peak_bytes(&self, cancel: &CancelToken) -> u64 {
        let step_bytes = self.method.next_step_bytes(&self.problem(cancel));
        self.snapshot.memory_bytes() + self.method.memory_bytes() + step_bytes
    }

    fn problem<'a>(&'a self, cancel: &'a CancelToken) -> Problem<'a> {
        snapshot_problem(&self.snapshot, self.max_memory_bytes, cancel)
    }
}

/// Wraps a snapshot of `A` and `b` as the `Problem` for building a factorization or preconditioner.
/// That reads only the matrix, so the convergence threshold is arbitrary.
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

    /// Returns the entries accessed and flops spent by a background step of building a
    /// factorization or preconditioner, or zero if it failed.
    pub fn work(&self) -> Work {
        self.outcome.as_ref().map_or(Work::default(), |preparation| preparation.work)
    }
}
