//! The values of a session's inputs, with their reporters and their quality.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::ids::{SessionName, SystemVersion};
use weir_policy::reports::InputQuality;

use crate::values::timestamp::Timestamp;

/// The most that the allocator adds to a string or a vector.
const BYTES_PER_ALLOCATION: usize = 32;

/// A session's inputs at one version.
#[derive(Serialize, JsonSchema)]
pub struct InputsResponse {
    pub session_id: SessionName,
    pub system_version: SystemVersion,
    /// In the order of `names`. Without it, the declared inputs by name, and then the entries of `b`
    /// that agents report.
    pub inputs: Vec<InputStatus>,
}

/// The value of an input, and what it rests on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct InputStatus {
    /// For an entry of `b`, this is `b[label]` or, without labels, `b[index]`.
    pub name: String,
    pub value: f64,
    /// The timestamp of the value or, without one, its time of arrival. Absent until a client has set
    /// the input or a quorum has reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
    pub state: InputQuality,
    /// The agents that have a value for the input, by name. Empty for the holder of a signed link.
    pub reporters: Vec<Reporter>,
    /// The input's own quorum, or else the session's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_reporters: Option<u16>,
}

/// An agent's latest value for an input.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Reporter {
    pub node_id: String,
    pub value: f64,
    /// Whether the agent is silent. Its value then counts only in a `sum`.
    pub silent: bool,
}

impl InputStatus {
    /// Returns an upper bound on its memory as an item of a vector that grows by doubling.
    pub fn memory_bytes(&self) -> u64 {
        let reporter_bytes = |reporter: &Reporter| {
            size_of::<Reporter>() + BYTES_PER_ALLOCATION + reporter.node_id.len()
        };
        let reporters: usize = self.reporters.iter().map(reporter_bytes).sum();
        (2 * (size_of::<Self>() + BYTES_PER_ALLOCATION) + self.name.capacity() + reporters) as u64
    }
}
