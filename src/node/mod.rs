//! A node: who is connected to whom, on which thread. The only place that knows all actors. A server
//! and a simulated world start the same node with a different environment and placement.
//!
//! actix stops an actor whose last address is dropped, perhaps before that actor has seen the message sent with it.
//! So each worker keeps an address of its own. The directory keeps a session's handle until nothing of that session
//! is out.

mod agents;
mod consistency;
mod drift_detector;
mod failover_supervisor;
mod feeds;
pub mod messages;
mod queries;
pub mod recorder;
mod relay;
mod session_directory;
mod session_store;
mod solver_worker;
mod verifier;
mod work_queue;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use actix::{Actor, Addr, Arbiter, ArbiterHandle, Context};
use futures_util::future::{LocalBoxFuture, OptionFuture, join};
use tokio::sync::Semaphore;
use weir_solver::advanced::SolverExt;

use crate::ids::{NodeId, SessionId, SystemVersion, WorkerId};
pub use crate::node::agents::AgentError;
use crate::node::agents::Agents;
use crate::node::drift_detector::DriftDetector;
use crate::node::failover_supervisor::FailoverSupervisor;
pub use crate::node::feeds::FeedReceipt;
use crate::node::feeds::follower::Follower;
use crate::node::feeds::hub::FeedHub;
use crate::node::messages::{
    AcquireSession, CapacityShortfall, CloseStore, Drain, FindSession, FlushStore, GetCapacity,
    GetEvictedStatus, GetNodeStatus, ListStored, OpenSession, RegisterEvicted, ReleaseSession,
    RestoreError, RestoreFailed, SessionLookup,
};
use crate::node::recorder::{Totals, recorder};
use crate::node::relay::Relay;
pub use crate::node::relay::SessionList;
use crate::node::session_directory::SessionDirectory;
pub use crate::node::session_store::Membership;
use weir_solver::Solver;

use crate::node::session_store::{SessionStore, StoreHealth};
use crate::node::solver_worker::SolverWorker;
use crate::node::verifier::Verifier;
use crate::node::work_queue::WorkQueue;
use crate::policy::access::{Caller, Permission, Tenant};
use crate::policy::admission::Overload;
use crate::policy::durability::{Durability, StoreActivity};
use crate::policy::scheduling::{Lane, QueueLength};
use crate::protocol::record::Checkpoint;
use crate::protocol::status::{NodeStatus, StoreStatus};
use crate::protocol::stream_options::StreamOptions;
use crate::protocol::warning::Warning;
use crate::runtime::clock::Clock;
use crate::runtime::config::NodeConfig;
use crate::runtime::entropy::Entropy;
use crate::runtime::environment::Environment;
use crate::runtime::event::Event;
use crate::runtime::keyring::Keyring;
use crate::runtime::links::Links;
use crate::runtime::moment::Moment;
use crate::runtime::recorder::Recorder;
use crate::runtime::recording::Recording;
use crate::runtime::stopwatch::WorkCost;
use crate::runtime::storage::{AcquireOutcome, Storage, StorageError};
use crate::session::actor::{Session, SessionLinks, StoreLink};
use crate::session::inline_dispatcher::InlineDispatcher;
use crate::session::messages::{DeleteStored, OpenError, SessionHandle, SessionSeed};
use crate::session::prepared::PreparedSession;
use crate::session::restore::{self, RestoredSession};
use crate::session::session_index::SessionIndex;
use crate::stream::frame_channel::{ClientSocket, FrameReceiver, FrameSender, frame_channel};
use crate::swarm::consensus_coordinator::{ConsensusCoordinator, CoordinatorContext};
use crate::swarm::message::Subscription;
pub use crate::swarm::node_error::NodeError;

/// Where actors run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    /// Sessions and workers on threads of their own.
    Threads,
    /// Everything on the thread that starts the node, as virtual time needs it.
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

