//! The requirements on a scenario that its schema cannot express.

use std::collections::BTreeSet;

use super::place::Place;
use super::{DurabilityPlan, REPLICAS, Scenario, StorePlan};
use crate::scenario::error::ScenarioError;
use crate::scenario::faults::{FaultKind, FaultPlan};
use crate::scenario::objective::Objective;
use crate::scenario::session_plan::{SessionPlan, is_user_of};
use crate::scenario::storm_plan::{MAX_STORM_UPDATES, StormPlan};

/// Maximum number of nodes in a run.
const MAX_NODES: u16 = 16;
/// Maximum number of sessions in a scenario.
const MAX_SESSIONS: usize = 20_000;
/// Maximum value of `max_count` for random faults.
const MAX_RANDOM_FAULTS: u32 = 1_000;

const RELAY_REQUIREMENT: &str =
    "a store, through which several nodes find a session; set `node.store`";

type Validation = Result<(), (Place, ScenarioError)>;

fn invalid(field: &'static str, error: ScenarioError) -> Validation {
    Err((Place::Field(field), error))
}

impl Scenario {
    /// Returns the first requirement that the scenario does not meet, and where.
    pub(crate) fn validate(&self) -> Validation {
        self.validate_cluster()?;
        self.validate_node().map_err(|error| (Place::Field("node"), error))?;
        self.validate_session_count()?;

        for (index, fault) in self.faults.iter().enumerate() {
            self.validate_fault(fault).map_err(|error| (Place::Fault(index), error))?;
        }
        self.validate_validators()?;

        let mut names = BTreeSet::new();
        for (index, session) in self.sessions.iter().enumerate() {
            self.validate_session(session, &mut names)
                .map_err(|error| (Place::Session(index), error))?;
        }

        self.validate_random_faults()?;
        self.validate_storm_size()?;
        for (index, objective) in self.objectives.iter().enumerate() {
            self.validate_objective(objective).map_err(|error| (Place::Objective(index), error))?;
        }
        Ok(())
    }

    fn validate_cluster(&self) -> Validation {
        let limit = MAX_NODES;
        if !(1..=limit).contains(&self.nodes) {
            return invalid("nodes", ScenarioError::NodeCount { found: self.nodes, limit });
        }
        if !(self.nodes..=limit).contains(&self.node_limit()) {
            let error =
                ScenarioError::MaxNodes { found: self.node_limit(), min: self.nodes, limit };
            return invalid("max_nodes", error);
        }
        if self.link.latency_min > self.link.latency_max {
            let min = self.link.latency_min.to_string();
            let max = self.link.latency_max.to_string();
            return invalid("link", ScenarioError::Latency { min, max });
        }
        Ok(())
    }

    fn validate_node(&self) -> Result<(), ScenarioError> {
        let counts = [
            ("cores", self.node.cores),
            ("workers", self.node.worker_count()),
            ("heavy_workers", self.node.heavy_worker_count()),
        ];
        for (field, found) in counts {
            if !(1..=64).contains(&found) {
                return Err(ScenarioError::Workers { field, found });
            }
        }

        if let Some((field, expected)) = self.node.cpu_costs.invalid_field() {
            return Err(ScenarioError::CpuCost { field, expected });
        }

        let lease = self.node.store.map(|store| ("store.lease", store.lease));
        let heartbeat = ("heartbeat_interval", self.node.heartbeat_interval);
        for (field, found) in lease.into_iter().chain([heartbeat]) {
            if found.0.as_millis() == 0 {
                return Err(ScenarioError::Interval { field, found: found.to_string() });
            }
        }

        match self.node.store {
            Some(StorePlan { replicas: found, .. }) if found > REPLICAS => {
                Err(ScenarioError::Replicas { found, limit: REPLICAS })
            }
            Some(_) | None => Ok(()),
        }
    }

