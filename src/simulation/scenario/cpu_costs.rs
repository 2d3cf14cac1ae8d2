//! The CPU time that a simulated node spends outside the solver.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::scenario::duration::ScenarioDuration;

/// The CPU time of each step outside the solver. The defaults were measured on a 2 GHz Xeon, as
/// "Capacity" in `benches/README.md` describes. No cost depends on the size of a message.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct CpuCosts {
    /// Multiplies the other costs, for a slower or faster machine. From 0 to 1,000.
    pub factor: f64,
    /// A request and its response, on an event loop.
    pub request: ScenarioDuration,
    /// An update in a stream and its acknowledgement, on an event loop.
    pub streamed_update: ScenarioDuration,
    /// Passing the updates that one read of a stream has for a session to that session.
    pub update_batch: ScenarioDuration,
    /// A frame for one subscriber, on an event loop.
    pub frame: ScenarioDuration,
    /// One read or write on the socket of a stream, for all the updates or frames that are ready.
    pub socket_call: ScenarioDuration,
    /// Passing a time slice or a setup to a worker and taking it back, on an event loop.
    pub handoff: ScenarioDuration,
    /// The same time slice or setup on its worker, apart from the solver's work.
    pub worker_job: ScenarioDuration,
    /// One session's record in a commit, on the node's store thread.
    pub store_write: ScenarioDuration,
    /// The same record in the shared store, which has one core for all nodes, like Redis.
    pub shared_store_write: ScenarioDuration,
}

impl CpuCosts {
    /// Returns the first field that is out of range, and its range.
    pub(crate) fn invalid_field(&self) -> Option<(&'static str, &'static str)> {
        if !(0.0..=1_000.0).contains(&self.factor) {
            return Some(("factor", "from 0 to 1,000"));
        }

        let costs = [
            ("request", self.request),
            ("streamed_update", self.streamed_update),
            ("update_batch", self.update_batch),
            ("frame", self.frame),
            ("socket_call", self.socket_call),
            ("handoff", self.handoff),
            ("worker_job", self.worker_job),
            ("store_write", self.store_write),
            ("shared_store_write", self.shared_store_write),
        ];
        let (field, _) = costs.into_iter().find(|(_, cost)| cost.0 > Duration::from_secs(1))?;
        Some((field, "at most 1 s"))
    }
}

impl Default for CpuCosts {
    fn default() -> Self {
        let microseconds = |count| ScenarioDuration(Duration::from_micros(count));
        Self {
            factor: 1.0,
            request: microseconds(250),
            streamed_update: microseconds(13),
            update_batch: microseconds(37),
            frame: microseconds(15),
            socket_call: microseconds(40),
            handoff: microseconds(80),
            worker_job: microseconds(100),
            store_write: microseconds(15),
            shared_store_write: microseconds(60),
        }
    }
}
