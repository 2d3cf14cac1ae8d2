//! The escalation ladder: what a solve tries next, and why it ends.
//!
//! Every version climbs the [`Rung`]s in their order, and may skip some. When a rung ends with an
//! outcome, [`escalate`] settles the version, fails it, or names a higher rung. There are finitely
//! many rungs, so every version ends, because whatever repeats on one rung has a limit:
//!
//! | what repeats | what ends it |
//! |---|---|
//! | slices of a push | its budget of work (`engines/push.rs`) |
//! | iterations, and steps of refinement | `max_iterations` |
//! | rounds of an iteration | each takes an iteration; three that do not halve the residual end them |
//! | setups of a preconditioner | a new one belongs to `A`, which does not change within a version |
//! | selections | the same |
//! | setup steps of a factor | its pivots only escalate (`direct/mod.rs`) |
//! | orderings that are too expensive | each raises the predicted cost above the budget of the planner |
//! | factor updates that fail | the refactorization that follows leaves nothing to update |
//! | lost background jobs | the second try runs in the foreground |
//! | steps of a surrogate | its own ladder |
//!
//! `Driver::restart` begins a new ladder for the same version, but no [`RungOutcome`] leads to it. It runs
//! once for each correction that the caller requests, and when a pass over all rows finds that memory was
//! corrupted and a settled `x` no longer meets its goal.

/// The number of iterative methods that may be tried before the factorization, and again after it.
/// Automatic selection lists fewer.
const MAX_METHODS: u8 = 16;

/// The number of modified copies of a singular system that may be tried. The diagnosis needs fewer: all but
/// the last fix more unknowns than the one before, and it limits their number.
const MAX_COPIES: u8 = 80;

/// One way to solve a version. The derived order is that in which they are tried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rung {
    /// Local relaxation around the edited rows. It ends within a budget of work.
    Push,
    /// A factor, if the planner predicts it to cost less than an iteration.
    CheapFactor(FactorStage),
    /// An iterative method, after this many others. It ends at `max_iterations`, when it stagnates, or
    /// when its work reaches the cost of a factor.
    Iteration(u8),
    /// A factor, because the iterations have cost as much, or have failed.
    Factor(FactorStage),
    /// An iterative method after the factor has failed, and after this many others.
    LastResort(u8),
    /// Another driver solves a scaled copy, or one with fixed unknowns, after this many other copies.
    Surrogate(u8),
}

/// How much a direct solve trusts earlier results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FactorStage {
    /// It may update the factor, and correct the previous `x`.
    Reused,
    /// It starts from `x = 0`, with a factor that was not updated.
    Recomputed,
    /// The same, with partial pivoting.
    Pivoted,
}

/// What does the work of a rung.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Engine {
    Push,
    Direct,
    Iterative,
    Surrogate,
}

/// How a rung has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RungOutcome {
    /// `x` meets the goal, or is as close to it as rounding allows.
    Solved,
    /// The rung leaves the work to another engine, which is predicted to be cheaper or more accurate, or it
    /// has no method left.
    Declined,
    /// The method has broken down, stagnated, run out of memory, or cost as much as the next of its kind.
    Failed,
    /// The same, but the method was selected for an earlier matrix, so it is selected again.
    Outdated,
    /// A direct solve has inherited rounding errors from factor updates or from the previous `x`.
    InheritedError,
    /// Refinement has stalled with pivots that were not chosen for these values.
    UnstablePivots,
    /// `A` is singular or badly scaled, and a copy that is not has been prepared.
    NeedsSurrogate,
    /// No method can do better: the iteration limit is reached, or the tolerance is not attainable.
    Hopeless,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Settle,
    Fail,
    Climb(Rung),
}

/// Returns what follows when `rung` ends with `outcome`. A rung that it names is higher than `rung`.
fn escalate(rung: Rung, outcome: RungOutcome) -> Action {
    use Action::{Climb, Fail, Settle};
    use FactorStage::{Pivoted, Recomputed, Reused};
    use Rung::*;
    use RungOutcome::*;

    match (rung, outcome) {
        (_, Solved) => Settle,
        (_, Hopeless) => Fail,

        (Surrogate(tried), NeedsSurrogate) if tried < MAX_COPIES - 1 => Climb(Surrogate(tried + 1)),
        (Surrogate(_), _) => Fail,
        (_, NeedsSurrogate) => Climb(Surrogate(0)),

        (Push, _) => Climb(CheapFactor(Reused)),

        (CheapFactor(Reused), InheritedError) => Climb(CheapFactor(Recomputed)),
        (CheapFactor(Reused | Recomputed), UnstablePivots) => Climb(CheapFactor(Pivoted)),
        // The iterations have not been tried yet, and `Factor` gets another chance after the selection.
        (CheapFactor(_), Declined | Outdated) => Climb(Iteration(0)),
        (CheapFactor(_), _) => Climb(LastResort(0)),

        (Iteration(tried), Failed | Outdated) if tried < MAX_METHODS - 1 => {
            Climb(Iteration(tried + 1))
        }
        (Iteration(_), _) => Climb(Factor(Reused)),

        (Factor(Reused), InheritedError) => Climb(Factor(Recomputed)),
        (Factor(Reused | Recomputed), UnstablePivots) => Climb(Factor(Pivoted)),
        (Factor(_), _) => Climb(LastResort(0)),

        (LastResort(tried), Failed | Outdated) if tried < MAX_METHODS - 1 => {
            Climb(LastResort(tried + 1))
        }
        (LastResort(_), _) => Fail,
    }
}

