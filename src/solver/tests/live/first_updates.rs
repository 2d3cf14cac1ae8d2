//! Tests of the work that a system does only once, in its first updates.

use super::*;
use crate::advanced::Strategy;

/// Returns an update that adds random numbers to ten entries of `b`, and enlarges one of the diagonal.
fn ten_edits(solver: &Solver, rng: &mut TestRng) -> Update {
    let mut update = Update::new();
    for _ in 0..10 {
        update.add_b(rng.below(solver.order()), rng.number());
    }
    let row = rng.below(solver.order());
    update.edit_entry(row, row, Change::Add(1e-3), None);
    update
}

/// Solves 400 updates, and returns the number of setups that they have started.
fn count_setups(solver: &mut Solver, rng: &mut TestRng) -> usize {
    let mut count = 0;
    for _ in 0..400 {
        solver.apply(&ten_edits(solver, rng)).unwrap();
        while let Some(next) = solver.next() {
            // A setup in the background begins with a copy of the system.
            count += usize::from(next.is_setup || next.bytes > 0);
            step(solver);
        }
    }
    count
}

fn work_of_an_update(solver: &mut Solver) -> u64 {
    solver.apply(&ten_edits(solver, &mut TestRng::seeded(1))).unwrap();
    take_work(solver);
    settle(solver).unwrap();
    take_work(solver).touched_entries
}

#[test]
fn random_graph_is_not_ordered_for_a_factor_that_would_be_slower() {
    for seed in 0..6 {
        let rng = &mut TestRng::seeded(seed);
        let order = 1_000 + rng.below(1_000);
        let system = gallery::diagonally_dominant(order, (5 + rng.below(3)) * order, seed).unwrap();
        let mut solver = live_solver(&system, Options::default());
        assert_eq!(count_setups(&mut solver, rng), 0, "seed {seed}");

        let mut direct = live_solver(&system, options_for(MethodName::Direct));
        assert!(work_of_an_update(&mut solver) < work_of_an_update(&mut direct), "seed {seed}");
    }
}

#[test]
fn dominant_mesh_still_gets_a_factor() {
    let mut solver = live_solver(&gallery::heat_step(60, 1.0, 1).unwrap(), Options::default());
    assert!(count_setups(&mut solver, &mut TestRng::seeded(1)) > 0);
    assert_eq!(take_work(&mut solver).strategy, Some(Strategy::FactorUpdate));
}

#[test]
fn preparation_allocates_what_updates_would_and_changes_no_bit() {
    let systems = [
        gallery::diagonally_dominant(2_000, 10_000, 1).unwrap(),
        gallery::heat_step(50, 0.05, 1).unwrap(),
        gallery::poisson_2d(40, 1).unwrap(),
        power_grid("case9241pegase"),
    ];
    for (seed, system) in systems.iter().enumerate() {
        let mut unprepared = live_solver(system, Options::default());
        let mut prepared = live_solver(system, Options::default());
        prepared.prepare_for_updates();
        let added = prepared.memory_bytes() - unprepared.memory_bytes();
        let entries = (system.order() + system.nonzeros()) as u64;
        assert!((8 * entries..30 * entries).contains(&added), "system {seed}: {added} bytes");

        let rng = &mut TestRng::seeded(seed as u64);
        for _ in 0..20 {
            let update = ten_edits(&prepared, rng);
            for solver in [&mut unprepared, &mut prepared] {
                solver.apply(&update).unwrap();
                settle(solver).unwrap();
            }
            assert!(prepared.iterate() == unprepared.iterate(), "system {seed}");
        }
    }
}
