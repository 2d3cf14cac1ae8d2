//! Assigns work to a lane of workers, so that a long step starves no session and a short one needs no thread switch.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use weir_solver::advanced::Work;

/// The kinds of a node's workers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Runs that are over before another thread would have woken up for them. They are done on the thread of
    /// their session, one after the other; where many wait, the next go to the short lane.
    Inline,
    /// Quanta of about half a millisecond, first come first served.
    Short,
    /// Set-ups and single steps that take long. The operating system shares the cores between the
    /// lanes, so these delay short quanta by a share and not by their length.
    /// A heavy step waits for a free heavy worker: as many background set-ups as there are cores hold it up.
    Heavy,
}

/// Steps that touch more entries than this take longer than about 5 ms on one core.
const MAX_SHORT_STEP_NONZEROS: u64 = 2_000_000;

/// The lane for a step of this predicted size.
pub fn lane_for_step(next_step: Work) -> Lane {
    if next_step.nonzeros <= MAX_SHORT_STEP_NONZEROS { Lane::Short } else { Lane::Heavy }
}

/// Waking another thread, and being woken by it, takes about as long as so many operations: 0.1 ms. Counted and not
/// timed, because where all cores are busy every run takes long, and more threads would make it longer.
/// While runs were timed, a node that had fallen behind did not catch up.
const MAX_INLINE_FLOPS: u64 = 100_000;

/// Runs that may wait for the one that is done, on one core. With 1,000 sessions that change ten times a second on
/// two cores, threads woken for what comes meanwhile took a fifth of all processor time.
const MAX_INLINE_WAITING: usize = 512;

/// The same on a node with so many workers: the more cores there are, the likelier is one that rests, and the less
/// it matters that one is taken from somebody else.
pub fn max_inline_waiting(workers: u16) -> usize {
    MAX_INLINE_WAITING / usize::from(workers.max(1)).pow(2)
}

/// What a run in the inline lane may take when it is not as brief as was foreseen,
pub const INLINE_QUANTUM: Duration = Duration::from_micros(200);

/// and the entries that one piece of it may be foreseen to touch, between two looks at the clock: about 130 µs of
/// work.
const MAX_INLINE_ENTRIES: u64 = 1 << 16;

/// To take up an edit takes as long as to touch so many entries.
const ENTRIES_PER_EDIT: u64 = 1_000;

/// What a quantum is asked to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// To work so many edits into a live system of so many entries that was settled, and nothing else.
    Updates {
        entries: u64,
        edits: u64,
    },
    Other,
}

/// What a live session takes to work changes into a system that was settled.
#[derive(Debug, Clone, Copy, Default)]
pub struct RunCostEstimator {
    in_flight: bool,
    /// Operations of a run, the last ones counting most; none before the first.
    mean_flops: Option<u64>,
}

impl RunCostEstimator {
    /// The lane for the next quantum, which is in `lane` by its first step.
    pub fn lane(&mut self, lane: Lane, workload: Workload) -> Lane {
        let Workload::Updates { entries, edits } = workload else {
            self.in_flight = false;
            return lane;
        };
        self.in_flight = true;
        let predicted = entries.saturating_add(edits.saturating_mul(ENTRIES_PER_EDIT));
        let is_inline = predicted <= MAX_INLINE_ENTRIES
            && self.mean_flops.is_some_and(|mean_flops| mean_flops <= MAX_INLINE_FLOPS);
        if lane == Lane::Short && is_inline { Lane::Inline } else { lane }
    }

    /// The quantum is home and took so many operations; more would have followed where the run is not over.
    pub fn record(&mut self, flops: u64, is_finished: bool) {
        let flops = if is_finished { flops } else { flops.max(4 * MAX_INLINE_FLOPS) };
        if self.in_flight {
            self.mean_flops =
                Some(self.mean_flops.map_or(flops, |mean_flops| (3 * mean_flops + flops) / 4));
        }
    }
}

/// A quantum that keeps nobody waiting goes on for this many times its fair length: coming home would only
/// cost the time of two messages and what is cached.
const UNCONTENDED_FACTOR: u32 = 4;

/// How long a quantum may be.
#[derive(Debug, Clone)]
pub struct QuantumBudget {
    /// What everyone gets.
    pub fair_share: Duration,
    /// Work of others that waits in the quantum's lane.
    pub queue: QueueLength,
    /// Edits that wait for the session.
    pub edits: QueueLength,
    /// That of the worker.
    pub lane: Lane,
}

