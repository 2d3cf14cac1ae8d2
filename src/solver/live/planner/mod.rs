//! The planner: chooses the strategy for each update of a live system, and its time budget.
//!
//! It compares the cost estimates of the strategies, corrected by how long their earlier runs took,
//! and starts a setup once that would have paid for itself. All times are supplied by the caller,
//! so it is deterministic in simulation.

mod budget;
mod calibration;

use std::time::Duration;

use crate::live::report::{CostEstimate, Strategy, WorkEnd, WorkReport};
use crate::types::outcome::Work;

use budget::TimeBudgets;
use calibration::{Calibration, EstimateQuality};

/// The time budget of relaxation, as a multiple of the time of the next best strategy. Beyond
/// `BUDGET_FACTOR` it is abandoned unless it is predicted to finish sooner than that strategy
/// would. Beyond `MAX_BUDGET_FACTOR` it always is.
const BUDGET_FACTOR: f64 = 1.0;
const MAX_BUDGET_FACTOR: f64 = 3.0;

/// The least time, in seconds, that relaxation gets before it is abandoned for another strategy,
/// still capped by `MAX_BUDGET_FACTOR`. Predictions are unreliable for runs this short, and
/// switching discards the work done.
const MIN_BUDGET_SECONDS: f64 = 300e-6;

/// Once a run has used `WARMUP_FRACTION` of the time of the next best strategy, its remaining time
/// is predicted from earlier runs. The run is abandoned if the prediction exceeds `ABANDON_FACTOR`
/// times the time of that strategy.
const WARMUP_FRACTION: f64 = 0.15;
const ABANDON_FACTOR: f64 = 1.25;

/// Maximum number of samples of the remaining work that the planner stores for one solve, to
/// extrapolate when it will finish.
const MAX_HISTORY: usize = 64;

/// A strategy that has not run at this size is tried if its predicted time is at most this multiple
/// of the best. The limit is higher for relaxation, whose budget bounds the loss.
const MAX_EXPLORE_FACTOR: f64 = 1.5;
const MAX_BUDGETED_EXPLORE_FACTOR: f64 = 4.0;

/// A strategy that was slower than another is tried again only if its predicted time is at most
/// this multiple of the fastest strategy's.
const MAX_RETRY_FACTOR: f64 = 2.5;

/// If the system stays unsettled for this multiple of the time that a strategy would need once set
/// up, the excess is credited to that strategy's setup.
const UNSETTLED_FACTOR: f64 = 2.0;

/// How long a solving strategy should work before it returns control to the planner.
const SLICE: Duration = Duration::from_millis(4);

/// A setup starts once it would have saved `BUSY_PAYBACK_FRACTION` of its own duration, which
/// bounds the loss whether or not more updates arrive. While the system is settled,
/// `IDLE_PAYBACK_FRACTION` suffices.
const BUSY_PAYBACK_FRACTION: f64 = 0.5;
const IDLE_PAYBACK_FRACTION: f64 = 0.1;

/// A setup, such as a factorization, that is predicted to take at most this long runs whenever the
/// solver is idle, even if it has not yet been shown to pay off.
const MAX_FREE_IDLE_SETUP: Duration = Duration::from_millis(200);

/// The longest predicted setup that runs in the foreground. Up to this length, making updates wait
/// costs less than detaching the setup.
const MAX_FOREGROUND_TIME: Duration = Duration::from_millis(1);

/// The most entries that a foreground setup may touch in the worst case: about 5 ms of work.
const MAX_FOREGROUND_ENTRIES: u64 = 2_000_000;

/// Returns whether a setup, such as a factorization, should run in the background because its
/// predicted time or worst-case work would delay updates too long.
pub fn is_background(predicted: Duration, worst_case: Work) -> bool {
    predicted > MAX_FOREGROUND_TIME || worst_case.nonzeros > MAX_FOREGROUND_ENTRIES
}

/// The planner's choice of the strategy that works on the system next, with its work limit, time
/// budget and predicted duration.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub strategy: Strategy,
    /// The predicted time until the system is settled, including the setup.
    pub predicted: Duration,
    /// The predicted time of the preparation, such as a factorization, that the chosen strategy
    /// needs before it can solve.
    pub setup: Duration,
    /// The work limit for [`LiveState::work`](crate::live::state::LiveState::work), in matrix
    /// entries.
    pub max_entries: u64,
    /// The strategy's own cost estimate for this version of the system.
    estimated_work: Work,
    version: u64,
    /// How long the chosen strategy may work in total before it is abandoned for another. Unlimited
    /// except for relaxation.
    budget: Duration,
    /// Whether following this plan gives up on the strategy that is partway through a solve, in
    /// favor of a faster one.
    abandons: bool,
    /// The predicted times of all strategies and of their setups.
    forecasts: Vec<Forecast>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
struct Forecast {
    strategy: Strategy,
    /// The predicted seconds for a strategy to settle the system, and separately for the setup that
    /// it needs first.
    work: f64,
    setup: f64,
}

