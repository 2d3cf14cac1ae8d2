//! The closed set of frames that a session sends to those who listen. One frame is one line of
//! NDJSON, one server-sent event, or one WebSocket message.
//!
//! Each type has the shape of its JSON. Its writer, its schema and its form on cluster links are derived from it.
//! Only the envelope differs: clients get [`Frame`] and its body as one flat object (`ndjson.rs`), while links nest the
//! body, because serde buffers a flattened enum, which takes four times the memory of a solution.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{Correction, Strategy};
use weir_solver::{ErrorBound, MethodName, PreconditionerName};

use crate::ids::{FrameSequence, SessionId, SystemVersion};
use crate::policy::correction::Cause;
use crate::protocol::accuracy::{AccuracyFields, ErrorBoundDef};
use crate::protocol::certification::SwarmConsensus;
use crate::protocol::json::{finite, is_default};
use crate::protocol::problem::{ProblemKind, ProblemType};
use crate::protocol::timestamp::Timestamp;
use crate::protocol::verification::VerificationResult;
use crate::protocol::warning::Warning;

/// One announcement of a session.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-variant-suffix" = "Frame"))]
pub struct Frame {
    pub session_id: SessionId,
    /// Counts up by one within a session, so that a client sees a gap.
    pub sequence: FrameSequence,
    pub timestamp: Timestamp,
    /// How many accepted changes the announced state contains.
    pub system_version: SystemVersion,
    #[schemars(flatten)]
    pub body: FrameBody,
}

impl Frame {
    /// Entries of `x` that an update carries.
    pub fn update_entry_count(&self) -> usize {
        self.update().map_or(0, |update| update.x_partial.indices.len())
    }

    pub fn update(&self) -> Option<&IterationUpdate> {
        match &self.body {
            FrameBody::IterationUpdate(update) => Some(update),
            _ => None,
        }
    }
}

/// What a frame announces; `type` on the wire is the variant in snake case.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(tag = "type", rename_all = "snake_case")]
pub enum FrameBody {
    SessionOpened(Box<SessionOpened>),
    /// A preconditioner or factorisation was set up.
    Prepared(Prepared),
    IterationUpdate(Box<IterationUpdate>),
    /// Changes of costs that count from this `system_version` on.
    CostsAccepted(CostsAccepted),
    MethodChanged(MethodChanged),
    /// A session that had gone astray was brought back.
    Correction(Box<CorrectionApplied>),
    ConvergenceSignal(ConvergenceSignal),
    /// Rows of a state were looked at afresh.
    VerificationResult(Box<VerificationResult>),
    Solution(Solution),
    /// The present `x`, for a listener that came late; carries the number of the last frame.
    Snapshot(Solution),
    /// A listener that came again has missed frames that are no longer kept. What it needs of them came
    /// before this frame, which carries the number of the last.
    Gap(Gap),
    /// The session goes on after its process had ended.
    Restored(Restored),
    /// Changes that are accepted from now on outlast the process, or no longer do.
    Durability(DurabilityChanged),
    /// Nothing else was sent for a while; the session is alive.
    Heartbeat(Heartbeat),
    /// An error occurred. The stream may continue.
    Error {
        problem: StreamError,
    },
    /// The last frame of a stream.
    End(End),
}

impl FrameBody {
    /// States, acceptances and signals of convergence may be conflated for a slow reader: the newest
    /// state and signal stand for those before, acceptances are added up. Everything else states a fact
    /// and is never dropped.
    pub fn is_conflatable(&self) -> bool {
        matches!(
            self,
            Self::IterationUpdate(_) | Self::CostsAccepted(_) | Self::ConvergenceSignal(_)
        )
    }

    /// The value of `type` on the wire.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::SessionOpened(_) => "session_opened",
            Self::Prepared(_) => "prepared",
            Self::IterationUpdate(_) => "iteration_update",
            Self::CostsAccepted(_) => "costs_accepted",
            Self::MethodChanged(_) => "method_changed",
            Self::Correction(_) => "correction",
            Self::ConvergenceSignal(_) => "convergence_signal",
            Self::VerificationResult(_) => "verification_result",
            Self::Solution(_) => "solution",
            Self::Snapshot(_) => "snapshot",
            Self::Gap(_) => "gap",
            Self::Restored(_) => "restored",
            Self::Durability(_) => "durability",
            Self::Heartbeat(_) => "heartbeat",
            Self::Error { .. } => "error",
            Self::End(_) => "end",
        }
    }
}

/// What a session that was kept goes on with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Restored {
    /// The version of the system, as it was counted before; from now on it is that of the frame. Versions
    /// between the two are no more.
    pub durable_version: SystemVersion,
    /// How often the session was restored, this time included.
    pub epoch: u64,
}

