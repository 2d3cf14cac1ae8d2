//! [`Escalation`]: when new values should start with the cheapest pivots again.
//!
//! Only an attempt shows whether they suffice. As in the ski rental problem, one is made when the better
//! pivots have cost a multiple of the failed attempts. Each further failure doubles that multiple, so a sequence
//! that always needs the better pivots loses a vanishing share of its time.

use super::fill::ordering_work;
use crate::sparse::size::MatrixSize;

/// The orderings of a failed attempt: those for the diagonal, for a matching and for partial pivoting.
const ORDERINGS_PER_ATTEMPT: f64 = 3.0;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Escalation {
    /// The work of the first factor that was abandoned. `None` if there is none.
    first_work: Option<f64>,
    /// The work of all abandoned factors.
    wasted_work: f64,
    /// How much more than the first one the factors since then have cost.
    excess_work: f64,
    /// The number of consecutive attempts to return to the first factor.
    attempts: i32,
}

impl Escalation {
    /// Returns the state after a factor that took `work` is abandoned.
    pub(super) fn after_failure(self, work: f64) -> Self {
        let first_work = self.first_work.or(Some(work));
        Self { first_work, wasted_work: self.wasted_work + work, ..self }
    }

    /// Records a factor that took `work`, and has passed its test.
    pub(super) fn record_success(&mut self, work: f64) {
        match self.first_work {
            Some(first_work) => self.excess_work += (work - first_work).max(0.0),
            None => self.attempts = 0,
        }
    }

    /// Returns whether the next matrix, of this `size`, should try the cheapest pivots.
    pub(super) fn is_attempt_due(self, size: MatrixSize) -> bool {
        let attempt_work = self.wasted_work + ORDERINGS_PER_ATTEMPT * ordering_work(size);
        self.excess_work > 2_f64.powi(self.attempts + 1) * attempt_work
    }

    /// Returns the state at the start of such an attempt.
    pub(super) fn attempt(self) -> Self {
        Self { attempts: self.attempts + 1, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SIZE: MatrixSize = MatrixSize { order: 1_000, nonzeros: 9_000 };

    /// Returns the work for a sequence of matrices, of which the first `hard` need the `slow` factor.
    fn total_work(count: u32, hard: u32, fast: f64, slow: f64) -> f64 {
        let mut escalation = Escalation::default();
        let mut total = 0.0;
        for index in 0..count {
            if escalation.is_attempt_due(SIZE) {
                escalation = escalation.attempt();
            }
            if escalation.first_work.is_none() && index < hard {
                escalation = escalation.after_failure(fast);
                total += fast + ORDERINGS_PER_ATTEMPT * ordering_work(SIZE);
            }

            let work = if escalation.first_work.is_some() { slow } else { fast };
            escalation.record_success(work);
            total += work;
        }
        total
    }

    proptest! {
        #[test]
        fn long_sequence_costs_little_more_than_with_the_best_pivots(fast in 3e5..1e9, ratio in 1.0..30.0) {
            let count = 10_000;
            let slow = ratio * fast;

            prop_assert!(total_work(count, 1, fast, slow) < 1.02 * f64::from(count) * fast);
            prop_assert!(total_work(count, count, fast, slow) < 1.02 * f64::from(count) * slow);
        }
    }
}
