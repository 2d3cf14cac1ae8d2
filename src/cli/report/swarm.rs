//! The parts of a simulated swarm that the report's player draws and the timeline lacks. Times are in
//! microseconds.

use serde::Serialize;
use weir_runtime::moment::Moment;
use weir_simulation::scenario::Scenario;
use weir_simulation::scenario::agents_plan::agent_name;
use weir_simulation::scenario::session_plan::SessionPlan;
use weir_simulation::trace::details::{Details, Reading};

use crate::cli::report::timeline::{Thinned, microseconds};

/// Maximum number of agents that are drawn one by one.
const MAX_AGENTS: usize = 16;

#[derive(Debug, Serialize)]
pub(crate) struct Swarm {
    has_store: bool,
    has_validators: bool,
    /// The first sessions that have agents.
    groups: Vec<AgentGroup>,
}

#[derive(Debug, Serialize)]
struct AgentGroup {
    session: String,
    aggregation: String,
    agents: Vec<Agent>,
    /// `b[0]` over time.
    aggregate: Thinned<Value>,
}

#[derive(Debug, Serialize)]
struct Agent {
    name: String,
    /// Whether all its reports are false.
    is_byzantine: bool,
    reports: Thinned<Value>,
}

#[derive(Debug, Serialize)]
struct Value {
    at: f64,
    value: f64,
    is_false: bool,
}

impl Swarm {
    /// Describes an instantiated `scenario`, whose run has recorded `details`.
    pub(crate) fn new(scenario: &Scenario, details: &Details) -> Self {
        let mut groups = vec![];
        let mut room = MAX_AGENTS;
        for session in &scenario.sessions {
            if let Some(group) = AgentGroup::new(session, details, room).filter(|_| room > 0) {
                room -= group.agents.len();
                groups.push(group);
            }
        }

        let has_store = scenario.node.store.is_some();
        Self { has_store, has_validators: scenario.validators, groups }
    }
}

impl AgentGroup {
    /// Describes the first `limit` agents of `session`, if it has any.
    fn new(session: &SessionPlan, details: &Details, limit: usize) -> Option<Self> {
        let plan = session.agents.as_ref()?;
        let create = |index| Agent {
            name: agent_name(index),
            is_byzantine: index >= plan.honest,
            reports: Thinned::default(),
        };
        let mut agents = Vec::from_iter((0..plan.count()).take(limit).map(create));
        let mut aggregate = Thinned::default();

        for (at, reading) in details.readings.get(&session.name).into_iter().flatten() {
            let at = microseconds(at.since(Moment::default()));
            match *reading {
                Reading::Aggregate { value } => {
                    aggregate.push(Value { at, value, is_false: false })
                }
                Reading::Report { agent, value, is_false } => {
                    if let Some(agent) = agents.get_mut(usize::from(agent)) {
                        agent.reports.push(Value { at, value, is_false });
                    }
                }
            }
        }

        let aggregation = plan.aggregation.replace('_', " ");
        Some(Self { session: session.name.clone(), aggregation, agents, aggregate })
    }
}
