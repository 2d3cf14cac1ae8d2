//! The frames that a session publishes to its subscribers. A frame is sent as one NDJSON line, one
//! server-sent event, or one WebSocket message.
//!
//! Each type has the shape of its JSON. Its serializer, its schema and its encoding on cluster
//! links are derived from it. Only the envelope differs: clients get [`Frame`] and its body as one
//! flat object (`ndjson.rs`), while links nest the body, because serde buffers a flattened enum,
//! which takes four times the memory of a solution.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::correction::Cause;
use weir_policy::ids::{FrameSequence, SessionId, SessionName, SystemVersion};
use weir_policy::reports::membership::AgentState;
use weir_solver::advanced::analysis::Analysis;
use weir_solver::advanced::{Correction, DenseChange, Strategy};
use weir_solver::{ErrorBound, MethodName, PreconditionerName};

use crate::json::{finite, is_default};
use crate::problem::warning::Warning;
use crate::problem::{ProblemKind, ProblemType};
use crate::stream::watch::WatchedOutputs;
use crate::values::accuracy::{AccuracyFields, ErrorBoundDef};
use crate::values::timestamp::Timestamp;
use crate::verification::VerificationResult;
use crate::verification::certification::SwarmConsensus;

/// One numbered message that a solver session streams to its subscribers, such as a progress
/// update, the solution or an error.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-variant-suffix" = "Frame"))]
pub struct Frame {
    /// The session that published the frame: its name, or its internal ID if it has none.
    #[schemars(with = "SessionName")]
    pub session_id: SessionId,
    /// The session's name, which clients receive as `session_id`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub name: Option<SessionName>,
    /// Sequence number of the frame. It increases by one per frame that the session publishes, and
    /// jumps ahead when the session is restored. A slow subscriber misses the numbers of conflated
    /// frames, and frames sent to only one subscriber repeat the previous number.
    pub sequence: FrameSequence,
    /// Time at which the frame was created.
    pub timestamp: Timestamp,
    /// Version of the system that the frame describes. Each accepted update increments it.
    pub system_version: SystemVersion,
    #[schemars(flatten)]
    pub body: FrameBody,
}

impl Frame {
    /// Returns the `session_id` that clients receive.
    pub fn session_name(&self) -> SessionName {
        self.name.unwrap_or_else(|| self.session_id.into())
    }

    /// Returns the [`size`](XPartial::size) of an iteration update, or 0 for other frames.
    pub(crate) fn update_entry_count(&self) -> usize {
        self.update().map_or(0, |update| update.x_partial.size())
    }

    pub fn update(&self) -> Option<&IterationUpdate> {
        match &self.body {
            FrameBody::IterationUpdate(update) => Some(update),
            _ => None,
        }
    }
}

/// The payload of a frame. `type` identifies the kind of frame.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(tag = "type", rename_all = "snake_case")]
pub enum FrameBody {
    SessionOpened(Box<SessionOpened>),
    /// A preconditioner or factorization has been set up.
    Prepared(Prepared),
    IterationUpdate(Box<IterationUpdate>),
    /// Cost updates have been applied, up to the frame's `system_version`.
    CostsAccepted(CostsAccepted),
    /// `A` and `b` were replaced. A subscriber truncates its copy of `x` to `unknowns` entries, or
    /// pads it with zeros. The next complete iteration update has every entry.
    SystemReplaced(SystemReplaced),
    /// An agent has joined the session or departed from it. The frame is not sent to a subscriber
    /// that joins later, so read the session's status after subscribing, and after a `gap`. The
    /// holder of a signed link gets an empty `costs_accepted` frame instead.
    AgentChanged(AgentChanged),
    MethodChanged(MethodChanged),
    /// A correction was applied after drift or corruption was detected.
    Correction(Box<CorrectionApplied>),
    ConvergenceSignal(ConvergenceSignal),
    /// Reports a check of the current `x` in which rows of the residual `b − A x` were recomputed.
    VerificationResult(Box<VerificationResult>),
    Solution(Solution),
    /// The current `x`, sent to a subscriber that joins late or has missed frames. It has the
    /// `sequence` that precedes the latest `iteration_update`, which follows it.
    Snapshot(Solution),
    Outputs(WatchedOutputs),
    Estimates(Box<Estimates>),
    /// A reconnecting subscriber missed frames that are no longer buffered. Those that the session
    /// retains, such as setups, method changes and errors, are sent before this frame, which has
    /// the `sequence` of the last missed frame.
    Gap(Gap),
    /// The session was restored from the store, for example after a restart.
    Restored(Restored),
    /// Persistence has failed or recovered, which changes whether newly accepted updates survive a
    /// restart.
    Durability(DurabilityChanged),
    /// A keepalive, sent when the stream is otherwise idle.
    Heartbeat(Heartbeat),
    /// Reports an error in the session to its subscribers. The stream may continue afterward.
    Error {
        /// The error, in the problem details format (RFC 9457).
        problem: StreamError,
    },
    /// The last frame of a session's stream, with the reason why it ended and the final residual.
    End(End),
}

