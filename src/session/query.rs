//! Queries on a session's state, and their results.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_solver::CsrMatrix;
use weir_solver::advanced::entries::EntryResult;

use crate::ids::SystemVersion;
use crate::layout::picture::Picture;
use crate::policy::verification::{Claim, Verdict};
use crate::protocol::entries::EntriesOptions;

/// A query on a session's current state.
#[derive(Debug, Clone, PartialEq)]
pub enum Query {
    Entries(EntriesQuery),
    Probes(RowSample),
    /// A copy of `A`.
    Matrix,
}

/// A request for selected entries of the solution, with the required accuracy and a work limit.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EntriesQuery {
    pub entries: Vec<usize>,
    pub options: EntriesOptions,
}

/// The rows that a verification checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowSample {
    /// One list of distinct rows per probe.
    Probes(Vec<Vec<u32>>),
    All,
}

/// The result of a [`Query`], in the matching variant.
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
    /// The results in request order, each with its computation time.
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

/// The result of checking a sample of rows.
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
    /// `None` if the structure of the matrix gives no useful layout.
    pub picture: Option<Picture>,
}
