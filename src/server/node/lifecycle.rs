//! Starting and draining a node. This is the only module that knows every actor.
//!
//! actix stops an actor when its last address is dropped, possibly before the actor has handled a
//! message sent through that address. Each worker therefore holds its own address, and the
//! directory retains a session's handle until the session has no work in flight.

use std::sync::Arc;
use std::time::Duration;

use actix::dev::channel::channel;
use actix::{Actor, Addr, Context};
use futures_util::future::{LocalBoxFuture, OptionFuture, join};
use tokio::sync::Semaphore;
use weir_policy::access::{Caller, Permission};
use weir_policy::ids::{NodeId, WorkerId};
use weir_policy::request_memory::RequestMemory;
use weir_policy::scheduling::Lane;
use weir_runtime::clock::Clock;
use weir_runtime::config::NodeConfig;
use weir_runtime::entropy::Entropy;
use weir_runtime::environment::{Environment, FaultInjector};
use weir_runtime::keyring::Keyring;
use weir_runtime::links::Links;
use weir_runtime::recorder::Recorder;
use weir_runtime::stopwatch::WorkCost;
use weir_runtime::tasks::{Spawner, TaskHost};
use weir_runtime::traced_message::{Label, Role};
use weir_runtime::watched::Watched;
use weir_session::error::NodeError;
use weir_session::session_index::SessionIndex;
use weir_store::SessionLog;
use weir_telemetry::{Telemetry, TelemetryConfig};

use crate::actors::failover_supervisor::FailoverSupervisor;
use crate::actors::session_directory::{DirectoryStore, SessionDirectory};
use crate::actors::session_store::SessionStore;
use crate::actors::solver_worker::SolverWorker;
use crate::actors::verifier::Verifier;
use crate::actors::work_queue::WorkQueue;
use crate::api::agents::Agents;
use crate::api::creation::CreationLocks;
use crate::api::slots::Slots;
use crate::api::stream_limit::StreamLimit;
use crate::api::watch;
use crate::feeds::hub::FeedHub;
use crate::messages::{CloseStore, Drain};
use crate::name_registry::Names;
use crate::placement::{Executor, Placement};
use crate::relay::Relay;
use crate::session_factory::{SessionFactory, SessionThread};
use crate::store_handle::StoreHandle;
use crate::{Node, NodeInner};

/// The default capacity of an actor's mailbox, which actix does not export.
const MAILBOX_CAPACITY: usize = 16;

/// The optional components of a node that runs in real time.
#[derive(Default)]
pub struct NodeParts {
    pub id: NodeId,
    /// Where live sessions are persisted.
    pub storage: Option<Box<dyn SessionLog>>,
    /// The connector to the nodes that share the storage.
    pub links: Option<Arc<dyn Links>>,
    /// The validators and this node's signing key.
    pub keys: Option<Arc<Keyring>>,
    pub telemetry: TelemetryConfig,
    pub fault_injector: Option<Arc<dyn FaultInjector>>,
}

impl Node {
    /// Starts a node's actors. With a `storage`, live sessions survive a restart. Must be called
    /// inside a running actix system.
    pub fn start(
        config: &NodeConfig,
        environment: Environment,
        placement: Placement,
        mut storage: Option<Box<dyn SessionLog>>,
    ) -> Self {
        let lease = storage.as_mut().and_then(|storage| Some(storage.cluster()?.lease_duration()));
        let node = Self {
            inner: Arc::new(NodeInner::start(config, environment, placement, storage, lease)),
            caller: Caller::anonymous(),
            hops: 0,
            at_least: None,
            sender: None,
            origin: None,
            telemetry: None,
        };
        node.supervise_failover(lease);
        node.watch_lease(lease);
        node.maintain_names();
        node.maintain_holds();
        node.expire_evicted_followers(config.session_idle_timeout);
        node.expire_caches(lease);
        node
    }

    /// Starts the failover supervisor if the store is shared with other nodes.
    fn supervise_failover(&self, lease: Option<Duration>) {
        let (Some(store), Some(lease)) = (&self.inner.store, lease) else { return };
        let node = self.clone();
        let take_over = move |session| {
            let node = node.clone();
            let lookup = async move {
                // The startup may be waiting to acquire the same session, and would open it twice.
                node.restored().await;
                let message =
                    || Some((Role::FailoverSupervisor, Role::Node, Label::new("TakeOver")));
                node.inner.environment.recorder.trace(session, message);

                let found = node.find(Permission::Admin, session).await;
                matches!(found, Ok(_) | Err(NodeError::OwnedElsewhere { .. }))
            };
            Box::pin(lookup) as LocalBoxFuture<'static, bool>
        };

        let supervisor = FailoverSupervisor {
            clock: self.inner.environment.clock.clone(),
            interval: lease / 3,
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
            cpu: None,
            links,
            keys,
            fault_injector,
        };
        let started = Self::start(config, environment, Placement::Threads, storage);
        started.watch_store();
        Self { telemetry: Some(telemetry), ..started }
    }

