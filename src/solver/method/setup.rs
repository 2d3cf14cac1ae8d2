//! The set-up of a method made apart from whoever iterates with it: a factor, ILU or multigrid of a
//! snapshot of the system. Owned and `Send`; what came of it is taken over where the method is at home.

use crate::method::Method;
use crate::method::snapshot::Snapshot;
use crate::sparse::iterate::{Iterate, MethodStep, Problem};
use crate::types::cancel::CancelToken;
use crate::types::outcome::{Preparation, StopReason, Work};

/// The next step of a method's set-up.
#[derive(Debug)]
pub(crate) struct MethodSetupTask {
    pub method: Box<Method>,
    pub snapshot: Box<Snapshot>,
    pub max_memory_bytes: u64,
    /// By which its owner knows whether it is still wanted.
    pub generation: u64,
}

/// What a step of a set-up came to.
#[derive(Debug)]
pub(crate) struct MethodSetupResult {
    pub method: Box<Method>,
    /// Kept while a further step is needed.
    pub snapshot: Option<Box<Snapshot>>,
    pub outcome: Result<Preparation, MethodSetupError>,
    pub generation: u64,
}

/// Why a method is not set up.
#[derive(Debug)]
pub(crate) enum MethodSetupError {
    Failed(StopReason),
    /// Another method is foreseen to be faster.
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
            MethodStep::Iterated(_) => unreachable!("a method that is set up is not set up again"),
        };
        let snapshot = (outcome.is_ok() && !method.is_ready()).then_some(snapshot);
        MethodSetupResult { method, snapshot, outcome, generation }
    }

    /// Of the snapshot.
    pub fn version(&self) -> u64 {
        self.snapshot.version()
    }

    /// What it is foreseen to take.
    pub fn work(&self, cancel: &CancelToken) -> Work {
        self.method.next_work(&self.problem(cancel))
    }

    /// Bytes held at the peak, snapshot included.
    pub fn peak_bytes(&self, cancel: &CancelToken) -> u64 {
        let step_bytes = self.method.next_step_bytes(&self.problem(cancel));
        self.snapshot.memory_bytes() + self.method.memory_bytes() + step_bytes
    }

    fn problem<'a>(&'a self, cancel: &'a CancelToken) -> Problem<'a> {
        snapshot_problem(&self.snapshot, self.max_memory_bytes, cancel)
    }
}

/// A set-up looks at the matrix alone.
fn snapshot_problem<'a>(
    snapshot: &'a Snapshot,
    max_memory_bytes: u64,
    cancel: &'a CancelToken,
) -> Problem<'a> {
    let problem = Problem::new(snapshot.rows(), snapshot.rhs(), cancel);
    Problem { threshold: 1.0, max_memory_bytes, ..problem }
}

impl MethodSetupResult {
    /// Bytes held.
    pub fn memory_bytes(&self) -> u64 {
        let snapshot = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.memory_bytes());
        self.method.memory_bytes() + snapshot
    }

    /// What it took.
    pub fn work(&self) -> Work {
        self.outcome.as_ref().map_or(Work::default(), |preparation| preparation.work)
    }
}
