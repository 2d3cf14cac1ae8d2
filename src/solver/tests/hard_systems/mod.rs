//! Randomized tests on classes of systems that solvers often get wrong, checked in exact
//! arithmetic. A converged solve must satisfy every row, direct solves must reach full precision,
//! and singular systems must yield a solution or a diagnosis.

mod live;
mod live_bounds;
mod null_space;

use crate::advanced::{LinearSystem, MatrixArrays, Mode, Outcome, SolverExt, StopReason};
use crate::tests::error_bounds::exact;
use crate::tests::support::{Dense, TestRng, cold_solver, finish, max_abs, system_from_dense};
use crate::{Freedom, MethodName, Options, PreconditionerName, Solver, Undetermined};

/// The error allowed for a full-precision solution, relative to the largest entry of `x`. No f64
/// result can reliably be ten times more accurate.
const FULL_PRECISION: f64 = 4.0 * f64::EPSILON;

/// The final result of a cold solve.
pub(crate) struct SolveResult {
    pub outcome: Outcome,
    pub x: Vec<f64>,
    pub error_bound: f64,
    pub undetermined: Vec<Undetermined>,
}

pub(crate) fn solve(system: LinearSystem, options: Options) -> SolveResult {
    let mut solver = cold_solver(&system, options);
    let outcome = finish(&mut solver);
    let error_bound = solver.error_bound().absolute;
    let undetermined = undetermined(&mut solver);
    SolveResult { outcome, x: solver.iterate(), error_bound, undetermined }
}

/// Returns the undetermined parts that the solver reports with its error or with its solution.
fn undetermined(solver: &mut Solver) -> Vec<Undetermined> {
    match solver.error() {
        Some(error) => error.undetermined().to_vec(),
        None => solver.solution().accuracy.undetermined,
    }
}

/// Adds a line of conductance `value` between nodes `i` and `j` of a network Laplacian. Row sums
/// are unchanged.
pub(crate) fn connect(a: &mut Dense, (i, j): (usize, usize), value: f64) {
    a[i][i] += value;
    a[j][j] += value;
    a[i][j] -= value;
    a[j][i] -= value;
}

/// Returns the Laplacian of a square mesh with random conductances.
fn mesh(rng: &mut TestRng, side: usize) -> Dense {
    let n = side * side;
    let mut a = vec![vec![0.0; n]; n];
    for cell in 0..n {
        if cell % side + 1 < side {
            connect(&mut a, (cell, cell + 1), rng.eighths());
        }
        if cell + side < n {
            connect(&mut a, (cell, cell + side), rng.eighths());
        }
    }
    a
}

/// Returns `max |x* − x|`, where `x*` is the exact solution.
fn true_error(a: &Dense, b: &[f64], x: &[f64]) -> f64 {
    let exact = exact::solution(&a.concat(), b).expect("the random matrix is nonsingular");
    exact.iter().zip(x).map(|(exact, x)| exact::error(exact, *x).to_f64()).fold(0.0, f64::max)
}

/// Asserts the per-row and the norm convergence criteria, allowing for the rounding error of the
/// check itself.
fn assert_solved(a: &Dense, b: &[f64], x: &[f64], tolerance: f64, context: &str) {
    let norm = |values: &[f64]| values.iter().map(|value| value * value).sum::<f64>().sqrt();
    let mut residual = vec![];
    for (row, b) in a.iter().zip(b) {
        let r = b - row.iter().zip(x).map(|(a, x)| a * x).sum::<f64>();
        let size = row.iter().map(|a| a.abs()).sum::<f64>() * max_abs(x) + b.abs();
        assert!(
            r.abs() <= (tolerance + 1e-14) * size,
            "{context}: row residual {r:e} is too large for row scale {size:e}"
        );
        residual.push((r.abs() - 1e-14 * size).max(0.0));
    }
    assert!(
        norm(&residual) <= tolerance * norm(b),
        "{context}: the residual norm exceeds the tolerance"
    );
}

