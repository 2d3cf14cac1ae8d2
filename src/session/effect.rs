//! The inputs and effects of the session state machine, which are its only interface to the
//! outside.

use std::time::Duration;

use tokio::sync::oneshot;
use weir_solver::CancelToken;
use weir_solver::advanced::{Outcome, SetupJob};

use crate::ids::{SubscriptionId, SystemVersion};
use crate::policy::correction::Drift;
use crate::policy::residuals::Observation;
use crate::protocol::frame::{EndReason, FrameBody, Gap};
use crate::runtime::event::{Event, LeaveReason};
use crate::runtime::storage::StorageError;
use crate::session::messages::{
    ApplyFeed, Challenge, FromCoordinator, QueryError, ReadResult, RequestCertificate,
    SessionEnded, SessionError, SolutionError, StoreWrite, Subscribe, ToCoordinator,
    UpdateVerdicts, Verification,
};
use crate::session::query::{Query, QueryResult};
use crate::session::solve::{
    FinishedSetup, Quantum, QuantumReport, Solve, SourcedUpdate, WorkerFailure,
};

/// An event that the session state machine handles.
pub enum Input {
    Started,
    /// Updates to apply, each one atomically.
    Updates {
        updates: Vec<SourcedUpdate>,
        reply_to: oneshot::Sender<UpdateReply>,
    },
    Query {
        query: Query,
        reply_to: oneshot::Sender<QueryReply>,
    },
    /// Updates read from a feed.
    Feed(ApplyFeed),
    /// A request to read `x`. With `min_version`, it waits until that version is solved.
    Read {
        min_version: Option<SystemVersion>,
        reply_to: oneshot::Sender<ReadReply>,
    },
    /// A worker returned the solve, or lost it in a panic.
    QuantumDone(Result<(Box<Solve>, QuantumReport), WorkerFailure>),
    /// The results of a quantum have been published. The session now continues, or ends if that was
    /// requested during the quantum.
    QuantumPublished {
        outcome: Option<Outcome>,
        end_reason: Option<EndReason>,
        /// Duration of the quantum.
        elapsed: Duration,
    },
    /// A background setup completed; `None` if it was cancelled.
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
    /// A subscriber that joined after the session opened has been added, and may need a snapshot or
    /// a `gap` frame.
    LateJoin(LateJoiner),
    SubscriberGone(SubscriptionId, LeaveReason),
    Stop {
        reason: EndReason,
        /// Notified once every subscriber has received the `end` frame or left.
        reply_to: oneshot::Sender<()>,
    },
    Evict,
    /// For how many milliseconds another node may have owned the session; `None` once ownership is
    /// confirmed again. See [`Outdated`](crate::session::messages::Outdated).
    Outdated(Option<u32>),
    /// A timer expired.
    TimerFired(Timer),
}

/// An action that the state machine asks the actor to perform.
pub enum Effect {
    /// Sends frames to all subscribers, with the next sequence numbers.
    Publish {
        system_version: SystemVersion,
        bodies: Vec<FrameBody>,
    },
    /// Sends catch-up frames to one subscriber.
    PublishTo {
        subscription: SubscriptionId,
        system_version: SystemVersion,
        bodies: Vec<FrameBody>,
    },
    /// Adds a subscriber. [`Input::LateJoin`] follows if it joins after the session opened
    /// (`is_late`) and replaying retained frames cannot bring it up to date.
    Subscribe {
        subscription: SubscriptionId,
        subscribe: Subscribe,
        is_late: bool,
    },
    Unsubscribe(SubscriptionId),
    /// Sends the solve to a worker, which returns it in [`Input::QuantumDone`].
    RunQuantum(Box<Quantum>),
    /// Runs a setup in the background. [`Input::SetupDone`] follows.
    RunSetup(Box<SetupJob>, CancelToken),
    /// Writes a record to the store. [`Input::PersistDone`] follows.
    Persist {
        ticket: u64,
        record: StoreWrite,
    },
    /// Deletes the session from the store.
    DeleteStored,
    /// Requests a verification of the session's current state. [`Input::Verified`] follows.
    Verify {
        challenge: Challenge,
        unknowns: usize,
    },
    /// Sends residual samples to the drift detector.
    Observe(ResidualSamples),
    /// Sends a message to the session's consensus coordinator.
    Certify(ToCoordinator),
    /// Reports the session's memory usage to the directory, in bytes.
    MemoryChanged(u64),
    /// Reports to the directory whether the session may be evicted.
    IdleChanged {
        is_idle: bool,
    },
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
    ReplyToRead(oneshot::Sender<ReadReply>, Box<ReadReply>),
    ReplyToStop(oneshot::Sender<()>),
    /// Feeds an input back to the state machine after all earlier effects have been performed.
    Enqueue(Box<Input>),
}

/// The reply to a batch of updates.
pub type UpdateReply = Result<UpdateVerdicts, SessionError>;
/// The reply to a query for entries, row probes or the matrix.
pub type QueryReply = Result<QueryResult, QueryError>;
/// The reply to a read of the solution.
pub type ReadReply = Result<ReadResult, SolutionError>;

/// The kinds of session timer. At most one of each kind is pending.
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
}

/// A subscriber that joined after the session opened and has yet to catch up.
#[derive(Debug)]
pub struct LateJoiner {
    pub subscription: SubscriptionId,
    pub include_solution: bool,
    /// The frames that the subscriber missed and that cannot be replayed.
    pub gap: Option<Gap>,
}

/// Residual norms of published states, for drift detection.
#[derive(Debug)]
pub struct ResidualSamples {
    pub states: Vec<Observation>,
    /// Whether a growing residual norm indicates divergence for the current method.
    pub growth_means_divergence: bool,
    /// Largest relative gap between the tracked and the measured residual.
    pub residual_gap: f64,
    /// Whether the method was switched or a correction was applied since the previous samples,
    /// which makes them irrelevant.
    pub is_new_run: bool,
}
