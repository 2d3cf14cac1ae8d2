//! The side of a node that asks others. It connects when it first has something to ask, and again after a break.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, mpsc};

use crate::ids::PublicKey;
use crate::runtime::links::Links;
use crate::runtime::storage::Contact;
use crate::runtime::tasks::{Spawner, first_of};
use crate::runtime::watched::Watched;
use crate::swarm::connection::{
    CALLS_MAX, Connection, Endpoint, Greeted, LinkFault, Outbox, PINGS,
};
use crate::swarm::message::{Answer, CallId, Message, Reply, Request, Traffic};
use crate::swarm::pieces::BrokenMessage;
use crate::swarm::solutions::HeldSolutions;

/// Replies that a call may be sent before it takes one: the answer, and a first batch of frames.
const REPLIES_MAX: usize = 2;

/// Tells whether the node of this key holds a lease, as far as is known.
pub type HasLease = Box<dyn Fn(PublicKey) -> bool + Send + Sync>;

/// The connections over which a node asks.
pub struct Peers {
    endpoint: Arc<Endpoint>,
    network: Arc<dyn Links>,
    spawner: Spawner,
    has_lease: HasLease,
    links: Mutex<BTreeMap<(PublicKey, Traffic), Arc<Link>>>,
    /// Nodes that have answered at their addresses.
    reached: Mutex<BTreeSet<PublicKey>>,
}

struct Link {
    outbox: Outbox,
    /// None while it connects; then the version of the peer, as long as it takes new calls.
    state: Watched<Option<Result<u32, LinkFault>>>,
    calls: Mutex<Calls>,
    /// Told when the last call to a node that leaves is over.
    is_done: Notify,
}

#[derive(Default)]
struct Calls {
    last: CallId,
    open: BTreeMap<CallId, mpsc::Sender<Reply>>,
}

/// A request that was sent. Dropping it tells the peer that nothing more is wanted.
pub struct Call {
    id: CallId,
    link: Arc<Link>,
    replies: mpsc::Receiver<Reply>,
    is_at_peer: bool,
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing that could panic leaves a map half changed.
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Peers {
    /// Its connections run as tasks of `spawner`.
    pub fn new(
        endpoint: Arc<Endpoint>,
        network: Arc<dyn Links>,
        spawner: Spawner,
        has_lease: HasLease,
    ) -> Arc<Self> {
        Arc::new(Self {
            endpoint,
            network,
            spawner,
            has_lease,
            links: Mutex::default(),
            reached: Mutex::default(),
        })
    }

    /// Sends a request.
    ///
    /// # Errors
    /// The peer cannot be reached, or would not understand. It has certainly not got the request.
    pub async fn call(
        self: &Arc<Self>,
        peer: Contact,
        request: Request,
    ) -> Result<Call, LinkFault> {
        if !(self.has_lease)(peer.key) {
            return Err(LinkFault::LeaseLost);
        }
        let link = self.link(peer, request.task.traffic());
        let version = link.state.find(Clone::clone).await?;
        if version < request.task.version() {
            return Err(LinkFault::OtherVersion(version));
        }
        let mut call = link.begin_call()?;
        call.link.outbox.send(Message::Ask(call.id, request)).await?;
        call.is_at_peer = true;
        Ok(call)
    }

    /// Connects to a peer that has never answered, and hangs up. If it answers, a refusal means from then on that it is dead.
    pub async fn meet(&self, peer: Contact) {
        let is_new = !lock(&self.reached).contains(&peer.key);
        if is_new && let Err(fault) = self.connect(peer).await {
            self.endpoint.note_end(Some(peer.address.socket), &fault);
        }
    }

    fn link(self: &Arc<Self>, peer: Contact, traffic: Traffic) -> Arc<Link> {
        let connect = || {
            let (connection, outbox) = Connection::new(&self.endpoint);
            let (state, calls, is_done) = Default::default();
            let link = Arc::new(Link { outbox, state, calls, is_done });
            let (peers, own) = (Arc::clone(self), Arc::clone(&link));
            self.spawner.spawn(move || async move {
                let fault = peers.run(peer, &own, connection).await;
                peers.endpoint.note_end(Some(peer.address.socket), &fault);
                lock(&peers.links).remove(&(peer.key, traffic));
                own.state.replace(Some(Err(fault)));
                lock(&own.calls).open.clear();
            });
            link
        };
        Arc::clone(lock(&self.links).entry((peer.key, traffic)).or_insert_with(connect))
    }

    async fn run(&self, peer: Contact, link: &Link, connection: Connection) -> LinkFault {
        let stream = match self.connect(peer).await {
            Ok(stream) => stream,
            // The address may be wrong, and its node alive.
            Err(LinkFault::Refused) if !lock(&self.reached).contains(&peer.key) => {
                return LinkFault::Closed;
            }
            Err(fault) => return fault,
        };
        link.state.replace(Some(Ok(stream.version)));
        let mut solutions = HeldSolutions::default();
        let broken = connection.run(stream, |message| link.take(message, &mut solutions));
        let done = async {
            link.is_done.notified().await;
            LinkFault::Leaving
        };
        first_of(broken, first_of(done, self.loss_of_lease(peer.key))).await
    }

    async fn connect(&self, peer: Contact) -> Result<Greeted, LinkFault> {
        let Endpoint { environment, lease, .. } = &*self.endpoint;
        let connected = self.network.connect(peer.address.socket, peer.key);
        let stream =
            environment.clock.within(*lease, connected).await.ok_or(LinkFault::Silent)??;
        let greeted = self.endpoint.greet(stream).await?;
        let mut reached = lock(&self.reached);
        reached.retain(|key| (self.has_lease)(*key));
        reached.insert(peer.key);
        Ok(greeted)
    }

    /// Resolves when a peer has been without a lease for the length of one. It may still answer, but others go on with
    /// its sessions.
    async fn loss_of_lease(&self, key: PublicKey) -> LinkFault {
        let Endpoint { environment, lease, .. } = &*self.endpoint;
        let mut missed = 0;
        while missed < PINGS {
            environment.clock.sleep(*lease / PINGS).await;
            missed = if (self.has_lease)(key) { 0 } else { missed + 1 };
        }
        LinkFault::LeaseLost
    }
}

impl Link {
    fn fault(&self) -> Option<LinkFault> {
        self.state.borrow().clone()?.err()
    }

