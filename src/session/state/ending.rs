//! How a session ends: when, why, what it leaves behind, and what its stream says of it.
//!
//! A limit that is reached during a step waits for that step, so that its `x` is not lost. Only a long set-up is
//! left behind. It is told that nobody wants it, which a factorisation notices within milliseconds. Its memory
//! counts for the session until it is back, unless the session goes on from the store.

use tokio::sync::oneshot;
use weir_solver::CancelToken;
use weir_solver::advanced::{Diagnosis, Outcome, StopReason};

use crate::ids::FrameSequence;
use crate::protocol::frame::{
    ConvergenceCriteria, ConvergenceSignal, ConvergenceState, End, EndReason, FrameBody,
    StreamError,
};
use crate::protocol::problem::ProblemKind;
use crate::runtime::event::Event;
use crate::session::effect::Effect;
use crate::session::messages::{CostsUnavailable, SessionEnded, SolutionState};
use crate::session::solve::{Solve, WorkerFailure};
use crate::session::state::life::{AwayFor, Left, Life};
use crate::session::state::set_up::PendingSetUp;
use crate::session::state::summary::{milliseconds, solution_of};
use crate::session::state::{CONSECUTIVE_STATES, State};

impl State {
    /// Ends now if the solve is at home or in a long set-up, else as soon as it is back.
    pub(super) fn end_soon(&mut self, reason: EndReason) {
        match &self.life {
            Life::Ended { .. } => {}
            Life::Away(AwayFor::Iterations) | Life::Ending(_) => self.life = Life::Ending(reason),
            Life::Away(AwayFor::SetUp) | Life::Home(_) | Life::Lost => self.end(reason),
        }
    }