/// Where one actor runs.
#[derive(Debug, Clone)]
enum Executor {
    Thread(ArbiterHandle),
    /// Among the tasks of whoever starts it.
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

/// A session to be opened.
pub struct NewSession {
    pub solver: Box<Solver>,
    pub stream: StreamOptions,
    pub warnings: Vec<Warning>,
    /// Over what the caller listens from the first frame, if it does.
    pub subscriber: Option<ClientSocket>,
}

/// A session that was opened.
#[derive(Debug)]
pub struct OpenedSession {
    pub session: SessionId,
    pub frames: Option<FrameReceiver>,
}

/// Between two looks at something that is waited for: the lease of a node that has run out, or the last records.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long somebody waits until a session may be taken up from a node that is gone: longer than any lease.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(12);

/// A running node, as one caller may use it; cheap to clone. Whoever starts it may do everything.
#[derive(Debug, Clone)]
pub struct Node {
    inner: Arc<NodeInner>,
    caller: Arc<Caller>,
    /// How often the request was relayed for which the node is used.
    hops: u8,
    /// The version that the session of the request must contain.
    at_least: Option<SystemVersion>,
    /// What it has done, where that is counted.
    totals: Option<Arc<Totals>>,
}

#[derive(Debug)]
struct NodeInner {
    directory: Addr<SessionDirectory>,
    index: SessionIndex,
    feeds: Arc<FeedHub>,
    verifier: Addr<Verifier>,
    store: Option<StoreHandle>,
    /// Where other nodes share the store.
    relay: Option<Arc<Relay>>,
    environment: Environment,
    max_session_duration: Duration,
    /// Places for streams that are followed.
    stream_permits: Arc<Semaphore>,
    max_streams: usize,
    /// The one place for making a picture.
    picture_permit: Semaphore,
    agents: Agents,
}

/// Where a node keeps its sessions.
#[derive(Debug, Clone)]
struct StoreHandle {
    address: Addr<SessionStore>,
    durability: Durability,
    store_activity: StoreActivity,
    health: Arc<StoreHealth>,
    restored: Arc<AtomicUsize>,
    unreadable: Arc<AtomicUsize>,
    /// Other nodes keep their sessions there, too.
    is_shared: bool,
    warnings: Arc<Vec<String>>,
}

impl StoreHandle {
    /// Whether whatever is answered is on the disk before.
    fn is_sync(&self) -> bool {
        self.durability == Durability::Sync
    }

    /// Whether a session counts as deleted when the store says so: one that others may have, or that a restart would
    /// bring back.
    fn flushes_deletes(&self) -> bool {
        self.is_sync() || self.is_shared
    }
}

/// What came of the sessions that were kept.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestoreSummary {
    pub restored: usize,
    /// There was no room for these, or the store did not answer; they go on when they are wanted.
    pub evicted: usize,
    /// Their longest duration was over.
    pub expired: usize,
    /// What is kept of these is left as it is.
    pub failed: Vec<(SessionId, String)>,
    /// These go on without what was written of them last, which is not whole.
    pub truncated: Vec<SessionId>,
}

