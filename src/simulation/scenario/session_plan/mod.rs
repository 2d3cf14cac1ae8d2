//! A scenario's description of one session: its system, solver options, memory faults and client.

mod script_validation;
mod validation;

use std::num::NonZeroU64;
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::history::{MIN_HISTORY_BYTES, Retention};
use weir_policy::ids::{FeedName, FeedPosition, SessionName};
use weir_policy::publish_interval::UpdateEvery;
use weir_protocol::feeds::FeedCursor;
use weir_protocol::stream::options::StreamOptions;
use weir_solver::advanced::{FaultTarget, MemoryFault, PartialXLimit};
use weir_solver::{MethodName, Options, PreconditionerName};

use crate::scenario::agents_plan::AgentsPlan;
use crate::scenario::duration::ScenarioDuration;
use crate::scenario::error::ScenarioError;
use crate::scenario::inputs_plan::InputsPlan;
use crate::scenario::node_name::{self, NodeName};
use crate::scenario::script_plan::{Action, ScriptStep};
use crate::scenario::serde_defaults::{is_default, serialize_non_default};
use crate::scenario::system_plan::SystemPlan;

/// A scenario's description of one session: its linear system, solver options, updates and memory
/// faults, and the simulated client that opens it and subscribes to it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SessionPlan {
    /// Name of the session in the trace.
    pub name: String,
    /// The node on which the client opens the session. Defaults to `node-0`.
    #[serde(
        default,
        deserialize_with = "node_name::deserialize",
        skip_serializing_if = "is_default"
    )]
    #[schemars(with = "NodeName")]
    pub node: u16,
    /// The linear system.
    pub system: SystemPlan,
    /// The solver's method, as in a request.
    #[serde(default = "default_method")]
    pub method: String,
    /// The preconditioner, as in a request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preconditioner: Option<String>,
    /// The residual tolerance, relative to `‖b‖`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tolerance: Option<f64>,
    /// The option `update_tolerance`, as in a request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_tolerance: Option<f64>,
    /// Maximum number of iterations of a solve.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_iterations: Option<u64>,
    /// Publish every k-th iteration, where k is this value. By default, iterations are published as
    /// often as possible while computing their residuals costs at most a quarter of the solver's
    /// work.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_every: Option<NonZeroU64>,
    /// Time after which a solve ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_budget: Option<ScenarioDuration>,
    /// Initial number of iterations between verifications; 0 disables verification. By default, it
    /// is about 100, and verification takes at most 2% of the session's work.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verification_interval: Option<u64>,
    /// How the client connects and reads.
    #[serde(default, skip_serializing_if = "is_default", serialize_with = "serialize_non_default")]
    pub client: ClientPlan,
    /// Whether the session corrects drift automatically. Defaults to true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto_correction: Option<bool>,
    /// Damping factor for `jacobi` and `gauss_seidel`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damping: Option<f64>,
    /// Corruptions to inject into the session's memory.
    #[serde(default, skip_serializing_if = "is_default")]
    pub memory_faults: Vec<MemoryFaultPlan>,
    /// Makes the session live, with a client that sends these updates and finishes when the last
    /// one is solved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub costs: Option<CostsPlan>,
    /// Makes the session live, with agents that send cost reports. Requires
    /// `client.reconnects_after`, and cannot be combined with `costs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agents: Option<AgentsPlan>,
    /// For a `network`: makes the session live, with inputs that agents report and bridges set.
    /// Replaces `costs`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inputs: Option<InputsPlan>,
    /// Makes the session live and named, with a client that deletes it and uses its name again.
    /// Replaces `client`, `costs`, `agents` and `script`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reuse: Option<ReusePlan>,
    /// Number of such sessions, each with its own system and client. They are named `NAME-1`,
    /// `NAME-2` and so on. Defaults to 1.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub users: u32,
    /// The period over which the `users` arrive. Each one's opening and updates are delayed by its
    /// arrival time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ramp_up: ScenarioDuration,
    /// Requests at fixed times, instead of `client`, `costs` and `agents`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub script: Vec<ScriptStep>,
    /// With `costs`: whether the client creates the session under its name, and resolves that name
    /// before each update. A session with a `script` is always named.
    #[serde(default, skip_serializing_if = "is_default")]
    pub named: bool,
    /// With `costs`, `reuse` or `script`: whether the session is evicted instead of ended when it is idle.
    #[serde(default, skip_serializing_if = "is_default")]
    pub persistent: bool,
    /// With `script`: the name of a feed that the session follows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub feed: Option<String>,
    /// For a `network` with `costs`: the option `history`. The client then checks reads of the past, so it
    /// must be at least the `time_limit`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history: Option<ScenarioDuration>,
}

