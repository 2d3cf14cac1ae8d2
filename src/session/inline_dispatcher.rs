//! The way of inline runs: to a worker on the session's own thread, past the queue of the others, while few of them
//! wait.
//!
//! Working a change into a small settled system takes less time than waking a worker for it. What counts as inline,
//! and how many runs may wait, is decided by `policy::scheduling`.

use actix::Recipient;

use crate::policy::scheduling::{QueueLength, max_inline_waiting};
use crate::session::messages::RunQuantum;

/// The way from the sessions of a thread to the worker for inline runs, which is on that thread, too, and in whose
/// mailbox they wait.
#[derive(Clone)]
pub struct InlineDispatcher {
    worker: Recipient<RunQuantum>,
    waiting: QueueLength,
    max_waiting: usize,
    /// Takes what is too much.
    queue: Recipient<RunQuantum>,
}

impl InlineDispatcher {
    /// To a `worker` that takes those that it begins off what is `waiting`, on a node with so many workers in the short
    /// lane, to whose `queue` goes what is too much.
    pub fn new(
        worker: Recipient<RunQuantum>,
        waiting: QueueLength,
        workers: u16,
        queue: Recipient<RunQuantum>,
    ) -> Self {
        Self { worker, waiting, max_waiting: max_inline_waiting(workers), queue }
    }

    pub fn send(&self, quantum: RunQuantum) {
        // The first does not wait: its worker is on this thread, and at rest.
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

    /// Tells who it is and of which session a run is that it gets.
    struct FakeWorker(&'static str, mpsc::UnboundedSender<(&'static str, u128)>);

    impl Actor for FakeWorker {
        type Context = Context<Self>;
    }

    impl Handler<RunQuantum> for FakeWorker {
        type Result = ();

        fn handle(&mut self, quantum: RunQuantum, _: &mut Self::Context) {
            self.1.send((self.0, quantum.quantum.session.bits())).expect("the test listens");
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

    /// A quantum of a small solve.
    pub fn small_quantum(session: u128, reply_to: Recipient<QuantumDone>) -> RunQuantum {
        let (a, b) = gallery::poisson_2d(4, 1).expect("the size is in range").into_parts();
        let solver = Solver::new(a, b, Options::default());
        let solver = solver.expect("options that fit");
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
        RunQuantum { quantum: Box::new(quantum), reply_to }
    }

    #[test]
    fn inline_quanta_overflow_to_the_work_queue() {
        actix::System::new().block_on(async {
            let (sender, mut receiver) = mpsc::unbounded_channel();
            let [inline, overflow] =
                ["beside", "elsewhere"].map(|name| FakeWorker(name, sender.clone()).start());
            // Two may wait.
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
                received.push(receiver.recv().await.expect("a run"));
            }
            let (inlined, overflowed): (Vec<_>, Vec<_>) =
                received.iter().partition(|(worker_name, _)| *worker_name == "beside");
            let sessions =
                |dispatcher: Vec<(_, u128)>| dispatcher.into_iter().map(|(_, session)| session);
            assert!(sessions(inlined).eq([0, 1, 2, 4]) && sessions(overflowed).eq([3, 5]));
        });
    }
}
