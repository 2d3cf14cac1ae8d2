//! Runs one quantum, or one set-up of a live session, at a time on the thread that it is given. Owns no state
//! between them; a panic in numeric code loses that one solve or set-up and is reported, the worker goes
//! on.
//!
//! In a simulated world code takes no time. The worker therefore holds a result back for as long as the work would
//! have taken. So faults can strike in the middle of a solve.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use actix::fut::{ActorFutureExt, wrap_future};
use actix::{Actor, Addr, AsyncContext, Context, Handler, Recipient};
use weir_solver::advanced::{EngineName, SolverExt, Work};

use crate::ids::{SessionId, WorkerId};
use crate::node::messages::WorkerReady;
use crate::policy::scheduling::{Lane, QuantumBudget, QueueLength};
use crate::runtime::environment::Environment;
use crate::runtime::event::Event;
use crate::runtime::stopwatch::Stopwatch;
use crate::session::messages::{QuantumDone, RunQuantum, RunSetUp, SetUpDone};
use crate::session::solve::{FinishedSetUp, Quantum, QuantumReport, Solve, WorkerFailure};

/// After so many inline runs their sessions get a turn, which are on the same thread, to tell what came of them.
const INLINE_RUNS_AT_ONCE: u64 = 4;

/// The actor that computes.
pub struct SolverWorker {
    worker: WorkerId,
    lane: Lane,
    /// Work that waits in its lane.
    queue_length: QueueLength,
    environment: Environment,
    /// Inline runs.
    begun: u64,
    /// Waits to be told that it is ready for more; who runs what is brief has it in its mailbox.
    queue: Option<Recipient<WorkerReady>>,
    /// The queue drops its handle with the quantum that it sends. An actor without a handle anywhere
    /// stops at its next look, perhaps before it has seen that quantum.
    own_address: Option<Addr<Self>>,
}

impl SolverWorker {
    pub fn new(
        worker: WorkerId,
        (lane, queue_length): (Lane, QueueLength),
        environment: Environment,
        queue: Option<Recipient<WorkerReady>>,
    ) -> Self {
        Self { worker, lane, queue_length, environment, begun: 0, queue, own_address: None }
    }

    fn report_ready(&self, ctx: &Context<Self>) {
        let Some(queue) = &self.queue else { return };
        let (run, set_up) = (ctx.address().recipient(), ctx.address().recipient());
        let (worker, lane) = (self.worker, self.lane);
        queue.do_send(WorkerReady { worker, lane, run, set_up });
    }

    fn deliver(&self, answer: FinishedQuantum, ctx: &Context<Self>) {
        let FinishedQuantum { session, reply_to, returned } = answer;
        let worker = self.worker;
        self.environment.recorder.record(match &returned {
            Ok((solve, report)) => Event::QuantumDone {
                session,
                worker,
                iteration: solve.solver().iteration(),
                updates: report.reports.len() as u64,
                took: report.took,
                state: solve.reached(report),
            },
            Err(WorkerFailure { message }) => {
                Event::QuantumFailed { session, worker, message: message.clone() }
            }
        });
        // One reply per request. A session that is gone by now no longer wants it.
        reply_to.do_send(QuantumDone { returned });
        self.report_ready(ctx);
    }
}

impl SolverWorker {
    fn deliver_set_up(
        &self,
        session: SessionId,
        engine: EngineName,
        reply_to: &Recipient<SetUpDone>,
        finished: Option<FinishedSetUp>,
        ctx: &Context<Self>,
    ) {
        let worker = self.worker;
        self.environment.recorder.record(match &finished {
            Some(FinishedSetUp { made: Err(WorkerFailure { message }), .. }) => {
                Event::SetupFailed { session, worker, engine, message: message.clone() }
            }
            Some(FinishedSetUp { made: Ok(_), took }) => {
                Event::SetupDone { session, worker, engine, took: *took }
            }
            None => Event::SetupDone { session, worker, engine, took: Duration::ZERO },
        });
        // One reply per request. A session that is gone by now no longer wants it.
        reply_to.do_send(SetUpDone { finished });
        self.report_ready(ctx);
    }

    /// Goes on when what the work was charged has passed, and does nothing else before; at once where time is
    /// measured.
    fn when_paid(
        &mut self,
        stopwatch: &Stopwatch,
        ctx: &mut Context<Self>,
        then: impl FnOnce(&mut Self, &mut Context<Self>) + 'static,
    ) {
        let unpaid = stopwatch.unpaid();
        if unpaid.is_zero() {
            then(self, ctx);
        } else {
            let paid = wrap_future::<_, Self>(self.environment.clock.sleep(unpaid));
            ctx.wait(paid.map(|(), worker, ctx| then(worker, ctx)));
        }
    }
}

/// A quantum that was run and waits until its time has passed.
struct FinishedQuantum {
    session: SessionId,
    reply_to: Recipient<QuantumDone>,
    returned: Result<(Box<Solve>, QuantumReport), WorkerFailure>,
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
        let RunQuantum { quantum, reply_to } = quantum;
        let Quantum { session, mut solve, input, lane, budget, waiting_edits, asked_at, unwanted } =
            *quantum;
        if self.lane == Lane::Inline {
            self.queue_length.take_off();
            self.begun += 1;
            let others_wait = self.queue_length.count() > 0;
            if others_wait && self.begun.is_multiple_of(INLINE_RUNS_AT_ONCE) {
                ctx.wait(wrap_future(tokio::task::yield_now()));
            }
        }
        let waited = self.environment.clock.now().since(asked_at);
        let started = Event::QuantumStarted { session, worker: self.worker, waited };
        self.environment.recorder.record(started);

