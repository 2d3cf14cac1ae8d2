//! Counts false convergences, where the tracked residual meets the threshold but the true residual
//! does not, and decides when they amount to stagnation.

/// Number of false convergences without progress after which a method is abandoned.
const MAX_FALSE_CONVERGENCES: u32 = 3;

/// The count restarts when the true residual norm has decreased by more than this percentage since
/// the first false convergence.
const PROGRESS_PERCENT: u32 = 50;

/// The false convergences of one method since it last made progress.
#[derive(Debug, Clone, Default)]
pub(super) struct FalseConvergence {
    count: u32,
    /// Iteration and true residual norm of the first false convergence.
    first: Option<(u64, f64)>,
}

/// The evidence for stagnation after too many false convergences.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stall {
    /// Iterations between the first and the last false convergence.
    pub window: u64,
    /// The percentage decrease that the true residual norm failed to achieve in `window`.
    pub expected_fall_percent: u32,
}

impl FalseConvergence {
    /// Records a false convergence at `iteration` with true residual norm `norm`. Returns a
    /// [`Stall`] once there are too many.
    pub fn record(&mut self, iteration: u64, norm: f64) -> Option<Stall> {
        let progress_ratio = 1.0 - f64::from(PROGRESS_PERCENT) / 100.0;
        let (first_iteration, first_norm) = *self.first.get_or_insert((iteration, norm));
        if norm < progress_ratio * first_norm {
            *self = Self { count: 1, first: Some((iteration, norm)) };
            return None;
        }
        self.count += 1;
        let window = iteration - first_iteration;
        let stalled = self.count >= MAX_FALSE_CONVERGENCES;
        stalled.then_some(Stall { window, expected_fall_percent: PROGRESS_PERCENT })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(norms: &[f64], expected: Option<Stall>) {
        let mut tracker = FalseConvergence::default();
        let found = (1..).zip(norms).find_map(|(k, norm)| tracker.record(10 * k, *norm));
        assert_eq!(found, expected, "{norms:?}");
    }

    #[test]
    fn three_false_convergences_without_progress_are_a_stall() {
        check(&[1.0, 0.9, 0.8], Some(Stall { window: 20, expected_fall_percent: 50 }));
    }

    #[test]
    fn progress_resets_the_count() {
        check(&[1.0, 0.9, 0.1, 0.1, 0.01, 0.01, 1e-3], None);
        let stall_after_progress = Some(Stall { window: 20, expected_fall_percent: 50 });
        check(&[1.0, 0.9, 0.1, 0.1, 0.1], stall_after_progress);
    }
}
