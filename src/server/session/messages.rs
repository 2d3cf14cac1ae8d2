//! Messages to and from sessions, grouped by topic. Each message's comment starts with its route
//! (sender → receiver).
//!
//! Messages between a node's other actors are in `node/messages.rs`.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::{Message, Recipient};
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};
use weir_solver::advanced::{Labels, Replica, SetupJob};
use weir_solver::{Accuracy, CancelToken, Id, NetworkError, OutputSelection, Solver, Update};

use crate::ids::{
    FeedPosition, FrameSequence, ProbeId, SessionId, SessionName, SubscriptionId, SystemVersion,
};
use crate::policy::access::{Permission, Tenant};
use crate::policy::admission::Overload;
use crate::policy::correction::Drift;
use crate::policy::durability::Persistence;
use crate::policy::epochs::{EpochHistory, VersionError};
use crate::policy::idempotency::IdempotencyTable;
use crate::policy::names::NameError;
use crate::policy::reports::Reports;
use crate::policy::request_memory::MemoryError;
use crate::policy::residuals::{Observation, ResidualHistory};
use crate::policy::stored_bytes::StoredBytes;
use crate::policy::tenant_quota::QuotaError;
use crate::protocol::accuracy::AccuracyFields;
use crate::protocol::certification::{CertificateRequest, Certification, ValidatorOutcome};
use crate::protocol::feeds::FeedCursor;
use crate::protocol::follow::Follow;
use crate::protocol::frame::{ConvergenceSignal, EndReason};
use crate::protocol::record::{Checkpoint, SessionRecord, UpdateRecord};
use crate::protocol::status::SessionStatus;
use crate::protocol::stream_options::StreamOptions;
use crate::protocol::system::SystemSnapshot;
use crate::protocol::timestamp::Timestamp;
use crate::protocol::warning::Warning;
use crate::runtime::event::LeaveReason;
use crate::runtime::feed_log::FeedId;
use crate::runtime::moment::Moment;
use crate::runtime::origin::{Origin, Scope, SpanIds};
use crate::runtime::storage::{NodeAddress, StorageError};
use crate::session::query::{
    EntriesQuery, EntriesResult, NetworkQueryError, OutputsResult, ProbeResult, RowSample,
};
use crate::session::solve::{
    FinishedSetup, Quantum, QuantumReport, Solve, SourcedUpdate, UpdateVerdict, WorkerFailure,
};
use crate::stream::frame_channel::FrameSender;

// ---- opening and finding sessions -------------------------------------------------------------

/// The state of a session restored from the store, except for its system and `x`.
#[derive(Debug)]
pub struct RestoredState {
    pub session: SessionId,
    pub tenant: Tenant,
    /// The session's new epoch, which counts its restores from the store: 1 after the first
    /// restore.
    pub epoch: u64,
    /// Whether another node owned the session before.
    pub is_takeover: bool,
    /// The last persisted system version, in the numbering of the previous epoch.
    pub durable_version: SystemVersion,
    pub epochs: EpochHistory,
    pub accepted: IdempotencyTable,
    pub reports: Reports,
    /// The sequence number that precedes the first frame of this epoch.
    pub initial_sequence: FrameSequence,
    /// Sequence number of the last frame, if the previous epoch ended cleanly. Subscribers can then
    /// resume without a gap.
    pub final_sequence: Option<FrameSequence>,
    pub opened_at: Timestamp,
    pub last_activity: Timestamp,
    /// Wall-clock time since the session was first opened (`opened_at`), as of its restore.
    pub age: Duration,
    pub is_attached: bool,
}

/// Why a session could not be opened: the server is overloaded or shutting down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Overloaded(#[from] Overload),
    #[error("the server is shutting down; retry later or use another server")]
    Draining,
}

impl OpenError {
    /// Returns whether a quota of the tenant, and not a limit of the node, rejected the session.
    pub fn is_quota(self) -> bool {
        matches!(self, Self::Overloaded(Overload::Quota(_)))
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Overloaded(Overload::Quota(_)) => "quota",
            Self::Overloaded(_) => "overloaded",
            Self::Draining => "draining",
        }
    }
}

