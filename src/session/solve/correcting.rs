//! A solve that has gone astray, or whose memory was altered: what it is told to do about it, done where
//! it is.
//!
//! Only a relaxation that is not certain to converge is judged by its trend. The norms of Krylov methods wander, so
//! the solver watches those itself, iteration by iteration.

use weir_solver::advanced::{Correction, Outcome, StopReason, Work};

use super::{Keeper, Report, Solve};
use crate::runtime::stopwatch::Stopwatch;
use crate::session::question::Sample;

impl Solve {
    /// Does what it is told, and announces the state that this leaves. Why it has to end, where nothing
    /// helps.
    pub(super) fn correct(
        &mut self,
        correction: Correction,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> Option<StopReason> {
        let nonzeros = 4 * self.size().1 as u64;
        let corrected = match self.solver.get_mut() {
            // It has come to its end meanwhile, and its state was looked at.
            Keeper::Solving(engine) if engine.outcome().is_some() => return None,
            Keeper::Solving(engine) => engine.correct(correction),
            Keeper::Live(live) => live.correct(correction),
        };
        stopwatch.lap(Work { nonzeros, flops: 2 * nonzeros });
        let corrected = match corrected {
            Ok(corrected) => corrected,
            Err(reason) => {
                if let Keeper::Solving(engine) = self.solver.get_mut() {
                    engine.revoke(reason.clone());
                }
                return Some(reason);
            }
        };
        if let Keeper::Live(live) = self.solver.get_mut() {
            self.next = live.plan_next();
        }
        let iteration = self.iteration();
        reports.push(Report::Corrected { correction, corrected, iteration });
        self.announce(None, stopwatch, reports);
        None
    }

    /// What a solve has come to, once its state was looked at in full, where that is asked for: a system
    /// that was altered on the way has not been solved.
    pub(super) fn checked_outcome(
        &mut self,
        outcome: Outcome,
        stopwatch: &mut Stopwatch,
        reports: &mut Vec<Report>,
    ) -> Outcome {
        if !self.is_checked || !matches!(outcome, Outcome::Converged { .. }) {
            return outcome;
        }
        let state = self.probe(&Sample::All, stopwatch);
        let faults = state.verdict.faults;
        reports.push(Report::Checked(state));
        match (self.solver.get_mut(), faults.first_row) {
            (Keeper::Solving(engine), Some(first_row)) if faults.altered > 0 => {
                engine.revoke(StopReason::Corrupted { rows: faults.altered, first_row })
            }
            _ => outcome,
        }
    }
}
