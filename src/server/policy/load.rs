//! [`Load`]: how much time workers have spent on a session, in total and recently.

use std::time::Duration;

/// The time constant of the moving average.
const WINDOW: Duration = Duration::from_secs(60);

/// Times are measured from any fixed moment.
#[derive(Debug, Clone, Copy, Default)]
pub struct Load {
    total: Duration,
    /// The time spent, in seconds, with each part weighted by `exp(−age / WINDOW)` as of `updated_at`.
    recent: f64,
    updated_at: Duration,
}

impl Load {
    pub fn record(&mut self, elapsed: Duration, now: Duration) {
        self.total += elapsed;
        self.recent = self.recent_at(now) + elapsed.as_secs_f64();
        self.updated_at = now;
    }

    pub fn total(&self) -> Duration {
        self.total
    }

    /// Returns the share of one core, as an exponential moving average over about a minute.
    pub fn share(&self, now: Duration) -> f64 {
        self.recent_at(now) / WINDOW.as_secs_f64()
    }

    fn recent_at(&self, now: Duration) -> f64 {
        self.recent * (-now.saturating_sub(self.updated_at).div_duration_f64(WINDOW)).exp()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_approaches_a_steady_load_and_decays_after_it() {
        let mut load = Load::default();
        for second in 1..=600 {
            load.record(Duration::from_millis(250), Duration::from_secs(second));
        }
        assert_eq!(load.total(), Duration::from_secs(150));
        assert!((load.share(Duration::from_secs(600)) - 0.25).abs() < 0.01);
        assert!(load.share(Duration::from_secs(900)) < 0.01);
    }
}
