//! The choice of an engine. Each has one measured or predicted cost, in matrix entries, and the
//! cheapest runs. No clock is read, so the same calls give the same bits.
//!
//! A factor that the method does not need is an investment. It is built once the other engines have
//! spent as much more than it would have cost them, which is at most twice the best cost in
//! hindsight (the ski rental rule). What it then saves pays for its next refactorization.

use super::{Driver, Engine, Origin, State, Validity};
use crate::types::options::MethodName;

/// The cost of one entry in a push, relative to one in a product.
pub(super) const PUSH_WEIGHT: u64 = 3;

/// After this many pushes in a row have failed, only every 16th version tries one.
const MAX_PUSH_FAILURES: u32 = 6;

#[derive(Debug, Default)]
pub(super) struct Costs {
    /// The smoothed work of each engine for one version, or 0 if it has not run.
    pub push: u64,
    pub iteration: u64,
    pub push_failures: u32,
    /// The work that a factor would have saved, less the work spent on one.
    pub credit: u64,
    /// The largest operation budget for which a factorization was too expensive or too large.
    pub rejected_flops: f64,
    /// The work of a refactorization when all of `A` was first replaced.
    pub first_factorization: Option<u64>,
    /// The work of the method's setup, and that of its iterations since `A` began to differ from
    /// the matrix of that setup.
    pub setup: u64,
    pub staleness: Option<u64>,
    /// The entries of `A` that have changed since the method was selected, and since the last
    /// search for a proof. The next search waits for `proof_wait` of them.
    pub changed_since_selection: u64,
    pub changed_since_search: u64,
    pub proof_wait: u64,
}

impl Costs {
    /// Records a change of `count` of the `nonzeros` entries of `A`. A preconditioner is of little use
    /// after a change of more than a sixteenth, so it is rebuilt at once.
    pub fn entries_changed(&mut self, count: u64, nonzeros: u64) {
        self.changed_since_selection += count;
        self.changed_since_search += count;
        self.staleness = self.staleness.max(Some(if count > nonzeros / 16 { u64::MAX } else { 0 }));
    }
}

impl Driver {
    /// Chooses the first engine for the version to solve. O(1).
    pub(super) fn plan(&mut self) {
        let is_due =
            self.costs.push_failures < MAX_PUSH_FAILURES || self.version.is_multiple_of(16);
        let is_local = self.origin >= Origin::Solved && !self.attempt.goal.is_near_floor;
        let engine = match () {
            () if self.surrogate.is_some() => Engine::Surrogate,
            () if is_local && is_due && self.may_relax() && !self.is_push_dense() => Engine::Push,
            () => self.cheapest_engine().0,
        };
        self.enter(engine);
    }

    pub(super) fn enter(&mut self, engine: Engine) {
        let attempt = &mut self.attempt;
        (attempt.work, attempt.rounds, attempt.strikes, attempt.start_norm) =
            (0, 0, 0, f64::INFINITY);
        (attempt.end, attempt.refinement, self.state) = (None, None, State::Solving(engine));
    }

    /// Returns the engine of the selected method.
    pub(super) fn own_engine(&self) -> Engine {
        if self.choice.is_direct() { Engine::Factor } else { Engine::Iteration }
    }

    /// A method that was requested by name does all the work itself, but relaxation is a form of
    /// Gauss-Seidel.
    fn may_relax(&self) -> bool {
        matches!(self.options.method, MethodName::Hybrid | MethodName::GaussSeidel)
            && self.system.has_proof()
    }

    /// Returns whether so many rows are waiting that a pass over all of them is cheaper.
    pub(super) fn is_push_dense(&self) -> bool {
        self.push.waiting().len() > 16 + self.system.order() / 16
    }

    /// Returns the work after which a push gives up: that of the next best engine, and less after
    /// failures.
    pub(super) fn push_budget(&self) -> u64 {
        self.cheapest_engine().1.max(self.passes(1).nonzeros) >> self.costs.push_failures.min(4)
    }

