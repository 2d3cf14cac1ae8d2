//! The wire protocol between nodes. The node that opens a connection sends requests, and the other
//! node replies.
//!
//! Messages are MessagePack with named fields, and readers ignore unknown fields, so a later
//! version may add fields that have defaults. It must read everything that this version writes. A new
//! variant belongs to a [`Feature`](weir_policy::formats::Feature), and is sent only once that is in use.

use std::io::{self, Write};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use weir_policy::access::{Caller, Permission};
use weir_policy::admission::FreeCapacity;
use weir_policy::ids::{
    FeedName, FeedPosition, FrameSequence, SessionId, SessionName, SystemVersion,
};
use weir_policy::names::Binding;
use weir_policy::residuals::ResidualHistory;
use weir_protocol::agents::JoinedSession;
use weir_protocol::json::is_default;
use weir_protocol::problem::warning::Warning;
use weir_protocol::status::cluster::NodeReport;
use weir_protocol::status::{ListPosition, SessionStatus};
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::Frame;
use weir_protocol::verification::certificate::ValidatorSignature;
use weir_protocol::verification::certification::{CertificateRequest, Certification};
use weir_runtime::origin::Origin;
use weir_session::error::NodeError;
use weir_session::messages::{Challenge, UpdateVerdicts, Verification};
use weir_session::query::{Query, QueryResult, SessionPicture};
use weir_session::solve::SourcedUpdate;
use weir_telemetry::LatencyCounts;

use crate::chunk::{MAX_CHUNK_BYTES, MessageError};
use crate::validator_message::{ValidatorReply, ValidatorRequest};

/// Maximum nesting depth accepted when decoding a MessagePack message from another node. It is
/// above the depth of any valid message.
const MAX_DEPTH: usize = 32;
/// Maximum number of edits or indices in a query that is forwarded to another node on the
/// connection for small requests, [`TrafficClass::Short`].
const MAX_SHORT_ITEMS: usize = 512;
/// Initial size of the buffer into which a message is encoded.
const INITIAL_BUFFER_BYTES: usize = 1_024;
/// Maximum length of the text of a decoding error, which may quote what the peer has sent.
const MAX_ERROR_CHARS: usize = 200;

/// Identifies a request and its follow-up messages within one connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CallId(pub u64);

/// A message on a connection between two nodes: a request, a reply, flow control for a stream, a
/// cancellation or a shutdown notice.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Message {
    /// Asks the other node to carry out a request. Replies and cancellations refer to it by the
    /// given call ID.
    Request(CallId, Request),
    /// Flow control for a stream: the requester can accept one more batch of frames.
    Credit(CallId),
    /// Tells the other node to stop working on the request or stream with this call ID.
    Cancel(CallId),
    /// Cancels a stream whose subscriber is still connected and may resume through any node.
    Detach(CallId),
    /// Answers a request. A stream has one more reply for each batch of frames.
    Reply(CallId, Reply),
    /// The responding node is shutting down. The requester starts no new calls and disconnects when
    /// the open ones finish.
    ShuttingDown,
}

/// What one node asks another to do, with the identity of the client behind it, the hop count and
/// the system version that the client requires.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Request {
    /// The client on whose behalf the request is made, as authenticated by the requesting node.
    pub caller: Arc<Caller>,
    /// Number of times the request has been relayed, including this hop.
    pub hops: u8,
    /// For read-your-writes consistency: the request fails if the session has lost the update that
    /// produced this version, for example in a failover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_least: Option<SystemVersion>,
    /// The client request that caused this one, for logs and traces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Arc<Origin>>,
    pub operation: Operation,
}

/// What one node asks of another: to query, subscribe to, open, take over, find or list sessions,
/// to report its free capacity, or to act as a validator.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Operation {
    /// Passes a client's request to the owner of the session.
    Session(SessionId, SessionRequest),
    /// Subscribes to a session. The reply is [`Response::Session`], followed by frames.
    Subscribe(Subscription),
    /// Opens a session. The reply is [`Response::Session`], followed by frames if the session is
    /// attached to its subscriber.
    Open {
        /// An encoded [`SessionRecord`](weir_protocol::storage::record::SessionRecord) with the
        /// placeholder session ID 0.
        record: Arc<ByteBuf>,
        warnings: Vec<Warning>,
        #[serde(default, skip_serializing_if = "is_default")]
        is_import: bool,
    },
    /// Asks the receiving node to restore from the shared store, and become the owner of, a session
    /// that the sender has released for lack of capacity.
    TakeOver(SessionId),
    /// Checks whether the node has the session, without consulting the store.
    Find(SessionId),
    /// Lists the first `limit` of the node's sessions that follow the position `after`.
    List {
        after: Option<ListPosition>,
        limit: usize,
    },
    GetCapacity,
    /// Requests the node's load, alerts and recent latencies.
    Report,
    /// Requests a signature that proves the node is a validator, if it is one.
    Identify,
    /// Passes a request about a session to the node's validator.
    Validator(SessionId, ValidatorRequest),
}

