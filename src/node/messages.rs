//! Messages between the actors of a node, each headed by its route. Those of sessions are in `session/messages.rs`.

use std::sync::Arc;
use std::time::Duration;

use actix::{Message, Recipient};
use tokio::sync::oneshot;
use weir_solver::Solver;

use crate::ids::{SessionId, WorkerId};
use crate::policy::access::Tenant;
use crate::policy::admission::{FreeCapacity, Overload};
use crate::policy::roster::{Roster, RosterChange};
use crate::policy::scheduling::Lane;
use crate::protocol::record::Checkpoint;
use crate::protocol::status::{NodeStatus, SessionStatus};
use crate::protocol::stream_options::StreamOptions;
use crate::protocol::warning::Warning;
use crate::runtime::moment::Moment;
use crate::runtime::storage::{AcquireOutcome, Contact, NodeAddress, StorageError};
use crate::session::messages::{OpenError, RestoredState, RunQuantum, RunSetup, SessionHandle};
use crate::stream::frame_channel::FrameSender;

/// Node → SessionDirectory: start a session.
#[derive(Message)]
#[rtype(result = "Result<SessionId, OpenFailure>")]
pub struct OpenSession {
    /// Whose session it is.
    pub tenant: Tenant,
    pub solver: Box<Solver>,
    pub stream: StreamOptions,
    pub warnings: Vec<Warning>,
    /// Who listens from the first frame. A session opened without a listener runs to its end; one
    /// opened with a listener stops when the last one leaves.
    pub subscriber: Option<FrameSender>,
    /// What it was before, where it goes on with a session that was kept.
    pub restored: Option<Box<RestoredState>>,
    /// The system as the engine has it, where it is to be kept.
    pub checkpoint: Option<Box<Checkpoint>>,
}

/// Why a session was not started.
pub struct OpenFailure {
    pub error: OpenError,
    /// Given back, so that another node may start it; none if the directory has stopped.
    pub request: Option<Box<OpenSession>>,
}

/// Node → SessionDirectory: what it could give to newcomers.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "FreeCapacity")]
pub struct GetCapacity;

/// Node → SessionDirectory: how to reach a session, if there is one of this id.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "SessionLookup")]
pub struct FindSession(pub SessionId);

/// Where a session is.
pub enum SessionLookup {
    Local(Arc<SessionHandle>),
    /// On its way to the store or back: ask again when this resolves, unless it came to a fault. Who is the
    /// first to want it while it is there is to fetch it.
    InTransit {
        done: TransitReceiver,
        claim: Option<RestoreClaim>,
    },
    NotFound,
    /// The node is shutting down and does not look for it any more. Another one may have it.
    Draining,
}

/// That of fetching a session from the store. Who was given it may be gone before he hears of it: then it falls
/// to the next who asks.
#[derive(Debug)]
pub struct RestoreClaim {
    session: SessionId,
    shortfall: Option<CapacityShortfall>,
    on_abandon: Option<Recipient<RestoreAbandoned>>,
}

impl RestoreClaim {
    pub fn new(
        session: SessionId,
        shortfall: Option<CapacityShortfall>,
        directory: Recipient<RestoreAbandoned>,
    ) -> Self {
        Self { session, shortfall, on_abandon: Some(directory) }
    }

    /// The session is being fetched. Tells if the last try has found no room.
    pub fn accept(mut self) -> Option<CapacityShortfall> {
        self.on_abandon = None;
        self.shortfall.take()
    }
}

impl Drop for RestoreClaim {
    fn drop(&mut self) {
        if let Some(directory) = self.on_abandon.take() {
            directory.do_send(RestoreAbandoned(self.session));
        }
    }
}

/// Whoever was to fetch a session → SessionDirectory: nobody does.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct RestoreAbandoned(pub SessionId);

/// Resolves when a session has come to where it went.
pub type TransitReceiver = oneshot::Receiver<Result<(), RestoreError>>;

/// What is known of a session that was read from the store and has found no room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CapacityShortfall {
    pub tenant: Tenant,
    pub needed_bytes: u64,
    pub overload: Overload,
}

