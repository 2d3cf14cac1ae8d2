//! Tests of singular systems: a consistent one is solved, and an inconsistent one is diagnosed.

use super::*;

/// A part of a network that has no connection to ground.
#[derive(Debug)]
struct Island {
    buses: Vec<u32>,
    /// The sum of `b` over the buses.
    excess: f64,
}

/// Appends a random connected network to the block diagonal `a` and to `b`. Returns it as an island
/// unless it is grounded.
fn append_network(rng: &mut TestRng, a: &mut Dense, b: &mut Vec<f64>) -> Option<Island> {
    let first = b.len();
    let size = 2 + rng.below(6);
    for row in a.iter_mut() {
        row.resize(first + size, 0.0);
    }
    a.resize(first + size, vec![0.0; first + size]);

    for bus in 1..size {
        let other = rng.below(bus);
        connect(a, (first + bus, first + other), rng.eighths());
    }
    if size > 2 && rng.below(2) == 0 {
        connect(a, (first, first + size - 1), rng.eighths());
    }
    b.extend((0..size).map(|_| rng.integer(8) / 8.0));

    let is_grounded = rng.below(2) == 0;
    if is_grounded {
        a[first][first] += rng.eighths();
        return None;
    }

    let is_balanced = rng.below(2) == 0;
    if is_balanced {
        let sum: f64 = b[first..].iter().sum();
        b[first] -= sum;
    }
    let buses = (first as u32..(first + size) as u32).collect();
    Some(Island { buses, excess: b[first..].iter().sum() })
}

#[test]
fn islands_are_reported_and_rest_is_solved() {
    for seed in 0..300 {
        let mut rng = TestRng::seeded(2_000 + seed);
        let mut a: Dense = vec![];
        let mut b: Vec<f64> = vec![];
        let mut expected: Vec<Island> = vec![];
        for _ in 0..1 + rng.below(4) {
            expected.extend(append_network(&mut rng, &mut a, &mut b));
        }

        let result = solve(system_from_dense(&a, b.clone()), Options::default());
        let context = format!("seed {seed}");
        let found = &result.undetermined;
        assert_eq!(
            found.len(),
            expected.len(),
            "{context}: expected {expected:?}, found {found:?}"
        );
        for (part, island) in found.iter().zip(&expected) {
            assert_eq!(part.unknowns, island.buses, "{context}");
            assert_eq!(part.freedom, Freedom::Constant, "{context}");
            assert!(
                (part.excess - island.excess).abs() < 1e-12,
                "{context}: expected excess {}, found {}",
                island.excess,
                part.excess
            );
            let sum: f64 = island.buses.iter().map(|&bus| result.x[bus as usize]).sum();
            assert!(sum.abs() < 1e-12 * max_abs(&result.x).max(1.0), "{context}: nonzero mean");
        }

        let is_solvable = expected.iter().all(|island| island.excess == 0.0);
        match &result.outcome {
            Outcome::Converged { .. } => assert!(is_solvable, "{context}"),
            Outcome::Stopped(StopReason::Inconsistent { .. }) => assert!(!is_solvable, "{context}"),
            other => panic!("{context}: {other:?}"),
        }

        // Every row must be solved, except for one in each unbalanced island.
        let unbalanced_rows: Vec<u32> = result
            .undetermined
            .iter()
            .filter(|part| !part.is_balanced())
            .map(|part| part.row)
            .collect();
        for (row, b) in
            b.iter().enumerate().filter(|(row, _)| !unbalanced_rows.contains(&(*row as u32)))
        {
            let r = b - a[row].iter().zip(&result.x).map(|(a, x)| a * x).sum::<f64>();
            assert!(r.abs() < 1e-12, "{context}: row {row} has residual {r:e}");
        }
    }
}