    fn validate_session_count(&self) -> Validation {
        let is_empty = self.sessions.is_empty() && self.expect.is_empty();
        let found = self.sessions.iter().map(|session| session.users as usize).sum();
        if is_empty || found > MAX_SESSIONS {
            return invalid("sessions", ScenarioError::SessionCount { found, limit: MAX_SESSIONS });
        }
        Ok(())
    }

    /// Checks a session, and adds the names of its users to the `names` so far.
    fn validate_session(
        &self,
        session: &SessionPlan,
        names: &mut BTreeSet<String>,
    ) -> Result<(), ScenarioError> {
        let name = || session.name.clone();
        if session.users == 0 {
            return Err(ScenarioError::NoUsers { session: name() });
        }
        if self.validators && !session.has_known_versions() {
            return Err(ScenarioError::UnknownVersions { session: name() });
        }

        let scripted = session.script.iter().filter_map(|step| step.node);
        let nodes =
            scripted.chain(session.client.subscriber_node).chain(session.client.sender_node);
        self.validate_node_index(nodes.fold(session.node, u16::max), || {
            format!("session `{}`", name())
        })?;

        let is_sync = self.node.store.is_some_and(|store| store.durability == DurabilityPlan::Sync);
        session.validate_script(self.time_limit)?;
        for user in session.per_user() {
            if !names.insert(user.name.clone()) {
                return Err(ScenarioError::DuplicateName { name: user.name });
            }
            user.solve_options()?;
            user.validate_costs()?;
            user.validate_inputs()?;
            user.validate_network(is_sync && !self.validators)?;
            user.validate_history(is_sync && !self.validators, self.time_limit.0)?;
            user.validate_reuse(is_sync && !self.validators)?;
            user.validate_agents()?;
            user.validate_client()?;
        }
        Ok(())
    }

    fn validate_node_index(
        &self,
        node: u16,
        field: impl Fn() -> String,
    ) -> Result<(), ScenarioError> {
        let last = self.nodes - 1;
        if node > last {
            Err(ScenarioError::UnknownNode { field: field(), node, last })
        } else {
            Ok(())
        }
    }

    fn validate_validators(&self) -> Validation {
        if self.fault_kinds().into_iter().any(FaultKind::is_byzantine)
            && !self.tolerates_byzantine_node()
        {
            let scripted = self.faults.iter().position(|fault| fault.kind.is_byzantine());
            let place = scripted.map_or(Place::Field("random_byzantine_faults"), Place::Fault);
            return Err((place, ScenarioError::Byzantine));
        }
        if self.validators && (self.nodes == 1 || self.node.store.is_none()) {
            return invalid("validators", ScenarioError::Validators);
        }
        Ok(())
    }

    fn validate_fault(&self, fault: &FaultPlan) -> Result<(), ScenarioError> {
        let node = fault.node();
        self.validate_node_index(node.max(fault.peer.unwrap_or(0)), || {
            format!("the fault at {}", fault.at)
        })?;

        let kind = fault.kind.as_str();
        let has_store = self.node.store.is_some();
        if fault.kind.needs_store() && !has_store {
            return Err(ScenarioError::NeedsStore { kind });
        }
        if fault.kind.needs_cluster() && (self.nodes == 1 || !has_store) {
            return Err(ScenarioError::NeedsCluster { kind });
        }
        if fault.kind.changes_version() && !self.previous_version {
            return Err(ScenarioError::NeedsPreviousVersion { kind });
        }
        if let Some(peer) = fault.peer.filter(|peer| *peer == node || !fault.kind.has_peer()) {
            return Err(ScenarioError::Peer { kind, node, peer });
        }

        if fault.has_foreign_fields() {
            return Err(ScenarioError::ForeignField { kind });
        }

        match fault.storm() {
            Some(storm) => self.validate_storm(&storm),
            None if fault.kind == FaultKind::FalseReports => self.validate_false_reports(fault),
            None => Ok(()),
        }
    }

