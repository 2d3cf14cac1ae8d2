//! Checks a solution against the update outcomes reported to senders, without trusting any
//! server-side counter.

use std::collections::BTreeSet;

use weir_solver::advanced::LinearSystem;

/// An update that adds an integer to an entry of `b`. Amounts are random, so that one update is
/// unlikely to be mistaken for another.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Addition {
    pub row: usize,
    pub amount: i64,
}

/// The outcomes of all updates sent to one session.
#[derive(Debug, Default)]
pub(crate) struct Outcomes {
    /// Updates that were applied exactly once.
    pub durable: Vec<Addition>,
    /// Updates that were applied at most once.
    pub unknown: Vec<Addition>,
    /// Number of updates that were rejected, and thus not applied.
    pub rejected: usize,
    /// Number of keyed updates that were retried after they had been applied.
    pub duplicates: usize,
}

impl Outcomes {
    /// Asserts that `A x − b`, with the initial `b`, is the sum of all durable updates and a subset
    /// of the unknown updates.
    pub(crate) fn check(&self, initial: &LinearSystem, x: &[f64]) {
        for (row, entries) in initial.matrix().outer_iterator().enumerate() {
            let product: f64 = entries.iter().map(|(col, value)| value * x[col]).sum();
            let added = (product - initial.b()[row]).round() as i64;
            let mut possible = BTreeSet::from([amounts(&self.durable, row).sum::<i64>()]);
            for amount in amounts(&self.unknown, row) {
                possible = possible.iter().flat_map(|sum| [*sum, sum + amount]).collect();
            }
            assert!(
                possible.contains(&added),
                "row {row} grew by {added}, expected one of {possible:?}"
            );
        }
    }
}

fn amounts(additions: &[Addition], row: usize) -> impl Iterator<Item = i64> {
    additions.iter().filter(move |addition| addition.row == row).map(|addition| addition.amount)
}
