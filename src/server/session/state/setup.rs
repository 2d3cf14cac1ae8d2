//! Tracks a live session's background setup, which runs while the solve continues and is installed
//! in the next quantum after it completes. At most one is in flight at a time.

use weir_runtime::moment::Moment;
use weir_solver::advanced::SetupJob;

use crate::effect::Effect;
use crate::solve::FinishedSetup;
use crate::state::State;
use crate::state::memory::MemoryUsage;

/// Whether a session's background setup, such as a factorization, is absent, running or finished,
/// with the bytes charged for it until it is installed.
pub(crate) enum PendingSetup {
    None,
    Running {
        bytes: u64,
    },
    /// The setup was for a system that has since been replaced. It has been cancelled, and its
    /// result will be dropped.
    Abandoned {
        bytes: u64,
        /// The new solver's setup, which starts when this one returns.
        next: Option<Box<SetupJob>>,
    },
    /// The setup has completed and will be installed in the next quantum.
    Finished {
        finished: Box<FinishedSetup>,
        bytes: u64,
    },
}

impl PendingSetup {
    pub(crate) fn bytes(&self) -> u64 {
        match self {
            Self::None => 0,
            Self::Running { bytes }
            | Self::Abandoned { bytes, .. }
            | Self::Finished { bytes, .. } => *bytes,
        }
    }

    pub(crate) fn is_finished(&self) -> bool {
        matches!(self, Self::Finished { .. })
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self, Self::Running { .. } | Self::Abandoned { .. })
    }

    /// Discards the setup, because the system has been replaced.
    pub(crate) fn abandon(&mut self) {
        *self = if self.is_running() {
            Self::Abandoned { bytes: self.bytes(), next: None }
        } else {
            Self::None
        };
    }

    /// Takes a finished setup for installation. From then on its memory is charged to the solve.
    pub(crate) fn take_finished(&mut self) -> Option<FinishedSetup> {
        match std::mem::replace(self, Self::None) {
            Self::Finished { finished, .. } => Some(*finished),
            other @ (Self::None | Self::Running { .. } | Self::Abandoned { .. }) => {
                *self = other;
                None
            }
        }
    }
}

impl State {
    pub(super) fn start_setup(&mut self, job: Box<SetupJob>) {
        if let PendingSetup::Abandoned { next, .. } = &mut self.setup {
            *next = Some(job);
            return;
        }
        self.setup = PendingSetup::Running { bytes: job.peak_bytes() };
        // The queue stays bounded: a solve starts no setup until the previous one has returned.
        self.effects.push(Effect::RunSetup(job, self.cancel.clone()));
    }

    pub(super) fn on_setup_done(&mut self, finished: Option<FinishedSetup>) {
        let bytes = self.setup.bytes();
        if let Some(finished) = &finished {
            self.load.record(finished.elapsed, self.now.since(Moment::default()));
        }
        if self.has_ended() {
            self.setup = PendingSetup::None;
            return self.report_freed_memory();
        }
        match (std::mem::replace(&mut self.setup, PendingSetup::None), finished) {
            (PendingSetup::Abandoned { next: Some(job), .. }, _) => self.start_setup(job),
            (PendingSetup::Abandoned { next: None, .. }, _) | (_, None) => {}
            (_, Some(finished)) => {
                self.setup = PendingSetup::Finished { finished: Box::new(finished), bytes }
            }
        }
        // If the solve is on a worker, the setup goes with the next quantum.
        self.request_quantum();
    }

    /// Reports an ended session's remaining memory once no work is in flight.
    pub(super) fn report_freed_memory(&mut self) {
        if self.lifecycle.is_on_worker() || self.setup.is_running() {
            return;
        }
        if self.is_evicted() {
            self.effects.push(Effect::DepartedWorkDone);
            return;
        }

        self.memory = MemoryUsage::reported(self.retained_bytes());
        self.effects.push(Effect::MemoryChanged(self.memory.bytes()));
    }
}
