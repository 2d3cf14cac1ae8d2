//! The network between the nodes of a world. It promises what [`Links`] promises and no more.
//!
//! A cut behaves as under TCP: nobody is told of it, and what was sent arrives when it heals. That may be long after
//! the sender has given up. The way between a node and its clients is in `link`.

mod connection;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::sync::{mpsc, oneshot};

use self::connection::{Connection, End};
use crate::ids::{NodeId, PublicKey};
use crate::runtime::clock::Clock;
use crate::runtime::links::{ByteStream, Links};
use crate::runtime::moment::Moment;
use crate::simulation::store::node_at;

/// Clones are the same one.
#[derive(Debug, Clone)]
pub struct Network {
    clock: Clock,
    /// Never contended: a world has one thread.
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    nodes: u16,
    latency: Duration,
    /// Until when nothing gets from the first node to the second.
    cuts: BTreeMap<(NodeId, NodeId), Moment>,
    /// Until when a node reads slowly.
    slow_readers: BTreeMap<NodeId, Moment>,
    /// The keys of the processes that live.
    living: BTreeMap<NodeId, PublicKey>,
    listeners: BTreeMap<NodeId, mpsc::UnboundedSender<Call>>,
    connections: BTreeMap<u64, Connection>,
    connections_made: u64,
}

/// The network as one process has it.
#[derive(Debug, Clone)]
pub struct Port {
    network: Network,
    node: NodeId,
    key: PublicKey,
}

/// A connection that waits to be accepted.
#[derive(Debug)]
struct Call {
    dialer: Port,
    accepted: oneshot::Sender<End>,
}

impl Network {
    /// Bytes take `latency` from one of the `nodes` to another.
    pub fn new(clock: Clock, nodes: u16, latency: Duration) -> Self {
        Self { clock, state: Arc::new(Mutex::new(State { nodes, latency, ..State::default() })) }
    }

    /// A process begins. Its port refuses connections until it listens.
    pub fn plug(&self, node: NodeId, key: PublicKey) -> Port {
        self.state().living.insert(node, key);
        Port { network: self.clone(), node, key }
    }

    /// The process of a node is over. Its machine resets its connections and refuses new ones.
    pub fn unplug(&self, node: NodeId) {
        let mut state = self.state();
        state.living.remove(&node);
        state.listeners.remove(&node);
        for peer in state.peers(node, None) {
            let told = state.arrival(node, peer, self.clock.now());
            state.connections.values_mut().for_each(|it| it.doom(node, peer, told));
        }
    }

    /// Nothing gets from `node` to `peer` for so long. Without a peer, nothing gets to any node.
    pub fn cut_one_way(&self, node: NodeId, peer: Option<NodeId>, lasts: Duration) {
        let mut state = self.state();
        for peer in state.peers(node, peer) {
            let until = state.cuts.entry((node, peer)).or_default();
            *until = self.clock.now().after(lasts).max(*until);
        }
    }

    /// The same in both directions.
    pub fn cut(&self, node: NodeId, peer: Option<NodeId>, lasts: Duration) {
        self.cut_one_way(node, peer, lasts);
        let peers = self.state().peers(node, peer);
        peers.into_iter().for_each(|peer| self.cut_one_way(peer, Some(node), lasts));
    }

    /// The connections that `node` has now lose what it sends, and break after so long.
    pub fn lose_answers(&self, node: NodeId, peer: Option<NodeId>, lasts: Duration) {
        let (mut state, breaks) = (self.state(), self.clock.now().after(lasts));
        for peer in state.peers(node, peer) {
            state.connections.values_mut().for_each(|it| it.doom(node, peer, breaks));
        }
    }

    /// The node reads slowly from all its connections for so long.
    pub fn slow_down(&self, node: NodeId, lasts: Duration) {
        let mut state = self.state();
        let until = state.slow_readers.entry(node).or_default();
        *until = self.clock.now().after(lasts).max(*until);
    }

    /// Lets a packet cross.
    async fn travel(&self, from: NodeId, to: NodeId) {
        let now = self.clock.now();
        let arrival = self.state().arrival(from, to, now);
        self.clock.sleep(arrival.since(now)).await;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn arrival(&self, from: NodeId, to: NodeId, sent: Moment) -> Moment {
        let healed = self.cuts.get(&(from, to)).copied().unwrap_or_default();
        sent.max(healed).after(self.latency)
    }

    /// The one that is named, or all other nodes.
    fn peers(&self, node: NodeId, named: Option<NodeId>) -> BTreeSet<NodeId> {
        let others = (0..self.nodes).map(NodeId).filter(|other| *other != node);
        others.filter(|other| named.is_none_or(|named| named == *other)).collect()
    }
}

impl Port {
    /// Listens from now on. The future gives `serve` each connection with its dialer's key, until the process is over.
    pub fn listen(
        self,
        serve: impl Fn(Box<dyn ByteStream>, PublicKey),
    ) -> impl Future<Output = ()> {
        let (listener, mut calls) = mpsc::unbounded_channel();
        self.network.state().listeners.insert(self.node, listener);
        async move {
            while let Some(Call { dialer, accepted }) = calls.recv().await {
                if self.is_alive() && dialer.is_alive() {
                    let [far, near] = End::pair(&self.network, [dialer.node, self.node]);
                    if accepted.send(far).is_ok() {
                        serve(Box::new(near), dialer.key);
                    }
                }
            }
        }
    }

