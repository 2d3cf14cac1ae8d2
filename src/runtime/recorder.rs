//! Event recording. Each actor sends events through its `Recorder` to a sink that feeds traces,
//! metrics and invariant checkers. Sinks never influence the actors.

use std::sync::Arc;

use crate::ids::NodeId;
use crate::runtime::clock::Clock;
use crate::runtime::event::Event;
use crate::runtime::moment::Moment;

/// An event emitted by an actor, stamped with the monotonic time and the ID of the node on which it
/// happened.
#[derive(Debug, Clone, PartialEq)]
pub struct Record {
    pub at: Moment,
    pub node: NodeId,
    pub event: Event,
}

/// A consumer of event records. It is called from actors, so it must not block.
pub trait EventSink: Send + Sync {
    fn accept(&self, record: Record);

    /// Returns whether the sink has finished processing every event that it has accepted, so that
    /// none would be lost if the process exited.
    fn is_drained(&self) -> bool {
        true
    }
}

/// The handle through which actors emit events. It stamps each with the time and node ID and passes
/// it to the sink for logs, metrics or traces. Cheap to clone.
#[derive(Clone)]
pub struct Recorder {
    node: NodeId,
    clock: Clock,
    sink: Arc<dyn EventSink>,
}

impl Recorder {
    pub fn new(node: NodeId, clock: Clock, sink: Arc<dyn EventSink>) -> Self {
        Self { node, clock, sink }
    }

    /// Returns whether the sink has processed all recorded events.
    pub fn is_drained(&self) -> bool {
        self.sink.is_drained()
    }

    pub fn record(&self, event: Event) {
        self.sink.accept(Record { at: self.clock.now(), node: self.node, event });
    }
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recorder").field("node", &self.node).finish_non_exhaustive()
    }
}
