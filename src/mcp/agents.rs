//! The agents of a session, as `read_entries` shows them.

use std::fmt;

use schemars::JsonSchema;
use serde::Serialize;
use weir_policy::reports::membership::AgentState;
use weir_protocol::status::AgentStatus;
use weir_solver::advanced::Decimal;

/// Number of agents that are shown.
const MAX_AGENTS: usize = 10;

#[derive(Serialize, JsonSchema)]
pub(crate) struct Agent {
    node_id: String,
    state: &'static str,
    /// The largest difference of its values from the aggregate.
    #[serde(skip_serializing_if = "Option::is_none")]
    deviation: Option<f64>,
}

/// Returns the agents that most need attention: the most deviating half, then the silent and
/// expired ones, and then others.
pub(crate) fn notable_agents(mut agents: Vec<AgentStatus>) -> Vec<Agent> {
    let deviation = |agent: &AgentStatus| agent.deviation.unwrap_or(-1.0);
    agents.sort_by(|first, second| deviation(second).total_cmp(&deviation(first)));

    let deviating = agents.iter().take(MAX_AGENTS / 2).filter(|agent| agent.deviation.is_some());
    let deviating = deviating.count();
    agents[deviating..]
        .sort_by_key(|agent| !matches!(agent.state, AgentState::Silent | AgentState::Expired));

    let shown = agents.into_iter().take(MAX_AGENTS).map(|agent| Agent {
        node_id: agent.node_id,
        state: agent.state.as_str(),
        deviation: agent.deviation,
    });
    shown.collect()
}

impl fmt::Display for Agent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`: {}", self.node_id, self.state)?;
        match self.deviation {
            Some(deviation) => write!(f, ", deviation {}", Decimal(deviation)),
            None => Ok(()),
        }
    }
}
