//! A set-up that is made apart from its solve. The solve stays where it is meanwhile: it can be looked at,
//! and handed over to whoever works changes in.
//!
//! Without a change, the result is the same to the bit as if the solve had made the set-up itself. When a change
//! comes, a live engine takes the solve over and waits for the set-up. Relaxation may begin meanwhile.

use crate::cold::Engine;
use crate::method::apart::{MethodParts, MethodTask, Objection};
use crate::method::snapshot::Snapshot;
use crate::sparse::iterate::Advance;
use crate::types::outcome::{Step, Work};

/// Where the set-up is made that the method needs next.
#[derive(Debug, Default)]
pub(super) enum Apart {
    /// By the next step, unless it is detached.
    #[default]
    Here,
    Out,
    /// By the next steps, until the method is set up: one that was made apart was lost.
    OnTheSpot,
}

impl Engine {
    /// Whether the next step is a set-up that can be made apart. Not where it is a pass over a vector, or
    /// does not fit into the memory beside a copy of the system.
    pub fn can_detach(&self) -> bool {
        let is_next = self.outcome.is_none()
            && matches!(self.apart, Apart::Here)
            && !self.method.is_set_up()
            && self.iterate.norm > self.threshold()
            && self.iteration < self.choice.options.max_iterations;
        is_next
            && self.choice.candidate.has_long_set_up()
            && self.is_unscaled()
            && self.bytes_apart() <= self.choice.options.max_memory_bytes
    }

    /// At the peak of a set-up that is made apart.
    fn bytes_apart(&self) -> u64 {
        let step = self.method.next_step_bytes(&self.problem());
        self.snapshot_bytes().saturating_add(self.method.memory_bytes()).saturating_add(step)
    }

    /// Bytes of a copy of the system.
    pub fn snapshot_bytes(&self) -> u64 {
        Snapshot::bytes_of(self.system.order(), self.system.nonzeros())
    }

    /// Gives the next set-up out, of a system that counts as this version; none where it
    /// [cannot be](Self::can_detach). O(nnz): a copy of the system.
    pub(crate) fn detach(&mut self, version: u64) -> Option<MethodTask> {
        if !self.can_detach() {
            return None;
        }
        let waiting = self.fresh_method();
        let method = Box::new(std::mem::replace(&mut self.method, waiting));
        let matrix = self.system.matrix().clone();
        let snapshot = Box::new(Snapshot::new(matrix, self.system.rhs().to_vec(), version));
        self.apart = Apart::Out;
        let max_memory_bytes = self.choice.options.max_memory_bytes;
        Some(MethodTask { method, snapshot, max_memory_bytes, generation: self.generation })
    }

    /// Whether a set-up is out, without which there is nothing to do.
    pub fn waits_for_set_up(&self) -> bool {
        matches!(self.apart, Apart::Out)
    }

    /// Takes home what was made apart, as a step of the method; none where that has given way meanwhile.
    pub(crate) fn take_home(&mut self, parts: MethodParts) -> Option<Step> {
        self.apart = Apart::Here;
        if parts.generation != self.generation {
            return None;
        }
        self.method = *parts.method;
        self.method.restart();
        let advance = match parts.outcome {
            Ok(preparation) => Advance::Prepared(preparation),
            Err(Objection::Failed(reason)) => Advance::Failed(reason),
            Err(Objection::Unaffordable(why)) => Advance::Unaffordable(why),
        };
        Some(self.after_advance(advance, Work::default(), Work::default()))
    }

    /// What is out will not come home: this method is set up where the solve is.
    pub fn lose_set_up(&mut self) {
        self.apart = Apart::OnTheSpot;
    }

    /// The method begins anew, or another does: what is out is not for it.
    pub(super) fn forget_set_up(&mut self) {
        self.generation += 1;
        if !self.waits_for_set_up() {
            self.apart = Apart::Here;
        }
    }
}
