//! Convergence tracking for the published states of a session: the convergence rate, the number of
//! consecutive states below the residual threshold, and the last version for which convergence was
//! signaled.

use crate::ids::SystemVersion;

/// The measured residual of a solver state.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Measurement {
    /// Number of iterations completed.
    pub iteration: u64,
    /// True residual norm `‖b − A x‖₂` for the current system.
    pub residual_norm: f64,
    /// In a live session, the latest system version that the state is known to solve.
    pub settled: Option<SystemVersion>,
}

impl Measurement {
    /// Creates a measurement with no settled version, as for a system that never changes.
    pub fn new(iteration: u64, residual_norm: f64) -> Self {
        Self { iteration, residual_norm, settled: None }
    }
}

/// Follows one session's residual norms to compute its convergence rate, and to notify subscribers
/// at most once that a system version is solved.
#[derive(Debug, Clone, PartialEq)]
pub struct ConvergenceTracker {
    residual_threshold: f64,
    last: Option<Measurement>,
    states_below_threshold: u64,
    /// The latest system version for which subscribers were sent a convergence signal.
    signaled: Option<SystemVersion>,
}

/// The convergence rate after a residual measurement, and how many measurements in a row have met
/// the threshold.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Observation {
    /// Mean factor by which the residual norm changed per iteration since the previous state.
    /// `None` for the first state, if no iteration was run in between, or if the previous residual
    /// was zero.
    pub rate: Option<f64>,
    /// Number of consecutive states, including this one, that are below the residual threshold or
    /// are known to solve a version of the system.
    pub states_below_threshold: u64,
}

impl ConvergenceTracker {
    pub fn new(residual_threshold: f64) -> Self {
        Self { residual_threshold, last: None, states_below_threshold: 0, signaled: None }
    }

    /// Replaces the residual threshold after `b` has changed.
    pub fn set_threshold(&mut self, residual_threshold: f64) {
        self.residual_threshold = residual_threshold;
    }

    /// Records the residual norm of the next published iterate. Returns the convergence rate and
    /// how many iterates in a row have met the threshold.
    pub fn observe(&mut self, state: Measurement) -> Observation {
        let Measurement { iteration, residual_norm, settled } = state;
        let rate = self.last.and_then(|last| {
            let iterations = iteration.checked_sub(last.iteration).filter(|&count| count > 0)?;
            (last.residual_norm > 0.0)
                .then(|| residual_norm / last.residual_norm)
                .map(|ratio| ratio.powf(1.0 / iterations as f64).min(f64::MAX))
        });
        let is_below = residual_norm <= self.residual_threshold || settled.is_some();
        self.states_below_threshold = if is_below { self.states_below_threshold + 1 } else { 0 };
        self.last = Some(state);
        Observation { rate, states_below_threshold: self.states_below_threshold }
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

    #[test]
    fn settled_state_counts_as_below_threshold_despite_large_residual() {
        let mut convergence = ConvergenceTracker::new(1e-3);
        let settled = Some(SystemVersion(7));
        convergence.observe(Measurement::new(1, 1e-4));
        let observed = convergence.observe(Measurement { settled, ..Measurement::new(2, 1.0) });
        assert_eq!(observed.states_below_threshold, 2);
        assert_eq!(convergence.observe(Measurement::new(3, 1.0)).states_below_threshold, 0);
    }

    #[test]
    fn convergence_is_signaled_once_per_version_in_ascending_order() {
        let mut convergence = ConvergenceTracker::new(1e-3);
        let versions = [0, 3, 3, 2, 5, 4].map(SystemVersion);
        let signals = versions.map(|version| convergence.should_signal(version));
        assert_eq!(signals, [true, true, false, false, true, false]);
    }

    #[test]
    fn rate_is_averaged_per_iteration_between_states() {
        let mut convergence = ConvergenceTracker::new(1e-3);
        assert_eq!(convergence.observe(Measurement::new(0, 16.0)).rate, None);
        assert_eq!(convergence.observe(Measurement::new(4, 1.0)).rate, Some(0.5));
        assert_eq!(convergence.observe(Measurement::new(4, 1.0)).rate, None);
    }

    #[test]
    fn only_consecutive_states_count_as_below_threshold() {
        let mut convergence = ConvergenceTracker::new(1e-3);
        let counts: Vec<u64> = [1e-4, 1e-3, 2e-3, 1e-5]
            .iter()
            .zip(0..)
            .map(|(&norm, iteration)| {
                convergence.observe(Measurement::new(iteration, norm)).states_below_threshold
            })
            .collect();
        assert_eq!(counts, [1, 2, 0, 1]);
    }

    #[test]
    fn rate_does_not_overflow() {
        let mut convergence = ConvergenceTracker::new(0.0);
        convergence.observe(Measurement::new(0, f64::MIN_POSITIVE));
        assert_eq!(convergence.observe(Measurement::new(1, f64::MAX)).rate, Some(f64::MAX));
    }

    #[test]
    fn rate_is_undefined_after_zero_residual() {
        let mut convergence = ConvergenceTracker::new(0.0);
        convergence.observe(Measurement::new(0, 0.0));
        let after = convergence.observe(Measurement::new(1, 0.0));
        assert_eq!(after, Observation { rate: None, states_below_threshold: 2 });
    }
}
