//! Combines backward push and random walks into an estimate of one entry: divides the work between
//! them, allocates the failure probability, and computes the overall bound.
//!
//! A push leaves the *remainder* `sᵀ x*` of the entry unknown, where `s` is its residual (`push.rs`). Walks
//! that start in row `k` with a probability proportional to `|s_k| v_k` estimate it without bias. Their
//! number doubles until the confidence interval of their mean meets the accuracy target (`walk.rs`).

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use crate::accuracy::rounding::add_up;
use crate::entries::push::{BackwardPush, PushBounds, PushStop, PushWorkspace};
use crate::entries::walk::{WalkSample, WalkStats, walk};
use crate::entries::{AccuracyTarget, EntryEstimate, EntryOutcome, EntryQuery, EntrySource};
use crate::sparse::random::uniform;

/// Maximum number of times that a random-walk estimate of a solution entry is checked against its
/// accuracy target. The number of walks doubles between checks.
const MAX_CHECKS: u32 = 32;

/// Number of random walks sampled before the estimate of a solution entry is first checked against
/// its accuracy target.
const MIN_WALKS: u64 = 64;

/// Number of trial random walks, whose samples are discarded, used to estimate how many matrix
/// entries a walk reads.
const TRIAL_WALKS: u64 = 32;

/// Pushing stops once the predicted cost of the walks is at most this fraction of the cost so far.
/// The fraction is small because the variance of the walks is not known in advance, whereas pushing
/// is usually close to finishing.
const WALK_COST_RATIO: f64 = 0.125;

/// Typical upper limit on the standard deviation of the walk samples, as a fraction of their range.
/// Used to predict how early the walks can stop.
const TYPICAL_SPREAD: f64 = 0.3;

/// Pushing is done once the remainder is at most this fraction of the allowed error.
const REMAINDER_SHARE: f64 = 0.999;

/// Safety factor on the half-width of the confidence interval of the walks.
const WIDTH_SAFETY_FACTOR: f64 = 1.0 + 1e-9;

/// The walks for a relative target are planned for this fraction of the allowed error.
const RELATIVE_TARGET_MARGIN: f64 = 0.1;

/// Largest fraction of the failure probability that rounded transition probabilities may use up.
const MAX_BIAS_SHARE: f64 = 0.25;

pub(super) fn push_only<S: EntrySource>(
    query: &EntryQuery<S>,
    workspace: &mut PushWorkspace,
) -> EntryEstimate {
    let mut push = BackwardPush::start(query, workspace);
    let stop = push.run(|push| is_done(query, push));
    let proven = proven_estimate(query, &push);
    if is_reached(query, &proven) {
        return proven;
    }

    let outcome = match stop {
        PushStop::OverBudget => EntryOutcome::OverBudget,
        PushStop::OutOfTime => EntryOutcome::OutOfTime,
        PushStop::Satisfied | PushStop::Exhausted => EntryOutcome::PrecisionLimit,
    };
    EntryEstimate { outcome, ..proven }
}

/// Returns whether the error that further pushes could still remove is small enough to meet the
/// accuracy target, ignoring rounding errors.
fn is_done<S: EntrySource>(query: &EntryQuery<S>, push: &BackwardPush<S>) -> bool {
    let (value, remainder) = push.current_estimate();
    remainder <= REMAINDER_SHARE * query.accuracy.max_error(value, remainder)
}

fn is_reached<S: EntrySource>(query: &EntryQuery<S>, estimate: &EntryEstimate) -> bool {
    estimate.bound <= query.accuracy.max_error(estimate.value, estimate.bound)
}

pub(super) fn push_and_walk<S: EntrySource>(
    query: &EntryQuery<S>,
    failure_probability: f64,
    seed: u64,
    workspace: &mut PushWorkspace,
) -> EntryEstimate {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut push = BackwardPush::start(query, workspace);
    let Some(entries_per_walk) = measure_walk_cost(query, &mut push, &mut rng) else {
        return EntryEstimate {
            outcome: EntryOutcome::OverBudget,
            ..proven_estimate(query, &push)
        };
    };

    let should_stop = |push: &BackwardPush<S>| {
        let (value, remainder) = push.current_estimate();
        let ratio = remainder / query.accuracy.max_error_at(value);
        // The number of walks at which the leading term of the Bernstein bound meets the target.
        let walks = TYPICAL_SPREAD
            * TYPICAL_SPREAD
            * 2.0
            * ratio
            * ratio
            * (8.0 / failure_probability).ln();
        is_done(query, push)
            || (walks + MIN_WALKS as f64) * entries_per_walk
                <= WALK_COST_RATIO * push.touched_entries as f64
    };

    match push.run(should_stop) {
        PushStop::OverBudget => {
            EntryEstimate { outcome: EntryOutcome::OverBudget, ..proven_estimate(query, &push) }
        }
        PushStop::OutOfTime => {
            EntryEstimate { outcome: EntryOutcome::OutOfTime, ..proven_estimate(query, &push) }
        }
        PushStop::Satisfied | PushStop::Exhausted => {
            finish_with_walks(query, &push, failure_probability, &mut rng)
        }
    }
}

