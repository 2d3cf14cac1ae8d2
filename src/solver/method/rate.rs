//! How fast a method that was tried for its speed converges, and when its speed is not worth waiting for.

use crate::sparse::iterate::Problem;
use crate::types::outcome::Work;

/// Iterations that tell nothing: what changes quickly from place to place vanishes in them, whatever is slow.
const WARMUP_ITERATIONS: u64 = 4;

/// Iterations over which the pace is taken.
const WINDOW: u64 = 6;

/// The pace of an iteration that may take a limited number of operations.
#[derive(Debug, Clone)]
pub(super) struct ConvergenceRate {
    max_flops: f64,
    /// Iteration and residual norm at the start of the present window, which may be yet to come.
    window_start: Option<(u64, f64)>,
}

impl ConvergenceRate {
    /// Infinite: whatever the pace, it will do.
    pub fn with_budget(max_flops: f64) -> Self {
        Self { max_flops, window_start: None }
    }

    /// Forgets what it has seen.
    pub fn restart(&mut self) {
        self.window_start = None;
    }

    /// Takes in the norm before an iteration, and says why it is not worth doing, if so.
    pub fn check_budget(
        &mut self,
        problem: &Problem,
        norm: f64,
        step_work: Work,
    ) -> Option<String> {
        let (start, start_norm) =
            self.window_start.get_or_insert((problem.iteration + WARMUP_ITERATIONS, norm));
        if problem.iteration <= *start {
            *start_norm = norm;
        }
        let (start_norm, window) = (*start_norm, problem.iteration.saturating_sub(*start));
        if !self.max_flops.is_finite() || window < WINDOW {
            return None;
        }
        self.window_start = Some((problem.iteration, norm));
        let log_rate = (norm / start_norm).ln() / window as f64;
        let iterations_left = match log_rate < 0.0 {
            true => ((problem.threshold / norm).ln() / log_rate).max(0.0),
            false => f64::INFINITY,
        };
        (iterations_left * step_work.flops as f64 > self.max_flops).then(|| {
            let factor = (norm / start_norm).max(0.0);
            format!("the residual fell to {factor:.2} of itself in {window} iterations, which is not worth their time")
        })
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::gallery;
    use crate::types::cancel::CancelToken;

    /// The iteration before which a fall by `factor` each is objected to, of at most 200.
    fn first_over_budget(factor: f64, max_flops: f64) -> Option<u64> {
        let system = gallery::poisson_2d(4, 1).unwrap();
        let mut rate = ConvergenceRate::with_budget(max_flops);
        (0..200).find(|&iteration| {
            let cancel = CancelToken::new();
            let problem = Problem::new(system.rows(), system.rhs(), &cancel);
            let problem = Problem { threshold: 1e-8, iteration, ..problem };
            let norm = factor.powi(iteration as i32);
            rate.check_budget(&problem, norm, Work { nonzeros: 1, flops: 1 }).is_some()
        })
    }

    #[test]
    fn only_rates_that_exceed_the_flop_budget_are_rejected() {
        assert_eq!(first_over_budget(0.5, 100.0), None);
        assert_eq!(first_over_budget(0.95, 100.0), Some(10));
        assert_eq!(first_over_budget(1.0, 100.0), Some(10));
        assert_eq!(first_over_budget(1.5, 100.0), Some(10));
        assert_eq!(first_over_budget(1.5, f64::INFINITY), None);
    }
}
