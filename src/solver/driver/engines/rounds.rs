//! [`Rounds`]: what each round of the iterative engine solves for, and when the rounds stagnate.
//!
//! The first round works on the whole residual. A further one does too while that is far above its
//! rounding errors. Near them, it works only on the rows that are still unsolved.

use crate::accuracy::{Goal, Measurement};
use crate::driver::settings::Settings;
use crate::iterative::RunTarget;
use crate::system::{ResidualVerdict, System};
use crate::types::options::MethodName;
use crate::types::outcome::StopReason;

/// The fraction of its limit that a row aims for in a further round, and below which it is left
/// out.
const MASK_FRACTION: f64 = 0.02;

/// A further round works on all rows while rounding explains less than this fraction of the norm.
const MAX_NOISE_FRACTION: f64 = 0.1;

/// Such a round aims for at most this fraction of the norm.
const MAX_ROUND_TARGET: f64 = 0.3;

/// A round should reduce the norm by this percentage. The method has stagnated once more than
/// [`MAX_STRIKES`] rounds have not.
const EXPECTED_FALL_PERCENT: u32 = 50;
const MAX_STRIKES: u32 = 2;

/// The rounds on the current rung.
#[derive(Debug, Clone, Default)]
pub(super) struct Rounds {
    finished: u32,
    /// The verdict on the last finished round.
    verdict: ResidualVerdict,
    /// The number of rounds that have not reduced the norm as expected.
    strikes: u32,
    /// The norm with which the last round has started, unless the preconditioner was rebuilt since.
    pub start_norm: Option<f64>,
    /// The number of consecutive iterations that have met the threshold of their round.
    pub iterations_below_threshold: u64,
    pub last: Round,
}

/// The round that is running, or that has ended last.
#[derive(Debug, Clone, Default)]
pub(super) struct Round {
    /// Whether it has started from `x = 0`.
    pub is_from_zero: bool,
    /// Whether it has started from a solved `x`.
    pub is_confirming: bool,
    pub has_iterated: bool,
    pub work: u64,
    /// The largest acceptable residual norm.
    threshold: f64,
}

/// What the run of a round solves for.
pub(super) struct RoundPlan {
    pub target: RunTarget,
    /// The right-hand side of the run, unless that is the measured residual of the system.
    pub residual: Option<Vec<f64>>,
}

impl Rounds {
    /// Returns whether no round has finished yet.
    pub(super) fn is_first(&self) -> bool {
        self.finished == 0
    }

    /// Begins a round, and returns the norms of its residual. The first round discards a useless `x`.
    pub(super) fn begin(&mut self, system: &mut System, goal: &Goal) -> Measurement {
        let mut measured = system.norms();
        let is_x_useful = measured.norm * f64::EPSILON <= measured.b_norm;
        if self.is_first() && !is_x_useful {
            // Removing the residual of this `x` would take more digits than a run has.
            system.x_mut().fill(0.0);
            measured = system.measure();
        }

        self.last = Round {
            is_from_zero: self.is_first() && system.x().iter().all(|x| *x == 0.0),
            is_confirming: !self.is_first() && self.verdict == ResidualVerdict::Solved,
            has_iterated: false,
            work: 0,
            threshold: goal.threshold(&measured),
        };
        measured
    }

    /// Adapts the usual `target` and the `measured` residual to the round that has begun. Returns `None`
    /// if it is the first, and `x` meets the target already.
    pub(super) fn plan(
        &self,
        system: &mut System,
        goal: &Goal,
        measured: &Measurement,
        mut target: RunTarget,
    ) -> Option<RoundPlan> {
        if self.last.is_confirming {
            target.norm = 0.0;
            return Some(RoundPlan { target, residual: None });
        }

        if self.is_first() {
            if goal.is_near_floor {
                return Some(RoundPlan { target, residual: Some(system.accurate_residual()) });
            }
            let is_reached = measured.norm <= target.norm && measured.r_max <= target.max;
            return (!is_reached).then_some(RoundPlan { target, residual: None });
        }

        // The estimate on which the last run has stopped may have been too small.
        let misses_goal =
            measured.norm > goal.threshold(measured) || measured.excess > goal.update_limit;
        let is_far_from_floor = measured.rounding < MAX_NOISE_FRACTION * measured.norm;
        if misses_goal && is_far_from_floor {
            target.norm = target.norm.min(MAX_ROUND_TARGET * measured.norm);
            return Some(RoundPlan { target, residual: None });
        }

        let masked = masked_residual(system, goal, self.verdict, &mut target);
        Some(RoundPlan { target, residual: Some(masked) })
    }

    /// Records the norm with which a round starts, and a strike unless that has fallen as expected.
    /// Returns whether the rounds have stagnated, and should stop instead.
    pub(super) fn check_stagnation(&mut self, start_norm: f64) -> bool {
        let previous = self.start_norm.replace(start_norm).unwrap_or(f64::INFINITY);
        if start_norm < (1.0 - f64::from(EXPECTED_FALL_PERCENT) / 100.0) * previous {
            return false;
        }
        self.strikes += 1;
        self.verdict == ResidualVerdict::AtFloor || self.strikes > MAX_STRIKES
    }

    pub(super) fn record_iteration(&mut self, residual_norm: f64) {
        self.last.has_iterated = true;
        if residual_norm <= self.last.threshold {
            self.iterations_below_threshold += 1;
        } else {
            self.iterations_below_threshold = 0;
        }
    }

    pub(super) fn finish(&mut self, verdict: ResidualVerdict, is_below_threshold: bool) {
        self.finished += 1;
        self.verdict = verdict;
        self.iterations_below_threshold =
            if is_below_threshold { self.iterations_below_threshold.max(1) } else { 0 };
    }

    pub(super) fn is_confirmed(&self, settings: &Settings) -> bool {
        self.iterations_below_threshold >= settings.options.consecutive_iterations
    }
}

/// Returns the residual without the rows that are solved or at their rounding floor, so that the method
/// can work on rows of a much smaller scale. Lowers `target` to the strictest limit of those.
fn masked_residual(
    system: &mut System,
    goal: &Goal,
    verdict: ResidualVerdict,
    target: &mut RunTarget,
) -> Vec<f64> {
    let limits = system.row_limits(goal);
    let norm_per_row = target.norm / (limits.len() as f64).sqrt();
    let storage = system.storage();
    let mask = |(row, limit): (usize, f64)| {
        let limit = limit.max(goal.row_limit(storage.b()[row].abs())).min(goal.update_limit);
        let r = system.r()[row];
        // At the floor, the noise is all that is left to work on.
        let floor = if verdict == ResidualVerdict::AtFloor {
            0.0
        } else {
            storage.residual(row, system.x()).slack
        };
        if r.abs() <= floor.max(MASK_FRACTION * limit.min(norm_per_row)) {
            return 0.0;
        }
        target.max = target.max.min(MASK_FRACTION * limit);
        r
    };
    limits.into_iter().enumerate().map(mask).collect()
}

/// Returns why the rounds of `method` make no more progress after `window` iterations.
pub(super) fn stagnation(system: &System, method: MethodName, window: u64) -> StopReason {
    let measured = system.last_measurement();
    let residual_norm = measured.norm;
    if residual_norm <= measured.rounding {
        return StopReason::PrecisionLimit { residual_norm, rounding_limit: measured.rounding };
    }
    StopReason::Stagnated {
        method,
        residual_norm,
        window,
        expected_fall_percent: EXPECTED_FALL_PERCENT,
    }
}
