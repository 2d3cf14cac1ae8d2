//! The scenario file format and its validation: nodes, links, sessions, faults and expectations.
//! `runner` executes a scenario.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::path::Path;

use rand::RngExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::durability::Durability;
use weir_policy::ids::NodeId;
use weir_runtime::entropy::Entropy;

use crate::duration::ScenarioDuration;
use crate::faults::{FaultKind, NodeFault, RandomFaults};
use crate::scenario_error::ScenarioError;
use crate::serde_defaults::is_default;
use crate::serde_defaults::serialize_non_default;
use crate::session_plan::SessionPlan;
use crate::system_plan::SystemPlan;

/// The description of a simulation, as written in a YAML file: its nodes, network latencies,
/// sessions and clients, the faults to inject and the events to expect.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// Short description of the scenario.
    pub name: String,
    /// Simulated time at which the run stops even if clients have not finished.
    pub time_limit: ScenarioDuration,
    /// Number of nodes. They are named `node-0`, `node-1` and so on, and share the store if
    /// `node.store` is set.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub nodes: u16,
    /// If set, the seed selects a node count between `nodes` and this value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_nodes: Option<u16>,
    /// Whether the nodes are validators. If so, live sessions are `swarm_enabled` and their clients
    /// request certificates.
    #[serde(default, skip_serializing_if = "is_default")]
    pub validators: bool,
    /// The workers, CPU speed, timeouts, memory limit and store of every simulated node.
    #[serde(default, skip_serializing_if = "is_default", serialize_with = "serialize_non_default")]
    pub node: NodePlan,
    #[serde(default, skip_serializing_if = "is_default", serialize_with = "serialize_non_default")]
    pub link: LinkPlan,
    /// The sessions to simulate, each with its linear system and the client that opens it. May be
    /// omitted if `expect` is not empty.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sessions: Vec<SessionPlan>,
    /// Faults to inject at fixed times.
    #[serde(default, skip_serializing_if = "is_default")]
    pub faults: Vec<NodeFault>,
    /// Additional faults generated from the seed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub random_faults: Option<RandomFaults>,
    /// Byzantine faults generated from the seed. They affect only the first `(nodes - 1) / 3`
    /// nodes, which is fewer than a third.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub random_byzantine_faults: Option<RandomFaults>,
    /// Events that must or must not occur. The run lasts at least until the latest `by`, unless
    /// `time_limit` is earlier.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expect: Vec<Expectation>,
    /// What `weir replay` shows by default.
    #[serde(default, skip_serializing_if = "is_default", serialize_with = "serialize_non_default")]
    pub replay: ReplayPlan,
}

/// The part of a run that shows its protocol.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ReplayPlan {
    /// Time of the first message.
    pub from: ScenarioDuration,
    /// Time of the last message.
    pub to: Option<ScenarioDuration>,
    /// Whether to show the messages between the actors inside each node.
    pub actors: bool,
}

/// An event that must, or must not, appear in the trace between the times `after` and `by`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Expectation {
    /// Source of the trace line, such as `node-0` or `client/grid`.
    pub source: String,
    /// Prefix of the trace message, such as `session_restored grid`.
    pub event: String,
    #[serde(default, skip_serializing_if = "ScenarioDuration::is_zero")]
    pub after: ScenarioDuration,
    pub by: ScenarioDuration,
    /// If true, the expectation is inverted: no matching line may appear in the trace between
    /// `after` and `by`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub never: bool,
}

fn one() -> u16 {
    1
}

fn is_one(count: &u16) -> bool {
    *count == 1
}

/// The hardware and configuration of a simulated node.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NodePlan {
    pub workers: u16,
    pub heavy_workers: u16,
    /// Simulated CPU time per stored matrix entry that the solver processes, in picoseconds.
    pub picoseconds_per_nonzero: u64,
    pub stall_timeout: ScenarioDuration,
    pub heartbeat_interval: ScenarioDuration,
    /// How long the solution of an ended session stays readable.
    pub retention: ScenarioDuration,
    /// Maximum lifetime of a session.
    pub max_session_duration: ScenarioDuration,
    /// Time without activity after which a live session ends, or is evicted if it is persistent.
    pub idle_timeout: ScenarioDuration,
    /// Memory limit for all sessions of a node, in bytes.
    pub memory_limit: u64,
    /// The store that persists live sessions. Without it, sessions end with their process.
    pub store: Option<StorePlan>,
}

/// Number of replicas of the shared store's primary.
pub(crate) const REPLICAS: u8 = 2;

/// Settings of the simulated store that persists sessions: when updates become durable, its speed and
/// size, and the lease duration. All nodes share the store if there are several.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct StorePlan {
    pub durability: DurabilityPlan,
    /// Time that a write to the store takes to commit.
    pub latency: ScenarioDuration,
    /// Bytes per second that each node can write to the store. Unlimited by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<NonZeroU64>,
    /// Bytes of records from which the store rejects further writes. Unlimited by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capacity: Option<u64>,
    /// Lease duration in a cluster. A node that does not renew its lease within this time is
    /// considered dead.
    pub lease: ScenarioDuration,
    /// Number of the shared store's two replicas that must have a write before it counts, like
    /// `?replicas=N` in a Redis URL. With 1 or 2, no failover or partition may lose anything.
    pub replicas: u8,
    /// Time after which the replicas receive a write for which no client waits.
    pub replica_lag: ScenarioDuration,
}