/// Whether what is accepted is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DurabilityChanged {
    #[serde(rename = "durable")]
    pub durable: bool,
    /// Why not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// Frames that a listener asked for and does not get.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Gap {
    /// The first frame that it asked for.
    pub from_sequence: FrameSequence,
    /// The last frame that it does not get, unless it is a fact; the stream goes on after it.
    pub continues_after: FrameSequence,
}

impl CostsAccepted {
    /// Itself as a part of a later one.
    pub fn into_skipped(self) -> Self {
        Self { skipped: self.skipped + 1, ..self }
    }

    /// Both together.
    pub fn merge(self, later: Self) -> Self {
        Self {
            updates: self.updates + later.updates,
            costs: self.costs + later.costs,
            entries: self.entries + later.entries,
            new_entries: self.new_entries + later.new_entries,
            skipped: self.skipped + later.skipped,
        }
    }
}

/// The first frame: what was found out about the system, what was chosen, and why.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SessionOpened {
    pub method_requested: MethodName,
    pub method: MethodName,
    pub preconditioner: PreconditionerName,
    /// Why this method, most important first.
    pub reasons: Vec<String>,
    pub tolerance: f64,
    /// `tolerance · ‖b‖₂`: the residual norm of a solution is at most that.
    #[serde(serialize_with = "finite")]
    pub residual_threshold: f64,
    #[serde(serialize_with = "finite")]
    pub rhs_norm: f64,
    pub max_iterations: u64,
    pub time_budget_ms: Option<u64>,
    pub memory_usage_mb: f64,
    pub warnings: Vec<Warning>,
    pub analysis: Arc<Analysis>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Prepared {
    pub method: MethodName,
    pub preconditioner: PreconditionerName,
    pub description: String,
    pub preparation_time_ms: f64,
    pub memory_usage_mb: f64,
}

/// A state of the iteration. Its residual was measured for the `x` that it announces.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct IterationUpdate {
    pub iteration: u64,
    /// The entries that differ most from what the listener was last sent.
    pub x_partial: XPartial,
    /// `‖b − A x‖₂`, true.
    #[serde(serialize_with = "finite")]
    pub residual_norm: f64,
    /// `residual_norm / ‖b‖₂` (the norm itself where `b = 0`).
    #[serde(serialize_with = "finite")]
    pub relative_residual: f64,
    /// Factor by which the residual norm changes per iteration, over the last announced stretch;
    /// absent at the first state.
    #[serde(serialize_with = "finite")]
    pub convergence_rate: Option<f64>,
    /// Earlier updates that this one replaces, because the reader was slow.
    pub skipped: u64,
    /// Entries that replaced updates had carried, that had no room in this one or in one before it:
    /// they come with later updates, largest change first. Above 0 only where the reader was slow.
    #[serde(default, skip_serializing_if = "is_default")]
    pub withheld: u64,
    pub performance: Performance,
    /// What a live session adds.
    #[serde(flatten)]
    pub live: Option<LiveStatus>,
    /// In a session that validators certify.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub swarm_consensus: Option<SwarmConsensus>,
    /// What the last check found, once there was one.
    #[serde(flatten)]
    pub verification: Option<LastVerification>,
}

/// What an update says of the last check before it.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LastVerification {
    /// It verified its state, and the state of this update meets its tolerance too.
    pub verified: bool,
    #[serde(rename = "verification_score")]
    pub score: f64,
    /// The version and the iteration of the state that was looked at.
    pub checked_version: SystemVersion,
    pub checked_iteration: u64,
}

/// What a state of a live session says of the work that led to it and of its error.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LiveStatus {
    /// Whether the state meets its tolerance at its `system_version`.
    pub converged: bool,
    /// The latest version of the system that the state is known to solve; none where that is unknown.
    #[serde(flatten)]
    pub settled: Option<SettledVersion>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strategy: Option<StrategyStats>,
    #[serde(with = "ErrorBoundDef")]
    pub error_bound: ErrorBound,
}

/// A version of the system at which a state meets its tolerance. It is the frame's `system_version` where
/// the state has converged, and may be an earlier one while changes go on.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SettledVersion {
    #[serde(rename = "settled_version")]
    pub version: SystemVersion,
    /// At least `‖b − A x‖₂` of that version.
    #[serde(rename = "settled_residual_norm", serialize_with = "finite")]
    pub residual_norm: f64,
}

/// Who worked since the last update.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StrategyStats {
    pub name: Strategy,
    /// What the work was foreseen to take, and what it took.
    pub predicted_ms: f64,
    pub elapsed_ms: f64,
    /// Matrix entries read or written.
    pub touched_entries: u64,
}

