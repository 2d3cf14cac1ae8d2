//! Cost estimates for the strategies that are currently available. While its setup runs in the
//! background, a strategy is available only if it can work without the result.

use super::LiveState;
use crate::live::relax;
use crate::live::report::{CostEstimate, SetupKind, Strategy};
use crate::types::options::MethodName;
use crate::types::outcome::Work;

/// The cost of relaxation and the residual norm, both estimated from a sample of the rows whose
/// residual is above the threshold.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResidualSample {
    relaxation: Work,
    relaxation_step: Work,
    /// An estimate of `‖r‖₂`.
    norm: f64,
}

impl LiveState {
    /// Returns a cost estimate for each available strategy, in no particular order. While the
    /// system is settled, only strategies with an outstanding setup are listed. Empty if no
    /// strategy is available or a cold solve is required.
    pub fn cost_estimates(&self) -> Vec<CostEstimate> {
        let is_settled = self.is_settled();
        if self.requires_cold_result() || (is_settled && self.tolerance.rhs_norm() == 0.0) {
            return vec![];
        }
        Strategy::ALL
            .into_iter()
            .filter_map(|strategy| self.estimate(strategy, is_settled))
            .collect()
    }

    fn estimate(&self, strategy: Strategy, is_settled: bool) -> Option<CostEstimate> {
        let estimate = match strategy {
            Strategy::Relaxation => self.estimate_relaxation(is_settled)?,
            Strategy::FactorUpdate => self.estimate_factor_update(is_settled)?,
            Strategy::Iteration => self.estimate_iteration(is_settled)?,
        };
        (!is_settled || estimate.setup.nonzeros > 0).then_some(estimate)
    }

    fn estimate_relaxation(&self, is_settled: bool) -> Option<CostEstimate> {
        if self.relaxation_failed || !self.allows_relaxation() || self.needs_refinement() {
            return None;
        }
        let setup = match self.proof.holds() {
            true => Work::default(),
            false if self.may_search() => {
                self.proof.search_work(self.system.matrix().stored_rows())
            }
            false => return None,
        };
        let (predicted, step) = match is_settled {
            true => Default::default(),
            false => {
                let sample = self.sample_residual();
                (sample.relaxation, sample.relaxation_step)
            }
        };
        Some(CostEstimate {
            strategy: Strategy::Relaxation,
            predicted,
            setup,
            step,
            version: self.version,
        })
    }

    /// Returns whether the requested method permits relaxation. An explicitly requested method does
    /// all the work itself, except Gauss-Seidel, which is a form of relaxation.
    fn allows_relaxation(&self) -> bool {
        match self.warm.options().method {
            MethodName::Hybrid | MethodName::GaussSeidel => true,
            MethodName::Jacobi
            | MethodName::Cg
            | MethodName::Bicgstab
            | MethodName::Gmres
            | MethodName::Direct => false,
        }
    }

    fn estimate_factor_update(&self, is_settled: bool) -> Option<CostEstimate> {
        let factor_update =
            self.factor_update.as_ref().filter(|_| !self.is_pending(SetupKind::FactorUpdate))?;
        let (predicted, setup) = factor_update.predicted_work(&self.system)?;
        let predicted = if is_settled { Work::default() } else { predicted };
        Some(CostEstimate {
            strategy: Strategy::FactorUpdate,
            predicted,
            setup,
            step: predicted,
            version: self.version,
        })
    }

    fn estimate_iteration(&self, is_settled: bool) -> Option<CostEstimate> {
        let cannot_refine = self.needs_refinement() && !self.warm.is_direct();
        let is_superseded = self.warm.is_direct()
            && !self.is_pending(SetupKind::FactorUpdate)
            && self
                .factor_update
                .as_ref()
                .is_some_and(|it| it.beats_direct_solver(self.nonzeros()));
        if is_settled || cannot_refine || is_superseded || self.warm.stop().is_some() {
            return None;
        }
        let norm =
            self.sample_residual().norm.max(self.tolerance.norm_bound_from_rows(0.0)).min(f64::MAX);
        let (predicted, mut setup) = self.warm.predicted_work(
            &self.system,
            self.class_tracker.class(),
            norm,
            self.warm_goal(),
        )?;
        if self.is_dominance_uncertain() {
            if self.is_pending(SetupKind::Scaling) {
                return None;
            }
            if self.proof.has_changed_since_search() {
                setup = self.proof.search_work(self.system.matrix().stored_rows());
            }
        }
        let step = self.warm.step_work(&self.system);
        Some(CostEstimate {
            strategy: Strategy::Iteration,
            predicted,
            setup,
            step,
            version: self.version,
        })
    }

    /// Estimates the residual norm and the cost of relaxation from a sample of the active rows. An
    /// iterative run leaves the residual unchanged until it ends, so one sample serves the whole
    /// run.
    fn sample_residual(&self) -> ResidualSample {
        let cached = self.cached_sample.filter(|_| self.warm.is_running());
        cached.unwrap_or_else(|| ResidualSample {
            relaxation: relax::predicted_work(&self.system, self.tolerance.row_threshold()),
            relaxation_step: relax::step_work(&self.system, &self.tolerance),
            norm: self.system.approx_active_norm(),
        })
    }

    /// Caches the residual sample if an iterative run is in progress. Call this after each piece of
    /// iterative work.
    pub(super) fn cache_sample(&mut self) {
        self.cached_sample = self.warm.is_running().then(|| self.sample_residual());
    }

    pub(super) fn has_no_work(&self, strategy: Strategy) -> bool {
        let needs_setup = match strategy {
            Strategy::Relaxation => !self.proof.holds(),
            Strategy::FactorUpdate => {
                self.estimate_factor_update(true).is_some_and(|o| o.setup.nonzeros > 0)
            }
            Strategy::Iteration => false,
        };
        self.is_settled() && !needs_setup
    }
}
