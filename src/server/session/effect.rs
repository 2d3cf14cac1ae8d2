//! The inputs and effects of the session state machine, which are its only interface to the
//! outside.
//!
//! The session's actor turns each message into an [`Input`], and performs the resulting [`Effect`]s in
//! order. A *quantum* is one time slice of the session's solver on a worker. The *directory* is the actor
//! that holds the sessions of a node, and the *store* persists them.

use std::time::Duration;

use tokio::sync::oneshot;
use weir_policy::correction::Drift;
use weir_policy::ids::{FeedPosition, SubscriptionId, SystemVersion};
use weir_policy::residuals::Observation;
use weir_policy::session_memory::{MemoryDemand, MemoryDenial};
use weir_policy::tenant_quota::QuotaError;
use weir_protocol::stream::frame::EndReason;
use weir_runtime::event::{Event, LeaveReason};
use weir_runtime::origin::SpanIds;
use weir_solver::CancelToken;
use weir_solver::advanced::{Outcome, SetupJob};
use weir_store::StorageError;
use weir_stream::publisher::NumberedBody;

use crate::error::NodeError;
use crate::messages::{
    ApplyFeed, ApplyUpdates, Challenge, FromCoordinator, RequestCertificate, SessionEnded,
    StoreWrite, Subscribe, ToCoordinator, UpdateVerdicts, Verification,
};
use crate::query::{Query, QueryReply};
use crate::solve::{FinishedSetup, Quantum, QuantumReport, Solve, SourcedUpdate, WorkerFailure};

/// An event that a session's state machine handles: a client request, a result from a worker, the
/// store or another actor, or an expired timer.
pub enum Input {
    /// The actor has started. This is the first input.
    Started,
    /// A client's batch of updates to `A` or `b`, each to be applied atomically.
    Updates {
        updates: Vec<SourcedUpdate>,
        span: Option<SpanIds>,
        reply_to: oneshot::Sender<UpdateReply>,
    },
    /// Several requests with updates, which have waited in the mailbox together. They share one solve.
    WaitingUpdates(Vec<ApplyUpdates>),
    /// A request to read the session.
    Query {
        query: Query,
        reply_to: oneshot::Sender<QueryReply>,
    },
    /// Updates to `A` or `b` read from a feed, a shared log of updates that the session follows.
    Feed(ApplyFeed),
    /// A worker finished its time slice and returned the session's solver with the results, or lost
    /// the solver in a panic.
    QuantumDone(Result<(Box<Solve>, QuantumReport), WorkerFailure>),
    /// The results of a quantum have been published. The session now continues, or ends if that was
    /// requested during the quantum.
    QuantumPublished {
        /// How the solve ended, if it did so in this quantum.
        outcome: Option<Outcome>,
        /// The reason for an end that was requested during the quantum.
        end_reason: Option<EndReason>,
        /// How long the worker spent on the quantum.
        elapsed: Duration,
    },
    /// A background setup, such as a factorization, completed on a worker; `None` if it was
    /// cancelled.
    SetupDone(Option<FinishedSetup>),
    /// The result of all store writes up to and including `ticket`, the write's sequence number
    /// within the session.
    PersistDone {
        ticket: u64,
        result: Result<(), StorageError>,
    },
    /// The result of a verification that the session requested itself; `None` if it could not be
    /// run.
    Verified(Option<Verification>),
    /// The drift detector has found that the solve needs a correction.
    DriftDetected(Drift),
    /// A client requests a certificate: a solution that a quorum of validators has signed.
    Certificate(RequestCertificate),
    /// The consensus coordinator asks for a state to certify, or reports the result of a vote.
    Coordinator(FromCoordinator),
    Subscribe(Subscribe),
    /// A subscriber has finished, disconnected or stalled.
    SubscriberGone(SubscriptionId, LeaveReason),
    /// The session is about to be stopped, because it has outgrown this quota.
    OverQuota(QuotaError),
    /// The directory's reply to [`Effect::MakeRoom`].
    RoomMade(Result<(), MemoryDenial>),
    /// The directory ends the session.
    Stop {
        reason: EndReason,
        /// Notified once every subscriber has received the `end` frame or left.
        reply_to: oneshot::Sender<()>,
    },
    /// The directory asks the session to leave memory, which it does if it is still idle.
    Evict,
    /// Another node may have owned the session for this many milliseconds. `None` means that the
    /// ownership of this node is confirmed again.
    Outdated(Option<u32>),
    /// A timer other than [`Timer::AgentExpiry`] has expired.
    TimerFired(Timer),
    /// [`Timer::AgentExpiry`] has expired. The actor adds whether agents can reach the session.
    ExpiryCheck(Reachability),
}

