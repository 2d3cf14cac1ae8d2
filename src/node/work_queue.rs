//! Hands quanta and set-ups to workers, first come first served within a lane, to whom has rested least: a
//! session that is alone keeps its worker, and with it what the worker's core has cached of it. Holds at
//! most one of each per session, because a session asks for the next one only when it has the last one
//! back. Inline runs go to a worker on the session's own thread, past the queue, while few of them wait.
//!
//! A heavy step waits for a free heavy worker. So as many background set-ups as there are heavy workers can hold up
//! every other heavy step.

use std::collections::VecDeque;

use actix::{Actor, Context, Handler};

use crate::node::messages::WorkerReady;
use crate::policy::scheduling::{Lane, QueueLength};
use crate::session::messages::{RunQuantum, RunSetup};

/// The actor between the sessions of a node and its workers.
#[derive(Default)]
pub struct WorkQueue {
    short: LaneQueue,
    heavy: LaneQueue,
}

#[derive(Default)]
struct LaneQueue {
    waiting: VecDeque<Job>,
    /// What the workers of the lane see of it.
    length: QueueLength,
    /// Who has rested least is last.
    ready: Vec<WorkerReady>,
}

/// What a worker does at a time.
enum Job {
    Quantum(RunQuantum),
    Setup(RunSetup),
}

impl LaneQueue {
    fn dispatch(&mut self) {
        self.dispatch_all();
        self.length.set(self.waiting.len());
    }

    fn dispatch_all(&mut self) {
        while !self.waiting.is_empty() && !self.ready.is_empty() {
            let (Some(job), Some(worker)) = (self.waiting.pop_front(), self.ready.pop()) else {
                return;
            };
            // A worker that said it is ready has an empty mailbox: one message per `WorkerReady`.
            match job {
                Job::Quantum(quantum) => worker.run.do_send(quantum),
                Job::Setup(setup) => worker.setup.do_send(setup),
            }
        }
    }
}

impl WorkQueue {
    /// How much waits for the workers of a lane.
    pub fn length(&self, lane: Lane) -> QueueLength {
        match lane {
            Lane::Inline | Lane::Short => self.short.length.clone(),
            Lane::Heavy => self.heavy.length.clone(),
        }
    }

    fn lane(&mut self, lane: Lane) -> &mut LaneQueue {
        match lane {
            // It found its own thread busy.
            Lane::Inline | Lane::Short => &mut self.short,
            Lane::Heavy => &mut self.heavy,
        }
    }
}

impl Actor for WorkQueue {
    type Context = Context<Self>;
}

impl Handler<RunQuantum> for WorkQueue {
    type Result = ();

    fn handle(&mut self, quantum: RunQuantum, _: &mut Self::Context) {
        let lane = self.lane(quantum.quantum.lane);
        lane.waiting.push_back(Job::Quantum(quantum));
        lane.dispatch();
    }
}

impl Handler<RunSetup> for WorkQueue {
    type Result = ();

    fn handle(&mut self, setup: RunSetup, _: &mut Self::Context) {
        self.heavy.waiting.push_back(Job::Setup(setup));
        self.heavy.dispatch();
    }
}

impl Handler<WorkerReady> for WorkQueue {
    type Result = ();

    fn handle(&mut self, ready: WorkerReady, _: &mut Self::Context) {
        let lane = self.lane(ready.lane);
        lane.ready.push(ready);
        lane.dispatch();
    }
}