/// Estimates the mean number of entries that a walk reads, from trial walks whose samples are
/// discarded. Returns `None` if they exhaust the budget.
fn measure_walk_cost<S: EntrySource>(
    query: &EntryQuery<S>,
    push: &mut BackwardPush<S>,
    rng: &mut ChaCha8Rng,
) -> Option<f64> {
    let mut remaining = query.max_entries;
    for _ in 0..TRIAL_WALKS {
        walk(query, query.entry, rng, &mut remaining)?;
    }
    push.touched_entries = query.max_entries - remaining;
    Some(push.touched_entries as f64 / TRIAL_WALKS as f64)
}

/// Returns the result of the push alone, with the outcome `Reached` for the caller to correct.
fn proven_estimate<S: EntrySource>(query: &EntryQuery<S>, push: &BackwardPush<S>) -> EntryEstimate {
    let PushBounds { estimate, remainder, slack } = push.bounds();
    let value = query.source.base(query.entry) + estimate;
    let bound = add_up(add_up(remainder, slack), final_rounding(value));
    let bound = if bound.is_nan() { f64::INFINITY } else { bound };
    EntryEstimate {
        value,
        bound,
        failure_probability: 0.0,
        standard_error: 0.0,
        touched_entries: push.touched_entries,
        pushes: push.pushes,
        walks: 0,
        outcome: EntryOutcome::Reached,
    }
}

/// Returns a bound on the rounding error of adding the estimate to the base value. It is 0 if the
/// sum `value` is 0.
fn final_rounding(value: f64) -> f64 {
    2.0 * f64::EPSILON * value.abs()
}

/// Estimates the remainder of `push` by walks, and returns the estimate with the tightest bound.
fn finish_with_walks<S: EntrySource>(
    query: &EntryQuery<S>,
    push: &BackwardPush<S>,
    failure_probability: f64,
    rng: &mut ChaCha8Rng,
) -> EntryEstimate {
    let pushed = proven_estimate(query, push);
    if is_reached(query, &pushed) {
        return pushed;
    }

    let PushBounds { estimate, remainder, slack } = push.bounds();
    let starts = StartDistribution::new(query, push);
    let plan = WalkPlan::new(query, push, &starts, failure_probability);
    let mut stats = WalkStats::default();
    let mut remaining = plan.entries;
    let mut best = pushed;

    for check in 0..plan.checks {
        let walks = MIN_WALKS << check;
        if is_reached(query, &best)
            || !starts.walk_until(walks, query, rng, &mut remaining, &mut stats)
        {
            break;
        }

        let range = query.quotient;
        let spread = stats.half_width(range, plan.failure_per_check) + stats.slack(range);
        // The second term covers the rounding error of `starts.total`.
        let width =
            starts.total * spread + remainder * f64::EPSILON * (starts.rows.len() + 8) as f64;
        let mean = starts.total * stats.mean();
        let value = query.source.base(query.entry) + (estimate + mean);
        let rounding = 4.0 * f64::EPSILON * (estimate.abs() + mean.abs()) + final_rounding(value);
        let bound = add_up(add_up(width * WIDTH_SAFETY_FACTOR, slack), rounding);
        if bound < best.bound {
            let standard_error = starts.total * stats.standard_error();
            best = EntryEstimate { value, bound, failure_probability, standard_error, ..best };
        }
    }

    let touched_entries = push.touched_entries + (plan.entries - remaining);
    let outcome = if is_reached(query, &best) {
        EntryOutcome::Reached
    } else if plan.checks == 0 || slack > query.accuracy.max_error(best.value, 0.0) {
        EntryOutcome::PrecisionLimit
    } else if !query.deadline.has_time_left() {
        EntryOutcome::OutOfTime
    } else {
        EntryOutcome::OverBudget
    };
    EntryEstimate { touched_entries, walks: stats.walks, outcome, ..best }
}

