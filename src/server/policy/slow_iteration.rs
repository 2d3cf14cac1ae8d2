//! Detects an iteration that is much slower than is usual for its session.

use std::time::Duration;

/// A slow iteration takes longer than this, and [`SLOW_FACTOR`] times the usual time.
const MIN_SLOW: Duration = Duration::from_millis(10);
const SLOW_FACTOR: u32 = 10;
/// Number of samples after which the usual time is known, and over which it is averaged.
const SAMPLES: u32 = 16;

/// A moving average of a session's iteration times.
#[derive(Debug, Clone, Copy, Default)]
pub struct IterationTimes {
    usual: Duration,
    samples: u32,
}

impl IterationTimes {
    /// Adds a sample. If it is slow, returns the usual time that it was compared with.
    pub fn observe(&mut self, elapsed: Duration) -> Option<Duration> {
        let Self { usual, samples } = *self;
        self.samples = SAMPLES.min(samples + 1);
        self.usual = (usual * (self.samples - 1) + elapsed) / self.samples;
        (samples == SAMPLES && elapsed > MIN_SLOW.max(usual * SLOW_FACTOR)).then_some(usual)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slow_count(usual_us: u64, samples: usize, later_us: u64) -> usize {
        let mut times = IterationTimes::default();
        let series = [vec![usual_us; samples], vec![later_us; 100]].concat();
        series.into_iter().filter_map(|us| times.observe(Duration::from_micros(us))).count()
    }

    #[test]
    fn slow_means_over_ten_milliseconds_and_ten_times_the_usual() {
        assert_eq!(slow_count(10, 20, 10_000), 0);
        assert_eq!(slow_count(5_000, 20, 50_000), 0);
        assert_eq!(slow_count(10, 1, 50_000), 0, "nothing is usual yet");
        assert_eq!(slow_count(5_000, 20, 50_001), 1);
        assert_eq!(slow_count(10, 20, 50_000), 2, "a lasting change becomes usual");
    }
}
