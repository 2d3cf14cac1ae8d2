//! The input of a quantum, which is one time slice of a solve on a worker, and the verdicts on its
//! updates.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_solver::advanced::{Correction, SetupResult, UpdateError};
use weir_solver::{CancelToken, Update};

use crate::ids::{SessionId, SystemVersion, UpdateSource};
use crate::policy::cost_merge::CostAggregation;
use crate::policy::idempotency::Watermark;
use crate::policy::reports::{CostReport, ReportError};
use crate::policy::scheduling::{Lane, QueueLength};
use crate::protocol::costs::Propagation;
use crate::runtime::moment::Moment;
use crate::runtime::storage::NodeAddress;
use crate::session::query::Query;
use crate::session::solve::Solve;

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
    /// Gauge of the edits that are pending at the session while the quantum runs.
    pub pending_edits: QueueLength,
    pub requested_at: Moment,
    /// Cancelled when the session ends, so that the worker can skip the remaining work.
    pub cancel: CancelToken,
}

/// The work that a quantum does before it steps the solver.
#[derive(Default)]
pub struct QuantumInput {
    /// The time at which the quantum was requested.
    pub now: Moment,
    /// Updates to apply first, in order.
    pub updates: Vec<SourcedUpdate>,
    /// The rule for merging the agent reports among `updates`.
    pub aggregation: CostAggregation,
    /// Queries to run after the updates, the setup and the correction.
    pub queries: Vec<Query>,
    /// A finished background setup, to be installed after the updates.
    pub setup: Option<FinishedSetup>,
    /// A correction to apply after the setup is installed.
    pub correction: Option<Correction>,
    pub recording: RecordOptions,
}

/// An update or an agent's report, with its sender and idempotency key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SourcedUpdate {
    pub update: Update,
    /// An agent's report. If present, it replaces `update` and `source`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<Box<CostReport>>,
    /// The sender and idempotency key. Without them, a retry cannot be distinguished from a new
    /// update.
    pub source: Option<UpdateSource>,
    #[serde(skip)]
    pub propagation: Propagation,
}

impl SourcedUpdate {
    /// Creates an update that may be forwarded to the session's owner.
    pub fn new(update: Update, source: Option<UpdateSource>) -> Self {
        Self { update, report: None, source, propagation: Propagation::ToOwner }
    }

    /// Wraps an agent's report, which may be forwarded to the session's owner.
    pub fn from_report(report: CostReport) -> Self {
        Self { report: Some(Box::new(report)), ..Self::new(Update::default(), None) }
    }

    /// Returns the number of edits in the update or report.
    pub fn edits(&self) -> usize {
        self.update.len() + self.report.as_ref().map_or(0, |report| report.costs.len())
    }
}

/// The outcome of one update.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum UpdateVerdict {
    /// The update was applied and produced this version.
    Accepted { system_version: SystemVersion },
    /// The update had already been applied, as this version.
    Duplicate { system_version: SystemVersion },
    /// The update is invalid and was not applied.
    Rejected(Vec<UpdateError>),
    /// Not applied: a different update with the same idempotency key produced this version.
    KeyConflict { system_version: SystemVersion },
    /// Not applied: the update's sequence number or timestamp is at or below this watermark, up to
    /// which the sender's keys have expired and duplicates can no longer be detected.
    TooOld(Watermark),
    /// Not applied: the idempotency table is full, so a retry could be applied twice.
    TooManyIds,
    /// Not applied: an agent's report was rejected, or the update edits entries that agents report.
    Report(ReportError),
    /// The update was forwarded to another node and the reply was lost. It may have been applied.
    OutcomeUnknown,
    /// Not applied: the session is owned by the given node, and the update may not be forwarded.
    OwnedElsewhere(SessionId, NodeAddress),
}

/// The records that a quantum must produce for the store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecordOptions {
    /// Whether to record the accepted updates.
    pub updates: bool,
    /// Whether to take a checkpoint after the updates.
    pub checkpoint: bool,
}

/// The result of a background setup, ready to be installed.
#[derive(Debug)]
pub struct FinishedSetup {
    /// The setup, or the failure if its worker panicked.
    pub result: Result<Box<SetupResult>, WorkerFailure>,
    pub elapsed: Duration,
}

/// A worker panic, in which the solve or setup was lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerFailure {
    pub message: String,
}
