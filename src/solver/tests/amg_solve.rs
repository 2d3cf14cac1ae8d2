//! Tests of multigrid as a preconditioner: every method that accepts it returns a correct solution
//! or a typed error, on both suitable and unsuitable matrices.

use MethodName::{Bicgstab, Cg, Gmres, Hybrid};
use proptest::prelude::*;

use crate::advanced::{LinearSystem, MethodError, Outcome, SolverExt, StepReport, StopReason};
use crate::tests::support::{
    Dense, SolveResult, cold_solver, dense_solution, finish, outcome_code, residual_norm, setups,
    solve, step, system_from_dense,
};
use crate::{CancelToken, MethodName, Options, PreconditionerName, gallery};

fn amg_options(method: MethodName) -> Options {
    Options { method, preconditioner: Some(PreconditionerName::Amg), ..Default::default() }
}

/// Returns the residual norm that rounding alone can cause: `(k + 2) ε ‖|A| |x|‖₂` for rows of at
/// most `k` entries.
fn rounding_floor(system: &LinearSystem, x: &[f64]) -> f64 {
    let mut squares = 0.0;
    let mut longest = 0;
    for row in 0..system.order() {
        let (cols, values) = system.rows().row(row);
        let products = cols.iter().zip(values).map(|(col, a)| (a * x[*col as usize]).abs());
        squares += products.sum::<f64>().powi(2);
        longest = longest.max(cols.len());
    }
    (longest + 2) as f64 * f64::EPSILON * squares.sqrt()
}

/// Solves the system and verifies the result: `x` is finite, a converged solve meets the tolerance,
/// and a stopped solve has a message.
fn checked_solve(system: &LinearSystem, options: Options) -> Result<SolveResult, MethodError> {
    let result = solve(system.clone(), None, options.clone())?;
    assert!(result.x.iter().all(|x| x.is_finite()));
    let b_norm = system.b().iter().map(|b| b * b).sum::<f64>().sqrt();
    let measured = residual_norm(system, &result.x);
    match &result.outcome {
        Outcome::Converged { .. } => {
            let allowed = options.tolerance * b_norm * (1.0 + 1e-6);
            assert!(measured <= allowed + rounding_floor(system, &result.x), "{measured:e}");
        }
        Outcome::Stopped(reason) => assert!(!reason.to_string().is_empty()),
    }
    Ok(result)
}

fn noise(n: usize) -> Vec<f64> {
    (0..n).map(|i| ((i * 7_919 + 13) % 1_009) as f64 / 504.5 - 1.0).collect()
}

#[test]
fn iteration_count_stays_low_at_any_size() {
    for side in [40, 120, 240] {
        let plain = gallery::poisson_2d(side, 1).unwrap();
        let convection = gallery::convection_diffusion(side, 50.0, 1).unwrap();
        let cases = [(&plain, Cg, 14), (&plain, Bicgstab, 9), (&plain, Gmres, 16)];
        for (system, method, max_iterations) in
            cases.into_iter().chain([(&convection, Bicgstab, 11), (&convection, Gmres, 20)])
        {
            let result = checked_solve(system, amg_options(method)).unwrap();
            let iterations = result.iterations;
            assert_eq!(outcome_code(&result.outcome), "converged", "{method}, {side}");
            assert!(iterations <= max_iterations, "{method}, {side}: {iterations} iterations");
        }
    }
}

#[test]
fn gmres_converges_with_short_restart() {
    let system = gallery::convection_diffusion(60, 50.0, 1).unwrap();
    let result = checked_solve(&system, Options { restart: 3, ..amg_options(Gmres) }).unwrap();
    assert_eq!(outcome_code(&result.outcome), "converged");
    assert!(result.iterations <= 40, "{}", result.iterations);
}

#[test]
fn tight_tolerance_is_met_despite_f32_cycle() {
    let system = gallery::poisson_2d(60, 1).unwrap();
    for method in [Cg, Bicgstab, Gmres] {
        let options = Options { tolerance: 1e-12, ..amg_options(method) };
        let result = checked_solve(&system, options).unwrap();
        assert_eq!(outcome_code(&result.outcome), "converged", "{method}");
        assert!(result.iterations <= 40, "{method}: {}", result.iterations);
    }
}

