//! The [`Node`]: starts the actors, assigns them to threads and connects them. This is the only
//! module that knows every actor. The server and the simulator start the same node, with a
//! different environment and placement.
//!
//! actix stops an actor when its last address is dropped, possibly before the actor has handled a
//! message sent through that address. Each worker therefore holds its own address, and the
//! directory retains a session's handle until the session has no work in flight.

mod agents;
mod backup;
mod consistency;
mod creation;
mod drift_detector;
mod failover_supervisor;
mod feeds;
mod lease;
mod link_holders;
pub mod messages;
mod monitoring;
mod name_registry;
mod names;
mod queries;

mod relay;
mod reservations;
mod session_directory;
mod session_store;
mod slots;
mod solver_worker;
mod store_health;
mod uploads;
mod verifier;
mod watch;
mod work_queue;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::thread::ThreadId;
use std::time::Duration;

use actix::dev::channel::channel;
use actix::{Actor, Addr, Arbiter, ArbiterHandle, Context};
use futures_util::future::{LocalBoxFuture, OptionFuture, join};
use tokio::sync::Semaphore;

use crate::ids::{NodeId, SessionId, SystemVersion, WorkerId};
pub use crate::node::agents::AgentError;
use crate::node::agents::Agents;
pub use crate::node::creation::Creation;
use crate::node::creation::CreationLocks;
use crate::node::drift_detector::DriftDetector;
use crate::node::failover_supervisor::FailoverSupervisor;
pub use crate::node::feeds::FeedReceipt;
use crate::node::feeds::follower::Follower;
use crate::node::feeds::hub::FeedHub;
use crate::node::messages::{
    AcquireSession, CapacityShortfall, CheckCapacity, CloseStore, DeleteSession, Drain,
    FindSession, FlushStore, GetEvictedStatus, ListStored, OpenSession, RegisterEvicted,
    ReleaseSession, RestoreError, RestoreFailed, SessionLookup,
};
use crate::node::name_registry::{Names, lock};
use crate::runtime::measurement::Measurement;

use crate::node::relay::Relay;
pub use crate::node::relay::SessionList;
use crate::node::session_directory::SessionDirectory;
pub use crate::node::store_health::Membership;
use weir_solver::Solver;

use crate::node::lease::{Lease, LeaseRenewer};
use crate::node::session_store::SessionStore;
pub use crate::node::slots::Slot;
use crate::node::slots::Slots;
use crate::node::solver_worker::SolverWorker;
use crate::node::store_health::StoreHealth;
use crate::node::verifier::Verifier;
use crate::node::work_queue::WorkQueue;
use crate::policy::access::{Caller, Permission, Tenant};
use crate::policy::admission::Overload;
use crate::policy::durability::{Durability, StoreActivity};
use crate::policy::request_memory::{Purpose, RequestMemory, Reservation};
use crate::policy::scheduling::{Lane, place_session};
use crate::policy::tenant_quota::{Share, SharedQuotas, TenantQuotas};
use crate::protocol::record::Checkpoint;

use crate::protocol::stream_options::StreamOptions;
use crate::protocol::warning::Warning;
use crate::runtime::clock::Clock;
use crate::runtime::config::NodeConfig;
use crate::runtime::entropy::Entropy;
use crate::runtime::environment::{Environment, FaultInjector};
use crate::runtime::event::Event;
use crate::runtime::keyring::Keyring;
use crate::runtime::links::Links;
use crate::runtime::moment::Moment;
use crate::runtime::origin::{Origin, Scope};
use crate::runtime::recorder::Recorder;
use crate::runtime::stopwatch::WorkCost;
use crate::runtime::storage::{AcquireOutcome, Storage, StorageError};
use crate::runtime::tasks::{Spawner, TaskHost};
use crate::runtime::watched::Watched;
use crate::session::actor::{Session, SessionLinks, StoreLink};
use crate::session::messages::{
    DeleteStored, ImportedState, OpenError, SessionError, SessionHandle, SessionSeed, StaleSince,
};
use crate::session::prepared::PreparedSession;
use crate::session::restore::{self, RestoredSession};
use crate::session::session_index::SessionIndex;
use crate::session::write_queue::WriteQueue;
use crate::stream::frame_channel::{ClientSocket, FrameReceiver, FrameSender, frame_channel};
use crate::swarm::consensus_coordinator::{ConsensusCoordinator, CoordinatorContext};
use crate::swarm::message::Subscription;
pub use crate::swarm::node_error::NodeError;
use crate::telemetry::{Telemetry, TelemetryConfig};

/// Whether a node's actors run on dedicated threads, as in the server, or all on one thread, as in
/// a simulation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    /// Sessions and workers run on dedicated threads.
    Threads,
    /// All actors run on the thread that starts the node, as virtual time requires.
    OneThread,
}

impl Placement {
    fn executor(self) -> Executor {
        match self {
            Self::Threads => Executor::Thread(Arbiter::new().handle()),
            Self::OneThread => Executor::Current,
        }
    }
}

/// The thread on which an actor is started.
#[derive(Debug, Clone)]
enum Executor {
    Thread(ArbiterHandle),
    /// Starts the actor on the calling thread instead of a dedicated one.
    Current,
}

impl Executor {
    fn start<A: Actor<Context = Context<A>>>(
        &self,
        factory: impl FnOnce(&mut Context<A>) -> A + Send + 'static,
    ) -> Addr<A> {
        match self {
            Self::Thread(thread) => A::start_in_arbiter(thread, factory),
            Self::Current => A::create(factory),
        }
    }
}

