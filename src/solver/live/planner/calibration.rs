//! What the planner has learned about one strategy: the duration of its runs, when to retry it
//! after it lost, and the time that its setup would have saved.

use crate::types::outcome::Work;

/// The assumed time to process one matrix entry, in seconds, until a strategy's real speed has been
/// measured.
const SECONDS_PER_ENTRY: f64 = 1.5e-9;

/// The minimum number of entries that a call must touch to count as a speed sample. Shorter calls
/// are dominated by fixed overhead.
const MIN_SAMPLE_ENTRIES: u64 = 1 << 16;

/// The weight of the newest timing in the moving averages of a strategy's seconds per matrix entry.
const SMOOTHING: f64 = 0.3;

/// The cap on a run's measured time, as a multiple of its predicted time. On a busy machine the
/// excess is mostly waiting, and one such outlier would penalize a strategy for dozens of runs.
const MAX_OUTLIER_FACTOR: f64 = 3.0;

/// Runs are grouped by predicted size, in classes a factor of four apart, because the accuracy of
/// an estimate depends on the size of the update.
const SIZE_CLASSES: usize = 16;
const SIZE_RATIO_LOG2: u32 = 2;

/// How many solves of similar size other strategies must complete before a strategy that was slower
/// is tried again. The wait doubles each time it loses.
const RETRY_RUNS: u64 = 64;
const MAX_RETRY_RUNS: u64 = 2_048;

/// The most solves of similar size that a repeatedly failing strategy sits out before it is tried
/// again.
const MAX_RETRY_RUNS_AFTER_FAILURE: u64 = 1 << 20;

/// Whether a strategy's cost estimates count the matrix entries that it will touch, or give only
/// the order of magnitude.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EstimateQuality {
    /// The strategy's cost estimates count the matrix entries that it will touch, so its time is
    /// taken to be proportional to them.
    Exact,
    /// Estimates give only the order of magnitude. Within a size class, time grows with the square
    /// root of the estimate: single edits of a 1,000-row system were estimated at 7,000 to 72,000
    /// entries and took 40 to 130 µs.
    Rough,
}

#[derive(Debug, Clone)]
pub(super) struct Calibration {
    quality: EstimateQuality,
    /// Seconds per [effective entry](Self::effective_entries), by size class. `None` before the
    /// first run in that class.
    rates: [Option<Rate>; SIZE_CLASSES],
    /// By size class: the runs of other strategies since this one last ran, and how many must pass
    /// before a retry.
    idle: [u64; SIZE_CLASSES],
    backoff: [u64; SIZE_CLASSES],
    /// For each size class, the factor that converts a strategy's mid-solve estimate of the matrix
    /// entries left to process into seconds.
    remaining_rates: [Option<f64>; SIZE_CLASSES],
    /// The strategy's measured speed: a moving average of seconds per matrix entry actually
    /// touched.
    seconds_per_entry: Option<f64>,
    /// The measured speed of the strategy's setups, such as factorizations, in seconds per matrix
    /// entry of work.
    setup_rate: Option<f64>,
    /// Seconds that the strategy would have saved so far if it had been set up, minus the time
    /// spent on its setups.
    pub regret: f64,
}

impl Calibration {
    /// Creates an empty record of timings for a solving strategy that has never run.
    pub fn new(quality: EstimateQuality) -> Self {
        Self {
            quality,
            rates: [None; SIZE_CLASSES],
            idle: [0; SIZE_CLASSES],
            backoff: [0; SIZE_CLASSES],
            remaining_rates: [None; SIZE_CLASSES],
            seconds_per_entry: None,
            setup_rate: None,
            regret: 0.0,
        }
    }

    /// Returns the entry count that run time is assumed to be proportional to: the estimate itself
    /// if it is exact, or its geometric mean with the midpoint of its size class if it is rough.
    fn effective_entries(&self, predicted: Work) -> f64 {
        let effective_entries = predicted.nonzeros.max(1) as f64;
        match self.quality {
            EstimateQuality::Exact => effective_entries,
            EstimateQuality::Rough => {
                (effective_entries * class_midpoint(size_class(predicted))).sqrt()
            }
        }
    }

