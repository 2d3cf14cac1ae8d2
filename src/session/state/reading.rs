//! What a session answers when it is asked: its present state, now or when it solves a version, and its
//! status.
//!
//! A reader that waits for a version is answered when the solve comes home with it; nothing polls. The time limit
//! is kept by `Node::read_solved`, not here.

use std::sync::{Arc, Weak};

use tokio::sync::oneshot;
use weir_solver::advanced::SolverExt;

use crate::ids::SystemVersion;
use crate::protocol::frame::EndReason;
use crate::protocol::status::{SessionState, SessionStatus};
use crate::runtime::moment::Moment;
use crate::session::effect::{Effect, ReadAnswer};
use crate::session::messages::{Reading, SolutionState, SolutionUnavailable};
use crate::session::state::State;
use crate::session::state::life::{AwayFor, Life};
use crate::session::state::summary::milliseconds;

/// Readers that may wait for one session.
const WAITING_READERS_MAX: usize = 256;

/// Somebody who waits for what the session comes to.
pub struct Reader {
    /// The version that they wait for, if any.
    solves: Option<SystemVersion>,
    answer: oneshot::Sender<ReadAnswer>,
}

/// The `x` that was last handed out, for as long as somebody has it and the solve has not left since:
/// readers and listeners that come together share one.
#[derive(Debug, Default)]
pub struct PresentState(Weak<Vec<f64>>);

impl PresentState {
    /// The solve leaves.
    pub fn forget(&mut self) {
        self.0 = Weak::new();
    }

    fn share(&mut self, copy_x: impl FnOnce() -> Vec<f64>) -> Arc<Vec<f64>> {
        self.0.upgrade().unwrap_or_else(|| {
            let copy = Arc::new(copy_x());
            self.0 = Arc::downgrade(&copy);
            copy
        })
    }
}

impl State {
    pub(super) fn present_state(&mut self) -> Option<SolutionState> {
        let solve = self.life.solve_mut()?;
        let (residual_norm, accuracy) = solve.standing();
        Some(SolutionState {
            system_version: solve.system_version(),
            iteration: solve.solver().iteration(),
            residual_norm,
            relative_residual: self.summary.relative(residual_norm),
            converged: solve.solver().is_settled(),
            accuracy,
            x: self.present.share(|| solve.solver_mut().x()),
        })
    }

    /// Whether it waits for a change, and not for what it needs to solve its system.
    pub(super) fn is_at_rest(&self) -> bool {
        let Life::Home(solve) = &self.life else { return false };
        let is_preparing = self.set_up.is_out() && !solve.solver().is_settled();
        self.stream.live && !solve.wants_work() && !is_preparing
    }

    /// The latest version of its system that the present `x` is known to solve, as far as is known here.
    fn settled_version(&self) -> Option<SystemVersion> {
        match &self.life {
            Life::Ended { reason: EndReason::Corrupted | EndReason::InternalError, .. } => None,
            Life::Home(solve) => solve.settled_version(),
            _ => self.progress.settled_version,
        }
    }

    /// What keeps the present system from being solved before its next change.
    fn obstacle(&self) -> Option<&String> {
        let is_idle = self.is_at_rest()
            && self.log.is_empty()
            && !self.set_up.is_back()
            && !self.corrections.is_due();
        let is_solved = || self.settled_version() >= Some(self.told.system_version);
        self.stuck.as_ref().filter(|_| is_idle && !is_solved())
    }

    /// Whether who asked for this can be answered now.
    fn has_come_to(&self, solves: Option<SystemVersion>) -> bool {
        match (&self.life, solves) {
            (Life::Ended { .. }, _) => true,
            (Life::Away(AwayFor::Iterations) | Life::Ending(_), _) => false,
            (Life::Home(_) | Life::Away(AwayFor::SetUp) | Life::Lost, None) => true,
            (Life::Away(AwayFor::SetUp) | Life::Lost, Some(_)) => false,
            (Life::Home(_), Some(version)) => {
                self.settled_version() >= Some(version)
                    || self.told.system_version >= version && self.obstacle().is_some()
            }
        }
    }

    fn reading(&mut self) -> Reading {
        let state = match &self.life {
            Life::Ended { solution, .. } => solution.clone(),
            _ => self.present_state(),
        };
        Reading { status: self.status(), state }
    }

