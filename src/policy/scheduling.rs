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
const SHORT_STEP_NONZEROS: u64 = 2_000_000;

/// The lane for a step of this predicted size.
pub fn lane(next_step: Work) -> Lane {
    if next_step.nonzeros <= SHORT_STEP_NONZEROS { Lane::Short } else { Lane::Heavy }
}

/// Waking another thread, and being woken by it, takes about as long as so many operations: 0.1 ms. Counted and not
/// timed, because where all cores are busy every run takes long, and more threads would make it longer.
/// While runs were timed, a node that had fallen behind did not catch up.
const INLINE_FLOPS: u64 = 100_000;

/// Runs that may wait for the one that is done, on one core. With 1,000 sessions that change ten times a second on
/// two cores, threads woken for what comes meanwhile took a fifth of all processor time.
const INLINE_WAITING_MAX: usize = 512;

/// The same on a node with so many workers: the more cores there are, the likelier is one that rests, and the less
/// it matters that one is taken from somebody else.
pub fn inline_waiting_max(workers: u16) -> usize {
    INLINE_WAITING_MAX / usize::from(workers.max(1)).pow(2)
}

/// What a run in the inline lane may take when it is not as brief as was foreseen,
pub const INLINE_QUANTUM: Duration = Duration::from_micros(200);

/// and the entries that one piece of it may be foreseen to touch, between two looks at the clock: about 130 µs of
/// work.
const INLINE_ENTRIES: u64 = 1 << 16;

/// To take up an edit takes as long as to touch so many entries.
const EDIT_ENTRIES: u64 = 1_000;

/// What a quantum is asked to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Demand {
    /// To work so many edits into a live system of so many entries that was settled, and nothing else.
    Changes {
        entries: u64,
        edits: u64,
    },
    Other,
}

/// What a live session takes to work changes into a system that was settled.
#[derive(Debug, Clone, Copy, Default)]
pub struct RunLength {
    is_out: bool,
    /// Operations of a run, the last ones counting most; none before the first.
    mean: Option<u64>,
}

impl RunLength {
    /// The lane for the next quantum, which is in `lane` by its first step.
    pub fn lane(&mut self, lane: Lane, demand: Demand) -> Lane {
        let Demand::Changes { entries, edits } = demand else {
            self.is_out = false;
            return lane;
        };
        self.is_out = true;
        let foreseen = entries.saturating_add(edits.saturating_mul(EDIT_ENTRIES));
        let is_inline =
            foreseen <= INLINE_ENTRIES && self.mean.is_some_and(|mean| mean <= INLINE_FLOPS);
        if lane == Lane::Short && is_inline { Lane::Inline } else { lane }
    }

    /// The quantum is home and took so many operations; more would have followed where the run is not over.
    pub fn learn(&mut self, flops: u64, is_over: bool) {
        let flops = if is_over { flops } else { flops.max(4 * INLINE_FLOPS) };
        if self.is_out {
            self.mean = Some(self.mean.map_or(flops, |mean| (3 * mean + flops) / 4));
        }
    }
}

/// A quantum that keeps nobody waiting goes on for this many times its fair length: coming home would only
/// cost the time of two messages and what is cached.
const ALONE_TIMES: u32 = 4;

/// How long a quantum may be.
#[derive(Debug, Clone)]
pub struct QuantumBudget {
    /// What everyone gets.
    pub fair: Duration,
    /// Work of others that waits in the quantum's lane.
    pub queue: QueueLength,
    /// Edits that wait for the session.
    pub edits: QueueLength,
    /// That of the worker.
    pub lane: Lane,
}

impl QuantumBudget {
    /// Whether this worker may begin with a set-up or a step of this predicted size.
    pub fn allows(&self, next: Work, is_set_up: bool) -> bool {
        self.lane != Lane::Inline || !is_set_up && next.nonzeros <= INLINE_ENTRIES
    }

