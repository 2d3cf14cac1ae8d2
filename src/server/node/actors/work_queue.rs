//! The queue that dispatches quanta and setups to workers.
//!
//! Heavy jobs are scheduled fairly between tenants, and the others are FIFO. Each goes to the most
//! recently idle worker, so that a lone session stays on one worker and its data stays in that
//! core's cache. The queue holds at most one quantum and one setup per session, because a session
//! submits the next only after the previous one returns. Inline runs bypass the queue.
//!
//! A quantum for which a client is waiting moves ahead of the others in its lane.

use std::collections::BTreeMap;

use actix::{Actor, Context, Handler};
use weir_policy::access::Tenant;
use weir_policy::fair_queue::FairQueue;
use weir_policy::ids::WorkerId;
use weir_policy::scheduling::{Lane, QueueLength};
use weir_policy::turn_queue::TurnQueue;
use weir_session::messages::{Expedite, RunQuantum, RunSetup};

use crate::messages::WorkerReady;

/// The actor that queues sessions' time slices and background setups, and hands each to an idle
/// worker thread. Each lane has its own queue and workers.
#[derive(Default)]
pub(crate) struct WorkQueue {
    brief: FifoLane,
    short: FifoLane,
    heavy: HeavyLane,
    setups: HeavyLane,
}

#[derive(Default)]
struct FifoLane {
    waiting: TurnQueue<RunQuantum>,
    /// Number of waiting jobs, as a counter that the workers can read from their own threads.
    length: QueueLength,
    /// Idle workers, most recently idle last. Their mailboxes are empty, because a worker is sent
    /// one job per `WorkerReady`.
    ready: Vec<WorkerReady>,
}

#[derive(Default)]
struct HeavyLane {
    jobs: FairQueue<HeavyJob>,
    length: QueueLength,
    ready: Vec<WorkerReady>,
    /// The tenant whose job each busy worker is running.
    busy: BTreeMap<WorkerId, Tenant>,
}

/// A time slice that begins with a long step, or a background setup such as a factorization.
enum HeavyJob {
    Quantum(RunQuantum),
    Setup(RunSetup),
}

impl FifoLane {
    fn push(&mut self, quantum: RunQuantum) {
        self.waiting.push(quantum);
        self.dispatch();
    }

    fn add_worker(&mut self, worker: WorkerReady) {
        self.ready.push(worker);
        self.dispatch();
    }

    fn dispatch(&mut self) {
        while let Some(worker) = self.ready.pop_if(|_| !self.waiting.is_empty()) {
            worker.run.do_send(self.waiting.pop().expect("a job is waiting"));
        }
        self.length.set(self.waiting.len());
    }
}

impl HeavyLane {
    fn add_worker(&mut self, worker: WorkerReady) {
        if let Some(tenant) = self.busy.remove(&worker.worker) {
            self.jobs.finish(&tenant);
        }
        self.ready.push(worker);
        self.dispatch();
    }

    fn push(&mut self, job: HeavyJob) {
        let (HeavyJob::Quantum(RunQuantum { scope, .. }) | HeavyJob::Setup(RunSetup { scope, .. })) =
            &job;
        let tenant = scope.tenant.clone().expect("a session's scope names its tenant");
        self.jobs.push(tenant, job);
        self.dispatch();
    }

    fn dispatch(&mut self) {
        while let Some((tenant, job)) = self.jobs.start(self.ready.len()) {
            let worker = self.ready.pop().expect("a job starts only if a worker is idle");
            self.busy.insert(worker.worker, tenant);
            match job {
                HeavyJob::Quantum(quantum) => worker.run.do_send(quantum),
                HeavyJob::Setup(setup) => worker.setup.do_send(setup),
            }
        }
        self.length.set(self.jobs.waiting());
    }
}

impl WorkQueue {
    /// Returns a shared counter of the jobs waiting in `lane`.
    pub(crate) fn length(&self, lane: Lane) -> QueueLength {
        match lane {
            Lane::Inline | Lane::Brief => self.brief.length.clone(),
            Lane::Short => self.short.length.clone(),
            Lane::Heavy => self.heavy.length.clone(),
            Lane::Setup => self.setups.length.clone(),
        }
    }
}

impl Actor for WorkQueue {
    type Context = Context<Self>;
}

impl Handler<RunQuantum> for WorkQueue {
    type Result = ();

    fn handle(&mut self, quantum: RunQuantum, _: &mut Self::Context) {
        match quantum.quantum.lane {
            Lane::Inline | Lane::Brief => self.brief.push(quantum),
            Lane::Short => self.short.push(quantum),
            Lane::Heavy => self.heavy.push(HeavyJob::Quantum(quantum)),
            Lane::Setup => self.setups.push(HeavyJob::Quantum(quantum)),
        }
    }
}

impl Handler<RunSetup> for WorkQueue {
    type Result = ();

    fn handle(&mut self, setup: RunSetup, _: &mut Self::Context) {
        self.setups.push(HeavyJob::Setup(setup));
    }
}

impl Handler<WorkerReady> for WorkQueue {
    type Result = ();

    fn handle(&mut self, ready: WorkerReady, _: &mut Self::Context) {
        match ready.lane {
            Lane::Inline | Lane::Brief => self.brief.add_worker(ready),
            Lane::Short => self.short.add_worker(ready),
            Lane::Heavy => self.heavy.add_worker(ready),
            Lane::Setup => self.setups.add_worker(ready),
        }
    }
}

impl Handler<Expedite> for WorkQueue {
    type Result = ();

    fn handle(&mut self, Expedite(session): Expedite, _: &mut Self::Context) {
        let is_match = |run: &RunQuantum| run.quantum.session == session;
        self.short.waiting.expedite(is_match);
        self.heavy.jobs.expedite(|job| matches!(job, HeavyJob::Quantum(run) if is_match(run)));
    }
}
