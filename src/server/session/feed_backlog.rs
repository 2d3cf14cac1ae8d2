//! Applies to a stored session the updates that its feeds have accepted since it was evicted,
//! without running it. Versions are solved only to check them against their limits.

use weir_protocol::alarms::CheckedVersions;
use weir_protocol::live_options::LiveOptions;
use weir_protocol::storage::record::SessionRecord;
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::moment::Moment;
use weir_solver::advanced::NoSuggestions;

use crate::messages::FeedStep;
use crate::restore::{RecoveryError, solve_of_record};
use crate::solve::{Arrival, SourcedUpdate, UpdateContent};

/// Returns `record` after the steps in `backlog`, which has one list for each of its feeds.
/// No memory limit applies, because an export must not omit an update. O(nnz + edits), plus the
/// matrix analysis, and a solve for each version that is checked.
///
/// # Errors
/// Fails if no solver can be built for the stored system.
pub fn apply_backlog(
    mut record: SessionRecord,
    backlog: Vec<Vec<FeedStep>>,
    now: Moment,
    wall_time: Timestamp,
) -> Result<SessionRecord, RecoveryError> {
    let mut solve =
        solve_of_record(record.checkpoint, record.options.clone(), record.stream.clone())?;
    let mut options = LiveOptions::of(&record.stream);
    // The backlog takes no time, so none of its states lasts for a delay.
    if !options.alarms.delay.is_zero() {
        options.alarms.versions = CheckedVersions::Latest;
    }
    solve.start_checks(options, &record.alarms, wall_time);
    solve.check_before_update();

    let _guard = NoSuggestions::begin();
    for (cursor, steps) in record.stream.feeds.iter_mut().zip(backlog) {
        for FeedStep { previous, position, update } in steps {
            cursor.gaps += u64::from(previous != cursor.position || update.is_none());
            cursor.position = position;
            // A feed carries only edits.
            if let Some(SourcedUpdate { content: UpdateContent::Edits(edits), source, .. }) = update
            {
                solve.apply_from_backlog(edits, source, Arrival { now, wall_time });
                solve.check_before_update();
                for alarm in solve.take_alarms() {
                    record.alarms.append(alarm);
                }
            }
        }
    }
    record.checkpoint = solve.checkpoint();
    Ok(record)
}
