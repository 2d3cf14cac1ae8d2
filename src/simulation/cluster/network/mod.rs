//! The simulated network between nodes. It provides exactly the guarantees of [`Links`].
//!
//! As with TCP, neither side is notified of a partition, and data in flight arrives when it heals,
//! possibly long after the sender has timed out. The link between a node and its clients is in
//! `client_link`.

mod connection;
mod decoder;
mod tap;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::sync::{mpsc, oneshot};
use weir_policy::ids::{NodeId, PublicKey};
use weir_runtime::clock::Clock;
use weir_runtime::links::{ByteStream, Links};
use weir_runtime::moment::Moment;

use self::connection::{Connection, Socket};
pub(crate) use self::decoder::Decoder;
use crate::cluster::store::node_at;
use crate::trace::Trace;

/// The simulated TCP-like network between the nodes of a cluster, with a fixed latency and
/// injectable partitions, lost replies and slow readers. Clones share state.
#[derive(Debug, Clone)]
pub struct Network {
    clock: Clock,
    trace: Trace,
    /// The lock is never contended, because a run is single-threaded.
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    nodes: u16,
    latency: Duration,
    /// End of the partition for each (sender, receiver) pair.
    cuts: BTreeMap<(NodeId, NodeId), Moment>,
    /// Time until which each node reads slowly.
    slow_readers: BTreeMap<NodeId, Moment>,
    /// The public key that identifies each simulated node's running process. A connection attempt
    /// that expects another key fails.
    live_keys: BTreeMap<NodeId, PublicKey>,
    listeners: BTreeMap<NodeId, mpsc::UnboundedSender<PendingConnection>>,
    connections: BTreeMap<u64, Connection>,
    connection_count: u64,
}

/// The handle through which one node process opens and accepts connections on the simulated
/// network.
#[derive(Debug, Clone)]
pub(crate) struct Port {
    network: Network,
    node: NodeId,
    key: PublicKey,
}

/// A connection waiting to be accepted.
#[derive(Debug)]
struct PendingConnection {
    dialer: Port,
    accepted: oneshot::Sender<Socket>,
}

impl Network {
    /// Creates a network of `nodes` nodes with the given one-way `latency`.
    pub fn new(clock: Clock, trace: Trace, nodes: u16, latency: Duration) -> Self {
        Self {
            clock,
            trace,
            state: Arc::new(Mutex::new(State { nodes, latency, ..State::default() })),
        }
    }

    /// Registers a newly booted process of `node` on the simulated network, and returns its handle
    /// for connections. It refuses connections until it listens.
    pub(crate) fn attach(&self, node: NodeId, key: PublicKey) -> Port {
        self.state().live_keys.insert(node, key);
        Port { network: self.clone(), node, key }
    }

    /// Removes a node's exited process from the simulated network, which resets its connections and
    /// refuses new ones.
    pub(crate) fn detach(&self, node: NodeId) {
        let mut state = self.state();
        state.live_keys.remove(&node);
        state.listeners.remove(&node);
        for peer in state.peers(node, None) {
            let reset_at = state.arrival_time(node, peer, self.clock.now());
            for connection in state.connections.values_mut() {
                connection.schedule_reset(node, peer, reset_at);
            }
        }
    }

    /// Blocks traffic from `node` to `peer` for `duration`, or to all nodes if `peer` is `None`.
    pub(crate) fn cut_one_way(&self, node: NodeId, peer: Option<NodeId>, duration: Duration) {
        let mut state = self.state();
        for peer in state.peers(node, peer) {
            let until = state.cuts.entry((node, peer)).or_default();
            *until = self.clock.now().after(duration).max(*until);
        }
    }

    /// Blocks traffic in both directions between `node` and `peer` for `duration`, or between
    /// `node` and all others if `peer` is `None`.
    pub fn cut(&self, node: NodeId, peer: Option<NodeId>, duration: Duration) {
        self.cut_one_way(node, peer, duration);
        let peers = self.state().peers(node, peer);
        for peer in peers {
            self.cut_one_way(peer, Some(node), duration);
        }
    }

    /// Drops everything that `node` sends on its current connections to `peer` (or to all nodes if
    /// `peer` is `None`), and resets them after `duration`.
    pub(crate) fn drop_replies(&self, node: NodeId, peer: Option<NodeId>, duration: Duration) {
        let mut state = self.state();
        let reset_at = self.clock.now().after(duration);
        for peer in state.peers(node, peer) {
            for connection in state.connections.values_mut() {
                connection.schedule_reset(node, peer, reset_at);
            }
        }
    }

    /// Makes `node` read slowly from all its connections for `duration`.
    pub(crate) fn slow_down(&self, node: NodeId, duration: Duration) {
        let mut state = self.state();
        let until = state.slow_readers.entry(node).or_default();
        *until = self.clock.now().after(duration).max(*until);
    }

