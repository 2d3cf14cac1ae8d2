//! Reads of a session's status and solution, either immediately or once a given version is solved.
//!
//! A waiting reader is served when a quantum completes; nothing polls. The timeout is enforced by
//! `Node::read_solved`.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use tokio::sync::oneshot;
use weir_policy::ids::SystemVersion;
use weir_protocol::status::{SessionState, SessionStatus};
use weir_protocol::stream::frame::{EndReason, StreamError};
use weir_runtime::moment::Moment;
use weir_solver::advanced::SolverExt;
use weir_solver::{Accuracy, Id};

use crate::effect::Effect;
use crate::error::NodeError;
use crate::messages::SessionGauges;
use crate::query::{QueryReply, QueryResult, ReadResult, ReadSolution, SolutionState, Unknowns};
use crate::state::State;
use crate::state::lifecycle::{Lifecycle, WorkerTask};
use crate::state::summary::milliseconds;

/// Maximum number of waiting readers per session, counted separately for reads with and without a
/// minimum version.
pub const MAX_WAITING_READERS: usize = 256;

/// A client's request for `x` that is waiting until the solver returns from a worker or a given
/// system version is solved.
pub(crate) struct PendingRead {
    request: ReadSolution,
    reply_to: oneshot::Sender<QueryReply>,
}

/// A weak reference to the last copy of `x`, so that concurrent readers and subscribers share one
/// copy. It is valid until the next quantum.
#[derive(Debug, Default)]
pub(crate) struct XCache(Weak<Vec<f64>>);

impl XCache {
    /// Forgets the shared copy of `x`. Call this whenever the solver goes to a worker, which may
    /// change `x`.
    pub(crate) fn invalidate(&mut self) {
        self.0 = Weak::new();
    }

    fn get_or_insert_with(&mut self, copy_x: impl FnOnce() -> Vec<f64>) -> Arc<Vec<f64>> {
        self.0.upgrade().unwrap_or_else(|| {
            let copy = Arc::new(copy_x());
            self.0 = Arc::downgrade(&copy);
            copy
        })
    }
}

impl State {
    /// Returns all of `x` with its measured residual. O(nnz).
    pub(super) fn current_state(&mut self) -> Option<SolutionState> {
        self.selected_state(None)
    }

    /// Returns the entries of `x` at `indices`, or all of it. Selected entries come with an upper
    /// bound on the residual if that avoids a measurement.
    fn selected_state(&mut self, indices: Option<&[u32]>) -> Option<SolutionState> {
        let solve = self.lifecycle.solve_mut()?;
        let bounds = indices.and_then(|_| solve.solver_mut().tracked_bounds());
        let (residual_norm, accuracy) = match bounds {
            Some(bounds) => (bounds.residual_norm, Some(Accuracy::from_bound(bounds.error_bound))),
            None => solve.residual_and_accuracy(),
        };
        let groups = accuracy.iter().flat_map(|accuracy| &accuracy.undetermined);
        let labels = groups.filter_map(|group| self.summary.labels.select(&group.unknowns));
        Some(SolutionState {
            undetermined_labels: labels.collect(),
            system_version: solve.system_version(),
            iteration: solve.solver().iterations(),
            residual_norm,
            relative_residual: self.summary.relative(residual_norm),
            residual_is_bound: bounds.is_some(),
            converged: solve.solver().is_settled(),
            accuracy,
            x: match indices {
                Some(indices) => Arc::new(solve.solver_mut().x_at(indices)),
                None => self.x_cache.get_or_insert_with(|| solve.solver_mut().iterate()),
            },
        })
    }

    /// Returns whether a live session is waiting only for updates: it has no work left and is not
    /// blocked on a setup.
    pub(super) fn is_quiescent(&self) -> bool {
        let Lifecycle::Local(solve) = &self.lifecycle else { return false };
        let is_preparing = self.setup.is_running() && !solve.solver().is_settled();
        self.stream.live && !solve.has_work() && !is_preparing
    }

    /// Returns the latest system version that the current `x` is known to solve.
    fn settled_version(&self) -> Option<SystemVersion> {
        match &self.lifecycle {
            Lifecycle::Ended {
                reason: EndReason::Corrupted | EndReason::InternalError, ..
            } => None,
            Lifecycle::Local(solve) => solve.settled_version(),
            _ => self.progress.settled_version,
        }
    }

    /// Returns the reason why the current system cannot be solved without another update, if any.
    fn unsolvable_reason(&self) -> Option<&StreamError> {
        let is_idle = self.is_quiescent()
            && self.log.is_empty()
            && !self.setup.is_finished()
            && !self.corrections.is_due();
        let is_solved = || self.settled_version() >= Some(self.published.system_version);
        self.stuck_reason.as_ref().filter(|_| is_idle && !is_solved())
    }

