//! One connection of the simulated network: two bounded byte queues in which each packet has an
//! arrival time.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use weir_policy::ids::NodeId;
use weir_runtime::clock::{Clock, Sleep};
use weir_runtime::moment::Moment;
use weir_runtime::recorder::EventSink;

use super::tap::Tap;
use super::{Network, State};

/// Maximum number of unread bytes per direction. It is small so that small scenarios exercise
/// backpressure.
const MAX_UNREAD_BYTES: usize = 16 << 10;

/// Number of bytes that a slow reader consumes between pauses.
const SLOW_READ_BYTES: usize = 64;
const SLOW_READ_PAUSE: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(crate) struct Connection {
    nodes: [NodeId; 2],
    /// The two one-way byte queues of a simulated connection; `pipes[i]` holds the data sent by
    /// `nodes[i]`.
    pipes: [Pipe; 2],
    reset_at: Option<Moment>,
    open_ends: u8,
    tap: Option<Box<Tap>>,
}

#[derive(Debug, Default)]
struct Pipe {
    /// Packets with their arrival times. An empty packet marks the end of the stream.
    packets: VecDeque<(Moment, Vec<u8>)>,
    unread_bytes: usize,
    /// Whether further writes in this direction of a simulated connection are silently discarded,
    /// because the sender has exited or its replies are being lost.
    drops_writes: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// One node's end of a simulated TCP-like connection, which reads and writes bytes subject to the
/// network's latency and faults.
#[derive(Debug)]
pub(crate) struct Socket {
    network: Network,
    connection: u64,
    /// Which end of the simulated connection this socket is: 0 or 1, an index into the connection's
    /// `nodes`.
    side: usize,
    next_read_at: Moment,
    read_timer: Timer,
    write_timer: Timer,
}

/// Wakes a task at a given time.
#[derive(Debug, Default)]
struct Timer(Option<Pin<Box<Sleep>>>);

impl Timer {
    fn set(&mut self, clock: &Clock, at: Option<Moment>, context: &mut Context<'_>) {
        self.0 = at.map(|at| Box::pin(clock.sleep(at.since(clock.now()))));
        if let Some(sleep) = &mut self.0 {
            assert!(sleep.as_mut().poll(context).is_pending());
        }
    }
}

impl Connection {
    /// Discards further writes by `node` and resets the connection at `at`. Does nothing unless the
    /// connection is between `node` and `peer`.
    pub(crate) fn schedule_reset(&mut self, node: NodeId, peer: NodeId, at: Moment) {
        let sides = [[node, peer], [peer, node]];
        let Some(side) = sides.iter().position(|nodes| *nodes == self.nodes) else { return };
        self.pipes[side].drops_writes = true;
        self.reset_at = Some(self.reset_at.map_or(at, |previous| previous.min(at)));
        for pipe in &mut self.pipes {
            for waker in pipe.reader.take().into_iter().chain(pipe.writer.take()) {
                waker.wake();
            }
        }
    }

    fn check_open(&self, now: Moment) -> io::Result<()> {
        if self.reset_at.is_some_and(|at| at <= now) {
            Err(ErrorKind::ConnectionReset.into())
        } else {
            Ok(())
        }
    }
}

impl Pipe {
    /// Moves up to `max_bytes` from the oldest unread packet of a simulated connection into
    /// `buffer`, and wakes a blocked writer.
    fn read(&mut self, buffer: &mut ReadBuf<'_>, max_bytes: usize) {
        let Some((_, packet)) = self.packets.front_mut() else { return };
        let length = packet.len().min(buffer.remaining()).min(max_bytes);
        buffer.put_slice(packet.drain(..length).as_slice());
        // The empty packet that ends the stream stays, so that later reads see the end too.
        if length > 0 && packet.is_empty() {
            self.packets.pop_front();
        }
        self.unread_bytes -= length;
        if let Some(waker) = self.writer.take() {
            waker.wake();
        }
    }
}

impl Socket {
    /// Creates a byte-stream connection between two nodes on the simulated network, and returns its
    /// two sockets in the order of `nodes`.
    pub(crate) fn pair(network: &Network, nodes: [NodeId; 2]) -> [Self; 2] {
        let mut state = network.state();
        state.connection_count += 1;
        let connection = state.connection_count;
        let pipes = Default::default();
        let trace = &network.trace;
        let tap = trace.traces_messages().then(|| Box::new(Tap::new(trace.clone(), nodes)));
        let entry = Connection { nodes, pipes, reset_at: None, open_ends: 2, tap };
        state.connections.insert(connection, entry);
        [0, 1].map(|side| Self {
            network: network.clone(),
            connection,
            side,
            next_read_at: Moment::default(),
            read_timer: Timer::default(),
            write_timer: Timer::default(),
        })
    }

    fn connection<'s>(&self, state: &'s mut State) -> &'s mut Connection {
        state
            .connections
            .get_mut(&self.connection)
            .expect("a connection exists until both ends are dropped")
    }

    fn send(&self, state: &mut State, packet: &[u8]) {
        let nodes = self.connection(state).nodes;
        let now = self.network.clock.now();
        let arrival = state.arrival_time(nodes[self.side], nodes[1 - self.side], now);
        let pipe = &mut self.connection(state).pipes[self.side];
        if !pipe.drops_writes {
            pipe.unread_bytes += packet.len();
            pipe.packets.push_back((arrival, packet.to_vec()));
            if let Some(waker) = pipe.reader.take() {
                waker.wake();
            }
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let socket = self.get_mut();
        let mut state = socket.network.state();
        let now = socket.network.clock.now();
        let node = socket.connection(&mut state).nodes[socket.side];
        let is_slow = state.slow_readers.get(&node).is_some_and(|until| now < *until);
        let connection = socket.connection(&mut state);
        connection.check_open(now)?;

        let pipe = &mut connection.pipes[1 - socket.side];
        let due = pipe.packets.front().map(|(arrival, _)| socket.next_read_at.max(*arrival));
        if due.is_none_or(|due| now < due) {
            pipe.reader = Some(context.waker().clone());
            let next = due.into_iter().chain(connection.reset_at).min();
            socket.read_timer.set(&socket.network.clock, next, context);
            return Poll::Pending;
        }

        if is_slow {
            socket.next_read_at = now.after(SLOW_READ_PAUSE);
        }
        let filled = buffer.filled().len();
        pipe.read(buffer, if is_slow { SLOW_READ_BYTES } else { usize::MAX });
        if let Some(tap) = &mut connection.tap {
            tap.observe(now, 1 - socket.side, &buffer.filled()[filled..]);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let socket = self.get_mut();
        let mut state = socket.network.state();
        let connection = socket.connection(&mut state);
        connection.check_open(socket.network.clock.now())?;
        let pipe = &mut connection.pipes[socket.side];
        let capacity = MAX_UNREAD_BYTES - pipe.unread_bytes;
        if capacity == 0 {
            pipe.writer = Some(context.waker().clone());
            socket.write_timer.set(&socket.network.clock, connection.reset_at, context);
            return Poll::Pending;
        }
        let length = bytes.len().min(capacity);
        if length > 0 {
            socket.send(&mut state, &bytes[..length]);
        }
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.send(&mut self.network.state(), &[]);
        Poll::Ready(Ok(()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let mut state = self.network.state();
        self.send(&mut state, &[]);
        let connection = self.connection(&mut state);
        connection.open_ends -= 1;
        if connection.open_ends == 0 {
            state.connections.remove(&self.connection);
        }
    }
}
