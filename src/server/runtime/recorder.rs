//! Event recording. Each actor sends events through its `Recorder` to a sink that feeds traces,
//! metrics and invariant checkers. Sinks never influence the actors.

use std::sync::Arc;

use weir_policy::ids::{NodeId, SessionId};

use crate::clock::Clock;
use crate::event::Event;
use crate::measurement::Measurement;
use crate::moment::Moment;
use crate::origin::Scope;
use crate::traced_message::{Label, Party, Role, TracedMessage};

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
    fn accept(&self, record: Record, scope: &Scope);

    /// Returns whether the sink wants messages. The answer must not change.
    fn traces_messages(&self) -> bool {
        false
    }

    fn accept_message(&self, _at: Moment, _message: TracedMessage) {}
}

/// The handle through which actors emit events. It stamps each with the time and node ID and passes
/// it to the sink for logs, metrics or traces. Cheap to clone.
#[derive(Clone)]
pub struct Recorder {
    node: NodeId,
    clock: Clock,
    sink: Arc<dyn EventSink>,
    scope: Arc<Scope>,
    traces_messages: bool,
}

impl Recorder {
    pub fn new(node: NodeId, clock: Clock, sink: Arc<dyn EventSink>) -> Self {
        Self { node, clock, traces_messages: sink.traces_messages(), sink, scope: Arc::default() }
    }

    /// Returns a recorder whose events belong to `scope`.
    #[must_use]
    pub fn scoped(&self, scope: Arc<Scope>) -> Self {
        Self { scope, ..self.clone() }
    }

    pub fn scope(&self) -> &Arc<Scope> {
        &self.scope
    }

    pub fn record(&self, event: Event) {
        self.record_in(&self.scope, event);
    }

    /// Records an event that belongs to `scope` instead of this recorder's own.
    pub fn record_in(&self, scope: &Scope, event: Event) {
        self.sink.accept(Record { at: self.clock.now(), node: self.node, event }, scope);
    }

    pub fn measure(&self, measurement: Measurement) {
        self.record(Event::Measured(measurement));
    }

    /// Adds a message about `session` to the protocol trace. `describe` returns its sender, its
    /// receiver and its label, and is called only if there is such a trace.
    pub fn trace(
        &self,
        session: impl Into<Option<SessionId>>,
        describe: impl FnOnce() -> Option<(Role, Role, Label)>,
    ) {
        if self.traces_messages
            && let Some((from, to, label)) = describe()
        {
            let [from, to] = [from, to].map(|role| Party::Node(self.node, role));
            let message = TracedMessage { from, to, session: session.into(), label };
            self.sink.accept_message(self.clock.now(), message);
        }
    }
}

impl std::fmt::Debug for Recorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Recorder").field("node", &self.node).finish_non_exhaustive()
    }
}
