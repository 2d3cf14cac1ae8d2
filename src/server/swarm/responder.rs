//! The server side of links between nodes: passes each incoming request to a handler, together with
//! a [`Responder`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::{Notify, watch};
use weir_runtime::links::ByteStream;
use weir_runtime::tasks::race;
use weir_session::error::NodeError;

use crate::chunk::MessageError;
use crate::connection::{Connection, LinkContext, LinkError, MAX_OPEN_CALLS, Outbox};
use crate::message::{CallId, Message, Reply, Request};

/// The handle through which a node sends replies to one request from another node, and learns of
/// flow-control credit or cancellation.
pub struct Responder {
    id: CallId,
    outbox: Outbox,
    signals: Rc<CallSignals>,
    calls: OpenCalls,
}

/// Why another node no longer expects replies to its request: it cancelled the request, or it
/// disconnected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    Cancelled,
    /// The connection closed or the requesting node is shutting down. Its client may reconnect.
    Disconnected,
}

#[derive(Default)]
struct CallSignals {
    credit: Notify,
    closed: watch::Sender<Option<CloseReason>>,
}

type OpenCalls = Rc<RefCell<BTreeMap<CallId, Rc<CallSignals>>>>;

/// Passes each request on a connection to `handler` and returns the error that closed the
/// connection. When `shutdown` resolves, the peer is asked to disconnect once its open calls have
/// finished.
pub async fn serve_calls(
    context: &Arc<LinkContext>,
    stream: Box<dyn ByteStream>,
    shutdown: impl Future<Output = ()>,
    handler: impl Fn(Request, Responder),
) -> LinkError {
    let stream = match context.handshake(stream).await {
        Ok(established) => established,
        Err(error) => return error,
    };

    let (connection, outbox) = Connection::new(context);
    let calls = OpenCalls::default();

    let on_message = |message| {
        let mut open = calls.borrow_mut();
        match message {
            Message::Request(id, request)
                if open.len() < MAX_OPEN_CALLS && !open.contains_key(&id) =>
            {
                let signals = Rc::clone(open.entry(id).or_default());
                drop(open);
                let responder =
                    Responder { id, outbox: outbox.clone(), signals, calls: Rc::clone(&calls) };
                handler(request, responder);
            }
            Message::Credit(id) => {
                if let Some(call) = open.get(&id) {
                    call.credit.notify_one();
                }
            }
            Message::Cancel(id) => {
                if let Some(call) = open.remove(&id) {
                    call.close(CloseReason::Cancelled);
                }
            }
            Message::Detach(id) => {
                if let Some(call) = open.remove(&id) {
                    call.close(CloseReason::Disconnected);
                }
            }
            Message::Request(..) | Message::Reply(..) | Message::ShuttingDown => {
                return Err(MessageError::Unexpected);
            }
        }
        Ok(())
    };

    let announce_shutdown = async {
        shutdown.await;
        outbox.send_control(&Message::ShuttingDown);
        pending().await
    };
    let error = race(announce_shutdown, connection.run(stream, on_message)).await;
    for call in calls.take().values() {
        call.close(CloseReason::Disconnected);
    }
    error
}

impl CallSignals {
    fn close(&self, reason: CloseReason) {
        self.closed.send_replace(Some(reason));
    }
}

impl Responder {
    /// Sends a reply, waiting for a slot in the send queue. A disconnect is reported only by
    /// [`closed`](Self::closed).
    pub async fn reply(&self, reply: Reply) {
        if self.outbox.send(Message::Reply(self.id, reply)).await == Err(LinkError::TooLong) {
            self.outbox.send_control(&Message::Reply(self.id, Err(NodeError::RelayFailed)));
        }
    }

    /// Waits until the requester can accept another batch of frames.
    pub async fn wait_for_credit(&self) {
        self.signals.credit.notified().await;
    }

    /// Waits until the call is cancelled or the requester disconnects.
    pub async fn closed(&self) -> CloseReason {
        let mut closed = self.signals.closed.subscribe();
        let reason = closed.wait_for(Option::is_some).await.ok().and_then(|reason| *reason);
        reason.expect("the responder owns the sender")
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.calls.borrow_mut().remove(&self.id);
    }
}