/// One strategy's unfinished attempt to settle one version of the system, with the time spent so
/// far. It may span several calls.
#[derive(Debug, Clone)]
struct Run {
    strategy: Strategy,
    version: u64,
    estimated_work: Work,
    spent: Duration,
    /// Samples of the predicted remaining work and the time spent until then.
    history: Vec<(Work, Duration)>,
}

/// Chooses whether relaxation, factor update or iteration solves the system after each update, and
/// learns from their measured times.
#[derive(Debug, Clone)]
pub struct Planner {
    relaxation: Calibration,
    factor_update: Calibration,
    iteration: Calibration,
    run: Option<Run>,
    budgets: TimeBudgets,
    /// Seconds spent since the system was last settled, or since that time was last credited as
    /// savings to a strategy that is not set up.
    unsettled_seconds: f64,
}

impl Default for Planner {
    fn default() -> Self {
        Self {
            relaxation: Calibration::new(EstimateQuality::Rough),
            factor_update: Calibration::new(EstimateQuality::Exact),
            iteration: Calibration::new(EstimateQuality::Exact),
            run: None,
            budgets: TimeBudgets::default(),
            unsettled_seconds: 0.0,
        }
    }
}

impl Planner {
    /// Picks the strategy to run next, normally the one predicted to settle the system soonest, and
    /// sets its work limit. Returns `None` if there is nothing to do or no strategy is available.
    pub fn choose(&self, estimates: &[CostEstimate]) -> Option<Plan> {
        let forecasts: Vec<Forecast> =
            estimates.iter().map(|estimate| self.forecast(estimate)).collect();
        let candidates: Vec<(usize, f64)> = estimates
            .iter()
            .enumerate()
            .filter(|(_, estimate)| estimate.predicted.nonzeros > 0)
            .map(|(index, estimate)| (index, self.cost(estimate, &forecasts[index])))
            .collect();
        if candidates.is_empty() {
            return self.choose_setup(estimates, forecasts);
        }
        let allowed = |index: usize| !self.budgets.is_abandoned(estimates[index].strategy);
        let cheapest = |among: &mut dyn Iterator<Item = (usize, f64)>| {
            among.min_by(|a, b| a.1.total_cmp(&b.1))
        };
        let (best, cost) =
            cheapest(&mut candidates.iter().copied().filter(|(index, _)| allowed(*index)))
                .or_else(|| cheapest(&mut candidates.iter().copied()))?;
        let best_alternative = |chosen: usize| {
            cheapest(&mut candidates.iter().copied().filter(|(index, _)| *index != chosen))
        };
        let (chosen, abandons) = match self.continued_run(estimates) {
            None => (self.explore(estimates, &candidates, cost).unwrap_or(best), false),
            Some(index) => match best_alternative(index) {
                Some((alternative, cost)) if self.should_abandon(&estimates[index], cost) => {
                    (alternative, true)
                }
                Some(_) | None => (index, false),
            },
        };
        let alternative = best_alternative(chosen).map_or(f64::INFINITY, |(_, cost)| cost);
        Some(Plan { abandons, ..self.plan(estimates, chosen, forecasts, alternative) })
    }

    /// Returns whether a relaxation run should be abandoned for a strategy that would take
    /// `alternative` seconds.
    fn should_abandon(&self, estimate: &CostEstimate, alternative: f64) -> bool {
        let spent = self.budgets.spent(estimate.strategy).as_secs_f64();
        let remaining = self.calibration(estimate.strategy).predict_remaining(estimate.predicted);
        estimate.strategy == Strategy::Relaxation
            && spent >= WARMUP_FRACTION * alternative
            && remaining.is_some_and(|remaining| remaining > ABANDON_FACTOR * alternative)
    }

    /// Returns the predicted duration of the setup in `estimate`.
    pub fn setup_time(&self, estimate: &CostEstimate) -> Duration {
        Duration::from_secs_f64(self.forecast(estimate).setup.min(1e9))
    }

    /// Learns from the outcome and duration of executing `plan`: updates the strategy's measured
    /// speed, and abandons the strategy if it has used up its time budget.
    pub fn record(&mut self, plan: &Plan, result: &WorkReport, elapsed: Duration) {
        if plan.abandons
            && let Some(run) = self.run.take()
        {
            self.abandon(run, plan.predicted);
        }
        let seconds = elapsed.as_secs_f64();
        if let WorkEnd::Prepared(_) = &result.end {
            self.record_setup(plan.strategy, result.work, elapsed);
            // A setup that became necessary during a run counts toward the time of that run.
            let is_same_run =
                |run: &&mut Run| (run.strategy, run.version) == (plan.strategy, plan.version);
            self.run.as_mut().filter(is_same_run).into_iter().for_each(|run| run.spent += elapsed);
            return;
        }
        self.calibration_mut(plan.strategy).record_work(result.work, seconds);
        let mut run = match self.run.take() {
            Some(run) if (run.strategy, run.version) == (plan.strategy, plan.version) => run,
            // An update arrived during the run, so its prediction starts again.
            Some(_) | None => Run {
                strategy: plan.strategy,
                version: plan.version,
                estimated_work: plan.estimated_work,
                spent: Duration::ZERO,
                history: vec![],
            },
        };
        run.record_sample(plan);
        run.spent += elapsed;
        let own = plan.forecasts.iter().find(|forecast| forecast.strategy == plan.strategy);
        let predicted = own.map_or(0.0, |forecast| forecast.work);
        self.budgets.spend(plan.strategy, plan.version, predicted, elapsed);
        self.credit_missing_setups(plan, seconds);
        let is_over_budget = self.budgets.remaining(plan.strategy, plan.budget).is_zero();
        match result.end {
            WorkEnd::Settled => {
                self.record_success(&run, &plan.forecasts);
                self.budgets = TimeBudgets::default();
                self.unsettled_seconds = 0.0;
            }
            WorkEnd::Failed(_) => {
                let seconds = 2.0 * run.spent.as_secs_f64();
                self.calibration_mut(run.strategy).record_failure(run.estimated_work, seconds);
            }
            WorkEnd::Paused if is_over_budget => self.abandon(run, plan.alternative_time()),
            WorkEnd::Paused => self.run = Some(run),
            WorkEnd::Prepared(_) => unreachable!("handled above"),
        }
    }

