//! Counts false convergences, where the tracked residual meets the threshold but the true residual
//! does not, and decides when they amount to stagnation.

/// A method is abandoned after its tracked residual has met the threshold this many times while the
/// true residual neither met it nor made progress.
const MAX_FALSE_CONVERGENCES: u32 = 3;

/// Percentage decrease of the true residual norm since the first false convergence (only the
/// tracked residual met the threshold) beyond which the count of false convergences restarts.
const PROGRESS_PERCENT: u32 = 50;

/// Counts how often a method's tracked residual met the convergence threshold while the true
/// residual did not, since the method last made progress.
#[derive(Debug, Clone, Default)]
pub(super) struct FalseConvergence {
    count: u32,
    /// The iteration and true residual norm at which the tracked residual first met the threshold
    /// although the true one did not, since the last progress.
    first: Option<(u64, f64)>,
}

/// Evidence that a method has stagnated after repeatedly appearing to converge: over how many
/// iterations the true residual norm failed to fall, and by what percentage it should have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stall {
    /// Number of iterations between the first and the last false convergence, in which the tracked
    /// residual met the threshold but the true one did not.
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