    /// Returns the cheapest engine that works on all rows, with its cost.
    pub(super) fn cheapest_engine(&self) -> (Engine, u64) {
        let (solve, setup) = (self.factor_solve_cost(), self.factor_setup_cost());
        if self.choice.is_direct() {
            return (Engine::Factor, solve.saturating_add(setup));
        }
        let best = (Engine::Iteration, self.costs.iteration);
        if self.attempt.is_first || self.validity == Validity::Exhausted {
            return best;
        }
        let is_repaid = solve < best.1
            && solve.saturating_add(setup) <= best.1.saturating_add(self.costs.credit);
        if is_repaid && self.may_invest() { (Engine::Factor, solve) } else { best }
    }

    /// Returns whether a factor may serve a system whose method is iterative. However dominant the
    /// diagonal is, one solve may beat an iteration when all of `b` changes.
    fn may_invest(&self) -> bool {
        let is_promising = self.factor.is_some()
            || self.attempt.is_bulk
            || !self.system.profile().is_strongly_dominant();
        is_promising
            && self.options.method == MethodName::Hybrid
            && self.job.is_none_or(|_| self.missing_setup(Engine::Factor).is_none())
            && !self.attempt.has_tried_factor
            && (self.factor.is_some() || self.investment_flops() > 2.0 * self.costs.rejected_flops)
    }

    /// Returns the operation budget of a factor that the method does not need: the time of about a
    /// hundred versions, and at most about ten seconds.
    pub(super) fn investment_flops(&self) -> f64 {
        (600.0 * self.costs.iteration as f64).min(3e10)
    }

    /// Returns the work of a direct solve with its measurement. Before the ordering, it assumes the
    /// factor of a planar graph.
    pub(super) fn factor_solve_cost(&self) -> u64 {
        let n = self.system.order() as u64;
        let solve = self.factor.as_ref().and_then(|factor| factor.solve_work());
        // A substitution reads an entry about twice as fast as a product.
        solve.map_or(2 * n * u64::from(n.ilog2()), |work| work.nonzeros / 2)
            + self.passes(1).nonzeros
    }

    /// Returns the work of the next step that brings the factor up to date.
    pub(super) fn factor_setup_cost(&self) -> u64 {
        let logged = self.factor_log.as_ref().and_then(|log| self.update_cost(log.len()));
        logged.unwrap_or_else(|| self.refactorization_work().nonzeros)
    }

    /// Returns the work of applying `count` changed entries to the factor, unless that is
    /// impossible or a refactorization is cheaper.
    pub(super) fn update_cost(&self, count: usize) -> Option<u64> {
        let factor = self.factor.as_ref().filter(|factor| factor.is_ready())?;
        let work = if count == 0 { 0 } else { factor.update_work(count)?.nonzeros };
        (work < self.refactorization_work().nonzeros).then_some(work)
    }

    /// Returns the work of a refactorization relative to that at the first call, if there is a factor.
    pub fn factor_growth(&mut self) -> Option<f64> {
        let work = self.last_factor()?.next_work(self.system.nonzeros()).nonzeros;
        Some(work as f64 / *self.costs.first_factorization.get_or_insert(work) as f64)
    }

    /// Records the work of `engine`, which has just solved a version.
    pub(super) fn record_cost(&mut self, engine: Engine) {
        let (work, count) = (self.attempt.work, self.attempt.edited_entries);
        let refactorization = self.refactorization_work().nonzeros;
        // A factor that is only ordered must show what it would save once it is ready.
        let upkeep = self.factor.as_ref().filter(|_| count > 0).map_or(0, |factor| {
            factor.update_work(count).map_or(u64::MAX, |it| it.nonzeros).min(refactorization)
        });
        let rent = if engine == Engine::Factor { self.costs.iteration } else { work };
        let saving = rent.saturating_sub(self.factor_solve_cost().saturating_add(upkeep));
        let credit = self.costs.credit.saturating_add(saving);
        let cost = match engine {
            Engine::Push => &mut self.costs.push,
            Engine::Iteration => &mut self.costs.iteration,
            Engine::Factor => return self.costs.credit = credit.min(refactorization),
            Engine::Surrogate => return,
        };
        *cost = if *cost == 0 { work } else { cost.midpoint(work) };
        if engine != Engine::Push && !self.attempt.is_first && self.may_invest() {
            self.costs.credit = credit;
        }
    }
}
