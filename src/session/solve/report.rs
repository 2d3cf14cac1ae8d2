//! The results that a quantum returns to its session.

use std::time::Duration;

use weir_solver::advanced::{
    ChangedEntries, Correction, CorrectionReport, MethodSwitch, Outcome, Settlement, UpdateStats,
    WorkStats,
};
use weir_solver::{Error, ErrorBound, MethodName, PreconditionerName};

use crate::protocol::record::{Checkpoint, UpdateRecord};
use crate::session::query::{ProbeResult, QueryResult};
use crate::session::solve::UpdateVerdict;

/// The iteration and residual norm of the last published state.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct LastPublished {
    pub iteration: u64,
    pub residual_norm: f64,
}

/// An event during a quantum that is published to subscribers.
#[derive(Debug, Clone, PartialEq)]
pub enum Report {
    Prepared {
        method: MethodName,
        preconditioner: PreconditionerName,
        description: String,
        elapsed: Duration,
    },
    State(StateReport),
    Switched {
        switch: MethodSwitch,
        preconditioner: PreconditionerName,
        iteration: u64,
    },
    /// Every row of the final state was verified.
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

/// An iterate with its measured residual.
#[derive(Debug, Clone, PartialEq)]
pub struct StateReport {
    pub iteration: u64,
    /// The true residual norm `‖b − A x‖₂`.
    pub residual_norm: f64,
    pub changes: ChangedEntries,
    /// Mean time per iteration since the last published state.
    pub iteration_time: Duration,
    /// Floating-point operations since the session was opened or last restored.
    pub flops: u64,
    /// Additional fields for a live session.
    pub live: Option<LiveReport>,
}

/// The accuracy of a live session's state, and the work done since the previous state.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LiveReport {
    pub work_stats: WorkStats,
    pub error_bound: ErrorBound,
    pub is_settled: bool,
    /// The latest version that the state is known to solve.
    pub settlement: Option<Settlement>,
}

/// The result of one quantum.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct QuantumReport {
    /// One verdict per input update, in order.
    pub verdicts: Vec<UpdateVerdict>,
    pub accepted: UpdateStats,
    /// Records of the accepted updates, if requested.
    pub updates: Vec<UpdateRecord>,
    /// A checkpoint taken after the updates, if requested.
    pub checkpoint: Option<Box<Checkpoint>>,
    /// One result per input query, in order.
    pub query_results: Vec<QueryResult>,
    pub reports: Vec<Report>,
    /// The outcome, if the solve ended. A live session reports one when it first meets its
    /// tolerance, and then continues.
    pub outcome: Option<Outcome>,
    /// Largest relative gap between the tracked and the measured residual.
    pub residual_gap: f64,
    pub elapsed: Duration,
}
