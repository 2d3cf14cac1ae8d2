//! The session's measurements: how long its solves, iterations and updates take.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use weir_policy::ids::SystemVersion;
use weir_policy::slow_iteration::IterationTimes;
use weir_runtime::event::Event;
use weir_runtime::measurement::Measurement;
use weir_runtime::moment::Moment;
use weir_runtime::origin::SpanIds;
use weir_solver::advanced::Strategy;

use crate::solve::Report;
use crate::state::State;

/// Maximum number of groups of unsettled updates. Further updates join the last group.
const MAX_GROUPS: usize = 256;
/// Maximum number of unsettled batches that are traced.
const MAX_TRACED_BATCHES: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Latencies {
    has_reported_solve: bool,
    /// The times of the current method and system, by the strategy of a live solve.
    iteration_times: BTreeMap<Option<&'static str>, IterationTimes>,
    /// The strategy of the latest published state of a live solve.
    strategy: Option<Strategy>,
    unsettled: VecDeque<UpdateGroup>,
    traced: Vec<TracedBatch>,
}

/// Updates that were applied in the same quantum.
#[derive(Debug)]
struct UpdateGroup {
    /// The version after the last of them.
    version: SystemVersion,
    count: u64,
    first_arrival: Moment,
}

#[derive(Debug)]
struct TracedBatch {
    parent: SpanIds,
    /// The batch's number in the update log.
    number: u64,
    arrival: Moment,
    /// The version after the quantum that applied the batch.
    version: Option<SystemVersion>,
}

impl State {
    /// Returns the arrival time of the oldest update that the settled solution lacks.
    pub fn stale_since(&self) -> Option<Moment> {
        let applied = self.latencies.unsettled.front().map(|group| group.first_arrival);
        applied.or(self.log.oldest_arrival()).filter(|_| !self.has_ended())
    }

    /// Traces the batch of updates that the log has just received.
    pub(super) fn trace_batch(&mut self, parent: SpanIds) {
        let number = self.log.batches_received();
        let traced = &mut self.latencies.traced;
        if traced.len() < MAX_TRACED_BATCHES {
            traced.push(TracedBatch { parent, number, arrival: self.now, version: None });
        }
    }

    /// Measures a quantum that has run `iterations`, applied `updates` and returned `reports`.
    pub(super) fn measure_quantum(
        &mut self,
        iterations: u64,
        mut updates: u64,
        reports: &[Report],
    ) {
        let mut iteration_time = None;
        for report in reports {
            match report {
                Report::State(state) => {
                    self.latencies.strategy = state.live.and_then(|live| live.work_stats.strategy);
                    if !state.iteration_time.is_zero() {
                        iteration_time = Some(state.iteration_time);
                        self.check_iteration_time(state.iteration_time);
                    }
                }
                Report::Replaced(_) => {
                    updates += 1;
                    self.latencies.iteration_times.clear();
                }
                Report::Switched { .. } | Report::Corrected { .. } => {
                    self.latencies.iteration_times.clear()
                }
                Report::Prepared { .. }
                | Report::Agent(_)
                | Report::Estimates(_)
                | Report::Verified(_)
                | Report::Stuck(_) => {}
            }
        }

        let method = self.summary.method;
        if iterations > 0 || iteration_time.is_some() {
            self.measure(Measurement::Iterations {
                method,
                count: iterations,
                each: iteration_time,
            });
        }
        if self.has_solved {
            self.measure_solve("converged");
        }

        self.track_applied(updates);
        self.measure_settled();
        if reports.iter().any(|report| matches!(report, Report::Stuck(_))) {
            self.measure_unsolvable();
        }
    }

    /// Reports the outcome of the solve from scratch, unless it has already been reported.
    pub(super) fn measure_solve(&mut self, outcome: &'static str) {
        if !std::mem::replace(&mut self.latencies.has_reported_solve, true) {
            let method = self.summary.method;
            let elapsed = self.clock.time_on_node(self.now);
            self.measure(Measurement::Solve { method, outcome, elapsed });
        }
    }

    fn check_iteration_time(&mut self, elapsed: Duration) {
        let strategy = self.latencies.strategy.map(Strategy::as_str);
        if let Some(usual) =
            self.latencies.iteration_times.entry(strategy).or_default().observe(elapsed)
        {
            self.record(Event::SlowIteration { session: self.id, elapsed, usual });
        }
    }

    /// Starts to wait for `count` updates that the last quantum has applied to be settled.
    fn track_applied(&mut self, count: u64) {
        let version = self.published.system_version;
        let dispatched = self.log.batches_dispatched();
        let Latencies { unsettled, traced, .. } = &mut self.latencies;
        for batch in traced.iter_mut().filter(|batch| batch.number <= dispatched) {
            batch.version.get_or_insert(version);
        }
        if count == 0 {
            return;
        }

        if unsettled.len() == MAX_GROUPS
            && let Some(last) = unsettled.back_mut()
        {
            last.version = version;
            last.count += count;
        } else {
            let first_arrival = self.log.in_flight_since();
            unsettled.push_back(UpdateGroup { version, count, first_arrival });
        }
    }

    /// Reports the latency of the updates that the settled version includes.
    fn measure_settled(&mut self) {
        let settled = self.progress.settled_version;
        let now = self.now;
        let is_settled = |version| Some(version) <= settled;

        let mut has_settled = false;
        while let Some(group) =
            self.latencies.unsettled.pop_front_if(|group| is_settled(group.version))
        {
            has_settled = true;
            let elapsed = now.since(group.first_arrival);
            self.measure(Measurement::UpdatesSettled { count: group.count, elapsed });
        }
        if has_settled {
            let strategy = self.latencies.strategy;
            self.measure(Measurement::IncrementalSolve { strategy, is_solved: true });
        }

        while self.latencies.traced.first().and_then(|batch| batch.version).is_some_and(is_settled)
        {
            let TracedBatch { parent, arrival, .. } = self.latencies.traced.remove(0);
            self.measure(Measurement::TracedUpdateSettled { parent, elapsed: now.since(arrival) });
        }
    }

    /// Stops waiting for the applied updates, which only a client's further update can settle.
    fn measure_unsolvable(&mut self) {
        let Latencies { unsettled, traced, strategy, .. } = &mut self.latencies;
        traced.retain(|batch| batch.version.is_none());
        if !std::mem::take(unsettled).is_empty() {
            let strategy = *strategy;
            self.measure(Measurement::IncrementalSolve { strategy, is_solved: false });
        }
    }

    pub(super) fn measure(&mut self, measurement: Measurement) {
        self.record(Event::Measured(measurement));
    }
}
