//! The current method and the remaining candidates. A cold solve hands this state over to the live
//! solve.

use std::collections::VecDeque;

use crate::method::hybrid::Candidate;
use crate::method::{Method, method_label};
use crate::types::options::{MethodName, Options, PreconditionerName};
use crate::types::outcome::StopReason;

/// The method and preconditioner chosen for a system, with the reasons.
#[derive(Debug, Clone, PartialEq)]
pub struct Selection {
    pub method: MethodName,
    pub preconditioner: PreconditionerName,
    /// Human-readable explanations of why the solution method and preconditioner were chosen, most
    /// important first.
    pub reasons: Vec<String>,
}

/// The solution method and preconditioner in use for a system, and the queue of alternatives to try
/// if they fail.
#[derive(Debug)]
pub(crate) struct MethodChoice {
    pub options: Options,
    pub candidate: Candidate,
    pub candidates: VecDeque<Candidate>,
    pub selection: Selection,
}

impl MethodChoice {
    pub fn new(candidate: Candidate, candidates: VecDeque<Candidate>, options: Options) -> Self {
        let selection = Selection {
            method: candidate.method,
            preconditioner: candidate.preconditioner,
            reasons: vec![candidate.reason.clone()],
        };
        Self { options, candidate, candidates, selection }
    }

    /// Creates a solver for the currently chosen method and preconditioner. Its preconditioner or
    /// factorization is not yet built.
    pub fn new_method(&self) -> Method {
        Method::new(&self.candidate, &self.options)
    }

    pub fn is_direct(&self) -> bool {
        self.candidate.method == MethodName::Direct
    }

    /// Makes `next` the method and preconditioner in use, and puts its reason first among those
    /// reported for the choice.
    pub fn switch_to(&mut self, next: Candidate) {
        self.selection.method = next.method;
        self.selection.preconditioner = next.preconditioner;
        self.selection.reasons.insert(0, next.reason.clone());
        self.candidate = next;
    }

    /// Dequeues the next fallback that differs in method or preconditioner from the one in use, or
    /// returns `None` if none is left.
    pub fn pop_next(&mut self) -> Option<Candidate> {
        let failed = (self.candidate.method, self.candidate.preconditioner);
        std::iter::from_fn(|| self.candidates.pop_front())
            .find(|next| (next.method, next.preconditioner) != failed)
    }

    /// Lowers the memory limit for solution methods created from now on to at most `max_bytes`.
    pub fn limit_memory(&mut self, max_bytes: u64) {
        self.options.max_memory_bytes = self.options.max_memory_bytes.min(max_bytes.max(1));
    }

    /// Adjusts the queue of fallback methods if the method in use failed because its preconditioner
    /// does not suit the matrix.
    ///
    /// If an incomplete factorization (ILU(0) or IC(0)) failed and was not explicitly requested,
    /// the same method is retried, and it and all other candidates that use that factorization
    /// switch to the Jacobi preconditioner. Otherwise, all candidates with the failed
    /// preconditioner are dropped.
    pub fn record_failure(&mut self, reason: &StopReason) {
        let Self { options, candidate: failed, candidates, .. } = self;
        let StopReason::Unsuitable { preconditioner: unsuitable, .. } = reason else { return };
        let ilu = PreconditionerName::Ilu;
        if *unsuitable != ilu || options.preconditioner == Some(ilu) {
            candidates.retain(|next| next.preconditioner != *unsuitable);
            return;
        }
        candidates.push_front(failed.clone());
        // `cg` uses IC(0), which needs positive pivots, so its failure implies nothing about
        // ILU(0).
        let is_incomplete_cholesky = |candidate: &Candidate| candidate.method == MethodName::Cg;
        let uses_same_factor = |next: &&mut Candidate| {
            next.preconditioner == ilu
                && is_incomplete_cholesky(next) == is_incomplete_cholesky(failed)
        };
        for candidate in candidates.iter_mut().filter(uses_same_factor) {
            candidate.preconditioner = PreconditionerName::Jacobi;
            let name = method_label(candidate.method, candidate.preconditioner);
            candidate.reason = format!("{name}: ILU(0) is unsuitable for this matrix");
        }
    }
}