#[test]
fn penalty_boundary_conditions_do_not_reduce_accuracy() {
    let methods = [
        (MethodName::Hybrid, None),
        (MethodName::Direct, None),
        (MethodName::Cg, Some(PreconditionerName::Jacobi)),
        (MethodName::Cg, None),
        (MethodName::Bicgstab, None),
        (MethodName::Gmres, None),
        (MethodName::GaussSeidel, None),
    ];
    for seed in 0..210 {
        let mut rng = TestRng::seeded(seed);
        let side = 3 + rng.below(4);
        let mut a = mesh(&mut rng, side);
        let penalty = 10_f64.powi(6 + rng.below(25) as i32);
        let mut b: Vec<f64> = (0..side * side).map(|_| rng.integer(8) / 8.0).collect();
        for row in 0..side {
            a[row][row] += penalty;
            b[row] = penalty * rng.integer(20);
        }
        let (method, preconditioner) = methods[seed as usize % methods.len()];
        let options = Options { method, preconditioner, ..Options::default() };
        let result = solve(system_from_dense(&a, b.clone()), options);
        let context = format!("seed {seed}, {method}, penalty {penalty:e}");
        let is_direct = matches!(method, MethodName::Hybrid | MethodName::Direct);
        assert!(
            matches!(result.outcome, Outcome::Converged { .. }),
            "{context}: {:?}",
            result.outcome
        );
        assert_solved(&a, &b, &result.x, 1e-8, &context);
        let error = true_error(&a, &b, &result.x);
        assert!(
            error <= result.error_bound,
            "{context}: error {error:e} > bound {:e}",
            result.error_bound
        );
        let allowed = if is_direct { FULL_PRECISION } else { 1e-4 };
        assert!(error <= allowed * max_abs(&result.x), "{context}: error {error:e}");
    }
}

/// Closed switches have conductances of 1e9 to 1e12, and the other lines about 1. Even if the
/// switches mask the rest of the network, the diagnosis and the error bound must be correct.
#[test]
fn huge_conductances_do_not_affect_singularity_diagnosis() {
    for seed in 0..350 {
        let mut rng = TestRng::seeded(6_000 + seed);
        let n = 3 + rng.below(25);
        let mut a: Dense = vec![vec![0.0; n]; n];
        for bus in 1..n {
            let value = rng.eighths();
            let is_switch = rng.below(3) == 0;
            let switch_conductance = 10_f64.powi(9 + rng.below(4) as i32);
            connect(
                &mut a,
                (bus, rng.below(bus)),
                if is_switch { switch_conductance } else { value },
            );
        }
        let mut b: Vec<f64> = (0..n).map(|_| rng.integer(8) / 8.0).collect();
        b[0] -= b.iter().sum::<f64>();
        let is_grounded = rng.below(2) == 0;
        a[0][0] += if is_grounded { rng.eighths() } else { 0.0 };
        let imbalance = if rng.below(2) == 0 { 0.0 } else { 1.0 };
        b[n - 1] += imbalance;
        let is_direct = seed % 2 == 0;
        let others = [MethodName::Cg, MethodName::Bicgstab, MethodName::Gmres];
        let method = if is_direct { MethodName::Hybrid } else { others[seed as usize / 2 % 3] };
        let result =
            solve(system_from_dense(&a, b.clone()), Options { method, ..Default::default() });
        let context = format!(
            "seed {seed}, {method}, {n} buses, grounded {is_grounded}, imbalance {imbalance}"
        );
        let is_solved = matches!(result.outcome, Outcome::Converged { .. });
        if is_direct && !is_grounded {
            assert_eq!((is_solved, result.undetermined.len()), (imbalance == 0.0, 1), "{context}");
            let excess = result.undetermined[0].excess;
            assert!((excess - imbalance).abs() < 1e-9, "{context}: {excess}");
        }
        if is_grounded && is_solved {
            let error = true_error(&a, &b, &result.x);
            assert!(
                error <= result.error_bound,
                "{context}: error {error:e} > bound {:e}",
                result.error_bound
            );
            assert!(!is_direct || error <= 1e-9 * max_abs(&result.x), "{context}: error {error:e}");
        }
        assert!(is_solved || !is_direct || !is_grounded, "{context}: {:?}", result.outcome);
    }
}