/// Limits for the random walks that estimate a solution entry: how many accuracy checks to make,
/// the failure probability of each, and how many matrix entries may be read.
struct WalkPlan {
    /// Number of times that the random-walk estimate is tested against the accuracy target, with
    /// the number of walks doubling in between. Each test gets an equal share of the failure
    /// probability.
    checks: u32,
    failure_per_check: f64,
    entries: u64,
}

impl WalkPlan {
    /// Plans the random walks for one solution entry, with enough doublings of their number that
    /// Hoeffding's bound meets the accuracy target after the last one.
    fn new<S: EntrySource>(
        query: &EntryQuery<S>,
        push: &BackwardPush<S>,
        starts: &StartDistribution,
        failure_probability: f64,
    ) -> Self {
        let (value, _) = push.current_estimate();
        // The entry may be smaller than its current estimate, so a relative target gets more
        // checks.
        let margin = if let AccuracyTarget::Relative(_) = query.accuracy {
            RELATIVE_TARGET_MARGIN
        } else {
            1.0
        };
        let accuracy = margin * query.accuracy.max_error_at(value);
        let ratio = starts.total * query.quotient / accuracy;
        let walks = 2.0 * ratio * ratio * (4.0 * f64::from(MAX_CHECKS) / failure_probability).ln();
        let doublings = (walks / MIN_WALKS as f64).log2().ceil();
        let checks = 1 + doublings.clamp(0.0, f64::from(MAX_CHECKS - 1)) as u32;

        // Transitions use rounded probabilities. `bias` bounds the probability that any draw would
        // differ under exact probabilities, and is deducted from the failure probability.
        let bias_per_entry = 8.0 * f64::EPSILON;
        let max_entries = (MAX_BIAS_SHARE * failure_probability / bias_per_entry) as u64;
        let entries = (query.max_entries - push.touched_entries).min(max_entries);
        let max_walks = ((MIN_WALKS << (checks - 1)) as f64).min(entries as f64);
        let start_bias = 2.0 * f64::EPSILON * max_walks * (starts.rows.len() + 8) as f64;
        let bias = bias_per_entry * entries as f64 + start_bias;

        let failure_per_check = (failure_probability - bias) / f64::from(checks);
        let is_possible = starts.total > 0.0 && starts.total.is_finite() && failure_per_check > 0.0;
        Self { checks: if is_possible { checks } else { 0 }, failure_per_check, entries }
    }
}

/// The distribution of starting rows for walks: row `k` has a probability proportional to
/// `|s_k| v_k`, where `s` is the residual that the backward push left and `v` is the scaling
/// vector.
struct StartDistribution {
    rows: Vec<u32>,
    signs: Vec<f64>,
    /// Prefix sums of the sampling weights of `rows`.
    cumulative: Vec<f64>,
    total: f64,
}

impl StartDistribution {
    fn new<S: EntrySource>(query: &EntryQuery<S>, push: &BackwardPush<S>) -> Self {
        let v = query.scaling.v();
        let mut rows = vec![];
        let mut signs = vec![];
        let mut cumulative = vec![];
        let mut total = 0.0;
        for (row, s) in push.residuals().filter(|(_, s)| *s != 0.0) {
            total += s.abs() * v[row as usize];
            rows.push(row);
            signs.push(s.signum());
            cumulative.push(total);
        }
        Self { rows, signs, cumulative, total }
    }

    /// Samples until `stats` contains `walks` walks. Returns false if the budget or the time runs
    /// out first.
    fn walk_until<S: EntrySource>(
        &self,
        walks: u64,
        query: &EntryQuery<S>,
        rng: &mut ChaCha8Rng,
        remaining: &mut u64,
        stats: &mut WalkStats,
    ) -> bool {
        while stats.walks < walks {
            if stats.walks.is_multiple_of(MIN_WALKS) && !query.deadline.has_time_left() {
                return false;
            }
            let draw = uniform(rng) * self.total;
            let index =
                self.cumulative.partition_point(|sum| *sum <= draw).min(self.rows.len() - 1);
            let Some(sample) = walk(query, self.rows[index] as usize, rng, remaining) else {
                return false;
            };
            stats.add(WalkSample { value: self.signs[index] * sample.value, ..sample });
        }
        true
    }
}
