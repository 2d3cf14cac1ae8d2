//! Restores a session from its stored records: validates and decodes them, replays the updates in
//! order, and builds a solver for the result. It does no I/O and runs on the caller's thread.
//!
//! The store increments the epoch before a restored session publishes anything. Each epoch has its
//! own range of sequence numbers and versions (`policy::durability`), so a published number is
//! never reused, even if the state that it referred to was not persisted.

use std::mem::{replace, take};

use weir_policy::durability;
use weir_policy::ids::{FrameSequence, SessionId, SystemVersion};
use weir_protocol::problem::warning::Warning;
use weir_protocol::storage::record::{
    Checkpoint, CloseMarker, RecordError, SessionRecord, UpdateRecord, close_marker_from_bytes,
    updates_from_bytes,
};
use weir_protocol::stream::options::StreamOptions;
use weir_protocol::values::timestamp::Timestamp;
use weir_solver::advanced::{LinearSystem, Replay, SolverExt, SystemError};
use weir_solver::{CsrMatrix, Options};
use weir_store::StoredSession;

use crate::messages::{ImportedState, RestoredState};
use crate::prepared::PreparedSession;
use crate::solve::Solve;

/// A session rebuilt from the store and ready to open.
pub struct RestoredSession {
    pub prepared: PreparedSession,
    pub restored: Box<RestoredState>,
    /// A checkpoint of the restored system, which replaces the stored records.
    pub checkpoint: Box<Checkpoint>,
}

/// Why a stored session cannot be restored: its records are corrupt or have a gap, or its system is
/// invalid or unsolvable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    #[error("the store has lost its records")]
    Lost,
    #[error(
        "the store has lost durable updates of it, or its deletion; see `session_lost` in the log"
    )]
    Behind,
    #[error("invalid checkpoint: {0}")]
    Session(RecordError),
    #[error("invalid update record {index}: {error}")]
    Updates { index: usize, error: RecordError },
    #[error("the update log has a gap: version {after} is followed by version {next}")]
    Missing { index: usize, after: u64, next: u64 },
    #[error("invalid stored system: {0}")]
    System(String),
    #[error("cannot build a solver for the stored system: {0}")]
    Solver(String),
    #[error("panic while restoring the session: {0}")]
    Panic(String),
}

impl From<Vec<SystemError>> for RecoveryError {
    fn from(errors: Vec<SystemError>) -> Self {
        Self::System(errors.first().map_or_else(String::new, ToString::to_string))
    }
}

impl RecoveryError {
    /// Returns whether the records are intact, but from another version of weir.
    pub fn is_unsupported_format(&self) -> bool {
        let (Self::Session(error) | Self::Updates { error, .. }) = self else { return false };
        error.is_unsupported()
    }
}

/// Rebuilds a session from its checkpoint and update log. `now` is the current wall-clock time.
///
/// O(nnz), plus the matrix analysis.
///
/// # Errors
/// Fails if the records are incomplete, corrupt or inconsistent.
pub fn restore(
    session: SessionId,
    stored: &StoredSession,
    now: Timestamp,
) -> Result<RestoredSession, RecoveryError> {
    let ReplayedRecords { record, has_updates, close_marker } = replay_records(session, stored)?;
    let SessionRecord {
        tenant,
        opened_at,
        last_activity,
        is_attached,
        options,
        stream,
        mut epochs,
        checkpoint,
        alarms,
        history,
        ..
    } = record;
    let Checkpoint {
        matrix,
        b,
        network,
        rounding,
        x,
        version: durable_version,
        accepted,
        mut reports,
    } = checkpoint;
    let system = LinearSystem::new(matrix, b)?;
    reports.restart_fleet_memory();

    // Updates carry no time, so the restore stands in for the latest one.
    let last_activity = if has_updates { now } else { last_activity };
    epochs.begin(stored.epoch, durable_version);
    let checkpoint = Box::new(Checkpoint {
        matrix: system.matrix().clone(),
        b: system.b().to_vec(),
        network: network.clone(),
        rounding: rounding.iter().collect(),
        x: x.clone(),
        version: SystemVersion(durability::epoch_start(stored.epoch)),
        accepted: accepted.clone(),
        reports: reports.clone(),
    });

    let prepared = PreparedSession::for_restore(system, x, options, stream)
        .and_then(|prepared| prepared.with_network(network));
    let mut prepared = prepared.map_err(|error| RecoveryError::Solver(error.to_string()))?;
    prepared.solver.set_rounding_errors(&rounding);
    if stored.is_truncated {
        let detail =
            "the last record written before the restart was incomplete and has been discarded";
        prepared.warnings.push(Warning { pointer: String::new(), detail: detail.to_owned() });
    }

    let age = now.duration_since(opened_at);
    let initial_sequence = durability::initial_sequence(stored.epoch, now.unix_microseconds);
    let restored = RestoredState {
        session,
        tenant,
        epoch: stored.epoch,
        is_takeover: stored.is_takeover,
        previous_owner: stored.previous_owner.clone(),
        durable_version,
        epochs,
        accepted,
        reports,
        alarms,
        history_span: history.map(|history| history.span).unwrap_or_default(),
        initial_sequence: FrameSequence(initial_sequence),
        final_sequence: close_marker.map(|marker| marker.last_frame),
        unused_time: close_marker.and_then(|marker| marker.unused_time).unwrap_or_default(),
        opened_at,
        last_activity,
        age,
        is_attached,
    };
    Ok(RestoredSession { prepared, restored: Box::new(restored), checkpoint })
}

