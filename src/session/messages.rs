//! Messages to and from sessions, grouped by conversation, each headed by its route. Those between the other actors of a
//! node are in `node/messages.rs`.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use actix::{Message, Recipient};
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};
use weir_solver::advanced::{Replica, SetupJob};
use weir_solver::{Accuracy, CancelToken, Solver, Update};

use crate::ids::{FeedPosition, FrameSequence, ProbeId, SessionId, SubscriptionId, SystemVersion};
use crate::policy::access::{Permission, Tenant};
use crate::policy::admission::Overload;
use crate::policy::correction::Drift;
use crate::policy::durability::Persistence;
use crate::policy::epochs::{EpochHistory, VersionError};
use crate::policy::idempotency::IdempotencyTable;
use crate::policy::reports::Reports;
use crate::policy::residuals::{Observation, ResidualHistory};
use crate::protocol::certification::{CertificateRequest, Certification, SwarmConsensus};
use crate::protocol::feeds::FeedCursor;
use crate::protocol::frame::EndReason;
use crate::protocol::record::{Checkpoint, SessionRecord, UpdateRecord};
use crate::protocol::status::SessionStatus;
use crate::protocol::stream_options::StreamOptions;
use crate::protocol::timestamp::Timestamp;
use crate::protocol::warning::Warning;
use crate::runtime::event::LeaveReason;
use crate::runtime::feed_log::FeedId;
use crate::runtime::moment::Moment;
use crate::runtime::storage::{NodeAddress, StorageError};
use crate::session::query::{EntriesQuery, EntriesResult, MatrixSnapshot, ProbeResult, RowSample};
use crate::session::solve::{
    FinishedSetup, Quantum, QuantumReport, Solve, SourcedUpdate, UpdateVerdict, WorkerFailure,
};
use crate::stream::frame_channel::FrameSender;

// ---- opening and finding sessions -------------------------------------------------------------

/// A session that was kept and goes on. Its engine begins with the system as it was kept.
#[derive(Debug)]
pub struct RestoredState {
    pub session: SessionId,
    pub tenant: Tenant,
    /// The number of its life, the first restored one being 1.
    pub epoch: u64,
    /// The version of its system, as it was counted before.
    pub durable_version: SystemVersion,
    pub epochs: EpochHistory,
    pub accepted: IdempotencyTable,
    pub reports: Reports,
    /// Its last frame, where it was closed in order: then nobody has missed any.
    pub final_sequence: Option<FrameSequence>,
    pub opened_at: Timestamp,
    /// How long ago that was.
    pub age: Duration,
    pub is_attached: bool,
}

/// Why a session was not started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Overloaded(#[from] Overload),
    #[error("the node is shutting down")]
    Draining,
}

/// How to reach one session.
#[derive(Debug)]
pub struct SessionHandle {
    pub session: SessionId,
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
    pub matrix: Recipient<QueryMatrix>,
    pub certificate: Recipient<RequestCertificate>,
    pub residuals: Recipient<GetResiduals>,
    pub clear_residuals: Recipient<ClearResiduals>,
    /// n.
    pub unknowns: usize,
    pub stop: Recipient<StopSession>,
    pub evict: Recipient<Evict>,
    /// None if it follows no feed.
    pub feeds: Option<watch::Receiver<FeedProgress>>,
    /// It leaves for the store without being told to. Set before anybody hears of it: the directory knows more.
    pub has_departed: Arc<AtomicBool>,
}

/// SessionDirectory → the factory that `node` gave it: what a new session is made of.
pub struct SessionSeed {
    pub session: SessionId,
    pub tenant: Tenant,
    pub solver: Box<Solver>,
    pub stream: StreamOptions,
    pub warnings: Vec<Warning>,
    pub subscriber: Option<FrameSender>,
    pub restored: Option<Box<RestoredState>>,
    pub checkpoint: Option<Box<Checkpoint>>,
    /// What this node leaves to its factors and preconditioners. It holds for this life only.
    pub max_solver_bytes: u64,
}

impl SessionSeed {
    pub fn epochs(&self) -> EpochHistory {
        self.restored.as_ref().map(|restored| restored.epochs.clone()).unwrap_or_default()
    }
}

// ---- a session and those who ask it -----------------------------------------------------------

/// Node → Session: one more listener. It gets the facts so far, or the frames it has missed, then what
/// follows.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Subscribe {
    pub subscriber: FrameSender,
    pub include_solution: bool,
    /// The first frame that it has not had, where it had some before.
    pub from: Option<FrameSequence>,
}

/// Node → Session.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "SessionStatus")]
pub struct GetSessionStatus;

