//! Single entries on the wire: the request (a system or a live session, and which of its unknowns are
//! wanted) and the answer.
//! Reading is in `request`, how entries of a system are asked for one after the other with their times
//! here, the document in `document`. Who runs it, and on what thread, is `http`'s and `cli`'s business.

pub(super) mod request;
mod response;

pub use request::{
    EntriesOptions, EntriesRequest, EntrySelection, MAX_ENTRIES, MAX_TIME_BUDGET, PreparedEntries,
    SessionEntriesRequest, SystemEntriesRequest,
};
pub use response::{EntriesResponse, to_json};

use std::time::Duration;

use weir_solver::advanced::LinearSystem;
use weir_solver::advanced::entries::{
    Deadline, EntryOptions, EntryOutcome, EntryResult, EntrySetup, EntrySolveError, EntrySolver,
};

use crate::ids::{SessionId, SystemVersion};
use crate::protocol::warning::Warning;

/// What was asked, as it is told again in the answer.
#[derive(Debug, Clone, PartialEq)]
pub struct ComputedEntries {
    pub unknowns: usize,
    pub nonzeros: usize,
    pub options: EntryOptions,
    pub source: EntriesSource,
    /// In the order in which they were asked for, each with the time it took.
    pub entries: Vec<(EntryResult, Duration)>,
    pub touched_entries: u64,
    pub elapsed: Duration,
    pub warnings: Vec<Warning>,
}

/// What an answer stands on.
#[derive(Debug, Clone, PartialEq)]
pub enum EntriesSource {
    /// A system of its own, and what was done before the first entry.
    System { setup: EntrySetup, setup_elapsed: Duration },
    /// What a live session holds at this version; whether its `x` meets the tolerance.
    Session { session: SessionId, system_version: SystemVersion, converged: bool },
}

impl ComputedEntries {
    /// Whether every entry is as close as was asked.
    pub fn is_accuracy_reached(&self) -> bool {
        self.entries.iter().all(|(result, _)| result.outcome == EntryOutcome::Reached)
    }
}

/// Asks for entries one after the other. `elapsed` tells the time since some moment; `is_active` whether
/// anybody still waits. Entries that the time budget leaves no time for are told as far as they are known
/// without work.
///
/// # Errors
/// See [`EntrySolveError`].
pub fn compute(
    system: LinearSystem,
    entries: &[usize],
    options: &EntriesOptions,
    clock: &dyn Fn() -> Duration,
    is_active: &dyn Fn() -> bool,
) -> Result<ComputedEntries, EntrySolveError> {
    let started = clock();
    let deadline = started.saturating_add(options.time_budget);
    let should_continue = || is_active() && clock() < deadline;
    let (unknowns, nonzeros) = (system.order(), system.nonzeros());
    let mut solver = EntrySolver::new(system, options.solver, Deadline(&should_continue))?;
    let setup_elapsed = clock().saturating_sub(started);
    let mut results = Vec::with_capacity(entries.len());
    let mut lap = clock();
    for (index, &entry) in entries.iter().enumerate() {
        let result = solver.solve_entry(entry, entries.len() - index)?;
        let now = clock();
        results.push((result, now.saturating_sub(std::mem::replace(&mut lap, now))));
    }
    Ok(ComputedEntries {
        unknowns,
        nonzeros,
        options: options.solver,
        source: EntriesSource::System { setup: solver.setup().clone(), setup_elapsed },
        entries: results,
        touched_entries: solver.touched_entries(),
        elapsed: clock().saturating_sub(started),
        warnings: vec![],
    })
}
