//! Decides which iterations are published. A published state carries its measured residual, which
//! costs about one matrix-vector product, or after a local change an upper bound on it.

use std::num::NonZeroU64;

use weir_solver::advanced::Work;

/// How often a session sends its current iterate and residual to subscribers: every k-th iteration,
/// or as often as is cheap.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum UpdateEvery {
    /// Publish progress to subscribers as often as possible while computing residuals costs at most
    /// a quarter of the solver's work.
    #[default]
    Auto,
    /// Publish progress to subscribers every k-th iteration, regardless of cost.
    Every(NonZeroU64),
}

/// The iterations and work done since the last published state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SincePublished {
    pub iterations: u64,
    pub work: Work,
}

impl SincePublished {
    /// Returns whether to publish a state that has just solved a version of the system, regardless
    /// of the publishing interval. True if the work since the last published state is at least
    /// `publish_work`, the cost of publishing.
    ///
    /// While updates keep arriving, this may be the only solved state. Cheaper runs share one
    /// published state.
    pub fn should_publish_run_end(self, publish_work: Work) -> bool {
        publish_work.nonzeros <= self.work.nonzeros
    }
}

const AUTO_WORK_RATIO: u64 = 4;

/// The matrix entries that each published state may spend on measurements, whatever its own work.
/// With many sessions, they are not in the cache, and take about 2% of the time of a small update.
const ENTRIES_PER_STATE: u64 = 512;

/// Amortizes the measurements of a live session's residual over its published states, so that their
/// cost per state does not depend on the size of the system.
#[derive(Debug, Clone, Copy, Default)]
pub struct MeasurementBudget {
    entries: u64,
}

impl MeasurementBudget {
    /// Credits one state and the solver work that led to it. Returns whether a measurement of this
    /// `cost` is now due.
    pub fn add_state(&mut self, since: SincePublished, cost: Work) -> bool {
        self.entries += ENTRIES_PER_STATE + since.work.nonzeros / AUTO_WORK_RATIO;
        self.entries >= cost.nonzeros
    }
}

/// An iteration of a live solve that reads fewer entries, about 50 ms, publishes only its result. An
/// intermediate state changes all of `x`, and sending that would delay the result.
const MIN_ENTRIES_PER_PREVIEW: u64 = 1 << 25;

impl UpdateEvery {
    /// Returns whether to publish the unfinished iteration of a live system with this many `entries`
    /// in `A` and `x`. That takes about three passes over them.
    pub fn is_preview_due(self, since: SincePublished, entries: u64) -> bool {
        let is_long = self != Self::Auto || since.work.nonzeros >= MIN_ENTRIES_PER_PREVIEW;
        is_long && self.is_due(since, Work { nonzeros: 3 * entries, flops: 0 })
    }

    /// Returns whether enough iterations or solver work have passed to send subscribers the current
    /// iterate. `publish_work` is the cost of computing the current residual.
    pub fn is_due(self, since: SincePublished, publish_work: Work) -> bool {
        match self {
            Self::Auto => publish_work.nonzeros * AUTO_WORK_RATIO <= since.work.nonzeros,
            Self::Every(iterations) => since.iterations >= iterations.get(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn since(iterations: u64, nonzeros: u64) -> SincePublished {
        SincePublished { iterations, work: Work { nonzeros, flops: 0 } }
    }

    #[test]
    fn free_residual_is_published_every_iteration() {
        assert!(UpdateEvery::Auto.is_due(since(1, 50), Work::default()));
    }

    #[test]
    fn expensive_residual_is_limited_to_a_quarter_of_the_work() {
        let product = Work { nonzeros: 100, flops: 200 };
        assert!(!UpdateEvery::Auto.is_due(since(3, 399), product));
        assert!(UpdateEvery::Auto.is_due(since(4, 400), product));
    }

    #[test]
    fn run_end_is_published_unless_it_costs_more_than_the_run() {
        let product = Work { nonzeros: 100, flops: 200 };
        assert!(!since(1, 99).should_publish_run_end(product));
        assert!(since(1, 100).should_publish_run_end(product));
    }

    #[test]
    fn fixed_interval_ignores_cost() {
        let every_second = UpdateEvery::Every(NonZeroU64::new(2).unwrap());
        let product = Work { nonzeros: u64::MAX / 8, flops: 0 };
        assert!(!every_second.is_due(since(1, 1), product));
        assert!(every_second.is_due(since(2, 1), product));
    }
}
