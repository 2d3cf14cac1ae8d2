//! Sends updates open-loop, and times their acknowledgements and their solutions from when they were due.
//!
//! This thread writes, because its timer is exact. One other thread reads all connections.

use std::io::{ErrorKind, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use clap::ValueEnum;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::runtime::Handle;

use crate::http::{
    Client, HOST, Session, due_time, encode_request, encode_upload, is_frame, number_after,
};
use crate::open_loop::{TIMEOUT, sleep_until};

/// Connections for single requests. If all are busy, an update waits, and that counts as latency.
const CONNECTIONS: usize = 64;
const FOLLOWED_ENTRIES: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Transport {
    /// One request for each update
    Requests,
    /// One NDJSON stream for all updates
    Stream,
}

/// An update that has been sent, and what has become of it.
struct Sent {
    session: usize,
    due: Instant,
    acknowledged: Option<Observed>,
}

#[derive(Clone, Copy)]
struct Observed {
    version: u64,
    time: Instant,
}

/// The solved versions that one subscriber has read, in ascending order.
type Solutions = Arc<Mutex<Vec<Observed>>>;

/// The latencies of a run. An update that is rejected, or not done in time, counts as [`TIMEOUT`].
pub(super) struct Latencies {
    pub acknowledged: Vec<Duration>,
    /// One for each update and subscriber of its session.
    pub solved: Vec<Duration>,
}

/// A connection that carries updates.
struct Uplink {
    socket: TcpStream,
    /// Passes each update to the reader, which expects the acknowledgements in this order.
    awaited: Sender<Sent>,
}

/// The connections of all clients to one server.
pub(super) struct Clients {
    transport: Transport,
    uplinks: Vec<Uplink>,
    /// The updates that have a response, each with the number of its uplink.
    responses: Receiver<(usize, Sent)>,
    /// The subscribers of each session.
    subscribers: Vec<Vec<Solutions>>,
}

impl Transport {
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Stream => "stream",
        }
    }

    pub(super) fn encode(self, session: &Session, mut update: Value) -> Vec<u8> {
        match self {
            Self::Requests => {
                let target = session.target("POST", "/costs");
                encode_request(&target, HOST, update.to_string().as_bytes())
            }
            Self::Stream => {
                update["session_id"] = session.id.clone().into();
                let line = format!("{update}\n");
                format!("{:x}\r\n{line}\r\n", line.len()).into_bytes()
            }
        }
    }

    /// Returns a text that each response to an update has once, before its first closing brace.
    fn response_marker(self) -> &'static str {
        match self {
            Self::Requests => "HTTP/1.1 ",
            Self::Stream => r#""status":""#,
        }
    }
}

