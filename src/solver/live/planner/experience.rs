//! What the planner has learned about one strategy: the duration of its runs, when to retry it after it lost, and the
//! time that its setup would have saved.

use crate::types::outcome::Work;

/// Seconds per matrix entry before the first measurement.
const SECONDS_PER_ENTRY: f64 = 1.5e-9;

/// A call must touch this many entries to measure the speed. Shorter calls are dominated by fixed overhead.
const PACE_ENTRIES_MIN: u64 = 1 << 16;

/// The weight of the latest run in the moving average.
const LATEST: f64 = 0.3;

/// A run counts as at most this multiple of its predicted time. On a busy machine the excess is mostly waiting, and
/// one such run would penalize a strategy for dozens of runs.
const HELD_UP: f64 = 3.0;

/// Runs are grouped by predicted size, in classes a factor of four apart, because the accuracy of an estimate depends
/// on the size of the update.
const SIZE_CLASSES: usize = 16;
const SIZE_RATIO_LOG2: u32 = 2;

/// A strategy that lost is retried after this many runs of the same size class, with exponential backoff.
const RETRY_RUNS: u64 = 64;
const RETRY_RUNS_MAX: u64 = 2_048;

/// The maximum backoff for a strategy that failed.
const RETRY_RUNS_MAX_IN_VAIN: u64 = 1 << 20;

/// How accurate a strategy's cost estimates are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Forecasts {
    /// They count the entries that it will touch.
    Counted,
    /// They give only the order of magnitude. Within a size class, time grows with their square root: single edits of
    /// 1,000 rows were estimated at 7,000 to 72,000 entries and took 40 to 130 µs.
    Rough,
}

#[derive(Debug, Clone)]
pub(super) struct Experience {
    forecasts: Forecasts,
    /// Seconds per estimated entry, by size class. `None` before the first run.
    rates: [Option<Rate>; SIZE_CLASSES],
    /// By size class: the runs of other strategies since this one's last, and how many it waits for.
    idle: [u64; SIZE_CLASSES],
    patience: [u64; SIZE_CLASSES],
    /// Seconds per estimated remaining entry in the middle of a run, by size class.
    rest_rates: [Option<f64>; SIZE_CLASSES],
    /// Seconds per entry actually touched.
    speed: Option<f64>,
    /// Seconds per estimated entry of a setup.
    set_up_rate: Option<f64>,
    /// Seconds that the setup would have saved so far.
    pub regret: f64,
}

impl Experience {
    /// Creates the record of a strategy that has never run.
    pub fn of(forecasts: Forecasts) -> Self {
        Self {
            forecasts,
            rates: [None; SIZE_CLASSES],
            idle: [0; SIZE_CLASSES],
            patience: [0; SIZE_CLASSES],
            rest_rates: [None; SIZE_CLASSES],
            speed: None,
            set_up_rate: None,
            regret: 0.0,
        }
    }

    /// Returns the effective number of entries for an estimate.
    fn entries(&self, foreseen: Work) -> f64 {
        let entries = foreseen.nonzeros.max(1) as f64;
        match self.forecasts {
            Forecasts::Counted => entries,
            Forecasts::Rough => (entries * middle_of(size_class(foreseen))).sqrt(),
        }
    }

    /// Predicts the seconds for `work` from the nearest size class that has run. The overhead of smaller runs that
    /// completed is not scaled up.
    pub fn foresee(&self, work: Work) -> f64 {
        let class = size_class(work);
        let entries = self.entries(work);
        let known = (0..SIZE_CLASSES).filter_map(|at| Some((at, self.rates[at]?)));
        let Some((at, rate)) = known.min_by_key(|(at, _)| at.abs_diff(class)) else {
            return entries * self.speed();
        };
        let alike = entries * rate.expected;
        match at < class && rate.has_settled {
            true => alike.min((largest_of(at) * rate.expected).max(entries * self.speed())),
            false => alike,
        }
    }

    /// Predicts the remaining seconds in the middle of a run. `None` until one run has completed.
    pub fn foresee_rest(&self, work: Work) -> Option<f64> {
        let distance = |at: &usize| at.abs_diff(size_class(work));
        let known = (0..SIZE_CLASSES).filter(|at| self.rest_rates[*at].is_some());
        let rate = known.min_by_key(distance).and_then(|at| self.rest_rates[at])?;
        Some(work.nonzeros as f64 * rate)
    }

    /// Records a completed run as samples of the estimated remaining work and the seconds that it took.
    pub fn ran(&mut self, left: impl Iterator<Item = (Work, f64)>) {
        let mut sums = [(0.0, 0.0); SIZE_CLASSES];
        for (work, seconds) in left {
            let (entries, taken) = &mut sums[size_class(work)];
            *entries += work.nonzeros as f64;
            *taken += seconds;
        }
        for (rate, (entries, taken)) in self.rest_rates.iter_mut().zip(sums) {
            if entries > 0.0 {
                blend(rate, taken / entries);
            }
        }
    }

    /// Predicts the seconds for a setup.
    pub fn foresee_set_up(&self, work: Work) -> f64 {
        work.nonzeros as f64 * self.set_up_rate.unwrap_or(SECONDS_PER_ENTRY)
    }

