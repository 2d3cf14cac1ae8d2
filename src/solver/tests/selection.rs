//! Tests of which method `hybrid` selects, and in which order the others follow.

use super::support::*;
use crate::advanced::{LinearSystem, Outcome, SolverExt, StepReport, Strategy};
use crate::{Matrix, MethodName, Options, PreconditionerName, Solver, gallery};

fn first_candidate(system: &LinearSystem) -> (MethodName, PreconditionerName) {
    let solver = cold_solver(system, Options::default());
    (solver.selection().method, solver.selection().preconditioner)
}

#[test]
fn first_candidate_follows_graph_structure() {
    use MethodName::{Bicgstab, Cg, Direct, GaussSeidel};
    use PreconditionerName::{Amg, Ssor};
    for (name, system, expected) in [
        ("2D mesh", gallery::poisson_2d(200, 1), (Cg, Amg)),
        ("large 3D mesh", gallery::poisson_3d(40, 1), (Cg, Ssor)),
        ("convection", gallery::convection_diffusion(100, 50.0, 1), (Bicgstab, Amg)),
        ("small 3D mesh", gallery::poisson_3d(20, 1), (Cg, Ssor)),
        (
            "dominant",
            gallery::diagonally_dominant(20_000, 100_000, 3),
            (GaussSeidel, PreconditionerName::None),
        ),
        ("random graph", gallery::resistor_graph(10_000, 20_000, 1), (Cg, Ssor)),
        ("chain", gallery::resistor_graph(10_000, 10_000, 1), (Direct, PreconditionerName::None)),
    ] {
        assert_eq!(first_candidate(&system.unwrap()), expected, "{name}");
    }
}

fn assert_solved_by_multigrid(system: &LinearSystem, max_iterations: u64) {
    let mut solver = cold_solver(system, Options::default());
    assert!(matches!(finish(&mut solver), Outcome::Converged { .. }));
    assert_eq!(solver.selection().preconditioner, PreconditionerName::Amg);
    assert!(solver.iterations() < max_iterations, "{} iterations", solver.iterations());
}

/// Returns the Laplacian of the graph of `mesh`, grounded at one node, whose weights are powers of two
/// below `2^bits`.
fn with_random_weights(mesh: LinearSystem, bits: usize) -> LinearSystem {
    let (mesh, b) = mesh.into_parts();
    let mut rng = TestRng::seeded(1);
    let edges = mesh.iter().filter(|(_, (i, j))| i < j).flat_map(|(_, (i, j))| {
        let i = i as usize;
        let j = j as usize;
        let weight = 2_f64.powi(rng.below(bits) as i32);
        [(i, i, weight), (j, j, weight), (i, j, -weight), (j, i, -weight)]
    });
    let a = Matrix::from_triplets(b.len(), edges.chain([(0, 0, 1.0)]));
    LinearSystem::new(a.into_csr().unwrap(), b).unwrap()
}

#[test]
fn slow_iteration_switches_to_multigrid() {
    let system = with_random_weights(gallery::poisson_3d(30, 1).unwrap(), 15);
    assert_eq!(first_candidate(&system).1, PreconditionerName::Ssor);
    // An iteration with SSOR costs a third of one with Jacobi.
    assert_solved_by_multigrid(&system, 200);
}

#[test]
fn slightly_perturbed_cube_still_uses_multigrid() {
    let (mut matrix, b) = gallery::poisson_3d(30, 1).unwrap().into_parts();
    for (row, mut entries) in matrix.outer_iterator_mut().enumerate().step_by(97) {
        let factor = if row % 2 == 0 { 1.001 } else { 0.999 };
        entries.iter_mut().take(1).for_each(|(_, value)| *value *= factor);
    }
    assert_solved_by_multigrid(&LinearSystem::new(matrix, b).unwrap(), 60);
}

/// Returns the matrix of an interior point step with coupling constraints. Its graph has a small diameter,
/// but its factor is tiny.
fn interior_point_system(rng: &mut TestRng, variables: usize) -> LinearSystem {
    let local = variables / 5;
    let shared = variables / 50;
    let order = variables + local + 2 * shared;
    let mut entries = Vec::from_iter((variables..order).map(|row| (row, row, -1e-8)));
    for col in 0..variables {
        entries.push((col, col, 10_f64.powf(4.0 * rng.number() - 2.0)));
        for constraint in [col / 5, local + rng.below(shared), local + shared + rng.below(shared)] {
            let value = 10_f64.powf(rng.number()).copysign(rng.number());
            entries.extend([
                (variables + constraint, col, value),
                (col, variables + constraint, value),
            ]);
        }
    }
    let a = Matrix::from_triplets(order, entries).into_csr().unwrap();
    LinearSystem::new(a, vec![1.0; order]).unwrap()
}

