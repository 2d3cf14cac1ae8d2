//! What a client should know of a request that was accepted all the same.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Something accepted that the sender may not have meant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Warning {
    /// JSON pointer into the request, or empty where none applies.
    pub pointer: String,
    pub detail: String,
}