    fn validate_false_reports(&self, fault: &FaultPlan) -> Result<(), ScenarioError> {
        self.validate_session_name("`false_reports`", fault.session.as_deref())?;
        let has_agent = self.user_sessions().iter().any(|session| fault.corrupts_agent_of(session));
        if has_agent && !fault.duration.is_zero() {
            Ok(())
        } else {
            Err(ScenarioError::FalseReports { agent: fault.agent() })
        }
    }

    fn validate_storm(&self, storm: &StormPlan) -> Result<(), ScenarioError> {
        self.validate_session_name("the `cost_storm`", storm.session.as_deref())?;
        if let Some(requirement) = storm.unmet_requirement() {
            return Err(ScenarioError::Storm { requirement });
        }
        if self.has_unrelated_nodes() {
            return Err(ScenarioError::Storm { requirement: RELAY_REQUIREMENT });
        }
        if !self.user_sessions().iter().any(|session| storm.targets(session)) {
            let requirement = "a session that is not a `network` or a `history`, and has no `script`, \
                               `reuse`, `memory_faults` or `client.disconnects_at`";
            return Err(ScenarioError::Storm { requirement });
        }
        Ok(())
    }

    /// Returns whether there can be several nodes that know nothing of each other's sessions.
    fn has_unrelated_nodes(&self) -> bool {
        self.node_limit() > 1 && self.node.store.is_none()
    }

    fn validate_random_faults(&self) -> Validation {
        let counts = [
            ("random_faults", self.random_faults.as_ref().map(|random| random.max_count)),
            ("random_storms", self.random_storms.as_ref().map(|random| random.max_count)),
            (
                "random_byzantine_faults",
                self.random_byzantine_faults.as_ref().map(|random| random.max_count),
            ),
        ];
        let limit = MAX_RANDOM_FAULTS;
        for (field, count) in counts {
            if let Some(found) = count.filter(|count| !(1..=limit).contains(count)) {
                return invalid(field, ScenarioError::RandomFaultCount { field, found, limit });
            }
        }

        if self.random_storms.is_some() && self.has_unrelated_nodes() {
            return invalid(
                "random_storms",
                ScenarioError::Storm { requirement: RELAY_REQUIREMENT },
            );
        }
        if self.random_storms.is_some()
            && !self.sessions.iter().any(SessionPlan::accepts_random_storms)
        {
            return invalid("random_storms", ScenarioError::RandomStorms);
        }
        Ok(())
    }

    fn validate_storm_size(&self) -> Validation {
        let scripted = self.faults.iter().enumerate();
        let scripted = scripted.filter_map(|(index, fault)| {
            Some((Place::Fault(index), fault.storm()?.request_count()))
        });
        let random = self.random_storms.iter().map(|random| {
            (
                Place::Field("random_storms"),
                random.max_updates().saturating_mul(random.max_count.into()),
            )
        });

        let mut found = 0_u64;
        for (place, count) in scripted.chain(random) {
            found = found.saturating_add(count);
            if found > MAX_STORM_UPDATES {
                return Err((place, ScenarioError::StormSize { found, limit: MAX_STORM_UPDATES }));
            }
        }
        Ok(())
    }

    fn validate_objective(&self, objective: &Objective) -> Result<(), ScenarioError> {
        self.validate_session_name("the objective", objective.session.as_deref())?;
        match objective.unmet_requirement() {
            Some(requirement) => Err(ScenarioError::Objective { requirement }),
            None => Ok(()),
        }
    }

    /// Checks that the `name` in a `field`, if there is one, stands for at least one session.
    fn validate_session_name(
        &self,
        field: &'static str,
        name: Option<&str>,
    ) -> Result<(), ScenarioError> {
        let Some(name) = name else { return Ok(()) };
        if self.user_sessions().iter().any(|session| is_user_of(&session.name, name)) {
            return Ok(());
        }

        let known = self.sessions.iter().map(|session| format!("`{}`", session.name));
        let known = Vec::from_iter(known).join(", ");
        Err(ScenarioError::UnknownSession { field, name: name.to_owned(), known })
    }
}
