//! How often an agent reports, and how long it may therefore pause before it counts as silent.

use std::time::Duration;

/// The limit for an agent whose rhythm is not known yet.
const FIXED_LIMIT: Duration = Duration::from_secs(300);
pub(super) const MIN_LIMIT: Duration = Duration::from_secs(10);
/// Number of intervals after which an agent is silent.
const INTERVALS_PER_LIMIT: u32 = 3;
/// Number of pauses that make a rhythm.
const MIN_PAUSES: u8 = 3;
/// Reports that are closer together than this are one batch, and not a rhythm.
const MIN_PAUSE: Duration = Duration::from_millis(20);
/// The interval shrinks by one second in this many.
const DECAY_DIVISOR: u32 = 8;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Rhythm {
    /// The longest recent pause. A mean would mark an agent that reports in bursts after each one.
    pub interval: Duration,
    /// The number of pauses so far, up to the number that make a rhythm.
    pub pauses: u8,
}

impl Rhythm {
    /// Returns the rhythm after the agent has been heard again, following `pause`.
    pub(super) fn after(self, pause: Duration) -> Self {
        // One long outage must not hide the next for days.
        let learned = pause.min(self.silence_limit().saturating_mul(2));
        let remembered = self.interval.saturating_sub(pause / DECAY_DIVISOR);
        let pauses = self.pauses.saturating_add(u8::from(pause >= MIN_PAUSE));
        Self { interval: learned.max(remembered), pauses: pauses.min(MIN_PAUSES) }
    }

    pub(super) fn silence_limit(self) -> Duration {
        let least = if self.pauses < MIN_PAUSES { FIXED_LIMIT } else { MIN_LIMIT };
        self.interval.saturating_mul(INTERVALS_PER_LIMIT).max(least)
    }
}

#[cfg(test)]
mod tests {
    use std::iter::repeat_n;

    use super::*;

    /// Returns how many of the `pauses`, in milliseconds, exceed the limit, and the last limit.
    fn follow(pauses: impl IntoIterator<Item = u64>) -> (usize, Duration) {
        let mut rhythm = Rhythm::default();
        let mut silences = 0;
        for pause in pauses.into_iter().map(Duration::from_millis) {
            silences += usize::from(pause >= rhythm.silence_limit());
            rhythm = rhythm.after(pause);
        }
        (silences, rhythm.silence_limit())
    }

    #[test]
    fn limit_is_three_intervals_once_there_is_a_rhythm() {
        assert_eq!(follow([0, 1, 0, 2, 1_000]), (0, FIXED_LIMIT));
        assert_eq!(follow([1_000; 3]), (0, MIN_LIMIT));
        assert_eq!(follow([60_000; 3]), (0, Duration::from_secs(180)));
        assert_eq!(follow([3_600_000; 9]), (2, Duration::from_secs(10_800)));
    }

    #[test]
    fn agent_that_reports_in_bursts_is_not_silent_between_them() {
        let bursts = (0..20).flat_map(|_| repeat_n(1, 5_000).chain([60_000]));
        assert_eq!(follow(bursts).0, 0);
    }

    #[test]
    fn outage_is_soon_forgotten() {
        let pauses = repeat_n(1_000, 5).chain([86_400_000]).chain(repeat_n(1_000, 180));
        assert_eq!(follow(pauses), (1, MIN_LIMIT));
    }
}
