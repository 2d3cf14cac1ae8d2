//! Converts a quantum's reports into frames: iteration updates, setups, method switches,
//! convergence signals and errors.

use weir_policy::ids::SystemVersion;
use weir_policy::residuals::Observation;
use weir_protocol::problem::ProblemKind;
use weir_protocol::problem::warning::Warning;
use weir_protocol::stream::frame::{
    ConvergenceCriteria, ConvergenceSignal, ConvergenceState, FrameBody, IterationUpdate,
    MethodChanged, Prepared, Restored, StreamError,
};
use weir_runtime::event::Event;
use weir_solver::Error;
use weir_solver::advanced::Settlement;

use crate::messages::RestoredState;
use crate::solve::{Report, StateReport};
use crate::state::State;
use crate::state::summary::{milliseconds, to_solution};

impl State {
    /// Publishes a live session's first solution. After that, subscribers track `x` through
    /// iteration updates.
    pub(super) fn publish_solved(&mut self) {
        let Some(state) = self.current_state() else { return };
        if let Some(solve) = self.lifecycle.solve_mut() {
            solve.mark_published(&state.x);
        }
        // Subscribers must have `x` when the signal says that it is settled.
        let mut bodies =
            vec![FrameBody::Solution(to_solution(&state, &self.summary, &self.stream))];
        if self.certification.is_none() {
            // This marks the version as signaled, so that no iteration update signals it again.
            self.convergence.should_signal(state.system_version);
            let signal = self.signal(state.residual_norm, Some(state.system_version));
            bodies.push(FrameBody::ConvergenceSignal(signal));
        } else if let Some(solve) = self.lifecycle.solve_mut() {
            // The signal waits for the vote, so an iteration update reports the settled version.
            solve.request_publish();
        }

        self.publish(bodies);
    }

    /// Returns the signal that the current state has converged, before any vote on it.
    pub(super) fn signal(
        &self,
        residual_norm: f64,
        settled_version: Option<SystemVersion>,
    ) -> ConvergenceSignal {
        ConvergenceSignal {
            criteria: ConvergenceCriteria {
                residual_threshold: self.summary.residual_threshold,
                consecutive_iterations: self.summary.consecutive_iterations.required,
                swarm_agreement: self
                    .certification
                    .as_ref()
                    .map(|certification| certification.required_agreement()),
            },
            current_state: ConvergenceState {
                residual_norm,
                iterations_below_threshold: self.summary.consecutive_iterations.observed,
                swarm_consensus: None,
            },
            converged: true,
            missed_feed_updates: self.stream.has_missed_feed_updates(),
            doubtful_inputs: self.summary.doubtful_inputs,
            settled_version,
            skipped: 0,
        }
    }

    /// Returns a convergence signal if `report` is a live session's state that solves the current
    /// or an earlier version. Each version is signaled at most once, in increasing order. A
    /// certified session signals after the vote instead.
    pub(super) fn convergence_signal(&mut self, report: &Report) -> Option<FrameBody> {
        let Report::State(StateReport { live: Some(live), .. }) = report else {
            return None;
        };
        let Settlement { version, residual_norm, residual_threshold, consecutive_iterations } =
            live.settlement?;
        let version = SystemVersion(version);
        if !self.convergence.should_signal(version) {
            return None;
        }
        if live.is_settled {
            self.stuck_reason = None;
        }
        let mut signal = self.signal(residual_norm, Some(version));
        signal.criteria.residual_threshold = residual_threshold;
        signal.criteria.consecutive_iterations = consecutive_iterations.required;
        signal.current_state.iterations_below_threshold = consecutive_iterations.observed;
        self.certification.is_none().then_some(FrameBody::ConvergenceSignal(signal))
    }