/// A request to open a session: the solver with its system `A x = b`, the stream options, warnings
/// for the client and an optional first subscriber.
pub struct NewSession {
    pub solver: Box<Solver>,
    pub stream: StreamOptions,
    pub warnings: Vec<Warning>,
    /// The socket of the client that opens the session, if that client is to receive the session's
    /// stream from the first frame.
    pub subscriber: Option<ClientSocket>,
}

/// The ID of a newly opened session, with its frame stream if the caller subscribed.
#[derive(Debug)]
pub struct OpenedSession {
    pub session: SessionId,
    pub frames: Option<FrameReceiver>,
}

/// The optional components of a node that runs in real time.
#[derive(Default)]
pub struct NodeParts {
    pub id: NodeId,
    /// Where live sessions are persisted.
    pub storage: Option<Box<dyn Storage>>,
    /// The connector to the nodes that share the storage.
    pub links: Option<Arc<dyn Links>>,
    /// The validators and this node's signing key.
    pub keys: Option<Arc<Keyring>>,
    pub telemetry: TelemetryConfig,
    pub fault_injector: Option<Arc<dyn FaultInjector>>,
}

/// The default capacity of an actor's mailbox, which actix does not export.
const MAILBOX_CAPACITY: usize = 16;

/// Polling interval while waiting for another node's lease to expire.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Maximum time to wait to take over a session from a failed node. It exceeds the longest lease.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(12);

/// A handle to a running node, scoped to one caller's tenant and permissions. It is cheap to clone.
/// The handle returned at startup has every permission.
#[derive(Debug, Clone)]
pub struct Node {
    inner: Arc<NodeInner>,
    caller: Arc<Caller>,
    /// Number of times the client request being served has been forwarded between cluster nodes; 0
    /// if it came directly from the client.
    hops: u8,
    /// The system version that the requested session must not have lost, for read-your-writes
    /// consistency.
    at_least: Option<SystemVersion>,
    /// The client request that is being served, if any.
    origin: Option<Arc<Origin>>,
    /// `None` in a simulation, which records a trace instead.
    telemetry: Option<Arc<Telemetry>>,
}

#[derive(Debug)]
struct NodeInner {
    event_loops: Vec<Spawner>,
    directory: Addr<SessionDirectory>,
    index: SessionIndex,
    names: Arc<Names>,
    creation_locks: CreationLocks,
    max_persistent_sessions: usize,
    feeds: Arc<FeedHub>,
    verifier: Addr<Verifier>,
    store: Option<StoreHandle>,
    /// The connections and routing state for forwarding requests to other nodes; `None` if the node
    /// is not part of a cluster.
    relay: Option<Arc<Relay>>,
    environment: Environment,
    max_session_duration: Duration,
    /// A semaphore that limits the number of open subscriber streams on this node. Each stream
    /// holds one permit.
    stream_permits: Arc<Semaphore>,
    max_streams: usize,
    /// Limits the node to computing one picture (a layout for drawing `x`) at a time.
    picture_permit: Semaphore,
    output_readers: watch::SharedReaders,
    agents: Agents,
    quotas: SharedQuotas,
    request_memory: Arc<RequestMemory>,
    uploads: Slots<Share>,
    link_slots: Slots<(SessionId, link_holders::WaitQueue)>,
    max_local_feed_bytes: u64,
    /// Whether the stored sessions are being restored at startup.
    is_restoring: Watched<bool>,
}

/// The address, settings and shared state of the node's session store.
#[derive(Debug, Clone)]
struct StoreHandle {
    writes: WriteQueue,
    address: Addr<SessionStore>,
    /// Present if the store is shared.
    renewer: Option<Addr<LeaseRenewer>>,
    durability: Durability,
    store_activity: StoreActivity,
    health: Arc<StoreHealth>,
    restored: Arc<AtomicUsize>,
    /// The sessions that this node has failed to restore, and not deleted since.
    unreadable: Arc<Mutex<BTreeSet<SessionId>>>,
    /// Whether other nodes use the same store.
    is_shared: bool,
    warnings: Arc<Vec<String>>,
}

impl StoreHandle {
    fn unreadable(&self) -> MutexGuard<'_, BTreeSet<SessionId>> {
        lock(&self.unreadable)
    }

    /// Returns whether writes must be durable before they are acknowledged.
    fn is_sync(&self) -> bool {
        self.durability == Durability::Sync
    }

    /// Returns whether a deletion must be committed before it is acknowledged. This holds for
    /// synchronous durability, so that a restart cannot bring the session back, and for a shared
    /// store, where another node may own the session.
    fn flushes_deletes(&self) -> bool {
        self.is_sync() || self.is_shared
    }
}

/// How many stored sessions were restored at startup, left in the store or deleted as expired, and
/// which were unreadable or lost their last write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestoreSummary {
    pub restored: usize,
    /// Sessions left in the store because the node lacked capacity or the store was unavailable.
    /// They are restored on demand.
    pub evicted: usize,
    /// Sessions deleted because they had exceeded the maximum session duration.
    pub expired: usize,
    /// Unreadable sessions, each with its error. Their records are left untouched.
    pub failed: Vec<(SessionId, String)>,
    /// Sessions restored without their last write, which was incomplete.
    pub truncated: Vec<SessionId>,
}

