//! The worker actor, which runs one quantum or one background setup at a time and holds no solver
//! state between jobs. A panic in numerical code is caught and reported: that solve or setup is
//! lost, but the worker continues.
//!
//! In a simulation, code takes no virtual time. The worker therefore delays each result by the time
//! that the work would have taken, so that faults can occur in the middle of a solve.

use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, Addr, AsyncContext, Context, Handler, Recipient};
use weir_policy::ids::{SessionId, WorkerId};
use weir_policy::scheduling::{Lane, QueueLength};
use weir_runtime::environment::Environment;
use weir_runtime::event::Event;
use weir_runtime::origin::Scope;
use weir_runtime::panics;
use weir_runtime::stopwatch::Stopwatch;
use weir_session::messages::{RunQuantum, RunSetup, SetupDone};
use weir_session::quantum_run::QuantumRun;
use weir_session::solve::{FinishedSetup, WorkerFailure};
use weir_solver::advanced::{Strategy, Work};

use crate::messages::WorkerReady;
use crate::placement::with_setup_threads;

/// The actor that runs quanta (time slices of a solve) and background setups.
pub(crate) struct SolverWorker {
    worker: WorkerId,
    lane: Lane,
    /// Number of jobs waiting in the queue that this worker serves, which
    /// affects how long a time slice may run.
    queue_length: QueueLength,
    environment: Environment,
    queue: Recipient<WorkerReady>,
    /// Keeps the actor alive. The queue drops its address after sending a quantum, and an actor
    /// with no address can stop before handling that quantum.
    own_address: Option<Addr<Self>>,
}

impl SolverWorker {
    pub(crate) fn new(
        worker: WorkerId,
        lane: Lane,
        queue_length: QueueLength,
        environment: Environment,
        queue: Recipient<WorkerReady>,
    ) -> Self {
        Self { worker, lane, queue_length, environment, queue, own_address: None }
    }

    fn report_ready(&self, ctx: &Context<Self>) {
        let run = ctx.address().recipient();
        let setup = ctx.address().recipient();
        self.queue.do_send(WorkerReady { worker: self.worker, lane: self.lane, run, setup });
    }

    fn deliver_setup(
        &self,
        session: SessionId,
        scope: &Scope,
        strategy: Strategy,
        reply_to: &Recipient<SetupDone>,
        finished: Option<FinishedSetup>,
        ctx: &Context<Self>,
    ) {
        let worker = self.worker;
        self.environment.recorder.record_in(
            scope,
            match &finished {
                Some(FinishedSetup {
                    result: Err(WorkerFailure { message, backtrace }), ..
                }) => Event::SetupFailed {
                    session,
                    worker,
                    strategy,
                    message: message.clone(),
                    backtrace: backtrace.clone(),
                },
                Some(FinishedSetup { result: Ok(_), elapsed }) => {
                    Event::SetupDone { session, worker, strategy, elapsed: *elapsed }
                }
                None => Event::SetupDone { session, worker, strategy, elapsed: Duration::ZERO },
            },
        );
        // Exactly one reply per request. It is dropped if the session has stopped.
        reply_to.do_send(SetupDone { finished });
        self.report_ready(ctx);
    }

    /// Blocks the actor until the simulated CPU has spent the time charged to `stopwatch`, then calls
    /// `callback`. With a real clock, calls it immediately.
    fn after_simulated_time(
        &mut self,
        stopwatch: &Stopwatch,
        ctx: &mut Context<Self>,
        callback: impl FnOnce(&mut Self, &mut Context<Self>) + 'static,
    ) {
        let Some(cpu) = &self.environment.cpu else { return callback(self, ctx) };
        let running = cpu.run_on_worker(self.lane.priority(), stopwatch.charged_time());
        let running = wrap_future::<_, Self>(running);
        ctx.wait(running.map(|(), worker, ctx| callback(worker, ctx)));
    }
}