/// The arrival time of the oldest update that a session's settled solution lacks. The session sets
/// it, and any thread can read it.
#[derive(Debug, Clone, Default)]
pub struct StaleSince(Arc<AtomicU64>);

impl StaleSince {
    pub fn set(&self, since: Option<Moment>) {
        self.0.store(since.map_or(0, |since| since.nanoseconds() + 1), Ordering::Relaxed);
    }

    pub fn get(&self) -> Option<Moment> {
        self.0.load(Ordering::Relaxed).checked_sub(1).map(Moment::from_nanoseconds)
    }
}

/// The mailboxes and fixed properties of one session.
#[derive(Debug)]
pub struct SessionHandle {
    pub session: SessionId,
    /// The `session_id` that clients see.
    pub name: SessionName,
    pub tenant: Tenant,
    /// Whether the session is written to a store, from which another node could take it over.
    pub is_persisted: bool,
    pub epochs: EpochHistory,
    pub outdated: Recipient<Outdated>,
    pub subscribe: Recipient<Subscribe>,
    pub status: Recipient<GetSessionStatus>,
    pub solution: Recipient<ReadSolution>,
    pub updates: Recipient<ApplyUpdates>,
    pub entries: Recipient<QueryEntries>,
    pub probes: Recipient<ProbeRows>,
    pub system: Recipient<QuerySystem>,
    pub export: Recipient<Export>,
    pub outputs: Recipient<QueryOutputs>,
    pub labels: Recipient<GetLabels>,
    pub certificate: Recipient<RequestCertificate>,
    pub residuals: Recipient<GetResiduals>,
    pub clear_residuals: Recipient<ClearResiduals>,

    pub stop: Recipient<StopSession>,
    pub over_quota: Recipient<OverQuota>,
    pub evict: Recipient<Evict>,
    /// How far the session has processed each feed (shared log of updates) that it follows; `None`
    /// if it follows no feed.
    pub feeds: Option<watch::Receiver<FeedProgress>>,
    /// Whether the session is leaving this node because it is evicting itself or was taken over.
    /// Set before the departure becomes visible, so that lookups fall back to the directory.
    pub has_departed: Arc<AtomicBool>,
    pub stale_since: StaleSince,
    pub scope: Arc<Scope>,
}

/// What an imported session starts with, besides its system and options.
#[derive(Debug, Clone, Default)]
pub struct ImportedState {
    pub accepted: IdempotencyTable,
    pub reports: Reports,
}

impl ImportedState {
    pub fn memory_bytes(&self) -> u64 {
        self.accepted.memory_bytes() + self.reports.memory_bytes()
    }
}

/// SessionDirectory → session factory: everything needed to create a session.
pub struct SessionSeed {
    pub session: SessionId,
    pub tenant: Tenant,
    /// The request that opens or restores the session, if any.
    pub origin: Option<Arc<Origin>>,
    pub solver: Box<Solver>,
    pub stream: StreamOptions,
    pub warnings: Vec<Warning>,
    pub subscriber: Option<FrameSender>,
    pub restored: Option<Box<RestoredState>>,
    pub imported: Option<Box<ImportedState>>,
    pub checkpoint: Option<Box<Checkpoint>>,
    /// This node's memory limit for the session's factors and preconditioners. It is not persisted.
    pub max_solver_bytes: u64,
    /// The session's part of its tenant's stored bytes. It exists while the session is persisted.
    pub stored: Weak<StoredBytes>,
}

impl SessionSeed {
    pub fn epochs(&self) -> EpochHistory {
        self.restored.as_ref().map(|restored| restored.epochs.clone()).unwrap_or_default()
    }
}

// ---- client requests --------------------------------------------------------------------------

/// Node → Session: adds a subscriber, which receives the retained or missed frames and then the
/// live stream.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Subscribe {
    pub subscriber: FrameSender,
    pub follow: Follow,
    /// Sequence number from which a reconnecting subscriber resumes.
    pub from: Option<FrameSequence>,
}

/// Node → Session: requests the session's status.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "SessionStatus")]
pub struct GetSessionStatus;

