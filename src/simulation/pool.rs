//! The machines of a world as a client knows them. Where there is one, the client waits for it. Where there are several,
//! it goes to the next when one does not answer, or a load balancer chooses for it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use crate::ids::{NodeId, SessionId};
use crate::runtime::clock::Clock;
use crate::runtime::moment::Moment;
use crate::simulation::machine::{Machine, Process};

/// Between two rounds in which no machine had a node that runs.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Clones agree on where to go next.
#[derive(Clone)]
pub struct MachinePool {
    machines: Rc<[Machine]>,
    current: Rc<Cell<usize>>,
    /// Draws the machine for each request.
    balancer: Option<Rc<RefCell<ChaCha8Rng>>>,
    clock: Clock,
}

impl MachinePool {
    /// A client begins at `first`.
    pub fn new(machines: &[Machine], first: u16, clock: Clock) -> Self {
        Self {
            machines: machines.into(),
            current: Rc::new(Cell::new(usize::from(first))),
            balancer: None,
            clock,
        }
    }

    /// The same for somebody who goes his own way, and begins at `first`.
    pub fn starting_at(&self, first: u16) -> Self {
        Self::new(&self.machines, first, self.clock.clone())
    }

    /// The same behind a load balancer.
    pub fn load_balanced(&self, rng: ChaCha8Rng) -> Self {
        Self { balancer: Some(Rc::new(RefCell::new(rng))), ..self.clone() }
    }

    /// Whether others serve a session when its node does not.
    pub fn is_cluster(&self) -> bool {
        self.machines.len() > 1
    }

    /// That of this process.
    pub fn machine(&self, process: &Process) -> &Machine {
        &self.machines[process.machine_index]
    }

    /// For the trace: ` at node-1`, or nothing where there is one machine.
    pub fn location_suffix(&self, process: &Process) -> String {
        if self.is_cluster() {
            format!(" at {}", self.machine(process).name())
        } else {
            String::new()
        }
    }

    /// A node that runs, as soon as one does.
    pub async fn process(&self) -> Process {
        if !self.is_cluster() {
            return self.machines[0].process().await;
        }
        if let Some(rng) = &self.balancer {
            self.current.set(rng.borrow_mut().random_range(0..self.machines.len()));
        }
        loop {
            for _ in 0..self.machines.len() {
                match self.machines[self.current.get()].running() {
                    Some(process) => return process,
                    None => self.rotate(),
                }
            }
            self.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// What comes of `request`; none where the process dies before, or the connection breaks. The next one is asked
    /// then.
    pub async fn call<T>(&self, process: &Process, request: impl Future<Output = T>) -> Option<T> {
        let reply = self.machine(process).call(process, request).await;
        if reply.is_none() && self.current.get() == process.machine_index {
            self.rotate();
        }
        reply
    }

    /// The next one is asked from now on.
    pub fn rotate(&self) {
        self.current.set((self.current.get() + 1) % self.machines.len());
    }

    /// Since when a node has got no answer from the store.
    pub fn store_unreachable_since(&self, node: NodeId) -> Option<Moment> {
        self.machines[usize::from(node.0)].store_unreachable_since()
    }

    /// How much of the time since `requested` nothing has ailed any of them.
    pub fn healthy_time_since(&self, start: Moment) -> Duration {
        self.machines
            .iter()
            .map(|machine| machine.healthy_time_since(start))
            .min()
            .unwrap_or_default()
    }

    /// How long there have been numbers in a session's memory that nobody wrote there.
    pub fn corrupted_for(&self, session: SessionId) -> Option<Duration> {
        self.machines.iter().find_map(|machine| machine.corrupted_for(session))
    }

    /// See [`Machine::may_have_lost`].
    pub fn may_have_lost(&self, session: SessionId) -> bool {
        self.machines[0].may_have_lost(session)
    }

    /// See [`Machine::stored_epoch`].
    pub fn stored_epoch(&self, session: SessionId) -> Option<u64> {
        self.machines[0].stored_epoch(session)
    }

    /// See [`Machine::memory_check_interval`].
    pub fn memory_check_interval(&self) -> Duration {
        self.machines[0].memory_check_interval()
    }

    /// What a message to the one that is asked next takes beyond what it usually does.
    pub fn message_delay(&self) -> Duration {
        self.machines[self.current.get()].message_delay()
    }

    /// Whether the wall clock of any of them is wrong.
    pub fn has_clock_skew(&self) -> bool {
        self.machines.iter().any(Machine::has_clock_skew)
    }
}