impl Default for StorePlan {
    fn default() -> Self {
        let milliseconds = |count| ScenarioDuration(std::time::Duration::from_millis(count));
        let (latency, lease) = (milliseconds(1), milliseconds(3_000));
        Self {
            durability: DurabilityPlan::Interval,
            latency,
            bandwidth: None,
            capacity: None,
            lease,
            replicas: 0,
            replica_lag: milliseconds(100),
        }
    }
}

/// When an accepted update becomes durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DurabilityPlan {
    /// An update is durable before it is acknowledged.
    Sync,
    /// An update is acknowledged first, and written to the store within 50 ms.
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
            idle_timeout: ScenarioDuration(Duration::from_secs(3_600)),
            memory_limit: 8 << 30,
            store: None,
        }
    }
}

/// Network latencies. The one-way latency between a client and a node is uniformly distributed
/// between `latency_min` and `latency_max`.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct LinkPlan {
    pub latency_min: ScenarioDuration,
    pub latency_max: ScenarioDuration,
    /// One-way latency between two nodes.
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
    /// Maps `fraction`, from 0 to 1, to a client latency between the two bounds.
    pub fn sample(&self, fraction: f64) -> std::time::Duration {
        let (min, max) = (self.latency_min.0, self.latency_max.0);
        min + (max - min).mul_f64(fraction)
    }
}

/// Maximum number of nodes in a run.
const MAX_NODES: u16 = 16;
/// Maximum number of sessions in a scenario.
const MAX_SESSIONS: usize = 1_000;
/// Maximum value of `max_count` for random faults.
const MAX_RANDOM_FAULTS: u32 = 1_000;

impl Scenario {
    /// Parses and validates a scenario.
    ///
    /// # Errors
    /// Returns the first syntax or validation error.
    pub fn from_yaml(text: &str) -> Result<Self, ScenarioError> {
        let scenario: Self = serde_saphyr::from_str(text)?;
        scenario.validate()?;
        Ok(scenario)
    }

    /// Resolves relative file paths against `dir`, the directory of the scenario file.
    #[must_use]
    pub fn with_base_dir(mut self, dir: &Path) -> Self {
        for session in &mut self.sessions {
            if let SystemPlan::File { path } = &mut session.system {
                *path = dir.join(&*path);
            }
        }
        self
    }

    /// Returns the JSON Schema (draft 2020-12) of scenario files.
    pub fn schema() -> String {
        let schema = schemars::schema_for!(Self);
        serde_json::to_string_pretty(&schema).expect("a schema serializes to JSON")
    }

    /// Serializes the scenario in the format of a scenario file.
    pub fn to_yaml(&self) -> String {
        serde_saphyr::to_string(self)
            .expect("a scenario contains only strings, numbers, lists and maps")
    }

    /// Returns the concrete scenario for `seed`, with a fixed node count, one session per user and
    /// all random faults generated. Faults are sorted by start time.
    #[must_use]
    pub fn instantiate(&self, seed: u64) -> Self {
        let entropy = Entropy::seeded(seed, NodeId::default());
        let nodes = entropy.stream("nodes").random_range(self.nodes..=self.node_limit());
        let mut faults = self.faults.clone();
        if let Some(random) = &self.random_faults {
            let applicable = random.kinds(FaultKind::applicable(nodes, self.node.store.is_some()));
            faults.extend(random.sample(nodes, &applicable, &mut entropy.stream("faults")));
        }
        if let Some(random) = &self.random_byzantine_faults {
            faults.extend(random.sample(
                (nodes - 1) / 3,
                &random.kinds(FaultKind::BYZANTINE),
                &mut entropy.stream("lies"),
            ));
        }
        faults.sort_by_key(|fault| (fault.at, fault.kind));
        Self {
            nodes,
            max_nodes: None,
            sessions: self.sessions.iter().flat_map(SessionPlan::per_user).collect(),
            faults,
            random_faults: None,
            random_byzantine_faults: None,
            ..self.clone()
        }
    }

    fn node_limit(&self) -> u16 {
        self.max_nodes.unwrap_or(self.nodes)
    }

    /// Returns every kind of fault that the scenario can inject.
    pub fn fault_kinds(&self) -> BTreeSet<FaultKind> {
        let planned = self.faults.iter().map(|fault| fault.kind);
        let applicable = || FaultKind::applicable(self.node_limit(), self.node.store.is_some());
        let random = self.random_faults.iter().flat_map(|random| random.kinds(applicable()));
        let byzantine = self.random_byzantine_faults.iter();
        let byzantine = byzantine.flat_map(|random| random.kinds(FaultKind::BYZANTINE));
        planned.chain(random).chain(byzantine).collect()
    }