/// Node → Session: reads the solution. If a worker holds the solve, the read waits for it to
/// return. During a long setup, a read without `min_version` returns at once without `x`.
#[derive(Debug, Clone, Message)]
#[rtype(result = "Result<ReadResult, SolutionError>")]
pub struct ReadSolution {
    pub unknowns: Unknowns,
    /// The version to wait for; `None` reads the current state.
    ///
    /// The reply is sent when `x` solves this version or a later one, when the session ends, or
    /// when the version has been reached but cannot be solved without another update.
    pub min_version: Option<SystemVersion>,
}

/// A session's status and solution, as returned by a read.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReadResult {
    pub status: SessionStatus,
    /// The current `x` with its residual. `None` while a worker holds the solver for a long setup,
    /// or if the session ended without a solution.
    pub state: Option<SolutionState>,
    /// The positions of the selected entries. One that was requested as such may be out of range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub indices: Option<Vec<u32>>,
    /// The labels of the entries, if they were requested and the system has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<Arc<Vec<String>>>,
    /// The session's owner returns this as an error.
    #[serde(skip)]
    pub unknown_label: Option<Box<NetworkError>>,
}

/// The entries of `x` to read. Labels are looked up in the version that is read.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Unknowns {
    /// `None` selects all. Indices that are out of range are skipped.
    pub ids: Option<Vec<Id>>,
    pub with_labels: bool,
}

impl Unknowns {
    pub const ALL: &Self = &Self { ids: None, with_labels: false };
    pub const NONE: &Self = &Self { ids: Some(vec![]), with_labels: false };
}

impl ReadResult {
    /// Returns whether `x` solves `version` or a later one. `None` stands for the current version.
    pub fn solves(&self, version: Option<SystemVersion>) -> bool {
        let version = version.unwrap_or(self.status.system_version);
        self.state.is_some() && self.status.settled_version >= Some(version)
    }
}

/// A snapshot of `x`, or of selected entries, with its residual.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SolutionState {
    pub system_version: SystemVersion,
    pub iteration: u64,
    /// The measured `‖b − A x‖₂`, or an upper bound on it if `residual_is_bound`.
    pub residual_norm: f64,
    pub relative_residual: f64,
    #[serde(default, skip_serializing_if = "crate::protocol::json::is_default")]
    pub residual_is_bound: bool,
    pub converged: bool,
    /// The accuracy of `x`; `None` while the initial solve from scratch is still running.
    pub accuracy: Option<Accuracy>,
    /// The labels of each undetermined group in `accuracy`. Empty if the system has no labels.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undetermined_labels: Vec<Vec<String>>,
    pub x: Arc<Vec<f64>>,
}

impl SolutionState {
    /// Returns the accuracy in its wire form, with the labels of undetermined groups.
    pub fn accuracy_fields(&self) -> Option<AccuracyFields> {
        let mut fields = AccuracyFields::from(self.accuracy.clone()?);
        for (group, labels) in fields.undetermined.iter_mut().zip(&self.undetermined_labels) {
            group.labels = Some(labels.clone());
        }
        Some(fields)
    }
}

/// Why a session's solution cannot be read: none is available, too many readers are waiting, or the
/// session is being evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SolutionError {
    #[error(
        "no solution is available; check `GET /api/v1/status/{{id}}`: if the session is still \
         running, retry when its setup has finished; if it has ended, open a new session"
    )]
    NoState,
    #[error("too many requests are waiting for this session's solution ({waiting}); retry later")]
    TooManyReaders { waiting: usize },
    /// The session is being evicted to the store, or has moved to another node. The read can be
    /// retried once it has been restored.
    #[error("the session is being moved to the store or to another node; retry shortly")]
    Evicted,
}

/// Node → Session: applies updates in order, each one atomically.
///
/// The reply is sent once all of them have been applied and, if the durability setting requires it,
/// persisted. This gives the sender backpressure. It uses its own channel because a message result
/// would need a task.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct ApplyUpdates {
    pub updates: Vec<SourcedUpdate>,
    /// The enclosing span, if the updates are traced.
    pub span: Option<SpanIds>,
    pub reply_to: oneshot::Sender<Result<UpdateVerdicts, SessionError>>,
}