#[test]
fn rank_deficient_systems_get_minimum_norm_solution() {
    for seed in 0..200 {
        let mut rng = TestRng::seeded(3_000 + seed);
        let n = 4 + rng.below(8);
        let rank = n - 1 - rng.below(2);
        // With integer factors, the product is exactly singular.
        let mut factor =
            || -> Dense { (0..n).map(|_| (0..rank).map(|_| rng.integer(3)).collect()).collect() };
        let mut left = factor();
        let right = factor();
        // The last row is the sum of the others.
        left[n - 1] = (0..rank).map(|k| left[..n - 1].iter().map(|row| row[k]).sum()).collect();
        let dot = |x: &[f64], y: &[f64]| x.iter().zip(y).map(|(x, y)| x * y).sum::<f64>();
        let a: Dense =
            left.iter().map(|row| right.iter().map(|column| dot(row, column)).collect()).collect();
        let x_true: Vec<f64> = (0..n).map(|_| rng.integer(4)).collect();
        let mut b: Vec<f64> = a.iter().map(|row| dot(row, &x_true)).collect();

        let context = format!("seed {seed}, order {n}, rank {rank}");
        let result = solve(system_from_dense(&a, b.clone()), Options::default());
        result.assert_converged(&context);
        let found = &result.undetermined;
        assert!(found.len() >= n - rank, "{context}: {found:?}, A = {a:?}, b = {b:?}");
        assert_solved(&a, &b, &result.x, 1e-8, &context);

        // The minimum-norm solution lies in the row space of `A`, which is spanned by the columns
        // of `right`.
        let columns: Dense = (0..rank).map(|k| right.iter().map(|row| row[k]).collect()).collect();
        let gram: Dense = columns
            .iter()
            .map(|one| columns.iter().map(|other| dot(one, other)).collect())
            .collect();
        let projections: Vec<f64> = columns.iter().map(|column| dot(column, &x_true)).collect();
        if let Some(coefficients) = exact::solution(&gram.concat(), &projections)
            && found.len() == n - rank
        {
            let coefficients: Vec<f64> = coefficients.iter().map(exact::Exact::to_f64).collect();
            for (x, row) in result.x.iter().zip(&right) {
                let min_norm = dot(row, &coefficients);
                assert!(
                    (x - min_norm).abs() < 1e-8 * max_abs(&x_true),
                    "{context}: expected {min_norm}, found {x}"
                );
            }
        }

        b[n - 1] += 1.0;
        let result = solve(system_from_dense(&a, b), Options::default());
        let is_inconsistent =
            matches!(result.outcome, Outcome::Stopped(StopReason::Inconsistent { .. }));
        assert!(is_inconsistent, "{context}: expected `Inconsistent`, found {:?}", result.outcome);
    }
}

#[test]
fn known_matrices_report_each_undetermined_part() {
    // `expected` has the unknowns of each undetermined part.
    let check = |a: &[&[f64]], expected: &[&[u32]]| {
        let a: Dense = a.iter().map(|row| row.to_vec()).collect();
        let sums: Vec<f64> = a.iter().map(|row| row.iter().sum()).collect();
        for b in [sums, vec![0.0; a.len()]] {
            let result = solve(system_from_dense(&a, b), Options::default());
            let is_solved = result.is_converged();
            assert!(is_solved || result.error_bound.is_infinite(), "{a:?}: {:?}", result.outcome);
            let reported: Vec<&[u32]> =
                result.undetermined.iter().map(|part| part.unknowns.as_slice()).collect();
            assert_eq!(reported, expected, "{a:?}");
        }
    };

    check(&[&[2.0, 1.0], &[1.0, 1.0]], &[]);
    check(&[&[1.0, 2.0, 3.0], &[4.0, 5.0, 6.0], &[7.0, 8.0, 9.0]], &[&[0, 1, 2]]);
    let islands: [&[f64]; 4] = [
        &[1.0, -1.0, 0.0, 0.0],
        &[-1.0, 1.0, 0.0, 0.0],
        &[0.0, 0.0, 3e9, -3e9],
        &[0.0, 0.0, -3e9, 3e9],
    ];
    check(&islands, &[&[0, 1], &[2, 3]]);
    check(&[&[1.0, 1.0, 0.0], &[1.0, 1.0, 0.0], &[1.0, 0.0, 0.0]], &[&[2]]);
    check(&[&[0.0, 0.0], &[0.0, 0.0]], &[&[0], &[1]]);

    // Each diagonal entry is the rounded sum of the off-diagonal magnitudes in its row.
    let chain: [&[f64]; 3] = [
        &[1.1, -1.1, 0.0],
        &[-1.1, 1_000_001.378_199_999_9, -1_000_000.278_2],
        &[0.0, -1_000_000.278_2, 1_000_000.278_2],
    ];
    check(&chain, &[&[0, 1, 2]]);

    // A nearly singular matrix must not be reported as singular.
    check(&[&[1.0, 1.0], &[1.0, 1.0 + 1e-12]], &[]);
    let from_fn = |n: usize, entry: &dyn Fn(usize, usize) -> f64| -> Dense {
        (0..n).map(|i| (0..n).map(|j| entry(i, j)).collect()).collect()
    };
    let triangle = from_fn(40, &|i, j| match i.checked_sub(j) {
        Some(0) => 1.0,
        Some(1) => 10.0,
        _ => 0.0,
    });
    let hilbert = from_fn(12, &|i, j| 1.0 / (i + j + 1) as f64);
    for a in [triangle, hilbert] {
        check(&a.iter().map(Vec::as_slice).collect::<Vec<_>>(), &[]);
    }
}

