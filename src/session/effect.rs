//! What a session is told, and what is to be done for it: all that `state` has to do with the world.

use std::time::Duration;

use tokio::sync::oneshot;
use weir_solver::CancelToken;
use weir_solver::advanced::{Outcome, SetUpJob};

use crate::ids::{SubscriptionId, SystemVersion};
use crate::policy::correcting::Drift;
use crate::policy::residuals::Observation;
use crate::protocol::frame::{EndReason, FrameBody, Gap};
use crate::runtime::event::{Event, SubscriberLeft};
use crate::runtime::storage::StorageFault;
use crate::session::messages::{
    ApplyFeed, AskCertificate, Challenge, CostVerdicts, CostsUnavailable, FromCoordinator, Kept,
    QuestionUnavailable, Reading, SessionEnded, SolutionUnavailable, Subscribe, ToCoordinator,
    Verification,
};
use crate::session::question::{Answer, Question};
use crate::session::solve::{
    FinishedSetUp, Quantum, QuantumReport, Solve, SourcedDelta, WorkerFailure,
};

/// What a session is told.
pub enum Input {
    Started,
    /// Changes to be worked in, each as a whole or not at all.
    Changes {
        changes: Vec<SourcedDelta>,
        sender: oneshot::Sender<CostsAnswer>,
    },
    Question {
        question: Question,
        asker: oneshot::Sender<Answered>,
    },
    /// Changes from a feed.
    Feed(ApplyFeed),
    /// Somebody reads `x`, when it solves this version if one is named.
    Read {
        solves: Option<SystemVersion>,
        reader: oneshot::Sender<ReadAnswer>,
    },
    /// The solve is back from a worker, unless it was lost.
    QuantumDone(Result<(Box<Solve>, QuantumReport), WorkerFailure>),
    /// What a quantum came to has been told. The session goes on, or ends for a reason that it was given meanwhile.
    QuantumTold {
        outcome: Option<Outcome>,
        ends: Option<EndReason>,
        /// How long the quantum took.
        took: Duration,
    },
    /// A set-up is back; none where nobody wanted it any more.
    SetUpDone(Option<FinishedSetUp>),
    /// What the store has made of everything up to this ticket.
    KeepDone {
        ticket: u64,
        kept: Result<(), StorageFault>,
    },
    /// What a check came to that the session had asked for; none where there was no answer.
    Checked(Option<Verification>),
    DriftFound(Drift),
    Certificate(AskCertificate),
    Coordinator(FromCoordinator),
    Subscribe(Subscribe),
    /// A listener that came late is there.
    Joined(Newcomer),
    ListenerGone(SubscriptionId, SubscriberLeft),
    Stop {
        reason: EndReason,
        /// Is told when every listener has had the end.
        stopper: oneshot::Sender<()>,
    },
    Park,
    /// See [`Outdated`](crate::session::messages::Outdated).
    Outdated(Option<u32>),
    /// The time of an alarm has come.
    Elapsed(Alarm),
}

/// What is to be done for a session.
pub enum Effect {
    /// Tells all who listen, under the next numbers.
    Announce {
        system_version: SystemVersion,
        bodies: Vec<FrameBody>,
    },
    /// Tells one listener what only it needs.
    AnnounceTo {
        subscription: SubscriptionId,
        system_version: SystemVersion,
        bodies: Vec<FrameBody>,
    },
    /// Lets a listener in. One that is late and has missed frames for good, or needs the state, is to be told of by
    /// [`Input::Joined`].
    Join {
        subscription: SubscriptionId,
        subscribe: Subscribe,
        is_late: bool,
    },
    Part(SubscriptionId),
    /// Gives the solve to a worker; it comes back with [`Input::QuantumDone`].
    Run(Box<Quantum>),
    /// Has a set-up made while the solve goes on, until [`Input::SetUpDone`].
    MakeSetUp(Box<SetUpJob>, CancelToken),
    /// Gives something to the store, until [`Input::KeepDone`].
    Keep {
        ticket: u64,
        what: Kept,
    },
    /// Nothing of the session need be kept any more.
    Forget,
    /// Has a state of its own checked, until [`Input::Checked`].
    Check {
        challenge: Challenge,
        unknowns: usize,
    },
    /// Has states looked at for drift.
    Observe(Observed),
    /// Tells its coordinator.
    Certify(ToCoordinator),
    /// Tells the directory how much memory it holds.
    Grew(u64),
    /// Tells the directory whether it may be parked.
    Rests {
        is_idle: bool,
    },
    /// It goes to the store without being told to. Comes before all that anybody hears of it.
    HasLeft,
    Ended(SessionEnded),
    Record(Event),
    /// Asks for [`Input::Elapsed`] after so long, in the place of an earlier alarm of this kind.
    Wake(Alarm, Duration),
    Silence(Alarm),
    SilenceAll,
    AnswerCosts(oneshot::Sender<CostsAnswer>, CostsAnswer),
    AnswerQuestion(oneshot::Sender<Answered>, Answered),
    AnswerReader(oneshot::Sender<ReadAnswer>, Box<ReadAnswer>),
    AnswerStopper(oneshot::Sender<()>),
    /// Tells the session this when all has been done that was wanted before.
    Then(Box<Input>),
}

/// What a sender of changes is told.
pub type CostsAnswer = Result<CostVerdicts, CostsUnavailable>;
/// What somebody is told who asked for entries or a check.
pub type Answered = Result<Answer, QuestionUnavailable>;
/// What a reader is told.
pub type ReadAnswer = Result<Reading, SolutionUnavailable>;

/// What a session waits for. One of each at most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Alarm {
    /// It may not last longer.
    Limit,
    Heartbeat,
    Idleness,
    /// Nobody has come to listen.
    Linger,
    /// The store may be back.
    StoreRetry,
}

/// A listener that came late.
#[derive(Debug)]
pub struct Newcomer {
    pub subscription: SubscriptionId,
    pub include_solution: bool,
    /// What it has missed for good.
    pub gap: Option<Gap>,
}

/// States that were announced, to be looked at for drift.
#[derive(Debug)]
pub struct Observed {
    pub states: Vec<Observation>,
    /// Whether a norm that grows means drift.
    pub judged_by_trend: bool,
    /// How far the residual kept was off, in parts of what it should be.
    pub gap: f64,
    /// Whether what came before says nothing of the method in force.
    pub is_new_run: bool,
}