    pub(super) fn end_with_outcome(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Converged { residual_norm } => {
                let detail = match self.summary.relative(residual_norm) > self.summary.tolerance {
                    true => {
                        "the residual is at the rounding floor: x has the best attainable accuracy"
                    }
                    false => "the residual meets the tolerance",
                };
                self.end_because(EndReason::Converged, detail.to_owned());
            }
            Outcome::Stopped(stop) => {
                let error = self.life.solve().and_then(Solve::error).cloned();
                let error = error.unwrap_or_else(|| Diagnosis::Stopped(stop.clone()).into());
                if let Some(hint) = error.hint() {
                    self.announce(vec![FrameBody::Error {
                        problem: StreamError {
                            kind: ProblemKind::of_solver(&error),
                            detail: error.to_string(),
                            hint: Some(hint.to_owned()),
                        },
                    }]);
                }
                self.end_because(end_reason(&stop), stop.to_string());
            }
        }
    }

    /// The solve is lost. A session that is kept goes on from the store when it is wanted again, unless it has
    /// not been solved since it last did: then it would fail for ever.
    pub(super) fn end_with_failure(&mut self, failure: &WorkerFailure, ends: Option<EndReason>) {
        let goes_on = ends.is_none() && self.has_solved && self.log.is_in_store();
        let hint = match goes_on {
            true => "come back: the session goes on from the store; and report this as a defect",
            false => "try another method, and report this as a defect",
        };
        self.announce(vec![FrameBody::Error {
            problem: StreamError {
                kind: ProblemKind::Internal,
                detail: format!("a solver worker failed: {}", failure.message),
                hint: Some(hint.to_owned()),
            },
        }]);
        match goes_on {
            true => self.leave_for_store(),
            false => self.end(ends.unwrap_or(EndReason::InternalError)),
        }
    }

    /// Ends here at once, to go on from the store. A solve that is here is written as a whole: the store may have lost
    /// something without anybody knowing yet.
    pub(super) fn leave_for_store(&mut self) {
        self.effects.insert(0, Effect::HasLeft);
        self.stay();
        if let Life::Home(solve) = &mut self.life {
            let checkpoint = solve.checkpoint();
            self.keep_session(checkpoint);
        }
        let last = self.told.sequence.next();
        self.log.keep_closing(last, self.now, &mut self.effects);
        // Nothing of what was out is written anywhere: it can be sent again.
        self.refuse_waiting(CostsUnavailable::Parked);
        self.end(EndReason::Evicted);
    }

    fn refuse_waiting(&mut self, refusal: CostsUnavailable) {
        self.log.refuse_all(refusal, &mut self.effects);
        self.questions.refuse_all(refusal, &mut self.effects);
    }

    pub(super) fn end(&mut self, reason: EndReason) {
        self.end_because(reason, reason.sentence());
    }

    fn end_because(&mut self, reason: EndReason, detail: String) {
        if self.has_ended() {
            return;
        }
        // The solution is about to come.
        self.settle_newcomers(false);
        let solution = self.final_state(reason);
        let residual_norm =
            solution.as_ref().map(|state| state.residual_norm).or(self.convergence.residual_norm());
        let mut bodies = Vec::new();
        // The number of the last frame of one that is parked is kept already: it is this one's end.
        // One that goes on elsewhere is not to be called unsolved in the middle of a stream.
        let goes_on = self.stream.live
            && matches!(reason, EndReason::Evicted | EndReason::Moved | EndReason::Draining);
        if let Some(residual_norm) = residual_norm.filter(|_| !goes_on) {
            bodies.push(FrameBody::ConvergenceSignal(ConvergenceSignal {
                criteria: ConvergenceCriteria {
                    residual_threshold: self.summary.residual_threshold,
                    consecutive_iterations: CONSECUTIVE_STATES,
                    swarm_agreement: self.certifying.as_ref().map(|it| it.required()),
                },
                current_state: ConvergenceState {
                    residual_norm,
                    iterations_below_threshold: self.progress.states_below_threshold,
                    swarm_consensus: self.certifying.as_ref().map(|it| it.reached()),
                },
                converged: reason == EndReason::Converged
                    || self.stream.live && solution.as_ref().is_some_and(|state| state.converged),
                settled_version: (solution.as_ref())
                    .filter(|state| self.stream.live && state.converged)
                    .map(|state| state.system_version),
                skipped: 0,
            }));
        }
        bodies.extend(solution.as_ref().map(|state| FrameBody::Solution(solution_of(state))));
        bodies.push(FrameBody::End(End {
            reason,
            detail,
            iterations: self.progress.iteration,
            residual_norm,
            relative_residual: residual_norm.map(|norm| self.summary.relative(norm)),
            elapsed_ms: milliseconds(self.uptime()),
            flops: self.progress.flops,
        }));
        if reason == EndReason::Draining {
            self.keep_what_was_missed();
        }
        let last_frame = FrameSequence(self.told.sequence.0 + bodies.len() as u64);
        // The store hears of the last frame before the directory hears of the end.
        self.log.close(reason, last_frame, self.now, &mut self.effects);
        self.close(reason, residual_norm, solution);
        // Who is told the end and asks the node finds that it knows.
        self.announce(bodies);
        self.effects.push(Effect::SilenceAll);
    }

    fn close(
        &mut self,
        reason: EndReason,
        residual_norm: Option<f64>,
        solution: Option<SolutionState>,
    ) {
        let (session, iteration) = (self.id, self.progress.iteration);
        self.record(Event::SessionEnded { session, reason, iteration, residual_norm });
        self.unwanted.cancel();
        self.ended_after = Some(self.uptime());
        // What is out holds its memory until it is back.
        if self.set_up.is_back() {
            self.set_up = PendingSetUp::None;
        }
        let is_away = self.life.is_away();
        if !is_away {
            let goes_on = reason == EndReason::Draining && self.log.outlasts_a_stop();
            self.refuse_waiting(match goes_on {
                true => CostsUnavailable::Draining,
                // They are sent again, to where it is by now.
                false if reason == EndReason::Moved => CostsUnavailable::Parked,
                false => CostsUnavailable::Ended,
            });
        }
        let last_state = match reason {
            // Nobody can read it any more, except who waits already.
            EndReason::Deleted | EndReason::Draining if self.is_read() => self.present_state(),
            _ => solution.clone(),
        };
        let left = match self.life.take_solve() {
            // As long as its solution can be read it can be checked.
            Some(mut solve) if solution.is_some() => {
                solve.retire();
                self.unwanted = CancelToken::new();
                Left::Solve(solve)
            }
            None if is_away => Left::Away,
            Some(_) | None => Left::Nothing,
        };
        self.life = Life::Ended { reason, solution, left };
        self.answer_last_readers(last_state);
        self.end_certifying();
        if !is_away {
            self.memory_bytes = self.bytes_left_behind() + self.set_up.bytes();
        }
        let memory_bytes = self.memory_bytes;
        let is_released = !is_away && !self.set_up.is_out();
        let parked = (reason == EndReason::Evicted).then(|| Box::new(self.parked()));
        let has_moved = reason == EndReason::Moved;
        let ended = SessionEnded { session, memory_bytes, is_released, parked, has_moved };
        self.effects.push(Effect::Ended(ended));
        self.release_stoppers();
    }

    /// What an ended session holds: the solution, and the system that it can be checked against.
    pub(super) fn bytes_left_behind(&self) -> u64 {
        let Life::Ended { solution, .. } = &self.life else { return 0 };
        let solve = self.life.solve().map_or(0, Solve::memory_bytes);
        solve + solution.as_ref().map_or(0, |state| 8 * state.x.len() as u64)
    }

    /// The state to leave behind, if the solve is at home. A session that is deleted and a node that
    /// drains leave none, because nobody could read it; one whose system was altered, because it is the
    /// solution of nothing that was asked for.
    fn final_state(&mut self, reason: EndReason) -> Option<SolutionState> {
        match reason {
            EndReason::Draining
            | EndReason::Deleted
            | EndReason::Corrupted
            | EndReason::Evicted
            | EndReason::Moved => None,
            _ => self.present_state(),
        }
    }

    pub(super) fn release_stoppers(&mut self) {
        if self.told.listeners == 0 && self.has_ended() {
            self.effects.extend(self.stoppers.drain(..).map(Effect::AnswerStopper));
        }
    }

    pub(super) fn stop(&mut self, reason: EndReason, stopper: oneshot::Sender<()>) {
        self.stoppers.push(stopper);
        // What is kept is not given up because this node is full: another one may have room, or this one later.
        match reason == EndReason::MemoryBudget && self.is_running() && self.log.is_in_store() {
            true if matches!(self.life, Life::Away(AwayFor::Iterations)) => self.must_leave = true,
            true => self.leave_for_store(),
            false => self.end_soon(reason),
        }
        self.release_stoppers();
    }
}

/// What a stop of the engine is called in the stream.
fn end_reason(stop: &StopReason) -> EndReason {
    match stop {
        StopReason::IterationLimit { .. } => EndReason::MaxIterations,
        StopReason::Breakdown { .. } => EndReason::Breakdown,
        StopReason::Indefinite { .. } => EndReason::Indefinite,
        StopReason::Diverged { .. } => EndReason::Diverged,
        StopReason::Stagnated { .. } => EndReason::Stagnated,
        StopReason::Singular { .. } | StopReason::Inconsistent { .. } => EndReason::Singular,
        StopReason::PrecisionLimit { .. } => EndReason::PrecisionLimit,
        StopReason::Unsuited { .. } => EndReason::UnsuitablePreconditioner,
        StopReason::OutOfMemoryBudget { .. } => EndReason::MemoryBudget,
        StopReason::Corrupted { .. } => EndReason::Corrupted,
    }
}
