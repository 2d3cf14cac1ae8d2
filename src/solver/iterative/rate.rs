//! Estimates the convergence rate of an iterative method, to abandon it early if it would exceed
//! its flop budget.

use crate::sparse::iterate::Problem;
use crate::types::outcome::Work;

/// Number of initial iterations excluded from the rate estimate: they quickly remove high-frequency
/// error, whatever the asymptotic rate.
const WARMUP_ITERATIONS: u64 = 4;

/// Number of iterations over which the decrease of the residual norm is measured to estimate the
/// convergence rate.
const WINDOW: u64 = 6;

/// Measures how fast an iterative method's residual norm falls, to abandon the method early if
/// converging would exceed its flop budget.
#[derive(Debug, Clone)]
pub(super) struct ConvergenceRate {
    max_flops: f64,
    /// Iteration number and residual norm from which the convergence rate is currently measured.
    /// During the warm-up iterations, that iteration lies in the future.
    window_start: Option<(u64, f64)>,
}

impl ConvergenceRate {
    /// Creates a convergence rate estimator that rejects a method predicted to need more than
    /// `max_flops` to converge. An infinite `max_flops` accepts any rate.
    pub fn with_budget(max_flops: f64) -> Self {
        Self { max_flops, window_start: None }
    }

    /// Discards the convergence rate measurement in progress. The next one begins after a few
    /// warm-up iterations.
    pub fn restart(&mut self) {
        self.window_start = None;
    }

    /// Records the residual norm before an iteration. Fails with an explanation if the remaining
    /// iterations are predicted to exceed the budget.
    pub fn check_budget(
        &mut self,
        problem: &Problem,
        norm: f64,
        step_work: Work,
    ) -> Result<(), String> {
        let (start, start_norm) =
            self.window_start.get_or_insert((problem.iteration + WARMUP_ITERATIONS, norm));
        if problem.iteration <= *start {
            *start_norm = norm;
        }
        let (start_norm, window) = (*start_norm, problem.iteration.saturating_sub(*start));
        if !self.max_flops.is_finite() || window < WINDOW {
            return Ok(());
        }
        self.window_start = Some((problem.iteration, norm));
        let log_rate = (norm / start_norm).ln() / window as f64;
        let iterations_left = match log_rate < 0.0 {
            true => ((problem.threshold / norm).ln() / log_rate).max(0.0),
            false => f64::INFINITY,
        };
        if iterations_left * step_work.flops as f64 > self.max_flops {
            let factor = (norm / start_norm).max(0.0);
            return Err(format!(
                "convergence is too slow: the residual norm changed by a factor of {factor:.2} in \
                 {window} iterations"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::gallery;
    use crate::types::cancel::CancelToken;

    /// Returns the first of 200 iterations at which the budget check fails, if the norm is
    /// multiplied by `factor` in each.
    fn first_over_budget(factor: f64, max_flops: f64) -> Option<u64> {
        let system = gallery::poisson_2d(4, 1).unwrap();
        let mut rate = ConvergenceRate::with_budget(max_flops);
        (0..200).find(|&iteration| {
            let cancel = CancelToken::new();
            let problem = Problem::new(system.rows(), system.b(), &cancel);
            let problem = Problem { threshold: 1e-8, iteration, ..problem };
            let norm = factor.powi(iteration as i32);
            rate.check_budget(&problem, norm, Work { nonzeros: 1, flops: 1 }).is_err()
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
