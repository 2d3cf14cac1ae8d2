//! The queue that dispatches quanta and setups to workers.
//!
//! Jobs are FIFO within a lane. Each goes to the most recently idle worker, so that a lone session
//! stays on one worker and its data stays in that core's cache. The queue holds at most one quantum
//! and one setup per session, because a session submits the next only after the previous one
//! returns. Inline runs bypass the queue and go to a worker on the session's own thread, as long as
//! that worker's backlog is short.
//!
//! A heavy step waits for a free heavy worker, so background setups that occupy all heavy workers
//! block every other heavy step.

use std::collections::VecDeque;

use actix::{Actor, Context, Handler};

use crate::node::messages::WorkerReady;
use crate::policy::scheduling::{Lane, QueueLength};
use crate::session::messages::{RunQuantum, RunSetup};

/// The actor that queues sessions' time slices and background setups, and hands each to an idle
/// worker thread, first in, first out. Short and heavy jobs have separate queues.
#[derive(Default)]
pub struct WorkQueue {
    short: LaneQueue,
    heavy: LaneQueue,
}

#[derive(Default)]
struct LaneQueue {
    waiting: VecDeque<Job>,
    /// Number of jobs waiting for a worker in this queue, as a counter that the workers can read
    /// from their own threads.
    length: QueueLength,
    /// Idle workers, most recently idle last.
    ready: Vec<WorkerReady>,
}

/// Work waiting for a worker thread: one time slice of a session's solve, or a background setup
/// such as a factorization.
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
            // A ready worker's mailbox is empty, because it is sent one job per `WorkerReady`.
            match job {
                Job::Quantum(quantum) => worker.run.do_send(quantum),
                Job::Setup(setup) => worker.setup.do_send(setup),
            }
        }
    }
}

impl WorkQueue {
    /// Returns a shared counter of the jobs waiting in `lane`.
    pub fn length(&self, lane: Lane) -> QueueLength {
        match lane {
            Lane::Inline | Lane::Short => self.short.length.clone(),
            Lane::Heavy => self.heavy.length.clone(),
        }
    }

    fn lane(&mut self, lane: Lane) -> &mut LaneQueue {
        match lane {
            // An inline run is queued here only if its own thread was busy.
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
