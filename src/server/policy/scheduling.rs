//! Assigns work to worker lanes, so that long steps starve no session and short ones need no thread
//! switch. Work is scheduled in quanta: a quantum is one time slice of a solve on a worker.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use weir_solver::advanced::Work;

/// Where a piece of solver work runs, by its expected duration: on the session's own thread, on a
/// worker for short time slices, or on a worker for heavy jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Runs that take less time than waking another thread. They execute at once, on the session's
    /// thread.
    Inline,
    /// Probes and cheap updates of a solved system that is too large for the session's thread. They have
    /// their own workers, so that they never wait behind a solve.
    Brief,
    /// The worker lane for solver time slices (quanta) of about 0.5 ms.
    Short,
    /// Long single steps. The operating system shares the cores between the lanes, so
    /// heavy work slows short quanta down but does not block them. A heavy step needs a free heavy
    /// worker, which tenants share as `fair_queue` describes.
    Heavy,
    /// Long setups, which can take minutes, and are shared in the same way. Only other long setups
    /// wait for their workers.
    Setup,
}

/// Number of sessions by which an event loop may be ahead of the others.
const MAX_IMBALANCE: u64 = 16;

/// Chooses the event loop of a new session, and counts it in `opened`. Prefers the one that serves
/// its `client`, whose later requests on that connection then need no change of thread.
pub fn place_session(opened: &mut [u64], client: Option<usize>) -> usize {
    let least =
        (0..opened.len()).min_by_key(|index| opened[*index]).expect("there is an event loop");
    let chosen = client.filter(|it| opened[*it] < opened[least] + MAX_IMBALANCE).unwrap_or(least);
    opened[chosen] += 1;
    chosen
}

/// Maximum number of nonzeros that a step in the short lane may touch: about 5 ms on one core.
const MAX_SHORT_STEP_NONZEROS: u64 = 2_000_000;

/// Returns which workers should run a solver step with the given predicted work: the short lane, or
/// the heavy lane if it touches more than 2 million nonzeros.
pub fn lane_for_step(next_step: Work) -> Lane {
    if next_step.nonzeros <= MAX_SHORT_STEP_NONZEROS { Lane::Short } else { Lane::Heavy }
}

/// Maximum mean flops per run at which a session's updates still run inline, on its own thread:
/// about 0.1 ms, the cost of a round trip to another thread.
///
/// The limit is in flops rather than time, because every run is slow when all cores are busy, and
/// more threads would make it slower. With a time limit, a node that fell behind never caught up.
const MAX_INLINE_FLOPS: u64 = 100_000;

/// Time limit for solver work that runs on the session's own thread (inline), in case it takes
/// longer than predicted.
pub const INLINE_QUANTUM: Duration = Duration::from_micros(200);

/// Maximum predicted number of matrix and vector entries that one solver step on the session's own
/// thread may touch between two clock checks: about 130 µs of work.
const MAX_INLINE_ENTRIES: u64 = 1 << 16;

/// Maximum predicted entries for the requests of a quantum in the brief lane: about 0.5 ms.
const MAX_BRIEF_ENTRIES: u64 = 1 << 18;

/// Estimated cost of applying one edit to `A` or `b`, as an equivalent number of matrix entries
/// touched.
const ENTRIES_PER_EDIT: u64 = 1_000;

/// Whether a session's next turn on a worker (a quantum) only serves requests for a solved system,
/// and so may be cheap enough to bypass the solves of other sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// Only `edits` edits, and probes that read `probed` matrix entries. `entries` is the size of the
    /// system: rows plus nonzeros.
    Requests {
        entries: u64,
        edits: u64,
        probed: u64,
    },
    Other,
}

/// Estimates the cost of applying updates to a settled live system, to decide whether to run them
/// inline.
#[derive(Debug, Clone, Copy, Default)]
pub struct RunCostEstimator {
    in_flight: bool,
    /// Exponential moving average of the flops needed to solve the system again after updates, or
    /// `None` before the first measurement.
    mean_flops: Option<u64>,
}

impl RunCostEstimator {
    /// Returns the lane for the next quantum: [`Lane::Inline`] or [`Lane::Brief`] if it only serves
    /// requests that are predicted to be cheap, and otherwise `lane`, the lane for its first step.
    pub fn lane(&mut self, lane: Lane, workload: Workload) -> Lane {
        let Workload::Requests { entries, edits, probed } = workload else {
            self.in_flight = false;
            return lane;
        };
        self.in_flight = edits > 0;
        let requested = probed.saturating_add(edits.saturating_mul(ENTRIES_PER_EDIT));
        let is_cheap = edits == 0 || self.mean_flops.is_some_and(|mean| mean <= MAX_INLINE_FLOPS);
        match () {
            () if lane != Lane::Short || !is_cheap || requested > MAX_BRIEF_ENTRIES => lane,
            () if requested + entries <= MAX_INLINE_ENTRIES => Lane::Inline,
            () => Lane::Brief,
        }
    }

    /// Records the flops of a completed quantum, if it only served requests with edits. An
    /// unfinished run is counted as too expensive to run inline.
    pub fn record(&mut self, flops: u64, is_finished: bool) {
        let flops = if is_finished { flops } else { flops.max(4 * MAX_INLINE_FLOPS) };
        if self.in_flight {
            self.mean_flops =
                Some(self.mean_flops.map_or(flops, |mean_flops| (3 * mean_flops + flops) / 4));
        }
    }
}