impl Rung {
    /// The first rung of a version for which a push is not tried.
    pub(crate) const FIRST_GLOBAL: Self = Self::CheapFactor(FactorStage::Reused);

    pub(crate) fn engine(self) -> Engine {
        match self {
            Self::Push => Engine::Push,
            Self::CheapFactor(_) | Self::Factor(_) => Engine::Direct,
            Self::Iteration(_) | Self::LastResort(_) => Engine::Iterative,
            Self::Surrogate(_) => Engine::Surrogate,
        }
    }

    pub(crate) fn needs_pivoting(self) -> bool {
        matches!(self, Self::CheapFactor(FactorStage::Pivoted) | Self::Factor(FactorStage::Pivoted))
    }

    /// Returns whether a direct solve on this rung may start from the previous `x`.
    pub(crate) fn may_reuse_x(self) -> bool {
        matches!(self, Self::CheapFactor(FactorStage::Reused) | Self::Factor(FactorStage::Reused))
    }
}

/// The position of one version on the ladder. Only [`climb`](Self::climb) changes it.
#[derive(Debug, Clone)]
pub(super) struct Ladder {
    rung: Rung,
}

impl Ladder {
    pub(crate) fn starting_at(rung: Rung) -> Self {
        Self { rung }
    }

    pub(crate) fn rung(&self) -> Rung {
        self.rung
    }

    /// Ends the current rung with `outcome`, and moves to the next one if there is one.
    pub(crate) fn climb(&mut self, outcome: RungOutcome) -> Action {
        let action = escalate(self.rung, outcome);
        if let Action::Climb(next) = action {
            assert!(next > self.rung, "the rung only rises");
            self.rung = next;
        }
        action
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::FactorStage::*;
    use super::RungOutcome::*;
    use super::*;

    const OUTCOMES: [RungOutcome; 8] = [
        Solved,
        Declined,
        Failed,
        Outdated,
        InheritedError,
        UnstablePivots,
        NeedsSurrogate,
        Hopeless,
    ];

    /// Returns every value of the type, including those that no solve reaches.
    fn all_rungs() -> Vec<Rung> {
        let mut rungs = vec![Rung::Push];
        for stage in [Reused, Recomputed, Pivoted] {
            rungs.extend([Rung::CheapFactor(stage), Rung::Factor(stage)]);
        }
        for count in 0..=u8::MAX {
            rungs.extend([Rung::Iteration(count), Rung::LastResort(count), Rung::Surrogate(count)]);
        }
        rungs
    }

    fn climb_from_push(outcomes: impl IntoIterator<Item = RungOutcome>) -> Vec<Action> {
        let mut ladder = Ladder::starting_at(Rung::Push);
        outcomes.into_iter().map(|outcome| ladder.climb(outcome)).collect()
    }

    #[test]
    fn every_outcome_on_every_rung_rises_or_ends() {
        for rung in all_rungs() {
            for outcome in OUTCOMES {
                let action = escalate(rung, outcome);
                assert_eq!(action == Action::Settle, outcome == Solved, "{rung:?}, {outcome:?}");
                if let Action::Climb(next) = action {
                    assert!(next > rung, "{rung:?}, {outcome:?}");
                }
            }
        }
    }

    #[test]
    fn only_a_hopeless_solve_fails_before_both_kinds_of_methods_are_tried() {
        for rung in all_rungs().into_iter().filter(|rung| *rung < Rung::LastResort(0)) {
            for outcome in OUTCOMES {
                assert_eq!(escalate(rung, outcome) == Action::Fail, outcome == Hopeless);
            }
        }
    }

    #[test]
    fn every_rung_within_the_limits_is_reachable() {
        let mut rungs = all_rungs();
        rungs.sort();
        let mut reached = BTreeSet::from([Rung::Push]);
        for rung in rungs {
            for outcome in OUTCOMES {
                if let (true, Action::Climb(next)) =
                    (reached.contains(&rung), escalate(rung, outcome))
                {
                    reached.insert(next);
                }
            }
        }
        assert_eq!(reached.len(), 7 + usize::from(2 * MAX_METHODS + MAX_COPIES));
    }

    #[test]
    fn slow_iteration_leads_to_a_factor_and_then_to_a_diagnosis() {
        let actions =
            climb_from_push([Declined, Declined, Failed, Declined, UnstablePivots, NeedsSurrogate]);
        let expected = [
            Rung::CheapFactor(Reused),
            Rung::Iteration(0),
            Rung::Iteration(1),
            Rung::Factor(Reused),
            Rung::Factor(Pivoted),
            Rung::Surrogate(0),
        ];
        assert_eq!(actions, expected.map(Action::Climb));
    }

    #[test]
    fn failed_factor_is_not_tried_again() {
        let actions = climb_from_push([Declined, Failed, Failed, Declined]);
        let expected =
            [Action::Climb(Rung::LastResort(0)), Action::Climb(Rung::LastResort(1)), Action::Fail];
        assert_eq!(actions[1..], expected);
    }
}
