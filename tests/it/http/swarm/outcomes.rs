//! What senders were told of their updates, held against the solution. It trusts no counter of a server.

use std::collections::BTreeSet;

use weir_solver::advanced::LinearSystem;

/// An update that adds a whole number to an entry of `b`. Amounts are drawn, so that one hardly stands in for another.
#[derive(Debug, Clone, Copy)]
pub struct Addition {
    pub row: usize,
    pub amount: i64,
}

/// The updates of one session.
#[derive(Debug, Default)]
pub struct Outcomes {
    /// Each has counted once.
    pub durable: Vec<Addition>,
    /// Each has counted once or not at all.
    pub unknown: Vec<Addition>,
    /// None of so many has counted.
    pub rejected: usize,
    /// So many named ones were sent again after they had counted.
    pub duplicates: usize,
}

impl Outcomes {
    /// Checks that `A x − b`, with the `b` of the opening, is all that was kept and a part of what is unknown.
    pub fn check(&self, initial: &LinearSystem, x: &[f64]) {
        for (row, entries) in initial.matrix().outer_iterator().enumerate() {
            let product: f64 = entries.iter().map(|(col, value)| value * x[col]).sum();
            let added = (product - initial.rhs()[row]).round() as i64;
            let mut possible = BTreeSet::from([amounts(&self.durable, row).sum::<i64>()]);
            for amount in amounts(&self.unknown, row) {
                possible = possible.iter().flat_map(|sum| [*sum, sum + amount]).collect();
            }
            assert!(possible.contains(&added), "row {row} grew by {added}, not by {possible:?}");
        }
    }
}

fn amounts(additions: &[Addition], row: usize) -> impl Iterator<Item = i64> {
    additions.iter().filter(move |it| it.row == row).map(|it| it.amount)
}
