//! The way of inline runs: to a worker on the session's own thread, past the queue of the others, while few of them
//! wait.
//!
//! Working a change into a small settled system takes less time than waking a worker for it. What counts as inline,
//! and how many runs may wait, is decided by `policy::scheduling`.

use actix::Recipient;

use crate::policy::scheduling::{QueueLength, inline_waiting_max};
use crate::session::messages::RunQuantum;

/// The way from the sessions of a thread to the worker for inline runs, which is on that thread, too, and in whose
/// mailbox they wait.
#[derive(Clone)]
pub struct InlineRuns {
    worker: Recipient<RunQuantum>,
    waiting: QueueLength,
    waiting_max: usize,
    /// Takes what is too much.
    queue: Recipient<RunQuantum>,
}

impl InlineRuns {
    /// To a `worker` that takes those that it begins off what is `waiting`, on a node with so many workers in the short
    /// lane, to whose `queue` goes what is too much.
    pub fn new(
        worker: Recipient<RunQuantum>,
        waiting: QueueLength,
        workers: u16,
        queue: Recipient<RunQuantum>,
    ) -> Self {
        Self { worker, waiting, waiting_max: inline_waiting_max(workers), queue }
    }

    pub fn send(&self, quantum: RunQuantum) {
        // The first does not wait: its worker is on this thread, and at rest.
        match self.waiting.count() <= self.waiting_max {
            true => {
                self.waiting.add();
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
    use weir_solver::advanced::XPartialMax;
    use weir_solver::{Options, Solver, gallery};

    use super::*;
    use crate::ids::SessionId;
    use crate::policy::announcing::UpdateEvery;
    use crate::policy::scheduling::Lane;
    use crate::runtime::moment::Moment;
    use crate::session::messages::{QuantumDone, RunSetUp};
    use crate::session::solve::{Quantum, QuantumInput, Solve};
    use weir_solver::CancelToken;

    /// Tells who it is and of which session a run is that it gets.
    struct Taker(&'static str, mpsc::UnboundedSender<(&'static str, u128)>);

    impl Actor for Taker {
        type Context = Context<Self>;
    }

    impl Handler<RunQuantum> for Taker {
        type Result = ();

        fn handle(&mut self, quantum: RunQuantum, _: &mut Self::Context) {
            self.1.send((self.0, quantum.quantum.session.bits())).expect("the test listens");
        }
    }

    impl Handler<RunSetUp> for Taker {
        type Result = ();

        fn handle(&mut self, _: RunSetUp, _: &mut Self::Context) {}
    }

    impl Handler<QuantumDone> for Taker {
        type Result = ();

        fn handle(&mut self, _: QuantumDone, _: &mut Self::Context) {}
    }

    /// A quantum of a small solve.
    pub fn run_of(session: u128, reply_to: Recipient<QuantumDone>) -> RunQuantum {
        let (a, b) = gallery::poisson_2d(4, 1).expect("the size is in range").into_parts();
        let solver = Solver::new(a, b, Options::default());
        let solver = solver.expect("options that fit");
        let quantum = Quantum {
            session: SessionId::from_bits(session),
            solve: Box::new(Solve::new(solver, XPartialMax::All, UpdateEvery::Auto)),
            input: QuantumInput::default(),
            lane: Lane::Inline,
            budget: Duration::from_micros(200),
            waiting_edits: QueueLength::default(),
            asked_at: Moment::default(),
            unwanted: CancelToken::new(),
        };
        RunQuantum { quantum: Box::new(quantum), reply_to }
    }

    #[test]
    fn inline_runs_wait_for_their_thread_and_go_to_others_when_too_many_do() {
        actix::System::new().block_on(async {
            let (telling, mut told) = mpsc::unbounded_channel();
            let [beside, elsewhere] =
                ["beside", "elsewhere"].map(|name| Taker(name, telling.clone()).start());
            // Two may wait.
            let waiting = QueueLength::default();
            let worker = beside.clone().recipient();
            let runs = InlineRuns::new(worker, waiting.clone(), 16, elsewhere.clone().recipient());
            let send = |session| runs.send(run_of(session, beside.clone().recipient()));
            (0..4).for_each(send);
            waiting.take_off();
            (4..6).for_each(send);
            let mut took = vec![];
            while took.len() < 6 {
                took.push(told.recv().await.expect("a run"));
            }
            let (own, others): (Vec<_>, Vec<_>) =
                took.iter().partition(|(who, _)| *who == "beside");
            let sessions = |runs: Vec<(_, u128)>| runs.into_iter().map(|(_, session)| session);
            assert!(sessions(own).eq([0, 1, 2, 4]) && sessions(others).eq([3, 5]));
        });
    }
}
