//! Finds a method that solves a system on which the requested method failed. Alternatives are
//! actually run, so that a hint never recommends a method that also fails.

use super::{Driver, Mode};
use crate::types::options::{MethodName, Options};
use crate::types::outcome::StopReason;

/// Total number of matrix entries that may be read or written when other methods are tried after a
/// failed solve, to find one to recommend. This blocks a worker for about 10 ms and uses at most 64
/// MB.
const MAX_TRIAL_ENTRIES: u64 = 8_000_000;

/// The method to recommend after a failed solve.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum AlternativeMethod {
    /// No recommendation: the method did not cause the failure, or no other method solves the
    /// system.
    #[default]
    None,
    /// The requested method solves the system with its default preconditioner instead of the
    /// requested one.
    DefaultPreconditioner(MethodName),
    /// `hybrid` solves the system, using this method.
    Hybrid(MethodName),
    /// `hybrid` may solve the system, but a trial would take too long.
    Untried,
}

impl Driver {
    /// Searches for a method that solves the system, if the current method caused the solve to
    /// fail. Reads or writes at most [`MAX_TRIAL_ENTRIES`] entries, and temporarily copies the
    /// system.
    pub(crate) fn find_alternative_method(&self) -> AlternativeMethod {
        if !self.is_method_failure() {
            return AlternativeMethod::None;
        }

        let Options { method, preconditioner, .. } = *self.options();
        let mut entries_left = MAX_TRIAL_ENTRIES;
        let unpreconditioned = Options { preconditioner: None, ..self.options().clone() };
        if preconditioner.is_some() {
            match self.run_trial(unpreconditioned.clone(), &mut entries_left) {
                TrialOutcome::Solved(_) => return AlternativeMethod::DefaultPreconditioner(method),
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
        match self.stop_reason() {
            // A caller who lowers the limit wants only that many iterations.
            Some(StopReason::IterationLimit { max_iterations, .. }) => {
                *max_iterations >= Options::default().max_iterations
            }
            // No method is more accurate than a factorization.
            Some(StopReason::PrecisionLimit { .. }) => {
                self.selection().method != MethodName::Direct
            }
            Some(
                StopReason::Singular { .. }
                | StopReason::Inconsistent { .. }
                | StopReason::Corrupted { .. },
            )
            | None => false,
            Some(
                StopReason::Breakdown { .. }
                | StopReason::Indefinite { .. }
                | StopReason::Diverged { .. }
                | StopReason::Stagnated { .. }
                | StopReason::Unsuitable { .. }
                | StopReason::OutOfMemoryBudget { .. },
            ) => true,
        }
    }

    fn run_trial(&self, options: Options, entries_left: &mut u64) -> TrialOutcome {
        if self.nonzeros() as u64 > *entries_left {
            return TrialOutcome::OverBudget;
        }
        let Ok(mut trial) = Self::new(self.to_system(), None, None, options, Mode::Once) else {
            return TrialOutcome::Failed;
        };
        trial.set_cancel_token(self.cancel_token().clone());
        let has_ended = trial.run_within(entries_left, || true);
        if !has_ended {
            TrialOutcome::OverBudget
        } else if trial.is_settled() {
            TrialOutcome::Solved(trial.selection().method)
        } else {
            TrialOutcome::Failed
        }
    }
}

enum TrialOutcome {
    Solved(MethodName),
    Failed,
    OverBudget,
}
