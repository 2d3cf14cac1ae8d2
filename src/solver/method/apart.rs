//! The set-up of a method made apart from whoever iterates with it: a factor, ILU or multigrid of a
//! snapshot of the system. Owned and `Send`; what came of it is taken over where the method is at home.

use crate::method::Method;
use crate::method::snapshot::Snapshot;
use crate::sparse::iterate::{Advance, Iterate, Problem};
use crate::types::cancel::CancelToken;
use crate::types::outcome::{Preparation, StopReason, Work};

/// The next step of a method's set-up.
#[derive(Debug)]
pub(crate) struct MethodTask {
    pub method: Box<Method>,
    pub snapshot: Box<Snapshot>,
    pub max_memory_bytes: u64,
    /// By which its owner knows whether it is still wanted.
    pub generation: u64,
}

/// What a step of a set-up came to.
#[derive(Debug)]
pub(crate) struct MethodParts {
    pub method: Box<Method>,
    /// Kept while a further step is needed.
    pub snapshot: Option<Box<Snapshot>>,
    pub outcome: Result<Preparation, Objection>,
    pub generation: u64,
}

/// Why a method is not set up.
#[derive(Debug)]
pub(crate) enum Objection {
    Failed(StopReason),
    /// Another method is foreseen to be faster.
    Unaffordable(String),
}

impl MethodTask {
    pub fn run(self, unwanted: &CancelToken) -> MethodParts {
        let Self { mut method, snapshot, max_memory_bytes, generation } = self;
        let problem = of_snapshot(&snapshot, max_memory_bytes, unwanted);
        let mut iterate = Iterate { x: vec![], r: vec![], norm: 1.0, is_true: false };
        let outcome = match method.step(&problem, &mut iterate) {
            Advance::Prepared(preparation) => Ok(preparation),
            Advance::Failed(reason) => Err(Objection::Failed(reason)),
            Advance::Unaffordable(why) => Err(Objection::Unaffordable(why)),
            Advance::Iterated(_) => unreachable!("a method that is set up is not set up again"),
        };
        let snapshot = (outcome.is_ok() && !method.is_set_up()).then_some(snapshot);
        MethodParts { method, snapshot, outcome, generation }
    }

    /// Of the snapshot.
    pub fn version(&self) -> u64 {
        self.snapshot.version()
    }

    /// What it is foreseen to take.
    pub fn work(&self, unwanted: &CancelToken) -> Work {
        self.method.next_work(&self.problem(unwanted))
    }

    /// Bytes held at the peak, snapshot included.
    pub fn peak_bytes(&self, unwanted: &CancelToken) -> u64 {
        let step = self.method.next_step_bytes(&self.problem(unwanted));
        self.snapshot.memory_bytes() + self.method.memory_bytes() + step
    }

    fn problem<'a>(&'a self, unwanted: &'a CancelToken) -> Problem<'a> {
        of_snapshot(&self.snapshot, self.max_memory_bytes, unwanted)
    }
}

/// A set-up looks at the matrix alone.
fn of_snapshot<'a>(
    snapshot: &'a Snapshot,
    max_memory_bytes: u64,
    unwanted: &'a CancelToken,
) -> Problem<'a> {
    let problem = Problem::new(snapshot.rows(), snapshot.rhs(), unwanted);
    Problem { threshold: 1.0, max_memory_bytes, ..problem }
}

impl MethodParts {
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
