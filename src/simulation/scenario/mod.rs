//! The scenario file format: nodes, links, sessions, faults and expectations.
//! `runner` executes a scenario.

pub mod agents_plan;
pub(crate) mod cpu_costs;
pub mod duration;
pub mod error;
pub mod faults;
pub mod inputs_plan;
pub(crate) mod node_name;
pub(crate) mod objective;
mod place;
pub mod recorded_history;
pub(crate) mod script_plan;
pub(crate) mod serde_defaults;
pub mod session_plan;
pub(crate) mod storm_plan;
pub mod system_plan;
mod validation;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::path::Path;
use std::time::Duration;

use rand::RngExt;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::durability::Durability;
use weir_policy::ids::NodeId;
use weir_policy::ownership::DEFAULT_LEASE;
use weir_runtime::client_request::ClientRequest;
use weir_runtime::entropy::Entropy;

use crate::scenario::cpu_costs::CpuCosts;
use crate::scenario::duration::ScenarioDuration;
use crate::scenario::error::InvalidScenario;
use crate::scenario::faults::{FaultKind, FaultPlan, RandomFaults};
use crate::scenario::objective::Objective;
use crate::scenario::serde_defaults::is_default;
use crate::scenario::serde_defaults::serialize_non_default;
use crate::scenario::session_plan::SessionPlan;
use crate::scenario::storm_plan::{RandomStorms, StormPlan};
use crate::scenario::system_plan::SystemPlan;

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
    /// `node.store` is set. Defaults to 1.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub nodes: u16,
    /// If set, the seed selects a node count between `nodes` and this value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_nodes: Option<u16>,
    /// Whether the nodes are validators. If so, live sessions are `swarm_enabled` and their clients
    /// request certificates.
    #[serde(default, skip_serializing_if = "is_default")]
    pub validators: bool,
    /// Whether the nodes start with the previous version of weir, until their `upgrade`. That version is
    /// today's code without the features of the newest store format, which are now inputs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub previous_version: bool,
    /// The cores, CPU speed, timeouts, limits and store of every simulated node.
    #[serde(default, skip_serializing_if = "is_default", serialize_with = "serialize_non_default")]
    pub node: NodePlan,
    /// The latencies of the network.
    #[serde(default, skip_serializing_if = "is_default", serialize_with = "serialize_non_default")]
    pub link: LinkPlan,
    /// The sessions to simulate, each with its linear system and the client that opens it. May be
    /// omitted if `expect` is not empty.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sessions: Vec<SessionPlan>,
    /// Faults to inject at fixed times. A run ends when its clients have finished, and names the
    /// faults that have not happened.
    #[serde(default, skip_serializing_if = "is_default")]
    pub faults: Vec<FaultPlan>,
    /// Additional faults generated from the seed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub random_faults: Option<RandomFaults>,
    /// Cost storms generated from the seed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub random_storms: Option<RandomStorms>,
    /// Byzantine faults generated from the seed. They affect only the first `(nodes - 1) / 3`
    /// nodes, which is fewer than a third.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub random_byzantine_faults: Option<RandomFaults>,
    /// Events that must or must not occur. The run lasts at least until the latest `by`, unless
    /// `time_limit` is earlier.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expect: Vec<Expectation>,
    /// The availability, latency or time to recover that the clients must see. A run that misses one
    /// fails.
    #[serde(default, skip_serializing_if = "is_default")]
    pub objectives: Vec<Objective>,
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
    /// Earliest time of the event.
    #[serde(default, skip_serializing_if = "ScenarioDuration::is_zero")]
    pub after: ScenarioDuration,
    /// Latest time of the event.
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
    /// Number of cores. As in a server, there is one event loop for every two cores, and at most 8.
    pub cores: u16,
    /// Number of workers for short solves. Defaults to `cores`.
    pub workers: Option<u16>,
    /// Number of workers for large solves. Defaults to `cores`.
    pub heavy_workers: Option<u16>,
    /// Simulated CPU time per stored matrix entry that the solver processes, in picoseconds.
    pub picoseconds_per_nonzero: u64,
    /// Simulated CPU time outside the solver.
    #[serde(skip_serializing_if = "is_default", serialize_with = "serialize_non_default")]
    pub cpu_costs: CpuCosts,
    /// Time after which a subscriber that does not read is disconnected.
    pub stall_timeout: ScenarioDuration,
    /// Time between two heartbeats of an idle stream.
    pub heartbeat_interval: ScenarioDuration,
    /// How long the solution of an ended session stays readable.
    pub retention: ScenarioDuration,
    /// Maximum duration of a one-time solve.
    pub max_session_duration: ScenarioDuration,
    /// Time without activity after which a live session ends, or is evicted if it is named or persistent.
    pub idle_timeout: ScenarioDuration,
    /// Memory limit for all sessions of a node, in bytes.
    pub memory_limit: u64,
    /// Maximum number of running sessions of a node, and of its streams.
    pub max_sessions: usize,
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
    /// When an accepted update becomes durable.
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
    /// Number of the shared store's two replicas that must acknowledge a write, like
    /// `?replicas=N` in a Redis URL. 0 is unsafe: a failover or a partition can then lose
    /// acknowledged writes.
    pub replicas: u8,
    /// Time after which the replicas receive a write for which no client waits.
    pub replica_lag: ScenarioDuration,
}

