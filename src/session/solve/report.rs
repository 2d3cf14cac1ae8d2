//! What a quantum tells its session.

use std::time::Duration;

use weir_solver::advanced::{
    ChangedEntries, Correction, CorrectionReport, MethodSwitch, Outcome, Settlement, UpdateStats,
    WorkStats,
};
use weir_solver::{Error, ErrorBound, MethodName, PreconditionerName};

use crate::protocol::record::{Checkpoint, UpdateRecord};
use crate::session::query::{ProbeResult, QueryResult};
use crate::session::solve::UpdateVerdict;

/// The last state that was announced.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct LastPublished {
    pub iteration: u64,
    pub residual_norm: f64,
}

/// Something worth announcing that happened in a quantum.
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
    /// The state that the solve came to was looked at in full.
    Verified(ProbeResult),
    /// The solve had gone astray, or its memory was altered, and was brought back.
    Corrected {
        correction: Correction,
        corrected: CorrectionReport,
        iteration: u64,
    },
    /// Nothing settles the changed system before its next change.
    Stuck(Error),
}

/// A state of the iteration with the residual measured for it.
#[derive(Debug, Clone, PartialEq)]
pub struct StateReport {
    pub iteration: u64,
    /// `‖b − A x‖₂`, true.
    pub residual_norm: f64,
    pub changes: ChangedEntries,
    /// Mean over the iterations since the last announced state.
    pub iteration_time: Duration,
    /// Operations since the session opened.
    pub flops: u64,
    /// What a live session says beside it.
    pub live: Option<LiveReport>,
}

/// What was worked in since the last state of a live session, and what is known of this one.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct LiveReport {
    pub work_stats: WorkStats,
    pub error_bound: ErrorBound,
    pub is_settled: bool,
    /// The latest version that the state is known to solve.
    pub settlement: Option<Settlement>,
}

/// What a quantum did.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct QuantumReport {
    /// What became of the changes that it was given, in their order.
    pub verdicts: Vec<UpdateVerdict>,
    pub accepted: UpdateStats,
    /// Those that were accepted, where they were to be written down.
    pub updates: Vec<UpdateRecord>,
    /// The system after them, where that was asked for.
    pub checkpoint: Option<Box<Checkpoint>>,
    /// To the questions that it was given, in their order.
    pub query_results: Vec<QueryResult>,
    pub reports: Vec<Report>,
    /// How the solve ended. One that stays ends with the first state that meets its tolerance, and
    /// goes on.
    pub outcome: Option<Outcome>,
    /// How far the residual kept was off at most, in parts of what it should be.
    pub residual_gap: f64,
    pub elapsed: Duration,
}