/// With every method, slow convergence must not be mistaken for inconsistency, and real
/// inconsistency must be detected.
#[test]
fn every_method_distinguishes_consistent_from_inconsistent() {
    for seed in 0..160 {
        let mut rng = TestRng::seeded(5_000 + seed);
        // Keep n small: the slowest methods already need a thousand sweeps.
        let n = 3 + rng.below(12);
        let mut a: Dense = vec![vec![0.0; n]; n];
        for bus in 1..n {
            let other = rng.below(bus).max(bus.saturating_sub(4));
            connect(&mut a, (bus, other), rng.eighths());
        }
        let mut b: Vec<f64> = (0..n).map(|_| rng.integer(8) / 8.0).collect();
        b[0] -= b.iter().sum::<f64>();
        let imbalance = if rng.below(2) == 0 { 0.0 } else { 0.125 };
        b[n - 1] += imbalance;

        let method = MethodName::ALL[seed as usize % MethodName::ALL.len()];
        let options = Options { method, ..Options::default() };
        let result = solve(system_from_dense(&a, b.clone()), options);
        let context = format!("seed {seed}, {method}, {n} buses, imbalance {imbalance}");
        match &result.outcome {
            Outcome::Converged { .. } => {
                assert!(imbalance == 0.0, "{context}");
                assert_solved(&a, &b, &result.x, 1e-8, &context);
            }
            Outcome::Stopped(StopReason::Inconsistent { .. }) => {
                let excess = result.undetermined[0].excess;
                assert!((excess - imbalance).abs() < 1e-3 * imbalance, "{context}: {excess}");
            }
            other => panic!("{context}: {other:?}"),
        }
    }
}

/// The matrix is nonsymmetric, singular and too large to factorize. The solution must equal `y` up
/// to a constant.
#[test]
fn solves_large_singular_directed_laplacian() {
    let n = 4_000;
    let mut rows = vec![];
    let mut cols = vec![];
    let mut values = vec![];
    let mut b = vec![0.0; n];
    let y = |k: usize| (k % 7) as f64 - 3.0;
    for (k, b) in b.iter_mut().enumerate() {
        for to in [(k + 1) % n, (7 * k + 1) % n, (k * k + 3) % n] {
            rows.extend([k as u32; 2]);
            cols.extend([k as u32, to as u32]);
            values.extend([1.0, -1.0]);
            *b += y(k) - y(to);
        }
    }
    let arrays = MatrixArrays::Coordinates { row_indices: rows, col_indices: cols, values };
    let result = solve(LinearSystem::assemble(n, n, arrays, b).unwrap(), Options::default());
    assert!(result.is_converged(), "{:?}", result.outcome);
    let shift = result.x[0] - y(0);
    let error = result.x.iter().enumerate().map(|(k, x)| (x - y(k) - shift).abs());
    assert!(error.fold(0.0, f64::max) < 1e-5);
}