    pub(super) fn report_frame(&mut self, report: Report) -> Option<FrameBody> {
        Some(match report {
            Report::Prepared { method, preconditioner, description, elapsed } => {
                let event =
                    Event::Prepared { session: self.id, description: description.clone(), elapsed };
                self.record(event);
                FrameBody::Prepared(Prepared {
                    method,
                    preconditioner,
                    description,
                    preparation_time_ms: milliseconds(elapsed),
                    memory_usage_mb: self.memory_usage_mb(),
                })
            }
            Report::State(state) => {
                FrameBody::IterationUpdate(Box::new(self.iteration_update(state)))
            }
            Report::Switched { switch, preconditioner, iteration } => {
                let from = switch.from;
                let to = switch.to;
                let event = Event::MethodSwitched { session: self.id, from, to };
                self.record(event);
                FrameBody::MethodChanged(MethodChanged {
                    iteration,
                    from,
                    to,
                    preconditioner,
                    reason: switch.reason,
                    residual_norm: self.convergence.residual_norm(),
                })
            }
            Report::Estimates(estimates) => FrameBody::Estimates(Box::new(estimates)),
            Report::Agent(change) => FrameBody::AgentChanged(change),
            Report::Replaced(replaced) => FrameBody::SystemReplaced(replaced),
            Report::Verified(state) => self.verification_frame(state),
            Report::Corrected { correction, corrected, iteration } => {
                self.correction_frame(correction, corrected, iteration)
            }
            Report::Stuck(error) => return self.stuck_frame(&error),
        })
    }

    /// Returns an error frame that explains why the current system cannot be solved, unless that
    /// reason was already published. A later update may fix the system.
    pub(super) fn stuck_frame(&mut self, error: &Error) -> Option<FrameBody> {
        let problem = stream_error(error);
        let previous = self.stuck_reason.replace(problem.clone());
        let is_repeated = previous.is_some_and(|previous| previous.detail == problem.detail);
        (!is_repeated).then_some(FrameBody::Error { problem })
    }

    pub(super) fn iteration_update(&mut self, state: StateReport) -> IterationUpdate {
        let StateReport { iteration, residual_norm, .. } = state;
        let rate = self.convergence.observe(Observation { iteration, residual_norm });
        self.progress.rate = rate.or(self.progress.rate);
        self.progress.residual_is_bound = state.residual_is_bound;

        let is_settled = match &state.live {
            Some(live) => {
                self.verification.count_state();
                live.is_settled
            }
            None => state.residual_norm <= self.summary.residual_threshold,
        };
        if is_settled {
            self.corrections.on_settled();
        }

        let verification = self.verification.last(is_settled);
        let update =
            self.summary.iteration_update(state, rate, self.memory_usage_mb(), &self.stream);
        let version = self.published.system_version;
        let swarm_consensus = self
            .certification
            .as_mut()
            .map(|certification| certification.publish(version))
            .unwrap_or_default();
        IterationUpdate { verification, swarm_consensus, ..update }
    }

    /// Publishes the `restored` frame. A session that was opened for a subscriber then ends unless
    /// one reconnects in time.
    pub(super) fn publish_restored(&mut self, restored: &RestoredState) {
        let RestoredState { durable_version, epoch, is_takeover, .. } = *restored;
        let session = self.id;
        self.record(Event::SessionRestored { session, durable_version, epoch, is_takeover });
        let body = Restored { durable_version, epoch };
        self.publish(vec![FrameBody::Restored(body)]);
        if self.is_attached {
            self.start_linger(self.limits.restart_linger.max(self.limits.linger));
        }
    }

    pub(super) fn publish_opened(&mut self, warnings: Vec<Warning>) {
        let opened = self.summary.session_opened(
            self.id,
            self.stream.time_budget,
            self.memory_usage_mb(),
            warnings,
        );
        self.publish(vec![FrameBody::SessionOpened(Box::new(opened))]);
    }
}

/// Describes why a system cannot be solved.
pub(crate) fn stream_error(error: &Error) -> StreamError {
    StreamError {
        kind: ProblemKind::from_solver_error(error),
        detail: error.to_string(),
        hint: error.hint().map(str::to_owned),
    }
}