/// Returns the potentials in a tree network whose first bus is grounded with conductance `ground`.
/// The flow on each line is the sum of `b` over the subtree below it.
fn tree_potentials(lines: &[(usize, f64)], ground: f64, b: &[f64]) -> Vec<f64> {
    let mut flows = b.to_vec();
    for (k, (parent, _)) in lines.iter().enumerate().rev() {
        flows[*parent] += flows[k + 1];
    }
    let mut x = vec![flows[0] / ground];
    for (k, (parent, value)) in lines.iter().enumerate() {
        x.push(x[*parent] + flows[k + 1] / value);
    }
    x
}

/// Next to a closed switch, an `x` can pass the test for every row and still miss a load. The error
/// bound must cover that error.
#[test]
fn iterative_bounds_hold_with_huge_conductances() {
    let mut solved = 0;
    let mut tight = 0;

    for seed in 0..150 {
        let mut rng = TestRng::seeded(8_000 + seed);
        let n = 201 + rng.below(40);
        let switch_conductance = 10_f64.powi(3 + rng.below(10) as i32);
        let mut a: Dense = vec![vec![0.0; n]; n];
        let mut lines = vec![];
        for bus in 1..n {
            let value = if rng.below(3) == 0 { switch_conductance } else { rng.eighths() };
            let parent = rng.below(bus);
            lines.push((parent, value));
            connect(&mut a, (bus, parent), value);
        }
        // A source that pins its bus has the same conductance as a switch.
        let is_pinned = rng.below(3) > 0;
        let ground = if is_pinned { switch_conductance } else { rng.eighths() };
        a[0][0] += ground;
        let mut b: Vec<f64> = (0..n).map(|_| rng.integer(8) / 8.0).collect();
        b[0] += if is_pinned { switch_conductance } else { 0.0 };

        let method = [MethodName::Cg, MethodName::Bicgstab, MethodName::Gmres][seed as usize % 3];
        let options = Options { method, max_iterations: 1_000, ..Default::default() };
        let result = solve(system_from_dense(&a, b.clone()), options);
        if !matches!(result.outcome, Outcome::Converged { .. }) {
            continue;
        }

        let exact = tree_potentials(&lines, ground, &b);
        let error =
            result.x.iter().zip(&exact).map(|(x, exact)| (x - exact).abs()).fold(0.0, f64::max);
        let context =
            format!("seed {seed}, {method}, {n} buses, switch conductance {switch_conductance:e}");
        assert!(
            error <= result.error_bound,
            "{context}: error {error:e} > bound {:e}",
            result.error_bound
        );
        solved += 1;
        tight += u32::from(result.error_bound <= 1e-3 * max_abs(&exact));
    }

    assert!(solved > 30 && tight > 20, "{solved} solved, {tight} with a tight bound");
}

#[test]
fn kkt_systems_are_solved_to_full_precision() {
    for seed in 0..100 {
        let mut rng = TestRng::seeded(1_000 + seed);
        let variables = 4 + rng.below(12);
        let constraints = 1 + rng.below(4);
        let n = variables + constraints;
        let mut a = vec![vec![0.0; n]; n];
        for (i, row) in a.iter_mut().enumerate().take(variables) {
            // The diagonal spans many decades, as when only some variables of an optimization
            // problem are at their bounds.
            row[i] = rng.eighths() * 10_f64.powi(rng.below(12) as i32 - 5);
        }
        let pairs = (0..constraints * variables).map(|k| (k / variables, k % variables));
        for (constraint, variable) in pairs {
            let value = if variable == constraint { 4.0 } else { rng.integer(2) };
            a[variables + constraint][variable] = value;
            a[variable][variables + constraint] = value;
        }
        let b: Vec<f64> = (0..n).map(|_| rng.integer(9)).collect();
        if exact::solution(&a.concat(), &b).is_none() {
            continue;
        }
        let result = solve(system_from_dense(&a, b.clone()), Options::default());
        let context = format!("seed {seed}");
        assert!(
            matches!(result.outcome, Outcome::Converged { .. }),
            "{context}: {:?}",
            result.outcome
        );
        let error = true_error(&a, &b, &result.x);
        assert!(error <= FULL_PRECISION * max_abs(&result.x), "{context}: error {error:e}");
        assert!(
            error <= result.error_bound,
            "{context}: error {error:e} > bound {:e}",
            result.error_bound
        );
    }
}

