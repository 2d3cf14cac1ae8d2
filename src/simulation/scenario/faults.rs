//! The faults that the simulator injects, either scheduled by the scenario or generated from the
//! seed.

use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scenario::duration::ScenarioDuration;
use crate::scenario::node_name::{self, NodeName};
use crate::scenario::serde_defaults::is_default;
use crate::scenario::session_plan::{SessionPlan, is_user_of};

/// A fault that the simulator injects, such as a crash, a partition, a store outage or a cost storm.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FaultPlan {
    /// The node that the fault affects. By default, `store_down` and `store_slow` affect all nodes, the
    /// senders of a `cost_storm` are spread over all nodes, and any other fault affects `node-0`.
    #[serde(
        default,
        deserialize_with = "node_name::deserialize",
        skip_serializing_if = "is_default"
    )]
    #[schemars(with = "NodeName")]
    pub node: Option<u16>,
    /// Simulated time at which the fault starts.
    pub at: ScenarioDuration,
    /// What happens.
    pub kind: FaultKind,
    /// The other node of a `cut`, `one_way_cut` or `lost_replies` fault. Defaults to all other
    /// nodes.
    #[serde(
        default,
        deserialize_with = "node_name::deserialize",
        skip_serializing_if = "is_default"
    )]
    #[schemars(with = "NodeName")]
    pub peer: Option<u16>,
    /// Duration of the fault, or the downtime after a `crash`, `restart` or `power_loss`. Defaults
    /// to 0, so that a node restarts at once. A `cost_storm` requires it, and instantaneous faults
    /// ignore it.
    #[serde(default, skip_serializing_if = "ScenarioDuration::is_zero")]
    pub duration: ScenarioDuration,
    /// For `false_reports`: the index of the agent. Defaults to 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub agent: Option<u8>,
    /// For a `cost_storm`: the session that it updates. By default, each update goes to a random one.
    /// For `false_reports`: the session of the agent. By default, every session that has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session: Option<String>,
    /// For a `cost_storm`: updates per second, of all senders together. It requires this or `ramp_to`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<u32>,
    /// For a `cost_storm`: the rate at its end, to which `rate` changes linearly.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ramp_to: Option<u32>,
    /// For a `cost_storm`: the number of updates that are due at the same time. The mean rate stays the
    /// same. Defaults to 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub burst: Option<u32>,
    /// For a `cost_storm`: the number of concurrent senders, each with its own NDJSON stream. Defaults
    /// to 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub senders: Option<u32>,
    /// For a `cost_storm`: the number of entries of `b` that each update increases. Defaults to 1, or to
    /// 0 if `entries` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub costs: Option<u32>,
    /// For a `cost_storm`: the number of diagonal entries of `A` that each update increases. Defaults
    /// to 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entries: Option<u32>,
    /// For a `cost_storm`: verification requests per second beside its updates, each of 10 probes.
    /// Defaults to 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verifications: Option<u32>,
    /// For a `cost_storm`: the time after an update was due for which its sender retries it after a
    /// temporary error. Defaults to 1 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout: Option<ScenarioDuration>,
    /// For a `cost_storm`: the time after its end within which all updates must have an outcome, and
    /// `x` must settle. Other faults extend it. Defaults to 5 s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drains_within: Option<ScenarioDuration>,
}

impl FaultPlan {
    /// Creates a fault with the defaults of all other fields.
    pub fn new(at: ScenarioDuration, kind: FaultKind) -> Self {
        Self {
            node: None,
            at,
            kind,
            peer: None,
            duration: ScenarioDuration::default(),
            agent: None,
            session: None,
            rate: None,
            ramp_to: None,
            burst: None,
            senders: None,
            costs: None,
            entries: None,
            verifications: None,
            timeout: None,
            drains_within: None,
        }
    }

    /// Returns the node of a fault that affects a single one.
    pub fn node(&self) -> u16 {
        self.node.unwrap_or(0)
    }

    /// Returns the agent of a `false_reports` fault.
    pub fn agent(&self) -> u8 {
        self.agent.unwrap_or(0)
    }

    /// Returns whether this fault makes one of the honest agents of `session` lie.
    pub(crate) fn corrupts_agent_of(&self, session: &SessionPlan) -> bool {
        self.kind == FaultKind::FalseReports
            && self.session.as_ref().is_none_or(|name| is_user_of(&session.name, name))
            && session.agents.as_ref().is_some_and(|agents| self.agent() < agents.honest)
    }

    /// Returns whether the fault lasts at `time`, counted from the start of the run.
    pub(crate) fn is_active_at(&self, time: Duration) -> bool {
        time.checked_sub(self.at.0).is_some_and(|elapsed| elapsed < self.duration.0)
    }

