//! Queries on a session's state, and their results.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_solver::CsrMatrix;
use weir_solver::advanced::entries::EntryResult;

use crate::ids::SystemVersion;
use crate::layout::picture::Picture;
use crate::policy::verification::{Claim, Verdict};
use crate::protocol::entries::EntriesOptions;

/// A request to a session for selected entries of `x`, a check of sampled rows, or a copy of `A`.
#[derive(Debug, Clone, PartialEq)]
pub enum Query {
    Entries(EntriesQuery),
    Probes(RowSample),
    /// Requests a copy of the session's current matrix `A`.
    Matrix,
}

/// A request for selected entries of the solution, with the required accuracy and a work limit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EntriesQuery {
    pub entries: Vec<usize>,
    pub options: EntriesOptions,
}

/// The rows of `A x = b` whose residuals are recomputed to verify a solution: lists of sampled
/// rows, or all rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowSample {
    /// The sampled rows to verify the solution against, as one list of distinct row indices per
    /// sample (probe).
    Probes(Vec<Vec<u32>>),
    All,
}

/// A session's reply to a [`Query`], in the matching variant: entries of `x`, the result of a row
/// check, or a copy of `A`.
#[derive(Debug, Clone, PartialEq)]
pub enum QueryResult {
    Entries(EntriesResult),
    Probes(ProbeResult),
    Matrix(MatrixSnapshot),
}

/// Selected entries of a live session's solution, all for one system version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EntriesResult {
    pub system_version: SystemVersion,
    pub unknowns: usize,
    pub nonzeros: usize,
    /// Whether the session's current `x` meets its tolerance.
    pub converged: bool,
    /// The requested entries of `x` in request order, each with its computation time.
    pub entries: Vec<(EntryResult, Duration)>,
    pub touched_entries: u64,
    pub elapsed: Duration,
}

/// A copy of `A` at one system version.
#[derive(Debug, Clone, PartialEq)]
pub struct MatrixSnapshot {
    pub system_version: SystemVersion,
    pub matrix: CsrMatrix,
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

/// The layout for drawing a session's `x`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SessionPicture {
    pub system_version: SystemVersion,
    pub unknowns: usize,
    /// The layout for drawing `x` as an image; `None` if the structure of the matrix gives no
    /// useful layout.
    pub picture: Option<Picture>,
}
