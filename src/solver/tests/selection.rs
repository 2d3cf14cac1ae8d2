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
    use MethodName::{Bicgstab, Cg, Direct};
    use PreconditionerName::{Amg, Ilu, Jacobi};
    for (name, system, expected) in [
        ("2D mesh", gallery::poisson_2d(100, 1), (Cg, Amg)),
        ("large 3D mesh", gallery::poisson_3d(40, 1), (Cg, Amg)),
        ("convection", gallery::convection_diffusion(100, 50.0, 1), (Bicgstab, Amg)),
        ("small 3D mesh", gallery::poisson_3d(20, 1), (Cg, Jacobi)),
        ("dominant", gallery::diagonally_dominant(20_000, 100_000, 3), (Bicgstab, Jacobi)),
        ("random graph", gallery::resistor_graph(10_000, 20_000, 1), (Cg, Ilu)),
        ("chain", gallery::resistor_graph(10_000, 10_000, 1), (Direct, PreconditionerName::None)),
    ] {
        assert_eq!(first_candidate(&system.unwrap()), expected, "{name}");
    }
}

fn assert_solved_by_multigrid(system: &LinearSystem) {
    let mut solver = cold_solver(system, Options::default());
    assert!(matches!(finish(&mut solver), Outcome::Converged { .. }));
    assert_eq!(solver.selection().preconditioner, PreconditionerName::Amg);
    assert!(solver.iterations() < 60, "{} iterations", solver.iterations());
}

#[test]
fn slow_iteration_switches_to_multigrid() {
    let system = gallery::resistor_grid(57, 1).unwrap();
    assert_eq!(first_candidate(&system).1, PreconditionerName::Jacobi);
    assert_solved_by_multigrid(&system);
}

#[test]
fn slightly_perturbed_grid_still_uses_multigrid() {
    let (mut matrix, rhs) = gallery::poisson_2d(300, 1).unwrap().into_parts();
    for (row, mut entries) in matrix.outer_iterator_mut().enumerate().step_by(97) {
        let factor = if row % 2 == 0 { 1.001 } else { 0.999 };
        entries.iter_mut().take(1).for_each(|(_, value)| *value *= factor);
    }
    assert_solved_by_multigrid(&LinearSystem::new(matrix, rhs).unwrap());
}
