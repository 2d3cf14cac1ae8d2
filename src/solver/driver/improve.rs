//! One step of the engine of the current rung, with what the driver records about it.

use super::estimate::Origin;
use super::ladder::Engine;
use super::{Driver, Step, Strategy};
use crate::types::options::MethodName;
use crate::types::outcome::{Progress, Work};
use crate::types::timer::modeled_time;

impl Driver {
    /// Lets the engine of the current rung, which has its setup, take one step.
    pub(super) fn improve(&mut self) -> Step {
        match self.engine() {
            Engine::Push => self.relax_locally(),
            Engine::Direct => self.solve_directly(),
            Engine::Iterative => self.iterate(),
            Engine::Surrogate => self.step_surrogate(),
        }
    }

    fn relax_locally(&mut self) -> Step {
        self.report_strategy(Strategy::Relaxation, self.push.cost());
        self.knowledge.x_moves();
        let b_norm = self.b_norm();
        let alternative = self.global_cost();
        Step::Continued(self.push.improve(&mut self.system, &mut self.attempt, b_norm, alternative))
    }

    fn solve_directly(&mut self) -> Step {
        let costs = self.costs();
        self.report_strategy(Strategy::FactorUpdate, costs.factor.solve as u64);

        self.direct.spend_credit(costs.update);
        let mut work = Work::from_entries(costs.update as u64);
        // If the update fails, the next task is a refactorization.
        let Some(factor) = self.direct.update(&mut self.system) else {
            return Step::Continued(work);
        };

        let edited = (self.knowledge.origin() == Origin::Stable).then(|| self.push.waiting());
        let solves =
            self.direct.solve(&factor, &mut self.system, &mut self.attempt, &self.settings, edited);
        self.knowledge.x_moves();
        work += Work::from_entries(costs.factor.solve as u64) * solves;

        let residual_norm = self.system.measure().norm;
        if !residual_norm.is_finite() {
            self.system.x_mut().fill(0.0);
            return Step::Continued(work);
        }
        let iteration = self.iterations();
        Step::Iterated(Progress { iteration, residual_norm, is_true_residual: true, work })
    }

    fn iterate(&mut self) -> Step {
        let method = self.selector.iterative().map(|candidate| candidate.method);
        let strategy = if method == Some(MethodName::GaussSeidel) {
            Strategy::Relaxation
        } else {
            Strategy::Iteration
        };
        self.report_strategy(strategy, self.iterative.cost().unwrap_or(0));

        let step = self.iterative.improve(
            &mut self.system,
            &mut self.attempt,
            &self.settings,
            &self.selector,
        );

        if self.iterative.is_from_zero() {
            self.knowledge.x_moves();
        }
        let gap = self.iterative.take_residual_gap();
        self.activity.residual_gap = self.activity.residual_gap.max(gap);
        step
    }

    /// Records that a live system works with this `strategy`, whose versions take the `predicted` work.
    fn report_strategy(&mut self, strategy: Strategy, predicted: u64) {
        if self.settings.is_live {
            let stats = &mut self.activity.work;
            stats.strategy = Some(strategy);
            stats.predicted = stats.predicted.max(modeled_time(Work::from_entries(predicted)));
        }
    }

    /// Ends the run of the iterative method, if there is one, and adds its result to `x`.
    pub(super) fn finish_run(&mut self) {
        if self.iterative.finish_run(&mut self.system) {
            self.activity.has_run_ended |= self.settings.is_live;
            self.knowledge.x_moves();
        }
    }
}