    /// Predicts the seconds for `work` from the nearest size class that has been measured. The
    /// fixed overhead of smaller completed runs is not scaled up.
    pub fn predict(&self, work: Work) -> f64 {
        let class = size_class(work);
        let entries = self.effective_entries(work);
        let known = (0..SIZE_CLASSES).filter_map(|index| Some((index, self.rates[index]?)));
        let Some((index, rate)) = known.min_by_key(|(index, _)| index.abs_diff(class)) else {
            return entries * self.seconds_per_entry();
        };
        let scaled = entries * rate.expected;
        match index < class && rate.has_settled {
            true => scaled
                .min((class_limit(index) * rate.expected).max(entries * self.seconds_per_entry())),
            false => scaled,
        }
    }

    /// Predicts the seconds that an unfinished solve still needs, from the `work` that it is
    /// estimated to have left. `None` until a completed solve has provided samples.
    pub fn predict_remaining(&self, work: Work) -> Option<f64> {
        let distance = |index: &usize| index.abs_diff(size_class(work));
        let known = (0..SIZE_CLASSES).filter(|index| self.remaining_rates[*index].is_some());
        let rate = known.min_by_key(distance).and_then(|index| self.remaining_rates[index])?;
        Some(work.nonzeros as f64 * rate)
    }

    /// Records the samples of a completed run. Each pairs the estimated remaining work with the
    /// seconds that the rest of the run took.
    pub fn record_samples(&mut self, samples: impl Iterator<Item = (Work, f64)>) {
        let mut sums = [(0.0, 0.0); SIZE_CLASSES];
        for (work, seconds) in samples {
            let (entries, total_seconds) = &mut sums[size_class(work)];
            *entries += work.nonzeros as f64;
            *total_seconds += seconds;
        }
        for (rate, (entries, total_seconds)) in self.remaining_rates.iter_mut().zip(sums) {
            if entries > 0.0 {
                blend(rate, total_seconds / entries);
            }
        }
    }

    /// Predicts the seconds for a setup, such as a factorization, that costs `work`, from the speed
    /// of the strategy's earlier setups.
    pub fn predict_setup(&self, work: Work) -> f64 {
        work.nonzeros as f64 * self.setup_rate.unwrap_or(SECONDS_PER_ENTRY)
    }

    /// Returns the strategy's measured seconds per matrix entry touched, or a default before the
    /// first measurement.
    pub fn seconds_per_entry(&self) -> f64 {
        self.seconds_per_entry.unwrap_or(SECONDS_PER_ENTRY)
    }

    /// Returns whether the strategy has never been timed on a solve whose predicted work is in the
    /// same size class as `predicted`.
    pub fn is_untried(&self, predicted: Work) -> bool {
        self.rates[size_class(predicted)].is_none()
    }

    /// Returns whether a strategy that lost should be retried in this size class: its backoff has
    /// expired, or it has only one sample, which may be an outlier.
    pub fn is_due_for_retry(&self, predicted: Work) -> bool {
        let class = size_class(predicted);
        let is_single = self.rates[class].is_some_and(|rate| rate.is_single);
        is_single || self.idle[class] >= self.backoff[class].max(RETRY_RUNS)
    }

    /// Records that `work` took `seconds`, unless it is too short to be a reliable speed sample.
    pub fn record_work(&mut self, work: Work, seconds: f64) {
        if work.nonzeros >= MIN_SAMPLE_ENTRIES {
            blend(&mut self.seconds_per_entry, seconds / work.nonzeros as f64);
        }
    }

    /// Updates the strategy's setup speed from a setup, or one stage of it, that took `seconds`.
    /// Deducts that time from the savings that justify the next setup.
    pub fn record_setup(&mut self, work: Work, seconds: f64) {
        blend(&mut self.setup_rate, seconds / work.nonzeros.max(1) as f64);
        self.regret = (self.regret - seconds).max(0.0);
    }

