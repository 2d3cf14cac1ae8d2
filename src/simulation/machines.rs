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
const BETWEEN_ROUNDS: Duration = Duration::from_millis(1);

/// Clones agree on where to go next.
#[derive(Clone)]
pub struct Machines {
    all: Rc<[Machine]>,
    at: Rc<Cell<usize>>,
    /// Draws the machine for each request.
    balancer: Option<Rc<RefCell<ChaCha8Rng>>>,
    clock: Clock,
}

impl Machines {
    /// A client begins at `first`.
    pub fn new(all: &[Machine], first: u16, clock: Clock) -> Self {
        Self { all: all.into(), at: Rc::new(Cell::new(usize::from(first))), balancer: None, clock }
    }

    /// The same for somebody who goes his own way, and begins at `first`.
    pub fn beginning_at(&self, first: u16) -> Self {
        Self::new(&self.all, first, self.clock.clone())
    }

    /// The same behind a load balancer.
    pub fn balanced(&self, draws: ChaCha8Rng) -> Self {
        Self { balancer: Some(Rc::new(RefCell::new(draws))), ..self.clone() }
    }

    /// Whether others serve a session when its node does not.
    pub fn are_several(&self) -> bool {
        self.all.len() > 1
    }

    /// That of this process.
    pub fn of(&self, process: &Process) -> &Machine {
        &self.all[process.home]
    }

    /// For the trace: ` at node-1`, or nothing where there is one machine.
    pub fn place_of(&self, process: &Process) -> String {
        if self.are_several() { format!(" at {}", self.of(process).name()) } else { String::new() }
    }

    /// A node that runs, as soon as one does.
    pub async fn process(&self) -> Process {
        if !self.are_several() {
            return self.all[0].process().await;
        }
        if let Some(draws) = &self.balancer {
            self.at.set(draws.borrow_mut().random_range(0..self.all.len()));
        }
        loop {
            for _ in 0..self.all.len() {
                match self.all[self.at.get()].running() {
                    Some(process) => return process,
                    None => self.turn(),
                }
            }
            self.clock.sleep(BETWEEN_ROUNDS).await;
        }
    }

    /// What comes of `request`; none where the process dies before, or the connection breaks. The next one is asked
    /// then.
    pub async fn ask<T>(&self, process: &Process, request: impl Future<Output = T>) -> Option<T> {
        let answer = self.of(process).ask(process, request).await;
        if answer.is_none() && self.at.get() == process.home {
            self.turn();
        }
        answer
    }

    /// The next one is asked from now on.
    pub fn turn(&self) {
        self.at.set((self.at.get() + 1) % self.all.len());
    }

    /// Since when a node has got no answer from the store.
    pub fn cut_off_since(&self, node: NodeId) -> Option<Moment> {
        self.all[usize::from(node.0)].cut_off_since()
    }

    /// How much of the time since `is_self` nothing has ailed any of them.
    pub fn calm_since(&self, asked: Moment) -> Duration {
        self.all.iter().map(|machine| machine.calm_since(asked)).min().unwrap_or_default()
    }

    /// How long there have been numbers in a session's memory that nobody wrote there.
    pub fn altered_for(&self, session: SessionId) -> Option<Duration> {
        self.all.iter().find_map(|machine| machine.altered_for(session))
    }

    /// See [`Machine::may_have_lost`].
    pub fn may_have_lost(&self, session: SessionId) -> bool {
        self.all[0].may_have_lost(session)
    }

    /// See [`Machine::life_of`].
    pub fn life_of(&self, session: SessionId) -> Option<u64> {
        self.all[0].life_of(session)
    }

    /// See [`Machine::between_looks`].
    pub fn between_looks(&self) -> Duration {
        self.all[0].between_looks()
    }

    /// What a message to the one that is asked next takes beyond what it usually does.
    pub fn message_delay(&self) -> Duration {
        self.all[self.at.get()].message_delay()
    }

    /// Whether the wall clock of any of them is wrong.
    pub fn has_wrong_clock(&self) -> bool {
        self.all.iter().any(Machine::is_clock_wrong)
    }
}
