//! Identical cores or threads, which serve work first come, first served.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use weir_runtime::moment::Moment;

/// The resolution with which busy time is recorded.
const BIN: Duration = Duration::from_millis(10);

/// A part of a run that consists of at least one whole bin.
pub(crate) struct Period(Range<u64>);

impl Period {
    /// Returns the whole bins between two times since the start of a run, if there are any.
    pub(crate) fn between(start: Duration, end: Duration) -> Option<Self> {
        let bins = bin_of(start) + 1..bin_of(end);
        (!bins.is_empty()).then_some(Self(bins))
    }
}

fn bin_of(time: Duration) -> u64 {
    (time.as_nanos() / BIN.as_nanos()) as u64
}

#[derive(Debug, Clone)]
pub(crate) struct Resource {
    /// When each unit has finished the work that is scheduled on it.
    free_at: Vec<Moment>,
    /// The busy time of all units, by bin.
    busy: BTreeMap<u64, Duration>,
}

impl Resource {
    pub(crate) fn new(units: u16) -> Self {
        Self { free_at: vec![Moment::default(); units.into()], busy: BTreeMap::new() }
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

        self.record(start.since(Moment::default())..end.since(Moment::default()));
        end
    }

    fn record(&mut self, mut work: Range<Duration>) {
        while !work.is_empty() {
            let bin = bin_of(work.start);
            let part_end = work.end.min(BIN * (bin + 1) as u32);
            *self.busy.entry(bin).or_default() += part_end - work.start;
            work.start = part_end;
        }
    }

    /// Returns the fraction of `period` during which the units were busy.
    pub(crate) fn utilization(&self, Period(bins): &Period) -> f64 {
        let busy: Duration = self.busy.range(bins.clone()).map(|(_, time)| time).sum();
        let capacity = BIN * (bins.end - bins.start) as u32 * self.free_at.len() as u32;
        busy.div_duration_f64(capacity)
    }
}
