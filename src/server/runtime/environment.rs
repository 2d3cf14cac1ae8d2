//! The `Environment`, through which actors access time, randomness and the network. The server and
//! the simulator run the same actors with different environments.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::task::JoinError;
use weir_policy::ids::{NodeId, SessionId, SystemVersion, UpdateSource};
use weir_policy::scheduling::Priority;
use weir_solver::Update;
use weir_solver::advanced::MemoryFault;

use crate::clock::Clock;
use crate::entropy::Entropy;
use crate::keyring::Keyring;
use crate::links::Links;
use crate::moment::Moment;
use crate::recorder::Recorder;
use crate::seeded_bug::SeededBug;
use crate::stopwatch::{Stopwatch, WorkCost};

/// The cores of a simulated node, for which all of its work competes.
pub trait SimulatedCpu: fmt::Debug + Send + Sync {
    /// Schedules `time` of solver work on an event loop, and returns the delay until it is done.
    fn run_inline(&self, time: Duration) -> Duration;

    /// Resolves when a worker with this `priority` has received a job and has spent `time` on it.
    fn run_on_worker(&self, priority: Priority, time: Duration) -> BoxFuture<'static, ()>;
}

/// A source of simulated faults inside a node. Each memory fault and worker failure is injected
/// once.
pub trait FaultInjector: fmt::Debug + Send + Sync {
    /// Returns the corruptions of the session's memory that are due at `now`.
    fn memory_faults(&self, _session: SessionId, _now: Moment) -> Vec<MemoryFault> {
        vec![]
    }

    /// Returns the factor by which an injected fault multiplies the simulated duration of solver
    /// work at `now`; 1 means normal speed.
    fn slowdown(&self, _now: Moment) -> u32 {
        1
    }

    /// Returns whether the simulation makes the worker that runs `session` panic.
    fn should_fail_worker(&self, _session: SessionId) -> bool {
        false
    }

    /// Returns whether every session's update queue should be treated as full at `now`.
    fn should_fill_queues(&self, _now: Moment) -> bool {
        false
    }

    /// Returns how much longer a call to the store blocks, because its connection is silent.
    fn store_hang(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns the deliberate bug, if any, that this simulation enables to test that the invariant
    /// checker detects it.
    fn seeded_bug(&self) -> Option<SeededBug> {
        None
    }

    /// Receives the key of each update that a session applies, from which a simulation learns the order
    /// of concurrent updates whose acknowledgements are lost.
    fn observe_update(&self, _session: SessionId, _version: SystemVersion, _source: &UpdateSource) {
    }

    /// Receives the edits that an agent's report has amounted to, from which a simulation rebuilds the
    /// systems that validators certify.
    fn observe_report(&self, _session: SessionId, _version: SystemVersion, _delta: &Update) {}

    /// Receives the `x` of each state that a live session publishes, as the oracle for the
    /// subscribers' copies.
    fn observe_state(&self, session: SessionId, version: SystemVersion, x: &[f64]);
}

/// A node's clock, randomness, event recorder, network and keys, which are real in the server and
/// simulated in the simulator. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Environment {
    pub node: NodeId,
    pub clock: Clock,
    pub entropy: Entropy,
    pub recorder: Recorder,
    pub work_cost: WorkCost,
    /// Where charged work waits for a core, or `None` outside simulations.
    pub cpu: Option<Arc<dyn SimulatedCpu>>,
    /// Connector to other nodes, or `None` for a standalone server.
    pub links: Option<Arc<dyn Links>>,
    /// The validators and this node's signing key, or `None` if no validators are configured.
    pub keys: Option<Arc<Keyring>>,
    /// Source of injected faults, or `None` outside simulations.
    pub fault_injector: Option<Arc<dyn FaultInjector>>,
}

impl Environment {
    /// Starts a stopwatch for timing solver work. In a simulation, the time that it charges is
    /// multiplied by any injected slowdown.
    pub fn stopwatch(&self) -> Stopwatch {
        let mut slowdown =
            self.fault_injector.as_ref().map_or(1, |injector| injector.slowdown(self.clock.now()));
        if self.has_seeded_bug(SeededBug::NondeterministicTiming) {
            static CALLS: AtomicU32 = AtomicU32::new(0);
            slowdown += CALLS.fetch_add(1, Ordering::Relaxed).count_ones() % 2;
        }
        Stopwatch::start(&self.clock, self.work_cost.scaled(slowdown))
    }

    /// Runs `work` on the blocking thread pool. In a simulation it runs inline, because another
    /// thread's timing would be nondeterministic.
    pub async fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        match self.work_cost {
            WorkCost::Measured => actix_rt::task::spawn_blocking(work).await,
            WorkCost::Charged { .. } => Ok(work()),
        }
    }

    /// Returns the injected memory corruptions that are now due for `session`.
    pub fn memory_faults(&self, session: SessionId) -> Vec<MemoryFault> {
        let injector = self.fault_injector.as_ref();
        injector.map_or_else(Vec::new, |injector| injector.memory_faults(session, self.clock.now()))
    }

    /// Returns whether the calling worker should fail now because of an injected fault.
    pub fn should_fail_worker(&self, session: SessionId) -> bool {
        let injector = self.fault_injector.as_ref();
        injector.is_some_and(|injector| injector.should_fail_worker(session))
    }

    /// Returns whether a simulated fault requires a session to treat its queue of pending updates
    /// as full now.
    pub fn should_fill_queues(&self) -> bool {
        self.fault_injector
            .as_ref()
            .is_some_and(|injector| injector.should_fill_queues(self.clock.now()))
    }

    /// Returns the time for which a simulated fault blocks the store's thread. A simulated store
    /// cannot block by itself, because virtual time does not advance while code runs.
    pub fn store_hang(&self) -> Duration {
        self.fault_injector.as_ref().map_or(Duration::ZERO, |injector| injector.store_hang())
    }

    /// Returns whether the simulation has enabled the deliberate bug `bug` to test its invariant
    /// checker. Always false in release builds.
    #[inline(always)]
    pub fn has_seeded_bug(&self, bug: SeededBug) -> bool {
        cfg!(debug_assertions)
            && self
                .fault_injector
                .as_ref()
                .is_some_and(|injector| injector.seeded_bug() == Some(bug))
    }
}
