//! The results that a quantum returns to its session.

use std::time::Duration;

use weir_protocol::history::Provenance;
use weir_protocol::storage::record::{Checkpoint, UpdateRecord};
use weir_protocol::stream::frame::{AgentChanged, Estimates, SystemReplaced, XPartial};
use weir_solver::advanced::{
    Correction, CorrectionReport, MethodSwitch, Outcome, Settlement, UpdateStats, WorkStats,
};
use weir_solver::{Error, ErrorBound, MethodName, PreconditionerName};

use crate::query::{ProbeResult, QueryReply};
use crate::solve::{SourcedUpdate, UpdateVerdict};

/// The iteration and residual norm of the last published state.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct LastPublished {
    pub iteration: u64,
    pub residual_norm: f64,
}

/// A solver event to publish to subscribers: a finished setup, a new iterate, a method switch, a
/// verification, a correction, or an unsolvable system.
#[derive(Debug, Clone, PartialEq)]
pub enum Report {
    Prepared {
        method: MethodName,
        preconditioner: PreconditionerName,
        description: String,
        elapsed: Duration,
    },
    State(StateReport),
    Estimates(Estimates),
    Agent(AgentChanged),
    /// The system was replaced. Later states have the new size.
    Replaced(SystemReplaced),
    Switched {
        switch: MethodSwitch,
        preconditioner: PreconditionerName,
        iteration: u64,
    },
    /// The result of checking the final `x` against every row of `A x = b`.
    Verified(ProbeResult),
    /// A correction was applied after drift or memory corruption.
    Corrected {
        correction: Correction,
        corrected: CorrectionReport,
        iteration: u64,
    },
    /// The current system cannot be solved without another update.
    Stuck(Error),
}

/// An iterate with its residual.
#[derive(Debug, Clone, PartialEq)]
pub struct StateReport {
    pub iteration: u64,
    /// The measured `‖b − A x‖₂`, or an upper bound on it if `residual_is_bound`.
    pub residual_norm: f64,
    pub residual_is_bound: bool,
    pub changes: XPartial,
    /// Mean time per iteration since the last published state.
    pub iteration_time: Duration,
    /// Floating-point operations since the session was opened or last restored.
    pub flops: u64,
    /// The error bound, work statistics and latest solved version, which only a live session (one
    /// that accepts updates) reports.
    pub live: Option<LiveReport>,
}

/// The accuracy of a live session's state, and the work done since the previous state.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LiveReport {
    pub work_stats: WorkStats,
    pub error_bound: ErrorBound,
    pub is_settled: bool,
    /// The latest system version that this `x` is known to solve, with the residual norm and
    /// threshold that showed it.
    pub settlement: Option<Settlement>,
}

/// What a worker returns after running a solver for one time slice: the verdicts on updates, query
/// results, records to persist and events to publish.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct QuantumReport {
    /// Whether each update given to the worker was applied, a duplicate or rejected, in order.
    pub verdicts: Vec<UpdateVerdict>,
    /// The updates after those, which must wait until the current version has been checked.
    pub postponed: Vec<SourcedUpdate>,
    pub accepted: UpdateStats,
    /// Number of the accepted updates that are agents' reports with values.
    pub agent_reports: u64,
    /// Records of the updates that the worker applied in this time slice, to be persisted or
    /// certified. Empty unless requested.
    pub updates: Vec<UpdateRecord>,
    /// That of a replacement, if the session has a history.
    pub replaced_by: Option<Provenance>,
    /// The positions that have gained or lost their node.
    pub nodes: Vec<u32>,
    /// Whether new nodes have increased n. The store and the validators then get a checkpoint instead of
    /// `updates`.
    pub has_grown: bool,
    /// A copy of the system and `x` for the store, taken after this time slice's updates, if
    /// requested.
    pub checkpoint: Option<Box<Checkpoint>>,
    /// The entries of `x`, row check or copy of `A` for each query given to the worker, in order.
    pub query_results: Vec<QueryReply>,
    pub reports: Vec<Report>,
    /// The outcome, if the solve ended. A live session reports one when it first meets its
    /// tolerance, and then continues.
    pub outcome: Option<Outcome>,
    /// Largest relative gap between the residual that the solver maintains incrementally and the
    /// recomputed `b − A x`.
    pub residual_gap: f64,
    pub elapsed: Duration,
}

impl QuantumReport {
    /// Returns whether the quantum replaced the system.
    pub(crate) fn is_replaced(&self) -> bool {
        self.reports.iter().any(|report| matches!(report, Report::Replaced(_)))
    }
}