        let queue = self.queue_length.clone();
        let budget = QuantumBudget { fair: budget, queue, edits: waiting_edits, lane };
        let mut stopwatch = self.environment.stopwatch();
        for fault in self.environment.memory_faults(session) {
            solve.solver_mut().suffer(fault);
        }
        let is_to_fail = solve.solver().is_settled() && self.environment.fails_worker();
        let ran = catch_unwind(AssertUnwindSafe(|| match unwanted.is_cancelled() {
            // Without the hook that tells of a panic: this one is known.
            _ if is_to_fail => resume_unwind(Box::new("it was to fail")),
            true => QuantumReport::default(),
            false => solve.run(input, &budget, &mut stopwatch, &unwanted),
        }));
        let returned = match ran {
            Ok(report) => Ok((solve, report)),
            Err(panic) => Err(WorkerFailure { message: panic_message(panic.as_ref()) }),
        };
        let answer = FinishedQuantum { session, reply_to, returned };
        self.when_paid(&stopwatch, ctx, move |worker, ctx| worker.deliver(answer, ctx));
    }
}

impl Handler<RunSetUp> for SolverWorker {
    type Result = ();

    fn handle(&mut self, set_up: RunSetUp, ctx: &mut Self::Context) {
        let RunSetUp { session, job, asked_at, unwanted, reply_to } = set_up;
        let (engine, waited) = (job.engine(), self.environment.clock.now().since(asked_at));
        let started = Event::SetupStarted { session, worker: self.worker, engine, waited };
        self.environment.recorder.record(started);

        let mut stopwatch = self.environment.stopwatch();
        let made = match unwanted.is_cancelled() {
            true => None,
            false => Some(catch_unwind(AssertUnwindSafe(|| Box::new(job.run())))),
        };
        let finished = made.map(|made| match made {
            Ok(made) => {
                let took = stopwatch.lap(made.work());
                FinishedSetUp { made: Ok(made), took }
            }
            Err(panic) => {
                let took = stopwatch.lap(Work::default());
                let failure = WorkerFailure { message: panic_message(panic.as_ref()) };
                FinishedSetUp { made: Err(failure), took }
            }
        });
        self.when_paid(&stopwatch, ctx, move |worker, ctx| {
            worker.deliver_set_up(session, engine, &reply_to, finished, ctx);
        });
    }
}

fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic
        .downcast_ref::<&str>()
        .map(|text| (*text).to_owned())
        .or_else(|| panic.downcast_ref::<String>().cloned());
    text.unwrap_or_else(|| "panic without a message".to_owned())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::mpsc;

    use super::*;
    use crate::ids::NodeId;
    use crate::runtime::clock::Clock;
    use crate::runtime::environment::tests::environment;
    use crate::runtime::recorder::{EventSink, Record, Recorder};
    use crate::session::inline_runs::tests::run_of;

    /// Stands where the queue stands, and keeps no handle to a worker.
    struct Forgetful(mpsc::UnboundedSender<actix::WeakRecipient<RunQuantum>>);

    impl Actor for Forgetful {
        type Context = Context<Self>;
    }

    impl Handler<WorkerReady> for Forgetful {
        type Result = ();

        fn handle(&mut self, ready: WorkerReady, _: &mut Self::Context) {
            self.0.send(ready.run.downgrade()).unwrap();
        }
    }

    /// Writes down when a run begins, and when its session is told.
    struct Noting(Arc<std::sync::Mutex<Vec<&'static str>>>);

    impl EventSink for Noting {
        fn accept(&self, record: Record) {
            if let Event::QuantumStarted { .. } = record.event {
                self.0.lock().unwrap().push("begun");
            }
        }
    }

    impl Actor for Noting {
        type Context = Context<Self>;
    }

    impl Handler<QuantumDone> for Noting {
        type Result = ();

        fn handle(&mut self, _: QuantumDone, _: &mut Self::Context) {
            self.0.lock().unwrap().push("told");
        }
    }

    #[test]
    fn sessions_are_told_between_the_inline_runs_of_others() {
        actix::System::new().block_on(async {
            let notes = Arc::<std::sync::Mutex<Vec<_>>>::default();
            let session = Noting(Arc::clone(&notes)).start();
            let waiting = QueueLength::default();
            let lane = (Lane::Inline, waiting.clone());
            let clock = Clock::system();
            let noting = Arc::new(Noting(Arc::clone(&notes)));
            let recorder = Recorder::new(NodeId(0), clock.clone(), noting);
            let environment = Environment { recorder, ..environment(clock) };
            let worker = SolverWorker::new(WorkerId(0), lane, environment, None).start();
            for number in 0..12 {
                waiting.add();
                worker.do_send(run_of(number, session.clone().recipient()));
            }
            while notes.lock().unwrap().len() < 24 {
                tokio::task::yield_now().await;
            }
            let notes = notes.lock().unwrap();
            let first_told = notes.iter().position(|note| *note == "told");
            assert_eq!(first_told, Some(INLINE_RUNS_AT_ONCE as usize), "{notes:?}");
            assert_eq!(waiting.count(), 0);
        });
    }

    #[test]
    fn a_worker_to_which_nobody_holds_a_handle_goes_on() {
        actix::System::new().block_on(async {
            let (sent, mut received) = mpsc::unbounded_channel();
            let environment = environment(Clock::system());
            let queue = Forgetful(sent).start().recipient();
            SolverWorker::new(
                WorkerId(0),
                (Lane::Short, QueueLength::default()),
                environment,
                Some(queue),
            )
            .start();
            let worker = received.recv().await.expect("a worker reports when it starts");
            // Long enough for its context to look around once more.
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            assert!(worker.upgrade().is_some_and(|worker| worker.connected()));
        });
    }
}
