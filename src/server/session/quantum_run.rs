//! Runs one quantum, on a worker or on the session's own thread. A panic in numerical code is caught
//! and reported: that solve is lost, but the thread continues.

use std::panic::resume_unwind;

use weir_policy::ids::{SessionId, WorkerId};
use weir_policy::scheduling::{QuantumBudget, QueueLength};
use weir_runtime::environment::Environment;
use weir_runtime::event::Event;
use weir_runtime::origin::Scope;
use weir_runtime::panics;
use weir_runtime::recorder::Recorder;
use weir_runtime::stopwatch::Stopwatch;
use weir_solver::advanced::SolverExt;

use crate::messages::QuantumDone;
use crate::solve::{Quantum, QuantumReport, WorkerFailure};

/// The result of a quantum. A simulation holds it back until its charged time has elapsed.
pub struct QuantumRun {
    session: SessionId,
    worker: WorkerId,
    done: QuantumDone,
}

impl QuantumRun {
    /// Runs `quantum`, whose length depends on the `queue` of its lane, and returns its stopwatch too.
    pub fn new(
        quantum: Quantum,
        worker: WorkerId,
        queue: QueueLength,
        environment: &Environment,
    ) -> (Self, Stopwatch) {
        let Quantum {
            session,
            mut solve,
            input,
            lane,
            budget,
            pending_edits,
            requested_at,
            cancel,
        } = quantum;

        let waited = environment.clock.now().since(requested_at);
        environment.recorder.record(Event::QuantumStarted { session, worker, lane, waited });
        let budget = QuantumBudget { fair_share: budget, queue, edits: pending_edits, lane };
        let mut stopwatch = environment.stopwatch();

        if let Some(injector) = &environment.fault_injector {
            solve.set_observer(session, injector.clone());
        }
        for fault in environment.memory_faults(session) {
            solve.solver_mut().inject_fault(fault);
        }
        let inject_panic = solve.solver().is_settled() && environment.should_fail_worker(session);

        let result = panics::catch(|| {
            if inject_panic {
                // `resume_unwind` skips the panic hook, so the injected panic is not printed.
                resume_unwind(Box::new("injected worker failure"));
            }
            if cancel.is_cancelled() {
                QuantumReport::default()
            } else {
                solve.run(input, &budget, &mut stopwatch, &cancel)
            }
        })
        .map(|report| (solve, report));
        (Self { session, worker, done: QuantumDone { result } }, stopwatch)
    }

    /// Records the end of the quantum, and returns the message for its session.
    pub fn finish(self, recorder: &Recorder, scope: &Scope) -> QuantumDone {
        let Self { session, worker, done } = self;
        let event = match &done.result {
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
        };
        recorder.record_in(scope, event);
        done
    }
}
