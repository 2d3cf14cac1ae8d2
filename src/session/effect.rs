//! What a session is told, and what is to be done for it: all that `state` has to do with the world.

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

/// What a session is told.
pub enum Input {
    Started,
    /// Changes to be worked in, each as a whole or not at all.
    Updates {
        updates: Vec<SourcedUpdate>,
        reply_to: oneshot::Sender<UpdateReply>,
    },
    Query {
        query: Query,
        reply_to: oneshot::Sender<QueryReply>,
    },
    /// Changes from a feed.
    Feed(ApplyFeed),
    /// Somebody reads `x`, when it solves this version if one is named.
    Read {
        min_version: Option<SystemVersion>,
        reply_to: oneshot::Sender<ReadReply>,
    },
    /// The solve is back from a worker, unless it was lost.
    QuantumDone(Result<(Box<Solve>, QuantumReport), WorkerFailure>),
    /// What a quantum came to has been told. The session goes on, or ends for a reason that it was given meanwhile.
    QuantumPublished {
        outcome: Option<Outcome>,
        end_reason: Option<EndReason>,
        /// How long the quantum took.
        elapsed: Duration,
    },
    /// A set-up is back; none where nobody wanted it any more.
    SetupDone(Option<FinishedSetup>),
    /// What the store has made of everything up to this ticket.
    PersistDone {
        ticket: u64,
        result: Result<(), StorageError>,
    },
    /// What a check came to that the session had asked for; none where there was no answer.
    Verified(Option<Verification>),
    DriftDetected(Drift),
    Certificate(RequestCertificate),
    Coordinator(FromCoordinator),
    Subscribe(Subscribe),
    /// A listener that came late is there.
    LateJoin(LateJoiner),
    SubscriberGone(SubscriptionId, LeaveReason),
    Stop {
        reason: EndReason,
        /// Is told when every listener has had the end.
        reply_to: oneshot::Sender<()>,
    },
    Evict,
    /// See [`Outdated`](crate::session::messages::Outdated).
    Outdated(Option<u32>),
    /// The time of an alarm has come.
    TimerFired(Timer),
}

/// What is to be done for a session.
pub enum Effect {
    /// Tells all who listen, under the next numbers.
    Publish {
        system_version: SystemVersion,
        bodies: Vec<FrameBody>,
    },
    /// Tells one listener what only it needs.
    PublishTo {
        subscription: SubscriptionId,
        system_version: SystemVersion,
        bodies: Vec<FrameBody>,
    },
    /// Lets a listener in. One that is late and has missed frames for good, or needs the state, is to be told of by
    /// [`Input::LateJoin`].
    Subscribe {
        subscription: SubscriptionId,
        subscribe: Subscribe,
        is_late: bool,
    },
    Unsubscribe(SubscriptionId),
    /// Gives the solve to a worker; it comes back with [`Input::QuantumDone`].
    RunQuantum(Box<Quantum>),
    /// Has a set-up made while the solve goes on, until [`Input::SetupDone`].
    RunSetup(Box<SetupJob>, CancelToken),
    /// Gives something to the store, until [`Input::PersistDone`].
    Persist {
        ticket: u64,
        record: StoreWrite,
    },
    /// Nothing of the session need be kept any more.
    DeleteStored,
    /// Has a state of its own checked, until [`Input::Verified`].
    Verify {
        challenge: Challenge,
        unknowns: usize,
    },
    /// Has states looked at for drift.
    Observe(ResidualSamples),
    /// Tells its coordinator.
    Certify(ToCoordinator),
    /// Tells the directory how much memory it holds.
    MemoryChanged(u64),
    /// Tells the directory whether it may be parked.
    IdleChanged {
        is_idle: bool,
    },
    /// It goes to the store without being told to. Comes before all that anybody hears of it.
    MarkDeparted,
    Ended(SessionEnded),
    Record(Event),
    /// Asks for [`Input::TimerFired`] after so long, in the place of an earlier alarm of this kind.
    SetTimer(Timer, Duration),
    CancelTimer(Timer),
    CancelAllTimers,
    ReplyToUpdates(oneshot::Sender<UpdateReply>, UpdateReply),
    ReplyToQuery(oneshot::Sender<QueryReply>, QueryReply),
    ReplyToRead(oneshot::Sender<ReadReply>, Box<ReadReply>),
    ReplyToStop(oneshot::Sender<()>),
    /// Tells the session this when all has been done that was wanted before.
    Enqueue(Box<Input>),
}

/// What a sender of changes is told.
pub type UpdateReply = Result<UpdateVerdicts, SessionError>;
/// What somebody is told who asked for entries or a check.
pub type QueryReply = Result<QueryResult, QueryError>;
/// What a reader is told.
pub type ReadReply = Result<ReadResult, SolutionError>;

/// What a session waits for. One of each at most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// It may not last longer.
    Deadline,
    Heartbeat,
    IdleCheck,
    /// Nobody has come to listen.
    Linger,
    /// The store may be back.
    StoreRetry,
}

/// A listener that came late.
#[derive(Debug)]
pub struct LateJoiner {
    pub subscription: SubscriptionId,
    pub include_solution: bool,
    /// What it has missed for good.
    pub gap: Option<Gap>,
}

/// States that were announced, to be looked at for drift.
#[derive(Debug)]
pub struct ResidualSamples {
    pub states: Vec<Observation>,
    /// Whether a norm that grows means drift.
    pub growth_means_divergence: bool,
    /// How far the residual kept was off, in parts of what it should be.
    pub residual_gap: f64,
    /// Whether what came before says nothing of the method in force.
    pub is_new_run: bool,
}