impl Node {
    /// Starts the actors of a node, with a storage if its live sessions are to outlast it. To be called
    /// inside a running actix system.
    pub fn start(
        config: &NodeConfig,
        environment: Environment,
        placement: Placement,
        storage: Option<Box<dyn Storage>>,
    ) -> Self {
        let executors: Vec<Executor> =
            (0..config.session_threads.max(1)).map(|_| placement.executor()).collect();
        // Beside few sessions' threads it needs none of its own: those that live there wake nobody to ask it.
        let thread = match executors.as_slice() {
            [first] | [first, _] => first.clone(),
            _ => placement.executor(),
        };
        let queue = WorkQueue::default();
        let short = (0..config.workers).map(|_| (Lane::Short, queue.length(Lane::Short)));
        let heavy = (0..config.heavy_workers).map(|_| (Lane::Heavy, queue.length(Lane::Heavy)));
        let workers: Vec<(Lane, QueueLength)> = short.chain(heavy).collect();
        let queue = thread.start(|_| queue);
        let mut worker_ids = (0..).map(WorkerId);
        for (lane, worker_id) in workers.into_iter().zip(&mut worker_ids) {
            let ready = queue.clone().recipient();
            let worker = SolverWorker::new(worker_id, lane, environment.clone(), Some(ready));
            placement.executor().start(|_| worker);
        }
        let threads = executors.into_iter().zip(worker_ids).map(|(executor, worker_id)| {
            let waiting = QueueLength::default();
            let lane = (Lane::Inline, waiting.clone());
            let worker = SolverWorker::new(worker_id, lane, environment.clone(), None);
            let worker = executor.start(|_| worker).recipient();
            let queue = queue.clone().recipient();
            let inline = InlineDispatcher::new(worker, waiting, config.workers, queue);
            let detector = executor.start(|_| DriftDetector::default());
            SessionThread { executor, inline, detector }
        });
        let threads: Vec<SessionThread> = threads.collect();
        let verifier = Verifier::new(&environment);
        let verifier = thread.start(|_| verifier);
        let (config, session_verifier) = (config.clone(), verifier.clone());
        let (node_environment, max_session_duration) =
            (environment.clone(), config.max_session_duration);
        let max_streams = config.max_streams;
        let index = SessionIndex::default();
        let directory_index = index.clone();
        let feeds = Arc::new(FeedHub::new(
            node_environment.clone(),
            storage.as_deref(),
            max_session_duration,
        ));
        let (mut store, lease) = (None, storage.as_ref().and_then(|storage| storage.lease()));
        let mut relay = None;
        let directory = SessionDirectory::create(|ctx| {
            let directory = actix::AsyncContext::address(ctx);
            store = storage.map(|storage| {
                let (is_shared, warnings) = (storage.lease().is_some(), storage.warnings());
                let (durability, taken_over) = (config.durability, directory.clone().recipient());
                let (store_activity, environment) = (StoreActivity::default(), environment.clone());
                let (store, health) = SessionStore::new(
                    storage,
                    durability,
                    environment,
                    taken_over,
                    store_activity.clone(),
                );
                let address = placement.executor().start(|_| store);
                let (restored, unreadable) = Default::default();
                let warnings = Arc::new(warnings);
                StoreHandle {
                    address,
                    durability,
                    store_activity,
                    health,
                    restored,
                    unreadable,
                    is_shared,
                    warnings,
                }
            });
            relay = store.clone().zip(lease).and_then(|(store, lease)| {
                Relay::start(&config, &node_environment, placement, store, lease)
            });
            let coordinators = relay
                .as_ref()
                .and_then(Relay::coordinator_context)
                .map(|it| (placement.executor(), it));
            let session_store = store.clone();
            let shared = store.as_ref().filter(|store| store.is_shared);
            let release_all = shared.map(|store| store.address.clone().recipient());
            let delete_stored = store.as_ref().map(|store| store.address.clone().recipient());
            let dependencies = SessionDependencies {
                threads,
                feeds: Arc::clone(&feeds),
                queue,
                directory,
                verifier: session_verifier,
                store: session_store,
                coordinators,
            };
            let start_session = session_factory(config.clone(), environment.clone(), dependencies);
            let start_session = Box::new(start_session);
            SessionDirectory::new(
                environment,
                &config,
                start_session,
                delete_stored,
                release_all,
                directory_index,
            )
        });

        let inner = NodeInner {
            relay,
            directory,
            index,
            feeds,
            verifier,
            store,
            environment: node_environment,
            max_session_duration,
            stream_permits: Arc::new(Semaphore::new(max_streams.min(Semaphore::MAX_PERMITS))),
            max_streams,
            picture_permit: Semaphore::new(1),
            agents: Agents::new(config.agents.clone()),
        };
        let node = Self {
            inner: Arc::new(inner),
            caller: Caller::anonymous(),
            hops: 0,
            at_least: None,
            totals: None,
        };
        node.supervise_failover(lease);
        node.watch_lease(lease);
        node
    }