/// Why a session that was kept does not go on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// It stays where it is.
    #[error(transparent)]
    Rejected(OpenError),
    /// It stays where it is, too.
    #[error("{}", .0.overload)]
    NoCapacity(CapacityShortfall),
    /// For now; it stays where it is.
    #[error("the store cannot be read: {0}")]
    Store(StorageError),
    #[error("{0}")]
    Unreadable(String),
    #[error("its time is over")]
    Expired,
    #[error("nothing is kept of it")]
    Missing,
    #[error("it is at the node {0}")]
    OwnedElsewhere(NodeAddress),
}

/// Node → SessionDirectory: a session that was to be fetched from the store is not coming.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct RestoreFailed {
    pub session: SessionId,
    pub error: RestoreError,
}

/// Node → SessionDirectory: a session that is kept, for which there is no room by now.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct RegisterEvicted {
    pub session: SessionId,
    /// How long it may still be asked for.
    pub expires_after: Duration,
}

/// Node → SessionDirectory: what a session that is in the store alone was when it left, if it is.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Option<Box<SessionStatus>>")]
pub struct GetEvictedStatus(pub SessionId);

/// Node → SessionDirectory: how to reach all sessions, oldest first, and what those that are in the store
/// alone were when they left.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "(Vec<Arc<SessionHandle>>, Vec<SessionStatus>)")]
pub struct ListSessions;

/// Node → SessionDirectory: stop a session if it runs, and forget it.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "DeleteOutcome")]
pub struct DeleteSession(pub SessionId);

/// What came of a deletion.
#[derive(Debug)]
pub enum DeleteOutcome {
    Deleted,
    NotFound,
    /// Ask again then.
    InTransit(TransitReceiver),
}

/// Node → SessionDirectory: what the node holds.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "NodeStatus")]
pub struct GetNodeStatus;

/// Node → SessionDirectory: take no more sessions, end those that run, answer when every stream has
/// got its end frame or the drain limit has passed.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Drain;

/// Node → SessionStore: keep or forget now what waits for it. Answers whether that went well for this session.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<(), StorageError>")]
pub struct FlushStore(pub SessionId);

/// SessionDirectory → SessionStore, while the node drains: all sessions have ended, and other nodes may go on with them.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ReleaseAll;

/// Node → SessionStore, at its end: write what is pending and close. Answers with the sessions of which something could
/// not be kept or forgotten.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "usize")]
pub struct CloseStore;

/// Node → SessionStore: read the leases of the others, unless that was done after this moment.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct RefreshPeers {
    pub since: Moment,
}

/// Node → SessionStore: nobody listens at the port of this node, so its sessions need not wait until its lease ends.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct RevokeLease(pub Contact);

/// Node → SessionStore: the agents of a tenant, after this change.
#[derive(Debug, Message)]
#[rtype(result = "Result<Roster, StorageError>")]
pub struct SyncRoster {
    pub tenant: Tenant,
    pub change: Option<RosterChange>,
}

/// Node → SessionStore: the sessions of which something is kept.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<Vec<SessionId>, StorageError>")]
pub struct ListStored;

/// FailoverSupervisor → SessionStore: at most so many sessions whose owners are gone.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<Vec<SessionId>, StorageError>")]
pub struct ListOrphans(pub usize);

/// Node → SessionStore: a session that was taken up cannot go on here, and others may try.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct ReleaseSession(pub SessionId);

/// SessionStore → SessionDirectory: another node has taken up a session that was in the store alone.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct SessionTakenOver(pub SessionId);

/// Node → SessionStore: what is kept of a session, to go on with.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<AcquireOutcome, StorageError>")]
pub struct AcquireSession(pub SessionId);

/// SolverWorker → the queue that it serves: ready for one unit of work of this lane.
#[derive(Message)]
#[rtype(result = "()")]
pub struct WorkerReady {
    pub worker: WorkerId,
    pub lane: Lane,
    pub run: Recipient<RunQuantum>,
    pub setup: Recipient<RunSetup>,
}