impl Node {
    /// Starts a node's actors. With a `storage`, live sessions survive a restart. Must be called
    /// inside a running actix system.
    pub fn start(
        config: &NodeConfig,
        environment: Environment,
        placement: Placement,
        storage: Option<Box<dyn Storage>>,
    ) -> Self {
        let executors =
            Vec::from_iter((0..config.event_loops.max(1)).map(|_| placement.executor()));
        let event_loops = executors.iter().map(|it| Spawner(it.start(|_| TaskHost))).collect();
        // With one or two event loops, the shared actors run on the first, so that its sessions reach
        // them without waking another thread.
        let thread = match executors.as_slice() {
            [first] | [first, _] => first.clone(),
            _ => placement.executor(),
        };
        let queue = WorkQueue::default();
        let lanes = [
            (Lane::Short, config.workers),
            (Lane::Heavy, config.heavy_workers + 1),
            (Lane::Setup, config.heavy_workers + 1),
            (Lane::Brief, config.workers),
        ];
        let lanes = lanes.map(|(lane, count)| vec![(lane, queue.length(lane)); count.into()]);
        let mut worker_ids = (0..).map(WorkerId);
        let workers = Vec::from_iter(lanes.concat().into_iter().zip(&mut worker_ids));
        let queue = thread.start(|_| queue);
        for (lane, worker_id) in workers {
            let ready = queue.clone().recipient();
            let worker = SolverWorker::new(worker_id, lane, environment.clone(), ready);
            placement.executor().start(|_| worker);
        }
        let threads = executors.into_iter().zip(worker_ids).map(|(executor, inline)| {
            let id = Arc::new(OnceLock::new());
            let own_id = Arc::clone(&id);
            let detector = executor.start(move |_| {
                own_id.get_or_init(|| std::thread::current().id());
                DriftDetector::default()
            });
            SessionThread { executor, id, inline, detector }
        });
        let threads: Vec<SessionThread> = threads.collect();
        let verifier = Verifier::new(&environment);
        let verifier = thread.start(|_| verifier);
        let (config, session_verifier) = (config.clone(), verifier.clone());
        let (node_environment, max_session_duration) =
            (environment.clone(), config.max_session_duration);
        let (max_streams, max_persistent_sessions) =
            (config.max_streams, config.max_persistent_sessions);
        let index = SessionIndex::default();
        let directory_index = index.clone();
        let feeds = Arc::new(FeedHub::new(
            node_environment.clone(),
            storage.as_deref(),
            max_session_duration,
        ));
        let lease = storage.as_ref().and_then(|storage| storage.lease());
        let (sender, mailbox) = channel(MAILBOX_CAPACITY);
        let directory = Addr::<SessionDirectory>::new(sender);
        let store = storage.map(|mut storage| {
            let (is_shared, warnings) = (storage.lease().is_some(), storage.warnings());
            let (durability, changed) = (config.durability, directory.clone().recipient());
            let (store_activity, environment) = (StoreActivity::default(), environment.clone());
            let health = Arc::<StoreHealth>::default();
            let lease = storage.take_leases().zip(lease).map(|(leases, duration)| {
                Lease::acquire(leases, duration, environment.clone(), Arc::clone(&health))
            });
            let store = SessionStore::new(
                storage,
                durability,
                environment,
                changed,
                store_activity.clone(),
                Arc::clone(&health),
                lease.clone(),
            );
            let writes = store.writes.clone();
            let address = placement.executor().start(|_| store);
            let renewer = lease.map(|lease| {
                let renewer = LeaseRenewer::new(lease, address.downgrade().recipient());
                placement.executor().start(|_| renewer)
            });
            let (restored, unreadable) = Default::default();
            let warnings = Arc::new(warnings);
            StoreHandle {
                writes,
                address,
                renewer,
                durability,
                store_activity,
                health,
                restored,
                unreadable,
                is_shared,
                warnings,
            }
        });
        let relay = store.clone().zip(lease).and_then(|(store, lease)| {
            Relay::start(&config, &node_environment, placement, store, lease)
        });
        let coordinators = relay
            .as_ref()
            .and_then(Relay::coordinator_context)
            .map(|it| (placement.executor(), it));
        let session_store = store.clone();
        let shared = store.as_ref().filter(|store| store.is_shared);
        let release_all = shared.map(|store| store.address.clone().recipient());
        let shared = shared.map(|store| store.address.clone().recipient());
        let names = Arc::new(Names::new(index.clone(), shared));
        let delete_stored = store.as_ref().map(|store| store.address.clone().recipient());
        let dependencies = SessionDependencies {
            threads,
            feeds: Arc::clone(&feeds),
            queue,
            directory: directory.clone(),
            verifier: session_verifier,
            store: session_store,
            coordinators,
        };
        let start_session = session_factory(config.clone(), environment.clone(), dependencies);
        let start_session = Box::new(start_session);
        let actor = SessionDirectory::new(
            environment,
            &config,
            start_session,
            delete_stored,
            release_all,
            directory_index,
            Arc::clone(&names),
        );
        let host = Spawner(thread.start(|_| TaskHost));
        host.spawn(|| Context::with_receiver(mailbox).into_future(actor));

        let inner = NodeInner {
            event_loops,
            relay,
            directory,
            index,
            names,
            creation_locks: CreationLocks::default(),
            max_persistent_sessions,
            feeds,
            verifier,
            store,
            environment: node_environment,
            max_session_duration,
            stream_permits: Arc::new(Semaphore::new(max_streams.min(Semaphore::MAX_PERMITS))),
            max_streams: max_streams.min(Semaphore::MAX_PERMITS),
            picture_permit: Semaphore::new(1),
            output_readers: watch::SharedReaders::default(),
            agents: Agents::new(config.agents.clone()),
            quotas: config.quotas.clone(),
            request_memory: RequestMemory::new(
                config.max_request_memory_bytes,
                config.quotas.clone(),
            ),
            uploads: Slots::new(),
            link_slots: Slots::new(),
            max_local_feed_bytes: config.max_local_feed_bytes,
            is_restoring: Watched::default(),
        };
        let node = Self {
            inner: Arc::new(inner),
            caller: Caller::anonymous(),
            hops: 0,
            at_least: None,
            origin: None,
            telemetry: None,
        };
        node.supervise_failover(lease);
        node.watch_lease(lease);
        node.maintain_names();
        node.expire_caches(lease);
        node.settle_name_conflicts(lease);
        node
    }