/// A request for a session's stream of frames: which session, which part of `x`, and the frame
/// at which to resume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    pub session: SessionId,
    pub follow: Follow,
    /// Sequence number from which a reconnecting subscriber resumes.
    pub from: Option<FrameSequence>,
}

/// A client's request to a session, in a form that can be forwarded to its owner: to read its
/// status or solution, or to update, verify, certify or delete it. Unlike a subscription, it has
/// exactly one response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum SessionRequest {
    Query(Query),
    /// Requests the status once the session has processed everything currently in its feeds.
    CatchUp,
    /// Requests the session's durable cursor in a feed, once that has reached `through`.
    PersistCursor {
        feed: FeedName,
        through: FeedPosition,
    },
    /// Requests the residual norms that the session has published most recently.
    Residuals,
    Update(Vec<SourcedUpdate>),
    Verify(Challenge),
    Certificate(CertificateRequest),
    /// Requests a layout for drawing `x`.
    Picture,
    /// Requests a backup of the session.
    Export,
    Delete,
    /// Asks the owner whether the session has this name. The response has the binding if it does and
    /// the owner holds a lease.
    ConfirmName(SessionName),
    /// Requests the [`JoinedSession`] with which an agent's join is answered. Unlike the status, it
    /// does not require the `read` permission.
    DescribeToAgent,
}

pub type Reply = Result<Response, NodeError>;

/// A node's successful reply to an [`Operation`] requested by another node or a client, such as a
/// session's status, solution, update verdicts or stream frames.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Response {
    Query(QueryResult),
    Residuals(ResidualHistory),
    Verdicts(UpdateVerdicts),
    Verification(Box<Verification>),
    Picture(Box<SessionPicture>),
    /// A [backup](weir_protocol::storage::backup) with one session.
    Export(ByteBuf),
    Deleted,
    /// Answers `PersistCursor`.
    Cursor(FeedPosition),
    /// Answers `ConfirmName`, with `None` if the name is not confirmed.
    Binding(Option<Binding>),
    Joined(Box<JoinedSession>),
    /// Confirms that the responding node has this session.
    Session(SessionId),
    Frames(Vec<Arc<Frame>>),
    Sessions(Vec<SessionStatus>),
    FreeCapacity(FreeCapacity),
    Report(Box<(NodeReport, LatencyCounts)>),
    Certification(Box<Certification>),
    /// Answers [`Operation::Identify`], with `None` if the node is not a validator.
    Identity(Option<ValidatorSignature>),
    Validator(ValidatorReply),
}

/// Selects one of the two connections to a peer, so that short calls never queue behind a large
/// transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TrafficClass {
    Short,
    Long,
}

impl Operation {
    /// Returns the name of the operation if it is part of a client's request for a session.
    pub fn client_request_name(&self) -> Option<&'static str> {
        Some(match self {
            Self::Session(_, request) => request.name(),
            Self::Subscribe(_) => "subscribe",
            Self::Open { .. } => "open",
            Self::TakeOver(_)
            | Self::Find(_)
            | Self::List { .. }
            | Self::GetCapacity
            | Self::Report
            | Self::Identify
            | Self::Validator(..) => return None,
        })
    }

    /// Returns whether the receiving node decides which sessions the caller can access.
    pub fn is_authorized_by_receiver(&self) -> bool {
        match self {
            Self::Session(..) | Self::Subscribe(_) | Self::Open { .. } | Self::List { .. } => true,
            Self::TakeOver(_)
            | Self::Find(_)
            | Self::GetCapacity
            | Self::Report
            | Self::Identify
            | Self::Validator(..) => false,
        }
    }

    pub(crate) fn traffic_class(&self) -> TrafficClass {
        let is_short = match self {
            Self::Session(_, request) => request.is_short(),
            Self::TakeOver(_)
            | Self::Find(_)
            | Self::GetCapacity
            | Self::Report
            | Self::Identify => true,
            Self::Subscribe(_) | Self::Open { .. } | Self::List { .. } | Self::Validator(..) => {
                false
            }
        };
        if is_short { TrafficClass::Short } else { TrafficClass::Long }
    }
}

