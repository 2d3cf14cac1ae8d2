//! The verification state in a session's status.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::ids::SystemVersion;
use weir_policy::verification::RowFaults;

use crate::values::timestamp::Timestamp;

/// The checks, drift and corrections of a session since it was opened or last restored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VerificationStatus {
    /// Whether the session checks itself. A client can request a check in any case.
    pub enabled: bool,
    /// Number of automatic and requested checks. One that was extended to all rows counts twice.
    pub checks: u64,
    /// Number of checks that found a faulty row.
    pub failed_checks: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_check: Option<CheckSummary>,
    /// Number of times that the residual was rising, or did not match the true one, or a check
    /// found faulty rows while the session was running.
    pub drift_detections: u64,
    /// Number of `correction` frames.
    pub corrections: u64,
    /// The system version of the latest certificate, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certified_version: Option<SystemVersion>,
}

/// The outcome of one check of `x` against recomputed rows of `b − A x`.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CheckSummary {
    pub timestamp: Timestamp,
    /// The version of the system that was checked.
    pub checked_version: SystemVersion,
    /// Whether `x` was reported to meet the tolerance, and the checked rows did not contradict that.
    pub verified: bool,
    /// The fraction of the checked rows that were fault-free and within tolerance.
    #[schemars(range(min = 0, max = 1))]
    pub verification_score: f64,
    /// Number of distinct rows that were checked.
    pub rows_probed: usize,
    pub faults: RowFaults,
}
