//! Convergence tracking for the published states of a session: the convergence rate, and the last
//! version for which convergence was signaled.

use crate::ids::SystemVersion;
use crate::residuals::Observation;

/// Follows one session's residual norms to compute its convergence rate, and to notify subscribers
/// at most once that a system version is solved.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ConvergenceTracker {
    last: Option<Observation>,
    /// The latest system version for which subscribers were sent a convergence signal.
    signaled: Option<SystemVersion>,
}

impl ConvergenceTracker {
    /// Records the next published state, and returns the mean factor by which the residual norm
    /// has changed per iteration since the previous one. That is `None` for the first state, if no
    /// iteration was run in between, or if the previous residual was zero.
    pub fn observe(&mut self, state: Observation) -> Option<f64> {
        let last = self.last.replace(state).filter(|last| last.residual_norm > 0.0)?;
        let iterations = state.iteration.checked_sub(last.iteration).filter(|&count| count > 0)?;
        let ratio = state.residual_norm / last.residual_norm;
        Some(ratio.powf(1.0 / iterations as f64).min(f64::MAX))
    }

    /// Returns whether to signal convergence of `version`, and marks it as signaled. Each version
    /// is signaled at most once, and never after a later version.
    pub fn should_signal(&mut self, version: SystemVersion) -> bool {
        let should_signal = self.signaled < Some(version);
        self.signaled = self.signaled.max(Some(version));
        should_signal
    }

    /// Returns the most recently observed residual norm.
    pub fn residual_norm(&self) -> Option<f64> {
        self.last.map(|last| last.residual_norm)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(iteration: u64, residual_norm: f64) -> Observation {
        Observation { iteration, residual_norm }
    }

    #[test]
    fn convergence_is_signaled_once_per_version_in_ascending_order() {
        let mut convergence = ConvergenceTracker::default();
        let versions = [0, 3, 3, 2, 5, 4].map(SystemVersion);
        let signals = versions.map(|version| convergence.should_signal(version));
        assert_eq!(signals, [true, true, false, false, true, false]);
    }

    #[test]
    fn rate_is_averaged_per_iteration_between_states() {
        let mut convergence = ConvergenceTracker::default();
        assert_eq!(convergence.observe(state(0, 16.0)), None);
        assert_eq!(convergence.observe(state(4, 1.0)), Some(0.5));
        assert_eq!(convergence.observe(state(4, 1.0)), None);
    }

    #[test]
    fn rate_does_not_overflow() {
        let mut convergence = ConvergenceTracker::default();
        convergence.observe(state(0, f64::MIN_POSITIVE));
        assert_eq!(convergence.observe(state(1, f64::MAX)), Some(f64::MAX));
    }

    #[test]
    fn rate_is_undefined_after_zero_residual() {
        let mut convergence = ConvergenceTracker::default();
        convergence.observe(state(0, 0.0));
        assert_eq!(convergence.observe(state(1, 0.0)), None);
    }
}
