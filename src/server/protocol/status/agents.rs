//! The agents in a session's status.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::cost_merge::CostAggregation;
use weir_policy::reports::Reports;
use weir_policy::reports::membership::AgentState;

use crate::json::is_default;
use crate::values::timestamp::Timestamp;

/// The number of a session's agents, and the options that apply to them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MembershipStatus {
    pub active: usize,
    /// Number of agents that have not been heard for longer than usual.
    #[serde(default, skip_serializing_if = "is_default")]
    pub silent: usize,
    /// Number of agents that have left, have expired or were removed, and are still remembered.
    pub departed: usize,
    pub cost_aggregation: CostAggregation,
    /// The time to live of the agents that have none of their own, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_time_to_live_ms: Option<u64>,
}

/// An agent that is or was a member of a session.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AgentStatus {
    pub node_id: String,
    pub state: AgentState,
    /// Time at which the agent entered its `state`.
    pub since: Timestamp,
    /// Present if the agent is `silent`, and then equal to `since`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_since: Option<Timestamp>,
    /// Time of the agent's latest join or accepted report, by the server's clock.
    pub last_heard: Timestamp,
    /// Number of accepted reports with values.
    pub reports: u64,
    /// The `computation_confidence` of the latest of them.
    pub confidence: f64,
    /// The latest `network_latency` that the agent has reported, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_latency: Option<f64>,
    /// The agent's own time to live, or else the session's, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_to_live_ms: Option<u64>,
    /// Number of entries of `b` for which the agent has a value.
    pub entries: usize,
    /// The largest absolute difference between one of those values and the entry's aggregate.
    /// Absent if the agent has no values, or if the aggregate is a `sum`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deviation: Option<f64>,
    /// `deviation`, divided by the largest magnitude of those aggregates. Absent if that is 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relative_deviation: Option<f64>,
}

impl AgentStatus {
    /// Lists the agents of a session by name. O(values · log agents).
    pub fn list(
        reports: &Reports,
        aggregation: CostAggregation,
        default_time_to_live: Option<Duration>,
    ) -> Vec<Self> {
        let deviations = reports.deviations(aggregation);
        let agents = reports.members.iter().map(|(name, member)| {
            let slot = reports.slots.get(name);
            let deviation = slot.and_then(|slot| deviations.get(&slot.index));
            let relative_deviation = deviation.map(|deviation| deviation.largest / deviation.scale);
            Self {
                node_id: name.clone(),
                state: member.state,
                since: Timestamp { unix_microseconds: member.since },
                silent_since: member
                    .silent_since
                    .map(|unix_microseconds| Timestamp { unix_microseconds }),
                last_heard: Timestamp { unix_microseconds: member.last_heard },
                reports: member.reports,
                confidence: member.confidence,
                network_latency: member.network_latency,
                time_to_live_ms: member
                    .time_to_live
                    .or(default_time_to_live)
                    .map(whole_milliseconds),
                entries: slot.map_or(0, |slot| slot.values),
                deviation: deviation.map(|deviation| deviation.largest),
                relative_deviation: relative_deviation.filter(|ratio| ratio.is_finite()),
            }
        });
        agents.collect()
    }

    /// Gives a silent agent its state, which does not cross links. See [`AgentState::Silent`].
    #[must_use]
    pub fn for_response(self) -> Self {
        match self.silent_since {
            Some(since) => Self { state: AgentState::Silent, since, ..self },
            None => self,
        }
    }
}

pub fn whole_milliseconds(duration: Duration) -> u64 {
    duration.as_millis() as u64
}
