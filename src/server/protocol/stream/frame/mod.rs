//! The frames that a session publishes to its subscribers. A frame is sent as one NDJSON line, one
//! server-sent event, or one WebSocket message.
//!
//! Each type has the shape of its JSON. Its serializer, its schema and its encoding on cluster
//! links are derived from it. Only the envelope differs: clients get [`Frame`] and its body as one
//! flat object (`ndjson.rs`), while links nest the body, because serde buffers a flattened enum,
//! which takes four times the memory of a solution.

mod changes;
mod convergence;
mod end;
mod iteration;
mod lifecycle;
mod method;
mod solution;
mod x_partial;

pub use changes::{AgentChanged, CostsAccepted, SystemReplaced};
pub use convergence::{ConvergenceCriteria, ConvergenceSignal, ConvergenceState};
pub use end::{End, EndReason};
pub use iteration::{
    IterationUpdate, LastVerification, LiveStatus, Performance, SettledVersion, StrategyStats,
};
pub use lifecycle::{DurabilityChanged, Gap, Heartbeat, Restored, SessionOpened, StreamError};
pub use method::{CorrectionApplied, CorrectionCause, CorrectionEffect, MethodChanged, Prepared};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
pub use solution::{Estimates, Solution};
use weir_policy::ids::{FrameSequence, SessionId, SessionName, SystemVersion};
pub use x_partial::XPartial;

use crate::alarms::AlarmList;
use crate::stream::watch::WatchedOutputs;
use crate::values::timestamp::Timestamp;
use crate::verification::VerificationResult;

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
    /// The next alarms, for a subscriber with `alarms_after`. The frame repeats the previous `sequence`,
    /// and has the `system_version` of its last alarm.
    Alarms(AlarmList),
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
            Self::Alarms(_) => "alarms",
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
