//! Tests of updates that are given as flat [`Assignments`]: they have the effect of the same edits,
//! whether or not the solver writes them in bulk.

use super::*;
use crate::Assignments;
use crate::advanced::{Diagnosis, Replica};

type Entries = Vec<(u32, u32, f64)>;

/// Returns the entries of `model` in row-major order, scaled so that the matrix stays symmetric and
/// diagonally dominant.
fn scaled_entries(model: &Model, rng: &mut TestRng) -> Entries {
    let factor = 1.0 + 0.1 * rng.number();
    let mut entries = vec![];
    for (row, values) in model.rows.iter().enumerate() {
        for (&col, &value) in values {
            let shift = if row == col { 0.01 * rng.number().abs() } else { 0.0 };
            entries.push((row as u32, col as u32, factor * value + shift));
        }
    }
    entries
}

fn random_b(order: usize, rng: &mut TestRng) -> Vec<(u32, f64)> {
    (0..order as u32).map(|row| (row, rng.number())).collect()
}

fn flat(b: Vec<(u32, f64)>, entries: Entries) -> Update {
    Update::new().with_assignments(Assignments::new(b, entries))
}

/// Returns new values for `A`, `b` or both, in any order and with repetitions, or a small edit.
fn random_bulk_update(model: &Model, rng: &mut TestRng) -> Update {
    let order = model.order();
    let mut entries = scaled_entries(model, rng);
    let b = random_b(order, rng);
    let row = rng.below(order);
    match rng.below(10) {
        0 => return flat(b, vec![]),
        1 => return flat(vec![], entries),
        2 => entries.reverse(),
        3 => entries.insert(0, (row as u32, row as u32, -7.0)),
        4 => {
            // The entry is usually new, so the pattern changes.
            let col = (row + order / 2) % order;
            entries.extend([(row as u32, col as u32, -1e-3), (col as u32, row as u32, -1e-3)]);
        }
        5 => return Update::new().add_entry(row, row, 0.01).clone(),
        6 => return Update::new().add_b(row, rng.number()).clone(),
        7 => return flat(b, entries).add_b(row, 1.0).clone(),
        _ => {}
    }
    flat(b, entries)
}

fn assert_same_system(matrix: &crate::CsrMatrix, b: &[f64], model: &Model, context: &str) {
    let found = Model::new(&LinearSystem::new(matrix.clone(), b.to_vec()).unwrap());
    assert!(found.rows == model.rows && found.b == model.b, "{context}");
}

#[test]
fn assignments_equal_edits_at_any_point_of_a_solve() {
    let methods = [MethodName::Cg, MethodName::Gmres, MethodName::Direct, MethodName::Hybrid];
    for (seed, method) in (0..24).zip(methods.into_iter().cycle()) {
        let system = gallery::poisson_2d(if seed < 20 { 7 } else { 40 }, seed).unwrap();
        let (mut solver, mut model) = start(&system, options_for(method));
        let mut replica = Replica::from(system);
        let mut versions = vec![model.clone()];
        let mut rng = TestRng::seeded(seed);
        for round in 0..40 {
            let context = format!("{method}, seed {seed}, round {round}");
            let update = random_bulk_update(&model, &mut rng);
            model.update(&mut solver, &update);
            versions.push(model.clone());
            replica.apply(&update).unwrap();
            assert_same_system(&solver.matrix(), solver.b(), &model, &context);
            let b = replica.b().to_vec();
            assert_same_system(replica.matrix(), &b, &model, &context);
            // Most updates arrive while an earlier version is being solved.
            for _ in 0..rng.below(4) {
                step(&mut solver);
            }
            if let Some(settlement) = solver.state().settlement {
                let solved = &versions[settlement.version as usize];
                let residual = solved.residual_norm(&solver.iterate());
                assert!(residual <= 1e-8 * norm(&solved.b), "{context}: {residual:e}");
            }
            if rng.below(8) == 0 && model.order() < 100 {
                check_solves(&mut solver, &model, &context);
            }
        }
        check_residual(&mut solver, &model, &format!("{method}, seed {seed}"));
    }
}

#[test]
fn invalid_assignment_is_reported_like_an_edit_and_changes_nothing() {
    let system = gallery::poisson_2d(6, 1).unwrap();
    let (mut solver, model) = start(&system, Options::default());
    let mut rng = TestRng::seeded(1);
    for invalid in [(36, 0, 1.0), (0, 36, 1.0), (0, 0, f64::NAN), (0, 0, f64::MAX)] {
        let mut entries = scaled_entries(&model, &mut rng);
        entries.push(invalid);
        let update = flat(random_b(36, &mut rng), entries);
        let mut edits = Update::new();
        edits.append(update.clone());
        let [found, expected] = [update, edits].map(|update| solver.apply(&update).unwrap_err());
        assert!(matches!(found.diagnosis(), Diagnosis::Update(_)), "{found}");
        assert_eq!(found.to_string(), expected.to_string());
        assert_same_system(&solver.matrix(), solver.b(), &model, &found.to_string());
    }
    check_solves(&mut solver, &model, "after the rejections");
}

#[test]
fn assignments_and_edits_agree_on_the_sign_of_zero() {
    let matrix = gallery::poisson_2d(6, 1).unwrap().matrix().clone();
    let system = LinearSystem::new(matrix, vec![0.0; 36]).unwrap();
    let mut b = random_b(36, &mut TestRng::seeded(1));
    b[0].1 = -0.0;
    let update = flat(b, vec![]);
    let mut edits = Update::new();
    edits.append(update.clone());
    let [found, expected] = [update, edits].map(|update| {
        let (mut solver, _) = start(&system, Options::default());
        solver.apply(&update).unwrap();
        solver.b()[0].to_bits()
    });
    assert_eq!(found, expected);
}