#[test]
fn islands_are_reported_and_rest_is_solved() {
    for seed in 0..300 {
        let mut rng = TestRng::seeded(2_000 + seed);
        let mut a: Dense = vec![];
        let mut b: Vec<f64> = vec![];
        let mut expected = vec![];
        for _ in 0..1 + rng.below(4) {
            let first = b.len();
            let size = 2 + rng.below(6);
            for row in &mut a {
                row.resize(first + size, 0.0);
            }
            a.resize(first + size, vec![0.0; first + size]);
            for bus in 1..size {
                let other = rng.below(bus);
                connect(&mut a, (first + bus, first + other), rng.eighths());
            }
            if size > 2 && rng.below(2) == 0 {
                connect(&mut a, (first, first + size - 1), rng.eighths());
            }
            b.extend((0..size).map(|_| rng.integer(8) / 8.0));
            let is_grounded = rng.below(2) == 0;
            if is_grounded {
                a[first][first] += rng.eighths();
                continue;
            }
            if rng.below(2) == 0 {
                b[first] -= b[first..].iter().sum::<f64>();
            }
            let excess: f64 = b[first..].iter().sum();
            expected.push(((first as u32..(first + size) as u32).collect::<Vec<_>>(), excess));
        }
        let result = solve(system_from_dense(&a, b.clone()), Options::default());
        let context = format!("seed {seed}");
        let found: Vec<_> =
            result.undetermined.iter().map(|part| (part.unknowns.clone(), part.excess)).collect();
        assert_eq!(
            found.len(),
            expected.len(),
            "{context}: expected {expected:?}, found {found:?}"
        );
        for ((unknowns, excess), (expected_unknowns, expected_excess)) in
            found.iter().zip(&expected)
        {
            assert_eq!(unknowns, expected_unknowns, "{context}");
            assert!(
                (excess - expected_excess).abs() < 1e-12,
                "{context}: expected excess {expected_excess}, found {excess}"
            );
            let sum: f64 = expected_unknowns.iter().map(|&k| result.x[k as usize]).sum();
            assert!(sum.abs() < 1e-12 * max_abs(&result.x).max(1.0), "{context}: nonzero mean");
        }
        assert!(result.undetermined.iter().all(|part| part.freedom == Freedom::Constant));
        let is_solvable = expected.iter().all(|(_, excess)| *excess == 0.0);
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
        assert!(
            matches!(result.outcome, Outcome::Converged { .. }),
            "{context}: {:?}",
            result.outcome
        );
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
    let check = |a: &[&[f64]], expected: &[&[u32]]| {
        let a: Dense = a.iter().map(|row| row.to_vec()).collect();
        let sums: Vec<f64> = a.iter().map(|row| row.iter().sum()).collect();
        for b in [sums, vec![0.0; a.len()]] {
            let result = solve(system_from_dense(&a, b), Options::default());
            let is_solved = matches!(result.outcome, Outcome::Converged { .. });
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
    let triangle = from_fn(40, &|i, j| [1.0, 10.0].get(i.wrapping_sub(j)).copied().unwrap_or(0.0));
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
    assert!(matches!(result.outcome, Outcome::Converged { .. }), "{:?}", result.outcome);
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
            // Multiples of 1/16 add exactly.
            let reachable = if state < transient { 0 } else { transient };
            let other = reachable + rng.below(n - reachable);
            let part = (1 + rng.below(15)) as f64 / 16.0;
            row[state] += 1.0;
            row[next] -= part;
            row[other] -= 1.0 - part;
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
        let is_solved = matches!(result.outcome, Outcome::Converged { .. });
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
    assert!(matches!(result.outcome, Outcome::Converged { .. }), "{:?}", result.outcome);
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

/// The guess meets the norm tolerance but leaves one row unsolved, so it must not be accepted as
/// the solution.
#[test]
fn direct_solve_fixes_small_row_missed_by_guess() {
    let system = system_from_dense(&vec![vec![3e12, 0.0], vec![0.0, 1.0]], vec![1e12, 1.0]);
    let guess = Some(vec![0.333333333, 0.0]);
    let options = Options { method: MethodName::Direct, ..Options::default() };
    let mut cold = Solver::open(system, None, guess, options, Mode::Once).unwrap();
    let outcome = finish(&mut cold);
    assert!(matches!(outcome, Outcome::Converged { .. }), "{outcome:?}");
    assert!((cold.iterate()[1] - 1.0).abs() < 1e-12);
}