/// Factor by which a quantum may exceed its fair share if nothing else is waiting. Yielding would
/// only cost two messages and the cache contents.
const UNCONTENDED_FACTOR: u32 = 4;

/// Decides when a session's turn on a worker (a quantum) must end, from its fair share of time and
/// the work that is waiting.
#[derive(Debug, Clone)]
pub struct QuantumBudget {
    /// How long a session's turn on a worker (a quantum) lasts when other work is waiting.
    pub fair_share: Duration,
    /// Number of other jobs waiting for the same class of workers (lane). If there are any, the
    /// running session yields after its fair share of time.
    pub queue: QueueLength,
    /// Number of edits to `A` or `b` that are waiting at the session while a worker runs its
    /// solver.
    pub edits: QueueLength,
    /// The class of worker that runs this time slice of the solver.
    pub lane: Lane,
}

impl QuantumBudget {
    /// Returns whether this worker may start a setup or step with the predicted work `next`.
    pub fn allows(&self, next: Work, is_setup: bool) -> bool {
        match self.lane {
            Lane::Inline | Lane::Brief => !is_setup && next.nonzeros <= MAX_INLINE_ENTRIES,
            Lane::Heavy => !is_setup || lane_for_step(next) == Lane::Short,
            Lane::Short | Lane::Setup => true,
        }
    }

    /// Returns whether the quantum must end after `elapsed`.
    ///
    /// It ends after `fair_share` if it has results to report (`must_report`) or if other jobs or
    /// edits are waiting, and otherwise after `UNCONTENDED_FACTOR` times that.
    pub fn is_exhausted(&self, elapsed: Duration, must_report: bool) -> bool {
        if elapsed < self.fair_share {
            return false;
        }
        let is_uncontended = !must_report && self.queue.count() == 0 && self.edits.count() == 0;
        !is_uncontended || elapsed >= UNCONTENDED_FACTOR * self.fair_share
    }
}

/// The length of a queue, which its owner shares with running workers.
#[derive(Debug, Clone, Default)]
pub struct QueueLength(Arc<AtomicUsize>);

impl QueueLength {
    pub fn set(&self, count: usize) {
        self.0.store(count, Ordering::Relaxed);
    }

    pub fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_stay_with_their_client_until_its_event_loop_is_too_far_ahead() {
        let mut opened = [0; 3];
        assert!((0..16).all(|_| place_session(&mut opened, Some(1)) == 1));
        (0..300).for_each(|_| _ = place_session(&mut opened, Some(1)));
        assert_eq!(opened, [100, 116, 100]);
    }

    #[test]
    fn uncontended_quantum_is_extended() {
        const MS: Duration = Duration::from_millis(1);
        let (queue, edits) = (QueueLength::default(), QueueLength::default());
        let lane = Lane::Short;
        let budget =
            QuantumBudget { fair_share: MS, queue: queue.clone(), edits: edits.clone(), lane };
        let is_exhausted = |elapsed, must_report| budget.is_exhausted(elapsed, must_report);
        assert!(!is_exhausted(MS / 2, true));
        assert!(is_exhausted(MS, true) && !is_exhausted(MS, false));
        assert!(is_exhausted(4 * MS, false));
        queue.set(1);
        assert!(
            !is_exhausted(MS / 2, false) && is_exhausted(MS, false),
            "another session is waiting"
        );
        queue.set(0);
        edits.set(8);
        assert!(is_exhausted(MS, false), "queued edits can be applied");
    }

    #[test]
    fn runs_inline_only_when_recent_and_predicted_work_is_small() {
        let small = Workload::Requests { entries: 5_000, edits: 1, probed: 0 };
        let mut estimator = RunCostEstimator::default();
        assert_eq!(estimator.lane(Lane::Short, small), Lane::Short, "no run has been recorded yet");
        estimator.record(40_000, true);
        assert_eq!(estimator.lane(Lane::Heavy, small), Lane::Heavy);
        let large = Workload::Requests { entries: 5_000_000, edits: 1, probed: 0 };
        let many = Workload::Requests { entries: 5_000, edits: 60_000, probed: 0 };
        assert_eq!(
            [large, many].map(|workload| estimator.lane(Lane::Short, workload)),
            [Lane::Brief, Lane::Short]
        );
        assert_eq!(estimator.lane(Lane::Short, Workload::Other), Lane::Short);
        estimator.record(9_000_000, true);
        assert_eq!(
            estimator.lane(Lane::Short, small),
            Lane::Inline,
            "other workloads must not affect the estimate"
        );
        estimator.record(1_000_000, true);
        assert_eq!(estimator.lane(Lane::Short, small), Lane::Short);
        for _ in 0..12 {
            estimator.record(40_000, true);
        }
        assert_eq!(estimator.lane(Lane::Short, small), Lane::Inline);
        estimator.record(50_000, false);
        assert_eq!(estimator.lane(Lane::Short, small), Lane::Short, "the last run did not finish");
    }

    #[test]
    fn small_steps_use_the_short_lane_and_large_steps_the_heavy_lane() {
        assert_eq!(lane_for_step(Work { nonzeros: 50_000, flops: 100_000 }), Lane::Short);
        assert_eq!(lane_for_step(Work { nonzeros: 40_000_000, flops: 0 }), Lane::Heavy);
    }
}