/// Node → Session: what it has come to. A short quantum that is out is waited for.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<ReadResult, SolutionError>")]
pub struct ReadSolution {
    /// The version to wait for; `None` reads the present state. The answer comes when `x` solves this version or a
    /// later one, when the session ends, or when the version is there and cannot be solved before the next change.
    pub min_version: Option<SystemVersion>,
}

/// What a session has come to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReadResult {
    pub status: SessionStatus,
    /// `None` while the solve is away in a long set-up, and where a session has ended without a state.
    pub state: Option<SolutionState>,
}

impl ReadResult {
    /// Whether its `x` solves this version of the system or a later one; without a version the present one.
    pub fn solves(&self, version: Option<SystemVersion>) -> bool {
        let version = version.unwrap_or(self.status.system_version);
        self.state.is_some() && self.status.settled_version >= Some(version)
    }
}

/// A state of `x` with the residual that was measured for it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SolutionState {
    pub system_version: SystemVersion,
    pub iteration: u64,
    /// `‖b − A x‖₂`, true.
    pub residual_norm: f64,
    pub relative_residual: f64,
    pub converged: bool,
    /// How good `x` is; none while a first solve is on its way.
    pub accuracy: Option<Accuracy>,
    pub x: Arc<Vec<f64>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SolutionError {
    #[error("the session has no state that can be read, or is in a long set-up")]
    NoState,
    #[error("{waiting} readers already wait for this session's state")]
    TooManyReaders { waiting: usize },
    /// To be asked again when it has come back from there.
    #[error("the session is on its way to the store")]
    Evicted,
}

/// Node → Session: work these changes in, in order, each of them as a whole or not at all. Answered when
/// all have been applied to the system and, where the setting asks for it, kept, which is the sender's
/// backpressure. The answer goes over a channel of its own: as the result of the message it would take a task.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct ApplyUpdates {
    pub updates: Vec<SourcedUpdate>,
    pub reply_to: oneshot::Sender<Result<UpdateVerdicts, SessionError>>,
}

impl ApplyUpdates {
    /// Has a session work these changes in.
    ///
    /// # Errors
    /// It takes none, or not that many at a time; none was applied then.
    pub async fn send(
        updates: Vec<SourcedUpdate>,
        session: &Recipient<Self>,
    ) -> Result<UpdateVerdicts, SessionError> {
        let (reply_to, reply) = oneshot::channel();
        // Whoever sends waits for the answer, and what is not waited for any more is passed over.
        session.do_send(Self { updates, reply_to });
        reply.await.unwrap_or(Err(SessionError::Stopped))
    }
}

/// Follower → Session: the next steps of a feed. Answered as [`ApplyUpdates`] is; the follower waits for that.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct ApplyFeed {
    /// The index of the feed among those of the session.
    pub cursor: usize,
    pub steps: Vec<FeedStep>,
    pub reply_to: oneshot::Sender<Result<UpdateVerdicts, SessionError>>,
}

/// From one position of a feed to the next.
#[derive(Debug, Clone)]
pub struct FeedStep {
    pub previous: FeedPosition,
    pub position: FeedPosition,
    /// None where the feed has lost something, or its entry is damaged.
    pub update: Option<SourcedUpdate>,
}

/// Follower → Node: up to where a session has decided on the updates of its feeds.
#[derive(Debug)]
pub struct FeedProgress {
    pub positions: Vec<(FeedId, FeedPosition)>,
    /// Why the session takes no more.
    pub stopped: Option<SessionError>,
}

/// What became of changes, in their order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UpdateVerdicts {
    pub verdicts: Vec<UpdateVerdict>,
    /// Whether those that were accepted would outlast the process; none where nothing is kept.
    pub persistence: Option<Persistence>,
}

/// Node → Session: some entries of the solution of the system as it is then, changes that were sent before
/// included. Answered by the next quantum that begins after those changes.
#[derive(Debug, Message)]
#[rtype(result = "Result<EntriesResult, QueryError>")]
pub struct QueryEntries(pub EntriesQuery);

/// Verifier → Session: look at these rows afresh and judge the state by them, changes that were sent before
/// included. Answered by the next quantum that begins after those changes.
#[derive(Debug, Message)]
#[rtype(result = "Result<ProbeResult, QueryError>")]
pub struct ProbeRows(pub RowSample);

/// Node → Session: a copy of `A`, changes that were sent before included. Answered by the next quantum that begins after
/// those changes.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<MatrixSnapshot, QueryError>")]
pub struct QueryMatrix;

