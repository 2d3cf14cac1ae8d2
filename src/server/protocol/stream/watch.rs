//! The outputs that a subscriber watches, and the frame that reports them.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use weir_policy::request_memory::Reservation;
use weir_solver::{OutputSelection, OutputValue};

use crate::json::is_default;
use crate::parse::Findings;
use crate::values::id::{Id, solver_ids};

/// Maximum number of outputs that a subscriber can list.
pub const MAX_WATCHED_OUTPUTS: usize = 10_000;

/// A subscriber's request for `outputs` frames.
#[derive(Debug, Clone, PartialEq)]
pub struct Watch {
    /// With `Limited`, only changes of state are reported. Otherwise, all values are.
    pub outputs: OutputSelection,
    /// Distance by which a violated output must be inside its limits to count as within them.
    pub dead_band: f64,
}

/// The outputs that a subscriber watches. The frame repeats the previous `sequence`, and its
/// `system_version` is that of the values, which may differ from that of the frames around it.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct WatchedOutputs {
    /// With `outputs=limits`, those whose state has changed, or in a subscription's first such
    /// frame those that are not `within`. Otherwise, all that the subscriber has listed.
    pub outputs: Vec<OutputValue>,
    /// Number of inputs whose state is not good. Present if there are any.
    #[serde(default, skip_serializing_if = "is_default")]
    pub doubtful_inputs: usize,
    /// Present if changes of state before this frame may be missing, because the watch has fallen too far
    /// behind the alarms, or has lacked memory.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missed_changes: bool,
    /// Released when the socket has written the frame.
    #[serde(skip)]
    pub memory: Option<Arc<Reservation>>,
}

impl PartialEq for WatchedOutputs {
    fn eq(&self, other: &Self) -> bool {
        self.outputs == other.outputs
            && self.doubtful_inputs == other.doubtful_inputs
            && self.missed_changes == other.missed_changes
    }
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum WatchedField {
    Limits(#[schemars(extend("const" = "limits"))] String),
    Listed(#[schemars(length(min = 1, max = MAX_WATCHED_OUTPUTS))] Vec<Id>),
}

/// With `outputs`: how far a violated output must be inside its limits to count as within them.
#[derive(Debug, Deserialize, JsonSchema)]
#[schemars(inline, extend("default" = 0))]
pub struct DeadBand(#[schemars(range(min = 0))] f64);

impl Watch {
    /// Combines the fields or query parameters `outputs` and `dead_band`.
    pub fn new(
        outputs: Option<WatchedField>,
        dead_band: Option<DeadBand>,
        findings: &mut Findings,
    ) -> Option<Self> {
        let dead_band = dead_band.map(|DeadBand(distance)| distance);
        if let (None, Some(found)) = (&outputs, dead_band) {
            findings.reject("/dead_band", "no value without `outputs`", found.to_string());
        }
        let outputs = match outputs? {
            WatchedField::Limits(_) => OutputSelection::Limited,
            WatchedField::Listed(ids) => OutputSelection::Listed(solver_ids(ids)),
        };
        Some(Self { outputs, dead_band: dead_band.unwrap_or(0.0) })
    }
}