    /// Returns whether a field is set that this kind of fault ignores. `peer` is checked separately.
    pub(crate) fn has_foreign_fields(&self) -> bool {
        let Self { node, peer, duration, agent, .. } = *self;

        // Compare with a fault that has only the fields of its kind.
        let plain = Self { peer, duration, ..Self::new(self.at, self.kind) };
        match self.kind {
            FaultKind::CostStorm => agent.is_some(),
            FaultKind::FalseReports => {
                *self != Self { agent, session: self.session.clone(), ..plain }
            }
            _ => *self != Self { node, ..plain },
        }
    }

    /// Returns this fault, or one for each of the `nodes` if it affects them all.
    pub(crate) fn per_node(&self, nodes: u16) -> Vec<Self> {
        if self.node.is_none() && self.kind.affects_all_nodes() {
            (0..nodes).map(|node| Self { node: Some(node), ..self.clone() }).collect()
        } else {
            vec![self.clone()]
        }
    }
}

/// The kinds of fault that can affect a node, its links or its store.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    /// The process crashes, and restarts after `duration`.
    Crash,
    /// The node shuts down gracefully, and restarts after `duration`.
    Restart,
    /// Like `restart`, into the current version of weir. It requires `previous_version`.
    Upgrade,
    /// Like `restart`, into the previous version. If the store refuses that, because a new feature is in
    /// use, the current one starts. It requires `previous_version`.
    Downgrade,
    /// The process is suspended while time passes. Everything that was due in the meantime happens
    /// at once when it resumes.
    Freeze,
    /// Solver work takes 20 times as long.
    SlowNode,
    /// The next worker that runs a session whose system is already solved panics.
    WorkerPanic,
    /// Every session's update queue is reported as full, so senders have to retry.
    QueueFull,
    /// The node's wall clock is ten minutes ahead.
    ClockAhead,
    /// The node's wall clock is ten minutes behind.
    ClockBehind,
    /// All client connections break, and new ones are refused.
    Partition,
    /// Client requests arrive but their responses are dropped; then the connections break.
    OneWayPartition,
    /// Every message between the node and a client takes 20 ms longer.
    SlowLink,
    /// The node cannot reach its store.
    StoreDown,
    /// The node's data connection to the shared store is silent, and blocks the store's thread. The
    /// node still renews its lease.
    StoreHangs,
    /// The node cannot renew its lease, although its data connection works.
    LeaseDown,
    /// Like `primary_fails`, but the node's data connection moves to the new primary only after
    /// `duration`.
    StoreFailsOver,
    /// Every write of the node to its session store takes 50 ms longer to commit.
    StoreSlow,
    /// Other data fills the shared store, which rejects writes. Deletions, leases and takeovers
    /// still work.
    StoreFull,
    /// The primary of the shared store fails, and a replica is promoted. It lacks the writes that
    /// it has not received.
    PrimaryFails,
    /// The replicas of the shared store receive nothing.
    ReplicasStall,
    /// The node and the primary of the shared store are cut off from the replicas and all other
    /// nodes. A replica is promoted within 1.5 leases, while the former primary stays writable for
    /// the node. With `replicas: 0`, clients on that side have no guarantee, so they are cut
    /// off from the node too.
    ZoneCut,
    /// The shared store loses all data, like Redis after a restart without persistence.
    StoreLosesAll,
    /// One bit of a stored record is flipped. The session may be lost, but must not be restored
    /// from the corrupted data.
    BitFlip,
    /// A stored record is truncated, as by a partial write. The session may be lost, but must not
    /// be restored from the corrupted data.
    TornRecord,
    /// The machine loses power. Unlike after a crash, other nodes get no connection reset or
    /// refusal until it is back.
    PowerLoss,
    /// The network between the node and `peer` (by default, all other nodes) is partitioned in both
    /// directions. Data in flight arrives when the partition heals.
    Cut,
    /// Traffic from the node to `peer` (by default, all other nodes) is blocked. The opposite
    /// direction still works.
    OneWayCut,
    /// Requests from `peer` (by default, all other nodes) take effect, but everything that the node
    /// sends on their existing connections is lost. The connections break after `duration`.
    LostReplies,
    /// The node reads from other nodes at only 6 kB/s.
    SlowPeer,
    /// Open-loop load: `senders` concurrent clients offer `rate` updates per second for `duration`,
    /// regardless of whether earlier ones have completed.
    CostStorm,
    /// Byzantine validator: refutes true statements and confirms false ones.
    FalseVerdict,
    /// Byzantine validator: votes with an invalid signature.
    InvalidSignature,
    /// Byzantine validator: replays the vote of another Byzantine node, or else the session owner's
    /// signed proposal, as its own vote.
    ReplayedVote,
    /// Byzantine validator: votes on a different system than the one proposed.
    MismatchedVote,
    /// Byzantine validator: withholds its votes but keeps its connections open.
    WithheldVotes,
    /// Byzantine owner: proposes an `x` that does not satisfy the claimed residual bound.
    FalseSolution,
    /// Byzantine owner: sends some validators a different system for the same version.
    Equivocation,
    /// Byzantine owner: proposes a different system for the version that a validator signed last,
    /// and does so again after a restart.
    DoubleProposal,
    /// Byzantine node: proposes a version of an earlier epoch to validators that have signed in a
    /// later one.
    StaleEpoch,
    /// An honest `agent` sends false reports, like the Byzantine ones, and colludes with them.
    FalseReports,
}