/// Node → Verifier: check a session's state. Rows are drawn unless they are named; where what they show asks
/// for it, all of them are looked at.
#[derive(Message)]
#[rtype(result = "Result<Verification, QueryError>")]
pub struct Verify {
    pub probes: Recipient<ProbeRows>,
    pub unknowns: usize,
    pub challenge: Challenge,
}

/// How a state is to be checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Challenge {
    /// So many probes of rows that the node draws.
    Random {
        probes: usize,
    },
    /// Rows that the asker has chosen, distinct.
    Rows(Vec<u32>),
    Exhaustive,
}

/// What a check came to.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Verification {
    pub probe_id: ProbeId,
    pub probe: ProbeResult,
    /// Whether the state was judged by all of its rows.
    pub is_exhaustive: bool,
    /// It was because rows that were drawn or named asked for it.
    pub escalated: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum QueryError {
    /// It takes no changes either.
    #[error(transparent)]
    Session(#[from] SessionError),
    #[error("the session has {unknowns} unknowns")]
    OutOfRange { unknowns: usize },
    #[error("{waiting} questions already wait for this session")]
    TooManyWaiting { waiting: usize },
    #[error("the session is in a long set-up")]
    InSetup,
    #[error(
        "the session was not opened with `swarm_enabled`, or its server has no list of validators"
    )]
    NotCertified,
    #[error("the version that was asked for was not solved and put to the validators in time")]
    NotCertifiedYet,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SessionError {
    #[error("there is no session {0}")]
    UnknownSession(SessionId),
    #[error("the caller may not `{0}`")]
    Forbidden(Permission),
    #[error("the session was not opened with `live`")]
    NotLive,
    #[error("the session has ended")]
    Ended,
    #[error("the node is shutting down, and the session goes on when it is back")]
    Draining,
    /// To be asked again when it has come back from there.
    #[error("the session is on its way to the store")]
    Evicted,
    #[error(transparent)]
    Rejected(#[from] OpenError),
    #[error("the store in which the session is does not answer")]
    StoreUnavailable,
    /// The store has failed, and another node may go on with the session without them.
    #[error("the store does not answer, so nobody knows yet whether these changes count")]
    InDoubt,
    #[error("session {0} is at the node {1}")]
    OwnedElsewhere(SessionId, NodeAddress),
    #[error("the node {0} may have the session, and cannot be reached from this one")]
    Unreachable(NodeAddress),
    #[error("what is kept of session {0} cannot be gone on with")]
    Unreadable(SessionId),
    #[error(
        "the lease of the session's server has expired, so another server may have taken the session over"
    )]
    LeaseExpired,
    #[error(transparent)]
    Version(#[from] VersionError),
    #[error("{pending} edits already wait for this session, at most {max_pending} may")]
    TooManyPending { pending: usize, max_pending: usize },
    #[error("the node has stopped")]
    Stopped,
}

/// Node → Session: for how many milliseconds another node may have owned the session; `None` once ownership is
/// confirmed again.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Outdated(pub Option<u32>);

/// SessionDirectory → Session: end now. Answered when every listener has got its end frame or gone.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct StopSession(pub EndReason);

/// Session → SessionDirectory: it rests, is kept, and nobody has wanted anything of it for a while; or no
/// longer so. A session that was to be parked declines by the latter.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct SessionIdleChanged {
    pub session: SessionId,
    pub is_idle: bool,
}

/// SessionDirectory → Session: leave for the store, if you still rest. Answered by [`SessionEnded`] or
/// [`SessionIdleChanged`].
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Evict;

/// What is known of a session that is in the store alone.
#[derive(Debug, Clone, PartialEq)]
pub struct EvictedSession {
    pub status: SessionStatus,
    /// How long it may still be asked for.
    pub expires_after: Duration,
}

/// Session → SessionDirectory: it has ended; its solution can be read until it is removed. While its
/// solve is still out, the memory of that counts; [`SessionMemoryChanged`] follows when it is back.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct SessionEnded {
    pub session: SessionId,
    pub memory_bytes: u64,
    /// Whether nothing of it is out any more.
    pub is_released: bool,
    /// It has ended here to go on from the store.
    pub evicted: Option<Box<EvictedSession>>,
    /// Another node goes on with it.
    pub has_moved: bool,
}

/// Session → SessionDirectory: it holds more or less memory than it did, or will as soon as its next
/// step begins. An ended session says it once, when what was out is back.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct SessionMemoryChanged {
    pub session: SessionId,
    pub memory_bytes: u64,
}

// ---- keeping sessions -------------------------------------------------------------------------

