//! Derives the phase of each session from a node's events, so that coverage statistics can show
//! what a fault interrupted.

use std::collections::{BTreeMap, BTreeSet};

use weir_policy::ids::SessionId;
use weir_runtime::event::Event;

/// What a session was doing when the simulator injected a fault: opening, solving, running a
/// background setup or idling. Used for coverage statistics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The node has no sessions.
    Empty,
    /// The session has not completed its first quantum (time slice on a worker).
    Opening,
    /// A worker is running the session's solve.
    Working,
    /// A background setup is running for the session, but no worker is running its solve.
    SettingUp,
    /// No worker or background setup is running for the session, usually because it is waiting for
    /// updates.
    Idle,
}

impl Phase {
    pub const ALL: [Self; 5] =
        [Self::Empty, Self::Opening, Self::Working, Self::SettingUp, Self::Idle];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::Opening => "opening",
            Self::Working => "working",
            Self::SettingUp => "setting up",
            Self::Idle => "idle",
        }
    }
}

/// Follows a simulated node's events to know whether each of its sessions is opening, solving,
/// setting up or idle when a fault is injected.
#[derive(Debug, Default)]
pub(crate) struct PhaseTracker(BTreeMap<SessionId, Activity>);

#[derive(Debug, Default)]
struct Activity {
    quanta: u64,
    is_running: bool,
    is_setting_up: bool,
}

impl PhaseTracker {
    pub(crate) fn observe(&mut self, event: &Event) {
        match event {
            Event::SessionOpened { session, .. } => {
                self.0.insert(*session, Activity::default());
            }
            Event::QuantumStarted { session, .. } => self.activity_mut(session).is_running = true,
            Event::QuantumDone { session, .. } | Event::QuantumFailed { session, .. } => {
                let activity = self.activity_mut(session);
                activity.is_running = false;
                activity.quanta += 1;
            }
            Event::SetupStarted { session, .. } => self.activity_mut(session).is_setting_up = true,
            Event::SetupDone { session, .. } | Event::SetupFailed { session, .. } => {
                self.activity_mut(session).is_setting_up = false;
            }
            Event::SessionEnded { session, .. } => {
                self.0.remove(session);
            }
            _ => {}
        }
    }

    fn activity_mut(&mut self, session: &SessionId) -> &mut Activity {
        self.0.entry(*session).or_default()
    }

    /// Returns the distinct activities (opening, working, setting up, idle) of the node's sessions,
    /// or only `Empty` if it has none.
    pub(crate) fn current(&self) -> BTreeSet<Phase> {
        if self.0.is_empty() {
            return BTreeSet::from([Phase::Empty]);
        }
        let phase = |activity: &Activity| match activity {
            Activity { quanta: 0, .. } => Phase::Opening,
            Activity { is_running: true, .. } => Phase::Working,
            Activity { is_setting_up: true, .. } => Phase::SettingUp,
            _ => Phase::Idle,
        };
        self.0.values().map(phase).collect()
    }
}
