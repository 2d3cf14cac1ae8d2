//! A bidirectional message connection between two nodes, with a handshake, keepalives and
//! backpressure.
//!
//! In the handshake, each side sends the oldest and the newest format that it supports, in two bytes
//! each, and its lease duration in milliseconds, in four. The ranges must overlap. The longer lease
//! becomes the idle timeout. Each side sends three pings per timeout period and disconnects from a peer
//! that is silent for a whole period, so both ends detect a failure even if the network does not report it.
//!
//! The send queue is bounded to `MAX_QUEUED_MESSAGES` short messages and one long message. Further
//! senders wait, without blocking other connections.

use std::cell::Cell;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::try_join3;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use weir_policy::formats::FormatRange;
use weir_protocol::status::RejectedLinks;
use weir_runtime::environment::Environment;
use weir_runtime::event::Event;
use weir_runtime::links::ByteStream;

use crate::chunk::{
    ChunkKind, ChunkReader, MAX_CHUNK_BYTES, MAX_MESSAGE_BYTES, MessageError, write_chunk,
};
use crate::message::Message;

/// Maximum number of short (single-chunk) messages in the send queue, which take at most 16 MiB.
const MAX_QUEUED_MESSAGES: usize = 256;
/// Maximum number of requests and streams that may be in progress at once on one connection between
/// two nodes.
pub(crate) const MAX_OPEN_CALLS: usize = 1 << 16;
/// Number of keepalive pings per idle timeout, which is the longer of the two nodes' lease
/// durations.
pub(crate) const PINGS_PER_LEASE: u32 = 3;

/// Why a connection between two cluster nodes failed or closed, or a message could not be sent on
/// it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    #[error("connection refused; check that the peer is running")]
    ConnectionRefused,
    #[error("connection closed; check the peer and the network")]
    Closed,
    #[error("the peer was silent for a full lease period; check the peer and the network")]
    TimedOut,
    #[error("the peer is shutting down; use another node")]
    ShuttingDown,
    #[error("the peer has lost its lease; check its connection to the store")]
    LeaseLost,
    #[error(
        "the peer's key does not match any lease; check that both nodes use the same `--store`"
    )]
    UnknownKey,
    #[error(
        "the peer supports format {peer}, but this node supports format {own}; upgrade the older node"
    )]
    VersionMismatch { peer: FormatRange, own: FormatRange },
    #[error(
        "invalid message from the peer ({0}); check that both nodes run compatible versions of weir"
    )]
    Malformed(#[from] MessageError),
    #[error(
        "the message exceeds the limit of {} MiB; send the request directly to the session's \
         owner",
        MAX_MESSAGE_BYTES >> 20
    )]
    TooLong,
    #[error("too many open calls on this connection (limit {MAX_OPEN_CALLS}); retry later")]
    TooManyCalls,
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::ConnectionRefused {
            Self::ConnectionRefused
        } else {
            Self::Closed
        }
    }
}

/// What all of a node's connections to other nodes share: its environment, its lease duration,
/// its formats and the counts of rejected connections.
#[derive(Debug)]
pub struct LinkContext {
    pub environment: Environment,
    /// This node's lease duration, which is also the minimum idle timeout.
    pub lease: Duration,
    formats: FormatRange,
    rejected: Mutex<RejectedLinks>,
}

impl LinkContext {
    pub fn new(environment: Environment, lease: Duration, formats: FormatRange) -> Self {
        Self { environment, lease, formats, rejected: Mutex::default() }
    }