/// Session → SessionStore: keep this beside what was kept before, or in its place. Answered by
/// [`PersistDone`].
#[derive(Message)]
#[rtype(result = "()")]
pub struct Persist {
    pub session: SessionId,
    pub record: StoreWrite,
    /// Counts what the session has sent.
    pub ticket: u64,
    pub reply_to: Recipient<PersistDone>,
}

/// What is to be kept.
pub enum StoreWrite {
    /// In the place of all before it.
    Checkpoint(Box<SessionRecord>),
    /// With all cursors after them, if one has moved.
    Updates(Vec<UpdateRecord>, Vec<FeedCursor>),
    /// That the session has ended with its node, in order, with this frame.
    Close(FrameSequence),
}

/// SessionStore → Session: what became of everything up to this ticket that was not answered yet.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct PersistDone {
    pub ticket: u64,
    pub result: Result<(), StorageError>,
}

/// Session → SessionStore: it has ended, and nothing of it need be kept.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct DeleteStored(pub SessionId);

// ---- certificates -----------------------------------------------------------------------------

/// Node → Session → ConsensusCoordinator, behind all updates that were acknowledged before.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct RequestCertificate {
    pub request: CertificateRequest,
    pub reply_to: oneshot::Sender<Result<Certification, QueryError>>,
    /// Resolves when the caller stops waiting and drops the other end.
    pub cancelled: oneshot::Receiver<()>,
}

/// Session → ConsensusCoordinator.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub enum ToCoordinator {
    /// The system that it begins with.
    Opened(SystemVersion, Replica),
    /// Each has made one version.
    Accepted(Vec<Update>),
    /// An `x` that solves the present version.
    Settled(Arc<Vec<f64>>),
    /// The session counts as read while the token is held.
    Request(RequestCertificate, Arc<()>),
    /// With what those are told who still want something.
    Ended(SessionError),
}

/// ConsensusCoordinator → Session.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub enum FromCoordinator {
    /// Answered by [`ToCoordinator::Settled`] as soon as the system is solved.
    WantsState,
    /// The same, but not before the solve has worked again.
    WantsNextState,
    /// Witnesses would sign the state under a later version. A busy session ignores this until the next ballot.
    WantsNewEpoch,
    Decided(SwarmConsensus),
}

// ---- drift ------------------------------------------------------------------------------------

/// Session → DriftDetector: the states that it has announced, and how far the residual kept was off.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Observe {
    pub session: SessionId,
    pub states: Vec<Observation>,
    /// Whether a norm that grows means drift.
    pub growth_means_divergence: bool,
    /// In parts of what it should be.
    pub residual_gap: f64,
    /// Whether what came before says nothing of the method in force.
    pub is_new_run: bool,
    pub reply_to: Recipient<DriftDetected>,
}

/// DriftDetector → Session: it drifts.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct DriftDetected(pub Drift);

/// Node → DriftDetector: how the norm of a session has gone; empty for one that is not known.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "ResidualHistory")]
pub struct GetResiduals(pub SessionId);

/// SessionDirectory → DriftDetector: a session is no more.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ClearResiduals(pub SessionId);

// ---- solving ----------------------------------------------------------------------------------

/// Session → WorkQueue → SolverWorker, or straight to one for what is brief. Answered by [`QuantumDone`].
#[derive(Message)]
#[rtype(result = "()")]
pub struct RunQuantum {
    pub quantum: Box<Quantum>,
    pub reply_to: Recipient<QuantumDone>,
}

/// SolverWorker → Session: the solve comes home, unless it failed on the way.
#[derive(Message)]
#[rtype(result = "()")]
pub struct QuantumDone {
    pub result: Result<(Box<Solve>, QuantumReport), WorkerFailure>,
}

/// Session → WorkQueue → SolverWorker: make this set-up of a live session, whose solve stays at home and
/// goes on. Always of the heavy lane.
#[derive(Message)]
#[rtype(result = "()")]
pub struct RunSetup {
    pub session: SessionId,
    pub job: Box<SetupJob>,
    pub requested_at: Moment,
    /// Set by the session when it has ended: what was not begun yet need not be.
    pub cancel: CancelToken,
    pub reply_to: Recipient<SetupDone>,
}

/// SolverWorker → Session: what came of a set-up; nothing of it is out any more.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SetupDone {
    /// None where nobody wanted it any more.
    pub finished: Option<FinishedSetup>,
}

// ---- listening --------------------------------------------------------------------------------

/// Watch of a listener → Session: this listener needs nothing more.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct SubscriberGone {
    pub subscription: SubscriptionId,
    pub cause: LeaveReason,
}
