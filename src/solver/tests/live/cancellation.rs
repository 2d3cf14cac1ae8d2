//! An entry of `A` becomes 0 if only rounding error remains of it, and in no other case.

use proptest::prelude::*;

use crate::advanced::{LinearSystem, Replica, RoundingErrors, SolverExt, replay};
use crate::{Change, Matrix, Options, Solver, Update};

fn system(entry: f64) -> LinearSystem {
    let entries = [(0, 0, 1.0), (0, 1, entry), (1, 1, 1.0)];
    LinearSystem::new(Matrix::from_triplets(2, entries).into_csr().unwrap(), vec![1.0; 2]).unwrap()
}

fn addition(term: f64) -> Update {
    Update::new().add_entry(0, 1, term).clone()
}

/// Returns the entry after adding each of `terms` to `start`. The result must be the same for a single
/// update, on a replica, and in a replay that begins halfway.
fn entry_after(start: f64, terms: &[f64]) -> f64 {
    let open = || {
        let (a, b) = system(start).into_parts();
        Solver::new(a, b, Options::default()).unwrap()
    };
    let updates = Vec::from_iter(terms.iter().copied().map(addition));
    let (early, late) = updates.split_at(updates.len() / 2);

    let mut solver = open();
    let mut replica = Replica::from(system(start));
    let mut apply = |solver: &mut Solver, updates: &[Update]| {
        for update in updates {
            replica.apply(&solver.apply_and_translate(update).unwrap().edits).unwrap();
        }
    };
    apply(&mut solver, early);
    let checkpoint = system(solver.matrix_entry(0, 1));
    let mut rounding = solver.rounding_errors().clone();
    apply(&mut solver, late);

    let replayed = replay(checkpoint, &mut None, &mut rounding, late).unwrap();
    let mut at_once = open();
    at_once.apply(&Update::merged(updates.clone())).unwrap();

    let entry = solver.matrix_entry(0, 1);
    assert_eq!(&rounding, solver.rounding_errors());
    assert_eq!(replayed.rows().value_at(0, 1), entry);
    assert_eq!(at_once.matrix_entry(0, 1), entry);
    assert_eq!(replica.matrix().get(0, 1).copied().unwrap_or(0.0), entry);
    entry
}

#[test]
fn decimal_terms_cancel() {
    assert_eq!(entry_after(0.1, &[0.2, -0.3]), 0.0);
    assert_eq!(entry_after(0.0, &[0.3, -0.1, -0.2]), 0.0);
    assert_eq!(entry_after(0.1 + 0.2 + 1.0, &[-0.1, -0.2, -1.0]), 0.0);
}

#[test]
fn removing_a_penalty_leaves_the_rest() {
    for penalty in [1e13, 1e15, 1e16] {
        assert_eq!(entry_after(2.0, &[penalty, -penalty]), 2.0);
    }
    assert_eq!(entry_after(0.1, &[1e13, -1e13]), 0.1 + 1e13 - 1e13);
    assert_eq!(entry_after(1e15 + 1.0, &[-1e15]), 1.0);
    assert_eq!(entry_after(0.0, &[1e-90]), 1e-90);
}

#[test]
fn penalty_that_was_given_does_not_absorb_other_terms() {
    assert_eq!(entry_after(1e15 + 2.0, &[-1e15, -1.25]), 0.75);
    assert_eq!(entry_after(1e13 + 2.0, &[-1e13, -1.992_187_5]), 0.007_812_5);
    assert_eq!(entry_after(0.0, &[1e15, 0.5, -1e15]), 0.5);
    assert_eq!(entry_after(1e16, &[8.0, -1e16]), 8.0);
}

#[test]
fn assignment_discards_the_errors_of_earlier_additions() {
    let (a, b) = system(1e20).into_parts();
    let mut solver = Solver::new(a, b, Options::default()).unwrap();
    for update in [addition(1.0), Update::new().set_entry(0, 1, 3.0).clone(), addition(-1.0)] {
        solver.apply(&update).unwrap();
    }
    assert_eq!(solver.matrix_entry(0, 1), 2.0);

    solver.apply(&addition(1e20)).unwrap();
    solver.replace(Some(system(3.0).into_parts().0.into()), None).unwrap();
    solver.apply(&addition(-1.0)).unwrap();
    assert_eq!(solver.matrix_entry(0, 1), 2.0);
}

#[test]
fn log_without_tracking_is_replayed_as_it_was_applied() {
    let mut checked = Update::new();
    checked.edit_entry(0, 1, Change::Add(5.0), Some(0.0));
    let log = [addition(1e13), addition(-1e13), checked];
    let replayed = replay(system(2.0), &mut None, &mut RoundingErrors::untracked(), &log).unwrap();
    assert_eq!(replayed.rows().value_at(0, 1), 5.0);
}

/// Weights over nine orders of magnitude, in the order of their addition and in that of their removal.
fn weights() -> impl Strategy<Value = (Vec<f64>, Vec<f64>)> {
    let weight = (0.0..9.0).prop_map(|exponent| 10_f64.powf(exponent));
    proptest::collection::vec(weight, 1..8)
        .prop_flat_map(|weights| (Just(weights.clone()), Just(weights).prop_shuffle()))
}

proptest! {
    #[test]
    fn edges_removed_in_any_order_leave_zero((added, removed) in weights()) {
        let removals = Vec::from_iter(removed.iter().map(|weight| -weight));
        prop_assert_eq!(entry_after(0.0, &[&added[..], &removals].concat()), 0.0);
        prop_assert_eq!(entry_after(added.iter().sum(), &removals), 0.0);
    }

    #[test]
    fn exact_sum_is_never_rounded_away(
        start in 1..1_000_i64,
        terms in proptest::collection::vec(1..1_i64 << 50, 1..8),
    ) {
        let removals = terms.iter().map(|term| -term);
        let all = Vec::from_iter(terms.iter().copied().chain(removals).map(|term| term as f64));
        prop_assert_eq!(entry_after(start as f64, &all), start as f64);
    }
}