    /// Records the duration of a setup, also of one that ran in the background.
    pub fn record_setup(&mut self, strategy: Strategy, work: Work, elapsed: Duration) {
        self.calibration_mut(strategy).record_setup(work, elapsed.as_secs_f64());
    }

    /// Credits each strategy that is not set up with the time it would have saved, once the system
    /// has been unsettled for too long. Needed because a continuous stream of updates may never let
    /// a run complete.
    fn credit_missing_setups(&mut self, plan: &Plan, elapsed: f64) {
        self.unsettled_seconds += elapsed;
        let would_have_settled = |other: &&Forecast| {
            other.setup > 0.0 && self.unsettled_seconds >= UNSETTLED_FACTOR * other.work
        };
        let others: Vec<Forecast> =
            plan.forecasts.iter().filter(would_have_settled).copied().collect();
        let unsettled_seconds = self.unsettled_seconds;
        for other in &others {
            self.calibration_mut(other.strategy).regret += unsettled_seconds - other.work;
            self.unsettled_seconds = 0.0;
        }
    }

    fn record_success(&mut self, run: &Run, others: &[Forecast]) {
        let spent = run.spent.as_secs_f64();
        self.calibration_mut(run.strategy).record_samples(run.samples_after_warmup());
        let would_have_won = |other: &Forecast| {
            other.strategy != run.strategy && other.setup == 0.0 && other.work < spent
        };
        let has_lost = others.iter().any(would_have_won);
        for candidate in Strategy::ALL {
            let calibration = self.calibration_mut(candidate);
            match candidate == run.strategy {
                true => calibration.record_success(run.estimated_work, spent, has_lost),
                false => calibration.record_skip(run.estimated_work),
            }
        }
        for other in others.iter().filter(|other| other.setup > 0.0) {
            let calibration = self.calibration_mut(other.strategy);
            calibration.regret += (spent - other.work).max(0.0);
        }
    }

    /// Gives up on a strategy's unfinished solve and counts it as a failure, in favor of a strategy
    /// that is predicted to take `alternative`.
    fn abandon(&mut self, run: Run, alternative: Duration) {
        // This includes the time spent before later updates arrived.
        let spent = self.budgets.abandon(run.strategy, alternative);
        self.calibration_mut(run.strategy)
            .record_failure(run.estimated_work, (spent + alternative).as_secs_f64());
    }

    /// Returns the index in `estimates` of the strategy that is partway through a solve, if no
    /// update has arrived since it started.
    fn continued_run(&self, estimates: &[CostEstimate]) -> Option<usize> {
        let run = self.run.as_ref()?;
        let is_same_run = |estimate: &CostEstimate| {
            (estimate.strategy, estimate.version) == (run.strategy, run.version)
        };
        estimates
            .iter()
            .position(|estimate| is_same_run(estimate) && estimate.predicted.nonzeros > 0)
    }

    /// Returns the index of a strategy worth timing although it is not predicted to be the fastest:
    /// one that is set up, not much slower, and untried or due for a retry.
    fn explore(
        &self,
        estimates: &[CostEstimate],
        candidates: &[(usize, f64)],
        best: f64,
    ) -> Option<usize> {
        let is_due = |&(index, cost): &(usize, f64)| {
            let estimate = &estimates[index];
            let calibration = self.calibration(estimate.strategy);
            let is_ready = estimate.setup.nonzeros == 0;
            let max_factor = match calibration.is_untried(estimate.predicted) {
                true if estimate.strategy == Strategy::Relaxation => MAX_BUDGETED_EXPLORE_FACTOR,
                true => MAX_EXPLORE_FACTOR,
                false if calibration.is_due_for_retry(estimate.predicted) => MAX_RETRY_FACTOR,
                false => return false,
            };
            let is_close = cost <= max_factor * best;
            is_ready && !self.budgets.is_abandoned(estimate.strategy) && cost > best && is_close
        };
        candidates.iter().find(|candidate| is_due(candidate)).map(|(index, _)| *index)
    }