impl QuantumBudget {
    /// Whether this worker may begin with a set-up or a step of this predicted size.
    pub fn allows(&self, next: Work, is_setup: bool) -> bool {
        self.lane != Lane::Inline || !is_setup && next.nonzeros <= MAX_INLINE_ENTRIES
    }

    /// Whether a quantum that has taken `elapsed` is to end. `defers_edits` tells whether so many edits that
    /// wait are to wait on.
    pub fn is_exhausted(
        &self,
        elapsed: Duration,
        must_report: bool,
        defers_edits: impl FnOnce(usize) -> bool,
    ) -> bool {
        if elapsed < self.fair_share {
            return false;
        }
        let edits = self.edits.count();
        let is_uncontended =
            !must_report && self.queue.count() == 0 && (edits == 0 || defers_edits(edits));
        !is_uncontended || elapsed >= UNCONTENDED_FACTOR * self.fair_share
    }
}

/// How much waits, read by who works meanwhile: told by who keeps it, or counted where it waits in a mailbox.
#[derive(Debug, Clone, Default)]
pub struct QueueLength(Arc<AtomicUsize>);

impl QueueLength {
    pub fn set(&self, count: usize) {
        self.0.store(count, Ordering::Relaxed);
    }

    /// One more.
    pub fn increment(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// One less.
    pub fn decrement(&self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }

    pub fn count(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uncontended_quantum_is_extended() {
        const MS: Duration = Duration::from_millis(1);
        let (queue, edits) = (QueueLength::default(), QueueLength::default());
        let lane = Lane::Short;
        let budget =
            QuantumBudget { fair_share: MS, queue: queue.clone(), edits: edits.clone(), lane };
        let is_exhausted =
            |elapsed, must_report| budget.is_exhausted(elapsed, must_report, |edits| edits > 8);
        assert!(!is_exhausted(MS / 2, true));
        assert!(is_exhausted(MS, true) && !is_exhausted(MS, false));
        assert!(is_exhausted(4 * MS, false));
        queue.set(1);
        assert!(!is_exhausted(MS / 2, false) && is_exhausted(MS, false), "another session waits");
        queue.set(0);
        edits.set(8);
        assert!(is_exhausted(MS, false), "they may join");
        edits.set(9);
        assert!(!is_exhausted(MS, false), "they wait on anyway");
    }

    #[test]
    fn runs_inline_only_when_recent_and_predicted_work_is_small() {
        let small = Workload::Updates { entries: 5_000, edits: 1 };
        let mut estimator = RunCostEstimator::default();
        assert_eq!(estimator.lane(Lane::Short, small), Lane::Short, "nothing is known yet");
        estimator.record(40_000, true);
        assert_eq!(estimator.lane(Lane::Heavy, small), Lane::Heavy);
        let large = Workload::Updates { entries: 5_000_000, edits: 1 };
        let many = Workload::Updates { entries: 5_000, edits: 60_000 };
        assert_eq!(
            [large, many].map(|workload| estimator.lane(Lane::Short, workload)),
            [Lane::Short; 2]
        );
        assert_eq!(estimator.lane(Lane::Short, Workload::Other), Lane::Short);
        estimator.record(9_000_000, true);
        assert_eq!(
            estimator.lane(Lane::Short, small),
            Lane::Inline,
            "that one had other things to do"
        );
        estimator.record(1_000_000, true);
        assert_eq!(estimator.lane(Lane::Short, small), Lane::Short);
        for _ in 0..12 {
            estimator.record(40_000, true);
        }
        assert_eq!(estimator.lane(Lane::Short, small), Lane::Inline);
        estimator.record(50_000, false);
        assert_eq!(estimator.lane(Lane::Short, small), Lane::Short, "it was cut off");
    }

    #[test]
    fn inline_queue_limit_shrinks_with_more_workers() {
        assert_eq!([0, 1, 2, 4, 16, 32].map(max_inline_waiting), [512, 512, 128, 32, 2, 0]);
    }

    #[test]
    fn small_steps_use_the_short_lane_and_large_steps_the_heavy_lane() {
        assert_eq!(lane_for_step(Work { nonzeros: 50_000, flops: 100_000 }), Lane::Short);
        assert_eq!(lane_for_step(Work { nonzeros: 40_000_000, flops: 0 }), Lane::Heavy);
    }
}