impl FrameBody {
    /// Returns `true` if frames of this kind may be conflated for a slow subscriber. The newest
    /// iteration update or convergence signal replaces earlier ones, and `CostsAccepted` counts are
    /// summed. All other frames are never dropped.
    pub fn is_conflatable(&self) -> bool {
        matches!(
            self,
            Self::IterationUpdate(_) | Self::CostsAccepted(_) | Self::ConvergenceSignal(_)
        )
    }

    /// Returns the frame's `type` in JSON.
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::SessionOpened(_) => "session_opened",
            Self::Prepared(_) => "prepared",
            Self::IterationUpdate(_) => "iteration_update",
            Self::CostsAccepted(_) => "costs_accepted",
            Self::SystemReplaced(_) => "system_replaced",
            Self::AgentChanged(_) => "agent_changed",
            Self::MethodChanged(_) => "method_changed",
            Self::Correction(_) => "correction",
            Self::ConvergenceSignal(_) => "convergence_signal",
            Self::VerificationResult(_) => "verification_result",
            Self::Solution(_) => "solution",
            Self::Snapshot(_) => "snapshot",
            Self::Outputs(_) => "outputs",
            Self::Estimates(_) => "estimates",
            Self::Gap(_) => "gap",
            Self::Restored(_) => "restored",
            Self::Durability(_) => "durability",
            Self::Heartbeat(_) => "heartbeat",
            Self::Error { .. } => "error",
            Self::End(_) => "end",
        }
    }
}

/// Estimates of the entries that a subscriber lists in `follow`, for the frame's `system_version`,
/// while a long solve has not reached that version. They are not part of `x`, so do not apply them
/// to a copy of it. The frame repeats the previous `sequence`, and is neither replayed nor sent to a
/// subscriber that is behind.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Estimates {
    /// The indices of the entries, in ascending order.
    pub indices: Vec<u32>,
    /// The estimate of each entry of the exact solution.
    pub values: Vec<f64>,
    /// A proven upper bound on the absolute error of each value.
    pub error_bounds: Vec<f64>,
}

impl FromIterator<(u32, f64, f64)> for Estimates {
    fn from_iter<T: IntoIterator<Item = (u32, f64, f64)>>(entries: T) -> Self {
        let (indices, values, error_bounds) = entries.into_iter().collect();
        Self { indices, values, error_bounds }
    }
}

/// The new state of one agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AgentChanged {
    /// The agent's name.
    pub node_id: String,
    /// `active` if the agent has joined, and otherwise the reason for its departure.
    pub state: AgentState,
}

/// The size of the system that has replaced a session's previous one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SystemReplaced {
    /// Number of unknowns, which is the new length of `x`.
    pub unknowns: usize,
    /// Number of stored entries of `A`.
    pub nonzeros: usize,
}

/// Tells subscribers that the session was reloaded from the store: the last persisted version, from
/// which it resumes, and how often it has been restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Restored {
    /// The last system version that was persisted before the restore. The session resumes from that
    /// state, renumbered as the frame's `system_version`. Updates accepted after it are lost.
    pub durable_version: SystemVersion,
    /// Number of times that the session has been restored, including this one.
    pub epoch: u64,
}

