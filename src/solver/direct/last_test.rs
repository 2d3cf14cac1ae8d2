//! What the last test of a factor has seen. A refactorization skips its test if neither its pivots nor
//! one substitution look suspicious in comparison.
//!
//! If all pivots have changed by about the same ratio, none has cancelled or grown; KLU's users monitor
//! that with `klu_rcond` and `klu_rgrowth`. But a beam or a Markov chain can become singular without
//! any small pivot, which only the size of a solution for a random right-hand side shows.

use super::assessment::TestWorkspace;
use super::condition::NEARLY_SINGULAR;
use super::{Condition, Factor, Kernel};
use crate::sparse::kernel::larger;

/// The limit on two measures of change since the last test: the largest ratio of a new pivot to its old
/// value over the smallest such ratio, and the growth of the solution for the probe.
const MAX_CHANGE: f64 = 16.0;

#[derive(Debug, Clone, Default)]
pub(super) struct LastTest {
    /// `None` if the next factor must be tested.
    condition: Option<Condition>,
    /// The magnitude of the inverse of each pivot.
    inverses: Vec<f64>,
    /// The right-hand side of the test.
    probe: Vec<f64>,
}

impl LastTest {
    pub(crate) fn clear(&mut self) {
        self.condition = None;
    }

    /// Remembers the pivots of `kernel`, whose test has solved for `probe` and found `condition`.
    pub(crate) fn record(&mut self, kernel: &Kernel, probe: &[f64], condition: Condition) {
        self.condition = Some(condition);
        self.inverses.clear();
        self.inverses.reserve_exact(probe.len());
        kernel.for_each_inverse_pivot(|inverse| self.inverses.push(inverse.l1_norm()));
        self.probe.clear();
        self.probe.extend_from_slice(probe);
    }

    /// Returns the condition of the new values of `factor`, or `None` if they need a test.
    pub(crate) fn infer_condition(
        &self,
        factor: &Factor,
        workspace: &mut TestWorkspace,
    ) -> Option<Condition> {
        let tested = self.condition.filter(|condition| !condition.is_nearly_singular())?;

        let ratios = self.inverse_pivot_ratios(factor.kernel());
        // This also rejects NaN.
        if !(1.0..=MAX_CHANGE).contains(&(ratios.largest / ratios.smallest)) {
            return None;
        }

        // The probe has the scale of the old rows, so its solution grows with the inverse pivots even if
        // the condition stays the same. The ratio for a block pivot is that of its determinant.
        let scale = ratios.smallest.powf(factor.kernel().pivot_size().recip());
        let sensitivity = f64::EPSILON * workspace.largest_entry(factor, &self.probe) / scale;
        let growth = sensitivity / tested.sensitivity;
        let typical = growth * tested.typical;

        // A huge solution is harmless only if the scales of the unknowns explain it, which takes a test.
        let is_huge = typical.max(sensitivity / f64::EPSILON) > NEARLY_SINGULAR;
        let is_similar = growth <= MAX_CHANGE && !is_huge;
        is_similar.then_some(Condition { skeel: None, typical, sensitivity, ..tested })
    }

    /// Compares the inverse pivots of `kernel` with those that were tested.
    fn inverse_pivot_ratios(&self, kernel: &Kernel) -> Ratios {
        let mut tested_inverses = self.inverses.iter();
        let mut smallest = f64::INFINITY;
        let mut largest = 0.0;
        kernel.for_each_inverse_pivot(|inverse| {
            let tested = tested_inverses.next();
            let ratio = tested.map_or(f64::INFINITY, |tested| inverse.l1_norm() / tested);
            smallest = if ratio < smallest { ratio } else { smallest };
            largest = larger(largest, ratio);
        });
        Ratios { smallest, largest }
    }
}

/// The extremes of the magnitude of a new inverse pivot, divided by that of the tested one.
struct Ratios {
    smallest: f64,
    largest: f64,
}