    /// Starts the failover supervisor if the store is shared with other nodes.
    fn supervise_failover(&self, lease: Option<Duration>) {
        let (Some(store), Some(interval)) = (&self.inner.store, lease) else { return };
        let node = self.clone();
        let take_over = move |session| {
            let node = node.clone();
            let lookup = async move {
                // The startup may be waiting to acquire the same session, and would open it twice.
                node.restored().await;
                let found = node.find(Permission::Admin, session).await;
                matches!(found, Ok(_) | Err(NodeError::OwnedElsewhere { .. }))
            };
            Box::pin(lookup) as LocalBoxFuture<'static, bool>
        };
        let supervisor = FailoverSupervisor {
            clock: self.inner.environment.clock.clone(),
            interval: interval / 3,
            status: self.inner.directory.clone().recipient(),
            orphans: store.address.clone().recipient(),
            take_over: Box::new(take_over),
            resolved: Default::default(),
        };
        supervisor.start();
    }

    /// Starts a node with the system clock, operating system randomness, and metrics.
    /// Must be called inside a running actix system.
    pub fn launch(config: &NodeConfig, node: NodeId) -> Self {
        Self::launch_with(config, NodeParts { id: node, ..NodeParts::default() })
    }

    /// Starts a node like [`launch`](Self::launch), with optional components.
    pub fn launch_with(config: &NodeConfig, parts: NodeParts) -> Self {
        let NodeParts { id: node, storage, links, keys, telemetry, fault_injector } = parts;
        let clock = Clock::system();
        let telemetry = Telemetry::start(telemetry, clock.clone());
        let environment = Environment {
            node,
            entropy: Entropy::system(node),
            recorder: Recorder::new(node, clock.clone(), telemetry.clone()),
            clock,
            work_cost: WorkCost::Measured,
            links,
            keys,
            fault_injector,
        };
        let started = Self::start(config, environment, Placement::Threads, storage);
        started.watch_store();
        Self { telemetry: Some(telemetry), ..started }
    }

    /// Returns the threads that run the sessions, and should serve their clients' connections.
    pub fn event_loops(&self) -> &[Spawner] {
        &self.inner.event_loops
    }

    /// Returns a handle scoped to `caller`. Other tenants' sessions are invisible through it.
    #[must_use]
    pub fn for_caller(&self, caller: Arc<Caller>) -> Self {
        Self { caller, ..self.clone() }
    }

    /// Returns a handle through which an administrator acts within `tenant`.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`] without the `admin` permission.
    pub fn for_tenant(&self, tenant: Tenant) -> Result<Self, NodeError> {
        self.require(Permission::Admin)?;
        Ok(self.for_caller(Arc::new(Caller { tenant, ..Caller::clone(&self.caller) })))
    }

    /// Returns a handle whose work is attributed to the request `origin`.
    #[must_use]
    pub fn with_origin(self, origin: Arc<Origin>) -> Self {
        Self { origin: Some(origin), ..self }
    }

    /// Returns the caller's tenant and request, for the events that it causes.
    pub fn scope(&self) -> Scope {
        Scope {
            tenant: Some(self.caller.tenant.clone()),
            session: None,
            origin: self.origin.clone(),
        }
    }

    /// Returns the tenant in which this handle looks names up.
    pub fn tenant(&self) -> &Tenant {
        &self.caller.tenant
    }

    /// Returns the quotas that currently apply to the caller's tenant.
    pub fn quotas(&self) -> TenantQuotas {
        self.inner.quotas.get(&self.caller.tenant)
    }

    /// Checks that the caller has `permission`. Call this before doing any work for a request.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`].
    pub fn require(&self, permission: Permission) -> Result<(), NodeError> {
        match self.caller.has_permission(permission) {
            true => Ok(()),
            false => Err(NodeError::Forbidden(permission)),
        }
    }

    /// Opens a session without binding its name.
    async fn open_new(
        &self,
        request: NewSession,
        imported: Option<Box<ImportedState>>,
    ) -> Result<OpenedSession, NodeError> {
        let follow = request.stream.follow();
        let OpenedSession { session, frames } = self.admit(request, imported).await?;
        let subscription = Subscription { session, follow, from: None };
        Ok(OpenedSession {
            session,
            frames: frames.map(|frames| self.with_resumption(frames, subscription)),
        })
    }