    /// Has the sessions of nodes that are gone taken up, where others share the store.
    fn supervise_failover(&self, lease: Option<Duration>) {
        let (Some(store), Some(interval)) = (&self.inner.store, lease) else { return };
        let node = self.clone();
        let take_over = move |session| {
            let node = node.clone();
            let lookup = async move { drop(node.find(Permission::Admin, session).await) };
            Box::pin(lookup) as LocalBoxFuture<'static, ()>
        };
        let supervisor = FailoverSupervisor {
            clock: self.inner.environment.clock.clone(),
            interval,
            status: self.inner.directory.clone().recipient(),
            orphans: store.address.clone().recipient(),
            take_over: Box::new(take_over),
        };
        supervisor.start();
    }

    /// Starts a node on the real clock, with chance from the operating system and a recorder that
    /// counts and logs. To be called inside a running actix system.
    pub fn launch(config: &NodeConfig, node: NodeId) -> Self {
        Self::launch_with(config, node, None, None, None, None)
    }

    /// The same, with a storage if its live sessions are to outlast it, links if other nodes share that, keys if
    /// some of them are validators, and a recording if what it does is to be written down.
    pub fn launch_with(
        config: &NodeConfig,
        node: NodeId,
        storage: Option<Box<dyn Storage>>,
        links: Option<Arc<dyn Links>>,
        keys: Option<Arc<Keyring>>,
        recording: Option<Recording>,
    ) -> Self {
        let clock = Clock::system();
        let (sink, records, totals) = recorder();
        records.start(clock.clone(), recording);
        let environment = Environment {
            node,
            entropy: Entropy::system(node),
            recorder: Recorder::new(node, clock.clone(), sink),
            clock,
            work_cost: WorkCost::Measured,
            links,
            keys,
            fault_injector: None,
        };
        let started = Self::start(config, environment, Placement::Threads, storage);
        Self { totals: Some(totals), ..started }
    }

    /// The same node as somebody else may use it: sessions of other tenants are not there.
    #[must_use]
    pub fn for_caller(&self, caller: Arc<Caller>) -> Self {
        Self { caller, ..self.clone() }
    }

    /// To be asked before work is done for a request that its sender may not make.
    ///
    /// # Errors
    /// [`NodeError::Forbidden`].
    pub fn require(&self, permission: Permission) -> Result<(), NodeError> {
        match self.caller.has_permission(permission) {
            true => Ok(()),
            false => Err(NodeError::Forbidden(permission)),
        }
    }

    /// Starts a session; the caller holds the first listener if it asked to listen.
    ///
    /// # Errors
    /// [`NodeError::Rejected`] when the node drains, or no node has room; [`NodeError::Feed`].
    pub async fn open(&self, request: NewSession) -> Result<OpenedSession, NodeError> {
        let include_solution = request.stream.include_solution;
        let OpenedSession { session, frames } = self.admit(request).await?;
        let subscription = Subscription { session, include_solution, from: None };
        Ok(OpenedSession {
            session,
            frames: frames.map(|frames| self.with_resumption(frames, subscription)),
        })
    }

    async fn admit(&self, request: NewSession) -> Result<OpenedSession, NodeError> {
        self.require(Permission::Solve)?;
        let NewSession { solver, mut stream, warnings, subscriber } = request;
        let channel = subscriber.map(|socket| self.subscriber_channel(&socket)).transpose()?;
        let (subscriber, frames) = channel.unzip();
        self.init_cursors(&mut stream.feeds).await?;
        let (solver, checkpoint) = match self.inner.store.is_some() && stream.live {
            true => {
                // A copy of all of it, beside whatever else this thread serves.
                let mut solver = solver;
                let copied = self.inner.environment.spawn_blocking(move || {
                    let checkpoint = Box::new(Checkpoint::from_solver(&mut solver));
                    (solver, checkpoint)
                });
                let (solver, checkpoint) = copied.await.map_err(|_| NodeError::Stopped)?;
                (solver, Some(checkpoint))
            }
            false => (solver, None),
        };
        let restored = None;
        let tenant = self.caller.tenant.clone();
        let open =
            OpenSession { tenant, solver, stream, warnings, subscriber, restored, checkpoint };
        let is_durable = open.checkpoint.is_some();
        let session = match self.inner.directory.send(open).await? {
            Ok(session) => session,
            Err(error) => {
                return Ok(OpenedSession {
                    session: Box::pin(self.open_on_peer(error)).await?,
                    frames,
                });
            }
        };
        if let Some(store) = self.inner.store.as_ref().filter(|store| is_durable && store.is_sync())
        {
            // It has sent its opening state when it answers. What becomes of it then is for others to say.
            let _ = self.status_local(session).await;
            let _ = store.address.send(FlushStore(session)).await;
        }
        Ok(OpenedSession { session, frames })
    }