    /// Chooses a setup, such as a factorization, to run while the system is settled: one that is
    /// short, or that would already have saved enough time.
    fn choose_setup(&self, estimates: &[CostEstimate], forecasts: Vec<Forecast>) -> Option<Plan> {
        let pays_off = |&index: &usize| {
            let setup = forecasts[index].setup;
            let regret = self.calibration(estimates[index].strategy).regret;
            setup > 0.0
                && (setup <= MAX_FREE_IDLE_SETUP.as_secs_f64()
                    || regret >= IDLE_PAYBACK_FRACTION * setup)
        };
        let index = (0..estimates.len()).find(pays_off)?;
        Some(self.plan(estimates, index, forecasts, f64::INFINITY))
    }

    fn plan(
        &self,
        estimates: &[CostEstimate],
        index: usize,
        forecasts: Vec<Forecast>,
        alternative: f64,
    ) -> Plan {
        let (estimate, forecast) = (&estimates[index], forecasts[index]);
        let seconds_per_entry = self.calibration(estimate.strategy).seconds_per_entry();
        let budget = match estimate.strategy {
            Strategy::Relaxation if alternative.is_finite() => self.budget(estimate, alternative),
            Strategy::Relaxation | Strategy::FactorUpdate | Strategy::Iteration => Duration::MAX,
        };
        let remaining = self.budgets.remaining(estimate.strategy, budget);
        let slice = remaining.min(SLICE).as_secs_f64();
        let entries = (slice / seconds_per_entry.max(1e-12)) as u64;
        Plan {
            strategy: estimate.strategy,
            predicted: Duration::from_secs_f64((forecast.work + forecast.setup).min(1e9)),
            setup: self.setup_time(estimate),
            max_entries: entries.max(estimate.step.nonzeros).max(1),
            estimated_work: estimate.predicted,
            version: estimate.version,
            budget,
            abandons: false,
            forecasts,
        }
    }

    /// Returns the time budget of a strategy, given that the next best would take `alternative`
    /// seconds.
    fn budget(&self, estimate: &CostEstimate, alternative: f64) -> Duration {
        let spent = self.budgets.spent(estimate.strategy).as_secs_f64();
        let run = self.run.as_ref().filter(|run| run.strategy == estimate.strategy);
        let from_history =
            run.map_or(f64::INFINITY, |run| run.remaining_seconds(estimate.predicted));
        let from_calibration =
            self.calibration(estimate.strategy).predict_remaining(estimate.predicted);
        let remaining =
            from_calibration.map_or(from_history, |remaining| remaining.max(from_history));
        let until_settled =
            if remaining <= alternative { spent + ABANDON_FACTOR * remaining } else { 0.0 };
        let limit = MAX_BUDGET_FACTOR * alternative;
        let seconds =
            (BUDGET_FACTOR * alternative).max(until_settled.max(MIN_BUDGET_SECONDS).min(limit));
        Duration::from_secs_f64(seconds.min(1e6))
    }

    fn forecast(&self, estimate: &CostEstimate) -> Forecast {
        let calibration = self.calibration(estimate.strategy);
        Forecast {
            strategy: estimate.strategy,
            work: calibration.predict(estimate.predicted),
            setup: calibration.predict_setup(estimate.setup),
        }
    }

    /// Returns the cost of an estimate in seconds. Its setup is charged in full until it would have
    /// saved `BUSY_PAYBACK_FRACTION` of its duration, and is free afterwards.
    fn cost(&self, estimate: &CostEstimate, forecast: &Forecast) -> f64 {
        let regret = self.calibration(estimate.strategy).regret;
        let has_paid_off = regret >= BUSY_PAYBACK_FRACTION * forecast.setup;
        forecast.work + if has_paid_off { 0.0 } else { forecast.setup }
    }

    fn calibration(&self, strategy: Strategy) -> &Calibration {
        match strategy {
            Strategy::Relaxation => &self.relaxation,
            Strategy::FactorUpdate => &self.factor_update,
            Strategy::Iteration => &self.iteration,
        }
    }

    fn calibration_mut(&mut self, strategy: Strategy) -> &mut Calibration {
        match strategy {
            Strategy::Relaxation => &mut self.relaxation,
            Strategy::FactorUpdate => &mut self.factor_update,
            Strategy::Iteration => &mut self.iteration,
        }
    }
}

impl Plan {
    /// Returns the predicted time of the best other strategy, including its setup.
    fn alternative_time(&self) -> Duration {
        let others = self.forecasts.iter().filter(|other| other.strategy != self.strategy);
        let min = others.map(|other| other.work + other.setup).fold(1e6, f64::min);
        Duration::from_secs_f64(min)
    }
}

impl Run {
    /// Stores the predicted remaining work with the time spent so far, to extrapolate when the
    /// solve will finish. Drops every other sample when there are too many.
    fn record_sample(&mut self, plan: &Plan) {
        if self.history.len() >= MAX_HISTORY {
            let mut index = 0;
            self.history.retain(|_| {
                index += 1;
                index % 2 == 1
            });
        }
        self.history.push((plan.estimated_work, self.spent));
    }