/// Whether updates can reach a session. The node rejects them while it has no lease, or while the
/// store is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reachability {
    Reachable,
    Unreachable,
}

/// An action that a session's I/O-free state machine asks its actor to perform, such as publishing
/// frames, writing to the store or replying to a client.
pub enum Effect {
    /// Sends frames to all subscribers.
    Publish {
        system_version: SystemVersion,
        frames: Vec<NumberedBody>,
    },
    /// Adds a subscriber and brings it up to date.
    Subscribe {
        subscription: SubscriptionId,
        subscribe: Subscribe,
    },
    Unsubscribe(SubscriptionId),
    /// Sends the session's solver to a worker for one time slice. It comes back in
    /// [`Input::QuantumDone`].
    RunQuantum(Box<Quantum>),
    /// Moves the quantum ahead in its queue, because a client is waiting for it.
    Expedite,
    /// Runs a solver setup, such as a factorization, on a background worker. [`Input::SetupDone`]
    /// follows.
    RunSetup(Box<SetupJob>, CancelToken),
    /// Writes a session's checkpoint, accepted updates or close marker to the store.
    /// [`Input::PersistDone`] follows.
    Persist {
        ticket: u64,
        record: StoreWrite,
    },
    /// Deletes the session from the store.
    DeleteStored,
    /// Requests a check of the session's current `x` against sampled or all rows of `A x = b`.
    /// [`Input::Verified`] follows.
    Verify(Challenge),
    /// Sends the latest residual norms to the drift detector, which watches for a rising or wrongly
    /// tracked residual.
    Observe(ResidualSamples),
    /// Sends a message to the session's consensus coordinator, the actor that gets its solutions
    /// signed by a quorum of validators.
    Certify(ToCoordinator),
    /// Reports the session's memory usage to the directory, in bytes.
    MemoryChanged(u64),
    /// Asks the directory for memory that is not free.
    MakeRoom(MemoryDemand),
    /// Reports to a feed's follower the position from which it must send its steps again.
    DeferFeed(oneshot::Sender<FeedPosition>, FeedPosition),
    /// Reports to the directory that the work of an evicted or moved session has returned.
    DepartedWorkDone,
    /// Reports to the directory whether the session may be evicted.
    IdleChanged {
        is_idle: bool,
    },
    /// Asks the directory to evict the session, which is persistent and has reached its idle
    /// timeout.
    RequestEviction,
    /// Marks the session as leaving this node, so that lookups go to the directory. The session is
    /// being evicted, or another node has taken it over. This precedes every effect from which a client
    /// could learn that.
    MarkDeparted,
    /// Reports to the directory that the session has ended.
    Ended(SessionEnded),
    /// Passes an event to the recorder of the environment.
    Record(Event),
    /// Schedules [`Input::TimerFired`] after the delay, replacing any pending timer of the same
    /// kind.
    SetTimer(Timer, Duration),
    CancelTimer(Timer),
    CancelAllTimers,
    ReplyToUpdates(oneshot::Sender<UpdateReply>, UpdateReply),
    ReplyToQuery(oneshot::Sender<QueryReply>, QueryReply),
    ReplyToStop(oneshot::Sender<()>),
    /// Feeds an input back to the state machine after all earlier effects have been performed.
    Enqueue(Box<Input>),
}

/// A session's reply to a batch of updates: whether each was applied and whether they are durable,
/// or why the whole batch failed.
pub(crate) type UpdateReply = Result<UpdateVerdicts, NodeError>;

/// The timers of a session. At most one of each kind is pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The session's time budget or maximum duration has elapsed.
    Deadline,
    /// A heartbeat for the subscribers may be due.
    Heartbeat,
    /// The session checks whether it has become idle.
    IdleCheck,
    /// The grace period for a subscriber to reconnect has elapsed without one, so the session ends.
    Linger,
    /// The backoff after a store failure has elapsed.
    StoreRetry,
    /// The check for silent agents is due. It arrives as [`Input::ExpiryCheck`].
    AgentExpiry,
    /// A new state has lasted long enough to become an alarm.
    AlarmDelay,
    /// A session with a history has run for its period without a checkpoint.
    HistoryExpiry,
}

/// Residual norms of published states, for drift detection.
#[derive(Debug)]
pub struct ResidualSamples {
    pub states: Vec<Observation>,
    /// Whether a growing residual norm indicates divergence for the current method.
    pub growth_means_divergence: bool,
    /// Largest relative gap between the residual that the solver maintains incrementally and the
    /// recomputed `b − A x`.
    pub residual_gap: f64,
    /// Whether the method was switched or a correction was applied since the previous samples. These
    /// samples must then not be compared with the earlier ones.
    pub is_new_run: bool,
}
