//! A set-up that has left its engine: what is to be built, and the snapshot of the system that it is built
//! for. Owned and `Send`, so it runs wherever there is time while the engine goes on; the engine takes over
//! what came of it ([`LiveEngine::take_over`](super::LiveEngine::take_over)).

use crate::cold::Engine;
use crate::direct::updatable::PathRefusal;
use crate::live::proof::witness::{Searched, WitnessTask};
use crate::live::report::{EngineName, SetUpKind};
use crate::live::system::since::Since;
use crate::live::update::{PathParts, PathTask};
use crate::live::warm::{AnalysisParts, AnalysisTask};
use crate::method::apart::{MethodParts, MethodTask};
use crate::method::snapshot::Snapshot;
use crate::types::cancel::CancelToken;
use crate::types::outcome::{Preparation, Step, Work};

/// The one set-up of a live system that is being made apart, and what has changed since its snapshot.
#[derive(Debug)]
pub(super) struct Pending {
    pub engine: EngineName,
    pub kind: SetUpKind,
    pub version: u64,
    pub since: Since,
}

/// A set-up to be made apart from its engine.
#[derive(Debug)]
pub struct SetUpJob {
    pub(super) engine: EngineName,
    pub(super) task: Task,
    pub(super) unwanted: CancelToken,
}

#[derive(Debug)]
pub(super) enum Task {
    Path(PathTask, Snapshot),
    Witness(WitnessTask, Snapshot),
    Analysis(AnalysisTask),
    /// A method keeps its snapshot from one step of its set-up to the next.
    Method(MethodTask),
}

/// What a job came to, to be taken over by the engine that gave it out.
#[derive(Debug)]
pub struct SetUp {
    pub(super) engine: EngineName,
    pub(super) parts: Parts,
    work: Work,
}

#[derive(Debug)]
pub(super) enum Parts {
    Path(Result<(PathParts, Preparation), PathRefusal>),
    Witness(Searched),
    Analysis(AnalysisParts),
    Method(MethodParts),
}

impl SetUpJob {
    /// The set-up that a solve needs next, which counts as this version; none where it cannot be made apart.
    /// The solve waits for it, or is taken over by a live engine, which then does. O(nnz).
    pub(crate) fn of_solve(engine: &mut Engine, version: u64) -> Option<Self> {
        let task = Task::Method(engine.detach(version)?);
        Some(Self { engine: EngineName::Iteration, task, unwanted: engine.unwanted() })
    }

    /// Whose set-up it is.
    pub fn engine(&self) -> EngineName {
        self.engine
    }

    /// Deltas that had been accepted when the snapshot was taken.
    pub fn version(&self) -> u64 {
        match &self.task {
            Task::Path(_, snapshot) | Task::Witness(_, snapshot) => snapshot.version(),
            Task::Analysis(task) => task.version(),
            Task::Method(task) => task.version(),
        }
    }

    /// What it is foreseen to take.
    pub fn predicted(&self) -> Work {
        match &self.task {
            Task::Path(task, snapshot) => task.work(snapshot.rows().values.len() as u64),
            Task::Witness(task, snapshot) => task.work(snapshot.rows().values.len() as u64),
            Task::Analysis(task) => task.work(),
            Task::Method(task) => task.work(&self.unwanted),
        }
    }

    /// Bytes that it holds at its peak, snapshot included.
    pub fn peak_bytes(&self) -> u64 {
        match &self.task {
            Task::Path(task, snapshot) => {
                let (order, nonzeros) = (snapshot.rhs().len(), snapshot.rows().values.len());
                snapshot.memory_bytes() + task.peak_bytes(order, nonzeros)
            }
            Task::Witness(_, snapshot) => {
                let (order, nonzeros) = (snapshot.rhs().len(), snapshot.rows().values.len());
                snapshot.memory_bytes() + WitnessTask::peak_bytes(order as u64, nonzeros as u64)
            }
            Task::Analysis(task) => task.peak_bytes(),
            Task::Method(task) => task.peak_bytes(&self.unwanted),
        }
    }

    /// Builds. Pure: what comes of it depends on the snapshot alone, unless the session no longer wants
    /// it, which factorisations, hierarchies and searches notice within milliseconds and leave off.
    pub fn run(self) -> SetUp {
        let Self { engine, task, unwanted } = self;
        let parts = match task {
            Task::Path(task, snapshot) => {
                Parts::Path(task.run(snapshot.rows(), snapshot.rhs(), &unwanted))
            }
            Task::Witness(task, snapshot) => Parts::Witness(task.run(snapshot.rows(), &unwanted)),
            Task::Analysis(task) => Parts::Analysis(task.run()),
            Task::Method(task) => Parts::Method(task.run(&unwanted)),
        };
        let work = match &parts {
            Parts::Path(built) => {
                built.as_ref().map_or(Work::default(), |(_, preparation)| preparation.work)
            }
            Parts::Witness(searched) => searched.work,
            Parts::Analysis(parts) => parts.work(),
            Parts::Method(parts) => parts.work(),
        };
        SetUp { engine, parts, work }
    }
}

impl SetUp {
    /// Brings what was made [for a solve](SetUpJob::of_solve) home to it: the step that this is; none where it is not
    /// wanted any more.
    ///
    /// # Panics
    /// Where the job was no solve's.
    pub(crate) fn bring_home(self, engine: &mut Engine) -> Option<Step> {
        let Parts::Method(parts) = self.parts else { panic!("a solve gives out its method only") };
        engine.take_home(parts)
    }

    /// Whose set-up it is.
    pub fn engine(&self) -> EngineName {
        self.engine
    }

    /// What it took.
    pub fn work(&self) -> Work {
        self.work
    }

    /// Bytes held.
    pub fn memory_bytes(&self) -> u64 {
        match &self.parts {
            Parts::Path(built) => built.as_ref().map_or(0, |(parts, _)| parts.memory_bytes()),
            Parts::Witness(searched) => searched.memory_bytes(),
            Parts::Analysis(parts) => parts.memory_bytes(),
            Parts::Method(parts) => parts.memory_bytes(),
        }
    }
}
