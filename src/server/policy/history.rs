//! Which parts of a session's log a store retains.
//!
//! A checkpoint normally replaces the log. In a session with a history, the store first sets that log
//! aside as a *segment*: a checkpoint and the updates after it. A past state is then one segment away,
//! however long the history is.
//!
//! A segment is named after its end, which is the checkpoint that has replaced it. After a timeout, an
//! owner does not know which of its writes have arrived, and so not where the stored log begins.
//!
//! Segments age by the *run time* of their history, which is the time for which the session has run on
//! any node since. No wall clock takes part: one that is wrong for a moment would delete them for good.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::ids::SystemVersion;

pub const MAX_HISTORY: Duration = Duration::from_hours(10 * 365 * 24);
pub const DEFAULT_HISTORY_BYTES: u64 = 256 << 20;
pub const MIN_HISTORY_BYTES: u64 = 16 << 20;
pub const MAX_HISTORY_BYTES: u64 = 16 << 30;

/// Each eviction and each restore ends a segment too, so the limit on bytes does not bound their number.
const MAX_SEGMENTS: usize = 4_096;

/// A short period must not make a large system write a checkpoint every few seconds.
const MIN_EXPIRY_INTERVAL: Duration = Duration::from_mins(10);

/// How much of its past a session retains.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Zero if the history has been turned off. The next checkpoint then drops all segments.
    pub duration: Duration,
    /// The limit on the size of all segments, apart from the current log.
    pub max_bytes: u64,
}

impl Default for Retention {
    fn default() -> Self {
        Self { duration: Duration::ZERO, max_bytes: DEFAULT_HISTORY_BYTES }
    }
}

impl Retention {
    pub fn is_on(self) -> bool {
        !self.duration.is_zero()
    }

    pub fn is_valid(self) -> bool {
        self.duration <= MAX_HISTORY
            && (MIN_HISTORY_BYTES..=MAX_HISTORY_BYTES).contains(&self.max_bytes)
    }

    /// Returns how long a session may run without a checkpoint, which expires segments.
    pub fn expiry_interval(self) -> Duration {
        self.duration.max(MIN_EXPIRY_INTERVAL)
    }

    /// Returns what the history counts toward the limits on stored bytes. That is all it may grow to,
    /// because a checkpoint cannot be refused.
    pub fn reserved_bytes(self) -> u64 {
        if self.is_on() { self.max_bytes } else { 0 }
    }
}

/// The checkpoint that has ended a segment. Segments are in the order of their ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentEnd {
    pub version: SystemVersion,
    /// The number of the write within its epoch, because several checkpoints can have one version.
    pub ticket: u64,
    /// When `version` was produced, in microseconds since the Unix epoch.
    pub time: u64,
}

/// A retained log. Its text form is its name in a store, so a list of names is the whole index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Segment {
    pub end: SegmentEnd,
    /// The run time of the history at the end, in microseconds.
    pub run_time: u64,
    pub bytes: u64,
}

impl fmt::Display for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SegmentEnd { version, ticket, time } = self.end;
        write!(f, "{}-{ticket}-{time}-{}-{}", version.0, self.run_time, self.bytes)
    }
}

impl FromStr for Segment {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        let numbers: Vec<u64> =
            name.split('-').map(str::parse).collect::<Result<_, _>>().map_err(drop)?;
        let [version, ticket, time, run_time, bytes] = numbers.try_into().map_err(drop)?;
        let end = SegmentEnd { version: SystemVersion(version), ticket, time };
        Ok(Self { end, run_time, bytes })
    }
}

/// Where a history has started, and how long it has run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HistorySpan {
    /// Segments up to this version belong to an earlier history, which has been turned off.
    pub first_version: SystemVersion,
    pub run_time: Duration,
}

/// Asks a store to retain the log that a checkpoint replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Archive {
    pub end: SegmentEnd,
    pub retention: Retention,
    pub span: HistorySpan,
}

/// What a checkpoint does to the segments of its session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ArchivePlan {
    /// The name for the replaced log, unless that is discarded.
    pub added: Option<Segment>,
    /// Oldest first.
    pub dropped: Vec<Segment>,
}

impl Archive {
    /// Plans the change, given the ordered `segments` of the session and the size of its current log.
    pub fn plan(&self, segments: &[Segment], log_bytes: u64) -> ArchivePlan {
        // A checkpoint that is sent again must not archive itself over its predecessor.
        let is_repeated = segments.iter().any(|segment| segment.end == self.end);
        let run_time = self.span.run_time.as_micros() as u64;
        let new = Segment { end: self.end, run_time, bytes: log_bytes };
        let new = (log_bytes > 0 && !is_repeated).then_some(new);
        let all = Vec::from_iter(segments.iter().copied().chain(new));

        let first_retained = self.count_expired(&all).max(self.count_excess(&all));
        ArchivePlan {
            added: new.filter(|_| first_retained < all.len()),
            dropped: segments[..first_retained.min(segments.len())].to_vec(),
        }
    }

    /// Counts the oldest segments that end before the period or the start of the history.
    fn count_expired(&self, segments: &[Segment]) -> usize {
        let is_expired = |segment: &&Segment| {
            let age = self.span.run_time.saturating_sub(Duration::from_micros(segment.run_time));
            age >= self.retention.duration || segment.end.version <= self.span.first_version
        };
        segments.iter().take_while(is_expired).count()
    }

    /// Counts the oldest segments that do not fit.
    fn count_excess(&self, segments: &[Segment]) -> usize {
        let mut bytes = 0;
        let fits = |segment: &&Segment| {
            bytes += segment.bytes;
            bytes <= self.retention.max_bytes
        };
        segments.len() - segments.iter().rev().take(MAX_SEGMENTS).take_while(fits).count()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn segments_cover_the_period_as_far_as_their_bytes_allow(
            logs in prop::collection::vec((0..30_u64, 1..40_u64, any::<u64>()), 1..40),
            first_version in 0..4_u64,
            duration in 0..100_u64,
            max_bytes in 0..200_u64,
        ) {
            let retention = Retention { duration: Duration::from_micros(duration), max_bytes };
            let mut all = vec![];
            let mut retained = vec![];
            let mut run_time = 0;
            for (ticket, (pause, bytes, wall_time)) in (1..).zip(logs) {
                run_time += pause;
                let end = SegmentEnd { version: SystemVersion(ticket), ticket, time: wall_time };
                let span = HistorySpan {
                    first_version: SystemVersion(first_version),
                    run_time: Duration::from_micros(run_time),
                };
                let archive = Archive { end, retention, span };
                let ArchivePlan { added, dropped } = archive.plan(&retained, bytes);
                retained.retain(|segment| !dropped.contains(segment));
                retained.extend(added);
                all.push(Segment { end, run_time, bytes });

                let is_wanted = |(index, segment): &(usize, &Segment)| {
                    let total: u64 = all[*index..].iter().map(|later| later.bytes).sum();
                    let is_recent = segment.run_time + duration > run_time;
                    is_recent && total <= max_bytes && segment.end.version.0 > first_version
                };
                let expected = all.iter().enumerate().filter(is_wanted).map(|(_, segment)| *segment);
                prop_assert_eq!(&retained, &Vec::from_iter(expected));
                if let Some(added) = added {
                    prop_assert_eq!(added.to_string().parse(), Ok(added));
                    prop_assert_eq!(archive.plan(&retained, 1), ArchivePlan::default());
                }
            }
        }
    }
}