impl ApplyUpdates {
    /// Sends updates to a session and waits for their verdicts.
    ///
    /// # Errors
    /// Fails without applying anything if the session accepts no updates or has too many pending.
    /// After [`SessionError::InDoubt`] the outcome is unknown.
    pub async fn send(
        updates: Vec<SourcedUpdate>,
        span: Option<SpanIds>,
        session: &Recipient<Self>,
    ) -> Result<UpdateVerdicts, SessionError> {
        let (reply_to, reply) = oneshot::channel();
        // The mailbox stays bounded: each sender awaits its reply, and abandoned requests are
        // skipped.
        session.do_send(Self { updates, span, reply_to });
        reply.await.unwrap_or(Err(SessionError::Stopped))
    }
}

/// Follower → Session: applies the next steps of a feed. The follower waits for the reply, which is
/// the same as for [`ApplyUpdates`].
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct ApplyFeed {
    /// Index of the feed that these updates come from, in the list of feeds that the session
    /// follows.
    pub cursor: usize,
    pub steps: Vec<FeedStep>,
    pub reply_to: oneshot::Sender<Result<UpdateVerdicts, SessionError>>,
}

/// One update read from a feed (a shared log of updates), with the feed positions before and after
/// it, which reveal gaps.
#[derive(Debug, Clone)]
pub struct FeedStep {
    pub previous: FeedPosition,
    pub position: FeedPosition,
    /// The update to `A` or `b` at this position of the feed; `None` if it was lost or is corrupt.
    pub update: Option<SourcedUpdate>,
}

/// Follower → Node: the positions up to which a session has applied or rejected the updates of its
/// feeds.
#[derive(Debug)]
pub struct FeedProgress {
    pub positions: Vec<(FeedId, FeedPosition)>,
    /// The reason why the session accepts no more updates, if it has stopped.
    pub stopped: Option<SessionError>,
}

/// Whether each update of a batch was applied, a duplicate or rejected, in request order, and
/// whether the applied ones are durable.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UpdateVerdicts {
    pub verdicts: Vec<UpdateVerdict>,
    /// Whether the accepted updates are durable; `None` if there was nothing to persist.
    pub persistence: Option<Persistence>,
}

/// Node → Session: computes selected entries of the solution. Runs in the first quantum after all
/// earlier updates have been applied.
#[derive(Debug, Message)]
#[rtype(result = "Result<EntriesResult, QueryError>")]
pub struct QueryEntries(pub EntriesQuery);

/// Verifier → Session: recomputes the residuals of the given rows and checks the state against
/// them. Runs in the first quantum after all earlier updates have been applied.
#[derive(Debug, Message)]
#[rtype(result = "Result<ProbeResult, QueryError>")]
pub struct ProbeRows(pub RowSample);

/// Node → Session: copies `A` and `b`. Runs in the first quantum after all earlier updates have
/// been applied.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<SystemSnapshot, QueryError>")]
pub struct QuerySystem;

/// Node → Session: copies a live session's record. Runs in the first quantum after all earlier
/// updates have been applied.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<Box<SessionRecord>, QueryError>")]
pub struct Export;

/// Node → Session: evaluates outputs. Runs in the first quantum after all earlier updates have been
/// applied.
#[derive(Debug, Message)]
#[rtype(result = "Result<Result<OutputsResult, NetworkQueryError>, QueryError>")]
pub struct QueryOutputs(pub OutputSelection);

/// Node → Session: requests the labels of the unknowns. The reply is immediate.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<Labels, QueryError>")]
pub struct GetLabels;

/// Node → Verifier: verifies a session's state on random or specified rows, and escalates to all
/// rows if that sample looks suspicious.
#[derive(Message)]
#[rtype(result = "Result<Verification, QueryError>")]
pub struct Verify {
    pub probes: Recipient<ProbeRows>,
    pub challenge: Challenge,
}

/// Which rows of `A x = b` a verification checks the solution against: random samples, rows given
/// by the caller, or all.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Challenge {
    /// Verify the solution against `probes` random samples of rows, drawn by the node.
    Random {
        probes: usize,
    },
    /// Verify the solution against these distinct rows of `A x = b`, chosen by the caller.
    Rows(Vec<u32>),
    Exhaustive,
}