/// A change in whether accepted updates are persisted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DurabilityChanged {
    /// Whether accepted updates are being persisted.
    #[serde(rename = "durable")]
    pub durable: bool,
    /// The reason why updates are not being persisted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

/// The range of sequence numbers of frames that a reconnecting subscriber missed and that the
/// server can no longer replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Gap {
    /// Sequence number from which the reconnecting subscriber asked to resume, but which can no
    /// longer be replayed.
    pub from_sequence: FrameSequence,
    /// Sequence number of the last missed frame that cannot be replayed. The stream resumes after
    /// it.
    pub continues_after: FrameSequence,
}

impl CostsAccepted {
    /// Increments `skipped` to count this frame itself, in preparation for merging it into a later
    /// one.
    pub fn into_skipped(self) -> Self {
        Self { skipped: self.skipped + 1, ..self }
    }

    /// Combines two `costs_accepted` frames for a slow subscriber by adding their counts of
    /// updates, edits and skipped frames.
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

/// The first frame of a session: the analysis of the system, the chosen method and the reasons for
/// that choice.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SessionOpened {
    /// The session's internal ID, which is never reused. Address the session by this ID to resume
    /// its stream, because its name may since have been given to another session.
    pub internal_id: SessionId,
    /// The solver method that the client asked for in the `method` option, which may be `hybrid`.
    pub method_requested: MethodName,
    /// The method with which the solve starts.
    pub method: MethodName,
    /// The preconditioner with which the solve starts.
    pub preconditioner: PreconditionerName,
    /// Reasons for the choice of method, most important first.
    pub reasons: Vec<String>,
    /// The relative residual tolerance.
    pub tolerance: f64,
    /// The largest residual norm that is accepted as converged: `tolerance · ‖b‖₂`.
    #[serde(serialize_with = "finite")]
    pub residual_threshold: f64,
    /// The norm of the right-hand side, `‖b‖₂`.
    #[serde(serialize_with = "finite")]
    pub b_norm: f64,
    /// Maximum total number of iterations, over all methods used.
    pub max_iterations: u64,
    /// The `time_budget_ms` option: the time limit for the session, in milliseconds; `null` if it
    /// was not set.
    pub time_budget_ms: Option<u64>,
    /// Memory used by the session, in megabytes (10⁶ bytes).
    pub memory_usage_mb: f64,
    /// Non-fatal issues in the request, such as unknown fields that were ignored.
    pub warnings: Vec<Warning>,
    /// The properties of the matrix on which the choice of method is based.
    pub analysis: Arc<Analysis>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Prepared {
    /// The solver method for which a preconditioner or factorization was set up.
    pub method: MethodName,
    /// The preconditioner in use.
    pub preconditioner: PreconditionerName,
    /// Human-readable summary of the preconditioner or factorization that was set up.
    pub description: String,
    /// Time taken to set up the preconditioner or factorization, in milliseconds.
    pub preparation_time_ms: f64,
    /// Memory used by the session, in megabytes (10⁶ bytes).
    pub memory_usage_mb: f64,
}

/// A progress frame of a running solve: the iteration count, the residual and the changed entries
/// of `x`. The residual is computed from the `x` that this frame describes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct IterationUpdate {
    /// Number of iterations completed since the session was opened or last restored.
    pub iteration: u64,
    /// The followed entries of `x` that changed since the previous iteration update. If `truncated`
    /// is true, only those that changed most.
    pub x_partial: XPartial,
    /// The measured residual norm `‖b − A x‖₂`, or an upper bound on it if `residual_is_bound`.
    #[serde(serialize_with = "finite")]
    pub residual_norm: f64,
    /// `residual_norm / ‖b‖₂`, or `residual_norm` if `b = 0`.
    #[serde(serialize_with = "finite")]
    pub relative_residual: f64,
    /// Factor by which the residual norm changed per iteration since the previous iteration update.
    /// `null` in the first one, if no iteration ran in between, or if the previous residual was 0.
    #[serde(serialize_with = "finite")]
    pub convergence_rate: Option<f64>,
    /// Number of earlier iteration updates that were conflated into this one because the subscriber
    /// was slow.
    pub skipped: u64,