    fn begin_call(self: Arc<Self>) -> Result<Call, LinkFault> {
        let mut calls = lock(&self.calls);
        // Looked at under the lock: a call that is let in is among those that hear of the end.
        self.fault().map_or(Ok(()), Err)?;
        if calls.open.len() >= CALLS_MAX {
            return Err(LinkFault::TooManyCalls);
        }
        calls.last.0 += 1;
        let (id, (sender, replies)) = (calls.last, mpsc::channel(REPLIES_MAX));
        calls.open.insert(id, sender);
        drop(calls);
        Ok(Call { id, link: self, replies, is_at_peer: false })
    }

    fn take(&self, message: Message, solutions: &mut HeldSolutions) -> Result<(), BrokenMessage> {
        match message {
            Message::Reply(id, mut reply) => {
                reply.iter_mut().for_each(|answer| solutions.share(answer));
                match lock(&self.calls).open.get(&id) {
                    Some(call) => call.try_send(reply).map_err(|_| BrokenMessage::OutOfTurn)?,
                    // The first cancellation may have passed a long request.
                    None if matches!(reply, Ok(Answer::Session(_))) => {
                        self.outbox.signal(&Message::Cancel(id))
                    }
                    None => {}
                }
            }
            Message::Leaving => {
                self.state.replace(Some(Err(LinkFault::Leaving)));
                self.hang_up_if_done(&lock(&self.calls));
            }
            Message::Ask(..) | Message::More(_) | Message::Cancel(_) | Message::Detach(_) => {
                return Err(BrokenMessage::OutOfTurn);
            }
        }
        Ok(())
    }

    fn hang_up_if_done(&self, calls: &Calls) {
        if calls.open.is_empty() && self.fault().is_some() {
            self.is_done.notify_one();
        }
    }
}

impl Call {
    /// The next reply. Cancel safe.
    ///
    /// # Errors
    /// The connection has ended. Nobody knows whether the peer has done what it was asked.
    pub async fn reply(&mut self) -> Result<Reply, LinkFault> {
        let reply = self.replies.recv().await;
        let reply = reply.ok_or_else(|| self.link.fault().unwrap_or(LinkFault::Closed))?;
        self.is_at_peer = matches!(reply, Ok(Answer::Session(_) | Answer::Frames(_)));
        Ok(reply)
    }

    /// Ends a stream whose listener may come back by another node.
    pub fn detach(mut self) {
        self.link.outbox.signal(&Message::Detach(self.id));
        self.is_at_peer = false;
    }

    /// Asks for one more batch of frames.
    pub fn ask_for_more(&self) {
        self.link.outbox.signal(&Message::More(self.id));
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if self.is_at_peer {
            self.link.outbox.signal(&Message::Cancel(self.id));
        }
        let mut calls = lock(&self.link.calls);
        calls.open.remove(&self.id);
        self.link.hang_up_if_done(&calls);
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use actix::Actor;
    use futures_util::future::LocalBoxFuture;
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::policy::access::Caller;
    use crate::runtime::clock::Clock;
    use crate::runtime::environment::tests::environment;
    use crate::runtime::links::ByteStream;
    use crate::runtime::storage::NodeAddress;
    use crate::runtime::tasks::TaskHost;
    use crate::swarm::message::Task;

    /// Leads to nodes that name version 1, and then only listen.
    #[derive(Debug)]
    struct ToOldNodes;

    impl Links for ToOldNodes {
        fn connect(
            &self,
            _: SocketAddr,
            _: PublicKey,
        ) -> LocalBoxFuture<'static, std::io::Result<Box<dyn ByteStream>>> {
            let (near, mut far) = tokio::io::duplex(64);
            actix_rt::spawn(async move {
                far.write_u64(1 << 32).await?;
                tokio::io::copy(&mut far, &mut tokio::io::sink()).await
            });
            Box::pin(async { Ok(Box::new(near) as _) })
        }
    }

    #[actix_web::test]
    async fn a_node_of_the_version_before_is_sent_only_what_it_understands() {
        let endpoint = Endpoint::new(environment(Clock::system()), Duration::from_secs(60));
        let peers = Peers::new(
            endpoint.into(),
            Arc::new(ToOldNodes),
            Spawner(TaskHost.start()),
            Box::new(|_| true),
        );
        let address = NodeAddress { socket: ([127, 0, 0, 1], 1).into(), is_encrypted: false };
        for (task, fault) in
            [(Task::Introduce, Some(LinkFault::OtherVersion(1))), (Task::TellRoom, None)]
        {
            let request = Request { caller: Caller::anybody(), hops: 1, at_least: None, task };
            assert_eq!(
                peers.call(Contact { address, key: PublicKey([0; 32]) }, request).await.err(),
                fault
            );
        }
    }
}
