//! Claims of convergence that a measurement refuted. Owns when a method has made enough of them.

/// False claims in a row that end a method.
const MAX_FALSE_CONVERGENCES: u32 = 3;

/// A claim that leaves less than this many percent of the first one's residual is progress, and what
/// was claimed before is forgotten.
const PROGRESS_PERCENT: u32 = 50;

/// The false claims of one method since its last progress.
#[derive(Debug, Clone, Default)]
pub(super) struct FalseConvergence {
    count: u32,
    /// Iteration and measured residual norm of the first one.
    first: Option<(u64, f64)>,
}

/// What was observed over too many false claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stall {
    /// Iterations from the first claim to the last.
    pub window: u64,
    /// The measured residual fell by less than this many percent over them.
    pub expected_fall_percent: u32,
}

impl FalseConvergence {
    /// Takes in a claim that turned out to be `norm` at `iteration`; says so when it was one too many.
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
