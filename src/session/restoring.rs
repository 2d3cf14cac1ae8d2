//! A session made again of what was kept of it: records are checked and read, updates made in their order,
//! and an engine begins with what comes of it. Pure; whoever calls it provides the thread.
//!
//! The store counts how often a session was taken up before the session announces anything. Each life has its own
//! range of numbers for frames and versions (`policy::durability`). So a number that was ever announced never names
//! anything else, even if what it named was not kept.

use weir_solver::advanced::{LinearSystem, replay};

use crate::ids::{SessionId, SystemVersion};
use crate::policy::durability;
use crate::policy::idempotence::Counted;
use crate::protocol::feeds::FeedCursor;
use crate::protocol::record::{
    Checkpoint, RecordFault, SessionRecord, UpdateRecord, closing_from_bytes, split_cursors,
};
use crate::protocol::timestamp::Timestamp;
use crate::protocol::warning::Warning;
use crate::runtime::storage::KeptSession;
use crate::session::messages::Restored;
use crate::session::opening::PreparedSession;

/// A session that can go on.
pub struct Ready {
    pub prepared: PreparedSession,
    pub restored: Box<Restored>,
    /// As the engine begins, to take the place of what was kept.
    pub checkpoint: Box<Checkpoint>,
}

/// Why a session cannot go on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestoreFault {
    #[error("its record: {0}")]
    Session(RecordFault),
    #[error("record {at} of its updates: {fault}")]
    Updates { at: usize, fault: RecordFault },
    #[error("the updates after version {after} are missing, the next makes version {next}")]
    Missing { after: u64, next: u64 },
    #[error("its system: {0}")]
    System(String),
    #[error("no engine takes its system: {0}")]
    Engine(String),
}

/// O(nnz) beside the analysis; `now` is the present wall time.
///
/// # Errors
/// What was kept is not all there, or not what was written, or does not fit together.
pub fn restore(
    session: SessionId,
    kept: &KeptSession,
    now: Timestamp,
) -> Result<Ready, RestoreFault> {
    let mut record =
        SessionRecord::from_bytes(session, &kept.session).map_err(RestoreFault::Session)?;
    let closing = kept.updates.last().and_then(|last| closing_from_bytes(session, last).ok());
    let updates = &kept.updates[..kept.updates.len() - usize::from(closing.is_some())];
    let updates =
        updates_of(session, record.checkpoint.version, updates, &mut record.stream.feeds)?;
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
    let system = LinearSystem::new(matrix, rhs).map_err(|faults| {
        RestoreFault::System(faults.first().map_or_else(String::new, ToString::to_string))
    })?;
    let system = match updates.is_empty() {
        true => system,
        false => replay(system, updates.iter().map(|update| &update.delta))
            .map_err(|fault| RestoreFault::System(fault.to_string()))?,
    };
    let durable_version = updates.last().map_or(version, |update| update.version);
    epochs.begin(kept.life, durable_version);
    for UpdateRecord { source, version, delta, report } in updates {
        if let Some(report) = report {
            reports.record(&report, version);
        }
        if let Some(source) = source {
            accepted.remember(source, Counted::of(&delta, version));
        }
    }
    let checkpoint = Box::new(Checkpoint {
        matrix: system.matrix().clone(),
        rhs: system.rhs().to_vec(),
        x: x.clone(),
        version: SystemVersion(durability::first_number(kept.life)),
        accepted: accepted.clone(),
        reports: reports.clone(),
    });
    let prepared = PreparedSession::again(system, x, options, stream);
    let mut prepared = prepared.map_err(|refused| RestoreFault::Engine(refused.to_string()))?;
    if kept.is_cut_short {
        let detail = "what was written last before the restart is not whole and was left out";
        prepared.warnings.push(Warning { pointer: String::new(), detail: detail.to_owned() });
    }
    let age = now.since(opened_at);
    let restored = Restored {
        session,
        tenant,
        life: kept.life,
        durable_version,
        epochs,
        accepted,
        reports,
        closed_with: closing,
        opened_at,
        age,
        is_attached,
    };
    Ok(Ready { prepared, restored: Box::new(restored), checkpoint })
}

/// All updates after this version, without a gap. The `cursors` become those after the last of them.
fn updates_of(
    session: SessionId,
    version: SystemVersion,
    records: &[Vec<u8>],
    cursors: &mut Vec<FeedCursor>,
) -> Result<Vec<UpdateRecord>, RestoreFault> {
    let mut updates = Vec::new();
    let mut after = version.0;
    for (at, record) in records.iter().enumerate() {
        let (record, moved) =
            split_cursors(record).map_err(|fault| RestoreFault::Updates { at, fault })?;
        if let Some(moved) = moved {
            *cursors = moved;
        }
        let read = UpdateRecord::from_bytes(session, record)
            .map_err(|fault| RestoreFault::Updates { at, fault })?;
        for update in read {
            let next = update.version.0;
            if after.checked_add(1) != Some(next) {
                return Err(RestoreFault::Missing { after, next });
            }
            after = next;
            updates.push(update);
        }
    }
    Ok(updates)
}