/// A stored session after its stored updates.
pub struct ReplayedRecords {
    pub record: SessionRecord,
    has_updates: bool,
    /// Present if the session was closed cleanly.
    close_marker: Option<CloseMarker>,
}

/// Decodes a session's checkpoint and applies its update log, without a solver. O(nnz + edits).
///
/// # Errors
/// Fails if the records are incomplete, corrupt or inconsistent.
pub fn replay_records(
    session: SessionId,
    stored: &StoredSession,
) -> Result<ReplayedRecords, RecoveryError> {
    if stored.checkpoint.is_empty() {
        return Err(RecoveryError::Lost);
    }
    if stored.is_behind {
        return Err(RecoveryError::Behind);
    }
    let mut record =
        SessionRecord::from_bytes(session, &stored.checkpoint).map_err(RecoveryError::Session)?;

    let close_marker =
        stored.updates.last().and_then(|last| close_marker_from_bytes(session, last).ok());
    // A close marker holds no updates.
    let update_records = stored.updates.len() - usize::from(close_marker.is_some());
    let updates = &stored.updates[..update_records];

    let updates = decode_updates(&mut record, updates)?;
    let has_updates = !updates.is_empty();
    if has_updates {
        record = updates.iter().try_fold(RecordReplay::new(record)?, RecordReplay::apply)?.finish();
    }
    Ok(ReplayedRecords { record, has_updates, close_marker })
}

/// Works like [`replay_records`], but stops before the first update record that is damaged or missing.
///
/// # Errors
/// Fails if the checkpoint is damaged.
pub fn replay_intact_prefix(
    session: SessionId,
    mut stored: StoredSession,
) -> Result<SessionRecord, RecoveryError> {
    // Records that only lack later updates are such a prefix.
    stored.is_behind = false;
    let replayed = match replay_records(session, &stored) {
        Err(RecoveryError::Updates { index, .. } | RecoveryError::Missing { index, .. }) => {
            stored.updates.truncate(index);
            replay_records(session, &stored)
        }
        replayed => replayed,
    };
    Ok(replayed?.record)
}

/// A stored session to which updates are applied one at a time.
pub(crate) struct RecordReplay {
    /// Its system is in `system` meanwhile.
    record: Box<SessionRecord>,
    system: Box<Replay>,
}

impl RecordReplay {
    /// O(nnz).
    pub(crate) fn new(mut record: SessionRecord) -> Result<Self, RecoveryError> {
        let checkpoint = &mut record.checkpoint;
        let matrix = replace(&mut checkpoint.matrix, CsrMatrix::zero((0, 0)));
        let system = LinearSystem::new(matrix, take(&mut checkpoint.b))?;
        let system = Replay::new(system, checkpoint.network.take(), take(&mut checkpoint.rounding));
        Ok(Self { record: Box::new(record), system: Box::new(system) })
    }

    pub(crate) fn system(&self) -> &Replay {
        &self.system
    }

