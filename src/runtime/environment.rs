//! Everything that an actor may learn from outside, as one value. A server and a simulated world
//! hand the same actors a different one.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use tokio::task::JoinError;
use weir_solver::advanced::MemoryFault;

use crate::ids::{NodeId, SessionId};
use crate::runtime::clock::Clock;
use crate::runtime::entropy::Entropy;
use crate::runtime::keyring::Keyring;
use crate::runtime::links::Links;
use crate::runtime::moment::Moment;
use crate::runtime::recorder::Recorder;
use crate::runtime::seeded_bug::SeededBug;
use crate::runtime::stopwatch::{Stopwatch, WorkCost};

/// What befalls the insides of a node in a simulated world. Each strikes once.
pub trait FaultInjector: fmt::Debug + Send + Sync {
    /// Numbers in a session's memory that become others by `now`.
    fn memory_faults(&self, session: SessionId, now: Moment) -> Vec<MemoryFault>;

    /// How many times as long as usual work takes at `now`.
    fn slowdown(&self, now: Moment) -> u32;

    /// Whether a worker is to fail by `now`.
    fn should_fail_worker(&self, now: Moment) -> bool;

    /// Whether as many changes wait for each session at `now` as may.
    fn should_fill_queues(&self, now: Moment) -> bool;

    /// What is done wrong on purpose, to see whether it is found.
    fn seeded_bug(&self) -> Option<SeededBug>;
}

/// A node's view of the world; cheap to clone.
#[derive(Debug, Clone)]
pub struct Environment {
    pub node: NodeId,
    pub clock: Clock,
    pub entropy: Entropy,
    pub recorder: Recorder,
    pub work_cost: WorkCost,
    /// None where the node reaches no others.
    pub links: Option<Arc<dyn Links>>,
    /// None where it knows no validators.
    pub keys: Option<Arc<Keyring>>,
    /// None outside simulated worlds.
    pub fault_injector: Option<Arc<dyn FaultInjector>>,
}

impl Environment {
    pub fn stopwatch(&self) -> Stopwatch {
        let mut slowdown =
            self.fault_injector.as_ref().map_or(1, |injector| injector.slowdown(self.clock.now()));
        if self.has_seeded_bug(SeededBug::NondeterministicTiming) {
            static CALLS: AtomicU32 = AtomicU32::new(0);
            slowdown += CALLS.fetch_add(1, Ordering::Relaxed).count_ones() % 2;
        }
        Stopwatch::start(&self.clock, self.work_cost.scaled(slowdown))
    }

    /// Does work on a thread that serves nobody. A simulated world has one thread, and there it is done in
    /// place: when another one is done is chance.
    pub async fn spawn_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        match self.work_cost {
            WorkCost::Measured => actix_rt::task::spawn_blocking(work).await,
            WorkCost::Charged { .. } => Ok(work()),
        }
    }

    /// What is to become of a session's memory now.
    pub fn memory_faults(&self, session: SessionId) -> Vec<MemoryFault> {
        let injector = self.fault_injector.as_ref();
        injector.map_or_else(Vec::new, |injector| injector.memory_faults(session, self.clock.now()))
    }

    /// Whether the worker that asks is to fail now.
    pub fn should_fail_worker(&self) -> bool {
        let injector = self.fault_injector.as_ref();
        injector.is_some_and(|injector| injector.should_fail_worker(self.clock.now()))
    }

    /// Whether the queue of whoever asks counts as full now.
    pub fn should_fill_queues(&self) -> bool {
        self.fault_injector
            .as_ref()
            .is_some_and(|injector| injector.should_fill_queues(self.clock.now()))
    }

    /// Whether this mistake is to be made. Never, unless weir was built to be made wrong.
    #[inline(always)]
    pub fn has_seeded_bug(&self, bug: SeededBug) -> bool {
        cfg!(feature = "seeded-bugs")
            && self
                .fault_injector
                .as_ref()
                .is_some_and(|injector| injector.seeded_bug() == Some(bug))
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::runtime::recorder::{EventSink, Record};

    struct NullSink;

    impl EventSink for NullSink {
        fn accept(&self, _: Record) {}
    }

    /// For an actor that is looked at alone: chance is the same every time, and nobody reads what it records.
    pub fn environment(clock: Clock) -> Environment {
        let node = NodeId::default();
        Environment {
            node,
            entropy: Entropy::seeded(1, node),
            recorder: Recorder::new(node, clock.clone(), Arc::new(NullSink)),
            clock,
            work_cost: WorkCost::Measured,
            links: None,
            keys: None,
            fault_injector: None,
        }
    }
}
