//! What a scenario says of the agents of a session. `agents` brings them to life.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::policy::cost_merge::CostAggregation;
use crate::policy::reports::MAX_AGENTS;
use crate::simulation::duration::ScenarioDuration;

/// Agents that report the first three entries of `b`, one agent at a time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AgentsPlan {
    pub honest: u8,
    /// They send false reports with full confidence. In each round they agree on a direction.
    pub byzantine: u8,
    /// The session's `cost_aggregation`.
    pub aggregation: String,
    /// Each agent reports once in a round.
    pub rounds: u16,
    /// Time between an answer and the next report.
    pub every: ScenarioDuration,
}

impl AgentsPlan {
    /// What it must have and has not.
    pub(super) fn unmet_requirement(&self) -> Option<&'static str> {
        match () {
            () if self.honest == 0 || self.rounds == 0 => {
                Some("at least one honest agent and one round")
            }
            () if usize::from(self.honest.saturating_add(self.byzantine)) > MAX_AGENTS => {
                Some("at most 64 members")
            }
            () if self.aggregation().is_none() => Some("an `aggregation` such as `median`"),
            () => None,
        }
    }

    pub(super) fn aggregation(&self) -> Option<CostAggregation> {
        self.aggregation.parse().ok()
    }
}
