//! Which method is in force, and what stands ready behind it. A solve hands it over to the live system that it becomes.

use std::collections::VecDeque;

use crate::method::hybrid::Candidate;
use crate::method::{Method, method_label};
use crate::types::options::{MethodName, Options, PreconditionerName};
use crate::types::outcome::StopReason;

/// What was chosen for a system, and why.
#[derive(Debug, Clone, PartialEq)]
pub struct Selection {
    pub method: MethodName,
    pub preconditioner: PreconditionerName,
    /// Sentences for people, most important first.
    pub reasons: Vec<String>,
}

/// The candidate in force, and those that are tried next.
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

    /// The method in force, before its set-up.
    pub fn new_method(&self) -> Method {
        Method::new(&self.candidate, &self.options)
    }

    pub fn is_direct(&self) -> bool {
        self.candidate.method == MethodName::Direct
    }

    /// Puts a candidate in force, with its reason before those of earlier ones.
    pub fn switch_to(&mut self, next: Candidate) {
        self.selection.method = next.method;
        self.selection.preconditioner = next.preconditioner;
        self.selection.reasons.insert(0, next.reason.clone());
        self.candidate = next;
    }

    /// The next candidate that is not the one that failed.
    pub fn pop_next(&mut self) -> Option<Candidate> {
        let failed = (self.candidate.method, self.candidate.preconditioner);
        std::iter::from_fn(|| self.candidates.pop_front())
            .find(|next| (next.method, next.preconditioner) != failed)
    }

    /// Lowers the memory that factors may take to what there is.
    pub fn limit_memory(&mut self, max_bytes: u64) {
        self.options.max_memory_bytes = self.options.max_memory_bytes.min(max_bytes.max(1));
    }

    /// Learns from why the candidate in force failed for those that are left.
    ///
    /// If nobody asked for ILU(0), the same method goes on with the diagonal. Otherwise all candidates with the failed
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
        // For `cg` it is IC(0), which needs positive pivots and says nothing of ILU(0).
        let is_incomplete_cholesky = |candidate: &Candidate| candidate.method == MethodName::Cg;
        let uses_same_factor = |next: &&mut Candidate| {
            next.preconditioner == ilu
                && is_incomplete_cholesky(next) == is_incomplete_cholesky(failed)
        };
        for candidate in candidates.iter_mut().filter(uses_same_factor) {
            candidate.preconditioner = PreconditionerName::Jacobi;
            let name = method_label(candidate.method, candidate.preconditioner);
            candidate.reason = format!("{name}: ILU(0) does not suit the matrix");
        }
    }
}