    async fn admit(
        &self,
        request: NewSession,
        imported: Option<Box<ImportedState>>,
    ) -> Result<OpenedSession, NodeError> {
        self.require(Permission::Solve)?;
        let NewSession { solver, mut stream, warnings, subscriber } = request;
        if stream.live || stream.name.is_some() {
            self.check_writable(None)?;
        }
        let connect =
            |socket| self.subscriber_channel(&socket, self.reserve_for_follow(&stream.follow())?);
        let (subscriber, frames) = subscriber.map(connect).transpose()?.unzip();
        self.init_cursors(&mut stream.feeds).await?;
        let (solver, imported, checkpoint) = match self.inner.store.is_some() && stream.live {
            true => {
                // The checkpoint copies the whole system, so build it on the blocking pool.
                let mut solver = solver;
                let copied = self.inner.environment.spawn_blocking(move || {
                    let ImportedState { accepted, reports } = *imported.clone().unwrap_or_default();
                    let checkpoint =
                        Checkpoint { accepted, reports, ..Checkpoint::from_solver(&mut solver) };
                    (solver, imported, Some(Box::new(checkpoint)))
                });
                copied.await.map_err(|_| NodeError::Stopped)?
            }
            false => (solver, imported, None),
        };
        let is_import = imported.is_some();
        let restored = None;
        let tenant = self.caller.tenant.clone();
        let origin = self.origin.clone();
        let open = OpenSession {
            tenant,
            origin,
            solver,
            stream,
            warnings,
            subscriber,
            restored,
            checkpoint,
            imported,
        };
        let (is_durable, is_persistent) = (open.checkpoint.is_some(), open.stream.persistent);
        let session = match self.inner.directory.send(open).await? {
            Ok(session) => session,
            Err(failure) => {
                let opened = Box::pin(self.open_on_peer(failure)).await;
                if let (Err(NodeError::Rejected(error)), 0) = (&opened, self.hops) {
                    self.inner
                        .environment
                        .recorder
                        .measure(Measurement::SessionRejected { reason: error.as_str() });
                }
                return Ok(OpenedSession { session: opened?, frames });
            }
        };
        if is_import {
            Box::pin(self.persist_import(session)).await?;
        } else if let Some(store) = self
            .inner
            .store
            .as_ref()
            .filter(|store| is_durable && (store.is_sync() || is_persistent))
        {
            // Once the session replies, it has sent its first checkpoint to the store. Write
            // failures are reported elsewhere.
            let _ = self.status_local(session).await;
            let _ = store.address.send(FlushStore { session, deletes: false }).await;
            if store.health.oversized().contains(&session) {
                self.inner.directory.send(DeleteSession(session)).await?;
                return Err(SessionError::StoreFull.into());
            }
        }
        Ok(OpenedSession { session, frames })
    }

    /// Restores the stored sessions one at a time. A session that cannot be restored is reported in
    /// the summary, and its records are left untouched. The node [is restoring](Self::is_restoring)
    /// from this call until it has succeeded.
    ///
    /// # Errors
    /// [`NodeError::Store`] if the stored sessions cannot be listed.
    pub fn restore(&self) -> impl Future<Output = Result<RestoreSummary, NodeError>> {
        self.inner.is_restoring.replace(true);
        async move {
            let summary = self.restore_all().await?;
            self.inner.is_restoring.replace(false);
            Ok(summary)
        }
    }

    /// Returns whether the node is restoring its sessions, and must not be sent requests for them.
    pub fn is_restoring(&self) -> bool {
        *self.inner.is_restoring.borrow()
    }

    /// Waits while the node is restoring its sessions.
    pub async fn restored(&self) {
        self.inner.is_restoring.wait_for(|is_restoring| (!is_restoring).then_some(())).await;
    }

    async fn restore_all(&self) -> Result<RestoreSummary, NodeError> {
        let mut summary = RestoreSummary::default();
        let Some(store) = &self.inner.store else { return Ok(summary) };
        for session in store.address.send(ListStored).await?? {
            match self.restore_session(store, session).await {
                Ok(is_truncated) => {
                    summary.restored += 1;
                    summary.truncated.extend(is_truncated.then_some(session));
                }
                Err(RestoreError::Expired) => {
                    store.address.do_send(DeleteStored(session));
                    summary.expired += 1;
                }
                Err(
                    error @ (RestoreError::Rejected(_)
                    | RestoreError::NoCapacity(_)
                    | RestoreError::Store(_)),
                ) => {
                    // An upper bound. The session's actual age is checked when it is restored.
                    let is_unread = matches!(error, RestoreError::Store(_));
                    let expires_after = match is_unread || self.inner.names.is_persistent(session) {
                        true => Duration::MAX,
                        false => self.inner.max_session_duration,
                    };
                    let stored = match error {
                        RestoreError::NoCapacity(it) => Some((it.tenant, it.stored_bytes)),
                        _ => None,
                    };
                    let evicted = RegisterEvicted { session, expires_after, stored };
                    self.inner.directory.send(evicted).await?;
                    summary.evicted += 1;
                }
                // The session was deleted, or another node took it over first.
                Err(RestoreError::Missing | RestoreError::OwnedElsewhere(_)) => {
                    self.inner.names.disown(session)
                }
                Err(RestoreError::Unreadable(error)) => {
                    self.record_unreadable(store, session, &error);
                    summary.failed.push((session, error));
                }
            }
        }
        Ok(summary)
    }

