//! The `agents` section of a scenario's session. The `agents` module runs it.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::cost_merge::CostAggregation;
use weir_policy::reports::membership::is_valid_time_to_live;

use weir_protocol::json::is_default;

use crate::scenario::duration::ScenarioDuration;

const MAX_REPORTS: u32 = 1_000_000;

/// Returns the name of the agent with a zero-based `index` in its session.
pub fn agent_name(index: u8) -> String {
    format!("agent-{index}")
}

/// Scenario settings for simulated agents, honest and Byzantine, that report values for the first
/// three entries of `b` to a session. They are named `agent-0`, `agent-1` and so on, the honest
/// ones first. In a cluster they are spread over the nodes, unless `client` selects those.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AgentsPlan {
    /// Number of simulated agents that report values for `b` close to the true ones.
    pub honest: u8,
    /// Number of Byzantine agents. They send false reports with full confidence, and collude: in
    /// each round they all report nearly the same value.
    #[serde(default, skip_serializing_if = "is_default")]
    pub byzantine: u8,
    /// How the session combines the agents' reports (its `cost_aggregation`), such as `median`.
    /// Except for a `sum`, the result must lie within the range of the true reports.
    pub aggregation: String,
    /// Number of times that each simulated agent reports its values for `b`: once per round, in
    /// random order.
    pub rounds: u16,
    /// Time from one agent's report until the next agent's is due. A report that must wait for its
    /// agent's previous one is late, and its latency includes that wait.
    pub every: ScenarioDuration,
    /// The session's `agent_time_to_live_ms`. With it, the agents join before they report, the
    /// checker follows the membership, and the client waits until all of them have expired.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_to_live: Option<ScenarioDuration>,
    /// Probability that an agent stays silent in a round. If it misses enough rounds, it expires,
    /// and returns with its next report.
    #[serde(default, skip_serializing_if = "is_default")]
    pub silence: f64,
}

impl AgentsPlan {
    /// Describes, for an error message, the first requirement that a scenario's `agents` section
    /// does not meet: an honest agent and a round, values in range, and a known `aggregation`.
    pub(crate) fn unmet_requirement(&self) -> Option<&'static str> {
        if self.honest == 0 || self.rounds == 0 {
            Some("`honest` and `rounds` to be at least 1")
        } else if self.honest.checked_add(self.byzantine).is_none() {
            Some("`honest` and `byzantine` to add up to at most 255")
        } else if u32::from(self.count()) * u32::from(self.rounds) > MAX_REPORTS {
            Some("at most 1,000,000 reports; lower `rounds`")
        } else if !self.time_to_live().is_none_or(is_valid_time_to_live) {
            Some("`time_to_live` to be between 100 ms and one day")
        } else if !(0.0..1.0).contains(&self.silence) {
            Some("`silence` to be at least 0 and below 1")
        } else if self.aggregation().is_none() {
            Some("`aggregation` to be one of weighted_average, sum, median, trimmed_mean, last")
        } else {
            None
        }
    }

    /// Returns the number of agents.
    pub fn count(&self) -> u8 {
        self.honest.saturating_add(self.byzantine)
    }

    /// Returns the number of agents that may lie without moving the aggregate out of the true range.
    pub(crate) fn tolerated_faults(&self) -> usize {
        let count = usize::from(self.count());
        match self.aggregation() {
            Some(CostAggregation::Median) => count.saturating_sub(1) / 2,
            Some(CostAggregation::TrimmedMean) => count / 3,
            _ => 0,
        }
    }

    pub(crate) fn time_to_live(&self) -> Option<Duration> {
        self.time_to_live.map(|time_to_live| time_to_live.0)
    }

    pub(crate) fn aggregation(&self) -> Option<CostAggregation> {
        self.aggregation.parse().ok()
    }
}
