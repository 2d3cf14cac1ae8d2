//! What nodes say to each other. The node that has connected asks, and the other one answers.
//!
//! Messages are MessagePack with named members, and a reader passes over members that it does not know. So the next
//! version may add members that have a default. It has to read all that this version writes, and may send a new kind of
//! message only to nodes of its own version. `tests/fuzz/corpus/link` holds messages as this version writes them.

use std::io::{self, Write};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::ids::{FrameSequence, SessionId, SystemVersion};
use crate::policy::access::{Caller, Permission};
use crate::policy::admission::FreeCapacity;
use crate::policy::residuals::ResidualHistory;
use crate::protocol::certificate::ValidatorSignature;
use crate::protocol::certification::{CertificateRequest, Certification};
use crate::protocol::frame::Frame;
use crate::protocol::status::SessionStatus;
use crate::protocol::warning::Warning;
use crate::session::messages::{Challenge, ReadResult, UpdateVerdicts, Verification};
use crate::session::query::{EntriesQuery, EntriesResult, SessionPicture};
use crate::session::solve::SourcedUpdate;
use crate::swarm::chunk::{MAX_CHUNK_BYTES, MessageError};
use crate::swarm::node_error::NodeError;
use crate::swarm::validator_message::{ValidatorReply, ValidatorRequest};

/// Of these messages. Nodes understand each other if their versions differ by one at most.
pub const VERSION: u32 = 2;
/// Deeper than any message is nested.
const MAX_DEPTH: usize = 32;
/// Edits or entries that still make a short message.
const MAX_SHORT_ITEMS: usize = 512;

/// Names a request and all that follows from it, within one connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CallId(pub u64);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Message {
    /// Begins a call.
    Request(CallId, Request),
    /// The asker has room for one more batch of frames. That is the window of a stream.
    Credit(CallId),
    /// The asker wants nothing more of this call.
    Cancel(CallId),
    /// The same, but the listener has not left. It may come back, by any node.
    Detach(CallId),
    Reply(CallId, Reply),
    /// The answering node is about to end. The asker begins no more calls, and hangs up after the last one.
    ShuttingDown,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Request {
    /// On whose behalf. The asking node has checked his credential.
    pub caller: Arc<Caller>,
    /// How often it was relayed, this time included.
    pub hops: u8,
    /// The version that the session must contain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_least: Option<SystemVersion>,
    pub operation: Operation,
}

/// What one node wants of another.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Operation {
    Query(SessionId, Query),
    /// Answered by [`Answer::Session`], and then by frames.
    Subscribe(Subscription),
    /// Answered by [`Answer::Session`], and then by frames if the session is attached to its listener.
    Open {
        /// A [`SessionRecord`](crate::protocol::record::SessionRecord) under the id 0.
        record: Arc<ByteBuf>,
        warnings: Vec<Warning>,
    },
    /// Take up a session that the asker has let go of.
    TakeOver(SessionId),
    /// Say whether you have this session, without asking the store.
    Find(SessionId),
    /// At most so many of your sessions.
    List(usize),
    GetCapacity,
    /// Prove that you are a validator, if you are one.
    Identify,
    Validator(SessionId, ValidatorRequest),
}

/// What a listener wants of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    pub session: SessionId,
    pub include_solution: bool,
    /// The first frame that it has not had, where it had some before.
    pub from: Option<FrameSequence>,
}

/// What a client may want of a session, with one answer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Query {
    Status,
    /// The status, when the session has decided on all that its feeds hold now.
    CatchUp,
    Residuals,
    Read {
        min_version: Option<SystemVersion>,
        indices: Option<Vec<u32>>,
    },
    Update(Vec<SourcedUpdate>),
    Entries(EntriesQuery),
    Verify(Challenge),
    Certificate(CertificateRequest),
    Picture,
    Delete,
}

pub type Reply = Result<Response, NodeError>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Response {
    Status(Box<SessionStatus>),
    Residuals(ResidualHistory),
    ReadResult(Box<ReadResult>),
    Verdicts(UpdateVerdicts),
    Entries(EntriesResult),
    Verification(Box<Verification>),
    Picture(Box<SessionPicture>),
    Deleted,
    /// The answering node has this session.
    Session(SessionId),
    Frames(Vec<Arc<Frame>>),
    Sessions(Vec<SessionStatus>),
    FreeCapacity(FreeCapacity),
    Certification(Box<Certification>),
    Identity(Option<ValidatorSignature>),
    Validator(ValidatorReply),
}