    /// Whether anybody still waits to read.
    pub(super) fn is_read(&self) -> bool {
        self.readers.iter().any(|reader| !reader.answer.is_closed())
            || self.certifying.as_ref().is_some_and(|it| it.is_awaited())
    }

    /// Answers those who have waited for what it has come to by now.
    pub(super) fn answer_readers(&mut self) {
        let (served, waiting) = std::mem::take(&mut self.readers)
            .into_iter()
            .partition(|reader| self.has_come_to(reader.solves));
        self.readers = waiting;
        if !served.is_empty() {
            let reading = self.reading();
            self.answer_all(served, &Ok(reading));
        }
    }

    /// Answers everybody: it has ended, with this state.
    pub(super) fn answer_last_readers(&mut self, state: Option<SolutionState>) {
        let answer = match self.has_parked() {
            true => Err(SolutionUnavailable::Parked),
            false => Ok(Reading { status: self.status(), state }),
        };
        let readers = std::mem::take(&mut self.readers);
        self.answer_all(readers, &answer);
    }

    fn answer_all(&mut self, readers: Vec<Reader>, answer: &ReadAnswer) {
        let answers = readers.into_iter();
        self.effects.extend(
            answers.map(|reader| Effect::AnswerReader(reader.answer, Box::new(answer.clone()))),
        );
    }

    /// Somebody reads.
    pub(super) fn take_reader(
        &mut self,
        solves: Option<SystemVersion>,
        answer: oneshot::Sender<ReadAnswer>,
    ) {
        self.note_wanted();
        if self.has_parked() {
            let parked = Err(SolutionUnavailable::Parked);
            return self.effects.push(Effect::AnswerReader(answer, Box::new(parked)));
        }
        if self.has_come_to(solves) {
            let reading = self.reading();
            return self.effects.push(Effect::AnswerReader(answer, Box::new(Ok(reading))));
        }
        if self.readers.len() >= WAITING_READERS_MAX {
            self.readers.retain(|reader| !reader.answer.is_closed());
        }
        // Who waits for a version may wait long, and keeps nobody from reading what there is.
        let is_like_this = |reader: &&Reader| reader.solves.is_some() == solves.is_some();
        let waiting = self.readers.iter().filter(is_like_this).count();
        if waiting >= WAITING_READERS_MAX {
            let full = Err(SolutionUnavailable::TooManyReaders { waiting });
            return self.effects.push(Effect::AnswerReader(answer, Box::new(full)));
        }
        self.readers.push(Reader { solves, answer });
    }

    /// As it is at this moment.
    pub fn status_at(&mut self, now: Moment) -> SessionStatus {
        self.now = now;
        self.status()
    }

    pub(super) fn status(&self) -> SessionStatus {
        let residual_norm = self.convergence.residual_norm();
        let system_version = self.told.system_version;
        let settled_version = self.settled_version();
        let (state, end_reason) = match &self.life {
            Life::Home(_) if self.is_at_rest() => (SessionState::Live, None),
            Life::Home(_) | Life::Away(_) | Life::Ending(_) | Life::Lost => {
                (SessionState::Running, None)
            }
            Life::Ended { reason: EndReason::Evicted | EndReason::Moved, .. } => {
                (SessionState::Evicted, None)
            }
            Life::Ended { reason, .. } => (SessionState::Ended, Some(*reason)),
        };
        SessionStatus {
            session_id: self.id,
            tenant: self.tenant.clone(),
            state,
            end_reason,
            system_version,
            settled: settled_version >= Some(system_version),
            settled_version,
            unsolvable_reason: self.obstacle().cloned(),
            owner: None,
            outdated_ms: None,
            feeds: self.stream.feeds.clone(),
            durability: self.log.durability().filter(|_| state != SessionState::Ended),
            sequence: self.told.sequence,
            opened_at: self.opened_at,
            elapsed_ms: milliseconds(self.uptime()),
            unknowns: self.summary.unknowns,
            nonzeros: self.summary.nonzeros,
            method: self.summary.method,
            preconditioner: self.summary.preconditioner,
            iteration: self.progress.iteration,
            residual_norm,
            relative_residual: residual_norm.map(|norm| self.summary.relative(norm)),
            convergence_rate: self.progress.rate,
            residual_trend: None,
            tolerance: self.summary.tolerance,
            flops: self.progress.flops,
            subscribers: self.told.listeners,
            memory_usage_mb: self.memory_usage_mb(),
        }
    }
}
