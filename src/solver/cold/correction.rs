//! A solve that has gone astray: how far the tracked residual was off, and what is done about it.

use crate::analysis::Definiteness;
use crate::bounds::residual_gap::ResidualGap;
use crate::cold::ColdSolve;
use crate::cold::false_convergence::FalseConvergence;
use crate::method::hybrid::{self, Candidate};
use crate::sparse::{kernel, residual};
use crate::types::correction::{
    AvailableCorrections, Correction, CorrectionReport, DAMPING_FACTOR,
};
use crate::types::memory_fault::{FaultTarget, MemoryFault};
use crate::types::options::{MethodName, Options, PreconditionerName};
use crate::types::outcome::{Outcome, StopReason};

impl ColdSolve {
    /// How far the residual norm that the method tracked was off when it was measured, beyond what rounding
    /// explains, in parts of what it was said to be: the most since the last call.
    pub fn take_gap(&mut self) -> f64 {
        std::mem::take(&mut self.residual_gap)
    }

    /// The residual was `tracked` for `iterations` and is measured now. One pass more where they differ by more than a
    /// method loses on its way.
    pub(super) fn record_residual_gap(&mut self, tracked: f64, iterations: u64) {
        // Rows that were set aside are measured as 0, and tracked as they are.
        if !self.row_limits.is_empty() {
            return;
        }
        let iterations = iterations + 1;
        let gap = ResidualGap {
            peak_norm: std::mem::replace(&mut self.monitor.peak_norm, self.iterate.norm),
            iterations,
        };
        let scale = tracked.max(self.threshold());
        let limit = || residual::rounding_limit(&self.problem(), &self.iterate.x);
        let excess = gap.excess((tracked, self.iterate.norm), scale, limit);
        self.residual_gap = self.residual_gap.max(excess / scale);
    }

    /// Whether a residual norm that grows means that the method goes astray: a relaxation of which it is
    /// not certain that it converges. The norms of Krylov methods may wander, and are watched for whether
    /// they arrive.
    pub fn growth_means_divergence(&self) -> bool {
        self.outcome.is_none()
            && self.is_relaxation()
            && !hybrid::is_convergence_guaranteed(
                &self.analysis,
                &self.choice.candidate,
                &self.choice.options,
            )
    }

    fn is_relaxation(&self) -> bool {
        matches!(self.choice.candidate.method, MethodName::Jacobi | MethodName::GaussSeidel)
    }

    /// Which corrections would change anything.
    pub fn available(&self) -> AvailableCorrections {
        let is_running = self.outcome.is_none();
        let has_full_diagonal = self.analysis.diagonal.first_zero.is_none();
        let is_iterative = !self.choice.is_direct();
        AvailableCorrections {
            can_damp: is_running
                && self.is_relaxation()
                && self.choice.options.method != MethodName::Hybrid,
            can_precondition: is_running
                && has_full_diagonal
                && is_iterative
                && self.choice.candidate.preconditioner != PreconditionerName::Ilu,
            can_switch_method: is_running
                && (!self.choice.candidates.is_empty()
                    || self.choice.options.method != MethodName::Hybrid),
        }
    }

    /// Brings the solve back, from the best `x` that is known. One product, set-ups left to the next
    /// steps. Does the next stronger thing where what is asked would change nothing.
    ///
    /// # Errors
    /// [`StopReason::Corrupted`] where rows are not what was accepted: there is one copy of them.
    pub fn correct(&mut self, correction: Correction) -> Result<CorrectionReport, StopReason> {
        if let Some(reason) = self.find_corruption() {
            return Err(reason);
        }
        let available = self.available();
        let tracked_norm = self.scaling.unscale_norm(self.iterate.norm);
        match correction {
            Correction::Damp if available.can_damp => self.choice.options.damping *= DAMPING_FACTOR,
            Correction::Damp | Correction::Precondition if available.can_precondition => {
                self.choice.switch_to(self.ilu_candidate());
            }
            Correction::SwitchMethod if available.can_switch_method => {
                self.enable_hybrid();
                if let Some(next) = self.choice.pop_next() {
                    self.choice.switch_to(next);
                }
            }
            Correction::Measure
            | Correction::Damp
            | Correction::Precondition
            | Correction::Restart
            | Correction::SwitchMethod
            | Correction::Repair => {}
        }
        self.restart_from_best(correction == Correction::Measure);
        Ok(CorrectionReport {
            method: self.choice.candidate.method,
            preconditioner: self.choice.candidate.preconditioner,
            damping: self.is_relaxation().then(|| hybrid::damping(&self.choice.options)),
            tracked_norm,
            residual_norm: self.scaling.unscale_norm(self.iterate.norm),
            repaired_rows: 0,
        })
    }

