//! The client side of links between nodes. A connection is opened on first use and reopened after a
//! failure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, mpsc};
use weir_policy::ids::PublicKey;
use weir_runtime::links::Links;
use weir_runtime::tasks::{Spawner, race};
use weir_runtime::watched::Watched;
use weir_store::Contact;

use crate::chunk::MessageError;
use crate::connection::{
    Connection, EstablishedStream, LinkContext, LinkError, MAX_OPEN_CALLS, Outbox, PINGS_PER_LEASE,
};
use crate::message::{CallId, Message, Reply, Request, Response, TrafficClass};
use crate::solution_cache::SolutionCache;

/// Maximum number of unread replies buffered for one request to another node: the response and the
/// first batch of stream frames.
const MAX_BUFFERED_REPLIES: usize = 2;

/// A callback that returns whether the node with the given key is known to hold a lease.
pub type HasLease = Box<dyn Fn(PublicKey) -> bool + Send + Sync>;

/// A node's pool of outgoing connections, one per peer and traffic class.
pub struct Peers {
    context: Arc<LinkContext>,
    network: Arc<dyn Links>,
    spawner: Spawner,
    has_lease: HasLease,
    links: Mutex<BTreeMap<(PublicKey, TrafficClass), Arc<Link>>>,
    /// Keys of the peers that have completed a handshake at their advertised address.
    reached: Mutex<BTreeSet<PublicKey>>,
}

struct Link {
    outbox: Outbox,
    /// The status of a connection to another node: `None` while connecting, then `Ok`,
    /// then the error once the connection stops accepting requests.
    state: Watched<Option<Result<(), LinkError>>>,
    calls: Mutex<OpenCalls>,
    /// Notified when the last call to a peer that is shutting down has finished.
    drained: Notify,
}

#[derive(Default)]
struct OpenCalls {
    last_id: CallId,
    open: BTreeMap<CallId, mpsc::Sender<Reply>>,
}

/// A request in progress at another node, from which its response and any stream frames are
/// received. Dropping it cancels the request.
pub struct Call {
    id: CallId,
    link: Arc<Link>,
    replies: mpsc::Receiver<Reply>,
    /// Whether the peer may still be working on the request, so that it must be cancelled.
    is_open_at_peer: bool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Poisoning is harmless: no panic can leave a map partially updated.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Peers {
    /// Creates an empty pool of outgoing connections to other nodes. Each is opened on first use
    /// and runs as a task on `spawner`.
    pub fn new(
        context: Arc<LinkContext>,
        network: Arc<dyn Links>,
        spawner: Spawner,
        has_lease: HasLease,
    ) -> Arc<Self> {
        Arc::new(Self {
            context,
            network,
            spawner,
            has_lease,
            links: Mutex::default(),
            reached: Mutex::default(),
        })
    }

    /// Sends a request to `peer`, connecting first if necessary.
    ///
    /// # Errors
    /// Fails if the peer is unreachable. It is guaranteed not to have received the request.
    pub async fn call(
        self: &Arc<Self>,
        peer: Contact,
        request: Request,
    ) -> Result<Call, LinkError> {
        if !(self.has_lease)(peer.key) {
            return Err(LinkError::LeaseLost);
        }
        let link = self.link(peer, request.operation.traffic_class());
        // Wait until the connection is established or has failed.
        link.state.wait_for(Clone::clone).await?;
        let mut call = link.begin_call()?;
        call.link.outbox.send(Message::Request(call.id, request)).await?;
        call.is_open_at_peer = true;
        Ok(call)
    }

    /// Verifies the address of a peer that has not been reached yet by connecting and
    /// disconnecting. After a success, a refused connection is taken to mean that the peer is dead.
    pub async fn first_contact(&self, peer: Contact) {
        let is_new = !lock(&self.reached).contains(&peer.key);
        if is_new && let Err(error) = self.connect(peer).await {
            self.context.record_disconnect(Some(peer.address.socket), &error);
        }
    }

    /// Returns the link to `peer`, and starts connecting if there is none.
    fn link(self: &Arc<Self>, peer: Contact, class: TrafficClass) -> Arc<Link> {
        let connect = || {
            let (connection, outbox) = Connection::new(&self.context);
            let link = Arc::new(Link {
                outbox,
                state: Watched::default(),
                calls: Mutex::default(),
                drained: Notify::new(),
            });
            let peers = Arc::clone(self);
            let task_link = Arc::clone(&link);
            self.spawner.spawn(move || async move {
                let error = peers.run(peer, &task_link, connection).await;
                peers.context.record_disconnect(Some(peer.address.socket), &error);
                lock(&peers.links).remove(&(peer.key, class));
                task_link.state.replace(Some(Err(error)));
                lock(&task_link.calls).open.clear();
            });
            link
        };
        Arc::clone(lock(&self.links).entry((peer.key, class)).or_insert_with(connect))
    }

    /// Connects to `peer` and handles its replies. Returns the reason why the link has closed.
    async fn run(&self, peer: Contact, link: &Link, connection: Connection) -> LinkError {
        let stream = match self.connect(peer).await {
            Ok(stream) => stream,
            // The address is unverified, so the peer may be alive at a different one.
            Err(LinkError::ConnectionRefused) if !lock(&self.reached).contains(&peer.key) => {
                return LinkError::Closed;
            }
            Err(error) => return error,
        };
        link.state.replace(Some(Ok(())));
        let mut solutions = SolutionCache::default();
        let failure =
            connection.run(stream, |message| link.handle_message(message, &mut solutions));
        let done = async {
            link.drained.notified().await;
            LinkError::ShuttingDown
        };
        race(failure, race(done, self.wait_for_lease_loss(peer.key))).await
    }

    async fn connect(&self, peer: Contact) -> Result<EstablishedStream, LinkError> {
        let LinkContext { environment, lease, .. } = &*self.context;
        let connected = self.network.connect(peer.address.socket, peer.key);
        let stream =
            environment.clock.timeout(*lease, connected).await.ok_or(LinkError::TimedOut)??;
        let established = self.context.handshake(stream).await?;
        let mut reached = lock(&self.reached);
        reached.retain(|key| (self.has_lease)(*key));
        reached.insert(peer.key);
        Ok(established)
    }

    /// Resolves when a peer has had no lease for a full lease period. The peer may still respond,
    /// but other nodes take over its sessions.
    async fn wait_for_lease_loss(&self, key: PublicKey) -> LinkError {
        let LinkContext { environment, lease, .. } = &*self.context;
        let mut missed = 0;
        while missed < PINGS_PER_LEASE {
            environment.clock.sleep(*lease / PINGS_PER_LEASE).await;
            missed = if (self.has_lease)(key) { 0 } else { missed + 1 };
        }
        LinkError::LeaseLost
    }
}

impl Link {
    fn error(&self) -> Option<LinkError> {
        self.state.borrow().clone()?.err()
    }

