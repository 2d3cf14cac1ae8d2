//! How fast a method converges, and when its preconditioner or factor has worn out under changes of
//! `A`. Never a matter of truth: residuals are measured; only of time.

use crate::live::warm::iteration_run::RunEnd;
use crate::method::hybrid::Candidate;
use crate::types::options::MethodName;
use crate::types::outcome::Work;

/// Weight of the latest run in what is expected of the next.
const LATEST: f64 = 0.3;

/// The speed of a method on a matrix under change.
#[derive(Debug, Clone)]
pub(crate) struct Wear {
    /// `−ln` of the factor by which an iteration shrinks the residual, as seen lately and as seen with
    /// a fresh set-up.
    fall: f64,
    fresh_fall: Option<f64>,
    /// No run has shown yet what the set-up is worth, and only a run can: a factor's worth is known.
    is_untried: bool,
    is_factor: bool,
    /// Entries of `A` changed since the set-up.
    changed: u64,
    /// Since the snapshot that a set-up in the background works on.
    changed_since_snapshot: u64,
    /// Work of iterations that a fresh set-up would have saved, and what a set-up takes.
    wasted: u64,
    set_up: Work,
    set_up_begun: Work,
    step: Work,
}

/// Iterations of a run before its pace is taken for what is to come; a factor shows its pace at once.
const PACE_MIN: u64 = 8;

impl Wear {
    /// After a solve that took so many iterations.
    pub fn after(candidate: &Candidate, iterations: u64, tolerance: f64) -> Self {
        let mut new = Self::unknown(candidate);
        if candidate.method != MethodName::Direct && iterations > 0 {
            new.fall = -tolerance.ln() / iterations as f64;
            // The set-up of the solve is fresh.
            new.fresh_fall = Some(new.fall);
        }
        new
    }

    /// Of a method that has not run yet.
    pub fn unknown(candidate: &Candidate) -> Self {
        let fall = match candidate.method {
            MethodName::Direct | MethodName::Hybrid => 25.0,
            MethodName::Jacobi | MethodName::GaussSeidel => 0.2,
            MethodName::Cg | MethodName::Bicgstab | MethodName::Gmres => 0.5,
        };
        Self {
            fall,
            fresh_fall: (candidate.method == MethodName::Direct).then_some(fall),
            is_untried: false,
            is_factor: candidate.method == MethodName::Direct,
            changed: 0,
            changed_since_snapshot: 0,
            wasted: 0,
            set_up: Work::default(),
            set_up_begun: Work::default(),
            step: Work::default(),
        }
    }

    pub fn entry_changed(&mut self) {
        self.changed += 1;
        self.changed_since_snapshot += 1;
    }

    /// A part of a set-up was made.
    pub fn set_up_took(&mut self, work: Work) {
        self.set_up_begun += work;
    }

    pub fn iterated(&mut self, step: Work) {
        self.step = step;
    }

    pub fn rebuilt(&mut self) {
        self.fall = self.fresh_fall.unwrap_or(self.fall);
        self.is_untried = !self.is_factor;
        self.changed = 0;
        self.wasted = 0;
    }

    /// A snapshot was taken for a set-up in the background.
    pub fn snapshot_taken(&mut self) {
        self.changed_since_snapshot = 0;
    }

    /// The set-up of the snapshot is in force now.
    pub fn rebuilt_in_background(&mut self) {
        self.rebuilt();
        self.changed = self.changed_since_snapshot;
    }

    /// A renewal came to nothing: another has to pay for itself from now on.
    pub fn put_off(&mut self) {
        self.wasted = 0;
    }

    pub fn arrived(&mut self, run_end: &RunEnd) {
        let begun = std::mem::take(&mut self.set_up_begun);
        self.set_up = if begun.nonzeros > 0 { begun } else { self.set_up };
        if run_end.iterations == 0 || !(run_end.fall > 1.0 && run_end.fall.is_finite()) {
            return;
        }
        let fall = run_end.fall.ln() / run_end.iterations as f64;
        self.fall += LATEST * (fall - self.fall);
        match self.fresh_fall {
            _ if self.changed == 0 => self.fresh_fall = Some(self.fall),
            // A warm run has few digits to gain, and begins slowly however fresh the set-up is: another one would bring
            // no more than this.
            Some(_) if std::mem::take(&mut self.is_untried) => self.fresh_fall = Some(fall),
            Some(fresh) => {
                let needed = (run_end.fall.ln() / fresh).ceil() as u64;
                let excess = run_end.iterations.saturating_sub(needed);
                self.wasted += excess * self.step.nonzeros;
            }
            None => self.fresh_fall = Some(self.fall),
        }
    }

