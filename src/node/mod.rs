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
mod questions;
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
pub use crate::node::feeds::Published;
use crate::node::feeds::follower::Follower;
use crate::node::feeds::hub::FeedHub;
use crate::node::messages::{
    CloseStore, Drain, FetchFailed, FindSession, Found, GetNodeStatus, GetParkedStatus, GetRoom,
    LeaveParked, ListKept, NoRoom, NotFetched, OpenSession, Release, SettleStore, TakeUp,
};
use crate::node::recorder::{Totals, recorder};
pub use crate::node::relay::Listing;
use crate::node::relay::Relay;
use crate::node::session_directory::SessionDirectory;
pub use crate::node::session_store::Swarm;
use weir_solver::Solver;

use crate::node::session_store::{SessionStore, StoreHealth};
use crate::node::solver_worker::SolverWorker;
use crate::node::verifier::Verifier;
use crate::node::work_queue::WorkQueue;
use crate::policy::access::{Caller, Right, Tenant};
use crate::policy::admission::Overload;
use crate::policy::durability::{AtWork, Durability};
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
use crate::runtime::keys::Keys;
use crate::runtime::links::Links;
use crate::runtime::moment::Moment;
use crate::runtime::recorder::Recorder;
use crate::runtime::recording::Recording;
use crate::runtime::stopwatch::WorkCost;
use crate::runtime::storage::{Storage, StorageFault, TakenUp};
use crate::session::actor::{Session, SessionLinks, StoreLink};
use crate::session::inline_runs::InlineRuns;
use crate::session::messages::{ForgetKept, OpenRefused, SessionHandle, SessionSeed};
use crate::session::opening::PreparedSession;
use crate::session::restoring::{self, Ready};
use crate::session::session_index::SessionIndex;
use crate::stream::frame_channel::{ClientSocket, FrameReceiver, FrameSender, frame_channel};
use crate::swarm::consensus_coordinator::{ConsensusCoordinator, Surroundings};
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
    fn place(self) -> Place {
        match self {
            Self::Threads => Place::Thread(Arbiter::new().handle()),
            Self::OneThread => Place::Here,
        }
    }
}

/// Where one actor runs.
#[derive(Debug, Clone)]
enum Place {
    Thread(ArbiterHandle),
    /// Among the tasks of whoever starts it.
    Here,
}

impl Place {
    fn start<A: Actor<Context = Context<A>>>(
        &self,
        make: impl FnOnce(&mut Context<A>) -> A + Send + 'static,
    ) -> Addr<A> {
        match self {
            Self::Thread(thread) => A::start_in_arbiter(thread, make),
            Self::Here => A::create(make),
        }
    }
}

/// A session to be opened.
pub struct NewSession {
    pub solver: Box<Solver>,
    pub stream: StreamOptions,
    pub warnings: Vec<Warning>,
    /// Over what the caller listens from the first frame, if it does.
    pub listener: Option<ClientSocket>,
}

/// A session that was opened.
#[derive(Debug)]
pub struct Opened {
    pub session: SessionId,
    pub frames: Option<FrameReceiver>,
}

/// Between two looks at something that is waited for: the lease of a node that has run out, or the last records.
const BETWEEN_LOOKS: Duration = Duration::from_millis(20);

/// How long somebody waits until a session may be taken up from a node that is gone: longer than any lease.
const TAKEOVER_PATIENCE: Duration = Duration::from_secs(12);

/// A running node, as one caller may use it; cheap to clone. Whoever starts it may do everything.
#[derive(Debug, Clone)]
pub struct Node {
    parts: Arc<Parts>,
    caller: Arc<Caller>,
    /// How often the request was relayed for which the node is used.
    hops: u8,
    /// The version that the session of the request must contain.
    at_least: Option<SystemVersion>,
    /// What it has done, where that is counted.
    totals: Option<Arc<Totals>>,
}

