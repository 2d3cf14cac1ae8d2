//! The frames that report changes by clients: to the system, or to the agents of the session.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::reports::membership::AgentState;

/// Tells subscribers how many consecutive updates the session has applied, and how many edits to
/// `A` and `b` they made. The frame's `system_version` is that of the last one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CostsAccepted {
    /// Number of client updates to `A` or `b` that the session applied and that this frame reports.
    pub updates: u64,
    /// Number of edits to entries of the right-hand side `b` in the updates that this frame
    /// reports.
    pub costs: u64,
    /// Number of edits to entries of the matrix `A` in the updates that this frame reports.
    pub entries: u64,
    /// Number of edits to `A` that added a stored entry.
    pub new_entries: u64,
    /// Number of earlier `costs_accepted` frames that were summed into this one because the
    /// subscriber was slow.
    pub skipped: u64,
}

impl CostsAccepted {
    /// Increments `skipped` to count this frame itself, in preparation for merging it into a later
    /// one.
    pub fn into_skipped(self) -> Self {
        Self { skipped: self.skipped + 1, ..self }
    }

    /// Combines two `costs_accepted` frames for a slow subscriber by adding their counts of
    /// updates, edits and skipped frames.
    pub fn merge(self, later: Self) -> Self {
        Self {
            updates: self.updates + later.updates,
            costs: self.costs + later.costs,
            entries: self.entries + later.entries,
            new_entries: self.new_entries + later.new_entries,
            skipped: self.skipped + later.skipped,
        }
    }
}

/// The size of the system that has replaced a session's previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SystemReplaced {
    /// Number of unknowns, which is the new length of `x`.
    pub unknowns: usize,
    /// Number of stored entries of `A`.
    pub nonzeros: usize,
}

/// The new state of one agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AgentChanged {
    /// The agent's name.
    pub node_id: String,
    /// `active` if the agent has joined, and otherwise the reason for its departure.
    pub state: AgentState,
}
