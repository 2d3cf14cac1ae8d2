//! Whether other methods solve a system on which the one that was asked for has failed. It is found out by
//! trying, so that nobody is sent from one failure to the next.

use crate::cold::Engine;
use crate::method::Method;
use crate::types::options::{MethodName, Options};
use crate::types::outcome::{Outcome, Step, StopReason};

/// Entries that all trials together may read or write: about a hundredth of a second, in which a worker serves
/// nobody else, and no more memory than 64 MB.
const TRIAL_ENTRIES_MAX: u64 = 8_000_000;

/// What is left to try after a solve that stopped short.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OtherMethods {
    /// Nothing: the end is not the method's fault, or none that weir has solves the system.
    #[default]
    None,
    /// The method that was asked for, without the preconditioner that was.
    Unpreconditioned(MethodName),
    /// `hybrid`, which comes to this method.
    Hybrid(MethodName),
    /// `hybrid`, but finding out whether it solves the system would take too long.
    Untried,
}

impl Engine {
    /// Looks for a way out, where the solve has stopped for a reason that is its method's. Reads or writes
    /// at most [`TRIAL_ENTRIES_MAX`] entries, and holds a second copy of the system meanwhile.
    pub fn try_other_methods(&self) -> OtherMethods {
        if !self.has_failed_by_method() {
            return OtherMethods::None;
        }
        let Options { method, preconditioner, .. } = self.choice.options;
        let mut entries_left = TRIAL_ENTRIES_MAX;
        let chosen = Options { preconditioner: None, ..self.choice.options.clone() };
        if preconditioner.is_some() {
            match self.trial(chosen.clone(), &mut entries_left) {
                Trial::Solved(_) => return OtherMethods::Unpreconditioned(method),
                Trial::TooLong if method != MethodName::Hybrid => return OtherMethods::Untried,
                Trial::Failed | Trial::TooLong => {}
            }
        }
        if method == MethodName::Hybrid {
            return OtherMethods::None;
        }
        let hybrid = Options { method: MethodName::Hybrid, ..chosen };
        match self.trial(hybrid, &mut entries_left) {
            Trial::Solved(method) => OtherMethods::Hybrid(method),
            Trial::Failed => OtherMethods::None,
            Trial::TooLong => OtherMethods::Untried,
        }
    }

    fn has_failed_by_method(&self) -> bool {
        match &self.outcome {
            None | Some(Outcome::Converged { .. }) => false,
            Some(Outcome::Stopped(reason)) => match reason {
                StopReason::Breakdown { .. }
                | StopReason::Indefinite { .. }
                | StopReason::Diverged { .. }
                | StopReason::Stagnated { .. }
                | StopReason::Unsuited { .. }
                | StopReason::OutOfMemoryBudget { .. } => true,
                // Who sets the limit lower wants just so many.
                StopReason::IterationLimit { max_iterations, .. } => {
                    *max_iterations >= Options::default().max_iterations
                }
                // A factorisation has given what there is.
                StopReason::PrecisionLimit { .. } => !matches!(self.method, Method::Direct(_)),
                StopReason::Singular { .. }
                | StopReason::Inconsistent { .. }
                | StopReason::Corrupted { .. } => false,
            },
        }
    }

    fn trial(&self, options: Options, entries_left: &mut u64) -> Trial {
        if self.system().nonzeros() as u64 > *entries_left {
            return Trial::TooLong;
        }
        let (system, analysis) = (self.system().clone(), self.analysis().clone());
        let Ok(mut engine) = Self::new(system, analysis, None, options) else {
            return Trial::Failed;
        };
        engine.heed(self.unwanted());
        loop {
            let next = engine.next_step_work().nonzeros.max(1);
            if next > *entries_left {
                return Trial::TooLong;
            }
            *entries_left -= next;
            match engine.step() {
                Step::Finished(Outcome::Converged { .. }) => {
                    return Trial::Solved(engine.selection().method);
                }
                Step::Finished(Outcome::Stopped(_)) => return Trial::Failed,
                Step::Prepared(_) | Step::Iterated(_) | Step::Switched(_) => {}
            }
        }
    }
}

enum Trial {
    Solved(MethodName),
    Failed,
    TooLong,
}