/// The steps of a client that reuses a name. Each is one of these, at random: an update, which may
/// make the first diagonal entry negative; a repetition of the creation; a deletion and a new creation;
/// or an export, a deletion and an import.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReusePlan {
    /// Number of steps.
    pub steps: u16,
    /// Mean delay between two steps.
    pub every: ScenarioDuration,
}

/// Corrupts one value in a session's memory, in the first time slice that starts after `at`.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MemoryFaultPlan {
    /// Earliest time of the corruption.
    pub at: ScenarioDuration,
    /// What is corrupted.
    pub target: FaultTargetPlan,
    /// The zero-based row.
    #[serde(default)]
    pub row: usize,
    /// Amount that the memory fault adds to the corrupted entry of `x`, `A` or `b`.
    pub delta: f64,
}

/// Which value in the given `row` a memory fault corrupts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FaultTargetPlan {
    /// The memory fault corrupts the given row's entry of `x`.
    Solution,
    /// The memory fault corrupts the first stored entry of `A` in the given row.
    Matrix,
    /// The memory fault corrupts the given row's entry of `b`, as if an accepted update had been
    /// lost.
    Cost,
}

impl From<MemoryFaultPlan> for MemoryFault {
    fn from(plan: MemoryFaultPlan) -> Self {
        let target = match plan.target {
            FaultTargetPlan::Solution => FaultTarget::Solution,
            FaultTargetPlan::Matrix => FaultTarget::Matrix,
            FaultTargetPlan::Cost => FaultTarget::B,
        };
        Self { target, row: plan.row, delta: plan.delta }
    }
}

/// The number, timing and size of the random updates to `A` and `b` that a simulated client sends
/// to its session, one at a time.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CostsPlan {
    /// Time at which the first update is due.
    pub starts_at: ScenarioDuration,
    /// Time from one update, or one `burst`, until the next is due. An update that must wait for the
    /// response to the previous one is late, and its latency includes that wait. The client of a
    /// `network` always runs in a closed loop, and is not timed.
    pub every: ScenarioDuration,
    /// If true, `every` counts from the previous response, so that a slow server gets fewer updates. The
    /// latencies then omit what other clients would wait (*coordinated omission*).
    #[serde(default, skip_serializing_if = "is_default")]
    pub closed_loop: bool,
    /// Number of updates.
    pub updates: u64,
    /// Number of changes to `b` per update, each by up to `magnitude` in either direction.
    #[serde(default)]
    pub costs: u32,
    /// Number of changes to `A` per update. They alternately increase a diagonal entry and an entry
    /// at a random position.
    #[serde(default)]
    pub entries: u32,
    /// Maximum size of a change.
    #[serde(default = "default_magnitude")]
    pub magnitude: f64,
    /// Number of powers of ten over which the maximum size of a change varies, log-uniformly and
    /// centered on `magnitude`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub decades: f64,
    /// Number of consecutive updates that are due at the same time. Defaults to 1.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub burst: u32,
    /// If nonzero, 90% of the changes go to the first `hot_rows` rows.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hot_rows: u32,
    /// After every `stale_every` updates, send one whose expected previous value is wrong, and
    /// which must be rejected.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stale_every: u32,
    /// After every `unkeyed_every` updates, send an extra one without an idempotency key. It is
    /// never retried.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unkeyed_every: u32,
    /// Makes every `replace_every`-th update a replacement of the whole system, by a resistor grid
    /// with between 3 and about twice as many unknowns as the initial system.
    #[serde(default, skip_serializing_if = "is_default")]
    pub replace_every: u32,
    /// Makes every `assign_every`-th update a bulk update, with new values for all of `A` and `b`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub assign_every: u32,
    /// Whether the seed randomizes `every`, `burst`, `hot_rows`, `decades` and `stale_every`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub randomized: bool,
}

impl CostsPlan {
    /// A client that sends nothing itself, and only checks the updates of storms.
    pub(crate) const IDLE: Self = Self {
        starts_at: ScenarioDuration(Duration::ZERO),
        every: ScenarioDuration(Duration::ZERO),
        closed_loop: false,
        updates: 0,
        costs: 0,
        entries: 0,
        magnitude: 0.0,
        decades: 0.0,
        burst: 1,
        hot_rows: 0,
        stale_every: 0,
        unkeyed_every: 0,
        replace_every: 0,
        assign_every: 0,
        randomized: false,
    };