/// Returns the work of a cold solve, and the solver.
fn work_of(system: &LinearSystem, options: Options) -> (u64, Solver) {
    let mut solver = cold_solver(system, options);
    let mut budget = u64::MAX;
    solver.driver.run_within(&mut budget, || true);
    assert!(solver.is_settled());
    (u64::MAX - budget, solver)
}

#[test]
fn interior_point_matrix_is_factorized_without_iterating() {
    let system = interior_point_system(&mut TestRng::seeded(1), 5_000);
    let result = solve(system, None, Options::default()).unwrap();
    assert!(matches!(result.outcome, Outcome::Converged { .. }));
    assert!(!result.has_switched() && result.iterations < 10, "{} iterations", result.iterations);
}

#[test]
fn hybrid_takes_at_most_three_times_the_work_of_direct() {
    let mut systems =
        vec![interior_point_system(&mut TestRng::seeded(2), 2_000), power_grid("case1354pegase")];
    for bits in [1, 8, 16, 24] {
        let meshes = [
            gallery::poisson_2d(25, 1),
            gallery::poisson_2d(70, 1),
            gallery::poisson_3d(14, 1),
            gallery::resistor_graph(1_500, 1_700, 1),
            gallery::resistor_graph(3_000, 4_500, 1),
        ];
        systems.extend(meshes.map(|mesh| with_random_weights(mesh.unwrap(), bits)));
    }
    let mut abandoned = 0;
    for (index, system) in systems.iter().enumerate() {
        let (direct, _) = work_of(system, options_for(MethodName::Direct));
        let (hybrid, solver) = work_of(system, Options::default());
        assert!(hybrid <= 3 * direct, "system {index}: {hybrid}, {direct}");
        abandoned += usize::from(
            solver.selection().method == MethodName::Direct && solver.iterations() > 20,
        );
    }
    assert!(abandoned >= 4, "{abandoned}");
}

#[test]
fn slow_requested_preconditioner_gives_way_to_a_factor() {
    let system = with_random_weights(gallery::poisson_2d(40, 1).unwrap(), 20);
    let preconditioner = Some(PreconditionerName::Jacobi);
    let (direct, _) = work_of(&system, options_for(MethodName::Direct));
    let (hybrid, solver) = work_of(&system, Options { preconditioner, ..Options::default() });
    assert_eq!(solver.selection().method, MethodName::Direct);
    assert!(direct < hybrid && hybrid <= 3 * direct, "{hybrid}, {direct}");
}

#[test]
fn push_that_spreads_gives_up_within_one_pass() {
    let system = gallery::diagonally_dominant(2_000, 10_000, 1).unwrap();
    let mut solver = live_solver(&system, Options::default());
    solver
        .apply(&update_for(0..10, |update, row| {
            update.add_b(37 * row, 1.0);
        }))
        .unwrap();
    step(&mut solver);
    let work = take_work(&mut solver);
    assert_eq!(work.strategy, Some(Strategy::Relaxation));
    // The step includes the measurement that judges the push.
    assert!(work.touched_entries < 2 * system.nonzeros() as u64, "{work:?}");
    assert!(!solver.is_settled());
}

#[test]
fn successor_with_a_floating_component_continues_the_count_of_iterations() {
    let mut solver = live_solver(&gallery::poisson_2d(20, 1).unwrap(), Options::default());
    let iterations = solver.iterations();
    let floating = system_from_dense(&vec![vec![1.0, -1.0], vec![-1.0, 1.0]], vec![1.0, -1.0]);
    let mut next = solver.successor(floating, Options::default()).unwrap();
    next.settle().unwrap();
    assert!(next.iterations() > iterations && iterations > 10);
}

#[test]
fn method_after_a_rejected_factor_is_reported() {
    let system = with_random_weights(gallery::resistor_graph(2_500, 7_500, 1).unwrap(), 40);
    // The first methods are too slow, and the ordering shows that no factor fits.
    let options = Options { max_memory_bytes: 1 << 20, ..Options::default() };
    let mut solver = cold_solver(&system, options);
    let mut reported = vec![];
    while has_work(&solver) && solver.iterations() < 1_000 {
        if matches!(step(&mut solver), StepReport::Iterated { .. }) {
            reported.push(solver.selection().clone());
        }
    }
    assert!(reported.iter().all(|selection| selection.method != MethodName::Direct));
    assert!(reported.last().unwrap().reasons.len() > 1);
}
