//! Applies corrections to a solve that has drifted or whose memory is corrupted, and verifies its
//! final state.
//!
//! The residual trend is used only for relaxation methods whose convergence is not guaranteed.
//! Krylov residual norms are not monotonic, so the solver monitors those itself on every iteration.

use weir_runtime::stopwatch::Stopwatch;
use weir_solver::advanced::{Correction, Outcome, SolverExt, StopReason, Work};

use super::{Report, Solve};
use crate::query::RowSample;

impl Solve {
    /// Applies a drift correction, such as a restart or a repair of corrupted rows, and publishes
    /// the resulting iterate. Returns the stop reason if the solve cannot be recovered.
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
        let iteration = self.solver.iterations();
        reports.push(Report::Corrected { correction, corrected, iteration });
        self.publish(None, stopwatch, reports);
        None
    }

    /// Verifies every row of a converged state, if verification is enabled. Returns `outcome`, or a
    /// stop with `StopReason::Corrupted` if rows of the system were corrupted during the solve.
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
        let is_corrupted = result.verdict.faults.corrupted > 0;
        reports.push(Report::Verified(result));
        if is_corrupted && let Err(reason) = self.solver.correct(Correction::Repair) {
            return Outcome::Stopped(reason);
        }
        outcome
    }
}
