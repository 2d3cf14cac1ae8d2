//! One run of a method: from the state that is kept to a better one, while changes go on. The method
//! works on the `b` and the `A` of its start, so that changes on the way disturb no conjugacy; what
//! they leave is for the next run.

use crate::bounds::residual_gap::ResidualGap;
use crate::live::report::Settlement;
use crate::live::system::{EntryChange, LiveSystem};
use crate::live::warm::WarmGoal;
use crate::live::warm::start_snapshot::StartSnapshot;
use crate::method::Method;
use crate::method::monitor::ConvergenceMonitor;
use crate::method::stall::{IterationContext, StallDetector};
use crate::sparse::iterate::{Iterate, Problem};
use crate::types::options::MethodName;
use crate::types::outcome::{StopReason, Work};

/// A method on its way. 24 bytes a row, and what [`Departure`] keeps of changes of `A`.
#[derive(Debug)]
pub(crate) struct IterationRun {
    state: RunProgress,
    start: StartSnapshot,
    norm_at_start: f64,
    /// The residual norm that was aimed at when it began.
    target: f64,
    has_changed: bool,
}

/// What moves on a run.
#[derive(Debug)]
pub(crate) struct RunProgress {
    pub iterate: Iterate,
    monitor: ConvergenceMonitor,
    iterations: u64,
}

/// What a run came to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunOutcome {
    /// `‖b − A x‖₂` of what is kept now, measured.
    pub norm: f64,
    /// Of what was kept before, against the system as it is now.
    pub norm_before: f64,
    /// By how much the residual of the system of the start fell, as the method tracked it.
    pub reduction: f64,
    pub iterations: u64,
    /// Whether the system changed on the way.
    pub has_changed: bool,
    /// Whether the run's `x` was taken over.
    pub is_better: bool,
    /// Whether that `x` was refined to its last digits for the current system.
    pub is_refined: bool,
    /// That the `x` taken over solves the system of the start, where that is certain.
    pub settlement: Option<Settlement>,
}

impl RunOutcome {
    /// This end of a run after an earlier one of the same call: an `x` that is not taken over leaves the other.
    pub fn combine(self, earlier: Option<Self>) -> Self {
        match earlier {
            Some(earlier) if !self.is_better => Self { norm: self.norm, ..earlier },
            Some(_) | None => self,
        }
    }
}

impl IterationRun {
    /// From `(x, r)` as kept. O(n).
    pub fn begin(
        system: &LiveSystem,
        goal: WarmGoal,
        method: MethodName,
        stall_window: u64,
    ) -> Self {
        let (x, r) = (system.copy_x(), system.copy_residual());
        let norm = crate::sparse::kernel::norm2(&r);
        // Kept residuals are true up to the rounding that their keeper accounts for.
        let iterate = Iterate { x, r, norm, is_true_residual: true };
        let stall_detector = StallDetector::new(method, stall_window, 0, norm);
        let monitor = ConvergenceMonitor {
            peak_norm: norm,
            ..ConvergenceMonitor::new(Some(stall_detector), norm)
        };
        Self {
            state: RunProgress { iterate, monitor, iterations: 0 },
            start: StartSnapshot::new(system, goal.version, goal.threshold),
            norm_at_start: norm,
            target: goal.target,
            has_changed: false,
        }
    }

    pub fn mark_changed(&mut self) {
        self.has_changed = true;
    }

    pub fn has_changed(&self) -> bool {
        self.has_changed
    }

    pub fn entry_changed(&mut self, change: &EntryChange) {
        self.start.entry_changed(change);
    }

    /// The residual norm at which it ends: small enough for the version of its start, and for the
    /// present one where less has changed than that.
    pub fn target(&self, goal: WarmGoal) -> f64 {
        self.target.min(goal.target)
    }

    /// `‖r‖₂` as tracked.
    pub fn norm(&self) -> f64 {
        self.state.iterate.norm
    }

    /// Iterations so far, and `ln` of what the residual has fallen by.
    pub fn progress(&self) -> (u64, f64) {
        (self.state.iterations, (self.norm_at_start / self.state.iterate.norm).ln())
    }

    /// The system that it works on, and its way.
    pub fn parts(&mut self, system: &LiveSystem) -> (&StartSnapshot, &mut RunProgress) {
        self.start.sync_after_merge(system);
        (&self.start, &mut self.state)
    }

    /// Hands `x` over if its residual, measured against the system as it is now, is smaller than that
    /// of the `x` that is kept. One product, two if it is not; one pass over `A` more where the system
    /// has changed and `x` solves that of the start.
    ///
    /// An `x` that `is_refined` for the current system is always taken: at the rounding floor, norms are noise.
    pub fn finish(self, system: &mut LiveSystem, is_refined: bool) -> RunOutcome {
        let norm_before = system.residual_norm();
        let RunProgress { iterate, iterations, monitor } = self.state;
        let reduction = self.norm_at_start / iterate.norm;
        let mut outcome = RunOutcome {
            norm: norm_before,
            norm_before,
            reduction,
            iterations,
            has_changed: self.has_changed,
            is_better: false,
            is_refined: false,
            settlement: None,
        };
        let previous_x = system.copy_x();
        if system.replace_x(&iterate.x).is_err() {
            return outcome;
        }
        outcome.norm = system.residual_norm();
        if !self.has_changed {
            system.record_run_deviation(
                &iterate,
                ResidualGap { peak_norm: monitor.peak_norm, iterations },
            );
        }
        outcome.is_refined = is_refined && !self.has_changed;
        outcome.is_better = outcome.is_refined || outcome.norm < norm_before;
        if !outcome.is_better {
            system.write_x(&previous_x);
            outcome.norm = system.residual_norm();
        } else if self.has_changed {
            outcome.settlement = self.start.settlement(system);
        }
        outcome
    }

    pub fn memory_bytes(&self) -> u64 {
        let Iterate { x, r, .. } = &self.state.iterate;
        8 * (x.len() + r.len()) as u64 + self.start.memory_bytes()
    }
}

impl RunProgress {
    /// Counts an iteration, measures now and then and watches the fall; returns the work of measuring.
    ///
    /// # Errors
    /// The method diverges or stagnates.
    pub fn after_iteration(
        &mut self,
        problem: &Problem,
        method: &mut Method,
        iterations_left: u64,
    ) -> Result<Work, StopReason> {
        self.iterations += 1;
        let (iteration, threshold) = (self.iterations, problem.threshold);
        let context = IterationContext { iteration, iterations_left, threshold };
        let check = self.monitor.after_iteration(problem, method, &mut self.iterate, context);
        check.stop_reason.map_or(Ok(check.measurement_work.unwrap_or_default()), Err)
    }
}
