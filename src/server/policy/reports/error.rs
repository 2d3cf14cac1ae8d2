//! The reasons why a report or an update is rejected.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Maximum number of entries listed in one [`ReportError`], and of agents for each.
pub(super) const MAX_LISTED_ERRORS: usize = 8;

/// Why an agent's report of entries of `b`, or an update that edits such entries, was rejected. No
/// part of it was applied.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ReportError {
    Unchecked,
    UnknownAgent {
        agent: String,
    },
    BadSignature {
        is_signed: bool,
    },
    /// The session already has `limit` active agents.
    TooManyAgents {
        limit: usize,
    },
    /// The agent that is to be removed has never joined the session.
    NotMember {
        agent: String,
    },
    /// An administrator has removed the agent from the session.
    Removed {
        agent: String,
    },
    /// The agent's public key already has values in the session under another name.
    KeyInUse {
        other: String,
    },
    /// The report is not newer than the agent's latest one. Both timestamps are in microseconds.
    Outdated {
        latest: i64,
        found: i64,
    },
    ClockSkew(Duration),
    Confidence(f64),
    /// The agent's report has entries of `b` that are out of range, repeated or too large. Each is
    /// listed with its index in the report.
    Costs(Vec<(usize, CostError)>),
    /// An ordinary update was rejected because it edits these entries of `b`, whose values come
    /// from agents' reports.
    Reported(Vec<ReportedEntry>),
    /// An ordinary update was rejected because it sets or removes an input that `agents` report.
    ReportedInput {
        name: String,
        agents: Vec<String>,
    },
}

/// Why one value for `b` in an agent's report is invalid: its row is out of range or repeated, or
/// it is too large.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum CostError {
    OutOfRange { row: u32, order: usize },
    Duplicate { row: u32 },
    TooLarge { value: f64 },
}

/// An edit that targets an entry of `b` which agents report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedEntry {
    /// Index of the conflicting edit among the rejected update's edits of `b`.
    pub edit: usize,
    pub row: usize,
    pub agents: Vec<String>,
}
