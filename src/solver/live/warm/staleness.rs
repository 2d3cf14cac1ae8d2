//! Tracks how fast a method converges, and decides when updates of `A` have made its preconditioner
//! or factor stale enough to rebuild. Staleness affects only speed, never correctness, because
//! residuals are measured.

use crate::live::warm::run::RunOutcome;
use crate::method::hybrid::Candidate;
use crate::types::options::MethodName;
use crate::types::outcome::Work;

/// The weight of the latest run in the moving average of the convergence rate.
const SMOOTHING: f64 = 0.3;

/// Tracks a method's convergence rate and the work lost because its preconditioner or factor is for
/// an older `A`, to decide when a rebuild pays off.
#[derive(Debug, Clone)]
pub(crate) struct Staleness {
    /// The convergence rate, as `−ln` of the residual reduction factor per iteration: recently, and
    /// with a fresh setup.
    rate: f64,
    fresh_rate: Option<f64>,
    /// Whether no solve has yet measured the convergence rate with the rebuilt preconditioner.
    /// Never set for a factor, whose rate is known.
    is_untried: bool,
    is_factor: bool,
    /// Entries of `A` changed since the method's preconditioner or factor was built.
    changed: u64,
    /// Entries of `A` changed since the snapshot of the background setup.
    changed_since_snapshot: u64,
    /// The matrix entries touched by iterations that a fresh setup would have saved.
    wasted: u64,
    setup: Work,
    partial_setup: Work,
    step: Work,
}

/// The minimum number of iterations before the rate of a run is extrapolated. A factor needs only
/// one.
const MIN_RATE_ITERATIONS: u64 = 8;

impl Staleness {
    /// Estimates a method's convergence rate from a solve from scratch that reached `tolerance` in
    /// `iterations` iterations.
    pub fn after_solve(candidate: &Candidate, iterations: u64, tolerance: f64) -> Self {
        let mut staleness = Self::new(candidate);
        if candidate.method != MethodName::Direct && iterations > 0 {
            staleness.rate = -tolerance.ln() / iterations as f64;
            // The cold solve used a fresh setup.
            staleness.fresh_rate = Some(staleness.rate);
        }
        staleness
    }

    /// Starts tracking a method that has not run yet, with a default convergence rate for its kind.
    pub fn new(candidate: &Candidate) -> Self {
        let rate = match candidate.method {
            MethodName::Direct | MethodName::Hybrid => 25.0,
            MethodName::Jacobi | MethodName::GaussSeidel => 0.2,
            MethodName::Cg | MethodName::Bicgstab | MethodName::Gmres => 0.5,
        };
        Self {
            rate,
            fresh_rate: (candidate.method == MethodName::Direct).then_some(rate),
            is_untried: false,
            is_factor: candidate.method == MethodName::Direct,
            changed: 0,
            changed_since_snapshot: 0,
            wasted: 0,
            setup: Work::default(),
            partial_setup: Work::default(),
            step: Work::default(),
        }
    }

    pub fn entries_changed(&mut self, count: u64) {
        self.changed += count;
        self.changed_since_snapshot += count;
    }

    /// Makes a factor due for a rebuild, without first trying the stale one.
    pub fn expire_factor(&mut self) {
        if self.is_factor {
            self.wasted = u64::MAX / 2;
        }
    }

    /// Adds `work` to the cost of the preconditioner or factor that is being built in stages.
    pub fn record_setup(&mut self, work: Work) {
        self.partial_setup += work;
    }

    pub fn record_iteration(&mut self, step: Work) {
        self.step = step;
    }

    pub fn on_rebuild(&mut self) {
        self.rate = self.fresh_rate.unwrap_or(self.rate);
        self.is_untried = !self.is_factor;
        self.changed = 0;
        self.wasted = 0;
    }

    /// Restarts the count of changed entries when `A` is copied for a background rebuild of the
    /// preconditioner or factor.
    pub fn on_snapshot(&mut self) {
        self.changed_since_snapshot = 0;
    }

    /// Records that the background setup was installed. Its staleness counts from its snapshot.
    pub fn on_background_rebuild(&mut self) {
        self.on_rebuild();
        self.changed = self.changed_since_snapshot;
    }

    /// Records a failed rebuild. Resets the wasted work, which must exceed the cost of a rebuild
    /// again before the next attempt.
    pub fn postpone_rebuild(&mut self) {
        self.wasted = 0;
    }

