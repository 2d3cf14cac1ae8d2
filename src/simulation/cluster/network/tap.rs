//! Adds the messages of a connection to the protocol trace as they are read, so the trace shows
//! what a Byzantine node really sent, and omits what was lost.

use std::collections::BTreeMap;
use std::fmt;

use weir_policy::ids::{NodeId, SessionId};
use weir_runtime::moment::Moment;
use weir_runtime::traced_message::{Label, Party, Role, TracedMessage};
use weir_session::labels::Labeled;
use weir_swarm::message::{CallId, Message, Operation};

use super::Decoder;
use crate::trace::Trace;

pub(crate) struct Tap {
    trace: Trace,
    /// The dialer, which sends the requests, and the other node.
    nodes: [NodeId; 2],
    /// The decoder of what each of `nodes` sends.
    decoders: [Decoder; 2],
    /// The session of each call, and the roles at its two ends.
    calls: BTreeMap<CallId, (Option<SessionId>, [Role; 2])>,
}

impl Tap {
    pub(crate) fn new(trace: Trace, nodes: [NodeId; 2]) -> Self {
        Self { trace, nodes, decoders: [Decoder::new(), Decoder::new()], calls: BTreeMap::new() }
    }

    /// Traces the messages that are complete once `bytes` from `nodes[sender]` have been read.
    pub(crate) fn observe(&mut self, at: Moment, sender: usize, bytes: &[u8]) {
        self.decoders[sender].feed(bytes);
        while let Some(message) = self.decoders[sender].next_message() {
            let (id, label) = match &message {
                Message::Request(id, request) => {
                    self.calls.insert(*id, route(&request.operation));
                    (Some(id), request.operation.label())
                }
                Message::Reply(id, reply) => (Some(id), reply.label()),
                Message::Credit(id) | Message::Cancel(id) | Message::Detach(id) => {
                    (Some(id), Label::variant(&message))
                }
                Message::ShuttingDown => (None, Label::variant(&message)),
            };
            let call = id.and_then(|id| self.calls.get(id));
            let (session, roles) = call.copied().unwrap_or((None, [Role::Node; 2]));
            let [from, to] =
                [sender, 1 - sender].map(|side| Party::Node(self.nodes[side], roles[side]));
            self.trace.log_message(at, || TracedMessage { from, to, session, label });
        }
    }
}

fn route(operation: &Operation) -> (Option<SessionId>, [Role; 2]) {
    let session = match operation {
        Operation::Validator(session, _) => {
            return (Some(*session), [Role::Coordinator, Role::Validator]);
        }
        Operation::Session(session, _)
        | Operation::TakeOver(session)
        | Operation::Find(session) => Some(*session),
        Operation::Subscribe(subscription) => Some(subscription.session),
        Operation::Open { .. }
        | Operation::List { .. }
        | Operation::GetCapacity
        | Operation::Report
        | Operation::Identify => None,
    };
    (session, [Role::Node; 2])
}

impl fmt::Debug for Tap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tap").field("nodes", &self.nodes).finish_non_exhaustive()
    }
}