#[test]
fn setup_and_vectors_count_against_memory_budget() {
    let system = gallery::poisson_2d(100, 1).unwrap();
    for method in [Cg, Bicgstab, Gmres] {
        let tight = Options { max_memory_bytes: 1_000_000, ..amg_options(method) };
        let result = checked_solve(&system, tight).unwrap();
        let Outcome::Stopped(StopReason::OutOfMemoryBudget { needed_bytes, limit_bytes }) =
            result.outcome
        else {
            panic!("{method}: {:?}", result.outcome)
        };
        assert!(limit_bytes == 1_000_000 && needed_bytes > limit_bytes);
    }

    // GMRES shortens its restart length to stay within the memory limit.
    let limit = 12_000_000;
    let options = Options { max_memory_bytes: limit, restart: 300, ..amg_options(Gmres) };
    let mut cold = cold_solver(&system, options);
    let before = cold.memory_bytes();
    let predicted = cold.next().unwrap().bytes;
    assert!(predicted > 0 && predicted <= limit);
    let StepReport::Prepared { preparation, .. } = step(&mut cold) else {
        panic!("the first step must be the setup")
    };
    assert!(preparation.description.contains("restart shortened"), "{}", preparation.description);
    assert!(cold.memory_bytes() - before <= limit);
    assert_eq!(cold.next().unwrap().bytes, 0);
}

#[test]
fn cancelled_setup_can_be_restarted() {
    let system = gallery::poisson_2d(100, 1).unwrap();
    let mut cold = cold_solver(&system, amg_options(Cg));
    let token = CancelToken::new();
    token.cancel();
    cold.set_cancel_token(token.clone());
    step(&mut cold);
    assert!(!cold.is_settled() && cold.error().is_none());
    token.reset();
    let StepReport::Prepared { preparation, .. } = step(&mut cold) else {
        panic!("the setup must restart")
    };
    assert!(preparation.description.contains("levels"), "{}", preparation.description);
    assert_eq!(outcome_code(&finish(&mut cold)), "converged");
}

#[test]
fn unsuitable_matrix_gives_typed_error_and_hybrid_falls_back() {
    // A shifted grid has negative eigenvalues. With positive off-diagonal entries, constant vectors
    // are not near the null space, as multigrid assumes.
    let shifted = shifted_grid(30, 0.04);
    let positive = system_from_dense(&tridiagonal(400, 2.5, 1.0), noise(400));

    for (system, cg_code, other_code) in [
        (&shifted, "indefinite", "unsuitable_preconditioner"),
        (&positive, "unsuitable_preconditioner", "unsuitable_preconditioner"),
    ] {
        assert_eq!(outcome_code(&checked_solve(system, amg_options(Cg)).unwrap().outcome), cg_code);
        for method in [Bicgstab, Gmres] {
            assert_eq!(
                outcome_code(&checked_solve(system, amg_options(method)).unwrap().outcome),
                other_code,
                "{method}"
            );
        }
        let result = checked_solve(system, amg_options(Hybrid)).unwrap();
        assert_eq!(outcome_code(&result.outcome), "converged");
        assert!(result.has_switched());
    }

    let mut zero_diagonal = tridiagonal(400, 2.5, -1.0);
    zero_diagonal[77][77] = 0.0;
    let zero_diagonal = system_from_dense(&zero_diagonal, noise(400));
    for method in [Bicgstab, Gmres] {
        let error = checked_solve(&zero_diagonal, amg_options(method)).unwrap_err();
        assert!(matches!(error, MethodError::ZeroDiagonal { row: 77, .. }), "{error}");
    }
    assert_eq!(
        outcome_code(&checked_solve(&zero_diagonal, amg_options(Hybrid)).unwrap().outcome),
        "converged"
    );
}

fn tridiagonal(n: usize, diagonal: f64, off_diagonal: f64) -> Dense {
    let entry = |i: usize, j: usize| match i.abs_diff(j) {
        0 => diagonal,
        1 => off_diagonal,
        _ => 0.0,
    };
    (0..n).map(|i| (0..n).map(|j| entry(i, j)).collect()).collect()
}

/// Returns the five-point Laplacian with `shift` subtracted from its diagonal.
fn shifted_grid(side: usize, shift: f64) -> LinearSystem {
    let n = side * side;
    let are_neighbors =
        |i: usize, j: usize| i.abs_diff(j) == side || (i / side == j / side && i.abs_diff(j) == 1);
    let entry = |i: usize, j: usize| {
        if i == j {
            4.0 - shift
        } else if are_neighbors(i, j) {
            -1.0
        } else {
            0.0
        }
    };
    let dense: Dense = (0..n).map(|i| (0..n).map(|j| entry(i, j)).collect()).collect();
    system_from_dense(&dense, noise(n))
}