    /// Goes on with the sessions that were kept, one after the other. One that cannot be gone on with is
    /// reported, and what is kept of it stays as it is.
    ///
    /// # Errors
    /// [`NodeError::Store`] when it cannot be read at all.
    pub async fn restore(&self) -> Result<RestoreSummary, NodeError> {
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
                    RestoreError::Rejected(_)
                    | RestoreError::NoCapacity(_)
                    | RestoreError::Store(_),
                ) => {
                    // Its own times are looked at when it is fetched.
                    let expires_after = self.inner.max_session_duration;
                    self.inner.directory.send(RegisterEvicted { session, expires_after }).await?;
                    summary.evicted += 1;
                }
                // It has vanished, or another node was quicker.
                Err(RestoreError::Missing | RestoreError::OwnedElsewhere(_)) => {}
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
        self.inner.environment.recorder.record(event);
        store.unreadable.fetch_add(1, Ordering::Relaxed);
        store.address.do_send(ReleaseSession(session));
    }

    /// Opens a session again with what is kept of it; tells whether what was written last was not whole.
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
                    let error = "nobody can take the session up: the store takes no leases";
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
            .map_err(|error| unreadable(format!("its restoration panicked: {error}")))?
            .map_err(unreadable)?;
        if ready.restored.age >= self.inner.max_session_duration {
            return Err(RestoreError::Expired);
        }
        let RestoredSession { prepared, restored, checkpoint } = ready;
        let PreparedSession { solver, stream, warnings } = prepared;
        let (tenant, needed_bytes) = (restored.tenant.clone(), solver.memory_bytes());
        let open = OpenSession {
            tenant: tenant.clone(),
            solver,
            stream,
            warnings,
            subscriber: None,
            restored: Some(restored),
            checkpoint: Some(checkpoint),
        };
        let opened = self.inner.directory.send(open).await.map_err(unreadable)?;
        match opened.map_err(|failure| failure.error) {
            Ok(_) => {}
            Err(OpenError::Overloaded(overload)) => {
                return Err(self
                    .hand_off(session, CapacityShortfall { tenant, needed_bytes, overload })
                    .await);
            }
            Err(error @ OpenError::Draining) => return Err(RestoreError::Rejected(error)),
        }
        store.restored.fetch_add(1, Ordering::Relaxed);
        Ok(is_truncated)
    }

    /// Has a session that is in the store alone come back, whether or not who wanted it still waits.
    fn spawn_restore(&self, session: SessionId, shortfall: Option<CapacityShortfall>) {
        let node = self.clone();
        actix_rt::spawn(async move {
            let has_capacity = async |bytes| {
                node.inner
                    .directory
                    .send(GetCapacity)
                    .await
                    .is_ok_and(|capacity| capacity.fits(bytes))
            };
            let result = match (&node.inner.store, shortfall) {
                // To read it again would cost as much as before, and a life.
                (_, Some(it)) if !has_capacity(it.needed_bytes).await => {
                    Err(node.hand_off(session, it).await)
                }
                (Some(store), _) => node.restore_session(store, session).await.map(drop),
                (None, _) => Err(RestoreError::Unreadable("there is no store".to_owned())),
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

    /// A channel to a listener, if there is a place for one more. A listener has its place at its own node, so that its
    /// stream can go on at any owner.
    fn subscriber_channel(
        &self,
        socket: &ClientSocket,
    ) -> Result<(FrameSender, FrameReceiver), NodeError> {
        let (sender, receiver) = frame_channel(socket);
        if socket.is_remote() {
            return Ok((sender, receiver));
        }
        let permit = Arc::clone(&self.inner.stream_permits).try_acquire_owned().map_err(|_| {
            NodeError::Rejected(Overload::Streams { limit: self.inner.max_streams }.into())
        })?;
        Ok((sender, receiver.with_permit(permit)))
    }

    /// What the node holds.
    ///
    /// # Errors
    /// [`NodeError::Stopped`].
    pub async fn health(&self) -> Result<NodeStatus, NodeError> {
        self.require(Permission::Metrics)?;
        let status = self.inner.directory.send(GetNodeStatus).await?;
        let store = self.inner.store.as_ref().map(|store| StoreStatus {
            durability: store.durability.as_str(),
            failing: store.health.is_failing() || self.outdated_ms().is_some(),
            unreadable_sessions: store.unreadable.load(Ordering::Relaxed),
            restored_sessions: store.restored.load(Ordering::Relaxed),
            warnings: self.store_warnings(),
        });
        Ok(NodeStatus { totals: self.totals.as_deref().map(Totals::snapshot), store, ..status })
    }

    /// Takes no more sessions and ends those that run; resolves when every stream has got its end
    /// frame or the drain limit has passed, and what is to be kept is kept. Tells of how many sessions something could
    /// not be.
    pub async fn drain(&self) -> usize {
        let relay = self.inner.relay.as_deref();
        // A renewal shows what the store has just lost, while the sessions can still write it again.
        OptionFuture::from(relay.map(Relay::refresh_peers)).await;
        // The relay comes first, so that no other node is told that a session has ended.
        let sessions = async { self.inner.directory.send(Drain).await };
        // A node that has stopped has nothing left to drain.
        let _ = join(OptionFuture::from(relay.map(Relay::drain)), sessions).await;
        let not_durable = match &self.inner.store {
            Some(store) => store.address.send(CloseStore).await.unwrap_or(0),
            None => 0,
        };
        OptionFuture::from(relay.map(Relay::close_links)).await;
        // What nobody has written down by the end of the process is lost.
        while !self.inner.environment.recorder.is_drained() {
            self.inner.environment.clock.sleep(POLL_INTERVAL).await;
        }
        not_durable
    }

    /// The nodes that keep their sessions in the same store, as this one has seen them last; none where it is alone.
    pub fn membership(&self) -> Option<Membership> {
        self.inner.store.as_ref()?.health.membership()
    }

    /// Returns the milliseconds since the lease expired, while another node may have taken over this node's sessions.
    pub fn outdated_ms(&self) -> Option<u32> {
        let now = self.inner.environment.clock.now().since(Moment::default());
        let outdated = self.inner.store.as_ref()?.health.outdated_for(now)?;
        Some(u32::try_from(outdated.as_millis()).unwrap_or(u32::MAX))
    }

    /// What may cost sessions, as the store and the swarm are set up.
    pub fn store_warnings(&self) -> Vec<String> {
        let mut warnings =
            self.inner.store.as_ref().map_or(vec![], |store| store.warnings.to_vec());
        if let Some(Membership { own, others, .. }) = self.membership()
            && own.address.socket.ip().is_loopback()
            && let Some(other) =
                others.iter().find(|other| !other.address.socket.ip().is_loopback())
        {
            warnings.push(format!(
                "the server at {} cannot reach this one, which says that it is at {}: name an address that \
                 others reach with --advertise",
                other.address.socket, own.address.socket
            ));
        }
        warnings
    }

    /// Whether a session of this tenant is there for the caller.
    fn check_visible(&self, session: SessionId, tenant: &Tenant) -> Result<(), NodeError> {
        match self.caller.can_access(session, tenant) {
            true => Ok(()),
            false => Err(NodeError::UnknownSession(session)),
        }
    }

    /// How to reach a session for something that needs this right; it comes back from the store for it.
    async fn find(
        &self,
        permission: Permission,
        session: SessionId,
    ) -> Result<Arc<SessionHandle>, NodeError> {
        self.require(permission)?;
        let handle = match self.inner.index.get(session) {
            Some(handle) => handle,
            None => {
                // One that is not there for the caller is not fetched for him, as far as it is known whose it is.
                let evicted = self.inner.directory.send(GetEvictedStatus(session)).await?;
                evicted.map_or(Ok(()), |status| self.check_visible(session, &status.tenant))?;
                self.find_or_restore(session).await?
            }
        };
        self.check_visible(session, &handle.tenant)?;
        Ok(handle)
    }

    /// A session that is on its way to the store or back, or in the store alone.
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
                        // Nobody tells where it is when it has come back: it is found there.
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

/// Where sessions live, and whom they ask at every state: on the same thread, so that none is woken for it.
struct SessionThread {
    executor: Executor,
    inline: InlineDispatcher,
    detector: Addr<DriftDetector>,
}

/// Whom a session has to do with, and where it may run.
struct SessionDependencies {
    threads: Vec<SessionThread>,
    feeds: Arc<FeedHub>,
    queue: Addr<WorkQueue>,
    directory: Addr<SessionDirectory>,
    verifier: Addr<Verifier>,
    store: Option<StoreHandle>,
    /// Where the node has a list of validators.
    coordinators: Option<(Executor, CoordinatorContext)>,
}

fn session_factory(
    config: NodeConfig,
    environment: Environment,
    dependencies: SessionDependencies,
) -> impl Fn(SessionSeed) -> SessionHandle + Send {
    let SessionDependencies { threads, feeds, queue, directory, verifier, store, coordinators } =
        dependencies;
    let opened = std::cell::Cell::new(0usize);
    move |mut seed| {
        let order = seed.solver.order();
        seed.stream.max_x_partial_entries = seed.stream.max_x_partial_entries.for_order(order);
        let (tenant, epochs) = (seed.tenant.clone(), seed.epochs());
        let SessionThread { executor, inline, detector } = &threads[opened.get() % threads.len()];
        opened.set(opened.get().wrapping_add(1));
        let is_persisted = seed.checkpoint.is_some();
        let (session, has_departed) = (seed.session, Arc::<AtomicBool>::default());
        let mut links = SessionLinks {
            coordinator: None,
            has_departed: Arc::clone(&has_departed),
            inline: inline.clone(),
            queue: queue.clone().recipient(),
            setups: queue.clone().recipient(),
            ended: directory.clone().recipient(),
            memory_changed: directory.clone().recipient(),
            idle_changed: directory.clone().recipient(),
            verify: verifier.clone().recipient(),
            observe: detector.clone().recipient(),
            store: store.as_ref().map(|store| StoreLink {
                persist: store.address.clone().recipient(),
                delete: store.address.clone().recipient(),
                durability: store.durability,
                store_activity: store.store_activity.clone(),
            }),
        };
        let (environment, config) = (environment.clone(), config.clone());
        let (follower, progress) = Follower::new(&seed, &feeds).unzip();
        let coordinators = coordinators.clone().filter(|_| seed.stream.swarm_enabled);
        let address = executor.start(move |ctx: &mut Context<Session>| {
            links.coordinator = coordinators.map(|(executor, dependencies)| {
                let session_address = actix::AsyncContext::address(ctx).recipient();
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
            matrix: address.clone().recipient(),
            certificate: address.clone().recipient(),
            residuals: detector.clone().recipient(),
            clear_residuals: detector.clone().recipient(),
            unknowns: order,
            feeds: progress,
            evict: address.clone().recipient(),
            stop: address.recipient(),
            has_departed,
        }
    }
}
