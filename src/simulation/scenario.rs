//! What a simulated world contains: nodes and the links between them, sessions, what befalls them, and what is
//! expected. Owns the grammar and its limits; `world` brings it to life.

use std::collections::BTreeSet;
use std::path::Path;

use rand::RngExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::NodeId;
use crate::policy::durability::Durability;
use crate::runtime::entropy::Entropy;
use crate::simulation::duration::ScenarioDuration;
use crate::simulation::faults::{FaultKind, NodeFault, RandomFaults};
use crate::simulation::scenario_error::ScenarioError;
use crate::simulation::serde_defaults::is_default;
use crate::simulation::serde_defaults::serialize_non_default;
use crate::simulation::session_plan::SessionPlan;
use crate::simulation::system_plan::SystemPlan;

/// A scenario file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// What the scenario shows, in a sentence.
    pub name: String,
    /// The simulated time at which the world stops if clients are still busy.
    pub time_limit: ScenarioDuration,
    /// How many nodes there are; they are named node-0, node-1 and so on, and share the store.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub nodes: u16,
    /// The seed decides how many nodes there are, from `nodes` up to this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_nodes: Option<u16>,
    /// The nodes are validators. Live sessions are `swarm_enabled`, and their clients ask for certificates.
    #[serde(default, skip_serializing_if = "is_default")]
    pub validators: bool,
    /// What each of them is.
    #[serde(default, skip_serializing_if = "is_default", serialize_with = "serialize_non_default")]
    pub node: NodePlan,
    #[serde(default, skip_serializing_if = "is_default", serialize_with = "serialize_non_default")]
    pub link: LinkPlan,
    /// May be absent where something is expected of the nodes themselves.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sessions: Vec<SessionPlan>,
    /// What befalls the node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub faults: Vec<NodeFault>,
    /// And what else, drawn from the seed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub random_faults: Option<RandomFaults>,
    /// Lies that are drawn from the seed. The first nodes tell them: as many as are fewer than a third.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub random_byzantine_faults: Option<RandomFaults>,
    /// What happens in it, or does not. The world lasts until that is known.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expect: Vec<Expectation>,
}

/// Something that the trace is to tell between two times.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Expectation {
    /// Who is to do or to see it, as the trace names them: `node-0`, `client/grid`.
    pub source: String,
    /// How the line begins: `peer_lost node-2`.
    pub event: String,
    #[serde(default, skip_serializing_if = "ScenarioDuration::is_zero")]
    pub after: ScenarioDuration,
    pub by: ScenarioDuration,
    /// It is not to happen.
    #[serde(default, skip_serializing_if = "is_default")]
    pub never: bool,
}

fn one() -> u16 {
    1
}

fn is_one(count: &u16) -> bool {
    *count == 1
}

/// The machine that a node runs on.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NodePlan {
    pub workers: u16,
    pub heavy_workers: u16,
    /// What a stored entry costs to touch.
    pub picoseconds_per_nonzero: u64,
    pub stall_timeout: ScenarioDuration,
    pub heartbeat_interval: ScenarioDuration,
    /// How long the solution of an ended session stays readable.
    pub retention: ScenarioDuration,
    /// How long a session may last.
    pub max_session_duration: ScenarioDuration,
    /// Bytes that all sessions together may hold.
    pub memory_limit: u64,
    /// Where live sessions are kept; without it they end with their process.
    pub store: Option<StorePlan>,
}

/// The store of a node, or that of all.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct StorePlan {
    pub durability: DurabilityPlan,
    /// How long a commit takes.
    pub latency: ScenarioDuration,
    /// Where there are several nodes, which share it: a node that has not renewed its lease for so long is gone.
    pub lease: ScenarioDuration,
}

impl Default for StorePlan {
    fn default() -> Self {
        let milliseconds = |count| ScenarioDuration(std::time::Duration::from_millis(count));
        let (latency, lease) = (milliseconds(1), milliseconds(3_000));
        Self { durability: DurabilityPlan::Interval, latency, lease }
    }
}

/// When an accepted change is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DurabilityPlan {
    /// Before it is acknowledged.
    Sync,
    /// Within 50 ms.
    Interval,
}

impl From<DurabilityPlan> for Durability {
    fn from(plan: DurabilityPlan) -> Self {
        match plan {
            DurabilityPlan::Sync => Self::Sync,
            DurabilityPlan::Interval => Self::Interval(std::time::Duration::from_millis(50)),
        }
    }
}

impl Default for NodePlan {
    fn default() -> Self {
        use std::time::Duration;
        Self {
            workers: 2,
            heavy_workers: 1,
            picoseconds_per_nonzero: 1_500,
            stall_timeout: ScenarioDuration(Duration::from_secs(30)),
            heartbeat_interval: ScenarioDuration(Duration::from_secs(15)),
            retention: ScenarioDuration(Duration::from_secs(600)),
            max_session_duration: ScenarioDuration(Duration::from_secs(3_600)),
            memory_limit: 8 << 30,
            store: None,
        }
    }
}

