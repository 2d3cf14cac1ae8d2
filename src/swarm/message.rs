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
use crate::policy::access::{Caller, Right};
use crate::policy::admission::Room;
use crate::policy::residuals::ResidualHistory;
use crate::protocol::certificate::Signed;
use crate::protocol::certification::{CertificateRequest, Certification};
use crate::protocol::frame::Frame;
use crate::protocol::status::SessionStatus;
use crate::protocol::warning::Warning;
use crate::session::messages::{Challenge, CostVerdicts, Reading, Verification};
use crate::session::question::{EntriesQuestion, EntriesState, SessionPicture};
use crate::session::solve::SourcedDelta;
use crate::swarm::duty::{Duty, Testimony};
use crate::swarm::node_error::NodeError;
use crate::swarm::pieces::{BrokenMessage, PIECE_BYTES_MAX};

/// Of these messages. Nodes understand each other if their versions differ by one at most.
pub const VERSION: u32 = 2;
/// Deeper than any message is nested.
const DEPTH_MAX: usize = 32;
/// Edits or entries that still make a short message.
const SHORT_ITEMS_MAX: usize = 512;

/// Names a request and all that follows from it, within one connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CallId(pub u64);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Message {
    /// Begins a call.
    Ask(CallId, Request),
    /// The asker has room for one more batch of frames. That is the window of a stream.
    More(CallId),
    /// The asker wants nothing more of this call.
    Cancel(CallId),
    /// The same, but the listener has not left. It may come back, by any node.
    Detach(CallId),
    Reply(CallId, Reply),
    /// The answering node is about to end. The asker begins no more calls, and hangs up after the last one.
    Leaving,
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
    pub task: Task,
}

/// What one node wants of another.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Task {
    Answer(SessionId, Question),
    /// Answered by [`Answer::Session`], and then by frames.
    Follow(Subscription),
    /// Answered by [`Answer::Session`], and then by frames if the session is attached to its listener.
    Open {
        /// A [`SessionRecord`](crate::protocol::record::SessionRecord) under the id 0.
        record: Arc<ByteBuf>,
        warnings: Vec<Warning>,
    },
    /// Take up a session that the asker has let go of.
    Adopt(SessionId),
    /// Say whether you have this session, without asking the store.
    Find(SessionId),
    /// At most so many of your sessions.
    List(usize),
    TellRoom,
    /// Prove that you are a validator, if you are one.
    Introduce,
    Witness(SessionId, Duty),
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
pub enum Question {
    Status,
    /// The status, when the session has decided on all that its feeds hold now.
    CatchUp,
    Residuals,
    Read {
        solves: Option<SystemVersion>,
        indices: Option<Vec<u32>>,
    },
    Costs(Vec<SourcedDelta>),
    Entries(EntriesQuestion),
    Verify(Challenge),
    Certificate(CertificateRequest),
    Picture,
    Delete,
}

pub type Reply = Result<Answer, NodeError>;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Answer {
    Status(Box<SessionStatus>),
    Residuals(ResidualHistory),
    Reading(Box<Reading>),
    Verdicts(CostVerdicts),
    Entries(EntriesState),
    Verification(Box<Verification>),
    Picture(Box<SessionPicture>),
    Deleted,
    /// The answering node has this session.
    Session(SessionId),
    Frames(Vec<Arc<Frame>>),
    Sessions(Vec<SessionStatus>),
    Room(Room),
    Certification(Box<Certification>),
    Introduction(Option<Signed>),
    Testimony(Testimony),
}

/// Which of the two connections to a node a call takes, so that short ones never wait behind a solution.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Traffic {
    Short,
    Long,
}

impl Task {
    /// The first [`VERSION`] that understands it.
    pub fn version(&self) -> u32 {
        match self {
            Self::Answer(_, question) => question.version(),
            Self::Follow(_)
            | Self::Open { .. }
            | Self::Adopt(_)
            | Self::Find(_)
            | Self::List(_)
            | Self::TellRoom => 1,
            Self::Introduce | Self::Witness(..) => 2,
        }
    }

    pub fn traffic(&self) -> Traffic {
        let is_short = match self {
            Self::Answer(_, question) => question.is_short(),
            Self::Adopt(_) | Self::Find(_) | Self::TellRoom | Self::Introduce => true,
            Self::Follow(_) | Self::Open { .. } | Self::List(_) | Self::Witness(..) => false,
        };
        if is_short { Traffic::Short } else { Traffic::Long }
    }
}

impl Question {
    /// The right that its caller needs.
    pub fn right(&self) -> Right {
        match self {
            Self::Costs(_) => Right::Change,
            Self::Delete => Right::Solve,
            Self::Status
            | Self::CatchUp
            | Self::Residuals
            | Self::Read { .. }
            | Self::Entries(_)
            | Self::Verify(_)
            | Self::Certificate(_)
            | Self::Picture => Right::Read,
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
            Self::Read { .. } | Self::Certificate(_) | Self::Costs(_) | Self::Delete => false,
        }
    }

    fn version(&self) -> u32 {
        match self {
            Self::CatchUp => 2,
            Self::Costs(updates) if updates.iter().any(|it| it.report.is_some()) => 2,
            Self::Status
            | Self::Residuals
            | Self::Read { .. }
            | Self::Costs(_)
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
            Self::Costs(updates) => {
                updates.iter().map(|it| 1 + it.edits()).sum::<usize>() <= SHORT_ITEMS_MAX
            }
            Self::Read { indices, .. } => {
                indices.as_ref().is_some_and(|it| it.len() <= SHORT_ITEMS_MAX)
            }
            Self::Residuals | Self::Entries(_) | Self::Verify(_) | Self::Picture => false,
        }
    }
}

impl Message {
    /// None if it takes more than `bytes_max`. Linear in what is written.
    pub fn to_bytes(&self, bytes_max: usize) -> Option<Vec<u8>> {
        let mut out = Limited { bytes: Vec::with_capacity(1_024), bytes_max };
        rmp_serde::encode::write_named(&mut out, self).ok()?;
        Some(out.bytes)
    }

    /// Linear in `bytes`, in time and in memory.
    ///
    /// # Errors
    /// They are not a message.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, BrokenMessage> {
        let mut reader = rmp_serde::Deserializer::from_read_ref(bytes);
        reader.set_max_depth(DEPTH_MAX);
        let unreadable = |fault: rmp_serde::decode::Error| {
            BrokenMessage::Unreadable(fault.to_string().chars().take(200).collect())
        };
        Self::deserialize(&mut reader).map_err(unreadable)
    }
}

/// Takes so many bytes and no more.
struct Limited {
    bytes: Vec<u8>,
    bytes_max: usize,
}

impl Write for Limited {
    fn write(&mut self, more: &[u8]) -> io::Result<usize> {
        self.write_all(more).map(|()| more.len())
    }

    #[inline]
    fn write_all(&mut self, more: &[u8]) -> io::Result<()> {
        if self.bytes.len() + more.len() > self.bytes_max {
            return Err(io::ErrorKind::WriteZero.into());
        }
        if more.len() > PIECE_BYTES_MAX {
            // Otherwise the few bytes behind a record would have all of it copied once more.
            self.bytes.reserve(more.len() + PIECE_BYTES_MAX);
        }
        self.bytes.extend_from_slice(more);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