impl Default for StorePlan {
    fn default() -> Self {
        let milliseconds = |count| ScenarioDuration(Duration::from_millis(count));
        Self {
            durability: DurabilityPlan::Sync,
            latency: milliseconds(1),
            bandwidth: None,
            capacity: None,
            lease: ScenarioDuration(DEFAULT_LEASE),
            replicas: 1,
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
            DurabilityPlan::Interval => Self::Interval(Duration::from_millis(50)),
        }
    }
}

impl NodePlan {
    pub(crate) fn worker_count(&self) -> u16 {
        self.workers.unwrap_or(self.cores)
    }

    pub(crate) fn heavy_worker_count(&self) -> u16 {
        self.heavy_workers.unwrap_or(self.cores)
    }
}

impl Default for NodePlan {
    fn default() -> Self {
        Self {
            cores: 2,
            workers: None,
            heavy_workers: None,
            picoseconds_per_nonzero: 1_700,
            cpu_costs: CpuCosts::default(),
            stall_timeout: ScenarioDuration(Duration::from_secs(30)),
            heartbeat_interval: ScenarioDuration(Duration::from_secs(15)),
            retention: ScenarioDuration(Duration::from_secs(600)),
            max_session_duration: ScenarioDuration(Duration::from_secs(3_600)),
            idle_timeout: ScenarioDuration(Duration::from_secs(3_600)),
            memory_limit: 8 << 30,
            max_sessions: 1_000,
            store: None,
        }
    }
}

/// Network latencies. The one-way latency between a client and a node is uniformly distributed
/// between `latency_min` and `latency_max`.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct LinkPlan {
    /// Minimum one-way latency between a client and a node.
    pub latency_min: ScenarioDuration,
    /// Maximum one-way latency between a client and a node.
    pub latency_max: ScenarioDuration,
    /// One-way latency between two nodes.
    pub between_nodes: ScenarioDuration,
}

impl Default for LinkPlan {
    fn default() -> Self {
        Self {
            latency_min: ScenarioDuration(Duration::from_micros(50)),
            latency_max: ScenarioDuration(Duration::from_micros(200)),
            between_nodes: ScenarioDuration(Duration::from_micros(200)),
        }
    }
}

impl LinkPlan {
    /// Maps `fraction`, from 0 to 1, to a client latency between the two bounds.
    pub fn sample(&self, fraction: f64) -> Duration {
        let min = self.latency_min.0;
        let max = self.latency_max.0;
        min + (max - min).mul_f64(fraction)
    }
}

impl Scenario {
    /// Parses and validates a scenario.
    ///
    /// # Errors
    /// Returns the first syntax or validation error.
    pub fn from_yaml(text: &str) -> Result<Self, InvalidScenario> {
        let options = serde_saphyr::options! { with_snippet: false, coerce_quoted_scalars: true };
        let scenario: Self = serde_saphyr::from_str_with_options(text, options)?;
        match scenario.validate() {
            Ok(()) => Ok(scenario),
            Err((place, error)) => Err(InvalidScenario { line: place.line_in(text), error }),
        }
    }