/// How long a message between a client and the node is under way: drawn evenly between two bounds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct LinkPlan {
    pub latency_min: ScenarioDuration,
    pub latency_max: ScenarioDuration,
    /// How long bytes take from one node to another.
    pub between_nodes: ScenarioDuration,
}

impl Default for LinkPlan {
    fn default() -> Self {
        use std::time::Duration;
        Self {
            latency_min: ScenarioDuration(Duration::from_micros(50)),
            latency_max: ScenarioDuration(Duration::from_micros(200)),
            between_nodes: ScenarioDuration(Duration::from_micros(200)),
        }
    }
}

impl LinkPlan {
    /// One of its latencies, for a number from 0 to 1.
    pub fn sample(&self, fraction: f64) -> std::time::Duration {
        let (min, max) = (self.latency_min.0, self.latency_max.0);
        min + (max - min).mul_f64(fraction)
    }
}

/// Nodes of one world.
const MAX_NODES: u16 = 16;
/// Sessions in one scenario.
const MAX_SESSIONS: usize = 1_000;
/// Faults that are drawn for one world.
const MAX_RANDOM_FAULTS: u32 = 1_000;

impl Scenario {
    /// Reads and checks a scenario.
    ///
    /// # Errors
    /// The first thing wrong with it.
    pub fn from_yaml(text: &str) -> Result<Self, ScenarioError> {
        let scenario: Self = serde_saphyr::from_str(text)?;
        scenario.validate()?;
        Ok(scenario)
    }

    /// Looks for the files that it names in `folder`, where it is itself.
    #[must_use]
    pub fn with_base_dir(mut self, dir: &Path) -> Self {
        for session in &mut self.sessions {
            if let SystemPlan::File { path } = &mut session.system {
                *path = dir.join(&*path);
            }
        }
        self
    }

    /// The grammar of scenario files, as JSON Schema (draft 2020-12).
    pub fn schema() -> String {
        let schema = schemars::schema_for!(Self);
        serde_json::to_string_pretty(&schema).expect("a schema is JSON")
    }

    /// As a file says it.
    pub fn to_yaml(&self) -> String {
        serde_saphyr::to_string(self).expect("it holds names, numbers and lists")
    }

    /// The world of one seed: its nodes and all its faults are planned, the faults in the order in which they strike.
    #[must_use]
    pub fn instantiate(&self, seed: u64) -> Self {
        let entropy = Entropy::seeded(seed, NodeId::default());
        let nodes = entropy.stream("nodes").random_range(self.nodes..=self.node_limit());
        let mut faults = self.faults.clone();
        if let Some(random) = self.random_faults {
            let applicable: Vec<_> =
                FaultKind::applicable(nodes, self.node.store.is_some()).collect();
            faults.extend(random.sample(nodes, &applicable, &mut entropy.stream("faults")));
        }
        if let Some(random) = self.random_byzantine_faults {
            faults.extend(random.sample(
                (nodes - 1) / 3,
                &FaultKind::BYZANTINE,
                &mut entropy.stream("lies"),
            ));
        }
        faults.sort_by_key(|fault| (fault.at, fault.kind));
        Self {
            nodes,
            max_nodes: None,
            faults,
            random_faults: None,
            random_byzantine_faults: None,
            ..self.clone()
        }
    }

    fn node_limit(&self) -> u16 {
        self.max_nodes.unwrap_or(self.nodes)
    }

    /// What may befall the node.
    pub fn fault_kinds(&self) -> BTreeSet<FaultKind> {
        let planned = self.faults.iter().map(|fault| fault.kind);
        let random = self
            .random_faults
            .map(|_| FaultKind::applicable(self.node_limit(), self.node.store.is_some()));
        let byzantine = self.random_byzantine_faults.iter().flat_map(|_| FaultKind::BYZANTINE);
        planned.chain(random.into_iter().flatten()).chain(byzantine).collect()
    }

