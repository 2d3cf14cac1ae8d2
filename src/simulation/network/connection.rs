//! One connection of a simulated network: two bounded queues of bytes, each byte with the moment of its arrival.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{Network, State};
use crate::ids::NodeId;
use crate::runtime::clock::{Clock, Sleep};
use crate::runtime::moment::Moment;

/// What may be written and not yet read, in each direction. It is little, so that small worlds fill it.
const UNREAD_BYTES_MAX: usize = 16 << 10;

/// A slow reader takes so many bytes, and then pauses for so long.
const SLOW_READ_BYTES: usize = 64;
const SLOW_READ_PAUSE: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub struct Connection {
    nodes: [NodeId; 2],
    /// What each of the nodes has sent.
    pipes: [Pipe; 2],
    breaks_at: Option<Moment>,
    open_ends: u8,
}

#[derive(Debug, Default)]
struct Pipe {
    /// An empty packet ends the stream.
    packets: VecDeque<(Moment, Vec<u8>)>,
    unread_bytes: usize,
    /// What is written from now on is lost.
    is_mute: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

/// One end of a connection.
#[derive(Debug)]
pub struct End {
    network: Network,
    connection: u64,
    /// Its index in the connection's nodes.
    side: usize,
    reads_from: Moment,
    read_alarm: Alarm,
    write_alarm: Alarm,
}

/// Wakes a task at a moment.
#[derive(Debug, Default)]
struct Alarm(Option<Pin<Box<Sleep>>>);

impl Alarm {
    fn set(&mut self, clock: &Clock, at: Option<Moment>, context: &mut Context<'_>) {
        self.0 = at.map(|at| Box::pin(clock.sleep(at.since(clock.now()))));
        if let Some(sleep) = &mut self.0 {
            assert!(sleep.as_mut().poll(context).is_pending());
        }
    }
}

impl Connection {
    /// If it joins these two, it loses what `node` sends from now on, and breaks `at` that moment.
    pub fn doom(&mut self, node: NodeId, peer: NodeId, at: Moment) {
        let sides = [[node, peer], [peer, node]];
        let Some(side) = sides.iter().position(|nodes| *nodes == self.nodes) else { return };
        self.pipes[side].is_mute = true;
        self.breaks_at = Some(self.breaks_at.map_or(at, |before| before.min(at)));
        for pipe in &mut self.pipes {
            pipe.reader.take().into_iter().chain(pipe.writer.take()).for_each(Waker::wake);
        }
    }

    fn check(&self, now: Moment) -> io::Result<()> {
        match self.breaks_at.is_some_and(|at| at <= now) {
            true => Err(ErrorKind::ConnectionReset.into()),
            false => Ok(()),
        }
    }
}

impl Pipe {
    /// Reads of the first packet.
    fn read(&mut self, buffer: &mut ReadBuf<'_>, bytes_max: usize) {
        let Some((_, packet)) = self.packets.front_mut() else { return };
        let length = packet.len().min(buffer.remaining()).min(bytes_max);
        buffer.put_slice(packet.drain(..length).as_slice());
        if length > 0 && packet.is_empty() {
            self.packets.pop_front();
        }
        self.unread_bytes -= length;
        self.writer.take().into_iter().for_each(Waker::wake);
    }
}

impl End {
    /// Connects two nodes.
    pub fn pair(network: &Network, nodes: [NodeId; 2]) -> [Self; 2] {
        let mut state = network.state();
        state.connections_made += 1;
        let (connection, pipes) = (state.connections_made, Default::default());
        let made = Connection { nodes, pipes, breaks_at: None, open_ends: 2 };
        state.connections.insert(connection, made);
        [0, 1].map(|side| Self {
            network: network.clone(),
            connection,
            side,
            reads_from: Moment::default(),
            read_alarm: Alarm::default(),
            write_alarm: Alarm::default(),
        })
    }

    fn connection<'s>(&self, state: &'s mut State) -> &'s mut Connection {
        state.connections.get_mut(&self.connection).expect("it stays while it has an end")
    }

    fn send(&self, state: &mut State, packet: &[u8]) {
        let (nodes, now) = (self.connection(state).nodes, self.network.clock.now());
        let arrival = state.arrival(nodes[self.side], nodes[1 - self.side], now);
        let pipe = &mut self.connection(state).pipes[self.side];
        if !pipe.is_mute {
            pipe.unread_bytes += packet.len();
            pipe.packets.push_back((arrival, packet.to_vec()));
            pipe.reader.take().into_iter().for_each(Waker::wake);
        }
    }
}

impl AsyncRead for End {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let end = self.get_mut();
        let (mut state, now) = (end.network.state(), end.network.clock.now());
        let node = end.connection(&mut state).nodes[end.side];
        let is_slow = state.slow_readers.get(&node).is_some_and(|until| now < *until);
        let connection = end.connection(&mut state);
        connection.check(now)?;
        let pipe = &mut connection.pipes[1 - end.side];
        let due = pipe.packets.front().map(|(arrival, _)| end.reads_from.max(*arrival));
        if due.is_none_or(|due| now < due) {
            pipe.reader = Some(context.waker().clone());
            let next = due.into_iter().chain(connection.breaks_at).min();
            end.read_alarm.set(&end.network.clock, next, context);
            return Poll::Pending;
        }
        if is_slow {
            end.reads_from = now.after(SLOW_READ_PAUSE);
        }
        pipe.read(buffer, if is_slow { SLOW_READ_BYTES } else { usize::MAX });
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for End {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let end = self.get_mut();
        let mut state = end.network.state();
        let connection = end.connection(&mut state);
        connection.check(end.network.clock.now())?;
        let pipe = &mut connection.pipes[end.side];
        let room = UNREAD_BYTES_MAX - pipe.unread_bytes;
        if room == 0 {
            pipe.writer = Some(context.waker().clone());
            end.write_alarm.set(&end.network.clock, connection.breaks_at, context);
            return Poll::Pending;
        }
        let length = bytes.len().min(room);
        if length > 0 {
            end.send(&mut state, &bytes[..length]);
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

impl Drop for End {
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
