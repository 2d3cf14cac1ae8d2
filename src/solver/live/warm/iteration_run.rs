//! One run of a method: from the state that is kept to a better one, while changes go on. The method
//! works on the `b` and the `A` of its start, so that changes on the way disturb no conjugacy; what
//! they leave is for the next run.

use crate::bounds::loss::Loss;
use crate::live::report::Settlement;
use crate::live::system::{EntryChange, LiveSystem};
use crate::live::warm::Aim;
use crate::live::warm::start_snapshot::StartSnapshot;
use crate::method::Method;
use crate::method::monitor::Monitor;
use crate::method::watch::{Outlook, Watch};
use crate::sparse::iterate::{Iterate, Problem};
use crate::types::options::MethodName;
use crate::types::outcome::{StopReason, Work};

/// A method on its way. 24 bytes a row, and what [`Departure`] keeps of changes of `A`.
#[derive(Debug)]
pub(crate) struct IterationRun {
    course: Course,
    start: StartSnapshot,
    norm_at_start: f64,
    /// The residual norm that was aimed at when it began.
    target: f64,
    has_changed: bool,
}

/// What moves on a run.
#[derive(Debug)]
pub(crate) struct Course {
    pub iterate: Iterate,
    monitor: Monitor,
    iterations: u64,
}

/// What a run came to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RunEnd {
    /// `‖b − A x‖₂` of what is kept now, measured.
    pub norm: f64,
    /// Of what was kept before, against the system as it is now.
    pub norm_before: f64,
    /// By how much the residual of the system of the start fell, as the method tracked it.
    pub fall: f64,
    pub iterations: u64,
    /// Whether the system changed on the way.
    pub has_changed: bool,
    /// Whether the run's `x` was taken over.
    pub is_better: bool,
    /// Whether that `x` was refined to its last digits for the current system.
    pub is_refined: bool,
    /// That the `x` taken over solves the system of the start, where that is certain.
    pub settles: Option<Settlement>,
}

impl RunEnd {
    /// This end of a run after an earlier one of the same call: an `x` that is not taken over leaves the other.
    pub fn after(self, earlier: Option<Self>) -> Self {
        match earlier {
            Some(earlier) if !self.is_better => Self { norm: self.norm, ..earlier },
            Some(_) | None => self,
        }
    }
}

impl IterationRun {
    /// From `(x, r)` as kept. O(n).
    pub fn begin(live: &LiveSystem, aim: Aim, method: MethodName, patience: u64) -> Self {
        let (x, r) = (live.copy_x(), live.copy_residual());
        let norm = crate::sparse::kernel::norm2(&r);
        // Kept residuals are true up to the rounding that their keeper accounts for.
        let iterate = Iterate { x, r, norm, is_true: true };
        let watch = Watch::new(method, patience, 0, norm);
        let monitor = Monitor { peak: norm, ..Monitor::new(Some(watch), norm) };
        Self {
            course: Course { iterate, monitor, iterations: 0 },
            start: StartSnapshot::of(live, aim.version, aim.threshold),
            norm_at_start: norm,
            target: aim.target,
            has_changed: false,
        }
    }

    pub fn note_change(&mut self) {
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
    pub fn target(&self, aim: Aim) -> f64 {
        self.target.min(aim.target)
    }

    /// `‖r‖₂` as tracked.
    pub fn norm(&self) -> f64 {
        self.course.iterate.norm
    }

    /// Iterations so far, and `ln` of what the residual has fallen by.
    pub fn progress(&self) -> (u64, f64) {
        (self.course.iterations, (self.norm_at_start / self.course.iterate.norm).ln())
    }

    /// The system that it works on, and its way.
    pub fn parts(&mut self, live: &LiveSystem) -> (&StartSnapshot, &mut Course) {
        self.start.follow(live);
        (&self.start, &mut self.course)
    }

    /// Hands `x` over if its residual, measured against the system as it is now, is smaller than that
    /// of the `x` that is kept. One product, two if it is not; one pass over `A` more where the system
    /// has changed and `x` solves that of the start.
    ///
    /// An `x` that `is_refined` for the current system is always taken: at the rounding floor, norms are noise.
    pub fn end_run(self, live: &mut LiveSystem, is_refined: bool) -> RunEnd {
        let norm_before = live.residual_norm();
        let Course { iterate, iterations, monitor } = self.course;
        let fall = self.norm_at_start / iterate.norm;
        let mut run_end = RunEnd {
            norm: norm_before,
            norm_before,
            fall,
            iterations,
            has_changed: self.has_changed,
            is_better: false,
            is_refined: false,
            settles: None,
        };
        let kept = live.copy_x();
        if live.replace_x(&iterate.x).is_err() {
            return run_end;
        }
        run_end.norm = live.residual_norm();
        if !self.has_changed {
            live.note_run_end(&iterate, Loss { peak: monitor.peak, iterations });
        }
        run_end.is_refined = is_refined && !self.has_changed;
        run_end.is_better = run_end.is_refined || run_end.norm < norm_before;
        if !run_end.is_better {
            live.write_x(&kept);
            run_end.norm = live.residual_norm();
        } else if self.has_changed {
            run_end.settles = self.start.settled_by(live);
        }
        run_end
    }

    pub fn memory_bytes(&self) -> u64 {
        let Iterate { x, r, .. } = &self.course.iterate;
        8 * (x.len() + r.len()) as u64 + self.start.memory_bytes()
    }
}

impl Course {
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
        let outlook = Outlook { iteration, iterations_left, threshold };
        let check = self.monitor.after_iteration(problem, method, &mut self.iterate, outlook);
        check.alarm.map_or(Ok(check.measurement.unwrap_or_default()), Err)
    }
}
