//! What a scenario says of one session: its system, how it is solved, what strikes its memory, and the client
//! that opens it, listens and sends changes.

use std::num::NonZeroU64;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_solver::advanced::{FaultTarget, MemoryFault, PartialXLimit};
use weir_solver::{MethodName, Options, PreconditionerName};

use crate::policy::publish_interval::UpdateEvery;
use crate::protocol::stream_options::StreamOptions;
use crate::simulation::agents_plan::AgentsPlan;
use crate::simulation::duration::ScenarioDuration;
use crate::simulation::scenario_error::ScenarioError;
use crate::simulation::serde_defaults::{is_default, serialize_non_default};
use crate::simulation::system_plan::SystemPlan;

/// A session and the client that opens it and listens.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SessionPlan {
    /// Stands for the session in the trace.
    pub name: String,
    /// The number of the node at which its client opens it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub node: u16,
    pub system: SystemPlan,
    #[serde(default = "default_method")]
    pub method: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preconditioner: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tolerance: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_tolerance: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_iterations: Option<u64>,
    /// Announce each k-th iteration; where measuring is cheap, if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_every: Option<NonZeroU64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_budget: Option<ScenarioDuration>,
    /// Iterations between checks of its states, to begin with; 0 for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verification_interval: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default", serialize_with = "serialize_non_default")]
    pub client: ClientPlan,
    /// Whether it mends itself; it does unless told not to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto_correction: Option<bool>,
    /// Weight of the steps of `jacobi` and `gauss_seidel`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damping: Option<f64>,
    /// Numbers in the session's memory that become others.
    #[serde(default, skip_serializing_if = "is_default")]
    pub memory_faults: Vec<MemoryFaultPlan>,
    /// Makes the session live: its client sends changes, and leaves when the last one is worked in.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub costs: Option<CostsPlan>,
    /// Makes the session live, in the place of `costs`: agents report to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agents: Option<AgentsPlan>,
}

/// A number in a session's memory that becomes another one, with the first quantum that begins after `at`.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MemoryFaultPlan {
    pub at: ScenarioDuration,
    pub target: FaultTargetPlan,
    #[serde(default)]
    pub row: usize,
    /// Is added to the number.
    pub delta: f64,
}

/// Which number of the row is altered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FaultTargetPlan {
    /// Its entry of `x`.
    Solution,
    /// Its first entry of `A`.
    Matrix,
    /// Its entry of `b`, as if a change that was accepted had been lost.
    Cost,
}

impl From<MemoryFaultPlan> for MemoryFault {
    fn from(plan: MemoryFaultPlan) -> Self {
        let target = match plan.target {
            FaultTargetPlan::Solution => FaultTarget::Solution,
            FaultTargetPlan::Matrix => FaultTarget::Matrix,
            FaultTargetPlan::Cost => FaultTarget::Rhs,
        };
        Self { target, row: plan.row, delta: plan.delta }
    }
}

/// Updates of costs that a client sends, one at a time.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CostsPlan {
    pub starts_at: ScenarioDuration,
    /// Time between an answer and the next update.
    pub every: ScenarioDuration,
    pub updates: u64,
    /// Changes of `b` in an update, each by up to `magnitude` either way.
    #[serde(default)]
    pub costs: u32,
    /// Changes of `A` in an update, by turns a diagonal entry that grows and an entry anywhere.
    #[serde(default)]
    pub entries: u32,
    #[serde(default = "default_magnitude")]
    pub magnitude: f64,
    /// Magnitudes are spread evenly over so many powers of ten, half of them above the one that is named.
    #[serde(default, skip_serializing_if = "is_default")]
    pub decades: f64,
    /// So many updates follow one another without a pause.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub burst: u32,
    /// Nine of ten changes are of so many rows alone.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hot_rows: u32,
    /// After every so many updates comes a report that contradicts what is known, and must not count.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stale_every: u32,
    /// After every so many updates comes one more that has no name. It is sent once, whatever becomes of it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unkeyed_every: u32,
    /// How often they come is drawn from the seed, and whether in bursts, of hot rows, of all magnitudes and
    /// beside contradictions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub randomized: bool,
}

