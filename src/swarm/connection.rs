//! One connection between two nodes: it carries messages both ways until it breaks, and then says why.
//!
//! Each side first sends its version and the milliseconds of its lease, in four bytes each. The longer lease counts. A side
//! sends three signs of life in that time, and gives up a peer that is silent for all of it. So both ends learn of a
//! break, also of one that the network does not report.
//!
//! What waits to be sent is bounded: `WAITING_MAX` short messages and one long one. Further senders wait, and hold up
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

use crate::protocol::status::RefusedLinks;
use crate::runtime::environment::Environment;
use crate::runtime::event::Event;
use crate::runtime::links::ByteStream;
use crate::swarm::message::{Message, VERSION};
use crate::swarm::pieces::{
    BrokenMessage, Kind, MESSAGE_BYTES_MAX, PIECE_BYTES_MAX, PieceReader, write_piece,
};

/// Short messages that wait to be written: 16 MiB at most.
const WAITING_MAX: usize = 256;
/// Calls that are open over one connection.
pub const CALLS_MAX: usize = 1 << 16;
/// Signs of life in one lease.
pub const PINGS: u32 = 3;

/// Why a connection has ended, or does not carry a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LinkFault {
    #[error("nobody listens at its port any more")]
    Refused,
    #[error("the connection has ended")]
    Closed,
    #[error("it has been silent for a whole lease")]
    Silent,
    #[error("it is shutting down")]
    Leaving,
    #[error("it has lost its lease")]
    LeaseLost,
    #[error("no lease shows its key")]
    UnknownKey,
    #[error("it speaks version {0} of the messages between nodes, and this node version {VERSION}")]
    OtherVersion(u32),
    #[error("it has sent a broken message: {0}")]
    Broken(#[from] BrokenMessage),
    #[error("a message would have more than {MESSAGE_BYTES_MAX} bytes")]
    TooLong,
    #[error("{CALLS_MAX} calls are open already")]
    TooManyCalls,
}

impl From<io::Error> for LinkFault {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::ConnectionRefused { Self::Refused } else { Self::Closed }
    }
}

/// What all connections of a node have in common.
#[derive(Debug)]
pub struct Endpoint {
    pub environment: Environment,
    /// How long a peer may be silent.
    pub lease: Duration,
    refused: Mutex<RefusedLinks>,
}

impl Endpoint {
    pub fn new(environment: Environment, lease: Duration) -> Self {
        Self { environment, lease, refused: Mutex::default() }
    }

    pub fn refused(&self) -> RefusedLinks {
        *self.refused.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts and records the end of a connection, if the peer is to blame for it.
    pub fn note_end(&self, peer: Option<SocketAddr>, fault: &LinkFault) {
        let mut refused = self.refused.lock().unwrap_or_else(PoisonError::into_inner);
        let count = match fault {
            LinkFault::UnknownKey => &mut refused.unknown_key,
            LinkFault::OtherVersion(_) => &mut refused.version_mismatch,
            LinkFault::Broken(_) => &mut refused.malformed_message,
            LinkFault::Refused
            | LinkFault::Closed
            | LinkFault::Silent
            | LinkFault::Leaving
            | LinkFault::LeaseLost
            | LinkFault::TooLong
            | LinkFault::TooManyCalls => return,
        };
        *count += 1;
        // A stranger is not to fill the log.
        if count.is_power_of_two() {
            self.environment
                .recorder
                .record(Event::LinkRejected { peer, fault: fault.to_string() });
        }
    }

    /// Exchanges versions over a new connection.
    ///
    /// # Errors
    /// The peer is not understood, or does not answer within a lease.
    pub async fn greet(&self, mut stream: Box<dyn ByteStream>) -> Result<Greeted, LinkFault> {
        let exchanged = async {
            let lease_ms = u32::try_from(self.lease.as_millis()).unwrap_or(u32::MAX);
            stream.write_all([VERSION, lease_ms].map(u32::to_be_bytes).as_flattened()).await?;
            stream.flush().await?;
            let version = stream.read_u32().await?;
            if version.abs_diff(VERSION) > 1 {
                return Err(LinkFault::OtherVersion(version));
            }
            let lease = Duration::from_millis(stream.read_u32().await?.into());
            Ok(Greeted { stream, version, silence_limit: lease.max(self.lease) })
        };
        self.environment.clock.within(self.lease, exchanged).await.ok_or(LinkFault::Silent)?
    }
}

/// A connection whose ends understand each other.
pub struct Greeted {
    /// That of the peer.
    pub version: u32,
    stream: Box<dyn ByteStream>,
    silence_limit: Duration,
}

/// Where messages for a peer are handed in, from any thread.
#[derive(Debug, Clone)]
pub struct Outbox {
    endpoint: Arc<Endpoint>,
    queue: mpsc::UnboundedSender<Outgoing>,
    short_places: Arc<Semaphore>,
    long_place: Arc<Semaphore>,
}

/// A message; without bytes it is a sign of life.
#[derive(Debug)]
struct Outgoing {
    bytes: Vec<u8>,
    _place: Option<OwnedSemaphorePermit>,
}

impl Outbox {
    /// Queues a message as soon as there is a place for it. A long one is encoded only then, and on another thread.
    ///
    /// # Errors
    /// The connection has ended, or the message is too long. Nothing of it was sent.
    pub async fn send(&self, message: Message) -> Result<(), LinkFault> {
        let place = Arc::clone(&self.short_places).acquire_owned().await.ok();
        let outgoing = match message.to_bytes(PIECE_BYTES_MAX) {
            Some(bytes) => Outgoing { bytes, _place: place },
            None => {
                drop(place);
                let place = Arc::clone(&self.long_place).acquire_owned().await.ok();
                let encode = move || {
                    Some(Outgoing { bytes: message.to_bytes(MESSAGE_BYTES_MAX)?, _place: place })
                };
                let encoded = self.endpoint.environment.aside(encode).await;
                encoded.map_err(|_| LinkFault::Closed)?.ok_or(LinkFault::TooLong)?
            }
        };
        self.queue.send(outgoing).map_err(|_| LinkFault::Closed)
    }

