//! Messages between a node's actors. Each message's comment starts with its route (sender →
//! receiver).
//!
//! Messages to and from sessions are in `session/messages.rs`.

use std::collections::BTreeSet;
use std::sync::Arc;

use actix::{Message, Recipient};
use tokio::sync::oneshot;
use weir_policy::access::Tenant;
use weir_policy::admission::{FreeCapacity, Overload};
use weir_policy::history::Retention;
use weir_policy::ids::{SessionId, SessionName, WorkerId};
use weir_policy::names::{Binding, NameChange, NameKey};
use weir_policy::roster::{Roster, RosterChange};
use weir_policy::scheduling::Lane;
use weir_policy::session_size::SessionSize;
use weir_policy::stored_bytes::{checkpoint_bytes, network_bytes};
use weir_protocol::problem::warning::Warning;
use weir_protocol::status::{NodeStatus, SessionStatus};
use weir_protocol::storage::record::Checkpoint;
use weir_protocol::stream::options::StreamOptions;
use weir_runtime::moment::Moment;
use weir_runtime::origin::Origin;
use weir_session::error::NodeError;
use weir_session::handle::SessionHandle;
use weir_session::messages::{ImportedState, RestoredState, RunQuantum, RunSetup};
use weir_solver::Solver;
use weir_store::history::History;
use weir_store::{AcquireOutcome, Contact, Inventory, NodeAddress, StorageError, StoredSession};
use weir_stream::frame_channel::FrameSender;

use crate::unreadable::Unreadable;

/// Node → SessionDirectory: starts a new or restored session for a prepared solver, if the node has
/// capacity. The reply is the session's ID or the rejection.
#[derive(Message)]
#[rtype(result = "Result<SessionId, OpenFailure>")]
pub(crate) struct OpenSession {
    /// The request that opens or restores the session, if any.
    pub origin: Option<Arc<Origin>>,
    /// The tenant that owns the session.
    pub tenant: Tenant,
    pub solver: Box<Solver>,
    pub stream: StreamOptions,
    pub warnings: Vec<Warning>,
    /// The initial subscriber, which receives every frame. A session opened with one stops when its
    /// last subscriber leaves; a session opened without one runs to completion.
    pub subscriber: Option<FrameSender>,
    /// The ID, tenant, age and other saved state of a session that is being restored from the
    /// store; `None` for a new session.
    pub restored: Option<Box<RestoredState>>,
    pub imported: Option<Box<ImportedState>>,
    /// A snapshot of the solver's system, if the session is to be persisted.
    pub checkpoint: Option<Box<Checkpoint>>,
    pub demand: Demand,
}

/// Why a session is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Demand {
    /// A client or a failover needs it, so it may wait for idle sessions to be evicted.
    Requested,
    /// A standalone node is starting. Evicting another session would gain nothing, and take syncs.
    Startup,
}

impl OpenSession {
    /// Returns the memory that the session needs to be admitted, with that of its checkpoint.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let checkpoint_bytes = self.checkpoint.as_ref().map_or(0, |_| self.size().checkpoint_bytes);
        self.solver.memory_bytes() + self.history_size().checkpoint_bytes + checkpoint_bytes
    }

    pub(crate) fn size(&self) -> SessionSize {
        SessionSize::of_matrix(self.solver.order(), self.solver.nonzeros())
            + SessionSize::of_network(self.solver.network())
            + self.history_size()
    }

    /// Returns the size of the idempotency keys and reports of a restored or imported session.
    fn history_size(&self) -> SessionSize {
        let restored = self.restored.as_ref().map(|state| (&state.accepted, &state.reports));
        let imported = self.imported.as_ref().map(|state| (&state.accepted, &state.reports));
        restored.or(imported).map_or_else(SessionSize::default, |(keys, reports)| {
            SessionSize::of_keys(keys.memory_bytes()) + SessionSize::of_reports(reports.volume())
        })
    }

    /// Returns what the session counts toward its tenant's `stored_bytes` quota.
    pub(crate) fn stored_bytes(&self) -> u64 {
        let history = self.checkpoint.as_ref().map_or(0, |checkpoint| {
            checkpoint.accepted.memory_bytes() + checkpoint.reports.memory_bytes()
        });
        let system = checkpoint_bytes(self.solver.order(), self.solver.nonzeros());
        let retained = self.stream.history.map_or(0, Retention::reserved_bytes);
        (system + network_bytes(self.solver.network())).max(history) + retained
    }
}