    /// Records a run that settled the system. `has_lost` is true if another strategy would have
    /// been faster.
    pub fn record_success(&mut self, predicted: Work, seconds: f64, has_lost: bool) {
        let class = size_class(predicted);
        let rate = seconds / self.effective_entries(predicted);
        let first = Rate { expected: rate, latest: [rate; 2], is_single: true, has_settled: true };
        let next = |known: Rate| {
            let sample = if known.has_settled {
                rate.min(MAX_OUTLIER_FACTOR * known.expected)
            } else {
                rate
            };
            Rate { has_settled: true, ..known.with_sample(sample) }
        };
        self.rates[class] = Some(self.rates[class].map_or(first, next));
        self.idle[class] = 0;
        let backoff = &mut self.backoff[class];
        *backoff = match has_lost {
            true => (2 * *backoff).clamp(RETRY_RUNS, MAX_RETRY_RUNS),
            false => 0,
        };
    }

    /// Counts a solve of this predicted size that another strategy performed, which brings this
    /// strategy closer to being retried.
    pub fn record_skip(&mut self, predicted: Work) {
        self.idle[size_class(predicted)] += 1;
    }

    /// Records that the strategy failed or was abandoned on a solve of this predicted size, and
    /// doubles its wait before a retry. `seconds` is the total time until another strategy settles
    /// the system.
    pub fn record_failure(&mut self, predicted: Work, seconds: f64) {
        let class = size_class(predicted);
        let rate = seconds / self.effective_entries(predicted);
        // The next run, if there is one, may replace this sample.
        let first =
            Rate { expected: rate, latest: [0.0, rate], is_single: false, has_settled: false };
        self.rates[class] = Some(self.rates[class].map_or(first, |known| known.with_sample(rate)));
        self.idle[class] = 0;
        let backoff = &mut self.backoff[class];
        *backoff = (2 * *backoff).clamp(RETRY_RUNS, MAX_RETRY_RUNS_AFTER_FAILURE);
    }
}

/// Seconds per effective entry in one size class: the minimum of the first two samples, then a
/// moving average of the median of the latest three. A single delayed run must not disqualify a
/// strategy, which might then never run again.
#[derive(Debug, Clone, Copy)]
struct Rate {
    expected: f64,
    /// The last two timings, in seconds per entry. With the next one they give a median of three,
    /// which filters out outliers.
    latest: [f64; 2],
    /// Whether the measured speed rests on just one successful solve, which may be an outlier.
    is_single: bool,
    /// Whether the strategy has ever settled the system in this size class, as opposed to only
    /// failing or being abandoned.
    has_settled: bool,
}

impl Rate {
    fn with_sample(self, sample: f64) -> Self {
        let [before, last] = self.latest;
        let median = before.min(last).max(before.max(last).min(sample));
        let expected = match self.is_single {
            true => self.expected.min(sample),
            false => self.expected + SMOOTHING * (median - self.expected),
        };
        Self { expected, latest: [last, sample], is_single: false, ..self }
    }
}

fn size_class(work: Work) -> usize {
    (work.nonzeros.max(1).ilog2() / SIZE_RATIO_LOG2).min(SIZE_CLASSES as u32 - 1) as usize
}

/// Returns the predicted work, in matrix entries, at which size class `class` ends:
/// `4^(class + 1)`.
fn class_limit(class: usize) -> f64 {
    (1_u64 << (SIZE_RATIO_LOG2 as usize * (class + 1))) as f64
}

fn class_midpoint(class: usize) -> f64 {
    class_limit(class) / 2.0
}

fn blend(known: &mut Option<f64>, sample: f64) {
    *known = Some(known.map_or(sample, |known| known + SMOOTHING * (sample - known)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_run_is_not_extrapolated_to_long_runs() {
        let work = |nonzeros| Work { nonzeros, flops: 0 };
        let mut relaxation = Calibration::new(EstimateQuality::Rough);
        relaxation.record_work(work(10_000), 1e-3);
        relaxation.record_success(work(10_000), 1e-3, false);
        assert!(relaxation.predict(work(20_000_000)) < 0.1);
        relaxation.record_work(work(1_000_000), 0.1);
        assert!(relaxation.predict(work(20_000_000)) > 1.0);
    }
}