    /// Waits for a packet to travel from one node to another.
    async fn transmit(&self, from: NodeId, to: NodeId) {
        let now = self.clock.now();
        let arrival = self.state().arrival_time(from, to, now);
        self.clock.sleep(arrival.since(now)).await;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn arrival_time(&self, from: NodeId, to: NodeId, sent_at: Moment) -> Moment {
        let healed = self.cuts.get(&(from, to)).copied().unwrap_or_default();
        sent_at.max(healed).after(self.latency)
    }

    /// Returns `only` if given, and otherwise all nodes except `node`.
    fn peers(&self, node: NodeId, only: Option<NodeId>) -> BTreeSet<NodeId> {
        let others = (0..self.nodes).map(NodeId).filter(|other| *other != node);
        others.filter(|other| only.is_none_or(|only| only == *other)).collect()
    }
}

impl Port {
    /// Starts listening. The returned future calls `serve` with each connection and its dialer's
    /// key, until the process exits.
    pub(crate) fn listen(
        self,
        serve: impl Fn(Box<dyn ByteStream>, PublicKey),
    ) -> impl Future<Output = ()> {
        let (listener, mut incoming) = mpsc::unbounded_channel();
        self.network.state().listeners.insert(self.node, listener);
        async move {
            while let Some(PendingConnection { dialer, accepted }) = incoming.recv().await {
                if self.is_alive() && dialer.is_alive() {
                    let [far, near] = Socket::pair(&self.network, [dialer.node, self.node]);
                    if accepted.send(far).is_ok() {
                        serve(Box::new(near), dialer.key);
                    }
                }
            }
        }
    }

    fn is_alive(&self) -> bool {
        self.network.state().live_keys.get(&self.node) == Some(&self.key)
    }

    /// Connects to `peer` in two round trips, like TCP with TLS. The peer's machine responds to the
    /// first and its process to the second.
    async fn dial(self, peer: NodeId, key: PublicKey) -> io::Result<Socket> {
        let Self { network, node, .. } = self.clone();
        network.transmit(node, peer).await;
        // A dialer retransmits until the return path is open too, so it never gets a stale refusal.
        network.transmit(peer, node).await;
        let listener = network.state().listeners.get(&peer).cloned();
        let listener = listener.ok_or(ErrorKind::ConnectionRefused)?;
        if network.state().live_keys.get(&peer) != Some(&key) {
            return Err(io::Error::new(
                ErrorKind::InvalidData,
                "the peer presented an unexpected key",
            ));
        }
        network.transmit(node, peer).await;
        let (accepted, end) = oneshot::channel();
        // If the listener is gone, `accepted` is dropped and the await below fails.
        let _ = listener.send(PendingConnection { dialer: self, accepted });
        let end = end.await;
        network.transmit(peer, node).await;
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
    use weir_protocol::values::timestamp::Timestamp;
    use weir_runtime::timeline::Timeline;

    use super::*;

    const LATENCY: Duration = Duration::from_micros(200);
    const SECOND: Duration = Duration::from_secs(1);
    const PEER: NodeId = NodeId(1);
    const KEY: PublicKey = PublicKey([1; 32]);

    /// Runs `test` with a dialer's port, the dialer's end of a connection and [`PEER`]'s end.
    /// Returns the elapsed virtual time.
    fn timed(test: impl AsyncFnOnce(Port, Socket, Box<dyn ByteStream>)) -> Duration {
        let timeline = Timeline::default();
        let clock = Clock::simulated(&timeline, Timestamp { unix_microseconds: 0 });
        let network = Network::new(clock.clone(), Trace::default(), 2, LATENCY);
        LocalSet::new().block_on(&timeline.runtime().unwrap(), async {
            let (served, mut streams) = mpsc::unbounded_channel();
            spawn_local(
                network.attach(PEER, KEY).listen(move |stream, _| drop(served.send(stream))),
            );
            let port = network.attach(NodeId(0), PublicKey([0; 32]));
            let near = port.clone().dial(PEER, KEY).await.unwrap();
            let started = clock.now();
            test(port, near, streams.recv().await.unwrap()).await;
            clock.now().since(started)
        })
    }

    #[test]
    fn one_way_cut_delivers_late_even_after_sender_closes() {
        let elapsed = timed(async |port, mut near, mut far| {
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
        assert_eq!(elapsed, SECOND + LATENCY);
    }

    #[test]
    fn lost_reply_resets_connection_after_request_arrives() {
        let elapsed = timed(async |port, mut near, mut far| {
            port.network.drop_replies(PEER, None, SECOND);
            near.write_u8(7).await.unwrap();
            assert_eq!(far.read_u8().await.unwrap(), 7);
            far.write_u8(8).await.unwrap();
            assert!(near.read_u8().await.is_err());
            assert!(far.read_u8().await.is_err());
        });
        assert_eq!(elapsed, SECOND);
    }

    #[test]
    fn slow_reader_applies_backpressure() {
        let elapsed = timed(async |port, mut near, mut far| {
            port.network.slow_down(PEER, SECOND);
            spawn_local(async move { far.read_to_end(&mut vec![]).await });
            near.write_all(&[0; 100_000]).await.unwrap();
        });
        assert!((SECOND..2 * SECOND).contains(&elapsed), "{elapsed:?}");
    }

    #[test]
    fn connection_is_refused_only_without_a_process() {
        timed(async |port, mut near, _far| {
            let dial_error = async |key| port.clone().dial(PEER, key).await.unwrap_err().kind();
            assert_eq!(dial_error(PublicKey([2; 32])).await, ErrorKind::InvalidData);
            port.network.detach(PEER);
            assert!(near.read_u8().await.is_err());
            assert_eq!(dial_error(KEY).await, ErrorKind::ConnectionRefused);
        });
    }
}