    fn validate(&self) -> Result<(), ScenarioError> {
        if !(1..=MAX_NODES).contains(&self.nodes) {
            return Err(ScenarioError::NodeCount { found: self.nodes, limit: MAX_NODES });
        }
        if !(self.nodes..=MAX_NODES).contains(&self.node_limit()) {
            let (found, min) = (self.node_limit(), self.nodes);
            return Err(ScenarioError::MaxNodes { found, min, limit: MAX_NODES });
        }
        let last = self.nodes - 1;
        let session_nodes = self.sessions.iter().map(|session| {
            let other = session.client.subscriber_node.max(session.client.sender_node);
            (format!("session `{}`", session.name), session.node.max(other.unwrap_or(0)))
        });
        let fault_nodes = self.faults.iter().map(|fault| {
            (format!("the fault at {}", fault.at), fault.node.max(fault.peer.unwrap_or(0)))
        });
        if let Some((field, node)) = session_nodes.chain(fault_nodes).find(|(_, node)| *node > last)
        {
            return Err(ScenarioError::UnknownNode { field, node, last });
        }
        let is_empty = self.sessions.is_empty() && self.expect.is_empty();
        if is_empty || self.sessions.len() > MAX_SESSIONS {
            let found = self.sessions.len();
            return Err(ScenarioError::SessionCount { found, limit: MAX_SESSIONS });
        }
        let is_valid = |workers| (1..=64).contains(&workers);
        if !is_valid(self.node.workers) || !is_valid(self.node.heavy_workers) {
            return Err(ScenarioError::Workers);
        }
        if self.link.latency_min > self.link.latency_max {
            return Err(ScenarioError::Latency);
        }
        self.faults.iter().try_for_each(|fault| self.validate_fault(fault))?;
        self.validate_validators()?;
        for (field, random) in [
            ("random_faults", self.random_faults),
            ("random_byzantine_faults", self.random_byzantine_faults),
        ] {
            if let Some(RandomFaults { max_count: found, .. }) = random
                && !(1..=MAX_RANDOM_FAULTS).contains(&found)
            {
                return Err(ScenarioError::RandomFaultCount {
                    field,
                    found,
                    limit: MAX_RANDOM_FAULTS,
                });
            }
        }
        let mut names = BTreeSet::new();
        for session in &self.sessions {
            if !names.insert(session.name.as_str()) {
                return Err(ScenarioError::DuplicateName { name: session.name.clone() });
            }
            session.solve_options()?;
            session.validate_costs()?;
            session.validate_agents()?;
            session.validate_client()?;
        }
        Ok(())
    }

    fn validate_validators(&self) -> Result<(), ScenarioError> {
        if self.fault_kinds().into_iter().any(FaultKind::is_byzantine)
            && !(self.validators && self.nodes >= 4)
        {
            return Err(ScenarioError::Byzantine);
        }
        if self.validators && (self.nodes == 1 || self.node.store.is_none()) {
            return Err(ScenarioError::Validators);
        }
        match self.sessions.iter().find(|session| self.validators && !session.has_known_versions())
        {
            Some(session) => Err(ScenarioError::UnknownVersions { session: session.name.clone() }),
            None => Ok(()),
        }
    }

    fn validate_fault(&self, fault: &NodeFault) -> Result<(), ScenarioError> {
        let (NodeFault { node, kind, peer, .. }, has_store) = (*fault, self.node.store.is_some());
        if kind.needs_store() && !has_store {
            return Err(ScenarioError::NeedsStore);
        }
        if kind.needs_cluster() && (self.nodes == 1 || !has_store) {
            return Err(ScenarioError::NeedsCluster { kind: kind.as_str() });
        }
        match peer.filter(|peer| *peer == node || !kind.has_peer()) {
            Some(peer) => Err(ScenarioError::Peer { kind: kind.as_str(), node, peer }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str = "
name: two sessions
time_limit: 2 s
sessions:
  - name: grid
    system: { kind: poisson_2d, side: 8 }
    method: cg
    client: { opens_at: 1 ms }
";

    fn check(change: (&str, &str), expected: &str) {
        let text = VALID.replace(change.0, change.1);
        assert_ne!(text, VALID);
        let error = Scenario::from_yaml(&text).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }

    #[test]
    fn parses_with_defaults() {
        let scenario = Scenario::from_yaml(VALID).unwrap();
        assert_eq!(scenario.sessions[0].system, SystemPlan::Poisson2d { side: 8 });
        assert_eq!(scenario.node, NodePlan::default());
    }

    #[test]
    fn yaml_round_trips() {
        let shipped = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios");
        let files = std::fs::read_dir(shipped).unwrap().map(|file| file.unwrap().path());
        let files =
            files.filter(|path| path.extension().is_some_and(|extension| extension == "yaml"));
        let texts = files.map(|path| std::fs::read_to_string(path).unwrap());
        for text in texts.chain([VALID.to_owned()]) {
            let scenario = Scenario::from_yaml(&text).unwrap();
            let written = scenario.to_yaml();
            assert_eq!(Scenario::from_yaml(&written).unwrap(), scenario, "{written}");
        }
    }

    #[test]
    fn errors_name_the_invalid_field() {
        check(("method: cg", "method: newton"), "session `grid`: `newton` is not one of");
        check(
            ("method: cg", "tolerance: 2"),
            "session `grid`: `tolerance` must be between 0 and 1",
        );
        check(("opens_at: 1 ms", "opens_at: 1"), "found `1`");
        check(("opens_at", "open_at"), "open_at");
        check(("kind: poisson_2d", "kind: poisson_4d"), "poisson_4d");
        check(("sessions:", "node: { workers: 0 }\nsessions:"), "1 to 64");
        check(("sessions:", "max_nodes: 0\nsessions:"), "max_nodes must be 1 to 16");
        check(("sessions:", "faults: [{ at: 1 s, kind: cut }]\nsessions:"), "several nodes");
        check(("sessions:", "faults: [{ at: 1 s, kind: crash, peer: 0 }]\nsessions:"), "`peer`");
        check(("opens_at: 1 ms", "subscriber_node: 1"), "names node 1");
        check(("opens_at: 1 ms", "load_balanced: true"), "reconnects_after");
    }

    #[test]
    fn parse_error_has_line_number() {
        check(("opens_at: 1 ms", "opens_at: soon"), "line 8");
    }
}
