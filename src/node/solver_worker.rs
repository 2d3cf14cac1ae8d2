//! The worker actor, which runs one quantum or one background setup at a time and holds no solver
//! state between jobs. A panic in numerical code is caught and reported: that solve or setup is
//! lost, but the worker continues.
//!
//! In a simulation, code takes no virtual time. The worker therefore delays each result by the time
//! that the work would have taken, so that faults can occur in the middle of a solve.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, Addr, AsyncContext, Context, Handler, Recipient};
use weir_solver::advanced::{SolverExt, Strategy, Work};

use crate::ids::{SessionId, WorkerId};
use crate::node::messages::WorkerReady;
use crate::policy::scheduling::{Lane, QuantumBudget, QueueLength};
use crate::runtime::environment::Environment;
use crate::runtime::event::Event;
use crate::runtime::origin::Scope;
use crate::runtime::panics;
use crate::runtime::stopwatch::Stopwatch;
use crate::session::messages::{QuantumDone, RunQuantum, RunSetup, SetupDone};
use crate::session::solve::{FinishedSetup, Quantum, QuantumReport, Solve, WorkerFailure};

/// Number of inline runs (short jobs that run on a session's own thread) after which a worker with
/// a backlog yields, so that the sessions on its thread can publish their results.
const INLINE_RUNS_PER_YIELD: u64 = 4;

/// The actor that runs quanta (time slices of a solve) and background setups.
pub struct SolverWorker {
    worker: WorkerId,
    lane: Lane,
    /// Number of jobs waiting in the queue that this worker serves (inline, short or heavy), which
    /// affects how long a time slice may run.
    queue_length: QueueLength,
    environment: Environment,
    /// Number of jobs that this worker has run in the inline lane, that is, on the sessions' own
    /// thread.
    inline_runs: u64,
    /// The queue to notify when the worker is ready; `None` for an inline worker, which receives
    /// jobs directly in its mailbox.
    queue: Option<Recipient<WorkerReady>>,
    /// Keeps the actor alive. The queue drops its address after sending a quantum, and an actor
    /// with no address can stop before handling that quantum.
    own_address: Option<Addr<Self>>,
}

impl SolverWorker {
    pub fn new(
        worker: WorkerId,
        (lane, queue_length): (Lane, QueueLength),
        environment: Environment,
        queue: Option<Recipient<WorkerReady>>,
    ) -> Self {
        Self { worker, lane, queue_length, environment, inline_runs: 0, queue, own_address: None }
    }

    fn report_ready(&self, ctx: &Context<Self>) {
        let Some(queue) = &self.queue else { return };
        let (run, setup) = (ctx.address().recipient(), ctx.address().recipient());
        let (worker, lane) = (self.worker, self.lane);
        queue.do_send(WorkerReady { worker, lane, run, setup });
    }

    fn deliver(&self, finished: FinishedQuantum, ctx: &Context<Self>) {
        let FinishedQuantum { session, scope, reply_to, result } = finished;
        let worker = self.worker;
        self.environment.recorder.record_in(
            &scope,
            match &result {
                Ok((solve, report)) => Event::QuantumDone {
                    session,
                    worker,
                    iteration: solve.solver().iterations(),
                    updates: report.reports.len() as u64,
                    elapsed: report.elapsed,
                    state: solve.last_state(report),
                },
                Err(WorkerFailure { message, backtrace }) => Event::QuantumFailed {
                    session,
                    worker,
                    message: message.clone(),
                    backtrace: backtrace.clone(),
                },
            },
        );
        // Exactly one reply per request. It is dropped if the session has stopped.
        reply_to.do_send(QuantumDone { result });
        self.report_ready(ctx);
    }
}

impl SolverWorker {
    fn deliver_setup(
        &self,
        (session, scope): (SessionId, &Scope),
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

    /// Blocks the actor for the simulated time charged to `stopwatch`, then calls `callback`. With
    /// a real clock, calls it immediately.
    fn after_simulated_time(
        &mut self,
        stopwatch: &Stopwatch,
        ctx: &mut Context<Self>,
        callback: impl FnOnce(&mut Self, &mut Context<Self>) + 'static,
    ) {
        let remaining = stopwatch.charged_time();
        if remaining.is_zero() {
            callback(self, ctx);
        } else {
            let delay = wrap_future::<_, Self>(self.environment.clock.sleep(remaining));
            ctx.wait(delay.map(|(), worker, ctx| callback(worker, ctx)));
        }
    }
}

/// The result of one time slice of a session's solve (a quantum): the solver and its report, or the
/// worker's failure. It is held back until the slice's simulated duration has elapsed.
struct FinishedQuantum {
    session: SessionId,
    scope: Arc<Scope>,
    reply_to: Recipient<QuantumDone>,
    result: Result<(Box<Solve>, QuantumReport), WorkerFailure>,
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
        let Quantum {
            session,
            mut solve,
            input,
            lane,
            budget,
            pending_edits,
            requested_at,
            cancel,
        } = *quantum;
        if self.lane == Lane::Inline {
            self.queue_length.decrement();
            self.inline_runs += 1;
            let has_backlog = self.queue_length.count() > 0;
            if has_backlog && self.inline_runs.is_multiple_of(INLINE_RUNS_PER_YIELD) {
                ctx.wait(wrap_future(tokio::task::yield_now()));
            }
        }
        let waited = self.environment.clock.now().since(requested_at);
        let started = Event::QuantumStarted { session, worker: self.worker, waited };
        self.environment.recorder.record(started);

