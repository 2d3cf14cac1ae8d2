//! What befalls the node of a world, and when: planned by the scenario, or drawn from the seed.

use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::simulation::duration::ScenarioDuration;

/// One misfortune.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NodeFault {
    /// The number of the node that it befalls.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub node: u16,
    pub at: ScenarioDuration,
    pub kind: FaultKind,
    /// The other node of a `cut`, a `one_way_cut` or `lost_replies`. Without it, all other nodes are meant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<u16>,
    /// How long it lasts, where it does.
    #[serde(default, skip_serializing_if = "ScenarioDuration::is_zero")]
    pub duration: ScenarioDuration,
}

fn is_zero(node: &u16) -> bool {
    *node == 0
}

/// What can befall a node and those who talk to it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    /// Its process dies in the middle of what it does, and is started again afterwards.
    Crash,
    /// It is stopped in order and started again.
    Restart,
    /// It does nothing while time goes on, as a process that was stopped: what was due meanwhile comes late, and
    /// all at once.
    Freeze,
    /// Work takes 20 times as long.
    SlowNode,
    /// The worker fails that next has a solved session in hand.
    WorkerPanic,
    /// As many changes wait for each session as may: whoever sends more is told to come again.
    QueueFull,
    /// Its wall clock is ten minutes ahead.
    ClockAhead,
    /// Its wall clock is ten minutes behind.
    ClockBehind,
    /// All connections of its clients break, and none can be made.
    Partition,
    /// What clients send arrives, what they are sent does not; then all connections break.
    OneWayPartition,
    /// Every message takes 20 ms longer.
    SlowLink,
    /// It gets no answer from its store.
    StoreDown,
    /// Every commit takes 50 ms longer.
    StoreSlow,
    /// The store that the nodes share loses what was written last, as a Redis that falls back to a replica.
    StoreLosesLatest,
    /// It loses all it has, as a Redis that starts without its data.
    StoreLosesAll,
    /// One bit of what is kept of a session becomes another. That session may be lost, and must not go on as
    /// if nothing were wrong.
    BitFlip,
    /// The end of a record that is kept of a session is missing, as if it had been written in part. What holds
    /// for a changed bit holds for that.
    TornRecord,
    /// Its machine dies. Unlike after a crash, other nodes get no reset and no refusal until it is back.
    PowerLoss,
    /// Nothing gets from it to its peer, or back. What was sent arrives afterwards.
    Cut,
    /// Nothing gets from it to its peer. The other direction works.
    OneWayCut,
    /// What its peer sends takes effect, and its answers are lost. Then the connections between them break.
    LostReplies,
    /// It reads what other nodes send at 6 kB a second.
    SlowPeer,
    /// As a witness it refutes what is true, and confirms what is false.
    FalseVerdict,
    /// As a witness it votes with a signature that is none.
    InvalidSignature,
    /// As a witness it passes off another liar's vote as its own, or else the owner's.
    ReplayedVote,
    /// As a witness it votes on another system than it was asked about.
    MismatchedVote,
    /// As a witness it withholds its votes, and keeps its connections.
    WithheldVotes,
    /// As an owner it proposes an `x` that does not meet its claim.
    FalseSolution,
    /// As an owner it gives some witnesses another system for the same version.
    Equivocation,
    /// As an owner it proposes another system for the version that a witness has signed last, and again after a restart.
    DoubleProposal,
    /// It proposes a version of an earlier life to witnesses that have signed in a later one.
    StaleEpoch,
}

impl FaultKind {
    /// What a validator does on purpose.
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

    /// All other kinds.
    const NON_BYZANTINE: [Self; 22] = [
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
        Self::StoreSlow,
        Self::StoreLosesLatest,
        Self::StoreLosesAll,
        Self::BitFlip,
        Self::TornRecord,
        Self::PowerLoss,
        Self::Cut,
        Self::OneWayCut,
        Self::LostReplies,
        Self::SlowPeer,
    ];

    /// Those that can befall one of so many nodes, with or without a store.
    pub fn applicable(nodes: u16, has_store: bool) -> impl Iterator<Item = Self> {
        let is_applicable = move |kind: &Self| match kind.needs_cluster() {
            true => has_store && nodes > 1,
            false => has_store || !kind.needs_store(),
        };
        Self::NON_BYZANTINE.into_iter().filter(is_applicable)
    }