    /// Returns the seconds per entry actually touched.
    pub fn speed(&self) -> f64 {
        self.speed.unwrap_or(SECONDS_PER_ENTRY)
    }

    /// Whether the strategy has never run at this size.
    pub fn is_new_to(&self, foreseen: Work) -> bool {
        self.rates[size_class(foreseen)].is_none()
    }

    /// Whether a strategy that lost should be retried at this size: its backoff has expired, or its only completed run
    /// may have been delayed.
    pub fn is_due_again(&self, foreseen: Work) -> bool {
        let class = size_class(foreseen);
        let is_single = self.rates[class].is_some_and(|rate| rate.is_single);
        is_single || self.idle[class] >= self.patience[class].max(RETRY_RUNS)
    }

    /// Records that `work` took `seconds`.
    pub fn worked(&mut self, work: Work, seconds: f64) {
        if work.nonzeros >= PACE_ENTRIES_MIN {
            blend(&mut self.speed, seconds / work.nonzeros as f64);
        }
    }

    /// Records a setup or one stage of it, and deducts its time from the accumulated savings.
    pub fn set_up(&mut self, work: Work, seconds: f64) {
        blend(&mut self.set_up_rate, seconds / work.nonzeros.max(1) as f64);
        self.regret = (self.regret - seconds).max(0.0);
    }

    /// Records a run that settled the system. `has_lost` tells whether another strategy would have been faster.
    pub fn settled(&mut self, foreseen: Work, seconds: f64, has_lost: bool) {
        let class = size_class(foreseen);
        let rate = seconds / self.entries(foreseen);
        let first = Rate { expected: rate, latest: [rate; 2], is_single: true, has_settled: true };
        let next = |known: Rate| {
            let seen = if known.has_settled { rate.min(HELD_UP * known.expected) } else { rate };
            Rate { has_settled: true, ..known.after(seen) }
        };
        self.rates[class] = Some(self.rates[class].map_or(first, next));
        self.idle[class] = 0;
        let patience = &mut self.patience[class];
        *patience = match has_lost {
            true => (2 * *patience).clamp(RETRY_RUNS, RETRY_RUNS_MAX),
            false => 0,
        };
    }

    /// Records that another strategy ran at this size.
    pub fn passed(&mut self, foreseen: Work) {
        self.idle[size_class(foreseen)] += 1;
    }

    /// Records a failed run. `seconds` is the total time until another strategy settles the system.
    pub fn gave_up(&mut self, foreseen: Work, seconds: f64) {
        let class = size_class(foreseen);
        let rate = seconds / self.entries(foreseen);
        // The next run, if there is one, may replace this sample.
        let first =
            Rate { expected: rate, latest: [0.0, rate], is_single: false, has_settled: false };
        self.rates[class] = Some(self.rates[class].map_or(first, |known| known.after(rate)));
        self.idle[class] = 0;
        let patience = &mut self.patience[class];
        *patience = (2 * *patience).clamp(RETRY_RUNS, RETRY_RUNS_MAX_IN_VAIN);
    }
}

/// The time of runs of one size class: the minimum of the first two samples, then the median of the latest three. A
/// single delayed run must not disqualify a strategy, which might then never run again.
#[derive(Debug, Clone, Copy)]
struct Rate {
    expected: f64,
    /// The last two samples.
    latest: [f64; 2],
    /// Whether there has been exactly one run, and it completed.
    is_single: bool,
    /// Whether any run has completed.
    has_settled: bool,
}

impl Rate {
    fn after(self, seen: f64) -> Self {
        let [before, last] = self.latest;
        let middle = before.min(last).max(before.max(last).min(seen));
        let expected = match self.is_single {
            true => self.expected.min(seen),
            false => self.expected + LATEST * (middle - self.expected),
        };
        Self { expected, latest: [last, seen], is_single: false, ..self }
    }
}

fn size_class(work: Work) -> usize {
    (work.nonzeros.max(1).ilog2() / SIZE_RATIO_LOG2).min(SIZE_CLASSES as u32 - 1) as usize
}

/// Returns the upper limit of a size class, in entries.
fn largest_of(class: usize) -> f64 {
    (1_u64 << (SIZE_RATIO_LOG2 as usize * (class + 1))) as f64
}

fn middle_of(class: usize) -> f64 {
    largest_of(class) / 2.0
}

fn blend(known: &mut Option<f64>, seen: f64) {
    *known = Some(known.map_or(seen, |known| known + LATEST * (seen - known)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_run_does_not_tell_the_pace_of_long_ones() {
        let work = |nonzeros| Work { nonzeros, flops: 0 };
        let mut relaxation = Experience::of(Forecasts::Rough);
        relaxation.worked(work(10_000), 1e-3);
        relaxation.settled(work(10_000), 1e-3, false);
        assert!(relaxation.foresee(work(20_000_000)) < 0.1);
        relaxation.worked(work(1_000_000), 0.1);
        assert!(relaxation.foresee(work(20_000_000)) > 1.0);
    }
}
