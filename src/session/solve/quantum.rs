//! What a solve is given to do for a while, and what becomes of changes there.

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

/// Work on a solve for about `budget`, or one step if that is longer. The solve travels; nothing of it stays behind.
pub struct Quantum {
    pub session: SessionId,
    pub solve: Box<Solve>,
    pub input: QuantumInput,
    pub lane: Lane,
    pub budget: Duration,
    /// Edits that wait for the session meanwhile.
    pub pending_edits: QueueLength,
    pub requested_at: Moment,
    /// Set by the session when it has ended: what was not begun yet need not be.
    pub cancel: CancelToken,
}

/// What a quantum is to do before the solve goes on.
#[derive(Default)]
pub struct QuantumInput {
    /// When it was asked for.
    pub now: Moment,
    /// To be worked into the system first, in this order.
    pub updates: Vec<SourcedUpdate>,
    /// How reports among them are merged.
    pub aggregation: CostAggregation,
    /// To be answered then.
    pub queries: Vec<Query>,
    /// A set-up that is back, to be taken over after the changes.
    pub setup: Option<FinishedSetup>,
    /// To be made after that.
    pub correction: Option<Correction>,
    pub recording: RecordOptions,
}

/// A change of costs and who sent it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SourcedUpdate {
    pub update: Update,
    /// A report stands in the place of `delta` and `source`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<Box<CostReport>>,
    /// Without one nothing tells a repetition from a second change.
    pub source: Option<UpdateSource>,
    #[serde(skip)]
    pub propagation: Propagation,
}

impl SourcedUpdate {
    /// One that may travel to the node of its session.
    pub fn new(update: Update, source: Option<UpdateSource>) -> Self {
        Self { update, report: None, source, propagation: Propagation::ToOwner }
    }

    /// The same for a report.
    pub fn from_report(report: CostReport) -> Self {
        Self { report: Some(Box::new(report)), ..Self::new(Update::default(), None) }
    }

    /// How many values it names.
    pub fn edits(&self) -> usize {
        self.update.len() + self.report.as_ref().map_or(0, |report| report.costs.len())
    }
}

/// What became of one change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum UpdateVerdict {
    /// It counts from this version on.
    Accepted { system_version: SystemVersion },
    /// It was accepted before, and has counted since this version.
    Duplicate { system_version: SystemVersion },
    /// Nothing of it was applied.
    Rejected(Vec<UpdateError>),
    /// Another update of its name has counted since this version. Nothing of it was applied.
    KeyConflict { system_version: SystemVersion },
    /// It is not later than this, up to which the session no longer knows what it has accepted. Nothing of it
    /// was applied.
    TooOld(Watermark),
    /// Its id could not be remembered, so that it might count twice. Nothing of it was applied.
    TooManyIds,
    /// It is a report that does not count, or it edits what agents report. Nothing of it was applied.
    Report(ReportError),
    /// It was passed on to another node, whose answer was lost. It may have counted.
    OutcomeUnknown,
    /// It may not travel, and its session is at this node. Nothing of it was applied.
    OwnedElsewhere(SessionId, NodeAddress),
}

/// What a quantum is to write down so that it can be kept.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecordOptions {
    /// The updates that it accepts.
    pub updates: bool,
    /// The system after them.
    pub checkpoint: bool,
}

/// A set-up on its way home.
#[derive(Debug)]
pub struct FinishedSetup {
    /// The job is lost where its worker panicked.
    pub result: Result<Box<SetupResult>, WorkerFailure>,
    pub elapsed: Duration,
}

/// A worker panicked; the solve is lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerFailure {
    pub message: String,
}
