//! [`PastState`]: a session as it was at some point, replayed from its history, and the reads of it.

use std::sync::Arc;

use weir_policy::ids::SystemVersion;
use weir_policy::reports::VotingRules;
use weir_policy::request_memory::Reservation;
use weir_protocol::history::{PastPoint, Provenance};
use weir_protocol::network::outputs::BYTES_PER_OUTPUT;
use weir_protocol::queries::inputs::InputStatus;
use weir_protocol::queries::system::SystemSnapshot;
use weir_protocol::status::SessionStatus;
use weir_protocol::storage::record::{Checkpoint, SessionRecord};
use weir_solver::advanced::{Labels, Replay, SolverExt};
use weir_solver::{CancelToken, Network, Options, OutputSelection, Update};

use super::{Entry, EntryKind, HistoryError, HistoryReader};
use crate::error::NodeError;
use crate::query::{
    InputSelection, InputsQuery, OutputsResult, ReadResult, SolutionState, Unknowns,
    relative_residual,
};
use crate::restore::{RecordReplay, RecoveryError, solve_of_record};
use crate::solve::Solve;
use crate::state::stream_error;

#[derive(Debug, Clone)]
pub struct PastState {
    /// Its `x` is that of the last checkpoint, and only a starting point.
    pub record: SessionRecord,
    /// That of its version.
    pub provenance: Provenance,
}

/// One change during a replay.
pub(super) struct Step<'a> {
    /// The system after the change.
    pub system: &'a Replay,
    /// `None` for a whole system.
    pub update: Option<&'a Update>,
    /// The version and its provenance. They are unknown if the change includes missing versions.
    pub origin: Option<(SystemVersion, &'a Provenance)>,
}

impl HistoryReader {
    /// Replays the state at `point`, from the last checkpoint before it.
    ///
    /// # Errors
    /// Fails like [`peek`](Self::peek), or if the history lacks that state.
    pub fn state_at(&mut self, point: PastPoint) -> Result<PastState, NodeError> {
        self.seek(point)?;
        self.advance(None, point, |_| {})
    }

    /// Returns the reservation, which covers the last state.
    pub fn into_memory(self) -> Reservation {
        self.memory
    }

    /// Continues from `earlier`, which is the state after the entries so far, to `point`. `observe`
    /// receives each new system or update, once it has been applied.
    pub(super) fn advance(
        &mut self,
        earlier: Option<PastState>,
        point: PastPoint,
        mut observe: impl FnMut(Step<'_>),
    ) -> Result<PastState, NodeError> {
        let begin = |PastState { record, provenance }| {
            Ok::<_, HistoryError>((RecordReplay::new(record)?, provenance))
        };
        let mut state = earlier.map(begin).transpose()?;

        while let Some(Entry { version, provenance, kind }) = self.next_until(point)? {
            let origin = Some((version, &provenance));
            let replay = match (kind, state) {
                (EntryKind::System { record, follows_gap }, _) => {
                    let replay = RecordReplay::new(*record).map_err(HistoryError::from)?;
                    let origin = origin.filter(|_| !follows_gap);
                    observe(Step { system: replay.system(), update: None, origin });
                    replay
                }
                (EntryKind::Update(update), Some((replay, _))) => {
                    let replay = replay.apply(&update).map_err(HistoryError::from)?;
                    observe(Step { system: replay.system(), update: Some(&update.delta), origin });
                    replay
                }
                (EntryKind::Restore, Some((replay, _))) => replay.restored_as(version),
                (_, None) => unreachable!("the first entry is a system"),
            };
            state = Some((replay, provenance));
        }

        let Some((replay, provenance)) = state else {
            let first = self.peek()?.ok_or(HistoryError::NotStored)?;
            let time = first.provenance.time;
            return Err(HistoryError::TooOld { point, version: first.version, time }.into());
        };
        let record = replay.finish();
        let is_exact = match point {
            PastPoint::Version(version) => record.checkpoint.version == version,
            PastPoint::Before(_) | PastPoint::Time(_) => !self.is_at_gap()?,
        };
        is_exact.ok_or(HistoryError::Missing(point))?;
        Ok(PastState { record, provenance })
    }

    fn is_at_gap(&mut self) -> Result<bool, NodeError> {
        let next = self.peek()?.map(|entry| &entry.kind);
        Ok(matches!(next, Some(EntryKind::System { follows_gap: true, .. })))
    }
}

impl From<RecoveryError> for HistoryError {
    fn from(error: RecoveryError) -> Self {
        Self::Damaged(error.to_string())
    }
}

impl PastState {
    pub fn version(&self) -> SystemVersion {
        self.record.checkpoint.version
    }

    pub fn into_system(self) -> SystemSnapshot {
        let Checkpoint { matrix, b, network, version, reports, .. } = self.record.checkpoint;
        let doubtful_inputs = reports.doubtful_count(network.as_ref());
        SystemSnapshot { system_version: version, matrix, b, network, doubtful_inputs }
    }

