//! Drift correction for a cold solve: measures the gap between the tracked and true residuals,
//! applies corrections and detects memory corruption.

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
    /// Returns and resets the largest gap between the tracked and true residual norms since the
    /// last call. The gap is relative to the tracked norm and excludes what rounding explains.
    pub fn take_gap(&mut self) -> f64 {
        std::mem::take(&mut self.residual_gap)
    }

    /// Records the gap between the true residual norm and the norm `tracked` over the last
    /// `iterations` iterations. Costs one extra pass over `A` if the gap exceeds the normal drift
    /// of the recurrence.
    pub(super) fn record_residual_gap(&mut self, tracked: f64, iterations: u64) {
        // The norms are not comparable: masked rows are 0 in the true residual but not in the
        // tracked one.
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

    /// Returns whether a growing residual norm indicates divergence. That holds for Jacobi and
    /// Gauss-Seidel without a convergence guarantee. The norms of Krylov methods may oscillate, and
    /// are left to the stall detector.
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

    /// Returns which remedies for a drifting solve would change anything now: more damping, ILU
    /// preconditioning, or a switch of method.
    pub fn available_corrections(&self) -> AvailableCorrections {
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

    /// Applies `correction` and restarts from the best known `x`. If `Damp` would have no effect,
    /// `Precondition` is tried instead; a correction without effect only restarts. Costs a few
    /// passes over `A`; any setup is left to later steps.
    ///
    /// # Errors
    /// Returns [`StopReason::Corrupted`] if rows no longer match their digests. There is no second
    /// copy to repair them from.
    pub fn correct(&mut self, correction: Correction) -> Result<CorrectionReport, StopReason> {
        if let Some(reason) = self.find_corruption() {
            return Err(reason);
        }
        let available = self.available_corrections();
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

    /// Returns the current method with ILU preconditioning. Jacobi and Gauss-Seidel take no
    /// preconditioner, so they are replaced by the Krylov method that suits the matrix.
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
        let reason = "drift correction switched to a stronger preconditioner";
        let unlimited = f64::INFINITY;
        hybrid::candidate(&self.analysis, method, PreconditionerName::Ilu, reason, unlimited)
    }

    /// Changes an explicitly requested method to `hybrid`, and queues its candidates behind the
    /// current method.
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

    /// Restarts the method from the best known `x`, or from zero if that has a smaller residual.
    /// Discards the setup unless `keep_setup` is set.
    fn restart_from_best(&mut self, keep_setup: bool) {
        self.view = None;
        self.outcome = None;
        self.row_limits.clear();
        self.attained_norm = 0.0;
        let (problem, method, iterate) = self.split_mut();
        method.sync_iterate(&problem, iterate);
        iterate.measure(&problem);
        self.restore_best();
        // Also false if the norm is NaN.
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

    /// Returns `‖b‖₂` after the power-of-two scaling that the solver applies to systems of extreme
    /// magnitude.
    fn scaled_rhs_norm(&self) -> f64 {
        kernel::norm2(self.problem().rhs)
    }

    /// Returns [`StopReason::Corrupted`] if any row no longer matches the digest taken when the
    /// solve started. O(nnz).
    pub fn find_corruption(&self) -> Option<StopReason> {
        let (rows, rhs) = (self.system().rows(), self.system().rhs());
        let mut corrupted = (0..rhs.len()).filter(|&row| !self.is_row_intact(row, rows, rhs[row]));
        let first_row = corrupted.next()?;
        Some(StopReason::Corrupted { rows: 1 + corrupted.count(), first_row })
    }

    /// Replaces the outcome with a failure, after the solved system was found to be corrupted.
    pub fn revoke(&mut self, reason: StopReason) -> Outcome {
        let outcome = Outcome::Stopped(reason);
        self.outcome = Some(outcome.clone());
        outcome
    }

    /// Corrupts one value of `x`, `A` or `b`, to simulate a memory fault.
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
