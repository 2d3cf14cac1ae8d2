//! The search for a witness as a set-up of its own: mends the one that has sunk where that takes little,
//! else looks for another. Pure functions of a matrix, run on the live one or, in the background, on a
//! snapshot; what has changed since is worked into the find when it is taken over.

use crate::bounds::{ScalingVector, ScalingVectorError, SearchLimits, search_cancellable};
use crate::live::system::change_log::ChangeLog;
use crate::live::system::{EntryChange, LiveSystem};
use crate::sparse::assembly;
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;
use crate::types::outcome::Work;

/// Passes over `A` that mending a witness may take before another is searched for.
const REPAIR_PASSES: u64 = 8;

/// Passes over `A` of mending in all: what it may push, and turning `A` into columns.
pub(crate) const TOTAL_REPAIR_PASSES: u64 = REPAIR_PASSES + 4;

/// Passes over `A` that a search is foreseen to take.
pub(crate) const SEARCH_PASSES: u64 = 40;

/// What is to be searched.
#[derive(Debug)]
pub(crate) struct ScalingTask {
    /// To be mended before another is looked for.
    pub violated: Option<ScalingVector>,
    pub limits: SearchLimits,
}

/// What a search led to.
#[derive(Debug)]
pub(crate) struct ScalingResult {
    pub found: Result<ScalingVector, ScalingVectorError>,
    pub description: String,
    pub work: Work,
}

impl ScalingTask {
    /// Looks for a witness of `rows`, which are all of `A`.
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
            Ok(_) => "witness of an H-matrix".to_owned(),
            Err(error) => format!("no witness: {error}"),
        };
        ScalingResult { found: search.result, description, work: entry_work(touched_entries) }
    }

    /// What it is foreseen to take: some sweeps.
    pub fn work(&self, nonzeros: u64) -> Work {
        entry_work(SEARCH_PASSES * nonzeros)
    }

    /// Bytes that it holds at its peak: the witnesses, and the engine's copy of `A` with what it takes.
    pub fn peak_bytes(order: u64, nonzeros: u64) -> u64 {
        (24 + 24 + 40) * order + 2 * 12 * nonzeros
    }
}

impl ScalingResult {
    pub fn memory_bytes(&self) -> u64 {
        self.found.as_ref().map_or(0, ScalingVector::memory_bytes)
    }
}

/// Raises `v` around the rows that have sunk, on a copy: a repair that fails leaves a `v` that is larger
/// for nothing. The witness with what was done, and what that took.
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
            let description = format!("witness mended by {} pushes", result.pushes);
            (Some((scaling, description)), entry_work(4 * entries + result.touched_entries))
        }
        Ok(_) | Err(_) => (None, entry_work(TOTAL_REPAIR_PASSES * entries)),
    }
}

/// Makes of a witness of a matrix one of `A` as it is now, whose rows may have sunk; O(1) for each place that has
/// changed since, or one pass over `A` where they were too many.
///
/// # Errors
/// The pass found it to be none.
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
