//! [`Baseline`]: the outputs of the base case, and which violations of a case are reported.
//!
//! A violation is reported if it is *new*, because the output did not violate its limits in the base
//! case, or *worse*, because it did and has grown by [`WORSENING`] of the limit. An existing violation is
//! *relieved* if the output returns within its limits, and *remains* otherwise.

use super::base::Base;
use super::report::ViolationCounts;
use crate::network::Network;
use crate::network::outputs::{Estimate, LimitState, Reading};
use crate::types::network::Limits;

/// An existing violation is reported if it grows by this fraction of the limit.
const WORSENING: f64 = 0.01;

/// A range of values of an output. Either end may be infinite.
#[derive(Debug, Clone, Copy)]
pub(super) struct Interval {
    pub low: f64,
    pub high: f64,
}

impl Interval {
    /// Returns the values that `limits` permit.
    fn within(limits: Limits) -> Self {
        let [low, high] = limits.range();
        Self { low, high }
    }
}

/// The result of comparing the limit states of a case with those of the base case.
pub(super) struct Violations {
    /// The index of each output that is reported, with its [`severity`].
    pub severities: Vec<(usize, f64)>,
    pub counts: ViolationCounts,
}

/// The value and the limits of each output in the base case.
#[derive(Debug)]
pub(super) struct Baseline {
    /// `None` for an output that is undetermined, or that the base case does not have.
    estimates: Vec<Option<Estimate>>,
    limits: Vec<Limits>,
    /// The counts of a case that changes no value.
    counts: ViolationCounts,
}

impl Baseline {
    pub(super) fn new(base: &Base) -> Self {
        let outputs = 0..base.network.output_count();
        let estimates = base.read(|reading| outputs.map(|index| reading.output(index)).collect());
        Self::from_outputs(estimates, base.network.limits.clone())
    }

    fn from_outputs(estimates: Vec<Option<Estimate>>, limits: Vec<Limits>) -> Self {
        let outputs = 0..estimates.len();
        let mut baseline = Self { estimates, limits, counts: ViolationCounts::default() };
        let violation_count = outputs.filter_map(|index| baseline.violation(index)).count();
        baseline.counts.remaining = violation_count;
        baseline
    }

    /// Translates the baseline from the `base` network to a `changed` one, whose indices differ.
    /// Outputs are matched by name.
    pub(super) fn reindexed(&self, base: &Network, changed: &Network) -> Self {
        let mut estimates = vec![None; changed.output_count()];
        let mut limits = vec![Limits::default(); changed.output_count()];
        for (index, (estimate, limits)) in estimates.iter_mut().zip(&mut limits).enumerate() {
            if let Some(base_index) = base.find_output(changed.output_name(index)) {
                *estimate = self.estimates[base_index];
                *limits = self.limits[base_index];
            }
        }

        let mut baseline = Self::from_outputs(estimates, limits);
        // The violations that are missing now are those of removed outputs.
        baseline.counts.relieved = self.counts.remaining - baseline.counts.remaining;
        baseline
    }

    /// Returns the value of an output in the base case, if it has one.
    pub(super) fn value(&self, index: usize) -> Option<f64> {
        self.estimates[index].map(|estimate| estimate.value)
    }

    /// Returns the estimate of an output in the base case, if it violates its limits there.
    fn violation(&self, index: usize) -> Option<Estimate> {
        let is_violated =
            |estimate: &Estimate| estimate.state(self.limits[index]) == LimitState::Violated;
        self.estimates[index].filter(is_violated)
    }

    /// Returns the exact values of an output that are neither reported nor relieve a violation, if its
    /// limits stay the same.
    pub(super) fn unchanged_range(&self, index: usize) -> Interval {
        let permitted = Interval::within(self.limits[index]);
        let unreported = self.unreported_range(index, self.limits[index]);
        let Some(violation) = self.violation(index) else { return unreported };

        if violation.value > permitted.high {
            Interval { low: permitted.high, high: unreported.high }
        } else {
            Interval { low: unreported.low, high: permitted.low }
        }
    }