    /// The method in force with ILU; in the place of a relaxation, which takes none, the Krylov method for
    /// its matrix.
    fn ilu_candidate(&self) -> Candidate {
        let is_definite = match self.analysis.definiteness {
            Definiteness::Positive => true,
            Definiteness::Unknown => self.analysis.diagonal.smallest > 0.0,
            Definiteness::NotSymmetric
            | Definiteness::Negative
            | Definiteness::RefutedByDiagonal { .. }
            | Definiteness::RefutedByMinor { .. } => false,
        };
        let method = match self.choice.candidate.method {
            MethodName::Jacobi | MethodName::GaussSeidel if is_definite => MethodName::Cg,
            MethodName::Jacobi | MethodName::GaussSeidel => MethodName::Bicgstab,
            krylov => krylov,
        };
        let reason = "it went astray with less";
        let unlimited = f64::INFINITY;
        hybrid::candidate(&self.analysis, method, PreconditionerName::Ilu, reason, unlimited)
    }

    /// What stands behind the method in force; `hybrid`'s methods behind one that was asked for by name,
    /// which the solve then no longer keeps to.
    pub(super) fn enable_hybrid(&mut self) {
        if self.choice.options.method == MethodName::Hybrid {
            return;
        }
        let options = Options {
            method: MethodName::Hybrid,
            preconditioner: None,
            ..self.choice.options.clone()
        };
        if let Ok(candidates) = hybrid::candidates(&self.analysis, self.system.rows(), &options) {
            self.choice.candidates = candidates.into();
            self.choice.options = options;
        }
    }

    /// Starts the method from the best `x` that is known, or from zero where that is worth more, with what
    /// it has set up or without.
    fn restart_from_best(&mut self, keep_setup: bool) {
        self.view = None;
        self.outcome = None;
        self.row_limits.clear();
        self.attained_norm = 0.0;
        let (problem, method, iterate) = self.split_mut();
        method.sync_iterate(&problem, iterate);
        iterate.measure(&problem);
        self.restore_best();
        // Not so where it is no number.
        let beats_zero = self.iterate.norm <= self.scaled_rhs_norm();
        if !beats_zero {
            self.iterate.x.fill(0.0);
            let (problem, _, iterate) = self.split_mut();
            iterate.measure(&problem);
        }
        if keep_setup {
            self.method.restart();
        } else {
            self.invalidate_setup();
            self.method = self.fresh_method();
        }
        self.monitor.measured_at = self.iteration;
        self.monitor.measured_norm = self.iterate.norm;
        (self.residual_gap, self.monitor.peak_norm) = (0.0, self.iterate.norm);
        self.false_convergence = FalseConvergence::default();
        self.save_best();
        self.reset_stall_detector();
    }

    /// `‖b‖₂` in the engine's scale.
    fn scaled_rhs_norm(&self) -> f64 {
        kernel::norm2(self.problem().rhs)
    }

    /// Rows that are not what the solve was opened with. O(nnz).
    pub fn find_corruption(&self) -> Option<StopReason> {
        let (rows, rhs) = (self.system().rows(), self.system().rhs());
        let mut corrupted = (0..rhs.len()).filter(|&row| !self.is_row_intact(row, rows, rhs[row]));
        let first_row = corrupted.next()?;
        Some(StopReason::Corrupted { rows: 1 + corrupted.count(), first_row })
    }

    /// What was called solved is not: its system was altered.
    pub fn revoke(&mut self, reason: StopReason) -> Outcome {
        let outcome = Outcome::Stopped(reason);
        self.outcome = Some(outcome.clone());
        outcome
    }

    /// Lets a number in memory become another one.
    pub fn inject_fault(&mut self, fault: MemoryFault) {
        let row = fault.row % self.system.order();
        match fault.target {
            FaultTarget::Solution => self.iterate.x[row] += fault.delta,
            FaultTarget::Matrix | FaultTarget::Rhs => {
                self.system.inject_fault(fault.target, row, fault.delta)
            }
        }
    }
}