    pub fn rejected(&self) -> RejectedLinks {
        *self.rejected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts and logs a disconnect caused by an unknown key, a version mismatch or a malformed
    /// message. Ignores other errors.
    pub fn record_disconnect(&self, peer: Option<SocketAddr>, error: &LinkError) {
        let mut rejected = self.rejected.lock().unwrap_or_else(PoisonError::into_inner);
        let count = match error {
            LinkError::UnknownKey => &mut rejected.unknown_key,
            LinkError::VersionMismatch { .. } => &mut rejected.version_mismatch,
            LinkError::Malformed(_) => &mut rejected.malformed_message,
            LinkError::ConnectionRefused
            | LinkError::Closed
            | LinkError::TimedOut
            | LinkError::ShuttingDown
            | LinkError::LeaseLost
            | LinkError::TooLong
            | LinkError::TooManyCalls => return,
        };
        *count += 1;
        // Log only at powers of two, so that an unauthenticated peer cannot flood the log.
        if count.is_power_of_two() {
            self.environment
                .recorder
                .record(Event::LinkRejected { peer, error: error.to_string() });
        }
    }

    /// Exchanges formats and lease durations on a new connection.
    ///
    /// # Errors
    /// Fails if no format is common to both, the connection closes, or the peer does not respond
    /// within one lease period.
    pub async fn handshake(
        &self,
        mut stream: Box<dyn ByteStream>,
    ) -> Result<EstablishedStream, LinkError> {
        let exchange = async {
            let own = self.formats;
            let lease_ms = u32::try_from(self.lease.as_millis()).unwrap_or(u32::MAX);
            let greeting = [[0, own.oldest, 0, own.newest], lease_ms.to_be_bytes()];
            stream.write_all(greeting.as_flattened()).await?;
            stream.flush().await?;

            let [oldest, newest] = [stream.read_u16().await?, stream.read_u16().await?]
                .map(|format| u8::try_from(format).unwrap_or(u8::MAX));
            let peer = FormatRange { oldest, newest };
            if !own.overlaps(peer) {
                return Err(LinkError::VersionMismatch { peer, own });
            }
            let lease = Duration::from_millis(stream.read_u32().await?.into());
            Ok(EstablishedStream { stream, idle_timeout: lease.max(self.lease) })
        };
        self.environment.clock.timeout(self.lease, exchange).await.ok_or(LinkError::TimedOut)?
    }
}

/// A connection to another node after the two have exchanged their formats and agreed on an
/// idle timeout.
pub struct EstablishedStream {
    stream: Box<dyn ByteStream>,
    idle_timeout: Duration,
}

/// A handle for queuing messages to send to another node on one connection, with backpressure. It
/// can be cloned and used from any thread.
#[derive(Debug, Clone)]
pub struct Outbox {
    context: Arc<LinkContext>,
    queue: mpsc::UnboundedSender<Outgoing>,
    short_permits: Arc<Semaphore>,
    long_permit: Arc<Semaphore>,
}

/// An encoded message in the send queue. Empty `bytes` stand for a ping.
#[derive(Debug)]
struct Outgoing {
    bytes: Vec<u8>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Outbox {
    /// Waits for a slot in the send queue and enqueues `message`. A long message is encoded on the
    /// blocking pool, after it has obtained its slot.
    ///
    /// # Errors
    /// Fails if the connection is closed or the message is too long. Nothing is sent in either
    /// case.
    pub async fn send(&self, message: Message) -> Result<(), LinkError> {
        let permit = Arc::clone(&self.short_permits).acquire_owned().await.ok();
        let outgoing = match message.to_bytes(MAX_CHUNK_BYTES) {
            Some(bytes) => Outgoing { bytes, _permit: permit },
            None => {
                drop(permit);
                let permit = Arc::clone(&self.long_permit).acquire_owned().await.ok();
                let encode = move || {
                    Some(Outgoing { bytes: message.to_bytes(MAX_MESSAGE_BYTES)?, _permit: permit })
                };
                let encoded = self.context.environment.spawn_blocking(encode).await;
                encoded.map_err(|_| LinkError::Closed)?.ok_or(LinkError::TooLong)?
            }
        };
        self.queue.send(outgoing).map_err(|_| LinkError::Closed)
    }

    /// Enqueues a small control message without waiting for a slot. The queue stays bounded because
    /// there is at most one control message per regular message.
    pub(crate) fn send_control(&self, message: &Message) {
        let bytes = message.to_bytes(MAX_CHUNK_BYTES).expect("a control message fits in one chunk");
        // A closed connection is reported by `Connection::run`.
        let _ = self.queue.send(Outgoing { bytes, _permit: None });
    }

    fn ping(&self) {
        // If the queue is full, the queued messages serve as keepalives.
        if let Ok(permit) = Arc::clone(&self.short_permits).try_acquire_owned() {
            let _ = self.queue.send(Outgoing { bytes: vec![], _permit: Some(permit) });
        }
    }
}

/// The driver of one connection between nodes, which owns the queue of outgoing messages. Nothing
/// is sent or received until [`run`](Self::run) is called.
#[derive(Debug)]
pub struct Connection {
    outbox: Outbox,
    queue: mpsc::UnboundedReceiver<Outgoing>,
}

impl Connection {
    pub fn new(context: &Arc<LinkContext>) -> (Self, Outbox) {
        let (sender, queue) = mpsc::unbounded_channel();
        let outbox = Outbox {
            context: Arc::clone(context),
            queue: sender,
            short_permits: Arc::new(Semaphore::new(MAX_QUEUED_MESSAGES)),
            long_permit: Arc::new(Semaphore::new(1)),
        };
        (Self { outbox: outbox.clone(), queue }, outbox)
    }