    /// Returns the values of an output that are not reported in a case in which it has these `limits`.
    /// On the side of an existing violation, they extend to where that becomes worse.
    fn unreported_range(&self, index: usize, limits: Limits) -> Interval {
        let permitted = Interval::within(limits);
        let Some(violation) = self.violation(index) else { return permitted };

        let in_base = Interval::within(self.limits[index]);
        if violation.value > in_base.high {
            let high = worsening_threshold(violation, in_base.high, permitted.high);
            Interval { high, ..permitted }
        } else {
            // With all signs reversed, a lower limit is an upper one.
            let mirrored = Estimate { value: -violation.value, ..violation };
            let low = -worsening_threshold(mirrored, -in_base.low, -permitted.low);
            Interval { low, ..permitted }
        }
    }

    /// Compares a `case` with the base case. Only the distinct outputs `candidates` are examined, and
    /// the others count as unchanged.
    pub(super) fn compare(&self, case: &Reading, candidates: &[usize]) -> Violations {
        let mut severities = vec![];
        let mut counts = self.counts;

        for &index in candidates {
            let was_violated = self.violation(index).is_some();
            if let Some(severity) = self.reported_severity(case, index) {
                severities.push((index, severity));
                if was_violated {
                    counts.remaining -= 1;
                    counts.worse += 1;
                } else {
                    counts.new += 1;
                }
            } else if was_violated && is_within_limits(case, index) {
                counts.remaining -= 1;
                counts.relieved += 1;
            }
        }

        Violations { severities, counts }
    }

    /// Returns the [`severity`] of an output in a `case`, or `None` if it is not reported.
    fn reported_severity(&self, case: &Reading, index: usize) -> Option<f64> {
        let limits = case.limits(index);
        if !limits.is_set() {
            return None;
        }

        let after = case.output(index)?;
        let Interval { low, high } = self.unreported_range(index, limits);
        let is_reported = match after.state(limits) {
            LimitState::Violated => after.value <= low || after.value >= high,
            LimitState::Uncertain => {
                let may_be_outside =
                    after.value - after.bound <= low || after.value + after.bound >= high;
                may_be_outside && !self.was_as_uncertain(index, after, limits)
            }
            LimitState::Within | LimitState::Undetermined => false,
        };
        is_reported.then(|| severity(after.value, after.bound, limits))
    }

    /// Returns whether the base value of an output is uncertain under these `limits` too, and its value
    /// `after` the case is not worse.
    fn was_as_uncertain(&self, index: usize, after: Estimate, limits: Limits) -> bool {
        let Some(before) = self.estimates[index] else { return false };
        if before.state(limits) != LimitState::Uncertain {
            return false;
        }

        // Both use the same error bound, so that they have the same scale at a limit of 0.
        let severity_before = severity(before.value, after.bound, limits);
        let severity_after = severity(after.value, after.bound, limits);
        severity_after < severity_before + WORSENING
    }
}

fn is_within_limits(case: &Reading, index: usize) -> bool {
    case.output(index).is_some_and(|after| after.state(case.limits(index)) == LimitState::Within)
}

/// Returns the value at which an existing `violation` of the upper limit `base_limit` has become worse,
/// in a case in which that limit is `case_limit`.
fn worsening_threshold(violation: Estimate, base_limit: f64, case_limit: f64) -> f64 {
    // The violation moves along with its limit. It keeps its ratio to the limit if both limits have the
    // same sign, and otherwise its distance.
    let equivalent_value = if base_limit * case_limit > 0.0 {
        violation.value * (case_limit / base_limit)
    } else {
        violation.value + (case_limit - base_limit)
    };

    let min_growth = (WORSENING * case_limit.abs()).max(violation.bound);
    equivalent_value + min_growth
}

/// Returns how far `value` is beyond the nearer of its `limits`, as a fraction of that limit. It is
/// negative within the limits.
fn severity(value: f64, error_bound: f64, limits: Limits) -> f64 {
    let [min, max] = limits.range();
    let above = value - max;
    let below = min - value;
    let (excess, limit) = if above > below { (above, max) } else { (below, min) };

    // Nothing is a fraction of a limit of 0. The scale is then chosen so that a growth by the error
    // bound adds `WORSENING` to the severity. It is positive even for an exact value.
    let scale =
        if limit == 0.0 { (error_bound / WORSENING).max(f64::MIN_POSITIVE) } else { limit.abs() };
    excess / scale
}