    /// Time per iteration, memory usage and operation count.
    pub performance: Performance,
    /// Convergence status, update strategy and error bound. Present only in live sessions, which
    /// accept updates to `A` and `b`.
    #[serde(flatten)]
    pub live: Option<LiveStatus>,
    /// The result of the validators' vote on the frame's `system_version`. Its fields are `null`
    /// until that vote is over, and in a session without validators.
    // Cluster links omit an empty result, but clients always get the field.
    #[serde(default, skip_serializing_if = "is_default")]
    #[schemars(!default, !skip_serializing_if)]
    pub swarm_consensus: SwarmConsensus,
    /// The result of the latest check of `x` against recomputed rows of `b − A x`.
    #[serde(flatten)]
    pub verification: LastVerification,
}

/// A summary of the latest check of `x` against recomputed rows of `b − A x`: whether it passed,
/// its score, and the version and iteration that it checked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LastVerification {
    /// Whether the latest verification passed and the current state also meets the tolerance;
    /// `null` before the first verification.
    pub verified: Option<bool>,
    /// The fraction of the rows checked by the latest verification that were fault-free and within
    /// tolerance; `null` before the first verification.
    #[serde(rename = "verification_score")]
    pub score: Option<f64>,
    /// The version of the system at the time of the latest verification of `x`, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checked_version: Option<SystemVersion>,
    /// The solver's iteration count at the time of the latest verification of `x`, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checked_iteration: Option<u64>,
}

/// The convergence status, strategy and error bound of a live session.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LiveStatus {
    /// Whether `x` meets the tolerance at the frame's `system_version`.
    pub converged: bool,
    /// Present if the session may have missed updates of a feed, so that `x` may solve a different
    /// system than its publishers intended. It remains until the system is replaced.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missed_feed_updates: bool,
    /// Present if `residual_norm` and `relative_residual` are upper bounds instead of measurements.
    #[serde(default, skip_serializing_if = "is_default")]
    pub residual_is_bound: bool,
    /// The latest version of the system that `x` is known to solve, if any.
    #[serde(flatten)]
    pub settled: Option<SettledVersion>,
    /// The strategy that the live session has used to update `x` since the previous iteration
    /// update, and its cost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strategy: Option<StrategyStats>,
    /// Bound on the error `x* − x`, where `x*` is the exact solution. Live sessions only.
    #[serde(with = "ErrorBoundDef")]
    pub error_bound: ErrorBound,
}

/// A version of the system for which `x` meets the tolerance. It equals the frame's
/// `system_version` if the solve has converged, and may be earlier while updates keep arriving.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SettledVersion {
    /// The latest system version for which `x` is known to meet the tolerance. It may be earlier
    /// than `system_version` while updates keep arriving.
    #[serde(rename = "settled_version")]
    pub version: SystemVersion,
    /// Upper bound on `‖b − A x‖₂` at `settled_version`.
    #[serde(rename = "settled_residual_norm", serialize_with = "finite")]
    pub residual_norm: f64,
}

/// The strategy that a live session has used to update `x` since the previous iteration update, and
/// its cost.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StrategyStats {
    /// How the live session brought `x` up to date after updates: by local relaxation, a factor
    /// update, or warm-started iteration.
    pub name: Strategy,
    /// Predicted time for the chosen strategy to bring `x` up to date, in milliseconds.
    pub predicted_ms: f64,
    /// Measured time that the chosen strategy spent bringing `x` up to date, in milliseconds.
    pub elapsed_ms: f64,
    /// Number of matrix entries read or written.
    pub touched_entries: u64,
}

