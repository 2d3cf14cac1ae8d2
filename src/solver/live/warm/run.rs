//! One run of an iterative method, from the current `x` to a better one, while updates keep
//! arriving.
//!
//! The method solves the `A` and `b` from the start of the run, so that updates do not destroy the
//! conjugacy of its search directions. The next run resolves them.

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

/// An iterative solve in progress, warm-started from the current `x`, for `A` and `b` as they were
/// when it began. Takes 24 bytes per row, plus the changes of `A` that its [`StartSnapshot`]
/// records.
#[derive(Debug)]
pub(crate) struct IterationRun {
    state: RunProgress,
    start: StartSnapshot,
    norm_at_start: f64,
    /// The residual norm that the iterative solve aimed for when it began, before any later
    /// updates.
    target: f64,
    has_changed: bool,
}

/// The changing state of an iterative solve: its own `x` and residual, its convergence monitor and
/// its iteration count.
#[derive(Debug)]
pub(crate) struct RunProgress {
    pub iterate: Iterate,
    monitor: ConvergenceMonitor,
    iterations: u64,
}

/// What a warm-started iterative solve achieved: the residual norm before and after, its
/// iterations, and whether its `x` was adopted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunOutcome {
    /// The measured `‖b − A x‖₂` after the run.
    pub norm: f64,
    /// The residual norm of the previous `x` for the current system.
    pub norm_before: f64,
    /// The factor by which the method's own residual fell, for the system at the start of the run.
    pub reduction: f64,
    pub iterations: u64,
    /// Whether an update changed `A` or `b` while the iterative solve was running.
    pub has_changed: bool,
    /// Whether the iterative solve's result replaced `x`, because it has a smaller residual or is
    /// refined to working precision.
    pub is_better: bool,
    /// Whether the run's `x` was refined to working precision for the current system.
    pub is_refined: bool,
    /// Set if the system changed during the run and the adopted `x` is certain to solve the version
    /// at its start.
    pub settlement: Option<Settlement>,
}

impl RunOutcome {
    /// Merges the outcomes of two consecutive iterative solves. If this one's `x` was not adopted,
    /// the `earlier` outcome still applies, with the new residual norm.
    pub fn combine(self, earlier: Option<Self>) -> Self {
        match earlier {
            Some(earlier) if !self.is_better => Self { norm: self.norm, ..earlier },
            Some(_) | None => self,
        }
    }
}

impl IterationRun {
    /// Starts an iterative solve from copies of the current `x` and its tracked residual. O(n).
    pub fn begin(
        system: &LiveSystem,
        goal: WarmGoal,
        method: MethodName,
        stall_window: u64,
    ) -> Self {
        let (x, r) = (system.copy_x(), system.copy_residual());
        let norm = crate::sparse::kernel::norm2(&r);
        // The tracked residual is exact up to the drift, which `LiveSystem` accounts for.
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

    /// Returns the residual norm at which the run ends: the smaller of the targets for its initial
    /// version and for the current one.
    pub fn target(&self, goal: WarmGoal) -> f64 {
        self.target.min(goal.target)
    }

    /// Returns `‖r‖₂` as the method tracks it.
    pub fn norm(&self) -> f64 {
        self.state.iterate.norm
    }

    /// Returns the iterations so far, and the natural logarithm of the residual reduction.
    pub fn progress(&self) -> (u64, f64) {
        (self.state.iterations, (self.norm_at_start / self.state.iterate.norm).ln())
    }

    /// Returns `A` and `b` as they were when this iterative solve began, and its mutable iteration
    /// state.
    pub fn parts(&mut self, system: &LiveSystem) -> (&StartSnapshot, &mut RunProgress) {
        self.start.sync_after_merge(system);
        (&self.start, &mut self.state)
    }

    /// Adopts the run's `x` if its residual for the current system is smaller than that of the
    /// current `x`. An `x` that `is_refined` for the current system is always adopted, because
    /// norms are noise at the rounding floor.
    ///
    /// Costs one matrix-vector product, or two if `x` is rejected, plus a pass over `A` if the
    /// system has changed and `x` solves the initial version.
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
    /// Counts an iteration, periodically measures the true residual, and monitors convergence.
    /// Returns the work of measuring.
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
