//! Background setup jobs and their results.
//!
//! A job owns a snapshot of the system and is `Send`, so it can run on any thread while the solver
//! continues. Its result is passed to
//! [`LiveState::install_setup`](super::LiveState::install_setup).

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

/// The record of the one setup that is running in the background, with the updates since its
/// snapshot.
#[derive(Debug)]
pub(super) struct PendingSetup {
    pub strategy: Strategy,
    pub kind: SetupKind,
    pub version: u64,
    pub change_log: ChangeLog,
}

/// A setup, such as a factorization or a preconditioner, that is detached from its solver and can
/// run on any thread.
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
    /// Builds a solver method's preconditioner or factorization. The task holds its own snapshot of
    /// the system, which it reuses across the stages of the setup.
    Method(MethodSetupTask),
}

/// The result of a [`SetupJob`], to be installed in the solver that detached the job.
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
    /// Detaches the next setup of a cold solve, labeled with `version`. Returns `None` if it cannot
    /// run in the background. The cold solve, or the live solve that replaces it, waits for the
    /// result. O(nnz).
    pub(crate) fn for_cold_solve(cold: &mut ColdSolve, version: u64) -> Option<Self> {
        let task = SetupTask::Method(cold.detach(version)?);
        Some(Self { strategy: Strategy::Iteration, task, cancel: cold.cancel_token() })
    }

    /// Returns the strategy (relaxation, factor update or iteration) that will use what this
    /// background job builds.
    pub fn strategy(&self) -> Strategy {
        self.strategy
    }

    /// Returns the version of the system at which the snapshot was taken.
    pub fn version(&self) -> u64 {
        match &self.task {
            SetupTask::FactorUpdate(_, snapshot) | SetupTask::Scaling(_, snapshot) => {
                snapshot.version()
            }
            SetupTask::Analysis(task) => task.version(),
            SetupTask::Method(task) => task.version(),
        }
    }

    /// Returns the predicted work of this background factorization, preconditioner setup, analysis
    /// or proof search.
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

    /// Returns the peak memory of this background setup in bytes, including its copy of the system.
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

    /// Runs the setup. The result depends only on the snapshot, unless the solver is cancelled:
    /// factorizations, multigrid setups and searches then stop within milliseconds.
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
    /// Installs the result of a job from [`SetupJob::for_cold_solve`]. Returns the resulting step,
    /// or `None` if the result is no longer needed.
    ///
    /// # Panics
    /// Panics if the result is not a method setup, the only kind that a cold solve detaches.
    pub(crate) fn install_into(self, cold: &mut ColdSolve) -> Option<Step> {
        let SetupOutput::Method(output) = self.output else {
            panic!("a cold solve detaches only method setups")
        };
        cold.complete_setup(output)
    }

    /// Returns the strategy (relaxation, factor update or iteration) that this finished background
    /// setup was built for.
    pub fn strategy(&self) -> Strategy {
        self.strategy
    }

    /// Returns the matrix entries and floating-point operations that the background setup took.
    pub fn work(&self) -> Work {
        self.work
    }

    /// Returns the bytes held by the factorization, preconditioner or other output of a finished
    /// background setup.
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