/// The error with which a node rejected a new session (overloaded or shutting down), with the
/// original request so that another node can be tried.
pub(crate) struct OpenFailure {
    pub error: NodeError,
    /// The original request, returned so that it can be tried on another node; `None` if the
    /// directory has stopped.
    pub request: Option<Box<OpenSession>>,
}

/// Node → SessionDirectory: requests how many more sessions and bytes of memory this node can
/// admit, counting what it could free by evicting idle sessions.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "FreeCapacity")]
pub(crate) struct GetCapacity;

/// Node → SessionDirectory: checks that this node and the quotas of `tenant` have room for a session
/// of `needed_bytes`, counting what evicting idle sessions could free.
#[derive(Debug, Clone, Message)]
#[rtype(result = "Result<(), Overload>")]
pub(crate) struct CheckCapacity {
    pub tenant: Tenant,
    pub needed_bytes: u64,
}

/// Node → SessionDirectory: looks up a session by ID.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "SessionLookup")]
pub(crate) struct FindSession(pub SessionId);

/// The reply to [`FindSession`]: the session's handle if it is in this node's memory, or else that
/// it is moving to or from the store, that it is unknown, or that the node is shutting down.
pub(crate) enum SessionLookup {
    Local(Arc<SessionHandle>),
    /// The session is evicted, or is being evicted or restored. Repeat the lookup when `done`
    /// resolves without an error. The first caller to request an evicted session receives the
    /// `claim` and must restore it.
    InTransit {
        done: TransitReceiver,
        claim: Option<RestoreClaim>,
    },
    NotFound,
    /// The node is shutting down and no longer restores sessions. Another node may have this one.
    Draining,
}

/// The obligation to restore a session from the store. If it is dropped without being accepted, for
/// example because the request was cancelled, it passes to the next caller.
#[derive(Debug)]
pub(crate) struct RestoreClaim {
    session: SessionId,
    shortfall: Option<CapacityShortfall>,
    on_abandon: Option<Recipient<RestoreAbandoned>>,
}

impl RestoreClaim {
    pub(crate) fn new(
        session: SessionId,
        shortfall: Option<CapacityShortfall>,
        directory: Recipient<RestoreAbandoned>,
    ) -> Self {
        Self { session, shortfall, on_abandon: Some(directory) }
    }

    /// Commits the caller to restoring the session. Returns the shortfall if the previous attempt
    /// failed for lack of capacity.
    pub(crate) fn accept(mut self) -> Option<CapacityShortfall> {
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

/// RestoreClaim → SessionDirectory: the request that was chosen to restore an evicted session from
/// the store went away before starting, so another waiting request must do it.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(crate) struct RestoreAbandoned(pub SessionId);

/// Resolves when a session's eviction or restore has finished.
pub(crate) type TransitReceiver = oneshot::Receiver<Result<(), RestoreError>>;

/// Why a stored session did not fit on this node: its tenant, the bytes of memory that it needs,
/// and the limit that was exceeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CapacityShortfall {
    /// Its tenant, and its name or else its internal ID. Boxed, so that errors stay small.
    pub key: Box<NameKey>,
    pub needed_bytes: u64,
    /// The size of its system in the store.
    pub stored_bytes: u64,
    pub overload: Overload,
}

/// The reason why a session could not be restored from the store.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum RestoreError {
    /// This node refused to reopen the stored session because it is shutting down. The session
    /// remains in the store.
    #[error(transparent)]
    Rejected(NodeError),
    /// The node lacks capacity for the session, which remains in the store.
    #[error("{}", .0.overload)]
    NoCapacity(CapacityShortfall),
    /// The store is temporarily unavailable. The restore can be retried.
    #[error("cannot read from the store ({0}); retry later")]
    Store(StorageError),
    #[error("{}", .0.error)]
    Unreadable(Unreadable),
    #[error("the session is not in the store; open a new session")]
    Missing,
    #[error("the session is owned by node {0}; send the request to that node")]
    OwnedElsewhere(NodeAddress),
}

