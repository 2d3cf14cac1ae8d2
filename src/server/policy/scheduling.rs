//! Assigns work to worker lanes, so that long steps starve no session and short ones need no thread
//! switch. Work is scheduled in quanta: a quantum is one time slice of a solve on a worker.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use weir_solver::advanced::Work;

/// Where a piece of solver work runs, by its expected duration: on the session's own thread, on a
/// worker for short time slices, or on a worker for heavy jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Runs that take about as long as a round trip to another thread. They execute at once, on the
    /// session's thread.
    Inline,
    /// Probes and cheap updates of a solved system, if it is too large for the session's thread or that
    /// thread is behind. They have their own workers, so that they never wait behind a solve.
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

/// The priority of a thread in the operating system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    Normal,
    /// Yields to normal threads, but keeps a share of the core.
    Low,
}

impl Lane {
    /// Returns the priority of the lane's threads. In an overload, the sessions that cause it wait, and
    /// requests and cheap updates do not.
    pub fn priority(self) -> Priority {
        match self {
            Self::Inline | Self::Brief => Priority::Normal,
            Self::Short | Self::Heavy | Self::Setup => Priority::Low,
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Inline => "inline",
            Self::Brief => "brief",
            Self::Short => "short",
            Self::Heavy => "heavy",
            Self::Setup => "setup",
        }
    }
}

/// Number of sessions by which an event loop may be ahead of the others.
const MAX_IMBALANCE: u64 = 16;

/// Chooses the event loop of a new session, and counts it in `opened`. Prefers the one that serves
/// its `client`, whose later requests on that connection then need no change of thread.
pub fn place_session(opened: &mut [u64], client: Option<usize>) -> usize {
    let least =
        (0..opened.len()).min_by_key(|index| opened[*index]).expect("there is an event loop");
    let chosen =
        client.filter(|index| opened[*index] < opened[least] + MAX_IMBALANCE).unwrap_or(least);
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
/// about 0.3 ms, the cost of a round trip to another thread on both sides.
///
/// The limit is in flops rather than time, because every run is slow when all cores are busy, and
/// more threads would make it slower. With a time limit, a node that fell behind never caught up.
const MAX_INLINE_FLOPS: u64 = 400_000;

/// Time limit for a run that is predicted to be cheap, in multiples of the node's quantum.
const INLINE_QUANTA: u32 = 2;

/// The same for a quantum that begins with the requests for a solved system. Most updates are then
/// solved in one turn, instead of waiting in the queue several times.
const REQUEST_QUANTA: u32 = 10;

/// Returns the fair share of time of a quantum in `lane`, given the node's `quantum` of about 0.5 ms.
pub fn fair_share(quantum: Duration, lane: Lane, workload: Workload) -> Duration {
    match (lane, workload) {
        (Lane::Inline | Lane::Brief, _) => INLINE_QUANTA * quantum,
        (Lane::Short, Workload::Requests { .. }) => REQUEST_QUANTA * quantum,
        (Lane::Short | Lane::Heavy | Lane::Setup, _) => quantum,
    }
}

/// Inline runs may take one part in this many of the time of an event loop.
const INLINE_SHARE_DIVISOR: u32 = 2;

/// The time by which inline runs may be ahead of that share, so that a burst stays inline.
const INLINE_BURST: Duration = Duration::from_millis(5);

/// Limits the share of an event loop's time that its sessions spend on inline runs. Clones share state.
///
/// Source: the generic cell rate algorithm, ITU-T I.371.
#[derive(Debug, Clone, Default)]
pub struct InlineBudget {
    /// The time on the node's clock, in nanoseconds, at which the runs so far are within their share.
    paid_at: Arc<AtomicU64>,
}

impl InlineBudget {
    /// Returns whether a run may start at the time `now`. Otherwise it belongs in the brief lane.
    pub fn allows(&self, now: Duration) -> bool {
        self.paid_at() <= now + INLINE_BURST
    }

    /// Records a run that began at the time `started`. Only the event loop calls this.
    pub fn charge(&self, started: Duration, elapsed: Duration) {
        let paid_at = self.paid_at().max(started) + INLINE_SHARE_DIVISOR * elapsed;
        self.paid_at.store(paid_at.as_nanos() as u64, Ordering::Relaxed);
    }

    fn paid_at(&self) -> Duration {
        Duration::from_nanos(self.paid_at.load(Ordering::Relaxed))
    }
}

/// Maximum predicted number of matrix and vector entries that one solver step on the session's own
/// thread may touch between two clock checks: about 0.3 ms of work. A step of a live solve fits,
/// unless one iteration is longer.
const MAX_INLINE_ENTRIES: u64 = 1 << 17;

/// Maximum predicted entries for the requests of a quantum in the brief lane: about 0.5 ms.
const MAX_BRIEF_ENTRIES: u64 = 1 << 18;

/// Maximum entries of a system whose first updates are assumed to be cheap: a dozen iterations on it take
/// [`MAX_INLINE_FLOPS`]. Otherwise the first updates of a thousand small sessions, as after a restart, would
/// all wait behind the large ones.
const MAX_UNMEASURED_ENTRIES: u64 = 1 << 14;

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
    /// Whether the current quantum only serves requests with edits, so that its flops are recorded.
    is_measuring: bool,
    /// Exponential moving average of the flops needed to solve the system again after updates, or
    /// `None` before the first measurement.
    mean_flops: Option<u64>,
}

