//! The `agents` section of a scenario's session. The `agents` module runs it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::cost_merge::CostAggregation;
use weir_policy::reports::MAX_AGENTS;

use crate::duration::ScenarioDuration;

/// Scenario settings for simulated agents, honest and Byzantine, that report values for the first
/// three entries of `b` to a session, one agent at a time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AgentsPlan {
    /// Number of simulated agents that report values for `b` close to the true ones.
    pub honest: u8,
    /// Number of Byzantine agents. They send false reports with full confidence, and collude: in
    /// each round they all report nearly the same value.
    pub byzantine: u8,
    /// How the session combines the agents' reports (its `cost_aggregation`), such as `median`.
    pub aggregation: String,
    /// Number of times that each simulated agent reports its values for `b`: once per round, in
    /// random order.
    pub rounds: u16,
    /// Simulated delay between the session's response to one agent's report and the next agent's
    /// report.
    pub every: ScenarioDuration,
}

impl AgentsPlan {
    /// Describes, for an error message, the first requirement that a scenario's `agents` section
    /// does not meet: an honest agent and a round, at most 64 agents, and a known `aggregation`.
    pub(crate) fn unmet_requirement(&self) -> Option<&'static str> {
        match () {
            () if self.honest == 0 || self.rounds == 0 => {
                Some("`honest` and `rounds` to be at least 1")
            }
            () if usize::from(self.honest.saturating_add(self.byzantine)) > MAX_AGENTS => {
                Some("`honest` and `byzantine` to add up to at most 64")
            }
            () if self.aggregation().is_none() => {
                Some("`aggregation` to be one of weighted_average, sum, median, trimmed_mean, last")
            }
            () => None,
        }
    }

    pub(crate) fn aggregation(&self) -> Option<CostAggregation> {
        self.aggregation.parse().ok()
    }
}