#[derive(Debug)]
struct Parts {
    directory: Addr<SessionDirectory>,
    index: SessionIndex,
    feeds: Arc<FeedHub>,
    verifier: Addr<Verifier>,
    store: Option<Store>,
    /// Where other nodes share the store.
    relay: Option<Arc<Relay>>,
    environment: Environment,
    duration_max: Duration,
    /// Places for streams that are followed.
    streams: Arc<Semaphore>,
    streams_max: usize,
    /// The one place for making a picture.
    pictures: Semaphore,
    agents: Agents,
}

/// Where a node keeps its sessions.
#[derive(Debug, Clone)]
struct Store {
    address: Addr<SessionStore>,
    durability: Durability,
    at_work: AtWork,
    health: Arc<StoreHealth>,
    restored: Arc<AtomicUsize>,
    unreadable: Arc<AtomicUsize>,
    /// Other nodes keep their sessions there, too.
    is_shared: bool,
    warnings: Arc<Vec<String>>,
}

impl Store {
    /// Whether whatever is answered is on the disk before.
    fn is_sync(&self) -> bool {
        self.durability == Durability::Sync
    }

    /// Whether a session counts as deleted when the store says so: one that others may have, or that a restart would
    /// bring back.
    fn settles(&self) -> bool {
        self.is_sync() || self.is_shared
    }
}

