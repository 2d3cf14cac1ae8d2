//! The inputs and effects of the session state machine, which are its only interface to the
//! outside.

use std::time::Duration;

use tokio::sync::oneshot;
use weir_policy::correction::Drift;
use weir_policy::ids::{SubscriptionId, SystemVersion};
use weir_policy::residuals::Observation;
use weir_policy::tenant_quota::QuotaError;
use weir_protocol::stream::frame::EndReason;
use weir_runtime::event::{Event, LeaveReason};
use weir_runtime::origin::SpanIds;
use weir_runtime::storage::StorageError;
use weir_solver::CancelToken;
use weir_solver::advanced::{Outcome, SetupJob};
use weir_stream::publisher::NumberedBody;

use crate::error::NodeError;
use crate::messages::{
    ApplyFeed, Challenge, FromCoordinator, RequestCertificate, SessionEnded, StoreWrite, Subscribe,
    ToCoordinator, UpdateVerdicts, Verification,
};
use crate::query::{Query, QueryReply};
use crate::solve::{FinishedSetup, Quantum, QuantumReport, Solve, SourcedUpdate, WorkerFailure};

/// An event that a session's state machine handles: a client request, a result from a worker, the
/// store or another actor, or an expired timer.
pub enum Input {
    Started,
    /// A client's batch of updates to `A` or `b`, each to be applied atomically.
    Updates {
        updates: Vec<SourcedUpdate>,
        span: Option<SpanIds>,
        reply_to: oneshot::Sender<UpdateReply>,
    },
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
        outcome: Option<Outcome>,
        end_reason: Option<EndReason>,
        /// How long the worker spent on the solver time slice (quantum) that just ended.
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
    DriftDetected(Drift),
    Certificate(RequestCertificate),
    Coordinator(FromCoordinator),
    Subscribe(Subscribe),
    SubscriberGone(SubscriptionId, LeaveReason),
    /// The session is about to be stopped, because it has outgrown this quota.
    OverQuota(QuotaError),
    Stop {
        reason: EndReason,
        /// Notified once every subscriber has received the `end` frame or left.
        reply_to: oneshot::Sender<()>,
    },
    Evict,
    /// For how many milliseconds another node may have owned the session; `None` once ownership is
    /// confirmed again. See [`Outdated`](crate::messages::Outdated).
    Outdated(Option<u32>),
    /// One of the session's timers expired: its deadline, heartbeat, idle check, wait for a
    /// subscriber, or store retry.
    TimerFired(Timer),
    /// [`Timer::AgentExpiry`] has fired.
    ExpiryCheck(Reachability),
}

/// Whether the node lets updates through to a session. It does not without a lease, or while the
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
    /// Reports to the directory whether the session may be evicted.
    IdleChanged {
        is_idle: bool,
    },
    /// Asks the directory to evict the session, which is persistent and has reached its idle
    /// timeout.
    RequestEviction,
    /// Marks the session as leaving this node because it is evicting itself or was taken over, so
    /// that lookups go to the directory. Precedes every effect that would reveal the departure.
    MarkDeparted,
    Ended(SessionEnded),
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

/// What a session's timer is for: its deadline, a heartbeat, an idle check, the wait for a
/// subscriber, a store retry, or the expiry of agents. At most one of each kind is pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The session's time budget or maximum duration has elapsed.
    Deadline,
    Heartbeat,
    IdleCheck,
    /// The grace period for a subscriber to reconnect has elapsed without one, so the session ends.
    Linger,
    /// The backoff after a store failure has elapsed.
    StoreRetry,
    /// The check for silent agents is due. It arrives as [`Input::ExpiryCheck`].
    AgentExpiry,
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
    /// Whether the method was switched or a correction was applied since the previous samples,
    /// which makes them irrelevant.
    pub is_new_run: bool,
}