#[test]
fn hybrid_selects_amg_for_a_large_mesh() {
    let system = gallery::poisson_2d(250, 1).unwrap();
    let cold = cold_solver(&system, Options::default());
    let selection = cold.selection();
    assert_eq!((selection.method, selection.preconditioner), (Cg, PreconditionerName::Amg));
    assert!(selection.reasons[0].contains("multigrid"), "{:?}", selection.reasons);
    let result = checked_solve(&system, Options::default()).unwrap();
    assert_eq!(outcome_code(&result.outcome), "converged");
    assert!(result.iterations <= 14);
}

#[test]
fn hybrid_avoids_amg_on_expander_graph() {
    // A barely grounded expander graph: weakly dominant, with a large bandwidth, and nearly dense
    // when coarsened.
    let n = 20_000_usize;
    let mut rows = vec![];
    let mut cols = vec![];
    let mut values = vec![];
    let mut push = |row: usize, col: usize, value: f64| {
        rows.push(row as u32);
        cols.push(col as u32);
        values.push(value);
    };

    let mut state = 1_u64;
    for node in 0..n {
        push(node, node, 1e-3);
        for _ in 0..4 {
            // A linear congruential generator.
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695);
            let other = (state >> 33) as usize % n;
            if other == node {
                continue;
            }
            for (near, far) in [(node, other), (other, node)] {
                push(near, near, 1.0);
                push(near, far, -1.0);
            }
        }
    }

    let arrays =
        crate::advanced::MatrixArrays::Coordinates { row_indices: rows, col_indices: cols, values };
    let system = LinearSystem::assemble(n, n, arrays, noise(n)).unwrap();
    let result = checked_solve(&system, Options::default()).unwrap();
    assert_eq!(outcome_code(&result.outcome), "converged");
    assert!(!result.has_switched());
    assert_eq!(setups(&result.steps).count(), 1);
}

#[test]
fn result_is_bit_identical_for_any_thread_count() {
    let run = |threads: usize| {
        let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
        pool.install(|| {
            let cube = gallery::poisson_3d(30, 3).unwrap();
            let convection = gallery::convection_diffusion(150, 30.0, 3).unwrap();
            [(&cube, Cg), (&convection, Bicgstab), (&convection, Gmres)].map(|(system, method)| {
                let x = checked_solve(system, amg_options(method)).unwrap().x;
                x.into_iter().map(f64::to_bits).collect::<Vec<_>>()
            })
        })
    };
    let serial = run(1);
    assert!(serial == run(2) && serial == run(5));
}

/// A family of random test matrices, all derived from a weighted grid graph.
#[derive(Debug, Clone, Copy)]
enum MatrixKind {
    /// Edge weights span three decades, and some nodes are grounded.
    MMatrix,
    /// Conductivities jump by a factor of up to 10⁷ between blocks.
    Jumps,
    /// Nonsymmetric: the two directions of an edge have different weights.
    Convection,
    /// Not grounded, and therefore singular: the null space is the constant vectors.
    Neumann,
    /// Made indefinite by a negative diagonal shift.
    Indefinite,
    /// Every node is also connected to one of a few hubs.
    Hubs,
}

fn largest_entry(dense: &Dense) -> f64 {
    dense.iter().flatten().fold(0.0, |largest, entry| entry.abs().max(largest))
}

/// Generates a random matrix together with its family.
fn random_matrix() -> impl Strategy<Value = (MatrixKind, Dense)> {
    use MatrixKind::{Convection, Hubs, Indefinite, Jumps, MMatrix, Neumann};
    let kind =
        proptest::sample::select(vec![MMatrix, Jumps, Convection, Neumann, Indefinite, Hubs]);
    (kind, 2..22_usize, proptest::collection::vec(-1.5..1.5f64, 64), 0..8_u32).prop_map(
        |(kind, side, exponents, decades)| (kind, grid_matrix(kind, side, &exponents, decades)),
    )
}

