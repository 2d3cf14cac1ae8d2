//! Dispatch of inline quanta to a worker on the session's own thread, bypassing the shared work
//! queue while few are waiting.
//!
//! Applying an update to a small settled system is faster than waking another thread.
//! `policy::scheduling` decides which quanta run inline and how many may wait.

use actix::Recipient;

use crate::policy::scheduling::{QueueLength, max_inline_waiting};
use crate::session::messages::RunQuantum;

/// Routes very short solver time slices (inline quanta) to the worker on the session's own thread,
/// in whose mailbox they wait, to avoid a thread switch.
#[derive(Clone)]
pub struct InlineDispatcher {
    worker: Recipient<RunQuantum>,
    waiting: QueueLength,
    max_waiting: usize,
    /// The node's shared work queue, which takes solver time slices when too many are waiting for
    /// this thread's own worker.
    queue: Recipient<RunQuantum>,
}

impl InlineDispatcher {
    /// Creates a dispatcher for `worker`, which must decrement `waiting` whenever it starts a
    /// quantum.
    ///
    /// `workers` is the number of short-lane workers on the node. Overflow goes to `queue`.
    pub fn new(
        worker: Recipient<RunQuantum>,
        waiting: QueueLength,
        workers: u16,
        queue: Recipient<RunQuantum>,
    ) -> Self {
        Self { worker, waiting, max_waiting: max_inline_waiting(workers), queue }
    }

    /// Sends a quantum to the inline worker, or to the shared queue if too many are waiting.
    pub fn send(&self, quantum: RunQuantum) {
        // `<=` because the first quantum does not wait: its worker shares this thread and is idle.
        match self.waiting.count() <= self.max_waiting {
            true => {
                self.waiting.increment();
                self.worker.do_send(quantum);
            }
            false => self.queue.do_send(quantum),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use actix::{Actor, Context, Handler};
    use tokio::sync::mpsc;
    use weir_solver::advanced::PartialXLimit;
    use weir_solver::{Options, Solver, gallery};

    use super::*;
    use crate::ids::SessionId;
    use crate::policy::publish_interval::UpdateEvery;
    use crate::policy::scheduling::Lane;
    use crate::runtime::moment::Moment;
    use crate::session::messages::{QuantumDone, RunSetup};
    use crate::session::solve::{Quantum, QuantumInput, Solve};
    use weir_solver::CancelToken;

    /// A worker that reports its own name and the session of each quantum that it receives.
    struct FakeWorker(&'static str, mpsc::UnboundedSender<(&'static str, u128)>);

    impl Actor for FakeWorker {
        type Context = Context<Self>;
    }

    impl Handler<RunQuantum> for FakeWorker {
        type Result = ();

        fn handle(&mut self, quantum: RunQuantum, _: &mut Self::Context) {
            self.1
                .send((self.0, quantum.quantum.session.bits()))
                .expect("the test holds the receiver");
        }
    }

    impl Handler<RunSetup> for FakeWorker {
        type Result = ();

        fn handle(&mut self, _: RunSetup, _: &mut Self::Context) {}
    }

    impl Handler<QuantumDone> for FakeWorker {
        type Result = ();

        fn handle(&mut self, _: QuantumDone, _: &mut Self::Context) {}
    }

    /// Builds a test request to run the solver of a small Poisson system for 200 µs on the
    /// session's own thread.
    pub fn small_quantum(session: u128, reply_to: Recipient<QuantumDone>) -> RunQuantum {
        let (a, b) = gallery::poisson_2d(4, 1).expect("the size is in range").into_parts();
        let solver = Solver::new(a, b, Options::default());
        let solver = solver.expect("the default options are valid");
        let quantum = Quantum {
            session: SessionId::from_bits(session),
            solve: Box::new(Solve::new(solver, PartialXLimit::All, UpdateEvery::Auto)),
            input: QuantumInput::default(),
            lane: Lane::Inline,
            budget: Duration::from_micros(200),
            pending_edits: QueueLength::default(),
            requested_at: Moment::default(),
            cancel: CancelToken::new(),
        };
        RunQuantum { quantum: Box::new(quantum), scope: Default::default(), reply_to }
    }

    #[test]
    fn inline_quanta_overflow_to_the_work_queue() {
        actix::System::new().block_on(async {
            let (sender, mut receiver) = mpsc::unbounded_channel();
            let [inline, overflow] =
                ["inline", "overflow"].map(|name| FakeWorker(name, sender.clone()).start());
            // With 16 workers, two quanta may wait.
            let waiting = QueueLength::default();
            let worker = inline.clone().recipient();
            let dispatcher =
                InlineDispatcher::new(worker, waiting.clone(), 16, overflow.clone().recipient());
            let send =
                |session| dispatcher.send(small_quantum(session, inline.clone().recipient()));
            (0..4).for_each(send);
            waiting.decrement();
            (4..6).for_each(send);
            let mut received = vec![];
            while received.len() < 6 {
                received.push(receiver.recv().await.expect("every quantum reaches a worker"));
            }
            let (inlined, overflowed): (Vec<_>, Vec<_>) =
                received.iter().partition(|(worker_name, _)| *worker_name == "inline");
            let sessions =
                |dispatcher: Vec<(_, u128)>| dispatcher.into_iter().map(|(_, session)| session);
            assert!(sessions(inlined).eq([0, 1, 2, 4]) && sessions(overflowed).eq([3, 5]));
        });
    }
}
