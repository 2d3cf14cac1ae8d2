//! The search for a scaling vector, as a setup task: repairs a violated vector if that is cheap,
//! and otherwise searches from scratch.
//!
//! The search is a pure function of a matrix, so it can run on the live matrix or, in the
//! background, on a snapshot. Later updates are replayed when the result is installed.

use crate::bounds::{ScalingVector, ScalingVectorError, SearchLimits, search_cancellable};
use crate::live::system::change_log::ChangeLog;
use crate::live::system::{EntryChange, LiveSystem};
use crate::sparse::assembly;
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;
use crate::types::outcome::Work;

/// Maximum passes over `A` for repairing a scaling vector before searching from scratch.
const REPAIR_PASSES: u64 = 8;

/// The total cost of a repair in passes over `A`: its pushes plus the transposition of `A`.
pub(crate) const TOTAL_REPAIR_PASSES: u64 = REPAIR_PASSES + 4;

/// The predicted cost of searching for an H-matrix scaling vector, in passes over `A`.
pub(crate) const SEARCH_PASSES: u64 = 40;

/// A search for a positive vector that scales `A` to diagonal dominance and so proves it an
/// H-matrix. It can run in the background.
#[derive(Debug)]
pub(crate) struct ScalingTask {
    /// An earlier scaling vector under which some rows of `A` are no longer diagonally dominant.
    /// Repairing it is tried before a search from scratch.
    pub violated: Option<ScalingVector>,
    pub limits: SearchLimits,
}

/// The scaling vector that a [`ScalingTask`] found to prove `A` an H-matrix, or why it found none,
/// with the work spent.
#[derive(Debug)]
pub(crate) struct ScalingResult {
    pub found: Result<ScalingVector, ScalingVectorError>,
    pub description: String,
    pub work: Work,
}

impl ScalingTask {
    /// Finds a scaling vector that proves `A` an H-matrix, by repairing the previous one or else
    /// from scratch. `rows` must contain every entry of `A`.
    pub fn run(self, rows: Rows, cancel: &CancelToken) -> ScalingResult {
        let mut touched_entries = 0;
        if let Some(violated) = self.violated {
            let (repaired, work) = repair(&violated, rows);
            touched_entries += work.nonzeros;
            if let Some((scaling, description)) = repaired {
                return ScalingResult { found: Ok(scaling), description, work };
            }
        }
        let search = search_cancellable(rows, self.limits, cancel);
        touched_entries += search.touched_entries;
        let description = match &search.result {
            Ok(_) => "H-matrix proof".to_owned(),
            Err(error) => format!("continuing automatically, without an H-matrix proof: {error}"),
        };
        ScalingResult { found: search.result, description, work: entry_work(touched_entries) }
    }

    /// Returns the predicted work of searching for a scaling vector of a matrix with `nonzeros`
    /// entries.
    pub fn work(&self, nonzeros: u64) -> Work {
        entry_work(SEARCH_PASSES * nonzeros)
    }

    /// Returns the peak memory of a search in bytes: the scaling vectors, and the inner solve with
    /// its copy of `A`.
    pub fn peak_bytes(order: u64, nonzeros: u64) -> u64 {
        (24 + 24 + 40) * order + 2 * 12 * nonzeros
    }
}

impl ScalingResult {
    pub fn memory_bytes(&self) -> u64 {
        self.found.as_ref().map_or(0, ScalingVector::memory_bytes)
    }
}

/// Tries to repair a scaling vector by increasing its entries around the violated rows. Works on a
/// copy, because a failed repair would leave the entries needlessly large.
///
/// Returns the repaired vector with a description, if the repair succeeded, and the work done.
pub(crate) fn repair(
    violated: &ScalingVector,
    rows: Rows,
) -> (Option<(ScalingVector, String)>, Work) {
    let n = rows.count();
    let entries = rows.values.len() as u64;
    let columns = assembly::transpose(n, rows.pointers, rows.indices, rows.values);
    let columns = columns.into_matrix(n, n);
    let mut scaling = violated.clone();
    let from = scaling.rows_to_repair();
    let result = scaling.repair(Rows::from_matrix(&columns), &from, REPAIR_PASSES * entries);
    match result {
        Ok(result) if scaling.is_valid() => {
            let description = format!("H-matrix proof repaired (pushes: {})", result.pushes);
            (Some((scaling, description)), entry_work(4 * entries + result.touched_entries))
        }
        Ok(_) | Err(_) => (None, entry_work(TOTAL_REPAIR_PASSES * entries)),
    }
}

/// Updates a scaling vector that was found for a snapshot to the current `A`. The result may have
/// violated rows. Costs O(1) per changed entry, or one pass over `A` if the log has overflowed.
///
/// # Errors
/// The pass over `A` found that the vector is no longer valid.
pub(crate) fn replay_changes(
    mut scaling: ScalingVector,
    change_log: &ChangeLog,
    system: &mut LiveSystem,
) -> Result<(ScalingVector, Work), ScalingVectorError> {
    let Some(changes) = change_log.changes(system.matrix()) else {
        system.merge();
        let rows = system.matrix().stored_rows();
        let work = entry_work(2 * rows.values.len() as u64);
        return Ok((ScalingVector::verify(rows, scaling.v().to_vec())?, work));
    };
    for EntryChange { row, col, old, new, .. } in &changes {
        scaling.update_entry(*row, *col, *old, *new);
    }
    Ok((scaling, entry_work(changes.len() as u64)))
}

fn entry_work(nonzeros: u64) -> Work {
    Work { nonzeros, flops: 2 * nonzeros }
}
