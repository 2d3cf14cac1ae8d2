//! What a solver reports to the caller that schedules it: its state and its counters.

use crate::live::report::Settlement;
use crate::live::solve::{UpdateStats, WorkStats};
use crate::phase::Mode;
use crate::types::correction::AvailableCorrections;
use crate::types::outcome::Work;

/// The properties of a solver that a caller needs to schedule and report its work.
#[derive(Debug, Clone, Copy)]
pub struct SolverState {
    pub mode: Mode,
    /// Whether the solver has left its cold solve and keeps `x` solved as updates arrive.
    pub is_live: bool,
    /// Whether a cold solve is about to hand a setup to the caller as a background job, or is
    /// waiting for the result of one.
    pub is_detaching: bool,
    /// The latest version of the system that `x` is known to solve. `None` before the solver is
    /// live.
    pub settlement: Option<Settlement>,
    /// `‖b‖₂`.
    pub rhs_norm: f64,
    /// The largest residual norm at which the system is considered solved.
    pub residual_threshold: f64,
    /// The predicted work of computing the residual norm and the error bound.
    pub publish_work: Work,
    /// The predicted work of a query for one entry of `x`.
    pub entry_query_work: Work,
    /// Whether a growing residual norm means that the current method diverges.
    pub growth_means_divergence: bool,
    /// The remedies for a stagnating or diverging solve that would have an effect now.
    pub corrections: AvailableCorrections,
}

/// What a solver has done. Each field accumulates until the caller resets it.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Activity {
    pub updates: UpdateStats,
    pub work: WorkStats,
    /// Whether a live solver has finished running an iterative method and replaced `x` with the
    /// result.
    pub has_run_ended: bool,
    /// The largest gap between the incrementally tracked residual and the residual recomputed from
    /// `b − A x`, net of rounding errors. It is relative to the tracked norm in a cold solve, and to
    /// the residual threshold in a live solve.
    pub residual_gap: f64,
}
