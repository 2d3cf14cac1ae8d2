//! Whether other methods solve a system on which the one that was asked for has failed. It is found out by
//! trying, so that nobody is sent from one failure to the next.

use crate::cold::ColdSolve;
use crate::method::Method;
use crate::types::options::{MethodName, Options};
use crate::types::outcome::{Outcome, Step, StopReason};

/// Entries that all trials together may read or write: about a hundredth of a second, in which a worker serves
/// nobody else, and no more memory than 64 MB.
const MAX_TRIAL_ENTRIES: u64 = 8_000_000;

/// What is left to try after a solve that stopped short.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AlternativeMethod {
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

impl ColdSolve {
    /// Looks for a way out, where the solve has stopped for a reason that is its method's. Reads or writes
    /// at most [`MAX_TRIAL_ENTRIES`] entries, and holds a second copy of the system meanwhile.
    pub fn find_alternative_method(&self) -> AlternativeMethod {
        if !self.is_method_failure() {
            return AlternativeMethod::None;
        }
        let Options { method, preconditioner, .. } = self.choice.options;
        let mut entries_left = MAX_TRIAL_ENTRIES;
        let unpreconditioned = Options { preconditioner: None, ..self.choice.options.clone() };
        if preconditioner.is_some() {
            match self.run_trial(unpreconditioned.clone(), &mut entries_left) {
                TrialOutcome::Solved(_) => return AlternativeMethod::Unpreconditioned(method),
                TrialOutcome::OverBudget if method != MethodName::Hybrid => {
                    return AlternativeMethod::Untried;
                }
                TrialOutcome::Failed | TrialOutcome::OverBudget => {}
            }
        }
        if method == MethodName::Hybrid {
            return AlternativeMethod::None;
        }
        let hybrid = Options { method: MethodName::Hybrid, ..unpreconditioned };
        match self.run_trial(hybrid, &mut entries_left) {
            TrialOutcome::Solved(method) => AlternativeMethod::Hybrid(method),
            TrialOutcome::Failed => AlternativeMethod::None,
            TrialOutcome::OverBudget => AlternativeMethod::Untried,
        }
    }

    fn is_method_failure(&self) -> bool {
        match &self.outcome {
            None | Some(Outcome::Converged { .. }) => false,
            Some(Outcome::Stopped(reason)) => match reason {
                StopReason::Breakdown { .. }
                | StopReason::Indefinite { .. }
                | StopReason::Diverged { .. }
                | StopReason::Stagnated { .. }
                | StopReason::Unsuitable { .. }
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

    fn run_trial(&self, options: Options, entries_left: &mut u64) -> TrialOutcome {
        if self.system().nonzeros() as u64 > *entries_left {
            return TrialOutcome::OverBudget;
        }
        let (system, analysis) = (self.system().clone(), self.analysis().clone());
        let Ok(mut solve) = Self::new(system, analysis, None, options) else {
            return TrialOutcome::Failed;
        };
        solve.set_cancel_token(self.cancel_token());
        loop {
            let next = solve.next_step_work().nonzeros.max(1);
            if next > *entries_left {
                return TrialOutcome::OverBudget;
            }
            *entries_left -= next;
            match solve.step() {
                Step::Finished(Outcome::Converged { .. }) => {
                    return TrialOutcome::Solved(solve.selection().method);
                }
                Step::Finished(Outcome::Stopped(_)) => return TrialOutcome::Failed,
                Step::Prepared(_) | Step::Iterated(_) | Step::Switched(_) => {}
            }
        }
    }
}

enum TrialOutcome {
    Solved(MethodName),
    Failed,
    OverBudget,
}