/// Node → SessionDirectory: a session could not be restored from the store, so the requests waiting
/// for it receive `error`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct RestoreFailed {
    pub session: SessionId,
    pub error: RestoreError,
}

/// Node → SessionDirectory: registers a stored session that could not be restored at startup as
/// evicted.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub(crate) struct RegisterEvicted {
    pub session: SessionId,
    pub error: RestoreError,
}

/// Node → SessionDirectory: requests an evicted session's status as of its eviction. The reply is
/// `None` if no such status is known.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Option<Box<SessionStatus>>")]
pub(crate) struct GetEvictedStatus(pub SessionId);

/// Node → SessionDirectory: requests the evicted sessions that have reached their timeout, and may
/// follow a feed.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Vec<SessionId>")]
pub(crate) struct ListExpiredFollowers;

/// Node → SessionDirectory: deletes an evicted session that has no unread updates, unless it has
/// been used since it reached its timeout.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(crate) struct RemoveExpiredFollower(pub SessionId);

/// Node → SessionDirectory: asks whether a session is in this node's memory, and not being evicted.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "bool")]
pub(crate) struct IsInMemory(pub SessionId);

/// Node → SessionDirectory: requests the handles of all resident sessions, and the last
/// statuses of evicted sessions.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "(Vec<Arc<SessionHandle>>, Vec<SessionStatus>)")]
pub(crate) struct ListSessions;

/// Node → SessionDirectory: stops a session if it is running, and removes it.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "DeleteOutcome")]
pub(crate) struct DeleteSession(pub SessionId);

/// The reply to [`DeleteSession`]: the session was deleted, was not found, or is moving to or from
/// the store, in which case the caller must retry.
#[derive(Debug)]
pub(crate) enum DeleteOutcome {
    Deleted,
    NotFound,
    /// The session is being evicted or restored. Retry when the receiver resolves.
    InTransit(TransitReceiver),
}

/// Node → SessionDirectory: requests the node's session counts and memory usage.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "NodeStatus")]
pub(crate) struct GetNodeStatus;

/// Node → SessionDirectory: stops admitting sessions and ends the running ones. The reply is sent
/// when every stream has received its end frame or `deadline` has passed.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(crate) struct Drain {
    pub deadline: Moment,
}

/// Node → SessionStore: commits the pending writes and deletions now. The reply is
/// the given session's error in this commit, if any.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<(), StorageError>")]
pub(crate) struct FlushStore {
    pub session: SessionId,
    /// Whether to delete the session in this commit. If the deletion were a separate message, an
    /// earlier commit could receive its error.
    pub is_deletion: bool,
}

/// SessionDirectory → SessionStore, during a drain: all sessions have ended, so release them for
/// other nodes to take over.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(crate) struct ReleaseAll {
    /// The end of the retries of the final commit.
    pub deadline: Moment,
}

/// Node → SessionStore, at shutdown: commits pending writes and closes the store. The reply is the
/// number of sessions with a failed write plus the number of writes and deletions still pending.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "usize")]
pub(crate) struct CloseStore {
    /// The end of the retries of the final commit.
    pub deadline: Moment,
}

/// LeaseRenewer → SessionStore: the lease was renewed, so the sessions may have to be verified.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(crate) struct CheckStore;

/// Node → LeaseRenewer: renews this node's lease and rereads its peers' leases, unless that has
/// been attempted after `since`.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(crate) struct RefreshPeers {
    pub since: Moment,
}