    /// Returns whether a request for `x` can be answered now, rather than wait for the solver to
    /// return from a worker or to solve `min_version`.
    fn can_serve_read(&self, min_version: Option<SystemVersion>) -> bool {
        match (&self.lifecycle, min_version) {
            (Lifecycle::Ended { .. }, _) => true,
            (Lifecycle::OnWorker(WorkerTask::Iterations) | Lifecycle::Ending(_), _) => false,
            (
                Lifecycle::Local(_) | Lifecycle::OnWorker(WorkerTask::Setup) | Lifecycle::Lost,
                None,
            ) => true,
            (Lifecycle::OnWorker(WorkerTask::Setup) | Lifecycle::Lost, Some(_)) => false,
            (Lifecycle::Local(_), Some(version)) => {
                self.settled_version() >= Some(version)
                    || (self.published.system_version >= version
                        && self.unsolvable_reason().is_some())
            }
        }
    }

    fn read(&mut self, unknowns: &Unknowns) -> Result<ReadResult, NodeError> {
        let result = self.locate(unknowns)?;
        let state = self.state_at(result.indices.as_deref());
        Ok(ReadResult { state, ..result })
    }

    fn state_at(&mut self, indices: Option<&[u32]>) -> Option<SolutionState> {
        match &self.lifecycle {
            Lifecycle::Ended { solution, .. } => {
                solution.as_ref().map(|state| select(state, indices))
            }
            _ => self.selected_state(indices),
        }
    }

    /// Returns the result of a read, without its state.
    fn locate(&self, unknowns: &Unknowns) -> Result<ReadResult, NodeError> {
        let (indices, labels) = unknowns.locate(&self.summary.labels)?;
        Ok(ReadResult { status: self.status(), state: None, indices, labels })
    }

    fn reply_to_read(
        &mut self,
        reply_to: oneshot::Sender<QueryReply>,
        result: Result<ReadResult, NodeError>,
    ) {
        let reply = result.map(|result| QueryResult::Solution(Box::new(result)));
        self.effects.push(Effect::ReplyToQuery(reply_to, reply));
    }

    /// Returns whether any client is waiting for the solution, an alarm or a certificate.
    pub(super) fn has_readers(&self) -> bool {
        self.readers.iter().any(|reader| !reader.reply_to.is_closed())
            || self.alarms.has_readers()
            || self.certification.as_ref().is_some_and(|certification| certification.has_waiters())
    }

    /// Replies to every waiting reader that can now be served.
    pub(super) fn serve_readers(&mut self) {
        let (served, waiting): (Vec<_>, _) = std::mem::take(&mut self.readers)
            .into_iter()
            .partition(|reader| self.can_serve_read(reader.request.min_version));
        self.readers = waiting;
        // Readers of all of `x` share one result, whose error bound takes O(n).
        let mut whole = None;
        for PendingRead { request, reply_to } in served {
            let result = match request.unknowns.ids {
                None => {
                    let state = whole.get_or_insert_with(|| self.state_at(None)).clone();
                    self.locate(&request.unknowns).map(|result| ReadResult { state, ..result })
                }
                Some(_) => self.read(&request.unknowns),
            };
            self.reply_to_read(reply_to, result);
        }
    }

    /// Replies to all waiting readers with the final state of an ended session.
    pub(super) fn serve_remaining_readers(&mut self, state: Option<SolutionState>) {
        for PendingRead { request, reply_to } in std::mem::take(&mut self.readers) {
            let result = if self.is_evicted() {
                Err(NodeError::Evicted)
            } else {
                self.locate(&request.unknowns).map(|result| {
                    let state =
                        state.as_ref().map(|state| select(state, result.indices.as_deref()));
                    ReadResult { state, ..result }
                })
            };
            self.reply_to_read(reply_to, result);
        }
    }

    /// Serves a read now if possible, and otherwise queues it. Rejects it if the session was
    /// evicted or too many readers are waiting.
    pub(super) fn on_read(&mut self, request: ReadSolution, reply_to: oneshot::Sender<QueryReply>) {
        let min_version = request.min_version;
        self.record_activity();
        if self.is_evicted() {
            return self.reply_to_read(reply_to, Err(NodeError::Evicted));
        }
        if self.can_serve_read(min_version) {
            let result = self.read(&request.unknowns);
            return self.reply_to_read(reply_to, result);
        }

        if self.readers.len() >= MAX_WAITING_READERS {
            self.readers.retain(|reader| !reader.reply_to.is_closed());
        }
        // Readers of a version can wait a long time, so they must not use up the slots for reads of
        // the current state.
        let is_same_kind =
            |reader: &&PendingRead| reader.request.min_version.is_some() == min_version.is_some();
        let waiting = self.readers.iter().filter(is_same_kind).count();
        if waiting >= MAX_WAITING_READERS {
            return self.reply_to_read(reply_to, Err(NodeError::TooManyReaders { waiting }));
        }
        self.readers.push(PendingRead { request, reply_to });
        self.expedite();
    }

