//! Ending a session: the end reason, the final frames, and the state that is retained.
//!
//! If a limit is reached during a step, the session waits for that step so that its `x` is not
//! lost. Only a long setup is cancelled instead, which a factorization notices within milliseconds.
//! The setup's memory is charged to the session until it returns.

use tokio::sync::oneshot;
use weir_policy::ids::FrameSequence;
use weir_policy::tenant_quota::QuotaError;
use weir_protocol::problem::ProblemKind;
use weir_protocol::storage::record::CloseMarker;
use weir_protocol::stream::frame::{End, EndReason, FrameBody, StreamError};
use weir_runtime::event::Event;
use weir_solver::CancelToken;
use weir_solver::advanced::{Diagnosis, Outcome, StopReason};

use crate::effect::Effect;
use crate::error::NodeError;
use crate::messages::SessionEnded;
use crate::query::SolutionState;
use crate::solve::{Solve, WorkerFailure};
use crate::state::State;
use crate::state::lifecycle::{EndedSolve, Lifecycle, WorkerTask};
use crate::state::memory::MemoryUsage;
use crate::state::setup::PendingSetup;
use crate::state::summary::{milliseconds, to_solution};

impl State {
    /// Ends the session. If a worker is iterating, the end is deferred until the solve returns; a
    /// long setup is not waited for.
    pub(super) fn request_end(&mut self, reason: EndReason) {
        match &self.lifecycle {
            Lifecycle::Ended { .. } => {}
            // A drain keeps the session in the store, so it would undo a deletion.
            Lifecycle::Ending(_) if reason == EndReason::Draining => {}
            Lifecycle::OnWorker(WorkerTask::Iterations) | Lifecycle::Ending(_) => {
                self.lifecycle = Lifecycle::Ending(reason)
            }
            Lifecycle::OnWorker(WorkerTask::Setup) | Lifecycle::Local(_) | Lifecycle::Lost => {
                self.end(reason)
            }
        }
    }