/// Tells subscribers how many consecutive updates the session has applied, and how many edits to
/// `A` and `b` they made. The frame's `system_version` is that of the last one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CostsAccepted {
    /// Number of client updates to `A` or `b` that the session applied and that this frame reports.
    pub updates: u64,
    /// Number of edits to entries of the right-hand side `b` in the updates that this frame
    /// reports.
    pub costs: u64,
    /// Number of edits to entries of the matrix `A` in the updates that this frame reports.
    pub entries: u64,
    /// Number of edits to `A` that added a stored entry.
    pub new_entries: u64,
    /// Number of earlier `costs_accepted` frames that were summed into this one because the
    /// subscriber was slow.
    pub skipped: u64,
}

/// Selected entries of `x`, in ascending index order.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct XPartial {
    pub indices: Vec<u32>,
    pub values: Vec<f64>,
    /// The length of `x`, if labels have changed. Pad the copy to it before applying the entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unknowns: Option<u32>,
    /// The index and label of each followed entry whose label is new to the subscriber. An empty
    /// label means that the position is vacant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<(u32, String)>,
    /// Whether only the largest changes are included, so that a copy of `x` may be out of date.
    pub truncated: bool,
    /// The indices of the largest changes, for subscribers that follow only those. `None` if all
    /// entries qualify.
    #[serde(skip)]
    pub largest: Option<Vec<u32>>,
    /// Takes the place of `indices` and `values` after a change of most entries. Each subscriber gets a
    /// [selection](Self::select) or the [list](Self::listed) instead.
    #[serde(skip)]
    pub dense: Option<DenseChange>,
}

impl XPartial {
    /// Returns the number of entries, with labels counted as entries of the same memory.
    pub fn size(&self) -> usize {
        let entries = self.dense.as_ref().map_or(self.indices.len(), |dense| dense.x().len());
        entries + self.labels.iter().map(|(_, label)| 4 + label.len() / 12).sum::<usize>()
    }

    /// Returns the entries at `indices`, which must be ascending. O(k log n) for k indices.
    pub fn select(&self, indices: &[u32]) -> Self {
        let find = |index: &u32| match &self.dense {
            Some(dense) => Some((*index, dense.get(*index)?)),
            None => Some((*index, self.values[self.indices.binary_search(index).ok()?])),
        };
        let place = |index| self.labels.binary_search_by_key(index, |(labeled, _)| *labeled).ok();
        let labels = indices
            .iter()
            .filter_map(place)
            .map(|position| self.labels[position].clone())
            .collect();
        let (indices, values) = indices.iter().filter_map(find).unzip();
        Self { indices, values, labels, largest: None, dense: None, ..*self }
    }

    /// Returns the same changes as a list, or `None` if they are one already. O(n).
    pub fn listed(&self) -> Option<Self> {
        let dense = self.dense.as_ref()?;
        let order = dense.x().len();
        let mut listed = Self {
            indices: Vec::with_capacity(order),
            values: Vec::with_capacity(order),
            dense: None,
            ..self.clone()
        };
        listed.extend((0..order as u32).filter_map(|index| Some((index, dense.get(index)?))));
        Some(listed)
    }

    /// Combines these changes with the ones that follow them, in linear time. Truncated changes
    /// replace the earlier ones instead, unless they are empty, so that their size stays limited.
    pub fn followed_by(&self, newer: &Self) -> Self {
        let mut union = Self { truncated: newer.truncated, ..Self::default() };
        let keeps_older = !newer.truncated || newer.indices.is_empty();
        let mut older = self.entries().filter(|_| keeps_older).peekable();
        for (index, value) in newer.entries() {
            while let Some(entry) = older.next_if(|entry| entry.0 <= index) {
                union.extend(Some(entry).filter(|entry| entry.0 < index));
            }
            union.extend([(index, value)]);
        }
        union.extend(older);
        union.unknowns = newer.unknowns.or(self.unknowns);
        union.labels.extend(BTreeMap::from_iter(self.labels.iter().chain(&newer.labels).cloned()));
        union
    }

