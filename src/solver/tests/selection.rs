//! Tests of which method `hybrid` selects, and in which order the others follow.

use super::support::*;
use crate::advanced::{LinearSystem, Outcome};
use crate::{MethodName, Options, PreconditionerName, gallery};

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

#[test]
fn slow_iteration_switches_to_multigrid() {
    let (mesh, b) = gallery::poisson_2d(70, 1).unwrap().into_parts();
    let mut rng = TestRng::seeded(1);
    let edges = mesh.iter().filter(|(_, (i, j))| i < j).flat_map(|(_, (i, j))| {
        let i = i as usize;
        let j = j as usize;
        let weight = f64::from(1 << rng.below(10));
        [(i, i, weight), (j, j, weight), (i, j, -weight), (j, i, -weight)]
    });
    let a = crate::Matrix::from_triplets(b.len(), edges.chain([(0, 0, 1.0)]));
    let system = LinearSystem::new(a.into_csr().unwrap(), b).unwrap();
    let (_, preconditioner) = first_candidate(&system);
    assert_eq!(preconditioner, PreconditionerName::Ssor);
    // An iteration with SSOR costs a third of one with Jacobi.
    assert_solved_by_multigrid(&system, 120);
}

#[test]
fn slightly_perturbed_grid_still_uses_multigrid() {
    let (mut matrix, b) = gallery::poisson_2d(300, 1).unwrap().into_parts();
    for (row, mut entries) in matrix.outer_iterator_mut().enumerate().step_by(97) {
        let factor = if row % 2 == 0 { 1.001 } else { 0.999 };
        entries.iter_mut().take(1).for_each(|(_, value)| *value *= factor);
    }
    assert_solved_by_multigrid(&LinearSystem::new(matrix, b).unwrap(), 60);
}
