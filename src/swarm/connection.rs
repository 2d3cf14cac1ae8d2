//! One connection between two nodes: it carries messages both ways until it breaks, and then says why.
//!
//! Each side first sends its version and the milliseconds of its lease, in four bytes each. The longer lease counts. A side
//! sends three signs of life in that time, and gives up a peer that is silent for all of it. So both ends learn of a
//! break, also of one that the network does not report.
//!
//! What waits to be sent is bounded: `MAX_QUEUED_MESSAGES` short messages and one long one. Further senders wait, and hold up
//! nobody who uses another connection.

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

use crate::protocol::status::RejectedLinks;
use crate::runtime::environment::Environment;
use crate::runtime::event::Event;
use crate::runtime::links::ByteStream;
use crate::swarm::chunk::{
    ChunkKind, ChunkReader, MAX_CHUNK_BYTES, MAX_MESSAGE_BYTES, MessageError, write_chunk,
};
use crate::swarm::message::{Message, VERSION};

/// Short messages that wait to be written: 16 MiB at most.
const MAX_QUEUED_MESSAGES: usize = 256;
/// Calls that are open over one connection.
pub const MAX_OPEN_CALLS: usize = 1 << 16;
/// Signs of life in one lease.
pub const PINGS_PER_LEASE: u32 = 3;

/// Why a connection has ended, or does not carry a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    #[error("nobody listens at its port any more")]
    ConnectionRefused,
    #[error("the connection has ended")]
    Closed,
    #[error("it has been silent for a whole lease")]
    TimedOut,
    #[error("it is shutting down")]
    ShuttingDown,
    #[error("it has lost its lease")]
    LeaseLost,
    #[error("no lease shows its key")]
    UnknownKey,
    #[error("it speaks version {0} of the messages between nodes, and this node version {VERSION}")]
    VersionMismatch(u32),
    #[error("it has sent a broken message: {0}")]
    Malformed(#[from] MessageError),
    #[error("a message would have more than {MAX_MESSAGE_BYTES} bytes")]
    TooLong,
    #[error("{MAX_OPEN_CALLS} calls are open already")]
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

/// What all connections of a node have in common.
#[derive(Debug)]
pub struct LinkContext {
    pub environment: Environment,
    /// How long a peer may be silent.
    pub lease: Duration,
    rejected: Mutex<RejectedLinks>,
}

impl LinkContext {
    pub fn new(environment: Environment, lease: Duration) -> Self {
        Self { environment, lease, rejected: Mutex::default() }
    }

    pub fn rejected(&self) -> RejectedLinks {
        *self.rejected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts and records the end of a connection, if the peer is to blame for it.
    pub fn record_disconnect(&self, peer: Option<SocketAddr>, error: &LinkError) {
        let mut rejected = self.rejected.lock().unwrap_or_else(PoisonError::into_inner);
        let count = match error {
            LinkError::UnknownKey => &mut rejected.unknown_key,
            LinkError::VersionMismatch(_) => &mut rejected.version_mismatch,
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
        // A stranger is not to fill the log.
        if count.is_power_of_two() {
            self.environment
                .recorder
                .record(Event::LinkRejected { peer, error: error.to_string() });
        }
    }

    /// Exchanges versions over a new connection.
    ///
    /// # Errors
    /// The peer is not understood, or does not answer within a lease.
    pub async fn handshake(
        &self,
        mut stream: Box<dyn ByteStream>,
    ) -> Result<EstablishedStream, LinkError> {
        let exchange = async {
            let lease_ms = u32::try_from(self.lease.as_millis()).unwrap_or(u32::MAX);
            stream.write_all([VERSION, lease_ms].map(u32::to_be_bytes).as_flattened()).await?;
            stream.flush().await?;
            let version = stream.read_u32().await?;
            if version.abs_diff(VERSION) > 1 {
                return Err(LinkError::VersionMismatch(version));
            }
            let lease = Duration::from_millis(stream.read_u32().await?.into());
            Ok(EstablishedStream { stream, version, idle_timeout: lease.max(self.lease) })
        };
        self.environment.clock.timeout(self.lease, exchange).await.ok_or(LinkError::TimedOut)?
    }
}

/// A connection whose ends understand each other.
pub struct EstablishedStream {
    /// That of the peer.
    pub version: u32,
    stream: Box<dyn ByteStream>,
    idle_timeout: Duration,
}

/// Where messages for a peer are handed in, from any thread.
#[derive(Debug, Clone)]
pub struct Outbox {
    context: Arc<LinkContext>,
    queue: mpsc::UnboundedSender<Outgoing>,
    short_permits: Arc<Semaphore>,
    long_permit: Arc<Semaphore>,
}

/// A message; without bytes it is a sign of life.
#[derive(Debug)]
struct Outgoing {
    bytes: Vec<u8>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Outbox {
    /// Queues a message as soon as there is a place for it. A long one is encoded only then, and on another thread.
    ///
    /// # Errors
    /// The connection has ended, or the message is too long. Nothing of it was sent.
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

    /// Queues a message of a few bytes at once. There is at most one of these for each other message.
    pub fn send_control(&self, message: &Message) {
        let bytes = message.to_bytes(MAX_CHUNK_BYTES).expect("a signal is short");
        // Whoever runs the connection learns of its end.
        let _ = self.queue.send(Outgoing { bytes, _permit: None });
    }

    fn ping(&self) {
        // Without a free place there is enough to be heard.
        if let Ok(permit) = Arc::clone(&self.short_permits).try_acquire_owned() {
            let _ = self.queue.send(Outgoing { bytes: vec![], _permit: Some(permit) });
        }
    }
}

/// A connection that is yet to be run.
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

    /// Writes what is handed in, and gives `take` each message that arrives, until the connection ends.
    pub async fn run(
        self,
        EstablishedStream { stream, idle_timeout, .. }: EstablishedStream,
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

/// Signs of life that were sent since the peer was heard; none while this side does not listen. They are counted, not
/// timed, so that a node which has stood still does not blame its peer.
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
    let (mut chunks, mut buffer) = (ChunkReader::new(MAX_MESSAGE_BYTES), BytesMut::new());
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
            on_message(match is_short {
                true => decode()?,
                false => {
                    environment.spawn_blocking(decode).await.map_err(|_| LinkError::Closed)??
                }
            })?;
        }
    }
}

/// Writes the short messages that wait, then one piece of the long one, and so on.
async fn write_loop(
    mut writer: impl AsyncWrite + Unpin,
    mut queue: mpsc::UnboundedReceiver<Outgoing>,
) -> Result<Infallible, LinkError> {
    let (mut out, mut long) = (vec![], None);
    loop {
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
                _ => long = Some((next, 0)),
            }
        }
        if let Some((message, written)) = long.take() {
            let rest = &message.bytes[written..];
            if rest.len() <= MAX_CHUNK_BYTES {
                write_chunk(&mut out, ChunkKind::LastPart, rest);
            } else {
                write_chunk(&mut out, ChunkKind::Part, &rest[..MAX_CHUNK_BYTES]);
                long = Some((message, written + MAX_CHUNK_BYTES));
            }
        }
        writer.write_all(&out).await?;
        writer.flush().await?;
        out.clear();
    }
}
