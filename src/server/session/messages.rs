//! Messages to and from sessions, grouped by topic. Each message's comment starts with its route
//! (sender → receiver).
//!
//! Messages between a node's other actors are in `node/messages.rs`.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::{Message, Recipient};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use weir_policy::access::Tenant;
use weir_policy::correction::Drift;
use weir_policy::durability::Persistence;
use weir_policy::epochs::EpochHistory;
use weir_policy::history::HistorySpan;
use weir_policy::idempotency::IdempotencyTable;
use weir_policy::ids::{
    FeedPosition, FrameSequence, ProbeId, SessionId, SubscriptionId, SystemVersion,
};
use weir_policy::reports::Reports;
use weir_policy::residuals::{Observation, ResidualHistory};
use weir_policy::session_memory::{MemoryAccount, MemoryDemand, MemoryDenial};
use weir_policy::stored_bytes::StoredBytes;
use weir_policy::tenant_quota::QuotaError;
use weir_protocol::alarms::AlarmLog;
use weir_protocol::problem::warning::Warning;
use weir_protocol::status::SessionStatus;
use weir_protocol::storage::record::{Checkpoint, CloseMarker, LoggedUpdates, SessionRecord};
use weir_protocol::stream::follow::Follow;
use weir_protocol::stream::frame::{ConvergenceSignal, EndReason};
use weir_protocol::stream::options::StreamOptions;
use weir_protocol::values::timestamp::Timestamp;
use weir_protocol::verification::VerificationResult;
use weir_protocol::verification::certification::{
    CertificateRequest, Certification, ValidatorOutcome,
};
use weir_runtime::event::LeaveReason;
use weir_runtime::moment::Moment;
use weir_runtime::origin::{Origin, Scope, SpanIds};
use weir_solver::advanced::{Replica, SetupJob};
use weir_solver::{CancelToken, Solver, Update};
use weir_store::StorageError;
use weir_store::feed_log::FeedId;
use weir_stream::frame_channel::FrameSender;
use weir_stream::publisher::Audience;

use crate::error::NodeError;
use crate::query::{ProbeResult, Query, QueryReply, TypedQuery};
use crate::solve::{
    FinishedSetup, Quantum, QuantumReport, Solve, SourcedUpdate, UpdateVerdict, WorkerFailure,
};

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
    /// The name of that node, if it is known.
    pub previous_owner: Option<String>,
    /// The last persisted system version, in the numbering of the previous epoch.
    pub durable_version: SystemVersion,
    pub epochs: EpochHistory,
    pub accepted: IdempotencyTable,
    pub reports: Reports,
    pub alarms: AlarmLog,
    /// That of the stored checkpoint, if the session has a history.
    pub history_span: HistorySpan,
    /// The sequence number that precedes the first frame of this epoch.
    pub initial_sequence: FrameSequence,
    /// Sequence number of the last frame, if the previous epoch ended cleanly. Subscribers can then
    /// resume without a gap.
    pub final_sequence: Option<FrameSequence>,
    /// The part of its idle timeout that had passed when its previous node shut down.
    pub unused_time: Duration,
    pub opened_at: Timestamp,
    pub last_activity: Timestamp,
    /// Wall-clock time since the session was first opened (`opened_at`), as of its restore.
    pub age: Duration,
    pub is_attached: bool,
}

/// What a session publishes after each message, so that its node need not ask all sessions for it.
#[derive(Debug, Default)]
pub struct SessionGauges {
    pub(crate) has_ended: AtomicBool,
    pub(crate) active_agents: AtomicUsize,
}

/// The arrival time of the oldest update that a session's settled solution lacks. The session sets
/// it, and any thread can read it. It is stored as its nanoseconds plus 1, and 0 stands for `None`.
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

/// What an imported session starts with, besides its system and options.
#[derive(Debug, Clone, Default)]
pub struct ImportedState {
    pub accepted: IdempotencyTable,
    pub reports: Reports,
    pub alarms: AlarmLog,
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
    /// The session's part of the memory of its node and its tenant.
    pub memory: Weak<MemoryAccount>,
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
    pub audience: Audience,
    pub follow: Follow,
    /// Sequence number from which a reconnecting subscriber resumes.
    pub from: Option<FrameSequence>,
}

/// Node or Verifier → Session: reads the session. Like [`ApplyUpdates`], it has its own reply channel.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Ask {
    pub query: Query,
    pub reply_to: oneshot::Sender<QueryReply>,
}

