//! Small updates of large systems are solved by relaxation.

use super::*;

#[test]
fn small_link_changes_in_a_large_graph_are_solved_by_sweeps() {
    let n = 1 << 14;
    let mut rng = TestRng::seeded(2);
    let system = gallery::page_rank(14, 16 * n, 1).unwrap();
    let mut solver = live_solver(&system, Options::default());
    for step in 0..8 {
        // Page 0 is a hub, so that the change reaches most rows.
        let update = Update::new().add_entry(1 + rng.below(n - 1), 0, -1e-4).clone();
        solver.apply(&update).unwrap();
        settle(&mut solver).unwrap();
        assert_eq!(take_work(&mut solver).strategy, Some(Strategy::Relaxation), "step {step}");
        let b_norm = system.b().iter().map(|b| b * b).sum::<f64>().sqrt();
        assert!(residual_norm(&current_system(&solver), &solver.iterate()) <= 1e-8 * b_norm);
    }
}

#[test]
fn local_updates_of_any_size_do_local_work() {
    assert_updates_stay_local(&gallery::heat_step(300, 0.05, 1).unwrap());
    assert_updates_stay_local(&gallery::heat_step(500, 0.25, 2).unwrap());
}

fn assert_updates_stay_local(system: &LinearSystem) {
    let n = system.order();
    let mut rng = TestRng::seeded(3);
    let mut solver = unsolved(system, Options::default());
    solver.settle().unwrap();

    for step in 0..=2_000 {
        let row = rng.below(n);
        let size = 10f64.powf(3.0 * rng.number() - 3.0);
        let update = match rng.below(2) {
            0 => Update::new().add_b(row, size.copysign(rng.number())).clone(),
            _ => Update::new().add_entry(row, row, size).clone(),
        };
        solver.apply(&update).unwrap();
        settle(&mut solver).unwrap();
        let (_, bound) = solver.entry(row).unwrap();
        assert_eq!(bound.kind, BoundKind::Proven, "step {step}");
        let touched = take_work(&mut solver).touched_entries;
        assert!(
            step == 0 || touched < n as u64 / 10,
            "step {step}, size {size:e}: {touched} entries"
        );
    }

    let options = Options { tolerance: 1e-13, ..Options::default() };
    let fresh = crate::solve(solver.matrix(), solver.b(), options).unwrap();
    let error = max_difference(&solver.iterate(), &fresh.x);
    let bound = solver.error_bound();
    assert!(error <= bound.absolute + fresh.error_bound().absolute, "{error:e} > {bound}");
    assert!(error <= 1e-6 * max_abs(&fresh.x), "{error:e}");
}

#[test]
fn pushes_use_most_of_the_tolerance_and_stay_local_after_covering_the_system() {
    let system = gallery::heat_step(100, 0.05, 1).unwrap();
    let mut rng = TestRng::seeded(3);
    let mut solver = unsolved(&system, Options::default());
    solver.settle().unwrap();
    for step in 0..=10_000 {
        solver.apply(Update::new().add_b(rng.below(system.order()), rng.number())).unwrap();
        settle(&mut solver).unwrap();
        let touched = take_work(&mut solver).touched_entries;
        assert!(step == 0 || touched < system.order() as u64 / 2, "step {step}: {touched} entries");
    }
    let system = current_system(&solver);
    let norm = |x: &[f64]| residual_norm(&system, x);
    let used = norm(&solver.iterate()) / norm(&[0.0; 10_000]) / Options::default().tolerance;
    assert!((0.6..=1.0).contains(&used), "{used}");
}