    /// Writes the entries into `x`, which grows if the system has.
    ///
    /// # Panics
    /// Panics if an index is out of range.
    pub fn apply_to(&self, x: &mut Vec<f64>) {
        x.resize(self.unknowns.map_or(x.len(), |count| count as usize), 0.0);
        self.entries().for_each(|(index, value)| x[index as usize] = value);
    }

    fn entries(&self) -> impl Iterator<Item = (u32, f64)> {
        self.indices.iter().copied().zip(self.values.iter().copied())
    }

    fn extend(&mut self, entries: impl IntoIterator<Item = (u32, f64)>) {
        for (index, value) in entries {
            self.indices.push(index);
            self.values.push(value);
        }
    }
}

impl IterationUpdate {
    /// Combines this update with a later one for a slow subscriber.
    pub fn followed_by(&self, newer: &Self) -> Self {
        let x_partial = self.x_partial.followed_by(&newer.x_partial);
        Self { x_partial, skipped: self.skipped + 1 + newer.skipped, ..*newer }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Performance {
    /// Mean time per iteration since the previous iteration update, in milliseconds.
    pub iteration_time_ms: f64,
    /// Memory used by the session, in megabytes (10⁶ bytes).
    pub memory_usage_mb: f64,
    /// Number of floating-point operations since the session was opened or last restored.
    pub flops: u64,
}

/// The solve has switched to a different method.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MethodChanged {
    /// The iteration at which the method changed.
    pub iteration: u64,
    /// The solver method that was in use before the session switched methods.
    pub from: MethodName,
    /// The solver method that the session has switched to.
    pub to: MethodName,
    /// The preconditioner used with the solver method that the session has switched to.
    pub preconditioner: PreconditionerName,
    /// Human-readable reason why the session switched to another solver method.
    pub reason: String,
    /// The residual norm `‖b − A x‖₂` last sent to subscribers before the solver method changed.
    #[serde(serialize_with = "finite")]
    pub residual_norm: Option<f64>,
}

/// Reports that a solve which drifted, stagnated or diverged was corrected automatically: the
/// cause, the action taken and the effect.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CorrectionApplied {
    /// The iteration at which the correction was applied.
    pub iteration: u64,
    /// The drift, corruption, stagnation or divergence that triggered the solve's correction, and
    /// its severity.
    pub cause: CorrectionCause,
    /// What the solver did to recover from the detected drift, corruption, stagnation or
    /// divergence.
    pub action: Correction,
    /// The method, damping and residual norm of the solve after its automatic correction.
    pub effect: CorrectionEffect,
}

/// What triggered the automatic correction of a solve (drift, corruption, stagnation or
/// divergence), and how severe it was.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CorrectionCause {
    #[schemars(with = "String", extend("enum" = Cause::ALL.map(Cause::as_str)))]
    pub kind: Cause,
    /// Relative size of the detected deviation or, for corrupted rows, their fraction of the rows
    /// checked. `null` if not finite.
    pub severity: Option<f64>,
}

/// The result of automatically correcting a solve: the method and damping now in use, the residual
/// norm before and after, and the number of repaired rows.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CorrectionEffect {
    /// The method in use after the correction.
    pub method: MethodName,
    pub preconditioner: PreconditionerName,
    /// The damping factor after the correction, if the method is `jacobi` or `gauss_seidel`.
    pub damping: Option<f64>,
    /// The value of `‖b − A x‖₂` that the solver was maintaining incrementally before the
    /// correction.
    pub tracked_residual_norm: Option<f64>,
    /// The recomputed value of `‖b − A x‖₂` after the correction.
    #[serde(serialize_with = "finite")]
    pub residual_norm: Option<f64>,
    /// Number of rows of `A` that were repaired.
    pub repaired_rows: u64,
}