/// Solves `x = P x + b` for undiscounted Markov chains with transient and recurrent states.
#[test]
fn markov_chain_is_solvable_iff_recurrent_class_balances() {
    for seed in 0..200 {
        let mut rng = TestRng::seeded(4_000 + seed);
        let transient = rng.below(5);
        let recurrent = 2 + rng.below(6);
        let n = transient + recurrent;
        let mut a = vec![vec![0.0; n]; n];
        for (state, row) in a.iter_mut().enumerate() {
            let next = if state < transient {
                state + 1
            } else {
                transient + (state + 1 - transient) % recurrent
            };
            let first_reachable = if state < transient { 0 } else { transient };
            let other = first_reachable + rng.below(n - first_reachable);
            // Multiples of 1/16 add exactly.
            let probability = (1 + rng.below(15)) as f64 / 16.0;
            row[state] += 1.0;
            row[next] -= probability;
            row[other] -= 1.0 - probability;
        }
        let x_true: Vec<f64> = (0..n).map(|_| rng.integer(8)).collect();
        let mut b: Vec<f64> =
            a.iter().map(|row| row.iter().zip(&x_true).map(|(a, x)| a * x).sum()).collect();

        let perturbed = rng.below(n);
        b[perturbed] += 1.0;
        let context = format!(
            "seed {seed}, row {perturbed} perturbed, {transient} + {recurrent} states, A = {a:?}"
        );
        let result = solve(system_from_dense(&a, b.clone()), Options::default());
        let parts: Vec<Freedom> = result.undetermined.iter().map(|part| part.freedom).collect();
        assert_eq!(parts, [Freedom::Constant], "{context}");
        match &result.outcome {
            Outcome::Converged { .. } => {
                assert!(perturbed < transient, "{context}");
                assert_solved(&a, &b, &result.x, 1e-8, &context);
            }
            Outcome::Stopped(StopReason::Inconsistent { .. }) => {
                assert!(perturbed >= transient, "{context}");
            }
            other => panic!("{context}: {other:?}"),
        }
    }
}

/// The columns of a rate matrix sum to 0. The rates span six decades.
#[test]
fn stiff_rate_matrices_have_nullity_one() {
    for seed in 0..200 {
        let mut rng = TestRng::seeded(9_000 + seed);
        let n = if seed % 10 == 0 { 210 } else { 4 + rng.below(30) };
        let mut a: Dense = vec![vec![0.0; n]; n];
        for line in 0..3 * n {
            let from = line % n;
            let to = if line < n { (from + 1) % n } else { rng.below(n) };
            let rate = rng.eighths() * 2_f64.powi(rng.below(20) as i32);
            a[to][from] += rate;
            a[from][from] -= rate;
        }
        let x_true: Vec<f64> = (0..n).map(|_| rng.integer(4)).collect();
        let b = a.iter().map(|row| row.iter().zip(&x_true).map(|(a, x)| a * x).sum()).collect();
        let result = solve(system_from_dense(&a, b), Options::default());
        let is_solved = result.is_converged();
        assert_eq!((is_solved, result.undetermined.len()), (true, 1), "seed {seed}, {n} states");
    }
}

/// The matrix has rank exactly 3, and one more singular value is tiny. Only the true null vector
/// must be reported.
#[test]
fn solves_singular_block_next_to_nearly_singular_block() {
    let a: Dense = vec![
        vec![1.0, 1.0, 0.0, 0.0],
        vec![1.0, 1.0, 0.0, 0.0],
        vec![0.0, 0.0, 1.0, 1.0],
        vec![0.0, 0.0, 1.0, 1.0 + 1e-11],
    ];
    let b = vec![2.0, 2.0, 2.0, 2.0 + 1e-11];
    let result = solve(system_from_dense(&a, b.clone()), Options::default());
    assert!(result.is_converged(), "{:?}", result.outcome);
    assert_solved(&a, &b, &result.x, 1e-8, "singular and nearly singular blocks");
    assert_eq!(result.undetermined.len(), 1, "{:?}", result.undetermined);
    assert_eq!(result.undetermined[0].unknowns, [0, 1]);
}

#[test]
fn singular_systems_of_extreme_magnitude_are_diagnosed() {
    for size in [1e-300, 1e-40, 1e40, 1e307, 1e308] {
        let a: Dense = vec![vec![size, -size], vec![-size, size]];
        let system = system_from_dense(&a, vec![size / 4.0, -size / 4.0]);
        let result = solve(system, Options::default());
        let is_singular = matches!(
            result.outcome,
            Outcome::Converged { .. }
                | Outcome::Stopped(StopReason::Singular { .. } | StopReason::Inconsistent { .. })
        );
        assert!(is_singular, "{size:e}: {:?}", result.outcome);
        if size < 1e307 {
            assert!((result.x[0] - result.x[1] - 0.25).abs() < 1e-12, "{size:e}: {:?}", result.x);
            assert_eq!(result.undetermined.len(), 1, "{size:e}");
        }
    }
}
