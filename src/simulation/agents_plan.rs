//! The `agents` section of a scenario's session. The `agents` module runs it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::policy::cost_merge::CostAggregation;
use crate::policy::reports::MAX_AGENTS;
use crate::simulation::duration::ScenarioDuration;

/// Agents that report the first three entries of `b`, one agent at a time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AgentsPlan {
    /// Number of honest agents.
    pub honest: u8,
    /// Number of Byzantine agents. They send false reports with full confidence, and collude: in
    /// each round they all report nearly the same value.
    pub byzantine: u8,
    /// How the session combines the agents' reports (its `cost_aggregation`), such as `median`.
    pub aggregation: String,
    /// Number of rounds. Each agent reports once per round.
    pub rounds: u16,
    /// Delay between a response and the next report.
    pub every: ScenarioDuration,
}

impl AgentsPlan {
    /// Describes the first requirement that the plan does not meet, for an error message.
    pub(super) fn unmet_requirement(&self) -> Option<&'static str> {
        match () {
            () if self.honest == 0 || self.rounds == 0 => {
                Some("at least one honest agent and one round")
            }
            () if usize::from(self.honest.saturating_add(self.byzantine)) > MAX_AGENTS => {
                Some("at most 64 agents in total")
            }
            () if self.aggregation().is_none() => Some("an `aggregation` such as `median`"),
            () => None,
        }
    }

    pub(super) fn aggregation(&self) -> Option<CostAggregation> {
        self.aggregation.parse().ok()
    }
}