    /// Builds a solver with the session's options, and at most `max_memory_bytes` for its factors. O(nnz).
    ///
    /// # Errors
    /// Fails if the system is invalid.
    pub fn into_solve(
        self,
        max_memory_bytes: u64,
        cancel: CancelToken,
    ) -> Result<PastSolve, NodeError> {
        let SessionRecord { options, stream, checkpoint, .. } = self.record;
        let max_memory_bytes = max_memory_bytes.min(options.max_memory_bytes);
        let options = Options { max_memory_bytes, ..options };
        let mut solve =
            solve_of_record(checkpoint, options, stream.clone()).map_err(HistoryError::from)?;
        solve.solver_mut().set_cancel_token(cancel);
        Ok(PastSolve { solve, rules: stream.voting_rules(), max_memory_bytes })
    }
}

/// A solver for a past state. Its reads have the same results as those of a live session.
pub struct PastSolve {
    solve: Solve,
    rules: VotingRules,
    max_memory_bytes: u64,
}

impl PastSolve {
    pub fn version(&self) -> SystemVersion {
        self.solve.system_version()
    }

    /// Returns an upper bound on the memory for the values of all outputs, with their names.
    pub fn max_output_bytes(&self) -> u64 {
        let bytes = |network: &Network| {
            BYTES_PER_OUTPUT * network.output_count() as u64 + network.memory_bytes()
        };
        self.solve.solver().network().map_or(0, bytes)
    }

    /// Solves the system, and returns the `current` status of the session as far as that differs.
    fn solve(&mut self, current: SessionStatus) -> SessionStatus {
        let failure = self.solve.solver_mut().settle().err().map(|error| stream_error(&error));
        let solver = self.solve.solver();
        SessionStatus {
            system_version: self.solve.system_version(),
            settled: failure.is_none(),
            settled_version: failure.is_none().then(|| self.solve.system_version()),
            unsolvable_reason: failure.as_ref().map(|problem| problem.detail.clone()),
            unsolvable_problem: failure,
            doubtful_inputs: self.solve.doubtful_inputs(),
            missed_feed_updates: false,
            iteration: solver.iterations(),
            unknowns: solver.order(),
            ..current
        }
    }

    /// Solves the system, and reads `x`. The status is the `current` one, with the fields of the solution.
    ///
    /// # Errors
    /// Fails if a label is unknown.
    pub fn read(
        mut self,
        current: SessionStatus,
        unknowns: &Unknowns,
    ) -> Result<ReadResult, NodeError> {
        let known = Labels::of(self.solve.solver().network());
        let (indices, labels) = unknowns.locate(&known)?;
        let status = self.solve(current);

        let (residual_norm, accuracy) = self.solve.residual_and_accuracy();
        let groups = accuracy.iter().flat_map(|accuracy| &accuracy.undetermined);
        let solver = self.solve.solver_mut();
        let state = SolutionState {
            undetermined_labels: groups.filter_map(|group| known.select(&group.unknowns)).collect(),
            system_version: status.system_version,
            iteration: status.iteration,
            residual_norm,
            relative_residual: relative_residual(residual_norm, solver.state().b_norm),
            residual_is_bound: false,
            converged: status.settled,
            accuracy,
            x: Arc::new(match &indices {
                Some(indices) => solver.x_at(indices),
                None => solver.iterate(),
            }),
        };
        Ok(ReadResult { status, state: Some(state), indices, labels })
    }

    /// Works like [`read`](Self::read), for outputs.
    ///
    /// # Errors
    /// Fails if a name is unknown.
    pub fn outputs(
        mut self,
        current: SessionStatus,
        selection: &OutputSelection,
    ) -> Result<(SessionStatus, OutputsResult), NodeError> {
        let status = self.solve(current);
        let result = OutputsResult {
            system_version: status.system_version,
            converged: status.settled,
            doubtful_inputs: status.doubtful_inputs,
            alarm_version: None,
            values: self.solve.solver_mut().outputs_within(selection, self.max_memory_bytes)?,
        };
        Ok((status, result))
    }

    /// Lists inputs, and adds their size to `memory`.
    ///
    /// # Errors
    /// Fails if a name is unknown, or the list does not fit into the budget.
    pub fn inputs(
        &self,
        selection: InputSelection,
        memory: &mut Reservation,
    ) -> Result<Vec<InputStatus>, NodeError> {
        let mut query = InputsQuery { selection, with_reporters: true, max_bytes: 0 };
        query.max_bytes = self.solve.list_inputs(&query, self.rules)?.bytes;
        memory.grow(query.max_bytes)?;
        Ok(self.solve.list_inputs(&query, self.rules)?.inputs.unwrap_or_default())
    }
}
