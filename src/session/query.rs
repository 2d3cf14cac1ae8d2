//! What may be asked of a state of a session, and the answers.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_solver::CsrMatrix;
use weir_solver::advanced::entries::EntryResult;

use crate::ids::SystemVersion;
use crate::layout::picture::Picture;
use crate::policy::verification::{Claim, Verdict};
use crate::protocol::entries::EntriesOptions;

/// What may be asked of a state.
#[derive(Debug, Clone, PartialEq)]
pub enum Query {
    Entries(EntriesQuery),
    Probes(RowSample),
    /// The whole of `A`.
    Matrix,
}

/// Which entries, how close, and how dear they may be.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EntriesQuery {
    pub entries: Vec<usize>,
    pub options: EntriesOptions,
}

/// Which rows are looked at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowSample {
    /// Distinct within each probe.
    Probes(Vec<Vec<u32>>),
    All,
}

/// The answer to a [`Query`] of its kind.
#[derive(Debug, Clone, PartialEq)]
pub enum QueryResult {
    Entries(EntriesResult),
    Probes(ProbeResult),
    Matrix(MatrixSnapshot),
}

/// Entries of one state of a live session.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EntriesResult {
    pub system_version: SystemVersion,
    pub unknowns: usize,
    pub nonzeros: usize,
    /// Whether the kept `x` meets the session's tolerance.
    pub converged: bool,
    /// In the order in which they were asked for, each with the time it took.
    pub entries: Vec<(EntryResult, Duration)>,
    pub touched_entries: u64,
    pub elapsed: Duration,
}

/// A copy of `A` as it is at one version.
#[derive(Debug, Clone, PartialEq)]
pub struct MatrixSnapshot {
    pub system_version: SystemVersion,
    pub matrix: CsrMatrix,
}

/// What a look at some rows of a state came to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProbeResult {
    pub system_version: SystemVersion,
    pub iteration: u64,
    pub claim: Claim,
    pub verdict: Verdict,
    /// Rows are not as they should be, and the session is going to mend that.
    pub is_being_corrected: bool,
    pub elapsed: Duration,
}

/// How `x` of a session may be drawn.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SessionPicture {
    pub system_version: SystemVersion,
    pub unknowns: usize,
    /// None where the structure of the matrix is not worth one.
    pub picture: Option<Picture>,
}