/// The result of checking a session's solution against rows of `A x = b`, with the check's ID and
/// whether it covered every row.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Verification {
    pub probe_id: ProbeId,
    pub probe: ProbeResult,
    /// Whether the solution was checked against every row of `A x = b` rather than a sample.
    pub is_exhaustive: bool,
    /// Whether the sampled rows looked suspicious, so that the solution was then checked against
    /// all rows.
    pub escalated: bool,
}

/// Why a session could not return entries of `x`, a row check, a copy of `A` or a certificate, such
/// as an index out of range or too many waiting queries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum QueryError {
    /// An error that is not specific to queries, such as an unknown or ended session.
    #[error(transparent)]
    Session(#[from] SessionError),
    #[error("index out of range: expected an index below {unknowns}, the number of unknowns")]
    OutOfRange { unknowns: usize },
    #[error("too many queries are waiting for this session ({waiting}); retry later")]
    TooManyWaiting { waiting: usize },
    #[error("the session is busy with a long setup; retry later")]
    InSetup,
    #[error(transparent)]
    Memory(MemoryError),
    #[error(
        "the session is not certified: it was opened without `swarm_enabled`, or its server has \
         no validator list"
    )]
    NotCertified,
    #[error("timed out before the requested version was solved and submitted to the validators")]
    NotCertifiedYet,
}

/// Why a request to a session failed, such as an unknown or ended session, a missing permission,
/// another owning node, or an unavailable store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SessionError {
    #[error("session {0} not found; check the session ID, or open a new session")]
    UnknownSession(SessionId),
    #[error("the `{0}` permission is required; use an API key or token that grants it")]
    Forbidden(Permission),
    #[error("this request requires a live session, but the session was not opened with `live`")]
    NotLive,
    #[error("the session has ended; open a new session")]
    Ended,
    #[error("the server is shutting down and will restore the session on restart; retry later")]
    Draining,
    /// The session is being evicted to the store, or has moved to another node. The request can be
    /// retried once it has been restored.
    #[error("the session is being moved to the store or to another node; retry shortly")]
    Evicted,
    #[error(transparent)]
    Rejected(#[from] OpenError),
    #[error("the store that holds the session is unavailable; retry later")]
    StoreUnavailable,
    /// The store failed, and another node may take over the session without these updates.
    #[error("the store is unavailable, so the outcome of these updates is unknown")]
    InDoubt,
    #[error("session {0} is owned by node {1}; send the request to that node")]
    OwnedElsewhere(SessionId, NodeAddress),
    #[error(
        "node {0} may own the session but is unreachable from this node; retry later or send the \
         request to that node"
    )]
    Unreachable(NodeAddress),
    /// Replaces the two errors above for a caller that may not learn addresses.
    #[error("the node that owns the session is unreachable; retry later")]
    OwnerUnavailable,
    #[error("session {0} cannot be restored from the store; open a new session")]
    Unreadable(SessionId),
    #[error("the server's lease has expired, so another server may have taken over the session")]
    LeaseExpired,
    #[error("the store is full, so nothing was created or applied")]
    StoreFull,
    #[error(transparent)]
    Version(#[from] VersionError),
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(
        "too many edits are pending for this session ({pending}, limit {max_pending}); wait for \
         acknowledgements, then retry"
    )]
    TooManyPending { pending: usize, max_pending: usize },
    #[error("another replacement of this session's system is waiting to be applied; retry later")]
    ReplacementPending,
    #[error(
        "the request was interrupted by a server shutdown or an internal failure; retry later or \
         use another server"
    )]
    Stopped,
}

/// Node → Session: for how many milliseconds another node may have owned the session; `None` once
/// ownership is confirmed again.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Outdated(pub Option<u32>);

/// SessionDirectory → Session: ends the session. The reply is sent once every subscriber has
/// received the `end` frame or left.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct StopSession(pub EndReason);

/// SessionDirectory → Session: the [`StopSession`] that follows is due to this quota.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct OverQuota(pub QuotaError);

/// Session → SessionDirectory: the session has become idle and evictable, or is active again. A
/// session declines an eviction by sending `is_idle: false`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct SessionIdleChanged {
    pub session: SessionId,
    pub is_idle: bool,
}

/// Session → SessionDirectory: an idle session asks to be sent [`Evict`].
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct EvictionRequested(pub SessionId);

