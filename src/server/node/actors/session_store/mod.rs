//! Session persistence. The store actor encodes sessions' writes as records, commits them in groups
//! and acknowledges them. It runs on a dedicated thread because storage I/O blocks.
//!
//! A session numbers its writes with *tickets*, and appends them to a shared queue. The actor
//! *stages* them, which encodes them and makes them pending, and then commits all pending writes in
//! one call to the storage. It acknowledges only the latest ticket of each session, which covers the
//! earlier ones.
//!
//! | module | what it does |
//! |---|---|
//! | `staging`, `pending`, `commit` | take a write from the queue to its acknowledgment |
//! | `unwritten` | retries the last checkpoints of sessions that have left memory |
//! | `deletion` | deletes sessions |
//! | `acquisition` | acquires and releases sessions |
//! | `verification` | compares the sessions with a shared store after an interruption |
//! | `loss` | gives up the sessions that were taken over or lost, and saves the copies of lost ones |
//! | `names` | reads and changes the names in a shared store |
//! | `startup`, `shutdown` | group the checkpoints of a start, and retry the final commit |
//! | `backup` | serves exports and imports |

mod acquisition;
mod backup;
mod commit;
mod deletion;
mod grouping;
mod loss;
mod names;
mod pending;
mod recent;
mod shutdown;
mod staging;
mod startup;
mod unwritten;
mod verification;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix::{Actor, Context, Handler, Recipient, SpawnHandle, WeakRecipient};
use loss::UnsavedCopy;
use pending::PendingWrites;
use recent::RecentSessions;
use unwritten::UnwrittenCheckpoints;
use verification::VerificationSchedule;
use weir_policy::durability::{Durability, StoreActivity};
use weir_policy::ids::{SessionId, SessionName};
use weir_policy::names::Binding;
use weir_policy::roster::Roster;
use weir_runtime::environment::Environment;
use weir_runtime::measurement::{Measurement, StoreOperation};
use weir_runtime::moment::Moment;
use weir_runtime::seeded_bug::SeededBug;
use weir_session::messages::PersistDone;
use weir_session::write_queue::WriteQueue;
use weir_store::history::History;
use weir_store::{Cluster, Inventory, SessionLog, StorageError};

use crate::actors::lease::Lease;
use crate::messages::{
    ListAllStored, ListPersistent, ListRosters, OpenHistory, RequireFormat, SessionDeparted,
    SyncRoster,
};
use crate::name_registry::Names;
use crate::store_health::StoreHealth;

/// The actor that writes sessions' checkpoints and updates to the store in group commits,
/// and acknowledges them. It has exclusive access to the node's storage.
pub(crate) struct SessionStore {
    storage: Box<dyn SessionLog>,
    durability: Durability,
    environment: Environment,
    /// Notified when a session is taken over or lost, in case it is evicted.
    directory: Recipient<SessionDeparted>,
    health: Arc<StoreHealth>,
    /// Tracks the storage call in progress, so that sessions do not promise durability while the
    /// storage is unresponsive.
    store_activity: StoreActivity,
    /// The error of the latest commit of records, if the storage is not shared. Without it, a full
    /// disk would seem healthy as soon as the session whose creation failed is deleted. A shared
    /// storage has its lease renewals for that.
    local_failure: Option<StorageError>,

    // The path of a write.
    /// Must be staged before anything that depends on the earlier writes of a session.
    pub queue: WriteQueue,
    pending: PendingWrites,
    timers: Timers,
    /// Whether a standalone node is restoring its sessions.
    is_starting: bool,
    unwritten: UnwrittenCheckpoints,
    /// The sessions that have staged a write, and have not been deleted, released or fenced since.
    owned: BTreeMap<SessionId, OwnedSession>,

    // The sessions whose writes are not staged, in the order in which `stage` checks them.
    /// Recently deleted sessions. Their writes are discarded, and reported as successful.
    deleted: RecentSessions,
    /// Sessions that the store has lost. Their writes fail until this node acquires them again, and their
    /// checkpoints become copies. None is forgotten, because an erasure loses all sessions at once.
    lost: BTreeSet<SessionId>,
    /// Sessions that were recently taken over. Their writes fail until this node acquires them again.
    fenced: RecentSessions,
    /// Sessions with a failed write. Appending would leave a gap, so their updates fail with the
    /// same error until they send a new checkpoint.
    sticky_errors: BTreeMap<SessionId, StorageError>,

    // Sharing the storage with other nodes.
    /// Present if the storage is shared.
    lease: Option<Lease>,
    verification: VerificationSchedule,
    /// Whether the store was full at the previous renewal.
    was_full: bool,
    unsaved: BTreeMap<SessionId, UnsavedCopy>,
    names: Weak<Names>,
}

/// What is needed to report an error to a session that awaits no acknowledgment.
struct OwnedSession {
    last_ticket: u64,
    /// Weak, so that it does not keep an evicted session's actor alive.
    mailbox: WeakRecipient<PersistDone>,
}

/// Which commits are scheduled, so that no timer is set twice. New writes do not wait for a retry.
#[derive(Default)]
struct Timers {
    /// The commit of new writes. Any commit clears this flag.
    is_commit_set: bool,
    /// The retry of the writes that a commit has left pending.
    is_retry_set: bool,
    /// The end of the wait for a group of writes.
    group_deadline: Option<SpawnHandle>,
}

