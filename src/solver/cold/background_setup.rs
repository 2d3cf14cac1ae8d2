//! Background setup for a cold solve. While the setup runs, the solve can still be inspected, or
//! converted to a live solve.
//!
//! If no update arrives, the result is bitwise identical to that of an inline setup. If one
//! arrives, the live solve takes over and waits for the setup; local relaxation may start in the
//! meantime.

use crate::cold::ColdSolve;
use crate::method::setup::{MethodSetupError, MethodSetupResult, MethodSetupTask};
use crate::method::snapshot::Snapshot;
use crate::sparse::iterate::MethodStep;
use crate::types::outcome::{Step, Work};

/// Whether a method's preconditioner or factorization may be built in the background, is being
/// built there, or must be built inline.
#[derive(Debug, Default)]
pub(super) enum SetupMode {
    /// The setup runs in the solve's next step, unless it is first detached as a background task.
    #[default]
    Detachable,
    InBackground,
    /// The setup runs in the solve's own steps and cannot be detached, because a background setup
    /// was lost.
    Inline,
}

impl ColdSolve {
    /// Returns whether the next step is a setup that can run in the background. Returns `false` if
    /// the setup is only one vector pass, or does not fit in memory together with a copy of the
    /// system.
    pub fn can_detach(&self) -> bool {
        let is_setup_next = self.outcome.is_none()
            && matches!(self.setup_mode, SetupMode::Detachable)
            && !self.method.is_ready()
            && self.iterate.norm > self.threshold()
            && self.iteration < self.choice.options.max_iterations;
        is_setup_next
            && self.choice.candidate.has_long_setup()
            && self.is_unscaled()
            && self.background_setup_bytes() <= self.choice.options.max_memory_bytes
    }

    /// Returns the peak memory in bytes of building the preconditioner or factorization in the
    /// background, including the copy of `A` and `b` that this needs.
    fn background_setup_bytes(&self) -> u64 {
        let step_bytes = self.method.next_step_bytes(&self.problem());
        self.snapshot_bytes().saturating_add(self.method.memory_bytes()).saturating_add(step_bytes)
    }

    /// Returns the size in bytes of a snapshot of the system.
    pub fn snapshot_bytes(&self) -> u64 {
        Snapshot::predicted_bytes(self.system.order(), self.system.nonzeros())
    }

    /// Detaches the next setup step as a background task, with a snapshot labeled `version`.
    /// Returns `None` unless [`can_detach`](Self::can_detach) holds. Copies the system in O(nnz).
    pub(crate) fn detach(&mut self, version: u64) -> Option<MethodSetupTask> {
        if !self.can_detach() {
            return None;
        }
        let placeholder = self.fresh_method();
        let method = Box::new(std::mem::replace(&mut self.method, placeholder));
        let matrix = self.system.matrix().clone();
        let snapshot = Box::new(Snapshot::new(matrix, self.system.rhs().to_vec(), version));
        self.setup_mode = SetupMode::InBackground;
        let max_memory_bytes = self.choice.options.max_memory_bytes;
        Some(MethodSetupTask { method, snapshot, max_memory_bytes, generation: self.generation })
    }

    /// Returns whether the solve is waiting for a background task to build its preconditioner or
    /// factorization.
    pub fn is_awaiting_setup(&self) -> bool {
        matches!(self.setup_mode, SetupMode::InBackground)
    }

    /// Installs the result of a background setup and returns it as a step. Returns `None` if the
    /// result is stale because the method was replaced in the meantime.
    pub(crate) fn complete_setup(&mut self, result: MethodSetupResult) -> Option<Step> {
        self.setup_mode = SetupMode::Detachable;
        if result.generation != self.generation {
            return None;
        }
        self.method = *result.method;
        self.method.restart();
        let method_step = match result.outcome {
            Ok(preparation) => MethodStep::Prepared(preparation),
            Err(MethodSetupError::Failed(reason)) => MethodStep::Failed(reason),
            Err(MethodSetupError::TooExpensive(reason)) => MethodStep::TooExpensive(reason),
        };
        Some(self.after_method_step(method_step, Work::default(), Work::default()))
    }

    /// Stops waiting for a background task that will never deliver its preconditioner or
    /// factorization. The solve builds it inline instead.
    pub fn abandon_setup(&mut self) {
        self.setup_mode = SetupMode::Inline;
    }

    /// Marks any running background setup as stale. Called when the method is recreated or
    /// replaced.
    pub(super) fn invalidate_setup(&mut self) {
        self.generation += 1;
        if !self.is_awaiting_setup() {
            self.setup_mode = SetupMode::Detachable;
        }
    }
}