    fn record_unreadable(&self, store: &StoreHandle, session: SessionId, error: &str) {
        let event = Event::RestoreFailed { session, error: error.to_owned() };
        // The session's tenant is in the records that cannot be read.
        self.record(&Scope { tenant: None, ..self.scope() }, event);
        store.unreadable().insert(session);
        store.address.do_send(ReleaseSession(session));
    }

    /// Converts the error of a restore. A session in an unknown format counts as unavailable instead
    /// of lost, so that neither a client nor this node replaces it.
    fn recovery_error(&self, session: SessionId, error: &restore::RecoveryError) -> RestoreError {
        if !error.is_unsupported_format() {
            return RestoreError::Unreadable(error.to_string());
        }
        let event = Event::RestoreFailed { session, error: error.to_string() };
        self.record(&Scope { tenant: None, ..self.scope() }, event);
        RestoreError::Store(StorageError::new(error))
    }

    /// Acquires a stored session and reopens it. Returns whether its last write was incomplete.
    async fn restore_session(
        &self,
        store: &StoreHandle,
        session: SessionId,
    ) -> Result<bool, RestoreError> {
        fn unreadable(error: impl std::fmt::Display) -> RestoreError {
            RestoreError::Unreadable(error.to_string())
        }
        let started = self.inner.environment.clock.now();
        let stored = loop {
            let acquired = store.address.send(AcquireSession(session)).await.map_err(unreadable)?;
            let waited = self.inner.environment.clock.now().since(started);
            match acquired.map_err(RestoreError::Store)? {
                AcquireOutcome::RetryLater if waited > TAKEOVER_TIMEOUT => {
                    let error = "timed out waiting for the lease needed to take over the session";
                    return Err(RestoreError::Store(StorageError::new(error)));
                }
                AcquireOutcome::Acquired(stored) => break stored,
                AcquireOutcome::Missing => return Err(RestoreError::Missing),
                AcquireOutcome::OwnedBy(owner) => return Err(RestoreError::OwnedElsewhere(owner)),
                AcquireOutcome::RetryLater => {
                    self.inner.environment.clock.sleep(POLL_INTERVAL).await
                }
            }
        };
        let (now, is_truncated) = (self.inner.environment.clock.wall(), stored.is_truncated);
        let ready =
            self.inner.environment.spawn_blocking(move || restore::restore(session, &stored, now));
        let ready = ready
            .await
            .map_err(|error| unreadable(format!("panic while restoring the session: {error}")))?
            .map_err(|error| self.recovery_error(session, &error))?;
        if !ready.prepared.stream.is_long_lived()
            && ready.restored.age >= self.inner.max_session_duration
        {
            return Err(RestoreError::Expired);
        }
        let RestoredSession { prepared, restored, checkpoint } = ready;
        let PreparedSession { solver, mut stream, warnings } = prepared;
        let (tenant, needed_bytes) = (restored.tenant.clone(), solver.memory_bytes());
        self.restore_name(session, &tenant, &mut stream).await;
        let open = OpenSession {
            tenant: tenant.clone(),
            origin: self.origin.clone(),
            solver,
            stream,
            warnings,
            subscriber: None,
            restored: Some(restored),
            imported: None,
            checkpoint: Some(checkpoint),
        };
        let stored_bytes = open.stored_bytes();
        let opened = self.inner.directory.send(open).await.map_err(unreadable)?;
        match opened.map_err(|failure| failure.error) {
            Ok(_) => {}
            Err(OpenError::Overloaded(overload)) => {
                let shortfall = CapacityShortfall { tenant, needed_bytes, stored_bytes, overload };
                return Err(self.hand_off(session, shortfall).await);
            }
            Err(error @ OpenError::Draining) => return Err(RestoreError::Rejected(error)),
        }
        store.restored.fetch_add(1, Ordering::Relaxed);
        Ok(is_truncated)
    }

    /// Restores an evicted session in the background, even if the caller disconnects.
    fn spawn_restore(&self, session: SessionId, shortfall: Option<CapacityShortfall>) {
        let node = self.clone();
        actix_rt::spawn(async move {
            let shortfall = OptionFuture::from(shortfall.map(|it| node.recheck(it))).await;
            let result = match (&node.inner.store, shortfall.flatten()) {
                // The session still does not fit. Acquiring it again would waste a full read and an
                // epoch.
                (_, Some(shortfall)) => Err(node.hand_off(session, shortfall).await),
                (Some(store), None) => node.restore_session(store, session).await.map(drop),
                (None, None) => Err(RestoreError::Unreadable("no store is configured".to_owned())),
            };
            if let Err(error) = result {
                if let (Some(store), RestoreError::Unreadable(error)) = (&node.inner.store, &error)
                {
                    node.record_unreadable(store, session, error);
                }
                node.inner.directory.do_send(RestoreFailed { session, error });
            }
        });
    }

    /// Returns what a session that did not fit earlier still lacks, or `None` if it fits now.
    async fn recheck(&self, shortfall: CapacityShortfall) -> Option<CapacityShortfall> {
        let (tenant, needed_bytes) = (shortfall.tenant.clone(), shortfall.needed_bytes);
        match self.inner.directory.send(CheckCapacity { tenant, needed_bytes }).await {
            Ok(checked) => {
                checked.err().map(|overload| CapacityShortfall { overload, ..shortfall })
            }
            Err(_) => Some(shortfall),
        }
    }

