//! Tests the option `consecutive_iterations`. The oracle is the residual of the iterate after each step.

use MethodName::{Bicgstab, Cg, Direct, GaussSeidel, Gmres, Hybrid, Jacobi};
use proptest::prelude::*;

use crate::advanced::{ConsecutiveIterations, LinearSystem, Outcome, SolverExt, StepReport};
use crate::tests::support::{
    cold_solver, current_system, finish, has_work, live_solver, options_for, outcome_code,
    residual_norm, settle, step, system_from_dense,
};
use crate::{MethodName, Options, PreconditionerName, Update, gallery};

fn requiring(consecutive_iterations: u64, method: MethodName) -> Options {
    Options { consecutive_iterations, ..options_for(method) }
}

/// Solves `system`, and returns the solver's counts and the number of final iterations that met the
/// tolerance.
fn solve_and_count(system: &LinearSystem, options: Options) -> (ConsecutiveIterations, u64) {
    let mut solver = cold_solver(system, options);
    let threshold = solver.state().residual_threshold;

    let mut count = 0;
    while has_work(&solver) {
        if let StepReport::Iterated { .. } = step(&mut solver) {
            let is_below = residual_norm(system, &solver.iterate()) <= threshold;
            count = if is_below { count + 1 } else { 0 };
        }
    }

    assert!(solver.is_settled());
    (solver.state().consecutive_iterations, count)
}

#[test]
fn every_iterative_method_meets_the_tolerance_for_the_required_iterations() {
    let system = gallery::poisson_2d(12, 1).unwrap();
    let multigrid = Options { preconditioner: Some(PreconditionerName::Amg), ..options_for(Cg) };
    let methods = [Jacobi, GaussSeidel, Cg, Bicgstab, Gmres].map(options_for);

    for options in methods.into_iter().chain([multigrid]) {
        // The last count continues far beyond the rounding floor of most methods.
        for required in [1, 2, 10, 300] {
            let options = Options { consecutive_iterations: required, ..options.clone() };
            let (counts, true_count) = solve_and_count(&system, options.clone());
            assert_eq!(
                counts,
                ConsecutiveIterations { required, observed: true_count },
                "{options:?}"
            );
            assert!(true_count >= required, "{true_count} with {options:?}");
        }
    }
}

#[test]
fn direct_solve_counts_as_one_iteration() {
    let system = gallery::poisson_2d(5, 1).unwrap();
    let (counts, _) = solve_and_count(&system, requiring(10, Direct));
    assert_eq!(counts, ConsecutiveIterations { required: 1, observed: 1 });
}

#[test]
fn exact_solution_ends_the_solve_with_its_true_count() {
    let system = system_from_dense(&vec![vec![2.0]], vec![1.0]);
    let (counts, _) = solve_and_count(&system, requiring(10, Jacobi));
    assert_eq!(counts, ConsecutiveIterations { required: 10, observed: 1 });
}

#[test]
fn solve_fails_if_the_iterations_run_out_before_the_count_is_reached() {
    let system = gallery::poisson_2d(12, 1).unwrap();
    let options = Options { max_iterations: 100, ..requiring(100, Cg) };
    let mut solver = cold_solver(&system, options);
    assert_eq!(outcome_code(&finish(&mut solver)), "max_iterations");
    assert!((1..100).contains(&solver.state().consecutive_iterations.observed));
}

#[test]
fn count_cannot_exceed_the_iteration_limit() {
    for count in [0, 10_001] {
        assert_eq!(requiring(count, Cg).errors()[0].field, "consecutive_iterations");
    }
}

#[test]
fn each_iterative_update_is_counted_from_its_start() {
    let system = gallery::poisson_2d(12, 1).unwrap();
    let mut solver = live_solver(&system, requiring(40, Cg));
    let before = solver.iterations();

    let mut update = Update::new();
    for row in 0..system.order() {
        update.set_b(row, (row % 7) as f64);
    }
    solver.apply(&update).unwrap();
    settle(&mut solver).unwrap();

    let observed = solver.state().consecutive_iterations.observed;
    assert!((40..solver.iterations() - before).contains(&observed), "{observed}");
    assert!(
        residual_norm(&current_system(&solver), &solver.iterate())
            <= solver.state().residual_threshold
    );
}

proptest! {
    #[test]
    fn further_iterations_never_lose_a_solution(
        order in 1..40_usize,
        seed in any::<u64>(),
        required in 2..60_u64,
        method in prop::sample::select(vec![Jacobi, GaussSeidel, Bicgstab, Gmres, Hybrid]),
    ) {
        let system = gallery::diagonally_dominant(order, order * order.min(4), seed).unwrap();
        let mut solver = cold_solver(&system, requiring(required, method));

        let outcome = finish(&mut solver);
        prop_assert!(matches!(outcome, Outcome::Converged { .. }), "{outcome:?}");

        let state = solver.state();
        let norm = residual_norm(&system, &solver.iterate());
        prop_assert!(norm <= state.residual_threshold);
        let counts = state.consecutive_iterations;
        prop_assert!(counts.observed >= counts.required || solver.residual_norm() == 0.0, "{counts:?}");
    }
}