    /// Whether a quantum that has taken `elapsed` is to end. `keeps_waiting` tells whether so many edits that
    /// wait are to wait on.
    pub fn is_spent(
        &self,
        elapsed: Duration,
        has_to_tell: bool,
        keeps_waiting: impl FnOnce(usize) -> bool,
    ) -> bool {
        if elapsed < self.fair {
            return false;
        }
        let edits = self.edits.count();
        let keeps_nobody_waiting =
            !has_to_tell && self.queue.count() == 0 && (edits == 0 || keeps_waiting(edits));
        !keeps_nobody_waiting || elapsed >= ALONE_TIMES * self.fair
    }
}

/// How much waits, read by who works meanwhile: told by who keeps it, or counted where it waits in a mailbox.
#[derive(Debug, Clone, Default)]
pub struct QueueLength(Arc<AtomicUsize>);

impl QueueLength {
    pub fn tell(&self, count: usize) {
        self.0.store(count, Ordering::Relaxed);
    }

    /// One more.
    pub fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// One less.
    pub fn take_off(&self) {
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
    fn a_quantum_goes_on_while_it_keeps_nobody_waiting() {
        const MS: Duration = Duration::from_millis(1);
        let (queue, edits) = (QueueLength::default(), QueueLength::default());
        let lane = Lane::Short;
        let budget = QuantumBudget { fair: MS, queue: queue.clone(), edits: edits.clone(), lane };
        let is_spent =
            |elapsed, has_to_tell| budget.is_spent(elapsed, has_to_tell, |edits| edits > 8);
        assert!(!is_spent(MS / 2, true));
        assert!(is_spent(MS, true) && !is_spent(MS, false));
        assert!(is_spent(4 * MS, false));
        queue.tell(1);
        assert!(!is_spent(MS / 2, false) && is_spent(MS, false), "another session waits");
        queue.tell(0);
        edits.tell(8);
        assert!(is_spent(MS, false), "they may join");
        edits.tell(9);
        assert!(!is_spent(MS, false), "they wait on anyway");
    }

    #[test]
    fn runs_are_brief_when_the_last_ones_were_and_nothing_long_can_come() {
        let small = Demand::Changes { entries: 5_000, edits: 1 };
        let mut runs = RunLength::default();
        assert_eq!(runs.lane(Lane::Short, small), Lane::Short, "nothing is known yet");
        runs.learn(40_000, true);
        assert_eq!(runs.lane(Lane::Heavy, small), Lane::Heavy);
        let large = Demand::Changes { entries: 5_000_000, edits: 1 };
        let many = Demand::Changes { entries: 5_000, edits: 60_000 };
        assert_eq!([large, many].map(|demand| runs.lane(Lane::Short, demand)), [Lane::Short; 2]);
        assert_eq!(runs.lane(Lane::Short, Demand::Other), Lane::Short);
        runs.learn(9_000_000, true);
        assert_eq!(runs.lane(Lane::Short, small), Lane::Inline, "that one had other things to do");
        runs.learn(1_000_000, true);
        assert_eq!(runs.lane(Lane::Short, small), Lane::Short);
        for _ in 0..12 {
            runs.learn(40_000, true);
        }
        assert_eq!(runs.lane(Lane::Short, small), Lane::Inline);
        runs.learn(50_000, false);
        assert_eq!(runs.lane(Lane::Short, small), Lane::Short, "it was cut off");
    }

    #[test]
    fn inline_runs_wait_where_workers_are_few() {
        assert_eq!([0, 1, 2, 4, 16, 32].map(inline_waiting_max), [512, 512, 128, 32, 2, 0]);
    }

    #[test]
    fn a_product_of_a_small_system_is_short_and_a_factorisation_is_heavy() {
        assert_eq!(lane(Work { nonzeros: 50_000, flops: 100_000 }), Lane::Short);
        assert_eq!(lane(Work { nonzeros: 40_000_000, flops: 0 }), Lane::Heavy);
    }
}