impl RunCostEstimator {
    /// Returns the lane for the next quantum: [`Lane::Inline`] or [`Lane::Brief`] if it only serves
    /// requests that are predicted to be cheap, and otherwise `lane`, the lane for its first step.
    ///
    /// This also determines whether the next call of [`record`](Self::record) has an effect.
    pub fn lane(&mut self, lane: Lane, workload: Workload) -> Lane {
        let Workload::Requests { entries, edits, probed } = workload else {
            self.is_measuring = false;
            return lane;
        };
        self.is_measuring = edits > 0;
        let requested = probed.saturating_add(edits.saturating_mul(ENTRIES_PER_EDIT));
        let is_cheap = edits == 0 || self.mean_flops.is_some_and(|mean| mean <= MAX_INLINE_FLOPS);
        let seems_cheap = self.mean_flops.is_none() && entries <= MAX_UNMEASURED_ENTRIES;
        if lane != Lane::Short || !(is_cheap || seems_cheap) || requested > MAX_BRIEF_ENTRIES {
            lane
        } else if is_cheap && requested + entries <= MAX_INLINE_ENTRIES {
            Lane::Inline
        } else {
            Lane::Brief
        }
    }

    /// Records the flops of a completed quantum, if it only served requests with edits. An
    /// unfinished run is counted as too expensive to run inline. One alone changes no cheap session's
    /// lane, because its thread may only have been preempted.
    pub fn record(&mut self, flops: u64, is_finished: bool) {
        let flops = if is_finished { flops } else { flops.max(2 * MAX_INLINE_FLOPS) };
        if self.is_measuring {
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
        for _ in 0..300 {
            _ = place_session(&mut opened, Some(1));
        }
        assert_eq!(opened, [100, 116, 100]);
    }

    #[test]
    fn uncontended_quantum_is_extended() {
        const MS: Duration = Duration::from_millis(1);
        let queue = QueueLength::default();
        let edits = QueueLength::default();
        let lane = Lane::Short;
        let budget =
            QuantumBudget { fair_share: MS, queue: queue.clone(), edits: edits.clone(), lane };
        let is_exhausted = |elapsed, must_report| budget.is_exhausted(elapsed, must_report);
        assert!(!is_exhausted(MS / 2, true));
        assert!(is_exhausted(MS, true));
        assert!(!is_exhausted(MS, false));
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
        let medium = Workload::Requests { entries: 60_000, edits: 1, probed: 0 };
        assert_eq!(
            [medium, small].map(|workload| estimator.lane(Lane::Short, workload)),
            [Lane::Short, Lane::Brief],
            "no run has been recorded yet"
        );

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

        estimator.record(4_000_000, true);
        assert_eq!(estimator.lane(Lane::Short, small), Lane::Short);
        for _ in 0..12 {
            estimator.record(40_000, true);
        }
        assert_eq!(estimator.lane(Lane::Short, small), Lane::Inline);

        estimator.record(50_000, false);
        assert_eq!(estimator.lane(Lane::Short, small), Lane::Inline, "one run did not finish");
        estimator.record(50_000, false);
        estimator.record(50_000, false);
        assert_eq!(estimator.lane(Lane::Short, small), Lane::Short, "three runs did not finish");
    }

    #[test]
    fn inline_runs_take_at_most_half_of_an_event_loop() {
        const RUN: Duration = Duration::from_micros(250);
        let count_inline = |interval: Duration| {
            let budget = InlineBudget::default();
            let times = (0..4_000).map(|index| index * interval);
            let allowed = times.filter(|now| budget.allows(*now));
            allowed.inspect(|now| budget.charge(*now, RUN)).count()
        };

        assert_eq!(count_inline(2 * RUN), 4_000);
        assert!((2_000..2_020).contains(&count_inline(RUN)));
    }

    #[test]
    fn small_steps_use_the_short_lane_and_large_steps_the_heavy_lane() {
        assert_eq!(lane_for_step(Work { nonzeros: 50_000, flops: 100_000 }), Lane::Short);
        assert_eq!(lane_for_step(Work { nonzeros: 40_000_000, flops: 0 }), Lane::Heavy);
    }
}
