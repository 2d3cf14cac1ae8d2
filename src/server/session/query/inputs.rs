//! The query for the values of inputs, and its result.

use serde::{Deserialize, Serialize};
use weir_policy::ids::SystemVersion;
use weir_protocol::queries::inputs::InputStatus;

/// Which inputs to list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputSelection {
    /// Without it, all declared inputs, and all entries of `b` that agents report.
    pub names: Option<Vec<String>>,
    /// Whether to omit the inputs that are good.
    pub only_doubtful: bool,
}

/// The argument of [`Query::Inputs`](super::Query::Inputs).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputsQuery {
    pub selection: InputSelection,
    pub with_reporters: bool,
    /// The memory that the caller has reserved for the list. Its size depends on the number of
    /// reporters of each input, which a status does not have.
    pub max_bytes: u64,
}

/// The selected inputs, all for one system version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct InputsResult {
    pub system_version: SystemVersion,
    /// The memory that the list needs.
    pub bytes: u64,
    /// `None` if that is more than the query allows.
    pub inputs: Option<Vec<InputStatus>>,
}
