//! Queries on a session's state, and their results.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use weir_solver::advanced::Claim;
use weir_solver::advanced::entries::EntryResult;
use weir_solver::{NetworkError, OutputSelection, OutputValue};

use crate::ids::SystemVersion;
use crate::layout::picture::Picture;
use crate::policy::verification::Verdict;
use crate::protocol::entries::EntriesOptions;
use crate::protocol::json::is_default;
use crate::protocol::problem::ProblemKind;
use crate::protocol::record::{Checkpoint, SessionRecord};
use crate::protocol::system::SystemSnapshot;
use crate::runtime::measurement::VerificationOutcome;

/// A request to a session for selected entries of `x`, a check of sampled rows, or its system.
#[derive(Debug, Clone, PartialEq)]
pub enum Query {
    Entries(EntriesQuery),
    Probes(RowSample),
    Outputs(OutputSelection),
    /// Requests a copy of the session's current `A` and `b`.
    System,
    /// Requests a copy of everything that a live session persists.
    Export,
}

impl Query {
    /// Returns whether every index in the query is less than `unknowns`.
    pub fn is_in_range(&self, unknowns: usize) -> bool {
        match self {
            Self::Entries(request) => request.entries.iter().all(|entry| *entry < unknowns),
            Self::Probes(RowSample::Rows(rows)) => {
                rows.iter().all(|row| (*row as usize) < unknowns)
            }
            Self::Probes(RowSample::Random { .. } | RowSample::All)
            | Self::Outputs(_)
            | Self::Export
            | Self::System => true,
        }
    }
}

/// A request for selected entries of the solution, with the required accuracy and a work limit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EntriesQuery {
    pub entries: Vec<usize>,
    pub options: EntriesOptions,
}

/// The rows of `A x = b` whose residuals are recomputed to verify a solution: random samples,
/// given rows, or all rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowSample {
    /// `probes` samples of rows, drawn from `seed` when the query runs, because a replacement can
    /// change the number of rows until then.
    Random {
        probes: usize,
        seed: u64,
    },
    /// These distinct rows.
    Rows(Vec<u32>),
    All,
}

/// A session's reply to a [`Query`], in the matching variant: entries of `x`, the result of a row
/// check, or a copy of the system.
#[derive(Debug, Clone, PartialEq)]
pub enum QueryResult {
    Entries(EntriesResult),
    Probes(ProbeResult),
    Outputs(Result<OutputsResult, NetworkQueryError>),
    System(Box<SystemSnapshot>),
    /// The worker's part of an export, which the session completes.
    Checkpoint(Box<Checkpoint>),
    Export(Box<SessionRecord>),
}

/// The values of outputs, all for one system version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct OutputsResult {
    pub system_version: SystemVersion,
    /// Whether `x` meets its tolerance at that version.
    pub converged: bool,
    pub values: Vec<OutputValue>,
}

/// Why a session could not look up labels or evaluate outputs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, thiserror::Error)]
pub enum NetworkQueryError {
    #[error("{0}")]
    Selection(Box<NetworkError>),
    /// The solver failed, for example because a factorization does not fit in memory.
    #[error("{detail}")]
    Solver { kind: ProblemKind, detail: String },
}

/// Selected entries of a live session's solution, all for one system version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EntriesResult {
    pub system_version: SystemVersion,
    pub unknowns: usize,
    pub nonzeros: usize,
    /// Whether the session's current `x` meets its tolerance.
    pub converged: bool,
    /// Whether the session may have missed updates of a feed. Set by the session.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missed_feed_updates: bool,
    /// The requested entries of `x` in request order, each with its computation time.
    pub entries: Vec<(EntryResult, Duration)>,
    /// Their labels, if the system has any.
    pub labels: Option<Vec<String>>,
    pub touched_entries: u64,
    pub elapsed: Duration,
}

/// The result of checking a session's `x` against sampled or all rows of `A x = b`, with the system
/// version and iteration that were checked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProbeResult {
    pub system_version: SystemVersion,
    pub iteration: u64,
    pub claim: Claim,
    pub verdict: Verdict,
    /// Whether faulty rows were found and the session will correct them.
    pub is_being_corrected: bool,
    pub elapsed: Duration,
}

impl ProbeResult {
    pub fn outcome(&self) -> VerificationOutcome {
        match self.verdict.faults.first_row {
            Some(_) => VerificationOutcome::Faulty,
            None if self.claim.is_settled => VerificationOutcome::Passed,
            None => VerificationOutcome::Unconverged,
        }
    }
}

/// The layout for drawing a session's `x`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SessionPicture {
    pub system_version: SystemVersion,
    pub unknowns: usize,
    /// The layout for drawing `x` as an image; `None` if the structure of the matrix gives no
    /// useful layout.
    pub picture: Option<Picture>,
}