/// Whether the solve has converged, and by which criteria. With validators, it is sent when their
/// vote is over, whatever the result.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConvergenceSignal {
    /// What convergence requires: the residual threshold, and the number of consecutive iterations
    /// that must meet it.
    pub criteria: ConvergenceCriteria,
    /// The current residual norm and number of iterations below the threshold, for comparison with
    /// the convergence `criteria`.
    pub current_state: ConvergenceState,
    /// Whether the solve has converged. With validators, this includes their agreement.
    pub converged: bool,
    /// Present if the session may have missed updates of a feed, so that `x` may solve a different
    /// system than its publishers intended. It remains until the system is replaced.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missed_feed_updates: bool,
    /// In a live session, the system version that `x` solves, and to which `criteria` and
    /// `current_state` refer. It may be earlier than `system_version`. A version that is superseded
    /// before it is solved or put to a vote gets no signal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settled_version: Option<SystemVersion>,
    /// Number of earlier `convergence_signal` frames that this one replaces because the subscriber
    /// was slow.
    #[serde(default, skip_serializing_if = "is_default")]
    pub skipped: u64,
}

/// What a solve must reach to converge: a residual norm threshold, met for a number of consecutive
/// iterations.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConvergenceCriteria {
    #[serde(serialize_with = "finite")]
    pub residual_threshold: f64,
    /// The option of this name if an iterative method has solved the system, and otherwise 1.
    pub consecutive_iterations: u64,
    /// In a certified session, the fraction of validators that must confirm the solution.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub swarm_agreement: Option<f64>,
}

/// A solve's progress toward convergence: its residual norm, and the number of iterations for which
/// that has been below the threshold.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConvergenceState {
    #[serde(serialize_with = "finite")]
    pub residual_norm: f64,
    /// Number of consecutive iterations, up to the last, whose residual norm has met the threshold.
    /// It is 1 after a direct solve or a local relaxation, and 0 if the system is not solved. It is
    /// below `consecutive_iterations` only if no iteration can improve `x`, as when it is exact.
    pub iterations_below_threshold: u64,
    /// Fraction of validators that confirmed the solution of the version that this signal
    /// describes. Absent without validators, or if the session ended before their vote was over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub swarm_consensus: Option<f64>,
}

/// The solution vector `x`, or the entries of it that the subscriber follows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Solution {
    /// Number of iterations completed since the session was opened or last restored.
    pub iteration: u64,
    /// The residual norm of `x`, `‖b − A x‖₂`.
    #[serde(serialize_with = "finite")]
    pub residual_norm: f64,
    /// `residual_norm / ‖b‖₂`, or `residual_norm` if `b = 0`.
    #[serde(serialize_with = "finite")]
    pub relative_residual: f64,
    /// Present if `residual_norm` and `relative_residual` are upper bounds instead of measurements.
    #[serde(default, skip_serializing_if = "is_default")]
    pub residual_is_bound: bool,
    /// Whether `x` meets the tolerance.
    pub converged: bool,
    /// Present if the session may have missed updates of a feed, so that `x` may solve a different
    /// system than its publishers intended. It remains until the system is replaced.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missed_feed_updates: bool,
    /// Number of unknowns of the system.
    pub unknowns: u32,
    /// The indices of the entries in `x`, if the subscriber follows a list of entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub indices: Option<Box<[u32]>>,
    // Flattened for clients by `ndjson.rs`. With `#[serde(flatten)]`, MessagePack would buffer a
    // copy of `x`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(flatten)]
    pub accuracy: Option<AccuracyFields>,
    // The last two fields are streamed in chunks after the others.
    /// The solution vector, or its entries at `indices`.
    pub x: Arc<Vec<f64>>,
    /// The label of each entry of `x`, if the system has labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<Arc<Vec<String>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Heartbeat {
    /// Number of iterations completed since the session was opened or last restored.
    pub iteration: u64,
    /// Milliseconds since the session opened.
    pub uptime_ms: u64,
    /// Milliseconds since the lease of the session's node expired. Present only while the stream
    /// may be stale, because another node may have taken over the session.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outdated_ms: Option<u32>,
}