    pub fn record_run(&mut self, outcome: &RunOutcome) {
        let partial = std::mem::take(&mut self.partial_setup);
        self.setup = if partial.nonzeros > 0 { partial } else { self.setup };
        if outcome.iterations == 0 || !(outcome.reduction > 1.0 && outcome.reduction.is_finite()) {
            return;
        }
        let rate = outcome.reduction.ln() / outcome.iterations as f64;
        self.rate += SMOOTHING * (rate - self.rate);
        match self.fresh_rate {
            _ if self.changed == 0 => self.fresh_rate = Some(self.rate),
            // A warm run needs few digits and starts slowly even with a fresh setup. Use its rate
            // as the baseline, because another rebuild would do no better.
            Some(_) if std::mem::take(&mut self.is_untried) => self.fresh_rate = Some(rate),
            Some(fresh_rate) => {
                let needed = (outcome.reduction.ln() / fresh_rate).ceil() as u64;
                let excess = outcome.iterations.saturating_sub(needed);
                self.wasted += excess * self.step.nonzeros;
            }
            None => self.fresh_rate = Some(self.rate),
        }
    }

    /// Predicts the iterations needed to reduce the residual by `ratio`. At least 1.
    pub fn iterations(&self, ratio: f64) -> u64 {
        iterations(ratio, self.rate)
    }

    /// Predicts the iterations needed to reduce the residual by `ratio` with a fresh setup. At
    /// least 1.
    pub fn fresh_iterations(&self, ratio: f64) -> u64 {
        iterations(ratio, self.fresh_rate.unwrap_or(self.rate))
    }

    /// Returns the work of the last iteration, or zero if there was none.
    pub fn step(&self) -> Work {
        self.step
    }

    /// Returns the total work that building the method's last preconditioner or factor took.
    pub fn setup(&self) -> Work {
        self.setup
    }

    /// Returns whether `A` has changed since the method's preconditioner or factor was built.
    pub fn is_stale(&self) -> bool {
        self.changed > 0
    }

    /// Predicts the matrix entries that the current run will waste compared with a fresh setup, if
    /// it keeps its rate. After `iterations` iterations, its residual has fallen by
    /// `exp(log_reduction)` and is `ratio` times the target.
    pub fn predicted_waste(
        &self,
        candidate: &Candidate,
        iterations: u64,
        log_reduction: f64,
        ratio: f64,
    ) -> u64 {
        let (true, Some(fresh_rate)) = (self.is_stale(), self.fresh_rate) else { return 0 };
        let remaining = ratio.max(1.0).ln();
        let needed = ((log_reduction + remaining) / fresh_rate).ceil().max(1.0);
        let is_rate_known = match candidate.method {
            MethodName::Direct => iterations > 0,
            // Residuals may rise before they fall, even with a fresh setup.
            _ => iterations >= MIN_RATE_ITERATIONS && iterations as f64 >= needed,
        };
        if !is_rate_known {
            return 0;
        }
        let current_rate = (log_reduction / iterations as f64).max(1e-6);
        let excess = (iterations as f64 + remaining / current_rate - needed).clamp(0.0, 1e6);
        excess as u64 * self.step.nonzeros
    }

    /// Returns whether a rebuild that costs `setup` pays off: the work wasted so far, plus the
    /// `predicted` waste of the current run, exceeds that cost.
    pub fn should_rebuild(&self, setup: Work, predicted: u64) -> bool {
        self.is_stale() && self.wasted + predicted > setup.nonzeros
    }
}

fn iterations(ratio: f64, rate: f64) -> u64 {
    let needed = ratio.max(1.0).ln() / rate;
    (needed.ceil() as u64).clamp(1, 1 << 20)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::direct::SymmetryClass;
    use crate::types::options::PreconditionerName;

    fn run_outcome(iterations: u64, digits: i32) -> RunOutcome {
        let reduction = 10_f64.powi(digits);
        RunOutcome {
            norm: 1.0,
            norm_before: reduction,
            reduction,
            iterations,
            has_changed: false,
            is_better: true,
            is_refined: false,
            settlement: None,
        }
    }

    /// Simulates 50 runs, each after an update, and counts the rebuilds. `iterations` maps the age
    /// of the setup to the length of a run.
    fn count_rebuilds(method: MethodName, iterations: impl Fn(u64) -> u64) -> usize {
        let candidate = Candidate {
            method,
            preconditioner: PreconditionerName::Ilu,
            reason: String::new(),
            symmetry_class: SymmetryClass::General,
            max_flops: f64::INFINITY,
        };
        let work = |nonzeros| Work { nonzeros, flops: 0 };
        let mut staleness = Staleness::after_solve(&candidate, 20, 1e-10);
        let mut age = 0;
        let runs = (0..50).filter(|_| {
            staleness.entries_changed(1);
            staleness.record_iteration(work(10));
            let is_due = staleness.should_rebuild(work(40), 0);
            if is_due {
                staleness.on_rebuild();
                staleness.entries_changed(1);
                age = 0;
            }
            age += 1;
            staleness.record_run(&run_outcome(iterations(age), 4));
            is_due
        });
        runs.count()
    }

    #[test]
    fn useless_rebuild_is_not_repeated() {
        assert_eq!(count_rebuilds(MethodName::Cg, |_| 15), 1);
    }

    #[test]
    fn stale_preconditioner_is_rebuilt() {
        assert!(count_rebuilds(MethodName::Cg, |age| 10 + age) > 5);
    }
}