    /// Resolves relative file paths against `dir`, the directory of the scenario file.
    #[must_use]
    pub fn with_base_dir(mut self, dir: &Path) -> Self {
        for session in &mut self.sessions {
            if let SystemPlan::File { path } | SystemPlan::History { path, .. } =
                &mut session.system
            {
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
        let sessions = self.user_sessions();

        let mut faults = Vec::from_iter(self.faults.iter().flat_map(|fault| fault.per_node(nodes)));
        if let Some(random) = &self.random_storms {
            faults.extend(random.sample(nodes, &sessions, &mut entropy.stream("storms")));
        }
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
            sessions,
            faults,
            random_faults: None,
            random_storms: None,
            random_byzantine_faults: None,
            ..self.clone()
        }
    }

    /// Returns whether a client sends its next update only after a pause that follows a response.
    pub fn has_closed_loop(&self) -> bool {
        self.sessions.iter().any(|session| session.costs.is_some_and(|costs| costs.closed_loop))
    }

    /// Returns the sessions to which a storm can be added without a change to the run before it, each
    /// with the latest time for that. It is when the last of the session's `requests` for an update was
    /// due, because a client that expects no storm then finishes.
    pub fn storm_deadlines(&self, requests: &[ClientRequest]) -> Vec<(String, Duration)> {
        let updates = requests.iter().filter(|request| request.is_update());
        let mut last_due = BTreeMap::<&str, Duration>::new();
        for ClientRequest { session, due, .. } in updates {
            let last = last_due.entry(session).or_default();
            *last = (*last).max(*due);
        }

        let storms = self.storms();
        let is_prepared = |session: &SessionPlan| {
            let reconnects = session.client.reconnects_after.is_some();
            (session.accepts_random_storms() && reconnects)
                || storms.iter().any(|storm| storm.targets(session))
        };
        let prepared = self.user_sessions().into_iter().filter(is_prepared);
        let with_deadline = |SessionPlan { name, .. }| {
            last_due.get(name.as_str()).map(|deadline| (name, *deadline))
        };
        prepared.filter_map(with_deadline).collect()
    }

    /// Describes each group, of validators or of agents, in which more members lie at some time than
    /// it can mask. A violation is then no bug.
    pub fn exceeded_tolerances(&self) -> Vec<String> {
        let lies = self.faults.iter().filter(|fault| fault.kind.is_byzantine());
        let byzantine = BTreeSet::from_iter(lies.map(FaultPlan::node)).len();
        let validators = (3 * byzantine >= usize::from(self.nodes)).then(|| {
            let nodes = self.nodes;
            format!("{byzantine} of {nodes} validators lie, but fewer than a third may.")
        });

        let agents = self.sessions.iter().filter_map(|session| {
            let plan = session.agents.as_ref()?;
            let faults = self.faults.iter().filter(|fault| fault.corrupts_agent_of(session));
            let corrupted = BTreeSet::from_iter(faults.map(FaultPlan::agent)).len();
            let faulty = corrupted + usize::from(plan.byzantine);
            let tolerated = plan.tolerated_faults();
            (faulty > tolerated).then(|| {
                let count = plan.count();
                let name = &session.name;
                let rule = &plan.aggregation;
                format!(
                    "{faulty} of {count} agents of {name} lie, but `{rule}` masks only {tolerated}."
                )
            })
        });
        validators.into_iter().chain(agents).collect()
    }

    /// Returns whether there are enough validators for a quorum without one of them.
    pub fn tolerates_byzantine_node(&self) -> bool {
        self.validators && self.nodes >= 4
    }

    /// Returns the cost storms among the faults at fixed times.
    pub fn storms(&self) -> Vec<StormPlan> {
        self.faults.iter().filter_map(FaultPlan::storm).collect()
    }

    fn user_sessions(&self) -> Vec<SessionPlan> {
        self.sessions.iter().flat_map(SessionPlan::per_user).collect()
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
        let storms = self.random_storms.as_ref().map(|_| FaultKind::CostStorm);
        planned.chain(random).chain(storms).chain(byzantine).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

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

    /// Checks that replacing `old` with `new` in the valid scenario gives the `expected` error.
    fn check((old, new): (&str, &str), expected: &str) {
        let text = VALID.replace(old, new);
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
        let entries =
            |folder| std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        let files =
            entries(shipped.into()).filter(|path: &PathBuf| path.is_dir()).flat_map(entries);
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
        check(("sessions:", "node: { cpu_costs: { factor: -1 } }\nsessions:"), "from 0 to 1,000");
        check(("sessions:", "node: { cpu_costs: { frame: 2 s } }\nsessions:"), "at most 1 s");
        check(("sessions:", "max_nodes: 0\nsessions:"), "`max_nodes` must be 1 to 16");
        check(("sessions:", "faults: [{ at: 1 s, kind: cut }]\nsessions:"), "several nodes");
        check(("sessions:", "faults: [{ at: 1 s, kind: crash, peer: 0 }]\nsessions:"), "`peer`");
        check(("opens_at: 1 ms", "subscriber_node: 1"), "refers to node 1");
        check(("opens_at: 1 ms", "load_balanced: true"), "reconnects_after");
        check(("method: cg", "users: 0"), "`users`");
        check(("method: cg", "users: 20001"), "found 20001");
        check(("sessions:", "node: { cores: 0 }\nsessions:"), "`node.cores` must be 1 to 64");
        check(("method: cg", "persistent: true"), "require a `script`");

        let inputs = |fields: &str, expected| {
            let network = "{ kind: network, buses: 6 }";
            let session = format!("{network}\n    inputs: {{ honest: 3, every: 1 s, {fields} }}");
            check(("{ kind: poisson_2d, side: 8 }", &session), expected);
        };
        inputs("rounds: 3", "`inputs` requires 4 to 10,000 `rounds`");
        inputs("rounds: 4, byzantine: 4", "more `honest` than `byzantine`");
        inputs("rounds: 4, byzantine: 1", "an odd number of agents");
        inputs("rounds: 4, time_to_live: 3 s", "four times `every`");
        inputs("rounds: 4", "`node.store.durability: sync`");
        check(("method: cg", "inputs: { honest: 1, rounds: 4, every: 1 s }"), "a `network`");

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
    fn errors_give_the_line_and_the_fix() {
        check(("opens_at: 1 ms", "opens_at: soon"), "line 8: expected a duration");
        check(("opens_at", "open_at"), "line 8: unknown field `open_at`; did you mean `opens_at`?");
        check(("method: cg", "node: first"), "such as `node-1` or `1`");
        check(("method: cg", "node: node-1"), "line 5: session `grid` refers to node 1");
        check(("sessions:", "nodes: 17\nsessions:"), "line 4: `nodes` must be 1 to 16");

        let fault = |fault: &str, expected| {
            let faults = format!(
                "faults:\n  - {{ at: 0 s, kind: crash }}\n  - {{ at: 1 s, {fault} }}\nsessions:"
            );
            check(("sessions:", &faults), &format!("line 6: {expected}"));
        };
        fault("kind: coststorm", "unknown value `coststorm`; did you mean `cost_storm`?");
        fault("kind: cost_storm, duration: 1 s", "a `cost_storm` requires a `rate`");
        fault("kind: cost_storm, session: grit", "the `cost_storm` refers to the session `grit`");
        fault("kind: cost_storm, rate: 1000000, duration: 1 s", "the storms offer up to 1000000");
        fault("kind: crash, rate: 5", "`crash` has a field that belongs to another kind");
        fault("kind: false_reports, duration: 1 s", "`false_reports` requires");

        let objectives = "objectives:\n  - { recovery: 1 s }\n  - { percentile: 99 }\nsessions:";
        check(("sessions:", objectives), "line 6: an objective requires");
    }

    #[test]
    fn store_outage_without_a_node_affects_all_nodes() {
        let cluster =
            "nodes: 3\nnode: { store: {} }\nfaults: [{ at: 1 s, kind: store_down }]\nsessions:";
        let nodes = |text: &str| {
            let scenario = Scenario::from_yaml(&VALID.replace("sessions:", text)).unwrap();
            Vec::from_iter(scenario.instantiate(1).faults.iter().map(FaultPlan::node))
        };
        assert_eq!(nodes(cluster), [0, 1, 2]);
        assert_eq!(nodes(&cluster.replace("at:", "node: node-2, at:")), [2]);
    }
}