    /// Creates a frame channel for a subscriber, subject to the stream limit. A subscriber counts
    /// against the node that it is connected to, so that its stream can resume at any owner.
    fn subscriber_channel(
        &self,
        socket: &ClientSocket,
        follow_memory: Reservation,
    ) -> Result<(FrameSender, FrameReceiver), NodeError> {
        let (sender, receiver) = frame_channel(socket);
        let receiver = receiver.with_follow_memory(follow_memory);
        sender.charge_to(self.reservation(Purpose::Response));
        if socket.is_remote() {
            return Ok((sender, receiver));
        }
        let permit = Arc::clone(&self.inner.stream_permits).try_acquire_owned().map_err(|_| {
            NodeError::Rejected(Overload::Streams { limit: self.inner.max_streams }.into())
        })?;
        Ok((sender, receiver.with_permit(permit)))
    }

    /// Shuts down gracefully: stops admitting sessions and ends the running ones. Resolves when
    /// every stream has received its end frame or the drain timeout has expired, and a final commit
    /// has been attempted.
    ///
    /// Returns the number of sessions with a failed write plus the number of writes still pending,
    /// which is 0 if everything was persisted.
    pub async fn drain(&self) -> usize {
        let relay = self.inner.relay.as_deref();
        // Renewing the lease detects recent data loss in the store while the sessions can still
        // rewrite their state.
        OptionFuture::from(relay.map(Relay::refresh_peers)).await;
        // Drain the relay first, so that other nodes do not see a session as ended.
        let sessions = async { self.inner.directory.send(Drain).await };
        // A node that has stopped has nothing left to drain.
        let _ = join(OptionFuture::from(relay.map(Relay::drain)), sessions).await;
        let not_durable = match &self.inner.store {
            Some(store) => store.address.send(CloseStore).await.unwrap_or(0),
            None => 0,
        };
        OptionFuture::from(relay.map(Relay::close_links)).await;
        // Events still queued when the process exits would be lost.
        OptionFuture::from(self.telemetry().map(Telemetry::flush)).await;
        not_durable
    }

    /// Returns this node's latest view of the cluster, or `None` if it has no shared store.
    pub fn membership(&self) -> Option<Membership> {
        self.inner.store.as_ref()?.health.membership()
    }

    /// Returns the milliseconds since this node's lease expired, or `None` if it is valid or
    /// the store is not shared.
    pub fn outdated_ms(&self) -> Option<u32> {
        let now = self.inner.environment.clock.now().since(Moment::default());
        let store = self.inner.store.as_ref().filter(|store| store.is_shared)?;
        // A node that has never renewed its lease has none.
        let outdated =
            store.health.with_lease(|lease| lease.stale_for(now)).unwrap_or(Some(now))?;
        Some(u32::try_from(outdated.as_millis()).unwrap_or(u32::MAX))
    }

    /// Returns warnings about store and cluster settings that put sessions at risk.
    pub fn store_warnings(&self) -> Vec<String> {
        let mut warnings =
            self.inner.store.as_ref().map_or(vec![], |store| store.warnings.to_vec());
        if let Some(Membership { own, others, .. }) = self.membership()
            && own.address.socket.ip().is_loopback()
            && let Some(other) =
                others.iter().find(|other| !other.address.socket.ip().is_loopback())
        {
            warnings.push(format!(
                "the node at {} cannot reach this node, which advertises the loopback address {}; \
                 set `--advertise` to an address that other nodes can reach",
                other.address.socket, own.address.socket
            ));
        }
        warnings
    }

    /// Fails with `UnknownSession` if the caller cannot access this session of `tenant`.
    fn check_visible(&self, session: SessionId, tenant: &Tenant) -> Result<(), NodeError> {
        match self.caller.can_access(session, tenant) {
            true => Ok(()),
            false => Err(NodeError::UnknownSession(session)),
        }
    }

    /// Checks `permission` and returns a session's handle, restoring the session from the store if
    /// necessary.
    async fn find(
        &self,
        permission: Permission,
        session: SessionId,
    ) -> Result<Arc<SessionHandle>, NodeError> {
        self.require(permission)?;
        let handle = match self.inner.index.get(session) {
            Some(handle) => handle,
            None => {
                // Do not restore a session for a caller that is known to have no access to it.
                let evicted = self.inner.directory.send(GetEvictedStatus(session)).await?;
                evicted.map_or(Ok(()), |status| self.check_visible(session, &status.tenant))?;
                Box::pin(self.find_or_restore(session)).await?
            }
        };
        self.check_visible(session, &handle.tenant)?;
        Ok(handle)
    }

    /// Looks up a session in the directory, waiting for an eviction to finish and restoring the
    /// session if necessary.
    async fn find_or_restore(&self, session: SessionId) -> Result<Arc<SessionHandle>, NodeError> {
        loop {
            match self.inner.directory.send(FindSession(session)).await? {
                SessionLookup::Local(handle) => return Ok(handle),
                SessionLookup::NotFound => return Err(NodeError::UnknownSession(session)),
                SessionLookup::Draining => return Err(OpenError::Draining.into()),
                SessionLookup::InTransit { done, claim } => {
                    if let Some(claim) = claim {
                        self.spawn_restore(session, claim.accept());
                    }
                    match done.await {
                        // The notification carries no handle, so repeat the lookup.
                        Ok(Ok(())) | Err(_) => {}
                        Ok(Err(RestoreError::Expired | RestoreError::Missing)) => {
                            return Err(NodeError::UnknownSession(session));
                        }
                        Ok(Err(RestoreError::OwnedElsewhere(owner))) => {
                            return Err(NodeError::OwnedElsewhere { session, owner });
                        }
                        Ok(Err(RestoreError::NoCapacity(CapacityShortfall {
                            tenant,
                            overload,
                            ..
                        }))) => {
                            self.check_visible(session, &tenant)?;
                            return Err(NodeError::Rejected(overload.into()));
                        }
                        Ok(Err(RestoreError::Rejected(error))) => return Err(error.into()),
                        Ok(Err(RestoreError::Store(error))) => return Err(error.into()),
                        Ok(Err(RestoreError::Unreadable(error))) => {
                            return Err(NodeError::RestoreFailed { session, error });
                        }
                    }
                }
            }
        }
    }
}