    pub fn is_byzantine(self) -> bool {
        Self::BYZANTINE.contains(&self)
    }

    pub fn needs_store(self) -> bool {
        let local = [Self::StoreDown, Self::StoreSlow, Self::BitFlip, Self::TornRecord];
        local.contains(&self) || self.needs_shared_store()
    }

    /// Whether it befalls what several nodes share.
    fn needs_shared_store(self) -> bool {
        matches!(self, Self::StoreLosesLatest | Self::StoreLosesAll)
    }

    /// Whether it takes several nodes that share a store.
    pub fn needs_cluster(self) -> bool {
        self.needs_shared_store()
            || self.has_peer()
            || matches!(self, Self::PowerLoss | Self::SlowPeer)
    }

    /// Whether it befalls the way between two nodes.
    pub fn has_peer(self) -> bool {
        matches!(self, Self::Cut | Self::OneWayCut | Self::LostReplies)
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Crash => "crash",
            Self::Restart => "restart",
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
            Self::StoreSlow => "store_slow",
            Self::StoreLosesLatest => "store_loses_latest",
            Self::StoreLosesAll => "store_loses_all",
            Self::BitFlip => "bit_flip",
            Self::TornRecord => "torn_record",
            Self::PowerLoss => "power_loss",
            Self::Cut => "cut",
            Self::OneWayCut => "one_way_cut",
            Self::LostReplies => "lost_replies",
            Self::SlowPeer => "slow_peer",
            Self::FalseVerdict => "false_verdict",
            Self::InvalidSignature => "invalid_signature",
            Self::ReplayedVote => "replayed_vote",
            Self::MismatchedVote => "mismatched_vote",
            Self::WithheldVotes => "withheld_votes",
            Self::FalseSolution => "false_solution",
            Self::Equivocation => "equivocation",
            Self::DoubleProposal => "double_proposal",
            Self::StaleEpoch => "stale_epoch",
        }
    }
}

/// How wrong a wall clock is that is ahead or behind, in microseconds.
pub const CLOCK_SKEW_MICROS: i64 = 600_000_000;

/// How much longer a commit takes on a slow store.
pub const SLOW_COMMIT_DELAY: Duration = Duration::from_millis(50);

/// Misfortunes that are drawn from the seed: first which kinds there are at all, then how many, when, and
/// how long each lasts.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RandomFaults {
    /// Of all kinds together, at least one.
    pub max_count: u32,
    /// All of them begin by then.
    pub within: ScenarioDuration,
    /// None lasts longer.
    pub duration: ScenarioDuration,
}

impl RandomFaults {
    /// Faults of the first so many `nodes`, in the order of their beginnings.
    pub fn sample(
        self,
        nodes: u16,
        applicable: &[FaultKind],
        rng: &mut ChaCha8Rng,
    ) -> Vec<NodeFault> {
        let mut kinds = applicable.to_vec();
        kinds.retain(|_| rng.random_bool(0.5));
        if kinds.is_empty() {
            kinds.push(applicable[rng.random_range(0..applicable.len())]);
        }
        let mut random_up_to = |max: ScenarioDuration| {
            // Whole microseconds are easier to read, and to make smaller.
            let microseconds = max.0.mul_f64(rng.random::<f64>()).as_micros() as u64;
            ScenarioDuration(Duration::from_micros(microseconds))
        };
        let times: Vec<_> = (0..self.max_count)
            .map(|_| (random_up_to(self.within), random_up_to(self.duration)))
            .collect();
        let count = rng.random_range(1..=self.max_count) as usize;
        let mut faults: Vec<NodeFault> = times
            .into_iter()
            .take(count)
            .map(|(at, duration)| {
                let kind = kinds[rng.random_range(0..kinds.len())];
                let node = rng.random_range(0..nodes);
                let has_one_peer = kind.has_peer() && rng.random();
                let peer = has_one_peer.then(|| (node + rng.random_range(1..nodes)) % nodes);
                NodeFault { node, at, kind, peer, duration }
            })
            .collect();
        faults.sort_by_key(|fault| (fault.at, fault.kind));
        faults
    }
}
