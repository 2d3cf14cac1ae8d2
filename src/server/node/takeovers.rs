//! The takeovers that a node lists in its report.

use std::collections::VecDeque;
use std::time::Duration;

use weir_protocol::status::cluster::Takeover;
use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::moment::Moment;

const MAX_TAKEOVERS: usize = 32;

/// Sessions of one node that are taken over within this time of the first count as one takeover.
const GROUPING_PERIOD: Duration = Duration::from_secs(30);

/// The latest takeovers, newest first, each with the time at which it began.
#[derive(Debug, Default)]
pub(crate) struct RecentTakeovers(VecDeque<(Takeover, Moment)>);

impl RecentTakeovers {
    /// Records that one session was taken over from the node named `from`.
    pub(crate) fn record(&mut self, from: Option<String>, now: Moment, timestamp: Timestamp) {
        let mut ongoing = self.0.iter_mut().take_while(|(_, at)| now.since(*at) < GROUPING_PERIOD);
        if let Some((takeover, _)) = ongoing.find(|(takeover, _)| takeover.from == from) {
            takeover.sessions += 1;
            return;
        }

        self.0.push_front((Takeover { from, sessions: 1, timestamp }, now));
        self.0.truncate(MAX_TAKEOVERS);
    }

    /// Returns the takeovers that began within `period` before `now`.
    pub(crate) fn within(&self, period: Duration, now: Moment) -> Vec<Takeover> {
        let recent = self.0.iter().take_while(|(_, at)| now.since(*at) < period);
        recent.map(|(takeover, _)| takeover.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::default().after(Duration::from_secs(seconds))
    }

    #[test]
    fn sessions_of_one_failure_are_one_takeover() {
        let mut takeovers = RecentTakeovers::default();
        for (from, seconds) in [("a", 0), ("b", 1), ("a", 2), ("a", 100)] {
            takeovers.record(Some(from.to_owned()), at(seconds), Timestamp::default());
        }

        let sessions_within = |seconds| {
            let recent = takeovers.within(Duration::from_secs(seconds), at(100));
            Vec::from_iter(recent.iter().map(|takeover| takeover.sessions))
        };
        assert_eq!(sessions_within(1_000), [1, 1, 2]);
        assert_eq!(sessions_within(50), [1]);
    }

    #[test]
    fn list_is_bounded() {
        let mut takeovers = RecentTakeovers::default();
        for failure in 0..1_000 {
            takeovers.record(None, at(100 * failure), Timestamp::default());
        }
        assert_eq!(takeovers.within(Duration::MAX, at(100_000)).len(), MAX_TAKEOVERS);
    }
}