    /// Iterations that shrink the residual by `ratio`, at least 1.
    pub fn iterations(&self, ratio: f64) -> u64 {
        iterations(ratio, self.fall)
    }

    /// The same with a fresh set-up.
    pub fn fresh_iterations(&self, ratio: f64) -> u64 {
        iterations(ratio, self.fresh_fall.unwrap_or(self.fall))
    }

    /// What the last iteration took; nothing where none was made.
    pub fn step(&self) -> Work {
        self.step
    }

    /// What a set-up took when it was last made.
    pub fn set_up(&self) -> Work {
        self.set_up
    }

    /// Whether `A` has changed since the set-up at all.
    pub fn is_worn(&self) -> bool {
        self.changed > 0
    }

    /// Entries that a run will have touched in vain when it ends at its present pace: after
    /// `iterations` its residual has fallen by `e^fall`, and is `ratio` times what it is to be.
    pub fn foreseen_waste(
        &self,
        candidate: &Candidate,
        iterations: u64,
        fall: f64,
        ratio: f64,
    ) -> u64 {
        let (true, Some(fresh)) = (self.is_worn(), self.fresh_fall) else { return 0 };
        let left = ratio.max(1.0).ln();
        let needed = ((fall + left) / fresh).ceil().max(1.0);
        let is_seen = match candidate.method {
            MethodName::Direct => iterations > 0,
            // Residuals may rise before they fall, also with a fresh set-up.
            _ => iterations >= PACE_MIN && iterations as f64 >= needed,
        };
        if !is_seen {
            return 0;
        }
        let pace = (fall / iterations as f64).max(1e-6);
        let excess = (iterations as f64 + left / pace - needed).clamp(0.0, 1e6);
        excess as u64 * self.step.nonzeros
    }

    /// Whether a fresh set-up, which would take `setup`, pays: when the iterations that it would have
    /// saved, and those that it would save on the present run (`foreseen`), cost as much as it does.
    pub fn is_out(&self, set_up: Work, foreseen: u64) -> bool {
        self.is_worn() && self.wasted + foreseen > set_up.nonzeros
    }
}

fn iterations(ratio: f64, fall: f64) -> u64 {
    let needed = ratio.max(1.0).ln() / fall;
    (needed.ceil() as u64).clamp(1, 1 << 20)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::direct::Shape;
    use crate::types::options::PreconditionerName;

    fn ended(iterations: u64, digits: i32) -> RunEnd {
        let fall = 10_f64.powi(digits);
        RunEnd {
            norm: 1.0,
            norm_before: fall,
            fall,
            iterations,
            has_changed: false,
            is_better: true,
            is_refined: false,
            settles: None,
        }
    }

    /// How many of 50 runs, each after a change and over so many iterations, ask for a set-up first.
    fn set_ups(method: MethodName, iterations: impl Fn(u64) -> u64) -> usize {
        let candidate = Candidate {
            method,
            preconditioner: PreconditionerName::Ilu,
            reason: String::new(),
            shape: Shape::General,
            flops_max: f64::INFINITY,
        };
        let work = |nonzeros| Work { nonzeros, flops: 0 };
        let mut wear = Wear::after(&candidate, 20, 1e-10);
        let mut age = 0;
        let runs = (0..50).filter(|_| {
            wear.entry_changed();
            wear.iterated(work(10));
            let is_due = wear.is_out(work(40), 0);
            if is_due {
                wear.rebuilt();
                wear.entry_changed();
                age = 0;
            }
            age += 1;
            wear.arrived(&ended(iterations(age), 4));
            is_due
        });
        runs.count()
    }

    #[test]
    fn a_set_up_that_brings_nothing_is_not_made_again() {
        assert_eq!(set_ups(MethodName::Cg, |_| 15), 1);
    }

    #[test]
    fn a_set_up_that_wears_out_is_made_again() {
        assert!(set_ups(MethodName::Cg, |age| 10 + age) > 5);
    }
}