    pub(super) fn end_with_outcome(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Converged { residual_norm } => {
                let detail = if self.summary.relative(residual_norm) > self.summary.tolerance {
                    "the residual is at the rounding floor: x has the best attainable accuracy"
                } else {
                    "the residual meets the tolerance"
                };
                self.end_with_detail(EndReason::Converged, detail.to_owned());
            }
            Outcome::Stopped(stop) => {
                let error = self.lifecycle.solve().and_then(Solve::error).cloned();
                let error = error.unwrap_or_else(|| Diagnosis::Stopped(stop.clone()).into());
                if let Some(hint) = error.hint() {
                    self.publish(vec![FrameBody::Error {
                        problem: StreamError {
                            kind: ProblemKind::from_solver_error(&error),
                            detail: error.to_string(),
                            hint: Some(hint.to_owned()),
                        },
                    }]);
                }

                if self.resumes_after_stop && self.log.is_stored() {
                    // The solve may be corrupted, so the session resumes from what is stored.
                    self.lifecycle = Lifecycle::Lost;
                    return self.evict_now();
                }

                // Without a hint, the error's own message says what to check.
                let detail = error.hint().map_or_else(|| error.to_string(), |_| stop.to_string());
                self.end_with_detail(end_reason(&stop), detail);
            }
        }
    }

    /// Handles a worker panic, in which the solve is lost.
    ///
    /// A persisted session is evicted, to be restored on demand. It ends instead if it was already
    /// ending (`pending_reason`) or, to avoid a crash loop, if it is not persistent and has not
    /// been solved since it was opened or last restored. A session that is not persisted always ends.
    pub(super) fn end_with_failure(
        &mut self,
        failure: &WorkerFailure,
        pending_reason: Option<EndReason>,
    ) {
        let may_resume = self.has_solved || self.stream.is_persistent();
        let will_resume = pending_reason.is_none() && may_resume && self.log.is_stored();
        let hint = if will_resume {
            "reconnect to restore the session from the store, and report this as a bug"
        } else {
            "try another method, and report this as a bug"
        };
        self.publish(vec![FrameBody::Error {
            problem: StreamError {
                kind: ProblemKind::Internal,
                detail: format!("a solver worker failed: {}", failure.message),
                hint: Some(hint.to_owned()),
            },
        }]);
        if will_resume {
            self.evict_now();
        } else {
            self.end(pending_reason.unwrap_or(EndReason::InternalError));
        }
    }

    /// Evicts the session immediately.
    pub(super) fn evict_now(&mut self) {
        self.effects.insert(0, Effect::MarkDeparted);
        self.cancel_eviction();
        self.persist_final_checkpoint();
        let last = self.published.sequence.next();
        self.log.persist_close(CloseMarker::after(last), self.now, &mut self.effects);
        // None of the in-flight updates was persisted, so they can be retried safely.
        self.reject_pending(NodeError::Evicted);
        self.end(EndReason::Evicted);
    }

    fn reject_pending(&mut self, error: NodeError) {
        self.log.reject_all(&error, &mut self.effects);
        self.queries.reject_all(&error, &mut self.effects);
    }

    pub(super) fn end(&mut self, reason: EndReason) {
        self.end_with_detail(reason, reason.description());
    }

    fn end_with_detail(&mut self, reason: EndReason, detail: String) {
        if self.has_ended() {
            return;
        }

        let solution = self.final_state(reason);
        let residual_norm =
            solution.as_ref().map(|state| state.residual_norm).or(self.convergence.residual_norm());

        let mut bodies = Vec::new();
        if let Some(residual_norm) = residual_norm.filter(|_| self.has_final_signal(reason)) {
            bodies.push(self.final_signal(reason, residual_norm, solution.as_ref()));
        }
        if let Some(state) = &solution {
            if let Some(solve) = self.lifecycle.solve_mut().filter(|_| self.stream.live) {
                solve.mark_published(&state.x);
            }
            // The subscribers of a live session must have `x` when a frame says that it is settled.
            let position = if self.stream.live { 0 } else { bodies.len() };
            let body = FrameBody::Solution(to_solution(state, &self.summary, &self.stream));
            bodies.insert(position, body);
        }
        bodies.push(FrameBody::End(End {
            reason,
            detail,
            iterations: self.progress.iteration,
            residual_norm,
            relative_residual: residual_norm.map(|norm| self.summary.relative(norm)),
            residual_is_bound: solution.is_none() && self.progress.residual_is_bound,
            elapsed_ms: milliseconds(self.uptime()),
            flops: self.progress.flops,
        }));

        if reason == EndReason::Draining {
            self.persist_final_checkpoint();
        }
        let last_frame = FrameSequence(self.published.sequence.0 + bodies.len() as u64);
        let unused_time = self.has_idle_timeout().then(|| self.unused_time());
        let marker = CloseMarker { last_frame, unused_time };
        // The store must get the close marker before the directory is notified of the end.
        self.log.close(reason, marker, self.now, &mut self.effects);
        self.close(reason, residual_norm, solution);

        // Publish last, so that a client that sees `end` and queries the node finds the session
        // ended.
        self.publish(bodies);
        self.effects.push(Effect::CancelAllTimers);
    }

    /// Returns whether a `convergence_signal` precedes the `end` frame.
    fn has_final_signal(&self, reason: EndReason) -> bool {
        // A session that will resume sends no final signal, which could report it as unsolved
        // mid-stream. After an eviction, the persisted close marker also requires `end` to be the
        // next frame.
        let will_resume = matches!(
            reason,
            EndReason::Evicted | EndReason::Moved | EndReason::Lost | EndReason::Draining
        );
        // A deleted session has no final state either.
        let is_deleted = reason == EndReason::Deleted;
        !(self.stream.live && (will_resume || is_deleted))
    }

    fn final_signal(
        &self,
        reason: EndReason,
        residual_norm: f64,
        solution: Option<&SolutionState>,
    ) -> FrameBody {
        let settled = solution.filter(|state| self.stream.live && state.converged);
        let mut signal = self.signal(residual_norm, settled.map(|state| state.system_version));
        signal.converged = reason == EndReason::Converged || settled.is_some();
        if let Some(certification) = &self.certification {
            certification.add_agreement(&mut signal, self.published.system_version);
        }
        FrameBody::ConvergenceSignal(signal)
    }

    /// Stops the remaining work, answers the pending requests, and notifies the directory of the end.
    fn close(
        &mut self,
        reason: EndReason,
        residual_norm: Option<f64>,
        solution: Option<SolutionState>,
    ) {
        let session = self.id;
        let iteration = self.progress.iteration;
        self.measure_solve(reason.as_str());
        self.record(Event::SessionEnded { session, reason, iteration, residual_norm });
        self.cancel.cancel();
        self.clock.stop(self.now);
        // A running setup holds its memory until it returns.
        if self.setup.is_finished() {
            self.setup = PendingSetup::None;
        }

        let is_on_worker = self.lifecycle.is_on_worker();
        if !is_on_worker {
            let error = self.error_for_pending(reason);
            self.reject_pending(error);
        }

        let last_state = match reason {
            // Only readers that are already waiting can still get the state.
            EndReason::Deleted | EndReason::Draining if self.has_readers() => self.current_state(),
            _ => solution.clone(),
        };
        let remaining = match self.lifecycle.take_solve() {
            // Retain the system, so that the solution can be verified for as long as it can be
            // read.
            Some(mut solve) if solution.is_some() => {
                solve.retire();
                self.cancel = CancelToken::new();
                EndedSolve::Retired(solve)
            }
            None if is_on_worker => EndedSolve::OnWorker,
            Some(_) | None => EndedSolve::Dropped,
        };
        self.lifecycle = Lifecycle::Ended { reason, solution, solve: remaining };
        self.serve_remaining_readers(last_state);
        self.serve_alarm_readers();
        self.fail_option_waiters();
        self.end_certification();

        if !is_on_worker {
            self.memory = MemoryUsage::reported(self.retained_bytes() + self.setup.bytes());
        }
        let memory_bytes = self.memory.bytes();
        let is_released = !is_on_worker && !self.setup.is_running();
        let evicted = (reason == EndReason::Evicted).then(|| Box::new(self.evicted_session()));
        let has_moved = matches!(reason, EndReason::Moved | EndReason::Lost);
        let ended = SessionEnded { session, memory_bytes, is_released, evicted, has_moved };
        self.effects.push(Effect::Ended(ended));
        self.notify_stop_waiters();
    }

    /// Returns the error for the requests that are pending when the session ends.
    fn error_for_pending(&self, reason: EndReason) -> NodeError {
        match reason {
            EndReason::Draining if self.log.survives_restart() => NodeError::Draining,
            // The caller retries at the new owner.
            EndReason::Moved | EndReason::Lost => NodeError::Evicted,
            _ => NodeError::Ended,
        }
    }

    /// Returns the memory that an ended session retains: its solution, and the system for verifying
    /// it.
    pub(super) fn retained_bytes(&self) -> u64 {
        let Lifecycle::Ended { solution, .. } = &self.lifecycle else { return 0 };
        let solve = self.lifecycle.solve().map_or(0, Solve::memory_bytes);
        solve
            + self.alarms.memory_bytes()
            + solution.as_ref().map_or(0, |state| size_of_val(state.x.as_slice()) as u64)
    }

    /// Returns the solution to retain after the session ends.
    ///
    /// Returns `None` if the session does not hold the solve, if the solution could no longer be
    /// read on this node, or if the system was corrupted, so that `x` solves the wrong problem.
    fn final_state(&mut self, reason: EndReason) -> Option<SolutionState> {
        match reason {
            EndReason::Draining
            | EndReason::Deleted
            | EndReason::Corrupted
            | EndReason::Evicted
            | EndReason::Moved
            | EndReason::Lost => None,
            _ => self.current_state(),
        }
    }

    pub(super) fn notify_stop_waiters(&mut self) {
        if self.subscribers.is_empty() && self.has_ended() {
            self.effects.extend(self.stop_waiters.drain(..).map(Effect::ReplyToStop));
        }
    }

    /// Publishes the quota that is about to end the session. A persisted session is evicted instead,
    /// and the requests for it receive the error.
    pub(super) fn report_quota(&mut self, error: QuotaError) {
        if self.is_running() && !self.log.is_stored() {
            let kind = ProblemKind::TenantOverQuota;
            let hint = Some(error.hint());
            let problem = StreamError { kind, detail: error.to_string(), hint };
            self.publish(vec![FrameBody::Error { problem }]);
        }
    }

    pub(super) fn on_stop(&mut self, reason: EndReason, reply_to: oneshot::Sender<()>) {
        self.stop_waiters.push(reply_to);
        // Evict a persisted session instead of ending it when memory runs out: another node, or
        // this one later, may have capacity.
        let may_resume = matches!(reason, EndReason::MemoryBudget | EndReason::Evicted);
        if may_resume && self.is_running() && self.log.is_stored() {
            if matches!(self.lifecycle, Lifecycle::OnWorker(WorkerTask::Iterations)) {
                self.must_evict = true;
            } else {
                self.evict_now();
            }
        } else if reason != EndReason::Evicted {
            self.request_end(reason);
        }
        self.notify_stop_waiters();
    }
}

/// Maps the solver's stop reason to the end reason reported in the stream.
fn end_reason(stop: &StopReason) -> EndReason {
    match stop {
        StopReason::IterationLimit { .. } => EndReason::MaxIterations,
        StopReason::Breakdown { .. } => EndReason::Breakdown,
        StopReason::Indefinite { .. } => EndReason::Indefinite,
        StopReason::Diverged { .. } => EndReason::Diverged,
        StopReason::Stagnated { .. } => EndReason::Stagnated,
        StopReason::Singular { .. } | StopReason::Inconsistent { .. } => EndReason::Singular,
        StopReason::PrecisionLimit { .. } => EndReason::PrecisionLimit,
        StopReason::Unsuitable { .. } => EndReason::UnsuitablePreconditioner,
        StopReason::OutOfMemoryBudget { .. } => EndReason::MemoryBudget,
        StopReason::Corrupted { .. } => EndReason::Corrupted,
    }
}
