//! Which method `hybrid` starts with, and when it has no reason to switch.

use super::*;

#[test]
fn singular_matrix_is_factorized_once_without_fallback() {
    // An ungrounded ring of resistors, with current injected at one node.
    let n = 30;
    let entry = |i: usize, j: usize| match (i + n - j) % n {
        0 => 2.0,
        1 | 29 => -1.0,
        _ => 0.0,
    };
    let ring: Dense = (0..n).map(|i| (0..n).map(|j| entry(i, j)).collect()).collect();
    let mut b = vec![0.0; n];
    b[3] = 1.0;
    let result = solve(system_from_dense(&ring, b), None, options_for(Hybrid)).unwrap();
    let Outcome::Stopped(StopReason::Inconsistent { .. }) = result.outcome else {
        panic!("{:?}", result.outcome)
    };
    let factors = setups(&result.steps).filter(|setup| {
        !setup.starts_with("ordering")
            && (setup.contains("factorization") || setup.contains(" entries"))
    });
    assert_eq!(factors.count(), 1, "{:?}", result.steps);
    assert!(!result.has_switched());
}

#[test]
fn hybrid_reports_selection_and_reasons() {
    let chosen = |system: LinearSystem| {
        let cold = cold_solver(&system, options_for(Hybrid));
        let selection = cold.selection().clone();
        assert!(selection.reasons.iter().all(|reason| reason.len() > 20), "{selection:?}");
        (selection.method, selection.preconditioner)
    };
    let dominant = gallery::diagonally_dominant(2_000, 10_000, 1).unwrap();
    assert_eq!(chosen(dominant), (GaussSeidel, PreconditionerName::None));
    assert_eq!(chosen(gallery::poisson_2d(14, 1).unwrap()), (Direct, PreconditionerName::None));
}

#[test]
fn hybrid_factorizes_large_branching_graph() {
    // A resistor network of 600 grids of 10 × 10 nodes around one hub. The contrast in conductance
    // is too high for an incomplete factorization, and a negative resistor makes the matrix
    // indefinite.
    let count = 600_usize;
    let side = 10_usize;
    let n = 1 + count * side * side;
    let index = |grid: usize, i: usize, j: usize| 1 + (grid * side + i) * side + j;

    let mut pairs = vec![];
    for (grid, i, j) in (0..n - 1).map(|cell| (cell / 100, cell / 10 % 10, cell % 10)) {
        let weight = if (grid + i * j) % 3 == 0 { 1e-4 } else { 1.0 };
        if i + 1 < side {
            pairs.push((index(grid, i, j), index(grid, i + 1, j), weight));
        }
        if j + 1 < side {
            pairs.push((index(grid, i, j), index(grid, i, j + 1), 1.0));
        }
        if i + j == 0 {
            pairs.push((index(grid, 0, 0), 0, 1.0));
        }
    }

    let mut diagonal = vec![1e-6; n];
    let mut entries = vec![];
    for &(i, j, weight) in &pairs {
        diagonal[i] += weight;
        diagonal[j] += weight;
        entries.extend([(i, j, -weight), (j, i, -weight)]);
    }
    diagonal[5] -= 4.0;
    entries.extend(diagonal.iter().enumerate().map(|(i, &value)| (i, i, value)));

    let col_indices = entries.iter().map(|&(_, j, _)| j as u32).collect();
    let values = entries.iter().map(|&(.., value)| value).collect();
    let row_indices = entries.into_iter().map(|(i, ..)| i as u32).collect();
    let arrays = MatrixArrays::Coordinates { row_indices, col_indices, values };
    let b = (0..n).map(|i| f64::from((i % 7) as u32) - 3.0).collect();
    let system = LinearSystem::assemble(n, n, arrays, b).unwrap();

    let result = solve(system, None, options_for(Hybrid)).unwrap();
    assert!(matches!(result.outcome, Outcome::Converged { .. }), "{:?}", result.outcome);
    assert!(
        !result.has_switched() && result.iterations <= 4,
        "hybrid must choose the direct method first: {:?}",
        result.steps
    );
}

#[test]
fn hybrid_avoids_direct_for_large_graph_without_separators() {
    let wide = gallery::page_rank(16, 400_000, 1).unwrap();
    let n = wide.order();
    // Shrinking the diagonal to 0.86 leaves a dominance margin of about 0.01, too little to rely
    // on.
    let (matrix, b) = wide.into_parts();
    let loose = matrix.map(|value| if *value == 1.0 { 0.86 } else { *value });
    let system = LinearSystem::new(loose, b).unwrap();
    let cold = cold_solver(&system, options_for(Hybrid));
    assert_ne!(cold.selection().method, Direct, "{n} unknowns: {:?}", cold.selection());
}

#[test]
fn hybrid_selects_amg_only_for_large_poisson_problems() {
    let chosen = |system: LinearSystem| {
        let cold = cold_solver(&system, Options::default());
        (cold.selection().method, cold.selection().preconditioner)
    };
    let multigrid = (Cg, PreconditionerName::Amg);
    assert_eq!(chosen(gallery::poisson_2d(300, 1).unwrap()), multigrid);
    assert_eq!(chosen(gallery::poisson_3d(70, 1).unwrap()), multigrid);
    assert_eq!(chosen(gallery::poisson_3d(10, 1).unwrap()), (Cg, PreconditionerName::Ssor));
}
