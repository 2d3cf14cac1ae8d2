//! Starting a session's actors and connecting them to the rest of the node.

use std::sync::{Arc, OnceLock};
use std::thread::ThreadId;

use actix::{Addr, AsyncContext, Context};
use weir_policy::ids::WorkerId;
use weir_policy::scheduling::InlineBudget;
use weir_policy::scheduling::place_session;
use weir_runtime::config::NodeConfig;
use weir_runtime::environment::Environment;
use weir_runtime::origin::Scope;
use weir_session::actor::{Session, SessionLinks};
use weir_session::handle::SessionHandle;
use weir_session::messages::{SessionSeed, StaleSince};
use weir_swarm::consensus_coordinator::{ConsensusCoordinator, CoordinatorContext};

use crate::actors::drift_detector::DriftDetector;
use crate::actors::session_directory::SessionDirectory;
use crate::actors::verifier::Verifier;
use crate::actors::work_queue::WorkQueue;
use crate::feeds::follower::Follower;
use crate::feeds::hub::FeedHub;
use crate::placement::Executor;
use crate::store_handle::StoreHandle;

/// A thread that hosts sessions. The actors that sessions call most often run on it too, to avoid
/// cross-thread wakeups.
pub(crate) struct SessionThread {
    id: Arc<OnceLock<ThreadId>>,
    executor: Executor,
    /// The ID under which quanta on this thread are recorded.
    inline: WorkerId,
    inline_budget: InlineBudget,
    detector: Addr<DriftDetector>,
}

impl SessionThread {
    pub(crate) fn start(executor: Executor, inline: WorkerId) -> Self {
        let id = Arc::new(OnceLock::new());
        let own_id = Arc::clone(&id);
        let detector = executor.start(move |_| {
            own_id.get_or_init(|| std::thread::current().id());
            DriftDetector::default()
        });
        Self { executor, id, inline, inline_budget: InlineBudget::default(), detector }
    }
}

/// The threads that a node's sessions run on, and the services that each is connected to.
pub(crate) struct SessionFactory {
    pub config: NodeConfig,
    pub environment: Environment,
    pub threads: Vec<SessionThread>,
    pub feeds: Arc<FeedHub>,
    pub queue: Addr<WorkQueue>,
    pub directory: Addr<SessionDirectory>,
    pub verifier: Addr<Verifier>,
    pub store: Option<StoreHandle>,
    /// The thread and shared state for the actors that collect validators' signatures on each
    /// session's solution; `None` if the node has no validator list.
    pub coordinators: Option<(Executor, CoordinatorContext)>,
}

impl SessionFactory {
    /// Returns the function with which the directory starts sessions.
    pub(crate) fn into_fn(self) -> impl Fn(SessionSeed) -> SessionHandle + Send {
        let opened = std::cell::RefCell::new(vec![0; self.threads.len()]);
        move |seed| {
            let thread = place_session(&mut opened.borrow_mut(), self.client_thread(&seed));
            self.start(seed, &self.threads[thread])
        }
    }

    /// Returns the index of the thread that serves the client who opens the session.
    fn client_thread(&self, seed: &SessionSeed) -> Option<usize> {
        let id = seed.origin.as_ref()?.thread?;
        self.threads.iter().position(|thread| thread.id.get() == Some(&id))
    }

    fn start(&self, seed: SessionSeed, thread: &SessionThread) -> SessionHandle {
        let name = seed.stream.name.unwrap_or_else(|| seed.session.into());
        let scope = Arc::new(Scope {
            tenant: Some(seed.tenant.clone()),
            session: Some(name),
            origin: seed.origin.clone(),
        });
        let links = self.links(thread);
        let (follower, feeds) = Follower::new(&seed, &self.feeds).unzip();

        SessionHandle {
            session: seed.session,
            name,
            tenant: seed.tenant.clone(),
            is_persisted: seed.checkpoint.is_some(),
            epochs: seed.epochs(),
            residuals: thread.detector.clone().recipient(),
            clear_residuals: thread.detector.clone().recipient(),
            feeds,
            has_departed: Arc::clone(&links.has_departed),
            stale_since: links.stale_since.clone(),
            gauges: Arc::clone(&links.gauges),
            address: self.start_actors(seed, links, follower, thread, Arc::clone(&scope)),
            scope,
        }
    }

    fn links(&self, thread: &SessionThread) -> SessionLinks {
        SessionLinks {
            stale_since: StaleSince::default(),
            gauges: Arc::default(),
            coordinator: None,
            has_departed: Arc::default(),
            inline: thread.inline,
            inline_budget: thread.inline_budget.clone(),
            queue: self.queue.clone().recipient(),
            expedite: self.queue.clone().recipient(),
            setups: self.queue.clone().recipient(),
            ended: self.directory.clone().recipient(),
            memory_changed: self.directory.clone().recipient(),
            make_room: self.directory.clone().recipient(),
            departed_work_done: self.directory.clone().recipient(),
            idle_changed: self.directory.clone().recipient(),
            eviction_requested: self.directory.clone().recipient(),
            verify: self.verifier.clone().recipient(),
            observe: thread.detector.clone().recipient(),
            store: self.store.as_ref().map(StoreHandle::link),
        }
    }

    /// Starts the session, and its coordinator and follower if it has them.
    fn start_actors(
        &self,
        seed: SessionSeed,
        mut links: SessionLinks,
        follower: Option<Follower>,
        thread: &SessionThread,
        scope: Arc<Scope>,
    ) -> Addr<Session> {
        let recorder = self.environment.recorder.scoped(scope);
        let environment = Environment { recorder, ..self.environment.clone() };
        let config = self.config.clone();
        let coordinators = self.coordinators.clone().filter(|_| seed.stream.swarm_enabled);
        thread.executor.start(move |ctx: &mut Context<Session>| {
            links.coordinator = coordinators.map(|(executor, context)| {
                let session = seed.session;
                let address = ctx.address().recipient();
                let context = CoordinatorContext { environment: environment.clone(), ..context };
                executor
                    .start(move |_| ConsensusCoordinator::new(context, session, address))
                    .recipient()
            });
            if let Some(follower) = follower {
                actix_rt::spawn(follower.run(ctx.address().recipient()));
            }
            Session::new(seed, environment, &config, links)
        })
    }
}
