//! The nodes in a session's status.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::ids::SystemVersion;

use crate::values::timestamp::Timestamp;
use crate::verification::certification::ValidatorOutcome;

/// A node that serves a session. The holder of a signed link gets no addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "role", rename_all = "snake_case")]
pub enum SessionNode {
    /// The node that applies the session's updates and solves its system.
    Owner {
        /// Present only in a cluster.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<String>,
        /// Present only in a cluster.
        #[serde(skip_serializing_if = "Option::is_none")]
        address: Option<String>,
    },
    /// A validator that is sent the session's updates, and is asked to vote on its solutions.
    Validator {
        name: String,
        /// Absent unless the owner knows a member of the cluster that holds the validator's key.
        #[serde(skip_serializing_if = "Option::is_none")]
        address: Option<String>,
        /// Absent until the first routine vote is over.
        #[serde(skip_serializing_if = "Option::is_none")]
        last_vote: Option<LastVote>,
    },
}

/// The change of a session's owner, after the previous one has failed or released it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SessionTakeover {
    /// The name of the previous owner. Absent if that has released the session, as in a shutdown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    pub timestamp: Timestamp,
}

/// How a validator responded in the latest routine vote that is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LastVote {
    pub system_version: SystemVersion,
    pub outcome: ValidatorOutcome,
}