/// SessionDirectory → Session: evicts the session if it is still idle. The reply is
/// [`SessionEnded`] or [`SessionIdleChanged`].
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Evict;

/// The metadata that stays in memory for an evicted session.
#[derive(Debug, Clone, PartialEq)]
pub struct EvictedSession {
    pub status: SessionStatus,
    /// Time until the evicted session expires.
    pub expires_after: Duration,
}

/// Session → SessionDirectory: the session has ended. Its solution remains readable until it is
/// purged.
///
/// A solve that is still on a worker counts toward `memory_bytes`; [`SessionMemoryChanged`] follows
/// when it returns.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct SessionEnded {
    pub session: SessionId,
    pub memory_bytes: u64,
    /// Whether all of the ended session's work (solver time slices and background setups) has
    /// returned from the workers.
    pub is_released: bool,
    /// Set if the session was evicted and can be restored from the store.
    pub evicted: Option<Box<EvictedSession>>,
    /// Whether another node has taken over the session.
    pub has_moved: bool,
}

/// Session → SessionDirectory: the session's memory usage has changed, or will with its next step.
/// An ended session sends this once, when its in-flight work has returned.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct SessionMemoryChanged {
    pub session: SessionId,
    pub memory_bytes: u64,
}

// ---- persistence ------------------------------------------------------------------------------

/// Session → SessionStore: the queue of writes is no longer empty.
#[derive(Message)]
#[rtype(result = "()")]
pub struct WritesQueued;

/// A queued write that appends a record or replaces the checkpoint. The reply is [`PersistDone`].
pub struct Persist {
    pub session: SessionId,
    pub record: StoreWrite,
    /// Sequence number of this store write within the session, by which the store acknowledges it.
    pub ticket: u64,
    pub reply_to: Recipient<PersistDone>,
}

/// What a session writes to the store: a full checkpoint, accepted updates, or a marker that it
/// closed cleanly.
pub enum StoreWrite {
    /// A full copy of the session's system, `x` and options, which replaces all of its earlier
    /// records in the store.
    Checkpoint(Box<SessionRecord>),
    /// Accepted updates to append to the session's stored log, followed by its positions in all
    /// feeds if any of them moved.
    Updates(Vec<UpdateRecord>, Vec<FeedCursor>),
    /// A stored marker that the session stopped cleanly after the frame with this sequence number,
    /// so that subscribers can resume without a gap after a restore.
    Close(FrameSequence),
}

/// SessionStore → Session: the result of all unacknowledged writes up to and including `ticket`.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct PersistDone {
    pub ticket: u64,
    pub result: Result<(), StorageError>,
}

/// Session → SessionStore: deletes the records of an ended session.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct DeleteStored(pub SessionId);

// ---- certificates -----------------------------------------------------------------------------

/// Node → Session → ConsensusCoordinator: requests a certificate. Passing through the session
/// orders it after all acknowledged updates.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct RequestCertificate {
    pub request: CertificateRequest,
    pub reply_to: oneshot::Sender<Result<Certification, QueryError>>,
    /// Resolves when the caller stops waiting and drops the other end.
    pub cancelled: oneshot::Receiver<()>,
}

/// Session → ConsensusCoordinator: the events from which the coordinator certifies the session's
/// states.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub enum ToCoordinator {
    /// Gives the consensus coordinator the session's initial `A` and `b`, and their version.
    Opened(SystemVersion, Replica),
    /// Gives the consensus coordinator the updates that the session has applied, each of which
    /// produced one system version.
    Accepted(Vec<Update>),
    /// Gives the consensus coordinator the session's `A` and `b` after a replacement, and their
    /// version.
    Replaced(SystemVersion, Replica),
    /// Gives the consensus coordinator an `x` that solves the current system version, for the
    /// validators to certify, and the signal that awaits their vote.
    Settled(Arc<Vec<f64>>, ConvergenceSignal),
    /// A certificate request. While the coordinator holds the `Arc`, the session counts a waiting
    /// client and does not become idle.
    Request(RequestCertificate, Arc<()>),
    /// The session has ended. Pending requests fail with this error.
    Ended(SessionError),
}

