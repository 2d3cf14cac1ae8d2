//! What a client may want of the validators, and what it is told of their votes.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::SystemVersion;
use crate::protocol::certificate::{Certificate, Vote};

/// How long witnesses are waited for, unless the client says otherwise.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
pub const MAX_TIMEOUT: Duration = Duration::from_secs(300);

/// A request for a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateRequest {
    pub freshness: Freshness,
    pub include_solution: bool,
    /// How long the answer may wait, for a solved state and for the witnesses.
    pub timeout: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Freshness {
    /// The latest one, as soon as it is of this version or a later one. None stands for the present version.
    AtLeast(Option<SystemVersion>),
    /// A new one with this nonce.
    Fresh(String),
}

/// What the validators have made of one statement.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Certification {
    /// Whether a quorum has signed.
    pub certified: bool,
    /// Validators that have confirmed the statement.
    pub signed: usize,
    /// How many it takes.
    pub quorum: usize,
    /// One for each validator, in the order of their list.
    pub validators: Vec<ValidatorReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<Certificate>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ValidatorReport {
    pub validator: String,
    pub outcome: ValidatorOutcome,
    /// Whether it was sent the whole system for this, because its copy was missing or differed.
    pub replica_fetched: bool,
}

/// What a witness has said. The guide explains each, under "Certificates".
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

/// What the validators have made of the last state that they were asked about.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SwarmConsensus {
    /// Validators that have confirmed or refuted it.
    pub participating_nodes: u32,
    /// The part of all validators that have confirmed it.
    pub agreement_level: f64,
    /// The version of the latest certificate, once there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certified_version: Option<SystemVersion>,
}

/// A validator, as the server that was asked knows it.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct ValidatorStatus {
    pub name: String,
    pub public_key: String,
    /// The server that has proven to hold its key; absent while none is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
}

/// Signed statements that cannot all be true.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
pub struct Contradiction {
    pub validator: String,
    /// Its vote, then those against it: another of its own, those of a quorum, or that of the server that was asked.
    /// Empty for a caller who may not read the sessions of all tenants.
    pub votes: Vec<Vote>,
}

impl Certification {
    /// Whether the quorum is missed only because witnesses have signed something else for this version or a later one.
    pub fn is_superseded(&self) -> bool {
        let superseded =
            self.validators.iter().filter(|it| it.outcome == ValidatorOutcome::Superseded).count();
        !self.certified && self.signed + superseded >= self.quorum
    }
}

impl ValidatorOutcome {
    /// For people: what follows the name of the validator.
    pub fn description(self) -> &'static str {
        match self {
            Self::Confirmed => "has signed",
            Self::Refuted => "has found a larger residual",
            Self::TimedOut => "has not answered",
            Self::Unreachable => "cannot be reached, or has another list of validators",
            Self::Invalid => "has given no valid vote",
            Self::ReplicaMismatch => "has lost its copy, or holds another system",
            Self::Superseded => "has signed a later version, or another system for this one",
            Self::OutOfMemory => "has no room for the system",
            Self::LedgerFailed => "cannot write down what it signs",
        }
    }
}
