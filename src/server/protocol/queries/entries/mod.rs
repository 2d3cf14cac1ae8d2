//! Requests for individual entries of the solution, of either a new system or a live session.
//!
//! `request` parses them, [`compute`] solves for the entries and times each one, and `response`
//! encodes the result. The callers in `http` and `cli` choose the thread.

mod request;
mod response;

use std::time::Duration;

pub use request::{
    EntriesBody, EntriesOptions, EntriesRequest, EntriesUpload, EntrySelection, MAX_ENTRIES,
    PreparedEntries, SessionEntriesRequest, SystemEntriesRequest,
};
pub use response::{EntriesResponse, to_json};
use weir_policy::ids::{SessionName, SystemVersion};
use weir_solver::advanced::LinearSystem;
use weir_solver::advanced::entries::{
    Deadline, EntryOptions, EntryOutcome, EntryResult, EntrySetup, EntrySolveError, EntrySolver,
};

use crate::problem::warning::Warning;

/// The results of a request for individual entries of the solution `x`, with the work spent and the
/// request parameters that the response echoes.
#[derive(Debug, Clone, PartialEq)]
pub struct ComputedEntries {
    pub unknowns: usize,
    pub nonzeros: usize,
    pub options: EntryOptions,
    pub source: EntriesSource,
    /// The result for each requested entry of `x`, in request order, with its computation time.
    pub entries: Vec<(EntryResult, Duration)>,
    pub touched_entries: u64,
    pub elapsed: Duration,
    pub warnings: Vec<Warning>,
}

/// Where requested entries of `x` came from: a system supplied in the request, or a live session.
#[derive(Debug, Clone, PartialEq)]
pub enum EntriesSource {
    /// The entries of `x` were computed for a system supplied in the request, after this one-time
    /// setup.
    System { setup: EntrySetup, setup_elapsed: Duration },
    /// The entries of `x` came from a live session at `system_version`. `converged` is whether its
    /// `x` meets the tolerance.
    Session {
        session: SessionName,
        system_version: SystemVersion,
        converged: bool,
        missed_feed_updates: bool,
        doubtful_inputs: usize,
    },
}

impl ComputedEntries {
    /// Returns `true` if the error bound of every requested entry of `x` meets the requested
    /// accuracy.
    pub fn is_accuracy_reached(&self) -> bool {
        self.entries.iter().all(|(result, _)| result.outcome == EntryOutcome::Reached)
    }
}

/// Computes `entries` of the solution one at a time.
///
/// `clock` returns the time since an arbitrary origin, and `is_active` returns `false` once the
/// request is cancelled. After the time budget expires, the remaining entries get whatever estimate
/// is available without further work.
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

    let unknowns = system.order();
    let nonzeros = system.nonzeros();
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
