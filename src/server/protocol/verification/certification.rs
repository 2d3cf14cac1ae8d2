//! Certificate requests, and the responses that report how the validators voted.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::ids::SystemVersion;

use crate::verification::certificate::{Certificate, Vote};

/// Default time that a certificate request waits for the system to be solved and for the validators
/// to vote on the solution.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const MAX_TIMEOUT: Duration = Duration::from_secs(300);

/// A client's request for a validator-signed certificate of a session's solution: how recent it
/// must be, whether to include `x`, and how long to wait.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRequest {
    pub freshness: Freshness,
    pub include_solution: bool,
    /// Maximum time to wait for a solved state and for the validators' votes.
    pub timeout: Duration,
}

/// How recent a solution's certificate must be to satisfy a client: at least a given system
/// version, or newly signed with the client's nonce.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Freshness {
    /// The latest certificate, once it covers this system version or a later one. `None` means the
    /// current version.
    AtLeast(Option<SystemVersion>),
    /// Requires the validators to sign a new certificate that includes this client-chosen nonce, so
    /// that an old one cannot be replayed.
    Fresh(String),
}

/// The result of the validators' vote on a session's solution: each validator's response, and the
/// certificate if a quorum confirmed the solution.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Certification {
    /// Whether a quorum of validators confirmed that the solution meets its stated residual bounds.
    pub certified: bool,
    /// Number of validators that confirmed the solution's residual bounds with their signature.
    pub signed: usize,
    /// Number of confirmations required for a certificate.
    pub quorum: usize,
    /// How each validator responded to the request to confirm the solution, in the order of the
    /// validator list.
    pub validators: Vec<ValidatorReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<Certificate>,
}

/// How one validator responded when asked to confirm a solution, and whether it first had to be
/// sent the whole system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ValidatorReport {
    pub validator: String,
    pub outcome: ValidatorOutcome,
    /// Whether the whole system had to be sent to the validator because its replica of the system
    /// was missing or did not match.
    pub replica_fetched: bool,
}

/// A validator's response when asked to confirm a solution's residual bounds: it confirmed or
/// refuted them, or gave no valid vote for the stated reason. See "Certificates" in the manual for
/// the meaning of each value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ValidatorOutcome {
    Confirmed,
    Refuted,
    TimedOut,
    Unreachable,
    Invalid,
    ReplicaMismatch,
    Superseded,
    OutOfMemory,
    LedgerFailed,
}

/// The result of the validators' vote on one version of a session's system, and the latest
/// certified version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SwarmConsensus {
    /// Number of validators that confirmed or refuted the solution of the frame's `system_version`;
    /// `null` unless a vote on that version is over.
    pub participating_nodes: Option<u32>,
    /// Fraction of all validators that confirmed the solution of the frame's `system_version`;
    /// `null` unless a vote on that version is over.
    pub agreement_level: Option<f64>,
    /// System version of the latest certificate, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certified_version: Option<SystemVersion>,
}

/// The name and public key of a validator (a server that checks and signs solutions), and its
/// address if the responding server knows it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ValidatorStatus {
    pub name: String,
    pub public_key: String,
    /// Address of the server that has proved possession of the validator's key. Absent if none is
    /// known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

/// Evidence against a validator: signed votes that contradict each other.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct Contradiction {
    pub validator: String,
    /// The validator's vote, followed by the conflicting votes: another of its own, those of a
    /// quorum, or the responding server's. Empty unless the caller may read the sessions of all
    /// tenants.
    pub votes: Vec<Vote>,
}

impl Certification {
    /// Lists the validators that did not confirm the solution, each with its reason.
    pub fn describe_unconfirmed(&self) -> String {
        let unconfirmed =
            self.validators.iter().filter(|report| report.outcome != ValidatorOutcome::Confirmed);
        Vec::from_iter(
            unconfirmed
                .map(|report| format!("{} {}", report.validator, report.outcome.description())),
        )
        .join("; ")
    }

    /// Returns the fraction of all validators that confirmed the solution.
    pub fn agreement(&self) -> f64 {
        self.signed as f64 / self.validators.len() as f64
    }

    /// Returns the number of validators that confirmed or refuted the solution.
    pub fn participants(&self) -> usize {
        let refuted =
            self.validators.iter().filter(|report| report.outcome == ValidatorOutcome::Refuted);
        self.signed + refuted.count()
    }

    /// Returns `true` if the quorum was missed only because validators had already signed a later
    /// system version, or a different system for the same version.
    pub fn is_superseded(&self) -> bool {
        let superseded = self
            .validators
            .iter()
            .filter(|report| report.outcome == ValidatorOutcome::Superseded)
            .count();
        !self.certified && self.signed + superseded >= self.quorum
    }
}

impl ValidatorOutcome {
    /// Returns a phrase that describes a validator's response in a vote and follows its name in a
    /// message, such as "timed out".
    pub fn description(self) -> &'static str {
        match self {
            Self::Confirmed => "signed",
            Self::Refuted => "found a larger residual",
            Self::TimedOut => "timed out",
            Self::Unreachable => "is unreachable or has a different validator list",
            Self::Invalid => "returned an invalid vote",
            Self::ReplicaMismatch => "has a missing or mismatched replica",
            Self::Superseded => {
                "already signed a later version, or a different system for this version"
            }
            Self::OutOfMemory => "has insufficient memory for a replica",
            Self::LedgerFailed => "could not write to its ledger",
        }
    }
}