    /// Extrapolates the remaining seconds from the second half of the run. Infinite if the
    /// remaining work is not decreasing.
    fn remaining_seconds(&self, remaining: Work) -> f64 {
        let from = self.spent / 2;
        let Some((earlier, sampled_at)) = self.history.iter().find(|(_, spent)| *spent >= from)
        else {
            return f64::INFINITY;
        };
        let decrease = earlier.nonzeros as f64 - remaining.nonzeros as f64;
        match decrease > 0.0 {
            true => remaining.nonzeros as f64 * (self.spent - *sampled_at).as_secs_f64() / decrease,
            false => f64::INFINITY,
        }
    }

    /// Returns the estimated remaining work at each sample after the warm-up, with the seconds that
    /// the rest of the run took.
    fn samples_after_warmup(&self) -> impl Iterator<Item = (Work, f64)> + '_ {
        let from = self.spent.mul_f64(WARMUP_FRACTION);
        let late = self.history.iter().filter(move |(_, spent)| *spent > from);
        late.map(|(remaining, spent)| (*remaining, (self.spent - *spent).as_secs_f64()))
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng};
    use rand_chacha::ChaCha8Rng;

    use super::*;
    use crate::types::outcome::Preparation;

    /// The predicted and the actual cost of a strategy for one update.
    #[derive(Clone, Copy)]
    struct MockStrategy {
        strategy: Strategy,
        predicted: u64,
        /// Entries actually touched, and nanoseconds per entry.
        entries: u64,
        speed: f64,
        /// Entries touched by the setup, which is needed once, or for every update if `goes_stale`
        /// is set.
        setup: u64,
        goes_stale: bool,
        /// Entries touched by an extra setup that every run needs after it has started.
        rebuild: u64,
        /// Whether the estimate of the remaining work becomes exact once the run has started.
        reveals_remaining: bool,
    }

    impl MockStrategy {
        fn new(strategy: Strategy, predicted: u64, entries: u64, speed: f64) -> Self {
            Self {
                strategy,
                predicted,
                entries,
                speed,
                setup: 0,
                goes_stale: false,
                rebuild: 0,
                reveals_remaining: false,
            }
        }

        fn seconds(&self) -> f64 {
            self.entries as f64 * self.speed * 1e-9
        }
    }

    /// Simulates `updates` updates, with the strategies that `mocks` returns for each version.
    /// Returns the total seconds with the planner and with the best fixed strategy, including
    /// setups.
    fn simulate(updates: u64, mocks: impl Fn(u64) -> Vec<MockStrategy>) -> (f64, f64) {
        let mut planner = Planner::default();
        let mut ready = [false; 3];
        let index_of =
            |strategy| Strategy::ALL.iter().position(|candidate| *candidate == strategy).unwrap();
        let (mut elapsed, mut fixed_times) = (0.0, [0.0; 3]);
        for version in 0..updates {
            let mocks = mocks(version);
            for mock in &mocks {
                let is_setup = version == 0 || mock.goes_stale;
                let setup = mock.rebuild + if is_setup { mock.setup } else { 0 };
                fixed_times[index_of(mock.strategy)] += mock.seconds() + setup as f64 * 1.5e-9;
                ready[index_of(mock.strategy)] &= !mock.goes_stale;
            }
            let mut rebuilt = [false; 3];
            let mut remaining: Vec<u64> = mocks.iter().map(|mock| mock.entries).collect();
            for calls in 0.. {
                assert!(calls < 10_000, "update {version} never settles");
                let estimate = |(mock, remaining): (&MockStrategy, &u64)| {
                    let fraction = *remaining as f64 / mock.entries as f64;
                    let is_due = fraction < 1.0 && !rebuilt[index_of(mock.strategy)];
                    let setup = match ready[index_of(mock.strategy)] {
                        true if is_due => mock.rebuild,
                        true => 0,
                        false => mock.setup,
                    };
                    let predicted = match mock.reveals_remaining && fraction < 1.0 {
                        true => *remaining,
                        false => (mock.predicted as f64 * fraction) as u64,
                    };
                    CostEstimate {
                        strategy: mock.strategy,
                        predicted: entries(predicted.max(1)),
                        setup: entries(setup),
                        step: entries(1_000),
                        version,
                    }
                };
                let estimates: Vec<CostEstimate> =
                    mocks.iter().zip(&remaining).map(estimate).collect();
                let plan = planner.choose(&estimates).expect("a strategy is available");
                let chosen = mocks.iter().position(|t| t.strategy == plan.strategy).unwrap();
                let mock = &mocks[chosen];
                let (work, end, seconds) = if estimates[chosen].setup.nonzeros > 0 {
                    rebuilt[index_of(mock.strategy)] |= ready[index_of(mock.strategy)];
                    ready[index_of(mock.strategy)] = true;
                    let work = estimates[chosen].setup;
                    let preparation = Preparation { description: String::new(), work };
                    (work, WorkEnd::Prepared(preparation), work.nonzeros as f64 * 1.5e-9)
                } else {
                    let done = remaining[chosen].min(plan.max_entries);
                    remaining[chosen] -= done;
                    let end =
                        if remaining[chosen] == 0 { WorkEnd::Settled } else { WorkEnd::Paused };
                    (entries(done), end, done as f64 * mock.speed * 1e-9)
                };
                elapsed += seconds;
                let is_settled = end == WorkEnd::Settled;
                planner.record(&plan, &WorkReport { work, end }, Duration::from_secs_f64(seconds));
                if is_settled {
                    break;
                }
            }
        }
        let used = |index_of: &usize| fixed_times[*index_of] > 0.0;
        let best =
            (0..3).filter(used).map(|index_of| fixed_times[index_of]).fold(f64::INFINITY, f64::min);
        (elapsed, best)
    }

    fn entries(nonzeros: u64) -> Work {
        Work { nonzeros, flops: 2 * nonzeros }
    }

    fn check(updates: u64, max_ratio: f64, mocks: impl Fn(u64) -> Vec<MockStrategy>) {
        let (elapsed, best) = simulate(updates, mocks);
        assert!(elapsed <= max_ratio * best, "planner: {elapsed} s, best fixed strategy: {best} s");
    }

    /// Returns the cost estimate of a strategy that needs no setup.
    fn ready(strategy: Strategy, estimated: u64, version: u64) -> CostEstimate {
        let (predicted, step) = (entries(estimated), entries(1_000));
        CostEstimate { strategy, predicted, setup: Work::default(), step, version }
    }

    const RELAXATION: Strategy = Strategy::Relaxation;
    const ITERATION: Strategy = Strategy::Iteration;
    const FACTOR_UPDATE: Strategy = Strategy::FactorUpdate;

    #[test]
    fn potentially_long_setup_runs_in_background() {
        let short = Duration::from_micros(300);
        let few = Work { nonzeros: 10_000, flops: 20_000 };
        let many = Work { nonzeros: 40_000_000, flops: 0 };
        assert!(!is_background(short, few));
        assert!(is_background(short, many));
        assert!(is_background(Duration::from_millis(3), few));
    }

    #[test]
    fn strategy_that_falls_behind_updates_is_abandoned() {
        let mut planner = Planner::default();
        let (mut relaxed, mut iterated) = (Duration::ZERO, Duration::ZERO);
        let elapsed = Duration::from_micros(200);
        // Relaxation is predicted to be 100 times faster than iteration, but never finishes before
        // the next update.
        for version in 0..2_000 {
            let estimates =
                [ready(RELAXATION, 10_000, version), ready(ITERATION, 1_000_000, version)];
            let plan = planner.choose(&estimates).unwrap();
            let is_relaxed = plan.strategy == RELAXATION;
            let end = if is_relaxed { WorkEnd::Paused } else { WorkEnd::Settled };
            *(if is_relaxed { &mut relaxed } else { &mut iterated }) += elapsed;
            planner.record(&plan, &WorkReport { work: entries(100_000), end }, elapsed);
        }
        assert!(relaxed < iterated / 10, "relaxation: {relaxed:?}, iteration: {iterated:?}");
    }

    #[test]
    fn strategy_that_keeps_up_with_updates_is_not_abandoned() {
        let mut planner = Planner::default();
        let mut iterated = 0;
        // Each call does the predicted work and each update adds as much, so relaxation neither
        // settles nor falls behind.
        for version in 0..2_000 {
            let estimates =
                [ready(RELAXATION, 100_000, version), ready(ITERATION, 1_000_000, version)];
            let plan = planner.choose(&estimates).unwrap();
            iterated += u32::from(plan.strategy == ITERATION);
            let result = WorkReport { work: entries(100_000), end: WorkEnd::Paused };
            planner.record(&plan, &result, Duration::from_micros(150));
        }
        assert_eq!(iterated, 0);
    }

    #[test]
    fn setup_is_started_during_storm_that_never_settles() {
        let mut planner = Planner::default();
        let elapsed = Duration::from_millis(4);
        let setup = entries(1 << 30);
        let chosen_at = (0..10_000).find(|&version| {
            let factor_update = CostEstimate { setup, ..ready(FACTOR_UPDATE, 1_000_000, version) };
            let plan =
                planner.choose(&[factor_update, ready(ITERATION, 30_000_000, version)]).unwrap();
            if plan.strategy == ITERATION {
                let result = WorkReport { work: entries(2_000_000), end: WorkEnd::Paused };
                planner.record(&plan, &result, elapsed);
            }
            plan.strategy == FACTOR_UPDATE
        });
        // The setup is predicted to take 1.6 s. It should start only after half of that time has
        // been wasted.
        let spent = elapsed * chosen_at.expect("the setup is eventually chosen") as u32;
        assert!(spent > Duration::from_millis(800) && spent < Duration::from_millis(3_200));
    }

    #[test]
    fn tenfold_estimate_errors_are_corrected() {
        for (relaxation, iteration) in [(10.0, 1.0), (0.1, 1.0), (1.0, 10.0), (1.0, 0.1)] {
            check(500, 1.3, |_| {
                let scaled = |factor: f64| (1e6 * factor) as u64;
                vec![
                    MockStrategy::new(RELAXATION, 1_000_000, scaled(relaxation), 2.0),
                    MockStrategy::new(ITERATION, 1_500_000, scaled(iteration), 1.0),
                ]
            });
        }
    }

    /// Predicted entries and measured microseconds for relaxation: single edits of a random
    /// diagonally dominant system of 1,000 rows, each measured after 500 similar systems had run.
    /// Iteration took 100 µs.
    const SCATTERED: [(u64, u64); 48] = [
        (28807, 101),
        (36008, 155),
        (57612, 128),
        (14419, 42),
        (36009, 90),
        (36036, 54),
        (43209, 59),
        (21605, 47),
        (28806, 76),
        (28806, 58),
        (36009, 132),
        (57717, 65),
        (43251, 61),
        (57613, 107),
        (21676, 55),
        (14403, 48),
        (64815, 84),
        (21605, 17),
        (50411, 87),
        (43209, 70),
        (43238, 57),
        (21969, 77),
        (21605, 41),
        (50410, 79),
        (21605, 47),
        (57613, 69),
        (50411, 53),
        (28806, 49),
        (50411, 62),
        (14403, 90),
        (28819, 49),
        (7202, 2),
        (43210, 84),
        (21625, 45),
        (50411, 85),
        (21624, 62),
        (57637, 80),
        (21605, 57),
        (14403, 43),
        (28806, 55),
        (28806, 61),
        (50412, 60),
        (36007, 43),
        (43209, 50),
        (36008, 97),
        (36163, 76),
        (28930, 58),
        (21605, 49),
    ];

    #[test]
    fn noisy_estimates_do_not_demote_best_strategy() {
        let mocks = |version: u64| {
            let (predicted, microseconds) = SCATTERED[(version % 48) as usize];
            vec![
                MockStrategy::new(RELAXATION, predicted, 1_000 * microseconds, 1.0),
                MockStrategy::new(ITERATION, 130_000, 130_000, 0.75),
            ]
        };
        let (elapsed, best) = simulate(480, mocks);
        assert!(elapsed < 1.08 * best, "planner: {elapsed:e} s, best fixed strategy: {best:e} s");
    }

    #[test]
    fn relaxation_is_explored_at_three_times_the_best_estimate() {
        let mocks = |_| {
            vec![
                MockStrategy::new(Strategy::Relaxation, 3_000_000, 500_000, 1.5),
                MockStrategy::new(Strategy::Iteration, 1_000_000, 1_000_000, 1.5),
            ]
        };
        let (elapsed, best) = simulate(100, mocks);
        assert!(elapsed < 1.1 * best, "planner: {elapsed:e} s, best fixed strategy: {best:e} s");
    }

    #[test]
    fn one_delayed_run_does_not_demote_best_strategy() {
        let mocks = |version: u64| {
            let delay = if version == 20 { 5.0 } else { 1.0 };
            vec![
                MockStrategy::new(Strategy::FactorUpdate, 1_000_000, 1_000_000, 1.5 * delay),
                MockStrategy::new(Strategy::Iteration, 1_600_000, 1_600_000, 1.5),
            ]
        };
        let (elapsed, best) = simulate(40, mocks);
        assert!(elapsed < 1.01 * best, "planner: {elapsed:e} s, best fixed strategy: {best:e} s");
    }

    #[test]
    fn fastest_strategy_wins_despite_frequent_delays() {
        let mut planner = Planner::default();
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut relaxed = 0;
        for version in 0..5_000 {
            let estimates = [ready(RELAXATION, 20_000, version), ready(ITERATION, 50_000, version)];
            let plan = planner.choose(&estimates).unwrap();
            let (work, micros) = match plan.strategy == RELAXATION {
                true => (20_000, 50),
                false => (50_000, 125),
            };
            relaxed += u64::from(plan.strategy == RELAXATION);
            let delay = if rng.random_ratio(1, 3) { 3_000 } else { 0 };
            let result = WorkReport { work: entries(work), end: WorkEnd::Settled };
            planner.record(&plan, &result, Duration::from_micros(micros + delay));
        }
        assert!(relaxed >= 4_500, "{relaxed} of 5,000");
    }

    #[test]
    fn delayed_first_run_does_not_demote_best_strategy() {
        let mocks = |version: u64| {
            let delay = if version == 0 { 2.0 } else { 1.0 };
            vec![
                MockStrategy::new(FACTOR_UPDATE, 1_000_000, 1_000_000, 1.5 * delay),
                MockStrategy::new(ITERATION, 1_200_000, 1_200_000, 1.5),
            ]
        };
        let (elapsed, best) = simulate(40, mocks);
        assert!(elapsed < 1.01 * best, "planner: {elapsed:e} s, best fixed strategy: {best:e} s");
    }

    #[test]
    fn size_classes_are_calibrated_independently() {
        // Relaxation is faster for single edits, iteration for large batches.
        check(2_000, 1.3, |version| match version % 2 {
            0 => vec![
                MockStrategy::new(RELAXATION, 2_000, 2_000, 2.0),
                MockStrategy::new(ITERATION, 2_000_000, 1_000_000, 1.0),
            ],
            _ => vec![
                MockStrategy::new(RELAXATION, 2_000_000, 60_000_000, 2.0),
                MockStrategy::new(ITERATION, 5_000_000, 5_000_000, 1.0),
            ],
        });
    }

    #[test]
    fn slow_small_run_does_not_penalize_larger_runs() {
        let mocks = |version: u64| {
            let predicted = if version == 0 { 8_000 } else { 1_250_000 };
            vec![
                MockStrategy::new(RELAXATION, predicted, 450_000, 4.0),
                MockStrategy::new(ITERATION, 2_000_000, 2_000_000, 2.0),
            ]
        };
        let (elapsed, best) = simulate(100, mocks);
        assert!(elapsed < 1.1 * best, "planner: {elapsed:e} s, best fixed strategy: {best:e} s");
    }

    #[test]
    fn runaway_push_is_abandoned_in_time() {
        check(2_000, 1.3, |version| {
            let blowup = if version % 10 == 9 { 1_000 } else { 1 };
            vec![
                MockStrategy::new(RELAXATION, 100_000, 100_000 * blowup, 2.0),
                MockStrategy::new(ITERATION, 2_000_000, 2_000_000, 1.0),
            ]
        });
    }

    #[test]
    fn nearly_finished_push_is_not_abandoned() {
        let mocks = |version: u64| {
            let long = if version % 3 == 2 { 13 } else { 1 };
            vec![
                MockStrategy {
                    reveals_remaining: true,
                    ..MockStrategy::new(RELAXATION, 1_000_000, long * 1_000_000, 1.5)
                },
                MockStrategy::new(ITERATION, 10_000_000, 10_000_000, 1.5),
            ]
        };
        let (elapsed, best) = simulate(1_000, mocks);
        assert!(elapsed < 1.05 * best, "planner: {elapsed:e} s, best fixed strategy: {best:e} s");
    }

    #[test]
    fn slow_push_is_abandoned_before_its_budget_is_spent() {
        // The initial estimate does not reveal which runs blow up.
        let mocks = |version: u64| {
            let blowup = if version % 3 == 2 { 200 } else { 1 };
            vec![
                MockStrategy {
                    reveals_remaining: true,
                    ..MockStrategy::new(RELAXATION, 1_000_000, blowup * 4_000_000, 1.5)
                },
                MockStrategy::new(ITERATION, 30_000_000, 30_000_000, 1.5),
            ]
        };
        let (elapsed, best) = simulate(1_000, mocks);
        assert!(elapsed < 0.55 * best, "planner: {elapsed:e} s, best fixed strategy: {best:e} s");
    }

    #[test]
    fn setup_runs_only_if_it_pays_off() {
        let with_factor_update = |setup| {
            move |_| {
                let factor_update = MockStrategy {
                    setup,
                    ..MockStrategy::new(FACTOR_UPDATE, 100_000, 100_000, 1.0)
                };
                vec![factor_update, MockStrategy::new(ITERATION, 2_000_000, 2_000_000, 1.0)]
            }
        };
        check(1_000, 1.3, with_factor_update(40_000_000));
        check(20, 1.3, with_factor_update(1 << 40));
    }

    #[test]
    fn mid_run_setup_is_charged_to_the_run() {
        check(200, 1.3, |_| {
            let factor_update = MockStrategy {
                setup: 2_000_000,
                goes_stale: true,
                ..MockStrategy::new(FACTOR_UPDATE, 200_000, 200_000, 1.5)
            };
            let iteration = MockStrategy {
                rebuild: 10_000_000,
                ..MockStrategy::new(ITERATION, 4_000_000, 4_000_000, 0.2)
            };
            vec![factor_update, iteration]
        });
    }

    #[test]
    fn improved_strategy_is_rediscovered() {
        check(4_000, 1.3, |version| {
            let speed = if version < 500 { 20.0 } else { 1.0 };
            vec![
                MockStrategy::new(RELAXATION, 1_000_000, 1_000_000, speed),
                MockStrategy::new(ITERATION, 1_500_000, 1_500_000, 1.5),
            ]
        });
    }

    #[test]
    fn losing_strategy_is_retried_with_backoff() {
        let mocks = |_| {
            vec![
                MockStrategy::new(Strategy::Relaxation, 10_000, 10_000, 1.0),
                MockStrategy::new(Strategy::Iteration, 10_000, 10_000, 2.2),
            ]
        };
        let (few, best_few) = simulate(300, mocks);
        let (many, best_many) = simulate(6_000, mocks);
        let (lost_first, lost_later) = (few - best_few, (many - few) - (best_many - best_few));
        assert!(lost_first > 1e-6, "the slower strategy is never tried: {lost_first:e} s lost");
        assert!(
            lost_later < 2.0 * lost_first,
            "lost {lost_later:e} s later, {lost_first:e} s at first"
        );
    }

    #[test]
    fn no_estimates_yield_no_plan() {
        assert_eq!(Planner::default().choose(&[]), None);
    }
}
