//! What the response to an update has promised its sender.

use std::time::Duration;

use serde::Deserialize;
use weir_policy::durability::{Persistence, epoch_of};
use weir_policy::ids::SystemVersion;
use weir_protocol::problem::ProblemKind;
use weir_runtime::moment::Moment;
use weir_session::messages::UpdateVerdicts;
use weir_session::solve::UpdateVerdict;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Acknowledgement {
    pub version: SystemVersion,
    /// Time of the first attempt that may have produced `version`.
    pub sent_at: Moment,
    pub is_durable: bool,
}

/// A line of the response to an update stream. A WebSocket acknowledges updates in the same way.
#[derive(Debug, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(crate) enum ResponseLine {
    CostAcknowledgement(Reply),
    End,
}

/// The acknowledgement of one update, as JSON.
#[derive(Debug, Deserialize)]
#[serde(tag = "status", rename_all = "snake_case")]
pub(crate) enum Reply {
    Accepted(Applied),
    Duplicate(Applied),
    Rejected { problem: ProblemKind },
}

/// The fields that acknowledge an applied update.
#[derive(Debug, Deserialize)]
pub(crate) struct Applied {
    pub system_version: SystemVersion,
    durability: Option<String>,
    durable_within_ms: Option<u64>,
}

impl Applied {
    pub(crate) fn promise(&self) -> Option<Persistence> {
        if self.durability.as_deref() == Some("durable") {
            return Some(Persistence::Durable);
        }
        self.durable_within_ms.map(Duration::from_millis).map(Persistence::DurableWithin)
    }
}

impl Acknowledgement {
    /// Reads the response to one update. Returns `None` unless the update is applied.
    pub(crate) fn new(response: &UpdateVerdicts, sent_at: Moment) -> Option<Self> {
        Self::for_verdict(&response.verdicts[0], response.persistence, sent_at)
    }

    /// Reads one of the verdicts on a batch. Returns `None` unless the update is applied.
    pub(crate) fn for_verdict(
        verdict: &UpdateVerdict,
        persistence: Option<Persistence>,
        sent_at: Moment,
    ) -> Option<Self> {
        let (UpdateVerdict::Accepted { system_version: version, .. }
        | UpdateVerdict::Duplicate { system_version: version }) = *verdict
        else {
            return None;
        };
        let is_durable = persistence == Some(Persistence::Durable);
        Some(Self { version, sent_at, is_durable })
    }

    /// Returns whether a state of `epoch` must include the update, unless the store was rolled back.
    pub(crate) fn must_survive(&self, epoch: u64) -> bool {
        self.is_durable || epoch_of(self.version.0) == epoch
    }
}
