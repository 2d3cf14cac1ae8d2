//! A solve that has gone astray, or whose memory was altered: what it is told to do about it, done where
//! it is.
//!
//! Only a relaxation that is not certain to converge is judged by its trend. The norms of Krylov methods wander, so
//! the solver watches those itself, iteration by iteration.

use weir_solver::advanced::{Correction, Outcome, SolverExt, StopReason, Work};

use super::{Report, Solve};
use crate::runtime::stopwatch::Stopwatch;
use crate::session::query::RowSample;

impl Solve {
    /// Does what it is told, and announces the state that this leaves. Why it has to end, where nothing
    /// helps.
    pub(super) fn correct(
        &mut self,
        correction: Correction,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> Option<StopReason> {
        // A cold solve that has finished in the meantime needs no correction.
        let corrected = self.solver.correct(correction).transpose()?;
        let nonzeros = 4 * self.solver.nonzeros() as u64;
        stopwatch.lap(Work { nonzeros, flops: 2 * nonzeros });
        let corrected = match corrected {
            Ok(corrected) => corrected,
            Err(reason) => return Some(reason),
        };
        let iteration = self.solver.iteration();
        reports.push(Report::Corrected { correction, corrected, iteration });
        self.publish(None, stopwatch, reports);
        None
    }

    /// What a solve has come to, once its state was looked at in full, where that is asked for: a system
    /// that was altered on the way has not been solved.
    pub(super) fn verify_outcome(
        &mut self,
        outcome: Outcome,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> Outcome {
        if !self.verifies_result || !matches!(outcome, Outcome::Converged { .. }) {
            return outcome;
        }
        let result = self.probe(&RowSample::All, stopwatch);
        let faults = result.verdict.faults;
        reports.push(Report::Verified(result));
        match faults.first_row {
            Some(first_row) if faults.corrupted > 0 => {
                self.solver.revoke(StopReason::Corrupted { rows: faults.corrupted, first_row })
            }
            _ => outcome,
        }
    }
}
