//! The one policy that decides between a factor update, a factorization and an iteration. Live systems
//! and the factorization cache both use it.
//!
//! Costs are counted in work, whose unit is the time of one entry in a matrix-vector product. No clock
//! is read, so the same calls give the same bits.
//!
//! A factor is an investment, and an iteration is rent. The factor is built once the rent has reached its
//! price, which costs about twice the best choice in hindsight, at worst.
//!
//! Source: the ski rental problem; Karlin, Manasse, Rudolph and Sleator, *Competitive snoopy caching*,
//! Algorithmica 3 (1988).

use crate::direct::FactorCost;

/// An iteration may run on while it is predicted to end within this multiple of the cost of an alternative.
const GRACE: f64 = 1.5;

/// An ordering is kept if its factor costs at most this multiple of what is available for it. The
/// iteration may well get there, and ordering again would be a waste.
const KEPT_ORDERING_RATIO: f64 = 4.0;

/// The predicted work of each way to solve a system. It is infinite if that way is not available.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Costs {
    pub iteration: f64,
    /// The work that a factor would have saved in earlier solves, less that spent on one.
    pub credit: f64,
    /// The work of applying the changes of `A` to an existing factor. It is 0 if there are none.
    pub update: f64,
    pub factor: FactorCost,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Plan {
    /// Solve with the existing factor, after any changes of `A` are applied to it.
    Update,
    /// Take the next step of a factorization. An ordering corrects the prediction, so the caller plans
    /// again afterward.
    Factorize,
    Iterate,
}

impl Costs {
    pub(crate) fn plan(&self) -> Plan {
        let setup = self.update.min(self.factor.setup);
        let is_repaid = setup.is_finite()
            && self.factor.solve < self.iteration
            && self.factor.solve + setup <= self.iteration + self.credit;
        if !is_repaid {
            Plan::Iterate
        } else if self.update < self.factor.setup {
            Plan::Update
        } else {
            Plan::Factorize
        }
    }

    /// Returns the work of the cheaper way to a solution with a factor.
    pub(crate) fn with_factor(&self) -> f64 {
        self.update.min(self.factor.setup) + self.factor.solve
    }

    /// Returns the work of a factorization above which its ordering is not worth keeping.
    pub(crate) fn factor_limit(&self) -> f64 {
        KEPT_ORDERING_RATIO * (self.iteration + self.credit)
    }
}

/// Returns the cost of the cheapest alternative to which a running iteration gives way. It has `spent`
/// so much work, and needs `remaining` more at its rate so far.
///
/// An iteration gives way once it has spent what the alternative costs, unless it is about to
/// finish. Its rate alone does not end it earlier, because Krylov methods often start slowly.
pub(crate) fn break_even_cost(spent: f64, remaining: f64) -> f64 {
    spent.min((spent + remaining) / GRACE)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn costs(iteration: f64, update: f64, setup: f64) -> Costs {
        Costs { iteration, credit: 0.0, update, factor: FactorCost { setup, solve: 1.0 } }
    }

    #[test]
    fn cheapest_way_is_chosen() {
        assert_eq!(costs(10.0, 2.0, 5.0).plan(), Plan::Update);
        assert_eq!(costs(10.0, 7.0, 5.0).plan(), Plan::Factorize);
        assert_eq!(costs(10.0, 20.0, 30.0).plan(), Plan::Iterate);
        assert_eq!(costs(f64::INFINITY, f64::INFINITY, 30.0).plan(), Plan::Factorize);
        assert_eq!(costs(f64::INFINITY, f64::INFINITY, f64::INFINITY).plan(), Plan::Iterate);
    }

    #[test]
    fn credit_buys_only_a_factor_that_solves_faster() {
        let rich = |iteration| Costs { credit: 100.0, ..costs(iteration, f64::INFINITY, 50.0) };
        assert_eq!(rich(2.0).plan(), Plan::Factorize);
        assert_eq!(rich(0.5).plan(), Plan::Iterate);
    }

    /// Returns the total work of a solve by an iteration that needs `total` steps of one unit each, and
    /// that predicts `remaining(spent)` more. The alternative is a factor that costs `price`.
    fn race(total: u32, price: u32, remaining: impl Fn(f64) -> f64) -> f64 {
        let gives_way = |spent: &f64| {
            let iteration = break_even_cost(*spent, remaining(*spent));
            costs(iteration, f64::INFINITY, f64::from(price) - 1.0).plan() != Plan::Iterate
        };
        let abandoned = (0..total).map(f64::from).find(gives_way);
        abandoned.map_or(f64::from(total), |spent| spent + f64::from(price))
    }

    proptest! {
        #[test]
        fn regret_is_bounded(total in 1..3_000_u32, price in 2..1_000_u32) {
            let best = f64::from(total.min(price));
            prop_assert!(race(total, price, |spent| f64::from(total) - spent) <= 2.0 * best);
            prop_assert!(race(total, price, |_| f64::INFINITY) <= 2.0 * best);
            // This iteration always appears about to finish.
            prop_assert!(race(total, price, |_| 0.0) <= (1.0 + GRACE) * best + 1.0);
        }
    }
}