    /// Returns whether some updates overwrite earlier ones, so that the result depends on their order.
    fn overwrites(self) -> bool {
        self.replace_every > 0 || self.assign_every > 0
    }

    /// Returns a copy of a simulated client's update settings with a random pace, burst length, hot
    /// rows, stale updates and range of sizes. Changes to `A` keep their magnitude, so that a
    /// system becomes unsolvable only if the scenario asks for it.
    pub(crate) fn randomize(self, rng: &mut ChaCha8Rng) -> Self {
        let pace = 2_f64.powi(rng.random_range(-3..=1));
        let burst = if rng.random() { rng.random_range(2..=16) } else { self.burst };
        let hot_rows = if rng.random() { rng.random_range(1..=4) } else { self.hot_rows };
        let stale_every = if rng.random() { rng.random_range(2..=8) } else { self.stale_every };
        let is_wide = rng.random() && self.entries == 0;
        let decades = if is_wide { rng.random_range(1.0..8.0) } else { self.decades };
        let every = ScenarioDuration(self.every.0.mul_f64(pace));
        Self { every, burst, hot_rows, stale_every, decades, ..self }
    }
}

fn one() -> u32 {
    1
}

fn is_one(count: &u32) -> bool {
    *count == 1
}

fn default_magnitude() -> f64 {
    0.1
}

fn default_method() -> String {
    MethodName::Hybrid.as_str().to_owned()
}

/// The behavior of a client: when it connects, how fast it reads and when it disconnects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ClientPlan {
    /// Time at which the client opens the session.
    pub opens_at: ScenarioDuration,
    /// Delay after each batch of frames that the client reads from its stream.
    pub pause: ScenarioDuration,
    /// Time at which the client closes the connection, even if the stream has not ended.
    pub disconnects_at: Option<ScenarioDuration>,
    /// Delay before the client reconnects after a broken connection, or retries an update after a
    /// temporary error. If unset, it gives up, and so most faults fail the run. In a session with a
    /// storm, the default is 10 ms.
    pub reconnects_after: Option<ScenarioDuration>,
    /// The node on which the client subscribes. Defaults to the node on which it opened the session.
    #[serde(
        default,
        deserialize_with = "node_name::deserialize",
        skip_serializing_if = "is_default"
    )]
    #[schemars(with = "NodeName")]
    pub subscriber_node: Option<u16>,
    /// The node to which the client sends updates. Defaults to the node on which it subscribes.
    #[serde(
        default,
        deserialize_with = "node_name::deserialize",
        skip_serializing_if = "is_default"
    )]
    #[schemars(with = "NodeName")]
    pub sender_node: Option<u16>,
    /// Whether each request after the open request goes to a random node, as behind a load
    /// balancer. For updates, `sender_node` takes precedence.
    pub load_balanced: bool,
    /// Number of further subscribers, which join late, read slowly and reconnect at random. Every
    /// second one follows a few entries of `x` instead of all.
    pub followers: u8,
}

/// How long a session waits for its client to reconnect.
const LINGER: Duration = Duration::from_secs(600);

/// The default of `client.reconnects_after` in a session with a storm, whose client must stay for the
/// final check.
const STORM_RECONNECT_DELAY: ScenarioDuration = ScenarioDuration(Duration::from_millis(10));

/// Returns whether `name` is the session `planned`, or that of one of its `users`.
pub(crate) fn is_user_of(name: &str, planned: &str) -> bool {
    let user = name.strip_prefix(planned).and_then(|rest| rest.strip_prefix('-'));
    name == planned || user.is_some_and(|number| number.parse::<u32>().is_ok())
}

impl SessionPlan {
    /// Returns whether the session's client can check the updates of a storm.
    pub(crate) fn accepts_storms(&self) -> bool {
        self.script.is_empty()
            && self.reuse.is_none()
            && !self.has_own_client()
            && self.memory_faults.is_empty()
            && self.client.disconnects_at.is_none()
    }

    pub(crate) fn accepts_random_storms(&self) -> bool {
        self.accepts_storms() && (self.costs.is_some() || self.agents.is_some())
    }

    /// Makes the session live, with a client that stays until the storms are over.
    pub(crate) fn prepare_for_storms(&mut self) {
        self.client.reconnects_after.get_or_insert(STORM_RECONNECT_DELAY);
        if self.agents.is_none() {
            self.costs.get_or_insert(CostsPlan::IDLE);
        }
    }

