//! The age of a session, which continues across restores and stops when the session ends.

use std::time::Duration;

use weir_protocol::values::timestamp::Timestamp;
use weir_runtime::moment::Moment;

/// Converts this node's moments to a session's age and to wall-clock time.
pub(super) struct SessionClock {
    /// The time at which the session was first opened, on any node.
    opened_at: Timestamp,
    /// The moment at which this node opened or restored the session.
    started: Moment,
    age_at_start: Duration,
    age_at_end: Option<Duration>,
    /// The microseconds by which the node's wall clock is ahead of the session's. The session's never
    /// jumps, so it keeps any error that the node's had at the start.
    node_offset: i64,
}

impl SessionClock {
    /// Starts the clock of a session that has this `age` now.
    pub(super) fn start(now: Moment, opened_at: Timestamp, age: Duration) -> Self {
        Self { opened_at, started: now, age_at_start: age, age_at_end: None, node_offset: 0 }
    }

    pub(super) fn stop(&mut self, now: Moment) {
        self.age_at_end = Some(self.uptime(now));
    }

    pub(super) fn opened_at(&self) -> Timestamp {
        self.opened_at
    }

    /// Returns the time since this node opened or restored the session.
    pub(super) fn time_on_node(&self, now: Moment) -> Duration {
        now.since(self.started)
    }

    /// Returns the time from the first opening until `now`, or until the end of the session.
    pub(super) fn uptime(&self, now: Moment) -> Duration {
        self.age_at_end.unwrap_or_else(|| self.age(now))
    }

    /// Returns the wall-clock time of `now`, or of the end of the session.
    pub(super) fn wall_time_until_end(&self, now: Moment) -> Timestamp {
        self.wall_time_at_age(self.uptime(now))
    }

    /// Returns the wall-clock time of `now`, even if the session has ended.
    pub(super) fn wall_time(&self, now: Moment) -> Timestamp {
        self.wall_time_at_age(self.age(now))
    }

    /// Notes that the node's wall clock shows `time` at the moment `now`.
    pub(super) fn set_node_time(&mut self, now: Moment, time: Timestamp) {
        let own = self.wall_time(now).unix_microseconds;
        self.node_offset = time.unix_microseconds.saturating_sub(own);
    }

    /// Returns the time of `now` by the node's wall clock, which may have been corrected since the start.
    pub(super) fn node_time(&self, now: Moment) -> Timestamp {
        let own = self.wall_time(now).unix_microseconds;
        Timestamp { unix_microseconds: own.saturating_add(self.node_offset) }
    }

    fn age(&self, now: Moment) -> Duration {
        self.age_at_start + self.time_on_node(now)
    }

    fn wall_time_at_age(&self, age: Duration) -> Timestamp {
        let age = i64::try_from(age.as_micros()).unwrap_or(i64::MAX);
        Timestamp { unix_microseconds: self.opened_at.unix_microseconds.saturating_add(age) }
    }
}
