//! The side of a node that is asked by another: hands on each request with the way back to its asker.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::{Notify, watch};

use crate::runtime::links::ByteStream;
use crate::runtime::tasks::first_of;
use crate::swarm::connection::{CALLS_MAX, Connection, Endpoint, LinkFault, Outbox};
use crate::swarm::message::{CallId, Message, Reply, Request};
use crate::swarm::node_error::NodeError;
use crate::swarm::pieces::BrokenMessage;

/// The other end of one call.
pub struct Asker {
    id: CallId,
    outbox: Outbox,
    signals: Rc<Signals>,
    calls: Calls,
}

/// Why nobody waits for a reply any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gone {
    Cancelled,
    /// The connection or the asking node has ended, and its client may come again.
    CutOff,
}

#[derive(Default)]
struct Signals {
    more: Notify,
    gone: watch::Sender<Option<Gone>>,
}

type Calls = Rc<RefCell<BTreeMap<CallId, Rc<Signals>>>>;

/// Gives `answer` each request that comes over a connection, until that ends. When `leaving` resolves, the peer is told
/// to hang up as soon as it has all its answers.
pub async fn answer_calls(
    endpoint: &Arc<Endpoint>,
    stream: Box<dyn ByteStream>,
    leaving: impl Future<Output = ()>,
    answer: impl Fn(Request, Asker),
) -> LinkFault {
    let stream = match endpoint.greet(stream).await {
        Ok(greeted) => greeted,
        Err(fault) => return fault,
    };
    let ((connection, outbox), calls) = (Connection::new(endpoint), Calls::default());
    let take = |message| {
        let mut open = calls.borrow_mut();
        match message {
            Message::Ask(id, request) if open.len() < CALLS_MAX && !open.contains_key(&id) => {
                let signals = Rc::clone(open.entry(id).or_default());
                drop(open);
                answer(
                    request,
                    Asker { id, outbox: outbox.clone(), signals, calls: Rc::clone(&calls) },
                );
            }
            Message::More(id) => open.get(&id).iter().for_each(|call| call.more.notify_one()),
            Message::Cancel(id) => {
                open.remove(&id).iter().for_each(|call| call.end(Gone::Cancelled))
            }
            Message::Detach(id) => open.remove(&id).iter().for_each(|call| call.end(Gone::CutOff)),
            Message::Ask(..) | Message::Reply(..) | Message::Leaving => {
                return Err(BrokenMessage::OutOfTurn);
            }
        }
        Ok(())
    };
    let leave = async {
        leaving.await;
        outbox.signal(&Message::Leaving);
        pending().await
    };
    let fault = first_of(leave, connection.run(stream, take)).await;
    calls.take().values().for_each(|call| call.end(Gone::CutOff));
    fault
}

impl Signals {
    fn end(&self, why: Gone) {
        self.gone.send_replace(Some(why));
    }
}

impl Asker {
    /// Waits until the connection has a place for the reply. Its end is told by [`gone`](Self::gone).
    pub async fn reply(&self, reply: Reply) {
        if self.outbox.send(Message::Reply(self.id, reply)).await == Err(LinkFault::TooLong) {
            self.outbox.signal(&Message::Reply(self.id, Err(NodeError::NotRelayed)));
        }
    }

    /// Resolves when the asker has room for one more batch of frames.
    pub async fn wants_more(&self) {
        self.signals.more.notified().await;
    }

    /// Resolves when nobody waits for a reply any more.
    pub async fn gone(&self) -> Gone {
        let mut gone = self.signals.gone.subscribe();
        let why = gone.wait_for(Option::is_some).await.ok().and_then(|why| *why);
        why.expect("the sender lives as long as the asker")
    }
}

impl Drop for Asker {
    fn drop(&mut self) {
        self.calls.borrow_mut().remove(&self.id);
    }
}