    /// Returns one session per user.
    pub(crate) fn per_user(&self) -> impl Iterator<Item = Self> {
        (0..self.users).map(|index| {
            let mut plan = Self { users: 1, ramp_up: ScenarioDuration::default(), ..self.clone() };
            let arrival = self.ramp_up.0 * index / self.users;
            plan.client.opens_at.0 += arrival;
            if let Some(costs) = &mut plan.costs {
                costs.starts_at.0 += arrival;
            }
            if self.users > 1 {
                plan.name = format!("{}-{}", self.name, index + 1);
            }
            plan
        })
    }

    /// Returns whether the client can tell which update produced each version of the system.
    pub(crate) fn has_known_versions(&self) -> bool {
        let is_updated = self.costs.is_some() || self.agents.is_some();
        let has_keys = self.costs.is_none_or(|costs| costs.unkeyed_every == 0);
        let is_tracked =
            has_keys && self.memory_faults.is_empty() && self.client.reconnects_after.is_some();
        !is_updated || is_tracked
    }

    pub(crate) fn is_network(&self) -> bool {
        matches!(self.system, SystemPlan::Network { .. })
    }

    /// Returns whether the kind of its system decides what the session's client does.
    pub(crate) fn has_own_client(&self) -> bool {
        matches!(self.system, SystemPlan::Network { .. } | SystemPlan::History { .. })
    }

    /// Returns the session's solver options.
    ///
    /// # Errors
    /// Returns an error for the first invalid name or value.
    pub fn solve_options(&self) -> Result<Options, ScenarioError> {
        let name_error =
            |field, error| ScenarioError::Name { session: self.name.clone(), field, error };
        let preconditioner: Option<PreconditionerName> = self
            .preconditioner
            .as_deref()
            .map(str::parse)
            .transpose()
            .map_err(|error| name_error("preconditioner", error))?;
        let defaults = Options::default();
        let options = Options {
            method: self.method.parse().map_err(|error| name_error("method", error))?,
            preconditioner,
            tolerance: self.tolerance(),
            update_tolerance: self.update_tolerance.unwrap_or(defaults.update_tolerance),
            max_iterations: self.max_iterations.unwrap_or(defaults.max_iterations),
            damping: self.damping.unwrap_or(defaults.damping),
            auto_correction: self.auto_correction.unwrap_or(true),
            ..defaults
        };
        match options.errors().into_iter().next() {
            Some(error) => Err(ScenarioError::Option { session: self.name.clone(), error }),
            None => Ok(options),
        }
    }

    /// Returns the residual tolerance, relative to `‖b‖`.
    pub fn tolerance(&self) -> f64 {
        self.tolerance.unwrap_or(Options::default().tolerance)
    }

    fn agent_time_to_live(&self) -> Option<Duration> {
        let of_agents = self.agents.as_ref().and_then(AgentsPlan::time_to_live);
        of_agents.or(self.inputs.as_ref().and_then(InputsPlan::time_to_live))
    }

    /// Returns the streaming options with which a simulated client opens its session, such as the
    /// verification interval, the time budget and whether the session stays live.
    pub fn stream_options(&self) -> StreamOptions {
        let defaults = StreamOptions::default();
        let is_opened = self.reuse.is_some()
            || self.script.first().is_some_and(|step| step.action == Action::Open);
        let may_persist = is_opened || self.costs.is_some();
        let persistent = (self.persistent && may_persist) || self.has_own_client();
        let feed = self.feed.as_deref().and_then(FeedName::new);
        let cursor = |feed| FeedCursor { feed, position: FeedPosition(0), rejected: 0, gaps: 0 };

        StreamOptions {
            verification_enabled: self.verification_interval != Some(0),
            verification_interval: self.verification_interval.and_then(NonZeroU64::new),
            time_budget: self.time_budget.map(|budget| budget.0),
            max_x_partial_entries: PartialXLimit::AtMost(4),
            update_every: self.update_every.map_or(UpdateEvery::Auto, UpdateEvery::Every),
            live: self.costs.is_some()
                || self.agents.is_some()
                || is_opened
                || self.has_own_client(),
            name: SessionName::new(&self.name).filter(|_| is_opened || self.named),
            persistent,
            feeds: feed.into_iter().filter(|_| is_opened).map(cursor).collect(),
            cost_aggregation: self.agents.as_ref().and_then(AgentsPlan::aggregation),
            agent_time_to_live: self.agent_time_to_live(),
            history: self
                .history
                .map(|period| Retention { duration: period.0, max_bytes: MIN_HISTORY_BYTES }),
            // The session must outlive a disconnect if the client reconnects. A persistent one does anyway.
            linger: self.client.reconnects_after.filter(|_| !persistent).map(|_| LINGER),
            ..defaults
        }
    }
}
