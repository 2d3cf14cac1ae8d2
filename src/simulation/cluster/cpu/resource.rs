//! Identical cores or threads, which serve work first come, first served.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use weir_runtime::moment::Moment;

/// The length of the intervals into which a period is divided to find its peak.
const INTERVAL: Duration = Duration::from_millis(100);

/// A part of a run that is at least one [`INTERVAL`] long.
pub(crate) struct Period(Range<Moment>);

impl Period {
    /// Returns the period between two times since the start of a run, unless it is too short.
    pub(crate) fn between(start: Duration, end: Duration) -> Option<Self> {
        let [start, end] = [start, end].map(|time| Moment::default().after(time));
        (end.since(start) >= INTERVAL).then_some(Self(start..end))
    }
}

/// The fraction of its capacity, from 0 to 1, that a resource has used during a period.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Load {
    pub mean: f64,
    /// The mean of the busiest 100 ms.
    pub peak: f64,
}

impl Load {
    pub(crate) fn max(self, other: Self) -> Self {
        Self { mean: self.mean.max(other.mean), peak: self.peak.max(other.peak) }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Resource {
    /// When each unit has finished the work that is scheduled on it.
    free_at: Vec<Moment>,
    /// All work so far, including what is scheduled in the future.
    work: Vec<Range<Moment>>,
}

impl Resource {
    pub(crate) fn new(units: u16) -> Self {
        Self { free_at: vec![Moment::default(); units.into()], work: vec![] }
    }

    /// Returns the first time, from `earliest` on, at which a unit is free.
    pub(crate) fn first_free(&self, earliest: Moment) -> Moment {
        earliest.max(*self.free_at.iter().min().expect("a resource has a unit"))
    }

    /// Schedules `time` of work that is ready at `earliest`, and returns when it ends.
    pub(crate) fn reserve(&mut self, earliest: Moment, time: Duration) -> Moment {
        let start = self.first_free(earliest);
        let end = start.after(time);

        // `start` may be in the future. Units that are free earlier remain for work that is ready earlier.
        let free = self.free_at.iter_mut().filter(|free_at| **free_at <= start);
        *free.max().expect("a unit is free at the start") = end;

        match self.work.last_mut() {
            Some(previous) if previous.end == start => previous.end = end,
            Some(_) | None => self.work.push(start..end),
        }
        end
    }

    /// Drops the work that is scheduled after `now`.
    pub(crate) fn cancel(&mut self, now: Moment) {
        let ends = self.work.iter_mut().map(|work| &mut work.end);
        for end in ends.chain(&mut self.free_at) {
            *end = now.min(*end);
        }
    }

    pub(crate) fn load(&self, Period(period): &Period) -> Load {
        let mut busy = BTreeMap::<u32, Duration>::new();
        for work in &self.work {
            let mut start = work.start.since(period.start);
            let end = work.end.min(period.end).since(period.start);
            while start < end {
                let interval = (start.as_nanos() / INTERVAL.as_nanos()) as u32;
                let part_end = end.min(INTERVAL * (interval + 1));
                *busy.entry(interval).or_default() += part_end - start;
                start = part_end;
            }
        }

        let units = self.free_at.len() as u32;
        let total: Duration = busy.values().sum();
        let busiest = busy.values().max().copied().unwrap_or_default();
        Load {
            mean: total.div_duration_f64(period.end.since(period.start) * units),
            peak: busiest.div_duration_f64(INTERVAL * units),
        }
    }
}
