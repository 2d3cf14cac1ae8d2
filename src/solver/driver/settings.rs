//! [`Settings`]: what the caller asks of a driver, for all versions.

use super::Mode;
use crate::accuracy::Goal;
use crate::direct::Pin;
use crate::sparse::csr::LinearSystem;
use crate::sparse::iterate::{Halt, Problem};
use crate::types::cancel::CancelToken;
use crate::types::options::{MethodName, Options};
use crate::types::outcome::StopReason;

/// The fraction of the tolerance to which a pinned copy is solved. The errors of all rows add up in
/// those of the pins, where they must not pass for an imbalance.
const PINNED_AIM: f64 = 1e-5;

#[derive(Debug, Clone)]
pub(super) struct Settings {
    pub options: Options,
    pub mode: Mode,
    pub role: Role,
    /// Whether updates are accepted.
    pub is_live: bool,
    /// Whether the entries of `A` and `b` are rounded sums, whose errors an estimated bound includes.
    pub is_assembled: bool,
    pub cancel: CancelToken,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Role {
    Main,
    /// Solves a pinned copy for another driver, which takes the further pins that it finds.
    Pinned {
        found: Vec<Pin>,
        /// Whether the copy is taken to be nonsingular.
        is_final: bool,
        solver: PinnedSolver,
    },
}

/// What may solve a pinned copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PinnedSolver {
    Any,
    /// A factorization has found the pins, and only another one can check them.
    Factor,
}

impl Settings {
    pub(crate) fn new(options: Options, mode: Mode, role: Role) -> Self {
        Self {
            options,
            mode,
            role,
            is_live: false,
            is_assembled: false,
            cancel: CancelToken::new(),
        }
    }

    /// Returns the settings of a driver that solves a copy of the system in this `role`.
    pub(crate) fn for_copy(&self, role: Role) -> Self {
        let copy = Self::new(self.options.clone(), self.mode, role);
        Self { is_assembled: self.is_assembled, cancel: self.cancel.clone(), ..copy }
    }

    /// Returns the goal of a version after the first, before its updates tighten it.
    pub(crate) fn goal(&self) -> Goal {
        let aim = if self.role == Role::Main { 1.0 } else { PINNED_AIM };
        Goal::new(self.options.tolerance, aim)
    }

    /// Returns the goal of the first version. In time stepping, its error carries into every later
    /// state, so a live system aims for more than the tolerance.
    pub(crate) fn first_goal(&self, order: usize) -> Goal {
        let Options { method, tolerance, update_tolerance, .. } = self.options;
        if self.role != Role::Main || self.mode != Mode::Live || update_tolerance == 0.0 {
            return self.goal();
        }
        // The residual of a stationary method has one sign, so it does not cancel in a conserved sum.
        if matches!(method, MethodName::Jacobi | MethodName::GaussSeidel) {
            Goal::new(tolerance, update_tolerance / (order as f64).sqrt())
        } else {
            Goal::new(tolerance, update_tolerance)
        }
    }

    /// Returns whether the requested method includes a factorization.
    pub(crate) fn allows_factor(&self) -> bool {
        matches!(self.options.method, MethodName::Hybrid | MethodName::Direct)
    }

    /// Returns whether the driver that this one works for needs a factor of the system.
    pub(crate) fn needs_factor(&self) -> bool {
        matches!(self.role, Role::Pinned { solver: PinnedSolver::Factor, .. })
    }

    /// Returns `system` as the input of a method, after so many `iterations`.
    pub(crate) fn problem<'a>(&'a self, system: &'a LinearSystem, iterations: u64) -> Problem<'a> {
        Problem {
            iteration: iterations,
            max_memory_bytes: self.options.max_memory_bytes,
            ..Problem::new(system.rows(), system.b(), &self.cancel)
        }
    }

    /// Returns the end of an engine at `max_iterations`. The failure of the version adds the norm.
    pub(crate) fn iteration_limit(&self) -> Halt {
        let max_iterations = self.options.max_iterations;
        Halt::Failed(StopReason::IterationLimit { max_iterations, residual_norm: 0.0 })
    }
}