/// What came of the sessions that were kept.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Restoration {
    pub restored: usize,
    /// There was no room for these, or the store did not answer; they go on when they are wanted.
    pub parked: usize,
    /// Their longest duration was over.
    pub expired: usize,
    /// What is kept of these is left as it is.
    pub failed: Vec<(SessionId, String)>,
    /// These go on without what was written of them last, which is not whole.
    pub cut_short: Vec<SessionId>,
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
        let places: Vec<Place> =
            (0..config.session_threads.max(1)).map(|_| placement.place()).collect();
        // Beside few sessions' threads it needs none of its own: those that live there wake nobody to ask it.
        let thread = match places.as_slice() {
            [first] | [first, _] => first.clone(),
            _ => placement.place(),
        };
        let queue = WorkQueue::default();
        let short = (0..config.workers).map(|_| (Lane::Short, queue.length(Lane::Short)));
        let heavy = (0..config.heavy_workers).map(|_| (Lane::Heavy, queue.length(Lane::Heavy)));
        let workers: Vec<(Lane, QueueLength)> = short.chain(heavy).collect();
        let queue = thread.start(|_| queue);
        let mut numbers = (0..).map(WorkerId);
        for (lane, number) in workers.into_iter().zip(&mut numbers) {
            let ready = queue.clone().recipient();
            let worker = SolverWorker::new(number, lane, environment.clone(), Some(ready));
            placement.place().start(|_| worker);
        }
        let threads = places.into_iter().zip(numbers).map(|(place, number)| {
            let waiting = QueueLength::default();
            let lane = (Lane::Inline, waiting.clone());
            let worker = SolverWorker::new(number, lane, environment.clone(), None);
            let worker = place.start(|_| worker).recipient();
            let queue = queue.clone().recipient();
            let inline = InlineRuns::new(worker, waiting, config.workers, queue);
            let detector = place.start(|_| DriftDetector::default());
            SessionThread { place, inline, detector }
        });
        let threads: Vec<SessionThread> = threads.collect();
        let verifier = Verifier::new(&environment);
        let verifier = thread.start(|_| verifier);
        let (config, checks) = (config.clone(), verifier.clone());
        let (own, duration_max) = (environment.clone(), config.session_duration_max);
        let streams_max = config.streams_max;
        let index = SessionIndex::default();
        let listed = index.clone();
        let feeds = Arc::new(FeedHub::new(own.clone(), storage.as_deref(), duration_max));
        let (mut store, lease) = (None, storage.as_ref().and_then(|storage| storage.lease()));
        let mut relay = None;
        let directory = SessionDirectory::create(|ctx| {
            let directory = actix::AsyncContext::address(ctx);
            store = storage.map(|storage| {
                let (is_shared, warnings) = (storage.lease().is_some(), storage.warnings());
                let (durability, replaced) = (config.durability, directory.clone().recipient());
                let (at_work, environment) = (AtWork::default(), environment.clone());
                let (store, health) =
                    SessionStore::new(storage, durability, environment, replaced, at_work.clone());
                let address = placement.place().start(|_| store);
                let (restored, unreadable) = Default::default();
                let warnings = Arc::new(warnings);
                Store {
                    address,
                    durability,
                    at_work,
                    health,
                    restored,
                    unreadable,
                    is_shared,
                    warnings,
                }
            });
            relay = store
                .clone()
                .zip(lease)
                .and_then(|(store, lease)| Relay::start(&config, &own, placement, store, lease));
            let coordinators =
                relay.as_ref().and_then(Relay::for_coordinators).map(|it| (placement.place(), it));
            let keeping = store.clone();
            let shared = store.as_ref().filter(|store| store.is_shared);
            let let_go = shared.map(|store| store.address.clone().recipient());
            let forget_kept = store.as_ref().map(|store| store.address.clone().recipient());
            let around = Around {
                threads,
                feeds: Arc::clone(&feeds),
                queue,
                directory,
                verifier: checks,
                store: keeping,
                coordinators,
            };
            let start_session = session_factory(config.clone(), environment.clone(), around);
            let start_session = Box::new(start_session);
            SessionDirectory::new(environment, &config, start_session, forget_kept, let_go, listed)
        });

        let parts = Parts {
            relay,
            directory,
            index,
            feeds,
            verifier,
            store,
            environment: own,
            duration_max,
            streams: Arc::new(Semaphore::new(streams_max.min(Semaphore::MAX_PERMITS))),
            streams_max,
            pictures: Semaphore::new(1),
            agents: Agents::new(config.agents.clone()),
        };
        let node = Self {
            parts: Arc::new(parts),
            caller: Caller::anybody(),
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
        let (Some(store), Some(interval)) = (&self.parts.store, lease) else { return };
        let node = self.clone();
        let adopt = move |session| {
            let node = node.clone();
            let found = async move { drop(node.find(Right::Admin, session).await) };
            Box::pin(found) as LocalBoxFuture<'static, ()>
        };
        let supervisor = FailoverSupervisor {
            clock: self.parts.environment.clock.clone(),
            interval,
            status: self.parts.directory.clone().recipient(),
            orphans: store.address.clone().recipient(),
            adopt: Box::new(adopt),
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
        keys: Option<Arc<Keys>>,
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
            mishaps: None,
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
    pub fn require(&self, right: Right) -> Result<(), NodeError> {
        match self.caller.may(right) {
            true => Ok(()),
            false => Err(NodeError::Forbidden(right)),
        }
    }

    /// Starts a session; the caller holds the first listener if it asked to listen.
    ///
    /// # Errors
    /// [`NodeError::Refused`] when the node drains, or no node has room; [`NodeError::Feed`].
    pub async fn open(&self, new: NewSession) -> Result<Opened, NodeError> {
        let include_solution = new.stream.include_solution;
        let Opened { session, frames } = self.admit(new).await?;
        let subscription = Subscription { session, include_solution, from: None };
        Ok(Opened {
            session,
            frames: frames.map(|frames| self.with_resumption(frames, subscription)),
        })
    }

    async fn admit(&self, new: NewSession) -> Result<Opened, NodeError> {
        self.require(Right::Solve)?;
        let NewSession { solver, mut stream, warnings, listener } = new;
        let channel = listener.map(|socket| self.channel(&socket)).transpose()?;
        let (listener, frames) = channel.unzip();
        self.place_cursors(&mut stream.feeds).await?;
        let (solver, checkpoint) = match self.parts.store.is_some() && stream.live {
            true => {
                // A copy of all of it, beside whatever else this thread serves.
                let mut solver = solver;
                let copied = self.parts.environment.aside(move || {
                    let checkpoint = Box::new(Checkpoint::of(&mut solver));
                    (solver, checkpoint)
                });
                let (solver, checkpoint) = copied.await.map_err(|_| NodeError::Stopped)?;
                (solver, Some(checkpoint))
            }
            false => (solver, None),
        };
        let restored = None;
        let tenant = self.caller.tenant.clone();
        let open = OpenSession { tenant, solver, stream, warnings, listener, restored, checkpoint };
        let is_kept = open.checkpoint.is_some();
        let session = match self.parts.directory.send(open).await? {
            Ok(session) => session,
            Err(refused) => {
                return Ok(Opened {
                    session: Box::pin(self.open_elsewhere(refused)).await?,
                    frames,
                });
            }
        };
        if let Some(store) = self.parts.store.as_ref().filter(|store| is_kept && store.is_sync()) {
            // It has sent its opening state when it answers. What becomes of it then is for others to say.
            let _ = self.status_here(session).await;
            let _ = store.address.send(SettleStore(session)).await;
        }
        Ok(Opened { session, frames })
    }

    /// Goes on with the sessions that were kept, one after the other. One that cannot be gone on with is
    /// reported, and what is kept of it stays as it is.
    ///
    /// # Errors
    /// [`NodeError::Store`] when it cannot be read at all.
    pub async fn restore(&self) -> Result<Restoration, NodeError> {
        let mut restoration = Restoration::default();
        let Some(store) = &self.parts.store else { return Ok(restoration) };
        for session in store.address.send(ListKept).await?? {
            match self.restore_session(store, session).await {
                Ok(is_cut_short) => {
                    restoration.restored += 1;
                    restoration.cut_short.extend(is_cut_short.then_some(session));
                }
                Err(NotFetched::Expired) => {
                    store.address.do_send(ForgetKept(session));
                    restoration.expired += 1;
                }
                Err(NotFetched::Refused(_) | NotFetched::NoRoom(_) | NotFetched::Store(_)) => {
                    // Its own times are looked at when it is fetched.
                    let expires_after = self.parts.duration_max;
                    self.parts.directory.send(LeaveParked { session, expires_after }).await?;
                    restoration.parked += 1;
                }
                // It has vanished, or another node was quicker.
                Err(NotFetched::Missing | NotFetched::Elsewhere(_)) => {}
                Err(NotFetched::Unreadable(fault)) => {
                    self.note_unreadable(store, session, &fault);
                    restoration.failed.push((session, fault));
                }
            }
        }
        Ok(restoration)
    }

    fn note_unreadable(&self, store: &Store, session: SessionId, fault: &str) {
        let event = Event::RestoreFailed { session, fault: fault.to_owned() };
        self.parts.environment.recorder.record(event);
        store.unreadable.fetch_add(1, Ordering::Relaxed);
        store.address.do_send(Release(session));
    }

    /// Opens a session again with what is kept of it; tells whether what was written last was not whole.
    async fn restore_session(&self, store: &Store, session: SessionId) -> Result<bool, NotFetched> {
        fn unreadable(fault: impl std::fmt::Display) -> NotFetched {
            NotFetched::Unreadable(fault.to_string())
        }
        let began = self.parts.environment.clock.now();
        let kept = loop {
            let taken_up = store.address.send(TakeUp(session)).await.map_err(unreadable)?;
            let waited = self.parts.environment.clock.now().since(began);
            match taken_up.map_err(NotFetched::Store)? {
                TakenUp::NotYet if waited > TAKEOVER_PATIENCE => {
                    let fault = "nobody can take the session up: the store takes no leases";
                    return Err(NotFetched::Store(StorageFault::new(fault)));
                }
                TakenUp::Kept(kept) => break kept,
                TakenUp::Missing => return Err(NotFetched::Missing),
                TakenUp::Elsewhere(owner) => return Err(NotFetched::Elsewhere(owner)),
                TakenUp::NotYet => self.parts.environment.clock.sleep(BETWEEN_LOOKS).await,
            }
        };
        let (now, is_cut_short) = (self.parts.environment.clock.wall(), kept.is_cut_short);
        let ready = self.parts.environment.aside(move || restoring::restore(session, &kept, now));
        let ready = ready
            .await
            .map_err(|fault| unreadable(format!("its restoration panicked: {fault}")))?
            .map_err(unreadable)?;
        if ready.restored.age >= self.parts.duration_max {
            return Err(NotFetched::Expired);
        }
        let Ready { prepared, restored, checkpoint } = ready;
        let PreparedSession { solver, stream, warnings } = prepared;
        let (tenant, needed_bytes) = (restored.tenant.clone(), solver.memory_bytes());
        let open = OpenSession {
            tenant: tenant.clone(),
            solver,
            stream,
            warnings,
            listener: None,
            restored: Some(restored),
            checkpoint: Some(checkpoint),
        };
        let opened = self.parts.directory.send(open).await.map_err(unreadable)?;
        match opened.map_err(|not_opened| not_opened.refused) {
            Ok(_) => {}
            Err(OpenRefused::Overloaded(overload)) => {
                return Err(self.hand_on(session, NoRoom { tenant, needed_bytes, overload }).await);
            }
            Err(refused @ OpenRefused::Draining) => return Err(NotFetched::Refused(refused)),
        }
        store.restored.fetch_add(1, Ordering::Relaxed);
        Ok(is_cut_short)
    }

    /// Has a session that is in the store alone come back, whether or not who wanted it still waits.
    fn fetch(&self, session: SessionId, no_room: Option<NoRoom>) {
        let node = self.clone();
        actix_rt::spawn(async move {
            let has_room = async |bytes| {
                node.parts.directory.send(GetRoom).await.is_ok_and(|room| room.takes(bytes))
            };
            let fetched = match (&node.parts.store, no_room) {
                // To read it again would cost as much as before, and a life.
                (_, Some(it)) if !has_room(it.needed_bytes).await => {
                    Err(node.hand_on(session, it).await)
                }
                (Some(store), _) => node.restore_session(store, session).await.map(drop),
                (None, _) => Err(NotFetched::Unreadable("there is no store".to_owned())),
            };
            if let Err(fault) = fetched {
                if let (Some(store), NotFetched::Unreadable(fault)) = (&node.parts.store, &fault) {
                    node.note_unreadable(store, session, fault);
                }
                node.parts.directory.do_send(FetchFailed { session, fault });
            }
        });
    }

    /// A channel to a listener, if there is a place for one more. A listener has its place at its own node, so that its
    /// stream can go on at any owner.
    fn channel(&self, socket: &ClientSocket) -> Result<(FrameSender, FrameReceiver), NodeError> {
        let (sender, receiver) = frame_channel(socket);
        if socket.is_at_another_node() {
            return Ok((sender, receiver));
        }
        let place = Arc::clone(&self.parts.streams).try_acquire_owned().map_err(|_| {
            NodeError::Refused(Overload::Streams { limit: self.parts.streams_max }.into())
        })?;
        Ok((sender, receiver.in_place(place)))
    }

    /// What the node holds.
    ///
    /// # Errors
    /// [`NodeError::Stopped`].
    pub async fn health(&self) -> Result<NodeStatus, NodeError> {
        self.require(Right::Metrics)?;
        let status = self.parts.directory.send(GetNodeStatus).await?;
        let store = self.parts.store.as_ref().map(|store| StoreStatus {
            durability: store.durability.as_str(),
            failing: store.health.is_failing() || self.outdated_ms().is_some(),
            unreadable_sessions: store.unreadable.load(Ordering::Relaxed),
            restored_sessions: store.restored.load(Ordering::Relaxed),
            warnings: self.store_warnings(),
        });
        Ok(NodeStatus { totals: self.totals.as_deref().map(Totals::read), store, ..status })
    }

    /// Takes no more sessions and ends those that run; resolves when every stream has got its end
    /// frame or the drain limit has passed, and what is to be kept is kept. Tells of how many sessions something could
    /// not be.
    pub async fn drain(&self) -> usize {
        let relay = self.parts.relay.as_deref();
        // A renewal shows what the store has just lost, while the sessions can still write it again.
        OptionFuture::from(relay.map(Relay::refresh_peers)).await;
        // The relay comes first, so that no other node is told that a session has ended.
        let sessions = async { self.parts.directory.send(Drain).await };
        // A node that has stopped has nothing left to drain.
        let _ = join(OptionFuture::from(relay.map(Relay::drain)), sessions).await;
        let not_durable = match &self.parts.store {
            Some(store) => store.address.send(CloseStore).await.unwrap_or(0),
            None => 0,
        };
        OptionFuture::from(relay.map(Relay::leave)).await;
        // What nobody has written down by the end of the process is lost.
        while !self.parts.environment.recorder.is_read() {
            self.parts.environment.clock.sleep(BETWEEN_LOOKS).await;
        }
        not_durable
    }

    /// The nodes that keep their sessions in the same store, as this one has seen them last; none where it is alone.
    pub fn swarm(&self) -> Option<Swarm> {
        self.parts.store.as_ref()?.health.swarm()
    }

    /// Returns the milliseconds since the lease expired, while another node may have taken over this node's sessions.
    pub fn outdated_ms(&self) -> Option<u32> {
        let now = self.parts.environment.clock.now().since(Moment::default());
        let outdated = self.parts.store.as_ref()?.health.outdated_for(now)?;
        Some(u32::try_from(outdated.as_millis()).unwrap_or(u32::MAX))
    }

    /// What may cost sessions, as the store and the swarm are set up.
    pub fn store_warnings(&self) -> Vec<String> {
        let mut warnings =
            self.parts.store.as_ref().map_or(vec![], |store| store.warnings.to_vec());
        if let Some(Swarm { own, others, .. }) = self.swarm()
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
    fn look_at(&self, session: SessionId, tenant: &Tenant) -> Result<(), NodeError> {
        match self.caller.sees(session, tenant) {
            true => Ok(()),
            false => Err(NodeError::UnknownSession(session)),
        }
    }

    /// How to reach a session for something that needs this right; it comes back from the store for it.
    async fn find(
        &self,
        right: Right,
        session: SessionId,
    ) -> Result<Arc<SessionHandle>, NodeError> {
        self.require(right)?;
        let handle = match self.parts.index.get(session) {
            Some(handle) => handle,
            None => {
                // One that is not there for the caller is not fetched for him, as far as it is known whose it is.
                let parked = self.parts.directory.send(GetParkedStatus(session)).await?;
                parked.map_or(Ok(()), |status| self.look_at(session, &status.tenant))?;
                self.fetched(session).await?
            }
        };
        self.look_at(session, &handle.tenant)?;
        Ok(handle)
    }

    /// A session that is on its way to the store or back, or in the store alone.
    async fn fetched(&self, session: SessionId) -> Result<Arc<SessionHandle>, NodeError> {
        loop {
            match self.parts.directory.send(FindSession(session)).await? {
                Found::Here(handle) => return Ok(handle),
                Found::Nowhere => return Err(NodeError::UnknownSession(session)),
                Found::Draining => return Err(OpenRefused::Draining.into()),
                Found::OnItsWay { arrival, duty } => {
                    if let Some(duty) = duty {
                        self.fetch(session, duty.fulfil());
                    }
                    match arrival.await {
                        // Nobody tells where it is when it has come back: it is found there.
                        Ok(Ok(())) | Err(_) => {}
                        Ok(Err(NotFetched::Expired | NotFetched::Missing)) => {
                            return Err(NodeError::UnknownSession(session));
                        }
                        Ok(Err(NotFetched::Elsewhere(owner))) => {
                            return Err(NodeError::Elsewhere { session, owner });
                        }
                        Ok(Err(NotFetched::NoRoom(NoRoom { tenant, overload, .. }))) => {
                            self.look_at(session, &tenant)?;
                            return Err(NodeError::Refused(overload.into()));
                        }
                        Ok(Err(NotFetched::Refused(refused))) => return Err(refused.into()),
                        Ok(Err(NotFetched::Store(fault))) => return Err(fault.into()),
                        Ok(Err(NotFetched::Unreadable(fault))) => {
                            return Err(NodeError::NotRestored { session, fault });
                        }
                    }
                }
            }
        }
    }
}

/// Where sessions live, and whom they ask at every state: on the same thread, so that none is woken for it.
struct SessionThread {
    place: Place,
    inline: InlineRuns,
    detector: Addr<DriftDetector>,
}

/// Whom a session has to do with, and where it may run.
struct Around {
    threads: Vec<SessionThread>,
    feeds: Arc<FeedHub>,
    queue: Addr<WorkQueue>,
    directory: Addr<SessionDirectory>,
    verifier: Addr<Verifier>,
    store: Option<Store>,
    /// Where the node has a list of validators.
    coordinators: Option<(Place, Surroundings)>,
}

fn session_factory(
    config: NodeConfig,
    environment: Environment,
    around: Around,
) -> impl Fn(SessionSeed) -> SessionHandle + Send {
    let Around { threads, feeds, queue, directory, verifier, store, coordinators } = around;
    let opened = std::cell::Cell::new(0usize);
    move |mut seed| {
        let order = seed.solver.order();
        seed.stream.max_x_partial_entries = seed.stream.max_x_partial_entries.for_order(order);
        let (tenant, epochs) = (seed.tenant.clone(), seed.epochs());
        let SessionThread { place, inline, detector } = &threads[opened.get() % threads.len()];
        opened.set(opened.get().wrapping_add(1));
        let is_persisted = seed.checkpoint.is_some();
        let (session, has_left) = (seed.session, Arc::<AtomicBool>::default());
        let mut links = SessionLinks {
            coordinator: None,
            has_left: Arc::clone(&has_left),
            inline: inline.clone(),
            queue: queue.clone().recipient(),
            set_ups: queue.clone().recipient(),
            ended: directory.clone().recipient(),
            grew: directory.clone().recipient(),
            rests: directory.clone().recipient(),
            verify: verifier.clone().recipient(),
            observe: detector.clone().recipient(),
            store: store.as_ref().map(|store| StoreLink {
                keep: store.address.clone().recipient(),
                forget: store.address.clone().recipient(),
                durability: store.durability,
                at_work: store.at_work.clone(),
            }),
        };
        let (environment, config) = (environment.clone(), config.clone());
        let (follower, progress) = Follower::of(&seed, &feeds).unzip();
        let coordinators = coordinators.clone().filter(|_| seed.stream.swarm_enabled);
        let address = place.start(move |ctx: &mut Context<Session>| {
            links.coordinator = coordinators.map(|(place, around)| {
                let of = actix::AsyncContext::address(ctx).recipient();
                place.start(move |_| ConsensusCoordinator::new(around, session, of)).recipient()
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
            costs: address.clone().recipient(),
            entries: address.clone().recipient(),
            probes: address.clone().recipient(),
            matrix: address.clone().recipient(),
            certificate: address.clone().recipient(),
            residuals: detector.clone().recipient(),
            forget_residuals: detector.clone().recipient(),
            unknowns: order,
            feeds: progress,
            park: address.clone().recipient(),
            stop: address.recipient(),
            has_left,
        }
    }
}
