//! The costs that the planner receives on each rung, and what follows from its plan.

use super::Driver;
use super::ladder::{Engine, Rung, RungOutcome};
use super::selection::prediction;
use crate::direct::FactorCost;
use crate::planner::{self, Costs, Plan};
use crate::types::options::Options;

/// An iteration that has used half of `max_iterations` may never finish, so a factor takes over. That
/// does not apply to a lower limit than this: its caller wants only that much work.
const MIN_RESCUED_LIMIT: u64 = 200;

impl Driver {
    /// Returns the costs of the factor, beside what iterating is worth on the current rung. O(1).
    pub(super) fn costs(&self) -> Costs {
        let size = self.system.size();
        let costs = |iteration| self.direct.costs(size, iteration);
        match self.attempt.rung() {
            Rung::Factor(_) if self.attempt.failures.is_at_floor => {
                costs(prediction::general_krylov(size))
            }
            Rung::Factor(_) => costs(f64::INFINITY),
            Rung::Push | Rung::CheapFactor(_) if self.attempt.may_factorize(&self.settings) => {
                Costs { credit: self.direct.credit(), ..costs(self.iteration_cost()) }
            }
            Rung::Iteration(_) if self.attempt.may_factorize(&self.settings) => {
                costs(self.break_even_cost())
            }
            _ => Costs {
                iteration: self.iteration_cost(),
                credit: 0.0,
                update: f64::INFINITY,
                factor: FactorCost::UNAVAILABLE,
            },
        }
    }

    /// Returns the measured or else the predicted work of solving a version by iteration.
    pub(super) fn iteration_cost(&self) -> f64 {
        let predicted = self.selector.iterative().map_or(f64::INFINITY, |candidate| candidate.work);
        self.iterative.cost().map_or(predicted, |cost| cost as f64)
    }

    /// Returns the cost of the cheapest factor to which the iterations of this version give way.
    fn break_even_cost(&self) -> f64 {
        let spent = self.attempt.iterative_work as f64;
        if self.is_method_untried() {
            return spent + self.iteration_cost();
        }
        let break_even_cost = planner::break_even_cost(spent, self.iterative.remaining_work());
        let limit = self.settings.options.max_iterations;
        if limit < MIN_RESCUED_LIMIT || self.attempt.iterations.of_version() < limit / 2 {
            return break_even_cost;
        }
        let iteration = self.iterative.iteration_work(&self.problem()).nonzeros as f64;
        break_even_cost
            .max(Options::default().max_iterations as f64 * iteration)
            .max(prediction::NEGLIGIBLE_WORK)
    }

    /// Returns whether nothing has been spent on the iterative method, so that only its prediction counts.
    pub(super) fn is_method_untried(&self) -> bool {
        !self.iterative.has_solved_a_version() && !self.iterative.has_method()
    }

    /// Returns whether the planner prefers a factor to the iterative method of the current rung.
    pub(super) fn prefers_factor(&self) -> bool {
        self.costs().plan() != Plan::Iterate
    }

    /// Returns the outcome with which the current rung ends before its engine does, if there is one.
    pub(super) fn reason_to_leave(&self) -> Option<RungOutcome> {
        match self.attempt.rung() {
            Rung::Push | Rung::Surrogate(_) => None,
            Rung::CheapFactor(_) => {
                // A method that has solved earlier versions need not wait for a job in the background.
                let would_wait = self.iterative.has_solved_a_version()
                    && !self.background.is_idle()
                    && self.direct.needs_setup(self.system.size());
                (would_wait || !self.prefers_factor()).then_some(RungOutcome::Declined)
            }
            // Even a factor that has failed before is tried: only here does its failure lead to a diagnosis.
            Rung::Factor(_) => (!self.settings.allows_factor()).then_some(RungOutcome::Declined),
            Rung::Iteration(_) | Rung::LastResort(_) => {
                if self.selector.iterative().is_none() {
                    Some(RungOutcome::Declined)
                } else if self.prefers_factor() {
                    // The run is given up only for a known price. Until then, the next setup is an ordering.
                    self.direct.is_ordered().then_some(RungOutcome::Declined)
                } else {
                    self.gives_way_to_successor().then_some(RungOutcome::Failed)
                }
            }
        }
    }

    /// Returns whether the method has cost as much as the next one, with another preconditioner, is
    /// predicted to. A method in single precision watches its own rate.
    fn gives_way_to_successor(&self) -> bool {
        let (Some(current), Some(successor)) =
            (self.selector.iterative(), self.selector.successor())
        else {
            return false;
        };
        let break_even_cost =
            planner::break_even_cost(self.attempt.work as f64, self.iterative.remaining_work());
        !current.is_single
            && successor.preconditioner != current.preconditioner
            && break_even_cost > successor.work
    }

    /// Returns the work of the cheapest engine that works on all rows.
    pub(super) fn global_cost(&self) -> u64 {
        let costs = self.costs();
        let cost =
            if costs.plan() == Plan::Iterate { costs.iteration } else { costs.with_factor() };
        let size = self.system.size();
        cost.clamp(size.pass(), prediction::general_krylov(size)) as u64
    }

    /// Records the work of the current rung, which has just solved a version.
    pub(super) fn record_cost(&mut self) {
        let work = self.attempt.work;
        let requirements = self.attempt.requirements;
        let size = self.system.size();
        match self.engine() {
            Engine::Push => self.push.record_success(work),
            Engine::Direct => {
                self.direct.earn_credit(size, self.iteration_cost(), requirements.edited_entries);
            }
            // An exact guess shows nothing about the method.
            Engine::Iterative if !self.iterative.has_method() => {}
            Engine::Iterative => {
                self.iterative.record_cost(work);
                let rent = self.attempt.iterative_work.max(work);
                self.direct.earn_credit(size, rent as f64, requirements.edited_entries);
                if !requirements.is_first {
                    self.direct.check_front(&self.system, self.iteration_cost());
                }
            }
            Engine::Surrogate => {}
        }
    }
}
