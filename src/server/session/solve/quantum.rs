//! The input of a quantum, which is one time slice of a solve on a worker, and the verdicts on its
//! updates.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_policy::admission::Overload;
use weir_policy::idempotency::Watermark;
use weir_policy::ids::{SessionId, SystemVersion};
use weir_policy::reports::ReportError;
use weir_policy::reports::VotingRules;
use weir_policy::reports::membership::DEFAULT_MAX_AGENTS;
use weir_policy::scheduling::{Lane, QueueLength};
use weir_policy::tenant_quota::{QuotaError, QuotaKind};
use weir_protocol::json::is_default;
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::moment::Moment;
use weir_solver::advanced::{Correction, SetupResult, UpdateError};
use weir_solver::{CancelToken, NetworkError};
use weir_store::NodeAddress;

use crate::query::Query;
use crate::solve::replacement::ReplacementError;
use crate::solve::{Solve, SourcedUpdate};

/// A request to run a solve on a worker for one time slice. It carries the solve itself.
///
/// The slice lasts about `budget`. It may be longer if no other work is waiting, or if a single
/// step takes longer.
pub struct Quantum {
    pub session: SessionId,
    pub solve: Box<Solve>,
    pub input: QuantumInput,
    pub lane: Lane,
    pub budget: Duration,
    /// Shared count of the edits to `A` or `b` that are waiting at the session, so that the worker
    /// can end its time slice sooner.
    pub pending_edits: QueueLength,
    pub requested_at: Moment,
    /// Cancelled when the session ends, so that the worker can skip the remaining work.
    pub cancel: CancelToken,
}

/// The updates, finished setup, correction and queries that a worker processes at the start of a
/// time slice (quantum), before it steps the solver.
#[derive(Default)]
pub struct QuantumInput {
    /// The time at which the session requested this time slice (quantum) on a worker.
    pub now: Moment,
    /// Updates to `A` or `b` that the worker applies in order, at the start of its time slice.
    pub updates: Vec<SourcedUpdate>,
    pub agents: AgentRules,
    /// Client requests for entries of `x`, row checks or a copy of `A`, to run after the updates,
    /// the setup and the correction.
    pub queries: Vec<Query>,
    /// A finished background setup, such as a factorization, to be installed in the solver after
    /// the updates.
    pub setup: Option<FinishedSetup>,
    /// An action against drift, such as damping or a restart, to apply to the solver after any
    /// finished setup is installed.
    pub correction: Option<Correction>,
    pub recording: RecordOptions,
}

/// What a worker needs to apply agents' reports and to list the agents.
#[derive(Debug, Clone, Copy)]
pub struct AgentRules {
    pub voting: VotingRules,
    pub max_agents: usize,
    /// The time at which the reports count as received.
    pub now: Timestamp,
    /// The same moment by the node's clock, with which the timestamps of updates are compared.
    pub node_time: Timestamp,
}

impl Default for AgentRules {
    fn default() -> Self {
        Self {
            voting: VotingRules::default(),
            max_agents: DEFAULT_MAX_AGENTS,
            now: Timestamp::default(),
            node_time: Timestamp::default(),
        }
    }
}

/// What happened to one update to `A` or `b`: it was applied, was a duplicate, was rejected for a
/// given reason, or its outcome is unknown.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum UpdateVerdict {
    /// The update was applied and produced this version.
    Accepted {
        system_version: SystemVersion,
        /// The number of its values that were skipped, because there are newer ones.
        #[serde(default, skip_serializing_if = "is_default")]
        superseded: usize,
    },
    /// The update had already been applied, as this version.
    Duplicate { system_version: SystemVersion },
    /// The update is invalid and was not applied.
    Rejected(Vec<UpdateError>),
    /// Not applied: a label, edge or output in the update does not fit the system.
    Network(Box<NetworkError>),
    /// Not applied: a different update with the same idempotency key produced this version.
    KeyConflict { system_version: SystemVersion },
    /// Not applied: the update's sequence number or timestamp is at or below this watermark, up to
    /// which the sender's keys have expired and duplicates can no longer be detected.
    TooOld(Watermark),
    /// Not applied: the idempotency table is full, so a retry could be applied twice.
    TooManyIds,
    /// Not applied: an agent's report was rejected, or the update edits entries that agents report.
    Report(ReportError),
    /// Not applied: the session cannot solve the system of a replacement.
    Replacement(ReplacementError),
    /// Not applied: the system would outgrow a quota of its tenant.
    OverQuota(QuotaError),
    /// The update was forwarded to another node and the reply was lost. It may have been applied.
    OutcomeUnknown,
    /// Not applied: the session is owned by the given node, and the update may not be forwarded.
    OwnedElsewhere(SessionId, NodeAddress),
    /// Not applied: the node has no memory for what the update adds to the session.
    OutOfMemory(Overload),
}

impl UpdateVerdict {
    /// Returns the limit on memory that has rejected the update, if one has.
    pub(crate) fn memory_overload(&self) -> Option<Overload> {
        match self {
            Self::OutOfMemory(overload) => Some(*overload),
            Self::OverQuota(error) if error.kind == QuotaKind::Memory => {
                Some(Overload::Quota(*error))
            }
            _ => None,
        }
    }
}

/// Which data a worker must return from a time slice for the store: the accepted updates, a
/// checkpoint, or both.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecordOptions {
    /// Whether the worker returns a record of each update that it applies, to be persisted or
    /// certified.
    pub updates: bool,
    /// Whether the worker copies the system and `x` for the store after it has applied the updates.
    pub checkpoint: bool,
}

/// The result of a background setup, such as a factorization, and its duration, ready to be
/// installed in the solver.
#[derive(Debug)]
pub struct FinishedSetup {
    /// What the background setup built, such as a factorization, or the failure if its worker
    /// panicked.
    pub result: Result<Box<SetupResult>, WorkerFailure>,
    pub elapsed: Duration,
}

/// A worker panic, in which the solve or setup was lost.
pub type WorkerFailure = weir_runtime::panics::Panic;