/// Updates that were accepted one after the other; the frame's `system_version` is that of the last.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CostsAccepted {
    pub updates: u64,
    /// Entries of `b` and of `A` that the updates named, and those of `A` that were not stored before.
    pub costs: u64,
    pub entries: u64,
    pub new_entries: u64,
    /// Earlier frames of this kind that are added up in this one, because the reader was slow.
    pub skipped: u64,
}

/// Chosen entries of `x`, indices ascending.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct XPartial {
    pub indices: Vec<u32>,
    pub values: Vec<f64>,
    /// What these entries were when last announced, to choose among them for a slow reader; empty in
    /// a lossless stream. Sent to other nodes, but not to clients.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(skip)]
    pub previous: Vec<f64>,
}

impl XPartial {
    /// What updates that follow each other say together: of each entry the latest value, and what was before
    /// the first of them. O(k log k) for k entries in all.
    pub fn merged<'a>(parts: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut by_index: BTreeMap<u32, (f64, Option<f64>)> = BTreeMap::new();
        for Self { indices, values, previous } in parts {
            let previous = previous.iter().copied().map(Some).chain(std::iter::repeat(None));
            for ((&index, &value), previous) in indices.iter().zip(values).zip(previous) {
                by_index.entry(index).or_insert((value, previous)).0 = value;
            }
        }
        let indices = by_index.keys().copied().collect();
        let values = by_index.values().map(|entry| entry.0).collect();
        let previous = by_index.values().filter_map(|entry| entry.1).collect();
        Self { indices, values, previous }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Performance {
    /// Mean time of an iteration since the last update.
    pub iteration_time_ms: f64,
    pub memory_usage_mb: f64,
    /// Floating-point operations since the session opened.
    pub flops: u64,
}

/// Another method goes on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MethodChanged {
    pub iteration: u64,
    pub from: MethodName,
    pub to: MethodName,
    pub preconditioner: PreconditionerName,
    pub reason: String,
    /// Of the last announced state.
    #[serde(serialize_with = "finite")]
    pub residual_norm: Option<f64>,
}

/// What was done about a session that had gone astray, why, and what it came to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CorrectionApplied {
    pub iteration: u64,
    pub cause: CorrectionCause,
    pub action: Correction,
    pub effect: CorrectionEffect,
}

/// Why a solve was corrected.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CorrectionCause {
    #[schemars(with = "String", extend("enum" = Cause::ALL.map(Cause::as_str)))]
    pub kind: Cause,
    /// Relative size of the deviation; for altered rows, their fraction of the rows checked. `null` if it is not finite.
    pub severity: Option<f64>,
}

/// The state of a solve after a correction.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CorrectionEffect {
    /// The method from now on.
    pub method: MethodName,
    pub preconditioner: PreconditionerName,
    /// The damping factor of a stationary method.
    pub damping: Option<f64>,
    /// `‖b − A x‖₂` as it was tracked before the correction.
    pub tracked_residual_norm: Option<f64>,
    /// `‖b − A x‖₂` as it was measured afterward.
    #[serde(serialize_with = "finite")]
    pub residual_norm: Option<f64>,
    /// Number of rows of `A` that were repaired.
    pub repaired_rows: u64,
}

/// Whether the state solves its system, and by which criteria.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConvergenceSignal {
    pub criteria: ConvergenceCriteria,
    pub current_state: ConvergenceState,
    pub converged: bool,
    /// The version of the system that this is said of, in a live session: criteria and state are those
    /// of that version. Each version has one signal at most, and versions that were overtaken have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settled_version: Option<SystemVersion>,
    /// Earlier signals that this one replaces, because the reader was slow.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skipped: u64,
}

/// What convergence requires.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConvergenceCriteria {
    #[serde(serialize_with = "finite")]
    pub residual_threshold: f64,
    pub consecutive_iterations: u64,
    /// In a certified session, the fraction of validators that a certificate needs. `converged` does not wait for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub swarm_agreement: Option<f64>,
}

/// What the solve has reached.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConvergenceState {
    #[serde(serialize_with = "finite")]
    pub residual_norm: f64,
    pub iterations_below_threshold: u64,
    /// The fraction of validators that confirmed the last state they were sent, which is an earlier one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub swarm_consensus: Option<f64>,
}