    /// Shuts down gracefully: stops admitting sessions and ends the running ones. Resolves when
    /// every stream has received its end frame and the final commit has succeeded, or when the drain
    /// timeout has expired.
    ///
    /// Returns the number of sessions with a failed write plus the number of writes still pending,
    /// which is 0 if everything was persisted.
    pub async fn drain(&self) -> usize {
        let relay = self.inner.relay.as_deref();
        let deadline = self.inner.environment.clock.now().after(self.inner.drain_timeout);
        // Drain the relay first, so that other nodes do not see a session as ended.
        let sessions = async { self.inner.directory.send(Drain { deadline }).await };
        // A node that has stopped has nothing left to drain.
        let _ = join(OptionFuture::from(relay.map(Relay::drain)), sessions).await;
        let not_durable = match &self.inner.store {
            Some(store) => store.address.send(CloseStore { deadline }).await.unwrap_or(0),
            None => 0,
        };
        OptionFuture::from(relay.map(Relay::close_links)).await;
        // Events still queued when the process exits would be lost.
        OptionFuture::from(self.telemetry().map(Telemetry::flush)).await;
        not_durable
    }
}

impl NodeInner {
    fn start(
        config: &NodeConfig,
        environment: Environment,
        placement: Placement,
        storage: Option<Box<dyn SessionLog>>,
        lease: Option<Duration>,
    ) -> Self {
        let Threads { event_loops, shared, queue, sessions } =
            Threads::start(config, &environment, placement);
        let verifier = Verifier::new(&environment);
        let verifier = shared.start(|_| verifier);
        let feeds = Arc::new(FeedHub::new(
            environment.clone(),
            storage.as_deref(),
            lease,
            config.max_session_duration,
        ));

        // The store and the sessions need the directory's address before it can be started.
        let (sender, mailbox) = channel(MAILBOX_CAPACITY);
        let directory = Addr::<SessionDirectory>::new(sender);
        let store = storage.map(|storage| {
            StoreHandle::start(storage, config.durability, &environment, placement, &directory)
        });
        let relay = store
            .clone()
            .zip(lease)
            .and_then(|(store, lease)| Relay::start(config, &environment, placement, store, lease));

        let coordinators = relay.as_ref().and_then(Relay::coordinator_context);
        let factory = SessionFactory {
            config: config.clone(),
            environment: environment.clone(),
            threads: sessions,
            feeds: Arc::clone(&feeds),
            queue,
            directory: directory.clone(),
            verifier: verifier.clone(),
            store: store.clone(),
            coordinators: coordinators.map(|context| (placement.executor(), context)),
        };

        let index = SessionIndex::default();
        let shared_names = shared_store(store.as_ref()).map(Addr::recipient);
        let names = Arc::new(Names::new(index.clone(), shared_names));
        let actor = new_directory(config, factory, index.clone(), Arc::clone(&names));
        Spawner(shared.start(|_| TaskHost))
            .spawn(|| Context::with_receiver(mailbox).into_future(actor));

        Self {
            event_loops,
            relay,
            directory,
            index,
            names,
            creation_locks: CreationLocks::default(),
            feeds,
            verifier,
            store,
            environment,
            max_session_duration: config.max_session_duration,
            stall_timeout: config.stall_timeout,
            drain_timeout: config.drain_timeout,
            formats: config.formats,
            stream_limit: StreamLimit::new(config.max_streams),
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
        }
    }
}

/// Returns the store's address if the store is shared with other nodes.
fn shared_store(store: Option<&StoreHandle>) -> Option<Addr<SessionStore>> {
    store.filter(|store| store.is_shared).map(|store| store.address.clone())
}

/// Builds the directory, which starts its sessions with `factory`.
fn new_directory(
    config: &NodeConfig,
    factory: SessionFactory,
    index: SessionIndex,
    names: Arc<Names>,
) -> SessionDirectory {
    let environment = factory.environment.clone();
    let store = factory.store.as_ref().map(|store| DirectoryStore {
        delete: store.address.clone().recipient(),
        release_all: shared_store(Some(store)).map(Addr::recipient),
        health: Arc::clone(&store.health),
    });
    let start_session = Box::new(factory.into_fn());
    SessionDirectory::new(environment, config, start_session, store, index, names)
}

/// A node's event loops and solver workers.
struct Threads {
    event_loops: Vec<Spawner>,
    /// The thread of the actors that all sessions share.
    shared: Executor,
    queue: Addr<WorkQueue>,
    sessions: Vec<SessionThread>,
}

impl Threads {
    fn start(config: &NodeConfig, environment: &Environment, placement: Placement) -> Self {
        let executors =
            Vec::from_iter((0..config.event_loops.max(1)).map(|_| placement.executor()));
        let event_loops =
            executors.iter().map(|executor| Spawner(executor.start(|_| TaskHost))).collect();
        // With one or two event loops, the shared actors run on the first, so that its sessions reach
        // them without waking another thread.
        let shared = match executors.as_slice() {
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
        let queue = shared.start(|_| queue);

        let mut worker_ids = (0..).map(WorkerId);
        for ((lane, length), id) in lanes.concat().into_iter().zip(&mut worker_ids) {
            let worker =
                SolverWorker::new(id, lane, length, environment.clone(), queue.clone().recipient());
            placement.worker_executor(lane.priority()).start(|_| worker);
        }

        let sessions = executors.into_iter().zip(worker_ids);
        let sessions = sessions.map(|(executor, id)| SessionThread::start(executor, id)).collect();
        Self { event_loops, shared, queue, sessions }
    }
}