    fn begin_call(self: Arc<Self>) -> Result<Call, LinkError> {
        let mut calls = lock(&self.calls);
        // Check under the lock, so that every registered call is notified when the link closes.
        if let Some(error) = self.error() {
            return Err(error);
        }
        if calls.open.len() >= MAX_OPEN_CALLS {
            return Err(LinkError::TooManyCalls);
        }
        calls.last_id.0 += 1;
        let id = calls.last_id;
        let (sender, replies) = mpsc::channel(MAX_BUFFERED_REPLIES);
        calls.open.insert(id, sender);
        drop(calls);
        Ok(Call { id, link: self, replies, is_open_at_peer: false })
    }

    fn handle_message(
        &self,
        message: Message,
        solutions: &mut SolutionCache,
    ) -> Result<(), MessageError> {
        match message {
            Message::Reply(id, mut reply) => {
                if let Ok(response) = &mut reply {
                    solutions.deduplicate(response);
                }
                match lock(&self.calls).open.get(&id) {
                    Some(call) => call.try_send(reply).map_err(|_| MessageError::Unexpected)?,
                    // Cancel again: the first `Cancel` may have overtaken a long request.
                    None if matches!(reply, Ok(Response::Session(_))) => {
                        self.outbox.send_control(&Message::Cancel(id))
                    }
                    None => {}
                }
            }
            Message::ShuttingDown => {
                self.state.replace(Some(Err(LinkError::ShuttingDown)));
                self.close_if_drained(&lock(&self.calls));
            }
            Message::Request(..) | Message::Credit(_) | Message::Cancel(_) | Message::Detach(_) => {
                return Err(MessageError::Unexpected);
            }
        }
        Ok(())
    }

    fn close_if_drained(&self, calls: &OpenCalls) {
        if calls.open.is_empty() && self.error().is_some() {
            self.drained.notify_one();
        }
    }
}

impl Call {
    /// Waits for the next reply. This method is cancel safe.
    ///
    /// # Errors
    /// Fails if the connection has closed. It is then unknown whether the peer carried out the
    /// request.
    pub async fn reply(&mut self) -> Result<Reply, LinkError> {
        let reply = self.replies.recv().await;
        let reply = reply.ok_or_else(|| self.link.error().unwrap_or(LinkError::Closed))?;
        self.is_open_at_peer = matches!(reply, Ok(Response::Session(_) | Response::Frames(_)));
        Ok(reply)
    }

    /// Tells the session's owner to stop sending this stream, and that the subscriber has not left
    /// but may resume through another node.
    pub fn detach(mut self) {
        self.link.outbox.send_control(&Message::Detach(self.id));
        self.is_open_at_peer = false;
    }

    /// Grants the peer credit for one more batch of frames.
    pub fn request_more(&self) {
        self.link.outbox.send_control(&Message::Credit(self.id));
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if self.is_open_at_peer {
            self.link.outbox.send_control(&Message::Cancel(self.id));
        }
        let mut calls = lock(&self.link.calls);
        calls.open.remove(&self.id);
        self.link.close_if_drained(&calls);
    }
}