impl SessionRequest {
    /// Returns the name for metrics and logs.
    fn name(&self) -> &'static str {
        match self {
            Self::Query(query) => query.name(),
            Self::CatchUp | Self::PersistCursor { .. } | Self::DescribeToAgent => "status",
            Self::Residuals => "residuals",
            Self::Update(_) => "update",
            Self::Verify(_) => "verify",
            Self::Certificate(_) => "certificate",
            Self::Picture => "picture",
            Self::Export => "export",
            Self::Delete => "delete",
            Self::ConfirmName(_) => "name",
        }
    }

    /// Returns the permission that the caller needs for this request.
    pub fn required_permission(&self) -> Permission {
        match self {
            Self::Update(updates) => SourcedUpdate::required_permission(updates),
            Self::DescribeToAgent => Permission::Report,
            Self::Export | Self::Delete | Self::Query(Query::ChangeOptions(_)) => Permission::Solve,
            Self::Query(_)
            | Self::CatchUp
            | Self::PersistCursor { .. }
            | Self::Residuals
            | Self::Verify(_)
            | Self::Certificate(_)
            | Self::Picture
            | Self::ConfirmName(_) => Permission::Read,
        }
    }

    /// Returns whether the request reads the session's state as it is, without waiting for a system
    /// version. The owner checks [`Request::at_least`] before it runs such a request.
    pub fn is_immediate_read(&self) -> bool {
        match self {
            Self::Query(query) => !matches!(query, Query::Solution(_) | Query::Labels(_)),
            Self::CatchUp | Self::Residuals | Self::Verify(_) | Self::Picture | Self::Export => {
                true
            }
            Self::Certificate(_)
            | Self::PersistCursor { .. }
            | Self::Update(_)
            | Self::Delete
            | Self::DescribeToAgent
            | Self::ConfirmName(_) => false,
        }
    }

    /// Returns whether the request and its response are small enough for [`TrafficClass::Short`].
    fn is_short(&self) -> bool {
        match self {
            Self::Query(Query::Status(_))
            | Self::CatchUp
            | Self::PersistCursor { .. }
            | Self::Delete
            | Self::DescribeToAgent
            | Self::ConfirmName(_) => true,
            Self::Certificate(request) => !request.include_solution,
            Self::Update(updates) => {
                let items: usize = updates.iter().map(|update| 1 + update.edits()).sum();
                items <= MAX_SHORT_ITEMS && !updates.iter().any(SourcedUpdate::is_replacement)
            }
            Self::Query(Query::Solution(read)) => {
                read.unknowns.ids.as_ref().is_some_and(|ids| ids.len() <= MAX_SHORT_ITEMS)
            }
            Self::Query(Query::Labels(ids)) => ids.len() <= MAX_SHORT_ITEMS,
            Self::Query(_) | Self::Residuals | Self::Verify(_) | Self::Picture | Self::Export => {
                false
            }
        }
    }
}

impl Message {
    /// Encodes the message, or returns `None` if it exceeds `max_bytes`. The cost is linear in the
    /// bytes written.
    pub fn to_bytes(&self, max_bytes: usize) -> Option<Vec<u8>> {
        let mut out = BoundedWriter { bytes: Vec::with_capacity(INITIAL_BUFFER_BYTES), max_bytes };
        rmp_serde::encode::write_named(&mut out, self).ok()?;
        Some(out.bytes)
    }

    /// Decodes a message, using time and memory linear in the length of `bytes`.
    ///
    /// # Errors
    /// Returns [`MessageError::Decode`] if `bytes` is not a valid message.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, MessageError> {
        let mut reader = rmp_serde::Deserializer::from_read_ref(bytes);
        reader.set_max_depth(MAX_DEPTH);
        let to_error = |error: rmp_serde::decode::Error| {
            MessageError::Decode(error.to_string().chars().take(MAX_ERROR_CHARS).collect())
        };
        Self::deserialize(&mut reader).map_err(to_error)
    }
}

/// An in-memory writer that fails instead of growing beyond `max_bytes`.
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
            // Reserve extra space, or the few bytes after a large record would force a reallocation
            // that copies it again.
            self.bytes.reserve(buf.len() + MAX_CHUNK_BYTES);
        }
        self.bytes.extend_from_slice(buf);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
