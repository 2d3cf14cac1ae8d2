//! A set-up that is made apart from its solve. The solve stays where it is meanwhile: it can be looked at,
//! and handed over to whoever works changes in.
//!
//! Without a change, the result is the same to the bit as if the solve had made the set-up itself. When a change
//! comes, a live engine takes the solve over and waits for the set-up. Relaxation may begin meanwhile.

use crate::cold::ColdSolve;
use crate::method::setup::{MethodSetupError, MethodSetupResult, MethodSetupTask};
use crate::method::snapshot::Snapshot;
use crate::sparse::iterate::MethodStep;
use crate::types::outcome::{Step, Work};

/// Where the set-up is made that the method needs next.
#[derive(Debug, Default)]
pub(super) enum SetupMode {
    /// By the next step, unless it is detached.
    #[default]
    Detachable,
    InBackground,
    /// By the next steps, until the method is set up: one that was made apart was lost.
    Inline,
}

impl ColdSolve {
    /// Whether the next step is a set-up that can be made apart. Not where it is a pass over a vector, or
    /// does not fit into the memory beside a copy of the system.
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

    /// At the peak of a set-up that is made apart.
    fn background_setup_bytes(&self) -> u64 {
        let step_bytes = self.method.next_step_bytes(&self.problem());
        self.snapshot_bytes().saturating_add(self.method.memory_bytes()).saturating_add(step_bytes)
    }

    /// Bytes of a copy of the system.
    pub fn snapshot_bytes(&self) -> u64 {
        Snapshot::predicted_bytes(self.system.order(), self.system.nonzeros())
    }

    /// Gives the next set-up out, of a system that counts as this version; none where it
    /// [cannot be](Self::can_detach). O(nnz): a copy of the system.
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

    /// Whether a set-up is out, without which there is nothing to do.
    pub fn is_awaiting_setup(&self) -> bool {
        matches!(self.setup_mode, SetupMode::InBackground)
    }

    /// Takes home what was made apart, as a step of the method; none where that has given way meanwhile.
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

    /// What is out will not come home: this method is set up where the solve is.
    pub fn abandon_setup(&mut self) {
        self.setup_mode = SetupMode::Inline;
    }

    /// The method begins anew, or another does: what is out is not for it.
    pub(super) fn invalidate_setup(&mut self) {
        self.generation += 1;
        if !self.is_awaiting_setup() {
            self.setup_mode = SetupMode::Detachable;
        }
    }
}
