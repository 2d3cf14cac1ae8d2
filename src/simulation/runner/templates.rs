//! The linear systems of a scenario, which are built and validated before the run starts.

use std::rc::Rc;

use rand::RngExt;
use weir_policy::ids::NodeId;
use weir_protocol::stream::options::StreamOptions;
use weir_runtime::entropy::Entropy;
use weir_session::prepared::PreparedSession;
use weir_solver::Options;
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{LinearSystem, SolverExt};

use super::RunError;
use crate::checks::edge_table::EdgeTable;
use crate::checks::input_model::input_definitions;
use crate::clients::agents::REPORTED_ROWS;
use crate::clients::storm::StormTarget;
use crate::scenario::Scenario;
use crate::scenario::recorded_history::RecordedHistory;
use crate::scenario::session_plan::SessionPlan;

/// The linear system, its analysis and the options from which a simulated client builds its session
/// on each attempt to open it.
pub(super) struct SessionTemplate {
    pub plan: SessionPlan,
    system: LinearSystem,
    /// Present if the system is a network.
    pub table: Option<EdgeTable>,
    /// Present if the system and its updates come from a history.
    pub history: Option<Rc<RecordedHistory>>,
    analysis: Analysis,
    options: Options,
    stream: StreamOptions,
    /// Present if storms update the session.
    pub storm_target: Option<Rc<StormTarget>>,
}

impl SessionTemplate {
    pub(super) fn prepare(&self) -> Result<PreparedSession, weir_solver::Error> {
        let Self { system, analysis, options, stream, .. } = self;
        let system = system.clone();
        let analysis = analysis.clone();
        let options = options.clone();
        let mut prepared = PreparedSession::new(system, analysis, None, options, stream.clone())?;
        if let Some(table) = &self.table {
            let has_inputs = self.plan.inputs.is_some_and(|inputs| !inputs.declared_later);
            let inputs = if has_inputs { input_definitions(table) } else { vec![] };
            prepared.solver.set_network(table.network(inputs))?;
        }
        if let Some(history) = &self.history {
            prepared.solver.set_rounding_errors(&history.start.rounding_errors());
            return prepared.with_network(history.start.network.as_deref().cloned());
        }
        Ok(prepared)
    }
}

pub(super) fn build_templates(
    scenario: &Scenario,
    seed: u64,
) -> Result<Vec<SessionTemplate>, RunError> {
    let entropy = Entropy::seeded(seed, NodeId::default());
    let storms = scenario.storms();
    let mut templates = Vec::new();
    for plan in &scenario.sessions {
        let session = || plan.name.clone();
        // Each session has its own RNG stream, so its system is independent of the other sessions.
        let mut rng = entropy.stream(&format!("system/{}", plan.name));
        let system_seed = rng.random();
        let system_error = |error| RunError::System { session: session(), error };
        let history = plan.system.history().map_err(system_error)?.map(Rc::new);
        if let Some(history) = &history {
            plan.validate_replay_time(history, scenario.time_limit.0)?;
        }
        let system = match &history {
            Some(history) => LinearSystem::clone(&history.start.system),
            None => plan.system.build(system_seed).map_err(system_error)?,
        };
        let analysis = Analysis::new(&system);
        let options = plan.solve_options()?;
        let mut stream = plan.stream_options();
        stream.swarm_enabled = scenario.validators && stream.live;

        let storm_target = storms.iter().any(|storm| storm.targets(plan)).then(|| {
            let reserved_rows = if plan.agents.is_some() { REPORTED_ROWS } else { 0 };
            Rc::new(StormTarget::new(&plan.name, system.order(), reserved_rows))
        });
        let plan = plan.clone();
        let table = plan.system.edge_table(system_seed);
        let template = SessionTemplate {
            plan,
            system,
            table,
            history,
            analysis,
            options,
            stream,
            storm_target,
        };
        template.prepare().map_err(|error| RunError::Rejected { session: session(), error })?;
        templates.push(template);
    }
    Ok(templates)
}
