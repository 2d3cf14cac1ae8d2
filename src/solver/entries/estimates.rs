//! Estimates of a few entries of the current version's solution, while an earlier one is being solved.
//!
//! The pushes start from the `x` of that earlier version, and estimate its error `e` from `A e = b − A x`.

use crate::accuracy::Residual;
use crate::driver::{CurrentSystem, Driver};
use crate::entries::{AccuracyTarget, Deadline, EntryQuery, EntrySource, PushWorkspace, push};
use crate::system::System;

/// Entries of the exact solution, each with a proven bound on its absolute error.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Estimates {
    /// The estimated entries of `x`, as `(index, value, bound)`.
    pub entries: Vec<(u32, f64, f64)>,
    /// The work of measuring the residual before the pushes, in entries of `A` that were read.
    pub measured_entries: u64,
}

/// Estimates `x[row]` for each of `rows` by backward pushes, which together read at most `max_work`
/// entries of `A`. Leaves out the rows that are out of range or have no finite bound.
pub(crate) fn estimate(
    driver: &mut Driver,
    rows: &[u32],
    max_work: u64,
    workspace: &mut PushWorkspace,
) -> Option<Estimates> {
    let accuracy = AccuracyTarget::Relative(driver.options().tolerance);
    let CurrentSystem { system, b, quotient, measured_entries } = driver.current_with_b()?;
    let scaling = system.scaling()?;
    let work_per_row = max_work / rows.len().max(1) as u64;

    let mut estimates = Estimates { entries: vec![], measured_entries };
    for &row in rows {
        let query = EntryQuery {
            source: LiveSource { system, b },
            scaling,
            quotient,
            entry: row as usize,
            accuracy,
            max_entries: work_per_row,
            relaxation: 1.0,
            deadline: Deadline::NEVER,
        };
        if let Ok(found) = push(&query, workspace)
            && (found.value + found.bound).is_finite()
        {
            estimates.entries.push((row, found.value, found.bound));
        }
    }
    Some(estimates)
}

/// The matrix and `x` of a live system, with a right-hand side that may be more recent. As an
/// [`EntrySource`] it is the equation of the error of `x`, so its `b` is the residual `b − A x`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LiveSource<'a> {
    system: &'a System,
    b: &'a [f64],
}

impl<'a> LiveSource<'a> {
    pub(crate) fn new(system: &'a System) -> Self {
        Self { system, b: system.storage().b() }
    }
}

impl EntrySource for LiveSource<'_> {
    fn order(self) -> usize {
        self.system.order()
    }

    fn row_len(self, row: usize) -> usize {
        self.system.storage().compressed().rows().cols(row).len()
            + self.system.storage().overlay().rows(row..row + 1).count()
    }

    fn diagonal(self, row: usize) -> Option<f64> {
        self.system.storage().get(row, row).filter(|diagonal| *diagonal != 0.0)
    }

    fn row(self, row: usize) -> impl Iterator<Item = (u32, f64)> {
        self.system.storage().row(row)
    }

    fn b(self, row: usize) -> Residual {
        let terms = self.row(row).map(|(col, value)| (value, self.system.x()[col as usize]));
        Residual::from_terms(self.b[row], terms)
    }

    fn base(self, entry: usize) -> f64 {
        self.system.x()[entry]
    }
}