/// Which of the two connections to a node a call takes, so that short ones never wait behind a solution.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TrafficClass {
    Short,
    Long,
}

impl Operation {
    /// The first [`VERSION`] that understands it.
    pub fn protocol_version(&self) -> u32 {
        match self {
            Self::Query(_, query) => query.protocol_version(),
            Self::Subscribe(_)
            | Self::Open { .. }
            | Self::TakeOver(_)
            | Self::Find(_)
            | Self::List(_)
            | Self::GetCapacity => 1,
            Self::Identify | Self::Validator(..) => 2,
        }
    }

    pub fn traffic_class(&self) -> TrafficClass {
        let is_short = match self {
            Self::Query(_, query) => query.is_short(),
            Self::TakeOver(_) | Self::Find(_) | Self::GetCapacity | Self::Identify => true,
            Self::Subscribe(_) | Self::Open { .. } | Self::List(_) | Self::Validator(..) => false,
        };
        if is_short { TrafficClass::Short } else { TrafficClass::Long }
    }
}

impl Query {
    /// The right that its caller needs.
    pub fn required_permission(&self) -> Permission {
        match self {
            Self::Update(_) => Permission::Change,
            Self::Delete => Permission::Solve,
            Self::Status
            | Self::CatchUp
            | Self::Residuals
            | Self::Read { .. }
            | Self::Entries(_)
            | Self::Verify(_)
            | Self::Certificate(_)
            | Self::Picture => Permission::Read,
        }
    }

    /// Whether it reads the current version instead of waiting for a given one.
    pub fn is_immediate_read(&self) -> bool {
        match self {
            Self::Status
            | Self::CatchUp
            | Self::Residuals
            | Self::Entries(_)
            | Self::Verify(_)
            | Self::Picture => true,
            Self::Read { .. } | Self::Certificate(_) | Self::Update(_) | Self::Delete => false,
        }
    }

    fn protocol_version(&self) -> u32 {
        match self {
            Self::CatchUp => 2,
            Self::Update(updates) if updates.iter().any(|it| it.report.is_some()) => 2,
            Self::Status
            | Self::Residuals
            | Self::Read { .. }
            | Self::Update(_)
            | Self::Entries(_)
            | Self::Verify(_)
            | Self::Picture
            | Self::Delete => 1,
            Self::Certificate(_) => 2,
        }
    }

    fn is_short(&self) -> bool {
        match self {
            Self::Status | Self::CatchUp | Self::Delete => true,
            Self::Certificate(request) => !request.include_solution,
            Self::Update(updates) => {
                updates.iter().map(|it| 1 + it.edits()).sum::<usize>() <= MAX_SHORT_ITEMS
            }
            Self::Read { indices, .. } => {
                indices.as_ref().is_some_and(|it| it.len() <= MAX_SHORT_ITEMS)
            }
            Self::Residuals | Self::Entries(_) | Self::Verify(_) | Self::Picture => false,
        }
    }
}

impl Message {
    /// None if it takes more than `max_bytes`. Linear in what is written.
    pub fn to_bytes(&self, max_bytes: usize) -> Option<Vec<u8>> {
        let mut out = BoundedWriter { bytes: Vec::with_capacity(1_024), max_bytes };
        rmp_serde::encode::write_named(&mut out, self).ok()?;
        Some(out.bytes)
    }

    /// Linear in `bytes`, in time and in memory.
    ///
    /// # Errors
    /// They are not a message.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, MessageError> {
        let mut reader = rmp_serde::Deserializer::from_read_ref(bytes);
        reader.set_max_depth(MAX_DEPTH);
        let to_error = |error: rmp_serde::decode::Error| {
            MessageError::Decode(error.to_string().chars().take(200).collect())
        };
        Self::deserialize(&mut reader).map_err(to_error)
    }
}

/// Takes so many bytes and no more.
struct BoundedWriter {
    bytes: Vec<u8>,
    max_bytes: usize,
}

impl Write for BoundedWriter {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        self.write_all(buf).map(|()| buf.len())
    }

    #[inline]
    fn write_all(&mut self, buf: &[u8]) -> io::Result<()> {
        if self.bytes.len() + buf.len() > self.max_bytes {
            return Err(io::ErrorKind::WriteZero.into());
        }
        if buf.len() > MAX_CHUNK_BYTES {
            // Otherwise the few bytes behind a record would have all of it copied once more.
            self.bytes.reserve(buf.len() + MAX_CHUNK_BYTES);
        }
        self.bytes.extend_from_slice(buf);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
