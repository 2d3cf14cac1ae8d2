//! The types in which the driver reports its work.

use std::fmt;
use std::time::Duration;

use super::SetupJob;
use crate::types::error_bound::ErrorBound;
use crate::types::outcome::{MethodError, MethodSwitch, Preparation, Progress, StopReason, Work};
use crate::types::undetermined::Undetermined;

/// The intended use of a solver: a single solve, or a live system that receives updates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// A single solve. Values of extreme magnitude are scaled, and setups never run in the
    /// background.
    Once,
    /// A system that will be updated. The initial solve aims for extra accuracy, so that its error
    /// does not outweigh small updates such as time steps.
    Live,
    /// A live system that resumes from a stored `x`. Unlike `Live`, it is not rejected if `A` or
    /// `b` has an extreme magnitude, and the initial solve does not aim for extra accuracy.
    Restored,
}

/// How a live solver brings `x` up to date after an update. All strategies share `x` and the
/// residual, so switching between them is free.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
pub enum Strategy {
    /// Local relaxation: residual push, or Gauss-Seidel sweeps when many rows are affected.
    Relaxation,
    /// Update of a sparse factorization along paths of its elimination tree.
    FactorUpdate,
    /// The selected solver method with its preconditioner, warm-started from the current `x`.
    Iteration,
}

impl Strategy {
    /// Every strategy, in order of declaration.
    pub const ALL: [Self; 3] = [Self::Relaxation, Self::FactorUpdate, Self::Iteration];

    /// Returns the strategy's name as used in JSON: `relaxation`, `factor_update` or `iteration`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Relaxation => "relaxation",
            Self::FactorUpdate => "factor_update",
            Self::Iteration => "iteration",
        }
    }
}

impl fmt::Display for Strategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// A version of the system that `x` is known to solve.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Settlement {
    /// The [`Solver::version`](crate::Solver::version) that was solved.
    pub version: u64,
    /// `‖b − A x‖₂` for that version.
    pub residual_norm: f64,
    /// The residual norm that `x` had to reach to solve this version of the system:
    /// `tolerance · ‖b‖₂`, up to rounding.
    pub residual_threshold: f64,
    /// For how long the residual norm has been at most `residual_threshold`.
    pub consecutive_iterations: ConsecutiveIterations,
}

/// The number of consecutive iterations that have met the tolerance. Both counts are 1 for a
/// solution that was not found by an iterative method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsecutiveIterations {
    /// See [`Options::consecutive_iterations`](crate::Options::consecutive_iterations).
    pub required: u64,
    /// The count up to the last iteration, by the residual norm that the method tracks.
    pub observed: u64,
}

impl ConsecutiveIterations {
    pub(crate) const ONE: Self = Self { required: 1, observed: 1 };
}

/// The work that a live solver did to settle updates during some period.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct WorkStats {
    /// The strategy (relaxation, factor update or iteration) that most recently worked on settling
    /// updates, if any did.
    pub strategy: Option<Strategy>,
    /// The longest time until settled that the solver predicted during the period.
    pub predicted: Duration,
    /// The time that the solver spent settling updates since these statistics were last taken.
    pub elapsed: Duration,
    /// The matrix entries that strategies processed to settle updates since these statistics were
    /// last taken.
    pub touched_entries: u64,
}

/// How many updates were applied since the statistics were last taken, and how many entries of `A`
/// and `b` they edited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UpdateStats {
    /// Applied updates, each of which may edit many entries.
    pub updates: u64,
    /// Edited entries of `b`.
    pub costs: u64,
    /// Edited entries of `A`.
    pub entries: u64,
    /// Edited entries of `A` that were not stored before.
    pub new_entries: u64,
}

/// The predicted cost of the solver's next step, and whether it is a potentially long setup such as
/// a factorization.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NextStep {
    /// The predicted work of the step.
    pub work: Work,
    /// Whether the step is a setup, whose duration is bounded only by the size of the system.
    pub is_setup: bool,
    /// The additional memory that the step is predicted to need.
    pub bytes: u64,
}

/// What a solver has done. Each field accumulates until the caller resets it.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Activity {
    /// The number and size of the updates that were applied.
    pub updates: UpdateStats,
    /// The time and work spent on settling updates.
    pub work: WorkStats,
    /// Whether a live solver has finished running an iterative method and replaced `x` with the
    /// result.
    pub has_run_ended: bool,
    /// The largest gap between the incrementally tracked residual and the residual recomputed from
    /// `b − A x`, net of rounding errors. It is relative to the tracked norm in a cold solve, and to
    /// the residual threshold in a live solve.
    pub residual_gap: f64,
}

/// Bounds for a settled `x` from measuring only the rows that local changes have touched.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct TrackedBounds {
    /// An upper bound on `‖b − A x‖₂`.
    pub residual_norm: f64,
    /// A proven bound that guarantees at least three digits.
    pub error_bound: ErrorBound,
}

/// What one step of the loop did.
#[derive(Debug)]
pub(crate) enum Step {
    /// There is nothing to do until an update arrives or a background setup completes.
    Idle,
    Prepared(Preparation),
    Detached(Box<SetupJob>, Work),
    Iterated(Progress),
    /// Work that is neither a setup nor an iteration.
    Continued(Work),
    Switched(MethodSwitch, Work),
    /// The version that was being solved is settled, with this residual norm.
    Settled(f64, Work),
    Failed(Failure, Work),
}

impl Step {
    /// Replaces the work of a step that reports nothing else about it.
    pub(crate) fn with_work(mut self, total: Work) -> Self {
        if let Self::Continued(work) | Self::Switched(_, work) | Self::Settled(_, work) = &mut self
        {
            *work = total;
        }
        self
    }

    pub(crate) fn work(&self) -> Work {
        match self {
            Self::Idle => Work::default(),
            Self::Prepared(Preparation { work, .. })
            | Self::Iterated(Progress { work, .. })
            | Self::Detached(_, work)
            | Self::Continued(work)
            | Self::Switched(_, work)
            | Self::Settled(_, work)
            | Self::Failed(_, work) => *work,
        }
    }
}

/// Why a version cannot be solved.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Failure {
    Stopped(StopReason, Vec<Undetermined>),
    /// Updates have made the matrix unsuitable for the requested method.
    Rejected(MethodError),
}