    /// Returns whether the settings promise that no durable data is lost under the scenario's faults.
    pub fn promises_no_loss(&self) -> bool {
        let waits_for_replicas = self.node.store.is_some_and(|store| store.replicas > 0);
        waits_for_replicas && !self.fault_kinds().into_iter().any(FaultKind::destroys_data)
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
            let scripted = session.script.iter().filter_map(|step| step.node).max();
            let other =
                session.client.subscriber_node.max(session.client.sender_node).max(scripted);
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
        if let Some(session) = self.sessions.iter().find(|session| session.users == 0) {
            return Err(ScenarioError::NoUsers { session: session.name.clone() });
        }
        let found = self.sessions.iter().map(|session| session.users as usize).sum();
        if is_empty || found > MAX_SESSIONS {
            return Err(ScenarioError::SessionCount { found, limit: MAX_SESSIONS });
        }
        let pools = [("workers", self.node.workers), ("heavy_workers", self.node.heavy_workers)];
        for (field, found) in pools {
            if !(1..=64).contains(&found) {
                return Err(ScenarioError::Workers { field, found });
            }
        }
        if self.link.latency_min > self.link.latency_max {
            let (min, max) = (self.link.latency_min.to_string(), self.link.latency_max.to_string());
            return Err(ScenarioError::Latency { min, max });
        }
        self.faults.iter().try_for_each(|fault| self.validate_fault(fault))?;
        self.validate_validators()?;
        if let Some(StorePlan { replicas: found, .. }) = self.node.store
            && found > REPLICAS
        {
            return Err(ScenarioError::Replicas { found, limit: REPLICAS });
        }
        for (field, random) in [
            ("random_faults", &self.random_faults),
            ("random_byzantine_faults", &self.random_byzantine_faults),
        ] {
            if let Some(RandomFaults { max_count: found, .. }) = *random
                && !(1..=MAX_RANDOM_FAULTS).contains(&found)
            {
                return Err(ScenarioError::RandomFaultCount {
                    field,
                    found,
                    limit: MAX_RANDOM_FAULTS,
                });
            }
        }
        self.sessions.iter().try_for_each(|session| session.validate_script(self.time_limit))?;
        let lease = self.node.store.map(|store| ("store.lease", store.lease));
        let heartbeat = ("heartbeat_interval", self.node.heartbeat_interval);
        for (field, found) in lease.into_iter().chain([heartbeat]) {
            if found.0.as_millis() == 0 {
                return Err(ScenarioError::Interval { field, found: found.to_string() });
            }
        }
        let is_sync = self.node.store.is_some_and(|it| it.durability == DurabilityPlan::Sync);
        let mut names = BTreeSet::new();
        for session in self.sessions.iter().flat_map(SessionPlan::per_user) {
            if !names.insert(session.name.clone()) {
                return Err(ScenarioError::DuplicateName { name: session.name.clone() });
            }
            session.solve_options()?;
            session.validate_costs()?;
            session.validate_network(is_sync && !self.validators)?;
            session.validate_reuse(is_sync && !self.validators)?;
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
            return Err(ScenarioError::NeedsStore { kind: kind.as_str() });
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
        let shipped = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scenarios");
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
        check(("method: cg", "method: newton"), "session `grid`: `method`: expected one of jacobi");
        check(
            ("method: cg", "tolerance: 2"),
            "session `grid`: `tolerance` must be greater than 0 and less than 1",
        );
        check(("opens_at: 1 ms", "opens_at: 1"), "found `1`");
        check(("opens_at", "open_at"), "open_at");
        check(("kind: poisson_2d", "kind: poisson_4d"), "poisson_4d");
        check(("sessions:", "node: { workers: 0 }\nsessions:"), "1 to 64");
        check(("sessions:", "max_nodes: 0\nsessions:"), "`max_nodes` must be 1 to 16");
        check(("sessions:", "faults: [{ at: 1 s, kind: cut }]\nsessions:"), "several nodes");
        check(("sessions:", "faults: [{ at: 1 s, kind: crash, peer: 0 }]\nsessions:"), "`peer`");
        check(("opens_at: 1 ms", "subscriber_node: 1"), "refers to node 1");
        check(("opens_at: 1 ms", "load_balanced: true"), "reconnects_after");
        check(("method: cg", "users: 0"), "`users`");
        check(("method: cg", "users: 1001"), "found 1001");
        check(("method: cg", "persistent: true"), "require a `script`");
        let script = |steps: &str, expected| {
            check(("client: { opens_at: 1 ms }", &format!("script: [{steps}]")), expected);
        };
        script("{ at: 0 s, action: update }", "must be `open` or `solve`");
        script("{ at: 1 s, action: open }, { at: 0 s, action: read }", "ordered by `at`");
        script("{ at: 0 s, action: open }, { at: 0 s, action: send }", "requires a `message`");
        script("{ at: 0 s, action: open }, { at: 0 s, action: publish }", "`feed`");
        script("{ at: 0 s, action: open, node: 1 }", "refers to node 1");
    }

    #[test]
    fn parse_error_has_line_number() {
        check(("opens_at: 1 ms", "opens_at: soon"), "line 8");
    }
}
