//! Who may work on a live system, and what that is foreseen to take. An engine whose set-up is made in the
//! background offers what it can do without it, or nothing.

use super::LiveEngine;
use crate::live::relax;
use crate::live::report::{EngineName, Offer, SetUpKind};
use crate::types::options::MethodName;
use crate::types::outcome::Work;

/// What the rows that are to be relaxed tell of the work ahead, from some of them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Look {
    relaxation: Work,
    relaxation_step: Work,
    /// `‖r‖₂` at about.
    norm: f64,
}

impl LiveEngine {
    /// Who may work now and what that is foreseen to take, in no order. Empty while the system is
    /// settled, but for what is worth setting up meanwhile, and where nothing can settle it.
    pub fn offers(&self) -> Vec<Offer> {
        let is_settled = self.is_settled();
        if self.is_left_to_new_solve() || (is_settled && self.tolerance.norm() == 0.0) {
            return vec![];
        }
        EngineName::ALL.into_iter().filter_map(|engine| self.offer(engine, is_settled)).collect()
    }

    fn offer(&self, engine: EngineName, is_settled: bool) -> Option<Offer> {
        let offer = match engine {
            EngineName::Relaxation => self.offer_relaxation(is_settled)?,
            EngineName::FactorUpdate => self.offer_path(is_settled)?,
            EngineName::Iteration => self.offer_iteration(is_settled)?,
        };
        (!is_settled || offer.set_up.nonzeros > 0).then_some(offer)
    }

    fn offer_relaxation(&self, is_settled: bool) -> Option<Offer> {
        if self.relaxation_failed || !self.relaxation_is_allowed() || self.needs_refinement() {
            return None;
        }
        let set_up = match self.proof.holds() {
            true => Work::default(),
            false if self.may_search() => self.proof.search_work(self.live.matrix().stored_rows()),
            false => return None,
        };
        let (predicted, step) = match is_settled {
            true => Default::default(),
            false => {
                let look = self.look();
                (look.relaxation, look.relaxation_step)
            }
        };
        Some(Offer {
            engine: EngineName::Relaxation,
            predicted,
            set_up,
            step,
            version: self.version,
        })
    }

    /// Methods that were asked for by name do all the work themselves, but those that relax.
    fn relaxation_is_allowed(&self) -> bool {
        match self.iteration.options().method {
            MethodName::Hybrid | MethodName::GaussSeidel => true,
            MethodName::Jacobi
            | MethodName::Cg
            | MethodName::Bicgstab
            | MethodName::Gmres
            | MethodName::Direct => false,
        }
    }

    fn offer_path(&self, is_settled: bool) -> Option<Offer> {
        let path = self.path.as_ref().filter(|_| !self.is_pending(SetUpKind::FactorUpdate))?;
        let (predicted, set_up) = path.predicted(&self.live)?;
        let predicted = if is_settled { Work::default() } else { predicted };
        Some(Offer {
            engine: EngineName::FactorUpdate,
            predicted,
            set_up,
            step: predicted,
            version: self.version,
        })
    }

    fn offer_iteration(&self, is_settled: bool) -> Option<Offer> {
        let cannot_refine = self.needs_refinement() && !self.iteration.is_direct();
        if is_settled || cannot_refine || self.iteration.stop().is_some() {
            return None;
        }
        let norm = self.look().norm.max(self.tolerance.rows_norm(0.0)).min(f64::MAX);
        let (predicted, mut set_up) =
            self.iteration.predicted(&self.live, self.standing.class(), norm, self.aim())?;
        if self.dominance_is_in_doubt() {
            if self.is_pending(SetUpKind::Witness) {
                return None;
            }
            if self.proof.has_changed_since_search() {
                set_up = self.proof.search_work(self.live.matrix().stored_rows());
            }
        }
        let step = self.iteration.step_work(&self.live);
        Some(Offer {
            engine: EngineName::Iteration,
            predicted,
            set_up,
            step,
            version: self.version,
        })
    }

    /// A run of the iteration moves no row before it ends: one look is enough for all of it.
    fn look(&self) -> Look {
        let known = self.look_of_run.filter(|_| self.iteration.is_running());
        known.unwrap_or_else(|| Look {
            relaxation: relax::predicted(&self.live, self.tolerance.row_threshold()),
            relaxation_step: relax::step_work(&self.live, &self.tolerance),
            norm: self.live.active_norm_about(),
        })
    }

    /// To be called when the iteration has worked.
    pub(super) fn keep_look(&mut self) {
        self.look_of_run = self.iteration.is_running().then(|| self.look());
    }

    pub(super) fn is_settled_but_for_set_ups(&self, engine: EngineName) -> bool {
        let sets_up = match engine {
            EngineName::Relaxation => !self.proof.holds(),
            EngineName::FactorUpdate => {
                self.offer_path(true).is_some_and(|o| o.set_up.nonzeros > 0)
            }
            EngineName::Iteration => false,
        };
        self.is_settled() && !sets_up
    }
}