impl Clients {
    pub(super) fn connect(runtime: &Handle, address: SocketAddr, transport: Transport) -> Self {
        let (respond, responses) = channel();
        let count = if transport == Transport::Requests { CONNECTIONS } else { 1 };
        let connect = |number: usize| {
            let mut socket = Client::connect(address).into_socket();
            if transport == Transport::Stream {
                let head = encode_upload("POST /api/v1/swarm/costs", HOST);
                socket.write_all(head.as_bytes()).expect("the connection is open");
            }

            let (awaited, sent) = channel();
            let respond = respond.clone();
            read_pieces(runtime, &socket, b'}', move |piece| {
                if piece.contains(transport.response_marker())
                    && let Ok(sent) = sent.try_recv()
                {
                    let is_accepted = piece.contains(r#""status":"accepted""#);
                    let acknowledged =
                        observe(piece, r#""system_version":"#).filter(|_| is_accepted);
                    // The receiver is gone if the run has given up.
                    let _ = respond.send((number, Sent { acknowledged, ..sent }));
                }
            });
            Uplink { socket, awaited }
        };
        let uplinks = (0..count).map(connect).collect();
        Self { transport, uplinks, responses, subscribers: vec![] }
    }

    /// Adds `count` subscribers to the next session, which has `order` unknowns.
    pub(super) fn subscribe(
        &mut self,
        runtime: &Handle,
        address: SocketAddr,
        session: &Session,
        order: usize,
        count: usize,
    ) {
        let indices = (0..FOLLOWED_ENTRIES).map(|entry| entry * order / FOLLOWED_ENTRIES);
        let followed = Vec::from_iter(indices.map(|index| index.to_string())).join(",");
        let subscribe = |_| {
            let mut client = Client::connect(address);
            client.send(&session.target("GET", &format!("/stream?follow={followed}")), "");
            client.frames().next().expect("the stream begins with a frame");

            let solutions = Solutions::default();
            let shared = Arc::clone(&solutions);
            read_pieces(runtime, &client.into_socket(), b'\n', move |line| {
                if is_frame(line, "iteration_update") {
                    let mut solutions = shared.lock().expect("no reader panics");
                    solutions.extend(observe(line, r#""settled_version":"#));
                }
            });
            solutions
        };
        self.subscribers.push((0..count).map(subscribe).collect());
    }

    /// Sends the encoded `updates` at `rate` per second, each with the number of its session, and waits for
    /// their solutions.
    pub(super) fn run(&mut self, updates: &[(usize, Vec<u8>)], rate: u64) -> Latencies {
        let start = Instant::now();
        let deadline = due_time(start, rate, updates.len()) + TIMEOUT;
        let mut done = self.send_all(updates, start, rate, deadline);
        while done.len() < updates.len()
            && let Some((_, sent)) = self.next_response(deadline)
        {
            done.push(sent);
        }
        for sent in done.iter().filter(|sent| sent.acknowledged.is_some()) {
            while self.solved_times(sent).any(|time| time.is_none()) && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(10));
            }
        }
        self.latencies(&done, updates.len() - done.len())
    }

    /// Returns the latencies of the updates that are `done`, and of so many `unanswered` ones.
    fn latencies(&self, done: &[Sent], unanswered: usize) -> Latencies {
        let mut latencies = Latencies {
            acknowledged: vec![TIMEOUT; unanswered],
            solved: vec![TIMEOUT; unanswered * self.subscribers[0].len()],
        };
        for sent in done {
            let latency = |time: Option<Instant>| time.map_or(TIMEOUT, |time| time - sent.due);
            latencies.acknowledged.push(latency(sent.acknowledged.map(|observed| observed.time)));
            latencies.solved.extend(self.solved_times(sent).map(latency));
        }
        latencies
    }

    /// Returns those of the updates that have got their response meanwhile.
    fn send_all(
        &mut self,
        updates: &[(usize, Vec<u8>)],
        start: Instant,
        rate: u64,
        deadline: Instant,
    ) -> Vec<Sent> {
        let mut done = vec![];
        let mut idle = (0..self.uplinks.len()).rev().collect::<Vec<_>>();
        for (index, (session, bytes)) in updates.iter().enumerate() {
            let due = due_time(start, rate, index);
            sleep_until(due);

            let number = if self.transport == Transport::Stream {
                0
            } else if let Some(number) = idle.pop() {
                number
            } else {
                let Some((number, sent)) = self.next_response(deadline) else { break };
                done.push(sent);
                number
            };

            let uplink = &mut self.uplinks[number];
            let sent = Sent { session: *session, due, acknowledged: None };
            uplink.awaited.send(sent).expect("the connection is open");
            if !write_until(&mut uplink.socket, bytes, deadline) {
                break;
            }
        }
        done
    }

    fn next_response(&self, deadline: Instant) -> Option<(usize, Sent)> {
        self.responses.recv_timeout(deadline.checked_duration_since(Instant::now())?).ok()
    }

    /// Returns when each subscriber has first read a solution that includes an update.
    fn solved_times(&self, sent: &Sent) -> impl Iterator<Item = Option<Instant>> {
        self.subscribers[sent.session].iter().map(|solutions| {
            let version = sent.acknowledged?.version;
            let solutions = solutions.lock().expect("no reader panics");
            let first = solutions.partition_point(|solution| solution.version < version);
            Some(solutions.get(first)?.time)
        })
    }
}

fn observe(text: &str, field: &str) -> Option<Observed> {
    Some(Observed { version: number_after(text, field)?, time: Instant::now() })
}

/// Passes what arrives on `socket` to `receive`, in pieces that end with `delimiter`. The socket no longer blocks.
fn read_pieces(
    runtime: &Handle,
    socket: &TcpStream,
    delimiter: u8,
    mut receive: impl FnMut(&str) + Send + 'static,
) {
    let socket = socket.try_clone().expect("the socket is open");
    socket.set_nonblocking(true).expect("the socket is open");
    runtime.spawn(async move {
        let socket =
            tokio::net::TcpStream::from_std(socket).expect("the runtime has an I/O driver");
        let mut reader = BufReader::with_capacity(1 << 16, socket);
        let mut piece = vec![];
        while reader.read_until(delimiter, &mut piece).await.is_ok_and(|length| length > 0) {
            receive(str::from_utf8(&piece).expect("responses are text"));
            piece.clear();
        }
    });
}

/// Writes all `bytes` to a socket that does not block, and returns whether that was done by the `deadline`.
fn write_until(socket: &mut TcpStream, mut bytes: &[u8], deadline: Instant) -> bool {
    while !bytes.is_empty() && Instant::now() < deadline {
        match socket.write(bytes) {
            Ok(length) => bytes = &bytes[length..],
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                std::thread::sleep(Duration::from_millis(1));
            }
            Err(_) => return false,
        }
    }
    bytes.is_empty()
}
