//! Tests of systems whose entries span many orders of magnitude.

use super::*;

/// The error allowed for a full-precision solution, relative to the largest entry of `x`. No f64
/// result can reliably be ten times more accurate.
const FULL_PRECISION: f64 = 4.0 * f64::EPSILON;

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
        result.assert_converged(&context);
        assert_solved(&a, &b, &result.x, 1e-8, &context);
        let error = true_error(&a, &b, &result.x);
        result.assert_bound_covers(error, &context);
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

        let is_solved = result.is_converged();
        if is_direct && !is_grounded {
            assert_eq!((is_solved, result.undetermined.len()), (imbalance == 0.0, 1), "{context}");
            let excess = result.undetermined[0].excess;
            assert!((excess - imbalance).abs() < 1e-9, "{context}: {excess}");
        }
        if is_grounded && is_solved {
            let error = true_error(&a, &b, &result.x);
            result.assert_bound_covers(error, &context);
            assert!(!is_direct || error <= 1e-9 * max_abs(&result.x), "{context}: error {error:e}");
        }
        if is_direct && is_grounded {
            result.assert_converged(&context);
        }
    }
}

/// Returns the potentials in a tree network whose first bus is grounded with conductance `ground`.
/// `lines[k]` has the parent of bus `k + 1` and the conductance between the two.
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
        if !result.is_converged() {
            continue;
        }

        let exact = tree_potentials(&lines, ground, &b);
        let error =
            result.x.iter().zip(&exact).map(|(x, exact)| (x - exact).abs()).fold(0.0, f64::max);
        let context =
            format!("seed {seed}, {method}, {n} buses, switch conductance {switch_conductance:e}");
        result.assert_bound_covers(error, &context);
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
        result.assert_converged(&context);
        let error = true_error(&a, &b, &result.x);
        assert!(error <= FULL_PRECISION * max_abs(&result.x), "{context}: error {error:e}");
        result.assert_bound_covers(error, &context);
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