impl SessionStore {
    pub(crate) fn new(
        storage: Box<dyn SessionLog>,
        durability: Durability,
        environment: Environment,
        directory: Recipient<SessionDeparted>,
        store_activity: StoreActivity,
        health: Arc<StoreHealth>,
        lease: Option<Lease>,
    ) -> Self {
        Self {
            storage,
            durability,
            environment,
            directory,
            health,
            lease,
            store_activity,
            local_failure: None,
            queue: WriteQueue::default(),
            pending: PendingWrites::default(),
            timers: Timers::default(),
            is_starting: false,
            unwritten: UnwrittenCheckpoints::default(),
            owned: BTreeMap::new(),
            deleted: RecentSessions::default(),
            lost: BTreeSet::new(),
            fenced: RecentSessions::default(),
            sticky_errors: BTreeMap::new(),
            verification: VerificationSchedule::default(),
            was_full: false,
            unsaved: BTreeMap::new(),
            names: Weak::new(),
        }
    }

    /// Returns the monotonic time since the node's clock started, as the `Duration` that
    /// `LeaseState` uses to track lease expiry.
    fn now(&self) -> Duration {
        self.environment.clock.now().since(Moment::default())
    }

    fn cluster(&mut self) -> Result<&mut dyn Cluster, StorageError> {
        self.storage.cluster().ok_or_else(|| StorageError::new("the store is not shared"))
    }

    fn measure(&self, operation: StoreOperation, started: Duration, has_failed: bool) {
        let elapsed = self.now() - started;
        self.environment.recorder.measure(Measurement::StoreCall {
            operation,
            elapsed,
            has_failed,
        });
    }

    /// Reclassifies a storage failure as a partition if another node could take over the session.
    fn classify_error(&self, error: StorageError) -> StorageError {
        match error {
            StorageError::Failed(reason) if self.lease.is_some() => {
                StorageError::Partitioned(reason)
            }
            error => error,
        }
    }

    /// Returns whether a deliberate bug, enabled to test the simulator's invariant checker, makes
    /// the node ignore this storage error.
    fn is_ignored_by_seeded_bug(&self, error: &StorageError) -> bool {
        let environment = &self.environment;
        match error {
            StorageError::Fenced => environment.has_seeded_bug(SeededBug::ContinuesWithoutLease),
            StorageError::Lost => environment.has_seeded_bug(SeededBug::IgnoresStoreDataLoss),
            StorageError::Failed(_) => self.health.continues_alone(environment),
            StorageError::Partitioned(_) | StorageError::NeedsCheckpoint | StorageError::Full => {
                false
            }
        }
    }

    /// Fails if `session` has left memory, and the write of its last checkpoint has failed.
    fn check_last_checkpoint(&self, session: SessionId) -> Result<(), StorageError> {
        match self.sticky_errors.get(&session) {
            Some(error) if self.unwritten.is_waiting(session) => Err(error.clone()),
            _ => Ok(()),
        }
    }
}

impl Actor for SessionStore {
    type Context = Context<Self>;
}

impl Handler<SyncRoster> for SessionStore {
    type Result = Result<Roster, StorageError>;

    fn handle(&mut self, message: SyncRoster, _: &mut Self::Context) -> Self::Result {
        self.store_activity.begin(self.now());
        let roster = self.storage.roster(&message.tenant, message.change);
        self.store_activity.end();
        roster
    }
}

impl Handler<RequireFormat> for SessionStore {
    type Result = Result<u8, StorageError>;

    fn handle(
        &mut self,
        RequireFormat(format): RequireFormat,
        _: &mut Self::Context,
    ) -> Self::Result {
        self.store_activity.begin(self.now());
        let required = self.storage.require_format(format);
        self.store_activity.end();
        required.inspect(|&required| self.health.set_required_format(required))
    }
}

impl Handler<OpenHistory> for SessionStore {
    type Result = Result<Box<dyn History>, StorageError>;

    fn handle(&mut self, OpenHistory(session): OpenHistory, _: &mut Self::Context) -> Self::Result {
        self.storage.history(session)
    }
}

impl Handler<ListRosters> for SessionStore {
    type Result = Result<Inventory<Roster>, StorageError>;

    fn handle(&mut self, message: ListRosters, _: &mut Self::Context) -> Self::Result {
        self.storage.all_rosters(&message.known)
    }
}

impl Handler<ListPersistent> for SessionStore {
    type Result = Result<Vec<(SessionName, Binding)>, StorageError>;

    fn handle(&mut self, message: ListPersistent, _: &mut Self::Context) -> Self::Result {
        let ListPersistent(tenant) = message;
        self.cluster()?.persistent_names(&tenant)
    }
}

impl Handler<ListAllStored> for SessionStore {
    type Result = Result<Vec<SessionId>, StorageError>;

    fn handle(&mut self, _: ListAllStored, ctx: &mut Self::Context) -> Self::Result {
        self.commit(ctx);
        let mut sessions = match self.storage.cluster() {
            Some(cluster) => cluster.all_sessions()?,
            None => self.storage.sessions()?,
        };
        // These have ended, although the store has yet to delete them.
        sessions.retain(|&session| !self.pending.has_deletion(session));
        Ok(sessions)
    }
}