impl FaultKind {
    /// The faults that a malicious validator commits deliberately.
    pub const BYZANTINE: [Self; 9] = [
        Self::FalseVerdict,
        Self::InvalidSignature,
        Self::ReplayedVote,
        Self::MismatchedVote,
        Self::WithheldVotes,
        Self::FalseSolution,
        Self::Equivocation,
        Self::DoubleProposal,
        Self::StaleEpoch,
    ];

    /// The accidental faults of nodes, links and the store: all kinds but those of clients and Byzantine nodes,
    /// and changes of the version.
    const NON_BYZANTINE: [Self; 28] = [
        Self::Crash,
        Self::Restart,
        Self::Freeze,
        Self::SlowNode,
        Self::WorkerPanic,
        Self::QueueFull,
        Self::ClockAhead,
        Self::ClockBehind,
        Self::Partition,
        Self::OneWayPartition,
        Self::SlowLink,
        Self::StoreDown,
        Self::StoreHangs,
        Self::LeaseDown,
        Self::StoreFailsOver,
        Self::StoreSlow,
        Self::StoreFull,
        Self::PrimaryFails,
        Self::StoreLosesAll,
        Self::BitFlip,
        Self::TornRecord,
        Self::PowerLoss,
        Self::Cut,
        Self::OneWayCut,
        Self::LostReplies,
        Self::SlowPeer,
        Self::ReplicasStall,
        Self::ZoneCut,
    ];

    /// Returns the non-Byzantine kinds that apply to `nodes` nodes with or without a store.
    pub fn applicable(nodes: u16, has_store: bool) -> impl Iterator<Item = Self> {
        let is_applicable = move |kind: &Self| {
            if kind.needs_cluster() {
                has_store && nodes > 1
            } else {
                has_store || !kind.needs_store()
            }
        };
        Self::NON_BYZANTINE.into_iter().filter(is_applicable)
    }

    /// Returns whether the fault comes from clients or agents, instead of a node.
    pub fn is_of_clients(self) -> bool {
        matches!(self, Self::CostStorm | Self::FalseReports)
    }

    pub(crate) fn changes_version(self) -> bool {
        matches!(self, Self::Upgrade | Self::Downgrade)
    }

    /// Returns whether the fault is one of a Byzantine node.
    pub fn is_byzantine(self) -> bool {
        Self::BYZANTINE.contains(&self)
    }

    /// Returns whether a fault without a `node` affects all nodes.
    fn affects_all_nodes(self) -> bool {
        matches!(self, Self::StoreDown | Self::StoreSlow)
    }

    /// Returns whether the fault ignores its duration.
    pub fn is_instantaneous(self) -> bool {
        use FaultKind::{BitFlip, PrimaryFails, StoreLosesAll, TornRecord, WorkerPanic};
        matches!(self, WorkerPanic | PrimaryFails | StoreLosesAll | BitFlip | TornRecord)
    }

    pub(crate) fn needs_store(self) -> bool {
        let local = [Self::StoreDown, Self::StoreSlow, Self::BitFlip, Self::TornRecord];
        local.contains(&self) || self.needs_shared_store()
    }

    /// Returns whether the fault requires a store that several nodes share.
    fn needs_shared_store(self) -> bool {
        let connections = [Self::StoreHangs, Self::LeaseDown, Self::StoreFailsOver];
        let replication = [Self::PrimaryFails, Self::ReplicasStall, Self::ZoneCut];
        connections.contains(&self)
            || replication.contains(&self)
            || matches!(self, Self::StoreFull | Self::StoreLosesAll)
    }

    /// Returns whether the fault requires several nodes that share a store.
    pub(crate) fn needs_cluster(self) -> bool {
        self.needs_shared_store()
            || self.has_peer()
            || matches!(self, Self::PowerLoss | Self::SlowPeer)
    }