impl Actor for SolverWorker {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.own_address = Some(ctx.address());
        self.report_ready(ctx);
    }
}

impl Handler<RunQuantum> for SolverWorker {
    type Result = ();

    fn handle(&mut self, quantum: RunQuantum, ctx: &mut Self::Context) {
        let RunQuantum { quantum, scope, reply_to } = quantum;
        let (run, stopwatch) =
            QuantumRun::new(*quantum, self.worker, self.queue_length.clone(), &self.environment);
        self.after_simulated_time(&stopwatch, ctx, move |worker, ctx| {
            // Exactly one reply per request. It is dropped if the session has stopped.
            reply_to.do_send(run.finish(&worker.environment.recorder, &scope));
            worker.report_ready(ctx);
        });
    }
}

impl Handler<RunSetup> for SolverWorker {
    type Result = ();

    fn handle(&mut self, setup: RunSetup, ctx: &mut Self::Context) {
        let RunSetup { session, job, scope, requested_at, cancel, reply_to } = setup;
        let strategy = job.strategy();
        let waited = self.environment.clock.now().since(requested_at);
        let started = Event::SetupStarted { session, worker: self.worker, strategy, waited };
        self.environment.recorder.record(started);

        let mut stopwatch = self.environment.stopwatch();
        let run = || Box::new(with_setup_threads(|| job.run()));
        let result = if cancel.is_cancelled() { None } else { Some(panics::catch(run)) };
        let finished = result.map(|result| match result {
            Ok(result) => {
                let elapsed = stopwatch.lap(result.work());
                FinishedSetup { result: Ok(result), elapsed }
            }
            Err(failure) => {
                let elapsed = stopwatch.lap(Work::default());
                FinishedSetup { result: Err(failure), elapsed }
            }
        });
        self.after_simulated_time(&stopwatch, ctx, move |worker, ctx| {
            worker.deliver_setup(session, &scope, strategy, &reply_to, finished, ctx);
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;
    use weir_policy::ids::NodeId;
    use weir_runtime::clock::Clock;
    use weir_runtime::entropy::Entropy;
    use weir_runtime::origin::Scope;
    use weir_runtime::recorder::{EventSink, Record, Recorder};
    use weir_runtime::stopwatch::WorkCost;

    use super::*;

    /// A fake work queue that holds no strong address of its worker.
    struct WeakQueue(mpsc::UnboundedSender<actix::WeakRecipient<RunQuantum>>);

    impl Actor for WeakQueue {
        type Context = Context<Self>;
    }

    impl Handler<WorkerReady> for WeakQueue {
        type Result = ();

        fn handle(&mut self, ready: WorkerReady, _: &mut Self::Context) {
            self.0.send(ready.run.downgrade()).unwrap();
        }
    }

    struct NullSink;

    impl EventSink for NullSink {
        fn accept(&self, _: Record, _: &Scope) {}
    }

    fn environment(clock: Clock) -> Environment {
        let node = NodeId::default();
        Environment {
            node,
            entropy: Entropy::seeded(1, node),
            recorder: Recorder::new(node, clock.clone(), std::sync::Arc::new(NullSink)),
            clock,
            work_cost: WorkCost::Measured,
            cpu: None,
            links: None,
            keys: None,
            fault_injector: None,
        }
    }

    #[test]
    fn worker_survives_without_external_handles() {
        actix::System::new().block_on(async {
            let (sender, mut receiver) = mpsc::unbounded_channel();
            let environment = environment(Clock::system());
            let queue = WeakQueue(sender).start().recipient();
            SolverWorker::new(WorkerId(0), Lane::Short, QueueLength::default(), environment, queue)
                .start();
            let worker =
                receiver.recv().await.expect("a worker reports that it is ready at startup");
            // Let the worker's context be polled again, which would stop an actor with no address.
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            assert!(worker.upgrade().is_some_and(|worker| worker.connected()));
        });
    }
}