    fn is_alive(&self) -> bool {
        self.network.state().living.get(&self.node) == Some(&self.key)
    }

    /// Takes two round trips, as TCP and TLS do. The machine answers the first, the process the second.
    async fn dial(self, peer: NodeId, key: PublicKey) -> io::Result<End> {
        let Self { network, node, .. } = self.clone();
        network.travel(node, peer).await;
        // A dialer tries again until the way back is free, too. So it never gets an old refusal.
        network.travel(peer, node).await;
        let listener = network.state().listeners.get(&peer).cloned();
        let listener = listener.ok_or(ErrorKind::ConnectionRefused)?;
        if network.state().living.get(&peer) != Some(&key) {
            return Err(io::Error::new(ErrorKind::InvalidData, "the peer has another key"));
        }
        network.travel(node, peer).await;
        let (accepted, end) = oneshot::channel();
        // A call that nobody takes is dropped, which the next line notices.
        let _ = listener.send(Call { dialer: self, accepted });
        let end = end.await;
        network.travel(peer, node).await;
        Ok(end.map_err(|_| ErrorKind::ConnectionReset)?)
    }
}

impl Links for Port {
    fn connect(
        &self,
        address: SocketAddr,
        key: PublicKey,
    ) -> LocalBoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let port = self.clone();
        Box::pin(async move {
            let peer = node_at(address).ok_or(ErrorKind::HostUnreachable)?;
            Ok(Box::new(port.dial(peer, key).await?) as Box<dyn ByteStream>)
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::task::{LocalSet, spawn_local};

    use super::*;
    use crate::protocol::timestamp::Timestamp;
    use crate::runtime::timeline::Timeline;

    const LATENCY: Duration = Duration::from_micros(200);
    const SECOND: Duration = Duration::from_secs(1);
    const PEER: NodeId = NodeId(1);
    const KEY: PublicKey = PublicKey([1; 32]);

    /// Gives `test` the port of a dialer, its end of a connection and that of [`PEER`]. Tells how long the test took.
    fn timed(test: impl AsyncFnOnce(Port, End, Box<dyn ByteStream>)) -> Duration {
        let timeline = Timeline::default();
        let clock = Clock::scenario(&timeline, Timestamp { unix_microseconds: 0 });
        let network = Network::new(clock.clone(), 2, LATENCY);
        LocalSet::new().block_on(&timeline.runtime().unwrap(), async {
            let (served, mut streams) = mpsc::unbounded_channel();
            spawn_local(network.plug(PEER, KEY).listen(move |stream, _| drop(served.send(stream))));
            let port = network.plug(NodeId(0), PublicKey([0; 32]));
            let near = port.clone().dial(PEER, KEY).await.unwrap();
            let began = clock.now();
            test(port, near, streams.recv().await.unwrap()).await;
            clock.now().since(began)
        })
    }

    #[test]
    fn a_cut_holds_back_one_direction_even_beyond_the_senders_end() {
        let took = timed(async |port, mut near, mut far| {
            port.network.cut_one_way(port.node, Some(PEER), SECOND);
            near.write_all(b"late").await.unwrap();
            far.write_u8(7).await.unwrap();
            assert_eq!(near.read_u8().await.unwrap(), 7);
            assert!(far.read_u8().now_or_never().is_none());
            drop(near);
            let mut read = vec![];
            far.read_to_end(&mut read).await.unwrap();
            assert_eq!(read, b"late");
        });
        assert_eq!(took, SECOND + LATENCY);
    }

    #[test]
    fn a_request_arrives_and_the_connection_breaks_in_place_of_its_answer() {
        let took = timed(async |port, mut near, mut far| {
            port.network.lose_answers(PEER, None, SECOND);
            near.write_u8(7).await.unwrap();
            assert_eq!(far.read_u8().await.unwrap(), 7);
            far.write_u8(8).await.unwrap();
            assert!(near.read_u8().await.is_err() && far.read_u8().await.is_err());
        });
        assert_eq!(took, SECOND);
    }

    #[test]
    fn a_slow_reader_holds_its_writer_up() {
        let took = timed(async |port, mut near, mut far| {
            port.network.slow_down(PEER, SECOND);
            spawn_local(async move { far.read_to_end(&mut vec![]).await });
            near.write_all(&[0; 100_000]).await.unwrap();
        });
        assert!((SECOND..2 * SECOND).contains(&took), "{took:?}");
    }

    #[test]
    fn only_a_port_without_a_process_refuses() {
        timed(async |port, mut near, _far| {
            let refusal = async |key| port.clone().dial(PEER, key).await.unwrap_err().kind();
            assert_eq!(refusal(PublicKey([2; 32])).await, ErrorKind::InvalidData);
            port.network.unplug(PEER);
            assert!(near.read_u8().await.is_err());
            assert_eq!(refusal(KEY).await, ErrorKind::ConnectionRefused);
        });
    }
}
