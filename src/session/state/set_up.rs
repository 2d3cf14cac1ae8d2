//! A set-up of a live session that is made in the background while its solve goes on: sent out, taken home,
//! handed to the solve with its next quantum. At most one at a time.

use weir_solver::advanced::SetUpJob;

use crate::session::effect::Effect;
use crate::session::solve::FinishedSetUp;
use crate::session::state::State;

/// Where the set-up is, and the bytes that count for it until the solve has taken it over.
pub enum PendingSetUp {
    None,
    Out {
        bytes: u64,
    },
    /// To go with the next quantum.
    Back {
        finished: Box<FinishedSetUp>,
        bytes: u64,
    },
}

impl PendingSetUp {
    pub fn bytes(&self) -> u64 {
        match self {
            Self::None => 0,
            Self::Out { bytes } | Self::Back { bytes, .. } => *bytes,
        }
    }

    pub fn is_back(&self) -> bool {
        matches!(self, Self::Back { .. })
    }

    pub fn is_out(&self) -> bool {
        matches!(self, Self::Out { .. })
    }

    /// What is back, to be taken over by the solve; it counts as the solve's from then on.
    pub fn take_back(&mut self) -> Option<FinishedSetUp> {
        match std::mem::replace(self, Self::None) {
            Self::Back { finished, .. } => Some(*finished),
            elsewhere @ (Self::None | Self::Out { .. }) => {
                *self = elsewhere;
                None
            }
        }
    }
}

impl State {
    pub(super) fn send_set_up(&mut self, job: Box<SetUpJob>) {
        self.set_up = PendingSetUp::Out { bytes: job.peak_bytes() };
        // A solve gives none out before the last one is back.
        self.effects.push(Effect::MakeSetUp(job, self.unwanted.clone()));
    }

    pub(super) fn take_set_up(&mut self, finished: Option<FinishedSetUp>) {
        let bytes = self.set_up.bytes();
        if self.has_ended() {
            self.set_up = PendingSetUp::None;
            return self.give_back();
        }
        self.set_up = match finished {
            Some(finished) => PendingSetUp::Back { finished: Box::new(finished), bytes },
            None => PendingSetUp::None,
        };
        // While the solve is out it goes with the next quantum.
        self.request_quantum();
    }

    /// Tells the directory what an ended session still holds, once nothing of it is out any more. One that
    /// goes on from the store may be there again by now, and speaks for itself.
    pub(super) fn give_back(&mut self) {
        if self.has_parked() || self.life.is_away() || self.set_up.is_out() {
            return;
        }
        self.memory_bytes = self.bytes_left_behind();
        self.effects.push(Effect::Grew(self.memory_bytes));
    }
}