    /// Returns whether the fault affects the link between two nodes.
    pub fn has_peer(self) -> bool {
        matches!(self, Self::Cut | Self::OneWayCut | Self::LostReplies)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Crash => "crash",
            Self::Restart => "restart",
            Self::Upgrade => "upgrade",
            Self::Downgrade => "downgrade",
            Self::Freeze => "freeze",
            Self::SlowNode => "slow_node",
            Self::WorkerPanic => "worker_panic",
            Self::QueueFull => "queue_full",
            Self::ClockAhead => "clock_ahead",
            Self::ClockBehind => "clock_behind",
            Self::Partition => "partition",
            Self::OneWayPartition => "one_way_partition",
            Self::SlowLink => "slow_link",
            Self::StoreDown => "store_down",
            Self::StoreHangs => "store_hangs",
            Self::LeaseDown => "lease_down",
            Self::StoreFailsOver => "store_fails_over",
            Self::StoreSlow => "store_slow",
            Self::StoreFull => "store_full",
            Self::PrimaryFails => "primary_fails",
            Self::ReplicasStall => "replicas_stall",
            Self::ZoneCut => "zone_cut",
            Self::StoreLosesAll => "store_loses_all",
            Self::BitFlip => "bit_flip",
            Self::TornRecord => "torn_record",
            Self::PowerLoss => "power_loss",
            Self::Cut => "cut",
            Self::OneWayCut => "one_way_cut",
            Self::LostReplies => "lost_replies",
            Self::SlowPeer => "slow_peer",
            Self::CostStorm => "cost_storm",
            Self::FalseVerdict => "false_verdict",
            Self::InvalidSignature => "invalid_signature",
            Self::ReplayedVote => "replayed_vote",
            Self::MismatchedVote => "mismatched_vote",
            Self::WithheldVotes => "withheld_votes",
            Self::FalseSolution => "false_solution",
            Self::Equivocation => "equivocation",
            Self::DoubleProposal => "double_proposal",
            Self::StaleEpoch => "stale_epoch",
            Self::FalseReports => "false_reports",
        }
    }
}

/// Offset of a skewed wall clock, in microseconds.
pub(crate) const CLOCK_SKEW_MICROS: i64 = 600_000_000;

/// Extra latency of a commit to a slow store.
pub(crate) const SLOW_COMMIT_DELAY: Duration = Duration::from_millis(50);

/// Random faults generated from the seed. Each run picks a random subset of the fault kinds, and
/// then the number of faults and their start times and durations.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RandomFaults {
    /// Maximum number of faults to generate, of all kinds together; 1 to 1,000.
    pub max_count: u32,
    /// Latest simulated time at which a randomly generated fault may start.
    pub within: ScenarioDuration,
    /// Upper limit on how long each randomly generated fault lasts.
    pub duration: ScenarioDuration,
    /// Kinds of fault that are never generated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<FaultKind>,
}

impl RandomFaults {
    /// Returns those of the `applicable` kinds that may be generated.
    pub fn kinds(&self, applicable: impl IntoIterator<Item = FaultKind>) -> Vec<FaultKind> {
        applicable.into_iter().filter(|kind| !self.except.contains(kind)).collect()
    }

    /// Generates faults of the `applicable` kinds for the first `nodes` nodes, sorted by start
    /// time.
    pub fn sample(
        &self,
        nodes: u16,
        applicable: &[FaultKind],
        rng: &mut ChaCha8Rng,
    ) -> Vec<FaultPlan> {
        if applicable.is_empty() {
            return vec![];
        }

        let mut kinds = applicable.to_vec();
        kinds.retain(|_| rng.random_bool(0.5));
        if kinds.is_empty() {
            kinds.push(applicable[rng.random_range(0..applicable.len())]);
        }

        let times: Vec<_> = (0..self.max_count)
            .map(|_| (self.within.scaled(rng.random()), self.duration.scaled(rng.random())))
            .collect();
        let count = rng.random_range(1..=self.max_count) as usize;

        let mut faults: Vec<FaultPlan> = times
            .into_iter()
            .take(count)
            .map(|(at, duration)| {
                let kind = kinds[rng.random_range(0..kinds.len())];
                let node = rng.random_range(0..nodes);
                let has_one_peer = kind.has_peer() && rng.random();
                let peer = has_one_peer.then(|| (node + rng.random_range(1..nodes)) % nodes);
                // Omit `node-0` where it is the default.
                let node = (node > 0 || kind.affects_all_nodes()).then_some(node);
                FaultPlan { node, peer, duration, ..FaultPlan::new(at, kind) }
            })
            .collect();
        faults.sort_by_key(|fault| (fault.at, fault.kind));
        faults
    }
}