        let queue = self.queue_length.clone();
        let budget = QuantumBudget { fair_share: budget, queue, edits: pending_edits, lane };
        let mut stopwatch = self.environment.stopwatch();
        if let Some(injector) = &self.environment.fault_injector {
            solve.set_observer(session, injector.clone());
        }
        for fault in self.environment.memory_faults(session) {
            solve.solver_mut().inject_fault(fault);
        }
        let inject_panic =
            solve.solver().is_settled() && self.environment.should_fail_worker(session);
        let result = panics::catch(|| match cancel.is_cancelled() {
            // `resume_unwind` skips the panic hook, so the injected panic is not printed.
            _ if inject_panic => resume_unwind(Box::new("injected worker failure")),
            true => QuantumReport::default(),
            false => solve.run(input, &budget, &mut stopwatch, &cancel),
        })
        .map(|report| (solve, report));
        let finished = FinishedQuantum { session, scope, reply_to, result };
        self.after_simulated_time(&stopwatch, ctx, move |worker, ctx| {
            worker.deliver(finished, ctx)
        });
    }
}

impl Handler<RunSetup> for SolverWorker {
    type Result = ();

    fn handle(&mut self, setup: RunSetup, ctx: &mut Self::Context) {
        let RunSetup { session, job, scope, requested_at, cancel, reply_to } = setup;
        let (strategy, waited) = (job.strategy(), self.environment.clock.now().since(requested_at));
        let started = Event::SetupStarted { session, worker: self.worker, strategy, waited };
        self.environment.recorder.record(started);

        let mut stopwatch = self.environment.stopwatch();
        let result = match cancel.is_cancelled() {
            true => None,
            false => Some(panics::catch(|| Box::new(job.run()))),
        };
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
            worker.deliver_setup((session, &scope), strategy, &reply_to, finished, ctx);
        });
    }
}

#[cfg(test)]
mod tests {

    use tokio::sync::mpsc;

    use super::*;
    use crate::ids::NodeId;
    use crate::runtime::clock::Clock;
    use crate::runtime::environment::tests::environment;
    use crate::runtime::recorder::{EventSink, Record, Recorder};
    use crate::session::inline_dispatcher::tests::small_quantum;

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

    /// Logs the start of each quantum and the delivery of its result.
    struct EventLog(Arc<std::sync::Mutex<Vec<&'static str>>>);

    impl EventSink for EventLog {
        fn accept(&self, record: Record, _: &Scope) {
            if let Event::QuantumStarted { .. } = record.event {
                self.0.lock().unwrap().push("started");
            }
        }
    }

    impl Actor for EventLog {
        type Context = Context<Self>;
    }

    impl Handler<QuantumDone> for EventLog {
        type Result = ();

        fn handle(&mut self, _: QuantumDone, _: &mut Self::Context) {
            self.0.lock().unwrap().push("delivered");
        }
    }

    #[test]
    fn results_are_delivered_between_inline_runs() {
        actix::System::new().block_on(async {
            let log = Arc::<std::sync::Mutex<Vec<_>>>::default();
            let session = EventLog(Arc::clone(&log)).start();
            let waiting = QueueLength::default();
            let lane = (Lane::Inline, waiting.clone());
            let clock = Clock::system();
            let sink = Arc::new(EventLog(Arc::clone(&log)));
            let recorder = Recorder::new(NodeId(0), clock.clone(), sink);
            let environment = Environment { recorder, ..environment(clock) };
            let worker = SolverWorker::new(WorkerId(0), lane, environment, None).start();
            for number in 0..12 {
                waiting.increment();
                worker.do_send(small_quantum(number, session.clone().recipient()));
            }
            while log.lock().unwrap().len() < 24 {
                tokio::task::yield_now().await;
            }
            let log = log.lock().unwrap();
            let first_result = log.iter().position(|entry| *entry == "delivered");
            assert_eq!(first_result, Some(INLINE_RUNS_PER_YIELD as usize), "{log:?}");
            assert_eq!(waiting.count(), 0);
        });
    }

    #[test]
    fn worker_survives_without_external_handles() {
        actix::System::new().block_on(async {
            let (sender, mut receiver) = mpsc::unbounded_channel();
            let environment = environment(Clock::system());
            let queue = WeakQueue(sender).start().recipient();
            SolverWorker::new(
                WorkerId(0),
                (Lane::Short, QueueLength::default()),
                environment,
                Some(queue),
            )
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
