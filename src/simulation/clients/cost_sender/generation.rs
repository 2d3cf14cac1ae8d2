//! The random updates that a sender generates.

use rand::RngExt;
use weir_session::solve::SourcedUpdate;
use weir_solver::{Change, Update};

use super::{CostSender, is_nth};
use crate::scenario::session_plan::CostsPlan;

/// Probability that an edit is in one of the hot rows, if the plan has any.
const HOT_ROW_PROBABILITY: f64 = 0.9;

impl CostSender {
    /// Generates the update at `index`, of the kind that `plan` has for it.
    pub(super) fn planned_update(&mut self, plan: CostsPlan, index: usize) -> SourcedUpdate {
        if is_nth(index, plan.replace_every) {
            SourcedUpdate::from_system(self.random_system(), None)
        } else if is_nth(index, plan.assign_every) {
            SourcedUpdate::new(self.random_assignments(), None)
        } else {
            SourcedUpdate::new(self.random_update(plan), None)
        }
    }

    /// Returns additions to `b` of either sign, and nonnegative additions to `A`. Every other edit
    /// of `A` is certain to be on the diagonal.
    fn random_update(&mut self, plan: CostsPlan) -> Update {
        let mut update = Update::default();
        for _ in 0..plan.costs {
            let change = self.random_magnitude(plan) * self.rng.random_range(-1.0..1.0);
            update.edit_b(self.random_row(plan), Change::Add(change), None);
        }
        for edit in 0..plan.entries {
            let change = self.random_magnitude(plan) * self.rng.random::<f64>();
            let row = self.random_row(plan);
            let col = if edit % 2 == 0 { row } else { self.random_row(plan) };
            update.edit_entry(row, col, Change::Add(change), None);
        }
        update
    }

    /// Returns a log-uniform magnitude from a range of `plan.decades` around `plan.magnitude`.
    fn random_magnitude(&mut self, plan: CostsPlan) -> f64 {
        if plan.decades == 0.0 {
            return plan.magnitude;
        }
        plan.magnitude * 10_f64.powf(plan.decades * self.rng.random_range(-0.5..0.5))
    }

    fn random_row(&mut self, plan: CostsPlan) -> usize {
        let is_hot = plan.hot_rows > 0 && self.rng.random_bool(HOT_ROW_PROBABILITY);
        if is_hot {
            // The hot rows are the first rows, which are neighbors in most systems.
            self.rng.random_range(0..self.model.order().min(plan.hot_rows as usize))
        } else {
            self.rng.random_range(0..self.model.order())
        }
    }
}