/// Node → LeaseRenewer: revokes the lease of a peer whose port refuses connections, so that
/// failover need not wait for the lease to expire.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(crate) struct RevokeLease(pub Contact);

/// Node → SessionStore: raises the format that the store requires, if every node supports it, and returns
/// the required format.
#[derive(Debug, Message)]
#[rtype(result = "Result<u8, StorageError>")]
pub(crate) struct RequireFormat(pub u8);

/// Node → SessionStore: adds or removes an agent if `change` is given, and returns the tenant's
/// roster of registered agents and their public keys.
#[derive(Debug, Message)]
#[rtype(result = "Result<Roster, StorageError>")]
pub(crate) struct SyncRoster {
    pub tenant: Tenant,
    pub change: Option<RosterChange>,
}

/// Node → SessionStore: returns the rosters of all tenants.
#[derive(Debug, Message)]
#[rtype(result = "Result<Inventory<Roster>, StorageError>")]
pub(crate) struct ListRosters {
    pub known: BTreeSet<Tenant>,
}

/// Node → SessionStore: applies `change`, if any, to a name in the shared store, and returns its
/// binding.
#[derive(Debug, Message)]
#[rtype(result = "Result<Option<Binding>, StorageError>")]
pub(crate) struct SyncName {
    pub key: NameKey,
    pub change: Option<NameChange>,
}

/// Node → SessionStore: lists a tenant's persistent sessions in the shared store.
#[derive(Debug, Message)]
#[rtype(result = "Result<Vec<(SessionName, Binding)>, StorageError>")]
pub(crate) struct ListPersistent(pub Tenant);

/// Node → SessionStore: lists the stored sessions, which the node is about to restore. A store that is
/// not shared starts their next epochs in one commit, and groups their checkpoints until [`EndStartup`].
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<Vec<SessionId>, StorageError>")]
pub(crate) struct BeginStartup;

/// Node → SessionStore: reports that the node has restored its stored sessions.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(crate) struct EndStartup;

/// Node → SessionStore: commits the pending writes, and lists the stored sessions of all nodes.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<Vec<SessionId>, StorageError>")]
pub(crate) struct ListAllStored;

/// Node → SessionStore: commits the pending writes, and reads a session's records without acquiring
/// it. The reply is `None` if it is not stored, or another node owns it.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<Option<StoredSession>, StorageError>")]
pub(crate) struct ReadStored(pub SessionId);

/// Node → SessionStore: opens the logs of a session, to be read on another thread.
#[derive(Message)]
#[rtype(result = "Result<Box<dyn History>, StorageError>")]
pub(crate) struct OpenHistory(pub SessionId);

/// Node → SessionStore: commits the pending writes, and checks that none of this session's has
/// failed. The reply is sent once the commit has completed.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<(), StorageError>")]
pub(crate) struct ConfirmStored(pub SessionId);

/// FailoverSupervisor → SessionStore: lists sessions without a live owner, up to the given limit.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<Vec<SessionId>, StorageError>")]
pub(crate) struct ListOrphans(pub usize);

/// Node → SessionStore: releases an acquired session that cannot run here, so that other nodes can
/// take it over. Fails while its last checkpoint is not stored.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<(), StorageError>")]
pub(crate) struct ReleaseSession(pub SessionId);

/// SessionStore → SessionDirectory: another node has taken a session over, or the store has lost it.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct SessionDeparted(pub SessionId);

/// Node → SessionStore: acquires ownership of a stored session and reads its records.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "Result<AcquireOutcome, StorageError>")]
pub(crate) struct AcquireSession(pub SessionId);

/// SolverWorker → WorkQueue: the worker is idle and can take one job (a time slice of a solve, or a
/// setup) from `lane`, the queue of short or of heavy jobs.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct WorkerReady {
    pub worker: WorkerId,
    pub lane: Lane,
    pub run: Recipient<RunQuantum>,
    pub setup: Recipient<RunSetup>,
}
