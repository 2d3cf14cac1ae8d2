//! The search for a witness as a set-up of its own: mends the one that has sunk where that takes little,
//! else looks for another. Pure functions of a matrix, run on the live one or, in the background, on a
//! snapshot; what has changed since is worked into the find when it is taken over.

use crate::bounds::{SearchLimits, Witness, WitnessFault, search_unless};
use crate::live::system::since::Since;
use crate::live::system::{EntryChange, LiveSystem};
use crate::sparse::assembly;
use crate::sparse::system::Rows;
use crate::types::cancel::CancelToken;
use crate::types::outcome::Work;

/// Passes over `A` that mending a witness may take before another is searched for.
const MENDING_PASSES: u64 = 8;

/// Passes over `A` of mending in all: what it may push, and turning `A` into columns.
pub(crate) const MENDING_PASSES_ALL: u64 = MENDING_PASSES + 4;

/// Passes over `A` that a search is foreseen to take.
pub(crate) const SEARCH_PASSES: u64 = 40;

/// What is to be searched.
#[derive(Debug)]
pub(crate) struct WitnessTask {
    /// To be mended before another is looked for.
    pub sunk: Option<Witness>,
    pub limits: SearchLimits,
}

/// What a search led to.
#[derive(Debug)]
pub(crate) struct Searched {
    pub found: Result<Witness, WitnessFault>,
    pub description: String,
    pub work: Work,
}

impl WitnessTask {
    /// Looks for a witness of `rows`, which are all of `A`.
    pub fn run(self, rows: Rows, unwanted: &CancelToken) -> Searched {
        let mut touched_entries = 0;
        if let Some(sunk) = self.sunk {
            let (mended, work) = mend(&sunk, rows);
            touched_entries += work.nonzeros;
            if let Some((witness, description)) = mended {
                return Searched { found: Ok(witness), description, work };
            }
        }
        let search = search_unless(rows, self.limits, unwanted);
        touched_entries += search.touched_entries;
        let description = match &search.found {
            Ok(_) => "witness of an H-matrix".to_owned(),
            Err(fault) => format!("no witness: {fault}"),
        };
        Searched { found: search.found, description, work: touching(touched_entries) }
    }

    /// What it is foreseen to take: some sweeps.
    pub fn work(&self, nonzeros: u64) -> Work {
        touching(SEARCH_PASSES * nonzeros)
    }

    /// Bytes that it holds at its peak: the witnesses, and the engine's copy of `A` with what it takes.
    pub fn peak_bytes(order: u64, nonzeros: u64) -> u64 {
        (24 + 24 + 40) * order + 2 * 12 * nonzeros
    }
}

impl Searched {
    pub fn memory_bytes(&self) -> u64 {
        self.found.as_ref().map_or(0, Witness::memory_bytes)
    }
}

/// Raises `v` around the rows that have sunk, on a copy: a repair that fails leaves a `v` that is larger
/// for nothing. The witness with what was done, and what that took.
pub(crate) fn mend(sunk: &Witness, rows: Rows) -> (Option<(Witness, String)>, Work) {
    let n = rows.count();
    let entries = rows.values.len() as u64;
    let columns = assembly::transposed(n, rows.pointers, rows.indices, rows.values);
    let columns = columns.into_matrix(n, n);
    let mut witness = sunk.clone();
    let from = witness.rows_to_repair();
    let done = witness.repair(Rows::of(&columns), &from, MENDING_PASSES * entries);
    match done {
        Ok(done) if witness.holds() => {
            let description = format!("witness mended by {} pushes", done.pushes);
            (Some((witness, description)), touching(4 * entries + done.touched_entries))
        }
        Ok(_) | Err(_) => (None, touching(MENDING_PASSES_ALL * entries)),
    }
}

/// Makes of a witness of a matrix one of `A` as it is now, whose rows may have sunk; O(1) for each place that has
/// changed since, or one pass over `A` where they were too many.
///
/// # Errors
/// The pass found it to be none.
pub(crate) fn carry_over(
    mut witness: Witness,
    since: &Since,
    live: &mut LiveSystem,
) -> Result<(Witness, Work), WitnessFault> {
    let Some(changes) = since.changes(live.matrix()) else {
        live.merge();
        let rows = live.matrix().stored_rows();
        let work = touching(2 * rows.values.len() as u64);
        return Ok((Witness::prove(rows, witness.v().to_vec())?, work));
    };
    for EntryChange { row, col, old, new, .. } in &changes {
        witness.entry_changed(*row, *col, *old, *new);
    }
    Ok((witness, touching(changes.len() as u64)))
}

fn touching(nonzeros: u64) -> Work {
    Work { nonzeros, flops: 2 * nonzeros }
}