/// A thread that hosts sessions. The actors that sessions call most often run on it too, to avoid
/// cross-thread wakeups.
struct SessionThread {
    id: Arc<OnceLock<ThreadId>>,
    executor: Executor,
    inline: WorkerId,
    detector: Addr<DriftDetector>,
}

/// The threads that a node's sessions run on, and the shared services that each new session is
/// connected to, such as the work queue, verifier and store.
struct SessionDependencies {
    threads: Vec<SessionThread>,
    feeds: Arc<FeedHub>,
    queue: Addr<WorkQueue>,
    directory: Addr<SessionDirectory>,
    verifier: Addr<Verifier>,
    store: Option<StoreHandle>,
    /// The thread and shared state for the actors that collect validators' signatures on each
    /// session's solution; `None` if the node has no validator list.
    coordinators: Option<(Executor, CoordinatorContext)>,
}

fn session_factory(
    config: NodeConfig,
    environment: Environment,
    dependencies: SessionDependencies,
) -> impl Fn(SessionSeed) -> SessionHandle + Send {
    let SessionDependencies { threads, feeds, queue, directory, verifier, store, coordinators } =
        dependencies;
    let opened = std::cell::RefCell::new(vec![0; threads.len()]);
    move |seed| {
        let name = seed.stream.name.unwrap_or_else(|| seed.session.into());
        let (tenant, epochs) = (seed.tenant.clone(), seed.epochs());
        let client = seed.origin.as_ref().and_then(|origin| origin.thread);
        let client = client.and_then(|id| threads.iter().position(|it| it.id.get() == Some(&id)));
        let SessionThread { executor, inline, detector, .. } =
            &threads[place_session(&mut opened.borrow_mut(), client)];
        let is_persisted = seed.checkpoint.is_some();
        let (session, has_departed) = (seed.session, Arc::<AtomicBool>::default());
        let stale_since = StaleSince::default();
        let scope = Arc::new(Scope {
            tenant: Some(tenant.clone()),
            session: Some(name),
            origin: seed.origin.clone(),
        });
        let mut links = SessionLinks {
            stale_since: stale_since.clone(),
            coordinator: None,
            has_departed: Arc::clone(&has_departed),
            inline: *inline,
            queue: queue.clone().recipient(),
            expedite: queue.clone().recipient(),
            setups: queue.clone().recipient(),
            ended: directory.clone().recipient(),
            memory_changed: directory.clone().recipient(),
            idle_changed: directory.clone().recipient(),
            eviction_requested: directory.clone().recipient(),
            verify: verifier.clone().recipient(),
            observe: detector.clone().recipient(),
            store: store.as_ref().map(|store| StoreLink {
                writes: store.writes.clone(),
                queued: store.address.clone().recipient(),
                delete: store.address.clone().recipient(),
                durability: store.durability,
                store_activity: store.store_activity.clone(),
            }),
        };
        let recorder = environment.recorder.scoped(Arc::clone(&scope));
        let (environment, config) =
            (Environment { recorder, ..environment.clone() }, config.clone());
        let (follower, progress) =
            Follower::new(&seed, &feeds, directory.clone().recipient()).unzip();
        let coordinators = coordinators.clone().filter(|_| seed.stream.swarm_enabled);
        let address = executor.start(move |ctx: &mut Context<Session>| {
            links.coordinator = coordinators.map(|(executor, dependencies)| {
                let session_address = actix::AsyncContext::address(ctx).recipient();
                let dependencies =
                    CoordinatorContext { environment: environment.clone(), ..dependencies };
                executor
                    .start(move |_| {
                        ConsensusCoordinator::new(dependencies, session, session_address)
                    })
                    .recipient()
            });
            if let Some(follower) = follower {
                actix_rt::spawn(follower.run(actix::AsyncContext::address(ctx).recipient()));
            }
            Session::new(seed, environment, &config, links)
        });
        SessionHandle {
            session,
            name,
            tenant,
            is_persisted,
            epochs,
            outdated: address.clone().recipient(),
            subscribe: address.clone().recipient(),
            status: address.clone().recipient(),
            solution: address.clone().recipient(),
            updates: address.clone().recipient(),
            entries: address.clone().recipient(),
            probes: address.clone().recipient(),
            export: address.clone().recipient(),
            system: address.clone().recipient(),
            outputs: address.clone().recipient(),
            labels: address.clone().recipient(),
            certificate: address.clone().recipient(),
            residuals: detector.clone().recipient(),
            clear_residuals: detector.clone().recipient(),

            feeds: progress,
            over_quota: address.clone().recipient(),
            evict: address.clone().recipient(),
            stop: address.recipient(),
            has_departed,
            stale_since,
            scope,
        }
    }
}
