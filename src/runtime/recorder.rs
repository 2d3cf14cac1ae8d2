//! Event recording. Each actor sends events through its `Recorder` to a sink that feeds traces,
//! metrics and invariant checkers. Sinks never influence the actors.

use std::sync::Arc;

use crate::ids::NodeId;
use crate::runtime::clock::Clock;
use crate::runtime::event::Event;
use crate::runtime::moment::Moment;

/// An event with its time and node.
#[derive(Debug, Clone, PartialEq)]
pub struct Record {
    pub at: Moment,
    pub node: NodeId,
    pub event: Event,
}

/// A consumer of event records. It is called from actors, so it must not block.
pub trait EventSink: Send + Sync {
    fn accept(&self, record: Record);

    /// Returns whether all accepted records have been processed.
    fn is_drained(&self) -> bool {
        true
    }
}

/// A node's handle to its event sink. Cheap to clone.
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
