//! Estimates of a few entries of the current version's solution, while an earlier one is being solved.

use crate::accuracy::Residual;
use crate::driver::{CurrentSystem, Driver};
use crate::entries::{AccuracyTarget, Deadline, EntryQuery, EntrySource, PushWorkspace, push};
use crate::system::System;

/// Entries of the exact solution, each with a proven bound on its absolute error.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Estimates {
    /// The index, the value and the bound of each entry.
    pub entries: Vec<(u32, f64, f64)>,
    /// The matrix entries that were read in addition to those of the pushes.
    pub measured_entries: u64,
}

/// Estimates the entries `rows` by backward pushes that read at most `max_entries` in total. Leaves
/// out those that are out of range or have no finite bound.
pub(crate) fn estimate(
    driver: &mut Driver,
    rows: &[u32],
    max_entries: u64,
    workspace: &mut PushWorkspace,
) -> Option<Estimates> {
    let accuracy = AccuracyTarget::Relative(driver.options().tolerance);
    let CurrentSystem { system, b, quotient, measured_entries } = driver.current_with_b()?;
    let source = LiveSource { system, b };
    let scaling = system.scaling()?;
    let max_entries = max_entries / rows.len().max(1) as u64;
    let deadline = Deadline::NEVER;
    let estimate = |&row: &u32| {
        let entry = row as usize;
        let relaxation = 1.0;
        let query = EntryQuery {
            source,
            scaling,
            quotient,
            entry,
            accuracy,
            max_entries,
            relaxation,
            deadline,
        };
        let found = push(&query, workspace).ok()?;
        (found.value + found.bound).is_finite().then_some((row, found.value, found.bound))
    };
    Some(Estimates { entries: rows.iter().filter_map(estimate).collect(), measured_entries })
}

/// The matrix and `x` of a live system, with a right-hand side that may be more recent.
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