    /// Queues a message of a few bytes at once. There is at most one of these for each other message.
    pub fn signal(&self, message: &Message) {
        let bytes = message.to_bytes(PIECE_BYTES_MAX).expect("a signal is short");
        // Whoever runs the connection learns of its end.
        let _ = self.queue.send(Outgoing { bytes, _place: None });
    }

    fn ping(&self) {
        // Without a free place there is enough to be heard.
        if let Ok(place) = Arc::clone(&self.short_places).try_acquire_owned() {
            let _ = self.queue.send(Outgoing { bytes: vec![], _place: Some(place) });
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
    pub fn new(endpoint: &Arc<Endpoint>) -> (Self, Outbox) {
        let (sender, queue) = mpsc::unbounded_channel();
        let outbox = Outbox {
            endpoint: Arc::clone(endpoint),
            queue: sender,
            short_places: Arc::new(Semaphore::new(WAITING_MAX)),
            long_place: Arc::new(Semaphore::new(1)),
        };
        (Self { outbox: outbox.clone(), queue }, outbox)
    }

    /// Writes what is handed in, and gives `take` each message that arrives, until the connection ends.
    pub async fn run(
        self,
        Greeted { stream, silence_limit, .. }: Greeted,
        take: impl FnMut(Message) -> Result<(), BrokenMessage>,
    ) -> LinkFault {
        let Self { outbox, queue } = self;
        let (reader, writer) = tokio::io::split(stream);
        let silence = Silence::default();
        let read = read(reader, &outbox.endpoint.environment, &silence, take);
        let Err(fault) =
            try_join3(keep_alive(&outbox, &silence, silence_limit), write(writer, queue), read)
                .await;
        fault
    }
}

/// Signs of life that were sent since the peer was heard; none while this side does not listen. They are counted, not
/// timed, so that a node which has stood still does not blame its peer.
type Silence = Cell<Option<u32>>;

async fn keep_alive(
    outbox: &Outbox,
    silence: &Silence,
    limit: Duration,
) -> Result<Infallible, LinkFault> {
    loop {
        outbox.endpoint.environment.clock.sleep(limit / PINGS).await;
        if silence.get() == Some(PINGS) {
            return Err(LinkFault::Silent);
        }
        silence.set(silence.get().map(|pings| pings + 1));
        outbox.ping();
    }
}

async fn read(
    mut reader: impl AsyncRead + Unpin,
    environment: &Environment,
    silence: &Silence,
    mut take: impl FnMut(Message) -> Result<(), BrokenMessage>,
) -> Result<Infallible, LinkFault> {
    let (mut pieces, mut arrived) = (PieceReader::new(MESSAGE_BYTES_MAX), BytesMut::new());
    loop {
        silence.set(Some(0));
        arrived.reserve(PIECE_BYTES_MAX / 4);
        if reader.read_buf(&mut arrived).await? == 0 {
            return Err(LinkFault::Closed);
        }
        silence.set(None);
        while let Some(bytes) = pieces.next(&mut arrived)? {
            let is_short = bytes.len() <= PIECE_BYTES_MAX;
            let decode = move || Message::from_bytes(&bytes);
            take(match is_short {
                true => decode()?,
                false => environment.aside(decode).await.map_err(|_| LinkFault::Closed)??,
            })?;
        }
    }
}

/// Writes the short messages that wait, then one piece of the long one, and so on.
async fn write(
    mut writer: impl AsyncWrite + Unpin,
    mut queue: mpsc::UnboundedReceiver<Outgoing>,
) -> Result<Infallible, LinkFault> {
    let (mut out, mut long) = (vec![], None);
    loop {
        let mut first = match long {
            None => Some(queue.recv().await.ok_or(LinkFault::Closed)?),
            Some(_) => None,
        };
        while out.len() < PIECE_BYTES_MAX
            && let Some(next) = first.take().or_else(|| queue.try_recv().ok())
        {
            match next.bytes.len() {
                0 => write_piece(&mut out, Kind::Ping, &[]),
                1..=PIECE_BYTES_MAX => write_piece(&mut out, Kind::Whole, &next.bytes),
                _ => long = Some((next, 0)),
            }
        }
        if let Some((message, written)) = long.take() {
            let rest = &message.bytes[written..];
            if rest.len() <= PIECE_BYTES_MAX {
                write_piece(&mut out, Kind::LastPart, rest);
            } else {
                write_piece(&mut out, Kind::Part, &rest[..PIECE_BYTES_MAX]);
                long = Some((message, written + PIECE_BYTES_MAX));
            }
        }
        writer.write_all(&out).await?;
        writer.flush().await?;
        out.clear();
    }
}
