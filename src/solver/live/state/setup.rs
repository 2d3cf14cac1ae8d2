//! A set-up that has left its engine: what is to be built, and the snapshot of the system that it is built
//! for. Owned and `Send`, so it runs wherever there is time while the engine goes on; the engine takes over
//! what came of it ([`LiveState::install_setup`](super::LiveState::install_setup)).

use crate::cold::ColdSolve;
use crate::direct::updatable::FactorizationError;
use crate::live::factor_update::{FactorUpdateOutput, FactorUpdateTask};
use crate::live::proof::scaling_search::{ScalingResult, ScalingTask};
use crate::live::report::{SetupKind, Strategy};
use crate::live::system::change_log::ChangeLog;
use crate::live::warm::{AnalysisResult, AnalysisTask};
use crate::method::setup::{MethodSetupResult, MethodSetupTask};
use crate::method::snapshot::Snapshot;
use crate::types::cancel::CancelToken;
use crate::types::outcome::{Preparation, Step, Work};

/// The one set-up of a live system that is being made apart, and what has changed since its snapshot.
#[derive(Debug)]
pub(super) struct PendingSetup {
    pub strategy: Strategy,
    pub kind: SetupKind,
    pub version: u64,
    pub change_log: ChangeLog,
}

/// A set-up to be made apart from its engine.
#[derive(Debug)]
pub struct SetupJob {
    pub(super) strategy: Strategy,
    pub(super) task: SetupTask,
    pub(super) cancel: CancelToken,
}

#[derive(Debug)]
pub(super) enum SetupTask {
    FactorUpdate(FactorUpdateTask, Snapshot),
    Scaling(ScalingTask, Snapshot),
    Analysis(AnalysisTask),
    /// A method keeps its snapshot from one step of its set-up to the next.
    Method(MethodSetupTask),
}

/// What a job came to, to be taken over by the engine that gave it out.
#[derive(Debug)]
pub struct SetupResult {
    pub(super) strategy: Strategy,
    pub(super) output: SetupOutput,
    work: Work,
}

#[derive(Debug)]
pub(super) enum SetupOutput {
    FactorUpdate(Result<(FactorUpdateOutput, Preparation), FactorizationError>),
    Scaling(ScalingResult),
    Analysis(AnalysisResult),
    Method(MethodSetupResult),
}

impl SetupJob {
    /// The set-up that a solve needs next, which counts as this version; none where it cannot be made apart.
    /// The solve waits for it, or is taken over by a live engine, which then does. O(nnz).
    pub(crate) fn for_cold_solve(cold: &mut ColdSolve, version: u64) -> Option<Self> {
        let task = SetupTask::Method(cold.detach(version)?);
        Some(Self { strategy: Strategy::Iteration, task, cancel: cold.cancel_token() })
    }

    /// Whose set-up it is.
    pub fn strategy(&self) -> Strategy {
        self.strategy
    }

    /// Deltas that had been accepted when the snapshot was taken.
    pub fn version(&self) -> u64 {
        match &self.task {
            SetupTask::FactorUpdate(_, snapshot) | SetupTask::Scaling(_, snapshot) => {
                snapshot.version()
            }
            SetupTask::Analysis(task) => task.version(),
            SetupTask::Method(task) => task.version(),
        }
    }

    /// What it is foreseen to take.
    pub fn predicted_work(&self) -> Work {
        match &self.task {
            SetupTask::FactorUpdate(task, snapshot) => {
                task.work(snapshot.rows().values.len() as u64)
            }
            SetupTask::Scaling(task, snapshot) => task.work(snapshot.rows().values.len() as u64),
            SetupTask::Analysis(task) => task.work(),
            SetupTask::Method(task) => task.work(&self.cancel),
        }
    }

    /// Bytes that it holds at its peak, snapshot included.
    pub fn peak_bytes(&self) -> u64 {
        match &self.task {
            SetupTask::FactorUpdate(task, snapshot) => {
                let (order, nonzeros) = (snapshot.rhs().len(), snapshot.rows().values.len());
                snapshot.memory_bytes() + task.peak_bytes(order, nonzeros)
            }
            SetupTask::Scaling(_, snapshot) => {
                let (order, nonzeros) = (snapshot.rhs().len(), snapshot.rows().values.len());
                snapshot.memory_bytes() + ScalingTask::peak_bytes(order as u64, nonzeros as u64)
            }
            SetupTask::Analysis(task) => task.peak_bytes(),
            SetupTask::Method(task) => task.peak_bytes(&self.cancel),
        }
    }

    /// Builds. Pure: what comes of it depends on the snapshot alone, unless the session no longer wants
    /// it, which factorisations, hierarchies and searches notice within milliseconds and leave off.
    pub fn run(self) -> SetupResult {
        let Self { strategy, task, cancel } = self;
        let output = match task {
            SetupTask::FactorUpdate(task, snapshot) => {
                SetupOutput::FactorUpdate(task.run(snapshot.rows(), snapshot.rhs(), &cancel))
            }
            SetupTask::Scaling(task, snapshot) => {
                SetupOutput::Scaling(task.run(snapshot.rows(), &cancel))
            }
            SetupTask::Analysis(task) => SetupOutput::Analysis(task.run()),
            SetupTask::Method(task) => SetupOutput::Method(task.run(&cancel)),
        };
        let work = match &output {
            SetupOutput::FactorUpdate(built) => {
                built.as_ref().map_or(Work::default(), |(_, preparation)| preparation.work)
            }
            SetupOutput::Scaling(search) => search.work,
            SetupOutput::Analysis(output) => output.work(),
            SetupOutput::Method(output) => output.work(),
        };
        SetupResult { strategy, output, work }
    }
}

impl SetupResult {
    /// Brings what was made [for a solve](SetupJob::for_cold_solve) home to it: the step that this is; none where it is not
    /// wanted any more.
    ///
    /// # Panics
    /// Where the job was no solve's.
    pub(crate) fn install_into(self, cold: &mut ColdSolve) -> Option<Step> {
        let SetupOutput::Method(output) = self.output else {
            panic!("a solve gives out its method only")
        };
        cold.complete_setup(output)
    }

    /// Whose set-up it is.
    pub fn strategy(&self) -> Strategy {
        self.strategy
    }

    /// What it took.
    pub fn work(&self) -> Work {
        self.work
    }

    /// Bytes held.
    pub fn memory_bytes(&self) -> u64 {
        match &self.output {
            SetupOutput::FactorUpdate(built) => {
                built.as_ref().map_or(0, |(output, _)| output.memory_bytes())
            }
            SetupOutput::Scaling(search) => search.memory_bytes(),
            SetupOutput::Analysis(output) => output.memory_bytes(),
            SetupOutput::Method(output) => output.memory_bytes(),
        }
    }
}
