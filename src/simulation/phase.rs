//! What a node is doing, by the events that it records: so that it can be said in the middle of what a fault
//! struck.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::SessionId;
use crate::runtime::event::Event;

/// What a session is at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// There is no session.
    Empty,
    /// It has not been worked on.
    Opening,
    /// A worker has its solve.
    Working,
    /// Something is set up for it in the background.
    SettingUp,
    /// It waits for changes.
    Resting,
}

impl Phase {
    pub const ALL: [Self; 5] =
        [Self::Empty, Self::Opening, Self::Working, Self::SettingUp, Self::Resting];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::Opening => "opening",
            Self::Working => "working",
            Self::SettingUp => "setting up",
            Self::Resting => "resting",
        }
    }
}

/// The sessions of a node that run.
#[derive(Debug, Default)]
pub struct Phases(BTreeMap<SessionId, Activity>);

#[derive(Debug, Default)]
struct Activity {
    quanta: u64,
    is_out: bool,
    is_setting_up: bool,
}

impl Phases {
    pub fn follow(&mut self, event: &Event) {
        match event {
            Event::SessionOpened { session, .. } => {
                self.0.insert(*session, Activity::default());
            }
            Event::QuantumStarted { session, .. } => self.of(session).is_out = true,
            Event::QuantumDone { session, .. } | Event::QuantumFailed { session, .. } => {
                let activity = self.of(session);
                (activity.is_out, activity.quanta) = (false, activity.quanta + 1);
            }
            Event::SetupStarted { session, .. } => self.of(session).is_setting_up = true,
            Event::SetupDone { session, .. } | Event::SetupFailed { session, .. } => {
                self.of(session).is_setting_up = false;
            }
            Event::SessionEnded { session, .. } => {
                self.0.remove(session);
            }
            _ => {}
        }
    }

    fn of(&mut self, session: &SessionId) -> &mut Activity {
        self.0.entry(*session).or_default()
    }

    /// What its sessions are at, each once.
    pub fn present(&self) -> BTreeSet<Phase> {
        if self.0.is_empty() {
            return BTreeSet::from([Phase::Empty]);
        }
        let phase = |activity: &Activity| match activity {
            Activity { quanta: 0, .. } => Phase::Opening,
            Activity { is_out: true, .. } => Phase::Working,
            Activity { is_setting_up: true, .. } => Phase::SettingUp,
            _ => Phase::Resting,
        };
        self.0.values().map(phase).collect()
    }
}
