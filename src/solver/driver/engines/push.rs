//! [`PushEngine`]: local relaxation around the edited rows, within a budget.

use super::{SLICE_ENTRIES, smoothed};
use crate::driver::attempt::{Attempt, IterationCount};
use crate::sparse::iterate::Halt;
use crate::system::{Push, System};
use crate::types::outcome::Work;

/// The cost of one entry in a push, relative to one in a product.
const PUSH_WEIGHT: u64 = 3;

/// Each failure in a row halves the budget, at most this many times.
const MAX_HALVINGS: u32 = 4;

/// After this many failures in a row, only one version in [`RETRY_INTERVAL`] tries a push. Each further
/// failure doubles the interval, at most [`MAX_DOUBLINGS`] times.
const MAX_FAILURES: u32 = 6;
const RETRY_INTERVAL: u64 = 16;
const MAX_DOUBLINGS: u32 = 2;

/// The passes over `A` that the first push takes to build its columns.
const TRANSPOSE_PASSES: u64 = 3;

#[derive(Debug, Clone, Default)]
pub(in crate::driver) struct PushEngine {
    /// The edited rows, and then those that their push reaches.
    queue: Push,
    /// The mean work of the pushes that have solved a version.
    cost: Option<u64>,
    /// The number of pushes in a row that have not.
    failures: u32,
}

impl PushEngine {
    pub(crate) fn enqueue(&mut self, rows: impl Iterator<Item = usize>, order: usize) {
        rows.for_each(|row| self.queue.enqueue(row, order));
    }

    /// Returns the edited rows, if no push has run since.
    pub(crate) fn waiting(&self) -> &[u32] {
        self.queue.waiting()
    }

    pub(crate) fn clear(&mut self) {
        self.queue.clear();
    }

    pub(crate) fn cost(&self) -> u64 {
        self.cost.unwrap_or(0)
    }

    /// Returns whether a push is worth trying for this `version` of a system with `order` unknowns.
    pub(crate) fn is_promising(&self, version: u64, order: usize) -> bool {
        let is_due = self.failures.checked_sub(MAX_FAILURES).is_none_or(|further_failures| {
            version.is_multiple_of(RETRY_INTERVAL << further_failures.min(MAX_DOUBLINGS))
        });
        is_due && !self.queue.is_dense(order)
    }

    /// Returns the predicted work of [`improve`](Self::improve).
    pub(crate) fn step_work(&self, system: &System) -> Work {
        Work::from_entries(match system.storage().columns() {
            None => TRANSPOSE_PASSES * system.size().pass() as u64,
            Some(_) => self.cost().min(SLICE_ENTRIES) / PUSH_WEIGHT,
        })
    }

    /// Relaxes rows for one slice. The push gives up when it has cost as much as the `alternative`, and
    /// earlier after failures.
    pub(crate) fn improve(
        &mut self,
        system: &mut System,
        attempt: &mut Attempt,
        b_norm: f64,
        alternative: u64,
    ) -> Work {
        let budget = alternative >> self.failures.min(MAX_HALVINGS);
        let entries_left = budget.saturating_sub(attempt.work) / PUSH_WEIGHT;
        let max_entries = entries_left.clamp(1, SLICE_ENTRIES / PUSH_WEIGHT);
        let entries = self.queue.run(system, &attempt.requirements.goal, b_norm, max_entries);
        if attempt.work == 0 {
            // A push counts as one iteration, and not against the limit of the method after it.
            attempt.iterations = IterationCount::after(attempt.iterations.total() + 1);
        }
        attempt.work += PUSH_WEIGHT * entries;
        if self.waiting().is_empty() {
            attempt.end = Some(Ok(()));
        } else if entries >= entries_left || self.queue.is_dense(system.order()) {
            attempt.end = Some(Err(Halt::TooExpensive(String::new())));
        }
        Work::from_entries(entries)
    }

    pub(crate) fn record_success(&mut self, work: u64) {
        self.cost = Some(smoothed(self.cost, work));
        self.failures = 0;
    }

    pub(crate) fn record_failure(&mut self) {
        self.failures = self.failures.saturating_add(1);
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.queue.memory_bytes()
    }
}
