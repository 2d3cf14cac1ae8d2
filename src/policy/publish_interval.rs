//! Decides which iterations are announced. An announced state carries a residual that was measured
//! for it, and measuring costs about one product with the matrix.

use std::num::NonZeroU64;

use weir_solver::advanced::Work;

/// How often a session announces its state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum UpdateEvery {
    /// As often as measuring stays below a quarter of the work that it reports on.
    #[default]
    Auto,
    /// At every k-th iteration, whatever it costs.
    Every(NonZeroU64),
}

/// What has happened since the last announcement.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SincePublished {
    pub iterations: u64,
    pub work: Work,
}

impl SincePublished {
    /// Whether a run that ends on the solution of a version of its system is announced whatever the
    /// cadence: while changes go on there may be no other solved state. Runs that are shorter than
    /// their announcement share one.
    pub fn should_publish_run_end(self, publish_work: Work) -> bool {
        publish_work.nonzeros <= self.work.nonzeros
    }
}

const AUTO_WORK_RATIO: u64 = 4;

impl UpdateEvery {
    /// Whether to announce now, when measuring the present state would cost `publish_work`.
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