/// Returns a matrix of this `kind` on a `side` × `side` grid. The weights are ten to the power of
/// the `exponents`, in turn, except that those of [`MatrixKind::Jumps`] jump by `jump_decades`.
fn grid_matrix(kind: MatrixKind, side: usize, exponents: &[f64], jump_decades: u32) -> Dense {
    use MatrixKind::{Convection, Hubs, Indefinite, Jumps, MMatrix, Neumann};
    let mut index = 0;
    let mut next_weight = || {
        index += 1;
        10_f64.powf(exponents[index % exponents.len()])
    };
    // Blocks of 4 × 4 nodes form a checkerboard.
    let is_conductive = |node: usize| (node % side / 4 + node / side / 4) % 2 == 1;

    let n = side * side;
    let mut dense = vec![vec![0.0; n]; n];
    for node in 0..n {
        let right = (node % side + 1 < side).then_some(node + 1);
        let down = (node + side < n).then_some(node + side);
        for other in right.into_iter().chain(down) {
            let forward = match kind {
                Jumps if is_conductive(node) && is_conductive(other) => {
                    10_f64.powi(jump_decades as i32)
                }
                Jumps => 1.0,
                MMatrix | Convection | Neumann | Indefinite | Hubs => next_weight(),
            };
            let backward = if let Convection = kind { next_weight() } else { forward };
            add_edge(&mut dense, node, other, forward, backward);
        }
        if let Hubs = kind {
            add_edge(&mut dense, node, node % 3, 0.1, 0.1);
        }
    }

    for node in (0..n).step_by(7) {
        dense[node][node] += match kind {
            MMatrix | Jumps | Convection | Hubs => 1.0,
            Neumann => 0.0,
            Indefinite => -1.0,
        };
    }
    dense
}

/// Adds an edge to a Laplacian, with a weight for each direction.
fn add_edge(dense: &mut Dense, one: usize, other: usize, forward: f64, backward: f64) {
    dense[one][other] -= forward;
    dense[one][one] += forward;
    dense[other][one] -= backward;
    dense[other][other] += backward;
}

/// Returns whether `method` may reject a matrix of this `kind` with `error`.
fn is_justified(error: &MethodError, kind: MatrixKind, method: MethodName) -> bool {
    match error {
        MethodError::NotSymmetric { .. } => matches!(kind, MatrixKind::Convection) && method == Cg,
        MethodError::NotPositiveDefinite { .. } | MethodError::ZeroDiagonal { .. } => {
            matches!(kind, MatrixKind::Indefinite)
        }
        _ => false,
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn random_systems_are_solved_or_give_typed_errors((kind, dense) in random_matrix()) {
        let n = dense.len();
        let system = system_from_dense(&dense, noise(n));
        for method in [Cg, Bicgstab, Gmres, Hybrid] {
            let options = Options { tolerance: 1e-9, max_iterations: 400, ..amg_options(method) };
            let result = match checked_solve(&system, options) {
                Ok(result) => result,
                Err(error) => {
                    prop_assert!(is_justified(&error, kind, method), "{kind:?}, {method}: {error}");
                    continue;
                }
            };

            match (kind, outcome_code(&result.outcome)) {
                // With entries of 10⁷, the rounding floor of the residual may exceed the tolerance.
                (MatrixKind::Jumps, "precision_limit") => continue,
                // An f32 hierarchy cannot resolve jumps of 10⁶ or more. A requested method may then
                // report a failure, but `hybrid` must switch methods and converge.
                (MatrixKind::Jumps, found) if found != "converged" && largest_entry(&dense) >= 1e6 => {
                    prop_assert!(method != Hybrid, "{}", found);
                    continue;
                }
                // If coarsening causes excessive fill, a requested method reports an unsuitable
                // preconditioner.
                (_, "unsuitable_preconditioner") if method != Hybrid => continue,
                (MatrixKind::MMatrix | MatrixKind::Jumps | MatrixKind::Convection | MatrixKind::Hubs, found) => {
                    prop_assert_eq!(found, "converged", "{:?}, {}", kind, method);
                }
                // These may have no unique solution to compare with. `checked_solve` has already
                // verified the residual of a converged solve.
                (MatrixKind::Neumann | MatrixKind::Indefinite, _) => continue,
            }

            let expected = dense_solution(&dense, system.b()).unwrap();
            let scale = expected.iter().fold(0.0_f64, |scale, x| scale.max(x.abs()));
            for (found, expected) in result.x.iter().zip(&expected) {
                prop_assert!(
                    (found - expected).abs() <= 1e-4 * scale,
                    "{kind:?}, {method}: expected {expected}, found {found}"
                );
            }
        }
    }
}
