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
use crate::runtime::keys::Keys;
use crate::runtime::links::Links;
use crate::runtime::mistake::Mistake;
use crate::runtime::moment::Moment;
use crate::runtime::recorder::Recorder;
use crate::runtime::stopwatch::{Stopwatch, WorkCost};

/// What befalls the insides of a node in a simulated world. Each strikes once.
pub trait Mishaps: fmt::Debug + Send + Sync {
    /// Numbers in a session's memory that become others by `now`.
    fn memory_faults(&self, session: SessionId, now: Moment) -> Vec<MemoryFault>;

    /// How many times as long as usual work takes at `now`.
    fn slowness(&self, now: Moment) -> u32;

    /// Whether a worker is to fail by `now`.
    fn fails_worker(&self, now: Moment) -> bool;

    /// Whether as many changes wait for each session at `now` as may.
    fn fills_queues(&self, now: Moment) -> bool;

    /// What is done wrong on purpose, to see whether it is found.
    fn mistake(&self) -> Option<Mistake>;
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
    pub keys: Option<Arc<Keys>>,
    /// None outside simulated worlds.
    pub mishaps: Option<Arc<dyn Mishaps>>,
}

impl Environment {
    pub fn stopwatch(&self) -> Stopwatch {
        let mut slowness =
            self.mishaps.as_ref().map_or(1, |mishaps| mishaps.slowness(self.clock.now()));
        if self.makes(Mistake::DependsOnTheRun) {
            static ASKED: AtomicU32 = AtomicU32::new(0);
            slowness += ASKED.fetch_add(1, Ordering::Relaxed).count_ones() % 2;
        }
        Stopwatch::start(&self.clock, self.work_cost.times(slowness))
    }

    /// Does work on a thread that serves nobody. A simulated world has one thread, and there it is done in
    /// place: when another one is done is chance.
    pub async fn aside<T: Send + 'static>(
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
        let mishaps = self.mishaps.as_ref();
        mishaps.map_or_else(Vec::new, |mishaps| mishaps.memory_faults(session, self.clock.now()))
    }

    /// Whether the worker that asks is to fail now.
    pub fn fails_worker(&self) -> bool {
        let mishaps = self.mishaps.as_ref();
        mishaps.is_some_and(|mishaps| mishaps.fails_worker(self.clock.now()))
    }

    /// Whether the queue of whoever asks counts as full now.
    pub fn fills_queues(&self) -> bool {
        self.mishaps.as_ref().is_some_and(|mishaps| mishaps.fills_queues(self.clock.now()))
    }

    /// Whether this mistake is to be made. Never, unless weir was built to be made wrong.
    #[inline(always)]
    pub fn makes(&self, mistake: Mistake) -> bool {
        cfg!(feature = "mistakes")
            && self.mishaps.as_ref().is_some_and(|mishaps| mishaps.mistake() == Some(mistake))
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use crate::runtime::recorder::{EventSink, Record};

    struct Unread;

    impl EventSink for Unread {
        fn accept(&self, _: Record) {}
    }

    /// For an actor that is looked at alone: chance is the same every time, and nobody reads what it records.
    pub fn environment(clock: Clock) -> Environment {
        let node = NodeId::default();
        Environment {
            node,
            entropy: Entropy::seeded(1, node),
            recorder: Recorder::new(node, clock.clone(), Arc::new(Unread)),
            clock,
            work_cost: WorkCost::Measured,
            links: None,
            keys: None,
            mishaps: None,
        }
    }
}