impl CostsPlan {
    /// One of the storms that this may be. Entries of `A` keep to their magnitude: what makes a system
    /// unsolvable is for a scenario to say.
    pub(super) fn randomize(self, rng: &mut ChaCha8Rng) -> Self {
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

/// When the client comes, how fast it reads, when it goes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ClientPlan {
    pub opens_at: ScenarioDuration,
    /// Time from one read to the next.
    pub pause: ScenarioDuration,
    /// Closes the connection then, whatever is still to come.
    pub disconnects_at: Option<ScenarioDuration>,
    /// Comes back so long after its connection broke, until it has had all that it came for; without it, it
    /// gives up.
    pub reconnects_after: Option<ScenarioDuration>,
    /// The node at which it listens, if that is not where it has opened the session.
    pub subscriber_node: Option<u16>,
    /// The node to which it sends its updates, if that is not where it listens.
    pub sender_node: Option<u16>,
    /// It is behind a load balancer: once the session is open, each request goes to a node that is drawn.
    pub load_balanced: bool,
}

/// How long a session waits for a client that comes back.
const LINGER: std::time::Duration = std::time::Duration::from_secs(600);

/// Edits in one update of a scenario, and updates in all.
const MAX_EDITS: u32 = 100_000;
const MAX_UPDATES: u64 = 1_000_000;

/// Beyond it a change may be no number.
const MAX_DECADES: f64 = 100.0;

impl SessionPlan {
    pub(super) fn validate_client(&self) -> Result<(), ScenarioError> {
        let ClientPlan { subscriber_node, sender_node, load_balanced, reconnects_after, .. } =
            self.client;
        let changes_node = load_balanced || subscriber_node.or(sender_node).is_some();
        let sends_unkeyed = self.costs.is_some_and(|costs| costs.unkeyed_every > 0);
        match (changes_node || sends_unkeyed) && reconnects_after.is_none() {
            true => Err(ScenarioError::NeedsReconnect { session: self.name.clone() }),
            false => Ok(()),
        }
    }

    /// Whether its client learns what has made each version of the system.
    pub(super) fn has_known_versions(&self) -> bool {
        self.agents.is_none()
            && self.costs.is_none_or(|costs| {
                costs.unkeyed_every == 0
                    && self.memory_faults.is_empty()
                    && self.client.reconnects_after.is_some()
            })
    }

    pub(super) fn validate_agents(&self) -> Result<(), ScenarioError> {
        let requirement =
            self.agents.as_ref().and_then(|agents| match self.client.reconnects_after {
                _ if self.costs.is_some() => Some("a session without `costs`"),
                None => Some("client.reconnects_after"),
                Some(_) => agents.unmet_requirement(),
            });
        requirement.map_or(Ok(()), |requirement| {
            Err(ScenarioError::Agents { session: self.name.clone(), requirement })
        })
    }

    pub(super) fn validate_costs(&self) -> Result<(), ScenarioError> {
        let Some(costs) = self.costs else { return Ok(()) };
        let invalid = |field, expected| {
            Err(ScenarioError::Costs { session: self.name.clone(), field, expected })
        };
        match () {
            () if !(1..=MAX_UPDATES).contains(&costs.updates) => {
                invalid("updates", "1 to 1,000,000")
            }
            () if costs.costs > MAX_EDITS || costs.entries > MAX_EDITS => {
                invalid("costs and costs.entries", "at most 100,000")
            }
            () if !costs.magnitude.is_finite() => invalid("magnitude", "a finite number"),
            () if !(0.0..=MAX_DECADES).contains(&costs.decades) => invalid("decades", "0 to 100"),
            () if costs.burst == 0 => invalid("burst", "at least 1"),
            () => Ok(()),
        }
    }

    /// What the session is asked to solve with.
    ///
    /// # Errors
    /// The first name or value that is wrong.
    pub fn solve_options(&self) -> Result<Options, ScenarioError> {
        let name_error = |error| ScenarioError::Name { session: self.name.clone(), error };
        let preconditioner: Option<PreconditionerName> =
            self.preconditioner.as_deref().map(str::parse).transpose().map_err(name_error)?;
        let defaults = Options::default();
        let options = Options {
            method: self.method.parse().map_err(name_error)?,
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

    /// Part of `‖b‖` to which the residual is to fall.
    pub fn tolerance(&self) -> f64 {
        self.tolerance.unwrap_or(Options::default().tolerance)
    }

    /// What the client asks of its stream.
    pub fn stream_options(&self) -> StreamOptions {
        let defaults = StreamOptions::default();
        let interval = self.verification_interval.map(NonZeroU64::new);
        StreamOptions {
            verification_enabled: interval != Some(None),
            verification_interval: interval.flatten().unwrap_or(defaults.verification_interval),
            time_budget: self.time_budget.map(|budget| budget.0),
            max_x_partial_entries: PartialXLimit::AtMost(4),
            update_every: self.update_every.map_or(UpdateEvery::Auto, UpdateEvery::Every),
            live: self.costs.is_some() || self.agents.is_some(),
            cost_aggregation: self
                .agents
                .as_ref()
                .and_then(AgentsPlan::aggregation)
                .unwrap_or_default(),
            // Who comes back wants to find it.
            linger: self.client.reconnects_after.map(|_| LINGER),
            ..defaults
        }
    }
}