    pub(crate) fn apply(mut self, update: &UpdateRecord) -> Result<Self, RecoveryError> {
        self.system.apply(&update.delta).map_err(|error| {
            RecoveryError::System(format!(
                "version {} cannot be replayed: {error}",
                update.version.0
            ))
        })?;

        let SessionRecord { checkpoint, stream, .. } = &mut *self.record;
        if let Some(report) = &update.report {
            let (_, votes) = checkpoint.reports.merge(report, stream.voting_rules());
            checkpoint.reports.record(report, votes, update.version);
        }
        if let Some((edits, time)) = update.delta.input_edits().zip(update.inputs_edited_at) {
            checkpoint.reports.record_edits(edits, time);
        }
        if let Some(source) = update.source.clone() {
            checkpoint.accepted.insert_update(source, update.applied(), &update.delta);
        }
        checkpoint.version = update.version;
        Ok(self)
    }

    /// Continues as the session does in the epoch that starts with `version`.
    pub(crate) fn restored_as(mut self, version: SystemVersion) -> Self {
        self.record.checkpoint.version = version;
        self.record.checkpoint.reports.restart_fleet_memory();
        self
    }

    /// O(nnz).
    pub(crate) fn finish(self) -> SessionRecord {
        let mut record = *self.record;
        let checkpoint = &mut record.checkpoint;
        let system;
        (system, checkpoint.network, checkpoint.rounding) = self.system.finish();
        (checkpoint.matrix, checkpoint.b) = system.into_parts();
        checkpoint.x.resize(checkpoint.b.len(), 0.0);
        record
    }
}

/// Builds a solve for a stored session that does not run. O(nnz), plus the matrix analysis.
pub(crate) fn solve_of_record(
    checkpoint: Checkpoint,
    options: Options,
    stream: StreamOptions,
) -> Result<Solve, RecoveryError> {
    let Checkpoint { matrix, b, network, rounding, x, version, accepted, reports } = checkpoint;
    let system = LinearSystem::new(matrix, b)?;
    let PreparedSession { mut solver, stream, .. } =
        PreparedSession::for_restore(system, x, options, stream)
            .and_then(|prepared| prepared.with_network(network))
            .map_err(|error| RecoveryError::Solver(error.to_string()))?;
    solver.set_rounding_errors(&rounding);
    let mut solve = Solve::new(*solver, stream.max_x_partial_entries, stream.update_every);
    solve.start_at_version(version, accepted, reports);
    Ok(solve)
}

/// Builds a new session from an exported one. As in a restore, its system may be unsolvable until
/// the next update.
///
/// # Errors
/// Fails if the system is invalid, or does not match its network.
pub fn import(
    record: SessionRecord,
) -> Result<(PreparedSession, Box<ImportedState>), RecoveryError> {
    let Checkpoint { matrix, b, network, rounding, x, accepted, reports, version: _ } =
        record.checkpoint;
    let system = LinearSystem::new(matrix, b)?;
    let mut prepared = PreparedSession::for_restore(system, x, record.options, record.stream)
        .and_then(|prepared| prepared.with_network(network))
        .map_err(|error| RecoveryError::Solver(error.to_string()))?;
    prepared.solver.set_rounding_errors(&rounding);
    Ok((prepared, Box::new(ImportedState { accepted, reports, alarms: record.alarms })))
}

/// Decodes the updates that follow the checkpoint of `session`, and checks that none is missing. Brings
/// its feed cursors and alarms up to date.
fn decode_updates(
    session: &mut SessionRecord,
    records: &[Vec<u8>],
) -> Result<Vec<UpdateRecord>, RecoveryError> {
    let mut updates = Vec::new();
    let mut after = session.checkpoint.version.0;
    for (index, record) in records.iter().enumerate() {
        let logged = updates_from_bytes(session.session, record)
            .map_err(|error| RecoveryError::Updates { index, error })?;
        if !logged.cursors.is_empty() {
            session.stream.feeds = logged.cursors;
        }
        session.alarms.replay(logged.alarms);
        for update in logged.updates {
            let next = update.version.0;
            if after.checked_add(1) != Some(next) {
                return Err(RecoveryError::Missing { index, after, next });
            }
            after = next;
            updates.push(update);
        }
    }
    Ok(updates)
}