impl Ask {
    /// Passes the message for `query` to `send`, and waits for the result.
    pub async fn send<Q: TypedQuery>(
        query: Q,
        send: impl FnOnce(Self),
    ) -> Result<Q::Result, NodeError> {
        let (reply_to, reply) = oneshot::channel();
        // The mailbox stays bounded, because each sender awaits its reply.
        send(Self { query: query.into(), reply_to });
        Q::extract(reply.await.unwrap_or(Err(NodeError::Stopped))?)
    }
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
    pub reply_to: oneshot::Sender<Result<UpdateVerdicts, NodeError>>,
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
    /// Before the reply, receives the position at which the session has stopped, if it has no memory
    /// for the next update yet. The steps from there on must be sent again.
    pub deferred_to: oneshot::Sender<FeedPosition>,
    pub reply_to: oneshot::Sender<Result<UpdateVerdicts, NodeError>>,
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
    /// In the order of the feeds that the session follows.
    pub feeds: Vec<FeedProgressEntry>,
    /// The reason why the session accepts no more updates, if it has stopped.
    pub stopped: Option<NodeError>,
}

/// A feed, and the position up to which a session has processed it.
#[derive(Debug, Clone)]
pub struct FeedProgressEntry {
    pub feed: FeedId,
    pub position: FeedPosition,
}

/// Whether each update of a batch was applied, a duplicate or rejected, in request order, and
/// whether the applied ones are durable.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UpdateVerdicts {
    pub verdicts: Vec<UpdateVerdict>,
    /// Whether the accepted updates are durable; `None` if there was nothing to persist.
    pub persistence: Option<Persistence>,
}

/// Node → Verifier: verifies a session's state on random or specified rows, and escalates to all
/// rows if that sample looks suspicious.
#[derive(Message)]
#[rtype(result = "Result<Verification, NodeError>")]
pub struct Verify {
    pub session: Recipient<Ask>,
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

impl From<Verification> for VerificationResult {
    fn from(verification: Verification) -> Self {
        let Verification { probe_id, probe, is_exhaustive, escalated } = verification;
        let ProbeResult { system_version, iteration, claim, verdict, is_being_corrected, elapsed } =
            probe;
        Self {
            exhaustive: is_exhaustive,
            escalated,
            correction_applied: is_being_corrected,
            verification_time_ms: elapsed.as_secs_f64() * 1e3,
            ..Self::new(probe_id, system_version, iteration, &claim, verdict)
        }
    }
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
/// when it returns, or [`DepartedWorkDone`] if the session was evicted or has moved.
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

/// Session → SessionDirectory: the session's memory usage has changed. A running session has set
/// its account already. An ended one sends this once, when its in-flight work has returned.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct SessionMemoryChanged {
    pub session: SessionId,
    pub memory_bytes: u64,
}

/// Session → SessionDirectory: asks for memory that is not free. The session runs no quantum until
/// [`RoomMade`] arrives.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct MakeRoom {
    pub session: SessionId,
    pub demand: MemoryDemand,
}

/// SessionDirectory → Session: the reply to [`MakeRoom`]. After a success, the session tries to
/// reserve the memory again.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct RoomMade(pub Result<(), MemoryDenial>);

/// Session → SessionDirectory: the work that was in flight when the session was evicted or moved has
/// returned, and its memory is freed. By then, another actor may have restored the session.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct DepartedWorkDone(pub SessionId);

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

impl Persist {
    /// Returns the number of updates in the write, and at least 1.
    pub fn weight(&self) -> usize {
        match &self.record {
            StoreWrite::Updates(logged) => logged.updates.len().max(1),
            StoreWrite::Checkpoint(_) | StoreWrite::Close(_) => 1,
        }
    }
}

/// What a session writes to the store: a full checkpoint, accepted updates, or a marker that it
/// closed cleanly.
pub enum StoreWrite {
    /// A full copy of the session's system, `x` and options, which replaces all of its earlier
    /// records in the store.
    Checkpoint(Box<SessionRecord>),
    /// Accepted updates and new alarms to append to the session's stored log.
    Updates(LoggedUpdates),
    /// A marker that the session stopped cleanly.
    Close(CloseMarker),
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
    pub reply_to: oneshot::Sender<Result<Certification, NodeError>>,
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
    /// A certificate request, with the session's version, which the coordinator may not have yet.
    /// While the coordinator holds the `Arc`, the session counts a waiting client and does not become
    /// idle.
    Request(RequestCertificate, SystemVersion, Arc<()>),
    /// The session has ended. Pending requests fail with this error.
    Ended(NodeError),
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
