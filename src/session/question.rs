//! What may be asked of a state of a session, and the answers.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use weir_solver::CsrMatrix;
use weir_solver::advanced::entries::EntryAnswer;

use crate::ids::SystemVersion;
use crate::layout::picture::Picture;
use crate::policy::verification::{Claim, Verdict};
use crate::protocol::entries::EntriesOptions;

/// What may be asked of a state.
#[derive(Debug, Clone, PartialEq)]
pub enum Question {
    Entries(EntriesQuestion),
    Probes(Sample),
    /// The whole of `A`.
    Matrix,
}

/// Which entries, how close, and how dear they may be.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EntriesQuestion {
    pub entries: Vec<usize>,
    pub options: EntriesOptions,
}

/// Which rows are looked at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Sample {
    /// Distinct within each probe.
    Probes(Vec<Vec<u32>>),
    All,
}

/// The answer to a [`Question`] of its kind.
#[derive(Debug, Clone, PartialEq)]
pub enum Answer {
    Entries(EntriesState),
    Probes(ProbedState),
    Matrix(MatrixState),
}

/// Entries of one state of a live session.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EntriesState {
    pub system_version: SystemVersion,
    pub unknowns: usize,
    pub nonzeros: usize,
    /// Whether the kept `x` meets the session's tolerance.
    pub converged: bool,
    /// In the order in which they were asked for, each with the time it took.
    pub entries: Vec<(EntryAnswer, Duration)>,
    pub touched_entries: u64,
    pub took: Duration,
}

/// A copy of `A` as it is at one version.
#[derive(Debug, Clone, PartialEq)]
pub struct MatrixState {
    pub system_version: SystemVersion,
    pub matrix: CsrMatrix,
}

/// What a look at some rows of a state came to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProbedState {
    pub system_version: SystemVersion,
    pub iteration: u64,
    pub claim: Claim,
    pub verdict: Verdict,
    /// Rows are not as they should be, and the session is going to mend that.
    pub is_being_corrected: bool,
    pub took: Duration,
}

/// How `x` of a session may be drawn.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SessionPicture {
    pub system_version: SystemVersion,
    pub unknowns: usize,
    /// None where the structure of the matrix is not worth one.
    pub picture: Option<Picture>,
}
