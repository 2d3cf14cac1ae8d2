//! Reading single entries of `x`, and verifying single rows.

use weir_solver::advanced::SolverExt;
use weir_solver::advanced::entries::{
    AccuracyTarget, BoundKind, Deadline, EntryMethod, EntryOptions,
};
use weir_solver::{CancelToken, Error, Solver};

/// An entry of `x` with the bound on its absolute error.
pub(crate) struct Entry {
    pub value: f64,
    pub bound: f64,
    pub kind: BoundKind,
    pub method: EntryMethod,
}

/// Reads the entries at `indices`, which are in range, from the current `x`. Only if one of them
/// misses the accuracy does it start an entry query, which can take O(n).
pub(crate) fn read(
    solver: &mut Solver,
    indices: &[usize],
    accuracy: AccuracyTarget,
    failure_probability: f64,
    cancel: &CancelToken,
) -> Result<Vec<Entry>, Error> {
    let read_if_accurate = |&index| {
        let (value, bound) = solver.entry(index).expect("the index is in range");
        let kind = bound.kind.into();
        let bound = bound.absolute;
        let entry = Entry { value, bound, kind, method: EntryMethod::Read };
        (bound <= accuracy.max_error(value, bound)).then_some(entry)
    };
    if let Some(entries) = indices.iter().map(read_if_accurate).collect() {
        return Ok(entries);
    }

    let max_memory_bytes = solver.options().max_memory_bytes;
    let options = EntryOptions {
        accuracy,
        failure_probability,
        seed: 0,
        max_entries: u64::MAX,
        max_memory_bytes,
    };
    let should_continue = || !cancel.is_cancelled();
    let mut query = solver.entry_solver(options, Deadline(&should_continue))?;

    let solve = |(position, &index)| {
        let found = query.solve(index, indices.len() - position).expect("the index is in range");
        let value = found.value.unwrap_or(f64::NAN);
        Entry { value, bound: found.bound, kind: found.kind, method: found.method }
    };
    Ok(indices.iter().enumerate().map(solve).collect())
}

/// Recomputes the residuals of distinct `rows` of a settled system. Returns whether they confirm
/// the solution, and the faulty ones.
pub(crate) fn verify(solver: &mut Solver, rows: &[usize]) -> (bool, Vec<usize>) {
    let (claim, probe) = solver.probe();
    let mut norm = 0.0_f64;
    let mut rounding = 0.0_f64;
    let mut faulty = vec![];
    for probed in rows.iter().copied().map(probe) {
        norm = norm.hypot(probed.residual);
        rounding = rounding.hypot(probed.rounding_bound());
        if !(claim.allows_row(&probed) && probed.is_tracked && probed.is_intact) {
            faulty.push(probed.row);
        }
    }
    (faulty.is_empty() && claim.allows_norm(norm, rounding), faulty)
}
