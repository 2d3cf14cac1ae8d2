//! How fast a method converges, and when its preconditioner or factor has worn out under changes of
//! `A`. Never a matter of truth: residuals are measured; only of time.

use crate::live::warm::run::RunOutcome;
use crate::method::hybrid::Candidate;
use crate::types::options::MethodName;
use crate::types::outcome::Work;

/// Weight of the latest run in what is expected of the next.
const SMOOTHING: f64 = 0.3;

/// The speed of a method on a matrix under change.
#[derive(Debug, Clone)]
pub(crate) struct Staleness {
    /// `−ln` of the factor by which an iteration shrinks the residual, as seen lately and as seen with
    /// a fresh set-up.
    rate: f64,
    fresh_rate: Option<f64>,
    /// No run has shown yet what the set-up is worth, and only a run can: a factor's worth is known.
    is_untried: bool,
    is_factor: bool,
    /// Entries of `A` changed since the set-up.
    changed: u64,
    /// Since the snapshot that a set-up in the background works on.
    changed_since_snapshot: u64,
    /// Work of iterations that a fresh set-up would have saved, and what a set-up takes.
    wasted: u64,
    setup: Work,
    partial_setup: Work,
    step: Work,
}

/// Iterations of a run before its pace is taken for what is to come; a factor shows its pace at once.
const MIN_RATE_ITERATIONS: u64 = 8;

impl Staleness {
    /// After a solve that took so many iterations.
    pub fn after_solve(candidate: &Candidate, iterations: u64, tolerance: f64) -> Self {
        let mut staleness = Self::new(candidate);
        if candidate.method != MethodName::Direct && iterations > 0 {
            staleness.rate = -tolerance.ln() / iterations as f64;
            // The set-up of the solve is fresh.
            staleness.fresh_rate = Some(staleness.rate);
        }
        staleness
    }

    /// Of a method that has not run yet.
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

    pub fn entry_changed(&mut self) {
        self.changed += 1;
        self.changed_since_snapshot += 1;
    }

    /// A part of a set-up was made.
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

    /// A snapshot was taken for a set-up in the background.
    pub fn on_snapshot(&mut self) {
        self.changed_since_snapshot = 0;
    }

    /// The set-up of the snapshot is in force now.
    pub fn on_background_rebuild(&mut self) {
        self.on_rebuild();
        self.changed = self.changed_since_snapshot;
    }

    /// A renewal came to nothing: another has to pay for itself from now on.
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
            // A warm run has few digits to gain, and begins slowly however fresh the set-up is: another one would bring
            // no more than this.
            Some(_) if std::mem::take(&mut self.is_untried) => self.fresh_rate = Some(rate),
            Some(fresh_rate) => {
                let needed = (outcome.reduction.ln() / fresh_rate).ceil() as u64;
                let excess = outcome.iterations.saturating_sub(needed);
                self.wasted += excess * self.step.nonzeros;
            }
            None => self.fresh_rate = Some(self.rate),
        }
    }

    /// Iterations that shrink the residual by `ratio`, at least 1.
    pub fn iterations(&self, ratio: f64) -> u64 {
        iterations(ratio, self.rate)
    }

    /// The same with a fresh set-up.
    pub fn fresh_iterations(&self, ratio: f64) -> u64 {
        iterations(ratio, self.fresh_rate.unwrap_or(self.rate))
    }

    /// What the last iteration took; nothing where none was made.
    pub fn step(&self) -> Work {
        self.step
    }

    /// What a set-up took when it was last made.
    pub fn setup(&self) -> Work {
        self.setup
    }

    /// Whether `A` has changed since the set-up at all.
    pub fn is_stale(&self) -> bool {
        self.changed > 0
    }

    /// Entries that a run will have touched in vain when it ends at its present pace: after
    /// `iterations` its residual has fallen by `e^fall`, and is `ratio` times what it is to be.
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
            // Residuals may rise before they fall, also with a fresh set-up.
            _ => iterations >= MIN_RATE_ITERATIONS && iterations as f64 >= needed,
        };
        if !is_rate_known {
            return 0;
        }
        let current_rate = (log_reduction / iterations as f64).max(1e-6);
        let excess = (iterations as f64 + remaining / current_rate - needed).clamp(0.0, 1e6);
        excess as u64 * self.step.nonzeros
    }

    /// Whether a fresh set-up, which would take `setup`, pays: when the iterations that it would have
    /// saved, and those that it would save on the present run (`foreseen`), cost as much as it does.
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

    /// How many of 50 runs, each after a change and over so many iterations, ask for a set-up first.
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
            staleness.entry_changed();
            staleness.record_iteration(work(10));
            let is_due = staleness.should_rebuild(work(40), 0);
            if is_due {
                staleness.on_rebuild();
                staleness.entry_changed();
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