/// An error reported within a stream, as an RFC 9457 problem.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StreamError {
    #[serde(flatten)]
    #[schemars(with = "ProblemType")]
    pub kind: ProblemKind,
    /// Human-readable explanation of this occurrence of the problem.
    pub detail: String,
    /// A suggested fix, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct End {
    /// The reason why the stream ended.
    pub reason: EndReason,
    /// Human-readable explanation of why the session's stream ended.
    pub detail: String,
    /// Number of iterations completed since the session was opened or last restored.
    pub iterations: u64,
    /// The last known residual norm `‖b − A x‖₂` when the stream ended; `null` if there is none.
    #[serde(serialize_with = "finite")]
    pub residual_norm: Option<f64>,
    /// `residual_norm / ‖b‖₂`, or `residual_norm` if `b = 0`; `null` if there is no known state.
    #[serde(serialize_with = "finite")]
    pub relative_residual: Option<f64>,
    /// Present if `residual_norm` and `relative_residual` are upper bounds instead of measurements.
    #[serde(default, skip_serializing_if = "is_default")]
    pub residual_is_bound: bool,
    /// Milliseconds since the session opened; 0 if unknown.
    pub elapsed_ms: f64,
    /// Number of floating-point operations since the session was opened or last restored.
    pub flops: u64,
}

/// Why a session's stream of frames ended: the solve converged or failed, a limit was reached, the
/// session was moved or deleted, or the subscriber or server went away.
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
    /// The solve needs more memory than is available. If the session is persisted and no node has
    /// enough memory for it, it remains in the store, and the `end` frame repeats the previous
    /// `sequence`.
    MemoryBudget,
    /// The system's data in memory is corrupted.
    Corrupted,
    /// The session reached its maximum duration.
    Expired,
    /// The session reached its idle timeout.
    Idle,
    /// The session was evicted to the store to free memory. It is restored on the next request.
    Evicted,
    /// Another node has taken over the session.
    Moved,
    /// The session was on another node and no longer exists on any node. The `end` frame repeats
    /// the previous `sequence`.
    Lost,
    /// A client deleted the session.
    Deleted,
    /// The last subscriber disconnected.
    SubscriberDisconnected,
    /// The subscriber is no longer authorized to read the session, which keeps running. The `end`
    /// frame repeats the previous `sequence`.
    AccessEnded,
    /// The server is shutting down.
    Draining,
    /// A solver worker failed. This is a bug in weir.
    InternalError,
}

impl EndReason {
    /// Returns whether a session that ends for this reason has reached the end of its lifetime. The
    /// last `x` of such a live session no longer follows the system, and must not pass for a current
    /// one.
    pub fn is_expiry(self) -> bool {
        matches!(self, Self::Expired | Self::Idle | Self::SubscriberDisconnected | Self::TimeBudget)
    }

    /// Returns a human-readable explanation of why a stream ended. Reasons that come from the
    /// solver get only a generic one.
    pub fn description(self) -> String {
        let text = match self {
            Self::TimeBudget => "the time budget is exhausted; increase `time_budget_ms`",
            Self::Expired => {
                "the session reached its maximum duration; open a new session, with `persistent` \
                 to exempt it from this limit"
            }
            Self::Idle => {
                "the session reached its idle timeout; open a new session, with `persistent` to \
                 exempt it from this limit"
            }
            Self::Evicted => "the session was evicted to the store; reconnect to restore it",
            Self::Moved => "another node took over the session; reconnect through any node",
            Self::Lost => {
                "the session ended while it was unreachable, or was lost with its node; open a \
                 new session"
            }
            Self::Deleted => "the session was deleted; open a new session to continue",
            Self::SubscriberDisconnected => {
                "the last subscriber disconnected; open a new session, with a larger \
                 `linger_ms` to allow time to reconnect"
            }
            Self::AccessEnded => {
                "the subscriber is no longer authorized to read the session; reconnect with a \
                 valid API key or token"
            }
            Self::MemoryBudget => {
                "the server has insufficient memory for the solve; delete unused sessions, or \
                 increase `--max-memory`"
            }
            Self::Draining => {
                "the server is shutting down; retry after it has restarted, or use another \
                 server"
            }
            Self::InternalError => "a solver worker failed; please report this bug",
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

    /// Returns the snake-case name of the reason why a stream ended, as it appears in JSON, such as
    /// `time_budget`.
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
