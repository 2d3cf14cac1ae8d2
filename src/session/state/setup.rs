//! A set-up of a live session that is made in the background while its solve goes on: sent out, taken home,
//! handed to the solve with its next quantum. At most one at a time.

use weir_solver::advanced::SetupJob;

use crate::session::effect::Effect;
use crate::session::solve::FinishedSetup;
use crate::session::state::State;

/// Where the set-up is, and the bytes that count for it until the solve has taken it over.
pub enum PendingSetup {
    None,
    Running {
        bytes: u64,
    },
    /// To go with the next quantum.
    Finished {
        finished: Box<FinishedSetup>,
        bytes: u64,
    },
}

impl PendingSetup {
    pub fn bytes(&self) -> u64 {
        match self {
            Self::None => 0,
            Self::Running { bytes } | Self::Finished { bytes, .. } => *bytes,
        }
    }

    pub fn is_finished(&self) -> bool {
        matches!(self, Self::Finished { .. })
    }

    pub fn is_running(&self) -> bool {
        matches!(self, Self::Running { .. })
    }

    /// What is back, to be taken over by the solve; it counts as the solve's from then on.
    pub fn take_finished(&mut self) -> Option<FinishedSetup> {
        match std::mem::replace(self, Self::None) {
            Self::Finished { finished, .. } => Some(*finished),
            other @ (Self::None | Self::Running { .. }) => {
                *self = other;
                None
            }
        }
    }
}

impl State {
    pub(super) fn start_setup(&mut self, job: Box<SetupJob>) {
        self.setup = PendingSetup::Running { bytes: job.peak_bytes() };
        // A solve gives none out before the last one is back.
        self.effects.push(Effect::RunSetup(job, self.cancel.clone()));
    }

    pub(super) fn on_setup_done(&mut self, finished: Option<FinishedSetup>) {
        let bytes = self.setup.bytes();
        if self.has_ended() {
            self.setup = PendingSetup::None;
            return self.report_freed_memory();
        }
        self.setup = match finished {
            Some(finished) => PendingSetup::Finished { finished: Box::new(finished), bytes },
            None => PendingSetup::None,
        };
        // While the solve is out it goes with the next quantum.
        self.request_quantum();
    }

    /// Tells the directory what an ended session still holds, once nothing of it is out any more. One that
    /// goes on from the store may be there again by now, and speaks for itself.
    pub(super) fn report_freed_memory(&mut self) {
        if self.is_evicted() || self.lifecycle.is_on_worker() || self.setup.is_running() {
            return;
        }
        self.memory_bytes = self.retained_bytes();
        self.effects.push(Effect::MemoryChanged(self.memory_bytes));
    }
}