/// The whole of `x`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Solution {
    pub iteration: u64,
    #[serde(serialize_with = "finite")]
    pub residual_norm: f64,
    #[serde(serialize_with = "finite")]
    pub relative_residual: f64,
    pub converged: bool,
    /// Length of `x`.
    pub unknowns: u32,
    // Flattened for clients by `ndjson.rs`. With `#[serde(flatten)]`, MessagePack would buffer a copy of `x`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(flatten)]
    pub accuracy: Option<AccuracyFields>,
    // Must be the last field: it is streamed in chunks after the others.
    pub x: Arc<Vec<f64>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Heartbeat {
    pub iteration: u64,
    /// Time since the session opened.
    pub uptime_ms: u64,
    /// Present while the stream may be stale: the lease of the session's server expired this many milliseconds ago, and
    /// another server may have taken the session over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outdated_ms: Option<u32>,
}

/// An error inside a stream, as an RFC 9457 problem.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StreamError {
    #[serde(flatten)]
    #[schemars(with = "ProblemType")]
    pub kind: ProblemKind,
    /// What is wrong this time, in one sentence.
    pub detail: String,
    /// What would work instead, where there is something.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct End {
    pub reason: EndReason,
    /// For people: the reason in a sentence.
    pub detail: String,
    pub iterations: u64,
    /// Of the last known state; absent when none was reached.
    #[serde(serialize_with = "finite")]
    pub residual_norm: Option<f64>,
    #[serde(serialize_with = "finite")]
    pub relative_residual: Option<f64>,
    pub elapsed_ms: f64,
    pub flops: u64,
}

/// Why a stream ended.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum EndReason {
    Converged,
    MaxIterations,
    TimeBudget,
    Breakdown,
    Indefinite,
    Diverged,
    Stagnated,
    Singular,
    PrecisionLimit,
    UnsuitablePreconditioner,
    /// No node has the memory for it. A session that is kept stays in the store; this frame then has the number of the
    /// one before it.
    MemoryBudget,
    /// Numbers in memory are not those that were accepted.
    Corrupted,
    /// The session reached its longest duration.
    Expired,
    /// Nobody wanted anything of it for too long.
    Idle,
    /// It was moved to the store to make room, and goes on when it is wanted.
    Evicted,
    /// Another node goes on with it.
    Moved,
    /// It was at another node, and no node has it any more. This frame has the number of the one before it.
    Lost,
    /// A client asked with DELETE.
    Deleted,
    /// Nobody listened any more.
    SubscriberDisconnected,
    /// The listener may no longer follow the session, which goes on. This frame has the number of the one before it.
    AccessEnded,
    /// The node is shutting down.
    Draining,
    /// A worker failed on this session: a defect of weir.
    InternalError,
}

impl EndReason {
    /// Ends that a limit or a client brings about, in a sentence.
    pub fn description(self) -> String {
        let text = match self {
            Self::TimeBudget => "the time budget is spent",
            Self::Expired => "the session reached its longest duration",
            Self::Idle => "nobody has wanted anything of the session for too long",
            Self::Evicted => "the session was moved to the store, and goes on when it is wanted",
            Self::Moved => "another node goes on with the session: come back by any of them",
            Self::Lost => "the session has ended while it was out of reach, or with its node",
            Self::Deleted => "the session was deleted",
            Self::SubscriberDisconnected => "nobody listens any more",
            Self::AccessEnded => "the listener may no longer follow the session",
            Self::MemoryBudget => "the node has no memory left for what the solve needs",
            Self::Draining => "the node is shutting down",
            Self::InternalError => "a solver worker failed",
            Self::Converged
            | Self::MaxIterations
            | Self::Breakdown
            | Self::Indefinite
            | Self::Diverged
            | Self::Stagnated
            | Self::Singular
            | Self::PrecisionLimit
            | Self::UnsuitablePreconditioner
            | Self::Corrupted => "the solve ended",
        };
        text.to_owned()
    }

    /// The reason on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Converged => "converged",
            Self::MaxIterations => "max_iterations",
            Self::TimeBudget => "time_budget",
            Self::Breakdown => "breakdown",
            Self::Indefinite => "indefinite",
            Self::Diverged => "diverged",
            Self::Stagnated => "stagnated",
            Self::Singular => "singular",
            Self::PrecisionLimit => "precision_limit",
            Self::UnsuitablePreconditioner => "unsuitable_preconditioner",
            Self::MemoryBudget => "memory_budget",
            Self::Corrupted => "corrupted",
            Self::Expired => "expired",
            Self::Idle => "idle",
            Self::Evicted => "evicted",
            Self::Moved => "moved",
            Self::Lost => "lost",
            Self::Deleted => "deleted",
            Self::SubscriberDisconnected => "subscriber_disconnected",
            Self::AccessEnded => "access_ended",
            Self::Draining => "draining",
            Self::InternalError => "internal_error",
        }
    }
}