    /// Sends queued messages and passes each received message to `on_message`. Returns the error
    /// that closed the connection.
    pub async fn run(
        self,
        EstablishedStream { stream, idle_timeout }: EstablishedStream,
        on_message: impl FnMut(Message) -> Result<(), MessageError>,
    ) -> LinkError {
        let Self { outbox, queue } = self;
        let (reader, writer) = tokio::io::split(stream);
        let missed_pings = MissedPings::default();
        let read = read_loop(reader, &outbox.context.environment, &missed_pings, on_message);
        let Err(error) = try_join3(
            keep_alive(&outbox, &missed_pings, idle_timeout),
            write_loop(writer, queue),
            read,
        )
        .await;
        error
    }
}

/// Number of pings sent since data was last received, or `None` while this side is not reading.
/// Counting pings instead of measuring time keeps a node that was paused from timing out a healthy
/// peer.
type MissedPings = Cell<Option<u32>>;

async fn keep_alive(
    outbox: &Outbox,
    missed_pings: &MissedPings,
    idle_timeout: Duration,
) -> Result<Infallible, LinkError> {
    loop {
        outbox.context.environment.clock.sleep(idle_timeout / PINGS_PER_LEASE).await;
        if missed_pings.get() == Some(PINGS_PER_LEASE) {
            return Err(LinkError::TimedOut);
        }
        missed_pings.set(missed_pings.get().map(|pings| pings + 1));
        outbox.ping();
    }
}

async fn read_loop(
    mut reader: impl AsyncRead + Unpin,
    environment: &Environment,
    missed_pings: &MissedPings,
    mut on_message: impl FnMut(Message) -> Result<(), MessageError>,
) -> Result<Infallible, LinkError> {
    let mut chunks = ChunkReader::new(MAX_MESSAGE_BYTES);
    let mut buffer = BytesMut::new();
    loop {
        missed_pings.set(Some(0));
        buffer.reserve(MAX_CHUNK_BYTES / 4);
        if reader.read_buf(&mut buffer).await? == 0 {
            return Err(LinkError::Closed);
        }
        missed_pings.set(None);
        while let Some(bytes) = chunks.next_message(&mut buffer)? {
            let is_short = bytes.len() <= MAX_CHUNK_BYTES;
            let decode = move || Message::from_bytes(&bytes);
            let message = if is_short {
                decode()?
            } else {
                environment.spawn_blocking(decode).await.map_err(|_| LinkError::Closed)??
            };
            on_message(message)?;
        }
    }
}

/// A message that takes several chunks, and the number of its bytes that have been written.
struct LongMessage {
    message: Outgoing,
    written: usize,
}

/// Alternates between writing the queued short messages and one chunk of the current long message.
async fn write_loop(
    mut writer: impl AsyncWrite + Unpin,
    mut queue: mpsc::UnboundedReceiver<Outgoing>,
) -> Result<Infallible, LinkError> {
    let mut out = vec![];
    let mut long: Option<LongMessage> = None;
    loop {
        // Wait for a message only if there is nothing left to write.
        let mut first = match long {
            None => Some(queue.recv().await.ok_or(LinkError::Closed)?),
            Some(_) => None,
        };
        while out.len() < MAX_CHUNK_BYTES
            && let Some(next) = first.take().or_else(|| queue.try_recv().ok())
        {
            match next.bytes.len() {
                0 => write_chunk(&mut out, ChunkKind::Ping, &[]),
                1..=MAX_CHUNK_BYTES => write_chunk(&mut out, ChunkKind::Whole, &next.bytes),
                _ => long = Some(LongMessage { message: next, written: 0 }),
            }
        }

        if let Some(LongMessage { message, written }) = long.take() {
            let rest = &message.bytes[written..];
            if rest.len() <= MAX_CHUNK_BYTES {
                write_chunk(&mut out, ChunkKind::LastPart, rest);
            } else {
                write_chunk(&mut out, ChunkKind::Part, &rest[..MAX_CHUNK_BYTES]);
                long = Some(LongMessage { message, written: written + MAX_CHUNK_BYTES });
            }
        }

        writer.write_all(&out).await?;
        writer.flush().await?;
        out.clear();
    }
}