    /// Returns the indices of unknowns. Fails if the session has been evicted, because its system
    /// may since have been replaced.
    pub(super) fn indices(&self, ids: &[Id]) -> Result<Vec<u32>, NodeError> {
        if self.is_evicted() {
            return Err(NodeError::Evicted);
        }
        Ok(self.summary.labels.positions(ids)?)
    }

    pub(crate) fn update_gauges(&self, gauges: &SessionGauges) {
        let active_agents = if self.has_ended() { 0 } else { self.summary.active_agents };
        gauges.active_agents.store(active_agents, Ordering::Relaxed);
        let has_ended = self.has_ended() && !self.is_evicted();
        gauges.has_ended.store(has_ended, Ordering::Relaxed);
    }

    fn session_state(&self) -> (SessionState, Option<EndReason>) {
        match &self.lifecycle {
            Lifecycle::Local(_) if self.is_quiescent() => (SessionState::Live, None),
            Lifecycle::Local(_)
            | Lifecycle::OnWorker(_)
            | Lifecycle::Ending(_)
            | Lifecycle::Lost => (SessionState::Running, None),
            Lifecycle::Ended {
                reason: EndReason::Evicted | EndReason::Moved | EndReason::Lost,
                ..
            } => (SessionState::Evicted, None),
            Lifecycle::Ended { reason, .. } => (SessionState::Ended, Some(*reason)),
        }
    }

    pub(super) fn status(&self) -> SessionStatus {
        let residual_norm = self.convergence.residual_norm();
        let system_version = self.published.system_version;
        let settled_version = self.settled_version();
        let (state, end_reason) = self.session_state();

        SessionStatus {
            session_id: self.stream.name.unwrap_or_else(|| self.id.into()),
            internal_id: self.id,
            live: self.stream.live,
            persistent: self.stream.is_persistent(),
            tenant: self.tenant.clone(),
            state,
            end_reason,
            system_version,
            settled: settled_version >= Some(system_version),
            missed_feed_updates: self.stream.has_missed_feed_updates(),
            doubtful_inputs: self.summary.doubtful_inputs,
            settled_version,
            unsolvable_reason: self.unsolvable_reason().map(|problem| problem.detail.clone()),
            unsolvable_problem: self.unsolvable_reason().cloned(),
            owner: None,
            takeover: self.takeover.clone(),
            swarm_nodes: self.swarm_nodes(),
            membership: self.membership_status(),
            agents: vec![],
            agents_unavailable: false,
            outdated_ms: None,
            feeds: self.stream.feeds.clone(),
            durability: self.log.durability().filter(|_| state != SessionState::Ended),
            history: self.history_status(),
            sequence: self.published.sequence,
            opened_at: self.clock.opened_at(),
            last_activity: if self.subscribers.is_empty() {
                self.last_activity
            } else {
                self.wall_time()
            },
            expires_at: self.wall_time_after(self.expires_after().filter(|_| !self.has_ended())),
            elapsed_ms: milliseconds(self.uptime()),
            unknowns: self.summary.unknowns,
            nonzeros: self.summary.nonzeros,
            network: self.summary.network,
            method: self.summary.method,
            preconditioner: self.summary.preconditioner,
            iteration: self.progress.iteration,
            residual_norm,
            relative_residual: residual_norm.map(|norm| self.summary.relative(norm)),
            residual_is_bound: self.progress.residual_is_bound,
            convergence_rate: self.progress.rate,
            residual_trend: None,
            verification_state: self.verification_status(),
            tolerance: self.summary.tolerance,
            flops: self.progress.flops,
            solver_time_ms: milliseconds(self.load.total()),
            solver_load: self.load.share(self.now.since(Moment::default())),
            subscribers: self.subscribers.count(),
            memory_usage_mb: self.memory_usage_mb(),
            warnings: vec![],
        }
    }
}

/// Restricts a state that has all of `x` to the entries at `indices`.
fn select(state: &SolutionState, indices: Option<&[u32]>) -> SolutionState {
    let Some(indices) = indices else { return state.clone() };
    let selected = indices.iter().filter_map(|&index| state.x.get(index as usize));
    SolutionState { x: Arc::new(selected.copied().collect()), ..state.clone() }
}
