//! Explanations of changes, compared with systems in which only one thing has changed.

use super::{Table, TestRng};
use crate::advanced::{Explanation, Replay, RoundingErrors, SubjectKind, explain};
use crate::*;

fn explained(solver: &mut Solver, update: &Update, output: &str) -> Explanation {
    let earlier = solver.what_if().unwrap();
    solver.apply(update).unwrap();
    explain(&earlier, &solver.what_if().unwrap(), output, &CancelToken::new()).unwrap()
}

/// Returns the names and the amounts, rounded to six digits.
fn amounts(explanation: &Explanation) -> Vec<(&str, f64)> {
    let rounded = |amount: f64| (1e6 * amount).round() / 1e6;
    let contributions = explanation.contributions.iter();
    contributions.map(|found| (found.subject.name.as_str(), rounded(found.amount))).collect()
}

#[test]
fn contributions_of_the_edited_subjects_add_up_to_the_change() {
    let mut compared = 0;
    for seed in 0..1_000 {
        let random = &mut TestRng::seeded(seed);
        let mut table = Table::random(random, 2.0);
        let mut solver = table.solver();
        let old_injection = table.injection.clone();
        let update = table.edit(random, 2.0);
        let [earlier, mut later] = [(); 2].map(|()| {
            let network = solver.network().unwrap();
            Replay::new(network.system().unwrap(), Some(network.clone()), RoundingErrors::default())
        });
        later.apply(&update).unwrap();

        let Explanation { before, after, contributions, error_bound } =
            explained(&mut solver, &update, "e0");
        let Some((before, after)) = before.value.zip(after.value) else { continue };
        let sum: f64 = contributions.iter().map(|found| found.amount).sum();
        assert!((after - before - sum).abs() <= error_bound && error_bound < 1e-9, "seed {seed}");

        let network = solver.network().unwrap();
        let edited = later.subjects_of(&update, network);
        for found in contributions.iter().filter(|found| found.amount.abs() > 1e-9) {
            let subject = &found.subject;
            let is_edited = edited.as_ref().is_none_or(|edited| edited.contains(subject));
            let has_changed =
                earlier.state_of(subject, network) != later.state_of(subject, network);
            assert!(is_edited && has_changed, "seed {seed}: {found:?}");
            if found.subject.kind == SubjectKind::B && table.islands().is_empty() {
                let node: usize =
                    found.subject.name.trim_matches(['b', '[', 'n', ']']).parse().unwrap();
                let mut undone = table.clone();
                undone.injection[node] = old_injection[node];
                let without =
                    undone.solver().what_if().unwrap().base(&OutputSelection::All).unwrap();
                assert!((after - without[0].value.unwrap() - found.amount).abs() < 1e-9);
                compared += 1;
            }
        }
    }
    assert!(compared > 50, "{compared}");
}

#[test]
fn rounding_error_of_a_heavy_edge_is_no_contribution() {
    for seed in 0..300 {
        let mut solver = Table::random(&mut TestRng::seeded(seed), 2.0).solver();
        let weight = 10_f64.powi(8 + (seed % 6) as i32);
        let Explanation { before, after, contributions, error_bound } =
            explained(&mut solver, Update::new().set_edge("e0", weight), "e0");
        let Some((before, after)) = before.value.zip(after.value) else { continue };

        let sum: f64 = contributions.iter().map(|found| found.amount).sum();
        assert!((after - before - sum).abs() <= error_bound, "seed {seed}");
        let is_named = contributions.iter().all(|found| found.subject.name == "e0");
        assert!(is_named, "seed {seed}: {contributions:?}");
    }
}

#[test]
fn breaker_takes_the_place_of_its_edge() {
    let network = Network::new(NetworkDefinition {
        order: 1,
        labels: Some(vec!["town".into()]),
        edges: Some(vec![Edge::to_ground("L1", 0, 1.0), Edge::to_ground("L2", 0, 1.0)]),
        b: vec![0.0],
        ..Default::default()
    });
    let mut solver = Solver::from_network(network.unwrap(), Options::default()).unwrap();
    let plant = Input::new("plant").with_b("town", 1.0).with_value(100.0);
    solver
        .apply(Update::new().add_input(plant).add_input(Input::new("CB").with_edge("L1")))
        .unwrap();

    let trip =
        explained(&mut solver, Update::new().set_input("CB", 0.0).set_input("plant", 110.0), "L2");
    assert_eq!(amounts(&trip), [("CB", 50.0), ("plant", 10.0)]);
    assert_eq!((trip.contributions[0].before, trip.contributions[0].after), (Some(1.0), Some(0.0)));

    let mut growth = Update::new();
    growth.add_node("farm").add_edge(Edge::new("L3", "farm", "town", 1.0)).set_b("farm", 7.0);
    assert_eq!(amounts(&explained(&mut solver, &growth, "L2")), [("b[farm]", 7.0), ("L3", 0.0)]);
    let removal = explained(&mut solver, Update::new().remove_node("farm"), "L2");
    assert_eq!(amounts(&removal), [("L3", -7.0)]);

    let addition =
        explained(&mut solver, Update::new().add_edge(Edge::to_ground("L4", 0, 1.0)), "L4");
    assert_eq!((addition.before.value, amounts(&addition)), (Some(0.0), vec![("L4", 55.0)]));
    let removal = explained(&mut solver, Update::new().remove_edge("L4"), "L4");
    assert_eq!((removal.after.value, amounts(&removal)), (Some(0.0), vec![("L4", -55.0)]));
}

#[test]
fn entries_and_a_new_definition_of_the_output_are_contributions() {
    let output = |offset| Output {
        name: "y".into(),
        terms: vec![(0.into(), 1.0)],
        offset,
        limits: Limits::default(),
    };
    let mut solver = Solver::new(CsrMatrix::eye(1), vec![4.0], Options::default()).unwrap();
    solver.apply(Update::new().replace_outputs(vec![output(0.0)])).unwrap();

    let mut update = Update::new();
    update.set_entry(0, 0, 2.0).set_b(0, 10.0).replace_outputs(vec![output(0.5)]);
    let found = explained(&mut solver, &update, "y");
    assert_eq!(amounts(&found), [("b[0]", 3.0), ("A[0, 0]", -2.0), ("other changes", 0.5)]);
}