/// ConsensusCoordinator → Session: requests for a state to certify, and ballot results.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub enum FromCoordinator {
    /// Asks the session to send its `x` for certification, in [`ToCoordinator::Settled`], as soon
    /// as the system is solved.
    WantsState,
    /// Requests [`ToCoordinator::Settled`] once the system is solved. Unlike `WantsState`, it waits
    /// for another quantum if the current state was already sent.
    WantsNextState,
    /// Requests a new epoch, because validators would sign the state only under a later version. A
    /// busy session ignores this until the next ballot.
    WantsNewEpoch,
    /// A quorum has confirmed the solution of this version.
    Certified(SystemVersion),
    /// A routine ballot has closed, with or without a quorum.
    Voted(ClosedVote),
}

/// The final tally of the validators' vote on one solved state.
#[derive(Debug, Clone)]
pub struct ClosedVote {
    /// The signal that was sent with the state in [`ToCoordinator::Settled`].
    pub signal: ConvergenceSignal,
    /// Number of validators that confirmed or refuted the solution.
    pub participants: u32,
    /// Fraction of all validators that confirmed the solution.
    pub agreement: f64,
    /// How each validator responded, in the order of the validator list.
    pub outcomes: Vec<ValidatorOutcome>,
}

// ---- drift ------------------------------------------------------------------------------------

/// Session → DriftDetector: the residual norms of published states, and the error of the tracked
/// residual.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Observe {
    pub session: SessionId,
    pub states: Vec<Observation>,
    /// Whether a growing residual norm indicates divergence for the current method.
    pub growth_means_divergence: bool,
    /// Largest relative gap between the residual that the solver maintains incrementally and the
    /// recomputed `b − A x`.
    pub residual_gap: f64,
    /// Whether the method was switched or a correction was applied since the previous samples,
    /// which makes them irrelevant.
    pub is_new_run: bool,
    pub reply_to: Recipient<DriftDetected>,
}

/// DriftDetector → Session: the residual is rising, or its maintained value has diverged from the
/// true one, so the solve needs a correction.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct DriftDetected(pub Drift);

/// Node → DriftDetector: requests a session's residual history, which is empty for an unknown
/// session.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "ResidualHistory")]
pub struct GetResiduals(pub SessionId);

/// SessionDirectory → DriftDetector: discards the residual history of a removed session.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ClearResiduals(pub SessionId);

// ---- solving ----------------------------------------------------------------------------------

/// Session → WorkQueue → SolverWorker: runs a session's solver for one time slice (quantum). Inline
/// quanta bypass the queue. The reply is [`QuantumDone`].
#[derive(Message)]
#[rtype(result = "()")]
pub struct RunQuantum {
    pub quantum: Box<Quantum>,
    pub scope: Arc<Scope>,
    pub reply_to: Recipient<QuantumDone>,
}

/// Session → WorkQueue: a client is waiting for the session's quantum, which may still be queued.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Expedite(pub SessionId);

/// SolverWorker → Session: hands the solver back after a time slice, with that slice's results,
/// unless the worker panicked.
#[derive(Message)]
#[rtype(result = "()")]
pub struct QuantumDone {
    pub result: Result<(Box<Solve>, QuantumReport), WorkerFailure>,
}

/// Session → WorkQueue → SolverWorker: runs a live session's setup in the background while its
/// solve continues. Always uses the setup lane.
#[derive(Message)]
#[rtype(result = "()")]
pub struct RunSetup {
    pub session: SessionId,
    pub job: Box<SetupJob>,
    pub scope: Arc<Scope>,
    pub requested_at: Moment,
    /// Cancelled when the session ends, so that the worker can skip the remaining work.
    pub cancel: CancelToken,
    pub reply_to: Recipient<SetupDone>,
}

/// SolverWorker → Session: a background setup has completed and is no longer in flight.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SetupDone {
    /// The result of the background setup, such as a factorization; `None` if it was cancelled.
    pub finished: Option<FinishedSetup>,
}

// ---- subscribers ------------------------------------------------------------------------------

/// SubscriberWatchdog → Session: a subscriber has finished, disconnected or stalled.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct SubscriberGone {
    pub subscription: SubscriptionId,
    pub cause: LeaveReason,
}
