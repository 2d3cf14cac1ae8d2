//! A session made again of what was kept of it: records are checked and read, updates made in their order,
//! and an engine begins with what comes of it. Pure; whoever calls it provides the thread.
//!
//! The store counts how often a session was taken up before the session announces anything. Each life has its own
//! range of numbers for frames and versions (`policy::durability`). So a number that was ever announced never names
//! anything else, even if what it named was not kept.

use weir_solver::advanced::{LinearSystem, replay};

use crate::ids::{SessionId, SystemVersion};
use crate::policy::durability;
use crate::policy::idempotency::AppliedUpdate;
use crate::protocol::feeds::FeedCursor;
use crate::protocol::record::{
    Checkpoint, RecordError, SessionRecord, UpdateRecord, close_marker_from_bytes, split_cursors,
};
use crate::protocol::timestamp::Timestamp;
use crate::protocol::warning::Warning;
use crate::runtime::storage::StoredSession;
use crate::session::messages::RestoredState;
use crate::session::prepared::PreparedSession;

/// A session that can go on.
pub struct RestoredSession {
    pub prepared: PreparedSession,
    pub restored: Box<RestoredState>,
    /// As the engine begins, to take the place of what was kept.
    pub checkpoint: Box<Checkpoint>,
}

/// Why a session cannot go on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryError {
    #[error("its record: {0}")]
    Session(RecordError),
    #[error("record {index} of its updates: {error}")]
    Updates { index: usize, error: RecordError },
    #[error("the updates after version {after} are missing, the next makes version {next}")]
    Missing { after: u64, next: u64 },
    #[error("its system: {0}")]
    System(String),
    #[error("no engine takes its system: {0}")]
    Solver(String),
}

/// O(nnz) beside the analysis; `now` is the present wall time.
///
/// # Errors
/// What was kept is not all there, or not what was written, or does not fit together.
pub fn restore(
    session: SessionId,
    stored: &StoredSession,
    now: Timestamp,
) -> Result<RestoredSession, RecoveryError> {
    let mut record =
        SessionRecord::from_bytes(session, &stored.checkpoint).map_err(RecoveryError::Session)?;
    let final_sequence =
        stored.updates.last().and_then(|last| close_marker_from_bytes(session, last).ok());
    let updates = &stored.updates[..stored.updates.len() - usize::from(final_sequence.is_some())];
    let updates =
        decode_updates(session, record.checkpoint.version, updates, &mut record.stream.feeds)?;
    let SessionRecord {
        tenant,
        opened_at,
        is_attached,
        options,
        stream,
        mut epochs,
        checkpoint,
        ..
    } = record;
    let Checkpoint { matrix, rhs, x, version, mut accepted, mut reports } = checkpoint;
    let system = LinearSystem::new(matrix, rhs).map_err(|errors| {
        RecoveryError::System(errors.first().map_or_else(String::new, ToString::to_string))
    })?;
    let system = match updates.is_empty() {
        true => system,
        false => replay(system, updates.iter().map(|entry| &entry.delta))
            .map_err(|error| RecoveryError::System(error.to_string()))?,
    };
    let durable_version = updates.last().map_or(version, |entry| entry.version);
    epochs.begin(stored.epoch, durable_version);
    for UpdateRecord { source, version, delta, report } in updates {
        if let Some(report) = report {
            reports.record(&report, version);
        }
        if let Some(source) = source {
            accepted.insert(source, AppliedUpdate::new(&delta, version));
        }
    }
    let checkpoint = Box::new(Checkpoint {
        matrix: system.matrix().clone(),
        rhs: system.rhs().to_vec(),
        x: x.clone(),
        version: SystemVersion(durability::epoch_start(stored.epoch)),
        accepted: accepted.clone(),
        reports: reports.clone(),
    });
    let prepared = PreparedSession::for_restore(system, x, options, stream);
    let mut prepared = prepared.map_err(|error| RecoveryError::Solver(error.to_string()))?;
    if stored.is_truncated {
        let detail = "what was written last before the restart is not whole and was left out";
        prepared.warnings.push(Warning { pointer: String::new(), detail: detail.to_owned() });
    }
    let age = now.duration_since(opened_at);
    let restored = RestoredState {
        session,
        tenant,
        epoch: stored.epoch,
        durable_version,
        epochs,
        accepted,
        reports,
        final_sequence,
        opened_at,
        age,
        is_attached,
    };
    Ok(RestoredSession { prepared, restored: Box::new(restored), checkpoint })
}

/// All updates after this version, without a gap. The `cursors` become those after the last of them.
fn decode_updates(
    session: SessionId,
    version: SystemVersion,
    records: &[Vec<u8>],
    cursors: &mut Vec<FeedCursor>,
) -> Result<Vec<UpdateRecord>, RecoveryError> {
    let mut updates = Vec::new();
    let mut after = version.0;
    for (index, record) in records.iter().enumerate() {
        let (record, new_cursors) =
            split_cursors(record).map_err(|error| RecoveryError::Updates { index, error })?;
        if let Some(new_cursors) = new_cursors {
            *cursors = new_cursors;
        }
        let decoded = UpdateRecord::from_bytes(session, record)
            .map_err(|error| RecoveryError::Updates { index, error })?;
        for update in decoded {
            let next = update.version.0;
            if after.checked_add(1) != Some(next) {
                return Err(RecoveryError::Missing { after, next });
            }
            after = next;
            updates.push(update);
        }
    }
    Ok(updates)
}
